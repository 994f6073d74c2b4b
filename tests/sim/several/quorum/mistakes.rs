//! The operator's mistakes with a voter's disk, as far as Raft can survive them.

use super::audit::Audit;
use super::journal::{self, Journal};
use crate::disk::Tree;
use crate::several::cluster::{Copies, LOG_DIRS, Launch, copy, mount};
use crate::world::World;
use millstream::internal::Round;
use millstream::io::Disk;
use millstream::metadata::DIRECTORY;
use std::collections::BTreeMap;
use std::path::Path;

#[derive(Clone, Copy, Debug)]
pub enum Mistake {
    /// The log directories are erased.
    Disk,
    /// Only `__cluster_metadata-0` is.
    Directory,
    /// Only the journal is.
    Journal,
    /// A bit flips in the journal's last frame.
    LastFrame,
    Backup,
    /// For so long, the machine runs another cluster on another disk.
    OtherCluster {
        is_single: bool,
        us: u64,
    },
}

/// What follows for the start of the machine.
pub enum Outcome {
    Start,
    /// It starts without some or all of its partitions' records.
    Damaged,
    /// The mistake is not survivable yet.
    Wait,
    /// It runs another cluster for so long.
    Foreign(Launch, u64),
}

pub struct Mistakes {
    voters: usize,
    /// Each machine's backup, with the member ids of the voters at that time.
    backups: BTreeMap<usize, (Copies, Vec<u64>)>,
    /// The real disks of machines that run another cluster.
    originals: BTreeMap<usize, Copies>,
    /// Machines that have lost their journal and are not readmitted yet, each with the index committed by then.
    losses: BTreeMap<usize, u64>,
}

impl Mistakes {
    pub fn new(voters: usize) -> Mistakes {
        Mistakes {
            voters,
            backups: BTreeMap::new(),
            originals: BTreeMap::new(),
            losses: BTreeMap::new(),
        }
    }

    pub fn has_losses(&self) -> bool {
        !self.losses.is_empty()
    }

    pub fn back_up(&mut self, machine: usize, world: &World<Round>, audit: &mut Audit) {
        audit.read_journals(world);
        let copy = copy(&world.machines[machine].disk);
        let voters = audit.journals[machine].voters().to_vec();
        self.backups.insert(machine, (copy, voters));
    }

    /// Ends the losses of machines that are voters in every intact journal again.
    pub fn note_readmissions(&mut self, world: &World<Round>, audit: &mut Audit) {
        audit.read_journals(world);
        let journals = &audit.journals[..self.voters];
        for (machine, committed) in self.losses.clone() {
            let own = &journals[machine];
            let mut intact = (0..self.voters)
                .filter(|other| *other == machine || !self.losses.contains_key(other));
            if own.commit > committed
                && intact.all(|other| journals[other].voters().contains(&own.member))
            {
                self.losses.remove(&machine);
                audit.ledger.borrow_mut().count("readmitted voters");
            }
        }
    }

    /// Makes a mistake with a machine that is down, unless the quorum could not survive it.
    pub fn make(
        &mut self,
        mistake: Mistake,
        machine: usize,
        world: &World<Round>,
        audit: &mut Audit,
    ) -> Outcome {
        self.note_readmissions(world, audit);
        let (disk, log_dir) = (&world.machines[machine].disk, Path::new(LOG_DIRS[0]));
        let others_lost = self
            .losses
            .keys()
            .filter(|other| **other != machine)
            .count();
        let kind = match mistake {
            Mistake::OtherCluster { is_single, us } => {
                self.originals.insert(machine, copy(disk));
                mount(disk, &Copies::default(), 0);
                let mut ledger = audit.ledger.borrow_mut();
                ledger.foreign.insert(machine);
                ledger.count("other clusters at a voter's address");
                let launch = if is_single {
                    Launch::Single
                } else {
                    Launch::ForeignVoter
                };
                return Outcome::Foreign(launch, us);
            }
            _ if others_lost >= self.voters / 2 => return Outcome::Start,
            Mistake::Disk => {
                mount(disk, &Copies::default(), 0);
                "erased voters"
            }
            Mistake::Directory | Mistake::Journal if disk.content(&journal::path()).is_err() => {
                return Outcome::Start;
            }
            Mistake::Directory => {
                let directory = log_dir.join(DIRECTORY);
                disk.replace(&directory, &Tree::default());
                let removed = disk
                    .remove_directory(&directory)
                    .and_then(|()| disk.sync_directory(log_dir));
                removed.expect("an empty directory is removed");
                "erased metadata directories"
            }
            Mistake::Journal => {
                let removed = disk
                    .unlink(&journal::path())
                    .and_then(|()| disk.sync_directory(&log_dir.join(DIRECTORY)));
                removed.expect("a file is removed");
                "erased journals"
            }
            Mistake::LastFrame if audit.committed > 1 && journal::damage_last_frame(disk) => {
                audit.keep_journal(machine);
                "damaged journals"
            }
            Mistake::LastFrame => return Outcome::Start,
            Mistake::Backup => {
                let current: Vec<_> = audit.voters.iter().map(|(member, _)| *member).collect();
                let backup = self.backups.get(&machine);
                let Some((copy, _)) =
                    backup.filter(|(_, voters)| !voters.is_empty() && *voters == current)
                else {
                    return Outcome::Start;
                };
                if !self.is_superseded(machine, &audit.journals) {
                    return Outcome::Wait;
                }
                mount(disk, copy, 0);
                "restored voters"
            }
        };
        world.note(format_args!("disk {machine}: {mistake:?}"));
        self.losses.insert(machine, audit.committed);
        audit.forget(machine);
        audit.ledger.borrow_mut().count(kind);
        match mistake {
            Mistake::Disk | Mistake::Backup => Outcome::Damaged,
            _ => Outcome::Start,
        }
    }

    /// Whether a majority without this machine has committed beyond all that it has voted for and acknowledged.
    fn is_superseded(&self, machine: usize, journals: &[Journal]) -> bool {
        let own = &journals[machine];
        let others =
            (0..self.voters).filter(|other| *other != machine && !self.losses.contains_key(other));
        let ahead = others
            .map(|other| &journals[other])
            .filter(|other| other.commit >= own.last_index() && other.commit_term() >= own.term);
        2 * ahead.count() > self.voters
    }

    /// Gives a machine that has run another cluster its real disk back.
    pub fn repair(&mut self, machine: usize, world: &World<Round>, audit: &Audit) {
        let original = self
            .originals
            .remove(&machine)
            .expect("its disk was exchanged");
        mount(&world.machines[machine].disk, &original, 0);
        audit.ledger.borrow_mut().foreign.remove(&machine);
    }
}
