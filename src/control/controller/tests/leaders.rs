//! Leaders return to preferred replicas and leave brokers in maintenance.

use super::*;
use crate::controller::leaders::LeaderMoves;
use crate::metadata::{LOST_DIRECTORY, assign_directories};

const MAINTENANCE: &str = "millstream.maintenance.brokers";

impl World {
    /// The sizes of the batches that a new controller elects.
    fn move_leaders(&mut self, may_return: bool) -> Vec<usize> {
        let mut moves = LeaderMoves::new(self.now);
        assert_eq!(
            moves.decide_due(self.cluster(), self.now, true, |_| false),
            []
        );
        let (mut now, mut batches) = (self.now, Vec::new());
        while let Some(due_us) = moves.poll_timeout() {
            now.monotonic_us = due_us;
            let records = moves.decide_due(self.cluster(), now, may_return, |_| false);
            batches.push(records.len());
            let outcome = ();
            self.apply(Decision { records, outcome });
        }
        assert!(now.monotonic_us - self.now.monotonic_us < 3_000_000);
        batches
    }
}

#[test]
fn preferred_replica_leads_again_once_it_is_in_sync() {
    let mut world = World::of(3);
    world.lose(&[1]);
    world.beat(1, |_| {}).expect("heard");
    assert_eq!(world.move_leaders(true), [0]);
    world.sync(&[1, 2, 3]);
    assert_eq!(world.move_leaders(false), [0]);
    assert_eq!(world.move_leaders(true), [1]);
    assert_eq!(world.standing().0, 1);
}

#[test]
fn broker_in_maintenance_is_drained_in_batches_and_stays_in_sync() {
    let mut world = World::of(3);
    world.create("many", &[&[1, 3, 2][..]; 249]);
    world.configure(MAINTENANCE, "7, 1");
    assert_eq!(world.move_leaders(false), [100, 100, 50]);
    assert_eq!(world.standing(), (2, vec![1, 2, 3], vec![]));
    assert_eq!(world.move_leaders(true), [0]);
    assert_eq!(world.cluster().balance_leaders().records, []);
    world.configure(MAINTENANCE, "");
    assert_eq!(world.move_leaders(true), [100, 100, 50]);
    assert_eq!(world.standing().0, 1);
}

#[test]
fn broker_in_maintenance_leads_only_while_no_other_replica_can() {
    let mut world = World::of(3);
    world.configure(MAINTENANCE, "2");
    world.lose(&[1]);
    assert_eq!(world.standing().0, 3);
    world.lose(&[3]);
    assert_eq!(world.standing(), (2, vec![2], vec![]));
    assert_eq!(world.move_leaders(true), [0]);
    world.beat(3, |_| {}).expect("heard");
    world.sync(&[2, 3]);
    assert_eq!(world.move_leaders(false), [1]);
    assert_eq!(world.standing().0, 3);
}

#[test]
fn replica_that_gave_up_its_leadership_returns_after_growing_pauses() {
    let mut world = World::of(2);
    let mut moves = LeaderMoves::new(world.now);
    let topic = world.image.topic("t").expect("the topic").id;
    for seconds in [20, 80] {
        let lost = [(topic, PartitionIndex(0), LOST_DIRECTORY)];
        let records = assign_directories(&world.image, NodeId(1), &lost);
        moves.note_records(&world.image, world.now, &records);
        let since_us = world.now.monotonic_us;
        world.lose(&[1]);
        world.beat(1, |_| {}).expect("heard");
        world.sync(&[1, 2]);
        while world.standing().0 != 1 {
            world.now.monotonic_us = moves.poll_timeout().expect("an election is pending");
            let records = moves.decide_due(world.cluster(), world.now, true, |_| false);
            let outcome = ();
            world.apply(Decision { records, outcome });
        }
        assert_eq!(world.now.monotonic_us - since_us, seconds * 1_000_000);
    }
}
