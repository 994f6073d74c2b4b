//! One of a broker's two log directories hangs for long.
//!
//! # The rules
//!
//! A partition without a replica in that directory keeps its leader and its ISR, and goes on acknowledging records. Every
//! task that waits for that disk does so on the directory's own threads.
//!
//! `SIM_HANGS=300`: so many seeds. `SIM_SEED=7`: only this one.

use super::TOPIC;
use super::faults::{CALM_US, Fault, SECOND_US, Symptom};
use super::fleet::Fleet;
use super::founder::Founder;
use super::plan::{Plan, Theme};
use super::producer::Producer;
use crate::journal::run_seeds;
use crate::random::Random;
use crate::runs::{attempt, number};
use crate::trace::Trace;
use std::cell::RefCell;
use std::rc::Rc;

const SEEDS: u64 = 3;
/// The first log directory has the metadata log, which every partition needs.
const HANGING: usize = 1;
/// Longer than it takes to find a directory stalled, and a replica overdue.
const HANG_US: u64 = 8 * SECOND_US;
const PAUSE_US_MAX: u64 = 2 * SECOND_US;
const POLL_US: u64 = 100_000;

fn plan(seed: u64) -> Plan {
    let is_fit = |plan: &Plan| {
        plan.log_dirs == 2 && !plan.has_acls && plan.machines.iter().all(|(shards, _)| *shards <= 3)
    };
    let mut plans = (seed * 1000..).map(|n| Plan::draw(Theme::SickMachines.seed(n)));
    let mut plan = plans.find(is_fit).expect("the search has no end");
    let random = &mut Random::new(seed).fork("hanging disks");
    let machine = plan.brokers.start + random.below(plan.brokers.len() as u64) as usize;
    let at_us = CALM_US + SECOND_US + random.below(SECOND_US);
    let hang = Fault::Disk(HANGING, Symptom::Hanging, HANG_US);
    (plan.faults, plan.partitions) = (vec![(at_us, machine, hang)], 8);
    plan
}

fn play(plan: &Plan, trace: &Rc<RefCell<Trace>>) {
    let (at_us, machine, _) = plan.faults[0];
    let mut fleet = Fleet::start(plan, trace);
    let (ledger, began_us) = (fleet.audit.ledger.clone(), fleet.world.now_us());
    let random = &mut Random::new(plan.seed).fork("clients");
    let founder = Founder::new(plan, ledger.clone());
    fleet.world.add_actor(Box::new(founder), began_us);
    // A connection answers in order, so a shared producer would wait for the other partitions.
    for partition in 0..plan.partitions {
        let producer = Producer::steady(partition as u32, plan, random, ledger.clone());
        (fleet.world).add_actor(Box::new(producer.only_to(partition)), began_us);
    }
    fleet.run_for(at_us - POLL_US);

    let logs = fleet.world.logs(machine);
    let hangs = |partition: i32| {
        let mut there = logs.iter().filter(|it| it.log_dir == HANGING);
        there.any(|it| *it.topic == *TOPIC && it.partition == partition)
    };
    let state = |partition: i32| {
        let image = &ledger.borrow().image;
        let mut all = image.topic(TOPIC).expect("it exists").partitions.values();
        let it = all.nth(partition as usize).expect("it exists");
        (it.leader_epoch, it.isr.clone())
    };
    let others = (0..plan.partitions).filter(|it| !hangs(*it));
    let others = Vec::from_iter(others.map(|it| (it, state(it))));
    for _ in 0..HANG_US / POLL_US {
        fleet.run_for(POLL_US);
        for (partition, before) in &others {
            assert_eq!(state(*partition), *before, "partition {partition}");
            let pause_us = fleet.world.now_us() - ledger.borrow().acknowledged_us[partition];
            assert!(
                pause_us <= PAUSE_US_MAX,
                "partition {partition} waits for another's disk: {:?}",
                plan.faults
            );
        }
        for (token, log_dir) in fleet.world.hanging_tasks() {
            assert_eq!(log_dir, Some(HANGING), "{token:?} hangs on other threads");
        }
    }
}

#[test]
fn partitions_of_other_log_directories_go_on_while_one_hangs() {
    run_seeds(number("SIM_HANGS").unwrap_or(SEEDS), |seed, detail| {
        attempt(seed, None, (detail, "several::hanging_disks"), |trace| {
            play(&plan(seed), trace);
        })
    });
}
