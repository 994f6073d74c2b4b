//! Runs a metadata voter on shard 0: submits its writes, serves its committed log to brokers, and starts and ends the
//! active controller as the node wins and loses elections.

mod decisions;
mod leadership;
mod removed_files;

use crate::config::BrokerConfig;
use crate::controller::active::refused;
use crate::controller::{Loss, Rules};
use crate::controller_host::active_slot::{Call, not_controller, refuse_pending};
use crate::controller_host::single::{
    ControllerFigures, MakePlans, Published, Reserve, SpaceCheck,
};
use crate::log::{self, FileKind};
use crate::mail::{Answer, Outbox, QuorumAnswer, QuorumAsk, QuorumView, ReplicaNews};
use crate::metadata::{self, Acl, Image, QuorumState, State};
use crate::metadata_job::MetadataJob;
use crate::quorum::{
    DiskWrite, Event, JOURNAL_END_NAME, JOURNAL_NAME, JournalWrite, Reassembly, Seed, TaskResult,
    Voter,
};
use crate::random::Random;
use crate::security::{CLUSTER_NAME, Operation, ResourceType};
use crate::shard_env::ShardEnv;
use crate::sorted::SortedMap;
use crate::store::exhaustion::is_for_want_of_room;
use crate::store::{Content, VoterAppend, VoterWrite, WriteStage, files};
use crate::types::{LeaderEpoch, NodeId, Now, ReturnTo, Timestamp};
use leadership::{Leadership, Returned};
use millstream_client::internal::{self, EventKind};
use removed_files::FileCheck;
use std::io;
use std::path::Path;
use std::sync::Arc;

const LOG_TARGET: &str = "millstream::quorum::host";

#[derive(Clone, Copy, PartialEq)]
enum Phase {
    Running,
    /// The node is about to stop. The deadline of the handover, in microseconds, is set when that begins.
    Resigning(Option<u64>),
    Resigned,
    /// No message is handled any more; writes are being completed.
    Closing,
    Closed,
}

pub(crate) struct VoterHost {
    voter: Voter,
    /// The committed image, by which the controller listeners authenticate and authorize.
    image: Arc<Image>,
    /// The index of the first controller listener.
    first_listener: usize,
    published: Published,
    leadership: Option<Leadership>,
    rules: Rules,
    random: Random,
    reassembly: Reassembly,
    /// The brokers of quorum members that are lost, with the epoch of their registration. Every voter watches, so that a
    /// new leader fails over from the broker of its predecessor at once.
    lost: SortedMap<NodeId, (i64, Loss)>,
    /// A controller has started since the connections last looked.
    has_new_peer: bool,
    space_check: SpaceCheck,
    file_check: FileCheck,
    /// A checkpoint has been on disk.
    expects_files: bool,
    phase: Phase,
    due_us: Option<u64>,
    pub(crate) unclean_elections: u64,
    pub(crate) write_errors: u64,
}

impl VoterHost {
    pub(crate) fn new(
        seed: Seed,
        config: &BrokerConfig,
        cluster_id: &str,
        random: u64,
    ) -> VoterHost {
        let voter = Voter::new(
            seed,
            Now {
                monotonic_us: 0,
                wall: Timestamp(0),
            },
        );
        VoterHost {
            image: listener_image(&voter, config, true),
            first_listener: config.listeners.len(),
            published: Published::new(voter.state().position),
            voter,
            leadership: None,
            rules: Rules {
                cluster_id: cluster_id.to_owned(),
                node: config.node_id,
                unclean_leader_election: config.replication.elects_uncleanly,
            },
            random: Random::new(random),
            reassembly: Reassembly::default(),
            lost: SortedMap::new(),
            has_new_peer: false,
            space_check: SpaceCheck::default(),
            file_check: FileCheck::default(),
            expects_files: false,
            phase: Phase::Running,
            due_us: Some(0),
            unclean_elections: 0,
            write_errors: 0,
        }
    }

    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    fn is_open(&self) -> bool {
        !matches!(self.phase, Phase::Closing | Phase::Closed)
    }

