//! A shard's side of the durable journals (`store/journal`): gathers the flushes of a round into a commit, which other
//! shards may join too (`writer`), and runs its checkpoints.
//!
//! Several commits may be in flight per journal (`pacing`). A shard ends its parts of them in the order in which they
//! began, whatever the order of their writes. Partitions are listed by slot. A queued slot may have been vacated or reused
//! since, so its store decides whether anything is to be done; a store with a commit in flight stays.

mod checkpoint;
mod pacing;
mod space;
mod writer;

pub(crate) use space::Lap;
pub(crate) use writer::SharedJournal;

use crate::io::{Crc32c, DurableWrite, File, Presence};
use crate::mail::Outbox;
use crate::metrics::JournalCounters;
use crate::mutation::bug::Bug;
use crate::shard::data::Activity;
use crate::shard::data::partition::Partition;
use crate::shard::data::partitions::{PartitionSlot, Partitions, Slots, occupied};
use crate::shard_env::ShardEnv;
use crate::store::journal::JournalKind;
use crate::store::{Event, NotJoined, Store};
use crate::types::{Now, ShardId};
use checkpoint::Checkpoint;
use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use writer::{CommitResult, Room, Submitted, Writer};

const LOG_TARGET: &str = "millstream::shard::data::partitions::group_commit";

/// A shard that finds the journal locked does other work for so long, in microseconds.
const CONTENDED_US: u64 = 20;

pub(crate) struct Journals {
    shard: ShardId,
    /// By log directory; empty if the journal is off.
    all: Vec<(SharedJournal, Journal)>,
    /// One of them may have something to begin.
    pub(in crate::shard::data) is_due: bool,
    /// When flushes may join a commit, or a commit or an erasure may go on.
    due_us: Option<u64>,
}

/// One shard's part of a journal.
#[derive(Default)]
struct Journal {
    log_dir: usize,
    /// Partitions that wait for a commit.
    queue: VecDeque<PartitionSlot>,
    /// The oldest first.
    in_flight: VecDeque<PendingCommit>,
    /// While some are in flight in a shared journal, further flushes gather here until this time.
    next_join_us: u64,
    /// It has opened a commit or ended a write, and so has to see that the open commit is submitted.
    is_in_charge: bool,
    /// Of the current lap and the previous one.
    checkpoints: Vec<Checkpoint>,
    /// When it looks after the journal's erasure, as every shard does that has written to it.
    erasure_us: Option<u64>,
    counters: JournalCounters,
}

struct PendingCommit {
    slots: Vec<PartitionSlot>,
    result: CommitResult,
}

/// A commit whose write has ended, as have all earlier ones.
pub(crate) struct EndedCommit {
    slots: std::vec::IntoIter<PartitionSlot>,
    result: io::Result<()>,
}

/// A journal of either kind that records may depend on.
#[derive(Debug)]
pub(crate) struct OpenJournalFile {
    pub(crate) kind: JournalKind,
    pub(crate) path: PathBuf,
    pub(crate) file: File,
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
    ) -> Option<(PartitionSlot, Option<Event>)> {
        let slot = self.slots.next()?;
        let result = match &mut self.result {
            Ok(()) => Ok(()),
            // The first store reports a failed disk for the whole directory.
            Err(error) => Err(std::mem::replace(error, error.kind().into())),
        };
        let store = &mut occupied(&mut partitions.slots, slot).store;
        let event = store.end_oldest_commit(result, &mut out.operations);
        if self.result.is_err() {
            partitions.follow_up(now, slot, out);
        }
        Some((slot, event))
    }
}

impl Journals {
    pub(in crate::shard::data) fn new(env: &ShardEnv) -> Journals {
        let count = env
            .config
            .journal_bytes()
            .map_or(0, |_| env.placement.log_dirs.len());
        let journals = (0..count).map(|log_dir| Journal {
            log_dir,
            ..Journal::default()
        });
        Journals {
            shard: env.id,
            all: journals.map(|it| (SharedJournal::default(), it)).collect(),
            is_due: false,
            due_us: None,
        }
    }

    /// Replaces the shard's own journals by the broker's, one for each log directory.
    pub(crate) fn share(&mut self, journals: &[SharedJournal]) {
        for ((own, _), shared) in self.all.iter_mut().zip(journals) {
            *own = shared.clone();
        }
    }

