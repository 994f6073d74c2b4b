//! The partitions of one shard that other brokers lead. Each *fetcher* has one leader, one connection and one fetch session.
//!
//! A [`Fetcher`] decides what is asked and what follows from the answers; the shard has the logs. A fetcher is
//! removed when it has no partition any more. Partitions that have caught up move to its links in [`push`]. A leader has
//! one fetcher, or as many as [`spread`] gives it. With little traffic, the shards share a connection ([`sharing`]).
//!
//! What comes of throttled partitions is counted on shard 0, for the whole broker (KIP-73). When the throttle has no
//! room, those that are behind their leader are left out of fetches.

mod pacer;
mod push;
mod relay;
mod scaling;
mod sharing;
mod spread;
mod tier;

use super::Question;
use super::fetch_errors::FetchErrors;
use super::peers::{PeerContext, PeerId, Peers};
use crate::config::{Address, BrokerConfig};
use crate::io::Pieces;
use crate::log::Cut;
use crate::mail::{Ask, Mail, ReplicaNews, Way};
use crate::mutation::bug::Bug;
use crate::quota::UsedUp;
use crate::replica::{
    EpochEnd, FetchPlan, Fetcher, FetcherConfig, LeaderOffsets, PartitionAnswer, Step,
};
use crate::shard::Shard;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{
    Desk, LeaderEpoch, NodeId, Now, Offset, PartitionId, PartitionIndex, ShardId, TopicId,
};
use crate::wire::{
    DecodeError, ErrorCode, FetchEpochEndOffset, FetchForgotten, FetchPartition, FetchReplicaState,
    FetchRequest, FetchResponse, FetchTopic, FetchTopicResponse, ListOffsetsPartition,
    ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic, Records, decode_response,
};
use pacer::Pacer;
use push::PushLinks;
use relay::Relay;
use sharing::Sharing;
pub(super) use sharing::{send_frames, sharing_us};
use spread::{Meter, Spread};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The versions in which leaders are asked: every broker of Apache Kafka 4 knows them.
const FETCH: i16 = 17;
const LIST_OFFSETS: i16 = 7;

/// Names of offsets in ListOffsets.
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

/// The longest wait of a fetch while a log start is being checkpointed, in ms: DeleteRecords waits for the next fetch.
const LOG_START_WAIT_MS: i32 = 50;

/// A partition that joins a fetch session waits for the request in flight. So while partitions move between shards, on
/// either broker, fetches wait only this long, in ms, until so many microseconds after the last move.
const MOVING_WAIT_MS: i32 = 5;
const MOVING_US: u64 = 1_000_000;

/// A leader, and the fetch connection to it.
type FetcherId = (NodeId, PeerId);

/// The ids of a leader's fetchers, oldest first.
fn of_leader(leader: NodeId) -> RangeInclusive<FetcherId> {
    (leader, PeerId(0))..=(leader, PeerId(u64::MAX))
}

/// The leaders that a shard follows.
pub(super) struct Followers {
    node: NodeId,
    cluster_id: Option<Arc<str>>,
    config: FetcherConfig,
    is_push_enabled: bool,
    fetchers: SortedMap<FetcherId, Led>,
    followed: SortedMap<PartitionId, FetcherId>,
    spread: Spread,
    /// Those that run on this shard.
    relays: Vec<Relay>,
    /// Counts the links that this shard has opened to any.
    relay_links: u64,
    /// The partitions whose refusal to truncate has been logged.
    protected: SortedSet<PartitionId>,
    /// Bytes of throttled partitions that have been counted.
    counted: u64,
    /// Counts that shard 0 has not answered yet. Until it has, the throttle may be used up, so no fetch is sent.
    counts_in_flight: usize,
    used_up: UsedUp,
    pacer: Pacer,
}

/// Only an open fetcher is given partitions.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// It is a further one, and the leader has yet to answer on its connection.
    Connecting,
    Open,
    Closing,
}

/// A fetcher with its connections.
struct Led {
    peer: PeerId,
    stage: Stage,
    meter: Meter,
    sharing: Sharing,
    fetcher: Fetcher,
    push: PushLinks,
    errors: FetchErrors,
    /// Partitions that the next request names again, such as those whose log start was not durable at the last one.
    to_repeat: Vec<PartitionId>,
    /// Until then more partitions are expected, so it is kept without any.
    moving_until_us: u64,
    /// When the last fetch stops waiting for records.
    wait_ends_us: u64,
    /// Fetch responses and pushed frames so far.
    responses: u64,
}

