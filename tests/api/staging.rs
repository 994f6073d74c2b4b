//! Staging with real processes: acknowledged records that only a journal has, and everything that must see them.
//!
//! A broker writes staged records to their segments after a pause of 200 ms, which a busy machine may cause at any time.
//! So a test repeats its step until the segment has lacked the records throughout.

use crate::alter_replica_log_dirs;
use crate::broker::{BINARY, Broker, Directory, Topic};
use crate::client::{Client, PRODUCE, produce_request};
use crate::command_line::{Ran, run_at};
use crate::disks;
use crate::journal::{files_with, open_streams};
use crate::members::until;
use crate::metrics::ask;
use crate::records::{batch, batch_at, large, now_ms, seen, values};
use crate::share_sessions::{self, ShareMember};
use crate::three::Three;
use crate::{delete_records, list_offsets};
use millstream::batch::Codec;
use millstream::wire::{ErrorCode, ProduceResponse};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const ALWAYS: &str = "millstream.staging.min.writes.per.second=0";
const ONE_SHARD: &str = "num.shards=1";
const SEGMENT: &str = "00000000000000000000.log";
const PATIENCE: Duration = Duration::from_secs(60);

/// Writes a topic's first partition, and knows what it has acknowledged.
pub struct Writer {
    client: Client,
    topic: Topic,
    pub directory: PathBuf,
    /// By offset.
    pub values: Vec<String>,
}

impl Writer {
    fn new(broker: &Broker, topic: Topic) -> Writer {
        Writer {
            client: broker.client(),
            directory: broker.partition(&topic, 0),
            topic,
            values: Vec::new(),
        }
    }

    fn end(&self) -> i64 {
        self.values.len() as i64
    }

    fn append_batch(&mut self, records: Vec<u8>) {
        let added = values(&records);
        assert_eq!(self.client.append(&self.topic, 0, records), self.end());
        self.values.extend(added);
    }

    fn append(&mut self) {
        let value = format!("{} of {}", self.end(), self.topic.id);
        self.append_batch(batch(&[&value]));
    }

    /// Whether the last record is missing in the partition's files.
    fn is_staged(&self) -> bool {
        end_of_files(&self.directory) < self.end()
    }

    /// Appends until the last record is staged.
    fn stage(&mut self) {
        self.while_staged(|_| {});
    }

    /// Appends and runs `step` until the last record is still staged after it.
    fn while_staged(&mut self, mut step: impl FnMut(&mut Writer)) {
        let attempt = || {
            self.append();
            step(self);
            self.is_staged()
        };
        until(attempt, |is_staged| *is_staged);
    }

    /// Checks that a consumer reads all that was acknowledged from that offset on.
    fn assert_served_from(&mut self, start: i64) {
        let mut served = Vec::new();
        let mut next = start;
        while next < self.end() {
            let fetch = || seen(self.client.fetch(&self.topic, 0, next).records);
            for record in until(fetch, |records| !records.is_empty()) {
                assert_eq!(record.offset, next);
                served.push(record.value);
                next += 1;
            }
        }
        assert!(served == self.values[start as usize..], "other values");
    }

