//! The staging journal: one write, without a sync, lets the small appends to many segments survive the process.
//!
//! A shard has one in each log directory while it is under load. Invariants:
//!
//! - A stream ends after its segment has all its bytes, and before a roll or a truncation.
//! - The journal's pages are in no order. An entry is overwritten only after its bytes are in their segment.
//! - Bytes are staged only where their segment has blocks allocated, so a full disk cannot refuse them later. For file
//!   systems that do not keep that promise, a reserve as large as the journal is given up.
//!
//! `io/staged.rs` keeps the bytes in memory, `store/staging.rs` is a partition's side of this, and
//! `shard/data/journal/staging` the shard's.

pub(crate) use super::page::space_for;

use super::block::{BLOCK_BYTES, Label};
use super::ledger::Ledger;
use crate::io::{Disk, File, OpenMode};
use crate::job::jobs;
use crate::mutation::bug::Bug;
use crate::store::{files, is_disk_full};
use std::io::{Error, ErrorKind, Result};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The same on every machine. The file is never synced, so its writes may share the larger pages of a page cache.
pub(crate) const PAGE_BYTES: u64 = BLOCK_BYTES as u64;

pub(crate) const JOURNAL: &str = "journal";
pub(super) const RESERVE: &str = "reserve";

/// When they are created, the journals and reserves of a log directory take at most one in so many of its free bytes.
const FREE_SPACE_SHARE: u64 = 16;
/// With less space than this, in bytes, no journal is created, unless it is configured to be that small.
const WORTHWHILE_BYTES: u64 = 1024 * 1024;
/// A segment allocates at least so many bytes ahead, and at most one in so many of the free bytes.
pub(in crate::store) const AHEAD_BYTES_MIN: u64 = 64 * 1024;
const AHEAD_SHARE: u64 = 256;

/// An open staging journal. Its file grows as it is first written, to `size` bytes at most.
#[derive(Clone, Debug)]
pub(crate) struct StagingFile {
    pub(crate) file: File,
    pub(crate) size: u64,
}

jobs! {
    /// Creates the staging journal of one of so many shards.
    OpenStaging(disk, directory: Arc<Path>, bytes_max: u64, shards: u16) in Disk -> Result<StagingFile> {
        let log_dir = directory.parent().expect("it is in a log directory");
        let share = disk.space(log_dir)?.usable / FREE_SPACE_SHARE / u64::from(shards) / 2;
        let least = WORTHWHILE_BYTES.min(bytes_max);
        if share < least {
            let needed_mib = (least * 2 * u64::from(shards) * FREE_SPACE_SHARE).div_ceil(1 << 20);
            let why = format!("with num.shards={shards}, staging needs {needed_mib} MiB of free space");
            return Err(Error::new(ErrorKind::StorageFull, why));
        }
        let size = bytes_max.min(share) / PAGE_BYTES * PAGE_BYTES;
        create(disk, &directory, size).inspect_err(|_| {
            let _ = files::remove_directory_with_files(disk, &directory);
        })
    }

    /// Removes a staging journal whose entries are all in their segments. While streams may be open, an empty one takes its
    /// place, because a replay reports a missing journal as a possible loss.
    RemoveStaging(disk, directory: Arc<Path>, has_streams: bool) in Disk -> Result<()> {
        match files::remove_directory_with_files(disk, &directory) {
            // Something else has removed it.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            removed => removed?,
        }
        if has_streams && files::make_directory(disk, &directory).is_ok() {
            let _ = disk.open(&directory.join(JOURNAL), OpenMode::Create);
        }
        Ok(())
    }

    /// Writes the staged bytes of segments, of all that can be written. Succeeds if staging may go on: they were all
    /// written, and `free_bytes_min` are left. The reserve is for a job that has every segment.
    WriteOut(disk, directory: Arc<Path>, segments: Vec<File>, may_use_reserve: bool, free_bytes_min: u64)
        in Disk -> Result<()>
    {
        let reserve = may_use_reserve.then_some(&*directory);
        let results: Vec<Result<()>> = segments.iter().map(|it| write_out(disk, reserve, it)).collect();
        results.into_iter().collect::<Result<()>>()?;
        match disk.space(&directory)?.usable < free_bytes_min {
            true => Err(ErrorKind::StorageFull.into()),
            false => Ok(()),
        }
    }

    /// Allocates up to `ahead` bytes beyond a segment's `size`, and begins its stream if that is given. Returns the
    /// allocated length.
    MarkStaged(disk, partition: PathBuf, segment: File, size: u64, ahead: u64, begin: Option<(Arc<Ledger>, Label)>)
        in Disk -> Result<u64>
    {
        if let Some((ledger, label)) = begin {
            ledger.sync_names(disk)?;
            ledger.begin(disk, &partition, label)?;
        }
        let ahead = ahead.min(disk.space(&partition)?.usable / AHEAD_SHARE);
        if ahead < AHEAD_BYTES_MIN {
            return Err(ErrorKind::StorageFull.into());
        }
        disk.allocate(&segment, size + ahead).map(|()| size + ahead)
    }

    /// Writes the staged bytes of a segment, and ends its stream. The seal or truncation that follows makes that durable,
    /// which is too late for the entries of a failed write: other batches take their positions.
    Unstage(
        disk, directory: Arc<Path>, segment: File, ledger: Arc<Ledger>, partition: PathBuf, label: Label,
        has_failed_entries: bool
    ) in Disk -> Result<()> {
        if !Bug::UnstagedWithoutWrite.is_planted() {
            write_out(disk, Some(&directory), &segment)?;
        }
        ledger.end(disk, &partition, label)?;
        match has_failed_entries {
            true => ledger.sync(disk),
            false => Ok(()),
        }
    }
}

fn create(disk: &dyn Disk, directory: &Path, size: u64) -> Result<StagingFile> {
    files::make_directory(disk, directory)?;
    let reserve = disk.open(&directory.join(RESERVE), OpenMode::Create)?;
    disk.allocate(&reserve, size)?;
    let file = disk.open(&directory.join(JOURNAL), OpenMode::Create)?;
    Ok(StagingFile { file, size })
}

/// On a full disk, gives up the reserve in that directory.
fn write_out(disk: &dyn Disk, reserve: Option<&Path>, segment: &File) -> Result<()> {
    let staged = segment.staged().expect("the segment was registered");
    match (staged.write_out(disk), reserve) {
        (Err(error), Some(directory)) if is_disk_full(&error) => {
            files::unlink_if_there(disk, &directory.join(RESERVE))?;
            staged.write_out(disk)
        }
        (result, _) => result,
    }
}
