//! `tiers reclaim`: gives topics back the remote segments that their log start offsets have passed for no known reason.
//!
//! While a topic has [`RECLAIM_ENABLE`], each replica moves its own log start offset back. The command sets that, waits for
//! the leaders and then for the followers, and removes it. Each step can be repeated.

use super::show::tiered_topics;
use crate::client::{At, Client, Connect, Deadline, To, TopicState, accepted, group_by, resource};
use crate::failure::Failure;
use crate::output::{Out, Table, size};
use clap::Args;
use millstream::sorted::{SortedMap, SortedSet};
use millstream::types::NodeId;
use millstream_client::internal::{
    ArchiveIssue, ArchiveIssueKind, ConfigChange, OffsetRange, RECLAIM_ENABLE, Visibility,
};
use serde_json::{Value, json};

/// Takes back condemned segments: those that a log starts after although neither retention nor a user is known to have
/// deleted them. Without --execute it only lists them; run it again if it was interrupted.
#[derive(Args)]
pub(super) struct Reclaim {
    /// Move the logs' starts back.
    #[arg(long)]
    execute: bool,
}

impl Reclaim {
    pub(super) fn run(self, connect: &Connect, names: &[String]) -> Result<(), Failure> {
        let mut client = Client::new(connect);
        let topics = tiered_topics(&mut client, names)?;
        let condemned = condemned(&mut client, &topics, &SortedSet::new());
        if self.execute {
            let all = Vec::from_iter(topics.iter().map(|topic| topic.name.as_str()));
            let settings = client.topic_settings(&all, &[RECLAIM_ENABLE])?;
            for name in all {
                let reclaimable = condemned.iter().filter(|it| it.reclaimable_from.is_some());
                let ranges = Vec::from_iter(
                    reclaimable
                        .map(|it| &it.range)
                        .filter(|it| it.topic == name),
                );
                let setting = settings.get(name).and_then(|it| it.get(RECLAIM_ENABLE));
                if !ranges.is_empty() || setting.is_some_and(|value| value == "true") {
                    reclaim(&mut client, name, &ranges).map_err(|failure| {
                        Failure::new(format!("the reclaim of '{name}' is unfinished: {failure}"))
                            .advise("the brokers continue it; repeat the command to finish it")
                    })?;
                }
            }
        }
        let mut out = Out::new(connect.json);
        if connect.json {
            let documents: Value = condemned.iter().map(document).collect();
            out.document(&json!({"condemned": documents, "executed": self.execute}))?;
        } else if condemned.is_empty() {
            out.line("No leader reports condemned segments.")?;
        } else {
            out.table(&table(&condemned))?;
            out.line(match self.execute {
                true => "The logs start at RECLAIM FROM now.",
                false => "Nothing was changed; --execute makes the logs start at RECLAIM FROM.",
            })?;
        }
        out.flush()
    }
}

/// What the leaders of these topics report, in order. `silent` brokers are not asked.
pub(super) fn condemned(
    client: &mut Client,
    topics: &[TopicState],
    silent: &SortedSet<NodeId>,
) -> Vec<ArchiveIssue> {
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    let leaders: SortedSet<_> = partitions.filter_map(|it| it.leader).collect();
    let mut issues = Vec::new();
    for leader in leaders.into_iter().filter(|it| !silent.contains(it)) {
        issues.extend(client.archive_issues(leader));
    }
    issues.retain(|it| {
        it.kind == ArchiveIssueKind::Condemned
            && topics.iter().any(|topic| topic.name == it.range.topic)
    });
    issues.sort_by_key(|it| (it.range.topic.clone(), it.range.partition));
    issues
}

fn reclaim(client: &mut Client, name: &str, ranges: &[&OffsetRange]) -> Result<(), Failure> {
    let alter = |client: &mut Client, change| -> Result<(), Failure> {
        let changes = [(RECLAIM_ENABLE, change)];
        let outcome = client.alter_configs(To::Any, resource::TOPIC, name, &changes, false)?;
        accepted(outcome, "its settings")
    };
    alter(client, ConfigChange::Set("true"))?;
    let deadline = Deadline::after(client.timeout());
    while let Some(obstacle) = obstacle(client, name, ranges)? {
        if !deadline.back_off() {
            return Err(Failure::new(obstacle));
        }
    }
    alter(client, ConfigChange::Delete)
}

/// What has yet to happen before any replica can lead without condemning the segments again.
fn obstacle(
    client: &mut Client,
    name: &str,
    ranges: &[&OffsetRange],
) -> Result<Option<String>, Failure> {
    let topic = client.topic_again(name)?;
    let replicas = topic.partitions.iter().flat_map(|partition| {
        let nodes = partition.replicas.iter();
        nodes.map(move |&node| (NodeId(node), (name, partition.index, At::Earliest)))
    });
    let mut starts = SortedMap::new();
    for (node, wanted) in group_by(replicas) {
        let found = client.list_offsets(To::Node(node), &wanted, Visibility::OwnLog, 0);
        for ((_, index), start) in found.unwrap_or_default() {
            starts.insert((node, index), start.ok().and_then(|it| it.offset));
        }
    }
    for partition in &topic.partitions {
        let index = partition.index;
        let start_on = |node| starts.get(&(node, index)).copied().flatten();
        let Some(wanted) = partition.leader.and_then(start_on) else {
            return Ok(Some(format!("partition {index} has no leader")));
        };
        if let Some(range) = ranges
            .iter()
            .find(|it| it.partition == index && it.last < wanted.0)
        {
            return Ok(Some(format!("the leader has not taken back {range}")));
        }
        let is_late = |node: &&i32| start_on(NodeId(**node)).is_none_or(|start| start > wanted);
        if let Some(node) = partition.replicas.iter().find(is_late) {
            return Ok(Some(format!(
                "broker {node} does not start partition {index} at offset {wanted}"
            )));
        }
    }
    Ok(None)
}

pub(super) fn table(condemned: &[ArchiveIssue]) -> Table {
    Table::of(condemned)
        .column("TOPIC", |issue| &issue.range.topic)
        .column(">PARTITION", |issue| issue.range.partition)
        .column("CONDEMNED", |issue| {
            format!("{}-{}", issue.range.first, issue.range.last)
        })
        .column(">SEGMENTS", |issue| issue.segments)
        .column(">BYTES", |issue| size(issue.bytes))
        .optional(">RECLAIM FROM", |issue| issue.reclaimable_from)
        .build()
}

pub(super) fn document(issue: &ArchiveIssue) -> Value {
    json!({
        "topic": issue.range.topic,
        "partition": issue.range.partition,
        "first": issue.range.first,
        "last": issue.range.last,
        "segments": issue.segments,
        "bytes": issue.bytes,
        "reclaimable_from": issue.reclaimable_from,
    })
}
