//! What happens to machines, disks and the network, and when. Independent faults rarely line up, so a theme adds
//! related ones, with random victims, order and timing.

use super::cluster::{BROKER_PORT, CONTROLLER, CONTROLLER_PORT};
use super::plan::{Plan, Theme};
use super::quorum::mistakes::Mistake;
use crate::disk::Crash;
use crate::random::Random;

/// One second.
pub const SECOND_US: u64 = 1_000_000;
/// Virtual time until the cluster is there and has its topics, before the first fault.
pub const CALM_US: u64 = 4 * SECOND_US;

const DAY_MS: i64 = 86_400_000;
/// How long a machine is sick in [`Theme::SickMachines`]: longer than the cluster may take to do without it.
const SICK_US: u64 = 12 * SECOND_US;

/// From one machine to another.
type Way = (usize, usize);

/// What happens to a machine. The last number is for how long, in microseconds.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// Its process ends unasked.
    Crash(Crash, u64),
    /// The same at that call of its disk.
    CrashInWrite(u64, Crash, u64),
    /// The power fails when it next creates a segment.
    PowerLossAtRoll(u64),
    /// Its process shuts down cleanly.
    Stop(u64),
    /// Its process does nothing.
    Pause(u64),
    /// Nothing that it sends reaches that machine.
    Cut(usize, u64),
    /// What it sends to that machine takes so much longer.
    Detour(usize, u64, u64),
    /// It sends to that machine at so many bytes per second.
    Throttle(usize, u64, u64),
    /// What it sends to that port of that machine is rejected, or else dropped.
    Filter {
        to: usize,
        port: u16,
        rejects: bool,
        us: u64,
    },
    /// No response arrives on its nth oldest connection to the active controller.
    Stall(usize, u64),
    /// Every task takes so much longer.
    SlowDisk(u64, u64),
    /// That log directory is sick. After an error, the operator restarts the node when the time is over.
    Disk(usize, Symptom, u64),
    /// A bit flips in one of its segments or offset indexes.
    Flip,
    /// Its calendar is off by so many milliseconds.
    WrongClock(i64, u64),
    /// Its disks are copied, whether it runs or not.
    Backup,
    /// Its next start finds other data.
    Swap(Swap),
    /// The same for a voter, if the quorum can survive it.
    Mistake(Mistake),
    /// The spare machine starts, with this one's `node.id`.
    Duplicate,
}

/// What is wrong with a log directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Symptom {
    /// ENOSPC.
    Full,
    /// No write completes.
    Hanging,
    /// EIO in the next write.
    WriteError,
    /// EIO in the next sync.
    SyncError,
    /// EIO in the next read.
    ReadError,
}

impl Fault {
    /// A sickness of any of the plan's log directories.
    pub fn of_disk(plan: &Plan, us: u64, random: &mut Random) -> Fault {
        use Symptom::*;
        let symptom = *random.pick(&[
            Full, Full, Hanging, Hanging, WriteError, SyncError, ReadError,
        ]);
        Fault::Disk(random.below(plan.log_dirs as u64) as usize, symptom, us)
    }

    /// Changes the machine at the far end of a network fault.
    pub fn map_target(&mut self, map: impl FnOnce(usize) -> usize) {
        if let Fault::Cut(to, _) | Fault::Detour(to, ..) | Fault::Filter { to, .. } = self {
            *to = map(*to);
        }
    }

    /// A firewall rule against any port of that machine.
    pub fn of_firewall(to: usize, us: u64, random: &mut Random) -> Fault {
        let (port, rejects) = (
            *random.pick(&[BROKER_PORT, CONTROLLER_PORT]),
            random.one_in(2),
        );
        Fault::Filter {
            to,
            port,
            rejects,
            us,
        }
    }
}

/// A mistake with a machine's disks.
#[derive(Clone, Copy, Debug)]
pub struct Swap {
    /// What they hold instead.
    pub contents: Contents,
    /// The first log directory that is affected; all later ones are, too.
    pub first_log_dir: usize,
    /// How long a node runs as a controller with the wrong metadata until the operator notices.
    pub noticed_after_us: u64,
    /// Whether the controller's real disks can then be put back. Otherwise `cluster recover` runs.
    pub is_reversible: bool,
}

/// What a swapped disk holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Contents {
    /// Nothing.
    Empty,
    /// The machine's last backup.
    Backup,
    /// Another cluster, whose controller has started so many times.
    OtherCluster(u64),
}

