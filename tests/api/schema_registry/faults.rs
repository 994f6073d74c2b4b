//! The registry with a damaged topic, silent brokers, bursts of clients and little memory.

use super::*;
use crate::three::topic_on;
use crate::voters::Voters;
use std::fs;
use std::path::PathBuf;

const FLOOR: &str = "millstream.schema.id.floor";

fn segment(directory: &Directory) -> PathBuf {
    directory.data().join("_schemas-0/00000000000000000000.log")
}

/// Sends a request without waiting for its response.
fn send(registry: &Registry, request: &str, body_bytes: usize) -> TcpStream {
    let (mut stream, headers) = (registry.connect(), &registry.headers);
    let head = format!(
        "{request} HTTP/1.1\r\nHost: localhost\r\n{headers}Content-Length: {body_bytes}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).unwrap();
    stream
}

fn status(mut stream: TcpStream) -> u16 {
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response[9..12].parse().unwrap()
}

#[test]
fn id_of_a_lost_record_is_not_given_again() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[LISTENER]);
    assert_eq!(
        ["a", "b"].map(|it| Registry::of(&broker).register(it, it)),
        [1, 2]
    );
    // As if another broker's request had been delayed.
    let lower = IncrementalAlterConfigsProperty {
        name: FLOOR.into(),
        config_operation: 0,
        value: Some("2".into()),
    };
    let resources = vec![IncrementalAlterConfigsResource {
        resource_type: 4,
        resource_name: "".into(),
        configs: vec![lower],
    }];
    let request = IncrementalAlterConfigsRequest {
        resources,
        validate_only: false,
    };
    let response: IncrementalAlterConfigsResponse = broker.client().call(1, &request);
    assert_eq!(response.responses[0].error_code, ErrorCode::NONE);
    broker.stop();
    let log = fs::read(segment(&directory)).unwrap();
    fs::write(segment(&directory), &log[..log.len() - 100]).unwrap();

    let broker = Broker::start(&directory, &[LISTENER]);
    let registry = Registry::of(&broker);
    assert_eq!(registry.register("c", "c"), 3);
    assert_eq!(registry.call("GET /schemas/ids/2", "").0, 404);
}

#[test]
fn checkpoint_protects_lost_ids_in_a_cluster_without_a_floor() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[]);
    broker.topic_with(TOPIC, 1, &[("cleanup.policy", "compact")]);
    let record =
        br#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}|{"id":1,"schema":"{}"}"#;
    run_at(&broker, &["produce", TOPIC, "-K", "|"], record).ok();
    broker.stop();
    fs::remove_file(segment(&directory)).unwrap();

    let broker = Broker::start(&directory, &[LISTENER]);
    assert_eq!(Registry::of(&broker).register("b", "b"), 2);
}

#[test]
fn ids_outlast_a_topic_with_another_name_on_brokers_with_only_cluster_action() {
    let three = Three::start(&[
        LISTENER,
        AUTHORIZER[0],
        AUTHORIZER[1],
        "millstream.schema.registry.topic=kafkastore",
    ]);
    let acl = AclCreation {
        resource_type: ResourceType::Cluster.code(),
        ..topic_acl(CLUSTER_NAME, Operation::ClusterAction, Acl::ALLOW)
    };
    assert_eq!(create(&mut three.client(1), 3, &[acl]), [ErrorCode::NONE]);
    let registry = Registry::of(three.broker(2));
    assert_eq!(registry.register("a", "a"), 1);
    three.delete_topic("kafkastore");
    until(
        || registry.call("GET /subjects", "").1,
        |it| *it == json!([]),
    );
    assert_eq!(registry.register("b", "b"), 2);
    assert!(!three.broker(2).said().contains("authorization failed"));
}

#[test]
fn flipped_bit_costs_one_schema() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[LISTENER]);
    for name in ["first", "second", "third"] {
        Registry::of(&broker).register(name, name);
    }
    broker.stop();
    let mut log = fs::read(segment(&directory)).unwrap();
    let position = log.windows(6).position(|it| it == b"second").unwrap();
    log[position] ^= 1;
    fs::write(segment(&directory), log).unwrap();

    let broker = Broker::start(&directory, &[LISTENER]);
    let registry = Registry::of(&broker);
    assert_eq!(
        registry.call("GET /subjects", "").1,
        json!(["first", "third"])
    );
    assert_eq!(registry.register("fourth", "fourth"), 4);
}

