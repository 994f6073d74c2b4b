//! The list of topics, and one topic's partitions and settings.

use super::{Context, Output, Paging, Result, exact, finish, parse};
use crate::kafka::topics::{PerPartition, Place, partition_json};
use millstream::sorted::SortedMap;
use millstream_auth::internal::lock;
use millstream_client::clock::wall_ms;
use millstream_client::internal::{PartitionOffsets, Snapshot, TopicState};
use serde::Deserialize;
use serde_json::{Value, json};

const SUMMARY_SETTINGS: &[&str] = &[
    "cleanup.policy",
    "retention.ms",
    "retention.bytes",
    "min.insync.replicas",
    "remote.storage.enable",
];

#[derive(Deserialize)]
struct ListRequest {
    #[serde(default)]
    paging: Paging,
    #[serde(default)]
    internal: bool,
}

#[derive(Deserialize)]
struct TopicRequest {
    topic: String,
    #[serde(default)]
    paging: Paging,
    /// Whether to ask the leaders for the offsets of their replicas.
    #[serde(default)]
    with_replicas: bool,
}

pub fn list(context: &Context, body: &[u8]) -> Result<Output> {
    let ListRequest { paging, internal } = parse(body)?;
    let mut view = context.view(None)?;
    let all_sizes = (paging.sort == "size").then(|| view.sizes(None));
    let mut topics: Vec<&TopicState> = view.snapshot.topics.values().collect();
    topics.retain(|topic| {
        (internal || !context.internal_topics().contains(topic)) && paging.matches(&topic.name)
    });
    let rate = |name: &str| {
        lock(&context.viewer.history)
            .topics
            .get(name)?
            .series
            .last()
    };
    match (&*paging.sort, &all_sizes) {
        (_, Some(sizes)) => topics.sort_by_cached_key(|topic| sizes.sum(&topic.name, topic)),
        ("partitions", _) => topics.sort_by_key(|topic| topic.partitions.len()),
        ("rate", _) => topics.sort_by_cached_key(|topic| rate(&topic.name).map(f64::to_bits)),
        _ => {}
    }
    let selection = paging.select(topics.into_iter().map(|topic| topic.name.clone()).collect());
    let names: Vec<&str> = selection.rows.iter().map(String::as_str).collect();
    let sizes = all_sizes.unwrap_or_else(|| view.sizes(Some(&names)));
    let partitions = view.partitions_of(&names);
    let starts = view.offsets(&partitions, Place::Start);
    let ends = view.offsets(&partitions, Place::HighWatermark);
    let (snapshot, mut pool) = view.split();
    snapshot.load_topic_configs(&mut pool, &names, SUMMARY_SETTINGS)?;
    snapshot.load_new_replicas(&mut pool);
    let document = selection.document(|name| {
        let mut row = summary(
            context,
            snapshot,
            &snapshot.topics[name],
            &starts,
            &ends,
            &sizes,
        );
        row["rate"] = rate(name).into();
        row["settings"] = summary_settings(snapshot, name);
        row
    });
    finish(&view, document)
}

