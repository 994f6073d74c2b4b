//! A node's dealings with its controller, on shard 0.
//!
//! Every broker takes this path, wherever the controller runs ([`Link`]): it registers, follows the metadata log, opens
//! the logs that the metadata assign to it, and is unfenced by a heartbeat. A node without the broker role only
//! follows the log.

mod load;

use super::acks_announcer::{AcksAnnouncer, Installed};
use super::decisions::{Decisions, Wish};
use super::directories::Directories;
use super::in_sync::{InSyncSets, Proposal};
use super::installer::Installer;
use super::link::{Link, Request};
use super::log_reports::LogReports;
use super::membership::{LogDirs, Membership, Phase, Said};
use super::peers::{PeerContext, PeerId, Peers};
use super::roll_call::RollCall;
use super::unsupported::FeatureGate;
use super::{Question, link};
use crate::config::BrokerConfig;
use crate::controller::balancer::LoadRequest;
use crate::controller::brokers::BrokerAnswer;
use crate::controller::internal_topics::replication_features;
use crate::controller::{BrokerStatus, StatusResponse, may_become_candidate, status_features};
use crate::io::Pieces;
use crate::mail::{Answer, Ask, BalancerAsk, InspectAsk, Inspected, Mail};
use crate::metadata::announced_acks::{announced_version, needs_handover};
use crate::metadata::{Image, LOST_DIRECTORY, NO_LOG_DIRECTORY, STEP_ASIDE_DIRECTORY, versions};
use crate::mutation::{Mutation, planted};
use crate::replica::ChangeAnswer;
use crate::shard::Shard;
use crate::types::{Desk, NodeId, Now, Offset, PartitionId, ReturnTo, ShardId, Timestamp, Uuid};
use crate::wire::{
    BrokerHeartbeatResponse, BrokerRegistrationResponse, ErrorCode, decode_response,
};
use load::LoadReporter;
use millstream_formats::internal::{ExtendedHeartbeatResponse, ReplicaLog};

/// The pause after a refusal that another attempt may mend, in microseconds.
pub(super) const AGAIN_US: u64 = 100_000;

/// How far the cluster's time may drift before the shards are told again, in ms.
const CLOCK_DRIFT_MS: u64 = 5_000;

/// A broker's controllers.
pub struct Controllers {
    node: NodeId,
    pub(super) link: Link,
    pub(super) installer: Installer,
    /// `None` on a node without the broker role.
    membership: Option<Membership>,
    features: FeatureGate,
    in_sync: InSyncSets,
    decisions: Decisions,
    directories: Directories,
    has_reported_lost_logs: bool,
    log_reports: LogReports,
    load: LoadReporter,
    acks: AcksAnnouncer,
    pub(super) roll_call: RollCall,
    /// Whether the active controller knows Millstream's extensions of heartbeats and assignments.
    is_extended: bool,
    /// The heartbeat interval without and with those, in ms.
    intervals_ms: (u64, u64),
    /// Tells DescribeConfigs which of the two applies.
    heartbeats: crate::config::Heartbeats,
    shards: u16,
    /// The cluster's time that the shards were last told, less the monotonic clock, in ms.
    cluster_offset_ms: Option<i64>,
    /// The error of the last heartbeat, which is logged once.
    heartbeat_error: ErrorCode,
    /// When [`Controllers::drive`] is next due, in microseconds.
    due_us: Option<u64>,
    /// Why this broker can be no part of the cluster.
    failure: Option<String>,
}

impl Controllers {
    pub(super) fn new(
        config: &BrokerConfig,
        link: Link,
        membership: Option<Membership>,
        installer: Installer,
    ) -> Controllers {
        Controllers {
            node: config.node_id,
            log_reports: LogReports::default(),
            load: LoadReporter::default(),
            acks: AcksAnnouncer::new(
                config.shards,
                config.replication.session_timeout_ms,
                config.replication.lag_ms_max,
                link.remote().is_some(),
            ),
            roll_call: RollCall::default(),
            is_extended: link.remote().is_none(),
            intervals_ms: (
                config.replication.heartbeat_interval_ms,
                config.quick_heartbeat_interval_ms(),
            ),
            heartbeats: config.heartbeats(),
            shards: config.shards,
            cluster_offset_ms: None,
            link,
            installer,
            membership,
            features: FeatureGate::new(config),
            in_sync: InSyncSets::default(),
            decisions: Decisions::default(),
            directories: Directories::default(),
            has_reported_lost_logs: false,
            heartbeat_error: ErrorCode::NONE,
            due_us: None,
            failure: None,
        }
    }

