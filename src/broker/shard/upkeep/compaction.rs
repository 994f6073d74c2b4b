//! Compaction: which log comes next, and how fast it goes. The rules are the log's, the files' work is the
//! store's. Erasures come first, then the dirtiest log. Concurrent passes share the broker's [`CleanerResources`], for which
//! shards queue. Their number follows the backlog, and one shard may run them all.
//!
//! A partition whose groups are being loaded swaps no segments meanwhile: what the loader has read so far
//! and what it reads next must be of one log. A tombstone that goes between the two would leave it with
//! what the tombstone had deleted.
//!
//! A replica that may have missed tombstones or transaction markers is copied again (`replication::recopy`). They stay while
//! a running replica is out of sync, because its copy could otherwise never end.
//!
//! A wrong `cleanup.policy` costs no more than in Kafka: the first pass waits (`changed_settings`), and spares the
//! segment that would still be active there.

use super::cleaner_resources::{CleanerResources, Counted, Share};
use super::deletion_events::record_compaction;
use crate::config::BrokerConfig;
use crate::limits::{
    COMPACTION_BUFFER_BYTES_MIN, COMPACTION_RETRY_US, COMPACTION_STEP_BYTES_MAX,
    COMPACTION_STEP_BYTES_MIN,
};
use crate::log::CompactionRules;
use crate::mail::{ControlMessage, Outbox, data_shards};
use crate::mutation::{Mutation, planted};
use crate::shard::data::{Activity, Partition, PartitionSlot, Partitions};
use crate::shard::integrity::Confirmations;
use crate::shard_env::ShardEnv;
use crate::store::CompactionMeans;
use crate::types::{NodeId, Now, Offset, PartitionId};

/// The passes that are under way on a shard, and when to look for the next.
pub(crate) struct Cleaner {
    resources: CleanerResources,
    passes: Vec<Pass>,
    /// The next pass's part of the resources, or its place in the queue.
    next_share: Option<Share>,
    search_us: u64,
    /// The earliest of that and of the passes' next steps, cached because it is read before every poll.
    due_us: u64,
    /// When the cleaner first ran. What policy a topic had before the start is not known.
    started_us: Option<u64>,
}

struct Pass {
    id: PartitionId,
    slot: PartitionSlot,
    /// Into how many parts the memory was divided for it.
    parts: u16,
    /// None while it is stuck. Afterwards it queues for one again.
    share: Option<Share>,
    /// Counts it among the broker's running passes, or among the stuck ones of its log directory.
    counted: Counted,
    /// When its last step began, and when the next is due.
    begun_us: u64,
    due_us: u64,
}

impl Pass {
    /// When it counts as stuck, unless the step in flight has ended by then.
    fn stuck_us(&self, resources: &CleanerResources) -> Option<u64> {
        let is_awaited = self.due_us == AWAITED_US && self.share.is_some();
        (is_awaited && resources.has_several_log_dirs()).then_some(self.begun_us + STUCK_US)
    }
}

/// A step is in flight: its end says when the next is due.
const AWAITED_US: u64 = u64::MAX;

/// A pass is stuck once one step has taken this long, in microseconds.
const STUCK_US: u64 = 10_000_000;

/// A backlog does not divide `log.cleaner.dedupe.buffer.size` into smaller parts than this.
const DEDUPE_BYTES_PER_PASS_MIN: u64 = 32 << 20;
/// Nor does `log.cleaner.threads` into smaller ones than this, which is Kafka's minimum.
const DEDUPE_BYTES_PER_THREAD_MIN: u64 = 1 << 20;

impl Cleaner {
    pub(crate) fn new(resources: CleanerResources) -> Cleaner {
        Cleaner {
            resources,
            passes: Vec::new(),
            next_share: None,
            search_us: 0,
            due_us: 0,
            started_us: None,
        }
    }

    fn update_deadline(&mut self) {
        let deadline = |pass: &Pass| pass.stuck_us(&self.resources).unwrap_or(pass.due_us);
        self.due_us = (self.passes.iter().map(deadline)).fold(self.search_us, u64::min);
    }

    fn pass_mut(&mut self, id: PartitionId) -> Option<&mut Pass> {
        self.passes.iter_mut().find(|pass| pass.id == id)
    }