pub fn describe(context: &Context, body: &[u8]) -> Result<Output> {
    let TopicRequest {
        topic: name,
        paging,
        with_replicas,
    } = parse(body)?;
    let names = [name.as_str()];
    let mut view = context.view(Some(&names))?;
    view.topic(&name)?;
    let partitions = view.partitions_of(&names);
    let starts = view.offsets(&partitions, Place::Start);
    let ends = view.offsets(&partitions, Place::HighWatermark);
    let sizes = view.sizes(Some(&names));
    let (snapshot, mut pool) = view.split();
    snapshot.load_topic_configs(&mut pool, &names, SUMMARY_SETTINGS)?;
    snapshot.load_new_replicas(&mut pool);
    let remote_size = view.remote_size(&name);
    let (snapshot, topic) = (&view.snapshot, view.topic(&name)?);
    let mut document = summary(context, snapshot, topic, &starts, &ends, &sizes);
    document["settings"] = summary_settings(snapshot, &name);
    document["remote_size"] = remote_size.into();
    let is_tiered = snapshot.topic_config(&name, "remote.storage.enable") == Some("true");
    let tiered = if is_tiered { &partitions[..] } else { &[] };
    let local_starts = view.offsets(tiered, Place::LocalStart);
    let mut remote_ends = PerPartition::default();
    for (_, index, last) in view.offsets(tiered, Place::LastTiered).iter() {
        if let Some(start) = starts.get(&name, index) {
            remote_ends.insert(&name, index, last.saturating_add(1).max(start));
        }
    }
    for (key, from, to) in [
        ("remote_offsets", &starts, &remote_ends),
        ("backlog", &remote_ends, &ends),
    ] {
        let sums = from.sum(&name, topic).zip(to.sum(&name, topic));
        document[key] = sums.map(|(from, to)| to.saturating_sub(from).max(0)).into();
    }
    let mut rows: Vec<_> = topic.partitions.iter().collect();
    if paging.sort == "size" {
        rows.sort_by_cached_key(|partition| sizes.get(&name, partition.index));
    }
    let selection = paging.select(rows);
    let shown = selection.rows.iter().map(|it| (name.as_str(), it.index));
    let reports = match with_replicas {
        true => view.replica_offsets(shown),
        false => SortedMap::new(),
    };
    document["table"] = selection.document(|partition| {
        let index = partition.index;
        let (start, end) = (starts.get(&name, index), ends.get(&name, index));
        let mut row = partition_json(partition);
        row["under_replicated"] = snapshot.is_under_replicated(&name, partition).into();
        row["start"] = exact(start);
        row["end"] = exact(end);
        row["local_start"] = exact(local_starts.get(&name, index));
        row["remote_end"] = exact(remote_ends.get(&name, index));
        row["offsets"] = start
            .zip(end)
            .map(|(start, end)| end.saturating_sub(start))
            .into();
        row["size"] = sizes.get(&name, index).into();
        row["leader_report"] = reports.get(&(name.clone(), index)).map(report_json).into();
        row
    });
    let history = lock(&context.viewer.history);
    let rates = history.topics.get(&name).map(|rate| &rate.series);
    document["rate"] = rates.and_then(|rates| rates.last()).into();
    document["rates"] = rates.map_or(json!([]), |rates| rates.points());
    document["now_ms"] = wall_ms().into();
    finish(&view, document)
}

fn report_json(report: &PartitionOffsets) -> Value {
    let replicas = report.replicas.iter().map(|replica| {
        json!({
            "broker": replica.broker,
            "in_sync": replica.in_sync,
            "log_end": exact(replica.log_end_offset),
            "lag": replica.lag,
            "lag_ms": replica.lag_ms,
        })
    });
    json!({
        "last_stable": exact(report.last_stable_offset),
        "high_watermark": exact(report.high_watermark),
        "log_end": exact(report.log_end_offset),
        "replicas": replicas.collect::<Value>(),
    })
}

pub fn settings(context: &Context, body: &[u8]) -> Result<Output> {
    let TopicRequest { topic, .. } = parse(body)?;
    let view = context.view(Some(&[]))?;
    let mut settings = view.settings(&topic, context.internal_topics().get(&topic))?;
    settings.sort_by_cached_key(|setting| (setting.source != "topic", setting.name.clone()));
    finish(&view, json!({ "settings": settings }))
}

fn summary(
    context: &Context,
    snapshot: &Snapshot,
    topic: &TopicState,
    starts: &PerPartition,
    ends: &PerPartition,
    sizes: &PerPartition,
) -> Value {
    let name = topic.name.as_str();
    let partitions = || topic.partitions.iter();
    let offsets = starts.sum(name, topic).zip(ends.sum(name, topic));
    json!({
        "name": name,
        "id": topic.id.to_string(),
        "internal": context.internal_topics().contains(topic),
        "partitions": topic.partitions.len(),
        "replication_factor": partitions().map(|partition| partition.replicas.len()).min(),
        "offline": partitions().filter(|partition| partition.is_offline()).count(),
        "under_replicated": partitions().filter(|partition| snapshot.is_under_replicated(name, partition)).count(),
        "offsets": offsets.map(|(start, end)| end.saturating_sub(start)),
        "size": sizes.sum(name, topic),
    })
}

fn summary_settings(snapshot: &Snapshot, topic: &str) -> Value {
    let keys = SUMMARY_SETTINGS.iter();
    keys.map(|&key| (key, snapshot.topic_config(topic, key)))
        .collect()
}
