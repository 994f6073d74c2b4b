//! Old segments go by age and size, the log's start survives, and the broker says what it will do.

mod clock;

use crate::broker::{self, Broker, Directory, Topic};
use crate::client::Client;
use crate::command_line::run_at;
use crate::delete_records::earliest;
use crate::members::until;
use crate::preload;
use crate::records::{batch, batch_at, builder, now_ms, sequenced, values};
use millstream::batch::Codec;
use millstream::types::Timestamp;
use millstream::wire::ErrorCode;
use serde_json::Value;
use std::fs;
use std::io::Read;
use std::net::TcpStream;

const HOUR: i64 = 3_600_000;

/// Looked at all the time, in segments of about ten small batches.
const EAGER: [&str; 3] = [
    "log.initial.task.delay.ms=0",
    "log.retention.check.interval.ms=20",
    "log.flush.start.offset.checkpoint.interval.ms=1",
];
const SMALL_SEGMENTS: (&str, &str) = ("internal.segment.bytes", "800");

/// The names of a partition's files that end so.
fn files(broker: &Broker, topic: &Topic, ending: &str) -> Vec<String> {
    let entries = fs::read_dir(broker.partition(topic, 0)).expect("the partition's directory");
    let names = entries.map(|entry| entry.expect("an entry").file_name());
    let mut names: Vec<String> = names.map(|it| it.to_string_lossy().into_owned()).collect();
    names.retain(|name| name.ends_with(ending));
    names.sort();
    names
}

fn starts_at(client: &mut Client, topic: &Topic, wanted: impl Fn(i64) -> bool) -> i64 {
    until(|| earliest(client, topic).0, |start| wanted(*start))
}

#[test]
fn records_older_than_retention_ms_go_and_the_start_survives() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[]);
    let settings = [
        SMALL_SEGMENTS,
        ("retention.ms", "3600000"),
        ("file.delete.delay.ms", "3600000"),
    ];
    let topic = broker.topic_with("t", 1, &settings);
    let mut client = broker.client();
    // A producer whose sequence goes on over what is deleted.
    let old = |sequence: i32| {
        let mut builder = builder().producer(
            millstream::types::ProducerId(7),
            millstream::types::ProducerEpoch(0),
            sequence,
        );
        builder.push(Timestamp(now_ms() - 2 * HOUR), None, Some(&[1; 50]), &[]);
        builder.finish()
    };
    for sequence in 0..30 {
        client.append(&topic, 0, old(sequence));
    }
    client.append(&topic, 0, sequenced(7, 0, 30, 1));
    client.append(&topic, 0, batch(&["new"]));
    let before = files(&broker, &topic, ".log");
    broker.stop();
    let broker = Broker::start(&directory, &EAGER);
    let mut client = broker.client();
    // All segments before the first in which there is a new record.
    let start = starts_at(&mut client, &topic, |start| start > 15);
    assert!(start <= 30, "{start}");
    let begins = |names: &Vec<String>| names[0] == format!("{start:020}.log");
    until(|| files(&broker, &topic, ".log"), begins);
    assert!(
        before.ends_with(&files(&broker, &topic, ".log")),
        "{before:?}"
    );
    let deleted = files(&broker, &topic, ".log.deleted");
    assert!(deleted.len() >= 2, "{deleted:?}");
    assert_eq!(
        client.fetch(&topic, 0, start - 1).response.error_code,
        ErrorCode::OFFSET_OUT_OF_RANGE
    );
    // The producer's newest batch is known still.
    assert_eq!(client.append(&topic, 0, sequenced(7, 0, 30, 1)), 30);
    broker.kill();
    let broker = Broker::start(&directory, &EAGER);
    let mut client = broker.client();
    assert_eq!(earliest(&mut client, &topic).0, start);
    assert_eq!(files(&broker, &topic, ".deleted"), [""; 0]);
    assert_eq!(values(client.fetch(&topic, 0, 31).records), ["new"]);
    broker.stop();
}

