//! A recovery plan as text and as JSON.

use super::gather::Gathered;
use crate::failure::Failure;
use crate::output::{Out, Table, list};
use millstream::metadata::{Resource, Topic};
use millstream::recover::{Outcome, Plan, RecoveredPartition, Source};
use serde_json::{Map, Value, json};

pub(super) fn show(
    out: &mut Out,
    plan: &Plan,
    gathered: &Gathered,
    executed: bool,
) -> Result<(), Failure> {
    let base = plan
        .base
        .map_or("partition directories".to_owned(), |node| {
            format!("the copy on node {node}")
        });
    out.line(format!("cluster {}: metadata from {base}", plan.cluster_id))?;
    if gathered.sources.is_empty() {
        out.line("no other broker was named: this plan is right only for a single node or the only survivor")?;
    } else {
        let table = Table::of(&gathered.sources)
            .column(">BROKER", |source| source.node)
            .column("SOURCE", |source| &source.origin)
            .optional(">METADATA-END", metadata_end)
            .column(">REPLICAS", |source| source.replicas.len())
            .build();
        out.table(&table)?;
    }
    out.line("")?;
    let table = Table::of(topics(plan))
        .column("TOPIC", |(topic, _)| &topic.name)
        .column("ID", |(topic, _)| topic.id)
        .column(">PARTITIONS", |(_, partitions)| partitions.len())
        .column("SETTINGS", |(topic, _)| {
            let pairs = settings(plan, topic).map(|(key, value)| format!("{key}={value}"));
            list(&Vec::from_iter(pairs))
        })
        .build();
    out.table(&table)?;
    out.line("")?;
    for (topic, partitions) in topics(plan) {
        for outcome in [Outcome::Waiting, Outcome::Uncertain, Outcome::Empty] {
            let affected = partitions
                .iter()
                .filter(|partition| partition.outcome == outcome);
            let indexes: Vec<_> = affected.map(|partition| partition.index).collect();
            if !indexes.is_empty() {
                let (name, meaning) = describe(outcome);
                out.line(format!(
                    "{name}: {} {}: {meaning}",
                    topic.name,
                    list(&indexes)
                ))?;
            }
        }
    }
    for failure in &gathered.failures {
        out.line(format!("unreachable: {failure}"))?;
    }
    for node in &plan.unheard {
        out.line(format!(
            "not heard from: broker {node}, or one of its log directories"
        ))?;
    }
    for unknown in &plan.unknown {
        out.line(format!("unknown: {unknown}"))?;
    }
    for (path, renamed) in plan.set_aside() {
        // The new name is random, so a plan cannot promise it.
        let renamed = if executed {
            format!(" as {}", renamed.display())
        } else {
            String::new()
        };
        out.line(format!("set aside: {}{renamed}", path.display()))?;
    }
    out.line(if executed {
        "the metadata is recovered: start the controller"
    } else {
        "nothing has changed: --execute writes the metadata"
    })
}

pub(super) fn document(plan: &Plan, gathered: &Gathered, executed: bool) -> Value {
    let sources = gathered.sources.iter().map(|source| {
        json!({
            "broker": source.node.0,
            "source": source.origin.to_string(),
            "metadata_end": metadata_end(source),
            "replicas": source.replicas.len(),
        })
    });
    let topics = topics(plan).map(|(topic, partitions)| {
        let partitions = partitions.iter().map(|recovered| {
            let partition = &topic.partitions[&recovered.index];
            json!({
                "partition": recovered.index.0,
                "replicas": Value::from_iter(partition.replicas.iter().map(|node| node.0)),
                "leader": recovered.leader.0,
                "leader_epoch": partition.leader_epoch.0,
                "outcome": describe(recovered.outcome).0,
            })
        });
        let settings = settings(plan, topic).map(|(key, value)| (key.clone(), json!(value)));
        json!({
            "topic": &*topic.name,
            "id": topic.id.to_string(),
            "settings": Map::from_iter(settings),
            "partitions": Value::from_iter(partitions),
        })
    });
    let set_aside = plan.set_aside().into_iter().map(|(path, renamed)| {
        json!({ "path": path.to_string_lossy(), "renamed": executed.then(|| renamed.to_string_lossy()) })
    });
    json!({
        "cluster_id": plan.cluster_id,
        "metadata_from": plan.base.map(|node| node.0),
        "sources": Value::from_iter(sources),
        "unreachable": gathered.failures,
        "not_heard_from": Value::from_iter(plan.unheard.iter().map(|node| node.0)),
        "topics": Value::from_iter(topics),
        "next_producer_id": plan.state.image.producer_ids().next,
        "unknown": plan.unknown,
        "set_aside": Value::from_iter(set_aside),
        "executed": executed,
    })
}

fn topics(plan: &Plan) -> impl Iterator<Item = (&Topic, &[RecoveredPartition])> {
    plan.partitions
        .chunk_by(|one, next| one.topic == next.topic)
        .filter_map(|partitions| {
            Some((&**plan.state.image.topic(&partitions[0].topic)?, partitions))
        })
}

fn settings<'a>(plan: &'a Plan, topic: &Topic) -> impl Iterator<Item = (&'a String, &'a String)> {
    let settings = plan.state.image.config(&Resource::topic(&topic.name));
    settings.into_iter().flat_map(|settings| settings.iter())
}

fn metadata_end(source: &Source) -> Option<i64> {
    source.metadata.as_ref().map(|state| state.position.end.0)
}

/// Its name and its meaning.
fn describe(outcome: Outcome) -> (&'static str, &'static str) {
    match outcome {
        Outcome::Complete => ("complete", "an in-sync replica leads"),
        Outcome::Waiting => ("waiting", "offline until an in-sync replica returns"),
        Outcome::Uncertain => (
            "uncertain",
            "no replica is known to have every record, so the likeliest one leads",
        ),
        Outcome::Empty => ("empty", "no log was found, so any records are lost"),
    }
}
