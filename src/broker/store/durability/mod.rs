//! Decides what a log has to sync next, and how far it is durable. It does no I/O.
//!
//! The store reports what happens, then starts every [`SyncJob`] that [`Durability::poll_sync`] yields, and hands each
//! result to [`Durability::handle_result`]. Three things make records durable: the seal of a closed segment, a flush of
//! the active one, and a commit of the shard's journal (`journal`). Invariants:
//!
//! - They may end in any order. The log is durable up to the last end that precedes every seal yet to succeed.
//! - One flush is in flight at a time, and any number of commits. Each covers what was complete when it began.
//! - Bytes of an earlier process are written again by the first sync that succeeds, and a segment's name is synced with
//!   its first flush or the beginning of its journal stream.
//! - A failure of the disk is final. After any other, a seal, flush or checkpoint waits for [`Durability::flush`]. Each may
//!   lack the space for staged bytes.
//! - Nothing that ends after the store has gone offline counts.

mod epochs;
mod journal;
mod retained;
#[cfg(test)]
mod tests;

pub(super) use epochs::EpochWrite;
pub(super) use retained::split_batches;

use super::health::Health;
use super::journal::StreamKey;
use super::unsynced::{Stretches, Unsynced};
use super::{Seal, is_of_the_disk};
use crate::io::File;
use crate::log::{DeferredSnapshot, Log, Sealed};
use crate::mutation::{Mutation, planted};
use crate::types::Offset;
use epochs::EpochCheckpoint;
use journal::JournalState;
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

#[derive(Debug)]
#[cfg_attr(test, derive(Clone))]
pub(crate) struct Durability {
    /// Bytes of the active segment that an earlier process wrote. A sync alone does not prove that they are durable.
    inherited: Range<u64>,
    /// The segment whose name is durable.
    named: Option<Offset>,
    /// A segment that was loaded with records or was truncated. The journal cannot stand in for its next sync.
    needs_own_sync: Option<Offset>,
    flush: Flush,
    /// The ends of the seals that the store holds: in flight, or about to be.
    sealing: Vec<Offset>,
    /// Seals that have failed, or wait for the end of a journal stream.
    parked: Vec<PendingSeal>,
    /// The ends of syncs that have succeeded while an earlier seal has not.
    synced_ends: Vec<Offset>,
    unsynced: Stretches,
    /// Something was postponed since the log last became more durable.
    has_postponed: bool,
    /// `partition.metadata` is to be synced before the first append.
    owes_topic_id: bool,
    epochs: EpochCheckpoint,
    /// Absent until a batch with `flush.messages` is appended on a shard.
    journal: Option<Box<JournalState>>,
    due: VecDeque<SyncJob>,
}

/// The state of the store at the time of a call.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogState {
    /// The active segment's base, and the bytes of its complete batches.
    pub(super) segment: Offset,
    pub(super) size: u64,
    /// The active segment has no file yet.
    pub(super) is_rolling: bool,
    pub(super) end: Offset,
    /// The last offset that [`Durability::handle_result`] has returned, at first the recovery point.
    pub(super) durable_end: Offset,
    /// `flush.messages` is reached, so acknowledgements wait.
    pub(super) awaits_flush: bool,
    pub(super) health: Health,
}

/// What has to be synced next.
#[derive(Clone, Debug)]
pub(super) enum SyncJob {
    /// Ends as [`Step::Seal`].
    Seal(PendingSeal),
    /// Syncs the active segment after writing `rewrite` again. Ends as [`Step::Flush`].
    Flush {
        rewrite: Range<u64>,
        with_names: bool,
    },
    /// Also syncs the partition's topic id and name, if asked to. Ends as [`Step::Stream`].
    BeginStream { id: StreamKey, with_names: bool },
    /// Syncs the journaled segment, then ends its stream if it is given. Ends as [`Step::Stream`].
    SyncJournaled { file: File, end: Option<StreamKey> },
}

/// A sync in flight.
#[derive(Clone, Debug)]
pub(super) enum Step {
    Seal(PendingSeal),
    Flush,
    Stream,
    /// The oldest that [`Durability::join_commit`] has begun.
    Commit,
}

/// A seal that has yet to succeed.
#[derive(Clone, Debug)]
pub(super) struct PendingSeal {
    job: Arc<Seal>,
    /// The producer snapshot, if the job lacks it.
    pub(super) snapshot: Option<DeferredSnapshot>,
    /// The offset up to which it makes the log durable.
    end: Offset,
}

impl PendingSeal {
    pub(super) fn job(&self) -> Arc<Seal> {
        self.job.clone()
    }
}

