//! Seeds: what is run, how many of them, and what a failing one says.
//!
//! - `SIM_SEEDS=1000`: how many seeds the broker must pass, from 0 on (20 if unset).
//! - `SIM_FRESH=100`: so many more, never seen before (none if unset).
//! - `SIM_SEED=7`: only this one, with everything that happens printed.
//! - `SIM_MUTATION=LostWakeUp`: with that bug planted.

use crate::broker::boot;
use crate::scenario::{Plan, Summary, play};
use crate::several::ledger::Counts;
use crate::trace::{Detail, Trace};
use crate::weather::Concurrency;
use crate::{Quiet, last_panic};
use millstream::internal::{Bug, Round, limit_turns};
use millstream::mutation::Mutation;
use std::cell::RefCell;
use std::fmt::Debug;
use std::hash::{BuildHasher, Hasher};
use std::ops::AddAssign;
use std::rc::Rc;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use tracing_subscriber::util::SubscriberInitExt;

const SEEDS: u64 = 20;
/// Seeds within which each planted bug must be caught. The search ends at the first; some bugs show in one of 100.
const MUTATION_SEEDS: u64 = 1_000;

/// Failures after which a search of many seeds gives up.
pub const FAILURES_MAX: usize = 20;

/// Seeds that have found something, run every time.
const KEPT: [u64; 2] = [
    // A stop while groups were being loaded: a read was begun on a log that was closed.
    130183029,
    // A record lost with the power and sent again came to the offset where it had been.
    502303692,
];

const MUTATIONS: [Bug; 15] = [
    Bug::Released(Mutation::ShortWriteNotResumed),
    Bug::Released(Mutation::AcknowledgedBeforeWritten),
    Bug::Released(Mutation::HighWatermarkEarly),
    Bug::Released(Mutation::WrongOffsetPatched),
    Bug::Released(Mutation::FlushNotAwaited),
    Bug::Released(Mutation::LostWakeUp),
    Bug::Released(Mutation::SessionNotNotified),
    Bug::Released(Mutation::SessionWakeUpLost),
    Bug::Released(Mutation::RepliesSwapped),
    Bug::Released(Mutation::StaleIndex),
    Bug::Released(Mutation::CommittedBeforeWritten),
    Bug::Released(Mutation::NewestCompactedAway),
    Bug::Released(Mutation::LossUnderstated),
    Bug::BatchReversed,
    Bug::TrimmedToStaleLength,
];

/// How a run failed.
pub struct Failure {
    /// The seed.
    pub seed: u64,
    /// Which promise was broken.
    pub said: String,
    tail: String,
    /// The test that replays it.
    test: &'static str,
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let variables = ["SIM_KINDS", "SIM_MUTATION"]
            .map(|name| std::env::var(name).map_or(String::new(), |it| format!("{name}={it} ")))
            .concat();
        write!(
            f,
            "{}\nseed {}: {}\nreplay: {variables}SIM_SEED={} cargo sim {} -- --nocapture",
            self.tail, self.seed, self.said, self.seed, self.test
        )
    }
}

/// Runs one seed with that bug planted.
fn run(seed: u64, bug: Option<Bug>, detail: Detail) -> Result<Summary, Box<Failure>> {
    run_plan(&Plan::draw(seed), bug, detail)
}

fn run_plan(plan: &Plan, bug: Option<Bug>, detail: Detail) -> Result<Summary, Box<Failure>> {
    let test = "runs::the_broker_keeps_its_promises";
    attempt(plan.seed, bug, (detail, test), |trace| {
        play::<Round>(plan, boot(plan), trace)
    })
}

/// Plays the run of a seed with that bug planted. `test` replays it.
pub fn attempt<T>(
    seed: u64,
    bug: Option<Bug>,
    (detail, test): (Detail, &'static str),
    play: impl FnOnce(&Rc<RefCell<Trace>>) -> T,
) -> Result<T, Box<Failure>> {
    let trace = Rc::new(RefCell::new(Trace::new(detail)));
    let quiet = Quiet::new();
    Bug::plant(bug);
    crate::shard_moves::reset(seed);
    limit_turns(if seed % 2 == 1 { 3 } else { usize::MAX });
    let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| play(&trace)));
    Bug::plant(None);
    limit_turns(usize::MAX);
    drop(quiet);
    result.map_err(|_| {
        let tail = trace.try_borrow().map(|trace| trace.tail());
        Box::new(Failure {
            seed,
            said: last_panic(),
            tail: tail.unwrap_or_default(),
            test,
        })
    })
}

