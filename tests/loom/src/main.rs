//! Checks the broker's lock-free handoffs with loom, which tries the interleavings and the stale reads that the memory model
//! allows. Neither x86-64 nor an emulator on it shows the latter.
//!
//! Each model includes the broker's own source file. It has to pass, and then to fail with each operation that it relies on
//! weakened in turn. Channels are third-party code, so a model replaces them by the least that they guarantee.
//!
//! `handoffs MODEL LOCATION` runs one model with the operation at that location weakened, and shows how it fails.

mod mailbox;
mod read_ahead;
mod request_memory;
mod session_feed;
mod stand_ins;
mod trace;
mod writeback;

use stand_ins::{io, limits, log, mutation, replica, types};
use std::process::Command;
use std::weakening;

/// Per execution, unless `LOOM_MAX_PREEMPTIONS` is set. Without a bound the models take about a minute.
const PREEMPTIONS_MAX: usize = 3;

struct Model {
    name: &'static str,
    run: fn(),
    /// Every call of these operations is necessary.
    relies_on: &'static [&'static str],
    /// A part of the message with which it fails otherwise.
    failure: &'static str,
}

const MODELS: [Model; 7] = [
    mailbox::SHARD_NEVER_SLEEPS_ON_MAIL,
    read_ahead::BUFFER_IS_READ_BEFORE_IT_IS_REUSED,
    request_memory::LOANS_STAY_WITHIN_THE_BUDGET,
    session_feed::WAITING_FETCH_IS_WOKEN_ONCE,
    trace::LATEST_SHARD_SETS_THE_MILESTONE,
    writeback::NO_STEP_IS_LOST,
    writeback::TAIL_EXCLUDES_OLDER_BYTES,
];

fn main() {
    match &Vec::from_iter(std::env::args())[1..] {
        [] => MODELS.iter().for_each(check),
        [name, location] => {
            let model = MODELS.iter().find(|it| it.name == name);
            weakening::weaken(location);
            explore(model.expect("there is no such model"));
        }
        _ => panic!("usage: handoffs [MODEL LOCATION]"),
    }
}

fn explore(model: &Model) {
    let mut builder = loom::model::Builder::new();
    builder.preemption_bound.get_or_insert(PREEMPTIONS_MAX);
    builder.check(model.run);
}

fn check(model: &Model) {
    println!("{}", model.name);
    explore(model);
    let sites = weakening::take_sites();
    for operation in model.relies_on {
        let calls = Vec::from_iter(sites.iter().filter(|it| it.operation == *operation));
        assert!(!calls.is_empty(), "the model never calls {operation}");
        for site in calls {
            // A failure may abort the process, because destructors call loom while it unwinds.
            let mut weakened = Command::new(std::env::current_exe().unwrap());
            let output = weakened
                .args([model.name, &site.location])
                .output()
                .unwrap();
            let message = String::from_utf8_lossy(&output.stderr);
            assert!(
                !output.status.success() && message.contains(model.failure),
                "with {operation} at {} weakened, it should fail with {:?}: {message}",
                site.location,
                model.failure
            );
            println!("    fails without {operation} at {}", site.location);
        }
    }
}
