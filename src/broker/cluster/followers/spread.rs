//! Spreads the partitions of one leader over several fetchers, as [`scaling`](super::scaling) decides.
//!
//! A further fetcher is optional. It gets partitions only once its connection has answered, and gives them back if that is
//! lost. A partition changes its fetcher with all its state, and only while it is neither in a request nor pushed. So the
//! leader never hears two positions of it, and the move is invisible to truncation and to the ISR.

use super::scaling::{Bounds, Load, Sample, Scaling, deal};
use super::{FetcherId, Followers, Led, MOVING_US, Stage, of_leader};
use crate::cluster::peers::{PeerContext, PeerId, Peers};
use crate::shard::Shard;
use crate::sorted::SortedMap;
use crate::types::{NodeId, PartitionId};

/// The time between two samples. All times are in microseconds.
const SAMPLE_US: u64 = 1_000_000;
/// The active shards together may have this many fetchers for a leader, and each of them the second number.
const FETCHERS_MAX: (usize, usize) = (16, 4);
/// A shard that is this busy is slow to read its sockets, so its connections are not the limit.
const SHARD_BUSY_MIN: f64 = 0.6;
/// The partitions of a single fetcher are measured for this long after it was last saturated.
const MEASURING_US: u64 = 30_000_000;
/// Moves that take longer are given up.
const MOVES_US: u64 = 30_000_000;
/// No fetcher is added for this long after one has lost its connection.
const RECONNECT_US: u64 = 5_000_000;

#[derive(Default)]
pub(super) struct Spread {
    leaders: SortedMap<NodeId, Traffic>,
    moves: Vec<Move>,
    pub(super) sample_due_us: u64,
    /// When the last sample was taken, and how long the shard had worked by then.
    sampled: (u64, u64),
}

/// The traffic from one leader, while that may need several fetchers.
#[derive(Default)]
struct Traffic {
    scaling: Scaling,
    /// The bytes that each partition had got by the last sample, and a moving sum of its recent ones.
    partitions: SortedMap<PartitionId, (u64, u64)>,
    /// The bytes of all of the shard's followers by then.
    shard_bytes: u64,
    is_idle: bool,
    measure_until_us: u64,
    add_after_us: u64,
}

struct Move {
    from: FetcherId,
    to: FetcherId,
    partitions: Vec<PartitionId>,
    /// The source's push links are closed, because records for these partitions would fill them for a while.
    closes_links: bool,
    deadline_us: u64,
}

/// The counters of one fetcher.
#[derive(Default)]
pub(super) struct Meter {
    pub(super) asked_us: u64,
    /// Since the last sample: the round trips of the fetches whose size limit has held records back.
    pub(super) full_fetches_us: u64,
    /// The bytes and the transfer time of its connections at that sample.
    sampled: (u64, u64),
}

impl Led {
    fn sample(&mut self, elapsed_us: u64, peers: &Peers) -> Sample {
        let connections = self.push.connections().chain([self.peer]);
        let totals = connections.map(|peer| peers.transferred(peer));
        let (bytes, transfer_us) = totals.fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
        let before = std::mem::replace(&mut self.meter.sampled, (bytes, transfer_us));
        let busy_us = std::mem::take(&mut self.meter.full_fetches_us);
        let busy_us = busy_us.max(transfer_us.saturating_sub(before.1));
        Sample {
            utilization: busy_us as f64 / elapsed_us as f64,
            bytes_per_second: bytes.saturating_sub(before.0) as f64 * 1e6 / elapsed_us as f64,
        }
    }
}

impl Traffic {
    /// The partitions with recent traffic.
    fn measure(&mut self, fetchers: &[&Led], shard: &Shard) -> (Vec<PartitionId>, Vec<Load>) {
        let (mut ids, mut loads, replicas) = (Vec::new(), Vec::new(), shard.replicas());
        let bytes = replicas.bytes_fetched();
        if std::mem::replace(&mut self.shard_bytes, bytes) == bytes && self.is_idle {
            return (ids, loads);
        }
        let before = std::mem::take(&mut self.partitions);
        for (fetcher, led) in fetchers.iter().enumerate() {
            for id in led.fetcher.partitions() {
                let total = replicas.bytes_fetched_of(id);
                let (earlier, recent) = before.get(&id).copied().unwrap_or((total, 0));
                let bytes = recent * 7 / 8 + total.saturating_sub(earlier);
                self.partitions.insert(id, (total, bytes));
                if bytes > 0 {
                    ids.push(id);
                    loads.push(Load { fetcher, bytes });
                }
            }
        }
        self.is_idle = ids.is_empty();
        (ids, loads)
    }
}

