//! One shard's part of the answer to DescribeDiagnostics.

use super::{Growth, Rejoin};
use crate::types::ShardId;
use millstream_client::diagnostics::Diagnostics;
use millstream_client::internal::{Health, SharePartitionWindow};

/// The most partitions, ranges or files that a shard lists in one state.
pub(crate) const LISTED_PER_SHARD_MAX: usize = 1000;

/// One shard's diagnostics, before they are merged and filtered by ACLs.
#[derive(Debug)]
pub struct ShardDiagnostics {
    pub(crate) shard: ShardId,
    pub(crate) document: Diagnostics,
    /// How many partitions it covers.
    pub(crate) partitions: u64,
    pub(crate) health: Option<Health>,
    pub(crate) share_partitions: Vec<SharePartitionWindow>,
    /// Seen by connections, which need not be on their coordinator's shard.
    pub(crate) rejoins: Vec<Rejoin>,
    /// Each log's directory, its growth, and its bytes per second if they are known.
    pub(crate) growths: Vec<(usize, Growth, Option<f64>)>,
}
