//! When the corrupt ranges of a segment may be given up (`store::excision`).

use super::{Integrity, Repairs};
use crate::types::{LeaderEpoch, Now, Offset, Uuid};
use std::ops::Range;

/// The pause after a failed attempt, each of which reads a whole segment, in microseconds.
const RETRY_US: u64 = 600_000_000;

/// A survey of the remote tier that also looks into unfinished copies. An upload may have completed without its metadata
/// record, and then has intact what has been damaged or lost locally since.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RemoteSearch {
    pub(crate) epoch: LeaderEpoch,
    pub(crate) offsets: Range<Offset>,
}

impl<'a> Integrity<'a> {
    /// The search that an excision or a gap is waiting for in that leader epoch.
    pub(crate) fn pending_remote_search(self, epoch: LeaderEpoch) -> Option<RemoteSearch> {
        let (search, is_complete) = self.ranges.gaps.as_ref()?.remote_search.as_ref()?;
        (search.epoch == epoch && !is_complete).then(|| search.clone())
    }

    /// The start offset and id of each upload that was reported as failed, yet has all its objects and some damaged offsets.
    pub(crate) fn abandoned_uploads(self) -> &'a [(Offset, Uuid)] {
        let gaps = self.ranges.gaps.as_ref();
        gaps.map_or(&[], |it| &it.abandoned_uploads)
    }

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
    /// Requests a search, unless it is the last one. Returns whether it is complete.
    pub(crate) fn require_remote_search(&mut self, search: RemoteSearch) -> bool {
        let last = &mut self.ranges.gaps.get_or_insert_default().remote_search;
        last.take_if(|(last, _)| *last != search);
        last.get_or_insert((search, false)).1
    }

    pub(crate) fn set_abandoned_uploads(&mut self, uploads: Vec<(Offset, Uuid)>) {
        self.ranges.gaps.get_or_insert_default().abandoned_uploads = uploads;
    }

    pub(crate) fn complete_remote_search(&mut self, search: &RemoteSearch) {
        let gaps = self.ranges.gaps.as_mut();
        if let Some((last, is_complete)) = gaps.and_then(|gaps| gaps.remote_search.as_mut()) {
            *is_complete |= last == search;
        }
    }

    pub(crate) fn postpone_excision(&mut self, now: Now) {
        self.ranges.gaps.get_or_insert_default().excision_due_us = now.monotonic_us + RETRY_US;
    }
}
