//! Replica fetches between real brokers: divergence, deletions, tombstones, identity and latency.

use crate::alter_replica_log_dirs;
use crate::broker::{Broker, Directory, Topic, free_port};
use crate::client::{Client, fetch_request};
use crate::compaction::log_bytes;
use crate::delete_records::{delete, earliest};
use crate::members::until;
use crate::records::{batch, builder, changed, large, now_ms, sequenced, values};
use crate::settings::{BROKER, TOPIC, set};
use crate::three::{Three, partition, reassign, topic_on};
use millstream::batch::{ATTRIBUTES, DELETE_HORIZON};
use millstream::types::Timestamp;
use millstream::wire::*;
use std::fs;
use std::path::{Path, PathBuf};

/// Where elections may be unclean, a dead broker stays in a small ISR until its session ends.
const SHORT_SESSION: &str = "broker.session.timeout.ms=6000";

/// Waits until the partition's leader has an ISR of that size.
fn wait_for_isr(three: &Three, leader: usize, topic: &Topic, size: usize) {
    let mut client = three.client(leader);
    let isr_size = || partition(&mut client, topic).map(|found| found.isr_nodes.len());
    until(isr_size, |found| *found == Some(size));
}

/// Topic `t` on the brokers 2 and 3.
fn topic_with_unclean_elections(three: &Three) -> Topic {
    let topic = three.topic_on("t", &[2, 3]);
    let setting = "unclean.leader.election.enable";
    set(&mut three.client(1), TOPIC, "t", setting, "true");
    topic
}

fn emptied_replica_follows_unclean_leader(loses_epochs: bool) {
    let mut three = Three::start(&[]);
    let topic = topic_with_unclean_elections(&three);
    three.client(2).append(&topic, 0, batch(&["a"]));
    three.take(3).stop();
    three.client(2).append(&topic, 0, batch(&["b", "c"]));
    assert_eq!(delete(&mut three.client(2), &topic, 3).0, ErrorCode::NONE);
    let directory = three.broker(2).partition(&topic, 0);
    three.take(2).stop();
    if loses_epochs {
        fs::remove_file(directory.join("leader-epoch-checkpoint")).unwrap();
    }
    three.start_broker(3);
    three.wait_for_leader(&topic, 3);
    for value in ["x", "y", "z"] {
        three.client(3).append(&topic, 0, batch(&[value]));
    }
    three.start_broker(2);
    wait_for_isr(&three, 3, &topic, 2);
    three.move_to(&topic, &[2]);
    let fetched = three.client(2).fetch(&topic, 0, 1);
    assert_eq!(values(fetched.records), ["x", "y", "z"]);
}

#[test]
fn an_emptied_replica_detects_a_divergence() {
    emptied_replica_follows_unclean_leader(false);
}

#[test]
fn an_emptied_replica_without_its_epoch_file_detects_a_divergence() {
    emptied_replica_follows_unclean_leader(true);
}

#[test]
fn deleted_records_stay_deleted_when_all_replicas_are_killed() {
    let mut three = Three::start(&[SHORT_SESSION]);
    let topic = topic_with_unclean_elections(&three);
    three.client(2).append(&topic, 0, batch(&["a", "b", "c"]));
    assert_eq!(
        delete(&mut three.client(2), &topic, 2),
        (ErrorCode::NONE, 2)
    );
    three.take(2).kill();
    three.take(3).kill();
    for id in [3, 2] {
        three.start_broker(id);
        three.wait_for_leader(&topic, id as i32);
        assert_eq!(earliest(&mut three.client(id), &topic).0, 2, "broker {id}");
        three.take(id).kill();
    }
}

/// A controller that is also broker 1, with the given log directories, and broker 2.
fn start_two(directories: &[Directory; 2], log_dirs: &[PathBuf; 2]) -> [Broker; 2] {
    let controller = format!("127.0.0.1:{}", free_port());
    let common = [
        "num.shards=1",
        "controller.listener.names=CONTROLLER",
        "broker.session.timeout.ms=3600000",
        "replica.fetch.wait.max.ms=1",
    ];
    let [first, second] = log_dirs.each_ref().map(|dir| dir.display());
    let combined = [
        "node.id=1",
        "process.roles=broker,controller",
        &format!("listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://{controller}"),
        &format!("log.dirs={first},{second}"),
    ];
    let broker_only = [
        "node.id=2",
        "process.roles=broker",
        &format!("controller.quorum.bootstrap.servers={controller}"),
    ];
    let brokers = [
        Broker::start(&directories[0], &[&common[..], &combined].concat()),
        Broker::start(&directories[1], &[&common[..], &broker_only].concat()),
    ];
    let mut client = brokers[0].client();
    until(
        || client.call(1, &DescribeClusterRequest::default()),
        |cluster: &DescribeClusterResponse| cluster.brokers.len() == 2,
    );
    brokers
}

