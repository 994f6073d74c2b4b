//! Segments are lost, shortened or extended, and the list of segments is missing, stale or corrupt.

use crate::broker::{Broker, Directory, Topic};
use crate::command_line::run_at;
use crate::delete_records::{delete, earliest};
use crate::findings::{await_cleared, await_finding};
use crate::members::until;
use crate::old_formats::{PLAIN, at};
use crate::records::{builder, now_ms};
use crate::remote_reads;
use crate::three::Three;
use millstream::types::Timestamp;
use millstream::wire::{DescribeDiagnosticsRequest, DescribeDiagnosticsResponse, ErrorCode};
use millstream_client::internal::{ExtendedDiagnostics, HEALTH_SECTION};
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};

const LIST: &str = "millstream.segments";
const SETTINGS: [&str; 2] = [
    "log.segment.bytes=1048576",
    "auto.leader.rebalance.enable=false",
];
const NO_CLEANING: &str = "log.cleaner.min.compaction.lag.ms=3600000";
const DISTINCT: &str = "abcdefghij";

/// One record for each key. Three fill a segment, so ten leave segments 0, 3 and 6 closed.
fn fill(broker: &Broker, topic: &Topic, keys: &str) {
    let mut client = broker.client();
    for key in keys.bytes() {
        let mut batch = builder();
        batch.push(
            Timestamp(now_ms()),
            Some(&[key][..]),
            Some(&[b'x'; 300_000][..]),
            &[],
        );
        client.append(topic, 0, batch.finish());
    }
}

/// The list, once it names so many segments.
fn list_of(directory: &Path, segments: usize) -> Vec<u8> {
    until(
        || fs::read(directory.join(LIST)).unwrap_or_default(),
        |list| list.len() == 20 + 32 * segments,
    )
}

fn file(directory: &Path, base: i64, extension: &str) -> PathBuf {
    directory.join(format!("{base:020}.{extension}"))
}

/// Leaves no trace of a segment.
fn remove(directory: &Path, base: i64) {
    fs::remove_file(file(directory, base, "log")).unwrap();
    for extension in ["index", "timeindex", "snapshot"] {
        let _ = fs::remove_file(file(directory, base, extension));
    }
}

/// Keeps so many sixths of a segment's three batches, and its modification time.
fn shorten(directory: &Path, base: i64, sixths: u64) {
    let segment = OpenOptions::new()
        .write(true)
        .open(file(directory, base, "log"))
        .unwrap();
    let before = segment.metadata().unwrap();
    segment.set_len(before.len() * sixths / 6).unwrap();
    segment.set_modified(before.modified().unwrap()).unwrap();
}

/// Appends 2 MiB of that byte to a segment.
fn pad(directory: &Path, base: i64, byte: u8) {
    let mut segment = OpenOptions::new()
        .append(true)
        .open(file(directory, base, "log"))
        .unwrap();
    segment.write_all(&vec![byte; 2 << 20]).unwrap();
}

/// All segments of a log, concatenated.
fn records(directory: &Path) -> Vec<u8> {
    let segments = (0..12).filter_map(|base| fs::read(file(directory, base, "log")).ok());
    segments.collect::<Vec<_>>().concat()
}

fn offsets(broker: &Broker, topic: &str) -> String {
    let consumed = run_at(
        broker,
        &["consume", topic, "-e", "-s", "offset", "-o", "beginning"],
        b"",
    )
    .ok();
    let offsets = consumed
        .lines()
        .map(|line| line.split('\t').next().unwrap());
    offsets.collect::<Vec<_>>().join(" ")
}

/// Broker 2 loses files of each log in a crash, and is restarted once more before broker 3 returns.
fn losses_are_copied(policy: &'static str, losses: &[fn(&Path)]) {
    let mut three = Three::start(&[SETTINGS[0], SETTINGS[1], policy, NO_CLEANING]);
    let mut logs = Vec::new();
    for number in 0..losses.len() {
        let topic = three.topic_on(&format!("t{number}"), &[2, 3]);
        fill(three.broker(2), &topic, DISTINCT);
        let directory = three.broker(2).partition(&topic, 0);
        list_of(&directory, 3);
        logs.push((records(&directory), directory));
    }
    three.take(3).stop();
    three.take(2).stop();
    // The checkpoints are current, so recovery reads no closed segment.
    three.start_broker(2);
    three.take(2).kill();
    for (lose, (_, directory)) in losses.iter().zip(&logs) {
        lose(directory);
    }
    three.start_broker(2);
    let lost = || three.broker(2).said().matches("is lost").count();
    until(lost, |count| *count == losses.len());
    three.take(2).stop();
    three.start_broker(2);
    three.start_broker(3);
    for (number, (intact, directory)) in logs.iter().enumerate() {
        until(
            || (number, records(directory) == *intact),
            |(_, is_intact)| *is_intact,
        );
        assert_eq!(
            offsets(three.broker(2), &format!("t{number}")),
            "0 1 2 3 4 5 6 7 8 9"
        );
    }
}

