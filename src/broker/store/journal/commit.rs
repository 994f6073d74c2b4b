//! The jobs that create a durable journal, fill it, write to it and erase it.

use crate::io::{AlignedBuffer, Disk, DurableWrite, File, OpenMode, PAGE_BYTES_MAX};
use crate::job::jobs;
use crate::mutation::bug::Bug;
use crate::store::files;
use std::io::{ErrorKind, Result};
use std::ops::Range;
use std::path::PathBuf;

/// The commits that a journal may have in flight.
pub(crate) const COMMITS_MAX: usize = 4;
/// The size of a commit, and so of its buffer, in bytes.
const COMMIT_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// The file is filled in multiples of so many bytes, or of an eighth of its size if that is less.
const GROWTH_BYTES: u64 = 1024 * 1024;
/// The journal of a log directory takes at most one in so many of its free bytes.
const FREE_SPACE_SHARE: u64 = 16;
/// This bounds the time of a replay.
const FILE_BYTES_MAX: u64 = 1 << 30;
/// With less space than this, in bytes, no journal is created, unless it is configured to be that small.
const WORTHWHILE_BYTES: u64 = 1024 * 1024;
/// A smaller limit is rounded up to so many of the file's pages: two in each lap.
const PAGES_MIN: u64 = 4;

const _: () = assert!(COMMIT_BYTES_MAX.is_multiple_of(PAGE_BYTES_MAX));

/// An open journal.
#[derive(Debug)]
pub(crate) struct JournalFile {
    /// The handle for [`FillJournal`].
    pub(crate) file: File,
    /// Every write begins and ends at a multiple of this, [`File::page_bytes`], and so do the extents. The file's blocks have
    /// 4 KiB on every machine, so a replay need not know it.
    pub(crate) alignment: u64,
    pub(crate) extent_bytes: u64,
    /// How many extents one of its two laps may have, by the shards, the free space and [`FILE_BYTES_MAX`].
    pub(crate) lap_extents_max: u64,
    pub(crate) growth_bytes: u64,
    /// Its blocks are written up to here. Commits stay within them, so they change no metadata that the file system would have to sync.
    pub(crate) filled: u64,
    /// A handle and a buffer for each commit that is neither open nor in flight.
    pub(crate) idle: Vec<(File, AlignedBuffer)>,
}

impl JournalFile {
    pub(crate) fn erasure(&self, range: Range<u64>) -> EraseJournal {
        let file = self.file.clone();
        EraseJournal { file, range }
    }
}

jobs! {
    /// Creates a journal for so many shards, durably. Each that is active may add `bytes_max` to it.
    OpenJournal(disk, log_dir: PathBuf, name: String, bytes_max: u64, shards: u16) in Disk -> Result<JournalFile> {
        let share = disk.space(&log_dir)?.usable / FREE_SPACE_SHARE;
        if share < WORTHWHILE_BYTES.min(bytes_max) {
            return Err(ErrorKind::StorageFull.into());
        }
        let path = log_dir.join(name);
        let file = disk.open(&path, OpenMode::Create)?;
        let alignment = file.page_bytes();
        if share < PAGES_MIN * alignment {
            return Err(ErrorKind::StorageFull.into());
        }
        let extent_bytes = bytes_max.max(PAGES_MIN * alignment).min(share) / 2 / alignment * alignment;
        let growth_bytes = GROWTH_BYTES.min(extent_bytes / 4).next_multiple_of(alignment);
        file.bypass_cache();
        fill(disk, &file, 0..growth_bytes)?;
        disk.sync_directory(&log_dir)?;
        let mut idle = Vec::new();
        for _ in 0..=COMMITS_MAX {
            let buffer = AlignedBuffer::with_capacity(COMMIT_BYTES_MAX.min(extent_bytes) as usize)?;
            idle.push((disk.open(&path, OpenMode::Write)?, buffer));
        }
        let lap_extents_max = (share.min(FILE_BYTES_MAX) / (2 * extent_bytes)).min(shards.into());
        Ok(JournalFile { file, alignment, extent_bytes, lap_extents_max, growth_bytes, filled: growth_bytes, idle })
    }

    /// Writes zeros to a range of a journal of `size` bytes, durably.
    FillJournal(disk, file: File, range: Range<u64>, size: u64) in Disk -> Result<()> {
        // Only a direct write to allocated blocks shares the inode's lock with commits, so the first job allocates them
        // all. If it cannot, the write does, or reports why not.
        let _ = disk.allocate(&file, size);
        fill(disk, &file, range)
    }

    /// Overwrites a range of a journal with zeros, durably, in steps between which commits get the disk.
    EraseJournal(disk, file: File, range: Range<u64>) in Disk -> Result<()> {
        let mut starts = range.clone().step_by(COMMIT_BYTES_MAX as usize);
        starts.try_for_each(|start| fill(disk, &file, start..range.end.min(start + COMMIT_BYTES_MAX)))
    }

    /// Writes pages of a journal, durably. A shard's event loop gives the write to its kernel instead of a pool; other
    /// hosts run this equivalent.
    Commit(disk, write: DurableWrite) in Disk -> (DurableWrite, Result<()>) {
        let mut result = files::write_all_at(disk, &write.file, write.position, &write.buffer);
        if result.is_ok() && !Bug::JournalNotSynced.is_planted() {
            result = disk.sync(&write.file);
        }
        (write, result)
    }
}

fn fill(disk: &dyn Disk, file: &File, range: Range<u64>) -> Result<()> {
    let length = (range.end - range.start) as usize;
    let mut zeros = AlignedBuffer::with_capacity(length)?;
    files::write_all_at(disk, file, range.start, zeros.grow(length))?;
    disk.sync(file)
}
