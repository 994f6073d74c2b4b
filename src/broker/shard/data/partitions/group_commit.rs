//! A shard's journals (`store/journal`): gathers the flushes of a round into one commit, and runs the checkpoints.
//!
//! Several commits may be in flight per journal (`pacing`). They end in the order in which they began, whatever the order of
//! their writes. Partitions are listed by slot. A queued slot may have been vacated or reused since, so its store decides
//! whether anything is to be done; a store with a commit in flight stays.

mod checkpoint;
mod pacing;

use super::{Partitions, Slots, occupied};
use crate::io::{Crc32c, DurableWrite};
use crate::mail::Outbox;
use crate::metrics::JournalCounters;
use crate::mutation::bug::Bug;
use crate::prelude::*;
use crate::shard::data::Activity;
use crate::shard::data::partition::Partition;
use crate::shard::data::slot_set::SlotSet;
use crate::shard_env::ShardEnv;
use crate::store::journal::{
    Commit, FillJournal, JournalFile, JournalKind, OpenJournal, PageWriter,
};
use crate::store::{Event, NotJoined, OpenCommit, Store, is_of_the_disk};
use crate::types::Now;
use checkpoint::Checkpoint;
use pacing::{Began, Pacing};
use std::collections::VecDeque;
use std::io;

/// A new journal is filled to so many times the bytes that commits have used, by at most so many bytes per job.
const FILL_FACTOR: u64 = 4;
const FILL_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// After an error the journal is bypassed, or not filled, for so long, in microseconds.
const RETRY_US: u64 = 1_000_000;

pub(crate) struct Journals {
    /// By log directory; empty if the journal is off.
    all: Vec<Journal>,
    /// One of them may have something to begin.
    pub(super) is_due: bool,
    /// When a commit may begin that flushes wait for.
    due_us: Option<u64>,
}

#[derive(Default)]
struct Journal {
    log_dir: usize,
    file: Option<JournalFile>,
    /// A job creates or fills the file.
    is_growing: bool,
    fill_retry_us: u64,
    /// Since it could not be created or written: until when it is bypassed.
    retry_us: Option<u64>,
    /// The half that is being written, 0 or 1, and the bytes used of it.
    half: u64,
    used: u64,
    /// Partitions that wait for a commit.
    queue: VecDeque<u32>,
    /// The oldest first.
    in_flight: VecDeque<PendingCommit>,
    last_number: u64,
    pacing: Pacing,
    /// Partitions with entries in this half, and the syncs of those in the other.
    journaled: SlotSet,
    checkpoint: Checkpoint,
    counters: JournalCounters,
}

struct PendingCommit {
    number: u64,
    half: u64,
    began: Began,
    slots: Vec<u32>,
    /// Set when its write has ended.
    result: Option<io::Result<()>>,
}

/// A commit whose write has ended, as have all earlier ones.
pub(crate) struct EndedCommit {
    slots: std::vec::IntoIter<u32>,
    result: io::Result<()>,
}

/// What a journal uses of its shard.
struct Context<'a> {
    slots: &'a mut Slots,
    env: &'a mut ShardEnv,
    crc: Crc32c,
    now_us: u64,
    out: &'a mut Outbox,
}

impl EndedCommit {
    /// Ends its next flush. Returns the partition's slot and the event of its store.
    #[inline]
    pub(crate) fn end_flush(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        out: &mut Outbox,
    ) -> Option<(u32, Option<Event>)> {
        let slot = self.slots.next()?;
        let result = match &mut self.result {
            Ok(()) => Ok(()),
            // The first store reports a failed disk for the whole directory.
            Err(error) => Err(std::mem::replace(error, error.kind().into())),
        };
        let store = &mut occupied(&mut partitions.slots, slot).store;
        let event = store.commits().end_oldest(result, &mut out.operations);
        if self.result.is_err() {
            partitions.follow_up(now, slot, out);
        }
        Some((slot, event))
    }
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
            due_us: None,
        }
    }

    #[inline]
    pub(super) fn is_on(&self) -> bool {
        !self.all.is_empty()
    }

    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    pub(crate) fn handle_timeout(&mut self) {
        (self.is_due, self.due_us) = (true, None);
    }

    /// To be called after each of its jobs, until it returns nothing.
    pub(crate) fn pop_ended(&mut self) -> Option<EndedCommit> {
        self.all.iter_mut().find_map(|journal| {
            let ended = journal.in_flight.iter().position(|it| it.result.is_some());
            let ended = ended.filter(|at| *at == 0 || Bug::JournalWritesEndUnordered.is_planted());
            let commit = journal.in_flight.remove(ended?)?;
            Some(EndedCommit {
                slots: commit.slots.into_iter(),
                result: commit.result?,
            })
        })
    }

    /// The journal whose job has ended.
    fn resume(&mut self, log_dir: usize) -> &mut Journal {
        let journal = &mut self.all[log_dir];
        self.is_due |= !journal.queue.is_empty();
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
            if is_queued {
                journal.queue.push_back(slot);
            }
            self.is_due |= is_queued || journal.checkpoint.is_syncing(slot);
        }
    }

    #[inline(never)]
    pub(super) fn drive(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        crc: Crc32c,
        now: Now,
        out: &mut Outbox,
    ) {
        let context = &mut Context {
            slots,
            env,
            crc,
            now_us: now.monotonic_us,
            out,
        };
        let due_us = self.all.iter_mut().filter_map(|journal| {
            let due_us = journal.serve_queue(context);
            journal
                .checkpoint
                .advance(context.slots, journal.log_dir, context.out);
            due_us
        });
        (self.is_due, self.due_us) = (false, due_us.min());
    }
}

