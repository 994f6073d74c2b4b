//! Reads a closed segment for its upload to the remote tier.
//!
//! The segment is read once, past the page cache, and no byte is passed on before the scrubber's checks have accepted it.
//! The indexes are judged with the last bytes. A defect fails the read, so that no object comes into being.

use super::Store;
use super::files::{self, FileSource};
use crate::io::{Disk, OpenMode};
use crate::log::{self, Corruption, FileKind, Source, Summary, Verifier};
use crate::types::Offset;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// Bytes read from the device at once.
const WINDOW_BYTES: u64 = 4 << 20;
/// Bytes of one step of the verifier, which copies as many out of the window.
const STEP_BYTES: u64 = 128 << 10;

/// A closed segment, as its log describes it. The log may change meanwhile: the result counts only if the store has the
/// same generation afterwards.
#[derive(Debug)]
pub(crate) struct SegmentUpload {
    directory: PathBuf,
    verifier: Verifier,
    size: u64,
    /// Corruption before it does not matter.
    log_start: Offset,
    may_end_early: bool,
    /// What the remote segment's metadata says, if that rests on unverified indexes: the segment, and whether it has a
    /// transaction index.
    unconfirmed: Option<(log::Segment, bool)>,
    /// The leader epoch checkpoint up to the segment's end.
    epochs: String,
    /// The transactions that are open at the segment's end and aborted later. A rebuilt snapshot may lack them.
    aborted_later: Vec<log::Aborted>,
}

/// The files that go with a segment.
#[derive(Debug)]
pub(crate) struct DerivedFiles {
    pub(crate) index: Vec<u8>,
    pub(crate) time_index: Vec<u8>,
    pub(crate) txn_index: Option<Vec<u8>>,
    pub(crate) epochs: Vec<u8>,
    /// The producer snapshot at the segment's end.
    pub(crate) snapshot: Vec<u8>,
    /// No file has that snapshot.
    pub(crate) is_snapshot_rebuilt: bool,
}

/// Why a segment must be repaired before it is uploaded.
#[derive(Debug)]
pub(crate) enum Defect {
    Corrupt(Corruption),
    /// It ends before the next segment begins.
    Gap(Corruption),
    /// These are the right ones.
    Indexes(Vec<(FileKind, Vec<u8>)>),
    /// The log has taken its largest timestamp or its aborted transactions from a wrong index.
    Metadata,
    /// Its file does not exist.
    Removed,
}

impl Store {
    /// The segments that end by this offset are synced, and have all their files.
    pub(crate) fn sealed_end(&self) -> Offset {
        self.log
            .flushed()
            .min(self.durability.first_unsealed_end().plus(-1))
    }

    /// Prepares the upload of a closed segment.
    pub(crate) fn upload(&self, segment: &log::Segment) -> SegmentUpload {
        let mut verifier = self.log.verifier(segment.base);
        self.log.check_transactions(&mut verifier, None);
        let mut epochs = self.log.epochs().clone();
        epochs.give_up_from(verifier.offsets().end);
        let end = verifier.offsets().end;
        let has_aborts = self.log.has_abort_markers(verifier.offsets());
        SegmentUpload {
            directory: self.directory.clone(),
            verifier,
            size: segment.size,
            log_start: self.log.log_start(),
            may_end_early: !self.integrity().suspects_gap_behind(segment.base),
            unconfirmed: self
                .log
                .is_unconfirmed(segment.base)
                .then_some((*segment, has_aborts)),
            epochs: epochs.text(),
            aborted_later: self.log.aborted_between(end, end),
        }
    }
}

impl SegmentUpload {
    /// `rebuilt` is the producer snapshot at the segment's base, if the previous upload had to rebuild it.
    pub(crate) fn open<'a>(
        mut self,
        disk: &'a dyn Disk,
        rebuilt: Option<&[u8]>,
        is_cancelled: Arc<AtomicBool>,
    ) -> io::Result<(VerifiedReader<'a>, DerivedFiles)> {
        let offsets = self.verifier.offsets();
        let path = |offset, kind| self.directory.join(log::file_name(offset, kind));
        let read = |offset, kind| files::read_if_there(disk, &path(offset, kind));
        let open = || disk.open(&path(offsets.start, FileKind::Log), OpenMode::Read);

        let file = open()?;
        file.bypass_cache();
        let index = read(offsets.start, FileKind::Index)?.unwrap_or_default();
        let time_index = read(offsets.start, FileKind::TimeIndex)?.unwrap_or_default();
        let txn_index = read(offsets.start, FileKind::TxnIndex)?.filter(|index| !index.is_empty());
        let before = read(offsets.start, FileKind::Snapshot)?.unwrap_or_default();
        let stored = read(offsets.end, FileKind::Snapshot)?.filter(|file| log::is_snapshot(file));
        let is_snapshot_rebuilt = stored.is_none();
        let snapshot = match stored {
            Some(snapshot) => snapshot,
            None => {
                let segment = FileSource::new(disk, open()?)?;
                let replayed = log::snapshot_after(&segment, offsets, rebuilt.unwrap_or(&before))?;
                log::with_open_transactions(&replayed, &self.aborted_later)
            }
        };

        self.verifier.index = Some(index.clone().into());
        self.verifier.check_time_index(time_index.clone().into());
        self.verifier
            .load_transactions(txn_index.as_deref().unwrap_or_default(), &before);
        let has_txn_index = txn_index.is_some();
        let derived = DerivedFiles {
            index,
            time_index,
            txn_index,
            epochs: std::mem::take(&mut self.epochs).into_bytes(),
            snapshot,
            is_snapshot_rebuilt,
        };
        // An empty file has no window whose verification would notice that it has lost its records.
        let gap = self.gap().filter(|_| self.size == 0);
        let reader = VerifiedReader {
            upload: self,
            window: Window {
                file: FileSource::new(disk, file)?,
                start: 0,
                bytes: Vec::new(),
            },
            consumed: 0,
            has_txn_index,
            summary: None,
            is_cancelled,
            defect: gap.map(Defect::Gap),
        };
        Ok((reader, derived))
    }

    /// What is missing at the end, once the verifier is there.
    fn gap(&self) -> Option<Corruption> {
        self.verifier.missing().filter(|_| !self.may_end_early)
    }
}

