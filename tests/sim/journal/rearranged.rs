//! Between a crash and the start, an operator moves partitions between log directories, merges or renames directories,
//! and removes ledgers. Besides the promises of every run, each log gets all that a replay of the untouched files gives it,
//! and none of that is quarantined.

use super::{run_seeds, seed_count};
use crate::broker::{boot_with, settings};
use crate::disk::{SimDisk, Tree};
use crate::random::Random;
use crate::runs::attempt;
use crate::scenario::{Plan, play};
use crate::staging::FIRST_SEED;
use crate::world::Boot;
use millstream::batch::scan;
use millstream::internal::{Round, replay_journals};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The batches that only a journal had when their files were rearranged.
static RESTORED: AtomicU64 = AtomicU64::new(0);

/// By partition, the base offset and the CRC of each batch up to the first invalid one.
type Logs = BTreeMap<String, BTreeSet<(i64, u32)>>;

struct Operator {
    random: Random,
    log_dirs: Vec<PathBuf>,
    disks_added: usize,
}

impl Operator {
    fn new_disk(&mut self) -> PathBuf {
        self.disks_added += 1;
        format!("/disk{}", self.disks_added).into()
    }

    fn rearrange(&mut self, disk: &SimDisk) {
        let mut formatted = self.log_dirs.clone();
        formatted.retain(|it| disk.content(&it.join("meta.properties")).is_ok());
        self.random.shuffle(&mut formatted);
        let [from, to, ..] = &formatted[..] else {
            return;
        };
        let mut names = disk.names(from).expect("a log directory");
        let index = self
            .log_dirs
            .iter()
            .position(|it| it == from)
            .expect("it is one");
        match self.random.below(5) {
            0 | 1 => names.retain(|it| is_partition(it) && !self.random.one_in(4)),
            2 => self.log_dirs[index] = self.new_disk(),
            3 => {
                self.log_dirs[index] = self.new_disk();
                return disk.relink(from, &self.log_dirs[index]);
            }
            _ => {
                let ledgers = names.iter().filter(|it| it.ends_with(".ledger"));
                return ledgers.for_each(|it| disk.remove(&from.join(it)));
            }
        }
        for name in names {
            disk.relink(&from.join(&name), &to.join(&name));
        }
    }
}

fn is_partition(name: &str) -> bool {
    name.rsplit_once('-')
        .is_some_and(|(_, index)| index.parse::<u32>().is_ok())
}

/// The directories whose names pass the test.
fn directories(disk: &SimDisk, log_dirs: &[PathBuf], test: impl Fn(&str) -> bool) -> Vec<PathBuf> {
    let names = |log_dir: &PathBuf| {
        Vec::from_iter(
            disk.names(log_dir)
                .into_iter()
                .flatten()
                .filter(|it| test(it)),
        )
    };
    log_dirs
        .iter()
        .flat_map(|log_dir| names(log_dir).into_iter().map(|it| log_dir.join(it)))
        .collect()
}

fn batches(disk: &SimDisk, directory: &Path) -> BTreeSet<(i64, u32)> {
    let mut found = BTreeSet::new();
    for segment in disk
        .files(directory)
        .iter()
        .filter(|it| it.extension().is_some_and(|it| it == "log"))
    {
        let content = disk.content(segment).expect("a file");
        let intact =
            scan(&content).take_while(|(at, it)| it.crc_holds(&content[*at..][..it.size()]));
        found.extend(intact.map(|(_, it)| (it.base_offset.0, it.crc)));
    }
    found
}

fn logs(disk: &SimDisk, log_dirs: &[PathBuf]) -> Logs {
    let name = |it: &PathBuf| {
        it.file_name()
            .expect("a name")
            .to_string_lossy()
            .into_owned()
    };
    directories(disk, log_dirs, is_partition)
        .iter()
        .map(|it| (name(it), batches(disk, it)))
        .collect()
}

