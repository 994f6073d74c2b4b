//! `acks=1` on replicated partitions: it is answered before the commit only once its topic is announced, and while
//! the leader has a lease.

use crate::broker::Topic;
use crate::client::{Client, produce_request};
use crate::elect_leaders::elect;
use crate::members::until;
use crate::records::{batch, values};
use crate::three::{Three, partition, reassign};
use millstream::wire::*;
use std::time::Duration;

/// `None` if the broker closes the connection.
fn try_produce(client: &mut Client, topic: &Topic, value: &str) -> Option<ErrorCode> {
    let request = produce_request(1, topic, vec![(0, batch(&[value]))]);
    let response: ProduceResponse = client.try_call(9, &request)?;
    Some(response.responses[0].partition_responses[0].error_code)
}

fn produce(client: &mut Client, topic: &Topic, value: &str) -> ErrorCode {
    try_produce(client, topic, value).expect("a response")
}

/// A topic on brokers 2 and 3, whose leader serves it. Both stay in sync whatever happens.
fn replicated_topic() -> (Three, Topic) {
    let three = Three::start(&["replica.lag.time.max.ms=3600000"]);
    let topic = three.topic_on("t", &[2, 3]);
    three.client(2).append(&topic, 0, batch(&["committed"]));
    (three, topic)
}

#[test]
fn the_first_produce_waits_for_the_controller_and_later_ones_for_nobody() {
    let (three, topic) = replicated_topic();
    let mut client = three.client(2);
    three.broker(1).pause();
    three.broker(3).pause();
    std::thread::scope(|scope| {
        let first = scope.spawn(|| produce(&mut client, &topic, "first"));
        until(|| values(&three.log(2, &topic)).len(), |count| *count == 2);
        std::thread::sleep(Duration::from_millis(300));
        assert!(!first.is_finished());
        three.broker(1).resume();
        assert_eq!(first.join().unwrap(), ErrorCode::NONE);
    });

    three.broker(1).pause();
    assert_eq!(produce(&mut client, &topic, "later"), ErrorCode::NONE);
    assert_eq!(client.fetch(&topic, 0, 1).response.high_watermark, 1);
}

#[test]
fn under_a_silent_controller_the_first_produce_is_answered_when_it_is_committed() {
    let (three, topic) = replicated_topic();
    three.broker(1).pause();
    let error = produce(&mut three.client(2), &topic, "first");
    assert_eq!(error, ErrorCode::NONE);
    assert_eq!(values(&three.log(3, &topic)), ["committed", "first"]);
}

/// A controller that refuses connections may be running behind a proxy, and would replace an unannounced leader.
#[test]
fn while_the_controller_refuses_connections_the_first_produce_is_answered_when_it_is_committed() {
    let (mut three, topic) = replicated_topic();
    let mut client = three.client(2);
    three.broker(3).pause();
    three.take(1).kill();
    std::thread::scope(|scope| {
        let first = scope.spawn(|| produce(&mut client, &topic, "first"));
        until(|| values(&three.log(2, &topic)).len(), |count| *count == 2);
        std::thread::sleep(Duration::from_millis(500));
        assert!(!first.is_finished());
        three.broker(3).resume();
        assert_eq!(first.join().unwrap(), ErrorCode::NONE);
    });
}

fn leader(three: &Three, topic: &Topic) -> i32 {
    partition(&mut three.client(1), topic).unwrap().leader_id
}

/// Broker 2 acknowledges a record that its paused follower lacks.
fn acknowledge_alone(three: &Three, topic: &Topic) {
    three.broker(3).pause();
    let error = produce(&mut three.client(2), topic, "alone");
    assert_eq!(error, ErrorCode::NONE);
}

#[test]
fn a_killed_leader_keeps_its_partitions_with_acks_1_until_it_restarts() {
    let (mut three, topic) = replicated_topic();
    let other = three.topic_on("acks-all", &[2, 3]);
    acknowledge_alone(&three, &topic);
    three.broker(3).resume();
    three.take(2).kill();
    until(|| leader(&three, &other), |id| *id == 3);
    assert_eq!(leader(&three, &topic), 2);
    // The old session would last for an hour.
    three.start_broker(2);
    until(
        || partition(&mut three.client(1), &topic).unwrap(),
        |it| it.leader_epoch > 0 && it.isr_nodes.len() == 2,
    );
}

