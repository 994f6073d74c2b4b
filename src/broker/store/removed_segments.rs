//! Finds the segment files that were removed while the log is open (`integrity::removed`).
//!
//! A segment that the store still has open is restored from that descriptor. Any other is lost, and the log has to be
//! reopened. That is unsafe while the active segment has no file, because the log would come back shorter, so the active
//! segment is rolled and restored first.

use super::{Store, files};
use crate::integrity::FileCheck;
use crate::io::{Disk, File, FileRange, OpenMode};
use crate::job::{Operations, jobs};
use crate::log::{self, FileKind, Segment};
use crate::sorted::SortedSet;
use crate::types::{Now, Offset};
use std::io;
use std::path::{Path, PathBuf};

/// Bytes that are copied at once.
const COPY_BYTES: u64 = 1 << 20;

/// The result of [`FindRemovedSegments`].
#[derive(Default, Debug)]
pub(crate) struct RemovedSegments {
    restored: Vec<Offset>,
    has_lost_segment: bool,
    /// The base offset of the active segment, if its file is missing.
    missing_active: Option<Offset>,
}

impl Store {
    /// The job for a requested check, unless the active segment's file is still being created.
    pub(crate) fn begin_file_check(&mut self) -> Option<FindRemovedSegments> {
        if self.integrity().file_check() != FileCheck::Requested || self.active.is_rolling() {
            return None;
        }
        self.repairs().set_file_check(FileCheck::Running);
        let active = self.log.active_segment().base;
        let closed = self.log.segments().filter(|it| it.base < active);
        Some(FindRemovedSegments {
            directory: self.directory.clone(),
            closed: closed
                .map(|it| (it, self.closed.get(it.base).cloned()))
                .collect(),
            active,
        })
    }

    pub(crate) fn end_file_check(
        &mut self,
        result: io::Result<RemovedSegments>,
        now: Now,
        out: &mut Operations,
    ) {
        self.repairs().set_file_check(FileCheck::Idle);
        let removed = result.unwrap_or_else(|error| {
            let directory = self.directory.display();
            tracing::error!(%directory, "failed to look for removed segments: {error}");
            RemovedSegments::default()
        });
        for base in removed.restored {
            self.closed.remove(base);
        }
        let active = self.log.active_segment();
        match removed.missing_active {
            None if removed.has_lost_segment => self.repairs().request_reopen(),
            None => {}
            Some(base) if base != active.base => {
                self.repairs().set_file_check(FileCheck::Requested);
            }
            Some(_) if self.is_shut() || active.size == 0 => {}
            Some(_) => {
                self.roll_soon(now, out);
                self.repairs().set_file_check(FileCheck::Requested);
            }
        }
    }
}

jobs! {
    /// Compares a log's segments with its directory. Each closed one comes with its descriptor, if it is open.
    FindRemovedSegments(disk, directory: PathBuf, closed: Vec<(Segment, Option<File>)>, active: Offset)
        in Bulk -> io::Result<RemovedSegments>
    {
        find_removed(disk, &directory, &closed, active)
    }
}

fn find_removed(
    disk: &dyn Disk,
    directory: &Path,
    closed: &[(Segment, Option<File>)],
    active: Offset,
) -> io::Result<RemovedSegments> {
    let names: SortedSet<String> = disk
        .list(directory)?
        .into_iter()
        .map(|it| it.name)
        .collect();
    let exists = |base, kind| names.contains(&log::file_name(base, kind));
    let mut removed = RemovedSegments {
        missing_active: (!exists(active, FileKind::Log)).then_some(active),
        ..RemovedSegments::default()
    };
    for (segment, file) in closed {
        if exists(segment.base, FileKind::Log) {
            continue;
        }
        let path = |kind| directory.join(log::file_name(segment.base, kind));
        let log = path(FileKind::Log);
        match file.as_ref().map(|it| restore(disk, it, segment, &log)) {
            Some(Ok(())) => {
                tracing::warn!("{} was removed, and is restored", log.display());
                removed.restored.push(segment.base);
                continue;
            }
            // Reads go on from the descriptor.
            Some(Err(error)) => tracing::error!("failed to restore {}: {error}", log.display()),
            None => removed.has_lost_segment = true,
        }
        // An offset index without its segment proves the loss to the next load, even if the segment list is gone too.
        if !exists(segment.base, FileKind::Index)
            && let Err(error) = files::note(disk, &path(FileKind::Index), &[])
        {
            tracing::warn!("failed to record the loss of {}: {error}", log.display());
        }
    }
    Ok(removed)
}

/// Copies an unlinked segment back to `path`.
fn restore(disk: &dyn Disk, source: &File, segment: &Segment, path: &Path) -> io::Result<()> {
    // Loading a log removes files with this suffix.
    let temporary = path.with_extension("log.cleaned");
    let copy = || {
        let target = disk.open(&temporary, OpenMode::Create)?;
        disk.truncate(&target, 0)?;
        for position in (0..segment.size).step_by(COPY_BYTES as usize) {
            let range = FileRange {
                file: source.clone(),
                position,
                length: COPY_BYTES.min(segment.size - position),
            };
            files::write_all_at(disk, &target, position, &files::read_range(disk, &range)?)?;
        }
        disk.set_modified(&target, segment.modified.0)?;
        disk.sync(&target)?;
        disk.rename(&temporary, path)
    };
    if let Err(error) = copy() {
        files::unlink_if_there(disk, &temporary)?;
        return Err(error);
    }
    files::sync_parent(disk, path)
}
