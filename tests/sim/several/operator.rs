//! The operator's admin requests: reassignments and their cancellation, moves between log directories, preferred and
//! unclean elections, changes of `min.insync.replicas` and of the ELR feature. Like a person, the operator meddles most
//! with partitions that are in trouble. Any request may be refused; the cluster has to keep its promises all the same,
//! and to heal.

use super::balancer::DECOMMISSION;
use super::brokers::{Brokers, Heard, Question};
use super::cluster::LOG_DIRS;
use super::ledger::{Ledger, Phase};
use super::plan::{Plan, Theme};
use super::replicas::partitions;
use super::{REPLICAS_MAX, TOPIC};
use crate::conversation::Answer;
use crate::network::Told;
use crate::random::Random;
use crate::world::{Actor, Stage};
use millstream::metadata::{NO_LEADER, Partition, Resource};
use millstream::wire::*;
use millstream_remote::METADATA_TOPIC;
use std::cell::RefCell;
use std::rc::Rc;

/// How long a broker may take for a request.
const TIMEOUT_US: u64 = 1_000_000;
const UNCLEAN_ELECTION: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const MAINTENANCE: &str = "millstream.maintenance.brokers";

#[derive(Clone, Copy, Debug)]
enum Action {
    Reassign,
    Cancel,
    ElectPreferred,
    ElectUnclean,
    SetMinIsr,
    DisableElr,
    EnableElr,
    MoveLog,
    Decommission,
    Maintenance,
}

/// An action on a topic's partition.
type Request = (Action, (String, i32));

/// See the module.
pub struct Operator {
    actions: Vec<Action>,
    nodes: Vec<i32>,
    /// The replication factor that all reassignments keep, if they do.
    factor: Option<usize>,
    brokers: Brokers<Request>,
    ledger: Rc<RefCell<Ledger>>,
}

impl Operator {
    /// An operator with the habits of the plan's themes.
    pub fn new(plan: &Plan, ledger: Rc<RefCell<Ledger>>) -> Operator {
        let mut actions = vec![Action::ElectPreferred];
        if plan.has(Theme::Reassignments) {
            actions.extend([Action::Reassign, Action::Cancel].repeat(4));
            actions.push(Action::SetMinIsr);
        }
        if plan.has(Theme::StaleMetadata) {
            actions.extend([Action::SetMinIsr; 4]);
        }
        if plan.has(Theme::UncleanElections) {
            actions.extend([Action::ElectUnclean; 3]);
        }
        if plan.toggles_elr {
            actions.extend([Action::DisableElr, Action::DisableElr, Action::EnableElr]);
        }
        if plan.moves_logs {
            actions.extend(vec![Action::MoveLog; actions.len()]);
        }
        if plan.has_balancer {
            actions.extend(vec![Action::Decommission; actions.len().div_ceil(2)]);
        }
        Operator {
            actions,
            nodes: plan
                .brokers
                .clone()
                .map(|machine| plan.node(machine).0)
                .collect(),
            factor: None,
            brokers: Brokers::new("operator", plan, TOPIC),
            ledger,
        }
    }

    /// One that only moves leaders and replicas, and keeps the replication factor.
    pub fn of_leaders(plan: &Plan, ledger: Rc<RefCell<Ledger>>) -> Operator {
        use Action::*;
        Operator {
            actions: vec![
                Reassign,
                Reassign,
                Cancel,
                ElectPreferred,
                ElectPreferred,
                Maintenance,
            ],
            factor: Some(plan.replicas as usize),
            ..Operator::new(plan, ledger)
        }
    }

