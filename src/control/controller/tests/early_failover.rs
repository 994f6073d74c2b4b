//! Silence, resignations and the return of preferred leaders cost no record that was acknowledged with `acks=1`.

use super::*;
use crate::controller::leaders::LeaderMoves;
use crate::controller::{Loss, Record, UNCLEAN_ELECTION};
use crate::metadata::announced_acks::{
    ANNOUNCED_TOPICS_MAX, AnnouncedAcks, announced_version, announcement_record,
};
use millstream_formats::internal::AcksAnnouncement;

impl World {
    /// A broker announces these topics instead of its earlier ones. Returns the record.
    pub(super) fn announce(&mut self, id: i32, topics: &[&str]) -> Record {
        let ids = topics.iter().map(|name| self.image.topic(name).unwrap().id);
        let announcement = AcksAnnouncement {
            version: announced_version(&self.image, NodeId(id)) + 1,
            has_all_topics: false,
            topics: ids.collect(),
        };
        let broker = self.image.broker(NodeId(id)).unwrap();
        let record = announcement_record(&self.image, broker, &announcement).unwrap();
        self.apply_records(vec![record.clone()]);
        record
    }

    pub(super) fn apply_records(&mut self, records: Vec<Record>) {
        let outcome = ();
        self.apply(Decision { records, outcome });
    }

    /// The broker's machine stops answering. Returns whether it is fenced at once.
    fn disconnect(&mut self, id: i32) -> bool {
        (self.sessions).note_loss(NodeId(id), self.epoch(id), Loss::Unreachable);
        self.fail_over() == [NodeId(id)]
    }

    /// The broker refuses connections and has closed its own. Returns whether it is fenced at once.
    fn kill(&mut self, id: i32) -> bool {
        (self.sessions).note_loss(NodeId(id), self.epoch(id), Loss::Ended);
        self.fail_over() == [NodeId(id)]
    }

    /// Returns the brokers that are fenced.
    fn fail_over(&mut self) -> Vec<NodeId> {
        while let Some((node, epoch, loss)) = self.sessions.take_early_failover() {
            let cluster = Cluster::new(&self.image, &self.rules);
            let records = cluster.fail_over_early(&mut self.sessions, node, epoch, loss);
            self.apply_records(records);
        }
        self.fence_silent()
    }

    fn leader_of(&self, topic: &str) -> i32 {
        let partitions = &self.image.topic(topic).unwrap().partitions;
        partitions[&PartitionIndex(0)].leader.0
    }

    /// Returns the seconds until the next preferred elections, and makes them.
    pub(super) fn elect_next(&mut self, moves: &mut LeaderMoves) -> u64 {
        let before_us = self.now.monotonic_us;
        self.now.monotonic_us = moves.poll_timeout().unwrap();
        let records = moves.decide_due(self.cluster(), self.now, true, |_| false);
        self.apply_records(records);
        (self.now.monotonic_us - before_us) / 1_000_000
    }

    /// Replaces a broker by one of 0.1.5, which announces nothing.
    pub(super) fn downgrade(&mut self, id: i32) {
        let mut older = registration(id, 0);
        older.broker.features.pop();
        self.register(&older).unwrap();
    }
}

#[test]
fn unreachable_broker_is_fenced_at_once_if_it_serves_only_acks_all() {
    let mut world = World::of(3);
    assert!(world.disconnect(1));
    assert_eq!(world.standing(), (2, vec![2, 3], vec![]));
}

#[test]
fn partition_with_acks_1_keeps_its_unreachable_leader_for_the_whole_session() {
    let mut world = World::of(3);
    world.create("all", &[&[1, 2, 3]]);
    world.announce(1, &["t"]);
    assert!(!world.disconnect(1));
    assert_eq!(world.standing(), (1, vec![1, 2, 3], vec![]));
    assert_eq!(world.leader_of("all"), 2);
    world.lose(&[1]);
    assert_eq!(world.standing().0, 2);
}

#[test]
fn unreachable_follower_leaves_at_once_whatever_the_acks() {
    let mut world = World::of(3);
    world.announce(1, &["t"]);
    world.announce(3, &["t"]);
    assert!(world.disconnect(3));
    assert_eq!(world.standing(), (1, vec![1, 2], vec![]));
}