impl Led {
    fn new(peer: PeerId, config: FetcherConfig) -> Led {
        Led {
            peer,
            stage: Stage::Open,
            meter: Meter::default(),
            sharing: Sharing::default(),
            fetcher: Fetcher::new(config),
            push: PushLinks::default(),
            errors: FetchErrors::default(),
            to_repeat: Vec::new(),
            moving_until_us: 0,
            wait_ends_us: 0,
            responses: 0,
        }
    }

    /// The next request, if one is due. It reports only log starts that survive a crash.
    fn next_request(&mut self, now: Now, shard: &Shard) -> Option<FetchPlan> {
        for id in self.to_repeat.drain(..) {
            self.fetcher.name_again(id);
        }
        let mut plan = self.fetcher.next_request(now)?;
        self.push.limit_wait(now, &mut plan);
        if now.monotonic_us < self.moving_until_us {
            plan.wait_ms_max = plan.wait_ms_max.min(MOVING_WAIT_MS);
        }
        self.meter.asked_us = now.monotonic_us;
        self.wait_ends_us = now.monotonic_us + plan.wait_ms_max.max(0) as u64 * 1000;
        // No durable log start offset is below 0.
        for partition in plan
            .partitions
            .iter_mut()
            .filter(|it| it.log_start > Offset(0))
        {
            let durable = shard.replicas().durable_log_start(partition.id);
            if let Some(durable) = durable.filter(|start| *start < partition.log_start) {
                partition.log_start = durable;
                if !shard.replicas().is_log_start_settled(partition.id) {
                    plan.wait_ms_max = plan.wait_ms_max.min(LOG_START_WAIT_MS);
                }
                self.to_repeat.push(partition.id);
            }
        }
        Some(plan)
    }

    /// Shortens its fetches for a while. Returns whether a partition that arrived now would be fetched at once.
    fn expect(&mut self, now_us: u64, peers: &Peers) -> bool {
        self.moving_until_us = now_us + MOVING_US;
        let is_waiting = self.wait_ends_us > now_us + MOVING_WAIT_MS as u64 * 1000;
        peers.is_connected(self.peer) && !(is_waiting && peers.is_asked(self.peer))
    }

    /// These questions have no answer.
    fn lost(&mut self, questions: &[Question], now: Now) {
        for question in questions {
            match question {
                Question::LogStart(id, _) | Question::LogEnd(id, _) => {
                    self.fetcher.offsets_answered(now, *id, None);
                }
                Question::Tier(inquiry) => self.fetcher.give_up_tier(now, inquiry.ticket),
                Question::PushVersions => {}
                _ => self.fetcher.failed(now),
            }
        }
    }
}

impl Followers {
    pub(super) fn new(broker: &BrokerConfig) -> Followers {
        let config = &broker.replication;
        Followers {
            node: broker.node_id,
            is_push_enabled: broker.is_push_enabled(),
            cluster_id: None,
            config: FetcherConfig {
                backoff_ms: config.fetch_backoff_ms as u32,
                wait_ms_max: config.fetch_wait_ms_max,
                bytes_min: config.fetch_bytes_min,
                bytes_max: config.fetch_bytes_max,
                partition_bytes_max: config.fetch_partition_bytes_max,
            },
            fetchers: SortedMap::new(),
            spread: Spread::default(),
            relays: Vec::new(),
            relay_links: 0,
            followed: SortedMap::new(),
            protected: SortedSet::new(),
            counted: 0,
            counts_in_flight: 0,
            used_up: UsedUp::default(),
            pacer: Pacer::default(),
        }
    }

    /// Sets the cluster id that fetches carry, so that a Millstream broker of another cluster refuses them.
    pub(super) fn set_cluster_id(&mut self, cluster_id: Arc<str>) {
        self.cluster_id = Some(cluster_id);
    }

