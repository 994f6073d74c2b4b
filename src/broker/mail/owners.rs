//! The table of the shards that own this broker's replicas. Shards install it with each image, so that a request sees a
//! partition and its owner together.

use crate::metadata::SharedMap;
use crate::types::{PartitionId, PartitionIndex, ShardId, TopicId};
use std::sync::Arc;

/// By topic and partition index; `None` for partitions that this process has never had a replica of.
#[derive(Clone, Debug, Default)]
pub(crate) struct Owners(Arc<SharedMap<TopicId, Arc<[Option<ShardId>]>>>);

impl Owners {
    #[inline]
    pub(crate) fn of_topic(&self, topic: TopicId) -> &[Option<ShardId>] {
        self.0.get(&topic).map_or(&[], |owners| &owners[..])
    }

    pub(crate) fn insert(&mut self, topic: TopicId, owners: Vec<Option<ShardId>>) {
        Arc::make_mut(&mut self.0).insert(topic, owners.into());
    }

    pub(crate) fn get(&self, id: PartitionId) -> Option<ShardId> {
        *self.of_topic(id.topic).get(id.index.0 as usize)?
    }

    /// Gives replicas another owner.
    pub(crate) fn set(&mut self, ids: &[PartitionId], owner: ShardId) {
        for ids in ids.chunk_by(|a, b| a.topic == b.topic) {
            let mut owners = self.of_topic(ids[0].topic).to_vec();
            for id in ids {
                owners[id.index.0 as usize] = Some(owner);
            }
            self.insert(ids[0].topic, owners);
        }
    }

    pub(crate) fn remove(&mut self, topic: TopicId) {
        Arc::make_mut(&mut self.0).remove(&topic);
    }
}

/// The owners of one topic's partitions, for requests that name several.
#[derive(Clone, Copy)]
pub(crate) struct TopicOwners<'a> {
    topic: TopicId,
    assigned: &'a [Option<ShardId>],
    shards: u16,
}

impl<'a> TopicOwners<'a> {
    #[inline]
    pub(crate) fn new(owners: &'a Owners, topic: TopicId, shards: u16) -> TopicOwners<'a> {
        let assigned = if shards == 1 {
            &[]
        } else {
            owners.of_topic(topic)
        };
        TopicOwners {
            topic,
            assigned,
            shards,
        }
    }

    #[inline]
    pub(crate) fn get(self, index: PartitionIndex) -> ShardId {
        match self.assigned.get(index.0 as usize) {
            Some(Some(shard)) => *shard,
            _ if self.shards == 1 => ShardId(0),
            _ => owner_of(
                PartitionId {
                    topic: self.topic,
                    index,
                },
                self.shards,
            ),
        }
    }
}

/// The shard that answers for a partition without a replica on this broker: `(hash(topic id) + partition) % shards`.
/// [`Shard::owner`](crate::shard::Shard::owner) knows the owners of the replicas.
pub fn owner_of(partition: PartitionId, shards: u16) -> ShardId {
    let id = partition.topic.0;
    let hash = u32::from_be_bytes([id[12], id[13], id[14], id[15]]);
    let sum = u64::from(hash) + partition.index.0.unsigned_abs() as u64;
    ShardId((sum % u64::from(shards)) as u16)
}
