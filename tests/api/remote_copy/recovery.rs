//! What the store gives back: lost metadata, a lost log, lost topic settings, and segments that only an inference condemns.

use super::*;
use crate::command_line::Ran;
use crate::disks::{copy, flip};
use crate::journal::files_with;
use crate::tiers_command::run;
use crate::write_txn_markers::{
    UNVERIFIED, aborted, marker, open_transaction, read_committed, write,
};
use serde_json::Value;
use std::process::Command;

const FIRST_SEGMENT: &str = "00000000000000000000.log";
/// The brokers do not use a metadata topic that has another number of partitions.
const NO_METADATA: &str = "rlmm.config.remote.log.metadata.topic.num.partitions=2";

/// Topic `t` with the offsets 0 to 5, of which only the last is local.
fn archived(broker: &Broker) -> Topic {
    let topic = broker.topic_with("t", 1, &[TIERED, SMALL_SEGMENTS, NOTHING_LOCAL]);
    fill(&mut broker.client(), &topic, 6);
    await_local_start(broker, &topic, 5);
    topic
}

/// Appends a record as soon as the partition takes one, and returns its offset.
fn next_offset(broker: &Broker) -> i64 {
    run_at(broker, &["produce", "t"], b"new\n").ok();
    let last = run(broker, "consume t --from -1 -n 1 --json").ok();
    let last: Value = serde_json::from_str(&last).unwrap();
    last["offset"].as_i64().unwrap()
}

/// Waits until `tiers` lists condemned segments.
fn await_condemned(broker: &Broker) -> Value {
    let first = || {
        let mut shown: Value = serde_json::from_str(&run(broker, "tiers --json").out).ok()?;
        Some(shown["condemned"].get_mut(0)?.take())
    };
    until(first, Option::is_some).unwrap()
}

/// As a flipped bit does, in a log directory of a release that has no second record of the start.
fn falsify_log_start(log_dir: &Path, start: i64) {
    let checkpoint = log_dir.join("log-start-offset-checkpoint");
    fs::write(&checkpoint, format!("0\n1\nt 0 {start}\n")).unwrap();
    let _ = fs::remove_file(checkpoint.with_extension("tmp"));
    let _ = fs::remove_file(log_dir.join("t-0/millstream-log-start"));
}

#[test]
fn lost_or_corrupt_metadata_is_rebuilt_from_the_manifests() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let mut broker = remote.broker(&directory, &[]);
    let topic = archived(&broker);
    assert_eq!(delete(&mut broker.client(), &topic, 1).0, ErrorCode::NONE);
    remote.await_segments(&topic, 1..5);
    let metadata = directory.data().join(format!("{METADATA_TOPIC}-0"));
    let file = metadata.join(FIRST_SEGMENT);
    let flip = || flip(&file, 100, 2);
    // Recovery truncates the topic, a clean start meets the corrupt batch, and the topic is gone.
    type Fault<'a> = (fn(Broker), &'a dyn Fn());
    let faults: [Fault<'_>; 3] = [
        (Broker::kill, &flip),
        (Broker::stop, &flip),
        (Broker::stop, &|| fs::remove_dir_all(&metadata).unwrap()),
    ];
    for (end, (stop, damage)) in (6..).zip(faults) {
        stop(broker);
        damage();
        broker = remote.broker(&directory, &[]);
        read_all(&mut broker.client(), &topic, 1..end);
        assert_eq!(earliest(&mut broker.client(), &topic).0, 1);
        fill(&mut broker.client(), &topic, 1);
        await_local_start(&broker, &topic, end);
        remote.await_segments(&topic, 1..end);
    }
}

#[test]
fn corrupt_batch_that_blocks_a_new_follower_is_taken_from_an_unrecorded_upload() {
    let mut remote = Remote::new();
    let factor = "rlmm.config.remote.log.metadata.topic.replication.factor=1";
    remote.settings.push(factor);
    let mut three = Three::start(&remote.settings);
    let topic = three.topic_on("t", &[2]);
    set(&mut three.client(2), TOPIC, "t", SMALL_SEGMENTS.0, "1200");
    set(&mut three.client(2), TOPIC, "t", TIERED.0, TIERED.1);
    fill(&mut three.client(2), &topic, 4);
    await_metric(three.broker(2), "copy_bytes_total", |bytes| bytes > 0);
    // Only the follower is then held back by the corruption.
    set(
        &mut three.client(2),
        TOPIC,
        "t",
        "remote.log.copy.disable",
        "true",
    );
    let (intact, log) = (three.log(2, &topic), three.broker(2).partition(&topic, 0));
    let metadata = [1, 2, 3].map(|id| {
        let log = three.broker(id).partition(&topic, 0);
        log.with_file_name(format!("{METADATA_TOPIC}-0"))
            .join(FIRST_SEGMENT)
    });
    let metadata = metadata.iter().find(|file| file.exists()).unwrap();
    let starts = || {
        let batches = fs::read(metadata).unwrap();
        Vec::from_iter(millstream::batch::scan(&batches).map(|(start, _)| start as u64))
    };
    let finished = until(starts, |starts| starts.len() == 2)[1];
    [3, 2, 1].into_iter().for_each(|id| three.take(id).stop());
    let file = fs::File::options().write(true).open(metadata).unwrap();
    file.set_len(finished).unwrap();
    flip(&log.join(FIRST_SEGMENT), 370 + 200, 2);

    (1..=3).for_each(|id| three.start_broker(id));
    three.move_to(&topic, &[2, 3]);
    assert!(three.log(3, &topic) == intact, "{}", three.broker(2).said());
}

