//! DescribeTransactions.

use crate::broker;
use crate::members::until;
use crate::records::now_ms;
use crate::transactor::{Transactor, is_final};
use millstream::wire::{DescribeTransactionsRequest, DescribeTransactionsResponse, ErrorCode};

#[test]
fn description_follows_the_transaction() {
    let broker = broker::of_groups();
    let topic = broker.topic("described", 3);
    let before_ms = now_ms() - 1000;
    let mut producer = Transactor::with_timeout(broker, "described", 123_456);
    assert_eq!(producer.describe().transaction_start_time_ms, -1);
    producer.add(3, &topic.name, &[2, 0]);
    let ongoing = producer.describe();
    assert_eq!(
        (&*ongoing.transaction_state, ongoing.transaction_timeout_ms),
        ("Ongoing", 123_456)
    );
    assert_eq!(
        (ongoing.producer_id, ongoing.producer_epoch),
        (producer.id, 0)
    );
    assert!(ongoing.transaction_start_time_ms >= before_ms);
    assert_eq!(ongoing.topics[0].partitions, [0, 2]);
    producer.end(4, true);
    let complete = producer.describe();
    assert_eq!(
        (&*complete.transaction_state, complete.topics.len()),
        ("CompleteCommit", 0)
    );

    let request = DescribeTransactionsRequest {
        transactional_ids: vec!["".into(), "described".into(), "nobody".into()],
    };
    let describe = || -> Vec<ErrorCode> {
        let response: DescribeTransactionsResponse = producer.client.call(0, &request);
        response
            .transaction_states
            .iter()
            .map(|state| state.error_code)
            .collect()
    };
    assert_eq!(
        until(describe, |codes| is_final(codes[2])),
        [
            ErrorCode::INVALID_REQUEST,
            ErrorCode::NONE,
            ErrorCode::TRANSACTIONAL_ID_NOT_FOUND
        ]
    );
}