    /// When [`Followers::drive`] has something to do without news, microseconds.
    pub(super) fn poll_timeout(&self, peers: &Peers) -> Option<u64> {
        let due = self.fetchers.values().filter_map(|led| {
            if led.fetcher.is_empty() {
                return Some(led.moving_until_us);
            }
            let Some(due_us) = led.fetcher.poll_timeout() else {
                let is_due = led.sharing.is_active() && peers.is_connected(led.peer);
                return is_due.then_some(self.spread.sample_due_us);
            };
            (peers.is_connected(led.peer) && !peers.is_asked(led.peer)).then_some(due_us)
        });
        let due_us = due.min().filter(|_| self.counts_in_flight == 0);
        if self.relays.is_empty() {
            return due_us;
        }
        let relays = self.relays.iter().filter_map(|it| it.poll_timeout(peers));
        relays.chain(due_us).min()
    }

    /// Takes in what has become of the shard's partitions.
    pub(super) fn take_news(
        &mut self,
        news: ReplicaNews,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        match news {
            ReplicaNews::Follow {
                id,
                leader,
                address,
                epoch,
                position,
            } => {
                let Some(address) = address else {
                    // Its registration comes with a newer image, and another epoch.
                    warn!("broker {leader} leads, and does not say where brokers reach it");
                    return;
                };
                let known = self.followed.get(&id).filter(|it| it.0 == leader).copied();
                let fetcher =
                    known.unwrap_or_else(|| self.choose_fetcher(leader, &address, peers, context));
                self.followed.insert(id, fetcher);
                if *peers.address(fetcher.1) != address {
                    for (_, led) in self.fetchers.iter_mut().filter(|(it, _)| it.0 == leader) {
                        led.push.close_all(shard, peers, context);
                        let unanswered = peers.turn(led.peer, &address, context);
                        led.lost(&unanswered, context.now);
                    }
                }
                if !Bug::DeposedLeaderPushes.is_planted() {
                    shard.follower().pushed().forget(id);
                }
                let led = self.fetchers.get_mut(&fetcher).expect("it was chosen");
                led.fetcher.follow(id, epoch, position);
            }
            ReplicaNews::Unfollow(id) => {
                let Some(fetcher) = self.followed.remove(&id) else {
                    return;
                };
                let led = self.fetchers.get_mut(&fetcher).expect("it is followed");
                led.fetcher.unfollow(id);
                led.errors.forget(id);
                led.push.forget(id);
                if !Bug::DeposedLeaderPushes.is_planted() {
                    shard.follower().pushed().forget(id);
                }
                self.protected.remove(&id);
            }
            ReplicaNews::Appended {
                id,
                end,
                last_epoch,
            } => {
                let marks = self
                    .fetcher(id)
                    .and_then(|it| it.appended(id, end, last_epoch));
                if let Some(marks) = marks {
                    shard
                        .follower()
                        .on_leader_marks(context.now, id, marks, context.out);
                }
            }
            ReplicaNews::Failed(id) => {
                let position = shard.replicas().position_here(id);
                if let Some(fetcher) = self.fetcher(id)
                    && let Some(marks) = fetcher.append_failed_with_marks(context.now, id, position)
                {
                    shard
                        .follower()
                        .on_leader_marks(context.now, id, marks, context.out);
                }
            }
            ReplicaNews::BeginsEarlier(id, first) => {
                let Some(fetcher) = self.fetcher(id) else {
                    return;
                };
                if fetcher.begin_earlier(id) {
                    return cut(shard, id, Cut::All(first), context);
                }
                error!(?id, "the leader's batch at {first} overlaps the log here");
                fetcher.append_failed(context.now, id, None);
            }
            ReplicaNews::Moved { id, position } => {
                shard.replicator().want_start_review(id);
                let Some(fetcher) = self.fetcher(id) else {
                    return;
                };
                fetcher.moved(id, position);
                // A closed log ignores the leader's offsets, and a session reports each change only once.
                if let Some(marks) = fetcher.marks(id) {
                    shard
                        .follower()
                        .on_leader_marks(context.now, id, marks, context.out);
                }
            }
            ReplicaNews::Change { .. }
            | ReplicaNews::Lies { .. }
            | ReplicaNews::Brokers
            | ReplicaNews::LeaderRequests => {
                unreachable!("that is the controller's")
            }
        }
    }

    /// Connects to a leader, and shortens its fetches. Returns whether a partition that arrived now would be fetched at once.
    pub(super) fn expect(
        &mut self,
        leader: NodeId,
        address: &Address,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) -> bool {
        self.choose_fetcher(leader, address, peers, context);
        let mut is_ready = true;
        for (id, led) in self.fetchers.iter_mut() {
            if id.0 == leader && led.stage == Stage::Open {
                peers.resume(led.peer, context);
                is_ready &= led.expect(context.now.monotonic_us, peers);
            }
        }
        is_ready
    }

