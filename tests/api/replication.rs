//! What people do to replicated topics while brokers lag or are away, on three real brokers.

use crate::broker::{Topic, lone_replica_shard};
use crate::client::{Client, PRODUCE, produce_request};
use crate::delete_records::{self, delete, earliest};
use crate::members::{
    COMMIT, Member, all_loaded, commit_request, find, nowhere, offsets, the_error, until,
};
use crate::metadata;
use crate::records::{batch, values};
use crate::settings::{BROKER, TOPIC, set};
use crate::three::{Three, reassign};
use millstream::limits::MAIL_CREDIT;
use millstream::wire::*;
use std::time::{Duration, Instant};

/// Sends a record with acks=all, and waits until the leader has it. The answer is left to the caller.
fn send_and_wait_for_append(three: &Three, leader: usize, topic: &Topic) -> Client {
    let before = three.log(leader, topic).len();
    let mut client = three.client(leader);
    client.send(
        PRODUCE,
        &produce_request(-1, topic, vec![(0, batch(&["waits"]))]),
    );
    until(|| three.log(leader, topic).len(), |bytes| *bytes > before);
    client
}

fn error_of(response: &ProduceResponse<'_>) -> ErrorCode {
    response.responses[0].partition_responses[0].error_code
}

#[test]
fn a_new_replica_copies_a_log_that_begins_in_the_middle_of_a_batch() {
    let three = Three::start(&[]);
    let topic = three.topic_on("trimmed", &[1]);
    let mut client = three.client(1);
    client.append(&topic, 0, batch(&["a", "b"]));
    client.append(&topic, 0, batch(&["c", "d", "e"]));
    assert_eq!(delete(&mut client, &topic, 3), (ErrorCode::NONE, 3));
    three.move_to(&topic, &[2]);
    let mut client = three.client(2);
    assert_eq!(earliest(&mut client, &topic).0, 3);
    assert_eq!(values(client.fetch(&topic, 0, 3).records), ["c", "d", "e"]);
}

#[test]
fn records_count_as_deleted_when_the_followers_have_deleted_them() {
    let mut three = Three::start(&[]);
    let topic = three.topic_on("deleted", &[2, 3]);
    let mut client = three.client(2);
    client.append(&topic, 0, batch(&["a", "b", "c"]));
    three.broker(3).pause();
    let hasty = DeleteRecordsRequest {
        timeout_ms: 100,
        ..delete_records::request("deleted", &[(0, 1)])
    };
    let response: DeleteRecordsResponse = client.call(2, &hasty);
    assert_eq!(
        response.topics[0].partitions[0].error_code,
        ErrorCode::REQUEST_TIMED_OUT
    );
    three.broker(3).resume();
    assert_eq!(delete(&mut client, &topic, 2), (ErrorCode::NONE, 2));
    three.take(2).kill();
    three.wait_for_leader(&topic, 3);
    assert_eq!(earliest(&mut three.client(3), &topic).0, 2);
}

#[test]
fn min_insync_replicas_changes_under_a_sitting_leader() {
    const MIN: &str = "min.insync.replicas";
    let mut three = Three::start(&[]);
    let topic = three.topic_on("guarded", &[1, 2]);
    three.take(2).stop();
    let mut client = three.client(1);
    for (kind, name, min, expected) in [
        (BROKER, "", "2", ErrorCode::NOT_ENOUGH_REPLICAS),
        (BROKER, "", "1", ErrorCode::NONE),
        (TOPIC, "guarded", "2", ErrorCode::NOT_ENOUGH_REPLICAS),
        (TOPIC, "guarded", "1", ErrorCode::NONE),
    ] {
        set(&mut client, kind, name, MIN, min);
        let error = client.produce(&topic, 0, batch(&["a"])).error_code;
        assert_eq!(error, expected, "{MIN}={min} of '{name}'");
    }
}

#[test]
fn a_producer_that_waits_for_followers_is_answered_when_the_partition_leaves() {
    let three = Three::start(&[]);
    let topic = three.topic_on("leaving", &[2, 1, 3]);
    three.broker(3).pause();
    let mut producer = send_and_wait_for_append(&three, 2, &topic);
    assert_eq!(
        reassign(&mut three.client(1), &topic, Some(&[1, 3])),
        ErrorCode::NONE
    );
    let (response, _) = producer.receive(PRODUCE);
    assert_eq!(error_of(&response), ErrorCode::NOT_LEADER_OR_FOLLOWER);
}

