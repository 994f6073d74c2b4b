//! The settings of tiered storage, `__remote_log_metadata`, and what a broker refuses to start with.

use crate::broker::{self, Broker, Directory, Topic};
use crate::client::Client;
use crate::command_line::run_at;
use crate::list_offsets;
use crate::members::until;
use crate::metadata;
use crate::metadata_log::tree;
use crate::records::{batch, builder, large, now_ms, values};
use crate::settings::{BROKER, DELETE, SET, TOPIC, alter, described, set, value};
use crate::three::{Three, reassign};
use crate::voters::Voters;
use millstream::types::Timestamp;
use millstream::wire::*;
use millstream_remote::METADATA_TOPIC;
use std::fs;
use std::io::Read;
use std::net::TcpListener;
use std::process::Command;

const TIERED: [(&str, &str); 2] = [
    ("remote.storage.enable", "true"),
    ("internal.segment.bytes", "2000"),
];
const COMMON: [&str; 5] = [
    "remote.log.storage.system.enable=true",
    "remote.log.manager.task.interval.ms=50",
    "rlmm.config.remote.log.metadata.topic.num.partitions=1",
    "log.initial.task.delay.ms=0",
    "log.retention.check.interval.ms=50",
];
const IGNORE: &str = "millstream.ignore.unsupported=tiered-storage";
const LATEST_TIERED: i64 = -5;

/// The settings of a broker whose store is that directory.
fn tiering(store: &Directory) -> Vec<&'static str> {
    let root = format!("rsm.config.storage.root={}", store.path().display());
    let backend = "rsm.config.storage.backend.class=io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage";
    [&COMMON[..], &[backend, root.leak()]].concat()
}

/// The log of a broker that does not start.
fn refusal(directory: &Directory, settings: &[&str]) -> String {
    let status = Broker::spawn(directory, broker::command(&directory.data(), settings)).ended();
    let log = fs::read_to_string(directory.path().join("stderr")).expect("its log");
    assert!(
        !status.success() && !log.contains("the broker is ready"),
        "{log}"
    );
    log
}

fn last_tiered_offset(client: &mut Client, topic: &Topic) -> i64 {
    let request = list_offsets::request(topic, &[(0, LATEST_TIERED)]);
    client.call::<ListOffsetsResponse>(9, &request).topics[0].partitions[0].offset
}

/// Rolls a segment, and waits until it is in the remote tier.
fn upload(client: &mut Client, topic: &Topic) {
    client.append(topic, 0, large(1500));
    let next = client.append(topic, 0, large(1500));
    until(
        || last_tiered_offset(client, topic),
        |last| *last == next - 1,
    );
}

fn metadata_topic(client: &mut Client) -> (Topic, MetadataPartitionResponse) {
    let request = metadata::all_topics();
    let find = || {
        let topics = client.call::<MetadataResponse>(12, &request).topics;
        topics
            .into_iter()
            .find(|topic| topic.name.as_deref() == Some(METADATA_TOPIC))
    };
    let found = until(find, Option::is_some).expect("it is there");
    assert!(
        !found.is_internal && found.partitions.len() == 1,
        "{found:?}"
    );
    (
        Topic {
            name: METADATA_TOPIC.into(),
            id: found.topic_id,
        },
        found.partitions[0].clone(),
    )
}

/// The numbers of threads that download and that upload.
fn remote_threads(broker: &Broker) -> [usize; 2] {
    let tasks = fs::read_dir(format!("/proc/{}/task", broker.pid())).expect("it runs");
    let names: Vec<_> = tasks
        .filter_map(|task| fs::read_to_string(task.ok()?.path().join("comm")).ok())
        .collect();
    ["download-", "upload-"].map(|kind| names.iter().filter(|name| name.starts_with(kind)).count())
}

