//! A partition's side of staging (`store/journal/staging`): small appends complete once they are in the shard's journal,
//! and stay in memory until a job, or an append that is not staged, writes them to the segment. With `flush.messages=1`
//! they skip that journal and complete at once, because they count only after their flush.
//!
//! Staging begins with a job that marks the active segment, by beginning a stream and allocating space ahead. It ends with a
//! job on the lane that writes the rest and ends the stream. That happens before a roll, after a failed write of the
//! journal, and before the store is quiet.

use super::journal::staging::{AHEAD_BYTES_MIN, MarkStaged, Unstage, space_for};
use super::journal::{JournalKind, Label, Link, PageWriter};
use super::{Background, Event, Lane, Queued, Store, commits, is_of_the_disk};
use crate::io::{Backlog, File, Pieces, StagedBytes, StagedFile, StagedFiles};
use crate::job::{self, Operations};
use crate::log::{self, FileKind};
use crate::mutation::bug::Bug;
use crate::types::{Now, Prefetch};
use std::io;
use std::path::Path;
use std::ptr;
use std::sync::Arc;

/// A partition that gets more than this many bytes in a round is worth a write of its own.
const APPEND_BYTES_MAX: usize = 16 * 1024;
/// With more bytes than this in memory the disk is behind, and appends wait for it.
const BACKLOG_BYTES_MAX: usize = 512 * 1024;
/// After a longer pause, in microseconds, the size of a run says nothing about the next one.
const STEADY_US: u64 = 1_000_000;
/// A segment allocates so many times what it has got since its stream began, up to so many bytes.
const AHEAD_FACTOR: u64 = 8;
const AHEAD_BYTES_MAX: u64 = 1024 * 1024;

#[derive(Default)]
pub(super) struct Staging {
    segment: Option<Box<StagedSegment>>,
    /// Retention would have rolled the segment, and does so when it looks again.
    pub(super) delays_roll: bool,
    /// The partition is about to leave its shard, and so that shard's journal.
    pub(super) is_suspended: bool,
    /// A job of the shard writes the staged bytes.
    is_writing_out: bool,
}

struct StagedSegment {
    phase: Phase,
    label: Label,
    file: StagedFile,
    /// The journal's directory.
    journal: Arc<Path>,
    /// The store is about to close, and cannot wait for disk space.
    is_closing: bool,
    /// A write of the journal has failed, and may have left entries for batches that were never appended.
    has_failed_entries: bool,
    /// The segment's size when its stream began, and the length for which its file has blocks.
    size_at_begin: u64,
    allocated: u64,
    /// As of the last append: its time, the bytes of its run, and all bytes in memory.
    appended_us: u64,
    run_bytes: usize,
    backlog_bytes: usize,
    /// Where that run ended in memory. Only a hint for prefetching.
    run_end_address: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Beginning,
    Staging,
    /// Nothing is appended until the stream has ended.
    Ending,
    /// The store is offline. The journal keeps its records for the next start.
    Abandoned,
}

/// How a segment's stream and allocated space allow staging.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Readiness {
    Unready,
    /// There is space for this append, and more should be allocated.
    RunningLow,
    Ready,
}

/// What a staged append has added to its run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunGrowth {
    /// The position of the run in the segment.
    pub(crate) start: u64,
    /// Its size in bytes.
    pub(crate) before: usize,
    pub(crate) after: usize,
}

impl Staging {
    #[inline]
    pub(super) fn is_quiet(&self) -> bool {
        !self.is_writing_out && self.phase().is_none_or(|it| it == Phase::Abandoned)
    }

    /// Whether it has to end before the next batch is written.
    #[inline]
    pub(super) fn must_end(&self, is_roll_next: bool) -> bool {
        self.phase()
            .is_some_and(|phase| is_roll_next || phase == Phase::Ending)
    }

    /// A copy of the bytes that an append has to write before its own.
    #[inline]
    pub(super) fn unwritten(&self) -> Pieces {
        match &self.segment {
            Some(segment) => segment.file.bytes().copy(),
            None => Pieces::new(),
        }
    }

