//! Transactions on one node and on clusters, while machines are killed, stopped, paused and cut off. Producers of both
//! protocols commit, abort, stall past their timeout, crash and fence each other. Their requests are repeated and
//! delayed on other connections.
//!
//! # Promises
//!
//! - A `read_committed` consumer gets every record of a committed transaction once, and no other record.
//! - It gets them only when the transaction's marker is below the high watermark.
//! - Any replica gives it the same records later, after recovery and compaction too.
//! - Only committed offsets are visible, and a stable fetch returns the latest acknowledged one.
//! - After the faults every producer can commit, and no transaction or offset stays open.
//!
//! # Not modelled
//!
//! The power fails only where every append is flushed: otherwise logs lose their ends independently, as in Kafka.
//! The old protocol cannot tell a late request from one of the next transaction (KAFKA-17754), so its producers bump
//! their epoch after a transaction that may have a request in flight.

pub mod client;
pub mod history;
mod producer;
mod readers;
mod request;
mod setup;
pub mod shares;

use super::faults::{self, Fault, Symptom};
use super::fleet::Fleet;
use super::ledger::{Counts, Phase};
use super::plan::{Plan, Theme};
use super::{HEALED_US_MAX, TOPIC};
use crate::disk::Crash;
use crate::random::Random;
use crate::runs::{
    Failure, attempt, blame, catch_all, explore, explore_covering, mutation_of_the_environment,
    number,
};
use crate::trace::{Detail, Trace};
use client::{Client, Script};
use history::History;
use millstream::internal::Bug;
use millstream::mutation::Mutation;
use millstream::types::Keeper;
use producer::{Producer, Replayer};
use readers::{OffsetReader, RecordReader};
use setup::Setup;
use std::cell::RefCell;
use std::rc::Rc;

const SEEDS: u64 = 4;
const COVERAGE_SEEDS: u64 = 20;
const MUTATION_SEEDS: u64 = 300;
const TIERED_SEEDS: u64 = 2;
/// A seed that has caught that bug. Beginning there only saves time.
const ABORT_MISSED_SEED: u64 = 1;
const MUTATIONS: [Mutation; 4] = [
    Mutation::StableBeforeMarkerCommitted,
    Mutation::MarkerLostAtCrash,
    Mutation::EpochNotBumped,
    Mutation::OffsetsVisibleEarly,
];

/// What a run of [`COVERAGE_SEEDS`] must have seen.
const COVERAGE: [&str; 10] = [
    "aborted batches skipped",
    "aborts",
    "commits",
    "compacted ranges skipped",
    "fenced producers",
    "kills",
    "late requests rejected",
    "records read",
    "records read again",
    "unstable offsets",
];

/// Partitions of each internal topic.
const COORDINATORS: i32 = 2;
const POLL_US: u64 = 100_000;

/// A cluster's plan, reduced to the faults that lose no committed record.
pub fn draw_plan(seed: u64, random: &mut Random) -> Plan {
    let mut plan = Plan::draw(Theme::Machines.seed(seed));
    plan.themes = vec![Theme::Machines];
    plan.duplicated = None;
    plan.owned_topics.clear();
    plan.machines.truncate(plan.brokers.end);
    // A transaction takes a dozen round trips between brokers.
    plan.detours.values_mut().for_each(|us| *us /= 8);
    plan.faults = faults::draw(&plan, random);
    // Transactions time out by the calendar, and a failed sync loses what was flushed.
    plan.faults.retain(|(.., fault)| {
        !matches!(
            fault,
            Fault::WrongClock(..) | Fault::Disk(_, Symptom::SyncError, _)
        )
    });
    if random.one_in(4) {
        plan.machines.truncate(1);
        (plan.voters, plan.starts_us) = (0, vec![0]);
        (plan.brokers, plan.replicas, plan.min_in_sync) = (0..1, 1, 1);
        plan.duration_us /= 2;
        plan.faults.clear();
    }
    for _ in 0..random.between(1, 6) {
        let machine = random.below(plan.machines.len() as u64) as usize;
        let down_us = random.magnitude(10_000, 500_000);
        let fault = if random.one_in(3) {
            Fault::Stop(down_us)
        } else {
            Fault::Crash(Crash::PowerLoss, down_us)
        };
        plan.faults
            .push((random.between(4_000_000, plan.duration_us), machine, fault));
    }
    if random.one_in(5) {
        plan.settings
            .push(("log.flush.interval.messages", "1".into()));
    } else {
        for (.., fault) in &mut plan.faults {
            if let Fault::Crash(how, _) = fault {
                *how = Crash::Kill;
            }
        }
    }
    // The controller would otherwise add replicas to the coordinators' topics.
    for name in [
        "offsets.topic.replication.factor",
        "transaction.state.log.replication.factor",
    ] {
        plan.settings.push((name, plan.replicas.to_string()));
    }
    plan.settings
        .retain(|(name, _)| *name != "log.cleaner.backoff.ms");
    for name in [
        "log.cleaner.backoff.ms",
        "transaction.abort.timed.out.transaction.cleanup.interval.ms",
    ] {
        plan.settings
            .push((name, random.between(200, 2_000).to_string()));
    }
    plan
}

