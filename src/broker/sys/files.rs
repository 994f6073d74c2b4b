//! The real file system as a [`Disk`].

use super::page_cache::{self, Segment};
use super::reaper;
use super::retry::retry;
use crate::io::{Closer, Disk, Entry, File, FileInfo, Inode, Inodes, OpenMode, Space};
use millstream_formats::internal::ColdSort;
use nix::fcntl::{FallocateFlags, FcntlArg, OFlag, fallocate, fcntl, open};
use nix::sys::stat::{Mode, futimens};
use nix::sys::statfs::{EXT4_SUPER_MAGIC, TMPFS_MAGIC, XFS_SUPER_MAGIC, fstatfs};
use nix::sys::time::TimeSpec;
use std::fs;
use std::io::{Error, ErrorKind, Result};
use std::net::{SocketAddr, ToSocketAddrs};
use std::os::fd::{BorrowedFd, IntoRawFd, OwnedFd, RawFd};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::Arc;

/// Records and secrets are for the broker's user and its group, whatever the umask allows.
const FILE_MODE: u32 = 0o640;
const DIRECTORY_MODE: u32 = 0o770;
/// Of a whole file.
const WRITE_LOCK: libc::flock = libc::flock {
    l_type: libc::F_WRLCK as i16,
    l_whence: libc::SEEK_SET as i16,
    l_start: 0,
    l_len: 0,
    l_pid: 0,
};

/// The file system of this machine. A file closes on a `reaper` thread, because the last close of
/// an unlinked segment frees its pages for tens of milliseconds; a locked file closes, and so
/// unlocks, at once.
#[derive(Clone, Copy, Debug, Default)]
pub struct Files;

impl Files {
    /// Whether a process is known to hold the lock of this file. Asking takes no lock, so it cannot hinder a broker's start.
    #[must_use]
    pub fn is_locked(path: &Path) -> bool {
        let mut lock = WRITE_LOCK;
        open_descriptor(path, OFlag::O_RDONLY)
            .is_ok_and(|it| fcntl(&it, FcntlArg::F_OFD_GETLK(&mut lock)).is_ok())
            && lock.l_type != libc::F_UNLCK as i16
    }

    /// The user who owns the files that this process creates.
    pub(crate) fn owner() -> u32 {
        // SAFETY: the call has no arguments, and cannot fail.
        unsafe { libc::geteuid() }
    }
}