#[test]
fn lost_or_shortened_segment_is_taken_from_an_unrecorded_upload() {
    for kept_bytes in [None, Some(370)] {
        let (remote, directory) = (Remote::new(), Directory::new());
        let broker = remote.broker(&directory, &[]);
        let topic = broker.topic_with("t", 1, &[TIERED, (SMALL_SEGMENTS.0, "1200")]);
        fill(&mut broker.client(), &topic, 7);
        let metadata = directory.data().join(format!("{METADATA_TOPIC}-0"));
        let metadata = metadata.join(FIRST_SEGMENT);
        let starts = || {
            let batches = fs::read(&metadata).unwrap_or_default();
            Vec::from_iter(millstream::batch::scan(&batches).map(|(start, _)| start as u64))
        };
        let second_finished = until(starts, |starts| starts.len() == 4)[3];
        let segment = broker.partition(&topic, 0).join("00000000000000000003.log");
        broker.stop();
        let shorten = |path, length| {
            let file = fs::File::options().write(true).open(path).unwrap();
            file.set_len(length).unwrap();
        };
        shorten(&metadata, second_finished);
        match kept_bytes {
            Some(length) => shorten(&segment, length),
            None => fs::remove_file(&segment).unwrap(),
        }

        let broker = remote.broker(&directory, &[]);
        read_all(&mut broker.client(), &topic, 0..7);
        let log = broker.said();
        assert!(!log.contains("consumers skip them"), "{log}");
    }
}

#[test]
fn offsets_that_the_store_lacks_too_are_reported_until_their_objects_return() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let topic = archived(&broker);
    broker.stop();
    fs::remove_dir_all(directory.data().join(format!("{METADATA_TOPIC}-0"))).unwrap();
    let away = remote.directory.path().join("away");
    fs::rename(remote.partition(&topic), &away).unwrap();
    let broker = remote.broker(&directory, &[]);
    let problem = "no remote segment has offsets 0 to 4 of t-0";
    let health = || run(&broker, "cluster health");
    until(health, |ran| ran.code == 3 && ran.out.contains(problem));
    fs::rename(away, remote.partition(&topic)).unwrap();
    read_all(&mut broker.client(), &topic, 0..6);
    until(health, |ran| ran.code == 0);
}

#[test]
fn sole_replica_without_its_log_waits_for_the_store_and_continues_after_it() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let topic = broker.topic_with("t", 1, &[TIERED, SMALL_SEGMENTS, NOTHING_LOCAL]);
    let mut client = broker.client();
    client.append(&topic, 0, crate::records::batch(&["deleted", "kept"]));
    fill(&mut client, &topic, 1);
    // The transaction's record is uploaded, and its marker is not.
    let mut transactor = Transactor::new(&broker, "open");
    assert_eq!(transactor.produce(12, &topic, 0), ErrorCode::NONE);
    fill(&mut client, &topic, 1);
    assert_eq!(transactor.end(5, false), ErrorCode::NONE);
    await_local_start(&broker, &topic, 5);
    assert_eq!(delete(&mut client, &topic, 1).0, ErrorCode::NONE);
    broker.kill();
    for lost in ["t-0", "__remote_log_metadata-0"] {
        fs::remove_dir_all(directory.data().join(lost)).unwrap();
    }
    // Otherwise the logs would wait for their directories.
    for journal in files_with(&directory.data(), "millstream.journal.") {
        fs::remove_file(journal).unwrap();
    }
    let checkpoint = directory.data().join("log-start-offset-checkpoint");
    fs::remove_file(checkpoint.with_extension("tmp")).unwrap();
    fs::remove_file(checkpoint).unwrap();

    remote.set_available(false);
    let broker = remote.broker(&directory, &[]);
    until(
        || run(&broker, "cluster health").out,
        |out| out.contains("t-0 may have lost its log") && out.contains("does not exist"),
    );
    let refusal = broker.client().fetch(&topic, 0, 3).response.error_code;
    assert_eq!(refusal, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    remote.set_available(true);
    assert_eq!(next_offset(&broker), 6, "a new marker has offset 5");
    let committed = run(&broker, "consume t --isolation committed --exit").ok();
    let lengths = Vec::from_iter(committed.lines().map(str::len));
    assert_eq!(lengths, ["kept".len(), 300, 300, "new".len()]);
}

