//! Registration, sessions, fencing and the way down.

use super::*;
use crate::metadata::NO_LEADER;
use crate::wire::AllocateProducerIdsRequest;

#[test]
fn a_broker_registers_catches_up_and_takes_part() {
    let mut world = World::empty();
    let end = world.end;
    assert_eq!(world.register(&registration(1, 0)), Ok(end.0));
    assert!(world.image.broker(NodeId(1)).expect("known").fenced);

    let behind = world.beat(1, |it| it.current_metadata_offset = end.0 - 1);
    let behind = behind.expect("heard");
    assert!(!behind.is_caught_up && behind.is_fenced);
    let starting = world.beat(1, |it| it.want_fence = true).expect("heard");
    assert!(starting.is_caught_up && starting.is_fenced);
    let ready = world.beat(1, |_| {}).expect("heard");
    assert!(!ready.is_fenced && !ready.should_shut_down);
    assert!(world.image.broker(NodeId(1)).expect("known").is_active());
    // Nothing is written as long as nothing changes.
    let end = world.end;
    world.beat(1, |_| {}).expect("heard");
    assert_eq!(world.end, end);
}

#[test]
fn a_registration_that_does_not_fit_is_refused_with_kafkas_error() {
    let mut world = World::of(1);
    let mut refusal = |set: &dyn Fn(&mut Registration)| {
        let mut asked = registration(2, 0);
        set(&mut asked);
        world.register(&asked).expect_err("refused").code
    };
    let invalid = ErrorCode::INVALID_REGISTRATION;
    let other_cluster = |it: &mut Registration| it.cluster_id = "d".into();
    assert_eq!(refusal(&other_cluster), ErrorCode::INCONSISTENT_CLUSTER_ID);
    assert_eq!(refusal(&|it| it.broker.log_dirs.clear()), invalid);
    let reserved = |it: &mut Registration| {
        it.broker.log_dirs = vec![crate::metadata::UNASSIGNED_DIRECTORY];
    };
    assert_eq!(refusal(&reserved), invalid);
    assert_eq!(
        refusal(&|it| it.broker.log_dirs = vec![directory(1)]),
        invalid
    );
    let twice = |it: &mut Registration| it.broker.log_dirs = vec![directory(2); 2];
    assert_eq!(refusal(&twice), invalid);
    let without = |name: &'static str| {
        move |it: &mut Registration| it.broker.features.retain(|feature| feature.0 != name)
    };
    assert_eq!(refusal(&without("metadata.version")), invalid);
    let unsupported = ErrorCode::UNSUPPORTED_VERSION;
    assert_eq!(refusal(&without("group.version")), unsupported);
    let old = |it: &mut Registration| {
        for feature in &mut it.broker.features {
            feature.2 = feature.2.min(17);
        }
    };
    assert_eq!(refusal(&old), unsupported);
    let zookeeper = |it: &mut Registration| it.is_migrating = true;
    assert_eq!(refusal(&zookeeper), ErrorCode::BROKER_ID_NOT_REGISTERED);
    world
        .register(&registration(2, 0))
        .expect("as it should be");
}

#[test]
fn one_process_keeps_its_epoch_and_another_waits_for_the_end_of_the_session() {
    let mut world = World::of(1);
    let epoch = world.epoch(1);
    assert_eq!(world.register(&registration(1, 0)), Ok(epoch));
    assert!(world.image.broker(NodeId(1)).expect("known").is_active());
    let second = world.register(&registration(1, 1)).expect_err("refused");
    assert_eq!(second.code, ErrorCode::DUPLICATE_BROKER_REGISTRATION);

    world.now.monotonic_us += SESSION_MS * 1000;
    let newer = world
        .register(&registration(1, 1))
        .expect("the first is dead");
    assert!(newer > epoch);
    let old = world.beat(1, |it| it.broker_epoch = epoch);
    assert_eq!(old.expect_err("stale").code, ErrorCode::STALE_BROKER_EPOCH);
}

