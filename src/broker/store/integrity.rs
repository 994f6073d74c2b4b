//! The corrupt ranges of a log: how reads avoid them, and the jobs that find and repair them.
//!
//! A range is repaired in place. That is safe against a crash, because only corrupt bytes change, and it leaves indexes and
//! readers valid.

use super::bad_sectors::PastBadSectors;
use super::files::FileSource;
use super::{Found, Scan, Slice, Store, Want, files, quarantine};
use crate::batch::Header;
use crate::integrity::{FileCheck, Integrity, Repairs};
use crate::io::{Disk, File, FileRange, OpenMode};
use crate::job::jobs;
use crate::log::{
    self, Corruption, FileKind, IntactPrefix, OrderCheck, Segment, SegmentBytes, Source, Summary,
    Verifier, Walk,
};
use crate::types::{Offset, Timestamp};
use bytes::Bytes;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Bytes of one step of a verification.
const STEP_BYTES: u64 = 1 << 20;

/// A verifier between two of its steps.
#[derive(Debug)]
pub(crate) struct Verification {
    pub(crate) verifier: Verifier,
    directory: PathBuf,
    generation: u32,
    /// The offset before which it is to begin, until it has.
    from: Option<Offset>,
    /// A scrub reads the device. Other checks read the page cache, which serves the same bytes to readers.
    is_scrub: bool,
    indexes: CheckedIndexes,
    /// The first step has read the indexes.
    is_loaded: bool,
}

/// What a verification compares with the batches.
#[derive(Debug)]
enum CheckedIndexes {
    None,
    Files,
    /// This transaction index, of a segment whose files are not complete yet.
    Memory(Vec<u8>),
}

/// What a step has read and found.
#[derive(Debug)]
pub(crate) struct Verified {
    pub(crate) verification: Box<Verification>,
    pub(crate) bytes: u64,
    pub(crate) found: io::Result<Option<Corruption>>,
}

impl Store {
    #[inline]
    pub(crate) fn integrity(&self) -> Integrity<'_> {
        self.damage.of(&self.log)
    }

    pub(crate) fn repairs(&mut self) -> Repairs<'_> {
        self.damage.repairs(&mut self.log)
    }

    /// Corrects what the log has taken from a wrong index.
    pub(crate) fn correct_by_index(&mut self, segment: Offset, kind: FileKind, index: &[u8]) {
        match kind {
            FileKind::TimeIndex => self.log.correct_largest_time(segment, index),
            FileKind::TxnIndex => self.log.correct_aborted(segment, index),
            FileKind::Index | FileKind::Log | FileKind::Snapshot => {}
        }
    }

    pub(crate) fn index_repaired(&mut self, segment: Offset) {
        self.log.forget_positions(segment);
    }

    /// Whether a slice that a scan has found in `bytes` begins behind the wanted offset, in a log that is not compacted.
    /// If its base offset is corrupt, the consumer would skip records without noticing.
    pub(crate) fn has_odd_gap(
        &self,
        scan: &Scan,
        bytes: &[u8],
        want: &Want,
        slice: &Slice,
    ) -> bool {
        let at = slice
            .range
            .position
            .checked_sub(scan.from)
            .filter(|_| slice.segment == scan.segment);
        let first = at.and_then(|at| Header::find(bytes.get(at as usize..)?));
        first.is_some_and(|first| first.base_offset > want.offset && !first.is_legacy())
            && !self.log.config().compact
            && !self.log.may_hold_emptied(slice.segment)
    }

    /// The batches in that range have their offsets in order.
    pub(crate) fn order_checked(&mut self, range: SegmentBytes, now: Timestamp) {
        self.log.trusted.on_checked(range, now);
    }

    /// Whether the names of its segments stand for the files that the log describes.
    pub(crate) fn is_verifiable(&self) -> bool {
        !self.is_shut() && !self.cleaning.has_transit()
    }

    /// Whether neither a compaction nor a file check can replace a segment.
    pub(crate) fn is_repairable(&self) -> bool {
        self.is_verifiable()
            && !self.cleaning.is_compacting()
            && self.integrity().file_check() != FileCheck::Running
    }

    /// Whether a verification still describes this log.
    pub(crate) fn is_subject_of(&self, verification: &Verification) -> bool {
        self.is_verifiable()
            && (verification.generation, &verification.directory)
                == (self.generation, &self.directory)
            && verification.verifier.offsets().end > self.log.local_log_start()
    }

    /// A scrub of the segment that holds the offset, if that is sealed.
    pub(crate) fn scrub_segment(&self, offset: Offset) -> Option<Box<Verification>> {
        let mut verification = self.verify_from(offset);
        (verification.from, verification.is_scrub) = (None, true);
        verification.indexes = CheckedIndexes::Files;
        let end = verification.verifier.offsets().end;
        let is_sealed =
            offset < self.log.active_segment().base && end < self.durability.first_unsealed_end();
        (is_sealed && verification.verifier.offsets().start < self.log.active_segment().base)
            .then_some(verification)
    }

    /// A verification of all of that segment.
    pub(crate) fn verify_segment(&self, segment: Offset) -> Box<Verification> {
        let mut verification = self.verify_from(segment);
        verification.from = None;
        verification
    }

    /// A verification of a segment and its indexes, for [`Store::confirm`].
    pub(crate) fn confirm_segment(&self, segment: Offset) -> Box<Verification> {
        let mut verification = self.scrub_segment(segment).unwrap_or_else(|| {
            let mut verification = self.verify_segment(segment);
            let aborted = self
                .log
                .txn_index_in_memory(verification.verifier.offsets());
            verification.indexes = CheckedIndexes::Memory(aborted);
            verification
        });
        verification.is_scrub = false;
        self.log
            .check_transactions(&mut verification.verifier, None);
        verification
    }

    /// A verification that begins shortly before the batch that is said to have the segment's largest timestamp.
    pub(crate) fn verify_from_largest_time(&self, segment: &Segment) -> Box<Verification> {
        let mut verification = self.verify_segment(segment.base);
        verification.from = Some(segment.max_timestamp_offset);
        verification
    }

    /// Takes in what a verification of this log has found, if it has read a whole segment.
    pub(crate) fn confirm(&mut self, summary: Option<Summary>) {
        if let Some(summary) = summary {
            self.log.confirm(summary);
        }
    }

    /// See [`log::Log::corroborate_age`].
    pub(crate) fn corroborate_age(&mut self, segment: Offset) {
        self.log.corroborate_age(segment);
    }

    /// See [`log::Log::await_previous_segment`].
    pub(crate) fn await_previous_segment(&mut self, segment: Offset) -> bool {
        self.log.await_previous_segment(segment)
    }

    /// A verification that begins shortly before the offset.
    pub(crate) fn verify_from(&self, offset: Offset) -> Box<Verification> {
        let mut verifier = self.log.verifier(offset);
        if verifier.offsets().start == self.log.active_segment().base {
            verifier.index = Some(self.log.active_index());
        }
        Box::new(Verification {
            verifier,
            directory: self.directory.clone(),
            generation: self.generation,
            from: Some(offset),
            is_scrub: false,
            indexes: CheckedIndexes::None,
            is_loaded: false,
        })
    }
}

