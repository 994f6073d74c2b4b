//! Operators' mistakes that must not cost committed records.

use super::{World, directory, nodes, reassignment, registration};
use crate::controller::ElectionKind;
use crate::limits::METADATA_BATCH_RECORDS_MAX;
use crate::metadata::{
    ConfigChange, ConfigEdit, ConfigRules, ConfigStep, Decision, ELR_VERSION, FeatureUpdate,
    LOST_DIRECTORY, METADATA_VERSION, MorePartitions, NO_LOG_DIRECTORY, OFFSETS_TOPIC_NAME,
    Refusal, Resource, State, UpgradeType, alter_configs, feature_record, grow_topics,
    registration_change, update_features, versions,
};
use crate::types::{NodeId, Offset, PartitionIndex, Uuid};
use crate::wire::{
    AssignReplicasToDirsRequest, AssignedDirectory, AssignedPartition, AssignedTopic, ErrorCode,
};

fn reassign(world: &mut World, replicas: Option<&[i32]>) -> Result<(), ErrorCode> {
    let wanted = reassignment(PartitionIndex(0), replicas);
    let decision = world.cluster().reassign(&[wanted], true);
    world
        .apply(decision)
        .remove(0)
        .map_err(|refusal| refusal.code)
}

/// Restarts a broker on the log directory with that number, after a clean shutdown or not.
fn restart(world: &mut World, id: i32, disk: i32, is_clean: bool) {
    let mut request = registration(id, 1);
    request.broker.log_dirs = vec![directory(disk)];
    request.previous_epoch = if is_clean { world.epoch(id) } else { -1 };
    world.register(&request).expect("registered");
    world.beat(id, |_| {}).expect("unfenced");
}

/// Restarts a broker that reports the loss of its log, although its shutdown was clean.
fn restart_without_log(world: &mut World, id: i32) {
    let mut request = registration(id, 1);
    request.previous_epoch = world.epoch(id);
    world.register(&request).expect("registered");
    assign(world, id, NO_LOG_DIRECTORY);
    assign(world, id, directory(id));
    world.beat(id, |_| {}).expect("unfenced");
}

fn assign(world: &mut World, id: i32, directory: Uuid) {
    let request = AssignReplicasToDirsRequest {
        broker_id: id,
        broker_epoch: world.epoch(id),
        directories: vec![AssignedDirectory {
            id: directory,
            topics: vec![AssignedTopic {
                topic_id: world.image.topic("t").unwrap().id,
                partitions: vec![AssignedPartition { partition_index: 0 }],
            }],
        }],
    };
    let decision = world.cluster().assign_replicas(&request);
    world.apply(decision).expect("assigned");
}

fn set_min_isr(
    world: &World,
    resources: impl IntoIterator<Item = Resource>,
    value: &str,
) -> Decision<Vec<(Resource, Result<(), Refusal>)>> {
    let change = |resource| ConfigChange {
        resource,
        edit: ConfigEdit::Each(vec![(
            "min.insync.replicas".into(),
            ConfigStep::Set(value.into()),
        )]),
    };
    let rules = ConfigRules {
        list: &|_, _| None,
        check: &|_, _| Ok(()),
    };
    let changes: Vec<_> = resources.into_iter().map(change).collect();
    alter_configs(&world.image, &changes, false, &rules)
}

fn set_elr_version(world: &mut World, level: i16) {
    let mut state = State::new();
    state.image = world.image.clone();
    let update = FeatureUpdate {
        name: ELR_VERSION.into(),
        level,
        upgrade: if level == 0 {
            UpgradeType::SafeDowngrade
        } else {
            UpgradeType::Upgrade
        },
    };
    world
        .apply(update_features(&state, NodeId(0), &[update], false))
        .expect("updated");
}

