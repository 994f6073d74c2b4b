//! Reads and writes the offset checkpoints of a log directory. Kafka's format has no checksum, so each file has a
//! checksummed copy, which wins where the two differ.
//!
//! The copy of `X` is named `X.tmp`. Apache Kafka and every release replace `X` by writing `X.tmp` and renaming it, so no
//! broker can change a checkpoint without destroying its copy first. An intact copy therefore always has what was last
//! written to `X`, and a file that another broker has rewritten is never taken for a damaged one.

use super::Content;
use super::disk_errors::check_log_dir;
use super::files;
use super::full_disk::{replace_checkpoint, written_or_removed};
use super::journal::Ledger;
use super::log_dir_check::{KnownDirectory, check_in_place};
use crate::io::Disk;
use crate::job::jobs;
use crate::log::{self, OffsetCheckpoint};
use crate::sorted::SortedMap;
use crate::types::Offset;
use std::io::Result;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The names of the checkpoints in a log directory.
pub(crate) const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
pub(crate) const HIGH_WATERMARKS: &str = "replication-offset-checkpoint";
pub(crate) const LOG_STARTS: &str = "log-start-offset-checkpoint";
pub(crate) const CLEANED: &str = "cleaner-offset-checkpoint";

/// The length of a copy's last line.
const TRAILER_BYTES: usize = "crc32c 00000000\n".len();

jobs! {
    /// Replaces a checkpoint. One whose entries were lowered or removed is written also on a full disk.
    WriteCheckpoint(
        disk, log_dir: Option<KnownDirectory>, path: PathBuf, content: Box<dyn Content>, is_lowering: bool
    ) in Bulk -> Result<()> {
        let content = content.bytes();
        check_in_place(disk, log_dir.as_ref(), &path)?;
        let replaced = match is_lowering {
            true => replace_checkpoint(disk, &path, &content),
            false => files::replace(disk, &path, &content),
        };
        replaced.map_err(|error| check_log_dir(disk, &path, error))?;
        write_copy(disk, &path, &content)
    }

    /// The last writes of a clean shutdown, in this order.
    WriteAtShutdown(
        disk, ledgers: Vec<Arc<Ledger>>, checkpoints: Vec<(PathBuf, Vec<u8>)>, markers: Vec<(PathBuf, Vec<u8>)>,
        unlink: Vec<PathBuf>
    ) in Bulk -> Result<()> {
        for error in Ledger::close_all(disk, &ledgers) {
            error!("journals stay until the next start or `millstream log replay`: {error}");
        }
        for (path, content) in &checkpoints {
            files::replace(disk, path, content)?;
            write_copy(disk, path, content)?;
        }
        files::replace_all(disk, &markers, &unlink)
    }
}

/// Checkpoints that are each read when they are first needed.
pub(super) struct NamedOffsets<'a> {
    disk: &'a dyn Disk,
    by_path: SortedMap<PathBuf, OffsetCheckpoint>,
}

impl<'a> NamedOffsets<'a> {
    pub(super) fn new(disk: &'a dyn Disk) -> NamedOffsets<'a> {
        NamedOffsets {
            disk,
            by_path: SortedMap::new(),
        }
    }

    /// What a log directory's checkpoint has for `<topic>-<partition>`. A file that cannot be read has nothing.
    pub(super) fn get(
        &mut self,
        log_dir: &Path,
        checkpoint: &str,
        partition: &str,
    ) -> Option<Offset> {
        let (topic, index) = partition.rsplit_once('-')?;
        let offsets = self
            .by_path
            .entry(log_dir.join(checkpoint))
            .or_insert_with_key(|path| {
                let stored = StoredCheckpoint::read(self.disk, path.clone(), IfMissing::Reset);
                stored.map(|it| it.offsets()).unwrap_or_default()
            });
        offsets
            .get(&(topic.to_owned(), index.parse().ok()?))
            .copied()
    }
}

/// What a missing checkpoint means.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum IfMissing {
    /// It was lost.
    Restore,
    /// An operator wants its work repeated, as in Kafka.
    Reset,
}