    pub(super) fn is_following(&self) -> bool {
        !self.followed.is_empty()
    }

    fn fetcher(&mut self, id: PartitionId) -> Option<&mut Fetcher> {
        let fetcher = self.followed.get(&id)?;
        self.fetchers.get_mut(fetcher).map(|led| &mut led.fetcher)
    }

    /// The open fetcher of a leader that has the fewest partitions, or a new one.
    fn choose_fetcher(
        &mut self,
        leader: NodeId,
        address: &Address,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) -> FetcherId {
        let all = self.fetchers.range(of_leader(leader));
        let open = all.filter(|(_, led)| led.stage == Stage::Open);
        if let Some((id, _)) = open.min_by_key(|(_, led)| led.fetcher.partition_count()) {
            return *id;
        }
        let peer = peers.add(address.clone(), context);
        self.fetchers
            .insert((leader, peer), Led::new(peer, self.config));
        (leader, peer)
    }

    /// Closes the connections of a fetcher without partitions.
    fn remove_fetcher(
        &mut self,
        id: FetcherId,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let mut led = self.fetchers.remove(&id).expect("it is there");
        led.push.close_all(shard, peers, context);
        peers.remove(led.peer, context);
        if let Some((_, other)) = self.fetchers.iter_mut().find(|(it, _)| it.0 == id.0) {
            other.responses += led.responses;
        }
    }

    /// Asks every leader that can be asked, and forgets those that nothing follows.
    pub(super) fn drive(
        &mut self,
        broker_epoch: i64,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        self.take_seeds(shard, context);
        let now = context.now;
        let bound = shard.config().replication.fetched_rate_max;
        self.count_throttled(bound, shard, context);
        let used_up_until_us = self.used_up.until_us(now, bound);
        // A new replica fetches as soon as it has its role, before all shards have applied that image.
        self.pacer.follow(shard.newest_image(), self.node, now);
        self.spread(shard, peers, context);
        let is_unused =
            |led: &Led| led.fetcher.is_empty() && led.moving_until_us <= now.monotonic_us;
        while let Some((&id, _)) = self.fetchers.iter().find(|(_, led)| is_unused(led)) {
            self.remove_fetcher(id, shard, peers, context);
        }
        if !self.relays.is_empty() {
            self.drive_relays(broker_epoch, peers, context);
        }
        for led in self.fetchers.values_mut() {
            if led.sharing.is_active() {
                led.follow_sharing(shard, peers, context);
            }
            if self.counts_in_flight > 0
                || !peers.is_connected(led.peer)
                || peers.is_asked(led.peer)
            {
                continue;
            }
            if now.monotonic_us < led.sharing.joining_until_us {
                led.switch_to_relay(broker_epoch, shard, peers, context);
            } else if self.is_push_enabled {
                led.switch_to_push(broker_epoch, shard, peers, context);
            }
            if let Some(until_us) = used_up_until_us {
                let is_throttled = |id| shard.replicas().is_fetched_throttled(id);
                led.fetcher.hold_back(now, until_us, is_throttled);
            }
            let wait_ms =
                (!self.pacer.is_idle()).then(|| self.pacer.hold_back(now, &mut led.fetcher));
            let Some(mut plan) = led.next_request(now, shard) else {
                continue;
            };
            if let Some(wait_ms) = wait_ms {
                self.pacer.limit(&mut plan, wait_ms);
            }
            let request = request(self.cluster_id.as_deref(), self.node, broker_epoch, &plan);
            peers.ask(led.peer, FETCH, &request, Question::Records, context);
        }
    }

    /// Has shard 0 count what has come of throttled partitions since this was last called.
    fn count_throttled(
        &mut self,
        bound: Option<u64>,
        shard: &Shard,
        context: &mut PeerContext<'_>,
    ) {
        let fetched = shard.replicas().bytes_fetched_throttled();
        let bytes = fetched - std::mem::replace(&mut self.counted, fetched);
        let Some(bound) = bound.filter(|_| bytes > 0) else {
            return;
        };
        self.counts_in_flight += 1;
        let ask = Ask::ChargeReplicas {
            way: Way::In,
            bytes,
            bound,
        };
        let from = Desk::Cluster.of(shard.id());
        let mail = Mail::Ask { from, ask };
        context.out.mail.push_back((ShardId(0), mail));
    }

