//! The machines of a running cluster: applies the plan's faults to them, and restarts their processes.

mod disks;
mod manual;
mod sickness;
mod voters;

use super::audit::Audit;
use super::cluster::{self, CONTROLLER_PORT, Launcher, host, registered_machine};
use super::faults::Fault;
use super::plan::Plan;
use super::quorum::incidents::Incident;
use super::quorum::mistakes::{Mistake, Mistakes};
use super::tiers::StoreWeather;
use crate::disk::Crash;
use crate::network::{Filter, Link, Way};
use crate::random::Random;
use crate::trace::Trace;
use crate::weather::Weather;
use crate::world::World;
use disks::Disks;
use millstream::internal::Round;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::rc::Rc;

/// The pause before a process that has failed is started again.
const RESTART_US: u64 = 1_500_000;

/// What is to be done at a time.
enum Step {
    Begin(usize, Fault),
    /// The plan's incident with that index begins to wait for its trigger.
    Arm(usize),
    Boot(usize),
    Heal(Way),
    Unthrottle(Way),
    RemoveFilter(Filter),
    /// The machine's disk is fast again, and its clock right.
    Cure(usize),
    /// The operator restarts the node if its disk has failed.
    Restart(usize),
    /// The single controller is restarted as a voter.
    Grow,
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
    /// It crashes when its disk dies, and stays down for so long.
    dying: Option<(Crash, u64)>,
    /// It is made before the voter's next start.
    mistake: Option<Mistake>,
    /// All errors of its disk before its process started, and those that were EIO.
    disk_errors: (u64, u64),
    /// Its last process was a voter that was shut down, and saw no disk error.
    is_clean: bool,
    /// Bits of its logs have flipped, so a start may cut them short.
    has_flips: bool,
    /// Its process may have met a controller with the wrong metadata, and so may refuse to go on.
    has_met_impostor: bool,
    /// It is out of service: a duplicate, or a node that the operator has stopped.
    is_retired: bool,
    /// Any of its files may be damaged, so its process may refuse to run.
    has_damaged_files: bool,
    /// Why it has refused. It stays down until the operator starts it.
    refusal: Option<String>,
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
    /// The single controller is to be a voter from its next start on.
    is_growing: bool,
    mistakes: Mistakes,
    /// Incidents that wait for their trigger.
    armed: Vec<&'a Incident>,
    /// The partition and the base offset of each batch that has had a bit flipped.
    flipped_batches: BTreeSet<(i32, i64)>,
    random: Random,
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
            is_growing: false,
            mistakes: Mistakes::new(plan.voters),
            armed: Vec::new(),
            flipped_batches: BTreeSet::new(),
            random: Random::new(plan.seed).fork("fleet"),
        };
        if let Some(bucket) = fleet.launcher.bucket.clone() {
            fleet.audit.bucket = Some(bucket.clone());
            let weather = StoreWeather::new(bucket, plan.duration_us, fleet.audit.ledger.clone());
            fleet
                .world
                .add_actor(Box::new(weather), fleet.world.now_us());
        }
        for (machine, start_us) in plan.starts_us.iter().enumerate() {
            fleet.schedule(*start_us, Step::Boot(machine));
        }
        if let Some(growth_us) = plan.growth_us {
            fleet.schedule(growth_us, Step::Grow);
        }
        fleet.take_detours(plan.detours.keys().copied());
        for (at_us, machine, fault) in &plan.faults {
            fleet.schedule(*at_us, Step::Begin(*machine, *fault));
        }
        for (index, incident) in plan.incidents.iter().enumerate() {
            fleet.schedule(incident.at_us, Step::Arm(index));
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
                    !self.audit.has_news(world)
                        && doomed(&self.machines, world).is_none()
                        && !(0..self.machines.len())
                            .any(|machine| has_ended(&self.machines, world, machine))
                });
            }
            self.audit.observe(&mut self.world);
            self.trigger_incidents();
            for machine in 0..self.machines.len() {
                if has_ended(&self.machines, &self.world, machine) {
                    self.reap(machine);
                }
            }
            if let Some((machine, down_us)) = doomed(&self.machines, &self.world) {
                self.machines[machine].doomed = None;
                // The delay lets the first append to the new segment happen, or not.
                let delay_us = down_us % self.plan.weather.disk.task.high_us / 8;
                self.schedule(
                    delay_us,
                    Step::Begin(machine, Fault::Crash(Crash::PowerLoss, down_us)),
                );
            }
        }
    }

    /// No more faults: mistakes are repaired, what is down starts, what is cut heals.
    pub fn heal(&mut self) {
        self.world.note(format_args!("healing"));
        if let Some(quorum) = &self.audit.quorum {
            quorum.ledger.borrow_mut().is_healing = true;
        }
        self.armed.clear();
        for machine in self.audit.impostors.clone().into_iter().rev() {
            self.repair(machine);
        }
        self.world.set_weather(Weather::calm());
        self.world
            .change_ways(|network, now_us| network.heal_all(now_us));
        for step in std::mem::take(&mut self.agenda).into_values() {
            if matches!(
                step,
                Step::Boot(_) | Step::Cure(_) | Step::Restart(_) | Step::Grow
            ) {
                self.schedule(0, step);
            }
        }
        for index in 0..self.machines.len() {
            let machine = &mut self.machines[index];
            machine.stopping = machine.stopping.map(|_| 0);
            (
                machine.doomed,
                machine.dying,
                machine.mistake,
                machine.disks.swap,
            ) = (None, None, None, None);
            self.world.machines[index].disk.survive();
            self.schedule(0, Step::Restart(index));
        }
        if let Some(original) = self
            .plan
            .duplicated
            .filter(|machine| self.plan.is_broker(*machine))
        {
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
    pub fn is_steady(&mut self) -> bool {
        if let Some(quorum) = &mut self.audit.quorum {
            self.mistakes.note_readmissions(&self.world, quorum);
        }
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
            Step::Begin(machine, fault) => self.begin(machine, fault),
            Step::Arm(index) => self.arm(&self.plan.incidents[index]),
            Step::Grow => self.grow(),
            Step::Cure(machine) => self.cure(machine),
            Step::Restart(machine) => self.restart_after_io_error(machine),
            Step::RemoveFilter(filter) => self
                .world
                .change_ways(|network, now_us| network.remove_filter(filter, now_us)),
            Step::Boot(machine) => self.boot(machine),
            Step::Repair(machine) => self.repair(machine),
            Step::Resume(link) => self
                .world
                .change_ways(|network, now_us| network.resume(link, now_us)),
            Step::Unthrottle(way) => self
                .world
                .change_ways(|network, _| network.limit_way(way, None)),
            Step::Heal(way) => {
                self.world
                    .change_ways(|network, now_us| network.heal_way(way, now_us));
                self.take_detours([way].into_iter());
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
        let Some(launch) = self.prepare_launch(machine) else {
            return self.schedule(self.plan.timeout_us / 4, Step::Boot(machine));
        };
        let (disk, own) = (
            &self.world.machines[machine].disk,
            &mut self.machines[machine],
        );
        own.has_met_impostor = self
            .audit
            .impostors
            .iter()
            .any(|other| self.plan.is_controller(*other));
        (own.disk_errors, own.is_clean) = ((disk.errors(), disk.io_errors()), false);
        if own.has_flips {
            self.audit.damage(machine);
        }
        self.audit.started(machine);
        self.launcher.next.set(launch);
        if let Err(error) = self.world.boot(machine, None) {
            self.resolve_refusal(machine, &error);
        }
    }

    fn crash(&mut self, machine: usize, how: Crash) {
        // What it has committed goes on being so.
        self.audit.check_ends(&mut self.world);
        (
            self.machines[machine].stopping,
            self.machines[machine].dying,
        ) = (None, None);
        self.end_hang(machine);
        self.world.crash(machine, how);
        self.audit.follow_controller(&mut self.world);
        if how == Crash::PowerLoss {
            self.audit.damage(machine);
        }
    }

    fn begin(&mut self, machine: usize, fault: Fault) {
        self.world.note(format_args!("fault {machine}: {fault:?}"));
        let is_up = self.world.machines[machine].is_up();
        match fault {
            Fault::Cut(to, _) | Fault::Detour(to, ..) | Fault::Filter { to, .. }
                if to == machine => {}
            Fault::Cut(to, us) => {
                let way = (host(machine), host(to));
                self.world.change_ways(|network, _| network.cut_way(way));
                self.schedule(us, Step::Heal(way));
                self.count("network faults");
            }
            Fault::Detour(to, detour_us, us) => {
                let way = (host(machine), host(to));
                self.world
                    .change_ways(|network, _| network.slow_way(way, detour_us));
                self.schedule(us, Step::Heal(way));
                self.count("network faults");
            }
            Fault::Throttle(to, bytes_per_second, us) => {
                let way = (host(machine), host(to));
                self.world
                    .change_ways(|network, _| network.limit_way(way, Some(bytes_per_second)));
                self.schedule(us, Step::Unthrottle(way));
                self.count("slow links");
            }
            Fault::Filter {
                to,
                port,
                rejects,
                us,
            } => {
                let filter = Filter {
                    from: host(machine),
                    to: SocketAddr::new(host(to), port),
                    rejects,
                };
                self.world
                    .change_ways(|network, _| network.add_filter(filter));
                self.schedule(us, Step::RemoveFilter(filter));
                self.count("firewall rules");
            }
            Fault::Stall(nth, us) => {
                let (controller, mut stalled) = (
                    SocketAddr::new(host(self.active_controller()), CONTROLLER_PORT),
                    None,
                );
                self.world.change_ways(|network, _| {
                    stalled = network.stall(host(machine), controller, nth)
                });
                if let Some(link) = stalled {
                    self.schedule(us, Step::Resume(link));
                    self.count("stalled connections");
                }
            }
            Fault::Swap(swap) => self.machines[machine].disks.swap = Some(swap),
            Fault::Duplicate => {
                self.boot(self.plan.brokers.end);
                self.count("duplicate processes");
            }
            _ if self.audit.impostors.contains(&machine) => {}
            Fault::Crash(how, down_us) => {
                if is_up {
                    self.schedule(down_us, Step::Boot(machine));
                }
                self.crash(machine, how);
                self.count(match how {
                    Crash::Kill => "kills",
                    Crash::PowerLoss => "power failures",
                });
            }
            Fault::CrashInWrite(calls, how, down_us) if is_up => {
                self.world.machines[machine].disk.die_after(calls);
                self.machines[machine].dying = Some((how, down_us));
            }
            Fault::PowerLossAtRoll(down_us) => {
                let segments = self.world.machines[machine].disk.segments_created();
                self.machines[machine].doomed = Some((segments, down_us));
            }
            Fault::Stop(down_us) if is_up && self.machines[machine].stopping.is_none() => {
                self.world.ask_to_stop(machine);
                self.machines[machine].stopping = Some(down_us);
                self.count("shutdowns");
            }
            Fault::CrashInWrite(..) | Fault::Stop(_) => {}
            Fault::Pause(us) => {
                self.world.pause(machine, us);
                self.paused_until_us = self.paused_until_us.max(self.world.now_us() + us);
                self.count("pauses");
            }
            Fault::SlowDisk(delay_us, us) => {
                self.world.machines[machine].task_delay_us = delay_us;
                self.schedule(us, Step::Cure(machine));
            }
            Fault::WrongClock(offset_ms, us) => {
                self.world.machines[machine].set_wall_offset(offset_ms);
                self.schedule(us, Step::Cure(machine));
                self.count("wrong clocks");
            }
            Fault::Disk(log_dir, symptom, us) => self.infect(machine, log_dir, symptom, us),
            Fault::Flip => self.flip(machine),
            Fault::Backup => self.back_up(machine),
            Fault::Mistake(mistake) => self.machines[machine].mistake = Some(mistake),
        }
    }

    /// Whether another machine holds the registration of this one's `node.id`.
    fn is_replaced(&self, machine: usize) -> bool {
        let registered =
            registered_machine(&self.audit.ledger.borrow().image, self.plan.node(machine));
        registered.is_some_and(|registered| registered != machine)
    }

    /// Ends a process that has stopped or whose disk has died, and schedules the next start.
    fn reap(&mut self, machine: usize) {
        let disk = self.world.machines[machine].disk.clone();
        if let Some((how, down_us)) = self.machines[machine].dying.take() {
            if disk.is_dead() {
                self.count("crashes in a write");
                return self.begin(machine, Fault::Crash(how, down_us));
            }
            disk.survive();
        }
        self.end_hang(machine);
        if self.audit.impostors.contains(&machine) {
            return self.world.end_process(machine);
        }
        let has_seen_disk_error = self.has_seen_disk_error(machine);
        let has_cause = has_seen_disk_error
            || self.machines[machine].has_damaged_files
            || self.plan.is_broker(machine) && self.is_replaced(machine)
            || self.machines[machine].has_met_impostor
                && (self.plan.voters == 0 || self.plan.is_broker(machine));
        let worker = self.world.machines[machine]
            .first()
            .expect("it has not ended yet");
        let (failure, down_us) = (worker.failure(), self.machines[machine].stopping.take());
        assert!(
            if failure.is_some() {
                has_cause
            } else {
                down_us.is_some()
            },
            "machine {machine} stops by itself: {failure:?}"
        );
        self.machines[machine].is_clean =
            failure.is_none() && !has_seen_disk_error && worker.voter_probe().is_some();
        if failure.is_some() {
            self.world
                .note(format_args!("process {machine} fails: {failure:?}"));
            self.count("refusals to go on");
        }
        if let Some(failure) = failure {
            self.machines[machine].note_refusal(failure);
        }
        self.world.end_process(machine);
        self.audit.follow_controller(&mut self.world);
        self.schedule(down_us.unwrap_or(RESTART_US), Step::Boot(machine));
        if self.plan.audits_replicas {
            self.check_takeover();
        }
    }
}

/// Whether the machine's process has stopped, or its disk has died.
fn has_ended(machines: &[Machine], world: &World<Round>, machine: usize) -> bool {
    let real = &world.machines[machine];
    real.is_up() && (real.is_stopped() || machines[machine].dying.is_some() && real.disk.is_dead())
}

/// A machine whose power is to fail now, and for how long.
fn doomed(machines: &[Machine], world: &World<Round>) -> Option<(usize, u64)> {
    machines.iter().enumerate().find_map(|(index, machine)| {
        let (segments, down_us) = machine.doomed?;
        (world.machines[index].disk.segments_created() > segments).then_some((index, down_us))
    })
}
