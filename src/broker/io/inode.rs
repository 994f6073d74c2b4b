//! Tells whether a path still names an open file.

use super::{Disk, File, OpenMode};
use std::io::{ErrorKind, Result};
use std::path::{Path, PathBuf};

/// What stat(2) says about a file's identity.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Inode {
    pub(crate) device: u64,
    pub(crate) number: u64,
    /// The later of its modification and status change times, in nanoseconds since the Unix epoch. That of a directory
    /// moves whenever an entry is added, removed or replaced.
    pub(crate) changed_ns: i64,
}

impl Inode {
    pub(crate) fn is_same_file(self, other: Inode) -> bool {
        (self.device, self.number) == (other.device, other.number)
    }
}

/// The calls of a file system that the released [`Disk`] lacks. They block. A disk in memory does not have them.
#[derive(Debug)]
pub(crate) struct Inodes {
    pub(crate) of_file: fn(&File) -> Result<Inode>,
    /// Follows symbolic links.
    pub(crate) at_path: fn(&Path) -> Result<Inode>,
    /// Where an open file is now, also after a rename.
    pub(crate) path_of: fn(&File) -> Result<PathBuf>,
}

/// What has become of an open file's name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Presence {
    InPlace,
    /// It was unlinked or renamed.
    Removed,
    /// Another file has the name.
    Replaced,
}

impl Presence {
    /// Without [`Inodes`], any file of that name counts as this one.
    pub(crate) fn of(disk: &dyn Disk, file: &File, path: &Path) -> Result<Presence> {
        let is_replaced = || {
            let open = || disk.open(path, OpenMode::Read);
            let Some(inodes) = file.inodes() else {
                return open().map(|_| false);
            };
            let own = (inodes.of_file)(file)?;
            if (inodes.at_path)(path)?.is_same_file(own) {
                return Ok(false);
            }
            // On some file systems, stat and fstat report different inode numbers, or each open gets a new one.
            let (first, second) = (open()?, open()?);
            let named = (inodes.of_file)(&first)?;
            Ok(!named.is_same_file(own) && named.is_same_file((inodes.of_file)(&second)?))
        };
        match is_replaced() {
            Ok(false) => Ok(Presence::InPlace),
            Ok(true) => Ok(Presence::Replaced),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Presence::Removed),
            Err(error) => Err(error),
        }
    }

    /// Completes "the file was".
    pub(crate) fn participle(self) -> &'static str {
        match self {
            Presence::InPlace => "left in place",
            Presence::Removed => "removed",
            Presence::Replaced => "replaced by another file",
        }
    }
}