#[test]
fn a_silent_broker_is_fenced_and_others_lead() {
    let mut world = World::of(3);
    assert_eq!(world.standing(), (1, vec![1, 2, 3], vec![]));
    let epoch = world.partition().leader_epoch;
    let due = world.sessions.poll_timeout().expect("sessions");
    assert_eq!(due, world.now.monotonic_us + SESSION_MS * 1000);
    world.lose(&[1]);
    assert_eq!(world.standing(), (2, vec![2, 3], vec![]));
    assert_eq!(world.partition().leader_epoch.0, epoch.0 + 1);
    // It is back, but does not take the lead again by itself, nor is it in sync.
    let back = world.beat(1, |_| {}).expect("heard");
    assert!(!back.is_fenced);
    assert_eq!(world.standing(), (2, vec![2, 3], vec![]));
}

#[test]
fn a_new_controller_gives_everybody_time_to_be_heard() {
    let mut world = World::of(2);
    world.now.monotonic_us += 100 * SESSION_MS * 1000;
    world.sessions = Sessions::new(SESSION_MS, &world.image, NodeId(0), world.now);
    assert_eq!(world.fence_silent(), []);
    world.now.monotonic_us += SESSION_MS * 1000;
    assert_eq!(world.fence_silent(), nodes(&[1, 2]));
    assert_eq!(world.partition().leader, NO_LEADER);
}

#[test]
fn new_controller_does_not_unfence_a_broker_that_has_only_the_first_batch_of_its_registration() {
    let batch = crate::limits::METADATA_BATCH_RECORDS_MAX;
    let mut world = World::of(2);
    let replicas: &[i32] = &[1, 2];
    for name in ["u", "v"] {
        world.create(name, &vec![replicas; batch / 2]);
    }
    let former = world.epoch(1);
    world.sessions.process_ended(NodeId(1), former);
    let epoch = world.register(&registration(1, 1)).expect("registered");
    let first_batch_end = epoch + batch as i64;
    assert!(world.end.0 > first_batch_end);

    world.sessions = Sessions::new(SESSION_MS, &world.image, NodeId(0), world.now);
    let behind = world.beat(1, |it| it.current_metadata_offset = first_batch_end - 1);
    let behind = behind.expect("heard");
    assert!(!behind.is_caught_up && behind.is_fenced);
    assert!(!world.beat(1, |_| {}).expect("heard").is_fenced);
}

#[test]
fn a_controller_that_stood_still_takes_nobody_for_silent() {
    let mut world = World::of(2);
    let run_until = |world: &mut World, until_us: u64| {
        while let Some(due_us) = world.sessions.look_timeout().filter(|it| *it < until_us) {
            world.now.monotonic_us = due_us.max(world.now.monotonic_us);
            world.sessions.look(world.now);
        }
        world.now.monotonic_us = until_us;
        world.sessions.look(world.now);
        world.fence_silent()
    };
    let session_us = SESSION_MS * 1000;
    let begin_us = world.now.monotonic_us;
    assert_eq!(run_until(&mut world, begin_us + session_us / 2), []);
    // Nobody could be heard meanwhile. What was left of the sessions is.
    world.now.monotonic_us += 10 * session_us;
    world.sessions.look(world.now);
    assert_eq!(world.fence_silent(), []);
    let awake_us = world.now.monotonic_us;
    assert_eq!(run_until(&mut world, awake_us + session_us / 4), []);
    let all = run_until(&mut world, awake_us + session_us);
    assert_eq!(all, nodes(&[1, 2]));
}

#[test]
fn a_broker_stops_when_its_leaders_have_moved_and_the_others_know() {
    let mut world = World::of(3);
    let stop = |it: &mut BrokerHeartbeatRequest| it.want_shut_down = true;
    let first = world.beat(1, stop).expect("heard");
    assert!(!first.should_shut_down && !first.is_fenced);
    assert_eq!(world.standing(), (2, vec![2, 3], vec![]));
    let others_behind = world.beat(1, stop).expect("heard");
    assert!(!others_behind.should_shut_down);
    world.beat(2, |_| {}).expect("heard");
    assert!(!world.beat(1, stop).expect("heard").should_shut_down);
    world.beat(3, |_| {}).expect("heard");
    let last = world.beat(1, stop).expect("heard");
    assert!(last.should_shut_down && last.is_fenced);
    // The next process need not wait for a session to end, and its clean stop is believed.
    let epoch = world.epoch(1);
    let mut next = registration(1, 1);
    next.previous_epoch = epoch;
    assert!(world.register(&next).expect("registered") > epoch);
}

