//! The files of a partition that is being loaded. It may have more of them than the process can open, so only the most
//! recently used ones stay open.

use crate::io::{Disk, File, FileInfo, OpenMode};
use crate::log::Source;
use crate::types::Timestamp;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::path::Path;

/// Enough for a partition of two segments, so that most loads open each file once.
const OPEN_FILES_MAX: usize = 10;

/// See the module.
pub(super) struct LazyFiles<'a> {
    disk: &'a dyn Disk,
    directory: &'a Path,
    /// By name, the least recently used one first.
    open: RefCell<VecDeque<(String, File)>>,
}

/// A file that is opened again whenever it is read after its eviction.
pub(super) struct LazyFile<'a> {
    files: &'a LazyFiles<'a>,
    name: String,
    mode: OpenMode,
    info: FileInfo,
}

impl<'a> LazyFiles<'a> {
    pub(super) fn new(disk: &'a dyn Disk, directory: &'a Path) -> LazyFiles<'a> {
        LazyFiles {
            disk,
            directory,
            open: RefCell::default(),
        }
    }

    /// Takes the file's length and modification time now.
    pub(super) fn add(&'a self, name: String, mode: OpenMode) -> io::Result<LazyFile<'a>> {
        Ok(LazyFile {
            info: self.disk.info(&self.open(&name, mode)?)?,
            files: self,
            name,
            mode,
        })
    }

    fn open(&self, name: &str, mode: OpenMode) -> io::Result<File> {
        let mut open = self.open.borrow_mut();
        let position = open.iter().position(|(open, _)| open == name);
        let (name, file) = match position.and_then(|position| open.remove(position)) {
            Some(entry) => entry,
            None => {
                if open.len() == OPEN_FILES_MAX
                    && let Some((_, oldest)) = open.pop_front()
                {
                    oldest.close_blocking();
                }
                let file = self.disk.open(&self.directory.join(name), mode)?;
                (name.to_owned(), file)
            }
        };
        open.push_back((name, file.clone()));
        Ok(file)
    }
}

impl LazyFile<'_> {
    pub(super) fn modified(&self) -> Timestamp {
        Timestamp(self.info.modified_ms)
    }

    pub(super) fn open(&self) -> io::Result<File> {
        self.files.open(&self.name, self.mode)
    }

    /// Shortens the file durably.
    pub(super) fn truncate(&mut self, length: u64) -> io::Result<()> {
        let (disk, file) = (self.files.disk, self.open()?);
        disk.truncate(&file, length)?;
        self.info.length = length;
        // Retention goes by this time. Only the file's owner may set it.
        let _ = disk.set_modified(&file, self.info.modified_ms);
        disk.sync(&file)
    }
}

impl Source for LazyFile<'_> {
    fn length(&self) -> u64 {
        self.info.length
    }

    fn read_at(&self, position: u64, into: &mut [u8]) -> io::Result<usize> {
        self.files.disk.read_at(&self.open()?, position, into)
    }
}
