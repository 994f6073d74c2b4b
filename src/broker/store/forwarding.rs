//! Questions that a store passes on to one of its parts.

use super::gaps::GapVerdict;
use super::{Store, Want};
use crate::log::Corruption;
use crate::types::{NodeId, Now, Offset};

impl Store {
    pub(crate) fn is_failing(&self) -> bool {
        self.health().is_failing()
    }

    pub(crate) fn has_read_fault(&self) -> bool {
        self.health().has_read_fault()
    }

    #[inline]
    pub(crate) fn has_awaited_flushes(&self) -> bool {
        self.durability().has_awaited_flushes()
    }

    pub(crate) fn is_queued_for_commit(&self) -> bool {
        self.durability().is_queued_for_commit()
    }

    pub(crate) fn owes_checkpoint(&self) -> bool {
        self.durability().owes_checkpoint()
    }

    pub(crate) fn is_writing_epochs(&self) -> bool {
        self.durability().epochs().is_writing()
    }

    pub(crate) fn is_compacting(&self) -> bool {
        self.cleaning().is_compacting()
    }

    pub(crate) fn is_uncleanable(&self) -> bool {
        self.cleaning().is_uncleanable()
    }

    pub(crate) fn uncleanable_segment(&self) -> Option<Offset> {
        self.cleaning().uncleanable_segment()
    }

    pub(crate) fn corruptions(&self) -> impl Iterator<Item = &Corruption> {
        self.integrity().corruptions()
    }

    pub(crate) fn is_corrupt_at(&self, want: &Want) -> bool {
        self.integrity().is_corrupt_at(want)
    }

    pub(crate) fn is_uncommitted_and_corrupt_at(&self, offset: Offset) -> bool {
        self.integrity().is_uncommitted_and_corrupt_at(offset)
    }

    pub(crate) fn suspects_gap_behind(&self, segment: Offset) -> bool {
        self.integrity().suspects_gap_behind(segment)
    }

    pub(crate) fn may_lack_markers_after(&self, offset: Offset) -> bool {
        self.integrity().may_lack_markers_after(offset)
    }

    pub(crate) fn has_passed_gap(&self, offset: Offset, segment: Offset) -> bool {
        self.integrity().has_passed_gap(offset, segment)
    }

    pub(crate) fn is_gap_known(&self, segment: Offset) -> bool {
        self.integrity().is_gap_known(segment)
    }

    pub(crate) fn is_gap_overdue(&self, segment: Offset) -> bool {
        self.integrity().is_gap_overdue(segment)
    }

    pub(crate) fn may_be_torn(&self, corruption: &Corruption) -> bool {
        self.integrity().may_be_torn(corruption)
    }

    pub(crate) fn add_corruption(&mut self, new: Corruption) -> bool {
        self.repairs().add_corruption(new)
    }

    pub(crate) fn repaired(&mut self, repaired: &Corruption, length: u64, next: Offset) {
        self.repairs().repaired(repaired, length, next)
    }

    pub(crate) fn accept_gap(&mut self, segment: Offset) {
        self.repairs().accept_gap(segment)
    }

    pub(crate) fn gap_lacked_by(
        &mut self,
        now: Now,
        gap: &Corruption,
        source: NodeId,
        has_later_records: bool,
    ) {
        self.repairs()
            .gap_lacked_by(now, gap, source, has_later_records)
    }

    pub(crate) fn gap_filled_to(
        &mut self,
        now: Now,
        gap: &Corruption,
        next: Offset,
        source: NodeId,
    ) {
        self.repairs().gap_filled_to(now, gap, next, source)
    }

    pub(crate) fn review_gaps(
        &mut self,
        now: Now,
        sources: &[NodeId],
        timeout_ms: u64,
    ) -> Option<GapVerdict> {
        self.repairs().review_gaps(now, sources, timeout_ms)
    }
}
