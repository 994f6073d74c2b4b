//! The segment that takes the place of one or several: its batches come in order, its indexes are built as
//! an append builds them.

use super::cleaner::{Cleaner, Fate};
use super::plan::{CompactionPlan, CompactionSource};
use crate::batch::{Fault, Header};
use crate::log::aborted::Aborted;
use crate::log::index::Indexes;
use crate::log::machine::LogConfig;
use crate::log::segment::{Segment, Tail};
use crate::log::time::largest_time_in;
use crate::types::{Offset, Timestamp};
use bytes::Bytes;
use std::sync::Arc;

/// A segment has positions of 31 bits.
const SEGMENT_BYTES_MAX: u64 = i32::MAX as u64;

/// See the module.
#[derive(Debug)]
pub struct Rewriting {
    config: Arc<LogConfig>,
    tail: Tail,
    indexes: Indexes,
    aborted: Vec<Aborted>,
    /// The bytes that batches may still gain by a delete horizon or an upgrade to format 2.
    growth_max: usize,
}

/// A segment, ready to take the place of others.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Replacement {
    /// The bases of those that it replaces, ascending; it has the first one's.
    pub replaced: Vec<Offset>,
    /// The base of the segment behind them.
    pub end: Offset,
    /// What it is.
    pub segment: Segment,
    /// Its `.index`.
    pub index: Bytes,
    /// Its `.timeindex`.
    pub timeindex: Bytes,
    /// Its `.txnindex`; none: there must be no such file.
    pub txnindex: Option<Bytes>,
    /// The aborted transactions whose markers are in it.
    pub(in crate::log) aborted: Vec<Aborted>,
}

impl Rewriting {
    /// Of segments of which this is the first.
    pub fn new(config: Arc<LogConfig>, first: &CompactionSource) -> Rewriting {
        Rewriting {
            tail: Tail::new(&config, first.base, first.modified),
            config,
            indexes: Indexes::default(),
            aborted: Vec::new(),
            growth_max: usize::MAX,
        }
    }

    /// The replacement of a group of segments. Optional growth may take half of the room that they leave in a segment.
    /// The rest is for batches that lose records and compress worse.
    pub(crate) fn of_group(config: Arc<LogConfig>, group: &[CompactionSource]) -> Rewriting {
        let bytes = group.iter().map(|source| source.size).sum();
        Rewriting {
            growth_max: (SEGMENT_BYTES_MAX.saturating_sub(bytes) / 2) as usize,
            ..Rewriting::new(config, &group[0])
        }
    }

    /// The replacement of an erasure's segment, which keeps its aborted transactions.
    pub(crate) fn of_erasure(plan: &CompactionPlan) -> Rewriting {
        Rewriting {
            aborted: plan.aborted.clone(),
            ..Rewriting::new(plan.config.clone(), &plan.sources[0])
        }
    }

    /// Cleans the group's next batch and appends what stays of it to `output`. `false` if the segment is too large.
    pub(crate) fn append(
        &mut self,
        cleaner: &mut Cleaner,
        header: &Header,
        batch: &[u8],
        output: &mut Vec<u8>,
    ) -> Result<bool, Fault> {
        let bytes_max = batch.len().saturating_add(self.growth_max);
        let (fate, aborted) = cleaner.clean_within(header, batch, bytes_max)?;
        self.aborted.extend(aborted);
        let before = output.len();
        let fits = self.put(header, batch, &fate, output);
        self.growth_max = bytes_max.saturating_sub(output.len() - before);
        Ok(fits)
    }

    /// Appends what stays of a batch with that fate to `output`. `false` if the segment is too large.
    pub(crate) fn put(
        &mut self,
        header: &Header,
        batch: &[u8],
        fate: &Fate,
        output: &mut Vec<u8>,
    ) -> bool {
        let (header, bytes) = match fate {
            Fate::Dropped => return true,
            Fate::Kept => (*header, batch),
            Fate::Rewritten(bytes) => (
                Header::read(bytes).expect("a batch has a header"),
                &bytes[..],
            ),
        };
        output.extend_from_slice(bytes);
        self.index(&header, bytes.len(), largest_time_in(&header, bytes))
    }

    /// Bytes so far: where the next batch goes.
    pub fn size(&self) -> u64 {
        self.tail.size
    }

    /// Adds a batch of so many bytes. `false` if the segment would become too large: batches may grow
    /// when their timestamps are counted from another moment, or are compressed less.
    #[must_use]
    pub fn add(&mut self, header: &Header, size: usize) -> bool {
        self.index(header, size, header.max_timestamp)
    }

    fn index(&mut self, header: &Header, size: usize, largest_time: Timestamp) -> bool {
        if self.tail.size + size as u64 > SEGMENT_BYTES_MAX {
            return false;
        }
        let last = header.last_offset();
        let added = self.tail.add(&self.config, size as u32, last, largest_time);
        self.indexes.add(self.tail.base, &added);
        true
    }

    /// The marker of an aborted transaction was met of which batches were there.
    pub fn name(&mut self, aborted: Aborted) {
        self.aborted.push(aborted);
    }

    /// The segment, in the place of these.
    pub fn finish(mut self, sources: &[CompactionSource]) -> Replacement {
        let last = sources.last().expect("it replaces something");
        if let Some(entry) = self.tail.time_entry() {
            self.indexes.add_time(self.tail.base, entry);
        }
        let aborted = self.aborted.iter();
        let txnindex: Vec<u8> = aborted.flat_map(|entry| entry.encode()).collect();
        Replacement {
            replaced: sources.iter().map(|source| source.base).collect(),
            end: last.next,
            segment: self.tail.segment(last.modified),
            index: self.indexes.offsets.into(),
            timeindex: self.indexes.times.into(),
            txnindex: (!txnindex.is_empty()).then(|| txnindex.into()),
            aborted: self.aborted,
        }
    }
}