#[test]
fn a_requested_election_waits_for_the_followers_and_fails_without_them() {
    let three = Three::start(&[
        "replica.lag.time.max.ms=3600000",
        "auto.leader.rebalance.enable=false",
    ]);
    let (topic, mut client) = (three.topic_on("t", &[2, 3]), three.client(1));
    assert_eq!(
        reassign(&mut client, &topic, Some(&[3, 2])),
        ErrorCode::NONE
    );
    acknowledge_alone(&three, &topic);
    let refused = elect(&mut client, 0, "t", 0).error_code;
    assert_eq!(refused, ErrorCode::REQUEST_TIMED_OUT);
    assert_eq!(leader(&three, &topic), 2);
    three.broker(3).resume();
    let forwarded = elect(&mut three.client(3), 0, "t", 0).error_code;
    assert_eq!(forwarded, ErrorCode::NONE);
    three.wait_for_leader(&topic, 3);
    assert_eq!(values(&three.log(3, &topic)), ["alone"]);
}

#[test]
fn a_reassignment_waits_for_the_followers_of_the_leader_that_it_removes() {
    let (three, topic) = replicated_topic();
    acknowledge_alone(&three, &topic);
    let error = reassign(&mut three.client(1), &topic, Some(&[3]));
    assert_eq!((error, leader(&three, &topic)), (ErrorCode::NONE, 2));
    three.broker(3).resume();
    three.wait_for_leader(&topic, 3);
    assert_eq!(values(&three.log(3, &topic)), ["committed", "alone"]);
}

#[test]
fn an_announcement_is_no_setting() {
    let (three, topic) = replicated_topic();
    let settings =
        || ["topic t", "broker 2"].map(|it| three.run(&format!("configs describe {it}"), "").ok());
    let before = settings();
    three.broker(3).pause();
    let error = produce(&mut three.client(2), &topic, "announced");
    assert_eq!(error, ErrorCode::NONE);
    three.broker(3).resume();
    assert_eq!(settings(), before);
}

/// Produces to broker `from` until `change` has made broker `to` the leader, which must have all that was acknowledged.
fn assert_lossless(
    three: &mut Three,
    topic: &Topic,
    (from, to): (usize, usize),
    change: fn(&mut Three),
) {
    let mut client = three.client(from);
    assert_eq!(produce(&mut client, topic, "0"), ErrorCode::NONE);
    let acknowledged = std::thread::scope(|scope| {
        let producer = scope.spawn(|| {
            let is_acknowledged =
                |value: &String| try_produce(&mut client, topic, value) == Some(ErrorCode::NONE);
            let numbers = (1..).map(|number: u32| number.to_string());
            numbers.take_while(is_acknowledged).collect::<Vec<_>>()
        });
        change(three);
        three.wait_for_leader(topic, to as i32);
        producer.join().unwrap()
    });
    let kept = values(&three.log(to, topic));
    assert_eq!(kept[2..][..acknowledged.len()], acknowledged);
}

#[test]
fn a_preferred_leader_returns_with_all_that_its_substitute_has_acknowledged() {
    let (mut three, topic) = replicated_topic();
    three.take(2).stop();
    three.wait_for_leader(&topic, 3);
    assert_lossless(&mut three, &topic, (3, 2), |three| three.start_broker(2));
}

#[test]
fn maintenance_leaves_all_that_was_acknowledged() {
    let (mut three, topic) = replicated_topic();
    assert_lossless(&mut three, &topic, (2, 3), |three| {
        three.run("cluster maintenance enable 2 --force", "").ok();
    });
}

#[test]
fn a_controlled_shutdown_leaves_all_that_was_acknowledged() {
    let (mut three, topic) = replicated_topic();
    assert_lossless(&mut three, &topic, (2, 3), |three| three.take(2).stop());
}

#[test]
fn a_controlled_shutdown_waits_until_a_slow_follower_cannot_be_elected() {
    let mut three = Three::start(&["replica.lag.time.max.ms=5000"]);
    let topic = three.topic_on("t", &[2, 3]);
    acknowledge_alone(&three, &topic);
    three.broker(2).terminate();
    assert_eq!(until(|| leader(&three, &topic), |id| *id != 2), -1);
    three.broker(3).resume();
    assert!(three.take(2).ended().success());
    three.start_broker(2);
    until(|| values(&three.log(3, &topic)), |it| *it == ["alone"]);
}

#[test]
fn a_controlled_shutdown_does_not_wait_for_a_stopped_follower() {
    let mut three = Three::start(&["replica.lag.time.max.ms=3600000", "min.insync.replicas=2"]);
    let topic = three.topic_on("t", &[2, 3]);
    three.take(3).stop();
    let error = produce(&mut three.client(2), &topic, "uncommitted");
    assert_eq!(error, ErrorCode::NONE);
    three.take(2).stop();
}

