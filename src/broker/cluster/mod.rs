//! A broker among others: what one shard asks of controllers and of other brokers.
//!
//! ```text
//! shard 0    controllers   the metadata log -> images for every shard; registration and heartbeats;
//!                          what only a controller may decide
//! each one   followers     its partitions that other brokers lead: fetched, cut, marked
//! each one   stalls        whether the connections to their leaders still work
//! each one   mirrors       its partitions that it leads and copies from another cluster
//! shard 0    voters        of a voter: Raft messages and statuses for the other controllers
//! shard 0    watch         of a controller: whether the processes of the other brokers live
//! ```
//!
//! Nothing here waits. Questions leave over connections of this shard's own (`peers`); what their answers
//! mean is decided by machines that know no connection (`observer`, `membership`).

mod absent;
mod acks_announcer;
mod assignment;
mod controllers;
mod copy_writer;
mod debug_fetch;
mod decisions;
mod directories;
mod fetch_errors;
mod followers;
mod in_sync;
mod installer;
mod leader_requests;
mod lineage;
mod link;
mod log_reports;
mod membership;
mod mirrors;
mod observer;
pub(crate) mod peers;
mod quorum_link;
mod repairs;
mod replacement;
mod roll_call;
mod stalls;
mod starts;
mod stored_metadata;
mod unsupported;
mod voters;
mod watch;

pub use crate::compat::cluster::PeerContext;
pub use controllers::Controllers;
pub use in_sync::Proposal;
pub use membership::Phase;
pub(crate) use mirrors::Throttles;
pub use stored_metadata::StoredMetadata;
pub(crate) use unsupported::FeatureGate;
pub(crate) use voters::check_voter_apis;

use crate::config::{Address, BrokerConfig};
use crate::controller::admin::AdminAnswer;
use crate::io::{Outcome, Pieces};
use crate::job::JobOutput;
use crate::mail::{Answer, Ask, InstallStall, Mail, Pulse, RelayMail, ReplicaNews, ShardMove};
use crate::metadata::{Identity, Image};
use crate::net::Budget;
use crate::shard::Shard;
use crate::types::{Desk, LeaderEpoch, NodeId, Now, Offset, PartitionId, ReturnTo, ShardId, Uuid};
use followers::Followers;
use installer::Installer;
use leader_requests::LeaderRequests;
use link::Link;
use membership::Membership;
use millstream_client::internal::MirroredPartition;
use millstream_formats::internal::ReplicaLog;
use mirrors::Mirrors;
use peers::{News, PeerId, Peers};
use quorum_link::QuorumLink;
use repairs::Repairs;
use replacement::Replacement;
use stalls::Stalls;
use starts::Starts;
use voters::Voters;
use watch::Watch;

/// The caller tokens of the observer's and the installer's jobs. The peers' own tokens stay below them.
const OBSERVER_TOKEN: u64 = peers::FOREIGN_TOKENS - 1;
const INSTALLER_TOKEN: u64 = peers::FOREIGN_TOKENS - 2;

/// The node that leads the metadata quorum.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Leader {
    /// The node.
    pub node: NodeId,
    /// Its epoch.
    pub epoch: LeaderEpoch,
    /// Where it listens for brokers.
    pub address: Address,
}

impl Leader {
    /// As an answer names it; nothing if it names none.
    fn new(node: i32, epoch: i32, host: &str, port: i32) -> Option<Leader> {
        Some(Leader {
            node: (node >= 0).then_some(NodeId(node))?,
            epoch: LeaderEpoch(epoch),
            address: Address {
                host: host.to_owned(),
                port: u16::try_from(port).ok()?,
            },
        })
    }
}