#[test]
fn a_log_of_old_records_alone_becomes_empty_and_goes_on() {
    let directory = Directory::new();
    let overrides = [&EAGER[..], &["log.segment.delete.delay.ms=0"]].concat();
    let broker = Broker::start(&directory, &overrides);
    let topic = broker.topic_with("t", 1, &[("retention.ms", "3600000")]);
    let mut client = broker.client();
    let old = [now_ms() - 2 * HOUR; 3];
    client.append(&topic, 0, batch_at(Codec::Gzip, &old));
    starts_at(&mut client, &topic, |start| start == 3);
    let is_left = |names: &Vec<String>| *names == [format!("{:020}.log", 3)];
    until(|| files(&broker, &topic, ".log"), is_left);
    until(|| files(&broker, &topic, ".deleted"), Vec::is_empty);
    assert_eq!(client.append(&topic, 0, batch(&["a"])), 3);
    broker.stop();
    let broker = Broker::start(&directory, &overrides);
    let mut client = broker.client();
    assert_eq!(earliest(&mut client, &topic).0, 3);
    assert_eq!(client.append(&topic, 0, batch(&["b"])), 4);
    assert_eq!(values(client.fetch(&topic, 0, 3).records), ["a", "b"]);
    broker.stop();
}

#[test]
fn a_compacted_topic_with_delete_loses_its_old_segments_too_and_one_without_does_not() {
    let directory = Directory::new();
    let overrides = [&EAGER[..], &["log.cleaner.backoff.ms=20"]].concat();
    let broker = Broker::start(&directory, &overrides);
    let common = [SMALL_SEGMENTS, ("retention.ms", "3600000")];
    let both = [&common[..], &[("cleanup.policy", "compact,delete")]].concat();
    let both = broker.topic_with("both", 1, &both);
    let compact = [&common[..], &[("cleanup.policy", "compact")]].concat();
    let compact = broker.topic_with("compact", 1, &compact);
    let mut client = broker.client();
    for at in 0..40 {
        let mut builder = builder();
        let key = format!("{at}");
        let time = Timestamp(now_ms() - 2 * HOUR);
        builder.push(time, Some(key.as_bytes()), Some(&[1; 50]), &[]);
        let batch = builder.finish();
        client.append(&both, 0, batch.clone());
        client.append(&compact, 0, batch);
    }
    starts_at(&mut client, &both, |start| start == 40);
    assert_eq!(earliest(&mut client, &compact).0, 0);
    assert!(files(&broker, &compact, ".log").len() > 1);
    broker.stop();
}

#[test]
fn the_command_line_says_what_becomes_of_old_records() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["num.shards=2"]);
    let topic = |name: &str, settings: &[(&str, &str)]| broker.topic_with(name, 1, settings);
    let day = [("retention.ms", "86400000")];
    let future = ("message.timestamp.after.max.ms", "9223372036854775807");
    let of = [
        topic("a-day", &day),
        topic("compacted", &[("cleanup.policy", "compact")]),
        topic("endless", &[("retention.ms", "-1")]),
        topic("future", &[day[0], future]),
    ];
    let mut client = broker.client();
    let tomorrow = now_ms() + 24 * HOUR;
    for topic in &of {
        let time = if topic.name == "future" {
            tomorrow
        } else {
            now_ms()
        };
        let mut builder = builder();
        builder.push(Timestamp(time), Some(b"k"), Some(&[1; 1000]), &[]);
        client.append(topic, 0, builder.finish());
    }
    let at = format!("127.0.0.1:{}", broker.metrics_port());
    let ask = |arguments: &[&str]| {
        let arguments = [&["topics", "retention", "--at", &at], arguments].concat();
        run_at(&broker, &arguments, b"").ok()
    };
    let told: Value = serde_json::from_str(&ask(&["--json"])).expect("a document");
    let row = |topic: &str| {
        let rows = told["partitions"].as_array().expect("partitions");
        let row = rows.iter().find(|row| row["topic"] == topic);
        row.unwrap_or_else(|| panic!("no {topic} in {told:#}"))
            .clone()
    };
    let next = row("a-day")["next_ms"].as_i64().expect("it goes");
    assert!(next > now_ms() + 23 * HOUR, "{next}");
    assert_eq!(row("a-day")["kept_by"], Value::Null);
    // Records of a few moments tell no rate.
    let unknown = ["bytes_per_day", "bytes_max"].map(|name| row("a-day")[name].clone());
    assert_eq!(unknown, [Value::Null, Value::Null]);
    assert_eq!(row("compacted")["kept_by"], "compaction");
    assert_eq!(row("endless")["kept_by"], "no-bound");
    assert_eq!(row("future")["kept_by"], "future-record");
    assert_eq!(row("future")["kept_by_time_ms"], tomorrow);
    assert!(told["log_dirs"][0]["bytes_free"].as_u64() > Some(0));
    let text = ask(&["future"]);
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(lines.len(), 3, "{text}");
    assert!(lines[0].starts_with("TOPIC"), "{text}");
    assert!(lines[1].contains("future-record 20"), "{text}");
    assert!(lines[2].contains(" free, too early to tell"), "{text}");
    broker.stop();
}

