//! The mirror service's decisions, `millstream_mirror::reconcile`, against a model of both clusters. Any request may fail
//! before or after it takes effect, the source's clients continue between any two, and the coordinator or a command may
//! die at any of them. All groups have `auto.offset.reset=latest`.
//!
//! # Promises
//!
//! - After an undisturbed round, and after a failover that follows it, no group skips a record. The exceptions are an
//!   offset ahead of the source's, and members that consume without an offset. The mirror names both.
//! - After a promotion that reports no loss, every group has its offset, and the copy every record of the source. Retention
//!   may have deleted the oldest ones earlier here, if all groups have read them and the promotion names them.
//! - An offset does not advance before the copy has what the source had when it was committed.
//! - No command shortens the retention of a failback, or has it take over a topic that was opened.
//! - No topic is created while the source refuses to describe its settings.
//! - The mirror deletes no ACL and rewinds no offset that it did not write. It deletes its own ACLs once they are revoked.
//! - Once the faults and the clients have stopped, the offsets catch up and a promotion ends.
//!
//! # Not modelled
//!
//! A log is a range of offsets, and never diverges. This cluster's consumers and operators act only between rounds, and
//! an operator does not add an ACL that an interrupted round was about to create: Kafka has no conditional writes.

mod model;
mod oracle;
mod service;

use crate::runs::{
    Failure, attempt, blame, catch_all, explore_covering, mutation_of_the_environment, number,
};
use crate::several::ledger::Counts;
use crate::trace::Detail;
use millstream::internal::Bug;

const SEEDS: u64 = 1_000;

const COVERAGE: [&str; 13] = [
    "ACLs deleted",
    "commits beside members",
    "failovers",
    "forced promotions",
    "gaps at the end",
    "interrupted commands",
    "promotions",
    "refusals after sealing",
    "refusals before sealing",
    "restarts",
    "resumes with open topics",
    "rewinds",
    "topics deleted",
];

/// Each planted bug, and a part of the message that a run has to fail with.
const PLANTED: [(Bug, &str); 8] = [
    (Bug::ReopenDropsFailback, "shortens the retention"),
    (Bug::SharedAclClaimed, "the cluster's own ACL"),
    (Bug::ActiveGroupIgnored, "skips"),
    (Bug::CopiedOffsetTrusted, "skips"),
    (Bug::PendingSnapshotReused, "skips"),
    (Bug::LogStartsIgnored, "lacks records"),
    (Bug::UnknownOffsetRewound, "rewinds a consumer"),
    (Bug::UnknownSettingsGuessed, "with guessed settings"),
];

fn run(seed: u64, bug: Option<Bug>, detail: Detail) -> Result<Counts, Box<Failure>> {
    attempt(
        seed,
        bug,
        (detail, "no_cutover_skips_or_deletes"),
        |trace| service::play(model::Model::new(seed, trace.clone())),
    )
}

/// `SIM_CUTOVERS=100000` runs so many seeds.
#[test]
fn no_cutover_skips_or_deletes() {
    let bug = mutation_of_the_environment(&PLANTED.map(|(bug, _)| bug));
    let count = number("SIM_CUTOVERS").unwrap_or(SEEDS);
    explore_covering(count, SEEDS, &COVERAGE, |seed, detail| {
        run(seed, bug, detail)
    });
}

#[test]
fn each_planted_bug_of_cutovers_does_harm() {
    for (bug, harm) in PLANTED {
        catch_all(&[(bug, SEEDS)], |seed, planted, detail| {
            blame(planted, harm, |bug| run(seed, bug, detail))
        });
    }
}