/// A number of the environment.
pub fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name}={text}")))
}

/// The bug that the environment plants, one of these.
pub fn mutation_of_the_environment<B: Copy + Debug>(known: &[B]) -> Option<B> {
    let name = std::env::var("SIM_MUTATION").ok()?;
    let spellings = [format!("Released({name})"), name.clone()];
    let found = known
        .iter()
        .find(|it| spellings.contains(&format!("{it:?}")));
    Some(*found.unwrap_or_else(|| panic!("SIM_MUTATION={name}")))
}

/// Does `count` runs on as many threads as there are cores; calls `ended` for each. Stops early when that says so.
pub fn on_all_cores<T>(
    count: u64,
    run: impl Fn(u64) -> T + Sync,
    ended: impl Fn(T) -> bool + Sync,
) {
    let next = AtomicU64::new(0);
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get());
    std::thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(|| {
                loop {
                    let at = next.fetch_add(1, Ordering::Relaxed);
                    if at >= count {
                        return;
                    }
                    if !ended(run(at)) {
                        next.store(count, Ordering::Relaxed);
                    }
                }
            });
        }
    });
}

/// Does `count` runs on all cores, or fewer once `failures_max` have failed. Hands the result of each run that passes to
/// `passed`, and prints and returns the failures.
pub fn collect_failures<T>(
    count: u64,
    failures_max: usize,
    run: impl Fn(u64) -> Result<T, Box<Failure>> + Sync,
    passed: impl FnMut(T) + Send,
) -> Vec<Failure> {
    let results = Mutex::new((passed, Vec::new()));
    on_all_cores(count, run, |result| {
        let (passed, failures) = &mut *results.lock().expect("nobody panics with it");
        match result {
            Ok(outcome) => passed(outcome),
            Err(failure) => {
                println!("seed {}: {}", failure.seed, failure.said);
                failures.push(*failure);
            }
        }
        failures.len() < failures_max
    });
    let (_, failures) = results.into_inner().expect("all threads ended");
    failures
}

/// Runs one seed, and prints its trace, the brokers' log and its result.
pub fn run_aloud<T: Debug>(seed: u64, run: impl Fn(u64, Detail) -> Result<T, Box<Failure>>) {
    let log = tracing_subscriber::fmt().without_time().with_ansi(false);
    let _guard = log.with_writer(std::io::stderr).set_default();
    let outcome = run(seed, Detail::Aloud).unwrap_or_else(|failure| panic!("{failure}"));
    println!("{outcome:?}");
}

/// Runs so many seeds from `SIM_FIRST` on, and returns what they have seen. With `SIM_SEED`, prints the trace of that one.
pub fn explore<T: AddAssign + Debug + Default + Send>(
    count: u64,
    run: impl Fn(u64, Detail) -> Result<T, Box<Failure>> + Sync,
) -> Option<T> {
    if let Some(seed) = number("SIM_SEED") {
        run_aloud(seed, run);
        return None;
    }
    let first = number("SIM_FIRST").unwrap_or(0);
    let mut total = T::default();
    let play = |index| run(first + index, Detail::Count);
    let failures = collect_failures(count, usize::MAX, play, |seen| total += seen);
    println!("seeds {first}..{}: {total:?}", first + count);
    report(&failures, |seed| run(seed, Detail::Text));
    Some(total)
}

/// [`explore`], which must see each of those kinds of events if it runs at least `coverage_seeds`.
pub fn explore_covering(
    count: u64,
    coverage_seeds: u64,
    kinds: &[&str],
    run: impl Fn(u64, Detail) -> Result<Counts, Box<Failure>> + Sync,
) {
    if let Some(total) = explore(count, run).filter(|_| count >= coverage_seeds) {
        total.assert_covers(kinds, count);
    }
}

