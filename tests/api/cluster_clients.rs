//! What clients see of a cluster, and that they cannot hold up its own traffic.

use crate::broker::{Broker, Directory, Topic, free_port};
use crate::client::{Client, PRODUCE, fetch_request, produce_request};
use crate::lifecycle::failure;
use crate::members::{
    COMMIT, all_loaded, commit, commit_request, find, nowhere, offsets, the_error, until,
};
use crate::metadata;
use crate::records::large;
use crate::settings::{BROKER, SET, alter, set};
use crate::three::{Three, partition, topic_on};
use millstream::wire::*;

const NAMES: &str = "controller.listener.names=CONTROLLER";
const IGNORE_TRANSACTIONS: &str = "millstream.ignore.unsupported=transactions";

/// Node 1, which is broker and controller, and brokers with settings of their own that join it one by one.
struct Growing {
    first: Broker,
    directories: [Directory; 3],
    controller_port: u16,
    /// Of a listener that only node 1 has.
    other_port: u16,
}

impl Growing {
    fn start(settings: &[&str]) -> Growing {
        let directories = [(); 3].map(|()| Directory::new());
        crate::metadata_log::format(&directories[0].data(), 33);
        let (controller_port, other_port) = (free_port(), free_port());
        let listeners = format!(
            "listeners=PLAINTEXT://127.0.0.1:0,OTHER://127.0.0.1:{other_port},CONTROLLER://127.0.0.1:{controller_port}"
        );
        let own = [
            NAMES,
            &listeners,
            "num.shards=1",
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,OTHER:PLAINTEXT",
        ];
        let first = Broker::start(&directories[0], &[&own, settings].concat());
        Growing {
            first,
            directories,
            controller_port,
            other_port,
        }
    }

    fn join(&self, id: usize, settings: &[&str]) -> Broker {
        let node = format!("node.id={id}");
        let servers = format!(
            "controller.quorum.bootstrap.servers=127.0.0.1:{}",
            self.controller_port
        );
        let own = [
            NAMES,
            &node,
            &servers,
            "num.shards=1",
            "process.roles=broker",
        ];
        let broker = Broker::start(&self.directories[id - 1], &[&own, settings].concat());
        let mut client = self.first.client();
        until(
            || client.call(1, &DescribeClusterRequest::default()),
            |cluster: &DescribeClusterResponse| {
                cluster
                    .brokers
                    .iter()
                    .any(|known| known.port == i32::from(broker.port()))
            },
        );
        broker
    }
}

/// A topic's partitions; asking creates the topic.
fn partitions(client: &mut Client, version: i16, name: &str) -> Vec<MetadataPartitionResponse> {
    let request = metadata::by_name(&[name], true);
    let fetch = || {
        client.call::<MetadataResponse>(version, &request).topics[0]
            .partitions
            .to_vec()
    };
    until(fetch, |partitions| !partitions.is_empty())
}

#[test]
fn full_request_budget_does_not_block_fetches() {
    let three = Three::start(&[
        "num.shards=1",
        "queued.max.request.bytes=100000",
        "socket.request.max.bytes=100000",
    ]);
    let topic = three.topic_on("full", &[2, 3]);
    three.broker(3).pause();
    // The first produce holds the budget, and the others queue for it.
    let mut producers = [(); 3].map(|()| three.client(2));
    for producer in &mut producers {
        producer.send(
            PRODUCE,
            &produce_request(-1, &topic, vec![(0, large(60_000))]),
        );
    }
    until(|| three.log(2, &topic).len(), |bytes| *bytes > 0);
    // This fetch is too large for one receive.
    let many: Vec<(i32, i64)> = (0..2800).map(|index| (index, 0)).collect();
    assert_eq!(
        three
            .client(2)
            .fetch_all(12, &fetch_request(&topic, &many))
            .len(),
        many.len()
    );
    assert!(
        three.log(2, &topic).len() < 100_000,
        "the budget still holds"
    );
    three.broker(3).resume();
    for producer in &mut producers {
        let (response, _) = producer.receive::<ProduceResponse>(PRODUCE);
        assert_eq!(
            response.responses[0].partition_responses[0].error_code,
            ErrorCode::NONE
        );
    }
    assert_eq!(three.log(3, &topic).len(), three.log(2, &topic).len());
}

#[test]
fn offset_fetch_reads_at_the_high_watermark_without_waiting() {
    let three = Three::start(&["offsets.commit.timeout.ms=60000"]);
    let topic = three.topic_on("read", &[1]);
    let log = three.topic_on("__consumer_offsets", &[1, 2]);
    all_loaded(three.broker(1));
    let (mut writer, mut reader) = (three.client(1), three.client(1));
    commit(&mut writer, "quiet", &topic, &[(0, 7)]);
    commit(&mut writer, "busy", &topic, &[(0, 1)]);
    three.broker(2).pause();
    let before = three.log(1, &log).len();
    writer.send(COMMIT, &commit_request("busy", &topic, &[(0, 2)]));
    until(|| three.log(1, &log).len(), |bytes| *bytes > before);
    assert_eq!(offsets(&mut reader, "quiet", &topic, &[0]), [7]);
    assert_eq!(offsets(&mut reader, "busy", &topic, &[0]), [1]);
    three.broker(2).resume();
    assert_eq!(the_error(&writer.receive(COMMIT).0), ErrorCode::NONE);
    assert_eq!(offsets(&mut reader, "busy", &topic, &[0]), [2]);
}

