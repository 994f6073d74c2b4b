//! Removes the corrupt ranges of which no other copy exists from a closed segment, and leaves gaps in their place.
//!
//! The segment is rewritten as a `.swap` file, as in `splice`. The corrupt bytes go to quarantine.

use super::bad_sectors::PastBadSectors;
use super::files::{self, FileSource};
use super::integrity::{Verification, VerifyStep};
use super::splice::{copy, is_intact, read};
use super::{Store, quarantine};
use crate::io::{Disk, OpenMode};
use crate::job::{Job, jobs};
use crate::log::{self, Corruption, Epochs, FileKind, Segment, Stage};
use crate::types::{Offset, Timestamp};
use std::io;
use std::ops::Range;
use std::path::PathBuf;

/// The most corrupt bytes that are removed from a segment. They are held in memory.
const CORRUPT_BYTES_MAX: u64 = 16 << 20;

/// A closed segment, as its log describes it.
#[derive(Debug)]
pub(crate) struct Excision {
    directory: PathBuf,
    segment: Segment,
    end: Offset,
    /// The offsets that are not deleted, and of which another copy may exist.
    copied: Range<Offset>,
    log_end: Offset,
    epochs: Epochs,
    abort_markers: Vec<Offset>,
}

impl Store {
    /// The job for a segment of which no other copy exists from that offset on, once the segment can be replaced. A batch
    /// whose epoch only the cache disputes is rewritten only for followers, which stop at it.
    pub(crate) fn excise(
        &self,
        base: Offset,
        from: Offset,
        has_followers: bool,
        now: Timestamp,
    ) -> Option<Excise> {
        let (segment, end) = self.replaceable_segment(base)?;
        let aborted = self.log.aborted_between(base, end);
        let excision = Box::new(Excision {
            directory: self.directory.clone(),
            segment,
            end,
            copied: self.log.local_log_start()..from,
            log_end: self.log.log_end(),
            epochs: self.log.epochs().clone(),
            abort_markers: aborted.iter().map(|it| it.marker).collect(),
        });
        let mut verification = self.confirm_segment(base);
        verification.verifier.trusts_cached_neighbours = has_followers;
        Some(Excise {
            excision,
            verification,
            now,
        })
    }
}

jobs! {
    /// Returns the offsets that are given up. It verifies the whole segment, whatever is known of it.
    Excise(disk, excision: Box<Excision>, verification: Box<Verification>, now: Timestamp)
        in Bulk -> io::Result<Vec<Range<Offset>>>
    {
        let result = excision.run(disk, verification, now);
        if result.is_err() {
            files::unlink_if_there(disk, &excision.path(Stage::Swap))?;
            files::unlink_if_there(disk, &excision.path(Stage::Cleaned))?;
        }
        result
    }
}

impl Excision {
    fn path(&self, stage: Stage) -> PathBuf {
        let name = log::staged_file_name(self.segment.base, FileKind::Log, stage);
        self.directory.join(name)
    }

    fn run(
        &self,
        disk: &dyn Disk,
        verification: Box<Verification>,
        now: Timestamp,
    ) -> io::Result<Vec<Range<Offset>>> {
        let (corruptions, may_lack_marker) = self.find_corruptions(disk, verification)?;
        let live = log::file_name(self.segment.base, FileKind::Log);
        let old = FileSource::new(disk, disk.open(&self.directory.join(live), OpenMode::Read)?)?;
        let (mut parts, mut lost) = (Vec::new(), Vec::new());
        for corruption in corruptions {
            let bytes = read(&PastBadSectors::new(&old), corruption.bytes.clone())?;
            let remains = corruption.remains(&bytes, &self.epochs);
            if !remains.lost.is_empty() {
                self.check_loss(&remains.lost, may_lack_marker)?;
                lost.push(remains.lost);
            }
            parts.push((corruption, bytes, remains.batches));
        }
        let new = disk.open(&self.path(Stage::Cleaned), OpenMode::Create)?;
        disk.truncate(&new, 0)?;
        let (mut from, mut size) = (0, 0);
        for (corruption, _, batches) in &parts {
            copy(disk, &old, from..corruption.bytes.start, &new, size)?;
            size += corruption.bytes.start - from;
            files::write_all_at(disk, &new, size, batches)?;
            (from, size) = (corruption.bytes.end, size + batches.len() as u64);
        }
        copy(disk, &old, from..self.segment.size, &new, size)?;
        // Retention goes by this time.
        disk.set_modified(&new, self.segment.modified.0)?;
        disk.sync(&new)?;
        if !is_intact(&FileSource::new(disk, new)?, self.segment.base..self.end)? {
            return Err(io::Error::other("the segment has another corrupt batch"));
        }
        for (corruption, bytes, _) in &parts {
            quarantine::save_corrupt(disk, &self.directory, corruption.offsets.start, bytes, now);
        }
        disk.rename(&self.path(Stage::Cleaned), &self.path(Stage::Swap))?;
        disk.sync_directory(&self.directory)?;
        Ok(lost)
    }

    /// The corrupt ranges in order, and whether one may have the marker of an open transaction.
    fn find_corruptions(
        &self,
        disk: &dyn Disk,
        mut verification: Box<Verification>,
    ) -> io::Result<(Vec<Corruption>, bool)> {
        let (mut corruptions, mut bytes) = (Vec::new(), 0);
        while !verification.verifier.is_at_end() {
            let verified = VerifyStep { verification }.run(disk);
            verification = verified.verification;
            if let Some(corruption) = verified.found? {
                bytes += corruption.bytes.end - corruption.bytes.start;
                corruptions.push(corruption);
            }
            if bytes > CORRUPT_BYTES_MAX {
                return Err(io::Error::other("too much of the segment is corrupt"));
            }
        }
        let may_lack_marker = verification.verifier.has_undecided_transactions();
        Ok((corruptions, may_lack_marker))
    }

    /// Fails unless these offsets may become a gap.
    fn check_loss(&self, lost: &Range<Offset>, may_lack_marker: bool) -> io::Result<()> {
        let obstacle = if lost.start.max(self.copied.start) < lost.end.min(self.copied.end) {
            "another copy of them may exist"
        } else if may_lack_marker || self.abort_markers.iter().any(|it| lost.contains(it)) {
            // The transaction index is rebuilt from the batches, so aborted records would be served.
            "they may hold a transaction's marker"
        } else if lost.end == self.log_end {
            "no later record would lead a reader past them"
        } else {
            return Ok(());
        };
        let (first, last) = (lost.start, lost.end.plus(-1));
        let message = format!("offsets {first} to {last} are kept, because {obstacle}");
        Err(io::Error::other(message))
    }
}