#[test]
fn the_broker_keeps_its_promises() {
    if let Some(seed) = number("SIM_SEED") {
        println!("{:#?}", Plan::draw(seed));
        match run(seed, mutation_of_the_environment(&MUTATIONS), Detail::Aloud) {
            Ok(summary) => println!("{summary:?}"),
            Err(failure) => panic!("seed {seed}: {}", failure.said),
        }
        return;
    }
    let mutation = mutation_of_the_environment(&MUTATIONS);
    let fresh = std::collections::hash_map::RandomState::new()
        .build_hasher()
        .finish()
        % 1_000_000_000;
    let count = number("SIM_SEEDS").unwrap_or(SEEDS);
    let more = number("SIM_FRESH").unwrap_or(0);
    println!("seeds {KEPT:?}, 0..{count} and {fresh}..{}", fresh + more);
    let mut total = (0u64, 0u64, 0u64, 0u64, 0u64, 0u64, 0u64);
    let new = fresh..fresh + more;
    let seeds: Vec<u64> = KEPT.into_iter().chain(0..count).chain(new).collect();
    let count = seeds.len() as u64;
    let play = |at| run(seeds[at as usize], mutation, Detail::Count);
    let failures = collect_failures(count, FAILURES_MAX, play, |summary| {
        total.0 += summary.events;
        total.1 += summary.counts.acknowledged;
        total.2 += summary.counts.read;
        total.3 += summary.counts.lost;
        total.4 += summary.counts.woken;
        total.5 += summary.counts.committed;
        total.6 += summary.counts.compacted;
    });
    let (events, acknowledged, read, lost, woken, committed, compacted) = total;
    println!(
        "{events} events, {acknowledged} records acknowledged, {read} read, {lost} lost with the \
         power, {woken} long polls woken, {committed} offsets committed, {compacted} logs of them compacted"
    );
    report(&failures, |seed| run(seed, mutation, Detail::Text));
    let tested = acknowledged > 0 && woken > 0 && committed > 0 && compacted > 0;
    assert!(tested, "nothing was tested");
}

/// A seed that has caught a rare bug, as the test prints it. Beginning there only saves time.
fn known_seed(bug: Bug) -> u64 {
    match bug {
        Bug::Released(Mutation::FlushNotAwaited) => 8,
        Bug::Released(Mutation::StaleIndex | Mutation::LossUnderstated) => 18,
        Bug::Released(Mutation::NewestCompactedAway) => 44,
        Bug::Released(Mutation::CommittedBeforeWritten) => 91,
        Bug::Released(Mutation::SessionWakeUpLost) => 6101,
        Bug::TrimmedToStaleLength => 24,
        _ => 0,
    }
}

#[test]
fn each_planted_bug_is_caught() {
    let chosen = mutation_of_the_environment(&MUTATIONS);
    let mutations: Vec<_> = MUTATIONS
        .into_iter()
        .filter(|mutation| chosen.is_none_or(|chosen| chosen == *mutation))
        .map(|mutation| (mutation, MUTATION_SEEDS))
        .collect();
    catch_all(&mutations, |index, mutation, detail| {
        let is_race = matches!(
            mutation,
            Some(Bug::Released(
                Mutation::LostWakeUp | Mutation::SessionWakeUpLost
            ))
        );
        // Other runs have no race between shards, or hide it behind the next append.
        let can_show = |plan: Plan| plan.sparse && plan.shards > 1;
        let first = mutation.map_or(0, known_seed);
        let mut seeds = (first..).filter(|seed| !is_race || can_show(Plan::draw(*seed)));
        let seed = seeds.nth(index as usize).expect("seeds do not end");
        run(seed, mutation, detail)
    });
}

/// Seeds on which a bug that needs concurrency is tried with and without it.
const CONCURRENCY_SEEDS: u64 = 12;

/// Of the first seeds that `can_show` a bug, some catch it, and none does after `serialize`.
fn assert_needs_concurrency(
    bug: Bug,
    can_show: fn(&Plan) -> bool,
    serialize: fn(&mut Concurrency),
) {
    let plans = (0..).map(Plan::draw).filter(can_show);
    let plans: Vec<Plan> = plans.take(CONCURRENCY_SEEDS as usize).collect();
    catch_all(&[(bug, CONCURRENCY_SEEDS)], |index, bug, detail| {
        run_plan(&plans[index as usize], bug, detail)
    });
    for mut plan in plans {
        serialize(&mut plan.concurrency);
        if let Err(failure) = run_plan(&plan, Some(bug), Detail::Count) {
            panic!("seed {}: {}", failure.seed, failure.said);
        }
    }
}