    /// It is counted: partitions that are behind have to wait for so long.
    pub(super) fn counted(&mut self, now: Now, held_ms: i32, shard: &Shard) {
        let bound = shard.config().replication.fetched_rate_max;
        self.counts_in_flight -= 1;
        self.used_up = UsedUp::new(now, held_ms, bound.unwrap_or(u64::MAX));
    }

    pub(super) fn leader_responses(&self) -> Vec<(NodeId, u64)> {
        let mut responses = SortedMap::<NodeId, u64>::new();
        // A relay sends an idle shard nothing, so its own responses show whether the leader answers.
        let own = self
            .fetchers
            .iter()
            .filter(|(_, led)| !led.sharing.is_active());
        let own = own.map(|((leader, _), led)| (*leader, led.responses));
        for (leader, count) in own.chain(self.relays.iter().filter_map(Relay::responses)) {
            *responses.entry(leader).or_default() += count;
        }
        responses.into_iter().collect()
    }

    fn led_by(&mut self, peer: PeerId) -> Option<&mut Led> {
        self.fetchers.values_mut().find(|led| led.peer == peer)
    }

    /// A connection is gone, and with it the answers to its questions.
    pub(super) fn lost(&mut self, peer: PeerId, questions: &[Question], now: Now) {
        if let Some(led) = self.led_by(peer) {
            led.lost(questions, now);
        }
    }

    /// Takes records from a leader.
    pub(super) fn fetched(
        &mut self,
        peer: PeerId,
        frame: &mut Pieces,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) -> Result<(), DecodeError> {
        let (now, bytes_max) = (context.now, self.config.bytes_max);
        let Some(led) = self.led_by(peer) else {
            return self.on_relayed(peer, frame, peers, context);
        };
        led.responses += 1;
        if frame.len() > bytes_max as usize / 2 {
            led.meter.full_fetches_us += now.monotonic_us.saturating_sub(led.meter.asked_us);
        }
        let (error, session, answers, sets) = {
            let (_, response) = decode_response::<FetchResponse<'_>>(frame.chunks(), FETCH)?;
            let (answers, sets) = take_apart(&response, |topic| Some(topic.topic_id));
            (response.error_code, response.session_id, answers, sets)
        };
        if !sets.is_empty() {
            led.sharing.count(frame.len());
        }
        shard
            .follower()
            .prefetch_appends(sets.iter().map(|set| set.id));
        let (mut corrupt, mut tiered) = (Vec::new(), Vec::new());
        let results = answers
            .iter()
            .map(|answer| (Some(answer.id), ErrorCode(answer.error)));
        for (id, error) in results.chain([(None, error)]) {
            let is_followed = || id.is_none_or(|id| led.fetcher.follows(id));
            if error == ErrorCode::CORRUPT_MESSAGE && is_followed() {
                corrupt.extend(id);
            }
            if error == ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE && is_followed() {
                tiered.extend(id);
            }
            if (error == ErrorCode::NONE || is_followed()) && led.errors.record(now, id, error) {
                let subject = id.map_or("records".into(), |id| partition_name(shard, id));
                let (leader, code, cause) = (peers.address(peer), error.name(), error.message());
                warn!("failed to fetch {subject} from the leader at {leader}: {code}: {cause}");
            }
        }
        let epochs = |id, epoch| shard.replicas().epoch_end_here(id, epoch);
        let steps = led.fetcher.answered(now, error.0, session, answers, epochs);
        for id in corrupt {
            if let Some((leader, _)) = self.followed.get(&id) {
                shard.repairer().salvage_for_leader(
                    id,
                    *leader,
                    peers.address(peer).clone(),
                    context.out,
                );
            }
        }
        for id in tiered {
            self.begin_tier_inquiry(peer, (id, true), shard, peers, context);
        }
        for set in &sets {
            self.pacer.on_fetched(now, set.id, set.length);
        }
        let mut records = RecordSets::new(frame, sets);
        for step in steps {
            let taken = match step {
                Step::Append(id) => records.take(id),
                _ => Pieces::new(),
            };
            self.take_step(peer, step, taken, shard, peers, context);
        }
        Ok(())
    }

