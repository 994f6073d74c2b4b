//! One staging journal on its shard: the write in flight, and the runs of staged bytes that pin its entries.
//!
//! Positions count all bytes ever written. [`Extents`] maps them to its file.

use super::JOURNAL_SLOT;
use super::extents::Extents;
use crate::io::{Crc32c, File, Operation, Pieces, Token};
use crate::mail::Outbox;
use crate::mutation::bug::Bug;
use crate::shard::data::PartitionSlot;
use crate::store::RunGrowth;
use crate::store::journal::PageWriter;
use crate::store::journal::staging::{PAGE_BYTES, StagingFile};
use crate::types::Now;
use bytes::BytesMut;
use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::Arc;

/// The size of one write of the journal, and so of its two buffers, in bytes.
const WRITE_BYTES_MAX: u64 = 1024 * 1024;
/// A run of so many bytes is worth a write to its segment.
const RUN_BYTES: usize = 64 * 1024;
/// Runs with so many bytes in all are worth a job before the next tick.
const JOB_BYTES: usize = 256 * 1024;
/// However few runs there are, each may pin so many bytes of the journal.
const SPAN_BYTES_MIN: u64 = 8 * 1024 * 1024;
/// Segments per job. Between two jobs the journal learns what it may overwrite.
const JOB_SEGMENTS_MAX: usize = 64;
/// A run is written at this age, in microseconds, which leaves it time to reach its segment within five seconds.
const RUN_AGE_US: u64 = 4_000_000;
/// After a pause so long, in microseconds, all runs are written.
const PAUSE_US: u64 = 200_000;

pub(super) struct Journal {
    pub(super) log_dir: usize,
    pub(super) directory: Arc<Path>,
    pub(super) file: Option<StagingFile>,
    /// A job creates or removes the file.
    pub(super) is_changing: bool,
    /// A job writes runs to their segments.
    pub(super) is_writing_out: bool,
    /// It takes no more entries, and is removed when its runs are written.
    pub(super) is_draining: bool,
    /// It is not created again before this time.
    pub(super) retry_us: u64,
    pub(super) opened_us: u64,
    pub(super) used_us: u64,
    /// When a job last began, each of which also checks the free space.
    pub(super) checked_us: u64,
    /// The next write, the partitions that wait for it, and the size that it may reach.
    pub(super) writer: PageWriter,
    pub(super) waiting: Vec<PartitionSlot>,
    pub(super) room: usize,
    /// The partitions that have staged batches without an entry, and so wait for no write.
    pub(super) unjournaled: Vec<PartitionSlot>,
    in_flight: Option<Write>,
    spare_pages: BytesMut,
    spare_slots: Vec<PartitionSlot>,
    /// The end of the last page that was written.
    head: u64,
    extents: Extents,
    /// A run that pins more bytes than this is written, however small it is.
    span: u64,
    /// Runs in the order in which they began. Written ones leave at the front only.
    runs: VecDeque<Run>,
    /// The runs that have reached [`RUN_BYTES`], and their size.
    full_runs: Vec<Run>,
    full_bytes: usize,
}

/// A write of the journal. It ends at [`Journal::head`].
pub(super) struct Write {
    pub(super) position: u64,
    pub(super) slots: Vec<PartitionSlot>,
    /// The position of the operation in flight, and what follows it elsewhere in the file.
    next: u64,
    wrapped: Pieces,
}

#[derive(Clone)]
pub(super) struct Run {
    /// The slot that the partition had. Its store knows whether the file is still its own.
    pub(super) slot: PartitionSlot,
    pub(super) file: File,
    /// The position of its first byte in the segment, and that of the write with its first entry.
    start: u64,
    journaled_at: u64,
    began_us: u64,
}

impl Run {
    fn is_written(&self) -> bool {
        self.file
            .staged()
            .is_none_or(|it| it.is_written(self.start))
    }
}

impl Journal {
    pub(super) fn new(log_dir: usize, directory: Arc<Path>, crc: Crc32c) -> Journal {
        Journal {
            log_dir,
            directory,
            file: None,
            is_changing: false,
            is_writing_out: false,
            is_draining: false,
            retry_us: 0,
            opened_us: 0,
            used_us: 0,
            checked_us: 0,
            writer: PageWriter::new(crc),
            waiting: Vec::new(),
            room: 0,
            unjournaled: Vec::new(),
            in_flight: None,
            spare_pages: BytesMut::new(),
            spare_slots: Vec::new(),
            head: 0,
            extents: Extents::default(),
            span: 0,
            runs: VecDeque::new(),
            full_runs: Vec::new(),
            full_bytes: 0,
        }
    }

