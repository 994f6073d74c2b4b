//! The write path of tiered storage on a directory store: uploads, local retention, retention over both tiers, deletion.

mod manifests;
mod recovery;

use crate::alter_replica_log_dirs;
use crate::broker::{Broker, Directory, Topic, free_port};
use crate::client::Client;
use crate::command_line::run_at;
use crate::create_acls::{AUTHORIZER, create, topic_acl};
use crate::delete_records::{delete, earliest};
use crate::disks::flip;
use crate::members::until;
use crate::metrics::{metric, sum};
use crate::records::{batch_at, builder, now_ms, seen, sequenced};
use crate::sasl::{PASSWORD, PLAIN_MODULE};
use crate::settings::{BROKER, SET, TOPIC, alter, set};
use crate::three::Three;
use crate::transactor::Transactor;
use millstream::batch::Codec;
use millstream::metadata::Acl;
use millstream::security::{CLUSTER_NAME, Operation, ResourceType};
use millstream::types::Timestamp;
use millstream::wire::*;
use millstream_client::internal::BalancerStatus;
use std::fs;
use std::path::{Path, PathBuf};

const HOUR: i64 = 3_600_000;
const METADATA_TOPIC: &str = "__remote_log_metadata";
const QUOTA: &str = "remote.log.manager.copy.max.bytes.per.second";
const TIERED: (&str, &str) = ("remote.storage.enable", "true");
/// Each batch of [`fill`] has a segment of its own.
const SMALL_SEGMENTS: (&str, &str) = ("internal.segment.bytes", "400");
/// Every closed segment goes once it is copied.
const NOTHING_LOCAL: (&str, &str) = ("local.retention.bytes", "1");

/// A store, and the settings of brokers that use it without delays.
struct Remote {
    directory: Directory,
    settings: Vec<&'static str>,
}

impl Remote {
    fn new() -> Remote {
        let directory = Directory::new();
        fs::create_dir(directory.data()).unwrap();
        let root = format!("rsm.config.storage.root={}", directory.data().display());
        let settings = vec![
            &*root.leak(),
            "rsm.config.storage.backend.class=io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage",
            "remote.log.storage.system.enable=true",
            "rlmm.config.remote.log.metadata.topic.num.partitions=1",
            "remote.log.manager.task.interval.ms=30",
            "remote.log.manager.task.retry.backoff.ms=20",
            "remote.log.manager.task.retry.backoff.max.ms=50",
            "log.retention.check.interval.ms=20",
            "log.initial.task.delay.ms=0",
            "transaction.state.log.num.partitions=1",
            "offsets.topic.num.partitions=1",
        ];
        Remote {
            directory,
            settings,
        }
    }

    fn broker(&self, directory: &Directory, further: &[&str]) -> Broker {
        Broker::start(
            directory,
            &[&self.settings[..], &["num.shards=2"], further].concat(),
        )
    }

    fn partition(&self, topic: &Topic) -> PathBuf {
        self.directory
            .data()
            .join(format!("{}-{}/0", topic.name, topic.id))
    }

    /// The start offsets of the complete segments.
    fn segments(&self, topic: &Topic) -> Vec<i64> {
        offsets(&self.partition(topic), ".rsm-manifest")
    }

    fn await_segments(&self, topic: &Topic, wanted: impl IntoIterator<Item = i64>) {
        let wanted: Vec<i64> = wanted.into_iter().collect();
        let objects =
            || [".rsm-manifest", ".log", ".indexes"].map(|it| offsets(&self.partition(topic), it));
        until(objects, |found| found.iter().all(|found| *found == wanted));
    }

    fn set_available(&self, is_available: bool) {
        let (root, away) = (self.directory.data(), self.directory.path().join("away"));
        let (from, to) = if is_available {
            (away, root)
        } else {
            (root, away)
        };
        fs::rename(from, to).unwrap();
    }
}

/// The offsets that name the files with that ending, ascending.
fn offsets(directory: &Path, ending: &str) -> Vec<i64> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let names = entries.map(|entry| entry.file_name().into_string().unwrap());
    let mut offsets: Vec<i64> = names
        .filter(|name| name.ends_with(ending))
        .filter_map(|name| name.get(..20)?.parse().ok())
        .collect();
    offsets.sort_unstable();
    offsets
}

