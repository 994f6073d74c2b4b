//! An operator changes a stopped broker's log directories.

use crate::broker::{Broker, Directory, Topic, free_port};
use crate::elect_leaders::elect;
use crate::findings::{apply, await_finding, await_health};
use crate::members::until;
use crate::records::{batch, builder, now_ms, values};
use crate::three::{Three, partition, topic_on};
use crate::tiers_command::run;
use crate::update_features::disable;
use millstream::types::Timestamp;
use millstream::wire::ErrorCode;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const GIVE_UP: &str = "millstream.lost.directory.ids=*";

/// Waits until the topic's first partition has so many in-sync replicas.
pub fn wait_for_isr(three: &Three, topic: &Topic, size: usize) {
    let mut client = three.client(1);
    until(
        || partition(&mut client, topic).map(|state| state.isr_nodes.len()),
        |in_sync| *in_sync == Some(size),
    );
}

/// Broker 3 stops after the record "both", its leader 2 after "leader". `change` gets the leader's partition directory.
/// Returns the records that are left once both are in sync again.
fn records_after(change: impl FnOnce(&Path)) -> Vec<String> {
    records_in(Three::start(&[GIVE_UP]), change)
}

fn records_in(three: Three, change: impl FnOnce(&Path)) -> Vec<String> {
    let (three, topic) = restarted_after(three, change);
    records_when_in_sync(&three, &topic)
}

/// Like [`records_after`], where the leader's checkpoints show the loss, so that an operator has to accept it.
fn records_after_known_loss(change: impl FnOnce(&Path)) -> Vec<String> {
    let (three, topic) = restarted_after(Three::start(&[]), change);
    until(
        || three.broker(1).said(),
        |said| said.contains("t-0 stays offline, because every log lacks"),
    );
    assert_eq!(
        partition(&mut three.client(1), &topic).unwrap().leader_id,
        -1
    );
    three
        .run("cluster elect --unclean --topic t --accept-data-loss", "")
        .ok();
    records_when_in_sync(&three, &topic)
}

fn restarted_after(mut three: Three, change: impl FnOnce(&Path)) -> (Three, Topic) {
    let topic = three.topic_on("t", &[2, 3]);
    three.client(2).append(&topic, 0, batch(&["both"]));
    until(|| three.log(3, &topic).len(), |bytes| *bytes > 0);
    three.take(3).stop();
    three.client(2).append(&topic, 0, batch(&["leader"]));
    let directory = three.broker(2).partition(&topic, 0);
    three.take(2).stop();
    change(&directory);
    three.start_broker(2);
    three.start_broker(3);
    (three, topic)
}

fn records_when_in_sync(three: &Three, topic: &Topic) -> Vec<String> {
    wait_for_isr(three, topic, 2);
    assert_eq!(three.log(2, topic), three.log(3, topic));
    values(&three.log(3, topic))
}

#[test]
fn replicas_without_their_topic_id_stay_offline_beside_their_files_until_it_is_written_again() {
    let (mut three, topic) = restarted_after(Three::start(&[]), |log| {
        fs::remove_file(log.join("partition.metadata")).unwrap();
    });
    let log = three.broker(3).partition(&topic, 0);
    three.take(3).stop();
    fs::write(log.join("partition.metadata"), "").unwrap();
    three.start_broker(3);
    for (id, records) in [(2, 2), (3, 1)] {
        until(
            || three.broker(id).said(),
            |said| said.contains("t-0 stays offline here"),
        );
        assert_eq!(values(&three.log(id, &topic)).len(), records);
    }
    until(
        || partition(&mut three.client(1), &topic).unwrap(),
        |it| it.leader_id == -1 && it.offline_replicas.len() == 2,
    );
    await_health(three.broker(1), "offline_replicas", "t-0");

    for id in [3, 2] {
        let said = three.broker(id).said();
        let (_, remedy) = said.split_once("run `printf").unwrap();
        let remedy = format!("printf{}", remedy.split_once('`').unwrap().0);
        let status = Command::new("sh").args(["-c", &remedy]).status();
        assert!(status.unwrap().success());
        three.take(id).stop();
        three.start_broker(id);
    }
    assert_eq!(records_when_in_sync(&three, &topic), ["both", "leader"]);
}

