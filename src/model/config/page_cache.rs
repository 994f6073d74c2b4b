//! The settings of paced writeback and of backlog reads. `None` stands for no fixed limit.

use super::BrokerConfig;

impl BrokerConfig {
    fn optional_limit(&self, name: &str) -> Option<u64> {
        self.number::<i64>(name).try_into().ok()
    }
}

#[doc(hidden)]
impl BrokerConfig {
    pub fn writeback_bytes(&self) -> u64 {
        self.number("millstream.writeback.bytes")
    }

    pub fn tail_cache_bytes(&self) -> Option<u64> {
        self.optional_limit("millstream.tail.cache.bytes")
    }

    pub fn backlog_cache_bytes(&self) -> Option<u64> {
        self.optional_limit("millstream.backlog.cache.bytes")
    }

    pub fn backlog_threads(&self) -> usize {
        self.number("millstream.backlog.threads")
    }

    pub fn backlog_bytes_per_second(&self) -> Option<u64> {
        self.optional_limit("millstream.backlog.bytes.per.second")
    }
}
