//! Keeps a replica that has lost its log from being elected, which would truncate the other replicas to nothing.
//!
//! Only the broker knows of the loss: directory ids change when intact logs move to a new disk, and stay when a log is
//! deleted. So a starting broker assigns such a replica to [`NO_LOG_DIRECTORY`] before it creates an empty log. That
//! assignment stays until the partition has a leader, so that the replica is the last choice of every election.
//!
//! Where logs cannot be compared (`log_election`), other replicas also take its place as the last known leader.

use super::{Draft, Record};
use crate::metadata::{
    NO_LEADER, NO_LOG_DIRECTORY, Partition, assign_directories, elects_by_logs, versions,
};
use crate::types::{NodeId, PartitionId, PartitionIndex, TopicId};
use crate::wire::PartitionChangeRecord;

/// Whether a replica could be elected over others before it has caught up with a leader.
pub fn may_become_candidate(partition: &Partition, node: NodeId) -> bool {
    partition.replicas.len() > 1
        && partition.replicas.contains(&node)
        && (partition.leader == NO_LEADER || partition.elr.contains(&node))
}

impl Draft {
    /// Withdraws a replica that has lost its log from elections.
    pub(super) fn withdraw_candidate(
        &mut self,
        node: NodeId,
        topic: TopicId,
        index: PartitionIndex,
    ) {
        let found = self.image.partition(topic, index);
        let Some((_, partition)) =
            found.filter(|(_, partition)| may_become_candidate(partition, node))
        else {
            return;
        };
        let is_offline = partition.leader == NO_LEADER;
        if elects_by_logs(&self.image, partition) {
            self.revoke_eligibility(node, PartitionId { topic, index });
            return self.mark_lost_log(node, topic, index, is_offline);
        }
        let without = |nodes: &[NodeId]| nodes.contains(&node).then(|| others(nodes, node));
        // Without the ELR feature, an offline partition's last leader stays in the ISR.
        let was_last_leader =
            partition.last_known_elr.contains(&node) || is_offline && partition.isr == [node];
        let has_elr_fields = self.image.metadata_version() >= versions::ELR;
        let are_all_lost = partition
            .replicas
            .iter()
            .all(|id| *id == node || partition.has_lost_log(*id));
        let isr = if is_offline && are_all_lost && !has_elr_fields {
            // Only the ISR can name a candidate, and there is no record left to lose.
            Some(vec![node.0])
        } else {
            without(&partition.isr).filter(|_| is_offline)
        };
        let unchanged = PartitionChangeRecord {
            partition_id: index.0,
            topic_id: topic,
            ..Default::default()
        };
        let record = PartitionChangeRecord {
            isr,
            eligible_leader_replicas: without(&partition.elr),
            last_known_elr: (was_last_leader && has_elr_fields)
                .then(|| successors(partition, node)),
            ..unchanged.clone()
        };
        self.add((record != unchanged).then_some(Record::PartitionChange(record)));
        self.mark_lost_log(node, topic, index, is_offline);
    }

    fn mark_lost_log(
        &mut self,
        node: NodeId,
        topic: TopicId,
        index: PartitionIndex,
        is_offline: bool,
    ) {
        if is_offline {
            self.add(assign_directories(
                &self.image,
                node,
                &[(topic, index, NO_LOG_DIRECTORY)],
            ));
        }
    }
}

/// The replicas that take the place of a last known leader: those of the first kind that exists, most complete first.
fn successors(partition: &Partition, node: NodeId) -> Vec<i32> {
    let mut with_log = partition.replicas.clone();
    with_log.retain(|id| !partition.has_lost_log(*id));
    let mut original = with_log.clone();
    original.retain(|id| !partition.adding.contains(id));
    [
        &partition.last_known_elr,
        &partition.elr,
        &original,
        &with_log,
        &partition.replicas,
    ]
    .into_iter()
    .map(|nodes| others(nodes, node))
    .find(|nodes| !nodes.is_empty())
    .unwrap_or_default()
}

fn others(nodes: &[NodeId], node: NodeId) -> Vec<i32> {
    nodes
        .iter()
        .filter(|id| **id != node)
        .map(|id| id.0)
        .collect()
}
