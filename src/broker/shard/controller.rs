//! The metadata log's owner, on shard 0: one voter that is always the leader.
//!
//! Changes are made one at a time, in the order in which they were asked for: decided against the
//! image, appended, synced (Kafka's quorum syncs every append), replayed, handed to every shard; the
//! answer leaves when the last shard has it, so a client that was answered finds its change on any
//! connection. A change that could not be made durable is answered KAFKA_STORAGE_ERROR, and so is
//! every later one: what the disk holds is not known any more until the next start has read it.

use super::admin::{AdminAnswer, AdminAsk, Alteration, Change, TopicDeleted, TopicName};
use super::mail::Answer;
use super::missing::shown;
use super::published::Published;
use super::random::Random;
use super::settings;
use super::{Outbox, QuorumState, ReturnTo, Shard, Waiting};
use crate::batch::{self, Rules, TimestampType};
use crate::config::{self, BrokerConfig};
use crate::controller::{self, Cluster, Sessions};
use crate::io::{Outcome, Pieces};
use crate::limits;
use crate::metadata::{self, Image, Refusal, Resource, Snapshots, State, TopicDefaults, VoterNode};
use crate::sorted::{SortedMap, SortedSet};
use crate::store::{Event, Store, Task, TaskOutcome};
use crate::types::{
    Desk, LeaderEpoch, NodeId, Now, Offset, PartitionId, ProducerId, TopicId, Uuid,
};
use crate::wire::{ErrorCode, MetadataRecord};
use bytes::Bytes;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

/// A metadata record that borrows nothing.
pub(super) type Record = MetadataRecord<'static>;

/// The slot of the metadata log's store among the shard's tokens.
pub(super) const SLOT: u32 = u32::MAX;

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
    /// Partitions whose logs the start could not open.
    pub missing: SortedSet<PartitionId>,
    /// Files that this process may have open.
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
    /// Producer ids that the log has given to this broker and no producer has yet.
    producer_ids: Range<i64>,
    pub(super) failed: bool,
    /// Partitions that their shard does not have: clients are told of them without a leader.
    missing: SortedSet<PartitionId>,
    /// Of these topics partitions are missing or there again, and the shards do not know it yet.
    missing_news: SortedSet<TopicId>,
    /// Files that this process may have open.
    files_max: usize,
}

/// The change under way.
struct Current {
    next: Arc<Change>,
    records: Vec<Record>,
    /// As they are in the log.
    batch: Bytes,
    then: Then,
    stage: Stage,
}

/// What is to be done when it is in force.
pub(super) enum Then {
    Nothing,
    Answer(ReturnTo, AdminAnswer),
    GiveProducerId(ReturnTo, Range<ProducerId>),
    /// One batch cannot have all records of the change: these follow, and then that.
    GoOn(VecDeque<Vec<Record>>, Box<Then>),
    /// The batches of the clean stop that are still to be written.
    Leave(VecDeque<Vec<Record>>),
}

