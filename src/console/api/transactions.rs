//! Transactional ids and their open transactions, and the transactions that no coordinator will end.

use super::{Context, Output, Paging, Result, exact, finish, parse};
use crate::limits::PAGE_ROWS;
use millstream_client::clock::wall_ms;
use millstream_client::internal::{OPEN_STATES, Outcome, To, TransactionFilter, group_by};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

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
    let view = context.view(None)?;
    let filter = TransactionFilter {
        states: if all { &[] } else { &OPEN_STATES },
        ..Default::default()
    };
    let listed = view.query_all(|admin, node| {
        let listed = admin.list_transactions(node, &filter)?;
        let mut ids = listed.check("list the transactions")?.ids;
        ids.retain(|id| paging.matches(id));
        Ok(ids)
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
    let shares = group_by(to_describe.into_iter().map(|(id, node)| (node, id)));
    let described = view.query_each(&shares, |admin, node, ids| {
        admin.describe_transactions(To::Node(node), ids)
    });
    let described = described.into_values().flatten().filter_map(Outcome::ok);
    let described: BTreeMap<String, _> = described.map(|it| (it.id.clone(), it)).collect();
    if is_sorted_by_age {
        ids.sort_by_key(|(id, _)| described.get(*id).map_or(i64::MAX, |state| state.started.0));
    }
    let mut document = paging.select(ids).document(|&(id, coordinator)| {
        let state = described.get(id);
        let started = state.and_then(|state| state.open_since());
        let topics = state.into_iter().flat_map(|state| &state.partitions);
        json!({
            "id": id,
            "coordinator": coordinator,
            "state": state.map(|state| &state.state),
            "producer_id": exact(state.map(|state| state.producer_id)),
            "epoch": state.map(|state| state.producer_epoch),
            "timeout_ms": state.map(|state| state.timeout_ms),
            "started_ms": started.map(|time| time.0).filter(|ms| *ms >= 0),
            "partitions": topics.map(|topic| json!(topic)).collect::<Value>(),
        })
    });
    let uncoordinated = view.uncoordinated_transactions();
    let rows = uncoordinated.iter().take(PAGE_ROWS).map(|open| {
        json!({
            "topic": open.topic,
            "partition": open.partition,
            "start_offset": exact(open.producer.current_txn_start_offset),
            "producer_id": exact(open.producer.producer_id),
            "state": open.state(),
            "written_ms": Some(open.since().0).filter(|ms| *ms >= 0),
        })
    });
    document["uncoordinated"] =
        json!({ "rows": rows.collect::<Value>(), "total": uncoordinated.len() });
    document["now_ms"] = wall_ms().into();
    finish(&view, document)
}
