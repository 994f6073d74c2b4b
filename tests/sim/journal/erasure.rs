//! The durable journal overwrites its records after a minute, once their segments are synced.

use super::{Run, run_seeds, seed_count};
use crate::random::Random;
use crate::runs::attempt;

const MINUTE_US: u64 = 60_000_000;

impl Run {
    fn journal_content(&self) -> Vec<u8> {
        self.disk.content(&self.journal().unwrap()).unwrap()
    }

    fn journal_has(&self, id: u64) -> bool {
        let content = self.journal_content();
        content.windows(100).any(|it| it == [id as u8; 100])
    }
}

#[test]
fn an_idle_journal_is_erased_once_and_does_not_grow() {
    let mut run = Run::warm(1 << 20);
    let length = run.journal_content().len();
    for _ in 0..2 {
        assert!(run.journal_has(run.last_id));
        run.pass_time(MINUTE_US);
        run.settle();
        assert!(run.journal_content() == vec![0; length]);
        // The checkpoint files follow the segments' syncs at their own interval.
        run.pass_time(MINUTE_US);
        run.settle();
        let syncs = run.disk.syncs();
        run.pass_time(MINUTE_US);
        run.settle();
        assert_eq!(run.disk.syncs(), syncs);
        assert_eq!(run.produce_round(100), 1);
    }
    run.lose_power_and_replay();
    run.check();
}

#[test]
fn a_busy_journal_is_erased_wherever_its_laps_have_ended() {
    for rounds in [1, 7, 8, 9, 15, 16, 17] {
        let mut run = Run::new(0, 64 << 10, 1 << 20);
        (0..rounds).for_each(|_| _ = run.produce_round(100));
        let old = 1..=run.last_id;
        run.pass_time(MINUTE_US);
        for _ in 0..6 {
            run.produce_round(100);
            run.pass_time(100_000);
        }
        assert!(old.into_iter().all(|id| !run.journal_has(id)), "{rounds}");
        run.lose_power_and_replay();
        run.check();
    }
}

#[test]
fn a_crash_during_an_erasure_loses_no_acknowledged_record() {
    run_seeds(2 * seed_count(), |seed, detail| {
        attempt(seed, None, (detail, "journal::erasure::a_crash"), |_| {
            let journal_bytes = Random::new(seed)
                .fork("size")
                .magnitude(16 << 10, 256 << 10);
            let mut run = Run::new(seed, journal_bytes, 1 << 20);
            for _ in 0..3 {
                (0..run.random.between(2, 12)).for_each(|_| _ = run.produce_round(700));
                run.pass_time(MINUTE_US);
                run.disk.die_after(run.random.between(1, 60));
                for _ in 0..200 {
                    if !run.disk.is_dead() {
                        run.step();
                    }
                }
                run.restart();
                run.check();
            }
        })
    });
}
