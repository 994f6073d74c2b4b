//! `tiers restore`: topics from a bucket alone.
//!
//! A restored topic has a new id, and borrows the archive's objects, which it never changes or deletes. The steps are:
//!
//! 1. Create the topic closed to producers and without retention, with leader epochs above the archive's.
//! 2. Write a manifest for each borrowed segment, and a tail segment for each partition.
//! 3. Record them in `__remote_log_metadata`, the tail last. When a leader sees that, it starts its log after it.
//! 4. Wait for all replicas, and give the topic its final settings.
//!
//! Each step can be repeated, so the same command continues an interrupted restore.

use super::archive::{self, ArchivedPartition, Depth};
use super::{Store, in_parallel};
use crate::client::{At, Client, Connect, Deadline, To, TopicState, accepted, group_by, resource};
use crate::failure::{Failure, warn};
use crate::output::{self, Out, Table};
use crate::{produce, size};
use clap::Args;
use millstream::internal::{
    RESTORE_LEADER_EPOCH, SegmentRun, TailSegment, newest_segment, tail_segment,
};
use millstream::sorted::SortedMap;
use millstream::types::{LeaderEpoch, NodeId, TopicId, Uuid};
use millstream_client::admin::NewTopic;
use millstream_client::internal::{ConfigChange, Visibility};
use millstream_remote::{
    DeletionMark, METADATA_TOPIC, RemoteStorage, SegmentMetadata, SegmentState, encode_record,
    metadata_partition,
};
use serde_json::{Value, json};

/// The settings of a restored topic, unless the user gives others. The broker's retention could expire all of it at once.
const DEFAULTS: [(&str, &str); 4] = [
    ("remote.storage.enable", "true"),
    ("cleanup.policy", "delete"),
    ("retention.ms", "-1"),
    ("retention.bytes", "-1"),
];

/// Rejects every batch, which would take the offsets of the archive's records.
const CLOSED: (&str, &str) = ("max.message.bytes", "0");

/// Creates the topics of a bucket in a cluster that does not have them. It copies no records and never changes the
/// archive. Without --execute it only shows the plan; run it again if it was interrupted.
#[derive(Args)]
pub(super) struct Restore {
    #[command(flatten)]
    store: Store,

    /// Where a name has several topic ids in the bucket, take this one instead of the last to upload; repeatable.
    #[arg(long = "id", value_name = "TOPIC_ID", value_parser = topic_id, allow_hyphen_values = true)]
    ids: Vec<TopicId>,

    /// The least number of partitions. The bucket shows only those that have uploaded a segment.
    #[arg(long, value_name = "NUMBER", default_value_t = 1, value_parser = clap::value_parser!(i32).range(1..))]
    min_partitions: i32,

    /// The replication factor; by default default.replication.factor.
    #[arg(short, long, value_name = "NUMBER", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,

    /// A topic property; repeatable. Retention is unlimited unless it is set here.
    #[arg(short, long = "config", value_name = "key=value", value_parser = size::property)]
    configs: Vec<(String, String)>,

    /// Go ahead despite damaged segments: each partition gets the intact records after its last gap. This downloads
    /// and checks every record; without it, only manifests and sizes are checked.
    #[arg(long)]
    partial: bool,

    /// Restore the topics.
    #[arg(long)]
    execute: bool,
}

/// The restore of one topic.
struct Plan<'a> {
    name: &'a str,
    source: TopicId,
    partition_count: i32,
    /// The first leader epoch of the new topic. The tails have the one before.
    epoch: LeaderEpoch,
    partitions: Vec<(&'a SegmentRun, TailSegment)>,
    progress: Progress,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    Planned,
    Interrupted,
    Restored,
}

