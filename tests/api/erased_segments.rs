//! A segment that has both deleted records and others is rewritten without the deleted ones.

use crate::broker::{Broker, Directory, Topic};
use crate::client::{FETCH, fetch_request};
use crate::command_line::Ran;
use crate::delete_records::{delete, earliest};
use crate::disks::flip;
use crate::members::until;
use crate::records::{batch, batch_in, large, seen, sequenced, values};
use crate::three::Three;
use crate::transactor::Transactor;
use millstream::batch::Codec;
use millstream::wire::{ErrorCode, FetchRequest};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::Command;

/// Settings without the usual delays.
pub const PROMPTLY: [&str; 4] = [
    "log.initial.task.delay.ms=0",
    "log.retention.check.interval.ms=50",
    "log.segment.delete.delay.ms=0",
    "log.cleaner.backoff.ms=50",
];

fn first_segment(broker: &Broker, topic: &Topic) -> PathBuf {
    broker.partition(topic, 0).join("00000000000000000000.log")
}

/// The offsets of the records and markers in the first segment's file.
pub fn stored(broker: &Broker, topic: &Topic) -> Vec<i64> {
    let file = fs::read(first_segment(broker, topic)).unwrap();
    seen(&file).iter().map(|it| it.offset).collect()
}

fn erase(broker: &Broker, topic: &Topic, end: i64, left: &[i64]) {
    assert_eq!(delete(&mut broker.client(), topic, end).0, ErrorCode::NONE);
    until(|| stored(broker, topic), |offsets| offsets == left);
}

/// Returns when every erasure that was due has ended: the cleaner has erased two other segments since, one after the other.
fn await_cleaner(broker: &Broker, name: &str) {
    for round in 0..2 {
        let topic = broker.topic(&format!("{name}-{round}"), 1);
        broker.client().append(&topic, 0, batch(&["a", "b"]));
        erase(broker, &topic, 1, &[1]);
    }
}

fn verify(directory: &Directory) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_millstream"));
    command.args(["log", "verify"]).arg(directory.data());
    Ran::of(command.output().unwrap()).ok();
}

#[test]
fn deleted_records_leave_a_batch_of_any_codec_once() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &PROMPTLY);
    let codecs = [
        Codec::None,
        Codec::Gzip,
        Codec::Snappy,
        Codec::Lz4,
        Codec::Zstd,
    ];
    let topics = codecs.map(|codec| {
        let (topic, mut client) = (broker.topic(&format!("{codec:?}"), 1), broker.client());
        for values in [["a", "b"], ["c", "d"], ["e", "f"]] {
            client.append(&topic, 0, batch_in(codec, &values));
        }
        let before = seen(client.fetch(&topic, 0, 0).records);
        erase(&broker, &topic, 3, &[3, 4, 5]);
        assert_eq!(seen(client.fetch(&topic, 0, 3).records), before[3..]);
        assert_eq!(client.append(&topic, 0, batch(&["g"])), 6);
        topic
    });
    let inodes = |broker: &Broker| {
        let inode = |topic| first_segment(broker, topic).metadata().unwrap().ino();
        topics.each_ref().map(inode)
    };
    let before = inodes(&broker);
    broker.kill();
    let broker = Broker::start(&directory, &PROMPTLY);
    await_cleaner(&broker, "witness");
    assert_eq!(inodes(&broker), before);
    for topic in &topics {
        let mut client = broker.client();
        assert_eq!(earliest(&mut client, topic).0, 3);
        assert_eq!(values(client.fetch(topic, 0, 3).records), ["d", "e", "f"]);
    }
    broker.stop();
    verify(&directory);
}

