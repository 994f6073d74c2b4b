//! Every order of a few appends, rolls, flushes, commits, checkpoints and failures. [`World`] checks each step.

use super::{Ending, Kind, Mode, World};
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

/// How often each event from outside may still happen.
#[derive(Clone, Copy, Default, Debug)]
struct Budget {
    appends: u8,
    rolls: u8,
    /// Rolls during a preallocation.
    held_rolls: u8,
    timed_flushes: u8,
    checkpoints: u8,
    repairs: u8,
    /// Failed jobs, and a journal that is full.
    failures: u8,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Append,
    Roll,
    HeldRoll,
    OpenNext,
    EndAllocation,
    TimedFlush,
    Retry,
    Commit,
    JournalFull,
    Checkpoint,
    Repair,
    End(Kind, Ending),
}

fn possible_events(world: &World, budget: Budget) -> Vec<Event> {
    let (log, durability) = (&world.log, &world.durability);
    let takes_appends = !log.health.is_offline() && !log.is_rolling;
    let may_roll = takes_appends && log.size > 0;
    let is_queued = durability.is_queued_for_commit();
    let may_fail = budget.failures > 0;
    let mut events = vec![
        (Event::Append, takes_appends && budget.appends > 0),
        (Event::Roll, may_roll && budget.rolls > 0),
        (Event::HeldRoll, may_roll && budget.held_rolls > 0),
        (Event::OpenNext, log.is_rolling),
        (Event::EndAllocation, !world.held.is_empty()),
        (Event::TimedFlush, budget.timed_flushes > 0),
        // An earlier retry is a timed flush: without a budget it could repeat forever while a seal waits.
        (
            Event::Retry,
            durability.owes_sync() && world.jobs.is_empty(),
        ),
        (Event::Commit, is_queued),
        (Event::JournalFull, is_queued && may_fail),
        (Event::Checkpoint, budget.checkpoints > 0),
        (Event::Repair, budget.repairs > 0),
    ];
    for job in &world.jobs {
        events.extend([
            (Event::End(job.kind, Ending::Success), true),
            (Event::End(job.kind, Ending::NoSpace), may_fail),
            (Event::End(job.kind, Ending::DiskError), may_fail),
        ]);
    }
    let possible = events.into_iter().filter(|(_, is_possible)| *is_possible);
    possible.map(|(event, _)| event).collect()
}

fn apply(event: Event, world: &mut World, budget: &mut Budget) {
    match event {
        Event::Append => {
            budget.appends -= 1;
            world.append(1);
        }
        Event::Roll => {
            budget.rolls -= 1;
            world.begin_roll(false);
        }
        Event::HeldRoll => {
            budget.held_rolls -= 1;
            world.begin_roll(true);
        }
        Event::OpenNext => world.open_next(),
        Event::EndAllocation => world.end_allocation(),
        Event::TimedFlush => {
            budget.timed_flushes -= 1;
            world.flush();
        }
        Event::Retry => {
            world.flush();
            let is_stuck = world.is_idle() && world.durability.owes_sync();
            assert!(
                !is_stuck || world.log.health.is_offline(),
                "a retry does nothing"
            );
        }
        Event::Commit => world.commit(),
        Event::JournalFull => {
            budget.failures -= 1;
            world.bypass_journal();
        }
        Event::Checkpoint => {
            budget.checkpoints -= 1;
            world.checkpoint();
        }
        Event::Repair => {
            budget.repairs -= 1;
            world.retire_stream();
        }
        Event::End(kind, ending) => {
            budget.failures -= u8::from(ending != Ending::Success);
            world.end(kind, ending);
        }
    }
}

#[derive(Default)]
struct Search {
    /// Hashes of the states that have been reached. Different orders often lead to the same one.
    seen: BTreeSet<u64>,
    path: Vec<Event>,
    /// The kinds of job that have ended.
    ended: Vec<Kind>,
}

impl Search {
    fn visit(&mut self, world: &World, budget: Budget) {
        let mut hasher = DefaultHasher::new();
        format!("{world:?}{budget:?}").hash(&mut hasher);
        if !self.seen.insert(hasher.finish()) {
            return;
        }
        for event in possible_events(world, budget) {
            if let Event::End(kind, _) = event
                && !self.ended.contains(&kind)
            {
                self.ended.push(kind);
            }
            let (mut world, mut budget) = (world.clone(), budget);
            self.path.push(event);
            apply(event, &mut world, &mut budget);
            self.visit(&world, budget);
            self.path.pop();
        }
    }
}

impl Drop for Search {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("after {:?}", self.path);
        }
    }
}

/// `expected` are kinds of job that the orders have to include.
fn check_all_orders(world: World, budget: Budget, expected: &[Kind]) {
    let mut search = Search::default();
    search.visit(&world, budget);
    println!("{} states", search.seen.len());
    for kind in expected {
        assert!(search.ended.contains(kind), "no order has a {kind:?}");
    }
}

#[test]
fn seals_and_timed_flushes_in_any_order() {
    let budget = Budget {
        appends: 2,
        rolls: 1,
        held_rolls: 1,
        timed_flushes: 1,
        failures: 1,
        ..Budget::default()
    };
    let expected = [Kind::Seal(0), Kind::Seal(1), Kind::Flush];
    check_all_orders(World::new(Mode::Default, 1), budget, &expected);
}

#[test]
fn seals_and_awaited_flushes_in_any_order() {
    let budget = Budget {
        appends: 3,
        rolls: 2,
        failures: 2,
        ..Budget::default()
    };
    let expected = [Kind::Seal(0), Kind::Seal(1), Kind::Flush];
    check_all_orders(World::new(Mode::Direct, 0), budget, &expected);
}

#[test]
fn first_flushes_streams_and_commits_in_any_order() {
    let budget = Budget {
        appends: 3,
        rolls: 1,
        failures: 1,
        ..Budget::default()
    };
    let expected = [Kind::BeginStream, Kind::Commit, Kind::EndStream];
    for inherited in [0, 1] {
        check_all_orders(World::new(Mode::Journaled, inherited), budget, &expected);
    }
}

#[test]
fn commits_checkpoints_flushes_and_a_seal_in_any_order() {
    let budget = Budget {
        appends: 2,
        rolls: 1,
        timed_flushes: 1,
        checkpoints: 1,
        failures: 1,
        ..Budget::default()
    };
    let expected = [Kind::Commit, Kind::Checkpoint, Kind::Flush, Kind::Seal(0)];
    check_all_orders(World::journaled(), budget, &expected);
}

#[test]
fn commits_checkpoints_and_a_repair_in_any_order() {
    let budget = Budget {
        appends: 3,
        checkpoints: 1,
        repairs: 1,
        failures: 1,
        ..Budget::default()
    };
    let expected = [Kind::Checkpoint, Kind::EndStream, Kind::BeginStream];
    check_all_orders(World::journaled(), budget, &expected);
}
