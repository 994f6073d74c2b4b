//! What the fleet does for a quorum: incidents that wait for its events, mistakes with voters, growth, and the last
//! shutdown.

use super::{Fleet, Step};
use crate::disk::Crash;
use crate::several::cluster::{CONTROLLER, Launch};
use crate::several::faults::Fault;
use crate::several::quorum::incidents::{Incident, Trigger};
use crate::several::quorum::mistakes::Outcome;
use crate::several::quorum::takeover;

impl<'a> Fleet<'a> {
    /// The machine of the single controller, or of the quorum's latest leader.
    pub(super) fn active_controller(&self) -> usize {
        let quorum = self.audit.quorum.as_ref();
        quorum.map_or(CONTROLLER, |quorum| quorum.ledger.borrow().leader)
    }

    pub(super) fn arm(&mut self, incident: &'a Incident) {
        if incident.trigger == Trigger::Time {
            self.assign_roles(incident, self.active_controller());
        } else {
            self.armed.push(incident);
        }
    }

    pub(super) fn trigger_incidents(&mut self) {
        let mut triggers = std::mem::take(&mut self.audit.triggers);
        if triggers
            .iter()
            .any(|(trigger, _)| *trigger == Trigger::Commit)
        {
            triggers.extend(
                self.plan
                    .duplicated
                    .map(|machine| (Trigger::Duplication, machine)),
            );
        }
        for (trigger, machine) in triggers {
            if let Some(index) = self
                .armed
                .iter()
                .position(|incident| incident.trigger == trigger)
            {
                let incident = self.armed.remove(index);
                self.assign_roles(incident, machine);
            }
        }
    }

    fn assign_roles(&mut self, incident: &Incident, first: usize) {
        let mut roles: Vec<_> = (0..self.machines.len()).collect();
        self.random.shuffle(&mut roles[..self.plan.voters]);
        let index = roles.iter().position(|machine| *machine == first);
        roles.swap(0, index.expect("every machine has a role"));
        for (after_us, role, mut fault) in incident.faults.iter().copied() {
            fault.map_target(|role| roles[role]);
            self.schedule(after_us, Step::Begin(roles[role], fault));
        }
    }

    pub(super) fn grow(&mut self) {
        self.is_growing = true;
        let faults = [
            Fault::Stop(0),
            Fault::Stop(0),
            Fault::Crash(Crash::PowerLoss, 0),
        ];
        let fault = *self.random.pick(&faults);
        self.begin(CONTROLLER, fault);
        self.count("growths");
    }

    /// Makes the mistake that is due before a voter's start. Returns what starts, or nothing if that has to wait.
    pub(super) fn prepare_launch(&mut self, machine: usize) -> Option<Launch> {
        self.audit.is_single &= !(machine == CONTROLLER && self.is_growing);
        if machine == CONTROLLER && self.audit.is_single {
            return Some(Launch::Single);
        }
        let (Some(mistake), Some(quorum)) =
            (self.machines[machine].mistake, &mut self.audit.quorum)
        else {
            return Some(Launch::Member);
        };
        let launch = match self.mistakes.make(mistake, machine, &self.world, quorum) {
            Outcome::Wait => return None,
            Outcome::Start => Launch::Member,
            Outcome::Damaged => {
                self.audit.disks_swapped(machine, &self.world);
                Launch::Member
            }
            Outcome::Foreign(launch, us) => {
                self.declare_impostor(machine);
                self.schedule(us, Step::Repair(machine));
                launch
            }
        };
        self.machines[machine].mistake = None;
        Some(launch)
    }

    /// Shuts every controller down for good, each within so many microseconds from now.
    pub fn shut_down(&mut self, spread_us: u64) {
        for machine in (0..self.machines.len()).filter(|machine| self.plan.is_controller(*machine))
        {
            let after_us = self.random.below(spread_us);
            self.schedule(after_us, Step::Begin(machine, Fault::Stop(u64::MAX / 2)));
        }
    }

    /// A machine whose controller runs.
    pub fn running_controller(&self) -> Option<usize> {
        (0..self.machines.len()).find(|machine| {
            self.plan.is_controller(*machine) && self.world.machines[*machine].is_up()
        })
    }

    /// If all voters have been shut down cleanly, Apache Kafka could take over now.
    pub(super) fn check_takeover(&mut self) {
        let Some(quorum) = &mut self.audit.quorum else {
            return;
        };
        self.mistakes.note_readmissions(&self.world, quorum);
        let disks = quorum.voters.iter().map(|(member, _)| {
            let machine = quorum
                .journals
                .iter()
                .position(|journal| journal.member == *member)?;
            self.machines[machine]
                .is_clean
                .then(|| &*self.world.machines[machine].disk)
        });
        let disks: Option<Vec<_>> = disks.collect();
        let mut ledger = quorum.ledger.borrow_mut();
        if let (Some(disks), Some(head), false) = (disks, ledger.head(), self.mistakes.has_losses())
        {
            takeover::check(&disks, head);
            ledger.count("takeovers");
        }
    }
}
