//! What becomes of a partition's role when metadata come at a bad time.

use crate::alone::{Alone, PARTITION, disk, partition, topic};
use millstream::batch::{Builder, HEADER_BYTES, Header};
use millstream::io::Pieces;
use millstream::log::{Cut, Isolation};
use millstream::metadata::Resource;
use millstream::replica::Marks;
use millstream::shard::{
    Answer, Ask, FoundDirectory, HIGH_WATERMARKS, MissingPartition, ReadPart, ReplicaNews,
    ReplicaPart, Replicas,
};
use millstream::store::Remembered;
use millstream::types::{Few, LeaderEpoch, NodeId, Offset, Timestamp};
use millstream::wire::{ConfigRecord, ErrorCode, MetadataRecord, RegisterBrokerRecord};
use std::path::Path;

fn registered(id: i32, epoch: i64, fenced: bool) -> MetadataRecord<'static> {
    MetadataRecord::RegisterBroker(RegisterBrokerRecord {
        broker_id: id,
        broker_epoch: epoch,
        fenced,
        ..Default::default()
    })
}

/// A batch of one record, as a leader in epoch 0 sends it.
fn records(offset: i64) -> Vec<u8> {
    let mut builder = Builder::new(Offset(offset), LeaderEpoch(0));
    builder.push(Timestamp(1_700_000_000_000), None, Some(b"value"), &[]);
    builder.finish().to_vec()
}

/// What the partition's leader has asked the controller for last: the in-sync set.
fn wanted(alone: &mut Alone) -> Option<Vec<i32>> {
    let news = alone.shard.take_replica_news().into_iter();
    let mut sets = news.filter_map(|it| match it {
        ReplicaNews::Change { change, .. } => Some(change.isr.iter().map(|it| it.id.0).collect()),
        _ => None,
    });
    sets.next_back()
}

fn read_part(offset: i64, epoch: i32) -> ReadPart {
    ReadPart {
        index: 0,
        partition: PARTITION,
        offset: Offset(offset),
        bytes_max: 1,
        epoch: LeaderEpoch(epoch),
    }
}

/// Broker 2 fetches from there on. Returns the ticket.
fn fetch(alone: &mut Alone, offset: i64, broker_epoch: i64, epoch: i32) -> u64 {
    let part = read_part(offset, epoch);
    alone.ask(Ask::Replicate {
        follower: (NodeId(2), broker_epoch),
        parts: Few::from_buf([ReplicaPart {
            part,
            last_epoch: LeaderEpoch::UNKNOWN,
            log_start: Offset(0),
        }]),
    })
}

#[test]
fn a_follower_that_was_fenced_may_be_in_sync_when_it_is_registered_again() {
    let mut alone = Alone::new(disk());
    alone.take_records(&[
        registered(1, 1, false),
        registered(2, 2, true),
        topic(),
        partition(&[1, 2], &[1], 1, 0),
    ]);
    alone.settle();
    fetch(&mut alone, 0, 3, 0);
    assert_eq!(wanted(&mut alone), None);
    // Nothing about the partition changes.
    alone.take_records(&[registered(2, 3, false)]);
    assert_eq!(wanted(&mut alone), Some(vec![1, 2]));
}

#[test]
fn a_partition_gets_its_first_follower_without_another_epoch() {
    let mut alone = Alone::new(disk());
    alone.install();
    alone.take_records(&[registered(2, 2, false), partition(&[1, 2], &[1], 1, 0)]);
    alone.settle();
    fetch(&mut alone, 0, 2, 0);
    assert_eq!(wanted(&mut alone), Some(vec![1, 2]));
}

#[test]
fn a_partition_that_is_opened_late_does_not_lead_where_another_broker_does() {
    let mut alone = Alone::new(disk());
    alone.shard.miss(MissingPartition {
        id: PARTITION,
        topic: "t".into(),
        log_dir: 0,
        directory: "/data/t-0".into(),
        remembered: Remembered::default(),
        why: String::new(),
    });
    alone.take_records(&[topic(), partition(&[1, 2], &[1, 2], 2, 3)]);
    alone.settle();
    let news = alone.shard.take_replica_news();
    let follows = |it: &ReplicaNews| {
        matches!(
            it,
            ReplicaNews::Follow {
                leader: NodeId(2),
                ..
            }
        )
    };
    assert!(news.iter().any(follows), "{news:?}");
    let ticket = alone.produce(1);
    alone.settle();
    let (error, _) = alone.produced(ticket);
    assert_eq!(error, ErrorCode::NOT_LEADER_OR_FOLLOWER);
}

