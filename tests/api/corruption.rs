//! Bytes of closed segments change on disk.

mod abort_checksums;
mod dead_replica;
mod full_disk;
mod lost_logs;
mod moved_replica;
mod other_broker;
mod salvage;
mod segment_list;
mod transactions;
mod unsealed;

use crate::broker::{Broker, Directory, Topic};
use crate::changed_disks::wait_for_isr;
use crate::client::{FETCH, Fetched, fetch_request};
use crate::command_line::run_at;
use crate::disks::flip;
use crate::findings::{apply, await_cleared, await_finding};
use crate::members::until;
use crate::records::{batch, builder, large, now_ms};
use crate::three::{Three, partition, reassign};
use crate::write_txn_markers::{aborted, marker, open_transaction, read_committed, write};
use millstream::batch::{Header, scan};
use millstream::types::{ProducerEpoch, ProducerId, Timestamp};
use millstream::wire::{ErrorCode, FetchRequest};
use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};

const SEGMENT_BYTES: &str = "log.segment.bytes=1048576";
const UNVERIFIED: &str = "transaction.partition.verification.enable=false";
const SCRUBBING: &str = "millstream.scrub.interval.ms=100";
const BATCHES: usize = 150;

/// Closes the first segment, and returns the size of each batch.
fn fill(broker: &Broker, topic: &Topic) -> u64 {
    let (mut client, value) = (broker.client(), "x".repeat(10_000));
    for _ in 0..BATCHES {
        client.append(topic, 0, batch(&[&value]));
    }
    batch(&[&value]).len() as u64
}

fn first_segment(broker: &Broker, topic: &Topic) -> PathBuf {
    broker.partition(topic, 0).join("00000000000000000000.log")
}

/// Appends "a", "b" and "c", each in its own batch.
fn append_abc(broker: &Broker, topic: &Topic) {
    for value in ["a", "b", "c"] {
        broker.client().append(topic, 0, batch(&[value]));
    }
}

/// Waits until the file has content, and returns it.
fn await_written(path: &Path) -> Vec<u8> {
    until(|| fs::read(path).unwrap_or_default(), |it| !it.is_empty())
}

/// The fetch with which another broker repairs its replica.
fn repair_request(topic: &Topic, offset: i64) -> FetchRequest<'static> {
    let mut request = fetch_request(topic, &[(0, offset)]);
    request.replica_state.replica_id = -2;
    request.replica_state.replica_epoch = 0;
    request
}

/// The number of records that a consumer of topic `t` gets.
fn consumed(three: &Three) -> usize {
    let records = three.run("consume t --from 0 --exit", "").ok();
    records.lines().count()
}

#[test]
fn the_scrubber_repairs_each_replica_from_another_and_quarantines_the_bytes() {
    let three = Three::start(&[SEGMENT_BYTES, SCRUBBING]);
    let topic = three.topic_on("t", &[2, 3]);
    let size = fill(three.broker(2), &topic);
    let intact = three.log(2, &topic);
    until(|| three.log(3, &topic) == intact, |is_equal| *is_equal);
    // A record and a length on the leader, a base offset and an epoch on the follower.
    for (id, position) in [
        (2, 3 * size + 500),
        (2, 9 * size + 10),
        (3, 20 * size + 7),
        (3, 30 * size + 14),
    ] {
        flip(&first_segment(three.broker(id), &topic), position, 2);
    }
    for (id, range) in [
        (2, "offsets 3 to 3 of t-0 from broker 3"),
        (3, "offsets 30 to 30 of t-0 from broker 2"),
    ] {
        until(|| three.log(id, &topic) == intact, |is_equal| *is_equal);
        until(
            || three.broker(id).said(),
            |log| log.contains(&format!("repaired {range}")),
        );
        let directory = three.broker(id).partition(&topic, 0);
        let names = fs::read_dir(directory.parent().unwrap())
            .unwrap()
            .map(|entry| entry.unwrap().file_name());
        assert_eq!(
            names
                .filter(|name| name.to_string_lossy().ends_with("-damaged-stray"))
                .count(),
            2
        );
    }
}

#[test]
fn a_new_replica_gets_every_record_although_the_leaders_offsets_are_corrupt() {
    let three = Three::start(&[SEGMENT_BYTES]);
    let topic = three.topic_on("t", &[2, 3]);
    let size = fill(three.broker(2), &topic);
    let intact = three.log(2, &topic);
    // The last batch of the segment seems to lie behind a gap, and an earlier one before its predecessor.
    let segment = first_segment(three.broker(2), &topic);
    flip(&segment, intact.len() as u64 - size + 7, 128);
    flip(&segment, 40 * size + 7, 32);
    three.move_to(&topic, &[2, 3, 1]);
    wait_for_isr(&three, &topic, 3);
    assert!(three.log(1, &topic) == intact);
}