impl Restore {
    pub(super) fn run(self, connect: &Connect, topics: &[String]) -> Result<(), Failure> {
        let storage = self.store.open()?;
        let mut client = Client::new(connect);
        let existing = client.topics(None, false)?;
        let depth = match self.partial {
            true => Depth::Everything,
            false => Depth::Manifests,
        };
        let archive = archive::read(&storage, topics, depth)?;
        if let Some(id) = self
            .ids
            .iter()
            .find(|id| archive.iter().all(|it| it.id.topic != **id))
        {
            return Err(Failure::missing(format!(
                "remote storage has no such topic with the id {id}"
            )));
        }
        let mut plans = Vec::new();
        for partitions in archive.chunk_by(|a, b| a.topic == b.topic) {
            let topic = existing
                .iter()
                .find(|topic| *topic.name == *partitions[0].topic);
            plans.extend(self.plan(&mut client, &storage, partitions, topic)?);
        }
        if plans.is_empty() {
            return Err(Failure::missing("remote storage has no segment to restore"));
        }
        for plan in plans
            .iter_mut()
            .filter(|plan| self.execute && plan.progress != Progress::Restored)
        {
            self.execute(&mut client, &storage, plan)
                .map_err(|failure| {
                    Failure::new(format!(
                        "the restore of '{}' is unfinished: {failure}",
                        plan.name
                    ))
                    .advise("the same command continues it")
                })?;
            plan.progress = Progress::Restored;
        }
        show(&plans, depth, connect.json)
    }