fn without_list(directory: &Path) -> &Path {
    fs::remove_file(directory.join(LIST)).unwrap();
    directory
}

const LOSSES: [fn(&Path); 7] = [
    |log| remove(log, 0),
    |log| remove(log, 3),
    |log| shorten(log, 3, 2),
    |log| shorten(log, 6, 3),
    |log| shorten(without_list(log), 3, 2),
    |log| shorten(without_list(log), 6, 3),
    |log| {
        fs::remove_file(file(without_list(log), 3, "log")).unwrap();
        fs::remove_file(file(log, 3, "index")).unwrap();
    },
];

#[test]
fn segments_that_are_lost_without_a_trace_are_copied_before_anyone_reads_them() {
    losses_are_copied("log.cleanup.policy=delete", &LOSSES);
}

#[test]
fn lost_and_short_segments_of_a_compacted_topic_are_copied() {
    losses_are_copied("log.cleanup.policy=compact", &LOSSES);
}

#[test]
fn an_outdated_follower_sends_a_lost_segment_before_it_copies_the_log_again() {
    let mut three = Three::start(&[
        SETTINGS[0],
        SETTINGS[1],
        "log.cleanup.policy=compact",
        "log.cleaner.backoff.ms=20",
        "log.cleaner.min.cleanable.ratio=0",
        "log.cleaner.delete.retention.ms=1",
        "replica.fetch.backoff.ms=50",
    ]);
    let topic = three.topic_on("t", &[2, 3]);
    fill(three.broker(2), &topic, DISTINCT);
    three.take(3).stop();
    fill(three.broker(2), &topic, "xxyzw");
    fill(three.broker(2), &topic, "v");
    let compacted = "0 1 2 3 4 5 6 7 8 9 11 12 13 14 15";
    until(|| offsets(three.broker(2), "t"), |it| it == compacted);
    let directory = three.broker(2).partition(&topic, 0);
    three.take(2).stop();
    fs::remove_file(file(&directory, 3, "log")).unwrap();
    three.start_broker(2);
    three.wait_for_leader(&topic, 2);
    three.start_broker(3);
    crate::changed_disks::wait_for_isr(&three, &topic, 2);
    assert!(three.broker(3).said().contains("copying t-0 again"));
    assert_eq!(offsets(three.broker(2), "t"), compacted);
}

#[test]
fn a_corrupt_batch_is_repaired_from_a_replica_that_has_compacted_it_away() {
    let mut three = Three::start(&[
        SETTINGS[0],
        SETTINGS[1],
        "log.cleanup.policy=compact",
        "millstream.scrub.interval.ms=100",
        NO_CLEANING,
    ]);
    let topic = three.topic_on("t", &[2, 3]);
    fill(three.broker(2), &topic, "abcdcefghi");
    let [own, other] = [2, 3].map(|id| three.broker(id).partition(&topic, 0));
    list_of(&own, 3);
    list_of(&other, 3);
    three.take(3).stop();
    three.take(2).stop();
    // Broker 3 no longer has offset 2. Offsets 1 and 2 are unreadable on broker 2, so that takes two fetches.
    let mut segment = fs::read(file(&own, 0, "log")).unwrap();
    let size = segment.len() / 3;
    fs::write(file(&other, 0, "log"), &segment[..2 * size]).unwrap();
    for extension in ["index", "timeindex"] {
        fs::remove_file(file(&other, 0, extension)).unwrap();
    }
    without_list(&other);
    segment[size..].fill(0);
    fs::write(file(&own, 0, "log"), &segment).unwrap();
    three.start_broker(2);
    three.start_broker(3);
    until(|| records(&own) == records(&other), |is_equal| *is_equal);
    assert_eq!(offsets(three.broker(2), "t"), "0 1 3 4 5 6 7 8 9");
}

/// Leader 2 loses segments 3 and 6, and its follower loses segment 3.
fn rest_of_a_gap_is_copied(policy: &'static str) -> Three {
    let mut three = Three::start(&[SETTINGS[0], SETTINGS[1], policy, NO_CLEANING]);
    let topic = three.topic_on("t", &[2, 3]);
    fill(three.broker(2), &topic, DISTINCT);
    let [own, other] = [2, 3].map(|id| three.broker(id).partition(&topic, 0));
    list_of(&own, 3);
    list_of(&other, 3);
    three.take(3).stop();
    three.take(2).stop();
    remove(&own, 3);
    remove(&own, 6);
    remove(&other, 3);
    three.start_broker(2);
    three.start_broker(3);
    assert_eq!(offsets(three.broker(2), "t"), "0 1 2 6 7 8 9");
    three
}

