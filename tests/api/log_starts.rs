//! A replica whose log starts later than the others' copies what it lacks, and deletions reach every replica.

use crate::broker::{Broker, Directory, Topic};
use crate::changed_disks::wait_for_isr;
use crate::delete_records::{delete, earliest};
use crate::findings::{await_cleared, await_finding};
use crate::members::until;
use crate::records::batch;
use crate::remote_reads::{
    SEGMENT, TIERED, consume, fill, list, list_within, settings, wait_for_local_start,
};
use crate::settings::{BROKER, SET, TOPIC, request, set};
use crate::share_sessions::{self, ShareMember, initialize};
use crate::three::{Three, reassign};
use millstream::wire::{ErrorCode, IncrementalAlterConfigsResponse};
use serde_json::Value;
use std::fs;
use std::path::Path;

const END: i64 = 3 * SEGMENT + 1;

fn configure(three: &Three, settings: &[(&str, &str)]) {
    for (key, value) in settings {
        set(&mut three.client(1), TOPIC, "t", key, value);
    }
}

/// Waits until a replica starts at that offset and serves all records from there on.
fn wait_for_records(three: &Three, id: usize, topic: &Topic, start: i64) {
    let mut client = three.client(id);
    until(
        || {
            (
                list(&mut client, topic, -2).offset,
                consume(&mut client, topic, start..END),
            )
        },
        |found| *found == (start, (END, ErrorCode::NONE)),
    );
}

