//! The goals that copy replicas.

use super::{AIM, Goal, Mobility, Obstacle, Placement, Role, Step, TOLERANCE, is_count_within};
use millstream_formats::internal::ColdSort;
use std::cmp::Reverse;

/// A full disk is drained to this much below the limit, and only a drain fills one beyond that.
const DISK_HEADROOM: f64 = 0.05;
/// Bytes are compared with at least this, so that a nearly empty cluster is evened by its replica counts.
const BYTES_SCALE_MIN: f64 = (4 << 20) as f64;
/// How much an uneven replica count weighs against equally uneven bytes.
const COUNT_WEIGHT: f64 = 0.5;
/// The gap between source and target that must remain after the first move, and after the others, as a share of the mean.
const FIRST_MARGIN: f64 = 0.05;
const MARGIN: f64 = 0.02;
const PASSES_MAX: usize = 8;

/// The mean load of the active brokers.
#[derive(Clone, Copy)]
struct Mean {
    bytes: f64,
    replicas: f64,
}

/// Weighs brokers for one partition. Moving it from one broker to another lowers the sum of the squared deviations of bytes
/// and replica counts if their weights differ by more than the partition's own.
#[derive(Clone, Copy)]
struct Scale {
    per_byte: f64,
    per_replica: f64,
}

impl Mean {
    fn bytes_scale(self) -> f64 {
        self.bytes.max(BYTES_SCALE_MIN)
    }

    fn scale_for(self, bytes: u64) -> Scale {
        Scale {
            per_byte: bytes as f64 / self.bytes_scale().powi(2),
            per_replica: COUNT_WEIGHT / self.replicas.max(1.0).powi(2),
        }
    }
}

impl Scale {
    fn weigh(self, bytes: f64, replicas: f64) -> f64 {
        self.per_byte * bytes + self.per_replica * replicas
    }
}

