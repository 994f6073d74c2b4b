//! Gives each replica a *home* shard when it arrives on this broker, and keeps the table of the shards that own them. A
//! replica belongs on the active shard onto which its home folds; `server/worker/shard_moves` takes it there.
//!
//! The home of a replicated partition follows from the metadata alone. A topic's partitions with the same preferred
//! leader are evenly spaced on a circle, and each shard has an arc of it. So whatever two brokers' numbers of shards, a
//! follower's shard overlaps only few of the leader's, and with equal numbers just one. A replicated partition gets
//! another home only to keep the balance. An unreplicated one has nothing to agree on and takes the least loaded shard.

use crate::config::BrokerConfig;
use crate::mail::{ActiveShards, MoveReason, Owners, ShardMove, data_shards, owner_of};
use crate::metadata::{Image, Topic};
use crate::sorted::SortedMap;
use crate::types::{NodeId, PartitionId, ShardId, TopicId};
use millstream_formats::internal::ColdSort;

/// Even an idle broker has an active shard for so many replicas, because timers visit all replicas of a shard.
const REPLICAS_PER_SHARD_MAX: usize = 2048;

/// Maintains the tables of homes and owners.
#[derive(Clone)]
pub(crate) struct ShardAssigner {
    node: NodeId,
    first_shard: u16,
    homes: Owners,
    owners: Owners,
    /// Replicas by their home among the data shards.
    loads: Vec<u32>,
    /// The data shards in the order of their arcs. Those that fold onto one shard are neighbours.
    arcs: Vec<usize>,
    allows_moves: bool,
    /// The fewest active shards by the configuration, and by that and the last image.
    configured: ActiveShards,
    least: ActiveShards,
    active: ActiveShards,
    /// Replicas may have come to belong on other shards since [`ShardAssigner::take_changed`].
    has_changed: bool,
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
    pub(crate) fn new(config: &BrokerConfig) -> ShardAssigner {
        let shards = data_shards(config.shards);
        let active = ActiveShards::new(config.shards, config.active_shards_min());
        let mut arcs = Vec::from_iter(0..shards.len());
        arcs.cold_sort_by_key(|shard| shard.reverse_bits());
        ShardAssigner {
            node: config.node_id,
            first_shard: shards.start,
            homes: Owners::default(),
            owners: Owners::default(),
            loads: vec![0; shards.len()],
            arcs,
            allows_moves: config.balances_shards(),
            configured: active,
            least: active,
            active,
            has_changed: false,
        }
    }

    /// The table of owners for `image`, which differs from the last one, `before`, in the `touched` topics.
    pub(crate) fn update(
        &mut self,
        before: &Image,
        image: &Image,
        touched: impl IntoIterator<Item = TopicId> + Clone,
    ) -> Owners {
        if self.loads.len() == 1 {
            return self.owners.clone();
        }
        let mut misplaced = 0;
        for id in touched.clone() {
            if let Some(topic) = before.topic_by_id(id) {
                misplaced -= self.misplaced_of(topic).count() as isize;
                self.subtract(topic);
            }
            match image.topic_by_id(id) {
                Some(topic) => self.add(topic),
                None => {
                    self.homes.remove(id);
                    self.owners.remove(id);
                }
            }
        }
        let needed = (self.loads.iter().sum::<u32>() as usize).div_ceil(REPLICAS_PER_SHARD_MAX);
        self.least = self.configured.at_least(needed);
        self.activate(self.active);
        for topic in touched.into_iter().filter_map(|id| image.topic_by_id(id)) {
            self.place(topic);
            misplaced += self.misplaced_of(topic).count() as isize;
        }
        self.has_changed |= misplaced > 0;
        self.owners.clone()
    }

    pub(crate) fn active(&self) -> ActiveShards {
        self.active
    }

    /// Whether fewer shards could be active.
    pub(crate) fn may_gather(&self) -> bool {
        self.active != self.least
    }

    /// Activates these shards, or as many more as the broker needs whatever its load.
    pub(crate) fn activate(&mut self, active: ActiveShards) {
        let active = active.at_least(self.least.count().into());
        self.has_changed |= std::mem::replace(&mut self.active, active) != active;
    }

    pub(crate) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    /// The replicas that are not where they belong, by their owner and the shard where they do.
    pub(crate) fn misplaced(
        &self,
        image: &Image,
    ) -> SortedMap<(ShardId, ShardId), Vec<PartitionId>> {
        let mut misplaced: SortedMap<_, Vec<_>> = SortedMap::new();
        for topic in image.topics() {
            for (id, route) in self.misplaced_of(topic) {
                misplaced.entry(route).or_default().push(id);
            }
        }
        misplaced
    }

