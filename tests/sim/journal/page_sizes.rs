//! The durable journal on machines with pages of 4 to 64 KiB, and on a disk that moves between them.

use super::overlap::{COMMIT, FILL};
use super::{PARTITIONS, Run, run_seeds, seed_count};
use crate::disk::{Crash, PageSize};
use crate::random::Random;
use crate::runs::attempt;

/// The number that follows `label` in a job's description.
fn number_after(label: &str, job: &str) -> u64 {
    let (_, rest) = job.split_once(label).expect(job);
    let digits = rest.split(|it: char| !it.is_ascii_digit()).next();
    digits.unwrap().parse().expect(job)
}

/// The first limit is less than the largest page, and the others are no multiple of any.
fn runs() -> impl Iterator<Item = (PageSize, Run)> {
    PageSize::ALL.into_iter().flat_map(|page_size| {
        let run = move |limit| (page_size, Run::with_pages(page_size, 0, limit, 1 << 20));
        [16 << 10, 300_000, 1_100_000].into_iter().map(run)
    })
}

#[test]
fn commits_write_whole_pages() {
    for (page_size, mut run) in runs() {
        let (page_bytes, mut positions) = (page_size as u64, Vec::new());
        for bytes in [100, 7_000, 20_000, 100, 70_000].repeat(8) {
            run.produce(0, bytes);
            let commits = run.finish_except(COMMIT);
            for job in commits.iter().map(|it| format!("{it:?}")) {
                let position = number_after("position: ", &job);
                let length = number_after("AlignedBuffer(", &job);
                assert_eq!(
                    (position % page_bytes, length % page_bytes),
                    (0, 0),
                    "{job}"
                );
                positions.push(position);
            }
            assert_eq!(run.finish_jobs(commits), 1);
        }
        let laps = positions.iter().filter(|it| **it == 0).count();
        assert!(positions.len() >= 16, "{page_size:?}: {positions:?}");
        assert!(
            laps > 1 || run.journal_bytes > 1 << 20,
            "{page_size:?}: {positions:?}"
        );
        run.lose_power_and_replay();
        run.check();
    }
}

#[test]
fn journal_grows_by_whole_pages() {
    for (page_size, mut run) in runs() {
        let (page_bytes, mut count) = (page_size as u64, 0);
        for _ in 0..20 {
            run.produce(0, 7_000);
            let fills = run.finish_except(FILL);
            for job in fills.iter().map(|it| format!("{it:?}")) {
                let (start, end) = (number_after("range: ", &job), number_after("..", &job));
                assert_eq!((start % page_bytes, end % page_bytes), (0, 0), "{job}");
                count += 1;
            }
            run.finish_jobs(fills);
        }
        assert!(count > 0, "{page_size:?}");
    }
}

/// The memory of a commit is reused, and still holds the entries of an earlier one.
#[test]
fn commit_is_padded_with_zeros() {
    let mut run = Run::with_pages(PageSize::Kib64, 0, 1 << 20, 1 << 20);
    for bytes in [50_000, 100] {
        run.produce(0, bytes);
        run.settle();
    }
    let journal = run.disk.content(&run.journal().unwrap()).unwrap();
    let is_used = |block: &[u8]| block.iter().any(|byte| *byte != 0);
    let used = journal
        .chunks(4 << 10)
        .enumerate()
        .filter(|it| is_used(it.1));
    assert_eq!(
        Vec::from_iter(used.map(|it| it.0)),
        Vec::from_iter((0..13).chain([16]))
    );
}

#[test]
fn journal_is_replayed_with_any_page_size() {
    for written in PageSize::ALL {
        for replayed in PageSize::ALL {
            let mut run = Run::with_pages(written, 0, 1 << 20, 1 << 20);
            for bytes in [100, 20_000, 5_000] {
                run.produce_round(bytes);
            }
            run.disk.set_page_size(replayed);
            assert_eq!(run.lose_power_and_replay(), PARTITIONS as u64);
            run.check();
        }
    }
}

#[test]
fn acknowledged_records_survive_crashes_that_change_the_page_size() {
    run_seeds(seed_count() / 2, |seed, detail| {
        attempt(
            seed,
            None,
            (detail, "journal::page_sizes::acknowledged"),
            |_| {
                let random = &mut Random::new(seed).fork("pages");
                let (journal_bytes, segment_bytes) = (
                    random.magnitude(256 << 10, 1 << 20),
                    random.magnitude(10_000, 200_000),
                );
                let mut run = Run::with_pages(
                    *random.pick(&PageSize::ALL),
                    seed,
                    journal_bytes,
                    segment_bytes,
                );
                for _ in 0..4 {
                    run.run_until_crash();
                    run.disk.set_page_size(*random.pick(&PageSize::ALL));
                    run.restart_after(*random.pick(&[Crash::Kill, Crash::PowerLoss]));
                    run.check();
                }
            },
        )
    });
}
