//! ShareGroupHeartbeat: joining, sharing, leaving, sessions, limits and restarts.

use crate::broker::{self, Broker, Directory};
use crate::command_line::run_at;
use crate::consumers::Consumer;
use crate::members::{Member, commit, until};
use crate::records::batch;
use crate::settings::{BROKER, set};
use crate::share_members::{ShareMember, alter, start_offsets, starts};
use crate::update_features::disable;
use millstream::wire::{ErrorCode, JoinGroupResponse};
use std::time::{Duration, Instant};

const SMALL: [&str; 3] = [
    "num.shards=2",
    "offsets.topic.num.partitions=2",
    "share.coordinator.state.topic.num.partitions=2",
];

#[test]
fn partitions_are_assigned_once_initialized_and_shared_by_surplus_members() {
    let (broker, name) = (broker::of_groups(), "share-join");
    broker.topic(name, 2);
    let mut first = ShareMember::of(broker, name, "a", &[name]);
    let started = Instant::now();
    let interval_ms = first.beat();
    // Only on a very busy machine does the join end without them.
    let has_waited = started.elapsed() >= Duration::from_millis(700) && interval_ms <= 500;
    assert!(first.assigned.len() == 2 || has_waited);
    first.await_partitions(2);
    assert_eq!(starts(&mut first.client, name), [-1, -1]);

    let mut members = ["b", "c", "d"].map(|id| ShareMember::of(broker, name, id, &[name]));
    for member in &mut members {
        member.beat();
    }
    let mut holders = [0, 0];
    for member in members.iter_mut().chain([&mut first]) {
        member.await_partitions(1);
        holders[member.assigned[0].1 as usize] += 1;
    }
    assert_eq!(holders, [2, 2]);
    members.iter_mut().for_each(ShareMember::leave);
    first.await_partitions(2);
}

#[test]
fn assignment_follows_subscriptions_new_partitions_and_deleted_topics() {
    let (broker, name, other) = (broker::of_groups(), "share-topics", "share-topics-other");
    let mut member = ShareMember::of(broker, name, "a", &[name]);
    member.beat();
    broker.topic(name, 1);
    member.await_partitions(1);
    run_at(broker, &["topics", "alter", name, "--partitions", "3"], b"").ok();
    member.await_partitions(3);
    assert_eq!(
        starts(&mut member.client, name),
        [0, 0, 0],
        "no record of a new topic or partition is skipped"
    );

    let second = broker.topic(other, 1);
    member.topics = Some(vec![other.into()]);
    member.await_partitions(1);
    assert_eq!(member.assigned, [(second.id, 0)]);
    run_at(broker, &["topics", "delete", other], b"").ok();
    member.await_partitions(0);
    assert_eq!(start_offsets(&mut member.client, name).len(), 3);
    let again = broker.topic(other, 2);
    member.await_partitions(2);
    assert_eq!(member.assigned, [(again.id, 0), (again.id, 1)]);
    assert_eq!(starts(&mut member.client, name), [0; 5]);
}

#[test]
fn bad_heartbeats_get_kafkas_errors() {
    let (broker, name) = (broker::of_groups(), "share-errors");
    broker.topic(name, 1);
    let error = |id: &str, topics: &[&str], epoch| {
        ShareMember::of(broker, name, id, topics)
            .send(epoch)
            .error_code
    };
    assert_eq!(error("a", &[name], 1), ErrorCode::GROUP_ID_NOT_FOUND);
    let mut member = ShareMember::of(broker, name, "a", &[name]);
    member.await_partitions(1);
    assert_eq!(error("", &[name], 0), ErrorCode::INVALID_REQUEST);
    assert_eq!(
        error(&"x".repeat(37), &[name], 0),
        ErrorCode::INVALID_REQUEST
    );
    assert_eq!(error("b", &[], 0), ErrorCode::INVALID_REQUEST);
    assert_eq!(error("a", &[name], -2), ErrorCode::INVALID_REQUEST);
    assert_eq!(error("b", &[name], 1), ErrorCode::UNKNOWN_MEMBER_ID);
    assert_eq!(error("b", &[name], -1), ErrorCode::UNKNOWN_MEMBER_ID);
    assert_eq!(
        error("a", &[name], member.epoch + 1),
        ErrorCode::FENCED_MEMBER_EPOCH
    );
    let repeated = member.send(2);
    assert_eq!(repeated.member_epoch, member.epoch);
    assert!(
        repeated.assignment.is_some(),
        "the lost response is repeated"
    );
    assert!(member.send(member.epoch).assignment.is_none());
}

