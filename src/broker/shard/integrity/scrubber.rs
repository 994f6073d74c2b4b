//! Verifies closed segments in the background, one step at a time and within `millstream.scrub.bytes.per.second`.
//!
//! A log is scrubbed from its first segment to its last closed one, `millstream.scrub.interval.ms` after its last scrub.
//! Reads that may have met corruption are checked in turn with those steps. With several log directories, one whose job
//! takes long is passed over until that ends.

use crate::integrity::Suspect;
use crate::job::jobs;
use crate::log::{FileKind, OpenTransactions, file_name};
use crate::mail::Outbox;
use crate::shard::data::{Activity, Partition, PartitionSlot, Partitions, Readers};
use crate::sorted::{SortedMap, SortedSet};
use crate::store::files;
use crate::store::integrity::{RewriteIndexes, Verification, Verified, VerifyStep};
use crate::types::{Now, Offset, PartitionId, Timestamp};
use std::io::ErrorKind;
use std::path::PathBuf;

/// In a partition's directory: when its last scrub ended, and the offset that the current one has reached.
const PROGRESS_FILE: &str = "millstream.scrub";
/// A smaller log has no such file, and is scrubbed again after each start.
const PROGRESS_BYTES_MIN: u64 = 64 << 20;
/// The longest time before the first search for logs that are due, and between two searches, in ms.
const SEARCH_MS: u64 = 600_000;
/// Slots that one turn looks at.
const SLOTS_PER_TURN: u32 = 256;
/// What a step costs of the budget at least, for its seeks.
const STEP_BYTES_MIN: u64 = 64 << 10;
/// How long other log directories wait for a job, in microseconds.
const PATIENCE_US: u64 = 10_000_000;

/// How far the scrubbing of one log has come.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Progress {
    /// When the last scrub that read every segment ended.
    completed: Option<Timestamp>,
    /// Where the current scrub continues.
    next: Option<Offset>,
    /// When the last scrub ended, whatever it found.
    ended: Option<Timestamp>,
    /// The current scrub has failed to read a segment.
    is_incomplete: bool,
}

#[derive(Default)]
pub(crate) struct Scrubber {
    progress: SortedMap<PartitionId, Progress>,
    /// The segments that are being scrubbed, between two steps. There are several only after an overdue step.
    current: SortedMap<PartitionId, Box<Verification>>,
    /// The partition and the end of the last scrubbed segment, and the transactions that are open there.
    open_transactions: Option<((PartitionId, Offset), OpenTransactions)>,
    /// The slot that is being scrubbed, or at which the search continues.
    slot: PartitionSlot,
    /// When that is due, in microseconds.
    search_us: u64,
    has_started: bool,
    /// When the budget allows the next step, in microseconds. While a job runs, when it is overdue.
    budget_us: u64,
    /// The log directory of that job.
    awaited: Option<usize>,
    /// The log directories with an overdue job.
    overdue: SortedSet<usize>,
    /// Where reopened logs were corrupt. Unlike suspect reads, these are not displaced by later ones.
    formerly_corrupt: Vec<Suspect>,
    /// The last step was for a suspect read.
    has_checked_suspect: bool,
    pub(crate) bytes: u64,
    pub(crate) errors: u64,
}

jobs! {
    /// An unreadable file counts as none.
    ReadProgress(disk, path: PathBuf) in Bulk -> Option<(i64, i64)> {
        let text = files::read_if_there(disk, &path).ok()??;
        let (completed, next) = str::from_utf8(&text).ok()?.strip_suffix('\n')?.split_once(' ')?;
        completed.parse().ok().zip(next.parse().ok())
    }

    /// Not synced: a lost file only repeats work.
    WriteProgress(disk, path: PathBuf, text: String) in Bulk -> std::io::Result<()> {
        files::note(disk, &path, text.as_bytes())
    }
}

impl Scrubber {
    pub(crate) fn poll_timeout(&self, readers: &Readers) -> Option<u64> {
        Some(
            if readers.suspects.is_empty() && self.formerly_corrupt.is_empty() {
                self.budget_us.max(self.search_us)
            } else {
                self.budget_us
            },
        )
    }

