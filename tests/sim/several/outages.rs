//! Disturbances that Apache Kafka rides out, with default timeouts and producers of both `acks`.
//!
//! # The rule
//!
//! If no process dies and every outage is shorter than Kafka's timeouts, no acknowledged record is lost, whatever its
//! `acks`. No replica commits records alone, and links that are slow but work cause no election at all.
//!
//! # The faults
//!
//! One after the other, for up to [`OUTAGE_US_MAX`]: a machine or two lose their links in one direction or both, a
//! firewall drops the packets for a port, a process is paused, or a disk hangs. Or a machine's links have so little
//! bandwidth that one batch takes longer than that. Producers with `acks=1` begin at any time, also during an outage and
//! while leaders return.
//!
//! # Planned changes and refused connections
//!
//! A second set of scenes loses no acknowledged record either. An operator reassigns partitions, cancels that, elects
//! preferred leaders and puts brokers into maintenance, with or without the balancer, while some followers are far away.
//! A proxy in front of a broker restarts: it closes the connections between that broker and the other nodes, and refuses new
//! ones. That looks like the end of the process, so a replica may commit alone meanwhile. Every reassignment must end.
//!
//! `SIM_OUTAGES=3000`: so many seeds of each set. `SIM_SEED=7`: only this one, aloud.

use super::cluster::{BROKER_PORT, CONTROLLER_PORT, host};
use super::faults::{CALM_US, Fault, SECOND_US, Symptom, ways_from};
use super::fleet::Fleet;
use super::founder::Founder;
use super::ledger::{Counts, Ledger, Phase};
use super::operator::Operator;
use super::plan::{Plan, Theme};
use super::producer::Producer;
use super::{HEALED_US_MAX, TOPIC};
use crate::network::Filter;
use crate::random::Random;
use crate::runs::{
    Failure, attempt, blame, catch_all, explore_covering, mutation_of_the_environment, number,
};
use crate::trace::{Detail, Trace};
use millstream::internal::Bug;
use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;

const SEEDS: u64 = 3;
const COVERAGE_SEEDS: u64 = 12;
/// What a run of [`COVERAGE_SEEDS`] must have seen.
const COVERAGE: [&str; 3] = ["acks=1 records", "slow links", "elections of the topic"];
/// Kafka's session of 9 s, less its heartbeat interval and a moment to reconnect.
const OUTAGE_US_MAX: u64 = 6_500_000;
const POLL_US: u64 = 100_000;

/// Each with the seed at which its search begins.
const BUGS: [(Bug, u64); 3] = [
    (Bug::UnreachableLeaderReplaced, 16),
    (Bug::TransferCountsAsSilence, 33),
    (Bug::HandoverSkipped, 192),
];

/// The same for the second set of scenes.
const PLANNED_COVERAGE: [&str; 3] = ["acks=1 records", "reassignments", "restarted proxies"];
const PLANNED_BUGS: [(Bug, u64); 2] = [
    (Bug::UnreachableLeaderReplaced, 0),
    (Bug::HandoverSkipped, 82),
];

/// The restart of a proxy.
#[derive(Debug)]
struct Restart {
    /// When it refuses connections.
    during_us: std::ops::Range<u64>,
    /// What it carries.
    filters: Vec<Filter>,
}

struct Scene {
    plan: Plan,
    /// The acks of each steady producer, and when it begins.
    producers: Vec<(i16, u64)>,
    /// The acks, time and size of the large batches.
    bulk: Option<(i16, u64, usize)>,
    has_outages: bool,
    has_operator: bool,
    restarts: Vec<Restart>,
}

impl Scene {
    /// A cluster with default timeouts, without faults and producers.
    fn calm(seed: u64, random: &mut Random) -> Scene {
        let is_fit = |plan: &Plan| {
            plan.themes == [Theme::Machines]
                && plan.machines.iter().all(|(shards, _)| *shards <= 3)
                && !plan.has_acls
        };
        let mut plans = (seed * 1000..).map(|n| Plan::draw(Theme::Machines.seed(n)));
        let mut plan = plans.find(is_fit).expect("the search has no end");
        let is_timeout = |name: &str| {
            let prefixes = ["broker.", "replica.", "leader.", "controller.", "unclean."];
            prefixes.iter().any(|prefix| name.starts_with(prefix))
        };
        plan.settings.retain(|(name, _)| !is_timeout(name));
        let is_unclean = random.one_in(3).to_string();
        plan.settings
            .push(("unclean.leader.election.enable", is_unclean));
        plan.replicas = *random.pick(&[2, 3, 3, 3, 3]);
        (plan.segment_bytes, plan.timeout_us) = (1 << 20, SECOND_US);
        plan.weather.network.reset_one_in = 0;
        plan.detours.values_mut().for_each(|us| *us /= 4);
        plan.faults.clear();
        Scene {
            plan,
            producers: Vec::new(),
            bulk: None,
            has_outages: false,
            has_operator: false,
            restarts: Vec::new(),
        }
    }

