//! The operator's mistakes with disks, and their repair.
//!
//! A broker with an empty or restored disk needs no repair. A node that runs as a controller with the wrong metadata
//! is an *impostor*: brokers reach it at a known address until the operator notices.

use super::{Fleet, RESTART_US, Step};
use crate::disk::Crash;
use crate::network::ACTORS;
use crate::several::cluster::{self, CONTROLLER, Copies, LOG_DIRS, Launch, host};
use crate::several::faults::{Contents, Fault, Swap};
use crate::several::metadata_log::MetadataLog;
use millstream::metadata::Image;
use millstream::recover;
use std::path::Path;

/// What the operator has in store for a machine.
#[derive(Default)]
pub(super) struct Disks {
    /// Happens before the next start.
    pub swap: Option<Swap>,
    backup: Copies,
    /// The real disks of an impostor.
    original: Copies,
    /// The last swap.
    swapped: Option<Swap>,
    /// Where the metadata log of an impostor with a restored disk ended.
    restored_end: Option<i64>,
    /// Where the metadata log ended after the last `cluster recover`.
    recovered_end: i64,
}

impl Fleet<'_> {
    pub(super) fn back_up(&mut self, machine: usize) {
        self.world.note(format_args!("disks {machine}: backup"));
        self.machines[machine].disks.backup = self.copy(machine);
        if let Some(quorum) = self
            .audit
            .quorum
            .as_mut()
            .filter(|_| machine < self.plan.voters)
        {
            self.mistakes.back_up(machine, &self.world, quorum);
        }
    }

    fn copy(&self, machine: usize) -> Copies {
        cluster::copy(&self.world.machines[machine].disk)
    }

    fn mount(&self, machine: usize, copies: &Copies, first_log_dir: usize) {
        cluster::mount(&self.world.machines[machine].disk, copies, first_log_dir);
    }

    /// Makes the mistake that is due before this start.
    pub(super) fn swap_disks(&mut self, machine: usize) {
        let Some(swap) = self.machines[machine].disks.swap.take() else {
            return;
        };
        self.world.note(format_args!("disks {machine}: {swap:?}"));
        self.machines[machine].disks.swapped = Some(swap);
        let original = self.copy(machine);
        let (kind, copies) = match swap.contents {
            Contents::Empty => ("empty disks", &Copies::default()),
            Contents::Backup => ("restored disks", &self.machines[machine].disks.backup),
            Contents::OtherCluster(_) => ("other clusters", &Copies::default()),
        };
        self.mount(machine, copies, swap.first_log_dir);
        self.count(kind);
        let starts = match swap.contents {
            Contents::OtherCluster(starts) => starts,
            _ if machine == CONTROLLER && swap.first_log_dir == 0 => 1,
            _ => {
                return self.audit.disks_swapped(machine, &self.world);
            }
        };
        self.machines[machine].disks.original = original;
        if swap.contents == Contents::Backup {
            self.machines[machine].disks.restored_end = Some(self.metadata_end(machine));
            self.audit.controller_restored();
        }
        self.start_impostor(machine, starts);
        for other in 1..self.machines.len() {
            if self.must_wait_for_repair(other) {
                self.begin(other, Fault::Crash(Crash::Kill, 0));
            }
        }
        self.schedule(swap.noticed_after_us, Step::Repair(machine));
    }

    /// From now on the machine is no part of the cluster.
    pub(super) fn declare_impostor(&mut self, machine: usize) {
        self.audit.impostors.insert(machine);
        self.world
            .change_ways(|network, _| network.cut_way((ACTORS, host(machine))));
        for other in &mut self.machines {
            other.has_met_impostor |= self.plan.is_controller(machine);
        }
    }

    fn start_impostor(&mut self, machine: usize, starts: u64) {
        self.declare_impostor(machine);
        for _ in 0..starts {
            self.world.crash(machine, Crash::Kill);
            self.launcher.next.set(Launch::Single);
            if let Err(error) = self.world.boot(machine, None) {
                assert!(
                    self.has_seen_disk_error(machine),
                    "the impostor does not start: {error}"
                );
                self.world.crash(machine, Crash::Kill);
            }
        }
    }

    fn metadata_end(&self, machine: usize) -> i64 {
        MetadataLog::load(&self.world.machines[machine].disk).end()
    }

    /// Whether the broker knows nothing that a restored controller lacks, and so could not tell it from the real one.
    pub(super) fn must_wait_for_repair(&self, machine: usize) -> bool {
        let restored_end = self.machines[CONTROLLER].disks.restored_end;
        restored_end.is_some_and(|end| self.metadata_end(machine) <= end)
    }

    /// Whether a broker's copy of the metadata goes beyond that offset, and has the last recovery and the current topics.
    fn is_recoverable(&self, offset: i64) -> bool {
        let topics = |image: &Image| image.topics().map(|topic| topic.id).collect::<Vec<_>>();
        let copies = self
            .sources()
            .map(|machine| MetadataLog::load(&self.world.machines[machine].disk));
        copies.max_by_key(MetadataLog::end).is_some_and(|copy| {
            copy.end() > offset
                && copy.end() >= self.machines[CONTROLLER].disks.recovered_end
                && topics(copy.image()) == topics(&self.audit.ledger.borrow().image)
        })
    }

    /// The machines that `cluster recover` reads.
    fn sources(&self) -> impl Iterator<Item = usize> {
        (1..self.machines.len()).filter(|machine| {
            !self.is_replaced(*machine) && !self.audit.impostors.contains(machine)
        })
    }

    /// Ends an impostor, and starts the machine with its real disks or with recovered metadata.
    pub(super) fn repair(&mut self, machine: usize) {
        self.world.note(format_args!("disks {machine}: repair"));
        self.crash(machine, Crash::Kill);
        self.audit.impostors.remove(&machine);
        let disks = &mut self.machines[machine].disks;
        let own_end = disks.restored_end.take().unwrap_or(0);
        let is_lost =
            machine == CONTROLLER && disks.swapped.is_some_and(|swap| !swap.is_reversible);
        if let Some(quorum) = self
            .audit
            .quorum
            .as_ref()
            .filter(|_| machine < self.plan.voters)
        {
            self.mistakes.repair(machine, &self.world, quorum);
        } else if is_lost && self.is_recoverable(own_end) {
            self.recover_metadata();
        } else {
            self.mount(machine, &self.machines[machine].disks.original, 0);
        }
        self.world
            .change_ways(|network, now_us| network.heal_way((ACTORS, host(machine)), now_us));
        self.schedule(0, Step::Boot(machine));
    }

    /// `millstream cluster recover --execute` on a controller's machine.
    pub(super) fn execute_recovery(&self, target: usize, sources: &[recover::Source]) {
        let controller = &self.world.machines[target];
        let options = recover::Options {
            now: controller.now(self.world.now_us()).wall,
            seed: self.world.now_us(),
            force: false,
        };
        let config = cluster::config(self.plan, target, self.plan.voters == 0);
        if let Some(bucket) = &self.launcher.bucket {
            config.use_object_store(bucket.objects.clone());
        }
        recover::plan(&config, &*controller.disk, sources, options)
            .and_then(|plan| plan.execute(&*controller.disk))
            .unwrap_or_else(|error| panic!("cluster recover: {error}"));
        self.count("metadata recoveries");
    }

    /// Recovers the metadata of the single controller.
    fn recover_metadata(&mut self) {
        let mut sources = Vec::new();
        for machine in self.sources() {
            let disk = &*self.world.machines[machine].disk;
            for log_dir in &LOG_DIRS[..self.plan.log_dirs] {
                sources.extend(recover::read_directory(disk, Path::new(log_dir)));
            }
        }
        self.execute_recovery(CONTROLLER, &sources);
        self.machines[CONTROLLER].disks.recovered_end = self.metadata_end(CONTROLLER);
        self.audit.damage(CONTROLLER);
        self.audit.recovered(&mut self.world);
    }

    /// A process refuses to start. As in Kafka, it may after a disk error, or if one restored disk has a partition that the other has too.
    pub(super) fn resolve_refusal(&mut self, machine: usize, error: &str) {
        if self.machines[machine].note_refusal(error) {
            return self.crash(machine, Crash::Kill);
        }
        if self.has_seen_disk_error(machine) {
            self.crash(machine, Crash::Kill);
            if !self.audit.impostors.contains(&machine) {
                self.schedule(RESTART_US, Step::Boot(machine));
            }
            return;
        }
        let swapped = self.machines[machine].disks.swapped.take();
        let is_partly_restored =
            swapped.is_some_and(|swap| swap.contents == Contents::Backup && swap.first_log_dir > 0);
        assert!(
            is_partly_restored && error.contains("move one of the two"),
            "machine {machine} does not start: {error}"
        );
        self.crash(machine, Crash::Kill);
        self.mount(machine, &Copies::default(), 1);
        self.schedule(0, Step::Boot(machine));
    }
}
