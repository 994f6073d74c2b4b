//! What brokers ask of a controller here: to belong to the cluster, to have in-sync sets changed.
//!
//! [`crate::controller`] decides; the records take the way of every other change.

use super::active::{ActiveController, Then};
use super::admin::{AdminAnswer, AdminAsk};
use super::events;
use super::internal_topics::wanted_factors;
use super::{Cluster, Loss, Record, Registration};
use crate::config::BrokerConfig;
use crate::metadata::{Decision, Refusal};
use crate::replica::{ChangeAnswer, IsrChange};
use crate::sorted::SortedMap;
use crate::types::{LeaderEpoch, NodeId, Now, PartitionId, ReturnTo, Uuid};
use crate::wire::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, AlterPartitionChange,
    AlterPartitionRequest, AlterPartitionResponse, AlterPartitionResult, AlterPartitionTopic,
    AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, AssignedDirectory,
    AssignedPartition, AssignedTopic, BrokerHeartbeatRequest, BrokerHeartbeatResponse,
    BrokerRegistrationResponse, ErrorCode, InSyncReplica,
};

/// What a broker asks of its controller.
#[derive(Clone, Debug)]
pub enum BrokerAsk {
    /// To belong to the cluster.
    Register(Box<Registration>),
    /// To go on belonging to it.
    Beat(BrokerHeartbeatRequest),
    /// For other in-sync sets.
    AlterPartitions(AlterPartitionRequest),
    /// To note where replicas lie.
    AssignReplicas(AssignReplicasToDirsRequest),
    /// For producer ids.
    AllocateProducerIds(AllocateProducerIdsRequest),
    /// For another in-sync set of a partition that this broker leads itself.
    #[deprecated = "send `AlterPartitions`"]
    OwnInSyncSet(PartitionId, IsrChange),
    /// To note in which directory a replica of this broker lies.
    #[deprecated = "send `AssignReplicas`"]
    OwnReplica(PartitionId, Uuid),
}

/// What the controller answers.
#[derive(Clone, Debug)]
pub enum BrokerAnswer {
    /// To a registration.
    Registered(BrokerRegistrationResponse),
    /// To a heartbeat.
    Beaten(BrokerHeartbeatResponse),
    /// In-sync sets as they are.
    Altered(AlterPartitionResponse),
    /// Whether replicas are noted.
    Assigned(AssignReplicasToDirsResponse),
    /// Producer ids.
    ProducerIds(AllocateProducerIdsResponse),
    /// The in-sync set of a partition that this broker leads.
    OwnInSyncSet(PartitionId, i32, ChangeAnswer),
}

impl BrokerAsk {
    /// It is refused for that reason.
    #[expect(deprecated, reason = "released requests stay served")]
    pub(super) fn refuse(&self, error: ErrorCode) -> BrokerAnswer {
        let answer = match self {
            BrokerAsk::Register(_) => BrokerAnswer::Registered(Default::default()),
            BrokerAsk::Beat(_) => BrokerAnswer::Beaten(Default::default()),
            BrokerAsk::AlterPartitions(_) => BrokerAnswer::Altered(Default::default()),
            BrokerAsk::AssignReplicas(_) | BrokerAsk::OwnReplica(..) => {
                BrokerAnswer::Assigned(Default::default())
            }
            BrokerAsk::AllocateProducerIds(_) => BrokerAnswer::ProducerIds(Default::default()),
            BrokerAsk::OwnInSyncSet(id, change) => {
                BrokerAnswer::OwnInSyncSet(*id, change.partition_epoch, ChangeAnswer::Lost)
            }
        };
        answer.failed(error)
    }
}

