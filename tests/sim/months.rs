//! Months in the life of one log against a model of it: records of now, of yesterday and of next week,
//! retention by age and by size, compaction, rolls, full disks, stops, crashes and losses of power.
//!
//! The model knows every record that was acknowledged. It holds that
//!
//! - nothing goes before its time: a segment that retention deletes is too old, or the log without it is
//!   still large enough;
//! - everything else is there, as it was written; of a compacted log the last record of each key;
//! - the start of a log survives: what was deleted durably does not come back;
//! - a full disk refuses records, and everything goes on when there is room;
//! - in the end all goes that is past its time.
//!
//! `MONTHS_SEEDS` says how many seeds; `MONTHS_SEED` runs a single one.

use crate::compaction::MEANS;
use crate::disk::{Crash, SimDisk};
use crate::random::Random;
use crate::weather::{DiskWeather, Weather, Window};
use crate::{Quiet, last_panic};
use millstream::batch::{self, Builder, Checked, HEADER_BYTES, Header, TimestampType};
use millstream::io::{Disk, Pieces, Task as _, Token};
use millstream::log::{
    self, AgeClock, CompactionRules, FileKind, LogConfig, RetentionRules, Stage,
};
use millstream::mutation::{Mutation, plant};
use millstream::store::{Event, OpenedLog, Store, Submissions, Task, open_partition};
use millstream::types::{LeaderEpoch, Now, Offset, Timestamp};
use std::collections::BTreeMap;
use std::mem::take;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

const DIRECTORY: &str = "/p-0";
const BEGIN_MS: i64 = 1_700_000_000_000;
const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
/// How long a log has had no record when it rolls without one.
const IDLE_MS: i64 = 5 * 60_000;
const STEPS: u64 = 250;
const SEEDS: u64 = 150;
/// Seeds that have shown a fault.
const KEPT: [u64; 3] = [2363, 3595, 3793];

/// A record as a producer has sent it.
#[derive(Clone, PartialEq, Debug)]
struct Record {
    key: u8,
    value: Option<u64>,
    time: i64,
    appended: i64,
}

/// What shard 0 has written down of the log.
#[derive(Clone, Copy, Default)]
struct Checkpoint {
    recovery_point: Offset,
    log_start: Offset,
    cleaned: Offset,
}

/// The key, the value and the time of a record in a file.
type Read = (u8, Option<u64>, i64);

impl Record {
    /// What is read of it.
    fn says(&self) -> Read {
        (self.key, self.value, self.time)
    }
}

struct Months {
    random: Random,
    disk: SimDisk,
    store: Option<Store>,
    waiting: Submissions,
    config: LogConfig,
    rules: Option<RetentionRules>,
    wall_ms: i64,
    /// By their offsets: what was acknowledged.
    records: BTreeMap<i64, Record>,
    /// Batches that wait for an answer.
    pending: Vec<(i64, Vec<Record>)>,
    written: Checkpoint,
    /// Files of everything before have the names of deleted ones, durably.
    deleted_to: i64,
    deleted: Vec<Vec<Offset>>,
    is_full: bool,
    /// Batches that were refused since the start.
    refused: Vec<(i64, Vec<Record>)>,
    values: u64,
    refusals: u64,
    expired: u64,
}

impl Months {
    fn new(seed: u64) -> Months {
        let mut random = Random::new(seed);
        let compact = random.one_in(3);
        let bounds = |random: &mut Random| RetentionRules {
            bytes: *random.pick(&[-1, -1, 0, 2_000, 6_000]),
            ms: *random.pick(&[-1, 0, 6 * HOUR_MS, 3 * DAY_MS, 10 * DAY_MS]),
            clock: *random.pick(&[AgeClock::Records, AgeClock::Records, AgeClock::Appends]),
        };
        let rules = (!compact || random.one_in(2)).then(|| bounds(&mut random));
        let config = LogConfig {
            segment_bytes: *random.pick(&[400, 1_000, 3_000]),
            segment_ms: *random.pick(&[HOUR_MS, DAY_MS, 7 * DAY_MS]),
            segment_jitter_ms: 0,
            jitter_seed: 0,
            index_interval_bytes: 200,
            index_bytes_max: 1 << 20,
            compact,
            producer_expiration_ms: DAY_MS,
            flush_messages: *random.pick(&[i64::MAX, i64::MAX, 1]),
            recent_batches: 4,
            index_cache_bytes: 1 << 20,
        };
        let disk = SimDisk::new(random.fork("disk"));
        disk.set_now(0, BEGIN_MS);
        disk.create_directory(Path::new(DIRECTORY))
            .expect("calm weather");
        disk.sync_directory(Path::new("/")).expect("calm weather");
        let mut months = Months {
            random,
            disk,
            store: None,
            waiting: Submissions::new(),
            config,
            rules,
            wall_ms: BEGIN_MS,
            records: BTreeMap::new(),
            pending: Vec::new(),
            written: Checkpoint::default(),
            deleted_to: 0,
            deleted: Vec::new(),
            is_full: false,
            refused: Vec::new(),
            values: 0,
            refusals: 0,
            expired: 0,
        };
        months.open(false);
        months
    }

