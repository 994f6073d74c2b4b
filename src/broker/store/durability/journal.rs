//! The flushes that `flush.messages` demands of a store on a shard: through the journal where possible, else directly.
//!
//! A new segment goes through the journal from its first byte: the beginning of its stream makes its name durable. The first
//! flush of any other is direct. Syncs of a segment with a stream never overlap, and its seal waits for them: the kernel
//! reports a failed writeback to only one sync, and the other would prove nothing.
//!
//! A commit continues where the last one or the last direct flush ended. It may begin while commits are in flight, which end
//! in order, but not during a direct flush.

use super::retained::Retained;
use super::{Durability, Flush, LogState, SyncFailure, SyncJob};
use crate::io::File;
use crate::random::Random;
use crate::store::journal::StreamKey;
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
    stream: Option<Stream>,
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

/// A segment's stream in the durable journal, from the first attempt to begin it.
#[derive(Clone, Debug)]
struct Stream {
    id: StreamKey,
    segment: Offset,
    file: File,
    job: Option<StreamJob>,
    is_durable: bool,
    /// The segment gets no more entries, and the stream is to end.
    is_retired: bool,
    /// Positions in the segment: the end of its entries, of what a checkpoint waits for, of the latest sync, and of the
    /// latest sync that has succeeded.
    journaled: u64,
    wanted: u64,
    syncing: u64,
    synced: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum StreamJob {
    /// With `names_segment`, all names on the way to the segment are durable after it.
    Begin {
        names_segment: bool,
    },
    Checkpoint,
    End,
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
        self.sync_journaled_segment(log);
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
            && self.awaits_first_stream(log, active, random)
        {
            return false;
        }
        if self.flush_directly(log)
            && let Some(random) = random
            && let Some(id) = self.prepare_stream(log, active, random, false)
        {
            let with_names = false;
            self.due.push_back(SyncJob::BeginStream { id, with_names });
        }
        false
    }

