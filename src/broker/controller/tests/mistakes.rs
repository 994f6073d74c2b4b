//! Operators' mistakes that must not cost committed records.

use super::{World, directory, nodes, registration};
use crate::controller::Reassignment;
use crate::metadata::{ConfigChange, ConfigEdit, ConfigRules, ConfigStep, Resource, alter_configs};
use crate::types::PartitionIndex;
use crate::wire::ErrorCode;

fn reassign(world: &mut World, replicas: Option<&[i32]>) -> Result<(), ErrorCode> {
    let wanted = Reassignment {
        topic: "t".into(),
        index: PartitionIndex(0),
        replicas: replicas.map(nodes),
    };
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
        let edit = ConfigEdit::Each(vec![(
            "min.insync.replicas".into(),
            ConfigStep::Set("2".into()),
        )]);
        let rules = ConfigRules {
            list: &|_, _| None,
            check: &|_, _| Ok(()),
        };
        let decision = alter_configs(
            &world.image,
            &[ConfigChange { resource, edit }],
            false,
            &rules,
        );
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
fn the_last_known_leader_is_not_elected_with_a_replaced_disk() {
    let mut world = World::of(2);
    world.lose(&[2]);
    world.lose(&[1]);
    restart(&mut world, 1, 9, false);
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