    /// Stages a record, kills the broker and starts another, which has to serve everything from that offset on.
    fn assert_survives_kill(&mut self, broker: Broker, restart: impl Fn() -> Broker, start: i64) {
        self.stage();
        broker.kill();
        let broker = restart();
        self.client = broker.client();
        self.assert_served_from(start);
        self.append();
        broker.stop();
    }
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap().map(Result::unwrap);
    let mut names: Vec<_> = entries
        .map(|entry| entry.file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

fn segments(partition: &Path) -> Vec<String> {
    let mut names = names(partition);
    names.retain(|name| name.ends_with(".log"));
    names
}

/// The offset after the last record in a partition's files.
fn end_of_files(partition: &Path) -> i64 {
    let name = segments(partition).pop().unwrap();
    let last = seen(&fs::read(partition.join(&name)).unwrap()).pop();
    last.map_or_else(|| name[..20].parse().unwrap(), |record| record.offset + 1)
}

/// The numbers of staging directories, and of the partition's open streams.
fn traces(partition: &Path) -> (usize, usize) {
    let journals = files_with(partition.parent().unwrap(), "millstream.staging.");
    (journals.len(), open_streams(partition))
}

fn counter(broker: &Broker, name: &str) -> u64 {
    let request = b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n";
    let page = ask(broker.metrics_port(), request);
    let name = format!("millstream_staging_{name}_total");
    let samples = page.lines().filter(|line| line.starts_with(&name));
    samples
        .map(|line| line.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap())
        .sum()
}

pub fn log(arguments: &[&str], path: &Path) -> Ran {
    let mut command = Command::new(BINARY);
    Ran::of(
        command
            .arg("log")
            .args(arguments)
            .arg(path)
            .output()
            .unwrap(),
    )
}

fn start(directory: &Directory) -> Broker {
    Broker::start(directory, &[ALWAYS, ONE_SHARD])
}

/// The directory of a killed broker whose segment lacks acknowledged records.
pub fn killed_with_staged_records() -> (Directory, Writer) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let directory = Directory::new();
        let broker = start(&directory);
        let mut writer = Writer::new(&broker, broker.topic("t", 1));
        writer.stage();
        (0..20).for_each(|_| writer.append());
        broker.kill();
        if writer.is_staged() {
            assert_eq!(traces(&writer.directory), (1, 1));
            return (directory, writer);
        }
        assert!(Instant::now() < deadline, "no kill finds staged records");
    }
}

/// One request with a record for each of so many partitions.
fn append_to_all(client: &mut Client, topic: &Topic, partitions: i32) {
    let sets = (0..partitions).map(|index| (index, batch(&["x"])));
    let response: ProduceResponse =
        client.call(PRODUCE, &produce_request(-1, topic, sets.collect()));
    let results = &response.responses[0].partition_responses;
    assert!(results.iter().all(|it| it.error_code == ErrorCode::NONE));
}

#[test]
fn staged_durable_records_are_only_in_the_durable_journal() {
    let directory = Directory::new();
    let broker = start(&directory);
    let topic = broker.topic_with("t", 1, &[("flush.messages", "1")]);
    let mut writer = Writer::new(&broker, topic);
    writer.while_staged(|writer| writer.assert_served_from(0));
    let staging = files_with(&directory.data(), "millstream.staging.");
    assert_eq!(fs::metadata(staging[0].join("journal")).unwrap().len(), 0);
    writer.assert_survives_kill(broker, || start(&directory), 0);
}

#[test]
fn startup_restores_staged_records_whatever_the_settings_are_then() {
    let (directory, mut writer) = killed_with_staged_records();
    let broker = Broker::start(&directory, &["num.shards=3", "millstream.staging.bytes=0"]);
    assert_eq!(end_of_files(&writer.directory), writer.end());
    assert_eq!(traces(&writer.directory), (0, 0));
    writer.client = broker.client();
    writer.assert_served_from(0);
    writer.append();
    broker.stop();
}

#[test]
fn log_replay_restores_staged_records_once() {
    let (directory, writer) = killed_with_staged_records();
    let said = log(&["replay"], &directory.data()).ok();
    assert!(
        said.ends_with("of 1 journal into 1 segment, skipped 0 invalid blocks\n"),
        "{said}"
    );
    let said = log(&["replay"], &directory.data()).ok();
    assert!(said.ends_with("no journal\n"), "{said}");
    let segment = fs::read(writer.directory.join(SEGMENT)).unwrap();
    assert_eq!(values(&segment), writer.values);
    assert_eq!(traces(&writer.directory), (0, 0));
}

#[test]
fn log_dump_and_verify_read_what_a_replay_would_write() {
    let (directory, writer) = killed_with_staged_records();
    let (data, segment) = (directory.data(), writer.directory.join(SEGMENT));
    let link = directory.path().join("link-0");
    std::os::unix::fs::symlink(&writer.directory, &link).unwrap();
    let paths = [&data, &writer.directory, &segment, &link];
    let dump = |path: &PathBuf| log(&["dump", "--records", "--logs-only"], path).ok();
    let verify = |path: &PathBuf| -> Value {
        serde_json::from_str(&log(&["verify", "--json"], path).ok()).unwrap()
    };
    let length = || fs::metadata(&segment).unwrap().len();
    let written = length();
    let (dumps, reports) = (paths.map(dump), paths.map(verify));
    let text = log(&["verify"], &data).ok();
    log(&["dump"], &data).ok();
    let listed = log(&["quarantine", "list"], &data).ok();
    assert_eq!(listed, "no quarantine entries\n");
    assert_eq!((length(), traces(&writer.directory)), (written, (1, 1)));

    log(&["replay"], &data).ok();
    let staged = length() - written;
    assert!(
        text.starts_with(&format!("{staged} bytes are only in staging journals")),
        "{text}"
    );
    let remark = format!("  the last {staged} bytes are only in a staging journal\n");
    for ((path, before), mut report) in paths.into_iter().zip(dumps).zip(reports) {
        assert!(before.contains(&remark), "{before}");
        assert_eq!(before.replace(&remark, ""), dump(path));
        assert_eq!(report["staged_bytes"], staged);
        report["staged_bytes"] = 0.into();
        assert_eq!(report, verify(path));
    }
}

