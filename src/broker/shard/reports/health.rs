//! A shard's corrupt, repaired and sick replicas, for the metrics and the diagnostics.

use crate::log::{Corruption, Flaw};
use crate::metrics::LISTED_PER_SHARD_MAX;
use crate::shard::Shard;
use crate::shard::data::Partition;
use crate::shard::replication::Symptom;
use crate::store::Store;
use crate::types::Offset;
use millstream_client::internal::{Health, OffsetRange, RemoteHealth, SickReplica, UploadBacklog};
use std::ops::Range;

impl Shard {
    /// Completes what [`add_log_health`] has gathered.
    pub(super) fn complete_health(&self, of_logs: Health) -> Health {
        let mut health = Health {
            repairs: self.integrity.history.recent.iter().cloned().collect(),
            clock_ahead_ms: self.partitions.env().clock.ahead_ms(),
            clock_behind_ms: self.partitions.env().clock.last_behind_ms(),
            remote: self.remote_health(),
            ..of_logs
        };
        for (id, symptom) in self.replication.health.sick() {
            let state = match symptom {
                Symptom::Stalled => "stalled",
                Symptom::Full => "full",
                // Reported with its range.
                Symptom::Corrupt => continue,
            };
            health
                .sick
                .extend(self.partitions.by_id(id).map(|partition| SickReplica {
                    topic: partition.topic.to_string(),
                    partition: id.index.0,
                    state: state.to_owned(),
                }));
        }
        health
    }

    fn remote_health(&self) -> RemoteHealth {
        let writes = self.tiers.copier.report(&self.partitions);
        let backlogs = writes.topics.iter().map(|(topic, report)| UploadBacklog {
            topic: topic.to_string(),
            segments: report.copy_lag_segments,
            bytes: report.copy_lag_bytes,
            uploaded_bytes: Some(report.bytes),
        });
        RemoteHealth {
            failing_partitions: writes.failing_partitions,
            read_errors: self.readers.remote_counters().fetch_errors,
            damaged: self.readers.damaged_remote_segments(&self.partitions),
            backlogs: backlogs.collect(),
            archives: self.tiers.copier.archive_issues(&self.partitions),
            unserved_topics: self.unserved_topics(),
            last_error: writes.last_error,
        }
    }
}

pub(super) fn add_log_health(shard: &Shard, partition: &Partition, health: &mut Health) {
    let describe = |offsets: &Range<Offset>| OffsetRange {
        topic: partition.topic.to_string(),
        partition: partition.id.index.0,
        first: offsets.start.0,
        last: offsets.end.0 - 1,
    };
    let integrity = partition.store.integrity();
    let corrupt = integrity
        .corruptions()
        .filter(|it| !is_being_restored(&partition.store, it))
        .map(|it| describe(&it.offsets));
    let room = LISTED_PER_SHARD_MAX - health.corrupt.len();
    health.corrupt.extend(corrupt.take(room));
    let room = LISTED_PER_SHARD_MAX - health.lost.len();
    health
        .lost
        .extend(integrity.lost_ranges().map(describe).take(room));
    let log = partition.store.log();
    if log.local_log_start() < log.active_segment().base {
        let completed_ms = shard
            .integrity
            .scrubber
            .completed(partition.id)
            .map(|at| at.0);
        health.unscrubbed_logs += u64::from(completed_ms.is_none());
        health.oldest_scrub_at_ms = health
            .oldest_scrub_at_ms
            .into_iter()
            .chain(completed_ms)
            .min();
    }
}

/// Whether the range is a late start whose copy is making progress.
fn is_being_restored(store: &Store, range: &Corruption) -> bool {
    range.flaw == Flaw::Missing
        && store.agreed_start().is_restoring(&range.offsets)
        && !store.integrity().is_gap_overdue(range.segment)
}
