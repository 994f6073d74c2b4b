//! A fetcher's push links (`shard/data/push`): whether the leader offers them, their connections,
//! and when a partition leaves the fetch session for one.
//!
//! A link reaches one shard of the leader. A partition tries the first link, and a refusal names the shard that owns it.

use super::sharing::relay_of;
use super::{Followers, Led, MOVING_US, Stage};
use crate::cluster::Question;
use crate::cluster::peers::{INTRODUCTION_VERSION, PeerContext, PeerId, Peers};
use crate::io::Pieces;
use crate::mail::RelayMail;
use crate::metadata::announced_acks::supports_early_failover;
use crate::mutation::bug::Bug;
use crate::replica::FetchPlan;
use crate::shard::Shard;
use crate::shard::push::{LeaderMessage, MalformedFrame};
use crate::sorted::SortedMap;
use crate::types::{NodeId, Now, PartitionId, ShardId};
use crate::wire::{ApiVersionsResponse, Body, ErrorCode, decode_response};
use millstream_formats::internal::{OpenPushRequest, OpenPushResponse};

const OPEN_PUSH: i16 = 0;

/// Partitions on further shards of the leader are fetched.
const LINKS_MAX: usize = 128;
/// The fetch session is searched for partitions that have caught up at most this often, and this many join at a time.
const SEARCH_INTERVAL_US: u64 = 50_000;
const JOINS_MAX: usize = 1024;
/// The least time between two joins of a partition. It doubles while its pushes keep ending early.
const JOIN_BACKOFF_US: (u64, u64) = (100_000, 12_800_000);
/// The pause after a link has failed.
const OPEN_BACKOFF_US: u64 = 1_000_000;
/// After this many attempts in a row, that is logged.
const UNLOGGED_ATTEMPTS: u32 = 5;
/// A link that brings no byte for this long, which is several heartbeats, is closed.
const SILENCE_US: u64 = 2_000_000;
/// A partition that returns to the fetch session waits for the request in flight. So for this long after a join, an end
/// or pushed records, fetches wait only this long.
const BUSY_US: u64 = 1_000_000;
const BUSY_WAIT_MS: i32 = 25;
/// A link without partitions is closed after this time.
const UNUSED_US: u64 = 30_000_000;
/// The fetch connection is idle while everything is pushed. ApiVersions at this interval keeps it open.
const KEEP_ALIVE_US: u64 = 10_000_000;

#[derive(Default)]
pub(super) struct PushLinks {
    is_offered: bool,
    /// When ApiVersions is sent next on the fetch connection.
    versions_due_us: u64,
    links: Vec<Link>,
    /// The connection that is to become a link, and the partition whose shard it is for.
    opening: Option<(PeerId, PartitionId)>,
    open_after_us: u64,
    /// Since a link was last opened.
    open_attempts: u32,
    busy_until_us: u64,
    search_after_us: u64,
    attempts: SortedMap<PartitionId, Attempts>,
}

struct Link {
    peer: PeerId,
    id: u32,
    /// The leader's. A link to a relay reaches all.
    shard: Option<ShardId>,
    used_us: u64,
}

/// The earlier joins of a partition.
#[derive(Default)]
struct Attempts {
    /// The leader's shard that owns it, if that is known.
    owner: Option<ShardId>,
    join_after_us: u64,
    backoff_us: u64,
}

impl PushLinks {
    pub(super) fn forget(&mut self, id: PartitionId) {
        self.attempts.remove(&id);
    }

    pub(super) fn connections(&self) -> impl Iterator<Item = PeerId> {
        self.links.iter().map(|link| link.peer)
    }

    fn find_relay_link(&self) -> Option<&Link> {
        self.links.iter().find(|it| relay_of(it.peer).is_some())
    }

    pub(super) fn relay_link(&self) -> Option<PeerId> {
        self.find_relay_link().map(|link| link.peer)
    }

    /// The number of partitions on the link to a relay, if there is one.
    pub(super) fn relayed(&self, shard: &mut Shard) -> Option<usize> {
        let link = self.find_relay_link()?;
        Some(shard.follower().pushed().replicas_on(link.id))
    }

    pub(super) fn add_relay_link(&mut self, peer: PeerId, shard: &mut Shard) {
        self.links.push(Link {
            peer,
            id: shard.follower().pushed().open(peer.0),
            shard: None,
            used_us: 0,
        });
    }

    pub(super) fn close_relay_link(
        &mut self,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        self.close(|it| relay_of(it).is_some(), shard, peers, context);
    }