#[test]
fn a_follower_deletes_records_while_it_changes_its_log_directory() {
    let directories = [(); 2].map(|()| Directory::new());
    let log_dirs = [directories[0].data(), directories[0].path().join("second")];
    let brokers = start_two(&directories, &log_dirs);
    let [mut follower, mut leader] = brokers.each_ref().map(Broker::client);
    let topic = topic_on(&mut follower, "t", &[2, 1]);
    until(
        || partition(&mut leader, &topic).map(|found| found.leader_id),
        |id| *id == Some(2),
    );
    let has_log = |log_dir: &Path| log_dir.join("t-0").exists();
    for _ in 0..4 {
        let end = leader.append(&topic, 0, batch(&["a"])) + 1;
        let target = log_dirs.iter().find(|dir| !has_log(dir)).unwrap();
        let moved =
            alter_replica_log_dirs::alter(&mut follower, 2, target.to_str().unwrap(), "t", 0);
        assert_eq!(moved, ErrorCode::NONE);
        let mut fetch = || follower.fetch(&topic, 0, end).response;
        // The log is closed only briefly, so this polls without pauses.
        until(
            || (0..200).any(|_| fetch().error_code != ErrorCode::NONE || has_log(target)),
            |has_closed| *has_closed,
        );
        assert_eq!(delete(&mut leader, &topic, end), (ErrorCode::NONE, end));
        until(|| has_log(target), |has_moved| *has_moved);
        let reopened = until(fetch, |response| response.error_code == ErrorCode::NONE);
        assert_eq!(
            (reopened.log_start_offset, reopened.high_watermark),
            (end, end)
        );
    }
}

const EAGER_CLEANER: [&str; 5] = [
    "log.cleanup.policy=compact",
    "log.cleaner.backoff.ms=20",
    "log.cleaner.delete.retention.ms=0",
    "log.cleaner.min.cleanable.ratio=0",
    "log.roll.ms=1",
];

const DAY_MS: i64 = 86_400_000;

fn put(client: &mut Client, topic: &Topic, key: &str, value: Option<&str>) {
    client.append(topic, 0, keyed(now_ms(), key, value));
}

fn keyed(time_ms: i64, key: &str, value: Option<&str>) -> Vec<u8> {
    let mut records = builder();
    records.push(
        Timestamp(time_ms),
        Some(key.as_bytes()),
        value.map(str::as_bytes),
        &[],
    );
    records.finish()
}

/// The files of a partition with their contents, but for those that vanish meanwhile.
fn files(directory: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let paths = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    paths
        .filter_map(|path| Some((path.clone(), fs::read(path).ok()?)))
        .collect()
}

/// Whether a record that the broker serves has this text in its key or value.
fn serves(client: &mut Client, topic: &Topic, text: &str) -> bool {
    let mut offset = 0;
    loop {
        let fetched = client.fetch(topic, 0, offset);
        assert_eq!(fetched.response.error_code, ErrorCode::NONE);
        if fetched
            .records
            .windows(text.len())
            .any(|bytes| bytes == text.as_bytes())
        {
            return true;
        }
        match crate::records::headers(fetched.records).last() {
            Some(header) => offset = header.next_offset().0,
            None => return false,
        }
    }
}

/// Produces to broker 1 until compaction has removed that text on these brokers.
fn compact_away(three: &Three, topic: &Topic, brokers: &[usize], text: &str) {
    let mut leader = three.client(1);
    let is_served = || {
        put(&mut leader, topic, "filler", Some("filler"));
        brokers
            .iter()
            .any(|id| serves(&mut three.client(*id), topic, text))
    };
    until(is_served, |is_served| !is_served);
}

