//! The metrics of the write path, and its part in the disk forecast.

use super::{Copier, Task};
use crate::log::{Log, RetentionRules};
use crate::metrics::{RemotePartitionReport, RemoteTopicReport, RemoteWriteReport};
use crate::shard::data::{Partition, Partitions};
use crate::shard::upkeep::{local_retention_rules, retention_rules};
use crate::shard_env::ShardEnv;
use crate::tiers::{RemoteSegments, copy};
use crate::types::{Now, Offset, Outlook, Timestamp};
use millstream_client::internal::{ArchiveIssue, ArchiveIssueKind, OffsetRange};
use millstream_remote::SegmentState;
use std::ops::Range;

/// Copying has stalled if a segment that local retention would delete was last written so long ago, in ms.
const STALLED_AFTER_MS: i64 = 5 * 60 * 1000;

const TIERING_IS_OFF: &str = "tiering is off, and a reclaim needs remote.storage.enable=true";

impl Copier {
    pub(crate) fn report(&self, partitions: &Partitions) -> RemoteWriteReport {
        let mut report = self.report_without_partitions();
        let tiered = self.tasks.keys().filter_map(|id| partitions.by_id(*id));
        for partition in tiered.filter_map(|it| self.partition_report(it, partitions.env())) {
            report.add(partition);
        }
        report
    }

    /// The counters, and the failures of purges.
    pub(crate) fn report_without_partitions(&self) -> RemoteWriteReport {
        let mut report = RemoteWriteReport {
            counters: self.counters,
            ..RemoteWriteReport::default()
        };
        for error in self.purges.failures().filter_map(|it| it.last.as_ref()) {
            report.add_failure(error);
        }
        report
    }

    /// `None` unless the partition is tiered.
    pub(crate) fn partition_report(
        &self,
        partition: &Partition,
        env: &ShardEnv,
    ) -> Option<RemotePartitionReport> {
        let task = self.tasks.get(&partition.id)?;
        let failures = [
            &task.uploads.failures,
            &task.deletions.failures,
            &task.survey.failures,
            &task.marks.failures,
        ];
        Some(RemotePartitionReport {
            topic: partition.topic.clone(),
            error: failures.into_iter().find_map(|it| it.last.clone()),
            led: (partition.leadership.leads()).then(|| leader_report(partition, task, env)),
            issues: self.archive_issues(partition, task, env),
        })
    }

    fn archive_issues(
        &self,
        partition: &Partition,
        task: &Task,
        env: &ShardEnv,
    ) -> Vec<ArchiveIssue> {
        let mut issues = Vec::new();
        let issue = |kind, first: Offset, last: Offset| ArchiveIssue {
            kind,
            range: OffsetRange {
                topic: task.topic.to_string(),
                partition: partition.id.index.0,
                first: first.0,
                last: last.0,
            },
            ..ArchiveIssue::default()
        };
        if self.awaits_archive(partition, env) {
            let end = partition.store.log().log_end();
            let of_survey = task.survey.failures.last.as_ref();
            issues.push(ArchiveIssue {
                cause: of_survey
                    .or(task.resumption.failures.last.as_ref())
                    .cloned(),
                ..issue(ArchiveIssueKind::Waiting, end, end)
            });
            return issues;
        }
        if self.checks.is_slow(partition.id) {
            let end = partition.store.log().log_end();
            issues.push(ArchiveIssue {
                cause: Some("the comparison with the store is slow".into()),
                ..issue(ArchiveIssueKind::Waiting, end, end)
            });
        }
        if let Some(Range { start, end }) = task.survey.hidden {
            issues.push(issue(ArchiveIssueKind::Hidden, start, end.plus(-1)));
        }
        if let Some(missing) = &task.survey.missing {
            let kind = match task.survey.is_complete_in(partition.epoch) {
                true => ArchiveIssueKind::Missing,
                false => ArchiveIssueKind::Rebuilding,
            };
            issues.push(ArchiveIssue {
                cause: task.survey.failures.last.clone(),
                ..issue(kind, missing.start, missing.end.plus(-1))
            });
        }
        if let Some(condemned) = &task.marks.condemned {
            issues.push(ArchiveIssue {
                cause: (!partition.is_tiered()).then(|| TIERING_IS_OFF.to_owned()),
                segments: condemned.segments,
                bytes: condemned.bytes,
                reclaimable_from: condemned.reclaimable_from.map(|it| it.0),
                ..issue(ArchiveIssueKind::Condemned, condemned.first, condemned.last)
            });
        }
        issues
    }

