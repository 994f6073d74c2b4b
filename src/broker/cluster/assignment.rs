//! Assigns each replica to a shard when it arrives on this broker. It keeps that shard unless its load moves it
//! (`server/worker/shard_moves`).
//!
//! Every partition has a *home* shard that follows from the metadata alone: a topic's partitions with the same
//! preferred leader go round-robin. Brokers with equal shard counts agree on it, so one shard's replica fetches concern
//! one shard of the leader, to which the connection then migrates. A replicated partition leaves its home only to keep
//! the balance. An unreplicated one has nothing to agree on and takes the least loaded shard.

use crate::mail::{Owners, ShardMove, data_shards, owner_of};
use crate::metadata::{Image, Topic};
use crate::prelude::*;
use crate::sorted::SortedMap;
use crate::types::{NodeId, PartitionId, ShardId, TopicId};
use millstream_formats::internal::ColdSort;

/// Maintains the table of owners.
pub(crate) struct ShardAssigner {
    node: NodeId,
    first_shard: u16,
    owners: Owners,
    /// Replicas by data shard.
    loads: Vec<u32>,
}

/// A replica without a shard.
struct Arrival {
    index: usize,
    home: usize,
    is_preferred_leader: bool,
    is_replicated: bool,
}

/// One topic's replicas on one shard.
#[derive(Clone, Copy, Default)]
struct TopicLoad {
    leaders: u32,
    replicas: u32,
}

impl TopicLoad {
    fn add(&mut self, is_leader: bool) {
        self.leaders += u32::from(is_leader);
        self.replicas += 1;
    }
}

impl ShardAssigner {
    pub(crate) fn new(node: NodeId, shards: u16) -> ShardAssigner {
        let shards = data_shards(shards);
        ShardAssigner {
            node,
            first_shard: shards.start,
            owners: Owners::default(),
            loads: vec![0; shards.len()],
        }
    }

    /// The table for `image`, which differs from the last one, `before`, in the `touched` topics.
    pub(crate) fn update(
        &mut self,
        before: &Image,
        image: &Image,
        touched: impl IntoIterator<Item = TopicId>,
    ) -> Owners {
        if self.loads.len() > 1 {
            for id in touched {
                if let Some(topic) = before.topic_by_id(id) {
                    self.subtract(topic);
                }
                match image.topic_by_id(id) {
                    Some(topic) => self.add(topic),
                    None => self.owners.remove(id),
                }
            }
        }
        self.owners.clone()
    }

    pub(crate) fn owner(&self, id: PartitionId) -> Option<ShardId> {
        *self.owners.of_topic(id.topic).get(id.index.0 as usize)?
    }

    /// A replica has moved to another shard.
    pub(crate) fn reassign(&mut self, moved: ShardMove) {
        self.loads[usize::from(moved.source.0 - self.first_shard)] -= 1;
        self.loads[usize::from(moved.target.0 - self.first_shard)] += 1;
        self.owners.set(moved.partition, moved.target);
    }

    fn subtract(&mut self, topic: &Topic) {
        for (partition, owner) in topic
            .partitions
            .values()
            .zip(self.owners.of_topic(topic.id))
        {
            if let Some(shard) = owner
                && partition.replicas.contains(&self.node)
            {
                self.loads[usize::from(shard.0 - self.first_shard)] -= 1;
            }
        }
    }

    /// Counts the topic's replicas, and assigns the new ones.
    fn add(&mut self, topic: &Topic) {
        let owners = self.owners.of_topic(topic.id);
        let mut spread = vec![TopicLoad::default(); self.loads.len()];
        let mut homes = None;
        let mut arrivals = Vec::new();
        for (index, partition) in topic.partitions.values().enumerate() {
            if !partition.replicas.contains(&self.node) {
                continue;
            }
            let is_preferred_leader = partition.replicas[0] == self.node;
            if let Some(Some(shard)) = owners.get(index) {
                let shard = usize::from(shard.0 - self.first_shard);
                self.loads[shard] += 1;
                spread[shard].add(is_preferred_leader);
            } else {
                let home = homes.get_or_insert_with(|| home_shards(topic, spread.len()))[index];
                arrivals.push(Arrival {
                    index,
                    home,
                    is_preferred_leader,
                    is_replicated: partition.replicas.len() > 1,
                });
            }
        }
        if !arrivals.is_empty() {
            self.assign(topic, arrivals, spread);
        }
    }