#[test]
fn tombstones_do_not_wait_for_a_stopped_replica_and_their_keys_do_not_return_with_it() {
    let mut three = Three::start(&EAGER_CLEANER);
    let topic = three.topic_on("t", &[1, 2, 3]);
    let mut client = three.client(1);
    put(&mut client, &topic, "deleted", Some("secret"));
    three.take(3).stop();
    wait_for_isr(&three, 2, &topic, 2);
    put(&mut client, &topic, "deleted", None);
    compact_away(&three, &topic, &[1, 2], "deleted");
    three.start_broker(3);
    wait_for_isr(&three, 1, &topic, 3);
    three.move_to(&topic, &[3]);
    assert!(!serves(&mut three.client(3), &topic, "deleted"));
}

#[test]
fn a_deleted_key_does_not_return_with_a_restored_replica() {
    let mut three = Three::start(&EAGER_CLEANER);
    let topic = three.topic_on("t", &[1, 2]);
    let mut client = three.client(1);
    put(&mut client, &topic, "deleted", Some("secret"));
    let directory = three.broker(2).partition(&topic, 0);
    let backup = files(&directory);
    put(&mut client, &topic, "kept", Some("value"));
    put(&mut client, &topic, "deleted", None);
    compact_away(&three, &topic, &[1], "deleted");
    three.take(2).kill();
    wait_for_isr(&three, 1, &topic, 1);
    fs::remove_dir_all(&directory).unwrap();
    fs::create_dir(&directory).unwrap();
    for (path, content) in backup {
        fs::write(path, content).unwrap();
    }
    three.start_broker(2);
    wait_for_isr(&three, 1, &topic, 2);
    // Nor does it stay in the quarantine.
    until(
        || three.broker(2).said(),
        |log| log.contains("-outdated-stray from quarantine: its copy is in sync"),
    );
    three.move_to(&topic, &[2]);
    assert!(serves(&mut three.client(2), &topic, "kept"));
    assert!(!serves(&mut three.client(2), &topic, "deleted"));
}

#[test]
fn tombstones_wait_a_week_at_most_for_a_running_replica() {
    let three = Three::start(&[&EAGER_CLEANER[..], &["replica.lag.time.max.ms=500"]].concat());
    let topic = three.topic_on("t", &[1, 2]);
    let mut client = three.client(1);
    three.broker(2).pause();
    put(&mut client, &topic, "missed", Some("value"));
    wait_for_isr(&three, 1, &topic, 1);
    for (key, days) in [("recent", 6), ("overdue", 8)] {
        // With this attribute, the base timestamp is the delete horizon.
        let tombstone = changed(keyed(now_ms() - days * DAY_MS, key, None), |batch| {
            batch[ATTRIBUTES + 1] |= DELETE_HORIZON as u8;
        });
        client.append(&topic, 0, tombstone);
    }
    compact_away(&three, &topic, &[1], "overdue");
    assert!(serves(&mut client, &topic, "recent"));
}

/// Restarts a follower whose records are two days old while the leader compacts later ones. Returns whether it has copied
/// its log again.
fn is_copied_again(meanwhile: impl FnOnce(&Path)) -> bool {
    let retention = "log.cleaner.delete.retention.ms=86400000";
    let mut three = Three::start(&[&EAGER_CLEANER[..], &[retention]].concat());
    let topic = three.topic_on("t", &[1, 2]);
    let mut client = three.client(1);
    client.append(&topic, 0, keyed(now_ms() - 2 * DAY_MS, "old", Some("old")));
    let note = three
        .broker(2)
        .partition(&topic, 0)
        .join("millstream.caught-up");
    until(|| note.exists(), |exists| *exists);
    three.take(2).stop();
    put(&mut client, &topic, "filler", Some("superseded"));
    compact_away(&three, &topic, &[1], "superseded");
    meanwhile(&note);
    three.start_broker(2);
    wait_for_isr(&three, 1, &topic, 2);
    three.broker(2).said().contains("copying t-0 again")
}

#[test]
fn a_restarted_replica_with_old_event_times_keeps_its_log() {
    assert!(!is_copied_again(|_| {}));
}

