//! Metadata quorums of three and five whole nodes, with or without brokers. Clients change the metadata at any node
//! and an observer fetches its log, while machines fail and the operator makes mistakes. Then all is repaired, and at
//! last all voters are shut down under load.
//!
//! # Invariants
//!
//! - An acknowledged change is committed, and stays so (`ledger.rs`).
//! - Every state that a voter applies or serves belongs to one history, whose epochs only grow.
//! - An epoch has one leader, and a cluster one quorum (`audit.rs`).
//! - The votes for a leader, and every committed entry, are durable on a majority at that instant.
//! - No process panics. One stops by itself only after a disk error, or if its broker has met another cluster.
//! - Within [`HEALED_US_MAX`] of the repair every controller votes and has caught up, and clients are served.
//! - After a clean shutdown of all voters, every log that Apache Kafka could elect has all that was committed
//!   (`takeover.rs`).
//!
//! # The fault model
//!
//! **Machines** are killed, paused, shut down and cut off as `main.rs` describes, any number at once. A disk may be
//! slow, full, or fail a write or a sync. Many faults wait for a vote, an election, a commit or a change of the voters,
//! and follow it within milliseconds.
//!
//! **The operator** erases a voter's disk, its metadata directory or only its journal, also during the founding and
//! while other voters are down; restores a voter from a backup; starts a second process with a voter's id, beside it or
//! while it is cut off; runs another cluster at a voter's address; adds and removes voters; and grows a single
//! controller to a quorum.
//!
//! # What Raft cannot survive
//!
//! The operator of the simulation avoids these combinations (`mistakes.rs`):
//!
//! 1. Half of the voters or more have lost their journals. A loss counts until the replacement is a voter in all other
//!    journals. The quorum then stays unavailable until `cluster recover`. Removing or replacing a voter lowers the
//!    tolerance for a moment, so those seeds lose no disk.
//! 2. A restored voter keeps its identity and has forgotten votes and acknowledgements. That is safe only if a majority
//!    without it has committed all that it had, and the voters have not changed since the backup. Otherwise the
//!    log may fork, and a voter that has the lost commits has to stop and keep them (`forks.rs`).
//! 3. Two processes have the same `node.id` before the quorum is founded: each may found one.
//!
//! # Not modelled
//!
//! TLS and SASL, formatted directories, and how unformatted nodes agree on a cluster id, which precedes their start.

mod audit;
mod connections;
mod fleet;
mod forks;
mod incidents;
mod journal;
mod ledger;
mod mistakes;
mod nodes;
mod observer;
mod operator;
mod plan;
mod play;
mod takeover;
mod writer;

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

/// Virtual time within which the quorum is complete and serves after the last fault.
const HEALED_US_MAX: u64 = 45_000_000;

const SEEDS: u64 = 30;
/// Seeds of its theme within which a planted bug must be caught. The search ends at the first.
const MUTATION_SEEDS: u64 = 500;

/// Planted bugs, each with the theme whose seeds are searched and the harm that it has to do.
const MUTATIONS: &[(Mutation, Theme, &str)] = &[
    (Mutation::VoteNotSynced, Theme::Elections, "two leaders"),
    (
        Mutation::AppendAcknowledgedBeforeSync,
        Theme::Commits,
        "history",
    ),
    (Mutation::EmptyVoterVotes, Theme::LostDisks, "history"),
    (
        Mutation::QuorumFoundedByMajority,
        Theme::Founding,
        "second quorum",
    ),
    (
        Mutation::ResponseBeforeCommit,
        Theme::Machines,
        "acknowledged",
    ),
    (
        Mutation::DeposedControllerResponds,
        Theme::Machines,
        "acknowledged",
    ),
];

/// What a run of [`COVERAGE_SEEDS`] clusters must have seen.
const COVERAGE: &[&str] = &[
    "acknowledged changes",
    "added voters",
    "crashes in a write",
    "duplicate processes",
    "elections",
    "erased disks",
    "erased journals",
    "erased metadata directories",
    "fetched batches",
    "fetched snapshots",
    "full disks",
    "growths",
    "other clusters",
    "power failures",
    "producer id blocks",
    "readmitted voters",
    "removed voters",
    "restored disks",
    "takeovers",
    "topic changes",
];
const COVERAGE_SEEDS: u64 = 100;

