//! The write path of tiered storage: a task for each tiered partition, in which its leader copies and deletes remote
//! segments. The decisions are in `tiers::copy` and `tiers::expiry`; local segments are deleted by `upkeep::retention`.
//!
//! A task is reviewed when its log or its index changes, and every `remote.log.manager.task.interval.ms`. It has at most one
//! upload and one batch of deletions in flight. These outlive leadership, and even the partition, so every continuation
//! checks again what it relies on.

mod check;
mod deletion;
mod marks;
mod purge;
mod report;
mod resume;
mod survey;
mod upload;

pub(crate) use purge::PurgeJobs;
pub(crate) use resume::Resume;

use crate::config::{TieringSettings, TopicConfig, TopicTiering};
use crate::mail::Outbox;
use crate::metadata::Image;
use crate::metrics::RemoteWriteCounters;
use crate::shard::data::{Activity, Partition, Partitions};
use crate::shard_env::ShardEnv;
use crate::sorted::{SortedMap, SortedSet};
use crate::tiers::pacing::{Backoff, TransferPacer};
use crate::tiers::{RemoteSegments, copy, epochs};
use crate::types::{LeaderEpoch, Now, Offset, PartitionId, TopicId};
use check::Checks;
use deletion::Deletions;
use marks::Marks;
use millstream_remote::{SegmentMetadata, SegmentState};
use purge::Purges;
use resume::Resumption;
use std::collections::VecDeque;
use std::sync::Arc;
use survey::{Outage, Survey};
use upload::Uploads;

/// How soon a task is reviewed again that waits for its own log, in microseconds.
const RETRY_US: u64 = 200_000;
/// Tasks reviewed before connections get their turn.
const REVIEWS_PER_TURN: usize = 64;
/// A put that has timed out is assumed to complete within so many task intervals, or never.
const LATE_PUT_INTERVALS: u64 = 20;

#[derive(Default)]
pub(crate) struct Copier {
    tasks: SortedMap<PartitionId, Task>,
    /// The tasks to review before the next round.
    timers: SortedSet<(u64, PartitionId)>,
    /// When all tasks are reviewed next.
    round_us: Option<u64>,
    /// The earliest of all deadlines.
    due_us: Option<u64>,
    /// The image and the settings of the last synchronisation.
    applied: Option<(Arc<Image>, TieringSettings)>,
    upload_slots: Slots,
    deletion_slots: Slots,
    pub(crate) pacer: TransferPacer,
    purges: Purges,
    outage: Outage,
    checks: Checks,
    /// What partitions are to do that have waited for the remote tier in that leader epoch.
    resumable: VecDeque<(PartitionId, LeaderEpoch, Resume)>,
    counters: RemoteWriteCounters,
}

struct Task {
    topic: Arc<str>,
    log_dir: usize,
    /// What it was last reviewed under.
    basis: (LeaderEpoch, Arc<TopicConfig>, Arc<TopicTiering>),
    is_leader: bool,
    sealed_end: Offset,
    due_us: Option<u64>,
    /// The last index of a partition that is no longer followed.
    last_index: Option<Arc<RemoteSegments>>,
    uploads: Uploads,
    deletions: Deletions,
    survey: Survey,
    marks: Marks,
    resumption: Resumption,
    /// The next review also does what is done once in each task interval.
    is_round_due: bool,
}

/// The failures in a row of one kind of work.
#[derive(Default)]
struct Failures {
    backoff: Backoff,
    last: Option<String>,
}

/// Limits the jobs of one kind (surveys count as deletions) that a shard has in flight. Tasks get their turns in order.
#[derive(Default)]
struct Slots {
    used: usize,
    max: usize,
    /// No slot is free until the quota admits the first task in the queue.
    throttled_until_us: Option<u64>,
    queue: VecDeque<PartitionId>,
    queued: SortedSet<PartitionId>,
}

impl Copier {
    #[inline]
    pub(super) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    pub(crate) fn is_uploading(&self, id: PartitionId) -> bool {
        self.tasks
            .get(&id)
            .is_some_and(|task| task.uploads.current_id().is_some())
    }

    /// The partition leaves for another shard, which uploads the segment again.
    pub(crate) fn cancel_upload(&self, id: PartitionId) {
        if let Some(task) = self.tasks.get(&id) {
            task.uploads.cancel();
        }
    }

