//! Of many partitions few are in the processor's cache, and an append follows a dozen pointers, each a miss that waits
//! for the one before. A request's partitions are therefore prefetched together, one level of pointers at a time.

use super::partitions::{PartitionSlot, Partitions};
use crate::shard::data::partition::Partition;
use crate::types::PartitionId;
use smallvec::SmallVec;

/// So many partitions stay in a core's own cache, and need no prefetch.
const CACHED_PARTITIONS: usize = (192 << 10) / size_of::<Partition>();
/// More at once would evict the first before they are used.
const PREFETCHED_MAX: usize = 64;

impl Partitions {
    #[inline(always)]
    pub(super) fn exceed_cache(&self) -> bool {
        self.slots.len() > CACHED_PARTITIONS
    }

    /// Prefetches what appends to these partitions begin with.
    #[inline]
    pub(crate) fn prefetch_appends(&self, ids: impl ExactSizeIterator<Item = PartitionId>) {
        if ids.len() > 1 && self.exceed_cache() {
            self.prefetch_slots(ids.filter_map(|id| self.roster.get(id)));
        }
    }

    #[inline(never)]
    fn prefetch_slots(&self, slots: impl Iterator<Item = PartitionSlot>) {
        let prefetch = self.prefetch;
        let slots: SmallVec<[PartitionSlot; PREFETCHED_MAX]> = slots.take(PREFETCHED_MAX).collect();
        for slot in &slots {
            let partition = &raw const self.slots[slot.index()];
            prefetch(partition.cast(), size_of::<Partition>());
        }
        for slot in slots {
            if let Some(partition) = self.get(slot) {
                partition.store.prefetch_append(prefetch);
                partition.waiters.prefetch(prefetch);
                self.subscriptions.prefetch(slot, prefetch);
            }
        }
    }
}
