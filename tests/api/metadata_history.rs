//! A broker keeps a copy of the metadata log, and obeys only controllers that continue it.

use crate::broker::{Broker, Directory, Topic, command, free_port, wait_until_closed};
use crate::client::Client;
use crate::describe_configs;
use crate::disks::copy;
use crate::members::until;
use crate::records::batch;
use crate::three::{partition, topic_on};
use crate::voters::quorum_request;
use millstream::metadata::{self, QuorumState, State};
use millstream::types::Uuid;
use millstream::wire::*;
use std::fs;
use std::path::PathBuf;

const ADVICE: &str = "millstream cluster recover";

fn start_controller(directory: &Directory, port: u16) -> Broker {
    wait_until_closed(port);
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{port}");
    Broker::start(
        directory,
        &[
            "process.roles=broker,controller",
            "controller.listener.names=CONTROLLER",
            "broker.session.timeout.ms=3600000",
            &listeners,
        ],
    )
}

/// The controller's node 1 and broker 2.
struct Nodes {
    port: u16,
    servers: String,
    controller_disk: Directory,
    broker_disk: Directory,
}

impl Nodes {
    fn start(settings: &[&str]) -> (Nodes, Broker, Broker) {
        let port = free_port();
        let nodes = Nodes {
            port,
            servers: format!("controller.quorum.bootstrap.servers=127.0.0.1:{port}"),
            controller_disk: Directory::new(),
            broker_disk: Directory::new(),
        };
        let controller = nodes.controller();
        let broker = nodes.broker(settings);
        (nodes, controller, broker)
    }

    fn controller(&self) -> Broker {
        start_controller(&self.controller_disk, self.port)
    }

    fn broker_settings(&self) -> [&str; 4] {
        [
            "process.roles=broker",
            "node.id=2",
            "controller.listener.names=CONTROLLER",
            &self.servers,
        ]
    }

    fn broker(&self, settings: &[&str]) -> Broker {
        let broker = Broker::start(
            &self.broker_disk,
            &[&self.broker_settings(), settings].concat(),
        );
        let _: DescribeClusterResponse =
            broker.client().call(1, &DescribeClusterRequest::default());
        broker
    }

    /// The last log line of a start that fails.
    fn refused_start(&self) -> String {
        let settings = [
            &self.broker_settings()[..],
            &["initial.broker.registration.timeout.ms=3000"],
        ]
        .concat();
        let output = command(&self.broker_disk.data(), &settings)
            .output()
            .expect("the binary runs");
        assert!(!output.status.success());
        let log = String::from_utf8_lossy(&output.stderr);
        log.lines().last().expect("an error").to_owned()
    }

    /// Copies the controller's disk while it is stopped.
    fn back_up(&self, controller: Broker) -> (Directory, Broker) {
        controller.kill();
        let backup = Directory::new();
        copy(&self.controller_disk.data(), backup.path());
        (backup, self.controller())
    }

    fn copy(&self) -> PathBuf {
        self.broker_disk.data().join(metadata::DIRECTORY)
    }

    fn files_of_copy(&self, extension: &str) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.copy()).into_iter().flatten().flatten();
        entries
            .map(|entry| entry.path())
            .filter(|path| path.extension().is_some_and(|found| found == extension))
            .collect()
    }

    /// What the copy holds, if it consists of one snapshot and one segment.
    fn read_copy(&self) -> Option<State> {
        let [snapshot] = &self.files_of_copy("checkpoint")[..] else {
            return None;
        };
        let [segment] = &self.files_of_copy("log")[..] else {
            return None;
        };
        let position = metadata::parse_snapshot_name(snapshot.file_name()?.to_str()?)?;
        let mut state = State::from_snapshot(&fs::read(snapshot).ok()?, position).ok()?;
        state.replay_log(&fs::read(segment).ok()?).ok()?;
        Some(state)
    }

    fn wait_for_copy_of(&self, topic: &Topic) {
        until(
            || {
                self.read_copy()
                    .is_some_and(|state| state.image.topic_by_id(topic.id).is_some())
            },
            |has_it| *has_it,
        );
    }
}

/// A topic on broker 2 with one record, created through that broker.
pub fn written_topic(broker: &Broker, name: &str) -> Topic {
    let mut client = broker.client();
    let topic = topic_on(&mut client, name, &[2]);
    until(
        || client.produce(&topic, 0, batch(&["first"])).error_code,
        |error| *error == ErrorCode::NONE,
    );
    topic
}

fn assert_keeps_its_record(broker: &Broker, topic: &Topic) {
    let mut client = broker.client();
    let response = until(
        || client.produce(topic, 0, batch(&["second"])),
        |response| response.error_code == ErrorCode::NONE,
    );
    assert_eq!(response.base_offset, 1);
}