    /// `partitions` are those of one name, and `existing` is the cluster's topic of that name.
    fn plan<'a>(
        &self,
        client: &mut Client,
        storage: &RemoteStorage,
        partitions: &'a [ArchivedPartition],
        existing: Option<&TopicState>,
    ) -> Result<Option<Plan<'a>>, Failure> {
        let name = &*partitions[0].topic;
        let is_existing = |partition: &ArchivedPartition| {
            existing.is_some_and(|topic| topic.id == partition.id.topic)
        };
        let incarnations = partitions.chunk_by(|a, b| a.id.topic == b.id.topic);
        let source = self.choose_source(incarnations.filter(|it| !is_existing(&it[0])));
        let exists = || {
            Failure::new(format!("topic '{name}' exists already"))
                .advise("name the topics to restore with --topic")
        };
        let Some(source) = source else {
            return existing.map_or(Ok(None), |_| Err(exists()));
        };
        // Its brokers purge the objects of a deleted topic, also after a restart or an outage of the store.
        let (source_id, mut was_here) = (source[0].id.topic, false);
        super::show::replay(client, source.iter().map(|it| it.id), |record| {
            was_here |= record.partition().topic == source_id;
        })?;
        if was_here {
            let what = format!(
                "topic '{name}' with the id {source_id} was deleted in this cluster, which is removing its objects"
            );
            return Err(Failure::new(what).advise("copy the objects to another bucket, and restore them into a cluster that uses that"));
        }
        let mut problems = source.iter().flat_map(ArchivedPartition::problems);
        if self.partial {
            problems.for_each(warn);
        } else if let Some(problem) = problems.next() {
            return Err(Failure::new(problem).advise("`millstream tiers verify` lists all damage, and --partial restores what follows it"));
        }
        let epochs = source
            .iter()
            .flat_map(|it| &it.intact)
            .flat_map(|it| &it.leader_epochs);
        let last_epoch = epochs.map(|(epoch, _)| epoch.0).max().unwrap_or(0);
        let tail_epoch = LeaderEpoch(last_epoch.saturating_add(1));
        let runs: Vec<_> = source
            .iter()
            .filter_map(|it| Some((it.runs.last()?, newest_segment(&it.intact)?)))
            .collect();
        let tails = in_parallel(&runs, |&(run, last)| {
            let indexes = storage.fetch_indexes(last, &storage.fetch_manifest(last)?)?;
            tail_segment(last, &indexes, run.offsets.start, tail_epoch)
                .map_err(|why| Failure::new(format!("{}: {why}", last.name())))
        })?;
        let mut plan = Plan {
            name,
            source: source_id,
            partition_count: source[source.len() - 1]
                .id
                .index
                .0
                .saturating_add(1)
                .max(self.min_partitions),
            epoch: LeaderEpoch(tail_epoch.0.saturating_add(1)),
            partitions: runs.into_iter().map(|(run, _)| run).zip(tails).collect(),
            progress: Progress::Planned,
        };
        if existing.is_none() {
            self.create(client, &plan, self.final_settings(), true)?;
            self.create(client, &plan, self.initial_settings(&plan), true)?;
            return Ok(Some(plan));
        }
        let written = || {
            partitions
                .iter()
                .filter(|it| is_existing(it))
                .flat_map(|it| &it.intact)
        };
        let settings = client.topic_settings(&[name], &[RESTORE_LEADER_EPOCH])?;
        plan.progress = match settings
            .get(name)
            .and_then(|it| it.get(RESTORE_LEADER_EPOCH))
        {
            None if written().any(|it| it.broker == SegmentMetadata::RESTORED_BY) => {
                self.warn_of_unapplied_settings(client, name)?;
                Progress::Restored
            }
            None => return Err(exists()),
            Some(epoch) if *epoch == plan.epoch.to_string() && plan.includes(written()) => {
                Progress::Interrupted
            }
            Some(_) => {
                let what = format!("the unfinished restore of '{name}' began with other segments");
                return Err(Failure::new(what).advise(
                    "delete the topic, which leaves the archive as it is, and start again",
                ));
            }
        };
        Ok(Some(plan))
    }

    /// A finished restore is not repeated, because its topic may be in use and have been changed since.
    fn warn_of_unapplied_settings(&self, client: &mut Client, name: &str) -> Result<(), Failure> {
        if self.configs.is_empty() {
            return Ok(());
        }
        let keys = Vec::from_iter(self.configs.iter().map(|(key, _)| key.as_str()));
        let current = client.topic_settings(&[name], &keys)?;
        for (key, value) in &self.configs {
            if current.get(name).and_then(|it| it.get(key)) != Some(value) {
                warn(format!(
                    "'{name}' is restored already, so {key} was not changed; use `millstream configs alter topic {name} --set {key}={value}`"
                ));
            }
        }
        Ok(())
    }

    /// Of the topics of one name, the one that the user names, or else the last to upload a segment.
    fn choose_source<'a>(
        &self,
        incarnations: impl Iterator<Item = &'a [ArchivedPartition]>,
    ) -> Option<&'a [ArchivedPartition]> {
        let ranked = incarnations.filter_map(|partitions| {
            let is_named = self.ids.contains(&partitions[0].id.topic);
            let segments = partitions.iter().flat_map(|it| &it.intact);
            let uploads = segments.filter(|it| it.broker != SegmentMetadata::RESTORED_BY);
            let last_upload = uploads.map(|it| it.event_timestamp).max();
            let is_damaged = partitions.iter().any(|it| !it.damaged.is_empty());
            // An earlier restore that has added nothing is no source: it may be unfinished.
            (is_named || last_upload.is_some() || is_damaged)
                .then_some(((is_named, last_upload), partitions))
        });
        let mut ranked: Vec<_> = ranked.collect();
        ranked.sort_by_key(|(rank, _)| *rank);
        let ((is_named, _), chosen) = ranked.pop()?;
        for (_, other) in ranked.iter().filter(|_| !is_named) {
            warn(format!(
                "remote storage also has a topic '{}' with the id {}; --id chooses it",
                other[0].topic, other[0].id.topic
            ));
        }
        Some(chosen)
    }

    fn final_settings(&self) -> SortedMap<String, String> {
        let defaults = DEFAULTS.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let mut settings: SortedMap<_, _> = defaults.into_iter().collect();
        settings.extend(self.configs.iter().cloned());
        settings
    }

    fn initial_settings(&self, plan: &Plan<'_>) -> SortedMap<String, String> {
        let epoch = plan.epoch.to_string();
        let settings = DEFAULTS
            .into_iter()
            .chain([CLOSED, (RESTORE_LEADER_EPOCH, &epoch)]);
        settings
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect()
    }

    fn create(
        &self,
        client: &mut Client,
        plan: &Plan<'_>,
        settings: SortedMap<String, String>,
        validate_only: bool,
    ) -> Result<(), Failure> {
        let topic = NewTopic {
            name: plan.name,
            partitions: plan.partition_count,
            replication_factor: self.replication_factor.unwrap_or(-1),
            configs: &Vec::from_iter(settings),
        };
        for (name, outcome) in client.create_topics(&[topic], &[], validate_only)? {
            accepted(outcome, &format!("topic '{name}'"))?;
        }
        Ok(())
    }

    fn execute(
        &self,
        client: &mut Client,
        storage: &RemoteStorage,
        plan: &Plan<'_>,
    ) -> Result<(), Failure> {
        if plan.progress == Progress::Planned {
            self.create(client, plan, self.initial_settings(plan), false)?;
        }
        let topic = await_topic(client, plan.name)?;
        // Without a mark, the new topic would condemn the part of its first segment that it does not restore.
        for (run, tail) in &plan.partitions {
            let (end, epoch) = (run.offsets.start, plan.epoch);
            if run.segments.first().is_some_and(|it| it.start_offset < end) {
                let mut partition = tail.metadata.partition;
                partition.topic = topic.id;
                storage.put_mark(plan.name, partition, DeletionMark::Deleted { end, epoch })?;
            }
        }
        let borrowed: Vec<_> = plan
            .partitions
            .iter()
            .flat_map(|(run, _)| &run.segments)
            .collect();
        let mut segments = in_parallel(&borrowed, |source| {
            Ok(storage.borrow_segment(source, &source.topic, topic.id)?)
        })?;
        segments.extend(in_parallel(&plan.partitions, |(_, tail)| {
            let mut segment = tail.metadata.clone();
            segment.partition.topic = topic.id;
            segment.id = tail_id(segment.id);
            segment.custom_metadata =
                storage.copy_segment(&segment, &mut &tail.log[..], &tail.indexes)?;
            Ok(segment)
        })?);

        // Brokers create it when they have a tiered replica.
        let metadata_topic = await_topic(client, METADATA_TOPIC)?;
        let count = metadata_topic.partitions.len() as i32;
        let records = segments.into_iter().flat_map(|segment| {
            let partition = metadata_partition(segment.partition, count).0;
            [SegmentState::CopyStarted, SegmentState::CopyFinished].map(|state| {
                (
                    partition,
                    encode_record(&SegmentMetadata {
                        state,
                        ..segment.clone()
                    }),
                )
            })
        });
        produce::write_values(Client::new(client.options()), metadata_topic, records)?;

        await_replicas(client, &topic, plan)?;
        let settings = self.final_settings();
        let removed = [CLOSED.0, RESTORE_LEADER_EPOCH]
            .into_iter()
            .filter(|name| !settings.contains_key(*name));
        let mut changes: Vec<_> = removed.map(|name| (name, ConfigChange::Delete)).collect();
        changes.extend(
            settings
                .iter()
                .map(|(name, value)| (name.as_str(), ConfigChange::Set(value))),
        );
        accepted(
            client.alter_configs(To::Any, resource::TOPIC, plan.name, &changes, false)?,
            "its settings",
        )?;
        await_open(client, plan.name)
    }
}

