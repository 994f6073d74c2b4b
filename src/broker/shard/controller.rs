//! The metadata log's owner, on shard 0: one voter that is always the leader.
//!
//! Changes are made one at a time, in the order of their requests: decided against the image, appended, synced
//! (Kafka's quorum syncs every append), replayed and published. Brokers get their response at the commit. A client's
//! response is held until this node's shards have applied the change, so that the client finds it on any connection.
//!
//! A failed append changes nothing, sessions included, and its request gets KAFKA_STORAGE_ERROR. After a failed sync
//! every request does, because what the disk holds is unknown until the next start.

use super::admin::MutationBuckets;
use super::admin::{AdminAnswer, AdminAsk, Alteration, TopicDeleted, TopicName};
use super::mail::Answer;
use super::published::Published;
use super::random::Random;
use super::reserve::Reserve;
use super::settings;
use super::{
    ControlPlane, ControlTask, Outbox, Partitions, QuorumState, ReplicaNews, ReturnTo, Shard,
    Waiting,
};
use crate::batch::{self, Rules, TimestampType};
use crate::config::{self, BrokerConfig};
use crate::controller::{self, Cluster, Sessions};
use crate::io::{Outcome, Pieces};
use crate::limits;
use crate::metadata::{self, Image, Refusal, Snapshots, State, TopicDefaults, VoterNode};
use crate::security;
use crate::sorted::{SortedMap, SortedSet};
use crate::store::{Event, Store, Task, TaskOutcome};
use crate::types::{LeaderEpoch, NodeId, Now, Offset, PartitionId, PartitionIndex, TopicId, Uuid};
use crate::wire::{ErrorCode, MetadataRecord};
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::Arc;

/// A metadata record that borrows nothing.
pub(super) type Record = MetadataRecord<'static>;

/// The slot of the metadata log's store among the shard's tokens.
pub(super) const SLOT: u32 = u32::MAX;

/// The pause before a timed decision is retried after a failed append, in microseconds.
const RETRY_US: u64 = 250_000;

/// What the start knows of the metadata log.
pub struct ControllerSeed {
    /// This node.
    pub node: NodeId,
    /// The epoch that this start has opened.
    pub epoch: LeaderEpoch,
    /// The log, with [`Controller::TOKEN_SLOT`] as its slot.
    pub store: Store,
    /// What the log leads to.
    pub state: State,
    /// The snapshots that are there.
    pub snapshots: Snapshots,
    /// Unused: brokers track their offline replicas.
    pub missing: SortedSet<PartitionId>,
    /// Unused: brokers declare their limit of open files when they register.
    pub files_max: usize,
    /// For the ids of topics.
    pub seed: u64,
    /// What the controller's configuration says.
    pub rules: controller::Rules,
    /// `broker.session.timeout.ms`.
    pub session_timeout_ms: u64,
    /// How often first replicas are made leaders again; never if it is `None`.
    pub balance_interval_ms: Option<u64>,
    /// The time.
    pub now: Now,
}

/// The metadata log's owner.
pub struct Controller {
    pub(super) node: NodeId,
    pub(super) epoch: LeaderEpoch,
    pub(super) rules: controller::Rules,
    pub(super) sessions: Sessions,
    pub(super) published: Published,
    /// When first replicas are made leaders again, microseconds.
    pub(super) balance_due_us: u64,
    pub(super) balance_interval_us: u64,
    /// When expired delegation tokens are next removed, in microseconds.
    token_sweep_us: u64,
    /// Partitions without a leader may have become free to take any replica for one.
    pub(super) may_elect_uncleanly: bool,
    pub(super) store: Store,
    pub(super) state: State,
    pub(super) snapshots: Snapshots,
    /// One is being written.
    pub(super) is_snapshotting: bool,
    random: Random,
    queue: VecDeque<(ReturnTo, AdminAsk)>,
    current: Option<Current>,
    pub(super) failed: bool,
    /// Responses to clients, each with the offset that this node's shards must have applied first.
    held: VecDeque<(Offset, ReturnTo, AdminAnswer)>,
    applied: Offset,
    /// No timed decision is made before this time, in microseconds. Brokers are not fenced while their heartbeats
    /// cannot reach the controller.
    paused_until_us: u64,
    /// The sessions before the decision that is being appended.
    sessions_before: Option<Sessions>,
    /// Brokers with an expired session whose fence is being appended.
    pub(super) fencing: Vec<NodeId>,
    pub(super) reserve: Reserve,
    pub(super) mutation_buckets: MutationBuckets,
    pub(super) unclean_elections: u64,
    /// Failed appends and snapshots.
    pub(super) write_errors: u64,
}

