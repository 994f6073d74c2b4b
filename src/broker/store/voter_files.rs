//! Writes a metadata voter's files: its journal, and beside it one snapshot and one segment in Kafka's format.
//!
//! The order makes every crash recoverable: a snapshot is durable before the journal names it, and older files go only
//! after that. Apache Kafka adds indexes and leader epochs when it opens the directory.
//!
//! Only the journal has to be written for the quorum to go on, and it has a [`reserve`] for a full disk. An error
//! says which [`WriteStage`] it is from, so that the voter can defer the others.

use super::log_dir_check::{KnownDirectory, check_in_place};
use super::{Content, files, reserve};
use crate::io::{Disk, File, OpenMode};
use crate::job::{Job, Pool};
use bytes::Bytes;
use std::fmt;
use std::io::{Error, Result};
use std::path::{Path, PathBuf};

/// The least space that is allocated beyond the end of the segment, if the disk has plenty.
const SEGMENT_AHEAD_BYTES: u64 = 1 << 20;

/// One write, in the order of the fields. Files are named within the directory.
#[derive(Debug, Default)]
pub(crate) struct VoterWrite {
    pub(crate) directory: PathBuf,
    /// The directory's parent. Nothing is written once another has its path.
    pub(crate) log_dir: Option<KnownDirectory>,
    pub(crate) snapshot: Option<(String, Box<dyn Content>)>,
    /// Whether `quorum_state` comes here instead of last.
    pub(crate) is_quorum_state_early: bool,
    /// The journal's reserve.
    pub(crate) reserve_bytes: u64,
    /// Whether the journal is replaced only by one with a whole reserve.
    pub(crate) requires_reserve: bool,
    /// Allocates the reserve file of a single controller, which has no journal, and writes nothing else.
    pub(crate) renews_reserve_file: bool,
    /// Fails unless the disk has room for another reserve, and writes nothing.
    pub(crate) checks_room: bool,
    /// A journal that is replaced atomically.
    pub(crate) replace: Option<(&'static str, Bytes)>,
    /// A journal that is truncated to that length and synced.
    pub(crate) recover: Option<(&'static str, u64)>,
    pub(crate) journal: Option<VoterAppend>,
    /// A small file that is overwritten once the journal is durable. It is not synced, and a failure is ignored.
    pub(crate) journal_end: Option<VoterAppend>,
    pub(crate) segment: Option<VoterAppend>,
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

/// The part of a write that has failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WriteStage {
    /// A new snapshot and journal. The old journal is unchanged.
    Checkpoint,
    Journal,
    /// The segment and `quorum-state`. The journal is durable.
    Export,
}

#[derive(Debug)]
struct StageError(WriteStage, Error);

impl fmt::Display for StageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.1.fmt(f)
    }
}

impl std::error::Error for StageError {}

impl WriteStage {
    /// Splits the error of a write into its stage and its cause.
    pub(crate) fn of(error: Error) -> (WriteStage, Error) {
        match error.downcast() {
            Ok(StageError(stage, cause)) => (stage, cause),
            Err(error) => (WriteStage::Journal, error),
        }
    }

    fn failed(self, cause: Error) -> Error {
        Error::new(cause.kind(), StageError(self, cause))
    }
}

impl Job for VoterWrite {
    type Output = Result<()>;

    fn pool(&self) -> Pool {
        Pool::Control
    }

    fn run(mut self, disk: &dyn Disk) -> Result<()> {
        self.checked_directory(disk)?;
        if self.checks_room {
            return reserve::check_room(disk, &self.directory, self.reserve_bytes);
        }
        if self.renews_reserve_file {
            let file = disk.open(&self.directory.join(reserve::NAME), OpenMode::Create)?;
            return reserve::allocate(disk, &self.directory, &file, 0, self.reserve_bytes);
        }
        if let Some((name, content)) = self.replace.clone() {
            let temporary = self.directory.join(format!("{name}.tmp"));
            let written = self.write_checkpoint(disk, &temporary, &content);
            if let Err(error) =
                written.and_then(|()| disk.rename(&temporary, &self.directory.join(name)))
            {
                let _ = disk.unlink(&temporary);
                return Err(WriteStage::Checkpoint.failed(error));
            }
        }
        self.write_journal(disk)?;
        self.export(disk)
            .map_err(|error| WriteStage::Export.failed(error))
    }
}

