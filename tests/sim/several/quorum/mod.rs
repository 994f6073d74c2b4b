//! The metadata quorum of a cluster that has one. Clients change the metadata at any node and an observer fetches its
//! log. In the quorum's own themes, all voters are at last shut down under load.
//!
//! # Invariants
//!
//! - An acknowledged change is committed, and stays so (`ledger.rs`).
//! - A controller neither confirms nor refuses a change by a state that its successor has left behind (`writer.rs`).
//! - Every state that a voter applies or serves belongs to one history, whose epochs only grow.
//! - An epoch has one leader, and a cluster one quorum (`audit.rs`).
//! - The votes for a leader, and every committed entry, are durable on a majority at that instant.
//! - No process panics. One stops by itself only after a disk error, or if its broker has met another cluster.
//! - After the repair every controller votes and has caught up, and clients are served.
//! - After a clean shutdown of all voters, every log that Apache Kafka could elect has all that was committed
//!   (`takeover.rs`).
//!
//! # The fault model
//!
//! **Machines**, disks and links fail as the parent module describes, any number at once. In the quorum's own themes many
//! faults wait for a vote, an election, a commit or a change of the voters, and follow it within milliseconds. Half of
//! those seeds have no records, which makes them cheap. A bit may flip in a journal's last frame, which counts as its loss.
//!
//! **The operator** erases a voter's disk, its metadata directory or only its journal, also during the founding and
//! while other voters are down; restores a voter from a backup; starts a second process with a voter's id, beside it or
//! while it is cut off; runs another cluster at a voter's address; adds and removes voters; and grows a single
//! controller to a quorum.
//!
//! # What Raft cannot survive
//!
//! The operator of the simulation avoids these combinations (`mistakes.rs`):
//!
//! 1. Half of the voters or more have lost their journals. A loss counts until the replacement is a voter in all other
//!    journals. The quorum then stays unavailable until `cluster recover`. Removing or replacing a voter lowers the
//!    tolerance for a moment, so those seeds lose no disk.
//! 2. A restored voter keeps its identity and has forgotten votes and acknowledgements. That is safe only if a majority
//!    without it has committed all that it had, and the voters have not changed since the backup. Otherwise the
//!    log may fork, and a voter that has the lost commits has to stop and keep them (`forks.rs`).
//! 3. Two processes have the same `node.id` before the quorum is founded: each may found one.
//!
//! # Not modelled
//!
//! TLS and SASL between nodes, formatted directories, and how unformatted nodes agree on a cluster id, which precedes their start.

pub mod audit;
mod connections;
mod forks;
pub mod incidents;
mod journal;
mod ledger;
pub mod mistakes;
mod observer;
mod operator;
pub mod takeover;
mod writer;

use super::plan::Plan;
use crate::world::{Actor, World};
use audit::Audit;
use ledger::items;
use millstream::internal::Round;
use millstream::types::{NodeId, Offset};
use observer::Observer;
use operator::Operator;
use writer::Writer;

const WRITERS: usize = 2;

/// The clients of the quorum.
pub fn clients(plan: &Plan, audit: &Audit) -> Vec<Box<dyn Actor>> {
    let ledger = &audit.ledger;
    let mut clients: Vec<Box<dyn Actor>> = vec![Box::new(Observer::new(plan, ledger.clone()))];
    for id in 0..WRITERS {
        clients.push(Box::new(Writer::new(id, plan, ledger.clone())));
    }
    if let Some(operator) = Operator::new(plan, ledger.clone()) {
        clients.push(Box::new(operator));
    }
    clients
}

/// What is still missing, in words. The log ended at `end` when the faults did.
pub fn unhealed(
    world: &World<Round>,
    audit: &Audit,
    plan: &Plan,
    end: Option<Offset>,
) -> Option<String> {
    let ledger = audit.ledger.borrow();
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
    for machine in plan.brokers.clone() {
        let image = world.machines[machine].first().expect("it runs").image();
        let is_active = head
            .image
            .broker(plan.node(machine))
            .is_some_and(|broker| broker.is_active());
        if !is_active || !world.is_ready(machine) || items(image) != items(&head.image) {
            return Some(format!("the broker of machine {machine} has not caught up"));
        }
    }
    (ledger.observed_end <= end).then(|| "the observer has not caught up".into())
}
