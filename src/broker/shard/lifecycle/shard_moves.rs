//! A partition leaves this shard for another, or arrives here. `server/worker/shard_moves` keeps its requests away
//! meanwhile.
//!
//! The partition travels whole, with its open files, its producers, its coordinator, its share partitions and what it
//! knows of its followers. It leaves only when nothing else on the shard waits for it or will look for it. Long polls and
//! fetch sessions are woken, and find it at its new owner. A follower stops fetching, and begins again where its log ends.
//! No sync is needed: staged records are written to their segment, and the new owner takes over the checkpoint that the
//! durable journal is owed.

use crate::config::Address;
use crate::mail::{DetachedPartition, Outbox, ShardMove};
use crate::metadata::NO_LEADER;
use crate::mutation::bug::Bug;
use crate::shard::Shard;
use crate::shard::data::{Activity, FirstSequences, Lap, Leadership, Partition, Turn};
use crate::shard::integrity::ScrubProgress;
use crate::shard::replication::address_of;
use crate::shard::shares::DetachedShares;
use crate::store::quarantine::OutdatedLog;
use crate::types::{NodeId, Now, PartitionId, ShardId};
use std::cmp::Reverse;
use std::sync::Arc;

/// A sample names this many partitions at most.
const CANDIDATES_MAX: usize = 32;

/// A partition with all that its shard has kept of it.
struct Detached {
    partition: Partition,
    first_sequences: FirstSequences,
    scrub_progress: Option<ScrubProgress>,
    outdated_log: Option<OutdatedLog>,
    /// The laps of the durable journal that may have the only durable copy of some of its records.
    laps: Vec<Arc<Lap>>,
    shares: DetachedShares,
}

/// What a partition that is to leave still has in flight, from the most to the least.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum InFlight {
    /// The sync of a whole segment.
    LongSync,
    /// Appends that may wait for followers.
    ReplicatedAppends,
    Appends,
    /// Reads, or short jobs.
    Other,
    Idle,
}

impl Shard {
    /// The estimated work for all partitions since the last call, and for the busiest that could move, in nanoseconds.
    pub(crate) fn sample_work(&mut self) -> (u64, Vec<(PartitionId, u64)>) {
        let mut work = self.partitions.take_work();
        let total = work.iter().map(|(_, ns)| ns).sum();
        if work.len() > CANDIDATES_MAX {
            work.select_nth_unstable_by_key(CANDIDATES_MAX, |(_, ns)| Reverse(*ns));
            work.truncate(CANDIDATES_MAX);
        }
        work.retain(|(id, _)| self.may_leave(*id));
        (total, work)
    }

    /// The partitions of this shard.
    #[cfg(feature = "mutations")]
    pub(crate) fn partition_ids(&self) -> Vec<PartitionId> {
        self.partitions.listed().map(|(_, it)| it.id).collect()
    }

    /// Whether a partition is here and only leads or follows. Any other work on it keeps state on this shard.
    pub(crate) fn may_leave(&self, id: PartitionId) -> bool {
        let env = self.partitions.env();
        let (Some(partition), Some((_, assigned))) = (
            self.partitions.by_id(id),
            env.newest_image.partition(id.topic, id.index),
        ) else {
            return false;
        };
        let has_steady_role = partition.epoch == assigned.leader_epoch
            && assigned.leader != NO_LEADER
            && partition.leadership.leads() == (assigned.leader == env.config.node_id)
            && !matches!(&partition.leadership, Leadership::Leading(leadership) if !leadership.is_settled());
        // Only its fetcher knows that a copy began from an empty log. Another one would take the copy for a replica that has
        // missed tombstones, and start it over.
        let may_be_copying =
            partition.config.cleanup_policy.compact && !assigned.isr.contains(&env.config.node_id);
        // Relieving a shard is worth repeating an upload, and emptying one is not.
        let awaits_upload =
            !env.active_shards.contains(env.id) && self.tiers.copier.is_uploading(id);
        partition.may_begin(Activity::ShardMove)
            && has_steady_role
            && !may_be_copying
            && !awaits_upload
            && !self.coordinators.has_topic_news()
            && !env.is_leaving
    }