#[test]
fn a_new_replica_passes_corrupt_records_that_no_replica_has() {
    let three = Three::start(&[]);
    let topic = three.topic_on("t", &[2]);
    append_abc(three.broker(2), &topic);
    let (intact, size) = (three.log(2, &topic), batch(&["a"]).len());
    flip(
        &first_segment(three.broker(2), &topic),
        2 * size as u64 - 2,
        1,
    );
    three.move_to(&topic, &[2, 3]);
    let remains = [&intact[..size], &intact[2 * size..]].concat();
    assert_eq!(three.log(3, &topic), remains);
    await_finding(three.broker(2), "lost_records", "offsets 1 to 1 of t-0");
}

#[test]
fn reopening_a_repaired_log_does_not_truncate_its_corrupt_active_segment() {
    let three = Three::start(&[SEGMENT_BYTES]);
    let topic = three.topic_on("t", &[2]);
    let size = fill(three.broker(2), &topic);
    let first = first_segment(three.broker(2), &topic);
    let closed = fs::metadata(&first).unwrap().len() / size;
    flip(&first, 5 * size + 500, 1);
    // A length, and a last offset delta.
    let active = first.with_file_name(format!("{closed:020}.log"));
    flip(&active, 3 * size + 10, 1);
    flip(&active, 9 * size + 26, 4);
    three.move_to(&topic, &[2, 3]);
    let appended = three.client(2).append(&topic, 0, batch(&["next"]));
    assert_eq!(appended, BATCHES as i64);
}

#[test]
fn an_only_replica_that_crashes_during_a_reassignment_keeps_its_log() {
    let mut three = Three::start(&[]);
    let topic = three.topic_on("t", &[2]);
    append_abc(three.broker(2), &topic);
    let segment = first_segment(three.broker(2), &topic);
    three.take(3).stop();
    let error = reassign(&mut three.client(1), &topic, Some(&[2, 3]));
    assert_eq!(error, ErrorCode::NONE);
    until(
        || partition(&mut three.client(2), &topic).map(|it| it.replica_nodes.len()),
        |replicas| *replicas == Some(2),
    );
    three.take(2).kill();
    flip(&segment, 2 * batch(&["a"]).len() as u64 - 2, 1);
    three.start_broker(3);
    three.start_broker(2);
    wait_for_isr(&three, &topic, 2);
    let consumed = three.run("consume t --from 2 --exit", "");
    assert_eq!(consumed.out, "c\n");
}

#[test]
fn without_an_intact_copy_only_the_corrupt_offsets_are_refused() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[SEGMENT_BYTES, SCRUBBING]);
    let topic = broker.topic("t", 1);
    let size = fill(&broker, &topic);
    flip(&first_segment(&broker, &topic), 5 * size + 9, 1);
    let advice = "--topic t:0 --to-offset 6 --execute";
    until(
        || broker.said(),
        |log| log.contains("offsets 5 to 5 of t-0 are corrupt") && log.contains(advice),
    );
    let consume = |from: &str| run_at(&broker, &["consume", "t", "--from", from, "--exit"], b"");
    let before = consume("0");
    assert_eq!(before.out.lines().count(), 5);
    assert!(before.err.contains("CORRUPT_MESSAGE"), "{}", before.err);
    assert_eq!(consume("6").out.lines().count(), BATCHES - 6);
    let remedy = await_finding(&broker, "corrupt_records", "offsets 5 to 5 of t-0");
    apply(&broker, &remedy, "topics delete-records");
    await_cleared(&broker, "corrupt_records");
}

#[test]
fn after_a_crash_an_only_replica_serves_the_records_after_a_corrupt_batch() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[]);
    let topic = broker.topic("t", 1);
    append_abc(&broker, &topic);
    let segment = first_segment(&broker, &topic);
    broker.kill();
    for batches in [1, 2] {
        flip(&segment, batches * batch(&["a"]).len() as u64 - 2, 1);
    }
    // The first batch has a wrong base offset too.
    flip(&segment, 0, 1);
    let broker = Broker::start(&directory, &[]);
    assert_eq!(broker.client().append(&topic, 0, batch(&["d"])), 3);
    until(
        || {
            broker.client().fetch(&topic, 0, 0);
            broker.said()
        },
        |log| log.contains("offsets 0 to 1 of t-0 are corrupt"),
    );
    let consumed = run_at(&broker, &["consume", "t", "--from", "2", "--exit"], b"");
    assert_eq!(consumed.out, "c\nd\n");
}