    pub(super) fn handle_timeout(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        out: &mut Outbox,
    ) {
        let now_us = now.monotonic_us;
        if self.due_us.is_none_or(|due_us| due_us > now_us) {
            return;
        }
        self.review_checks(partitions, now, out);
        if partitions.env().is_stopping() {
            self.tasks.values().for_each(|task| task.uploads.cancel());
            self.due_us = self.checks.due_us;
            return;
        }
        if self.round_us.is_some_and(|round_us| round_us <= now_us) {
            self.round_us = None;
            self.synchronize(partitions, now, true, out);
        }
        let throttle = &mut self.upload_slots.throttled_until_us;
        if throttle.take_if(|until_us| *until_us <= now_us).is_some() {
            self.offer(partitions, now, |copier| &mut copier.upload_slots, out);
        }
        for _ in 0..REVIEWS_PER_TURN {
            let Some(&(due_us, id)) = self.timers.first().filter(|(due_us, _)| *due_us <= now_us)
            else {
                break;
            };
            self.timers.remove(&(due_us, id));
            if let Some(task) = self.tasks.get_mut(&id) {
                task.due_us = None;
            }
            self.review(partitions, now, id, out);
        }
        self.advance_purges(partitions.env_mut(), now, out);
        let first_us = self.timers.first().map(|(due_us, _)| *due_us);
        self.due_us = [
            first_us,
            self.round_us,
            self.checks.due_us,
            self.upload_slots.throttled_until_us,
            self.purges.poll_timeout(),
        ]
        .into_iter()
        .flatten()
        .min();
    }

    pub(super) fn on_image(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        departing: &[TopicId],
        out: &mut Outbox,
    ) {
        if !partitions.env().is_stopping() {
            self.purge_for_replicas(partitions.env_mut(), now, departing, out);
            self.synchronize(partitions, now, false, out);
        }
    }

    /// More of a tiered log is durable, which matters if that completes a segment.
    pub(crate) fn on_durable(&mut self, partition: &Partition, now: Now) {
        let store = &partition.store;
        let sealed_end = store.sealed_end().min(store.log().active_segment().base);
        if let Some(task) = self.tasks.get_mut(&partition.id)
            && std::mem::replace(&mut task.sealed_end, sealed_end) != sealed_end
        {
            self.schedule(partition.id, now.monotonic_us);
        }
    }

    pub(crate) fn on_segments_changed(
        &mut self,
        partitions: &Partitions,
        now: Now,
        id: PartitionId,
    ) {
        if let Some(partition) = partitions.by_id(id).filter(|_| self.applied.is_some()) {
            self.track(partition);
            self.schedule(id, now.monotonic_us);
        }
    }

    pub(super) fn on_unfollowed(&mut self, id: PartitionId, last: Arc<RemoteSegments>) {
        if let Some(task) = self.tasks.get_mut(&id) {
            task.last_index = Some(last);
        }
    }

    /// Gives each tiered partition a task, and ends the tasks of others. A round reviews all of them.
    fn synchronize(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        is_round: bool,
        out: &mut Outbox,
    ) {
        let (image, settings) = (
            partitions.env().image.clone(),
            partitions.env().config.tiering(),
        );
        let before = self.applied.replace((image.clone(), settings));
        if before.is_none() {
            self.find_purges(partitions.env_mut(), out);
        }
        self.purges.cancel_recovered(partitions.env_mut(), out);
        self.upload_slots.max = settings.copier_threads.max(1);
        self.deletion_slots.max = settings.expiration_threads.max(1);
        let quota_has_changed = before
            .as_ref()
            .is_some_and(|(_, old)| old.copy_bytes_per_second != settings.copy_bytes_per_second);
        if quota_has_changed && let Some(until_us) = &mut self.upload_slots.throttled_until_us {
            *until_us = now.monotonic_us;
            self.note_deadline(now.monotonic_us);
        }
        for (_, partition) in partitions.listed() {
            let id = partition.id;
            if (self.track(partition) || is_round)
                && let Some(task) = self.tasks.get_mut(&id)
            {
                task.is_round_due = true;
                self.schedule(id, now.monotonic_us);
            }
        }

        let is_untiered =
            |id: &PartitionId| partitions.by_id(*id).is_none_or(|it| it.tiering.is_none());
        let ended: Vec<PartitionId> = self.tasks.keys().copied().filter(is_untiered).collect();
        for id in ended {
            let env = partitions.env_mut();
            let is_known = image.topic_by_id(id.topic).is_some();
            let is_gone = env.newest_image.topic_by_id(id.topic).is_none();
            if is_gone && is_known {
                continue;
            }
            let task = self.tasks.remove(&id).expect("just listed");
            task.uploads.cancel();
            if let Some(mark) = task.marks.unwritten {
                env.end_marking_deletion(id, mark);
            }
            // As for local logs, only a metadata record deletes: a topic may be missing from a snapshot by mistake.
            if is_gone
                && before
                    .as_ref()
                    .is_some_and(|(old, _)| image.shares_lineage_with(old))
            {
                self.purge_replica(env, now, id, task, out);
            }
        }

        let next_us = now.monotonic_us.saturating_add(self.interval_us());
        let round_us = self
            .round_us
            .map_or(next_us, |round_us| round_us.min(next_us));
        self.round_us = Some(round_us);
        self.note_deadline(round_us);
    }