/// What was asked of another node.
#[derive(Debug)]
enum Question {
    /// What follows in the metadata log.
    MetadataLog,
    /// The next part of a snapshot of it.
    Snapshot,
    /// To be taken as a broker.
    Registration,
    /// To stay one, in that version.
    Heartbeat(i16),
    /// What only the controller decides.
    Decision(decisions::Wish),
    /// Other in-sync sets.
    InSyncSets(Vec<Proposal>),
    /// To note where replicas lie.
    Directories(directories::Places),
    /// A block of producer ids.
    ProducerIds,
    /// Records for followers here.
    Records,
    /// ApiVersions, which tells whether a leader pushes.
    PushVersions,
    /// ApiVersions, which tells whether a leader answers on a new connection.
    StallProbe,
    /// ApiVersions, which shows that the connection is a broker's.
    Introduction,
    /// To turn the connection into a push link.
    OpenPush,
    /// Nothing: a leader has sent a frame on such a link.
    Pushed,
    /// Where the log of a partition's leader begins, in that epoch.
    LogStart(PartitionId, LeaderEpoch),
    /// Where it ends, as it begins there.
    LogEnd(PartitionId, Offset),
    /// Where a follower may start that skips the remote tier.
    Tier(Box<crate::replica::TierInquiry>),
    /// Records for a corrupt range.
    Repair,
    /// What another replica has before the log start offset here.
    Start,
    /// Whether a silent broker follows another controller.
    Replacement,
    /// WriteTxnMarkers or AddPartitionsToTxn.
    Leader,
    /// ApiVersions, which tells a controller of Apache Kafka from one of Millstream.
    VoterVersions,
    /// A status, perhaps with Raft messages.
    VoterStatus,
    /// What a mirror asks of its source.
    Mirror(mirrors::Query),
}

/// The services that an event may have given work. Nearly all events of a busy cluster only move records.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Scope {
    Nothing,
    /// The replica fetchers.
    Replicas,
    Everything,
}

/// A run of a broker that is about to join a cluster.
pub struct Joining {
    /// Where a controller is found; empty if it runs in this process.
    pub servers: Vec<Address>,
    /// The cluster's id.
    pub cluster_id: String,
    /// The broker.
    pub identity: Identity,
    /// The epoch of the run before, if that one ended in order, else -1.
    pub previous_epoch: i64,
}

/// One shard's part in the cluster.
pub struct Cluster {
    peers: Peers,
    /// On shard 0.
    controllers: Option<Box<Controllers>>,
    followers: Followers,
    stalls: Stalls,
    /// Since the shard first led a mirrored partition.
    mirrors: Option<Box<Mirrors>>,
    throttles: Throttles,
    leader_requests: LeaderRequests,
    repairs: Repairs,
    starts: Starts,
    /// On shard 0 of a broker that is the controller itself.
    watch: Watch,
    /// On shard 0 of a single controller.
    replacement: Replacement,
    /// On shard 0 of a voter.
    voters: Voters,
    /// An empty buffer for the shard's next news.
    spare_news: Vec<ReplicaNews>,
}

impl Cluster {
    /// A shard of a broker with this configuration.
    pub fn new(config: &BrokerConfig) -> Cluster {
        Cluster {
            peers: Peers::new(config),
            controllers: None,
            followers: Followers::new(config),
            stalls: Stalls::default(),
            mirrors: None,
            throttles: Throttles::default(),
            leader_requests: LeaderRequests::default(),
            repairs: Repairs::default(),
            starts: Starts::default(),
            watch: Watch::default(),
            replacement: Replacement::default(),
            voters: Voters::default(),
            spare_news: Vec::new(),
        }
    }

    /// Sets the cluster id that replica fetches carry.
    pub(crate) fn with_cluster_id(mut self, cluster_id: &str) -> Cluster {
        self.followers.set_cluster_id(cluster_id.into());
        self
    }

    /// Sets the memory budget for the responses of other nodes.
    pub(crate) fn with_budget(mut self, budget: Budget) -> Cluster {
        self.peers.budget = budget;
        self
    }

    /// Shares the throttles of mirrors with the broker's other shards.
    pub(crate) fn with_throttles(mut self, throttles: Throttles) -> Cluster {
        self.throttles = throttles;
        self
    }

    /// The fetch responses and pushed frames from each leader that the shard follows.
    pub(crate) fn leader_responses(&self) -> Vec<(NodeId, u64)> {
        self.followers.leader_responses()
    }

    /// The mirrored partitions that the shard leads.
    pub(crate) fn mirrored_partitions(&self, now: Now, shard: &Shard) -> Vec<MirroredPartition> {
        let mirrors = self.mirrors.as_ref();
        mirrors.map_or_else(Vec::new, |mirrors| mirrors.report(now, shard))
    }

    /// One of them.
    pub(crate) fn mirrored_partition(
        &self,
        now: Now,
        id: PartitionId,
        shard: &Shard,
    ) -> Option<MirroredPartition> {
        self.mirrors.as_ref()?.report_one(now, id, shard)
    }

