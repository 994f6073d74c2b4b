//! The partitions of a broker that goes are spread over the others.

use super::*;
use crate::controller::leaders::LeaderMoves;
use crate::metadata::place_replicas;

/// A broker for each letter, which is its rack; `-` is none.
fn cluster(racks: &str) -> World {
    let mut world = World::empty();
    for (id, rack) in (1..).zip(racks.chars()) {
        let mut asked = registration(id, 0);
        asked.broker.rack = (rack != '-').then(|| rack.to_string());
        world.register(&asked).unwrap();
        world.beat(id, |_| {}).unwrap();
    }
    world
}

impl World {
    /// Creates topics with three replicas where the controller places them.
    fn place(&mut self, topics: usize, partitions: usize) {
        for topic in 0..topics {
            let placed = place_replicas(&self.image, partitions, 3).unwrap();
            let ids = |replicas: &Vec<NodeId>| Vec::from_iter(replicas.iter().map(|id| id.0));
            let placed: Vec<Vec<i32>> = placed.iter().map(ids).collect();
            let placed: Vec<&[i32]> = placed.iter().map(Vec::as_slice).collect();
            self.create(&format!("t{topic}"), &placed);
        }
    }

    fn drain(&mut self, id: i32, is_unreachable: impl Fn(NodeId) -> bool) {
        let value = ["1", "2", "3", "4", "5", "6"][id as usize - 1];
        self.configure("millstream.maintenance.brokers", value);
        let (mut moves, mut now) = (LeaderMoves::new(self.now), self.now);
        while let Some(due_us) = moves.poll_timeout() {
            now.monotonic_us = due_us;
            let records = moves.decide_due(self.cluster(), now, true, &is_unreachable);
            let outcome = ();
            self.apply(Decision { records, outcome });
        }
    }

    fn leads(&self, id: i32) -> usize {
        let partitions = self.image.partitions();
        partitions.filter(|(.., it)| it.leader.0 == id).count()
    }
}

const DEPARTURES: [fn(&mut World, i32); 3] = [
    |world, id| world.lose(&[id]),
    |world, id| drop(world.beat(id, |it| it.want_shut_down = true)),
    |world, id| world.drain(id, |_| false),
];

#[test]
fn leaders_stay_within_a_tenth_of_even_when_any_broker_goes() {
    for racks in ["---", "abc", "aab", "------", "aaabbb", "aabbcc", "abcabc"] {
        for (topics, partitions) in [(1, 240), (40, 6), (240, 1)] {
            let mut placed = cluster(racks);
            placed.place(topics, partitions);
            let brokers = racks.len() as i32;
            let even = 240.0 / f64::from(brokers - 1);
            for (gone, depart) in (1..=brokers).flat_map(|id| DEPARTURES.map(|it| (id, it))) {
                let mut world = cluster(racks);
                (world.image, world.end) = (placed.image.clone(), placed.end);
                depart(&mut world, gone);
                assert_eq!(world.leads(gone), 0);
                for id in (1..=brokers).filter(|id| *id != gone) {
                    let share = world.leads(id) as f64 / even;
                    // With a replica in each of three racks, a broker has no partition of another in its rack.
                    let rack = |id: i32| racks.as_bytes()[id as usize - 1];
                    let can_succeed = !racks.contains('c') || rack(id) != rack(gone);
                    assert!(
                        share <= 1.1 && (share >= 0.9 || !can_succeed),
                        "{racks}, {topics} topics, without {gone}: {id} has {share} of its share"
                    );
                }
            }
        }
    }
}

#[test]
fn assignments_that_name_one_successor_are_spread_unless_they_are_few() {
    for (partitions, expected) in [(12, [12, 0]), (90, [45, 45])] {
        for depart in DEPARTURES {
            let mut world = cluster("---");
            world.create("t", &vec![&[1, 2, 3][..]; partitions]);
            depart(&mut world, 1);
            assert_eq!([2, 3].map(|id| world.leads(id)), expected);
        }
    }
}

#[test]
fn idle_broker_succeeds_only_if_it_is_in_sync_reachable_and_not_in_maintenance() {
    let obstacles: [fn(&mut World); 3] = [
        |world| {
            world.lose(&[3]);
            world.beat(3, |_| {}).unwrap();
            world.lose(&[1]);
        },
        |world| world.drain(1, |id| id == NodeId(3)),
        |world| {
            world.drain(3, |_| false);
            world.lose(&[1]);
        },
    ];
    for obstacle in obstacles {
        let mut world = cluster("---");
        world.create("t", &[&[1, 2, 3][..]; 40]);
        obstacle(&mut world);
        assert_eq!(world.leads(2), 40);
    }
}

#[test]
fn partitions_of_a_sick_leader_are_spread() {
    let mut world = cluster("---");
    world.create("t", &[&[1, 2, 3][..]; 90]);
    let topic = world.image.topic("t").unwrap().id;
    let sick = (0..90).map(|index| {
        let index = crate::types::PartitionIndex(index);
        let partition = crate::types::PartitionId { topic, index };
        (partition, crate::metadata::STEP_ASIDE_DIRECTORY)
    });
    let request = crate::wire::AssignReplicasToDirsRequest {
        broker_id: 1,
        broker_epoch: world.epoch(1),
        directories: crate::controller::brokers::by_directory(sick),
    };
    let decision = world.cluster().assign_replicas(&request);
    world.apply(decision).unwrap();
    assert_eq!([1, 2, 3].map(|id| world.leads(id)), [0, 45, 45]);
}