fn assert_stops_with_advice(controller: Broker, directory: &Directory) {
    assert!(!controller.ended().success());
    let log = fs::read_to_string(directory.path().join("stderr")).expect("its log");
    assert!(
        log.contains("broker 2 has committed metadata") && log.contains(ADVICE),
        "{log}"
    );
}

#[test]
fn a_controller_of_another_cluster_changes_nothing_and_gets_no_requests() {
    let (nodes, controller, broker) = Nodes::start(&["broker.heartbeat.interval.ms=20"]);
    let topic = written_topic(&broker, "kept");
    controller.kill();
    let empty_disk = Directory::new();
    let foreign = start_controller(&empty_disk, nodes.port);
    until(
        || broker.said(),
        |log| log.contains("another cluster") && log.contains(ADVICE),
    );
    assert_keeps_its_record(&broker, &topic);

    let request = crate::metadata::by_name(&["misplaced"], true);
    let _: MetadataResponse = broker.client().call(12, &request);
    let misplaced = Topic {
        name: "misplaced".into(),
        ..topic
    };
    assert!(partition(&mut foreign.client(), &misplaced).is_none());
    until(|| foreign.said(), |log| log.contains(ADVICE));
    assert!(!foreign.said().contains("BrokerHeartbeat"));

    foreign.kill();
    let _controller = nodes.controller();
    written_topic(&broker, "resumed");
    assert_eq!(broker.said().matches(ADVICE).count(), 1);
}

#[test]
fn a_restored_controller_is_refused_and_stops_however_far_its_log_has_grown() {
    // One topic gives the restored log the same epoch and offsets as the lost one.
    for topics_per_run in [&[][..], &[1], &[9, 9, 9]] {
        let (nodes, controller, broker) = Nodes::start(&[]);
        let (backup, controller) = nodes.back_up(controller);
        let topic = written_topic(&broker, "young");
        controller.kill();
        for (run, topics) in topics_per_run.iter().enumerate() {
            let unseen = start_controller(&backup, free_port());
            for index in 0..*topics {
                topic_on(&mut unseen.client(), &format!("fork-{run}-{index}"), &[1]);
            }
            unseen.kill();
        }
        broker.pause();
        let restored = start_controller(&backup, nodes.port);
        broker.resume();
        assert_stops_with_advice(restored, &backup);
        until(
            || broker.said(),
            |log| log.contains("went backwards") && log.contains(ADVICE),
        );
        assert_keeps_its_record(&broker, &topic);
        let _controller = nodes.controller();
        written_topic(&broker, "resumed");
    }
}

#[test]
fn a_restarted_broker_refuses_older_metadata_and_another_cluster() {
    let (nodes, controller, broker) = Nodes::start(&[]);
    let (backup, controller) = nodes.back_up(controller);
    let topic = written_topic(&broker, "young");
    broker.stop();
    controller.kill();

    let restored = start_controller(&backup, nodes.port);
    let error = nodes.refused_start();
    assert!(
        error.contains("went backwards") && error.contains(ADVICE),
        "{error}"
    );
    assert_stops_with_advice(restored, &backup);

    let empty_disk = Directory::new();
    let foreign = start_controller(&empty_disk, nodes.port);
    let error = nodes.refused_start();
    assert!(
        error.contains("another cluster") && error.contains(ADVICE),
        "{error}"
    );
    foreign.kill();

    let _controller = nodes.controller();
    assert_keeps_its_record(&nodes.broker(&[]), &topic);
}

#[test]
fn the_copy_stays_bounded_and_is_rebuilt_after_damage() {
    let settings = ["metadata.log.max.record.bytes.between.snapshots=300"];
    let (nodes, _controller, mut broker) = Nodes::start(&settings);
    for index in 0..20 {
        nodes.wait_for_copy_of(&written_topic(&broker, &format!("topic-{index}")));
    }
    let sizes = nodes
        .files_of_copy("log")
        .into_iter()
        .flat_map(fs::metadata);
    assert!(sizes.map(|file| file.len()).sum::<u64>() < 1500);
    for extension in ["log", "checkpoint"] {
        broker.stop();
        for path in nodes.files_of_copy(extension) {
            let mut bytes = fs::read(&path).expect("readable");
            bytes.iter_mut().skip(70).for_each(|byte| *byte ^= 1);
            fs::write(path, bytes).expect("writable");
        }
        broker = nodes.broker(&settings);
        nodes.wait_for_copy_of(&written_topic(&broker, extension));
    }
}