#[test]
fn log_verify_finds_a_corrupt_record_in_the_journal() {
    let (directory, writer) = killed_with_staged_records();
    let staging = &files_with(&directory.data(), "millstream.staging.")[0];
    let journal = staging.join("journal");
    let mut content = fs::read(&journal).unwrap();
    let value = writer.values.last().unwrap().as_bytes();
    let at = content.windows(value.len()).rposition(|it| it == value);
    content[at.unwrap()] ^= 1;
    fs::write(&journal, content).unwrap();
    let ran = log(&["verify"], &directory.data());
    let batch = format!("the batch of offset {} ", writer.end() - 1);
    assert!(ran.code == 1 && ran.out.contains(&batch), "{ran:?}");
}

#[test]
fn quarantine_export_includes_staged_records() {
    let (directory, writer) = killed_with_staged_records();
    let entry = directory
        .data()
        .join(format!("t-0.{}-stray", "0123456789abcdef".repeat(2)));
    fs::rename(&writer.directory, &entry).unwrap();
    let lines = log(&["quarantine", "export"], &entry).ok();
    let exported = lines
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap()["value"].take());
    assert_eq!(exported.collect::<Vec<_>>(), writer.values);
}

#[test]
fn copy_of_a_killed_brokers_directory_has_every_record() {
    let (directory, mut writer) = killed_with_staged_records();
    let copy = Directory::new();
    disks::copy(&directory.data(), &copy.data());
    let said = log(&["verify"], &copy.data().join("t-0")).ok();
    let records = format!("records {},", writer.end());
    assert!(said.contains(&records), "{said}");
    let broker = start(&copy);
    writer.client = broker.client();
    writer.assert_served_from(0);
}

/// Copies only the partition `t-0` of a killed broker, which the broker then gets back without its journals.
fn assert_copy_shows_its_lack(directory: &Directory) {
    let (partition, copy) = (directory.data().join("t-0"), Directory::new());
    disks::copy(&partition, &copy.path().join("t-0"));
    let ran = log(&["verify"], copy.path());
    assert!(ran.code == 1 && ran.out.contains("may lack"), "{ran:?}");

    log(&["replay"], &directory.data()).ok();
    disks::copy(&partition, &copy.path().join("whole-0"));
    log(&["verify"], &copy.path().join("whole-0")).ok();
    let broker = start(directory);
    assert!(!broker.said().contains("may lack"));
    broker.stop();

    fs::remove_dir_all(&partition).unwrap();
    fs::rename(copy.path().join("t-0"), &partition).unwrap();
    let broker = start(directory);
    assert!(broker.said().contains("t-0 may lack"), "{}", broker.said());
    broker.stop();
    log(&["verify"], &partition).ok();
}

#[test]
fn copy_of_a_partition_shows_that_it_lacks_staged_records() {
    assert_copy_shows_its_lack(&killed_with_staged_records().0);
}

#[test]
fn copy_of_a_partition_shows_that_it_lacks_records_of_the_durable_journal() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[ONE_SHARD]);
    let topic = broker.topic_with("t", 1, &[("flush.messages", "1")]);
    crate::journal::append_until_journaled(&broker, &broker, &topic);
    broker.kill();
    assert_copy_shows_its_lack(&directory);
}

