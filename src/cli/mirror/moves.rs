//! `mirror verify`, `accept`, `promote` and `failover`.

use super::{PAUSE, await_change, coordinator, mirror, run_task};
use crate::client::Client;
use crate::failure::{Failure, warn};
use crate::output::{Out, Table, or_none, plural, seconds, size};
use crate::time;
use clap::Args;
use millstream::types::Timestamp;
use millstream_client::clock::wall_ms;
use millstream_client::internal::{CopyState, Deadline, MirrorState};
use millstream_mirror::{FailedOver, Place, Task, accept, fail_over};
use serde_json::json;
use std::thread::sleep;
use std::time::Duration;

/// The transactions that a failover lists for people.
const TRANSACTIONS_SHOWN: usize = 1000;

fn counted(count: usize, noun: &str) -> String {
    format!("{count} {}", plural(count as u64, noun))
}

/// Reads the source and the copy, and compares their checksums. The exit code is 3 if they differ.
#[derive(Args)]
pub(super) struct Verify {
    /// The mirror.
    name: String,
    /// Only this topic.
    #[arg(long)]
    topic: Option<String>,
}

impl Verify {
    pub(super) fn run(self, client: &mut Client, out: &mut Out) -> Result<(), Failure> {
        let Verify { name, topic } = self;
        let node = coordinator(&mirror(client, &name)?)?;
        let outcome = run_task(client, node, Task::Verify { name, topic }, None)?;
        if out.json {
            out.document(&json!({
                "equal": outcome.differences.is_empty(), "topics": outcome.topics, "partitions": outcome.partitions,
                "batches": outcome.batches, "bytes": outcome.bytes, "differences": outcome.differences, "notes": outcome.notes,
            }))?;
        } else {
            outcome
                .differences
                .iter()
                .chain(&outcome.notes)
                .try_for_each(|line| out.line(line))?;
        }
        match outcome.differences.len() {
            0 if out.json => Ok(()),
            0 => out.line(format!(
                "equal: {} in {}",
                size(outcome.bytes),
                counted(outcome.partitions, "partition")
            )),
            count => Err(Failure::not_safe(format!(
                "the copy has {} from its source",
                counted(count, "difference")
            ))),
        }
    }
}

/// Has a topic's stopped partitions follow the source again. Records that the source has lost move to TOPIC.diverged, those
/// that it has deleted are skipped, and missed tombstones stay missed.
#[derive(Args)]
pub(super) struct Accept {
    /// The mirror.
    name: String,
    /// The topic.
    #[arg(long)]
    topic: String,
}

impl Accept {
    pub(super) fn run(self, client: &mut Client, out: &mut Out) -> Result<(), Failure> {
        let Accept { name, topic } = &self;
        let status = mirror(client, name)?;
        if status.definition.state != MirrorState::Copying {
            return Err(Failure::new(format!(
                "mirror '{name}' is {}",
                status.definition.state.name()
            ))
            .advise("resume it first"));
        }
        let stopped = status
            .partitions_in(CopyState::Stopped)
            .filter(|it| it.topic == *topic)
            .count();
        if stopped == 0 {
            return Err(Failure::new(format!(
                "no partition of '{topic}' has stopped in mirror '{name}'"
            )));
        }
        let problem_of = |problems: &[String]| {
            problems
                .iter()
                .find(|it| it.split([' ', ':']).any(|word| word == topic))
                .cloned()
        };
        if let Some(problem) = problem_of(&status.problems) {
            return Err(Failure::new(problem));
        }
        accept(client, &status, topic).map_err(Failure::new)?;
        let (mut has_begun, begin_by) = (false, Deadline::after(10 * PAUSE));
        loop {
            let status = mirror(client, name)?;
            let is_realigning = status
                .topics
                .iter()
                .any(|it| it.name == *topic && it.is_realigning);
            if !is_realigning && (has_begun || begin_by.left().is_none()) {
                break;
            }
            if let Some(problem) = problem_of(&status.problems) {
                return Err(Failure::new(problem).advise("the mirror keeps trying"));
            }
            has_begun |= is_realigning;
            sleep(PAUSE);
        }
        millstream_mirror::await_copying(client, &status, topic).map_err(Failure::new)?;
        match out.json {
            true => out.document(&json!({"name": name, "topic": topic, "partitions": stopped})),
            false => out.line(format!("'{topic}' follows its source again")),
        }
    }
}

/// A planned move: waits until the source's clients have stopped, compares both sides, copies the groups' last offsets, and
/// opens the topics for writing.
#[derive(Args)]
pub(super) struct Promote {
    /// The mirror.
    name: String,
    /// Compare only the partitions' ends, and not their records.
    #[arg(long)]
    no_verify: bool,
    /// Promote although this cluster has deleted records that the source has, or a group may skip records.
    #[arg(long)]
    force: bool,
    /// Give up after this time, such as 10m. Ctrl-C does the same [default: no limit].
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    wait: Option<Duration>,
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    let ms = time::duration_ms(text).and_then(|ms| u64::try_from(ms).ok());
    ms.map(Duration::from_millis)
        .ok_or("not a duration such as 90s or 10m")
}