#[test]
fn a_broker_serves_while_its_copy_cannot_be_written() {
    let (nodes, _controller, broker) = Nodes::start(&[]);
    broker.stop();
    fs::remove_dir_all(nodes.copy()).expect("a copy");
    std::os::unix::fs::symlink("missing", nodes.copy()).expect("writable");
    let broker = nodes.broker(&[]);
    let topic = written_topic(&broker, "meanwhile");
    assert_eq!(broker.said().matches("cannot update the copy").count(), 1);
    fs::remove_file(nodes.copy()).expect("the link");
    nodes.wait_for_copy_of(&topic);
}

#[test]
fn the_uncommitted_tail_of_a_kafka_broker_is_dropped() {
    let (nodes, _controller, broker) = Nodes::start(&[]);
    let topic = written_topic(&broker, "kept");
    broker.stop();
    // A second voter was being added, which the quorum never committed.
    let State {
        mut quorum,
        position,
        timestamp,
        ..
    } = nodes.read_copy().expect("a copy");
    let voter = |id| metadata::VoterNode {
        id: millstream::types::NodeId(id),
        directory: Uuid([7; 16]),
        endpoints: Vec::new(),
    };
    quorum.voters = Some(vec![voter(1), voter(5)]);
    let segment = nodes.files_of_copy("log").remove(0);
    let mut bytes = fs::read(&segment).expect("readable");
    bytes.extend(metadata::encode_control_batch(
        &quorum.records(),
        position.end,
        position.epoch,
        timestamp,
    ));
    fs::write(segment, bytes).expect("writable");
    let of_kafka = QuorumState {
        leader: None,
        epoch: position.epoch.0,
        voted: None,
        voted_directory: Uuid::ZERO,
        voters: None,
    };
    fs::write(nodes.copy().join(QuorumState::NAME), of_kafka.format()).expect("writable");
    assert_keeps_its_record(&nodes.broker(&[]), &topic);
}

#[test]
fn the_controller_checks_the_cluster_id_of_fetches() {
    let (directory, port) = (Directory::new(), free_port());
    let _controller = start_controller(&directory, port);
    let mut client = Client::connect(port);
    let fetch = FetchRequest {
        cluster_id: Some("another".into()),
        ..Default::default()
    };
    let response: FetchResponse = client.call(17, &fetch);
    assert_eq!(response.error_code, ErrorCode::INCONSISTENT_CLUSTER_ID);
    let fetch = FetchSnapshotRequest {
        cluster_id: Some("another".into()),
        ..Default::default()
    };
    let response: FetchSnapshotResponse = client.call(1, &fetch);
    assert_eq!(response.error_code, ErrorCode::INCONSISTENT_CLUSTER_ID);
}

#[test]
fn a_position_outside_of_a_snapshot_is_out_of_range() {
    let (directory, port) = (Directory::new(), free_port());
    let _controller = start_controller(&directory, port);
    let mut client = Client::connect(port);
    let mut fetch = |position, further| {
        let quorum: DescribeQuorumResponse = client.call(2, &quorum_request());
        let log = &quorum.topics[0].partitions[0];
        let request = FetchSnapshotRequest {
            topics: vec![FetchSnapshotTopic {
                name: "__cluster_metadata".into(),
                partitions: vec![FetchSnapshotPartition {
                    snapshot_id: FetchSnapshotId {
                        end_offset: log.high_watermark + further,
                        epoch: log.leader_epoch,
                    },
                    position,
                    ..Default::default()
                }],
            }],
            ..Default::default()
        };
        let response: FetchSnapshotResponse = client.call(1, &request);
        response.topics[0].partitions[0].error_code
    };
    // The snapshot of an offset is offered only while the log ends there.
    for (position, expected) in [
        (0, ErrorCode::NONE),
        (1 << 40, ErrorCode::POSITION_OUT_OF_RANGE),
        (-1, ErrorCode::POSITION_OUT_OF_RANGE),
    ] {
        until(|| fetch(position, 0), |error| *error == expected);
    }
    assert_eq!(fetch(1 << 40, 1000), ErrorCode::SNAPSHOT_NOT_FOUND);
}

#[test]
fn a_healthy_controller_refuses_nothing_and_describes_observers_and_configs() {
    let (nodes, controller, _broker) = Nodes::start(&[]);
    assert!(
        !controller.said().contains("refused"),
        "{}",
        controller.said()
    );
    let mut client = Client::connect(nodes.port);
    let request = quorum_request();
    let response: DescribeQuorumResponse = client.call(2, &request);
    let [observer] = &response.topics[0].partitions[0].observers[..] else {
        panic!("{response:?}")
    };
    assert_eq!(observer.replica_id, 2);
    assert_ne!(observer.replica_directory_id, Uuid::ZERO);
    assert!(observer.last_caught_up_timestamp > 0);

    let request = describe_configs::request(metadata::Resource::BROKER, "1", Some(&["node.id"]));
    let response: DescribeConfigsResponse = client.call(4, &request);
    assert_eq!(response.results[0].configs[0].value.as_deref(), Some("1"));
}
