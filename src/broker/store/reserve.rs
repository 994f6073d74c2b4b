//! Disk space that is allocated beyond the end of the metadata's files. Neither producers nor other programs can take
//! it, so the change that frees a full disk can still be written.

use super::full_disk::is_disk_full;
use crate::io::{Disk, File, Space};
use std::io::{Error, Result};
use std::path::Path;

/// A single controller's reserve: an empty file in the metadata log's directory, which becomes the next segment when
/// the disk is full.
pub(crate) const NAME: &str = "millstream.reserve";

/// A reserve takes at most one in so many of the disk's bytes.
const DISK_SHARE: u64 = 32;
/// A step takes one in so many of the free bytes. [`Disk::allocate`] may skip a larger request.
const STEP_SHARE: u64 = 24;
/// So many steps take all but half a percent of the free space.
const STEPS_MAX: usize = 128;
/// A reserve grows in these units, so that most appends allocate nothing.
const UNIT_BYTES: u64 = 64 << 10;
const BLOCK_BYTES: u64 = 4096;
const ENOSPC: i32 = 28;

/// Allocates a whole reserve beyond `end`.
///
/// # Errors
/// The disk is full, or the reserve would take more than half of its free space.
pub(super) fn allocate(
    disk: &dyn Disk,
    directory: &Path,
    file: &File,
    end: u64,
    bytes: u64,
) -> Result<()> {
    check_room(disk, directory, bytes)?;
    match allocate_in_steps(disk, directory, file, end, bytes) {
        Err(error) if is_disk_full(&error) => Err(error),
        // The next write reports a disk that has failed.
        _ => Ok(()),
    }
}

/// Allocates as much of a reserve beyond `end` as the disk has room for.
pub(super) fn top_up(disk: &dyn Disk, directory: &Path, file: &File, end: u64, bytes: u64) {
    let _ = allocate_in_steps(disk, directory, file, end, bytes);
}

/// # Errors
/// A new reserve would take more than half of the free space.
pub(super) fn check_room(disk: &dyn Disk, directory: &Path, bytes: u64) -> Result<()> {
    match space(disk, directory) {
        Some(space) if space.usable / 2 < bytes.min(space.total / DISK_SHARE) => {
            Err(Error::from_raw_os_error(ENOSPC))
        }
        _ => Ok(()),
    }
}

fn allocate_in_steps(
    disk: &dyn Disk,
    directory: &Path,
    file: &File,
    end: u64,
    bytes: u64,
) -> Result<()> {
    let mut length = end;
    for _ in 0..STEPS_MAX {
        let Some(space) = space(disk, directory) else {
            return disk.allocate(file, (end + bytes).next_multiple_of(UNIT_BYTES));
        };
        let goal = (end + bytes.min(space.total / DISK_SHARE)).next_multiple_of(UNIT_BYTES);
        let step = space.usable / STEP_SHARE;
        if step < BLOCK_BYTES {
            break;
        }
        length = goal.min(length.saturating_add(step));
        disk.allocate(file, length)?;
        if length == goal {
            break;
        }
    }
    Ok(())
}

/// `None` if the file system does not report its size.
fn space(disk: &dyn Disk, directory: &Path) -> Option<Space> {
    disk.space(directory).ok().filter(|space| space.total > 0)
}