    fn now(&self) -> Now {
        Now {
            monotonic_us: ((self.wall_ms - BEGIN_MS) * 1000) as u64,
            wall: Timestamp(self.wall_ms),
        }
    }

    fn store(&mut self) -> &mut Store {
        self.store.as_mut().expect("the broker runs")
    }

    fn log(&self) -> &log::Log {
        self.store.as_ref().expect("the broker runs").log()
    }

    /// What happens next.
    fn step(&mut self) {
        match self.random.below(100) {
            0..45 => self.append(),
            45..65 => self.pass_time(),
            65..75 => self.trim(),
            75..80 => self.compact(),
            80..84 => {
                let mut out = take(&mut self.waiting);
                self.store().flush(&mut out);
                self.waiting = out;
            }
            84..88 => self.write_checkpoint(),
            88..91 => self.unlink(),
            91..93 => self.set_full(!self.is_full),
            93..96 => self.audit(),
            96..98 => self.stop_and_start(),
            _ => self.crash(),
        }
        let some = self.random.below(6);
        self.work(some);
    }

    fn append(&mut self) {
        let count = self.random.between(1, 3);
        let mut builder = Builder::new(Offset(0), LeaderEpoch(0));
        let mut records = Vec::new();
        for _ in 0..count {
            let time = match self.random.below(20) {
                0 => self.wall_ms + self.random.below(20 * DAY_MS as u64) as i64,
                1..4 => self.wall_ms - self.random.below(3 * DAY_MS as u64) as i64,
                _ => self.wall_ms,
            };
            self.values += 1;
            let record = Record {
                key: self.random.below(12) as u8,
                value: (!self.random.one_in(8)).then_some(self.values),
                time,
                appended: self.wall_ms,
            };
            let value = record.value.map(u64::to_be_bytes);
            let value = value.as_ref().map(|bytes| &bytes[..]);
            builder.push(Timestamp(time), Some(&[record.key]), value, &[]);
            records.push(record);
        }
        let bytes = builder.finish();
        let header = Header::read(&bytes).expect("a batch");
        let checked = Checked {
            header,
            size: bytes.len(),
            max_timestamp: header.max_timestamp,
            timestamp_type: TimestampType::CreateTime,
            has_doubtful_times: false,
        };
        let now = self.now();
        let pieces = Pieces::from(&bytes[..]);
        let admitted = self.store().append(&checked, pieces, LeaderEpoch(0), now);
        let admitted = admitted.unwrap_or_else(|why| panic!("refused: {why:?}"));
        self.pending.push((admitted.base.0, records));
        self.drive();
    }

    fn drive(&mut self) {
        let now = self.now();
        let mut out = take(&mut self.waiting);
        self.store().drive(now, &mut out);
        self.waiting = out;
    }

    fn pass_time(&mut self) {
        let most = *self
            .random
            .pick(&[HOUR_MS / 60, HOUR_MS, DAY_MS, 4 * DAY_MS]);
        self.wall_ms += self.random.below(most as u64) as i64;
        let now = self.now();
        self.disk.set_now(now.monotonic_us, self.wall_ms);
    }

