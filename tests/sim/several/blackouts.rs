//! All machines lose power under load, and one of them comes back much later than the others.
//!
//! # The rule
//!
//! With `flush.messages=1` and `min.insync.replicas=2`, no acknowledged record is lost. Whatever has happened to
//! `flush.messages` or to a disk, no crashed replica is elected while the missing one is eligible (`elections.rs`).
//!
//! `SIM_BLACKOUTS=3000`: so many seeds. `SIM_SEED=7`: only this one, aloud.

use super::brokers::{Brokers, Heard};
use super::faults::{CALM_US, Contents, Fault, SECOND_US, Swap};
use super::fleet::Fleet;
use super::founder::Founder;
use super::ledger::{Counts, Ledger, Phase};
use super::operator::config_change;
use super::plan::{Plan, Theme};
use super::producer::Producer;
use super::{HEALED_US_MAX, TOPIC};
use crate::disk::Crash;
use crate::network::Told;
use crate::random::Random;
use crate::runs::{Failure, attempt, explore_covering, number};
use crate::trace::{Detail, Trace};
use crate::world::{Actor, Stage};
use millstream::metadata::Resource;
use millstream::wire::IncrementalAlterConfigsResponse;
use std::cell::RefCell;
use std::rc::Rc;

const SEEDS: u64 = 6;
const COVERAGE_SEEDS: u64 = 24;
const COVERAGE: [&str; 1] = ["partitions that wait"];
/// A session of the missing broker, and time to spare.
const FENCING_US_MAX: u64 = 30 * SECOND_US;
/// The missing machine stays away for so long after that.
const ABSENCE_US: u64 = 8 * SECOND_US;
const POLL_US: u64 = 100_000;
/// The replicas have synced their records within this time after a change.
const SETTLE_US: u64 = 2 * SECOND_US;

/// What happens beside the blackout.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Twist {
    None,
    /// An earlier one, after which all machines have returned.
    Repeated,
    /// The topic gets this `flush.messages` so many microseconds before. Until then it has the opposite.
    Setting(i64, u64),
    /// A machine returns with these contents in its second log directory.
    Disk(Contents),
}

struct Scene {
    plan: Plan,
    twist: Twist,
    missing: usize,
}

impl Scene {
    fn draw(seed: u64) -> Scene {
        let random = &mut Random::new(seed).fork("blackouts");
        let is_fit = |plan: &Plan| {
            plan.themes == [Theme::Machines]
                && plan.voters >= 3
                && plan.machines.iter().all(|(shards, _)| *shards <= 3)
                && !plan.has_acls
        };
        let mut plans = (seed * 1000..).map(|n| Plan::draw(Theme::Machines.seed(n)));
        let mut plan = plans.find(is_fit).expect("the search has no end");
        let before_us = random.magnitude(1_000, 2 * SETTLE_US);
        let twist = match seed % 6 {
            0 | 1 => Twist::None,
            2 => Twist::Repeated,
            3 => Twist::Setting(i64::MAX, before_us),
            4 => Twist::Setting(1, before_us),
            _ => Twist::Disk(*random.pick(&[Contents::Empty, Contents::Backup])),
        };
        (plan.replicas, plan.min_in_sync, plan.toggles_elr) = (3, 2, false);
        plan.settings
            .retain(|(name, _)| *name != "min.insync.replicas");
        plan.settings.push(("min.insync.replicas", "2".into()));
        if !matches!(twist, Twist::Setting(1, _)) {
            (plan.settings).push(("log.flush.interval.messages", "1".into()));
        }
        plan.producers = plan.producers.min(2);
        plan.faults.clear();
        // Two voters cannot keep a leader for long if their connection is reset again and again.
        plan.weather.network.reset_one_in = 0;
        let brokers = Vec::from_iter(plan.brokers.clone());
        let missing = *random.pick(&brokers);
        if let Twist::Disk(contents) = twist {
            let machine = *random.pick(&brokers);
            let swap = Swap {
                contents,
                first_log_dir: 1,
                noticed_after_us: 0,
                is_reversible: true,
            };
            let at_us = CALM_US + random.below(2 * SECOND_US);
            plan.log_dirs = 2;
            plan.faults.push((at_us, machine, Fault::Backup));
            plan.faults.push((at_us, machine, Fault::Swap(swap)));
        }
        // Clients go on until the phase ends.
        plan.duration_us = 10 * FENCING_US_MAX;
        Scene {
            plan,
            twist,
            missing,
        }
    }

