//! What a member of the quorum reports to the metrics.

use crate::types::{LeaderEpoch, NodeId, Offset};

/// A member's view of the quorum.
#[derive(Clone, Copy, Debug)]
pub struct QuorumFigures {
    /// Kafka's name of its role.
    pub state: &'static str,
    /// The leader that it knows.
    pub leader: Option<NodeId>,
    /// Whom it has voted for in this epoch.
    pub vote: Option<NodeId>,
    /// Its current epoch.
    pub epoch: LeaderEpoch,
    /// The end of what it knows to be committed.
    pub high_watermark: Offset,
    /// For how long it last knew no leader, in microseconds. `None` until such a time has ended.
    pub election_us: Option<u64>,
    /// How old the last record was when it was applied here, in milliseconds.
    pub apply_lag_ms: Option<i64>,
    /// Its activity.
    pub counters: QuorumCounters,
}

/// Since the start of the process.
#[derive(Clone, Copy, Default, Debug)]
pub struct QuorumCounters {
    /// Committed records that this member has proposed.
    pub records_appended: u64,
    /// Committed records that it has received.
    pub records_fetched: u64,
    /// The leader's proposals that were committed.
    pub commits: u64,
    /// The sum of their waits in microseconds.
    pub commit_us: u64,
    /// Bundles of Raft messages sent.
    pub bundles_sent: u64,
    /// Bundles of Raft messages received.
    pub bundles_received: u64,
    /// The size of the sent bundles.
    pub bytes_sent: u64,
    /// The size of the received bundles.
    pub bytes_received: u64,
}
