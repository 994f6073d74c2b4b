//! What a failed disk takes with it.
//!
//! After EIO or a failed fsync nobody knows which pages of a file are on disk: an fsync that succeeds
//! later proves nothing. So the whole log directory goes out of service, as in Kafka: its partitions
//! answer KAFKA_STORAGE_ERROR, neither checkpoints nor the clean-shutdown marker are written into it,
//! and the next start recovers what is really there. Without a log directory left, or without the
//! metadata log, the broker stops and its process ends with an error, which its supervisor notices.
//! So does one of several brokers whose metadata.version cannot report the failure: only when it is
//! fenced do the other replicas take over its partitions.

use super::missing::tell_of_missing;
use crate::io::File;
use crate::mail::{Mail, Outbox};
use crate::metadata::versions;
use crate::shard::Shard;
use crate::shard::data::PartitionSlot;
use crate::store::is_of_the_disk;
use crate::types::{ShardId, Uuid};
use std::io;
use std::sync::Arc;

impl Shard {
    /// Why the broker cannot go on, once that is so. Known to shard 0.
    pub fn failure(&self) -> Option<&str> {
        self.partitions.env().failure()
    }

    /// The log directories that have failed.
    pub fn failed_directories(&self) -> Vec<Uuid> {
        let failed = self.partitions.env().failed_dirs.iter();
        failed
            .map(|at| self.partitions.env().placement.log_dirs[*at].1)
            .collect()
    }

    /// The log directories that take no new partitions.
    pub fn cordoned_directories(&self) -> Vec<Uuid> {
        let cordoned = self.partitions.env().config.cordoned_log_dirs.iter();
        cordoned
            .map(|at| self.partitions.env().placement.log_dirs[*at].1)
            .collect()
    }

    /// A partition's storage has failed. Where the disk is at fault, all shards learn of it.
    pub(crate) fn partition_failed(
        &mut self,
        slot: PartitionSlot,
        why: &str,
        disk: bool,
        out: &mut Outbox,
    ) {
        let log_dir = self.partitions.slot(slot).log_dir;
        self.out_of_service(slot, why, disk, out);
        self.upkeep
            .cleaner
            .give_compaction_up(&mut self.partitions, slot, out);
        if disk && !self.partitions.env().failed_dirs.contains(&log_dir) {
            self.partitions.env().tell_of_log_dir(log_dir, why, out);
        }
    }

    /// A partition's store is offline: requests that wait for it end, another replica is to lead, and the leader that it
    /// follows is not asked for more.
    fn out_of_service(&mut self, slot: PartitionSlot, why: &str, disk: bool, out: &mut Outbox) {
        let (partition, env) = self.partitions.slot_with_env(slot);
        let (id, node) = (partition.id, env.config.node_id);
        tell_of_missing(id, true, out);
        let image = env.image.clone();
        // Heartbeats report a failed directory. The last copy's assignment stays, so that a start without the disk holds it.
        let directory = env.placement.log_dirs[partition.log_dir].1;
        let assigned = image.partition(id.topic, id.index);
        let is_last_copy_there = assigned.is_some_and(|(_, it)| {
            (it.replicas == [node] || it.isr == [node]) && it.directory_of(node) == Some(directory)
        });
        if !(disk && is_last_copy_there) {
            self.partitions.env_mut().note_directory(id, None, &image);
        }
        self.partitions.env_mut().stop_fetching(id);
        self.appends_failed(slot, why, out);
        self.partitions.wake_watchers(slot, out);
    }

    /// A connection could not read a segment for a response. Only the segment's shard knows its directory.
    pub(crate) fn report_unreadable(&self, file: &File, error: &io::Error, out: &mut Outbox) {
        if is_of_the_disk(error) {
            let why: Arc<str> = format!("a read: {error}").into();
            self.partitions.env().tell_all(
                || Mail::Unreadable {
                    file: file.clone(),
                    why: why.clone(),
                },
                out,
            );
        }
    }

    pub(crate) fn log_dir_failed(&mut self, log_dir: usize, why: &str, out: &mut Outbox) {
        if !self.partitions.env_mut().failed_dirs.insert(log_dir) {
            return;
        }
        for slot in self.partitions.all_slots() {
            let Some(partition) = self.partitions.get_mut(slot) else {
                continue;
            };
            if partition.log_dir != log_dir {
                continue;
            }
            partition.store.abandon_staging();
            if !partition.store.is_offline() {
                partition.store.take_offline();
                self.out_of_service(slot, why, true, out);
            }
        }
        if self.partitions.env().id != ShardId(0) {
            return;
        }
        let path = self.partitions.env().placement.log_dirs[log_dir]
            .0
            .display()
            .to_string();
        error!("log directory {path} is offline until the next start: {why}");
        // Where other nodes are the controllers, the metadata log is with them.
        let has_metadata = self.partitions.env().config.is_controller()
            && self.partitions.env().placement.log_dirs[log_dir].0
                == self.partitions.env().config.metadata_log_dir;
        let image = &self.partitions.env().image;
        let version = image.metadata_version();
        let is_unreportable = version < versions::DIRECTORIES && image.brokers().count() > 1;
        if has_metadata {
            self.partitions.env_mut().fail(format!(
                "{path}, where the metadata log is, has failed: {why}"
            ));
        } else if self.partitions.env().failed_dirs.len()
            == self.partitions.env().placement.log_dirs.len()
        {
            self.partitions.env_mut().fail(format!(
                "all log directories have failed, the last one is {path}: {why}"
            ));
        } else if is_unreportable {
            self.partitions.env_mut().fail(format!(
                "{path} has failed, which cannot be reported to the controller at metadata.version \
                 {version} (it needs {}): {why}",
                versions::DIRECTORIES
            ));
        }
    }

    /// Answers those that wait for records that are not in the log, for that reason.
    pub(crate) fn appends_failed(&mut self, slot: PartitionSlot, why: &str, out: &mut Outbox) {
        self.partitions.fail_appends(slot, why, out);
        self.coordinators
            .group_appends_failed(&mut self.partitions, slot, out);
    }

    pub(crate) fn checkpoints_corrected(
        &mut self,
        slot: PartitionSlot,
        is_written: bool,
        out: &mut Outbox,
    ) {
        let store = &mut self.partitions.slot(slot).store;
        store.resume_appends();
        if !is_written && !store.is_offline() {
            let why = "its checkpoints point beyond its end and cannot be written";
            error!(directory = %store.directory().display(), "partition is offline: {why}");
            store.take_offline();
            self.partition_failed(slot, why, false, out);
        }
        self.partitions.note_drive(slot);
        self.slot_is_quiet(slot, out);
    }
}