#[test]
fn the_rest_of_a_compacted_gap_is_copied_if_no_replica_has_its_start() {
    rest_of_a_gap_is_copied("log.cleanup.policy=compact");
}

#[test]
fn the_rest_of_a_gap_is_copied_if_no_replica_has_its_start() {
    let three = rest_of_a_gap_is_copied("log.cleanup.policy=delete");
    until(
        || three.broker(2).said(),
        |log| log.contains("offsets 3 to 5 of t-0 are missing"),
    );
}

#[test]
fn a_lost_segment_of_an_old_format_is_copied() {
    let mut three = Three::start(&["log.retention.ms=-1", SETTINGS[1]]);
    let topic = three.topic_on("t", &[2, 3]);
    let logs = [2, 3].map(|id| three.broker(id).partition(&topic, 0));
    until(|| file(&logs[1], 0, "log").exists(), |exists| *exists);
    three.take(3).stop();
    three.take(2).stop();
    for (log, base) in logs
        .iter()
        .flat_map(|log| [0, 2, 4].map(|base| (log, base)))
    {
        fs::write(
            file(log, base, "log"),
            [at(base, PLAIN), at(base + 1, PLAIN)].concat(),
        )
        .unwrap();
    }
    three.start_broker(2);
    three.take(2).stop();
    let intact = records(&logs[0]);
    remove(&logs[0], 2);
    three.start_broker(2);
    three.start_broker(3);
    until(|| records(&logs[0]), |records| *records == intact);
}

/// To the list, another broker's work on the directory looks like a return of its older version.
#[test]
fn a_stale_list_brings_back_neither_deleted_nor_compacted_records() {
    let mut three = Three::start(&[
        SETTINGS[0],
        SETTINGS[1],
        "log.cleaner.backoff.ms=20",
        "log.cleaner.min.cleanable.ratio=0",
        "log.retention.check.interval.ms=50",
        "log.initial.task.delay.ms=0",
        "log.segment.delete.delay.ms=0",
    ]);
    let [deleted, compacted] = ["deleted", "compacted"].map(|name| three.topic_on(name, &[2, 3]));
    fill(three.broker(2), &deleted, DISTINCT);
    // Compaction removes the end of the first segment.
    fill(three.broker(2), &compacted, "abcdcefghi");
    let logs = [&deleted, &compacted].map(|topic| three.broker(2).partition(topic, 0));
    let lists = logs.each_ref().map(|log| list_of(log, 3));
    three.take(3).stop();
    assert_eq!(
        delete(&mut three.client(2), &deleted, 6),
        (ErrorCode::NONE, 6)
    );
    three
        .run(
            "configs alter topic compacted --set cleanup.policy=compact",
            "",
        )
        .ok();
    let is_gone = |base| {
        ["log", "log.deleted"]
            .iter()
            .all(|it| !file(&logs[0], base, it).exists())
    };
    until(|| is_gone(0) && is_gone(3), |is_gone| *is_gone);
    list_of(&logs[0], 1);
    let size = || fs::metadata(file(&logs[1], 0, "log")).unwrap().len();
    until(size, |size| *size < 700_000);
    three.take(2).stop();
    for (log, list) in logs.iter().zip(&lists) {
        fs::write(log.join(LIST), list).unwrap();
    }
    three.start_broker(2);
    three.wait_for_leader(&deleted, 2);
    assert_eq!(earliest(&mut three.client(2), &deleted).0, 6);
    assert_eq!(offsets(three.broker(2), "compacted"), "0 1 3 4 5 6 7 8 9");
    assert!(!three.broker(2).said().contains("is lost"));
    list_of(&logs[0], 1);
}