    #[inline]
    pub(in crate::shard::data) fn is_on(&self) -> bool {
        !self.all.is_empty()
    }

    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    /// Its deadline has passed, or another shard has news for it.
    pub(crate) fn wake(&mut self) {
        (self.is_due, self.due_us) = (self.is_on(), None);
    }

    /// To be called after each of its jobs and messages, until it returns nothing.
    pub(crate) fn pop_ended(&mut self) -> Option<EndedCommit> {
        self.all.iter_mut().find_map(|(_, journal)| {
            let ended = journal
                .in_flight
                .iter()
                .position(|it| it.result.get().is_some());
            let ended = ended.filter(|at| *at == 0 || Bug::JournalWritesEndUnordered.is_planted());
            let commit = journal.in_flight.remove(ended?)?;
            let result = commit.result.get()?.as_ref().copied().map_err(copy_error);
            match result {
                Ok(()) => journal.counters.flushes += commit.slots.len() as u64,
                Err(_) => journal.counters.overflows += commit.slots.len() as u64,
            }
            Some(EndedCommit {
                slots: commit.slots.into_iter(),
                result,
            })
        })
    }

    /// The journal whose job has ended.
    fn resume(&mut self, log_dir: usize) -> &SharedJournal {
        let (shared, journal) = &self.all[log_dir];
        self.is_due |= !journal.queue.is_empty();
        shared
    }

    fn on_written(
        &mut self,
        now: Now,
        log_dir: usize,
        submitted: Submitted,
        written: (DurableWrite, io::Result<()>),
        out: &mut Outbox,
    ) {
        let (shared, journal) = &mut self.all[log_dir];
        if let (write, Ok(())) = &written {
            journal.counters.commits += 1;
            journal.counters.bytes += write.buffer.len() as u64;
        }
        let mut writer = shared.lock();
        writer.on_written(now, self.shard, submitted, written, out);
        journal.is_in_charge = writer.has_open_commit();
        self.is_due |= journal.is_in_charge || !journal.queue.is_empty();
    }

    /// The laps that a partition of this log directory may have entries in, for [`Journals::adopt`] on another shard.
    pub(crate) fn owed_laps(&self, log_dir: usize) -> Vec<Arc<Lap>> {
        let checkpoints = self
            .all
            .get(log_dir)
            .into_iter()
            .flat_map(|(_, it)| &it.checkpoints);
        checkpoints.map(|it| it.lap.clone()).collect()
    }

    /// Includes a partition that has arrived in the checkpoints of those laps.
    pub(crate) fn adopt(&mut self, log_dir: usize, slot: PartitionSlot, laps: Vec<Arc<Lap>>) {
        if let Some((shared, journal)) = self.all.get_mut(log_dir).filter(|_| !laps.is_empty()) {
            shared.lock().add_debtor(self.shard);
            for lap in &laps {
                journal.checkpoint_of(lap).journaled.insert(slot);
            }
            self.is_due = true;
        }
    }

    /// The journal of a log directory, if it is in use. One that was removed is first given up if nothing needs it.
    pub(crate) fn file_to_check(&self, log_dir: usize) -> Option<OpenJournalFile> {
        let mut writer = self.all.get(log_dir)?.0.lock();
        writer.renew_if_released();
        writer.file_in_use()
    }

    /// Stops relying on a journal that has lost its name or its ledger, and syncs all segments with entries in it.
    pub(crate) fn abandon(
        &mut self,
        log_dir: usize,
        journal: &OpenJournalFile,
        presence: Presence,
        has_ledger: bool,
        out: &mut Outbox,
    ) {
        let is_renewable = has_ledger && presence == Presence::Removed;
        let mut writer = self.all[log_dir].0.lock();
        if writer.abandon(&journal.file, is_renewable, self.shard, out)
            && presence != Presence::InPlace
        {
            let (path, fate) = (journal.path.display(), presence.participle());
            error!(target: LOG_TARGET, "{path} was {fate}: the segments with records in it are synced");
        }
        self.is_due = true;
    }

