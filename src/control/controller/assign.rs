//! What brokers are given, or say that they have: blocks of producer ids, and the log directories of their
//! replicas.

use super::{Answer, Cluster, Draft, Rules, refused};
use crate::metadata::{
    BrokerEvent, Election, LOST_DIRECTORY, NO_LEADER, NO_LOG_DIRECTORY, PartitionChange, Refusal,
    STEP_ASIDE_DIRECTORY, Successors, allocate_producer_ids_from, assign_directories,
    elects_by_logs, versions,
};
use crate::mutation::bug::Bug;
use crate::sorted::SortedSet;
use crate::types::{NodeId, PartitionIndex, ProducerId, TopicId, Uuid};
use crate::wire::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, AssignReplicasToDirsRequest,
    AssignReplicasToDirsResponse, AssignedDirectoryResult, AssignedPartitionResult,
    AssignedTopicResult, ErrorCode,
};

impl Cluster<'_> {
    /// Gives a broker the next block of producer ids.
    pub fn allocate_producer_ids(
        &self,
        request: &AllocateProducerIdsRequest,
    ) -> Answer<AllocateProducerIdsResponse> {
        self.allocate_producer_ids_from(request, ProducerId(0))
    }

    /// The same, but none below `lowest`.
    pub(super) fn allocate_producer_ids_from(
        &self,
        request: &AllocateProducerIdsRequest,
        lowest: ProducerId,
    ) -> Answer<AllocateProducerIdsResponse> {
        let id = NodeId(request.broker_id);
        if let Err(why) = self.check_broker_epoch(id, request.broker_epoch) {
            return refused(why);
        }
        let Some((records, block)) = allocate_producer_ids_from(self.image, id, lowest) else {
            return refused(Refusal::new(
                ErrorCode::UNKNOWN_SERVER_ERROR,
                "Exhausted all producerIds as the next block's end producerId has exceeded the int64 \
                 type limit",
            ));
        };
        Answer {
            records,
            outcome: Ok(AllocateProducerIdsResponse {
                producer_id_start: block.start.0,
                producer_id_len: (block.end.0 - block.start.0) as i32,
                ..Default::default()
            }),
        }
    }

    /// Notes where a broker's replicas lie. What lies in a directory that is not online is given up.
    pub fn assign_replicas(
        &self,
        request: &AssignReplicasToDirsRequest,
    ) -> Answer<AssignReplicasToDirsResponse> {
        let id = NodeId(request.broker_id);
        if self.image.metadata_version() < versions::DIRECTORIES {
            return refused(Refusal::new(
                ErrorCode::UNSUPPORTED_VERSION,
                "Directory assignment is not supported yet.",
            ));
        }
        if let Err(why) = self.check_broker_epoch(id, request.broker_epoch) {
            return refused(why);
        }
        let mut draft = Draft::new(self.image);
        let (mut offline, mut successors) = (SortedSet::new(), Successors::default());
        let directories = request.directories.iter().map(|directory| {
            let broker = self.image.broker(id).expect("its epoch is known");
            // No replica is ever assigned to that one, and a broker repeats its request with every image.
            if directory.id != STEP_ASIDE_DIRECTORY && !broker.has_online(directory.id) {
                offline.insert(directory.id);
            }
            let topics = directory.topics.iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|it| {
                    let index = PartitionIndex(it.partition_index);
                    let result = draft.assign(
                        self.rules,
                        id,
                        topic.topic_id,
                        index,
                        directory.id,
                        &mut successors,
                    );
                    AssignedPartitionResult {
                        partition_index: index.0,
                        error_code: result.err().unwrap_or(ErrorCode::NONE),
                    }
                });
                AssignedTopicResult {
                    topic_id: topic.topic_id,
                    partitions: partitions.collect(),
                }
            });
            AssignedDirectoryResult {
                id: directory.id,
                topics: topics.collect(),
            }
        });
        let directories = directories.collect();
        if !offline.is_empty() {
            let offline: Vec<Uuid> = offline.iter().copied().collect();
            draft.leave_directories(self.rules, id, &offline);
        }
        draft.decide(Ok(AssignReplicasToDirsResponse {
            directories,
            ..Default::default()
        }))
    }
}

impl Draft {
    /// UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER.
    fn assign(
        &mut self,
        rules: &Rules,
        id: NodeId,
        topic: TopicId,
        index: PartitionIndex,
        directory: Uuid,
        successors: &mut Successors,
    ) -> Result<(), ErrorCode> {
        let known = self.image.topic_by_id(topic);
        let partitions = &known.ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?.partitions;
        let partition = partitions.get(&index);
        let partition = partition.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        if !partition.replicas.contains(&id) {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        let has_leader = partition.leader != NO_LEADER;
        let keeps_mark = partition.is_uncompared(id)
            && elects_by_logs(&self.image, partition)
            && !known.is_some_and(|known| self.cluster(rules).is_unclean(known));
        if keeps_mark && directory != NO_LOG_DIRECTORY {
            return Ok(());
        }
        if directory == STEP_ASIDE_DIRECTORY {
            self.step_aside(id, topic, index, successors);
        } else if directory == NO_LOG_DIRECTORY {
            self.withdraw_candidate(id, topic, index);
        } else if has_leader || !partition.has_lost_log(id) || directory == LOST_DIRECTORY {
            self.add(assign_directories(
                &self.image,
                id,
                &[(topic, index, directory)],
            ));
        }
        if !has_leader && let Some((known, partition)) = self.image.partition(topic, index) {
            // The replica may be the one that it has waited for.
            let mut change = PartitionChange::new(&self.image, known, index, partition);
            if self.cluster(rules).is_unclean(known) {
                change.election = Election::Unclean;
            }
            let record = change.record();
            self.add(record);
        }
        Ok(())
    }

    /// Takes a sick replica offline, unless its partition needs it: `min.insync.replicas` and half of the running replicas
    /// stay in sync. Only the controller can tell, because several replicas may fall sick at once.
    fn step_aside(
        &mut self,
        id: NodeId,
        topic: TopicId,
        index: PartitionIndex,
        successors: &mut Successors,
    ) {
        let Some((known, partition)) = self.image.partition(topic, index) else {
            return;
        };
        let change = PartitionChange::new(&self.image, known, index, partition)
            .after(BrokerEvent::Leaves(id));
        let staying = change
            .isr
            .iter()
            .filter(|other| change.may_lead(**other))
            .count();
        if Bug::SickReplicaStays.is_planted()
            || staying < change.in_sync_min()
            || 2 * staying < self.image.running_replicas(partition)
        {
            return;
        }
        let record = change.record_spread(successors, |_| true);
        self.add(record);
        self.add(assign_directories(
            &self.image,
            id,
            &[(topic, index, LOST_DIRECTORY)],
        ));
    }
}