#[test]
fn fetches_of_followers_pass_produces_that_wait_for_them() {
    const IN_FLIGHT: i32 = 200;
    let three = Three::start(&[]);
    // Whichever shards the followers are connected to, one partition is on the other one.
    let mut made = (0..).map(|number| three.topic_on(&format!("busy-{number}"), &[1, 2, 3]));
    let topics = [0, 1].map(|shard| {
        made.find(|it| lone_replica_shard(it) == shard)
            .expect("endless")
    });
    for follower in [2, 3] {
        three.broker(follower).pause();
    }
    let count = 6 * MAIL_CREDIT / IN_FLIGHT as usize;
    let mut producers: Vec<Client> = (0..count).map(|_| three.client(1)).collect();
    for producer in &mut producers {
        for topic in topics.iter().cycle().take(IN_FLIGHT as usize) {
            producer.send(
                PRODUCE,
                &produce_request(-1, topic, vec![(0, batch(&["a"]))]),
            );
        }
    }
    // Requests of other kinds reach both shards meanwhile.
    let mut reader = three.client(1);
    for topic in &topics {
        let full = MAIL_CREDIT * 3 / 2 * batch(&["a"]).len();
        until(|| three.log(1, topic).len(), |bytes| *bytes >= full);
        assert_eq!(earliest(&mut reader, topic).0, 0);
    }
    for follower in [2, 3] {
        three.broker(follower).resume();
    }
    for producer in &mut producers {
        for back in (0..IN_FLIGHT).rev() {
            assert_eq!(
                error_of(&producer.receive_earlier(PRODUCE, back)),
                ErrorCode::NONE
            );
        }
    }
}

#[test]
fn topics_that_are_made_again_within_one_image_keep_their_files() {
    let three = Three::start(&[]);
    let names: Vec<String> = (0..12).map(|number| format!("again-{number}")).collect();
    for name in &names {
        let old = three.topic_on(name, &[1, 2]);
        three.client(1).append(&old, 0, batch(&["old"]));
    }
    three.broker(2).pause();
    let again = |name: &String| {
        three.delete_topic(name);
        three.topic_on(name, &[1, 2])
    };
    let topics: Vec<Topic> = names.iter().map(again).collect();
    three.broker(2).resume();
    for topic in &topics {
        three.client(1).append(topic, 0, batch(&["new"]));
        assert_eq!(values(&three.log(2, topic)), ["new"]);
    }
}

#[test]
fn a_topic_that_was_made_again_while_a_broker_was_away_inherits_no_checkpoint() {
    let mut three = Three::start(&[]);
    let old = three.topic_on("heir", &[2]);
    three
        .client(2)
        .append(&old, 0, batch(&["a", "b", "c", "d"]));
    assert_eq!(delete(&mut three.client(2), &old, 3), (ErrorCode::NONE, 3));
    three.take(2).stop();
    three.delete_topic("heir");
    three.start_broker(2);
    let topic = three.topic_on("heir", &[2]);
    three.client(2).append(&topic, 0, batch(&["new"]));
    three.take(2).kill();
    three.start_broker(2);
    three.wait_for_leader(&topic, 2);
    assert_eq!(values(three.client(2).fetch(&topic, 0, 0).records), ["new"]);
}

#[test]
fn groups_follow_their_partition_and_wait_for_replicas_only_so_long() {
    let three = Three::start(&[
        "offsets.topic.num.partitions=1",
        "offsets.commit.timeout.ms=300",
    ]);
    let topic = three.topic_on("read", &[1]);
    until(|| find(&mut three.client(1), "g"), |error| error.is_none());
    let of_groups = Topic {
        name: "__consumer_offsets".into(),
        ..nowhere()
    };
    let commit = |broker, offset| {
        let request = commit_request("g", &topic, &[(0, offset)]);
        the_error(&three.client(broker).call(COMMIT, &request))
    };
    for (replicas, offset) in [&[2][..], &[2, 1, 3], &[2, 3]].into_iter().zip(1..) {
        three.move_to(&of_groups, replicas);
        until(|| commit(2, offset), |error| error.is_none());
    }
    assert_eq!(commit(3, 9), ErrorCode::NOT_COORDINATOR);
    let mut stranger = Member::of(three.broker(2), "other");
    three.broker(3).pause();
    assert_eq!(commit(2, 4), ErrorCode::COORDINATOR_NOT_AVAILABLE);
    assert_eq!(stranger.heartbeat(), ErrorCode::UNKNOWN_MEMBER_ID);
    three.broker(3).resume();
    until(|| commit(2, 5), |error| error.is_none());
    three.move_to(&of_groups, &[3]);
    all_loaded(three.broker(3));
    assert_eq!(offsets(&mut three.client(3), "g", &topic, &[0]), [5]);
}

#[test]
fn without_a_controller_an_unknown_topic_holds_no_connection_up() {
    let mut three = Three::start(&[]);
    let topic = three.topic_on("served", &[2, 3]);
    let mut client = three.client(2);
    client.append(&topic, 0, batch(&["a"]));
    three.take(1).kill();
    let request = metadata::by_name(&["unknown"], true);
    let began = Instant::now();
    for _ in 0..2 {
        let response: MetadataResponse = client.call(12, &request);
        assert_eq!(
            response.topics[0].error_code,
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        );
    }
    assert_eq!(client.append(&topic, 0, batch(&["b"])), 1);
    assert!(began.elapsed() < Duration::from_secs(15));
}
