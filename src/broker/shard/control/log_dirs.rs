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
    /// Its `meta.properties`, once a check has read that.
    identity: Option<String>,
    is_checking: bool,
    unrestored: Vec<(PathBuf, String)>,
}

impl LogDirWatch {
    fn directories(&mut self, env: &ShardEnv) -> &mut [Watched] {
        if self.0.is_empty() {
            let mut paths = Vec::from_iter(env.placement.log_dirs.iter().map(|it| it.0.clone()));
            if !paths.contains(&env.config.metadata_log_dir) {
                paths.push(env.config.metadata_log_dir.clone());
            }
            self.0.extend(paths.into_iter().map(|path| Watched {
                known: env.known_dirs.get(&path).cloned(),
                path,
                identity: None,
                is_checking: false,
                unrestored: Vec::new(),
            }));
        }
        &mut self.0
    }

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
        LogDirState::Identified(_) => {}
    }
    None
}

fn log_unrestored((path, cause): &(PathBuf, String)) {
    error!(
        "{} was taken away, and cannot be restored: {cause}",
        path.display()
    );
}

impl ControlPlane {
    /// Begins a check of each directory that has none running. That of the metadata log follows its directory's.
    pub(crate) fn check_files(&mut self, env: &mut ShardEnv, now: Now, out: &mut Outbox) {
        self.space.measure(env, now, None, out);
        let log_dirs = env.placement.log_dirs.len();
        for (at, watched) in self.log_dirs.directories(env).iter_mut().enumerate() {
            let Some(known) = watched.known.clone() else {
                continue;
            };
            if env.failed_dirs.contains(&at) || std::mem::replace(&mut watched.is_checking, true) {
                continue;
            }
            let job = CheckLogDir {
                path: watched.path.clone(),
                known,
                identity: watched.identity.clone(),
                lock: (at < log_dirs).then_some(LOCK),
                checkpoints: self.checkpoints.stored_in(at),
            };
            let then = move |control: &mut ControlPlane,
                             env: &mut ShardEnv,
                             now,
                             state,
                             out: &mut Outbox| {
                control.on_log_dir_checked(env, now, at, state, out);
            };
            env.submit_in((at < log_dirs).then_some(at), job, out, then);
        }
        if !env.known_dirs.contains_key(&env.config.metadata_log_dir) {
            self.check_metadata_files(env, now, out);
        }
    }

    fn check_metadata_files(&mut self, env: &mut ShardEnv, now: Now, out: &mut Outbox) {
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
        now: Now,
        at: usize,
        state: io::Result<LogDirState>,
        out: &mut Outbox,
    ) {
        let watched = &mut self.log_dirs.0[at];
        watched.is_checking = false;
        let has_metadata =
            watched.path == env.config.metadata_log_dir && !matches!(state, Ok(LogDirState::Gone));
        match state {
            Ok(LogDirState::Identified(identity)) => watched.identity = Some(identity),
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
                    warn!("{} was removed, and is written again", path.display());
                    self.checkpoints.rewrite(at, name);
                }
            }
            // Whatever needs the directory reports a disk that has failed.
            Err(error) => debug!("failed to check {}: {error}", watched.path.display()),
        }
        if has_metadata && !env.is_closing_logs() {
            self.check_metadata_files(env, now, out);
        }
    }

    /// Checks once more, and ends the stop with `last`, which writes all checkpoints anyway.
    pub(super) fn check_files_and_stop(
        &mut self,
        env: &mut ShardEnv,
        mut last: WriteAtShutdown,
        out: &mut Outbox,
    ) {
        let watched = self.log_dirs.directories(env).iter().enumerate();
        let online = watched.filter(|(at, _)| !env.failed_dirs.contains(at));
        let directories = Vec::from_iter(online.filter_map(|(_, it)| {
            Some(CheckLogDir {
                path: it.path.clone(),
                known: it.known.clone()?,
                identity: it.identity.clone(),
                lock: None,
                checkpoints: Vec::new(),
            })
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
