//! Has a voter write its files again from memory if they were taken away.
//!
//! A voter opens its files by path for each write, so an append recreates a removed file, with a hole before the new bytes.

use super::{Phase, VoterHost};
use crate::io::{Disk, FileRange, OpenMode};
use crate::job::jobs;
use crate::log::{self, FileKind, Stage};
use crate::mail::Outbox;
use crate::metadata;
use crate::quorum::JOURNAL_NAME;
use crate::shard_env::ShardEnv;
use crate::store::files;
use std::io::{ErrorKind, Result};
use std::path::{Path, PathBuf};

const LOG_TARGET: &str = "millstream::quorum::host::removed_files";

/// No journal frame and no batch begins with so many zeros.
const HEAD_BYTES: u64 = 16;
/// With less free space than this, in bytes, the segment may not have been written yet. Only Apache Kafka needs it.
const SEGMENT_ROOM_BYTES: u64 = 64 << 20;

#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum FileCheck {
    #[default]
    Idle,
    Running,
    /// The check of the shutdown has ended.
    Over,
}

jobs! {
    /// Whether the journal, a snapshot and a segment are there.
    HasVoterFiles(disk, directory: PathBuf) in Bulk -> Result<bool> {
        let names = match disk.list(&directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
            entries => Vec::from_iter(entries?.into_iter().map(|entry| entry.name)),
        };
        let is_whole = |name: &String| has_no_hole(disk, &directory.join(name));
        let is_segment = |name: &&String| matches!(log::parse_file_name(name), Some((_, FileKind::Log, Stage::Live)));
        let has_journal = names.iter().any(|name| name == JOURNAL_NAME && is_whole(name));
        let has_snapshot = names.iter().any(|name| metadata::parse_snapshot_name(name).is_some());
        let has_segment = names.iter().filter(is_segment).any(is_whole);
        Ok(has_journal && has_snapshot && (has_segment || disk.space(&directory)?.usable < SEGMENT_ROOM_BYTES))
    }
}

/// A file that cannot be read may just have been superseded.
fn has_no_hole(disk: &dyn Disk, path: &Path) -> bool {
    let head = disk.open(path, OpenMode::Read).and_then(|file| {
        let range = FileRange {
            file,
            position: 0,
            length: HEAD_BYTES,
        };
        files::read_range(disk, &range)
    });
    !head.is_ok_and(|head| head == [0; HEAD_BYTES as usize])
}

impl VoterHost {
    /// Begins a check, unless one runs. The first one waits for the voter's first checkpoint.
    pub(crate) fn check_files(&mut self, env: &mut ShardEnv, out: &mut Outbox) {
        self.expects_files |= self.voter.has_written_checkpoint();
        if self.file_check != FileCheck::Idle || self.phase == Phase::Closed {
            return;
        }
        let is_last = self.phase == Phase::Closing;
        if !self.expects_files {
            self.file_check = if is_last {
                FileCheck::Over
            } else {
                FileCheck::Idle
            };
            return;
        }
        self.file_check = FileCheck::Running;
        let directory = env.config.metadata_log_dir.join(metadata::DIRECTORY);
        let job = HasVoterFiles {
            directory: directory.clone(),
        };
        let then = move |host: &mut VoterHost,
                         env: &mut ShardEnv,
                         now,
                         has_files: Result<bool>,
                         out: &mut Outbox| {
            host.file_check = if is_last {
                FileCheck::Over
            } else {
                FileCheck::Idle
            };
            if host.phase == Phase::Closed {
                return;
            }
            if has_files.is_ok_and(|it| !it) {
                let directory = directory.display();
                warn!(target: LOG_TARGET, "files of {directory} were removed, and are written again");
                host.voter.rewrite_files();
            }
            host.advance(env, now, out);
        };
        env.submit(job, out, then);
    }
}
