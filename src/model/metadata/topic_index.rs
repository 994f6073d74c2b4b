//! The topics of an image, with the indexes that spare a change from walking all of them.

use super::image::{Partition, Topic, UNCOMPARED_DIRECTORY};
use super::shared_map::SharedMap;
use crate::sorted::SortedMap;
use crate::types::{NodeId, PartitionIndex, TopicId};
use millstream_formats::internal::ColdSort;
use std::sync::Arc;

#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Topics {
    pub(super) by_id: SharedMap<TopicId, Arc<Topic>>,
    pub(super) by_name: SharedMap<Arc<str>, TopicId>,
    /// Names with a period or an underscore, each after its [`collision_key`].
    collisions: SharedMap<(Arc<str>, Arc<str>), ()>,
    /// Only brokers that have replicas.
    loads: SortedMap<NodeId, BrokerLoad>,
    /// By preferred leader and follower: the partitions that they share, if any. Most changes do not copy it.
    shared: Arc<SortedMap<(NodeId, NodeId), u32>>,
    /// By subset and topic name: how many of the topic's partitions belong to it, if any. Most changes do not copy it.
    subsets: Arc<SharedMap<(Subset, Arc<str>), u32>>,
    /// How many partitions each leader has, if any.
    leaderships: SortedMap<NodeId, u32>,
}

/// The partitions that a kind of decision has to visit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Subset {
    /// Their preferred replica does not lead, or they have eligible leaders, a reassignment or an uncompared replica.
    Unsettled,
    /// They name that broker in any role.
    Of(NodeId),
}

/// What the indexes have recorded of a partition.
#[derive(Default)]
struct IndexEntries {
    subsets: Vec<Subset>,
    leader: Option<NodeId>,
}

impl IndexEntries {
    fn of(partition: &Partition) -> IndexEntries {
        let Partition {
            replicas,
            isr,
            elr,
            last_known_elr,
            leader,
            ..
        } = partition;
        let is_settled = replicas.first() == Some(leader)
            && [elr, last_known_elr, &partition.adding, &partition.removing]
                .iter()
                .all(|it| it.is_empty())
            && !partition.directories.contains(&UNCOMPARED_DIRECTORY);
        let nodes = [replicas, isr, elr].into_iter().flatten();
        let nodes = nodes.chain((leader.0 >= 0).then_some(leader));
        let mut subsets = Vec::from_iter(nodes.map(|it| Subset::Of(*it)));
        subsets.extend((!is_settled).then_some(Subset::Unsettled));
        subsets.cold_sort();
        subsets.dedup();
        IndexEntries {
            subsets,
            leader: Some(*leader),
        }
    }
}

/// The replicas that are assigned to a broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BrokerLoad {
    pub replicas: u32,
    pub(crate) preferred_leaders: u32,
}

/// Names with the same key would share their metrics in Kafka, which therefore rejects the second.
pub(super) fn collision_key(name: &str) -> Option<String> {
    name.contains(['.', '_']).then(|| name.replace('.', "_"))
}

/// The preferred leader with each of its followers.
fn pairs(replicas: &[NodeId]) -> impl Iterator<Item = (NodeId, NodeId)> {
    replicas.iter().skip(1).map(|id| (replicas[0], *id))
}

impl Topics {
    /// Every partition has one preferred leader.
    pub(super) fn partition_count(&self) -> usize {
        self.loads
            .values()
            .map(|load| load.preferred_leaders as usize)
            .sum()
    }

    pub(super) fn holders(&self) -> impl Iterator<Item = NodeId> {
        self.loads.keys().copied()
    }

    /// Adds a topic without partitions.
    pub(super) fn add(&mut self, name: Arc<str>, id: TopicId) {
        if let Some(key) = collision_key(&name) {
            self.collisions.insert((key.into(), name.clone()), ());
        }
        self.by_name.insert(name.clone(), id);
        let partitions = SortedMap::new();
        self.by_id.insert(
            id,
            Arc::new(Topic {
                id,
                name,
                partitions,
            }),
        );
    }

