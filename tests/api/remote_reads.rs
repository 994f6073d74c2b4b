//! Fetch and ListOffsets below the local log start, with a directory as the store.

use crate::broker::{Broker, Directory, Topic};
use crate::client::{Client, FETCH, Fetched, fetch_request, fetched};
use crate::delete_records::delete;
use crate::disks::flip;
use crate::list_offsets;
use crate::members::until;
use crate::metrics::metric;
use crate::records::{batch, builder, now_ms, seen, values};
use crate::settings::{BROKER, TOPIC, set};
use crate::write_txn_markers::{UNVERIFIED, aborted, marker, open_transaction, write};
use millstream::types::Timestamp;
use millstream::wire::*;
use std::fs;
use std::ops::Range;
use std::path::PathBuf;
use std::process::Command;

/// Records of one segment, each in a batch of its own. With a cache of 1 MiB that is four chunks.
pub const SEGMENT: i64 = 25;
const VALUE_BYTES: usize = 10_000;
pub const TIERED: [(&str, &str); 3] = [
    ("remote.storage.enable", "true"),
    ("internal.segment.bytes", "256000"),
    ("local.retention.bytes", "1"),
];
const LONG_WAIT_MS: i32 = 600_000;

/// The settings of a broker that tiers to that directory without delay.
pub fn settings(store: &Directory) -> Vec<&'static str> {
    fs::create_dir_all(store.data()).unwrap();
    vec![
        "remote.log.storage.system.enable=true",
        "rsm.config.storage.backend.class=io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage",
        format!("rsm.config.storage.root={}", store.data().display()).leak(),
        "rlmm.config.remote.log.metadata.topic.num.partitions=1",
        "rlmm.config.remote.log.metadata.topic.replication.factor=1",
        "rlmm.config.remote.log.metadata.topic.min.isr=1",
        "remote.log.manager.task.interval.ms=20",
        "log.retention.check.interval.ms=20",
        "log.initial.task.delay.ms=0",
        "millstream.remote.cache.bytes=1048576",
        UNVERIFIED,
    ]
}

pub fn value(offset: i64) -> String {
    format!("{offset:>VALUE_BYTES$}")
}

/// Appends the records with these offsets to partition 0, each stamped `time(offset)`.
fn fill_at(client: &mut Client, topic: &Topic, offsets: Range<i64>, time: impl Fn(i64) -> i64) {
    for offset in offsets {
        let mut batch = builder();
        let value = value(offset);
        batch.push(Timestamp(time(offset)), None, Some(value.as_bytes()), &[]);
        assert_eq!(client.append(topic, 0, batch.finish()), offset);
    }
}

pub fn fill(client: &mut Client, topic: &Topic, offsets: Range<i64>) {
    fill_at(client, topic, offsets, |_| now_ms());
}

pub fn list_within(
    client: &mut Client,
    topic: &Topic,
    timestamp: i64,
    (replica_id, timeout_ms): (i32, i32),
) -> ListOffsetsPartitionResponse {
    let request = ListOffsetsRequest {
        replica_id,
        timeout_ms,
        ..list_offsets::request(topic, &[(0, timestamp)])
    };
    let mut response: ListOffsetsResponse = client.call(11, &request);
    response.topics[0].partitions.remove(0)
}

/// What this replica answers, whether it leads or not.
pub fn list(client: &mut Client, topic: &Topic, timestamp: i64) -> ListOffsetsPartitionResponse {
    list_within(client, topic, timestamp, (-2, 0))
}

pub fn wait_for_local_start(client: &mut Client, topic: &Topic, offset: i64) {
    until(|| list(client, topic, -4).offset, |start| *start >= offset);
}

