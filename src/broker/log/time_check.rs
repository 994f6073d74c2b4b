//! Checks a segment's time index against its batches.
//!
//! A wrong entry misleads ListOffsets. A wrong last entry also gives the segment a wrong age.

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
    /// The largest timestamp in the headers of batches with records, and the last offset of the first batch that has it.
    /// Brokers differ in whether other timestamps count.
    stated: TimeEntry,
    /// No entry may exceed it.
    ceiling: Timestamp,
    rebuilt: Indexes,
    /// The first thing that is wrong with the stored index.
    mismatch: Option<String>,
}

impl TimeCheck {
    pub(super) fn new(base: Offset, stored: Bytes) -> TimeCheck {
        let none = TimeEntry {
            timestamp: Timestamp::NONE,
            offset: base,
        };
        let (index, mut before) = (TimeIndex::new(base, &stored), none);
        let mut mismatch = (!stored.len().is_multiple_of(TIME_ENTRY_BYTES))
            .then(|| "its last entry is incomplete".to_owned());
        for entry in (0..).map_while(|at| index.get(at)) {
            if entry.timestamp <= before.timestamp || entry.offset < before.offset {
                let offset = before.offset;
                mismatch = Some(format!("the entry behind offset {offset} does not ascend"));
                break;
            }
            before = entry;
        }
        TimeCheck {
            base,
            stored,
            entry: 0,
            stated: none,
            ceiling: Timestamp::NONE,
            rebuilt: Indexes::default(),
            mismatch,
        }
    }

    /// Takes the next batch, whose records have this largest timestamp.
    pub(super) fn pass(&mut self, header: &Header, time: Timestamp) {
        self.ceiling = self.ceiling.max(time).max(header.max_timestamp);
        if header.max_timestamp > self.stated.timestamp && header.record_count > 0 {
            self.stated = TimeEntry {
                timestamp: header.max_timestamp,
                offset: header.last_offset(),
            };
        }
        while let Some(entry) = self.pop_entry_before(header.next_offset()) {
            let stated = self.stated;
            // Brokers differ in which offset of the batch they name.
            let is_late = entry.timestamp == stated.timestamp && entry.offset > stated.offset;
            if is_late || !self.accepts(entry.timestamp) {
                self.mismatch.get_or_insert_with(|| {
                    format!(
                        "the entry of offset {} says {}, the largest timestamp up to there is {} at offset {}",
                        entry.offset, entry.timestamp, stated.timestamp, stated.offset
                    )
                });
            }
        }
    }

    /// Passes corrupt batches before that offset, which may have had any timestamp.
    pub(super) fn skip(&mut self, next: Offset) {
        while self.pop_entry_before(next).is_some() {}
        self.ceiling = Timestamp(i64::MAX);
    }

    fn accepts(&self, timestamp: Timestamp) -> bool {
        (self.stated.timestamp..=self.ceiling).contains(&timestamp)
    }

    fn pop_entry_before(&mut self, offset: Offset) -> Option<TimeEntry> {
        let entry = TimeIndex::new(self.base, &self.stored).get(self.entry);
        let entry = entry.filter(|entry| entry.offset < offset)?;
        self.entry += 1;
        Some(entry)
    }

    /// Gives the rebuilt index an entry, if the time has advanced since its last.
    pub(super) fn add_entry(&mut self, largest: TimeEntry) {
        add_if_later(&mut self.rebuilt, self.base, largest);
    }

    /// After the last batch: what is wrong with the stored index. Only that of a closed segment must end with the largest
    /// timestamp.
    pub(super) fn mismatch(&self, is_closed: bool) -> Option<String> {
        let stored = TimeIndex::new(self.base, &self.stored);
        let unreached = stored.get(self.entry).map(|entry| {
            format!(
                "the entry of offset {} lies beyond the last batch",
                entry.offset
            )
        });
        let last = stored.last().map_or(Timestamp::NONE, |last| last.timestamp);
        self.mismatch.clone().or(unreached).or_else(|| {
            let largest = self.stated.timestamp;
            (is_closed && !self.accepts(last))
                .then(|| format!("it ends at {last}, the largest timestamp is {largest}"))
        })
    }

    /// The index of a closed segment with this largest timestamp.
    pub(super) fn rebuilt(&self, largest: TimeEntry) -> Vec<u8> {
        let mut rebuilt = self.rebuilt.clone();
        add_if_later(&mut rebuilt, self.base, largest);
        rebuilt.times
    }
}

fn add_if_later(indexes: &mut Indexes, base: Offset, entry: TimeEntry) {
    let last = TimeIndex::new(base, &indexes.times).last();
    if entry.timestamp > last.map_or(Timestamp::NONE, |last| last.timestamp) {
        indexes.add_time(base, entry);
    }
}
