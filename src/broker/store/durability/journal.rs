//! The flushes that `flush.messages` demands of a store on a shard: through the journal where possible, else directly.
//!
//! The first flush of a segment is direct, and makes its name durable. Syncs of a marked segment never overlap, and its
//! seal waits for them: the kernel reports a failed writeback to only one sync, and the other would prove nothing.

use super::{Durability, LogState, SyncFailure, SyncJob};
use crate::io::{File, FileRange};
use crate::random::Random;
use crate::store::journal::{MarkerId, MarkerKind, SegmentRange};
use crate::types::Offset;
use std::io;

/// A larger flush bypasses the journal: writing its bytes twice would cost more than a sync of its own.
pub(super) const JOURNALED_BYTES_MAX: u64 = 128 * 1024;

#[derive(Clone, Default, Debug)]
pub(super) struct JournalState {
    marker: Option<Marker>,
    /// The segment and its size when the last flush began.
    covered: Option<(Offset, u64)>,
    commit: Commit,
}

/// The flush that goes through the journal.
#[derive(Clone, Copy, Default, Debug)]
enum Commit {
    #[default]
    Idle,
    /// It waits for the next commit, under this operation number.
    Queued(u32),
    Running {
        end: Offset,
    },
}

/// A segment that has a marker, or may have one.
#[derive(Clone, Debug)]
struct Marker {
    id: MarkerId,
    segment: Offset,
    file: File,
    job: Option<MarkerJob>,
    is_durable: bool,
    /// The segment gets no more entries, and the marker is to be removed.
    is_retired: bool,
    /// Positions in the segment: the end of its entries, of what a checkpoint waits for, of the latest sync, and of the
    /// latest sync that has succeeded.
    journaled: u64,
    wanted: u64,
    syncing: u64,
    synced: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum MarkerJob {
    Create,
    Checkpoint,
    Remove,
}

impl Durability {
    /// From now on [`Durability::advance_flushes`] follows each completion.
    #[inline]
    pub(in crate::store) fn await_flushes(&mut self) {
        self.journal_mut();
    }

    /// Whether `Store::advance_flushes` has to follow each completion.
    #[inline]
    pub(crate) fn has_awaited_flushes(&self) -> bool {
        self.journal.is_some()
    }

    /// Begins the flush and the checkpoint that are due. Returns whether the flush is one for
    /// [`Durability::queue_for_commit`] instead. `random` is absent if the journal is off.
    pub(in crate::store) fn advance_flushes(
        &mut self,
        log: &LogState,
        active: &File,
        random: Option<&mut Random>,
    ) -> bool {
        if log.health.is_offline() {
            return false;
        }
        self.sync_marked_segment(log);
        if self.is_queued_for_commit() || !self.is_flush_due(log) {
            return false;
        }
        if self.journal_bytes(log).is_some() {
            return true;
        }
        let is_small = self
            .uncovered_bytes(log)
            .is_none_or(|bytes| bytes <= JOURNALED_BYTES_MAX);
        if self.flush_directly(log)
            && is_small
            && let Some(random) = random
        {
            self.mark_active_segment(log, active, random);
        }
        false
    }

    pub(in crate::store) fn queue_for_commit(&mut self, operation: u32) {
        self.journal_mut().commit = Commit::Queued(operation);
    }

    /// The operation number of the flush that waits for the next commit.
    pub(in crate::store) fn queued_operation(&self) -> Option<u32> {
        match self.journal.as_ref()?.commit {
            Commit::Queued(operation) => Some(operation),
            Commit::Idle | Commit::Running { .. } => None,
        }
    }

    pub(crate) fn is_queued_for_commit(&self) -> bool {
        self.queued_operation().is_some()
    }