    /// Whether [`Cluster::on_timeout`] has to poll for a loan from the broker-wide budget.
    pub(crate) fn awaits_loan(&self) -> bool {
        self.peers.budget.awaits_loan()
    }

    /// Begins to talk with the controllers, starting from the broker's copy of the metadata log (shard 0).
    pub(crate) fn join_from(
        &mut self,
        config: &BrokerConfig,
        joining: Joining,
        stored: Option<StoredMetadata>,
        context: &mut peers::PeerContext<'_>,
    ) {
        let replication = &config.replication;
        let link = if joining.servers.is_empty() {
            Link::local()
        } else {
            Link::Remote(Box::new(QuorumLink::new(
                replication,
                joining.servers,
                &joining.identity,
                &joining.cluster_id,
                stored.unwrap_or_else(|| StoredMetadata::empty(config)),
                &mut self.peers,
                context,
            )))
        };
        let membership = Membership::new(
            joining.identity,
            joining.cluster_id,
            joining.previous_epoch,
            replication.heartbeat_interval_ms,
            config.registration_timeout_ms(),
            context.now,
        );
        let installer = Installer::new(config, Image::new(), Offset(-1));
        self.controllers = Some(Box::new(Controllers::new(
            config,
            link,
            Some(membership),
            installer,
        )));
    }

    /// Follows the metadata log of the controller on this shard without registering as a broker.
    pub(crate) fn observe(&mut self, shard: &Shard) {
        let config = shard.config();
        let installer = Installer::new(config, (**shard.image()).clone(), shard.image_offset());
        self.controllers = Some(Box::new(Controllers::new(
            config,
            Link::local(),
            None,
            installer,
        )));
    }

    /// Whether the node may accept connections (shard 0).
    pub(crate) fn is_ready(&self) -> bool {
        self.controllers
            .as_ref()
            .is_some_and(|controllers| controllers.is_ready())
    }

    /// Whether this node is a voter, and there can be no active controller until further ones are started (shard 0).
    pub(crate) fn are_controllers_down(&self, now: Now, shard: &Shard) -> bool {
        let host = shard.voter_host();
        host.is_some_and(|it| it.voter().lacks_quorum(now))
            && self.voters.are_only_down(&self.peers)
    }

    /// The broker epoch for the clean-shutdown marker (shard 0).
    pub(crate) fn shutdown_epoch(&self) -> Option<i64> {
        Some(self.controllers.as_ref()?.shutdown_epoch())
    }

    /// A replica on any shard has gone offline or come back (shard 0).
    pub(crate) fn set_offline(
        &mut self,
        id: PartitionId,
        is_offline: bool,
        shard: &mut Shard,
        context: &mut peers::PeerContext<'_>,
    ) {
        if let Some(controllers) = &mut self.controllers {
            controllers.installer.set_offline(id, is_offline);
        }
        self.go_on(shard, context);
    }

    /// An install on any shard has stalled, or has ended after that (shard 0).
    pub(crate) fn on_stalled_install(
        &mut self,
        stall: &InstallStall,
        shard: &mut Shard,
        context: &mut peers::PeerContext<'_>,
    ) {
        if let Some(controllers) = &mut self.controllers {
            match stall {
                InstallStall::Begun(unfinished) => controllers.installer.begin_stall(unfinished),
                InstallStall::Ended => controllers.installer.end_stall(),
            }
        }
        self.go_on(shard, context);
    }

    /// A replica on any shard has no leader, or has lost committed records (shard 0).
    pub(crate) fn on_replica_log(
        &mut self,
        log: ReplicaLog,
        shard: &mut Shard,
        context: &mut peers::PeerContext<'_>,
    ) {
        if let Some(controllers) = &mut self.controllers {
            controllers.report_log(context.now, log);
        }
        self.go_on(shard, context);
    }

    /// Why the broker has to end, if it does.
    pub fn failure(&self) -> Option<&str> {
        self.controllers.as_ref()?.failure()
    }

    /// How far the broker has come in its cluster.
    pub fn phase(&self) -> Option<Phase> {
        self.controllers.as_ref()?.phase()
    }

    /// The epoch of the broker's registration with them.
    pub fn broker_epoch(&self) -> Option<i64> {
        Some(self.controllers.as_ref()?.broker_epoch())
    }