    /// Returns whether the partition is tiered, and is new or has another leader epoch or other settings.
    fn track(&mut self, partition: &Partition) -> bool {
        let Some(tiering) = &partition.tiering else {
            return false;
        };
        let basis = (partition.epoch, partition.config.clone(), tiering.clone());
        if let Some(task) = self.tasks.get_mut(&partition.id) {
            let (epoch, config, old) = std::mem::replace(&mut task.basis, basis);
            return epoch != partition.epoch
                || !Arc::ptr_eq(&config, &partition.config)
                || old != *tiering;
        }
        // A log that leads from offset 0 has nothing in the store that this broker does not know of.
        let is_new = partition.leadership.leads() && partition.store.log().log_end() == Offset(0);
        let new_in = is_new.then_some(partition.epoch);
        let task = Task {
            topic: partition.topic.clone(),
            log_dir: partition.log_dir,
            basis,
            is_leader: partition.leadership.leads(),
            sealed_end: Offset::UNKNOWN,
            due_us: None,
            last_index: None,
            uploads: Uploads::default(),
            deletions: Deletions::default(),
            survey: Survey::new(new_in),
            marks: Marks::new(new_in),
            resumption: Resumption::default(),
            is_round_due: true,
        };
        self.tasks.insert(partition.id, task);
        true
    }

    fn review(&mut self, partitions: &mut Partitions, now: Now, id: PartitionId, out: &mut Outbox) {
        let (Some(slot), Some(task)) = (partitions.slot_of(id), self.tasks.get_mut(&id)) else {
            return;
        };
        let (partition, env) = partitions.slot_with_env(slot);
        let Some(tiering) = partition.tiering.as_deref().copied() else {
            return;
        };
        (task.is_leader, task.log_dir) = (partition.leadership.leads(), partition.log_dir);
        if !task.is_leader || !tiering.is_enabled {
            task.uploads.resign();
        }
        if !task.is_leader {
            task.deletions.failures = Failures::default();
            task.marks.condemned = None;
        }
        if partition.store.is_offline() || env.is_stopping() {
            return;
        }
        self.review_unwritten_mark(partitions, now, slot, out);
        let (partition, env) = partitions.slot_with_env(slot);
        if self.awaits_archive(partition, env) {
            return self.review_resumption(partitions, now, slot, out);
        }
        self.task(id).resumption.failures = Failures::default();
        if !partition.may_begin(Activity::Tiering) {
            return self.schedule(id, now.monotonic_us + RETRY_US);
        }
        let remote = env
            .remote_segments(id)
            .filter(|it| it.is_current_in(partition.epoch));
        let Some(remote) = remote.cloned() else {
            return;
        };
        if tiering.is_enabled {
            if let Some(epochs) = epochs::corrected_epochs(partition.store.log(), &remote) {
                partition.store.correct_epochs(epochs, &mut out.operations);
            }
            let lost = copy::lost_epochs(partition.store.log(), &remote);
            if !lost.is_empty() {
                partition.store.restore_epochs(&lost, &mut out.operations);
            }
        }
        // An empty log may be about to be restored from the remote tier.
        let is_active = partition.leadership.leads() && partition.store.log().log_end().0 > 0;
        let (epoch, subject) = (partition.epoch, (slot, &*remote));
        let is_round = std::mem::take(&mut self.task(id).is_round_due);
        if is_active && self.closes_gate(partitions, now, subject) {
            return;
        }
        if is_active && is_round && tiering.is_enabled {
            let is_index_complete = self.task(id).survey.is_complete_in(epoch);
            deletion::apply_retention(partitions, now, subject, is_index_complete, out);
        }
        self.review_survey(partitions, now, subject, is_round, out);
        if tiering.is_enabled && tiering.is_reclaiming {
            self.review_reclaim(partitions, now, subject, out);
        }
        if !is_active {
            return;
        }
        self.review_condemned(partitions, now, subject, is_round, out);
        self.review_deletions(partitions, now, slot, &remote, out);
        if !tiering.is_enabled || tiering.is_copy_disabled {
            self.task(id).uploads.failures = Failures::default();
        } else if self.task(id).survey.was_attempted_in(epoch) {
            self.review_uploads(partitions, now, slot, (&*remote, tiering), out);
        }
    }

