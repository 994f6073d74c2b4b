//! The metadata log's owner, on shard 0: one voter that is always the leader.
//!
//! Changes are made one at a time, in the order of [`Inputs`]: decided and replayed off the shard, appended,
//! synced (Kafka's quorum syncs every append) and published. Brokers get their response at the commit. A client's
//! response is held until this node's shards have applied the change, so that the client finds it on any connection.
//!
//! A failed append is repeated in the [`Reserve`], unless the change can wait. Otherwise it changes nothing, sessions
//! included, and its request gets KAFKA_STORAGE_ERROR. After a failed sync every request does, because what the disk
//! holds is unknown until the next start.

mod decision;
mod inputs;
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

use crate::config::BrokerConfig;
use crate::controller::active::{ActiveController, Then, all_refused, refused};
use crate::controller::admin::{AdminAnswer, AdminAsk};
use crate::controller::{self, Loss, Record, Sessions, shortage};
use crate::controller_host::active_slot::{ActiveSlot, Call, not_controller, refuse_pending};
use crate::integrity::FileCheck;
use crate::io::{Outcome, Pieces};
use crate::job::JobOutput;
use crate::mail::{Answer, Outbox, QuorumState, ReplicaNews};
use crate::metadata::{self, Refusal, Snapshots, State, VoterNode};
use crate::metadata_job::MetadataJob;
use crate::shard_env::ShardEnv;
use crate::sorted::SortedSet;
use crate::store::exhaustion::is_for_want_of_room;
use crate::store::jobs::{self, Flush};
use crate::store::{Event, Store};
use crate::types::{LeaderEpoch, NodeId, Now, Offset, PartitionId, ReturnTo, Uuid};
use crate::wire::ErrorCode;
use decision::{Change, Decided, Effect, Turn};
use inputs::Inputs;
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
    node: NodeId,
    active: ActiveSlot,
    /// What is committed.
    state: State,
    /// The brokers as the active controller last knew them.
    observers: Vec<controller::Observer>,
    epoch: LeaderEpoch,
    published: Published,
    store: Store,
    snapshots: Snapshots,
    /// One is being written.
    is_snapshotting: bool,
    /// The steps that the periodic check of its files may still take.
    file_check_steps: u8,
    inputs: Inputs,
    /// The batch that is being appended. The active controller is not lent meanwhile.
    current: Option<Box<Change>>,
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
            node: seed.rules.node,
            state: seed.state.clone(),
            observers: Vec::new(),
            active: ActiveSlot::new(ActiveController::new(
                seed.rules,
                seed.state,
                sessions,
                seed.balance_interval_ms,
                seed.seed,
                seed.now,
            )),
            store: seed.store,
            snapshots: seed.snapshots,
            is_snapshotting: false,
            file_check_steps: 0,
            inputs: Inputs::default(),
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
        self.active().sessions.admit_own_broker(incarnation);
    }

    fn active(&mut self) -> &mut ActiveController {
        self.active.get_mut().expect("no job is deciding")
    }

    /// Whether a change is being decided or appended.
    fn is_busy(&self) -> bool {
        self.current.is_some() || self.active.get().is_none()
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

    /// Whether no change is under way or waits, and no file is being restored.
    pub(crate) fn is_idle(&self) -> bool {
        !self.is_busy()
            && !self.inputs.has_requests()
            && self.store.integrity().file_check() != FileCheck::Running
    }

    /// How the metadata log's quorum stands.
    pub(crate) fn quorum(&self) -> QuorumState {
        let state = &self.state;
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
            leader: self.node,
            epoch: self.epoch,
            log_end: self.store.log().log_end(),
            voters: state.quorum.voters.clone().unwrap_or_else(registered),
            observers: match self.active.get() {
                Some(active) => active.sessions.observers().collect(),
                None => self.observers.clone(),
            },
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
        self.inputs.push_request((from, ask));
        self.next_change(env, now, out);
    }

    /// When [`Controller::handle_timeout`] has something to do, microseconds.
    pub(crate) fn poll_timeout(&self, env: &ShardEnv) -> Option<u64> {
        if self.is_closing {
            return None;
        }
        match env.is_leaving || self.is_busy() {
            // Only who waits for news is answered; what else is due comes after the change that is under way.
            true => self.published.poll_timeout(),
            false => {
                let timed = (self.active.get().and_then(ActiveController::poll_timeout))
                    .into_iter()
                    .chain(self.inputs.has_losses().then_some(0))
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
            if let Some(job) = self.reserve.poll_job(now, &self.state.image) {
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
        // Such a controller makes no timed decision, so it would never come back to them.
        if (self.failed || env.is_leaving)
            && let Some(active) = self.active.get_mut()
        {
            refuse_pending(active, &not_controller(), out);
        }
        while self.failed
            && !self.is_busy()
            && let (_, Some((from, ask))) = self.inputs.take_turn()
        {
            out.answer(from, Answer::Admin(refused(&ask, &storage_failure())));
        }
        while !self.failed && !self.is_closing && !self.is_busy() {
            let (losses, request) = self.inputs.take_turn();
            let turn = Turn {
                now,
                epoch: self.epoch,
                config: env.config.clone(),
                losses,
                // Others cannot reach a controller that stops: they are not silent.
                may_decide_due: !env.is_leaving && self.paused_until_us <= now.monotonic_us,
                request,
                is_disk_full: self.reserve.is_in_use(),
            };
            if !turn.is_routine(self.active()) {
                return self.decide_off_shard(env, out, move |active| turn.run(active));
            }
            let decided = turn.run(self.active());
            self.act(env, now, decided, out);
            if !self.inputs.has_requests() {
                return;
            }
        }
    }

    fn decide_off_shard(
        &mut self,
        env: &mut ShardEnv,
        out: &mut Outbox,
        decide: impl FnOnce(&mut ActiveController) -> Decided + Send + 'static,
    ) {
        let mut active = self.active.lend();
        self.observers = active.sessions.observers().collect();
        let job = MetadataJob::new(move || (decide(&mut active), active));
        env.submit(job, out, |it: &mut Controller, env, now, result, out| {
            let (decided, active) = result.into_inner();
            it.active.take_back(active, now, &env.config, out);
            it.act(env, now, decided, out);
            it.next_change(env, now, out);
        });
    }

    fn act(&mut self, env: &mut ShardEnv, now: Now, decided: Decided, out: &mut Outbox) {
        if let Some(request) = decided.undecided {
            self.inputs.put_back(request);
        }
        if let Some(request) = self.active().balancer.take_request() {
            env.submit(
                MakePlans { request },
                out,
                |controller: &mut Controller, env, now, plans, out| {
                    controller.call(now, &env.config, Call::Planned(Box::new(plans)), out);
                },
            );
        }
        match decided.effect {
            Effect::Nothing => {}
            Effect::Response(to, response) => self.respond(to, response, out),
            Effect::Change(change) => {
                self.sessions_before = Some(decided.sessions_before);
                self.current = Some(change);
                self.append_change(env, now, out);
            }
        }
    }

    /// Prepares the next batch of a change that one batch cannot hold.
    fn continue_change(
        &mut self,
        env: &mut ShardEnv,
        now: Now,
        (mut rest, then): (VecDeque<Vec<Record>>, Box<Then>),
        out: &mut Outbox,
    ) {
        let records = rest.pop_front().expect("there is a rest");
        let then = match rest.is_empty() {
            true => *then,
            false => Then::GoOn(rest, then),
        };
        let sessions_before = self.sessions_before.take().expect("a change has begun");
        let epoch = self.epoch;
        self.decide_off_shard(env, out, move |active| Decided {
            sessions_before,
            undecided: None,
            effect: Effect::Change(Change::of(active, now, epoch, records, then)),
        });
    }

    fn append_change(&mut self, env: &mut ShardEnv, now: Now, out: &mut Outbox) {
        if self.failed {
            return self.change_failed(env, now, &storage_failure(), out);
        }
        let current = self.current.as_ref().expect("a change is under way");
        let pieces = Pieces::from(&decision::unplaced(&current.batch)[..]);
        let appended = self.store.append(&current.checked, pieces, self.epoch, now);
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
                if base == self.state.position.end {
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
                if self.current.as_ref().is_some_and(|change| change.can_wait) {
                    let why = shortage::disk_full(&[self.node]);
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
        let current = *self.current.take().expect("a change was synced");
        self.active().state = current.after.clone();
        self.state = current.after;
        self.snapshots.appended(current.batch.len() as u64);
        self.published.add(self.state.position, current.batch, out);
        assert_eq!(self.state.position.end, self.store.log().log_end());
        self.reserve.review_later(now);
        self.unclean_elections += current.unclean.len() as u64;
        for line in self.active().take_fenced().iter().chain(&current.unclean) {
            warn!(target: LOG_TARGET, "{line}");
        }
        env.record_decided(current.events, out);
        match current.then {
            Then::Nothing => {}
            Then::Answer(to, response) => self.respond(to, response, out),
            Then::GoOn(rest, then) => self.continue_change(env, now, (rest, then), out),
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
        self.active().fencing.clear();
        if let Some(sessions) = self.sessions_before.take() {
            self.active().sessions = sessions;
        }
        let then = match failed.then {
            Then::GoOn(_, then) => *then,
            then => then,
        };
        match then {
            Then::GoOn(..) => unreachable!("a change goes on once"),
            Then::Nothing => {
                refuse_pending(self.active(), why, out);
                self.active().retry_due();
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
        let (image, node) = (&self.state.image, self.node);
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
                let (epoch, then) = (self.epoch, Then::Leave(left));
                self.current = Some(Change::of(self.active(), now, epoch, records, then));
                self.append_change(env, now, out);
            }
            _ => self.has_left = true,
        }
    }

    pub(crate) fn state(&self) -> &State {
        &self.state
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

    pub(crate) fn on_broker_lost(&mut self, id: NodeId, epoch: i64, loss: Loss) {
        self.inputs.push_loss((id, epoch, loss));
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

    pub(crate) fn call(&mut self, now: Now, config: &BrokerConfig, call: Call, out: &mut Outbox) {
        self.active.call(now, config, call, out);
    }
}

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
