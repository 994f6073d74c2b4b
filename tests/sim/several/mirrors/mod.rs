//! Two clusters, one of which mirrors the other's topics. Each is a cluster of `several/mod.rs`, with its own faults,
//! operator and audit. The link between them is slow, stalls and resets (`wan`). The mirror service needs threads, so the
//! test sends its requests instead (`coordinator`, `cutover`).
//!
//! # Promises
//!
//! Each cluster keeps those of `several/mod.rs`, so a committed record leaves the copy only in a legitimate loss or in a
//! truncation that the operator has accepted. Besides:
//!
//! - The copy's committed batches are the source's, byte for byte and in the same order, without a gap that the operator
//!   has not accepted. Compacted topics have the same records, and the same value for each key.
//! - A partition stops if, and only if, its source has lost records, has deleted them before they were copied, was
//!   created again, or may have removed a tombstone. Otherwise it catches up within [`super::HEALED_US_MAX`] after the faults.
//! - A mirror topic takes no produced record.
//! - A `read_committed` consumer gets the same records from both, and no transaction stays open after a failover.
//! - After a promotion or a failover the log goes on at the next offset, in a higher epoch and with other producer ids.
//! - After a failback the old source equals the new one.
//!
//! # Not modelled
//!
//! Group offsets and ACLs are left to `reconcile`, and topics get no new partitions. A failover aborts every open transaction. The
//! copy does not lose its metadata, and no record expires. Clocks are right where topics are compacted. A tiered copy
//! that has stopped stays so.

mod admin;
mod comparison;
mod coordinator;
mod cutover;
mod exceptions;
mod oracle;
mod reconcile;
mod run;
mod scenario;
mod settings;
mod wan;

pub use exceptions::{is_empty_copy, may_await_cut, new_cut};

use super::ledger::Counts;
use crate::runs::{
    Failure, attempt, blame, catch_all, explore_covering, mutation_of_the_environment, number,
};
use crate::trace::Detail;
use millstream::internal::Bug;
use scenario::Scenario;

const SEEDS: u64 = scenario::WORKLOADS;

/// What a run of [`COVERAGE_SEEDS`] must have seen.
const COVERAGE: [&str; 16] = [
    "aborted batches compared",
    "batches compared",
    "compacted keys compared",
    "failbacks",
    "failovers",
    "link faults",
    "objects read",
    "promotions",
    "records after a cutover",
    "refused produce requests",
    "skips",
    "stops at deleted records",
    "stops at recreated topics",
    "stops at truncated logs",
    "transactions ended by a failover",
    "truncations",
];
const COVERAGE_SEEDS: u64 = 96;

/// Each planted bug, a seed that has caught it, the distance between the seeds that are tried, and a part of the message
/// that the run has to fail with. Beginning at that seed only saves time.
const PLANTED: [(Bug, u64, u64, &str); 3] = [
    (Bug::SourceNotCompared, 984, scenario::WORKLOADS, "follows"),
    (Bug::DroppedRecordsSkipped, 6, scenario::WORKLOADS, "gap"),
    (Bug::LostAppendIgnored, 404, 1, "gap"),
];
const PLANTED_SEEDS_MAX: u64 = 1_000;

fn run(seed: u64, bug: Option<Bug>, detail: Detail) -> Result<Counts, Box<Failure>> {
    let (test, scenario) = ("a_mirror_equals_its_source", Scenario::draw(seed));
    attempt(seed, bug, (detail, test), |trace| {
        run::play(&scenario, trace)
    })
}

fn chosen_bug() -> Option<Bug> {
    mutation_of_the_environment(&PLANTED.map(|(bug, ..)| bug))
}

/// `SIM_MIRRORS=300`: so many seeds; `SIM_FIRST=1000`: from that one on. `SIM_SEED=7`: only this one, aloud.
#[test]
fn a_mirror_equals_its_source() {
    let (bug, count) = (chosen_bug(), number("SIM_MIRRORS").unwrap_or(SEEDS));
    explore_covering(count, COVERAGE_SEEDS, &COVERAGE, |seed, detail| {
        run(seed, bug, detail)
    });
}

#[test]
fn each_planted_bug_of_mirrors_does_harm() {
    for (bug, first, step, harm) in PLANTED {
        if chosen_bug().is_some_and(|chosen| chosen != bug) {
            continue;
        }
        catch_all(&[(bug, PLANTED_SEEDS_MAX)], |index, planted, detail| {
            let seed = first + index * step;
            blame(planted, harm, |bug| run(seed, bug, detail))
        });
    }
}