#[test]
fn group_id_belongs_to_one_type() {
    let (broker, name) = (broker::of_groups(), "share-types");
    let topic = broker.topic(name, 1);
    let mut member = ShareMember::of(broker, name, "a", &[name]);
    member.await_partitions(1);
    member.leave();
    let mut consumer = Consumer::of(broker, name, "c", &[name]);
    let request = consumer.request();
    assert_eq!(
        consumer.ask(&request).error_code,
        ErrorCode::GROUP_ID_NOT_FOUND
    );
    let mut classic = Member::of(broker, name);
    let joined: JoinGroupResponse = member.client.call(9, &classic.join_request());
    assert_eq!(joined.error_code, ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
    assert_eq!(
        classic.commit(&topic, &[(0, 1)]),
        ErrorCode::GROUP_ID_NOT_FOUND
    );

    commit(&mut member.client, "share-types-offsets", &topic, &[(0, 1)]);
    let response = ShareMember::of(broker, "share-types-offsets", "a", &[name]).send(0);
    assert_eq!(response.error_code, ErrorCode::GROUP_ID_NOT_FOUND);
}

#[test]
fn members_and_start_offsets_survive_a_kill_and_silent_members_expire() {
    let directory = Directory::new();
    let settings = [&SMALL[..], &["group.share.max.size=2"]].concat();
    let broker = Broker::start(&directory, &settings);
    let topic = broker.topic("t", 2);
    let [mut first, mut second, mut third] =
        ["a", "b", "c"].map(|id| ShareMember::of(&broker, "g", id, &["t"]));
    for partition in 0..2 {
        first.client.append(&topic, partition, batch(&["v"; 6]));
    }
    alter(&mut first.client, "g", &topic, &[(0, 5), (1, 6)]);
    second.beat();
    first.await_partitions(1);
    assert_eq!(third.send(0).error_code, ErrorCode::GROUP_MAX_SIZE_REACHED);
    broker.kill();

    let broker = Broker::start(&directory, &settings);
    first.client = broker.client();
    let before = (first.epoch, first.assigned.clone());
    first.beat();
    assert_eq!((first.epoch, first.assigned.clone()), before);
    assert_eq!(starts(&mut first.client, "g"), [5, 6]);
    broker.kill();

    let sessions = [
        "group.share.min.heartbeat.interval.ms=100",
        "group.share.heartbeat.interval.ms=100",
        "group.share.min.session.timeout.ms=1000",
        "group.share.session.timeout.ms=1000",
    ];
    let broker = Broker::start(&directory, &[&settings[..], &sessions].concat());
    // Each heartbeat is a join, which also works after the member's own session has expired.
    third.client = broker.client();
    let assigned = || {
        let assignment = third.send(0).assignment?;
        Some(assignment.topic_partitions.first()?.partitions.len())
    };
    until(assigned, |count| *count == Some(2));

    first.client = broker.client();
    disable(&mut first.client, "share.version");
    until(
        || first.send(first.epoch).error_code,
        |code| *code == ErrorCode::UNSUPPORTED_VERSION,
    );
    broker.stop();
}

#[test]
fn share_assignment_interval() {
    const INTERVAL: &str = "group.share.assignment.interval.ms";
    let directory = Directory::new();
    let broker = Broker::start(&directory, &SMALL);
    broker.topic("t", 2);
    let [mut first, mut second] = ["a", "b"].map(|id| ShareMember::of(&broker, "g", id, &["t"]));
    first.await_partitions(2);
    set(&mut first.client, BROKER, "", INTERVAL, "15000");
    second.beat();
    second.beat();
    assert!(second.assigned.is_empty());
    set(&mut first.client, BROKER, "", INTERVAL, "0");
    second.await_partitions(1);
}