    pub(super) fn remove(&mut self, topic: &Topic) {
        if let Some(key) = collision_key(&topic.name) {
            self.collisions.remove(&(key.into(), topic.name.clone()));
        }
        self.by_name.remove(&topic.name);
        self.by_id.remove(&topic.id);
        for partition in topic.partitions.values() {
            self.reassigned(&partition.replicas, &[]);
            self.reindex(
                &topic.name,
                IndexEntries::of(partition),
                IndexEntries::default(),
            );
        }
    }

    /// Changes a partition, if it exists. The caller reports a change of its replicas to [`Topics::reassigned`].
    pub(super) fn edit<T>(
        &mut self,
        topic: TopicId,
        index: PartitionIndex,
        change: impl FnOnce(&mut Partition) -> T,
    ) -> Option<T> {
        let topic = Arc::make_mut(self.by_id.get_mut(&topic)?);
        let (name, partition) = (topic.name.clone(), topic.partitions.get_mut(&index)?);
        let before = IndexEntries::of(partition);
        let result = change(partition);
        let after = IndexEntries::of(partition);
        self.reindex(&name, before, after);
        Some(result)
    }

    /// Adds or replaces a partition. Returns false if the topic does not exist.
    pub(super) fn put(
        &mut self,
        topic: TopicId,
        index: PartitionIndex,
        partition: Partition,
    ) -> bool {
        let Some(topic) = self.by_id.get_mut(&topic).map(Arc::make_mut) else {
            return false;
        };
        let (name, replicas) = (topic.name.clone(), partition.replicas.clone());
        let after = IndexEntries::of(&partition);
        let replaced = topic.partitions.insert(index, partition);
        self.reassigned(replaced.as_ref().map_or(&[], |it| &it.replicas), &replicas);
        let before = replaced.as_ref().map(IndexEntries::of);
        self.reindex(&name, before.unwrap_or_default(), after);
        true
    }

    fn reindex(&mut self, name: &Arc<str>, before: IndexEntries, after: IndexEntries) {
        let only = |these: &IndexEntries, others: &IndexEntries| {
            let subsets = these.subsets.iter();
            let subsets = subsets.filter(|it| others.subsets.binary_search(it).is_err());
            Vec::from_iter(subsets.map(|it| (*it, name.clone())))
        };
        for key in only(&after, &before) {
            let count = self.subsets.get(&key).map_or(1, |it| it + 1);
            Arc::make_mut(&mut self.subsets).insert(key, count);
        }
        for key in only(&before, &after) {
            let subsets = Arc::make_mut(&mut self.subsets);
            let count = subsets.get_mut(&key).expect("every partition is indexed");
            *count -= 1;
            if *count == 0 {
                subsets.remove(&key);
            }
        }
        if let Some(leader) = after.leader {
            *self.leaderships.entry(leader).or_default() += 1;
        }
        if let Some(leader) = before.leader {
            let count = self
                .leaderships
                .get_mut(&leader)
                .expect("every leader is counted");
            *count -= 1;
            if *count == 0 {
                self.leaderships.remove(&leader);
            }
        }
    }

    /// The topics with a partition in that subset, by name.
    pub(super) fn with(&self, subset: Subset) -> impl Iterator<Item = &Arc<Topic>> {
        let entries = self.subsets.seek(move |(other, _)| *other < subset);
        let entries = entries.take_while(move |((other, _), _)| *other == subset);
        entries.filter_map(|((_, name), _)| self.by_id.get(self.by_name.get(name)?))
    }

    pub(super) fn leaderships(&self) -> &SortedMap<NodeId, u32> {
        &self.leaderships
    }

    /// Accounts for a partition whose replicas have changed.
    pub(super) fn reassigned(&mut self, before: &[NodeId], after: &[NodeId]) {
        for (position, node) in after.iter().enumerate() {
            let load = self.loads.entry(*node).or_default();
            load.replicas += 1;
            load.preferred_leaders += u32::from(position == 0);
        }
        for (position, node) in before.iter().enumerate() {
            let load = self.loads.get_mut(node).expect("every replica is counted");
            load.replicas -= 1;
            load.preferred_leaders -= u32::from(position == 0);
            if load.replicas == 0 {
                self.loads.remove(node);
            }
        }
        let shared = Arc::make_mut(&mut self.shared);
        for pair in pairs(after) {
            *shared.entry(pair).or_default() += 1;
        }
        for pair in pairs(before) {
            let count = shared.get_mut(&pair).expect("every follower is counted");
            *count -= 1;
            if *count == 0 {
                shared.remove(&pair);
            }
        }
    }

