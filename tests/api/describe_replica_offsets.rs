//! DescribeReplicaOffsets, and the commands that show its offsets: `cluster replicas` and `topics describe`.

use crate::broker::{self, Broker, Directory};
use crate::client::Client;
use crate::command_line::run_at;
use crate::describe_diagnostics::deny_describe;
use crate::members::until;
use crate::records::batch;
use crate::stats_history::broker_without;
use crate::three::Three;
use crate::write_txn_markers::{UNVERIFIED, open_transaction};
use millstream::security::{CLUSTER_NAME, ResourceType};
use millstream::types::NodeId;
use millstream::wire::{Body, ErrorCode};
use millstream_client::Config;
use millstream_client::internal::AdminClient;
use millstream_formats::internal::{
    DescribeReplicaOffsetsRequest, DescribeReplicaOffsetsResponse, REPLICA_OFFSETS_PARTITIONS_MAX,
    ReplicaOffsetsTopic,
};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// The error and the log end offset of each partition.
fn describe(
    client: &mut Client,
    topics: &[(&str, &[i32])],
) -> Result<Vec<(ErrorCode, i64)>, ErrorCode> {
    let topics = topics.iter().map(|(name, indexes)| ReplicaOffsetsTopic {
        name: (*name).into(),
        partition_indexes: indexes.to_vec(),
    });
    let request = DescribeReplicaOffsetsRequest {
        topics: topics.collect(),
    };
    let response: DescribeReplicaOffsetsResponse = client.call(0, &request);
    if !response.error_code.is_none() {
        return Err(response.error_code);
    }
    let partitions = response.topics.iter().flat_map(|it| &it.partitions);
    let found = partitions.map(|it| (it.error_code, it.log_end_offset));
    Ok(found.collect())
}

fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

/// Some members of an object.
fn pick(object: &Value, names: &[&str]) -> Value {
    names.iter().map(|name| object[name].clone()).collect()
}

/// The rows of a table, with one space between their cells.
fn rows(text: &str) -> Vec<String> {
    let row = |line: &str| Vec::from_iter(line.split_whitespace()).join(" ");
    text.lines().map(row).collect()
}

#[test]
fn leader_shows_a_follower_that_hangs_and_an_open_transaction() {
    // These keep a silent follower in the ISR.
    let settings = ["min.insync.replicas=3", "replica.lag.time.max.ms=3600000"];
    let three = Three::start(&[&settings[..], &[UNVERIFIED]].concat());
    let topic = three.topic_on("t", &[1, 2, 3]);
    three.topic_on("led-by-3", &[3]);
    let mut client = three.client(1);
    client.append(&topic, 0, batch(&["a", "b"]));
    open_transaction(&mut client, &topic, (900, 0));
    client.append(&topic, 0, batch(&["c", "d"]));
    three.run("topics delete-records t --before 1", "").ok();
    three.broker(3).pause();
    three.run("produce t --acks 1", &"x\n".repeat(4)).ok();

    // With this timeout, a request to the follower would outlast the test.
    let run = |arguments: &str| three.run(&format!("{arguments} --timeout 1h"), "").ok();
    let partition = until(
        || parse(&run("topics describe t --json"))["topics"][0]["partitions"][0].take(),
        |it| it["replica_offsets"][1]["log_end_offset"] == 9,
    );
    let offsets = [
        "log_start_offset",
        "last_stable_offset",
        "high_watermark",
        "log_end_offset",
    ];
    assert_eq!(pick(&partition, &offsets), json!([1, 2, 5, 9]));
    assert_eq!(
        rows(&run("topics describe t"))[1..],
        [
            "PARTITION LEADER EPOCH REPLICAS IN-SYNC OFFLINE ELIGIBLE LAST-STABLE HIGH-WATERMARK LOG-END LAG",
            "0 1 0 1,2,3 1,2,3 - - 2 5 9,9,5 0,0,4"
        ]
    );

    let start = Instant::now();
    let behind = parse(&three.run("cluster replicas t --behind --json", "").ok());
    let default_timeout = Duration::from_secs(30);
    assert!(start.elapsed() < default_timeout);
    let [replica] = &behind["replicas"].as_array().unwrap()[..] else {
        panic!("{behind}")
    };
    let members = ["broker", "state", "log_end_offset", "lag", "high_watermark"];
    assert_eq!(pick(replica, &members), json!([3, "in sync", 5, 4, 5]));
    assert!(
        replica["ms_since_caught_up"].as_i64() > Some(0),
        "{replica}"
    );
    let shown = rows(&three.run("cluster replicas t", "").ok());
    assert_eq!(shown[2], "t 0 2 in sync 0 0 0 2 5 9 now");
    assert!(
        shown[3].starts_with("t 0 3 in sync 4 - - 2 5 5 "),
        "{shown:?}"
    );
    assert!(shown[3].ends_with(" s ago"), "{shown:?}");

    let ran = three.run("topics describe led-by-3 --timeout 10", "");
    let warning = "the offsets of 1 partition that broker 3 leads are unknown";
    assert!(ran.err.contains(warning), "{ran:?}");
    assert_eq!(rows(&ran.ok())[2], "0 3 0 3 3 - - - -");
    assert_eq!(
        describe(&mut three.client(2), &[("t", &[0])]),
        Ok(vec![(ErrorCode::NOT_LEADER_OR_FOLLOWER, -1)])
    );

    three.broker(3).resume();
    until(
        || rows(&run("topics describe t")).remove(2),
        |row| row.ends_with(" 2 9 9,9,9 0,0,0"),
    );
}

