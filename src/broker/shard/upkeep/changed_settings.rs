//! Which changes of a topic's settings delete more records, and how long each of them waits.
//!
//! Every delay is the longest that Kafka takes with the same configuration.

use crate::config::{BrokerConfig, TopicConfig};
use crate::shard::data::{Partition, RetentionLimits};
use crate::types::Now;

/// Keeps the limits that a partition had `before` for one interval of checks, if its current ones are shorter.
pub(crate) fn delay_retention(
    partition: &mut Partition,
    before: RetentionLimits,
    broker: &BrokerConfig,
    now: Now,
) -> bool {
    if !partition.retention_limits().is_shorter_than(before) {
        return false;
    }
    let delay_ms = match partition.is_tiered() {
        true => (broker.retention_check_ms).max(broker.tiering().task_interval_ms),
        false => broker.retention_check_ms,
    };
    let delays = &mut partition.cleanup_delays;
    delays.hold_retention(before, after(now, delay_ms));
    announce(partition, "the shorter retention", delay_ms);
    true
}

/// Postpones a partition's next pass of compaction, if that would remove more than under the settings `before`.
pub(crate) fn delay_compaction(
    partition: &mut Partition,
    before: &TopicConfig,
    broker: &BrokerConfig,
    now: Now,
) {
    let (config, backoff_ms) = (&partition.config, broker.cleaner.backoff_ms);
    if !config.is_compacted() {
        return;
    }
    let delay_ms = if !before.is_compacted() {
        let delays = &mut partition.cleanup_delays;
        delays.note_compaction_enabled(now.monotonic_us);
        // Kafka keeps the segments that a pass has replaced for this long. Here they go with the pass.
        backoff_ms.saturating_add(config.file_delete_delay_ms.unsigned_abs())
    } else if config.delete_retention_ms < before.delete_retention_ms
        || config.compaction_lag_ms_min < before.compaction_lag_ms_min
        || config.compaction_lag_ms_max < before.compaction_lag_ms_max
        || config.cleanable_dirty_ratio_min < before.cleanable_dirty_ratio_min
    {
        backoff_ms
    } else {
        return;
    };
    let delays = &mut partition.cleanup_delays;
    delays.hold_compaction(after(now, delay_ms));
    announce(partition, "compaction with the new settings", delay_ms);
}

fn after(now: Now, delay_ms: u64) -> u64 {
    (now.monotonic_us).saturating_add(delay_ms.saturating_mul(1000))
}

/// One line for a topic, from the replicas of its first partition.
fn announce(partition: &Partition, what: &str, delay_ms: u64) {
    if partition.id.index.0 == 0 {
        info!(
            "{what} of topic {} starts in {delay_ms} ms, unless the change is undone",
            partition.topic
        );
    }
}