    /// Whether the partition's part in a move, which may have been planned for an earlier image, still makes sense.
    pub(crate) fn allows(&self, planned: &ShardMove, id: PartitionId) -> bool {
        let destination = self.homes.get(id).map(|home| self.active.fold(home));
        self.owners.get(id) == Some(planned.source)
            && (planned.reason == MoveReason::Hot || destination == Some(planned.target))
    }

    /// These replicas have moved.
    pub(crate) fn reassign(&mut self, moved: &ShardMove) {
        self.owners.set(&moved.partitions, moved.target);
        if moved.reason == MoveReason::Hot {
            for home in moved.partitions.iter().filter_map(|id| self.homes.get(*id)) {
                self.loads[usize::from(home.0 - self.first_shard)] -= 1;
                self.loads[usize::from(moved.target.0 - self.first_shard)] += 1;
            }
            self.homes.set(&moved.partitions, moved.target);
            self.has_changed |= !self.active.contains(moved.target);
        }
    }

    fn misplaced_of(
        &self,
        topic: &Topic,
    ) -> impl Iterator<Item = (PartitionId, (ShardId, ShardId))> {
        let (homes, owners) = (
            self.homes.of_topic(topic.id),
            self.owners.of_topic(topic.id),
        );
        let partitions = topic.partitions.iter().zip(homes.iter().zip(owners));
        partitions.filter_map(|((index, partition), (home, owner))| {
            let route = ((*owner)?, self.active.fold((*home)?));
            (route.0 != route.1 && partition.replicas.contains(&self.node))
                .then(|| (PartitionId::new(topic.id, index.0), route))
        })
    }

    /// Gives the topic's new replicas their owners.
    fn place(&mut self, topic: &Topic) {
        let (homes, owners) = (
            self.homes.of_topic(topic.id),
            self.owners.of_topic(topic.id),
        );
        if homes.iter().flatten().count() > owners.iter().flatten().count() {
            let owners = homes.iter().enumerate().map(|(index, home)| {
                let owner = owners.get(index).copied().flatten();
                owner.or(home.map(|home| self.active.fold(home)))
            });
            self.owners.insert(topic.id, owners.collect());
        }
    }

    fn subtract(&mut self, topic: &Topic) {
        for (partition, home) in topic.partitions.values().zip(self.homes.of_topic(topic.id)) {
            if let Some(shard) = home
                && partition.replicas.contains(&self.node)
            {
                self.loads[usize::from(shard.0 - self.first_shard)] -= 1;
            }
        }
    }

    /// Counts the topic's replicas, and gives the new ones their homes.
    fn add(&mut self, topic: &Topic) {
        let known = self.homes.of_topic(topic.id);
        // More partitions are spaced more closely, and a broker that starts later knows only that spacing.
        let starts_over = (1..topic.partitions.len()).contains(&known.len()) && self.allows_moves;
        let mut spread = vec![TopicLoad::default(); self.loads.len()];
        let mut homes = None;
        let mut arrivals = Vec::new();
        for (index, partition) in topic.partitions.values().enumerate() {
            if !partition.replicas.contains(&self.node) {
                continue;
            }
            let is_preferred_leader = partition.replicas[0] == self.node;
            let is_replicated = partition.replicas.len() > 1;
            if let Some(Some(shard)) = known.get(index).filter(|_| !(starts_over && is_replicated))
            {
                let shard = usize::from(shard.0 - self.first_shard);
                self.loads[shard] += 1;
                spread[shard].add(is_preferred_leader);
            } else {
                let home = match is_replicated {
                    true => homes.get_or_insert_with(|| shared_homes(topic, &self.arcs))[index],
                    false => {
                        let id = PartitionId::new(topic.id, index as i32);
                        owner_of(id, spread.len() as u16).0.into()
                    }
                };
                arrivals.push(Arrival {
                    index,
                    home,
                    is_preferred_leader,
                    is_replicated,
                });
            }
        }
        if !arrivals.is_empty() {
            self.assign(topic, arrivals, spread);
        }
    }