fn local(broker: &Broker, topic: &Topic) -> Vec<i64> {
    offsets(&broker.partition(topic, 0), ".log")
}

fn await_local_start(broker: &Broker, topic: &Topic, start: i64) {
    until(
        || local(broker, topic),
        |bases| bases.first() == Some(&start),
    );
}

/// Appends batches of one record, 370 bytes each.
fn fill(client: &mut Client, topic: &Topic, count: usize) {
    fill_at(client, topic, count, now_ms());
}

fn fill_at(client: &mut Client, topic: &Topic, count: usize, time: i64) {
    for _ in 0..count {
        let mut builder = builder();
        builder.push(Timestamp(time), None, Some(&[b'v'; 300]), &[]);
        client.append(topic, 0, builder.finish());
    }
}

/// Reads every offset of a range, from whichever tier has it.
fn read_all(client: &mut Client, topic: &Topic, mut offsets: std::ops::Range<i64>) {
    while !offsets.is_empty() {
        let fetched = until(
            || client.fetch(topic, 0, offsets.start),
            |it| !it.records.is_empty(),
        );
        for record in seen(fetched.records) {
            assert_eq!(record.offset, offsets.start);
            offsets.start += 1;
        }
    }
}

/// The sum of the samples of `millstream_remote_<name>`.
fn await_metric(broker: &Broker, name: &str, wanted: impl Fn(u64) -> bool) {
    let name = format!("millstream_remote_{name}");
    until(
        || (&name, sum(broker, &name) as u64),
        |(_, value)| wanted(*value),
    );
}

/// Returns when uploads that were possible at the call have had the time to happen.
fn await_another_upload(remote: &Remote, broker: &Broker, name: &str) {
    let other = broker.topic_with(name, 1, &[TIERED, SMALL_SEGMENTS, NOTHING_LOCAL]);
    fill(&mut broker.client(), &other, 3);
    remote.await_segments(&other, 0..2);
    await_local_start(broker, &other, 2);
}

/// Topic `t`, whose closed segments leave these brokers.
fn tiered_topic_on(three: &Three, replicas: &[i32]) -> Topic {
    let topic = three.topic_on("t", replicas);
    for (name, value) in [SMALL_SEGMENTS, NOTHING_LOCAL, TIERED] {
        set(&mut three.client(1), TOPIC, "t", name, value);
    }
    for &id in replicas {
        let value = || crate::settings::value(&mut three.client(id as usize), TOPIC, "t", TIERED.0);
        until(value, |value| value.as_deref() == Some("true"));
    }
    topic
}

fn epochs(broker: &Broker, topic: &Topic) -> String {
    fs::read_to_string(broker.partition(topic, 0).join("leader-epoch-checkpoint"))
        .unwrap_or_default()
}

#[test]
fn copied_segments_leave_the_disk_and_the_log_keeps_its_start_epochs_and_producers() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let topic = broker.topic_with("t", 1, &[TIERED, SMALL_SEGMENTS]);
    let mut client = broker.client();
    let first = sequenced(7, 0, 0, 1);
    client.append(&topic, 0, first.clone());
    fill(&mut client, &topic, 3);
    remote.await_segments(&topic, 0..3);
    let object = fs::read_dir(remote.partition(&topic))
        .unwrap()
        .flatten()
        .map(|it| it.path());
    let object = object
        .filter(|path| path.extension().is_some_and(|it| it == "log"))
        .min();
    let segment = broker.partition(&topic, 0).join("00000000000000000000.log");
    assert_eq!(
        fs::read(object.unwrap()).unwrap(),
        fs::read(segment).unwrap()
    );
    let bytes = first.len() as u64 + 2 * 370;
    await_metric(&broker, "copy_bytes_total", |value| value == bytes);
    await_metric(&broker, "log_size_bytes", |value| value == bytes);

    // The active segment rolls, so that it can be copied and deleted too.
    set(&mut client, TOPIC, "t", "local.retention.ms", "1");
    await_local_start(&broker, &topic, 4);
    remote.await_segments(&topic, 0..4);
    let mut broker = broker;
    for end in [Broker::kill, Broker::stop, Broker::kill] {
        end(broker);
        broker = remote.broker(&directory, &[]);
        let mut client = broker.client();
        assert_eq!(earliest(&mut client, &topic), (0, 0));
        assert!(epochs(&broker, &topic).contains("\n0 0\n"));
        assert_eq!(
            client.append(&topic, 0, first.clone()),
            0,
            "a retry is recognised"
        );
        read_all(&mut client, &topic, 0..4);
    }
    assert_eq!(
        remote.segments(&topic),
        [0, 1, 2, 3],
        "nothing is copied twice"
    );
}