impl Placement<'_> {
    pub(super) fn drain(&mut self) {
        let brokers = self.brokers;
        let mut leaving = Vec::new();
        for (index, partition) in self.partitions.iter().enumerate() {
            let drain_of = |broker: usize| match brokers[broker].role {
                Role::Draining(goal) => Some((goal, broker)),
                Role::Active if self.options.repairs && partition.failed.contains(&broker) => {
                    Some((Goal::Rebuild, broker))
                }
                _ => None,
            };
            let drains = partition.replicas.iter().filter_map(|it| drain_of(*it));
            leaving
                .extend(drains.map(|(goal, from)| (goal, Reverse(partition.bytes), index, from)));
        }
        // The largest go first, while there is the most room, and the small ones level what they leave.
        leaving.cold_sort();
        let mean = self.mean_load();
        for (goal, _, index, from) in leaving {
            if self.partitions[index].mobility == Mobility::Fixed {
                self.plan.blocked.push((index, goal, Obstacle::Fixed));
            } else if let Some(to) = self.target(index, from, mean, 0.0, usize::MAX) {
                self.replace(index, Step { from, to, goal });
            } else {
                let is_taken = |broker: &usize| self.replicas[index].contains(broker);
                let obstacle = match self.active.iter().all(is_taken) {
                    true => Obstacle::TooFewBrokers,
                    false => Obstacle::NoRoom,
                };
                self.plan.blocked.push((index, goal, obstacle));
            }
        }
        self.plan.blocked.cold_sort_by_key(|(index, ..)| *index);
        self.plan.blocked.dedup_by_key(|(index, ..)| *index);
    }

    pub(super) fn repair_racks(&mut self) {
        let mut racks: Vec<usize> = self
            .active
            .iter()
            .map(|it| self.brokers[*it].rack)
            .collect();
        racks.cold_sort();
        racks.dedup();
        if racks.len() < 2 {
            return;
        }
        let (mean, goal) = (self.mean_load(), Goal::Rack);
        for position in 0..self.free.len() {
            let index = self.free[position];
            while let Some((from, neighbours)) = self.most_crowded(index, mean) {
                if let Some(to) = self.target(index, from, mean, self.headroom(), neighbours - 1) {
                    self.replace(index, Step { from, to, goal });
                    continue;
                }
                let would_help = |to: &usize| {
                    !self.has_had(index, *to) && self.neighbours(index, from, *to) < neighbours
                };
                if self.active.iter().any(would_help) {
                    self.plan.blocked.push((index, goal, Obstacle::NoRoom));
                }
                break;
            }
        }
    }

    /// The movable replica that shares its rack with the most others, and their number, if any does.
    fn most_crowded(&self, index: usize, mean: Mean) -> Option<(usize, usize)> {
        let scale = mean.scale_for(self.partitions[index].bytes);
        self.sources(index)
            .map(|from| (from, self.neighbours(index, from, from)))
            .filter(|(_, neighbours)| *neighbours > 0)
            .max_by(|a, b| {
                let by_weight = || self.weight(a.0, scale).total_cmp(&self.weight(b.0, scale));
                a.1.cmp(&b.1).then_with(by_weight)
            })
    }

    pub(super) fn relieve_disks(&mut self) {
        let (mean, goal, limit) = (self.mean_load(), Goal::Disk, self.options.disk_limit);
        for from in self.active.clone() {
            if self.excess_bytes(from, limit) == 0 {
                continue;
            }
            let mut held = self.free.clone();
            held.retain(|index| {
                self.partitions[*index].bytes > 0 && self.sources(*index).any(|it| it == from)
            });
            held.cold_sort_by_key(|index| self.partitions[*index].bytes);
            // The largest that are no more than needed, then the smallest of the rest.
            let fitting = held.iter().rev().map(|index| (*index, true));
            for (index, must_fit) in fitting.chain(held.iter().map(|index| (*index, false))) {
                let excess = self.excess_bytes(from, limit - self.headroom());
                if excess == 0 {
                    break;
                }
                if must_fit && self.partitions[index].bytes > excess
                    || !self.replicas[index].contains(&from)
                {
                    continue;
                }
                let neighbours = self.neighbours(index, from, from);
                if let Some(to) = self.target(index, from, mean, self.headroom(), neighbours) {
                    self.replace(index, Step { from, to, goal });
                }
            }
            let excess = self.excess_bytes(from, limit);
            if excess > 0 {
                self.plan.overfull.push(from);
            }
            if excess > self.loads[from].bytes {
                self.plan.filled_by_other_files.push(from);
            }
        }
    }

    /// A limit near the disk's size leaves less, and one that is never exceeded needs none.
    fn headroom(&self) -> f64 {
        DISK_HEADROOM.min((1.0 - self.options.disk_limit) / 2.0)
    }

    /// By how much a broker will exceed that share of its disk.
    fn excess_bytes(&self, index: usize, share: f64) -> u64 {
        let (broker, load) = (&self.brokers[index], &self.loads[index]);
        let allowed = (broker.disk_bytes as f64 * share) as u64;
        (broker.used_bytes + load.gained_bytes)
            .saturating_sub(broker.releasing_bytes + load.lost_bytes + allowed)
    }

    pub(super) fn even_replicas(&mut self) {
        let mean = self.mean_load();
        let is_worthwhile = |index: &usize| {
            self.evening(*index, mean, FIRST_MARGIN, false, self.headroom())
                .is_some()
        };
        if !self.options.is_evening
            && (self.are_replicas_within(mean, TOLERANCE) || !self.free.iter().any(is_worthwhile))
        {
            return;
        }
        let mut is_done = self.are_replicas_within(mean, AIM);
        for pass in 0..PASSES_MAX {
            // Moves across the mean need no further ones. Racks and disks may rule them out.
            let crosses_mean = pass < 2;
            let mut has_moved = false;
            for position in 0..self.free.len() {
                if is_done {
                    return;
                }
                let index = self.free[position];
                if let Some(step) = self.evening(index, mean, MARGIN, crosses_mean, self.headroom())
                {
                    self.replace(index, step);
                    (has_moved, is_done) = (true, self.are_replicas_within(mean, AIM));
                }
            }
            if !has_moved && !crosses_mean {
                return;
            }
        }
    }

    pub(super) fn find_too_full_for_share(&mut self) {
        let mean = self.mean_load();
        if self.are_replicas_within(mean, TOLERANCE) {
            return;
        }
        let unlimited = |index: &usize| {
            let step = self.evening(*index, mean, FIRST_MARGIN, false, f64::NEG_INFINITY)?;
            (!self.accepts(step.to, *index, self.headroom())).then_some(step.to)
        };
        let mut brokers = Vec::from_iter(self.free.iter().filter_map(unlimited));
        brokers.cold_sort();
        brokers.dedup();
        self.plan.too_full_for_share = brokers;
    }

    fn are_replicas_within(&self, mean: Mean, share: f64) -> bool {
        self.active.iter().all(|broker| {
            let load = &self.loads[*broker];
            (load.bytes as f64 - mean.bytes).abs() <= share * mean.bytes_scale()
                && is_count_within(load.replicas, mean.replicas, share)
        })
    }

    /// The partition's step that evens the brokers most, if any does so by the margin.
    fn evening(
        &self,
        index: usize,
        mean: Mean,
        margin: f64,
        crosses_mean: bool,
        headroom: f64,
    ) -> Option<Step> {
        let bytes = self.partitions[index].bytes;
        let scale = mean.scale_for(bytes);
        let middle = scale.weigh(mean.bytes, mean.replicas);
        let mut gap = scale.weigh(
            bytes as f64 + margin * mean.bytes_scale(),
            1.0 + margin * mean.replicas,
        );
        let mut best = None;
        for from in self.sources(index) {
            let source = self.weight(from, scale);
            if crosses_mean && source <= middle {
                continue;
            }
            let neighbours = self.neighbours(index, from, from);
            for &to in &self.active {
                let target = self.weight(to, scale);
                if source - target > gap
                    && (!crosses_mean || target < middle)
                    && self.accepts(to, index, headroom)
                    && self.neighbours(index, from, to) <= neighbours
                {
                    let goal = Goal::Bytes;
                    (gap, best) = (source - target, Some(Step { from, to, goal }));
                }
            }
        }
        best
    }

    /// The active brokers' load once the drains are complete.
    fn mean_load(&self) -> Mean {
        let loads = self.loads.iter().zip(self.brokers);
        let counted = loads.filter(|(_, broker)| broker.role != Role::Unavailable);
        let (bytes, replicas) = counted.fold((0.0, 0.0), |(bytes, replicas), (load, _)| {
            (bytes + load.bytes as f64, replicas + load.replicas as f64)
        });
        let count = self.active.len().max(1) as f64;
        Mean {
            bytes: bytes / count,
            replicas: replicas / count,
        }
    }

    fn weight(&self, broker: usize, scale: Scale) -> f64 {
        let load = &self.loads[broker];
        scale.weigh(load.bytes as f64, load.replicas as f64)
    }

    /// The partition's replicas on active brokers, without those that this plan adds.
    fn sources(&self, index: usize) -> impl Iterator<Item = usize> {
        let original = &self.partitions[index].replicas;
        let replicas = self.replicas[index].iter().copied();
        replicas.filter(|broker| self.is_active(*broker) && original.contains(broker))
    }

    /// The lightest broker in the rack with the fewest of the other replicas, which are `neighbours_max` at most.
    fn target(
        &self,
        index: usize,
        from: usize,
        mean: Mean,
        headroom: f64,
        neighbours_max: usize,
    ) -> Option<usize> {
        let scale = mean.scale_for(self.partitions[index].bytes);
        let best = (self.active.iter())
            .filter(|to| self.accepts(**to, index, headroom))
            .map(|&to| (self.neighbours(index, from, to), self.weight(to, scale), to))
            .filter(|(neighbours, ..)| *neighbours <= neighbours_max)
            .min_by(|a, b| a.0.cmp(&b.0).then(a.1.total_cmp(&b.1)));
        best.map(|(.., to)| to)
    }

    /// How many of the partition's replicas stay in the rack of `broker`, not counting the one on `from`.
    fn neighbours(&self, index: usize, from: usize, broker: usize) -> usize {
        let others = self.replicas[index].iter().filter(|other| **other != from);
        others
            .map(|other| &self.brokers[*other])
            .filter(|it| {
                it.rack == self.brokers[broker].rack && !matches!(it.role, Role::Draining(_))
            })
            .count()
    }

    fn has_had(&self, index: usize, broker: usize) -> bool {
        self.replicas[index].contains(&broker) || self.partitions[index].replicas.contains(&broker)
    }

    /// What a broker loses does not count, because its copies may start first.
    fn accepts(&self, to: usize, index: usize, headroom: f64) -> bool {
        let (broker, load) = (&self.brokers[to], &self.loads[to]);
        let used_bytes = broker.used_bytes + load.gained_bytes + self.partitions[index].bytes;
        load.replicas + load.lost_replicas < broker.replicas_max
            && used_bytes as f64 <= broker.disk_bytes as f64 * (self.options.disk_limit - headroom)
            && !(broker.lacks_store && self.partitions[index].is_tiered)
            && !self.has_had(index, to)
    }

    fn replace(&mut self, index: usize, step: Step) {
        let bytes = self.partitions[index].bytes;
        let mut replicas = self.replicas[index].iter_mut();
        *replicas
            .find(|it| **it == step.from)
            .expect("a source is a replica") = step.to;
        self.steps[index].push(step);
        let source = &mut self.loads[step.from];
        source.replicas -= 1;
        source.bytes -= bytes;
        source.lost_replicas += 1;
        source.lost_bytes += bytes;
        let target = &mut self.loads[step.to];
        target.replicas += 1;
        target.bytes += bytes;
        target.gained_bytes += bytes;
    }
}
