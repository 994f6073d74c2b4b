//! Keeps an outdated replica's whole log while it is copied again, so that an unclean election can fall back to it.

use super::deleted::links;
use super::{Reason, name, warn};
use crate::io::{Disk, File, OpenMode};
use crate::job::{Job, Pool, jobs};
use crate::log::{Log, LogSeed, Tier};
use crate::store::files::sync_parent;
use crate::store::full_disk::is_disk_full;
use crate::store::{Extension, LoadFault, LogToLoad, OpenedLog, files};
use crate::types::{LeaderEpoch, Offset, Timestamp};
use std::io::{Error, ErrorKind, Result};
use std::path::{Path, PathBuf};

/// In the entry: `<log end> <high watermark> <leader epoch> <leader's high watermark>`.
const STATE_FILE: &str = "millstream.outdated";

/// A quarantined log, and the position at which its copy supersedes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct OutdatedLog {
    since: Timestamp,
    entry: PathBuf,
    end: Offset,
    high_watermark: Offset,
    leader_epoch: LeaderEpoch,
    target: Offset,
}

impl OutdatedLog {
    /// Describes the log in `directory`, whose leader of that epoch has committed up to `target`.
    pub(crate) fn new(
        directory: &Path,
        log: &Log,
        leader_epoch: LeaderEpoch,
        target: Offset,
        now: Timestamp,
    ) -> OutdatedLog {
        OutdatedLog {
            since: now,
            entry: name::beside(directory, &name::suffix(now, Reason::Outdated)),
            end: log.log_end(),
            high_watermark: log.high_watermark(),
            leader_epoch,
            target,
        }
    }

    /// `None` unless the entry has a readable state file.
    pub(crate) fn read(disk: &dyn Disk, entry: PathBuf, since: Timestamp) -> Option<OutdatedLog> {
        let text = files::read_if_there(disk, &entry.join(STATE_FILE)).ok()??;
        let mut numbers = str::from_utf8(&text).ok()?.split_whitespace();
        let mut next = || {
            numbers
                .next()?
                .parse::<i64>()
                .ok()
                .filter(|number| *number >= 0)
        };
        Some(OutdatedLog {
            since,
            entry,
            end: Offset(next()?),
            high_watermark: Offset(next()?),
            leader_epoch: LeaderEpoch(next()?.try_into().ok()?),
            target: Offset(next()?),
        })
    }

    pub(crate) fn since(&self) -> Timestamp {
        self.since
    }

    /// Whether this log may hold keys that the copy in `directory` lacks. Passing this log's end is not enough: the
    /// leader has removed the old values of keys whose new values come later.
    pub(crate) fn is_fallback_for(&self, directory: &Path, copy: &Log) -> bool {
        let has_newer_epoch =
            copy.log_start() < copy.log_end() && copy.last_fetched_epoch() > self.leader_epoch;
        copy.log_end() < self.target
            && copy.log_start() < self.end
            && !has_newer_epoch
            && self.entry.parent() == directory.parent()
    }

    pub(crate) fn end(&self) -> Offset {
        self.end
    }

    pub(crate) fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    pub(crate) fn into_deletion(self) -> DeleteOutdated {
        DeleteOutdated { entry: self.entry }
    }

    fn set_aside(&self, disk: &dyn Disk, directory: &Path) -> Result<()> {
        let state = format!(
            "{} {} {} {}\n",
            self.end.0, self.high_watermark.0, self.leader_epoch.0, self.target.0
        );
        files::write_whole(disk, &directory.join(STATE_FILE), state.as_bytes())?;
        disk.sync_directory(directory)?;
        disk.rename(directory, &self.entry)
    }

    /// Returns false, and leaves the partition alone, if the entry's deletion has begun.
    pub(crate) fn restore(
        &self,
        disk: &dyn Disk,
        directory: &Path,
        now: Timestamp,
    ) -> Result<bool> {
        let _lock = match lock(disk, &self.entry) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::WouldBlock) => {
                return Ok(false);
            }
            result => result?,
        };
        // Locking creates an empty state file if a deletion has just removed the real one.
        let state = files::read_if_there(disk, &self.entry.join(STATE_FILE))?;
        if state.is_none_or(|state| state.is_empty()) {
            return Ok(false);
        }
        super::admit_all(disk, &[(directory.to_owned(), Reason::Truncated)], now)?;
        disk.rename(&self.entry, directory)?;
        sync_parent(disk, directory)?;
        files::unlink_if_there(disk, &directory.join(STATE_FILE))?;
        Ok(true)
    }
}

