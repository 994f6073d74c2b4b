//! Makes up for files of the metadata log that were taken away.
//!
//! The store restores the segments that it has open. If the directory still does not lead to the current state, a
//! snapshot of that state is written from memory.

use super::Controller;
use crate::io::Disk;
use crate::job::{Job, jobs};
use crate::log::{self, FileKind};
use crate::mail::Outbox;
use crate::metadata::{self, State};
use crate::shard_env::ShardEnv;
use crate::store::Store;
use crate::store::files;
use crate::store::removed_segments::ExpectedFiles;
use crate::types::{Now, Offset};
use std::io::Result;
use std::ops::Range;
use std::path::{Path, PathBuf};

const LOG_TARGET: &str = "millstream::controller::host::removed_files";

/// A check that a full disk makes repeat itself waits for the next period after so many steps.
const STEPS_MAX: u8 = 16;

jobs! {
    /// Whether a start would find all records. `segments` are the offsets of those that have any.
    IsReplayable(disk, directory: PathBuf, segments: Vec<Range<Offset>>) in Bulk -> Result<bool> {
        let names = Vec::from_iter(disk.list(&directory)?.into_iter().map(|entry| entry.name));
        let snapshots = names.iter().filter_map(|name| metadata::parse_snapshot_name(name));
        let mut end = snapshots.map(|it| it.end).max().unwrap_or(Offset(0));
        for offsets in segments {
            let is_there = names.contains(&log::file_name(offsets.start, FileKind::Log));
            if offsets.end > end && (offsets.start > end || !is_there) {
                return Ok(false);
            }
            end = end.max(offsets.end);
        }
        Ok(true)
    }
}

/// The check after the last change.
#[derive(Debug)]
pub(crate) struct LastMetadataCheck {
    expected: ExpectedFiles,
    replayable: IsReplayable,
    state: State,
}

impl LastMetadataCheck {
    pub(crate) fn directory(&self) -> &Path {
        &self.replayable.directory
    }

    pub(crate) fn run(self, disk: &dyn Disk) {
        let directory = self.directory().to_owned();
        let restore = || {
            self.expected.restore(disk)?;
            if self.replayable.run(disk)? {
                return Ok(());
            }
            warn_of_snapshot(&directory);
            let path = directory.join(metadata::snapshot_name(self.state.position));
            files::write_beside(disk, &path, ".part", &self.state.snapshot())
        };
        if let Err(error) = restore() {
            let directory = directory.display();
            error!(target: LOG_TARGET, "failed to check or restore the files of {directory}: {error}");
        }
    }
}

fn warn_of_snapshot(directory: &Path) {
    let directory = directory.display();
    warn!(target: LOG_TARGET, "files of {directory} were removed: a snapshot takes their place");
}

impl Controller {
    /// Begins the periodic check.
    pub(crate) fn check_files(&mut self, env: &mut ShardEnv, now: Now, out: &mut Outbox) {
        if !self.failed && !self.is_closing {
            self.file_check_steps = STEPS_MAX;
            self.store.suspect_files();
            self.continue_file_check(env, now, out);
        }
    }

    /// Follows each completion of the store.
    pub(super) fn continue_file_check(&mut self, env: &mut ShardEnv, now: Now, out: &mut Outbox) {
        if self.file_check_steps == 0 || self.failed || self.is_closing {
            return;
        }
        if self.store.integrity().has_pending_file_check() {
            let has_begun = self.store.begin_file_check(now, &mut out.operations);
            self.file_check_steps -= u8::from(has_begun);
            return;
        }
        self.file_check_steps = 0;
        let then = |controller: &mut Controller,
                    env: &mut ShardEnv,
                    now,
                    is_replayable: Result<bool>,
                    out: &mut Outbox| {
            let may_snapshot =
                !(controller.is_snapshotting || controller.failed || controller.is_closing);
            if may_snapshot && is_replayable.is_ok_and(|it| !it) {
                warn_of_snapshot(controller.store.directory());
                controller.snapshot_metadata(env, now, out);
            }
        };
        env.submit(self.replayable(), out, then);
    }

    fn replayable(&self) -> IsReplayable {
        let log = self.store.log();
        let ends = log.segments().skip(1).map(|it| it.base);
        let segments = log.segments().zip(ends.chain([log.log_end()]));
        let segments = segments.map(|(segment, end)| segment.base..end);
        IsReplayable {
            directory: self.store.directory().to_owned(),
            segments: segments.filter(|it| !it.is_empty()).collect(),
        }
    }

    /// `None` if the metadata log has failed.
    pub(crate) fn last_file_check(&self) -> Option<LastMetadataCheck> {
        (!self.failed).then(|| LastMetadataCheck {
            expected: self.store.expected_files_at_close(),
            replayable: self.replayable(),
            state: self.state.clone(),
        })
    }

    pub(crate) fn store(&self) -> &Store {
        &self.store
    }
}
