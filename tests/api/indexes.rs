//! Damaged indexes: every checker gives the same verdict, and nothing is deleted or served on their word.

use crate::broker::{Broker, Directory, Topic};
use crate::command_line::run_at;
use crate::members::until;
use crate::records::{batch, builder, now_ms, values};
use crate::settings::{TOPIC, set};
use crate::tiers_command::{Bucket, await_remote, run};
use crate::write_txn_markers::{aborted, marker, open_transaction, read_committed, write};
use millstream::types::Timestamp;
use millstream::wire::ErrorCode;
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

const SETTINGS: [&str; 6] = [
    "num.shards=1",
    "transaction.partition.verification.enable=false",
    "log.retention.check.interval.ms=50",
    "log.initial.task.delay.ms=0",
    "log.cleaner.backoff.ms=50",
    "log.segment.delete.delay.ms=0",
];
/// Four small batches to a segment, of which all but the first have an index entry.
const FOUR_BATCHES: [(&str, &str); 2] = [
    ("internal.segment.bytes", "340"),
    ("index.interval.bytes", "0"),
];
const DAY_MS: i64 = 24 * 3_600_000;

fn append(broker: &Broker, topic: &Topic, key: &[u8], value: &str, time: i64) {
    let mut batch = builder();
    batch.push(Timestamp(time), Some(key), Some(value.as_bytes()), &[]);
    broker.client().append(topic, 0, batch.finish());
}

fn append_at(broker: &Broker, topic: &Topic, times: impl IntoIterator<Item = i64>) {
    for time in times {
        append(broker, topic, b"key", "value", time);
    }
}

fn file(partition: &Path, base: i64, extension: &str) -> PathBuf {
    partition.join(format!("{base:020}.{extension}"))
}

/// Flips bits of the byte at that distance from the end of a file. Returns its intact content.
fn flip(path: &Path, from_end: usize, mask: u8) -> Vec<u8> {
    let intact = fs::read(path).unwrap();
    let mut bytes = intact.clone();
    bytes[intact.len() - from_end] ^= mask;
    fs::write(path, bytes).unwrap();
    intact
}

/// Makes the last entry of a time index decades older.
fn backdate(path: &Path) -> Vec<u8> {
    flip(path, 10, 1)
}

fn await_content(path: &Path, content: &[u8]) {
    until(
        || fs::read(path).unwrap_or_default(),
        |found| found == content,
    );
}

#[test]
fn the_scrubber_and_both_commands_find_the_same_wrong_indexes() {
    let (bucket, directory) = (Bucket::new(), Directory::new());
    let broker = Broker::start(
        &directory,
        &[
            &bucket.settings()[..],
            &SETTINGS[1..2],
            &["millstream.scrub.interval.ms=100"],
        ]
        .concat(),
    );
    let topic = broker.topic_with(
        "t",
        1,
        &[
            FOUR_BATCHES[0],
            FOUR_BATCHES[1],
            ("remote.storage.enable", "true"),
        ],
    );
    let mut client = broker.client();
    open_transaction(&mut client, &topic, (7, 0));
    write(&mut client, &marker(&topic, (7, 0), false));
    append_at(
        &broker,
        &topic,
        (1..=3).map(|second| now_ms() + 1000 * second),
    );
    until(
        || bucket.run(&broker, "verify").out,
        |table| table.ends_with("  ok\n"),
    );
    // As Apache Kafka would have uploaded it.
    let manifest = bucket.object(&topic, 0, "rsm-manifest");
    let mut json: Value = serde_json::from_slice(&fs::read(&manifest).unwrap()).unwrap();
    let metadata = json["remoteLogSegmentMetadata"].as_object_mut().unwrap();
    metadata.remove("indexCrc32c").unwrap();
    fs::write(manifest, json.to_string()).unwrap();

    let (partition, object) = (
        broker.partition(&topic, 0),
        bucket.object(&topic, 0, "indexes"),
    );
    let uploaded = fs::read(&object).unwrap();
    // The scrubber must not repair what `log verify` is to find.
    let copy = Directory::new();
    for entry in fs::read_dir(&partition).unwrap().flatten() {
        fs::copy(entry.path(), copy.path().join(entry.file_name())).unwrap();
    }
    let verify_copy = || {
        run_at(
            &broker,
            &["log", "verify", copy.path().to_str().unwrap()],
            b"",
        )
    };
    verify_copy().ok();
    for (extension, from_end, mask, named) in [
        // The position lies inside the last batch, and the offset after it.
        ("index", 1, 0x10, "offset index"),
        ("index", 5, 0x10, "offset index"),
        // The timestamp and the offset.
        ("timeindex", 10, 1, "time index"),
        ("timeindex", 1, 0x10, "time index"),
        // The producer, the first offset, the marker and the last stable offset.
        ("txnindex", 25, 1, "transaction index"),
        ("txnindex", 17, 1, "transaction index"),
        ("txnindex", 9, 2, "transaction index"),
        ("txnindex", 1, 1, "transaction index"),
    ] {
        let path = file(copy.path(), 0, extension);
        let intact = flip(&path, from_end, mask);
        let (damaged, ran) = (fs::read(&path).unwrap(), verify_copy());
        let problem = ran.out.strip_prefix(&format!("{}: ", path.display()));
        let problem = problem.and_then(|rest| rest.lines().next());
        let problem = problem.unwrap_or_else(|| panic!("{extension} {from_end}: {ran:?}"));
        assert!(
            ran.code == 1 && ran.out.ends_with(": 1 problem\n"),
            "{ran:?}"
        );
        fs::write(&path, &intact).unwrap();

        let at = uploaded
            .windows(intact.len())
            .position(|part| part == intact)
            .unwrap();
        fs::write(
            &object,
            [&uploaded[..at], &damaged, &uploaded[at + intact.len()..]].concat(),
        )
        .unwrap();
        let ran = bucket.run(&broker, "verify");
        assert!(
            ran.code == 1 && ran.out.contains(named) && ran.out.contains(problem),
            "{ran:?}"
        );

        let path = file(&partition, 0, extension);
        flip(&path, from_end, mask);
        await_content(&path, &intact);
    }
    fs::write(&object, uploaded).unwrap();
    bucket.run(&broker, "verify").ok();
    fs::remove_file(file(copy.path(), 0, "txnindex")).unwrap();
    assert!(verify_copy().out.contains("abort marker at offset 1"));
}