    /// Prepares the stream of a log that [owes its topic id](Durability::owes_topic_id), unless it has one. The
    /// caller begins it with all names, which syncs the topic id too and ends as [`super::Step::Stream`].
    pub(in crate::store) fn prepare_stream_of_empty_log(
        &mut self,
        log: &LogState,
        active: &File,
        random: &mut Random,
    ) -> Option<StreamKey> {
        match self.stream() {
            Some(_) => None,
            None => self.prepare_stream(log, active, random, true),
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

    /// The stream and the batches of the next flush, if the journal may take it. They end the active segment.
    #[inline]
    pub(in crate::store) fn next_commit(&self, log: &LogState) -> Option<(StreamKey, &[u8])> {
        let stream = self.stream()?;
        let has_stream = stream.segment == log.segment && stream.is_durable && !stream.is_retired;
        let has_durable_start = self.named == Some(log.segment)
            && self.inherited.is_empty()
            && self.flush != Flush::Postponed;
        let bytes = self
            .uncovered_bytes(log)
            .filter(|bytes| (1..=JOURNALED_BYTES_MAX).contains(bytes));
        let bytes =
            bytes.filter(|_| has_stream && has_durable_start && !log.health.is_offline())?;
        let retained = &self.journal.as_ref()?.retained;
        Some((
            stream.id,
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
        let stream = state.stream.as_mut().expect("the segment has a stream");
        stream.journaled = log.size;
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
        if let Some(stream) = self.stream_mut() {
            stream.wanted = stream.journaled;
            self.sync_journaled_segment(log);
        }
    }

    /// Whether any of its bytes may be durable only in the journal.
    pub(crate) fn depends_on_journal(&self) -> bool {
        self.stream()
            .is_some_and(|stream| stream.synced < stream.journaled)
    }

    /// Whether a checkpoint's sync has yet to succeed. For a store that is offline it never does.
    pub(crate) fn owes_checkpoint(&self) -> bool {
        self.stream()
            .is_some_and(|stream| stream.synced < stream.wanted)
    }

    /// Begins to void the journal entries of a segment. Returns whether it has a stream.
    pub(in crate::store) fn retire_stream(&mut self, segment: Offset, log: &LogState) -> bool {
        let Some(stream) = self.stream_mut().filter(|stream| stream.segment == segment) else {
            return false;
        };
        stream.is_retired = true;
        self.sync_journaled_segment(log);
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
        if let Some(stream) = self.stream_mut() {
            stream.syncing = stream.synced;
        }
    }

    pub(in crate::store) fn has_stream(&self, segment: Offset) -> bool {
        self.stream()
            .is_some_and(|stream| stream.segment == segment)
    }

    pub(super) fn is_syncing_journaled_segment(&self) -> bool {
        matches!(
            self.stream().and_then(|stream| stream.job),
            Some(StreamJob::Checkpoint | StreamJob::End)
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

    pub(super) fn stream_job_ended(
        &mut self,
        result: io::Result<()>,
        log: &LogState,
    ) -> Result<(), SyncFailure> {
        let stream = self.stream_mut().expect("a stream outlives its jobs");
        let job = stream.job.take().expect("a stream's job is in flight");
        if log.health.is_offline() {
            return Ok(());
        }
        let result = result.map_err(|error| SyncFailure::new("a flush", error));
        match (job, result) {
            (StreamJob::Begin { names_segment }, Ok(())) => {
                stream.is_durable = true;
                if names_segment {
                    (self.named, self.owes_topic_id) = (Some(stream.segment), false);
                }
            }
            (StreamJob::Checkpoint, Ok(())) => {}
            (StreamJob::End, Ok(())) => {
                self.journal_mut().stream = None;
                self.retry_seals(log);
            }
            // The next direct flush tries again.
            (StreamJob::Begin { .. }, Err(failure)) if !failure.is_fatal => {}
            (StreamJob::Checkpoint, Err(failure)) if !failure.is_fatal => {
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

    /// Begins the stream of a new segment for its first flush. Returns whether that flush waits for the stream.
    fn awaits_first_stream(&mut self, log: &LogState, active: &File, random: &mut Random) -> bool {
        if self.covered_bytes(log).is_some() || self.uncovered_bytes(log).is_none() {
            return false;
        }
        if self.stream().is_none()
            && let Some(id) = self.prepare_stream(log, active, random, true)
        {
            let with_names = self.named.is_none();
            self.due.push_back(SyncJob::BeginStream { id, with_names });
        }
        let naming = StreamJob::Begin {
            names_segment: true,
        };
        self.stream()
            .is_some_and(|stream| stream.segment == log.segment && stream.job == Some(naming))
    }

    /// Returns whether the flush has begun.
    fn flush_directly(&mut self, log: &LogState) -> bool {
        if !self.flush_active_segment(log) {
            return false;
        }
        self.journal_mut().cover(log);
        if let Some(stream) = self
            .stream_mut()
            .filter(|stream| stream.segment == log.segment)
        {
            stream.syncing = stream.journaled;
        }
        true
    }

    /// Returns the stream if the caller has to begin it.
    fn prepare_stream(
        &mut self,
        log: &LogState,
        active: &File,
        random: &mut Random,
        names_segment: bool,
    ) -> Option<StreamKey> {
        if log.health.is_shut() || self.may_be_sealed(log.segment) {
            return None;
        }
        let stream = self.journal_mut().stream.get_or_insert_with(|| Stream {
            id: StreamKey::draw(random),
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
        let is_due = stream.job.is_none() && !stream.is_durable && !stream.is_retired;
        is_due.then(|| {
            stream.job = Some(StreamJob::Begin { names_segment });
            stream.id
        })
    }

    /// Notes the end of the journaled segment's last sync, and begins the next if a checkpoint or the end of the stream
    /// needs one.
    pub(super) fn sync_journaled_segment(&mut self, log: &LogState) {
        if self.is_flushing() || log.health.is_offline() {
            return;
        }
        let is_postponed = self.flush == Flush::Postponed;
        let Some(stream) = self.stream_mut().filter(|stream| stream.job.is_none()) else {
            return;
        };
        // A failure would have taken the store offline, or reset `syncing`.
        stream.synced = stream.syncing;
        let (job, end) = if stream.is_retired {
            (StreamJob::End, Some(stream.id))
        } else if stream.synced < stream.wanted && !is_postponed {
            (StreamJob::Checkpoint, None)
        } else {
            return;
        };
        stream.job = Some(job);
        stream.syncing = stream.journaled;
        let file = stream.file.clone();
        self.due.push_back(SyncJob::SyncJournaled { file, end });
    }

    #[inline]
    fn journal_mut(&mut self) -> &mut JournalState {
        self.journal.get_or_insert_default()
    }

    fn stream(&self) -> Option<&Stream> {
        self.journal.as_ref()?.stream.as_ref()
    }

    fn stream_mut(&mut self) -> Option<&mut Stream> {
        self.journal.as_mut()?.stream.as_mut()
    }
}
