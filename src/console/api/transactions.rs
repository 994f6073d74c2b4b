//! Transactional ids and their open transactions, and the transactions that no coordinator will end.

use super::{Context, Output, Paging, Result, exact, finish, parse};
use crate::kafka::View;
use crate::kafka::topics::Place;
use crate::limits::PAGE_ROWS;
use millstream::wire::DescribedProducer;
use millstream_client::clock::wall_ms;
use millstream_client::internal::{OPEN_STATES, Outcome, Part, To, TransactionFilter, group_by};
use millstream_doctor::internal::{OpenTransaction, hides_transactions};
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
    let uncoordinated = uncoordinated(&view);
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

/// The transactions that are open in a partition, but not at a coordinator.
fn uncoordinated(view: &View<'_>) -> Vec<OpenTransaction> {
    let names = Vec::from_iter(view.snapshot.topics.keys().map(String::as_str));
    let mut blocked = view.partitions_of(&names);
    let ends = view.offsets(&blocked, Place::HighWatermark);
    let stable = view.offsets(&blocked, Place::LastStable);
    blocked.retain(|&(topic, index)| {
        let offsets = stable.get(topic, index).zip(ends.get(topic, index));
        offsets.is_some_and(|(stable, end)| stable < end)
    });
    let producers = producers_in_transactions(view, &blocked);
    if producers.is_empty() {
        return Vec::new();
    }
    let filter = TransactionFilter {
        producer_ids: &Vec::from_iter(producers.values().map(|it| it.producer_id)),
        ..Default::default()
    };
    let owners = view.query_all(|admin, node| {
        let listed = admin.list_transactions(node, &filter)?;
        let ids = listed.check("list the transactions")?.ids;
        admin.describe_transactions(To::Node(node), &ids)
    });
    let states = view.snapshot.topics.get("__transaction_state");
    let hides = (view.client).query_own(|admin| hides_transactions(admin, To::Any));
    let is_incomplete = hides.unwrap_or(true)
        || owners.len() < view.brokers.len()
        || states.is_some_and(|it| it.partitions.iter().any(|it| it.leader.is_none()));
    let owners = Vec::from_iter(owners.into_values().flatten().filter_map(Outcome::ok));
    // A transaction that has ended between the two requests would look hanging.
    let still_open = producers_in_transactions(view, &blocked);
    let open = producers
        .into_iter()
        .filter(|(key, _)| still_open.contains_key(key))
        .map(|((part, _), producer)| OpenTransaction::new(part, producer, &owners, is_incomplete));
    open.filter(|it| it.coordinated().is_none()).collect()
}

/// By partition and by the offset at which the transaction starts. It needs Read on the topics.
fn producers_in_transactions(
    view: &View<'_>,
    partitions: &[(&str, i32)],
) -> BTreeMap<(Part, i64), DescribedProducer> {
    let led = partitions
        .iter()
        .filter_map(|it| Some((view.leader(it.0, it.1)?, *it)));
    let described = view.query_each(&group_by(led), |admin, leader, partitions| {
        let mut described = Vec::new();
        for (topic, indexes) in group_by(partitions.iter().copied()) {
            described.extend(admin.describe_producers(leader, topic, indexes)?);
        }
        Ok(described)
    });
    let mut open = BTreeMap::new();
    for (part, producers) in described.into_values().flatten() {
        for producer in producers.ok().into_iter().flatten() {
            if let start @ 0.. = producer.current_txn_start_offset {
                open.insert((part.clone(), start), producer);
            }
        }
    }
    open
}
