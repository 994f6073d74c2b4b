//! When the deleted records of a segment that still has others are erased (`log::compaction::erasure`).
//!
//! An erasure copies the rest of the segment. A log start offset that keeps moving would have the same bytes copied again and
//! again, so each byte that is copied is worth some delay: the time for which retention is awaited instead, and the pause
//! before the next erasure.

use super::Store;
use crate::log::{CompactionPlan, RetentionRules};
use crate::types::{Now, Offset};

/// The delay that copying one byte is worth, in microseconds: a day for a GiB.
const DELAY_US_PER_BYTE: u64 = 80;

/// It is not stored: after a restart, the first erasure finds out whether anything is left to do.
#[derive(Default)]
pub(super) struct Erasure {
    /// The offset before which the next one erases, and from when on.
    next: Option<(Offset, u64)>,
    erased_end: Offset,
    paused_until_us: u64,
}

impl Erasure {
    /// A pass has ended, and has copied so many bytes.
    pub(super) fn ended(&mut self, end: Offset, copied_bytes: u64) {
        self.erased_end = end;
        self.paused_until_us += copied_bytes * DELAY_US_PER_BYTE;
    }
}

impl Store {
    /// Schedules the erasure of what is durably deleted by now, for `due_us`. Returns whether it has.
    pub(crate) fn schedule_erasure(
        &mut self,
        rules: Option<&RetentionRules>,
        due_us: u64,
        now: Now,
    ) -> bool {
        let (log, end) = (&self.log, self.durably_deleted_end());
        let erasure = &mut self.erasure;
        erasure
            .next
            .take_if(|(end, _)| log.segment_across(*end).is_none());
        let is_idle = erasure.next.is_none() && erasure.paused_until_us <= now.monotonic_us;
        let Some((segment, _)) = log
            .segment_across(end)
            .filter(|_| is_idle && erasure.erased_end < end)
        else {
            return false;
        };
        // This is the usual case on a follower or a mirror whose segments do not begin where its source's do.
        let patience_ms = (segment.size * DELAY_US_PER_BYTE / 1000) as i64;
        let expiry = log.outlook(rules, now.wall).next;
        let expires_soon =
            expiry.is_some_and(|time| time.0.saturating_sub(now.wall.0) < patience_ms);
        erasure.next = (!expires_soon).then_some((end, due_us));
        !expires_soon
    }

    /// The erasure that may begin now.
    pub(crate) fn erasure_due(&self, now: Now) -> Option<CompactionPlan> {
        let (end, due_us) = self.erasure.next?;
        let is_due = due_us.max(self.erasure.paused_until_us) <= now.monotonic_us;
        (is_due && self.may_rewrite()).then(|| self.log.plan_erasure(end, now.wall))?
    }

    /// If the pass fails, the next check of retention schedules another.
    pub(super) fn erasure_begun(&mut self, now: Now) {
        (self.erasure.next, self.erasure.paused_until_us) = (None, now.monotonic_us);
    }
}
