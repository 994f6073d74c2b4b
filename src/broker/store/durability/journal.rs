//! The flushes that `flush.messages` demands of a store on a shard: through the journal where possible, else directly.
//!
//! A new segment goes through the journal from its first byte: the creation of its marker makes its name durable. The first
//! flush of any other is direct. Syncs of a marked segment never overlap, and its seal waits for them: the kernel reports a
//! failed writeback to only one sync, and the other would prove nothing.
//!
//! A commit continues where the last one or the last direct flush ended. It may begin while commits are in flight, which end
//! in order, but not during a direct flush.

use super::retained::Retained;
use super::{Durability, Flush, LogState, SyncFailure, SyncJob};
use crate::io::File;
use crate::random::Random;
use crate::store::journal::MarkerId;
use crate::types::Offset;
use std::collections::VecDeque;
use std::io;
use std::ops::Range;

/// A larger flush bypasses the journal: writing its bytes twice would cost more than a sync of its own.
pub(super) const JOURNALED_BYTES_MAX: u64 = 128 * 1024;
/// So does a flush with more bytes than this before `flush.messages` is reached, because they stay in memory until then.
pub(super) const UNAWAITED_BYTES_MAX: u64 = 32 * 1024;

#[derive(Clone, Default, Debug)]
pub(super) struct JournalState {
    marker: Option<Marker>,
    /// The segment and its size when the last flush began.
    covered: Option<(Offset, u64)>,
    retained: Retained,
    /// The operation number of the flush that waits for the next commit.
    queued: Option<u32>,
    /// Those in flight, the oldest first.
    commits: VecDeque<Commit>,
}

/// A flush that goes through the journal.
#[derive(Clone, Copy, Debug)]
struct Commit {
    operation: u32,
    /// `None` after an earlier one has failed, which leaves a gap before its entries.
    end: Option<Offset>,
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
    /// With `names_segment`, all names on the way to the segment are durable after it.
    Create {
        names_segment: bool,
    },
    Checkpoint,
    Remove,
}

impl JournalState {
    /// A flush of all that is complete has begun.
    #[inline]
    fn cover(&mut self, log: &LogState) {
        self.covered = Some((log.segment, log.size));
        self.retained.release(log.segment, log.size);
    }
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

    /// Where to copy a batch that is appended to this range of the active segment, if a commit may take it.
    #[inline]
    pub(in crate::store) fn retain(
        &mut self,
        segment: Offset,
        range: Range<u64>,
        is_awaited: bool,
    ) -> Option<&mut Vec<u8>> {
        let state = self.journal_mut();
        let fits = if is_awaited {
            range.end - range.start <= JOURNALED_BYTES_MAX
        } else {
            let covered = state.covered.filter(|it| it.0 == segment);
            range.end - covered.map_or(0, |it| it.1) <= UNAWAITED_BYTES_MAX
        };
        // One commit's worth may be queued while the next is being appended.
        fits.then(|| {
            state
                .retained
                .buffer_for(segment, range, 2 * JOURNALED_BYTES_MAX)
        })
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
        if self.next_commit(log).is_some() {
            return true;
        }
        let is_small = self
            .uncovered_bytes(log)
            .is_none_or(|bytes| bytes <= JOURNALED_BYTES_MAX);
        let mut random = random.filter(|_| is_small);
        if let Some(random) = &mut random
            && self.awaits_first_marker(log, active, random)
        {
            return false;
        }
        if self.flush_directly(log)
            && let Some(random) = random
            && let Some(id) = self.mark_active_segment(log, active, random, false)
        {
            let with_names = false;
            self.due.push_back(SyncJob::CreateMarker { id, with_names });
        }
        false
    }

    /// Marks the segment of a log that [owes its topic id](Durability::owes_topic_id), unless it has a marker. The
    /// caller creates the marker with all names, which syncs the topic id too and ends as [`super::Step::Marker`].
    pub(in crate::store) fn mark_empty_log(
        &mut self,
        log: &LogState,
        active: &File,
        random: &mut Random,
    ) -> Option<MarkerId> {
        match self.marker() {
            Some(_) => None,
            None => self.mark_active_segment(log, active, random, true),
        }
    }

