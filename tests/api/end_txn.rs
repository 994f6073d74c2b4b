//! EndTxn, and the other ways in which a transaction ends.

use crate::broker::{self, Broker, Directory};
use crate::members::until;
use crate::records::{batch, builder, headers, now_ms};
use crate::three::{Three, partition};
use crate::transactor::{Transactor, fenced};
use crate::write_txn_markers::{aborted, read_committed};
use millstream::types::Timestamp;
use millstream::wire::*;
use std::os::unix::fs::FileExt;

const OK: ErrorCode = ErrorCode::NONE;
pub const SMALL: [&str; 3] = [
    "num.shards=2",
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=2",
];

#[test]
fn old_versions_keep_the_epoch_and_accept_a_retry() {
    let broker = broker::of_groups();
    for version in 0..=4 {
        let topic = broker.topic(&format!("end-v{version}"), 1);
        let [mut zombie, mut producer] = [(); 2].map(|()| Transactor::new(broker, &topic.name));
        assert_eq!((zombie.epoch, producer.epoch), (0, 1));
        assert_eq!(producer.end(version, false), ErrorCode::INVALID_TXN_STATE);
        for (sequence, committed) in [(0, true), (1, false)] {
            assert_eq!(producer.add(3, &topic.name, &[0]), [OK]);
            assert_eq!(producer.produce(11, &topic, sequence), OK);
            assert_eq!(zombie.end(version, committed), fenced(version));
            assert_eq!(producer.end(version, committed), OK);
            assert_eq!(producer.end(version, committed), OK);
            assert_eq!(
                producer.end(version, !committed),
                ErrorCode::INVALID_TXN_STATE
            );
        }
        assert_eq!(producer.stable(&topic), (4, vec![2]));
    }
}

#[test]
fn version_5_bumps_the_epoch_and_rotates_an_exhausted_producer_id() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &SMALL);
    let topic = broker.topic("t", 1);
    // The coordinator loads a state with few epochs left.
    let log = broker.topic("__transaction_state", 1);
    let state = TransactionLogValue {
        producer_id: 1_000_000,
        producer_epoch: 32_760,
        transaction_last_update_timestamp_ms: now_ms(),
        ..Default::default()
    };
    let mut writer = Writer::new();
    state.encode(&mut writer, 0).unwrap();
    let value = [&[0, 0][..], &writer.finish().0[..]].concat();
    let mut batch = builder();
    batch.push(Timestamp(now_ms()), Some(b"\0\0\0\x01a"), Some(&value), &[]);
    broker
        .client_named("__admin_client")
        .append(&log, 0, batch.finish());
    broker.stop();
    let broker = Broker::start(&directory, &SMALL);
    let mut producer = Transactor::new(&broker, "a");
    let first_id = producer.id;
    for (offset, epoch) in (0..).zip((32_761..=32_766).chain(0..2)) {
        assert_eq!(
            (producer.epoch, producer.id == first_id),
            (epoch, epoch > 1)
        );
        assert_eq!(producer.produce(12, &topic, 0), OK);
        assert_eq!(producer.commit_offset(5, &topic, offset), OK);
        assert_eq!(producer.end(5, true), OK);
        assert_eq!(producer.offset(&topic, true), Ok(offset));
    }
    assert_eq!(producer.stable(&topic), (16, vec![]));
}

/// Flink resumes a transaction like this: on a new connection, without InitProducerId, by the old EndTxn.
#[test]
fn open_transaction_can_be_committed_after_a_kill() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &SMALL);
    let topic = broker.topic("t", 1);
    let mut producer = Transactor::new(&broker, "a");
    assert_eq!(producer.produce(12, &topic, 0), OK);
    assert_eq!(producer.commit_offset(5, &topic, 7), OK);
    broker.kill();
    let broker = Broker::start(&directory, &SMALL);
    producer.client = broker.client();
    assert_eq!(
        producer.offset(&topic, true),
        Err(ErrorCode::UNSTABLE_OFFSET_COMMIT)
    );
    assert_eq!(producer.stable(&topic), (0, vec![]));
    assert_eq!(producer.end(4, true), OK);
    assert_eq!(producer.offset(&topic, true), Ok(7));
    assert_eq!(producer.stable(&topic), (2, vec![]));
}

