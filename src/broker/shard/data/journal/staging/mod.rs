//! A shard's side of staging (`store/journal/staging`): under load, gathers the small appends of a round into one write
//! of a journal, and has jobs write them to their segments in large pieces.
//!
//! A journal exists only while it is used, and a new one replaces it at the end of its lifetime. Whatever it cannot take is
//! appended to its segment as usual.

mod extents;
mod journal;
mod load;

use super::{OpenJournalFile, lifetime_us};
use crate::io::{Crc32c, Outcome, Presence, StagedFiles};
use crate::job::JobOutput;
use crate::mail::Outbox;
use crate::metrics::{Logs, StagingCounters};
use crate::shard::data::Partition;
use crate::shard::data::partitions::{PartitionSlot, Partitions, Slots, occupied};
use crate::shard_env::ShardEnv;
use crate::store::journal::JournalKind;
use crate::store::journal::staging::{JOURNAL, OpenStaging, RemoveStaging, WriteOut};
use crate::store::{Readiness, is_of_the_disk};
use crate::types::{Now, Prefetch};
use journal::{Journal, Write};
use load::Load;
use std::io;
use std::sync::Arc;

const LOG_TARGET: &str = "millstream::shard::data::partitions::staging";

/// Marks the token of a journal's write, whose operation number is the log directory. `Token` is released, so it cannot
/// have a variant for that. No [`PartitionSlot`] has this value.
pub(crate) const JOURNAL_SLOT: u32 = u32::MAX - 1;

/// How often the runs of an open journal are looked at, in microseconds.
const TICK_US: u64 = 100_000;
/// A journal without a write for so long is removed.
const IDLE_US: u64 = 10_000_000;
/// An open journal checks the free space at least so often.
const CHECK_US: u64 = 500_000;
/// After an error no journal is created for so long.
const RETRY_US: u64 = 10_000_000;

pub(crate) struct Staging {
    /// By log directory; empty while staging is off.
    journals: Vec<Journal>,
    has_unjournaled: bool,
    load: Load,
    files: Arc<StagedFiles>,
    tick_us: Option<u64>,
    counters: StagingCounters,
}

/// What [`Staging`] uses of the partitions.
pub(crate) struct StagingContext<'a> {
    env: &'a mut ShardEnv,
    slots: &'a mut Slots,
    woken: &'a mut Vec<PartitionSlot>,
    metrics: &'a mut Logs,
    crc: Crc32c,
}

/// A write of a journal that has ended. Each of its partitions is passed to [`Partitions::on_journaled`].
pub(crate) struct Journaled {
    log_dir: usize,
    write: Write,
    is_written: bool,
}

impl Journaled {
    pub(crate) fn slots(&self) -> &[PartitionSlot] {
        &self.write.slots
    }
}

impl Staging {
    pub(in crate::shard::data) fn off() -> Staging {
        Staging {
            journals: Vec::new(),
            has_unjournaled: false,
            load: Load::new(0),
            files: Arc::default(),
            tick_us: None,
            counters: StagingCounters::default(),
        }
    }

    /// Turns staging on, if it is configured. The caller then has to run every job on the overlay of the returned files.
    pub(crate) fn enable(&mut self, context: &mut StagingContext<'_>) -> Option<Arc<StagedFiles>> {
        context.env.config.staging_bytes()?;
        let log_dirs = context.env.placement.log_dirs.iter().enumerate();
        let journals = log_dirs.map(|(at, (path, _))| {
            let name = context.env.ledgers[at].journal_name(JournalKind::Staging, context.env.id);
            Journal::new(at, path.join(name).into(), context.crc)
        });
        self.journals = journals.collect();
        self.load = Load::new(context.env.config.staging_min_writes_per_second());
        Some(self.files.clone())
    }

