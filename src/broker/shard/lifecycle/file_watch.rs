//! Looks for files that were taken away under the running broker, once in `millstream.file.check.interval.ms`.
//!
//! A round is spread over that interval. It costs one stat(2) for each partition, in a job: a directory is listed only if
//! its entries have changed since it was last found complete. That inspection changes nothing and excludes nothing, so it
//! can only ask the store for a check (`store/file_check.rs`), which decides.
//!
//! Each round also covers the shard's journals, and on shard 0 the log directories and the metadata log.

use crate::io::{Inode, Inodes, Presence};
use crate::job::jobs;
use crate::mail::Outbox;
use crate::shard::Shard;
use crate::shard::data::{Activity, OpenJournalFile, Partition, PartitionSlot, Partitions};
use crate::sorted::SortedMap;
use crate::store::journal::JournalKind;
use crate::store::removed_segments::{DirectoryStamp, InspectLogs, Inspection, StatDirectories};
use crate::types::{Now, PartitionId, ShardId};
use std::io::{self, ErrorKind};
use std::path::PathBuf;

const SLOTS_PER_TURN: u32 = 1024;
/// A log directory with so many unfinished jobs is left out, so that a hanging disk does not collect more.
const JOBS_MAX: u32 = 4;
/// The coarsest timestamps, of FAT, in nanoseconds. A directory that has changed within so long may change again unnoticed.
const TIMESTAMP_GRANULARITY_NS: i64 = 2_000_000_000;

#[derive(Default)]
pub(crate) struct FileWatch {
    due_us: u64,
    next_slot: u32,
    log_dirs: SortedMap<usize, LogDirState>,
}

#[derive(Default)]
struct LogDirState {
    jobs: u32,
    /// The file that its ledger was when it was first seen.
    ledger: Option<Inode>,
    has_lost_ledger: bool,
}

impl FileWatch {
    #[inline]
    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        Some(self.due_us)
    }

    fn log_dir(&mut self, log_dir: usize) -> &mut LogDirState {
        self.log_dirs.entry(log_dir).or_default()
    }
}

impl Shard {
    /// Counts a job that is about to be submitted, if the log directory may have one.
    fn admit_file_check(&mut self, log_dir: usize) -> bool {
        let (env, state) = (
            self.partitions.env(),
            self.lifecycle.file_watch.log_dir(log_dir),
        );
        let is_admitted =
            state.jobs < JOBS_MAX && !env.failed_dirs.contains(&log_dir) && !env.is_closing_logs();
        state.jobs += u32::from(is_admitted);
        is_admitted
    }

    /// Returns whether the result of the job still matters.
    fn end_file_check(&mut self, log_dir: usize) -> bool {
        self.lifecycle.file_watch.log_dir(log_dir).jobs -= 1;
        let env = self.partitions.env();
        !env.failed_dirs.contains(&log_dir) && !env.is_closing_logs()
    }

    /// Checks the next partitions.
    pub(crate) fn check_files(&mut self, now: Now, out: &mut Outbox) {
        let (env, watch) = (self.partitions.env(), &mut self.lifecycle.file_watch);
        let interval_ms = env.config.file_check_interval_ms();
        let Some(interval_ms) = interval_ms.filter(|_| !env.is_closing_logs()) else {
            watch.due_us = u64::MAX;
            return;
        };
        let count = self.partitions.slot_count();
        let slots = watch.next_slot..count.min(watch.next_slot + SLOTS_PER_TURN);
        let turns = count.div_ceil(SLOTS_PER_TURN).max(1);
        watch.due_us = now.monotonic_us + interval_ms * 1000 / u64::from(turns);
        watch.next_slot = if slots.end < count { slots.end } else { 0 };
        if slots.start == 0 {
            for log_dir in 0..env.placement.log_dirs.len() {
                self.check_journals(log_dir, out);
            }
            if self.id() == ShardId(0) {
                (self.control).check_files(self.partitions.env_mut(), now, out);
            }
        }
        let mut batches: SortedMap<usize, (Vec<PartitionId>, StatDirectories)> = SortedMap::new();
        for partition in slots.filter_map(|slot| self.partitions.get(PartitionSlot(slot))) {
            let Some(inodes) = partition.store.inodes() else {
                continue;
            };
            let (ids, job) = batches.entry(partition.log_dir).or_insert_with(|| {
                let directories = Vec::new();
                (
                    Vec::new(),
                    StatDirectories {
                        inodes,
                        directories,
                    },
                )
            });
            ids.push(partition.id);
            job.directories.push(partition.store.directory().to_owned());
        }
        for (log_dir, (ids, job)) in batches {
            if self.admit_file_check(log_dir) {
                let settled_ns = now.wall.0.saturating_mul(1_000_000) - TIMESTAMP_GRANULARITY_NS;
                let then =
                    move |shard: &mut Shard, _: &mut (), _, inodes: Vec<_>, out: &mut Outbox| {
                        if shard.end_file_check(log_dir) {
                            shard.inspect_changed(
                                log_dir,
                                ids.into_iter().zip(inodes),
                                settled_ns,
                                out,
                            );
                        }
                    };
                self.partitions.env_mut().submit_in(log_dir, job, out, then);
            }
        }
    }

