//! A broker's connections to controllers on other nodes: finds the active one and follows its metadata log.
//!
//! One connection follows the metadata log, at any controller until one names the leader. Two more go to the
//! leader alone: one with heartbeats, one with what only it decides. A controller answers a connection's requests in
//! order, and a heartbeat must not wait behind a long poll or a hundred new topics.
//!
//! Only the fetches prove who answers at an address. So the other two connections carry nothing until a fetch that was
//! sent after they connected has verified the controller.

use super::absent::Absent;
use super::controllers::AGAIN_US;
use super::copy_writer::CopyWriter;
use super::observer::{Heard, Observer, TaskResult, WAIT_MS};
use super::peers::{PeerContext, PeerId, Peers};
use super::{Leader, OBSERVER_TOKEN, Question, StoredMetadata};
use crate::config::{Address, ListenerRole, Replication};
use crate::io::{Outcome, Pieces, Token};
use crate::job::{self, JobOutput};
use crate::metadata::{self, Identity, Image, LogFault, LogPosition, State};
use crate::metadata_job::MetadataJob;
use crate::shard::Shard;
use crate::sorted::SortedSet;
use crate::store::MetadataWrite;
use crate::types::{LeaderEpoch, Now, Offset};
use crate::wire::{DecodeError, FetchResponse, FetchSnapshotResponse, decode_response};

/// Request versions; Apache Kafka 4.2 and later support them.
const FETCH: i16 = 18;
const FETCH_SNAPSHOT: i16 = 1;

/// The caller token of writes to the copy of the metadata log. Peers count theirs from 1.
pub(super) const COPY_TOKEN: u64 = 0;

/// How long a fetch may be held back while another connection is about to need verification, in ms.
const CONNECTING_WAIT_MS: i32 = 50;
/// The pause after a controller was rejected, in microseconds.
const REJECTED_PAUSE_US: u64 = 1_000_000;
/// How often a rejection is logged, in microseconds.
const REJECTED_LOG_US: u64 = 30_000_000;

/// A connection to the leader for requests other than fetches.
#[derive(Clone, Copy)]
struct Channel {
    peer: PeerId,
    trust: Trust,
}

#[derive(Clone, Copy, PartialEq)]
enum Trust {
    Unverified,
    /// It was connected when the fetch in flight was sent to the same address.
    Verifying,
    Verified,
}

impl Channel {
    fn new(peer: PeerId) -> Channel {
        Channel {
            peer,
            trust: Trust::Unverified,
        }
    }

    fn usable(self, peers: &Peers) -> Option<PeerId> {
        (self.trust == Trust::Verified && peers.is_connected(self.peer)).then_some(self.peer)
    }
}

/// The link to a remote controller quorum.
pub(super) struct QuorumLink {
    config: Replication,
    /// Where a controller is found, by the configuration.
    servers: Vec<Address>,
    /// Which of them is asked next.
    next_server: usize,
    /// Those that have refused a connection since the metadata log was last followed.
    refusing: SortedSet<usize>,
    leader: Option<Leader>,
    /// The leader that was logged last. A controller that cannot serve is forgotten and named again and again.
    logged_leader: Option<Leader>,
    absent: Absent,
    log: PeerId,
    /// When the log may be asked for again, after a refusal.
    log_again_us: u64,
    /// The leader, once it is known.
    active: Option<Channel>,
    /// The same node, for registration and heartbeats.
    beats: Option<Channel>,
    observer: Observer,
    copy: CopyWriter,
    /// The last rejection that was logged and when, until a controller is verified.
    rejection: Option<(String, u64)>,
    /// Requests that were in flight to a former leader.
    unanswered: Vec<Question>,
    failure: Option<String>,
}

impl QuorumLink {
    pub(super) fn new(
        config: &Replication,
        servers: Vec<Address>,
        identity: &Identity,
        cluster_id: &str,
        stored: StoredMetadata,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) -> QuorumLink {
        // The successor of a silent leader must be found before it ends this broker's session.
        let timeout_ms = config.controller_timeout_ms + WAIT_MS as u64;
        let log = peers.add_controller_with_timeout(servers[0].clone(), timeout_ms, context);
        QuorumLink {
            config: config.clone(),
            next_server: 0,
            refusing: SortedSet::new(),
            servers,
            leader: None,
            logged_leader: None,
            absent: Absent::default(),
            log,
            log_again_us: 0,
            active: None,
            beats: None,
            copy: CopyWriter::new(&stored),
            observer: Observer::new(
                identity.node,
                cluster_id.to_owned(),
                identity.log_dirs[0],
                stored,
            ),
            rejection: None,
            unanswered: Vec::new(),
            failure: None,
        }
    }

