//! The conversation of a broker with the controllers of its cluster, on shard 0.
//!
//! Every committed state of the log that differs from the last one is installed on all shards, one at a time:
//! what comes meanwhile goes together into the next.

use super::decisions::Decisions;
use super::directories::Directories;
use super::in_sync::{InSyncSets, Proposal};
use super::membership::{LogDirs, Membership, Phase, Said};
use super::peers::{PeerContext, PeerId, Peers};
use super::quorum_link::QuorumLink;
use super::{Joining, Question};
use crate::config::Replication;
use crate::io::Pieces;
use crate::metadata::{Image, versions};
use crate::mutation::{Mutation, planted};
use crate::shard::{Answer, Ask, Change, InspectAsk, Inspected, Mail};
use crate::types::{Desk, NodeId, Now, Offset, PartitionId, ReturnTo, ShardId, Uuid};
use crate::wire::{
    BrokerHeartbeatResponse, BrokerRegistrationResponse, DecodeError, decode_response,
};
use std::sync::Arc;

/// The versions in which controllers are asked: Apache Kafka 4.2 and later know them.
const REGISTRATION: i16 = 4;
const HEARTBEAT: i16 = 1;
/// The first version that names cordoned log directories. Controllers know it where their metadata have words for
/// them.
const HEARTBEAT_WITH_CORDONED: i16 = 2;

/// The pause after a refusal that another attempt may mend, in microseconds.
pub(super) const AGAIN_US: u64 = 100_000;

/// Where the answers to installations go: to this conversation.
const INSTALLED: ReturnTo = Desk::Cluster.of(ShardId(0));

/// A broker's controllers.
pub struct Controllers {
    shards: u16,
    pub(super) link: QuorumLink,
    membership: Membership,
    in_sync: InSyncSets,
    decisions: Decisions,
    directories: Directories,
    node: NodeId,
    /// What all shards have.
    installed: Image,
    /// The offset of its last record; nothing before the first image.
    installed_offset: Option<Offset>,
    installing: Option<Installing>,
    /// The logs are about to be closed: no image follows.
    is_stopping: bool,
    /// Why this broker can be no part of the cluster.
    failure: Option<String>,
}

/// An image on its way to the shards.
struct Installing {
    change: Arc<Change>,
    missing: u16,
}

impl Controllers {
    /// Begins the conversation.
    pub(super) fn new(
        config: &Replication,
        shards: u16,
        joining: Joining,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) -> Controllers {
        let Joining {
            servers,
            cluster_id,
            identity,
            previous_epoch,
            stored,
        } = joining;
        Controllers {
            shards,
            link: QuorumLink::new(
                config,
                servers,
                &identity,
                &cluster_id,
                stored,
                peers,
                context,
            ),
            in_sync: InSyncSets::default(),
            decisions: Decisions::default(),
            directories: Directories::default(),
            node: identity.node,
            membership: Membership::new(
                identity,
                cluster_id,
                previous_epoch,
                config.heartbeat_interval_ms,
                config.registration_timeout_ms,
                context.now,
            ),
            installed: Image::new(),
            installed_offset: None,
            installing: None,
            is_stopping: false,
            failure: None,
        }
    }

    /// Why the broker has to end, if it does.
    pub(super) fn failure(&self) -> Option<&str> {
        self.failure.as_deref().or(self.link.failure())
    }

    /// How far the broker has come in its cluster.
    pub(super) fn phase(&self) -> Phase {
        self.membership.phase()
    }

    /// The epoch of its registration.
    pub(super) fn broker_epoch(&self) -> i64 {
        self.membership.epoch()
    }

    /// Has the controller move what this broker leads, so that it may stop.
    pub(super) fn leave(&mut self, now: Now) {
        self.membership.leave(now);
    }

    /// Installs no further image. Says whether the last one is in force on all shards.
    pub(super) fn end_installs(&mut self) -> bool {
        self.is_stopping = true;
        self.installing.is_none()
    }

    /// A leader here wants another in-sync set.
    pub(super) fn propose(&mut self, proposal: Proposal) {
        self.in_sync.add(proposal);
    }

    /// A replica lies in that directory.
    pub(super) fn note_directory(&mut self, id: PartitionId, directory: Uuid) {
        self.directories.note(id, directory);
    }