    /// That append has succeeded.
    #[inline]
    pub(super) fn written_through(&mut self) {
        if let Some(segment) = &mut self.segment {
            segment.file.bytes().release(u64::MAX);
            segment.backlog_bytes = 0;
        }
    }

    pub(super) fn prefetch(&self, prefetch: Prefetch) {
        if let Some(segment) = &self.segment {
            prefetch((&raw const **segment).cast(), size_of::<StagedSegment>());
        }
    }

    /// A truncation has freed the blocks beyond the segment's end.
    pub(super) fn truncated(&mut self) {
        if let Some(segment) = &mut self.segment {
            segment.allocated = 0;
        }
    }

    pub(super) fn rolled(&self) {
        assert!(self.segment.is_none(), "staging ends before a roll");
    }

    #[inline]
    fn phase(&self) -> Option<Phase> {
        self.segment.as_ref().map(|segment| segment.phase)
    }

    fn segment_mut(&mut self) -> &mut StagedSegment {
        self.segment.as_mut().expect("the segment is staged")
    }
}

fn is_preparing(job: &Background) -> bool {
    matches!(job, Background::PreparingStaging)
}

#[inline(always)]
fn journal_batch(writer: &mut PageWriter, label: &Label, queued: &Queued) {
    let (segment, position) = (queued.staged.segment, queued.staged.position as u32);
    match queued.pieces.contiguous() {
        Some(bytes) => writer.push_contiguous(label, segment, position, bytes),
        None => writer.push(label, segment, position, queued.pieces.chunks()),
    }
}

#[inline(never)]
fn journal_batches(writer: &mut PageWriter, label: &Label, batches: &[Queued]) {
    for queued in batches {
        journal_batch(writer, label, queued);
        if Bug::OnlyFirstBatchJournaled.is_planted() {
            break;
        }
    }
}

/// Returns the backlog before these batches, and their size.
#[inline(never)]
fn push_all(memory: &StagedBytes, queued: &[Queued], capacity: usize) -> (Backlog, usize) {
    let chunks = queued.iter().flat_map(|it| it.pieces.chunks());
    let backlog = memory.push(queued[0].staged.position, chunks, capacity);
    (backlog, queued.iter().map(|it| it.pieces.len()).sum())
}

impl Store {
    /// Whether the active segment has a stream, or may have one.
    #[inline]
    pub(crate) fn is_staging(&self) -> bool {
        self.staging.segment.is_some()
    }

    /// Whether [`Store::stage`] may be called for the queued batches, and whether [`Store::begin_staging`] is due.
    #[inline]
    pub(crate) fn staging_readiness(&self) -> Readiness {
        let room = match (&self.staging.segment, self.queue.first()) {
            (Some(segment), Some(first)) if segment.phase == Phase::Staging => {
                segment.allocated.saturating_sub(first.staged.position) as usize
            }
            _ => 0,
        };
        match room / APPEND_BYTES_MAX {
            0 => Readiness::Unready,
            1 => Readiness::RunningLow,
            _ => Readiness::Ready,
        }
    }

    /// The room that the queued batches need in a journal, if they can go there.
    #[inline]
    pub(crate) fn staging_space(&self) -> Option<usize> {
        let is_ready = self.wants_drive()
            && self.health.is_faultless()
            && !self.active.is_rolling()
            && !self.durability.owes_topic_id();
        let backlog = self.staging.segment.as_ref().map(|it| it.backlog_bytes);
        if !is_ready || backlog.is_some_and(|bytes| bytes > BACKLOG_BYTES_MAX) {
            return None;
        }
        if let [only] = &self.queue[..]
            && let Some(bytes) = only.pieces.contiguous().map(<[u8]>::len)
        {
            return (!only.staged.roll_first && bytes <= APPEND_BYTES_MAX)
                .then(|| space_for(1, bytes));
        }
        let (mut chunks, mut bytes) = (0, 0);
        for queued in &self.queue {
            chunks += queued.pieces.chunk_count();
            bytes += queued.pieces.len();
            if queued.staged.roll_first || bytes > APPEND_BYTES_MAX {
                return None;
            }
        }
        Some(space_for(chunks, bytes))
    }