    /// A leader has said where its log begins: next it is asked where it ends.
    pub(super) fn start_told(
        &mut self,
        peer: PeerId,
        (id, epoch): (PartitionId, LeaderEpoch),
        frame: &Pieces,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) -> Result<(), DecodeError> {
        match offset_told(frame, id, shard)? {
            Some(start) => self.ask_offset(peer, (id, epoch), Some(start), shard, peers, context),
            None => self.lost(peer, &[Question::LogStart(id, epoch)], context.now),
        }
        Ok(())
    }

    /// Asks a leader where its log begins or, once that is known, where it ends. The request names the topic, whose image
    /// may not be in force here yet: then the partition tries again later.
    ///
    /// ListOffsets carries neither a cluster id nor a topic id. It is only sent on the connection on which a fetch with
    /// both was just found out of range; after a reconnection the partition begins with a fetch again.
    fn ask_offset(
        &mut self,
        peer: PeerId,
        (id, epoch): (PartitionId, LeaderEpoch),
        start: Option<Offset>,
        shard: &Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let (which, question) = match start {
            None => (EARLIEST, Question::LogStart(id, epoch)),
            Some(start) => (LATEST, Question::LogEnd(id, start)),
        };
        match shard.image().topic_by_id(id.topic) {
            Some(topic) if peers.is_connected(peer) => {
                let request = offsets(self.node, &topic.name, id.index, epoch, which);
                peers.ask(peer, LIST_OFFSETS, &request, question, context);
            }
            _ => self.lost(peer, &[question], context.now),
        }
    }

    /// A leader has said where its log ends, too.
    pub(super) fn end_told(
        &mut self,
        peer: PeerId,
        (id, start): (PartitionId, Offset),
        frame: &Pieces,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) -> Result<(), DecodeError> {
        let leader = offset_told(frame, id, shard)?.map(|end| LeaderOffsets { start, end });
        // The partition may follow another leader by now, of whose log these offsets say nothing.
        let fetcher = self.led_by(peer).map(|led| &mut led.fetcher);
        let step = fetcher.and_then(|it| it.offsets_answered(context.now, id, leader));
        if let Some(step) = step {
            self.take_step(peer, step, Pieces::new(), shard, peers, context);
        }
        Ok(())
    }

    /// Appends fetched records, unless the replica has to be copied again because it may have missed tombstones.
    fn append(
        &mut self,
        id: PartitionId,
        records: Pieces,
        shard: &mut Shard,
        context: &mut PeerContext<'_>,
    ) {
        if shard
            .follower()
            .may_miss_tombstones(context.now, id, &records)
            && let Some(leader) = self
                .fetcher(id)
                .and_then(|fetcher| fetcher.restart_copy(id))
        {
            let (partition, start) = (partition_name(shard, id), leader.log_start);
            warn!(
                "copying {partition} again from offset {start}: the replica lags by more than delete.retention.ms, \
                 and the leader has compacted records that it lacks"
            );
            if let Err(error) = shard
                .replicator()
                .recopy(context.now, id, leader, context.out)
            {
                warn!("failed to copy {partition} again: {}", error.name());
            }
            return;
        }
        shard.follower().append_fetched(context.now, id, records);
    }

    /// Truncates a log that diverges from its leader's, unless that takes an operator's consent.
    fn truncate(
        &mut self,
        id: PartitionId,
        offset: Offset,
        shard: &mut Shard,
        context: &mut PeerContext<'_>,
    ) {
        let Some(offsets) = shard.replicas().protected_offsets(id, offset) else {
            self.protected.remove(&id);
            return cut(shard, id, Cut::From(offset), context);
        };
        if let Some(fetcher) = self.fetcher(id) {
            fetcher.decline_truncation(context.now, id);
        }
        if self.protected.insert(id) {
            let (partition, first, last) =
                (partition_name(shard, id), offsets.start, offsets.end.0 - 1);
            error!(
                "keeping offsets {first} to {last} of {partition}, which are committed but missing from a leader that was \
                 elected without this replica: it stays out of sync until you ask for an unclean election of the partition \
                 or its topic has had unclean.leader.election.enable for unclean.leader.election.interval.ms; either moves \
                 them to quarantine"
            );
        }
    }

