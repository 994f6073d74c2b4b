//! Whole nodes of one cluster, each with disks, a clock and shards of its own, on one network. The first is the
//! controller, with or without a broker. After a time of faults and mistakes all is repaired, and within
//! [`HEALED_US_MAX`] every replica must be in sync and equal to the others. Promises (`promises.rs`) and the
//! controller's decisions (`elections.rs`) are checked all the while.
//!
//! # The fault model
//!
//! **Machines** are killed, paused, shut down and cut off, as `main.rs` describes. Any of them may lose power at any
//! moment, also while others stop or replicas move, and all at once. A single connection to the controller may
//! stall, so that a broker's metadata lags behind the responses to its requests.
//!
//! **The operator** starts any node with empty or restored disks, one or all; starts a second process with a broker's
//! id; runs another cluster at the address of a broker or of the controller; reassigns partitions and cancels that;
//! changes `min.insync.replicas`; disables and enables the ELR feature; asks for unclean elections; deletes records, keys
//! and topics; and sets a request budget that a few producers fill. Wrong metadata is repaired with the real disks or
//! with `cluster recover`.
//!
//! # Legitimate losses
//!
//! A *candidate* is a member of a partition's ISR or ELR. A replica is *damaged* from a power failure, its removal, or
//! the exchange of a disk or of its machine, until it joins the ISR again. A committed record that nobody deleted may
//! be lost only in these elections:
//!
//! 1. An unclean election that the operator asked for or enabled.
//! 2. Every candidate has reported an unclean shutdown, and the last leader is damaged (KIP-966). The record must then be
//!    missing from every replica that is active or in the last known ELR. Without the ELR feature logs are not compared:
//!    the last member of the ISR is the only candidate, and yields to the intact replicas only if its log is gone.
//! 3. The first election after `cluster recover`, if every candidate is damaged.
//!
//! Even then the records in the new leader's log must stay, and so must all that is committed later. Only compacted
//! topics are released from all earlier promises, because a lost record may have displaced one that survives.
//! Consumers of the partition start over, and idempotent producers bump their epoch and may write duplicates.
//!
//! Without such a loss, a producer's next batch is out of sequence only for a broker that itself responds in a
//! superseded leader epoch. A process may fail only if it was replaced or has met the wrong controller.
//!
//! # Not modelled
//!
//! A controller with the wrong metadata is not reached by those who cannot tell it from the real one: clients and, if
//! it was restored, brokers that know nothing newer than its backup. The controller's real disks are not lost for good
//! while they alone know that a topic was created or deleted, or which leader epochs an earlier recovery has issued.

mod audit;
mod brokers;
mod cluster;
mod committer;
mod consumer;
mod elections;
mod faults;
mod fleet;
mod founder;
mod ledger;
mod metadata_log;
mod operator;
mod owner;
mod plan;
mod play;
mod producer;
mod promises;
mod replicas;
mod stored;
mod transactions;

use crate::runs::{
    Failure, attempt, catch_all, mutation_of_the_environment, number, on_all_cores, report,
};
use crate::trace::Detail;
use millstream::internal::Bug;
use millstream::mutation::Mutation;
use plan::{Plan, Theme};
use play::{Summary, play};
use std::sync::Mutex;
use std::time::Instant;
use tracing_subscriber::util::SubscriberInitExt;

/// The topic that is produced to.
const TOPIC: &str = "t";
/// A topic whose records are deleted, and that is deleted itself.
const SCRATCH: &str = "scratch";
/// A compacted topic.
const COMPACTED: &str = "keys";
/// Replicas of a partition at most.
const REPLICAS_MAX: u64 = 3;

/// Virtual time within which all replicas are in sync and equal after the last fault.
const HEALED_US_MAX: u64 = 60_000_000;

const SEEDS: u64 = 30;
/// Seeds of its theme within which a planted bug must be caught. The search ends at the first.
const MUTATION_SEEDS: u64 = 1_000;

/// Planted bugs, each with the theme whose seeds are searched.
const MUTATIONS: &[(Mutation, Theme)] = &[
    (Mutation::CommittedBeforeFollowers, Theme::Machines),
    (Mutation::TruncatedToHighWatermark, Theme::Machines),
    (Mutation::InSyncWithoutEpochs, Theme::Machines),
    (Mutation::OldLeaderAcknowledges, Theme::Machines),
    (Mutation::EligibleTakenBlindly, Theme::Disks),
    (Mutation::FetchedPastDivergence, Theme::Machines),
    (Mutation::SessionNotNotified, Theme::Machines),
    (Mutation::SessionNotInvalidated, Theme::Machines),
    (Mutation::AnyControllerObeyed, Theme::LostMetadata),
    (Mutation::AnyControllerObeyed, Theme::RestoredMetadata),
    (Mutation::FollowersWaitForBudget, Theme::Budget),
    (Mutation::EmptiedLogNamesNoEpoch, Theme::UncleanElections),
    (Mutation::CompactedGapKept, Theme::Compaction),
    (Mutation::TombstoneMissed, Theme::Compaction),
    (Mutation::AdoptedWithoutTopicId, Theme::Topics),
    (Mutation::LostLogElected, Theme::Disks),
    (Mutation::OwnShutdownAssumedClean, Theme::Disks),
    (Mutation::BrokerEpochFromImage, Theme::Duplicates),
    (Mutation::CancelDropsEligibleReplica, Theme::Reassignments),
    (Mutation::ElectedWithoutCandidates, Theme::Reassignments),
    (Mutation::ShrunkBeforeImage, Theme::StaleMetadata),
];