/// The change under way.
struct Current {
    records: Vec<Record>,
    /// As they are in the log.
    batch: Bytes,
    then: Then,
    /// Log lines for the unclean elections among the records.
    unclean: Vec<String>,
}

/// What is to be done when it is in force.
pub(super) enum Then {
    Nothing,
    Answer(ReturnTo, AdminAnswer),
    /// One batch cannot have all records of the change: these follow, and then that.
    GoOn(VecDeque<Vec<Record>>, Box<Then>),
    /// The batches of the clean stop that are still to be written.
    Leave(VecDeque<Vec<Record>>),
}

impl Controller {
    /// The slot that the metadata log's store is made with.
    pub const TOKEN_SLOT: u32 = SLOT;

    /// Takes over from the start.
    pub fn new(seed: ControllerSeed) -> Controller {
        let interval_us = seed.balance_interval_ms.map_or(u64::MAX, |ms| ms * 1000);
        Controller {
            node: seed.node,
            epoch: seed.epoch,
            sessions: Sessions::new(
                seed.session_timeout_ms,
                &seed.state.image,
                seed.node,
                seed.now,
            ),
            published: Published::new(seed.state.position),
            rules: seed.rules,
            balance_due_us: seed.now.monotonic_us.saturating_add(interval_us),
            balance_interval_us: interval_us,
            token_sweep_us: 0,
            may_elect_uncleanly: false,
            store: seed.store,
            state: seed.state,
            snapshots: seed.snapshots,
            is_snapshotting: false,
            random: Random::new(seed.seed),
            queue: VecDeque::new(),
            current: None,
            failed: false,
            held: VecDeque::new(),
            applied: Offset(-1),
            paused_until_us: u64::MAX,
            sessions_before: None,
            fencing: Vec::new(),
            reserve: Reserve::default(),
            mutation_buckets: MutationBuckets::default(),
            unclean_elections: 0,
            write_errors: 0,
        }
    }

    /// Keeps disk space for the next start.
    pub(crate) fn keep_reserve(&mut self, reserve: Reserve) {
        self.reserve = reserve;
    }

    /// Lets the broker of this process register.
    pub(crate) fn admit_own_broker(&mut self, incarnation: Uuid) {
        self.sessions.admit_own_broker(incarnation);
    }

    fn committed_offset(&self) -> Offset {
        Offset(self.state.position.end.0 - 1)
    }

    fn respond(&mut self, to: ReturnTo, response: AdminAnswer, out: &mut Outbox) {
        let response = response.audited();
        let offset = self.committed_offset();
        if offset <= self.applied || matches!(response, AdminAnswer::Broker(_)) {
            out.answer(to, Answer::Admin(response));
        } else {
            self.held.push_back((offset, to, response));
        }
    }

    /// Whether no change is under way or waits.
    pub(super) fn is_idle(&self) -> bool {
        self.current.is_none() && self.queue.is_empty()
    }

