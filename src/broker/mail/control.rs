//! Messages to and from the control plane on shard 0: checkpoints, the quarantine and the clean stop.

use super::{Mail, Outbox};
use crate::store::Remembered;
use crate::types::{Offset, PartitionId, ShardId};
use std::sync::Arc;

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
    Quarantine(QuarantineEvent),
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

/// News for the sweeps of the quarantine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum QuarantineEvent {
    /// There may be a new entry.
    Admitted,
    /// A write has failed, perhaps for lack of space.
    WriteFailed,
    /// The partition's records below this offset were deleted on purpose.
    Deleted(PartitionId, Offset),
}

impl QuarantineEvent {
    /// Tells shard 0.
    pub(crate) fn send(self, out: &mut Outbox) {
        out.send_control(ControlMessage::Quarantine(self));
    }
}

/// How far a partition is committed.
#[derive(Clone, Debug)]
pub struct HighWatermark {
    /// Its log directory's index.
    pub log_dir: usize,
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: PartitionId,
    /// Everything before is committed.
    pub offset: Offset,
}

/// A log that is about to be cut.
#[derive(Clone, Debug)]
pub struct CutLog {
    /// Its log directory's index.
    pub log_dir: usize,
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: PartitionId,
    /// Nothing behind that offset stays.
    pub at: Offset,
}

/// The steps of a clean stop. Shard 0 leads: it hears from every shard that a step is done before
/// it orders the next.
#[derive(Debug)]
pub enum StopStep {
    /// Accept nothing new, answer what was asked, close connections.
    Drain,
    /// No connection is left on the sending shard.
    Drained,
    /// Close the logs.
    Close,
    /// The sender's logs are closed and end there.
    Closed(Vec<ClosedLog>),
    /// Everything is on disk: the threads may end.
    End,
}

/// Where a log stood when it was closed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClosedLog {
    /// Its log directory's index.
    pub log_dir: usize,
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: PartitionId,
    /// Base offset of its first segment.
    pub first_segment: Offset,
    /// What the checkpoints are to say of it.
    pub remembered: Remembered,
}

impl Outbox {
    pub(crate) fn connection_migrated(&mut self, from: ShardId, to: ShardId) {
        self.send_control(ControlMessage::ConnectionMigrated { from, to });
    }

    pub(crate) fn send_control(&mut self, message: ControlMessage) {
        self.mail.push_back((ShardId(0), Mail::Control(message)));
    }
}
