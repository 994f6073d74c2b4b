//! Plans where replicas and preferred leaders belong. It works on indexes and numbers, and depends on nothing else.
//!
//! Goals are pursued in the order of [`Goal`], each on the placement that those before it have left. Invariants:
//!
//! - A step replaces one replica by another, so a partition keeps its replication factor.
//! - Only a drain may reduce a partition's spread over racks, and only for want of another target.
//! - No target exceeds the disk limit or its number of replicas, even before any source has freed its space.
//! - A replica is copied at most once, and the same input gives the same plan.
//!
//! A move for evenness has to narrow the gap between two brokers by a margin, which is wider for the first move than for
//! those that follow. Load that varies by less than these margins therefore moves nothing back.

use millstream_formats::internal::ColdSort;

mod leaders;
mod replicas;
#[cfg(test)]
mod tests;

/// Evening begins when a broker is further than this from the mean, and ends when all are within the aim.
const TOLERANCE: f64 = 0.08;
const AIM: f64 = 0.03;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Goal {
    Decommission,
    Rebuild,
    Rack,
    Disk,
    Bytes,
    Leaders,
}

impl Goal {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Goal::Decommission => "decommission",
            Goal::Rebuild => "rebuild",
            Goal::Rack => "rack",
            Goal::Disk => "disk",
            Goal::Bytes => "bytes",
            Goal::Leaders => "leaders",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    Active,
    /// It keeps its replicas and gets none.
    Unavailable,
    /// It loses all replicas.
    Draining(Goal),
}

#[derive(Clone, Debug)]
pub struct Broker {
    pub rack: usize,
    pub role: Role,
    /// 0 if it takes no new replica.
    pub(crate) replicas_max: usize,
    /// It takes no replica of a tiered topic.
    pub(crate) lacks_store: bool,
    pub disk_bytes: u64,
    /// Includes what running copies have yet to write.
    pub(crate) used_bytes: u64,
    /// The part of `used_bytes` that belongs to replicas which are leaving or have just left.
    pub(crate) releasing_bytes: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mobility {
    Free,
    /// It moves only off a draining broker or a failed disk.
    Excluded,
    Fixed,
}

#[derive(Clone, Debug)]
pub struct Partition {
    /// Indexes of brokers, the preferred leader first.
    pub replicas: Vec<usize>,
    /// Those of them whose replica has been offline for too long, although they are active.
    pub failed: Vec<usize>,
    pub bytes: u64,
    pub bytes_per_second: u64,
    pub(crate) mobility: Mobility,
    pub is_tiered: bool,
    /// A hash of its identity. Candidates are tried in this order, so that a broker gets a fair sample of all topics.
    pub rank: u64,
}

/// Which goals are pursued besides drains.
#[derive(Clone, Copy, Default, Debug)]
pub struct Options {
    /// Failed replicas, racks and disks.
    pub repairs: bool,
    /// Bytes, replica counts and leader counts.
    pub(crate) evens: bool,
    pub(crate) evens_traffic: bool,
    /// The previous plan had copies for evenness, so the narrower margin applies.
    pub(crate) is_evening: bool,
    /// The share of a disk that may be in use.
    pub(crate) disk_limit: f64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Step {
    pub from: usize,
    pub to: usize,
    pub goal: Goal,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Move {
    pub partition: usize,
    /// To be made in this order. Without any, the replicas are only reordered.
    pub steps: Vec<Step>,
    /// The final replicas.
    pub replicas: Vec<usize>,
}

impl Move {
    pub(crate) fn goal(&self) -> Goal {
        self.steps.first().map_or(Goal::Leaders, |step| step.goal)
    }
}

/// Why a replica that should move has no target.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Obstacle {
    /// Every active broker has a replica already.
    TooFewBrokers,
    NoRoom,
    Fixed,
}

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Plan {
    /// The most urgent first.
    pub moves: Vec<Move>,
    pub blocked: Vec<(usize, Goal, Obstacle)>,
    /// The brokers that stay above the disk limit.
    pub(crate) overfull: Vec<usize>,
    /// Those of them that would be above it without any replica.
    pub(crate) filled_by_other_files: Vec<usize>,
    /// The brokers that would get replicas for evenness if their disks had room.
    pub(crate) too_full_for_share: Vec<usize>,
}

pub fn plan(brokers: &[Broker], partitions: &[Partition], options: Options) -> Plan {
    let mut placement = Placement::new(brokers, partitions, options);
    placement.drain();
    if options.repairs {
        placement.repair_racks();
        placement.relieve_disks();
    }
    if options.evens {
        placement.even_replicas();
        placement.find_too_full_for_share();
        placement.even_leaders();
        if options.evens_traffic {
            placement.even_traffic();
        }
    }
    placement.into_plan()
}

/// What a broker has under the plan so far.
#[derive(Clone, Copy, Default)]
struct Load {
    replicas: usize,
    bytes: u64,
    gained_bytes: u64,
    lost_replicas: usize,
    lost_bytes: u64,
}

struct Placement<'a> {
    brokers: &'a [Broker],
    partitions: &'a [Partition],
    options: Options,
    /// The brokers with [`Role::Active`].
    active: Vec<usize>,
    /// The partitions with [`Mobility::Free`], by rank.
    free: Vec<usize>,
    replicas: Vec<Vec<usize>>,
    steps: Vec<Vec<Step>>,
    loads: Vec<Load>,
    plan: Plan,
}

impl<'a> Placement<'a> {
    fn new(brokers: &'a [Broker], partitions: &'a [Partition], options: Options) -> Placement<'a> {
        let mut loads = vec![Load::default(); brokers.len()];
        for partition in partitions {
            for broker in &partition.replicas {
                loads[*broker].replicas += 1;
                loads[*broker].bytes += partition.bytes;
            }
        }
        let mut free: Vec<usize> = (0..partitions.len())
            .filter(|index| partitions[*index].mobility == Mobility::Free)
            .collect();
        free.cold_sort_by_cached_key(|index| partitions[*index].rank);
        Placement {
            brokers,
            partitions,
            options,
            active: (0..brokers.len())
                .filter(|index| brokers[*index].role == Role::Active)
                .collect(),
            free,
            replicas: partitions.iter().map(|it| it.replicas.clone()).collect(),
            steps: vec![Vec::new(); partitions.len()],
            loads,
            plan: Plan::default(),
        }
    }

    fn is_active(&self, broker: usize) -> bool {
        self.brokers[broker].role == Role::Active
    }

    /// The mean over the active brokers.
    fn mean(&self, value: impl Fn(usize) -> f64) -> f64 {
        let sum: f64 = self.active.iter().map(|broker| value(*broker)).sum();
        sum / self.active.len().max(1) as f64
    }

    fn into_plan(mut self) -> Plan {
        let changes = self.replicas.into_iter().zip(self.steps).enumerate();
        for (partition, (replicas, steps)) in changes {
            if !steps.is_empty() || replicas.first() != self.partitions[partition].replicas.first()
            {
                self.plan.moves.push(Move {
                    partition,
                    steps,
                    replicas,
                });
            }
        }
        let moves = &mut self.plan.moves;
        moves.cold_sort_by_cached_key(|it| (it.goal(), self.partitions[it.partition].rank));
        self.plan
    }
}

/// Whether a count is within that share of the mean, or as near to it as a whole number can be.
fn is_count_within(count: usize, mean: f64, share: f64) -> bool {
    let distance = (count as f64 - mean).abs();
    distance < 1.0 || distance <= share * mean
}
