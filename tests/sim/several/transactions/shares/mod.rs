//! Share groups under the faults of the transactions' simulation. They consume its topic, and a second one with larger
//! batches and no transactions. Members accept, release, reject and renew, let locks expire, and stay with deposed leaders.
//!
//! # Promises
//!
//! - Every committed record is accepted or in the dead-letter topic. With `latest` that holds from the first record that
//!   the group was delivered.
//! - No leader lets two members hold one record at once.
//! - No record returns after its acceptance or rejection was answered, nor during the pause after its release.
//! - With `read_committed`, no record of an open or aborted transaction is delivered.
//!
//! # Not promised
//!
//! Acquisitions are not stored, as in Kafka. So a new leader frees all locks, and a deposed one may deliver any record
//! until it notices. It cannot store an acknowledgement once its successor has read the state.

mod clients;
pub mod deliveries;
mod member;

use super::client::{Client, Script};
use super::history::History;
use super::{POLL_US, draw_plan, scripts, unsettled};
use crate::random::Random;
use crate::runs::{
    Failure, attempt, blame, catch_all, explore_covering, mutation_of_the_environment, number,
};
use crate::several::HEALED_US_MAX;
use crate::several::fleet::Fleet;
use crate::several::ledger::{Counts, Phase};
use crate::several::plan::Plan;
use crate::shard_moves::run_with_moves;
use crate::trace::{Detail, Trace};
use clients::{LetterReader, QueueProducer, ShareSetup};
use deliveries::{Deliveries, Group};
use member::Member;
use millstream::internal::Bug;
use std::cell::RefCell;
use std::rc::Rc;

const SEEDS: u64 = 3;
const COVERAGE_SEEDS: u64 = 20;
const BUG_SEEDS: u64 = 300;
/// The first ones need no fault, and only those are planted by default.
const BUGS: [Bug; 8] = [
    Bug::ShareDoubleAcquire,
    Bug::ShareAbortedDelivered,
    Bug::ShareAckBeforeWrite,
    Bug::ShareArchiveBeforeDeadLetter,
    Bug::ShareStartNotStored,
    Bug::SharePauseForgotten,
    Bug::ShareSnapshotPruned,
    Bug::ShareLeaderNotFenced,
];
const QUICK_BUGS: usize = 2;

/// What a run of [`COVERAGE_SEEDS`] must have seen.
const COVERAGE: [&str; 8] = [
    "acknowledgements refused",
    "dead letters",
    "kills",
    "records accepted",
    "records redelivered",
    "records rejected",
    "records released",
    "records renewed",
];

/// The topic without transactions.
pub const QUEUE: &str = "queue";
const QUEUE_PARTITIONS: i32 = 2;
/// The dead-letter topic of all groups. It has one partition.
const DEAD_LETTERS: &str = "dlq.all";

/// The deliveries, as all clients share them.
pub type Shared = Rc<RefCell<Deliveries>>;

/// Gives the brokers short locks, and share coordinators that write snapshots and prune their logs within a run.
pub fn enable_shares(plan: &mut Plan, random: &mut Random) {
    // A batch of dead letters may be as large as its topic allows.
    plan.settings.retain(|(name, _)| {
        !["queued.max.request.bytes", "socket.request.max.bytes"].contains(name)
    });
    let settings = [
        ("group.share.min.record.lock.duration.ms", 1_000),
        ("share.coordinator.state.topic.num.partitions", 2),
        (
            "share.coordinator.state.topic.replication.factor",
            plan.replicas as u64,
        ),
        ("share.coordinator.state.topic.min.isr", plan.min_in_sync),
        (
            "share.coordinator.write.timeout.ms",
            random.between(500, 5_000),
        ),
        (
            "share.coordinator.snapshot.update.records.per.snapshot",
            *random.pick(&[0, 3, 20, 500]),
        ),
        (
            "share.coordinator.cold.partition.snapshot.interval.ms",
            random.between(500, 5_000),
        ),
        (
            "share.coordinator.state.topic.prune.interval.ms",
            random.between(200, 2_000),
        ),
    ];
    plan.settings
        .extend(settings.map(|(name, value)| (name, value.to_string())));
}