    /// The task of a partition that is being reviewed.
    fn task(&mut self, id: PartitionId) -> &mut Task {
        self.tasks.get_mut(&id).expect("it is being reviewed")
    }

    /// Has a task reviewed by then.
    fn schedule(&mut self, id: PartitionId, due_us: u64) {
        let Some(task) = self.tasks.get_mut(&id) else {
            return;
        };
        if task.due_us.is_none_or(|old_us| due_us < old_us) {
            if let Some(old_us) = task.due_us.replace(due_us) {
                self.timers.remove(&(old_us, id));
            }
            self.timers.insert((due_us, id));
            self.note_deadline(due_us);
        }
    }

    fn note_deadline(&mut self, due_us: u64) {
        self.due_us = Some(self.due_us.map_or(due_us, |old_us| old_us.min(due_us)));
    }

    /// Frees a slot, and offers it to the tasks that wait.
    fn release(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        slots: fn(&mut Copier) -> &mut Slots,
        out: &mut Outbox,
    ) {
        slots(self).used -= 1;
        self.offer(partitions, now, slots, out);
    }

    /// Reviews the tasks that wait, in order, while a slot is free.
    fn offer(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        slots: fn(&mut Copier) -> &mut Slots,
        out: &mut Outbox,
    ) {
        while slots(self).is_free()
            && let Some(id) = slots(self).queue.pop_front()
        {
            slots(self).queued.remove(&id);
            self.review(partitions, now, id, out);
        }
    }

    fn settings(&self) -> TieringSettings {
        self.applied.as_ref().expect("tasks begin with an image").1
    }

    fn interval_us(&self) -> u64 {
        self.settings().task_interval_ms.max(1).saturating_mul(1000)
    }

    fn late_put_us(&self) -> u64 {
        self.interval_us().saturating_mul(LATE_PUT_INTERVALS)
    }
}

impl Failures {
    /// Begins a pause. Only the first failure in a row is logged.
    fn note(&mut self, env: &mut ShardEnv, now: Now, settings: &TieringSettings, message: String) {
        if self.last.is_none() {
            warn!("{message}; retrying");
        }
        self.last = Some(message);
        let draw = env.random.draw() as f64 / u64::MAX as f64;
        let factor = 1.0 + settings.retry_jitter * (2.0 * draw - 1.0);
        let (first_ms, max_ms) = (settings.retry_backoff_ms, settings.retry_backoff_ms_max);
        self.backoff
            .pause(now.monotonic_us, first_ms, max_ms, factor);
    }
}

impl Slots {
    fn is_free(&self) -> bool {
        self.used < self.max && self.throttled_until_us.is_none()
    }

    /// Whether a slot is free. If not, the task is reviewed when its turn has come.
    fn is_free_for(&mut self, id: PartitionId) -> bool {
        let is_free = self.is_free();
        if !is_free && self.queued.insert(id) {
            self.queue.push_back(id);
        }
        is_free
    }

    /// The task whose turn it is has to wait for the quota, and keeps its turn.
    fn throttle(&mut self, id: PartitionId, until_us: u64) {
        self.throttled_until_us = Some(until_us);
        self.queue_first(id);
    }

    /// The task has the next turn, unless it is waiting already.
    fn queue_first(&mut self, id: PartitionId) {
        if self.queued.insert(id) {
            self.queue.push_front(id);
        }
    }
}

/// A segment as this broker records it in its next state.
fn in_state(
    segment: &SegmentMetadata,
    state: SegmentState,
    env: &ShardEnv,
    now: Now,
) -> Arc<SegmentMetadata> {
    Arc::new(SegmentMetadata {
        state,
        broker: env.config.node_id,
        event_timestamp: now.wall,
        ..segment.clone()
    })
}