    pub(crate) fn on_broker_lost(&mut self, id: NodeId, epoch: i64, loss: Loss) {
        // Only a member stays in touch with a voter that does not lead, and so would refute this.
        if self.voter.members().iter().any(|member| member.node == id) {
            self.lost.insert(id, (epoch, loss));
        }
        if let Some(leadership) = &mut self.leadership {
            leadership.on_broker_lost(id, epoch, loss);
            self.due_us = Some(0);
        }
    }

    fn serving_epoch(&self) -> Option<LeaderEpoch> {
        let epoch = self.leadership.as_ref()?.epoch;
        (self.voter.state().position.epoch == epoch).then_some(epoch)
    }

    /// A broker has shown metadata that this leader lacks. Returns whether it has kept its majority since the first such
    /// report: then it was not merely deposed, but the whole quorum was restored from a backup.
    fn stays_outdated(&mut self, now: Now) -> bool {
        let grace_us = 5 * self.voter.election_timeout_us();
        self.leadership.as_mut().is_some_and(|leadership| {
            now.monotonic_us
                > *leadership.outdated_since_us.get_or_insert(now.monotonic_us) + grace_us
        })
    }

    fn view(&mut self, now: Now, committed_epoch: Option<LeaderEpoch>) -> QuorumView {
        let is_serving = self.serving_epoch().is_some_and(|epoch| {
            committed_epoch.is_none_or(|committed| committed <= epoch) || self.stays_outdated(now)
        });
        QuorumView {
            epoch: self.voter.epoch(),
            leader: self
                .voter
                .leader()
                .filter(|leader| is_serving || leader.node != self.rules.node)
                .cloned(),
            is_serving,
            high_watermark: self.voter.state().position.end,
            replicas: self.voter.replicas(now),
            readers: self.published.readers(),
        }
    }

    /// Handles a request.
    ///
    /// # Errors
    /// Why the node has to stop.
    fn ask(
        &mut self,
        env: &mut ShardEnv,
        now: Now,
        from: ReturnTo,
        ask: QuorumAsk,
        out: &mut Outbox,
    ) -> Result<(), String> {
        let answer = match ask {
            QuorumAsk::Exchange(status, request) => {
                if self.is_open() {
                    self.has_new_peer |= self.voter.on_status(now, None, status.clone());
                    if let Some(bundle) = self.reassembly.add(status.member.id, &request) {
                        self.voter.on_bundle(now, &status, &bundle);
                    }
                }
                match self.voter.damaged_member() {
                    Some(id) => QuorumAnswer::Damaged(id),
                    None => QuorumAnswer::Status(self.voter.status()),
                }
            }
            QuorumAsk::Pulse(_) => return Ok(()),
            QuorumAsk::View(committed_epoch) => QuorumAnswer::View(self.view(now, committed_epoch)),
            QuorumAsk::LeaderView => {
                let is_serving = self.serving_epoch().is_some();
                if let Some(leadership) = self.leadership.as_mut().filter(|_| is_serving) {
                    leadership.hold_view(&mut self.voter, from);
                    return Ok(());
                }
                QuorumAnswer::LeaderView(None)
            }
            QuorumAsk::Log(epoch, ..) if self.serving_epoch() != Some(epoch) => {
                QuorumAnswer::View(self.view(now, None))
            }
            QuorumAsk::Log(_, ask, reader) => {
                let served = self.published.serve_log(
                    now,
                    from,
                    ask,
                    reader,
                    (
                        self.voter.state(),
                        self.voter.end_offset_for(ask.after.epoch),
                    ),
                    out,
                );
                return served.or_else(|why| {
                    if self.stays_outdated(now) {
                        Err(why)
                    } else {
                        Ok(())
                    }
                });
            }
            QuorumAsk::Snapshot(id, position) => {
                (self.published).serve_snapshot(env, from, (id, position), self.voter.state(), out);
                return Ok(());
            }
            QuorumAsk::Admin(ask) => {
                match &mut self.leadership {
                    Some(leadership) => leadership.enqueue(now, &self.voter, from, ask),
                    None => out.answer(from, Answer::Admin(refused(&ask, &not_controller()))),
                }
                return Ok(());
            }
            QuorumAsk::ChangeVoter(change, deadline_us) => {
                if let Some(leadership) = &mut self.leadership {
                    leadership.change_voter(now, &mut self.voter, from, change, deadline_us);
                    return Ok(());
                }
                QuorumAnswer::VoterChanged(Err(not_controller()))
            }
        };
        out.answer(from, Answer::Quorum(Box::new(answer)));
        Ok(())
    }