#[test]
fn an_only_replica_restores_a_flipped_base_offset_length_or_format() {
    let directory = Directory::new();
    let mut broker = Broker::start(&directory, &[]);
    let topic = broker.topic("t", 1);
    append_abc(&broker, &topic);
    let (segment, size) = (first_segment(&broker, &topic), batch(&["a"]).len() as u64);
    let intact = fs::read(&segment).unwrap();
    type Fault<'a> = (fn(Broker), &'a [(u64, u8)]);
    let faults: [Fault<'_>; 5] = [
        (Broker::kill, &[(3, 8), (size + 11, 16)]),
        (Broker::kill, &[(2 * size + 16, 4)]),
        (Broker::kill, &[(size + 7, 1), (2 * size + 9, 16)]),
        (Broker::kill, &[(16, 2), (2 * size + 7, 2)]),
        (Broker::stop, &[(2 * size + 7, 128)]),
    ];
    for (stop, flips) in faults {
        stop(broker);
        for (position, mask) in flips {
            flip(&segment, *position, *mask);
        }
        broker = Broker::start(&directory, &[]);
        let consumed = run_at(&broker, &["consume", "t", "--from", "0", "--exit"], b"");
        assert_eq!(consumed.out, "a\nb\nc\n", "{flips:?}");
        assert_eq!(fs::read(&segment).unwrap(), intact, "{flips:?}");
    }
    assert_eq!(broker.client().append(&topic, 0, batch(&["d"])), 3);
}

#[test]
fn after_a_crash_an_only_replica_keeps_the_segments_after_a_shortened_one() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[SEGMENT_BYTES]);
    let topic = broker.topic("t", 1);
    let size = fill(&broker, &topic);
    let segment = first_segment(&broker, &topic);
    let closed = fs::metadata(&segment).unwrap().len() / size;
    let snapshot = segment.with_file_name(format!("{closed:020}.snapshot"));
    await_written(&snapshot);
    broker.kill();
    let file = OpenOptions::new().write(true).open(&segment).unwrap();
    file.set_len(5 * size + 100).unwrap();
    let broker = Broker::start(&directory, &[SEGMENT_BYTES]);
    let appended = broker.client().append(&topic, 0, batch(&["next"]));
    assert_eq!(appended, BATCHES as i64);
}

#[test]
fn the_scrubber_rebuilds_an_index_that_would_skip_records() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[SEGMENT_BYTES, SCRUBBING]);
    let topic = broker.topic("t", 1);
    fill(&broker, &topic);
    let path = first_segment(&broker, &topic).with_extension("index");
    let intact = await_written(&path);
    // The first entry is that of offset 1.
    flip(&path, 3, 1);
    until(|| fs::read(&path).unwrap(), |index| *index == intact);
}

#[test]
fn a_consumer_is_not_sent_a_first_batch_whose_base_offset_has_grown() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[SEGMENT_BYTES]);
    let topic = broker.topic("t", 1);
    let size = fill(&broker, &topic);
    let segment = first_segment(&broker, &topic);
    broker.stop();
    flip(&segment, 5 * size + 7, 64);
    let broker = Broker::start(&directory, &[SEGMENT_BYTES]);
    let fetched = broker.client().fetch(&topic, 0, 5);
    assert_eq!(fetched.response.error_code, ErrorCode::CORRUPT_MESSAGE);
}

/// The offsets that a consumer gets from offset 0 on, and the error that stops it.
fn fetch_until_error(broker: &Broker, topic: &Topic) -> (Vec<i64>, ErrorCode) {
    let (mut client, mut offsets) = (broker.client(), Vec::<i64>::new());
    loop {
        let fetched = client.fetch(topic, 0, offsets.last().map_or(0, |last| last + 1));
        if fetched.records.is_empty() {
            return (offsets, fetched.response.error_code);
        }
        offsets.extend(scan(fetched.records).map(|(_, header)| header.base_offset.0));
    }
}