/// A stopped broker whose tiered topic has lost its local segments. Returns it with the entry that has an unplaced record
/// at offset 9.
fn lose_segments_beside_unplaced(remote: &Remote, directory: &Directory) -> (Topic, PathBuf) {
    let broker = remote.broker(directory, &[]);
    let topic = broker.topic_with("t", 1, &[TIERED, SMALL_SEGMENTS, NOTHING_LOCAL]);
    fill(&mut broker.client(), &topic, 3);
    await_local_start(&broker, &topic, 2);
    let partition = broker.partition(&topic, 0);
    broker.stop();
    let entry = directory.data().join("t-0.1-unplaced-stray");
    fs::create_dir(&entry).unwrap();
    fs::copy(
        partition.join("partition.metadata"),
        entry.join("partition.metadata"),
    )
    .unwrap();
    let unplaced = crate::records::placed(crate::records::batch(&["x"]), 9, 0);
    fs::write(entry.join(format!("{:020}.log", 9)), unplaced).unwrap();
    for segment in files_with(&partition, "0000") {
        fs::remove_file(segment).unwrap();
    }
    (topic, entry)
}

#[test]
fn sole_replica_without_its_segments_serves_its_remote_records_and_skips_the_unplaced() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let (topic, entry) = lose_segments_beside_unplaced(&remote, &directory);
    let broker = remote.broker(&directory, &[]);
    let first = || broker.client().fetch(&topic, 0, 0);
    let fetched = until(first, |it| {
        it.response.error_code == ErrorCode::NONE && !it.records.is_empty()
    });
    assert!(crate::records::headers(fetched.records)[0].record_count > 0);
    assert_eq!(next_offset(&broker), 10, "the unplaced record has offset 9");
    assert!(entry.exists());
}

#[test]
fn sole_replica_skips_the_unplaced_offsets_when_tiering_is_switched_off_during_an_outage() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let (topic, _) = lose_segments_beside_unplaced(&remote, &directory);
    // Only the store can tell what a log without leader epochs lacks.
    fs::remove_file(directory.data().join("t-0/leader-epoch-checkpoint")).unwrap();
    remote.set_available(false);
    let broker = remote.broker(&directory, &[]);
    let refusal = broker.client().fetch(&topic, 0, 3).response.error_code;
    assert_eq!(refusal, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    assert!(!broker.said().contains("are skipped"));
    let disable = "--set remote.storage.enable=false --set remote.log.delete.on.disable=true";
    run(&broker, &format!("configs alter topic t {disable}")).ok();
    assert_eq!(next_offset(&broker), 10);
}

#[test]
fn empty_last_replica_waits_for_the_store_when_the_metadata_is_lost_too() {
    let remote = Remote::new();
    let factor = "rlmm.config.remote.log.metadata.topic.replication.factor=3";
    let mut three = Three::start(&[&remote.settings[..], &[factor]].concat());
    let topic = tiered_topic_on(&three, &[2, 3]);
    fill(&mut three.client(2), &topic, 3);
    await_local_start(three.broker(2), &topic, 2);
    let log_dirs = [1, 2, 3].map(|id| three.broker(id).partition(&topic, 0).with_file_name(""));
    for id in [3, 2, 1] {
        three.take(id).stop();
    }
    for log_dir in log_dirs {
        for lost in ["t-0", "__remote_log_metadata-0"] {
            let _ = fs::remove_dir_all(log_dir.join(lost));
        }
    }
    remote.set_available(false);
    (1..=3).for_each(|id| three.start_broker(id));
    for name in [METADATA_TOPIC, "t"] {
        let elect = format!("cluster elect --unclean --topic {name} --accept-data-loss");
        three.run(&elect, "");
    }
    let is_waiting =
        |out: &String| out.contains("t-0 may have lost its log") && out.contains("does not exist");
    until(|| three.run("cluster health", "").out, is_waiting);
    until(
        || [2, 3].map(|id| three.broker(id).said().contains("loaded the metadata of 0")),
        |loaded| *loaded == [true; 2],
    );
    assert!(is_waiting(&three.run("cluster health", "").out));
    remote.set_available(true);
    assert_eq!(next_offset(three.broker(1)), 2);
}

