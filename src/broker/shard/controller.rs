//! The metadata log's owner, on shard 0: one voter that is always the leader.
//!
//! Changes are made one at a time, in the order of their requests: decided against the image, appended, synced
//! (Kafka's quorum syncs every append), replayed and published. Brokers get their response at the commit. A client's
//! response is held until this node's shards have applied the change, so that the client finds it on any connection.
//!
//! A failed append is repeated in the [`Reserve`], unless the change can wait. Otherwise it changes nothing, sessions
//! included, and its request gets KAFKA_STORAGE_ERROR. After a failed sync every request does, because what the disk
//! holds is unknown until the next start.

use super::active::{ActiveController, all_refused, refused, unclean_election};
use super::admin::{AdminAnswer, AdminAsk};
use super::mail::Answer;
use super::published::Published;
use super::reserve::Reserve;
use super::shortage::{self, Urgency};
use super::{
    ControlPlane, ControlTask, Outbox, Partitions, QuorumState, ReplicaNews, ReturnTo, Shard,
    Waiting,
};
use crate::batch::{self, Rules, TimestampType};
use crate::controller::{self, Sessions};
use crate::io::{Outcome, Pieces};
use crate::limits;
use crate::metadata::{self, Image, Refusal, Snapshots, State, VoterNode};
use crate::sorted::SortedSet;
use crate::store::{Event, Store, Task, TaskOutcome};
use crate::types::{LeaderEpoch, NodeId, Now, Offset, PartitionId, Uuid};
use crate::wire::{ErrorCode, MetadataRecord};
use bytes::Bytes;
use std::collections::VecDeque;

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
    pub(super) active: ActiveController,
    pub(super) epoch: LeaderEpoch,
    pub(super) published: Published,
    pub(super) store: Store,
    pub(super) snapshots: Snapshots,
    /// One is being written.
    pub(super) is_snapshotting: bool,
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
    pub(super) reserve: Reserve,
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
        let sessions = Sessions::new(
            seed.session_timeout_ms,
            &seed.state.image,
            seed.node,
            seed.now,
        );
        Controller {
            epoch: seed.epoch,
            published: Published::new(seed.state.position),
            active: ActiveController::new(
                seed.rules,
                seed.state,
                sessions,
                seed.balance_interval_ms,
                seed.seed,
                seed.now,
            ),
            store: seed.store,
            snapshots: seed.snapshots,
            is_snapshotting: false,
            queue: VecDeque::new(),
            current: None,
            failed: false,
            held: VecDeque::new(),
            applied: Offset(-1),
            paused_until_us: u64::MAX,
            sessions_before: None,
            reserve: Reserve::default(),
            unclean_elections: 0,
            write_errors: 0,
        }
    }

    /// Keeps disk space for changes and starts on a full disk.
    pub(crate) fn keep_reserve(&mut self, reserve: Reserve) {
        self.reserve = reserve;
    }

    /// Lets the broker of this process register.
    pub(crate) fn admit_own_broker(&mut self, incarnation: Uuid) {
        self.active.sessions.admit_own_broker(incarnation);
    }

    fn committed_offset(&self) -> Offset {
        Offset(self.active.state.position.end.0 - 1)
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

    /// Whether the change under way is a client's, and must not use the reserve.
    fn can_change_wait(&self) -> bool {
        self.current.as_ref().is_some_and(|current| {
            matches!(&current.then, Then::Answer(_, answer) if !matches!(answer, AdminAnswer::Broker(_)))
                && Urgency::of(&self.active.state.image, &current.records) == Urgency::CanWait
        })
    }

    /// Whether no change is under way or waits.
    pub(super) fn is_idle(&self) -> bool {
        self.current.is_none() && self.queue.is_empty()
    }
}