#[test]
fn topic_settings_are_validated_as_in_kafka() {
    let (directory, store) = (Directory::new(), Directory::new());
    let broker = Broker::start(&directory, &tiering(&store));
    let (client, enable) = (&mut broker.client(), "remote.storage.enable");
    broker.topic_with(
        "t",
        1,
        &[
            TIERED[0],
            ("retention.ms", "1000"),
            ("retention.bytes", "1000"),
        ],
    );
    for (changes, why) in [
        (
            &[("cleanup.policy", "compact,delete")][..],
            "only supports topics with cleanup.policy=delete",
        ),
        (
            &[("local.retention.ms", "1001")],
            "must not be more than retention.ms property value: 1000",
        ),
        (
            &[("local.retention.bytes", "-1")],
            "must not be -1 as retention.bytes value is set as 1000",
        ),
        (
            &[("remote.copy.lag.ms", "1001")],
            "must not exceed local.retention.ms (effective value: 1000)",
        ),
        (
            &[
                ("remote.copy.lag.bytes", "9"),
                ("local.retention.bytes", "8"),
            ],
            "(effective value: 8)",
        ),
        (
            &[
                ("remote.log.copy.disable", "true"),
                ("local.retention.ms", "5"),
            ],
            "must be set to the identical value",
        ),
        (
            &[(enable, "false")],
            "It is invalid to disable remote storage without deleting remote data",
        ),
    ] {
        let changes: Vec<_> = changes
            .iter()
            .map(|&(name, value)| (name, SET, Some(value)))
            .collect();
        let (error, message) = alter(client, 1, TOPIC, "t", &changes);
        assert!(
            error == ErrorCode::INVALID_CONFIG
                && message.as_ref().is_some_and(|it| it.contains(why)),
            "{message:?}"
        );
    }
    assert_eq!(
        alter(client, 1, TOPIC, "t", &[(enable, DELETE, None)]).0,
        ErrorCode::INVALID_CONFIG
    );
    let too_long = [("log.local.retention.ms", SET, Some("999999999999"))];
    assert_eq!(
        alter(client, 1, BROKER, "", &too_long).0,
        ErrorCode::INVALID_REQUEST
    );
    set(client, TOPIC, "t", "remote.log.delete.on.disable", "true");
    set(client, TOPIC, "t", enable, "false");
    set(client, TOPIC, "t", "cleanup.policy", "compact");
}

#[test]
fn unsupported_stores_are_refused_by_name_if_a_topic_needs_them_and_the_feature_is_not_ignored() {
    let (directory, store) = (Directory::new(), Directory::new());
    let unsupported = [
        (
            "remote.log.storage.manager.class.name=com.example.Plugin",
            "com.example.Plugin",
        ),
        (
            "remote.log.metadata.manager.class.name=com.example.Catalog",
            "com.example.Catalog",
        ),
        (
            "rsm.config.encryption.enabled=true",
            "rsm.config.encryption.enabled",
        ),
        (
            "rlmm.config.remote.log.metadata.topic.min.isr=0",
            "topic.min.isr",
        ),
        ("rsm.config.storage.root=", "rsm.config.storage.root"),
    ];
    let with = |setting: &'static str| [&tiering(&store)[..], &[setting]].concat();
    for (setting, name) in unsupported {
        let broker = Broker::start(&directory, &with(setting));
        let log = broker.said();
        let warning = log.lines().find(|it| it.contains("tiered storage is off"));
        assert!(warning.is_some_and(|it| it.contains(name)), "{log}");
        broker.stop();
    }
    let broker = Broker::start(&directory, &tiering(&store));
    broker.topic_with("archive", 1, &TIERED);
    broker.stop();
    let before = tree(&directory.data());
    for (setting, name) in unsupported {
        let log = refusal(&directory, &with(setting));
        let error = log.lines().last().unwrap_or_default();
        assert!(error.contains(name) && error.contains("archive"), "{log}");
    }
    assert!(tree(&directory.data()) == before);
    let settings = [
        &tiering(&store)[..],
        &["rsm.config.encryption.enabled=true", IGNORE],
    ]
    .concat();
    let broker = Broker::start(&directory, &settings);
    assert!(
        broker.said().contains("tiered storage is off"),
        "{}",
        broker.said()
    );
    assert_eq!(remote_threads(&broker), [0, 0]);
}

#[test]
fn check_of_a_voter_sees_a_tiered_topic_that_is_newer_than_every_registration() {
    let (mut voters, store) = (Voters::new(3).steady(), Directory::new());
    voters
        .settings
        .extend(tiering(&store).into_iter().map(String::from));
    voters.start(&[1, 2, 3]);
    let unsupported = ["rsm.config.encryption.enabled=true"];
    voters.check(1, &unsupported).ok();
    let create = [
        "topics",
        "create",
        "archive",
        "-r",
        "3",
        "-c",
        "remote.storage.enable=true",
    ];
    run_at(voters.node(1), &create, b"").ok();
    until(
        || voters.check(1, &unsupported),
        |ran| {
            ran.err
                .contains("topic archive has remote.storage.enable=true")
        },
    );
}

