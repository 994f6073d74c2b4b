//! Metrics of uploads to the remote tier and deletions from it.

use super::exposition::Text;
use super::{Scrape, Table};
use crate::metrics::table::metric_table;
use crate::metrics::{RemoteTopicReport, RemoteWriteReport};
use crate::sorted::SortedMap;

pub(super) const METRICS: Table = metric_table! { scrape: Scrape => Text;
    /// Uploads of segments
    TieredStorage {
        Counter millstream_remote_copy_requests_total
            "Uploads of segments that have begun." => total(scrape, |it| it.counters.copy_requests)?;
        Counter millstream_remote_copy_bytes_total
            "Bytes of segments copied to the remote tier." => total(scrape, |it| it.counters.copy_bytes)?;
        Counter millstream_remote_copy_errors_total
            "Uploads of segments that have failed." => total(scrape, |it| it.counters.copy_errors)?;
    }
    /// Deletions of remote segments
    TieredStorage {
        Counter millstream_remote_delete_requests_total
            "Attempts to delete a remote segment." => total(scrape, |it| it.counters.delete_requests)?;
        Counter millstream_remote_delete_errors_total
            "Deletions of remote segments that have failed." => total(scrape, |it| it.counters.delete_errors)?;
    }
    TieredStorage {
        Gauge millstream_remote_failing_partitions
            "Partitions whose last upload or deletion of a remote segment has failed."
            => total(scrape, |it| it.failing_partitions)?;
    }
    /// The remote segments of the partitions that this broker leads
    TieredStorage {
        Gauge millstream_remote_log_segments {topic}
            "Remote segments of the partitions that this broker leads." => per_topic(scrape, |it| it.segments)?;
        Gauge millstream_remote_log_size_bytes {topic}
            "Bytes of these remote segments." => per_topic(scrape, |it| it.bytes)?;
    }
    /// Closed segments that are not copied yet
    TieredStorage {
        Gauge millstream_remote_copy_lag_segments {topic}
            "Closed segments that are not copied yet." => per_topic(scrape, |it| it.copy_lag_segments)?;
        Gauge millstream_remote_copy_lag_bytes {topic}
            "Bytes of closed segments that are not copied yet." => per_topic(scrape, |it| it.copy_lag_bytes)?;
    }
    /// Remote segments that are to be deleted
    TieredStorage {
        Gauge millstream_remote_delete_lag_segments {topic}
            "Remote segments that are to be deleted." => per_topic(scrape, |it| it.delete_lag_segments)?;
        Gauge millstream_remote_delete_lag_bytes {topic}
            "Bytes of remote segments that are to be deleted." => per_topic(scrape, |it| it.delete_lag_bytes)?;
    }
    TieredStorage {
        Gauge millstream_remote_condemned_segments {topic}
            "Remote segments that await a reclaim." => per_topic(scrape, |it| it.condemned_segments)?;
    }
};

fn total(scrape: &Scrape, value: fn(&RemoteWriteReport) -> u64) -> Option<u64> {
    let reports = scrape.shard_reports()?;
    Some(reports.map(|it| value(&it.remote_writes)).sum())
}

fn per_topic(
    scrape: &Scrape,
    value: fn(&RemoteTopicReport) -> u64,
) -> Option<SortedMap<&str, u64>> {
    let mut sums: SortedMap<&str, u64> = SortedMap::new();
    let reports = scrape.shard_reports()?;
    for (topic, report) in reports.flat_map(|it| &it.remote_writes.topics) {
        *sums.entry(topic).or_default() += value(report);
    }
    Some(sums)
}
