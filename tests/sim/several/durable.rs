//! The usual clusters with `flush.messages=1` and a tiny journal, on leaders, followers and internal topics.

use super::plan::Plan;
use super::play::play;
use crate::journal::{run_seeds, seed_count};
use crate::runs::attempt;

pub fn plan(seed: u64) -> Plan {
    let mut plan = Plan::draw(seed);
    plan.settings.extend([
        ("log.flush.interval.messages", "1".into()),
        ("millstream.journal.bytes", "65536".into()),
    ]);
    plan
}

#[test]
fn group_commit_keeps_the_promises_of_a_cluster() {
    run_seeds(seed_count() / 20, |seed, detail| {
        attempt(seed, None, (detail, "several::durable"), |trace| {
            play(&plan(seed), trace);
        })
    });
}
