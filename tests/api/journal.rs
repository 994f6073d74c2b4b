//! The journal of `flush.messages`, and `millstream log replay`. Shortening a killed broker's segment stands for a power
//! failure; `tests/proofs/power_cuts` has real ones.

use crate::broker::{BINARY, Broker, Directory, Topic};
use crate::client::produce_request;
use crate::command_line::Ran;
use crate::members::until;
use crate::metrics::metric;
use crate::records::{batch, large};
use crate::settings::{TOPIC, set};
use crate::three::Three;
use millstream::wire::{DescribeDiagnosticsRequest, DescribeDiagnosticsResponse, ProduceResponse};
use millstream_client::internal::{ExtendedDiagnostics, HEALTH_SECTION};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

const DURABLE: &str = "log.flush.interval.messages=1";
const SEGMENT: &str = "00000000000000000000.log";

fn journaled_flushes(broker: &Broker) -> u64 {
    metric(broker, "millstream_journal_flushes_total")
}

pub fn files_with(directory: &Path, part: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap().map(Result::unwrap);
    entries
        .filter(|entry| entry.file_name().to_string_lossy().contains(part))
        .map(|entry| entry.path())
        .collect()
}

/// How many of a partition's streams the ledgers of its log directory have not ended.
pub fn open_streams(partition: &Path) -> usize {
    let name = [partition.file_name().unwrap().as_encoded_bytes(), b"\0"].concat();
    let ledgers = files_with(partition.parent().unwrap(), ".ledger");
    let slots = Vec::from_iter(ledgers.iter().flat_map(|it| fs::read(it).unwrap()));
    slots
        .chunks(512)
        .filter(|slot| slot[8] == 0 && slot[10..].starts_with(&name))
        .count()
}

/// Appends through the leader until the replica has journaled three flushes.
pub fn append_until_journaled(leader: &Broker, replica: &Broker, topic: &Topic) {
    let (mut client, before) = (leader.client(), journaled_flushes(replica));
    let append = || {
        client.append(topic, 0, batch(&["x"]));
        journaled_flushes(replica)
    };
    until(append, |flushes| *flushes >= before + 3);
}

/// Kills a broker and removes the three journaled batches. Returns the segment and its former content.
fn lose_journaled_batches(directory: &Directory) -> (Topic, PathBuf, Vec<u8>) {
    let broker = Broker::start(directory, &[DURABLE, "num.shards=3"]);
    let topic = broker.topic("t", 1);
    append_until_journaled(&broker, &broker, &topic);
    let segment = broker.partition(&topic, 0).join(SEGMENT);
    broker.kill();
    let content = fs::read(&segment).unwrap();
    fs::write(
        &segment,
        &content[..content.len() - 3 * batch(&["x"]).len()],
    )
    .unwrap();
    (topic, segment, content)
}

pub fn replay(log_dir: &Path, flags: &[&str]) -> Ran {
    Ran::of(
        Command::new(BINARY)
            .args(["log", "replay"])
            .arg(log_dir)
            .args(flags)
            .output()
            .unwrap(),
    )
}

#[test]
fn startup_replays_the_journal_whatever_the_settings_are_then() {
    let directory = Directory::new();
    let (topic, segment, content) = lose_journaled_batches(&directory);
    let broker = Broker::start(
        &directory,
        &[DURABLE, "num.shards=1", "millstream.journal.bytes=0"],
    );
    assert_eq!(fs::read(segment).unwrap(), content);
    let end = (content.len() / batch(&["x"]).len()) as i64;
    for offset in end..end + 10 {
        assert_eq!(broker.client().append(&topic, 0, batch(&["x"])), offset);
    }
    assert!(files_with(&directory.data(), "journal").is_empty());
    broker.stop();
}

#[test]
fn log_replay_restores_a_segment_once_and_keeps_its_time() {
    let directory = Directory::new();
    let (_, segment, content) = lose_journaled_batches(&directory);
    let time = std::time::UNIX_EPOCH + std::time::Duration::from_secs(1_700_000_000);
    File::open(&segment).unwrap().set_modified(time).unwrap();
    let said = replay(&directory.data(), &[]).ok();
    assert!(
        said.ends_with("of 1 journal into 1 segment, skipped 0 invalid blocks\n"),
        "{said}"
    );
    assert_eq!(fs::read(&segment).unwrap(), content);
    assert_eq!(fs::metadata(&segment).unwrap().modified().unwrap(), time);
    assert!(
        replay(&directory.data(), &[])
            .ok()
            .ends_with("no journal\n")
    );
}

fn corrupt_second_block(directory: &Directory) {
    let mut journals = files_with(&directory.data(), "journal").into_iter();
    let journal = journals
        .find(|it| it.extension().unwrap() != "ledger")
        .unwrap();
    File::options()
        .write(true)
        .open(journal)
        .unwrap()
        .write_all_at(b"?", 4200)
        .unwrap();
}

#[test]
fn log_verify_and_startup_warn_of_a_corrupt_journal() {
    let directory = Directory::new();
    lose_journaled_batches(&directory);
    corrupt_second_block(&directory);
    let mut verify = Command::new(BINARY);
    verify.args(["log", "verify"]).arg(directory.data());
    let warned = String::from_utf8(verify.output().unwrap().stderr).unwrap();
    assert!(warned.contains("is torn or corrupt"), "{warned}");
    let said = Broker::start(&directory, &[]).said();
    assert!(
        said.lines()
            .any(|it| it.contains("WARN") && it.contains("is torn or corrupt")),
        "{said}"
    );
}