/// The faults of a plan, in order of time.
pub fn draw(plan: &Plan, random: &mut Random) -> Vec<(u64, usize, Fault)> {
    let mut schedule = Schedule {
        plan,
        random,
        directions: Random::new(plan.seed).fork("directions"),
        faults: Vec::new(),
    };
    for theme in &plan.themes {
        match theme {
            Theme::Machines => schedule.machine_faults(),
            Theme::Disks => schedule.maintenance(),
            Theme::LostMetadata => {
                let other = Contents::OtherCluster(schedule.random.between(2, 4));
                schedule.metadata_loss(&[Contents::Empty, other]);
            }
            Theme::RestoredMetadata => schedule.metadata_loss(&[Contents::Backup]),
            Theme::Duplicates => schedule.replacement(),
            Theme::Reassignments | Theme::UncleanElections => schedule.cascade(),
            Theme::Topics | Theme::Compaction => schedule.unreliable_machine(),
            Theme::Budget => {}
            Theme::StaleMetadata => schedule.stale_leader(),
            Theme::SickMachines => schedule.sick_machine(),
            Theme::FlippedBits => schedule.flipped_bits(),
            _ => unreachable!("the quorum's themes have incidents"),
        }
    }
    if !plan.loses_nothing() {
        for _ in 0..schedule.random.between(0, 3) {
            schedule.independent_fault();
        }
        // An operator would not restore or recover a single controller on a sick disk.
        if plan.voters > 0 {
            for _ in 0..schedule.random.between(0, 2) {
                let (at_us, machine, us) = (
                    schedule.any_time(),
                    schedule.any_machine(),
                    schedule.sessions(0, 3),
                );
                schedule.sickness(at_us, machine, us);
            }
        }
    }
    schedule.faults.sort_by_key(|(at_us, ..)| *at_us);
    schedule.faults
}

/// From a machine to each other one.
pub fn ways_from(here: usize, machines: usize) -> impl Iterator<Item = Way> {
    let others = (0..machines).filter(move |there| *there != here);
    others.map(move |there| (here, there))
}

fn back((here, there): Way) -> Way {
    (there, here)
}

struct Schedule<'a> {
    plan: &'a Plan,
    random: &'a mut Random,
    /// Decides in which directions the links of a sick machine fail.
    directions: Random,
    faults: Vec<(u64, usize, Fault)>,
}