impl BrokerAnswer {
    /// The same answer, had its change not been durable.
    pub(super) fn failed(self, error: ErrorCode) -> BrokerAnswer {
        match self {
            BrokerAnswer::Registered(_) => BrokerAnswer::Registered(BrokerRegistrationResponse {
                error_code: error,
                ..Default::default()
            }),
            BrokerAnswer::Beaten(_) => BrokerAnswer::Beaten(BrokerHeartbeatResponse {
                error_code: error,
                ..Default::default()
            }),
            BrokerAnswer::Altered(_) => BrokerAnswer::Altered(AlterPartitionResponse {
                error_code: error,
                ..Default::default()
            }),
            BrokerAnswer::Assigned(_) => BrokerAnswer::Assigned(AssignReplicasToDirsResponse {
                error_code: error,
                ..Default::default()
            }),
            BrokerAnswer::ProducerIds(_) => {
                BrokerAnswer::ProducerIds(AllocateProducerIdsResponse {
                    error_code: error,
                    ..Default::default()
                })
            }
            BrokerAnswer::OwnInSyncSet(id, epoch, _) => {
                BrokerAnswer::OwnInSyncSet(id, epoch, ChangeAnswer::Refused(error.0))
            }
        }
    }
}

impl ActiveController {
    /// Decides what a broker asks for.
    #[expect(deprecated, reason = "released requests stay served")]
    pub(super) fn decide_for_broker(
        &mut self,
        now: Now,
        config: &BrokerConfig,
        from: ReturnTo,
        ask: &BrokerAsk,
    ) -> (Vec<Record>, Then) {
        let end = self.state.position.end;
        let cluster = Cluster::new(&self.state.image, &self.rules);
        let sessions = &mut self.sessions;
        let (records, answer) = match ask {
            BrokerAsk::Register(asked) => {
                let decision = cluster.register(sessions, now, end, asked);
                let known = cluster.image.broker(asked.broker.id);
                if decision.outcome.is_ok()
                    && known.is_some_and(|it| it.epoch == asked.previous_epoch)
                {
                    self.leader_moves.flapping.on_clean_restart(asked.broker.id);
                }
                settle(ask, decision, |epoch| {
                    BrokerAnswer::Registered(BrokerRegistrationResponse {
                        broker_epoch: epoch,
                        ..Default::default()
                    })
                })
            }
            BrokerAsk::Beat(beat) => {
                let mut decision = self.heartbeat(now, config, beat);
                let cluster = Cluster::new(&self.state.image, &self.rules);
                // A heartbeat that changes nothing unfences nobody.
                if !decision.records.is_empty() {
                    let broker = NodeId(beat.broker_id);
                    for (name, factor) in wanted_factors(config, cluster.image, broker) {
                        decision = cluster.grow_internal_topic(decision, broker, name, factor);
                    }
                }
                settle(ask, decision, BrokerAnswer::Beaten)
            }
            BrokerAsk::AlterPartitions(wanted) => {
                let decision = cluster.alter_partitions_or_resign(sessions, now, wanted);
                settle(ask, decision, BrokerAnswer::Altered)
            }
            BrokerAsk::AssignReplicas(lie) => {
                settle(ask, cluster.assign_replicas(lie), BrokerAnswer::Assigned)
            }
            BrokerAsk::AllocateProducerIds(asked) => {
                let decision = cluster.allocate_producer_ids_from(asked, self.lowest_producer_id);
                settle(ask, decision, BrokerAnswer::ProducerIds)
            }
            BrokerAsk::OwnReplica(id, directory) => {
                let lies = AssignReplicasToDirsRequest {
                    broker_id: self.rules.node.0,
                    broker_epoch: self.broker_epoch(),
                    directories: by_directory([(*id, *directory)]),
                };
                settle(ask, cluster.assign_replicas(&lies), BrokerAnswer::Assigned)
            }
            BrokerAsk::OwnInSyncSet(id, change) => {
                let request = AlterPartitionRequest {
                    broker_id: self.rules.node.0,
                    broker_epoch: self.broker_epoch(),
                    topics: vec![AlterPartitionTopic {
                        topic_id: id.topic,
                        partitions: vec![alteration(*id, change)],
                    }],
                };
                settle(ask, cluster.alter_partitions(&request), |response| {
                    let answer = alteration_answered(*id, &response);
                    BrokerAnswer::OwnInSyncSet(*id, change.partition_epoch, answer)
                })
            }
        };
        let wants_shutdown = matches!(ask, BrokerAsk::Beat(beat) if beat.want_shut_down);
        (self.events).extend(events::of_broker_request(
            now,
            &self.state.image,
            &records,
            wants_shutdown,
        ));
        (records, Then::Answer(from, AdminAnswer::Broker(answer)))
    }