impl Integrity<'_> {
    /// Whether a read is known to begin in a corrupt range.
    pub(crate) fn is_corrupt_at(self, want: &Want) -> bool {
        self.obstacles(want.isolation)
            .any(|it| it.offsets.contains(&want.offset))
    }

    /// Ends a slice before the next corrupt range, and begins a scan behind the last.
    #[cold]
    pub(super) fn avoid_corruption(self, want: &Want, found: Found) -> Found {
        if self.is_corrupt_at(want) && want.offset >= self.log().local_log_start() {
            return Found::Corrupt;
        }
        let of = |segment: Offset| {
            self.obstacles(want.isolation)
                .filter(move |it| it.segment == segment)
        };
        match found {
            Found::Slice(mut slice) => {
                let position = slice.range.position;
                let next = of(slice.segment)
                    .filter(|it| it.bytes.end > position)
                    .map(|it| it.bytes.start)
                    .min();
                slice.range.length = slice
                    .range
                    .length
                    .min(next.map_or(u64::MAX, |start| start.saturating_sub(position)));
                if slice.range.length == 0 {
                    Found::Corrupt
                } else {
                    Found::Slice(slice)
                }
            }
            Found::ReadHeaders(scan) => {
                let passed = of(scan.segment)
                    .filter(|it| it.offsets.end <= want.offset)
                    .map(|it| it.bytes.end)
                    .max();
                Found::ReadHeaders(Scan {
                    from: scan.from.max(passed.unwrap_or(0)),
                    is_from_index: scan.is_from_index && passed.is_none_or(|end| end < scan.from),
                    ..scan
                })
            }
            found => found,
        }
    }
}

fn path_of(directory: &Path, segment: Offset, kind: FileKind) -> PathBuf {
    directory.join(log::file_name(segment, kind))
}

impl Verification {
    /// The indexes that replace wrong files, after a complete pass.
    pub(crate) fn correct_indexes(&self) -> Vec<(FileKind, Vec<u8>)> {
        match self.indexes {
            CheckedIndexes::Files => self.verifier.correct_indexes(),
            CheckedIndexes::None | CheckedIndexes::Memory(_) => Vec::new(),
        }
    }

