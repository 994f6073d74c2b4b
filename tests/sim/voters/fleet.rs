//! The machines of a running cluster: applies the plan's incidents to them, and restarts their processes.

use super::audit::Audit;
use super::incidents::{Fault, Incident, Trigger};
use super::mistakes::{Mistake, Mistakes, Outcome};
use super::nodes::{Launch, Launcher, host};
use super::plan::Plan;
use super::takeover;
use crate::disk::Crash;
use crate::network::Way;
use crate::random::Random;
use crate::trace::Trace;
use crate::weather::{DiskWeather, Weather, Window};
use crate::world::World;
use millstream::internal::Round;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

enum Step<'a> {
    /// The incident begins to wait for its trigger.
    Arm(&'a Incident),
    /// A machine and its fault, whose roles are machines too.
    Begin(usize, Fault),
    Boot(usize),
    Heal(Way),
    SpeedUpDisk(usize),
    /// The operator notices that the machine runs another cluster.
    Repair(usize),
    /// The single controller is restarted as a voter.
    Grow,
}

#[derive(Default)]
struct Machine {
    /// It was asked to stop, and is to stay down for so long.
    stopping: Option<u64>,
    /// It crashes when its disk dies, and stays down for so long.
    doomed: Option<(Crash, u64)>,
    mistake: Option<Mistake>,
    /// The errors of its disk before its process started.
    disk_errors: u64,
    /// Its process may have met another cluster.
    has_met_foreigner: bool,
    /// Its last process was a voter that was shut down, and saw no disk error.
    is_clean: bool,
}

pub struct Fleet<'a> {
    pub world: World<Round>,
    pub audit: Audit,
    plan: &'a Plan,
    launcher: Rc<Launcher>,
    machines: Vec<Machine>,
    mistakes: Mistakes,
    /// By time and order of scheduling.
    agenda: BTreeMap<(u64, u64), Step<'a>>,
    scheduled: u64,
    armed: Vec<&'a Incident>,
    /// Whether the first machine is still a single controller.
    is_single: bool,
    random: Random,
}

