//! Which brokers a new partition's replicas are put on.
//!
//! As Kafka's StripedReplicaPlacer promises: no broker holds a partition twice, the replicas of a
//! partition are spread over the racks, the leaders over the brokers, and fenced brokers come last and
//! never first. Where it starts at random, the load decides here: what a topic has least of a broker gets
//! next, then what the whole cluster has least of. So a broker that joined last fills up first, and one
//! image gives one placement.
//!
//! Small topics alone would group the brokers into fixed sets, and only its own set could take over from a lost broker. So
//! the followers of a broker that leads many partitions are also spread across topics.

use super::image::{Broker, Image};
use super::successors::FEW_LEADERSHIPS;
use super::topics::Refusal;
use crate::sorted::SortedMap;
use crate::types::NodeId;
use crate::wire::ErrorCode;

/// A broker that can take replicas, and what it has.
struct Candidate<'a> {
    broker: &'a Broker,
    /// Number of its rack; brokers without one share a rack.
    rack: usize,
    /// What the placed partitions have on it.
    placed: Load,
    /// What the cluster had on it before.
    before: Load,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
struct Load {
    leaders: u32,
    replicas: u32,
}

impl Load {
    fn followers(self) -> u32 {
        self.replicas - self.leaders
    }
}

/// What the earlier topics of a request have added, which the image lacks.
#[derive(Default)]
pub struct Placed {
    topics: usize,
    loads: SortedMap<NodeId, Load>,
    /// By preferred leader and follower.
    shared: SortedMap<(NodeId, NodeId), u32>,
}

impl Placed {
    /// Adds the new partitions of one topic.
    pub(super) fn add(&mut self, assignment: &[Vec<NodeId>]) {
        self.topics += 1;
        for (leader, followers) in assignment.iter().filter_map(|it| it.split_first()) {
            let load = self.loads.entry(*leader).or_default();
            (load.leaders, load.replicas) = (load.leaders + 1, load.replicas + 1);
            for follower in followers {
                self.loads.entry(*follower).or_default().replicas += 1;
                *self.shared.entry((*leader, *follower)).or_insert(0) += 1;
            }
        }
    }
}

