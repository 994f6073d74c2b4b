//! AlterPartitionReassignments: partitions move to other brokers (KIP-455).
//!
//! A partition on the move has its old and its new replicas together, the new ones first. When the new ones
//! are in sync, an AlterPartition of the leader ends the move ([`super::in_sync`]), or else the handover of a leader
//! that it removes ([`super::leaders`]). A move that is cancelled drops the replicas that it added; one that is
//! replaced keeps those that both moves want.

use super::support::{check_stores, is_tiered};
use super::{Cluster, Draft, Record, Sessions, pending_requests};
use crate::limits;
use crate::metadata::{
    BrokerEvent, Decision, Election, Partition, PartitionChange, Refusal, Topic, check_replicas,
};
use crate::mutation::{Mutation, planted};
use crate::types::{NodeId, PartitionIndex};
use crate::wire::ErrorCode;
use std::sync::Arc;

/// Where a partition is to go.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reassignment {
    /// The topic's name.
    pub topic: String,
    /// The partition.
    pub index: PartitionIndex,
    /// The brokers that are to hold it, the preferred leader first; nothing calls a move off.
    pub replicas: Option<Vec<NodeId>>,
}

impl Cluster<'_> {
    /// Begins, replaces and calls off moves; one result for each, in their order.
    /// `may_change_factor` allows another number of replicas than before (KIP-860).
    pub fn reassign(
        &self,
        wanted: &[Reassignment],
        may_change_factor: bool,
    ) -> Decision<Vec<Result<(), Refusal>>> {
        let mut draft = Draft::new(self.image);
        let results = wanted.iter().map(|wanted| {
            if draft.records.len() >= limits::METADATA_BATCH_RECORDS_MAX {
                let why = "Unable to perform excessively large batch operation.";
                return Err(Refusal::new(ErrorCode::POLICY_VIOLATION, why));
            }
            draft.reassign(self, wanted, may_change_factor)
        });
        let results = results.collect();
        draft.decide(results)
    }

    /// Completes the records of a reassignment. A sole replica stays eligible after an unclean shutdown, but must not once it
    /// has gained others: a former replica may still have what it has lost.
    pub(super) fn withdraw_restarting(
        &self,
        sessions: &Sessions,
        records: Vec<Record>,
    ) -> Vec<Record> {
        let restarting: Vec<NodeId> = sessions.restarting_uncleanly().collect();
        if restarting.is_empty() {
            return records;
        }
        let mut draft = Draft::new(self.image);
        draft.add(records);
        for node in restarting {
            draft.after(self.rules, BrokerEvent::StoppedUncleanly(node));
        }
        draft.records
    }

    /// The partitions on the move: what ListPartitionReassignments tells of.
    pub fn reassignments(&self) -> impl Iterator<Item = (&Arc<Topic>, PartitionIndex, &Partition)> {
        let partitions = self.image.unsettled_partitions();
        partitions.filter(|(.., partition)| is_moving(partition))
    }
}

impl Draft {
    /// UNKNOWN_TOPIC_OR_PARTITION, NO_REASSIGNMENT_IN_PROGRESS, INVALID_REPLICA_ASSIGNMENT,
    /// INVALID_REPLICATION_FACTOR, and [`pending_requests::awaits_handover`].
    pub(super) fn reassign(
        &mut self,
        cluster: &Cluster<'_>,
        wanted: &Reassignment,
        may_change_factor: bool,
    ) -> Result<(), Refusal> {
        let Reassignment { topic, index, .. } = wanted;
        let unknown = |why: String| Refusal::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, why);
        let known = self.image.topic(topic);
        let known =
            known.ok_or_else(|| unknown(format!("Unable to find a topic named {topic}.")))?;
        let partition = known.partitions.get(index);
        let partition = partition
            .ok_or_else(|| unknown(format!("Unable to find partition {topic}:{index}.")))?;
        let mut change = PartitionChange::new(&self.image, known, *index, partition);
        match &wanted.replicas {
            Some(replicas) => {
                check_replicas(&self.image, replicas)?;
                if is_tiered(&self.image, topic) {
                    let added = replicas
                        .iter()
                        .filter(|id| !partition.replicas.contains(id));
                    let code = ErrorCode::INVALID_REPLICA_ASSIGNMENT;
                    check_stores(&self.image, topic, added.copied(), code)?;
                }
                if !may_change_factor {
                    check_factor(partition, replicas.len())?;
                }
                begin(&mut change, partition, replicas);
            }
            None => {
                if self.cluster(cluster.rules).is_unclean(known) {
                    change.election = Election::Unclean;
                }
                let must_wait =
                    partition.adding.contains(&partition.leader) && change.awaits_handover();
                call_off(&mut change, partition, &wanted.topic, *index)?;
                if must_wait {
                    return Err(pending_requests::awaits_handover(partition.leader));
                }
            }
        }
        let record = change.record();
        self.add(record);
        Ok(())
    }
}

fn begin(change: &mut PartitionChange<'_>, partition: &Partition, target: &[NodeId]) {
    let now = &partition.replicas;
    let leaving = now.iter().filter(|id| !target.contains(id));
    change.removing = leaving.copied().collect();
    // A replica that an earlier move has added, and that is wanted still, has yet to get in sync.
    let is_new = |id: &&NodeId| !now.contains(id) || partition.adding.contains(id);
    change.adding = target.iter().filter(is_new).copied().collect();
    change.replicas = target.iter().chain(&change.removing).copied().collect();
}

fn call_off(
    change: &mut PartitionChange<'_>,
    partition: &Partition,
    topic: &str,
    index: PartitionIndex,
) -> Result<(), Refusal> {
    if !is_moving(partition) {
        let code = ErrorCode::NO_REASSIGNMENT_IN_PROGRESS;
        return Err(Refusal::new(code, code.message()));
    }
    let is_old = |id: &NodeId| !partition.adding.contains(id);
    change.replicas.retain(is_old);
    change.isr.retain(is_old);
    change.removing.clear();
    change.adding.clear();
    let is_unclean = change.isr.is_empty()
        && !(planted(Mutation::CancelDropsEligibleReplica) && partition.isr.is_empty());
    if is_unclean && change.election != Election::Unclean {
        return Err(Refusal::new(
            ErrorCode::INVALID_REPLICA_ASSIGNMENT,
            format!(
                "Unable to revert partition assignment for {topic}:{index} because it would require an \
                 unclean leader election."
            ),
        ));
    }
    Ok(())
}

fn check_factor(partition: &Partition, target: usize) -> Result<(), Refusal> {
    let is_staying = |id: &&NodeId| !partition.removing.contains(id);
    let now = partition.replicas.iter().filter(is_staying).count();
    if now == target {
        return Ok(());
    }
    Err(Refusal::new(
        ErrorCode::INVALID_REPLICATION_FACTOR,
        format!("The replication factor is changed from {now} to {target}"),
    ))
}

pub(super) fn is_moving(partition: &Partition) -> bool {
    !partition.adding.is_empty() || !partition.removing.is_empty()
}
