//! How much of their quotas clients use.

use std::fmt::Debug;

/// What a client quota limits.
#[derive(Clone, Copy, Debug)]
pub(crate) enum QuotaKind {
    Produce,
    Fetch,
    Request,
}

/// What the clients that share a quota have used within its window.
#[derive(Debug)]
pub(crate) struct QuotaUsage {
    pub(crate) user: String,
    pub(crate) client_id: String,
    /// Bytes per second, or percent of one thread's time.
    pub(crate) rate: f64,
    /// The mean over the throttled requests.
    pub(crate) throttle_ms: f64,
}

/// The broker's ledger of client quotas. A scrape reads it on its own thread, because its size follows the clients.
pub(crate) trait QuotaSource: Debug + Send + Sync {
    /// A bounded number of owners: those that are throttled most, and then those that use most.
    fn usage(&self, kind: QuotaKind, now_ms: u64) -> Vec<QuotaUsage>;
}