    /// The broker is to stop, once others lead what it leads: [`Phase::Gone`].
    pub(crate) fn begin_leaving(
        &mut self,
        shard: &mut Shard,
        context: &mut peers::PeerContext<'_>,
    ) {
        if let Some(controllers) = &mut self.controllers {
            controllers.leave(context.now);
        }
        self.go_on(shard, context);
    }

    /// Whether a controlled shutdown still waits for followers to fetch what was acknowledged with `acks=1`.
    pub(crate) fn awaits_followers(&self) -> bool {
        (self.controllers.as_ref()).is_some_and(|it| it.awaits_followers())
    }

    /// See [`Controllers::follows_until_us`].
    pub(crate) fn follows_until_us(&self) -> u64 {
        (self.controllers.as_ref()).map_or(0, |it| it.follows_until_us())
    }

    /// The shard drains its connections.
    pub(crate) fn begin_drain(&mut self, now: Now) {
        if let Some(controllers) = &mut self.controllers {
            controllers.begin_drain(now);
        }
    }

    /// It also has the table of owners, and admits moves between shards (shard 0).
    pub(crate) fn installer(&mut self) -> Option<&mut Installer> {
        Some(&mut self.controllers.as_mut()?.installer)
    }

    /// All shards know the owner of the partitions that have moved (shard 0).
    pub(crate) fn end_shard_move(
        &mut self,
        moved: &ShardMove,
        shard: &mut Shard,
        context: &mut peers::PeerContext<'_>,
    ) {
        if let Some(installer) = self.installer() {
            installer.end_shard_move(moved);
        }
        self.go_on(shard, context);
    }

    /// Followers of these leaders are about to move to this shard. Returns whether they could fetch at once.
    pub(crate) fn expect_followers(
        &mut self,
        leaders: &[(NodeId, Address)],
        context: &mut peers::PeerContext<'_>,
    ) -> bool {
        leaders.iter().fold(true, |is_ready, (leader, address)| {
            is_ready & (self.followers).expect(*leader, address, &mut self.peers, context)
        })
    }

    /// The logs are to be closed, so no further image may open any. Says whether the last one is in force.
    pub fn end_installs(&mut self) -> bool {
        self.controllers
            .as_mut()
            .is_none_or(|controllers| controllers.installer.stop())
    }

    /// When [`Cluster::handle_timeout`] is next due, microseconds.
    pub fn poll_timeout(&self) -> Option<u64> {
        let controllers = self.controllers.as_ref();
        let deadlines = [
            self.peers.poll_timeout(),
            controllers.and_then(|it| it.poll_timeout()),
            self.followers.poll_timeout(&self.peers),
            self.stalls.poll_timeout(&self.followers, &self.peers),
            self.leader_requests.poll_timeout(),
            self.voters.poll_timeout(),
            self.watch.poll_timeout(),
            self.repairs.poll_timeout(),
            self.starts.poll_timeout(),
            self.replacement.poll_timeout(),
            self.mirrors.as_ref().and_then(|it| it.poll_timeout()),
        ];
        // Every round asks, and a minimum of plain integers needs no branches.
        let deadlines = deadlines.map(|due_us| due_us.unwrap_or(u64::MAX));
        (deadlines.into_iter().min()).filter(|due_us| *due_us != u64::MAX)
    }

    /// Does what has become due.
    pub(crate) fn on_timeout(&mut self, shard: &mut Shard, context: &mut peers::PeerContext<'_>) {
        self.peers.budget.release_unused_loan();
        self.peers.handle_timeout(context);
        self.stalls
            .on_timeout(&self.followers, &mut self.peers, context);
        if let Some(mirrors) = &mut self.mirrors {
            mirrors.on_timeout(shard, context);
        }
        if self.watch.poll_timeout().is_some() {
            self.watch.report(context.now, shard);
            self.watch.probe(shard, &mut self.peers, context);
        }
        self.go_on(shard, context);
    }

