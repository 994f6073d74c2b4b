//! `cluster health`, `cluster check --stop`, and the refusals of `cluster quorum add` and `remove`.

use crate::broker::{Broker, Directory, free_port, wait_until_closed};
use crate::command_line::{Running, run_at};
use crate::members::until;
use crate::settings::{BROKER, set};
use crate::three::{Three, reassign};
use millstream::wire::{DescribeClusterRequest, DescribeClusterResponse, ErrorCode};
use serde_json::{Value, json};

/// The kinds of the reasons against stopping these nodes.
fn reasons(three: &Three, nodes: &str) -> Vec<String> {
    let ran = three.run(&format!("cluster check --json --stop {nodes}"), "");
    let document: Value = serde_json::from_str(&ran.out).expect(&ran.err);
    let reasons = document["reasons"].as_array().unwrap();
    assert_eq!(document["safe"], json!(reasons.is_empty()));
    assert_eq!(ran.code, if reasons.is_empty() { 0 } else { 3 });
    let kind = |reason: &Value| reason["kind"].as_str().unwrap().to_owned();
    reasons.iter().map(kind).collect()
}

#[test]
fn stopping_is_refused_for_the_only_voter_and_for_needed_replicas() {
    let three = Three::start(&["min.insync.replicas=2"]);
    three.topic_on("wide", &[1, 2, 3]);
    let said = three.run("cluster check --stop 2", "").ok();
    assert_eq!(said, "node 2 can be stopped\n");
    assert_eq!(reasons(&three, "1"), ["quorum"]);
    assert_eq!(reasons(&three, "2,3"), ["under_min_in_sync"]);
    let said = three.run("cluster check --stop 7", "").failed(1);
    assert!(said.contains("no node 7; the nodes are 1,2,3"), "{said}");

    three.topic_on("lone", &[3]);
    until(|| reasons(&three, "3"), |kinds| kinds == &["offline"]);
    let said = three.run("cluster check --stop 3", "").out;
    let expected = "1 partition would be offline: lone-0; a topic needs more replicas";
    assert!(said.starts_with(expected), "{said}");
    assert!(reasons(&three, "2").is_empty());
}

#[test]
fn a_broker_that_hangs_does_not_count_although_it_is_in_the_isr() {
    let three = Three::start(&["min.insync.replicas=2"]);
    three.topic_on("t", &[1, 2, 3]);
    three.broker(3).pause();
    assert_eq!(reasons(&three, "2"), ["under_min_in_sync"]);
    three.broker(3).resume();
    until(|| reasons(&three, "2"), Vec::is_empty);
}

#[test]
fn a_reassignment_holds_back_its_brokers() {
    let mut three = Three::start(&[]);
    let topic = three.topic_on("t", &[1, 2]);
    three.take(3).stop();
    assert!(reasons(&three, "2").is_empty());
    let error = reassign(&mut three.client(1), &topic, Some(&[1, 2, 3]));
    assert_eq!(error, ErrorCode::NONE);
    assert_eq!(reasons(&three, "2"), ["reassignment"]);
    assert!(reasons(&three, "3").is_empty(), "it is down already");
    three.start_broker(3);
    until(|| reasons(&three, "2"), Vec::is_empty);
}

#[test]
fn replica_that_is_being_added_does_not_make_its_partition_under_replicated() {
    // The broker stays unfenced while it is paused, so the copy lasts.
    let three = Three::start(&[]);
    let topic = three.topic_on("t", &[1, 2]);
    three.broker(3).pause();
    let error = reassign(&mut three.client(1), &topic, Some(&[1, 3]));
    assert_eq!(error, ErrorCode::NONE);
    let run = |arguments| three.run(arguments, "").out;
    until(|| run("topics describe t"), |shown| shown.contains("1,3,2"));
    until(
        || run("topics describe --under-replicated"),
        String::is_empty,
    );
    until(
        || run("doctor -i 1 --timeout 2"),
        |findings| findings.contains("roker 3") && !findings.contains("under-replicated"),
    );
}

