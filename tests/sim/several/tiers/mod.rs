//! Clusters whose topics are tiered, with local segments that go as soon as they may. The store is slow, fails, has outages,
//! and completes writes after they have timed out.
//!
//! # Promises
//!
//! All of `several/mod.rs` hold over both tiers. A replica *has* a remote record only if a finished segment holds it and the
//! replica's `leader-epoch-checkpoint` names its epoch. Consumers return to the log start again and again. Besides:
//!
//! - A finished segment has valid batches, with the offsets and leader epochs that its metadata says.
//! - Retention deletes no record before `retention.ms` has passed.
//! - After the faults, all closed segments are uploaded and leave the disks, and the bucket keeps no orphan. It keeps
//!   nothing below a log start that retention passes or that a user's deletion has marked.
//!
//! `transactions` plays its own plans on a tiered topic too.
//!
//! # Not modelled
//!
//! The operator leaves the replicas and settings of `__remote_log_metadata` alone, and exchanges the disks of only one machine,
//! so that topic loses no committed record.

mod archive;
mod bucket;

pub use archive::Archive;
pub use bucket::{Bucket, StoreWeather};

use super::SCRATCH;
use super::faults::{Contents, Fault};
use super::plan::{Plan, Settings, Theme};
use super::quorum::mistakes::Mistake;
use crate::random::Random;
use crate::runs::{attempt, explore, number};

/// Seeds take turns at these.
const THEMES: [Theme; 8] = [
    Theme::Machines,
    Theme::UncleanElections,
    Theme::Reassignments,
    Theme::Disks,
    Theme::SickMachines,
    Theme::FlippedBits,
    Theme::Topics,
    Theme::StaleMetadata,
];
const SEEDS: u64 = 4;

/// What a run of [`COVERAGE_SEEDS`] must have seen.
const COVERAGE: [&str; 11] = [
    "empty disks",
    "late store writes",
    "lossy elections",
    "objects deleted",
    "objects read",
    "objects written",
    "reassignments",
    "returns to the log start",
    "skips over expired records",
    "store failures",
    "store outages",
];
const COVERAGE_SEEDS: u64 = 48;

/// What a plan with tiered storage has besides.
#[derive(Clone, Debug)]
pub struct Tiering {
    /// Of the main topic.
    pub topic_settings: Settings,
    /// Its `retention.ms`, if records expire within the run.
    pub retention_ms: Option<i64>,
}

impl Plan {
    /// The plan of a seed of this module.
    pub fn with_tiers(seed: u64) -> Plan {
        let theme = THEMES[seed as usize % THEMES.len()];
        let is_fit = |plan: &Plan| {
            plan.themes.iter().all(|theme| THEMES.contains(theme))
                && plan.machines.iter().all(|(shards, _)| *shards <= 3)
        };
        let mut plans = (0..).map(|skipped| Plan::draw(theme.seed(seed * 1000 + skipped)));
        let mut plan = plans.find(is_fit).expect("the search has no end");
        let random = &mut Random::new(seed).fork("tiers");
        plan.segment_bytes = random.magnitude(2_000, 16_000);
        let mut swapped = None;
        plan.faults.retain(|(_, machine, fault)| match fault {
            Fault::Mistake(Mistake::OtherCluster { .. }) => false,
            Fault::Swap(swap) if matches!(swap.contents, Contents::OtherCluster(_)) => false,
            Fault::Swap(_) | Fault::Mistake(_) => *swapped.get_or_insert(*machine) == *machine,
            _ => true,
        });
        let retention_ms = random
            .one_in(3)
            .then(|| random.between(4_000, 10_000) as i64);
        plan.enable_tiers(retention_ms, random);
        plan
    }

    /// Gives the brokers a store, and makes the topics tiered.
    pub fn enable_tiers(&mut self, retention_ms: Option<i64>, random: &mut Random) {
        let backend = "io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage";
        self.settings.extend([
            ("remote.log.storage.system.enable", "true".into()),
            ("rsm.config.storage.backend.class", backend.into()),
            ("rsm.config.storage.root", "/unused".into()),
            (
                "rlmm.config.remote.log.metadata.topic.num.partitions",
                random.between(1, 2).to_string(),
            ),
            (
                "rlmm.config.remote.log.metadata.topic.replication.factor",
                self.brokers.len().min(3).to_string(),
            ),
            (
                "remote.log.manager.task.interval.ms",
                random.between(200, 600).to_string(),
            ),
            ("remote.log.manager.task.retry.backoff.ms", "100".into()),
            (
                "remote.log.manager.task.retry.backoff.max.ms",
                "1000".into(),
            ),
            (
                "follower.fetch.last.tiered.offset.enable",
                random.one_in(2).to_string(),
            ),
            ("log.initial.task.delay.ms", "100".into()),
            (
                "log.retention.check.interval.ms",
                random.between(200, 800).to_string(),
            ),
        ]);
        let local = [
            ("remote.storage.enable", "true".to_owned()),
            ("local.retention.bytes", "1".into()),
        ];
        for topic in self
            .owned_topics
            .iter_mut()
            .filter(|topic| topic.name == SCRATCH)
        {
            topic.settings.extend(local.clone());
        }
        let mut topic_settings = local.to_vec();
        if let Some(retention_ms) = retention_ms {
            topic_settings.push(("retention.ms", retention_ms.to_string()));
            // The checks go by the world's clock.
            self.machines
                .iter_mut()
                .for_each(|(_, clock)| clock.wall_ms = 0);
            self.faults
                .retain(|(.., fault)| !matches!(fault, Fault::WrongClock(..)));
        }
        self.tiering = Some(Tiering {
            topic_settings,
            retention_ms,
        });
    }
}

/// `SIM_TIERS=300`: so many seeds; `SIM_FIRST=1000`: from that one on. `SIM_SEED=7`: only this one, aloud.
#[test]
fn tiered_storage_keeps_the_promises() {
    let bug = super::planted::chosen_bug();
    let run = |seed, detail| {
        let (test, plan) = ("tiered_storage_keeps_the_promises", Plan::with_tiers(seed));
        attempt(seed, bug, (detail, test), |trace| super::play(&plan, trace))
    };
    if let Some(seed) = number("SIM_SEED") {
        println!("{:?}", Plan::with_tiers(seed));
    }
    let count = number("SIM_TIERS").unwrap_or(SEEDS);
    let Some(total) = explore(count, run) else {
        return;
    };
    assert!(count < SEEDS || total.counts.0.contains_key("objects read"));
    if count >= COVERAGE_SEEDS {
        total.counts.assert_covers(&COVERAGE, count);
    }
}