/// Places so many partitions with so many replicas each, the preferred leader first.
///
/// # Errors
/// INVALID_REPLICATION_FACTOR.
pub fn place_replicas(
    image: &Image,
    request: &Placed,
    partitions: usize,
    replicas: usize,
) -> Result<Vec<Vec<NodeId>>, Refusal> {
    let mut candidates = candidates(image, request);
    let refuse = |mut why: String| {
        if let Some(id) = image.brokers_to_decommission().next() {
            why += &format!(" Broker {id} is being decommissioned.");
        }
        Err(Refusal::new(
            ErrorCode::INVALID_REPLICATION_FACTOR,
            format!("Unable to replicate the partition {replicas} time(s): {why}"),
        ))
    };
    if candidates.iter().all(|it| it.broker.fenced) {
        return refuse(
            "All brokers are currently fenced, or have all their log directories cordoned.".into(),
        );
    }
    if replicas > candidates.len() {
        return refuse(format!(
            "The target replication factor of {replicas} cannot be reached because only {} \
             broker(s) are registered or some brokers have all their log directories cordoned.",
            candidates.len()
        ));
    }
    let racks = candidates.iter().map(|it| it.rack + 1).max().unwrap_or(0);
    // How often a follower shares a partition with a leader: a broker's partitions go to many others when
    // it dies.
    let mut pairs: SortedMap<(usize, usize), u32> = SortedMap::new();
    let is_busy = |it: &Candidate<'_>| it.before.leaders >= FEW_LEADERSHIPS;
    let has_choice = replicas < candidates.len();
    let number = image.topic_count() + request.topics;
    // A topic's last leaders get the followers that are left, so the order of the leaders changes from topic to topic.
    let rotation = match has_choice && candidates.iter().all(is_busy) {
        true => number,
        false => 0,
    };
    let mut placed = Vec::with_capacity(partitions);
    for _ in 0..partitions {
        let mut chosen: Vec<usize> = Vec::with_capacity(replicas);
        let mut in_rack = vec![0u32; racks];
        while chosen.len() < replicas {
            let free = (0..candidates.len()).filter(|at| !chosen.contains(at));
            let next = match chosen.first() {
                None => free.min_by_key(|at| {
                    let it = &candidates[*at];
                    let position = (*at + rotation) % candidates.len();
                    (it.broker.fenced, it.placed, it.before, position)
                }),
                Some(leader) => free.min_by_key(|at| {
                    let it = &candidates[*at];
                    let shared = pairs.get(&(*leader, *at)).copied().unwrap_or(0);
                    let leader = &candidates[*leader];
                    let load = if has_choice && is_busy(leader) {
                        let pair = (leader.broker.id, it.broker.id);
                        let earlier = image.shared_partitions(pair.0, pair.1)
                            + request.shared.get(&pair).unwrap_or(&0);
                        let overall = shared + earlier + it.before.followers();
                        (it.placed.followers(), overall, shared)
                    } else {
                        (it.placed.replicas, shared, it.before.replicas)
                    };
                    (it.broker.fenced, in_rack[it.rack], load, it.broker.id)
                }),
            };
            let next = next.expect("there are as many brokers as replicas");
            in_rack[candidates[next].rack] += 1;
            candidates[next].placed.replicas += 1;
            match chosen.first() {
                None => candidates[next].placed.leaders += 1,
                Some(leader) => *pairs.entry((*leader, next)).or_insert(0) += 1,
            }
            chosen.push(next);
        }
        let ids = chosen.iter().map(|at| candidates[*at].broker.id);
        placed.push(ids.collect());
    }
    // Many topics have most of their traffic in the partition with the same number, so they begin at different brokers. Steps
    // of the golden ratio fall into no cycle with the number of partitions, or with the rotation above.
    let fraction = (number as u32).wrapping_mul(0x9e37_79b9);
    placed.rotate_left(((u64::from(fraction) * partitions as u64) >> 32) as usize);
    Ok(placed)
}