impl Journal {
    /// Returns when to call it again, unless the end of a job decides that.
    fn serve_queue(&mut self, context: &mut Context<'_>) -> Option<u64> {
        while let Some(&slot) = self.queue.front() {
            // A shutdown that has closed the logs waits for no further job.
            if queued_store(context.slots, self.log_dir, slot).is_none() {
                self.queue.pop_front();
            } else if self.retry_us.is_some_and(|it| context.now_us < it) {
                self.overflow(context);
            } else if self.file.is_none() {
                self.open(context);
                break;
            } else {
                let due_us = self.pacing.next_write_us(self.in_flight.len())?;
                if context.now_us < due_us {
                    return Some(due_us);
                }
                if let Some(needed) = self.commit(context)
                    && !self.make_room(needed, context)
                {
                    break;
                }
            }
        }
        None
    }

    fn open(&mut self, context: &mut Context<'_>) {
        if std::mem::replace(&mut self.is_growing, true) {
            return;
        }
        let (log_dir, env) = (self.log_dir, &mut *context.env);
        let job = OpenJournal {
            log_dir: env.placement.log_dirs[log_dir].0.clone(),
            name: env.ledgers[log_dir].journal_name(JournalKind::Durable, env.id),
            bytes_max: env.config.journal_bytes().expect("the journal is on"),
            shards: env.shards,
        };
        env.submit_in(
            log_dir,
            job,
            context.out,
            move |partitions: &mut Partitions, _, now, opened, out| {
                let journal = partitions.journals.resume(log_dir);
                journal.is_growing = false;
                match opened {
                    Ok(file) => journal.file = Some(file),
                    Err(error) => {
                        journal.suspend(now, &error);
                        report_failed_disk(&partitions.env, log_dir, &error, out);
                    }
                }
            },
        );
    }

    /// Has the first queued flush sync its segment.
    fn overflow(&mut self, context: &mut Context<'_>) {
        if let Some(slot) = self.queue.pop_front()
            && let Some(store) = queued_store(context.slots, self.log_dir, slot)
        {
            self.counters.overflows += 1;
            store.commits().bypass(&mut context.out.operations);
        }
    }

    /// Commits the queued flushes that fit. If not even the first does, returns the bytes that it needs.
    fn commit(&mut self, context: &mut Context<'_>) -> Option<u64> {
        let file = self.file.as_mut().expect("the journal is open");
        let mut write = file.idle.pop().expect("pacing limits the commits");
        write.position = self.half * file.half_bytes + self.used;
        write.buffer.clear();
        let mut space_max = (file.half_bytes - self.used).min(write.buffer.capacity() as u64);
        if !Bug::JournalWriteOvertakesFill.is_planted() {
            space_max = space_max.min(file.filled.saturating_sub(write.position));
        }
        let mut commit = OpenCommit {
            pages: PageWriter::with_buffer(context.crc, write.buffer),
            entry_bytes: 0,
            space_max,
        };
        let (mut slots, mut needed) = (Vec::with_capacity(self.queue.len()), None);
        while let Some(slot) = self.queue.pop_front() {
            let Some(store) = queued_store(context.slots, self.log_dir, slot) else {
                continue;
            };
            match store.commits().join(&mut commit) {
                Ok(()) => {
                    slots.push(slot);
                    self.journaled.insert(slot);
                }
                Err(NotJoined::Ineligible) => store.commits().bypass(&mut context.out.operations),
                Err(NotJoined::Needs(bytes)) => {
                    self.queue.push_front(slot);
                    needed = Some(bytes);
                    break;
                }
            }
        }
        write.buffer = commit.pages.into_pages();
        if slots.is_empty() {
            file.idle.push(write);
            return needed;
        }
        self.used += write.buffer.len() as u64;
        self.checkpoint.note_used(self.used, file.half_bytes);
        self.submit(write, slots, context);
        self.fill_ahead(0, context);
        None
    }