#[test]
fn new_partition_accepts_records_after_a_failover_during_an_outage() {
    let remote = Remote::new();
    let mut three = Three::start(&remote.settings);
    remote.set_available(false);
    let topic = tiered_topic_on(&three, &[2, 3]);
    three.take(2).stop();
    assert_eq!(first_append(three.broker(3), &topic), 0);
}

/// Sends a batch at once, and until it is accepted.
fn first_append(broker: &Broker, topic: &Topic) -> i64 {
    let mut client = broker.client();
    let produce = || client.produce(topic, 0, crate::records::batch(&["new"]));
    until(produce, |it| it.error_code == ErrorCode::NONE).base_offset
}

/// Runs `change`, and puts the directory back as it was before.
fn with_backup(path: &Path, change: impl FnOnce()) {
    let backup = Directory::new();
    copy(path, &backup.data());
    change();
    fs::remove_dir_all(path).unwrap();
    fs::rename(backup.data(), path).unwrap();
}

/// A stopped broker whose `restored` directory ends at offset 6, and whose archive ends at 8.
fn restored_from_backup(remote: &Remote, directory: &Directory, restored: &Path) -> Topic {
    let broker = remote.broker(directory, &[]);
    let topic = archived(&broker);
    broker.stop();
    with_backup(restored, || {
        let broker = remote.broker(directory, &[]);
        fill(&mut broker.client(), &topic, 3);
        await_local_start(&broker, &topic, 8);
        broker.stop();
    });
    topic
}

#[test]
fn sole_replica_from_a_backup_continues_after_the_archive() {
    // The checkpoints outside the partition's directory know of offset 8.
    for (restored, next) in [("data", 8), ("t-0", 9)] {
        let (remote, directory) = (Remote::new(), Directory::new());
        let path = match restored {
            "data" => directory.data(),
            partition => directory.data().join(partition),
        };
        let topic = restored_from_backup(&remote, &directory, &path);
        let broker = remote.broker(&directory, &[]);
        assert_eq!(first_append(&broker, &topic), next, "{restored}");
        read_all(&mut broker.client(), &topic, 0..8);
        read_all(&mut broker.client(), &topic, next..next + 1);
    }
}

#[test]
fn log_that_has_lost_records_does_not_trust_an_empty_index_during_an_outage() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let topic = archived(&broker);
    let log = broker.partition(&topic, 0);
    broker.stop();
    for file in [files_with(&log, "0000"), files_with(&log, "millstream")].concat() {
        fs::remove_file(file).unwrap();
    }
    fs::remove_dir_all(directory.data().join(format!("{METADATA_TOPIC}-0"))).unwrap();
    remote.set_available(false);
    let broker = remote.broker(&directory, &[]);
    until(
        || broker.said(),
        |said| said.contains("loaded the metadata of 0") && said.contains("failed to list"),
    );
    let health = || run(&broker, "cluster health").out;
    until(health, |out| out.contains("t-0 may have lost its log"));
    remote.set_available(true);
    assert_eq!(first_append(&broker, &topic), 6);
    read_all(&mut broker.client(), &topic, 0..5);
}

#[test]
fn sole_replica_skips_the_lost_offsets_that_were_not_uploaded() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let topic = archived(&broker);
    let log = broker.partition(&topic, 0);
    broker.stop();
    fs::remove_dir_all(log).unwrap();
    let broker = remote.broker(&directory, &[]);
    assert_eq!(first_append(&broker, &topic), 6);
    fill(&mut broker.client(), &topic, 2);
    await_local_start(&broker, &topic, 8);
    let consumed = run(&broker, "consume t --exit").ok();
    let lengths = Vec::from_iter(consumed.lines().map(str::len));
    assert_eq!(lengths, [300, 300, 300, 300, 300, "new".len(), 300, 300]);
}

#[test]
fn restored_replica_that_the_metadata_topic_refutes_waits_out_an_outage() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let topic = restored_from_backup(&remote, &directory, &directory.data().join("t-0"));
    remote.set_available(false);
    let broker = remote.broker(&directory, &[]);
    let batch = crate::records::batch(&["early"]);
    let refusal = broker.client().produce(&topic, 0, batch).error_code;
    assert_eq!(refusal, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    let health = || run(&broker, "cluster health").out;
    until(health, |out| out.contains("t-0 may have lost its log"));
    remote.set_available(true);
    assert_eq!(first_append(&broker, &topic), 9);
}

