//! The calls that a share coordinator takes, each about one share partition, and its replies.

use crate::log::EpochStart;
use crate::metadata::Refusal;
use crate::types::{LeaderEpoch, Offset, PartitionId, Uuid};
use std::fmt;
use std::sync::Arc;

/// A share partition: a partition as one group reads it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct ShareKey {
    pub(crate) group: Arc<str>,
    pub(crate) partition: PartitionId,
}

impl ShareKey {
    /// Reads the key of FindCoordinator. The group may contain colons.
    pub(crate) fn parse(text: &str) -> Option<ShareKey> {
        let (rest, index) = text.rsplit_once(':')?;
        let (group, topic) = rest.rsplit_once(':')?;
        let partition = PartitionId::new(Uuid::parse(topic)?, index.parse().ok()?);
        (!group.trim().is_empty()).then(|| ShareKey {
            group: group.into(),
            partition,
        })
    }
}

/// The key of FindCoordinator, whose hash names the coordinator.
impl fmt::Display for ShareKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PartitionId { topic, index } = self.partition;
        write!(f, "{}:{topic}:{index}", self.group)
    }
}

/// The offsets from `first` to `last`, which are in one state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct StateBatch {
    pub(crate) first: Offset,
    pub(crate) last: Offset,
    /// 0 available, 2 acknowledged, 3 archiving, 4 archived.
    pub(crate) state: i8,
    pub(crate) delivery_count: i16,
}

/// Creates a share partition, or replaces its state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct InitializeState {
    pub(crate) key: ShareKey,
    pub(crate) state_epoch: i32,
    /// -1 if the leader is to choose it.
    pub(crate) start_offset: Offset,
}

/// Reads a share partition, and fences earlier leaders.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ReadState {
    pub(crate) key: ShareKey,
    pub(crate) leader_epoch: LeaderEpoch,
}

/// Merges changes into a share partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct WriteState {
    pub(crate) key: ShareKey,
    pub(crate) state_epoch: i32,
    pub(crate) leader_epoch: LeaderEpoch,
    /// -1 leaves it.
    pub(crate) start_offset: Offset,
    pub(crate) delivery_complete_count: i32,
    pub(crate) batches: Vec<StateBatch>,
    /// The newest epoch in the writer's log. Kafka's leaders send none.
    pub(crate) log_epoch: Option<EpochStart>,
}

/// Deletes a share partition, if it exists.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct DeleteState {
    pub(crate) key: ShareKey,
}

/// Reads a share partition without its batches.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ReadStateSummary {
    pub(crate) key: ShareKey,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct StoredState {
    pub(crate) state_epoch: i32,
    /// -1 until a leader has chosen it.
    pub(crate) start_offset: Offset,
    /// Sorted and disjoint, and none is before the start offset.
    pub(crate) batches: Vec<StateBatch>,
    /// The state is about no record of a later epoch. Unknown if Kafka's coordinator has stored it last. The stored
    /// leader epoch cannot tell this: a read raises it, and a write does not. Unless a Millstream leader has sent it, it is
    /// the partition's leader epoch at the time, and its start is [`Offset::MAX`].
    pub(crate) log_epoch: Option<EpochStart>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct StateSummary {
    pub(crate) state_epoch: i32,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) start_offset: Offset,
    /// Acknowledged and archived records from the start offset on, or -1.
    pub(crate) delivery_complete_count: i32,
}

impl StateSummary {
    /// Of a share partition that does not exist.
    pub(crate) const UNINITIALIZED: StateSummary = StateSummary {
        state_epoch: 0,
        leader_epoch: LeaderEpoch(0),
        start_offset: Offset::UNKNOWN,
        delivery_complete_count: -1,
    };
}

#[derive(Clone, Debug)]
pub(crate) enum Call {
    Initialize(InitializeState),
    Read(ReadState),
    Write(WriteState),
    Delete(DeleteState),
    Summarize(ReadStateSummary),
}

impl Call {
    pub(crate) fn key(&self) -> &ShareKey {
        match self {
            Call::Initialize(InitializeState { key, .. })
            | Call::Read(ReadState { key, .. })
            | Call::Write(WriteState { key, .. })
            | Call::Delete(DeleteState { key })
            | Call::Summarize(ReadStateSummary { key }) => key,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Reply {
    /// To an initialization, a write or a deletion.
    Done,
    State(StoredState),
    Summary(StateSummary),
}

pub(crate) type Outcome = Result<Reply, Refusal>;
