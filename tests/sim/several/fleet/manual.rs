//! The commands of an operator who follows the manual step by step. A node that is stopped here stays down until it is
//! started here.

use super::{Fleet, Machine, Step};
use crate::disk::Crash;
use crate::several::cluster::LOG_DIRS;
use crate::several::faults::{Fault, SECOND_US};
use crate::several::quorum;
use millstream::recover;
use std::path::{Path, PathBuf};

/// A controlled shutdown ends within this time.
const SHUTDOWN_US_MAX: u64 = 60 * SECOND_US;
const POLL_US: u64 = 10_000;

impl Machine {
    /// Keeps a node with damaged files down, and returns whether it is one.
    pub(super) fn note_refusal(&mut self, error: &str) -> bool {
        if self.has_damaged_files {
            (self.refusal, self.is_retired) = (Some(error.to_owned()), true);
        }
        self.has_damaged_files
    }
}

impl Fleet<'_> {
    /// Ends these nodes at once: by a crash, or else by a controlled shutdown.
    pub fn halt(&mut self, machines: &[usize], crash: Option<Crash>) {
        for &machine in machines {
            self.machines[machine].is_retired = true;
            self.begin(
                machine,
                crash.map_or(Fault::Stop(0), |how| Fault::Crash(how, 0)),
            );
        }
        let until_us = self.world.now_us() + SHUTDOWN_US_MAX;
        while machines.iter().any(|it| self.world.machines[*it].is_up()) {
            assert!(
                self.world.now_us() < until_us,
                "machines {machines:?} do not shut down"
            );
            self.run_for(POLL_US);
        }
        self.agenda
            .retain(|_, step| !matches!(step, Step::Boot(it) if machines.contains(it)));
    }

    /// Starts nodes that are halted.
    pub fn resume(&mut self, machines: &[usize]) {
        for &machine in machines {
            let own = &mut self.machines[machine];
            (own.refusal, own.is_retired) = (None, false);
            self.boot(machine);
        }
    }

    /// Starts a halted node without the settings of tiered storage.
    pub fn resume_without_store(&mut self, machine: usize) {
        self.launcher.lacks_store.set(true);
        self.resume(&[machine]);
    }

    /// For so long, nothing that other nodes send reaches this one. Clients still do.
    pub fn isolate(&mut self, machine: usize, us: u64) {
        for other in 0..self.machines.len() {
            self.begin(other, Fault::Cut(machine, us));
        }
    }

    /// Sets whether a node may refuse to start, or stop by itself, because its files are damaged.
    pub fn set_damaged(&mut self, machine: usize, is_damaged: bool) {
        self.machines[machine].has_damaged_files = is_damaged;
    }

    /// A node that is down because of its damaged files, and its error.
    pub fn refusal(&self) -> Option<(usize, String)> {
        let mut machines = self.machines.iter().enumerate();
        machines.find_map(|(index, machine)| Some((index, machine.refusal.clone()?)))
    }

    /// Runs `cluster recover --execute` on a halted controller, whose disk gets copies of all other nodes' log directories.
    pub fn recover(&mut self, target: usize) {
        let (disk, mut sources) = (self.world.machines[target].disk.clone(), Vec::new());
        for machine in (0..self.machines.len()).filter(|it| *it != target) {
            for log_dir in &LOG_DIRS[..self.plan.log_dirs] {
                let copy = self.world.machines[machine].disk.copy(Path::new(log_dir));
                let path = PathBuf::from(format!("{log_dir}.{machine}"));
                disk.replace(&path, &copy);
                sources.extend(recover::read_directory(&*disk, &path));
            }
        }
        self.execute_recovery(target, &sources);
        if self.audit.is_single {
            self.audit.recovered(&mut self.world);
        } else {
            self.audit.quorum = Some(quorum::audit::Audit::new(self.plan));
        }
    }

    /// A controller that some voter does not count as one, in words.
    pub fn missing_voter(&self) -> Option<String> {
        let audit = self.audit.quorum.as_ref()?;
        let probe = |machine| audit.probe(&self.world, machine);
        let is_voter = |machine| {
            let member = probe(machine).map(|it| it.progress.member);
            (0..self.plan.voters).all(|other| {
                let voters = probe(other).map(|it| it.voters()).unwrap_or_default();
                voters.iter().any(|(id, _)| Some(*id) == member)
            })
        };
        let missing = (0..self.plan.voters).find(|machine| !is_voter(*machine))?;
        Some(format!("machine {missing} is no voter"))
    }
}
