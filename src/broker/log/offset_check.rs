//! Checks a segment's offset index against its batches.
//!
//! An entry must point at the start of a batch, and a look-up that begins there must miss nothing. Its offset may lie
//! in a later batch, because Apache Kafka 3 indexes several replicated batches with one entry.

use super::index::{Indexes, OFFSET_ENTRY_BYTES};
use super::{OffsetEntry, OffsetIndex};
use crate::batch::Header;
use crate::types::Offset;
use bytes::Bytes;

/// Follows a pass over all batches of a segment.
#[derive(Debug)]
pub(super) struct OffsetCheck {
    base: Offset,
    stored: Bytes,
    /// The first stored entry that the pass has not reached.
    entry: usize,
    /// The offset after the batches so far.
    next: Offset,
    rebuilt: Indexes,
    /// The first thing that is wrong with the stored index.
    mismatch: Option<String>,
}

impl OffsetCheck {
    pub(super) fn new(base: Offset, stored: Bytes) -> OffsetCheck {
        let index = OffsetIndex::new(base, &stored);
        let mut before = OffsetEntry {
            offset: base.plus(-1),
            position: 0,
        };
        let mut mismatch = (!stored.len().is_multiple_of(OFFSET_ENTRY_BYTES))
            .then(|| "its last entry is incomplete".to_owned());
        for entry in (0..).map_while(|at| index.get(at)) {
            if entry.offset <= before.offset || entry.position <= before.position {
                let offset = before.offset.max(base);
                mismatch = Some(format!("the entry behind offset {offset} does not ascend"));
                break;
            }
            before = entry;
        }
        OffsetCheck {
            base,
            stored,
            entry: 0,
            next: base,
            rebuilt: Indexes::default(),
            mismatch,
        }
    }

    /// Takes the next batch.
    pub(super) fn pass(&mut self, position: u64, header: &Header) {
        while let Some(entry) = self.pop_entry_before(position + header.size() as u64) {
            let (offset, target) = (entry.offset, entry.position);
            if target != position {
                self.mismatch.get_or_insert_with(|| {
                    format!(
                        "the entry of offset {offset} points at {target}, where no batch begins"
                    )
                });
            } else if offset < self.next {
                self.mismatch.get_or_insert_with(|| {
                    let first = header.base_offset;
                    format!("the entry of offset {offset} points at the batch of {first}")
                });
            }
        }
        self.next = header.next_offset();
    }

    /// Passes corrupt bytes, which end at that position and before that offset.
    pub(super) fn skip(&mut self, position: u64, next: Offset) {
        while self.pop_entry_before(position).is_some() {}
        self.next = self.next.max(next);
    }

    fn pop_entry_before(&mut self, position: u64) -> Option<OffsetEntry> {
        let entry = OffsetIndex::new(self.base, &self.stored).get(self.entry);
        let entry = entry.filter(|entry| entry.position < position)?;
        self.entry += 1;
        Some(entry)
    }

    pub(super) fn add_entry(&mut self, entry: OffsetEntry) {
        self.rebuilt.add_offset(self.base, entry);
    }

    /// After the last batch: what is wrong with the stored index.
    pub(super) fn mismatch(&self) -> Option<String> {
        let stored = OffsetIndex::new(self.base, &self.stored);
        let unreached = stored.get(self.entry).map(|entry| {
            format!(
                "the entry of offset {} points at {}, behind the last batch",
                entry.offset, entry.position
            )
        });
        let beyond = stored.last().filter(|last| last.offset >= self.next);
        self.mismatch.clone().or(unreached).or_else(|| {
            beyond.map(|last| {
                format!(
                    "the entry of offset {} lies beyond the last batch",
                    last.offset
                )
            })
        })
    }

    pub(super) fn rebuilt(&self) -> Vec<u8> {
        self.rebuilt.offsets.clone()
    }
}
