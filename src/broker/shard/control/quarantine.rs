//! When the quarantine ([`crate::store::quarantine`]) is swept.
//!
//! Any shard adds entries and tells shard 0, which runs one sweep at a time for the whole broker. An empty quarantine
//! without deleted logs has no timer.

use crate::job::jobs;
use crate::limits::{QUARANTINE_IDLE_SWEEP_US, QUARANTINE_SWEEP_PAUSE_US, QUARANTINE_SWEEP_US};
use crate::mail::{Outbox, QuarantineEvent};
use crate::metadata::Image;
use crate::metrics::QuarantineReport;
use crate::shard_env::ShardEnv;
use crate::sorted::SortedMap;
use crate::store::journal::{Refetched, is_unplaced_entry};
use crate::store::quarantine::{Deletions, EntryName, Obsolete, Protections, SweepAll};
use crate::types::{LeaderEpoch, Now, Offset, PartitionId, ShardId, Timestamp, TopicId};
use millstream_client::internal::UnplacedRecords;
use std::path::PathBuf;
use std::sync::Arc;

/// An entry is young for so long, in ms: the time that an operator may need to notice it.
const YOUNG_MS: i64 = 86_400_000;

/// The schedule and the findings of sweeps (shard 0).
#[derive(Default)]
pub(crate) struct Sweeper {
    due_us: Option<u64>,
    /// No sweep begins earlier, however many events arrive.
    earliest_us: u64,
    first_sweep_us: Option<u64>,
    is_running: bool,
    has_admitted: bool,
    has_failed_write: bool,
    previous: SweepAll,
    report: QuarantineReport,
    /// The topic and path of each entry that a replay has made.
    unplaced: Vec<(String, PathBuf)>,
    reviews: Reviews,
    /// The offsets below which records were deleted since the last sweep began.
    deleted_ends: SortedMap<PartitionId, Offset>,
}

/// What the searches for entries that are no longer needed remember.
#[derive(Default, Debug)]
pub(crate) struct Reviews {
    refetched: Refetched,
    obsolete: Obsolete,
}

jobs! {
    /// Removes the unplaced records that their logs have got since, sweeps, and takes the entries with deleted records out.
    /// Also returns whether there were any.
    ReviewAndSweep(
        disk, all: SweepAll, reviews: Reviews, unplaced: Vec<PathBuf>, image: Arc<Image>,
        ends: SortedMap<PartitionId, Offset>, now: Timestamp
    ) in Bulk -> (SweepAll, Reviews, bool) {
        let mut reviews = reviews;
        reviews.refetched.sweep(disk, &all.quarantine.log_dirs, &unplaced);
        let all = all.run(disk);
        let is_topic_deleted = |id: TopicId| image.has_deleted_topic(id);
        let deletions = Deletions { is_topic_deleted: &is_topic_deleted, ends: &ends, now };
        let entries = all.quarantine.entries.keys().chain(all.quarantine.permanent.keys());
        let has_deleted = reviews.obsolete.sweep(disk, entries, &deletions);
        (all, reviews, has_deleted)
    }
}

impl Sweeper {
    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    pub(crate) fn report(&self) -> QuarantineReport {
        self.report
    }

    /// The journaled records that fit no log, in the quarantine or still in a journal. Only shard 0 reports them.
    pub(crate) fn unplaced(&self, env: &ShardEnv) -> impl Iterator<Item = UnplacedRecords> {
        let ledgers = env.ledgers.iter().filter(|_| env.id == ShardId(0));
        let all = ledgers
            .flat_map(|it| it.unsaved())
            .chain(self.unplaced.iter().cloned());
        all.map(|(topic, path)| UnplacedRecords {
            topic,
            path: path.display().to_string(),
        })
    }

    pub(crate) fn handle_event(&mut self, event: QuarantineEvent) {
        match event {
            QuarantineEvent::Admitted => self.has_admitted = true,
            QuarantineEvent::WriteFailed if self.is_running || self.due_us.is_some() => {
                self.has_failed_write = true;
            }
            QuarantineEvent::WriteFailed => return,
            QuarantineEvent::Deleted(id, end) => {
                if self.is_running || self.due_us.is_some() {
                    self.deleted_ends.insert(id, end);
                }
                return;
            }
        }
        if !self.is_running {
            self.due_us = Some(self.earliest_us);
        }
    }

    fn begin(&mut self) -> SweepAll {
        self.is_running = true;
        let mut all = std::mem::take(&mut self.previous);
        let sweep = &mut all.quarantine;
        sweep.probes = std::mem::take(&mut self.has_failed_write);
        if std::mem::take(&mut self.has_admitted) {
            // An entry may have been measured while it was being filled.
            sweep.entries.clear();
        }
        all
    }