#[test]
fn restored_node_waits_out_an_outage_if_the_metadata_topic_cannot_vouch_for_it() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let topic = restored_from_backup(&remote, &directory, &directory.data());
    let metadata = directory.data().join(format!("{METADATA_TOPIC}-0"));
    fs::remove_dir_all(metadata).unwrap();
    remote.set_available(false);
    let broker = remote.broker(&directory, &[]);
    let batch = crate::records::batch(&["early"]);
    let refusal = broker.client().produce(&topic, 0, batch).error_code;
    assert_eq!(refusal, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    remote.set_available(true);
    assert_eq!(first_append(&broker, &topic), 8);
    read_all(&mut broker.client(), &topic, 0..9);
}

#[test]
fn intact_log_takes_writes_after_a_restart_during_an_outage() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let mut broker = remote.broker(&directory, &[]);
    let topic = archived(&broker);
    remote.set_available(false);
    for (end, stop) in (6..).zip([Broker::stop, Broker::kill]) {
        stop(broker);
        broker = remote.broker(&directory, &[]);
        assert_eq!(first_append(&broker, &topic), end);
    }
}

#[test]
fn without_the_metadata_topic_logs_wait_only_until_the_store_answers() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let topics = ["t", "u", "v"].map(|name| broker.topic_with(name, 1, &[TIERED, SMALL_SEGMENTS]));
    for topic in &topics {
        fill(&mut broker.client(), topic, 2);
        remote.await_segments(topic, [0]);
    }
    broker.stop();
    remote.set_available(false);
    let one_listing = "remote.log.manager.expiration.thread.pool.size=1";
    let broker = remote.broker(&directory, &[NO_METADATA, one_listing]);
    let batch = crate::records::batch(&["early"]);
    let refusal = broker.client().produce(&topics[0], 0, batch).error_code;
    assert_eq!(refusal, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    remote.set_available(true);
    for topic in &topics {
        assert_eq!(first_append(&broker, topic), 2);
    }
}

#[test]
fn last_of_two_replicas_from_a_backup_continues_after_the_archive() {
    let remote = Remote::new();
    let mut three = Three::start(&remote.settings);
    let topic = tiered_topic_on(&three, &[2, 3]);
    fill(&mut three.client(2), &topic, 3);
    await_local_start(three.broker(2), &topic, 2);
    let log = three.broker(2).partition(&topic, 0);
    three.take(3).stop();
    three.take(2).stop();
    with_backup(&log, || {
        three.start_broker(2);
        assert_eq!(first_append(three.broker(2), &topic), 3);
        fill(&mut three.client(2), &topic, 3);
        await_local_start(three.broker(2), &topic, 6);
        three.take(2).stop();
    });
    three.start_broker(2);
    until(
        || {
            three.run("cluster elect --unclean --topic t --accept-data-loss", "");
            crate::three::partition(&mut three.client(1), &topic).map(|it| it.leader_id)
        },
        |leader| *leader == Some(2),
    );
    assert_eq!(first_append(three.broker(2), &topic), 6);
    three.start_broker(3);
    await_local_start(three.broker(3), &topic, 6);
}

#[test]
fn offsets_that_a_restored_node_reuses_during_an_outage_keep_both_histories() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let topic = restored_from_backup(&remote, &directory, &directory.data());
    remote.set_available(false);
    // Nothing tells this from an ordinary restart.
    let broker = remote.broker(&directory, &[]);
    let mut client = broker.client();
    let values = ["a", "b", "c"].map(|it| it.repeat(300));
    for (offset, value) in (6..).zip(&values) {
        let batch = crate::records::batch(&[value]);
        assert_eq!(client.append(&topic, 0, batch), offset);
    }
    remote.set_available(true);
    await_local_start(&broker, &topic, 8);
    let problem = "offsets 6 to 7 of t-0 are hidden";
    until(
        || run(&broker, "cluster health").out,
        |out| out.contains(problem),
    );
    until(
        || remote.segments(&topic),
        |it| it.ends_with(&[5, 6, 6, 7, 7]),
    );

    broker.kill();
    let broker = remote.broker(&directory, &[]);
    until(
        || run(&broker, "doctor -i 1").out,
        |out| out.contains("hidden"),
    );
    let consumed = run(&broker, "consume t --from 6 --exit").ok();
    assert_eq!(Vec::from_iter(consumed.lines()), values);
}