    pub(super) fn open(&mut self, file: StagingFile, now: Now) {
        (self.extents, self.span) = (Extents::new(file.size), file.size / 4 * 3);
        (self.file, self.used_us) = (Some(file), now.monotonic_us);
        self.opened_us = now.monotonic_us;
        self.reclaim();
    }

    /// Keeps a few slow partitions from pinning most of the file, at the cost of one more write for two full runs at most.
    pub(super) fn adjust_span(&mut self) {
        let unwritten = self.runs.iter().filter(|run| !run.is_written()).count();
        let needed = SPAN_BYTES_MIN.max(2 * (unwritten * RUN_BYTES) as u64);
        self.span = needed.min(self.size() / 4 * 3);
    }

    pub(super) fn size(&self) -> u64 {
        self.file.as_ref().map_or(0, |file| file.size)
    }

    /// Whether it has had entries, and so has a ledger.
    pub(super) fn was_written(&self) -> bool {
        self.head > 0
    }

    /// Whether no record depends on it, as of the last [`Journal::reclaim`].
    pub(super) fn is_unused(&self) -> bool {
        self.runs.is_empty()
            && self.waiting.is_empty()
            && self.in_flight.is_none()
            && !self.is_writing_out
    }

    /// Forgets the oldest runs that are written, and sets how much the next write may overwrite.
    pub(super) fn reclaim(&mut self) {
        while self.runs.front().is_some_and(Run::is_written) {
            self.runs.pop_front();
        }
        let oldest = self.runs.front().map(|run| run.journaled_at);
        let oldest = oldest.filter(|_| !Bug::StagingRecycledEarly.is_planted());
        let pinned = oldest.or(self.in_flight.as_ref().map(|write| write.position));
        // The next write may continue the last page.
        let last_page = self.head.saturating_sub(PAGE_BYTES);
        self.extents
            .release(pinned.unwrap_or(last_page).min(last_page));
        self.room = (self.extents.limit() - self.head).min(WRITE_BYTES_MAX) as usize;
    }

    /// Begins the next write, unless one is in flight or no partition waits.
    pub(super) fn write(&mut self, now: Now, out: &mut Outbox) {
        if self.in_flight.is_some() || self.waiting.is_empty() {
            return;
        }
        let (pages, continued) = self.writer.finish(std::mem::take(&mut self.spare_pages));
        let slots = std::mem::replace(&mut self.waiting, std::mem::take(&mut self.spare_slots));
        let position = self.head - continued as u64;
        self.head = position + pages.len() as u64;
        self.used_us = now.monotonic_us;
        let write = Write {
            position,
            slots,
            next: position,
            wrapped: Pieces::new(),
        };
        self.submit(write, pages.into(), out);
        self.reclaim();
    }

    /// An empty write that has ended, for the partitions in `unjournaled`.
    pub(super) fn take_unjournaled(&mut self, now: Now) -> Write {
        self.used_us = now.monotonic_us;
        // The oldest run pins the entries of all later ones, whose writes begin here or after.
        let last_page = self.head.saturating_sub(PAGE_BYTES);
        let position = self
            .in_flight
            .as_ref()
            .map_or(last_page, |it| it.position.min(last_page));
        Write {
            position,
            slots: std::mem::replace(&mut self.unjournaled, std::mem::take(&mut self.spare_slots)),
            next: position,
            wrapped: Pieces::new(),
        }
    }

    fn submit(&mut self, mut write: Write, mut pieces: Pieces, out: &mut Outbox) {
        let StagingFile { file, .. } = self.file.clone().expect("the journal is open");
        let (position, contiguous) = self.extents.locate(write.next, pieces.len() as u64);
        if pieces.len() as u64 > contiguous {
            let first = pieces.split_to(contiguous as usize);
            write.wrapped = std::mem::replace(&mut pieces, first);
        }
        self.in_flight = Some(write);
        let token = Token::Partition {
            slot: JOURNAL_SLOT,
            operation: self.log_dir as u32,
        };
        let append = Operation::Append {
            file,
            position,
            pieces,
        };
        out.operations.push((token, append));
    }

    /// Takes the end of an operation. Returns the write if that has ended too, for [`Journal::end_write`].
    pub(super) fn on_appended(
        &mut self,
        mut pieces: Pieces,
        result: io::Result<usize>,
        out: &mut Outbox,
    ) -> Option<(Write, io::Result<()>)> {
        let mut write = self.in_flight.take().expect("a write is in flight");
        let error = match result {
            Ok(count) if write.next + count as u64 == self.head => {
                self.spare_pages = pieces.pop_last().unwrap_or_default();
                self.writer.continue_page();
                return Some((write, Ok(())));
            }
            Ok(0) => io::ErrorKind::WriteZero.into(),
            Ok(count) => {
                write.next += count as u64;
                pieces.advance(count);
                pieces.append(std::mem::take(&mut write.wrapped));
                self.submit(write, pieces, out);
                return None;
            }
            Err(error) => error,
        };
        self.head = write.position.next_multiple_of(PAGE_BYTES);
        Some((write, Err(error)))
    }