    pub(in crate::store) fn queue_for_commit(&mut self, operation: u32) {
        self.journal_mut().queued = Some(operation);
    }

    /// The operation number of the oldest flush that is in a commit or waits for one.
    pub(in crate::store) fn oldest_commit(&self) -> Option<u32> {
        let state = self.journal.as_ref()?;
        state
            .commits
            .front()
            .map(|it| it.operation)
            .or(state.queued)
    }

    #[inline]
    pub(crate) fn is_queued_for_commit(&self) -> bool {
        self.journal.as_ref().is_some_and(|it| it.queued.is_some())
    }

    #[inline]
    pub(in crate::store) fn is_committing(&self) -> bool {
        self.journal
            .as_ref()
            .is_some_and(|it| !it.commits.is_empty())
    }

    /// The marker and the batches of the next flush, if the journal may take it. They end the active segment.
    #[inline]
    pub(in crate::store) fn next_commit(&self, log: &LogState) -> Option<(MarkerId, &[u8])> {
        let marker = self.marker()?;
        let is_marked = marker.segment == log.segment && marker.is_durable && !marker.is_retired;
        let has_durable_start = self.named == Some(log.segment)
            && self.inherited.is_empty()
            && self.flush != Flush::Postponed;
        let bytes = self
            .uncovered_bytes(log)
            .filter(|bytes| (1..=JOURNALED_BYTES_MAX).contains(bytes));
        let bytes = bytes.filter(|_| is_marked && has_durable_start && !log.health.is_offline())?;
        let retained = &self.journal.as_ref()?.retained;
        Some((
            marker.id,
            retained.get(log.segment, log.size - bytes..log.size)?,
        ))
    }

    /// A commit has taken the [`Durability::next_commit`] of the queued flush.
    #[inline]
    pub(in crate::store) fn join_commit(&mut self, log: &LogState) {
        self.unsynced.sync_begins(log.end);
        let state = self.journal_mut();
        state.commits.push_back(Commit {
            operation: state.queued.take().expect("the flush is queued"),
            end: Some(log.end),
        });
        state.cover(log);
        let marker = state.marker.as_mut().expect("the segment is marked");
        marker.journaled = log.size;
    }

