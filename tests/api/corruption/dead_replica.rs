//! A log has gaps about which a dead replica cannot be asked.

use super::{SEGMENT_BYTES, fill_segments};
use crate::members::until;
use crate::records::headers;
use crate::three::Three;
use millstream::wire::ErrorCode;
use std::fs;
use std::time::{Duration, Instant};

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

#[test]
fn consumers_do_not_skip_a_gap_that_a_stopped_replica_may_fill() {
    let mut three = Three::start(&[SEGMENT_BYTES, "millstream.unclean.recovery.timeout.ms=0"]);
    let topic = three.topic_on("t", &[2, 3]);
    let segments = fill_segments(three.broker(2), &topic);
    three.take(3).stop();
    three.take(2).stop();
    let lost = headers(&fs::read(&segments[1]).unwrap())[0].base_offset;
    fs::remove_file(&segments[1]).unwrap();
    three.start_broker(2);
    three.wait_for_leader(&topic, 2);
    let mut client = three.client(2);
    let mut fetch = || {
        let fetched = client.fetch(&topic, 0, lost.0);
        let first = headers(fetched.records).first().map(|it| it.base_offset);
        (fetched.response.error_code, first)
    };
    let waiting = (ErrorCode::KAFKA_STORAGE_ERROR, None);
    until(&mut fetch, |fetched| *fetched == waiting);
    // The gap is reviewed several times meanwhile.
    let since = Instant::now();
    until(
        || assert_eq!(fetch(), waiting),
        |()| since.elapsed() > Duration::from_secs(1),
    );
    three.start_broker(3);
    assert_eq!(until(fetch, |(_, first)| first.is_some()).1, Some(lost));
}