    /// Notes what a write at `position` has added to a partition's staged bytes.
    #[inline]
    pub(super) fn note_growth(
        &mut self,
        position: u64,
        slot: PartitionSlot,
        file: impl Fn() -> File,
        growth: RunGrowth,
        now: Now,
    ) {
        let run = || Run {
            slot,
            file: file(),
            start: growth.start,
            journaled_at: position,
            began_us: now.monotonic_us,
        };
        if growth.before == 0 {
            self.runs.push_back(run());
        }
        if growth.before >= RUN_BYTES {
            self.full_bytes += growth.after - growth.before;
        } else if growth.after >= RUN_BYTES {
            self.full_runs.push(run());
            self.full_bytes += growth.after;
        }
    }

    /// All partitions of the write have been told.
    pub(super) fn end_write(&mut self, mut write: Write) {
        write.slots.clear();
        self.spare_slots = write.slots;
        self.reclaim();
    }

    /// Whether runs should be written before the next tick.
    pub(super) fn is_urgent(&self) -> bool {
        self.full_bytes >= JOB_BYTES || self.runs.front().is_some_and(|it| self.is_in_the_way(it))
    }

    fn is_in_the_way(&self, run: &Run) -> bool {
        self.head - run.journaled_at > self.span && !Bug::StagingRecycledEarly.is_planted()
    }

    /// The runs for the next job: the oldest ones that are due, then full ones. A journal that drains gives all at once,
    /// before other writes take the space of its reserve.
    pub(super) fn take_due(&mut self, now: Now) -> Vec<Run> {
        if self.is_draining {
            let unwritten = self.runs.iter().filter(|run| !run.is_written());
            return unwritten.cloned().collect();
        }
        let is_all_due = now.monotonic_us >= self.used_us + PAUSE_US;
        let is_due = |run: &&Run| {
            is_all_due || now.monotonic_us >= run.began_us + RUN_AGE_US || self.is_in_the_way(run)
        };
        let old = self.runs.iter().take_while(is_due);
        let old = old.filter(|run| !run.is_written()).take(JOB_SEGMENTS_MAX);
        let mut due: Vec<Run> = old.cloned().collect();
        let count = self.full_runs.len().min(JOB_SEGMENTS_MAX - due.len());
        let full = self.full_runs.drain(..count);
        due.extend(full.filter(|run| !run.is_written()));
        self.full_bytes = self.full_runs.len() * RUN_BYTES;
        due
    }

    /// Whether a write of runs that are too old has to follow the last one at once.
    pub(super) fn is_behind(&self, now: Now) -> bool {
        self.runs.front().is_some_and(|run| {
            now.monotonic_us >= (run.began_us + RUN_AGE_US).min(self.used_us + PAUSE_US)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::{Closer, StagedFiles};
    use millstream_model::fixtures::at_us;

    const PAGE: u64 = 4096;

    struct Nobody;

    impl Closer for Nobody {
        fn close(&self, _: i32) {}
    }

    #[test]
    fn a_run_pins_its_entries_and_falls_due_by_age_or_position() {
        let file = File::new(3, Arc::new(Nobody));
        let mut journal = Journal::new(
            0,
            Path::new("/staging").into(),
            millstream_formats::internal::extend_crc32c,
        );
        let staging = StagingFile {
            file: file.clone(),
            size: 8 * PAGE,
        };
        journal.open(staging, at_us(0));
        let staged = Arc::new(StagedFiles::default()).register("/segment".into(), &file);
        staged.bytes().push(0, [&b"batch"[..]].into_iter(), 0);
        let growth = RunGrowth {
            start: 0,
            before: 0,
            after: 5,
        };
        journal.note_growth(0, PartitionSlot(0), || file.clone(), growth, at_us(0));
        let mut state = |head: u64, now_us: u64| {
            (journal.head, journal.used_us) = (head * PAGE, now_us);
            journal.extents.locate(0, head * PAGE);
            journal.reclaim();
            (
                journal.room as u64 / PAGE,
                journal.take_due(at_us(now_us)).len(),
            )
        };
        assert_eq!(state(1, RUN_AGE_US - 1), (7, 0));
        assert_eq!(state(1, RUN_AGE_US), (7, 1));
        assert_eq!(state(7, 0), (1, 1));
        assert_eq!(state(8, 0), (0, 1));
        staged.bytes().discard();
        assert_eq!(state(8, 0), (7, 0));
    }
}