    /// Takes the completion of an operation under that token.
    pub(crate) fn on_completion(
        &mut self,
        token: u64,
        outcome: Outcome<JobOutput>,
        shard: &mut Shard,
        context: &mut peers::PeerContext<'_>,
    ) {
        if token == INSTALLER_TOKEN
            && let Some(installer) = self.installer()
        {
            installer.on_planned(outcome, context.out);
            return self.go_on(shard, context);
        }
        match self
            .controllers
            .as_mut()
            .and_then(|controllers| controllers.link.remote_mut())
        {
            Some(link) if token == OBSERVER_TOKEN => {
                link.on_task_done(outcome, &mut self.peers, context);
                self.go_on(shard, context);
            }
            Some(link) if token == quorum_link::COPY_TOKEN => {
                link.copy_written(context.now, outcome);
                self.go_on(shard, context);
            }
            _ if token > peers::FOREIGN_TOKENS
                && let Some(mirrors) = &mut self.mirrors =>
            {
                mirrors.on_completion(token, outcome, shard, context);
            }
            _ => {
                self.peers.handle(token, outcome, context);
                self.drive(Scope::Nothing, shard, context);
            }
        }
    }

    /// Takes the answer of a shard.
    pub(crate) fn on_answer(
        &mut self,
        answer: Answer,
        shard: &mut Shard,
        context: &mut peers::PeerContext<'_>,
    ) {
        match (answer, &mut self.controllers) {
            (Answer::Installed, Some(controllers)) => controllers.installed(shard, context),
            (Answer::StraysForgotten, Some(controllers)) => controllers.installer.send(context.out),
            (
                Answer::InSyncSet {
                    id,
                    partition_epoch,
                    answer,
                },
                _,
            ) => shard.replicator().on_isr_response(
                context.now,
                id,
                partition_epoch,
                answer,
                context.out,
            ),
            (Answer::Admin(AdminAnswer::Broker(response)), Some(controllers)) => {
                controllers.answered_locally(&response, context)
            }
            (Answer::ClusterTime(time), Some(controllers)) => {
                controllers.on_cluster_time(time, context)
            }
            (Answer::Ping, Some(controllers)) => controllers.roll_call.answered(),
            (Answer::Charged { held_ms }, _) => self.followers.counted(context.now, held_ms, shard),
            (answer, _) => unreachable!("nobody has asked for {answer:?}"),
        }
        self.go_on(shard, context);
    }

    /// A leader on any shard wants another in-sync set (shard 0).
    pub(crate) fn on_proposal(
        &mut self,
        proposal: Proposal,
        shard: &mut Shard,
        context: &mut peers::PeerContext<'_>,
    ) {
        if let Some(controllers) = &mut self.controllers {
            controllers.propose(proposal, &self.peers, context);
        }
        self.go_on(shard, context);
    }

    /// A replica on any shard lies in that directory (shard 0).
    pub(crate) fn on_directory(
        &mut self,
        id: PartitionId,
        directory: Uuid,
        shard: &mut Shard,
        context: &mut peers::PeerContext<'_>,
    ) {
        if let Some(controllers) = &mut self.controllers {
            controllers.note_directory(id, directory);
        }
        self.go_on(shard, context);
    }

    /// Another node has been heard on a controller listener, or has closed that connection (shard 0).
    pub(crate) fn on_pulse(&mut self, now: Now, pulse: Pulse, shard: &mut Shard) {
        self.watch.on_pulse(now, pulse, &self.peers, shard);
        if !pulse.is_closed {
            self.replacement.heard(now, pulse.node, shard);
        }
    }

    /// Whether other nodes are this broker's controllers (shard 0).
    pub fn has_controllers(&self) -> bool {
        self.controllers
            .as_ref()
            .is_some_and(|controllers| controllers.link.remote().is_some())
    }

    /// A client's request, or a wish of this broker's own, is the controller's to decide (shard 0).
    pub(crate) fn on_ask(
        &mut self,
        from: ReturnTo,
        ask: Ask,
        shard: &mut Shard,
        context: &mut peers::PeerContext<'_>,
    ) {
        if let Some(controllers) = &mut self.controllers {
            controllers.decide(from, ask, context);
        }
        self.go_on(shard, context);
    }

