//! The metadata log's owner, on shard 0: one voter that is always the leader.
//!
//! Changes are made one at a time, in the order of their requests: decided against the image, appended, synced
//! (Kafka's quorum syncs every append), replayed and published. Brokers get their response at the commit. A client's
//! response is held until this node's shards have applied the change, so that the client finds it on any connection.
//!
//! A failed append is repeated in the [`Reserve`], unless the change can wait. Otherwise it changes nothing, sessions
//! included, and its request gets KAFKA_STORAGE_ERROR. After a failed sync every request does, because what the disk
//! holds is unknown until the next start.

mod offered_snapshot;
mod planning;
mod published;
mod removed_files;
mod reserve;
mod snapshots;

pub(crate) use planning::MakePlans;
pub(crate) use published::Published;
pub(crate) use removed_files::LastMetadataCheck;
pub(crate) use reserve::{Reserve, SpaceCheck};

use crate::batch::{self, Rules, TimestampType};
use crate::config::BrokerConfig;
use crate::controller::active::{ActiveController, Then, all_refused, refused, unclean_election};
use crate::controller::admin::{AdminAnswer, AdminAsk};
use crate::controller::shortage::{self, Urgency};
use crate::controller::{self, Record, Sessions};
use crate::integrity::FileCheck;
use crate::io::{Outcome, Pieces};
use crate::job::JobOutput;
use crate::limits;
use crate::mail::{Answer, Outbox, QuorumState, ReplicaNews};
use crate::metadata::{self, Refusal, Snapshots, State, VoterNode};
use crate::shard_env::ShardEnv;
use crate::sorted::SortedSet;
use crate::store::exhaustion::is_for_want_of_room;
use crate::store::jobs::{self, Flush};
use crate::store::{Event, Store};
use crate::types::{LeaderEpoch, NodeId, Now, Offset, PartitionId, ReturnTo, Uuid};
use crate::wire::ErrorCode;
use bytes::Bytes;
use millstream_client::internal::BalancerStatus;
use std::collections::VecDeque;
use std::io;

const LOG_TARGET: &str = "millstream::controller::host";