    /// Begins the active segment's stream in the journal in that directory, or allocates more space if it has one.
    pub(crate) fn begin_staging(
        &mut self,
        journal: &Arc<Path>,
        files: &Arc<StagedFiles>,
        out: &mut Operations,
    ) {
        let active = self.log.active_segment();
        if !(self.is_staging() || self.staging.delays_roll || self.staging.is_suspended) {
            let name = log::file_name(active.base, FileKind::Log);
            let link = Link::of(&mut self.journal);
            self.staging.segment = Some(Box::new(StagedSegment {
                phase: Phase::Beginning,
                label: link
                    .ledger
                    .assign(JournalKind::Staging, link.partition, &self.directory),
                file: files.register(self.directory.join(name), self.active.file()),
                journal: journal.clone(),
                is_closing: false,
                has_failed_entries: false,
                size_at_begin: active.size,
                allocated: 0,
                appended_us: 0,
                run_bytes: 0,
                backlog_bytes: 0,
                run_end_address: 0,
            }));
        }
        let Some(segment) = &self.staging.segment else {
            return;
        };
        if matches!(segment.phase, Phase::Beginning | Phase::Staging)
            && !self.in_flight.has(is_preparing)
        {
            let ledger = &Link::of(&mut self.journal).ledger;
            let ahead = AHEAD_FACTOR * (active.size - segment.size_at_begin);
            let job = MarkStaged {
                partition: self.directory.clone(),
                segment: self.active.file().clone(),
                size: active.size,
                ahead: ahead.clamp(AHEAD_BYTES_MIN, AHEAD_BYTES_MAX),
                begin: (segment.phase == Phase::Beginning).then(|| (ledger.clone(), segment.label)),
            };
            self.in_flight
                .submit(Background::PreparingStaging, job, out);
        }
    }

    /// After a failure that is not the disk's, the next small append tries again.
    pub(super) fn staging_prepared(&mut self, result: io::Result<u64>) -> Option<Event> {
        match result {
            Ok(allocated) => {
                let segment = self.staging.segment.as_mut()?;
                segment.allocated = allocated;
                if segment.phase == Phase::Beginning {
                    segment.phase = Phase::Staging;
                }
                None
            }
            Err(error) => (is_of_the_disk(&error) && !self.is_offline())
                .then(|| self.fail_for_good("preparing to stage records", &error, true)),
        }
    }

    /// Prefetches the memory that [`Store::on_journaled`] copies the queued batches to.
    #[inline(never)]
    pub(crate) fn prefetch_run(&self, prefetch: Prefetch) {
        if let (Some(segment), Some(first)) = (&self.staging.segment, self.queue.first()) {
            let (bytes, run_end) = (segment.file.bytes(), segment.run_end_address);
            prefetch(ptr::from_ref(bytes).cast(), size_of::<StagedBytes>());
            prefetch(ptr::without_provenance(run_end), first.pieces.len());
            self.active.file().prefetch(prefetch);
        }
    }

    /// Copies the queued batches into a write of the journal. Without one they count only once they are flushed.
    /// [`Store::on_journaled`] completes them.
    #[inline]
    pub(crate) fn stage(&mut self, writer: Option<&mut PageWriter>) {
        let label = &self.staging.segment_mut().label;
        match (writer, &self.queue[..]) {
            (Some(writer), [only]) => journal_batch(writer, label, only),
            (Some(writer), several) => journal_batches(writer, label, several),
            (None, _) => self.log.volatile_end = self.log.next_offset(),
        }
        self.in_flight.advance_lane();
        self.lane = Lane::Journaling {
            batches: self.queue.len(),
        };
    }

    /// Completes the staged batches. If the journal could not be written they stay queued.
    #[inline]
    pub(crate) fn on_journaled(
        &mut self,
        is_written: bool,
        now: Now,
        out: &mut Operations,
    ) -> Option<RunGrowth> {
        let Lane::Journaling { batches } = self.lane else {
            unreachable!("the store waits for the journal");
        };
        self.lane = Lane::Idle;
        if self.is_offline() {
            return None;
        }
        let completed = if is_written {
            Some(self.keep_in_memory(batches, now, out))
        } else {
            let segment = self.staging.segment_mut();
            (segment.phase, segment.has_failed_entries) = (Phase::Ending, true);
            None
        };
        if self.is_shut() {
            self.forget_queued();
        }
        completed
    }