    /// Takes in what has become of the shard's partitions that other brokers have, too.
    pub(crate) fn on_news(&mut self, shard: &mut Shard, context: &mut peers::PeerContext<'_>) {
        // A node's first call has no news, and a starting broker reports its logs as open only while none is pending.
        let mut scope = match self.phase() {
            None | Some(Phase::Serving) if shard.has_replica_news() => Scope::Replicas,
            _ => Scope::Everything,
        };
        let mut pending = std::mem::take(&mut self.spare_news);
        while shard.has_replica_news() {
            shard.replicator().swap_replica_news(&mut pending);
            for news in pending.drain(..) {
                if !matches!(news, ReplicaNews::Appended { .. }) {
                    scope = Scope::Everything;
                }
                match news {
                    ReplicaNews::Change { id, change } => {
                        let ask = Ask::ChangeInSyncSet { id, change };
                        ask_controller(shard, ask, context);
                    }
                    ReplicaNews::Lies { id, directory } => {
                        let ask = Ask::NoteDirectory { id, directory };
                        ask_controller(shard, ask, context);
                    }
                    // `go_on` sends them.
                    ReplicaNews::LeaderRequests => {}
                    ReplicaNews::Brokers => {
                        self.watch.turn(shard, &mut self.peers, context);
                        self.replacement.turn(shard);
                    }
                    news => self
                        .followers
                        .take_news(news, shard, &mut self.peers, context),
                }
            }
        }
        self.spare_news = pending;
        self.drive(scope, shard, context);
    }

    /// Handles mail between a relay and a shard that it fetches for.
    pub(crate) fn on_relay_mail(
        &mut self,
        from: ShardId,
        mail: RelayMail,
        shard: &mut Shard,
        context: &mut peers::PeerContext<'_>,
    ) {
        (self.followers).on_relay_mail((from, mail), shard, &mut self.peers, context);
        self.drive(Scope::Replicas, shard, context);
    }

    /// Sends the confirmations and other messages of pushed replicas.
    pub(crate) fn flush_push_links(
        &mut self,
        shard: &mut Shard,
        context: &mut peers::PeerContext<'_>,
    ) {
        while let Some((peer, frames)) = shard.follower().pushed().next_output() {
            followers::send_frames((PeerId(peer), frames), shard.id(), &mut self.peers, context);
        }
    }

    /// Deals with all that peers have said, and asks what follows from it.
    fn go_on(&mut self, shard: &mut Shard, context: &mut peers::PeerContext<'_>) {
        self.drive(Scope::Everything, shard, context);
    }

    /// Drives the services in `scope`, and those that the peers' news concerns.
    fn drive(&mut self, mut scope: Scope, shard: &mut Shard, context: &mut peers::PeerContext<'_>) {
        while let Some(news) = self.peers.next_news(context) {
            scope = scope.max(match news {
                News::Answer {
                    question: Question::Records | Question::PushVersions,
                    ..
                } => Scope::Replicas,
                News::Answer {
                    question: Question::Pushed,
                    ..
                }
                | News::Receiving(_) => Scope::Nothing,
                _ => Scope::Everything,
            });
            match news {
                News::Connected(peer) => {
                    if let Some(address) = self.peers.resolved_address(peer) {
                        let from = Desk::Cluster.of(shard.id());
                        let ask = Ask::NoteNodeAddress(address);
                        (context.out.mail).push_back((ShardId(0), Mail::Ask { from, ask }));
                    }
                    self.watch.connected(peer, &self.peers);
                    self.followers.on_connected(peer, &mut self.peers, context);
                    (self.leader_requests).on_connected(peer, &mut self.peers, context);
                    self.stalls.on_connected(peer, &mut self.peers, context);
                    self.repairs.connected(peer, &mut self.peers, context);
                    self.starts.ask_next(peer, shard, &mut self.peers, context);
                    self.replacement.connected(peer, &mut self.peers, context);
                    self.voters.connected(peer, &mut self.peers, context);
                }
                News::Answer {
                    peer,
                    question: Question::Pushed,
                    frame,
                    reservation,
                } => {
                    let peers = &mut self.peers;
                    if self
                        .followers
                        .on_push_frame(peer, frame, shard, peers, context)
                    {
                        scope = scope.max(Scope::Replicas);
                    }
                    peers.release(reservation);
                }
                News::Answer {
                    peer,
                    question,
                    frame,
                    reservation,
                } => {
                    self.take_answer(peer, question, frame, shard, context);
                    self.peers.release(reservation);
                }
                News::Receiving(peer) => {
                    (self.followers).on_receiving(peer, shard, &mut self.peers, context);
                }
                News::Lost(peer, questions) => {
                    self.peers.log_failures(shard.image(), context.now);
                    self.watch.lost(context.now, peer, &self.peers, shard);
                    self.voters.lost(peer, shard, &self.peers, context);
                    self.leader_requests
                        .on_disconnect(peer, shard, &mut self.peers, context);
                    self.repairs
                        .finish(peer, None, shard, &mut self.peers, context);
                    self.replacement
                        .finish(peer, None, shard, &mut self.peers, context);
                    self.starts.close(peer, &mut self.peers, context);
                    self.followers.lost(peer, &questions, context.now);
                    self.stalls.on_disconnect(peer, &mut self.peers, context);
                    self.followers
                        .on_disconnect(peer, shard, &mut self.peers, context);
                    if let Some(controllers) = &mut self.controllers {
                        controllers.lost(peer, questions, &mut self.peers, context);
                    }
                }
            }
        }
        if scope == Scope::Nothing {
            return;
        }
        let peers = &mut self.peers;
        if scope == Scope::Everything {
            self.voters.drive(shard, peers, context);
            if let Some(controllers) = &mut self.controllers {
                controllers.drive(shard, peers, context);
            }
        }
        // An image in which another process has this broker's id is never installed, so this is the epoch of this
        // process's registration.
        let own = shard.image().broker(shard.config().node_id);
        let epoch = own.map_or(-1, |broker| broker.epoch);
        self.followers.drive(epoch, shard, peers, context);
        if scope == Scope::Replicas {
            return;
        }
        if shard.replicator().take_mirror_change()
            && (self.mirrors.is_some() || shard.replicas().led_mirrors().next().is_some())
        {
            let new = || Box::new(Mirrors::new(shard.config(), self.throttles.clone()));
            self.mirrors
                .get_or_insert_with(new)
                .review_soon(context.now);
        }
        self.leader_requests.drive(shard, peers, context);
        self.repairs.drive(shard, peers, context);
        self.starts
            .drive(self.followers.is_following(), shard, peers, context);
        self.replacement.drive(shard, peers, context);
    }