    /// Why the broker has to end, if it does.
    pub(super) fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    /// How far the broker has come in its cluster.
    pub(super) fn phase(&self) -> Option<Phase> {
        self.membership.as_ref().map(Membership::phase)
    }

    /// Whether the node may accept connections. A broker waits until all shards list it as unfenced, because some
    /// clients that are told of no brokers retry only after minutes.
    pub(super) fn is_ready(&self) -> bool {
        let own = self.installer.image().broker(self.node);
        match self.phase() {
            Some(phase) => phase == Phase::Serving && own.is_some_and(|broker| !broker.fenced),
            None => self.installer.settled().is_some(),
        }
    }

    /// The epoch of its registration, -1 without one.
    pub(super) fn broker_epoch(&self) -> i64 {
        match &self.membership {
            Some(membership) => membership.epoch(),
            None => self
                .installer
                .image()
                .broker(self.node)
                .map_or(-1, |broker| broker.epoch),
        }
    }

    /// The broker epoch for the clean-shutdown marker.
    pub(super) fn shutdown_epoch(&self) -> i64 {
        self.membership
            .as_ref()
            .map_or(self.broker_epoch(), Membership::shutdown_epoch)
    }

    /// Starts the controlled shutdown.
    pub(super) fn leave(&mut self, now: Now) {
        let mut brokers = self.link.committed().0.brokers();
        let has_successor = brokers.any(|broker| broker.id != self.node && broker.is_active());
        let Some(membership) = &mut self.membership else {
            return;
        };
        if has_successor || self.link.remote().is_some() {
            membership.leave(now);
            self.acks.begin_shutdown(now);
        } else {
            // No broker can take over, so requests in flight are served first. The controller fences this broker
            // when the logs are closed.
            membership.leave_at_once();
        }
    }

    pub(super) fn awaits_followers(&self) -> bool {
        self.acks.is_draining()
    }

    /// Until when a broker that cannot leave the ISRs has to go on fetching, in microseconds. It stays a candidate, so it must
    /// have all that its leaders acknowledge before their leases end.
    pub(super) fn follows_until_us(&self) -> u64 {
        let (image, _) = self.link.committed();
        let mut partitions = image.partitions_of_broker(self.node);
        let follows_acks = partitions.any(|(topic, _, partition)| {
            partition.leader != self.node
                && partition.isr.contains(&self.node)
                && needs_handover(image, partition.leader, topic.id)
        });
        let (usual_ms, quick_ms) = self.intervals_ms;
        let interval_ms = if self.is_extended { quick_ms } else { usual_ms };
        match follows_acks {
            // A leader's last heartbeat may be an interval later than this broker's. The second is for the last fetch.
            true => self
                .acks
                .leases_end_us()
                .saturating_add(2 * interval_ms * 1000),
            false => 0,
        }
    }

    /// Limits how long clients' requests still wait for a controller.
    pub(super) fn begin_drain(&mut self, now: Now) {
        self.decisions.begin_drain(now);
        let due = self.due_us.into_iter().chain(self.decisions.poll_timeout());
        self.due_us = due.min();
    }

    /// A leader here wants another in-sync set.
    pub(super) fn propose(
        &mut self,
        proposal: Proposal,
        peers: &Peers,
        context: &mut PeerContext<'_>,
    ) {
        // A resignation is not kept for a later controller: the followers may be back by then.
        if !proposal.change.includes(self.node) && !self.link.can_request(peers) {
            return proposal.answer(ChangeAnswer::Lost, context.out);
        }
        self.in_sync.add(proposal);
    }

    /// A replica lies in that directory.
    pub(super) fn note_directory(&mut self, id: PartitionId, directory: Uuid) {
        let is_unknown = directory == STEP_ASIDE_DIRECTORY && !self.is_extended;
        self.directories.note(
            id,
            if is_unknown {
                LOST_DIRECTORY
            } else {
                directory
            },
        );
    }

    pub(super) fn report_log(&mut self, now: Now, log: ReplicaLog) {
        if let Some(membership) = &mut self.membership {
            membership.hurry(now);
            self.log_reports.add(log);
        }
    }