#[test]
fn a_consumer_stops_at_a_flipped_base_offset_in_the_middle_of_a_range() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[SEGMENT_BYTES]);
    // Too high within the segment and beyond it, and too low.
    let flips = [(7, 64), (6, 4), (7, 4)].map(|(byte, mask)| {
        let topic = broker.topic(&format!("t{byte}-{mask}"), 1);
        let position = 5 * fill(&broker, &topic) + byte;
        (first_segment(&broker, &topic), position, mask, topic)
    });
    broker.stop();
    let broker = Broker::start(&directory, &[SEGMENT_BYTES]);
    for (segment, position, mask, topic) in flips {
        flip(&segment, position, mask);
        let (offsets, error) = fetch_until_error(&broker, &topic);
        assert_eq!(offsets, [0, 1, 2, 3, 4], "{}", topic.name);
        assert_eq!(error, ErrorCode::CORRUPT_MESSAGE);
    }
}

#[test]
fn a_segment_that_is_overwritten_in_place_is_not_served_and_is_repaired() {
    let mut three = Three::start(&[SEGMENT_BYTES]);
    let topic = three.topic_on("t", &[2, 3]);
    (0..2).for_each(|_| _ = fill(three.broker(2), &topic));
    let (files, intact) = (segments(three.broker(2), &topic), three.log(2, &topic));
    three.take(2).stop();
    three.start_broker(2);
    wait_for_isr(&three, &topic, 2);
    // Its batches are intact, and as large as those that they replace.
    let mut first = OpenOptions::new().write(true).open(&files[0]).unwrap();
    std::io::copy(&mut fs::File::open(&files[1]).unwrap(), &mut first).unwrap();
    until(
        || {
            let (offsets, _) = fetch_until_error(three.broker(2), &topic);
            assert!(offsets.iter().copied().eq(0..offsets.len() as i64));
            offsets.len()
        },
        |count| *count == 2 * BATCHES,
    );
    assert!(three.log(2, &topic) == intact);
}

#[test]
fn a_reopened_log_finds_its_corrupt_ranges_again() {
    let directory = Directory::new();
    let settings = [SEGMENT_BYTES, "millstream.file.check.interval.ms=100"];
    let broker = Broker::start(&directory, &settings);
    let topic = broker.topic("t", 1);
    let size = fill(&broker, &topic);
    (0..2).for_each(|_| _ = fill(&broker, &topic));
    let files = segments(&broker, &topic);
    broker.stop();
    flip(&files[0], 5 * size + 7, 64);
    let broker = Broker::start(&directory, &settings);
    fetch_until_error(&broker, &topic);
    let reports = || (broker.said().matches("offsets 5 to 5 of t-0 are corrupt")).count();
    until(reports, |count| *count == 1);
    // The broker reopens a log that has lost a segment.
    fs::remove_file(&files[2]).unwrap();
    until(reports, |count| *count == 2);
}

#[test]
fn a_consumer_gets_the_true_base_offset_of_a_recent_first_batch() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["millstream.staging.bytes=0"]);
    let mut client = broker.client();
    // One is copied, and one leaves by sendfile.
    for bytes in [100, 100_000] {
        let topic = broker.topic(&format!("t{bytes}"), 2);
        for _ in 0..2 {
            client.append(&topic, 0, large(bytes));
        }
        let intact = client.fetch(&topic, 0, 1).records;
        flip(&first_segment(&broker, &topic), intact.len() as u64 + 1, 16);
        // Alone, beside another partition, and beside an error.
        for partitions in [&[(0, 1)][..], &[(0, 1), (1, 0)], &[(0, 1), (7, 0)]] {
            for version in [4, FETCH] {
                let fetched = client.fetch_all(version, &fetch_request(&topic, partitions));
                let has_records = |it: &Fetched| it.records == intact;
                assert!(fetched.iter().any(has_records), "{bytes} {partitions:?}");
            }
        }
    }
}

#[test]
fn the_scrubber_rebuilds_a_time_index_with_a_wrong_timestamp_or_offset() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[SEGMENT_BYTES, SCRUBBING]);
    let topic = broker.topic("t", 1);
    fill(&broker, &topic);
    let path = first_segment(&broker, &topic).with_extension("timeindex");
    let intact = await_written(&path);
    for position in [4, 10, intact.len() as u64 - 8] {
        flip(&path, position, 1);
        until(|| fs::read(&path).unwrap(), |index| *index == intact);
    }
    let rebuilds = || broker.said().matches("rebuilt the corrupt").count();
    assert_eq!(until(rebuilds, |count| *count >= 3), 3);
}

