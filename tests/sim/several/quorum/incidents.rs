//! The sequences of faults that the quorum's themes draw.
//!
//! An incident names machines by roles, which are assigned when it begins: role 0 is the machine that has met its
//! trigger, the other voters follow in a drawn order, and separate brokers or the spare come last.

use super::mistakes::Mistake;
use crate::disk::Crash;
use crate::random::Random;
use crate::several::faults::Fault;
use crate::several::plan::{Plan, Theme};

/// What an incident waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Trigger {
    /// Nothing. Role 0 is the latest leader.
    Time,
    /// A machine votes for another one.
    Vote,
    Election,
    /// A machine is the first to apply an entry.
    Commit,
    /// A machine is the first to apply a change of the voters.
    VoterChange,
    /// A machine founds or joins the quorum.
    Joining,
    /// Any commit. Role 0 is the machine whose `node.id` the spare has.
    Duplication,
}

#[derive(Clone, Debug)]
pub struct Incident {
    /// From when on it waits for its trigger, in microseconds after the beginning.
    pub at_us: u64,
    pub trigger: Trigger,
    /// Microseconds after the trigger, the role, and its fault.
    pub faults: Vec<(u64, usize, Fault)>,
}

pub fn draw(plan: &Plan, random: &mut Random) -> Vec<Incident> {
    let mut script = Script {
        plan,
        random,
        incidents: Vec::new(),
    };
    let count = if plan.theme == Theme::Voters { 7 } else { 3 };
    for _ in 0..script.random.between(count / 2, count) {
        script.begin(Trigger::Time);
        script.any_fault();
    }
    for round in 0..script.random.between(2, 4) {
        match plan.theme {
            Theme::Voters => script.restarts(),
            Theme::Elections => script.contested_election(),
            Theme::Commits => script.lost_commit(),
            Theme::Founding => script.troubled_founding(),
            Theme::ErasedVoters => script.lost_disk(),
            Theme::RestoredVoters if round < 2 => script.restore(),
            Theme::DuplicateVoters if round == 0 => script.duplicate(),
            Theme::OtherClusters => script.other_cluster(),
            _ => {
                script.ambush(Trigger::VoterChange);
            }
        }
    }
    script.incidents
}

struct Script<'a> {
    plan: &'a Plan,
    random: &'a mut Random,
    incidents: Vec<Incident>,
}