    pub(crate) fn counters(&self) -> StagingCounters {
        self.counters
    }

    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.tick_us
    }

    /// Counts the partitions that are about to be driven. Returns whether their appends should be staged.
    #[inline]
    pub(in crate::shard::data) fn should_stage(
        &mut self,
        env: &ShardEnv,
        now: Now,
        partitions: usize,
    ) -> bool {
        self.load.count(partitions, now.monotonic_us)
            && !self.journals.is_empty()
            && !env.is_stopping()
            && !env.is_leaving
    }

    /// Adds a partition's queued batches to the next write of its journal, or prepares that for its later ones. Returns
    /// whether they were added.
    #[inline]
    pub(in crate::shard::data) fn stage(
        &mut self,
        env: &mut ShardEnv,
        now: Now,
        slot: PartitionSlot,
        partition: &mut Partition,
        prefetch: Option<Prefetch>,
        out: &mut Outbox,
    ) -> bool {
        let store = &mut partition.store;
        let Some(space) = store.staging_space() else {
            return false;
        };
        let journal = &mut self.journals[partition.log_dir];
        if journal.is_draining || !partition.state.is_serving() {
            return false;
        }
        if journal.file.is_none() {
            let log_dir = journal.log_dir;
            self.open_journal(env, now, log_dir, out);
            return false;
        }
        let readiness = store.staging_readiness();
        if readiness != Readiness::Ready {
            store.begin_staging(&journal.directory, &self.files, &mut out.operations);
            if readiness == Readiness::Unready {
                return false;
            }
        }
        let needs_entry = store.log().config().flush_messages > 1;
        if needs_entry && journal.writer.len() + space > journal.room {
            self.counters.overflows += 1;
            return false;
        }
        if let Some(prefetch) = prefetch {
            store.prefetch_run(prefetch);
        }
        if needs_entry {
            store.stage(Some(&mut journal.writer));
            journal.waiting.push(slot);
        } else {
            store.stage(None);
            journal.unjournaled.push(slot);
            self.has_unjournaled = true;
        }
        true
    }

    /// Whether [`Staging::pop_unjournaled`] has to be called before the next event.
    #[inline]
    pub(crate) fn has_unjournaled(&self) -> bool {
        self.has_unjournaled
    }

    /// The appends of one log directory that were staged without an entry, as if their write had ended.
    pub(crate) fn pop_unjournaled(&mut self, now: Now) -> Option<Journaled> {
        let journal = self
            .journals
            .iter_mut()
            .find(|it| !it.unjournaled.is_empty());
        self.has_unjournaled = journal.is_some();
        let journal = journal?;
        self.counters.appends += journal.unjournaled.len() as u64;
        Some(Journaled {
            log_dir: journal.log_dir,
            write: journal.take_unjournaled(now),
            is_written: true,
        })
    }

    /// Begins the writes that [`Staging::stage`] has prepared.
    pub(in crate::shard::data) fn write_journals(&mut self, now: Now, out: &mut Outbox) {
        for journal in &mut self.journals {
            journal.write(now, out);
        }
    }

    /// Takes the end of an operation on a journal.
    pub(crate) fn on_appended(
        &mut self,
        context: &mut StagingContext<'_>,
        now: Now,
        log_dir: usize,
        outcome: Outcome<JobOutput>,
        out: &mut Outbox,
    ) -> Option<Journaled> {
        let Outcome::Appended {
            pieces,
            result,
            took_ns,
        } = outcome
        else {
            unreachable!("a journal is only appended to");
        };
        context.metrics.appended(took_ns);
        let journal = &mut self.journals[log_dir];
        let (write, result) = journal.on_appended(pieces, result, out)?;
        match &result {
            Ok(()) => {
                self.counters.journal_writes += 1;
                self.counters.appends += write.slots.len() as u64;
            }
            Err(error) => self.on_failure(context, now, log_dir, error, out),
        }
        Some(Journaled {
            log_dir,
            write,
            is_written: result.is_ok(),
        })
    }

    /// Follows the last [`Partitions::on_journaled`] of a write.
    pub(crate) fn end_write(
        &mut self,
        context: &mut StagingContext<'_>,
        now: Now,
        journaled: Journaled,
        out: &mut Outbox,
    ) {
        let journal = &mut self.journals[journaled.log_dir];
        journal.end_write(journaled.write);
        journal.write(now, out);
        if journal.is_urgent() && !journal.is_draining {
            self.write_out(context, now, journaled.log_dir, out);
        }
    }

    /// Writes the runs that are due, drains old journals, and removes idle and drained ones.
    pub(crate) fn handle_timeout(
        &mut self,
        context: &mut StagingContext<'_>,
        now: Now,
        out: &mut Outbox,
    ) {
        self.tick_us = None;
        for log_dir in 0..self.journals.len() {
            let journal = &mut self.journals[log_dir];
            if journal.file.is_none() || context.env.failed_dirs.contains(&log_dir) {
                continue;
            }
            self.tick_us = Some(now.monotonic_us + TICK_US);
            journal.reclaim();
            journal.adjust_span();
            journal.is_draining |= now.monotonic_us >= journal.opened_us + lifetime_us(context.env);
            let is_over = journal.is_draining || now.monotonic_us >= journal.used_us + IDLE_US;
            if is_over && journal.is_unused() {
                self.remove_journal(context, log_dir, out);
            } else {
                self.write_out(context, now, log_dir, out);
            }
        }
    }

    /// Removes the journals of a shard whose logs are closed, except those with records that only they have. Returns
    /// whether that takes a job.
    pub(crate) fn close(&mut self, context: &mut StagingContext<'_>, out: &mut Outbox) -> bool {
        self.tick_us = None;
        let mut has_job = false;
        for log_dir in 0..self.journals.len() {
            let journal = &mut self.journals[log_dir];
            journal.reclaim();
            let has_failed = context.env.failed_dirs.contains(&log_dir);
            if journal.file.is_some() && journal.is_unused() && !has_failed {
                self.remove_journal(context, log_dir, out);
                has_job = true;
            }
        }
        has_job
    }

    /// The journal of a log directory, if it has entries and takes more.
    pub(crate) fn file_to_check(&self, log_dir: usize) -> Option<OpenJournalFile> {
        let journal = self.journals.get(log_dir)?;
        let open = journal.file.as_ref();
        let open = open.filter(|_| journal.was_written() && !journal.is_draining)?;
        Some(OpenJournalFile {
            kind: JournalKind::Staging,
            path: journal.directory.join(JOURNAL),
            file: open.file.clone(),
        })
    }

    /// Stops relying on a journal that has lost its name or its ledger, and writes its records to their segments.
    pub(crate) fn abandon(
        &mut self,
        context: &mut StagingContext<'_>,
        now: Now,
        (log_dir, found): (usize, &OpenJournalFile),
        presence: Presence,
        has_ledger: bool,
        out: &mut Outbox,
    ) {
        // The shard may have removed it meanwhile.
        let open = self.journals[log_dir].file.as_ref();
        if open.is_none_or(|it| it.file.number() != found.file.number()) {
            return;
        }
        let cause = match has_ledger {
            true => format!("its journal was {}", presence.participle()),
            false => "its ledger is gone".to_owned(),
        };
        self.on_failure(context, now, log_dir, &io::Error::other(cause), out);
        if !has_ledger {
            self.journals[log_dir].retry_us = u64::MAX;
        }
        self.write_out(context, now, log_dir, out);
    }

    #[cold]
    fn open_journal(&mut self, env: &mut ShardEnv, now: Now, log_dir: usize, out: &mut Outbox) {
        let journal = &mut self.journals[log_dir];
        if journal.is_changing || now.monotonic_us < journal.retry_us {
            return;
        }
        journal.is_changing = true;
        env.fence_other_log_dirs(log_dir, out);
        let job = OpenStaging {
            directory: journal.directory.clone(),
            bytes_max: env.config.staging_bytes().expect("staging is on"),
            shards: env.shards,
        };
        let then = move |partitions: &mut Partitions,
                         _: &mut (),
                         now: Now,
                         opened,
                         _: &mut Outbox| {
            let journal = &mut partitions.staging.journals[log_dir];
            journal.is_changing = false;
            match opened {
                Ok(file) => {
                    journal.open(file, now);
                    let tick_us = &mut partitions.staging.tick_us;
                    tick_us.get_or_insert(now.monotonic_us + TICK_US);
                }
                Err(error) => {
                    if journal.retry_us == 0 {
                        let directory = journal.directory.display();
                        warn!(target: LOG_TARGET, "small batches are not staged: {directory}: {error}");
                    }
                    journal.retry_us = now.monotonic_us + RETRY_US;
                }
            }
        };
        env.submit_in(log_dir, job, out, then);
    }

    fn remove_journal(
        &mut self,
        context: &mut StagingContext<'_>,
        log_dir: usize,
        out: &mut Outbox,
    ) {
        let journal = &mut self.journals[log_dir];
        let (directory, retry_us) = (journal.directory.clone(), journal.retry_us);
        *journal = Journal::new(log_dir, directory.clone(), context.crc);
        (journal.is_changing, journal.retry_us) = (true, retry_us);
        let then = move |partitions: &mut Partitions, _: &mut (), _, result, _: &mut Outbox| {
            let journal = &mut partitions.staging.journals[log_dir];
            journal.is_changing = false;
            if let Err(error) = result {
                let directory = journal.directory.display();
                warn!(target: LOG_TARGET, "{directory} stays until the next start: {error}");
            }
        };
        let has_streams = !context.env.is_stopping();
        let job = RemoveStaging {
            directory,
            has_streams,
        };
        context.env.submit_in(log_dir, job, out, then);
    }

    /// Has a job write the runs that are due, unless one is at work.
    fn write_out(
        &mut self,
        context: &mut StagingContext<'_>,
        now: Now,
        log_dir: usize,
        out: &mut Outbox,
    ) {
        let journal = &mut self.journals[log_dir];
        if journal.is_writing_out || context.env.failed_dirs.contains(&log_dir) {
            return;
        }
        let (mut segments, mut slots) = (Vec::new(), Vec::new());
        for run in journal.take_due(now) {
            if let Some(Some(partition)) = context.slots.get_mut(run.slot.index())
                && partition.store.begin_write_out(&run.file)
            {
                slots.push(run.slot);
            }
            segments.push(run.file);
        }
        if segments.is_empty() && now.monotonic_us < journal.checked_us + CHECK_US {
            return;
        }
        (journal.is_writing_out, journal.checked_us) = (true, now.monotonic_us);
        self.counters.segment_writes += segments.len() as u64;
        let job = WriteOut {
            directory: journal.directory.clone(),
            segments,
            may_use_reserve: journal.is_draining,
            // Every shard may have a journal's worth of records to write.
            free_bytes_min: journal.size() * u64::from(context.env.shards),
        };
        let then = move |partitions: &mut Partitions, _: &mut (), now, result, out: &mut Outbox| {
            let (staging, context) = &mut partitions.staging_with_context();
            staging.written_out(context, now, log_dir, &slots, result, out);
        };
        context.env.submit_in(log_dir, job, out, then);
    }

    fn written_out(
        &mut self,
        context: &mut StagingContext<'_>,
        now: Now,
        log_dir: usize,
        slots: &[PartitionSlot],
        result: io::Result<()>,
        out: &mut Outbox,
    ) {
        for slot in slots {
            occupied(context.slots, *slot).store.end_write_out();
            context.woken.push(*slot);
        }
        let journal = &mut self.journals[log_dir];
        journal.is_writing_out = false;
        journal.reclaim();
        // A journal that drains has had its try, until the next tick.
        let is_due = !journal.is_draining
            && (result.is_err() || journal.is_urgent() || journal.is_behind(now));
        if let Err(error) = &result {
            self.on_failure(context, now, log_dir, error, out);
        }
        if is_due {
            self.write_out(context, now, log_dir, out);
        }
    }

    /// Ends the use of a journal. Its runs are written as soon as that is possible.
    #[cold]
    fn on_failure(
        &mut self,
        context: &mut StagingContext<'_>,
        now: Now,
        log_dir: usize,
        error: &io::Error,
        out: &mut Outbox,
    ) {
        let journal = &mut self.journals[log_dir];
        journal.retry_us = now.monotonic_us + RETRY_US;
        if !std::mem::replace(&mut journal.is_draining, true) {
            let directory = journal.directory.display();
            warn!(target: LOG_TARGET, "small batches are no longer staged: {directory}: {error}");
        }
        if is_of_the_disk(error) {
            let why = format!("writing staged records: {error}");
            context.env.tell_of_log_dir(log_dir, &why, out);
        }
    }
}

impl Partitions {
    #[inline]
    pub(crate) fn staging_with_context(&mut self) -> (&mut Staging, StagingContext<'_>) {
        let context = StagingContext {
            env: &mut self.env,
            slots: &mut self.slots,
            woken: &mut self.woken,
            metrics: &mut self.metrics,
            crc: self.crc,
        };
        (&mut self.staging, context)
    }

    /// Returns whether the partition's log has grown.
    #[inline]
    pub(crate) fn on_journaled(
        &mut self,
        now: Now,
        journaled: &Journaled,
        slot: PartitionSlot,
        out: &mut Outbox,
    ) -> bool {
        let partition = self.slots[slot.index()].as_mut();
        let partition = partition.expect("slots outlive operations");
        let store = &mut partition.store;
        let growth = store.on_journaled(journaled.is_written, now, &mut out.operations);
        if let Some(growth) = growth {
            let (position, file) = (journaled.write.position, || store.active_file());
            self.staging.journals[journaled.log_dir].note_growth(position, slot, file, growth, now);
        }
        if partition.needs_follow_up() {
            self.follow_up(now, slot, out);
        }
        growth.is_some()
    }
}