    /// Writes the records that only this shard's staging journal has, and stages no more. Returns whether that is done.
    pub(crate) fn unstage(&mut self, id: PartitionId, out: &mut Outbox) -> bool {
        let (_, partition) = self.partitions.find(id).expect("it may leave");
        partition.store.suspend_staging(&mut out.operations);
        !partition.store.is_staging()
    }

    /// Has a follower or a mirror's leader stop fetching, until [`Shard::resume_fetching`].
    pub(crate) fn suspend_fetching(&mut self, id: PartitionId) {
        self.partitions.env_mut().mirrors.departing.insert(id);
        self.partitions.env_mut().stop_fetching(id);
    }

    pub(crate) fn resume_fetching(&mut self, now: Now, id: PartitionId, out: &mut Outbox) {
        self.partitions.env_mut().mirrors.departing.remove(&id);
        let Some(slot) = self.partitions.slot_of(id) else {
            return;
        };
        let (partition, env) = self.partitions.slot_with_env(slot);
        if partition.mirror().is_some() {
            env.note_mirror_change();
        }
        // No image is installed during a move, so this is the leader that it has followed.
        if let Some((_, assigned)) = env.newest_image.partition(id.topic, id.index)
            && !partition.leadership.leads()
        {
            let address = address_of(
                &env.newest_image,
                assigned.leader,
                &env.config.inter_broker_listener,
            );
            if !partition.state.has_pending_role() {
                partition
                    .state
                    .set_pending_role(Turn::Follow(assigned.leader, address));
            }
            self.replicator().take_turn_if_due(now, slot, out);
        }
    }

    /// What is in flight of a partition that [`Shard::may_leave`].
    pub(crate) fn activity(&self, id: PartitionId) -> InFlight {
        let partition = self.partitions.by_id(id).expect("it may leave");
        let store = &partition.store;
        let has_appends = !partition.is_at_rest()
            || partition.has_waiters()
            || store.awaited_write().is_some()
            || self.partitions.verifications.is_verifying(id)
            || self.coordinators.awaits_leaders(&self.partitions, id)
            || self.shares.awaits_results(id);
        if store.durability().owes_checkpoint() || store.is_sealing() {
            InFlight::LongSync
        } else if has_appends && partition.leadership.waits_for_others() {
            InFlight::ReplicatedAppends
        } else if has_appends {
            InFlight::Appends
        } else if !partition.is_quiet()
            || store.durability().is_queued_for_commit()
            || self.readers.has_jobs(id)
        {
            InFlight::Other
        } else {
            InFlight::Idle
        }
    }

    /// Takes out a partition that is [`InFlight::Idle`].
    pub(crate) fn detach(
        &mut self,
        now: Now,
        id: PartitionId,
        target: ShardId,
        out: &mut Outbox,
    ) -> DetachedPartition {
        let shares = self.with_shares(now, out, |shares, context| shares.detach(context, id));
        let (slot, partition) = self.partitions.find(id).expect("it may leave");
        let coordinator = self.coordinators.detach(partition, slot);
        // Its counters go with it, instead of being added to those of deleted partitions.
        let traffic = std::mem::take(&mut partition.traffic);
        let log_dir = partition.log_dir;
        let is_journaled = partition.store.durability().depends_on_journal()
            && !Bug::ShardMoveSkipsCheckpoint.is_planted();
        let laps = is_journaled.then(|| self.partitions.journals.owed_laps(log_dir));
        self.partitions.push_links.redirect(slot, target);
        self.tiers.copier.cancel_upload(id);
        let env = self.partitions.env_mut();
        env.mirrors.departing.remove(&id);
        // Its share of the limit of open files goes with it.
        env.partitions_max = env.partitions_max.map(|max| max.saturating_sub(1));
        let scrub_progress = self.integrity.scrubber.take_progress(id);
        self.partitions.unlist(id);
        let mut partition = self.vacate(slot, out);
        (partition.traffic, partition.groups) = (traffic, coordinator);
        Box::new(Detached {
            partition,
            first_sequences: self.partitions.verifications.take_first_sequences(id),
            scrub_progress,
            outdated_log: self.replication.recopies.replace_outdated(id, None),
            laps: laps.unwrap_or_default(),
            shares,
        })
    }