    fn take_step(
        &mut self,
        peer: PeerId,
        step: Step,
        records: Pieces,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        match step {
            Step::Append(id) => {
                if !(shard.replicas().is_tiered(id)
                    && self.begin_tier_inquiry(peer, (id, false), shard, peers, context))
                {
                    self.append(id, records, shard, context);
                }
            }
            Step::Cut(id, offset) => self.truncate(id, offset, shard, context),
            Step::BeginAt(id, offset) => {
                let (now, out) = (context.now, &mut *context.out);
                let result = (shard.replicator()).restart_at_leader_start(now, id, offset, out);
                warn_of_failed_truncation(shard, id, offset, result);
            }
            Step::AskOffsets(id, epoch) => {
                self.ask_offset(peer, (id, epoch), None, shard, peers, context);
            }
            Step::Mark(id, marks) => {
                shard
                    .follower()
                    .on_leader_marks(context.now, id, marks, context.out)
            }
        }
    }
}

fn cut(shard: &mut Shard, id: PartitionId, cut: Cut, context: &mut PeerContext<'_>) {
    let result = shard.replicator().truncate_log(id, cut, context.out);
    warn_of_failed_truncation(shard, id, cut.at(), result);
}

fn warn_of_failed_truncation(
    shard: &Shard,
    id: PartitionId,
    offset: Offset,
    result: Result<(), ErrorCode>,
) {
    if let Err(error) = result {
        let partition = partition_name(shard, id);
        warn!(
            "failed to truncate {partition} to offset {offset}: {}",
            error.name()
        );
    }
}

/// `<topic>-<partition>`, with the topic's id while its name is not known.
fn partition_name(shard: &Shard, id: PartitionId) -> String {
    match shard.newest_image().topic_by_id(id.topic) {
        Some(topic) => format!("{}-{}", topic.name, id.index),
        None => format!("{}-{}", id.topic, id.index),
    }
}

/// The partitions keep the plan's order, even if a topic then appears twice: the leader fills its response in that order.
fn request<'a>(
    cluster_id: Option<&'a str>,
    node: NodeId,
    broker_epoch: i64,
    plan: &FetchPlan,
) -> FetchRequest<'a> {
    let topics = plan
        .partitions
        .chunk_by(|a, b| a.id.topic == b.id.topic)
        .map(|of_topic| {
            let partitions = of_topic.iter().map(|asked| FetchPartition {
                partition: asked.id.index.0,
                current_leader_epoch: asked.leader_epoch.0,
                fetch_offset: asked.offset.0,
                last_fetched_epoch: asked.last_epoch.0,
                log_start_offset: asked.log_start.0,
                partition_max_bytes: asked.bytes_max,
                ..Default::default()
            });
            FetchTopic {
                topic_id: of_topic[0].id.topic,
                partitions: partitions.collect(),
                ..Default::default()
            }
        });
    let forgotten = plan.forgotten.iter().map(|id| FetchForgotten {
        topic_id: id.topic,
        partitions: vec![id.index.0],
        ..Default::default()
    });
    FetchRequest {
        cluster_id: cluster_id.map(Into::into),
        replica_state: FetchReplicaState {
            replica_id: node.0,
            replica_epoch: broker_epoch,
        },
        max_wait_ms: plan.wait_ms_max,
        min_bytes: plan.bytes_min,
        max_bytes: plan.bytes_max,
        session_id: plan.session_id,
        session_epoch: plan.session_epoch,
        topics: topics.collect(),
        forgotten_topics_data: forgotten.collect(),
        ..Default::default()
    }
}

/// Where in a frame the records of a partition lie.
pub(super) struct RecordSet {
    pub(super) id: PartitionId,
    start: usize,
    pub(super) length: usize,
}

