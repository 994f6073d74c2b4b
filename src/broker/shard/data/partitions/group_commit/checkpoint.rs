//! Syncs the segments with entries in one half of a journal, evenly spread while the other half is written.

use super::{Slots, store_in};
use crate::mail::Outbox;

/// The last sync is due when so much of the half is used, in percent. The rest is the time that the syncs have to end.
const SPREAD_PERCENT: u64 = 75;
/// Concurrent syncs of a checkpoint that falls behind. Until then it runs one, to leave the disk to commits.
const HURRIED_SYNCS: usize = 3;
/// It is behind when more than one in so many of its syncs are overdue.
const OVERDUE_SHARE: usize = 8;

#[derive(Default)]
pub(super) struct Checkpoint {
    partitions: usize,
    /// The slots whose sync has not begun, and has not ended.
    to_sync: Vec<u32>,
    syncing: Vec<u32>,
    /// How many of `to_sync` are not due yet.
    deferred: usize,
}

impl Checkpoint {
    pub(super) fn new(to_sync: Vec<u32>) -> Checkpoint {
        Checkpoint {
            partitions: to_sync.len(),
            deferred: to_sync.len(),
            to_sync,
            syncing: Vec::new(),
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.to_sync.is_empty() && self.syncing.is_empty()
    }

    #[inline]
    pub(super) fn is_syncing(&self, slot: u32) -> bool {
        self.syncing.contains(&slot)
    }

    /// Lets the syncs fall due that correspond to the used bytes of the current half.
    pub(super) fn note_used(&mut self, used: u64, half_bytes: u64) {
        let spread = half_bytes * SPREAD_PERCENT / 100;
        let deferred = self.partitions as u64 * spread.saturating_sub(used) / spread;
        self.deferred = self.deferred.min(deferred as usize);
    }

    /// Begins the syncs that are due. A store that has gone was closed, which synced it, or its replica was removed.
    pub(super) fn advance(&mut self, slots: &mut Slots, log_dir: usize, out: &mut Outbox) {
        self.syncing.retain(|slot| {
            store_in(slots, log_dir, *slot)
                .is_some_and(|store| store.durability().owes_checkpoint())
        });
        let overdue = self.to_sync.len() - self.deferred;
        let is_behind = self.deferred == 0 || overdue > self.partitions / OVERDUE_SHARE;
        let syncs_max = if is_behind { HURRIED_SYNCS } else { 1 };
        while self.syncing.len() < syncs_max
            && self.to_sync.len() > self.deferred
            && let Some(slot) = self.to_sync.pop()
        {
            if let Some(store) = store_in(slots, log_dir, slot) {
                store.begin_checkpoint(&mut out.operations);
                self.syncing
                    .extend(store.durability().owes_checkpoint().then_some(slot));
            }
        }
    }
}