/// The setup, the members of all groups, the producer of the queue and the reader of dead letters.
pub fn share_scripts(plan: &Plan, shared: &Shared, random: &mut Random) -> Vec<Box<dyn Script>> {
    let mut scripts: Vec<Box<dyn Script>> = vec![
        Box::new(ShareSetup::new(plan, shared.clone(), random)),
        Box::new(QueueProducer::new(shared.clone())),
        Box::new(LetterReader::new(shared.clone())),
    ];
    for group in 0..shared.borrow().groups.len() {
        for number in 0..random.between(2, 3) {
            scripts.push(Box::new(Member::new(group, number, shared.clone())));
        }
    }
    scripts
}

fn draw_group(number: usize, plan: &Plan, random: &mut Random) -> Group {
    // A later group starts just before a fault, which may hit its first deliveries.
    let fault_us = random.pick(&plan.faults).0;
    Group {
        name: format!("share-{number}"),
        start_us: match number {
            0 => 0,
            _ => fault_us.saturating_sub(random.between(500_000, 1_500_000)),
        },
        idle_percent: 0,
        is_earliest: number == 0 && random.percent(80),
        is_read_committed: random.percent(75),
        copies_dead_letters: random.one_in(2),
        lock_ms: random.between(1_000, 3_000),
        delivery_limit: random.between(2, 5),
        backoff_ms: *random.pick(&[0, 200, 2_000]),
    }
}

fn play(seed: u64, trace: &Rc<RefCell<Trace>>) -> Counts {
    let random = &mut Random::new(seed).fork("shares");
    let mut plan = draw_plan(seed, random);
    enable_shares(&mut plan, random);
    let mut fleet = Fleet::start(&plan, trace);
    let mut groups: Vec<Group> = (0..2)
        .map(|number| draw_group(number, &plan, random))
        .collect();
    fleet.world.note(format_args!("{plan:?} {groups:?}"));
    for group in &mut groups {
        group.start_us += fleet.world.now_us();
    }
    let ledger = fleet.audit.ledger.clone();
    let history = Rc::new(RefCell::new(History::default()));
    let shared = Rc::new(RefCell::new(Deliveries::new(groups)));
    let mut scripts = scripts(&plan, random, &mut history.borrow_mut());
    scripts.extend(share_scripts(&plan, &shared, random));
    for script in scripts {
        let client = Client::new(script, &plan, ledger.clone(), history.clone());
        fleet
            .world
            .add_actor(Box::new(client), fleet.world.now_us());
    }
    fleet.run_for(plan.duration_us);
    fleet.heal();
    ledger.borrow_mut().phase = Phase::Finishing;
    let until_us = fleet.world.now_us() + 2 * HEALED_US_MAX;
    while let Some(unsettled) =
        unsettled(&mut fleet, &history).or_else(|| shared.borrow().unsettled(&history.borrow()))
    {
        assert!(fleet.world.now_us() < until_us, "not settled: {unsettled}");
        fleet.run_for(POLL_US);
    }
    ledger.take().counts
}

fn run(seed: u64, bug: Option<Bug>, detail: Detail) -> Result<Counts, Box<Failure>> {
    let test = "share_groups_lose_nothing";
    attempt(seed, bug, (detail, test), |trace| play(seed, trace))
}

/// `SIM_SHARES=2000` runs so many seeds, from `SIM_FIRST` on. `SIM_SEED=7` prints the trace of one.
#[test]
fn share_groups_lose_nothing() {
    let bug = mutation_of_the_environment(&BUGS);
    let count = number("SIM_SHARES").unwrap_or(SEEDS);
    explore_covering(count, COVERAGE_SEEDS, &COVERAGE, |seed, detail| {
        run(seed, bug, detail)
    });
}

/// The share partitions and all three coordinators move between shards. Replay a seed with `SIM_SHARD_MOVES=1`.
#[test]
fn share_groups_and_transactions_lose_nothing_while_their_partitions_move() {
    let count = number("SIM_SHARES").unwrap_or(SEEDS);
    run_with_moves(count, |seed, detail| run(seed, None, detail).map(drop));
}

/// With `SIM_SHARES` beyond the default it plants all of them.
#[test]
fn each_planted_bug_of_share_groups_is_caught() {
    let is_thorough = number("SIM_SHARES").is_some_and(|count| count > SEEDS);
    let count = if is_thorough { BUGS.len() } else { QUICK_BUGS };
    catch_all(
        &BUGS.map(|bug| (bug, BUG_SEEDS))[..count],
        |seed, planted, detail| blame(planted, "", |bug| run(seed, bug, detail)),
    );
}
