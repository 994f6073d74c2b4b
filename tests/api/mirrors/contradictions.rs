//! A source that contradicts the copy stops the partition, and the copy keeps its records until an operator decides.

use super::{Site, mirrored};
use crate::delete_records::delete;
use crate::members::{commit, until};
use crate::records::{headers, values};
use crate::transactor::Transactor;
use millstream::wire::ErrorCode;

#[test]
fn truncated_source_stops_the_partition_and_accept_keeps_the_lost_records() {
    let (mut source, mut copy) = mirrored(&["a"]);
    source.with_files("cp -a", "data", "backup");
    source.append("t", &["lost", "too"]);
    commit(&mut source.client(), "g", &source.topic("t"), &[(0, 3)]);
    copy.await_equal(&source, "t", 0);
    until(|| copy.offset("g", "t"), |offset| *offset == 3);
    // The restored source writes its next records in an epoch that the copy knows.
    source.with_files("mv", "backup", "data");
    source.restart();
    source.append("t", &["b", "c", "d"]);

    for _ in 0..2 {
        let reason = copy.await_state("stopped");
        assert!(reason.contains("lost or replaced"), "{reason}");
        assert_eq!(values(copy.log("t", 0, 0)), ["a", "lost", "too"]);
        assert_eq!(
            copy.metric("millstream_mirror_stopped_partitions")
                .to_string(),
            "1"
        );
        copy.restart();
    }
    until(
        || copy.run("doctor -i 1 --json").out,
        |report| report.contains("stopped_mirror"),
    );
    assert_eq!(copy.run("mirror verify site").code, 3);
    assert!(copy.run("mirror promote site").err.contains("has stopped"));

    copy.run("mirror accept site --topic t").ok();
    copy.await_equal(&source, "t", 0);
    assert_eq!(values(copy.log("t.diverged", 0, 0)), ["lost", "too"]);
    assert_eq!(copy.offset("g", "t"), 1);
    // The truncation is not repeated.
    copy.restart();
    source.append("t", &["e"]);
    copy.await_equal(&source, "t", 0);
}

#[test]
fn new_group_begins_at_the_log_start_of_a_diverged_copy() {
    let (mut source, copy) = mirrored(&["a"]);
    source.with_files("cp -a", "data", "backup");
    source.append("t", &["lost", "too"]);
    copy.await_equal(&source, "t", 0);
    source.with_files("mv", "backup", "data");
    source.restart();
    source.append("t", &["b"]);
    copy.await_state("stopped");
    // With this offset, the group would skip "lost" after a failover.
    commit(&mut source.client(), "g", &source.topic("t"), &[(0, 2)]);
    assert_eq!(until(|| copy.offset("g", "t"), |offset| *offset >= 0), 0);

    copy.run("mirror accept site --topic t").ok();
    until(|| copy.offset("g", "t"), |offset| *offset == 2);
}

#[test]
fn recreated_topic_stops_the_partition() {
    let (source, copy) = mirrored(&["a"]);
    source.run("topics delete t").ok();
    source.broker().topic("t", 1);
    source.append("t", &["b", "c"]);
    let reason = copy.await_state("stopped");
    assert!(reason.contains("created again"), "{reason}");
    assert_eq!(values(copy.log("t", 0, 0)), ["a"]);

    copy.run("topics delete t").ok();
    copy.await_equal(&source, "t", 0);
}

#[test]
fn records_deleted_before_they_were_copied_stop_the_partition() {
    let (source, copy) = mirrored(&["a"]);
    copy.run("mirror pause site").ok();
    copy.await_state("paused");
    source.append("t", &["b", "c", "d"]);
    delete(&mut source.client(), &source.topic("t"), 3);
    copy.run("mirror resume site").ok();
    let reason = copy.await_state("stopped");
    assert!(reason.contains("deleted offsets 1 to 2"), "{reason}");

    assert_eq!(values(copy.log("t", 0, 0)), ["a"]);
    copy.run("mirror accept site --topic t").ok();
    until(|| values(copy.log("t", 0, 3)), |all| *all == ["d"]);
}

#[test]
fn accepted_deletion_of_all_records_does_not_hold_up_a_promotion() {
    let (source, copy) = mirrored(&["a"]);
    copy.run("mirror pause site").ok();
    copy.await_state("paused");
    source.append("t", &["b"]);
    delete(&mut source.client(), &source.topic("t"), 2);
    copy.run("mirror resume site").ok();
    copy.await_state("stopped");
    copy.run("mirror accept site --topic t").ok();
    copy.run("mirror promote site --wait 30s").ok();
}

#[test]
fn gap_is_not_accepted_if_it_may_hide_the_abort_of_a_copied_transaction() {
    let (source, copy) = mirrored(&["a"]);
    let (topic, mut writer) = (
        source.topic("t"),
        Transactor::new(source.broker(), "writer"),
    );
    assert_eq!(writer.produce(12, &topic, 0), ErrorCode::NONE);
    copy.await_equal(&source, "t", 0);
    copy.run("mirror pause site").ok();
    copy.await_state("paused");
    for is_commit in [false, true] {
        assert_eq!(writer.end(5, is_commit), ErrorCode::NONE);
        assert_eq!(writer.produce(12, &topic, 0), ErrorCode::NONE);
    }
    delete(&mut source.client(), &topic, 3);
    copy.run("mirror resume site").ok();
    copy.await_state("stopped");
    let refused = copy.run("mirror accept site --topic t").failed(1);
    assert!(refused.contains("offset 1 of t-0 is open"), "{refused}");
}

#[test]
fn source_that_repeats_an_epoch_is_not_accepted_before_it_has_left_it() {
    let (mut source, copy) = mirrored(&["a"]);
    source.with_files("cp -a", "data", "backup");
    source.append("t", &["b", "lost"]);
    copy.await_equal(&source, "t", 0);
    source.with_files("mv", "backup", "data");
    copy.await_state("stopped");
    let refused = copy.run("mirror accept site --topic t").failed(1);
    assert!(refused.contains("elect a new leader"), "{refused}");
    assert_eq!(values(copy.log("t", 0, 0)), ["a", "b", "lost"]);
    source.restart();
    source.append("t", &["c"]);
    copy.await_equal(&source, "t", 0);
}

#[test]
fn tombstone_that_was_removed_before_it_was_copied_stops_the_partition() {
    let (source, copy) = (
        Site::start(&["log.cleaner.backoff.ms=50"]),
        Site::start(&[]),
    );
    let settings = [
        ("cleanup.policy", "compact"),
        ("delete.retention.ms", "1"),
        ("min.cleanable.dirty.ratio", "0"),
        ("segment.ms", "1"),
    ];
    source.broker().topic_with("t", 1, &settings);
    source.put("t", "key", Some("deleted"));
    copy.mirror(&source, "--topics t");
    copy.await_equal(&source, "t", 0);
    copy.run("mirror pause site").ok();
    copy.await_state("paused");
    source.put("t", "key", None);
    let first_offset = || {
        source.put("t", "other", Some("value"));
        headers(source.log("t", 0, 0))
            .first()
            .map(|it| it.base_offset.0)
    };
    until(first_offset, |offset| *offset > Some(1));
    copy.run("mirror resume site").ok();
    let reason = copy.await_state("stopped");
    assert!(reason.contains("tombstones"), "{reason}");
}