    /// When the log's last complete scrub ended.
    pub(crate) fn completed(&self, id: PartitionId) -> Option<Timestamp> {
        self.progress.get(&id)?.completed
    }

    /// Has a scrub of the log reach that segment without waiting for its interval.
    pub(crate) fn scrub_soon(&mut self, id: PartitionId, segment: Offset) {
        let progress = self.progress.entry(id).or_default();
        (progress.ended, progress.next) = (None, progress.next.map(|next| next.min(segment)));
        (self.has_started, self.search_us) = (true, 0);
    }

    /// Has the batches at these offsets verified before any suspect read.
    pub(super) fn verify_again(&mut self, id: PartitionId, offsets: Vec<Offset>) {
        let suspects = offsets.into_iter().map(|offset| Suspect { id, offset });
        self.formerly_corrupt.extend(suspects);
    }

    pub(crate) fn forget(&mut self, id: PartitionId) {
        self.progress.remove(&id);
    }

    /// For a partition that moves to another shard.
    pub(crate) fn take_progress(&mut self, id: PartitionId) -> Option<Progress> {
        self.progress.remove(&id)
    }

    pub(crate) fn restore_progress(&mut self, id: PartitionId, progress: Option<Progress>) {
        self.forget(id);
        if let Some(progress) = progress {
            self.progress.insert(id, progress);
            // A scrub that was under way or wanted does not wait for the next search.
            if progress.next.is_some() || progress.ended.is_none() {
                (self.has_started, self.search_us) = (true, 0);
            }
        }
    }

    pub(crate) fn handle_timeout(
        &mut self,
        partitions: &mut Partitions,
        readers: &mut Readers,
        now: Now,
        out: &mut Outbox,
    ) {
        if partitions.env().is_stopping() {
            self.budget_us = u64::MAX;
            return;
        }
        self.overdue.extend(self.awaited.take());
        let is_scrub_due = self.search_us <= now.monotonic_us;
        if !(is_scrub_due && std::mem::take(&mut self.has_checked_suspect))
            && let Some(suspect) = self
                .formerly_corrupt
                .pop()
                .or_else(|| readers.suspects.pop())
        {
            self.has_checked_suspect = true;
            if let Some(partition) = partitions.by_id(suspect.id)
                && self.may_read(partition)
            {
                let verification = partition.store.verify_from(suspect.offset);
                self.step(partitions, now, suspect.id, verification, false, out);
            }
        } else if let Some((id, verification)) = self.current.pop_first() {
            self.step(partitions, now, id, verification, true, out);
        } else if is_scrub_due {
            self.search(partitions, now, out);
        }
    }

    fn may_read(&self, partition: &Partition) -> bool {
        partition.may_begin(Activity::Scrub) && !self.overdue.contains(&partition.log_dir)
    }

    fn await_job(&mut self, partitions: &Partitions, now: Now, log_dir: usize) {
        self.awaited = Some(log_dir);
        self.budget_us = match partitions.env().config.log_dirs.len() {
            1 => u64::MAX,
            _ => now.monotonic_us + PATIENCE_US,
        };
    }

    /// Returns whether the job was overdue.
    fn end_job(&mut self, log_dir: usize) -> bool {
        self.awaited.take_if(|it| *it == log_dir);
        self.overdue.remove(&log_dir)
    }

    /// Begins the next segment that is due.
    fn search(&mut self, partitions: &mut Partitions, now: Now, out: &mut Outbox) {
        let Some(interval_ms) = partitions.env().config.scrub_interval_ms() else {
            self.search_us = u64::MAX;
            return;
        };
        let has_started = std::mem::replace(&mut self.has_started, true);
        for _ in 0..SLOTS_PER_TURN {
            if !has_started || self.slot.0 >= partitions.slot_count() {
                (self.slot, self.search_us) = (
                    PartitionSlot(0),
                    now.monotonic_us + interval_ms.clamp(100, SEARCH_MS) * 1000,
                );
                return;
            }
            if self.visit(partitions, now, interval_ms, out) {
                return;
            }
            self.slot.0 += 1;
        }
        self.search_us = now.monotonic_us + 1000;
    }