impl Plan<'_> {
    /// Whether this plan would write all of these segments too.
    fn includes<'a>(&self, mut written: impl Iterator<Item = &'a SegmentMetadata>) -> bool {
        let mut ids = Vec::new();
        for (run, tail) in &self.partitions {
            ids.extend(run.segments.iter().map(|segment| segment.id));
            ids.push(tail_id(tail.metadata.id));
        }
        ids.sort_unstable();
        written.all(|segment| ids.binary_search(&segment.id).is_ok())
    }
}

/// Derived from its predecessor's id, so that a repeated restore writes the same segment.
fn tail_id(last: Uuid) -> Uuid {
    Uuid::from_random(u128::from_be_bytes(last.0).wrapping_add(1).to_be_bytes())
}

fn topic_id(text: &str) -> Result<TopicId, &'static str> {
    Uuid::parse(text).ok_or("not a topic id of 22 characters")
}

fn await_topic(client: &mut Client, name: &str) -> Result<TopicState, Failure> {
    let deadline = Deadline::after(client.timeout());
    loop {
        let topic = client
            .topics(None, false)?
            .into_iter()
            .find(|topic| topic.name == name && topic.error.is_none());
        match topic {
            Some(topic) => return Ok(topic),
            None if deadline.back_off() => {}
            None => return Err(Failure::new(format!("topic '{name}' has not appeared"))),
        }
    }
}