    /// Does all that follows from an event.
    pub(crate) fn advance(&mut self, env: &mut ShardEnv, now: Now, out: &mut Outbox) {
        let phase = self.phase;
        if self.is_open() {
            self.publish(env, now, out);
            self.hand_over(now);
            self.decide(env, now, out);
            self.publish(env, now, out);
            for task in self.voter.take_tasks() {
                let job = MetadataJob::new(move || task.run());
                env.submit(job, out, |host: &mut VoterHost, env, now, result, out| {
                    host.on_task_done(env, now, result.into_inner(), out);
                });
            }
            if self
                .published
                .poll_timeout()
                .is_some_and(|due_us| due_us <= now.monotonic_us)
            {
                self.published.give_up_waiting(now, out);
            }
        }
        let mut write = if phase == Phase::Closed {
            None
        } else {
            self.voter.poll_write(now)
        };
        if phase == Phase::Closing && self.voter.is_settled() {
            let checks_files = env.config.file_check_interval_ms().is_some();
            if checks_files {
                self.check_files(env, out);
            }
            if !checks_files || self.file_check == FileCheck::Over {
                (self.phase, write) = (Phase::Closed, self.voter.last_write());
            }
        }
        if let Some(JournalWrite::Append(_, frame)) =
            write.as_ref().and_then(|write| write.journal.as_ref())
        {
            self.space_check.on_append(frame.len());
        }
        if self.is_open()
            && let Some(job) =
                self.space_check
                    .poll_job(now, &env.config.metadata_log_dir, &self.image)
        {
            env.submit(job, out, |host: &mut VoterHost, _, _, room, _| {
                host.space_check.on_measured();
                host.voter.set_disk_full(room.is_err());
            });
        }
        if let Some(write) = write {
            let job = VoterWrite {
                log_dir: env.known_dirs.get(&env.config.metadata_log_dir).cloned(),
                reserve_bytes: Reserve::bytes_for(&self.image),
                requires_reserve: self.voter.is_write_optional(),
                ..file_operations(&env.config.metadata_log_dir, write)
            };
            env.submit(job, out, VoterHost::on_written);
        }
        if self.voter.has_messages() || self.has_new_peer || self.phase != phase {
            env.replica_news.push(ReplicaNews::LeaderRequests);
        }
        let leadership = self
            .leadership
            .as_ref()
            .filter(|_| self.voter.can_propose());
        let timers = [
            Some(self.voter.poll_timeout()),
            self.published.poll_timeout(),
            leadership.and_then(|leadership| leadership.active.get()?.poll_timeout()),
        ];
        self.due_us = timers
            .into_iter()
            .flatten()
            .min()
            .filter(|_| self.is_open());
        if let Some(why) = self.voter.failure() {
            env.fail(why.to_owned());
        }
    }

    fn decide(&mut self, env: &mut ShardEnv, now: Now, out: &mut Outbox) {
        let Some(leadership) = &mut self.leadership else {
            return;
        };
        let active = leadership.active.get_mut();
        if let Some(request) = active.and_then(|active| active.balancer.take_request()) {
            env.submit(
                MakePlans { request },
                out,
                |host: &mut VoterHost, env, now, plans, out| {
                    host.call(now, &env.config, Call::Planned(Box::new(plans)), out);
                },
            );
        }
        if let Some(job) = leadership.decide(now, &mut self.voter, &env.config, out) {
            let epoch = leadership.epoch;
            env.submit(
                job,
                out,
                move |host: &mut VoterHost, env, now, result, out| {
                    host.on_decided(env, now, epoch, result.into_inner(), out);
                },
            );
        }
    }

