//! One controller's Raft node: steps messages, applies committed entries, and says what to write and to send.

mod full_disk;
mod patience;
mod tasks;

pub use tasks::TaskResult;

use super::codec::{self, Received};
use super::figures::Meter;
use super::founding::{self, FoundLog};
use super::history::EpochHistory;
use super::journal::{JOURNAL_NAME, Journal};
use super::members::{self, Member, MemberId, Role};
use super::peers::{Peers, Probe, Status};
use super::read_index::ReadIndex;
use super::storage::{Applied, MemoryLog};
use super::writer::{CheckpointRules, DiskWrite, Released, Writer};
use crate::config::{Address, VoterConfig};
use crate::limits;
use crate::metadata::{self, Endpoint, LogPosition, Quorum, State};
use crate::mutation::{Mutation, planted};
use crate::sorted::SortedMap;
use crate::types::{LeaderEpoch, NodeId, Now, Offset, Uuid};
use bytes::Bytes;
use raft::eraftpb::{Entry, HardState, Message, MessageType};
use raft::{INVALID_ID, RawNode, SnapshotStatus, StateRole};
use tasks::Tasks;

/// Ticks in an election timeout. The leader sends a heartbeat at each.
const ELECTION_TICKS: usize = 10;
/// The pause between the campaigns of two voters once the leader's process has ended, in microseconds.
const CAMPAIGN_STAGGER_US: u64 = 60_000;
/// A leader resigns when a write takes this many election timeouts.
const STALL_TIMEOUTS: u64 = 5;
/// A founding without a commit is given up for another quorum after this many election timeouts without a leader.
const ABANDON_TIMEOUTS: u64 = 4;
/// How long a condition lasts before it is logged, and how often it is logged again, in microseconds.
const WARN_AFTER_US: u64 = 3_000_000;
const WARN_AGAIN_US: u64 = 60_000_000;

/// What a voter starts from.
pub struct Seed {
    pub config: VoterConfig,
    pub node: NodeId,
    pub directory: Uuid,
    pub endpoints: Vec<Endpoint>,
    pub incarnation: Uuid,
    pub journal: Option<Journal>,
    /// The journal's snapshot, or without one the whole metadata log.
    pub state: State,
    pub found: FoundLog,
    pub random: Box<dyn FnMut() -> u64 + Send + Sync>,
}

/// A change of the committed metadata.
pub enum Event {
    /// A batch, and the position after it.
    Committed(LogPosition, Bytes),
    /// A snapshot has replaced the log up to that position.
    Restored(LogPosition),
}

/// Encoded Raft messages for one member.
pub struct Bundle {
    pub to: MemberId,
    pub bytes: Vec<u8>,
    pub has_snapshot: bool,
}

/// A controller in a quorum of several, whether it votes at present or not.
pub struct Voter {
    pub(super) config: VoterConfig,
    pub(super) own: Member,
    pub(super) node: RawNode<MemoryLog>,
    pub(super) peers: Peers,
    pub(super) meter: Meter,
    /// When the term, the role or the leader last changed, in microseconds.
    pub(super) role_since_us: u64,
    role: (u64, StateRole, MemberId),
    incarnation: Uuid,
    found: FoundLog,
    writer: Writer,
    random: Box<dyn FnMut() -> u64 + Send + Sync>,
    /// The checkpoint that Raft is about to install.
    incoming: Option<Applied>,
    outgoing: Vec<Message>,
    read_index: ReadIndex,
    events: Vec<Event>,
    tasks: Tasks,
    tick_us: u64,
    /// Drawn from the seed, in place of the library's own random timeout.
    election_ticks: usize,
    /// A campaign that does not wait for the election timeout: its term and its time.
    early_campaign: Option<(u64, u64)>,
    /// The leader has shown that this journal lacks entries that it once had.
    is_outdated: bool,
    /// The journal has lost frames that were synced. The voter neither sends nor writes anything under this member id.
    pub(super) is_damaged: bool,
    /// Raft's state and the applied state disagree after a failure, so neither may reach the files.
    is_inconsistent: bool,
    /// The journal is about to grow into its reserve, or does.
    is_disk_full: bool,
    /// The earliest time of the next handover for lack of space, in microseconds.
    handover_us: u64,
    /// The last warning, and when it is next logged.
    warning: Option<(String, u64)>,
    failure: Option<String>,
}