    fn take_answer(
        &mut self,
        peer: PeerId,
        question: Question,
        mut frame: Pieces,
        shard: &mut Shard,
        context: &mut peers::PeerContext<'_>,
    ) {
        let (peers, followers) = (&mut self.peers, &mut self.followers);
        let taken = match question {
            Question::Leader => {
                return self
                    .leader_requests
                    .on_response(peer, &frame, shard, context);
            }
            Question::Repair => {
                return self
                    .repairs
                    .finish(peer, Some(&frame), shard, peers, context);
            }
            Question::Start => return self.starts.on_response(peer, &frame, shard, peers, context),
            Question::Replacement => {
                return self
                    .replacement
                    .finish(peer, Some(&frame), shard, peers, context);
            }
            Question::VoterVersions | Question::VoterStatus => {
                return self
                    .voters
                    .on_response(peer, &question, &frame, shard, peers, context);
            }
            Question::PushVersions => {
                return followers.on_push_versions(peer, &frame, shard, peers, context);
            }
            Question::Introduction => return,
            Question::StallProbe => return self.stalls.on_response(peer, context.now),
            Question::OpenPush => {
                return followers.on_push_opened(peer, &frame, shard, peers, context);
            }
            Question::Records => followers.fetched(peer, &mut frame, shard, peers, context),
            Question::Tier(ref inquiry) => {
                followers.tier_told(peer, **inquiry, &frame, shard, peers, context)
            }
            Question::LogStart(id, epoch) => {
                followers.start_told(peer, (id, epoch), &frame, shard, peers, context)
            }
            Question::LogEnd(id, start) => {
                followers.end_told(peer, (id, start), &frame, shard, peers, context)
            }
            question => {
                if let Some(controllers) = &mut self.controllers {
                    controllers.answered(question, &frame, peers, context);
                }
                return;
            }
        };
        if let Err(error) = taken {
            error!("another broker gives an answer that makes no sense: {error}");
            followers.lost(peer, &[question], context.now);
            peers.call_again(peer, context);
        }
    }
}

/// Shard 0 has the way to the controller.
fn ask_controller(shard: &Shard, ask: Ask, context: &mut peers::PeerContext<'_>) {
    let from = Desk::Cluster.of(shard.id());
    let mail = Mail::Ask { from, ask };
    context.out.mail.push_back((ShardId(0), mail));
}
