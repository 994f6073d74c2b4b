//! A property of real clusters: however records are deleted, their bytes leave every file of every node, and no consumer gets them.
//!
//! Each run deletes records in every way from every kind of topic, while one broker is away. The seed decides the replicas, the
//! order and the outages. `ERASURE_SEED=7` replaces the seeds below.

use crate::broker::Topic;
use crate::client::Client;
use crate::delete_records::{delete, earliest};
use crate::members::until;
use crate::records::{builder, headers, now_ms};
use crate::settings::{TOPIC, set};
use crate::three::{Three, partition};
use millstream::types::Timestamp;
use millstream::wire::ErrorCode;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

const SETTINGS: [&str; 9] = [
    "log.segment.delete.delay.ms=500",
    "log.initial.task.delay.ms=0",
    "log.retention.check.interval.ms=200",
    "log.cleaner.backoff.ms=200",
    "log.cleaner.min.cleanable.ratio=0",
    "log.roll.ms=3600000",
    "millstream.journal.bytes=1048576",
    "millstream.staging.bytes=1048576",
    "millstream.staging.min.writes.per.second=0",
];
/// With these settings, the journals take the longest of the times in `docs/reference/deletion.md`.
const STATED: Duration = Duration::from_secs(10);
/// For a busy machine.
const SLACK: Duration = Duration::from_secs(30);
const HOUR_MS: i64 = 3_600_000;
/// Begins the values that are deleted. The topic's name and a `!` follow.
const SECRET: &str = "secret of ";

#[derive(Clone, Copy, PartialEq, Debug)]
enum Way {
    TopicDeletion,
    DeleteRecords,
    /// Of a segment and a batch that have later records.
    DeleteRecordsInBatch,
    RetentionByTime,
    RetentionBySize,
    Compaction,
    Reassignment,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Kind {
    Durable,
    Staged,
    /// Its batches are too large to be staged.
    Plain,
}

struct Case {
    way: Way,
    topic: Topic,
    /// The brokers that may keep its records.
    keepers: Vec<i32>,
}

struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        (mixed >> 33) as usize % bound
    }

    fn flip(&mut self) -> bool {
        self.below(2) == 0
    }

    fn shuffle<T>(&mut self, items: &mut [T]) {
        for at in 1..items.len() {
            items.swap(at, self.below(at + 1));
        }
    }
}

/// Repeats a request at the topic's leader until it succeeds.
fn at_leader<T>(three: &Three, topic: &Topic, mut call: impl FnMut(&mut Client) -> Option<T>) -> T {
    let mut result = None;
    let attempt = || {
        let found = partition(&mut three.client(1), topic).filter(|it| it.leader_id > 0);
        result = found.and_then(|it| call(&mut three.running(it.leader_id as usize)?.client()));
        (topic.name.clone(), result.is_some())
    };
    until(attempt, |(_, has_succeeded)| *has_succeeded);
    result.unwrap()
}

/// Returns the record's offset.
fn append(three: &Three, topic: &Topic, age_ms: i64, key: &str, value: Option<&str>) -> i64 {
    append_all(three, topic, age_ms, &[(key, value)])
}

/// Appends one batch, and returns its base offset.
fn append_all(three: &Three, topic: &Topic, age_ms: i64, records: &[(&str, Option<&str>)]) -> i64 {
    let mut batch = builder();
    for (key, value) in records {
        let (key, value) = (Some(key.as_bytes()), value.map(str::as_bytes));
        batch.push(Timestamp(now_ms() - age_ms), key, value, &[]);
    }
    let batch = batch.finish();
    at_leader(three, topic, |client| {
        let response = client.produce(topic, 0, batch.clone());
        (response.error_code == ErrorCode::NONE).then_some(response.base_offset)
    })
}

fn create(three: &Three, way: Way, kind: Kind, random: &mut Random) -> Case {
    let mut replicas = vec![1, 2, 3];
    random.shuffle(&mut replicas);
    let name = format!("{way:?}-{kind:?}");
    let topic = three.topic_on(&name, &replicas);
    let configure = |key: &str, value: &str| set(&mut three.client(1), TOPIC, &name, key, value);
    if kind == Kind::Durable {
        configure("flush.messages", "1");
    }
    if way == Way::Compaction {
        // With the shorter time, a broker that was away copies the partition again.
        configure("delete.retention.ms", ["0", "86400000"][random.below(2)]);
        configure("cleanup.policy", "compact");
    }
    let secret = format!("{SECRET}{name}!").repeat(if kind == Kind::Plain { 800 } else { 3 });
    for key in ["a", "b", "c", "a", "b", "c"] {
        append(three, &topic, 2 * HOUR_MS, key, Some(&secret));
    }
    Case {
        way,
        topic,
        keepers: Vec::new(),
    }
}

fn delete_secrets(three: &Three, case: &mut Case, away: i32) {
    let topic = &case.topic.clone();
    let name = &topic.name;
    let configure = |key: &str, value: &str| set(&mut three.client(1), TOPIC, name, key, value);
    if case.way == Way::Compaction {
        for key in ["a", "b", "c"] {
            append(three, topic, 2 * HOUR_MS, key, None);
        }
    }
    let kept = if case.way == Way::DeleteRecordsInBatch {
        let secret = format!("{SECRET}{name}!").repeat(3);
        append_all(
            three,
            topic,
            2 * HOUR_MS,
            &[("a", Some(&secret)), ("kept", Some("kept"))],
        ) + 1
    } else {
        // This record's timestamp begins a new segment.
        append(three, topic, 0, "kept", Some("kept"))
    };
    match case.way {
        Way::TopicDeletion => {
            three.delete_topic(name);
            case.topic = three.topic_on(name, &[1]);
            append(three, &case.topic, 0, "kept", Some("kept"));
        }
        Way::DeleteRecords | Way::DeleteRecordsInBatch => at_leader(three, topic, |client| {
            (delete(client, topic, kept).0 == ErrorCode::NONE).then_some(())
        }),
        Way::RetentionByTime => configure("retention.ms", &HOUR_MS.to_string()),
        Way::RetentionBySize => configure("retention.bytes", "1"),
        Way::Compaction => {}
        Way::Reassignment => {
            // One broker that runs loses its replica, and one that is away.
            case.keepers = vec![5 - away];
            three.move_to(topic, &case.keepers);
        }
    }
}

