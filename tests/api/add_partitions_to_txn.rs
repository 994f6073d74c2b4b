//! AddPartitionsToTxn from clients and from brokers.

use crate::broker;
use crate::transactor::{Transactor, codes, fenced};
use millstream::wire::*;

#[test]
fn client_adds_all_partitions_or_none() {
    let broker = broker::of_groups();
    let topic = broker.topic("add-partitions", 2).name;
    for version in 0..=3 {
        let mut producer = Transactor::new(broker, "add-partitions");
        assert_eq!(
            producer.add(version, &topic, &[0, 2]),
            [
                ErrorCode::OPERATION_NOT_ATTEMPTED,
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            ]
        );
        assert_eq!(
            producer.add(version, "__consumer_offsets", &[0]),
            [ErrorCode::TOPIC_AUTHORIZATION_FAILED]
        );
        assert_eq!(producer.describe().transaction_state, "Empty");
        assert_eq!(
            producer.add(version, &topic, &[1, 0, 1]),
            [ErrorCode::NONE; 3]
        );
        assert_eq!(producer.describe().topics[0].partitions, [0, 1]);
        producer.epoch += 1;
        assert_eq!(producer.add(version, &topic, &[0]), [fenced(version)]);
        producer.id += 1;
        assert_eq!(
            producer.add(version, &topic, &[0]),
            [ErrorCode::INVALID_PRODUCER_ID_MAPPING]
        );
    }
}

#[test]
fn broker_batch_is_answered_per_transaction_in_order() {
    let broker = broker::of_groups();
    broker.topic("add-batch", 2);
    for version in 4..=5 {
        let [first, second] =
            ["add-batch-1", "add-batch-2"].map(|name| Transactor::new(broker, name));
        let entry = |producer: &Transactor, verify_only, partitions: &[i32]| {
            AddPartitionsToTxnTransaction {
                transactional_id: producer.name.clone(),
                producer_id: producer.id,
                producer_epoch: producer.epoch,
                verify_only,
                topics: vec![AddPartitionsToTxnTopic {
                    name: "add-batch".into(),
                    partitions: partitions.to_vec(),
                }],
            }
        };
        let (transactions, expected): (Vec<_>, Vec<_>) = [
            (entry(&first, false, &[1]), vec![ErrorCode::NONE]),
            (
                entry(&second, true, &[1]),
                vec![ErrorCode::TRANSACTION_ABORTABLE],
            ),
            (
                entry(&first, true, &[0, 1]),
                vec![ErrorCode::TRANSACTION_ABORTABLE, ErrorCode::NONE],
            ),
            (
                entry(&second, false, &[9]),
                vec![ErrorCode::UNKNOWN_TOPIC_OR_PARTITION],
            ),
            (
                AddPartitionsToTxnTransaction {
                    transactional_id: "".into(),
                    ..entry(&second, false, &[0])
                },
                vec![ErrorCode::INVALID_REQUEST],
            ),
        ]
        .into_iter()
        .unzip();
        let request = AddPartitionsToTxnRequest {
            transactions,
            ..Default::default()
        };
        let response: AddPartitionsToTxnResponse = broker.client().call(version, &request);
        let results = response
            .results_by_transaction
            .iter()
            .map(|result| codes(&result.topic_results));
        assert_eq!(results.collect::<Vec<_>>(), expected);
    }
}