#[test]
fn a_reversed_batch_is_caught_only_with_batched_messages() {
    assert_needs_concurrency(
        Bug::BatchReversed,
        |plan| plan.shards > 1,
        |concurrency| concurrency.batches_mail = false,
    );
}

#[test]
fn a_stale_length_is_caught_only_with_interleaved_tasks() {
    assert_needs_concurrency(
        Bug::TrimmedToStaleLength,
        |plan| {
            let mut configs = plan.wishes.iter().flat_map(|wish| &wish.configs);
            // With a journal, few flushes sync a segment.
            let no_journal = ("millstream.journal.bytes".into(), "0".into());
            configs.any(|(name, _)| name.starts_with("flush."))
                && plan.settings.contains(&no_journal)
        },
        |concurrency| concurrency.interleaves_tasks = false,
    );
}

/// Panics if there are any. The first one is played `again`, for what happened last.
pub fn report<T>(failures: &[Failure], again: impl FnOnce(u64) -> Result<T, Box<Failure>>) {
    let Some(first) = failures.first() else {
        return;
    };
    let count = failures.len();
    match again(first.seed) {
        Err(failure) => panic!("{count} seeds failed; the first:\n{failure}"),
        Ok(_) => panic!("{count} seeds failed; the first not when it was played again:\n{first}"),
    }
}

/// Each of these planted bugs breaks a promise within so many seeds.
pub fn catch_all<B: Copy + Debug + Sync, T>(
    mutations: &[(B, u64)],
    run: impl Fn(u64, Option<B>, Detail) -> Result<T, Box<Failure>> + Sync,
) {
    let mut missed = Vec::new();
    for &(mutation, seeds) in mutations {
        let try_seed = |index| run(index, Some(mutation), Detail::Count).err();
        // A search begins at a seed that is known to catch the bug, so other cores would mostly work in vain.
        let first = try_seed(0);
        let remaining = if first.is_some() { 0 } else { seeds - 1 };
        let caught = Mutex::new(first);
        on_all_cores(
            remaining,
            |index| try_seed(index + 1),
            |failure| {
                let is_missed = failure.is_none();
                if let Some(failure) = failure {
                    let mut caught = caught.lock().expect("nobody panics with it");
                    caught.get_or_insert(failure);
                }
                is_missed
            },
        );
        match caught.into_inner().expect("all threads ended") {
            Some(failure) => println!("{mutation:?}: seed {}: {}", failure.seed, failure.said),
            None => missed.push((mutation, seeds)),
        }
    }
    assert!(
        missed.is_empty(),
        "not caught within so many seeds: {missed:?}"
    );
}

/// Fails only if the run with the planted bug says `harm` and the run without it passes: a seed that fails without the
/// bug proves nothing. An empty `harm` stands for any failure.
pub fn blame<B, T>(
    planted: Option<B>,
    harm: &str,
    run: impl Fn(Option<B>) -> Result<T, Box<Failure>>,
) -> Result<(), Box<Failure>> {
    match run(planted) {
        Err(failure) if failure.said.contains(harm) && run(None).is_ok() => Err(failure),
        _ => Ok(()),
    }
}

#[test]
fn a_seed_is_the_same_in_two_processes() {
    const CHILD: &str = "SIM_HASHES";
    let hashes = || -> String {
        let hash = |seed| match run(seed, None, Detail::Text) {
            Ok(summary) => format!("{seed}:{:016x}", summary.hash),
            Err(failure) => panic!("{failure}"),
        };
        (0..8).map(hash).collect::<Vec<_>>().join(" ")
    };
    if std::env::var_os(CHILD).is_some() {
        println!("hashes={}", hashes());
        return;
    }
    let child = std::process::Command::new(std::env::current_exe().expect("this test runs"))
        .args([
            "--exact",
            "--nocapture",
            "runs::a_seed_is_the_same_in_two_processes",
        ])
        .env(CHILD, "1")
        .output()
        .expect("this test can run again");
    let said = String::from_utf8_lossy(&child.stdout);
    let line = said.lines().find_map(|line| line.split_once("hashes="));
    let (_, theirs) = line.unwrap_or_else(|| panic!("the child said: {said}"));
    assert_eq!(theirs.trim(), hashes());
}
