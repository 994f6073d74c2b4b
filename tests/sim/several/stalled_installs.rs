//! A topic is deleted and recreated while the disk of one of its replicas hangs for long.

use super::faults::{CALM_US, Fault, SECOND_US, Symptom};
use super::plan::{Plan, Theme};
use super::play::play;
use crate::disk::Crash;
use crate::journal::{run_seeds, seed_count};
use crate::random::Random;
use crate::runs::attempt;

/// Long enough for an install to stall, and for further ones after it.
const HANG_US: u64 = 14 * SECOND_US;

/// The first plan of [`Theme::Topics`] from that seed on that has a quorum and no other theme.
pub fn plan(seed: u64) -> Plan {
    let is_fit = |plan: &Plan| plan.voters > 0 && plan.themes == [Theme::Topics];
    let first = seed / Theme::COUNT * 1000;
    let mut plans = (first..).map(|n| Plan::draw(Theme::Topics.seed(n)));
    let mut plan = plans.find(is_fit).expect("the search has no end");
    let random = &mut Random::new(seed).fork("stalled installs");
    let machine = *random.pick(&plan.owned_topics[0].replicas) as usize - 1;
    let log_dir = random.below(plan.log_dirs as u64) as usize;
    let at_us = CALM_US + random.below(SECOND_US);
    let hang = Fault::Disk(log_dir, Symptom::Hanging, HANG_US);
    plan.faults = vec![(at_us, machine, hang)];
    let end = match random.below(6) {
        0 => Some(Fault::Crash(Crash::Kill, SECOND_US)),
        1 => Some(Fault::Crash(Crash::PowerLoss, SECOND_US)),
        2 => Some(Fault::Stop(SECOND_US)),
        _ => None,
    };
    let end_us = at_us + random.between(HANG_US / 2, HANG_US + SECOND_US);
    plan.faults.extend(end.map(|end| (end_us, machine, end)));
    plan.duration_us = at_us + HANG_US + 2 * SECOND_US;
    plan
}

#[test]
fn topics_are_recreated_safely_while_a_disk_hangs() {
    run_seeds(seed_count() / 20, |seed, detail| {
        attempt(seed, None, (detail, "several::stalled_installs"), |trace| {
            play(&plan(Theme::Topics.seed(seed)), trace);
        })
    });
}
