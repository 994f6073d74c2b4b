//! Group commit: no record that `flush.messages=1` has acknowledged is lost, and no truncated or deleted one returns.
//!
//! A shard with a tiny journal completes its operations in any order, while logs are truncated, the topic is re-created,
//! the disk fills or fails a sync, and the machine dies at any call of the disk, also during a replay. An operator removes
//! `*.deleted` files, and a broker that knows no journal uses the directory unless it is fenced.
//! `SIM_JOURNALS` sets the number of seeds.

mod erasure;
mod overlap;
mod page_sizes;
mod rearranged;

use crate::alone::Alone;
use crate::broker::boot;
use crate::disk::{Crash, PageSize, SimDisk};
use crate::random::Random;
use crate::runs::{FAILURES_MAX, Failure, attempt, catch_all, collect_failures, number, report};
use crate::scenario::{Plan, play};
use crate::trace::Detail;
use crate::weather::{DiskWeather, Weather};
use millstream::batch::scan;
use millstream::internal::{Bug, Replayed, Round, replay_journals};
use millstream::io::Disk;
use millstream::log::Cut;
use millstream::shard::{Ask, MovePart};
use millstream::store::files;
use millstream::types::{Offset, PartitionId, PartitionIndex, Uuid};
use millstream::wire::{
    ConfigRecord, ErrorCode, MetadataRecord, PartitionRecord, RemoveTopicRecord, TopicRecord,
};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tracing_subscriber::util::SubscriberInitExt;

const SEEDS: u64 = 20;
const PARTITIONS: usize = 4;
const LOG_DIRS: [(&str, Uuid); 2] = [("/data", Uuid([1; 16])), ("/second", Uuid([2; 16]))];
const IDENTITY: &str = "/data/meta.properties";
const UNFENCED: &[u8] = b"version=1\n";

/// Record ids by offset.
type Records = BTreeMap<i64, u64>;

struct Run {
    random: Random,
    disk: Arc<SimDisk>,
    alone: Alone,
    journal_bytes: u64,
    configs: Vec<(&'static str, String)>,
    topic: Uuid,
    last_id: u64,
    /// The ticket, partition and record id of each produce without a response.
    pending: Vec<(u64, usize, u64)>,
    acknowledged: [Records; PARTITIONS],
    /// By partition, while it is truncated: the records that it had before.
    truncating: BTreeMap<usize, Records>,
    removed: BTreeSet<u64>,
}

impl Run {
    fn new(seed: u64, journal_bytes: u64, segment_bytes: u64) -> Run {
        Run::with_pages(PageSize::Kib4, seed, journal_bytes, segment_bytes)
    }

    fn with_pages(page_size: PageSize, seed: u64, journal_bytes: u64, segment_bytes: u64) -> Run {
        let disk = Arc::new(SimDisk::new(Random::new(seed).fork("disk")));
        disk.set_page_size(page_size);
        for (path, _) in LOG_DIRS {
            disk.create_directory(Path::new(path)).unwrap();
        }
        disk.sync_directory(Path::new("/")).unwrap();
        files::replace(&*disk, Path::new(IDENTITY), UNFENCED).unwrap();
        let mut run = Run {
            random: Random::new(seed),
            alone: Alone::new(disk.clone()),
            disk,
            journal_bytes,
            configs: vec![
                ("flush.messages", "1".into()),
                ("internal.segment.bytes", segment_bytes.to_string()),
            ],
            topic: Uuid([7; 16]),
            last_id: 0,
            pending: Vec::new(),
            acknowledged: Default::default(),
            truncating: BTreeMap::new(),
            removed: BTreeSet::new(),
        };
        run.start(journal_bytes);
        run
    }

    /// A run whose partitions each have two records, which are durable only in the journal.
    fn warm(segment_bytes: u64) -> Run {
        let mut run = Run::new(0, 1 << 20, segment_bytes);
        run.produce_round(100);
        run.produce_round(100);
        run
    }

    fn start(&mut self, journal_bytes: u64) {
        let settings = [("millstream.journal.bytes", &*journal_bytes.to_string())];
        self.alone =
            Alone::with_settings(self.disk.clone(), &LOG_DIRS, &settings, self.random.next());
        self.create_topic();
    }

