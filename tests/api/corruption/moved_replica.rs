//! The new copy of an only replica is damaged while its broker restarts.

use super::{SEGMENT_BYTES, consumed, fill_segments, segments};
use crate::broker::Topic;
use crate::changed_disks::wait_for_isr;
use crate::disks::flip;
use crate::members::until;
use crate::three::{Three, partition, reassign};
use millstream::wire::ErrorCode;
use std::fs;
use std::path::PathBuf;

/// Copies the replica of broker 2 to broker 3, and stops that before the reassignment completes. Returns the segments of both.
fn interrupted_move() -> (Three, Topic, [Vec<PathBuf>; 2]) {
    let mut three = Three::start(&[SEGMENT_BYTES, "replica.fetch.backoff.ms=50"]);
    let topic = three.topic_on("t", &[2]);
    let originals = fill_segments(three.broker(2), &topic);
    // Broker 1 copies too slowly to let the reassignment complete.
    let slow = "configs alter broker 1 --set follower.replication.throttled.rate=1";
    three.run(slow, "").ok();
    let throttle = "configs alter topic t --set follower.replication.throttled.replicas=0:1";
    three.run(throttle, "").ok();
    let move_to = |three: &Three, replicas| {
        let error = reassign(&mut three.client(1), &topic, Some(replicas));
        assert_eq!(error, ErrorCode::NONE);
    };
    move_to(&three, &[3, 1]);
    wait_for_isr(&three, &topic, 2);
    let copies = segments(three.broker(3), &topic);
    three.take(3).stop();
    wait_for_isr(&three, &topic, 1);
    move_to(&three, &[3]);
    (three, topic, [originals, copies])
}

fn complete_move(three: &mut Three, topic: &Topic) {
    three.start_broker(3);
    let replicas = || partition(&mut three.client(1), topic).map(|it| it.replica_nodes);
    until(replicas, |replicas| *replicas == Some(vec![3]));
    three.wait_for_leader(topic, 3);
}

#[test]
fn copy_is_repaired_before_it_replaces_the_only_replica() {
    let (mut three, topic, [_, copies]) = interrupted_move();
    let records = consumed(&three);
    flip(&copies[0], 500, 2);
    fs::remove_file(&copies[1]).unwrap();
    flip(&copies[2], 50_000, 2);
    flip(copies.last().unwrap(), 500, 2);
    complete_move(&mut three, &topic);
    assert_eq!(consumed(&three), records);
}

#[test]
fn move_completes_although_neither_copy_of_a_batch_is_intact() {
    let (mut three, topic, [originals, copies]) = interrupted_move();
    for segment in [&originals[3], &copies[3]] {
        flip(segment, 500, 2);
    }
    complete_move(&mut three, &topic);
    let log = three.broker(3).said();
    assert!(log.contains("t-0 continues with corrupt records"), "{log}");
}
