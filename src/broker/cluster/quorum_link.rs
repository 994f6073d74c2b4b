//! A broker's connections to controllers on other nodes: finds the active one and follows its metadata log.
//!
//! One connection follows the metadata log, at any controller until one names the leader. Two more go to the
//! leader alone: one with heartbeats, one with what only it decides. A controller answers a connection's requests in
//! order, and a heartbeat must not wait behind a long poll or a hundred new topics.

use super::absent::Absent;
use super::controllers::AGAIN_US;
use super::observer::{Heard, Observer, WAIT_MS};
use super::peers::{PeerContext, PeerId, Peers};
use super::{Leader, Question};
use crate::config::{Address, Replication};
use crate::io::Pieces;
use crate::metadata::{Identity, Image};
use crate::types::{LeaderEpoch, Offset};
use crate::wire::{DecodeError, FetchResponse, FetchSnapshotResponse, decode_response};

/// Request versions; Apache Kafka 4.2 and later support them.
const FETCH: i16 = 18;
const FETCH_SNAPSHOT: i16 = 1;

/// The link to a remote controller quorum.
pub(super) struct QuorumLink {
    config: Replication,
    /// Where a controller is found, by the configuration.
    servers: Vec<Address>,
    /// Which of them is asked next.
    next_server: usize,
    leader: Option<Leader>,
    absent: Absent,
    log: PeerId,
    /// When the log may be asked for again, after a refusal.
    log_again_us: u64,
    /// The leader, once it is known.
    active: Option<PeerId>,
    /// The same node, for registration and heartbeats.
    beats: Option<PeerId>,
    observer: Observer,
    /// Requests that were in flight to a former leader.
    unanswered: Vec<Question>,
    failure: Option<String>,
}

impl QuorumLink {
    pub(super) fn new(
        config: &Replication,
        servers: Vec<Address>,
        identity: &Identity,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) -> QuorumLink {
        // The successor of a silent leader must be found before it ends this broker's session.
        let timeout_ms = config.controller_timeout_ms + WAIT_MS as u64;
        let log = peers.add_with_timeout(servers[0].clone(), timeout_ms, context);
        QuorumLink {
            config: config.clone(),
            next_server: 0,
            servers,
            leader: None,
            absent: Absent::default(),
            log,
            log_again_us: 0,
            active: None,
            beats: None,
            observer: Observer::new(identity.node, identity.log_dirs[0]),
            unanswered: Vec::new(),
            failure: None,
        }
    }

    /// The newest committed image.
    pub(super) fn image(&self) -> &Image {
        self.observer.image()
    }

    /// The offset of the last record in that image.
    pub(super) fn applied(&self) -> Offset {
        self.observer.applied()
    }

    /// Why the metadata log cannot be followed, which stops the broker.
    pub(super) fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    /// The connection for registration and heartbeats, if it is usable.
    pub(super) fn heartbeat_peer(&self, peers: &Peers) -> Option<PeerId> {
        self.beats.filter(|peer| peers.is_connected(*peer))
    }

    /// The connection for all other requests to the active controller, if it is usable.
    pub(super) fn request_peer(&self, peers: &Peers) -> Option<PeerId> {
        self.active.filter(|peer| peers.is_connected(*peer))
    }

    /// Requests that will get no response because the leader changed.
    pub(super) fn take_unanswered(&mut self) -> Vec<Question> {
        std::mem::take(&mut self.unanswered)
    }

    /// When the next fetch is due, in microseconds.
    pub(super) fn poll_timeout(&self, peers: &Peers) -> Option<u64> {
        let can_read = peers.is_connected(self.log) && !peers.is_asked(self.log);
        can_read.then_some(self.log_again_us)
    }

    /// Sends the next fetch if it is due.
    pub(super) fn drive(&mut self, peers: &mut Peers, context: &mut PeerContext<'_>) {
        let due_us = self.poll_timeout(peers);
        if due_us.is_some_and(|due_us| due_us <= context.now.monotonic_us) {
            self.read_log(peers, context);
        }
    }

    /// Handles a lost connection.
    pub(super) fn lost(&mut self, peer: PeerId, peers: &mut Peers, context: &mut PeerContext<'_>) {
        if peer == self.log && !peers.is_connected(peer) {
            self.observer.turn_to_another();
            let leader = self.leader.as_ref();
            if let Some(leader) = leader.filter(|it| it.address == *peers.address(peer)) {
                self.absent.miss(context.now, leader);
            }
            // The leader may only have restarted, but another one may lead by now.
            self.ask_another(peers, context);
        }
    }

    fn read_log(&mut self, peers: &mut Peers, context: &mut PeerContext<'_>) {
        let epoch = self.leader.as_ref().map_or(LeaderEpoch(0), |it| it.epoch);
        let bytes_max = self.config.metadata_fetch_bytes_max;
        if let Some(request) = self.observer.fetch(epoch, bytes_max) {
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
        match self.observer.fetched(&response, frame) {
            Ok(heard) => self.heard(heard, peers, context),
            Err(why) => self.failure = Some(why.to_string()),
        }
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
        match heard {
            Heard::GoOn | Heard::News => self.absent.reached(),
            Heard::LedBy(leader) if self.absent.is_pausing(context.now, &leader) => {
                self.log_again_us = context.now.monotonic_us + AGAIN_US;
            }
            Heard::LedBy(leader) => self.follow(leader, peers, context),
            Heard::Refused(error) => {
                tracing::debug!("the metadata log cannot be read now: {}", error.name());
                self.log_again_us = context.now.monotonic_us + AGAIN_US;
                if self.leader.take().is_some() {
                    self.observer.turn_to_another();
                }
                self.ask_another(peers, context);
            }
        }
    }

    /// Turns to the leader of the quorum.
    fn follow(&mut self, leader: Leader, peers: &mut Peers, context: &mut PeerContext<'_>) {
        if self
            .leader
            .as_ref()
            .is_some_and(|it| it.epoch > leader.epoch)
        {
            return;
        }
        peers.turn(self.log, &leader.address, context);
        let address = &leader.address;
        // A heartbeat that is lost leaves time for another one.
        let timeout_ms =
            (self.config.session_timeout_ms / 2).max(self.config.controller_timeout_ms);
        let beats = *self
            .beats
            .get_or_insert_with(|| peers.add_with_timeout(address.clone(), timeout_ms, context));
        let active = *self
            .active
            .get_or_insert_with(|| peers.add(address.clone(), context));
        for peer in [beats, active] {
            let unanswered = peers.turn(peer, address, context);
            self.unanswered.extend(unanswered);
        }
        if self.leader.as_ref() != Some(&leader) {
            let (node, epoch) = (leader.node, leader.epoch);
            tracing::info!(
                "controller {node} leads at {}, epoch {epoch}",
                leader.address
            );
        }
        self.leader = Some(leader);
    }

    /// Asks the next of the configured controllers who leads.
    fn ask_another(&mut self, peers: &mut Peers, context: &mut PeerContext<'_>) {
        let count = self.servers.len();
        let mut following = (1..=count).map(|step| (self.next_server + step) % count);
        let other = following.find(|at| self.servers[*at] != *peers.address(self.log));
        self.next_server = other.unwrap_or(self.next_server);
        peers.turn(self.log, &self.servers[self.next_server], context);
    }
}
