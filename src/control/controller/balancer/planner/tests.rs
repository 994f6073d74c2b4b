//! Each goal by example, and the invariants on random clusters.

use super::*;
use crate::random::Random;

const GIB: u64 = 1 << 30;
const ALL: Options = Options {
    repairs: true,
    evens: true,
    evens_traffic: true,
    is_evening: false,
    disk_limit: 0.8,
};

struct Cluster {
    brokers: Vec<Broker>,
    partitions: Vec<Partition>,
    random: Random,
}

impl Cluster {
    /// Empty brokers, which take turns at the racks.
    fn new(brokers: usize, racks: usize, seed: u64) -> Cluster {
        let brokers = (0..brokers).map(|index| Broker {
            rack: index % racks,
            role: Role::Active,
            replicas_max: usize::MAX,
            lacks_store: false,
            disk_bytes: 1 << 50,
            used_bytes: 0,
            releasing_bytes: 0,
        });
        Cluster {
            brokers: brokers.collect(),
            partitions: Vec::new(),
            random: Random::new(seed),
        }
    }

    fn add(&mut self, replicas: &[usize], bytes: u64, bytes_per_second: u64) {
        for broker in replicas {
            self.brokers[*broker].used_bytes += bytes;
        }
        self.partitions.push(Partition {
            replicas: replicas.to_vec(),
            failed: Vec::new(),
            bytes,
            bytes_per_second,
            mobility: Mobility::Free,
            is_tiered: false,
            rank: self.random.below(u64::MAX),
        });
    }

    /// Partitions of 1 GiB on consecutive ones of the first brokers.
    fn stripe(&mut self, count: usize, factor: usize, brokers: usize) {
        for first in 0..count {
            let replicas: Vec<usize> = (0..factor).map(|it| (first + it) % brokers).collect();
            self.add(&replicas, GIB, 0);
        }
    }

    /// Partitions on any of the first brokers. A third are empty, and the sizes of the others differ 64-fold.
    fn scatter(&mut self, count: usize, factor: usize, brokers: usize) {
        for _ in 0..count {
            let mut replicas = Vec::new();
            while replicas.len() < factor {
                let broker = self.random.below(brokers as u64) as usize;
                if !replicas.contains(&broker) {
                    replicas.push(broker);
                }
            }
            let bytes = self.random.below(3).min(1) * (GIB >> self.random.below(7));
            self.add(&replicas, bytes, bytes >> 10);
        }
    }

    /// Plans, checks the invariants, and applies the plan.
    fn run(&mut self, options: Options) -> Plan {
        let plan = plan(&self.brokers, &self.partitions, options);
        let mut gained = self.sums(|_| 1);
        let mut filled: Vec<u64> = self.brokers.iter().map(|it| it.used_bytes).collect();
        for planned in &plan.moves {
            let partition = self.partitions[planned.partition].clone();
            assert_ne!(partition.mobility, Mobility::Fixed);
            assert!(partition.mobility == Mobility::Free || planned.goal() <= Goal::Rebuild);
            let mut replicas = partition.replicas.clone();
            for step in &planned.steps {
                let (target, racks) = (&self.brokers[step.to], self.racks(&replicas));
                assert!(target.role == Role::Active && !replicas.contains(&step.to));
                assert!(partition.replicas.contains(&step.from));
                assert_ne!(self.brokers[step.from].role, Role::Unavailable);
                *replicas.iter_mut().find(|it| **it == step.from).unwrap() = step.to;
                assert!(step.goal <= Goal::Rebuild || self.racks(&replicas) >= racks);
                gained[step.to] += 1;
                filled[step.to] += partition.bytes;
                assert!(gained[step.to] as usize <= target.replicas_max);
                assert!(filled[step.to] as f64 <= target.disk_bytes as f64 * options.disk_limit);
                self.brokers[step.from].used_bytes -= partition.bytes;
                self.brokers[step.to].used_bytes += partition.bytes;
            }
            assert_eq!(replicas.len(), planned.replicas.len());
            assert!(replicas.iter().all(|it| planned.replicas.contains(it)));
            self.partitions[planned.partition].replicas = planned.replicas.clone();
        }
        plan
    }

