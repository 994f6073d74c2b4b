//! Writes a metadata voter's files: its journal, and beside it one snapshot and one segment in Kafka's format.
//!
//! The order makes every crash recoverable: a snapshot is durable before the journal names it, and older files go only
//! after that. Apache Kafka adds indexes and leader epochs when it opens the directory.

use super::{Content, files};
use crate::io::{Disk, OpenMode};
use bytes::Bytes;
use std::io::Result;
use std::path::{Path, PathBuf};

/// Space that stays allocated beyond the end of the journal and the segment, so that a full disk does not stop the
/// quorum at once.
const RESERVE_BYTES: u64 = 1 << 20;

/// One write, in the order of the fields. Files are named within the directory.
#[derive(Debug, Default)]
pub struct VoterWrite {
    pub(crate) directory: PathBuf,
    pub(crate) snapshot: Option<(String, Box<dyn Content>)>,
    /// Whether `quorum_state` comes here instead of last.
    pub(crate) is_quorum_state_early: bool,
    /// A file that is replaced atomically.
    pub(crate) replace: Option<(&'static str, Bytes)>,
    /// A file that is truncated to that length and synced.
    pub(crate) recover: Option<(&'static str, u64)>,
    pub(crate) appends: Vec<VoterAppend>,
    /// If set, all other files are deleted.
    pub(crate) keep: Option<Vec<String>>,
    /// A file that is replaced last.
    pub(crate) quorum_state: Option<(&'static str, String)>,
}

#[derive(Debug)]
pub(crate) struct VoterAppend {
    pub(crate) name: String,
    pub(crate) position: u64,
    pub(crate) bytes: Bytes,
    pub(crate) sync: bool,
}

impl VoterWrite {
    pub(super) fn run(mut self, disk: &dyn Disk) -> Result<()> {
        let directory = &self.directory;
        if self.replace.is_some() {
            files::make_directory(disk, directory)?;
            directory
                .parent()
                .map_or(Ok(()), |parent| disk.sync_directory(parent))?;
        }
        if let Some((name, content)) = self.snapshot {
            files::write_beside(disk, &directory.join(name), ".part", &content.bytes())?;
        }
        update(
            disk,
            directory,
            self.quorum_state.take_if(|_| self.is_quorum_state_early),
        )?;
        if let Some((name, content)) = &self.replace {
            files::replace(disk, &directory.join(name), content)?;
        }
        if let Some((name, length)) = self.recover {
            let file = disk.open(&directory.join(name), OpenMode::Write)?;
            if disk.info(&file)?.length > length {
                disk.truncate(&file, length)?;
            }
            files::write_again(disk, &file, 0..length)?;
            disk.sync_directory(directory)?;
        }
        for append in &self.appends {
            let file = disk.open(&directory.join(&append.name), OpenMode::Create)?;
            let end = append.position + append.bytes.len() as u64;
            files::write_all_at(disk, &file, append.position, &append.bytes)?;
            if append.position == 0 && disk.info(&file)?.length > end {
                disk.truncate(&file, end)?;
            }
            if append.sync {
                files::write_again(disk, &file, 0..0)?;
            }
            // Best effort: without the reserve, the next write reports the full disk.
            let _ = disk.allocate(&file, (end / RESERVE_BYTES + 2) * RESERVE_BYTES);
        }
        if let Some(keep) = self.keep {
            for entry in disk.list(directory)? {
                if !entry.is_directory && !keep.contains(&entry.name) {
                    disk.unlink(&directory.join(entry.name))?;
                }
            }
            disk.sync_directory(directory)?;
        }
        update(disk, directory, self.quorum_state)
    }
}

/// Replaces a file unless it has that text.
fn update(disk: &dyn Disk, directory: &Path, file: Option<(&str, String)>) -> Result<()> {
    let Some((name, text)) = file else {
        return Ok(());
    };
    let path = directory.join(name);
    if files::read_if_there(disk, &path)?.as_deref() == Some(text.as_bytes()) {
        return Ok(());
    }
    files::replace(disk, &path, text.as_bytes())
}