#[test]
fn abandoned_transaction_is_aborted_and_its_id_expires() {
    let directory = Directory::new();
    let broker = Broker::start(
        &directory,
        &[
            &SMALL[..],
            &["transaction.abort.timed.out.transaction.cleanup.interval.ms=600000"],
        ]
        .concat(),
    );
    let topic = broker.topic("t", 1);
    let mut producer = Transactor::with_timeout(&broker, "a", 1);
    assert_eq!(producer.produce(12, &topic, 0), OK);
    broker.stop();
    let hasty = [
        "transaction.abort.timed.out.transaction.cleanup.interval.ms=20",
        "transaction.remove.expired.transaction.cleanup.interval.ms=1",
        "transactional.id.expiration.ms=1",
    ];
    let broker = Broker::start(&directory, &[SMALL, hasty].concat());
    producer.client = broker.client();
    until(
        || producer.describe().error_code,
        |error| *error == ErrorCode::TRANSACTIONAL_ID_NOT_FOUND,
    );
    assert_eq!(producer.stable(&topic), (2, vec![0]));
    assert_eq!(
        producer.end(5, true),
        ErrorCode::INVALID_PRODUCER_ID_MAPPING
    );
    let successor = Transactor::new(&broker, "a");
    assert!(successor.id != producer.id && successor.epoch == 0);
}

#[test]
fn coordinator_with_a_corrupt_log_hands_over_to_a_replica_that_returns() {
    let mut three = Three::start(&[
        "offsets.topic.num.partitions=1",
        "transaction.state.log.replication.factor=2",
    ]);
    let log = three.topic_on("__transaction_state", &[2, 3]);
    let topic = three.topic_on("t", &[2]);
    let mut producer = Transactor::new(three.broker(2), "a");
    assert_eq!(producer.produce(12, &topic, 0), OK);
    // A byte of the first record's key.
    let segment = three
        .broker(3)
        .partition(&log, 0)
        .join(format!("{:020}.log", 0));
    let segment = std::fs::File::options().write(true).open(segment).unwrap();
    segment.write_all_at(b"?", 70).unwrap();
    three.take(2).stop();
    until(
        || three.broker(3).said(),
        |said| said.contains("failed to load the coordinator"),
    );
    three.start_broker(2);
    let mut client = three.client(2);
    until(
        || partition(&mut client, &log).map(|partition| partition.leader_id),
        |leader| *leader == Some(2),
    );
    producer.client = client;
    until(|| producer.describe().error_code, |error| *error == OK);
    assert_eq!(producer.end(5, true), OK);
    assert_eq!(producer.stable(&topic), (2, vec![]));
}

#[test]
fn transaction_committed_across_a_leader_change_is_visible_to_read_committed() {
    let mut three = Three::start(&[
        "offsets.topic.num.partitions=1",
        "transaction.state.log.replication.factor=1",
    ]);
    three.topic_on("__transaction_state", &[1]);
    let topic = three.topic_on("t", &[2, 3]);
    // The last stable offset, and the number of batches that a consumer gets.
    let visible = |three: &Three, leader: usize, high_watermark: i64| {
        let mut client = three.client(leader);
        let fetched = until(
            || read_committed(&mut client, &topic, 0),
            |fetched| fetched.response.high_watermark == high_watermark,
        );
        assert!(aborted(&fetched).is_empty(), "{fetched:?}");
        (
            fetched.response.last_stable_offset,
            headers(fetched.records).len(),
        )
    };
    let mut producer = Transactor::new(three.broker(1), "a");
    producer.client = three.client(2);
    assert_eq!(producer.produce(12, &topic, 0), OK);

    three.take(2).stop();
    three.wait_for_leader(&topic, 3);
    three.client(3).append(&topic, 0, batch(&["plain"]));
    assert_eq!(visible(&three, 3, 2), (0, 0));
    producer.client = three.client(1);
    assert_eq!(producer.end(5, true), OK);
    assert_eq!(visible(&three, 3, 3), (3, 3));

    // The first leader stopped with the transaction open, and learns of the commit by replication.
    three.start_broker(2);
    until(
        || partition(&mut three.client(1), &topic).map(|partition| partition.isr_nodes.len()),
        |in_sync| *in_sync == Some(2),
    );
    three.move_to(&topic, &[2]);
    assert_eq!(visible(&three, 2, 3), (3, 3));
}