    /// The racks of the replicas that stay.
    fn racks(&self, replicas: &[usize]) -> usize {
        let brokers = replicas.iter().map(|it| &self.brokers[*it]);
        let staying = brokers.filter(|it| !matches!(it.role, Role::Draining(_)));
        let mut racks: Vec<usize> = staying.map(|it| it.rack).collect();
        racks.sort_unstable();
        racks.dedup();
        racks.len()
    }

    fn sums(&self, value: impl Fn(&Partition) -> u64) -> Vec<u64> {
        self.sums_of_first(usize::MAX, value)
    }

    fn sums_of_first(&self, count: usize, value: impl Fn(&Partition) -> u64) -> Vec<u64> {
        let mut sums = vec![0; self.brokers.len()];
        for partition in &self.partitions {
            for broker in partition.replicas.iter().take(count) {
                sums[*broker] += value(partition);
            }
        }
        sums
    }

    fn leaders(&self) -> Vec<u64> {
        self.sums_of_first(1, |_| 1)
    }

    #[track_caller]
    fn assert_even(&self, what: &str, sums: &[u64]) {
        let sums = sums.iter().zip(&self.brokers);
        let active = sums.filter(|(_, broker)| broker.role == Role::Active);
        let sums: Vec<f64> = active.map(|(sum, _)| *sum as f64).collect();
        let mean = sums.iter().sum::<f64>() / sums.len() as f64;
        let is_even = sums.iter().all(|sum| (sum - mean).abs() <= 0.1 * mean);
        assert!(is_even, "{what}: {sums:?}");
    }
}

fn copies(plan: &Plan) -> usize {
    plan.moves.iter().map(|it| it.steps.len()).sum()
}

#[test]
fn new_brokers_are_filled_with_the_fewest_copies() {
    let mut cluster = Cluster::new(5, 1, 0);
    cluster.stripe(30, 3, 3);
    assert_eq!(copies(&cluster.run(ALL)), 36);
    assert_eq!(cluster.sums(|_| 1), [18; 5]);
    assert_eq!(cluster.leaders(), [6; 5]);
    assert_eq!(cluster.run(ALL), Plan::default());
}

#[test]
fn skewed_leaders_are_evened_without_copies() {
    let mut cluster = Cluster::new(3, 3, 0);
    (0..30).for_each(|_| cluster.add(&[0, 1, 2], GIB, 0));
    let plan = cluster.run(ALL);
    assert_eq!((plan.moves.len(), copies(&plan)), (20, 0));
    assert_eq!(cluster.leaders(), [10; 3]);
}

#[test]
fn busy_leaders_are_exchanged_for_idle_ones() {
    let mut cluster = Cluster::new(3, 1, 0);
    cluster.stripe(18, 3, 3);
    for index in [0, 3, 6] {
        cluster.partitions[index].bytes_per_second = 50 << 20;
    }
    let plan = cluster.run(ALL);
    assert_eq!((plan.moves.len(), copies(&plan)), (4, 0));
    assert_eq!(cluster.leaders(), [6; 3]);
    let traffic = cluster.sums_of_first(1, |it| it.bytes_per_second);
    assert_eq!(traffic, [50 << 20; 3]);
}

#[test]
fn drain_moves_excluded_topics_and_nothing_else() {
    let mut cluster = Cluster::new(5, 1, 0);
    cluster.stripe(40, 3, 4);
    cluster.partitions[0].mobility = Mobility::Excluded;
    cluster.partitions[4].mobility = Mobility::Fixed;
    cluster.brokers[0].role = Role::Draining(Goal::Decommission);
    let plan = cluster.run(Options {
        disk_limit: 0.8,
        ..Options::default()
    });
    assert_eq!((copies(&plan), cluster.sums(|_| 1)[0]), (29, 1));
    assert_eq!(plan.blocked, [(4, Goal::Decommission, Obstacle::Fixed)]);
}

