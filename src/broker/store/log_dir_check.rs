//! Finds out whether a log directory is still the one that the broker has started on, and restores its own files.

use super::files;
use super::journal::fence;
use crate::io::{Disk, Inode, OpenMode};
use crate::job::jobs;
use millstream_formats::internal::ColdSort;
use std::io::{ErrorKind, Result};
use std::path::{Path, PathBuf};

const IDENTITY: &str = "meta.properties";

/// A directory as the first check has found it.
#[derive(Clone, Debug)]
pub(crate) struct KnownDirectory {
    inode: Inode,
    /// Its `meta.properties`, without a fence.
    identity: String,
}

#[derive(Debug)]
pub(crate) enum LogDirState {
    /// The result of the first check.
    Known(KnownDirectory),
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
        disk, path: PathBuf, known: Option<KnownDirectory>, lock: Option<&'static str>, checkpoints: Vec<&'static str>
    ) in Bulk -> Result<LogDirState> {
        let Some(known) = known else {
            return learn(disk, &path).map(LogDirState::Known);
        };
        match inode_of(disk, &path) {
            Ok(inode) if inode.is_same_file(known.inode) => {}
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => return Ok(LogDirState::Gone),
        }
        let mut unrestored = Vec::new();
        if let Err(error) = restore_identity(disk, &path, &known.identity) {
            unrestored.push((path.join(IDENTITY), error.to_string()));
        }
        if let Some(lock) = lock.map(|name| path.join(name)).filter(|it| is_missing(disk, it)) {
            match disk.lock(&lock) {
                Ok(file) => {
                    // As at the start, the lock lasts as long as the process.
                    std::mem::forget(file);
                    tracing::warn!("{} was removed, and is restored", lock.display());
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

fn inode_of(disk: &dyn Disk, path: &Path) -> Result<Inode> {
    let directory = disk.open(path, OpenMode::Read)?;
    (directory.inodes().ok_or(ErrorKind::Unsupported)?.of_file)(&directory)
}

fn learn(disk: &dyn Disk, path: &Path) -> Result<KnownDirectory> {
    let mut content = files::read_whole(disk, &path.join(IDENTITY))?;
    content.truncate(fence::position(&content).unwrap_or(content.len()));
    Ok(KnownDirectory {
        inode: inode_of(disk, path)?,
        identity: String::from_utf8_lossy(&content).into_owned(),
    })
}

fn restore_identity(disk: &dyn Disk, directory: &Path, identity: &str) -> Result<()> {
    let path = directory.join(IDENTITY);
    match files::read_if_there(disk, &path)? {
        Some(content) if ids(&String::from_utf8_lossy(&content)) == ids(identity) => Ok(()),
        Some(_) => Err(std::io::Error::other(
            "a file with other ids has its name; remove that",
        )),
        None => {
            fence::write_identity(disk, directory, identity)?;
            tracing::warn!("{} was removed, and is restored", path.display());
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