/// The slot of the metadata log's store among the shard's tokens.
const SLOT: u32 = u32::MAX;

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
    active: ActiveController,
    epoch: LeaderEpoch,
    published: Published,
    store: Store,
    snapshots: Snapshots,
    /// One is being written.
    is_snapshotting: bool,
    /// The steps that the periodic check of its files may still take.
    file_check_steps: u8,
    queue: VecDeque<(ReturnTo, AdminAsk)>,
    current: Option<Current>,
    failed: bool,
    /// Responses to clients, each with the offset that this node's shards must have applied first.
    held: VecDeque<(Offset, ReturnTo, AdminAnswer)>,
    applied: Offset,
    /// No timed decision is made before this time, in microseconds. Brokers are not fenced while their heartbeats
    /// cannot reach the controller.
    paused_until_us: u64,
    /// The sessions before the decision that is being appended.
    sessions_before: Option<Sessions>,
    reserve: Reserve,
    unclean_elections: u64,
    /// Failed appends and snapshots.
    write_errors: u64,
    /// The shards close their logs: no further request is taken.
    is_closing: bool,
    /// The last change is made or has failed, and the shutdown does not know yet.
    has_left: bool,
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
            file_check_steps: 0,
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
            is_closing: false,
            has_left: false,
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

    /// Whether no change is under way or waits, and no file is being restored.
    pub(crate) fn is_idle(&self) -> bool {
        self.current.is_none()
            && self.queue.is_empty()
            && self.store.integrity().file_check() != FileCheck::Running
    }

    /// How the metadata log's quorum stands.
    pub(crate) fn quorum(&self) -> QuorumState {
        let state = &self.active.state;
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
            leader: self.active.rules.node,
            epoch: self.epoch,
            log_end: self.store.log().log_end(),
            voters: state.quorum.voters.clone().unwrap_or_else(registered),
            observers: self.active.sessions.observers().collect(),
        }
    }

    pub(crate) fn admin(
        &mut self,
        env: &mut ShardEnv,
        now: Now,
        from: ReturnTo,
        ask: AdminAsk,
        out: &mut Outbox,
    ) {
        if self.is_closing {
            return out.answer(from, Answer::Admin(refused(&ask, &storage_failure())));
        }
        self.queue.push_back((from, ask));
        self.next_change(env, now, out);
    }

    /// When [`Controller::handle_timeout`] has something to do, microseconds.
    pub(crate) fn poll_timeout(&self, env: &ShardEnv) -> Option<u64> {
        if self.is_closing {
            return None;
        }
        match env.is_leaving || self.current.is_some() {
            // Only who waits for news is answered; what else is due comes after the change that is under way.
            true => self.published.poll_timeout(),
            false => {
                let timed = self
                    .active
                    .poll_timeout()
                    .into_iter()
                    .chain(self.reserve.poll_timeout())
                    .min()
                    .filter(|_| !self.failed)
                    .map(|due_us| due_us.max(self.paused_until_us));
                timed.into_iter().chain(self.published.poll_timeout()).min()
            }
        }
    }

    /// Does what time brings to the controller of several brokers.
    pub(crate) fn handle_timeout(&mut self, env: &mut ShardEnv, now: Now, out: &mut Outbox) {
        let due_us = self.poll_timeout(env);
        if due_us.is_some_and(|due_us| due_us <= now.monotonic_us) {
            self.published.give_up_waiting(now, out);
            if let Some(job) = self.reserve.poll_job(now, &self.active.state.image) {
                env.submit(
                    job,
                    out,
                    |controller: &mut Controller, _, now, result, _| {
                        let lacks_space = result.is_err_and(|error| is_for_want_of_room(&error));
                        controller.reserve.on_allocated(now, lacks_space);
                    },
                );
            }
            self.next_change(env, now, out);
        }
    }

    /// Takes up the next change if none is under way.
    fn next_change(&mut self, env: &mut ShardEnv, now: Now, out: &mut Outbox) {
        loop {
            let config = env.config.clone();
            // Others cannot reach a controller that stops: they are not silent.
            let is_leaving = env.is_leaving;
            if self.current.is_some() {
                return;
            }
            self.sessions_before = Some(self.active.sessions.clone());
            let is_paused = now.monotonic_us < self.paused_until_us;
            let due = match self.failed || is_leaving || is_paused {
                true => Vec::new(),
                false => self.active.decide_due(now, &config),
            };
            if let Some(request) = self.active.balancer.take_request() {
                env.submit(
                    MakePlans { request },
                    out,
                    |controller: &mut Controller, _, _, plans, _| {
                        controller.active.balancer.on_planned(plans);
                    },
                );
            }
            if !due.is_empty() {
                return self.change(env, now, due, Then::Nothing, out);
            }
            let Some((from, ask)) = self.queue.pop_front() else {
                return;
            };
            if self.failed {
                out.answer(from, Answer::Admin(refused(&ask, &storage_failure())));
                continue;
            }
            let full_node = self.reserve.is_in_use().then_some(config.node_id);
            self.active.shortage.update(Vec::from_iter(full_node));
            let (records, then) = self.active.decide_within_limits(now, &config, from, ask);
            if records.is_empty() {
                let Then::Answer(from, answer) = then else {
                    unreachable!("only answers come without a change")
                };
                self.respond(from, answer, out);
                continue;
            }
            self.change(env, now, records, then, out);
        }
    }

    /// Appends records. `then` runs when they are synced and applied.
    fn change(
        &mut self,
        env: &mut ShardEnv,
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
        let before = &self.active.state.image;
        let mut image = before.clone();
        let mut unclean = Vec::new();
        for record in &records {
            unclean.extend(unclean_election(&image, record));
            image
                .replay(record)
                .expect("what was decided on this image applies to it");
        }
        let (epoch, version) = (self.epoch, before.metadata_version());
        self.active.note_records(now, &records);
        let log_end = self.store.log().log_end();
        let batch = metadata::encode_batch(&records, log_end, epoch, now.wall, version);
        self.current = Some(Current {
            records,
            batch: batch.into(),
            then,
            unclean,
        });
        self.append_change(env, now, out);
    }

    fn append_change(&mut self, env: &mut ShardEnv, now: Now, out: &mut Outbox) {
        let current = self.current.as_ref().expect("a change is under way");
        let mut unplaced = current.batch.to_vec();
        unplaced[..size_of::<Offset>()].fill(0);
        let pieces = Pieces::from(&unplaced[..]);
        // What is written is checked like anything else: a broken metadata log would be fatal.
        let checked = batch::check(pieces.chunks(), pieces.len(), &OWN_BATCH)
            .expect("a batch of our own is sound");
        let appended = self.store.append(&checked, pieces, self.epoch, now);
        self.store.start_appends(now, None, &mut out.operations);
        if appended.is_err() {
            self.change_failed(env, now, &storage_failure(), out);
        }
    }

    pub(crate) fn handle_metadata_store(
        &mut self,
        env: &mut ShardEnv,
        now: Now,
        operation: u32,
        outcome: Outcome<JobOutput>,
        out: &mut Outbox,
    ) {
        let event = self
            .store
            .on_completion(operation, outcome, &mut out.operations);
        self.store.start_appends(now, None, &mut out.operations);
        // A roll must not come between an append and the choice of the file to sync.
        if event.is_none() {
            self.continue_file_check(env, now, out);
        }
        match event {
            Some(Event::Appended { to }) => {
                self.store.set_high_watermark(to);
                let file = self.store.active_file();
                let base = self.store.log().active_segment().base;
                // The first batch of a segment is durable only with the segment's name.
                if base == self.active.state.position.end {
                    let names = Some(self.store.directory().to_path_buf());
                    env.submit(
                        Flush {
                            file,
                            doubted: 0..0,
                            names,
                        },
                        out,
                        Controller::metadata_synced,
                    );
                } else {
                    env.submit(jobs::Sync { file }, out, Controller::metadata_synced);
                }
            }
            Some(Event::Durable { .. }) => self.cut_metadata_log(out),
            Some(Event::SegmentsDeleted { segments }) => {
                self.metadata_segments_deleted(env, segments, out);
            }
            Some(Event::AppendsFailed { .. }) => {
                if self.can_change_wait() {
                    let why = shortage::disk_full(&[self.active.rules.node]);
                    return self.change_failed(env, now, &why, out);
                }
                if self.current.is_none() || !self.reserve.take(now) {
                    return self.change_failed(env, now, &storage_failure(), out);
                }
                warn!(target: LOG_TARGET, "the metadata log continues in its reserve: free space on its disk");
                self.store.continue_in_reserve();
                self.append_change(env, now, out);
            }
            Some(Event::Offline { why, .. }) => self.metadata_failed(env, now, &why, out),
            _ => {}
        }
    }

    fn metadata_synced(
        &mut self,
        env: &mut ShardEnv,
        now: Now,
        result: io::Result<()>,
        out: &mut Outbox,
    ) {
        if let Err(error) = result {
            return self.metadata_failed(env, now, &format!("a sync: {error}"), out);
        }
        let mut current = self.current.take().expect("a change was synced");
        self.active
            .state
            .replay_appended(&current.records, self.epoch, now.wall)
            .expect("it has been replayed on a copy of this state");
        self.snapshots.appended(current.batch.len() as u64);
        let batch = std::mem::take(&mut current.batch);
        self.published.add(self.active.state.position, batch, out);
        assert_eq!(self.active.state.position.end, self.store.log().log_end());
        self.reserve.review_later(now);
        self.unclean_elections += current.unclean.len() as u64;
        for line in self.active.take_fenced().iter().chain(&current.unclean) {
            warn!(target: LOG_TARGET, "{line}");
        }
        match current.then {
            Then::Nothing => {}
            Then::Answer(to, response) => self.respond(to, response, out),
            Then::GoOn(mut rest, then) => {
                let records = rest.pop_front().expect("there is a rest");
                let then = if rest.is_empty() {
                    *then
                } else {
                    Then::GoOn(rest, then)
                };
                self.change(env, now, records, then, out);
            }
            // The shards have closed their logs, and take no more changes.
            Then::Leave(left) => return self.leave(env, now, left, out),
        }
        env.replica_news.push(ReplicaNews::Brokers);
        self.continue_file_check(env, now, out);
        self.next_change(env, now, out);
    }

    /// Nothing can be changed any more: the broker stops.
    fn metadata_failed(&mut self, env: &mut ShardEnv, now: Now, why: &str, out: &mut Outbox) {
        self.failed = true;
        env.fail(format!("the metadata log has failed: {why}"));
        env.metadata_disk_failed(why, out);
        self.change_failed(env, now, &storage_failure(), out);
    }

    fn change_failed(&mut self, env: &mut ShardEnv, now: Now, why: &Refusal, out: &mut Outbox) {
        let Some(failed) = self.current.take() else {
            return;
        };
        self.write_errors += 1;
        self.active.fencing.clear();
        if let Some(sessions) = self.sessions_before.take() {
            self.active.sessions = sessions;
        }
        let then = match failed.then {
            Then::GoOn(_, then) => *then,
            then => then,
        };
        match then {
            Then::GoOn(..) => unreachable!("a change goes on once"),
            Then::Nothing => {
                self.active.retry_due();
                self.paused_until_us = now.monotonic_us + RETRY_US;
            }
            Then::Answer(to, answer) => {
                let answer = all_refused(answer, why);
                out.answer(to, Answer::Admin(answer));
            }
            Then::Leave(_) => return self.has_left = true,
        }
        self.next_change(env, now, out);
    }

    /// The last change: this broker leaves the cluster, so that the next start on this directory does not
    /// wait for its session to end.
    pub(crate) fn leave_cluster(&mut self, env: &mut ShardEnv, now: Now, out: &mut Outbox) {
        let (image, node) = (&self.active.state.image, self.active.rules.node);
        let is_fenced = image.broker(node).is_none_or(|broker| broker.fenced);
        let batches = if is_fenced {
            Vec::new()
        } else {
            metadata::stop(image, node)
        };
        self.leave(env, now, batches.into(), out);
    }

    fn leave(
        &mut self,
        env: &mut ShardEnv,
        now: Now,
        mut left: VecDeque<Vec<Record>>,
        out: &mut Outbox,
    ) {
        match left.pop_front() {
            Some(records) if !self.failed => {
                self.change(env, now, records, Then::Leave(left), out);
            }
            _ => self.has_left = true,
        }
    }

    pub(crate) fn state(&self) -> &State {
        &self.active.state
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.failed
    }

    /// Brokers' sessions may expire from now on.
    pub(crate) fn resume(&mut self) {
        self.paused_until_us = 0;
    }

    pub(crate) fn close(&mut self) {
        self.is_closing = true;
    }

    /// Whether [`Controller::leave_cluster`] has ended since the last call.
    pub(crate) fn take_has_left(&mut self) -> bool {
        std::mem::take(&mut self.has_left)
    }

    pub(crate) fn on_broker_lost(&mut self, id: NodeId, epoch: i64, loss: controller::Loss) {
        self.active.on_broker_lost(id, epoch, loss);
    }

    /// All shards have applied the metadata up to that offset.
    pub(crate) fn release_responses(&mut self, applied: Offset, out: &mut Outbox) {
        self.applied = self.applied.max(applied);
        while let Some((_, to, response)) =
            self.held.pop_front_if(|(offset, ..)| *offset <= applied)
        {
            out.answer(to, Answer::Admin(response));
        }
    }

    pub(crate) fn figures(&self) -> ControllerFigures {
        ControllerFigures {
            epoch: self.epoch,
            log_end: self.store.log().log_end(),
            unclean_elections: self.unclean_elections,
            write_errors: self.write_errors,
        }
    }

    /// Takes the status that precedes a heartbeat.
    pub(crate) fn on_status(
        &mut self,
        now: Now,
        status: controller::BrokerStatus,
    ) -> Option<controller::StatusResponse> {
        self.active.on_status(now, status)
    }

    pub(crate) fn describe_balancer(
        &mut self,
        now: Now,
        config: &BrokerConfig,
        dry_run: bool,
    ) -> BalancerStatus {
        self.active.describe_balancer(now, config, dry_run)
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

/// What the active controller adds to the metrics.
pub(crate) struct ControllerFigures {
    pub(crate) epoch: LeaderEpoch,
    pub(crate) log_end: Offset,
    pub(crate) unclean_elections: u64,
    pub(crate) write_errors: u64,
}