impl Voter {
    pub fn new(mut seed: Seed, now: Now) -> Voter {
        // Outside a quorum, a journal has nothing to keep but its member id.
        seed.journal
            .take_if(|journal| journal.is_damaged && journal.checkpoint.is_none());
        let is_damaged = seed.journal.as_ref().is_some_and(|it| it.is_damaged);
        let journal_bytes = seed.journal.as_ref().map(|journal| journal.bytes);
        let (id, checkpoint, hard_state, entries) = match seed.journal {
            Some(journal) => (
                journal.member,
                journal.checkpoint,
                journal.hard_state,
                journal.entries,
            ),
            None => (
                member_id(&mut seed.random, seed.node),
                None,
                HardState::default(),
                Vec::new(),
            ),
        };
        let mut log = MemoryLog::new(
            Applied {
                state: seed.state,
                ..checkpoint.unwrap_or_default()
            },
            hard_state,
        );
        log.append(&entries);
        Voter {
            own: Member {
                id,
                node: seed.node,
                directory: seed.directory,
                endpoints: seed.endpoints,
                role: Role::Observer,
            },
            writer: Writer::new(checkpoint_rules(&seed.config, id), &log, journal_bytes, now),
            node: raft_node(id, log),
            peers: Peers::new(&seed.config),
            meter: Meter::default(),
            config: seed.config,
            role_since_us: now.monotonic_us,
            role: (0, StateRole::Follower, INVALID_ID),
            incarnation: seed.incarnation,
            found: seed.found,
            random: seed.random,
            incoming: None,
            outgoing: Vec::new(),
            read_index: ReadIndex::default(),
            events: Vec::new(),
            tasks: Tasks::default(),
            tick_us: 0,
            election_ticks: ELECTION_TICKS,
            early_campaign: None,
            is_outdated: false,
            is_damaged,
            is_inconsistent: false,
            is_disk_full: false,
            handover_us: 0,
            warning: None,
            failure: None,
        }
    }

    /// Whether the node belongs to a quorum. Until then [`Voter::state`] is the log that it has found.
    pub fn is_member(&self) -> bool {
        self.node.store().applied.index > 0
    }

    /// The committed metadata, as far as it is replayed. At the start that is only the journal's snapshot.
    pub fn state(&self) -> &State {
        &self.node.store().applied.state
    }

    /// The largest committed epoch up to `epoch`, and its end offset.
    pub fn end_offset_for(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        let applied = &self.node.store().applied;
        applied
            .epochs
            .end_offset_for(epoch, applied.state.position.end)
    }