    fn on_decided(
        &mut self,
        env: &mut ShardEnv,
        now: Now,
        epoch: LeaderEpoch,
        returned: Returned,
        out: &mut Outbox,
    ) {
        match self.leadership.as_mut().filter(|it| it.epoch == epoch) {
            Some(leadership) => leadership.on_decided(now, &env.config, returned, out),
            None => {
                let (mut active, decided) = returned;
                leadership::refuse(decided, out);
                refuse_pending(&mut active, &not_controller(), out);
                return env.discard(active, out);
            }
        }
        self.advance(env, now, out);
    }

    /// A voter that closes leaves its last entries unapplied. They are in its journal and in its last segment.
    fn on_task_done(&mut self, env: &mut ShardEnv, now: Now, result: TaskResult, out: &mut Outbox) {
        if self.is_open() {
            let outdated = self.voter.on_task_done(now, result);
            self.advance(env, now, out);
            if let Some(state) = outdated {
                env.discard(state, out);
            }
        }
    }

    /// Follows Raft: the role first, so that a successor's commits release nothing that was held here.
    fn publish(&mut self, env: &mut ShardEnv, now: Now, out: &mut Outbox) {
        self.voter.process_ready(now);
        let epoch = self.voter.leader_epoch();
        if self
            .leadership
            .as_ref()
            .is_some_and(|leadership| Some(leadership.epoch) != epoch)
        {
            self.resign(env, out);
        }
        let events = self.voter.take_events();
        let is_stale = self.image.is_stale() && !self.voter.has_caught_up();
        if !events.is_empty() || is_stale != self.image.is_stale() {
            self.image = listener_image(&self.voter, &env.config, is_stale);
        }
        if !events.is_empty() {
            self.lost.retain(|id, (epoch, _)| {
                self.image
                    .broker(*id)
                    .is_some_and(|broker| broker.epoch == *epoch && !broker.fenced)
            });
            env.replica_news.push(ReplicaNews::Brokers);
        }
        for event in events {
            match event {
                Event::Committed(end, batch) => self.published.add(end, batch, out),
                Event::Restored(position) => self.published = Published::new(position),
            }
        }
        match (&mut self.leadership, epoch) {
            (Some(leadership), _) => {
                self.unclean_elections += leadership.release(&self.voter, env, out)
            }
            (None, Some(epoch)) => {
                let mut leadership = Leadership::new(
                    epoch,
                    &self.voter,
                    self.rules.clone(),
                    &env.config,
                    self.random.draw(),
                    now,
                );
                for (id, (broker_epoch, loss)) in &self.lost {
                    leadership.on_broker_lost(*id, *broker_epoch, *loss);
                }
                self.leadership = Some(leadership);
                let node = self.rules.node;
                let text = format!("node {node} became the active controller in epoch {epoch}");
                let event =
                    internal::Event::new(now.wall.0, EventKind::ControllerChange, "election", text);
                env.events.record(event.of_brokers([node.0]));
            }
            (None, None) => {}
        }
        while let Some(leadership) = &mut self.leadership
            && let Some(to) = leadership.pop_confirmed_view(&self.voter)
        {
            let answer = QuorumAnswer::LeaderView(Some(self.view(now, None)));
            out.answer(to, Answer::Quorum(Box::new(answer)));
        }
    }

    fn resign(&mut self, env: &mut ShardEnv, out: &mut Outbox) {
        if let Some(leadership) = self.leadership.take() {
            info!(
                target: LOG_TARGET,
                "no longer the active controller of epoch {}",
                leadership.epoch
            );
            let active = leadership.resign(out);
            env.discard(active, out);
            self.published.release_fetches(out);
        }
    }

    /// Before a shutdown, transfers the leadership and stays until the successor is elected, which may take this vote.
    fn hand_over(&mut self, now: Now) {
        let has_successor = self
            .voter
            .leader()
            .is_some_and(|leader| leader.node != self.rules.node);
        self.phase = match self.phase {
            Phase::Resigning(None) if self.voter.transfer_leadership(now) => {
                Phase::Resigning(Some(now.monotonic_us + self.voter.election_timeout_us()))
            }
            Phase::Resigning(Some(deadline_us))
                if !has_successor && now.monotonic_us < deadline_us =>
            {
                self.phase
            }
            Phase::Resigning(_) => Phase::Resigned,
            phase => phase,
        };
    }

