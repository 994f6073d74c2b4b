//! Checks the indexes of one segment against its batches, and rebuilds the wrong ones.
//!
//! Every verdict on an `.index`, `.timeindex` or `.txnindex` comes from here: the scrubber's, an upload's, and those of
//! `log verify` and `tiers verify`.

use super::offset_check::OffsetCheck;
use super::producers::Marker;
use super::time_check::TimeCheck;
use super::txn_check::TxnCheck;
use super::{FileKind, OffsetEntry, TimeEntry};
use crate::batch::Header;
use crate::types::{Offset, Timestamp};
use std::ops::Range;

/// Follows a pass over the batches of a segment. An index without a check gets no verdict.
#[derive(Debug)]
pub(super) struct IndexCheck {
    pub(super) offsets: Option<OffsetCheck>,
    pub(super) times: Option<TimeCheck>,
    pub(super) transactions: Option<TxnCheck>,
    base: Offset,
    /// The offset after the batches so far.
    next: Offset,
    /// The largest timestamp so far, and the last offset of the first batch that has it.
    largest: TimeEntry,
    index_interval_bytes: u64,
    /// The position of the last batch that has an entry in the rebuilt offset index.
    indexed_position: u64,
}

/// How complete the indexes of a segment must be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Completeness {
    /// They may lack their last entries.
    Active,
    /// The transaction index has every entry.
    Stopped,
    Closed,
}

impl IndexCheck {
    pub(super) fn new(base: Offset, index_interval_bytes: u64) -> IndexCheck {
        IndexCheck {
            offsets: None,
            times: None,
            transactions: None,
            base,
            next: base,
            largest: TimeEntry {
                timestamp: Timestamp::NONE,
                offset: base,
            },
            index_interval_bytes,
            indexed_position: 0,
        }
    }

    /// Takes the next intact batch, the largest timestamp of its records, and its marker.
    pub(super) fn pass(
        &mut self,
        position: u64,
        header: &Header,
        time: Timestamp,
        marker: Option<Marker>,
    ) {
        let last = header.last_offset();
        // Old brokers have written segments whose offsets descend or overflow an entry. No index fits those.
        let relative = last.0.abs_diff(self.base.0);
        if last < self.next || relative.max(position) > i32::MAX as u64 {
            (self.offsets, self.times) = (None, None);
        }
        self.next = header.next_offset();
        if time > self.largest.timestamp {
            self.largest = TimeEntry {
                timestamp: time,
                offset: last,
            };
        }
        let has_entry = position - self.indexed_position > self.index_interval_bytes;
        if has_entry {
            self.indexed_position = position;
        }
        if let Some(offsets) = &mut self.offsets {
            offsets.pass(position, header);
            if has_entry {
                offsets.add_entry(OffsetEntry {
                    offset: last,
                    position,
                });
            }
        }
        if let Some(times) = &mut self.times {
            times.pass(header, time);
            if has_entry {
                times.add_entry(self.largest);
            }
        }
        if let Some(transactions) = &mut self.transactions {
            transactions.pass(header, marker);
        }
    }

    /// Passes corrupt batches, which end at that position. Their entries count as right.
    pub(super) fn skip(&mut self, position: u64, offsets: Range<Offset>) {
        if let Some(check) = &mut self.offsets {
            check.skip(position, offsets.end);
        }
        if let Some(check) = &mut self.times {
            check.skip(offsets.end);
        }
        self.skip_markers(offsets);
    }

    /// Passes offsets that the segment lacks. Their markers still apply to earlier records.
    pub(super) fn skip_markers(&mut self, offsets: Range<Offset>) {
        if let Some(check) = &mut self.transactions {
            check.skip(offsets);
        }
    }

    pub(super) fn largest_time(&self) -> TimeEntry {
        self.largest
    }

    /// After the last batch: the wrong indexes, each with the first thing that is wrong with it.
    pub(super) fn mismatches(&self, completeness: Completeness) -> Vec<(FileKind, String)> {
        let offsets = self.offsets.as_ref().and_then(OffsetCheck::mismatch);
        let times = self.times.as_ref();
        let times = times.and_then(|it| it.mismatch(completeness == Completeness::Closed));
        let aborted = self.transactions.as_ref();
        let aborted = aborted.and_then(|it| it.mismatch(completeness != Completeness::Active));
        [
            (FileKind::Index, offsets),
            (FileKind::TimeIndex, times),
            (FileKind::TxnIndex, aborted),
        ]
        .into_iter()
        .filter_map(|(kind, mismatch)| Some((kind, mismatch?)))
        .collect()
    }

    /// After the last batch of a closed segment: the indexes that replace wrong ones.
    pub(super) fn corrections(&self) -> Vec<(FileKind, Vec<u8>)> {
        let rebuilt = |kind| match kind {
            FileKind::Index => self.offsets.as_ref().map(OffsetCheck::rebuilt),
            FileKind::TimeIndex => self.times.as_ref().map(|it| it.rebuilt(self.largest)),
            FileKind::TxnIndex => self.transactions.as_ref().map(TxnCheck::rebuilt),
            FileKind::Log | FileKind::Snapshot => None,
        };
        let wrong = self.mismatches(Completeness::Closed).into_iter();
        wrong
            .filter_map(|(kind, _)| Some((kind, rebuilt(kind)?)))
            .collect()
    }
}
