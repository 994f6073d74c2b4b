//! When the corrupt ranges of a segment may be given up (`store::excision`).

use super::{Integrity, Repairs};
use crate::types::{Now, Offset};

/// The pause after a failed attempt, each of which reads a whole segment, in microseconds.
const RETRY_US: u64 = 600_000_000;

impl Integrity<'_> {
    /// The segment that holds `from`, if it has corrupt ranges and no other copy of it exists from that offset on.
    pub(crate) fn excisable_segment(self, now: Now, from: Offset) -> Option<Offset> {
        let (log, gaps) = (self.log, self.ranges.gaps.as_ref());
        let base = log.segments().rfind(|it| it.base <= from)?.base;
        let mut ranges = self
            .corruptions()
            .filter(|it| it.segment == base)
            .peekable();
        let is_excisable = ranges.peek().is_some()
            // A reader gets past a gap only with a later record.
            && ranges.all(|it| {
                it.offsets.start.max(log.local_log_start()) >= from && it.offsets.end < log.log_end()
            })
            // Finishing a swap discards the evidence of gaps.
            && self.known_gaps().next().is_none()
            && gaps.is_none_or(|gaps| gaps.excision_due_us <= now.monotonic_us);
        is_excisable.then_some(base)
    }
}

impl Repairs<'_> {
    pub(crate) fn postpone_excision(&mut self, now: Now) {
        self.ranges.gaps.get_or_insert_default().excision_due_us = now.monotonic_us + RETRY_US;
    }
}
