//! The quarantine: records that a broker removed from service without an explicit metadata record telling it to.
//!
//! An entry is a directory beside the partitions, named `<topic>-<partition>.<ms>-<reason>-stray`. Apache Kafka and
//! earlier releases accept such a name and never serve it. The name is all the bookkeeping it needs, so a log enters
//! with one atomic rename, also on a full disk. A `-stray` directory with any other name is listed but never expires.
//!
//! Logs that a record has deleted wait under Kafka's `-delete` names, and the same sweep removes them. An entry
//! joins them when its records are deleted (`obsolete`).
//!
//! Everything here blocks: it runs in tasks and in the command line, never on a shard.

pub(crate) mod deleted;
mod name;
mod obsolete;
mod outdated;
mod sweep;
mod tail;
mod truncation;

pub(crate) use deleted::{DeletedName, SetAsideAll, deleted_log_name};
pub(crate) use name::with_suffix;
pub use name::{EntryName, Reason};
pub(crate) use obsolete::{Deletions, Obsolete};
pub use outdated::prepare_deletion;
pub(crate) use outdated::{OutdatedLog, Swap, SwapAndLoad};
pub use sweep::{Evictions, Sweep};
pub(crate) use sweep::{Protections, SweepAll};
pub(crate) use tail::{QuarantinedTail, ReadTails};
pub(super) use truncation::save_truncated;

use super::files;
use super::letter_case;
use super::side_files::is_log_file;
use crate::io::{Disk, OpenMode, Space};
use crate::limits;
use crate::log::{self, FileKind};
use crate::sorted::SortedSet;
use crate::types::{Offset, Timestamp};
use std::io::{ErrorKind, Result};
use std::path::{Path, PathBuf};

/// Quarantines partition directories, durably. A failure does not keep the remaining ones out.
pub(super) fn admit_all(disk: &dyn Disk, logs: &[(PathBuf, Reason)], now: Timestamp) -> Result<()> {
    let mut result = Ok(());
    let mut log_dirs = SortedSet::new();
    for (directory, reason) in logs {
        match admit(disk, directory, *reason, now) {
            Ok(()) => log_dirs.extend(directory.parent()),
            // The partition could never be created.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => {
                error!("cannot quarantine {}: {error}", directory.display());
                result = Err(error);
            }
        }
    }
    for log_dir in log_dirs {
        result = result.and(disk.sync_directory(log_dir));
    }
    result
}

fn admit(disk: &dyn Disk, directory: &Path, reason: Reason, now: Timestamp) -> Result<()> {
    // The path of a partition that could not be created may lead into the directory of another.
    if letter_case::other_spelling(disk, directory).is_ok_and(|other| other.is_some()) {
        return Err(ErrorKind::NotFound.into());
    }
    if reason == Reason::Unidentified {
        match contents(disk, directory)? {
            Contents::Records => {}
            Contents::Nothing => return files::remove_directory_with_files(disk, directory),
            Contents::ForeignFiles => {
                let renamed = name::beside(directory, &format!(".{:032x}-stray", now.0));
                disk.rename(directory, &renamed)?;
                let (from, to) = (directory.display(), renamed.display());
                warn!("{from} belongs to no topic: renamed to {to}");
                return Ok(());
            }
        }
    }
    let entry = create_entry(directory, reason, now, |entry| {
        disk.rename(directory, entry)
    })?;
    warn(directory, &entry, reason);
    if let Err(error) = remove_last_index(disk, &entry) {
        warn!(
            "cannot remove the last index of {}: {error}",
            entry.display()
        );
    }
    Ok(())
}

/// A log enters without recovery, so its end may be torn. After a clean shutdown Kafka recovers only segments that
/// have no offset index, and refuses to start on a torn one that has.
fn remove_last_index(disk: &dyn Disk, entry: &Path) -> Result<()> {
    let mut files = disk.list(entry)?.into_iter();
    let last = files.rfind(|file| file.name.ends_with(".index"));
    last.map_or(Ok(()), |file| disk.unlink(&entry.join(file.name)))
}

/// Saves corrupt bytes that are about to be overwritten. The repair goes on if that fails.
pub(super) fn save_corrupt(
    disk: &dyn Disk,
    directory: &Path,
    offset: Offset,
    bytes: &[u8],
    now: Timestamp,
) {
    let entry = create_entry(directory, Reason::Damaged, now, |entry| {
        disk.create_directory(entry)
    });
    let saved = entry.and_then(|entry| {
        files::write_whole(
            disk,
            &entry.join(log::file_name(offset, FileKind::Log)),
            bytes,
        )
    });
    if let Err(error) = saved {
        warn!(
            "failed to quarantine the corrupt bytes of {}: {error}",
            directory.display()
        );
    }
}

fn warn(directory: &Path, entry: &Path, reason: Reason) {
    warn!(
        "quarantined records of {} in {}: {}; see `millstream log quarantine`",
        directory.display(),
        entry.display(),
        reason.explanation()
    );
}

/// Calls `create` with names for a new entry until one is free.
fn create_entry(
    directory: &Path,
    reason: Reason,
    now: Timestamp,
    create: impl Fn(&Path) -> Result<()>,
) -> Result<PathBuf> {
    let mut since = now.0.max(0);
    loop {
        let entry = name::beside(directory, &name::suffix(Timestamp(since), reason));
        match create(&entry) {
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::AlreadyExists | ErrorKind::DirectoryNotEmpty
                ) =>
            {
                since += 1;
            }
            result => return result.map(|()| entry),
        }
    }
}

/// What a directory with a partition's name holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Contents {
    /// At most the files of a log without records.
    Nothing,
    Records,
    /// Files that no broker wrote. They must never expire.
    ForeignFiles,
}

fn contents(disk: &dyn Disk, directory: &Path) -> Result<Contents> {
    let mut contents = Contents::Nothing;
    for file in disk.list(directory)? {
        let name = file.name.trim_end_matches(".tmp");
        match log::parse_file_name(name) {
            Some((_, FileKind::Log, _)) if length(disk, &directory.join(&file.name))? > 0 => {
                contents = Contents::Records;
            }
            None if !is_log_file(name) => return Ok(Contents::ForeignFiles),
            _ => {}
        }
    }
    Ok(contents)
}

/// The bytes of the segments in an entry. Indexes do not count: Kafka's are sparse files.
///
/// # Errors
/// The directory or a segment cannot be read.
pub fn segment_bytes(disk: &dyn Disk, entry: &Path) -> Result<u64> {
    let files = disk.list(entry)?.into_iter();
    files
        .filter(|file| {
            matches!(
                log::parse_file_name(&file.name),
                Some((_, FileKind::Log, _))
            )
        })
        .map(|file| length(disk, &entry.join(file.name)))
        .sum()
}

fn length(disk: &dyn Disk, path: &Path) -> Result<u64> {
    Ok(disk.info(&disk.open(path, OpenMode::Read)?)?.length)
}

/// The free bytes below which the quarantine gives way.
pub(super) fn reserve(space: Space) -> u64 {
    let share = space.total / 100 * limits::QUARANTINE_RESERVE_PERCENT;
    share.min(limits::QUARANTINE_RESERVE_BYTES_MAX)
}