#[test]
fn drain_without_a_target_names_the_obstacle() {
    let mut cluster = Cluster::new(4, 1, 0);
    cluster.stripe(1, 3, 3);
    cluster.brokers[0].role = Role::Draining(Goal::Rebuild);
    type Hinder = fn(&mut Broker);
    let hindrances: [(Hinder, _); 3] = [
        (|it| it.role = Role::Unavailable, Obstacle::TooFewBrokers),
        (|it| it.disk_bytes = GIB, Obstacle::NoRoom),
        (|it| it.replicas_max = 0, Obstacle::NoRoom),
    ];
    for (hinder, obstacle) in hindrances {
        cluster.brokers[3] = cluster.brokers[2].clone();
        cluster.brokers[3].used_bytes = 0;
        hinder(&mut cluster.brokers[3]);
        assert_eq!(cluster.run(ALL).blocked, [(0, Goal::Rebuild, obstacle)]);
    }
}

#[test]
fn broker_without_a_store_gets_no_tiered_replica() {
    let mut cluster = Cluster::new(2, 1, 0);
    cluster.add(&[0], GIB, 0);
    cluster.add(&[0], GIB, 0);
    cluster.partitions[1].is_tiered = true;
    cluster.brokers[0].role = Role::Draining(Goal::Rebuild);
    cluster.brokers[1].lacks_store = true;
    assert_eq!(
        cluster.run(ALL).blocked,
        [(1, Goal::Rebuild, Obstacle::NoRoom)]
    );
}

#[test]
fn availability_outranks_racks_until_the_rack_returns() {
    let mut cluster = Cluster::new(6, 3, 0);
    cluster.stripe(12, 3, 6);
    cluster.brokers[2].role = Role::Draining(Goal::Decommission);
    cluster.brokers[5].role = Role::Unavailable;
    assert_eq!(cluster.run(ALL).blocked, []);
    let spread = |cluster: &Cluster| {
        let each = cluster.partitions.iter();
        each.map(|it| cluster.racks(&it.replicas)).min()
    };
    assert_eq!((cluster.sums(|_| 1)[2], spread(&cluster)), (0, Some(2)));
    cluster.brokers[5].role = Role::Active;
    assert_eq!(cluster.run(ALL).moves[0].goal(), Goal::Rack);
    assert_eq!(spread(&cluster), Some(3));
}

#[test]
fn full_disk_is_drained_below_the_limit_and_not_refilled() {
    let mut cluster = Cluster::new(4, 1, 0);
    cluster.stripe(120, 3, 4);
    cluster.brokers[0].disk_bytes = 100 * GIB;
    cluster.brokers[0].releasing_bytes = 10 * GIB;
    assert_eq!(cluster.run(ALL), Plan::default());
    cluster.brokers[0].releasing_bytes = 0;
    let plan = cluster.run(ALL);
    assert_eq!((plan.moves[0].goal(), copies(&plan)), (Goal::Disk, 15));
    let settled = Plan {
        too_full_for_share: vec![0],
        ..Plan::default()
    };
    assert_eq!(cluster.run(ALL), settled);

    cluster
        .brokers
        .iter_mut()
        .for_each(|it| it.disk_bytes = 90 * GIB);
    let plan = cluster.run(ALL);
    assert_eq!((copies(&plan), plan.overfull), (0, vec![0, 1, 2, 3]));
    assert!(plan.filled_by_other_files.is_empty());
}

#[test]
fn disk_that_other_files_fill_is_told_apart() {
    let mut cluster = Cluster::new(4, 1, 0);
    cluster.stripe(4, 3, 4);
    cluster.brokers[0].disk_bytes = 100 * GIB;
    cluster.brokers[0].used_bytes += 90 * GIB;
    let plan = plan(&cluster.brokers, &cluster.partitions, ALL);
    assert_eq!(plan.filled_by_other_files, [0]);
}