#[test]
fn command_stops_waiting_for_a_paused_broker_once_it_is_fenced() {
    let three = Three::start(&[
        "broker.session.timeout.ms=3000",
        "broker.heartbeat.interval.ms=200",
    ]);
    three.broker(3).pause();
    let ran = three.run("configs describe broker 3 --timeout 3600", "");
    assert!(ran.err.contains("broker 3 is down or fenced"), "{ran:?}");
}

#[test]
fn impossible_changes_of_the_voters_are_refused() {
    let three = Three::start(&[]);
    for (arguments, code, why) in [
        ("remove 1", 3, "node 1 is the only voter"),
        ("remove 2", 1, "node 2 is not a voter; the voters are 1"),
        ("add 7", 1, "node 7 does not follow"),
        ("add 7@", 2, "id@host:port"),
    ] {
        let ran = three.run(&format!("cluster quorum {arguments}"), "");
        assert!(ran.code == code && ran.err.contains(why), "{ran:?}");
    }
}

/// The messages of the reasons and of the notes of `cluster health`.
pub fn health(broker: &Broker) -> [Vec<String>; 2] {
    let ran = run_at(broker, &["cluster", "health", "--json"], b"");
    let document: Value = serde_json::from_str(&ran.out).expect(&ran.err);
    let [reasons, notes] = ["reasons", "notes"].map(|name| {
        let all = document[name].as_array().unwrap().iter();
        Vec::from_iter(all.map(|it| it["message"].as_str().unwrap().to_owned()))
    });
    assert_eq!(document["healthy"], json!(reasons.is_empty()));
    assert_eq!(ran.code, if reasons.is_empty() { 0 } else { 3 });
    [reasons, notes]
}

#[test]
fn health_tells_a_broker_at_its_connection_limit_from_one_that_is_down() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["node.id=1", "max.connections=1"]);
    // The previous attempt may still count as the one connection.
    let attempt = || run_at(&broker, &["cluster", "health"], b"");
    let said = until(attempt, |ran| ran.code == 3).out;
    assert!(
        said.contains("broker 1 is down or refuses this client"),
        "{said}"
    );
    assert!(said.contains("as it does at a connection limit"), "{said}");
}

#[test]
fn commands_describe_the_others_beside_a_broker_at_its_connection_limit() {
    let three = Three::start(&[]);
    let mut held = three.client(2);
    let _: DescribeClusterResponse = held.call(0, &DescribeClusterRequest::default());
    three.run("configs alter broker 2 --set max.connections=1", "");
    let ask = |command| run_at(three.broker(1), &["cluster", command], b"");
    until(
        || ask("health").out,
        |out| out.contains("broker 2 is not fenced, but closes"),
    );
    let listed = ask("log-dirs");
    assert!(
        listed.code == 1 && listed.err.contains("connection limit"),
        "{listed:?}"
    );
    assert_eq!(listed.out.matches(" ok ").count(), 2, "{listed:?}");
}

#[test]
fn doctor_suspects_a_connection_limit_if_a_broker_closes_its_connection() {
    // At zero the broker closes it before ApiVersions, and otherwise at the request after that.
    for limit in [0, 1] {
        let three = Three::start(&[]);
        let mut held = three.client(2);
        let _: DescribeClusterResponse = held.call(0, &DescribeClusterRequest::default());
        set(
            &mut held,
            BROKER,
            "2",
            "max.connections",
            &limit.to_string(),
        );
        let report = until(
            || run_at(three.broker(1), &["doctor", "-i", "1"], b"").out,
            |report| report.contains("Broker 2 closes new connections"),
        );
        assert!(report.contains("max.connections"), "{report}");
    }
}

