//! The settings of the share coordinator and its log.

use super::BrokerConfig;

/// See the module.
#[derive(Clone, Copy, Debug)]
pub struct ShareStateSettings {
    pub updates_per_snapshot: u32,
    pub cold_snapshot_interval_ms: u64,
    pub prune_interval_ms: u64,
    pub write_timeout_ms: u64,
    pub codec: u8,
    pub log_partitions: i32,
    pub log_replication_factor: i16,
    pub log_min_isr: i32,
    pub log_segment_bytes: i32,
}

#[doc(hidden)]
impl BrokerConfig {
    pub fn share_state(&self) -> ShareStateSettings {
        ShareStateSettings {
            updates_per_snapshot: self
                .number("share.coordinator.snapshot.update.records.per.snapshot"),
            cold_snapshot_interval_ms: self
                .number("share.coordinator.cold.partition.snapshot.interval.ms"),
            prune_interval_ms: self.number("share.coordinator.state.topic.prune.interval.ms"),
            write_timeout_ms: self.number("share.coordinator.write.timeout.ms"),
            codec: self.number("share.coordinator.state.topic.compression.codec"),
            log_partitions: self.number("share.coordinator.state.topic.num.partitions"),
            log_replication_factor: self.number("share.coordinator.state.topic.replication.factor"),
            log_min_isr: self.number("share.coordinator.state.topic.min.isr"),
            log_segment_bytes: self.number("share.coordinator.state.topic.segment.bytes"),
        }
    }
}