/// Each sync of a segment of the topic `t` takes 20 ms.
const SLOW_SYNCS: &str = r#"
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>
int fdatasync(int fd) {
    char link[64], path[4096] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/t-") && strstr(path, ".log")) usleep(20000);
    return syscall(SYS_fdatasync, fd);
}
"#;

#[test]
fn closed_segments_leave_descriptors_for_rolls_reads_and_connections() {
    const PARTITIONS: i32 = 8;
    const SEGMENTS: i64 = 30;
    let directory = Directory::new();
    // The logs roll faster than the disk syncs their closed segments.
    let mut command = broker::command_with_files(&directory, 200, &["num.shards=1"]);
    command.env("LD_PRELOAD", preload::library(&directory, SLOW_SYNCS));
    let broker = Broker::run(&directory, command);
    let topic = broker.topic_with("t", PARTITIONS, &[SMALL_SEGMENTS]);
    let value = |partition, offset| format!("{partition} {offset:500}");
    let places = || (0..PARTITIONS).flat_map(|it| (0..SEGMENTS).map(move |offset| (it, offset)));
    let mut client = broker.client();
    for (partition, offset) in places() {
        client.append(&topic, partition, batch(&[&value(partition, offset)]));
    }
    let mut client = broker.client();
    for (partition, offset) in places() {
        let fetched = client.fetch(&topic, partition, offset);
        assert_eq!(values(fetched.records)[0], value(partition, offset));
    }
    // Clients take all the connections that they may have, and the logs still roll.
    let connect = |_| TcpStream::connect(("127.0.0.1", broker.port())).unwrap();
    let mut connections = Vec::from_iter((0..200).map(connect));
    assert_eq!(connections[199].read(&mut [0]).unwrap_or(0), 0);
    for partition in (0..PARTITIONS).chain(0..PARTITIONS) {
        client.append(&topic, partition, batch(&[&value(partition, SEGMENTS)]));
    }
    assert!(!broker.said().contains("Too many open files"));
    broker.stop();
}

/// The threads that close files for the others are slow. The file `crowded` shows that 150 descriptors have been in use.
const SLOW_REAPER: &str = r#"
#include <fcntl.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>
int close(int fd) {
    char thread[16] = "";
    prctl(PR_GET_NAME, thread);
    if (!strncmp(thread, "reaper", 6)) usleep(5000);
    if (fd >= 150) syscall(SYS_mkdirat, AT_FDCWD, HOME "/crowded", 0700);
    return syscall(SYS_close, fd);
}
"#;

#[test]
fn a_partition_with_more_files_than_the_open_file_limit_is_loaded() {
    const SEGMENTS: i64 = 80;
    const FILES: u32 = 200;
    let directory = Directory::new();
    let settings = ["num.shards=1"];
    let broker = Broker::start(&directory, &settings);
    let topic = broker.topic_with("t", 1, &[SMALL_SEGMENTS]);
    let mut client = broker.client();
    let value = "x".repeat(500);
    for _ in 0..SEGMENTS {
        client.append(&topic, 0, batch(&[&value]));
    }
    broker.stop();
    let mut command = broker::command_with_files(&directory, FILES, &settings);
    command.env("LD_PRELOAD", preload::library(&directory, SLOW_REAPER));
    let broker = Broker::run(&directory, command);
    assert!(files(&broker, &topic, "").len() > FILES as usize);
    let mut client = broker.client();
    assert_eq!(client.append(&topic, 0, batch(&["next"])), SEGMENTS);
    assert_eq!(values(client.fetch(&topic, 0, 0).records), [value]);
    broker.stop();
    assert!(!directory.path().join("crowded").exists());
}
