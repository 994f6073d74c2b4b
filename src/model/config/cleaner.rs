//! What compaction may take, as its `log.cleaner.*` properties say. When and what it compacts stands with
//! each topic's settings.

use super::BrokerConfig;

/// See the module.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct CleanerConfig {
    /// `log.cleaner.enable`.
    pub is_enabled: bool,
    /// `log.cleaner.dedupe.buffer.size`: memory for keys, of all shards together.
    pub dedupe_bytes: u64,
    /// `log.cleaner.io.buffer.load.factor`: how full that may become.
    pub load_factor: f64,
    /// `log.cleaner.io.buffer.size`: memory for records, of all shards together.
    pub io_buffer_bytes: u32,
    /// `log.cleaner.io.max.bytes.per.second`: read and written by all shards together.
    pub io_bytes_per_second: f64,
    /// `log.cleaner.backoff.ms`.
    pub backoff_ms: u64,
}

#[doc(hidden)]
impl BrokerConfig {
    /// `log.cleaner.threads`.
    pub fn cleaner_threads(&self) -> u64 {
        self.number("log.cleaner.threads")
    }
}

impl CleanerConfig {
    /// Whether so many bytes for keys are what Kafka demands: more than 1 MiB for each thread.
    pub(super) fn is_enough_for_keys(dedupe_bytes: i64, threads: i64) -> bool {
        dedupe_bytes / threads.max(1) > 1 << 20
    }

    /// From the properties' values, which are in normal form and within their bounds.
    pub(super) fn new<'a>(value: impl Fn(&str) -> Option<&'a str>) -> CleanerConfig {
        let text = |name| value(name).expect("it has a default");
        let number = |name| text(name).parse::<i64>().expect("normalised");
        let share = |name| text(name).parse::<f64>().expect("normalised");
        CleanerConfig {
            is_enabled: text("log.cleaner.enable") == "true",
            // Kafka gives these two no lower bound.
            dedupe_bytes: number("log.cleaner.dedupe.buffer.size").max(0) as u64,
            load_factor: share("log.cleaner.io.buffer.load.factor"),
            io_buffer_bytes: number("log.cleaner.io.buffer.size") as u32,
            io_bytes_per_second: share("log.cleaner.io.max.bytes.per.second"),
            backoff_ms: number("log.cleaner.backoff.ms") as u64,
        }
    }
}
