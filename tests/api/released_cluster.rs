//! The directories of a three-node cluster written by release e0c0ccb open with everything in them.
//!
//! `released_cluster.tar.zst` holds the log directories `1/` (also the controller's), `2/` and `3/`, the
//! output of that release's commands in `expected.json`, and the script that wrote them. There are
//! replicated, compacted, trimmed and deleted topics, settings, offsets of both group protocols, idempotent
//! producers and metadata snapshots. Node 3 was killed: it lacks the newest records and commits, and still
//! holds a deleted topic whose name has been reused.

use crate::broker::{Broker, Directory, Topic};
use crate::command_line::run_at;
use crate::members::until;
use crate::metadata;
use crate::records::sequenced;
use crate::released::{AGELESS, still_says, unpack};
use crate::three::{Three, partition};
use crate::voters::Voters;
use millstream::wire::*;
use serde_json::Value;
use std::fs;

/// The producer that wrote sequences 0 to 4 to the topic `idempotent`, in one batch.
const PRODUCER_ID: i64 = 2003;
/// Each of the three brokers had taken a block of a thousand producer ids.
const FIRST_UNUSED_PRODUCER_ID: i64 = 3000;
const LEADERS_STAY: &str = "auto.leader.rebalance.enable=false";

#[test]
fn released_cluster_keeps_its_records_settings_and_offsets() {
    let (mut three, expected) = start_released_cluster();
    assert_serves(three.broker(1), &expected);
    let orders = topic(&three, "orders");
    assert!(!three.log(1, &orders).is_empty());
    assert_eq!(three.log(3, &orders), three.log(1, &orders));

    for id in [3, 2, 1] {
        three.take(id).stop();
    }
    for id in 1..=3 {
        three.start_broker(id);
    }
    wait_for_full_isr(&three);
    assert_serves(three.broker(1), &expected);
}

#[test]
fn released_cluster_keeps_its_producer_state() {
    let (three, _) = start_released_cluster();
    let topic = topic(&three, "idempotent");
    let partition = partition(&mut three.client(1), &topic).expect("the topic exists");
    three.wait_for_leader(&topic, partition.leader_id);
    let mut leader = three.client(partition.leader_id as usize);
    let retry = sequenced(PRODUCER_ID, 0, 0, 5);
    assert_eq!(leader.append(&topic, 0, retry), 0);
    let next = sequenced(PRODUCER_ID, 0, 5, 1);
    assert_eq!(leader.append(&topic, 0, next), 5);

    let response = until(
        || leader.call(5, &InitProducerIdRequest::default()),
        |response: &InitProducerIdResponse| response.error_code == ErrorCode::NONE,
    );
    assert!(response.producer_id >= FIRST_UNUSED_PRODUCER_ID);
}

#[test]
fn released_cluster_becomes_a_quorum_of_three() {
    let (directories, expected) = released_directories();
    let mut voters = Voters::on(directories.into());
    voters.settings = AGELESS.map(String::from).into();
    voters.settings.push(LEADERS_STAY.into());
    voters.start(&[1, 2, 3]);
    voters.wait_for_voters(&[1, 2, 3]);
    let request = metadata::all_topics();
    let is_replicated = |response: &MetadataResponse<'_>| {
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.all(|partition| partition.isr_nodes.len() == partition.replica_nodes.len())
    };
    for id in 1..=3 {
        until(|| voters.client(id).call(12, &request), is_replicated);
    }
    assert_serves(voters.node(1), &expected);
}

/// The cluster once node 3 has caught up, and the expected output by command.
fn start_released_cluster() -> (Three, Value) {
    let (directories, expected) = released_directories();
    let three = Three::start_on(directories, &[&AGELESS[..], &[LEADERS_STAY]].concat());
    wait_for_full_isr(&three);
    (three, expected)
}

fn released_directories() -> ([Directory; 3], Value) {
    unpack_nodes(include_bytes!("released_cluster.tar.zst"))
}

/// The three log directories of an archive, and its expected output by command.
pub fn unpack_nodes(archive: &[u8]) -> ([Directory; 3], Value) {
    take_nodes(&unpack_archive(archive))
}

pub fn unpack_archive(archive: &[u8]) -> Directory {
    let unpacked = Directory::new();
    let archive = zstd::decode_all(archive);
    unpack(&archive.expect("valid zstd"), unpacked.path());
    unpacked
}

/// Moves the log directories out of an unpacked archive, and reads its expected output.
pub fn take_nodes(unpacked: &Directory) -> ([Directory; 3], Value) {
    let directories = ["1", "2", "3"].map(|node| {
        let directory = Directory::new();
        fs::rename(unpacked.path().join(node), directory.data()).expect("the node is archived");
        directory
    });
    let expected = fs::read(unpacked.path().join("expected.json")).expect("it is archived");
    (
        directories,
        serde_json::from_slice(&expected).expect("JSON"),
    )
}

fn metadata(three: &Three, id: usize) -> MetadataResponse<'static> {
    let request = metadata::all_topics();
    three.client(id).call(12, &request)
}

fn topic(three: &Three, name: &str) -> Topic {
    let mut topics = metadata(three, 1).topics.into_iter();
    let found = topics.find(|topic| topic.name.as_deref() == Some(name));
    Topic {
        name: name.into(),
        id: found.expect("the topic exists").topic_id,
    }
}

fn wait_for_full_isr(three: &Three) {
    let is_full = |response: &MetadataResponse<'_>| {
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        !response.topics.is_empty()
            && partitions
                .all(|partition| partition.isr_nodes.len() == partition.replica_nodes.len())
    };
    for id in 1..=3 {
        until(|| metadata(three, id), is_full);
    }
}

pub fn assert_serves(broker: &Broker, expected: &Value) {
    for (command, expected) in expected.as_object().expect("output by command") {
        let arguments: Vec<&str> = command.split(' ').chain(["--json"]).collect();
        let output = run_at(broker, &arguments, b"").ok();
        let values = serde_json::Deserializer::from_str(&output).into_iter();
        let values = values.map(|value| value.expect("JSON")).collect();
        still_says(
            &with_all_internal_topics(expected),
            &Value::Array(values),
            command,
        );
    }
}

/// Releases before 0.1.7 called only the coordinators' topics internal.
fn with_all_internal_topics(documents: &Value) -> Value {
    let mut documents = documents.clone();
    let all = documents.as_array_mut().into_iter().flatten();
    let lists = all.filter_map(|it| it.get_mut("topics")?.as_array_mut());
    for topic in lists.flatten().filter(|it| it.get("internal").is_some()) {
        if matches!(
            topic["name"].as_str(),
            Some("_schemas" | "__remote_log_metadata")
        ) {
            topic["internal"] = true.into();
        }
    }
    documents
}
