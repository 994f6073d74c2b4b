//! `millstream tiers`: its view of a topic, the verification of a bucket, and restores from a bucket alone.

use crate::broker::{Broker, Directory, Topic};
use crate::client::{FETCH, fetch_request};
use crate::command_line::{Ran, run_at};
use crate::members::until;
use crate::metadata;
use crate::records::{batch, sequenced};
use crate::settings::{TOPIC, set};
use crate::three::{Three, partition};
use crate::transactor::Transactor;
use millstream::internal::{History, newest_segment, segment_runs};
use millstream::log::{ABORTED_ENTRY_BYTES, Epochs};
use millstream::types::{
    LeaderEpoch, NodeId, Offset, PartitionId, PartitionIndex, Timestamp, Uuid,
};
use millstream::wire::{ErrorCode, FetchRequest};
use millstream_remote::{SegmentMetadata, SegmentState};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// For a broker that tiers at once, apart from its store.
pub const TIERING: [&str; 8] = [
    "num.shards=2",
    "remote.log.storage.system.enable=true",
    "remote.log.manager.task.interval.ms=50",
    "log.retention.check.interval.ms=50",
    "log.initial.task.delay.ms=0",
    "rlmm.config.remote.log.metadata.topic.num.partitions=2",
    "rlmm.config.remote.log.metadata.topic.replication.factor=1",
    "transaction.state.log.num.partitions=1",
];

/// For a topic whose batches each have a segment, which leaves the disk once it is uploaded.
pub const TIERED: [(&str, &str); 3] = [
    ("remote.storage.enable", "true"),
    ("internal.segment.bytes", "120"),
    ("local.retention.bytes", "1"),
];

/// A directory as the store, with a file of the properties that name it.
pub struct Bucket(Directory);

impl Bucket {
    pub fn new() -> Bucket {
        let bucket = Bucket(Directory::new());
        fs::create_dir_all(bucket.root()).unwrap();
        fs::write(bucket.properties(), bucket.settings().join("\n")).unwrap();
        bucket
    }

    fn root(&self) -> PathBuf {
        self.0.path().join("bucket")
    }

    fn properties(&self) -> PathBuf {
        self.0.path().join("server.properties")
    }

    pub fn settings(&self) -> Vec<&'static str> {
        let class = "rsm.config.storage.backend.class=io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage";
        let root: &str = format!("rsm.config.storage.root={}", self.root().display()).leak();
        [&TIERING[..], &[class, root]].concat()
    }

    /// Runs `tiers verify` or `tiers restore` on it.
    pub fn run(&self, broker: &Broker, arguments: &str) -> Ran {
        let command = format!("tiers {arguments} {}", self.properties().display());
        run(broker, &command)
    }

    /// The objects of a topic by path.
    fn objects(&self, topic: &Topic) -> BTreeMap<PathBuf, Vec<u8>> {
        let files = |folder: &Path| {
            Vec::from_iter(
                fs::read_dir(folder)
                    .into_iter()
                    .flatten()
                    .flatten()
                    .map(|it| it.path()),
            )
        };
        let partitions = files(&self.root().join(format!("{}-{}", topic.name, topic.id)));
        let paths = partitions.iter().flat_map(|partition| files(partition));
        paths
            .filter_map(|path| Some((path.clone(), fs::read(path).ok()?)))
            .collect()
    }

    /// An object of the segment of partition 0 that starts at `offset`.
    pub fn object(&self, topic: &Topic, offset: i64, suffix: &str) -> PathBuf {
        let is_wanted = |path: &PathBuf| {
            path.to_str()
                .unwrap()
                .contains(&format!("/0/{offset:020}-"))
                && path.extension().unwrap() == suffix
        };
        self.objects(topic).into_keys().find(is_wanted).unwrap()
    }

    /// Damages the last record of that segment, without changing its size.
    fn flip_last_bit(&self, topic: &Topic, offset: i64) {
        let path = self.object(topic, offset, "log");
        let mut bytes = fs::read(&path).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        fs::write(path, bytes).unwrap();
    }
}

