//! The staging journal: one write, without a sync, lets the small appends to many segments survive the process.
//!
//! A shard has one in each log directory while it is under load. Invariants:
//!
//! - An entry counts only for the last segment of a partition that has the marker which the entry names, and a replay
//!   only extends that segment. A marker is removed after its segment has all its bytes, and before a roll or a truncation.
//! - The journal's pages are in no order. An entry is overwritten only after its bytes are in their segment.
//! - The journal lies in a directory of its own. Apache Kafka and earlier releases refuse to start beside a directory that
//!   is not a partition's, so none of them opens a log that lacks staged records.
//! - A reserve as large as the journal is given up when the disk is too full for the staged records.
//!
//! `io/staged.rs` keeps the bytes in memory, `store/staging.rs` is a partition's side of this, and
//! `shard/data/partitions/staging` the shard's.

mod page;
mod replay;

pub(crate) use page::{PageWriter, space_for};
pub use replay::{Unwritten, read_staged};
pub(super) use replay::{release_reserves, replay};

use super::block::BLOCK_BYTES;
use crate::io::{Disk, File, OpenMode};
use crate::job::jobs;
use crate::mutation::bug::Bug;
use crate::store::{files, is_disk_full};
use crate::types::ShardId;
use std::io::{ErrorKind, Result};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(crate) const PAGE_BYTES: u64 = BLOCK_BYTES as u64;

const DIRECTORY_PREFIX: &str = "millstream.staging.";
/// Other brokers name the directory in their refusal to start.
const DIRECTORY_SUFFIX: &str = ".run-millstream-log-replay";
const JOURNAL: &str = "journal";
const RESERVE: &str = "reserve";

/// When they are created, the journals and reserves of a log directory take at most one in so many of its free bytes.
const FREE_SPACE_SHARE: u64 = 16;
/// With less space than this, in bytes, no journal is created, unless it is configured to be that small.
const WORTHWHILE_BYTES: u64 = 1024 * 1024;

/// The name of the directory with a shard's staging journal.
pub(crate) fn directory_name(shard: ShardId) -> String {
    format!("{DIRECTORY_PREFIX}{}{DIRECTORY_SUFFIX}", shard.0)
}

fn is_directory_name(name: &str) -> bool {
    name.strip_prefix(DIRECTORY_PREFIX)
        .and_then(|name| name.strip_suffix(DIRECTORY_SUFFIX))
        .is_some_and(|shard| shard.parse::<u16>().is_ok())
}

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
        if share < WORTHWHILE_BYTES.min(bytes_max) {
            return Err(ErrorKind::StorageFull.into());
        }
        let size = bytes_max.min(share) / PAGE_BYTES * PAGE_BYTES;
        create(disk, &directory, size).inspect_err(|_| {
            let _ = files::remove_directory_with_files(disk, &directory);
        })
    }

    /// Removes a staging journal whose entries are all in their segments.
    RemoveStaging(disk, directory: Arc<Path>) in Disk -> Result<()> {
        files::remove_directory_with_files(disk, &directory)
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

    /// Creates the marker of a segment. It need not be durable, because staged records are not.
    MarkStaged(disk, marker: PathBuf) in Disk -> Result<()> {
        disk.open(&marker, OpenMode::Create).map(drop)
    }

    /// Writes the staged bytes of a segment, and voids its entries. The seal or truncation that follows makes that durable,
    /// which is too late for the entries of a failed write: other batches take their positions.
    Unstage(disk, directory: Arc<Path>, segment: File, marker: PathBuf, has_failed_entries: bool) in Disk -> Result<()> {
        if !Bug::UnstagedWithoutWrite.is_planted() {
            write_out(disk, Some(&directory), &segment)?;
        }
        files::unlink_if_there(disk, &marker)?;
        match has_failed_entries {
            true => files::sync_parent(disk, &marker),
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