#[test]
fn a_sole_replica_names_its_losses_and_serves_the_rest_whatever_the_list_says() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &SETTINGS);
    let topics = ["lost", "corrupt"].map(|name| broker.topic(name, 1));
    let [lost, corrupt] = topics.each_ref().map(|topic| {
        fill(&broker, topic, DISTINCT);
        broker.partition(topic, 0)
    });
    let intact = list_of(&corrupt, 3);
    broker.stop();
    remove(&lost, 0);
    remove(&lost, 6);
    let mut flipped = intact.clone();
    flipped[28] ^= 1;
    fs::write(corrupt.join(LIST), flipped).unwrap();
    let broker = Broker::start(&directory, &SETTINGS);
    assert_eq!(offsets(&broker, "lost"), "3 4 5 9");
    let said = broker.said();
    assert!(
        said.contains("offsets 0 to 2 is lost") && said.contains("offsets 6 to 8 is lost"),
        "{said}"
    );
    assert_eq!(said.matches("is lost").count(), 2, "{said}");
    assert_eq!(list_of(&corrupt, 3), intact);
    assert_eq!(
        lost_ranges(&broker),
        ["offsets 0 to 2 of lost-0", "offsets 6 to 8 of lost-0"]
    );
}

#[test]
fn padding_is_trimmed_and_does_not_count_towards_retention() {
    let settings = [
        SETTINGS[0],
        "log.retention.bytes=3200000",
        "log.retention.check.interval.ms=20",
        "log.initial.task.delay.ms=0",
    ];
    let faults: [fn(&Path); 3] = [
        |log| pad(log, 6, 0),
        |log| pad(without_list(log), 3, 0),
        |log| pad(log, 6, 0xa5),
    ];
    for stop in [Broker::stop, Broker::kill] {
        let directory = Directory::new();
        let broker = Broker::start(&directory, &settings);
        let logs = [0, 1, 2].map(|number| {
            let topic = broker.topic(&format!("t{number}"), 1);
            fill(&broker, &topic, DISTINCT);
            let log = broker.partition(&topic, 0);
            list_of(&log, 3);
            (records(&log), log)
        });
        stop(broker);
        for (fault, (_, log)) in faults.iter().zip(&logs) {
            fault(log);
        }
        let broker = Broker::start(&directory, &settings);
        // Retention has run once this topic has lost its first segment.
        let expiring = broker.topic_with("expiring", 1, &[("retention.bytes", "1")]);
        fill(&broker, &expiring, "abcd");
        until(
            || earliest(&mut broker.client(), &expiring).0,
            |start| *start > 0,
        );
        for (number, (intact, log)) in logs.iter().enumerate() {
            let topic = format!("t{number}");
            assert!(records(log) == *intact, "{topic}");
            assert_eq!(offsets(&broker, &topic), "0 1 2 3 4 5 6 7 8 9");
        }
        let entries = fs::read_dir(directory.data()).unwrap();
        let quarantined: Vec<_> = entries
            .map(|entry| entry.unwrap().path())
            .filter(|path| path.to_string_lossy().ends_with("-stray"))
            .map(|path| records(&path))
            .collect();
        assert!(quarantined == [vec![0xa5_u8; 2 << 20]]);
    }
}

#[test]
fn padding_is_told_from_corrupt_batches_and_from_the_gaps_of_compaction() {
    let directory = Directory::new();
    let settings = [
        SETTINGS[0],
        "log.cleaner.backoff.ms=20",
        "log.segment.delete.delay.ms=0",
        "log.cleaner.min.cleanable.ratio=0",
    ];
    let broker = Broker::start(&directory, &settings);
    let logs = ["compacted", "zeroed", "both", "length"].map(|name| {
        let topic = broker.topic(name, 1);
        // Compaction removes the end of the first segment.
        fill(&broker, &topic, "abcdcefghi");
        let log = broker.partition(&topic, 0);
        list_of(&log, 3);
        log
    });
    let [compacted, zeroed, both, length] = &logs;
    let compact = [
        "configs",
        "alter",
        "topic",
        "compacted",
        "--set",
        "cleanup.policy=compact",
    ];
    run_at(&broker, &compact, b"").ok();
    let size = || fs::metadata(file(compacted, 0, "log")).map_or(u64::MAX, |it| it.len());
    until(size, |size| *size < 700_000);
    broker.stop();
    Broker::start(&directory, &SETTINGS).stop();

    let mut segment = fs::read(file(zeroed, 0, "log")).unwrap();
    let last = segment.len() / 3 * 2;
    // The last batch seems to end early.
    let stated = u32::from_be_bytes(segment[last + 8..last + 12].try_into().unwrap());
    segment[last + 8..last + 12].copy_from_slice(&(stated - 64).to_be_bytes());
    fs::write(file(without_list(length), 0, "log"), &segment).unwrap();
    segment[last..].fill(0);
    fs::write(file(without_list(zeroed), 0, "log"), &segment).unwrap();
    fs::write(file(both, 0, "log"), &segment).unwrap();
    let sizes = || {
        logs.each_ref()
            .map(|log| fs::metadata(file(log, 0, "log")).unwrap().len())
    };
    let unpadded = sizes();
    pad(compacted, 0, 0);
    pad(both, 0, 0);
    let broker = Broker::start(&directory, &SETTINGS);
    assert_eq!(offsets(&broker, "compacted"), "0 1 3 4 5 6 7 8 9");
    assert_eq!(sizes(), unpadded);
}