/// Bugs that only one seed in hundreds catches, each with the index of such a seed, at which its search begins.
const RARE: &[(Mutation, u64)] = &[
    (Mutation::CompactedGapKept, 190),
    (Mutation::ShrunkBeforeImage, 204),
];

/// What a run of [`COVERAGE_SEEDS`] clusters must have seen.
const COVERAGE: &[&str] = &[
    "ELR feature changes",
    "acks=all records",
    "bursts",
    "cancelled reassignments",
    "duplicate processes",
    "empty disks",
    "incremental fetches",
    "log directory moves",
    "metadata recoveries",
    "min.insync.replicas changes",
    "offset commits",
    "other clusters",
    "power failures",
    "record deletions",
    "records compacted",
    "records read",
    "requested unclean elections",
    "restored disks",
    "stalled connections",
    "tombstones",
    "topic deletions",
];
const COVERAGE_SEEDS: u64 = 100;

/// The bug that `SIM_MUTATION` names.
fn chosen_mutation() -> Option<Mutation> {
    let known: Vec<_> = MUTATIONS.iter().map(|(mutation, _)| *mutation).collect();
    mutation_of_the_environment(&known)
}

fn run(seed: u64, mutation: Option<Mutation>, detail: Detail) -> Result<Summary, Box<Failure>> {
    let test = "several::a_cluster_keeps_its_promises";
    attempt(seed, mutation.map(Bug::Released), (detail, test), |trace| {
        play(&Plan::draw(seed), trace)
    })
}

/// `SIM_CLUSTERS=300`: so many seeds; `SIM_FIRST=1000`: from that one on. `SIM_SEED=7`: only this one, aloud.
#[test]
fn a_cluster_keeps_its_promises() {
    let mutation = chosen_mutation();
    if let Some(seed) = number("SIM_SEED") {
        println!("{:?}", Plan::draw(seed));
        let brokers_log = tracing_subscriber::fmt().without_time().with_ansi(false);
        let _guard = brokers_log.with_writer(std::io::stderr).set_default();
        match run(seed, mutation, Detail::Aloud) {
            Ok(summary) => println!("{summary:?}"),
            Err(failure) => panic!("{failure}"),
        }
        return;
    }
    let count = number("SIM_CLUSTERS").unwrap_or(SEEDS);
    let first = number("SIM_FIRST").unwrap_or(0);
    let total = Mutex::new(Summary::default());
    let failures = Mutex::new(Vec::new());
    let started = Instant::now();
    on_all_cores(
        count,
        |index| run(first + index, mutation, Detail::Count),
        |result| match result {
            Ok(summary) => {
                total.lock().expect("nobody panics with it").add(&summary);
                true
            }
            Err(failure) => {
                println!("seed {}: {}", failure.seed, failure.said);
                let mut failures = failures.lock().expect("nobody panics with it");
                failures.push(failure);
                true
            }
        },
    );
    let total = total.into_inner().expect("all threads ended");
    println!("clusters {first}..{}: {total:?}", first + count);
    println!(
        "{:.0?} per cluster",
        started.elapsed() / count.max(1) as u32
    );
    let failures = failures.into_inner().expect("all threads ended");
    report(&failures, |seed| run(seed, mutation, Detail::Text));
    for kind in COVERAGE {
        assert!(
            count < COVERAGE_SEEDS || total.counts.0.contains_key(kind),
            "no {kind} in {count} clusters"
        );
    }
}

#[test]
fn each_planted_bug_of_replication_is_caught() {
    for &(mutation, theme) in MUTATIONS {
        if chosen_mutation().is_some_and(|chosen| chosen != mutation) {
            continue;
        }
        let rare = RARE.iter().find(|(rare, _)| *rare == mutation);
        catch_all(&[(mutation, MUTATION_SEEDS)], |index, planted, detail| {
            let seed = theme.seed(rare.map_or(0, |(_, first)| *first) + index);
            match run(seed, planted, detail) {
                // A seed that fails without the bug proves nothing.
                Err(failure) if run(seed, None, detail).is_ok() => Err(failure),
                _ => Ok(()),
            }
        });
    }
}

#[test]
fn an_election_that_does_not_compare_logs_is_caught() {
    catch_all(
        &[(Bug::LogsNotCompared, MUTATION_SEEDS)],
        |index, planted, detail| {
            let (seed, test) = (
                Theme::Disks.seed(index),
                "several::a_cluster_keeps_its_promises",
            );
            match attempt(seed, planted, (detail, test), |trace| {
                play(&Plan::draw(seed), trace)
            }) {
                Err(failure) if run(seed, None, detail).is_ok() => Err(failure),
                _ => Ok(()),
            }
        },
    );
}

#[test]
fn a_cluster_repeats_itself_with_its_seed() {
    for seed in 0..2 {
        let hash = || match run(seed, None, Detail::Text) {
            Ok(summary) => summary.hash,
            Err(failure) => panic!("{failure}"),
        };
        assert_eq!(hash(), hash());
    }
}