#[test]
fn the_last_leader_keeps_records_that_moved_to_a_new_disk() {
    let records = records_after(|log| {
        let disk = log.parent().unwrap();
        let old_disk = disk.with_extension("old");
        fs::rename(disk, &old_disk).unwrap();
        fs::create_dir(disk).unwrap();
        fs::rename(old_disk.join("t-0"), log).unwrap();
    });
    assert_eq!(records, ["both", "leader"]);
}

#[test]
fn the_last_leader_does_not_truncate_others_after_its_log_was_deleted() {
    assert_eq!(
        records_after_known_loss(|log| fs::remove_dir_all(log).unwrap()),
        ["both"]
    );
}

#[test]
fn the_last_leader_does_not_truncate_others_after_its_disk_was_replaced() {
    assert_eq!(
        records_after(|log| fs::remove_dir_all(log.parent().unwrap()).unwrap()),
        ["both"]
    );
}

#[test]
fn a_replaced_disk_names_the_partitions_that_had_no_other_replica() {
    let mut three = Three::start(&[GIVE_UP]);
    let replicated = three.topic_on("replicated", &[3, 2]);
    let sole = three.topic_on("sole", &[2]);
    three.client(2).append(&sole, 0, batch(&["lost"]));
    let directory = three.broker(2).partition(&sole, 0);
    assert!(!three.broker(2).said().contains("restarts empty"));
    three.take(2).stop();
    fs::remove_dir_all(directory.parent().unwrap()).unwrap();
    three.start_broker(2);
    wait_for_isr(&three, &replicated, 2);
    let said = until(
        || three.broker(2).said(),
        |said| said.contains("sole-0 restarts empty"),
    );
    assert!(!said.contains("replicated-0 restarts"), "{said}");
}

#[test]
fn without_elr_the_last_leader_does_not_truncate_others_after_its_disk_was_replaced() {
    let three = Three::start(&[GIVE_UP]);
    disable(&mut three.client(1), "eligible.leader.replicas.version");
    let records = records_in(three, |log| {
        fs::remove_dir_all(log.parent().unwrap()).unwrap()
    });
    assert_eq!(records, ["both"]);
}

/// Leaves an empty mount point, and returns where the disk's contents are.
fn unmount(mount_point: &Path) -> PathBuf {
    let disk = mount_point.with_extension("unmounted");
    fs::rename(mount_point, &disk).unwrap();
    fs::create_dir(mount_point).unwrap();
    disk
}

fn mount(disk: &Path, mount_point: &Path) {
    fs::remove_dir_all(mount_point).unwrap();
    fs::rename(disk, mount_point).unwrap();
}

fn append_when_led(broker: &Broker, topic: &Topic, index: i32) -> i64 {
    let produce = || broker.client().produce(topic, index, batch(&["new"]));
    until(produce, |it| it.error_code.is_none()).base_offset
}

#[test]
fn only_replica_waits_for_its_disk_until_it_is_given_up() {
    let directory = Directory::new();
    let second = directory.path().join("second");
    let log_dirs = format!(
        "log.dirs={},{}",
        directory.data().display(),
        second.display()
    );
    let start = || Broker::start(&directory, &[&log_dirs, "num.shards=1"]);
    let broker = start();
    let topic = broker.topic("t", 2);
    let index = i32::from(second.join("t-1").exists());
    broker.client().append(&topic, index, batch(&["old"]));
    broker.stop();

    let disk = unmount(&second);
    let broker = start();
    await_health(&broker, "missing_log_dir", &format!("t-{index}"));
    assert!(broker.said().contains("log-dirs give-up --broker 1"));
    assert_eq!(append_when_led(&broker, &topic, 1 - index), 0);
    broker.topic("meanwhile", 2);
    assert!(!second.join("meanwhile-0").exists() && !second.join("meanwhile-1").exists());
    // The mount point is formatted by now.
    broker.kill();
    let broker = start();
    let refused = broker.client().produce(&topic, index, batch(&["hidden"]));
    assert_ne!(refused.error_code, ErrorCode::NONE);
    broker.stop();

    mount(&disk, &second);
    let broker = start();
    assert_eq!(append_when_led(&broker, &topic, index), 1);
    broker.stop();

    unmount(&second);
    let broker = start();
    let remedy = await_finding(&broker, "missing_log_dir", &format!("t-{index}"));
    let refusal = run(&broker, "cluster log-dirs give-up --broker 1").failed(3);
    assert!(
        refusal.contains(&format!("no other replica exists of t-{index}")),
        "{refusal}"
    );
    apply(&broker, &remedy, "cluster log-dirs give-up");
    assert_eq!(append_when_led(&broker, &topic, index), 0);
    run(&broker, "cluster health --wait 30s").ok();
}

