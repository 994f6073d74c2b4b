//! The active controller: turns requests and the passing of time into metadata records.
//!
//! It lives from an election to a resignation, and knows nothing of how records become durable. A single controller
//! (`controller_host::single`) advances its state after each sync; the leader of a quorum (`controller_host::voter`) advances it
//! at once, and so decides on uncommitted state.

use super::admin::{AdminAnswer, AdminAsk, Alteration, MutationBuckets, TopicDeleted, TopicName};
use super::balancer::Balancer;
use super::leaders::LeaderMoves;
use super::log_election::LogElections;
use super::pending_requests::{Pending, PendingRequests, moves_of};
use super::shortage::Shortage;
use super::status::Statuses;
use super::unclean::UncleanElections;
use super::{Cluster, Record, Sessions, events, letter_case, settings};
use crate::config::{self, BrokerConfig};
use crate::metadata::versions::KRAFT_VERSION;
use crate::metadata::{self, Image, Refusal, State, TopicDefaults};
use crate::random::Random;
use crate::sorted::SortedMap;
use crate::types::{LeaderEpoch, NodeId, Now, PartitionIndex, ProducerId, ReturnTo, TopicId};
use crate::wire::{ErrorCode, MetadataRecord};
use crate::{controller, security};
use millstream_client::internal::{BalancerStatus, Event};
use std::collections::VecDeque;
use std::sync::Arc;

pub struct ActiveController {
    pub rules: controller::Rules,
    pub sessions: Sessions,
    /// What the next decision is made on.
    pub state: State,
    /// When preferred leaders are next elected, in microseconds.
    pub(super) balance_due_us: u64,
    pub(super) balance_interval_us: u64,
    pub(super) leader_moves: LeaderMoves,
    pub(super) pending_requests: PendingRequests,
    pub balancer: Balancer,
    /// When expired delegation tokens are next removed, in microseconds.
    token_sweep_us: u64,
    pub(super) unclean_elections: UncleanElections,
    random: Random,
    /// Brokers with an expired session whose fence is being appended.
    pub fencing: Vec<NodeId>,
    /// The events of the decision whose records are not yet appended.
    pub(super) events: Vec<Event>,
    pub(super) mutation_buckets: MutationBuckets,
    /// The other members of its quorum.
    pub other_controllers: Vec<NodeId>,
    pub shortage: Shortage,
    pub(super) statuses: Statuses,
    pub(super) log_elections: LogElections,
    /// Inherited metadata may come from a backup, and lack blocks that were issued. A producer with a reissued id would
    /// have its first batches dropped as duplicates.
    pub(super) lowest_producer_id: ProducerId,
}

impl ActiveController {
    pub fn new(
        rules: controller::Rules,
        state: State,
        sessions: Sessions,
        balance_interval_ms: Option<u64>,
        seed: u64,
        now: Now,
    ) -> ActiveController {
        let balance_interval_us = balance_interval_ms.map_or(u64::MAX, |ms| ms * 1000);
        let lowest_producer_id = match state.image.brokers().next() {
            Some(_) => metadata::producer_id_by_clock(now.wall),
            None => ProducerId(0),
        };
        ActiveController {
            lowest_producer_id,
            log_elections: LogElections::new(&state.image, now),
            rules,
            sessions,
            state,
            balance_due_us: now.monotonic_us.saturating_add(balance_interval_us),
            balance_interval_us,
            leader_moves: LeaderMoves::new(now),
            pending_requests: PendingRequests::default(),
            balancer: Balancer::new(),
            token_sweep_us: 0,
            unclean_elections: UncleanElections::new(now),
            random: Random::new(seed),
            fencing: Vec::new(),
            events: Vec::new(),
            mutation_buckets: MutationBuckets::default(),
            other_controllers: Vec::new(),
            shortage: Shortage::default(),
            statuses: Statuses::new(),
        }
    }

    /// The records that are due without a request.
    pub fn decide_due(&mut self, now: Now, config: &BrokerConfig) -> Vec<Record> {
        let mut records = self.decide_by_time(now, config);
        records.extend(self.sweep_tokens(now, config));
        records
    }

