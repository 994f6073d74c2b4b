//! What happens to machines, disks and the network, and when. Independent faults rarely line up, so a theme adds
//! related ones, with random victims, order and timing.

use super::cluster::{CONTROLLER, host};
use super::plan::{Plan, Theme};
use crate::disk::Crash;
use crate::network::Way;
use crate::random::Random;

const SECOND_US: u64 = 1_000_000;
/// Virtual time until the cluster is there and has its topics, before the first fault.
const CALM_US: u64 = 4 * SECOND_US;

/// What happens to a cluster. Numbers are a machine and microseconds.
#[derive(Clone, Debug)]
pub enum Fault {
    /// A process ends unasked, and starts again after so long.
    Crash(usize, Crash, u64),
    /// The power fails for so long when the machine next creates a segment.
    PowerLossAtRoll(usize, u64),
    /// A process shuts down cleanly, and starts again after so long.
    Stop(usize, u64),
    /// A process does nothing for so long.
    Pause(usize, u64),
    /// Nothing arrives by these ways for so long.
    Cut(Vec<Way>, u64),
    /// A way takes longer, by the first figure, for so long.
    Slow(Way, u64, u64),
    /// No response arrives for so long on the machine's nth oldest connection to the controller.
    Stall(usize, usize, u64),
    /// The machine's disks are copied, whether it runs or not.
    Backup(usize),
    /// The machine's next start finds other data.
    Swap(usize, Swap),
    /// The spare machine starts, with the `node.id` of a broker.
    Duplicate,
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
pub fn draw(plan: &Plan, random: &mut Random) -> Vec<(u64, Fault)> {
    let mut schedule = Schedule {
        plan,
        random,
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
        }
    }
    for _ in 0..schedule.random.between(0, 3) {
        schedule.independent_fault();
    }
    schedule.faults.sort_by_key(|(at_us, _)| *at_us);
    schedule.faults
}

/// From a machine to each other one.
pub fn ways_from(here: usize, machines: usize) -> impl Iterator<Item = Way> {
    let others = (0..machines).filter(move |there| *there != here);
    others.map(move |there| (host(here), host(there)))
}

fn back((here, there): Way) -> Way {
    (there, here)
}

struct Schedule<'a> {
    plan: &'a Plan,
    random: &'a mut Random,
    faults: Vec<(u64, Fault)>,
}

impl Schedule<'_> {
    fn add(&mut self, at_us: u64, fault: Fault) {
        self.faults.push((at_us, fault));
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
            0 => Fault::Crash(machine, Crash::Kill, down_us),
            1 => Fault::Crash(machine, Crash::PowerLoss, down_us),
            _ => Fault::Stop(machine, down_us),
        };
        self.add(at_us, fault);
    }

    /// The first start after that time finds other data, from that log directory on.
    fn swap(&mut self, at_us: u64, machine: usize, first_log_dir: usize, choices: &[Contents]) {
        let contents = *self.random.pick(choices);
        if contents == Contents::Backup {
            let backup_us = self.random.magnitude(SECOND_US / 8, at_us - SECOND_US);
            if backup_us > SECOND_US && self.random.one_in(2) {
                self.add(
                    backup_us - SECOND_US / 2,
                    Fault::Stop(machine, SECOND_US / 2),
                );
            }
            self.add(backup_us, Fault::Backup(machine));
        }
        let swap = Swap {
            contents,
            first_log_dir,
            noticed_after_us: self.sessions(0, 2),
            is_reversible: self.random.one_in(2),
        };
        self.add(at_us, Fault::Swap(machine, swap));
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
            2 => self.add(at_us, Fault::Cut(self.isolation(machine), away_us)),
            _ => self.add(at_us, Fault::Pause(machine, away_us)),
        }
        let start_us = at_us + self.random.below(away_us);
        self.add(start_us, Fault::Duplicate);
        if self.random.percent(60) {
            let spare = self.plan.brokers.end;
            let stall_us = at_us + away_us + self.random.below(SECOND_US);
            let ways = ways_from(spare, spare).skip(1).collect();
            let cut_us = self.sessions(1, 2);
            self.add(stall_us, Fault::Cut(ways, cut_us));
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
                    Fault::Crash(machine, Crash::PowerLoss, down_us)
                } else {
                    Fault::PowerLossAtRoll(machine, down_us)
                };
                self.add(at_us, fault);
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
            self.add(at_us, Fault::Cut(ways, cut_us));
            // The oldest connection usually fetches the metadata log.
            let connection = *self.random.pick(&[0, 0, 0, 1, 2]);
            let stall_us = at_us + lag_us - self.random.below(2 * SECOND_US);
            self.add(stall_us, Fault::Stall(leader, connection, 3 * SECOND_US));
            at_us += cut_us + self.random.below(2 * SECOND_US);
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
            self.add(from_us, Fault::Pause(machine, pause_us));
        }
        let down_us = self.sessions(1, 3);
        self.add(at_us, Fault::Crash(unlucky, Crash::PowerLoss, down_us));
    }

    /// A broker loses its power, and reaches only the controller when it is back.
    fn lonely_return(&mut self) {
        let (at_us, unlucky) = (self.early_time(), self.any_member());
        let mut ways = self.isolation(unlucky);
        ways.retain(|(from, to)| ![from, to].contains(&&host(CONTROLLER)));
        let (down_us, cut_us) = (self.sessions(0, 1) / 4, self.sessions(1, 3));
        self.add(at_us, Fault::Crash(unlucky, Crash::PowerLoss, down_us));
        self.add(at_us + 1, Fault::Cut(ways, cut_us));
    }

    /// A broker that clients still reach is cut off until others lead in its place.
    fn deposition(&mut self) {
        let at_us = self.early_time() + self.sessions(0, 2);
        let (machine, cut_us) = (self.any_member(), self.sessions(1, 3));
        self.add(at_us, Fault::Cut(self.isolation(machine), cut_us));
    }

    /// A broker is asked to stop while it joins the cluster and opens its logs.
    fn short_life(&mut self) {
        let (at_us, machine) = (self.any_time(), self.any_machine());
        let down_us = self.random.magnitude(100_000, 2 * SECOND_US);
        let stop_us = at_us + down_us + self.random.magnitude(10_000, 500_000);
        self.add(at_us, Fault::Crash(machine, Crash::Kill, down_us));
        self.add(stop_us, Fault::Stop(machine, down_us));
    }

    /// All machines lose power at once.
    fn blackout(&mut self) {
        let at_us = self.any_time();
        for machine in 0..self.plan.machines.len() {
            let down_us = self.sessions(0, 1);
            self.add(at_us, Fault::Crash(machine, Crash::PowerLoss, down_us));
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
            0..=3 => Fault::Crash(machine, Crash::Kill, long_us),
            4..=8 => Fault::Crash(machine, Crash::PowerLoss, long_us),
            9 => Fault::Stop(machine, long_us),
            10 | 11 => Fault::Pause(machine, long_us),
            // Clients still reach it.
            12..=14 => Fault::Cut(self.isolation(machine), long_us),
            15 | 16 => {
                let ways = match self.random.below(3) {
                    0 => outgoing,
                    1 => outgoing.into_iter().map(back).collect(),
                    _ => vec![way],
                };
                Fault::Cut(ways, long_us)
            }
            _ => Fault::Slow(way, self.random.magnitude(5_000, SECOND_US), long_us),
        };
        self.add(at_us, fault);
    }
}

const _: () = assert!(CONTROLLER == 0, "members are counted from 1");
