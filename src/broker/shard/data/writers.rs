//! The partitions that have written lately, for the check of pending writes and for the samples of their work.

use crate::shard::data::PartitionSlot;
use crate::shard::data::slot_set::SlotSet;
use crate::types::Now;

/// How often pending writes are checked, in microseconds.
pub(crate) const WRITE_CHECK_US: u64 = 200_000;

#[derive(Default)]
pub(crate) struct Writers {
    /// Partitions that have written since the last check, and when the next one is due.
    slots: SlotSet,
    check_us: Option<u64>,
    /// The writers of all checks since the last sample of their work.
    pub(super) unsampled: SlotSet,
}

impl Writers {
    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.check_us
    }

    /// Has the next check of pending writes include that slot.
    #[inline]
    pub(crate) fn insert(&mut self, now: Now, slot: PartitionSlot) {
        self.slots.insert(slot);
        self.check_us
            .get_or_insert(now.monotonic_us + WRITE_CHECK_US);
    }

    pub(crate) fn take(&mut self) -> Vec<PartitionSlot> {
        self.check_us = None;
        let writers = self.slots.take();
        writers.iter().for_each(|slot| self.unsampled.insert(*slot));
        writers
    }
}