#[test]
fn consumers_and_lookups_by_time_read_staged_records() {
    let directory = Directory::new();
    let broker = start(&directory);
    let mut writer = Writer::new(&broker, broker.topic("t", 1));
    writer.while_staged(|writer| {
        writer.assert_served_from(0);
        writer.assert_served_from(writer.end() - 1);
    });
    let mut time = now_ms() + 600_000;
    writer.while_staged(|writer| {
        time += 10;
        writer.append_batch(batch_at(Codec::Gzip, &[time, time + 2]));
        let found = list_offsets::found(&mut writer.client, &writer.topic, time + 1);
        assert_eq!(found, (writer.end() - 1, time + 2));
    });
}

#[test]
fn share_group_reads_staged_records() {
    let directory = Directory::new();
    let broker = share_sessions::start(&directory, &[ALWAYS]);
    let topic = share_sessions::queue(&broker, "t", 1, &[]);
    let mut member = ShareMember::new(&broker, &topic, 1, "m");
    let mut delivered = Vec::new();
    Writer::new(&broker, topic).while_staged(|writer| {
        let records = member.fetch(500, &[]).records();
        delivered.extend(records.into_iter().map(|record| record.value));
        assert_eq!(delivered, writer.values);
    });
}

#[test]
fn follower_copies_staged_records_and_stages_them_too() {
    let mut three = Three::start(&[ALWAYS]);
    let topic = three.topic_on("t", &[2, 3]);
    let follower = three.broker(3).partition(&topic, 0);
    let mut writer = Writer::new(three.broker(2), topic);
    let both_stage = || {
        writer.stage();
        end_of_files(&follower) < writer.end()
    };
    until(both_stage, |both| *both);
    three.take(3).kill();
    log(&["replay"], follower.parent().unwrap()).ok();
    let copy = fs::read(follower.join(SEGMENT)).unwrap();
    assert_eq!(values(&copy), writer.values);
    until(|| three.log(2, &writer.topic) == copy, |same| *same);
}

#[test]
fn clean_shutdown_leaves_the_same_files_as_without_staging() {
    let files = |settings: &[&str], write: fn(&mut Writer)| {
        let directory = Directory::new();
        let broker = Broker::start(&directory, settings);
        let mut writer = Writer::new(&broker, broker.topic("t", 1));
        write(&mut writer);
        broker.stop();
        let segment = fs::read(writer.directory.join(SEGMENT)).unwrap();
        assert_eq!(values(&segment), writer.values);
        let mut files = [names(&directory.data()), names(&writer.directory)].concat();
        // Its name is the log end offset.
        files.retain(|name| !name.ends_with(".snapshot"));
        files
    };
    assert_eq!(
        files(&[ALWAYS], Writer::stage),
        files(&["millstream.staging.bytes=0"], Writer::append)
    );
}

/// Only the sleeps are counted, because a busy machine delays the broker too.
#[test]
fn records_reach_the_segment_within_five_seconds_of_steady_load() {
    let directory = Directory::new();
    let broker = start(&directory);
    let mut writer = Writer::new(&broker, broker.topic("t", 1));
    writer.stage();
    let (end, mut waited) = (writer.end(), Duration::ZERO);
    // Far less than 64 KiB in five seconds, and without a pause.
    let interval = Duration::from_millis(50);
    while end_of_files(&writer.directory) < end {
        assert!(waited <= Duration::from_secs(5));
        std::thread::sleep(interval);
        writer.append();
        waited += interval;
    }
}

#[test]
fn default_stages_a_heavy_load_and_not_a_light_one() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[ONE_SHARD]);
    let mut writer = Writer::new(&broker, broker.topic("t", 50));
    for _ in 0..200 {
        writer.append();
    }
    append_to_all(&mut broker.client(), &broker.topic("u", 50), 50);
    assert_eq!(traces(&writer.directory), (0, 0));
    assert_eq!(counter(&broker, "appends"), 0);

    let load = || {
        (0..20).for_each(|_| append_to_all(&mut writer.client, &writer.topic, 50));
        (
            counter(&broker, "journal_writes"),
            counter(&broker, "appends"),
        )
    };
    until(load, |&(writes, appends)| {
        writes > 0 && appends >= 25 * writes
    });
}

#[test]
fn zero_bytes_turn_staging_off() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[ALWAYS, "millstream.staging.bytes=0"]);
    let mut writer = Writer::new(&broker, broker.topic("t", 1));
    for _ in 0..50 {
        writer.append();
        assert!(!writer.is_staged());
    }
    assert_eq!(traces(&writer.directory), (0, 0));
}