    /// A request that waits for a handover has [`Then::Nothing`], and its response from [`ActiveController::decide_pending`].
    pub fn decide_within_limits(
        &mut self,
        now: Now,
        config: &Arc<BrokerConfig>,
        from: ReturnTo,
        ask: AdminAsk,
    ) -> (Vec<Record>, Then) {
        let is_from_client = !matches!(ask, AdminAsk::Broker(_));
        let moves = moves_of(&ask);
        let (records, then) = self.decide(now, config, from, ask);
        // Replicas that their brokers could not open or serve are refused, and so is what can wait for a full disk.
        let mut checked = self.cluster().check_capacity(&records);
        checked = checked.and_then(|()| self.cluster().check_support(&records));
        if is_from_client {
            checked = checked.and_then(|()| self.shortage.admit(now, &self.state, &records));
        }
        match (checked, then) {
            (Err(why), Then::Answer(to, response)) => {
                self.events.clear();
                (Vec::new(), Then::Answer(to, all_refused(response, &why)))
            }
            (_, Then::Answer(to, response)) => {
                let request = Pending::new(now, to, response, moves);
                (records, self.respond_or_keep(now, request))
            }
            (_, then) => (records, then),
        }
    }

    /// Notes what follows from records that are about to be appended: they may enable unclean elections, or take
    /// partitions offline.
    pub fn note_records(&mut self, now: Now, records: &[Record]) {
        self.log_elections
            .note_records(&self.state.image, records, now);
        self.leader_moves
            .note_records(&self.state.image, now, records);
        self.pending_requests.note_records(records);
        self.balancer.note_records(records);
        self.unclean_elections.note_records(now, records);
    }

    /// The events of records that are about to be appended, to be recorded when they have committed.
    pub fn take_events(&mut self, now: Now, records: &[Record]) -> Vec<Event> {
        let mut events = std::mem::take(&mut self.events);
        events.extend(events::lost_leaders(now, &self.state.image, records));
        events
    }

    /// The records of [`ActiveController::decide_due`] could not be written.
    pub fn retry_due(&mut self) {
        self.unclean_elections.retry();
    }

    /// The log lines for the brokers that the last decision has fenced.
    pub fn take_fenced(&mut self) -> Vec<String> {
        let lines = self.fencing.drain(..);
        lines
            .map(|broker| {
                format!(
                    "broker {broker} does not answer: it is fenced, and others lead in its place"
                )
            })
            .collect()
    }

    pub fn describe_balancer(
        &mut self,
        now: Now,
        config: &BrokerConfig,
        dry_run: bool,
    ) -> BalancerStatus {
        self.balancer
            .describe(&self.state.image, now, config, dry_run)
    }