impl Promote {
    pub(super) fn run(self, client: &mut Client, out: &mut Out) -> Result<(), Failure> {
        let (name, verify) = (&self.name, !self.no_verify);
        let node = coordinator(&mirror(client, name)?)?;
        let outcome = run_task(
            client,
            node,
            Task::Promote {
                name: name.clone(),
                verify,
                force: self.force,
            },
            self.wait,
        )?;
        await_change(client, name, |status| status.is_none())?;
        outcome.losses.iter().chain(&outcome.notes).for_each(warn);
        if out.json {
            return out.document(&json!({
                "name": name, "topics": outcome.topics, "partitions": outcome.partitions, "groups": outcome.groups,
                "verified": verify, "verified_bytes": outcome.bytes, "notes": outcome.notes, "losses": outcome.losses,
            }));
        }
        let proof = if verify && outcome.losses.is_empty() {
            "equal the source's"
        } else {
            "end where the source's do"
        };
        let (topics, groups) = (
            counted(outcome.topics, "topic"),
            counted(outcome.groups, "group"),
        );
        out.line(format!(
            "promoted mirror '{name}' with {topics} and {groups}: the logs {proof}, and are open"
        ))
    }
}

/// For a source that is gone: opens the topics as they are, and reports what may be missing.
#[derive(Args)]
pub(super) struct Failover {
    /// The mirror.
    name: String,
}

impl Failover {
    pub(super) fn run(self, client: &mut Client, out: &mut Out) -> Result<(), Failure> {
        let name = &self.name;
        mirror(client, name)?;
        let report = fail_over(client, name).map_err(Failure::new)?;
        await_change(client, name, |status| status.is_none())?;
        report.warnings.iter().for_each(warn);
        if out.json {
            return out.document(&json!(report));
        }
        show(&report, out)?;
        out.line(format!("failed mirror '{name}' over: its topics are open"))
    }
}

fn show(report: &FailedOver, out: &mut Out) -> Result<(), Failure> {
    let now_ms = wall_ms();
    let age = |ms: Option<i64>| or_none(ms.map(|ms| seconds(now_ms.saturating_sub(ms).max(0))));
    let mut table = Table::new(&[
        "TOPIC",
        ">PARTITION",
        ">END",
        ">LAST-RECORD-AGE",
        ">KNOWN-MISSING",
        ">COMPLETE-AGE",
    ]);
    for it in &report.partitions {
        let missing = or_none(it.source_end.map(|end| end.saturating_sub(it.end).max(0)));
        table.row([
            it.topic.clone(),
            it.partition.to_string(),
            it.end.to_string(),
            age(it.timestamp_ms),
            missing,
            age(it.complete_ms),
        ]);
    }
    out.table(&table)?;
    out.line("")?;
    out.line(match report.offsets_age_ms {
        Some(ms) => format!("groups continue where they were {} s ago", seconds(ms as i64)),
        None => "the age of the groups' offsets is unknown; a partition without a COMPLETE-AGE may lack what their applications wrote".to_owned(),
    })?;
    let places = |places: &[Place]| {
        Vec::from_iter(
            places
                .iter()
                .map(|it| format!("{}-{}@{}", it.topic, it.partition, it.offset)),
        )
        .join(" ")
    };
    for it in report.ended.iter().take(TRANSACTIONS_SHOWN) {
        let verb = if it.is_commit { "committed" } else { "aborted" };
        out.line(format!(
            "{verb} the open transaction of producer {} (epoch {}) at {}",
            it.producer_id,
            it.producer_epoch,
            places(&it.open_at)
        ))?;
    }
    for it in report.doubts.iter().take(TRANSACTIONS_SHOWN) {
        let (id, epoch, time) = (
            it.producer_id,
            it.producer_epoch,
            time::format(Timestamp(it.committed_ms)),
        );
        out.line(format!("may be incomplete: the transaction of producer {id} (epoch {epoch}) that committed at {time} with {}", places(&it.markers)))?;
    }
    if let Some(last) = report.doubts.get(TRANSACTIONS_SHOWN) {
        let (rest, time) = (
            report.doubts.len() - TRANSACTIONS_SHOWN,
            time::format(Timestamp(last.committed_ms)),
        );
        out.line(format!(
            "may be incomplete: {rest} more, which committed from {time} on"
        ))?;
    }
    match report.unsearched_before_ms {
        Some(ms) => out.line(format!(
            "may be incomplete: transactions before {}, because a partition was far behind",
            time::format(Timestamp(ms))
        )),
        None if report.doubts.is_empty() => out.line("no transaction is half visible"),
        None => Ok(()),
    }
}