#[test]
fn corrupt_epoch_of_the_only_local_batch_hides_no_remote_segment() {
    for stop in [Broker::stop, Broker::kill] {
        let (remote, directory) = (Remote::new(), Directory::new());
        let broker = remote.broker(&directory, &[]);
        let topic = archived(&broker);
        broker.stop();
        let broker = remote.broker(&directory, &[]);
        assert_eq!(first_append(&broker, &topic), 6);
        fill(&mut broker.client(), &topic, 2);
        await_local_start(&broker, &topic, 8);
        let segment = broker.partition(&topic, 0).join(format!("{:020}.log", 8));
        broker.stop();
        stop(remote.broker(&directory, &[]));
        // The last byte of the batch's leader epoch, which becomes 0.
        flip(&segment, 15, fs::read(&segment).unwrap()[15]);

        stop(remote.broker(&directory, &[NO_METADATA]));
        let broker = remote.broker(&directory, &[]);
        read_all(&mut broker.client(), &topic, 0..9);
    }
}

#[test]
fn corrupt_checkpoint_that_only_one_batch_contradicts_hides_no_remote_segment() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let topic = archived(&broker);
    let checkpoint = broker.partition(&topic, 0).join("leader-epoch-checkpoint");
    broker.stop();
    fs::write(checkpoint, "0\n1\n8 0\n").unwrap();
    let broker = remote.broker(&directory, &[]);
    read_all(&mut broker.client(), &topic, 0..6);
    until(|| epochs(&broker, &topic), |text| text.contains("\n0 0\n"));
}

/// Topic `t` with a transaction of producer 1, whose records are only in the store.
fn archived_transaction(broker: &Broker) -> Topic {
    let topic = broker.topic_with("t", 1, &[TIERED, SMALL_SEGMENTS, NOTHING_LOCAL]);
    let mut client = broker.client();
    open_transaction(&mut client, &topic, (1, 0));
    fill(&mut client, &topic, 1);
    write(&mut client, &marker(&topic, (1, 0), false));
    await_local_start(broker, &topic, 2);
    topic
}

/// Waits until a `read_committed` fetch gets records, and expects it to list that transaction.
fn assert_served_as_aborted(client: &mut Client, topic: &Topic) {
    let fetch = || read_committed(client, topic, 0);
    let fetched = until(fetch, |it| !it.records.is_empty());
    assert_eq!(aborted(&fetched), [(1, 0)]);
}

fn remove_snapshots(log: &Path) {
    for offset in offsets(log, ".snapshot") {
        fs::remove_file(log.join(format!("{offset:020}.snapshot"))).unwrap();
    }
}

#[test]
fn snapshot_from_the_store_needs_no_free_space() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[UNVERIFIED]);
    let topic = archived_transaction(&broker);
    let log = broker.partition(&topic, 0);
    broker.kill();
    remove_snapshots(&log);
    let start = offsets(&log, ".log")[0];
    // Every write to it fails with ENOSPC.
    std::os::unix::fs::symlink("/dev/full", log.join(format!("{start:020}.snapshot"))).unwrap();

    let broker = remote.broker(&directory, &[]);
    let mut client = broker.client();
    assert_served_as_aborted(&mut client, &topic);
    assert!(broker.said().contains("is restored only in memory"));
    fill(&mut client, &topic, 2);
    await_local_start(&broker, &topic, 4);
}

#[test]
fn unreadable_manifest_does_not_pass_for_a_log_without_transactions() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[UNVERIFIED]);
    let topic = archived_transaction(&broker);
    let log = broker.partition(&topic, 0);
    broker.stop();
    remove_snapshots(&log);
    fs::remove_dir_all(directory.data().join(format!("{METADATA_TOPIC}-0"))).unwrap();
    let objects = fs::read_dir(remote.partition(&topic)).unwrap();
    let newest = objects
        .map(|it| it.unwrap().path())
        .filter(|it| it.extension().is_some_and(|it| it == "rsm-manifest"))
        .max()
        .unwrap();
    let intact = fs::read(&newest).unwrap();
    fs::write(&newest, &intact[..intact.len() / 2]).unwrap();

    let broker = remote.broker(&directory, &[]);
    until(|| broker.said(), |said| said.contains("may have it"));
    let mut client = broker.client();
    assert!(read_committed(&mut client, &topic, 0).records.is_empty());
    fs::write(&newest, intact).unwrap();
    assert_served_as_aborted(&mut client, &topic);
}

/// Runs `cluster recover` on a stopped single node that has lost these directories besides its metadata.
fn recover_without(remote: &Remote, directory: &Directory, lost: &[&str], flags: &[&str]) -> Ran {
    for name in lost.iter().chain(&["__cluster_metadata-0"]) {
        let _ = fs::remove_dir_all(directory.data().join(name));
    }
    let properties = directory.path().join("server.properties");
    let log_dirs = format!("log.dirs={}", directory.data().display());
    fs::write(&properties, remote.settings.join("\n") + "\n" + &log_dirs).unwrap();
    let mut recover = Command::new(env!("CARGO_BIN_EXE_millstream"));
    recover.args(["cluster", "recover"]).arg(properties);
    Ran::of(recover.args(flags).output().unwrap())
}

