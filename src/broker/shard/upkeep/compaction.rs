//! Compaction: which log comes next, and how fast it goes. The rules are the log's, the files' work is the
//! store's; one log of a shard is compacted at a time, the dirtiest first. What the broker may take for it
//! (memory, bytes in a second) is divided among a few concurrent passes, for which shards queue.
//!
//! A partition whose groups are being loaded swaps no segments meanwhile: what the loader has read so far
//! and what it reads next must be of one log. A tombstone that goes between the two would leave it with
//! what the tombstone had deleted.
//!
//! Tombstones and transaction markers are removed only while every assigned replica is in the ISR. Compaction stays
//! below the high watermark, so all replicas have them then.
//!
//! A wrong `cleanup.policy` costs no more than in Kafka: the first pass waits (`changed_settings`), and spares the
//! segment that would still be active there.

use crate::io::{Loan, Semaphore};
use crate::limits::{
    COMPACTION_BUFFER_BYTES_MIN, COMPACTION_RETRY_US, COMPACTION_STEP_BYTES_MAX,
    COMPACTION_STEP_BYTES_MIN,
};
use crate::log::CompactionRules;
use crate::mail::{ControlMessage, Outbox};
use crate::mutation::{Mutation, planted};
use crate::shard::data::{Activity, Leadership, Partition, PartitionSlot, Partitions};
use crate::shard::integrity::Confirmations;
use crate::shard_env::ShardEnv;
use crate::store::CompactionMeans;
use crate::types::{Now, Offset, PartitionId};

/// The pass that is under way on a shard, and when to go on with it, or to look for the next.
pub(crate) struct Cleaner {
    resources: Semaphore,
    /// This shard's part of them, or its place in the queue.
    loan: Option<Loan>,
    /// The partition of the pass, and its slot.
    of: Option<(PartitionId, PartitionSlot)>,
    due_us: u64,
    /// When its last step began.
    begun_us: u64,
    /// When the cleaner first ran. What policy a topic had before the start is not known.
    started_us: Option<u64>,
}

/// A step is in flight: its end says when the next is due.
const AWAITED_US: u64 = u64::MAX;

/// Stands for all of the cleaner's memory and bandwidth, whose settings are dynamic.
pub(crate) const RESOURCE_UNITS: usize = 1 << 20;

/// `log.cleaner.dedupe.buffer.size` is not divided into smaller parts than this.
const DEDUPE_BYTES_PER_PASS_MIN: u64 = 32 << 20;

impl Default for Cleaner {
    fn default() -> Cleaner {
        Cleaner::new(Semaphore::new(RESOURCE_UNITS))
    }
}

impl Cleaner {
    pub(crate) fn new(resources: Semaphore) -> Cleaner {
        Cleaner {
            resources,
            loan: None,
            of: None,
            due_us: 0,
            begun_us: 0,
            started_us: None,
        }
    }

