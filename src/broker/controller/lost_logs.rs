//! Keeps a replica that has lost its log from being elected, which would truncate the other replicas to nothing.
//!
//! Only the broker knows of the loss: directory ids change when intact logs move to a new disk, and stay when a log is
//! deleted. So a starting broker assigns such a replica to [`NO_LOG_DIRECTORY`] before it creates an empty log.

use super::{Draft, Record};
use crate::metadata::Partition;
use crate::types::{NodeId, PartitionIndex, TopicId, Uuid};
use crate::wire::PartitionChangeRecord;

/// Reports a lost log in AssignReplicasToDirs. Other controllers take it for an offline directory until the broker
/// assigns the new log.
pub(crate) const NO_LOG_DIRECTORY: Uuid = Uuid(*b"millstream-nolog");

/// Whether a replica outside the ISR could be elected over other replicas.
pub(crate) fn is_fallback_leader(partition: &Partition, node: NodeId) -> bool {
    partition.replicas.len() > 1
        && (partition.elr.contains(&node) || partition.last_known_elr.contains(&node))
}

impl Draft {
    /// Withdraws a replica from elections. If it was the last known leader, the eligible replicas take that place, or
    /// else all others.
    pub(super) fn withdraw_candidate(
        &mut self,
        node: NodeId,
        topic: TopicId,
        index: PartitionIndex,
    ) {
        let found = self.image.partition(topic, index);
        let Some((_, partition)) =
            found.filter(|(_, partition)| is_fallback_leader(partition, node))
        else {
            return;
        };
        let others = |nodes: &[NodeId]| -> Vec<i32> {
            nodes
                .iter()
                .filter(|id| **id != node)
                .map(|id| id.0)
                .collect()
        };
        let successors = [
            &partition.last_known_elr,
            &partition.elr,
            &partition.replicas,
        ]
        .into_iter()
        .map(|nodes| others(nodes))
        .find(|nodes| !nodes.is_empty());
        let record = PartitionChangeRecord {
            partition_id: index.0,
            topic_id: topic,
            eligible_leader_replicas: partition
                .elr
                .contains(&node)
                .then(|| others(&partition.elr)),
            last_known_elr: successors.filter(|_| partition.last_known_elr.contains(&node)),
            ..Default::default()
        };
        self.add([Record::PartitionChange(record)]);
    }
}
