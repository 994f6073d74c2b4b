//! Questions about a shard that change nothing, and their answers.

use super::ReaderProgress;
use crate::controller::Observer;
use crate::group::{ListFilter, ListedGroup};
use crate::io::Space;
use crate::log::ProducerState;
use crate::metadata::{State, VoterNode};
use crate::metrics::ShardDiagnostics;
use crate::types::{LeaderEpoch, NodeId, Offset, PartitionId, Uuid};
use crate::wire::{ErrorCode, RecoveryStateLog};
use millstream_client::diagnostics::Sections;
use millstream_formats::internal::Waiting;
use std::sync::Arc;

/// A question.
#[derive(Debug)]
pub enum InspectAsk {
    /// Every partition of the shard. -> `Sizes`.
    Sizes,
    /// The room that each log directory has (shard 0). -> `Space`.
    Space,
    /// The metadata log's quorum (shard 0). -> `Quorum`.
    Quorum,
    /// The same with the observers' progress. -> `QuorumProgress`.
    QuorumProgress,
    /// Where epochs end. -> `EpochEnds`.
    EpochEnds(Vec<EpochPart>),
    /// The producers of partitions, each with its place in the request. -> `Producers`.
    Producers(Vec<(u32, PartitionId)>),
    /// The groups that are coordinated on the shard. -> `Groups`.
    Groups(ListFilter),
    /// When records were written. -> `Times`.
    Times(Vec<TimePart>),
    /// Where the shard's logs end. -> `LogEnds`.
    LogEnds,
    /// The metadata that this broker has fetched (shard 0). -> `CommittedMetadata`.
    CommittedMetadata,
    /// These sections of the shard's diagnostics; with a group id, only that group's rebalances. -> `Diagnostics`.
    Diagnostics(Sections, Option<Arc<str>>),
}

/// The answer to the [`InspectAsk`] that names it.
#[derive(Debug)]
pub enum Inspected {
    /// In no particular order.
    Sizes(Vec<LogSize>),
    /// In the order of `log.dirs`; nothing where the directory is offline.
    Space(Vec<Option<Space>>),
    /// How the quorum stands.
    Quorum(QuorumState),
    /// The same, and what their fetches show of the observers.
    QuorumProgress(Box<QuorumState>, Vec<ReaderProgress>),
    /// By the parts' index: the epoch and the offset behind its last record, both -1 if unknown.
    EpochEnds(Vec<(u32, EpochEnd)>),
    /// By the parts' index.
    Producers(Vec<(u32, Result<Vec<ProducerState>, ErrorCode>)>),
    /// In no particular order; COORDINATOR_LOAD_IN_PROGRESS while some are being loaded.
    Groups(Result<Vec<ListedGroup>, ErrorCode>),
    /// By the parts' index: the time of the first record at or behind the place; nothing where there is none,
    /// or it cannot be read.
    Times(Vec<(u32, Option<Waiting>)>),
    /// In no particular order.
    LogEnds(Vec<RecoveryStateLog<'static>>),
    /// It may be ahead of the shards' image.
    CommittedMetadata(Box<State>),
    /// The shard's part.
    Diagnostics(Box<ShardDiagnostics>),
}

/// Partitions in the order of their ids.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PartitionRange {
    pub(crate) start: PartitionId,
    /// Exclusive. The last range has none.
    pub(crate) end: Option<PartitionId>,
}

impl PartitionRange {
    pub(crate) fn all() -> PartitionRange {
        let start = PartitionId::new(Uuid::ZERO, 0);
        PartitionRange { start, end: None }
    }

    pub(crate) fn contains(self, id: PartitionId) -> bool {
        self.start <= id && self.end.is_none_or(|end| id < end)
    }
}

/// An epoch, and the offset behind its last record.
pub type EpochEnd = Result<(LeaderEpoch, Offset), ErrorCode>;

/// The metadata log's quorum, whose leader is this broker.
#[derive(Clone, PartialEq, Debug)]
pub struct QuorumState {
    /// This node.
    pub leader: NodeId,
    /// The epoch that this start has opened.
    pub epoch: LeaderEpoch,
    /// The end of the log; a lone voter commits what it has.
    pub log_end: Offset,
    /// The voters; a directory of zeros and the addresses of registration where kraft.version is 0.
    pub voters: Vec<VoterNode>,
    /// The brokers that follow the log.
    pub observers: Vec<Observer>,
}

/// The size of a partition's log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogSize {
    /// Its log directory's index.
    pub log_dir: usize,
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: PartitionId,
    /// Bytes of its segments.
    pub bytes: u64,
    /// Of a copy that is to take the log's place: about how many offsets it lacks.
    pub future_lag: Option<u64>,
}

/// One partition of an OffsetForLeaderEpoch request.
#[derive(Clone, Copy, Debug)]
pub struct EpochPart {
    /// Its place in the request.
    pub index: u32,
    /// The partition.
    pub partition: PartitionId,
    /// The leader epoch the client knows, or unknown.
    pub current: LeaderEpoch,
    /// The epoch whose end is wanted.
    pub wanted: LeaderEpoch,
}

/// A record whose time is wanted.
#[derive(Clone, Copy, Debug)]
pub struct TimePart {
    /// Its place in the question.
    pub index: u32,
    /// The partition.
    pub partition: PartitionId,
    /// The offset.
    pub offset: Offset,
}