#[test]
fn retention_deletes_only_segments_whose_batches_are_old() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &SETTINGS);
    let configs = [
        FOUR_BATCHES[0],
        FOUR_BATCHES[1],
        ("retention.ms", "-1"),
        ("segment.ms", "9000000000000"),
    ];
    let (now, old) = (now_ms(), now_ms() - 30 * DAY_MS);
    // Each has two old segments, and then a recent record: in a closed segment, and before old ones in the active segment.
    let topics = [("closed", 5), ("active", 2)].map(|(name, later)| {
        let topic = broker.topic_with(name, 1, &configs);
        append_at(
            &broker,
            &topic,
            [old; 8]
                .into_iter()
                .chain([now])
                .chain([old; 5].into_iter().take(later)),
        );
        (broker.partition(&topic, 0), topic)
    });
    broker.stop();
    let intact = topics.each_ref().map(|(partition, _)| {
        // A corrupt segment expires too.
        flip(&file(partition, 0, "log"), 2, 1);
        backdate(&file(partition, 8, "timeindex"))
    });
    // Of old files only the end is read, unless that contradicts the index.
    for base in [4, 8] {
        let log = fs::File::open(file(&topics[0].0, base, "log")).unwrap();
        log.set_modified(UNIX_EPOCH).unwrap();
    }

    let broker = Broker::start(&directory, &SETTINGS);
    for (partition, topic) in &topics {
        set(
            &mut broker.client(),
            TOPIC,
            &topic.name,
            "retention.ms",
            &DAY_MS.to_string(),
        );
        until(|| file(partition, 4, "log").exists(), |exists| !exists);
        assert_eq!(
            broker.client().fetch(topic, 0, 8).response.log_start_offset,
            8
        );
    }
    await_content(&file(&topics[0].0, 8, "timeindex"), &intact[0]);
}

