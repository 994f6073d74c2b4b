//! The table of the shards that own this broker's replicas. It is no part of the cluster's metadata, but is attached to
//! the image that shards install, so that a request sees a partition and its owner together.

use super::image::Image;
use super::shared_map::SharedMap;
use crate::types::{ShardId, TopicId};
use std::sync::Arc;

/// By topic and partition index; `None` for partitions that this process has never had a replica of.
#[derive(Clone, Debug, Default)]
pub(crate) struct Owners(Arc<SharedMap<TopicId, Arc<[Option<ShardId>]>>>);

/// Images are equal by their metadata.
impl PartialEq for Owners {
    fn eq(&self, _: &Owners) -> bool {
        true
    }
}

impl Owners {
    #[inline]
    pub(crate) fn of_topic(&self, topic: TopicId) -> &[Option<ShardId>] {
        self.0.get(&topic).map_or(&[], |owners| &owners[..])
    }

    pub(crate) fn insert(&mut self, topic: TopicId, owners: Vec<Option<ShardId>>) {
        Arc::make_mut(&mut self.0).insert(topic, owners.into());
    }

    pub(crate) fn remove(&mut self, topic: TopicId) {
        Arc::make_mut(&mut self.0).remove(&topic);
    }
}

impl Image {
    #[inline]
    pub(crate) fn owners(&self) -> &Owners {
        &self.owners
    }

    pub(crate) fn set_owners(&mut self, owners: Owners) {
        self.owners = owners;
    }
}
