//! The lag of a consumer group in a partition. The metrics, the command line, `doctor` and the console all take it from here.

use crate::batch::Header;
use crate::batch::stream::RecordStream;
use crate::types::{Offset, Timestamp};
use std::ops::Range;

/// A larger lag is assumed to include a record, by a tool that cannot read every partition.
const MARKERS_MAX: i64 = 16;

/// What a log has for a consumer at some offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Waiting {
    /// A record with this timestamp, which is negative if it has none.
    Since(Timestamp),
    /// No record before this offset: only transaction markers, and what compaction has removed.
    NoneBefore(Offset),
}

impl Waiting {
    /// Looks through batches that were read for `offset`, of which the last may be cut off. `None` if they tell nothing. A
    /// batch that cannot be decompressed counts as a record with its largest timestamp.
    pub fn among(mut batches: &[u8], offset: Offset) -> Option<Waiting> {
        let mut passed = None;
        while let Some(header) = Header::find(batches) {
            let is_empty = header.record_count <= 0 && !header.is_legacy();
            let whole = batches.get(..header.size());
            if !header.is_control() && !is_empty && header.last_offset() >= offset {
                let time = match (time_by_header(&header, offset), whole) {
                    (Some(time), _) => Some(time),
                    (None, Some(batch)) => RecordStream::find(&header, batch, |at, _| at >= offset)
                        .map_or(Some(header.max_timestamp), |found| {
                            found.map(|(_, time)| time)
                        }),
                    (None, None) => break,
                };
                if let Some(time) = time {
                    return Some(Waiting::Since(time));
                }
            }
            passed = Some(header.next_offset()).filter(|next| *next > offset);
            batches = batches.get(header.size()..).unwrap_or_default();
        }
        passed.map(Waiting::NoneBefore)
    }
}

/// The timestamp of the batch's first record from `offset` on, if no record has to be read for it.
fn time_by_header(header: &Header, offset: Offset) -> Option<Timestamp> {
    if header.is_legacy() || header.is_thinned() || header.delete_horizon().is_some() {
        None
    } else if header.is_log_append_time() || header.base_timestamp == header.max_timestamp {
        Some(header.max_timestamp)
    } else {
        (offset <= header.base_offset).then_some(header.base_timestamp)
    }
}

/// How far a group is behind in one partition, from the first record that it will get.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lag {
    committed: Option<Offset>,
    start: Offset,
    end: Offset,
    waiting: Option<Waiting>,
}

impl Lag {
    /// `log` runs from the log start offset to the high watermark, which must have been read after `committed`. A negative
    /// offset is no commit.
    pub fn new(committed: Option<Offset>, log: Range<Offset>) -> Lag {
        Lag {
            committed: committed.filter(|offset| offset.0 >= 0),
            start: log.start.clamp(Offset(0), log.end.max(Offset(0))),
            end: log.end.max(Offset(0)),
            waiting: None,
        }
    }

    /// The high watermark.
    pub fn end(&self) -> Offset {
        self.end
    }

    /// The offset at which the group goes on. Without a commit in a log that has records, or with one beyond the end, that
    /// is up to the consumer.
    pub fn next(&self) -> Option<Offset> {
        match self.committed {
            Some(committed) => (committed <= self.end).then(|| committed.max(self.start)),
            None => (self.start == self.end).then_some(self.end),
        }
    }

    /// Where the log has to be read to find the first waiting record. `None` once it is found, or if there is none.
    pub fn unread_from(&self) -> Option<Offset> {
        let offset = match (self.next()?, self.waiting) {
            (_, Some(Waiting::Since(_))) => return None,
            (next, Some(Waiting::NoneBefore(offset))) => next.max(offset),
            (next, None) => next,
        };
        (offset < self.end).then_some(offset)
    }

    /// Takes what the log has at [`Lag::unread_from`].
    pub fn learn(&mut self, waiting: Waiting) {
        self.waiting = Some(waiting);
    }

    /// The offsets from [`Lag::next`] to the end, or 0 if none of them has a record.
    pub fn records(&self) -> Option<i64> {
        let offsets = self.end.0 - self.next()?.0;
        let is_waiting = matches!(self.waiting, Some(Waiting::Since(_)));
        Some(if is_waiting || self.unread_from().is_some() {
            offsets
        } else {
            0
        })
    }