#[test]
fn an_upload_has_the_largest_timestamp_of_its_batches() {
    let (bucket, directory) = (Bucket::new(), Directory::new());
    let broker = Broker::start(&directory, &bucket.settings());
    let topic = broker.topic_with("t", 1, &[FOUR_BATCHES[0], ("retention.ms", "-1")]);
    let (now, index) = (now_ms(), file(&broker.partition(&topic, 0), 0, "timeindex"));
    append_at(&broker, &topic, [now; 5]);
    broker.stop();
    let intact = backdate(&index);
    let broker = Broker::start(&directory, &bucket.settings());
    until(
        || broker.client().fetch(&topic, 0, 0).response.error_code,
        |error| error.is_none(),
    );
    // Only the loaded log is wrong now.
    fs::write(&index, intact).unwrap();
    set(
        &mut broker.client(),
        TOPIC,
        "t",
        "remote.storage.enable",
        "true",
    );
    until(
        || bucket.run(&broker, "verify").out,
        |table| table.ends_with("  ok\n"),
    );
    let manifest = fs::read(bucket.object(&topic, 0, "rsm-manifest")).unwrap();
    let manifest: Value = serde_json::from_slice(&manifest).unwrap();
    assert_eq!(manifest["remoteLogSegmentMetadata"]["maxTimestampMs"], now);
}

#[test]
fn the_first_read_after_a_start_is_told_the_aborts_of_a_lost_or_wrong_index() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &SETTINGS);
    // The marker is at offset 9, in a closed or in the active segment.
    let topics = [("lost", 3), ("wrong", 3), ("active", 0)].map(|(name, later)| {
        let (topic, mut client) = (broker.topic_with(name, 1, &FOUR_BATCHES), broker.client());
        open_transaction(&mut client, &topic, (7, 0));
        append_at(&broker, &topic, [now_ms(); 8]);
        write(&mut client, &marker(&topic, (7, 0), false));
        append_at(&broker, &topic, vec![now_ms(); later]);
        (file(&broker.partition(&topic, 0), 8, "txnindex"), topic)
    });
    broker.stop();
    let [(lost, _), (wrong, _), (active, _)] = &topics;
    let intact = flip(wrong, 25, 1);
    for path in [lost, active, &lost.with_extension("snapshot")] {
        fs::remove_file(path).unwrap();
    }
    let broker = Broker::start(&directory, &SETTINGS);
    for (_, topic) in &topics {
        let fetched = until(
            || read_committed(&mut broker.client(), topic, 0),
            |fetched| !fetched.records.is_empty(),
        );
        assert_eq!(aborted(&fetched), [(7, 0)], "{}", topic.name);
    }
    await_content(lost, &intact);
    await_content(wrong, &intact);
}

#[test]
fn a_wrong_first_offset_in_a_later_segments_index_hides_no_committed_records() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &SETTINGS);
    let topics = ["delete", "compact"].map(|policy| {
        let configs = [
            FOUR_BATCHES[0],
            ("cleanup.policy", policy),
            ("min.compaction.lag.ms", "3600000"),
        ];
        let (topic, mut client) = (broker.topic_with(policy, 1, &configs), broker.client());
        // Producer 7 commits offset 0, and aborts offset 8.
        for (epoch, is_commit) in [(0, true), (1, false)] {
            open_transaction(&mut client, &topic, (7, epoch));
            write(&mut client, &marker(&topic, (7, epoch), is_commit));
            append_at(&broker, &topic, [now_ms(); 6]);
        }
        (file(&broker.partition(&topic, 0), 8, "txnindex"), topic)
    });
    broker.stop();
    for (index, _) in &topics {
        flip(index, 17, 8);
    }
    let broker = Broker::start(&directory, &SETTINGS);
    for (_, topic) in &topics {
        let told = [0, 8].map(|offset| {
            aborted(&until(
                || read_committed(&mut broker.client(), topic, offset),
                |fetched| !fetched.records.is_empty(),
            ))
        });
        assert_eq!(told, [vec![], vec![(7, 8)]], "{}", topic.name);
    }
}

#[test]
fn a_remote_read_is_told_the_abort_of_a_lost_local_index() {
    let (bucket, directory) = (Bucket::new(), Directory::new());
    let settings = [&bucket.settings()[..], &SETTINGS[1..2]].concat();
    let broker = Broker::start(&directory, &settings);
    let configs = [
        FOUR_BATCHES[0],
        ("remote.storage.enable", "true"),
        ("local.retention.bytes", "1"),
    ];
    let (topic, mut client) = (broker.topic_with("t", 1, &configs), broker.client());
    open_transaction(&mut client, &topic, (7, 0));
    append_at(&broker, &topic, [now_ms(); 3]);
    write(&mut client, &marker(&topic, (7, 0), false));
    await_remote(&broker, "t", 4);
    let index = file(&broker.partition(&topic, 0), 4, "txnindex");
    broker.stop();
    fs::remove_file(index).unwrap();
    let broker = Broker::start(&directory, &settings);
    let fetched = until(
        || read_committed(&mut broker.client(), &topic, 0),
        |fetched| !fetched.records.is_empty(),
    );
    assert_eq!(aborted(&fetched), [(7, 0)]);
}

