//! Keeps a log's list of closed segments (`integrity::segment_list`) up to date.
//!
//! It is written beside the appends, after a seal or a swap. A deletion waits for it, so that it never names a segment
//! that this broker has deleted. A log without closed segments has no such file, unless it is tiered: there the list is
//! the only record of where the local segments begin.

use super::{Background, Store, files, is_disk_full};
use crate::integrity::SegmentList;
use crate::io::Disk;
use crate::job::{Operations, jobs};
use crate::log::Log;
use crate::types::Offset;
use std::io::{ErrorKind, Result};
use std::path::{Path, PathBuf};

pub(super) const FILE_NAME: &str = "millstream.segments";

/// What the file says.
pub(super) struct Listed {
    /// Of the last write that has begun.
    version: Version,
    /// The file names no segment before this one.
    start: Offset,
}

/// Changes whenever the list does.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Version {
    start: Offset,
    active: Offset,
    generation: u32,
    gaps: usize,
}

impl Version {
    fn new(log: &Log, generation: u32, gaps: usize) -> Version {
        let active = log.active_segment().base;
        let start = log.segments().next().map_or(active, |first| first.base);
        Version {
            start,
            active,
            generation,
            gaps,
        }
    }
}

impl Listed {
    /// Opening the log has brought the file up to date.
    pub(super) fn new(log: &Log) -> Listed {
        let version = Version::new(log, 0, 0);
        Listed {
            version,
            start: version.start,
        }
    }
}

impl Store {
    /// Writes the list if it has changed, unless a write is under way.
    pub(super) fn update_segment_list(&mut self, out: &mut Operations) {
        let gaps = self.integrity().untouched_gaps().count();
        let version = Version::new(&self.log, self.generation, gaps);
        if version == self.listed.version
            || !self.in_flight.is_on_shard()
            || self.is_offline()
            || self.in_flight.has(|it| matches!(it, Background::Listing))
        {
            return;
        }
        self.listed.version = version;
        let (directory, list) = (
            self.directory.clone(),
            if_needed(self.integrity().segment_list(), &self.log),
        );
        self.in_flight
            .submit(Background::Listing, WriteList { directory, list }, out);
    }

    pub(super) fn segment_list_written(&mut self, out: &mut Operations) {
        self.listed.start = self.listed.version.start;
        if !self.is_offline() {
            self.rename_removed(out);
        }
    }

    /// Whether the files of a segment that has left the log may be deleted.
    pub(super) fn is_unlisted(&self, base: Offset) -> bool {
        base < self.listed.start || !self.in_flight.is_on_shard()
    }
}

jobs! {
    WriteList(disk, directory: PathBuf, list: Option<SegmentList>) in Bulk -> Result<()> {
        write(disk, &directory, list, true)
            .inspect_err(|error| warn!(directory = %directory.display(), "failed to update {FILE_NAME}: {error}"))
    }
}

/// Marks the lists in a log directory as outdated. A list that stays unmarked can only cause a false report of a loss.
pub(crate) fn mark_outdated(disk: &dyn Disk, log_dir: &Path) {
    for entry in disk.list(log_dir).unwrap_or_default() {
        let path = log_dir.join(entry.name).join(FILE_NAME);
        let file = files::read_whole(disk, &path).unwrap_or_default();
        if let Some(mut list) = SegmentList::parse(&file) {
            list.is_outdated = true;
            if let Err(error) = files::note(disk, &path, &list.encode()) {
                warn!("failed to update {}: {error}", path.display());
            }
        }
    }
}

/// The list, if that log keeps it in a file.
pub(super) fn if_needed(list: SegmentList, log: &Log) -> Option<SegmentList> {
    (!list.is_empty() || log.is_tiered()).then_some(list)
}

/// Rewrites the file in place, which needs no space for a shorter list. If that fails the file is removed: the log does
/// without a list, but a stale one could mislead.
pub(super) fn write(
    disk: &dyn Disk,
    directory: &Path,
    list: Option<SegmentList>,
    is_synced: bool,
) -> Result<()> {
    let path = directory.join(FILE_NAME);
    let overwrite = match is_synced {
        true => files::write_in_place,
        false => files::note,
    };
    if let Some(list) = list {
        match overwrite(disk, &path, &list.encode()) {
            Ok(()) => return Ok(()),
            Err(error) => debug!("failed to write {}: {error}", path.display()),
        }
    }
    let removed = disk
        .unlink(&path)
        .and_then(|()| disk.sync_directory(directory));
    match removed {
        Err(error) if error.kind() == ErrorKind::NotFound || is_disk_full(&error) => Ok(()),
        removed => removed,
    }
}