    fn cluster(&self) -> Cluster<'_> {
        Cluster::new(&self.state.image, &self.rules)
    }

    /// The epoch of this broker's registration.
    pub(super) fn broker_epoch(&self) -> i64 {
        self.state
            .image
            .broker(self.rules.node)
            .map_or(-1, |broker| broker.epoch)
    }

    /// Decides what an ask changes: records, and what follows them.
    pub(super) fn decide(
        &mut self,
        now: Now,
        config: &Arc<BrokerConfig>,
        from: ReturnTo,
        ask: AdminAsk,
    ) -> (Vec<Record>, Then) {
        match ask {
            AdminAsk::Broker(ask) => self.decide_for_broker(now, config, from, &ask),
            AdminAsk::CreateTopics {
                topics,
                validate_only,
            } => {
                let defaults = TopicDefaults {
                    partitions: config.partitions_default,
                    replication_factor: config.replication_factor_default,
                };
                let (image, random) = (&self.state.image, &mut self.random);
                let mut create = |topics: &[metadata::NewTopic]| {
                    metadata::create_topics(
                        image,
                        topics,
                        validate_only,
                        defaults,
                        &|settings| config::validate_topic(config, settings),
                        &mut || random.bytes(),
                    )
                };
                let decision = match config.host().ignores_case {
                    true => letter_case::create_distinct(image, &topics, config.node_id, create),
                    false => create(&topics),
                };
                let answer = AdminAnswer::Created(decision.outcome);
                (decision.records, Then::Answer(from, answer))
            }
            AdminAsk::CreatePartitions {
                topics,
                validate_only,
            } => {
                let decision = metadata::grow_topics(&self.state.image, &topics, validate_only);
                let answer = AdminAnswer::Grown(decision.outcome);
                (decision.records, Then::Answer(from, answer))
            }
            AdminAsk::DeleteTopics { topics } => {
                let (records, deleted) = self.delete(topics);
                (records, Then::Answer(from, AdminAnswer::Deleted(deleted)))
            }
            AdminAsk::Alter(alteration) => {
                let (records, results) = self.alter(config, alteration);
                (records, Then::Answer(from, AdminAnswer::Altered(results)))
            }
            AdminAsk::AlterConfigs {
                changes,
                validate_only,
            } => {
                let image = &self.state.image;
                let decision = settings::alter(image, config, &changes, validate_only);
                let answer = AdminAnswer::Configured(decision.outcome);
                (decision.records, Then::Answer(from, answer))
            }
            AdminAsk::ElectLeaders { kind, partitions } => {
                let decision = self.cluster().elect_leaders_by(
                    &self.log_elections,
                    kind,
                    partitions.as_deref(),
                );
                let answer = AdminAnswer::Elected(Ok(decision.outcome));
                (decision.records, Then::Answer(from, answer))
            }
            AdminAsk::DeleteAcls(filters) => {
                let decision = security::delete_acls(&self.state.image, &filters);
                (
                    decision.records,
                    Then::Answer(from, AdminAnswer::AclsDeleted(decision.outcome)),
                )
            }
            AdminAsk::ForClient(change) => self.decide_for_client(now, config, from, *change),
            AdminAsk::Forward { .. } => {
                unreachable!("a node with its own controller forwards nothing")
            }
            // Brokers hand out single ids from their blocks.
            AdminAsk::ProducerId => {
                let response = AdminAnswer::ProducerId(Err(ErrorCode::COORDINATOR_NOT_AVAILABLE));
                (Vec::new(), Then::Answer(from, response))
            }
        }
    }

    pub(super) fn token_sweep_due_us(&self) -> Option<u64> {
        (!self.state.image.shared_tokens().is_empty()).then_some(self.token_sweep_us)
    }

    /// Removes expired delegation tokens, at most once per check interval.
    fn sweep_tokens(&mut self, now: Now, config: &BrokerConfig) -> Vec<Record> {
        if self
            .token_sweep_due_us()
            .is_none_or(|due_us| now.monotonic_us < due_us)
        {
            return Vec::new();
        }
        let interval_us = config.token_expiry_check_interval_ms().saturating_mul(1000);
        self.token_sweep_us = now.monotonic_us.saturating_add(interval_us);
        metadata::remove_expired_tokens(&self.state.image, now.wall)
    }

    fn alter(
        &mut self,
        config: &BrokerConfig,
        alteration: Alteration,
    ) -> (Vec<Record>, Vec<Result<(), Refusal>>) {
        let decision = match alteration {
            Alteration::Features {
                updates,
                validate_only,
            } => {
                if let Err(why) = metadata::check_controller_support(
                    &self.state.image,
                    &self.other_controllers,
                    &updates,
                ) {
                    return (Vec::new(), vec![Err(why)]);
                }
                let from_file = config.with_dynamic(&SortedMap::new(), &SortedMap::new());
                let min_isr = from_file.topic_defaults.insync_replicas_min;
                let decision = metadata::update_features_for(
                    &self.state,
                    self.rules.node,
                    min_isr,
                    &updates,
                    validate_only,
                );
                let level = self.state.quorum.kraft_version;
                if !decision.records.is_empty()
                    && (updates.iter()).any(|it| it.name == KRAFT_VERSION && it.level > level)
                {
                    warn!(
                        "features are upgraded, except that kraft.version stays {level}: this release does not change it"
                    );
                }
                decision
            }
            Alteration::Quotas {
                changes,
                validate_only,
            } => {
                let image = &self.state.image;
                let decision = metadata::alter_client_quotas(image, &changes, validate_only);
                return (decision.records, decision.outcome);
            }
            Alteration::CreateAcls(acls) => {
                let decision =
                    security::create_acls(&self.state.image, &acls, &mut || self.random.bytes());
                return (decision.records, decision.outcome);
            }
            Alteration::Credentials(changes) => {
                let limits = metadata::TokenLimits {
                    per_user: config.tokens_per_user_max(),
                    total: config.tokens_max(),
                };
                let decision = metadata::alter_credentials(&self.state.image, changes, limits);
                return (decision.records, decision.outcome);
            }
            Alteration::Unregister(broker) => {
                let cluster = Cluster::new(&self.state.image, &self.rules);
                cluster.unregister(&mut self.sessions, broker)
            }
            Alteration::Reassign {
                moves,
                may_change_factor,
            } => {
                let decision = self.cluster().reassign(&moves, may_change_factor);
                let records = self
                    .cluster()
                    .withdraw_restarting(&self.sessions, decision.records);
                return (records, decision.outcome);
            }
        };
        (decision.records, vec![decision.outcome])
    }

    fn delete(&self, topics: Vec<TopicName>) -> (Vec<Record>, Vec<TopicDeleted>) {
        let named: Vec<(TopicName, Result<TopicId, Refusal>)> = topics
            .into_iter()
            .map(|topic| {
                let id = match &topic {
                    TopicName::Name(name) => metadata::topic_id(&self.state.image, name),
                    TopicName::Id(id) => Ok(*id),
                };
                (topic, id)
            })
            .collect();
        let ids: Vec<TopicId> = named.iter().filter_map(|(_, id)| id.clone().ok()).collect();
        let decision = metadata::delete_topics(&self.state.image, &ids);
        let deleted: SortedMap<_, _> = decision.outcome.into_iter().collect();
        let answers = named.into_iter().map(|(asked, id)| {
            let result = id.and_then(|id| deleted[&id].clone().map(|name| (id, name)));
            TopicDeleted { asked, result }
        });
        (decision.records, answers.collect())
    }
}

