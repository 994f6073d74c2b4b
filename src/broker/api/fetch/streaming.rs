//! Serves a consumer's session from partitions on other shards without asking their owners, and once per burst.
//!
//! A streaming subscription publishes each stretch of new records. As long as the client asks for the offset at which the
//! last stretch ended, the next ones are its response. Anything else makes the partition stale, and a read starts over.
//!
//! The shards of one produce request commit within a short time of each other. If responses keep splitting such bursts,
//! a fetch that the first shard has woken waits a moment for the others, for as long as that keeps paying off.

use super::incremental::session;
use super::session::{FetchSession, Wanted};
use super::{Fetch, FetchPart};
use crate::api::request::Context;
use crate::io::FileRange;
use crate::mail::{PartitionChange, ReadResult, TailRecords};
use crate::mutation::bug::Bug;
use crate::types::{Now, Offset};
use crate::wire::ErrorCode;

/// How long a fetch waits for the rest of a burst, in microseconds.
const BURST_US: u64 = 250;
/// Records that a fetch finds waiting this soon after others, in microseconds, are a sign of a split burst.
const SPLIT_US: u64 = 1_000;
/// Fetches wait after so many signs. A wait in vain takes as many back, and one that pays off adds one.
const SIGNS_MIN: u8 = 16;
const SIGNS_MAX: u8 = 64;

/// Where a streaming subscription stands, as far as the session has taken its changes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tail {
    /// What it was read with, but the offset is that of its next records.
    wanted: Wanted,
    high_watermark: Offset,
}

impl Tail {
    /// After the read that has begun it.
    pub(super) fn after(result: &ReadResult, wanted: Wanted) -> Option<Tail> {
        let offset = result.readable_to.0;
        let is_served = result.error == ErrorCode::NONE && result.elsewhere.is_none();
        (is_served && offset >= 0).then_some(Tail {
            wanted: Wanted { offset, ..wanted },
            high_watermark: result.high_watermark,
        })
    }

    #[inline]
    pub(super) fn continues(self, wanted: Wanted) -> bool {
        let offset = match Bug::StreamedRecordsSkipped.is_planted() {
            true => self.wanted.offset,
            false => wanted.offset,
        };
        self.wanted == Wanted { offset, ..wanted }
    }
}

/// Whether a session's records come in bursts from several shards.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Bursts {
    /// When streamed records were last taken.
    taken_us: u64,
    signs: u8,
}

impl Bursts {
    fn on_records(&mut self, now_us: u64, were_waiting: bool) {
        let before_us = std::mem::replace(&mut self.taken_us, now_us);
        if were_waiting && before_us < now_us && now_us < before_us + SPLIT_US {
            self.signs = SIGNS_MAX.min(self.signs + 1);
        }
    }

    fn on_waited(&mut self, has_paid_off: bool) {
        self.signs = match has_paid_off {
            true => SIGNS_MAX.min(self.signs + 1),
            false => self.signs.saturating_sub(SIGNS_MIN),
        };
    }
}

impl FetchSession {
    pub(super) fn end_streaming(&mut self, id: u32) {
        if let Some(entry) = self.entry(id) {
            entry.tail = None;
        }
    }

    /// Whether the change was published before the entry's last read, whose result covers it.
    #[inline(never)]
    pub(super) fn has_seen(&mut self, id: u32, change: &PartitionChange) -> bool {
        match (self.entry(id).and_then(|entry| entry.tail), change) {
            (Some(tail), PartitionChange::Offsets(it)) => it.high_watermark < tail.high_watermark,
            (Some(tail), PartitionChange::Tail(records)) => records.to.0 <= tail.wanted.offset,
            _ => false,
        }
    }

