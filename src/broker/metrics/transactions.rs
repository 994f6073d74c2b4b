//! A shard's transactions, as partition leader and as coordinator.

use crate::sorted::SortedMap;
use crate::types::{ProducerId, Timestamp};
use std::sync::Arc;

/// One shard, at one moment.
#[derive(Default, Debug)]
pub struct TransactionReport {
    pub(crate) partitions: Vec<PartitionTransactions>,
    /// Producers with state, summed over the partitions.
    pub(crate) producer_ids: usize,
    pub(crate) transactional_ids: usize,
    /// Transactions that are ongoing or prepared.
    pub(crate) open: usize,
    /// By topic, the oldest of those that include it.
    pub(crate) oldest: SortedMap<Arc<str>, OpenTransaction>,
    pub(crate) pending_markers: u64,
    pub(crate) verification_failures: u64,
}

/// A partition that the shard leads.
#[derive(Debug)]
pub(crate) struct PartitionTransactions {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: i32,
    /// The high watermark minus the last stable offset.
    pub(crate) last_stable_lag: i64,
    /// The producer of the first open transaction, and the timestamp of its last record.
    pub(crate) blocker: Option<(ProducerId, Timestamp)>,
    /// That transaction should have timed out long ago.
    pub(crate) is_late: bool,
}

/// Ordered by age.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct OpenTransaction {
    pub(crate) started: Timestamp,
    pub(crate) transactional_id: Arc<str>,
    pub(crate) producer_id: ProducerId,
}

impl TransactionReport {
    /// Keeps the transaction if it is the topic's oldest.
    pub(crate) fn add_open(&mut self, topic: &Arc<str>, transaction: &OpenTransaction) {
        if self
            .oldest
            .get(topic)
            .is_none_or(|oldest| transaction < oldest)
        {
            self.oldest.insert(topic.clone(), transaction.clone());
        }
    }

    pub(crate) fn merge(&mut self, other: TransactionReport) {
        self.partitions.extend(other.partitions);
        self.producer_ids += other.producer_ids;
        self.transactional_ids += other.transactional_ids;
        self.open += other.open;
        for (topic, transaction) in &other.oldest {
            self.add_open(topic, transaction);
        }
        self.pending_markers += other.pending_markers;
        self.verification_failures += other.verification_failures;
    }
}
