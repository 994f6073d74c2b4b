//! A replica whose log starts later than the others' copies what it lacks, and deletions reach every replica.

use crate::broker::{Broker, Directory, Topic};
use crate::changed_disks::wait_for_isr;
use crate::delete_records::delete;
use crate::members::until;
use crate::remote_reads::{SEGMENT, TIERED, consume, fill, list, settings, wait_for_local_start};
use crate::settings::{TOPIC, set};
use crate::three::Three;
use millstream::wire::ErrorCode;
use std::fs;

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
fn with_rebuilt_replica(store: &Directory) -> (Three, Topic) {
    let three = Three::start(&[&settings(store)[..], &["replica.fetch.backoff.ms=50"]].concat());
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
    assert_eq!(list(&mut three.client(3), &topic, -4).offset, END - 1);
    (three, topic)
}

#[test]
fn follower_copies_what_it_had_only_remotely_when_tiering_ends() {
    let store = Directory::new();
    let (three, topic) = with_rebuilt_replica(&store);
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
    let (mut three, topic) = with_rebuilt_replica(&store);
    three.take(2).stop();
    three.wait_for_leader(&topic, 3);
    configure(&three, &[("remote.storage.enable", "false")]);
    until(
        || list(&mut three.client(3), &topic, -2).offset,
        |start| *start == END - 1,
    );
    // The doubt outlives the process, and does not hold consumers up while nobody can be asked.
    three.take(3).stop();
    three.start_broker(3);
    three.wait_for_leader(&topic, 3);
    wait_for_records(&three, 3, &topic, END - 1);

    three.start_broker(2);
    wait_for_records(&three, 3, &topic, 0);
    wait_for_isr(&three, &topic, 2);
    wait_for_records(&three, 2, &topic, 0);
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
