//! Syncs a shard's segments with entries in one lap of a journal, evenly spread while the next lap is written.

use super::space::{ALL_DUE, Lap};
use super::{Slots, store_in};
use crate::mail::Outbox;
use crate::mutation::bug::Bug;
use crate::shard::data::PartitionSlot;
use crate::shard::data::slot_set::SlotSet;
use std::sync::Arc;

/// Concurrent syncs of a checkpoint that falls behind. Until then it runs one, to leave the disk to commits.
const HURRIED_SYNCS: usize = 3;
/// It is behind when more than one in so many of its syncs are overdue.
const OVERDUE_SHARE: usize = 8;

/// It keeps its lap from being overwritten until it is dropped.
pub(super) struct Checkpoint {
    pub(super) lap: Arc<Lap>,
    /// The slots that have got entries, or have arrived with some, since the last [`Checkpoint::advance`] of an ended lap.
    pub(super) journaled: SlotSet,
    partitions: usize,
    /// The slots whose sync has not begun, and has not ended.
    to_sync: Vec<PartitionSlot>,
    syncing: Vec<PartitionSlot>,
}

impl Checkpoint {
    pub(super) fn new(lap: Arc<Lap>) -> Checkpoint {
        Checkpoint {
            lap,
            journaled: SlotSet::default(),
            partitions: 0,
            to_sync: Vec::new(),
            syncing: Vec::new(),
        }
    }

    #[inline]
    pub(super) fn is_syncing(&self, slot: PartitionSlot) -> bool {
        self.syncing.contains(&slot)
    }

    /// Begins the syncs that are due, and returns whether all have ended. A store that has gone was closed, which synced
    /// it, or its replica was removed, or it has taken the lap to another shard.
    pub(super) fn advance(&mut self, slots: &mut Slots, log_dir: usize, out: &mut Outbox) -> bool {
        let Some(due) = self.lap.due() else {
            return false;
        };
        let journaled = self.journaled.take();
        if !Bug::JournalRecycledEarly.is_planted() {
            self.partitions += journaled.len();
            self.to_sync.extend(journaled);
        }
        self.syncing.retain(|slot| {
            store_in(slots, log_dir, *slot)
                .is_some_and(|store| store.durability().owes_checkpoint())
        });
        let deferred = self.partitions as u64 * u64::from(ALL_DUE - due) / u64::from(ALL_DUE);
        let overdue = self.to_sync.len().saturating_sub(deferred as usize);
        let is_behind = deferred == 0 || overdue > self.partitions / OVERDUE_SHARE;
        let syncs_max = if is_behind { HURRIED_SYNCS } else { 1 };
        while self.syncing.len() < syncs_max
            && self.to_sync.len() as u64 > deferred
            && let Some(slot) = self.to_sync.pop()
        {
            if let Some(store) = store_in(slots, log_dir, slot) {
                store.begin_checkpoint(&mut out.operations);
                self.syncing
                    .extend(store.durability().owes_checkpoint().then_some(slot));
            }
        }
        self.to_sync.is_empty() && self.syncing.is_empty()
    }
}