    fn create_topic(&mut self) {
        let mut records = vec![MetadataRecord::Topic(TopicRecord {
            name: "t".into(),
            topic_id: self.topic,
        })];
        records.extend(self.configs.iter().map(|(name, value)| config(name, value)));
        records.extend((0..PARTITIONS as i32).map(|partition_id| {
            MetadataRecord::Partition(PartitionRecord {
                partition_id,
                topic_id: self.topic,
                replicas: vec![1],
                isr: vec![1],
                leader: 1,
                leader_epoch: 0,
                partition_epoch: 0,
                directories: vec![LOG_DIRS[0].1],
                ..Default::default()
            })
        }));
        self.alone.take_records(&records);
        self.alone.settle();
    }

    fn journal(&self) -> Option<PathBuf> {
        let mut names = self.disk.names(Path::new("/data"))?.into_iter();
        let name = names.find(|it| it.starts_with("millstream.journal.") && it.ends_with(".0"))?;
        Some(Path::new("/data").join(name))
    }

    fn is_fenced(&self) -> bool {
        self.disk.content(Path::new(IDENTITY)).unwrap() != UNFENCED
    }

    fn id(&self, partition: usize) -> PartitionId {
        PartitionId {
            topic: self.topic,
            index: PartitionIndex(partition as i32),
        }
    }

    /// The value ends with the record's id.
    fn produce(&mut self, partition: usize, bytes: u64) {
        self.last_id += 1;
        let value = [
            &vec![self.last_id as u8; bytes as usize][..],
            &self.last_id.to_be_bytes(),
        ]
        .concat();
        let ticket = self
            .alone
            .produce_keyed(self.id(partition), -1, Some(b"key"), &value);
        self.pending.push((ticket, partition, self.last_id));
    }

    /// Has one record acknowledged in each partition. Returns how many files were synced for that.
    fn produce_round(&mut self, bytes: u64) -> u64 {
        let before = self.disk.syncs();
        (0..PARTITIONS).for_each(|partition| self.produce(partition, bytes));
        self.alone.finish();
        assert_eq!(self.collect_responses(), PARTITIONS);
        self.disk.syncs() - before
    }

    /// Returns the number of new acknowledgements.
    fn collect_responses(&mut self) -> usize {
        self.alone.deliver();
        let mut count = 0;
        for (ticket, partition, id) in std::mem::take(&mut self.pending) {
            if !self.alone.is_answered(ticket) {
                self.pending.push((ticket, partition, id));
            } else if let (ErrorCode::NONE, offset) = self.alone.produced(ticket) {
                assert_eq!(self.acknowledged[partition].insert(offset, id), None);
                count += 1;
            }
        }
        count
    }

    /// The valid batches in a partition's segments.
    fn stored(&self, partition: usize) -> Records {
        let mut records = Records::new();
        let directory = Path::new("/data").join(format!("t-{partition}"));
        for name in self
            .disk
            .names(&directory)
            .iter()
            .flatten()
            .filter(|name| name.ends_with(".log"))
        {
            let content = self.disk.content(&directory.join(name)).unwrap();
            for (at, header) in scan(&content) {
                let batch = &content[at..at + header.size()];
                if header.crc_holds(batch) {
                    // Only the count of headers follows the value.
                    let id = batch[..batch.len() - 1].last_chunk().unwrap();
                    records.insert(header.base_offset.0, u64::from_be_bytes(*id));
                }
            }
        }
        records
    }

    fn step(&mut self) {
        let partition = self.random.below(PARTITIONS as u64) as usize;
        match self.random.below(1000) {
            0..250 => {
                // Records of equal size would take each other's place unnoticed by recovery.
                let bytes = *self.random.pick(&[100, 100, 100, 700, 700, 9_000]);
                self.produce(partition, bytes);
            }
            250..258 => self.truncate(partition),
            258..270 => self.alone.fill_disk(self.random.one_in(4)),
            330..335 => remove_deleted_files(&self.disk),
            270..330 => self.pass_time(300_000),
            _ => {
                self.pass_time(300);
                self.alone
                    .shard
                    .end_round(self.alone.now, &mut self.alone.out);
                let mut others = std::mem::take(&mut self.alone.out.operations);
                self.random.shuffle(&mut others);
                self.alone.out.operations.extend(others.pop());
                self.alone.finish_operations();
                self.alone.out.operations.extend(others);
            }
        }
        self.collect_responses();
        if self.alone.shard.is_served(self.id(partition))
            && let Some(before) = self.truncating.remove(&partition)
        {
            let after = self.stored(partition);
            self.removed.extend(
                before
                    .iter()
                    .filter(|(offset, id)| after.get(offset) != Some(id))
                    .map(|(_, id)| id),
            );
        }
    }

    fn pass_time(&mut self, us: u64) {
        self.alone.now.monotonic_us += us;
        self.alone
            .shard
            .handle_timeout(self.alone.now, &mut self.alone.out);
    }

