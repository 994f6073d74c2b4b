//! `flush.ms`: what was appended is durable that much later at the latest. Nothing waits for it.
//!
//! Kafka looks for such logs each `log.flush.scheduler.interval.ms`, by default never, so that there
//! the setting of a topic alone does nothing. Here it does what it says.
//!
//! (`flush.messages` is the log's and the store's: there acknowledgements wait.)
//!
//! What a store could not sync for want of room is tried again here, too.

use super::partitions::{PartitionSlot, Partitions};
use crate::config::TopicConfig;
use crate::mail::Outbox;
use crate::shard::data::slot_set::SlotSet;
use crate::shard::data::{Activity, Partition};
use crate::sorted::SortedSet;
use crate::types::Now;

/// After so long a sync that found no room is tried again, milliseconds.
const SYNC_AGAIN_MS: i64 = 1_000;

#[derive(Default)]
pub(crate) struct Flushes {
    /// Partitions by when they are flushed.
    pub(super) due: SortedSet<(u64, PartitionSlot)>,
    /// Partitions whose recovery point shard 0 has yet to learn, and when it does.
    unreported: SlotSet,
    report_us: Option<u64>,
}

impl Flushes {
    #[inline]
    pub(crate) fn report_by(&mut self, slot: PartitionSlot, due_us: u64) {
        self.unreported.insert(slot);
        self.report_us.get_or_insert(due_us);
    }

    pub(crate) fn report_due_us(&self) -> Option<u64> {
        self.report_us
    }

    pub(crate) fn take_unreported(&mut self) -> Vec<PartitionSlot> {
        self.report_us = None;
        self.unreported.take()
    }

    /// Sees to it that a partition is flushed in time, if it has something to flush.
    pub(super) fn schedule(&mut self, slot: PartitionSlot, partition: &mut Partition, now: Now) {
        let owes_sync = partition.store.owes_sync();
        let flush_ms = match owes_sync {
            true => partition.config.flush_ms.min(SYNC_AGAIN_MS),
            false => partition.config.flush_ms,
        };
        let log = partition.store.log();
        if flush_ms == i64::MAX
            || partition.flush_due_us.is_some()
            || log.flushed() >= log.log_end() && !owes_sync
            || partition.store.is_offline()
        {
            return;
        }
        let due_us = now
            .monotonic_us
            .saturating_add(flush_ms.unsigned_abs().saturating_mul(1000));
        partition.flush_due_us = Some(due_us);
        self.due.insert((due_us, slot));
    }

    /// Applies a stricter `flush.messages` or `flush.ms` to the records that a partition already has.
    pub(crate) fn on_configured(
        partitions: &mut Partitions,
        slot: PartitionSlot,
        before: &TopicConfig,
    ) {
        let partition = partitions.slot(slot);
        let (log, config) = (partition.store.log(), &partition.config);
        let is_stricter = config.flush_ms < before.flush_ms
            || config.flush_messages < before.flush_messages && log.wants_flush().is_some();
        if is_stricter && log.flushed() < log.log_end() && !partition.store.is_offline() {
            partition.flush_due_us = Some(0);
            partitions.flushes.due.insert((0, slot));
        }
    }

    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.due.first().map(|(due_us, _)| *due_us)
    }
}

impl Partitions {
    pub(crate) fn flush_what_is_due(&mut self, now: Now, out: &mut Outbox) {
        while let Some((due_us, slot)) = self.flushes.due.first().copied()
            && due_us <= now.monotonic_us
        {
            self.flushes.due.pop_first();
            // The partition may be gone, and another one in its slot; after a stop all are.
            if let Some(Some(partition)) = self.slots.get_mut(slot.index())
                && partition.flush_due_us == Some(due_us)
            {
                partition.flush_due_us = None;
                if !partition.state.is_running(Activity::Reopen) {
                    partition.store.begin_flush(&mut out.operations);
                }
            }
        }
    }
}