impl Schedule<'_> {
    fn add(&mut self, at_us: u64, machine: usize, fault: Fault) {
        self.faults.push((at_us, machine, fault));
    }

    fn cut(&mut self, at_us: u64, ways: Vec<Way>, us: u64) {
        for (from, to) in ways {
            self.add(at_us, from, Fault::Cut(to, us));
        }
    }

    fn any_time(&mut self) -> u64 {
        self.random.between(CALM_US, self.plan.duration_us)
    }

    fn early_time(&mut self) -> u64 {
        self.random.between(CALM_US, CALM_US + 2 * SECOND_US)
    }

    fn sessions(&mut self, low: u64, high: u64) -> u64 {
        let session_us = self.plan.session_us;
        self.random.between(low * session_us, high * session_us)
    }

    fn any_machine(&mut self) -> usize {
        self.random.below(self.plan.brokers.end as u64) as usize
    }

    /// Any machine but the controller's.
    fn any_member(&mut self) -> usize {
        self.random.between(1, self.plan.brokers.end as u64 - 1) as usize
    }

    fn isolation(&self, machine: usize) -> Vec<Way> {
        let ways = ways_from(machine, self.plan.machines.len());
        ways.flat_map(|way| [way, back(way)]).collect()
    }

    /// A process ends in one way or another.
    fn restart(&mut self, at_us: u64, machine: usize, down_us: u64) {
        let fault = match self.random.below(5) {
            0 => Fault::Crash(Crash::Kill, down_us),
            1 => Fault::Crash(Crash::PowerLoss, down_us),
            _ => Fault::Stop(down_us),
        };
        self.add(at_us, machine, fault);
    }

    /// The first start after that time finds other data, from that log directory on.
    fn swap(&mut self, at_us: u64, machine: usize, first_log_dir: usize, choices: &[Contents]) {
        let contents = *self.random.pick(choices);
        if contents == Contents::Backup {
            let backup_us = self.random.magnitude(SECOND_US / 8, at_us - SECOND_US);
            if backup_us > SECOND_US && self.random.one_in(2) {
                self.add(
                    backup_us - SECOND_US / 2,
                    machine,
                    Fault::Stop(SECOND_US / 2),
                );
            }
            self.add(backup_us, machine, Fault::Backup);
        }
        let swap = Swap {
            contents,
            first_log_dir,
            noticed_after_us: self.sessions(0, 2),
            is_reversible: self.random.one_in(2),
        };
        let fault = match contents {
            _ if machine >= self.plan.voters || first_log_dir > 0 => Fault::Swap(swap),
            Contents::Empty => Fault::Mistake(Mistake::Disk),
            Contents::Backup => Fault::Mistake(Mistake::Backup),
            Contents::OtherCluster(_) => Fault::Mistake(Mistake::OtherCluster {
                is_single: swap.is_reversible,
                us: swap.noticed_after_us,
            }),
        };
        self.add(at_us, machine, fault);
    }

    /// Some machines or all are shut down, the controller last, and some get other disks.
    fn maintenance(&mut self) {
        let mut at_us = self.early_time() + self.sessions(0, 1);
        let is_total = self.random.percent(60);
        for machine in (0..self.plan.brokers.end).rev() {
            if !is_total && self.random.one_in(2) {
                continue;
            }
            let down_us = machine as u64 * SECOND_US + self.sessions(0, 1);
            self.restart(at_us, machine, down_us);
            let choices = [Contents::Empty, Contents::Backup, Contents::OtherCluster(1)];
            if self
                .random
                .percent(if machine == CONTROLLER { 70 } else { 15 })
            {
                self.swap(at_us, machine, 1, &choices[..2]);
            } else if self.random.percent(30) {
                self.swap(at_us, machine, 0, &choices);
            }
            at_us += self.random.below(SECOND_US);
        }
    }

    /// The controller restarts with the wrong disks.
    fn metadata_loss(&mut self, choices: &[Contents]) {
        let at_us = self.early_time() + self.sessions(0, 1);
        let down_us = self.random.magnitude(100_000, 2 * SECOND_US);
        self.restart(at_us, CONTROLLER, down_us);
        self.swap(at_us, CONTROLLER, 0, choices);
    }

    /// A second machine starts with a broker's id, usually because the first one seems dead.
    fn replacement(&mut self) {
        let machine = self.plan.duplicated.expect("the theme has a spare machine");
        let (at_us, away_us) = (self.early_time(), self.sessions(1, 3));
        match self.random.below(6) {
            0 => {}
            1 => self.restart(at_us, machine, away_us),
            2 => self.cut(at_us, self.isolation(machine), away_us),
            _ => self.add(at_us, machine, Fault::Pause(away_us)),
        }
        let start_us = at_us + self.random.below(away_us);
        self.add(start_us, machine, Fault::Duplicate);
        if self.random.percent(60) {
            let spare = self.plan.brokers.end;
            let stall_us = at_us + away_us + self.random.below(SECOND_US);
            let ways = ways_from(spare, spare).skip(1).collect();
            let cut_us = self.sessions(1, 2);
            self.cut(stall_us, ways, cut_us);
        }
    }

    /// All brokers but the first go down one after the other. Most often the stalest one returns first.
    fn cascade(&mut self) {
        let mut machines: Vec<usize> = self.plan.brokers.clone().skip(1).collect();
        self.random.shuffle(&mut machines);
        let mut at_us = self.early_time();
        let mut departures = Vec::new();
        for machine in machines {
            departures.push((at_us, machine));
            at_us += self.random.between(SECOND_US / 2, 2 * SECOND_US);
        }
        if self.random.one_in(4) {
            self.random.shuffle(&mut departures);
        }
        if self.random.one_in(4) {
            self.restart(at_us, CONTROLLER, SECOND_US / 4);
        }
        for (left_us, machine) in departures {
            self.restart(left_us, machine, at_us - left_us);
            at_us += self.random.between(SECOND_US, 5 * SECOND_US);
        }
    }

    /// One machine fails again and again, briefly or for long.
    fn unreliable_machine(&mut self) {
        let topic = self.random.pick(&self.plan.owned_topics);
        let machine = *self.random.pick(&topic.replicas) as usize - 1;
        let mut at_us = self.early_time();
        let is_flapping = !topic.is_recreated && self.random.one_in(2);
        let pace_us = if is_flapping {
            SECOND_US / 2
        } else {
            2 * SECOND_US
        };
        while at_us < self.plan.duration_us {
            let down_us = if is_flapping {
                self.random.below(pace_us)
            } else {
                self.random.between(pace_us / 4, 2 * pace_us)
            };
            if self.random.percent(80) {
                let fault = if topic.is_recreated {
                    Fault::Crash(Crash::PowerLoss, down_us)
                } else {
                    Fault::PowerLossAtRoll(down_us)
                };
                self.add(at_us, machine, fault);
            } else {
                self.restart(at_us, machine, down_us);
            }
            at_us += down_us + self.random.between(pace_us, 2 * pace_us);
        }
    }

    /// Followers cannot reach a broker, and one of its controller connections stalls just before they leave the ISR.
    fn stale_leader(&mut self) {
        let (lag_us, mut at_us) = (self.plan.lag_us(), self.early_time());
        while at_us + lag_us < self.plan.duration_us {
            let leader = self.any_member();
            let mut ways: Vec<Way> = ways_from(leader, self.plan.brokers.end)
                .skip(1)
                .map(back)
                .collect();
            ways.retain(|_| self.random.percent(70));
            let cut_us = lag_us + self.random.between(SECOND_US, 3 * SECOND_US);
            self.cut(at_us, ways, cut_us);
            // The oldest connection usually fetches the metadata log.
            let connection = *self.random.pick(&[0, 0, 0, 1, 2]);
            let stall_us = at_us + lag_us - self.random.below(2 * SECOND_US);
            self.add(stall_us, leader, Fault::Stall(connection, 3 * SECOND_US));
            at_us += cut_us + self.random.below(2 * SECOND_US);
        }
    }

    /// A fault of a disk, a firewall or a clock, which leaves the process running.
    fn sickness(&mut self, at_us: u64, machine: usize, us: u64) {
        match self.random.below(6) {
            0 => {
                let days = *self.random.pick(&[-30, -1, 8, 8, 400]);
                // Only a majority of right clocks shows which one is wrong.
                if !self
                    .faults
                    .iter()
                    .any(|(.., fault)| matches!(fault, Fault::WrongClock(..)))
                {
                    self.add(at_us, machine, Fault::WrongClock(days * DAY_MS, us));
                }
            }
            1 => {
                let fault = Fault::of_firewall(machine, us, self.random);
                let is_total = self.random.one_in(2);
                let is_outbound = self.directions.one_in(2);
                for (_, other) in ways_from(machine, self.plan.brokers.end) {
                    if is_total || self.random.one_in(2) {
                        let (from, to) = if is_outbound {
                            (machine, other)
                        } else {
                            (other, machine)
                        };
                        let mut fault = fault;
                        fault.map_target(|_| to);
                        self.add(at_us, from, fault);
                    }
                }
            }
            _ => {
                let fault = Fault::of_disk(self.plan, us, self.random);
                self.add(at_us, machine, fault);
            }
        }
    }

    /// One machine is of no use for a long time.
    fn sick_machine(&mut self) {
        let (at_us, machine) = (self.early_time() + 2 * SECOND_US, self.any_machine());
        match self.random.below(6) {
            // Clients still reach it.
            0 => {
                let mut ways = self.isolation(machine);
                match self.directions.below(3) {
                    0 => ways.retain(|(from, _)| *from == machine),
                    1 => ways.retain(|(_, to)| *to == machine),
                    _ => {}
                }
                self.cut(at_us, ways, SICK_US);
            }
            1 => self.restart(at_us, machine, SICK_US),
            _ => self.sickness(at_us, machine, SICK_US),
        }
    }

    /// Bits flip on one machine or on all, while any machines restart, or all are killed at once.
    fn flipped_bits(&mut self) {
        let brokers = &self.plan.brokers;
        let victim = brokers.start + self.random.below(brokers.len() as u64) as usize;
        let victims = if Random::new(self.plan.seed).fork("victims").one_in(2) {
            brokers.clone()
        } else {
            victim..victim + 1
        };
        for _ in 0..self.random.between(1, 6) {
            let at_us = self.any_time();
            victims
                .clone()
                .for_each(|victim| self.add(at_us, victim, Fault::Flip));
            let is_total = self.random.one_in(5);
            for machine in 0..self.plan.brokers.end {
                let (after_us, down_us) = (
                    self.random.magnitude(1_000, 2 * SECOND_US),
                    self.sessions(0, 1),
                );
                if is_total {
                    self.add(at_us + 1, machine, Fault::Crash(Crash::Kill, down_us));
                } else if self.random.one_in(6) {
                    let fault = *self
                        .random
                        .pick(&[Fault::Stop(down_us), Fault::Crash(Crash::Kill, down_us)]);
                    self.add(at_us + after_us, machine, fault);
                }
            }
        }
    }

    fn machine_faults(&mut self) {
        for _ in 0..self.random.between(0, 3) {
            self.independent_fault();
        }
        if self.random.percent(25) {
            self.exodus();
        }
        if self.random.percent(60) {
            self.lonely_return();
        }
        if self.random.percent(60) {
            self.deposition();
        }
        if self.random.percent(30) {
            self.short_life();
        }
        if self.random.percent(10) {
            self.blackout();
        }
    }

    /// All brokers but the controller's leave, one of them without its power. That one is the first to return.
    fn exodus(&mut self) {
        let (at_us, unlucky) = (self.any_time(), self.any_member());
        for machine in (1..self.plan.brokers.end).filter(|machine| *machine != unlucky) {
            let from_us = at_us + self.sessions(0, 2) - self.plan.session_us;
            let pause_us = self.sessions(3, 6);
            self.add(from_us, machine, Fault::Pause(pause_us));
        }
        let down_us = self.sessions(1, 3);
        self.add(at_us, unlucky, Fault::Crash(Crash::PowerLoss, down_us));
    }

    /// A broker loses its power, and reaches only the controller when it is back.
    fn lonely_return(&mut self) {
        let (at_us, unlucky) = (self.early_time(), self.any_member());
        let mut ways = self.isolation(unlucky);
        ways.retain(|(from, to)| ![from, to].contains(&&CONTROLLER));
        let (down_us, cut_us) = (self.sessions(0, 1) / 4, self.sessions(1, 3));
        self.add(at_us, unlucky, Fault::Crash(Crash::PowerLoss, down_us));
        self.cut(at_us + 1, ways, cut_us);
    }

    /// A broker that clients still reach is cut off until others lead in its place.
    fn deposition(&mut self) {
        let at_us = self.early_time() + self.sessions(0, 2);
        let (machine, cut_us) = (self.any_member(), self.sessions(1, 3));
        self.cut(at_us, self.isolation(machine), cut_us);
    }

    /// A broker is asked to stop while it joins the cluster and opens its logs.
    fn short_life(&mut self) {
        let (at_us, machine) = (self.any_time(), self.any_machine());
        let down_us = self.random.magnitude(100_000, 2 * SECOND_US);
        let stop_us = at_us + down_us + self.random.magnitude(10_000, 500_000);
        self.add(at_us, machine, Fault::Crash(Crash::Kill, down_us));
        self.add(stop_us, machine, Fault::Stop(down_us));
    }

    /// All machines lose power at once.
    fn blackout(&mut self) {
        let at_us = self.any_time();
        for machine in 0..self.plan.machines.len() {
            let down_us = self.sessions(0, 1);
            self.add(at_us, machine, Fault::Crash(Crash::PowerLoss, down_us));
        }
    }

    fn independent_fault(&mut self) {
        let (at_us, machine) = (self.any_time(), self.any_machine());
        let outgoing: Vec<Way> = ways_from(machine, self.plan.machines.len()).collect();
        let way = *self.random.pick(&outgoing);
        // So long that the controller does something about it, or much less than a session.
        let long_us = if self.random.percent(50) {
            self.sessions(1, 4)
        } else {
            self.random.magnitude(100_000, self.plan.session_us)
        };
        let fault = match self.random.below(18) {
            0..=3 => Fault::Crash(Crash::Kill, long_us),
            4..=8 => Fault::Crash(Crash::PowerLoss, long_us),
            9 => Fault::Stop(long_us),
            10 | 11 => Fault::Pause(long_us),
            // Clients still reach it.
            12..=14 => return self.cut(at_us, self.isolation(machine), long_us),
            15 | 16 => {
                let ways = match self.random.below(3) {
                    0 => outgoing,
                    1 => outgoing.into_iter().map(back).collect(),
                    _ => vec![way],
                };
                return self.cut(at_us, ways, long_us);
            }
            _ => Fault::Detour(way.1, self.random.magnitude(5_000, SECOND_US), long_us),
        };
        self.add(at_us, machine, fault);
    }
}

const _: () = assert!(CONTROLLER == 0, "members are counted from 1");