    /// Ends the pass if it is on this partition.
    fn end_pass(&mut self, partitions: &mut Partitions, id: PartitionId, next_us: u64) {
        if let Some((_, slot)) = self.of.take_if(|(of, _)| *of == id) {
            partitions.end(slot, Activity::Compaction);
            (self.loan, self.due_us) = (None, next_us);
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
        match self.of {
            Some((id, _)) => self.go_on_compacting(partitions, now, id, out),
            None => self.begin_compaction(partitions, confirmations, now, out),
        }
    }

    /// The rate limit of compaction has changed: ends a pause that was computed from the old one.
    pub(crate) fn hurry_compaction(&mut self) {
        if self.due_us != AWAITED_US {
            self.due_us = 0;
        }
    }

    /// Another log may be compacted now.
    pub(crate) fn end_backoff(&mut self) {
        if self.of.is_none() {
            self.due_us = 0;
        }
    }

    fn begin_compaction(
        &mut self,
        partitions: &mut Partitions,
        confirmations: &mut Confirmations,
        now: Now,
        out: &mut Outbox,
    ) {
        let retry_us = now.monotonic_us + COMPACTION_RETRY_US;
        if self.loan.as_ref().is_some_and(|loan| !loan.is_granted()) {
            self.due_us = retry_us;
            return;
        }
        self.due_us = now
            .monotonic_us
            .saturating_add(cleaner_backoff_us(partitions.env()));
        let started_us = *self.started_us.get_or_insert(now.monotonic_us);
        let check_ms = partitions.env().config.retention_check_ms;
        let dirty = partitions.listed().filter_map(|(slot, partition)| {
            if !partition.may_begin(Activity::Compaction)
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
        let Some((_, id, slot)) = dirty.max_by(|a, b| a.0.total_cmp(&b.0)) else {
            self.loan = None;
            return;
        };
        let passes = cleaner_passes(partitions.env());
        if !self
            .loan
            .get_or_insert_with(|| self.resources.request(RESOURCE_UNITS / usize::from(passes)))
            .is_granted()
        {
            self.due_us = retry_us;
            return;
        }
        let cleaner = &partitions.env().config.cleaner;
        let means = CompactionMeans {
            map_bytes_max: cleaner.dedupe_bytes / u64::from(passes),
            map_load: cleaner.load_factor,
            // One half to read into, one to write from.
            buffer_bytes: (cleaner.io_buffer_bytes as usize / usize::from(passes) / 2)
                .max(COMPACTION_BUFFER_BYTES_MIN),
            // Four steps a second at least.
            step_bytes: ((cleaner_bytes_per_second(partitions.env()) / 4.0) as u64)
                .clamp(COMPACTION_STEP_BYTES_MIN, COMPACTION_STEP_BYTES_MAX),
            seed: partitions.env_mut().random.draw(),
        };
        (self.of, self.due_us, self.begun_us) = (Some((id, slot)), AWAITED_US, now.monotonic_us);
        let assigned = partitions.env().newest_image.partition(id.topic, id.index);
        let is_isr_complete =
            assigned.is_some_and(|(_, assigned)| assigned.isr.len() == assigned.replicas.len());
        let time = (now, partitions.env().clock.stamps_ahead_ms());
        let partition = partitions.slot(slot);
        partition.state.begin(Activity::Compaction);
        // A leader learns of a smaller ISR before the image has it.
        let has_shrunk = matches!(&partition.leadership, Leadership::Leading(leadership) if leadership.is_under_replicated());
        let is_replica_missing = !is_isr_complete || has_shrunk;
        let rules = rules(partition, started_us, check_ms, now);
        let store = &mut partition.store;
        store.keep_tombstones(is_replica_missing && !planted(Mutation::TombstoneMissed));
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
        let goes_on = partition
            .store
            .resume_compaction(may_swap, &mut out.operations);
        match goes_on {
            true => {
                self.begun_us = now.monotonic_us;
                self.due_us = AWAITED_US;
            }
            false => {
                self.due_us = now.monotonic_us.saturating_add(COMPACTION_RETRY_US);
            }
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
        let seconds = bytes as f64 / cleaner_bytes_per_second(partitions.env()).max(1.0);
        let pause_us = (seconds * 1e6) as u64;

        self.due_us = self.begun_us.saturating_add(pause_us).min(AWAITED_US - 1);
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
        let partition = partitions.slot(slot);
        let id = partition.id;
        if let Some(cleaned) = cleaned {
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

    /// Ends the pass if it is on this partition, whose store takes no further part in it.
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

/// How many shards may compact at once.
fn cleaner_passes(env: &ShardEnv) -> u16 {
    (env.config.cleaner.dedupe_bytes / DEDUPE_BYTES_PER_PASS_MIN)
        .clamp(1, env.budget_shares().into()) as u16
}

/// The share of one pass.
fn cleaner_bytes_per_second(env: &ShardEnv) -> f64 {
    env.config.cleaner.io_bytes_per_second / f64::from(cleaner_passes(env))
}

fn cleaner_backoff_us(env: &ShardEnv) -> u64 {
    env.config.cleaner.backoff_ms.max(1).saturating_mul(1000)
}