#[test]
fn a_role_that_comes_while_the_log_is_cut_is_taken_up_afterwards() {
    let mut alone = Alone::new(disk());
    alone.take_records(&[topic(), partition(&[1, 2], &[1, 2], 2, 0)]);
    alone.settle();
    let cut = Cut::From(Offset(0));
    let shard = &mut alone.shard;
    assert_eq!(shard.truncate(PARTITION, cut, &mut alone.out), Ok(()));
    alone.take_records(&[partition(&[1, 2], &[1], 1, 1)]);
    alone.settle();
    let ticket = alone.produce(1);
    alone.settle();
    assert_eq!(alone.produced(ticket), (ErrorCode::NONE, 0));
}

#[test]
fn a_leader_begins_its_next_epoch_when_its_log_is_at_rest() {
    let mut alone = Alone::new(disk());
    alone.take_records(&[
        registered(2, 2, false),
        topic(),
        partition(&[1, 2], &[1], 1, 0),
    ]);
    alone.settle();
    let before = alone.produce(1);
    alone.shard.end_round(alone.now, &mut alone.out);
    // The second one finds the new epoch known and not begun.
    alone.take_records(&[partition(&[1, 2], &[1], 1, 1)]);
    alone.take_records(&[registered(2, 3, false)]);
    let between = alone.produce(1);
    alone.settle();
    assert_eq!(alone.produced(before), (ErrorCode::NONE, 0));
    let (error, _) = alone.produced(between);
    assert_eq!(error, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    let after = alone.produce(1);
    alone.settle();
    assert_eq!(alone.produced(after), (ErrorCode::NONE, 1));
}

#[test]
fn what_is_in_the_log_is_no_failure_when_the_disk_is_full_for_what_follows() {
    let mut alone = Alone::new(disk());
    alone.take_records(&[
        registered(2, 2, false),
        topic(),
        partition(&[1, 2], &[1, 2], 1, 0),
    ]);
    alone.settle();
    let first = alone.produce(-1);
    alone.finish();
    alone.fill_disk(true);
    // A few bytes may still find room.
    let second = alone.produce_value(-1, &[7; 1 << 16]);
    alone.finish();
    assert_eq!(alone.produced(second).0, ErrorCode::KAFKA_STORAGE_ERROR);
    // Told otherwise, its producer would send it again.
    assert!(!alone.is_answered(first));
    fetch(&mut alone, 1, 2, 0);
    alone.deliver();
    assert_eq!(alone.produced(first), (ErrorCode::NONE, 0));
}

#[test]
fn a_follower_that_stops_appends_nothing_to_a_closed_log() {
    let disk = disk();
    let mut alone = Alone::new(disk.clone());
    alone.take_records(&[topic(), partition(&[1, 2], &[1, 2], 2, 0)]);
    alone.settle();
    alone.follow(records(0));
    assert_eq!(alone.end_here(), 1);
    alone.stop();
    alone.follow(records(1));
    let news = alone.shard.take_replica_news();
    assert!(
        matches!(news.last(), Some(ReplicaNews::Failed(_))),
        "{news:?}"
    );
    let mut alone = Alone::new(disk);
    alone.take_records(&[topic(), partition(&[1, 2], &[1, 2], 2, 0)]);
    alone.settle();
    assert_eq!(alone.end_here(), 1);
}

/// The process before may have been killed: a start that took its logs for closed in order would not look at them.
#[test]
fn a_stop_before_the_first_image_leaves_what_is_known_of_the_logs() {
    for clean in [false, true] {
        let disk = disk();
        let mut alone = Alone::new(disk.clone());
        let found = FoundDirectory {
            topic: "t".into(),
            log_dir: 0,
            is_unidentified: false,
            remembered: Remembered {
                high_watermark: Offset(7),
                clean,
                ..Default::default()
            },
        };
        alone.shard.remember(PARTITION, found);
        alone.stop();
        alone.settle();
        let content = |name: &str| disk.content(&Path::new("/data").join(name));
        let marks = content(HIGH_WATERMARKS).expect("it is written");
        assert_eq!(marks, b"0\n1\nt 0 7\n");
        assert_eq!(content(".kafka_cleanshutdown").is_ok(), clean);
    }
}

/// A follower of broker 2 in epoch 1, with these records of the metadata besides.
fn follower(more: &[MetadataRecord<'static>]) -> Alone {
    let mut alone = Alone::new(disk());
    let first = [
        registered(1, 1, false),
        registered(2, 2, false),
        topic(),
        partition(&[2, 1], &[2, 1], 2, 1),
    ];
    alone.take_records(&[&first, more].concat());
    alone.settle();
    alone.shard.take_replica_news();
    alone
}

#[test]
fn a_follower_that_becomes_the_only_replica_stops_fetching() {
    let mut alone = follower(&[]);
    alone.take_records(&[partition(&[1], &[1], 1, 2)]);
    assert!(
        alone
            .shard
            .take_replica_news()
            .contains(&ReplicaNews::Unfollow(PARTITION))
    );
}

/// A follower with `flush.messages=1` whose first record is written and not yet synced.
fn follower_awaiting_sync() -> Alone {
    let setting = ConfigRecord {
        resource_type: Resource::TOPIC,
        resource_name: "t".into(),
        name: "flush.messages".into(),
        value: Some("1".into()),
    };
    let mut alone = follower(&[setting.into()]);
    alone
        .shard
        .append_fetched(alone.now, PARTITION, Pieces::from(&records(0)[..]));
    // The topic id is synced, then the records are appended.
    for _ in 0..2 {
        alone.shard.end_round(alone.now, &mut alone.out);
        alone.finish_operations();
    }
    assert_eq!(
        (alone.end_here(), alone.shard.take_replica_news()),
        (1, vec![])
    );
    alone
}

#[test]
fn with_flush_messages_a_follower_fetches_in_a_new_epoch_when_its_records_are_durable() {
    let mut alone = follower_awaiting_sync();
    alone.take_records(&[partition(&[2, 1], &[2, 1], 2, 2)]);
    let news = alone.shard.take_replica_news();
    assert_eq!(news, [ReplicaNews::Unfollow(PARTITION)]);
    alone.finish();
    let news = alone.shard.take_replica_news();
    assert!(
        matches!(&news[..], [ReplicaNews::Follow { position, .. }] if position.end == Offset(1)),
        "{news:?}"
    );
}

#[test]
fn with_flush_messages_a_follower_confirms_records_when_they_are_durable() {
    let mut alone = follower_awaiting_sync();
    alone.finish();
    let news = alone.shard.take_replica_news();
    assert!(
        matches!(news[..], [ReplicaNews::Appended { end: Offset(1), .. }]),
        "{news:?}"
    );
}

#[test]
fn records_in_the_place_of_committed_ones_that_were_cut_are_not_committed_yet() {
    let mut alone = follower(&[]);
    alone.follow([records(0), records(1)].concat());
    let marks = Marks {
        high_watermark: Offset(2),
        log_start: Offset(0),
    };
    alone
        .shard
        .follow_marks(alone.now, PARTITION, marks, &mut alone.out);
    let cut = alone
        .shard
        .truncate(PARTITION, Cut::From(Offset(1)), &mut alone.out);
    assert_eq!(cut, Ok(()));
    alone.settle();
    alone.follow(records(1));
    let position = alone.shard.position_here(PARTITION).expect("it is here");
    assert_eq!(
        (position.end, position.high_watermark),
        (Offset(2), Offset(1))
    );
}

#[test]
fn a_fetch_beyond_the_leaders_end_commits_nothing() {
    let mut alone = follower(&[partition(&[2, 1], &[2, 1], 1, 2)]);
    fetch(&mut alone, 1_000, 2, 2);
    let ticket = alone.produce(-1);
    alone.finish();
    assert!(!alone.is_answered(ticket));
    fetch(&mut alone, 1, 2, 2);
    alone.deliver();
    assert_eq!(alone.produced(ticket), (ErrorCode::NONE, 0));
}

#[test]
fn batches_without_records_go_to_replicas_and_not_to_consumers() {
    let mut emptied = records(0)[..HEADER_BYTES].to_vec();
    emptied[8..12].copy_from_slice(&(HEADER_BYTES as u32 - 12).to_be_bytes());
    emptied[HEADER_BYTES - 4..].fill(0);
    let (mut crc, from) = Header::find(&emptied).expect("a header").crc_of_kind();
    crc.update(&emptied[from..]);
    emptied[from - 4..from].copy_from_slice(&crc.value().to_be_bytes());
    let mut alone = follower(&[]);
    alone.follow([emptied, records(1)].concat());
    alone.take_records(&[partition(&[2, 1], &[1], 1, 2)]);
    let of_replica = fetch(&mut alone, 0, 2, 2);
    let of_consumer = alone.ask(Ask::Read {
        parts: Few::from_buf([read_part(0, 2)]),
        isolation: Isolation::ReadUncommitted,
        replicas: Replicas::Leader,
    });
    alone.settle();
    let positions = [of_replica, of_consumer].map(|ticket| match alone.answer(ticket) {
        Answer::Read(parts) => parts[0].1.range.as_ref().map(|it| it.position),
        other => panic!("{other:?} answers no fetch"),
    });
    assert_eq!(positions, [Some(0), Some(HEADER_BYTES as u64)]);
}