#[test]
fn a_replica_from_an_old_backup_is_copied_again_although_its_files_are_new() {
    assert!(is_copied_again(|note| {
        let numbers = format!("{} 1", now_ms() - 2 * DAY_MS);
        let crc = millstream::batch::crc32c(numbers.as_bytes());
        fs::write(note, format!("{numbers} {crc:08x}\n")).unwrap();
    }));
}

/// What else happens to a replica that is elected while it copies its log again.
#[derive(Clone, Copy, PartialEq)]
enum Mishap {
    None,
    Restart,
    FailedRestore,
}

fn unclean_election_during_a_recopy_keeps_old_keys(mishap: Mishap) {
    let mut three = Three::start(
        &[
            &EAGER_CLEANER[..],
            &[
                "replica.fetch.max.bytes=1",
                SHORT_SESSION,
                "unclean.leader.election.enable=true",
            ],
        ]
        .concat(),
    );
    let topic = three.topic_on("t", &[2, 3]);
    let mut client = three.client(2);
    // The first batch of the copy exhausts the throttle, which then stalls it.
    put(&mut client, &topic, "large", Some(&"x".repeat(900_000)));
    put(&mut client, &topic, "shared", Some("old value"));
    three.take(3).stop();
    put(&mut client, &topic, "shared", Some("superseded"));
    let is_served = || {
        put(&mut client, &topic, "shared", Some("new value"));
        serves(&mut client, &topic, "superseded")
    };
    until(is_served, |is_served| !is_served);
    let mut admin = three.client(1);
    set(
        &mut admin,
        TOPIC,
        "t",
        "leader.replication.throttled.replicas",
        "*",
    );
    set(
        &mut client,
        BROKER,
        "2",
        "leader.replication.throttled.rate",
        "1000",
    );
    three.start_broker(3);
    until(
        || three.broker(3).said(),
        |log| log.contains("-outdated-stray"),
    );
    match mishap {
        Mishap::None => {
            three.take(2).kill();
        }
        Mishap::Restart => {
            three.take(3).kill();
            three.take(2).kill();
            three.start_broker(3);
        }
        Mishap::FailedRestore => {
            let directory = three.broker(3).partition(&topic, 0);
            let entries = fs::read_dir(directory.parent().unwrap()).unwrap();
            let mut paths = entries.map(|entry| entry.unwrap().path());
            let entry = paths.find(|path| path.to_string_lossy().ends_with("-outdated-stray"));
            let state = entry.unwrap().join("millstream.outdated");
            let hidden = state.with_extension("hidden");
            fs::rename(&state, &hidden).unwrap();
            std::os::unix::fs::symlink(".", &state).unwrap();
            three.take(2).kill();
            until(
                || three.broker(3).said(),
                |log| log.contains("cannot be opened"),
            );
            fs::rename(&hidden, &state).unwrap();
            until(|| three.broker(3).said(), |log| log.contains("restored"));
        }
    }
    three.wait_for_leader(&topic, 3);
    let mut client = three.client(3);
    until(
        || client.fetch(&topic, 0, 0).response.high_watermark,
        |offset| *offset == 2,
    );
    assert!(serves(&mut client, &topic, "old value"));
    put(&mut client, &topic, "later", Some("later"));
    three.start_broker(2);
    wait_for_isr(&three, 3, &topic, 2);
}

#[test]
fn unclean_election_during_a_recopy_restores_the_old_log() {
    unclean_election_during_a_recopy_keeps_old_keys(Mishap::None);
}

#[test]
fn outdated_log_is_restored_after_a_restart() {
    unclean_election_during_a_recopy_keeps_old_keys(Mishap::Restart);
}

#[test]
fn a_failed_restore_of_an_outdated_log_is_retried() {
    unclean_election_during_a_recopy_keeps_old_keys(Mishap::FailedRestore);
}

