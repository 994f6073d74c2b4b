//! The partitions of a broker that goes are spread over the others.

use super::*;
use crate::controller::leaders::LeaderMoves;
use crate::metadata::{Placed, place_replicas};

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
            let placed = place_replicas(&self.image, &Placed::default(), partitions, 3).unwrap();
            let ids = |replicas: &Vec<NodeId>| Vec::from_iter(replicas.iter().map(|id| id.0));
            let placed: Vec<Vec<i32>> = placed.iter().map(ids).collect();
            let placed: Vec<&[i32]> = placed.iter().map(Vec::as_slice).collect();
            self.create(&format!("t{topic}"), &placed);
        }
    }

    fn drain(&mut self, id: i32, is_unreachable: impl Fn(NodeId) -> bool) {
        let value = ["1", "2", "3", "4", "5", "6"][id as usize - 1];
        self.configure("millstream.maintenance.brokers", value);
        self.settle_leaders(is_unreachable);
    }

    /// What a new controller does by itself. Returns the number of elections.
    fn settle_leaders(&mut self, is_unreachable: impl Fn(NodeId) -> bool) -> usize {
        let (mut moves, mut now, mut elections) = (LeaderMoves::new(self.now), self.now, 0);
        while let Some(due_us) = moves.poll_timeout() {
            now.monotonic_us = due_us;
            let records = moves.decide_due(self.cluster(), now, true, &is_unreachable);
            elections += records.len();
            assert!(elections < 1000, "the leaders do not settle");
            moves.note_records(&self.image, now, &records);
            let outcome = ();
            self.apply(Decision { records, outcome });
        }
        elections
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
                assert!(world.settle_leaders(|_| false) <= 8);
                assert_eq!(world.settle_leaders(|_| false), 0);
                let periodic = LeaderMoves::new(world.now).decide_periodic(
                    world.cluster(),
                    world.now,
                    true,
                    Vec::new(),
                );
                assert_eq!((world.leads(gone), periodic.len()), (0, 0));
                for id in (1..=brokers).filter(|id| *id != gone) {
                    let share = world.leads(id) as f64 / even;
                    assert!(
                        (0.9..=1.1).contains(&share),
                        "{racks}, {topics} topics, without {gone}: {id} has {share} of its share"
                    );
                }
            }
        }
    }
}

#[test]
fn stand_ins_relieve_the_only_successors_until_the_broker_is_back() {
    let mut world = cluster("------");
    let replicas = |first: i32| [first, first % 6 + 1, (first + 1) % 6 + 1];
    let ring = Vec::from_iter((1..=6).map(replicas));
    world.create(
        "t",
        &Vec::from_iter(ring.iter().map(|it| &it[..])).repeat(40),
    );
    world.drain(1, |_| false);
    let leads = [2, 3, 4, 5, 6].map(|id| world.leads(id));
    assert!(leads.iter().all(|it| (44..=52).contains(it)), "{leads:?}");
    world.configure("millstream.maintenance.brokers", "");
    world.settle_leaders(|_| false);
    assert_eq!([1, 2, 3, 4, 5, 6].map(|id| world.leads(id)), [40; 6]);
}

#[test]
fn stand_ins_settle_although_a_broker_near_the_mean_could_both_give_and_take() {
    let mut world = cluster("----");
    let topic = |replicas: &[(&'static [i32], usize)]| {
        Vec::from_iter(
            replicas
                .iter()
                .flat_map(|(it, count)| std::iter::repeat_n(*it, *count)),
        )
    };
    world.create("a", &topic(&[(&[2, 3], 28), (&[3, 4], 19)]));
    world.create("b", &topic(&[(&[1, 2], 30), (&[4, 1], 12), (&[4, 2], 2)]));
    world.lose(&[4]);
    assert!(world.settle_leaders(|_| false) > 0);
    assert_eq!(world.settle_leaders(|_| false), 0);
}

#[test]
fn uneven_assignment_gets_no_stand_ins() {
    let mut world = cluster("---");
    world.create("t", &[&[1, 2, 3][..]; 90]);
    world.lose(&[3]);
    assert_eq!(world.settle_leaders(|_| false), 0);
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