    fn choose(&self, random: &mut Random) -> Option<Request> {
        let action = *random.pick(&self.actions);
        let is_routine = random.one_in(6);
        let ledger = self.ledger.borrow();
        let has_elr = ledger.image.keeps_elr();
        let is_tempting = |partition: &Partition| {
            let is_offline = partition.leader == NO_LEADER;
            let is_moving = !partition.adding.is_empty();
            match action {
                Action::Reassign => {
                    is_routine || !is_moving && partition.isr.len() < partition.replicas.len()
                }
                Action::Cancel => is_moving && (is_routine || is_offline),
                Action::ElectPreferred | Action::Maintenance => is_routine,
                // With a mark, the topics of three replicas could not be created on three brokers.
                Action::Decommission => is_routine && self.nodes.len() > REPLICAS_MAX as usize,
                Action::ElectUnclean => is_offline,
                Action::MoveLog => true,
                Action::SetMinIsr => is_routine || partition.isr.len() < 2,
                Action::DisableElr => has_elr && (is_routine || !partition.elr.is_empty()),
                Action::EnableElr => !has_elr && is_routine && partition.isr.len() < 2,
            }
        };
        let targets: Vec<_> = partitions(&ledger.image)
            .filter(|(topic, _, partition)| *topic != METADATA_TOPIC && is_tempting(partition))
            .collect();
        if targets.is_empty() {
            return None;
        }
        let (topic, (_, index), _) = *random.pick(&targets);
        Some((action, (topic.to_owned(), index)))
    }

    fn send(&mut self, host: i32, (action, target): Request, stage: &mut Stage<'_>) {
        stage.note(format_args!("operator: {action:?} {target:?}"));
        let pending = (TIMEOUT_US, (action, target.clone()));
        match action {
            Action::Reassign if let Some(factor) = self.factor => {
                let mut nodes = self.nodes.clone();
                stage.random.shuffle(&mut nodes);
                nodes.truncate(factor);
                let request = reassignment(target, Some(nodes));
                self.brokers.ask(host, stage, 0, &request, pending);
            }
            Action::Reassign => {
                // The first broker stays up in an outage, and with it every partition that it has.
                let mut nodes = self.nodes[usize::from(stage.random.percent(70))..].to_vec();
                stage.random.shuffle(&mut nodes);
                nodes.truncate(stage.random.between(1, REPLICAS_MAX) as usize);
                let request = reassignment(target, Some(nodes));
                self.brokers.ask(host, stage, 0, &request, pending);
            }
            Action::Cancel => {
                let request = reassignment(target, None);
                self.brokers.ask(host, stage, 0, &request, pending);
            }
            Action::ElectPreferred => {
                let request = ElectLeadersRequest {
                    topic_partitions: None,
                    ..Default::default()
                };
                self.brokers.ask(host, stage, 2, &request, pending);
            }
            Action::ElectUnclean => {
                self.ledger
                    .borrow_mut()
                    .unclean_requests
                    .push(target.clone());
                let request = ElectLeadersRequest {
                    election_type: UNCLEAN_ELECTION,
                    topic_partitions: Some(vec![ElectLeadersTopic {
                        topic: target.0.into(),
                        partitions: vec![target.1],
                    }]),
                    ..Default::default()
                };
                self.brokers.ask(host, stage, 2, &request, pending);
            }
            Action::SetMinIsr => {
                let min_isr = stage.random.pick(&[1, 1, 2, 2, 3]).to_string();
                let request =
                    config_change(Resource::topic(&target.0), "min.insync.replicas", min_isr);
                self.brokers.ask(host, stage, 1, &request, pending);
            }
            Action::Decommission | Action::Maintenance => {
                let node = stage.random.pick(&self.nodes).to_string();
                let marked = if stage.random.one_in(3) {
                    String::new()
                } else {
                    node
                };
                let name = match action {
                    Action::Maintenance => MAINTENANCE,
                    _ => DECOMMISSION,
                };
                let request = config_change(Resource::cluster(), name, marked);
                self.brokers.ask(host, stage, 1, &request, pending);
            }
            Action::MoveLog => {
                let log_dir = *stage.random.pick(&LOG_DIRS);
                let request = log_dir_change(target, log_dir);
                self.brokers.ask(host, stage, 2, &request, pending);
            }
            Action::DisableElr => self.brokers.ask(host, stage, 2, &elr_change(0), pending),
            Action::EnableElr => self.brokers.ask(host, stage, 2, &elr_change(1), pending),
        }
    }