#[test]
fn silence_never_shrinks_the_isr_to_one_or_below_its_minimum() {
    for (brokers, minimum, unreachable) in [(1, "1", 1), (2, "1", 1), (2, "1", 2), (3, "3", 3)] {
        let mut world = World::of(brokers);
        world.configure("min.insync.replicas", minimum);
        world.configure("unclean.leader.election.enable", "true");
        let before = world.standing();
        assert!(!world.disconnect(unreachable));
        assert_eq!(world.standing(), before);
    }
    let mut world = World::of(3);
    assert!(world.disconnect(3) && !world.disconnect(1));
    assert_eq!(world.standing(), (1, vec![1, 2], vec![]));
}

#[test]
fn dead_broker_is_fenced_at_once_unless_that_risks_an_unclean_election() {
    for (brokers, is_unclean) in [(1, "true"), (2, "false"), (3, "true")] {
        let mut world = World::of(brokers);
        world.configure("unclean.leader.election.enable", is_unclean);
        assert!(world.kill(1));
    }
}

#[test]
fn partition_with_acks_1_keeps_its_refusing_leader_until_its_session_ends_or_it_restarts() {
    for restarts in [false, true] {
        let mut world = World::of(3);
        world.create("three", &[&[1, 2, 3]]);
        world.create("two", &[&[1, 3]]);
        world.create("one", &[&[1]]);
        world.announce(1, &["t"]);
        assert!(!world.kill(1));
        assert_eq!(world.standing(), (1, vec![1, 2, 3], vec![]));
        let leaders = ["three", "two", "one"].map(|topic| world.leader_of(topic));
        assert_eq!(leaders, [2, 3, 1]);
        match restarts {
            true => assert!(world.register(&registration(1, 1)).is_ok()),
            false => world.lose(&[1]),
        }
        assert_eq!(world.standing().1, [2, 3]);
    }
}

#[test]
fn broker_that_is_heard_again_yields_to_no_other_process() {
    let mut world = World::of(3);
    world.announce(1, &["t"]);
    assert!(!world.kill(1));
    world.beat(1, |_| {}).unwrap();
    let refusal = world.register(&registration(1, 1)).unwrap_err();
    assert_eq!(refusal.code, ErrorCode::DUPLICATE_BROKER_REGISTRATION);
}

#[test]
fn last_in_sync_replica_that_refuses_connections_is_not_replaced_uncleanly_within_its_session() {
    let mut world = World::of(3);
    world.configure("unclean.leader.election.enable", "true");
    world.sync(&[1]);
    assert!(!world.kill(1));
    assert_eq!(world.standing(), (1, vec![1], vec![]));
    world.beat(1, |_| {}).unwrap();
    assert!(!world.sessions.is_unresponsive(NodeId(1)));
    assert!(!world.kill(1));
    world.lose(&[1]);
    assert_eq!(world.standing().0, 2);
}

#[test]
fn dead_replica_leaves_nobody_to_commit_alone_where_elections_may_be_unclean() {
    for dead in [1, 2] {
        let mut world = World::of(2);
        world.configure("unclean.leader.election.enable", "true");
        world.create("clean", &[&[dead, 3 - dead]]);
        let setting = config_record(2, "clean", UNCLEAN_ELECTION, Some("false"));
        world.apply_records(vec![setting]);
        assert!(!world.kill(dead));
        assert_eq!(world.standing(), (1, vec![1, 2], vec![]));
        assert_eq!(world.leader_of("clean"), 3 - dead);
        let refusal = world.register(&registration(dead, 1)).unwrap_err();
        assert_eq!(refusal.code, ErrorCode::DUPLICATE_BROKER_REGISTRATION);
        world.lose(&[dead]);
        assert_eq!(world.standing().1, [3 - dead]);
        world.register(&registration(dead, 1)).unwrap();
    }
    let mut world = World::of(3);
    world.configure("unclean.leader.election.enable", "true");
    assert!(world.kill(3) && !world.kill(2));
    assert_eq!(world.standing(), (1, vec![1, 2], vec![]));
}