    #[inline]
    fn keep_in_memory(&mut self, batches: usize, now: Now, out: &mut Operations) -> RunGrowth {
        let segment = self.staging.segment_mut();
        let capacity = match now.monotonic_us < segment.appended_us + STEADY_US {
            true => segment.run_bytes + segment.run_bytes / 4,
            false => 0,
        };
        let (queued, memory) = (&self.queue[..batches], segment.file.bytes());
        let position = queued[0].staged.position;
        let (backlog, bytes) = if let [only] = queued
            && let Some(chunk) = only.pieces.contiguous()
        {
            (
                memory.push(position, std::iter::once(chunk), capacity),
                chunk.len(),
            )
        } else {
            push_all(memory, queued, capacity)
        };
        (segment.appended_us, segment.run_end_address) = (now.monotonic_us, backlog.end_address);
        (segment.run_bytes, segment.backlog_bytes) = (backlog.run + bytes, backlog.total + bytes);
        if self.log.config().flush_messages != i64::MAX {
            for batch in queued {
                commits::retain(&mut self.durability, &self.log, batch);
            }
        }
        self.complete_appends(batches, bytes as u64, out);
        RunGrowth {
            start: position - backlog.run as u64,
            before: backlog.run,
            after: backlog.run + bytes,
        }
    }

    /// Notes that a job of the shard writes the staged bytes of `file`, if that is this store's. Returns whether it is.
    pub(crate) fn begin_write_out(&mut self, file: &File) -> bool {
        let is_own = self.is_staging() && self.active.file().number() == file.number();
        self.staging.is_writing_out |= is_own;
        is_own
    }

    pub(crate) fn end_write_out(&mut self) {
        self.staging.is_writing_out = false;
    }

    /// Begins to end staging. If something is in the way, the next append or the next call does.
    pub(crate) fn end_staging(&mut self, out: &mut Operations) {
        let Some(segment) = &mut self.staging.segment else {
            return;
        };
        if segment.phase == Phase::Abandoned {
            return;
        }
        segment.phase = Phase::Ending;
        if matches!(self.lane, Lane::Idle) && !self.in_flight.has(is_preparing) {
            let job = Unstage {
                directory: segment.journal.clone(),
                segment: self.active.file().clone(),
                ledger: Link::of(&mut self.journal).ledger.clone(),
                partition: self.directory.clone(),
                label: segment.label,
                has_failed_entries: segment.has_failed_entries,
            };
            self.lane = Lane::Unstaging;
            self.in_flight.submit_lane(job::operation(job), out);
        }
    }

    /// [`Store::end_staging`] for a store that is about to close. If the records cannot be written, it goes offline.
    pub(crate) fn close_staging(&mut self, out: &mut Operations) {
        if let Some(segment) = &mut self.staging.segment {
            segment.is_closing = true;
            self.end_staging(out);
        }
    }

    pub(super) fn unstaged(&mut self, result: io::Result<()>) -> Option<Event> {
        let Err(error) = result else {
            self.staging.segment = None;
            return None;
        };
        let (is_disk, is_offline) = (is_of_the_disk(&error), self.is_offline());
        if !(is_disk || is_offline || self.staging.segment_mut().is_closing) {
            return Some(self.appends_failed(&error.to_string()));
        }
        self.abandon_staging();
        (!is_offline).then(|| self.fail_for_good("writing staged records", &error, is_disk))
    }

    /// Leaves the staged records to the journal. The store has to go offline.
    pub(crate) fn abandon_staging(&mut self) {
        if let Some(segment) = &mut self.staging.segment {
            segment.phase = Phase::Abandoned;
        }
    }

    /// Gives up the staged records of a deleted partition, so that the journal does not keep them.
    pub(crate) fn discard_staged(&mut self) {
        if let Some(segment) = self.staging.segment.take() {
            segment.file.bytes().discard();
        }
    }
}