#[test]
fn recovered_topic_stays_tiered_if_the_store_has_records_that_it_lacks() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let topic = archived(&broker);
    broker.topic("plain", 1);
    let wide = broker.topic_with("wide", 2, &[TIERED, SMALL_SEGMENTS]);
    let mut client = broker.client();
    for _ in 0..2 {
        client.append(&wide, 1, crate::records::batch(&[&"w".repeat(300)]));
    }
    let last_partition = remote.partition(&wide).with_file_name("1");
    until(
        || offsets(&last_partition, ".rsm-manifest"),
        |it| *it == [0],
    );
    let off = broker.topic_with("off", 1, &[TIERED, SMALL_SEGMENTS]);
    fill(&mut client, &off, 3);
    remote.await_segments(&off, 0..2);
    for (name, value) in [
        ("remote.log.delete.on.disable", "true"),
        (TIERED.0, "false"),
    ] {
        set(&mut client, TOPIC, "off", name, value);
    }
    broker.stop();

    remote.set_available(false);
    let refusal = recover_without(&remote, &directory, &[], &["--execute"]).failed(1);
    assert!(refusal.contains("cannot be listed"), "{refusal}");
    let plan = recover_without(&remote, &directory, &[], &["--force"]).ok();
    assert!(plan.contains("whether t were still tiered"), "{plan}");
    let lost = ["__remote_log_metadata-0", "wide-1"];
    let plan = recover_without(&remote, &directory, &lost, &["--force"]).ok();
    assert!(plan.contains("whether t have older records"), "{plan}");

    remote.set_available(true);
    let plan = recover_without(&remote, &directory, &lost, &["--execute"]).ok();
    for line in [
        "whether t, wide were still tiered",
        "the tiering of off was turned off",
    ] {
        assert!(plan.contains(line), "{plan}");
    }
    let broker = remote.broker(&directory, &[]);
    let mut client = broker.client();
    read_all(&mut client, &topic, 0..6);
    read_all(&mut client, &off, 0..3);
    until(|| client.fetch(&wide, 1, 0), |it| !it.records.is_empty());
}

#[test]
fn records_before_a_start_within_a_segment_can_be_reclaimed_until_a_user_deletes_them() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let topic = broker.topic_with("t", 1, &[TIERED, SMALL_SEGMENTS, NOTHING_LOCAL]);
    let mut client = broker.client();
    client.append(&topic, 0, crate::records::batch(&["a", "b", "c"]));
    fill(&mut client, &topic, 1);
    await_local_start(&broker, &topic, 3);
    broker.stop();
    falsify_log_start(&directory.data(), 2);
    let broker = remote.broker(&directory, &[]);
    let condemned = await_condemned(&broker);
    assert_eq!([&condemned["first"], &condemned["last"]], [0, 1]);
    await_metric(&broker, "condemned_segments", |count| count == 1);
    run(&broker, "tiers reclaim --execute").ok();
    read_all(&mut broker.client(), &topic, 0..4);
    await_metric(&broker, "condemned_segments", |count| count == 0);

    broker.stop();
    falsify_log_start(&directory.data(), 2);
    let broker = remote.broker(&directory, &[]);
    await_condemned(&broker);
    assert_eq!(delete(&mut broker.client(), &topic, 2).0, ErrorCode::NONE);
    let marks = remote.partition(&topic).with_extension("marks");
    let ends = || [".deleted", ".condemned"].map(|kind| offsets(&marks, kind));
    until(ends, |ends| *ends == [vec![2], vec![]]);
    await_metric(&broker, "condemned_segments", |count| count == 0);
    assert_eq!(remote.segments(&topic), [0]);
}

#[test]
fn deletion_during_an_outage_gets_its_mark_after_a_crash_and_an_election() {
    let remote = Remote::new();
    let mut three = Three::start(&remote.settings);
    let topic = tiered_topic_on(&three, &[2, 3]);
    let mut client = three.client(2);
    client.append(&topic, 0, crate::records::batch(&["deleted", "kept"]));
    fill(&mut client, &topic, 1);
    await_local_start(three.broker(2), &topic, 2);
    remote.set_available(false);
    assert_eq!(delete(&mut client, &topic, 1).0, ErrorCode::NONE);
    three.take(2).kill();
    three.wait_for_leader(&topic, 3);
    remote.set_available(true);
    three.start_broker(2);
    let marks = remote.partition(&topic).with_extension("marks");
    let ends = || [".deleted", ".condemned"].map(|kind| offsets(&marks, kind));
    until(ends, |ends| *ends == [vec![1], vec![]]);
}

