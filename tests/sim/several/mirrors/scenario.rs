//! What a seed has in store for two clusters. Seeds take turns at the source's workloads and at the mirror's endings.

use crate::random::Random;
use crate::several::faults::{CALM_US, Fault, SECOND_US, Symptom};
use crate::several::plan::{Plan, Theme};
use crate::several::{COMPACTED, transactions};

/// The distance between two seeds with the same workload.
pub const WORKLOADS: u64 = 6;

/// The trouble of a copy.
const COPY_THEMES: [Theme; 10] = [
    Theme::Machines,
    Theme::Machines,
    Theme::Disks,
    Theme::Duplicates,
    Theme::Reassignments,
    Theme::UncleanElections,
    Theme::Compaction,
    Theme::StaleMetadata,
    Theme::SickMachines,
    Theme::FlippedBits,
];
/// The trouble of a source, beside that which has a turn of its own.
const SOURCE_THEMES: [Theme; 9] = [
    Theme::Machines,
    Theme::Disks,
    Theme::LostMetadata,
    Theme::RestoredMetadata,
    Theme::Duplicates,
    Theme::Reassignments,
    Theme::StaleMetadata,
    Theme::SickMachines,
    Theme::FlippedBits,
];
/// The source of a promotion heals so early, and the copy's faults come so much later, that they meet the promotion.
const PROMOTION_US: (u64, u64) = (11 * SECOND_US, 4 * SECOND_US);
/// A healthy mirror copies a compacted topic within this time.
const FIRST_COPY_MS_MAX: u64 = 2_000;

/// How the mirror ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ending {
    /// It does not.
    None,
    Promotion,
    Failover,
    /// A failover, after which the old source mirrors the new one.
    Failback,
}

/// See the module.
#[derive(Debug)]
pub struct Scenario {
    pub seed: u64,
    /// The source's, and the copy's.
    pub plans: [Plan; 2],
    pub has_transactions: bool,
    pub ending: Ending,
    /// When the source becomes unreachable, in a failover.
    pub failover_us: u64,
    /// The latency of the link.
    pub latency_us: u64,
    /// From each shard to each broker of the source.
    pub connections: u64,
    /// The mirror's throttle.
    pub bytes_per_second: Option<u64>,
}

impl Scenario {
    /// The scenario of a seed.
    pub fn draw(seed: u64) -> Scenario {
        let random = &mut Random::new(seed).fork("mirrors");
        let (workload, round) = (seed % WORKLOADS, seed / WORKLOADS);
        // Clusters with different seeds draw different ids.
        let (source_seed, copy_seed) = (2 * seed, 2 * seed + 1);
        let themed = |theme: Theme, seed| Plan::draw(theme.seed(seed));
        let copy = themed(*random.pick(&COPY_THEMES), copy_seed);
        let mut plans = match workload {
            0 => [themed(Theme::UncleanElections, source_seed), copy],
            1 => [themed(Theme::Compaction, source_seed), copy],
            2 => [source_seed, copy_seed].map(|seed| transactions::draw_plan(seed, random)),
            3 => [themed(Theme::Topics, source_seed), copy],
            4 => [source_seed, copy_seed].map(tiered_without_retention),
            _ => [themed(*random.pick(&SOURCE_THEMES), source_seed), copy],
        };
        let ending = match (round + workload) % 4 {
            0 => Ending::None,
            1 => Ending::Promotion,
            // Uploaded records cannot be truncated.
            3 if plans[0].tiering.is_none() => Ending::Failback,
            _ => Ending::Failover,
        };
        let has_tombstones = plans[0].owned_topics.iter().any(|it| it.name == COMPACTED);
        for (site, plan) in plans.iter_mut().enumerate() {
            connect(plan, site);
            if has_tombstones {
                set_clocks_right(plan);
            }
        }
        let [source, copy] = &mut plans;
        copy.owned_topics.clear();
        prolong_tombstones(source);
        if has_tombstones && !copy.has(Theme::Compaction) {
            copy.settings
                .push(("log.cleaner.backoff.ms", "1000".into()));
        }
        add_failed_writes(copy, random);
        if ending == Ending::Promotion {
            let (source_us, delay_us) = PROMOTION_US;
            source.duration_us = source.duration_us.min(source_us);
            copy.duration_us += delay_us;
            copy.faults.iter_mut().for_each(|it| it.0 += delay_us);
        }
        Scenario {
            seed,
            has_transactions: workload == 2,
            ending,
            failover_us: random.between(CALM_US + 3 * SECOND_US, 14 * SECOND_US),
            latency_us: random.magnitude(100, 50_000),
            connections: random.between(1, 2),
            bytes_per_second: random.one_in(5).then(|| random.between(20_000, 200_000)),
            plans,
        }
    }

    /// Whether both clusters' topics are tiered.
    pub fn is_tiered(&self) -> bool {
        self.plans[0].tiering.is_some()
    }
}

fn tiered_without_retention(seed: u64) -> Plan {
    let mut plans = (0..).map(|skipped| Plan::with_tiers(seed * 100 + seed % 7 + skipped));
    let is_fit = |plan: &Plan| plan.tiering.iter().all(|it| it.retention_ms.is_none());
    plans.find(is_fit).expect("the search has no end")
}

/// Makes a cluster one of two. The time of a run grows with its shards.
fn connect(plan: &mut Plan, site: usize) {
    let key = "listener.security.protocol.map";
    let protocols =
        "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT,EXTERNAL:PLAINTEXT";
    plan.site = Some(site);
    plan.settings.retain(|(name, _)| *name != key);
    plan.settings.push((key, protocols.into()));
    // The brokers of each cluster are clients of the other.
    (plan.settings).retain(|(name, _)| !name.starts_with("max.connections"));
    for (shards, _) in &mut plan.machines {
        *shards = (*shards).min(3);
    }
}

/// `delete.retention.ms` is shorter here than the clocks are usually off.
fn set_clocks_right(plan: &mut Plan) {
    for (_, clock) in &mut plan.machines {
        clock.wall_ms = 0;
    }
    plan.faults
        .retain(|(.., fault)| !matches!(fault, Fault::WrongClock(..)));
}

/// A first copy that takes longer than `delete.retention.ms` stops, however often it is begun.
fn prolong_tombstones(plan: &mut Plan) {
    let settings = plan.owned_topics.iter_mut().flat_map(|it| &mut it.settings);
    for (_, value) in settings.filter(|(name, _)| *name == "delete.retention.ms") {
        let ms: u64 = value.parse().expect("a number");
        *value = (ms + FIRST_COPY_MS_MAX).to_string();
    }
}

/// Disks that are full so briefly that their leaders stay. A single controller has no sick disk, as in `faults.rs`.
fn add_failed_writes(plan: &mut Plan, random: &mut Random) {
    if plan.voters == 0 || plan.loses_nothing() {
        return;
    }
    for _ in 0..random.below(4) {
        let at_us = random.between(CALM_US, plan.duration_us);
        let machine = plan.brokers.start + random.below(plan.brokers.len() as u64) as usize;
        let log_dir = random.below(plan.log_dirs as u64) as usize;
        let fault = Fault::Disk(log_dir, Symptom::Full, random.magnitude(20_000, 400_000));
        plan.faults.push((at_us, machine, fault));
    }
}
