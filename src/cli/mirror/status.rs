//! `mirror status`.

use super::{all_mirrors, mirror};
use crate::client::Client;
use crate::failure::Failure;
use crate::output::{Out, Table, known, or_none, seconds, size};
use clap::Args;
use millstream_client::internal::{CopyState, MirrorState, MirroredPartition};
use millstream_mirror::MirrorStatus;
use serde_json::json;
use std::collections::BTreeMap;

/// The reasons that are shown without `--partitions`.
const REASONS_MAX: usize = 20;

/// Lists the mirrors, or shows how far the topics of one are behind their source.
#[derive(Args)]
pub(super) struct Status {
    /// The mirror.
    name: Option<String>,
    /// One row for each partition.
    #[arg(short, long, requires = "name")]
    partitions: bool,
}

impl Status {
    pub(super) fn run(self, client: &mut Client, out: &mut Out) -> Result<(), Failure> {
        let Some(name) = &self.name else {
            return list(&all_mirrors(client)?.mirrors, out);
        };
        let status = mirror(client, name)?;
        if out.json {
            return out.document(&json!(status));
        }
        describe(&status, out)?;
        out.line("")?;
        if self.partitions {
            return out.table(&by_partition(&status));
        }
        out.table(&by_topic(&status))?;
        reasons(&status).iter().try_for_each(|line| out.line(line))
    }
}

fn state_name(state: CopyState) -> &'static str {
    match state {
        CopyState::Copying => "copying",
        CopyState::Waiting => "waiting",
        CopyState::Stopped => "stopped",
        CopyState::Paused => "paused",
        CopyState::Sealed => "sealed",
    }
}

/// The state of these partitions, with how many share it unless all do. The most urgent one counts.
fn summary(partitions: &[MirroredPartition]) -> Option<String> {
    let states = [
        CopyState::Stopped,
        CopyState::Waiting,
        CopyState::Paused,
        CopyState::Sealed,
        CopyState::Copying,
    ];
    states.into_iter().find_map(|state| {
        match partitions.iter().filter(|it| it.state == state).count() {
            0 => None,
            count if count == partitions.len() => Some(state_name(state).to_owned()),
            count => Some(format!("{count} {}", state_name(state))),
        }
    })
}

fn lag_time(ms: Option<u64>) -> String {
    or_none(ms.map(|ms| seconds(ms.try_into().unwrap_or(i64::MAX))))
}

fn list(mirrors: &[MirrorStatus], out: &mut Out) -> Result<(), Failure> {
    if out.json {
        return out.document(&json!({ "mirrors": mirrors }));
    }
    let mut table = Table::new(&[
        "MIRROR",
        "SOURCE",
        "STATE",
        ">TOPICS",
        ">PARTITIONS",
        ">LAG",
        ">BEHIND",
        ">PROBLEMS",
    ]);
    for status in mirrors {
        let definition = &status.definition;
        let of_partitions =
            summary(&status.partitions).filter(|_| definition.state == MirrorState::Copying);
        table.row([
            definition.name.clone(),
            definition.source.join(","),
            of_partitions.unwrap_or_else(|| definition.state.name().to_owned()),
            status.topics.len().to_string(),
            status.partitions.len().to_string(),
            status.lag_records.to_string(),
            lag_time(Some(status.lag_ms)),
            status.problems.len().to_string(),
        ]);
    }
    out.table(&table)
}

fn describe(status: &MirrorStatus, out: &mut Out) -> Result<(), Failure> {
    let definition = &status.definition;
    let hint = match definition.state {
        MirrorState::Closing => {
            " (unless a promotion or a failover is running, run it again or resume)"
        }
        MirrorState::Copying | MirrorState::Paused => "",
    };
    out.line(format!("state:     {}{hint}", definition.state.name()))?;
    out.line(format!(
        "source:    {} (cluster {})",
        definition.source.join(","),
        definition.cluster_id
    ))?;
    let excluded = Some(&definition.exclude)
        .filter(|it| !it.is_empty())
        .map(|it| format!(" except {it}"));
    out.line(format!(
        "topics:    {}{}",
        definition.topics,
        excluded.unwrap_or_default()
    ))?;
    let groups = match status.offsets_age_ms {
        _ if definition.groups.is_empty() => "none".to_owned(),
        None => "not copied yet, or the coordinator has changed or does not respond".to_owned(),
        age_ms => format!("{}, as of {} s ago", status.copied_groups, lag_time(age_ms)),
    };
    out.line(format!("groups:    {groups}"))?;
    if let Some(rate) = definition.bytes_per_second {
        out.line(format!("throttle:  {}/s for each broker", size(rate)))?;
    }
    status
        .problems
        .iter()
        .try_for_each(|problem| out.line(format!("problem:   {problem}")))?;
    status
        .notes
        .iter()
        .try_for_each(|note| out.line(format!("note:      {note}")))
}

fn by_topic(status: &MirrorStatus) -> Table {
    let mut table = Table::new(&["TOPIC", ">PARTITIONS", "STATE", ">LAG", ">BEHIND"]);
    for partitions in status.partitions.chunk_by(|a, b| a.topic == b.topic) {
        table.row([
            partitions[0].topic.clone(),
            partitions.len().to_string(),
            or_none(summary(partitions)),
            or_none(
                partitions
                    .iter()
                    .filter_map(MirroredPartition::lag_records)
                    .reduce(u64::saturating_add),
            ),
            lag_time(partitions.iter().filter_map(|it| it.lag_ms).max()),
        ]);
    }
    table
}

fn by_partition(status: &MirrorStatus) -> Table {
    let mut table = Table::new(&[
        "TOPIC",
        ">PARTITION",
        "STATE",
        ">END",
        ">SOURCE-END",
        ">LAG",
        ">BEHIND",
        "REASON",
    ]);
    for it in &status.partitions {
        table.row([
            it.topic.clone(),
            it.partition.to_string(),
            state_name(it.state).to_owned(),
            known(it.end),
            or_none(it.source_end),
            or_none(it.lag_records()),
            lag_time(it.lag_ms),
            it.reason.clone().unwrap_or_default(),
        ]);
    }
    table
}

/// Why partitions do not copy. Those with the same reason share a line, and stopped ones come first.
fn reasons(status: &MirrorStatus) -> Vec<String> {
    let mut by_reason: BTreeMap<(bool, &str), Vec<&MirroredPartition>> = BTreeMap::new();
    for it in &status.partitions {
        if let Some(reason) = &it.reason {
            by_reason
                .entry((it.state != CopyState::Stopped, reason))
                .or_default()
                .push(it);
        }
    }
    let lines = by_reason
        .iter()
        .take(REASONS_MAX)
        .map(|((_, reason), all)| {
            let others = (all.len() > 1).then(|| format!(" and {} more", all.len() - 1));
            let (first, others) = (all[0], others.unwrap_or_default());
            format!(
                "{}-{}{others} {}: {reason}",
                first.topic,
                first.partition,
                state_name(first.state)
            )
        });
    let rest =
        (by_reason.len() > REASONS_MAX).then(|| "--partitions shows the other reasons".to_owned());
    let gap = (!by_reason.is_empty()).then(String::new);
    gap.into_iter().chain(lines).chain(rest).collect()
}