    /// Measures the load if the controller asks for it, and tells the shards the cluster's time unless they can derive it
    /// from the last one.
    pub(super) fn on_cluster_time(
        &mut self,
        response: StatusResponse,
        context: &mut PeerContext<'_>,
    ) {
        if response.wants_handover {
            self.acks.begin_handover();
        }
        (self.load).on_request(context.now, response.load_request, self.shards, context.out);
        if let Some(membership) = &mut self.membership {
            let (usual_ms, quick_ms) = self.intervals_ms;
            let base_ms = if self.link.remote().is_some() {
                quick_ms
            } else {
                usual_ms
            };
            let is_reporting = response.load_request != LoadRequest::Nothing;
            membership.set_interval_ms(if is_reporting {
                base_ms.min(load::INTERVAL_MS)
            } else {
                base_ms
            });
        }
        let Some(time) = response.cluster_time else {
            if self.cluster_offset_ms.is_none() {
                context.out.broadcast(self.shards, || Mail::Ask {
                    from: Desk::Cluster.of(ShardId(0)),
                    ask: Ask::NoteClusterTime(None),
                });
            }
            return;
        };
        let offset_ms = time
            .0
            .saturating_sub_unsigned(context.now.monotonic_us / 1000);
        if self
            .cluster_offset_ms
            .is_none_or(|told_ms| told_ms.abs_diff(offset_ms) > CLOCK_DRIFT_MS)
        {
            self.cluster_offset_ms = Some(offset_ms);
            context.out.broadcast(self.shards, || Mail::Ask {
                from: Desk::Cluster.of(ShardId(0)),
                ask: Ask::NoteClusterTime(Some(time)),
            });
        }
    }

    /// Something is the controller's to decide.
    pub(super) fn decide(&mut self, from: ReturnTo, ask: Ask, context: &mut PeerContext<'_>) {
        let now = context.now;
        match ask {
            Ask::Admin(ask) => self.decisions.ask(now, from, ask, context.out),
            Ask::Inspect(InspectAsk::CommittedMetadata) if let Some(link) = self.link.remote() => {
                let state = Box::new(link.state().clone());
                context
                    .out
                    .answer(from, Answer::Inspected(Inspected::CommittedMetadata(state)));
            }
            Ask::Acks(mail) => self.acks.on_mail(mail),
            Ask::Balancer(ask) => match *ask {
                BalancerAsk::Measured(part) => self.load.on_shard(now, part),
                BalancerAsk::DisksMeasured(disks) => self.load.on_disks(now, disks),
                ask => unreachable!("{ask:?} is the shard's"),
            },
            ask => unreachable!("{ask:?} is not the controller's"),
        }
    }

