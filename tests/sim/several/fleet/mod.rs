//! The machines of a running cluster: applies the plan's faults to them, and restarts their processes.

mod disks;

use super::audit::Audit;
use super::cluster::{self, CONTROLLER, Launcher, registered_machine};
use super::faults::Fault;
use super::plan::Plan;
use crate::disk::Crash;
use crate::network::{Link, Way};
use crate::trace::Trace;
use crate::weather::Weather;
use crate::world::World;
use disks::Disks;
use millstream::internal::Round;
use millstream::server::Worker;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The pause before a process that has failed is started again.
const RESTART_US: u64 = 1_500_000;

/// What is to be done at a time.
enum Step {
    Begin(Fault),
    Boot(usize),
    Heal(Vec<Way>),
    Resume(Link),
    /// The operator notices that the machine has the wrong metadata.
    Repair(usize),
}

#[derive(Default)]
struct Machine {
    /// It was asked to stop, and is to stay down for so long.
    stopping: Option<u64>,
    /// Its power fails when it has created more than so many segments, for so long.
    doomed: Option<(u64, u64)>,
    /// Its process may have met a controller with the wrong metadata, and so may refuse to go on.
    has_met_impostor: bool,
    /// It is a duplicate that was taken out of service.
    is_retired: bool,
    disks: Disks,
}

/// See the module.
pub struct Fleet<'a> {
    /// The machines, the network and the clients.
    pub world: World<Round>,
    /// The checks.
    pub audit: Audit,
    plan: &'a Plan,
    launcher: Rc<Launcher>,
    machines: Vec<Machine>,
    /// By time and order of scheduling.
    agenda: BTreeMap<(u64, u64), Step>,
    scheduled: u64,
    paused_until_us: u64,
}

impl<'a> Fleet<'a> {
    /// Starts all machines but the spare.
    pub fn start(plan: &'a Plan, trace: &Rc<RefCell<Trace>>) -> Fleet<'a> {
        let mut world = World::without_machines(plan.seed, plan.weather.clone(), trace.clone());
        let mut fleet = Fleet {
            launcher: cluster::build(&mut world, plan),
            world,
            audit: Audit::new(plan),
            plan,
            machines: plan.machines.iter().map(|_| Machine::default()).collect(),
            agenda: BTreeMap::new(),
            scheduled: 0,
            paused_until_us: 0,
        };
        for machine in 0..plan.brokers.end {
            fleet.boot(machine);
        }
        fleet.take_detours(plan.detours.keys().copied());
        for (at_us, fault) in &plan.faults {
            fleet.schedule(*at_us, Step::Begin(fault.clone()));
        }
        fleet
    }

    /// Lets time pass, and does what is on the agenda.
    pub fn run_for(&mut self, us: u64) {
        let until_us = self.world.now_us() + us;
        while self.world.now_us() < until_us {
            let now_us = self.world.now_us();
            let step_us = self
                .agenda
                .keys()
                .next()
                .map_or(u64::MAX, |(at_us, _)| *at_us);
            if step_us <= now_us {
                let (_, step) = self.agenda.pop_first().expect("just seen");
                self.take(step);
            } else {
                let next_us = self.audit.due_us(now_us).min(step_us).min(until_us);
                self.world.run_while(next_us, |world| {
                    !self.audit.has_news(world) && doomed(&self.machines, world).is_none()
                });
            }
            self.audit.observe(&mut self.world);
            self.reap();
            if let Some((machine, down_us)) = doomed(&self.machines, &self.world) {
                self.machines[machine].doomed = None;
                // The delay lets the first append to the new segment happen, or not.
                let delay_us = down_us % self.plan.weather.disk.task.high_us / 8;
                self.schedule(
                    delay_us,
                    Step::Begin(Fault::Crash(machine, Crash::PowerLoss, down_us)),
                );
            }
        }
    }

    /// No more faults: mistakes are repaired, what is down starts, what is cut heals.
    pub fn heal(&mut self) {
        for machine in self.audit.impostors.clone().into_iter().rev() {
            self.repair(machine);
        }
        self.world.set_weather(Weather::calm());
        self.world
            .change_ways(|network, now_us| network.heal_all(now_us));
        for step in std::mem::take(&mut self.agenda).into_values() {
            if matches!(step, Step::Boot(_)) {
                self.schedule(0, step);
            }
        }
        for machine in &mut self.machines {
            machine.stopping = machine.stopping.map(|_| 0);
            machine.doomed = None;
            machine.disks.swap = None;
        }
        if let Some(original) = self.plan.duplicated {
            let loser = if self.is_replaced(original) {
                original
            } else {
                self.plan.brokers.end
            };
            self.machines[loser].is_retired = true;
            self.crash(loser, Crash::Kill);
        }
    }

    /// Whether every process runs and none is about to end.
    pub fn is_steady(&self) -> bool {
        self.agenda.is_empty()
            && self.world.now_us() >= self.paused_until_us
            && self
                .machines
                .iter()
                .all(|machine| machine.stopping.is_none())
    }

    fn schedule(&mut self, after_us: u64, step: Step) {
        self.scheduled += 1;
        self.agenda
            .insert((self.world.now_us() + after_us, self.scheduled), step);
    }

    fn count(&self, kind: &'static str) {
        self.audit.ledger.borrow_mut().counts.add(kind, 1);
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Begin(fault) => self.begin(fault),
            Step::Boot(machine) => self.boot(machine),
            Step::Repair(machine) => self.repair(machine),
            Step::Resume(link) => self
                .world
                .change_ways(|network, now_us| network.resume(link, now_us)),
            Step::Heal(ways) => {
                self.world.change_ways(|network, now_us| {
                    ways.iter().for_each(|way| network.heal_way(*way, now_us));
                });
                self.take_detours(ways.into_iter());
            }
        }
    }

