//! The data path: a shard's partitions, appends and commits ([`Partitions`]), and reads ([`Readers`]). It calls no other
//! part of the shard.
//!
//! | Folder | Holds |
//! |---|---|
//! | [`produce`] | Validation, the append queue, appends and commits |
//! | [`fetch`] | Reads, long polls and fetch sessions |
//! | [`journal`] | The shard's side of the staging journal and of the durable journal |
//! | [`push`] | Push replication: leader, follower and protocol |

mod activities;
mod activity;
mod cleanup_delays;
mod excision;
mod fetch;
mod flush;
mod gathers;
mod journal;
mod leader_channel;
mod leadership;
mod open_segments;
mod partition;
mod partitions;
mod prefetch;
mod produce;
mod producer_expiry;
pub(crate) mod push;
mod repair;
mod replica_timers;
mod responses;
mod roster;
mod slot_set;
mod spares;
mod state;
mod turnover;
mod unverified;
mod waiters;
mod work;
mod writers;

pub(crate) use activity::Activity;
pub(crate) use cleanup_delays::RetentionLimits;
pub(crate) use fetch::{LookUp, REMOTE_TIER, Readers, StoredLog, To};
pub(crate) use flush::Flushes;
pub(crate) use journal::{JOURNAL_SLOT, Journaled, Journals, Lap, OpenJournalFile, SharedJournal};
pub(crate) use leader_channel::selection::select_records;
pub(crate) use leader_channel::{LeaderChannel, RemoteQueues, Requester, Verification, Verified};
pub(crate) use leader_channel::{
    LeaderRequest, PRODUCE_TIMEOUT_MS, Payload, RequestKind, offset_outcome, outcome_of,
};
pub(crate) use leadership::Leadership;
pub(crate) use partition::{AttachedCoordinator, Partition};
pub(crate) use partitions::{PartitionSlot, Partitions};
pub(crate) use produce::{
    FirstSequences, IdLookup, LOG_ENDS_ELSEWHERE, RecordPart, RegisteredIds, SchemaId,
    conditional_base_offset,
};
pub(crate) use state::{CutStep, Life, MoveStep, Turn};
pub(crate) use turnover::Turnover;
pub(crate) use writers::WRITE_CHECK_US;