/// What the broker's diagnostics list as lost.
fn lost_ranges(broker: &Broker) -> Vec<String> {
    let request = DescribeDiagnosticsRequest {
        sections: HEALTH_SECTION.0,
        group_id: None,
    };
    let response: DescribeDiagnosticsResponse = broker.client().call(0, &request);
    let diagnostics: ExtendedDiagnostics = serde_json::from_slice(&response.document).unwrap();
    let lost = diagnostics.health.unwrap().lost;
    lost.iter().map(ToString::to_string).collect()
}

#[test]
fn a_segment_that_is_removed_while_the_broker_runs_is_copied() {
    let mut three = Three::start(&SETTINGS);
    let logs = ["read", "unread"].map(|name| {
        let topic = three.topic_on(name, &[2, 3]);
        fill(three.broker(2), &topic, DISTINCT);
        three.broker(2).partition(&topic, 0)
    });
    // The restart closes the segments' files.
    three.take(3).stop();
    three.take(2).stop();
    let intact = logs.each_ref().map(|log| records(log));
    // No file shows this loss. Retention must not pass it, so it is copied without a read.
    remove(without_list(&logs[1]), 3);
    three.start_broker(2);
    three.start_broker(3);
    until(|| records(&logs[1]) == intact[1], |is_intact| *is_intact);
    until(
        || {
            run_at(
                three.broker(2),
                &["consume", "read", "--from", "9", "--exit"],
                b"",
            )
            .out
        },
        |out| !out.is_empty(),
    );
    remove(without_list(&logs[0]), 3);
    assert_eq!(offsets(three.broker(2), "read"), "0 1 2 3 4 5 6 7 8 9");
    assert!(records(&logs[0]) == intact[0]);
}

#[test]
fn a_sole_replica_restores_removed_segments_that_are_open_and_reports_the_others() {
    let directory = Directory::new();
    let broker = Broker::start(
        &directory,
        &[SETTINGS[0], "millstream.scrub.interval.ms=100"],
    );
    let topic = broker.topic("t", 1);
    fill(&broker, &topic, DISTINCT);
    let log = broker.partition(&topic, 0);
    list_of(&log, 3);
    let intact = records(&log);
    // Segment 9 is the active one.
    remove(&log, 9);
    remove(&log, 3);
    until(|| records(&log) == intact, |is_intact| *is_intact);
    broker.stop();

    let broker = Broker::start(&directory, &SETTINGS);
    fill(&broker, &topic, "k");
    let backup = fs::read(file(&log, 3, "log")).unwrap();
    remove(&log, 3);
    assert_eq!(offsets(&broker, "t"), "0 1 2 6 7 8 9 10");
    assert_eq!(lost_ranges(&broker), ["offsets 3 to 5 of t-0"]);

    await_finding(&broker, "lost_records", "offsets 3 to 5 of t-0");
    broker.stop();
    fs::write(file(&log, 3, "log"), backup).unwrap();
    let broker = Broker::start(&directory, &SETTINGS);
    assert_eq!(offsets(&broker, "t"), "0 1 2 3 4 5 6 7 8 9 10");
    await_cleared(&broker, "lost_records");
}

#[test]
fn local_retention_by_another_broker_is_no_loss() {
    let (store, directory) = (Directory::new(), Directory::new());
    let settings = [&remote_reads::settings(&store)[..], &SETTINGS].concat();
    let broker = Broker::start(&directory, &settings);
    let topic = broker.topic_with("t", 1, &[remote_reads::TIERED[0]]);
    fill(&broker, &topic, DISTINCT);
    let log = broker.partition(&topic, 0);
    list_of(&log, 3);
    broker.stop();
    remove(&log, 0);
    // Apache Kafka and earlier releases write each checkpoint by way of this name.
    for name in ["recovery-point", "replication"] {
        let copy = format!("{name}-offset-checkpoint.tmp");
        fs::remove_file(directory.data().join(copy)).unwrap();
    }
    let broker = Broker::start(&directory, &settings);
    list_of(&log, 2);
    assert!(!broker.said().contains("is lost"), "{}", broker.said());

    broker.stop();
    remove(&log, 3);
    let broker = Broker::start(&directory, &settings);
    until(
        || broker.said(),
        |log| log.contains("offsets 3 to 5 is lost"),
    );
}