#[test]
fn only_replica_of_a_failed_directory_waits_for_its_disk() {
    let directories = [(); 3].map(|()| Directory::new());
    let (first, second) = (directories[1].data(), directories[1].path().join("second"));
    let mut three = Three::start_on(directories, &["num.shards=1"]);
    let log_dirs = format!("log.dirs={},{}", first.display(), second.display());
    let settings = [log_dirs.as_str()];
    three.take(2).stop();
    three.start_broker_with(2, &settings);
    let [_, topic] = ["other", "t"].map(|name| three.topic_on(name, &[2]));
    append_when_led(three.broker(2), &topic, 0);
    // A starting broker sends its assignments before it is unfenced.
    three.take(2).stop();
    three.start_broker_with(2, &settings);
    assert!(second.join("t-0").exists());
    fs::rename(&second, second.with_extension("failed")).unwrap();
    // The directory fails when a partition cannot be created in it.
    three.run("topics create probe --replica-assignment 2,2", "");
    until(
        || partition(&mut three.client(1), &topic).unwrap(),
        |state| state.leader_id == -1,
    );
    three.take(2).stop();
    three.start_broker_with(2, &settings);
    await_health(three.broker(1), "missing_log_dir", "t-0");
}

/// Broker 2 is the last leader, has a record that broker 3 lacks, and runs without its disk. Also returns that disk and its
/// mount point.
fn with_unmounted_last_leader() -> (Three, Topic, PathBuf, PathBuf) {
    let mut three = Three::start(&[]);
    let topic = three.topic_on("t", &[2, 3]);
    three.client(2).append(&topic, 0, batch(&["both"]));
    until(|| three.log(3, &topic).len(), |bytes| *bytes > 0);
    three.take(3).stop();
    three.client(2).append(&topic, 0, batch(&["leader"]));
    let log = three.broker(2).partition(&topic, 0);
    let mount_point = log.parent().unwrap().to_owned();
    three.take(2).stop();
    let disk = unmount(&mount_point);
    three.start_broker(2);
    three.start_broker(3);
    await_health(three.broker(1), "missing_log_dir", "t-0");
    (three, topic, disk, mount_point)
}

#[test]
fn last_leader_is_elected_when_its_disk_is_back() {
    let (mut three, topic, disk, mount_point) = with_unmounted_last_leader();
    three.take(2).stop();
    mount(&disk, &mount_point);
    three.start_broker(2);
    wait_for_isr(&three, &topic, 2);
    assert_eq!(values(&three.log(3, &topic)), ["both", "leader"]);
}

#[test]
fn last_leader_copies_the_other_replica_once_its_disk_is_given_up() {
    for command in [
        "cluster log-dirs give-up --broker 2 --accept-data-loss",
        "cluster elect --unclean --topic t --accept-data-loss",
    ] {
        let (three, topic, ..) = with_unmounted_last_leader();
        three.run(command, "").ok();
        wait_for_isr(&three, &topic, 2);
        assert_eq!(values(&three.log(2, &topic)), ["both"]);
    }
}

#[test]
fn election_that_waits_without_a_limit_logs_the_way_on() {
    let mut three = Three::start(&[]);
    let topic = three.topic_on("t", &[2, 3]);
    three.take(3).stop();
    three.client(2).append(&topic, 0, batch(&["lost"]));
    let log = three.broker(2).partition(&topic, 0);
    three.take(2).stop();
    fs::remove_dir_all(log).unwrap();
    three.start_broker(2);
    until(
        || three.broker(1).said(),
        |said| said.contains("cluster elect --unclean --topic t --partition 0"),
    );
}

