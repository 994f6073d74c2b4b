//! Transactional ids and their open transactions.

use super::{Context, Output, Paging, Result, exact, finish, parse};
use crate::kafka::check;
use millstream::wire::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, ListTransactionsRequest,
    ListTransactionsResponse,
};
use millstream_client::NEWEST;
use millstream_client::clock::wall_ms;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const OPEN_STATES: [&str; 4] = [
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "PrepareEpochFence",
];
/// Open transactions that are described, to put the oldest first.
const SORTED_MAX: usize = 2000;

#[derive(Deserialize)]
struct Request {
    #[serde(default)]
    paging: Paging,
    /// Also ids without an open transaction.
    #[serde(default)]
    all: bool,
}

pub fn list(context: &Context, body: &[u8]) -> Result<Output> {
    let Request { paging, all } = parse(body)?;
    let view = context.view(Some(&[]))?;
    let request = ListTransactionsRequest {
        state_filters: OPEN_STATES
            .into_iter()
            .filter(|_| !all)
            .map(Into::into)
            .collect(),
        ..Default::default()
    };
    let listed = view.query_all(|admin| {
        let reply = admin.call(None, &request, NEWEST)?;
        let response: ListTransactionsResponse = reply.body()?;
        check("list the transactions", response.error_code, None)?;
        let ids = response.transaction_states.into_iter();
        let ids = ids.map(|listed| listed.transactional_id.into_owned());
        Ok(ids.filter(|id| paging.matches(id)).collect::<Vec<_>>())
    });
    let ids = listed
        .iter()
        .flat_map(|(node, ids)| ids.iter().map(|id| (id.as_str(), *node)));
    let mut ids: Vec<(&str, i32)> = ids.collect();
    ids.sort_unstable();
    let is_sorted_by_age = !all && ids.len() <= SORTED_MAX;
    let to_describe = if is_sorted_by_age {
        ids.clone()
    } else {
        paging.select(ids.clone()).rows
    };
    let mut shares: BTreeMap<i32, DescribeTransactionsRequest> = BTreeMap::new();
    for (id, node) in to_describe {
        shares
            .entry(node)
            .or_default()
            .transactional_ids
            .push(id.into());
    }
    let replies = view.query_each(&shares, |admin, request| admin.call(None, request, NEWEST));
    let mut described = BTreeMap::new();
    for reply in replies.values() {
        let states = reply
            .body::<DescribeTransactionsResponse>()?
            .transaction_states;
        let states = states
            .into_iter()
            .filter(|state| state.error_code.is_none());
        described.extend(states.map(|state| (state.transactional_id.to_string(), state)));
    }
    if is_sorted_by_age {
        ids.sort_by_key(|(id, _)| {
            described
                .get(*id)
                .map_or(i64::MAX, |state| state.transaction_start_time_ms)
        });
    }
    let mut document = paging.select(ids).document(|&(id, coordinator)| {
        let state = described.get(id);
        let open = state.filter(|state| OPEN_STATES.contains(&&*state.transaction_state));
        let topics = state.into_iter().flat_map(|state| &state.topics);
        json!({
            "id": id,
            "coordinator": coordinator,
            "state": state.map(|state| &state.transaction_state),
            "producer_id": exact(state.map(|state| state.producer_id)),
            "epoch": state.map(|state| state.producer_epoch),
            "timeout_ms": state.map(|state| state.transaction_timeout_ms),
            "started_ms": open.map(|state| state.transaction_start_time_ms).filter(|ms| *ms >= 0),
            "partitions": topics.map(|topic| json!([topic.topic, topic.partitions])).collect::<Value>(),
        })
    });
    document["now_ms"] = wall_ms().into();
    finish(&view, document)
}