    /// Looks for old segments, and whether those that go may go.
    fn trim(&mut self) {
        let (now, rules) = (self.now(), self.rules);
        let before = self.log().log_start().0;
        let ends: Vec<i64> = {
            let bases = self.log().segments().skip(1).map(|segment| segment.base.0);
            bases.chain([self.log().log_end().0]).collect()
        };
        let segments: Vec<(i64, u64)> = {
            let segments = self.log().segments().map(|segment| segment.size);
            ends.iter().copied().zip(segments).collect()
        };
        let mut out = take(&mut self.waiting);
        let moved = self.store().trim(rules.as_ref(), IDLE_MS, now, &mut out);
        self.waiting = out;
        let start = self.log().log_start().0;
        assert_eq!(moved, start > before);
        if !moved {
            return;
        }
        self.expired += 1;
        let rules = rules.expect("without rules nothing is deleted");
        let kept = segments.iter().filter(|(end, _)| *end > before);
        let mut left: u64 = kept.clone().map(|(_, size)| size).sum();
        let mut from = before;
        for (end, size) in kept.filter(|(end, _)| *end <= start) {
            left -= size;
            let is_too_much = rules.bytes >= 0 && left as i64 >= rules.bytes;
            let newest = self
                .records
                .range(from..*end)
                .map(|(_, it)| match rules.clock {
                    AgeClock::Records => it.time,
                    AgeClock::Appends => it.appended,
                });
            let newest = newest.max().unwrap_or(i64::MIN);
            // Of a compacted log the newest record may have gone before.
            let is_too_old = rules.ms >= 0
                && (self.config.compact || self.wall_ms.saturating_sub(newest) > rules.ms);
            assert!(
                is_too_much || is_too_old,
                "{from}..{end} goes, {} ms old, with {left} bytes behind it, by {rules:?}",
                self.wall_ms.saturating_sub(newest)
            );
            from = *end;
        }
        assert_eq!(from, start, "whole segments go");
    }

    fn compact(&mut self) {
        let rules = CompactionRules {
            dirty_ratio_min: 0.1,
            lag_ms_min: 0,
            lag_ms_max: i64::MAX,
            delete_retention_ms: DAY_MS,
        };
        let now = self.now();
        if self.config.compact && self.store().compaction_due(&rules, now).is_some() {
            let mut out = take(&mut self.waiting);
            self.store().begin_compaction(&rules, &MEANS, now, &mut out);
            self.waiting = out;
        }
    }

    /// As shard 0 does: a start that the names of the segments say is not written down.
    fn write_checkpoint(&mut self) {
        let store = self.store.as_ref().expect("the broker runs");
        let log = store.log();
        let is_said = log.log_start() <= store.first_segment();
        self.written.log_start = match is_said {
            true => Offset(0),
            false => log.log_start(),
        };
        self.written.recovery_point = log.flushed();
    }

    fn unlink(&mut self) {
        for segments in take(&mut self.deleted) {
            let directory = DIRECTORY.into();
            let task = Task::UnlinkDeleted {
                directory,
                segments,
            };
            task.run(&self.disk);
        }
    }

    fn set_full(&mut self, is_full: bool) {
        self.is_full = is_full;
        let until_us = if is_full { u64::MAX } else { 0 };
        self.disk.set_weather(DiskWeather {
            full: Window {
                from_us: 0,
                until_us,
            },
            ..Weather::calm().disk
        });
    }

    /// Ends some of the operations that wait, in any order.
    fn work(&mut self, count: u64) {
        for _ in 0..count {
            if self.waiting.is_empty() {
                return;
            }
            let at = self.random.below(self.waiting.len() as u64) as usize;
            let (token, operation) = self.waiting.remove(at);
            let outcome = self.disk.perform(operation);
            let Token::Partition { operation, .. } = token else {
                panic!("{token:?} is no partition");
            };
            let mut out = take(&mut self.waiting);
            let event = self.store().handle(operation, outcome, &mut out);
            self.waiting = out;
            if let Some(event) = event {
                self.learn(event);
            }
            self.acknowledge();
            self.drive();
        }
    }

    fn learn(&mut self, event: Event) {
        match event {
            Event::Offline { why, .. } => panic!("offline: {why}"),
            Event::AppendsFailed { .. } => {
                assert!(self.is_full, "appends fail without a reason");
                let end = self.log().log_end().0;
                let (refused, kept) = take(&mut self.pending)
                    .into_iter()
                    .partition(|(base, _)| *base >= end);
                self.pending = kept;
                self.refusals += 1;
                self.refused = [take(&mut self.refused), refused].concat();
            }
            Event::SegmentsDeleted { segments } => {
                self.deleted.push(segments);
                let first = self.store().first_segment().0;
                self.deleted_to = self.deleted_to.max(first);
            }
            Event::CompactionStepped { .. } => {
                let mut out = take(&mut self.waiting);
                self.store().go_on_compacting(true, &mut out);
                self.waiting = out;
            }
            Event::CompactionEnded {
                cleaned: Some(cleaned),
            } => self.written.cleaned = cleaned,
            _ => {}
        }
    }

