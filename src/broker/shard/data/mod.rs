//! The data path: a shard's partitions, appends and commits ([`Partitions`]), and reads ([`Readers`]). It calls no other
//! part of the shard.

mod activity;
mod cleanup_delays;
mod gathers;
mod leader_channel;
mod leadership;
mod partition;
mod partitions;
mod readers;
mod replica_timers;
mod responses;
mod slot_set;
mod state;
mod waiters;
mod work;

pub(crate) use activity::Activity;
pub(crate) use cleanup_delays::RetentionLimits;
pub(crate) use leader_channel::selection::select_records;
pub(crate) use leader_channel::{LeaderChannel, RemoteQueues, Requester, Verification, Verified};
pub(crate) use leader_channel::{
    LeaderRequest, PRODUCE_TIMEOUT_MS, Payload, RequestKind, offset_outcome, outcome_of,
};
pub(crate) use leadership::Leadership;
pub(crate) use partition::{AttachedCoordinator, Partition};
pub(crate) use partitions::push;
pub(crate) use partitions::{
    AcksGate, FirstSequences, Flushes, JOURNAL_SLOT, Journaled, Journals, Lap, OpenJournalFile,
    Partitions, SharedJournal, WRITE_CHECK_US,
};
pub(crate) use partitions::{
    IdLookup, LOG_ENDS_ELSEWHERE, RecordPart, RegisteredIds, SchemaId, conditional_base_offset,
};
pub(crate) use state::{CutStep, Life, MoveStep, Turn};

pub(crate) use readers::{LookUp, REMOTE_TIER, Readers, StoredLog, To, may_repair_from_remote};
