//! The file system as jobs see it: a segment includes its [`StagedBytes`], by whichever handle or path it is reached.

use super::staged::{Residence, StagedBytes};
use super::{Disk, Entry, File, FileInfo, OpenMode, Space};
use crate::mutation::bug::Bug;
use crate::sorted::SortedMap;
use millstream_auth::internal::lock;
use std::fmt;
use std::io::Result;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

/// The segments of a shard that may have staged bytes.
#[derive(Default)]
pub(crate) struct StagedFiles(Mutex<SortedMap<PathBuf, Arc<StagedBytes>>>);

/// Keeps a segment in [`StagedFiles`] until it is dropped.
pub(crate) struct StagedFile {
    files: Arc<StagedFiles>,
    path: PathBuf,
    bytes: Arc<StagedBytes>,
}

impl StagedFiles {
    /// Lets the segment at `path`, which is open for writing as `file`, have staged bytes.
    pub(crate) fn register(self: &Arc<Self>, path: PathBuf, file: &File) -> StagedFile {
        let bytes = file
            .attach_staged(|| Arc::new(StagedBytes::new(Some(file))))
            .clone();
        self.lock().insert(path.clone(), bytes.clone());
        let files = self.clone();
        StagedFile { files, path, bytes }
    }

    /// Has the segment at `path` read as if it had these bytes at its end, `position`.
    pub(crate) fn extend_for_reading(&self, path: PathBuf, position: u64, bytes: &[u8]) {
        let staged = StagedBytes::new(None);
        staged.push(position, std::iter::once(bytes), 0);
        self.lock().insert(path, Arc::new(staged));
    }

    pub(crate) fn overlay<'a>(&'a self, disk: &'a dyn Disk) -> StagedDisk<'a> {
        StagedDisk { disk, files: self }
    }

    fn lock(&self) -> MutexGuard<'_, SortedMap<PathBuf, Arc<StagedBytes>>> {
        lock(&self.0)
    }
}

impl fmt::Debug for StagedFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StagedFiles")
    }
}

impl StagedFile {
    #[inline]
    pub(crate) fn bytes(&self) -> &StagedBytes {
        &self.bytes
    }
}

impl Drop for StagedFile {
    fn drop(&mut self) {
        self.files.lock().remove(&self.path);
    }
}

/// Reads and lengths include staged bytes, and a sync writes them first.
pub(crate) struct StagedDisk<'a> {
    disk: &'a dyn Disk,
    files: &'a StagedFiles,
}

impl Disk for StagedDisk<'_> {
    fn open(&self, path: &Path, mode: OpenMode) -> Result<File> {
        let file = self.disk.open(path, mode)?;
        if let Some(bytes) = self.files.lock().get(&path.to_owned()) {
            file.attach_staged(|| bytes.clone());
        }
        Ok(file)
    }

    fn read_at(&self, file: &File, position: u64, into: &mut [u8]) -> Result<usize> {
        let Some(staged) = file.staged() else {
            return self.disk.read_at(file, position, into);
        };
        let found = staged.read(position, into.len() as u64, |bytes| {
            into[..bytes.len()].copy_from_slice(bytes);
            bytes.len()
        });
        match found {
            Residence::Memory(count) => Ok(count),
            Residence::File(length) => {
                self.disk
                    .read_at(file, position, &mut into[..length as usize])
            }
        }
    }

    fn info(&self, file: &File) -> Result<FileInfo> {
        // In this order: bytes move from memory to the file.
        let staged_end = file.staged().and_then(StagedBytes::end);
        let mut info = self.disk.info(file)?;
        info.length = info.length.max(staged_end.unwrap_or(0));
        Ok(info)
    }

    fn truncate(&self, file: &File, length: u64) -> Result<()> {
        // A replay only extends a file, so zeros must not take the place of staged bytes.
        let has_staged = file.staged().and_then(StagedBytes::end).is_some();
        if has_staged && self.disk.info(file)?.length <= length {
            return Ok(());
        }
        self.disk.truncate(file, length)
    }

    fn sync(&self, file: &File) -> Result<()> {
        if let Some(staged) = file.staged()
            && !Bug::SyncSkipsStaged.is_planted()
        {
            staged.write_out(self.disk)?;
        }
        self.disk.sync(file)
    }

    fn write_at(&self, file: &File, position: u64, bytes: &[u8]) -> Result<usize> {
        self.disk.write_at(file, position, bytes)
    }

    fn allocate(&self, file: &File, length: u64) -> Result<()> {
        self.disk.allocate(file, length)
    }

    fn set_modified(&self, file: &File, modified_ms: i64) -> Result<()> {
        self.disk.set_modified(file, modified_ms)
    }

    fn sync_directory(&self, path: &Path) -> Result<()> {
        self.disk.sync_directory(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        self.disk.rename(from, to)
    }

    fn unlink(&self, path: &Path) -> Result<()> {
        self.disk.unlink(path)
    }

    fn create_directory(&self, path: &Path) -> Result<()> {
        self.disk.create_directory(path)
    }

    fn remove_directory(&self, path: &Path) -> Result<()> {
        self.disk.remove_directory(path)
    }

    fn list(&self, path: &Path) -> Result<Vec<Entry>> {
        self.disk.list(path)
    }

    fn lock(&self, path: &Path) -> Result<File> {
        self.disk.lock(path)
    }

    fn open_files_max(&self) -> usize {
        self.disk.open_files_max()
    }

    fn space(&self, path: &Path) -> Result<Space> {
        self.disk.space(path)
    }

    fn resolve(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>> {
        self.disk.resolve(host, port)
    }
}