    fn truncate(&mut self, partition: usize) {
        let last = self.acknowledged[partition]
            .keys()
            .last()
            .copied()
            .unwrap_or(0);
        let from = (last - self.random.below(4) as i64).max(0);
        let (id, cut) = (self.id(partition), Cut::From(Offset(from)));
        if self
            .alone
            .shard
            .truncate(id, cut, &mut self.alone.out)
            .is_ok()
        {
            self.truncating
                .insert(partition, self.acknowledged[partition].split_off(&from));
        }
    }

    /// With room on the disk every produce gets a response.
    fn settle(&mut self) {
        self.alone.fill_disk(false);
        self.alone.settle();
        self.collect_responses();
        assert_eq!(self.pending, [], "produces have no response");
    }

    fn recreate_topic(&mut self) {
        self.alone.fill_disk(false);
        self.alone.take_records(&[RemoveTopicRecord {
            topic_id: self.topic,
        }
        .into()]);
        self.settle();
        self.removed.extend(1..=self.last_id);
        self.acknowledged = Default::default();
        self.topic.0[0] += 1;
        self.create_topic();
    }

    fn run_until_crash(&mut self) {
        (0..self.random.magnitude(10, 400)).for_each(|_| self.step());
        match self.random.below(8) {
            0 => self.recreate_topic(),
            1 | 2 => self.settle(),
            3 => self.disk.set_weather(DiskWeather {
                sync_error_at_us: Some(0),
                ..Weather::calm().disk
            }),
            _ => {}
        }
        self.disk.die_after(self.random.between(1, 200));
        for _ in 0..300 {
            if !self.disk.is_dead() {
                self.step();
            }
        }
        let journal = self
            .journal()
            .map_or(Vec::new(), |it| self.disk.content(&it).unwrap());
        assert!(
            journal.len() as u64 <= self.journal_bytes,
            "the journal has outgrown its limit"
        );
    }

    fn restart(&mut self) {
        let crash = *self
            .random
            .pick(&[Crash::Kill, Crash::PowerLoss, Crash::PowerLoss]);
        self.restart_after(crash);
    }

    fn restart_after(&mut self, crash: Crash) {
        self.interrupt_commits();
        self.disk.crash(crash);
        self.disk.set_weather(Weather::calm().disk);
        let mut has_lost_power = crash == Crash::PowerLoss;
        self.pending.clear();
        self.truncating.clear();
        remove_deleted_files(&self.disk);
        if self.random.one_in(3) {
            self.disk.die_after(self.random.between(1, 40));
            let _ = replay(&self.disk);
            let crash = *self.random.pick(&[Crash::Kill, Crash::PowerLoss]);
            has_lost_power |= crash == Crash::PowerLoss;
            self.disk.crash(crash);
        }
        if !self.is_fenced() && self.random.one_in(2) {
            return self.start(0);
        }
        let replayed = replay(&self.disk).unwrap();
        assert!(
            replayed.failures.is_empty() && !self.is_fenced(),
            "{replayed:?}"
        );
        assert!(
            has_lost_power || replayed.unplaced.is_empty(),
            "{replayed:?}"
        );
        self.start(self.journal_bytes);
    }

    fn check(&self) {
        for (partition, acknowledged) in self.acknowledged.iter().enumerate() {
            let stored = self.stored(partition);
            for (offset, id) in &stored {
                assert!(
                    !self.removed.contains(id),
                    "a removed record is back at {offset} of t-{partition}"
                );
            }
            for (offset, id) in acknowledged {
                assert!(
                    stored.get(offset) == Some(id),
                    "the acknowledged record at {offset} of t-{partition} is lost"
                );
            }
        }
    }

