//! Small batches with acks=all linger before they are appended and replicated.

use crate::records::batch;
use crate::three::Three;
use std::time::{Duration, Instant};

#[test]
fn lone_batches_wait_for_the_timer_and_reach_every_replica() {
    const APPENDS: u32 = 6;
    let three = Three::start(&[
        "millstream.replica.linger.contention.percent=0",
        "millstream.replica.linger.us=100000",
    ]);
    let topic = three.topic_on("t", &[1, 2, 3]);
    let (mut client, began) = (three.client(1), Instant::now());
    for offset in 0..APPENDS {
        assert_eq!(client.append(&topic, 0, batch(&["x"])), i64::from(offset));
    }
    // A batch that arrives during a write of its partition follows that write.
    assert!(began.elapsed() >= Duration::from_millis(100) * (APPENDS / 2));
    for id in [2, 3] {
        assert_eq!(three.log(id, &topic), three.log(1, &topic));
    }
}