    /// The size of the next flush, if the journal may take it.
    pub(in crate::store) fn journal_bytes(&self, log: &LogState) -> Option<u64> {
        let marker = self.marker()?;
        let is_marked = marker.segment == log.segment && marker.is_durable && !marker.is_retired;
        let has_durable_start = self.named == Some(log.segment) && self.inherited.is_empty();
        let bytes = self
            .uncovered_bytes(log)
            .filter(|bytes| (1..=JOURNALED_BYTES_MAX).contains(bytes));
        bytes.filter(|_| is_marked && has_durable_start && !log.health.is_offline())
    }

    /// Gives the [`Durability::journal_bytes`] of the queued flush to a commit. Returns its operation number too.
    pub(in crate::store) fn join_commit(
        &mut self,
        length: u64,
        log: &LogState,
    ) -> (u32, SegmentRange) {
        let operation = self.queued_operation().expect("the flush is queued");
        self.unsynced.sync_begins(log.end);
        let state = self.journal_mut();
        state.commit = Commit::Running { end: log.end };
        state.covered = Some((log.segment, log.size));
        let marker = state.marker.as_mut().expect("the segment is marked");
        marker.journaled = log.size;
        let range = SegmentRange {
            marker: marker.id,
            segment: log.segment,
            range: FileRange {
                file: marker.file.clone(),
                position: log.size - length,
                length,
            },
        };
        (operation, range)
    }

    /// The journal does not take the queued flush.
    pub(in crate::store) fn bypass_journal(&mut self, log: &LogState) {
        if self.is_queued_for_commit() {
            self.journal_mut().commit = Commit::Idle;
        }
        if self.is_flush_due(log) {
            self.flush_directly(log);
        }
    }

    /// Syncs what is durable only in the journal.
    pub(in crate::store) fn begin_checkpoint(&mut self, log: &LogState) {
        if let Some(marker) = self.marker_mut() {
            marker.wanted = marker.journaled;
            self.sync_marked_segment(log);
        }
    }

    /// Whether that sync has yet to succeed. For a store that is offline it never does.
    pub(crate) fn owes_checkpoint(&self) -> bool {
        self.marker()
            .is_some_and(|marker| marker.synced < marker.wanted)
    }

    /// Begins to void the journal entries of a segment. Returns whether it has a marker.
    pub(in crate::store) fn retire_marker(&mut self, segment: Offset, log: &LogState) -> bool {
        let Some(marker) = self.marker_mut().filter(|marker| marker.segment == segment) else {
            return false;
        };
        marker.is_retired = true;
        self.sync_marked_segment(log);
        true
    }

    /// Makes the next flush a direct one.
    pub(in crate::store) fn require_direct_flush(&mut self) {
        if let Some(state) = &mut self.journal {
            state.covered = None;
        }
    }

    pub(super) fn has_marker(&self, segment: Offset) -> bool {
        self.marker()
            .is_some_and(|marker| marker.segment == segment)
    }

    pub(super) fn is_syncing_marked_segment(&self) -> bool {
        matches!(
            self.marker().and_then(|marker| marker.job),
            Some(MarkerJob::Checkpoint | MarkerJob::Remove)
        )
    }

    pub(super) fn commit_ended(
        &mut self,
        result: io::Result<()>,
        log: &LogState,
    ) -> Result<Option<Offset>, SyncFailure> {
        let Commit::Running { end } = std::mem::take(&mut self.journal_mut().commit) else {
            unreachable!("a commit is in flight");
        };
        if log.health.is_offline() {
            return Ok(None);
        }
        match result.map_err(|error| SyncFailure::new("a flush", error)) {
            Ok(()) => Ok(Some(end)),
            Err(failure) if failure.is_fatal => Err(failure),
            Err(_) => {
                self.require_direct_flush();
                Ok(None)
            }
        }
    }