    fn cluster(&self) -> Cluster<'_> {
        Cluster {
            image: &self.state.image,
            rules: &self.rules,
        }
    }

    /// The epoch of this broker's registration.
    pub(super) fn broker_epoch(&self) -> i64 {
        self.state
            .image
            .broker(self.node)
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
                let random = &mut self.random;
                let decision = metadata::create_topics(
                    &self.state.image,
                    &topics,
                    validate_only,
                    defaults,
                    &|settings| config::validate_topic(config, settings),
                    &mut || random.bytes(),
                );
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
                let decision = self.cluster().elect_leaders(kind, partitions.as_deref());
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

    fn token_sweep_due_us(&self) -> Option<u64> {
        (!self.failed && !self.state.image.tokens().is_empty()).then_some(self.token_sweep_us)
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

    /// Refuses replicas that their brokers could not open.
    fn limit(&self, records: Vec<Record>, then: Then) -> (Vec<Record>, Then) {
        match (self.cluster().check_capacity(&records), then) {
            (Err(why), Then::Answer(to, response)) => {
                (Vec::new(), Then::Answer(to, all_refused(response, &why)))
            }
            (_, then) => (records, then),
        }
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
                let from_file = config.with_dynamic(&SortedMap::new(), &SortedMap::new());
                let min_isr = from_file.topic_defaults.insync_replicas_min;
                metadata::update_features_for(
                    &self.state,
                    self.node,
                    min_isr,
                    &updates,
                    validate_only,
                )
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
                let decision = metadata::alter_credentials(&self.state.image, changes);
                return (decision.records, decision.outcome);
            }
            Alteration::Unregister(broker) => {
                let cluster = Cluster {
                    image: &self.state.image,
                    rules: &self.rules,
                };
                cluster.unregister(&mut self.sessions, broker)
            }
            Alteration::Reassign {
                moves,
                may_change_factor,
            } => {
                let decision = self.cluster().reassign(&moves, may_change_factor);
                return (decision.records, decision.outcome);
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

impl ControlPlane {
    /// How the metadata log's quorum stands.
    pub(super) fn quorum(&self) -> QuorumState {
        let controller = self.controller.as_ref().expect("shard 0 is asked");
        let state = &controller.state;
        let registered = || {
            let controllers = state.image.controllers().map(|node| VoterNode {
                id: node.id,
                directory: Uuid::ZERO,
                endpoints: node
                    .endpoints
                    .iter()
                    .map(|it| (it.name.clone(), it.host.clone(), it.port))
                    .collect(),
            });
            controllers.collect()
        };
        QuorumState {
            leader: controller.node,
            epoch: controller.epoch,
            log_end: controller.store.log().log_end(),
            voters: state.quorum.voters.clone().unwrap_or_else(registered),
            observers: controller.sessions.observers().collect(),
        }
    }

    pub(super) fn admin(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        from: ReturnTo,
        ask: AdminAsk,
        out: &mut Outbox,
    ) {
        if self.is_closing() {
            return out.answer(from, Answer::Admin(storage_failed(&ask)));
        }
        let controller = self.controller.as_mut().expect("shard 0 is asked");
        controller.queue.push_back((from, ask));
        self.next_change(partitions, now, out);
    }

    fn controller(&mut self) -> &mut Controller {
        self.controller
            .as_mut()
            .expect("shard 0 owns the metadata log")
    }

    /// When [`ControlPlane::control`] has something to do, microseconds.
    pub(super) fn control_due_us(&self, partitions: &Partitions) -> Option<u64> {
        let controller = self.controller.as_ref().filter(|_| !self.is_closing())?;
        match partitions.is_leaving || controller.current.is_some() {
            // Only who waits for news is answered; what else is due comes after the change that is under way.
            true => controller.published.poll_timeout(),
            false => {
                let timed = controller
                    .poll_timeout()
                    .into_iter()
                    .chain(controller.token_sweep_due_us())
                    .min()
                    .map(|due_us| due_us.max(controller.paused_until_us));
                timed
                    .into_iter()
                    .chain(controller.published.poll_timeout())
                    .min()
            }
        }
    }

    /// Does what time brings to the controller of several brokers.
    pub(super) fn control(&mut self, partitions: &mut Partitions, now: Now, out: &mut Outbox) {
        let due_us = self.control_due_us(partitions);
        if due_us.is_some_and(|due_us| due_us <= now.monotonic_us) {
            self.controller().published.give_up_waiting(now, out);
            let controller = self.controller();
            if let Some(task) = controller.reserve.poll_task(now, &controller.state.image) {
                partitions.submit_task(Waiting::Control(ControlTask::MetadataReserve), task, out);
            }
            self.next_change(partitions, now, out);
        }
    }

    pub(super) fn reserve_allocated(&mut self, now: Now, outcome: &TaskOutcome) {
        if matches!(outcome, TaskOutcome::Finished(Err(error)) if super::is_for_want_of_room(error))
        {
            self.controller().reserve.allocation_failed(now);
        }
    }

    /// Takes up the next change if none is under way.
    fn next_change(&mut self, partitions: &mut Partitions, now: Now, out: &mut Outbox) {
        loop {
            let config = partitions.config.clone();
            // Others cannot reach a controller that stops: they are not silent.
            let is_leaving = partitions.is_leaving;
            let controller = self.controller();
            if controller.current.is_some() {
                return;
            }
            controller.sessions_before = Some(controller.sessions.clone());
            let is_paused = now.monotonic_us < controller.paused_until_us;
            let due = match controller.failed || is_leaving || is_paused {
                true => Vec::new(),
                false => {
                    let mut records = controller.decide_by_time(now);
                    records.extend(controller.sweep_tokens(now, &config));
                    records
                }
            };
            if !due.is_empty() {
                return self.change(partitions, now, due, Then::Nothing, out);
            }
            let Some((from, ask)) = controller.queue.pop_front() else {
                return self.close_when_idle(partitions, out);
            };
            if controller.failed {
                out.answer(from, Answer::Admin(storage_failed(&ask)));
                continue;
            }
            let (records, then) = controller.decide(now, &config, from, ask);
            let (records, then) = controller.limit(records, then);
            if records.is_empty() {
                let Then::Answer(from, answer) = then else {
                    unreachable!("only answers come without a change")
                };
                controller.respond(from, answer, out);
                continue;
            }
            self.change(partitions, now, records, then, out);
        }
    }

    /// Appends records; what follows happens when they are durable and in force.
    fn change(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        mut records: Vec<Record>,
        mut then: Then,
        out: &mut Outbox,
    ) {
        if records.len() > limits::METADATA_BATCH_RECORDS_MAX {
            let mut batches = Vec::new();
            metadata::put_batches(&mut batches, records);
            let mut rest = VecDeque::from(batches);
            records = rest.pop_front().expect("there are records");
            then = Then::GoOn(rest, Box::new(then));
        }
        let controller = self.controller();
        let before = &controller.state.image;
        let mut image = before.clone();
        let mut unclean = Vec::new();
        for record in &records {
            unclean.extend(unclean_election(&image, record));
            image
                .replay(record)
                .expect("what was decided on this image applies to it");
        }
        let allows_more = |record: &Record| match record {
            MetadataRecord::Config(it) => it.name == controller::UNCLEAN_ELECTION,
            _ => false,
        };
        controller.may_elect_uncleanly |= records.iter().any(allows_more);
        let (epoch, version) = (controller.epoch, before.metadata_version());
        let log_end = controller.store.log().log_end();
        let batch = metadata::encode_batch(&records, log_end, epoch, now.wall, version);
        let mut unplaced = batch.clone();
        unplaced[..size_of::<Offset>()].fill(0);
        let pieces = Pieces::from(&unplaced[..]);
        // What is written is checked like anything else: a broken metadata log would be fatal.
        let checked = batch::check(pieces.chunks(), pieces.len(), &OWN_BATCH)
            .expect("a batch of our own is sound");
        controller.current = Some(Current {
            records,
            batch: batch.into(),
            then,
            unclean,
        });
        let appended = controller.store.append(&checked, pieces, epoch, now);
        controller.store.drive(now, &mut out.operations);
        if appended.is_err() {
            self.change_failed(partitions, now, out);
        }
    }

    pub(super) fn handle_metadata_store(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        operation: u32,
        outcome: Outcome<TaskOutcome>,
        out: &mut Outbox,
    ) {
        let controller = self.controller();
        let event = controller
            .store
            .handle(operation, outcome, &mut out.operations);
        controller.store.drive(now, &mut out.operations);
        match event {
            Some(Event::Appended { to }) => {
                controller.store.set_high_watermark(to);
                let file = controller.store.active_file();
                partitions.submit_task(
                    Waiting::Control(ControlTask::MetadataSync),
                    Task::Sync { file },
                    out,
                );
            }
            Some(Event::Durable { .. }) => self.cut_metadata_log(out),
            Some(Event::SegmentsDeleted { segments }) => {
                self.metadata_segments_deleted(partitions, segments, out);
            }
            Some(Event::AppendsFailed { .. }) => self.change_failed(partitions, now, out),
            Some(Event::Offline { why, .. }) => self.metadata_failed(partitions, now, &why, out),
            _ => {}
        }
    }

    pub(super) fn metadata_synced(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        outcome: TaskOutcome,
        out: &mut Outbox,
    ) {
        if let TaskOutcome::Finished(Err(error)) = outcome {
            return self.metadata_failed(partitions, now, &format!("a sync: {error}"), out);
        }
        let controller = self.controller();
        let mut current = controller.current.take().expect("a change was synced");
        controller
            .state
            .replay_appended(&current.records, controller.epoch, now.wall)
            .expect("it has been replayed on a copy of this state");
        controller.snapshots.appended(current.batch.len() as u64);
        let batch = std::mem::take(&mut current.batch);
        controller
            .published
            .add(controller.state.position, batch, out);
        assert_eq!(
            controller.state.position.end,
            controller.store.log().log_end()
        );
        controller.reserve.review_later(now);
        controller.unclean_elections += current.unclean.len() as u64;
        for broker in controller.fencing.drain(..) {
            tracing::warn!(
                "broker {broker} does not answer: it is fenced, and others lead in its place"
            );
        }
        for line in &current.unclean {
            tracing::warn!("{line}");
        }
        match current.then {
            Then::Nothing => {}
            Then::Answer(to, response) => controller.respond(to, response, out),
            Then::GoOn(mut rest, then) => {
                let records = rest.pop_front().expect("there is a rest");
                let then = if rest.is_empty() {
                    *then
                } else {
                    Then::GoOn(rest, then)
                };
                self.change(partitions, now, records, then, out);
            }
            // The shards have closed their logs, and take no more changes.
            Then::Leave(left) => return self.leave(partitions, now, left, out),
        }
        partitions.replica_news.push(ReplicaNews::Brokers);
        self.next_change(partitions, now, out);
    }

    /// Nothing can be changed any more: the broker stops.
    fn metadata_failed(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        why: &str,
        out: &mut Outbox,
    ) {
        self.controller().failed = true;
        self.fail(format!("the metadata log has failed: {why}"));
        partitions.metadata_disk_failed(why, out);
        self.change_failed(partitions, now, out);
    }

    fn change_failed(&mut self, partitions: &mut Partitions, now: Now, out: &mut Outbox) {
        let Some(failed) = self.controller().current.take() else {
            return;
        };
        let controller = self.controller();
        controller.write_errors += 1;
        controller.fencing.clear();
        if let Some(sessions) = controller.sessions_before.take() {
            controller.sessions = sessions;
        }
        let then = match failed.then {
            Then::GoOn(_, then) => *then,
            then => then,
        };
        match then {
            Then::GoOn(..) => unreachable!("a change goes on once"),
            Then::Nothing => {
                controller.may_elect_uncleanly = true;
                controller.paused_until_us = now.monotonic_us + RETRY_US;
            }
            Then::Answer(to, answer) => {
                let answer = all_refused(answer, &storage_failure());
                out.answer(to, Answer::Admin(answer));
            }
            Then::Leave(_) => return self.metadata_closed(partitions, out),
        }
        self.next_change(partitions, now, out);
    }

    /// The last change: this broker leaves the cluster, so that the next start on this directory does not
    /// wait for its session to end.
    pub(super) fn leave_cluster(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        out: &mut Outbox,
    ) {
        let controller = self.controller();
        let (image, node) = (&controller.state.image, controller.node);
        let is_fenced = image.broker(node).is_none_or(|broker| broker.fenced);
        let batches = if is_fenced {
            Vec::new()
        } else {
            metadata::stop(image, node)
        };
        self.leave(partitions, now, batches.into(), out);
    }

    fn leave(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        mut left: VecDeque<Vec<Record>>,
        out: &mut Outbox,
    ) {
        match left.pop_front() {
            Some(records) if !self.controller().failed => {
                self.change(partitions, now, records, Then::Leave(left), out);
            }
            _ => self.metadata_closed(partitions, out),
        }
    }
}

impl Shard {
    /// What the metadata log has committed, where it is kept here; otherwise what this shard was given last.
    pub fn committed_image(&self) -> &Image {
        let controller = self.control.controller.as_ref();
        controller.map_or(self.image(), |it| &it.state.image)
    }

    /// The offset of the last record in [`Shard::committed_image`].
    pub(crate) fn committed_offset(&self) -> Offset {
        self.control
            .controller
            .as_ref()
            .map_or(self.partitions.image_offset, Controller::committed_offset)
    }

    /// Whether the controller runs on this shard.
    pub(crate) fn has_controller(&self) -> bool {
        self.control.controller.is_some()
    }

    /// Runs the controller on this shard.
    pub(crate) fn host_controller(&mut self, controller: Controller) {
        self.control.controller = Some(controller);
    }

    /// The listeners are open, so brokers' sessions may expire from now on.
    pub(crate) fn resume_controller(&mut self) {
        if let Some(controller) = &mut self.control.controller {
            controller.paused_until_us = 0;
        }
    }

    /// All shards have applied the metadata up to that offset.
    pub(crate) fn release_admin_responses(&mut self, applied: Offset, out: &mut Outbox) {
        let Some(controller) = &mut self.control.controller else {
            return;
        };
        controller.applied = controller.applied.max(applied);
        while let Some((_, to, response)) = controller
            .held
            .pop_front_if(|(offset, ..)| *offset <= applied)
        {
            out.answer(to, Answer::Admin(response));
        }
    }

    /// The process of a broker that had registered with this epoch has ended: it is fenced at once.
    pub fn process_ended(&mut self, id: NodeId, epoch: i64) {
        self.control.controller().process_ended(id, epoch);
    }
}

const OWN_BATCH: Rules = Rules {
    max_message_bytes: i32::MAX as usize,
    record_bytes_max: usize::MAX,
    compacted: false,
    timestamp_type: TimestampType::CreateTime,
    timestamp_before_max_ms: i64::MAX,
    timestamp_after_max_ms: i64::MAX,
    now: crate::types::Timestamp(0),
    produce_version: 13,
    compressed: batch::Look::Header,
};

fn storage_failure() -> Refusal {
    Refusal {
        code: ErrorCode::KAFKA_STORAGE_ERROR,
        message: "the metadata log cannot be written; the broker's log says why".into(),
    }
}

fn storage_failed(ask: &AdminAsk) -> AdminAnswer {
    match ask {
        AdminAsk::CreateTopics { topics, .. } => AdminAnswer::Created(
            topics
                .iter()
                .map(|topic| (topic.name.clone(), Err(storage_failure())))
                .collect(),
        ),
        AdminAsk::CreatePartitions { topics, .. } => AdminAnswer::Grown(
            topics
                .iter()
                .map(|topic| (topic.name.clone(), Err(storage_failure())))
                .collect(),
        ),
        AdminAsk::DeleteTopics { topics } => AdminAnswer::Deleted(
            topics
                .iter()
                .map(|asked| TopicDeleted {
                    asked: asked.clone(),
                    result: Err(storage_failure()),
                })
                .collect(),
        ),
        AdminAsk::Alter(alteration) => {
            AdminAnswer::Altered(vec![Err(storage_failure()); alteration.items()])
        }
        AdminAsk::AlterConfigs { changes, .. } => AdminAnswer::Configured(
            changes
                .iter()
                .map(|change| (change.resource.clone(), Err(storage_failure())))
                .collect(),
        ),
        AdminAsk::DeleteAcls(filters) => {
            AdminAnswer::AclsDeleted(vec![Err(storage_failure()); filters.len()])
        }
        AdminAsk::ForClient(change) => storage_failed(&change.ask),
        AdminAsk::Forward { .. } => unreachable!("a node with its own controller forwards nothing"),
        AdminAsk::ElectLeaders { .. } => AdminAnswer::Elected(Err(storage_failure())),
        AdminAsk::ProducerId => AdminAnswer::ProducerId(Err(ErrorCode::KAFKA_STORAGE_ERROR)),
        AdminAsk::Broker(ask) => AdminAnswer::Broker(ask.refuse(ErrorCode::KAFKA_STORAGE_ERROR)),
    }
}

/// Turns every item that would have succeeded into that error.
fn all_refused(answer: AdminAnswer, why: &Refusal) -> AdminAnswer {
    match answer {
        AdminAnswer::Created(topics) => AdminAnswer::Created(
            topics
                .into_iter()
                .map(|(name, result)| (name, result.and_then(|_| Err(why.clone()))))
                .collect(),
        ),
        AdminAnswer::Grown(topics) => AdminAnswer::Grown(
            topics
                .into_iter()
                .map(|(name, result)| (name, result.and_then(|()| Err(why.clone()))))
                .collect(),
        ),
        AdminAnswer::Deleted(topics) => AdminAnswer::Deleted(
            topics
                .into_iter()
                .map(|topic| TopicDeleted {
                    result: topic.result.and_then(|_| Err(why.clone())),
                    ..topic
                })
                .collect(),
        ),
        AdminAnswer::Altered(results) => AdminAnswer::Altered(
            results
                .into_iter()
                .map(|result| result.and_then(|()| Err(why.clone())))
                .collect(),
        ),
        AdminAnswer::Configured(resources) => AdminAnswer::Configured(
            resources
                .into_iter()
                .map(|(resource, result)| (resource, result.and_then(|()| Err(why.clone()))))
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
        format!("unclean leader election for {}-{index}: broker {leader} was not in the ISR, so committed records may be lost", topic.name)
    })
}
