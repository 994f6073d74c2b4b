//! Requests of a partition's shard for checkpoints that must be on disk, and shard 0's responses.

use super::writer::Awaiting;
use super::{CutLog, Kind};
use crate::shard::{ControlMessage, ControlPlane, Mail, Outbox, Partitions, Shard};
use crate::store::Remembered;
use crate::types::{Now, Offset, PartitionId, ShardId};

/// A message about checkpoints.
#[derive(Debug)]
pub enum CheckpointMail {
    /// To shard 0: lower all entries of a log but its high watermark. The response is `CutNoted`.
    PrepareTruncation { from: ShardId, log: CutLog },
    /// The replicas that this install removes are out of the files.
    DepartedForgotten { install: u64 },
    /// This log start survives a crash.
    LogStartWritten {
        partition: PartitionId,
        log_start: Offset,
    },
    /// The log starts of a directory cannot be written: free the segments before them.
    MakeRoom { log_dir: usize },
    /// The entries are lowered on disk, or could not be.
    Lowered { slot: u32, is_written: bool },
}

impl From<CheckpointMail> for Mail {
    fn from(mail: CheckpointMail) -> Mail {
        Mail::Checkpoint(Box::new(mail))
    }
}

impl ControlPlane {
    pub(in crate::shard) fn write_log_start(
        &mut self,
        from: ShardId,
        log_dir: usize,
        partition: PartitionId,
        log_start: Offset,
        out: &mut Outbox,
    ) {
        let operation = Awaiting::LogStart(from, partition, log_start);
        self.await_checkpoints(vec![Kind::LogStarts.of(log_dir)], operation, out);
    }

    fn prepare_truncation(&mut self, from: ShardId, log: &CutLog, out: &mut Outbox) {
        let files = self.checkpoints.lower(log, &Kind::BEFORE_TRUNCATION);
        self.await_checkpoints(files, Awaiting::Cut(from, log.partition), out);
    }

    pub(in crate::shard) fn lower_checkpoints(
        &mut self,
        from: ShardId,
        slot: u32,
        log: &CutLog,
        out: &mut Outbox,
    ) {
        let files = self.checkpoints.lower(log, &Kind::ALL);
        self.await_checkpoints(files, Awaiting::Appends(from, slot), out);
    }
}

impl Partitions {
    /// Makes the start of a log durable without waiting for the checkpoint's interval.
    pub(in crate::shard) fn checkpoint_log_start(&mut self, slot: u32, out: &mut Outbox) {
        let from = self.id;
        let partition = self.slot(slot);
        let log_start = partition.store.log().log_start();
        if partition.store.durable_log_start() < log_start {
            let request = ControlMessage::WriteLogStart {
                from,
                log_dir: partition.log_dir,
                partition: partition.id,
                log_start,
            };
            out.send_control(partition.log_start());
            out.send_control(request);
        }
        self.wake_readers(slot, out);
    }

    /// Suspends appends to a log that was just opened while its checkpoints point beyond its end. After a crash, new
    /// records at those offsets would be taken for synced, committed or compacted.
    pub(in crate::shard) fn correct_checkpoints(
        &mut self,
        id: PartitionId,
        remembered: Remembered,
        out: &mut Outbox,
    ) {
        let from = self.id;
        let (slot, partition) = self.find(id).expect("just adopted");
        let end = partition.store.log().log_end();
        let entries = [
            remembered.recovery_point,
            remembered.high_watermark,
            remembered.cleaned,
        ];
        if entries.iter().any(|entry| *entry > end) {
            partition.store.suspend_appends();
            let log = CutLog {
                log_dir: partition.log_dir,
                topic: partition.topic.clone(),
                partition: id,
                at: end,
            };
            let request = ControlMessage::Lower { from, slot, log };
            out.send_control(request);
        }
    }
}

impl Shard {
    pub(in crate::shard) fn handle_checkpoint_mail(
        &mut self,
        now: Now,
        mail: CheckpointMail,
        out: &mut Outbox,
    ) {
        match mail {
            CheckpointMail::PrepareTruncation { from, log } => {
                self.control.prepare_truncation(from, &log, out);
            }
            CheckpointMail::DepartedForgotten { install } => self.one_less(install, out),
            CheckpointMail::LogStartWritten {
                partition,
                log_start,
            } => {
                if let Some((_, partition)) = self.partitions.find(partition) {
                    partition.store.log_start_checkpointed(log_start);
                }
            }
            CheckpointMail::MakeRoom { log_dir } => {
                self.retention
                    .free_deleted_segments(&self.partitions, now, log_dir)
            }
            CheckpointMail::Lowered { slot, is_written } => {
                self.checkpoints_corrected(slot, is_written, out);
            }
        }
    }

    fn checkpoints_corrected(&mut self, slot: u32, is_written: bool, out: &mut Outbox) {
        let store = &mut self.partitions.slot(slot).store;
        store.resume_appends();
        if !is_written && !store.is_offline() {
            let why = "its checkpoints point beyond its end and cannot be written";
            tracing::error!(directory = %store.directory().display(), "partition is offline: {why}");
            store.take_offline();
            self.partition_failed(slot, why, false, out);
        }
        self.partitions.note_drive(slot);
        self.slot_is_quiet(slot, out);
    }
}