#[test]
fn a_repair_is_sent_the_batches_without_records_that_consumers_are_spared() {
    let directory = Directory::new();
    let broker = Broker::start(
        &directory,
        &[
            "log.cleaner.backoff.ms=50",
            "log.retention.check.interval.ms=50",
            "log.initial.task.delay.ms=0",
        ],
    );
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "100"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    let (topic, mut client) = (broker.topic_with("t", 1, &configs), broker.client());
    // The first producer's only batch keeps its header.
    for producer in [1, 2] {
        let mut batch = builder().producer(ProducerId(producer), ProducerEpoch(0), 0);
        batch.push(Timestamp(now_ms()), Some(b"key"), Some(b"value"), &[]);
        client.append(&topic, 0, batch.finish());
    }
    let first = |fetched: &Fetched| {
        Header::find(fetched.records).map(|it| (it.base_offset.0, it.record_count))
    };
    until(
        || first(&client.fetch(&topic, 0, 0)),
        |first| *first == Some((1, 1)),
    );
    let request = repair_request(&topic, 0);
    assert_eq!(first(&client.fetch_all(17, &request)[0]), Some((0, 0)));
}

/// Closes four segments, and returns the files of all.
fn fill_segments(broker: &Broker, topic: &Topic) -> Vec<PathBuf> {
    (0..3).for_each(|_| _ = fill(broker, topic));
    segments(broker, topic)
}

fn segments(broker: &Broker, topic: &Topic) -> Vec<PathBuf> {
    let files = fs::read_dir(broker.partition(topic, 0))
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let mut logs: Vec<PathBuf> = files
        .filter(|path| path.extension().is_some_and(|it| it == "log"))
        .collect();
    logs.sort();
    logs
}

#[test]
fn a_lost_and_a_shortened_segment_are_copied_before_a_consumer_passes_them() {
    let three = with_lost_segments(0);
    assert_eq!(consumed(&three), 3 * BATCHES);
    assert_eq!(
        three.broker(2).said().matches("repaired offsets").count(),
        2
    );
    three.run("produce t", "afterwards\n").ok();
}

#[test]
fn a_segment_that_ends_in_the_middle_of_a_batch_is_completed() {
    let three = with_lost_segments(500);
    let consumed = || {
        three
            .run("consume t --from 0 --exit", "")
            .out
            .lines()
            .count()
    };
    until(consumed, |count| *count == 3 * BATCHES);
}

/// Leader 2 has lost a segment, and all of another but seven batches and so many bytes.
fn with_lost_segments(torn_bytes: u64) -> Three {
    let mut three = Three::start(&[SEGMENT_BYTES]);
    let topic = three.topic_on("t", &[2, 3]);
    let segments = fill_segments(three.broker(2), &topic);
    three.take(3).stop();
    three.take(2).stop();
    fs::remove_file(&segments[1]).unwrap();
    let size = batch(&[&"x".repeat(10_000)]).len() as u64;
    OpenOptions::new()
        .write(true)
        .open(&segments[3])
        .unwrap()
        .set_len(7 * size + torn_bytes)
        .unwrap();
    three.start_broker(2);
    three.start_broker(3);
    three.wait_for_leader(&topic, 2);
    three
}

#[test]
fn consumers_pass_a_gap_that_all_replicas_have() {
    let mut three = Three::start(&[SEGMENT_BYTES]);
    let topic = three.topic_on("t", &[2, 3]);
    let segment = fill_segments(three.broker(2), &topic).swap_remove(1);
    let copy = three
        .broker(3)
        .partition(&topic, 0)
        .join(segment.file_name().unwrap());
    let lost = fs::metadata(&copy).unwrap().len() as usize / batch(&[&"x".repeat(10_000)]).len();
    three.take(3).stop();
    three.take(2).stop();
    for path in [segment, copy] {
        fs::remove_file(path).unwrap();
    }
    three.start_broker(2);
    three.start_broker(3);
    assert_eq!(consumed(&three), 3 * BATCHES - lost);
    assert!(three.broker(2).said().contains("are missing"));
}

#[test]
fn a_replica_whose_last_batch_has_an_impossible_epoch_fetches_it_again() {
    let mut three = Three::start(&[]);
    let topic = three.topic_on("t", &[2, 3]);
    for _ in 0..3 {
        three.client(2).append(&topic, 0, batch(&["record"]));
    }
    let segment = first_segment(three.broker(3), &topic);
    until(
        || {
            fs::read_to_string(segment.with_file_name("leader-epoch-checkpoint"))
                .unwrap_or_default()
        },
        |text| text.ends_with("0 0\n"),
    );
    three.take(3).kill();
    wait_for_isr(&three, &topic, 1);
    flip(&segment, 2 * batch(&["record"]).len() as u64 + 15, 16);
    three.start_broker(3);
    wait_for_isr(&three, &topic, 2);
    assert_eq!(three.log(3, &topic), three.log(2, &topic));
}