#[test]
fn metadata_hides_brokers_that_the_client_cannot_reach() {
    let cluster = Growing::start(&[]);
    let second = cluster.join(2, &[]);
    let mut client = cluster.first.client();
    topic_on(&mut client, "t", &[2, 1]);
    for (version, error) in [
        (5, ErrorCode::LEADER_NOT_AVAILABLE),
        (6, ErrorCode::LISTENER_NOT_FOUND),
    ] {
        let seen = partitions(&mut Client::connect(cluster.other_port), version, "t").remove(0);
        assert_eq!(
            (seen.error_code, seen.leader_id, seen.offline_replicas),
            (error, -1, vec![2])
        );
    }
    second.stop();
    let seen = until(
        || partitions(&mut client, 0, "t").remove(0),
        |seen| seen.replica_nodes == [1],
    );
    assert_eq!(seen.error_code, ErrorCode::REPLICA_NOT_AVAILABLE);
    let seen = partitions(&mut client, 1, "t").remove(0);
    assert_eq!(
        (seen.error_code, seen.replica_nodes),
        (ErrorCode::NONE, vec![2, 1])
    );
}

#[test]
fn auto_created_topics_follow_the_settings_of_the_broker() {
    let cluster = Growing::start(&["num.partitions=2"]);
    let second = cluster.join(
        2,
        &[
            "num.partitions=3",
            "default.replication.factor=2",
            "offsets.topic.replication.factor=3",
            "offsets.topic.num.partitions=1",
        ],
    );
    let created = partitions(&mut second.client(), 12, "own");
    assert_eq!((created.len(), created[0].replica_nodes.len()), (3, 2));
    assert_eq!(
        find(&mut second.client(), "g"),
        ErrorCode::COORDINATOR_NOT_AVAILABLE
    );
    let third = cluster.join(3, &[]);
    assert_eq!(partitions(&mut third.client(), 12, "inherited").len(), 2);
    assert_eq!(
        partitions(&mut second.client(), 12, "__consumer_offsets")[0]
            .replica_nodes
            .len(),
        3
    );
}

#[test]
fn offsets_topic_of_a_single_node_grows_when_brokers_join() {
    let cluster = Growing::start(&[
        "offsets.topic.replication.factor=3",
        "offsets.topic.num.partitions=1",
    ]);
    let (topic, mut client) = (cluster.first.topic("t", 1), cluster.first.client());
    assert_eq!(find(&mut client, "g"), ErrorCode::NONE);
    all_loaded(&cluster.first);
    commit(&mut client, "g", &topic, &[(0, 5)]);
    let _others = [cluster.join(2, &[]), cluster.join(3, &[])];
    let log = Topic {
        name: "__consumer_offsets".into(),
        ..nowhere()
    };
    until(
        || partition(&mut client, &log).unwrap(),
        |log| log.isr_nodes.len() == 3,
    );
}

#[test]
fn short_internal_topic_is_reported_and_grows_when_the_last_broker_returns() {
    let mut three = Three::start(&["offsets.topic.num.partitions=1"]);
    three.topic_on("t", &[1, 2, 3]);
    three.take(2).stop();
    let log = three.topic_on("__consumer_offsets", &[1]);
    three.topic_on("__transaction_state", &[1]);
    crate::findings::await_health(
        three.broker(1),
        "short_internal_topic",
        "1 replica instead of 3",
    );
    three.start_broker(2);
    crate::changed_disks::wait_for_isr(&three, &log, 3);
    let described = three.run("topics describe __transaction_state", "").ok();
    assert!(described.contains("min.insync.replicas=2"), "{described}");
}

#[test]
fn controller_of_running_brokers_does_not_start_without_its_listener() {
    let cluster = Growing::start(&[]);
    let second = cluster.join(2, &[]);
    cluster.first.kill();
    let in_use = format!(
        "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{}",
        second.port()
    );
    let error = failure(&cluster.directories[0].data(), &[NAMES, &in_use]);
    assert!(error.contains("which broker 2 needs"), "{error}");
}

#[test]
fn ignoring_transactions_is_still_accepted_and_has_no_effect() {
    let three = Three::start(&[IGNORE_TRANSACTIONS]);
    three.topic_on("__transaction_state", &[2]);
    assert_eq!(
        crate::transactor::Transactor::new(three.broker(2), "t").epoch,
        0
    );
}

#[test]
fn controller_that_is_pointed_at_another_node_founds_no_cluster() {
    let (directory, port) = (Directory::new(), free_port());
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.12:{port}");
    let servers = format!("controller.quorum.bootstrap.servers=127.0.0.11:{port}");
    let log = failure(&directory.data(), &[NAMES, &listeners, &servers]);
    assert!(log.contains("process.roles=broker"), "{log}");
    assert!(!directory.data().exists());
    // A wildcard listener includes that address, and an existing cluster keeps starting.
    let everywhere = listeners.replace("127.0.0.12", "0.0.0.0");
    Broker::start(&directory, &[NAMES, &everywhere, &servers]).stop();
    let broker = Broker::start(&directory, &[NAMES, &listeners, &servers]);
    assert!(broker.said().contains("not an address of this node"));
}

#[test]
fn controller_listener_only_removes_cordoned_directories() {
    let cluster = Growing::start(&[]);
    let second = cluster.join(2, &[]);
    let path = cluster.directories[1].data().display().to_string();
    let mut controller = Client::connect(cluster.controller_port);
    let mut cordon = |value| {
        alter(
            &mut controller,
            1,
            BROKER,
            "2",
            &[("cordoned.log.dirs", SET, Some(value))],
        )
        .0
    };
    assert_eq!(cordon(&path), ErrorCode::INVALID_CONFIG);
    set(
        &mut second.client(),
        BROKER,
        "2",
        "cordoned.log.dirs",
        &path,
    );
    until(|| cordon(&path), |error| *error == ErrorCode::NONE);
    assert_eq!(cordon("no-such-dir"), ErrorCode::INVALID_CONFIG);
    assert_eq!(cordon(""), ErrorCode::NONE);
}