    /// Something is the controller's to decide.
    pub(super) fn decide(&mut self, from: ReturnTo, ask: Ask, context: &mut PeerContext<'_>) {
        let now = context.now;
        match ask {
            Ask::Forward { frame, client } => self.decisions.forward(now, from, frame, client),
            Ask::Admin(ask) => self.decisions.ask(now, from, ask, context.out),
            Ask::Inspect(InspectAsk::CommittedMetadata) => {
                let state = Box::new(self.link.state().clone());
                context
                    .out
                    .answer(from, Answer::Inspected(Inspected::CommittedMetadata(state)));
            }
            ask => unreachable!("{ask:?} is not the controller's"),
        }
    }

    /// When [`Controllers::drive`] has something to do without news, microseconds.
    pub(super) fn poll_timeout(&self, peers: &Peers) -> Option<u64> {
        let can_tell = self.link.request_peer(peers).is_some();
        let can_beat = self.link.heartbeat_peer(peers).is_some();
        let beat = self.membership.poll_timeout().filter(|_| can_beat);
        let log = self.link.poll_timeout(peers);
        let decisions = self.decisions.poll_timeout();
        let directories = self.directories.poll_timeout().filter(|_| can_tell);
        let all = beat.into_iter().chain(log).chain(decisions);
        all.chain(directories).min()
    }

    /// Asks whatever can be asked now.
    pub(super) fn drive(
        &mut self,
        mut log_dirs: LogDirs,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let now = context.now;
        if self.membership.is_overdue(now) && self.failure.is_none() {
            let cause = self.link.rejection().unwrap_or(
                "no controller has taken this broker: see above which of them cannot be reached, and \
                 controller.quorum.bootstrap.servers",
            );
            self.failure = Some(cause.into());
        }
        self.link.drive(peers, context);
        let unanswered = self.link.take_unanswered();
        self.forget(unanswered, context);
        if let Some(beats) = self.link.heartbeat_peer(peers) {
            let applied = self.link.applied();
            self.membership.applied(now, applied);
            if self.installed.metadata_version() < versions::CORDONED_DIRECTORIES {
                log_dirs.cordoned = None;
            }
            match self.membership.next(now, applied, log_dirs) {
                Some(Said::Register(request)) => {
                    peers.ask(
                        beats,
                        REGISTRATION,
                        &request,
                        Question::Registration,
                        context,
                    );
                }
                Some(Said::Beat(request)) => {
                    let version = match request.cordoned_log_dirs {
                        Some(_) => HEARTBEAT_WITH_CORDONED,
                        None => HEARTBEAT,
                    };
                    let question = Question::Heartbeat(version);
                    peers.ask(beats, version, &request, question, context);
                }
                None => {}
            }
        }
        if let Some(active) = self.link.request_peer(peers) {
            let own = (self.node, self.membership.epoch());
            self.in_sync.ask(own, active, peers, context);
            self.decisions.ask_controller(own, active, peers, context);
            self.directories.tell(own, active, peers, context);
        }
        self.decisions.settle(now, &self.installed, context.out);
        self.install(context);
    }

    /// Takes an answer; `frame` is the response.
    pub(super) fn answered(
        &mut self,
        question: Question,
        frame: &Pieces,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let taken = match question {
            Question::MetadataLog => self.link.log_read(frame, peers, context),
            Question::Snapshot => self.link.snapshot_read(frame, peers, context),
            Question::Registration => self.registered(frame, context.now),
            Question::Heartbeat(version) => self.beaten(version, frame, context.now),
            Question::InSyncSets(proposals) => {
                self.in_sync.answered(&proposals, frame, context.out)
            }
            Question::Decision(wish) => self.decisions.answered(wish, frame, context),
            Question::Directories(told) => self.directories.answered(told, frame, context.now),
            Question::Records | Question::LogStart(..) | Question::LogEnd(..) => {
                unreachable!("leaders are asked for records")
            }
        };
        if let Err(error) = taken {
            self.failure = Some(format!(
                "a controller gives an answer that makes no sense: {error}"
            ));
        }
    }

