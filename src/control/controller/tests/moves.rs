//! Partitions on the move.

use super::*;
use crate::metadata::{MorePartitions, grow_topics};

/// Broker 5 holds nothing of "t" at first, nor does 4.
fn world() -> World {
    let mut world = World::empty();
    (1..=5).for_each(|id| world.join(id));
    world.create("t", &[&[1, 2, 3]]);
    world
}

fn reassign(world: &mut World, replicas: Option<&[i32]>, may_change_factor: bool) -> ErrorCode {
    let wanted = reassignment(PartitionIndex(0), replicas);
    let decision = world.cluster().reassign(&[wanted], may_change_factor);
    let result = world.apply(decision).remove(0);
    result.err().map_or(ErrorCode::NONE, |why| why.code)
}

fn replicas(world: &World) -> [Vec<i32>; 3] {
    let partition = world.partition();
    [&partition.replicas, &partition.adding, &partition.removing]
        .map(|ids| ids.iter().map(|id| id.0).collect())
}

#[test]
fn a_partition_has_moved_when_all_new_replicas_are_in_sync() {
    let mut world = world();
    assert_eq!(
        reassign(&mut world, Some(&[4, 5, 3]), false),
        ErrorCode::NONE
    );
    assert_eq!(
        replicas(&world),
        [vec![4, 5, 3, 1, 2], vec![4, 5], vec![1, 2]]
    );
    assert_eq!(world.cluster().reassignments().count(), 1);
    world.sync(&[1, 2, 3, 4]);
    assert_eq!(world.partition().replicas.len(), 5);
    let epoch = world.partition().leader_epoch;
    // The leader is not among those that stay.
    let wish = world.wish(&[1, 2, 3, 4, 5]);
    let answer = world.alter(&wish);
    assert_eq!(answer.error_code, ErrorCode::NEW_LEADER_ELECTED);
    assert_eq!(replicas(&world), [vec![4, 5, 3], vec![], vec![]]);
    assert_eq!(world.standing(), (4, vec![3, 4, 5], vec![]));
    assert_eq!(world.partition().leader_epoch.0, epoch.0 + 1);
    assert_eq!(world.partition().directories, [4, 5, 3].map(directory));
    assert_eq!(world.cluster().reassignments().count(), 0);
}

#[test]
fn a_move_that_is_called_off_leaves_the_partition_where_it_was() {
    let mut world = world();
    let none = ErrorCode::NO_REASSIGNMENT_IN_PROGRESS;
    assert_eq!(reassign(&mut world, None, true), none);
    reassign(&mut world, Some(&[4, 5, 3]), true);
    world.sync(&[1, 2, 3, 4]);
    assert_eq!(reassign(&mut world, None, true), ErrorCode::NONE);
    let [now, adding, removing] = replicas(&world);
    assert_eq!((adding, removing), (vec![], vec![]));
    assert_eq!(now, [3, 1, 2]);
    assert_eq!(world.standing(), (1, vec![1, 2, 3], vec![]));
}

#[test]
fn a_move_that_only_its_new_replicas_could_follow_cannot_be_called_off() {
    let mut world = world();
    reassign(&mut world, Some(&[4, 5]), true);
    world.sync(&[1, 4]);
    world.lose(&[1]);
    assert_eq!(world.standing(), (4, vec![4], vec![]));
    let unclean = ErrorCode::INVALID_REPLICA_ASSIGNMENT;
    assert_eq!(reassign(&mut world, None, true), unclean);
    assert_eq!(world.partition().leader.0, 4);
}

#[test]
fn a_move_that_is_replaced_waits_for_what_both_want() {
    let mut world = world();
    reassign(&mut world, Some(&[4, 2, 3]), true);
    assert_eq!(
        reassign(&mut world, Some(&[4, 5, 3]), true),
        ErrorCode::NONE
    );
    assert_eq!(
        replicas(&world),
        [vec![4, 5, 3, 2, 1], vec![4, 5], vec![2, 1]]
    );
    world.sync(&[1, 2, 3, 5]);
    assert_eq!(world.partition().replicas.len(), 5);
    // What was being added, and is wanted no more, goes.
    assert_eq!(
        reassign(&mut world, Some(&[1, 2, 3]), true),
        ErrorCode::NONE
    );
    assert_eq!(replicas(&world), [vec![1, 2, 3], vec![], vec![]]);
    assert_eq!(world.standing(), (1, vec![1, 2, 3], vec![]));
}

#[test]
fn fewer_replicas_wait_until_all_that_stay_are_in_sync() {
    let mut world = world();
    world.sync(&[1, 2]);
    assert_eq!(reassign(&mut world, Some(&[2, 3]), true), ErrorCode::NONE);
    assert_eq!(replicas(&world), [vec![2, 3, 1], vec![], vec![1]]);
    let wish = world.wish(&[1, 2, 3]);
    world.alter(&wish);
    assert_eq!(replicas(&world), [vec![2, 3], vec![], vec![]]);
    assert_eq!(world.standing(), (2, vec![2, 3], vec![]));
}

#[test]
fn impossible_moves_are_refused() {
    let mut world = world();
    let invalid = ErrorCode::INVALID_REPLICA_ASSIGNMENT;
    assert_eq!(reassign(&mut world, Some(&[]), true), invalid);
    assert_eq!(reassign(&mut world, Some(&[1, 1]), true), invalid);
    assert_eq!(reassign(&mut world, Some(&[1, 9]), true), invalid);
    let factor = ErrorCode::INVALID_REPLICATION_FACTOR;
    assert_eq!(reassign(&mut world, Some(&[1, 2]), false), factor);
}

#[test]
fn a_reassignment_waits_for_a_fenced_target() {
    let mut world = world();
    world.lose(&[4]);
    assert_eq!(reassign(&mut world, Some(&[4]), true), ErrorCode::NONE);
    assert_eq!(world.standing(), (1, vec![1, 2, 3], vec![]));
    world.beat(4, |_| {}).expect("heard");
    let request = world.wish(&[1, 2, 3, 4]);
    world.alter(&request);
    assert_eq!(world.standing(), (4, vec![4], vec![]));
}

#[test]
fn adding_replicas_count_towards_the_minimum_isr_of_the_elr() {
    let mut world = World::empty();
    (1..=3).for_each(|id| world.join(id));
    world.configure("min.insync.replicas", "2");
    world.create("t", &[&[1]]);
    reassign(&mut world, Some(&[1, 2, 3]), true);
    world.sync(&[1, 2]);
    world.lose(&[2]);
    assert_eq!(world.standing(), (1, vec![1], vec![2]));
    world.lose(&[1]);
    world.beat(2, |_| {}).expect("heard");
    assert_eq!(world.standing(), (2, vec![2], vec![1]));
}

#[test]
fn partitions_that_are_added_during_a_move_get_the_replication_factor_of_its_target() {
    for target in [&[4, 5, 3][..], &[1, 2, 3, 4], &[4, 5]] {
        let mut world = world();
        assert_eq!(reassign(&mut world, Some(target), true), ErrorCode::NONE);
        let more = MorePartitions {
            name: "t".into(),
            count: 2,
            assignments: None,
        };
        let decision = grow_topics(&world.image, &[more], false);
        world.apply(decision);
        let added = &world.image.topic("t").unwrap().partitions[&PartitionIndex(1)];
        assert_eq!(added.replicas.len(), target.len());
    }
}
