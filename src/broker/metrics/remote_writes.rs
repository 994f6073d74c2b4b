//! Uploads to the remote tier and deletions from it.

use crate::sorted::SortedMap;
use std::sync::Arc;

/// One shard's.
#[derive(Clone, Default, Debug)]
pub(crate) struct RemoteWriteReport {
    pub(crate) counters: RemoteWriteCounters,
    /// Partitions whose last upload or deletion has failed.
    pub(crate) failing_partitions: u64,
    /// The failure of one of them.
    pub(crate) last_error: Option<String>,
    /// The partitions that the shard leads.
    pub(crate) topics: SortedMap<Arc<str>, RemoteTopicReport>,
}

/// Since the start. A request is the upload or deletion of one segment.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct RemoteWriteCounters {
    pub(crate) copy_requests: u64,
    pub(crate) copy_bytes: u64,
    pub(crate) copy_errors: u64,
    pub(crate) delete_requests: u64,
    pub(crate) delete_errors: u64,
}

#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct RemoteTopicReport {
    /// Remote segments whose copy has finished.
    pub(crate) segments: u64,
    pub(crate) bytes: u64,
    /// Closed local segments that are not copied.
    pub(crate) copy_lag_segments: u64,
    pub(crate) copy_lag_bytes: u64,
    /// Remote segments that are to be deleted.
    pub(crate) delete_lag_segments: u64,
    pub(crate) delete_lag_bytes: u64,
    /// Those of them, or parts of others, that only the log start offset condemns.
    pub(crate) condemned_segments: u64,
}