/// The response that fails every item of a request with that error.
pub fn refused(ask: &AdminAsk, why: &Refusal) -> AdminAnswer {
    match ask {
        AdminAsk::CreateTopics { topics, .. } => AdminAnswer::Created(
            topics
                .iter()
                .map(|topic| (topic.name.clone(), Err(why.clone())))
                .collect(),
        ),
        AdminAsk::CreatePartitions { topics, .. } => AdminAnswer::Grown(
            topics
                .iter()
                .map(|topic| (topic.name.clone(), Err(why.clone())))
                .collect(),
        ),
        AdminAsk::DeleteTopics { topics } => AdminAnswer::Deleted(
            topics
                .iter()
                .map(|asked| TopicDeleted {
                    asked: asked.clone(),
                    result: Err(why.clone()),
                })
                .collect(),
        ),
        AdminAsk::Alter(alteration) => {
            AdminAnswer::Altered(vec![Err(why.clone()); alteration.items()])
        }
        AdminAsk::AlterConfigs { changes, .. } => AdminAnswer::Configured(
            changes
                .iter()
                .map(|change| (change.resource.clone(), Err(why.clone())))
                .collect(),
        ),
        AdminAsk::DeleteAcls(filters) => {
            AdminAnswer::AclsDeleted(vec![Err(why.clone()); filters.len()])
        }
        AdminAsk::ForClient(change) => refused(&change.ask, why),
        AdminAsk::Forward { .. } => unreachable!("a node with its own controller forwards nothing"),
        AdminAsk::ElectLeaders { .. } => AdminAnswer::Elected(Err(why.clone())),
        AdminAsk::ProducerId => AdminAnswer::ProducerId(Err(why.code)),
        AdminAsk::Broker(ask) => AdminAnswer::Broker(ask.refuse(why.code)),
    }
}