#[test]
fn single_node_without_its_store_leaves_a_tiered_topic_alone() {
    let (directory, store) = (Directory::new(), Directory::new());
    let broker = Broker::start(&directory, &tiering(&store));
    let topic = broker.topic_with(
        "archive",
        1,
        &[&TIERED[..], &[("local.retention.bytes", "1")]].concat(),
    );
    broker.client().append(&topic, 0, batch(&["first"]));
    upload(&mut broker.client(), &topic);
    let first_segment = broker.partition(&topic, 0).join("00000000000000000000.log");
    until(|| first_segment.exists(), |exists| !exists);
    broker.stop();
    let broker = Broker::start(&directory, &[]);
    let other = broker.topic_with("other", 1, &[]);
    broker.client().append(&other, 0, batch(&["served"]));
    let fetched = broker.client().fetch(&topic, 0, 0);
    assert!(fetched.records.is_empty() && !fetched.response.error_code.is_none());
    assert!(
        broker
            .said()
            .contains("topic archive has remote.storage.enable=true")
    );
    let health = run_at(&broker, &["cluster", "health"], b"").out;
    assert!(
        health.contains("broker 1 has no tiered storage for 'archive'"),
        "{health}"
    );
    let report = run_at(&broker, &["doctor", "-i", "1", "--json"], b"").out;
    assert!(report.contains("missing_remote_storage"), "{report}");
    broker.stop();
    // Apache Kafka leaves this folder.
    fs::create_dir_all(directory.data().join("remote-log-index-cache")).expect("writable");
    let broker = Broker::start(&directory, &tiering(&store));
    let fetched = until(
        || broker.client().fetch(&topic, 0, 0),
        |fetched| !fetched.records.is_empty(),
    );
    assert_eq!(values(fetched.records)[0], "first");
}

#[test]
fn controller_gives_no_tiered_replica_to_a_broker_without_a_store() {
    let store = Directory::new();
    let mut three = Three::start(&tiering(&store));
    three.take(3).stop();
    three.start_broker_with(3, &["remote.log.storage.system.enable=false"]);
    three.topic_on("local", &[1, 3]);
    let create = "topics create -c remote.storage.enable=true --replica-assignment";
    three.run(&format!("{create} 1:2 tiered"), "").ok();
    for command in [
        &format!("{create} 1:3 other"),
        "configs alter topic local --set remote.storage.enable=true",
        "topics alter tiered -p 3",
    ] {
        let error = three.run(command, "").failed(1);
        assert!(error.contains("Broker 3 has no tiered storage"), "{error}");
    }
    let tiered = three.topic_on("later", &[1, 2]);
    set(
        &mut three.client(1),
        TOPIC,
        "later",
        "remote.storage.enable",
        "true",
    );
    assert_eq!(
        reassign(&mut three.client(1), &tiered, Some(&[1, 3])),
        ErrorCode::INVALID_REPLICA_ASSIGNMENT
    );
}

#[test]
fn thread_counts_apply_at_the_next_start() {
    let (directory, store) = (Directory::new(), Directory::new());
    let settings = [&tiering(&store)[..], &["num.shards=1"]].concat();
    let broker = Broker::start(&directory, &settings);
    let limits = "up to 10 threads read the remote tier, and 20 write it";
    assert!(broker.said().contains(limits));
    // Idle pools have one thread each.
    until(|| remote_threads(&broker), |threads| *threads == [1, 1]);
    for (name, count) in [
        ("remote.log.reader.threads", "5"),
        ("remote.log.manager.copier.thread.pool.size", "6"),
        ("remote.log.manager.expiration.thread.pool.size", "1"),
    ] {
        set(&mut broker.client(), BROKER, "", name, count);
    }
    broker.stop();
    let broker = Broker::start(&directory, &settings);
    let limits = "up to 5 threads read the remote tier, and 7 write it";
    assert!(broker.said().contains(limits));
}

