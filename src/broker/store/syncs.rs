//! Runs the seals, flushes and journal steps that [`Durability`] decides on.

use super::durability::{Durability, LogState, Step, SyncJob};
use super::journal::{Guarded, Link, LogChange};
use super::{Background, Event, Store, Unsynced, is_of_the_disk, jobs};
use crate::job::{Job, Operations};
use crate::log::{DeferredSnapshot, Sealed};
use crate::random::Random;
use crate::types::Offset;
use std::io;

impl Store {
    #[inline]
    pub(crate) fn durability(&self) -> &Durability {
        &self.durability
    }

    /// What a power cut would take now.
    pub fn unsynced(&self) -> Unsynced {
        self.durability.at_risk(&self.log)
    }

    /// Whether a seal or a flush is to be tried again by [`Store::flush`].
    #[inline]
    pub fn owes_sync(&self) -> bool {
        self.durability.owes_sync()
    }

    /// Makes durable what is complete and not durable, unless that is being done.
    pub(crate) fn begin_flush(&mut self, out: &mut Operations) {
        self.run_syncs(out, Durability::flush);
    }

    /// Flushes what is complete if acknowledgements wait for it. On a shard, [`Store::advance_flushes`] does that.
    #[inline(always)]
    pub(super) fn flush_if_awaited(&mut self, out: &mut Operations) {
        if self.log.wants_flush().is_some() {
            if self.in_flight.is_on_shard() {
                self.durability.await_flushes();
            } else {
                self.begin_flush(out);
            }
        }
    }

    /// Seals the segment in the active file, which ends at `end`.
    pub(super) fn seal(
        &mut self,
        sealed: Sealed,
        snapshot: Option<DeferredSnapshot>,
        end: Offset,
        out: &mut Operations,
    ) {
        if self.durability.epochs().is_stale() {
            self.write_epochs(out);
        }
        let (directory, file) = (self.directory.clone(), self.active_file());
        let mut seal = self.durability.close_segment(directory, sealed, file, end);
        seal.snapshot = snapshot;
        if let Some(seal) = self.in_flight.hold_for_allocation(seal) {
            self.run_syncs(out, |durability, log| durability.start_seal(seal, log));
        }
    }

    /// Begins the flush and the checkpoint that are due. Returns whether the store has newly queued for a commit.
    /// `random` is absent if the journal is off.
    pub(crate) fn advance_flushes(
        &mut self,
        random: Option<&mut Random>,
        out: &mut Operations,
    ) -> bool {
        let (log, active) = (self.log_state(), self.active.file());
        let wants_commit = self.durability.advance_flushes(&log, active, random);
        self.submit_syncs(out);
        if wants_commit {
            let operation = self.in_flight.next_number();
            self.durability.queue_for_commit(operation);
        }
        wants_commit
    }

    /// Syncs what is durable only in the journal.
    pub(crate) fn begin_checkpoint(&mut self, out: &mut Operations) {
        self.run_syncs(out, Durability::begin_checkpoint);
    }

    /// Begins to void the journal entries of a segment. Returns whether it has a stream.
    pub(crate) fn retire_stream(&mut self, segment: Offset, out: &mut Operations) -> bool {
        self.run_syncs(out, |durability, log| {
            durability.retire_stream(segment, log)
        })
    }

    pub(super) fn sync_ended(
        &mut self,
        step: Step,
        result: io::Result<()>,
        out: &mut Operations,
    ) -> Option<Event> {
        let is_flush = matches!(step, Step::Flush);
        let is_seal = matches!(step, Step::Seal(_));
        let log = self.log_state();
        let durable_end = match self.durability.handle_result(step, result, &log) {
            Ok(durable_end) => durable_end,
            Err(failure) if failure.is_fatal => {
                let is_disk = is_of_the_disk(&failure.error);
                return Some(self.fail_for_good(failure.what, &failure.error, is_disk));
            }
            Err(failure) => {
                self.put_off(failure.what, &failure.error);
                return None;
            }
        };
        if let Some(end) = durable_end {
            self.log.set_flushed(end);
        }
        self.submit_syncs(out);
        if is_seal {
            self.update_segment_list(out);
        }
        // After a failed seal the next flush would be no better: the caller says when to retry.
        if is_flush && !self.is_offline() && !self.owes_sync() {
            self.flush_if_awaited(out);
        }
        durable_end.map(|to| Event::Durable { to })
    }

    /// Tells [`Durability`] of an event, and submits the syncs that it causes.
    pub(super) fn run_syncs<T>(
        &mut self,
        out: &mut Operations,
        event: impl FnOnce(&mut Durability, &LogState) -> T,
    ) -> T {
        let log = self.log_state();
        let answer = event(&mut self.durability, &log);
        self.submit_syncs(out);
        answer
    }

    #[inline]
    fn submit_syncs(&mut self, out: &mut Operations) {
        while let Some(job) = self.durability.poll_sync() {
            let (in_flight, directory) = (&mut self.in_flight, &self.directory);
            match job {
                SyncJob::Seal(seal) => {
                    let (job, snapshot) = (seal.job(), seal.snapshot.clone());
                    let step = Background::Syncing(Step::Seal(seal));
                    match snapshot {
                        None => self.submit_seal(step, job, out),
                        Some(snapshot) => {
                            let job = jobs::SealWithSnapshot {
                                seal: job,
                                snapshot,
                            };
                            self.submit_seal(step, job, out);
                        }
                    }
                }
                SyncJob::Flush {
                    rewrite,
                    with_names,
                } => {
                    let job = jobs::Flush {
                        file: self.active.file().clone(),
                        doubted: rewrite,
                        names: with_names.then(|| directory.clone()),
                    };
                    in_flight.submit(Background::Syncing(Step::Flush), job, out);
                }
                SyncJob::BeginStream { id, with_names } => {
                    let job = Link::of(&mut self.journal).begin_stream(id, directory, with_names);
                    in_flight.submit(Background::Syncing(Step::Stream), job, out);
                }
                SyncJob::SyncJournaled { file, end } => {
                    let job = Link::of(&mut self.journal).sync_segment(file, directory, end);
                    in_flight.submit(Background::Syncing(Step::Stream), job, out);
                }
            }
        }
    }

    /// Submits either kind of seal, behind the journal's guard if it needs one.
    fn submit_seal<J>(&mut self, step: Background, job: J, out: &mut Operations)
    where
        J: Job<Output = io::Result<()>>,
    {
        let change = LogChange::Seal;
        match &self.journal {
            Some(link) if link.ledger.guards(&self.directory, change) => {
                let logs = vec![(link.ledger.clone(), self.directory.clone())];
                self.in_flight
                    .submit(step, Guarded { logs, change, job }, out);
            }
            _ => {
                self.in_flight.submit(step, job, out);
            }
        }
    }

    #[inline]
    pub(super) fn log_state(&self) -> LogState {
        let active = self.log.active_segment();
        LogState {
            segment: active.base,
            size: active.size,
            is_rolling: self.active.is_rolling(),
            end: self.log.log_end(),
            durable_end: self.log.flushed(),
            // Records that wait for a flush get it, also if `flush.messages` is raised or removed meanwhile.
            awaits_flush: self.log.wants_flush().is_some()
                || self.log.replica_end() < self.log.log_end(),
            health: self.health,
        }
    }
}