    fn draw(seed: u64) -> Scene {
        let random = &mut Random::new(seed).fork("outages");
        let mut scene = Scene::calm(seed, random);
        let mut at_us = CALM_US + random.below(2 * SECOND_US);
        let is_slow = random.one_in(3);
        if is_slow {
            at_us = scene.add_slow_links(at_us, random);
        }
        let first_us = at_us;
        for _ in 0..random.between(u64::from(!is_slow), if is_slow { 1 } else { 3 }) {
            at_us += scene.add_outage(at_us, random) + random.between(SECOND_US, 4 * SECOND_US);
        }
        scene.plan.duration_us = at_us + 4 * SECOND_US;
        scene.plan.faults.sort_by_key(|(at_us, ..)| *at_us);
        let start_us = match random.below(4) {
            0 | 1 => 0,
            2 => first_us + random.below(SECOND_US) - SECOND_US / 2,
            _ => random.between(first_us, at_us),
        };
        scene.producers.push((-1, 0));
        (scene.producers).extend(vec![(1, start_us); *random.pick(&[0, 1, 1, 1, 2])]);
        scene
    }

    /// Seeds take turns: a proxy restarts, an operator works, or both.
    fn draw_planned(seed: u64) -> Scene {
        let random = &mut Random::new(seed).fork("planned");
        let mut scene = Scene::calm(seed, random);
        let first_us = CALM_US + random.below(2 * SECOND_US);
        let mut at_us = first_us;
        if seed % 3 != 1 {
            for _ in 0..*random.pick(&[1, 1, 2]) {
                at_us +=
                    scene.add_restart(at_us, random) + random.between(SECOND_US, 3 * SECOND_US);
            }
        }
        scene.has_operator = !seed.is_multiple_of(3);
        if scene.has_operator {
            at_us = at_us.max(first_us + 6 * SECOND_US);
            let (far, delay_us) = (scene.any_broker(random), random.between(5_000, 60_000));
            for (_, to) in ways_from(far, scene.plan.machines.len()) {
                let detour = Fault::Detour(to, delay_us, at_us - CALM_US);
                scene.plan.faults.push((CALM_US, far, detour));
            }
            scene.plan.settings.extend(match random.below(5) {
                0 => Some(("leader.imbalance.check.interval.seconds", "2".to_owned())),
                1 => Some(("millstream.balancer.enable", "true".to_owned())),
                2 => Some(no_returns()),
                _ => None,
            });
        }
        scene.plan.duration_us = at_us + SECOND_US;
        let start_us = match random.one_in(4) {
            true => first_us + random.below(SECOND_US) - SECOND_US / 2,
            false => 0,
        };
        scene.producers = vec![(-1, 0), (1, start_us)];
        scene
    }

    /// Returns its length.
    fn add_restart(&mut self, at_us: u64, random: &mut Random) -> u64 {
        let (us, broker) = (
            random.between(300_000, OUTAGE_US_MAX),
            self.any_broker(random),
        );
        let carries_all = random.one_in(2);
        let mut filters = Vec::new();
        for (_, other) in ways_from(broker, self.plan.machines.len()) {
            let ways = [
                (other, broker, BROKER_PORT),
                (broker, other, CONTROLLER_PORT),
                (other, broker, CONTROLLER_PORT),
                (broker, other, BROKER_PORT),
            ];
            let carried = &ways[..if carries_all { 4 } else { 2 }];
            filters.extend(carried.iter().map(|&(from, to, port)| Filter {
                from: host(from),
                to: SocketAddr::new(host(to), port),
                rejects: true,
            }));
        }
        let during_us = at_us..at_us + us;
        self.restarts.push(Restart { during_us, filters });
        us
    }

    /// Stops and starts the proxies that are due in this span of the scene's time.
    fn restart_proxies(&self, fleet: &mut Fleet<'_>, span_us: std::ops::Range<u64>) {
        for restart in &self.restarts {
            let stops = span_us.contains(&restart.during_us.start);
            let starts = span_us.contains(&restart.during_us.end);
            if !stops && !starts {
                continue;
            }
            (fleet.world).note(format_args!("{restart:?}: stops {stops}, starts {starts}"));
            (fleet.audit.ledger.borrow_mut().counts).add("restarted proxies", u64::from(stops));
            fleet.world.change_ways(|network, now_us| {
                for filter in &restart.filters {
                    if stops {
                        network.close_connections(*filter);
                        network.add_filter(*filter);
                    }
                    if starts {
                        network.remove_filter(*filter, now_us);
                    }
                }
            });
        }
    }

