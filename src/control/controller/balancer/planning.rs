//! Turns an image and the brokers' reports into the planner's input, and its plan into moves. This takes time in proportion to
//! the number of partitions, so it runs as a job, on copies that share their memory with the controller's.

use super::loads::{BrokerLoad, ReplicaSize, Reporting};
use super::planner::{self, Goal, Mobility, Obstacle, Options, Role};
use super::survey::{Member, State, Survey};
use crate::config::BalancerConfig;
use crate::controller::reassign::is_moving;
use crate::controller::support::is_tiered;
use crate::metadata::{Image, NO_LEADER, Partition, PartitionChange, Topic};
use crate::random::Random;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{NodeId, PartitionId, PartitionIndex};
use millstream_client::internal::BrokerShare;
use std::collections::VecDeque;
use std::fmt;

pub(super) const NO_LEADER_REASON: &str = "the partition has no leader to copy from";

/// Since when this controller has seen each replica offline on an active broker, in microseconds.
pub(super) type OfflineReplicas = SortedMap<(PartitionId, NodeId), u64>;

/// All that a plan is made from.
pub struct PlanRequest {
    /// The time of the request in microseconds, which tells its plans from those of earlier ones.
    pub(super) requested_us: u64,
    pub(super) image: Image,
    pub(super) config: BalancerConfig,
    pub(super) survey: Survey,
    /// Of each member: its load, and the bytes of the replicas that it has lost lately.
    pub(super) loads: Vec<(BrokerLoad, u64)>,
    /// The partitions whose reassignments are the balancer's.
    pub(super) running: SortedSet<PartitionId>,
    /// As of the previous plan.
    pub(super) offline: OfflineReplicas,
    pub(super) is_evening: bool,
    pub(super) evens_traffic: bool,
    pub(super) wants_preview: bool,
}

pub struct Plans {
    pub(super) requested_us: u64,
    pub(super) plan: Plan,
    /// What a disabled balancer would do if it were enabled.
    pub(super) preview: Option<Plan>,
    pub(super) offline: OfflineReplicas,
}

#[derive(Default)]
pub(super) struct Plan {
    /// The moves that copy replicas, the most urgent first.
    pub(super) copies: VecDeque<PlannedMove>,
    pub(super) reorders: VecDeque<PlannedMove>,
    pub(super) waiting: Vec<(PlannedMove, &'static str)>,
    /// Of each member, before and after.
    pub(super) shares: Vec<(BrokerShare, BrokerShare)>,
    pub(super) overfull: Vec<NodeId>,
    pub(super) filled_by_other_files: Vec<NodeId>,
    pub(super) too_full_for_share: Vec<NodeId>,
    /// Nothing was running or left to do when it was made.
    pub(super) is_final: bool,
}

pub(super) struct PlannedMove {
    pub(super) partition: PartitionId,
    /// The move is void if the partition has other replicas by then.
    pub(super) from: Vec<NodeId>,
    pub(super) to: Vec<NodeId>,
    /// The source and the target of the first copy. Later plans make the others.
    pub(super) first_copy: Option<(NodeId, NodeId)>,
    pub(super) copies: u64,
    pub(super) goal: Goal,
    /// The size of one replica.
    pub(super) bytes: u64,
}

impl fmt::Debug for PlanRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PlanRequest({})", self.requested_us)
    }
}

impl fmt::Debug for Plans {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Plans({})", self.requested_us)
    }
}

/// The planner's input, with the image's partitions in the same order.
struct Model<'a> {
    brokers: Vec<planner::Broker>,
    partitions: Vec<planner::Partition>,
    sources: Vec<(&'a Topic, PartitionIndex, &'a Partition)>,
    offline: OfflineReplicas,
}

impl PlanRequest {
    pub fn run(self) -> Plans {
        let (mut model, is_enabled) = (self.model(), self.config.is_enabled);
        let wants_preview = self.wants_preview && !is_enabled;
        Plans {
            requested_us: self.requested_us,
            plan: self.plan(&mut model, is_enabled, self.evens_traffic),
            preview: wants_preview.then(|| self.plan(&mut model, true, true)),
            offline: model.offline,
        }
    }

    fn index(&self, id: NodeId) -> usize {
        let index = self.survey.index(id);
        index.expect("the survey has every broker with a replica")
    }