#[test]
fn corruption_that_a_consumer_meets_in_the_active_segment_is_repaired() {
    let mut three = Three::start(&[]);
    let topic = three.topic_on("t", &[2, 3]);
    let size = fill(three.broker(2), &topic);
    let intact = three.log(2, &topic);
    three.take(3).stop();
    three.take(2).stop();
    three.start_broker(2);
    three.start_broker(3);
    wait_for_isr(&three, &topic, 2);
    flip(&first_segment(three.broker(2), &topic), 5 * size + 500, 1);
    three.client(2).fetch(&topic, 0, 5);
    until(|| three.log(2, &topic) == intact, |is_equal| *is_equal);
}

#[test]
fn an_emptied_segment_gets_new_indexes_with_its_records() {
    let mut three = Three::start(&[SEGMENT_BYTES]);
    let topic = three.topic_on("t", &[2, 3]);
    let segment = fill_segments(three.broker(2), &topic).swap_remove(1);
    three.take(3).stop();
    three.take(2).stop();
    let index = fs::read(segment.with_extension("index")).unwrap();
    fs::write(&segment, "").unwrap();
    three.start_broker(2);
    three.start_broker(3);
    assert_eq!(consumed(&three), 3 * BATCHES);
    assert!(fs::read(segment.with_extension("index")).unwrap() == index);
}

/// Restarts both replicas. Leader 2 comes back without these files of a segment, and serves before its follower does.
fn lose(three: &mut Three, segment: &Path, extensions: &[&str], meanwhile: impl FnOnce(&Three)) {
    three.take(3).stop();
    three.take(2).stop();
    for extension in extensions {
        fs::remove_file(segment.with_extension(extension)).unwrap();
    }
    three.start_broker(2);
    three.take(2).stop();
    three.start_broker(2);
    meanwhile(three);
    three.start_broker(3);
}

#[test]
fn a_lost_first_segment_is_copied_instead_of_deleted_everywhere() {
    for extensions in [&["log"][..], &["log", "index", "timeindex"]] {
        let mut three = Three::start(&[SEGMENT_BYTES]);
        let topic = three.topic_on("t", &[2, 3]);
        fill(three.broker(2), &topic);
        let segment = first_segment(three.broker(2), &topic);
        lose(&mut three, &segment, extensions, |_| {});
        assert_eq!(consumed(&three), BATCHES);
    }
}

#[test]
fn a_lost_segment_of_a_compacted_topic_is_copied() {
    for lost in [0, 1] {
        let mut three = Three::start(&[SEGMENT_BYTES, "log.cleanup.policy=compact"]);
        let topic = three.topic_on("t", &[2, 3]);
        let mut client = three.client(2);
        for key in 0..2 * BATCHES {
            let mut batch = builder();
            batch.push(
                Timestamp(now_ms()),
                Some(key.to_string().as_bytes()),
                Some(&[b'x'; 10_000]),
                &[],
            );
            client.append(&topic, 0, batch.finish());
        }
        let segment = segments(three.broker(2), &topic).swap_remove(lost);
        lose(&mut three, &segment, &["log"], |_| {});
        assert_eq!(consumed(&three), 2 * BATCHES);
    }
}

/// Producer 7 writes at offset 0, and aborts in the second segment, which is returned.
fn with_aborted_transaction(broker: &Broker, topic: &Topic) -> PathBuf {
    let mut client = broker.client();
    open_transaction(&mut client, topic, (7, 0));
    fill(broker, topic);
    write(&mut client, &marker(topic, (7, 0), false));
    fill(broker, topic);
    segments(broker, topic).swap_remove(1)
}

#[test]
fn read_committed_waits_for_the_markers_of_a_lost_segment() {
    let mut three = Three::start(&[SEGMENT_BYTES, UNVERIFIED]);
    let topic = three.topic_on("t", &[2, 3]);
    let segment = with_aborted_transaction(three.broker(2), &topic);
    let read = |three: &Three| {
        let fetched = read_committed(&mut three.client(2), &topic, 0);
        (fetched.response.error_code, aborted(&fetched))
    };
    lose(&mut three, &segment, &["log"], |three| {
        three.wait_for_leader(&topic, 2);
        assert_eq!(read(three).0, ErrorCode::KAFKA_STORAGE_ERROR);
    });
    assert_eq!(
        until(|| read(&three), |(error, _)| error.is_none()).1,
        [(7, 0)]
    );
}

