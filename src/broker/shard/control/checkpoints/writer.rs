//! Writes the checkpoint files, and resumes the operations that wait for them. Each file is written by a task of its
//! own, and an operation waits only for the files that it has changed, so a full disk delays nothing on other disks.

use super::{Checkpoints, FileId, Kind, Known, text_of};
use crate::mail::{Answer, CheckpointMail, Mail, Outbox, StopStep};
use crate::shard_env::ShardEnv;
use crate::sorted::SortedSet;
use crate::store::checkpoints::{WriteAtShutdown, WriteCheckpoint};
use crate::store::{self, Content};
use crate::types::{Now, Offset, PartitionId, PartitionIndex, ReturnTo, ShardId};
use std::io;
use std::sync::Arc;

/// They are formatted off the shard: a file has an entry for each log of its directory, on any shard.
#[derive(Debug)]
struct Entries(Arc<Known>);

impl Content for Entries {
    fn bytes(self: Box<Self>) -> Vec<u8> {
        text_of(&self.0).into_bytes()
    }
}

/// An operation that waits for checkpoint files.
#[derive(Clone, Copy)]
pub(super) enum Awaiting {
    Install(u64),
    FirstImage(ReturnTo),
    Cut(ShardId, PartitionId),
    Place(ShardId, PartitionId),
    LogStart(ShardId, PartitionId, Offset),
    /// Appends to the log in that slot, which was shorter than its checkpoints when it was opened.
    Appends(ShardId, u32),
}

impl Awaiting {
    /// Whether the old entries would be wrong about the records that are written next.
    fn is_lowering(self) -> bool {
        !matches!(self, Awaiting::Place(..) | Awaiting::LogStart(..))
    }

    /// Whether it keeps waiting after a failed write.
    fn awaits_retry(self) -> bool {
        matches!(self, Awaiting::Cut(..) | Awaiting::LogStart(..))
    }
}

pub(super) struct Waiter {
    operation: Awaiting,
    /// The versions that are not on disk yet.
    files: Vec<(FileId, u64)>,
    has_failed: bool,
}

impl Checkpoints {
    /// Has these files written at once. Returns whether the operation has to wait for any.
    pub(super) fn wait_for(&mut self, files: Vec<FileId>, operation: Awaiting) -> bool {
        let versions = files
            .into_iter()
            .filter_map(|id| Some((id, self.file(id).flush()?)));
        let files: Vec<_> = versions.collect();
        if files.is_empty() {
            return false;
        }
        self.waiters.push(Waiter {
            operation,
            files,
            has_failed: false,
        });
        self.is_due(0);
        true
    }

    /// The outdated entries that may still be on disk in the files that an install waits for.
    pub(crate) fn outdated_entries(&self, install: u64) -> SortedSet<(Arc<str>, PartitionIndex)> {
        self.waiters
            .iter()
            .filter(
                move |waiter| matches!(waiter.operation, Awaiting::Install(it) if it == install),
            )
            .flat_map(|waiter| &waiter.files)
            .flat_map(move |(id, _)| self.all[id.kind as usize].files[id.log_dir].superseded())
            .map(|(name, index)| (name.clone(), PartitionIndex(*index)))
            .collect()
    }

    fn is_awaited_by(&self, id: FileId, operation: impl Fn(Awaiting) -> bool) -> bool {
        self.waiters.iter().any(|waiter| {
            operation(waiter.operation) && waiter.files.iter().any(|(file, _)| *file == id)
        })
    }

    pub(crate) fn write_checkpoints(&mut self, env: &mut ShardEnv, now: Now, out: &mut Outbox) {
        let due_us = &mut self.due_us;
        if due_us.take_if(|due| *due <= now.monotonic_us).is_none() {
            return;
        }
        for id in self.file_ids() {
            match self.file(id).due_us() {
                Some(due_us) if due_us <= now.monotonic_us => self.write_checkpoint(env, id, out),
                Some(due_us) => self.is_due(due_us),
                None => {}
            }
        }
    }

    fn write_checkpoint(&mut self, env: &mut ShardEnv, id: FileId, out: &mut Outbox) {
        if env.failed_dirs.contains(&id.log_dir) {
            return self.resume_checkpoint_waiters(env, id, u64::MAX, false, out);
        }

        // A log whose appends are suspended cannot close, so this write ends before the clean stop's begins.
        let delays_stop = |operation| matches!(operation, Awaiting::Appends(..));
        if self.stopped && !self.is_awaited_by(id, delays_stop) {
            return;
        }
        self.file(id).begin_write();
        let checkpoint = &self.all[id.kind as usize];
        let path = env.placement.log_dirs[id.log_dir].0.join(checkpoint.name);
        let content = Box::new(Entries(checkpoint.files[id.log_dir].entries().clone()));
        let then = move |checkpoints: &mut Checkpoints,
                         env: &mut ShardEnv,
                         now,
                         result,
                         out: &mut Outbox| {
            checkpoints.checkpoint_written(env, now, id, result, out);
            if let Some(job) = checkpoints.last_write.take() {
                checkpoints.write_last(env, job, out);
            }
        };
        let job = WriteCheckpoint {
            log_dir: env.known_log_dir(id.log_dir),
            path,
            content,
            is_lowering: self.is_awaited_by(id, Awaiting::is_lowering),
        };
        env.submit_in(id.log_dir, job, out, then);
    }