pub fn run(broker: &Broker, arguments: &str) -> Ran {
    run_at(broker, &Vec::from_iter(arguments.split(' ')), b"")
}

/// Waits until the first partition of a topic has the offsets before `end` only in remote storage, and returns its row.
pub fn await_remote(broker: &Broker, topic: &str, end: i64) -> Value {
    let row = || {
        serde_json::from_str::<Value>(&run(broker, &format!("tiers -t {topic} --json")).ok())
            .unwrap()["partitions"][0]
            .take()
    };
    until(row, |row| {
        row["local_start"] == end && row["remote_end"] == end
    })
}

/// A topic with the values 0 to 5 in partition 0, of which the last is not uploaded.
pub fn archived(broker: &Broker, name: &str, partitions: i32) -> Topic {
    let topic = broker.topic_with(name, partitions, &TIERED);
    for value in 0..6 {
        broker
            .client()
            .append(&topic, 0, batch(&[&value.to_string()]));
    }
    await_remote(broker, name, 5);
    topic
}

fn consume(broker: &Broker, arguments: &str) -> String {
    run(broker, &format!("consume {arguments} --exit"))
        .ok()
        .replace('\n', " ")
}

fn existing(broker: &Broker, name: &str) -> Topic {
    let request = metadata::all_topics();
    let response: millstream::wire::MetadataResponse = broker.client().call(12, &request);
    let topic = response
        .topics
        .iter()
        .find(|topic| topic.name.as_deref() == Some(name));
    Topic {
        name: name.into(),
        id: topic.map_or(Uuid::ZERO, |topic| topic.topic_id),
    }
}

#[test]
fn tiers_shows_the_sizes_and_the_backlog_of_tiered_topics() {
    let (bucket, directory) = (Bucket::new(), Directory::new());
    let broker = Broker::start(&directory, &bucket.settings());
    broker.topic("plain", 1);
    archived(&broker, "events", 2);
    let size = batch(&["0"]).len();
    let expected = json!({
        "topic": "events", "partition": 0, "start": 0, "local_start": 5, "remote_end": 5, "end": 6, "backlog": 1,
        "local_bytes": size, "remote_bytes": 5 * size, "remote_segments": 5,
    });
    assert_eq!(await_remote(&broker, "events", 5), expected);
    let table = run(&broker, "tiers").ok();
    let rows: Vec<Vec<_>> = table
        .lines()
        .skip(1)
        .map(|line| line.split_whitespace().collect())
        .collect();
    assert_eq!(
        rows,
        [[
            "events",
            "2",
            &size.to_string(),
            "B",
            &(5 * size).to_string(),
            "B",
            "5",
            "1"
        ]]
    );
    assert!(
        run(&broker, "tiers -t plain")
            .failed(1)
            .contains("remote.storage.enable")
    );
}