/// Turns every item that would have succeeded into that error. NOT_CONTROLLER replaces other errors too, because they
/// may rest on changes that are never committed.
pub fn all_refused(answer: AdminAnswer, why: &Refusal) -> AdminAnswer {
    fn fail<T>(result: Result<T, Refusal>, why: &Refusal) -> Result<T, Refusal> {
        Err(result
            .err()
            .filter(|_| why.code != ErrorCode::NOT_CONTROLLER)
            .unwrap_or_else(|| why.clone()))
    }
    match answer {
        AdminAnswer::Created(topics) => AdminAnswer::Created(
            topics
                .into_iter()
                .map(|(name, result)| (name, fail(result, why)))
                .collect(),
        ),
        AdminAnswer::Grown(topics) => AdminAnswer::Grown(
            topics
                .into_iter()
                .map(|(name, result)| (name, fail(result, why)))
                .collect(),
        ),
        AdminAnswer::Deleted(topics) => AdminAnswer::Deleted(
            topics
                .into_iter()
                .map(|topic| TopicDeleted {
                    result: fail(topic.result, why),
                    ..topic
                })
                .collect(),
        ),
        AdminAnswer::Altered(results) => AdminAnswer::Altered(
            results
                .into_iter()
                .map(|result| fail(result, why))
                .collect(),
        ),
        AdminAnswer::Configured(resources) => AdminAnswer::Configured(
            resources
                .into_iter()
                .map(|(resource, result)| (resource, fail(result, why)))
                .collect(),
        ),
        AdminAnswer::AclsDeleted(results) => {
            AdminAnswer::AclsDeleted(vec![Err(why.clone()); results.len()])
        }
        AdminAnswer::ForClient(result) => all_refused(result.answer, why),
        AdminAnswer::Elected(_) => AdminAnswer::Elected(Err(why.clone())),
        AdminAnswer::ProducerId(_) => AdminAnswer::ProducerId(Err(why.code)),
        AdminAnswer::Broker(answer) => AdminAnswer::Broker(answer.failed(why.code)),
    }
}

/// Applies records to the state that they were decided on. Returns a log line for each unclean election among them.
pub fn replay_decided(
    state: &mut State,
    records: &[Record],
    epoch: LeaderEpoch,
    now: Now,
) -> Vec<String> {
    let mut lines = Vec::new();
    for record in records {
        lines.extend(unclean_election(&state.image, record));
        let replayed = state.replay_appended(std::slice::from_ref(record), epoch, now.wall);
        replayed.expect("what was decided on this image applies to it");
    }
    lines
}

/// The log line for a record that elects a leader from outside the ISR and the eligible replicas.
fn unclean_election(before: &Image, record: &Record) -> Option<String> {
    let MetadataRecord::PartitionChange(change) = record else {
        return None;
    };
    let (index, leader) = (PartitionIndex(change.partition_id), NodeId(change.leader));
    let (topic, partition) = before.partition(change.topic_id, index)?;
    let mut candidates = partition.isr.iter().chain(&partition.elr);
    // A replica that joins the ISR and completes a reassignment is elected by the same record.
    let has_joined = change.leader_recovery_state != 1 && !partition.recovering;
    (leader.0 >= 0 && !has_joined && candidates.all(|id| *id != leader)).then(|| {
        let cause = match partition.last_known_elr.contains(&leader) {
            true => "had shut down uncleanly",
            false => "was not in the ISR",
        };
        format!("unclean leader election for {}-{index}: broker {leader} {cause}, so committed records may be lost", topic.name)
    })
}

/// What follows when a change is committed.
pub enum Then {
    Nothing,
    Answer(ReturnTo, AdminAnswer),
    /// One batch cannot have all records of the change: these follow, and then that.
    GoOn(VecDeque<Vec<Record>>, Box<Then>),
    /// The batches of the clean stop that are still to be written.
    Leave(VecDeque<Vec<Record>>),
}