#[test]
fn brokers_that_are_cut_off_together_deny_no_id() {
    let three = Three::start(&[LISTENER, "min.insync.replicas=1"]);
    let registry = Registry::of(three.broker(2));
    registry.register("s", "a");
    let topic = Topic {
        name: TOPIC.into(),
        id: Default::default(),
    };
    three.move_to(&topic, &[2]);
    three.move_to(&topic, &[2, 3, 1]);
    assert_eq!(registry.call("GET /schemas/ids/2", "").0, 404);
    // For all that the others know, the controller has made its own broker the leader.
    three.broker(1).pause();
    // More than the registry has threads.
    let unknown = [(); 12].map(|()| send(&registry, "GET /subjects/s/versions/2", 0));
    assert_eq!(registry.try_register("s", "a"), (200, json!({"id": 1})));
    assert_eq!(unknown.map(status), [500; 12]);
    three.broker(1).resume();
}

#[test]
fn two_of_three_combined_nodes_answer_while_a_follower_hangs() {
    let mut voters = Voters::new(3);
    voters.settings = vec![
        LISTENER.into(),
        "min.insync.replicas=1".into(),
        "replica.lag.time.max.ms=3600000".into(),
    ];
    voters.start(&[1, 2, 3]);
    topic_on(&mut voters.client(1), TOPIC, &[1, 2, 3]);
    let registries = [1, 2].map(|id| Registry::of(voters.node(id)));
    let statuses = || {
        registries
            .each_ref()
            .map(|it| it.call("GET /subjects", "").0)
    };
    until(statuses, |it| *it == [200; 2]);
    // It is neither fenced nor removed from the ISR.
    voters.node(3).pause();
    until(statuses, |it| *it == [200; 2]);
    voters.node(3).resume();
}

#[test]
fn requests_beyond_the_connection_limit_wait() {
    let directory = Directory::new();
    // So many files allow 64 connections.
    let broker = Broker::start_with_files(&directory, 1024, &[LISTENER]);
    let registry = Registry::of(&broker);
    registry.register("s", "a");
    let body = schema("a");
    let streams = [(); 100].map(|()| send(&registry, "POST /subjects/s/versions", body.len()));
    // The first connection is the one that would be closed after its grace period of 3 s.
    let mut first = &streams[0];
    first
        .set_read_timeout(Some(std::time::Duration::from_millis(3300)))
        .unwrap();
    assert_eq!(
        first.read(&mut [0]).unwrap_err().kind(),
        io::ErrorKind::WouldBlock
    );
    first.set_read_timeout(None).unwrap();
    for mut stream in &streams {
        stream.write_all(body.as_bytes()).unwrap();
    }
    assert_eq!(streams.map(status), [200; 100]);
}

#[test]
fn wrong_passwords_hold_up_no_other_login_from_their_address() {
    let secured = Secured::start(&[LISTENER]);
    let registry = Registry::of(&secured.broker);
    until(|| registry.call("GET /", "").0, |status| *status == 401);
    let log_in = |user, password: &str| send(&registry.as_user(user, password), "GET /", 0);
    let checks = || {
        secured
            .broker
            .said()
            .matches("failed authentication")
            .count()
    };
    let outdated = [(); 50].map(|()| log_in("alice", "outdated"));
    assert_eq!(status(log_in("alice", PASSWORD)), 200);
    assert_eq!(outdated.map(status), [401; 50]);
    let before = checks();
    assert!(before < 25, "{before}");

    let _guesses = Vec::from_iter((0..50).map(|guess| log_in("bob", &format!("{guess}"))));
    until(checks, |count| *count > before + 1);
    assert_eq!(status(log_in("alice", PASSWORD)), 200);
    assert!(checks() < before + 40);
}

#[test]
fn full_registry_makes_the_cluster_unhealthy() {
    let directory = Directory::new();
    let broker = Broker::start(
        &directory,
        &[LISTENER, "millstream.schema.registry.memory.bytes=100"],
    );
    let registry = Registry::of(&broker);
    registry.register("s", "a");
    registry.expect_refusal("millstream.schema.registry.memory.bytes");
    let health = || run_at(&broker, &["cluster", "health"], b"").out;
    until(health, |it| {
        it.starts_with("unhealthy") && it.contains("schema registry")
    });
}