    fn registered(&mut self, frame: &Pieces, now: Now) -> Result<(), DecodeError> {
        let (_, response) =
            decode_response::<BrokerRegistrationResponse>(frame.chunks(), REGISTRATION)?;
        match self.membership.registered(now, &response) {
            Ok(()) if self.membership.epoch() >= 0 => {
                let epoch = self.membership.epoch();
                tracing::info!("registered with the controller, broker epoch {epoch}");
            }
            Ok(()) => {
                let error = response.error_code;
                tracing::warn!(
                    "the controller does not take this broker yet: {}",
                    error.message()
                );
            }
            Err(error) => {
                self.failure = Some(format!(
                    "the controller refuses this broker: {}: {}",
                    error.name(),
                    error.message()
                ));
            }
        }
        Ok(())
    }

    fn beaten(&mut self, version: i16, frame: &Pieces, now: Now) -> Result<(), DecodeError> {
        let (_, response) = decode_response::<BrokerHeartbeatResponse>(frame.chunks(), version)?;
        if self.membership.beaten(now, &response) && self.membership.phase() == Phase::Serving {
            tracing::info!("this broker serves in its cluster");
        }
        Ok(())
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
        self.link.lost(peer, peers, context);
    }

    /// These questions have no answer.
    fn forget(&mut self, questions: Vec<Question>, context: &mut PeerContext<'_>) {
        for question in questions {
            match question {
                Question::Registration | Question::Heartbeat(_) => {
                    self.membership.failed(context.now, AGAIN_US);
                }
                Question::InSyncSets(proposals) => self.in_sync.lost(&proposals, context.out),
                Question::Decision(wish) => self.decisions.refuse(wish, context.out),
                Question::Directories(told) => self.directories.lost(told, context.now),
                _ => {}
            }
        }
    }

    /// Hands the newest committed image to the shards, unless they have it or are taking one over.
    fn install(&mut self, context: &mut PeerContext<'_>) {
        // Its successor's roles are not this process's to take.
        if let Some(successor) = self.membership.successor(self.link.image())
            && !planted(Mutation::BrokerEpochFromImage)
        {
            self.failure = Some(format!(
                "another process has registered as broker {} (broker epoch {}, this one has {}): if it replaces \
                 this one, do not start this one again; otherwise give each a node.id of its own",
                self.node,
                successor.epoch,
                self.membership.epoch()
            ));
            return;
        }
        let is_wanted = !matches!(self.phase(), Phase::Registering | Phase::CatchingUp);
        if !is_wanted || self.is_stopping || self.installing.is_some() {
            return;
        }
        let image = self.link.image();
        if image.shares_all_with(&self.installed) {
            return;
        }
        // Topics of one name share the paths of their directories: the old one is gone from all shards before the new
        // one is made on any.
        let cleared = self.installed.without_topics_replaced_in(image);
        let (image, offset) = cleared
            .zip(self.installed_offset)
            .unwrap_or_else(|| (image.clone(), self.link.applied()));
        let change = Arc::new(Change {
            touched: image.topics_changed_since(&self.installed),
            image: Arc::new(image),
            offset,
        });
        self.installing = Some(Installing {
            change: change.clone(),
            missing: self.shards,
        });
        if self.installed_offset.is_some() {
            return self.send_image(context);
        }
        let (from, ask) = (INSTALLED, Ask::ForgetStrays(change));
        context
            .out
            .mail
            .push_back((ShardId(0), Mail::Ask { from, ask }));
    }

    /// Sends the image that is being installed to all shards.
    pub(super) fn send_image(&self, context: &mut PeerContext<'_>) {
        let installing = self.installing.as_ref().expect("an image is on its way");
        installing.change.send(INSTALLED, self.shards, context.out);
    }

    /// One more shard has the image.
    pub(super) fn installed(&mut self, context: &mut PeerContext<'_>) {
        let installing = self.installing.as_mut().expect("an image is on its way");
        installing.missing -= 1;
        if installing.missing > 0 {
            return;
        }
        let done = self.installing.take().expect("just seen");
        self.installed = (*done.change.image).clone();
        self.installed_offset = Some(done.change.offset);
        if self.is_stopping {
            return;
        }
        self.membership.opened(context.now);
        let own = self.installed.broker(self.node);
        let names_none = own.is_some_and(|broker| broker.log_dirs.is_empty());
        if names_none && self.installed.metadata_version() >= versions::DIRECTORIES {
            self.membership.register_again(context.now);
        }
        self.install(context);
    }
}
