//! Partial snapshots of a scripted broker, and what follows from them. The script fails at a request that it does not
//! expect.

use super::*;
use crate::Error;
use crate::admin_client::tests::Broker;
use crate::admin_client::{DECOMMISSION, MAINTENANCE};
use millstream_formats::types::Offset;
use millstream_formats::wire::{
    ApiKey, DescribeConfigsProperty, DescribeConfigsResponse, DescribeConfigsResult,
    DescribeLogDirsPartition, DescribeLogDirsResponse, DescribeLogDirsResult, DescribeLogDirsTopic,
    DescribeTopicPartitionsNextCursor, DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse, ListOffsetsPartitionResponse, ListOffsetsRequest,
    ListOffsetsResponse, ListOffsetsTopicResponse, ListPartitionReassignmentsResponse, Message,
    MetadataBroker, MetadataPartitionResponse, MetadataResponse, MetadataTopicResponse,
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use std::thread::JoinHandle;

const APIS: &[(ApiKey, i16)] = &[
    (ApiKey::METADATA, 9),
    (ApiKey::LIST_OFFSETS, 5),
    (ApiKey::DESCRIBE_CONFIGS, 4),
    (ApiKey::DESCRIBE_LOG_DIRS, 4),
    (ApiKey::LIST_PARTITION_REASSIGNMENTS, 0),
    (ApiKey::DESCRIBE_TOPIC_PARTITIONS, 0),
];
const DENIED: ErrorCode = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;

struct Direct(AdminClient);

impl Source for Direct {
    fn query_any<T>(&mut self, query: impl Fn(&mut AdminClient) -> Result<T>) -> Result<T> {
        query(&mut self.0)
    }
}

/// The script begins with [`metadata`].
fn observe(script: fn(&mut Broker)) -> (Snapshot, Direct, JoinHandle<()>) {
    let (client, server) = Broker::start(APIS, script);
    let mut source = Direct(client);
    let snapshot = Snapshot::new(&mut source, None, ErrorCode::is_none).unwrap();
    (snapshot, source, server)
}

/// Brokers 1 to 3 at one address. `orders` has a healthy partition, one that lacks a replica, one that lacks two, and
/// an offline one. `audit` lacks a replica, and `secret` is denied.
fn metadata(broker: &mut Broker) {
    let partition = |partition_index, leader_id, isr: &[i32]| MetadataPartitionResponse {
        partition_index,
        leader_id,
        replica_nodes: vec![1, 2, 3],
        isr_nodes: isr.to_vec(),
        ..Default::default()
    };
    let topic = |name: &'static str, error_code, partitions| MetadataTopicResponse {
        name: Some(name.into()),
        error_code,
        partitions,
        ..Default::default()
    };
    let orders = vec![
        partition(0, 1, &[1, 2, 3]),
        partition(1, 1, &[1, 2]),
        partition(2, 2, &[2]),
        partition(3, -1, &[]),
    ];
    let brokers = [1, 2, 3].map(|node_id| MetadataBroker {
        node_id,
        host: "127.0.0.1".into(),
        port: broker.port,
        rack: None,
    });
    broker.respond(&MetadataResponse {
        brokers: brokers.into(),
        topics: vec![
            topic("orders", ErrorCode::NONE, orders),
            topic("audit", ErrorCode::NONE, vec![partition(0, 1, &[1, 3])]),
            topic("secret", ErrorCode::TOPIC_AUTHORIZATION_FAILED, vec![]),
        ],
        ..Default::default()
    });
}

type Properties = &'static [(&'static str, Option<&'static str>)];