/// Broker 2 leads with all records on its disk, and broker 3 has only those that are not uploaded.
fn with_rebuilt_replica(store: &Directory, further: &[&'static str]) -> (Three, Topic) {
    let three = Three::start(
        &[
            &settings(store)[..],
            &["replica.fetch.backoff.ms=50"],
            further,
        ]
        .concat(),
    );
    // Broker 1 never stops.
    three.topic_on("__remote_log_metadata", &[1]);
    let topic = three.topic_on("t", &[2]);
    configure(
        &three,
        &[
            TIERED[0],
            TIERED[1],
            ("remote.log.delete.on.disable", "true"),
        ],
    );
    let mut client = three.client(2);
    until(
        || crate::settings::value(&mut client, TOPIC, "t", TIERED[1].0),
        |it| it.as_deref() == Some(TIERED[1].1),
    );
    fill(&mut client, &topic, 0..END);
    until(
        || list(&mut client, &topic, -6).offset,
        |pending| *pending == END - 1,
    );
    three.move_to(&topic, &[2, 3]);
    let mut follower = three.client(3);
    let local_start = until(
        || list(&mut follower, &topic, -4),
        |listed| listed.error_code.is_none(),
    );
    assert_eq!(local_start.offset, END - 1);
    (three, topic)
}

/// Leaves broker 3 as the leader, without the records that only the stopped broker 2 and the store have.
fn end_tiering_without_broker_2(three: &mut Three, topic: &Topic) {
    three.take(2).stop();
    three.wait_for_leader(topic, 3);
    configure(three, &[("remote.storage.enable", "false")]);
    until(
        || list(&mut three.client(3), topic, -2).offset,
        |start| *start == END - 1,
    );
}

/// Adds broker 1 to that partition, where it starts as late as the leader.
fn add_late_follower(three: &Three, topic: &Topic) {
    let added = reassign(&mut three.client(1), topic, Some(&[3, 1, 2]));
    assert_eq!(added, ErrorCode::NONE);
    wait_for_isr(three, topic, 2);
    wait_for_records(three, 1, topic, END - 1);
}

fn remote_segments(directory: &Path) -> usize {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let count = |path: &Path| match path.is_dir() {
        true => remote_segments(path),
        false => usize::from(path.extension().is_some_and(|it| it == "log")),
    };
    entries.map(|entry| count(&entry.path())).sum()
}

#[test]
fn follower_copies_what_it_had_only_remotely_when_tiering_ends() {
    let store = Directory::new();
    let (three, topic) = with_rebuilt_replica(&store, &[]);
    // That is inside a segment.
    assert_eq!(
        delete(&mut three.client(2), &topic, 7),
        (ErrorCode::NONE, 7)
    );
    configure(&three, &[("remote.storage.enable", "false")]);
    until(
        || list(&mut three.client(3), &topic, -4).offset,
        |start| *start == 7,
    );
    wait_for_records(&three, 3, &topic, 7);
}

#[test]
fn leader_that_starts_late_does_not_take_a_returning_replica_with_it() {
    let store = Directory::new();
    let (mut three, topic) = with_rebuilt_replica(&store, &[]);
    end_tiering_without_broker_2(&mut three, &topic);
    // The doubt outlives the process, and does not hold up the consumers of later records.
    three.take(3).stop();
    three.start_broker(3);
    three.wait_for_leader(&topic, 3);
    wait_for_records(&three, 3, &topic, END - 1);
    let evidence = format!("offsets 0 to {} of t-0 may be on broker 2", END - 2);
    await_finding(three.broker(1), "doubted_log_start", &evidence);

    three.start_broker(2);
    wait_for_records(&three, 3, &topic, 0);
    await_cleared(three.broker(1), "doubted_log_start");
    wait_for_isr(&three, &topic, 2);
    wait_for_records(&three, 2, &topic, 0);
}

#[test]
fn readers_wait_for_the_stopped_replica_that_has_the_oldest_records() {
    let store = Directory::new();
    // The members talk to broker 3, which has to stay the leader when the preferred one is back.
    let settings = [
        &share_sessions::SETTINGS[..],
        &["auto.leader.rebalance.enable=false"],
    ]
    .concat();
    let (mut three, topic) = with_rebuilt_replica(&store, &settings);
    // A member's group is named after its topic.
    let ahead = Topic {
        name: "ahead".to_owned(),
        ..topic.clone()
    };
    initialize(three.broker(3), "t", &topic, 0, 1, 0);
    initialize(three.broker(3), "ahead", &topic, 0, 1, END - 1);
    end_tiering_without_broker_2(&mut three, &topic);
    let wait_for_consumers = |three: &Three| {
        let mut client = three.client(3);
        until(
            || {
                let earliest = list_within(&mut client, &topic, -2, (-1, 0));
                (earliest.offset, consume(&mut client, &topic, 0..END))
            },
            |found| *found == (0, (0, ErrorCode::KAFKA_STORAGE_ERROR)),
        );
    };
    wait_for_consumers(&three);

    three.take(3).stop();
    three.start_broker_with(3, &["millstream.unclean.recovery.timeout.ms=0"]);
    three.wait_for_leader(&topic, 3);
    wait_for_consumers(&three);
    let mut member = ShareMember::new(three.broker(3), &topic, 1, "m");
    assert_eq!(member.poll(), []);
    let mut other = ShareMember::new(three.broker(3), &ahead, 1, "n");
    let taken = until(|| other.poll(), |taken| !taken.is_empty());
    assert_eq!(taken, [(END - 1, END - 1, 1)]);
    assert_eq!(member.poll(), []);

    three.start_broker(2);
    let first = || {
        let delivered = member.fetch(1, &[]);
        let is_served = delivered.partitions().all(|it| it.error_code.is_none());
        if is_served {
            delivered.acquired()
        } else {
            Vec::new()
        }
    };
    assert_eq!(until(first, |taken| !taken.is_empty()), [(0, 0, 1)]);
}

#[test]
fn remote_segments_are_condemned_if_a_replica_is_reassigned_before_it_has_answered() {
    let store = Directory::new();
    let (mut three, topic) = with_rebuilt_replica(&store, &[]);
    end_tiering_without_broker_2(&mut three, &topic);
    let warning = format!("only broker 2 may have offsets 0 to {} of t-0", END - 2);
    until(
        || three.run("cluster move --empty 2 -t t", ""),
        |plan| plan.err.contains(&warning),
    );
    three.run("cluster move --empty 2 -t t --execute", "").ok();
    let condemned = || {
        let mut shown: Value = serde_json::from_str(&three.run("tiers --json", "").out).ok()?;
        Some(shown["condemned"].get_mut(0)?.take())
    };
    let condemned = until(condemned, Option::is_some).unwrap();
    assert_eq!(condemned["reclaimable_from"], 0);
    assert_eq!(remote_segments(&store.data()), 3);
    let shown = three.run("tiers", "").ok();
    assert!(shown.contains("remote.storage.enable=true"), "{shown}");

    configure(&three, &[TIERED[0]]);
    until(
        || three.run("tiers reclaim -t t --execute", ""),
        |ran| ran.out.contains("start at RECLAIM FROM now"),
    );
    for id in [3, 1] {
        wait_for_records(&three, id, &topic, 0);
    }
}

#[test]
fn remote_segments_go_at_once_when_every_replica_has_answered() {
    let store = Directory::new();
    let (three, topic) = with_rebuilt_replica(&store, &[]);
    configure(&three, &[TIERED[2]]);
    wait_for_local_start(&mut three.client(2), &topic, END - 1);
    assert_eq!(remote_segments(&store.data()), 3);
    configure(&three, &[("remote.storage.enable", "false")]);
    until(|| remote_segments(&store.data()), |count| *count == 0);
}

#[test]
fn follower_copies_what_its_leader_restores_later_and_no_disk_is_blamed() {
    let store = Directory::new();
    let (mut three, topic) = with_rebuilt_replica(&store, &[]);
    end_tiering_without_broker_2(&mut three, &topic);
    add_late_follower(&three, &topic);
    three.start_broker(2);
    for id in [3, 1] {
        wait_for_records(&three, id, &topic, 0);
    }
    let report = three.run("doctor --json", "").out;
    assert!(report.contains("findings"), "{report}");
    assert!(!report.contains("repaired_records"), "{report}");
}

#[test]
fn deletion_is_acknowledged_only_after_a_late_follower_has_stored_it() {
    let store = Directory::new();
    let (mut three, topic) = with_rebuilt_replica(&store, &[]);
    end_tiering_without_broker_2(&mut three, &topic);
    add_late_follower(&three, &topic);
    // Both logs start later, so the low watermark is what the follower has stored.
    assert_eq!(
        delete(&mut three.client(3), &topic, 7),
        (ErrorCode::NONE, 7)
    );
    let file = three.broker(1).partition(&topic, 0);
    let file = fs::read_to_string(file.join("millstream-log-start")).unwrap();
    assert!(file.lines().nth(1).unwrap().starts_with("7 "), "{file}");
    three.take(3).stop();
    three.wait_for_leader(&topic, 1);
    three.start_broker(2);
    for id in [1, 2] {
        wait_for_records(&three, id, &topic, 7);
    }
}

#[test]
fn leader_restores_its_start_if_tiering_ends_together_with_a_change_of_a_broker_setting() {
    let store = Directory::new();
    let no_periodic_review = ["log.retention.check.interval.ms=3600000"];
    let (mut three, topic) = with_rebuilt_replica(&store, &no_periodic_review);
    three.take(2).stop();
    let reordered = reassign(&mut three.client(1), &topic, Some(&[3, 2]));
    assert_eq!(reordered, ErrorCode::NONE);
    three.start_broker(2);
    wait_for_isr(&three, &topic, 2);
    three.wait_for_leader(&topic, 3);

    let mut both = request(TOPIC, "t", &[(TIERED[0].0, SET, Some("false"))]);
    let other = request(BROKER, "", &[("log.retention.ms", SET, Some("999999999"))]);
    both.resources.extend(other.resources);
    let response: IncrementalAlterConfigsResponse = three.client(1).call(1, &both);
    assert!(response.responses.iter().all(|it| it.error_code.is_none()));
    until(
        || list(&mut three.client(3), &topic, -4).offset,
        |start| *start == 0,
    );
    wait_for_records(&three, 3, &topic, 0);
}

#[test]
fn deletion_reaches_a_stopped_replica_although_the_leader_has_lost_later_segments() {
    let mut three = Three::start(&["replica.fetch.backoff.ms=50"]);
    let topic = three.topic_on("t", &[2, 3]);
    for id in [2, 3] {
        set(&mut three.client(id), TOPIC, "t", TIERED[1].0, TIERED[1].1);
    }
    fill(&mut three.client(2), &topic, 0..END);
    wait_for_records(&three, 3, &topic, 0);
    three.take(3).stop();
    wait_for_isr(&three, &topic, 1);
    assert_eq!(
        delete(&mut three.client(2), &topic, 30),
        (ErrorCode::NONE, 30)
    );
    let directory = three.broker(2).partition(&topic, 0);
    three.take(2).stop();
    // No index, epoch or list is left to tell of the first two segments.
    for entry in fs::read_dir(&directory).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        let is_kept = match name.get(..20).and_then(|base| base.parse::<i64>().ok()) {
            Some(base) => base >= 2 * SEGMENT,
            None => ["partition.metadata", "millstream-log-start"].contains(&&*name),
        };
        if !is_kept {
            fs::remove_file(entry.path()).unwrap();
        }
    }
    three.start_broker(2);
    three.wait_for_leader(&topic, 2);
    three.start_broker(3);
    wait_for_records(&three, 2, &topic, 30);
    wait_for_records(&three, 3, &topic, 30);
    // Its first segment waits for the next check of retention.
    assert_eq!(list(&mut three.client(3), &topic, 0).offset, 30);
}

