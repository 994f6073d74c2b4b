//! A replica that is to lead, but has lost records that the remote tier has, continues after them.
//!
//! An empty log that no other in-sync replica vouches for *waits* with its role until the store has been surveyed. So does a
//! sole replica from the moment that it finds remote segments beyond its end, as after a restore from a backup. If there
//! are any, the log restarts after the newest, as a new follower's does. `shard/replication/archive.rs` does that.
//!
//! The markers of transactions that are open at the archive's end are lost. As in a restore, a tail segment aborts those.

use super::survey::Occasion;
use super::{Copier, Failures, RETRY_US};
use crate::job::jobs;
use crate::log::{LogSeed, empty_snapshot};
use crate::mail::Outbox;
use crate::metadata::Resource;
use crate::metadata::restore::RESTORE_LEADER_EPOCH;
use crate::mutation::bug::Bug;
use crate::shard::data::{Activity, Leadership, Partition, Partitions, Turn};
use crate::shard::tiers::Tiers;
use crate::shard_env::ShardEnv;
use crate::tiers::{RemoteSegments, check_indexes, rebuild, tail_segment};
use crate::types::{LeaderEpoch, NodeId, Now, Offset, PartitionId, Uuid};
use millstream_remote::{DeletionMark, RemoteStorage, SegmentMetadata, SegmentState};
use std::error::Error;
use std::sync::Arc;

/// Whether one partition may lead.
#[derive(Default)]
pub(super) struct Resumption {
    pub(super) failures: Failures,
    /// The leader epoch in which it waits, or has been cleared.
    gate: Option<(LeaderEpoch, Gate)>,
    is_running: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Gate {
    Closed,
    Open,
}

/// What a waiting replica does next.
#[derive(Debug)]
pub(crate) enum Resume {
    Lead,
    Restart(Box<LogSeed>),
}

/// A waiting replica and the remote segments beyond its log.
#[derive(Debug)]
pub(crate) struct Shortfall {
    topic: Arc<str>,
    id: PartitionId,
    broker: NodeId,
    epoch: LeaderEpoch,
    /// No record before it is in the log or in the remote tier.
    log_start: Offset,
    log_end: Offset,
    /// The leader epoch of the log's last record, if it has one.
    last_epoch: Option<LeaderEpoch>,
    newest: Option<Arc<SegmentMetadata>>,
    tail_id: Uuid,
}

jobs! {
    /// `None` if it has uploaded a tail segment, which the next survey finds.
    PlanResumption(_disk, storage: RemoteStorage, shortfall: Shortfall) in RemoteRead -> Result<Option<Resume>, String> {
        shortfall.plan(&storage).map_err(|error| error.to_string())
    }
}

impl Shortfall {
    fn plan(&self, storage: &RemoteStorage) -> Result<Option<Resume>, Box<dyn Error>> {
        let marks = storage.list_marks(&self.topic, self.id)?;
        let Some(newest) = &self.newest else {
            return self.after_deleted(DeletionMark::deleted_end(&marks, std::iter::empty()));
        };
        if let Some(epoch) = rebuild::last_epoch(newest).filter(|epoch| *epoch > self.epoch) {
            let name = newest.name();
            return Err(format!("{name} has leader epoch {epoch}, which has not begun").into());
        }
        let indexes = storage.fetch_indexes(newest, &storage.fetch_manifest(newest)?)?;
        let epochs =
            check_indexes(newest, &indexes).map_err(|why| format!("{}: {why}", newest.name()))?;
        if self.last_epoch.is_some() && self.last_epoch != epochs.epoch_of(self.log_end.plus(-1)) {
            return Ok(Some(Resume::Lead));
        }
        let entries = epochs.entries().iter().map(|it| (it.epoch, it.start));
        let deleted_end = DeletionMark::deleted_end(&marks, entries);
        if deleted_end > newest.end_offset {
            return self.after_deleted(deleted_end);
        }
        let first = epochs.entries().first().map_or(deleted_end, |it| it.start);
        let log_start = self.log_start.max(first).max(deleted_end);
        let mut tail = tail_segment(newest, &indexes, log_start, self.epoch)?;
        if tail.aborted > 0 {
            (tail.metadata.id, tail.metadata.broker) = (self.tail_id, self.broker);
            storage.copy_segment(&tail.metadata, &mut &tail.log[..], &tail.indexes)?;
            return Ok(None);
        }
        let (epochs, snapshot) = (&indexes.leader_epoch, &indexes.producer_snapshot);
        let seed = LogSeed::new(log_start, newest.end_offset.plus(1), epochs, snapshot)?;
        Ok(Some(Resume::Restart(Box::new(seed))))
    }

