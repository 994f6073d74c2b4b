//! Keeps a partition's deletion marks in the store, and reclaims its condemned segments. The rules are in `tiers::grace`.
//!
//! A leader lists the marks once in each leader epoch, and in each task interval while segments are condemned. A partition
//! has at most one job on them in flight.

use super::{Copier, Failures};
use crate::job::jobs;
use crate::log::AgreedStart;
use crate::mail::{ControlMessage, Outbox};
use crate::shard::data::{Partition, PartitionSlot, Partitions};
use crate::shard::tiers::Tiers;
use crate::shard::upkeep::applied_retention_rules;
use crate::shard_env::ShardEnv;
use crate::tiers::grace::{self, Condemned, Grace};
use crate::tiers::{RemoteSegments, copy};
use crate::types::{LeaderEpoch, Now, Offset, PartitionId};
use millstream_remote::{DeletionMark, RemoteStorage, Result};
use std::sync::Arc;

/// How soon a user's deletion is looked at again while its checkpoint is written, in microseconds.
const CHECKPOINT_POLL_US: u64 = 20_000;
/// The same for a replica during a reclaim.
const RECLAIM_POLL_US: u64 = 1_000_000;

/// The marks of one partition.
#[derive(Default)]
pub(super) struct Marks {
    pub(super) failures: Failures,
    /// As the leader has last found them.
    pub(super) condemned: Option<Condemned>,
    /// The last listing, and `unwritten`.
    known: Vec<DeletionMark>,
    listed_in: Option<LeaderEpoch>,
    /// No review has used the last listing yet.
    is_fresh: bool,
    /// A user's deletion. It is written whoever leads by then, also after a restart ([`AgreedStart::unmarked_deletion`]).
    pub(super) unwritten: Option<DeletionMark>,
    is_running: bool,
}

jobs! {
    /// Returns the marks that remain. It runs among the downloads, because a DeleteRecords request may wait for it.
    UpdateMarks(
        _disk, storage: RemoteStorage, topic: Arc<str>, id: PartitionId, added: Option<DeletionMark>, removed: Vec<DeletionMark>
    ) in RemoteRead -> Result<Vec<DeletionMark>> {
        added.map_or(Ok(()), |mark| storage.put_mark(&topic, id, mark))?;
        removed.iter().try_for_each(|mark| storage.delete_mark(&topic, id, *mark))?;
        let mut marks = storage.list_marks(&topic, id)?;
        let all = marks.clone();
        // One that stays does no harm.
        marks.retain(|&mark| {
            let is_included = all.iter().any(|&other| other != mark && grace::includes(other, mark));
            !is_included || storage.delete_mark(&topic, id, mark).is_err()
        });
        Ok(marks)
    }
}

impl Marks {
    /// There are none in the leader epoch in which the log is new.
    pub(super) fn new(new_in: Option<LeaderEpoch>) -> Marks {
        Marks {
            listed_in: new_in,
            ..Marks::default()
        }
    }

    pub(super) fn grace<'a>(
        &'a self,
        partition: &Partition,
        remote: &'a RemoteSegments,
        env: &mut ShardEnv,
        now: Now,
    ) -> Grace<'a> {
        let rules = applied_retention_rules(partition, env.config.retention_clock);
        let log = partition.store.log();
        let grace = Grace::new((log, remote), &self.known, rules, env.expiry_time(now).wall);
        match log.is_tiered() {
            true => grace,
            false => grace.after_tiering(partition.store.agreed_start().unconfirmed()),
        }
    }

    /// Has the mark of a user's deletion written, unless a known one includes it.
    fn add_deletion(&mut self, mark: DeletionMark) {
        if !self.known.iter().any(|by| grace::includes(*by, mark)) {
            self.known.retain(|other| !grace::includes(mark, *other));
            self.known.push(mark);
            self.unwritten = Some(mark);
        }
    }

    /// Whether the marks are those that earlier leaders have left.
    pub(super) fn are_listed_in(&self, epoch: LeaderEpoch) -> bool {
        self.listed_in == Some(epoch)
    }
}

impl Copier {
    /// A DeleteRecords request has moved the log start offset.
    pub(crate) fn on_records_deleted(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        id: PartitionId,
        mark: DeletionMark,
    ) {
        self.on_segments_changed(partitions, now, id);
        let Some(marks) = self.tasks.get_mut(&id).map(|task| &mut task.marks) else {
            return partitions.env_mut().end_marking_deletion(id, mark);
        };
        marks.add_deletion(mark);
        if marks.unwritten != Some(mark) || marks.failures.last.is_some() {
            partitions.env_mut().end_marking_deletion(id, mark);
        }
    }

    /// Writes the mark of a user's deletion, once a crash cannot bring its offsets back into use.
    pub(super) fn review_unwritten_mark(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        slot: PartitionSlot,
        out: &mut Outbox,
    ) {
        let partition = partitions.slot(slot);
        let (id, store) = (partition.id, &mut partition.store);
        let marks = &mut self.task(id).marks;
        if let Some((end, epoch)) = store.agreed_start().unmarked_deletion() {
            marks.add_deletion(DeletionMark::Deleted { end, epoch });
            if marks.unwritten.is_none() {
                store.update_agreed_start(&mut out.operations, AgreedStart::mark_written);
            }
        }
        let Some(mark @ DeletionMark::Deleted { end, .. }) = marks.unwritten else {
            return;
        };
        if store.durable_log_start() < end.min(store.log().log_start()) {
            return self.schedule(id, now.monotonic_us + CHECKPOINT_POLL_US);
        }
        self.update_marks(partitions, now, slot, (Some(mark), Vec::new()), out);
    }

