//! Staging. The loads of the simulation are too light to turn it on, so the seeds from [`FIRST_SEED`] on stage every small
//! append, in journals that are small enough to wrap and to fill up.
//!
//! `SIM_STAGED` sets the number of seeds here. `SIM_FIRST=1000000000` runs such seeds in the simulations of clusters, and
//! `SIM_STAGING=1` has every seed of every simulation stage.

use crate::broker::boot;
use crate::journal::run_seeds;
use crate::random::Random;
use crate::runs::{Failure, attempt, catch_all, number};
use crate::scenario::{Plan, play};
use crate::several;
use crate::shard_moves::with_moves;
use crate::trace::Detail;
use millstream::internal::{Bug, Round};
use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

pub const FIRST_SEED: u64 = 1_000_000_000;
const SEEDS: u64 = 48;

thread_local! {
    static APPENDS: Cell<u64> = const { Cell::new(0) };
}

/// What a seed adds to the settings of its brokers.
pub fn settings(seed: u64) -> Vec<(&'static str, &'static str)> {
    if seed < FIRST_SEED && number("SIM_STAGING").is_none() {
        return Vec::new();
    }
    let sizes = ["32768", "32768", "65536", "262144", "4194304"];
    let size = *Random::new(seed).fork("staging").pick(&sizes);
    vec![
        ("millstream.staging.min.writes.per.second", "0"),
        ("millstream.staging.bytes", size),
    ]
}

pub fn count(appends: u64) {
    APPENDS.set(APPENDS.get() + appends);
}

/// Runs so many seeds from [`FIRST_SEED`] on, or `SIM_SEED`, and checks that they stage.
pub fn run_staged(count: u64, run: impl Fn(u64, Detail) -> Result<(), Box<Failure>> + Sync) {
    let appends = AtomicU64::new(0);
    let first = FIRST_SEED + number("SIM_FIRST").unwrap_or(0) % FIRST_SEED;
    run_seeds(count, |seed, detail| {
        let result = match number("SIM_SEED") {
            Some(_) => run(seed, Detail::Aloud),
            None if seed < FIRST_SEED => run(first + seed, detail),
            None => run(seed, detail),
        };
        appends.fetch_add(APPENDS.take(), Relaxed);
        result
    });
    let appends = appends.into_inner();
    println!("{appends} staged appends in {count} seeds");
    assert!(appends >= 20 * count, "hardly anything was staged");
}

fn seed_count() -> u64 {
    number("SIM_STAGED").unwrap_or(SEEDS)
}

/// Partitions move between shards in every other seed.
fn run(seed: u64, bug: Option<Bug>, detail: Detail) -> Result<(), Box<Failure>> {
    let plan = Plan::draw(seed).with_staged_topics();
    let run = || {
        attempt(seed, bug, (detail, "staging::one_broker"), |trace| {
            play::<Round>(&plan, boot(&plan), trace);
        })
    };
    match seed % 2 {
        0 => run(),
        _ => with_moves(run).map(drop),
    }
}

#[test]
fn one_broker_loses_no_staged_record_when_it_is_killed() {
    run_staged(seed_count(), |seed, detail| run(seed, None, detail));
}

#[test]
fn a_cluster_keeps_its_promises_with_staging() {
    run_staged(seed_count() / 8, several::run_seed);
}

#[test]
fn planted_bugs_of_staging_are_caught() {
    let bugs = [
        Bug::OnlyFirstBatchJournaled,
        Bug::StagingRecycledEarly,
        Bug::UnstagedWithoutWrite,
        Bug::SyncSkipsStaged,
    ];
    catch_all(&bugs.map(|bug| (bug, 300)), |seed, bug, detail| {
        run(FIRST_SEED + seed, bug, detail)
    });
}