#[test]
fn empty_broker_whose_disk_is_near_the_limit_is_named() {
    let mut cluster = Cluster::new(3, 1, 0);
    cluster.stripe(12, 2, 2);
    cluster.brokers[2].disk_bytes = 100 * GIB;
    for (used_gib, expected) in [(79, &[2][..]), (10, &[])] {
        cluster.brokers[2].used_bytes = used_gib * GIB;
        let plan = plan(&cluster.brokers, &cluster.partitions, ALL);
        assert_eq!(plan.too_full_for_share, expected);
        assert_eq!(copies(&plan) == 0, !expected.is_empty());
    }
}

#[test]
fn random_clusters_end_within_a_tenth_of_even() {
    for seed in 0..100 {
        let random = &mut Random::new(seed);
        let racks = [1, 3][random.below(2) as usize];
        let brokers = 3 * (2 + random.below(3) as usize);
        let mut cluster = Cluster::new(brokers, racks, seed);
        let (factor, filled) = (2 + random.below(2), brokers - random.below(4) as usize);
        cluster.scatter(40 * brokers, factor as usize, filled);
        if racks == 1 && random.below(2) == 0 {
            cluster.brokers[0].role = Role::Draining(Goal::Rebuild);
        }
        cluster.run(ALL);
        cluster.run(ALL);
        cluster.assert_even("bytes", &cluster.sums(|it| it.bytes));
        cluster.assert_even("replicas", &cluster.sums(|_| 1));
        cluster.assert_even("leaders", &cluster.leaders());
        assert_eq!(cluster.run(ALL), Plan::default(), "seed {seed}");
    }
}

/// Uneven racks, small disks and few partitions leave many of these clusters uneven for good.
#[test]
fn varying_load_leads_to_no_endless_moves() {
    for seed in 0..100 {
        let random = &mut Random::new(seed);
        let brokers = 3 + random.below(8) as usize;
        let mut cluster = Cluster::new(brokers, 1 + random.below(4) as usize, seed);
        let (count, factor) = (1 + random.below(150), 1 + random.below(3));
        cluster.scatter(count as usize, factor as usize, 3.max(brokers - 2));
        for broker in &mut cluster.brokers {
            match random.below(12) {
                0 => broker.role = Role::Unavailable,
                1 => broker.role = Role::Draining(Goal::Decommission),
                2 => broker.disk_bytes = broker.used_bytes + GIB,
                3 => broker.replicas_max = random.below(50) as usize,
                _ => {}
            }
        }
        for partition in &mut cluster.partitions {
            let choices = [Mobility::Excluded, Mobility::Fixed];
            let choice = choices.get(random.below(20) as usize);
            partition.mobility = choice.copied().unwrap_or(Mobility::Free);
        }
        let (steady, mut options, mut rounds) = (cluster.partitions.clone(), ALL, Vec::new());
        for round in 0..200 {
            for (partition, steady) in cluster.partitions.iter_mut().zip(&steady) {
                let bytes = steady.bytes / 1000 * (980 + random.below(41));
                for broker in &partition.replicas {
                    let used_bytes = &mut cluster.brokers[*broker].used_bytes;
                    *used_bytes = *used_bytes + bytes - partition.bytes;
                }
                partition.bytes = bytes;
                partition.bytes_per_second = steady.bytes_per_second / 100 * (97 + random.below(7));
            }
            let plan = cluster.run(options);
            options.is_evening = plan.moves.iter().any(|it| it.goal() == Goal::Bytes);
            rounds.extend((!plan.moves.is_empty()).then_some(round));
        }
        // A gap that is close to a margin may cross it late, but only once.
        assert!(rounds.len() <= 8, "seed {seed} moves in rounds {rounds:?}");
    }
}

/// `time cargo unit -- --ignored plan_for_100_000`
#[test]
#[ignore = "a benchmark"]
fn plan_for_100_000_partitions_on_50_brokers() {
    let mut cluster = Cluster::new(50, 5, 0);
    cluster.scatter(100_000, 3, 40);
    cluster.brokers[0].role = Role::Draining(Goal::Decommission);
    let plan = cluster.run(ALL);
    println!("{} copies, {} partitions", copies(&plan), plan.moves.len());
    cluster.assert_even("bytes", &cluster.sums(|it| it.bytes));
    cluster.assert_even("leaders", &cluster.leaders());
}
