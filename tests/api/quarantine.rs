//! The quarantine of real brokers, and `millstream log quarantine`.

use crate::broker::{BINARY, Broker, Directory, Topic};
use crate::changed_disks::wait_for_isr;
use crate::command_line::{Ran, run_at};
use crate::elect_leaders::elect;
use crate::members::until;
use crate::metrics::ask;
use crate::records::{batch, builder, changed, placed, put, sequenced, values};
use crate::three::{Three, partition};
use millstream::io::Disk;
use millstream::sys::Files;
use millstream::types::Timestamp;
use millstream::wire::ErrorCode;
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const SEGMENT: &str = "00000000000000000000.log";

pub fn quarantine(arguments: &str, path: &Path) -> Ran {
    let mut command = Command::new(BINARY);
    command
        .args(["log", "quarantine"])
        .args(arguments.split(' '))
        .arg(path);
    Ran::of(command.output().unwrap())
}

pub fn reasons(log_dir: &Path) -> Vec<Value> {
    let entries: Vec<Value> =
        serde_json::from_str(&quarantine("list --json", log_dir).ok()).unwrap();
    entries
        .iter()
        .map(|entry| entry["reason"].clone())
        .collect()
}

pub fn offsets(lines: &str) -> Vec<Value> {
    let records = lines
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    records.map(|record| record["offset"].clone()).collect()
}

fn wait_for_metric(broker: &Broker, sample: &str) {
    until(
        || ask(broker.metrics_port(), b"GET /metrics HTTP/1.0\r\n\r\n"),
        |page| page.lines().any(|line| line == sample),
    );
}

fn entry(log_dir: &Path, name: &str, segment: &[u8]) -> PathBuf {
    let path = log_dir.join(name);
    fs::create_dir_all(&path).unwrap();
    fs::write(path.join(SEGMENT), segment).unwrap();
    path
}