/// `num.replica.fetchers` is for the whole broker, whose active shards have equal parts of each leader's partitions.
fn bounds(shard: &Shard) -> Bounds {
    let active = usize::from(shard.active_shards().count());
    let least = shard.config().replica_fetchers().div_ceil(active);
    Bounds {
        least,
        most: (FETCHERS_MAX.0 / active).max(FETCHERS_MAX.1).max(least),
    }
}

impl Followers {
    /// Samples the fetchers if that is due, and continues the moves between them.
    #[inline]
    pub(super) fn spread(
        &mut self,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        if self.spread.sample_due_us <= context.now.monotonic_us {
            self.sample(shard, peers, context);
        }
        if !self.spread.moves.is_empty() {
            let mut moves = std::mem::take(&mut self.spread.moves);
            moves.retain_mut(|it| self.continue_move(it, shard, peers, context));
            self.spread.moves = moves;
        }
    }

    #[cold]
    fn sample(&mut self, shard: &mut Shard, peers: &mut Peers, context: &mut PeerContext<'_>) {
        let (now_us, worked_us) = (context.now.monotonic_us, context.metrics.counters.worked_us);
        let before = std::mem::replace(&mut self.spread.sampled, (now_us, worked_us));
        self.spread.sample_due_us = now_us + SAMPLE_US;
        let elapsed_us = now_us.saturating_sub(before.0).max(1);
        self.sample_relays(elapsed_us, peers);
        self.sample_sharing(elapsed_us, shard, peers, context);
        let is_shard_busy =
            worked_us.saturating_sub(before.1) as f64 >= SHARD_BUSY_MIN * elapsed_us as f64;
        let mut sampled = SortedMap::<NodeId, (Vec<FetcherId>, Vec<Sample>)>::new();
        for (id, led) in self.fetchers.iter_mut() {
            let mut sample = led.sample(elapsed_us, peers);
            if is_shard_busy {
                sample.utilization = 0.0;
            }
            if led.stage == Stage::Open {
                let (ids, samples) = sampled.entry(id.0).or_default();
                ids.push(*id);
                samples.push(sample);
            }
        }
        (self.spread.leaders).retain(|leader, _| sampled.contains_key(leader));
        let bounds = bounds(shard);
        for (leader, (fetchers, samples)) in sampled {
            let traffic = self.spread.leaders.entry(leader).or_default();
            if bounds.least > 1 || fetchers.len() > 1 || samples[0].is_saturated() {
                traffic.measure_until_us = now_us + MEASURING_US;
            }
            if traffic.measure_until_us <= now_us {
                traffic.partitions.clear();
                continue;
            }
            let leds = Vec::from_iter(fetchers.iter().map(|id| &self.fetchers[id]));
            let (partitions, loads) = traffic.measure(&leds, shard);
            if traffic.add_after_us <= now_us
                && self.spread.moves.iter().all(|it| it.from.0 != leader)
                && let Some(count) = traffic.scaling.decide(now_us, &samples, &loads, bounds)
            {
                let dealt = partitions.into_iter().zip(deal(&loads, count)).collect();
                self.plan_moves((fetchers, &samples), (count, &dealt), peers, context);
            }
        }
    }