#[test]
fn leader_that_cannot_announce_counts_as_serving_acks_1() {
    let mut world = World::of(3);
    world.downgrade(1);
    assert!(!world.disconnect(1));
    assert_eq!(world.standing().0, 1);
}

#[test]
fn announcement_is_ordered_bounded_and_ends_with_its_process() {
    let mut world = World::of(3);
    let covers = |world: &World| AnnouncedAcks::of(&world.image).covers(NodeId(1), Uuid([7; 16]));
    let broker = world.image.broker(NodeId(1)).unwrap().clone();
    let mut announcement = AcksAnnouncement {
        version: 2,
        has_all_topics: false,
        topics: vec![Uuid([9; 16]); ANNOUNCED_TOPICS_MAX + 1],
    };
    let record = announcement_record(&world.image, &broker, &announcement);
    world.apply_records(Vec::from_iter(record));
    assert!(covers(&world));
    announcement.version = 1;
    assert_eq!(
        announcement_record(&world.image, &broker, &announcement),
        None
    );
    world.lose(&[1]);
    world.register(&registration(1, 1)).unwrap();
    assert!(!covers(&world));
    assert_eq!(announced_version(&world.image, NodeId(1)), 0);
}

#[test]
fn leader_does_not_resign_while_it_serves_acks_1_or_to_a_replica_that_would_commit_alone() {
    let mut world = World::of(3);
    world.announce(1, &["t"]);
    assert_eq!(
        in_sync::resign(&mut world, &[2, 3]),
        ErrorCode::INELIGIBLE_REPLICA
    );
    world.announce(1, &[]);
    world.sync(&[1, 2]);
    assert_eq!(
        in_sync::resign(&mut world, &[2]),
        ErrorCode::INELIGIBLE_REPLICA
    );
    world.configure("min.insync.replicas", "2");
    assert_eq!(
        in_sync::resign(&mut world, &[2]),
        ErrorCode::NEW_LEADER_ELECTED
    );
}

/// Broker 2 leads in place of broker 1, which is in sync again.
pub(super) fn after_failover() -> (World, LeaderMoves) {
    let mut world = World::of(3);
    world.lose(&[1]);
    world.beat(1, |_| {}).unwrap();
    world.sync(&[1, 2, 3]);
    let moves = LeaderMoves::new(world.now);
    (world, moves)
}

#[test]
fn preferred_replica_is_elected_only_after_the_handover() {
    let (mut world, mut moves) = after_failover();
    world.announce(2, &["t"]);
    for seconds in [2, 5, 10] {
        assert_eq!(world.elect_next(&mut moves), seconds);
        assert_eq!(world.standing().0, 2);
        assert!(moves.handovers.take_request(NodeId(2)));
        assert!(!moves.handovers.take_request(NodeId(2)));
    }
    assert_eq!(
        moves.decide_periodic(world.cluster(), world.now, true, Vec::new()),
        []
    );
    let withdrawal = world.announce(2, &[]);
    moves.note_records(&world.image, world.now, &[withdrawal]);
    assert_eq!(world.elect_next(&mut moves), 0);
    assert_eq!(world.standing().0, 1);
}

#[test]
fn leader_that_cannot_hand_over_is_replaced_at_kafkas_interval() {
    let (mut world, mut moves) = after_failover();
    world.downgrade(2);
    world.elect_next(&mut moves);
    assert_eq!((world.standing().0, moves.poll_timeout()), (2, None));
    let records = moves.decide_periodic(world.cluster(), world.now, true, Vec::new());
    world.apply_records(records);
    assert_eq!(world.standing().0, 1);
}

#[test]
fn broker_that_fails_twice_leads_again_only_after_its_hold() {
    let (mut world, mut moves) = after_failover();
    for _ in 0..2 {
        moves.flapping.on_failure(NodeId(1), world.now);
        moves.note_heartbeat(NodeId(1), world.now);
    }
    assert_eq!((world.elect_next(&mut moves), world.standing().0), (2, 2));
    assert_eq!(
        moves.decide_periodic(world.cluster(), world.now, true, Vec::new()),
        []
    );
    world.elect_next(&mut moves);
    assert_eq!((world.elect_next(&mut moves), world.standing().0), (16, 1));
}