    /// These ways are as slow as they always are.
    fn take_detours(&mut self, ways: impl Iterator<Item = Way>) {
        let detours = &self.plan.detours;
        self.world.change_ways(|network, _| {
            for (way, us) in ways.filter_map(|way| detours.get_key_value(&way)) {
                network.slow_way(*way, *us);
            }
        });
    }

    fn boot(&mut self, machine: usize) {
        if self.machines[machine].is_retired {
            return;
        }

        self.swap_disks(machine);
        if self.audit.impostors.contains(&machine) {
            return;
        }
        if self.must_wait_for_repair(machine) {
            return self.schedule(RESTART_US, Step::Boot(machine));
        }
        self.machines[machine].has_met_impostor = self.audit.impostors.contains(&CONTROLLER);
        self.audit.started(machine);
        if let Err(error) = self.world.boot(machine, None) {
            self.resolve_refusal(machine, &error);
        }
    }

    fn crash(&mut self, machine: usize, how: Crash) {
        // What it has committed goes on being so.
        self.audit.check_ends(&mut self.world);
        self.machines[machine].stopping = None;
        self.world.crash(machine, how);
        self.audit.follow_controller(&mut self.world);
        if how == Crash::PowerLoss {
            self.audit.damage(machine);
        }
    }

    fn begin(&mut self, fault: Fault) {
        match fault {
            Fault::Crash(machine, ..)
            | Fault::Stop(machine, _)
            | Fault::Pause(machine, _)
            | Fault::Backup(machine)
                if self.audit.impostors.contains(&machine) => {}
            Fault::Crash(machine, how, down_us) => {
                if self.world.machines[machine].is_up() {
                    self.schedule(down_us, Step::Boot(machine));
                }
                self.crash(machine, how);
                self.count(match how {
                    Crash::Kill => "kills",
                    Crash::PowerLoss => "power failures",
                });
            }
            Fault::PowerLossAtRoll(machine, down_us) => {
                let segments = self.world.machines[machine].disk.segments_created();
                self.machines[machine].doomed = Some((segments, down_us));
            }
            Fault::Stop(machine, down_us) => {
                if self.world.machines[machine].is_up() && self.machines[machine].stopping.is_none()
                {
                    self.world.ask_to_stop(machine);
                    self.machines[machine].stopping = Some(down_us);
                    self.count("shutdowns");
                }
            }
            Fault::Pause(machine, us) => {
                self.world.pause(machine, us);
                self.paused_until_us = self.paused_until_us.max(self.world.now_us() + us);
                self.count("pauses");
            }
            Fault::Cut(ways, us) => {
                self.world.change_ways(|network, _| {
                    ways.iter().for_each(|way| network.cut_way(*way));
                });
                self.schedule(us, Step::Heal(ways));
                self.count("network faults");
            }
            Fault::Slow(way, detour_us, us) => {
                self.world
                    .change_ways(|network, _| network.slow_way(way, detour_us));
                self.schedule(us, Step::Heal(vec![way]));
                self.count("network faults");
            }
            Fault::Stall(machine, nth, us) => {
                let mut stalled = None;
                self.world.change_ways(|network, _| {
                    stalled =
                        network.stall(cluster::host(machine), cluster::controller_address(), nth);
                });
                if let Some(link) = stalled {
                    self.schedule(us, Step::Resume(link));
                    self.count("stalled connections");
                }
            }
            Fault::Backup(machine) => self.back_up(machine),
            Fault::Swap(machine, swap) => self.machines[machine].disks.swap = Some(swap),
            Fault::Duplicate => {
                self.boot(self.plan.brokers.end);
                self.count("duplicate processes");
            }
        }
    }

    /// Whether another machine holds the registration of this one's `node.id`.
    fn is_replaced(&self, machine: usize) -> bool {
        let registered =
            registered_machine(&self.audit.ledger.borrow().image, self.plan.node(machine));
        registered.is_some_and(|registered| registered != machine)
    }

    /// Ends the processes that have stopped, and schedules their next start.
    fn reap(&mut self) {
        for machine in 0..self.machines.len() {
            let process = &self.world.machines[machine];
            if !process.is_up() || !process.is_stopped() || self.audit.impostors.contains(&machine)
            {
                continue;
            }
            let down_us = self.machines[machine].stopping.take();
            if down_us.is_none() {
                let failure = process.first().and_then(Worker::failure);
                let has_cause =
                    self.machines[machine].has_met_impostor || self.is_replaced(machine);
                assert!(
                    has_cause && failure.is_some(),
                    "machine {machine} stops by itself: {failure:?}"
                );
                self.world
                    .note(format_args!("process {machine} fails: {failure:?}"));
                self.count("refusals to go on");
            }
            self.world.end_process(machine);
            self.schedule(down_us.unwrap_or(RESTART_US), Step::Boot(machine));
        }
    }
}

/// A machine whose power is to fail now, and for how long.
fn doomed(machines: &[Machine], world: &World<Round>) -> Option<(usize, u64)> {
    machines.iter().enumerate().find_map(|(index, machine)| {
        let (segments, down_us) = machine.doomed?;
        (world.machines[index].disk.segments_created() > segments).then_some((index, down_us))
    })
}