    fn any_broker(&self, random: &mut Random) -> usize {
        let brokers = &self.plan.brokers;
        random.between(brokers.start as u64, brokers.end as u64 - 1) as usize
    }

    /// Limits what a broker sends to the others, and has large batches cross those links. Returns when that ends.
    fn add_slow_links(&mut self, at_us: u64, random: &mut Random) -> u64 {
        let (bytes, us) = (random.between(300_000, 900_000), 16 * SECOND_US);
        let (machine, seconds) = (self.any_broker(random), random.between(2, 7));
        for (_, to) in ways_from(machine, self.plan.machines.len()) {
            let throttle = Fault::Throttle(to, bytes / seconds, us);
            self.plan.faults.push((at_us, machine, throttle));
        }
        let acks = *random.pick(&[-1, 1]);
        self.bulk = Some((acks, at_us + random.below(SECOND_US), bytes as usize));
        at_us + us + SECOND_US
    }

    /// Returns its length.
    fn add_outage(&mut self, at_us: u64, random: &mut Random) -> u64 {
        self.has_outages = true;
        let (us, machines) = (
            random.between(300_000, OUTAGE_US_MAX),
            self.plan.machines.len(),
        );
        let mut victims = vec![self.any_broker(random)];
        if random.one_in(5) {
            victims.push(random.below(machines as u64) as usize);
            victims.dedup();
        }
        let kind = random.below(10);
        let port = *random.pick(&[BROKER_PORT, BROKER_PORT, CONTROLLER_PORT]);
        for victim in victims {
            let others = || ways_from(victim, machines).map(|(_, other)| other);
            let outbound = others().map(|other| (victim, Fault::Cut(other, us)));
            let inbound = others().map(|other| (other, Fault::Cut(victim, us)));
            let (to, rejects) = (victim, false);
            let filter = Fault::Filter {
                to,
                port,
                rejects,
                us,
            };
            let faults: Vec<(usize, Fault)> = match kind {
                0..=3 => outbound.chain(inbound).collect(),
                4 => outbound.collect(),
                5 => inbound.collect(),
                6 | 7 => others().map(|other| (other, filter)).collect(),
                8 => vec![(victim, Fault::Pause(us))],
                _ => vec![(victim, Fault::Disk(0, Symptom::Hanging, us))],
            };
            let timed = faults
                .into_iter()
                .map(|(machine, fault)| (at_us, machine, fault));
            self.plan.faults.extend(timed);
        }
        us
    }

    fn play(&self, trace: &Rc<RefCell<Trace>>) -> Counts {
        let plan = &self.plan;
        let mut fleet = Fleet::start(plan, trace);
        let (ledger, began_us) = (fleet.audit.ledger.clone(), fleet.world.now_us());
        let random = &mut Random::new(plan.seed).fork("clients");
        let mut clients = 0;
        let mut producer = |acks, start_us| {
            clients += 1;
            Producer::new(clients, plan, random, ledger.clone())
                .with_acks(acks, began_us + start_us)
        };
        let steady = self.producers.iter();
        let mut producers: Vec<_> = steady.map(|(acks, us)| producer(*acks, *us)).collect();
        if let Some((acks, at_us, bytes)) = self.bulk {
            producers.push(producer(acks, at_us).in_bulk(plan.partitions.min(3), bytes));
        }
        let founder = Founder::new(plan, ledger.clone());
        fleet.world.add_actor(Box::new(founder), began_us);
        for producer in producers {
            fleet.world.add_actor(Box::new(producer), began_us);
        }
        fleet.run_for(CALM_US);
        let was_whole = smallest_isr(&ledger.borrow()) == plan.replicas as usize;
        if self.has_operator {
            let operator = Operator::of_leaders(plan, ledger.clone());
            fleet
                .world
                .add_actor(Box::new(operator), began_us + CALM_US);
        }
        let only_rides_out = !self.has_operator && self.restarts.is_empty();
        while fleet.world.now_us() < began_us + plan.duration_us {
            let from_us = fleet.world.now_us() - began_us;
            fleet.run_for(POLL_US);
            let until_us = fleet.world.now_us() - began_us;
            self.restart_proxies(&mut fleet, from_us..until_us);
            let commits_alone = plan.min_in_sync == 1 && smallest_isr(&ledger.borrow()) == 1;
            assert!(
                !only_rides_out || !was_whole || !commits_alone,
                "one replica commits alone"
            );
        }
        fleet.heal();
        ledger.borrow_mut().phase = Phase::Finishing;
        let until_us = fleet.world.now_us() + HEALED_US_MAX;
        let replicas = loop {
            fleet.run_for(POLL_US);
            let replicas = fleet.audit.replicas(&mut fleet.world);
            let is_done = ledger.borrow().done.len() == clients as usize;
            match replicas
                .unequal()
                .or_else(|| open_reassignment(&ledger.borrow()))
            {
                None if is_done => break replicas,
                missing => assert!(fleet.world.now_us() < until_us, "not healed: {missing:?}"),
            }
        };
        fleet.audit.check_contents(&mut fleet.world, |_| true);
        replicas.check_at_last(&mut ledger.borrow_mut());
        let ledger = ledger.take();
        for kind in ["acks=1 records lost", "records lost legitimately"] {
            let lost = ledger.counts.0.get(kind).copied().unwrap_or(0);
            assert!(
                lost == 0,
                "{lost} acknowledged records are lost: {:?}",
                plan.faults
            );
        }
        let partitions = ledger
            .image
            .topic(TOPIC)
            .expect("it was created")
            .partitions
            .values();
        let elections: i32 = partitions.map(|it| it.leader_epoch.0).sum();
        assert!(
            self.has_outages || !only_rides_out || elections == 0,
            "slow links have caused {elections} elections"
        );
        let mut counts = ledger.counts;
        counts.add("elections of the topic", elections as u64);
        counts
    }
}