    /// Adds or closes fetchers until there are `count`, and gives the partitions in `dealt` to the one with that index.
    fn plan_moves(
        &mut self,
        (mut fetchers, samples): (Vec<FetcherId>, &[Sample]),
        (count, dealt): (usize, &SortedMap<PartitionId, usize>),
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let ((leader, first), now_us) = (fetchers[0], context.now.monotonic_us);
        if count != fetchers.len() {
            debug!(
                "the number of fetchers for broker {leader} changes from {} to {count}",
                fetchers.len()
            );
        }
        while fetchers.len() < count {
            let peer = peers.add_unlogged(peers.address(first).clone(), context);
            let mut led = Led::new(peer, self.config);
            (led.stage, led.moving_until_us) = (Stage::Connecting, now_us + MOVING_US);
            self.fetchers.insert((leader, peer), led);
            fetchers.push((leader, peer));
        }
        for (from, sample) in samples.iter().enumerate() {
            let led = self.fetchers.get_mut(&fetchers[from]).expect("it is open");
            let mut leaving = vec![Vec::new(); count];
            for (at, id) in led.fetcher.partitions().enumerate() {
                let idle = if from < count { from } else { at % count };
                let to = dealt.get(&id).copied().unwrap_or(idle);
                if to != from {
                    leaving[to].push(id);
                }
            }
            if from >= count {
                led.stage = Stage::Closing;
            }
            let leaving = leaving.into_iter().enumerate();
            let moves = leaving.filter(|(_, ids)| !ids.is_empty());
            self.spread.moves.extend(moves.map(|(to, partitions)| Move {
                from: fetchers[from],
                to: fetchers[to],
                partitions,
                closes_links: from >= count || sample.is_saturated(),
                deadline_us: now_us + MOVES_US,
            }));
        }
    }

    /// Moves the partitions that are ready. Returns whether any are left.
    #[cold]
    fn continue_move(
        &mut self,
        planned: &mut Move,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) -> bool {
        let now_us = context.now.monotonic_us;
        let target = self.fetchers.get_mut(&planned.to);
        let target = target.filter(|_| now_us < planned.deadline_us);
        let is_ready = target.map(|it| it.expect(now_us, peers) && it.stage == Stage::Open);
        let Some(source) = self.fetchers.get_mut(&planned.from) else {
            return false;
        };
        let Some(is_ready) = is_ready else {
            source.stage = Stage::Open;
            return false;
        };
        source.moving_until_us = now_us + MOVING_US;
        if !is_ready || peers.is_asked(source.peer) {
            return true;
        }
        planned.partitions.retain(|&id| {
            let source = self.fetchers.get_mut(&planned.from).expect("it was there");
            if !source.fetcher.is_pushed(id) {
                self.transfer(id, planned.from, planned.to);
                return false;
            }
            match planned.closes_links {
                true => source.push.close_all(shard, peers, context),
                false => shard.follower().end_push(id),
            }
            true
        });
        !planned.partitions.is_empty()
    }

    fn transfer(&mut self, id: PartitionId, from: FetcherId, to: FetcherId) {
        let source = self.fetchers.get_mut(&from).expect("it has a partition");
        let Some(partition) = source.fetcher.take(id) else {
            return;
        };
        source.errors.forget(id);
        source.push.forget(id);
        let target = self.fetchers.get_mut(&to).expect("it is open");
        target.fetcher.put(id, partition);
        self.followed.insert(id, to);
    }

    /// Removes the fetcher whose connection is lost, unless its leader has no other. Its questions have been given up.
    pub(in crate::cluster) fn on_disconnect(
        &mut self,
        peer: PeerId,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        self.close_link(peer, shard, peers, context);
        self.close_relays(|it, _| it.peer == peer, peers, context);
        let Some(&lost) = self.fetchers.keys().find(|id| id.1 == peer) else {
            return;
        };
        let mut others = self.fetchers.range(of_leader(lost.0));
        let heir = others.find(|(id, led)| **id != lost && led.stage == Stage::Open);
        let heir = heir.map(|(id, _)| *id);
        let led = self.fetchers.get_mut(&lost).expect("it was found");
        if heir.is_none() && led.stage != Stage::Connecting {
            led.stage = Stage::Open;
            return;
        }
        led.push.close_all(shard, peers, context);
        if let Some(heir) = heir {
            for id in Vec::from_iter(led.fetcher.partitions()) {
                self.transfer(id, lost, heir);
            }
        }
        self.remove_fetcher(lost, shard, peers, context);
        let traffic = self.spread.leaders.entry(lost.0).or_default();
        traffic.add_after_us = context.now.monotonic_us + RECONNECT_US;
    }
}
