//! The state that exists once per broker: the acceptor, the controller, checkpoint files, the
//! quarantine's sweeper and the progress of the shutdown. Shard 0 runs it; every shard reaches it by a
//! [`ControlMessage`].

use super::acceptor::Acceptor;
use super::voter::VoterHost;
use super::{
    Checkpoints, ClosedLog, Controller, CutLog, HighWatermark, Mail, Outbox, Partitions,
    checkpoints, quarantine, stop,
};
use crate::config::BrokerConfig;
use crate::metadata::LogPosition;
use crate::store::TaskOutcome;
use crate::types::{Now, Offset, PartitionId, ShardId, Timestamp};
use std::sync::Arc;

pub(super) struct ControlPlane {
    pub(super) acceptor: Acceptor,
    /// On shard 0 of a broker that is its own controller.
    pub(super) controller: Option<Controller>,
    /// On shard 0 of a controller in a quorum of several.
    pub(super) voter: Option<Box<VoterHost>>,
    /// The broker epoch for the clean-shutdown marker.
    pub(super) broker_epoch: i64,
    pub(super) checkpoints: Checkpoints,
    pub(super) sweeper: quarantine::Sweeper,
    pub(super) stop_reports: stop::StopReports,
    /// Why the broker cannot go on (shard 0).
    pub(super) failure: Option<String>,
}

/// A shard's message to the control plane.
#[derive(Debug)]
pub enum ControlMessage {
    /// Checkpoint the recovery point of a log.
    Durable {
        log_dir: usize,
        topic: Arc<str>,
        partition: PartitionId,
        recovery_point: Offset,
    },
    /// Checkpoint the offset up to which a log is compacted.
    Cleaned {
        log_dir: usize,
        topic: Arc<str>,
        partition: PartitionId,
        cleaned: Offset,
    },
    /// Checkpoint the start offset of a log.
    LogStart {
        log_dir: usize,
        topic: Arc<str>,
        partition: PartitionId,
        log_start: Offset,
        first_segment: Offset,
    },
    /// Lower the checkpoints of a log before its truncation. The response is `CutNoted`.
    Cut { from: ShardId, log: CutLog },
    /// Add a log to the checkpoints of the directory that it moves to. The response is `PlaceNoted`.
    Place { from: ShardId, log: Box<ClosedLog> },
    /// Checkpoint the high watermarks of replicated partitions.
    HighWatermarks(Vec<HighWatermark>),
    /// A connection has migrated between shards.
    ConnectionMigrated { from: ShardId, to: ShardId },
    /// Sweep the quarantine.
    Quarantine(super::QuarantineEvent),
    /// Write the log starts of a directory now. The response is `LogStartWritten`.
    WriteLogStart {
        from: ShardId,
        log_dir: usize,
        partition: PartitionId,
        log_start: Offset,
    },
    /// Lower a log's entries to its end. The response is `Lowered`.
    Lower {
        from: ShardId,
        slot: u32,
        log: CutLog,
    },
}

/// A blocking task that the control plane waits for.
pub(super) enum ControlTask {
    MetadataSync,
    MetadataSnapshot(LogPosition, Timestamp),
    MetadataCut,
    MetadataReserve,
    VoterSpace,
    VoterWrite,
    Checkpoint(checkpoints::FileId),
    Farewell,
    QuarantineSwept,
}

impl Outbox {
    pub(crate) fn connection_migrated(&mut self, from: ShardId, to: ShardId) {
        self.send_control(ControlMessage::ConnectionMigrated { from, to });
    }

    pub(super) fn send_control(&mut self, message: ControlMessage) {
        self.mail.push_back((ShardId(0), Mail::Control(message)));
    }
}

impl ControlPlane {
    pub(super) fn new(
        config: &BrokerConfig,
        controller: Option<Controller>,
        checkpoints: Checkpoints,
    ) -> ControlPlane {
        ControlPlane {
            acceptor: Acceptor::new(config.shards),
            controller,
            voter: None,
            broker_epoch: -1,
            checkpoints,
            sweeper: quarantine::Sweeper::default(),
            stop_reports: stop::StopReports::default(),
            failure: None,
        }
    }

    #[inline(never)]
    pub(super) fn handle_message(
        &mut self,
        partitions: &Partitions,
        now: Now,
        message: ControlMessage,
        out: &mut Outbox,
    ) {
        match message {
            ControlMessage::Durable {
                log_dir,
                topic,
                partition,
                recovery_point,
            } => {
                self.note_durable(partitions, now, log_dir, topic, partition, recovery_point);
            }
            ControlMessage::Cleaned {
                log_dir,
                topic,
                partition,
                cleaned,
            } => {
                self.note_cleaned(partitions, now, log_dir, topic, partition, cleaned);
            }
            ControlMessage::Cut { from, log } => self.note_cut(from, &log, out),
            ControlMessage::Place { from, log } => {
                self.note_place(partitions, now, from, *log, out)
            }
            ControlMessage::HighWatermarks(marks) => {
                self.note_high_watermarks(partitions, now, marks)
            }
            ControlMessage::LogStart {
                log_dir,
                topic,
                partition,
                log_start,
                first_segment,
            } => {
                let kept = (log_start > first_segment).then_some(log_start);
                self.note_log_start(partitions, now, log_dir, topic, partition, kept);
            }
            ControlMessage::ConnectionMigrated { from, to } => self.acceptor.migrated(from, to),
            ControlMessage::Quarantine(event) => self.sweeper.handle_event(event),
            ControlMessage::WriteLogStart {
                from,
                log_dir,
                partition,
                log_start,
            } => self.write_log_start(from, log_dir, partition, log_start, out),
            ControlMessage::Lower { from, slot, log } => {
                self.lower_checkpoints(from, slot, &log, out)
            }
        }
    }

    #[inline(never)]
    pub(super) fn handle_task(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        task: ControlTask,
        outcome: TaskOutcome,
        out: &mut Outbox,
    ) {
        match task {
            ControlTask::MetadataSync => self.metadata_synced(partitions, now, outcome, out),
            ControlTask::MetadataSnapshot(position, made) => {
                self.metadata_snapshotted(partitions, now, (position, made), outcome, out);
            }
            ControlTask::MetadataReserve => self.reserve_allocated(now, &outcome),
            ControlTask::VoterSpace => self.voter_space_measured(outcome),
            ControlTask::VoterWrite => self.voter_written(partitions, now, outcome, out),
            ControlTask::MetadataCut => partitions.metadata_cut(outcome),
            ControlTask::Checkpoint(file) => {
                self.checkpoint_written(partitions, now, file, outcome, out)
            }
            ControlTask::Farewell => partitions.farewell_said(outcome, out),
            ControlTask::QuarantineSwept => self.sweeper.handle_swept(now, outcome),
        }
    }
}