    pub fn members(&self) -> &[Member] {
        &self.node.store().applied.members
    }

    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members().iter().filter(|member| member.is_voter())
    }

    pub fn epoch(&self) -> LeaderEpoch {
        LeaderEpoch(self.node.raft.term as i32)
    }

    pub fn leader(&self) -> Option<&Member> {
        members::find(self.members(), self.node.raft.leader_id)
    }

    /// The epoch that this node leads, once it has applied everything that earlier leaders committed.
    pub fn leader_epoch(&self) -> Option<LeaderEpoch> {
        let raft = &self.node.raft;
        (raft.state == StateRole::Leader && self.node.store().applied.term == raft.term)
            .then(|| self.epoch())
    }

    /// Whether it has applied all that the current leader has reported as committed.
    pub fn has_caught_up(&self) -> bool {
        let leader = self.peers.get(self.node.raft.leader_id);
        let log = leader.map(|leader| leader.status.log);
        self.leader_epoch().is_some()
            || log.is_some_and(|log| {
                self.is_member()
                    && log.epoch == self.epoch()
                    && log.end <= self.state().position.end
            })
    }

    /// Whether it leads, and is not handing that over.
    pub fn can_propose(&self) -> bool {
        self.leader_epoch().is_some() && self.node.raft.lead_transferee.is_none()
    }

    /// Asks for a proof that this node still leads. It is there once [`Voter::confirmed_round`] reaches the result, in the
    /// same epoch.
    pub fn request_round(&mut self) -> u64 {
        self.read_index.request()
    }

    pub fn confirmed_round(&self) -> u64 {
        self.read_index.confirmed()
    }

    /// Whether so many voters are known to be down that there can be no leader.
    pub fn lacks_majority(&self) -> bool {
        let is_down = |voter: &&Member| {
            voter.id != self.own.id
                && self
                    .peers
                    .get(voter.id)
                    .is_none_or(|peer| peer.is_unreachable)
        };
        2 * self.voters().filter(is_down).count() >= self.voters().count()
    }

    /// Whether it leads or follows a leader, and can write its log.
    pub fn is_up(&self) -> bool {
        self.leader().is_some() && !self.writer.is_failing()
    }

    /// Why the node has to stop.
    pub fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    pub fn election_timeout_us(&self) -> u64 {
        self.config.election_timeout_ms * 1000
    }

    /// This node's status; `None` until its member id is durable.
    pub fn status(&self) -> Option<Status> {
        self.writer.durable_term()?;
        let applied = &self.node.store().applied;
        let mut features = metadata::supported_features();
        if self.config.is_broker {
            features.push((VoterConfig::BROKER_FEATURE.to_owned(), 0, 0));
        }
        Some(Status {
            member: self.own.clone(),
            incarnation: self.incarnation,
            features,
            quorum_id: self.is_member().then_some(applied.quorum_id),
            epoch: self
                .node
                .raft
                .term
                .max(self.found.epoch.max(applied.state.position.epoch.0).max(0) as u64),
            log: applied.state.position,
            format: self.found.format,
            has_partitions: self.found.has_partitions,
            auto_join: self.config.auto_join,
            is_disk_full: self.is_disk_full,
            leader: self
                .leader()
                .map(|leader| leader.endpoints.clone())
                .unwrap_or_default(),
        })
    }

    /// The statuses of the other members that are running.
    pub fn member_statuses(&self, now: Now) -> impl Iterator<Item = &Status> {
        self.peers
            .current(now)
            .filter(|status| members::find(self.members(), status.member.id).is_some())
    }

    /// Whether the member with that node id runs as that process.
    pub fn runs_as(&self, now: Now, node: NodeId, incarnation: Uuid) -> bool {
        (node, incarnation) == (self.own.node, self.incarnation)
            || self
                .member_statuses(now)
                .any(|status| (status.member.node, status.incarnation) == (node, incarnation))
    }

    /// The addresses to keep connections to: the configured ones, and those of controllers that none of them reaches.
    pub fn addresses(&self, now: Now) -> Vec<Address> {
        let listener = &self.config.listener;
        let is_unconfigured = |member: &&Member| {
            member.id != self.own.id
                && self
                    .peers
                    .servers
                    .iter()
                    .all(|(_, probe)| *probe != Probe::Answered(member.id))
        };
        let is_static = |member: &Member| {
            self.config
                .static_voters
                .iter()
                .any(|(node, _)| *node == member.node)
        };
        let known = self.members().iter().filter(|member| !is_static(member));
        let others = known
            .chain(self.peers.current(now).map(|status| &status.member))
            .filter(is_unconfigured);
        let leaders = self
            .peers
            .current(now)
            .filter(|_| self.leader().is_none())
            .filter_map(|status| members::address_of(&status.leader, listener));
        let mut addresses = self.config.servers.clone();
        let logged = self.state().quorum.voters.iter().flatten();
        let logged = logged.filter(|voter| {
            !self.is_member() && voter.id != self.own.node && self.config.static_voters.is_empty()
        });
        let logged =
            logged.filter_map(|voter| voter.endpoints.iter().find(|(name, ..)| name == listener));
        let logged = logged.map(|(_, host, port)| Address {
            host: host.clone(),
            port: *port,
        });
        for address in others
            .filter_map(|member| member.address(listener))
            .chain(leaders)
            .chain(logged)
        {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        addresses
    }

    /// Handles a status from a request, or from the response of that address. Returns whether it is of a new process.
    pub fn on_status(&mut self, now: Now, address: Option<&Address>, status: Status) -> bool {
        if let Some(address) = address {
            self.peers
                .set_probe(address, Probe::Answered(status.member.id));
        }
        if status.member.id == self.own.id {
            return false;
        }
        if self.is_member()
            && status
                .quorum_id
                .is_some_and(|id| id != self.node.store().applied.quorum_id)
        {
            let node = status.member.node;
            self.warn(now, format!(
                "node {node} belongs to another quorum of this cluster: stop the node that has the outdated metadata, and remove its {}",
                metadata::DIRECTORY
            ));
        }
        let is_new = self
            .peers
            .get(status.member.id)
            .is_none_or(|peer| peer.status.incarnation != status.incarnation);
        self.peers.insert(now, status);
        is_new
    }

    /// The connection to an address has failed. `member` answered there last; `has_ended` says that nothing listens
    /// there any more.
    pub fn on_unreachable(
        &mut self,
        now: Now,
        address: &Address,
        member: Option<MemberId>,
        has_ended: bool,
    ) {
        self.peers.set_probe(address, Probe::Failed);
        let Some(member) = member.filter(|member| *member != self.own.id) else {
            return;
        };
        if let Some(peer) = self.peers.get_mut(member) {
            peer.is_unreachable = true;
        }
        self.node.report_unreachable(member);
        if has_ended {
            self.on_member_ended(now, member);
        }
    }

    /// The machine of a node does not answer. Pre-votes keep a mistake from deposing a leader that others reach.
    pub fn on_machine_died(&mut self, now: Now, node: NodeId) {
        if let Some(leader) = self
            .leader()
            .filter(|leader| leader.node == node && leader.id != self.own.id)
            && self.config.fetch_timeout_ms.is_none()
        {
            self.on_member_ended(now, leader.id);
        }
    }

    fn on_member_ended(&mut self, now: Now, member: MemberId) {
        if member == self.node.raft.leader_id {
            // Forgetting the leader keeps term and vote, and lets this node grant pre-votes at once.
            let term = self.node.raft.term;
            self.node.raft.become_follower(term, INVALID_ID);
            let rank = self
                .voters()
                .filter(|voter| voter.id != member)
                .position(|voter| voter.id == self.own.id);
            self.early_campaign = rank.map(|rank| {
                (
                    term,
                    now.monotonic_us + CAMPAIGN_STAGGER_US * (2 * rank as u64 + 1) / 2,
                )
            });
        }
    }

    /// Reports what became of a bundle: it was written to a connection, or dropped.
    pub fn on_sent(&mut self, bundle: &Bundle, is_sent: bool) {
        if is_sent {
            self.meter.counters.bundles_sent += 1;
            self.meter.counters.bytes_sent += bundle.bytes.len() as u64;
        } else {
            self.node.report_unreachable(bundle.to);
        }
        if bundle.has_snapshot {
            // The next append follows on the same connection, and its response shows whether the snapshot arrived.
            self.node.report_snapshot(
                bundle.to,
                if is_sent {
                    SnapshotStatus::Finish
                } else {
                    SnapshotStatus::Failure
                },
            );
        }
    }

    /// Steps the messages of a bundle.
    pub fn on_bundle(&mut self, now: Now, sender: &Status, bytes: &[u8]) {
        self.meter.counters.bundles_received += 1;
        self.meter.counters.bytes_received += bytes.len() as u64;
        self.receive(now, sender, bytes);
    }

    fn receive(&mut self, now: Now, sender: &Status, bytes: &[u8]) {
        if !self.listens_to(sender) || self.tasks.delay(sender, bytes) {
            return;
        }
        match codec::decode_bundle(sender.member.id, bytes) {
            Some(messages) if messages.iter().any(|it| it.checkpoint.is_some()) => {
                self.tasks.decode(sender, messages);
            }
            messages => self.step_all(now, sender, messages),
        }
    }

    fn listens_to(&self, sender: &Status) -> bool {
        let applied = &self.node.store().applied;
        let is_related = if self.is_member() {
            sender.quorum_id.is_none_or(|id| id == applied.quorum_id)
        } else {
            sender.quorum_id.is_some() && sender.epoch >= applied.state.position.epoch.0 as u64
        };
        is_related
            && sender.member.id != self.own.id
            && !self.writer.is_failing()
            && !self.is_outdated
            && !self.is_frozen()
    }

    /// `None` stands for a malformed bundle.
    fn step_all(&mut self, now: Now, sender: &Status, messages: Option<Vec<Received>>) {
        let Some(messages) = messages else {
            return self.warn(
                now,
                format!(
                    "ignoring malformed Raft messages from node {}",
                    sender.member.node
                ),
            );
        };
        for mut received in messages {
            let message = &received.message;
            if message.to != self.own.id
                || message.term == self.node.raft.term && self.read_index.on_message(message)
            {
                continue;
            }
            if self.may_step(&mut received) {
                self.step(now, received.message, received.checkpoint);
            }
        }
    }

    /// Keeps out the messages that contradict this node's log. The library would panic, or give up committed entries.
    fn may_step(&mut self, received: &mut Received) -> bool {
        let Received {
            message,
            checkpoint,
            epoch_crc,
            ..
        } = received;
        let (raft, applied) = (&self.node.raft, &self.node.store().applied);
        let last_index = raft.raft_log.last_index();
        match message.msg_type {
            // The leader names an index that this voter has acknowledged. After a restore, another entry may be there.
            MessageType::MsgHeartbeat if message.commit > raft.raft_log.committed => {
                let is_verifiable = message.commit_term > 0;
                let has_entry = message.commit <= last_index
                    && (!is_verifiable
                        || raft
                            .raft_log
                            .match_term(message.commit, message.commit_term));
                self.is_outdated |= !has_entry && message.term >= raft.term;
                if !is_verifiable {
                    message.commit = 0;
                }
                has_entry
            }
            MessageType::MsgAppend | MessageType::MsgSnapshot if message.term >= raft.term => {
                let base = match message.msg_type {
                    MessageType::MsgSnapshot => {
                        let snapshot = message.get_snapshot().get_metadata();
                        (snapshot.index, snapshot.term)
                    }
                    _ => (message.index, message.log_term),
                };
                let claims = message
                    .entries
                    .iter()
                    .map(|entry| (entry.index, entry.term));
                let contradicts = |(index, term): (u64, u64)| {
                    index <= raft.raft_log.committed
                        && raft
                            .raft_log
                            .term(index)
                            .is_ok_and(|own| own != 0 && own != term)
                };
                // Terms show neither a fork before the leader's snapshot nor one that has used a term again.
                let own_crc = applied.epochs.crc(LeaderEpoch(message.log_term as i32));
                let is_forked = match checkpoint.as_ref() {
                    Some(offered) => self.is_member() && applied.diverges_from(offered),
                    None => own_crc
                        .zip(*epoch_crc)
                        .is_some_and(|(own, leaders)| own != leaders),
                };
                // Both are checked against the applied entries, so they wait for those that are committed.
                let is_early = match checkpoint {
                    Some(_) => applied.index < raft.raft_log.committed,
                    None => {
                        own_crc.is_none() && epoch_crc.is_some() && !self.tasks.has_applied_all()
                    }
                };
                if is_forked || claims.chain([base]).any(contradicts) {
                    self.failure = Some(format!(
                        "the quorum's leader lacks metadata that this voter has committed, as after a voter was restored from a \
                         backup. Run `millstream cluster recover` on this node; to give up that metadata instead, remove its {}",
                        metadata::DIRECTORY
                    ));
                }
                self.failure.is_none() && !is_early
            }
            MessageType::MsgAppendResponse => {
                message.term != raft.term || message.index <= last_index
            }
            // Both can make it the leader, whose log has to be durable.
            MessageType::MsgRequestVoteResponse => raft.raft_log.persisted == last_index,
            MessageType::MsgTimeoutNow => {
                // A campaign reads the log from the applied index on, which a snapshot moves only once it is durable.
                raft.raft_log.applied == self.node.store().applied.index
                    && (raft.raft_log.persisted == last_index || !raft.prs().is_singleton())
            }
            _ => true,
        }
    }

    fn step(&mut self, now: Now, message: Message, checkpoint: Option<Applied>) {
        let (from, is_current) = (message.from, message.term == self.node.raft.term);
        let committed = self.node.raft.raft_log.committed;
        // An error means that the sender is no member, which a late response of a removed one may cause.
        let _ = self.node.step(message);
        if let Some(checkpoint) = checkpoint
            && self
                .node
                .snap()
                .is_some_and(|snapshot| snapshot.get_metadata().index == checkpoint.index)
        {
            self.incoming = Some(checkpoint);
        }
        let matched = self
            .node
            .raft
            .prs()
            .get(from)
            .map_or(0, |progress| progress.matched);
        if let Some(peer) = self.peers.get_mut(from).filter(|_| is_current) {
            peer.replied = Some((now.monotonic_us, now.wall));
            if matched >= committed {
                peer.caught_up = Some(now.wall);
            }
        }
        self.process_ready(now);
    }

    /// Proposes batches that continue those proposed before. The caller has checked [`Voter::can_propose`].
    pub fn propose(&mut self, batches: Vec<u8>) {
        self.node
            .propose(Vec::new(), batches)
            .expect("the leader accepts proposals");
    }

    /// The control batch that has to follow `state` in this leader's epoch, if any: the epoch's first, or a new list of
    /// voters.
    pub fn control_batch(&self, now: Now, state: &State) -> Option<Vec<u8>> {
        let mut records = Vec::new();
        if state.position.epoch != self.epoch() {
            records.push(founding::leader_change(self.own.node, self.members()));
        }
        if state.quorum.kraft_version > 0 {
            let voters = Some(self.voters().map(Member::voter_node).collect());
            if voters != state.quorum.voters {
                records.extend(
                    Quorum {
                        voters,
                        ..state.quorum.clone()
                    }
                    .records()
                    .pop(),
                );
            }
        }
        (!records.is_empty()).then(|| {
            metadata::encode_control_batch(&records, state.position.end, self.epoch(), now.wall)
        })
    }

    /// Hands the leadership to the voter with the longest log. Returns whether there is one to take it.
    pub fn transfer_leadership(&mut self, now: Now) -> bool {
        let raft = &self.node.raft;
        let others = self
            .voters()
            .filter(|voter| voter.id != self.own.id && self.is_replying(now, voter.id));
        let successor = others
            .map(|voter| voter.id)
            .max_by_key(|id| raft.prs().get(*id).map(|progress| progress.matched));
        let Some(successor) = successor.filter(|_| raft.state == StateRole::Leader) else {
            return false;
        };
        self.node.transfer_leader(successor);
        true
    }

    /// When [`Voter::handle_timeout`] is due, in microseconds.
    pub fn poll_timeout(&self) -> u64 {
        self.early_campaign
            .map_or(self.tick_us, |(_, due_us)| due_us.min(self.tick_us))
    }

    pub fn handle_timeout(&mut self, now: Now) {
        let now_us = now.monotonic_us;
        if let Some((term, _)) = self.early_campaign.take_if(|(_, due_us)| *due_us <= now_us) {
            self.campaign_early(now, term);
        }
        if now_us < self.tick_us {
            return;
        }
        self.tick_us = now_us + self.election_timeout_us() / ELECTION_TICKS as u64;
        if self.is_damaged {
            self.await_refill(now);
        } else if self.node.raft.state == StateRole::Leader {
            let is_stalled = self.writer.waited_us(now)
                > (STALL_TIMEOUTS * self.election_timeout_us()).max(self.fetch_timeout_us())
                && !self.node.raft.prs().is_singleton();
            if is_stalled || self.writer.is_failing() {
                warn!(
                    "resigning as the active controller: writes to the metadata log do not complete"
                );
                let term = self.node.raft.term;
                return self.node.raft.become_follower(term, INVALID_ID);
            }
            if self.writer.waited_us(now) > self.election_timeout_us() / 2
                && self.is_outpaced()
                && self.transfer_leadership(now)
            {
                warn!(
                    "handing the active controller's role over: the other voters have written what this one's disk has not"
                );
            }
            self.hand_over_if_full(now);
            self.tolerate_silent_followers(now);
            self.node.tick();
            self.read_index.on_tick();
            self.admit(now);
            if self.voters().count() == 2 {
                self.warn(
                    now,
                    "the metadata quorum has two voters and stops if either does: add a third"
                        .into(),
                );
            }
        } else if self.is_outdated {
            self.rejoin(now, "this voter's journal lacks entries that it has acknowledged, as after a restore from a backup");
        } else if self.is_abandoned(now) {
            self.rejoin(now, "the quorum that this voter belongs to has never worked, and another one has been founded");
        } else if !self.is_member() {
            // It may be a voter that has no snapshot yet, and grants no vote until the lease of its last leader has ended.
            self.node.tick();
            self.try_to_found(now);
        } else if self.may_campaign() {
            // A sole voter has nobody to wait for.
            let ticks = if self.node.raft.prs().is_singleton() {
                ELECTION_TICKS
            } else {
                usize::from(!self.tolerates_silent_leader(now))
            };
            for _ in 0..ticks {
                self.node
                    .raft
                    .set_randomized_election_timeout(self.election_ticks);
                if self.node.tick() {
                    self.draw_election_timeout();
                    break;
                }
            }
            if self.leader().is_none() {
                self.warn(now, "the metadata quorum has no leader: a majority of its voters has to be running and reachable".into());
            } else if self.is_unexpected_observer() {
                self.warn(now, "controller.quorum.voters names this node, but it is only an observer: give every controller the same list, or run `millstream cluster quorum add`".into());
            }
        }
    }

    /// Whether this node's settings make it a voter and the quorum does not.
    /// Whether the other voters have committed the whole log without this leader, which is not yet handing over.
    fn is_outpaced(&self) -> bool {
        let raft = &self.node.raft;
        let log = &raft.raft_log;
        raft.lead_transferee.is_none()
            && log.persisted < log.committed
            && log.committed == log.last_index()
    }

    fn is_unexpected_observer(&self) -> bool {
        !self.config.static_voters.is_empty()
            && members::find(self.members(), self.own.id)
                .is_some_and(|own| own.role == Role::Observer)
    }

    /// A leader's log has to be durable, and its followers detect forks only in the epochs that it has applied.
    fn may_campaign(&self) -> bool {
        self.writer.is_synced() && self.tasks.has_applied_all()
    }

    /// Campaigns until the term ends, for at most one election timeout.
    fn campaign_early(&mut self, now: Now, term: u64) {
        let raft = &self.node.raft;
        if raft.term != term
            || raft.leader_id != INVALID_ID
            || !raft.promotable()
            || self.is_outdated
        {
            return;
        }
        if self.may_campaign() {
            self.node
                .campaign()
                .expect("a local message is always stepped");
        }
        if now.monotonic_us < self.role_since_us + self.election_timeout_us() {
            self.early_campaign = Some((
                term,
                now.monotonic_us + CAMPAIGN_STAGGER_US * self.voters().count() as u64,
            ));
        }
    }

    fn draw_election_timeout(&mut self) {
        self.election_ticks = ELECTION_TICKS + (self.random)() as usize % ELECTION_TICKS;
    }

    fn try_to_found(&mut self, now: Now) {
        let Some(own) = self.status().filter(|_| self.writer.is_idle()) else {
            return;
        };
        let (members, term) = match founding::plan(
            now,
            &own,
            self.state(),
            &self.found,
            &self.config,
            &self.peers,
        ) {
            Ok(plan) => plan,
            Err(waiting) => return self.warn(now, waiting),
        };
        let state = match founding::genesis(
            now,
            self.state().clone(),
            &self.found,
            self.own.node,
            &members,
            LeaderEpoch(term as i32),
        ) {
            Ok(state) => state,
            Err(why) => {
                return self.failure = Some(format!("failed to found the metadata quorum: {why}"));
            }
        };
        info!(
            "founding the metadata quorum at offset {}, epoch {term}: {}",
            own.log.end,
            describe(&members)
        );
        let quorum_id = Uuid::from_random(
            (u128::from((self.random)()) << 64 | u128::from((self.random)())).to_be_bytes(),
        );
        let hard_state = HardState {
            term,
            commit: 1,
            ..Default::default()
        };
        self.events.push(Event::Restored(state.position));
        self.node = raft_node(
            self.own.id,
            MemoryLog::new(
                Applied {
                    quorum_id,
                    index: 1,
                    term,
                    members,
                    state,
                    epochs: EpochHistory::default(),
                },
                hard_state,
            ),
        );
        self.writer.stage_checkpoint();
        self.early_campaign = Some((term, now.monotonic_us));
    }

    /// Whether this node has joined a founding that was repeated without it, because the founder had lost its disk.
    fn is_abandoned(&self, now: Now) -> bool {
        let applied = &self.node.store().applied;
        let is_elsewhere = |status: &Status| {
            status.quorum_id.is_some_and(|id| id != applied.quorum_id) && !status.leader.is_empty()
        };
        applied.index == 1
            && self.node.raft.leader_id == INVALID_ID
            && now.monotonic_us
                >= self.role_since_us + ABANDON_TIMEOUTS * self.election_timeout_us()
            && self.peers.current(now).any(is_elsewhere)
    }

    /// Rejoins once the other voters have a leader, which has every committed entry. Until then the files stay as they
    /// are, for `cluster recover`.
    fn await_refill(&mut self, now: Now) {
        // The journal's entries may change the members.
        if self.node.has_ready() || !self.tasks.has_applied_all() {
            return;
        }
        let why =
            format!("the end of {JOURNAL_NAME} is damaged or missing, although it was synced");
        let quorum_id = Some(self.node.store().applied.quorum_id);
        let leads = |status: &Status| {
            status.quorum_id == quorum_id
                && status.epoch >= self.node.raft.term
                && !status.leader.is_empty()
                && status.leader == status.member.endpoints
        };
        if self.peers.current(now).any(leads) {
            self.rejoin(now, &why);
        } else if self.voters().all(|voter| voter.id == self.own.id) {
            self.failure = Some(format!("{why}: run `millstream cluster recover`"));
        } else {
            self.warn(now, format!(
                "{why}, so this voter waits for the others to elect a leader: start them, or if no majority is intact, run \
                 `millstream cluster recover`"
            ));
        }
    }

    /// Gives up this member's identity: votes and acknowledgements that it has forgotten must not count twice.
    fn rejoin(&mut self, now: Now, why: &str) {
        if self.writer.is_writing() || !self.tasks.has_applied_all() {
            return;
        }
        warn!("{why}: joining the quorum again");
        self.found.voters = self.voters().map(|voter| voter.node).collect();
        let log = MemoryLog::new(
            Applied {
                state: self.state().clone(),
                ..Applied::default()
            },
            HardState::default(),
        );
        self.own.id = member_id(&mut self.random, self.own.node);
        self.writer = Writer::new(checkpoint_rules(&self.config, self.own.id), &log, None, now);
        self.node = raft_node(self.own.id, log);
        self.outgoing.clear();
        self.tasks.encoded.clear();
        (self.is_outdated, self.is_damaged) = (false, false);
    }

    /// Takes what Raft has decided since the last call. Committed metadata is applied by [`Voter::take_tasks`].
    pub fn process_ready(&mut self, now: Now) {
        while self.failure.is_none() && self.node.has_ready() {
            let mut ready = self.node.ready();
            if !ready.snapshot().is_empty() {
                let checkpoint = self
                    .incoming
                    .take()
                    .expect("a stepped message has brought it");
                if let Err(refused) = metadata::check_features(&checkpoint.state) {
                    return self.halt(format!(
                        "failed to install the leader's metadata snapshot: {refused}"
                    ));
                }
                info!(
                    "installing the leader's metadata snapshot at offset {}",
                    checkpoint.state.position.end
                );
                // The wait for admission is over, and its warning must not hold back the next one.
                self.warning = None;
                self.events.push(Event::Restored(checkpoint.state.position));
                *self.node.mut_store() = MemoryLog::new(checkpoint, HardState::default());
                self.writer.stage_checkpoint();
            }
            self.node.mut_store().append(ready.entries());
            let is_only_a_vote = ready.entries().is_empty() && ready.snapshot().is_empty();
            if ready.must_sync() && !(is_only_a_vote && planted(Mutation::VoteNotSynced)) {
                self.writer.stage(ready.entries());
            }
            let mut held = ready.take_persisted_messages();
            // A sole voter leads before its term is durable, and would use that term again after a crash.
            if self.writer.durable_term() == Some(self.node.raft.term) {
                self.outgoing.extend(ready.take_messages());
            } else {
                held.extend(ready.take_messages());
            }
            if planted(Mutation::AppendAcknowledgedBeforeSync) {
                self.outgoing.append(&mut held);
            }
            let (committed, number) = (ready.take_committed_entries(), ready.number());
            self.node.advance_append_async(ready);
            self.tasks.committed.extend(committed);
            if let Err(why) = self.apply_committed() {
                return self.fail_to_apply(&why);
            }
            if let Some(released) = self.writer.hold(held, number) {
                self.release(released);
            }
        }
        self.note_role(now);
        let last_index = (self.leader_epoch()).map(|_| self.node.raft.raft_log.last_index());
        let applied = self.node.store().applied.index;
        self.meter
            .note_progress(now.monotonic_us, last_index, applied);
        self.meter.note_applied(now.wall);
        let has_leader = self.node.raft.leader_id != INVALID_ID;
        self.meter.note_leader(now.monotonic_us, has_leader);
        if self.leader_epoch().is_some() {
            let members = self.node.store().applied.members.iter();
            let voters = members.filter(|member| member.is_voter());
            self.read_index.poll(
                (self.own.id, self.node.raft.term),
                voters.map(|voter| voter.id),
                &mut self.outgoing,
            );
        }
    }

    fn halt(&mut self, why: String) {
        (self.failure, self.is_inconsistent) = (Some(why), true);
    }

    /// Whether the files have to stay as they are.
    fn is_frozen(&self) -> bool {
        self.is_damaged || self.is_inconsistent
    }

    fn apply_members(&mut self, entry: &Entry) -> Result<(), String> {
        let members =
            codec::decode_members(&entry.context).ok_or("its list of members is malformed")?;
        if members::find(&members, self.own.id).is_none_or(|own| !own.is_voter())
            && self.node.raft.state != StateRole::Follower
        {
            let term = self.node.raft.term;
            self.node.raft.become_follower(term, INVALID_ID);
        }
        let changes = members::conf_changes(self.members(), &members);
        info!("the metadata quorum now has {}", describe(&members));
        // The commit index is synced, or a restart would bring back voters whose disks are lost.
        self.writer.stage(&[]);
        // A change may make Raft send a snapshot, which has to list the new member.
        let applied = &mut self.node.mut_store().applied;
        (applied.index, applied.term, applied.members) = (entry.index, entry.term, members);
        for change in changes {
            self.node
                .apply_conf_change(&change)
                .map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    fn release(&mut self, released: Released) {
        self.outgoing.extend(released.messages);
        if let Some(number) = released.ready {
            self.node.on_persist_ready(number);
            self.report_applied();
        }
    }

    /// A snapshot is applied before it is durable, which the library does not allow for.
    fn report_applied(&mut self) {
        let log = &self.node.raft.raft_log;
        let applied = self.node.store().applied.index.min(log.persisted);
        if applied > log.applied {
            self.node.advance_apply_to(applied);
        }
    }

    fn note_role(&mut self, now: Now) {
        let raft = &self.node.raft;
        let role = (raft.term, raft.state, raft.leader_id);
        if std::mem::replace(&mut self.role, role) == role {
            return;
        }
        self.role_since_us = now.monotonic_us;
        self.read_index = ReadIndex::default();
        self.draw_election_timeout();
        if let Some(leader) = self.leader() {
            info!(
                "node {} leads the metadata quorum in epoch {}",
                leader.node, role.0
            );
            self.warning = None;
        }
    }

    /// Logs a condition that has lasted for some seconds, and again every minute.
    pub(super) fn warn(&mut self, now: Now, message: String) {
        let now_us = now.monotonic_us;
        match &mut self.warning {
            Some((_, due_us)) if now_us < *due_us => {}
            Some((last, due_us)) if *last == message && now_us < *due_us + WARN_AFTER_US => {
                warn!("{message}");
                *due_us = now_us + WARN_AGAIN_US;
            }
            _ => self.warning = Some((message, now_us + WARN_AFTER_US)),
        }
    }

    pub fn take_events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.events)
    }

    pub fn has_messages(&self) -> bool {
        !self.outgoing.is_empty() || !self.tasks.encoded.is_empty()
    }

    pub fn take_bundles(&mut self) -> Vec<Bundle> {
        let mut by_member: SortedMap<MemberId, Vec<Message>> = SortedMap::new();
        self.divert_snapshots();
        for mut message in self.outgoing.drain(..) {
            if message.msg_type == MessageType::MsgHeartbeat {
                // 0 if the entry is compacted.
                message.commit_term = self.node.raft.raft_log.term(message.commit).unwrap_or(0);
            }
            by_member.entry(message.to).or_default().push(message);
        }
        let epochs = &self.node.store().applied.epochs;
        let bundles = by_member.into_iter().map(|(to, messages)| Bundle {
            to,
            bytes: codec::encode_bundle(to, &messages, epochs),
            has_snapshot: false,
        });
        self.tasks.encoded.drain(..).chain(bundles).collect()
    }

    /// The next write to submit, if any. Call it after [`Voter::process_ready`].
    pub fn poll_write(&mut self, now: Now) -> Option<DiskWrite> {
        if self.is_frozen() {
            return None;
        }
        let hard_state = self.node.raft.hard_state();
        self.writer
            .poll(now, &self.own, &hard_state, self.node.mut_store())
    }

    /// Whether the files have everything, or cannot be brought that far.
    pub fn is_settled(&self) -> bool {
        self.writer.is_idle()
            || ((self.writer.is_failing() || self.is_frozen()) && !self.writer.is_writing())
    }

    /// Whether a journal, a snapshot and a segment are on disk.
    pub fn has_written_checkpoint(&self) -> bool {
        self.node.store().applied.index > 0 && self.writer.is_idle() && !self.is_frozen()
    }

    /// Has all files written again from memory.
    pub fn rewrite_files(&mut self) {
        self.writer.stage_checkpoint();
    }

    /// The last write of a clean shutdown, once [`Voter::is_settled`].
    pub fn last_write(&mut self) -> Option<DiskWrite> {
        (self.writer.is_idle() && !self.is_frozen()).then(|| {
            self.writer
                .last_write(self.node.raft.term, self.node.store())
        })?
    }

    pub fn on_written(&mut self) {
        if self.writer.is_failing() {
            info!("the metadata log can be written again");
        }
        let released = self.writer.on_written();
        self.release(released);
    }

    /// Whether the write in flight is a periodic checkpoint, which a full disk only defers.
    pub fn is_write_optional(&self) -> bool {
        self.writer.is_optional()
    }

    /// The optional checkpoint has failed for lack of space, and has left the journal unchanged.
    pub fn on_checkpoint_deferred(&mut self, now: Now, why: &str) {
        let released = self.writer.defer_checkpoint(now, why);
        self.release(released);
    }

    /// The journal is written, but the segment or `quorum-state` has failed for lack of space.
    pub fn on_export_deferred(&mut self, now: Now, why: &str) {
        let released = self.writer.defer_export(now, why);
        self.release(released);
    }

    /// The write has failed for lack of space. The voter takes no part in the quorum until a retry succeeds.
    pub fn on_write_failed(&mut self, now: Now, why: &str) {
        if !self.writer.is_failing() {
            error!("failed to write the metadata log, retrying: {why}");
        }
        self.writer.on_failed(now);
    }
}