fn play(seed: u64, is_tiered: bool, trace: &Rc<RefCell<Trace>>) -> Counts {
    let random = &mut Random::new(seed).fork("transactions");
    let mut plan = draw_plan(seed, random);
    if is_tiered {
        plan.enable_tiers(None, random);
    }
    let mut fleet = Fleet::start(&plan, trace);
    fleet.world.note(format_args!("{plan:?}"));
    let ledger = fleet.audit.ledger.clone();
    let history = Rc::new(RefCell::new(History::default()));
    for script in scripts(&plan, random, &mut history.borrow_mut()) {
        let client = Client::new(script, &plan, ledger.clone(), history.clone());
        fleet
            .world
            .add_actor(Box::new(client), fleet.world.now_us());
    }
    fleet.run_for(plan.duration_us);
    fleet.heal();
    ledger.borrow_mut().phase = Phase::Finishing;
    let until_us = fleet.world.now_us() + HEALED_US_MAX;
    while let Some(unsettled) = unsettled(&mut fleet, &history) {
        assert!(fleet.world.now_us() < until_us, "not settled: {unsettled}");
        fleet.run_for(POLL_US);
    }
    ledger.take().counts
}

/// The setup, the producers and the readers of [`TOPIC`].
pub fn scripts(plan: &Plan, random: &mut Random, history: &mut History) -> Vec<Box<dyn Script>> {
    let level = *random.pick(&[0, 1, 2, 2, 2, 2]);
    history.is_compacted = random.one_in(2) && plan.tiering.is_none();
    let mut scripts: Vec<Box<dyn Script>> = vec![
        Box::new(Setup::new(plan, level, history.is_compacted, random)),
        Box::new(Replayer::default()),
        Box::new(Replayer::default()),
    ];
    for worker in 0..random.between(2, 3) as u32 {
        let bumps_epoch = level == 2 && random.percent(70);
        history.unfinished.insert(worker);
        history.stable_offsets.insert(worker, None);
        scripts.push(Box::new(Producer::new(worker, bumps_epoch, false, plan)));
        if random.one_in(3) {
            scripts.push(Box::new(Producer::new(worker, bumps_epoch, true, plan)));
        }
        scripts.push(Box::new(OffsetReader::new(worker)));
    }
    for partition in 0..plan.partitions {
        for is_rereader in [false, true] {
            scripts.push(Box::new(RecordReader::new(partition, is_rereader, plan)));
        }
    }
    scripts
}

/// What keeps the run from ending, in words.
pub fn unsettled(fleet: &mut Fleet<'_>, history: &RefCell<History>) -> Option<String> {
    if !fleet.is_steady() {
        return Some("a process is stopping or down".into());
    }
    if let Some(unequal) = fleet.audit.replicas(&mut fleet.world).unequal() {
        return Some(unequal);
    }
    let history = history.borrow();
    for machine in 0..fleet.world.machines.len() {
        for log in fleet.world.logs(machine) {
            // Only compacted logs report this.
            if let Some(Keeper::OpenTransaction(first)) = log.outlook.kept_by {
                return Some(format!(
                    "a transaction hangs in {}-{} at offset {first} on machine {machine}",
                    log.topic, log.partition
                ));
            }
            let position = history.position(log.partition);
            if *log.topic == *TOPIC && position < log.log_end.0 {
                return Some(format!(
                    "a transaction hangs in {TOPIC}-{} at offset {position}",
                    log.partition
                ));
            }
        }
    }
    history.unsettled()
}

fn run(seed: u64, mutation: Option<Mutation>, detail: Detail) -> Result<Counts, Box<Failure>> {
    attempt(
        seed,
        mutation.map(Bug::Released),
        (detail, "transactions_are_atomic"),
        |trace| play(seed, false, trace),
    )
}

/// `SIM_TRANSACTIONS=5000` runs so many seeds.
#[test]
fn transactions_are_atomic() {
    let mutation = mutation_of_the_environment(&MUTATIONS);
    let count = number("SIM_TRANSACTIONS").unwrap_or(SEEDS);
    explore_covering(count, COVERAGE_SEEDS, &COVERAGE, |seed, detail| {
        run(seed, mutation, detail)
    });
}

#[test]
fn each_planted_bug_of_transactions_is_caught() {
    catch_all(
        &MUTATIONS.map(|mutation| (mutation, MUTATION_SEEDS)),
        |seed, planted, detail| blame(planted, "", |bug| run(seed, bug, detail)),
    );
}

fn run_tiered(seed: u64, bug: Option<Bug>, detail: Detail) -> Result<Counts, Box<Failure>> {
    attempt(
        seed,
        bug,
        (detail, "tiered_transactions_are_isolated"),
        |trace| play(seed, true, trace),
    )
}

/// The same on a tiered topic, whose remote segments the rereaders get. `SIM_TIERS` sets the number of seeds.
#[test]
fn tiered_transactions_are_isolated() {
    let bug = mutation_of_the_environment(&[Bug::RemoteAbortMissed]);
    explore(
        number("SIM_TIERS").unwrap_or(TIERED_SEEDS),
        |seed, detail| run_tiered(seed, bug, detail),
    );
}

#[test]
fn an_abort_that_is_missed_across_remote_segments_is_caught() {
    catch_all(
        &[(Bug::RemoteAbortMissed, MUTATION_SEEDS)],
        |seed, planted, detail| {
            blame(planted, "", |bug| {
                run_tiered(ABORT_MISSED_SEED + seed, bug, detail)
            })
        },
    );
}
