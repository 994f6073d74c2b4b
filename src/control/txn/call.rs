//! The requests to a transaction coordinator and its replies, independent of protocol versions.

use super::state::{Outcome, Producer, State};
use crate::sorted::SortedSet;
use crate::types::{PartitionIndex, ProducerId, Timestamp};
use crate::wire::ErrorCode;
use std::sync::Arc;

/// The transaction log identifies topics by name.
pub type TopicPartition = (Arc<str>, PartitionIndex);

/// A request about one transactional id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Call {
    /// Answered by [`Reply::Producer`] or [`Reply::NeedsProducerId`].
    InitProducer(InitProducer),
    /// Answered by [`Reply::Partitions`].
    AddPartitions(AddPartitions),
    /// Answered by [`Reply::Producer`] or [`Reply::NeedsProducerId`].
    End(End),
    /// Answered by [`Reply::Described`].
    Describe(Arc<str>),
}

/// InitProducerId.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InitProducer {
    /// The transactional id.
    pub transactional_id: Arc<str>,
    /// How long its transactions may stay open.
    pub timeout_ms: i32,
    /// Set by a running producer that bumps its own epoch (KIP-360).
    pub expected: Option<Producer>,
    /// An unused producer id, after [`Reply::NeedsProducerId`].
    pub fresh_id: Option<ProducerId>,
}

/// AddPartitionsToTxn and AddOffsetsToTxn.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AddPartitions {
    /// The transactional id.
    pub transactional_id: Arc<str>,
    /// The producer that writes.
    pub producer: Producer,
    /// The partitions that it writes to.
    pub partitions: Vec<TopicPartition>,
    /// Whether to add or to verify them.
    pub mode: AddMode,
}

/// Who sends an [`AddPartitions`], and why.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AddMode {
    /// A leader checks that the client has added the partitions.
    Verify,
    /// The client adds them.
    Add,
    /// A leader adds them for a client that uses transaction version 2.
    AddImplicitly,
}

/// EndTxn.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct End {
    /// The transactional id.
    pub transactional_id: Arc<str>,
    /// The producer of the transaction.
    pub producer: Producer,
    /// Commit or abort.
    pub outcome: Outcome,
    /// Whether the client uses transaction version 2, in which each transaction has its own epoch.
    pub bumps_epoch: bool,
    /// An unused producer id, after [`Reply::NeedsProducerId`].
    pub fresh_id: Option<ProducerId>,
}

/// The coordinator's answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply {
    /// The id and epoch for the next transaction.
    Producer(Result<Producer, ErrorCode>),
    /// The transactional id is new or its epochs are exhausted: repeat the call with a `fresh_id`.
    NeedsProducerId,
    /// The transactional id, and one code per partition in the order of the call.
    Partitions(Arc<str>, Vec<ErrorCode>),
    /// The state of one transactional id.
    Described(Result<Described, ErrorCode>),
    /// A shard's transactional ids that match a [`ListFilter`].
    Listed(Result<Vec<Listed>, ErrorCode>),
}

/// An entry of DescribeTransactions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Described {
    /// The current producer.
    pub producer: Producer,
    /// The state of its latest transaction.
    pub state: State,
    /// How long a transaction may stay open.
    pub timeout_ms: i32,
    /// When the latest transaction began.
    pub started: Timestamp,
    /// The partitions of an incomplete transaction, sorted.
    pub partitions: Vec<TopicPartition>,
}

/// An entry of ListTransactions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listed {
    /// The transactional id.
    pub transactional_id: Arc<str>,
    /// Its current producer id.
    pub producer_id: ProducerId,
    /// The state of its latest transaction.
    pub state: State,
}

/// The filters of ListTransactions. `None` matches everything.
#[derive(Default, Debug)]
pub struct ListFilter {
    pub(crate) states: Option<Vec<State>>,
    pub(crate) producer_ids: Option<SortedSet<ProducerId>>,
    pub(crate) started_before: Option<Timestamp>,
}

#[doc(hidden)]
impl ListFilter {
    pub fn new(
        states: Option<Vec<State>>,
        producer_ids: Option<SortedSet<ProducerId>>,
        started_before: Option<Timestamp>,
    ) -> Self {
        ListFilter {
            states,
            producer_ids,
            started_before,
        }
    }
}

impl Call {
    /// The transactional id that the call is about.
    pub fn transactional_id(&self) -> &Arc<str> {
        match self {
            Call::InitProducer(call) => &call.transactional_id,
            Call::AddPartitions(call) => &call.transactional_id,
            Call::End(call) => &call.transactional_id,
            Call::Describe(id) => id,
        }
    }

    /// The reply that fails the whole call.
    pub fn refuse(&self, error: ErrorCode) -> Reply {
        match self {
            Call::InitProducer(_) | Call::End(_) => Reply::Producer(Err(error)),
            Call::AddPartitions(call) => Reply::Partitions(
                call.transactional_id.clone(),
                vec![error; call.partitions.len()],
            ),
            Call::Describe(_) => Reply::Described(Err(error)),
        }
    }
}

#[doc(hidden)]
impl Reply {
    /// Replaces a reply whose records were not committed.
    pub fn fail(self, error: ErrorCode) -> Reply {
        match self {
            Reply::Producer(_) | Reply::NeedsProducerId => Reply::Producer(Err(error)),
            Reply::Partitions(id, codes) => Reply::Partitions(id, vec![error; codes.len()]),
            Reply::Described(_) => Reply::Described(Err(error)),
            Reply::Listed(_) => Reply::Listed(Err(error)),
        }
    }
}