#[test]
fn health_names_each_partition_in_its_worst_state() {
    let mut three = Three::start(&["min.insync.replicas=2", "replica.fetch.backoff.ms=50"]);
    three.topic_on("lone", &[3]);
    three.topic_on("pair", &[1, 3]);
    three.topic_on("wide", &[1, 2, 3]);
    let moved = three.topic_on("moved", &[1, 2]);
    assert_eq!(three.run("cluster health", "").ok(), "healthy\n");
    three.take(3).stop();
    let error = reassign(&mut three.client(1), &moved, Some(&[1, 2, 3]));
    assert_eq!(error, ErrorCode::NONE);
    let expected = [
        "broker 3 is down",
        "1 partition is offline: lone-0",
        "1 partition is below min.insync.replicas: pair-0",
        "1 partition is under-replicated: wide-0",
    ];
    let [_, notes] = until(
        || health(three.broker(1)),
        |[reasons, _]| *reasons == expected,
    );
    assert_eq!(notes, ["1 partition is being reassigned: moved-0"]);
    let ran = three.run("cluster health --wait 100ms", "");
    assert!(
        ran.code == 3 && ran.out.starts_with("unhealthy\n  broker 3 is down\n"),
        "{ran:?}"
    );
    three.start_broker(3);
    assert!(
        three
            .run("cluster health --wait", "")
            .ok()
            .starts_with("healthy\n")
    );

    three.take(1).kill();
    let ran = run_at(
        three.broker(2),
        &["cluster", "health", "--timeout", "3"],
        b"",
    );
    assert!(
        ran.code == 3
            && ran
                .out
                .contains("no active controller answers\n  broker 1 is down"),
        "{ran:?}"
    );
}

#[test]
fn health_outlasts_an_unreachable_cluster_and_names_an_offline_directory() {
    let (directory, port) = (Directory::new(), free_port());
    let second = directory.path().join("second");
    let settings = [
        &format!("listeners=PLAINTEXT://127.0.0.1:{port}"),
        &format!(
            "log.dirs={},{}",
            directory.data().display(),
            second.display()
        ),
        "num.shards=1",
    ];
    let broker = Broker::start(&directory, &settings);
    broker.pause();
    run_at(&broker, &["cluster", "health", "--timeout", "0.2"], b"").failed(1);
    let arguments = [
        "cluster",
        "health",
        "--wait",
        "--watch",
        "--json",
        "--timeout",
        "0.5",
    ];
    let mut waiting = Running::start(&broker, &arguments);
    let first: Value = serde_json::from_str(&waiting.read_line()).unwrap();
    assert!(
        first["healthy"].is_null() && first["error"].is_string(),
        "{first}"
    );
    broker.kill();
    wait_until_closed(port);
    let broker = Broker::start(&directory, &settings);
    let changes = waiting.finish().ok();
    assert!(
        changes
            .lines()
            .last()
            .unwrap()
            .starts_with(r#"{"healthy":true,"#),
        "{changes}"
    );

    broker.stop();
    wait_until_closed(port);
    std::fs::remove_dir_all(&second).unwrap();
    std::fs::write(&second, "").unwrap();
    let broker = Broker::start(&directory, &settings);
    let offline = format!("log directory {} of broker 1 is offline", second.display());
    assert_eq!(health(&broker)[0], [offline]);
}

#[test]
fn health_names_a_voter_that_is_down_and_notes_the_two_that_remain() {
    let mut voters = crate::voters::Voters::new(3).steady();
    voters.start(&[1, 2, 3]);
    voters.wait_for_voters(&[1, 2, 3]);
    let leader = voters.leader(1);
    let follower = leader % 3 + 1;
    voters.take(follower).kill();
    assert_eq!(
        health(voters.node(leader))[0],
        [
            format!("voter {follower} is down or lagging"),
            format!("broker {follower} is down")
        ]
    );

    let (node, id) = (voters.node(leader), follower.to_string());
    let ran = run_at(node, &["cluster", "decommission", &id], b"");
    assert!(ran.code == 0 && ran.err.contains("two voters"), "{ran:?}");
    let [_, notes] = until(|| health(node), |[reasons, _]| reasons.is_empty());
    assert!(
        notes.len() == 1 && notes[0].contains("cluster quorum add"),
        "{notes:?}"
    );
    let said = run_at(node, &["cluster", "decommission", &id, "--cancel"], b"").failed(1);
    assert!(said.contains("there is no broker"), "{said}");
}
