//! The goals that only reorder replicas: even numbers of preferred leaders, then even traffic at the same numbers.

use super::{AIM, Placement, TOLERANCE, is_count_within};
use millstream_formats::internal::ColdSort;
use std::cmp::Reverse;

const PASSES_MAX: usize = 8;
/// Traffic varies more than sizes do, so its tolerance, aim and margin are wider.
const TRAFFIC_TOLERANCE: f64 = 0.15;
const TRAFFIC_AIM: f64 = 0.05;
const TRAFFIC_MARGIN: f64 = 0.08;
/// Traffic is compared with at least this many bytes per second: less is no load for any broker.
const TRAFFIC_SCALE_MIN: f64 = (1 << 20) as f64;

impl Placement<'_> {
    pub(super) fn even_leaders(&mut self) {
        let mut counts = self.sum_by_leader(|_| 1);
        let mean = self.mean(|broker| counts[broker] as f64);
        let active = self.active.clone();
        let are_within = |counts: &[u64], share| {
            let mut each = active.iter();
            each.all(|broker| is_count_within(counts[*broker] as usize, mean, share))
        };
        if are_within(&counts, TOLERANCE) {
            return;
        }
        for pass in 0..PASSES_MAX {
            let crosses_mean = pass == 0;
            let mut has_moved = false;
            for position in 0..self.free.len() {
                let index = self.free[position];
                let from = self.replicas[index][0];
                let Some(to) = self.successors(index).min_by_key(|to| counts[*to]) else {
                    continue;
                };
                let is_across = counts[from] as f64 > mean && (counts[to] as f64) < mean;
                if counts[from] < counts[to] + 2 || crosses_mean && !is_across {
                    continue;
                }
                self.prefer(index, to);
                counts[from] -= 1;
                counts[to] += 1;
                has_moved = true;
                if are_within(&counts, AIM) {
                    return;
                }
            }
            if !has_moved && !crosses_mean {
                return;
            }
        }
    }

    /// A busy broker gives a busy partition to a follower, and takes an idle one in return unless it leads more of them.
    pub(super) fn even_traffic(&mut self) {
        let partitions = self.partitions;
        let rate = |index: usize| partitions[index].bytes_per_second;
        let (mut counts, mut traffic) = (self.sum_by_leader(|_| 1), self.sum_by_leader(rate));
        let mean = self.mean(|broker| traffic[broker] as f64);
        let (scale, active) = (mean.max(TRAFFIC_SCALE_MIN), self.active.clone());
        let is_within = |traffic: &[u64], share: f64| {
            let mut each = active.iter();
            each.all(|broker| (traffic[*broker] as f64 - mean).abs() <= share * scale)
        };
        if is_within(&traffic, TRAFFIC_TOLERANCE) {
            return;
        }
        let mut exchanges = Exchanges::new(self);
        let mut busiest = self.free.clone();
        busiest.cold_sort_by_key(|index| Reverse(rate(*index)));
        for index in busiest {
            let from = self.replicas[index][0];
            if exchanges.is_used[index] || traffic[from] as f64 <= mean {
                continue;
            }
            let mut successors: Vec<usize> = self.successors(index).collect();
            successors.cold_sort_by_key(|to| traffic[*to]);
            let found = successors.into_iter().find_map(|to| {
                let returned = match counts[from] > counts[to] {
                    true => None,
                    false => Some(exchanges.idlest(to, from)?),
                };
                let moved = rate(index).saturating_sub(returned.map_or(0, rate));
                let gap = traffic[from].saturating_sub(traffic[to] + moved);
                (moved > rate(index) / 4 && gap as f64 > TRAFFIC_MARGIN * scale)
                    .then_some((to, returned))
            });
            let Some((to, returned)) = found else {
                continue;
            };
            let back = returned.map(|returned| (returned, to, from));
            for (index, from, to) in [(index, from, to)].into_iter().chain(back) {
                self.prefer(index, to);
                exchanges.is_used[index] = true;
                counts[from] -= 1;
                counts[to] += 1;
                traffic[from] -= rate(index);
                traffic[to] += rate(index);
            }
            if is_within(&traffic, TRAFFIC_AIM) {
                return;
            }
        }
    }

    fn sum_by_leader(&self, value: impl Fn(usize) -> u64) -> Vec<u64> {
        let mut sums = vec![0; self.brokers.len()];
        for (index, replicas) in self.replicas.iter().enumerate() {
            sums[replicas[0]] += value(index);
        }
        sums
    }

    /// The followers that may become the preferred leader. An unavailable broker keeps its partitions for its return.
    fn successors(&self, index: usize) -> impl Iterator<Item = usize> {
        let replicas = &self.replicas[index];
        let followers = replicas[1..].iter().copied();
        followers.filter(|broker| self.is_active(*broker) && self.is_active(replicas[0]))
    }

    fn prefer(&mut self, index: usize, broker: usize) {
        let replicas = &mut self.replicas[index];
        let position = replicas.iter().position(|it| *it == broker);
        replicas[..=position.expect("a successor is a replica")].rotate_right(1);
    }
}

/// The partitions that one broker could hand to another.
struct Exchanges {
    /// Leader, follower, traffic and partition, in ascending order.
    offers: Vec<(usize, usize, u64, usize)>,
    /// At the first offer of each pair of brokers: how many of its offers are known to be used.
    skipped: Vec<usize>,
    is_used: Vec<bool>,
}

impl Exchanges {
    fn new(placement: &Placement<'_>) -> Exchanges {
        let mut offers = Vec::new();
        for &index in &placement.free {
            let leader = placement.replicas[index][0];
            let rate = placement.partitions[index].bytes_per_second;
            offers.extend(
                placement
                    .successors(index)
                    .map(|to| (leader, to, rate, index)),
            );
        }
        offers.cold_sort();
        Exchanges {
            skipped: vec![0; offers.len()],
            offers,
            is_used: vec![false; placement.partitions.len()],
        }
    }

    fn idlest(&mut self, leader: usize, follower: usize) -> Option<usize> {
        let pair = (leader, follower);
        let first = self.offers.partition_point(|it| (it.0, it.1) < pair);
        let skipped = self.skipped.get_mut(first)?;
        loop {
            let offer = self.offers.get(first + *skipped);
            let (.., index) = offer.filter(|it| (it.0, it.1) == pair)?;
            if !self.is_used[*index] {
                return Some(*index);
            }
            *skipped += 1;
        }
    }
}