    /// Applies a change as far as it concerns a streaming subscription. Returns what is left to do for any subscription.
    /// `is_first` if it was published before the fetch arrived.
    #[inline(never)]
    pub(super) fn stream(
        &mut self,
        now: Now,
        is_first: bool,
        part: &mut FetchPart,
        change: PartitionChange,
    ) -> Option<PartitionChange> {
        let entry = self.entry(part.session.entry).expect("it has a part");
        let (Some(tail), wanted) = (&mut entry.tail, Offset(entry.wanted.offset)) else {
            return Some(change);
        };
        match change {
            PartitionChange::Offsets(offsets) if offsets.log_start <= wanted => {
                tail.high_watermark = offsets.high_watermark;
                return Some(change);
            }
            PartitionChange::Tail(records)
                if records.from.0 == tail.wanted.offset
                    && records.offsets.log_start <= wanted
                    && part.append(&records, wanted) =>
            {
                tail.wanted.offset = records.to.0;
                tail.high_watermark = records.offsets.high_watermark;
                self.bursts.on_records(now.monotonic_us, is_first);
                return None;
            }
            _ => entry.tail = None,
        }
        Some(PartitionChange::Stale)
    }
}

impl FetchPart {
    /// Adds streamed records to its result. Returns `false` if it needs a read instead.
    fn append(&mut self, records: &TailRecords, wanted: Offset) -> bool {
        let (Ok(target), Some(file)) = (&self.target, records.file.upgrade()) else {
            return false;
        };
        if self.session.is_stale {
            return false;
        }
        let result = self
            .result
            .get_or_insert_with(|| ReadResult::refused(ErrorCode::NONE));
        match &mut result.range {
            None if wanted == records.from || Bug::StreamedRecordsSkipped.is_planted() => {
                result.first_batch = records.first_batch;
                result.base_offset = records.base_offset;
                result.range = Some(FileRange {
                    file,
                    position: records.position,
                    length: records.length,
                });
            }
            Some(range)
                if records.file.is_of(&range.file)
                    && range.position + range.length == records.position
                    && result.aborted.is_empty() =>
            {
                let length_max = target.bytes_max.max(result.first_batch.into());
                range.length = length_max.min(range.length + records.length);
            }
            _ => return false,
        }
        records.offsets.apply_to(result);
        (result.readable_to, result.is_sealed) = (records.to, records.is_sealed);
        self.session.has_records = true;
        true
    }
}

impl Fetch {
    /// Whether a fetch that has been woken goes on waiting.
    #[inline(never)]
    pub(super) fn awaits_rest_of_burst(&mut self, context: &mut Context<'_>) -> bool {
        let until_us = context.now.monotonic_us + BURST_US;
        if self.has_session()
            && session(context).bursts.signs >= SIGNS_MIN
            && until_us < self.deadline_us
        {
            self.gathers_until_us.get_or_insert(until_us);
        }
        self.gathers_until_us.is_some()
    }

    #[inline(never)]
    pub(super) fn end_burst(&mut self, context: &mut Context<'_>) {
        // A timeout comes early when the broker stops.
        self.is_late |= Some(context.now.monotonic_us) < self.gathers_until_us.take();
        self.ask(context);
        let changed = self
            .parts
            .iter()
            .filter(|it| it.session.has_records || it.session.is_stale);
        let mut owners = changed.filter_map(|it| Some(context.owner(it.target.ok()?.partition)));
        let has_several = owners
            .next()
            .is_some_and(|first| owners.any(|it| it != first));
        session(context).bursts.on_waited(has_several);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fetches_wait_only_while_that_keeps_gathering_several_shards() {
        let mut bursts = Bursts::default();
        for burst in 1..=u64::from(SIGNS_MIN) {
            assert!(bursts.signs < SIGNS_MIN);
            // Neither two partitions in one response are a split, nor records that the next fetch has to wait for.
            for (at_us, were_waiting) in [(0, true), (0, true), (300, true), (600, false)] {
                bursts.on_records(burst * 10_000 + at_us, were_waiting);
            }
        }
        assert_eq!(bursts.signs, SIGNS_MIN);
        bursts.on_waited(true);
        assert!(bursts.signs >= SIGNS_MIN);
        bursts.on_waited(false);
        assert!(bursts.signs < SIGNS_MIN);
    }
}