fn corrupt_marker(segment: &Path) {
    let bytes = fs::read(segment).unwrap();
    let marker = scan(&bytes).find(|(_, header)| header.is_control());
    let (position, header) = marker.unwrap();
    flip(segment, (position + header.size() - 2) as u64, 1);
}

#[test]
fn read_committed_waits_for_a_corrupt_marker_that_the_transaction_index_lacks() {
    let mut three = Three::start(&[SEGMENT_BYTES, UNVERIFIED]);
    let topic = three.topic_on("t", &[2, 3]);
    let segment = with_aborted_transaction(three.broker(2), &topic);
    let read = |three: &Three| {
        let fetched = read_committed(&mut three.client(2), &topic, 0);
        (fetched.response.error_code, aborted(&fetched))
    };
    corrupt_marker(&segment);
    lose(&mut three, &segment, &["txnindex"], |three| {
        three.wait_for_leader(&topic, 2);
        until(
            || (read(three), three.broker(2).said()),
            |(_, log)| log.contains("are corrupt"),
        );
        assert_eq!(read(three).0, ErrorCode::KAFKA_STORAGE_ERROR);
    });
    assert_eq!(
        until(|| read(&three), |(error, _)| error.is_none()).1,
        [(7, 0)]
    );
}

#[test]
fn read_committed_does_not_wait_for_a_marker_that_no_replica_can_repair() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[SEGMENT_BYTES, UNVERIFIED]);
    let (topic, mut client) = (broker.topic("t", 1), broker.client());
    open_transaction(&mut client, &topic, (7, 0));
    write(&mut client, &marker(&topic, (7, 0), true));
    fill(&broker, &topic);
    let segment = first_segment(&broker, &topic);
    broker.stop();
    corrupt_marker(&segment);
    let broker = Broker::start(&directory, &[SEGMENT_BYTES, UNVERIFIED]);
    until(
        || {
            read_committed(&mut broker.client(), &topic, 0)
                .records
                .len()
        },
        |bytes| *bytes > 0,
    );
}

#[test]
fn the_scrubber_rebuilds_a_lost_transaction_index() {
    let directory = Directory::new();
    let settings = [SEGMENT_BYTES, UNVERIFIED, SCRUBBING];
    let broker = Broker::start(&directory, &settings);
    let topic = broker.topic("t", 1);
    let path = with_aborted_transaction(&broker, &topic).with_extension("txnindex");
    broker.stop();
    let intact = fs::read(&path).unwrap();
    fs::remove_file(&path).unwrap();
    fs::remove_file(path.with_extension("snapshot")).unwrap();
    let broker = Broker::start(&directory, &settings);
    until(
        || fs::read(&path).unwrap_or_default(),
        |index| *index == intact,
    );
    assert_eq!(
        aborted(&read_committed(&mut broker.client(), &topic, 0)),
        [(7, 0)]
    );
}

#[test]
fn a_corrupt_batch_that_no_follower_has_does_not_block_the_partition() {
    let mut three = Three::start(&["min.insync.replicas=2"]);
    let topic = three.topic_on("t", &[2, 3]);
    three.client(2).append(&topic, 0, batch(&["committed"]));
    three.take(3).kill();
    wait_for_isr(&three, &topic, 1);
    three.run("produce t --acks 1", "corrupt\n").ok();
    let segment = first_segment(three.broker(2), &topic);
    flip(&segment, fs::metadata(&segment).unwrap().len() - 2, 1);
    three.start_broker(3);
    until(
        || three.broker(2).said(),
        |log| log.contains("truncating t-0 to offset 1") && log.contains("quarantined records"),
    );
    three.run("produce t", "afterwards\n").ok();
    assert_eq!(
        three.run("consume t --from 0 --exit", "").ok(),
        "committed\nafterwards\n"
    );
}

#[test]
fn a_corrupt_newest_batch_is_repaired_when_a_consumer_keeps_fetching_it() {
    let three = Three::start(&[]);
    let (topic, mut client) = (three.topic_on("t", &[2, 3]), three.client(2));
    client.append(&topic, 0, batch(&["record"]));
    let intact = three.log(2, &topic);
    flip(
        &first_segment(three.broker(2), &topic),
        intact.len() as u64 - 2,
        1,
    );
    until(
        || client.fetch(&topic, 0, 0).records == intact,
        |is_intact| *is_intact,
    );
}

