//! Every planned change of leader waits until the leader has withdrawn its announcement of `acks=1`.

use super::early_failover::after_failover;
use super::*;
use crate::controller::ElectionKind;
use crate::controller::leaders::LeaderMoves;

impl World {
    /// The leader stays and is asked to hand over. Returns its successor after it has.
    fn hand_over(&mut self, moves: &mut LeaderMoves) -> i32 {
        let leader = self.standing().0;
        let decide = |world: &mut World, moves: &mut LeaderMoves| {
            world.now.monotonic_us = moves.poll_timeout().expect("an election is pending");
            let records = moves.decide_due(world.cluster(), world.now, false, |_| false);
            world.apply_records(records);
        };
        decide(self, moves);
        assert_eq!(self.standing().0, leader);
        assert!(moves.handovers.take_request(NodeId(leader)));
        let withdrawal = self.announce(leader, &[]);
        moves.note_records(&self.image, self.now, &[withdrawal]);
        assert_eq!(moves.poll_timeout(), Some(self.now.monotonic_us));
        decide(self, moves);
        self.standing().0
    }

    fn move_to(&mut self, replicas: Option<&[i32]>) -> Result<(), ErrorCode> {
        let wanted = reassignment(PartitionIndex(0), replicas);
        let decision = self.cluster().reassign(&[wanted], true);
        self.apply(decision).remove(0).map_err(|why| why.code)
    }

    fn elect_preferred(&mut self) -> Result<(), ErrorCode> {
        let asked = [("t".to_owned(), vec![PartitionIndex(0)])];
        let decision = (self.cluster()).elect_leaders(ElectionKind::Preferred, Some(&asked));
        let (_, result) = self.apply(decision).remove(0).1.remove(0);
        result.map_err(|why| why.code)
    }
}

#[test]
fn maintenance_waits_for_the_handover() {
    let mut world = World::of(3);
    world.announce(1, &["t"]);
    world.configure("millstream.maintenance.brokers", "1");
    assert_eq!(world.hand_over(&mut LeaderMoves::new(world.now)), 2);
}

#[test]
fn maintenance_does_not_wait_for_a_leader_that_cannot_hand_over() {
    let mut world = World::of(3);
    world.downgrade(1);
    world.configure("millstream.maintenance.brokers", "1");
    world.elect_next(&mut LeaderMoves::new(world.now));
    assert_eq!(world.standing().0, 2);
}

#[test]
fn election_at_kafkas_interval_waits_for_the_handover() {
    let (mut world, mut moves) = after_failover();
    world.announce(2, &["t"]);
    let records = moves.decide_periodic(world.cluster(), world.now, false, Vec::new());
    assert_eq!(records, []);
    assert_eq!(world.hand_over(&mut moves), 1);
}

#[test]
fn requested_election_waits_for_the_handover() {
    let (mut world, _) = after_failover();
    world.announce(2, &["t"]);
    assert_eq!(world.elect_preferred(), Err(ErrorCode::REQUEST_TIMED_OUT));
    assert_eq!(world.standing().0, 2);
    world.announce(2, &[]);
    assert_eq!((world.elect_preferred(), world.standing().0), (Ok(()), 1));
}

#[test]
fn reassignment_that_removes_the_leader_ends_with_the_handover() {
    for target in [&[2, 3][..], &[2, 3, 4]] {
        let mut world = World::of(3);
        world.join(4);
        world.announce(1, &["t"]);
        world.move_to(Some(target)).unwrap();
        if target.contains(&4) {
            world.sync(&[1, 2, 3, 4]);
        }
        assert_eq!(world.partition().removing, nodes(&[1]));
        assert_eq!(world.hand_over(&mut LeaderMoves::new(world.now)), 2);
        assert_eq!(world.partition().replicas, nodes(target));
    }
}

#[test]
fn reassignment_that_keeps_the_leader_or_whose_leader_is_lost_needs_no_handover() {
    let mut world = World::of(3);
    world.announce(1, &["t"]);
    world.move_to(Some(&[2, 1])).unwrap();
    assert_eq!(world.partition().replicas, nodes(&[2, 1]));
    world.move_to(Some(&[2])).unwrap();
    world.lose(&[1]);
    assert_eq!(world.partition().replicas, nodes(&[2]));
}

#[test]
fn cancellation_that_removes_the_leader_waits_for_the_handover() {
    let mut world = World::of(2);
    world.join(3);
    world.join(4);
    world.move_to(Some(&[3, 4])).unwrap();
    world.sync(&[1, 2, 3]);
    world.elect_preferred().unwrap();
    world.announce(3, &["t"]);
    assert_eq!(world.move_to(None), Err(ErrorCode::REQUEST_TIMED_OUT));
    assert_eq!(world.standing().0, 3);
    world.announce(3, &[]);
    assert_eq!((world.move_to(None), world.standing().0), (Ok(()), 1));
}