    /// What nobody asks for: brokers that have been silent for too long are fenced, partitions that may take any
    /// replica for a leader get one, first replicas lead again, the balancer takes its turn.
    pub(super) fn decide_by_time(&mut self, now: Now, config: &BrokerConfig) -> Vec<Record> {
        self.sessions.look(now);
        let cluster = Cluster::new(&self.state.image, &self.rules);
        while let Some((id, epoch, loss)) = self.sessions.take_early_failover() {
            let records = cluster.fail_over_early(&mut self.sessions, id, epoch, loss);
            if !records.is_empty() {
                self.leader_moves.flapping.on_failure(id, now);
                self.events.push(events::early_failover(now, id));
                return records;
            }
        }
        if self
            .sessions
            .poll_timeout()
            .is_some_and(|at| at <= now.monotonic_us)
        {
            let ends = self.sessions.ends(now);
            let decision = cluster.fence_silent(&mut self.sessions, now);
            let fenced = ends
                .into_iter()
                .filter(|(id, _)| decision.outcome.contains(id));
            (self.events).extend(fenced.map(|(id, end)| events::session_ended(now, id, end)));
            self.fencing = decision.outcome;
            return decision.records;
        }
        let interval_ms = config.unclean_election_interval_ms();
        let records = self.unclean_elections.decide_due(cluster, now, interval_ms);
        if !records.is_empty() {
            return records;
        }
        let is_prompt = config.returns_leaders_promptly();
        if self.balance_due_us <= now.monotonic_us {
            self.balance_due_us = now.monotonic_us.saturating_add(self.balance_interval_us);
            let skipped = self.sessions.skip_round();
            return (self.leader_moves).decide_periodic(cluster, now, is_prompt, skipped);
        }
        let records = self.leader_moves.decide_due(cluster, now, is_prompt, |id| {
            self.sessions.is_skipped(id) || self.sessions.is_unresponsive(id)
        });
        if !records.is_empty() {
            return records;
        }
        let may_write = self.shortage.has_room();
        let records = (self.balancer).decide_due((cluster, &self.sessions), now, config, may_write);
        (self.leader_moves).elect_after_handover(now, self.balancer.take_unelected());
        records
    }

    /// The broker that had registered with this epoch is lost.
    pub fn on_broker_lost(&mut self, id: NodeId, epoch: i64, loss: Loss) {
        self.sessions.note_loss(id, epoch, loss);
    }

    /// When `ActiveController::decide_by_time` has something to do, microseconds.
    pub fn poll_timeout(&self) -> Option<u64> {
        let look_us = self.sessions.look_timeout();
        self.decision_due_us().into_iter().chain(look_us).min()
    }

    /// Whether [`ActiveController::decide_due`] has more to do than a look at the sessions.
    pub fn has_due_decision(&self, now: Now) -> bool {
        (self.decision_due_us()).is_some_and(|due_us| due_us <= now.monotonic_us)
    }

    /// Whether a request is known to concern no partition, so that its cost does not depend on the cluster's size.
    pub fn is_routine(&self, now: Now, ask: &AdminAsk) -> bool {
        let AdminAsk::Broker(BrokerAsk::Beat(heartbeat)) = ask else {
            return false;
        };
        let id = NodeId(heartbeat.broker_id);
        let has_failed = |directory| heartbeat.offline_log_dirs.contains(directory);
        (self.state.image.broker(id))
            .is_some_and(|broker| broker.is_active() && !broker.log_dirs.iter().any(has_failed))
            && !heartbeat.want_fence
            && !heartbeat.want_shut_down
            && (self.statuses.get(&id)).is_none_or(|(status, _)| status.logs.is_empty())
            && !self.log_elections.needs_pruning(now)
    }

    fn decision_due_us(&self) -> Option<u64> {
        let sessions = self.sessions.poll_timeout();
        sessions
            .into_iter()
            .chain([self.balance_due_us])
            .chain(self.leader_moves.poll_timeout())
            .chain(self.pending_requests.poll_timeout())
            .chain(self.balancer.poll_timeout())
            .chain(self.token_sweep_due_us())
            .chain(self.unclean_elections.poll_timeout())
            .chain(self.sessions.is_early_failover_due().then_some(0))
            .min()
    }
}