/// Waits until every replica's log has reached the end of its tail, so that any of them can lead.
fn await_replicas(client: &mut Client, topic: &TopicState, plan: &Plan<'_>) -> Result<(), Failure> {
    let mut behind = SortedMap::new();
    for (_, tail) in &plan.partitions {
        let index = tail.metadata.partition.index.0;
        let partition = topic
            .get(index)
            .ok_or_else(|| format!("the topic has no partition {index}"))?;
        behind.extend(
            partition
                .replicas
                .iter()
                .map(|&node| ((NodeId(node), index), tail.metadata.end_offset)),
        );
    }
    let mut deadline = Deadline::after(client.timeout());
    loop {
        let before = behind.len();
        for (node, wanted) in group_by(
            behind
                .keys()
                .map(|&(node, index)| (node, (plan.name, index, At::Latest))),
        ) {
            // A broker that cannot be reached stays behind.
            let ends = client.list_offsets(To::Node(node), &wanted, Visibility::OwnLog, 0);
            for ((_, index), end) in ends.unwrap_or_default() {
                if end.ok().and_then(|end| end.offset) > behind.get(&(node, index)).copied() {
                    behind.remove(&(node, index));
                }
            }
        }
        let Some(&(node, index)) = behind.keys().next() else {
            return Ok(());
        };
        if behind.len() < before {
            deadline = Deadline::after(client.timeout());
        }
        if !deadline.back_off() {
            return Err(Failure::new(format!(
                "broker {node} has not started partition {index} after the archive; see its log"
            )));
        }
    }
}

/// Waits until all brokers accept producers.
fn await_open(client: &mut Client, name: &str) -> Result<(), Failure> {
    let deadline = Deadline::after(client.timeout());
    for node in client.brokers()? {
        deadline.retry(
            || {
                client.config_values(
                    To::Node(node),
                    resource::TOPIC,
                    &[name],
                    &[RESTORE_LEADER_EPOCH],
                )
            },
            |topics| {
                topics
                    .iter()
                    .any(|(_, settings)| !settings.value.is_empty())
            },
        )?;
    }
    Ok(())
}

fn show(plans: &[Plan<'_>], depth: Depth, json: bool) -> Result<(), Failure> {
    let mut table = Table::new(&[
        "TOPIC",
        "FROM ID",
        ">PARTITIONS",
        ">OFFSETS",
        ">SEGMENTS",
        ">BYTES",
        ">ABORTED",
        "STATE",
    ]);
    let mut documents = Vec::new();
    for plan in plans {
        let runs = || plan.partitions.iter().map(|(run, _)| run);
        let offsets = runs()
            .map(|run| run.offsets.end.0 - run.offsets.start.0)
            .fold(0, i64::saturating_add);
        let segments = || runs().flat_map(|run| &run.segments);
        let bytes: u64 = segments().map(|segment| u64::from(segment.size)).sum();
        let aborted: usize = plan.partitions.iter().map(|(_, tail)| tail.aborted).sum();
        let state = match plan.progress {
            Progress::Planned => "planned",
            Progress::Interrupted => "interrupted",
            Progress::Restored => "restored",
        };
        table.row([
            plan.name.to_owned(),
            plan.source.to_string(),
            plan.partition_count.to_string(),
            offsets.to_string(),
            segments().count().to_string(),
            output::size(bytes),
            aborted.to_string(),
            state.to_owned(),
        ]);
        let archived = plan.partitions.iter().map(|(run, tail)| {
            json!({"partition": tail.metadata.partition.index.0, "start": run.offsets.start.0, "end": run.offsets.end.0})
        });
        documents.push(json!({
            "topic": plan.name,
            "source_id": plan.source.to_string(),
            "partition_count": plan.partition_count,
            "partitions": archived.collect::<Value>(),
            "segments": segments().count(),
            "bytes": bytes,
            "aborted_transactions": aborted,
            "state": state,
            "records_checked": depth == Depth::Everything,
        }));
    }
    let mut out = Out::new(json);
    if json {
        out.document(&json!({ "topics": documents }))?;
    } else {
        out.table(&table)?;
        if depth == Depth::Manifests {
            out.line("Only manifests and sizes were checked; `millstream tiers verify` checks the records.")?;
        }
        if plans.iter().any(|plan| plan.progress != Progress::Restored) {
            out.line("Nothing was changed; --execute restores these topics.")?;
        }
    }
    out.flush()
}