/// The size of the topic's smallest ISR, or 0 before it is created.
fn smallest_isr(ledger: &Ledger) -> usize {
    let partitions = (ledger.image.topic(TOPIC).into_iter()).flat_map(|it| it.partitions.values());
    partitions.map(|it| it.isr.len()).min().unwrap_or(0)
}

fn no_returns() -> (&'static str, String) {
    ("auto.leader.rebalance.enable", "false".to_owned())
}

fn open_reassignment(ledger: &Ledger) -> Option<String> {
    let mut partitions = ledger.image.partitions();
    let (topic, index, _) = partitions.find(|(.., it)| !it.removing.is_empty())?;
    Some(format!(
        "the reassignment of {}-{index} is open",
        topic.name
    ))
}

fn run(seed: u64, bug: Option<Bug>, detail: Detail) -> Result<Counts, Box<Failure>> {
    let (scene, test) = (Scene::draw(seed), "several::outages::short_outages");
    attempt(seed, bug, (detail, test), |trace| scene.play(trace))
}

#[test]
fn short_outages_and_slow_links_lose_no_acknowledged_record() {
    let bug = mutation_of_the_environment(&BUGS.map(|(bug, _)| bug));
    if let Some(seed) = number("SIM_SEED") {
        println!("{:?}", Scene::draw(seed).plan);
    }
    let count = number("SIM_OUTAGES").unwrap_or(SEEDS);
    explore_covering(count, COVERAGE_SEEDS, &COVERAGE, |seed, detail| {
        run(seed, bug, detail)
    });
}

#[test]
fn each_planted_bug_of_early_failover_loses_records() {
    for (bug, first) in BUGS {
        catch_all(&[(bug, 500)], |index, planted, detail| {
            let seed = first + index;
            let scene = Scene::draw(seed);
            if scene.has_outages == (bug == Bug::TransferCountsAsSilence) {
                return Ok(());
            }
            blame(planted, "are lost", |bug| run(seed, bug, detail))
        });
    }
}

fn run_planned(seed: u64, bug: Option<Bug>, detail: Detail) -> Result<Counts, Box<Failure>> {
    let (scene, test) = (
        Scene::draw_planned(seed),
        "several::outages::planned_changes",
    );
    attempt(seed, bug, (detail, test), |trace| scene.play(trace))
}

#[test]
fn planned_changes_and_refused_connections_lose_no_acknowledged_record() {
    let bug = mutation_of_the_environment(&PLANNED_BUGS.map(|(bug, _)| bug));
    if let Some(seed) = number("SIM_SEED") {
        println!("{:?}", Scene::draw_planned(seed).plan);
    }
    let count = number("SIM_OUTAGES").unwrap_or(SEEDS);
    explore_covering(count, COVERAGE_SEEDS, &PLANNED_COVERAGE, |seed, detail| {
        run_planned(seed, bug, detail)
    });
}

#[test]
fn each_planted_bug_of_planned_changes_and_refused_connections_loses_records() {
    for (bug, first) in PLANNED_BUGS {
        catch_all(&[(bug, 500)], |index, planted, detail| {
            let seed = first + index;
            let scene = Scene::draw_planned(seed);
            // Only a refusal, or only the operator, replaces a leader.
            let is_promising = match bug {
                Bug::UnreachableLeaderReplaced => !scene.has_operator,
                _ => scene.restarts.is_empty() && scene.plan.settings.contains(&no_returns()),
            };
            if !is_promising {
                return Ok(());
            }
            blame(planted, "are lost", |bug| run_planned(seed, bug, detail))
        });
    }
}