#[test]
fn fetches_with_a_wrong_cluster_id_topic_id_or_broker_epoch_are_refused() {
    let three = Three::start(&[]);
    let topic = three.topic_on("t", &[1, 2]);
    let mut client = three.client(1);
    let stale = FetchRequest {
        replica_state: FetchReplicaState {
            replica_id: 2,
            replica_epoch: 0,
        },
        ..fetch_request(&topic, &[(0, 0)])
    };
    let error = client.fetch_all(17, &stale)[0].response.error_code;
    assert_eq!(error, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    let mut other_topic = stale.clone();
    other_topic.topics[0].topic_id.0[0] ^= 1;
    let error = client.fetch_all(17, &other_topic)[0].response.error_code;
    assert_eq!(error, ErrorCode::UNKNOWN_TOPIC_ID);
    let foreign = FetchRequest {
        cluster_id: Some("another".into()),
        ..stale
    };
    let response: FetchResponse<'_> = client.call(17, &foreign);
    assert_eq!(response.error_code, ErrorCode::INCONSISTENT_CLUSTER_ID);
    let warnings = until(
        || three.broker(1).said(),
        |log| log.contains("INCONSISTENT_CLUSTER_ID"),
    );
    assert!(!warnings.contains("UNKNOWN_TOPIC_ID"), "{warnings}");
}

#[test]
fn followers_that_serve_consumers_get_the_high_watermark_at_once() {
    let three = Three::start(&[
        "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector",
        "replica.fetch.wait.max.ms=600000",
        "replica.socket.timeout.ms=900000",
        "replica.lag.time.max.ms=900000",
    ]);
    let topic = three.topic_on("t", &[1, 2, 3]);
    for _ in 0..20 {
        let offset = three.client(1).append(&topic, 0, batch(&["a"]));
        for mut follower in [2, 3].map(|id| three.client(id)) {
            let fetch = || values(follower.fetch(&topic, 0, offset).records);
            until(fetch, |values| *values == ["a"]);
        }
    }
}

#[test]
fn a_follower_describes_its_producers() {
    let three = Three::start(&[]);
    let topic = three.topic_on("t", &[1, 2]);
    three.client(1).append(&topic, 0, sequenced(7, 0, 0, 3));
    let request = DescribeProducersRequest {
        topics: vec![DescribeProducersTopic {
            name: "t".into(),
            partition_indexes: vec![0],
        }],
    };
    let mut follower = three.client(2);
    until(|| partition(&mut follower, &topic), Option::is_some);
    let response: DescribeProducersResponse<'_> = follower.call(0, &request);
    let described = &response.topics[0].partitions[0];
    assert_eq!(described.error_code, ErrorCode::NONE);
    assert_eq!(described.active_producers[0].last_sequence, 2);
}

#[test]
fn a_throttled_follower_stops_after_the_fetch_that_uses_up_the_quota() {
    let three = Three::start(&[]);
    let mut client = three.client(1);
    let topic = three.topic_on("throttled", &[1]);
    let records = large(900_000);
    for _ in 0..4 {
        client.append(&topic, 0, records.clone());
    }
    set(
        &mut client,
        TOPIC,
        "throttled",
        "follower.replication.throttled.replicas",
        "*",
    );
    set(
        &mut three.client(2),
        BROKER,
        "2",
        "follower.replication.throttled.rate",
        "1",
    );
    assert_eq!(
        reassign(&mut client, &topic, Some(&[1, 2])),
        ErrorCode::NONE
    );
    until(|| three.log(2, &topic).len(), |bytes| *bytes > 0);
    // Records of a later topic reach the follower after a second fetch of the throttled one would have.
    let later = three.topic_on("later", &[1, 2]);
    client.append(&later, 0, batch(&["a"]));
    let copied = log_bytes(&three.broker(2).partition(&topic, 0));
    assert_eq!(copied, records.len() as u64);
}

#[test]
fn a_silent_follower_leaves_only_the_isr_of_the_partition_that_grows() {
    let three = Three::start(&["replica.lag.time.max.ms=2000"]);
    let [idle, busy] = ["idle", "busy"].map(|name| three.topic_on(name, &[1, 2]));
    let mut client = three.client(1);
    for topic in [&idle, &busy] {
        client.append(topic, 0, batch(&["a"]));
        wait_for_isr(&three, 1, topic, 2);
    }
    three.broker(2).pause();
    client.append(&busy, 0, batch(&["b"]));
    wait_for_isr(&three, 1, &busy, 1);
    assert_eq!(partition(&mut client, &idle).unwrap().isr_nodes.len(), 2);
    three.broker(2).resume();
    wait_for_isr(&three, 1, &busy, 2);
    // The session still has the idle partition.
    client.append(&idle, 0, batch(&["b"]));
    until(|| three.log(2, &idle) == three.log(1, &idle), |same| *same);
}
