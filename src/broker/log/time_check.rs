//! Checks a segment's time index against its batches.
//!
//! A wrong entry misleads ListOffsets. A wrong last entry also gives the segment a wrong age, by which retention deletes it.

use super::index::{Indexes, TIME_ENTRY_BYTES};
use super::{TimeEntry, TimeIndex};
use crate::batch::Header;
use crate::types::{Offset, Timestamp};
use bytes::Bytes;

/// Follows a pass over all batches of a segment.
#[derive(Debug)]
pub(super) struct TimeCheck {
    base: Offset,
    stored: Bytes,
    /// The first stored entry that the pass has not reached.
    entry: usize,
    /// The largest timestamp so far, and the last offset of the first batch that has it.
    largest: TimeEntry,
    rebuilt: Indexes,
    is_wrong: bool,
}

impl TimeCheck {
    pub(super) fn new(base: Offset, stored: Bytes) -> TimeCheck {
        TimeCheck {
            base,
            is_wrong: !stored.len().is_multiple_of(TIME_ENTRY_BYTES),
            stored,
            entry: 0,
            largest: TimeEntry {
                timestamp: Timestamp::NONE,
                offset: base,
            },
            rebuilt: Indexes::default(),
        }
    }

    /// Takes the next batch, whose header tells its largest timestamp.
    pub(super) fn pass(&mut self, header: &Header) {
        if header.max_timestamp > self.largest.timestamp {
            self.largest = TimeEntry {
                timestamp: header.max_timestamp,
                offset: header.last_offset(),
            };
        }
        let stored = TimeIndex::new(self.base, &self.stored);
        while let Some(entry) = stored.get(self.entry)
            && entry.offset <= header.last_offset()
        {
            // Brokers differ in which offset of the batch they name.
            self.is_wrong |=
                entry.timestamp != self.largest.timestamp || entry.offset > self.largest.offset;
            self.entry += 1;
        }
    }

    /// Gives the rebuilt index an entry, if the time has advanced since its last.
    pub(super) fn add_entry(&mut self) {
        let last = TimeIndex::new(self.base, &self.rebuilt.times).last();
        if self.largest.timestamp > last.map_or(Timestamp::NONE, |last| last.timestamp) {
            self.rebuilt.add_time(self.base, self.largest);
        }
    }

    /// After the last batch: the correct index, if the stored one is wrong.
    pub(super) fn finish(mut self) -> Option<Vec<u8>> {
        let stored = TimeIndex::new(self.base, &self.stored);
        let last = stored.last().map_or(Timestamp::NONE, |last| last.timestamp);
        let is_wrong = self.is_wrong || self.entry < stored.len() || last != self.largest.timestamp;
        self.add_entry();
        is_wrong.then_some(self.rebuilt.times)
    }
}