#[test]
fn aborted_records_stay_aborted_and_a_producer_stays_known() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &PROMPTLY);
    let topic = broker.topic("t", 1);
    let mut client = broker.client();
    client.append(&topic, 0, sequenced(9000, 0, 0, 1));
    let mut producer = Transactor::new(&broker, "p");
    // Offsets 1 and 2 are committed, and 4 and 5 aborted.
    for (sequence, commits) in [(0, true), (2, false)] {
        assert_eq!(producer.add(3, "t", &[0]), [ErrorCode::NONE]);
        for sequence in [sequence, sequence + 1] {
            assert_eq!(producer.produce(9, &topic, sequence), ErrorCode::NONE);
        }
        assert_eq!(producer.end(3, commits), ErrorCode::NONE);
    }
    erase(&broker, &topic, 5, &[3, 5, 6]);
    let check = |broker: &Broker| {
        let request = FetchRequest {
            isolation_level: 1,
            ..fetch_request(&topic, &[(0, 5)])
        };
        let response = broker
            .client()
            .fetch_all(FETCH, &request)
            .remove(0)
            .response;
        assert_eq!(response.last_stable_offset, 7);
        let aborted = response.aborted_transactions.unwrap();
        assert!(
            matches!(&aborted[..], [it] if it.producer_id == producer.id && it.first_offset <= 5)
        );
        assert_eq!(
            broker.client().append(&topic, 0, sequenced(9000, 0, 0, 1)),
            0
        );
    };
    check(&broker);
    let segment = first_segment(&broker, &topic);
    broker.stop();
    verify(&directory);
    for index in ["index", "txnindex"] {
        fs::remove_file(segment.with_extension(index)).unwrap();
    }
    check(&Broker::start(&directory, &PROMPTLY));
}

#[test]
fn large_segment_is_not_copied_again_at_once_nor_shortly_before_it_expires() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &PROMPTLY);
    let purged = broker.topic("purged", 1);
    let expiring = broker.topic_with("expiring", 1, &[("retention.ms", "300000")]);
    let mut client = broker.client();
    for _ in 0..8 {
        client.append(&purged, 0, large(900_000));
        client.append(&expiring, 0, large(900_000));
    }
    let all = Vec::from_iter(0..8);
    erase(&broker, &purged, 1, &all[1..]);
    for topic in [&purged, &expiring] {
        assert_eq!(delete(&mut client, topic, 2).0, ErrorCode::NONE);
    }
    await_cleaner(&broker, "witness");
    assert_eq!(stored(&broker, &purged), all[1..]);
    assert_eq!(stored(&broker, &expiring), all);
}

#[test]
fn corrupt_batch_is_repaired_from_a_replica_that_has_erased_part_of_it() {
    let mut three = Three::start(&PROMPTLY);
    let topic = three.topic_on("t", &[2, 3]);
    three.client(2).append(&topic, 0, batch(&["a", "b", "c"]));
    let segment = first_segment(three.broker(3), &topic);
    three.take(3).stop();
    flip(&segment, segment.metadata().unwrap().len() - 2, 1);
    erase(three.broker(2), &topic, 2, &[2]);
    three.start_broker(3);
    let intact = fs::read(first_segment(three.broker(2), &topic)).unwrap();
    until(
        || fs::read(&segment).ok(),
        |file| file.as_ref() == Some(&intact),
    );
}

#[test]
fn damage_among_deleted_records_does_not_stop_the_erasure_of_later_segments() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &PROMPTLY);
    let topic = broker.topic("t", 1);
    let deleted = batch(&["a"]);
    broker.client().append(&topic, 0, deleted.clone());
    broker.client().append(&topic, 0, batch(&["b"]));
    let segment = first_segment(&broker, &topic);
    broker.stop();
    flip(&segment, deleted.len() as u64 - 2, 1);
    let broker = Broker::start(&directory, &PROMPTLY);
    let mut client = broker.client();
    assert_eq!(delete(&mut client, &topic, 1).0, ErrorCode::NONE);
    until(|| broker.said(), |log| log.contains("it is not compacted"));
    assert_eq!(client.append(&topic, 0, batch(&["c", "d"])), 2);
    assert_eq!(delete(&mut client, &topic, 3).0, ErrorCode::NONE);
    let next = segment.with_file_name("00000000000000000002.log");
    until(
        || values(&fs::read(&next).unwrap()),
        |stored| stored == &["d"],
    );
}