#[test]
fn a_replica_is_not_eligible_after_the_leader_committed_alone_with_elr_disabled() {
    let mut world = World::of(2);
    world.configure("min.insync.replicas", "2");
    world.lose(&[2]);
    assert_eq!(world.standing(), (1, vec![1], vec![2]));
    set_elr_version(&mut world, 0);
    assert_eq!(world.standing(), (1, vec![1], vec![]));
    world.apply(set_min_isr(&world, [Resource::topic("t")], "1"));
    set_elr_version(&mut world, 1);
    world.lose(&[1]);
    restart(&mut world, 2, 2, true);
    assert_eq!(world.standing(), (-1, vec![], vec![1]));
}

#[test]
fn enabling_elr_clears_what_another_controller_left_when_it_disabled_it() {
    let mut world = World::of(2);
    world.configure("min.insync.replicas", "2");
    world.lose(&[2]);
    let disabled = feature_record(ELR_VERSION, 0);
    world.image.replay(&disabled).unwrap();
    set_elr_version(&mut world, 1);
    assert_eq!(world.standing(), (1, vec![1], vec![]));
}

#[test]
fn disabling_elr_keeps_the_candidates_of_an_offline_partition() {
    let mut world = World::of(3);
    world.configure("min.insync.replicas", "3");
    for id in [3, 2, 1] {
        world.lose(&[id]);
    }
    set_elr_version(&mut world, 0);
    restart(&mut world, 1, 1, false);
    assert_eq!(world.standing(), (-1, vec![], vec![2, 3]));
    restart(&mut world, 2, 2, true);
    assert_eq!(world.standing(), (2, vec![2], vec![]));
    assert!(!world.partition().recovering && world.partition().last_known_elr.is_empty());
}

#[test]
fn min_isr_changes_fit_into_one_batch_with_their_clear_elr_records() {
    let mut world = World::of(1);
    let names: Vec<_> = (0..METADATA_BATCH_RECORDS_MAX / 2 + 1)
        .map(|n| format!("t{n}"))
        .collect();
    for name in &names {
        world.create(name, &[&[1]]);
    }
    let decision = set_min_isr(&world, names.iter().map(|name| Resource::topic(name)), "1");
    assert_eq!(decision.records.len(), METADATA_BATCH_RECORDS_MAX);
    let refusals = decision
        .outcome
        .iter()
        .filter_map(|(_, result)| result.as_ref().err());
    let codes: Vec<_> = refusals.map(|refusal| refusal.code).collect();
    assert_eq!(codes, [ErrorCode::POLICY_VIOLATION]);
}

#[test]
fn cancelling_a_reassignment_is_refused_while_only_an_added_replica_is_eligible() {
    let mut world = World::of(1);
    world.join(2);
    world.join(3);
    reassign(&mut world, Some(&[2, 3])).unwrap();
    world.sync(&[1, 2]);
    world.lose(&[1]);
    world.lose(&[2]);
    assert_eq!(world.standing(), (-1, vec![], vec![2]));
    assert_eq!(
        reassign(&mut world, None),
        Err(ErrorCode::INVALID_REPLICA_ASSIGNMENT)
    );
    restart(&mut world, 2, 2, true);
    assert_eq!(world.standing().0, 2);
}

#[test]
fn changing_min_isr_keeps_the_candidates_of_a_leaderless_partition() {
    for resource in [Resource::topic("t"), Resource::cluster()] {
        let mut world = World::of(2);
        world.lose(&[1]);
        world.lose(&[2]);
        let decision = set_min_isr(&world, [resource], "2");
        assert_eq!(world.apply(decision)[0].1, Ok(()));
        restart(&mut world, 1, 1, true);
        assert_eq!(world.standing(), (-1, vec![], vec![2]));
        restart(&mut world, 2, 2, true);
        assert_eq!(world.standing().0, 2);
    }
}

#[test]
fn a_broker_that_lost_a_log_directory_is_not_eligible_despite_a_clean_shutdown() {
    let mut world = World::of(2);
    world.configure("min.insync.replicas", "2");
    world.lose(&[2]);
    world.lose(&[1]);
    restart(&mut world, 1, 9, true);
    assert_eq!(world.standing(), (-1, vec![], vec![2]));
}