    /// Whether every acknowledged record is synced when the power fails.
    fn is_durable(&self) -> bool {
        match self.twist {
            Twist::None | Twist::Repeated | Twist::Disk(_) => true,
            Twist::Setting(messages, before_us) => messages == 1 && before_us >= SETTLE_US,
        }
    }

    fn play(&self, trace: &Rc<RefCell<Trace>>) -> Counts {
        let plan = &self.plan;
        let mut fleet = Fleet::start(plan, trace);
        let (ledger, began_us) = (fleet.audit.ledger.clone(), fleet.world.now_us());
        let random = &mut Random::new(plan.seed).fork("clients");
        let founder = Founder::new(plan, ledger.clone());
        fleet.world.add_actor(Box::new(founder), began_us);
        for client in 1..=plan.producers {
            let producer = Producer::new(client, plan, random, ledger.clone());
            let producer = Box::new(producer.with_acks(-1, began_us));
            fleet.world.add_actor(producer, began_us);
        }
        let all = Vec::from_iter(0..plan.brokers.end);
        let settle = |fleet: &mut Fleet<'_>| {
            // A follower behind a slow link may never catch up with the load.
            let commits = run_until(fleet, HEALED_US_MAX, |ledger| count(ledger, 2) == 0);
            assert!(commits, "an ISR stays below its minimum");
            fleet.run_for(SETTLE_US);
        };
        fleet.run_for(CALM_US + 2 * SECOND_US);
        settle(&mut fleet);
        if self.twist == Twist::Repeated {
            cut_power(&mut fleet, &all, random);
            restore_power(&mut fleet, &all, random);
            // The metadata do not show the outage at once.
            fleet.run_for(FENCING_US_MAX / 2);
            settle(&mut fleet);
        }
        if let Twist::Setting(messages, before_us) = self.twist {
            let setter = Setter {
                brokers: Brokers::new("setter", plan, TOPIC),
                ledger: ledger.clone(),
                messages,
                is_done: false,
            };
            fleet
                .world
                .add_actor(Box::new(setter), fleet.world.now_us());
            let is_set = run_until_exactly(&mut fleet, |ledger| {
                let topic = Resource::topic(TOPIC);
                ledger
                    .image
                    .config_value(&topic, "flush.messages")
                    .is_some()
            });
            assert!(is_set, "flush.messages is not set");
            fleet.run_for(before_us);
        }
        cut_power(&mut fleet, &all, random);
        let survivors = Vec::from_iter(all.iter().copied().filter(|it| *it != self.missing));
        restore_power(&mut fleet, &survivors, random);
        let gone = plan.node(self.missing);
        run_until(&mut fleet, FENCING_US_MAX, |ledger| {
            ledger.image.broker(gone).is_some_and(|it| it.fenced)
        });
        fleet.run_for(ABSENCE_US);
        let offline = count(&ledger.borrow(), 1);
        fleet.audit.check_contents(&mut fleet.world, |_| true);

        fleet.resume(&[self.missing]);
        fleet.heal();
        ledger.borrow_mut().phase = Phase::Finishing;
        let until_us = fleet.world.now_us() + HEALED_US_MAX;
        let replicas = loop {
            fleet.run_for(POLL_US);
            let replicas = fleet.audit.replicas(&mut fleet.world);
            let is_done = ledger.borrow().done.len() == plan.producers as usize;
            match replicas.unequal() {
                None if is_done => break replicas,
                missing => assert!(fleet.world.now_us() < until_us, "not healed: {missing:?}"),
            }
        };
        fleet.audit.check_contents(&mut fleet.world, |_| true);
        replicas.check_at_last(&mut ledger.borrow_mut());
        let mut counts = ledger.take().counts;
        let lost = counts
            .0
            .get("records lost legitimately")
            .copied()
            .unwrap_or(0);
        assert!(
            lost == 0 || !self.is_durable(),
            "{lost} durable records are lost"
        );
        counts.add("partitions that wait", offline as u64);
        counts
    }
}

