//! The setting of the journal for group commit.

use super::BrokerConfig;

/// A smaller setting is rounded up to this: two blocks in each half.
const JOURNAL_BYTES_MIN: u64 = 16 * 1024;

impl BrokerConfig {
    /// The maximum size of a shard's journal in each log directory; `None` if every flush syncs its segment.
    pub(crate) fn journal_bytes(&self) -> Option<u64> {
        let bytes: u64 = self.number("millstream.journal.bytes");
        (bytes > 0).then_some(bytes.max(JOURNAL_BYTES_MIN))
    }
}