    fn acknowledge(&mut self) {
        let replica_end = self.log().replica_end();
        self.store().set_high_watermark(replica_end);
        let high = self.log().high_watermark().0;
        let (known, pending) = (&mut self.records, &mut self.pending);
        pending.retain(|(base, records)| {
            let is_known = base + records.len() as i64 <= high;
            if is_known {
                known.extend((*base..).zip(records.iter().cloned()));
            }
            !is_known
        });
    }

    /// Lets everything end that is under way.
    fn settle(&mut self) {
        for _ in 0..10_000 {
            if self.waiting.is_empty() {
                let mut out = take(&mut self.waiting);
                // A pass that waited for a roll goes on.
                self.store().go_on_compacting(true, &mut out);
                self.waiting = out;
                if self.waiting.is_empty() {
                    return;
                }
            }
            self.work(1);
        }
        panic!("it does not come to rest: {:?}", self.waiting);
    }

    fn stop_and_start(&mut self) {
        self.set_full(false);
        self.settle();
        let mut out = take(&mut self.waiting);
        self.store().give_compaction_up(&mut out);
        self.waiting = out;
        self.settle();
        let mut out = take(&mut self.waiting);
        self.store().close(&mut out);
        self.waiting = out;
        self.settle();
        self.write_checkpoint();
        self.written.recovery_point = self.log().log_end();
        self.store = None;
        self.open(true);
    }

    fn crash(&mut self) {
        let some = self.random.below(self.waiting.len() as u64 + 1);
        self.work(some);
        let is_durable = self.log().flushed() == self.log().log_end();
        // Gaps of compaction are not told from a lost end (as in Kafka), so there all is durable.
        let may_lose_power = !self.config.compact || is_durable && self.pending.is_empty();
        let how = match may_lose_power && self.random.one_in(2) {
            true => Crash::PowerLoss,
            false => Crash::Kill,
        };
        let (durable, start) = (self.log().flushed().0, self.log().log_start().0);
        let acknowledged = self.log().high_watermark().0;
        self.set_full(false);
        self.waiting.clear();
        self.store = None;
        self.disk.crash(how);
        self.open(false);
        let found = self.log();
        let end = found.log_end().0;
        let found_start = found.log_start().0;
        let least = match how {
            Crash::Kill => acknowledged,
            Crash::PowerLoss => durable,
        };
        assert!(end >= least, "{how:?}: {end} is left of {least}");
        // The end of a segment that was not synced may be gone, and the segment behind it there, as in Kafka.
        let there = self.read().1;
        self.records
            .retain(|offset, _| *offset < least || there.contains_key(offset));
        assert!(
            (self.deleted_to..=start).contains(&found_start),
            "{how:?}: the log began at {start} and begins at {found_start}; files were deleted up to {}",
            self.deleted_to
        );
    }

    fn open(&mut self, clean: bool) {
        let written = self.written;
        let opened = open_partition(
            &self.disk,
            Path::new(DIRECTORY),
            self.config.clone(),
            written.recovery_point,
            written.log_start,
            clean,
            Timestamp(self.wall_ms),
        );
        let OpenedLog {
            mut log,
            active,
            recovery_point,
            ..
        } = opened.unwrap_or_else(|fault| panic!("it does not open: {fault}"));
        let end = log.log_end();
        log.set_cleaned(written.cleaned.min(end));
        let directory = DIRECTORY.into();
        self.store = Some(Store::new(0, directory, log, active, recovery_point));
        self.written.recovery_point = recovery_point;
        self.deleted.clear();
        let _lost = self.records.split_off(&end.0);
        // What was not answered may be there or not, and so may what was refused and not cut off yet.
        let unsure = [take(&mut self.refused), take(&mut self.pending)].concat();
        let unsure = unsure.into_iter();
        let unsure: Vec<(i64, Record)> = unsure
            .flat_map(|(base, records)| (base..).zip(records))
            .collect();
        let known = self.records.keys().last().map_or(0, |last| last + 1);
        for (offset, there) in self.read().1.range(known..) {
            let is_it = |it: &&(i64, Record)| it.0 == *offset && it.1.says() == *there;
            let sent = unsure.iter().find(is_it);
            let (_, record) = sent.unwrap_or_else(|| panic!("nobody has sent {offset}: {there:?}"));
            self.records.insert(*offset, record.clone());
        }
    }

