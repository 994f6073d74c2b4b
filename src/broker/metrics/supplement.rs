//! A shard's figures beyond its [`Report`](super::Report). Programs build released reports with struct literals, so
//! new figures go here.

use super::{Authentications, QuarantineReport};
use std::sync::Arc;

/// What one shard adds to its report.
#[derive(Clone, Default, Debug)]
#[non_exhaustive]
pub struct Supplement {
    /// The outcomes of logins.
    pub authentications: Authentications,
    /// Its exchanges with other shards.
    pub shard_traffic: ShardTraffic,
    /// The topic and index of each partition whose compaction has failed or has had to skip a batch.
    pub uncleanable: Vec<(Arc<str>, i32)>,
    /// The broker's quarantine (shard 0).
    pub quarantine: Option<QuarantineReport>,
    /// The counters of the controller, on the shard that runs it.
    pub controller: Option<ControllerCounters>,
    /// The quorum as this node's voter sees it, on the shard that runs it.
    pub(crate) quorum: Option<QuorumHealth>,
}

/// One controller's view of the metadata quorum.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QuorumHealth {
    /// It leads or follows a leader, and can write its log.
    pub(crate) is_up: bool,
    pub(crate) voters: usize,
}

/// What a shard has exchanged with other shards since its start.
#[derive(Clone, Copy, Default, Debug)]
#[non_exhaustive]
pub struct ShardTraffic {
    /// Messages sent to other shards.
    pub messages: u64,
    /// The batches that carried them.
    pub batches: u64,
    /// Connections taken over from other shards.
    pub connections_migrated: u64,
}

/// What has happened since the controller started.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ControllerCounters {
    /// Unclean leader elections.
    pub unclean_elections: u64,
    /// Failed writes of the metadata log and its snapshots.
    pub metadata_errors: u64,
}