impl Disk for Files {
    fn resolve(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>> {
        (host, port).to_socket_addrs().map(Iterator::collect)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> Result<File> {
        let flags = match mode {
            OpenMode::Read => OFlag::O_RDONLY,
            OpenMode::Write => OFlag::O_RDWR,
            OpenMode::Create => OFlag::O_RDWR | OFlag::O_CREAT,
            OpenMode::CreateNew => OFlag::O_RDWR | OFlag::O_CREAT | OFlag::O_EXCL,
        };
        let descriptor = open_descriptor(path, flags)?;
        // Even under `relatime`, each read that follows an append would write the inode. Only the file's owner may
        // set the flag, and it is no error to lack it.
        let _ = fcntl(&descriptor, FcntlArg::F_SETFL(OFlag::O_NOATIME));
        let log_dir = page_cache::log_dir_of(path);
        let file = File::new(descriptor.into_raw_fd(), reaper::of(log_dir))
            .in_log_dir(log_dir)
            .with_page_bytes(page_bytes)
            .with_blocking_close(close_descriptor)
            .with_inodes(&INODES);
        Segment::attach(&file, path, mode);
        if mode != OpenMode::Read
            && let Some(writes) = page_cache::ring_writes_of(path)
        {
            super::write_probe::note(&file, writes);
        }
        Ok(file)
    }

    fn read_at(&self, file: &File, position: u64, into: &mut [u8]) -> Result<usize> {
        if file.bypasses_cache()
            && let Some(result) = super::direct::read_at(file, position, into)
        {
            return result;
        }
        if let Some(segment) = Segment::of(file) {
            segment.read_by_job(file, &(position..position + into.len() as u64));
        }
        // SAFETY: the pointer and length are those of `into`; `file` keeps the descriptor open.
        retry(|| unsafe {
            libc::pread(
                file.number(),
                into.as_mut_ptr().cast(),
                into.len(),
                position as i64,
            )
        })
    }

    fn write_at(&self, file: &File, position: u64, bytes: &[u8]) -> Result<usize> {
        if file.bypasses_cache()
            && let Some(result) = super::direct::write_at(file, position, bytes)
        {
            return result;
        }
        // SAFETY: the pointer and length are those of `bytes`; `file` keeps the descriptor open.
        let count = retry(|| unsafe {
            libc::pwrite(
                file.number(),
                bytes.as_ptr().cast(),
                bytes.len(),
                position as i64,
            )
        })?;
        let end = position + count as u64;
        if let Some(segment) = Segment::of(file)
            && file
                .staged()
                .is_some_and(|it| !it.is_written(position) && it.end() >= Some(end))
        {
            segment.appended(file, position..end);
        }
        Ok(count)
    }

    fn info(&self, file: &File) -> Result<FileInfo> {
        let stat = nix::sys::stat::fstat(borrow(file))?;
        Ok(FileInfo {
            length: stat.st_size as u64,
            modified_ms: stat.st_mtime * 1_000 + stat.st_mtime_nsec / 1_000_000,
        })
    }

    fn truncate(&self, file: &File, length: u64) -> Result<()> {
        // Read beforehand, because a truncation that fails may have changed the length in memory only.
        let keeps_length = self.info(file).is_ok_and(|it| it.length == length);
        match uninterrupted(|| nix::unistd::ftruncate(borrow(file), length as i64)) {
            // XFS zeroes the rest of the last block, which takes a free block if a copy of the file shares that one.
            Err(error)
                if keeps_length
                    && matches!(error.raw_os_error(), Some(libc::ENOSPC | libc::EDQUOT)) =>
            {
                Ok(())
            }
            result => result,
        }
    }

    fn allocate(&self, file: &File, length: u64) -> Result<()> {
        // XFS wants free space for the whole range, also for the part that is written.
        let end = self.info(file)?.length;
        if length <= end || !is_worth_reserving(file, length)? {
            return Ok(());
        }
        let (start, count) = (end as i64, (length - end) as i64);
        let mode = match file.bypasses_cache() {
            true => FallocateFlags::empty(),
            false => FallocateFlags::FALLOC_FL_KEEP_SIZE,
        };
        let _allocating = file.allocation_lock().lock();
        let began_us = super::monotonic_us();
        let result = uninterrupted(|| fallocate(borrow(file), mode, start, count));
        if let Some(segment) = Segment::of(file) {
            segment.allocated(began_us);
        }
        match result {
            // This file system reserves nothing: appends are slower there, not wrong.
            Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => Ok(()),
            other => other,
        }
    }

    fn set_modified(&self, file: &File, modified_ms: i64) -> Result<()> {
        let time = TimeSpec::new(
            modified_ms.div_euclid(1_000),
            modified_ms.rem_euclid(1_000) * 1_000_000,
        );
        Ok(futimens(borrow(file), &TimeSpec::UTIME_OMIT, &time)?)
    }

    fn sync(&self, file: &File) -> Result<()> {
        uninterrupted(|| nix::unistd::fdatasync(borrow(file)))?;
        Segment::of(file).map_or(Ok(()), Segment::check_writeback)
    }

    fn sync_directory(&self, path: &Path) -> Result<()> {
        let directory = open_descriptor(path, OFlag::O_RDONLY | OFlag::O_DIRECTORY)?;
        uninterrupted(|| nix::unistd::fsync(&directory))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        fs::rename(from, to)
    }

    fn unlink(&self, path: &Path) -> Result<()> {
        page_cache::unlink(path)
    }

    fn create_directory(&self, path: &Path) -> Result<()> {
        fs::DirBuilder::new().mode(DIRECTORY_MODE).create(path)
    }

    fn remove_directory(&self, path: &Path) -> Result<()> {
        fs::remove_dir(path)
    }

    fn list(&self, path: &Path) -> Result<Vec<Entry>> {
        let mut entries = Vec::new();
        for entry in within_limit(|| fs::read_dir(path))? {
            let entry = entry?;
            // A symbolic link to a directory counts as one, as it does for Kafka.
            let is_directory = match entry.file_type()? {
                kind if kind.is_symlink() => entry.path().is_dir(),
                kind => kind.is_dir(),
            };
            entries.push(Entry {
                name: entry.file_name().to_string_lossy().into_owned(),
                is_directory,
            });
        }
        entries.cold_sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    fn lock(&self, path: &Path) -> Result<File> {
        let descriptor = open_descriptor(path, OFlag::O_RDWR | OFlag::O_CREAT)?;
        match fcntl(&descriptor, FcntlArg::F_OFD_SETLK(&WRITE_LOCK)) {
            Ok(_) => Ok(File::new(descriptor.into_raw_fd(), Arc::new(CloseAtOnce))),
            // Another open file description, of this or another process, holds a lock on it;
            // fcntl(2) allows either errno for that.
            Err(nix::errno::Errno::EAGAIN | nix::errno::Errno::EACCES) => {
                Err(ErrorKind::WouldBlock.into())
            }
            Err(errno) => Err(errno.into()),
        }
    }

    fn open_files_max(&self) -> usize {
        super::rlimit::descriptors().unwrap_or(usize::MAX)
    }

    fn space(&self, path: &Path) -> Result<Space> {
        let volume = nix::sys::statvfs::statvfs(path)?;
        let bytes = |blocks: u64| blocks.saturating_mul(volume.fragment_size());
        Ok(Space {
            total: bytes(volume.blocks()),
            usable: bytes(volume.blocks_available()),
        })
    }
}

static INODES: Inodes = Inodes {
    of_file: |file| Ok(inode(&nix::sys::stat::fstat(borrow(file))?)),
    at_path: |path| Ok(inode(&nix::sys::stat::stat(path)?)),
    path_of: |file| fs::read_link(proc_link(file)),
};

fn inode(stat: &libc::stat) -> Inode {
    let (seconds, nanoseconds) =
        (stat.st_mtime, stat.st_mtime_nsec).max((stat.st_ctime, stat.st_ctime_nsec));
    Inode {
        device: stat.st_dev,
        number: stat.st_ino,
        changed_ns: (seconds.saturating_mul(1_000_000_000)).saturating_add(nanoseconds),
    }
}

/// The larger of the machine's page and the file system's block. ext4 and XFS overwrite blocks in place. Others, such as NFS
/// and ZFS, report a preferred size of transfers instead.
fn page_bytes(file: &File) -> u64 {
    let block_bytes = fstatfs(borrow(file))
        .ok()
        .filter(|it| [EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC].contains(&it.filesystem_type()))
        .map_or(0, |it| it.block_size() as u64);
    block_bytes.max(super::kernel::page_bytes())
}

/// The bytes that are allocated beyond a file's end, or 0 if that is unknown.
pub(super) fn bytes_ahead(file: &File) -> u64 {
    nix::sys::stat::fstat(borrow(file)).map_or(0, |stat| {
        (stat.st_blocks as u64 * STAT_BLOCK_BYTES).saturating_sub(stat.st_size as u64)
    })
}

/// What is reserved for one log is lost to the others, so the last of a disk's room is left to appends.
/// Nor is there anything to reserve for a file that has as much.
fn is_worth_reserving(file: &File, length: u64) -> Result<bool> {
    // tmpfs would allocate the memory itself, under the lock that appends need.
    let is_appended_to = Segment::of(file).is_some() || file.bypasses_cache();
    if is_appended_to && fstatfs(borrow(file))?.filesystem_type() == TMPFS_MAGIC {
        return Ok(false);
    }
    let has = nix::sys::stat::fstat(borrow(file))?.st_blocks as u64 * STAT_BLOCK_BYTES;
    if length <= has {
        return Ok(false);
    }
    let volume = nix::sys::statvfs::fstatvfs(borrow(file))?;
    let usable = volume
        .blocks_available()
        .saturating_mul(volume.fragment_size());
    Ok((length - has).saturating_mul(RESERVED_SHARE) <= usable)
}

/// At most one in so many of the bytes that are free is reserved at once.
const RESERVED_SHARE: u64 = 16;

/// The unit of `st_blocks`, whatever the file system (stat(3type)).
const STAT_BLOCK_BYTES: u64 = 512;

/// The symbolic link in `/proc` that points to an open file.
pub(super) fn proc_link(file: &File) -> String {
    format!("/proc/self/fd/{}", file.number())
}

fn open_descriptor(path: &Path, flags: OFlag) -> Result<OwnedFd> {
    let flags = flags | OFlag::O_CLOEXEC;
    within_limit(|| {
        loop {
            match open(path, flags, Mode::from_bits_truncate(FILE_MODE)) {
                Err(nix::errno::Errno::EINTR) => continue,
                other => return Ok(other?),
            }
        }
    })
}

/// How often a file is opened again after the reapers have closed all that they were given. Each time others may have
/// handed them more, and taken the descriptors that they freed.
const OPENED_AGAIN: usize = 8;

/// Opens something within the limit of open files: those that are closed already, but for a reaper, do not count.
fn within_limit<T>(mut open: impl FnMut() -> Result<T>) -> Result<T> {
    for _ in 0..OPENED_AGAIN {
        match open() {
            Err(error) if error.raw_os_error() == Some(libc::EMFILE) => reaper::wait(),
            other => return other,
        }
    }
    open()
}

fn uninterrupted(mut call: impl FnMut() -> nix::Result<()>) -> Result<()> {
    loop {
        match call() {
            Ok(()) => return Ok(()),
            Err(nix::errno::Errno::EINTR) => continue,
            Err(errno) => return Err(errno.into()),
        }
    }
}

pub(super) fn borrow(file: &File) -> BorrowedFd<'_> {
    // SAFETY: the handle keeps its descriptor open for as long as it is borrowed.
    unsafe { BorrowedFd::borrow_raw(file.number()) }
}

/// Closes on the thread that drops the last holder: for locks.
struct CloseAtOnce;

impl Closer for CloseAtOnce {
    fn close(&self, number: i32) {
        close_descriptor(number);
    }
}

/// close(2) of a descriptor whose handle is gone.
pub(super) fn close_descriptor(number: RawFd) {
    // SAFETY: called once per handle, when its last holder is gone, so nobody else uses the number.
    let closed = unsafe { libc::close(number) };
    if closed != 0 {
        let error = Error::last_os_error();
        match error.raw_os_error() {
            // Closed all the same (close(2), notes): what was delayed was the write-back.
            Some(libc::EINTR) => {}
            // EIO, ENOSPC, EDQUOT: a write-back failed earlier. A file system in user space (FUSE) and a filter
            // of system calls (seccomp) answer what they like. Durability does not depend on it: fdatasync tells.
            _ => warn!("close of descriptor {number}: {error}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sys::tests::Directory;

    #[test]
    fn a_read_leaves_the_access_time_alone() {
        let directory = Directory::new();
        let path = directory.path("a");
        let file = Files.open(&path, OpenMode::CreateNew).unwrap();
        Files.write_at(&file, 0, b"abc").unwrap();
        futimens(borrow(&file), &TimeSpec::new(1, 0), &TimeSpec::UTIME_OMIT).unwrap();
        Files.read_at(&file, 0, &mut [0; 3]).unwrap();
        assert_eq!(nix::sys::stat::fstat(borrow(&file)).unwrap().st_atime, 1);
    }

    #[test]
    fn what_was_written_is_read_again() {
        let directory = Directory::new();
        let path = directory.path("a");
        assert_eq!(
            Files.open(&path, OpenMode::Write).unwrap_err().kind(),
            ErrorKind::NotFound
        );
        let file = Files.open(&path, OpenMode::CreateNew).unwrap();
        assert_eq!(
            Files.open(&path, OpenMode::CreateNew).unwrap_err().kind(),
            ErrorKind::AlreadyExists
        );
        assert_eq!(Files.write_at(&file, 3, b"abcdef").unwrap(), 6);
        let again = Files.open(&path, OpenMode::Create).unwrap();
        let mut bytes = [9; 16];
        assert_eq!(Files.read_at(&again, 1, &mut bytes).unwrap(), 8);
        assert_eq!(&bytes[..8], b"\0\0abcdef");
        assert_eq!(Files.read_at(&again, 9, &mut bytes).unwrap(), 0);

        Files.allocate(&file, 1 << 20).unwrap();
        let info = Files.info(&file).unwrap();
        assert_eq!(info.length, 9);
        assert!((info.modified_ms - super::super::clock().wall.0).abs() < 60_000);
        Files.truncate(&file, 4).unwrap();
        assert_eq!(Files.info(&again).unwrap().length, 4);
        Files.sync(&file).unwrap();
    }

    #[test]
    fn names_come_sorted_and_move() {
        let directory = Directory::new();
        let path = |name: &str| directory.path(name);
        Files.create_directory(&path("m")).unwrap();
        assert_eq!(
            Files.create_directory(&path("m")).unwrap_err().kind(),
            ErrorKind::AlreadyExists
        );
        for name in ["z", "b", "k"] {
            Files.open(&path(name), OpenMode::Create).unwrap();
        }
        Files.rename(&path("z"), &path("a")).unwrap();
        Files.unlink(&path("k")).unwrap();
        Files.sync_directory(&path("")).unwrap();
        let names = |entries: Vec<Entry>| -> Vec<(String, bool)> {
            entries
                .into_iter()
                .map(|e| (e.name, e.is_directory))
                .collect()
        };
        let expected = [("a", false), ("b", false), ("m", true)];
        assert_eq!(
            names(Files.list(&path("")).unwrap()),
            expected.map(|(name, is)| (name.to_owned(), is))
        );
        Files.remove_directory(&path("m")).unwrap();
        assert_eq!(Files.list(&path("")).unwrap().len(), 2);
    }

    #[test]
    fn a_lock_excludes_others_until_it_is_dropped() {
        let directory = Directory::new();
        let path = directory.path(".lock");
        let held = Files.lock(&path).unwrap();
        assert_eq!(Files.lock(&path).unwrap_err().kind(), ErrorKind::WouldBlock);
        drop(held);
        Files.lock(&path).unwrap();
    }

    #[test]
    fn a_dropped_file_is_closed_soon() {
        let directory = Directory::new();
        let file = Files.open(&directory.path("a"), OpenMode::Create).unwrap();
        let link = proc_link(&file);
        let ours = fs::read_link(&link).unwrap();
        drop(file);
        for _ in 0..1_000 {
            // Closed, or its number is taken by another test's file.
            if fs::read_link(&link).map_or(true, |path| path != ours) {
                return;
            }
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
        panic!("{link} is open still");
    }
}