/// A sync whose failure has to be reported.
#[derive(Debug)]
pub(super) struct SyncFailure {
    pub(super) what: &'static str,
    pub(super) error: io::Error,
    /// The store has to go offline. Otherwise [`Durability::owes_sync`] holds.
    pub(super) is_fatal: bool,
}

impl SyncFailure {
    fn new(what: &'static str, error: io::Error) -> SyncFailure {
        SyncFailure {
            what,
            is_fatal: is_of_the_disk(&error),
            error,
        }
    }
}

/// The direct flush of the active segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Flush {
    Idle,
    Running {
        end: Offset,
        /// The segment whose name it syncs too.
        names: Option<Offset>,
    },
    /// It is to be repeated, or a checkpoint is.
    Postponed,
}

impl Durability {
    /// For a log that has just been loaded, with these bytes of its active segment after the recovery point.
    pub(super) fn new(log: &Log, inherited: Range<u64>) -> Durability {
        Durability {
            unsynced: Stretches::new(log, log.flushed(), inherited.end - inherited.start),
            inherited,
            named: None,
            needs_own_sync: Some(log.active_segment())
                .filter(|it| it.size > 0)
                .map(|it| it.base),
            flush: Flush::Idle,
            sealing: Vec::new(),
            parked: Vec::new(),
            synced_ends: Vec::new(),
            has_postponed: false,
            owes_topic_id: log.size() == 0 && !planted(Mutation::AdoptedWithoutTopicId),
            epochs: EpochCheckpoint::new(log.lacks_derived_files()),
            journal: None,
            due: VecDeque::new(),
        }
    }

    /// The next job to start. Call it until it is empty after anything that may begin a sync.
    #[inline]
    pub(super) fn poll_sync(&mut self) -> Option<SyncJob> {
        self.due.pop_front()
    }

    /// Takes the result of a sync. Returns the offset up to which the log is durable, if that has advanced.
    #[inline]
    pub(super) fn handle_result(
        &mut self,
        step: Step,
        result: io::Result<()>,
        log: &LogState,
    ) -> Result<Option<Offset>, SyncFailure> {
        let synced_end = match step {
            Step::Seal(seal) => self.seal_ended(seal, result, log),
            Step::Flush => self.flush_ended(result, log),
            Step::Stream => self.stream_job_ended(result, log).map(|()| None),
            Step::Commit => self.commit_ended(result, log),
        }?;
        Ok(synced_end.and_then(|end| self.advance(end, log)))
    }

    #[inline]
    fn advance(&mut self, synced_end: Offset, log: &LogState) -> Option<Offset> {
        let (mut durable, unsealed_end) = (synced_end, self.first_unsealed_end());
        if synced_end >= unsealed_end || !self.synced_ends.is_empty() {
            self.synced_ends.push(synced_end);
            let ends = self.synced_ends.iter().copied();
            durable = ends.filter(|end| *end < unsealed_end).max()?;
            self.synced_ends.retain(|end| *end > durable);
        }
        if durable <= log.durable_end {
            return None;
        }
        self.unsynced.durable(durable);
        self.has_postponed = false;
        Some(durable)
    }

    // -- flushes

    /// Repeats the seals and the checkpoint that have failed, and flushes what is complete unless a flush is in flight.
    pub(super) fn flush(&mut self, log: &LogState) {
        self.retry_seals(log);
        self.flush_active_segment(log);
        self.sync_journaled_segment(log);
    }

    /// Whether a sync was postponed since the log last became more durable.
    pub(super) fn has_postponed(&self) -> bool {
        self.has_postponed
    }

    /// Whether a seal or a flush waits for [`Durability::flush`].
    #[inline]
    pub(super) fn owes_sync(&self) -> bool {
        self.flush == Flush::Postponed || !self.parked.is_empty()
    }

    /// Returns whether a flush has begun.
    fn flush_active_segment(&mut self, log: &LogState) -> bool {
        if self.is_syncing_journaled_segment() || self.is_flushing() {
            return false;
        }
        self.flush = Flush::Idle;
        // During a roll, everything that is complete is being sealed.
        if log.health.is_offline() || log.is_rolling || log.end <= log.durable_end {
            return false;
        }
        let (end, with_names) = (log.end, self.named != Some(log.segment));
        let names = with_names.then_some(log.segment);
        self.flush = Flush::Running { end, names };
        self.unsynced.sync_begins(end);
        self.due.push_back(SyncJob::Flush {
            rewrite: self.inherited.clone(),
            with_names,
        });
        true
    }

    fn is_flushing(&self) -> bool {
        matches!(self.flush, Flush::Running { .. })
    }