#[test]
fn log_replay_counts_a_corrupt_block_and_leaves_no_hole() {
    let directory = Directory::new();
    let (_, segment, content) = lose_journaled_batches(&directory);
    corrupt_second_block(&directory);
    let said: serde_json::Value =
        serde_json::from_str(&replay(&directory.data(), &["--json"]).ok()).unwrap();
    assert_eq!(said[0]["invalid_blocks"], 1);
    assert_eq!(
        fs::read(segment).unwrap(),
        content[..content.len() - 2 * batch(&["x"]).len()]
    );
}

#[test]
fn stricter_flush_setting_syncs_an_idle_partition() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["millstream.staging.min.writes.per.second=0"]);
    let (mut client, unsynced) = (broker.client(), || {
        metric(&broker, "millstream_unsynced_records")
    });
    for setting in ["flush.messages", "flush.ms"] {
        let topic = broker.topic(setting, 1);
        for _ in 0..20 {
            client.append(&topic, 0, batch(&["x"]));
        }
        assert_eq!(unsynced(), 20);
        set(&mut client, TOPIC, &topic.name, setting, "1");
        until(unsynced, |records| *records == 0);
    }
}

#[test]
fn log_verify_fills_holes_from_the_journal_and_reports_other_damage() {
    let directory = Directory::new();
    let (_, segment, content) = lose_journaled_batches(&directory);
    let size = batch(&["x"]).len();
    let verify = |filling| {
        let mut stored = content[..content.len() - size].to_vec();
        stored[content.len() - 3 * size..][..size].fill(filling);
        fs::write(&segment, stored).unwrap();
        Ran::of(
            Command::new(BINARY)
                .args(["log", "verify"])
                .arg(&segment)
                .output()
                .unwrap(),
        )
    };
    let said = verify(0).ok();
    assert!(
        said.ends_with(&format!("bytes {}: all is well\n", content.len())),
        "{said}"
    );
    assert!(said.contains("or durable ones"), "{said}");
    assert_eq!(verify(0xff).code, 1);
}

#[test]
fn log_replay_refuses_a_running_broker_and_other_directories() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[]);
    assert!(
        replay(&directory.data(), &[])
            .failed(1)
            .contains("is in use by a broker")
    );
    assert!(
        replay(directory.path(), &[])
            .failed(1)
            .contains("is not a log directory")
    );
    broker.stop();
}

#[test]
fn clean_shutdown_leaves_neither_journal_nor_ledger() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[DURABLE]);
    let topic = broker.topic("t", 1);
    append_until_journaled(&broker, &broker, &topic);
    let partition = broker.partition(&topic, 0);
    let counts = || {
        (
            files_with(&directory.data(), "journal").len(),
            open_streams(&partition),
        )
    };
    assert_eq!(counts(), (2, 1));
    broker.stop();
    assert_eq!(counts(), (0, 0));
}

#[test]
fn followers_use_the_journal_and_a_repair_voids_its_entries() {
    let three = Three::start(&[DURABLE]);
    let (topic, leader) = (three.topic_on("t", &[2, 3]), three.broker(2));
    let (mut client, value) = (leader.client(), "x".repeat(1_000));
    // Reads of recent batches are not verified.
    for _ in 0..millstream::limits::RECENT_BATCHES {
        client.append(&topic, 0, batch(&[&value]));
    }
    append_until_journaled(leader, three.broker(3), &topic);
    let (partition, intact) = (leader.partition(&topic, 0), three.log(2, &topic));
    assert_eq!(open_streams(&partition), 1);
    File::options()
        .write(true)
        .open(partition.join(SEGMENT))
        .unwrap()
        .write_all_at(b"?", 500)
        .unwrap();
    let is_marked_after_a_read = || {
        client.fetch(&topic, 0, 0);
        open_streams(&partition) > 0
    };
    until(is_marked_after_a_read, |is_marked| !is_marked);
    assert!(three.log(2, &topic) == intact);
    append_until_journaled(leader, leader, &topic);
}

#[test]
fn a_replica_is_sick_while_producers_wait_for_a_postponed_sync() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[DURABLE]);
    let topic = broker.topic_with("t", 1, &[("segment.bytes", "1048576")]);
    let mut client = broker.client();
    client.append(&topic, 0, large(600_000));
    // The seal of the first segment cannot write its index, as on a full disk.
    let obstacle = broker
        .partition(&topic, 0)
        .join(SEGMENT)
        .with_extension("timeindex");
    let _ = fs::remove_file(&obstacle);
    fs::create_dir(&obstacle).unwrap();
    client.send(9, &produce_request(-1, &topic, vec![(0, large(600_000))]));
    let sick = || {
        let request = DescribeDiagnosticsRequest {
            sections: HEALTH_SECTION.0,
            group_id: None,
        };
        let response: DescribeDiagnosticsResponse = broker.client().call(0, &request);
        let document: ExtendedDiagnostics = serde_json::from_slice(&response.document).unwrap();
        document.health.unwrap().sick
    };
    until(sick, |sick| sick.len() == 1);
    fs::remove_dir(&obstacle).unwrap();
    let _: (ProduceResponse, _) = client.receive(9);
    assert_eq!(client.append(&topic, 0, batch(&["x"])), 2);
}