    /// A user has deleted all records of the remote tier. Their offsets are not used again either.
    fn after_deleted(&self, end: Offset) -> Result<Option<Resume>, Box<dyn Error>> {
        if end <= self.log_end {
            return Ok(Some(Resume::Lead));
        }
        let seed = LogSeed::new(end, end, b"", &empty_snapshot())?;
        Ok(Some(Resume::Restart(Box::new(seed))))
    }
}

impl Resumption {
    fn gate_in(&self, epoch: LeaderEpoch) -> Option<Gate> {
        let (then, gate) = self.gate?;
        (then == epoch).then_some(gate)
    }
}

impl Copier {
    /// Whether the partition is to lead, and has to wait with that.
    pub(crate) fn awaits_archive(&self, partition: &Partition, env: &ShardEnv) -> bool {
        let Some(Turn::Lead(assigned)) = partition.state.pending_role() else {
            return false;
        };
        if !partition.is_tiered() || partition.leadership.leads() || partition.store.is_offline() {
            return false;
        }
        let (id, log) = (partition.id, partition.store.log());
        let task = self.tasks.get(&id);
        if let Some(gate) = task.and_then(|task| task.resumption.gate_in(partition.epoch)) {
            return gate == Gate::Closed;
        }
        let is_new = partition.epoch == LeaderEpoch(0)
            && env.image_offset.0 >= 0
            && env.image.partition(id.topic, id.index).is_none();
        let settings = env.newest_image.config(&Resource::topic(&partition.topic));
        log.log_start() == log.log_end()
            && assigned.isr.len() <= 1
            && !is_new
            && settings.is_none_or(|it| !it.contains_key(RESTORE_LEADER_EPOCH))
            && !Bug::ArchiveIgnored.is_planted()
    }

    /// Has a sole replica wait if the remote tier reaches beyond its log. Returns whether that is so.
    pub(super) fn closes_gate(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        (slot, remote): (u32, &RemoteSegments),
    ) -> bool {
        let (partition, env) = partitions.slot_with_env(slot);
        let (id, epoch, log) = (partition.id, partition.epoch, partition.store.log());
        let resumption = &mut self.task(id).resumption;
        let is_behind = matches!(partition.leadership, Leadership::Alone)
            && partition.is_tiered()
            && resumption.gate_in(epoch).is_none()
            && log.log_start() < log.log_end()
            && !Bug::ArchiveIgnored.is_planted()
            && rebuild::segment_beyond(log, remote).is_some();
        let assigned = env.newest_image.partition(id.topic, id.index);
        let Some((_, assigned)) = assigned.filter(|(_, it)| is_behind && it.leader_epoch == epoch)
        else {
            return false;
        };
        if partition.is_at_rest() && !partition.has_waiters() {
            resumption.gate = Some((epoch, Gate::Closed));
            let high_watermark = log.high_watermark();
            partition.leadership = Leadership::Following { high_watermark };
            let role = Turn::Lead(Box::new(assigned.clone()));
            partition.state.set_pending_role(role);
        }
        self.schedule(id, now.monotonic_us + RETRY_US);
        true
    }

