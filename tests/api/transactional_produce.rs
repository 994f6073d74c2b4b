//! A leader verifies a transaction's first batch with the coordinator (KIP-890), and markers find the current leader.

use crate::broker::{Broker, Directory, Topic};
use crate::client::{Client, produce_request};
use crate::members::until;
use crate::records::batch;
use crate::three::Three;
use crate::transactor::Transactor;
use crate::write_txn_markers::{marker, produce_error, read_committed, record, write};
use millstream::wire::*;

#[test]
fn batch_outside_its_transaction_is_rejected() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &crate::end_txn::SMALL);
    let topic = broker.topic("verified", 1);
    let mut producer = Transactor::new(&broker, "verified");
    assert_eq!(
        producer.produce(10, &topic, 0),
        ErrorCode::INVALID_TXN_STATE
    );
    assert_eq!(
        producer.produce(11, &topic, 0),
        ErrorCode::TRANSACTION_ABORTABLE
    );
    assert_eq!(
        producer.produce(12, &topic, 1),
        ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER
    );
    assert_eq!(producer.produce(12, &topic, 0), ErrorCode::NONE);
    let late = record("verified", &topic, (producer.id, producer.epoch), 1);
    assert_eq!(producer.end(5, false), ErrorCode::NONE);
    assert_eq!(
        produce_error(producer.client.call(12, &late)),
        ErrorCode::INVALID_PRODUCER_EPOCH
    );

    let mut two_producers = record("verified", &topic, (producer.id, producer.epoch), 0);
    two_producers.topic_data.extend(late.topic_data);
    assert_eq!(
        produce_error(producer.client.call(12, &two_producers)),
        ErrorCode::INVALID_PRODUCER_ID_MAPPING
    );
    assert_eq!(producer.stable(&topic), (2, vec![0]));
}

/// Broker 2 is the coordinator, and broker 3 leads the topic.
fn remote_coordinator() -> (Three, Topic, Transactor) {
    let three = Three::start(&["broker.session.timeout.ms=60000"]);
    three.topic_on("__transaction_state", &[2]);
    let topic = three.topic_on("t", &[3]);
    let mut producer = Transactor::new(three.broker(2), "p");
    until(|| producer.add(3, "t", &[0]), |errors| errors[0].is_none());
    (three, topic, producer)
}

/// Pauses the coordinator, and sends two batches and then a plain one, which does not wait for them.
fn hold_two_batches(three: &Three, topic: &Topic, producer: (i64, i16), version: i16) -> Client {
    three.broker(2).pause();
    let mut client = three.client(3);
    for sequence in 0..2 {
        client.send(version, &record("p", topic, producer, sequence));
    }
    client.send(
        version,
        &produce_request(-1, topic, vec![(0, batch(&["plain"]))]),
    );
    until(
        || three.client(3).fetch(topic, 0, 0).response.high_watermark,
        |end| *end == 1,
    );
    client
}

#[test]
fn marker_voids_a_pending_verification() {
    let (three, topic, producer) = remote_coordinator();
    let producer = (producer.id, producer.epoch);
    let mut client = hold_two_batches(&three, &topic, producer, 11);
    write(&mut three.client(3), &marker(&topic, producer, false));
    three.broker(2).resume();
    for back in [2, 1] {
        assert_eq!(
            produce_error(client.receive_earlier(11, back)),
            ErrorCode::INVALID_TXN_STATE
        );
    }
}

#[test]
fn previous_transactions_marker_does_not_fail_held_batches() {
    let (three, topic, producer) = remote_coordinator();
    let producer = (producer.id, producer.epoch);
    let mut client = hold_two_batches(&three, &topic, producer, 12);
    let mut previous = marker(&topic, producer, true);
    for transaction_version in [2, 0] {
        previous.markers[0].transaction_version = transaction_version;
        write(&mut three.client(3), &previous);
    }
    three.broker(2).resume();
    for (back, offset) in [(2, 3), (1, 4)] {
        let response: ProduceResponse = client.receive_earlier(12, back);
        assert_eq!(
            response.responses[0].partition_responses[0].base_offset,
            offset
        );
    }
}

#[test]
fn second_batch_cannot_replace_a_first_that_failed_verification() {
    let (mut three, topic, mut producer) = remote_coordinator();
    three.take(2).stop();
    producer.client = three.client(3);
    let first = record("p", &topic, (producer.id, producer.epoch), 0);
    assert_eq!(
        produce_error(producer.client.call(11, &first)),
        ErrorCode::NOT_ENOUGH_REPLICAS
    );
    three.start_broker(2);
    let errors = [1, 0, 1].map(|sequence| producer.produce(11, &topic, sequence));
    assert_eq!(
        errors,
        [
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
            ErrorCode::NONE,
            ErrorCode::NONE
        ]
    );
}

#[test]
fn markers_wait_for_a_leader_and_skip_deleted_topics() {
    let (mut three, topic, mut producer) = remote_coordinator();
    three.topic_on("deleted", &[2]);
    assert_eq!(producer.add(3, "deleted", &[0]), [ErrorCode::NONE]);
    let first = record("p", &topic, (producer.id, producer.epoch), 0);
    assert_eq!(
        produce_error(three.client(3).call(11, &first)),
        ErrorCode::NONE
    );
    three.delete_topic("deleted");
    three.take(3).stop();
    let commit = EndTxnRequest {
        transactional_id: "p".into(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        committed: true,
    };
    assert_eq!(
        producer
            .client
            .call::<EndTxnResponse>(3, &commit)
            .error_code,
        ErrorCode::NONE
    );
    assert_eq!(producer.describe().transaction_state, "PrepareCommit");
    three.start_broker(3);
    until(
        || producer.describe().transaction_state,
        |state| state == "CompleteCommit",
    );
    assert_eq!(
        read_committed(&mut three.client(3), &topic, 0)
            .response
            .last_stable_offset,
        2
    );
}
