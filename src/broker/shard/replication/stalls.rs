//! Finds the log directories and the replicas whose writes do not complete.
//!
//! A disk is judged as a whole: the writes of all shards show that it works, and a job that waits in a queue which moves
//! says nothing about it. Time is counted in checks, because a count does not grow while the process is paused.

use crate::job::{DiskActivity, Stall};
use crate::shard::data::PartitionSlot;
use crate::sorted::{SortedMap, SortedSet};
use crate::store::AwaitedWrite;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// A directory is stalled when a write has been pending, and no other has completed, at this many checks in a row.
const DIRECTORY_CHECKS: u32 = 5;
/// A replica is overdue when one write has been pending at this many checks, whatever the others do.
const REPLICA_CHECKS: u32 = 25;

/// A replica that has written since the last check, or was waiting then.
pub(super) struct Writer {
    pub(super) slot: PartitionSlot,
    pub(super) log_dir: usize,
    pub(super) awaited: Option<AwaitedWrite>,
}

#[derive(Clone, Copy)]
struct PendingWrite {
    write: AwaitedWrite,
    /// At how many checks it has been waiting for the disk.
    checks: u32,
    /// It is out of the pool's queue once so many jobs have begun.
    turn: u64,
}

/// A log directory as of the last check.
#[derive(Default)]
struct Directory {
    begun: u64,
    progress: u64,
    /// At how many checks in a row writes were pending and none had completed.
    stuck_checks: u32,
    /// Tells the other shards.
    stall: Option<Stall>,
}

#[derive(Default)]
pub(super) struct StallDetector {
    /// By slot.
    pending: SortedMap<PartitionSlot, PendingWrite>,
    directories: SortedMap<usize, Directory>,
    /// At how many checks in a row each replica has been switching to another log directory.
    switches: SortedMap<PartitionSlot, u32>,
}

impl StallDetector {
    /// Takes one check of this shard's writers. `disks` is indexed by log directory.
    pub(super) fn check(&mut self, writers: &[Writer], disks: &[Arc<DiskActivity>]) {
        let before = std::mem::take(&mut self.pending);
        let (mut waiting, mut moving) = (SortedSet::new(), SortedSet::new());
        for writer in writers {
            let (log_dir, earlier) = (writer.log_dir, before.get(&writer.slot));
            if writer.awaited.is_none()
                || earlier.is_some_and(|it| Some(it.write) != writer.awaited)
            {
                moving.insert(log_dir);
            }
            let Some(write) = writer.awaited else {
                continue;
            };
            let disk = &disks[log_dir];
            let earlier = earlier.copied().filter(|it| it.write == write);
            let mut pending = earlier.unwrap_or(PendingWrite {
                write,
                checks: 0,
                turn: disk.submitted.load(Relaxed),
            });
            let begun = disk.begun.load(Relaxed);
            let directory = self.directories.get(&log_dir);
            let is_queue_moving = directory.is_none_or(|it| it.begun != begun);
            if begun >= pending.turn || !is_queue_moving {
                pending.checks += u32::from(earlier.is_some());
                waiting.insert(log_dir);
            }
            self.pending.insert(writer.slot, pending);
        }
        for (log_dir, disk) in disks.iter().enumerate() {
            let own = u64::from(moving.contains(&log_dir));
            let progress = disk.progress.fetch_add(own, Relaxed) + own;
            let directory = self.directories.entry(log_dir).or_default();
            let is_stuck = waiting.contains(&log_dir) && progress == directory.progress;
            let stuck_checks = match is_stuck {
                true => directory.stuck_checks.saturating_add(1),
                false => 0,
            };
            *directory = Directory {
                begun: disk.begun.load(Relaxed),
                progress,
                stuck_checks,
                stall: (stuck_checks >= DIRECTORY_CHECKS).then(|| Stall::of(disk)),
            };
        }
    }

    /// Takes one check of the replicas that are closed for the last step of a move. That step waits for two disks, so a
    /// long one makes the replica overdue and says nothing about either directory.
    pub(super) fn check_switches(&mut self, switching: &[PartitionSlot]) {
        let before = std::mem::take(&mut self.switches);
        for slot in switching {
            let checks = before.get(slot).map_or(0, |it| it.saturating_add(1));
            self.switches.insert(*slot, checks);
        }
    }

    pub(super) fn stalled_directories(&self) -> Vec<usize> {
        let directories = self.directories.iter();
        let stalled = directories.filter(|(_, it)| it.stall.is_some());
        stalled.map(|(log_dir, _)| *log_dir).collect()
    }

    pub(super) fn overdue_slots(&self) -> Vec<PartitionSlot> {
        let writes = self.pending.iter().map(|(slot, it)| (slot, &it.checks));
        let waiting = writes.chain(self.switches.iter());
        let overdue = waiting.filter(|(_, checks)| **checks >= REPLICA_CHECKS);
        let overdue: SortedSet<_> = overdue.map(|(slot, _)| *slot).collect();
        overdue.iter().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOT: PartitionSlot = PartitionSlot(7);

    /// One replica awaits the last of `queued` jobs. `between` runs before every check but the first. Returns the first
    /// checks at which the directory is stalled and the replica is overdue.
    fn verdicts(queued: u64, mut between: impl FnMut(&[Arc<DiskActivity>])) -> [Option<u32>; 2] {
        let disks = [Arc::new(DiskActivity::default())];
        disks[0].submitted.store(queued, Relaxed);
        let (mut detector, mut verdicts) = (StallDetector::default(), [None; 2]);
        for check in 0..100 {
            detector.check(&[writer(Some(AwaitedWrite::Operation(1)))], &disks);
            if detector.stalled_directories() == [0] {
                verdicts[0].get_or_insert(check);
            }
            if detector.overdue_slots() == [SLOT] {
                verdicts[1].get_or_insert(check);
            }
            between(&disks);
        }
        verdicts
    }

    fn writer(awaited: Option<AwaitedWrite>) -> Writer {
        Writer {
            slot: SLOT,
            log_dir: 0,
            awaited,
        }
    }

    fn begin_a_job(disks: &[Arc<DiskActivity>]) {
        disks[0].begun.fetch_add(1, Relaxed);
    }

    #[test]
    fn a_job_that_waits_in_a_moving_queue_is_no_stall() {
        assert_eq!(verdicts(1000, begin_a_job), [None, None]);
    }

    #[test]
    fn a_job_counts_from_when_it_has_left_the_queue() {
        assert_eq!(verdicts(40, begin_a_job), [Some(44), Some(64)]);
    }

    #[test]
    fn a_queue_that_does_not_move_is_a_stall() {
        assert_eq!(verdicts(1000, |_| {}), [Some(5), Some(25)]);
    }

    #[test]
    fn all_shards_know_of_a_stall_until_its_write_completes() {
        let (disks, mut detector) = ([Arc::<DiskActivity>::default()], StallDetector::default());
        for _ in 0..DIRECTORY_CHECKS {
            assert!(!disks[0].is_stalled());
            detector.check(&[writer(Some(AwaitedWrite::Operation(1)))], &disks);
        }
        assert!(disks[0].is_stalled());
        detector.check(&[writer(None)], &disks);
        assert!(!disks[0].is_stalled());
    }

    #[test]
    fn writes_of_another_shard_clear_the_directory_but_not_the_replica() {
        let mut other = StallDetector::default();
        let completes = |disks: &[Arc<DiskActivity>]| other.check(&[writer(None)], disks);
        assert_eq!(verdicts(0, completes), [None, Some(25)]);
    }
}