/// A checkpoint and its copy, as they were found.
pub(crate) struct StoredCheckpoint {
    path: PathBuf,
    file: Option<Vec<u8>>,
    /// Without its checksum. `None` unless it is intact and applies.
    copy: Option<Vec<u8>>,
}

impl StoredCheckpoint {
    pub(crate) fn read(
        disk: &dyn Disk,
        path: PathBuf,
        if_missing: IfMissing,
    ) -> Result<StoredCheckpoint> {
        let file = files::read_if_there(disk, &path)?;
        let applies = file.is_some() || if_missing == IfMissing::Restore;
        let copy = applies.then(|| read_checkpoint_copy(disk, &path)).flatten();
        Ok(StoredCheckpoint { path, file, copy })
    }

    /// As in Kafka, a checkpoint that cannot be parsed counts as empty.
    pub(crate) fn offsets(&self) -> OffsetCheckpoint {
        let text = self.copy.as_ref().or(self.file.as_ref());
        text.and_then(|text| parse(text)).unwrap_or_default()
    }

    /// Whether another broker has used the log directory with these checkpoints. A crash of this broker can leave one of
    /// them without its copy, too.
    pub(crate) fn are_from_another_broker(checkpoints: &[StoredCheckpoint]) -> bool {
        checkpoints.iter().filter(|it| it.lacks_copy()).count() > 1
    }

    pub(super) fn lacks_copy(&self) -> bool {
        self.file.is_some() && self.copy.is_none()
    }

    /// Whether its last write has ended with the rename. An interrupted write or damage leaves an invalid copy instead.
    pub(super) fn was_replaced(&self, disk: &dyn Disk) -> bool {
        matches!(files::read_if_there(disk, &copy_path(&self.path)), Ok(None))
    }

    pub(super) fn has_name(&self, name: &str) -> bool {
        self.path.ends_with(name)
    }

    /// Restores whichever of the two files is wrong from the other. A failure leaves the right one as it is.
    pub(crate) fn repair(&self, disk: &dyn Disk) {
        let path = self.path.display();
        let result = match (&self.file, &self.copy) {
            (file, Some(copy)) if file.as_ref() != Some(copy) => {
                warn!(
                    "{path} is damaged, outdated or missing: restoring it from its checksummed copy"
                );
                files::write_beside(disk, &self.path, ".part", copy)
            }
            (Some(file), None) if parse(file).is_some() => write_copy(disk, &self.path, file),
            (Some(_), None) => return warn!("{path} is damaged and counts as empty"),
            (None, None) => files::unlink_if_there(disk, &copy_path(&self.path)),
            (_, Some(_)) => Ok(()),
        };
        if let Err(error) = result {
            warn!("failed to repair {path}: {error}");
        }
    }
}

/// What a broker last wrote to the offset checkpoint at `path`, if the checkpoint has an intact copy.
pub fn read_checkpoint_copy(disk: &dyn Disk, path: &Path) -> Option<Vec<u8>> {
    let mut content = files::read_whole(disk, &copy_path(path)).ok()?;
    let stored = content.split_off(content.len().checked_sub(TRAILER_BYTES)?);
    let is_intact = stored == trailer(&content).as_bytes();
    is_intact.then_some(content)
}

/// A full disk leaves the checkpoint without a copy until its next write.
fn write_copy(disk: &dyn Disk, path: &Path, content: &[u8]) -> Result<()> {
    let copy = copy_path(path);
    let written = files::write_whole(
        disk,
        &copy,
        &[content, trailer(content).as_bytes()].concat(),
    )
    .and_then(|()| files::sync_parent(disk, &copy));
    written_or_removed(disk, written, &[copy]).map(drop)
}

fn copy_path(path: &Path) -> PathBuf {
    path.with_extension("tmp")
}

fn trailer(content: &[u8]) -> String {
    format!("crc32c {}", log::checksum_line(content))
}

fn parse(content: &[u8]) -> Option<OffsetCheckpoint> {
    log::parse_offsets(str::from_utf8(content).ok()?)
}
