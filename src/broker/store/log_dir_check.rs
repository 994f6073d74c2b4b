//! Finds out whether a log directory is still the one that the broker has started on, and restores its own files.

use super::disk_errors::log_dir_gone;
use super::exhaustion::is_for_want_of_room;
use super::files;
use super::journal::fence;
use crate::io::{Disk, File, OpenMode, Presence};
use crate::job::jobs;
use millstream_formats::internal::ColdSort;
use std::io::{ErrorKind, Result};
use std::path::{Path, PathBuf};

const IDENTITY: &str = "meta.properties";

/// A log directory, or that of the metadata log, as the start has opened it. The descriptor keeps its inode number stable,
/// which overlayfs, FUSE and vfat otherwise assign anew after evicting it from the cache.
#[derive(Clone, Debug)]
pub(crate) struct KnownDirectory(File);

impl KnownDirectory {
    /// `None` for a directory that has failed, and on a disk in memory.
    pub(crate) fn open(disk: &dyn Disk, path: &Path) -> Option<KnownDirectory> {
        let directory = disk.open(path, OpenMode::Read).ok()?;
        directory
            .inodes()
            .is_some()
            .then_some(KnownDirectory(directory))
    }

    fn is_at(&self, disk: &dyn Disk, path: &Path) -> Result<bool> {
        Ok(Presence::of(disk, &self.0, path)? == Presence::InPlace)
    }
}

/// Precedes a write to `entry`, a file or a partition directory in the log directory `known`.
///
/// # Errors
/// The entry's parent is missing or is another directory, which counts as a failed disk.
pub(super) fn check_in_place(
    disk: &dyn Disk,
    known: Option<&KnownDirectory>,
    entry: &Path,
) -> Result<()> {
    match known.zip(entry.parent()) {
        Some((known, path)) if known.is_at(disk, path).is_ok_and(|it| !it) => Err(log_dir_gone()),
        // The write itself reports a disk that cannot be read.
        _ => Ok(()),
    }
}

#[derive(Debug)]
pub(crate) enum LogDirState {
    /// The first check has read this `meta.properties`, without a fence.
    Identified(String),
    /// It was removed, renamed, replaced or unmounted. Another broker may own the path, so nothing is written there.
    Gone,
    InPlace {
        /// Files that are not as they should be, each with the cause.
        unrestored: Vec<(PathBuf, String)>,
        /// Those of the given checkpoints that are missing.
        missing: Vec<&'static str>,
    },
}

jobs! {
    /// Restores `meta.properties`, and takes the `lock` again if its file is gone.
    CheckLogDir(
        disk, path: PathBuf, known: KnownDirectory, identity: Option<String>, lock: Option<&'static str>,
        checkpoints: Vec<&'static str>
    ) in Bulk -> Result<LogDirState> {
        if !known.is_at(disk, &path)? {
            return Ok(LogDirState::Gone);
        }
        let Some(identity) = identity else {
            return read_identity(disk, &path).map(LogDirState::Identified);
        };
        let mut unrestored = Vec::new();
        let found = match files::read_if_there(disk, &path.join(IDENTITY)) {
            // Without a free descriptor, nothing is known of the file.
            Err(error) if is_for_want_of_room(&error) => return Err(error),
            found => found,
        };
        if let Err(error) = found.and_then(|found| restore_identity(disk, &path, found, &identity)) {
            unrestored.push((path.join(IDENTITY), error.to_string()));
        }
        if let Some(lock) = lock.map(|name| path.join(name)).filter(|it| is_missing(disk, it)) {
            match disk.lock(&lock) {
                Ok(file) => {
                    // As at the start, the lock lasts as long as the process.
                    std::mem::forget(file);
                    warn!("{} was removed, and is restored", lock.display());
                }
                Err(error) => unrestored.push((lock, error.to_string())),
            }
        }
        let missing = checkpoints.into_iter().filter(|name| is_missing(disk, &path.join(name))).collect();
        Ok(LogDirState::InPlace { unrestored, missing })
    }
}

fn is_missing(disk: &dyn Disk, path: &Path) -> bool {
    let opened = disk.open(path, OpenMode::Read);
    opened.is_err_and(|error| error.kind() == ErrorKind::NotFound)
}

fn read_identity(disk: &dyn Disk, path: &Path) -> Result<String> {
    let mut content = files::read_whole(disk, &path.join(IDENTITY))?;
    content.truncate(fence::position(&content).unwrap_or(content.len()));
    Ok(String::from_utf8_lossy(&content).into_owned())
}

fn restore_identity(
    disk: &dyn Disk,
    directory: &Path,
    found: Option<Vec<u8>>,
    identity: &str,
) -> Result<()> {
    let path = directory.join(IDENTITY);
    match found {
        Some(content) if ids(&String::from_utf8_lossy(&content)) == ids(identity) => Ok(()),
        Some(_) => Err(std::io::Error::other(
            "a file with other ids has its name; remove that",
        )),
        None => {
            fence::write_identity(disk, directory, identity)?;
            warn!("{} was removed, and is restored", path.display());
            Ok(())
        }
    }
}

/// The lines with the ids of the cluster, the node and the directory.
fn ids(identity: &str) -> Vec<&str> {
    let lines = identity.lines().map(str::trim);
    let mut ids: Vec<&str> = lines.filter(|line| line.contains(".id=")).collect();
    ids.cold_sort();
    ids
}
