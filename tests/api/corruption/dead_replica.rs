//! A log has gaps about which a dead replica cannot be asked.

use super::{SEGMENT_BYTES, fill_segments};
use crate::three::Three;
use std::fs;

#[test]
fn dead_replica_is_replaced_although_the_leader_has_gaps() {
    let mut three = Three::start(&[
        SEGMENT_BYTES,
        "millstream.unclean.recovery.timeout.ms=1000",
        "replica.fetch.backoff.ms=50",
    ]);
    let topic = three.topic_on("t", &[2, 3]);
    let segments = fill_segments(three.broker(2), &topic);
    three.take(3).stop();
    three.take(2).stop();
    for lost in [1, 3] {
        fs::remove_file(&segments[lost]).unwrap();
    }
    three.start_broker(2);
    three.wait_for_leader(&topic, 2);
    three.move_to(&topic, &[2, 1]);
    assert!(three.broker(2).said().contains("are missing"));
}