#[test]
fn hung_store_delays_no_shutdown_and_its_keys_stay_secret() {
    const KEYS: [(&str, &str); 2] = [
        ("rsm.config.storage.aws.access.key.id", "AKIAHIDDENID"),
        ("rsm.config.storage.aws.secret.access.key", "hidden-words"),
    ];
    let (directory, endpoint) = (
        Directory::new(),
        TcpListener::bind("127.0.0.1:0").expect("a port"),
    );
    endpoint.set_nonblocking(true).expect("a socket");
    let mut own = vec![
        "rsm.config.storage.backend.class=io.aiven.kafka.tieredstorage.storage.s3.S3Storage"
            .to_owned(),
        "rsm.config.storage.s3.bucket.name=logs".to_owned(),
        "rsm.config.storage.s3.region=us-east-1".to_owned(),
        "rsm.config.storage.s3.path.style.access.enabled=true".to_owned(),
        "rsm.config.storage.s3.api.call.timeout=3600000".to_owned(),
        "rsm.config.storage.s3.api.call.attempt.timeout=3600000".to_owned(),
        format!(
            "rsm.config.storage.s3.endpoint.url=http://{}",
            endpoint.local_addr().expect("bound")
        ),
    ];
    own.extend(KEYS.map(|(name, key)| format!("{name}={key}")));
    let settings: Vec<&str> = COMMON
        .into_iter()
        .chain(own.iter().map(String::as_str))
        .collect();
    let broker = Broker::start(&directory, &settings);
    let (topic, client) = (broker.topic_with("t", 1, &TIERED), &mut broker.client());
    client.append(&topic, 0, large(1500));
    client.append(&topic, 0, large(1500));
    let (mut request, _) = until(|| endpoint.accept(), Result::is_ok).expect("a connection");
    request.read_exact(&mut [0]).expect("a request");
    client.append(&topic, 0, large(1500));

    let (properties, bundle) = (
        directory.path().join("server.properties"),
        directory.path().join("bundle.tar.gz"),
    );
    fs::write(&properties, settings.join("\n")).expect("writable");
    let (config, output) = (
        format!("--config={}", properties.display()),
        format!("--output={}", bundle.display()),
    );
    run_at(
        &broker,
        &["debug", "bundle", "--interval=1", &config, &output],
        b"",
    );
    let unpacked = Command::new("tar")
        .arg("-xzOf")
        .arg(&bundle)
        .output()
        .expect("tar runs");
    let texts = [
        String::from_utf8_lossy(&unpacked.stdout).into_owned(),
        broker.said(),
    ];
    assert!(texts[0].contains("remote.log.storage.system.enable"));
    for (name, key) in KEYS {
        assert!(described(client, BROKER, "1", name).is_none_or(|(value, _)| value.is_none()));
        assert!(
            texts.iter().all(|text| !text.contains(key)),
            "{name} is shown"
        );
    }
    broker.stop();
}

#[test]
fn unreadable_metadata_record_is_skipped_and_a_changed_partition_count_pauses_tiering() {
    let (directory, store) = (Directory::new(), Directory::new());
    let broker = Broker::start(&directory, &tiering(&store));
    let (topic, client) = (broker.topic_with("t", 1, &TIERED), &mut broker.client());
    upload(client, &topic);
    let (metadata, _) = metadata_topic(client);
    for (name, expected) in [
        ("retention.ms", "-1"),
        ("cleanup.policy", "delete"),
        ("min.insync.replicas", "1"),
    ] {
        assert_eq!(
            value(client, TOPIC, METADATA_TOPIC, name).as_deref(),
            Some(expected)
        );
    }
    let mut unknown = builder();
    unknown.push(Timestamp(now_ms()), None, Some(&[1, 9, 0]), &[]);
    client.append(&metadata, 0, unknown.finish());
    upload(client, &topic);
    assert!(
        broker
            .said()
            .contains("unknown record: frame version 1, type 9"),
        "{}",
        broker.said()
    );
    broker.stop();
    let settings = [
        &tiering(&store)[..],
        &["rlmm.config.remote.log.metadata.topic.num.partitions=2"],
    ]
    .concat();
    let broker = Broker::start(&directory, &settings);
    until(
        || broker.said(),
        |log| log.contains("it has 1 partitions, but rlmm.config."),
    );
    assert!(!broker.said().contains("loaded the metadata"));
}

#[test]
fn replicas_follow_metadata_that_another_broker_leads_and_restore_what_it_loses() {
    let store = Directory::new();
    let mut three = Three::start(&tiering(&store));
    let topic = three.topic_on("t", &[2]);
    TIERED
        .iter()
        .for_each(|(name, value)| set(&mut three.client(2), TOPIC, "t", name, value));
    let (metadata, partition) = metadata_topic(&mut three.client(1));
    assert_eq!(partition.replica_nodes.len(), 3);
    three.move_to(&metadata, &[1]);
    upload(&mut three.client(2), &topic);

    three.delete_topic(METADATA_TOPIC);
    until(
        || three.broker(2).said(),
        |log| log.contains("writing those of 1 segments again"),
    );
    upload(&mut three.client(2), &topic);
    three.take(2).kill();
    three.start_broker(2);
    until(
        || three.broker(2).said(),
        |log| log.contains("loaded the metadata of 3 remote segments"),
    );
}
