//! ListTransactions and its filters.

use crate::broker::{Broker, Directory};
use crate::members::until;
use crate::transactor::{Transactor, is_final};
use millstream::wire::{ErrorCode, ListTransactionsRequest, ListTransactionsResponse};

#[test]
fn filters_select_among_the_ids_of_all_shards() {
    let directory = Directory::new();
    let broker = Broker::start(
        &directory,
        &[
            "num.shards=3",
            "offsets.topic.num.partitions=1",
            "transaction.state.log.num.partitions=3",
        ],
    );
    let list = |request: &ListTransactionsRequest| {
        until(
            || broker.client().call(2, request),
            |response: &ListTransactionsResponse| is_final(response.error_code),
        )
    };
    let all = ListTransactionsRequest::default;
    assert_eq!(list(&all()), ListTransactionsResponse::default());
    let [mut first, second, ..] =
        ["a.1", "a.2", "a-3", "aé4"].map(|name| Transactor::new(&broker, name));
    first.add_offsets(4);
    let states = |names: &[&'static str]| ListTransactionsRequest {
        state_filters: names.iter().map(|name| (*name).into()).collect(),
        ..all()
    };
    let pattern = |pattern: &'static str| ListTransactionsRequest {
        transactional_id_pattern: Some(pattern.into()),
        ..all()
    };
    for (request, expected) in [
        (all(), "a-3 a.1 a.2 aé4"),
        (states(&["Ongoing", "Dead"]), "a.1"),
        (states(&["ongoing"]), ""),
        (
            ListTransactionsRequest {
                producer_id_filters: vec![second.id, -5],
                ..all()
            },
            "a.2",
        ),
        // An id without a transaction has start time -1, so Kafka lists it too.
        (
            ListTransactionsRequest {
                duration_filter: 3_600_000,
                ..all()
            },
            "a-3 a.2 aé4",
        ),
        (
            ListTransactionsRequest {
                duration_filter: i64::MAX,
                ..all()
            },
            "",
        ),
        (pattern("a.[34]"), "a-3 aé4"),
        (pattern(r"\Qa.\E\d"), "a.1 a.2"),
        (pattern("a"), ""),
    ] {
        let ids: Vec<_> = list(&request)
            .transaction_states
            .into_iter()
            .map(|state| state.transactional_id)
            .collect();
        assert_eq!(ids.join(" "), expected, "{request:?}");
    }
    assert_eq!(
        list(&states(&["Dead", "ongoing"])).unknown_state_filters,
        ["ongoing"]
    );
    assert_eq!(
        list(&pattern("(")).error_code,
        ErrorCode::INVALID_REGULAR_EXPRESSION
    );
}
