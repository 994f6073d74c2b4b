//! The settings of a topic, and of its logs.

use crate::config::{BrokerConfig, RequiredIds, TopicConfig};
use crate::limits;
use crate::log::LogConfig;
use crate::metadata::{Image, Resource};
use crate::sorted::SortedMap;
use crate::types::PartitionId;

/// A topic's settings: the broker's defaults with the topic's own on top.
pub fn topic_config(broker: &BrokerConfig, image: &Image, topic: &str) -> TopicConfig {
    let none = SortedMap::new();
    let own = image.config(&Resource::topic(topic));
    TopicConfig::in_force(broker, own.map_or(&none, |set| &**set))
}

/// The parts of a topic's records that must have a registered schema id.
pub(crate) fn required_ids(broker: &BrokerConfig, image: &Image, topic: &str) -> RequiredIds {
    let own = image.config(&Resource::topic(topic));
    own.map_or_else(RequiredIds::default, |own| RequiredIds::of(broker, own))
}

/// The settings of a partition's log, by those of its topic.
pub fn log_config(broker: &BrokerConfig, topic: &TopicConfig, id: PartitionId) -> LogConfig {
    let segment_ms = match topic.cleanup_policy.compact {
        true => topic.segment_ms.min(topic.compaction_lag_ms_max),
        false => topic.segment_ms,
    };
    let jitter_seed = match topic.segment_jitter_ms {
        // Without jitter the seed is unused. 0 keeps the settings equal, so that logs share one copy.
        0 => 0,
        _ => u64::from(id.index.0.unsigned_abs()) ^ u64::from(id.topic.0[15]) << 32,
    };
    LogConfig {
        segment_bytes: broker.file_bytes_max().min(topic.segment_bytes.into()),
        segment_ms,
        segment_jitter_ms: topic.segment_jitter_ms,
        jitter_seed,
        index_interval_bytes: topic.index_interval_bytes.into(),
        index_bytes_max: topic.segment_index_bytes as usize,
        compact: topic.cleanup_policy.compact,
        producer_expiration_ms: broker.producer_id_expiration_ms,
        flush_messages: topic.flush_messages,
        recent_batches: limits::RECENT_BATCHES,
        index_cache_bytes: limits::INDEX_CACHE_BYTES,
    }
}