impl VoterWrite {
    /// Each step asks anew, because another directory may have taken the path during the previous step's sync.
    fn checked_directory(&self, disk: &dyn Disk) -> Result<&Path> {
        check_in_place(disk, self.log_dir.as_ref(), &self.directory).map(|()| &*self.directory)
    }

    /// Writes the next journal under a temporary name, and all that has to be durable before it gets its own.
    fn write_checkpoint(
        &mut self,
        disk: &dyn Disk,
        temporary: &Path,
        journal: &[u8],
    ) -> Result<()> {
        files::make_directory(disk, &self.directory)?;
        files::sync_parent(disk, &self.directory)?;
        let directory = self.checked_directory(disk)?;
        files::write_whole(disk, temporary, journal)?;
        if self.requires_reserve {
            let (file, end) = (disk.open(temporary, OpenMode::Write)?, journal.len() as u64);
            reserve::allocate(disk, directory, &file, end, self.reserve_bytes)?;
        }
        if let Some((name, content)) = self.snapshot.take() {
            let path = self.checked_directory(disk)?.join(name);
            files::write_beside(disk, &path, ".part", &content.bytes())?;
        }
        let quorum_state = self.quorum_state.take_if(|_| self.is_quorum_state_early);
        update(disk, self.checked_directory(disk)?, quorum_state)
    }

    fn write_journal(&self, disk: &dyn Disk) -> Result<()> {
        let directory = &self.directory;
        let (file, end) = if let Some((name, content)) = &self.replace {
            disk.sync_directory(directory)?;
            let file = disk.open(&directory.join(name), OpenMode::Write)?;
            (file, content.len() as u64)
        } else if let Some((name, length)) = self.recover {
            let file = disk.open(&directory.join(name), OpenMode::Write)?;
            if disk.info(&file)?.length > length {
                disk.truncate(&file, length)?;
            }
            files::write_again(disk, &file, 0..length)?;
            disk.sync_directory(directory)?;
            (file, length)
        } else if let Some(append) = &self.journal {
            append.run(disk, directory)?
        } else {
            return Ok(());
        };
        let directory = self.checked_directory(disk)?;
        if let Some(journal_end) = &self.journal_end {
            let _ = journal_end.run(disk, directory);
        }
        reserve::top_up(disk, directory, &file, end, self.reserve_bytes);
        Ok(())
    }

    fn export(mut self, disk: &dyn Disk) -> Result<()> {
        let quorum_state = self.quorum_state.take();
        if let Some(append) = &self.segment {
            let (file, end) = append.run(disk, self.checked_directory(disk)?)?;
            // It lets a clean shutdown on a full disk complete the segment, and may fail.
            let _ = disk.allocate(&file, (end / SEGMENT_AHEAD_BYTES + 2) * SEGMENT_AHEAD_BYTES);
        }
        if let Some(keep) = &self.keep {
            let directory = self.checked_directory(disk)?;
            for entry in disk.list(directory)? {
                if !entry.is_directory && !keep.contains(&entry.name) {
                    disk.unlink(&directory.join(entry.name))?;
                }
            }
            disk.sync_directory(directory)?;
        }
        update(disk, self.checked_directory(disk)?, quorum_state)
    }
}

impl VoterAppend {
    /// Returns the file and its length.
    fn run(&self, disk: &dyn Disk, directory: &Path) -> Result<(File, u64)> {
        let file = disk.open(&directory.join(&self.name), OpenMode::Create)?;
        let end = self.position + self.bytes.len() as u64;
        files::write_all_at(disk, &file, self.position, &self.bytes)?;
        if self.position == 0 && disk.info(&file)?.length > end {
            disk.truncate(&file, end)?;
        }
        if self.sync {
            files::write_again(disk, &file, 0..0)?;
        }
        Ok((file, end))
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