/// The machines fail within 20 ms.
fn cut_power(fleet: &mut Fleet<'_>, machines: &[usize], random: &mut Random) {
    let mut machines = machines.to_vec();
    random.shuffle(&mut machines);
    for machine in machines {
        fleet.run_for(random.below(4_000));
        fleet.halt(&[machine], Some(Crash::PowerLoss));
    }
}

fn restore_power(fleet: &mut Fleet<'_>, machines: &[usize], random: &mut Random) {
    let mut machines = machines.to_vec();
    random.shuffle(&mut machines);
    for machine in machines {
        fleet.run_for(random.magnitude(1_000, 4 * SECOND_US));
        fleet.resume(&[machine]);
    }
}

/// Returns whether the condition holds within that time.
fn run_until(fleet: &mut Fleet<'_>, us: u64, holds: impl Fn(&Ledger) -> bool) -> bool {
    run_in_steps(fleet, us, POLL_US, holds)
}

/// The same to the millisecond.
fn run_until_exactly(fleet: &mut Fleet<'_>, holds: impl Fn(&Ledger) -> bool) -> bool {
    run_in_steps(fleet, HEALED_US_MAX, 1_000, holds)
}

fn run_in_steps(
    fleet: &mut Fleet<'_>,
    us: u64,
    step_us: u64,
    holds: impl Fn(&Ledger) -> bool,
) -> bool {
    let until_us = fleet.world.now_us() + us;
    while !holds(&fleet.audit.ledger.borrow()) && fleet.world.now_us() < until_us {
        fleet.run_for(step_us);
    }
    holds(&fleet.audit.ledger.borrow())
}

/// The topic's partitions with a smaller ISR than that; 1 before it is created.
fn count(ledger: &Ledger, isr_min: usize) -> usize {
    ledger.image.topic(TOPIC).map_or(1, |topic| {
        let partitions = topic.partitions.values();
        partitions.filter(|it| it.isr.len() < isr_min).count()
    })
}

/// Sets the topic's `flush.messages`.
struct Setter {
    brokers: Brokers<()>,
    ledger: Rc<RefCell<Ledger>>,
    messages: i64,
    is_done: bool,
}

impl Actor for Setter {
    fn told(&mut self, told: Told, stage: &mut Stage<'_>) {
        for heard in self
            .brokers
            .told(told, stage, &mut self.ledger.borrow_mut())
        {
            if let Heard::Answer(answer) = heard {
                let body: IncrementalAlterConfigsResponse<'_> = answer.body();
                self.is_done |= body.responses[0].error_code.is_none();
            }
        }
    }

    fn timer(&mut self, _name: u64, stage: &mut Stage<'_>) {
        if self.is_done {
            return self.brokers.leave(stage);
        }
        self.brokers.give_late_ones_up(stage);
        if let Some(node) = self.brokers.idle(stage) {
            let value = self.messages.to_string();
            let request = config_change(Resource::topic(TOPIC), "flush.messages", value);
            self.brokers
                .ask(node, stage, 1, &request, (5 * SECOND_US, ()));
        }
        stage.after(2 * POLL_US, 0);
    }
}

fn run(seed: u64, detail: Detail) -> Result<Counts, Box<Failure>> {
    let (scene, test) = (Scene::draw(seed), "several::blackouts::synced_replicas");
    attempt(seed, None, (detail, test), |trace| scene.play(trace))
}

#[test]
fn synced_replicas_wait_for_a_late_machine_and_lose_no_record() {
    if let Some(seed) = number("SIM_SEED") {
        let scene = Scene::draw(seed);
        println!(
            "{:?} without {}: {:?}",
            scene.twist, scene.missing, scene.plan
        );
    }
    let count = number("SIM_BLACKOUTS").unwrap_or(SEEDS);
    explore_covering(count, COVERAGE_SEEDS, &COVERAGE, run);
}
