//! ListTransactions and its filters.

use crate::broker::{Broker, Directory};
use crate::members::until;
use crate::transactor::{Transactor, is_final};
use millstream::wire::{
    ErrorCode, InitProducerIdRequest, InitProducerIdResponse, ListTransactionsRequest,
    ListTransactionsResponse,
};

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

#[test]
fn ids_of_several_pages_are_listed_once_and_in_order() {
    const IDS: usize = 3000;
    let directory = Directory::new();
    let settings = ["num.shards=2", "offsets.topic.num.partitions=1"];
    let broker = Broker::start(&directory, &settings);
    let names: Vec<String> = (0..IDS).map(|at| format!("id-{at:04}")).collect();
    Transactor::new(&broker, &names[0]);
    let mut client = broker.client();
    for name in &names {
        let request = InitProducerIdRequest {
            transactional_id: Some(name.clone().into()),
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        until(
            || client.call(2, &request),
            |response: &InitProducerIdResponse| response.error_code.is_none(),
        );
    }
    let response: ListTransactionsResponse = client.call(2, &ListTransactionsRequest::default());
    let listed = response.transaction_states.iter();
    assert!(listed.map(|it| &*it.transactional_id).eq(&names));
}