    /// The segments that have files, and the records in them by their offsets.
    fn read(&self) -> (Vec<Offset>, BTreeMap<i64, Read>) {
        let mut found = BTreeMap::new();
        let mut bases = Vec::new();
        for entry in self.disk.list(Path::new(DIRECTORY)).expect("calm weather") {
            let Some((base, FileKind::Log, Stage::Live)) = log::parse_file_name(&entry.name) else {
                continue;
            };
            bases.push(base);
            let path = Path::new(DIRECTORY).join(&entry.name);
            let file = self.disk.content(&path).expect("calm weather");
            for (position, header) in batch::scan(&file) {
                let body = &file[position + HEADER_BYTES..position + header.size()];
                for record in batch::records(body) {
                    let record = record.expect("a sound record");
                    let value = record
                        .value
                        .map(|it| u64::from_be_bytes(it.try_into().unwrap()));
                    let time = header.time_of(&record).0;
                    let offset = header.offset_of(&record).0;
                    found.insert(offset, (record.key.expect("a key")[0], value, time));
                }
            }
        }
        (bases, found)
    }

    /// Reads the files and holds them against the model.
    fn audit(&mut self) {
        self.settle();
        let start = self.log().log_start().0;
        let end = self.log().log_end().0;
        let high = self.log().high_watermark().0;
        let (mut bases, found) = self.read();
        bases.sort();
        if !self.store().is_to_trim() && !self.is_full {
            let known: Vec<Offset> = self.log().segments().map(|it| it.base).collect();
            let has_no_file =
                bases.len() + 1 == known.len() && self.log().active_segment().size == 0;
            let all = known.len() - usize::from(has_no_file);
            assert_eq!(bases, known[..all], "the log's segments and its files");
        }
        let mut last = BTreeMap::new();
        for (offset, record) in self.records.range(start..end) {
            last.insert(record.key, *offset);
        }
        for (offset, record) in self.records.range(start..end) {
            match found.get(offset) {
                Some(there) => assert_eq!(*there, record.says(), "at {offset}"),
                None => {
                    let is_last = last[&record.key] == *offset;
                    let may_go = self.config.compact && !(is_last && record.value.is_some());
                    assert!(may_go, "{offset} of {start}..{end} is gone: {record:?}");
                }
            }
        }
        let known = found
            .range(start..high)
            .all(|(offset, _)| self.records.contains_key(offset));
        assert!(known, "there are records that nobody has sent");
    }

    /// Room, rest and time: what is past its time is gone then, and the log goes on.
    fn end(&mut self) {
        self.set_full(false);
        self.audit();
        self.append();
        self.settle();
        assert!(self.pending.is_empty(), "with room the log takes records");
        self.wall_ms += 60 * DAY_MS;
        for _ in 0..4 {
            self.trim();
            self.settle();
        }
        self.audit();
        assert!(!self.store().is_to_trim(), "nothing is in the way");
        if self.rules.is_some_and(|rules| rules.ms >= 0) {
            let log = self.log();
            assert_eq!(log.log_start(), log.log_end(), "everything is too old");
            assert_eq!(log.segments().count(), 1);
        }
        self.stop_and_start();
        self.audit();
    }
}

/// Runs one seed: how often retention has deleted something, and how often a full disk refused records.
fn live(seed: u64) -> Result<(u64, u64), String> {
    let _quiet = Quiet::new();
    let run = || {
        let mut months = Months::new(seed);
        for _ in 0..STEPS {
            months.step();
        }
        months.end();
        (months.expired, months.refusals)
    };
    catch_unwind(AssertUnwindSafe(run)).map_err(|_| last_panic())
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

#[test]
fn months_of_retention_lose_nothing_before_its_time() {
    if let Some(seed) = number("MONTHS_SEED") {
        println!("{:?}", live(seed));
        return;
    }
    let seeds = number("MONTHS_SEEDS").unwrap_or(SEEDS);
    let (mut expired, mut refused, mut failures) = (0, 0, Vec::new());
    for seed in KEPT.into_iter().chain(0..seeds) {
        match live(seed) {
            Ok(counts) => {
                expired += counts.0;
                refused += counts.1;
            }
            Err(why) => failures.push((seed, why)),
        }
    }
    println!("{seeds} seeds: {expired} deletions, {refused} batches refused for want of room");
    assert!(
        failures.is_empty(),
        "{} fail: {:#?}",
        failures.len(),
        &failures[..failures.len().min(10)]
    );
    assert!(expired > seeds && refused > seeds / 2);
}

#[test]
fn months_show_a_segment_that_goes_too_early() {
    plant(Some(Mutation::RetainedByFirstRecord));
    let caught = (0..40).filter(|seed| live(*seed).is_err()).count();
    plant(None);
    assert!(caught > 5, "{caught} of 40 seeds see it");
}
