//! The first append of a replica that begins to lead alone in the ISR waits until its log is compared with the remote tier.
//!
//! A backup has the checkpoints and the epochs of an ordinary restart, so only the store or the index can tell the two apart.
//! The replica serves reads meanwhile. The store is asked first, because the metadata topic may be from the same backup.
//! Producers have to continue during an outage of either, so after a bounded wait the other is believed alone. Unless that
//! shows that the log lacks nothing, the replica gives up its role and waits as an empty one does (`resume`).

use super::Copier;
use super::resume::needs_comparison;
use super::survey::Occasion;
use crate::mail::Outbox;
use crate::shard::data::{Activity, Partition, PartitionSlot, Partitions, Turn};
use crate::shard_env::ShardEnv;
use crate::sorted::SortedMap;
use crate::tiers::rebuild;
use crate::types::{NodeId, Now, PartitionId};

/// How often the checks are reviewed, in microseconds. It bounds how long they delay a role change or a shutdown.
const POLL_US: u64 = 25_000;
/// A check is reported once it has taken so long.
const SLOW_US: u64 = 2_000_000;
/// It ends when the store has answered none of the shard's listings for so long,
const SILENCE_US: u64 = 5_000_000;
/// and in any case within the clients' default request timeout.
const WAIT_MAX_US: u64 = 20_000_000;

/// The checks of one shard. They outlive their tasks: a partition is not quiet while its appends are held.
#[derive(Default)]
pub(super) struct Checks {
    by_partition: SortedMap<PartitionId, Check>,
    pub(super) due_us: Option<u64>,
    /// When the store last answered a listing.
    pub(super) answered_us: u64,
}

#[derive(Clone, Copy)]
struct Check {
    slot: PartitionSlot,
    /// `None` until the image is in force, which may wait for the recovery of other logs.
    began_us: Option<u64>,
    is_slow: bool,
}

enum Verdict {
    Pending,
    /// Appends continue at the log's end.
    Release,
    /// The remote tier has, or may have, records beyond the log.
    Behind,
}

impl Checks {
    pub(super) fn is_slow(&self, id: PartitionId) -> bool {
        self.by_partition.get(&id).is_some_and(|it| it.is_slow)
    }
}

impl Copier {
    /// Holds the appends of a partition that is about to take its pending role, if its log needs a check.
    pub(crate) fn begin_check(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        slot: PartitionSlot,
    ) {
        let (partition, env) = partitions.slot_with_env(slot);
        let (id, running) = (partition.id, self.checks.by_partition.get(&partition.id));
        let was_interrupted = running.is_some_and(|it| it.slot == slot)
            && matches!(partition.state.pending_role(), Some(Turn::Lead(_)));
        if !was_interrupted {
            if running.is_some() || !self.needs_check(partition, env) {
                return;
            }
            let check = Check {
                slot,
                began_us: None,
                is_slow: false,
            };
            self.checks.by_partition.insert(id, check);
        }
        partitions.pause_appends(slot);
        self.checks.due_us = Some(now.monotonic_us);
        self.note_deadline(now.monotonic_us);
    }

    fn needs_check(&self, partition: &Partition, env: &ShardEnv) -> bool {
        let Some(Turn::Lead(assigned)) = partition.state.pending_role() else {
            return false;
        };
        if !needs_comparison(partition, assigned, env) || self.has_waited(partition) {
            return false;
        }
        // As in Kafka, the unclean election of a lagging replica gives up the records after its log. But if every ISR and
        // ELR member is back or has been dropped, the election follows a lost log, so the remote tier is checked.
        let has_returned = |node: &NodeId| {
            env.newest_image
                .broker(*node)
                .is_some_and(|it| it.is_active())
        };
        let has_me = |nodes: &[NodeId]| nodes.contains(&env.config.node_id);
        let before = env.image.partition(partition.id.topic, partition.id.index);
        !assigned.recovering
            || assigned.replicas.len() == 1
            || before.is_none_or(|(_, it)| {
                has_me(&it.isr)
                    || has_me(&it.elr)
                    || has_me(&it.last_known_elr)
                    || it.isr.iter().chain(&it.elr).all(has_returned)
            })
    }

    pub(super) fn review_checks(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        out: &mut Outbox,
    ) {
        let now_us = now.monotonic_us;
        if self.checks.due_us.is_none_or(|due_us| due_us > now_us) {
            return;
        }
        for id in Vec::from_iter(self.checks.by_partition.keys().copied()) {
            if !self.review_check(partitions, now, id, out) {
                self.checks.by_partition.remove(&id);
            }
        }
        self.checks.due_us = (!self.checks.by_partition.is_empty()).then_some(now_us + POLL_US);
    }

    /// Returns whether the check continues.
    fn review_check(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        id: PartitionId,
        out: &mut Outbox,
    ) -> bool {
        let check = self.checks.by_partition.get_mut(&id).expect("just listed");
        let slot = check.slot;
        let Some(partition) = partitions.get(slot).filter(|it| it.id == id) else {
            return false;
        };
        if !partition.leadership.leads()
            || !partition.may_begin(Activity::RoleChange)
            || partition.store.is_offline()
            || partitions.env().is_stopping()
        {
            partitions.cancel_appends(now, slot, out);
            return false;
        }
        // The next epoch begins when the log is at rest, and holds the appends again.
        if partition.state.has_pending_role() {
            partitions.cancel_appends(now, slot, out);
            return true;
        }
        let verdict = if !partition.is_tiered() {
            Verdict::Release
        } else if self.tasks.contains_key(&id) {
            let began_us = *check.began_us.get_or_insert(now.monotonic_us);
            check.is_slow = now.monotonic_us >= began_us + SLOW_US;
            self.compare(partitions, now, slot, began_us, out)
        } else {
            Verdict::Pending
        };
        match verdict {
            Verdict::Pending => true,
            Verdict::Release => {
                partitions.resume_appends(now, slot, out);
                false
            }
            Verdict::Behind => {
                let is_closed = self.close_gate(partitions, now, slot);
                if is_closed {
                    partitions.cancel_appends(now, slot, out);
                }
                !is_closed
            }
        }
    }

    /// Begins the survey that a verdict needs.
    fn compare(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        slot: PartitionSlot,
        began_us: u64,
        out: &mut Outbox,
    ) -> Verdict {
        let (partition, env) = partitions.slot_with_env(slot);
        let (id, epoch, log) = (partition.id, partition.epoch, partition.store.log());
        let remote = env.remote_segments(id).filter(|it| it.is_current_in(epoch));
        if remote.is_some_and(|it| rebuild::segment_beyond(log, it).is_some()) {
            return Verdict::Behind;
        }
        let occasion = Occasion {
            epoch,
            gaps: remote.map_or(0, |it| it.gap_count()),
            is_resuming: true,
        };
        let is_store_down = self.outage.is_evident(now.monotonic_us);
        let deadline_us =
            (began_us.max(self.checks.answered_us) + SILENCE_US).min(began_us + WAIT_MAX_US);
        let survey = &self.task(id).survey;
        if survey.covers(occasion) {
            return Verdict::Release;
        }
        let has_failed = is_store_down || survey.has_failed_in(epoch);
        if now.monotonic_us < deadline_us && !(has_failed && remote.is_some()) {
            self.survey(partitions, now, id, occasion, out);
            return Verdict::Pending;
        }
        match survey.shows_level(log, remote.map(|it| &**it)) {
            true => Verdict::Release,
            false => Verdict::Behind,
        }
    }
}