    /// Returns whether a job for the current slot has begun.
    fn visit(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        interval_ms: u64,
        out: &mut Outbox,
    ) -> bool {
        let Some(partition) = partitions
            .get(self.slot)
            .filter(|partition| self.may_read(partition))
        else {
            return false;
        };
        let (id, store) = (partition.id, &partition.store);
        let (log_start, is_large) = (
            store.log().local_log_start(),
            store.log().size() >= PROGRESS_BYTES_MIN,
        );
        if store.scrub_segment(log_start).is_none() {
            return false;
        }
        if is_large && !self.progress.contains_key(&id) {
            let job = ReadProgress {
                path: store.directory().join(PROGRESS_FILE),
            };
            let log_dir = partition.log_dir;
            self.await_job(partitions, now, log_dir);
            partitions.env_mut().submit_in(
                log_dir,
                job,
                out,
                move |scrubber: &mut Scrubber, _, now, stored, _| {
                    if !scrubber.end_job(log_dir) {
                        scrubber.budget_us = 0;
                    }
                    let (completed_ms, next) = stored.unwrap_or((-1, -1));
                    let completed = (0..=now.wall.0)
                        .contains(&completed_ms)
                        .then_some(Timestamp(completed_ms));
                    let next = (next >= 0).then_some(Offset(next));
                    scrubber.progress.insert(
                        id,
                        Progress {
                            completed,
                            next,
                            ended: completed,
                            is_incomplete: false,
                        },
                    );
                },
            );
            return true;
        }
        let progress = self.progress.entry(id).or_default();
        if progress.next.is_none()
            && progress
                .ended
                .is_some_and(|ended| ended.0.abs_diff(now.wall.0) < interval_ms)
        {
            return false;
        }
        let next = *progress.next.get_or_insert(log_start);
        let inherited = self.open_transactions.take();
        if let Some(mut verification) = store.scrub_segment(next.max(log_start)) {
            let verifier = &mut verification.verifier;
            let inherited = inherited.filter(|(place, _)| *place == (id, verifier.offsets().start));
            store
                .log()
                .check_transactions(verifier, inherited.map(|(_, open)| open));
            self.step(partitions, now, id, verification, true, out);
            return true;
        }
        let completed = if progress.is_incomplete {
            progress.completed
        } else {
            Some(now.wall)
        };
        *progress = Progress {
            completed,
            ended: Some(now.wall),
            ..Progress::default()
        };
        self.save(partitions, id, out);
        false
    }

    /// Nothing is saved beyond a corruption, so that the next start finds that again.
    fn save(&self, partitions: &mut Partitions, id: PartitionId, out: &mut Outbox) {
        let (Some(partition), Some(progress)) = (partitions.by_id(id), self.progress.get(&id))
        else {
            return;
        };
        let store = &partition.store;
        if store.log().size() < PROGRESS_BYTES_MIN
            || progress.is_incomplete
            || store.integrity().corruptions().next().is_some()
        {
            return;
        }
        let (completed_ms, next) = (
            progress.completed.map_or(-1, |at| at.0),
            progress.next.map_or(-1, |next| next.0),
        );
        let path = store.directory().join(PROGRESS_FILE);
        let job = WriteProgress {
            path: path.clone(),
            text: format!("{completed_ms} {next}\n"),
        };
        partitions
            .env_mut()
            .submit_cleanup_at(&path, job, "the next start repeats a scrub", out);
    }

    fn step(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        id: PartitionId,
        verification: Box<Verification>,
        is_scrub: bool,
        out: &mut Outbox,
    ) {
        let Some(log_dir) = partitions
            .log_dir_of(id)
            .filter(|it| !self.overdue.contains(it))
        else {
            return;
        };
        self.await_job(partitions, now, log_dir);
        partitions.env_mut().submit_in(
            log_dir,
            VerifyStep { verification },
            out,
            move |scrubber: &mut Scrubber, partitions, now, verified, out| {
                if !scrubber.end_job(log_dir) {
                    scrubber.spend(partitions, now, verified.bytes);
                }
                scrubber.stepped(partitions, id, verified, is_scrub, out);
            },
        );
    }