    fn on_written(
        &mut self,
        env: &mut ShardEnv,
        now: Now,
        result: io::Result<()>,
        out: &mut Outbox,
    ) {
        self.write_errors += u64::from(result.is_err());
        match result.map_err(WriteStage::of) {
            Ok(()) if self.phase == Phase::Closed => return,
            Ok(()) => self.voter.on_written(),
            Err((stage, error)) if is_for_want_of_room(&error) => {
                let why = error.to_string();
                match stage {
                    _ if self.phase == Phase::Closed => {
                        return warn!(
                            target: LOG_TARGET,
                            "failed to complete the metadata segment, so only a Millstream voter can start on this \
                             directory: {why}"
                        );
                    }
                    WriteStage::Checkpoint if self.voter.is_write_optional() => {
                        self.voter.on_checkpoint_deferred(now, &why)
                    }
                    WriteStage::Export => self.voter.on_export_deferred(now, &why),
                    _ => self.voter.on_write_failed(now, &why),
                }
            }
            Err((_, error)) => {
                (self.phase, self.due_us) = (Phase::Closed, None);
                self.resign(env, out);
                env.metadata_disk_failed(&error.to_string(), out);
                return env.fail(format!("the metadata log has failed: {error}"));
            }
        }
        self.advance(env, now, out);
    }

    pub(crate) fn handle_ask(
        &mut self,
        env: &mut ShardEnv,
        now: Now,
        from: ReturnTo,
        ask: QuorumAsk,
        out: &mut Outbox,
    ) {
        let result = self.ask(env, now, from, ask, out);
        self.advance(env, now, out);
        if let Err(why) = result {
            env.fail(why);
        }
    }

    pub(crate) fn handle_timeout(&mut self, env: &mut ShardEnv, now: Now, out: &mut Outbox) {
        self.voter.handle_timeout(now);
        self.advance(env, now, out);
    }

    /// The figures of the active controller, if this node is that.
    pub(crate) fn figures(&self) -> Option<ControllerFigures> {
        Some(ControllerFigures {
            epoch: self.serving_epoch()?,
            log_end: self.voter.state().position.end,
            unclean_elections: self.unclean_elections,
            write_errors: self.write_errors,
        })
    }

    pub(crate) fn voter(&self) -> &Voter {
        &self.voter
    }

    /// The voter for the connections to its peers, with the cluster's id, while it takes part in the quorum. A change
    /// takes effect with [`VoterHost::advance`].
    pub(crate) fn open_voter(&mut self) -> Option<(&mut Voter, &str)> {
        self.is_open()
            .then_some((&mut self.voter, &self.rules.cluster_id))
    }

    /// The image of a controller listener. These serve before the node's broker has one.
    #[inline]
    pub(crate) fn image_for(&self, listener: usize) -> Option<&Arc<Image>> {
        (listener >= self.first_listener).then_some(&self.image)
    }

    /// Whether a controller has started since the last call.
    pub(crate) fn take_new_peer(&mut self) -> bool {
        std::mem::take(&mut self.has_new_peer)
    }

    /// A broker that seemed to be lost has been heard again.
    pub(crate) fn process_heard(&mut self, id: NodeId) {
        self.lost.remove(&id);
    }

    pub(crate) fn is_resigning(&self) -> bool {
        self.phase != Phase::Running
    }

    /// Starts the handover of the quorum's leadership. Returns whether the node may stop now.
    pub(crate) fn begin_resigning(&mut self) -> bool {
        if self.phase == Phase::Running {
            (self.phase, self.due_us) = (Phase::Resigning(None), Some(0));
        }
        !matches!(self.phase, Phase::Resigning(_))
    }