#[test]
fn condemned_segments_stay_across_restarts_until_retention_passes_them() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let topic = archived(&broker);
    broker.stop();
    falsify_log_start(&directory.data(), 4);
    let broker = remote.broker(&directory, &[]);
    let condemned = await_condemned(&broker);
    assert_eq!([&condemned["first"], &condemned["last"]], [0, 3]);
    let remedy = "millstream tiers reclaim -t t --execute";
    assert!(run(&broker, "doctor -i 1").out.contains(remedy));
    broker.kill();
    // With this mark, Millstream 0.1.6 deletes them at once.
    let marks = remote.partition(&topic).with_extension("marks");
    fs::create_dir_all(&marks).unwrap();
    fs::write(marks.join(format!("{:020}-1.condemned", 4)), "").unwrap();
    let broker = remote.broker(&directory, &[]);
    until(|| offsets(&marks, ".condemned"), Vec::is_empty);
    assert_eq!(await_condemned(&broker), condemned);
    assert_eq!(remote.segments(&topic), [0, 1, 2, 3, 4]);

    assert_eq!(delete(&mut broker.client(), &topic, 1).0, ErrorCode::NONE);
    remote.await_segments(&topic, 1..5);
    run(&broker, "configs alter topic t --set retention.ms=1").ok();
    broker.kill();
    let _broker = remote.broker(&directory, &[]);
    until(
        || remote.segments(&topic),
        |left| left.iter().all(|it| *it >= 4),
    );
}

#[test]
fn reclaim_gives_all_replicas_the_condemned_segments_back() {
    let remote = Remote::new();
    let mut three = Three::start(&remote.settings);
    let topic = tiered_topic_on(&three, &[2, 3]);
    let mut client = three.client(2);
    client.append(&topic, 0, crate::records::batch(&["deleted", "kept"]));
    fill(&mut client, &topic, 4);
    for id in [2, 3] {
        await_local_start(three.broker(id), &topic, 5);
    }
    assert_eq!(delete(&mut client, &topic, 1).0, ErrorCode::NONE);
    for id in [3, 2] {
        let log = three.broker(id).partition(&topic, 0);
        three.take(id).stop();
        falsify_log_start(log.parent().unwrap(), 4);
    }
    three.start_broker(2);
    three.start_broker(3);
    three.wait_for_leader(&topic, 2);
    assert_eq!(await_condemned(three.broker(1))["reclaimable_from"], 1);
    three.run("tiers reclaim --execute", "").ok();
    read_all(&mut three.client(2), &topic, 2..6);
    let marks = remote.partition(&topic).with_extension("marks");

    three.move_to(&topic, &[3]);
    three.wait_for_leader(&topic, 3);
    assert_eq!(earliest(&mut three.client(3), &topic).0, 1);
    read_all(&mut three.client(3), &topic, 2..6);
    three.delete_topic("t");
    until(|| marks.exists(), |exists| !exists);
}

#[test]
fn restore_does_not_bring_deleted_records_back() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let topic = broker.topic_with("t", 1, &[TIERED, SMALL_SEGMENTS, NOTHING_LOCAL]);
    let mut client = broker.client();
    client.append(&topic, 0, crate::records::batch(&["deleted", "kept"]));
    fill(&mut client, &topic, 1);
    await_local_start(&broker, &topic, 2);
    remote.set_available(false);
    assert_eq!(delete(&mut client, &topic, 1).0, ErrorCode::NONE);
    broker.kill();
    remote.set_available(true);
    let broker = remote.broker(&directory, &[]);
    let marks = remote.partition(&topic).with_extension("marks");
    until(|| offsets(&marks, ".deleted"), |ends| *ends == [1]);
    broker.kill();

    let directory = Directory::new();
    let broker = remote.broker(&directory, &[]);
    let properties = directory.path().join("server.properties");
    fs::write(&properties, remote.settings.join("\n")).unwrap();
    let restore = format!("tiers restore --execute {}", properties.display());
    run(&broker, &restore).ok();
    assert_eq!(run(&broker, "consume t --exit").ok(), "kept\n");
    let topics = fs::read_dir(remote.directory.data()).unwrap().flatten();
    let ends = topics.map(|topic| offsets(&topic.path().join("0.marks"), ".deleted"));
    assert_eq!(
        Vec::from_iter(ends),
        [[1], [1]],
        "the new topic has the mark too"
    );
}
