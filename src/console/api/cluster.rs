//! Brokers, disks, unhealthy partitions, the quorum, and the brokers' latencies.

use super::doctor::banners;
use super::{Context, Output, Result, exact, finish};
use crate::history::{History, Throughput};
use crate::kafka::View;
use crate::limits::PAGE_ROWS;
use crate::traffic::{Amounts, TrafficHour};
use millstream::wire::QuorumReplica;
use millstream_auth::internal::lock;
use millstream_client::clock::wall_ms;
use millstream_client::diagnostics::{Diagnostics, Sections};
use millstream_client::internal::{
    AdminClient, Availability, Degraded, Health, LogDir, MIN_ISR, Quorum, Snapshot, TopicGroup,
    address, group_by_topic, present,
};
use millstream_doctor::internal::{HISTORY_SECONDS, Led, QuorumState};
use millstream_doctor::{Status, Tool};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Partitions that a sentence names.
const NAMED_MAX: usize = 5;

pub fn overview(context: &Context, _: &[u8]) -> Result<Output> {
    let mut view = context.view(None)?;
    let cluster = view.client.query_own(AdminClient::describe_cluster)?;
    let mut cluster = cluster.check("describe the cluster")?;
    cluster.brokers.sort_by_key(|broker| broker.broker_id);
    view.load_log_dirs(None);
    let diagnostics = view.diagnostics(view.brokers.keys().copied(), Sections::LOG_DIRS, None);
    let (snapshot, mut pool) = view.split();
    // The page is shown without them too.
    let _ = snapshot.load_topic_configs(&mut pool, &snapshot.degraded_topics(), &[MIN_ISR]);
    snapshot.load_new_replicas(&mut pool);
    snapshot.load_marks(&mut pool);
    snapshot.load_diagnostics(&mut pool, diagnostics.keys().copied());
    let status = view.client.status_with(view.uncoordinated_transactions());
    let running = read_traffic(context, &view, diagnostics.keys().copied());
    // A broker that has answered the first request may have failed since, and the findings must agree with its row.
    for (node, failure) in view.failures() {
        view.snapshot.log_dirs.insert(node, Err(failure));
    }

    let snapshot = &view.snapshot;
    let (marks, counts) = (present(snapshot.marks.as_ref()), snapshot.replica_counts());
    let mut history = lock(&context.viewer.history);
    let is_registered = |node: i32| cluster.brokers.iter().any(|it| it.broker_id == node);
    history.traffic.retain(|node, _| is_registered(*node));
    let brokers = cluster.brokers.iter().map(|broker| {
        let node = broker.broker_id;
        let counts = counts.get(&node).copied().unwrap_or_default();
        let kept = Led::by(node, snapshot).kept;
        let extended = present(snapshot.diagnostics.get(&node));
        let diagnostics = diagnostics.get(&node);
        let shards = diagnostics.map(|broker| &broker.shards);
        let dirs = present(snapshot.log_dirs.get(&node)).into_iter().flatten();
        json!({
            "id": node,
            "address": address(&broker.host, broker.port),
            "rack": broker.rack,
            "state": match (broker.is_fenced, view.is_unreachable(node)) {
                (true, _) => "fenced",
                (false, true) => "unreachable",
                (false, false) => "up",
            },
            "maintenance": marks.map(|marks| marks.maintenance.contains(&node)),
            "decommissioning": marks.map(|marks| marks.decommission.contains(&node)),
            "version": diagnostics.map(|broker| &broker.version),
            "connections": shards.map(|shards| shards.iter().map(|shard| shard.connections).sum::<u64>()),
            "io_backend": extended.map(|it| &it.io_backend),
            "scrub": extended.and_then(|it| it.health.as_ref()).map(|it| json!({
                "oldest_at_ms": it.oldest_scrub_at_ms,
                "unscrubbed_logs": it.unscrubbed_logs,
                "corrupt_ranges": it.corrupt.len(),
            })),
            "leaders": counts.leaders,
            "cannot_move": { "count": kept.len(), "first": kept[..kept.len().min(NAMED_MAX)] },
            "replicas": counts.replicas,
            "out_of_sync": counts.out_of_sync,
            "disks": dirs.map(|dir| disk(dir, diagnostics)).collect::<Value>(),
        })
    });
    let brokers: Value = brokers.collect();
    // Diagnostics are the proof that the viewer may describe the cluster.
    let may_describe = diagnostics.contains_key(&view.client.own_node());
    let mut document = json!({
        "id": cluster.cluster_id,
        "now_ms": wall_ms(),
        "brokers": brokers,
        "topics": snapshot.topics.len(),
        "partitions": snapshot.partitions().count(),
        "health": unhealthy_topics(snapshot),
        "throughput": may_describe.then(|| throughput(&history, &running)),
    });
    drop(history);
    let status = Status {
        cluster_id: cluster.cluster_id.clone(),
        registered: cluster.brokers.iter().map(|it| it.broker_id).collect(),
        reports: reports(snapshot),
        snapshot: std::mem::take(&mut view.snapshot),
        ..status
    };
    let findings = status.findings(Tool::Console);
    for tile in ["offline", "below_min_isr", "under_replicated"] {
        let found = findings
            .iter()
            .find(|it| it.kind_in(Tool::Console) == Some(tile));
        document["health"][tile] = found.map_or(0, |it| it.partition_count()).into();
    }
    document["findings"] = banners(findings);
    finish(&view, document)
}