    /// Has the directories listed that have changed. Only a stamp from before `settled_ns` spares the next listing.
    fn inspect_changed(
        &mut self,
        log_dir: usize,
        inodes: impl Iterator<Item = (PartitionId, Option<Inode>)>,
        settled_ns: i64,
        out: &mut Outbox,
    ) {
        let (mut stamps, mut logs) = (Vec::new(), Vec::new());
        for (id, inode) in inodes {
            if let Some((_, partition)) = checkable(&mut self.partitions, id)
                && inode.map(DirectoryStamp::new) != Some(partition.store.directory_stamp())
            {
                let settled = inode.filter(|it| it.changed_ns < settled_ns);
                stamps.push((id, settled.map(DirectoryStamp::new).unwrap_or_default()));
                logs.push(partition.store.expected_files());
            }
        }
        if logs.is_empty() || !self.admit_file_check(log_dir) {
            return;
        }
        let then = move |shard: &mut Shard,
                         _: &mut (),
                         _,
                         inspections: Vec<io::Result<Inspection>>,
                         out: &mut Outbox| {
            if shard.end_file_check(log_dir) {
                for ((id, stamp), inspection) in stamps.into_iter().zip(inspections) {
                    // The store's check logs why the directory cannot be read.
                    let inspection = inspection.unwrap_or(Inspection::LacksOtherFile);
                    shard.on_inspected(id, stamp, inspection, out);
                }
            }
        };
        let env = self.partitions.env_mut();
        env.submit_in(log_dir, InspectLogs { logs }, out, then);
    }

    fn on_inspected(
        &mut self,
        id: PartitionId,
        stamp: DirectoryStamp,
        inspection: Inspection,
        out: &mut Outbox,
    ) {
        let Some((slot, partition)) = checkable(&mut self.partitions, id) else {
            return;
        };
        let store = &mut partition.store;
        match inspection {
            Inspection::Complete => store.confirm_files(stamp),
            // Retention or compaction may have removed the segment meanwhile.
            Inspection::LacksIndex(base) if store.log().segments().all(|it| it.base != base) => {}
            Inspection::LacksIndex(base) => {
                // Without a stamp the directory is listed again anyway.
                if stamp != DirectoryStamp::default() {
                    let directory = store.directory().display();
                    warn!(%directory, "an index of segment {base} is missing: a scrub or the next start rebuilds it");
                    self.integrity.scrubber.scrub_soon(id, base);
                }
                store.confirm_files(stamp);
            }
            Inspection::LacksActiveSegment | Inspection::LacksOtherFile => {
                store.suspect_files();
                self.partitions.want_repair(id);
                // The check waits for a pass of the cleaner, which may take long.
                if inspection == Inspection::LacksActiveSegment {
                    (self.upkeep.cleaner).give_compaction_up(&mut self.partitions, slot, out);
                }
            }
        }
    }

    /// Looks for the journals that records depend on. Each of them has a ledger.
    fn check_journals(&mut self, log_dir: usize, out: &mut Outbox) {
        let partitions = &mut self.partitions;
        let journals = [
            partitions.journals.file_to_check(log_dir),
            partitions.staging.file_to_check(log_dir),
        ];
        let journals = Vec::from_iter(journals.into_iter().flatten());
        let Some(inodes) = journals.first().and_then(|it| it.file.inodes()) else {
            return;
        };
        if !self.admit_file_check(log_dir) {
            return;
        }
        let env = self.partitions.env_mut();
        let ledger = env.ledgers[log_dir].path();
        let job = FindJournals {
            journals,
            ledger: ledger.clone(),
            inodes,
        };
        let then = move |shard: &mut Shard, _: &mut (), now, found: Found, out: &mut Outbox| {
            let (journals, inode) = found;
            if !shard.end_file_check(log_dir) {
                return;
            }
            let state = shard.lifecycle.file_watch.log_dir(log_dir);
            let is_ledger_lost = match inode {
                Ok(inode) => !state.ledger.get_or_insert(inode).is_same_file(inode),
                Err(error) => error.kind() == ErrorKind::NotFound,
            };
            if is_ledger_lost && !std::mem::replace(&mut state.has_lost_ledger, true) {
                error!(
                    "{} was removed or replaced: the journals' records are written to their segments, and the journals of \
                 this log directory are not used until the next start",
                    ledger.display()
                );
            }
            let has_ledger = !state.has_lost_ledger;
            for (journal, presence) in journals {
                if presence == Presence::InPlace && has_ledger {
                    continue;
                }
                let partitions = &mut shard.partitions;
                match journal.kind {
                    JournalKind::Durable => {
                        (partitions.journals).abandon(log_dir, &journal, presence, has_ledger, out);
                    }
                    JournalKind::Staging => {
                        let (staging, context) = &mut partitions.staging_with_context();
                        staging.abandon(
                            context,
                            now,
                            (log_dir, &journal),
                            presence,
                            has_ledger,
                            out,
                        );
                    }
                }
            }
        };
        env.submit_in(log_dir, job, out, then);
    }
}

/// The partition, if its files should be what its log says.
fn checkable(
    partitions: &mut Partitions,
    id: PartitionId,
) -> Option<(PartitionSlot, &mut Partition)> {
    let found = partitions.find(id);
    found.filter(|(_, it)| it.state.is_serving() && it.may_begin(Activity::Scrub))
}

/// What has become of each journal, and the inode of their ledger.
type Found = (Vec<(OpenJournalFile, Presence)>, io::Result<Inode>);

jobs! {
    /// Looks for the files of a log directory's journals.
    FindJournals(disk, journals: Vec<OpenJournalFile>, ledger: PathBuf, inodes: &'static Inodes)
        in Bulk -> Found
    {
        let found = journals.into_iter().map(|journal| {
            let presence = Presence::of(disk, &journal.file, &journal.path);
            (journal, presence.unwrap_or(Presence::InPlace))
        });
        (found.collect(), (inodes.at_path)(&ledger))
    }
}