#[test]
fn move_to_another_log_directory_keeps_the_remote_tier() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let other = directory.path().join("other");
    let log_dirs = format!(
        "log.dirs={},{}",
        directory.data().display(),
        other.display()
    );
    let broker = remote.broker(&directory, &[&log_dirs]);
    let topic = broker.topic_with("t", 1, &[TIERED, SMALL_SEGMENTS, NOTHING_LOCAL]);
    let mut client = broker.client();
    fill(&mut client, &topic, 4);
    assert_eq!(delete(&mut client, &topic, 1), (ErrorCode::NONE, 1));
    let (from, to) = if other.join("t-0").exists() {
        (other, directory.data())
    } else {
        (directory.data(), other)
    };
    until(|| offsets(&from.join("t-0"), ".log"), |bases| *bases == [3]);
    alter_replica_log_dirs::alter(&mut client, 2, to.to_str().unwrap(), "t", 0);
    until(|| from.join("t-0").exists(), |exists| !exists);
    read_all(&mut client, &topic, 1..4);

    broker.kill();
    let broker = remote.broker(&directory, &[&log_dirs]);
    assert_eq!(earliest(&mut broker.client(), &topic), (1, 0));
    read_all(&mut broker.client(), &topic, 1..4);
}

#[test]
fn lost_leader_epochs_are_restored_from_the_remote_segments() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let topic = broker.topic_with("t", 1, &[TIERED, SMALL_SEGMENTS, NOTHING_LOCAL]);
    fill(&mut broker.client(), &topic, 4);
    await_local_start(&broker, &topic, 3);
    let checkpoint = broker.partition(&topic, 0).join("leader-epoch-checkpoint");
    broker.stop();
    fs::remove_file(checkpoint).unwrap();
    let broker = remote.broker(&directory, &[]);
    until(|| epochs(&broker, &topic), |text| text.contains("\n0 0\n"));
    read_all(&mut broker.client(), &topic, 0..4);
}

#[test]
fn outage_deletes_no_local_segment_and_leaves_no_orphan() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let settings = [
        TIERED,
        SMALL_SEGMENTS,
        NOTHING_LOCAL,
        ("retention.bytes", "100000"),
    ];
    let topic = broker.topic_with("t", 1, &settings);
    let bytes_max = |broker: &Broker| {
        let at = format!("127.0.0.1:{}", broker.metrics_port());
        let told = run_at(
            broker,
            &["topics", "retention", "--at", &at, "--json", "t"],
            b"",
        )
        .ok();
        let told: serde_json::Value = serde_json::from_str(&told).unwrap();
        told["partitions"][0]["bytes_max"].as_u64()
    };
    remote.set_available(false);
    fill(&mut broker.client(), &topic, 4);
    await_metric(&broker, "copy_errors_total", |errors| errors >= 3);
    await_metric(&broker, "failing_partitions", |count| count == 1);
    assert_eq!(metric(&broker, "millstream_remote_copy_lag_segments"), 3);
    assert_eq!(local(&broker, &topic), [0, 1, 2, 3]);
    assert_eq!(bytes_max(&broker), None, "the forecast has no bound");

    // The first upload turns out to have written an object.
    let metadata = directory.data().join("__remote_log_metadata-0");
    let metadata = fs::read(metadata.join("00000000000000000000.log")).unwrap();
    let topic_id = metadata
        .windows(16)
        .position(|bytes| bytes == topic.id.0)
        .unwrap();
    // After the topic id come the partition and empty tagged fields.
    let segment_id = &metadata[topic_id + 16 + 4 + 1..][..16];
    let segment_id = millstream::types::Uuid(segment_id.try_into().unwrap());
    broker.kill();
    remote.set_available(true);
    fs::create_dir_all(remote.partition(&topic)).unwrap();
    fs::write(
        remote
            .partition(&topic)
            .join(format!("{:020}-{segment_id}.log", 0)),
        "late",
    )
    .unwrap();
    let broker = remote.broker(&directory, &[]);
    await_local_start(&broker, &topic, 3);
    await_metric(&broker, "delete_requests_total", |count| count >= 3);
    await_metric(&broker, "delete_lag_segments", |count| count == 0);
    remote.await_segments(&topic, 0..3);
    assert_eq!(bytes_max(&broker), Some(401));
    read_all(&mut broker.client(), &topic, 0..4);
}