fn waiting(request: FetchRequest<'static>) -> FetchRequest<'static> {
    FetchRequest {
        max_wait_ms: LONG_WAIT_MS,
        ..request
    }
}

/// The first answer that has records or an error.
fn read(client: &mut Client, topic: &Topic, offset: i64) -> Fetched {
    let request = waiting(fetch_request(topic, &[(0, offset)]));
    client.fetch_all(FETCH, &request).remove(0)
}

/// Reads the records of `fill` from that offset to `end` or to an error, and returns where it has stopped and why.
pub fn consume(
    client: &mut Client,
    topic: &Topic,
    Range { mut start, end }: Range<i64>,
) -> (i64, ErrorCode) {
    while start < end {
        let fetched = read(client, topic, start);
        if fetched.response.error_code != ErrorCode::NONE {
            return (start, fetched.response.error_code);
        }
        for record in seen(fetched.records) {
            assert!(
                (record.offset, record.value) == (start, value(start)),
                "offset {start}"
            );
            start += 1;
        }
    }
    (end, ErrorCode::NONE)
}

/// A broker whose topic has four remote segments and one local record.
struct Tiered {
    broker: Broker,
    client: Client,
    topic: Topic,
    store: Directory,
    directory: Directory,
}

const END: i64 = 4 * SEGMENT + 1;
const ALL: (i64, ErrorCode) = (END, ErrorCode::NONE);

impl Tiered {
    fn empty(further: &[&str]) -> Tiered {
        let (store, directory) = (Directory::new(), Directory::new());
        let broker = Tiered::start(&directory, &store, further);
        Tiered {
            client: broker.client(),
            topic: broker.topic_with("t", 2, &TIERED),
            broker,
            store,
            directory,
        }
    }

    fn start(directory: &Directory, store: &Directory, further: &[&str]) -> Broker {
        let metrics = format!(
            "millstream.metrics.listener=127.0.0.1:{}",
            crate::broker::free_port()
        );
        let own = [&metrics, "num.shards=1"];
        Broker::start(directory, &[&settings(store)[..], &own, further].concat())
    }

    fn new(further: &[&str]) -> Tiered {
        let mut tiered = Tiered::empty(further);
        fill(&mut tiered.client, &tiered.topic, 0..END);
        wait_for_local_start(&mut tiered.client, &tiered.topic, END - 1);
        tiered
    }

    /// The object with that extension of the segment at `base`.
    fn object(&self, base: i64, extension: &str) -> PathBuf {
        let folder = self.store.data().join(format!("t-{}/0", self.topic.id));
        let mut paths = fs::read_dir(folder)
            .unwrap()
            .map(|entry| entry.unwrap().path());
        let is_it = |path: &PathBuf| {
            let name = path.file_name().unwrap().to_string_lossy();
            name.starts_with(&format!("{base:020}-")) && name.ends_with(extension)
        };
        paths.find(is_it).expect("the object")
    }

    fn consume(&mut self, offsets: Range<i64>) -> (i64, ErrorCode) {
        consume(&mut self.client, &self.topic, offsets)
    }
}

/// Makes reads of an object hang, until it is dropped.
struct Hanging(PathBuf, Vec<u8>);

impl Hanging {
    fn new(path: PathBuf) -> Hanging {
        let content = fs::read(&path).unwrap();
        fs::remove_file(&path).unwrap();
        assert!(
            Command::new("mkfifo")
                .arg(&path)
                .status()
                .unwrap()
                .success()
        );
        Hanging(path, content)
    }
}

impl Drop for Hanging {
    fn drop(&mut self) {
        let pipe = fs::File::options().read(true).write(true).open(&self.0);
        let restored = self.0.with_extension("restored");
        fs::write(&restored, &self.1).unwrap();
        fs::rename(restored, &self.0).unwrap();
        drop(pipe);
    }
}

pub fn batch_bytes() -> u64 {
    batch(&[&value(0)]).len() as u64
}

#[test]
fn every_remote_offset_is_served_from_a_bounded_cache_also_after_a_restart() {
    let mut tiered = Tiered::empty(&[]);
    let end = 12 * SEGMENT + 1;
    fill(&mut tiered.client, &tiered.topic, 0..end);
    wait_for_local_start(&mut tiered.client, &tiered.topic, end - 1);
    assert_eq!(tiered.consume(0..end), (end, ErrorCode::NONE));
    assert!((1..=1 << 20).contains(&metric(&tiered.broker, "millstream_remote_cache_bytes")));
    // Of 48 chunks, read-ahead has asked for most before the reader.
    assert!(metric(&tiered.broker, "millstream_remote_cache_misses_total") < 24);
    for offset in (0..3 * SEGMENT).rev() {
        let mut request = fetch_request(&tiered.topic, &[(0, offset)]);
        request.topics[0].partitions[0].partition_max_bytes = 1;
        let fetched = tiered.client.fetch_all(FETCH, &waiting(request)).remove(0);
        assert!(values(fetched.records) == [value(offset)], "{offset}");
        let FetchPartitionResponse {
            log_start_offset,
            high_watermark,
            ..
        } = fetched.response;
        assert_eq!((log_start_offset, high_watermark), (0, end));
    }
    let names = fs::read_dir(tiered.directory.data()).unwrap();
    let mut names = names.map(|entry| entry.unwrap().file_name());
    assert!(!names.any(|name| name.to_string_lossy().starts_with("remote-cache")));

    tiered.broker.kill();
    let broker = Tiered::start(&tiered.directory, &tiered.store, &[]);
    let mut client = broker.client();
    until(
        || consume(&mut client, &tiered.topic, 0..end).1,
        |error| {
            assert_ne!(*error, ErrorCode::OFFSET_OUT_OF_RANGE);
            *error == ErrorCode::NONE
        },
    );
    assert_eq!(
        delete(&mut client, &tiered.topic, 30),
        (ErrorCode::NONE, 30)
    );
    assert_eq!(
        consume(&mut client, &tiered.topic, 29..end),
        (29, ErrorCode::OFFSET_OUT_OF_RANGE)
    );
    assert_eq!(
        consume(&mut client, &tiered.topic, 30..end),
        (end, ErrorCode::NONE)
    );
}

#[test]
fn readers_of_one_range_share_a_download() {
    let tiered = Tiered::new(&[]);
    let mut clients = [(); 8].map(|()| tiered.broker.client());
    let request = waiting(fetch_request(&tiered.topic, &[(0, 0)]));
    tiered.broker.pause();
    clients
        .iter_mut()
        .for_each(|client| client.send(FETCH, &request));
    tiered.broker.resume();
    for client in &mut clients {
        let (response, frame) = client.receive::<FetchResponse>(FETCH);
        assert!(values(fetched(response, frame)[0].records)[0] == value(0));
    }
    assert_eq!(
        metric(&tiered.broker, "millstream_remote_cache_misses_total"),
        1
    );
    assert_eq!(
        metric(&tiered.broker, "millstream_remote_cache_hits_total"),
        8
    );
}

#[test]
fn a_fetch_session_is_woken_by_each_download() {
    let mut tiered = Tiered::new(&[]);
    let (mut session_id, mut session_epoch, mut next) = (0, 0, 0);
    while next < END {
        let partitions = [(0, next), (1, 0)];
        let named = &partitions[..if session_epoch == 0 { 2 } else { 1 }];
        let request = FetchRequest {
            session_id,
            session_epoch,
            ..waiting(fetch_request(&tiered.topic, named))
        };
        tiered.client.send(FETCH, &request);
        let (response, frame) = tiered.client.receive::<FetchResponse>(FETCH);
        (session_id, session_epoch) = (response.session_id, session_epoch + 1);
        assert_ne!(session_id, 0);
        let records = seen(fetched(response, frame)[0].records);
        assert_eq!(records[0].offset, next);
        next += records.len() as i64;
    }
}

#[test]
fn a_hanging_store_delays_only_what_needs_it() {
    let mut tiered = Tiered::new(&[]);
    let (mut client, topic) = (tiered.broker.client(), tiered.topic.clone());
    client.append(&topic, 1, batch(&["local"]));
    let hanging = Hanging::new(tiered.object(0, ".rsm-manifest"));
    let request = FetchRequest {
        min_bytes: 1 << 20,
        ..waiting(fetch_request(&topic, &[(0, 0), (1, 0)]))
    };
    let both = client.fetch_all(FETCH, &request);
    assert_eq!(
        (both[0].response.error_code, both[0].records.len()),
        (ErrorCode::NONE, 0)
    );
    assert_eq!(values(both[1].records), ["local"]);
    assert_eq!(tiered.consume(SEGMENT..END), ALL);
    assert_eq!(
        list(&mut client, &topic, now_ms() + 1000).error_code,
        ErrorCode::NONE
    );
    let late = list_within(&mut client, &topic, 0, (-1, 50));
    assert_eq!(late.error_code, ErrorCode::REQUEST_TIMED_OUT);
    set(
        &mut client,
        BROKER,
        "",
        "remote.list.offsets.request.timeout.ms",
        "50",
    );
    assert_eq!(
        list(&mut client, &topic, 0).error_code,
        ErrorCode::REQUEST_TIMED_OUT
    );
    drop(hanging);
    until(|| tiered.consume(0..END), |result| *result == ALL);
}

#[test]
fn remote_fetch_max_wait_ms_extends_a_shorter_wait() {
    let mut tiered = Tiered::new(&["remote.fetch.max.wait.ms=1"]);
    let _hanging = Hanging::new(tiered.object(0, ".rsm-manifest"));
    let (client, topic) = (&mut tiered.client, &tiered.topic);
    assert!(client.fetch(topic, 0, 0).records.is_empty());
    set(client, BROKER, "", "remote.fetch.max.wait.ms", "600000");
    for offset in [SEGMENT, 2 * SEGMENT, 3 * SEGMENT] {
        assert_eq!(
            seen(client.fetch(topic, 0, offset).records)[0].offset,
            offset
        );
    }
}

#[test]
fn an_outage_is_retriable() {
    let mut tiered = Tiered::new(&[]);
    let away = tiered.store.path().join("away");
    fs::rename(tiered.store.data(), &away).unwrap();
    assert_eq!(tiered.consume(0..END), (0, ErrorCode::KAFKA_STORAGE_ERROR));
    let listed = list(&mut tiered.client, &tiered.topic, 0);
    assert_eq!(listed.error_code, ErrorCode::KAFKA_STORAGE_ERROR);
    assert!(metric(&tiered.broker, "millstream_remote_fetch_errors_total") >= 2);
    until(
        || tiered.broker.said(),
        |log| log.contains("failed to read remote segment"),
    );
    fs::rename(away, tiered.store.data()).unwrap();
    until(|| tiered.consume(0..END), |result| *result == ALL);
}

#[test]
fn damaged_objects_give_errors_and_no_wrong_record() {
    let mut tiered = Tiered::new(&[]);
    let size = batch_bytes();
    // A record; a base offset, which no CRC covers; the end of an object; a manifest.
    flip(&tiered.object(0, ".log"), 3 * size + 500, 2);
    flip(&tiered.object(SEGMENT, ".log"), 3 * size + 7, 2);
    let log = fs::File::options()
        .write(true)
        .open(tiered.object(2 * SEGMENT, ".log"));
    log.unwrap().set_len(20 * size + 100).unwrap();
    fs::write(tiered.object(3 * SEGMENT, ".rsm-manifest"), "{\"version\":").unwrap();
    for (segment, intact) in [(0, 3..=3), (1, 2..=3), (2, 1..=20), (3, 0..=0)] {
        let base = segment * SEGMENT;
        let (stopped, error) = tiered.consume(base..END);
        assert_eq!(error, ErrorCode::CORRUPT_MESSAGE, "segment {segment}");
        assert!(intact.contains(&(stopped - base)), "{stopped}");
        let name = format!("of t-0, offsets {base} to {}: ", base + SEGMENT - 1);
        until(|| tiered.broker.said(), |log| log.contains(&name));
    }
    assert!(tiered.broker.said().contains("a batch fails its CRC"));
    assert_eq!(tiered.consume(15..SEGMENT), (SEGMENT, ErrorCode::NONE));
}

#[test]
fn a_cache_that_cannot_be_written_gives_a_retriable_error() {
    let mut tiered = Tiered::new(&[]);
    let obstacle = tiered.directory.data().join("remote-cache-0-0.tmp");
    fs::create_dir(&obstacle).unwrap();
    assert_eq!(tiered.consume(0..END), (0, ErrorCode::KAFKA_STORAGE_ERROR));
    fs::remove_dir(obstacle).unwrap();
    until(|| tiered.consume(0..END), |result| *result == ALL);
}

#[test]
fn aborts_are_found_in_later_remote_and_local_segments() {
    let mut tiered = Tiered::empty(&[]);
    let (client, topic) = (&mut tiered.client, &tiered.topic);
    // Producer 1 aborts at once, 2 two segments later, 3 in the local log, and 4 commits there.
    for producer in 1..=4 {
        open_transaction(client, topic, (producer, 0));
    }
    write(client, &marker(topic, (1, 0), false));
    fill(client, topic, 5..60);
    write(client, &marker(topic, (2, 0), false));
    fill(client, topic, 61..110);
    write(client, &marker(topic, (3, 0), false));
    write(client, &marker(topic, (4, 0), true));
    wait_for_local_start(client, topic, 100);
    assert!(list(client, topic, -4).offset <= 110);
    let mut aborted_from = |offset| {
        let request = FetchRequest {
            isolation_level: 1,
            ..waiting(fetch_request(topic, &[(0, offset)]))
        };
        aborted(&client.fetch_all(FETCH, &request)[0])
    };
    assert_eq!(aborted_from(0), [(1, 0), (2, 1), (3, 2)]);
    assert_eq!(aborted_from(40), [(2, 1), (3, 2)]);
    assert_eq!(aborted_from(61), [(3, 2)]);
}

#[test]
fn list_offsets_covers_both_tiers() {
    let mut tiered = Tiered::empty(&[]);
    let (client, topic) = (&mut tiered.client, &tiered.topic);
    let named = |client: &mut Client| {
        [-2, -4, -5, -6].map(|name| {
            let listed = list(client, topic, name);
            (listed.offset, listed.leader_epoch)
        })
    };
    assert_eq!(named(client).map(|(offset, _)| offset), [0, 0, -1, 0]);
    // The largest timestamp is remote, in the second segment.
    let start = now_ms() - 100_000;
    let time = |offset| match offset {
        40 => start + 5000,
        80 => start + 4000,
        _ => start + 10 * offset,
    };
    fill_at(client, topic, 0..END, time);
    wait_for_local_start(client, topic, END - 1);
    assert_eq!(
        named(client),
        [(0, 0), (END - 1, 0), (END - 2, 0), (END - 1, 0)]
    );
    let found = |client: &mut Client, timestamp| {
        let listed = list(client, topic, timestamp);
        assert_eq!(listed.error_code, ErrorCode::NONE);
        (listed.offset, listed.timestamp, listed.leader_epoch)
    };
    for (timestamp, offset) in [
        (0, 0),
        (time(17) - 5, 17),
        (time(SEGMENT), SEGMENT),
        (time(70), 40),
        (-3, 40),
    ] {
        assert_eq!(found(client, timestamp), (offset, time(offset), 0));
    }
    assert_eq!(found(client, start + 5001), (-1, -1, -1));
    assert_eq!(delete(client, topic, 45), (ErrorCode::NONE, 45));
    for (timestamp, offset) in [(0, 45), (time(70), 70), (time(END - 1), 80), (-3, 80)] {
        assert_eq!(found(client, timestamp), (offset, time(offset), 0));
    }
    fill_at(client, topic, END..END + 1, |_| start + 6000);
    for timestamp in [start + 4001, -3] {
        assert_eq!(found(client, timestamp), (END, start + 6000, 0));
    }
    // The same with an empty local log.
    set(client, TOPIC, "t", "local.retention.ms", "1");
    wait_for_local_start(client, topic, END + 1);
    for timestamp in [start + 4001, -3] {
        assert_eq!(found(client, timestamp), (END, start + 6000, 0));
    }
}

#[test]
fn remote_fetch_quota_holds_downloads_back_until_it_is_raised() {
    const QUOTA: &str = "remote.log.manager.fetch.max.bytes.per.second";
    let mut tiered = Tiered::new(&[&format!("{QUOTA}=1"), "remote.fetch.max.wait.ms=100"]);
    assert_eq!(tiered.consume(0..1), (1, ErrorCode::NONE));
    let held = tiered.client.fetch(&tiered.topic, 0, SEGMENT);
    assert_eq!(
        (held.response.error_code, held.records.len()),
        (ErrorCode::NONE, 0)
    );
    set(&mut tiered.client, BROKER, "", QUOTA, "1000000000");
    assert_eq!(tiered.consume(0..END), ALL);
}

#[test]
fn remote_index_cache_drops_indexes_beyond_its_size() {
    let mut tiered = Tiered::new(&[]);
    // Without a chunk, nothing keeps the segment's index.
    fs::remove_file(tiered.object(0, ".log")).unwrap();
    assert_eq!(tiered.consume(0..1), (0, ErrorCode::KAFKA_STORAGE_ERROR));
    assert_eq!(
        metric(&tiered.broker, "millstream_remote_index_cache_segments"),
        1
    );
    set(
        &mut tiered.client,
        BROKER,
        "",
        "remote.log.index.file.cache.total.size.bytes",
        "1",
    );
    until(
        || metric(&tiered.broker, "millstream_remote_index_cache_segments"),
        |count| *count == 0,
    );
}

#[test]
fn the_scrubber_repairs_the_only_replica_from_the_store() {
    let mut tiered = Tiered::empty(&["millstream.scrub.interval.ms=100"]);
    set(
        &mut tiered.client,
        TOPIC,
        "t",
        "local.retention.bytes",
        "-2",
    );
    fill(&mut tiered.client, &tiered.topic, 0..SEGMENT + 1);
    until(
        || list(&mut tiered.client, &tiered.topic, -5).offset,
        |last| *last == SEGMENT - 1,
    );
    let path = tiered
        .broker
        .partition(&tiered.topic, 0)
        .join("00000000000000000000.log");
    let intact = fs::read(&path).unwrap();
    flip(&path, 7 * batch_bytes() + 500, 2);
    until(
        || tiered.broker.said(),
        |log| log.contains("repaired offsets 7 to 7 of t-0 from tiered storage"),
    );
    assert!(fs::read(&path).unwrap() == intact);
}