/// The bug that `SIM_MUTATION` names.
fn chosen_mutation() -> Option<Mutation> {
    let known: Vec<_> = MUTATIONS.iter().map(|(mutation, ..)| *mutation).collect();
    mutation_of_the_environment(&known)
}

fn run(plan: &Plan, mutation: Option<Mutation>, detail: Detail) -> Result<Summary, Box<Failure>> {
    let test = "voters::a_quorum_keeps_its_promises";
    attempt(
        plan.seed,
        mutation.map(Bug::Released),
        (detail, test),
        |trace| play(plan, trace),
    )
}

/// `SIM_VOTERS=300`: so many seeds; `SIM_FIRST=1000`: from that one on. `SIM_SEED=7`: only this one, aloud.
#[test]
fn a_quorum_keeps_its_promises() {
    let mutation = chosen_mutation();
    let run = |seed, detail| run(&Plan::draw(seed), mutation, detail);
    if let Some(seed) = number("SIM_SEED") {
        println!("{:?}", Plan::draw(seed));
        let nodes_log = tracing_subscriber::fmt().without_time().with_ansi(false);
        let _guard = nodes_log.with_writer(std::io::stderr).set_default();
        match run(seed, Detail::Aloud) {
            Ok(summary) => println!("{summary:?}"),
            Err(failure) => panic!("{failure}"),
        }
        return;
    }
    let count = number("SIM_VOTERS").unwrap_or(SEEDS);
    let first = number("SIM_FIRST").unwrap_or(0);
    let results = Mutex::new((Summary::default(), Vec::new()));
    let started = Instant::now();
    on_all_cores(
        count,
        |index| run(first + index, Detail::Count),
        |result| {
            let (total, failures) = &mut *results.lock().expect("nobody panics with it");
            match result {
                Ok(summary) => total.add(&summary),
                Err(failure) => {
                    println!("seed {}: {}", failure.seed, failure.said);
                    failures.push(failure);
                }
            }
            true
        },
    );
    let (total, failures) = results.into_inner().expect("all threads ended");
    println!("quorums {first}..{}: {total:?}", first + count);
    println!("{:.0?} per quorum", started.elapsed() / count.max(1) as u32);
    report(&failures, |seed| run(seed, Detail::Text));
    for kind in COVERAGE {
        assert!(
            count < COVERAGE_SEEDS || total.counts.contains_key(kind),
            "no {kind} in {count} quorums"
        );
    }
}

/// Without the audit of the journals, which would report a missing sync before it does any harm.
#[test]
fn each_planted_bug_of_the_quorum_does_harm() {
    for &(mutation, theme, harm) in MUTATIONS {
        if chosen_mutation().is_some_and(|chosen| chosen != mutation) {
            continue;
        }
        catch_all(&[(mutation, MUTATION_SEEDS)], |index, planted, detail| {
            let plan = Plan {
                audits_journals: false,
                ..Plan::draw(theme.seed(index))
            };
            match run(&plan, planted, detail) {
                // A seed that fails without the bug proves nothing.
                Err(failure) if failure.said.contains(harm) && run(&plan, None, detail).is_ok() => {
                    Err(failure)
                }
                _ => Ok(()),
            }
        });
    }
}

#[test]
fn the_audit_of_the_journals_finds_a_missing_sync() {
    let mutations = [
        (Mutation::VoteNotSynced, 10),
        (Mutation::AppendAcknowledgedBeforeSync, 10),
    ];
    catch_all(&mutations, |seed, planted, detail| {
        match run(&Plan::draw(seed), planted, detail) {
            Err(failure) if failure.said.contains("not durable") => Err(failure),
            _ => Ok(()),
        }
    });
}

#[test]
fn a_quorum_repeats_itself_with_its_seed() {
    let hash = || match run(&Plan::draw(Theme::Elections.seed(0)), None, Detail::Text) {
        Ok(summary) => summary.hash,
        Err(failure) => panic!("{failure}"),
    };
    assert_eq!(hash(), hash());
}
