//! The metrics of the write path, and its part in the disk forecast.

use super::Copier;
use crate::log::{Log, RetentionRules};
use crate::metrics::RemoteWriteReport;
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

/// A shard reports no further partition once it has so many issues.
const ISSUES_MAX: usize = 1000;

const TIERING_IS_OFF: &str = "tiering is off, and a reclaim needs remote.storage.enable=true";

impl Copier {
    pub(crate) fn report(&self, partitions: &Partitions) -> RemoteWriteReport {
        let mut report = RemoteWriteReport {
            counters: self.counters,
            ..RemoteWriteReport::default()
        };
        let of_tasks = self.tasks.values().map(|task| {
            let all = [
                &task.uploads.failures,
                &task.deletions.failures,
                &task.survey.failures,
                &task.marks.failures,
            ];
            all.into_iter().find_map(|failures| failures.last.as_ref())
        });
        let of_purges = self
            .purges
            .failures()
            .map(|failures| failures.last.as_ref());
        for error in of_tasks.chain(of_purges).flatten() {
            report.failing_partitions += 1;
            report.last_error.get_or_insert_with(|| error.clone());
        }
        let unknown = RemoteSegments::default();
        let led = self.tasks.keys().filter_map(|id| partitions.by_id(*id));
        for partition in led.filter(|partition| partition.leadership.leads()) {
            let topic = report.topics.entry(partition.topic.clone()).or_default();
            let remote = partitions
                .env()
                .remote_segments(partition.id)
                .map_or(&unknown, |remote| &**remote);
            let log = partition.store.log();
            topic.bytes += remote.finished_bytes();
            topic.segments += remote.finished_count() as u64;
            if is_copied(partition) {
                for (segment, _) in copy::backlog(log, copy::copied_end(log, remote)) {
                    topic.copy_lag_segments += 1;
                    topic.copy_lag_bytes += segment.size;
                }
            }
            let condemned = self
                .tasks
                .get(&partition.id)
                .and_then(|it| it.marks.condemned.as_ref());
            topic.condemned_segments += condemned.map_or(0, |it| it.segments);
            let expired = remote
                .iter()
                .take_while(|it| it.end_offset < log.log_start())
                .filter(|it| it.state == SegmentState::CopyFinished);
            let started = remote
                .unfinished()
                .filter(|it| it.state == SegmentState::DeleteStarted);
            for segment in expired.chain(started) {
                topic.delete_lag_segments += 1;
                topic.delete_lag_bytes += u64::from(segment.size);
            }
        }
        report
    }

    /// The partitions whose remote tier needs an operator's attention.
    pub(crate) fn archive_issues(&self, partitions: &Partitions) -> Vec<ArchiveIssue> {
        let mut issues = Vec::new();
        for (id, task) in &self.tasks {
            let Some(partition) = partitions.by_id(*id).filter(|_| issues.len() < ISSUES_MAX)
            else {
                continue;
            };
            let issue = |kind, first: Offset, last: Offset| ArchiveIssue {
                kind,
                range: OffsetRange {
                    topic: task.topic.to_string(),
                    partition: id.index.0,
                    first: first.0,
                    last: last.0,
                },
                ..ArchiveIssue::default()
            };
            if self.awaits_archive(partition, partitions.env()) {
                let end = partition.store.log().log_end();
                let of_survey = task.survey.failures.last.as_ref();
                issues.push(ArchiveIssue {
                    cause: of_survey
                        .or(task.resumption.failures.last.as_ref())
                        .cloned(),
                    ..issue(ArchiveIssueKind::Waiting, end, end)
                });
                continue;
            }
            if self.checks.is_slow(*id) {
                let end = partition.store.log().log_end();
                issues.push(ArchiveIssue {
                    cause: Some("the check is slow, and producers wait for it at most 20 s".into()),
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
                let retention_ms = self.settings().condemned_retention_ms;
                issues.push(ArchiveIssue {
                    cause: (!partition.is_tiered()).then(|| TIERING_IS_OFF.to_owned()),
                    segments: condemned.segments,
                    bytes: condemned.bytes,
                    deleted_at_ms: condemned.since.map(|it| it.0.saturating_add(retention_ms)),
                    reclaimable_from: condemned.reclaimable_from.map(|it| it.0),
                    ..issue(ArchiveIssueKind::Condemned, condemned.first, condemned.last)
                });
            }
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
