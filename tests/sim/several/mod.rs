//! Several whole brokers of one cluster: each with a disk, a clock and shards of its own, on one network. The first is
//! the controller, too; the others register with it, follow its metadata log and replicate as in the product.
//!
//! First links are cut, wholly and one way, and slow; brokers are killed, lose their power, are stopped for longer than
//! their session and stop in order. At most one of them has lost its power, and only while another replica in sync has
//! all that it had: otherwise what was committed may be gone. Then all is healed, and within [`HEALED_US_MAX`] every replica must
//! be in sync and equal to the others, and hold what was promised (`ledger.rs`). In some clusters replicas are moved
//! and topics deleted all the while (`operator.rs`).

mod brokers;
mod cluster;
mod committer;
mod consumer;
mod founder;
mod ledger;
mod operator;
mod plan;
mod play;
mod producer;
mod replicas;

use crate::runs::{
    Failure, attempt, catch_all, mutation_of_the_environment, number, on_all_cores, report,
};
use crate::trace::Detail;
use millstream::mutation::Mutation;
use plan::Plan;
use play::{Summary, play};
use std::sync::Mutex;

/// The topic that is produced to.
const TOPIC: &str = "t";
/// Replicas of a partition at most.
const REPLICAS_MAX: u64 = 3;

/// Virtual time within which all replicas are in sync and equal after the last fault.
const HEALED_US_MAX: u64 = 60_000_000;

const SEEDS: u64 = 20;

/// Seeds that have found something, run every time.
const KEPT: [u64; 4] = [
    // After a cut a follower was not told the high watermark again.
    96, // A torn checkpoint of epochs was believed.
    542,
    // A follower's timer stayed due while it asked where its leader's log begins.
    20811, // After a loss of power a follower had its records, and no leader epochs.
    20858,
];

/// Planted bugs, each with the seeds within which it must be caught.
const MUTATIONS: [(Mutation, u64); 6] = [
    (Mutation::CommittedBeforeFollowers, 100),
    (Mutation::TruncatedToHighWatermark, 100),
    (Mutation::InSyncWithoutEpochs, 100),
    (Mutation::OldLeaderAcknowledges, 100),
    (Mutation::EligibleTakenBlindly, 100),
    (Mutation::FetchedPastDivergence, 100),
];

fn run(seed: u64, mutation: Option<Mutation>, detail: Detail) -> Result<Summary, Box<Failure>> {
    let test = "several::a_cluster_keeps_its_promises";
    attempt(seed, mutation, (detail, test), |trace| {
        play(&Plan::draw(seed), trace)
    })
}

/// `SIM_CLUSTERS=300`: so many seeds; `SIM_FIRST=1000`: from that one on. `SIM_SEED=7`: only this one, aloud.
#[test]
fn a_cluster_keeps_its_promises() {
    let mutation = mutation_of_the_environment(&MUTATIONS.map(|(mutation, _)| mutation));
    if let Some(seed) = number("SIM_SEED") {
        println!("{:#?}", Plan::draw(seed));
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
    let seeds: Vec<u64> = KEPT.into_iter().chain(first..first + count).collect();
    on_all_cores(
        seeds.len() as u64,
        |at| run(seeds[at as usize], mutation, Detail::Count),
        |result| match result {
            Ok(summary) => {
                total.lock().expect("nobody panics with it").add(&summary);
                true
            }
            Err(failure) => {
                println!("seed {}: {}", failure.seed, failure.said);
                let mut failures = failures.lock().expect("nobody panics with it");
                failures.push(failure);
                failures.len() < 20
            }
        },
    );
    let total = total.into_inner().expect("all threads ended");
    println!("clusters {first}..{}: {total:?}", first + count);
    let failures = failures.into_inner().expect("all threads ended");
    report(&failures, |seed| run(seed, mutation, Detail::Text));
    let counts = total.counts;
    let is_tested = counts.committed > 0
        && counts.read > 0
        && counts.group_commits > 0
        && counts.moves > 0
        && counts.trims > 0;
    assert!(is_tested || count < SEEDS, "nothing was tested");
}

#[test]
fn each_planted_bug_of_replication_is_caught() {
    catch_all(&MUTATIONS, run);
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