    /// Ends the pass on this partition, if there is one.
    fn end_pass(&mut self, partitions: &mut Partitions, id: PartitionId, next_us: u64) {
        if let Some(at) = self.passes.iter().position(|pass| pass.id == id) {
            partitions.end(self.passes.remove(at).slot, Activity::Compaction);
            // A share that has been waited for must not lie idle during a backoff.
            self.search_us = if self.next_share.is_some() {
                0
            } else {
                next_us
            };
            self.update_deadline();
        }
    }

    /// When compaction wants to hear that time has passed.
    pub(crate) fn compaction_due_us(&self, partitions: &Partitions) -> Option<u64> {
        let is_on = partitions.env().config.cleaner.is_enabled && !partitions.env().is_stopping();
        Some(self.due_us).filter(|due_us| is_on && *due_us != AWAITED_US)
    }

    /// Does what is due of compaction.
    pub(crate) fn compact(
        &mut self,
        partitions: &mut Partitions,
        confirmations: &mut Confirmations,
        now: Now,
        out: &mut Outbox,
    ) {
        let now = partitions.env_mut().expiry_time(now);
        self.release_stuck_passes(partitions, now);
        let due = (self.passes.iter()).filter(|pass| pass.due_us <= now.monotonic_us);
        for id in Vec::from_iter(due.map(|pass| pass.id)) {
            self.go_on_compacting(partitions, now, id, out);
        }
        if self.search_us <= now.monotonic_us {
            self.begin_compaction(partitions, confirmations, now, out);
        }
        self.update_deadline();
    }

    /// Lets the logs of other directories have the resources of the passes that wait for a hanging disk.
    fn release_stuck_passes(&mut self, partitions: &mut Partitions, now: Now) {
        for pass in &mut self.passes {
            if (pass.stuck_us(&self.resources)).is_some_and(|us| us <= now.monotonic_us) {
                let log_dir = partitions.slot(pass.slot).log_dir;
                (pass.share, pass.counted) = (None, self.resources.count_stuck(log_dir));
                self.search_us = 0;
            }
        }
    }

    /// The settings of compaction have changed: ends the pauses that were computed from the old ones.
    pub(crate) fn hurry_compaction(&mut self) {
        for pass in &mut self.passes {
            if pass.due_us != AWAITED_US {
                pass.due_us = 0;
            }
        }
        self.end_backoff();
    }

    /// Another log may be compacted now.
    pub(crate) fn end_backoff(&mut self) {
        (self.search_us, self.due_us) = (0, 0);
    }