#[test]
fn compaction_keeps_the_value_that_an_aborted_record_of_a_lost_index_would_replace() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &SETTINGS);
    let configs = [FOUR_BATCHES[0], ("min.cleanable.dirty.ratio", "0")];
    let (topic, mut client) = (broker.topic_with("t", 1, &configs), broker.client());
    append(&broker, &topic, &7i64.to_be_bytes(), "kept", now_ms());
    open_transaction(&mut client, &topic, (7, 0));
    write(&mut client, &marker(&topic, (7, 0), false));
    append_at(&broker, &topic, [now_ms(); 2]);
    let partition = broker.partition(&topic, 0);
    broker.stop();
    fs::remove_file(file(&partition, 0, "txnindex")).unwrap();
    let size = || fs::metadata(file(&partition, 0, "log")).map_or(u64::MAX, |it| it.len());
    let (dirty, broker) = (size(), Broker::start(&directory, &SETTINGS));
    set(
        &mut broker.client(),
        TOPIC,
        "t",
        "cleanup.policy",
        "compact",
    );
    until(size, |size| *size < dirty);
    assert_eq!(run(&broker, "consume t -n 1").ok(), "kept\n");
}

#[test]
fn an_index_entry_that_names_a_later_batch_hides_no_records() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &SETTINGS);
    let topic = broker.topic_with("t", 1, &[FOUR_BATCHES[0], ("index.interval.bytes", "100")]);
    for value in 0..5 {
        broker
            .client()
            .append(&topic, 0, batch(&[&format!("value {value}")]));
    }
    let index = file(&broker.partition(&topic, 0), 0, "index");
    broker.stop();
    // Apache Kafka 3 gives the batches 1 to 3 one entry if a follower appends them together.
    let position = batch(&["value 0"]).len() as i32;
    fs::write(index, [3, position].map(i32::to_be_bytes).concat()).unwrap();
    let broker = Broker::start(&directory, &SETTINGS);
    let fetched = until(
        || broker.client().fetch(&topic, 0, 2),
        |fetched| !fetched.records.is_empty(),
    );
    assert_eq!(values(fetched.records), ["value 2", "value 3"]);
}

/// Writes the offsets 0 to 4, of which four fill the first segment, and stops the broker. Returns the partition's directory.
fn stop_after_five_batches(directory: &Directory) -> (Topic, PathBuf) {
    let broker = Broker::start(directory, &SETTINGS);
    let topic = broker.topic_with("t", 1, &FOUR_BATCHES);
    for value in 0..5 {
        broker
            .client()
            .append(&topic, 0, batch(&[&format!("value {value}")]));
    }
    let partition = broker.partition(&topic, 0);
    broker.stop();
    (topic, partition)
}

#[test]
fn a_batch_whose_length_exceeds_its_segment_is_not_sent() {
    let directory = Directory::new();
    let (topic, partition) = stop_after_five_batches(&directory);
    // The highest byte of the first batch's length.
    let size = batch(&["value 0"]).len();
    flip(&file(&partition, 0, "log"), 4 * size - 8, 0x10);
    let broker = Broker::start(&directory, &SETTINGS);
    // The second fetch would use a size that the first has cached.
    for _ in 0..2 {
        let fetched = broker.client().fetch(&topic, 0, 0);
        assert_eq!(fetched.response.error_code, ErrorCode::CORRUPT_MESSAGE);
    }
}

#[test]
fn an_index_entry_that_its_batch_does_not_confirm_hides_no_records() {
    let size = batch(&["value 0"]).len() as i32;
    for entry in [
        // The offset is too low.
        [0, 2 * size],
        // One byte before a batch, its header reads as that of a huge message of format 0.
        [0, 3 * size - 1],
        // No header fits there.
        [0, 4 * size - 5],
    ] {
        let directory = Directory::new();
        let (topic, partition) = stop_after_five_batches(&directory);
        let index = entry.map(i32::to_be_bytes).concat();
        fs::write(file(&partition, 0, "index"), index).unwrap();
        let broker = Broker::start(&directory, &SETTINGS);
        let fetched = until(
            || broker.client().fetch(&topic, 0, 0),
            |fetched| !fetched.records.is_empty(),
        );
        assert_eq!(
            values(fetched.records),
            ["value 0", "value 1", "value 2", "value 3"],
            "{entry:?}"
        );
    }
}
