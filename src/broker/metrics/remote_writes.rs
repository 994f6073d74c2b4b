//! Uploads to the remote tier and deletions from it.

use crate::sorted::SortedMap;
use millstream_client::internal::ArchiveIssue;
use std::sync::Arc;

/// A shard reports the issues of no further partition once it has so many.
const ISSUES_MAX: usize = 1000;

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
    /// What needs an operator's attention.
    pub(crate) issues: Vec<ArchiveIssue>,
}

/// One tiered partition's.
pub(crate) struct RemotePartitionReport {
    pub(crate) topic: Arc<str>,
    /// Why its last upload or deletion has failed.
    pub(crate) error: Option<String>,
    /// `None` on a follower.
    pub(crate) led: Option<RemoteTopicReport>,
    pub(crate) issues: Vec<ArchiveIssue>,
}

impl RemoteWriteReport {
    pub(crate) fn add(&mut self, partition: RemotePartitionReport) {
        if let Some(error) = &partition.error {
            self.add_failure(error);
        }
        if let Some(led) = partition.led {
            let topic = self.topics.entry(partition.topic).or_default();
            topic.segments += led.segments;
            topic.bytes += led.bytes;
            topic.copy_lag_segments += led.copy_lag_segments;
            topic.copy_lag_bytes += led.copy_lag_bytes;
            topic.delete_lag_segments += led.delete_lag_segments;
            topic.delete_lag_bytes += led.delete_lag_bytes;
            topic.condemned_segments += led.condemned_segments;
        }
        if self.issues.len() < ISSUES_MAX {
            self.issues.extend(partition.issues);
        }
    }

    pub(crate) fn add_failure(&mut self, error: &str) {
        self.failing_partitions += 1;
        self.last_error.get_or_insert_with(|| error.to_owned());
    }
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
