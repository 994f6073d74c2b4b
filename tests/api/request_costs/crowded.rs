//! Requests to a broker that is full of state: many members, subscriptions and compressed batches.

use super::walk::walk;
use super::{BIG, PARTITIONS_OF_BIG, Subject};
use crate::broker::Topic;
use crate::consumers::Consumer;
use crate::members::{Member, all_loaded, until};
use crate::records::{batch_at, changed, now_ms, put};
use crate::share_members::ShareMember;
use crate::share_sessions::{self, REJECT, queue, windows};
use millstream::batch::{Codec, HEADER_BYTES, LENGTH, LENGTH_END, put_varint};
use millstream::wire::*;
use millstream_formats::internal::ShareAcknowledgementBatch;

/// More than a shard copies dead letters for at once. Half of their batches exceed the broker's memory together.
const PARTITIONS: i32 = 24;
const RECORDS: i32 = 100;
const VALUE_BYTES: usize = 1_000_000;

const MEMBERS: usize = 10;
const NAMES: usize = 9000;

/// zstd's descriptors of a window of 128 KiB, which is streamed, and of 128 MiB, which is not.
const WINDOWS: [u8; 2] = [0x38, 0x88];

/// A zstd batch of 5 KB whose records are zeros, and one millisecond apart.
fn zeros(window: u8, first_ms: i64) -> Vec<u8> {
    const RAW: usize = 0;
    const LAST: usize = 1;
    const REPEATED: usize = 2;
    let times: Vec<i64> = (first_ms..).take(RECORDS as usize).collect();
    changed(batch_at(Codec::Zstd, &times), |batch| {
        batch.truncate(HEADER_BYTES);
        batch.extend([0x28, 0xb5, 0x2f, 0xfd, 0, window]);
        let mut block = |kind: usize, size: usize, content: &[u8]| {
            batch.extend(&(size << 3 | kind).to_le_bytes()[..3]);
            batch.extend(content);
        };
        for index in 0..RECORDS {
            let (mut head, mut start) = (vec![0], Vec::new());
            for number in [index, index, -1, VALUE_BYTES as i32] {
                put_varint(&mut head, number);
            }
            put_varint(&mut start, (head.len() + VALUE_BYTES + 1) as i32);
            start.extend(head);
            block(RAW, start.len(), &start);
            (0..8).for_each(|_| block(REPEATED, VALUE_BYTES / 8, &[0]));
            block(RAW, 1, &[0]);
        }
        block(LAST, 0, &[]);
        let length = (batch.len() - LENGTH_END) as i32;
        put(batch, LENGTH, &length.to_be_bytes());
    })
}

/// Returns the time of the first record in each partition.
fn fill_with_zeros(subject: &Subject, topic: &Topic, partitions: i32) -> i64 {
    let (mut client, first_ms) = (subject.broker.client(), now_ms());
    for (partition, window) in (0..partitions).zip(WINDOWS.into_iter().cycle()) {
        client.append(topic, partition, zeros(window, first_ms));
    }
    first_ms
}

/// The walk's topic, and others that do not exist.
fn names(member: usize) -> Vec<String> {
    let absent = (0..NAMES).map(|index| format!("{index:x}.{member:x}"));
    absent.chain([BIG.to_owned()]).collect()
}

