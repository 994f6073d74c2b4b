//! Metrics of logs, their retention, and the disks that hold them.

use super::exposition::Text;
use super::{Scrape, Table, seconds};
use crate::metrics::table::metric_table;
use crate::metrics::{QuarantineReport, Unsynced};
use crate::monitoring::retention;
use crate::sorted::SortedMap;
use millstream_client::internal::Health;

pub(super) const METRICS: Table = metric_table! { scrape: Scrape => Text;
    /// A log's bytes, segments and offsets, and its size in percent of `retention.bytes`
    Disk {
        Gauge kafka_log_log_size {topic, partition}
            "Bytes of its segments." => scrape.per_log(|it| it.bytes);
        Gauge kafka_log_log_numlogsegments {topic, partition}
            "Its segments." => scrape.per_log(|it| it.segments);
        Gauge kafka_log_log_logstartoffset {topic, partition}
            "Its first offset." => scrape.per_log(|it| it.log_start.0);
        Gauge kafka_log_log_logendoffset {topic, partition}
            "The offset behind its last record." => scrape.per_log(|it| it.log_end.0);
        Gauge kafka_log_log_retentionsizeinpercent {topic, partition}
            "Size in percent of retention.bytes; 0 without that bound." => scrape.per_log(|it| it.retention_percent);
    }
    /// The forecasts that [`topics retention`](../operations.md#retention) shows. The first metric says when the oldest
    /// segment will be deleted. The second says whether something is holding up that deletion. The third says how large
    /// the topic will grow on this broker
    Disk {
        Gauge millstream_retention_next_timestamp_seconds {topic, partition}
            "When the oldest segment goes, seconds since 1970, if records come as they have."
            => scrape.per_log(|it| it.outlook.next.map(|next| seconds(next.0)));
        Gauge millstream_retention_kept {topic, partition, by}
            "What keeps the oldest segment, other than its age and size."
            => scrape.logs().filter_map(|it| Some((&it.topic, it.partition, it.outlook.kept_by.as_ref()?.name(), 1)));
        Gauge millstream_retention_expected_bytes {topic}
            "The largest size that a topic comes to on this broker; none where it grows without end."
            => retention::sizes(&scrape.said);
    }
    /// A disk's free space, and when the disk will be full at the current rate. That time is absent if retention frees
    /// space fast enough
    Disk {
        Gauge millstream_log_dir_free_bytes {log_dir}
            "Room on a log directory's disk."
            => scrape.log_dirs.iter().map(|it| (&it.dir.path, it.dir.room.map(|(_, free)| free)));
        Gauge millstream_log_dir_full_timestamp_seconds {log_dir}
            "When that disk is full, if records come as they have; none where retention keeps up."
            => scrape.log_dirs.iter().map(|it| (&it.dir.path, it.full.map(|full| seconds(full.0))));
    }
    Disk {
        Counter millstream_segments_deleted_total
            "Old segments that were deleted." => scrape.sum(|it| it.segments_deleted);
        Gauge millstream_clock_ahead_seconds
            "How far the machine's clock is ahead of the time that retention uses." => health(scrape)?.clock_ahead_ms / 1000;
    }
    /// Acknowledged records that a power failure would lose, and the age of the oldest
    Disk {
        Gauge millstream_unsynced_records {topic}
            "Acknowledged records that no fdatasync has covered: a power cut would take them."
            => unsynced(scrape, |it| it.records);
        Gauge millstream_unsynced_bytes {topic}
            "Their bytes." => unsynced(scrape, |it| it.bytes);
        Gauge millstream_unsynced_seconds {topic}
            "For how long the oldest of them has been so." => unsynced(scrape, |it| it.ms as f64 / 1e3);
    }
    /// The number of partitions whose compaction has failed or skipped a batch. The second metric is 1 for each of those
    /// partitions
    Disk {
        Gauge millstream_uncleanable_partitions
            "Partitions whose compaction has failed or has had to skip a batch." => uncleanable(scrape)?.count();
        Gauge millstream_partition_uncleanable {topic, partition}
            "1 for each uncleanable partition." => uncleanable(scrape)?;
    }
    /// The number of entries in the [quarantine](../operations.md#quarantine), their size, and the size of those that
    /// never expire. The last metric counts the entries that the broker has deleted. Its label says which limit they
    /// had reached: `age`, `size` or `disk`
    Disk {
        Gauge millstream_quarantine_entries
            "Logs and truncated parts of logs in quarantine." => quarantine(scrape)?.entries;
        Gauge millstream_quarantine_bytes
            "Bytes of records in quarantine." => quarantine(scrape)?.bytes;
        Gauge millstream_quarantine_permanent_bytes
            "Bytes of records in -stray directories that never expire." => quarantine(scrape)?.permanent_bytes;
        Counter millstream_quarantine_evictions_total {limit}
            "Quarantine entries that a limit deleted."
            => quarantine(scrape).map(|it| {
                [("age", it.evicted_by_age), ("size", it.evicted_by_size), ("disk", it.evicted_by_disk)]
            })?;
    }
    /// Replicas on a [stalled or full disk](../recovery.md#a-disk-is-stalled-or-full)
    Disk {
        Gauge millstream_sick_replicas {state}
            "Replicas whose disk is stalled or full."
            => health(scrape).map(|health| {
                ["stalled", "full"].map(|state| (state, health.sick.iter().filter(|it| it.state == state).count()))
            })?;
    }
    /// Ranges of [corrupt records](../recovery.md#records-are-corrupt) that are not repaired
    Disk {
        Gauge millstream_corrupt_ranges
            "Ranges of corrupt records that are not repaired." => health(scrape)?.corrupt.len();
    }
    /// The number of logs that have no complete scrub yet. The timestamp shows when the least recently scrubbed log
    /// finished its last scrub, and is 0 until a scrub has finished
    Disk {
        Gauge millstream_unscrubbed_logs
            "Logs with closed segments of which no complete scrub is known." => health(scrape)?.unscrubbed_logs;
        Gauge millstream_oldest_scrub_timestamp_seconds
            "The oldest end of any log's last complete scrub; 0 before the first."
            => health(scrape)?.oldest_scrub_at_ms.unwrap_or(0) / 1000;
    }
    /// Disk space allocated for [spare segments](page-cache.md#spare-segments), which hold no records yet
    Disk {
        Gauge millstream_spare_segment_bytes
            "Bytes allocated for spare segments that hold no records yet."
            => scrape.shard_reports()?.map(|it| it.spare_bytes).sum::<u64>();
    }
};

fn unsynced<V>(scrape: &Scrape, value: fn(Unsynced) -> V) -> impl Iterator<Item = (&str, V)> {
    let mut topics: SortedMap<&str, Unsynced> = SortedMap::new();
    for log in scrape.logs() {
        *topics.entry(&log.topic).or_default() += log.unsynced;
    }
    let topics = topics.into_iter();
    topics.map(move |(topic, unsynced)| (topic, value(unsynced)))
}

fn uncleanable(scrape: &Scrape) -> Option<impl Iterator<Item = (&str, i32, bool)>> {
    let partitions = scrape.shard_reports()?.flat_map(|it| &it.uncleanable);
    Some(partitions.map(|(topic, index)| (&**topic, *index, true)))
}

fn quarantine(scrape: &Scrape) -> Option<QuarantineReport> {
    scrape.shard_reports()?.find_map(|report| report.quarantine)
}

fn health(scrape: &Scrape) -> Option<Health> {
    let mut health = Health::default();
    for report in scrape.shard_reports()? {
        health.add(&report.health);
    }
    Some(health)
}