#[test]
fn lost_segments_of_many_compacted_logs_are_copied_once() {
    let mut three = Three::start(&[
        "log.cleanup.policy=compact",
        "log.cleaner.backoff.ms=50",
        "log.cleaner.min.cleanable.ratio=0",
        "auto.leader.rebalance.enable=false",
        SEGMENT_BYTES,
    ]);
    let topics: Vec<Topic> = (0..6)
        .map(|number| three.topic_on(&format!("t{number}"), &[2, 3]))
        .collect();
    // Three batches to a segment. The next segment replaces the last of each.
    for topic in &topics {
        for key in ["a", "b", "x", "c", "d", "x", "e", "f", "x", "g"] {
            let mut batch = builder();
            batch.push(
                Timestamp(now_ms()),
                Some(key.as_bytes()),
                Some(&[b'x'; 300_000]),
                &[],
            );
            three.client(2).append(topic, 0, batch.finish());
        }
    }
    let second = |id, topic| {
        three
            .broker(id)
            .partition(topic, 0)
            .join("00000000000000000003.log")
    };
    let copies: Vec<[PathBuf; 2]> = topics
        .iter()
        .map(|topic| [second(2, topic), second(3, topic)])
        .collect();
    for path in copies.iter().flatten() {
        until(|| fs::metadata(path).unwrap().len(), |size| *size < 700_000);
    }
    three.take(2).stop();
    copies
        .iter()
        .for_each(|[lost, _]| fs::remove_file(lost).unwrap());
    three.start_broker(2);
    for [lost, intact] in &copies {
        let is_repaired = || {
            fs::read(lost).ok() == fs::read(intact).ok()
                && !lost.with_file_name("00000000000000000005.index").exists()
        };
        until(is_repaired, |is_repaired| *is_repaired);
    }
    assert!(!three.broker(2).said().contains("are missing"));
}

#[test]
fn neither_a_repair_nor_retention_passes_a_known_gap() {
    let mut three = Three::start(&[
        SEGMENT_BYTES,
        "log.retention.ms=-1",
        "log.retention.check.interval.ms=50",
        "log.initial.task.delay.ms=0",
    ]);
    let topics = ["t", "intact"].map(|name| three.topic_on(name, &[2, 3]));
    // One batch to a segment, of which the first is two hours old.
    for topic in &topics {
        for age_ms in [7_200_000, 0, 0] {
            let mut batch = builder();
            batch.push(
                Timestamp(now_ms() - age_ms),
                None,
                Some(&[b'x'; 600_000]),
                &[],
            );
            three.client(2).append(topic, 0, batch.finish());
        }
    }
    let [topic, intact] = &topics;
    let segment = segments(three.broker(2), topic).swap_remove(1);
    three.take(3).stop();
    three.take(2).stop();
    fs::remove_file(&segment).unwrap();
    three.start_broker_with(2, &["log.retention.ms=3600000"]);
    until(
        || first_segment(three.broker(2), intact).exists(),
        |exists| !exists,
    );
    let request = repair_request(topic, 1);
    assert_eq!(
        three.client(2).fetch_all(17, &request)[0]
            .response
            .error_code,
        ErrorCode::OFFSET_OUT_OF_RANGE
    );
    three.start_broker(3);
    until(
        || first_segment(three.broker(2), topic).exists(),
        |exists| !exists,
    );
    assert_eq!(
        three
            .run("consume t --from 1 --exit", "")
            .ok()
            .lines()
            .count(),
        2
    );
}

#[test]
fn a_replica_that_is_shorter_after_a_repair_returns_although_the_isr_needs_it() {
    let mut three = Three::start(&[SEGMENT_BYTES, "min.insync.replicas=2"]);
    let topic = three.topic_on("t", &[2, 3]);
    let segments = fill_segments(three.broker(2), &topic);
    three.take(3).stop();
    three.take(2).stop();
    fs::remove_file(&segments[1]).unwrap();
    three.start_broker(2);
    three.wait_for_leader(&topic, 2);
    let active = OpenOptions::new()
        .write(true)
        .open(segments.last().unwrap());
    active.unwrap().set_len(50_000).unwrap();
    three.start_broker(3);
    let offline = "partition is offline until another replica leads";
    until(|| three.broker(2).said(), |log| log.contains(offline));
    let back = "the partition is there now";
    until(|| three.broker(2).said(), |log| log.contains(back));
    wait_for_isr(&three, &topic, 2);
    assert_eq!(consumed(&three), 3 * BATCHES);
}