#[test]
fn the_last_known_leader_is_not_elected_without_its_log() {
    let mut world = World::of(2);
    world.lose(&[2]);
    world.lose(&[1]);
    restart_without_log(&mut world, 1);
    assert_eq!(world.partition().last_known_elr, nodes(&[2]));
    restart(&mut world, 2, 2, true);
    assert_eq!(world.standing().0, 2);
}

#[test]
fn an_only_replica_is_elected_cleanly_after_a_crash() {
    let mut world = World::of(1);
    world.lose(&[1]);
    restart(&mut world, 1, 1, false);
    assert_eq!(world.standing(), (1, vec![1], vec![]));
    assert!(!world.partition().recovering);
}

#[test]
fn an_eligible_replica_succeeds_a_last_known_leader_without_a_log() {
    let mut world = World::of(3);
    world.configure("min.insync.replicas", "2");
    for id in [2, 3, 1] {
        world.lose(&[id]);
    }
    restart_without_log(&mut world, 1);
    restart(&mut world, 2, 2, true);
    restart(&mut world, 3, 3, false);
    assert_eq!(world.standing().0, 3);
}

#[test]
fn a_partition_gets_a_leader_after_all_its_logs_are_lost() {
    let mut world = World::of(2);
    world.lose(&[2]);
    world.lose(&[1]);
    restart_without_log(&mut world, 1);
    restart_without_log(&mut world, 2);
    assert_eq!(world.standing().0, 1);
}

#[test]
fn a_replica_that_returned_empty_does_not_succeed_a_last_leader_without_a_log() {
    for elr_version in [1, 0] {
        let mut world = World::of(3);
        if elr_version == 0 {
            set_elr_version(&mut world, 0);
        }
        for id in [1, 3, 2] {
            world.lose(&[id]);
        }
        restart_without_log(&mut world, 1);
        restart_without_log(&mut world, 2);
        assert_eq!(world.standing().0, -1, "ELR version {elr_version}");
        restart(&mut world, 3, 3, true);
        assert_eq!(world.standing(), (3, vec![3], vec![]));
        assert!(world.partition().recovering);
        assign(&mut world, 1, directory(1));
        assert_eq!(world.partition().directories[0], directory(1));
    }
}

#[test]
fn a_replica_that_is_being_added_does_not_succeed_a_last_leader_without_a_log() {
    let mut world = World::of(2);
    world.join(3);
    reassign(&mut world, Some(&[3, 2])).unwrap();
    world.lose(&[2]);
    world.lose(&[1]);
    restart_without_log(&mut world, 1);
    assert_eq!(world.standing().0, -1);
    restart(&mut world, 2, 2, true);
    assert_eq!(world.standing().0, 2);
}

#[test]
fn an_unclean_election_prefers_a_replica_that_has_its_log() {
    let mut world = World::of(3);
    for id in [1, 2, 3] {
        world.lose(&[id]);
    }
    restart_without_log(&mut world, 1);
    restart(&mut world, 2, 2, true);
    let decision = world.cluster().elect_leaders(ElectionKind::Unclean, None);
    world.apply(decision);
    assert_eq!(world.standing().0, 2);
}

#[test]
fn enabling_elr_keeps_the_last_leader_of_an_offline_partition() {
    let mut world = World::of(2);
    set_elr_version(&mut world, 0);
    world.lose(&[2]);
    world.lose(&[1]);
    set_elr_version(&mut world, 1);
    restart(&mut world, 1, 1, false);
    assert_eq!(world.standing().0, 1);
}

#[test]
fn a_replica_that_is_online_again_wins_an_enabled_unclean_election() {
    let mut world = World::of(2);
    world.configure("unclean.leader.election.enable", "true");
    assign(&mut world, 2, LOST_DIRECTORY);
    world.lose(&[1]);
    assert_eq!(world.standing().0, -1);
    assign(&mut world, 2, directory(2));
    assert_eq!(world.standing().0, 2);
}