    /// Ends a clean shutdown with this write, once those in flight have ended: they use the same temporary files.
    pub(crate) fn write_last(
        &mut self,
        env: &mut ShardEnv,
        job: WriteAtShutdown,
        out: &mut Outbox,
    ) {
        let mut online = self
            .file_ids()
            .filter(|id| !env.failed_dirs.contains(&id.log_dir));
        if online.any(|id| self.file(id).is_writing()) {
            self.last_write = Some(job);
            return;
        }
        env.submit(job, out, |env: &mut ShardEnv, _, _, result, out| {
            if let Err(error) = result {
                error!("the stop is not a clean one: {error}");
            }
            env.tell_all(|| Mail::Stop(StopStep::End), out);
        });
    }

    fn checkpoint_written(
        &mut self,
        env: &ShardEnv,
        now: Now,
        id: FileId,
        result: io::Result<()>,
        out: &mut Outbox,
    ) {
        let name = self.all[id.kind as usize].name;
        let path = env.placement.log_dirs[id.log_dir].0.join(name);
        let path = path.display();
        let file = self.file(id);
        let was_failing = file.is_failing();
        let version = file.end_write(result.is_ok(), now.monotonic_us);
        if let Some(due_us) = file.due_us() {
            self.is_due(due_us);
        }
        match &result {
            Ok(()) if was_failing => info!("{path} is written again"),
            Err(error) if store::is_of_the_disk(error) => {
                env.tell_of_log_dir(id.log_dir, &format!("writing {name}: {error}"), out);
            }
            Err(error) if !was_failing => {
                warn!("failed to write {path}, will retry: {error}");
            }
            Ok(()) | Err(_) => {}
        }
        if result.is_err() && id.kind == Kind::LogStarts {
            let log_dir = id.log_dir;
            env.tell_all(|| CheckpointMail::MakeRoom { log_dir }.into(), out);
        }
        self.resume_checkpoint_waiters(env, id, version, result.is_ok(), out);
    }

    /// The write of a version of a file has ended.
    fn resume_checkpoint_waiters(
        &mut self,
        env: &ShardEnv,
        id: FileId,
        version: u64,
        is_written: bool,
        out: &mut Outbox,
    ) {
        let is_final = is_written || env.failed_dirs.contains(&id.log_dir);
        for mut waiter in std::mem::take(&mut self.waiters) {
            let mut files = waiter.files.iter();
            if let Some(at) = files.position(|(file, wanted)| *file == id && *wanted <= version)
                && (is_final || !waiter.operation.awaits_retry())
            {
                waiter.files.swap_remove(at);
                waiter.has_failed |= !is_written;
            }
            if waiter.files.is_empty() {
                resume_after_checkpoint(waiter.operation, !waiter.has_failed, out);
            } else {
                self.waiters.push(waiter);
            }
        }
    }

    /// Resumes an operation when the changes of these files are on disk, which may be now.
    pub(super) fn await_checkpoints(
        &mut self,
        files: Vec<FileId>,
        operation: Awaiting,
        out: &mut Outbox,
    ) {
        if !self.wait_for(files, operation) {
            resume_after_checkpoint(operation, true, out);
        }
    }
}

fn resume_after_checkpoint(operation: Awaiting, is_written: bool, out: &mut Outbox) {
    let mail = match operation {
        Awaiting::Install(install) => (
            ShardId(0),
            CheckpointMail::DepartedForgotten { install }.into(),
        ),
        Awaiting::FirstImage(to) => return out.answer(to, Answer::StraysForgotten),
        // Their directory has failed, and its partitions are offline.
        Awaiting::Cut(..) | Awaiting::LogStart(..) if !is_written => return,
        Awaiting::Cut(shard, partition) => (shard, Mail::CutNoted { partition }),
        Awaiting::Place(shard, partition) => (
            shard,
            Mail::PlaceNoted {
                partition,
                is_written,
            },
        ),
        Awaiting::LogStart(shard, partition, log_start) => (
            shard,
            CheckpointMail::LogStartWritten {
                partition,
                log_start,
            }
            .into(),
        ),
        Awaiting::Appends(shard, slot) => {
            (shard, CheckpointMail::Lowered { slot, is_written }.into())
        }
    };
    out.mail.push_back(mail);
}
