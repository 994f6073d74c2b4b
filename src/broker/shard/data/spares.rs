//! Gives back the space of spare segments (`store::preallocation`) soon after a log has slowed down or its disk has begun
//! to fill up. A shard without spares has no timer.

use super::slot_set::SlotSet;
use super::{Activity, PartitionSlot, Partitions};
use crate::mail::Outbox;
use crate::types::Now;

/// How often the partitions with spares are visited, in microseconds. Their disks are measured as often.
const REVIEW_US: u64 = 1_000_000;

/// The partitions that may have spares.
#[derive(Default)]
pub(crate) struct SpareHolders {
    slots: SlotSet,
    due_us: Option<u64>,
}

impl SpareHolders {
    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    #[cold]
    pub(super) fn insert(&mut self, slot: PartitionSlot) {
        self.slots.insert(slot);
        self.due_us.get_or_insert(0);
    }
}

impl Partitions {
    pub(crate) fn release_unneeded_spares(&mut self, now: Now, out: &mut Outbox) {
        self.spare_holders.due_us = None;
        if self.env.is_stopping() {
            return;
        }
        let now = self.env.expiry_time(now);
        for slot in self.spare_holders.slots.take() {
            let Some(partition) = self.get_mut(slot).filter(|it| it.store.holds_spares()) else {
                continue;
            };
            if partition.may_begin(Activity::Retention) {
                (partition.store).release_unneeded_spares(now, &mut out.operations);
            }
            self.spare_holders.slots.insert(slot);
            self.spare_holders.due_us = Some(now.monotonic_us + REVIEW_US);
        }
    }
}