#[test]
fn a_log_directory_with_a_copied_identity_gets_its_own() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[]);
    let topic = broker.topic("t", 1);
    broker.client().append(&topic, 0, batch(&["old"]));
    broker.stop();
    let (original, added) = (directory.data(), directory.path().join("added"));
    let identity = |path: &Path| fs::read(path.join("meta.properties")).unwrap();
    let copied = identity(&original);
    fs::create_dir(&added).unwrap();
    fs::write(added.join("meta.properties"), &copied).unwrap();
    let log_dirs = format!("log.dirs={},{}", added.display(), original.display());
    let metadata_dir = format!("metadata.log.dir={}", original.display());
    let broker = Broker::start(&directory, &[&log_dirs, &metadata_dir]);
    assert_eq!(broker.client().append(&topic, 0, batch(&["new"])), 1);
    assert_eq!(identity(&original), copied);
    assert_ne!(identity(&added), copied);
}

const FIRST_SEGMENT: &str = "00000000000000000000.log";

fn ending_with(directory: &Path, suffix: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    paths
        .filter(|path| path.to_string_lossy().ends_with(suffix))
        .collect()
}

#[test]
fn the_last_leader_does_not_truncate_others_after_its_segments_were_wiped() {
    assert_eq!(
        records_after_known_loss(|log| fs::remove_file(log.join(FIRST_SEGMENT)).unwrap()),
        ["both"]
    );
    assert_eq!(
        records_after_known_loss(|log| fs::write(log.join(FIRST_SEGMENT), "").unwrap()),
        ["both"]
    );
}

#[test]
fn a_compacted_replica_keeps_its_records_without_producer_snapshots() {
    let mut three = Three::start(&[
        "log.cleanup.policy=compact",
        "log.cleaner.backoff.ms=20",
        "log.cleaner.min.cleanable.ratio=0",
        "log.segment.bytes=1048576",
        "log.flush.offset.checkpoint.interval.ms=3600000",
        "millstream.unclean.recovery.timeout.ms=0",
    ]);
    let topic = three.topic_on("t", &[2, 3]);
    three.take(3).stop();
    // Each segment ends with a record that the next one replaces.
    for key in ["a", "b", "c"] {
        for (key, value) in [(key, vec![0; 600_000]), ("replaced", vec![0])] {
            let mut records = builder();
            records.push(
                Timestamp(now_ms()),
                Some(key.as_bytes()),
                Some(&value[..]),
                &[],
            );
            three.client(2).append(&topic, 0, records.finish());
        }
    }
    let log = three.broker(2).partition(&topic, 0);
    until(
        || fs::read_to_string(log.with_file_name("cleaner-offset-checkpoint")).unwrap_or_default(),
        |checkpoint| checkpoint.contains("t 0 4"),
    );
    three.take(2).kill();
    for snapshot in ending_with(&log, ".snapshot") {
        fs::remove_file(snapshot).unwrap();
    }
    three.start_broker(2);
    three.wait_for_leader(&topic, 2);
    assert_eq!(ending_with(&log, ".log").len(), 3);

    // Without the checkpoints as well the gap is ambiguous, and what follows it is quarantined.
    three.take(2).kill();
    let log_dir = log.parent().unwrap();
    for file in [
        ending_with(&log, ".snapshot"),
        ending_with(log_dir, "-checkpoint"),
        ending_with(log_dir, "-checkpoint.tmp"),
    ]
    .concat()
    {
        fs::remove_file(file).unwrap();
    }
    three.start_broker(2);
    let entries = ending_with(log_dir, "-damaged-stray");
    assert_eq!(ending_with(&entries[0], ".log").len(), 2);
}

#[test]
fn synced_records_after_a_damaged_batch_length_stay_in_the_log() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[]);
    let topic = broker.topic("t", 1);
    for value in ["a", "b", "c"] {
        broker.client().append(&topic, 0, batch(&[value]));
    }
    let segment = broker.partition(&topic, 0).join(FIRST_SEGMENT);
    broker.stop();
    Broker::start(&directory, &[]).kill();
    let mut bytes = fs::read(&segment).unwrap();
    let second = bytes.len() / 3;
    // One flipped bit would be restored.
    bytes[second + 9] ^= 0x60;
    fs::write(&segment, &bytes).unwrap();
    let broker = Broker::start(&directory, &[]);
    until(
        || broker.said(),
        |log| log.contains("is damaged at offset 1"),
    );
    broker.stop();
    assert_eq!(fs::read(&segment).unwrap(), bytes);
}