#[test]
fn a_broker_that_leads_nothing_stops_at_once() {
    let mut world = World::of(2);
    let answer = world.beat(2, |it| it.want_shut_down = true);
    assert!(answer.expect("heard").should_shut_down);
    assert_eq!(world.standing(), (1, vec![1], vec![]));
}

#[test]
fn an_unregistered_broker_has_no_part_in_anything() {
    let mut world = World::of(2);
    let decision = world.unregister(NodeId(1));
    world.apply(decision).expect("unregistered");
    assert_eq!(world.standing(), (2, vec![2], vec![]));
    assert!(world.image.broker(NodeId(1)).is_none());
}

#[test]
fn leaders_leave_a_failed_directory_and_stay_in_the_others() {
    let mut world = World::empty();
    let other = Uuid([200; 16]);
    let mut asked = registration(1, 0);
    asked.broker.log_dirs.push(other);
    world.register(&asked).expect("registered");
    world.beat(1, |_| {}).expect("heard");
    world.join(2);
    world.create("t", &[&[1, 2]]);
    world.create("u", &[&[1, 2]]);
    let place = |world: &mut World, topic: &str, directory: Uuid| {
        let request = crate::wire::AssignReplicasToDirsRequest {
            broker_id: 1,
            broker_epoch: world.epoch(1),
            directories: vec![crate::wire::AssignedDirectory {
                id: directory,
                topics: vec![crate::wire::AssignedTopic {
                    topic_id: world.image.topic(topic).expect("a topic").id,
                    partitions: vec![
                        crate::wire::AssignedPartition { partition_index: 0 },
                        crate::wire::AssignedPartition { partition_index: 9 },
                    ],
                }],
            }],
        };
        let decision = world.cluster().assign_replicas(&request);
        let answer = world.apply(decision).expect("a known broker");
        let results = &answer.directories[0].topics[0].partitions;
        assert_eq!(results[0].error_code, ErrorCode::NONE);
        let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        assert_eq!(results[1].error_code, unknown);
    };
    place(&mut world, "t", other);
    place(&mut world, "u", directory(1));
    assert_eq!(world.partition().directories, [other, directory(2)]);

    world
        .beat(1, |it| it.offline_log_dirs = vec![other])
        .expect("heard");
    assert_eq!(world.standing(), (2, vec![2], vec![]));
    let stays = &world.image.topic("u").expect("u").partitions[&PartitionIndex(0)];
    assert_eq!(stays.leader, NodeId(1));
    let broker = world.image.broker(NodeId(1)).expect("known");
    assert_eq!(broker.log_dirs, [directory(1)]);
}

#[test]
fn a_broker_without_any_directory_left_stays_fenced() {
    let mut world = World::of(2);
    let broken = |it: &mut BrokerHeartbeatRequest| it.offline_log_dirs = vec![directory(1)];
    assert!(world.beat(1, broken).expect("heard").is_fenced);
    assert_eq!(world.standing(), (2, vec![2], vec![]));
    let end = world.end;
    assert!(world.beat(1, broken).expect("heard").is_fenced);
    assert_eq!(world.end, end, "nothing is left to be said");
}

#[test]
fn producer_ids_come_in_blocks_that_nobody_else_gets() {
    let mut world = World::of(2);
    let stale = AllocateProducerIdsRequest {
        broker_id: 1,
        broker_epoch: 0,
    };
    let refused = world.cluster().allocate_producer_ids(&stale).outcome;
    let code = refused.expect_err("stale").code;
    assert_eq!(code, ErrorCode::STALE_BROKER_EPOCH);
    let epochs = [world.epoch(1), world.epoch(2)];
    let mut take = |id: i32| {
        let request = AllocateProducerIdsRequest {
            broker_id: id,
            broker_epoch: epochs[id as usize - 1],
        };
        let decision = world.cluster().allocate_producer_ids(&request);
        let block = world.apply(decision).expect("a block");
        (block.producer_id_start, block.producer_id_len)
    };
    assert_eq!(
        [take(1), take(2), take(1)],
        [(0, 1000), (1000, 1000), (2000, 1000)]
    );
}