    fn begin_compaction(
        &mut self,
        partitions: &mut Partitions,
        confirmations: &mut Confirmations,
        now: Now,
        out: &mut Outbox,
    ) {
        let retry_us = now.monotonic_us + COMPACTION_RETRY_US;
        if (self.next_share.as_ref()).is_some_and(|share| !share.is_granted()) {
            self.search_us = retry_us;
            return;
        }
        self.search_us = now
            .monotonic_us
            .saturating_add(cleaner_backoff_us(partitions.env()));
        let started_us = *self.started_us.get_or_insert(now.monotonic_us);
        let check_ms = partitions.env().config.retention_check_ms;
        let dirty = partitions.listed().filter_map(|(slot, partition)| {
            if !partition.may_begin(Activity::Compaction)
                || self.resources.is_stuck(partition.log_dir)
            {
                return None;
            }
            if partition.store.erasure_due(now).is_some() {
                return Some((f64::INFINITY, partition.id, slot));
            }
            if !partition.config.cleanup_policy.compact
                || !partition.cleanup_delays.allows_compaction(now.monotonic_us)
            {
                return None;
            }
            let rules = rules(partition, started_us, check_ms, now);
            let ratio = partition.store.compaction_due(&rules, now)?;
            confirmations
                .admits_compaction(partition)
                .then_some((ratio, partition.id, slot))
        });
        let mut waiting = 0;
        let dirtiest = dirty
            .inspect(|_| waiting += 1)
            .max_by(|a, b| a.0.total_cmp(&b.0));
        let running = self.passes.iter().filter(|it| it.share.is_some()).count();
        let (env, backlog) = (partitions.env(), running + waiting);
        let parts = concurrent_passes(&env.config, env.budget_shares(), backlog);
        let Some((_, id, slot)) = dirtiest.filter(|_| running < parts.into()) else {
            self.next_share = None;
            return;
        };
        let share = (self.next_share.take()).unwrap_or_else(|| self.resources.request(parts));
        if !share.is_granted() {
            (self.next_share, self.search_us) = (Some(share), retry_us);
            return;
        }
        if waiting > 1 && running + 1 < parts.into() {
            self.search_us = now.monotonic_us;
        }
        let cleaner = &partitions.env().config.cleaner;
        let means = CompactionMeans {
            map_bytes_max: cleaner.dedupe_bytes / u64::from(share.parts),
            map_load: cleaner.load_factor,
            // One half to read into, one to write from.
            buffer_bytes: (cleaner.io_buffer_bytes as usize / usize::from(share.parts) / 2)
                .max(COMPACTION_BUFFER_BYTES_MIN),
            // Four steps a second at least.
            step_bytes: ((cleaner.io_bytes_per_second / f64::from(share.parts) / 4.0) as u64)
                .clamp(COMPACTION_STEP_BYTES_MIN, COMPACTION_STEP_BYTES_MAX),
            seed: partitions.env_mut().random.draw(),
        };
        self.passes.push(Pass {
            id,
            slot,
            parts: share.parts,
            share: Some(share),
            counted: self.resources.count_running(),
            begun_us: now.monotonic_us,
            due_us: AWAITED_US,
        });
        let image = &partitions.env().newest_image;
        let is_running = |node: &NodeId| image.broker(*node).is_some_and(|it| it.is_active());
        let is_being_copied = (image.partition(id.topic, id.index)).is_none_or(|(_, assigned)| {
            let mut replicas = assigned.replicas.iter();
            replicas.any(|node| !assigned.isr.contains(node) && is_running(node))
        });
        let time = (now, partitions.env().clock.stamps_ahead_ms());
        let partition = partitions.slot(slot);
        partition.state.begin(Activity::Compaction);
        if let Some(plan) = partition.store.erasure_due(now) {
            return (partition.store).start_erasure(plan, &means, now, &mut out.operations);
        }
        let rules = rules(partition, started_us, check_ms, now);
        let store = &mut partition.store;
        store.keep_tombstones(is_being_copied && !planted(Mutation::TombstoneMissed));
        store.start_compaction(&rules, &means, time, &mut out.operations);
    }

    fn go_on_compacting(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        id: PartitionId,
        out: &mut Outbox,
    ) {
        let Some((slot, partition)) = partitions.find(id) else {
            // The topic is gone, and its files with it.
            return self.end_pass(partitions, id, 0);
        };
        let may_swap = !partition.is_loading();
        if !partition.may_begin(Activity::CompactionStep) {
            return self.give_compaction_up(partitions, slot, out);
        }
        let pass = self.passes.iter_mut().find(|pass| pass.id == id);
        let pass = pass.expect("its step was due");
        let share = pass.share.get_or_insert_with(|| {
            pass.counted = self.resources.count_running();
            self.resources.request(pass.parts)
        });
        let goes_on = share.is_granted()
            && (partition.store).resume_compaction(may_swap, &mut out.operations);
        match goes_on {
            true => (pass.begun_us, pass.due_us) = (now.monotonic_us, AWAITED_US),
            false => pass.due_us = now.monotonic_us.saturating_add(COMPACTION_RETRY_US),
        }
    }

    /// A step has ended: the next follows when what this one has moved is within the rate.
    pub(crate) fn compaction_stepped(
        &mut self,
        partitions: &mut Partitions,
        slot: PartitionSlot,
        bytes: u64,
        out: &mut Outbox,
    ) {
        if !partitions.slot(slot).may_begin(Activity::CompactionStep)
            || partitions.env().is_stopping()
        {
            return self.give_compaction_up(partitions, slot, out);
        }
        let limit = partitions.env().config.cleaner.io_bytes_per_second;
        let seconds = bytes as f64 / self.resources.divide(limit).max(1.0);
        if let Some(pass) = self.pass_mut(partitions.slot(slot).id) {
            let pause_us = (seconds * 1e6) as u64;
            pass.due_us = pass.begun_us.saturating_add(pause_us).min(AWAITED_US - 1);
            self.update_deadline();
        }
    }