#[test]
fn unregistering_the_only_in_sync_replica_holds_an_enabled_unclean_election() {
    let mut world = World::of(2);
    world.configure("unclean.leader.election.enable", "true");
    world.sync(&[1]);
    let decision = world.unregister(NodeId(1));
    world.apply(decision).expect("unregistered");
    assert_eq!(world.standing().0, 2);
}

#[test]
fn the_offsets_topic_keeps_its_partition_count() {
    let mut world = World::of(1);
    world.create(OFFSETS_TOPIC_NAME, &[&[1]]);
    let more = MorePartitions {
        name: OFFSETS_TOPIC_NAME.into(),
        count: 2,
        assignments: None,
    };
    let decision = grow_topics(&world.image, &[more], false);
    assert!(decision.records.is_empty());
    let refusal = decision.outcome[0].1.as_ref().unwrap_err();
    assert!(refusal.message.contains("committed offsets"), "{refusal:?}");
}

#[test]
fn the_remote_log_metadata_topic_keeps_its_partition_count() {
    let mut world = World::of(1);
    world.create("__remote_log_metadata", &[&[1]]);
    let more = MorePartitions {
        name: "__remote_log_metadata".into(),
        count: 2,
        assignments: None,
    };
    let decision = grow_topics(&world.image, &[more], false);
    assert!(decision.records.is_empty());
    let refusal = decision.outcome[0].1.as_ref().unwrap_err();
    assert!(refusal.message.contains("remote segments"), "{refusal:?}");
}

#[test]
fn without_elr_fields_an_empty_replica_leads_only_when_all_logs_are_lost() {
    let mut world = World::of(2);
    set_elr_version(&mut world, 0);
    let older = feature_record(METADATA_VERSION, versions::ELR - 1);
    world.image.replay(&older).unwrap();
    world.lose(&[2]);
    world.lose(&[1]);
    restart_without_log(&mut world, 1);
    assert_eq!(world.standing(), (-1, vec![], vec![]));
    restart_without_log(&mut world, 2);
    assert_eq!(world.standing(), (2, vec![2], vec![]));
}

#[test]
fn a_broker_joins_although_the_offsets_topic_does_not_fit() {
    let mut world = World::of(1);
    world.create(OFFSETS_TOPIC_NAME, &[&[1]]);
    let mut request = registration(2, 0);
    request
        .broker
        .features
        .push(("millstream.open.files.0".into(), 0, 0));
    world.register(&request).unwrap();
    let broker = world.image.broker(NodeId(2)).unwrap();
    let records = vec![registration_change(broker, |change| change.fenced = -1)];
    let heartbeat = Decision {
        records: records.clone(),
        outcome: (),
    };
    assert_eq!(
        world
            .cluster()
            .grow_internal_topic(heartbeat, NodeId(2), OFFSETS_TOPIC_NAME, 2)
            .records,
        records
    );
}

#[test]
fn out_of_range_ids_and_offsets_do_no_harm() {
    let mut world = World::of(1);
    let mut request = registration(2, 0);
    request.broker.id = NodeId(-1);
    assert_eq!(
        world.register(&request).unwrap_err().code,
        ErrorCode::INVALID_REGISTRATION
    );
    world
        .beat(1, |heartbeat| heartbeat.current_metadata_offset = i64::MAX)
        .unwrap();
    assert_eq!(
        world.sessions.observers().next().unwrap().log_end,
        Offset(i64::MAX)
    );
}

#[test]
fn a_leader_that_may_commit_alone_leaves_no_eligible_replica() {
    let mut world = World::of(2);
    world.configure("min.insync.replicas", "2");
    world.lose(&[1]);
    world.lose(&[2]);
    world.configure("min.insync.replicas", "1");
    assert_eq!(world.standing(), (-1, vec![], vec![1, 2]));
    restart(&mut world, 2, 2, true);
    assert_eq!(world.standing(), (2, vec![2], vec![]));
}
