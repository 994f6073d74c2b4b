//! Checks periodically, and at the stop, that the log directories and their own files are still there.
//!
//! `meta.properties`, the lock and the checkpoints are restored from memory. A directory that is gone has failed.

use super::{ControlPlane, LOCK};
use crate::controller_host::single::LastMetadataCheck;
use crate::io::Disk;
use crate::job::{Job, jobs};
use crate::mail::Outbox;
use crate::shard_env::ShardEnv;
use crate::store::checkpoints::WriteAtShutdown;
use crate::store::log_dir_check::{CheckLogDir, KnownDirectory, LogDirState};
use crate::types::Now;
use millstream_client::internal::RemovedFile;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

const GONE: &str = "it was removed, renamed or unmounted";

/// The log directories in their order, and then that of the metadata log if it is none of them.
#[derive(Default)]
pub(crate) struct LogDirWatch(Vec<Watched>);

struct Watched {
    path: PathBuf,
    known: Option<KnownDirectory>,
    is_checking: bool,
    unrestored: Vec<(PathBuf, String)>,
}

impl LogDirWatch {
    pub(crate) fn unrestored(&self) -> impl Iterator<Item = RemovedFile> {
        let files = self.0.iter().flat_map(|it| &it.unrestored);
        files.map(|(path, cause)| RemovedFile {
            topic: None,
            path: path.display().to_string(),
            cause: cause.clone(),
        })
    }
}

jobs! {
    /// Returns the directories that are gone.
    CheckAtShutdown(disk, directories: Vec<CheckLogDir>, metadata: Option<LastMetadataCheck>) in Bulk -> Vec<PathBuf> {
        let gone = Vec::from_iter(directories.into_iter().filter_map(|check| check_last(disk, check)));
        if let Some(check) = metadata.filter(|it| !gone.iter().any(|path| it.directory().starts_with(path))) {
            check.run(disk);
        }
        gone
    }
}

/// Returns the directory if it is gone.
fn check_last(disk: &dyn Disk, check: CheckLogDir) -> Option<PathBuf> {
    let path = check.path.clone();
    match check.run(disk).ok()? {
        LogDirState::Gone => return Some(path),
        LogDirState::InPlace { unrestored, .. } => unrestored.iter().for_each(log_unrestored),
        LogDirState::Known(_) => {}
    }
    None
}

fn log_unrestored((path, cause): &(PathBuf, String)) {
    tracing::error!(
        "{} was taken away, and cannot be restored: {cause}",
        path.display()
    );
}

impl ControlPlane {
    /// Begins a check of each directory that has none running, and of the metadata log.
    pub(crate) fn check_files(&mut self, env: &mut ShardEnv, now: Now, out: &mut Outbox) {
        let log_dirs = env.placement.log_dirs.len();
        if self.log_dirs.0.is_empty() {
            let mut paths = Vec::from_iter(env.placement.log_dirs.iter().map(|it| it.0.clone()));
            if !paths.contains(&env.config.metadata_log_dir) {
                paths.push(env.config.metadata_log_dir.clone());
            }
            self.log_dirs
                .0
                .extend(paths.into_iter().map(|path| Watched {
                    path,
                    known: None,
                    is_checking: false,
                    unrestored: Vec::new(),
                }));
        }
        for (at, watched) in self.log_dirs.0.iter_mut().enumerate() {
            if env.failed_dirs.contains(&at) || std::mem::replace(&mut watched.is_checking, true) {
                continue;
            }
            let job = CheckLogDir {
                path: watched.path.clone(),
                known: watched.known.clone(),
                lock: (at < log_dirs).then_some(LOCK),
                checkpoints: self.checkpoints.stored_in(at),
            };
            let then = move |control: &mut ControlPlane,
                             env: &mut ShardEnv,
                             _,
                             state,
                             out: &mut Outbox| {
                control.on_log_dir_checked(env, at, state, out);
            };
            match at < log_dirs {
                true => env.submit_in(at, job, out, then),
                false => env.submit(job, out, then),
            }
        }
        if let Some(controller) = &mut self.controller {
            controller.check_files(env, now, out);
        }
        if let Some(voter) = &mut self.voter {
            voter.check_files(env, out);
        }
    }

    fn on_log_dir_checked(
        &mut self,
        env: &mut ShardEnv,
        at: usize,
        state: io::Result<LogDirState>,
        out: &mut Outbox,
    ) {
        let watched = &mut self.log_dirs.0[at];
        watched.is_checking = false;
        match state {
            Ok(LogDirState::Known(known)) => watched.known = Some(known),
            Ok(LogDirState::Gone) if at < env.placement.log_dirs.len() => {
                env.tell_of_log_dir(at, GONE, out);
            }
            Ok(LogDirState::Gone) => {
                let path = watched.path.display();
                env.fail(format!(
                    "{path}, where the metadata log is, has failed: {GONE}"
                ));
            }
            Ok(LogDirState::InPlace {
                unrestored,
                missing,
            }) => {
                let new = unrestored
                    .iter()
                    .filter(|it| !watched.unrestored.contains(it));
                new.for_each(log_unrestored);
                watched.unrestored = unrestored;
                for name in missing {
                    let path = watched.path.join(name);
                    tracing::warn!("{} was removed, and is written again", path.display());
                    self.checkpoints.rewrite(at, name);
                }
            }
            // Whatever needs the directory reports a disk that has failed.
            Err(error) => tracing::debug!("failed to check {}: {error}", watched.path.display()),
        }
    }

    /// Checks once more, and ends the stop with `last`, which writes all checkpoints anyway.
    pub(super) fn check_files_and_stop(
        &mut self,
        env: &mut ShardEnv,
        mut last: WriteAtShutdown,
        out: &mut Outbox,
    ) {
        let watched = self.log_dirs.0.iter().enumerate();
        let online = watched.filter(|(at, it)| it.known.is_some() && !env.failed_dirs.contains(at));
        let directories = Vec::from_iter(online.map(|(_, it)| CheckLogDir {
            path: it.path.clone(),
            known: it.known.clone(),
            lock: None,
            checkpoints: Vec::new(),
        }));
        if directories.is_empty() {
            return self.checkpoints.write_last(env, last, out);
        }
        let home = &env.config.metadata_log_dir;
        let controller = self.controller.as_ref();
        let controller = controller.filter(|_| directories.iter().any(|it| it.path == *home));
        let metadata = controller.and_then(|it| it.last_file_check());
        let job = CheckAtShutdown {
            directories,
            metadata,
        };
        let then = move |control: &mut ControlPlane,
                         env: &mut ShardEnv,
                         _,
                         gone: Vec<PathBuf>,
                         out: &mut Outbox| {
            for directory in gone {
                let is_elsewhere = |path: &PathBuf| path.parent() != Some(&directory);
                let mut log_dirs = env.placement.log_dirs.iter();
                if let Some(at) = log_dirs.position(|(path, _)| *path == directory) {
                    last.ledgers.retain(|it| !Arc::ptr_eq(it, &env.ledgers[at]));
                }
                last.checkpoints.retain(|(path, _)| is_elsewhere(path));
                last.markers.retain(|(path, _)| is_elsewhere(path));
                last.unlink.retain(is_elsewhere);
                env.fail(format!("{} has failed: {GONE}", directory.display()));
            }
            control.checkpoints.write_last(env, last, out);
        };
        env.submit(job, out, then);
    }
}