    /// Takes over a partition from another shard. Returns its topic's name.
    pub(crate) fn attach(
        &mut self,
        now: Now,
        detached: DetachedPartition,
        out: &mut Outbox,
    ) -> Arc<str> {
        let detached: Box<Detached> = detached.downcast().expect("only shards send partitions");
        let Detached {
            mut partition,
            first_sequences,
            scrub_progress,
            outdated_log,
            laps,
            shares,
        } = *detached;
        partition.store.resume_staging();
        let env = self.partitions.env_mut();
        env.partitions_max = env.partitions_max.map(|max| max + 1);
        let (id, topic, log_dir) = (partition.id, partition.topic.clone(), partition.log_dir);
        let slot = self.partitions.attach(partition, first_sequences);
        self.partitions.journals.adopt(log_dir, slot, laps);
        self.coordinators.attach(&mut self.partitions, slot);
        self.integrity.scrubber.restore_progress(id, scrub_progress);
        self.upkeep.retention.look_again(slot);
        // Every shard starts with what the start has found of all partitions, and only the owner keeps that current.
        self.replication.recopies.replace_outdated(id, outdated_log);
        self.integrity.salvages.forget(&mut self.partitions, id);
        if self.partitions.env().failed_dirs.contains(&log_dir) {
            self.partitions.slot(slot).store.take_offline();
            self.partition_failed(slot, "its log directory has failed", false, out);
        } else {
            self.resume_fetching(now, id, out);
            self.partitions.update_leader_acks(slot, out);
            // This enters it into the timers of replicated partitions.
            self.partitions.commit(now, slot, out);
            self.replicator().want_start_review(id);
            self.tiers.on_attached(&self.partitions, now, id);
        }
        self.with_shares(now, out, |own, context| own.attach(context, shares));
        topic
    }

    /// Routes the requests for the partitions that have moved to their new shard.
    pub(crate) fn set_owners(&mut self, moved: &ShardMove) {
        let env = self.partitions.env_mut();
        env.owners.set(&moved.partitions, moved.target);
        // No image is installed during a move, so the two tables are equal.
        env.newest_owners = env.owners.clone();
        self.shares.on_owners_changed(&moved.partitions);
    }

    /// The leaders that wait for any of these replicas before they acknowledge a produce.
    pub(crate) fn waiting_leaders(&self, ids: &[PartitionId]) -> Vec<(NodeId, Address)> {
        let env = self.partitions.env();
        let (image, node) = (&env.newest_image, env.config.node_id);
        let mut leaders: Vec<(NodeId, Address)> = Vec::new();
        for (_, assigned) in ids
            .iter()
            .filter_map(|id| image.partition(id.topic, id.index))
        {
            if assigned.leader != node
                && assigned.isr.contains(&node)
                && leaders.iter().all(|(known, _)| *known != assigned.leader)
                && let Some(address) =
                    address_of(image, assigned.leader, &env.config.inter_broker_listener)
            {
                leaders.push((assigned.leader, address));
            }
        }
        leaders
    }

    /// Whether the partition's appends may wait for followers, whose fetches then have to pass while its writes are held.
    pub(crate) fn waits_for_followers(&self, id: PartitionId) -> bool {
        let partition = self.partitions.by_id(id);
        partition.is_some_and(|it| it.leadership.waits_for_others())
    }

    /// Lets a partition that stays be staged again.
    pub(crate) fn resume_staging(&mut self, id: PartitionId) {
        if let Some((_, partition)) = self.partitions.find(id) {
            partition.store.resume_staging();
        }
    }

    /// Changes the shard's view of the active shards.
    pub(crate) fn set_active_shards(&mut self, active: crate::mail::ActiveShards) {
        self.partitions.env_mut().active_shards = active;
    }
}
