//! Settings that change while the broker runs: how a shard takes them over.

use crate::config::{BrokerConfig, TopicConfig};
use crate::metadata::{Image, Resource};
use crate::shard::Shard;
use crate::shard_env::topic_config;
use crate::sorted::SortedMap;
use crate::types::NodeId;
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

/// The settings that topics with the same overrides have. Resolving them takes some 20 microseconds.
#[derive(Default)]
pub(super) struct Resolved {
    /// What they were resolved under.
    broker: Option<Arc<BrokerConfig>>,
    /// The last one asked for at the end.
    newest: Vec<(Overrides, Arc<TopicConfig>)>,
    count: u64,
}

type Overrides = Option<Arc<SortedMap<String, String>>>;

impl Resolved {
    pub(super) fn get(
        &mut self,
        broker: &Arc<BrokerConfig>,
        image: &Image,
        topic: &str,
    ) -> Arc<TopicConfig> {
        if !(self.broker.as_ref()).is_some_and(|known| Arc::ptr_eq(known, broker)) {
            self.broker = Some(broker.clone());
            self.newest.clear();
        }
        let own = image.config(&Resource::topic(topic));
        let known = self.newest.iter().rposition(|(it, _)| it.as_ref() == own);
        let (own, config) = known.map(|at| self.newest.remove(at)).unwrap_or_else(|| {
            self.count += 1;
            (own.cloned(), Arc::new(topic_config(broker, image, topic)))
        });
        if self.newest.len() == COMMON_MAX {
            self.newest.remove(0);
        }
        self.newest.push((own, config.clone()));
        config
    }

    /// How many it has had to resolve.
    pub(super) fn count(&self) -> u64 {
        self.count
    }
}

impl Shard {
    /// A topic's settings in this image, in the copy that all who have the same share.
    pub(crate) fn topic_config(&mut self, image: &Image, topic: &str) -> Arc<TopicConfig> {
        let broker = &self.partitions.env().config;
        let config = self.lifecycle.resolved.get(broker, image, topic);
        self.lifecycle.topic_configs.share(config)
    }

    /// The broker's configuration under this image, if that has changed it.
    pub(super) fn take_settings(&mut self, image: &Image) -> Option<Arc<BrokerConfig>> {
        let config = effective(&self.partitions.env().config, image);
        if Arc::ptr_eq(&config, &self.partitions.env().config) {
            return None;
        }
        if config.cleaner != self.partitions.env().config.cleaner {
            self.upkeep.cleaner.hurry_compaction();
        }
        config.wake_security_reloader();
        Some(config)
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
