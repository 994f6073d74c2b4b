//! A replica that is to lead, but has lost records that the remote tier has, continues after them.
//!
//! An empty log that no other in-sync replica vouches for *waits* with its role until the store has been surveyed. So does a
//! replica that cannot rule out remote segments beyond its end (`check`), as after a restore from a backup. If there
//! are any, the log restarts after the newest, as a new follower's does. `shard/replication/archive.rs` does that.
//!
//! A log that is to skip the offsets of unplaced records waits too, and skips those that are left afterwards.
//!
//! The markers of transactions that are open at the archive's end are lost. As in a restore, a tail segment aborts those.

use super::survey::Occasion;
use super::{Copier, Failures, RETRY_US};
use crate::job::jobs;
use crate::log::{LogSeed, PendingSkip, empty_snapshot};
use crate::mail::Outbox;
use crate::metadata::restore::RESTORE_LEADER_EPOCH;
use crate::metadata::{self, NO_LEADER, Resource};
use crate::mutation::bug::Bug;
use crate::shard::data::{Activity, Leadership, Partition, PartitionSlot, Partitions, Turn};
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
            let why = format!(
                "{name} has leader epoch {epoch}, and the cluster's older metadata has only reached {}; each restart of \
                 this broker raises that",
                self.epoch
            );
            return Err(why.into());
        }
        let indexes = storage.fetch_indexes(newest, &storage.fetch_manifest(newest)?)?;
        let epochs =
            check_indexes(newest, &indexes).map_err(|why| format!("{}: {why}", newest.name()))?;
        let has_diverged = |last: LeaderEpoch| match epochs.epoch_of(self.log_end.plus(-1)) {
            Some(archived) => archived != last,
            // The archive starts after the log's end.
            None => epochs.entries().first().is_none_or(|it| it.epoch < last),
        };
        if self.last_epoch.is_some_and(has_diverged) {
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

/// Whether a replica that is to lead may have lost records of the remote tier, for all that the metadata tells.
pub(super) fn needs_comparison(
    partition: &Partition,
    assigned: &metadata::Partition,
    env: &ShardEnv,
) -> bool {
    if !partition.is_tiered() || partition.leadership.leads() || partition.store.is_offline() {
        return false;
    }
    // It is new, or a running leader has handed it over cleanly.
    let is_complete = env.image_offset.0 >= 0
        && match env.image.partition(partition.id.topic, partition.id.index) {
            None => partition.epoch == LeaderEpoch(0),
            Some((_, before)) => {
                ![NO_LEADER, assigned.leader].contains(&before.leader)
                    && before.leader_epoch.0.checked_add(1) == Some(assigned.leader_epoch.0)
                    && !assigned.recovering
            }
        };
    let settings = env.newest_image.config(&Resource::topic(&partition.topic));
    assigned.isr.len() <= 1
        && !is_complete
        && settings.is_none_or(|it| !it.contains_key(RESTORE_LEADER_EPOCH))
        && !Bug::ArchiveIgnored.is_planted()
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
        if log.pending_skip != PendingSkip::None {
            return true;
        }
        let task = self.tasks.get(&id);
        if let Some(gate) = task.and_then(|task| task.resumption.gate_in(partition.epoch)) {
            return gate == Gate::Closed;
        }
        log.log_start() == log.log_end() && needs_comparison(partition, assigned, env)
    }

    /// Whether the partition has waited for the remote tier in its leader epoch.
    pub(super) fn has_waited(&self, partition: &Partition) -> bool {
        let task = self.tasks.get(&partition.id);
        task.is_some_and(|task| task.resumption.gate_in(partition.epoch).is_some())
    }

    /// Has a sole replica wait if the remote tier reaches beyond its log. Returns whether that is so.
    pub(super) fn closes_gate(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        (slot, remote): (PartitionSlot, &RemoteSegments),
    ) -> bool {
        let partition = partitions.slot(slot);
        let (id, log) = (partition.id, partition.store.log());
        let is_behind = matches!(partition.leadership, Leadership::Alone)
            && partition.is_tiered()
            && !self.has_waited(partition)
            && log.log_start() < log.log_end()
            && !Bug::ArchiveIgnored.is_planted()
            && rebuild::segment_beyond(log, remote).is_some();
        if is_behind {
            if partition.is_at_rest() && !partition.has_waiters() {
                self.close_gate(partitions, now, slot);
            }
            self.schedule(id, now.monotonic_us + RETRY_US);
        }
        is_behind
    }

    /// Has a leader without appends in its store wait again. Returns false if its leader epoch is about to end.
    pub(super) fn close_gate(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        slot: PartitionSlot,
    ) -> bool {
        let (partition, env) = partitions.slot_with_env(slot);
        let (id, epoch) = (partition.id, partition.epoch);
        let assigned = env.newest_image.partition(id.topic, id.index);
        let Some((_, assigned)) = assigned.filter(|(_, it)| it.leader_epoch == epoch) else {
            return false;
        };
        self.task(id).resumption.gate = Some((epoch, Gate::Closed));
        let high_watermark = partition.store.log().high_watermark();
        partition.leadership = Leadership::Following { high_watermark };
        let role = Turn::Lead(Box::new(assigned.clone()));
        partition.state.set_pending_role(role);
        self.schedule(id, now.monotonic_us);
        true
    }

    /// For a partition that waits.
    pub(super) fn review_resumption(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        slot: PartitionSlot,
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
        // An unused one may have been lost together with the metadata topic.
        let is_used = log.epochs().latest().is_some();
        if !task.survey.covers(occasion) {
            let cannot_complete =
                is_store_down || task.survey.has_failed_in(epoch) || remote.is_none();
            // The metadata topic may have lost records together with the log.
            let lost_ends = partition.store.integrity().lost_ranges().map(|it| it.end);
            let is_short = lost_ends.max() > Some(log.log_end());
            if cannot_complete
                && is_used
                && !is_short
                && newest.is_none()
                && task.survey.shows_level(log, remote.as_deref())
            {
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
