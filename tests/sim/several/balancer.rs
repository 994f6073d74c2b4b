//! The plans of all themes with the balancer enabled, while the operator decommissions brokers and changes their mind.
//! Besides all other promises:
//!
//! - A move lowers neither a partition's replication factor nor the size of its ISR.
//! - Once the faults have ended, the moves end too although the load goes on, and they leave the brokers even.
//!
//! Partitions are small here, so the balancer goes by their number. The planner's tests vary sizes and traffic.

use super::plan::{Plan, Theme};
use super::replicas::{describe, partitions};
use crate::random::Random;
use crate::runs::{explore, number};
use millstream::metadata::{Image, Partition, Resource};
use millstream::types::{NodeId, PartitionIndex};

pub const DECOMMISSION: &str = "millstream.decommission.brokers";
const SEEDS: u64 = 6;

impl Plan {
    /// The first plan of the seed's theme from that seed on in which replicas have somewhere to go, with the balancer.
    pub fn with_balancer(seed: u64) -> Plan {
        let has_room =
            |plan: &Plan| plan.has_records() && plan.brokers.len() > plan.replicas as usize;
        let mut plans = (0..1000).map(|skipped| Plan::draw(seed + skipped * 1000 * Theme::COUNT));
        let mut plan = plans.find(has_room).unwrap_or_else(|| Plan::draw(seed));
        plan.enable_balancer(&mut Random::new(seed).fork("balancer"));
        plan
    }

    /// Turns the balancer on.
    pub fn enable_balancer(&mut self, random: &mut Random) {
        let settings = [
            (
                "millstream.balancer.rebuild.timeout.ms",
                random.magnitude(100, 5_000),
            ),
            (
                "millstream.balancer.max.copies.per.broker",
                random.between(1, 3),
            ),
            (
                "millstream.balancer.min.bytes.per.second",
                random.magnitude(20_000, 400_000),
            ),
            (
                "millstream.balancer.max.bytes.per.second",
                *random.pick(&[100_000, 100_000, 1 << 40]),
            ),
        ];
        self.settings
            .extend(settings.map(|(name, value)| (name, value.to_string())));
        self.settings
            .push(("millstream.balancer.enable", "true".into()));
        self.has_balancer = true;
    }
}

/// Checks a decision's changes of replicas, and returns their number. The operator's own reassignments may lower
/// redundancy, so beside those only the start of a copy is known to be the balancer's.
pub fn check_moves(before: &Image, after: &Image, operator_reassigns: bool) -> u64 {
    let factor = |it: &Partition| it.replicas.len() - it.adding.len();
    let mut moves = 0;
    for (topic, key, new) in partitions(after) {
        let found = before.partition(key.0, PartitionIndex(key.1));
        let Some((_, old)) = found.filter(|(_, old)| old.replicas != new.replicas) else {
            continue;
        };
        let is_listed = |image: &Image| {
            let copies =
                image.config_value(&Resource::cluster(), "millstream.balancer.state.copies");
            copies.is_some_and(|it| it.contains(&format!("{}:{}:", key.0, key.1)))
        };
        if operator_reassigns && (is_listed(before) || !is_listed(after)) {
            continue;
        }
        moves += 1;
        assert!(
            factor(new) >= factor(old) && new.isr.len() >= old.isr.len(),
            "a move loses redundancy: {} became {}",
            describe((topic, key, old)),
            describe((topic, key, new))
        );
    }
    moves
}

/// Checks that the brokers which stay have their share of the replicas, and the others none that could be elsewhere.
pub fn check_even(image: &Image) {
    let marked = image
        .config_value(&Resource::cluster(), DECOMMISSION)
        .unwrap_or("");
    let stays = |node: &NodeId| marked != node.to_string();
    let brokers = image.brokers().filter(|it| it.is_active()).map(|it| it.id);
    let brokers: Vec<NodeId> = brokers.filter(stays).collect();
    let held = |node: &NodeId| {
        partitions(image)
            .filter(|(.., it)| it.replicas.contains(node))
            .count()
    };
    let counts: Vec<usize> = brokers.iter().map(held).collect();
    assert!(
        counts
            .iter()
            .all(|a| counts.iter().all(|b| a.abs_diff(*b) <= 1)),
        "brokers {brokers:?} are left with {counts:?} replicas"
    );
    for (topic, key, partition) in partitions(image) {
        assert!(
            partition.replicas.iter().all(stays) || partition.replicas.len() > brokers.len(),
            "broker {marked} is not drained: {}",
            describe((topic, key, partition))
        );
    }
}

/// `SIM_BALANCERS=300`: so many seeds; `SIM_FIRST=1000`: from that one on. `SIM_SEED=7`: only this one, aloud.
#[test]
fn the_balancer_keeps_the_promises() {
    let bug = super::planted::chosen_bug();
    let run = |seed, detail| {
        let test = "several::balancer::the_balancer_keeps_the_promises";
        let plan = Plan::with_balancer(seed);
        crate::runs::attempt(seed, bug, (detail, test), |trace| super::play(&plan, trace))
    };
    if let Some(seed) = number("SIM_SEED") {
        println!("{:?}", Plan::with_balancer(seed));
    }
    let count = number("SIM_BALANCERS").unwrap_or(SEEDS);
    let Some(total) = explore(count, run) else {
        return;
    };
    assert!(count < SEEDS || total.counts.0.contains_key("balancer moves"));
}