jobs! {
    /// Deletes an outdated log that its copy has superseded.
    DeleteOutdated(disk, entry: PathBuf) in Bulk -> Result<()> {
        prepare_deletion(disk, &entry)?;
        links::remove_log(disk, &entry, &[])?;
        info!("deleted {} from quarantine: its copy is in sync", entry.display());
        Ok(())
    }
}

/// Locks an entry's state file, so that a restore and a deletion exclude each other, even across processes.
fn lock(disk: &dyn Disk, entry: &Path) -> Result<File> {
    let path = entry.join(STATE_FILE);
    disk.open(&path, OpenMode::Read)?;
    disk.lock(&path)
}

/// Durably prevents an entry from being restored. Call it before deleting any of the entry's files.
///
/// # Errors
/// A restore or another deletion holds the lock (`WouldBlock`), or the disk has failed.
pub fn prepare_deletion(disk: &dyn Disk, entry: &Path) -> Result<()> {
    let _lock = match lock(disk, entry) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(error) if error.kind() == ErrorKind::WouldBlock => {
            let message = "it is being restored or deleted";
            return Err(Error::new(ErrorKind::WouldBlock, message));
        }
        result => Some(result?),
    };
    files::unlink_if_there(disk, &entry.join(STATE_FILE))?;
    match disk.sync_directory(entry) {
        // The deletion is what frees space.
        Err(error) if is_disk_full(&error) => Ok(()),
        result => result,
    }
}

/// What happens to a closed log's directory before it is opened again.
#[derive(Clone, Debug)]
pub(crate) enum Swap {
    /// It enters the quarantine, and an empty log takes its place.
    SetAside(OutdatedLog),
    /// It is an incomplete copy, and the outdated log returns.
    Restore(OutdatedLog),
    /// It is emptied, and the log continues after records of the remote tier.
    Restart(Box<LogSeed>),
    /// It is emptied without a copy in the quarantine, because the leader has deleted its records.
    Discard { is_tiered: bool },
    /// It stays, and the log starts earlier.
    Extend(Box<Extension>),
}

/// Exchanges a partition's directory with a quarantine entry, then opens the log.
#[derive(Debug)]
pub struct SwapAndLoad {
    pub(crate) swap: Swap,
    pub(crate) load: LogToLoad,
}

impl Job for SwapAndLoad {
    type Output = std::result::Result<OpenedLog, LoadFault>;

    fn pool(&self) -> Pool {
        Pool::Bulk
    }

    fn run(self, disk: &dyn Disk) -> std::result::Result<OpenedLog, LoadFault> {
        let SwapAndLoad { swap, mut load } = self;
        let directory = &load.directory;
        let lowered = load
            .cut
            .map_or(load.remembered, |cut| load.remembered.without(cut));
        match swap {
            Swap::Restart(seed) => return load.open(disk, Tier::Restarted(seed)),
            Swap::Discard { is_tiered } => {
                // Only records below the high watermark are quarantined.
                load.remembered.high_watermark = Offset(0);
                return load.open(disk, Tier::of(is_tiered));
            }
            Swap::Extend(extension) => {
                match extension.prepare(disk, directory) {
                    Ok(()) => load.remembered.log_start = extension.log_start,
                    Err(error) => error!(
                        "failed to move the start of {} back: {error}",
                        directory.display()
                    ),
                }
                return load.open(disk, Tier::of(extension.is_tiered));
            }
            Swap::SetAside(outdated) => match outdated.set_aside(disk, directory) {
                Ok(()) => {
                    sync_parent(disk, directory)?;
                    warn(directory, &outdated.entry, Reason::Outdated);
                    load.remembered = lowered;
                }
                Err(error) => warn!(
                    "failed to set {} aside, truncating it instead: {error}",
                    directory.display()
                ),
            },
            Swap::Restore(outdated) => {
                load.cut = None;
                if outdated.restore(disk, directory, load.now)? {
                    warn!(
                        "restored {} from quarantine: the replica was elected before its copy was complete",
                        directory.display()
                    );
                    load.remembered = lowered;
                    load.remembered.recovery_point = outdated.end;
                } else {
                    warn!(
                        "{} has left the quarantine, so the replica leads with its current log",
                        outdated.entry.display()
                    );
                }
            }
        }
        let mut opened = load.run(disk)?;
        opened.log.has_quarantined = true;
        Ok(opened)
    }
}