    /// What is to be expected of a log's local segments. While they cannot be copied,
    /// nothing bounds them.
    pub(crate) fn outlook(&self, partition: &Partition, env: &ShardEnv, now: Now) -> Outlook {
        let mut outlook = self.configured_outlook(partition, env, now);
        if let Some(until_us) = partition.cleanup_delays.retention_held_until_us() {
            let delay_ms = until_us.saturating_sub(now.monotonic_us) / 1000;
            let earliest = Timestamp(now.wall.0.saturating_add_unsigned(delay_ms));
            outlook.next = outlook.next.map(|next| next.max(earliest));
        }
        outlook
    }

    fn configured_outlook(&self, partition: &Partition, env: &ShardEnv, now: Now) -> Outlook {
        let (log, clock) = (partition.store.log(), env.config.retention_clock);
        let Some(rules) = local_retention_rules(partition, clock) else {
            return outlook_by(retention_rules(&partition.config, clock), log, env, now);
        };
        let remote = env.remote_segments(partition.id);
        let copied_end = remote.map_or(log.local_log_start(), |remote| {
            copy::copied_end(log, remote)
        });
        let is_overdue = copy::backlog(log, copied_end)
            .next()
            .is_some_and(|(segment, end)| {
                end <= log.retained_from(&rules, now.wall)
                    && now.wall.0.saturating_sub(segment.modified.0) > STALLED_AFTER_MS
            });
        let task = self.tasks.get(&partition.id);
        let mut outlook = outlook_by(Some(rules), log, env, now);
        if is_overdue || task.is_some_and(|task| task.uploads.failures.last.is_some()) {
            (outlook.next, outlook.bytes_max) = (None, None);
        }
        outlook
    }
}

fn leader_report(partition: &Partition, task: &Task, env: &ShardEnv) -> RemoteTopicReport {
    let unknown = RemoteSegments::default();
    let remote = env
        .remote_segments(partition.id)
        .map_or(&unknown, |remote| &**remote);
    let log = partition.store.log();
    let mut report = RemoteTopicReport {
        bytes: remote.finished_bytes(),
        segments: remote.finished_count() as u64,
        condemned_segments: task.marks.condemned.as_ref().map_or(0, |it| it.segments),
        ..RemoteTopicReport::default()
    };
    if is_copied(partition) {
        for (segment, _) in copy::backlog(log, copy::copied_end(log, remote)) {
            report.copy_lag_segments += 1;
            report.copy_lag_bytes += segment.size;
        }
    }
    let expired = remote
        .iter()
        .take_while(|it| it.end_offset < log.log_start())
        .filter(|it| it.state == SegmentState::CopyFinished);
    let started = remote
        .unfinished()
        .filter(|it| it.state == SegmentState::DeleteStarted);
    for segment in expired.chain(started) {
        report.delete_lag_segments += 1;
        report.delete_lag_bytes += u64::from(segment.size);
    }
    report
}

/// The outlook under these rules. Retention by age comes later by as much as it ignores of the wall clock.
fn outlook_by(rules: Option<RetentionRules>, log: &Log, env: &ShardEnv, now: Now) -> Outlook {
    let mut outlook = log.outlook(rules.as_ref(), now.wall);
    let (lag_ms, trusted_at) = env.clock.lag(now);
    if let Some(mut rules) = rules.filter(|rules| rules.ms >= 0 && lag_ms > 0) {
        rules.ms = rules.ms.saturating_add_unsigned(lag_ms);
        let lagging = log.outlook(Some(&rules), now.wall).next;
        // Other brokers may go on contradicting the clock.
        let trusted_at = trusted_at.filter(|_| env.image.brokers().nth(1).is_none());
        let trusted = outlook.next.zip(trusted_at).map(|(next, at)| next.max(at));
        outlook.next = lagging.into_iter().chain(trusted).min();
    }
    outlook
}

fn is_copied(partition: &Partition) -> bool {
    let tiering = partition.tiering.as_ref();
    tiering.is_some_and(|tiering| tiering.is_enabled && !tiering.is_copy_disabled)
}
