//! Plays a plan: the time of faults, the healing, and a shutdown of all controllers under load.

use super::HEALED_US_MAX;
use super::fleet::Fleet;
use super::ledger::{Counts, items};
use super::observer::Observer;
use super::operator::Operator;
use super::plan::Plan;
use super::writer::Writer;
use crate::trace::Trace;
use crate::world::Actor;
use millstream::types::{NodeId, Offset};
use std::cell::RefCell;
use std::rc::Rc;

const WRITERS: usize = 2;
/// Virtual time within which controllers that are shut down together have ended. A broker may drain for 10 s, waiting
/// for the response to a request that it has forwarded.
const SHUTDOWN_US_MAX: u64 = 15_000_000;

#[derive(Clone, Default, Debug)]
pub struct Summary {
    /// The hash of everything that happened.
    pub hash: u64,
    pub events: u64,
    /// How long the slowest cluster took to heal.
    pub healed_ms: u64,
    pub counts: Counts,
}

impl Summary {
    pub fn add(&mut self, other: &Summary) {
        self.hash ^= other.hash;
        self.events += other.events;
        self.healed_ms = self.healed_ms.max(other.healed_ms);
        for (kind, count) in &other.counts {
            *self.counts.entry(kind).or_default() += count;
        }
    }
}

/// Panics when an invariant is broken.
pub fn play(plan: &Plan, trace: &Rc<RefCell<Trace>>) -> Summary {
    let mut fleet = Fleet::new(plan, trace);
    let ledger = fleet.audit.ledger.clone();
    let mut actors: Vec<Box<dyn Actor>> = vec![Box::new(Observer::new(plan, ledger.clone()))];
    for id in 0..WRITERS {
        actors.push(Box::new(Writer::new(id, plan, ledger.clone())));
    }
    if let Some(operator) = Operator::new(plan, ledger.clone()) {
        actors.push(Box::new(operator));
    }
    for actor in actors {
        fleet.world.add_actor(actor, fleet.world.now_us());
    }
    fleet.run_for(plan.duration_us);
    fleet.heal();
    let end = ledger.borrow().head().map(|head| head.position.end);
    let healed_us = wait(&mut fleet, plan, HEALED_US_MAX, |fleet| {
        unhealed(fleet, plan, end)
    });
    fleet.shut_down([1, 5_000, plan.timeout_us][plan.seed as usize % 3]);
    wait(&mut fleet, plan, SHUTDOWN_US_MAX, |fleet| {
        let machine = fleet.running_controller()?;
        Some(format!("machine {machine} has not shut down"))
    });
    Summary {
        hash: trace.borrow().hash(),
        events: trace.borrow().count(),
        healed_ms: healed_us / 1_000,
        counts: ledger.take().counts,
    }
}

/// Runs until nothing is `missing`, and returns how long that took.
fn wait(
    fleet: &mut Fleet<'_>,
    plan: &Plan,
    limit_us: u64,
    missing: impl Fn(&mut Fleet<'_>) -> Option<String>,
) -> u64 {
    let (mut waited_us, poll_us) = (0, plan.timeout_us / 4);
    while let Some(missing) = missing(fleet) {
        assert!(
            waited_us < limit_us,
            "after {} s, {missing}",
            limit_us / 1_000_000
        );
        fleet.run_for(poll_us);
        waited_us += poll_us;
    }
    waited_us
}

/// What is still missing, in words. The log ended at `end` when the faults did.
fn unhealed(fleet: &mut Fleet<'_>, plan: &Plan, end: Option<Offset>) -> Option<String> {
    if !fleet.is_steady() {
        return Some("a process is stopping or down".into());
    }
    let (world, audit, ledger) = (&fleet.world, &fleet.audit, fleet.audit.ledger.borrow());
    let Some(head) = ledger
        .head()
        .filter(|_| ledger.served_writers.len() == WRITERS)
    else {
        return Some("changes are not acknowledged".into());
    };
    let nodes = audit.voters.iter().map(|(_, node)| *node);
    if !nodes.eq((1..=plan.voters as i32).map(NodeId)) {
        return Some(format!("the voters are {:?}", audit.voters));
    }
    for (member, node) in &audit.voters {
        let mut probes = (0..plan.machines.len()).filter_map(|machine| audit.probe(world, machine));
        if !probes.any(|probe| {
            (probe.progress.member, probe.progress.applied) == (*member, audit.committed)
        }) {
            return Some(format!("voter {node} has not caught up"));
        }
    }
    for machine in (0..plan.machines.len()).filter(|machine| plan.machines[*machine].is_broker) {
        let image = world.machines[machine].first().expect("it runs").image();
        let is_active = head
            .image
            .broker(NodeId(machine as i32 + 1))
            .is_some_and(|broker| broker.is_active());
        if !is_active || !world.is_ready(machine) || items(image) != items(&head.image) {
            return Some(format!("the broker of machine {machine} has not caught up"));
        }
    }
    (ledger.observed_end <= end).then(|| "the observer has not caught up".into())
}