    /// Verifies one step's bytes, or fewer if that passes `until`. Returns their number too.
    fn step(
        &mut self,
        disk: &dyn Disk,
        until: Option<Offset>,
    ) -> io::Result<(u64, Option<Corruption>)> {
        let (verifier, segment) = (&mut self.verifier, self.directory.clone());
        let base = verifier.offsets().start;
        let file = disk.open(&path_of(&segment, base, FileKind::Log), OpenMode::Read)?;
        if !self.is_loaded {
            let read = |kind| {
                files::read_if_there(disk, &path_of(&segment, base, kind))
                    .map(Option::unwrap_or_default)
            };
            if verifier.index.is_none() {
                verifier.index = Some(read(FileKind::Index)?.into());
            }
            match &self.indexes {
                CheckedIndexes::None => {}
                CheckedIndexes::Files => {
                    verifier.check_time_index(read(FileKind::TimeIndex)?.into());
                    verifier
                        .load_transactions(&read(FileKind::TxnIndex)?, &read(FileKind::Snapshot)?);
                }
                CheckedIndexes::Memory(aborted) => {
                    verifier.load_transactions(aborted, &read(FileKind::Snapshot)?)
                }
            }
            self.is_loaded = true;
        }
        if self.is_scrub {
            file.bypass_cache();
        }
        let file = FileSource::new(disk, file)?;
        let tolerant = PastBadSectors::new(&file);
        let source: &dyn Source = match self.indexes {
            CheckedIndexes::None => &file,
            CheckedIndexes::Files | CheckedIndexes::Memory(_) => &tolerant,
        };
        if let Some(offset) = self.from.take() {
            verifier.seek(source, offset)?;
        }
        let start = verifier.position();
        let Some(until) = until else {
            let found = verifier.step(source, STEP_BYTES)?;
            return Ok((verifier.position() - start, found));
        };
        while !verifier.has_passed(until) {
            if let Some(found) = verifier
                .step(source, STEP_BYTES / 16)?
                .filter(|found| found.offsets.end > until)
            {
                return Ok((verifier.position() - start, Some(found)));
            }
        }
        Ok((verifier.position() - start, None))
    }

    fn run(mut self: Box<Self>, disk: &dyn Disk, until: Option<Offset>) -> Verified {
        let (bytes, found) = match self.step(disk, until) {
            Ok((bytes, found)) => (bytes, Ok(found)),
            Err(error) => (0, Err(error)),
        };
        Verified {
            verification: self,
            bytes,
            found,
        }
    }
}

jobs! {
    /// The next step of a verification.
    VerifyStep(disk, verification: Box<Verification>) in Bulk -> Verified { verification.run(disk, None) }

    /// Finds the corruption that has that offset, or that has displaced it.
    VerifyOffset(disk, verification: Box<Verification>, offset: Offset) in Disk -> Verified {
        verification.run(disk, Some(offset))
    }

    /// Verifies what a follower is about to be sent.
    VerifySlice(disk, verifier: Box<Verifier>, file: File, bytes: Range<u64>, offset: Offset) in Disk -> io::Result<IntactPrefix> {
        verifier.intact_prefix(&FileSource::new(disk, file)?, bytes, offset)
    }

    /// Checks the base offsets of what a consumer is about to be sent.
    CheckOrder(disk, check: OrderCheck, file: File) in Disk -> io::Result<u64> {
        check.ordered_bytes(&FileSource::new(disk, file)?)
    }

    /// Whether a batch that begins in the range has records of a transaction.
    FindTransactions(disk, range: FileRange) in Disk -> io::Result<bool> {
        let file = FileSource::new(disk, range.file)?;
        let (mut walk, mut position) = (Walk::headers(&file, file.length()), range.position);
        while position < range.position + range.length && let Some(header) = walk.header(position)? {
            if header.is_transactional() && !header.is_control() {
                return Ok(true);
            }
            position += header.size() as u64;
        }
        Ok(false)
    }

    /// Overwrites the start of a corrupt range, whose bytes go to quarantine.
    Overwrite(disk, directory: PathBuf, corruption: Corruption, batches: Bytes, now: Timestamp) in Bulk -> io::Result<()> {
        let file = disk.open(&path_of(&directory, corruption.segment, FileKind::Log), OpenMode::Write)?;
        let (position, modified_ms) = (corruption.bytes.start, disk.info(&file)?.modified_ms);
        let mut corrupt = vec![0; batches.len()];
        let (source, mut count) = (FileSource::new(disk, file.clone())?, 0);
        let source = PastBadSectors::new(&source);
        while count < corrupt.len() && let read @ 1.. = source.read_at(position + count as u64, &mut corrupt[count..])? {
            count += read;
        }
        files::write_all_at(disk, &file, position, &batches)?;
        quarantine::save_corrupt(disk, &directory, corruption.offsets.start, &corrupt[..count], now);
        // Retention may go by this time.
        disk.set_modified(&file, modified_ms)?;
        disk.sync(&file)
    }

    /// Replaces indexes of a sealed segment.
    RewriteIndexes(disk, directory: PathBuf, segment: Offset, indexes: Vec<(FileKind, Vec<u8>)>) in Bulk -> io::Result<()> {
        indexes.iter().try_for_each(|(kind, index)| files::replace(disk, &path_of(&directory, segment, *kind), index))
    }
}