/// The partition and the base offset of each unplaced batch.
fn unplaced(disk: &SimDisk, log_dirs: &[PathBuf]) -> BTreeSet<(String, i64)> {
    let mut found = BTreeSet::new();
    // Without a ledger, nothing shows that compaction has removed a record until the cleaner's checkpoint does.
    for entry in directories(disk, log_dirs, |it| {
        it.ends_with("-unplaced-stray") && !it.starts_with("__")
    }) {
        let name = entry.file_name().expect("a name").to_string_lossy();
        let (partition, _) = name.split_once('.').expect("a suffix");
        found.extend(
            batches(disk, &entry)
                .into_iter()
                .map(|(offset, _)| (partition.to_owned(), offset)),
        );
    }
    found
}

fn boot(plan: &Plan) -> Boot<Round> {
    let (plan, random) = (plan.clone(), Random::new(plan.seed).fork("operator"));
    let mut operator = Operator {
        random,
        log_dirs: Vec::new(),
        disks_added: 0,
    };
    operator.log_dirs = Vec::from_iter((0..2 + plan.seed % 2).map(|_| operator.new_disk()));
    Box::new(move |disk, sockets, seed, now| {
        let untouched = SimDisk::new(Random::new(seed));
        for log_dir in &operator.log_dirs {
            untouched.replace(log_dir, &disk.copy(log_dir));
        }
        let count = |logs: &Logs| logs.values().map(|it| it.len() as u64).sum::<u64>();
        let before = count(&logs(&untouched, &operator.log_dirs));
        for result in replay_journals(&untouched, &operator.log_dirs, 1) {
            result.expect("the copy has no faults");
        }
        let expected = logs(&untouched, &operator.log_dirs);
        let unplaced_before = unplaced(disk, &operator.log_dirs);
        RESTORED.fetch_add(count(&expected).saturating_sub(before), Relaxed);

        for _ in 0..operator.random.between(1, 4) {
            operator.rearrange(disk);
        }
        for log_dir in operator
            .log_dirs
            .iter()
            .filter(|it| disk.names(it).is_none())
        {
            disk.replace(log_dir, &Tree::default());
        }
        let log_dirs =
            Vec::from_iter(operator.log_dirs.iter().map(|it| it.display().to_string())).join(",");
        let mut settings = settings(&plan);
        settings.extend([
            ("log.dirs", log_dirs.as_str()),
            ("metadata.log.dir", "/data"),
            // A power failure may take a new partition from a directory that is then merged.
            ("millstream.lost.directory.ids", "*"),
        ]);
        let errors = disk.errors();
        let workers = boot_with(plan.shards, &settings)(disk, sockets, seed, now)?;
        if disk.errors() == errors && !disk.is_dead() {
            let found = logs(disk, &operator.log_dirs);
            for (name, batches) in &expected {
                let lost =
                    Vec::from_iter(batches.difference(&found[name]).map(|(offset, _)| offset));
                assert!(
                    lost.is_empty(),
                    "{name} lacks the intact batches at {lost:?}"
                );
            }
            for (name, offset) in unplaced(disk, &operator.log_dirs).difference(&unplaced_before) {
                let last = expected.get(name).and_then(BTreeSet::last);
                assert!(
                    last.is_none_or(|(last, _)| last < offset),
                    "{name} has offset {offset}, which is unplaced too"
                );
            }
        }
        Ok(workers)
    })
}

#[test]
fn every_intact_record_is_served_after_files_are_rearranged() {
    let count = seed_count();
    run_seeds(count, |seed, detail| {
        // Two of three seeds stage every small append.
        let plan = Plan::draw(if seed % 3 == 0 {
            seed
        } else {
            FIRST_SEED + seed
        });
        let mut plan = match seed % 3 {
            1 => plan.with_staged_topics(),
            _ => plan.with_durable_topics(),
        };
        let journal_bytes = *Random::new(seed)
            .fork("journal")
            .pick(&["65536", "1048576"]);
        plan.settings
            .push(("millstream.journal.bytes".into(), journal_bytes.into()));
        plan.reassignment_us = Some(1_000_000);
        attempt(seed, None, (detail, "journal::rearranged"), |trace| {
            play::<Round>(&plan, boot(&plan), trace);
        })
    });
    let restored = RESTORED.load(Relaxed);
    println!("{restored} batches were only in journals in {count} seeds");
    assert!(
        count < 10 || restored >= 10 * count,
        "the journals had hardly anything to restore"
    );
}