fn member_id(random: &mut dyn FnMut() -> u64, node: NodeId) -> MemberId {
    if planted(Mutation::EmptyVoterVotes) {
        node.0 as u64 + 1
    } else {
        random() >> 1 | 1
    }
}

/// Each member's limits are up to an eighth lower, so that the voters do not all write a snapshot at once.
fn checkpoint_rules(config: &VoterConfig, member: MemberId) -> CheckpointRules {
    let stagger = |limit: u64| limit - limit / 1024 * ((member >> 1) % 128);
    CheckpointRules {
        journal_bytes: stagger(config.bytes_between_snapshots),
        interval_us: stagger(config.snapshot_interval_ms.saturating_mul(1000)),
    }
}

fn raft_node(id: MemberId, log: MemoryLog) -> RawNode<MemoryLog> {
    let config = raft::Config {
        id,
        election_tick: ELECTION_TICKS,
        heartbeat_tick: 1,
        applied: log.applied.index,
        max_size_per_msg: limits::METADATA_ANSWER_BYTES as u64,
        max_inflight_msgs: 64,
        check_quorum: true,
        pre_vote: true,
        ..Default::default()
    };
    RawNode::new(&config, log, &slog::Logger::root(slog::Discard, slog::o!()))
        .expect("the configuration and the members are valid")
}

fn describe(members: &[Member]) -> String {
    let list = |is_voter| {
        let nodes = members
            .iter()
            .filter(|member| member.is_voter() == is_voter);
        nodes.map(|member| member.node.0).collect::<Vec<_>>()
    };
    format!("voters {:?} and observers {:?}", list(true), list(false))
}

#[cfg(test)]
mod tests;