#[test]
fn topic_that_was_deleted_in_the_same_cluster_is_not_restored() {
    let (bucket, directory) = (Bucket::new(), Directory::new());
    let broker = Broker::start(&directory, &bucket.settings());
    let topic = archived(&broker, "events", 1);
    let objects = bucket.objects(&topic);
    run(&broker, "topics delete events").ok();
    let marker = directory
        .data()
        .join(format!("{}-0.remote-delete", topic.id));
    until(
        || bucket.objects(&topic).is_empty() && !marker.exists(),
        |is_purged| *is_purged,
    );
    // As if the purge had not reached them yet.
    for (path, bytes) in objects {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
    let refusal = bucket.run(&broker, "restore --execute").failed(1);
    assert!(refusal.contains("was deleted in this cluster"), "{refusal}");
}

#[test]
fn verify_names_damage_and_restore_refuses_it() {
    let (bucket, directory) = (Bucket::new(), Directory::new());
    let broker = Broker::start(&directory, &bucket.settings());
    let topic = archived(&broker, "events", 1);
    assert!(bucket.run(&broker, "verify").ok().ends_with("  ok\n"));
    broker.stop();
    let directory = Directory::new();
    let broker = Broker::start(&directory, &bucket.settings());

    bucket.flip_last_bit(&topic, 0);
    bucket.run(&broker, "verify --shallow").ok();
    fs::write(bucket.object(&topic, 1, "log"), "short").unwrap();
    fs::write(bucket.object(&topic, 2, "rsm-manifest"), "{\"version\"").unwrap();
    fs::remove_file(bucket.object(&topic, 3, "rsm-manifest")).unwrap();
    for (arguments, expected) in [
        (
            "verify",
            &[
                "the batch at byte 0 fails its CRC",
                "its .log has 5 bytes",
                "not a JSON object",
                "an orphan",
            ][..],
        ),
        (
            "verify --shallow",
            &["no intact segment has the offsets 1 to 3"],
        ),
    ] {
        let ran = bucket.run(&broker, arguments);
        assert!(
            ran.code == 1 && expected.iter().all(|problem| ran.out.contains(problem)),
            "{ran:?}"
        );
    }
    assert!(
        bucket
            .run(&broker, "restore --execute")
            .failed(1)
            .contains("--partial")
    );
    assert!(existing(&broker, "events").id.is_zero());
    bucket.run(&broker, "restore --execute --partial").ok();
    assert_eq!(consume(&broker, "events"), "4 ");

    let misplaced = Bucket::new();
    fs::rename(bucket.root(), misplaced.root().join("production")).unwrap();
    let ran = misplaced.run(&broker, "verify");
    assert!(ran.err.contains("check rsm.config.key.prefix"), "{ran:?}");
    assert!(
        bucket
            .run(&broker, "verify")
            .failed(1)
            .contains("does not exist")
    );
}

#[test]
fn wrong_producer_in_a_transaction_index_is_found_with_and_without_checksums() {
    let (bucket, directory) = (Bucket::new(), Directory::new());
    let broker = Broker::start(&directory, &bucket.settings());
    let topic = broker.topic_with("events", 1, &TIERED);
    let mut producer = Transactor::new(&broker, "billing");
    assert_eq!(producer.produce(12, &topic, 0), ErrorCode::NONE);
    assert_eq!(producer.end(5, false), ErrorCode::NONE);
    await_remote(&broker, "events", 1);
    broker.client().append(&topic, 0, batch(&["last"]));
    await_remote(&broker, "events", 2);
    let path = bucket.object(&topic, 1, "indexes");
    let intact = fs::read(&path).unwrap();
    let mut flipped = intact.clone();
    flipped[intact.len() - ABORTED_ENTRY_BYTES + 9] ^= 1;
    fs::write(&path, flipped).unwrap();
    let request = FetchRequest {
        isolation_level: 1,
        ..fetch_request(&topic, &[(0, 0)])
    };
    let fetch = || {
        let fetched = broker.client().fetch_all(FETCH, &request).remove(0);
        assert!(fetched.records.is_empty());
        fetched.response.error_code
    };
    until(fetch, |error| *error == ErrorCode::CORRUPT_MESSAGE);
    let expect_problem = |problem: &str| {
        let ran = bucket.run(&broker, "verify");
        assert!(ran.code == 1 && ran.out.contains(problem), "{ran:?}");
    };
    expect_problem("the transaction index fails its CRC");

    // As Kafka would have uploaded it.
    let manifest = bucket.object(&topic, 1, "rsm-manifest");
    let mut json: Value = serde_json::from_slice(&fs::read(&manifest).unwrap()).unwrap();
    let metadata = json["remoteLogSegmentMetadata"].as_object_mut().unwrap();
    metadata.remove("indexCrc32c").unwrap();
    fs::write(manifest, json.to_string()).unwrap();
    expect_problem("does not match the abort marker at offset 1");
    fs::write(&path, intact).unwrap();
    bucket.run(&broker, "verify").ok();
}

#[test]
fn local_segment_repairs_its_object_as_verify_advises() {
    let (bucket, directory) = (Bucket::new(), Directory::new());
    let broker = Broker::start(&directory, &bucket.settings());
    let topic = broker.topic_with("events", 1, &TIERED[..2]);
    for value in ["0", "1"] {
        broker.client().append(&topic, 0, batch(&[value]));
    }
    let is_manifest = |path: &PathBuf| path.extension().is_some_and(|it| it == "rsm-manifest");
    until(
        || bucket.objects(&topic).keys().any(is_manifest),
        |is_uploaded| *is_uploaded,
    );
    bucket.flip_last_bit(&topic, 0);
    let object = bucket.object(&topic, 0, "log");
    let file = broker.partition(&topic, 0).join("00000000000000000000.log");
    let size = fs::metadata(&file).unwrap().len();
    let advice = bucket.run(&broker, "verify").out;
    for part in [
        format!(
            " {}.",
            object.strip_prefix(bucket.root()).unwrap().display()
        ),
        format!("events-0/00000000000000000000.log with exactly {size} bytes"),
        "delete-records events -p 0 --before 1`".to_owned(),
    ] {
        assert!(advice.contains(&part), "{advice}");
    }
    fs::copy(file, object).unwrap();
    bucket.run(&broker, "verify").ok();
}

#[test]
fn doctor_remembers_a_missing_object_until_its_records_are_deleted() {
    let (bucket, directory) = (Bucket::new(), Directory::new());
    let broker = Broker::start(&directory, &bucket.settings());
    let topic = archived(&broker, "events", 1);
    let object = bucket.object(&topic, 1, "log");
    fs::remove_file(&object).unwrap();
    until(
        || broker.client().fetch(&topic, 0, 1).response.error_code,
        |error| *error == ErrorCode::KAFKA_STORAGE_ERROR,
    );
    let doctor = || run(&broker, "doctor -i 1").out;
    let name = object.file_name().unwrap().to_str().unwrap();
    let command = "topics delete-records events -p 0 --before 2";
    let report = doctor();
    assert!(
        report.contains(name) && report.contains(command),
        "{report}"
    );
    run(&broker, command).ok();
    assert_eq!(consume(&broker, "events"), "2 3 4 5 ");
    until(doctor, |report| !report.contains(name));
}

#[test]
fn partial_restore_checks_records_and_a_repeat_names_unapplied_settings() {
    let (bucket, directory) = (Bucket::new(), Directory::new());
    let lost = Broker::start(&directory, &bucket.settings());
    let topic = archived(&lost, "events", 1);
    lost.kill();
    bucket.flip_last_bit(&topic, 2);

    let directory = Directory::new();
    let broker = Broker::start(&directory, &bucket.settings());
    let plan = bucket.run(&broker, "restore").ok();
    assert!(plan.contains("Only manifests and sizes"), "{plan}");
    bucket.run(&broker, "restore --execute --partial").ok();
    assert_eq!(consume(&broker, "events"), "3 4 ");
    let ran = bucket.run(&broker, "restore --execute --partial -c segment.ms=60000");
    assert!(
        ran.code == 0 && ran.err.contains("segment.ms was not changed"),
        "{ran:?}"
    );
}

#[test]
fn consume_names_the_remote_store_during_an_outage() {
    let (bucket, directory) = (Bucket::new(), Directory::new());
    let broker = Broker::start(&directory, &bucket.settings());
    archived(&broker, "events", 1);
    fs::rename(bucket.root(), bucket.0.path().join("away")).unwrap();
    let error = run(&broker, "consume events --exit --timeout 1").failed(1);
    assert!(
        error.contains("KAFKA_STORAGE_ERROR") && error.contains("remote store"),
        "{error}"
    );
}

#[test]
fn restored_topic_survives_a_failover_and_its_deletion_leaves_the_archive() {
    let (bucket, directory) = (Bucket::new(), Directory::new());
    let lost = Broker::start(&directory, &bucket.settings());
    let original = lost.topic_with("events", 1, &TIERED);
    let mut producer = Transactor::new(&lost, "billing");
    lost.client().append(&original, 0, batch(&["first"]));
    lost.client().append(&original, 0, sequenced(900, 3, 0, 1));
    // A committed transaction, an aborted one, and one whose commit marker is not uploaded.
    for (index, is_commit) in [true, false, true].into_iter().enumerate() {
        assert_eq!(producer.produce(12, &original, 0), ErrorCode::NONE);
        assert_eq!(producer.end(5, is_commit), ErrorCode::NONE);
        await_remote(&lost, "events", 3 + 2 * index as i64);
    }
    let committed = consume(&lost, "events --isolation-level read_committed");
    let all = consume(&lost, "events --isolation-level read_uncommitted");
    let old_epoch = partition(&mut lost.client(), &original)
        .unwrap()
        .leader_epoch;
    lost.kill();
    let archive = bucket.objects(&original);

    let mut three = Three::start(&bucket.settings());
    assert!(
        bucket
            .run(three.broker(1), "restore")
            .ok()
            .contains("planned")
    );
    assert!(existing(three.broker(1), "events").id.is_zero());
    for _ in 0..2 {
        let report = bucket
            .run(
                three.broker(1),
                "restore -r 3 --min-partitions 2 --execute --json",
            )
            .ok();
        let report = &serde_json::from_str::<Value>(&report).unwrap()["topics"][0];
        assert_eq!(
            report["partitions"],
            json!([{"partition": 0, "start": 0, "end": 7}])
        );
        assert_eq!(
            (&report["aborted_transactions"], &report["state"]),
            (&json!(1), &json!("restored"))
        );
    }
    let topic = existing(three.broker(1), "events");
    let state = partition(&mut three.client(1), &topic).unwrap();
    assert!(topic.id != original.id && state.leader_epoch > old_epoch);

    // Another replica leads, and has no state of the old producer either.
    let successor = if state.leader_id == 2 { 3 } else { 2 };
    three.move_to(&topic, &[successor]);
    three.take(successor as usize).stop();
    three.start_broker(successor as usize);
    three.wait_for_leader(&topic, successor);
    let broker = three.broker(successor as usize);
    assert_eq!(
        consume(broker, "events --isolation-level read_uncommitted"),
        all
    );
    assert_eq!(
        consume(broker, "events --isolation-level read_committed"),
        committed.strip_suffix("value ").unwrap()
    );
    assert_eq!(
        broker.client().append(&topic, 0, sequenced(900, 0, 0, 1)),
        8
    );

    three.run("topics delete events", "").ok();
    until(|| bucket.objects(&topic).len(), |count| *count == 0);
    assert!(bucket.objects(&original) == archive);
}

#[test]
fn interrupted_restore_takes_no_records_and_can_be_continued() {
    let (bucket, directory) = (Bucket::new(), Directory::new());
    let lost = Broker::start(&directory, &bucket.settings());
    let original = archived(&lost, "events", 1);
    assert!(
        bucket
            .run(&lost, "restore --execute")
            .failed(1)
            .contains("exists already")
    );
    lost.kill();
    let archive = bucket.objects(&original);

    let directory = Directory::new();
    let unmounted = format!(
        "rsm.config.storage.root={}",
        directory.path().join("unmounted").display()
    );
    let broker = Broker::start(
        &directory,
        &[&bucket.settings()[..], &[&unmounted]].concat(),
    );
    let restore = "restore -c internal.segment.bytes=120 -c local.retention.bytes=1 --execute";
    assert!(
        bucket
            .run(&broker, &format!("{restore} --timeout 1"))
            .failed(1)
            .contains("is unfinished")
    );
    assert!(
        run_at(&broker, &["produce", "events"], b"early\n")
            .failed(1)
            .contains("MESSAGE_TOO_LARGE")
    );
    broker.kill();
    let broker = Broker::start(&directory, &bucket.settings());
    bucket.run(&broker, restore).ok();
    let topic = existing(&broker, "events");
    for value in ["6", "7", "8"] {
        broker.client().append(&topic, 0, batch(&[value]));
    }
    await_remote(&broker, "events", 8);
    assert_eq!(consume(&broker, "events"), "0 1 2 3 4 6 7 8 ");

    // The restored topic's own history is restored in turn, without what it has deleted.
    run(&broker, "topics delete-records events --before 2").ok();
    until(
        || bucket.run(&broker, "verify --json").ok(),
        |report| report.contains("\"start\": 2"),
    );
    broker.kill();
    let directory = Directory::new();
    let broker = Broker::start(&directory, &bucket.settings());
    bucket.run(&broker, "restore --execute").ok();
    assert_eq!(consume(&broker, "events"), "2 3 4 6 7 ");
    assert!(bucket.objects(&original) == archive);
}

#[test]
fn restore_follows_the_history_of_the_latest_leader_epoch() {
    let segment = |id: u8, epochs: &[(i32, i64)], end: i64| SegmentMetadata {
        topic: "events".into(),
        partition: PartitionId {
            topic: Uuid([1; 16]),
            index: PartitionIndex(0),
        },
        id: Uuid([id; 16]),
        start_offset: Offset(epochs[0].1),
        end_offset: Offset(end),
        max_timestamp: Timestamp(0),
        broker: NodeId(1),
        event_timestamp: Timestamp(0),
        leader_epochs: epochs
            .iter()
            .map(|&(epoch, start)| (LeaderEpoch(epoch), Offset(start)))
            .collect(),
        size: 1,
        custom_metadata: None,
        state: SegmentState::CopyFinished,
        txn_index_empty: true,
    };
    // An unclean election began epoch 2 at offset 15, which cut off half of the second segment and all of the third.
    let segments = [
        segment(1, &[(0, 0)], 9),
        segment(2, &[(0, 10)], 19),
        segment(3, &[(0, 20), (1, 25)], 39),
        segment(4, &[(2, 15)], 29),
    ];
    assert_eq!(newest_segment(&segments), Some(&segments[3]));
    let epochs = Epochs::parse("0\n2\n0 3\n2 15\n").unwrap();
    let runs = segment_runs(
        &segments,
        History {
            epochs: &epochs,
            log_end: Offset(30),
        },
    );
    let found = runs.iter().map(|run| {
        (
            run.offsets.clone(),
            Vec::from_iter(run.segments.iter().map(|it| it.id.0[0])),
        )
    });
    assert_eq!(
        Vec::from_iter(found),
        [(Offset(3)..Offset(30), vec![1, 2, 4])]
    );
}

#[test]
fn tiers_names_a_paused_broker_and_shows_what_the_others_answer() {
    let bucket = Bucket::new();
    let three = Three::start(&bucket.settings());
    for (name, leader) in [("answered", 1), ("silent", 2)] {
        let topic = three.topic_on(name, &[leader]);
        let mut client = three.client(leader as usize);
        set(&mut client, TOPIC, name, "remote.storage.enable", "true");
        client.append(&topic, 0, batch(&["0"]));
    }
    let command = "tiers -t answered,silent --json --timeout 2";
    until(|| three.run(command, "").code, |code| *code == 0);
    three.broker(2).pause();
    // On a busy machine, broker 1 can miss the short timeout too.
    let ran = until(
        || three.run(command, ""),
        |ran| ran.code == 0 && !ran.err.contains("broker 1 does not answer"),
    );
    three.broker(2).resume();
    assert!(ran.err.contains("broker 2 does not answer"), "{ran:?}");
    let document: Value = serde_json::from_str(&ran.ok()).unwrap();
    let ends = [0, 1].map(|row| document["partitions"][row]["end"].as_i64());
    assert_eq!(ends, [Some(1), None]);
}