/// Restarts the controller with a session of 3 s. The other brokers' own setting stays at an hour.
fn shorten_sessions(three: &mut Three) {
    three.take(1).stop();
    three.start_broker_with(1, &["broker.session.timeout.ms=3000"]);
}

#[test]
fn a_paused_leader_that_was_replaced_acknowledges_nothing_that_its_successor_lacks() {
    let (mut three, topic) = replicated_topic();
    shorten_sessions(&mut three);
    let mut clients = [(); 4].map(|()| three.client(2));
    acknowledge_alone(&three, &topic);
    three.broker(3).resume();
    for client in &mut clients {
        client.append(&topic, 0, batch(&["before"]));
    }
    three.broker(2).pause();
    three.wait_for_leader(&topic, 3);
    let late = ["a", "b", "c", "d"];
    for (client, value) in clients.iter_mut().zip(late) {
        client.send(9, &produce_request(1, &topic, vec![(0, batch(&[value]))]));
    }
    three.broker(2).resume();
    for (client, value) in clients.iter_mut().zip(late) {
        let (response, _) = client.receive::<ProduceResponse>(9);
        let error = response.responses[0].partition_responses[0].error_code;
        // The broker may lead again by the time that it reads the request.
        let is_kept = || values(&three.log(3, &topic)).iter().any(|it| it == value);
        match error {
            ErrorCode::NONE => assert!(until(is_kept, |is_kept| *is_kept)),
            error => assert_eq!(error, ErrorCode::NOT_LEADER_OR_FOLLOWER),
        }
    }
}

#[test]
fn without_a_controller_acks_1_is_answered_once_the_in_sync_replicas_have_it() {
    let mut three = Three::start(&["replica.lag.time.max.ms=3600000", "min.insync.replicas=3"]);
    let (shared, lone) = (
        three.topic_on("shared", &[2, 3]),
        three.topic_on("lone", &[2]),
    );
    let under_min_isr = three.topic_on("under-min-isr", &[2, 3, 1]);
    shorten_sessions(&mut three);
    let mut client = three.client(2);
    for topic in [&shared, &under_min_isr] {
        acknowledge_alone(&three, topic);
        three.broker(3).resume();
    }
    three.take(1).stop();
    // The lease lasts 2 s.
    std::thread::sleep(Duration::from_secs(2));
    for topic in [&shared, &under_min_isr] {
        assert_eq!(produce(&mut client, topic, "replicated"), ErrorCode::NONE);
        assert_eq!(values(&three.log(3, topic)), ["alone", "replicated"]);
    }

    three.broker(3).pause();
    assert_eq!(produce(&mut client, &lone, "lone"), ErrorCode::NONE);
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| produce(&mut client, &shared, "waiting"));
        until(|| values(&three.log(2, &shared)).len(), |count| *count == 3);
        std::thread::sleep(Duration::from_millis(300));
        assert!(!waiting.is_finished());
        // The renewed lease answers it, although the follower stays in the ISR.
        three.spawn_broker(1, &[]);
        assert_eq!(waiting.join().unwrap(), ErrorCode::NONE);
    });
}

#[test]
fn the_last_broker_to_stop_leads_again_with_what_it_has_acknowledged_alone() {
    let mut three = Three::start(&["replica.lag.time.max.ms=3600000", "min.insync.replicas=2"]);
    let topic = three.topic_on("t", &[2, 3]);
    three.take(3).stop();
    assert_eq!(
        produce(&mut three.client(2), &topic, "alone"),
        ErrorCode::NONE
    );
    three.take(2).stop();
    three.take(1).stop();

    three.start_broker(1);
    three.start_broker(3);
    assert_eq!(leader(&three, &topic), -1);
    three.start_broker(2);
    until(|| values(&three.log(3, &topic)), |it| *it == ["alone"]);
}

#[test]
fn an_eligible_replica_succeeds_a_stopped_leader_whose_records_are_all_committed() {
    let mut three = Three::start(&["replica.lag.time.max.ms=3600000", "min.insync.replicas=2"]);
    let topic = three.topic_on("t", &[2, 3]);
    acknowledge_alone(&three, &topic);
    three.broker(3).resume();
    three.client(2).append(&topic, 0, batch(&["committed"]));
    three.take(3).stop();
    three.take(2).stop();
    three.start_broker(3);
    three.wait_for_leader(&topic, 3);
    assert_eq!(values(&three.log(3, &topic)), ["alone", "committed"]);
}