    pub(super) fn shared(&self, leader: NodeId, follower: NodeId) -> u32 {
        self.shared.get(&(leader, follower)).copied().unwrap_or(0)
    }

    pub(super) fn load(&self, node: NodeId) -> BrokerLoad {
        self.loads.get(&node).copied().unwrap_or_default()
    }

    /// A topic with that collision key.
    pub(super) fn colliding(&self, key: &str) -> Option<&str> {
        let ((found, name), ()) = self.collisions.after(&(key.into(), "".into())).next()?;
        (**found == *key).then_some(&**name)
    }
}

#[cfg(test)]
mod tests {
    use super::super::image::{Image, NO_LEADER};
    use crate::sorted::SortedMap;
    use crate::types::{NodeId, PartitionId, Uuid};
    use crate::wire::{
        ClearElrRecord, MetadataRecord, PartitionChangeRecord, PartitionRecord, RemoveTopicRecord,
        TopicRecord,
    };

    fn random_record(mut next: impl FnMut(u64) -> i32) -> MetadataRecord<'static> {
        let (topic, partition_id) = (next(6), next(3));
        let topic_id = Uuid([topic as u8 + 1; 16]);
        let replicas = vec![next(2), 2 + next(3)];
        let leader = [replicas[0], replicas[0], replicas[1], NO_LEADER.0][next(4) as usize];
        let elr = Some(Vec::from_iter((next(5) == 0).then_some(replicas[1])));
        match next(20) {
            0 => RemoveTopicRecord { topic_id }.into(),
            1 => ClearElrRecord::default().into(),
            2..5 => TopicRecord {
                name: format!("t{}", 9 - topic).into(),
                topic_id,
            }
            .into(),
            5..10 => PartitionRecord {
                topic_id,
                partition_id,
                isr: vec![replicas[0]],
                replicas,
                leader,
                leader_epoch: 0,
                eligible_leader_replicas: elr,
                ..Default::default()
            }
            .into(),
            _ => PartitionChangeRecord {
                topic_id,
                partition_id,
                isr: Some(vec![replicas[0]]),
                replicas: Some(replicas),
                leader,
                eligible_leader_replicas: elr,
                ..Default::default()
            }
            .into(),
        }
    }

    #[test]
    fn indexes_agree_with_a_walk_over_all_partitions() {
        let (mut image, mut state, mut replayed) = (Image::new(), 1_u64, 0);
        for step in 0..3000 {
            let record = random_record(|bound| {
                state = state.wrapping_mul(6364136223846793005).wrapping_add(1);
                ((state >> 33) % bound) as i32
            });
            // Those for a missing topic or partition are refused.
            replayed += usize::from(image.replay(&record).is_ok());
            let leaderless = [PartitionId::new(Uuid([1; 16]), 0)].into();
            let image = image.clone().without_leaders(NodeId(step % 3), &leaderless);

            let unsettled = image.topics().filter(|topic| {
                (topic.partitions.values())
                    .any(|it| it.leader != it.replicas[0] || !it.elr.is_empty())
            });
            assert!(unsettled.eq(image.unsettled_topics()), "step {step}");
            for node in (0..5).map(NodeId) {
                let ours = (image.partitions()).filter(|(topic, ..)| {
                    topic
                        .partitions
                        .values()
                        .any(|it| it.replicas.contains(&node))
                });
                assert!(ours.eq(image.partitions_of_broker(node)), "step {step}");
            }
            let mut leaderships = SortedMap::new();
            for (.., partition) in image.partitions() {
                *leaderships.entry(partition.leader).or_default() += 1;
            }
            assert_eq!(*image.leaderships(), leaderships, "step {step}");
        }
        assert!(replayed > 1000, "{replayed}");
    }
}