fn reports(snapshot: &Snapshot) -> BTreeMap<i32, Health> {
    let diagnostics = snapshot.diagnostics.iter();
    let reports =
        diagnostics.filter_map(|(node, it)| Some((*node, it.as_ref().ok()?.health.clone()?)));
    reports.collect()
}

fn unhealthy_topics(snapshot: &Snapshot) -> Value {
    let mut degraded: Vec<Degraded<'_>> = snapshot.degraded().collect();
    degraded.sort_by_key(|it| it.availability() as u8);
    let topics = group_by_topic(degraded, |it| it.topic);
    json!({
        "topics": topics.iter().take(PAGE_ROWS).map(unhealthy_topic).collect::<Value>(),
        "topic_count": topics.len(),
    })
}

/// Each partition counts in its worst state.
fn unhealthy_topic(group: &TopicGroup<Degraded<'_>>) -> Value {
    let degraded = || group.partitions.iter();
    let count = |state| degraded().filter(|it| it.availability() == state).count();
    let indexes = degraded().take(PAGE_ROWS).map(|it| it.partition.index);
    json!({
        "topic": group.topic,
        "internal": group.internal,
        "offline": count(Availability::Offline),
        "below_min_isr": count(Availability::UnderMinIsr),
        "under_replicated": count(Availability::UnderReplicated),
        "total": group.partitions.len(),
        "partitions": indexes.collect::<Value>(),
        "out_of_sync": BTreeSet::from_iter(degraded().flat_map(|it| it.partition.out_of_sync())),
    })
}

/// Only Millstream brokers have a forecast.
fn disk(dir: &LogDir, diagnostics: Option<&Diagnostics>) -> Value {
    let mut forecasts = diagnostics.into_iter().flat_map(|broker| &broker.log_dirs);
    let forecast = forecasts.find(|known| known.path == dir.path);
    json!({
        "path": dir.path,
        "online": dir.error.is_none(),
        "cordoned": dir.is_cordoned,
        "replicas": dir.sizes().count(),
        "total_bytes": Some(dir.total_bytes).filter(|bytes| *bytes >= 0),
        "free_bytes": Some(dir.usable_bytes).filter(|bytes| *bytes >= 0),
        "log_bytes": dir.sizes().map(|(_, _, bytes)| bytes).sum::<i64>(),
        "bytes_per_day": forecast.and_then(|forecast| forecast.bytes_per_day),
        "full_at_ms": forecast.and_then(|forecast| forecast.full_at_ms),
    })
}