    /// The newest committed image that the broker may act on.
    pub(super) fn image(&self) -> &Image {
        &self.copy.released().image
    }

    /// The committed metadata with its position.
    pub(super) fn state(&self) -> &State {
        self.observer.state()
    }

    /// The offset of the last record in that image.
    pub(super) fn applied(&self) -> Offset {
        Offset(self.copy.released().position.end.0 - 1)
    }

    /// Why the metadata log cannot be followed, which stops the broker.
    pub(super) fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    /// The connection for registration and heartbeats, if it is usable.
    pub(super) fn heartbeat_peer(&self, peers: &Peers) -> Option<PeerId> {
        self.beats?.usable(peers)
    }

    /// The connection for all other requests to the active controller, if it is usable.
    pub(super) fn request_peer(&self, peers: &Peers) -> Option<PeerId> {
        self.active?.usable(peers)
    }

    /// Whether so many controllers' processes have ended that the others are no majority.
    pub(super) fn is_quorum_down(&self) -> bool {
        let voters = self.state().quorum.voters.as_ref().map_or(0, Vec::len);
        2 * self.refusing.len() >= voters.max(self.servers.len())
    }

    /// Requests that will get no response because the leader changed.
    pub(super) fn take_unanswered(&mut self) -> Vec<Question> {
        std::mem::take(&mut self.unanswered)
    }

    /// Why the last controller was rejected, unless one has been verified since.
    pub(super) fn rejection(&self) -> Option<&str> {
        self.rejection.as_ref().map(|(message, _)| message.as_str())
    }

    /// When [`QuorumLink::drive`] is next due, in microseconds.
    pub(super) fn poll_timeout(&self, peers: &Peers) -> Option<u64> {
        let due = self
            .fetch_due_us(peers)
            .into_iter()
            .chain(self.copy.poll_timeout());
        due.min().filter(|_| self.failure.is_none())
    }

    fn fetch_due_us(&self, peers: &Peers) -> Option<u64> {
        let can_read =
            peers.is_connected(self.log) && !peers.is_asked(self.log) && !self.observer.has_task();
        can_read.then_some(self.log_again_us)
    }

    /// Sends the next fetch and updates the copy of the log, if those are due.
    pub(super) fn drive(&mut self, peers: &mut Peers, context: &mut PeerContext<'_>) {
        if self.failure.is_some() {
            return;
        }
        let due_us = self.fetch_due_us(peers);
        if due_us.is_some_and(|due_us| due_us <= context.now.monotonic_us) {
            self.read_log(peers, context);
        }
        if let Some(write) = self.copy.poll_write(context.now, &mut self.observer) {
            let operation = job::operation(write);
            context
                .out
                .operations
                .push((Token::Caller(COPY_TOKEN), operation));
        }
    }

    /// Handles the completion under [`COPY_TOKEN`].
    pub(super) fn copy_written(&mut self, now: Now, outcome: Outcome<JobOutput>) {
        let Outcome::Done(output) = outcome else {
            unreachable!("a write to the copy was submitted")
        };
        self.copy.handle_written(now, output.of::<MetadataWrite>());
    }

    /// Handles the completion under [`OBSERVER_TOKEN`].
    pub(super) fn on_task_done(
        &mut self,
        outcome: Outcome<JobOutput>,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        match MetadataJob::result::<Result<TaskResult, LogFault>>(outcome) {
            Ok(result) => {
                if let Some(heard) = self.observer.on_task_done(result) {
                    self.heard(heard, peers, context);
                }
            }
            Err(fault) => self.failure = Some(fault.to_string()),
        }
    }

    fn channels(&mut self) -> impl Iterator<Item = &mut Channel> {
        self.beats.iter_mut().chain(&mut self.active)
    }

    /// Handles a lost connection.
    pub(super) fn lost(&mut self, peer: PeerId, peers: &mut Peers, context: &mut PeerContext<'_>) {
        for channel in self.channels().filter(|channel| channel.peer == peer) {
            channel.trust = Trust::Unverified;
        }
        if peer == self.log && !peers.is_connected(peer) {
            let leader = self.leader.as_ref();
            if let Some(leader) = leader.filter(|it| it.address == *peers.address(peer)) {
                self.absent.miss(context.now, leader);
            }
            if let Some(server) = self.servers.iter().position(|it| it == peers.address(peer)) {
                match peers.refuses(peer) {
                    true => self.refusing.insert(server),
                    false => self.refusing.remove(&server),
                };
            }
            // The leader may only have restarted, but another one may lead by now.
            self.ask_another(peers, context);
        }
    }