#[test]
fn lookups_and_dead_letters_in_huge_batches_do_not_end_a_broker_with_32_pool_threads() {
    let subject = Subject::start_empty();
    let broker = &subject.broker;
    let enable = ("errors.deadletterqueue.group.enable", "true");
    let dead = broker.topic_with("dlq.zeros", 1, &[enable]);
    let settings = [
        ("errors.deadletterqueue.topic.name", "dlq.zeros"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    let topic = queue(broker, "zeros", PARTITIONS, &settings);
    let first_ms = fill_with_zeros(&subject, &topic, PARTITIONS);

    let partitions = (0..PARTITIONS).map(|partition_index| ListOffsetsPartition {
        partition_index,
        timestamp: first_ms + 7,
        ..Default::default()
    });
    let request = ListOffsetsRequest {
        replica_id: -1,
        topics: vec![ListOffsetsTopic {
            name: "zeros".into(),
            partitions: partitions.collect(),
        }],
        ..Default::default()
    };
    let response: ListOffsetsResponse = broker.client().call(7, &request);
    let offsets = response.topics[0].partitions.iter().map(|it| it.offset);
    assert_eq!(Vec::from_iter(offsets), [7; PARTITIONS as usize]);

    let mut member = share_sessions::ShareMember::new(broker, &topic, PARTITIONS, "m");
    let mut acquired = 0;
    while acquired < (PARTITIONS * RECORDS) as i64 {
        let delivered = member.fetch(PARTITIONS * RECORDS, &[]);
        let ranges = delivered.partitions().flat_map(|it| &it.acquired_records);
        let counts = ranges.map(|it| it.last_offset + 1 - it.first_offset);
        acquired += counts.sum::<i64>();
    }
    let mut request = member.request(1, &[]);
    request.max_wait_ms = 0;
    for partition in &mut request.topics[0].partitions {
        partition.acknowledgement_batches = vec![ShareAcknowledgementBatch {
            first_offset: 0,
            last_offset: 0,
            acknowledge_types: vec![REJECT],
        }];
    }
    member.call(&request);
    let archived = || {
        windows(broker)
            .iter()
            .filter(|it| it.start_offset == 1)
            .count()
    };
    until(archived, |count| *count == PARTITIONS as usize);
    let segment = broker.partition(&dead, 0).join(format!("{:020}.log", 0));
    let copied = || std::fs::metadata(&segment).unwrap().len() as usize;
    until(copied, |bytes| *bytes > PARTITIONS as usize * VALUE_BYTES);
}

#[test]
fn no_request_about_a_crowded_share_group_or_huge_batches_stalls_the_broker() {
    let subject = Subject::start_empty();
    fill_with_zeros(&subject, &subject.topic, 1);
    let mut small = ShareMember::of(&subject.broker, BIG, "small", &[BIG]);
    small.await_partitions(PARTITIONS_OF_BIG as usize);
    let joins_of_large = subject.cpu_time_of(|| {
        for index in 0..MEMBERS {
            let mut member = ShareMember::of(&subject.broker, BIG, &format!("m{index}"), &[]);
            member.topics = Some(names(index));
            member.beat();
        }
    });
    let joins_of_small = subject.cpu_time_of(|| {
        for _ in 0..MEMBERS / 2 {
            small.leave();
            (small.epoch, small.topics) = (0, Some(vec![BIG.to_owned()]));
            small.beat();
        }
    });
    assert!(
        joins_of_small < joins_of_large / 2,
        "{joins_of_small:?} against {joins_of_large:?}"
    );
    walk(&subject, true, |key| {
        [
            ApiKey::LIST_OFFSETS,
            ApiKey::LIST_GROUPS,
            ApiKey::SHARE_GROUP_HEARTBEAT,
            ApiKey::SHARE_GROUP_DESCRIBE,
        ]
        .contains(&key)
    });
}

#[test]
fn no_request_about_a_crowded_consumer_group_stalls_the_broker() {
    let subject = Subject::start_empty();
    Member::of(&subject.broker, BIG);
    all_loaded(&subject.broker);
    for index in 0..MEMBERS {
        let mut member = Consumer::of(&subject.broker, BIG, &format!("m{index}"), &[]);
        member.topics = names(index);
        member.beat();
    }
    walk(&subject, true, |key| {
        [
            ApiKey::CONSUMER_GROUP_HEARTBEAT,
            ApiKey::CONSUMER_GROUP_DESCRIBE,
        ]
        .contains(&key)
    });
}