    /// When [`Controllers::drive`] has something to do without news, microseconds.
    pub(super) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    fn next_due_us(&self, peers: &Peers) -> Option<u64> {
        let heartbeat = self.membership.as_ref().and_then(Membership::poll_timeout);
        [
            heartbeat.filter(|_| self.link.can_heartbeat(peers)),
            self.link.remote().and_then(|link| link.poll_timeout(peers)),
            self.decisions.poll_timeout(),
            self.acks.poll_timeout(),
            self.directories.poll_timeout().filter(|_| {
                self.link.can_request(peers) && !self.log_reports.has_unacknowledged_loss()
            }),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Applies committed metadata and sends the requests that are due. Runs after every event that may concern it.
    pub(super) fn drive(
        &mut self,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let unanswered = self.link.follow(shard, peers, context);
        self.forget(unanswered, context);
        if self.failure.is_none() {
            self.failure = self.check(context.now).err();
        }
        self.announce_acks(context);
        if self.failure.is_none() && self.is_caught_up() && self.report_lost_logs(shard) {
            let (image, offset) = self.link.committed();
            self.installer.install(image, offset, context.out);
        }
        if self.link.can_request(peers) {
            let own = (self.node, self.broker_epoch());
            self.in_sync.ask(own, &mut self.link, peers, context);
            self.decisions
                .ask_controller(own, &mut self.link, peers, context);
            // An assignment may elect its replica.
            if !self.log_reports.has_unacknowledged_loss() {
                self.directories.tell(own, &mut self.link, peers, context);
            }
        }
        let has_unsent_state = self.heartbeat(shard, peers, context);
        self.decisions
            .settle(context.now, self.installer.image(), context.out);
        if self.failure.is_some() {
            shard.release_admin_responses(Offset(i64::MAX), context.out);
        } else if !has_unsent_state && let Some(offset) = self.installer.settled() {
            shard.release_admin_responses(offset, context.out);
        }
        self.due_us = self.next_due_us(peers);
    }

    fn announce_acks(&mut self, context: &mut PeerContext<'_>) {
        let installed = Installed {
            version: announced_version(self.installer.image(), self.node),
            moves: self.installer.completed_moves(),
            is_quorum_down: self.link.remote().is_some_and(|link| link.is_quorum_down()),
        };
        if self.acks.drive(context.now, installed, context.out)
            && let Some(membership) = &mut self.membership
        {
            membership.hurry(context.now);
        }
    }

    /// Whether the committed image includes this process's registration, before which no role is its to take.
    fn is_caught_up(&self) -> bool {
        !matches!(self.phase(), Some(Phase::Registering | Phase::CatchingUp))
    }

    /// Tells the controller of lost logs before the first image creates empty ones, so that a crash cannot hide the
    /// loss. Returns whether images may be installed.
    fn report_lost_logs(&mut self, shard: &Shard) -> bool {
        let (image, _) = self.link.committed();
        if self.installer.has_image()
            || !self.installer.wants(image)
            || planted(Mutation::LostLogElected)
        {
            return true;
        }
        if !std::mem::replace(&mut self.has_reported_lost_logs, true) {
            for (topic, index, partition) in image.partitions_of_broker(self.node) {
                if may_become_candidate(partition, self.node) && shard.has_lost_log(topic, index) {
                    warn!(
                        "the log of {}-{index} is in no log directory: asking the controller to elect another replica",
                        topic.name
                    );
                    self.directories.note(
                        PartitionId {
                            topic: topic.id,
                            index,
                        },
                        NO_LOG_DIRECTORY,
                    );
                }
            }
        }
        self.directories.is_idle()
    }

    /// Checks that this node may stay in the cluster.
    fn check(&mut self, now: Now) -> Result<(), String> {
        if let Some(why) = self.link.remote().and_then(|link| link.failure()) {
            return Err(why.to_owned());
        }
        let (image, _) = self.link.committed();
        if self.is_caught_up() && self.installer.wants(image) {
            self.features.check(image)?;
        }
        let Some(membership) = &self.membership else {
            return Ok(());
        };
        if membership.is_overdue(now)
            && let Some(link) = self.link.remote()
        {
            return Err(link.rejection().unwrap_or("no controller has taken this broker: see above which of them cannot be reached, and \
                 controller.quorum.bootstrap.servers").into());
        }
        match membership.successor(image) {
            Some(successor) if !planted(Mutation::BrokerEpochFromImage) => Err(format!(
                "another process has registered as broker {} (broker epoch {}, this one has {}): if it replaces \
                 this one, do not start this one again; otherwise give each a node.id of its own",
                self.node,
                successor.epoch,
                membership.epoch()
            )),
            _ => Ok(()),
        }
    }

    /// Sends a registration or a heartbeat if one is due. Returns whether a change of the log directories is still
    /// unsent.
    fn heartbeat(
        &mut self,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) -> bool {
        let Some(membership) = &mut self.membership else {
            return false;
        };
        let now = context.now;
        // The controller elects leaders when it unfences the broker, and must know the replicas' directories by then.
        if self.installer.settled().is_some()
            && self.directories.is_idle()
            && !shard.has_replica_news()
            && !self.log_reports.has_unacknowledged_loss()
        {
            membership.opened(now);
        }
        let (image, applied) = self.link.committed();
        membership.applied(now, applied);
        // Another broker stops once this one reports that its clients are sent elsewhere.
        let applied = match self.installer.settled() {
            Some(settled) if membership.phase() == Phase::Serving => settled,
            _ => applied,
        };
        if image
            .brokers()
            .any(|broker| broker.in_controlled_shutdown && !broker.fenced)
        {
            membership.report_offset(now, applied);
        }
        let can_cordon =
            self.installer.image().metadata_version() >= versions::CORDONED_DIRECTORIES;
        let log_dirs = LogDirs {
            failed: shard.failed_directories(),
            cordoned: can_cordon.then(|| shard.cordoned_directories()),
        };
        let has_changed = membership.has_unsent(&log_dirs);
        if !self.link.can_heartbeat(peers) {
            membership.disconnected(now);
            return has_changed;
        }
        // Nobody could lead in the place of an only broker.
        let can_be_replaced =
            membership.phase() == Phase::Serving && image.brokers().nth(1).is_some();
        let (question, request) = match membership.next(now, applied, log_dirs) {
            Some(Said::Register(mut request)) => {
                request
                    .features
                    .extend(crate::controller::open_files_feature(
                        shard.open_files_max(),
                    ));
                request.features.extend(status_features());
                request
                    .features
                    .extend(replication_features(shard.config()));
                request.features.push(crate::controller::mirrors_feature());
                request
                    .features
                    .extend(crate::controller::lacking_features(shard.config()));
                (Question::Registration, Request::Register(request))
            }
            Some(Said::Beat(mut request)) => {
                let session_ms = shard.config().replication.session_timeout_ms;
                request.want_shut_down &= !self.acks.is_draining();
                request.want_fence |= can_be_replaced
                    && self
                        .roll_call
                        .check(now, self.shards, session_ms, context.out);
                self.acks.on_heartbeat_request(now, request.want_fence);
                let status = BrokerStatus {
                    broker: self.node,
                    broker_epoch: request.broker_epoch,
                    clock: shard.steady_time(now),
                    logs: self.log_reports.take(image, self.is_extended),
                    load: self.load.take(),
                    acks: self.acks.unrecorded(announced_version(image, self.node)),
                    is_stalled: can_be_replaced
                        && shard.has_hung_write()
                        && is_dispensable(image, self.node),
                };
                (
                    Question::Heartbeat(link::heartbeat_version(&request)),
                    Request::Heartbeat(request, Box::new(status)),
                )
            }
            None => return has_changed,
        };
        self.link.send(request, question, peers, context);
        false
    }

    /// Handles the response of a remote controller.
    pub(super) fn answered(
        &mut self,
        question: Question,
        frame: &Pieces,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let Some(remote) = self.link.remote_mut() else {
            return;
        };
        let decoded = match question {
            Question::MetadataLog => remote.log_read(frame, peers, context),
            Question::Snapshot => remote.snapshot_read(frame, peers, context),
            Question::Decision(wish) => self.decisions.answered(wish, frame, context),
            question => {
                if let Question::Heartbeat(version) = question
                    && let Ok((_, response)) = decode_response(frame.chunks(), version)
                {
                    self.read_extensions(&response, context);
                }
                link::decode(&question, frame)
                    .map(|response| self.handle_response(question, &response, context))
            }
        };
        if let Err(error) = decoded {
            self.failure = Some(format!("failed to decode a controller's response: {error}"));
        }
    }

    fn read_extensions(
        &mut self,
        response: &ExtendedHeartbeatResponse,
        context: &mut PeerContext<'_>,
    ) {
        self.is_extended = response.is_extended;
        self.acks.set_recorded(response.records_acks);
        if response.session_ms > 0 {
            self.acks.set_session_ms(response.session_ms.unsigned_abs());
        }
        (self.heartbeats).set_quick(self.is_extended && self.link.remote().is_some());
        if let Some(membership) = &mut self.membership {
            let (usual_ms, quick_ms) = self.intervals_ms;
            membership.set_interval_ms(if self.is_extended { quick_ms } else { usual_ms });
        }
        let time = (response.cluster_time_ms >= 0).then_some(Timestamp(response.cluster_time_ms));
        if self.is_extended {
            let response = StatusResponse {
                cluster_time: time,
                load_request: LoadRequest::from_code(response.load_request),
                wants_handover: response.wants_handover,
            };
            self.on_cluster_time(response, context);
        }
    }

    /// Handles the response of the controller in this process.
    pub(super) fn answered_locally(
        &mut self,
        response: &BrokerAnswer,
        context: &mut PeerContext<'_>,
    ) {
        let question = self.link.pop_in_flight().expect("a request is in flight");
        self.handle_response(question, response, context);
    }

    fn handle_response(
        &mut self,
        question: Question,
        response: &BrokerAnswer,
        context: &mut PeerContext<'_>,
    ) {
        let (now, out) = (context.now, &mut *context.out);
        match (question, response) {
            (Question::Registration, BrokerAnswer::Registered(response)) => {
                self.registered(response, now)
            }
            (Question::Heartbeat(_), BrokerAnswer::Beaten(response)) => {
                self.heartbeat_answered(response, now)
            }
            (Question::InSyncSets(proposals), BrokerAnswer::Altered(response)) => {
                self.in_sync.answered(&proposals, response, out)
            }
            (Question::Directories(sent), BrokerAnswer::Assigned(response)) => {
                self.directories.answered(sent, response, now)
            }
            (Question::ProducerIds, BrokerAnswer::ProducerIds(response)) => {
                self.decisions.producer_ids_allocated(now, response, out)
            }
            (question, response) => unreachable!("{response:?} is no response to {question:?}"),
        }
    }

    fn registered(&mut self, response: &BrokerRegistrationResponse, now: Now) {
        let Some(membership) = &mut self.membership else {
            return;
        };
        if response.error_code == ErrorCode::NOT_CONTROLLER {
            return membership.failed(now, AGAIN_US);
        }
        let cause = || describe(response.error_code);
        match membership.registered(now, response) {
            Ok(()) if membership.epoch() >= 0 => {
                let epoch = membership.epoch();
                info!("registered with the controller, broker epoch {epoch}");
            }
            Ok(()) => warn!("broker registration rejected, retrying: {}", cause()),
            Err(_) => {
                self.failure = Some(format!("the controller refuses this broker: {}", cause()))
            }
        }
    }

    fn heartbeat_answered(&mut self, response: &BrokerHeartbeatResponse, now: Now) {
        let Some(membership) = &mut self.membership else {
            return;
        };
        let error = response.error_code;
        if error == ErrorCode::NOT_CONTROLLER {
            return membership.failed(now, AGAIN_US);
        }
        let is_new = std::mem::replace(&mut self.heartbeat_error, error) != error;
        if is_new && error != ErrorCode::NONE {
            warn!(
                "the controller refuses this broker's heartbeats: {}",
                describe(error)
            );
        }
        if membership.beaten(now, response) && membership.phase() == Phase::Serving {
            info!("this broker serves in its cluster");
        }
        if error == ErrorCode::NONE {
            let has_announcement = self.acks.on_heartbeat(now, response.is_fenced);
            self.log_reports.acknowledged();
            if has_announcement || self.log_reports.has_unsent() {
                membership.hurry(now);
            }
        }
    }

    /// A connection is gone, and with it the answers to these questions.
    pub(super) fn lost(
        &mut self,
        peer: PeerId,
        questions: Vec<Question>,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        self.forget(questions, context);
        if let Some(link) = self.link.remote_mut() {
            link.lost(peer, peers, context);
        }
    }

    /// These questions have no answer.
    fn forget(&mut self, questions: Vec<Question>, context: &mut PeerContext<'_>) {
        for question in questions {
            match question {
                Question::Registration | Question::Heartbeat(_) => {
                    if let Some(membership) = &mut self.membership {
                        membership.failed(context.now, AGAIN_US);
                    }
                }
                Question::InSyncSets(proposals) => self.in_sync.lost(&proposals, context.out),
                Question::Decision(wish) => self.decisions.refuse(wish, context.out),
                Question::ProducerIds => self.decisions.refuse(Wish::ProducerIds, context.out),
                Question::Directories(told) => self.directories.lost(told, context.now),
                _ => {}
            }
        }
    }

    /// One more shard has the image.
    pub(super) fn installed(&mut self, shard: &mut Shard, context: &mut PeerContext<'_>) {
        let Some((before, repeated)) = self.installer.acknowledged() else {
            return;
        };
        shard.discard_image(before, context.out);
        self.directories.repeat(repeated);
        let (image, now) = (self.installer.image(), context.now);
        let names_none = image
            .broker(self.node)
            .is_some_and(|broker| broker.log_dirs.is_empty());
        if let Some(membership) = &mut self.membership
            && names_none
            && image.metadata_version() >= versions::DIRECTORIES
        {
            membership.register_again(now);
        }
    }
}

/// Whether half of the brokers stay active without this one. Brokers whose disks all hang do not all leave.
fn is_dispensable(image: &Image, node: NodeId) -> bool {
    let others = image
        .brokers()
        .filter(|broker| broker.id != node && broker.is_active());
    2 * others.count() >= image.brokers().count()
}

/// A controller's error with its likely cause, since these responses carry no message.
fn describe(error: ErrorCode) -> String {
    let cause = match error {
        ErrorCode::INVALID_REGISTRATION => {
            " (usually another broker has registered the same directory.id, because a log directory was cloned: \
             start this broker on empty directories)"
        }
        ErrorCode::STALE_BROKER_EPOCH => {
            " (the broker was unregistered, or another process has its node.id)"
        }
        ErrorCode::KAFKA_STORAGE_ERROR => " (the controller cannot write the metadata log)",
        _ => "",
    };
    format!("{}: {}{cause}", error.name(), error.message())
}