/// The records and the answer of a decision.
fn settle<T>(
    ask: &BrokerAsk,
    decision: Decision<Result<T, Refusal>>,
    answer: impl FnOnce(T) -> BrokerAnswer,
) -> (Vec<Record>, BrokerAnswer) {
    match decision.outcome {
        Ok(outcome) => (decision.records, answer(outcome)),
        Err(refusal) if let BrokerAsk::Register(request) = ask => {
            let id = request.broker.id;
            warn!(
                "refused the registration of broker {id}: {:?}",
                refusal.message
            );
            (Vec::new(), ask.refuse(refusal.code))
        }
        Err(refusal) => {
            debug!(
                "a broker is refused: {}: {}",
                refusal.code.name(),
                refusal.message
            );
            (Vec::new(), ask.refuse(refusal.code))
        }
    }
}

/// What a leader wants a partition to become, as AlterPartition has it.
pub fn alteration(id: PartitionId, change: &IsrChange) -> AlterPartitionChange {
    let members = change.isr.iter().map(|member| InSyncReplica {
        broker_id: member.id.0,
        broker_epoch: member.broker_epoch,
    });
    AlterPartitionChange {
        partition_index: id.index.0,
        leader_epoch: change.leader_epoch.0,
        new_isr_with_epochs: members.collect(),
        leader_recovery_state: i8::from(change.recovering),
        partition_epoch: change.partition_epoch,
        ..Default::default()
    }
}

/// What the answer to an AlterPartition says of a partition.
pub fn alteration_answered(id: PartitionId, response: &AlterPartitionResponse) -> ChangeAnswer {
    if response.error_code != ErrorCode::NONE {
        return ChangeAnswer::Refused(response.error_code.0);
    }
    let topics = response.topics.iter();
    let mut partitions = topics
        .filter(|topic| topic.topic_id == id.topic)
        .flat_map(|topic| &topic.partitions);
    alteration_result(partitions.find(|it| it.partition_index == id.index.0))
}

/// The outcome of an ISR change by its entry in the response, if it has one.
pub fn alteration_result(result: Option<&AlterPartitionResult>) -> ChangeAnswer {
    match result {
        None => ChangeAnswer::Lost,
        Some(it) if it.error_code != ErrorCode::NONE => ChangeAnswer::Refused(it.error_code.0),
        Some(it) => ChangeAnswer::Changed {
            leader_epoch: LeaderEpoch(it.leader_epoch),
            partition_epoch: it.partition_epoch,
            isr: it.isr.iter().copied().map(NodeId).collect(),
        },
    }
}

/// Replicas with their directories as AssignReplicasToDirs has them; sorted by partition.
pub fn by_directory(lie: impl IntoIterator<Item = (PartitionId, Uuid)>) -> Vec<AssignedDirectory> {
    let mut directories: SortedMap<Uuid, Vec<AssignedTopic>> = SortedMap::new();
    for (id, directory) in lie {
        let topics = directories.entry(directory).or_default();
        let partition = AssignedPartition {
            partition_index: id.index.0,
        };
        match topics.last_mut() {
            Some(topic) if topic.topic_id == id.topic => topic.partitions.push(partition),
            _ => topics.push(AssignedTopic {
                topic_id: id.topic,
                partitions: vec![partition],
            }),
        }
    }
    let directories = directories.into_iter();
    directories
        .map(|(id, topics)| AssignedDirectory { id, topics })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_model::fixtures::test_partition;

    #[test]
    fn replicas_are_told_by_directory_and_topic() {
        let id = test_partition;
        let (one, other) = (Uuid([8; 16]), Uuid([9; 16]));
        let told = [
            (id(1, 0), one),
            (id(1, 1), other),
            (id(1, 2), one),
            (id(2, 0), one),
        ];
        let all = by_directory(told);
        let found = all.iter().flat_map(|directory| {
            directory.topics.iter().map(|topic| {
                let indexes = topic.partitions.iter().map(|it| it.partition_index);
                (directory.id, topic.topic_id, indexes.collect::<Vec<_>>())
            })
        });
        let expected = [
            (one, Uuid([1; 16]), vec![0, 2]),
            (one, Uuid([2; 16]), vec![0]),
            (other, Uuid([1; 16]), vec![1]),
        ];
        assert_eq!(found.collect::<Vec<_>>(), expected);
    }
}
