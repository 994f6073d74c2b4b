//! A small synced write to each log directory, and to that of the metadata log.

use super::failure;
use crate::config::BrokerConfig;
use crate::io::{Disk, OpenMode};
use crate::metadata::MetaProperties;
use crate::sorted::{SortedMap, SortedSet};
use crate::store::{files, is_disk_full};
use crate::sys::{Files, monotonic_us};
use millstream_client::internal::{TrialFailure, TrialStep};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

/// It is unlinked before it is written, so at most an empty file is left behind.
const FILE_NAME: &str = "millstream.trial";
/// As long as a write may take before its replica counts as stalled.
const TIMEOUT_US: u64 = 5_000_000;

/// The writes under way. A disk that hangs holds one thread, however many trials pass.
#[derive(Default)]
pub(super) struct Disks(SortedMap<PathBuf, Receiver<io::Result<()>>>);

/// The writes of one trial.
pub(super) struct Writes<'a> {
    disks: &'a mut Disks,
    deadline_us: u64,
}

impl Disks {
    /// Leaves out the log directories that have failed: only a restart can bring those back.
    pub(super) fn begin_writes(
        &mut self,
        config: &BrokerConfig,
        failed_dirs: &SortedSet<usize>,
    ) -> Writes<'_> {
        let log_dirs = config.log_dirs.iter().enumerate();
        let online = log_dirs.filter(|(index, _)| !failed_dirs.contains(index));
        let apart = Some(&config.metadata_log_dir).filter(|it| !config.log_dirs.contains(it));
        for path in online.map(|(_, path)| path).chain(apart) {
            self.0.entry(path.clone()).or_insert_with(|| {
                let (path, (done, result)) = (path.clone(), channel());
                // Without a thread the channel is closed, and the directory goes untried.
                let _ = (thread::Builder::new().name("trial-write".into()))
                    .spawn(move || done.send(write(&Files, &path)));
                result
            });
        }
        Writes {
            disks: self,
            deadline_us: monotonic_us() + TIMEOUT_US,
        }
    }
}

impl Writes<'_> {
    pub(super) fn finish(self) -> Vec<TrialFailure> {
        let mut failures = Vec::new();
        self.disks.0.retain(|path, result| {
            let left = Duration::from_micros(self.deadline_us.saturating_sub(monotonic_us()));
            let result = result.recv_timeout(left);
            let is_hanging = matches!(result, Err(RecvTimeoutError::Timeout));
            let cause = match result {
                _ if is_hanging => format!("a write takes more than {} s", TIMEOUT_US / 1_000_000),
                // A node starts on a full disk.
                Ok(Err(error)) if !is_disk_full(&error) => error.to_string(),
                _ => return false,
            };
            let path = std::path::absolute(path).unwrap_or(path.clone());
            failures.push(TrialFailure {
                subject: format!("log directory {}", path.display()),
                ..failure(TrialStep::Disk, cause)
            });
            is_hanging
        });
        failures
    }
}

fn write(disk: &dyn Disk, log_dir: &Path) -> io::Result<()> {
    // Nothing is written where the disk is unmounted.
    let identity = disk.open(&log_dir.join(MetaProperties::NAME), OpenMode::Read);
    identity.map_err(|error| {
        io::Error::new(error.kind(), format!("{}: {error}", MetaProperties::NAME))
    })?;
    let path = log_dir.join(FILE_NAME);
    let file = disk.open(&path, OpenMode::Create)?;
    files::unlink_if_there(disk, &path)?;
    files::write_all_at(disk, &file, 0, FILE_NAME.as_bytes())?;
    disk.sync(&file)
}