#[test]
fn open_transaction_holds_back_the_upload_of_its_segments() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let topic = broker.topic_with("t", 1, &[TIERED, SMALL_SEGMENTS, NOTHING_LOCAL]);
    let mut client = broker.client();
    fill(&mut client, &topic, 1);
    let mut transactor = Transactor::new(&broker, "open");
    assert_eq!(transactor.produce(12, &topic, 0), ErrorCode::NONE);
    fill(&mut client, &topic, 2);
    await_another_upload(&remote, &broker, "other");
    remote.await_segments(&topic, [0]);

    assert_eq!(transactor.end(5, false), ErrorCode::NONE);
    fill(&mut client, &topic, 1);
    await_local_start(&broker, &topic, 5);
    let request = FetchRequest {
        isolation_level: 1,
        ..crate::client::fetch_request(&topic, &[(0, 1)])
    };
    let fetched = until(
        || client.fetch_all(12, &request).remove(0),
        |it| !it.records.is_empty(),
    );
    assert_eq!(
        fetched.response.aborted_transactions.unwrap()[0].first_offset,
        1
    );
}

#[test]
fn older_segments_are_verified_and_completed_before_they_are_uploaded() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let topic = broker.topic_with("t", 1, &[SMALL_SEGMENTS]);
    let mut client = broker.client();
    client.append(&topic, 0, sequenced(7, 0, 0, 1));
    fill(&mut client, &topic, 5);
    let path = |base: i64, ending| {
        broker
            .partition(&topic, 0)
            .join(format!("{base:020}.{ending}"))
    };
    until(|| path(5, "snapshot").exists(), |exists| *exists);
    let snapshot = until(
        || fs::read(path(2, "snapshot")).unwrap_or_default(),
        |it| !it.is_empty(),
    );
    until(
        || fs::remove_file(path(1, "snapshot")).is_ok(),
        |is_done| *is_done,
    );
    fs::remove_file(path(2, "snapshot")).unwrap();
    fs::write(path(1, "timeindex"), [1; 12]).unwrap();
    let mut corrupt = fs::read(path(3, "log")).unwrap();
    corrupt[200] ^= 1;
    fs::write(path(3, "log"), corrupt).unwrap();

    set(&mut client, TOPIC, "t", TIERED.0, "true");
    until(
        || broker.said(),
        |said| said.contains("offsets 3 to 3 of t-0 are corrupt"),
    );
    remote.await_segments(&topic, 0..5);
    let objects = fs::read_dir(remote.partition(&topic))
        .unwrap()
        .flatten()
        .map(|it| it.path());
    let mut indexes: Vec<_> = objects
        .filter(|path| path.extension().is_some_and(|it| it == "indexes"))
        .collect();
    indexes.sort();
    let (uploaded, time_index) = (
        fs::read(&indexes[1]).unwrap(),
        fs::read(path(1, "timeindex")).unwrap(),
    );
    assert_ne!(time_index, [1; 12]);
    assert!(uploaded.starts_with(&[time_index, snapshot].concat()));

    assert_eq!(delete(&mut client, &topic, 4), (ErrorCode::NONE, 4));
    remote.await_segments(&topic, [4]);
}

