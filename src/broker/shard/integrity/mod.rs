//! Finds damage in a shard's logs and repairs it. [`crate::integrity`] decides, and `cluster::repairs` fetches the records.
//!
//! The data path only reports: suspect reads in [`Readers`], damaged ranges in [`Partitions`]. What needs a replica's role
//! is left to `replication` as a [`Step`].

mod confirmations;
mod repair;
mod salvage;
mod scrubber;

pub(crate) use confirmations::{Confirmations, Waiter};
pub(crate) use salvage::Salvages;
pub(crate) use scrubber::{Progress as ScrubProgress, Scrubber, rewrite_indexes};

use crate::io::Pieces;
use crate::log::Corruption;
use crate::mail::Outbox;
use crate::shard::data::{Activity, PartitionSlot, Partitions, REMOTE_TIER, Readers, Turn};
use crate::types::{LeaderEpoch, NodeId, Now, Offset, PartitionId};
use bytes::Bytes;

#[derive(Default)]
pub(crate) struct IntegrityService {
    pub(crate) scrubber: Scrubber,
    pub(crate) confirmations: Confirmations,
    pub(crate) salvages: Salvages,
    pub(crate) history: repair::History,
}

/// What replication has to do for a repair to continue.
#[must_use]
pub(crate) enum Step {
    /// Tell the controller where the log ends in that leader epoch.
    Report {
        slot: PartitionSlot,
        epoch: LeaderEpoch,
    },
    /// Append these batches as a follower does, and then take up the pending role.
    Append {
        slot: PartitionSlot,
        batches: Pieces,
    },
    /// Take up the pending role.
    TakeRole { slot: PartitionSlot },
    /// Have the copier begin the search of the remote tier that the log has requested.
    SearchRemote { id: PartitionId },
    /// Open the log again, which ends at `end`, so that it takes in its new segments.
    Reopen { id: PartitionId, end: Offset },
    /// Let another in-sync replica lead.
    HandOver { slot: PartitionSlot },
}

impl IntegrityService {
    /// Begins to repair what opening a log has found.
    pub(crate) fn on_log_opened(&mut self, partitions: &mut Partitions, slot: PartitionSlot) {
        let partition = partitions.slot(slot);
        let (id, Some(damage)) = (partition.id, partition.store.take_damage()) else {
            return;
        };
        for gap in damage.gaps {
            partitions.slot(slot).store.repairs().add_corruption(gap);
            partitions.want_repair(id);
        }
        for offsets in damage.lost {
            let store = &mut partitions.slot(slot).store;
            store.repairs().add_lost_range(offsets);
        }
        self.scrubber.verify_again(id, damage.formerly_corrupt);
        if let Some(entry) = damage.quarantine_entry {
            self.salvages.add_entry(partitions, id, entry);
        }
    }

    /// The partition has left its slot.
    pub(crate) fn forget(&mut self, partitions: &mut Partitions, id: PartitionId) {
        self.scrubber.forget(id);
        self.salvages.forget(partitions, id);
    }
}

/// The service with what it works on, for callers outside the shard.
pub(crate) struct Repairer<'a> {
    pub(super) service: &'a mut IntegrityService,
    pub(super) partitions: &'a mut Partitions,
    pub(super) readers: &'a mut Readers,
}

impl Repairer<'_> {
    /// The partitions that have come to need a repair since the last call.
    pub(crate) fn take_wanted(&mut self) -> Vec<PartitionId> {
        self.partitions.take_wanted_repairs()
    }

    pub(crate) fn corruptions(&self, id: PartitionId) -> Vec<Corruption> {
        let partition = self.partitions.by_id(id).into_iter();
        partition
            .flat_map(|it| it.store.integrity().corruptions())
            .cloned()
            .collect()
    }

    /// The offset from which to fetch another replica's records for a damaged range.
    pub(crate) fn fetch_offset(&self, id: PartitionId, range: &Corruption) -> Option<Offset> {
        Some(
            self.partitions
                .by_id(id)?
                .store
                .integrity()
                .fetch_offset(range),
        )
    }

    /// See [`crate::integrity::Integrity::continuation`].
    pub(crate) fn continuation(
        &self,
        id: PartitionId,
        range: &Corruption,
        records: &[u8],
    ) -> Option<(usize, Offset)> {
        let partition = self.partitions.by_id(id)?;
        partition.store.integrity().continuation(range, records)
    }

    pub(crate) fn has_pending_file_check(&self, id: PartitionId) -> bool {
        let partition = self.partitions.by_id(id);
        partition.is_some_and(|it| it.store.integrity().has_pending_file_check())
    }

    /// The placeholder node id of the remote tier, if the partition can be repaired from there.
    pub(crate) fn remote_source(&self, id: PartitionId) -> Option<NodeId> {
        self.partitions
            .may_repair_from_remote(id)
            .then_some(REMOTE_TIER)
    }

    /// Ends the inquiries into a log's gaps that all `sources` have answered.
    pub(crate) fn review_gaps(
        &mut self,
        now: Now,
        id: PartitionId,
        sources: &[NodeId],
        out: &mut Outbox,
    ) -> Option<Step> {
        repair::review_gaps(self.partitions, now, id, sources, out).or_else(|| {
            // A new replica may be waiting for its repairs before it follows.
            let (slot, partition) = self.partitions.find(id)?;
            let is_to_follow = matches!(partition.state.pending_role(), Some(Turn::Follow(..)));
            is_to_follow.then_some(Step::TakeRole { slot })
        })
    }

    /// Another replica has no fitting records for a damaged range. That does not count while a repair runs or has to wait.
    pub(crate) fn note_futile_response(&mut self, id: PartitionId) {
        if let Some((_, partition)) = self.partitions.find(id)
            && partition.may_begin(Activity::Repair)
        {
            partition.unverified.note_response(partition.repairs);
        }
    }

    /// Another replica has sent these records for a damaged range.
    pub(crate) fn repair(
        &mut self,
        now: Now,
        (id, range): (PartitionId, Corruption),
        source: NodeId,
        records: Bytes,
        out: &mut Outbox,
    ) -> Option<Step> {
        let (partitions, damaged) = (&mut *self.partitions, (id, range.clone()));
        repair::repair(partitions, now, damaged, source, records.clone(), out);
        self.note_futile_response(id);
        repair::review_leadership(self.partitions, now, (id, &range), source, &records)
    }

    pub(crate) fn repair_from_remote(
        &mut self,
        id: PartitionId,
        range: Corruption,
        out: &mut Outbox,
    ) {
        self.readers
            .repair_from_remote(self.partitions, id, range, out, repair::repair);
    }
}