    fn assign(&mut self, topic: &Topic, mut arrivals: Vec<Arrival>, mut spread: Vec<TopicLoad>) {
        let shards = self.loads.len();
        let mut owners = self.owners.of_topic(topic.id).to_vec();
        owners.resize(owners.len().max(topic.partitions.len()), None);
        arrivals.cold_sort_by_key(|arrival| !arrival.is_preferred_leader);
        let new_leaders = arrivals.partition_point(|arrival| arrival.is_preferred_leader) as u32;
        let leaders = new_leaders + spread.iter().map(|load| load.leaders).sum::<u32>();
        let leaders_max = leaders.div_ceil(shards as u32);
        let mean = (self.loads.iter().sum::<u32>() + arrivals.len() as u32).div_ceil(shards as u32);
        let load_max = mean + mean / 4 + 2;
        // Homes are filled first, so that a displaced replica displaces no other.
        for homes_only in [true, false] {
            arrivals.retain(|arrival| {
                let leaders = |shard: usize| {
                    if arrival.is_preferred_leader {
                        spread[shard].leaders + 1
                    } else {
                        0
                    }
                };
                let shard = if !homes_only {
                    (arrival.home..shards)
                        .chain(0..arrival.home)
                        .min_by_key(|&shard| {
                            (
                                leaders(shard),
                                self.loads[shard] >= load_max,
                                spread[shard].replicas,
                                self.loads[shard],
                            )
                        })
                        .expect("a broker has a data shard")
                } else if arrival.is_replicated
                    && self.loads[arrival.home] < load_max
                    && leaders(arrival.home) <= leaders_max
                {
                    arrival.home
                } else {
                    return true;
                };
                self.loads[shard] += 1;
                spread[shard].add(arrival.is_preferred_leader);
                owners[arrival.index] = Some(ShardId(self.first_shard + shard as u16));
                false
            });
        }
        self.owners.insert(topic.id, owners);
    }
}

/// By partition index. Adding partitions does not change the homes of the others.
fn home_shards(topic: &Topic, shards: usize) -> Vec<usize> {
    /// 2^16 divided by the golden ratio: its multiples spread any number of starting points evenly.
    const GOLDEN_STEP: usize = 40_503;
    let first = PartitionId::new(topic.id, 0);
    let start = usize::from(owner_of(first, shards as u16).0);
    let mut next_by_leader = SortedMap::new();
    let homes = topic.partitions.values().map(|partition| {
        let offset = ((next_by_leader.len() * GOLDEN_STEP) & 0xffff) * shards / 0x1_0000;
        let next: &mut usize = next_by_leader
            .entry(partition.replicas.first().copied())
            .or_insert_with(|| start + offset);
        *next += 1;
        (*next - 1) % shards
    });
    homes.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Uuid;
    use crate::wire::{RemoveTopicRecord, TopicRecord};
    use millstream_model::fixtures::new_partition;

    struct Broker {
        assigner: ShardAssigner,
        image: Image,
    }

    impl Broker {
        fn new(node: i32, shards: u16) -> Broker {
            Broker {
                assigner: ShardAssigner::new(NodeId(node), shards),
                image: Image::new(),
            }
        }

        /// Creates or reassigns a topic, and returns its owners.
        fn set(
            &mut self,
            id: u8,
            partitions: i32,
            replicas: impl Fn(i32) -> Vec<i32>,
        ) -> Vec<Option<ShardId>> {
            let (before, topic_id) = (self.image.clone(), Uuid([id; 16]));
            if before.topic_by_id(topic_id).is_some() {
                self.image
                    .replay(&RemoveTopicRecord { topic_id }.into())
                    .unwrap();
            }
            let name = format!("t{id}").into();
            self.image
                .replay(&TopicRecord { name, topic_id }.into())
                .unwrap();
            for partition_id in 0..partitions {
                let replicas = replicas(partition_id);
                let record = new_partition(topic_id, partition_id, &replicas);
                self.image.replay(&record).unwrap();
            }
            self.assigner
                .update(&before, &self.image, [topic_id])
                .of_topic(topic_id)
                .to_vec()
        }
    }

    fn striped(index: i32) -> Vec<i32> {
        (index..index + 3).map(|node| node % 4).collect()
    }

    #[test]
    fn leader_of_every_fourth_partition_uses_all_shards() {
        let owners = Broker::new(0, 8).set(1, 32, striped);
        let mut led: Vec<u16> = owners
            .iter()
            .step_by(4)
            .map(|shard| shard.unwrap().0)
            .collect();
        led.sort_unstable();
        assert_eq!(led, [0, 1, 2, 3, 4, 5, 6, 7]);
    }

    #[test]
    fn brokers_with_equal_shard_counts_agree_and_spare_the_control_shard() {
        let tables = [0, 1, 2, 3].map(|node| Broker::new(node, 16).set(1, 100, striped));
        for index in 0..100 {
            let owners: Vec<_> = tables.iter().filter_map(|table| table[index]).collect();
            assert_eq!(owners, [owners[0]; 3]);
            assert_ne!(owners[0], ShardId(0));
        }
    }

    #[test]
    fn small_topics_with_one_home_are_balanced() {
        for (replicas, load_max) in [(vec![0], 8), (vec![0, 1], 12)] {
            let mut broker = Broker::new(0, 4);
            for id in 1..=32 {
                broker.set(id * 4, 1, |_| replicas.clone());
            }
            assert_eq!(broker.assigner.loads.iter().max(), Some(&load_max));
        }
    }

    #[test]
    fn replica_keeps_its_shard_when_it_leaves_and_returns() {
        let mut broker = Broker::new(0, 4);
        let owners = broker.set(1, 6, |_| vec![0]);
        assert_eq!(broker.set(1, 6, |_| vec![1]), owners);
        assert_eq!(broker.assigner.loads, [0; 4]);
        assert_eq!(broker.set(1, 8, |_| vec![0])[..6], owners);
        assert_eq!(broker.assigner.loads, [2; 4]);
    }
}