#[test]
fn an_only_replica_uploads_what_is_intact_in_a_corrupt_segment() {
    // Bytes of the segment with the offsets 3 to 5, and the offsets that remain of it.
    let cases: [(&[u64], &[i64]); 5] = [
        (&[200], &[4, 5]),
        (&[200, 740 + 200], &[4]),
        (&[200, 370 + 200], &[5]),
        (&[200, 370 + 200, 740 + 200], &[]),
        // A base offset and a leader epoch, which no CRC covers.
        (&[7, 740 + 15], &[3, 4, 5]),
    ];
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let mut client = broker.client();
    let topics = (0..cases.len()).map(|case| {
        let name = format!("t{case}");
        let topic = broker.topic_with(&name, 1, &[(SMALL_SEGMENTS.0, "1200"), NOTHING_LOCAL]);
        fill(&mut client, &topic, 10);
        let path = broker.partition(&topic, 0).join("00000000000000000003.log");
        for position in cases[case].0 {
            flip(&path, *position, 2);
        }
        set(&mut client, TOPIC, &name, TIERED.0, "true");
        topic
    });
    let topics = Vec::from_iter(topics);
    for (topic, (flips, kept)) in topics.iter().zip(cases) {
        await_local_start(&broker, topic, 9);
        let mut offsets: Vec<i64> = Vec::new();
        while offsets.last() != Some(&9) {
            let next = offsets.last().map_or(0, |last| last + 1);
            let fetched = until(|| client.fetch(topic, 0, next), |it| !it.records.is_empty());
            offsets.extend(seen(fetched.records).iter().map(|it| it.offset));
        }
        let expected = [&[0, 1, 2][..], kept, &[6, 7, 8, 9][..]].concat();
        assert_eq!(offsets, expected, "{flips:?}");
    }
    assert!(broker.said().contains("gave up offsets 3 to 3 of t0-0"));
}

#[test]
fn readers_pass_the_first_local_segment_of_an_only_replica_that_was_lost_before_its_upload() {
    pass_lost_first_segment(|_, _| ());
}

#[test]
fn readers_pass_a_lost_segment_that_the_list_still_has_as_the_active_one() {
    pass_lost_first_segment(|path, older| fs::write(path, older).unwrap());
}

#[test]
fn readers_pass_a_lost_segment_of_a_log_without_a_list() {
    pass_lost_first_segment(|path, _| fs::remove_file(path).unwrap());
}

/// `change_list` gets the segment list's path, and an older content.
fn pass_lost_first_segment(change_list: fn(&Path, &[u8])) {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let topic = broker.topic_with("t", 1, &[TIERED, SMALL_SEGMENTS, NOTHING_LOCAL]);
    fill(&mut broker.client(), &topic, 3);
    await_local_start(&broker, &topic, 2);
    let hold = "remote.log.copy.disable";
    set(&mut broker.client(), TOPIC, "t", NOTHING_LOCAL.0, "-2");
    set(&mut broker.client(), TOPIC, "t", hold, "true");
    let log = broker.partition(&topic, 0);
    // The list is written before a segment's files go.
    until(
        || log.join("00000000000000000001.log").exists(),
        |exists| !exists,
    );
    let list = fs::read(log.join("millstream.segments")).unwrap();
    fill(&mut broker.client(), &topic, 3);
    broker.stop();
    fs::remove_file(log.join("00000000000000000002.log")).unwrap();
    change_list(&log.join("millstream.segments"), &list);

    let broker = remote.broker(&directory, &[]);
    let mut client = broker.client();
    set(&mut client, TOPIC, "t", hold, "false");
    set(&mut client, TOPIC, "t", NOTHING_LOCAL.0, NOTHING_LOCAL.1);
    await_local_start(&broker, &topic, 5);
    read_all(&mut client, &topic, 0..2);
    let next = until(|| client.fetch(&topic, 0, 2), |it| !it.records.is_empty());
    assert_eq!(seen(next.records)[0].offset, 3);
}

#[test]
fn a_corrupt_marker_holds_uploads_back() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let topic = broker.topic_with("t", 1, &[(SMALL_SEGMENTS.0, "800"), NOTHING_LOCAL]);
    let mut client = broker.client();
    let mut transactor = Transactor::new(&broker, "aborted");
    assert_eq!(transactor.produce(12, &topic, 0), ErrorCode::NONE);
    let path = broker.partition(&topic, 0).join("00000000000000000000.log");
    let marker = fs::metadata(&path).unwrap().len();
    assert_eq!(transactor.end(5, false), ErrorCode::NONE);
    until(|| fs::metadata(&path).unwrap().len(), |size| *size > marker);
    fill(&mut client, &topic, 4);
    flip(&path, marker + 70, 2);
    set(&mut client, TOPIC, "t", TIERED.0, "true");
    let remedy = format!("`truncate -s {marker} '{}'`", path.display());
    let said = until(|| broker.said(), |said| said.contains(&remedy));
    assert!(!said.contains("gave up"), "{said}");
    await_metric(&broker, "failing_partitions", |count| count == 1);
}

