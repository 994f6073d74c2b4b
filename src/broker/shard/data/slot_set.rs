//! The partitions that a timer has to visit, so that it skips the idle ones.

use crate::shard::data::PartitionSlot;

/// A set of slots with constant-time insertion. A slot may have been vacated or reused by the time it is taken.
#[derive(Default)]
pub(super) struct SlotSet {
    members: Vec<PartitionSlot>,
    is_member: Vec<bool>,
}

impl SlotSet {
    #[inline]
    pub(crate) fn insert(&mut self, slot: PartitionSlot) {
        if self.is_member.get(slot.index()) != Some(&true) {
            self.add(slot);
        }
    }

    #[inline(never)]
    fn add(&mut self, slot: PartitionSlot) {
        let index = slot.index();
        if self.is_member.len() <= index {
            self.is_member.resize(index + 1, false);
        }
        self.is_member[index] = true;
        self.members.push(slot);
    }

    /// Empties the set, and returns its slots in the order of their insertion.
    pub(crate) fn take(&mut self) -> Vec<PartitionSlot> {
        for slot in &self.members {
            self.is_member[slot.index()] = false;
        }
        std::mem::take(&mut self.members)
    }
}
