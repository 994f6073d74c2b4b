//! A decision on many partitions of a topic copies that topic once, not once per partition.

use super::{World, reassignment};
use crate::controller::{Draft, ElectionKind, Reassignment};
use crate::types::{NodeId, PartitionIndex};
use std::sync::Arc;

/// Brokers 1 and 2, and a topic "t" of two partitions that prefer broker 1.
fn world() -> World {
    let mut world = World::empty();
    world.join(1);
    world.join(2);
    world.create("t", &[&[1, 2], &[1, 2]]);
    world
}

fn assert_one_copy(world: &World, change: impl Fn(&mut Draft, PartitionIndex)) {
    let mut draft = Draft::new(&world.image);
    let [first, second] = [0, 1].map(|index| {
        change(&mut draft, PartitionIndex(index));
        Arc::as_ptr(draft.image.topic("t").unwrap())
    });
    assert_eq!(draft.records.len(), 2);
    assert_eq!(first, second);
}

#[test]
fn isr_changes() {
    let world = world();
    let topic = world.wish(&[1]).topics.remove(0);
    assert_one_copy(&world, |draft, index| {
        let mut wanted = topic.partitions[0].clone();
        wanted.partition_index = index.0;
        let result = draft.alter(&world.cluster(), NodeId(1), topic.topic_id, &wanted);
        result.unwrap();
    });
}

fn reversed(index: PartitionIndex) -> Reassignment {
    reassignment(index, Some(&[2, 1]))
}

#[test]
fn reassignments() {
    let world = world();
    assert_one_copy(&world, |draft, index| {
        let result = draft.reassign(&world.cluster(), &reversed(index), false);
        result.unwrap();
    });
}

#[test]
fn elections() {
    let mut world = world();
    let moves = [0, 1].map(PartitionIndex).map(reversed);
    let decision = world.cluster().reassign(&moves, false);
    world.apply(decision);
    assert_one_copy(&world, |draft, index| {
        draft
            .elect(&Default::default(), ElectionKind::Preferred, "t", index)
            .unwrap();
    });
}
