//! The settings of paced writeback and of backlog reads. `None` stands for no fixed limit.

use super::BrokerConfig;
use easy_ext::ext;

impl BrokerConfig {
    fn optional_limit(&self, name: &str) -> Option<u64> {
        self.number::<i64>(name).try_into().ok()
    }
}

#[ext(BrokerConfigExt)]
pub impl BrokerConfig {
    fn writeback_bytes(&self) -> u64 {
        self.number("millstream.writeback.bytes")
    }

    fn tail_cache_bytes(&self) -> Option<u64> {
        self.optional_limit("millstream.tail.cache.bytes")
    }

    fn backlog_cache_bytes(&self) -> Option<u64> {
        self.optional_limit("millstream.backlog.cache.bytes")
    }

    fn backlog_threads(&self) -> usize {
        self.number("millstream.backlog.threads")
    }

    fn backlog_bytes_per_second(&self) -> Option<u64> {
        self.optional_limit("millstream.backlog.bytes.per.second")
    }
}
