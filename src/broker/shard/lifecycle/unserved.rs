//! Replicas of tiered topics on a broker without a store. They are offline, and the broker serves all others.
//!
//! A log that is not open yet stays untouched, and opens if its topic stops being tiered. One that is open when its topic
//! becomes tiered goes offline until the next start, as after a failure of its storage.

use crate::controller::cannot_serve;
use crate::mail::Outbox;
use crate::shard::Shard;
use crate::shard::data::PartitionSlot;
use crate::sorted::SortedMap;
use crate::types::{PartitionId, TopicId};
use std::sync::Arc;

/// The replicas that are offline for lack of a store, with their topics' names.
#[derive(Default)]
pub(super) struct Unserved {
    replicas: SortedMap<PartitionId, Arc<str>>,
    /// A topic's replicas arrive together, and get one line in the log.
    last_logged: Option<TopicId>,
}

impl Unserved {
    fn add(&mut self, id: PartitionId, topic: &Arc<str>) {
        let is_new = self.replicas.insert(id, topic.clone()).is_none();
        if is_new && self.last_logged.replace(id.topic) != Some(id.topic) {
            error!(
                "topic {topic} has remote.storage.enable=true, but tiered storage is off on this broker: its replicas \
                 here are offline. Set remote.log.storage.system.enable=true and the store's rsm.config.* properties, \
                 and restart the broker"
            );
        }
    }

    /// Returns whether the replica was one of them.
    pub(super) fn remove(&mut self, id: PartitionId) -> bool {
        self.last_logged.take_if(|topic| *topic == id.topic);
        self.replicas.remove(&id).is_some()
    }
}

impl Shard {
    pub(super) fn cannot_serve(&self, topic: &str) -> bool {
        let env = self.partitions.env();
        cannot_serve(&env.config, &env.newest_image, topic)
    }

    /// Applies the newest image to a replica whose log is not open. Returns whether it must stay closed.
    pub(super) fn review_closed_replica(&mut self, id: PartitionId, topic: &Arc<str>) -> bool {
        let is_unserved = self.cannot_serve(topic);
        if is_unserved {
            self.lifecycle.unserved.add(id, topic);
        } else if self.lifecycle.unserved.remove(id) {
            self.lifecycle.missing.retry_now();
        }
        is_unserved
    }

    /// Applies the newest image to a replica whose log is open.
    pub(super) fn review_open_replica(&mut self, slot: PartitionSlot, out: &mut Outbox) {
        let (partition, env) = self.partitions.slot_with_env(slot);
        if partition.store.is_offline()
            || !cannot_serve(&env.config, &env.newest_image, &partition.topic)
        {
            return;
        }
        self.lifecycle.unserved.add(partition.id, &partition.topic);
        partition.store.take_offline();
        self.partition_failed(slot, "this broker has no tiered storage", false, out);
    }

    /// The topics of which this shard has such replicas.
    pub(crate) fn unserved_topics(&self) -> Vec<String> {
        let mut topics: Vec<&Arc<str>> = self.lifecycle.unserved.replicas.values().collect();
        topics.dedup();
        topics.into_iter().map(ToString::to_string).collect()
    }
}
