//! AlterPartition: a leader asks for another in-sync set. With it a reassignment ends when all new replicas
//! are in sync, which may take the lead away from the broker that asks.
//!
//! Beyond Kafka's rules, a leader that its followers cannot reach resigns by asking for the ISR without itself. It may
//! not if it serves `acks=1`, or if its successor would commit alone.

use super::{Answer, Cluster, Draft, Sessions, refused};
use crate::metadata::announced_acks::AnnouncedAcks;
use crate::metadata::{
    BrokerEvent, Election, LOST_DIRECTORY, Partition, PartitionChange, Successors,
};
use crate::mutation::bug::Bug;
use crate::mutation::{Mutation, planted};
use crate::types::{NodeId, Now, PartitionIndex, TopicId};
use crate::wire::{
    AlterPartitionChange, AlterPartitionRequest, AlterPartitionResponse, AlterPartitionResult,
    AlterPartitionTopicResult, ErrorCode, InSyncReplica, MetadataRecord,
};

/// The leader recovers from an unclean election.
const RECOVERING: i8 = 1;
/// A member whose broker epoch the leader does not know.
const ANY_EPOCH: i64 = -1;

impl Cluster<'_> {
    /// Changes in-sync sets, partition by partition.
    pub fn alter_partitions(
        &self,
        request: &AlterPartitionRequest,
    ) -> Answer<AlterPartitionResponse> {
        self.alter_each(request, |draft, sender, topic, wanted| {
            draft.alter(self, sender, topic, wanted)
        })
    }

    /// Like [`Cluster::alter_partitions`], and accepts resignations.
    pub(crate) fn alter_partitions_or_resign(
        &self,
        sessions: &mut Sessions,
        now: Now,
        request: &AlterPartitionRequest,
    ) -> Answer<AlterPartitionResponse> {
        let mut resignations = Resignations::default();
        self.alter_each(request, |draft, sender, topic, wanted| {
            match draft.resign(sessions, &mut resignations, now, sender, topic, wanted) {
                Some(error) => Err(error),
                None => draft.alter(self, sender, topic, wanted),
            }
        })
    }

    fn alter_each(
        &self,
        request: &AlterPartitionRequest,
        mut alter: impl FnMut(
            &mut Draft,
            NodeId,
            TopicId,
            &AlterPartitionChange,
        ) -> Result<AlterPartitionResult, ErrorCode>,
    ) -> Answer<AlterPartitionResponse> {
        let sender = NodeId(request.broker_id);
        if let Err(why) = self.check_broker_epoch(sender, request.broker_epoch) {
            return refused(why);
        }
        let mut draft = Draft::new(self.image);
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|wanted| {
                let result = alter(&mut draft, sender, topic.topic_id, wanted);
                result.unwrap_or_else(|error_code| AlterPartitionResult {
                    partition_index: wanted.partition_index,
                    error_code,
                    ..Default::default()
                })
            });
            AlterPartitionTopicResult {
                topic_id: topic.topic_id,
                partitions: partitions.collect(),
            }
        });
        let topics = topics.collect();
        draft.decide(Ok(AlterPartitionResponse {
            topics,
            ..Default::default()
        }))
    }

    /// NOT_CONTROLLER, FENCED_LEADER_EPOCH, INVALID_REQUEST, INVALID_UPDATE_VERSION, INELIGIBLE_REPLICA.
    fn check_in_sync(
        &self,
        sender: NodeId,
        partition: &Partition,
        wanted: &AlterPartitionChange,
        members: &[InSyncReplica],
    ) -> Result<(), ErrorCode> {
        let leader_epoch = partition.leader_epoch.0;
        // A broker that knows more has heard it from a newer controller.
        if wanted.leader_epoch > leader_epoch || wanted.partition_epoch > partition.partition_epoch
        {
            return Err(ErrorCode::NOT_CONTROLLER);
        }
        if wanted.leader_epoch < leader_epoch {
            return Err(ErrorCode::FENCED_LEADER_EPOCH);
        }
        if sender != partition.leader {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        let is_outdated = wanted.partition_epoch < partition.partition_epoch;
        if is_outdated && !planted(Mutation::InSyncWithoutEpochs) {
            return Err(ErrorCode::INVALID_UPDATE_VERSION);
        }
        let ids: Vec<NodeId> = members.iter().map(|it| NodeId(it.broker_id)).collect();
        let mut each = ids.iter().enumerate();
        let are_replicas =
            each.all(|(at, id)| partition.replicas.contains(id) && !ids[..at].contains(id));
        let recovers = wanted.leader_recovery_state == RECOVERING;
        let is_possible = are_replicas
            && ids.contains(&sender)
            && matches!(wanted.leader_recovery_state, 0 | RECOVERING)
            // A leader that recovers has nobody who agrees with it yet, and none begins to by itself.
            && !(recovers && (ids.len() > 1 || !partition.recovering));
        if !is_possible {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        // Apache Kafka's leaders add a replica that has stepped aside as soon as it fetches.
        let is_aside = |id: &NodeId| {
            !partition.isr.contains(id) && partition.directory_of(*id) == Some(LOST_DIRECTORY)
        };
        if ids.iter().any(is_aside) || !members.iter().all(|member| self.may_be_in_sync(member)) {
            return Err(ErrorCode::INELIGIBLE_REPLICA);
        }
        Ok(())
    }

    /// Whether a broker may join an in-sync set: not if it is about to stop, nor if it is another process
    /// than the one whose fetches the leader saw, whose disk may have been replaced (KIP-903).
    fn may_be_in_sync(&self, member: &InSyncReplica) -> bool {
        let broker = self.image.broker(NodeId(member.broker_id));
        broker.is_some_and(|it| {
            let is_same = member.broker_epoch == ANY_EPOCH || member.broker_epoch == it.epoch;
            it.is_active() && (is_same || planted(Mutation::InSyncWithoutEpochs))
        })
    }
}

/// What the resignations of one request share. Most requests have none.
#[derive(Default)]
struct Resignations {
    successors: Successors,
    announced: Option<AnnouncedAcks>,
}

impl Draft {
    /// If the change is a current leader's resignation, returns NEW_LEADER_ELECTED, or INELIGIBLE_REPLICA unless every
    /// successor is healthy: followers that hang are silent too, and if no broker reaches another, an election mends nothing.
    fn resign(
        &mut self,
        sessions: &mut Sessions,
        resignations: &mut Resignations,
        now: Now,
        sender: NodeId,
        topic: TopicId,
        wanted: &AlterPartitionChange,
    ) -> Option<ErrorCode> {
        let index = PartitionIndex(wanted.partition_index);
        let (topic, partition) = self.image.partition(topic, index)?;
        let members = &wanted.new_isr_with_epochs;
        let is_member = |id: &NodeId| members.iter().any(|member| member.broker_id == id.0);
        let is_resignation = (
            partition.leader,
            partition.leader_epoch.0,
            partition.partition_epoch,
        ) == (sender, wanted.leader_epoch, wanted.partition_epoch)
            && partition.replicas.len() > 2
            && !members.is_empty()
            && members.len() + 1 == partition.isr.len()
            && partition
                .isr
                .iter()
                .all(|id| is_member(id) != (*id == sender));
        if !is_resignation {
            return None;
        }
        let asked_us = sessions.resigning(sender, now);
        let are_healthy = members.iter().all(|member| {
            sessions.may_succeed(NodeId(member.broker_id), member.broker_epoch, asked_us, now)
        });
        if !are_healthy {
            return Some(ErrorCode::INELIGIBLE_REPLICA);
        }
        let change = PartitionChange::new(&self.image, topic, index, partition);
        let change = change.after(BrokerEvent::Leaves(sender));
        let Resignations {
            successors,
            announced,
        } = resignations;
        let announced = announced.get_or_insert_with(|| AnnouncedAcks::of(&self.image));
        let serves_acks =
            announced.covers(sender, topic.id) && !Bug::ResignedDespiteAcks.is_planted();
        if serves_acks || members.len().max(change.in_sync_min()) < 2 {
            return Some(ErrorCode::INELIGIBLE_REPLICA);
        }
        let record = change.record_spread(successors, |id| !sessions.is_skipped(id));
        let elects = matches!(&record, Some(MetadataRecord::PartitionChange(it)) if it.leader >= 0);
        if !elects {
            return Some(ErrorCode::INELIGIBLE_REPLICA);
        }
        self.add(record);
        sessions.resigned(sender);
        Some(ErrorCode::NEW_LEADER_ELECTED)
    }

    pub(super) fn alter(
        &mut self,
        cluster: &Cluster<'_>,
        sender: NodeId,
        topic: TopicId,
        wanted: &AlterPartitionChange,
    ) -> Result<AlterPartitionResult, ErrorCode> {
        let index = PartitionIndex(wanted.partition_index);
        let Some(known) = self.image.topic_by_id(topic) else {
            return Err(ErrorCode::UNKNOWN_TOPIC_ID);
        };
        let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        let partition = known.partitions.get(&index).ok_or(unknown)?;
        // Version 2 names the members alone.
        let unnamed = wanted.new_isr.iter().map(|id| InSyncReplica {
            broker_id: *id,
            broker_epoch: ANY_EPOCH,
        });
        let members: Vec<InSyncReplica> = match &wanted.new_isr_with_epochs[..] {
            [] => unnamed.collect(),
            members => members.to_vec(),
        };
        let now = self.cluster(cluster.rules);
        now.check_in_sync(sender, partition, wanted, &members)?;
        let mut change = PartitionChange::new(&self.image, known, index, partition);
        change.isr = members.iter().map(|it| NodeId(it.broker_id)).collect();
        change.recovering = wanted.leader_recovery_state == RECOVERING;
        if now.is_unclean(known) {
            change.election = Election::Unclean;
        }
        let record = change.record();
        self.add(record);
        let (_, partition) = self.image.partition(topic, index).ok_or(unknown)?;
        if partition.leader != sender {
            return Err(ErrorCode::NEW_LEADER_ELECTED);
        }
        Ok(AlterPartitionResult {
            partition_index: index.0,
            error_code: ErrorCode::NONE,
            leader_id: partition.leader.0,
            leader_epoch: partition.leader_epoch.0,
            isr: partition.isr.iter().map(|id| id.0).collect(),
            leader_recovery_state: i8::from(partition.recovering),
            partition_epoch: partition.partition_epoch,
        })
    }
}
