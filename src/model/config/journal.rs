//! The settings by which small batches share work: group commit, staging, pushing and connections between brokers.

use super::BrokerConfig;

/// A smaller setting is rounded up to this: two blocks in each half.
const JOURNAL_BYTES_MIN: u64 = 16 * 1024;
/// A smaller setting is rounded up to this: room for a few appends of the largest size that is staged.
const STAGING_BYTES_MIN: u64 = 32 * 1024;
/// So few fetchers of a broker keep their connections, whatever their traffic.
const UNSHARED_FETCHERS_MAX: usize = 16;

#[doc(hidden)]
impl BrokerConfig {
    /// The maximum size of a shard's staging journal in each log directory; `None` if nothing is staged.
    pub fn staging_bytes(&self) -> Option<u64> {
        const NAME: &str = "millstream.staging.bytes";
        let mut bytes: u64 = self.number(NAME);
        if !self.is_set(NAME) {
            // All journals together get half a budget.
            let shares = 2 * usize::from(self.shards) * self.log_dirs.len().max(1);
            bytes = (self.fitted_budget(bytes as usize * shares) / shares) as u64;
        }
        (bytes > 0).then_some(bytes.max(STAGING_BYTES_MIN))
    }

    pub fn staging_min_writes_per_second(&self) -> u64 {
        self.number("millstream.staging.min.writes.per.second")
    }

    pub fn is_push_enabled(&self) -> bool {
        self.value("millstream.replica.push.enable") == Some("true")
    }

    /// `num.replica.fetchers`, which may change at any time.
    pub fn replica_fetchers(&self) -> usize {
        self.number("num.replica.fetchers")
    }

    /// How long a shard's traffic from a leader has to be light before it shares a connection, in microseconds, if the
    /// broker would otherwise have that many fetchers.
    pub fn connection_sharing_us(&self, fetchers: usize) -> Option<u64> {
        const NAME: &str = "millstream.replica.connection.sharing.ms";
        let ms = u64::try_from(self.number::<i64>(NAME)).ok()?;
        (fetchers > UNSHARED_FETCHERS_MAX || self.is_set(NAME)).then_some(ms.saturating_mul(1000))
    }

    /// The maximum size of a log directory's journal for each active shard; `None` if every flush syncs its segment.
    pub fn journal_bytes(&self) -> Option<u64> {
        let bytes: u64 = self.number("millstream.journal.bytes");
        (bytes > 0).then_some(bytes.max(JOURNAL_BYTES_MIN))
    }
}
