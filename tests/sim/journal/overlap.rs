//! Commits that overlap each other, the filling of the journal and its checkpoints.

use super::{PARTITIONS, Run, config, run_seeds, seed_count};
use crate::disk::Crash;
use crate::random::Random;
use crate::runs::{Failure, attempt, catch_all};
use crate::trace::Detail;
use millstream::internal::Bug;
use millstream::store::Submissions;

pub(super) const COMMIT: &str = "Commit {";
pub(super) const FILL: &str = "FillJournal {";

impl Run {
    fn take_jobs(&mut self, name: &str) -> Submissions {
        let operations = &mut self.alone.out.operations;
        operations
            .extract_if(.., |it| format!("{it:?}").contains(name))
            .collect()
    }

    /// Finishes everything but these jobs, and returns them.
    pub(super) fn finish_except(&mut self, name: &str) -> Submissions {
        let mut held = Vec::new();
        loop {
            self.alone
                .shard
                .end_round(self.alone.now, &mut self.alone.out);
            held.extend(self.take_jobs(name));
            if self.alone.out.operations.is_empty() {
                return held;
            }
            self.alone.finish_operations();
        }
    }

    /// Returns the number of new acknowledgements.
    pub(super) fn finish_jobs(&mut self, jobs: Submissions) -> usize {
        self.alone.out.operations.extend(jobs);
        self.alone.finish();
        self.collect_responses()
    }

    /// Writes the commits in flight in any order and without their syncs, so a power failure keeps any of their sectors.
    pub(super) fn interrupt_commits(&mut self) {
        let mut commits = self.take_jobs(COMMIT);
        self.random.shuffle(&mut commits);
        for (_, commit) in commits {
            self.disk.die_after(2);
            self.disk.perform(commit);
        }
    }
}

/// Some commits or fills stall while later ones complete. The power fails before or after they do.
fn run_with_stalls(seed: u64, bug: Option<Bug>, detail: Detail) -> Result<(), Box<Failure>> {
    attempt(seed, bug, (detail, "journal::overlap::stalled"), |_| {
        let random = &mut Random::new(seed).fork("stalls");
        let mut run = Run::new(seed, *random.pick(&[16 << 10, 64 << 10]), 1 << 20);
        let (name, mut stalled) = (*random.pick(&[COMMIT, COMMIT, FILL]), Vec::new());
        let (before, during) = (random.below(8).pow(2) / 2, random.between(2, 5));
        for round in 0..before + during {
            run.produce(random.below(2) as usize, *random.pick(&[700, 5_000]));
            run.pass_time(1_000);
            if round == before || round > before && random.one_in(3) {
                stalled.extend(run.finish_except(name));
            }
            run.finish_jobs(Vec::new());
        }
        random.shuffle(&mut stalled);
        let in_flight = stalled.split_off(random.between(0, stalled.len() as u64) as usize);
        run.finish_jobs(stalled);
        run.alone.out.operations.extend(in_flight);
        run.restart_after(Crash::PowerLoss);
        run.check();
    })
}

#[test]
fn stalled_and_torn_writes_hide_no_acknowledged_record() {
    run_seeds(2 * seed_count(), |seed, detail| {
        run_with_stalls(seed, None, detail)
    });
}

#[test]
fn planted_bugs_of_overlapping_writes_are_caught() {
    let bugs = [
        Bug::JournalWritesEndUnordered,
        Bug::JournalWriteOvertakesFill,
        Bug::JournalLapsWriteInFlight,
    ];
    catch_all(&bugs.map(|bug| (bug, 2_000)), run_with_stalls);
}

#[test]
fn partition_is_in_four_commits_at_once_and_they_end_in_order() {
    let (mut run, mut commits) = (Run::warm(1 << 20), Vec::new());
    for _ in 0..6 {
        run.produce(0, 100);
        run.pass_time(1_000);
        commits.extend(run.finish_except(COMMIT));
    }
    assert_eq!((commits.len(), run.stored(0).len()), (4, 2 + 6));
    assert_eq!(run.finish_jobs(commits.split_off(1)), 0);
    assert_eq!(run.finish_jobs(commits), 6);
}

#[test]
fn commits_continue_while_the_journal_is_filled() {
    let (mut run, mut fills) = (Run::warm(1 << 20), Vec::new());
    // The first 32 blocks are filled.
    for _ in 0..30 {
        run.produce(0, 100);
        fills.extend(run.finish_except(FILL));
        assert_eq!(run.collect_responses(), 1);
    }
    assert_eq!(fills.len(), 1);
}

#[test]
fn syncs_of_a_checkpoint_are_evenly_spread() {
    let mut run = Run::warm(1 << 20);
    // A round takes one block, of 128 in a half.
    let with_syncs = (2..256).filter(|round| run.produce_round(100) > 1 && *round >= 128);
    assert_eq!(Vec::from_iter(with_syncs), [128, 152, 176, 200]);
}

#[test]
fn every_third_record_shares_a_commit_with_flush_messages_of_three() {
    let mut run = Run::warm(1 << 20);
    run.alone.take_records(&[config("flush.messages", "3")]);
    run.settle();
    assert_eq!(
        [100; 6].map(|bytes| run.produce_round(bytes)),
        [0, 0, 1, 0, 0, 1]
    );
    run.lose_power_and_replay();
    run.check();
}

#[test]
fn recovery_points_reach_shard_0_from_a_timer() {
    let mut run = Run::warm(1 << 20);
    run.pass_time(1_000_000);
    let mail = format!("{:?}", run.alone.out.mail);
    assert_eq!(mail.matches("recovery_point").count(), PARTITIONS, "{mail}");
}
