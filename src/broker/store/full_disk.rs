//! Writes that have to succeed, or be skipped safely, on a full disk: making room must not need room.

use super::files;
use crate::io::{Disk, OpenMode};
use std::io::{Error, ErrorKind, Result};
use std::path::{Path, PathBuf};

pub(crate) fn is_disk_full(error: &Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded
    )
}

/// [`is_disk_full`] for the text of an operating system's error, which is all that a failed append reports.
pub(crate) fn names_full_disk(message: &str) -> bool {
    let code = message.rsplit_once("(os error ");
    let code = code.and_then(|(_, rest)| rest.split(')').next()?.parse().ok());
    code.is_some_and(|code| is_disk_full(&Error::from_raw_os_error(code)))
}

/// Takes the result of writing files that the next load can rebuild. If the disk was full, removes them, so that no
/// outdated or partial one is trusted. Returns whether they were written.
pub(super) fn written_or_removed(
    disk: &dyn Disk,
    written: Result<()>,
    paths: &[PathBuf],
) -> Result<bool> {
    match written {
        Err(error) if is_disk_full(&error) => {
            for path in paths {
                files::unlink_if_there(disk, path)?;
            }
            Ok(false)
        }
        written => written.map(|()| true),
    }
}

/// Replaces a checkpoint file. On a full disk it reuses the blocks of the old file, which has another name meanwhile:
/// a crash then leaves no checkpoint, never a torn one.
pub(crate) fn replace_checkpoint(disk: &dyn Disk, path: &Path, content: &[u8]) -> Result<()> {
    let full = match files::replace(disk, path, content) {
        Err(error) if is_disk_full(&error) => error,
        result => return result,
    };
    let (Some(old), Some(directory)) = (files::read_if_there(disk, path)?, path.parent()) else {
        return Err(full);
    };
    let temporary = path.with_extension("tmp");
    let file = disk.open(path, OpenMode::Write)?;
    disk.rename(path, &temporary)?;
    disk.sync_directory(directory)?;
    let written = files::note(disk, &temporary, content);
    // The new content may need another block, and so does every write on a copy-on-write file system.
    if written.is_err() && files::read_open(disk, &file)? != old {
        files::note(disk, &temporary, &old)?;
    }
    disk.sync(&file)?;
    disk.rename(&temporary, path)?;
    disk.sync_directory(directory)?;
    written
}