    fn assign(&mut self, topic: &Topic, mut arrivals: Vec<Arrival>, mut spread: Vec<TopicLoad>) {
        let shards = self.loads.len();
        let mut homes = self.homes.of_topic(topic.id).to_vec();
        homes.resize(homes.len().max(topic.partitions.len()), None);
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
                homes[arrival.index] = Some(ShardId(self.first_shard + shard as u16));
                false
            });
        }
        self.homes.insert(topic.id, homes);
    }
}

/// The homes that all brokers derive for a topic, by partition index. A turn of the circle is 2^32.
fn shared_homes(topic: &Topic, arcs: &[usize]) -> Vec<usize> {
    /// 2^32 divided by the golden ratio: its multiples spread any number of leaders evenly.
    const GOLDEN_STEP: u32 = 2_654_435_769;
    let [.., a, b, c, d] = topic.id.0;
    let start = u32::from_be_bytes([a, b, c, d]);
    let leaders = || topic.partitions.values().map(|it| it.replicas.first());
    // The position of each leader's next partition, times their number; and that number.
    let mut by_leader: SortedMap<Option<NodeId>, (u64, u64)> = SortedMap::new();
    for leader in leaders() {
        let phase = (by_leader.len() as u32).wrapping_mul(GOLDEN_STEP);
        by_leader
            .entry(leader.copied())
            .or_insert((phase.into(), 0))
            .1 += 1;
    }
    let homes = leaders().map(|leader| {
        let (next, count) = by_leader.get_mut(&leader.copied()).expect("it was counted");
        let position = start.wrapping_add((*next / *count) as u32);
        *next += 1 << 32;
        arcs[((u64::from(position) * arcs.len() as u64) >> 32) as usize]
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
            Broker::with_active(node, shards, shards)
        }

        fn with_active(node: i32, shards: u16, active: u16) -> Broker {
            let (shards, active) = (shards.to_string(), active.to_string());
            let settings = [
                ("num.shards", &*shards),
                ("millstream.shard.active.min", &*active),
            ];
            let mut assigner = ShardAssigner::new(&BrokerConfig::of(&settings).unwrap());
            assigner.node = NodeId(node);
            Broker {
                assigner,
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
    fn brokers_with_different_shard_counts_need_few_links() {
        for (leader, follower) in [(16, 24), (6, 10), (96, 8), (24, 24)] {
            let tables = [(0, leader), (1, follower)]
                .map(|(node, shards)| Broker::new(node, shards).set(7, 2000, |_| vec![0, 1]));
            let mut links = Vec::from_iter(tables[0].iter().zip(&tables[1]));
            links.sort_unstable();
            links.dedup();
            let shards = data_shards(leader).len() + data_shards(follower).len();
            assert!(
                links.len() < shards,
                "{leader} and {follower}: {}",
                links.len()
            );
        }
    }

    #[test]
    fn replicas_are_balanced_over_any_number_of_active_shards() {
        let mut broker = Broker::with_active(0, 8, 1);
        assert_eq!(broker.set(1, 8, |_| vec![0, 1]), [Some(ShardId(0)); 8]);
        broker.set(2, 8, |_| vec![0]);
        for (count, targets) in [(2, 1), (4, 3), (8, 7)] {
            broker.assigner.activate(ActiveShards::new(8, count));
            assert!(broker.assigner.take_changed());
            let misplaced = broker.assigner.misplaced(&broker.image);
            let sizes = Vec::from_iter(misplaced.values().map(Vec::len));
            assert_eq!(sizes, vec![16 / usize::from(count); targets]);
        }
    }

    #[test]
    fn a_topic_that_grows_gets_the_homes_that_a_restarted_broker_gives_it() {
        let mut broker = Broker::new(0, 4);
        let before = broker.set(1, 12, striped);
        let mut owners = broker.set(1, 32, striped);
        assert_eq!(owners[..12], before, "only a move changes an owner");
        for ((_, target), ids) in broker.assigner.misplaced(&broker.image).iter() {
            ids.iter()
                .for_each(|id| owners[id.index.0 as usize] = Some(*target));
        }
        assert_eq!(owners, Broker::new(0, 4).set(1, 32, striped));
    }

    #[test]
    fn many_replicas_activate_shards_before_they_are_placed() {
        let mut broker = Broker::with_active(0, 8, 1);
        broker.set(1, 2 * REPLICAS_PER_SHARD_MAX as i32 + 1, |_| vec![0]);
        broker.assigner.activate(ActiveShards::new(8, 1));
        assert_eq!(broker.assigner.active().count(), 4);
        assert!(broker.assigner.misplaced(&broker.image).is_empty());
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