    /// For a partition that waits.
    pub(super) fn review_resumption(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        slot: u32,
        out: &mut Outbox,
    ) {
        let (partition, env) = partitions.slot_with_env(slot);
        let (id, epoch, log) = (partition.id, partition.epoch, partition.store.log());
        let is_store_down = self.outage.is_evident(now.monotonic_us);
        let task = self.task(id);
        task.resumption.gate = Some((epoch, Gate::Closed));
        if task.resumption.is_running {
            return;
        }
        if !partition.may_begin(Activity::RoleChange) {
            return self.schedule(id, now.monotonic_us + RETRY_US);
        }
        let remote = env.remote_segments(id).cloned();
        let remote = remote.filter(|it| it.is_current_in(epoch));
        let occasion = Occasion {
            epoch,
            gaps: remote.as_ref().map_or(0, |it| it.gap_count()),
            is_resuming: true,
        };
        let newest = remote
            .as_ref()
            .and_then(|it| rebuild::segment_beyond(log, it));
        // For a log that has been in use before, either the store or the index is enough to show that it lacks nothing.
        let is_used = log.epochs().latest().is_some();
        let is_replicated =
            matches!(partition.state.pending_role(), Some(Turn::Lead(it)) if it.replicas.len() > 1);
        if !task.survey.covers(occasion) {
            let has_failed =
                task.survey.was_attempted_in(epoch) && task.survey.failures.last.is_some();
            let is_level = remote.is_some_and(|it| !it.has_gaps())
                && newest.is_none()
                && !task.survey.has_unrecorded;
            if (has_failed || is_store_down) && is_level && (is_used || is_replicated) {
                return self.resume(id, epoch, Resume::Lead);
            }
            return self.survey(partitions, now, id, occasion, out);
        }
        if newest.is_none() && is_used && (remote.is_some() || task.survey.is_store_empty) {
            return self.resume(id, epoch, Resume::Lead);
        }
        let Some(remote) = remote else {
            return;
        };
        let backoff = task.resumption.failures.backoff;
        if let Some(until_us) = backoff.pending(now.monotonic_us) {
            return self.schedule(id, until_us);
        }
        task.resumption.is_running = true;
        let oldest = remote
            .iter()
            .find(|it| it.state == SegmentState::CopyFinished);
        let last_epoch = log.epochs().epoch_of(log.log_end().plus(-1));
        let shortfall = Shortfall {
            topic: partition.topic.clone(),
            id,
            broker: env.config.node_id,
            epoch,
            log_start: oldest.map_or(log.log_start(), |it| it.start_offset.max(log.log_start())),
            log_end: log.log_end(),
            last_epoch: last_epoch.filter(|_| log.log_start() < log.log_end()),
            newest,
            tail_id: Uuid::from_random(env.random.bytes()),
        };
        let storage = env.remote_storage.clone().expect("the partition is tiered");
        env.submit(
            PlanResumption { storage, shortfall },
            out,
            move |tiers: &mut Tiers, partitions: &mut Partitions, now, plan, _| {
                let env = partitions.env_mut();
                tiers.copier.planned(env, now, (id, epoch), plan);
            },
        );
    }

    fn planned(
        &mut self,
        env: &mut ShardEnv,
        now: Now,
        (id, epoch): (PartitionId, LeaderEpoch),
        plan: Result<Option<Resume>, String>,
    ) {
        let settings = self.settings();
        let Some(task) = self.tasks.get_mut(&id) else {
            return;
        };
        task.resumption.is_running = false;
        match plan {
            Ok(Some(resume)) => self.resume(id, epoch, resume),
            Ok(None) => task.survey.invalidate(),
            Err(why) => {
                let (topic, index) = (&task.topic, id.index);
                let message =
                    format!("failed to continue {topic}-{index} after its remote segments: {why}");
                task.resumption.failures.note(env, now, &settings, message);
            }
        }
        self.schedule(id, now.monotonic_us + RETRY_US);
    }

    fn resume(&mut self, id: PartitionId, epoch: LeaderEpoch, resume: Resume) {
        let resumption = &mut self.task(id).resumption;
        if resumption.gate_in(epoch) != Some(Gate::Closed) {
            return;
        }
        resumption.failures = Failures::default();
        if matches!(resume, Resume::Lead) {
            resumption.gate = Some((epoch, Gate::Open));
            self.schedule(id, 0);
        }
        self.resumable.push_back((id, epoch, resume));
    }

    #[inline]
    pub(crate) fn has_resumable(&self) -> bool {
        !self.resumable.is_empty()
    }

    /// The next partition that has waited in that leader epoch.
    pub(crate) fn pop_resumable(&mut self) -> Option<(PartitionId, LeaderEpoch, Resume)> {
        self.resumable.pop_front()
    }
}
