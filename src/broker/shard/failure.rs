//! What a failed disk takes with it.
//!
//! After EIO or a failed fsync nobody knows which pages of a file are on disk: an fsync that succeeds
//! later proves nothing. So the whole log directory goes out of service, as in Kafka: its partitions
//! answer KAFKA_STORAGE_ERROR, neither checkpoints nor the clean-shutdown marker are written into it,
//! and the next start recovers what is really there. Without a log directory left, or without the
//! metadata log, the broker stops and its process ends with an error, which its supervisor notices.
//! So does one of several brokers whose metadata.version cannot report the failure: only when it is
//! fenced do the other replicas take over its partitions.

use super::mail::Mail;
use super::{ControlPlane, Outbox, Partitions, ReplicaNews, Shard};
use crate::io::File;
use crate::metadata::versions;
use crate::store::{LoadFault, OpenedLog, is_of_the_disk};
use crate::types::{PartitionId, ShardId, Uuid};
use std::io;
use std::sync::Arc;

impl ControlPlane {
    /// The broker cannot go on.
    pub(super) fn fail(&mut self, why: String) {
        if self.failure.is_none() {
            tracing::error!("the broker stops: {why}");
            self.failure = Some(why);
        }
    }
}

impl Partitions {
    /// The disk under the metadata log has failed; partitions may lie there, too.
    pub(super) fn metadata_disk_failed(&mut self, why: &str, out: &mut Outbox) {
        let mut log_dirs = self.placement.log_dirs.iter();
        let metadata_dir = &self.config.metadata_log_dir;
        if let Some(log_dir) = log_dirs.position(|(path, _)| path == metadata_dir) {
            self.tell_of_log_dir(log_dir, why, out);
        }
    }

    /// Discards an opened log if one of these log directories has failed while the task ran.
    pub(super) fn unless_failed(
        &self,
        log_dirs: &[usize],
        opened: Result<OpenedLog, LoadFault>,
    ) -> Result<OpenedLog, LoadFault> {
        if log_dirs.iter().any(|at| self.failed_dirs.contains(at)) {
            let error = io::Error::other("a log directory failed while the log was being opened");
            return Err(LoadFault::Io(error));
        }
        opened
    }

    /// A task could not read a partition's log.
    pub(super) fn read_failed(&mut self, id: PartitionId, error: &io::Error, out: &mut Outbox) {
        if is_of_the_disk(error)
            && let Some((_, partition)) = self.find(id)
        {
            let log_dir = partition.log_dir;
            self.tell_of_log_dir(log_dir, &format!("a read: {error}"), out);
        }
    }

    pub(super) fn segment_unreadable(&self, file: &File, why: &str, out: &mut Outbox) {
        let mut partitions = self.slots.iter().flatten();
        if let Some(partition) = partitions.find(|partition| partition.store.has_open(file)) {
            self.tell_of_log_dir(partition.log_dir, why, out);
        }
    }

    pub(super) fn tell_of_log_dir(&self, log_dir: usize, why: &str, out: &mut Outbox) {
        let why: Arc<str> = why.into();
        let mail = || Mail::LogDirFailed {
            log_dir,
            why: why.clone(),
        };
        self.tell_all(mail, out);
    }
}

impl Shard {
    /// Why the broker cannot go on, once that is so. Known to shard 0.
    pub fn failure(&self) -> Option<&str> {
        self.control.failure.as_deref()
    }

    /// The log directories that have failed.
    pub fn failed_directories(&self) -> Vec<Uuid> {
        let failed = self.partitions.failed_dirs.iter();
        failed
            .map(|at| self.partitions.placement.log_dirs[*at].1)
            .collect()
    }

    /// The log directories that take no new partitions.
    pub fn cordoned_directories(&self) -> Vec<Uuid> {
        let cordoned = self.partitions.config.cordoned_log_dirs.iter();
        cordoned
            .map(|at| self.partitions.placement.log_dirs[*at].1)
            .collect()
    }

    /// A partition's storage has failed. Where the disk is at fault, all shards learn of it.
    pub(super) fn partition_failed(&mut self, slot: u32, why: &str, disk: bool, out: &mut Outbox) {
        let log_dir = self.partitions.slot(slot).log_dir;
        self.out_of_service(slot, why, out);
        self.cleaner
            .give_compaction_up(&mut self.partitions, slot, out);
        if disk && !self.partitions.failed_dirs.contains(&log_dir) {
            self.partitions.tell_of_log_dir(log_dir, why, out);
        }
    }

    /// A partition's store is offline: requests that wait for it end, another replica is to lead, and the leader that it
    /// follows is not asked for more.
    fn out_of_service(&mut self, slot: u32, why: &str, out: &mut Outbox) {
        let id = self.partitions.slot(slot).id;
        self.partitions.tell_of_missing(id, true, out);
        self.partitions
            .note_directory(id, None, &self.partitions.image.clone());
        self.partitions.replica_news.push(ReplicaNews::Unfollow(id));
        self.appends_failed(slot, why, out);
        self.partitions.wake_watchers(slot, out);
    }

    /// A connection could not read a segment for a response. Only the segment's shard knows its directory.
    pub(crate) fn report_unreadable(&self, file: &File, error: &io::Error, out: &mut Outbox) {
        if is_of_the_disk(error) {
            let why: Arc<str> = format!("a read: {error}").into();
            self.partitions.tell_all(
                || Mail::Unreadable {
                    file: file.clone(),
                    why: why.clone(),
                },
                out,
            );
        }
    }

    pub(super) fn log_dir_failed(&mut self, log_dir: usize, why: &str, out: &mut Outbox) {
        if !self.partitions.failed_dirs.insert(log_dir) {
            return;
        }
        for slot in 0..self.partitions.slots.len() as u32 {
            let Some(partition) = &mut self.partitions.slots[slot as usize] else {
                continue;
            };
            if partition.log_dir == log_dir && !partition.store.is_offline() {
                partition.store.take_offline();
                self.out_of_service(slot, why, out);
            }
        }
        if self.partitions.id != ShardId(0) {
            return;
        }
        let path = self.partitions.placement.log_dirs[log_dir]
            .0
            .display()
            .to_string();
        tracing::error!("log directory {path} is offline until the next start: {why}");
        // Where other nodes are the controllers, the metadata log is with them.
        let has_metadata = self.partitions.config.is_controller()
            && self.partitions.placement.log_dirs[log_dir].0
                == self.partitions.config.metadata_log_dir;
        let image = &self.partitions.image;
        let version = image.metadata_version();
        let is_unreportable = version < versions::DIRECTORIES && image.brokers().count() > 1;
        if has_metadata {
            self.control.fail(format!(
                "{path}, where the metadata log is, has failed: {why}"
            ));
        } else if self.partitions.failed_dirs.len() == self.partitions.placement.log_dirs.len() {
            self.control.fail(format!(
                "all log directories have failed, the last one is {path}: {why}"
            ));
        } else if is_unreportable {
            self.control.fail(format!(
                "{path} has failed, which cannot be reported to the controller at metadata.version \
                 {version} (it needs {}): {why}",
                versions::DIRECTORIES
            ));
        }
    }
}