    /// Closes all links but that one.
    pub(super) fn close_connections(
        &mut self,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        self.close(|it| relay_of(it).is_none(), shard, peers, context);
    }

    pub(super) fn shorten_waits(&mut self, until_us: u64) {
        self.busy_until_us = self.busy_until_us.max(until_us);
    }

    #[inline]
    pub(super) fn limit_wait(&self, now: Now, plan: &mut FetchPlan) {
        if now.monotonic_us < self.busy_until_us {
            plan.wait_ms_max = plan.wait_ms_max.min(BUSY_WAIT_MS);
        }
    }

    /// The fetch connection is new, and so may be the leader's version.
    pub(super) fn forget_versions(&mut self) {
        (self.is_offered, self.versions_due_us) = (false, 0);
    }

    /// Closes the links that `should_close` selects. Their partitions return to the fetch session.
    fn close(
        &mut self,
        should_close: impl Fn(PeerId) -> bool,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let own = shard.id();
        let opening = self.opening.take_if(|(peer, _)| should_close(*peer));
        let links = self.links.extract_if(.., |link| should_close(link.peer));
        let closed = links.map(|link| {
            shard.follower().close_link(link.id);
            link.peer
        });
        for peer in closed.chain(opening.map(|(peer, _)| peer)) {
            match relay_of(peer) {
                Some(relay) => RelayMail::Close(peer.0).send(own, relay, context.out),
                None => peers.remove(peer, context),
            }
            self.busy_until_us = context.now.monotonic_us + BUSY_US;
            self.open_after_us = context.now.monotonic_us + OPEN_BACKOFF_US;
        }
    }

    pub(super) fn close_all(
        &mut self,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        self.close(|_| true, shard, peers, context);
    }

    /// Handles a frame of the link at that index.
    #[inline]
    fn on_frame(
        &mut self,
        index: usize,
        mut frame: Pieces,
        shard: &mut Shard,
        context: &mut PeerContext<'_>,
    ) -> Result<Handled, MalformedFrame> {
        let (link, now) = (&mut self.links[index], context.now);
        let mut follower = shard.follower();
        let mut handled = Handled::Records;
        while !frame.is_empty() {
            let message = LeaderMessage::read(&mut frame)?;
            if !matches!(message, LeaderMessage::Heartbeat) {
                self.busy_until_us = now.monotonic_us + BUSY_US;
            }
            match message {
                LeaderMessage::Records(handle, header) => {
                    let records = frame.split_to(header.bytes as usize);
                    follower.append_pushed(now, (link.id, handle), &header, records, context.out);
                }
                LeaderMessage::Joined(handle, slot) => {
                    follower.pushed().on_joined(link.id, handle, slot);
                }
                LeaderMessage::End(handle, owner) => {
                    // The connection has not reached the shard that it was opened for.
                    if owner.is_some() && owner == link.shard {
                        return Ok(Handled::Obsolete);
                    }
                    if let (Some(id), Some(_)) = (follower.on_push_ended(link.id, handle), owner) {
                        self.attempts.entry(id).or_default().owner = owner;
                        handled = Handled::Moved;
                    }
                }
                LeaderMessage::Heartbeat => {
                    if follower.pushed().replicas_on(link.id) > 0 {
                        link.used_us = now.monotonic_us;
                    } else if link.used_us + UNUSED_US <= now.monotonic_us {
                        return Ok(Handled::Obsolete);
                    }
                    follower.pushed().send_heartbeat(link.id);
                    handled = handled.max(Handled::Heartbeat);
                }
            }
        }
        Ok(handled)
    }
}

/// What a frame has meant for its link.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Handled {
    Records,
    Heartbeat,
    /// A partition is on another shard of the leader.
    Moved,
    /// The link is of no further use.
    Obsolete,
}

impl Led {
    /// Moves the partitions that have caught up to links. The fetch connection has no request in flight.
    #[inline]
    pub(super) fn switch_to_push(
        &mut self,
        broker_epoch: i64,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let now_us = context.now.monotonic_us;
        if self.push.versions_due_us <= now_us {
            self.push.versions_due_us = u64::MAX;
            peers.introduce(self.peer, Question::PushVersions, context);
        }
        if self.push.is_offered && self.is_search_due(context.now, shard) {
            self.join_links((broker_epoch, false), shard, peers, context);
        }
    }

    /// The same for the link to a relay.
    pub(super) fn switch_to_relay(
        &mut self,
        broker_epoch: i64,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        if self.is_search_due(context.now, shard) {
            self.join_links((broker_epoch, true), shard, peers, context);
        }
    }

