//! A shard's journals (`store/journal`): gathers the flushes of a round into one commit, and runs the checkpoints.
//!
//! One commit is in flight per journal, and flushes that come meanwhile join the next. Partitions are listed by slot. A
//! slot may have been vacated or reused since, so its store decides whether anything is to be done.

use super::Slots;
use crate::io::{Completion, Outcome, Token};
use crate::job::JobOutput;
use crate::mail::Outbox;
use crate::metrics::JournalCounters;
use crate::mutation::bug::Bug;
use crate::prelude::*;
use crate::shard::data::Activity;
use crate::shard::data::partition::Partition;
use crate::shard::data::slot_set::SlotSet;
use crate::shard_env::ShardEnv;
use crate::store::journal::{self, Commit, Committed, JournalFile, JournalKind, OpenJournal};
use crate::store::{Store, is_of_the_disk};
use crate::types::Now;
use std::collections::VecDeque;
use std::io;

/// The size of a commit, and so of its buffer, in bytes.
const COMMIT_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// The file grows by so many bytes at a time, because a sync that has to record a new length takes longer.
const GROWTH_BYTES: u64 = 1024 * 1024;
/// Concurrent syncs of a checkpoint that falls behind. Until then it runs one, to leave threads and disk to commits.
const HURRIED_SYNCS: usize = 3;
/// After an error the journal is bypassed for so long, in microseconds.
const RETRY_US: u64 = 1_000_000;

/// The ends of the flushes of a commit, for their stores.
pub(crate) type FlushCompletions = Vec<Completion<JobOutput>>;

pub(crate) struct Journals {
    /// By log directory; empty if the journal is off.
    all: Vec<Journal>,
    /// One of them may have something to begin.
    pub(super) is_due: bool,
}

#[derive(Default)]
struct Journal {
    log_dir: usize,
    file: Option<JournalFile>,
    /// A job on the file is in flight.
    is_busy: bool,
    /// Since the last job has failed: until when the journal is bypassed.
    retry_us: Option<u64>,
    /// The half that is being written, 0 or 1, and the bytes used of it.
    half: u64,
    used: u64,
    /// The length that commits have given the file.
    length: u64,
    /// Partitions that wait for a commit.
    queue: VecDeque<u32>,
    /// Partitions with entries in this half.
    journaled: SlotSet,
    /// Partitions with entries in the other half, whose sync has not begun, and has not ended.
    to_sync: Vec<u32>,
    syncing: Vec<u32>,
    counters: JournalCounters,
}

impl Journals {
    pub(super) fn new(env: &ShardEnv) -> Journals {
        let count = env
            .config
            .journal_bytes()
            .map_or(0, |_| env.placement.log_dirs.len());
        Journals {
            all: (0..count)
                .map(|log_dir| Journal {
                    log_dir,
                    ..Journal::default()
                })
                .collect(),
            is_due: false,
        }
    }

    #[inline]
    pub(super) fn is_on(&self) -> bool {
        !self.all.is_empty()
    }

    /// Notes the end of a job on a journal's file.
    fn job_ended(&mut self, log_dir: usize, now: Now, error: Option<&io::Error>) -> &mut Journal {
        self.is_due = true;
        let journal = &mut self.all[log_dir];
        journal.is_busy = false;
        if let Some(error) = error
            && journal.retry_us.is_none()
        {
            tracing::warn!(
                "cannot write a journal in log directory {log_dir}, so segments are synced one by one: {error}"
            );
        }
        journal.retry_us = error.map(|error| {
            if is_of_the_disk(error) {
                u64::MAX
            } else {
                now.monotonic_us + RETRY_US
            }
        });
        journal
    }

    pub(crate) fn counters(&self) -> JournalCounters {
        let sum = |value: fn(&JournalCounters) -> u64| {
            self.all.iter().map(|it| value(&it.counters)).sum()
        };
        JournalCounters {
            commits: sum(|it| it.commits),
            flushes: sum(|it| it.flushes),
            bytes: sum(|it| it.bytes),
            overflows: sum(|it| it.overflows),
        }
    }

    /// Follows each completion of a store whose flushes are awaited.
    #[inline(never)]
    pub(super) fn advance_flushes(
        &mut self,
        env: &mut ShardEnv,
        slot: u32,
        partition: &mut Partition,
        out: &mut Outbox,
    ) {
        let journal = self.all.get_mut(partition.log_dir);
        let random = journal.is_some().then_some(&mut env.random);
        let is_queued = partition.store.advance_flushes(random, &mut out.operations);
        if let Some(journal) = journal {
            journal.queue.extend(is_queued.then_some(slot));
            self.is_due |= is_queued && !journal.is_busy || journal.syncing.contains(&slot);
        }
    }

    #[inline(never)]
    pub(super) fn drive(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        now: Now,
        out: &mut Outbox,
    ) {
        self.is_due = false;
        for journal in &mut self.all {
            journal.advance_checkpoint(slots, out);
            if journal.is_busy || journal.queue.is_empty() {
                continue;
            }
            if journal
                .retry_us
                .is_some_and(|retry_us| now.monotonic_us < retry_us)
            {
                journal.bypass_all(slots, out);
            } else if let Some(file) = journal.file.clone() {
                journal.commit(file, slots, env, out);
            } else {
                journal.open(slots, env, out);
            }
        }
    }
}