fn configs(broker: &mut Broker, resources: &[(&'static str, ErrorCode, Properties)]) {
    let results = resources.iter().map(|&(name, error_code, properties)| {
        let configs = properties
            .iter()
            .map(|&(name, value)| DescribeConfigsProperty {
                name: name.into(),
                value: value.map(Into::into),
                ..Default::default()
            });
        DescribeConfigsResult {
            error_code,
            resource_name: name.into(),
            configs: configs.collect(),
            ..Default::default()
        }
    });
    broker.respond(&DescribeConfigsResponse {
        results: results.collect(),
        ..Default::default()
    });
}

fn states(snapshot: &Snapshot) -> Vec<(&str, i32, Availability)> {
    let degraded = snapshot.degraded();
    degraded
        .map(|it| (it.topic, it.partition.index, it.availability()))
        .collect()
}

fn code<T>(part: &Result<T>) -> Option<ErrorCode> {
    part.as_ref().err().expect("the part has failed").code()
}

#[test]
fn metadata_alone_shows_degraded_partitions_and_replica_counts() {
    let (snapshot, _, server) = observe(metadata);
    server.join().unwrap();
    assert!(snapshot.marks.is_none() && snapshot.topic_configs.is_empty());
    assert_eq!(
        snapshot.topic_errors["secret"],
        ErrorCode::TOPIC_AUTHORIZATION_FAILED
    );
    assert!(!snapshot.topics.contains_key("secret"));
    assert_eq!(snapshot.degraded_topics(), ["audit", "orders"]);
    assert_eq!(
        states(&snapshot),
        [
            ("audit", 0, Availability::UnderReplicated),
            ("orders", 1, Availability::UnderReplicated),
            ("orders", 2, Availability::UnderReplicated),
            ("orders", 3, Availability::Offline),
        ]
    );
    let counts = snapshot.replica_counts().into_values();
    let counts = counts.map(|it| (it.replicas, it.leaders, it.out_of_sync));
    assert_eq!(Vec::from_iter(counts), [(5, 3, 2), (5, 1, 2), (5, 0, 3)]);
}

#[test]
fn denied_config_of_one_topic_leaves_the_min_isr_of_others_known() {
    let (mut snapshot, mut source, server) = observe(|broker| {
        metadata(broker);
        let denied = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
        configs(
            broker,
            &[
                ("audit", denied, &[]),
                ("orders", ErrorCode::NONE, &[(MIN_ISR, Some("2"))]),
            ],
        );
        configs(
            broker,
            &[("orders", ErrorCode::NONE, &[(MIN_ISR, Some("5"))])],
        );
    });
    let names = snapshot.degraded_topics();
    snapshot
        .load_topic_configs(&mut source, &names, &[MIN_ISR])
        .unwrap();
    assert_eq!(
        code(&snapshot.topic_configs["audit"]),
        Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED)
    );
    assert_eq!(
        states(&snapshot),
        [
            ("audit", 0, Availability::UnderReplicated),
            ("orders", 1, Availability::UnderReplicated),
            ("orders", 2, Availability::UnderMinIsr),
            ("orders", 3, Availability::Offline),
        ]
    );
    snapshot
        .load_topic_configs(&mut source, &["orders"], &[MIN_ISR])
        .unwrap();
    let min_isr = |name: &str| snapshot.min_isr(name, &snapshot.topics[name].partitions[0]);
    assert_eq!((min_isr("audit"), min_isr("orders")), (None, Some(3)));
    server.join().unwrap();
}

#[test]
fn broken_connection_is_the_reason_for_each_topic_and_keeps_other_parts() {
    let (mut snapshot, mut source, server) = observe(|broker| {
        metadata(broker);
        configs(
            broker,
            &[("", ErrorCode::NONE, &[(MAINTENANCE, Some("2"))])],
        );
    });
    snapshot.load_marks(&mut source);
    server.join().unwrap();
    let loaded = snapshot.load_topic_configs(&mut source, &["audit", "orders"], &[MIN_ISR]);
    let error = loaded.unwrap_err();
    assert!(matches!(error, Error::Closed { .. } | Error::Network(_)));
    assert_eq!(
        Vec::from_iter(snapshot.topic_configs.values()),
        [&Err(error); 2]
    );
    assert_eq!(
        (snapshot.in_maintenance(), snapshot.topics.len()),
        (&[2][..], 2)
    );
}

#[test]
fn marks_are_parsed_hidden_or_denied() {
    let (mut snapshot, mut source, server) = observe(|broker| {
        metadata(broker);
        let lists = &[(MAINTENANCE, Some("3, 1,x,,1")), (DECOMMISSION, Some("2"))];
        configs(broker, &[("", ErrorCode::NONE, lists)]);
        configs(broker, &[("", ErrorCode::NONE, &[(MAINTENANCE, None)])]);
        configs(broker, &[("", DENIED, &[])]);
    });
    let marks = snapshot.load_marks(&mut source).clone().unwrap();
    assert_eq!(
        (&*marks.maintenance, &*marks.decommission),
        (&[1, 3][..], &[2][..])
    );
    assert_eq!(marks.maintenance_elements(1), [" 1", "1"]);
    assert!(!marks.is_maintenance_hidden);
    let healthy = &snapshot.topics["orders"].partitions[0];
    assert_eq!(
        [1, 2, 3].map(|id| snapshot.can_lead(healthy, id)),
        [false, true, false]
    );

    let hidden = snapshot.load_marks(&mut source).clone().unwrap();
    assert!(hidden.is_maintenance_hidden && hidden.maintenance.is_empty());
    assert_eq!(code(snapshot.load_marks(&mut source)), Some(DENIED));
    server.join().unwrap();
}

#[test]
fn missing_replica_is_new_only_if_a_reassignment_is_known_to_add_it() {
    let (mut snapshot, mut source, server) = observe(|broker| {
        metadata(broker);
        broker.respond(&ListPartitionReassignmentsResponse {
            error_code: DENIED,
            ..Default::default()
        });
        let partitions = [1, 2].map(|partition_index| OngoingPartitionReassignment {
            partition_index,
            replicas: vec![1, 2, 3],
            adding_replicas: vec![3],
            removing_replicas: vec![],
        });
        broker.respond(&ListPartitionReassignmentsResponse {
            topics: vec![OngoingTopicReassignment {
                name: "orders".into(),
                partitions: partitions.into(),
            }],
            ..Default::default()
        });
    });
    let before = Vec::from_iter(snapshot.degraded().map(|it| it.part()));
    let copying = |snapshot: &Snapshot| {
        let mut excused = before.clone();
        excused.retain(|part| snapshot.degraded().all(|it| it.part() != *part));
        excused
    };
    assert_eq!(code(snapshot.load_reassignments(&mut source)), Some(DENIED));
    assert_eq!(copying(&snapshot), []);
    let running = snapshot.load_reassignments(&mut source).clone().unwrap();
    let part = ("orders".to_owned(), 1);
    assert_eq!(running[&part].from, [1, 2]);
    assert_eq!(copying(&snapshot), [part]);
    server.join().unwrap();
}

#[test]
fn each_broker_has_its_log_dirs_or_its_own_reason() {
    let (mut snapshot, mut source, server) = observe(|broker| {
        metadata(broker);
        let partitions = [0, 2].map(|partition_index| DescribeLogDirsPartition {
            partition_index,
            partition_size: 100,
            ..Default::default()
        });
        let topics = vec![DescribeLogDirsTopic {
            name: "orders".into(),
            partitions: partitions.into(),
        }];
        broker.respond(&DescribeLogDirsResponse {
            results: vec![DescribeLogDirsResult {
                topics,
                ..Default::default()
            }],
            ..Default::default()
        });
        broker.respond(&DescribeLogDirsResponse {
            error_code: DENIED,
            ..Default::default()
        });
    });
    snapshot.load_log_dirs(&mut source, [(1, None), (2, None), (3, None)]);
    server.join().unwrap();
    assert_eq!(
        [2, 3].map(|node| code(&snapshot.log_dirs[&node])),
        [Some(DENIED), None]
    );
    assert_eq!(snapshot.replica_sizes().count(), 2);
    assert_eq!(
        Vec::from_iter(snapshot.leader_sizes()),
        [("orders", 0, 100)]
    );
}

#[test]
fn offsets_are_batched_by_leader_and_outlast_a_later_failure() {
    let (snapshot, mut source, server) = observe(|broker| {
        metadata(broker);
        for batch in [&[("audit", 0), ("orders", 0)][..], &[("orders", 1)]] {
            let topics = batch
                .iter()
                .map(|&(name, partition_index)| ListOffsetsTopicResponse {
                    name: name.into(),
                    partitions: vec![ListOffsetsPartitionResponse {
                        partition_index,
                        offset: 7,
                        ..Default::default()
                    }],
                });
            let (mut body, version) = broker.respond(&ListOffsetsResponse {
                topics: topics.collect(),
                ..Default::default()
            });
            let request = ListOffsetsRequest::decode(&mut body, version).unwrap();
            let wanted = request.topics.iter().flat_map(|topic| {
                topic
                    .partitions
                    .iter()
                    .map(|it| (&*topic.name, it.partition_index))
            });
            assert_eq!(Vec::from_iter(wanted), batch);
        }
    });
    let lookup = OffsetLookup {
        visibility: Visibility::HighWatermark,
        partitions_per_request: 2,
        remote_timeout_ms: 0,
    };
    let wanted = snapshot
        .partitions()
        .map(|(topic, it)| (&*topic.name, it.index, At::Latest));
    let results = snapshot.leader_offsets(&mut source, lookup, wanted);
    server.join().unwrap();
    let results = results.into_iter().map(|(node, found)| {
        let offsets = found.map(|all| Vec::from_iter(all.iter().map(|it| it.1.value.offset)));
        (node, offsets.ok())
    });
    let seven = Some(Offset(7));
    assert_eq!(
        Vec::from_iter(results),
        [(1, Some(vec![seven; 2])), (1, Some(vec![seven])), (2, None)]
    );
}

#[test]
fn eligible_leaders_are_paged_until_a_page_makes_no_progress() {
    let (mut snapshot, mut source, server) = observe(|broker| {
        metadata(broker);
        let cursor = DescribeTopicPartitionsNextCursor {
            topic_name: "orders".into(),
            partition_index: 2,
        };
        for expected in [(2, None), (1, Some(2))] {
            let (mut body, version) = broker.respond(&DescribeTopicPartitionsResponse {
                next_cursor: Some(cursor.clone()),
                ..Default::default()
            });
            let request = DescribeTopicPartitionsRequest::decode(&mut body, version).unwrap();
            let start = request.cursor.map(|it| it.partition_index);
            assert_eq!((request.topics.len(), start), expected);
        }
    });
    let loaded = snapshot.load_eligible_leaders(&mut source, &["orders", "audit"]);
    assert_eq!(loaded, &Ok(Some(EligibleLeaders::new())));
    server.join().unwrap();
}