    /// The journal does not take the queued flush.
    pub(in crate::store) fn bypass_journal(&mut self, log: &LogState) {
        if self.is_queued_for_commit() {
            self.journal_mut().queued = None;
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

    /// Whether any of its bytes may be durable only in the journal.
    pub(crate) fn depends_on_journal(&self) -> bool {
        self.marker()
            .is_some_and(|marker| marker.synced < marker.journaled)
    }

    /// Whether a checkpoint's sync has yet to succeed. For a store that is offline it never does.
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
    pub(in crate::store) fn require_direct_flush(&mut self, active_segment: Offset) {
        self.needs_own_sync = Some(active_segment);
        if let Some(state) = &mut self.journal {
            (state.covered, state.retained) = Default::default();
        }
    }

    /// A flush or a checkpoint has failed before its sync.
    pub(super) fn postpone_sync(&mut self) {
        self.flush = Flush::Postponed;
        if let Some(marker) = self.marker_mut() {
            marker.syncing = marker.synced;
        }
    }

    pub(in crate::store) fn has_marker(&self, segment: Offset) -> bool {
        self.marker()
            .is_some_and(|marker| marker.segment == segment)
    }

    pub(super) fn is_syncing_marked_segment(&self) -> bool {
        matches!(
            self.marker().and_then(|marker| marker.job),
            Some(MarkerJob::Checkpoint | MarkerJob::Remove)
        )
    }

    #[inline]
    pub(super) fn commit_ended(
        &mut self,
        result: io::Result<()>,
        log: &LogState,
    ) -> Result<Option<Offset>, SyncFailure> {
        let commit = self.journal_mut().commits.pop_front();
        let end = commit.expect("a commit is in flight").end;
        if log.health.is_offline() {
            return Ok(None);
        }
        match result.map_err(|error| SyncFailure::new("a flush", error)) {
            Ok(()) => Ok(end),
            Err(failure) if failure.is_fatal => Err(failure),
            Err(_) => {
                for later in &mut self.journal_mut().commits {
                    later.end = None;
                }
                self.require_direct_flush(log.segment);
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
            (MarkerJob::Create { names_segment }, Ok(())) => {
                marker.is_durable = true;
                if names_segment {
                    (self.named, self.owes_topic_id) = (Some(marker.segment), false);
                }
            }
            (MarkerJob::Checkpoint, Ok(())) => {}
            (MarkerJob::Remove, Ok(())) => {
                self.journal_mut().marker = None;
                self.retry_seals(log);
            }
            // The next direct flush tries again.
            (MarkerJob::Create { .. }, Err(failure)) if !failure.is_fatal => {}
            (MarkerJob::Checkpoint, Err(failure)) if !failure.is_fatal => {
                self.postpone_sync();
                return Err(failure);
            }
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
        log.awaits_flush
            && self.uncovered_bytes(log) != Some(0)
            && !self.is_flushing()
            && self.first_unsealed_end() != log.end
    }

    /// The bytes appended to the active segment since its last flush began, or since it was new.
    fn uncovered_bytes(&self, log: &LogState) -> Option<u64> {
        match self.covered_bytes(log) {
            Some(covered) => Some(log.size - covered),
            None => (self.needs_own_sync != Some(log.segment) && log.size > 0).then_some(log.size),
        }
    }

    fn covered_bytes(&self, log: &LogState) -> Option<u64> {
        let (segment, size) = self.journal.as_ref()?.covered?;
        (segment == log.segment).then_some(size)
    }

    /// Has a new segment marked for its first flush. Returns whether that flush waits for the marker.
    fn awaits_first_marker(&mut self, log: &LogState, active: &File, random: &mut Random) -> bool {
        if self.covered_bytes(log).is_some() || self.uncovered_bytes(log).is_none() {
            return false;
        }
        if self.marker().is_none()
            && let Some(id) = self.mark_active_segment(log, active, random, true)
        {
            let with_names = self.named.is_none();
            self.due.push_back(SyncJob::CreateMarker { id, with_names });
        }
        let naming = MarkerJob::Create {
            names_segment: true,
        };
        self.marker()
            .is_some_and(|marker| marker.segment == log.segment && marker.job == Some(naming))
    }

    /// Returns whether the flush has begun.
    fn flush_directly(&mut self, log: &LogState) -> bool {
        if !self.flush_active_segment(log) {
            return false;
        }
        self.journal_mut().cover(log);
        if let Some(marker) = self
            .marker_mut()
            .filter(|marker| marker.segment == log.segment)
        {
            marker.syncing = marker.journaled;
        }
        true
    }

    /// Returns the marker if the caller has to create it.
    fn mark_active_segment(
        &mut self,
        log: &LogState,
        active: &File,
        random: &mut Random,
        names_segment: bool,
    ) -> Option<MarkerId> {
        if log.health.is_shut() || self.may_be_sealed(log.segment) {
            return None;
        }
        let marker = self.journal_mut().marker.get_or_insert_with(|| Marker {
            id: MarkerId::draw(random),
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
        let is_due = marker.job.is_none() && !marker.is_durable && !marker.is_retired;
        is_due.then(|| {
            marker.job = Some(MarkerJob::Create { names_segment });
            marker.id
        })
    }

    /// Notes the end of the marked segment's last sync, and begins the next if a checkpoint or the marker's removal
    /// needs one.
    pub(super) fn sync_marked_segment(&mut self, log: &LogState) {
        if self.is_flushing() || log.health.is_offline() {
            return;
        }
        let is_postponed = self.flush == Flush::Postponed;
        let Some(marker) = self.marker_mut().filter(|marker| marker.job.is_none()) else {
            return;
        };
        // A failure would have taken the store offline, or reset `syncing`.
        marker.synced = marker.syncing;
        let (job, remove) = if marker.is_retired {
            (MarkerJob::Remove, Some(marker.id))
        } else if marker.synced < marker.wanted && !is_postponed {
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