    #[inline]
    fn is_search_due(&self, now: Now, shard: &Shard) -> bool {
        // Pending news are about the partitions as they were in the fetch session.
        self.push.search_after_us <= now.monotonic_us
            && self.fetcher.may_hand_over(now)
            && !shard.has_replica_news()
    }

    #[cold]
    fn join_links(
        &mut self,
        (broker_epoch, is_relayed): (i64, bool),
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let (push, now_us) = (&mut self.push, context.now.monotonic_us);
        push.search_after_us = now_us + SEARCH_INTERVAL_US;
        let (mut joins, mut unlinked) = (0, None);
        self.fetcher.hand_over(&mut |fetch| {
            if joins == JOINS_MAX || !shard.replicas().may_join(&fetch) {
                return false;
            }
            let attempts = push.attempts.entry(fetch.id).or_default();
            let reaches = |link: &&Link| match link.shard {
                Some(shard) => !is_relayed && attempts.owner.is_none_or(|owner| owner == shard),
                None => is_relayed,
            };
            let Some(link) = push.links.iter().find(reaches) else {
                unlinked.get_or_insert(fetch.id);
                return false;
            };
            if now_us < attempts.join_after_us {
                return false;
            }
            let (least, most) = JOIN_BACKOFF_US;
            let has_ended_early = now_us < attempts.join_after_us + most;
            let backoff_us = if has_ended_early {
                2 * attempts.backoff_us
            } else {
                0
            };
            attempts.backoff_us = backoff_us.clamp(least, most);
            attempts.join_after_us = now_us + attempts.backoff_us;
            shard.follower().join(link.id, fetch, broker_epoch);
            joins += 1;
            push.busy_until_us = now_us + BUSY_US;
            true
        });
        if let Some(id) = unlinked
            && !is_relayed
            && push.opening.is_none()
            && push.links.len() < LINKS_MAX
            && push.open_after_us <= now_us
            && self.sharing.allows_push_links(shard)
        {
            let address = peers.address(self.peer).clone();
            if push.open_attempts == UNLOGGED_ATTEMPTS {
                warn!(
                    "cannot open a push link to the leader at {address}, so its records are fetched: check its log and its connection limits"
                );
            }
            push.open_attempts = push.open_attempts.saturating_add(1);
            push.opening = Some((peers.add_unlogged(address, context), id));
        }
    }
}

impl Followers {
    /// The connections that are no push links, and when the last fetch of each stops waiting for records.
    pub(in crate::cluster) fn fetch_connections(&self) -> impl Iterator<Item = (PeerId, u64)> {
        let relays = self.relays.iter().map(|it| (it.peer, it.wait_ends_us));
        let own = self.fetchers.values();
        own.map(|led| (led.peer, led.wait_ends_us)).chain(relays)
    }

    /// A leader's response or frame is arriving slowly. The follower tells it that it is not silent: by a heartbeat on a
    /// push link, and by ApiVersions on the fetch connection.
    #[cold]
    pub(in crate::cluster) fn on_receiving(
        &mut self,
        peer: PeerId,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        if Bug::TransferCountsAsSilence.is_planted() || !peers.is_connected(peer) {
            return;
        }
        let listens = |leader: NodeId, shard: &Shard| {
            (shard.image().broker(leader)).is_some_and(|it| supports_early_failover(it))
        };
        if (self.relays.iter()).any(|it| it.peer == peer && listens(it.leader, shard)) {
            peers.introduce(peer, Question::Introduction, context);
        }
        for ((leader, _), led) in &self.fetchers {
            if led.peer == peer && listens(*leader, shard) {
                peers.introduce(peer, Question::PushVersions, context);
            } else if let Some(link) = led.push.links.iter().find(|link| link.peer == peer) {
                shard.follower().pushed().send_heartbeat(link.id);
            }
        }
    }