    fn read_log(&mut self, peers: &mut Peers, context: &mut PeerContext<'_>) {
        let epoch = self.leader.as_ref().map_or(LeaderEpoch(0), |it| it.epoch);
        let bytes_max = self.config.metadata_fetch_bytes_max;
        let address = peers.address(self.log);
        let mut wait_ms = WAIT_MS;
        for channel in self
            .channels()
            .filter(|channel| channel.trust != Trust::Verified)
        {
            if peers.is_connected(channel.peer) && peers.address(channel.peer) == address {
                channel.trust = Trust::Verifying;
                wait_ms = 0;
            } else {
                channel.trust = Trust::Unverified;
                wait_ms = wait_ms.min(CONNECTING_WAIT_MS);
            }
        }
        if let Some(request) = self.observer.fetch(epoch, bytes_max, wait_ms) {
            peers.ask(self.log, FETCH, &request, Question::MetadataLog, context);
        }
        let bytes_max = self.config.snapshot_fetch_bytes_max;
        if let Some(request) = self.observer.fetch_snapshot(epoch, bytes_max) {
            peers.ask(
                self.log,
                FETCH_SNAPSHOT,
                &request,
                Question::Snapshot,
                context,
            );
        }
    }

    pub(super) fn log_read(
        &mut self,
        frame: &Pieces,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) -> Result<(), DecodeError> {
        let (_, response) = decode_response::<FetchResponse<'_>>(frame.chunks(), FETCH)?;
        let heard = self.observer.fetched(&response, frame);
        self.heard(heard, peers, context);
        Ok(())
    }

    pub(super) fn snapshot_read(
        &mut self,
        frame: &Pieces,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) -> Result<(), DecodeError> {
        let (_, response) =
            decode_response::<FetchSnapshotResponse<'_>>(frame.chunks(), FETCH_SNAPSHOT)?;
        match self.observer.snapshot_fetched(&response, frame) {
            Ok(heard) => self.heard(heard, peers, context),
            Err(why) => self.failure = Some(why.to_string()),
        }
        Ok(())
    }

    fn heard(&mut self, heard: Heard, peers: &mut Peers, context: &mut PeerContext<'_>) {
        if let Some(task) = self.observer.take_task() {
            MetadataJob::new(move || task.run()).submit_as(OBSERVER_TOKEN, context.out);
        }
        if matches!(heard, Heard::GoOn | Heard::Verified) {
            self.refusing.clear();
        }
        match heard {
            Heard::GoOn => self.absent.reached(),
            Heard::Verified => self.accept(peers, context),
            Heard::ForeignCluster => {
                let cause = format!(
                    "it belongs to another cluster than {}. If this node is new and was given a wrong cluster id, correct \
                     that and empty its log directories. Otherwise correct the controllers' addresses, or start the \
                     controller on its own disk; if that is lost, run `millstream cluster recover`",
                    self.observer.cluster_id()
                );
                self.reject(&cause, peers, context.now);
                self.retry(REJECTED_PAUSE_US, peers, context);
            }
            Heard::LostHistory(evidence) => {
                let LogPosition { end, epoch } = self.observer.state().position;
                let cause = format!(
                    "its metadata went backwards: this broker has them up to offset {end}, epoch {epoch}, but \
                     {evidence}. Start the controller on its current disk, or run `millstream cluster recover`; to \
                     give up the newer metadata instead, stop this broker and remove its {}, which quarantines \
                     every partition that the controller does not know",
                    metadata::DIRECTORY
                );
                self.reject(&cause, peers, context.now);
            }
            Heard::Reported => self.retry(REJECTED_PAUSE_US, peers, context),
            Heard::LedBy(leader) if self.absent.is_pausing(context.now, &leader) => {
                self.log_again_us = context.now.monotonic_us + AGAIN_US;
            }
            Heard::LedBy(leader) => self.follow(leader, peers, context),
            Heard::Refused(error) => {
                debug!("the metadata log cannot be read now: {}", error.name());
                self.retry(AGAIN_US, peers, context);
            }
        }
    }

