//! The real file system as a [`Disk`] that changes nothing.
//!
//! Creating a directory and taking a lock succeed if this process would be allowed to. Every other change fails.

use crate::io::{Disk, Entry, File, FileInfo, OpenMode, Space};
use crate::sys::Files;
use millstream_auth::internal::lock;
use nix::fcntl::{FcntlArg, fcntl};
use nix::unistd::{AccessFlags, access};
use std::io::{ErrorKind, Result};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};

#[derive(Default)]
pub(super) struct DryRun {
    pretended: Mutex<Pretended>,
}

#[derive(Default)]
struct Pretended {
    directories: Vec<PathBuf>,
    /// The locked directories, without symbolic links.
    locked: Vec<PathBuf>,
}

impl DryRun {
    fn pretended(&self) -> MutexGuard<'_, Pretended> {
        lock(&self.pretended)
    }

    fn is_pretended(&self, directory: &Path) -> bool {
        (self.pretended().directories.iter()).any(|it| it == directory)
    }

    fn check_creation(&self, path: &Path) -> Result<()> {
        match parent(path) {
            parent if self.is_pretended(parent) => Ok(()),
            parent => check_writable(parent),
        }
    }
}

/// Fails unless this process may create files in the directory.
pub(super) fn check_writable(directory: &Path) -> Result<()> {
    // The dot makes it an error that the path is a file.
    let needed = AccessFlags::W_OK | AccessFlags::X_OK;
    Ok(access(&directory.join("."), needed)?)
}

/// Whether a process holds the lock of [`Disk::lock`], or Apache Kafka's.
pub(super) fn is_locked(path: &Path) -> bool {
    let mut whole = libc::flock {
        l_type: libc::F_WRLCK as i16,
        l_whence: libc::SEEK_SET as i16,
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    };
    let Ok(file) = std::fs::File::open(path) else {
        return false;
    };
    fcntl(&file, FcntlArg::F_OFD_GETLK(&mut whole)).is_ok() && whole.l_type != libc::F_UNLCK as i16
}

fn parent(path: &Path) -> &Path {
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

fn refused<T>() -> Result<T> {
    Err(ErrorKind::ReadOnlyFilesystem.into())
}

impl Disk for DryRun {
    fn open(&self, path: &Path, mode: OpenMode) -> Result<File> {
        match mode {
            OpenMode::Read => Files.open(path, mode),
            OpenMode::Write | OpenMode::Create | OpenMode::CreateNew => refused(),
        }
    }

    fn read_at(&self, file: &File, position: u64, into: &mut [u8]) -> Result<usize> {
        Files.read_at(file, position, into)
    }

    fn info(&self, file: &File) -> Result<FileInfo> {
        Files.info(file)
    }

    fn list(&self, path: &Path) -> Result<Vec<Entry>> {
        match self.is_pretended(path) {
            true => Ok(Vec::new()),
            false => Files.list(path),
        }
    }

    fn space(&self, path: &Path) -> Result<Space> {
        Files.space(path)
    }

    fn create_directory(&self, path: &Path) -> Result<()> {
        if self.is_pretended(path) || path.symlink_metadata().is_ok() {
            return Err(ErrorKind::AlreadyExists.into());
        }
        self.check_creation(path)?;
        self.pretended().directories.push(path.to_owned());
        Ok(())
    }

    fn sync_directory(&self, _: &Path) -> Result<()> {
        Ok(())
    }

    /// Only a lock of this dry run is in the way: another process's ends with that process.
    fn lock(&self, path: &Path) -> Result<File> {
        self.check_creation(path)?;
        if path.exists() {
            access(path, AccessFlags::R_OK | AccessFlags::W_OK)?;
        }
        let directory = parent(path);
        let directory = directory.canonicalize().unwrap_or(directory.to_owned());
        let mut pretended = self.pretended();
        if pretended.locked.contains(&directory) {
            return Err(ErrorKind::WouldBlock.into());
        }
        pretended.locked.push(directory);
        Files.open(Path::new("/dev/null"), OpenMode::Read)
    }

    fn write_at(&self, _: &File, _: u64, _: &[u8]) -> Result<usize> {
        refused()
    }

    fn truncate(&self, _: &File, _: u64) -> Result<()> {
        refused()
    }

    fn allocate(&self, _: &File, _: u64) -> Result<()> {
        refused()
    }

    fn set_modified(&self, _: &File, _: i64) -> Result<()> {
        refused()
    }

    fn sync(&self, _: &File) -> Result<()> {
        refused()
    }

    fn rename(&self, _: &Path, _: &Path) -> Result<()> {
        refused()
    }

    fn unlink(&self, _: &Path) -> Result<()> {
        refused()
    }

    fn remove_directory(&self, _: &Path) -> Result<()> {
        refused()
    }
}
