//! The scrubber's checks for commands that read segments without a broker: `log verify` and `tiers verify`.
//!
//! Neither knows whether a topic is compacted, so both accept whatever compaction may have left.

use super::index_check::{Completeness, IndexCheck};
use super::offset_check::OffsetCheck;
use super::producers::Marker;
use super::time::largest_time_in;
use super::time_check::TimeCheck;
use super::txn_check::TxnCheck;
use super::verify::Placement;
use super::{Epochs, FileKind, Flaw, OFFSET_ENTRY_BYTES, Source, TIME_ENTRY_BYTES, Verifier};
use crate::batch::{HEADER_BYTES, Header};
use crate::types::{LeaderEpoch, Offset};
use bytes::Bytes;
use std::io;
use std::ops::Range;

/// The index files of a segment. A file that does not exist is `None`.
#[derive(Debug)]
pub struct IndexFiles {
    /// `.index`.
    pub offsets: Option<Vec<u8>>,
    /// `.timeindex`.
    pub times: Option<Vec<u8>>,
    /// `.txnindex`.
    pub transactions: Option<Vec<u8>>,
}

/// Checks the indexes of a partition's segments, whose batches the caller reads in order.
#[derive(Debug)]
pub struct LogIndexCheck {
    log_start: Offset,
    segment: IndexCheck,
    /// The offset after the last batch.
    next: Offset,
    /// The base of the next segment, unless this one is active.
    end: Option<Offset>,
    /// The next load rebuilds all indexes of the segment, so a missing transaction index does no harm.
    awaits_rebuild: bool,
}

impl LogIndexCheck {
    /// For a log with this leader epoch checkpoint.
    pub fn new(epochs: Option<&Epochs>) -> LogIndexCheck {
        LogIndexCheck {
            log_start: epochs.map_or(Offset(0), log_start),
            segment: IndexCheck::new(Offset(0), u64::MAX),
            next: Offset(0),
            end: None,
            awaits_rebuild: false,
        }
    }

    /// Begins the next segment. `end` is the base of the one after it, if there is one.
    pub fn begin_segment(&mut self, base: Offset, end: Option<Offset>, files: IndexFiles) {
        let mut transactions = self.segment.transactions.take().unwrap_or_else(|| {
            TxnCheck::new(base, self.log_start, true, None).accepting_later_starts()
        });
        transactions.begin_segment(base, files.transactions.as_deref().unwrap_or_default());
        self.awaits_rebuild =
            files.transactions.is_none() && (files.offsets.is_none() || files.times.is_none());
        // Apache Kafka fills the indexes of the active segment up with zeros.
        let entries = |mut index: Vec<u8>, entry_bytes: usize| {
            if end.is_none() {
                let last = index
                    .chunks(entry_bytes)
                    .rposition(|entry| entry.iter().any(|byte| *byte != 0));
                index.truncate(last.map_or(0, |last| (last + 1) * entry_bytes));
            }
            Bytes::from(index)
        };
        self.segment = IndexCheck::new(base, u64::MAX);
        self.segment.offsets = files
            .offsets
            .map(|index| OffsetCheck::new(base, entries(index, OFFSET_ENTRY_BYTES)));
        self.segment.times = files
            .times
            .map(|index| TimeCheck::new(base, entries(index, TIME_ENTRY_BYTES)));
        self.segment.transactions = Some(transactions);
        (self.next, self.end) = (base, end);
    }

    /// Takes the next batch, which is whole and has passed its CRC.
    pub fn pass(&mut self, position: u64, header: &Header, batch: &[u8]) {
        let body = batch.get(HEADER_BYTES..).filter(|_| header.is_control());
        let time = largest_time_in(header, batch);
        self.segment
            .pass(position, header, time, body.and_then(Marker::parse));
        self.next = header.next_offset();
    }

    /// Passes corrupt bytes, which end at that position and before that offset.
    pub fn skip(&mut self, position: u64, next: Offset) {
        self.segment.skip(position, self.next..next);
    }

    /// The segment's wrong indexes, each with the first thing that is wrong with it. `has_snapshot` tells whether there is a
    /// producer snapshot at its end, which a broker writes after the indexes.
    pub fn end_segment(&mut self, has_snapshot: bool) -> Vec<(FileKind, String)> {
        if let Some(end) = self.end.filter(|end| self.next < *end) {
            self.segment.skip_markers(self.next..end);
        }
        let mut wrong = self.segment.mismatches(match self.end {
            Some(_) => Completeness::Closed,
            None if has_snapshot => Completeness::Stopped,
            None => Completeness::Active,
        });
        wrong.retain(|(kind, _)| *kind != FileKind::TxnIndex || !self.awaits_rebuild);
        wrong
    }
}