    fn flush_ended(
        &mut self,
        result: io::Result<()>,
        log: &LogState,
    ) -> Result<Option<Offset>, SyncFailure> {
        let Flush::Running { end, names } = std::mem::replace(&mut self.flush, Flush::Idle) else {
            unreachable!("a flush is in flight");
        };
        if log.health.is_offline() {
            return Ok(None);
        }
        if let Err(error) = result {
            let failure = SyncFailure::new("a flush", error);
            if !failure.is_fatal {
                self.postpone_sync();
            }
            return Err(failure);
        }
        self.inherited = 0..0;
        self.named = names.or(self.named);
        Ok(Some(end))
    }

    // -- seals

    /// The segment in `file` is closed at `end`. Nothing from there on is durable before the returned seal, which goes to
    /// [`Durability::start_seal`] once nothing else changes the file's length.
    pub(super) fn close_segment(
        &mut self,
        directory: PathBuf,
        sealed: Sealed,
        file: File,
        end: Offset,
    ) -> PendingSeal {
        self.unsynced.sync_begins(end);
        self.sealing.push(end);
        let job = Arc::new(Seal {
            directory,
            sealed,
            file,
            doubted: std::mem::take(&mut self.inherited),
        });
        PendingSeal {
            job,
            snapshot: None,
            end,
        }
    }

    pub(super) fn start_seal(&mut self, seal: PendingSeal, log: &LogState) {
        if self.retire_stream(seal.job.sealed.base, log) {
            self.release(&seal);
            self.parked.push(seal);
        } else {
            self.due.push_back(SyncJob::Seal(seal));
        }
    }

    pub(super) fn retry_seals(&mut self, log: &LogState) {
        for seal in std::mem::take(&mut self.parked) {
            self.sealing.push(seal.end);
            self.start_seal(seal, log);
        }
    }

    fn seal_ended(
        &mut self,
        seal: PendingSeal,
        result: io::Result<()>,
        log: &LogState,
    ) -> Result<Option<Offset>, SyncFailure> {
        self.release(&seal);
        // An earlier seal may be the one that failed.
        if log.health.is_offline() {
            return Ok(None);
        }
        let Err(error) = result else {
            return Ok(Some(seal.end));
        };
        let failure = SyncFailure::new("sealing a segment", error);
        if !failure.is_fatal {
            self.parked.push(seal);
        }
        Err(failure)
    }

    /// The store has handed a seal back. Two may have the same end, if the log is closed with an empty active segment.
    fn release(&mut self, seal: &PendingSeal) {
        let position = self.sealing.iter().position(|end| *end == seal.end);
        self.sealing
            .swap_remove(position.expect("the store held the seal"));
    }

    /// Whether a seal is in flight, or about to be.
    pub(super) fn has_running_seals(&self) -> bool {
        !self.sealing.is_empty()
    }

    /// The end of the first segment whose seal has yet to write its indexes. A flush may have reached that end.
    pub(super) fn first_unsealed_end(&self) -> Offset {
        let parked = self.parked.iter().map(|seal| seal.end);
        let ends = self.sealing.iter().copied().chain(parked);
        ends.min().unwrap_or(Offset(i64::MAX))
    }

    /// Whether a seal that has yet to succeed may be that of the segment with this base.
    fn may_be_sealed(&self, segment: Offset) -> bool {
        let parked = self.parked.iter().map(|seal| &seal.end);
        self.sealing.iter().chain(parked).any(|end| *end > segment)
    }

    /// Whether a sync still needs the files of the segment with these offsets.
    pub(super) fn pins_segment(&self, offsets: Range<Offset>) -> bool {
        self.sealing.contains(&offsets.end) || self.has_stream(offsets.start)
    }

    /// The segment with this end is out of the log, so its failed seal need not be repeated.
    pub(super) fn segment_deleted(&mut self, end: Offset) {
        self.parked.retain(|seal| seal.end != end);
    }

    /// The store has gone offline.
    pub(super) fn abandon_seals(&mut self) {
        self.parked.clear();
    }

    // -- reports, and the files beside the segments

    #[inline]
    pub(super) fn appended(&mut self, log: &Log, bytes: u64) {
        self.unsynced.appended(log, bytes);
    }

    pub(super) fn at_risk(&self, log: &Log) -> Unsynced {
        self.unsynced.at_risk(log)
    }

    /// Notes a failure that is retried later. Returns whether it is the first since the log last became more durable.
    pub(super) fn note_postponed(&mut self) -> bool {
        !std::mem::replace(&mut self.has_postponed, true)
    }

    #[inline]
    pub(super) fn owes_topic_id(&self) -> bool {
        self.owes_topic_id
    }

    pub(super) fn topic_id_synced(&mut self) {
        self.owes_topic_id = false;
    }

    pub(crate) fn epochs(&self) -> &EpochCheckpoint {
        &self.epochs
    }

    pub(super) fn epochs_mut(&mut self) -> &mut EpochCheckpoint {
        &mut self.epochs
    }
}