    fn submit(&mut self, write: DurableWrite, slots: Vec<u32>, context: &mut Context<'_>) {
        self.last_number += 1;
        let (log_dir, number) = (self.log_dir, self.last_number);
        self.in_flight.push_back(PendingCommit {
            number,
            half: self.half,
            began: self.pacing.begin(context.now_us, self.in_flight.len()),
            slots,
            result: None,
        });
        context.env.submit_in(
            log_dir,
            Commit { write },
            context.out,
            move |journals: &mut Journals, _, now, (write, result), _| {
                journals.resume(log_dir).written(now, number, write, result);
            },
        );
    }

    fn written(&mut self, now: Now, number: u64, write: DurableWrite, result: io::Result<()>) {
        if let Err(error) = &result {
            self.suspend(now, error);
        }
        let commit = self.in_flight.iter_mut().find(|it| it.number == number);
        let commit = commit.expect("a commit outlives its write");
        if result.is_ok() {
            self.retry_us.take_if(|it| *it <= now.monotonic_us);
            self.pacing.end(commit.began, now.monotonic_us);
            self.counters.commits += 1;
            self.counters.flushes += commit.slots.len() as u64;
            self.counters.bytes += write.buffer.len() as u64;
        } else {
            self.counters.overflows += commit.slots.len() as u64;
        }
        commit.result = Some(result);
        let file = self.file.as_mut().expect("the journal is open");
        file.idle.push(write);
    }

    /// Finds room for the first queued flush, or lets it overflow. Returns `false` if it has to wait for a job instead.
    fn make_room(&mut self, needed: u64, context: &mut Context<'_>) -> bool {
        let half_bytes = self.file.as_ref().expect("the journal is open").half_bytes;
        if self.used + needed <= half_bytes {
            // A burst has outrun the zeros. One sync of those costs less than one for each partition.
            self.fill_ahead(needed, context);
            if self.is_growing {
                return false;
            }
        } else if needed <= half_bytes {
            self.checkpoint.note_used(half_bytes, half_bytes);
            self.checkpoint
                .advance(context.slots, self.log_dir, context.out);
            if self.checkpoint.is_done() {
                return self.switch_halves();
            }
        }
        self.overflow(context);
        true
    }

    /// Returns `false` while a write to the other half is in flight, which could land on a later one.
    fn switch_halves(&mut self) -> bool {
        if self.in_flight.iter().any(|it| it.half != self.half)
            && !Bug::JournalLapsWriteInFlight.is_planted()
        {
            return false;
        }
        (self.half, self.used) = (1 - self.half, 0);
        if !Bug::JournalRecycledEarly.is_planted() {
            self.checkpoint = Checkpoint::new(self.journaled.take());
        }
        true
    }

    /// Keeps the zeros well ahead of the commits, the next of which needs so many bytes.
    fn fill_ahead(&mut self, needed: u64, context: &mut Context<'_>) {
        let file = self.file.as_ref().expect("the journal is open");
        let wanted = FILL_FACTOR * (self.half * file.half_bytes + self.used + needed);
        let end = wanted
            .min(file.filled + FILL_BYTES_MAX)
            .next_multiple_of(file.growth_bytes)
            .min(2 * file.half_bytes);
        if end <= file.filled || self.is_growing || context.now_us < self.fill_retry_us {
            return;
        }
        self.is_growing = true;
        let log_dir = self.log_dir;
        let job = FillJournal {
            file: file.file.clone(),
            range: file.filled..end,
            size: 2 * file.half_bytes,
        };
        context.env.submit_in(
            log_dir,
            job,
            context.out,
            move |partitions: &mut Partitions, _, now, result, out| {
                let journal = partitions.journals.resume(log_dir);
                journal.is_growing = false;
                match result {
                    Ok(()) => {
                        journal.file.as_mut().expect("the journal is open").filled = end;
                        journal.fill_retry_us = 0;
                    }
                    Err(error) => {
                        if journal.fill_retry_us == 0 {
                            tracing::warn!(
                                "cannot extend a journal in log directory {log_dir}: {error}"
                            );
                        }
                        journal.fill_retry_us = now.monotonic_us + RETRY_US;
                        report_failed_disk(&partitions.env, log_dir, &error, out);
                    }
                }
            },
        );
    }

    /// Bypasses the journal for a while, or for good if its disk has failed.
    #[cold]
    fn suspend(&mut self, now: Now, error: &io::Error) {
        if self.retry_us.is_none() {
            let log_dir = self.log_dir;
            tracing::warn!(
                "cannot write a journal in log directory {log_dir}, so segments are synced one by one: {error}"
            );
        }
        self.retry_us = self.retry_us.max(Some(match is_of_the_disk(error) {
            true => u64::MAX,
            false => now.monotonic_us + RETRY_US,
        }));
    }
}

fn report_failed_disk(env: &ShardEnv, log_dir: usize, error: &io::Error, out: &mut Outbox) {
    if is_of_the_disk(error) {
        env.tell_of_log_dir(log_dir, &format!("extending a journal: {error}"), out);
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