    pub(crate) fn counters(&self) -> JournalCounters {
        let sum = |value: fn(&JournalCounters) -> u64| {
            self.all.iter().map(|(_, it)| value(&it.counters)).sum()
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
    pub(in crate::shard::data) fn advance_flushes(
        &mut self,
        env: &mut ShardEnv,
        slot: PartitionSlot,
        partition: &mut Partition,
        out: &mut Outbox,
    ) {
        let journal = self.all.get_mut(partition.log_dir);
        let random = journal.is_some().then_some(&mut env.random);
        let is_queued = partition.store.advance_flushes(random, &mut out.operations);
        if let Some((_, journal)) = journal {
            if is_queued {
                journal.queue.push_back(slot);
            }
            self.is_due |= is_queued || journal.checkpoints.iter().any(|it| it.is_syncing(slot));
        }
    }

    #[inline(never)]
    pub(in crate::shard::data) fn drive(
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
        let due_us = self.all.iter_mut().filter_map(|(shared, journal)| {
            let due_us = journal.serve(shared, context);
            journal.advance_erasure(shared, context);
            journal.advance_checkpoints(context);
            due_us.into_iter().chain(journal.erasure_us).min()
        });
        (self.is_due, self.due_us) = (false, due_us.min());
    }
}

impl Journal {
    /// Returns when to call it again, unless the end of a job or a message decides that.
    fn serve(&mut self, shared: &SharedJournal, context: &mut Context<'_>) -> Option<u64> {
        let now_us = context.now_us;
        if !self.is_in_charge {
            self.queue.front()?;
            if now_us < self.next_join_us && !self.in_flight.is_empty() {
                return Some(self.next_join_us);
            }
        }
        let Some(mut writer) = shared.try_lock() else {
            return Some(now_us + CONTENDED_US);
        };
        let (writer, commits) = (&mut *writer, self.in_flight.len());
        let is_served = self.serve_queue(writer, context);
        let Context { env, out, .. } = context;
        self.is_in_charge &= !writer.submit(self.log_dir, env, now_us, out);
        if self.in_flight.len() > commits {
            writer.fill_ahead((self.log_dir, 0), env, now_us, out);
        }
        if !is_served {
            writer.wait(env.id);
        }
        self.erasure_us = self.erasure_us.or_else(|| writer.erasure_due_us(now_us));
        // If a write has to end first, its shard takes charge.
        let due_us = writer.next_write_us();
        self.is_in_charge &= due_us.is_some();
        due_us.filter(|due_us| now_us < *due_us && (self.is_in_charge || !is_served))
    }

    fn advance_erasure(&mut self, shared: &SharedJournal, context: &mut Context<'_>) {
        let now_us = context.now_us;
        if self
            .erasure_us
            .take_if(|due_us| *due_us <= now_us)
            .is_none()
            || context.env.is_stopping()
            || context.env.failed_dirs.contains(&self.log_dir)
        {
            return;
        }
        self.erasure_us = match shared.try_lock() {
            Some(mut writer) => {
                writer.advance_erasure(self.log_dir, context.env, now_us, context.out);
                writer.erasure_due_us(now_us)
            }
            None => Some(now_us + CONTENDED_US),
        };
    }

    /// Returns `false` if flushes have to wait.
    fn serve_queue(&mut self, writer: &mut Writer, context: &mut Context<'_>) -> bool {
        let (log_dir, now_us) = (self.log_dir, context.now_us);
        let is_shared = !self.queue.is_empty() && writer.is_shared_by(context.env.id, now_us);
        while let Some(&slot) = self.queue.front() {
            // A shutdown that has closed the logs waits for no further job.
            if queued_store(context.slots, log_dir, slot).is_none() {
                self.queue.pop_front();
            } else if writer.is_bypassed(now_us) {
                self.overflow(context);
            } else if writer.space().is_none() {
                writer.open_file(log_dir, context.env, context.out);
                return false;
            } else if !is_shared && writer.next_write_us().is_none_or(|it| now_us < it) {
                // The later a flush joins, the more appends it covers.
                return false;
            } else if let Some(needed) = self.join(writer, is_shared, context) {
                let has_room = match writer.has_open_commit() {
                    true => writer.submit(log_dir, context.env, now_us, context.out),
                    false => self.make_room(writer, needed, context),
                };
                if !has_room {
                    return false;
                }
            }
        }
        true
    }

    /// Has the first queued flush sync its segment.
    fn overflow(&mut self, context: &mut Context<'_>) {
        if let Some(slot) = self.queue.pop_front()
            && let Some(store) = queued_store(context.slots, self.log_dir, slot)
        {
            self.counters.overflows += 1;
            store.bypass_journal(&mut context.out.operations);
        }
    }

    /// Adds the queued flushes to the open commit. If one does not fit, returns the bytes that the commit would need.
    fn join(
        &mut self,
        writer: &mut Writer,
        is_shared: bool,
        context: &mut Context<'_>,
    ) -> Option<u64> {
        self.is_in_charge |= !writer.has_open_commit();
        let open = writer.begin_join(context.crc);
        let (mut slots, mut needed) = (Vec::with_capacity(self.queue.len()), None);
        while let Some(slot) = self.queue.pop_front() {
            let Some(store) = queued_store(context.slots, self.log_dir, slot) else {
                continue;
            };
            match store.join_commit(&mut open.commit) {
                Ok(()) => slots.push(slot),
                Err(NotJoined::Ineligible) => store.bypass_journal(&mut context.out.operations),
                Err(NotJoined::Needs(bytes)) => {
                    self.queue.push_front(slot);
                    needed = Some(bytes);
                    break;
                }
            }
        }
        let result = open.result.clone();
        writer.end_join((!slots.is_empty()).then_some(context.env.id));
        if !slots.is_empty() {
            let checkpoint = self.checkpoint_of(&writer.space().expect("the journal is open").lap);
            slots
                .iter()
                .for_each(|slot| checkpoint.journaled.insert(*slot));
            self.in_flight.push_back(PendingCommit { slots, result });
            if is_shared && needed.is_none() {
                self.next_join_us = context.now_us + writer.pacing.spacing_us() / 2;
            }
        }
        needed
    }

    /// Finds room for the first queued flush, or lets it overflow. Returns `false` if it has to wait for a job instead.
    fn make_room(&mut self, writer: &mut Writer, needed: u64, context: &mut Context<'_>) -> bool {
        let (now_us, flush) = (context.now_us, (self.log_dir, needed));
        let mut room = writer.find_room(flush, context.env, now_us, context.out);
        if matches!(room, Room::InNextLap) {
            self.advance_checkpoints(context);
            room = match writer.erase_released(self.log_dir, context.env, now_us, context.out) {
                true => Room::Awaited,
                false => writer.begin_lap(),
            };
        }
        match room {
            Room::Found => {}
            Room::Awaited => return false,
            Room::InNextLap | Room::Nowhere => self.overflow(context),
        }
        true
    }

    fn checkpoint_of(&mut self, lap: &Arc<Lap>) -> &mut Checkpoint {
        let known = self
            .checkpoints
            .iter()
            .position(|it| Arc::ptr_eq(&it.lap, lap));
        let at = known.unwrap_or_else(|| {
            self.checkpoints.push(Checkpoint::new(lap.clone()));
            self.checkpoints.len() - 1
        });
        &mut self.checkpoints[at]
    }

    fn advance_checkpoints(&mut self, context: &mut Context<'_>) {
        (self.checkpoints).retain_mut(|it| !it.advance(context.slots, self.log_dir, context.out));
    }
}

/// Each shard of a commit gets the error of its write.
#[cold]
fn copy_error(error: &io::Error) -> io::Error {
    let described = || io::Error::new(error.kind(), error.to_string());
    error
        .raw_os_error()
        .map_or_else(described, io::Error::from_raw_os_error)
}

fn store_in(slots: &mut Slots, log_dir: usize, slot: PartitionSlot) -> Option<&mut Store> {
    let partition = slots.get_mut(slot.index())?.as_mut()?;
    (partition.log_dir == log_dir && !partition.state.is_running(Activity::Reopen))
        .then_some(&mut partition.store)
}

fn queued_store(slots: &mut Slots, log_dir: usize, slot: PartitionSlot) -> Option<&mut Store> {
    store_in(slots, log_dir, slot).filter(|store| store.durability().is_queued_for_commit())
}