/// `topic_of` gives the id that a topic of the response has here, unless it is to be left out.
pub(super) fn take_apart(
    response: &FetchResponse<'_>,
    topic_of: impl Fn(&FetchTopicResponse<'_>) -> Option<TopicId>,
) -> (Vec<PartitionAnswer>, Vec<RecordSet>) {
    let count = response
        .responses
        .iter()
        .map(|it| it.partitions.len())
        .sum();
    let (mut answers, mut sets) = (Vec::with_capacity(count), Vec::with_capacity(count));
    for topic in &response.responses {
        let Some(topic_id) = topic_of(topic) else {
            continue;
        };
        for partition in &topic.partitions {
            let id = PartitionId::new(topic_id, partition.partition_index);
            let leader = &partition.current_leader;
            let diverging = &partition.diverging_epoch;
            answers.push(PartitionAnswer {
                id,
                error: partition.error_code.0,
                high_watermark: Offset(partition.high_watermark),
                log_start: Offset(partition.log_start_offset),
                diverging: (*diverging != FetchEpochEndOffset::default()).then_some(EpochEnd {
                    epoch: LeaderEpoch(diverging.epoch),
                    end: Offset(diverging.end_offset),
                }),
                current_leader: (leader.leader_id >= 0)
                    .then_some((NodeId(leader.leader_id), LeaderEpoch(leader.leader_epoch))),
                has_records: !partition.records.is_empty(),
            });
            if let Records::Range { start, length } = partition.records
                && length > 0
            {
                sets.push(RecordSet { id, start, length });
            }
        }
    }
    (answers, sets)
}

/// Cuts the record sets out of a frame without copying them. The fetcher's steps have the order of the response.
pub(super) struct RecordSets<'a> {
    frame: &'a mut Pieces,
    /// The bytes that have left the frame.
    position: usize,
    sets: std::vec::IntoIter<RecordSet>,
}

impl RecordSets<'_> {
    pub(super) fn new(frame: &mut Pieces, sets: Vec<RecordSet>) -> RecordSets<'_> {
        RecordSets {
            frame,
            position: 0,
            sets: sets.into_iter(),
        }
    }

    /// Skips the sets before that partition's.
    pub(super) fn take(&mut self, id: PartitionId) -> Pieces {
        let Some(set) = self.sets.find(|set| set.id == id) else {
            return Pieces::new();
        };
        self.frame.advance(set.start - self.position);
        self.position = set.start + set.length;
        self.frame.split_to(set.length)
    }
}

/// The partition's offset in a ListOffsets response, if it has one and the topic's name still stands for its id.
fn offset_told(
    frame: &Pieces,
    id: PartitionId,
    shard: &Shard,
) -> Result<Option<Offset>, DecodeError> {
    let (_, response) = decode_response::<ListOffsetsResponse<'_>>(frame.chunks(), LIST_OFFSETS)?;
    let name = shard
        .image()
        .topic_by_id(id.topic)
        .map(|topic| &*topic.name);
    let topics = response
        .topics
        .iter()
        .filter(|topic| Some(&*topic.name) == name);
    let partition = topics
        .flat_map(|topic| &topic.partitions)
        .find(|partition| partition.partition_index == id.index.0);
    let told = partition.filter(|it| it.error_code == ErrorCode::NONE && it.offset >= 0);
    Ok(told.map(|it| Offset(it.offset)))
}

pub(super) fn offsets(
    node: NodeId,
    topic: &str,
    index: PartitionIndex,
    epoch: LeaderEpoch,
    timestamp: i64,
) -> ListOffsetsRequest<'_> {
    ListOffsetsRequest {
        replica_id: node.0,
        topics: vec![ListOffsetsTopic {
            name: topic.into(),
            partitions: vec![ListOffsetsPartition {
                partition_index: index.0,
                current_leader_epoch: epoch.0,
                timestamp,
                ..Default::default()
            }],
        }],
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_model::fixtures::test_partition;

    #[test]
    fn a_fetch_identifies_its_sender_and_keeps_the_fair_order() {
        let order = [(2, 1), (1, 0), (2, 0)];
        let partitions = order.map(|(topic, index)| crate::replica::FetchPartition {
            id: test_partition(topic, index),
            leader_epoch: LeaderEpoch(0),
            offset: Offset(0),
            last_epoch: LeaderEpoch::UNKNOWN,
            log_start: Offset(0),
            bytes_max: 1,
        });
        let plan = FetchPlan {
            session_id: 0,
            session_epoch: 0,
            partitions: partitions.into(),
            forgotten: Vec::new(),
            wait_ms_max: 0,
            bytes_min: 1,
            bytes_max: 1,
        };
        let request = request(Some("cluster"), NodeId(2), 7, &plan);
        assert_eq!(request.cluster_id.as_deref(), Some("cluster"));
        assert_eq!(request.replica_state.replica_epoch, 7);
        let sent = request
            .topics
            .iter()
            .map(|topic| (topic.topic_id.0[0], topic.partitions[0].partition));
        assert_eq!(sent.collect::<Vec<_>>(), order);
    }
}