    /// The node's connections are about to end, so it takes no further part in the quorum.
    pub(crate) fn close(&mut self, env: &mut ShardEnv, now: Now, out: &mut Outbox) {
        if self.is_open() {
            self.resign(env, out);
            self.phase = Phase::Closing;
        }
        self.advance(env, now, out);
    }

    /// Passes a call to the active controller, if this node is that. It may wake the balancer up.
    pub(crate) fn call(&mut self, now: Now, config: &BrokerConfig, call: Call, out: &mut Outbox) {
        let Some(leadership) = &mut self.leadership else {
            return call.refuse(out);
        };
        if matches!(call, Call::DescribeBalancer { .. }) {
            self.due_us = Some(0);
        }
        leadership.active.call(now, config, call, out);
    }
}

/// The committed image for the controller listeners. A stale one keeps only the credentials that other voters may need
/// to elect a leader.
fn listener_image(voter: &Voter, config: &BrokerConfig, is_stale: bool) -> Arc<Image> {
    let image = &voter.state().image;
    if !is_stale {
        return Arc::new(image.clone());
    }
    let mechanism = config.value("sasl.mechanism.controller.protocol");
    let voters_use_scram = mechanism.is_some_and(|name| name.trim().starts_with("SCRAM"));
    let may_be_voter = |user: &str| {
        let Some(authorizer) = &config.authorizer else {
            return true;
        };
        let principal = format!("User:{user}");
        let mut acls = image
            .acl_index()
            .matching(ResourceType::Cluster.code(), CLUSTER_NAME)
            .peekable();
        let grants = |acl: &Acl| {
            acl.permission == Acl::ALLOW
                && [Operation::ClusterAction, Operation::All]
                    .iter()
                    .any(|it| it.code() == acl.operation)
                && (acl.principal == principal || acl.principal == "User:*")
        };
        authorizer.super_users.contains(&principal)
            || (authorizer.allow_if_no_acl && acls.peek().is_none())
            || acls.any(grants)
    };
    Arc::new(image.to_stale(|user| voters_use_scram && may_be_voter(user)))
}

#[derive(Debug)]
struct SnapshotOf(State);

impl Content for SnapshotOf {
    fn bytes(self: Box<Self>) -> Vec<u8> {
        self.0.snapshot()
    }
}

fn file_operations(metadata_log_dir: &Path, write: DiskWrite) -> VoterWrite {
    let mut operations = VoterWrite {
        directory: metadata_log_dir.join(metadata::DIRECTORY),
        snapshot: write.snapshot.map(|state| {
            (
                metadata::snapshot_name(state.position),
                Box::new(SnapshotOf(state)) as Box<dyn Content>,
            )
        }),
        quorum_state: write
            .quorum_state
            .map(|state| (QuorumState::NAME, state.format())),
        is_quorum_state_early: write.is_first_checkpoint,
        journal_end: write.journal_end.map(|record| VoterAppend {
            name: JOURNAL_END_NAME.into(),
            position: 0,
            bytes: record.into(),
            sync: false,
        }),
        ..VoterWrite::default()
    };
    match write.journal {
        Some(JournalWrite::Replace(frame)) => operations.replace = Some((JOURNAL_NAME, frame)),
        Some(JournalWrite::Recover(length)) => operations.recover = Some((JOURNAL_NAME, length)),
        Some(JournalWrite::Append(position, bytes)) => {
            operations.journal = Some(VoterAppend {
                name: JOURNAL_NAME.into(),
                position,
                bytes,
                sync: true,
            })
        }
        None => {}
    }
    if let Some(segment) = write.segment {
        let name = log::file_name(segment.snapshot.end, FileKind::Log);
        let fixed = [
            JOURNAL_NAME,
            JOURNAL_END_NAME,
            QuorumState::NAME,
            files::PARTITION_METADATA,
        ]
        .map(str::to_owned);
        operations.keep = segment.is_new.then(|| {
            [
                &fixed[..],
                &[name.clone(), metadata::snapshot_name(segment.snapshot)],
            ]
            .concat()
        });
        operations.segment = Some(VoterAppend {
            name,
            position: segment.position,
            bytes: segment.batches,
            sync: segment.sync,
        });
    }
    operations
}
