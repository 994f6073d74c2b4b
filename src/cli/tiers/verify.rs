//! `tiers verify`: whether a bucket holds what brokers and a restore rely on. It needs no cluster.

use super::Store;
use super::archive::{self, ArchivedPartition, Depth};
use crate::failure::Failure;
use crate::output::{Out, Table, counted, size};
use crate::time;
use clap::Args;
use millstream::metadata::check_topic_name;
use millstream::types::Timestamp;
use serde_json::{Value, json};

/// Checks manifests, sizes, indexes and CRCs, and finds gaps and orphans. It changes nothing, and exits with 1 for a
/// damaged segment or a gap.
#[derive(Args)]
pub(super) struct Verify {
    #[command(flatten)]
    store: Store,

    /// Check only manifests and sizes, instead of downloading everything.
    #[arg(long)]
    shallow: bool,
}

impl Verify {
    pub(super) fn run(self, topics: &[String], json: bool) -> Result<(), Failure> {
        let depth = if self.shallow {
            Depth::Manifests
        } else {
            Depth::Everything
        };
        let partitions = archive::read(&self.store.open()?, topics, depth)?;
        let mut out = Out::new(json);
        match json {
            true => out.document(
                &json!({ "partitions": partitions.iter().map(document).collect::<Value>() }),
            )?,
            false => show(&mut out, &partitions)?,
        }
        out.flush()?;
        let problems = partitions.iter().flat_map(ArchivedPartition::problems);
        match problems.count() {
            0 => Ok(()),
            count => Err(format!("{} in remote storage", counted(count, "problem")).into()),
        }
    }
}

fn bytes(partition: &ArchivedPartition) -> u64 {
    partition
        .intact
        .iter()
        .map(|segment| u64::from(segment.size))
        .sum()
}

/// The first offset, and the one after the last.
fn ends(partition: &ArchivedPartition) -> [Option<i64>; 2] {
    let runs = &partition.runs;
    [
        runs.first().map(|run| run.offsets.start.0),
        runs.last().map(|run| run.offsets.end.0),
    ]
}

/// The command that moves the log start offset past all damage and gaps.
fn give_up_command(partition: &ArchivedPartition) -> Option<String> {
    let (topic, index) = (&partition.topic, partition.id.index);
    // The name comes from a key, and the command will be pasted into a shell.
    check_topic_name(topic).ok()?;
    let before = partition.readable_from()?;
    let is_all_damage = partition.damaged.iter().all(|it| it.remedy.is_some());
    is_all_damage
        .then(|| format!("millstream topics delete-records {topic} -p {index} --before {before}"))
}

fn show(out: &mut Out, partitions: &[ArchivedPartition]) -> Result<(), Failure> {
    let table = Table::of(partitions)
        .column("TOPIC", |it| &it.topic)
        .column("ID", |it| it.id.topic)
        .column(">PARTITION", |it| it.id.index)
        .optional(">START", |it| ends(it)[0])
        .optional(">END", |it| ends(it)[1])
        .column(">SEGMENTS", |it| it.intact.len())
        .column(">BYTES", |it| size(bytes(it)))
        .column("STATE", |it| match it.problems().next() {
            Some(_) => "damaged",
            None => "ok",
        })
        .build();
    out.table(&table)?;
    for partition in partitions {
        for problem in partition.problems() {
            out.line(problem)?;
        }
        for remedy in partition.damaged.iter().filter_map(|it| it.remedy.as_ref()) {
            out.line(format!("To repair: {remedy}."))?;
        }
        if let Some(command) = give_up_command(partition) {
            out.line(format!(
                "As a last resort, if the topic's id is still {}, `{command}` gives up the unreadable \
                 records AND ALL OLDER ONES.",
                partition.id.topic
            ))?;
        }
        for orphan in &partition.orphans {
            let written = time::format(Timestamp(orphan.modified_ms));
            out.line(format!(
                "{}: an orphan without a manifest, written at {written}",
                orphan.name()
            ))?;
        }
    }
    Ok(())
}

fn document(partition: &ArchivedPartition) -> Value {
    let [start, end] = ends(partition);
    let damaged = partition
        .damaged
        .iter()
        .map(|it| json!({"segment": it.name, "problem": it.why, "remedy": it.remedy}));
    let gaps = partition
        .gaps()
        .map(|(first, last)| json!({"first": first, "last": last}));
    let orphans = partition
        .orphans
        .iter()
        .map(|it| json!({"segment": it.name(), "modified_ms": it.modified_ms}));
    json!({
        "topic": &*partition.topic,
        "topic_id": partition.id.topic.to_string(),
        "partition": partition.id.index.0,
        "start": start,
        "end": end,
        "segments": partition.intact.len(),
        "bytes": bytes(partition),
        "damaged": damaged.collect::<Value>(),
        "gaps": gaps.collect::<Value>(),
        "orphans": orphans.collect::<Value>(),
    })
}
