//! Settings that change while the broker runs: how a shard takes them over.

use crate::config::BrokerConfig;
use crate::metadata::{Image, Resource};
use crate::shard::Shard;
use crate::shard::upkeep::delay_retention;
use crate::sorted::SortedMap;
use crate::types::{NodeId, Now};
use std::sync::Arc;

/// The broker's configuration under the dynamic settings of this image.
pub fn effective(config: &Arc<BrokerConfig>, image: &Image) -> Arc<BrokerConfig> {
    let (cluster, own) = dynamic(image, config.node_id);
    match config.has_dynamic(cluster, own) {
        true => config.clone(),
        false => Arc::new(config.with_dynamic(cluster, own)),
    }
}

fn dynamic(
    image: &Image,
    node: NodeId,
) -> (&SortedMap<String, String>, &SortedMap<String, String>) {
    static NOTHING: SortedMap<String, String> = SortedMap::new();
    let own = image.config(&Resource::broker(node));
    (image.cluster_config(), own.map_or(&NOTHING, |set| &**set))
}

/// Values that most partitions have in common. They share one copy, which stays in the processor's caches
/// however many partitions there are.
pub(super) struct Common<T> {
    /// The newest different ones, the last one asked for at the end.
    newest: Vec<Arc<T>>,
}

/// Different values that are remembered: more than brokers have kinds of topics, and few enough to be
/// looked through.
const COMMON_MAX: usize = 16;

impl<T> Default for Common<T> {
    fn default() -> Common<T> {
        Common { newest: Vec::new() }
    }
}

impl<T: PartialEq> Common<T> {
    /// The copy of this value that the others have, or from now on this one.
    pub(super) fn share(&mut self, value: impl Into<Arc<T>>) -> Arc<T> {
        let value = value.into();
        let known = self.newest.iter().rposition(|it| *it == value);
        let shared = match known {
            Some(at) => self.newest.remove(at),
            None => value,
        };
        if self.newest.len() == COMMON_MAX {
            self.newest.remove(0);
        }
        self.newest.push(shared.clone());
        shared
    }
}

impl Shard {
    /// Puts the dynamic settings of a broker into force: for what it does itself, and as defaults of
    /// every topic's. Says whether they have changed.
    pub(super) fn take_settings(&mut self, now: Now, image: &Image) -> bool {
        let config = effective(&self.partitions.env().config, image);
        if Arc::ptr_eq(&config, &self.partitions.env().config) {
            return false;
        }
        if config.cleaner != self.partitions.env().config.cleaner {
            self.upkeep.cleaner.hurry_compaction();
        }
        config.wake_security_reloader();
        let has_other_clock =
            config.retention_clock != self.partitions.env().config.retention_clock;
        self.partitions.env_mut().config = config;
        let mut by_topic = SortedMap::new();
        for slot in self.partitions.all_slots() {
            let Some(partition) = self.partitions.get(slot) else {
                continue;
            };
            let config = by_topic
                .entry(partition.topic.clone())
                .or_insert_with_key(|topic| self.topic_config(image, topic));
            self.configure(now, slot, config);
            if has_other_clock {
                // A segment can be older by either clock.
                let (partition, env) = self.partitions.slot_with_env(slot);
                let ageless = partition.retention_limits().without_age();
                if delay_retention(partition, ageless, &env.config, now) {
                    self.upkeep.retention.look_again(slot);
                }
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_values_are_one_while_they_are_among_the_newest() {
        let mut common = Common::default();
        let first = common.share(0);
        assert!(Arc::ptr_eq(&first, &common.share(0)));
        for other in 1..COMMON_MAX {
            assert_eq!(*common.share(other), other);
            assert!(Arc::ptr_eq(&first, &common.share(0)));
        }
        for other in COMMON_MAX..2 * COMMON_MAX {
            common.share(other);
        }
        assert!(!Arc::ptr_eq(&first, &common.share(0)));
        assert_eq!(common.newest.len(), COMMON_MAX);
    }
}