/// The brokers that take partitions: those on their way down do not. As in Kafka, one that has
/// finished its controlled shutdown counts like any fenced broker.
fn candidates<'a>(image: &'a Image, request: &Placed) -> Vec<Candidate<'a>> {
    let mut racks: SortedMap<Option<&str>, usize> = SortedMap::new();
    let brokers = image
        .brokers()
        .filter(|it| image.gets_new_replicas(it) && (it.fenced || !it.in_controlled_shutdown));
    brokers
        .map(|broker| {
            let next = racks.len();
            let load = image.broker_load(broker.id);
            let added = request.loads.get(&broker.id).copied().unwrap_or_default();
            Candidate {
                broker,
                rack: *racks.entry(broker.rack.as_deref()).or_insert(next),
                placed: Load::default(),
                before: Load {
                    leaders: load.preferred_leaders + added.leaders,
                    replicas: load.replicas + added.replicas,
                },
            }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::topics::{NewTopic, TopicDefaults, create_topics};
    use crate::wire::{MetadataRecord, RegisterBrokerRecord};

    fn place_replicas(
        image: &Image,
        partitions: usize,
        replicas: usize,
    ) -> Result<Vec<Vec<NodeId>>, Refusal> {
        super::place_replicas(image, &Placed::default(), partitions, replicas)
    }

    /// Brokers from 1 on, by rack and whether they are fenced.
    fn cluster(brokers: &[(&'static str, bool)]) -> Image {
        let mut image = Image::new();
        for (broker_id, (rack, fenced)) in (1..).zip(brokers) {
            let record = RegisterBrokerRecord {
                broker_id,
                rack: Some((*rack).into()),
                fenced: *fenced,
                ..Default::default()
            };
            image
                .replay(&MetadataRecord::RegisterBroker(record))
                .expect("a broker");
        }
        image
    }

    fn counts(of: impl Iterator<Item = NodeId>) -> SortedMap<NodeId, usize> {
        let mut counts = SortedMap::new();
        of.for_each(|id| *counts.entry(id).or_insert(0) += 1);
        counts
    }

    #[test]
    fn replicas_are_spread_over_racks_and_leaders_over_brokers() {
        let brokers = [
            ("a", false),
            ("a", false),
            ("b", false),
            ("b", false),
            ("c", false),
            ("c", false),
        ];
        let placed = place_replicas(&cluster(&brokers), 60, 3).expect("placed");
        for replicas in &placed {
            let mut racks: Vec<&str> = replicas
                .iter()
                .map(|id| brokers[id.0 as usize - 1].0)
                .collect();
            racks.sort();
            assert_eq!(racks, ["a", "b", "c"], "{replicas:?}");
        }
        let leaders = counts(placed.iter().map(|replicas| replicas[0]));
        assert!(leaders.values().all(|count| *count == 10), "{leaders:?}");
        let all = counts(placed.iter().flatten().copied());
        assert!(all.values().all(|count| *count == 30), "{all:?}");
        // The partitions that broker 1 leads have their next replica on several others.
        let of_first = placed.iter().filter(|replicas| replicas[0] == NodeId(1));
        let followers = counts(of_first.map(|replicas| replicas[1]));
        assert!(followers.len() > 1, "{followers:?}");
    }

    #[test]
    fn topics_of_one_request_are_placed_as_if_they_came_one_by_one() {
        let assignments = |per_request: usize| {
            let mut image = cluster(&[
                ("a", false),
                ("b", false),
                ("c", false),
                ("a", false),
                ("b", false),
            ]);
            let topics = Vec::from_iter((0..300).map(|number| NewTopic {
                name: format!("t{number}"),
                partitions: 1 + number % 3,
                replication_factor: 2,
                ..NewTopic::default()
            }));
            let defaults = TopicDefaults {
                partitions: 1,
                replication_factor: 1,
            };
            let mut ids = (1000u128..).map(u128::to_be_bytes);
            let mut random = || ids.next().expect("an id");
            let mut assignments = Vec::new();
            for request in topics.chunks(per_request) {
                for record in
                    create_topics(&image, request, false, defaults, &|_| Ok(()), &mut random)
                        .records
                {
                    image.replay(&record).expect("a new topic");
                    if let MetadataRecord::Partition(partition) = record {
                        assignments.push(partition.replicas);
                    }
                }
            }
            assignments
        };
        let together = assignments(300);
        assert_eq!(together, assignments(1));
        let leaders = counts(together.iter().map(|replicas| NodeId(replicas[0])));
        assert!(leaders.values().all(|count| *count == 120), "{leaders:?}");
    }

    #[test]
    fn first_partitions_of_equal_topics_have_different_leaders() {
        let image = cluster(&[("a", false); 3]);
        for (partitions, replicas) in [(3, 3), (6, 3), (3, 2), (12, 1)] {
            let mut request = Placed::default();
            let first_leaders = (0..90).map(|_| {
                let placed =
                    super::place_replicas(&image, &request, partitions, replicas).expect("placed");
                request.add(&placed);
                placed[0][0]
            });
            let leaders = counts(first_leaders);
            assert!(leaders.values().all(|count| *count < 40), "{leaders:?}");
        }
    }

    #[test]
    fn fenced_brokers_come_last_and_never_lead() {
        let image = cluster(&[("a", true), ("a", false), ("b", false)]);
        let two = place_replicas(&image, 4, 2).expect("placed");
        assert!(two.iter().flatten().all(|id| *id != NodeId(1)), "{two:?}");
        let three = place_replicas(&image, 4, 3).expect("placed");
        assert!(three.iter().all(|it| it[2] == NodeId(1)), "{three:?}");
    }

    #[test]
    fn more_replicas_than_brokers_and_a_cluster_of_fenced_ones_are_refused() {
        let code = |image: &Image, replicas| {
            let refused = place_replicas(image, 1, replicas);
            refused.expect_err("refused").code
        };
        let expected = ErrorCode::INVALID_REPLICATION_FACTOR;
        assert_eq!(code(&cluster(&[("a", false), ("b", true)]), 3), expected);
        assert_eq!(code(&cluster(&[("a", true), ("b", true)]), 1), expected);
        assert_eq!(code(&cluster(&[]), 1), expected);
    }
}