    /// The controller that serves the log is the rightful one.
    fn accept(&mut self, peers: &mut Peers, context: &mut PeerContext<'_>) {
        self.absent.reached();
        for channel in self
            .channels()
            .filter(|channel| channel.trust == Trust::Verifying)
        {
            channel.trust = Trust::Verified;
        }
        let address = peers.address(self.log).clone();
        if self.rejection.take().is_some() {
            info!("accepting the controller at {address}: it has this broker's metadata");
        }
        // The leader may have been reached by a configured address before it could name its own.
        self.turn_channels(&address, peers, context);
    }

    /// Sends nothing but fetches to the controller that serves the log.
    fn reject(&mut self, cause: &str, peers: &Peers, now: Now) {
        let address = peers.address(self.log);
        for channel in self
            .channels()
            .filter(|channel| peers.address(channel.peer) == address)
        {
            channel.trust = Trust::Unverified;
        }
        let logged = self.rejection.as_ref();
        if logged.is_none_or(|(_, logged_us)| logged_us + REJECTED_LOG_US <= now.monotonic_us) {
            let message = format!("refusing the controller at {address}: {cause}");
            error!("{message}");
            self.rejection = Some((message, now.monotonic_us));
        }
    }

    /// Forgets the leader, and looks for one after a pause.
    fn retry(&mut self, pause_us: u64, peers: &mut Peers, context: &mut PeerContext<'_>) {
        self.log_again_us = context.now.monotonic_us + pause_us;
        self.leader = None;
        self.ask_another(peers, context);
    }

    /// Follows the leader that this node's voter knows, if that has succeeded the current one or there is none. A former
    /// leader may never respond again, and a new one refuses fetches until it has committed a record.
    pub(super) fn follow_successor(
        &mut self,
        shard: &Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let Some(voter) = shard.voter_host().map(|host| host.voter()) else {
            return;
        };
        let epoch = voter.epoch();
        let successor = voter.leader().filter(|successor| match &self.leader {
            Some(current) => epoch > current.epoch && successor.node != current.node,
            None => self.rejection.is_none() && self.logged_leader.is_some(),
        });
        if let Some(successor) = successor
            && let Some(listener) = shard.config().listener_with_role(ListenerRole::Controller)
            && let Some(address) = successor.address(&listener.name)
        {
            // The pause after a refusal holds.
            if self.leader.is_some() {
                self.log_again_us = 0;
            }
            let node = successor.node;
            self.follow(
                Leader {
                    node,
                    epoch,
                    address,
                },
                peers,
                context,
            );
        }
    }

    /// Turns to the leader of the quorum.
    fn follow(&mut self, leader: Leader, peers: &mut Peers, context: &mut PeerContext<'_>) {
        if self
            .leader
            .as_ref()
            .is_some_and(|it| it.epoch > leader.epoch)
        {
            // Stale news, or a controller that lost its epoch: if it is named again, its log decides.
            return self.retry(AGAIN_US, peers, context);
        }
        self.observer.turn_to_another();
        peers.turn(self.log, &leader.address, context);
        self.turn_channels(&leader.address, peers, context);
        if self.logged_leader.as_ref() != Some(&leader) && self.rejection.is_none() {
            self.logged_leader = Some(leader.clone());
            let (node, epoch) = (leader.node, leader.epoch);
            info!(
                "controller {node} leads at {}, epoch {epoch}",
                leader.address
            );
        }
        self.leader = Some(leader);
    }

    fn turn_channels(
        &mut self,
        address: &Address,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        // A heartbeat that is lost leaves time for another one.
        let timeout_ms =
            (self.config.session_timeout_ms / 2).max(self.config.controller_timeout_ms);
        let beats = self.beats.get_or_insert_with(|| {
            Channel::new(peers.add_controller_with_timeout(address.clone(), timeout_ms, context))
        });
        let active = self
            .active
            .get_or_insert_with(|| Channel::new(peers.add_controller(address.clone(), context)));
        for channel in [beats, active] {
            if peers.address(channel.peer) != address {
                channel.trust = Trust::Unverified;
                self.unanswered
                    .extend(peers.turn(channel.peer, address, context));
            }
        }
    }

    /// Asks the next of the configured controllers who leads.
    fn ask_another(&mut self, peers: &mut Peers, context: &mut PeerContext<'_>) {
        self.observer.turn_to_another();
        let count = self.servers.len();
        let mut following = (1..=count).map(|step| (self.next_server + step) % count);
        let other = following.find(|at| self.servers[*at] != *peers.address(self.log));
        self.next_server = other.unwrap_or(self.next_server);
        peers.turn(self.log, &self.servers[self.next_server], context);
    }
}