impl Script<'_> {
    /// Returns its time.
    fn begin(&mut self, trigger: Trigger) -> u64 {
        let (first_us, last_us) = (self.plan.timeout_us, self.plan.duration_us * 4 / 5);
        let at_us = self.random.between(first_us, last_us);
        self.begin_at(at_us, trigger);
        at_us
    }

    fn begin_at(&mut self, at_us: u64, trigger: Trigger) {
        self.incidents.push(Incident {
            at_us,
            trigger,
            faults: Vec::new(),
        });
    }

    fn add(&mut self, after_us: u64, role: usize, fault: Fault) {
        let incident = self.incidents.last_mut().expect("an incident has begun");
        incident.faults.push((after_us, role, fault));
    }

    /// From `low` to `high` election timeouts.
    fn timeouts(&mut self, low: u64, high: u64) -> u64 {
        let timeout_us = self.plan.timeout_us;
        self.random.between(low * timeout_us, high * timeout_us)
    }

    /// From far less than an election timeout to several.
    fn outage(&mut self) -> u64 {
        let timeout_us = self.plan.timeout_us;
        self.random.magnitude(timeout_us / 16, 6 * timeout_us)
    }

    /// At most about a sync and a round trip.
    fn moment(&mut self) -> u64 {
        let weather = &self.plan.weather;
        let high_us = weather.disk.task.high_us + weather.network.latency.high_us;
        self.random.magnitude(1, high_us)
    }

    fn how(&mut self) -> Crash {
        *self.random.pick(&[Crash::Kill, Crash::PowerLoss])
    }

    fn any_voter(&mut self) -> usize {
        self.random.below(self.plan.voters as u64) as usize
    }

    fn crash(&mut self, after_us: u64, role: usize) {
        let fault = Fault::Crash(self.how(), self.outage());
        self.add(after_us, role, fault);
    }

    /// Cuts these roles off from all other machines, in both directions. Clients still reach them.
    fn partition(&mut self, after_us: u64, roles: &[usize], us: u64) {
        for other in (0..self.plan.machines.len()).filter(|other| !roles.contains(other)) {
            for role in roles {
                self.add(after_us, *role, Fault::Cut(other, us));
                self.add(after_us, other, Fault::Cut(*role, us));
            }
        }
    }

    fn blackout(&mut self, after_us: u64) {
        for role in 0..self.plan.machines.len() {
            let down_us = self.timeouts(0, 1);
            self.add(after_us, role, Fault::Crash(Crash::PowerLoss, down_us));
        }
    }

    fn any_fault(&mut self) {
        let machines = self.plan.machines.len();
        let any = self.random.below(machines as u64) as usize;
        let (role, us) = (*self.random.pick(&[0, any]), self.outage());
        let fault = match self.random.below(16) {
            0 | 1 => Fault::Crash(self.how(), us),
            2 | 3 => Fault::CrashInWrite(self.random.between(1, 60), self.how(), us),
            4 => Fault::Stop(us),
            5 => Fault::Pause(us),
            6 => Fault::SlowDisk(self.outage(), us),
            7 | 8 => Fault::of_disk(self.plan, us, self.random),
            15 => Fault::of_firewall(self.any_voter(), us, self.random),
            9 => Fault::Detour(self.any_voter(), self.outage() / 2, us),
            10 | 11 => {
                let roles = [role, self.any_voter()];
                let (size, us) = (self.random.between(1, 2) as usize, self.timeouts(1, 5));
                return self.partition(0, &roles[..size], us);
            }
            12 => {
                let (is_deaf, us) = (self.random.one_in(2), self.timeouts(1, 5));
                for other in 0..machines {
                    let (from, to) = if is_deaf {
                        (other, role)
                    } else {
                        (role, other)
                    };
                    self.add(0, from, Fault::Cut(to, us));
                }
                return;
            }
            13 => return self.cut_at_random(0),
            _ => return self.blackout(0),
        };
        self.add(0, role, fault);
    }

    fn cut_at_random(&mut self, after_us: u64) {
        let us = self.timeouts(1, 6);
        for from in 0..self.plan.voters {
            for to in 0..from {
                let ways = [(from, to), (to, from)];
                for (from, to) in &ways[..*self.random.pick(&[0, 0, 0, 1, 2, 2])] {
                    self.add(after_us, *from, Fault::Cut(*to, us));
                }
            }
        }
    }

    /// A rolling restart, or a shutdown of all at once.
    fn restarts(&mut self) {
        self.begin(Trigger::Time);
        if self.random.one_in(2) {
            return self.any_fault();
        }
        let (is_rolling, first) = (self.random.one_in(2), self.any_voter());
        for index in 0..self.plan.voters {
            let (after_us, down_us) = if is_rolling {
                (index as u64 * self.plan.timeout_us, self.timeouts(0, 1))
            } else {
                (self.moment(), self.timeouts(2, 3))
            };
            let role = (first + index) % self.plan.voters;
            self.add(after_us, role, Fault::Stop(down_us));
        }
    }

    /// A fault right after the trigger. Returns from when on it waits.
    fn ambush(&mut self, trigger: Trigger) -> u64 {
        let at_us = self.begin(trigger);
        self.strike();
        at_us
    }

    fn strike(&mut self) {
        let (after_us, us) = (self.moment(), self.timeouts(1, 4));
        match self.random.below(5) {
            0 => self.blackout(after_us),
            1 => self.partition(after_us, &[0], us),
            2 => self.crash(after_us, 0),
            3 => {
                let role = self.any_voter();
                self.add(after_us, 0, Fault::Crash(Crash::PowerLoss, us / 100));
                self.partition(after_us, &[role], us);
            }
            _ => self.any_fault(),
        }
    }

    fn contested_election(&mut self) {
        let trigger = *self.random.pick(&[Trigger::Vote, Trigger::Election]);
        let at_us = self.ambush(trigger);
        self.begin_at(at_us, Trigger::Time);
        let us = self.timeouts(0, 2);
        let fault = *self.random.pick(&[
            Fault::Crash(Crash::Kill, us / 4),
            Fault::Stop(us),
            Fault::Pause(2 * us),
        ]);
        self.add(0, 0, fault);
    }

    /// The followers lose power right after a commit, and return before the leader.
    fn lost_commit(&mut self) {
        if self.random.one_in(3) {
            self.ambush(Trigger::Commit);
            return;
        }
        let (at_us, timeout_us) = (self.begin(Trigger::Time), self.plan.timeout_us);
        for role in 1..self.plan.voters {
            let delay_us = self.random.below(timeout_us / 2);
            self.add(0, role, Fault::SlowDisk(delay_us, 2 * timeout_us));
        }
        self.begin_at(at_us + timeout_us / 2, Trigger::Commit);
        let (after_us, down_us) = (self.moment(), self.timeouts(3, 4));
        self.add(after_us, 0, Fault::Crash(Crash::PowerLoss, down_us));
        self.blackout(after_us);
    }

    fn erasure(&mut self) -> Fault {
        let mistakes = [Mistake::Disk, Mistake::Directory, Mistake::Journal];
        Fault::Mistake(*self.random.pick(&mistakes))
    }

    fn troubled_founding(&mut self) {
        let at_us = self.timeouts(0, 4);
        match self.random.below(5) {
            0 => {
                self.begin_at(at_us / 4, Trigger::Time);
                self.cut_at_random(0);
            }
            1 => {
                self.begin_at(at_us, Trigger::Joining);
                self.strike();
            }
            // An erased voter returns while all that have run so far are down.
            2 => {
                self.begin_at(0, Trigger::Commit);
                self.add(0, 0, Fault::Mistake(Mistake::Disk));
                for role in 0..self.plan.voters {
                    let down_us = if role == 0 { 0 } else { self.timeouts(2, 5) };
                    self.add(0, role, Fault::Crash(Crash::Kill, down_us));
                }
            }
            _ => {
                let triggers = [Trigger::Time, Trigger::Joining, Trigger::Election];
                let trigger = *self.random.pick(&triggers);
                self.begin_at(at_us, trigger);
                let (after_us, erasure) = (self.moment() * 4, self.erasure());
                self.add(after_us, 0, erasure);
                self.crash(after_us, 0);
            }
        }
    }

    fn lost_disk(&mut self) {
        self.begin(Trigger::Time);
        let (erasure, voters) = (self.erasure(), self.plan.voters);
        let damage = Fault::Mistake(Mistake::LastFrame);
        let erasure = *self.random.pick(&[erasure, erasure, damage]);
        if self.random.one_in(2) {
            let (role, us) = (self.any_voter(), self.outage());
            let faults = [Fault::Stop(us), Fault::Crash(self.how(), us)];
            let fault = *self.random.pick(&faults);
            self.add(0, role, erasure);
            self.add(0, role, fault);
            if self.random.one_in(2) {
                self.ambush(Trigger::VoterChange);
            }
            return;
        }
        // A bare majority commits. Then one of it is erased while the others are down, and the minority returns.
        let (lag_us, down_us) = (self.timeouts(1, 2), self.timeouts(3, 5));
        for role in voters / 2 + 1..voters {
            self.add(0, role, Fault::Crash(Crash::Kill, lag_us));
        }
        self.add(lag_us, 1, erasure);
        for role in 0..=voters / 2 {
            let down_us = if role == 1 { 0 } else { down_us };
            self.add(lag_us - 1, role, Fault::Crash(Crash::Kill, down_us + 2));
        }
    }

    /// The backup may be of a deposed leader, with entries that are never committed.
    fn restore(&mut self) {
        let at_us = self.timeouts(1, 7);
        self.begin_at(at_us, Trigger::Time);
        let (mut role, mut backup_us) = (self.any_voter(), 0);
        if self.random.one_in(2) {
            (role, backup_us) = (0, self.timeouts(2, 3));
            self.partition(0, &[0], backup_us);
        }
        let (after_us, down_us) = (backup_us + self.outage(), self.outage());
        self.add(backup_us, role, Fault::Backup);
        self.add(after_us, role, Fault::Mistake(Mistake::Backup));
        self.add(after_us, role, Fault::Crash(Crash::Kill, down_us));
    }

    fn duplicate(&mut self) {
        let at_us = self.timeouts(2, 6);
        self.begin_at(at_us, Trigger::Duplication);
        let (role, us) = (0, self.timeouts(2, 8));
        match self.random.below(4) {
            0 => {}
            1 => self.add(0, role, Fault::Pause(us)),
            2 => self.add(0, role, Fault::Crash(Crash::PowerLoss, us)),
            _ => self.partition(0, &[role], us),
        }
        let after_us = self.timeouts(0, 2);
        self.add(after_us, role, Fault::Duplicate);
    }

    fn other_cluster(&mut self) {
        self.begin(Trigger::Time);
        let mistake = Mistake::OtherCluster {
            is_single: self.random.one_in(2),
            us: self.timeouts(1, 5),
        };
        let role = self.any_voter();
        self.add(0, role, Fault::Mistake(mistake));
        self.crash(0, role);
    }
}