    /// A leader reports the condemned records, and removes the marks by which earlier releases delete them after a day.
    pub(super) fn review_condemned(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        (slot, remote): (PartitionSlot, &RemoteSegments),
        is_round: bool,
        out: &mut Outbox,
    ) {
        let (partition, env) = partitions.slot_with_env(slot);
        let (id, marks) = (partition.id, &mut self.task(partition.id).marks);
        let (grace, is_listed) = (
            marks.grace(partition, remote, env, now),
            marks.are_listed_in(partition.epoch),
        );
        let is_timer = |mark: &DeletionMark| matches!(mark, DeletionMark::Condemned { .. });
        let removed = Vec::from_iter(marks.known.iter().copied().filter(is_timer));
        // An earlier leader's mark of a deletion may arrive late.
        let wants_listing = !is_listed || is_round && grace.has_condemned();
        let condemned = grace.condemned().filter(|_| is_listed);
        if let Some(Condemned { first, last, .. }) = &condemned
            && marks.condemned.is_none()
        {
            warn!(
                "the log start offset of {}-{} has passed the remote offsets {first} to {last}, although neither retention \
                 nor a user is known to have deleted them; their objects stay, see `millstream tiers`",
                partition.topic, id.index
            );
        }
        marks.condemned = condemned;
        if wants_listing || !removed.is_empty() {
            self.update_marks(partitions, now, slot, (None, removed), out);
        } else if marks.unwritten.is_none() {
            marks.failures = Failures::default();
        }
    }

    /// While the topic has `millstream.remote.reclaim.enable`, each replica moves its own log start offset back. A follower
    /// that does so before its leader is moved forward again, and repeats it.
    pub(super) fn review_reclaim(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        (slot, remote): (PartitionSlot, &RemoteSegments),
        out: &mut Outbox,
    ) {
        let (partition, env) = partitions.slot_with_env(slot);
        let (id, marks) = (partition.id, &mut self.task(partition.id).marks);
        let is_fresh = std::mem::take(&mut marks.is_fresh);
        let condemned = marks.grace(partition, remote, env, now).condemned();
        match condemned.and_then(|it| it.reclaimable_from) {
            // A deletion whose mail is on its way is not among the marks yet.
            Some(start) if is_fresh && !env.is_marking_deletion(now, id) => {
                lower_log_start(partition, env, remote, start, out);
            }
            Some(_) => self.update_marks(partitions, now, slot, (None, Vec::new()), out),
            None => {}
        }
        self.schedule(id, now.monotonic_us + RECLAIM_POLL_US);
    }

    fn update_marks(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        slot: PartitionSlot,
        (added, removed): (Option<DeletionMark>, Vec<DeletionMark>),
        out: &mut Outbox,
    ) {
        let (partition, env) = partitions.slot_with_env(slot);
        let (id, epoch) = (partition.id, partition.epoch);
        let marks = &mut self.task(id).marks;
        if marks.is_running {
            return;
        }
        if let Some(until_us) = marks.failures.backoff.pending(now.monotonic_us) {
            return self.schedule(id, until_us);
        }
        marks.is_running = true;
        let job = UpdateMarks {
            storage: env.remote_storage.clone().expect("the partition is tiered"),
            topic: partition.topic.clone(),
            id,
            added,
            removed,
        };
        env.submit(
            job,
            out,
            move |tiers: &mut Tiers, partitions: &mut Partitions, now, listed, _| {
                let env = partitions.env_mut();
                tiers
                    .copier
                    .marks_updated(env, now, (id, epoch), added, listed);
            },
        );
    }

    fn marks_updated(
        &mut self,
        env: &mut ShardEnv,
        now: Now,
        (id, epoch): (PartitionId, LeaderEpoch),
        added: Option<DeletionMark>,
        listed: Result<Vec<DeletionMark>>,
    ) {
        let settings = self.settings();
        if let Some(mark) = added {
            env.end_marking_deletion(id, mark);
        }
        let Some(task) = self.tasks.get_mut(&id) else {
            return;
        };
        let marks = &mut task.marks;
        marks.is_running = false;
        match listed {
            Ok(listed) => {
                marks.unwritten.take_if(|mark| Some(*mark) == added);
                marks.known = listed;
                // A store's listing may lag behind its puts.
                let own = added.into_iter().chain(marks.unwritten);
                let unlisted = Vec::from_iter(own.filter(|mark| !marks.known.contains(mark)));
                marks.known.extend(unlisted);
                (marks.listed_in, marks.is_fresh) = (Some(epoch), task.basis.2.is_reclaiming);
                marks.failures = Failures::default();
            }
            Err(error) => {
                let (topic, index) = (&task.topic, id.index);
                let message =
                    format!("failed to update the deletion marks of {topic}-{index}: {error}");
                marks.failures.note(env, now, &settings, message);
            }
        }
        self.schedule(id, now.monotonic_us);
    }
}

/// Gives the log its older remote records back, with their leader epochs.
fn lower_log_start(
    partition: &mut Partition,
    env: &ShardEnv,
    remote: &RemoteSegments,
    log_start: Offset,
    out: &mut Outbox,
) {
    let (store, index) = (&mut partition.store, partition.id.index);
    info!(
        "reclaimed the remote offsets {log_start} to {} of {}-{index}",
        store.log().log_start().plus(-1),
        partition.topic
    );
    store.reclaim_from(log_start, &mut out.operations);
    let lost = copy::lost_epochs(store.log(), remote);
    store.restore_epochs(&lost, &mut out.operations);
    out.send_control(partition.log_start());
    out.send_control(ControlMessage::WriteLogStart {
        from: env.id,
        log_dir: partition.log_dir,
        partition: partition.id,
        log_start,
    });
}
