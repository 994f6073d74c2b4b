//! Keeps a follower from truncating below its high watermark unless an operator has asked.
//!
//! An election by logs does not wait for ever for a replica that is unlikely to have more. It assigns such a replica to
//! [`UNCOMPARED_DIRECTORY`]. If that one returns with committed records that the leader lacks, it keeps its log and stays out
//! of the ISR. The assignment ends when the replica has joined the ISR, or when an operator asks for an unclean election
//! or enables them.

use super::Record;
use crate::metadata::{NO_LEADER, Partition, Topic, UNASSIGNED_DIRECTORY, UNCOMPARED_DIRECTORY};
use crate::types::{NodeId, PartitionIndex, Uuid};
use crate::wire::PartitionChangeRecord;

/// Adds the marks of these replicas to the record of an election, so that no broker learns of the leader without them.
pub(super) fn mark(mut election: Record, partition: &Partition, nodes: &[NodeId]) -> Record {
    if let Record::PartitionChange(change) = &mut election
        && !nodes.is_empty()
    {
        // The election may complete a reassignment.
        let replicas: Vec<NodeId> = match &change.replicas {
            Some(ids) => ids.iter().copied().map(NodeId).collect(),
            None => partition.replicas.clone(),
        };
        let directories = change
            .directories
            .get_or_insert_with(|| partition.directories.clone());
        for (node, directory) in replicas.iter().zip(directories) {
            if nodes.contains(node) {
                *directory = UNCOMPARED_DIRECTORY;
            }
        }
    }
    election
}

/// The record that lets all replicas of a partition with a leader truncate, if any is marked.
pub(super) fn release(
    topic: &Topic,
    index: PartitionIndex,
    partition: &Partition,
) -> Option<Record> {
    let unmarked = |directory: &Uuid| match *directory {
        UNCOMPARED_DIRECTORY => UNASSIGNED_DIRECTORY,
        directory => directory,
    };
    let is_marked = partition.directories.contains(&UNCOMPARED_DIRECTORY);
    (is_marked && partition.leader != NO_LEADER).then(|| {
        Record::PartitionChange(PartitionChangeRecord {
            topic_id: topic.id,
            partition_id: index.0,
            directories: Some(partition.directories.iter().map(unmarked).collect()),
            ..Default::default()
        })
    })
}