    fn spend(&mut self, partitions: &Partitions, now: Now, bytes: u64) {
        let env = partitions.env();
        let rate = (env.config.scrub_bytes_per_second() / u64::from(env.budget_shares())).max(1);
        self.budget_us = now.monotonic_us + bytes.max(STEP_BYTES_MIN) * 1_000_000 / rate;
    }

    fn stepped(
        &mut self,
        partitions: &mut Partitions,
        id: PartitionId,
        verified: Verified,
        is_scrub: bool,
        out: &mut Outbox,
    ) {
        let Verified {
            verification,
            bytes,
            found,
        } = verified;
        self.bytes += bytes;
        // A segment that has been replaced is scrubbed from its start.
        let Some((slot, partition)) = partitions
            .find(id)
            .filter(|(_, it)| it.store.is_subject_of(&verification))
        else {
            return;
        };
        let offsets = verification.verifier.offsets();
        match found {
            Ok(Some(corruption)) => partitions.add_corruption(slot, corruption),
            Ok(None) => {}
            // Cold data that cannot be read does not take a log directory offline.
            Err(error) => {
                if error.kind() != ErrorKind::NotFound || is_scrub {
                    self.errors += 1;
                    let directory = partition.store.directory().display();
                    error!(%directory, "failed to verify segment {}: {error}", offsets.start);
                }
                if let Some(progress) = self.progress.get_mut(&id).filter(|_| is_scrub) {
                    (progress.next, progress.is_incomplete) = (Some(offsets.end), true);
                }
                if error.kind() == ErrorKind::NotFound {
                    partitions.request_file_check(slot);
                }
                return;
            }
        }
        if !is_scrub || partitions.env().is_stopping() {
            return;
        }
        if !verification.verifier.has_passed(offsets.end) {
            self.current.insert(id, verification);
            self.search_us = 0;
            return;
        }
        if let Some(gap) = verification.verifier.missing() {
            partitions.add_gap(slot, gap);
        }
        self.open_transactions = verification
            .verifier
            .open_transactions()
            .map(|open| ((id, offsets.end), open));
        // A range that this pass has skipped may have been repaired since.
        if verification.verifier.is_intact() {
            let store = &mut partitions.slot(slot).store;
            store.confirm(verification.verifier.summary());
        }
        let indexes = verification.correct_indexes();
        if !indexes.is_empty() {
            rewrite_indexes(partitions, slot, offsets.start, indexes, out);
        }
        if let Some(progress) = self.progress.get_mut(&id) {
            progress.next = Some(offsets.end);
        }
        self.save(partitions, id, out);
    }
}

pub(crate) fn rewrite_indexes(
    partitions: &mut Partitions,
    slot: PartitionSlot,
    segment: Offset,
    indexes: Vec<(FileKind, Vec<u8>)>,
    out: &mut Outbox,
) {
    let (partition, env) = partitions.slot_with_env(slot);
    if !partition.try_begin(Activity::Repair) {
        return;
    }
    for (kind, index) in &indexes {
        partition.store.correct_by_index(segment, *kind, index);
    }
    let names: Vec<String> = indexes
        .iter()
        .map(|(kind, _)| file_name(segment, *kind))
        .collect();
    let names = names.join(" and ");
    let job = RewriteIndexes {
        directory: partition.store.directory().to_owned(),
        segment,
        indexes,
    };
    env.submit_in(
        partition.log_dir,
        job,
        out,
        move |partitions: &mut Partitions, _, _, result, _| {
            partitions.end(slot, Activity::Repair);
            let partition = partitions.slot(slot);
            partition.store.index_repaired(segment);
            partition.repairs += u64::from(result.is_ok());
            let directory = partition.store.directory().display();
            match result {
                Ok(()) => warn!(%directory, "rebuilt the corrupt {names}"),
                Err(error) => {
                    error!(%directory, "failed to rebuild the corrupt {names}: {error}")
                }
            }
        },
    );
}
