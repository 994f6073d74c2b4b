//! The budget that the streams groups of a shard share.

use super::*;
use crate::group::{
    AnyRequest, Request, StreamsBudget, StreamsDescribe, StreamsHeartbeat, StreamsSettings,
};
use millstream_formats::internal::{
    StreamsGroupHeartbeatRequest, StreamsSubtopology, StreamsTaskOffset, StreamsTopology,
};

const FULL: Result<i32, ErrorCode> = Err(ErrorCode::GROUP_MAX_SIZE_REACHED);

/// Two coordinators with room for one group that reads the topic `wide`, and for a few members.
fn coordinators() -> [Bench; 2] {
    let budget = StreamsBudget::new(80_000);
    [(); 2].map(|()| {
        let mut bench = Bench::new();
        bench.add_topic("wide", 100);
        bench.coordinator.streams_budget = budget.clone();
        bench
    })
}

pub(super) fn serve<R: Request>(bench: &mut Bench, request: R) -> Result<R::Response, ErrorCode> {
    let mut result = None;
    let step = bench.act(|coordinator, context| {
        let (step, served) = Box::new(request).serve(coordinator, context);
        result = Some(served);
        step
    });
    bench.log.extend(step.records);
    result
        .unwrap()
        .map(|it| *it.downcast().unwrap())
        .map_err(|it| it.code)
}

/// A heartbeat of the group `g` with the offset of one task. Returns the member's epoch.
pub(super) fn beat(
    bench: &mut Bench,
    member: &str,
    epoch: i32,
    topic: &str,
) -> Result<i32, ErrorCode> {
    beat_as("User:eve", bench, member, epoch, topic)
}

fn beat_as(
    principal: &str,
    bench: &mut Bench,
    member: &str,
    epoch: i32,
    topic: &str,
) -> Result<i32, ErrorCode> {
    let topology = StreamsTopology {
        epoch: 0,
        subtopologies: vec![StreamsSubtopology {
            subtopology_id: "0".into(),
            source_topics: vec![topic.into()],
            ..Default::default()
        }],
    };
    let offset = StreamsTaskOffset {
        subtopology_id: "0".into(),
        partition: 0,
        offset: 1,
    };
    let heartbeat = StreamsHeartbeat {
        request: StreamsGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: member.into(),
            member_epoch: epoch,
            rebalance_timeout_ms: REBALANCE_MS,
            topology: (epoch == 0).then_some(topology),
            task_offsets: Some(vec![offset]),
            ..Default::default()
        },
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        principal: principal.into(),
        knows_missing_tags: true,
        settings: StreamsSettings {
            session_timeout_ms: SESSION_MS,
            heartbeat_interval_ms: 1000,
            assignment_interval_ms: 0,
            initial_rebalance_delay_ms: 0,
            task_offset_interval_ms: 60_000,
            acceptable_recovery_lag: 0,
            standby_replicas: 0,
            rack_aware_tags: Vec::new(),
            size_max: i32::MAX,
        },
    };
    serve(bench, heartbeat).map(|beat| beat.response.member_epoch)
}

fn move_to_full_shard(bench: &mut Bench) {
    bench.coordinator.unload();
    bench.coordinator.streams_budget = StreamsBudget::new(10_000);
    for Record { key, value } in &bench.log {
        let replayed = bench
            .coordinator
            .replay(key, value.as_deref(), Timestamp::NONE);
        assert_eq!(replayed, Ok(()));
    }
    bench.act(|coordinator, context| coordinator.loaded(context));
}

fn task_offsets(bench: &mut Bench) -> usize {
    let group = serve(bench, StreamsDescribe("g".into())).unwrap();
    group.members.iter().map(|it| it.task_offsets.len()).sum()
}

#[test]
fn group_is_refused_until_another_is_empty_or_unloaded() {
    let [mut first, mut second] = coordinators();
    beat(&mut first, "a", 0, "wide").unwrap();
    assert_eq!(beat(&mut second, "b", 0, "wide"), FULL);
    assert!(second.log.is_empty());

    beat(&mut first, "a", -1, "wide").unwrap();
    beat(&mut second, "b", 0, "wide").unwrap();
    assert_eq!(beat(&mut first, "a", 0, "wide"), FULL);

    second.coordinator.unload();
    beat(&mut first, "a", 0, "wide").unwrap();
    assert_eq!(beat(&mut second, "b", 0, "wide"), FULL);
}

#[test]
fn members_are_refused_until_one_leaves() {
    let [mut bench, _] = coordinators();
    let refused =
        (0..100).find(|member| beat(&mut bench, &format!("{member:02}"), 0, "absent") == FULL);
    assert!(refused.is_some_and(|members| members > 50));
    beat(&mut bench, "00", -1, "absent").unwrap();
    beat(&mut bench, "99", 0, "absent").unwrap();
}

#[test]
fn principal_that_fills_the_budget_leaves_room_for_another() {
    let [mut first, mut second] = coordinators();
    let mut members = (0..100).map(|member| format!("{member:02}"));
    assert!(members.any(|member| beat(&mut first, &member, 0, "absent") == FULL));
    assert_eq!(beat(&mut second, "b", 0, "absent"), FULL);
    assert_eq!(beat_as("User:bob", &mut second, "b", 0, "wide"), FULL);
    beat_as("User:bob", &mut second, "b", 0, "absent").unwrap();
}

#[test]
fn loaded_group_keeps_its_members_beyond_the_budget_but_no_task_offsets() {
    let [mut bench, _] = coordinators();
    let epoch = beat(&mut bench, "a", 0, "wide").unwrap();
    assert_eq!(task_offsets(&mut bench), 1);

    move_to_full_shard(&mut bench);
    assert_eq!(beat(&mut bench, "b", 0, "wide"), FULL);
    assert_eq!(beat(&mut bench, "a", epoch, "wide"), Ok(epoch));
    assert_eq!(task_offsets(&mut bench), 0);
}

#[test]
fn loaded_group_reassigns_the_tasks_of_a_former_member_beyond_the_budget() {
    let [mut bench, _] = coordinators();
    beat(&mut bench, "a", 0, "wide").unwrap();
    let epoch = beat(&mut bench, "b", 0, "wide").unwrap();
    beat(&mut bench, "a", -1, "wide").unwrap();

    move_to_full_shard(&mut bench);
    assert_eq!(beat(&mut bench, "b", epoch, "wide"), Ok(epoch + 1));
}