#[test]
fn offsets_need_describe_on_the_topic_only() {
    let directory = Directory::new();
    let settings = [
        "num.shards=2",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found=true",
    ];
    let broker = Broker::start(&directory, &settings);
    let mut client = broker.client();
    let open = broker.topic("open", 2);
    client.append(&open, 0, batch(&["a"]));
    client.append(&open, 1, batch(&["a", "b"]));
    client.append(&broker.topic("secret", 1), 0, batch(&["a"]));
    deny_describe(&mut client, ResourceType::Topic, "secret");
    deny_describe(&mut client, ResourceType::Topic, "absent-secret");
    deny_describe(&mut client, ResourceType::Cluster, CLUSTER_NAME);
    let topics: [(&str, &[i32]); 4] = [
        ("secret", &[0]),
        ("open", &[1, 2, 0]),
        ("absent", &[0]),
        ("absent-secret", &[0]),
    ];
    let denied = (ErrorCode::TOPIC_AUTHORIZATION_FAILED, -1);
    let unknown = (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, -1);
    let [first, second] = [1, 2].map(|end| (ErrorCode::NONE, end));
    assert_eq!(
        describe(&mut client, &topics),
        Ok(vec![denied, second, unknown, first, unknown, denied])
    );
    let shown = run_at(&broker, &["cluster", "replicas"], b"").ok();
    assert_eq!(
        rows(&shown)[1..],
        [
            "open 0 1 leader 0 0 0 1 1 1 now",
            "open 1 1 leader 0 0 0 2 2 2 now"
        ]
    );
}

#[test]
fn large_request_is_refused_and_the_admin_client_splits_it() {
    let broker = broker::shared();
    let topic = broker.topic("replica-offsets", 1);
    let mut client = broker.client();
    client.append(&topic, 0, batch(&["a"]));
    let (name, count) = (&*topic.name, REPLICA_OFFSETS_PARTITIONS_MAX + 1);
    let refused = Err(ErrorCode::INVALID_REQUEST);
    assert_eq!(describe(&mut client, &[(name, &vec![0; count])]), refused);
    assert_eq!(
        describe(&mut client, &vec![(name, &[][..]); count]),
        refused
    );

    let address = format!("127.0.0.1:{}", broker.port());
    let config = Config {
        client_id: "tests".into(),
        timeout: Duration::from_secs(30),
        security: Default::default(),
    };
    let mut admin = AdminClient::pinned(config, address);
    let found = admin.replica_offsets(NodeId(1), &vec![(name, 0); count]);
    let found = found.unwrap().expect("the broker is recognized");
    let ends = found.iter().map(|(_, it)| it.value.log_end_offset);
    assert_eq!(Vec::from_iter(ends), vec![1; count]);
}

#[test]
fn earlier_release_is_asked_with_list_offsets() {
    let directory = Directory::new();
    let api = DescribeReplicaOffsetsRequest::KEY;
    let broker = broker_without(api, &directory, &[UNVERIFIED]);
    let topic = broker.topic("t", 1);
    let mut client = broker.client();
    client.append(&topic, 0, batch(&["a", "b"]));
    open_transaction(&mut client, &topic, (900, 0));
    let ran = run_at(&broker, &["topics", "describe", "t"], b"");
    assert_eq!(ran.err, "");
    assert_eq!(rows(&ran.ok())[2], "0 1 0 1 1 - 2 3 3");
    let shown = run_at(&broker, &["cluster", "replicas"], b"").ok();
    assert_eq!(rows(&shown)[1], "t 0 1 leader 0 0 0 2 3 3 now");
}