#[test]
fn a_replica_without_its_topic_id_is_quarantined_and_its_records_can_be_produced_again() {
    let mut three = Three::start(&[]);
    let old = three.topic_on("t", &[1, 2]);
    let lines = r#"{"key":"k","value_base64":"/w==","headers":{"h":"x"}}
{"key":"k","value":null}"#;
    three.run("produce t --input json", lines).ok();
    let directory = three.broker(2).partition(&old, 0);
    let log_dir = directory.parent().unwrap();
    three.take(2).stop();
    fs::write(directory.join("partition.metadata"), "").unwrap();
    three.delete_topic("t");
    let new = three.topic_on("t", &[1, 2]);
    three.client(1).append(&new, 0, batch(&["a", "b", "c"]));
    three.start_broker(2);
    until(
        || partition(&mut three.client(1), &new).unwrap().isr_nodes,
        |isr| isr.len() == 2,
    );
    assert_eq!(three.log(2, &new), three.log(1, &new));
    assert_eq!(reasons(log_dir), ["unidentified"]);
    let listed: Value = serde_json::from_str(&quarantine("list --json", log_dir).ok()).unwrap();
    let segment = Path::new(listed[0]["path"].as_str().unwrap()).join(SEGMENT);
    // Without an index Kafka recovers the segment instead of trusting its end.
    assert!(segment.exists() && !segment.with_extension("index").exists());
    assert!(three.broker(2).said().contains("quarantined records of"));
    wait_for_metric(three.broker(2), "millstream_quarantine_entries 1");

    let exported = quarantine("export", log_dir).ok();
    assert_eq!(offsets(&exported), [0, 1]);
    assert!(exported.contains(r#""value_base64":"/w==","headers":[{"key":"h","value":"x"}]"#));
    let rescued = three.topic_on("rescued", &[1]);
    three.run("produce rescued --input json", &exported).ok();
    let scratch = Directory::new();
    let copy = entry(scratch.path(), "t-0.copy-stray", &three.log(1, &rescued));
    assert_eq!(quarantine("export", &copy).ok(), exported);

    quarantine("purge --execute", log_dir).ok();
    wait_for_metric(three.broker(2), "millstream_quarantine_entries 0");
}

#[test]
fn the_last_leader_is_not_elected_again_without_its_topic_id() {
    let mut three = Three::start(&["min.insync.replicas=2"]);
    let topic = three.topic_on("t", &[2, 3]);
    three.run("produce t", "kept").ok();
    let directory = three.broker(2).partition(&topic, 0);
    three.take(3).stop();
    three.take(2).stop();
    fs::write(directory.join("partition.metadata"), "").unwrap();
    three.start_broker(2);
    three.start_broker(3);
    until(
        || partition(&mut three.client(1), &topic).unwrap().isr_nodes,
        |isr| isr.len() == 2,
    );
    assert_eq!(values(&three.log(2, &topic)), ["kept"]);
}

#[test]
fn an_only_replica_without_its_topic_id_opens_whole() {
    let mut three = Three::start(&[]);
    for id in [2, 1] {
        let topic = three.topic_on(&format!("t{id}"), &[id as i32]);
        three.client(id).append(&topic, 0, batch(&["a", "b"]));
        let file = three
            .broker(id)
            .partition(&topic, 0)
            .join("partition.metadata");
        let text = fs::read(&file).unwrap();
        three.take(id).stop();
        fs::remove_file(&file).unwrap();
        three.start_broker(id);
        three.wait_for_leader(&topic, id as i32);
        until(
            || {
                three
                    .client(id)
                    .produce(&topic, 0, batch(&["c"]))
                    .error_code
            },
            |error| *error == ErrorCode::NONE,
        );
        assert_eq!(values(&three.log(id, &topic)), ["a", "b", "c"]);
        assert_eq!(fs::read(&file).unwrap(), text);
    }
}

#[test]
fn an_unclean_election_leaves_the_lost_records_in_quarantine() {
    let mut three = Three::start(&["unclean.leader.election.enable=true"]);
    let topic = three.topic_on("t", &[2, 3]);
    three.run("produce t", "both\n").ok();
    three.take(3).stop();
    three.run("produce t", "lost\nlost too\n").ok();
    let directory = three.broker(2).partition(&topic, 0);
    three.take(2).stop();
    three.start_broker(3);
    three.wait_for_leader(&topic, 3);
    three.start_broker(2);
    wait_for_metric(three.broker(2), "millstream_quarantine_entries 1");
    let log_dir = directory.parent().unwrap();
    assert_eq!(reasons(log_dir), ["truncated"]);
    assert_eq!(offsets(&quarantine("export", log_dir).ok()), [1, 2]);
}

/// Has the leader append one batch, and delete the offsets before 4.
fn write_and_delete(three: &Three, leader: usize, topic: &Topic, count: usize) {
    three.wait_for_leader(topic, leader as i32);
    three
        .client(leader)
        .append(topic, 0, batch(&vec!["later"; count]));
    three.run("topics delete-records t --before 4", "").ok();
}

#[test]
fn follower_drops_the_records_that_its_leader_has_deleted() {
    let mut three = Three::start(&[]);
    let topic = three.topic_on("t", &[2, 3]);
    three.run("produce t", "a\nb\n").ok();
    let directory = three.broker(3).partition(&topic, 0);
    three.take(3).stop();
    wait_for_isr(&three, &topic, 1);
    write_and_delete(&three, 2, &topic, 4);
    three.start_broker(3);
    wait_for_isr(&three, &topic, 2);
    assert!(reasons(directory.parent().unwrap()).is_empty());
    let dropped = "dropped its whole log, which the leader has deleted: t-0 offsets 0 to 1";
    let said = until(|| three.broker(3).said(), |said| said.contains(dropped));
    assert!(
        !said.contains("quarantined") && !said.contains("truncated records"),
        "{said}"
    );
}

#[test]
fn former_leader_drops_the_records_that_its_successor_has_deleted() {
    let mut three = Three::start(&[]);
    let topic = three.topic_on("t", &[2, 3]);
    three.run("produce t", "a\nb\n").ok();
    let directory = three.broker(2).partition(&topic, 0);
    three.take(2).stop();
    wait_for_isr(&three, &topic, 1);
    write_and_delete(&three, 3, &topic, 4);
    three.start_broker(2);
    wait_for_isr(&three, &topic, 2);
    assert!(reasons(directory.parent().unwrap()).is_empty());
}

#[test]
fn returning_broker_deletes_the_logs_that_records_have_deleted_and_no_others() {
    let mut three = Three::start(&[]);
    let topics = ["deleted", "moved", "unknown"].map(|name| three.topic_on(name, &[2, 3]));
    for topic in &topics {
        three.wait_for_leader(topic, 2);
        three.client(2).append(topic, 0, batch(&["a"]));
    }
    let directory = three.broker(3).partition(&topics[2], 0);
    three.take(3).stop();
    let identity = "version: 0\ntopic_id: AQIDBAUGBwgJCgsMDQ4PEA";
    fs::write(directory.join("partition.metadata"), identity).unwrap();
    three.delete_topic("deleted");
    three.move_to(&topics[1], &[2]);
    three.start_broker(3);
    wait_for_isr(&three, &topics[2], 2);
    let mut found = reasons(directory.parent().unwrap());
    found.sort_by_key(Value::to_string);
    assert_eq!(found, ["deleted", "deleted", "unassigned"]);
}

#[test]
fn entries_go_with_their_records_unless_an_operator_keeps_them() {
    let directory = Directory::new();
    let prompt = [
        "log.segment.delete.delay.ms=0",
        "log.initial.task.delay.ms=0",
        "log.retention.check.interval.ms=100",
        "millstream.quarantine.retention.ms=-1",
    ];
    let broker = Broker::start(&directory, &prompt);
    let topic = broker.topic("t", 1);
    broker.client().append(&topic, 0, batch(&["a", "b"]));
    let (log, log_dir) = (broker.partition(&topic, 0), directory.data());
    broker.stop();
    let [passed, later, kept] =
        [("1-truncated", 1), ("2-truncated", 2), ("keep", 0)].map(|(mark, offset)| {
            let segment = placed(batch(&["c"]), offset, 0);
            let entry = entry(&log_dir, &format!("t-0.{mark}-stray"), &segment);
            let file = "partition.metadata";
            fs::copy(log.join(file), entry.join(file)).unwrap();
            entry
        });
    let corrupt = entry(&log_dir, "t-0.3-damaged-stray", b"corrupt");
    let broker = Broker::start(&directory, &prompt);
    wait_for_metric(&broker, "millstream_quarantine_entries 3");
    run_at(
        &broker,
        &["topics", "delete-records", "t", "--before", "2"],
        b"",
    )
    .ok();
    until(|| passed.exists(), |exists| !exists);
    assert!(later.exists() && corrupt.exists());
    run_at(&broker, &["topics", "delete", "t"], b"").ok();
    until(|| reasons(&log_dir), |left| left.len() == 1);
    assert!(kept.exists());
    broker.stop();
}

#[test]
fn follower_keeps_the_records_that_a_leader_with_a_later_start_never_had() {
    for is_automatic in [true, false] {
        let mut three = Three::start(match is_automatic {
            true => &["unclean.leader.election.enable=true"],
            false => &[],
        });
        let topic = three.topic_on("t", &[2, 3]);
        three.take(3).stop();
        three.run("produce t", "lost\nlost too\n").ok();
        let directory = three.broker(2).partition(&topic, 0);
        three.take(2).stop();
        three.start_broker(3);
        if !is_automatic {
            until(
                || elect(&mut three.client(1), 1, "t", 0).error_code,
                |error| *error == ErrorCode::NONE,
            );
        }
        write_and_delete(&three, 3, &topic, 6);
        three.start_broker(2);
        wait_for_isr(&three, &topic, 2);
        let log_dir = directory.parent().unwrap();
        assert_eq!(reasons(log_dir), ["truncated"]);
        assert_eq!(offsets(&quarantine("export", log_dir).ok()), [0, 1]);
    }
}

#[test]
fn a_broker_expires_its_own_entries_and_nothing_else() {
    let mut three = Three::start(&[
        "log.initial.task.delay.ms=0",
        "millstream.quarantine.retention.bytes=10",
    ]);
    let topic = three.topic_on("t", &[2]);
    let directory = three.broker(2).partition(&topic, 0);
    let log_dir = directory.parent().unwrap();
    three.take(2).stop();
    entry(log_dir, "old-0.1000-truncated-stray", b"1");
    entry(log_dir, "large-0", &[1; 11]);
    entry(
        log_dir,
        "kafka-0.0123456789abcdef0123456789abcdef-stray",
        &[1; 20],
    );
    fs::write(entry(log_dir, "backup-1", &[1; 30]).join("notes.txt"), "").unwrap();
    three.start_broker(2);
    for sample in [
        r#"evictions_total{limit="age"} 1"#,
        r#"evictions_total{limit="size"} 1"#,
        "permanent_bytes 50",
    ] {
        wait_for_metric(three.broker(2), &format!("millstream_quarantine_{sample}"));
    }
    assert_eq!(reasons(log_dir), ["stray", "stray"]);
}

#[test]
fn an_unknown_log_expires_only_if_the_operator_has_set_a_retention() {
    let directory = Directory::new();
    Broker::start(&directory, &[]).stop();
    let log_dir = directory.data();
    entry(&log_dir, "t-0.1000-unassigned-stray", b"1");
    entry(&log_dir, "t-1.2000-truncated-stray", b"1");
    let at_once = "log.initial.task.delay.ms=0";
    let broker = Broker::start(&directory, &[at_once]);
    wait_for_metric(&broker, "millstream_quarantine_entries 1");
    assert_eq!(reasons(&log_dir), ["unassigned"]);
    broker.stop();
    let week = "millstream.quarantine.retention.ms=604800000";
    let broker = Broker::start(&directory, &[at_once, week]);
    until(|| reasons(&log_dir), Vec::is_empty);
    broker.stop();
}

#[test]
fn recovery_quarantines_committed_records_behind_damage() {
    let mut three = Three::start(&[]);
    let topic = three.topic_on("t", &[2, 3]);
    for line in ["a", "b", "c"] {
        three.run("produce t", line).ok();
    }
    let directory = three.broker(2).partition(&topic, 0);
    let log_dir = directory.parent().unwrap();
    let mut segment = three.log(2, &topic);
    three.take(2).stop();
    let end_of_second = segment.len() / 3 * 2;
    segment[end_of_second - 2] ^= 1;
    fs::write(directory.join(SEGMENT), segment).unwrap();
    for name in [".kafka_cleanshutdown", "recovery-point-offset-checkpoint"] {
        fs::remove_file(log_dir.join(name)).unwrap();
    }
    three.start_broker(2);
    assert_eq!(reasons(log_dir), ["damaged"]);
    let exported = quarantine("export", log_dir);
    assert_eq!(offsets(&exported.out), [2]);
    assert_eq!(exported.code, 1);
}

#[test]
fn deleted_partitions_with_links_and_subdirectories_are_removed_at_startup() {
    let (directory, elsewhere) = (Directory::new(), Directory::new());
    Broker::start(&directory, &[]).stop();
    let [nested, linked] = [0, 1].map(|index| format!("t-{index}.{:032x}-delete", 1));
    let nested = entry(&directory.data(), &nested, b"");
    let linked = directory.data().join(linked);
    entry(&nested, "backup", b"");
    let [target, foreign] = ["target", "foreign"].map(|name| entry(elsewhere.path(), name, b""));
    std::os::unix::fs::symlink(&target, &linked).unwrap();
    std::os::unix::fs::symlink(&foreign, nested.join("link")).unwrap();
    Broker::start(&directory, &[]).stop();
    assert!(!nested.exists() && !linked.is_symlink());
    assert!(target.is_dir() && !target.join(SEGMENT).exists());
    assert!(foreign.join(SEGMENT).exists());
}

fn names(directory: &Path) -> Vec<String> {
    let entries = Files.list(directory).unwrap();
    entries.into_iter().map(|it| it.name).collect()
}

#[test]
fn deleting_a_linked_partition_removes_its_own_files_after_the_delay() {
    let (directory, elsewhere) = (Directory::new(), Directory::new());
    let broker = Broker::start(&directory, &[]);
    broker
        .client()
        .append(&broker.topic("t", 1), 0, batch(&["a"]));
    broker.stop();
    let (link, target) = (directory.data().join("t-0"), elsewhere.path().join("t"));
    fs::rename(&link, &target).unwrap();
    std::os::unix::fs::symlink(&target, &link).unwrap();
    fs::write(target.join("notes.txt"), "").unwrap();
    entry(&target, "backup", b"1");

    let broker = Broker::start(&directory, &[]);
    run_at(&broker, &["topics", "delete", "t"], b"").ok();
    until(|| reasons(&directory.data()), |it| *it == ["deleted"]);
    broker.stop();
    assert_eq!(values(&fs::read(target.join(SEGMENT)).unwrap()), ["a"]);

    let at_once = [
        "log.segment.delete.delay.ms=0",
        "log.initial.task.delay.ms=0",
    ];
    let _broker = Broker::start(&directory, &at_once);
    until(|| reasons(&directory.data()), Vec::is_empty);
    assert_eq!(names(&target), ["backup", "notes.txt"]);
    assert!(target.join("backup").join(SEGMENT).exists());
}

#[test]
fn purge_removes_only_a_link_and_names_its_target() {
    let (directory, elsewhere) = (Directory::new(), Directory::new());
    Broker::start(&directory, &[]).stop();
    let [unused, linked_again] = ["a", "b"].map(|it| entry(elsewhere.path(), it, b"1"));
    let live = entry(&directory.data(), "live-0", b"1");
    for (target, name) in [
        (&unused, "t-0.5-truncated-stray"),
        (&linked_again, "t-1.5-truncated-stray"),
        (&linked_again, "t-1"),
        (&live, "live-0.5-duplicate-stray"),
    ] {
        std::os::unix::fs::symlink(target, directory.data().join(name)).unwrap();
    }
    let said = quarantine(
        "purge --execute",
        &directory.data().join("t-0.5-truncated-stray"),
    )
    .ok();
    assert!(
        said.contains(&format!("stay in {}", unused.display())),
        "{said}"
    );
    assert_eq!(names(&unused), [SEGMENT]);
    quarantine("purge --execute", &directory.data()).ok();
    assert!(reasons(&directory.data()).is_empty());
    assert!(linked_again.join(SEGMENT).exists() && live.join(SEGMENT).exists());
}

#[test]
fn export_finds_a_topic_whose_name_was_shortened_and_refuses_an_unknown_one() {
    let directory = Directory::new();
    let (topic, suffix) = ("t".repeat(249), "-0.5-truncated-stray");
    let name = format!("{}{suffix}", &topic[..255 - suffix.len()]);
    entry(directory.path(), &name, &batch(&["kept"]));
    entry(directory.path(), &format!("t{suffix}"), &batch(&["other"]));
    let exported = quarantine(&format!("export --topic {topic}"), directory.path()).ok();
    assert!(exported.contains("kept") && !exported.contains("other"));
    let refused = quarantine("export --topic tt", directory.path()).failed(1);
    assert!(refused.contains("no quarantine entry of topic tt"));
}

#[test]
fn purge_deletes_only_entries_and_only_when_told_to() {
    let directory = Directory::new();
    let log_dir = directory.path();
    let paths = [
        "t-0",
        "t-0.keep-stray",
        "t-0.5-truncated-stray",
        "u-0.5-truncated-stray",
    ]
    .map(|name| entry(log_dir, name, b""));
    let left = || paths.each_ref().map(|path| path.exists());
    assert!(
        quarantine("export", log_dir)
            .failed(1)
            .contains("several topics")
    );
    quarantine("purge", log_dir).ok();
    quarantine("purge --execute", &paths[0]).failed(1);
    assert_eq!(left(), [true; 4]);
    quarantine("purge --execute --topic t", log_dir).ok();
    assert_eq!(left(), [true, true, false, true]);
    quarantine("purge --execute", &paths[1]).ok();
    assert_eq!(left(), [true, false, false, true]);
}

#[test]
fn purge_keeps_an_outdated_log_that_the_broker_is_restoring() {
    let directory = Directory::new();
    let outdated = entry(directory.path(), "t-0.5-outdated-stray", b"");
    let lock = Files.lock(&outdated.join("millstream.outdated")).unwrap();
    let refused = quarantine("purge --execute", &outdated);
    assert!(refused.failed(1).contains("being restored"));
    assert!(outdated.join(SEGMENT).exists());
    drop(lock);
    // A child process that another test is starting may hold the lock for a moment.
    let purge = || {
        quarantine("purge --execute", &outdated);
        outdated.exists()
    };
    until(purge, |exists| !exists);
}

#[test]
fn export_leaves_out_markers_and_aborted_records() {
    const ATTRIBUTES: usize = 21;
    const PRODUCER_ID: usize = 43;
    let data = |producer| {
        changed(sequenced(producer, 0, 0, 1), |bytes| {
            put(bytes, ATTRIBUTES, &[0, 0x10])
        })
    };
    let marker = |producer: i64, commits: bool| {
        let mut builder = builder();
        builder.push(
            Timestamp(0),
            Some(&[0, 0, 0, commits.into()]),
            Some(&[0; 6]),
            &[],
        );
        changed(builder.finish(), |bytes| {
            put(bytes, ATTRIBUTES, &[0, 0x30]);
            put(bytes, PRODUCER_ID, &producer.to_be_bytes());
        })
    };
    let batches = [data(7), data(6), marker(7, false), data(7), marker(7, true)];
    let segment: Vec<u8> = batches
        .into_iter()
        .zip(0..)
        .flat_map(|(batch, offset)| placed(batch, offset, 0))
        .collect();
    let directory = Directory::new();
    let path = entry(directory.path(), "t-0.5-truncated-stray", &segment);
    assert_eq!(offsets(&quarantine("export", &path).ok()), [1, 3]);
}

#[test]
fn records_that_two_entries_have_are_exported_once() {
    let scratch = Directory::new();
    let batches = [
        placed(batch(&["a", "b"]), 0, 0),
        placed(batch(&["c"]), 2, 0),
    ];
    entry(scratch.path(), "t-0.moved-stray", &batches[0]);
    entry(scratch.path(), "t-0.returned-stray", &batches.concat());
    assert_eq!(
        offsets(&quarantine("export", scratch.path()).ok()),
        [0, 1, 2]
    );
}