#[test]
fn shorter_retention_spares_remote_segments_for_a_check_interval() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &["log.retention.check.interval.ms=3600000"]);
    let topic = broker.topic_with("t", 1, &[TIERED, SMALL_SEGMENTS]);
    let mut client = broker.client();
    fill_at(&mut client, &topic, 3, now_ms() - 2 * HOUR);
    remote.await_segments(&topic, 0..2);

    set(&mut client, TOPIC, "t", "retention.ms", "3600000");
    // The leader applies retention before it uploads.
    fill(&mut client, &topic, 7);
    remote.await_segments(&topic, 0..9);
    assert_eq!(earliest(&mut client, &topic).0, 0);
}

#[test]
fn retention_and_delete_records_cover_both_tiers() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let topic = broker.topic_with("t", 1, &[TIERED, SMALL_SEGMENTS, NOTHING_LOCAL]);
    let mut client = broker.client();
    fill_at(&mut client, &topic, 2, now_ms() - 2 * HOUR);
    fill(&mut client, &topic, 8);
    await_local_start(&broker, &topic, 9);
    remote.await_segments(&topic, 0..9);

    set(&mut client, TOPIC, "t", "retention.ms", "3600000");
    remote.await_segments(&topic, 2..9);
    assert_eq!(earliest(&mut client, &topic).0, 2);
    assert_eq!(delete(&mut client, &topic, 3), (ErrorCode::NONE, 3));
    remote.await_segments(&topic, 3..9);
    // Four remote segments and the active one.
    set(
        &mut client,
        TOPIC,
        "t",
        "retention.bytes",
        &(5 * 370).to_string(),
    );
    remote.await_segments(&topic, 5..9);

    broker.kill();
    let broker = remote.broker(&directory, &[]);
    let mut client = broker.client();
    assert_eq!(earliest(&mut client, &topic).0, 5);
    assert_eq!(
        client.fetch(&topic, 0, 4).response.error_code,
        ErrorCode::OFFSET_OUT_OF_RANGE
    );
    read_all(&mut client, &topic, 5..10);
}

#[test]
fn copy_lag_delays_uploads_by_time_or_size() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let topic = broker.topic_with(
        "t",
        1,
        &[TIERED, SMALL_SEGMENTS, ("remote.copy.lag.ms", "3600000")],
    );
    let mut client = broker.client();
    client.append(&topic, 0, batch_at(Codec::None, &[now_ms() - 2 * HOUR]));
    fill(&mut client, &topic, 4);
    await_another_upload(&remote, &broker, "first");
    remote.await_segments(&topic, [0]);
    set(
        &mut client,
        TOPIC,
        "t",
        "remote.copy.lag.bytes",
        &(2 * 370).to_string(),
    );
    await_another_upload(&remote, &broker, "second");
    remote.await_segments(&topic, 0..3);
}

#[test]
fn copy_quota_delays_uploads() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[&format!("{QUOTA}=1")]);
    let topic = broker.topic_with("t", 1, &[TIERED, SMALL_SEGMENTS, NOTHING_LOCAL]);
    let mut client = broker.client();
    fill(&mut client, &topic, 4);
    await_local_start(&broker, &topic, 1);
    await_metric(&broker, "copy_lag_segments", |count| count == 2);
    assert_eq!(remote.segments(&topic), [0]);
    set(&mut client, BROKER, "", QUOTA, "1000000");
    remote.await_segments(&topic, 0..3);
}

#[test]
fn partitions_take_turns_under_the_copy_quota() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let settings = [&remote.settings[..], &["num.shards=1"]].concat();
    let broker = Broker::start(&directory, &settings);
    let mut client = broker.client();
    let topics = ["a", "b", "c"].map(|name| {
        // Only synced segments wait for a turn, so each append waits for its sync.
        let topic = broker.topic_with(name, 1, &[TIERED, SMALL_SEGMENTS, ("flush.messages", "1")]);
        fill(&mut client, &topic, 2);
        remote.await_segments(&topic, [0]);
        topic
    });
    set(&mut client, BROKER, "", QUOTA, "1");
    for topic in &topics {
        fill(&mut client, topic, 8);
    }
    let counts = || topics.each_ref().map(|topic| remote.segments(topic).len());
    // Each change of the rate admits one upload, and all of them together less than one partition's backlog.
    for rate in 2..8 {
        let before: usize = counts().iter().sum();
        set(&mut client, BROKER, "", QUOTA, &rate.to_string());
        until(counts, |counts| counts.iter().sum::<usize>() > before);
    }
    until(counts, |counts| counts.iter().all(|count| *count > 1));
}