#[test]
fn local_retention_waits_until_the_leader_epochs_are_synced() {
    let (store, directory) = (Directory::new(), Directory::new());
    let broker = Broker::start(&directory, &settings(&store));
    let (topic, mut client) = (broker.topic("t", 1), broker.client());
    // The checkpoint is replaced by way of this name.
    let obstacle = broker
        .partition(&topic, 0)
        .join("leader-epoch-checkpoint.tmp");
    fs::create_dir(&obstacle).unwrap();
    for (key, value) in TIERED {
        set(&mut client, TOPIC, &topic.name, key, value);
    }
    for segment in 0..8 {
        fill(
            &mut client,
            &topic,
            segment * SEGMENT..(segment + 1) * SEGMENT,
        );
        until(
            || list(&mut client, &topic, -5).offset,
            |last| *last >= segment * SEGMENT - 1,
        );
    }
    until(
        || broker.said(),
        |said| said.contains("writing the leader epochs is put off"),
    );
    assert_eq!(list(&mut client, &topic, -4).offset, 0);
    fs::remove_dir(&obstacle).unwrap();
    wait_for_local_start(&mut client, &topic, 7 * SEGMENT);
}

/// A partition whose first two records are deleted, in a log directory that has lost what it knew of that.
fn moved_after_a_deletion() -> (Directory, Topic) {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[]);
    let topic = broker.topic("t", 1);
    broker.client().append(&topic, 0, batch(&["a", "b", "c"]));
    assert_eq!(delete(&mut broker.client(), &topic, 2).0, ErrorCode::NONE);
    broker.kill();
    for checkpoint in crate::journal::files_with(&directory.data(), "-checkpoint") {
        fs::remove_file(checkpoint).unwrap();
    }
    (directory, topic)
}

#[test]
fn deletion_travels_with_the_partitions_directory() {
    let (directory, topic) = moved_after_a_deletion();
    let broker = Broker::start(&directory, &[]);
    assert_eq!(earliest(&mut broker.client(), &topic).0, 2);
}

#[test]
fn start_file_that_another_broker_has_outdated_deletes_nothing() {
    let (directory, topic) = moved_after_a_deletion();
    let epochs = directory.data().join("t-0/leader-epoch-checkpoint");
    fs::write(epochs, "0\n1\n0 0\n").unwrap();
    let broker = Broker::start(&directory, &[]);
    assert_eq!(earliest(&mut broker.client(), &topic).0, 0);
}
