//! Copies a compacted replica again when it may have missed tombstones.
//!
//! The old log waits in quarantine. If the replica wins an unclean election before the copy is complete, it leads with
//! the old log, as a Kafka replica would that had not fetched yet.

use super::{Follower, Replicator};
use crate::io::Pieces;
use crate::log::Cut;
use crate::mail::Outbox;
use crate::replica::Marks;
use crate::shard::data::{Partition, PartitionSlot};
use crate::sorted::SortedMap;
use crate::store::quarantine::{OutdatedLog, Swap};
use crate::types::{Now, Offset, PartitionId};
use crate::wire::ErrorCode;

#[derive(Clone, Default)]
pub(crate) struct Recopies {
    /// The newest outdated log of each partition.
    outdated: SortedMap<PartitionId, OutdatedLog>,
    /// Swaps that take the place of a truncation in progress.
    pub(super) swaps: SortedMap<PartitionId, Swap>,
}

impl Recopies {
    /// Whether the outdated log is about to replace the copy. The copy's high watermark does not apply to that log, and
    /// the copy is quarantined whole, so its high watermark is lowered with the other checkpoints.
    pub(super) fn is_restoring(&self, id: PartitionId) -> bool {
        matches!(self.swaps.get(&id), Some(Swap::Restore(_)))
    }

    /// Ends a swap that has failed. The outdated log remains the fallback for the replica's next election.
    pub(crate) fn abandon_swap(&mut self, id: PartitionId) {
        if let Some(Swap::Restore(outdated)) = self.swaps.remove(&id) {
            self.outdated.insert(id, outdated);
        }
    }

    /// The end of the outdated log, if the replica would lead with it.
    pub(super) fn fallback_end(&self, partition: &Partition) -> Option<Offset> {
        let (outdated, store) = (self.outdated.get(&partition.id)?, &partition.store);
        outdated
            .is_fallback_for(store.directory(), store.log())
            .then(|| outdated.end())
    }

    /// Registers an outdated log that was found at start-up.
    pub(crate) fn note_outdated_log(&mut self, id: PartitionId, log: &OutdatedLog) {
        let outdated = &mut self.outdated;
        if outdated
            .get(&id)
            .is_none_or(|known| known.since() < log.since())
        {
            outdated.insert(id, log.clone());
        }
    }

    /// Sets a partition's outdated log, and returns the one that it had.
    pub(crate) fn replace_outdated(
        &mut self,
        id: PartitionId,
        log: Option<OutdatedLog>,
    ) -> Option<OutdatedLog> {
        match log {
            Some(log) => self.outdated.insert(id, log),
            None => self.outdated.remove(&id),
        }
    }

    pub(crate) fn take_swap(&mut self, id: PartitionId) -> Option<Swap> {
        self.swaps.remove(&id)
    }
}

impl Follower<'_> {
    /// Whether appending these records could leave a compacted log with records whose tombstone or transaction marker
    /// the leader has already removed.
    pub(crate) fn may_miss_tombstones(
        &mut self,
        now: Now,
        id: PartitionId,
        records: &Pieces,
    ) -> bool {
        self.partitions.serving(id).is_ok_and(|(_, partition)| {
            let retention_ms = partition.config.delete_retention_ms;
            partition.config.cleanup_policy.compact
                && partition
                    .store
                    .may_miss_tombstones(records, retention_ms, now)
        })
    }
}

impl Replicator<'_> {
    /// Restarts the replica at the leader's log start. A copy that starts over keeps its original fallback.
    pub(crate) fn recopy(
        &mut self,
        now: Now,
        id: PartitionId,
        leader: Marks,
        out: &mut Outbox,
    ) -> Result<(), ErrorCode> {
        let (slot, partition) = self.partitions.serving(id)?;
        let store = &partition.store;
        let outdated = OutdatedLog::new(
            store.directory(),
            store.log(),
            partition.epoch,
            leader.high_watermark,
            now.wall,
        );
        self.truncate_log(id, Cut::All(leader.log_start), out)?;
        let fallback = self.take_fallback(slot);
        let recopies = &mut self.service.recopies;
        if fallback.is_none() {
            recopies.swaps.insert(id, Swap::SetAside(outdated.clone()));
        }
        recopies.outdated.insert(id, fallback.unwrap_or(outdated));
        Ok(())
    }

    /// Begins to restore the outdated log if the copy is incomplete. Returns whether the partition is reopening.
    pub(super) fn restore_outdated_log(&mut self, slot: PartitionSlot, out: &mut Outbox) -> bool {
        let Some(outdated) = self.take_fallback(slot) else {
            return false;
        };
        let partition = self.partitions.slot(slot);
        let (id, start) = (partition.id, partition.store.log().log_start());
        let swap = Some(Swap::Restore(outdated));
        self.begin_truncation(id, Cut::All(start), swap, out)
            .is_ok()
    }

    fn take_fallback(&mut self, slot: PartitionSlot) -> Option<OutdatedLog> {
        let id = self.partitions.slot(slot).id;
        let outdated = self.service.recopies.outdated.remove(&id)?;
        let store = &self.partitions.slot(slot).store;
        outdated
            .is_fallback_for(store.directory(), store.log())
            .then_some(outdated)
    }
}
