//! A shard's corrupt, repaired and sick replicas, for the metrics and the diagnostics.

use crate::log::{Corruption, Flaw};
use crate::metrics::{LISTED_PER_SHARD_MAX, RemoteWriteReport};
use crate::shard::Shard;
use crate::shard::data::Partition;
use crate::shard::replication::Symptom;
use crate::store::Store;
use crate::types::Offset;
use millstream_client::internal::{Health, OffsetRange, RemoteHealth, SickReplica, UploadBacklog};
use std::ops::Range;

impl Shard {
    /// Adds what belongs to no single log, except for [`add_remote_writes`].
    pub(super) fn complete_health(&self, of_logs: Health) -> Health {
        Health {
            repairs: self.integrity.history.recent.iter().cloned().collect(),
            clock_ahead_ms: self.partitions.env().clock.ahead_ms(),
            clock_behind_ms: self.partitions.env().clock.last_behind_ms(),
            remote: self.remote_health(),
            ..of_logs
        }
    }

    fn remote_health(&self) -> RemoteHealth {
        RemoteHealth {
            read_errors: self.readers.remote_counters().fetch_errors,
            damaged: self.readers.damaged_remote_segments(&self.partitions),
            unserved_topics: self.unserved_topics(),
            ..RemoteHealth::default()
        }
    }
}

pub(super) fn add_remote_writes(writes: &RemoteWriteReport, health: &mut Health) {
    let backlogs = writes.topics.iter().map(|(topic, report)| UploadBacklog {
        topic: topic.to_string(),
        segments: report.copy_lag_segments,
        bytes: report.copy_lag_bytes,
        uploaded_bytes: Some(report.bytes),
    });
    let remote = &mut health.remote;
    remote.backlogs = backlogs.collect();
    remote.failing_partitions = writes.failing_partitions;
    remote.archives = writes.issues.clone();
    remote.last_error = writes.last_error.clone();
}

/// One log's part of a shard's [`Health`].
#[derive(Default)]
pub(super) struct LogHealth {
    corrupt: Vec<OffsetRange>,
    lost: Vec<OffsetRange>,
    sick: Option<Box<SickReplica>>,
    has_closed_segments: bool,
    scrubbed_at_ms: Option<i64>,
}

impl LogHealth {
    pub(super) fn add_to(self, health: &mut Health) {
        for (all, ranges) in [
            (&mut health.corrupt, self.corrupt),
            (&mut health.lost, self.lost),
        ] {
            all.extend(ranges);
            all.truncate(LISTED_PER_SHARD_MAX);
        }
        health.sick.extend(self.sick.map(|replica| *replica));
        if self.has_closed_segments {
            health.unscrubbed_logs += u64::from(self.scrubbed_at_ms.is_none());
            let scrubs = health
                .oldest_scrub_at_ms
                .into_iter()
                .chain(self.scrubbed_at_ms);
            health.oldest_scrub_at_ms = scrubs.min();
        }
    }
}

pub(super) fn log_health(shard: &Shard, partition: &Partition) -> LogHealth {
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
    let lost = integrity.lost_ranges().map(describe);
    let log = partition.store.log();
    let scrubbed_at = shard.integrity.scrubber.completed(partition.id);
    let state = match shard.replication.health.symptom(partition.id) {
        Some(Symptom::Stalled) => Some("stalled"),
        Some(Symptom::Full) => Some("full"),
        // A corruption is reported with its range.
        Some(Symptom::Corrupt) | None => None,
    };
    let sick = state.map(|state| SickReplica {
        topic: partition.topic.to_string(),
        partition: partition.id.index.0,
        state: state.to_owned(),
    });
    LogHealth {
        sick: sick.map(Box::new),
        corrupt: corrupt.take(LISTED_PER_SHARD_MAX).collect(),
        lost: lost.take(LISTED_PER_SHARD_MAX).collect(),
        has_closed_segments: log.local_log_start() < log.active_segment().base,
        scrubbed_at_ms: scrubbed_at.map(|at| at.0),
    }
}

/// Whether the range is a late start whose copy is making progress.
fn is_being_restored(store: &Store, range: &Corruption) -> bool {
    range.flaw == Flaw::Missing
        && store.agreed_start().is_restoring(&range.offsets)
        && !store.integrity().is_gap_overdue(range.segment)
}