#[test]
fn large_batch_writes_the_staged_ones_before_it() {
    let directory = Directory::new();
    let broker = start(&directory);
    let mut writer = Writer::new(&broker, broker.topic("t", 1));
    for _ in 0..3 {
        writer.stage();
        writer.append_batch(large(20_000));
        let segment = fs::read(writer.directory.join(SEGMENT)).unwrap();
        assert!(values(&segment) == writer.values);
    }
    writer.assert_survives_kill(broker, || start(&directory), 0);
}

#[test]
fn rolled_segments_are_complete_and_the_next_is_staged_again() {
    let directory = Directory::new();
    let broker = start(&directory);
    let topic = broker.topic_with("t", 1, &[("segment.bytes", "1048576")]);
    let mut writer = Writer::new(&broker, topic);
    writer.stage();
    while segments(&writer.directory).len() < 3 {
        writer.append_batch(large(12_000));
    }
    let names = segments(&writer.directory);
    let closed = names[..2]
        .iter()
        .flat_map(|name| values(&fs::read(writer.directory.join(name)).unwrap()));
    let base: usize = names[2][..20].parse().unwrap();
    assert!(closed.collect::<Vec<_>>() == writer.values[..base]);
    writer.assert_survives_kill(broker, || start(&directory), 0);
    log(&["verify"], &directory.data()).ok();
}

#[test]
fn delete_records_may_end_among_staged_records() {
    let directory = Directory::new();
    let broker = start(&directory);
    let mut writer = Writer::new(&broker, broker.topic("t", 1));
    writer.stage();
    let log_start = writer.end();
    writer.append();
    let deleted = delete_records::delete(&mut writer.client, &writer.topic, log_start);
    assert_eq!(deleted, (ErrorCode::NONE, log_start));
    writer.assert_served_from(log_start);
    writer.assert_survives_kill(broker, || start(&directory), log_start);
    let broker = start(&directory);
    let earliest = delete_records::earliest(&mut broker.client(), &writer.topic);
    assert_eq!(earliest.0, log_start);
}

#[test]
fn recreated_topic_gets_no_staged_record_of_the_deleted_one() {
    let directory = Directory::new();
    let broker = start(&directory);
    let mut deleted = Writer::new(&broker, broker.topic("t", 1));
    deleted.stage();
    (0..50).for_each(|_| deleted.append());
    deleted.client.delete_topic("t");
    let mut writer = Writer::new(&broker, broker.topic("t", 1));
    writer.assert_survives_kill(broker, || start(&directory), 0);
    let segment = fs::read(writer.directory.join(SEGMENT)).unwrap();
    assert_eq!(values(&segment), writer.values);
}

#[test]
fn staged_records_move_to_another_log_directory() {
    let directory = Directory::new();
    let log_dirs = [directory.data(), directory.path().join("second")];
    let setting = format!(
        "log.dirs={},{}",
        log_dirs[0].display(),
        log_dirs[1].display()
    );
    let start = || Broker::start(&directory, &[ALWAYS, ONE_SHARD, &setting]);
    let broker = start();
    let mut writer = Writer::new(&broker, broker.topic("t", 1));
    writer.append();
    let partitions = log_dirs.each_ref().map(|it| it.join("t-0"));
    let from = usize::from(partitions[1].exists());
    writer.directory.clone_from(&partitions[from]);
    let target = log_dirs[1 - from].to_str().unwrap();
    writer.stage();
    let moved = alter_replica_log_dirs::alter(&mut writer.client, 2, target, "t", 0);
    assert_eq!(moved, ErrorCode::NONE);
    writer.directory.clone_from(&partitions[1 - from]);
    until(|| writer.directory.exists(), |has_moved| *has_moved);
    writer.assert_served_from(0);
    writer.assert_survives_kill(broker, start, 0);
}

#[test]
fn commands_of_a_running_broker_accept_its_staging_directory() {
    let directory = Directory::new();
    let broker = start(&directory);
    let mut writer = Writer::new(&broker, broker.topic("t", 1));
    writer.while_staged(|writer| {
        let said = log(&["verify"], &writer.directory).ok();
        let records = format!("records {},", writer.end());
        assert!(said.contains(&records), "{said}");
    });
    for command in ["health", "log-dirs"] {
        run_at(&broker, &["cluster", command], b"").ok();
    }
}