#[test]
fn disabled_copying_keeps_the_remote_tier_and_disabled_tiering_deletes_it() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let topic = broker.topic_with("t", 1, &[TIERED, SMALL_SEGMENTS, NOTHING_LOCAL]);
    let mut client = broker.client();
    let mut change = |changes: &[(&str, &str)]| {
        let changes: Vec<_> = changes
            .iter()
            .map(|(name, value)| (*name, SET, Some(*value)))
            .collect();
        assert_eq!(
            alter(&mut client, 1, TOPIC, "t", &changes),
            (ErrorCode::NONE, None)
        );
    };
    fill(&mut broker.client(), &topic, 3);
    await_local_start(&broker, &topic, 2);

    change(&[
        ("remote.log.copy.disable", "true"),
        ("local.retention.bytes", "-2"),
    ]);
    fill(&mut broker.client(), &topic, 2);
    await_another_upload(&remote, &broker, "other");
    assert_eq!(
        (remote.segments(&topic), local(&broker, &topic)),
        (vec![0, 1], vec![2, 3, 4])
    );
    read_all(&mut broker.client(), &topic, 0..5);
    change(&[("remote.log.copy.disable", "false")]);
    remote.await_segments(&topic, 0..4);
    // The last upload would be abandoned until it is recorded. Two segments are the other topic's.
    await_metric(&broker, "log_segments", |count| count == 6);

    change(&[
        (TIERED.0, "false"),
        ("remote.log.delete.on.disable", "true"),
    ]);
    // Replicas may rely on the copies of local records as soon as tiering is enabled again.
    remote.await_segments(&topic, 2..4);
    assert_eq!(earliest(&mut broker.client(), &topic).0, 2);
    let uploads = metric(&broker, "millstream_remote_copy_requests_total");
    change(&[TIERED, NOTHING_LOCAL]);
    await_local_start(&broker, &topic, 4);
    read_all(&mut broker.client(), &topic, 2..5);
    assert_eq!(
        metric(&broker, "millstream_remote_copy_requests_total"),
        uploads
    );
    broker.kill();
    let broker = remote.broker(&directory, &[]);
    until(
        || earliest(&mut broker.client(), &topic).0,
        |start| *start == 2,
    );
}

#[test]
fn objects_of_a_deleted_topic_go_after_an_outage_and_a_restart() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let [deleted, kept] = ["deleted", "kept"].map(|name| {
        let topic = broker.topic_with(name, 1, &[TIERED, SMALL_SEGMENTS]);
        fill(&mut broker.client(), &topic, 3);
        remote.await_segments(&topic, 0..2);
        topic
    });
    await_metric(&broker, "log_segments", |count| count == 4);
    remote.set_available(false);
    run_at(&broker, &["topics", "delete", "deleted"], b"").ok();
    await_metric(&broker, "delete_errors_total", |errors| errors > 0);
    broker.kill();
    remote.set_available(true);
    assert_eq!(remote.segments(&deleted), [0, 1]);

    let marker = directory
        .data()
        .join(format!("{}-0.remote-delete", deleted.id));
    assert!(marker.exists());
    let _broker = remote.broker(&directory, &[]);
    until(|| marker.exists(), |exists| !exists);
    remote.await_segments(&deleted, []);
    assert_eq!(remote.segments(&kept), [0, 1]);
}

#[test]
fn deletion_marker_of_an_existing_topic_is_removed_and_its_objects_stay() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let topic = broker.topic_with("t", 1, &[TIERED, SMALL_SEGMENTS, NOTHING_LOCAL]);
    fill(&mut broker.client(), &topic, 3);
    await_local_start(&broker, &topic, 2);
    broker.stop();

    // As if a recovery of the metadata had undone the topic's deletion.
    let marker = directory
        .data()
        .join(format!("{}-0.remote-delete", topic.id));
    fs::write(&marker, "t").unwrap();
    let _broker = remote.broker(&directory, &[]);
    until(|| marker.exists(), |exists| !exists);
    assert_eq!(remote.segments(&topic), [0, 1]);
}

