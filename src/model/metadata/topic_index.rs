//! The topics of an image, with the indexes that spare a change from walking all of them.

use super::image::Topic;
use super::shared_map::SharedMap;
use crate::sorted::SortedMap;
use crate::types::{NodeId, TopicId};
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
        }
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