    /// Running reassignments count as complete.
    fn model(&self) -> Model<'_> {
        let mut racks: SortedMap<Option<&str>, usize> = SortedMap::new();
        let members = self.survey.members.iter().zip(&self.loads);
        let brokers = members.map(|(member, (load, released_bytes))| {
            let next = racks.len();
            planner::Broker {
                rack: *racks.entry(member.rack.as_deref()).or_insert(next),
                role: Role::Unavailable,
                replicas_max: member.replicas_max * usize::from(load.disk_bytes > 0),
                lacks_store: member.lacks_store,
                disk_bytes: load.disk_bytes,
                used_bytes: load.disk_bytes - load.free_bytes,
                releasing_bytes: *released_bytes,
            }
        });
        let mut model = Model {
            brokers: brokers.collect(),
            partitions: Vec::with_capacity(self.image.partition_count()),
            sources: Vec::with_capacity(self.image.partition_count()),
            offline: OfflineReplicas::new(),
        };
        for topic in self.image.topics() {
            let is_excluded = self.config.excludes(&topic.name);
            let is_tiered = is_tiered(&self.image, &topic.name);
            for (index, partition) in &topic.partitions {
                self.add_partition(
                    &mut model,
                    (&**topic, *index, partition),
                    is_excluded,
                    is_tiered,
                );
            }
        }
        model
    }

    fn add_partition<'a>(
        &self,
        model: &mut Model<'a>,
        source: (&'a Topic, PartitionIndex, &'a Partition),
        is_excluded: bool,
        is_tiered: bool,
    ) {
        let (topic, index, partition) = source;
        let id = PartitionId {
            topic: topic.id,
            index,
        };
        let size_on = |node: &NodeId| {
            let (load, _) = &self.loads[self.index(*node)];
            load.replica(id).unwrap_or_default()
        };
        let sizes = partition.replicas.iter().map(size_on);
        let size = sizes.fold(ReplicaSize::default(), ReplicaSize::merge);
        for node in &partition.adding {
            model.brokers[self.index(*node)].used_bytes += size.bytes - size_on(node).bytes;
        }
        for node in &partition.removing {
            model.brokers[self.index(*node)].releasing_bytes += size.bytes;
        }
        let staying = (partition.replicas.iter()).filter(|it| !partition.removing.contains(it));
        let replicas: Vec<usize> = staying.map(|node| self.index(*node)).collect();
        if replicas.is_empty() {
            return;
        }
        let is_healthy =
            partition.leader != NO_LEADER && partition.isr.len() == partition.replicas.len();
        let topic_hash = u128::from_be_bytes(topic.id.0) as u64;
        let failed = match is_healthy {
            true => Vec::new(),
            false => self.failed_replicas(&mut model.offline, id, partition),
        };
        model.sources.push(source);
        model.partitions.push(planner::Partition {
            replicas,
            failed,
            bytes: size.bytes,
            bytes_per_second: size.bytes_per_second,
            mobility: match is_moving(partition) {
                true => Mobility::Fixed,
                false if is_excluded || !is_healthy => Mobility::Excluded,
                false => Mobility::Free,
            },
            is_tiered,
            rank: Random::new(topic_hash ^ index.0 as u64).draw(),
        });
    }

    /// Notes a partition's offline replicas on active brokers. Returns the brokers of those that are due for a rebuild.
    fn failed_replicas(
        &self,
        offline: &mut OfflineReplicas,
        id: PartitionId,
        partition: &Partition,
    ) -> Vec<usize> {
        let mut failed = Vec::new();
        for (node, directory) in partition.replicas.iter().zip(&partition.directories) {
            let broker = self.image.broker(*node).filter(|it| it.is_active());
            if broker.is_none_or(|it| it.may_serve_from(*directory)) || partition.isr.contains(node)
            {
                continue;
            }
            let since_us = self
                .offline
                .get(&(id, *node))
                .copied()
                .unwrap_or(self.requested_us);
            offline.insert((id, *node), since_us);
            let is_due = |timeout_ms: u64| (self.requested_us - since_us) / 1000 >= timeout_ms;
            if self.config.rebuild_timeout_ms.is_some_and(is_due) && !self.survey.is_outage {
                failed.push(self.index(*node));
            }
        }
        failed
    }

    fn plan(&self, model: &mut Model<'_>, is_enabled: bool, evens_traffic: bool) -> Plan {
        for (broker, member) in model.brokers.iter_mut().zip(&self.survey.members) {
            broker.role = match member.state {
                State::Active => Role::Active,
                State::Decommissioning => Role::Draining(Goal::Decommission),
                State::Lost if is_enabled => Role::Draining(Goal::Rebuild),
                State::Lost | State::Away | State::Maintenance => Role::Unavailable,
            };
        }
        let options = Options {
            repairs: is_enabled,
            evens: is_enabled && self.survey.pause.is_none(),
            evens_traffic,
            is_evening: self.is_evening,
            disk_limit: self.config.disk_limit,
        };
        let planned = planner::plan(&model.brokers, &model.partitions, options);
        let node = |broker: &usize| self.survey.members[*broker].id;
        let unplanned = |index: usize, goal: Goal| {
            let (topic, partition_index, partition) = model.sources[index];
            PlannedMove {
                partition: PartitionId {
                    topic: topic.id,
                    index: partition_index,
                },
                from: partition.replicas.clone(),
                to: Vec::new(),
                first_copy: None,
                copies: 0,
                goal,
                bytes: model.partitions[index].bytes,
            }
        };
        let mut plan = Plan {
            shares: self.shares(model, &planned.moves),
            overfull: planned.overfull.iter().map(node).collect(),
            filled_by_other_files: planned.filled_by_other_files.iter().map(node).collect(),
            too_full_for_share: planned.too_full_for_share.iter().map(node).collect(),
            is_final: planned.moves.is_empty() && self.running.is_empty(),
            ..Plan::default()
        };
        for change in &planned.moves {
            let first_copy = change
                .steps
                .first()
                .map(|it| (node(&it.from), node(&it.to)));
            let planned = PlannedMove {
                to: change.replicas.iter().map(node).collect(),
                first_copy,
                copies: change.steps.len() as u64,
                ..unplanned(change.partition, change.goal())
            };
            match first_copy.map(|(_, to)| self.hindrance(model.sources[change.partition], to)) {
                None => plan.reorders.push_back(planned),
                Some(None) => plan.copies.push_back(planned),
                Some(Some(reason)) => plan.waiting.push((planned, reason)),
            }
        }
        for &(index, goal, obstacle) in &planned.blocked {
            let blocked = unplanned(index, goal);
            if !self.running.contains(&blocked.partition) {
                let reason = self.describe(obstacle, &blocked.from);
                plan.waiting.push((blocked, reason));
            }
        }
        plan
    }

    /// Why a partition with these replicas has no target.
    fn describe(&self, obstacle: Obstacle, replicas: &[NodeId]) -> &'static str {
        let is_withheld =
            |it: &Member| it.state == State::Maintenance && !replicas.contains(&it.id);
        match obstacle {
            Obstacle::TooFewBrokers if self.survey.members.iter().any(is_withheld) => {
                "a broker that could take it is in maintenance: end that with `millstream cluster maintenance disable`"
            }
            Obstacle::TooFewBrokers => {
                "every available broker has a replica of it: add or start a broker, or lower the replication factor"
            }
            Obstacle::NoRoom => {
                "no broker can take it: the others are full, failing, cordoned, out of file descriptors, lack its tiered storage, or do not report their load"
            }
            Obstacle::Fixed => "an operator's reassignment of it is in progress",
        }
    }

    /// Why a copy to that broker cannot start.
    fn hindrance(
        &self,
        (topic, index, partition): (&Topic, PartitionIndex, &Partition),
        to: NodeId,
    ) -> Option<&'static str> {
        let Some(leader) = self.survey.member(partition.leader) else {
            return Some(NO_LEADER_REASON);
        };
        if leader.reporting != Reporting::Silent {
            return None;
        }
        let mut change = PartitionChange::new(&self.image, topic, index, partition);
        change.replicas.push(to);
        (change.in_sync_min() > partition.replicas.len()).then_some(
            "its leader would reject acks=all during the copy: lower the topic's min.insync.replicas to its \
             replication factor",
        )
    }

    fn shares(
        &self,
        model: &Model<'_>,
        moves: &[planner::Move],
    ) -> Vec<(BrokerShare, BrokerShare)> {
        let mut planned = vec![None; model.partitions.len()];
        for change in moves {
            planned[change.partition] = Some(&change.replicas);
        }
        let mut shares = vec![<(BrokerShare, BrokerShare)>::default(); model.brokers.len()];
        let each = model.partitions.iter().zip(&model.sources).zip(planned);
        for ((modelled, (.., partition)), planned) in each {
            let count = |share: &mut BrokerShare, leads: bool| {
                share.replicas += 1;
                share.bytes += modelled.bytes;
                share.leaders += u64::from(leads);
                share.bytes_per_second += u64::from(leads) * modelled.bytes_per_second;
            };
            for node in (partition.replicas.iter()).filter(|it| !partition.adding.contains(it)) {
                count(&mut shares[self.index(*node)].0, *node == partition.leader);
            }
            let replicas = planned.unwrap_or(&modelled.replicas);
            let leader = match planned.is_some() || is_moving(partition) {
                true => Some(replicas[0]),
                false => self.survey.index(partition.leader),
            };
            for broker in replicas {
                count(&mut shares[*broker].1, Some(*broker) == leader);
            }
        }
        shares
    }
}
