//! Partitions move between shards and the number of active shards changes at random times, in the runs of `runs.rs`, `journal.rs` and `several`, whose rules hold
//! unchanged. A single broker may give its clients an error only while its disk fails. Every broker asserts that no
//! request reaches a shard that its partition has left.
//!
//! `SIM_MOVES` sets the number of seeds for one broker, and `SIM_FIRST` the first. `SIM_SHARD_MOVES=1` adds moves to every
//! other test of whole brokers, and to the replay of a seed.

use crate::broker::boot;
use crate::random::Random;
use crate::runs::{FAILURES_MAX, Failure, attempt, catch_all, collect_failures, number, report};
use crate::scenario::{Plan, play};
use crate::several;
use crate::trace::Detail;
use millstream::internal::{Bug, Command, Round};
use std::cell::{Cell, RefCell};

const SEEDS: u64 = 32;
/// The shortest and the longest time between two attempts, in microseconds.
const PAUSE_US: (u64, u64) = (500, 400_000);

thread_local! {
    static IS_ENABLED: Cell<bool> = const { Cell::new(false) };
    /// The run's source of moves, and when the next one is due.
    static SCHEDULE: RefCell<Option<(Random, u64)>> = const { RefCell::new(None) };
    static MOVES: Cell<u64> = const { Cell::new(0) };
}

fn is_enabled() -> bool {
    IS_ENABLED.get() || number("SIM_SHARD_MOVES").is_some()
}

/// A round takes no time, so no load ever activates a shard. Runs without moves keep all of them active, and so do a
/// quarter of the others unless `SIM_SHARD_MOVES` is set.
pub fn setting(seed: u64) -> (&'static str, &'static str) {
    let is_fixed = number("SIM_SHARD_MOVES").is_none()
        && (!IS_ENABLED.get() || Random::new(seed).fork("active shards").one_in(4));
    (
        "millstream.shard.active.min",
        if is_fixed { "1024" } else { "1" },
    )
}

/// A run begins on this thread.
pub fn reset(seed: u64) {
    SCHEDULE.set(is_enabled().then(|| (Random::new(seed).fork("shard moves"), 0)));
    MOVES.set(0);
}

/// A move that is due. It goes to whichever shard runs next, so busy shards get the most.
pub fn next_command(now_us: u64) -> Option<Command> {
    SCHEDULE.with_borrow_mut(|schedule| {
        let (random, due_us) = schedule.as_mut().filter(|(_, due_us)| *due_us <= now_us)?;
        *due_us = now_us + random.magnitude(PAUSE_US.0, PAUSE_US.1);
        Some(match random.one_in(3) {
            true => Command::activate_shards(*random.pick(&[1, 1, 2, 4, 16])),
            false => Command::move_partition(random.next()),
        })
    })
}

pub fn count(moves: u64) {
    MOVES.set(MOVES.get() + moves);
}

/// Returns how many partitions have moved.
pub fn with_moves(run: impl FnOnce() -> Result<(), Box<Failure>>) -> Result<u64, Box<Failure>> {
    IS_ENABLED.set(true);
    let result = run();
    IS_ENABLED.set(false);
    SCHEDULE.set(None);
    result.map(|()| MOVES.get())
}

/// The plan of a seed, with at least two shards.
fn plan(seed: u64) -> Plan {
    let mut plan = Plan::draw(seed);
    plan.shards = plan.shards.max(2);
    plan
}

fn run_plan(plan: &Plan, bug: Option<Bug>, detail: Detail) -> Result<u64, Box<Failure>> {
    with_moves(|| {
        attempt(plan.seed, bug, (detail, "shard_moves::"), |trace| {
            play::<Round>(plan, boot(plan), trace);
        })
    })
}

/// Runs a share of the seeds.
fn run_seeds(one_in: u64, run: impl Fn(u64, Detail) -> Result<u64, Box<Failure>> + Sync) {
    count_moves(number("SIM_MOVES").unwrap_or(SEEDS) / one_in, run);
}

/// Runs so many seeds of another test with moves.
pub fn run_with_moves(seeds: u64, run: impl Fn(u64, Detail) -> Result<(), Box<Failure>> + Sync) {
    count_moves(seeds, |seed, detail| with_moves(|| run(seed, detail)));
}

/// Runs so many seeds, or `SIM_SEED` aloud.
fn count_moves(seeds: u64, run: impl Fn(u64, Detail) -> Result<u64, Box<Failure>> + Sync) {
    if let Some(seed) = number("SIM_SEED") {
        let moves = run(seed, Detail::Aloud)
            .unwrap_or_else(|failure| panic!("seed {seed}: {}", failure.said));
        return println!("{moves} moves");
    }
    let first = number("SIM_FIRST").unwrap_or(0);
    let mut moves = 0;
    let play = |index| run(first + index, Detail::Count);
    let failures = collect_failures(seeds, FAILURES_MAX, play, |more| moves += more);
    println!("{moves} moves in {seeds} seeds");
    report(&failures, |seed| run(seed, Detail::Text));
    assert!(moves >= 5 * seeds, "hardly any partition has moved");
}

#[test]
fn clients_of_one_broker_notice_no_move() {
    run_seeds(1, |seed, detail| run_plan(&plan(seed), None, detail));
}

#[test]
fn durable_partitions_that_move_keep_their_records_through_power_failures() {
    run_seeds(4, |seed, detail| {
        run_plan(&plan(seed).with_durable_topics(), None, detail)
    });
}

#[test]
fn a_cluster_keeps_its_promises_while_leaders_and_followers_move() {
    run_seeds(8, |seed, detail| {
        with_moves(|| several::run_seed(seed, detail))
    });
}

#[test]
fn planted_bugs_of_moves_are_caught() {
    let bugs = [
        (Bug::ShardMoveUnfenced, 200),
        (Bug::HeldRequestsReversed, 200),
        (Bug::StreamedRecordsSkipped, 200),
    ];
    catch_all(&bugs, |seed, bug, detail| {
        run_plan(&plan(seed), bug, detail)
    });
}

#[test]
fn a_move_without_a_checkpoint_of_the_journal_loses_records() {
    catch_all(
        &[(Bug::ShardMoveSkipsCheckpoint, 400)],
        |seed, bug, detail| {
            let mut plan = plan(seed).with_durable_topics();
            plan.settings
                .retain(|(name, _)| name != "millstream.journal.bytes");
            plan.settings
                .push(("millstream.journal.bytes".into(), (16 << 10).to_string()));
            run_plan(&plan, bug, detail)
        },
    );
}