impl<'a> Fleet<'a> {
    pub fn new(plan: &'a Plan, trace: &Rc<RefCell<Trace>>) -> Fleet<'a> {
        let mut world = World::without_machines(plan.seed, plan.weather.clone(), trace.clone());
        let mut fleet = Fleet {
            launcher: Launcher::build(&mut world, plan),
            world,
            audit: Audit::new(plan),
            plan,
            machines: plan.machines.iter().map(|_| Machine::default()).collect(),
            mistakes: Mistakes::new(plan.voters),
            agenda: BTreeMap::new(),
            scheduled: 0,
            armed: Vec::new(),
            is_single: plan.growth_us.is_some(),
            random: Random::new(plan.seed).fork("roles"),
        };
        for (index, machine) in plan.machines.iter().enumerate() {
            if let Some(start_us) = machine.start_us {
                fleet.schedule(start_us, Step::Boot(index));
            }
        }
        if let Some(growth_us) = plan.growth_us {
            fleet.schedule(growth_us, Step::Grow);
        }
        for incident in &plan.incidents {
            fleet.schedule(incident.at_us, Step::Arm(incident));
        }
        fleet
    }

    /// Lets time pass, and does what is on the agenda.
    pub fn run_for(&mut self, us: u64) {
        let until_us = self.world.now_us() + us;
        while self.world.now_us() < until_us {
            let step_us = self
                .agenda
                .keys()
                .next()
                .map_or(u64::MAX, |(at_us, _)| *at_us);
            if step_us <= self.world.now_us() {
                let (_, step) = self.agenda.pop_first().expect("just seen");
                self.take(step);
            } else {
                self.world.run_while(step_us.min(until_us), |world| {
                    !self.audit.has_news(world) && ended(&self.machines, world).is_none()
                });
            }
            for (trigger, machine) in self.audit.observe(&self.world) {
                if let Some(index) = self
                    .armed
                    .iter()
                    .position(|incident| incident.trigger == trigger)
                {
                    let incident = self.armed.remove(index);
                    self.assign_roles(incident, machine);
                }
            }
            while let Some(machine) = ended(&self.machines, &self.world) {
                self.reap(machine);
            }
        }
    }

    /// No more faults: mistakes are repaired, what is down starts, what is cut heals.
    pub fn heal(&mut self) {
        self.world.note(format_args!("healing"));
        self.audit.ledger.borrow_mut().is_healing = true;
        self.world.set_weather(Weather::calm());
        self.world
            .change_ways(|network, now_us| network.heal_all(now_us));
        self.armed.clear();
        for step in std::mem::take(&mut self.agenda).into_values() {
            if matches!(step, Step::Boot(_) | Step::Repair(_) | Step::SpeedUpDisk(_)) {
                self.schedule(0, step);
            }
        }
        for (machine, real) in self.machines.iter_mut().zip(&self.world.machines) {
            machine.stopping = machine.stopping.map(|_| 0);
            (machine.doomed, machine.mistake) = (None, None);
            real.disk.survive();
        }
    }

    /// Whether every process runs and none is about to end.
    pub fn is_steady(&mut self) -> bool {
        self.mistakes
            .note_readmissions(&self.world, &mut self.audit);
        self.agenda.is_empty()
            && self
                .machines
                .iter()
                .all(|machine| machine.stopping.is_none())
    }

    /// Shuts every controller down for good, each within so many microseconds from now.
    pub fn shut_down(&mut self, spread_us: u64) {
        for machine in
            (0..self.machines.len()).filter(|machine| self.plan.machines[*machine].is_controller)
        {
            let after_us = self.random.below(spread_us);
            self.schedule(after_us, Step::Begin(machine, Fault::Stop(u64::MAX / 2)));
        }
    }

    /// A machine whose controller runs.
    pub fn running_controller(&self) -> Option<usize> {
        (0..self.machines.len()).find(|machine| {
            self.plan.machines[*machine].is_controller && self.world.machines[*machine].is_up()
        })
    }

    fn schedule(&mut self, after_us: u64, step: Step<'a>) {
        self.scheduled += 1;
        self.agenda
            .insert((self.world.now_us() + after_us, self.scheduled), step);
    }

    fn count(&self, kind: &'static str) {
        self.audit.ledger.borrow_mut().count(kind);
    }

    fn is_foreign(&self, machine: usize) -> bool {
        self.audit.ledger.borrow().foreign.contains(&machine)
    }

    fn assign_roles(&mut self, incident: &Incident, first: usize) {
        let mut roles: Vec<_> = (0..self.machines.len()).collect();
        self.random.shuffle(&mut roles[..self.plan.voters]);
        let index = roles.iter().position(|machine| *machine == first);
        roles.swap(0, index.expect("every machine has a role"));
        for (after_us, role, fault) in &incident.faults {
            let fault = match *fault {
                Fault::Cut(to, us) => Fault::Cut(roles[to], us),
                Fault::Detour(to, detour_us, us) => Fault::Detour(roles[to], detour_us, us),
                fault => fault,
            };
            self.schedule(*after_us, Step::Begin(roles[*role], fault));
        }
    }

    fn take(&mut self, step: Step<'a>) {
        match step {
            Step::Arm(incident) if incident.trigger == Trigger::Time => {
                let leader = self.audit.ledger.borrow().leader;
                self.assign_roles(incident, leader);
            }
            Step::Arm(incident) => self.armed.push(incident),
            Step::Begin(machine, _) if self.is_foreign(machine) => {}
            Step::Begin(machine, fault) => self.begin(machine, fault),
            Step::Boot(machine) => self.boot(machine),
            Step::Heal(way) => self
                .world
                .change_ways(|network, now_us| network.heal_way(way, now_us)),
            Step::SpeedUpDisk(machine) => self.world.machines[machine].task_delay_us = 0,
            Step::Repair(machine) => {
                self.world.crash(machine, Crash::Kill);
                self.mistakes.repair(machine, &self.world, &self.audit);
                self.boot(machine);
            }
            Step::Grow => {
                self.is_single = false;
                let faults = [
                    Fault::Stop(0),
                    Fault::Stop(0),
                    Fault::Crash(Crash::PowerLoss, 0),
                ];
                let fault = *self.random.pick(&faults);
                self.begin(0, fault);
                self.count("growths");
            }
        }
    }

    fn begin(&mut self, machine: usize, fault: Fault) {
        self.world.note(format_args!("fault {machine}: {fault:?}"));
        let (now_us, is_up) = (self.world.now_us(), self.world.machines[machine].is_up());
        let (disk, weather) = (
            self.world.machines[machine].disk.clone(),
            self.plan.weather.disk.clone(),
        );
        match fault {
            Fault::Crash(how, down_us) => self.crash(machine, how, down_us),
            Fault::CrashInWrite(calls, how, down_us) if is_up => {
                disk.die_after(calls);
                self.machines[machine].doomed = Some((how, down_us));
            }
            Fault::Stop(down_us) if is_up && self.machines[machine].stopping.is_none() => {
                self.world.ask_to_stop(machine);
                self.machines[machine].stopping = Some(down_us);
            }
            Fault::CrashInWrite(..) | Fault::Stop(_) => {}
            Fault::Pause(us) => self.world.pause(machine, us),
            Fault::Cut(to, _) | Fault::Detour(to, ..) if to == machine => {}
            Fault::Cut(to, us) => {
                let way = (host(machine), host(to));
                self.world.change_ways(|network, _| network.cut_way(way));
                self.schedule(us, Step::Heal(way));
            }
            Fault::Detour(to, detour_us, us) => {
                let way = (host(machine), host(to));
                self.world
                    .change_ways(|network, _| network.slow_way(way, detour_us));
                self.schedule(us, Step::Heal(way));
            }
            Fault::SlowDisk(delay_us, us) => {
                self.world.machines[machine].task_delay_us = delay_us;
                self.schedule(us, Step::SpeedUpDisk(machine));
            }
            Fault::FullDisk(us) => {
                let full = Window {
                    from_us: now_us,
                    until_us: now_us + us,
                };
                disk.set_weather(DiskWeather { full, ..weather });
                self.count("full disks");
            }
            Fault::WriteError => disk.set_weather(DiskWeather {
                write_error_at_us: Some(now_us),
                ..weather
            }),
            Fault::SyncError => disk.set_weather(DiskWeather {
                sync_error_at_us: Some(now_us),
                ..weather
            }),
            Fault::Backup => self.mistakes.back_up(machine, &self.world, &mut self.audit),
            Fault::Mistake(mistake) => self.machines[machine].mistake = Some(mistake),
            Fault::Duplicate => {
                self.launcher.duplicated.set(Some(machine));
                self.boot(self.plan.voters);
                self.count("duplicate processes");
            }
        }
    }

    fn crash(&mut self, machine: usize, how: Crash, down_us: u64) {
        if self.world.machines[machine].is_up() {
            self.schedule(down_us, Step::Boot(machine));
        }
        (
            self.machines[machine].stopping,
            self.machines[machine].doomed,
        ) = (None, None);
        self.world.crash(machine, how);
        self.count(match how {
            Crash::Kill => "kills",
            Crash::PowerLoss => "power failures",
        });
    }

    fn boot(&mut self, machine: usize) {
        let mut launch = if machine == 0 && self.is_single {
            Launch::Single
        } else {
            Launch::Member
        };
        if let Some(mistake) = self.machines[machine].mistake.take() {
            match self
                .mistakes
                .make(mistake, machine, &self.world, &mut self.audit)
            {
                Outcome::Start => {}
                Outcome::Wait => {
                    self.machines[machine].mistake = Some(mistake);
                    return self.schedule(self.plan.timeout_us / 4, Step::Boot(machine));
                }
                Outcome::Foreign(foreign, us) => {
                    launch = foreign;
                    self.schedule(us, Step::Repair(machine));
                    self.machines
                        .iter_mut()
                        .for_each(|other| other.has_met_foreigner = true);
                }
            }
        }
        self.machines[machine] = Machine {
            disk_errors: self.world.machines[machine].disk.errors(),
            has_met_foreigner: !self.audit.ledger.borrow().foreign.is_empty(),
            ..Machine::default()
        };
        self.launcher.next.set(launch);
        if let Err(error) = self.world.boot(machine, None) {
            assert!(
                self.has_seen_disk_error(machine),
                "machine {machine} does not start: {error}"
            );
            self.world.crash(machine, Crash::Kill);
            if !self.is_foreign(machine) {
                self.schedule(self.plan.timeout_us, Step::Boot(machine));
            }
        }
    }

    fn has_seen_disk_error(&self, machine: usize) -> bool {
        self.world.machines[machine].disk.errors() > self.machines[machine].disk_errors
    }

    /// Ends a process that has stopped or whose disk has died, and schedules the next start.
    fn reap(&mut self, machine: usize) {
        let process = &self.world.machines[machine];
        if let Some((how, down_us)) = self.machines[machine].doomed.take() {
            if process.disk.is_dead() {
                self.count("crashes in a write");
                return self.crash(machine, how, down_us);
            }
            process.disk.survive();
        }
        if self.is_foreign(machine) {
            return self.world.end_process(machine);
        }
        let worker = process.first().expect("it has not ended yet");
        let has_seen_disk_error = self.has_seen_disk_error(machine);
        let own = &mut self.machines[machine];
        let has_cause =
            has_seen_disk_error || (own.has_met_foreigner && self.plan.machines[machine].is_broker);
        let (failure, down_us) = (worker.failure(), own.stopping.take());
        assert!(
            if failure.is_some() {
                has_cause
            } else {
                down_us.is_some()
            },
            "machine {machine} stops by itself: {failure:?}"
        );
        own.is_clean = failure.is_none() && !has_seen_disk_error && worker.voter_probe().is_some();
        self.world.end_process(machine);
        self.schedule(down_us.unwrap_or(self.plan.timeout_us), Step::Boot(machine));
        self.check_takeover();
    }

    /// If all voters have been shut down cleanly, Apache Kafka could take over now.
    fn check_takeover(&mut self) {
        self.mistakes
            .note_readmissions(&self.world, &mut self.audit);
        let disks = self.audit.voters.iter().map(|(member, _)| {
            let machine = self
                .audit
                .journals
                .iter()
                .position(|journal| journal.member == *member)?;
            self.machines[machine]
                .is_clean
                .then(|| &*self.world.machines[machine].disk)
        });
        let disks: Option<Vec<_>> = disks.collect();
        let mut ledger = self.audit.ledger.borrow_mut();
        if let (Some(disks), Some(head), false) = (disks, ledger.head(), self.mistakes.has_losses())
        {
            takeover::check(&disks, head);
            ledger.count("takeovers");
        }
    }
}

/// A machine whose process has stopped, or whose disk has died.
fn ended(machines: &[Machine], world: &World<Round>) -> Option<usize> {
    let mut all = machines.iter().zip(&world.machines);
    all.position(|(machine, real)| {
        real.is_up() && (real.is_stopped() || (machine.doomed.is_some() && real.disk.is_dead()))
    })
}