    /// A pass is over. Where it came to its end the next log is looked for at once.
    pub(crate) fn compaction_ended(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        slot: PartitionSlot,
        cleaned: Option<Offset>,
        out: &mut Outbox,
    ) {
        let pause_us = match cleaned {
            Some(_) => 0,
            None => cleaner_backoff_us(partitions.env()),
        };
        let (partition, env) = partitions.slot_with_env(slot);
        let id = partition.id;
        if let Some(cleaned) = cleaned {
            record_compaction(env, now, partition);
            let mail = ControlMessage::Cleaned {
                log_dir: partition.log_dir,
                topic: partition.topic.clone(),
                partition: partition.id,
                cleaned,
            };
            out.send_control(mail);
        }
        self.end_pass(partitions, id, now.monotonic_us.saturating_add(pause_us));
    }

    /// Whatever is under way on this partition comes to nothing.
    pub(crate) fn give_compaction_up(
        &mut self,
        partitions: &mut Partitions,
        slot: PartitionSlot,
        out: &mut Outbox,
    ) {
        let partition = partitions.slot(slot);
        partition.store.abort_compaction(&mut out.operations);
        self.forget_store(partitions, slot);
    }

    /// Ends the pass on this partition, whose store takes no further part in it.
    pub(crate) fn forget_store(&mut self, partitions: &mut Partitions, slot: PartitionSlot) {
        let id = partitions.slot(slot).id;
        self.end_pass(partitions, id, 0);
    }
}

/// Kafka rolls only for an append, so its cleaner never reaches the newest records of an idle log. Here they count as
/// too young until the topic has been compacted for `segment.ms`, and for one interval of retention checks.
fn rules(partition: &Partition, started_us: u64, check_ms: u64, now: Now) -> CompactionRules {
    let (config, log) = (&partition.config, partition.store.log());
    let since_us = started_us.max(partition.cleanup_delays.compacted_since_us());
    let spared_ms = check_ms.max(log.config().segment_ms.unsigned_abs());
    let mut lag_ms_min = config.compaction_lag_ms_min;
    if log.active_segment().size == 0
        && now.monotonic_us.saturating_sub(since_us) / 1000 < spared_ms
        && let Some(newest) = log.segments().rfind(|segment| segment.size > 0)
    {
        let age_ms = now.wall.0.saturating_sub(newest.largest_timestamp().0);
        lag_ms_min = lag_ms_min.max(age_ms.max(0).saturating_add(1));
    }
    CompactionRules {
        dirty_ratio_min: config.cleanable_dirty_ratio_min,
        lag_ms_min,
        lag_ms_max: config.compaction_lag_ms_max,
        delete_retention_ms: config.delete_retention_ms,
    }
}

/// Among how many passes the resources are divided, if so many logs of this shard are dirty. Other active shards may have
/// a backlog too.
fn concurrent_passes(config: &BrokerConfig, active_shards: u16, backlog: usize) -> u16 {
    let dedupe_bytes = config.cleaner.dedupe_bytes;
    let cores = data_shards(config.shards).len();
    let wanted = backlog.max(active_shards.into()).min(cores) as u64;
    let threads = config
        .cleaner_threads()
        .min(dedupe_bytes / DEDUPE_BYTES_PER_THREAD_MIN);
    let passes = wanted
        .min(dedupe_bytes / DEDUPE_BYTES_PER_PASS_MIN)
        .max(threads);
    passes.clamp(1, u16::MAX.into()) as u16
}

fn cleaner_backoff_us(env: &ShardEnv) -> u64 {
    env.config.cleaner.backoff_ms.max(1).saturating_mul(1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passes_follow_the_backlog_within_the_cores_and_the_memory() {
        let passes = |shards, mebibytes: u64, threads, active, backlog| {
            let bytes = (mebibytes << 20).to_string();
            let settings = [
                ("num.shards", shards),
                ("log.cleaner.dedupe.buffer.size", &*bytes),
                ("log.cleaner.threads", threads),
            ];
            concurrent_passes(&BrokerConfig::of(&settings).unwrap(), active, backlog)
        };
        assert_eq!(
            [1, 3, 100].map(|backlog| passes("8", 128, "1", 1, backlog)),
            [1, 3, 4]
        );
        assert_eq!(passes("8", 1024, "1", 1, 100), 8);
        assert_eq!(passes("8", 128, "1", 2, 1), 2);
        assert_eq!(passes("2", 128, "6", 1, 1), 6);
        assert_eq!(passes("2", 4, "6", 1, 100), 4);
    }
}