/// Checks the offsets and leader epochs of a partition's batches, which the caller reads in order.
#[derive(Debug)]
pub struct BatchOrderCheck {
    /// The offset after the batches so far.
    next: Offset,
    /// Their highest leader epoch.
    epoch: LeaderEpoch,
    /// The checkpoint is contradicted once per segment at most.
    has_contradicted_checkpoint: bool,
}

impl BatchOrderCheck {
    /// For a log whose first segment has this base offset.
    pub fn new(start: Offset) -> BatchOrderCheck {
        BatchOrderCheck {
            next: start,
            epoch: LeaderEpoch::UNKNOWN,
            has_contradicted_checkpoint: false,
        }
    }

    /// The offset after the batches so far.
    pub fn next_offset(&self) -> Offset {
        self.next
    }

    /// Begins the next segment. Returns what is wrong with its base offset.
    pub fn begin_segment(&mut self, base: Offset) -> Option<String> {
        let end = self.next;
        (self.next, self.has_contradicted_checkpoint) = (end.max(base), false);
        (end > base).then(|| format!("begins before {end}, where the one before ends"))
    }

    /// Takes the next batch, and returns what is wrong with it.
    pub fn pass(&mut self, header: &Header, epochs: Option<&Epochs>) -> Vec<String> {
        let (placement, epoch) = (
            Placement::of(header, self.next, epochs),
            header.leader_epoch,
        );
        let mut problems = Vec::new();
        if placement.overlaps {
            problems.push(format!("the log has come to {} before", self.next));
        }
        self.next = self.next.max(header.next_offset());
        if !header.is_legacy() {
            if epoch < self.epoch {
                problems.push(format!("epoch {epoch} after {}", self.epoch));
            }
            self.epoch = self.epoch.max(epoch);
        }
        if let Some(known) = placement.other_epoch
            && !std::mem::replace(&mut self.has_contradicted_checkpoint, true)
        {
            problems.push(format!(
                "epoch {epoch}, leader-epoch-checkpoint says {known}"
            ));
        }
        problems
    }

    /// Ends a segment. Returns what is wrong if it overlaps the one at `next_base`.
    pub fn end_segment(&self, next_base: Option<Offset>) -> Option<String> {
        let overlaps = next_base.is_some_and(|base| self.next > base);
        overlaps.then(|| format!("goes on to {}, beyond the next segment", self.next))
    }
}

/// Verifies a closed segment with these offsets and its indexes. Returns the first damaged file, and what is wrong with it.
///
/// # Errors
/// The segment cannot be read.
pub fn verify_closed_segment(
    log: &dyn Source,
    offsets: Range<Offset>,
    files: IndexFiles,
    epochs: &Epochs,
) -> io::Result<Option<(FileKind, String)>> {
    let (base, start) = (offsets.start, log_start(epochs));
    // A wrong checkpoint must not condemn intact batches, so their epochs are not compared with it.
    let mut verifier = Verifier::new(offsets, log.length(), start, Epochs::default(), u64::MAX);
    verifier.index = files.offsets.map(Bytes::from);
    if let Some(times) = files.times {
        verifier.check_time_index(times.into());
    }
    let transactions = TxnCheck::new(base, start, true, None).accepting_later_starts();
    verifier.checks.transactions = Some(transactions);
    verifier.load_transactions(&files.transactions.unwrap_or_default(), &[]);
    if let Some(corruption) = verifier.step(log, u64::MAX)? {
        let why = match corruption.flaw {
            Flaw::Length | Flaw::Missing => "has an unreadable header",
            Flaw::Crc => "fails its CRC",
            Flaw::Offsets => "has wrong offsets",
            Flaw::Epoch => "has a wrong leader epoch",
        };
        let position = corruption.bytes.start;
        return Ok(Some((
            FileKind::Log,
            format!("the batch at byte {position} {why}"),
        )));
    }
    Ok(verifier
        .checks
        .mismatches(Completeness::Closed)
        .into_iter()
        .next())
}

/// A broker trims its leader epochs to the log start offset.
fn log_start(epochs: &Epochs) -> Offset {
    epochs
        .entries()
        .first()
        .map_or(Offset(0), |first| first.start)
}