#[test]
fn followers_delete_what_is_copied_and_a_new_leader_continues_the_copy() {
    let remote = Remote::new();
    let mut three = Three::start(&remote.settings);
    let topic = tiered_topic_on(&three, &[2, 3, 1]);
    fill(&mut three.client(2), &topic, 4);
    for id in 1..=3 {
        await_local_start(three.broker(id), &topic, 3);
    }

    three.take(2).kill();
    three.wait_for_leader(&topic, 3);
    fill(&mut three.client(3), &topic, 3);
    await_local_start(three.broker(1), &topic, 6);
    remote.await_segments(&topic, 0..6);
    assert!(epochs(three.broker(1), &topic).contains("\n0 0\n"));
    read_all(&mut three.client(3), &topic, 0..7);

    assert_eq!(delete(&mut three.client(3), &topic, 2).0, ErrorCode::NONE);
    remote.await_segments(&topic, 2..6);

    // Its log ends in the remote tier, so it is discarded, and nothing is lost with it.
    three.start_broker(2);
    await_local_start(three.broker(2), &topic, 6);
    assert!(!three.broker(2).said().contains("quarantined"));

    three.delete_topic("t");
    remote.await_segments(&topic, []);
}

#[test]
fn objects_of_a_topic_go_when_it_is_deleted_while_its_replicas_are_down() {
    let remote = Remote::new();
    let mut three = Three::start(&remote.settings);
    let topic = tiered_topic_on(&three, &[2]);
    fill(&mut three.client(2), &topic, 3);
    remote.await_segments(&topic, 0..2);
    three.take(2).kill();
    three.delete_topic("t");
    remote.await_segments(&topic, []);
}

#[test]
fn balancer_counts_only_local_bytes() {
    let remote = Remote::new();
    let three = Three::start(&remote.settings);
    three.topic_on(METADATA_TOPIC, &[1]);
    let topic = tiered_topic_on(&three, &[2]);
    fill(&mut three.client(2), &topic, 4);
    await_local_start(three.broker(2), &topic, 3);
    let bytes = || {
        let shown = three.run("cluster balance --json", "").ok();
        let status: BalancerStatus = serde_json::from_str(&shown).unwrap();
        let broker = status.brokers.iter().find(|it| it.id == 2);
        broker.map(|it| it.before.bytes)
    };
    until(bytes, |bytes| *bytes == Some(370));
}

#[test]
fn metadata_topic_is_reached_with_the_inter_broker_login_and_its_rights() {
    let remote = Remote::new();
    let authorizer = [AUTHORIZER[0], "super.users=User:ANONYMOUS"];
    let mut three = Three::start(&[&remote.settings[..], &authorizer].concat());
    let login = format!(
        "listener.name.internal.plain.sasl.jaas.config={PLAIN_MODULE} username='broker' password='{PASSWORD}' \
         user_broker='{PASSWORD}';"
    );
    for id in [2, 3] {
        let listeners = format!(
            "listeners=PLAINTEXT://127.0.0.1:0,INTERNAL://127.0.0.1:{}",
            free_port()
        );
        let settings = [
            &listeners,
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,INTERNAL:SASL_PLAINTEXT",
            "inter.broker.listener.name=INTERNAL",
            "sasl.enabled.mechanisms=PLAIN",
            "sasl.mechanism.inter.broker.protocol=PLAIN",
            &login,
        ];
        three.take(id).stop();
        three.start_broker_with(id, &settings);
    }
    let allow = |resource: ResourceType, name: &str, operation| {
        let acl = AclCreation {
            resource_type: resource.code(),
            principal: "User:broker".into(),
            ..topic_acl(name, operation, Acl::ALLOW)
        };
        assert_eq!(create(&mut three.client(1), 3, &[acl]), [ErrorCode::NONE]);
    };
    allow(
        ResourceType::Cluster,
        CLUSTER_NAME,
        Operation::ClusterAction,
    );
    three.topic_on(METADATA_TOPIC, &[3]);
    let topic = tiered_topic_on(&three, &[2]);
    fill(&mut three.client(2), &topic, 3);
    until(
        || three.broker(2).said(),
        |said| said.contains("__remote_log_metadata, retrying: TOPIC_AUTHORIZATION_FAILED"),
    );
    assert!(remote.segments(&topic).is_empty());

    allow(ResourceType::Topic, METADATA_TOPIC, Operation::Read);
    allow(ResourceType::Topic, METADATA_TOPIC, Operation::Write);
    await_local_start(three.broker(2), &topic, 2);
    read_all(&mut three.client(2), &topic, 0..3);
}