#[test]
fn only_directories_that_a_broker_has_marked_are_deleted() {
    let directory = Directory::new();
    Broker::start(&directory, &[]).stop();
    let marked = format!("t-0.{:032x}-delete", 7);
    let paths = ["do-not-delete", "t-0.do-not-delete", marked.as_str()]
        .map(|name| directory.data().join(name));
    for path in &paths {
        fs::create_dir(path).unwrap();
    }
    Broker::start(&directory, &[]).stop();
    assert_eq!(paths.map(|path| path.exists()), [true, true, false]);
}

#[test]
fn a_new_replica_is_created_although_another_log_directory_is_offline() {
    let (first, second, port) = (Directory::new(), Directory::new(), free_port());
    let names = "controller.listener.names=CONTROLLER";
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{port}");
    let leader = Broker::start(
        &first,
        &[
            "node.id=1",
            "process.roles=broker,controller",
            names,
            &listeners,
        ],
    );
    let failing = second.path().join("failing");
    let log_dirs = format!("log.dirs={},{}", second.data().display(), failing.display());
    let controller = format!("controller.quorum.bootstrap.servers=127.0.0.1:{port}");
    let settings = [
        "node.id=2",
        "process.roles=broker",
        names,
        &controller,
        &log_dirs,
    ];
    Broker::start(&second, &settings).stop();
    let mut client = leader.client();
    let topic = topic_on(&mut client, "t", &[1, 2]);
    fs::remove_dir_all(&failing).unwrap();
    fs::write(&failing, "").unwrap();
    let follower = Broker::start(&second, &settings);
    until(
        || partition(&mut client, &topic).map(|state| state.isr_nodes.len()),
        |in_sync| *in_sync == Some(2),
    );
    assert!(second.data().join("t-0").exists(), "{}", follower.said());
}

#[test]
fn a_replica_that_may_have_moved_to_an_unreadable_directory_is_not_created_empty() {
    let directories = [(); 3].map(|()| Directory::new());
    let (first, second) = (directories[1].data(), directories[1].path().join("second"));
    let mut three = Three::start_on(directories, &[]);
    let topic = three.topic_on("t", &[2, 3]);
    three.client(2).append(&topic, 0, batch(&["both"]));
    three.take(3).stop();
    three.client(2).append(&topic, 0, batch(&["leader"]));
    three.take(2).stop();
    let log_dirs = format!("log.dirs={},{}", first.display(), second.display());
    three.start_broker_with(2, &[&log_dirs]);
    three.take(2).stop();

    // The move is complete on disk, but the controller has not heard of it.
    fs::rename(first.join("t-0"), second.join("t-0")).unwrap();
    let unmounted = second.with_extension("unmounted");
    fs::rename(&second, &unmounted).unwrap();
    fs::write(&second, "").unwrap();
    three.start_broker_with(2, &[&log_dirs]);
    three.start_broker(3);
    let mut client = three.client(1);
    until(
        || partition(&mut client, &topic).unwrap(),
        |state| state.offline_replicas == [2],
    );
    assert!(!first.join("t-0").exists());

    three.take(2).stop();
    fs::remove_file(&second).unwrap();
    fs::rename(&unmounted, &second).unwrap();
    three.start_broker_with(2, &[&log_dirs]);
    wait_for_isr(&three, &topic, 2);
    assert_eq!(values(&three.log(3, &topic)), ["both", "leader"]);
}