enum Stage {
    Appending,
    Syncing,
    Installing { missing: u16 },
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
            may_elect_uncleanly: false,
            store: seed.store,
            state: seed.state,
            snapshots: seed.snapshots,
            is_snapshotting: false,
            random: Random::new(seed.seed),
            queue: VecDeque::new(),
            current: None,
            producer_ids: 0..0,
            failed: false,
            missing: seed.missing,
            missing_news: SortedSet::new(),
            files_max: seed.files_max,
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
    fn decide(
        &mut self,
        now: Now,
        config: &Arc<BrokerConfig>,
        from: ReturnTo,
        ask: AdminAsk,
    ) -> (Vec<Record>, Then) {
        match ask {
            AdminAsk::Broker(ask) => self.decide_for_broker(now, from, &ask),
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
                let (records, results) = self.alter(alteration);
                (records, Then::Answer(from, AdminAnswer::Altered(results)))
            }
            AdminAsk::AlterConfigs {
                changes,
                validate_only,
            } => {
                let image = &self.state.image;
                let decision = settings::alter(image, config, &changes, validate_only);
                let answer = AdminAnswer::Configured(decision.outcome);
                let mut records = decision.records;
                records.extend(self.cordon(config, &records));
                (records, Then::Answer(from, answer))
            }
            AdminAsk::ElectLeaders { kind, partitions } => {
                let decision = self.cluster().elect_leaders(kind, partitions.as_deref());
                let answer = AdminAnswer::Elected(Ok(decision.outcome));
                (decision.records, Then::Answer(from, answer))
            }
            AdminAsk::ProducerId => {
                match metadata::allocate_producer_ids(&self.state.image, self.node) {
                    Some((records, block)) => (records, Then::GiveProducerId(from, block)),
                    None => {
                        let none = Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);
                        (
                            Vec::new(),
                            Then::Answer(from, AdminAnswer::ProducerId(none)),
                        )
                    }
                }
            }
        }
    }

    /// Refuses partitions for whose files this process has no room: each needs at least one, for as long as
    /// it is there.
    fn limit(&self, records: Vec<Record>, then: Then) -> (Vec<Record>, Then) {
        let more = records.iter().filter(|it| match it {
            MetadataRecord::Partition(it) => it.replicas.contains(&self.node.0),
            _ => false,
        });
        let more = more.count();
        if more == 0 {
            return (records, then);
        }
        let partitions = self.state.image.partitions();
        let present = partitions.filter(|(.., it)| it.replicas.contains(&self.node));
        let present = present.count();
        let max = self
            .files_max
            .saturating_sub(limits::files_beside_new_partitions(self.files_max));
        let Then::Answer(to, answer) = then else {
            unreachable!("partitions are asked for")
        };
        if present + more <= max {
            return (records, Then::Answer(to, answer));
        }
        let why = Refusal::new(
            ErrorCode::POLICY_VIOLATION,
            format!(
                "{more} more partitions cannot be opened: there are {present}, and this broker may have {} \
                 files open, enough for {max} partitions. Raise its limit of open files (ulimit -n, \
                 LimitNOFILE= of a systemd unit) and start it again.",
                self.files_max
            ),
        );
        (Vec::new(), Then::Answer(to, all_refused(answer, &why)))
    }

    /// What the cluster is to know if these records change which directories of ours are cordoned.
    fn cordon(&self, config: &Arc<BrokerConfig>, records: &[Record]) -> Option<Record> {
        let is_about_it = |record: &Record| match record {
            MetadataRecord::Config(it) => it.name == metadata::CORDONED_LOG_DIRS,
            _ => false,
        };
        if !records.iter().any(is_about_it) {
            return None;
        }
        let mut image = self.state.image.clone();
        for record in records {
            image.replay(record).expect("decided on this image");
        }
        let then = settings::effective(config, &image);
        metadata::cordon_directories(&image, self.node, &then.cordoned_log_dirs)
    }

    fn alter(&mut self, alteration: Alteration) -> (Vec<Record>, Vec<Result<(), Refusal>>) {
        let decision = match alteration {
            Alteration::Features {
                updates,
                validate_only,
            } => metadata::update_features(&self.state, self.node, &updates, validate_only),
            Alteration::Quotas {
                changes,
                validate_only,
            } => {
                let image = &self.state.image;
                let decision = metadata::alter_client_quotas(image, &changes, validate_only);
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

impl Shard {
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
            readers: controller.published.readers(),
            observers: controller.sessions.observers().collect(),
        }
    }

    /// What the metadata log has committed, where it is kept here; otherwise what this shard was given last.
    pub fn committed_image(&self) -> &Image {
        let controller = self.controller.as_ref();
        controller.map_or(self.image(), |it| &it.state.image)
    }

    pub(super) fn admin(&mut self, now: Now, from: ReturnTo, ask: AdminAsk, out: &mut Outbox) {
        if self.is_closing() {
            return out.answer(from, Answer::Admin(storage_failed(&ask)));
        }
        let controller = self.controller.as_mut().expect("shard 0 is asked");
        controller.queue.push_back((from, ask));
        self.next_change(now, out);
    }

    fn controller(&mut self) -> &mut Controller {
        self.controller
            .as_mut()
            .expect("shard 0 owns the metadata log")
    }

    /// The process of a broker that had registered with this epoch has ended: it is fenced at once.
    pub fn process_ended(&mut self, id: NodeId, epoch: i64) {
        self.controller().process_ended(id, epoch);
    }

    /// When [`Shard::control`] has something to do, microseconds.
    pub(super) fn control_due_us(&self) -> Option<u64> {
        let controller = self.controller.as_ref().filter(|_| !self.is_closing())?;
        match self.is_leaving || controller.current.is_some() {
            // Only who waits for news is answered; what else is due comes after the change that is under way.
            true => controller.published.poll_timeout(),
            false => controller.poll_timeout(),
        }
    }

    /// Does what time brings to the controller of several brokers.
    pub(super) fn control(&mut self, now: Now, out: &mut Outbox) {
        let due_us = self.control_due_us();
        if due_us.is_some_and(|due_us| due_us <= now.monotonic_us) {
            self.controller().published.give_up_waiting(now, out);
            self.next_change(now, out);
        }
    }

    /// Takes up the next change if none is under way.
    fn next_change(&mut self, now: Now, out: &mut Outbox) {
        loop {
            let config = self.config.clone();
            // Others cannot reach a controller that stops: they are not silent.
            let is_leaving = self.is_leaving;
            let controller = self.controller();
            if controller.current.is_some() {
                return;
            }
            if !controller.missing_news.is_empty() {
                return self.tell_of_missing_partitions(Then::Nothing, out);
            }
            let due = match controller.failed || is_leaving {
                true => Vec::new(),
                false => controller.decide_by_time(now),
            };
            if !due.is_empty() {
                return self.change(now, due, Then::Nothing, out);
            }
            let Some((from, ask)) = controller.queue.pop_front() else {
                return self.close_when_idle(out);
            };
            if matches!(ask, AdminAsk::ProducerId)
                && let Some(id) = controller.producer_ids.next()
            {
                out.answer(
                    from,
                    Answer::Admin(AdminAnswer::ProducerId(Ok(ProducerId(id)))),
                );
                continue;
            }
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
                out.answer(from, Answer::Admin(answer));
                continue;
            }
            self.change(now, records, then, out);
        }
    }

    /// Appends records; what follows happens when they are durable and in force.
    fn change(&mut self, now: Now, mut records: Vec<Record>, mut then: Then, out: &mut Outbox) {
        if records.len() > limits::METADATA_BATCH_RECORDS_MAX {
            let mut batches = Vec::new();
            metadata::put_batches(&mut batches, records);
            let mut rest = VecDeque::from(batches);
            records = rest.pop_front().expect("there are records");
            then = Then::GoOn(rest, Box::new(then));
        }
        let controller = self.controller();
        let before = &controller.state.image;
        let mut touched: Vec<TopicId> = records
            .iter()
            .filter_map(|record| touched_topic(before, record))
            .collect();
        let mut image = before.clone();
        for record in &records {
            image
                .replay(record)
                .expect("what was decided on this image applies to it");
            touched.extend(touched_topic(&image, record));
        }
        touched.sort();
        touched.dedup();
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
        controller
            .missing
            .retain(|it| image.partition(it.topic, it.index).is_some());
        let next = Arc::new(Change {
            image: Arc::new(shown(image, controller.node, &controller.missing)),
            offset: Offset(log_end.0 + records.len() as i64 - 1),
            touched,
        });
        controller.current = Some(Current {
            next,
            records,
            batch: batch.into(),
            then,
            stage: Stage::Appending,
        });
        let appended = controller.store.append(&checked, pieces, epoch, now);
        controller.store.drive(now, &mut out.operations);
        if appended.is_err() {
            self.change_failed(now, out);
        }
    }

    pub(super) fn handle_metadata_store(
        &mut self,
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
                let current = controller.current.as_mut().expect("a change was appended");
                current.stage = Stage::Syncing;
                self.submit_task(Waiting::MetadataSync, Task::Sync { file }, out);
            }
            Some(Event::Durable { .. }) => self.cut_metadata_log(out),
            Some(Event::SegmentsDeleted { segments }) => {
                self.metadata_segments_deleted(segments, out);
            }
            Some(Event::AppendsFailed { .. }) => self.change_failed(now, out),
            Some(Event::Offline { why, .. }) => self.metadata_failed(now, &why, out),
            _ => {}
        }
    }

    pub(super) fn metadata_synced(&mut self, now: Now, outcome: TaskOutcome, out: &mut Outbox) {
        if let TaskOutcome::Finished(Err(error)) = outcome {
            return self.metadata_failed(now, &format!("a sync: {error}"), out);
        }
        let (shards, own) = (self.shards, self.id);
        let controller = self.controller();
        let current = controller.current.as_mut().expect("a change was synced");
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
        if let Then::Leave(left) = &mut current.then {
            // The shards have closed their logs, and take no more changes.
            let left = std::mem::take(left);
            controller.current = None;
            return self.leave(now, left, out);
        }
        current.stage = Stage::Installing { missing: shards };
        current.next.send(Desk::Metadata.of(own), shards, out);
    }

    /// Has the shards show clients which partitions are missing now.
    fn tell_of_missing_partitions(&mut self, then: Then, out: &mut Outbox) {
        let (shards, own) = (self.shards, self.id);
        let controller = self.controller();
        let touched = std::mem::take(&mut controller.missing_news);
        let image = controller.state.image.clone();
        let next = Arc::new(Change {
            image: Arc::new(shown(image, controller.node, &controller.missing)),
            offset: Offset(controller.state.position.end.0 - 1),
            touched: touched.iter().copied().collect(),
        });
        next.send(Desk::Metadata.of(own), shards, out);
        controller.current = Some(Current {
            next,
            records: Vec::new(),
            batch: Bytes::new(),
            then,
            stage: Stage::Installing { missing: shards },
        });
    }

    /// A partition is missing, or there again.
    pub(super) fn note_missing(
        &mut self,
        now: Now,
        partition: PartitionId,
        is_missing: bool,
        out: &mut Outbox,
    ) {
        if self.is_closing() {
            return;
        }
        // Other nodes' controllers hear of it by [`Shard::note_directory`].
        let Some(controller) = &mut self.controller else {
            return;
        };
        let changed = match is_missing {
            true => controller.missing.insert(partition),
            false => controller.missing.remove(&partition),
        };
        if changed {
            controller.missing_news.insert(partition.topic);
        }
        self.next_change(now, out);
    }

    /// One shard has the new image.
    pub(super) fn installed(&mut self, now: Now, out: &mut Outbox) {
        let controller = self.controller();
        let current = controller
            .current
            .as_mut()
            .expect("a change is being installed");
        let Stage::Installing { missing } = &mut current.stage else {
            unreachable!("shards answer what they were sent")
        };
        *missing -= 1;
        if *missing > 0 {
            return;
        }
        let done = controller.current.take().expect("just seen");
        if !controller.missing_news.is_empty() {
            // A partition of this change, as a rule: the client that is answered sees it without a leader.
            return self.tell_of_missing_partitions(done.then, out);
        }
        match done.then {
            Then::Nothing => {}
            Then::Answer(to, answer) => out.answer(to, Answer::Admin(answer)),
            Then::GiveProducerId(to, block) => {
                controller.producer_ids = block.start.0..block.end.0;
                let id = controller.producer_ids.next().expect("a block has ids");
                out.answer(
                    to,
                    Answer::Admin(AdminAnswer::ProducerId(Ok(ProducerId(id)))),
                );
            }
            Then::GoOn(mut rest, then) => {
                let records = rest.pop_front().expect("there is a rest");
                let then = match rest.is_empty() {
                    true => *then,
                    false => Then::GoOn(rest, then),
                };
                return self.change(now, records, then, out);
            }
            Then::Leave(_) => unreachable!("nobody is told of it"),
        }
        self.next_change(now, out);
    }

    /// Nothing can be changed any more: the broker stops.
    fn metadata_failed(&mut self, now: Now, why: &str, out: &mut Outbox) {
        self.controller().failed = true;
        self.fail(format!("the metadata log has failed: {why}"));
        self.metadata_disk_failed(why, out);
        self.change_failed(now, out);
    }

    fn change_failed(&mut self, now: Now, out: &mut Outbox) {
        let Some(failed) = self.controller().current.take() else {
            return;
        };
        let error = ErrorCode::KAFKA_STORAGE_ERROR;
        let then = match failed.then {
            Then::GoOn(_, then) => *then,
            then => then,
        };
        match then {
            Then::GoOn(..) => unreachable!("a change goes on once"),
            Then::Nothing => {}
            Then::GiveProducerId(to, _) => {
                out.answer(to, Answer::Admin(AdminAnswer::ProducerId(Err(error))));
            }
            Then::Answer(to, answer) => {
                let answer = all_refused(answer, &storage_failure());
                out.answer(to, Answer::Admin(answer));
            }
            Then::Leave(_) => return self.metadata_closed(out),
        }
        self.next_change(now, out);
    }

    /// The last change: this broker leaves the cluster, so that the next start on this directory does not
    /// wait for its session to end.
    pub(super) fn leave_cluster(&mut self, now: Now, out: &mut Outbox) {
        let controller = self.controller();
        let batches = metadata::stop(&controller.state.image, controller.node);
        self.leave(now, batches.into(), out);
    }

    fn leave(&mut self, now: Now, mut left: VecDeque<Vec<Record>>, out: &mut Outbox) {
        match left.pop_front() {
            Some(records) if !self.controller().failed => {
                self.change(now, records, Then::Leave(left), out);
            }
            _ => self.metadata_closed(out),
        }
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
        AdminAnswer::Elected(_) => AdminAnswer::Elected(Err(why.clone())),
        AdminAnswer::ProducerId(_) => AdminAnswer::ProducerId(Err(why.code)),
        AdminAnswer::Broker(answer) => AdminAnswer::Broker(answer.failed(why.code)),
    }
}

/// The topic that a record is about, by the image before or after it.
fn touched_topic(image: &Image, record: &Record) -> Option<TopicId> {
    match record {
        MetadataRecord::Topic(it) => Some(it.topic_id),
        MetadataRecord::Partition(it) => Some(it.topic_id),
        MetadataRecord::PartitionChange(it) => Some(it.topic_id),
        MetadataRecord::RemoveTopic(it) => Some(it.topic_id),
        MetadataRecord::Config(it) if it.resource_type == Resource::TOPIC => {
            image.topic(&it.resource_name).map(|topic| topic.id)
        }
        _ => None,
    }
}