impl Journal {
    fn open(&mut self, slots: &mut Slots, env: &mut ShardEnv, out: &mut Outbox) {
        let log_dir = self.log_dir;
        // A shutdown that has closed the logs waits for no further job.
        self.queue
            .retain(|slot| queued_store(slots, log_dir, *slot).is_some());
        if self.queue.is_empty() {
            return;
        }
        let job = OpenJournal {
            log_dir: env.placement.log_dirs[log_dir].0.clone(),
            name: env.ledgers[log_dir].journal_name(JournalKind::Durable, env.id),
            bytes_max: env.config.journal_bytes().expect("the journal is on"),
            shards: env.shards,
        };
        self.is_busy = true;
        env.submit_in(
            log_dir,
            job,
            out,
            move |journals: &mut Journals, _, now, opened, _| {
                let journal = journals.job_ended(log_dir, now, opened.as_ref().err());
                journal.file = opened.ok();
            },
        );
    }

    fn bypass_all(&mut self, slots: &mut Slots, out: &mut Outbox) {
        for slot in self.queue.drain(..) {
            if let Some(store) = queued_store(slots, self.log_dir, slot) {
                self.counters.overflows += 1;
                store.bypass_journal(&mut out.operations);
            }
        }
    }

    /// Commits the queued flushes that fit into the current half.
    fn commit(
        &mut self,
        file: JournalFile,
        slots: &mut Slots,
        env: &mut ShardEnv,
        out: &mut Outbox,
    ) {
        let (log_dir, count) = (self.log_dir, self.queue.len());
        let (mut ranges, mut flushes, mut total) =
            (Vec::with_capacity(count), Vec::with_capacity(count), 0);
        while let Some(slot) = self.queue.pop_front() {
            let Some(store) = queued_store(slots, log_dir, slot) else {
                continue;
            };
            let Some(bytes) = store.journal_bytes() else {
                store.bypass_journal(&mut out.operations);
                continue;
            };
            let needed = journal::space_for(ranges.len() + 1, total + bytes);
            if needed <= COMMIT_BYTES_MAX.min(file.half_bytes - self.used) {
                let (operation, range) = store.join_commit(bytes);
                flushes.push(Token::Partition { slot, operation });
                ranges.push(range);
                total += bytes;
                self.journaled.insert(slot);
            } else if !ranges.is_empty() {
                self.queue.push_front(slot);
                break;
            } else if needed <= file.half_bytes
                && self.to_sync.is_empty()
                && self.syncing.is_empty()
            {
                self.queue.push_front(slot);
                (self.half, self.used) = (1 - self.half, 0);
                if !Bug::JournalRecycledEarly.is_planted() {
                    self.to_sync = self.journaled.take();
                }
                self.advance_checkpoint(slots, out);
            } else {
                self.counters.overflows += 1;
                store.bypass_journal(&mut out.operations);
            }
        }
        if ranges.is_empty() {
            return;
        }
        let position = self.half * file.half_bytes + self.used;
        let end = position + journal::space_for(ranges.len(), total);
        let length = end.next_multiple_of(GROWTH_BYTES).min(2 * file.half_bytes);
        let job = Commit {
            journal: file.file,
            position,
            ranges,
            grow_to: (length > self.length).then_some(length),
        };
        self.is_busy = true;
        env.submit_in(
            log_dir,
            job,
            out,
            move |journals: &mut Journals, completions, now, result, _| {
                let journal = journals.job_ended(log_dir, now, result.as_ref().err());
                if result.is_ok() {
                    journal.length = journal.length.max(length);
                }
                *completions = journal.committed(flushes, result);
            },
        );
    }

    fn committed(&mut self, flushes: Vec<Token>, result: io::Result<u64>) -> FlushCompletions {
        let complete = |token, output| Completion {
            token,
            outcome: Outcome::Done(output),
        };
        match result {
            Ok(bytes) => {
                self.used += bytes;
                self.counters.commits += 1;
                self.counters.flushes += flushes.len() as u64;
                self.counters.bytes += bytes;
                flushes
                    .into_iter()
                    .map(|token| complete(token, JobOutput::new(Committed)))
                    .collect()
            }
            Err(error) => {
                self.counters.overflows += flushes.len() as u64;
                // The first store reports a failed disk for the whole directory.
                let errors = std::iter::successors(Some(error), |error| Some(error.kind().into()));
                let outputs = errors.map(|error| JobOutput::new(io::Result::<()>::Err(error)));
                flushes
                    .into_iter()
                    .zip(outputs)
                    .map(|(token, output)| complete(token, output))
                    .collect()
            }
        }
    }

    /// Syncs the next segments that have entries in the other half. A store that has gone was closed, which synced it,
    /// or its replica was removed.
    fn advance_checkpoint(&mut self, slots: &mut Slots, out: &mut Outbox) {
        let log_dir = self.log_dir;
        self.syncing.retain(|slot| {
            store_in(slots, log_dir, *slot)
                .is_some_and(|store| store.durability().owes_checkpoint())
        });
        let is_behind = self
            .file
            .as_ref()
            .is_some_and(|file| self.used > file.half_bytes / 2);
        let syncs_max = if is_behind { HURRIED_SYNCS } else { 1 };
        while self.syncing.len() < syncs_max
            && let Some(slot) = self.to_sync.pop()
        {
            if let Some(store) = store_in(slots, log_dir, slot) {
                store.begin_checkpoint(&mut out.operations);
                self.syncing
                    .extend(store.durability().owes_checkpoint().then_some(slot));
            }
        }
    }
}

fn store_in(slots: &mut Slots, log_dir: usize, slot: u32) -> Option<&mut Store> {
    let partition = slots.get_mut(slot as usize)?.as_mut()?;
    (partition.log_dir == log_dir && !partition.state.is_running(Activity::Reopen))
        .then_some(&mut partition.store)
}

fn queued_store(slots: &mut Slots, log_dir: usize, slot: u32) -> Option<&mut Store> {
    store_in(slots, log_dir, slot).filter(|store| store.durability().is_queued_for_commit())
}