impl ControlPlane {
    /// How the metadata log's quorum stands.
    pub(super) fn quorum(&self) -> QuorumState {
        let controller = self.controller.as_ref().expect("shard 0 is asked");
        let state = &controller.active.state;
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
            leader: controller.active.rules.node,
            epoch: controller.epoch,
            log_end: controller.store.log().log_end(),
            voters: state.quorum.voters.clone().unwrap_or_else(registered),
            observers: controller.active.sessions.observers().collect(),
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
            return out.answer(from, Answer::Admin(refused(&ask, &storage_failure())));
        }
        let controller = self.controller.as_mut().expect("shard 0 is asked");
        controller.queue.push_back((from, ask));
        self.next_change(partitions, now, out);
    }

    /// The committed metadata of the controller or the voter on this shard.
    fn committed(&self) -> Option<&State> {
        match &self.voter {
            Some(host) => host.voter.is_member().then(|| host.voter.state()),
            None => self
                .controller
                .as_ref()
                .map(|controller| &controller.active.state),
        }
    }

    fn controller(&mut self) -> &mut Controller {
        self.controller
            .as_mut()
            .expect("shard 0 owns the metadata log")
    }

    /// When [`ControlPlane::control`] has something to do, microseconds.
    pub(super) fn control_due_us(&self, partitions: &Partitions) -> Option<u64> {
        let Some(controller) = &self.controller else {
            return self.voter.as_ref()?.poll_timeout();
        };
        if self.is_closing() {
            return None;
        }
        match partitions.is_leaving || controller.current.is_some() {
            // Only who waits for news is answered; what else is due comes after the change that is under way.
            true => controller.published.poll_timeout(),
            false => {
                let timed = controller
                    .active
                    .poll_timeout()
                    .into_iter()
                    .chain(controller.reserve.poll_timeout())
                    .min()
                    .filter(|_| !controller.failed)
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
        if self.voter.is_some() {
            return self.with_voter(partitions, now, out, |host, _| {
                host.voter.handle_timeout(now)
            });
        }
        let due_us = self.control_due_us(partitions);
        if due_us.is_some_and(|due_us| due_us <= now.monotonic_us) {
            self.controller().published.give_up_waiting(now, out);
            let controller = self.controller();
            if let Some(task) = controller
                .reserve
                .poll_task(now, &controller.active.state.image)
            {
                partitions.submit_task(Waiting::Control(ControlTask::MetadataReserve), task, out);
            }
            self.next_change(partitions, now, out);
        }
    }

    pub(super) fn reserve_allocated(&mut self, now: Now, outcome: &TaskOutcome) {
        let lacks_space = matches!(outcome, TaskOutcome::Finished(Err(error)) if super::is_for_want_of_room(error));
        self.controller().reserve.on_allocated(now, lacks_space);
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
            controller.sessions_before = Some(controller.active.sessions.clone());
            let is_paused = now.monotonic_us < controller.paused_until_us;
            let due = match controller.failed || is_leaving || is_paused {
                true => Vec::new(),
                false => controller.active.decide_due(now, &config),
            };
            if !due.is_empty() {
                return self.change(partitions, now, due, Then::Nothing, out);
            }
            let Some((from, ask)) = controller.queue.pop_front() else {
                return self.close_when_idle(partitions, out);
            };
            if controller.failed {
                out.answer(from, Answer::Admin(refused(&ask, &storage_failure())));
                continue;
            }
            let full_node = controller.reserve.is_in_use().then_some(config.node_id);
            controller.active.shortage.update(Vec::from_iter(full_node));
            let (records, then) = controller
                .active
                .decide_within_limits(now, &config, from, ask);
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
        let before = &controller.active.state.image;
        let mut image = before.clone();
        let mut unclean = Vec::new();
        for record in &records {
            unclean.extend(unclean_election(&image, record));
            image
                .replay(record)
                .expect("what was decided on this image applies to it");
        }
        let (epoch, version) = (controller.epoch, before.metadata_version());
        controller.active.note_settings(&records);
        let log_end = controller.store.log().log_end();
        let batch = metadata::encode_batch(&records, log_end, epoch, now.wall, version);
        controller.current = Some(Current {
            records,
            batch: batch.into(),
            then,
            unclean,
        });
        self.append_change(partitions, now, out);
    }

    fn append_change(&mut self, partitions: &mut Partitions, now: Now, out: &mut Outbox) {
        let controller = self.controller();
        let current = controller.current.as_ref().expect("a change is under way");
        let mut unplaced = current.batch.to_vec();
        unplaced[..size_of::<Offset>()].fill(0);
        let pieces = Pieces::from(&unplaced[..]);
        // What is written is checked like anything else: a broken metadata log would be fatal.
        let checked = batch::check(pieces.chunks(), pieces.len(), &OWN_BATCH)
            .expect("a batch of our own is sound");
        let appended = controller
            .store
            .append(&checked, pieces, controller.epoch, now);
        controller.store.drive(now, &mut out.operations);
        if appended.is_err() {
            self.change_failed(partitions, now, &storage_failure(), out);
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
                let base = controller.store.log().active_segment().base;
                // The first batch of a segment is durable only with the segment's name.
                let task = if base == controller.active.state.position.end {
                    Task::Flush {
                        file,
                        doubted: 0..0,
                        names: Some(controller.store.directory().to_path_buf()),
                    }
                } else {
                    Task::Sync { file }
                };
                partitions.submit_task(Waiting::Control(ControlTask::MetadataSync), task, out);
            }
            Some(Event::Durable { .. }) => self.cut_metadata_log(out),
            Some(Event::SegmentsDeleted { segments }) => {
                self.metadata_segments_deleted(partitions, segments, out);
            }
            Some(Event::AppendsFailed { .. }) => {
                if controller.can_change_wait() {
                    let why = shortage::disk_full(&[controller.active.rules.node]);
                    return self.change_failed(partitions, now, &why, out);
                }
                if controller.current.is_none() || !controller.reserve.take(now) {
                    return self.change_failed(partitions, now, &storage_failure(), out);
                }
                tracing::warn!("the metadata log continues in its reserve: free space on its disk");
                controller.store.continue_in_reserve();
                self.append_change(partitions, now, out);
            }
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
            .active
            .state
            .replay_appended(&current.records, controller.epoch, now.wall)
            .expect("it has been replayed on a copy of this state");
        controller.snapshots.appended(current.batch.len() as u64);
        let batch = std::mem::take(&mut current.batch);
        controller
            .published
            .add(controller.active.state.position, batch, out);
        assert_eq!(
            controller.active.state.position.end,
            controller.store.log().log_end()
        );
        controller.reserve.review_later(now);
        controller.unclean_elections += current.unclean.len() as u64;
        for line in controller
            .active
            .take_fenced()
            .iter()
            .chain(&current.unclean)
        {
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
        self.change_failed(partitions, now, &storage_failure(), out);
    }

    fn change_failed(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        why: &Refusal,
        out: &mut Outbox,
    ) {
        let Some(failed) = self.controller().current.take() else {
            return;
        };
        let controller = self.controller();
        controller.write_errors += 1;
        controller.active.fencing.clear();
        if let Some(sessions) = controller.sessions_before.take() {
            controller.active.sessions = sessions;
        }
        let then = match failed.then {
            Then::GoOn(_, then) => *then,
            then => then,
        };
        match then {
            Then::GoOn(..) => unreachable!("a change goes on once"),
            Then::Nothing => {
                controller.active.may_elect_uncleanly = true;
                controller.paused_until_us = now.monotonic_us + RETRY_US;
            }
            Then::Answer(to, answer) => {
                let answer = all_refused(answer, why);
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
        let (image, node) = (&controller.active.state.image, controller.active.rules.node);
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
        self.control
            .committed()
            .map_or(self.image(), |state| &state.image)
    }

    /// The offset of the last record in [`Shard::committed_image`].
    pub(crate) fn committed_offset(&self) -> Offset {
        let committed = self.control.committed();
        committed.map_or(self.partitions.image_offset, |state| {
            Offset(state.position.end.0 - 1)
        })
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
        match &mut self.control.voter {
            Some(host) => host.process_ended(id, epoch),
            None => self.control.controller().active.process_ended(id, epoch),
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