    /// Handles a leader's ApiVersions response.
    pub(in crate::cluster) fn on_push_versions(
        &mut self,
        peer: PeerId,
        frame: &Pieces,
        shard: &Shard,
        peers: &mut Peers,
        context: &PeerContext<'_>,
    ) {
        let Some(led) = self.led_by(peer) else {
            return;
        };
        if led.stage == Stage::Connecting {
            led.stage = Stage::Open;
            peers.log_failures_of(peer);
        }
        let response =
            decode_response::<ApiVersionsResponse<'_>>(frame.chunks(), INTRODUCTION_VERSION);
        led.push.is_offered = response.is_ok_and(|(_, response)| {
            let mut apis = response.api_keys.iter();
            apis.any(|api| (api.api_key, api.min_version) == (OpenPushRequest::KEY.0, OPEN_PUSH))
        });
        if led.push.is_offered {
            let idle_ms = shard.config().connections_idle_ms_max.unwrap_or(u64::MAX);
            let interval_us =
                (idle_ms.saturating_mul(1000) / 2).clamp(SEARCH_INTERVAL_US, KEEP_ALIVE_US);
            led.push.versions_due_us = context.now.monotonic_us + interval_us;
        }
    }

    fn opening(&mut self, peer: PeerId) -> Option<(&mut PushLinks, PartitionId)> {
        self.fetchers.values_mut().find_map(|led| {
            let (_, id) = led.push.opening.filter(|(opening, _)| *opening == peer)?;
            Some((&mut led.push, id))
        })
    }

    /// Sends OpenPush if the new connection is to become a link.
    pub(in crate::cluster) fn on_connected(
        &mut self,
        peer: PeerId,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        if let Some(led) = self.led_by(peer) {
            led.push.forget_versions();
            if led.stage == Stage::Connecting && peers.is_connected(peer) {
                led.push.versions_due_us = u64::MAX;
                peers.introduce(peer, Question::PushVersions, context);
            }
        } else if self.is_relay(peer) && peers.is_connected(peer) {
            peers.introduce(peer, Question::Introduction, context);
        } else if let Some((_, id)) = self.opening(peer)
            && peers.is_connected(peer)
        {
            let request = OpenPushRequest {
                cluster_id: self.cluster_id.as_deref().map(Into::into),
                replica_id: self.node.0,
                topic_id: id.topic,
                partition: id.index.0,
                window_bytes: self.config.bytes_max,
                heartbeat_ms: self.config.wait_ms_max,
            };
            peers.ask(peer, OPEN_PUSH, &request, Question::OpenPush, context);
        }
    }

    /// Handles an OpenPush response.
    pub(in crate::cluster) fn on_push_opened(
        &mut self,
        peer: PeerId,
        frame: &Pieces,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let Some((push, id)) = self.opening(peer) else {
            return;
        };
        let response = decode_response::<OpenPushResponse>(frame.chunks(), OPEN_PUSH).ok();
        let owner = response
            .filter(|(_, response)| response.error_code == ErrorCode::NONE)
            .and_then(|(_, response)| response.shard.try_into().ok().map(ShardId));
        if let Some(attempts) = push.attempts.get_mut(&id) {
            attempts.owner = owner;
        }
        let is_new = |owner: &ShardId| push.links.iter().all(|link| link.shard != Some(*owner));
        let Some(owner) = owner.filter(is_new) else {
            return self.close_link(peer, shard, peers, context);
        };
        (push.opening, push.open_attempts) = (None, 0);
        peers.begin_stream(peer, SILENCE_US, context);
        push.links.push(Link {
            peer,
            id: shard.follower().pushed().open(peer.0),
            shard: Some(owner),
            used_us: context.now.monotonic_us,
        });
    }

    /// Handles a leader's frame. Returns whether [`Followers::drive`] is due.
    pub(in crate::cluster) fn on_push_frame(
        &mut self,
        peer: PeerId,
        frame: Pieces,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) -> bool {
        let found = self.fetchers.values_mut().find_map(|led| {
            let index = led.push.links.iter().position(|link| link.peer == peer)?;
            Some((led, index))
        });
        let Some((led, index)) = found else {
            return false;
        };
        led.responses += 1;
        let bytes = frame.len();
        match led.push.on_frame(index, frame, shard, context) {
            Ok(Handled::Records) => {
                led.sharing.count(bytes);
                return false;
            }
            Ok(Handled::Heartbeat) => return true,
            Ok(Handled::Moved) => {
                led.moving_until_us = context.now.monotonic_us + MOVING_US;
                return true;
            }
            Ok(Handled::Obsolete) => {}
            Err(MalformedFrame) => {
                let leader = peers.address(led.peer);
                error!("the leader at {leader} has pushed a malformed frame");
            }
        }
        self.close_link(peer, shard, peers, context);
        true
    }

    /// Closes the link on that connection, if there is one.
    pub(super) fn close_link(
        &mut self,
        peer: PeerId,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        for led in self.fetchers.values_mut() {
            led.push.close(|it| it == peer, shard, peers, context);
        }
    }
}