    fn handle_swept(&mut self, now: Now, mut all: SweepAll) {
        let deletion_us = all.deleted.end_sweep(now.monotonic_us);
        let sweep = &all.quarantine;
        self.is_running = false;
        self.earliest_us = now.monotonic_us + QUARANTINE_SWEEP_PAUSE_US;
        self.due_us = if self.has_admitted || self.has_failed_write {
            Some(self.earliest_us)
        } else if !sweep.entries.is_empty() || !sweep.failed.is_empty() || !all.deleted.is_empty() {
            // A removal that has failed is overdue, and waits for the regular sweep.
            let deletion_us = deletion_us.filter(|_| sweep.failed.is_empty());
            let regular_us = now.monotonic_us + QUARANTINE_SWEEP_US;
            Some(deletion_us.map_or(regular_us, |due_us| {
                due_us.clamp(self.earliest_us, regular_us)
            }))
        } else if sweep
            .permanent
            .keys()
            .any(|it| is_unplaced_entry(&it.to_string_lossy()))
        {
            // They make the cluster unhealthy until they are fetched again or purged.
            Some(now.monotonic_us + QUARANTINE_SWEEP_US)
        } else {
            (!sweep.permanent.is_empty()).then_some(now.monotonic_us + QUARANTINE_IDLE_SWEEP_US)
        };
        self.report = QuarantineReport {
            entries: sweep.entries.len(),
            bytes: sweep.entries.values().sum(),
            permanent_bytes: sweep.permanent.values().sum(),
            evicted_by_age: sweep.evictions.age,
            evicted_by_size: sweep.evictions.size,
            evicted_by_disk: sweep.evictions.disk,
        };
        let unplaced = sweep.permanent.keys().filter_map(|path| {
            let name = path
                .file_name()?
                .to_str()
                .filter(|it| is_unplaced_entry(it))?;
            Some((EntryName::parse(name)?.topic.to_owned(), path.clone()))
        });
        self.unplaced = unplaced.collect();
        self.previous = all;
    }

    pub(crate) fn sweep_if_due(&mut self, env: &mut ShardEnv, now: Now, out: &mut Outbox) {
        let now = env.expiry_time(now);
        let due = self.due_us.take_if(|due_us| now.monotonic_us >= *due_us);
        if due.is_none() || env.is_stopping() {
            return;
        }
        // As with retention, a clock that is corrected soon after the machine's start deletes nothing.
        let delay_ms = env
            .config
            .initial_task_delay_ms
            .min(env.config.retention_check_ms);
        let first_us = *self.first_sweep_us.get_or_insert(now.monotonic_us);
        let trusts_clock = (now.monotonic_us - first_us) / 1000 >= delay_ms;
        let limits = env.config.quarantine;
        let retention_ms = limits.retention_ms.filter(|_| trusts_clock);
        let mut all = self.begin();
        all.protections = Protections {
            keeps_unknown_logs: !env.config.is_set("millstream.quarantine.retention.ms"),
            young_since: Some(Timestamp(now.wall.0.saturating_sub(YOUNG_MS))),
            keeps_links: !env.failed_dirs.is_empty(),
        };
        let delete_delay_ms = env.config.topic_defaults.file_delete_delay_ms;
        all.deleted.begin_sweep(
            now.monotonic_us,
            (env.image_offset.0 >= 0).then_some(delete_delay_ms.unsigned_abs()),
            env.config.initial_task_delay_ms,
        );
        let sweep = &mut all.quarantine;
        sweep.expired_before =
            retention_ms.map(|ms| Timestamp(now.wall.0.saturating_sub_unsigned(ms)));
        sweep.bytes_max = limits.retention_bytes;
        let log_dirs = env.placement.log_dirs.iter().enumerate();
        sweep.log_dirs = log_dirs
            .filter(|(index, _)| !env.failed_dirs.contains(index))
            .map(|(_, (path, _))| path.clone())
            .collect();
        // After an unclean election an entry may have other records than those that were deleted at its offsets.
        let (image, mut ends) = (
            env.newest_image.clone(),
            std::mem::take(&mut self.deleted_ends),
        );
        ends.retain(|id, _| !image.had_unclean_election(*id, LeaderEpoch::UNKNOWN));
        let job = ReviewAndSweep {
            all,
            image,
            ends,
            now: now.wall,
            reviews: std::mem::take(&mut self.reviews),
            unplaced: self.unplaced.iter().map(|(_, path)| path.clone()).collect(),
        };
        env.submit(
            job,
            out,
            |sweeper: &mut Sweeper, _, now, (all, reviews, has_deleted): (_, _, bool), _| {
                sweeper.reviews = reviews;
                sweeper.has_admitted |= has_deleted;
                sweeper.handle_swept(now, all)
            },
        );
    }
}