/// Broker 2 loses all but so many of three records, and is elected after the timeout, while broker 3 is down. Then that one returns
/// with records which its leader has overwritten.
fn with_passed_over_replica(kept: usize) -> (Three, Topic) {
    let mut three = Three::start(&[
        "replica.fetch.backoff.ms=50",
        "millstream.unclean.recovery.timeout.ms=0",
    ]);
    let topic = three.topic_on("t", &[2, 3]);
    let log = three.broker(2).partition(&topic, 0);
    // The follower learns with the last record that the one before is committed.
    let backups = ["old", "committed", "last"].map(|value| {
        three.client(2).append(&topic, 0, batch(&[value]));
        three.log(2, &topic)
    });
    three.take(3).stop();
    three.take(2).kill();
    fs::write(log.join(FIRST_SEGMENT), &backups[kept - 1]).unwrap();

    three.start_broker(2);
    three.wait_for_leader(&topic, 2);
    three.client(2).append(&topic, 0, batch(&["new"]));
    three.start_broker(3);
    (three, topic)
}

fn with_kept_records() -> (Three, Topic) {
    let (three, topic) = with_passed_over_replica(1);
    until(
        || three.broker(3).said(),
        |said| {
            said.contains("keeping offsets 1 to ") && said.contains(" of t-0, which are committed")
        },
    );
    assert_eq!(values(&three.log(3, &topic)), ["old", "committed", "last"]);
    assert_eq!(
        partition(&mut three.client(1), &topic)
            .unwrap()
            .offline_replicas,
        [3]
    );
    (three, topic)
}

#[test]
fn a_follower_keeps_committed_records_until_an_operator_asks_for_an_unclean_election() {
    let (three, topic) = with_kept_records();
    assert_eq!(
        elect(&mut three.client(1), 1, "t", 0).error_code,
        ErrorCode::NONE
    );
    wait_for_isr(&three, &topic, 2);
    assert_eq!(values(&three.log(3, &topic)), ["old", "new"]);
    assert_eq!(
        ending_with(
            three.broker(3).partition(&topic, 0).parent().unwrap(),
            "-truncated-stray"
        )
        .len(),
        1
    );
}

#[test]
fn a_follower_keeps_committed_records_until_its_topic_allows_unclean_elections() {
    let (three, topic) = with_kept_records();
    three
        .run(
            "configs alter topic t --set unclean.leader.election.enable=true",
            "",
        )
        .ok();
    wait_for_isr(&three, &topic, 2);
    assert_eq!(values(&three.log(3, &topic)), ["old", "new"]);
}

#[test]
fn a_reassignment_quarantines_the_records_that_a_follower_keeps() {
    let (three, topic) = with_kept_records();
    let log = three.broker(3).partition(&topic, 0);
    three.move_to(&topic, &[2]);
    let entries = until(
        || ending_with(log.parent().unwrap(), "-unassigned-stray"),
        |entries| !entries.is_empty(),
    );
    assert_eq!(
        values(&fs::read(entries[0].join(FIRST_SEGMENT)).unwrap()),
        ["old", "committed", "last"]
    );
}

#[test]
fn a_replica_that_was_passed_over_quarantines_records_above_its_high_watermark() {
    let (three, topic) = with_passed_over_replica(2);
    // It may have learnt that the last record is committed, and then it waits.
    elect(&mut three.client(1), 1, "t", 0);
    wait_for_isr(&three, &topic, 2);
    let log = three.broker(3).partition(&topic, 0);
    assert_eq!(
        ending_with(log.parent().unwrap(), "-truncated-stray").len(),
        1
    );
}

#[test]
fn log_directory_that_takes_no_file_goes_offline_and_gets_no_new_partition() {
    let directory = Directory::new();
    let [good, bad] = ["good", "bad"].map(|name| directory.path().join(name));
    let log_dirs = format!("log.dirs={},{}", good.display(), bad.display());
    let broker = Broker::start(&directory, &[&log_dirs, "num.shards=1"]);
    let topic = broker.topic_with("t", 2, &[("internal.segment.bytes", "100")]);
    let index = i32::from(bad.join("t-1").exists());
    fs::rename(&bad, bad.with_extension("away")).unwrap();
    fs::write(&bad, b"").unwrap();
    until(
        || {
            broker
                .client()
                .produce(&topic, index, batch(&["a"]))
                .error_code
        },
        |error| !error.is_none(),
    );
    let offline = "kafka_log_logmanager_offlinelogdirectorycount";
    until(
        || crate::metrics::metric(&broker, offline),
        |count| *count == 1,
    );
    let topic = broker.topic("new", 4);
    for index in 0..4 {
        broker.client().append(&topic, index, batch(&["a"]));
    }
}