/// The bytes of a segment.
pub(crate) struct VerifiedReader<'a> {
    upload: SegmentUpload,
    window: Window<'a>,
    /// Bytes of the window that have been passed on.
    consumed: usize,
    has_txn_index: bool,
    is_cancelled: Arc<AtomicBool>,
    pub(crate) defect: Option<Defect>,
    /// For [`Store::confirm`], after the last batch.
    pub(crate) summary: Option<Summary>,
}

impl Read for VerifiedReader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.consumed == self.window.bytes.len() && self.window.end() < self.upload.size {
            if self.is_cancelled.load(Relaxed) {
                return Err(io::Error::other("the upload is cancelled"));
            }
            self.window.advance(self.upload.size)?;
            self.consumed = 0;
            self.defect = self.verify_window()?;
        }
        self.check()?;
        let count = (&self.window.bytes[self.consumed..]).read(into)?;
        self.consumed += count;
        Ok(count)
    }
}

impl VerifiedReader<'_> {
    /// Fails if a defect has been found.
    pub(crate) fn check(&self) -> io::Result<()> {
        let cause = match &self.defect {
            None => return Ok(()),
            Some(Defect::Corrupt(corruption) | Defect::Gap(corruption)) => {
                corruption.flaw.description()
            }
            Some(Defect::Indexes(_) | Defect::Metadata) => "an index does not match the segment",
            Some(Defect::Removed) => "the segment file does not exist",
        };
        Err(io::Error::new(io::ErrorKind::InvalidData, cause))
    }

    /// Verifies every batch that begins in the window.
    fn verify_window(&mut self) -> io::Result<Option<Defect>> {
        let upload = &mut self.upload;
        while upload.verifier.position() < self.window.end() {
            let found = upload.verifier.step(&self.window, STEP_BYTES)?;
            if let Some(corruption) = found.filter(|it| it.offsets.end > upload.log_start) {
                return Ok(Some(Defect::Corrupt(corruption)));
            }
        }
        if self.window.end() < upload.size {
            return Ok(None);
        }
        if let Some(gap) = upload.gap() {
            return Ok(Some(Defect::Gap(gap)));
        }
        self.summary = upload.verifier.summary();
        let indexes = upload.verifier.correct_indexes();
        if !indexes.is_empty() {
            return Ok(Some(Defect::Indexes(indexes)));
        }
        let described = upload.unconfirmed.zip(self.summary.as_ref());
        let is_misdescribed = described.is_some_and(|((segment, has_aborts), summary)| {
            summary.contradicts_age(&segment) || self.has_txn_index && !has_aborts
        });
        Ok(is_misdescribed.then_some(Defect::Metadata))
    }
}

/// A file of which one range is in memory.
struct Window<'a> {
    file: FileSource<'a>,
    start: u64,
    bytes: Vec<u8>,
}

impl Window<'_> {
    fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }

    fn advance(&mut self, size: u64) -> io::Result<()> {
        self.start = self.end();
        self.bytes
            .resize((size - self.start).min(WINDOW_BYTES) as usize, 0);
        let mut filled = 0;
        while filled < self.bytes.len() {
            match self
                .file
                .read_at(self.start + filled as u64, &mut self.bytes[filled..])?
            {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                count => filled += count,
            }
        }
        Ok(())
    }
}

impl Source for Window<'_> {
    fn length(&self) -> u64 {
        self.file.length()
    }

    fn read_at(&self, position: u64, into: &mut [u8]) -> io::Result<usize> {
        if (self.start..self.end()).contains(&position) {
            (&self.bytes[(position - self.start) as usize..]).read(into)
        } else {
            self.file.read_at(position, into)
        }
    }
}