/// Brings the viewer's copy of these brokers' hours up to date, and returns the brokers that have answered.
fn read_traffic(
    context: &Context,
    view: &View<'_>,
    nodes: impl Iterator<Item = i32>,
) -> BTreeSet<i32> {
    let history = &context.viewer.history;
    let unread = |node| match lock(history).traffic.get(&node) {
        Some(hour) => hour.unread_seconds(),
        None => HISTORY_SECONDS,
    };
    let read = view.histories(nodes, unread, |kept| {
        Vec::from_iter(kept.seconds.iter().map(Amounts::from))
    });
    let mut history = lock(history);
    for (node, seconds) in &read {
        history.traffic.entry(*node).or_default().extend(seconds);
    }
    read.into_keys().collect()
}

/// The brokers keep their records and network traffic. The bytes of records are known only from the viewer's samples.
fn throughput(history: &History, running: &BTreeSet<i32>) -> Value {
    let (unsampled, unread) = (Throughput::default(), TrafficHour::default());
    let nodes = BTreeSet::from_iter(history.brokers.keys().chain(history.traffic.keys()));
    let brokers = nodes.into_iter().map(|node| {
        let sampled = history.brokers.get(node).unwrap_or(&unsampled);
        let hour = history.traffic.get(node);
        let kept = |amount| {
            hour.unwrap_or(&unread)
                .points(amount, running.contains(node))
        };
        json!({
            "broker": node,
            "records_in": match hour {
                Some(_) => kept(|it| it.records_in),
                None => sampled.records_in.series.points(),
            },
            "bytes_received": kept(|it| it.bytes_received),
            "bytes_sent": kept(|it| it.bytes_sent),
            "bytes_in": sampled.bytes_in.series.points(),
            "bytes_out": sampled.bytes_out.series.points(),
        })
    });
    brokers.collect()
}

/// A call of its own, because it waits for a controller that may be down.
pub fn quorum(context: &Context, _: &[u8]) -> Result<Output> {
    let state = context.viewer.client.query_own(QuorumState::observe)?;
    let mut document = match &state {
        QuorumState::Led(quorum, _) => quorum_json(quorum),
        QuorumState::Leaderless(_) => json!({ "leader": null }),
    };
    let status = Status {
        quorum: Some(state),
        ..Status::default()
    };
    document["findings"] = banners(status.findings(Tool::Console));
    Ok(document.into())
}

fn quorum_json(log: &Quorum) -> Value {
    let replica = |replica: &QuorumReplica, role: &str| {
        let end = Some(replica.log_end_offset).filter(|offset| *offset >= 0);
        json!({
            "id": replica.replica_id,
            "role": if replica.replica_id == log.leader { "leader" } else { role },
            "log_end": exact(end),
            "lag": end.map(|end| log.high_watermark.saturating_sub(end).max(0)),
            "last_fetch_ms": Some(replica.last_fetch_timestamp).filter(|ms| *ms >= 0),
        })
    };
    let voters = log.voters.iter().map(|voter| replica(voter, "voter"));
    let observers = log
        .observers
        .iter()
        .map(|observer| replica(observer, "observer"));
    json!({
        "now_ms": wall_ms(),
        "leader": log.leader,
        "epoch": log.epoch,
        "replicas": voters.chain(observers).collect::<Value>(),
    })
}

/// The brokers' counters since their start. The page subtracts them.
pub fn latency(context: &Context, _: &[u8]) -> Result<Output> {
    #[derive(serde::Serialize)]
    struct Document {
        brokers: Vec<Diagnostics>,
        warnings: Vec<String>,
    }

    let view = context.view(Some(&[]))?;
    let sections = Sections::LATENCY | Sections::SLOW_REQUESTS;
    let brokers = view.diagnostics(view.brokers.keys().copied(), sections, None);
    let document = Document {
        brokers: brokers.into_values().collect(),
        warnings: view.warnings(),
    };
    Ok(Output {
        kind: "application/json",
        body: serde_json::to_vec(&document).expect("it has no map with other keys than strings"),
    })
}
