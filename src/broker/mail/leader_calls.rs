//! Calls to the current leader of a partition, on this broker or another. `shard/data/leader_channel` carries them.

use crate::batch::Header;
use crate::io::FileRange;
use crate::log::Isolation;
use crate::metadata::{NewTopic, Refusal};
use crate::share_state::{
    Call, DeleteState, InitializeState, ReadState, ReadStateSummary, Reply, StateSummary,
    StoredState, WriteState,
};
use crate::types::{LeaderEpoch, Offset, PartitionId};
use bytes::Bytes;

/// A call with the type of its result.
///
/// Calls are not ordered among each other, and one may take effect twice, or although it has failed.
pub(crate) trait LeaderCall: Send + 'static {
    type Output: Send + 'static;

    fn into_ask(self) -> LeaderAsk;

    fn output(reply: LeaderReply) -> Self::Output;

    fn results(outcomes: Vec<LeaderOutcome>) -> Vec<LeaderResult<Self>> {
        let results = outcomes.into_iter().map(|it| it.map(Self::output));
        results.collect()
    }
}

pub(crate) type LeaderResult<C> = Result<<C as LeaderCall>::Output, Refusal>;

/// Appends one batch without a producer id, with acks=all. The result is its base offset.
#[derive(Clone, Debug)]
pub(crate) struct ProduceBatch {
    pub(crate) partition: PartitionId,
    pub(crate) records: Bytes,
}

/// Finds an offset as a consumer does. The result is -1 if no record is that new.
#[derive(Clone, Debug)]
pub(crate) struct ListOffset {
    pub(crate) partition: PartitionId,
    /// A time, -1 for the latest offset or -2 for the earliest.
    pub(crate) timestamp: i64,
    pub(crate) isolation: Isolation,
}

/// Finds where a leader epoch ends, or the next older one that the log has. The result is that epoch and its end, or -1.
#[derive(Clone, Debug)]
pub(crate) struct FindEpochEnd {
    pub(crate) partition: PartitionId,
    pub(crate) epoch: LeaderEpoch,
}

/// Reads committed batches from an offset on, including those of open transactions. It does not wait for any.
#[derive(Clone, Debug)]
pub(crate) struct FetchBatches {
    pub(crate) partition: PartitionId,
    pub(crate) offset: Offset,
    /// The first batch may be larger.
    pub(crate) bytes_max: u32,
}

/// The same for a few records. Their batches are streamed, and come back with only those records, without headers.
#[derive(Clone, Debug)]
pub(crate) struct FetchRecords {
    pub(crate) fetch: FetchBatches,
    pub(crate) selection: Selection,
}

#[derive(Clone, Debug)]
pub(crate) struct Selection {
    /// In ascending order.
    pub(crate) offsets: Vec<Offset>,
    /// The last batch ends with the record that reaches this size in all. A larger key and value are truncated to it.
    pub(crate) bytes_max: usize,
}

#[derive(Debug)]
pub(crate) struct FetchedBatches {
    /// Each with its decompressed records. The first may begin before the offset.
    pub(crate) batches: Vec<(Header, bytes::Bytes)>,
}

/// Has the controller create a topic, unless it exists.
#[derive(Clone, Debug)]
pub(crate) struct CreateTopic {
    pub(crate) topic: NewTopic,
}

/// Has the controller record that no new schema may get an id below this one.
#[derive(Clone, Debug)]
pub(crate) struct RaiseSchemaIdFloor(pub(crate) i32);

/// Any call.
#[derive(Clone, Debug)]
pub(crate) enum LeaderAsk {
    ShareState(Call),
    Produce(ProduceBatch),
    ListOffset(ListOffset),
    EpochEnd(FindEpochEnd),
    Fetch(FetchBatches, Option<Selection>),
    CreateTopic(CreateTopic),
    SchemaIdFloor(RaiseSchemaIdFloor),
}

impl LeaderAsk {
    /// The partition that it is about.
    pub(crate) fn partition(&self) -> Option<PartitionId> {
        match self {
            LeaderAsk::ShareState(call) => Some(call.key().partition),
            LeaderAsk::Produce(call) => Some(call.partition),
            LeaderAsk::ListOffset(call) => Some(call.partition),
            LeaderAsk::EpochEnd(call) => Some(call.partition),
            LeaderAsk::Fetch(call, _) => Some(call.partition),
            LeaderAsk::CreateTopic(_) | LeaderAsk::SchemaIdFloor(_) => None,
        }
    }
}

#[derive(Debug)]
pub(crate) enum LeaderReply {
    Done,
    Offset(Offset),
    EpochEnd((LeaderEpoch, Offset)),
    ShareState(Reply),
    Fetched(FetchedBatches),
    /// Fetched batches on this broker, or from another one, that the channel has yet to read or to decompress.
    Located(FileRange),
    Received(Vec<u8>),
}

pub(crate) type LeaderOutcome = Result<LeaderReply, Refusal>;

/// Declares each call as `type: how it is wrapped, reply => output: type`.
macro_rules! leader_calls {
    ($($call:ty: |$it:ident| $ask:expr, $reply:pat => $output:tt: $type:ty;)*) => {$(
        impl LeaderCall for $call {
            type Output = $type;

            fn into_ask(self) -> LeaderAsk {
                let $it = self;
                $ask
            }

            fn output(reply: LeaderReply) -> Self::Output {
                let $reply = reply else {
                    unreachable!("{reply:?} in response to {}", stringify!($call))
                };
                $output
            }
        }
    )*};
}

leader_calls! {
    InitializeState: |it| LeaderAsk::ShareState(Call::Initialize(it)), LeaderReply::ShareState(Reply::Done) => {}: ();
    WriteState: |it| LeaderAsk::ShareState(Call::Write(it)), LeaderReply::ShareState(Reply::Done) => {}: ();
    DeleteState: |it| LeaderAsk::ShareState(Call::Delete(it)), LeaderReply::ShareState(Reply::Done) => {}: ();
    ReadState: |it| LeaderAsk::ShareState(Call::Read(it)),
        LeaderReply::ShareState(Reply::State(state)) => state: StoredState;
    ReadStateSummary: |it| LeaderAsk::ShareState(Call::Summarize(it)),
        LeaderReply::ShareState(Reply::Summary(summary)) => summary: StateSummary;
    ProduceBatch: |it| LeaderAsk::Produce(it), LeaderReply::Offset(base) => base: Offset;
    ListOffset: |it| LeaderAsk::ListOffset(it), LeaderReply::Offset(offset) => offset: Offset;
    FindEpochEnd: |it| LeaderAsk::EpochEnd(it), LeaderReply::EpochEnd(end) => end: (LeaderEpoch, Offset);
    FetchBatches: |it| LeaderAsk::Fetch(it, None), LeaderReply::Fetched(fetched) => fetched: FetchedBatches;
    FetchRecords: |it| LeaderAsk::Fetch(it.fetch, Some(it.selection)), LeaderReply::Fetched(fetched) => fetched: FetchedBatches;
    RaiseSchemaIdFloor: |it| LeaderAsk::SchemaIdFloor(it), LeaderReply::Done => {}: ();
    CreateTopic: |it| LeaderAsk::CreateTopic(it), LeaderReply::Done => {}: ();
}