    pub(super) fn marker_job_ended(
        &mut self,
        result: io::Result<()>,
        log: &LogState,
    ) -> Result<(), SyncFailure> {
        let marker = self.marker_mut().expect("a marker outlives its jobs");
        let job = marker.job.take().expect("a marker's job is in flight");
        if log.health.is_offline() {
            return Ok(());
        }
        let result = result.map_err(|error| SyncFailure::new("a flush", error));
        match (job, result) {
            (MarkerJob::Create, Ok(())) => marker.is_durable = true,
            (MarkerJob::Checkpoint, Ok(())) => {}
            (MarkerJob::Remove, Ok(())) => {
                self.journal_mut().marker = None;
                self.retry_seals(log);
            }
            // The next direct flush tries again.
            (MarkerJob::Create, Err(failure)) if !failure.is_fatal => {}
            (_, Err(failure)) => {
                return Err(SyncFailure {
                    is_fatal: true,
                    ..failure
                });
            }
        }
        Ok(())
    }

    fn is_flush_due(&self, log: &LogState) -> bool {
        let commit = self.journal.as_ref().map(|state| state.commit);
        log.awaits_flush
            && self.uncovered_bytes(log) != Some(0)
            && !self.is_flushing()
            && !matches!(commit, Some(Commit::Running { .. }))
            && self.first_unsealed_end() != log.end
    }

    /// The bytes appended to the active segment since its last flush began.
    fn uncovered_bytes(&self, log: &LogState) -> Option<u64> {
        let (segment, size) = self.journal.as_ref()?.covered?;
        (segment == log.segment).then(|| log.size - size)
    }

    /// Returns whether the flush has begun.
    fn flush_directly(&mut self, log: &LogState) -> bool {
        if !self.flush_active_segment(log) {
            return false;
        }
        self.journal_mut().covered = Some((log.segment, log.size));
        if let Some(marker) = self
            .marker_mut()
            .filter(|marker| marker.segment == log.segment)
        {
            marker.syncing = marker.journaled;
        }
        true
    }

    fn mark_active_segment(&mut self, log: &LogState, active: &File, random: &mut Random) {
        // A pending seal may be the one that closes this segment.
        if log.health.is_shut() || self.first_unsealed_end() <= log.end {
            return;
        }
        let marker = self.journal_mut().marker.get_or_insert_with(|| Marker {
            id: MarkerId::draw(MarkerKind::GroupCommit, random),
            segment: log.segment,
            file: active.clone(),
            job: None,
            is_durable: false,
            is_retired: false,
            journaled: 0,
            wanted: 0,
            syncing: 0,
            synced: 0,
        });
        if marker.job.is_none() && !marker.is_durable && !marker.is_retired {
            marker.job = Some(MarkerJob::Create);
            let id = marker.id;
            self.due.push_back(SyncJob::CreateMarker(id));
        }
    }

    /// Notes the end of the marked segment's last sync, and begins the next if a checkpoint or the marker's removal
    /// needs one.
    fn sync_marked_segment(&mut self, log: &LogState) {
        if self.is_flushing() || log.health.is_offline() {
            return;
        }
        let Some(marker) = self.marker_mut().filter(|marker| marker.job.is_none()) else {
            return;
        };
        // A failed sync would have taken the store offline.
        marker.synced = marker.syncing;
        let (job, remove) = if marker.is_retired {
            (MarkerJob::Remove, Some(marker.id))
        } else if marker.synced < marker.wanted {
            (MarkerJob::Checkpoint, None)
        } else {
            return;
        };
        marker.job = Some(job);
        marker.syncing = marker.journaled;
        let file = marker.file.clone();
        self.due.push_back(SyncJob::SyncMarked { file, remove });
    }

    #[inline]
    fn journal_mut(&mut self) -> &mut JournalState {
        self.journal.get_or_insert_default()
    }

    fn marker(&self) -> Option<&Marker> {
        self.journal.as_ref()?.marker.as_ref()
    }

    fn marker_mut(&mut self) -> Option<&mut Marker> {
        self.journal.as_mut()?.marker.as_mut()
    }
}