    /// Whether reading the log may still turn [`Lag::records`] to 0.
    pub fn may_be_markers(&self) -> bool {
        (self.unread_from()).is_some_and(|offset| self.end.0 - offset.0 <= MARKERS_MAX)
    }

    /// The age of the first waiting record in milliseconds, or 0 if there is none.
    pub fn age_ms(&self, now: Timestamp) -> Option<i64> {
        match (self.records()?, self.waiting) {
            (0, _) => Some(0),
            (_, Some(Waiting::Since(time))) if time.0 >= 0 => {
                Some(now.0.saturating_sub(time.0).max(0))
            }
            _ => None,
        }
    }

    /// The offsets that were deleted before the group had committed them.
    pub fn deleted(&self) -> i64 {
        self.committed.map_or(0, |it| (self.start.0 - it.0).max(0))
    }

    /// By how many offsets the commit lies beyond the end.
    pub fn beyond_end(&self) -> i64 {
        self.committed.map_or(0, |it| (it.0 - self.end.0).max(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{Builder, Codec, HEADER_BYTES, LAST_OFFSET_DELTA};
    use crate::types::LeaderEpoch;

    /// Three records, whose timestamps are 1,000 more than their offsets.
    fn records(base: i64) -> Vec<u8> {
        let mut batch = Builder::new(Offset(base), LeaderEpoch(0)).codec(Codec::Zstd);
        for offset in base..base + 3 {
            batch.push(Timestamp(1000 + offset), None, Some(b"value"), &[]);
        }
        batch.finish()
    }

    fn marker(base: i64) -> Vec<u8> {
        let mut batch = Builder::new(Offset(base), LeaderEpoch(0))
            .transactional()
            .control();
        batch.push_control(Timestamp(1), 1, &[0; 6]);
        batch.finish()
    }

    #[test]
    fn the_first_waiting_record_lies_behind_markers_and_gaps() {
        let mut thinned = records(4);
        thinned[LAST_OFFSET_DELTA..][..4].copy_from_slice(&4i32.to_be_bytes());
        let log = [
            records(0),
            marker(3),
            thinned,
            marker(9),
            records(20),
            marker(23),
        ]
        .concat();
        let since = |offset: i64| Some(Waiting::Since(Timestamp(1000 + offset)));
        for (offset, first) in [(0, 0), (2, 2), (3, 4), (6, 6), (7, 20), (9, 20), (21, 21)] {
            assert_eq!(
                Waiting::among(&log, Offset(offset)),
                since(first),
                "{offset}"
            );
        }
        assert_eq!(
            Waiting::among(&log, Offset(23)),
            Some(Waiting::NoneBefore(Offset(24)))
        );
        assert_eq!(Waiting::among(&log, Offset(24)), None);
        let cut = [&marker(3), &records(4)[..HEADER_BYTES]].concat();
        assert_eq!(Waiting::among(&cut, Offset(3)), since(4));
        assert_eq!(Waiting::among(&cut, Offset(5)), None);
    }

    #[test]
    fn lag_begins_at_the_first_record_that_the_group_will_get() {
        let (since, none_before) = (Waiting::Since(Timestamp(400)), |it| {
            Waiting::NoneBefore(Offset(it))
        });
        for (committed, log, waiting, expected) in [
            (Some(12), 10..20, Some(since), (Some(8), Some(600))),
            (Some(12), 10..20, None, (Some(8), None)),
            (Some(3), 10..20, Some(since), (Some(10), Some(600))),
            (Some(3), 20..20, None, (Some(0), Some(0))),
            (Some(20), 10..20, None, (Some(0), Some(0))),
            (Some(18), 10..20, Some(none_before(20)), (Some(0), Some(0))),
            (Some(18), 10..20, Some(none_before(19)), (Some(2), None)),
            (Some(21), 10..20, None, (None, None)),
            (None, 10..20, None, (None, None)),
            (Some(-1), 10..20, None, (None, None)),
            (None, 20..20, None, (Some(0), Some(0))),
        ] {
            let mut lag = Lag::new(committed.map(Offset), Offset(log.start)..Offset(log.end));
            waiting.into_iter().for_each(|it| lag.learn(it));
            assert_eq!(
                (lag.records(), lag.age_ms(Timestamp(1000))),
                expected,
                "{lag:?}"
            );
        }
    }
}