/// The topics whose secrets are in these bytes. Every secret is repeated, so a page's end cannot hide it.
fn secrets_in(bytes: &[u8]) -> BTreeSet<String> {
    let pages = bytes.chunks(4096).filter(|page| **page != [0; 4096]);
    let mut names = BTreeSet::new();
    for page in pages {
        let text = String::from_utf8_lossy(page);
        let found = text
            .split(SECRET)
            .skip(1)
            .filter_map(|it| it.split_once('!'));
        names.extend(found.map(|(name, _)| name.to_owned()));
    }
    names
}

/// Each file below a path with a topic whose secrets it has.
fn holders(path: &Path) -> Vec<(PathBuf, String)> {
    match fs::read_dir(path) {
        Ok(entries) => (entries.flatten().flat_map(|it| holders(&it.path()))).collect(),
        Err(_) => {
            let names = secrets_in(&fs::read(path).unwrap_or_default()).into_iter();
            names.map(|name| (path.to_owned(), name)).collect()
        }
    }
}

/// All that a consumer can read.
fn consume(three: &Three, topic: &Topic) -> Vec<u8> {
    at_leader(three, topic, |client| {
        let has_started = [ErrorCode::NONE, ErrorCode::OFFSET_OUT_OF_RANGE];
        let error = client.fetch(topic, 0, 0).response.error_code;
        let mut offset = has_started
            .contains(&error)
            .then(|| earliest(client, topic).0)?;
        let mut all = Vec::new();
        loop {
            let fetched = client.fetch(topic, 0, offset);
            all.extend(fetched.records);
            match headers(fetched.records).last() {
                Some(header) => offset = header.next_offset().0,
                None => return all.windows(4).any(|it| it == b"kept").then_some(all),
            }
        }
    })
}

fn run(seed: u64, is_killed: bool) {
    let seed = std::env::var("ERASURE_SEED").map_or(seed, |it| it.parse().unwrap());
    let random = &mut Random(seed);
    let mut three = Three::start(&SETTINGS);
    let ways = [
        Way::TopicDeletion,
        Way::DeleteRecords,
        Way::DeleteRecordsInBatch,
        Way::RetentionByTime,
        Way::RetentionBySize,
        Way::Compaction,
        Way::Reassignment,
    ];
    let all = ways.map(|way| [Kind::Durable, Kind::Staged, Kind::Plain].map(|kind| (way, kind)));
    let all = all.into_iter().flatten();
    let mut cases = Vec::from_iter(all.map(|(way, kind)| create(&three, way, kind, random)));
    let busy = ["durable", "staged"].map(|name| three.topic_on(name, &[1, 2, 3]));
    set(
        &mut three.client(1),
        TOPIC,
        "durable",
        "flush.messages",
        "1",
    );
    let log_dirs = [1, 2, 3].map(|id| {
        let log = three.broker(id).partition(&busy[0], 0);
        (id as i32, log.parent().unwrap().to_owned())
    });
    let written = BTreeSet::from_iter(holders(&log_dirs[0].1).into_iter().map(|it| it.1));
    assert!(cases.iter().all(|it| written.contains(&it.topic.name)));

    let away = 2 + random.below(2);
    match is_killed {
        true => three.take(away).kill(),
        false => three.take(away).stop(),
    }
    random.shuffle(&mut cases);
    for case in &mut cases {
        delete_secrets(&three, case, away as i32);
    }
    three.start_broker(away);
    if random.flip() {
        three.take(5 - away).kill();
        three.start_broker(5 - away);
    }

    // The run with a killed broker has a light load, which keeps the journals in use.
    let deadline = Instant::now() + STATED + SLACK;
    loop {
        let left = log_dirs.iter().flat_map(|(id, log_dir)| {
            let is_due = |name: &str| {
                let case = cases.iter().find(|it| it.topic.name == *name);
                case.is_some_and(|it| !it.keepers.contains(id))
            };
            let mut found = holders(log_dir);
            found.retain(|(_, name)| is_due(name));
            found
        });
        let left = Vec::from_iter(left);
        if left.is_empty() {
            break;
        }
        assert!(Instant::now() < deadline, "seed {seed}: {left:#?}");
        for topic in busy.iter().filter(|_| is_killed) {
            append(&three, topic, 0, "kept", Some("kept"));
        }
        sleep(Duration::from_millis(500));
    }
    for case in &cases {
        let served = secrets_in(&consume(&three, &case.topic));
        let (name, is_moved) = (&case.topic.name, case.way == Way::Reassignment);
        assert_eq!(!served.is_empty(), is_moved, "seed {seed}: {name}");
    }
}

#[test]
fn deleted_records_leave_an_idle_cluster_of_which_a_broker_was_stopped() {
    run(1, false);
}

#[test]
fn deleted_records_leave_a_busy_cluster_of_which_a_broker_was_killed() {
    run(2, true);
}
