//! What the store gives back: lost metadata, a lost log, lost topic settings, and segments that only an inference condemns.

use super::*;
use crate::command_line::Ran;
use crate::tiers_command::run;
use serde_json::Value;
use std::process::Command;

const FIRST_SEGMENT: &str = "00000000000000000000.log";
const NO_GRACE: &str = "millstream.remote.condemned.retention.ms=0";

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

/// Waits until `tiers` lists condemned segments with the end of their period.
fn await_condemned(broker: &Broker) -> Value {
    let first = || {
        let mut shown: Value = serde_json::from_str(&run(broker, "tiers --json").out).ok()?;
        Some(shown["condemned"].get_mut(0)?.take())
    };
    let is_dated = |it: &Value| it["deleted_at_ms"].is_i64();
    until(first, |it| it.as_ref().is_some_and(is_dated)).unwrap()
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
    let flip = || crate::remote_reads::flip(&file, 100);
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

#[test]
fn sole_replica_from_a_backup_continues_after_the_archive() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let topic = archived(&broker);
    broker.stop();
    let (log, backup) = (
        directory.data().join("t-0"),
        directory.path().join("backup"),
    );
    let copied = Command::new("cp").arg("-a").args([&log, &backup]).status();
    assert!(copied.unwrap().success());
    let broker = remote.broker(&directory, &[]);
    fill(&mut broker.client(), &topic, 3);
    await_local_start(&broker, &topic, 8);
    broker.stop();
    fs::remove_dir_all(&log).unwrap();
    fs::rename(backup, log).unwrap();

    let broker = remote.broker(&directory, &[]);
    await_local_start(&broker, &topic, 8);
    assert_eq!(next_offset(&broker), 8);
    read_all(&mut broker.client(), &topic, 0..8);
}

#[test]
fn recovered_topic_stays_tiered() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let topic = archived(&broker);
    broker.topic("plain", 1);
    broker.stop();
    fs::remove_dir_all(directory.data().join("__cluster_metadata-0")).unwrap();
    let properties = directory.path().join("server.properties");
    let log_dirs = format!("log.dirs={}", directory.data().display());
    fs::write(&properties, remote.settings.join("\n") + "\n" + &log_dirs).unwrap();
    let mut recover = Command::new(env!("CARGO_BIN_EXE_millstream"));
    recover
        .args(["cluster", "recover", "--execute"])
        .arg(properties);
    let plan = Ran::of(recover.output().unwrap()).ok();
    assert!(plan.contains("whether t were still tiered"), "{plan}");

    let broker = remote.broker(&directory, &[]);
    read_all(&mut broker.client(), &topic, 0..6);
}

#[test]
fn condemned_segments_stay_across_restarts_until_their_period_ends() {
    let (remote, directory) = (Remote::new(), Directory::new());
    let broker = remote.broker(&directory, &[]);
    let topic = archived(&broker);
    broker.stop();
    falsify_log_start(&directory.data(), 4);
    let broker = remote.broker(&directory, &[]);
    let condemned = await_condemned(&broker);
    assert_eq!([&condemned["first"], &condemned["last"]], [0, 3]);
    assert!(condemned["deleted_at_ms"].as_i64().unwrap() > now_ms() + 23 * HOUR);
    let remedy = "millstream tiers reclaim -t t --execute";
    assert!(run(&broker, "doctor -i 1").out.contains(remedy));
    broker.kill();
    let broker = remote.broker(&directory, &[]);
    assert_eq!(await_condemned(&broker), condemned);
    assert_eq!(remote.segments(&topic), [0, 1, 2, 3, 4]);

    assert_eq!(delete(&mut broker.client(), &topic, 1).0, ErrorCode::NONE);
    remote.await_segments(&topic, 1..5);
    broker.kill();
    let _broker = remote.broker(&directory, &[NO_GRACE]);
    remote.await_segments(&topic, [4]);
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
    until(|| offsets(&marks, ".condemned"), Vec::is_empty);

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
    assert_eq!(delete(&mut client, &topic, 1).0, ErrorCode::NONE);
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
}