    fn answered(&mut self, answer: &Answer<Question<Request>>) {
        let Question::Own((action, target)) = &answer.asked.what else {
            return;
        };
        let mut ledger = self.ledger.borrow_mut();
        let reassigned = || {
            let body: AlterPartitionReassignmentsResponse<'_> = answer.body();
            body.responses
                .first()
                .map(|topic| topic.partitions[0].error_code)
        };
        let (kind, error) = match action {
            Action::Reassign => ("reassignments", reassigned()),
            Action::Cancel => ("cancelled reassignments", reassigned()),
            Action::ElectPreferred | Action::Decommission | Action::Maintenance => return,
            Action::ElectUnclean => {
                let body: ElectLeadersResponse<'_> = answer.body();
                let topic = body.replica_election_results.first();
                let error = topic.map(|topic| topic.partition_result[0].error_code);
                if error.is_some_and(|error| error != ErrorCode::REQUEST_TIMED_OUT) {
                    let requests = &mut ledger.unclean_requests;
                    let index = requests.iter().position(|request| request == target);
                    requests.remove(index.expect("it was sent"));
                }
                ("requested unclean elections", error)
            }
            Action::SetMinIsr => {
                let body: IncrementalAlterConfigsResponse<'_> = answer.body();
                let error = body.responses.first().map(|resource| resource.error_code);
                ("min.insync.replicas changes", error)
            }
            Action::MoveLog => {
                let body: AlterReplicaLogDirsResponse<'_> = answer.body();
                let topic = body.results.first();
                let error = topic.map(|topic| topic.partitions[0].error_code);
                ("log directory moves", error)
            }
            Action::DisableElr | Action::EnableElr => {
                let body: UpdateFeaturesResponse<'_> = answer.body();
                ("ELR feature changes", Some(body.error_code))
            }
        };
        ledger
            .counts
            .add(kind, u64::from(error == Some(ErrorCode::NONE)));
    }
}

fn reassignment(
    (topic, partition_index): (String, i32),
    replicas: Option<Vec<i32>>,
) -> AlterPartitionReassignmentsRequest<'static> {
    AlterPartitionReassignmentsRequest {
        topics: vec![ReassignableTopic {
            name: topic.into(),
            partitions: vec![ReassignablePartition {
                partition_index,
                replicas,
            }],
        }],
        ..Default::default()
    }
}

/// Moves the recipient's replica to that log directory.
pub fn log_dir_change(
    (topic, index): (String, i32),
    log_dir: &'static str,
) -> AlterReplicaLogDirsRequest<'static> {
    AlterReplicaLogDirsRequest {
        dirs: vec![AlterReplicaLogDir {
            path: log_dir.into(),
            topics: vec![AlterReplicaLogDirTopic {
                name: topic.into(),
                partitions: vec![index],
            }],
        }],
    }
}

/// A request that sets one property.
pub fn config_change(
    resource: Resource,
    name: &'static str,
    value: String,
) -> IncrementalAlterConfigsRequest<'static> {
    IncrementalAlterConfigsRequest {
        resources: vec![IncrementalAlterConfigsResource {
            resource_type: resource.kind,
            resource_name: resource.name.into(),
            configs: vec![IncrementalAlterConfigsProperty {
                name: name.into(),
                config_operation: 0,
                value: Some(value.into()),
            }],
        }],
        validate_only: false,
    }
}

fn elr_change(level: i16) -> UpdateFeaturesRequest<'static> {
    UpdateFeaturesRequest {
        feature_updates: vec![FeatureUpdate {
            feature: "eligible.leader.replicas.version".into(),
            max_version_level: level,
            upgrade_type: SAFE_DOWNGRADE,
            ..Default::default()
        }],
        ..Default::default()
    }
}

impl Actor for Operator {
    fn told(&mut self, told: Told, stage: &mut Stage<'_>) {
        let all = self
            .brokers
            .told(told, stage, &mut self.ledger.borrow_mut());
        for heard in all {
            if let Heard::Answer(answer) = heard {
                self.answered(&answer);
            }
        }
    }

    fn timer(&mut self, _name: u64, stage: &mut Stage<'_>) {
        if self.ledger.borrow().phase == Phase::Finishing || self.ledger.borrow().is_steady {
            return self.brokers.leave(stage);
        }
        self.brokers.give_late_ones_up(stage);
        if let Some(request) = self.choose(stage.random)
            && let Some(host) = self.brokers.idle(stage)
        {
            self.send(host, request, stage);
        }
        let pause_us = stage.random.magnitude(10_000, 500_000);
        stage.after(pause_us, 0);
    }
}