    /// Returns how many segments the replay has written.
    fn lose_power_and_replay(&self) -> u64 {
        self.disk.crash(Crash::PowerLoss);
        replay(&self.disk).unwrap().segments
    }
}

/// Replays both log directories, and returns the result of the first.
fn replay(disk: &SimDisk) -> std::io::Result<Replayed> {
    replay_journals(disk, &LOG_DIRS.map(|(path, _)| path.into()), 1).remove(0)
}

/// `find -name '*.deleted' -delete`, which may fail like any call to the disk.
pub fn remove_deleted_files(disk: &SimDisk) {
    for path in disk.files(Path::new("/data")) {
        if path.extension().is_some_and(|it| it == "deleted") {
            let _ = disk.unlink(&path);
        }
    }
}

fn config(name: &'static str, value: &str) -> MetadataRecord<'static> {
    MetadataRecord::Config(ConfigRecord {
        resource_type: 2,
        resource_name: "t".into(),
        name: name.into(),
        value: Some(value.to_owned().into()),
    })
}

fn run_shard(seed: u64, bug: Option<Bug>, detail: Detail) -> Result<(), Box<Failure>> {
    attempt(seed, bug, (detail, "journal::shard_keeps"), |_| {
        let random = &mut Random::new(seed).fork("sizes");
        let mut run = Run::new(
            seed,
            random.magnitude(16 << 10, 256 << 10),
            random.magnitude(10_000, 200_000),
        );
        for _ in 0..5 {
            run.run_until_crash();
            run.restart();
            run.check();
        }
    })
}

pub fn seed_count() -> u64 {
    number("SIM_JOURNALS").unwrap_or(SEEDS)
}

/// Runs so many seeds, or `SIM_SEED`, and lists those that fail.
pub fn run_seeds(count: u64, run: impl Fn(u64, Detail) -> Result<(), Box<Failure>> + Sync) {
    let (first, count) = number("SIM_SEED").map_or((0, count), |seed| (seed, 1));
    let play = |index| run(first + index, Detail::Count);
    let failures = collect_failures(count, FAILURES_MAX, play, drop);
    report(&failures, |seed| {
        let log = tracing_subscriber::fmt().without_time().with_ansi(false);
        let _guard = log.with_test_writer().set_default();
        run(seed, Detail::Text)
    });
}

#[test]
fn shard_keeps_acknowledged_records_and_revives_no_removed_one() {
    run_seeds(seed_count(), |seed, detail| run_shard(seed, None, detail));
}

#[test]
fn whole_broker_keeps_durable_records_through_power_failures() {
    run_seeds(seed_count() / 20, |seed, detail| {
        let plan = Plan::draw(seed).with_durable_topics();
        attempt(seed, None, (detail, "journal::whole_broker"), |trace| {
            play::<Round>(&plan, boot(&plan), trace);
        })
    });
}

#[test]
fn planted_journal_bugs_are_caught() {
    let bugs = [
        Bug::JournalNotSynced,
        Bug::JournalRecycledEarly,
        Bug::JournalChecksumIgnored,
        Bug::JournalMarkerNotSynced,
        Bug::JournalMarkerRemovedEarly,
        Bug::JournalMarkerKept,
    ];
    catch_all(&bugs.map(|bug| (bug, 2_000)), run_shard);
}

#[test]
fn small_batches_of_a_round_share_one_sync_and_large_ones_bypass_the_journal() {
    let mut run = Run::warm(1 << 20);
    assert_eq!(run.produce_round(1_000), 1);
    let journal = run.disk.content(&run.journal().unwrap()).unwrap();
    assert_eq!(run.produce_round(200_000), PARTITIONS as u64);
    assert!(run.disk.content(&run.journal().unwrap()).unwrap() == journal);
    assert_eq!(run.produce_round(1_000), 1);
    assert_eq!(run.lose_power_and_replay(), PARTITIONS as u64);
    run.check();
}

#[test]
fn first_records_of_new_partitions_share_one_sync() {
    let mut run = Run::new(0, 1 << 20, 1 << 20);
    // Each partition syncs its topic id and the beginning of its stream. Both ledgers, the fence and the journal take one each.
    assert_eq!(run.produce_round(100), 2 * PARTITIONS as u64 + 5);
    assert_eq!(run.lose_power_and_replay(), PARTITIONS as u64);
    run.check();
}

#[test]
fn waiting_append_is_acknowledged_after_flush_messages_is_raised() {
    const NEVER: &str = "9223372036854775807";
    let mut run = Run::new(0, 1 << 20, 1 << 20);
    let set = |run: &mut Run, value| {
        run.alone.take_records(&[config("flush.messages", value)]);
        run.alone.settle();
    };
    set(&mut run, NEVER);
    run.produce_round(100);
    set(&mut run, "1");
    run.produce(0, 100);
    run.alone.shard.end_round(run.alone.now, &mut run.alone.out);
    run.alone.finish_operations();
    let marking = std::mem::take(&mut run.alone.out.operations);
    set(&mut run, NEVER);
    assert_eq!((marking.len(), run.collect_responses()), (1, 0));
    run.alone.out.operations.extend(marking);
    run.settle();
}

#[test]
fn recycling_costs_one_sync_per_segment_and_half() {
    let mut run = Run::warm(1 << 20);
    // A round takes one block, of 128 in a half. The file grows by an eighth at a time.
    let syncs: u64 = (0..400).map(|_| run.produce_round(100)).sum();
    // The third checkpoint has only begun.
    assert_eq!(syncs, 400 + 7 + 2 * PARTITIONS as u64 + 1);
}

#[test]
fn flush_is_direct_while_the_journal_cannot_grow() {
    let mut run = Run::new(0, 4 << 20, 1 << 20);
    run.produce_round(100);
    run.disk.confine_faults(&run.journal().unwrap());
    run.alone.fill_disk(true);
    // These fill most of its first 512 KiB.
    assert_eq!(run.produce_round(120_000), 1);
    assert_eq!(run.produce_round(120_000), PARTITIONS as u64);
    run.settle();
    assert_eq!(run.produce_round(1_000), 2, "a commit, and more zeros");
    assert_eq!(run.produce_round(1_000), 1);
}

#[test]
fn failed_journal_sync_takes_the_log_directory_offline() {
    let mut run = Run::warm(1 << 20);
    run.disk.set_weather(DiskWeather {
        sync_error_at_us: Some(0),
        ..Weather::calm().disk
    });
    (0..PARTITIONS).for_each(|partition| run.produce(partition, 100));
    run.alone.finish();
    assert_eq!((run.collect_responses(), run.pending.len()), (0, 0));
    assert_eq!(run.alone.shard.failed_directories(), [LOG_DIRS[0].1]);
}

#[test]
fn replay_on_a_full_disk_keeps_the_journal_and_restores_the_other_partitions() {
    let mut run = Run::warm(1 << 20);
    run.produce_round(20_000);
    run.disk.crash(Crash::Kill);
    for partition in 0..PARTITIONS {
        let segment = format!("/data/t-{partition}/{:020}.log", 0);
        files::write_whole(&*run.disk, Path::new(&segment), &[]).unwrap();
    }
    run.disk.confine_faults(Path::new("/data/t-0"));
    run.alone.fill_disk(true);
    let replayed = replay(&run.disk).unwrap();
    assert_eq!(
        (replayed.failures.len(), replayed.segments),
        (1, PARTITIONS as u64 - 1)
    );
    assert!(run.is_fenced());
    run.alone.fill_disk(false);
    assert_eq!(run.lose_power_and_replay(), 1);
    run.check();
}

#[test]
fn partitions_wait_for_an_unreadable_journal_after_a_power_cut() {
    for seed in 0..10 {
        let mut run = Run::new(seed, 1 << 20, 1 << 20);
        run.produce_round(100);
        run.disk.crash(Crash::PowerLoss);
        let journal = run.journal().unwrap();
        run.disk.remove(&journal);
        run.disk.create_directory(&journal).unwrap();
        let replay = || replay(&run.disk).unwrap();
        assert_eq!(replay().failures.len(), 1, "seed {seed}");
        assert!(run.is_fenced(), "seed {seed}");

        // A failed replay leaves a stream open only if it keeps the partition offline. The warning names those.
        run.disk.remove(&journal);
        let warning = replay().warning.unwrap_or_default();
        assert!(
            warning.contains("t-0, t-1, t-2, t-3"),
            "seed {seed}: {warning}"
        );
    }
}

#[test]
fn replay_leaves_a_compacted_segment_alone() {
    let mut run = Run::warm(1_024);
    // The compaction has to come before the journal erases its records, after a minute.
    run.alone.take_records(&[
        config("file.delete.delay.ms", "0"),
        config("cleanup.policy", "compact"),
    ]);
    for _ in 0..6 {
        run.produce_round(100);
    }
    run.alone.now.monotonic_us += 45_000_000;
    run.settle();
    let compacted = run.stored(0);
    assert!(compacted.len() < 8, "{compacted:?}");
    assert_eq!(run.lose_power_and_replay(), PARTITIONS as u64);
    assert_eq!(run.stored(0), compacted);
}

#[test]
fn replay_leaves_a_log_alone_that_was_truncated_in_another_log_directory() {
    let mut run = Run::warm(1 << 20);
    let move_to = |run: &mut Run, log_dir| {
        run.alone.ask(Ask::MoveReplicas(vec![MovePart {
            index: 0,
            partition: run.id(0),
            log_dir,
        }]));
        run.settle();
        assert_eq!(
            run.disk.names(Path::new("/data/t-0")).is_some(),
            log_dir == 0
        );
    };
    move_to(&mut run, 1);
    run.truncate(0);
    run.settle();
    move_to(&mut run, 0);
    assert_eq!(run.lose_power_and_replay(), PARTITIONS as u64 - 1);
    assert_eq!(run.stored(0), run.acknowledged[0]);
}
