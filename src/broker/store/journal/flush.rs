//! The flushes that `flush.messages` demands of a store on a shard: through the journal where possible, else directly.
//!
//! The first flush of a segment is direct, and makes its name durable. Syncs of a marked segment never overlap, and its
//! seal waits for them: the kernel reports a failed writeback to only one sync, and the other would prove nothing.

use super::SegmentRange;
use super::marker::{CreateMarker, MarkerId, SyncSegment};
use crate::io::{File, FileRange};
use crate::job::{JobOutput, Operations};
use crate::random::Random;
use crate::store::{Background, Event, Store, is_of_the_disk};
use crate::types::Offset;
use std::io;

/// A larger flush bypasses the journal: writing its bytes twice would cost more than a sync of its own.
const JOURNALED_BYTES_MAX: u64 = 128 * 1024;

#[derive(Default)]
pub(in crate::store) struct FlushState {
    marker: Option<Marker>,
    /// The segment and its size when the last flush began.
    covered: Option<(Offset, u64)>,
    /// The operation number of a flush that waits for the next commit.
    queued: Option<u32>,
}

/// A segment that has a marker, or may have one.
struct Marker {
    id: MarkerId,
    segment: Offset,
    file: File,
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

/// An operation in flight.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::store) enum Step {
    Marking,
    Committing { to: Offset },
    Checkpointing,
    Unmarking,
}

/// The output that completes a flush whose commit has succeeded. That of a failed one is an `io::Result<()>`.
#[derive(Debug)]
pub(crate) struct Committed;

impl Store {
    /// Whether [`Store::advance_flushes`] has to follow each completion.
    #[inline]
    pub(crate) fn has_awaited_flushes(&self) -> bool {
        self.journal.is_some()
    }

    /// Begins the flush and the checkpoint that are due. Returns whether the store has newly queued for a commit.
    /// `random` is absent if the journal is off.
    pub(crate) fn advance_flushes(
        &mut self,
        random: Option<&mut Random>,
        out: &mut Operations,
    ) -> bool {
        if self.offline {
            return false;
        }
        self.sync_marked_segment(out);
        if self.flush_state().queued.is_some() || !self.is_flush_due() {
            return false;
        }
        if self.journal_bytes().is_some() {
            self.flush_state().queued = Some(self.next_operation());
            return true;
        }
        let is_small = self
            .uncovered_bytes()
            .is_none_or(|bytes| bytes <= JOURNALED_BYTES_MAX);
        if self.flush_directly(out)
            && is_small
            && let Some(random) = random
        {
            self.mark_active_segment(random, out);
        }
        false
    }

    pub(crate) fn is_queued_for_commit(&self) -> bool {
        self.journal
            .as_ref()
            .is_some_and(|state| state.queued.is_some())
    }

    /// The size of the next flush, if the journal may take it.
    pub(crate) fn journal_bytes(&self) -> Option<u64> {
        let (marker, segment) = (self.marker()?, self.log.active_segment().base);
        let is_marked = marker.segment == segment && marker.is_durable && !marker.is_retired;
        let has_durable_start = self.named == Some(segment) && self.doubted.is_empty();
        let bytes = self
            .uncovered_bytes()
            .filter(|bytes| (1..=JOURNALED_BYTES_MAX).contains(bytes));
        bytes.filter(|_| is_marked && has_durable_start && !self.offline)
    }

    /// Gives the [`Store::journal_bytes`] of a queued flush to a commit, which has to complete the returned operation.
    pub(crate) fn join_commit(&mut self, length: u64) -> (u32, SegmentRange) {
        let (active, to) = (self.log.active_segment(), self.log.log_end());
        let state = self.flush_state();
        let operation = state.queued.take().expect("the flush is queued");
        let marker = state.marker.as_mut().expect("the segment is marked");
        state.covered = Some((active.base, active.size));
        marker.journaled = active.size;
        let range = SegmentRange {
            marker: marker.id,
            segment: active.base,
            range: FileRange {
                file: marker.file.clone(),
                position: active.size - length,
                length,
            },
        };
        self.unsynced.sync_begins(to);
        self.background
            .insert(operation, Background::Journal(Step::Committing { to }));
        (operation, range)
    }

    /// The journal does not take the queued flush.
    pub(crate) fn bypass_journal(&mut self, out: &mut Operations) {
        self.flush_state().queued = None;
        if self.is_flush_due() {
            self.flush_directly(out);
        }
    }

    /// Syncs what is durable only in the journal.
    pub(crate) fn begin_checkpoint(&mut self, out: &mut Operations) {
        if let Some(marker) = self.marker_mut() {
            marker.wanted = marker.journaled;
            self.sync_marked_segment(out);
        }
    }

    /// Whether that sync has yet to succeed. For a store that is offline it never does.
    pub(crate) fn owes_checkpoint(&self) -> bool {
        self.marker()
            .is_some_and(|marker| marker.synced < marker.wanted)
    }

    /// Begins to void the journal entries of a segment. Returns whether it has a marker.
    pub(crate) fn retire_marker(&mut self, segment: Offset, out: &mut Operations) -> bool {
        let Some(marker) = self.marker_mut().filter(|marker| marker.segment == segment) else {
            return false;
        };
        marker.is_retired = true;
        self.sync_marked_segment(out);
        true
    }

    pub(in crate::store) fn has_marker(&self, segment: Offset) -> bool {
        self.marker()
            .is_some_and(|marker| marker.segment == segment)
    }

    /// Makes the next flush a direct one.
    pub(in crate::store) fn require_direct_flush(&mut self) {
        if let Some(state) = &mut self.journal {
            state.covered = None;
        }
    }

    pub(in crate::store) fn is_syncing_for_journal(&self) -> bool {
        self.has_step(Step::Checkpointing) || self.has_step(Step::Unmarking)
    }

    /// The number of the operation that an awaited flush depends on.
    pub(in crate::store) fn awaited_flush(&self) -> Option<u32> {
        self.log.wants_flush()?;
        let mut operations = self.background.iter();
        let in_flight = operations
            .find(|(_, it)| matches!(it, Background::Flushing { .. } | Background::Journal(_)));
        in_flight
            .map(|(number, _)| *number)
            .or_else(|| self.journal.as_ref()?.queued)
    }

    pub(in crate::store) fn on_journal_step(
        &mut self,
        step: Step,
        output: JobOutput,
        out: &mut Operations,
    ) -> Option<Event> {
        if self.offline {
            return None;
        }
        let result = output
            .downcast::<Committed>()
            .map(drop)
            .or_else(JobOutput::of::<SyncSegment>);
        match (step, result) {
            (Step::Committing { to }, Ok(())) => return self.durable_up_to(to),
            (Step::Marking, Ok(())) => self.marker_mut()?.is_durable = true,
            (Step::Checkpointing, Ok(())) => {}
            (Step::Unmarking, Ok(())) => {
                self.flush_state().marker = None;
                self.seal_again(out);
            }
            (_, Err(error)) => return self.on_failed_step(step, &error),
        }
        None
    }

    fn on_failed_step(&mut self, step: Step, error: &io::Error) -> Option<Event> {
        let is_disk_failed = is_of_the_disk(error);
        match step {
            // The next direct flush tries again.
            Step::Marking if !is_disk_failed => {}
            Step::Committing { .. } if !is_disk_failed => self.require_direct_flush(),
            _ => return Some(self.fail_for_good("a flush", error, is_disk_failed)),
        }
        None
    }

    fn is_flush_due(&self) -> bool {
        let is_flush = |it: &Background| {
            matches!(
                it,
                Background::Flushing { .. } | Background::Journal(Step::Committing { .. })
            )
        };
        self.log.wants_flush().is_some()
            && self.uncovered_bytes() != Some(0)
            && !self.background.values().any(is_flush)
            && self.first_unsealed_end() != self.log.log_end()
    }

    /// The bytes appended to the active segment since its last flush began.
    fn uncovered_bytes(&self) -> Option<u64> {
        let ((segment, size), active) =
            (self.journal.as_ref()?.covered?, self.log.active_segment());
        (segment == active.base).then(|| active.size - size)
    }

    /// Returns whether the flush has begun.
    fn flush_directly(&mut self, out: &mut Operations) -> bool {
        if !self.sync_active_segment(out) {
            return false;
        }
        let active = self.log.active_segment();
        self.flush_state().covered = Some((active.base, active.size));
        if let Some(marker) = self
            .marker_mut()
            .filter(|marker| marker.segment == active.base)
        {
            marker.syncing = marker.journaled;
        }
        true
    }

    fn mark_active_segment(&mut self, random: &mut Random, out: &mut Operations) {
        // A pending seal may be the one that closes this segment.
        let is_sealing = self.first_unsealed_end() <= self.log.log_end();
        if self.is_shut || is_sealing || self.has_step(Step::Marking) {
            return;
        }
        let (segment, file) = (self.log.active_segment().base, self.active.clone());
        let marker = self.flush_state().marker.get_or_insert_with(|| Marker {
            id: MarkerId::draw(random),
            segment,
            file,
            is_durable: false,
            is_retired: false,
            journaled: 0,
            wanted: 0,
            syncing: 0,
            synced: 0,
        });
        if !marker.is_durable && !marker.is_retired {
            let path = marker.id.path(&self.directory);
            self.submit_background(
                Background::Journal(Step::Marking),
                CreateMarker { path },
                out,
            );
        }
    }

    /// Notes the end of the marked segment's last sync, and begins the next if a checkpoint or the marker's removal
    /// needs one.
    fn sync_marked_segment(&mut self, out: &mut Operations) {
        let is_busy = self.background.values().any(|it| {
            matches!(
                it,
                Background::Flushing { .. }
                    | Background::Journal(Step::Marking | Step::Checkpointing | Step::Unmarking)
            )
        });
        let marker = self
            .journal
            .as_mut()
            .and_then(|state| state.marker.as_mut());
        let Some(marker) = marker.filter(|_| !is_busy && !self.offline) else {
            return;
        };
        // A failed sync would have taken the store offline.
        marker.synced = marker.syncing;
        let (step, remove) = if marker.is_retired {
            (Step::Unmarking, Some(marker.id.path(&self.directory)))
        } else if marker.synced < marker.wanted {
            (Step::Checkpointing, None)
        } else {
            return;
        };
        marker.syncing = marker.journaled;
        let file = marker.file.clone();
        self.submit_background(Background::Journal(step), SyncSegment { file, remove }, out);
    }

    fn has_step(&self, step: Step) -> bool {
        self.background
            .values()
            .any(|it| matches!(it, Background::Journal(other) if *other == step))
    }

    fn flush_state(&mut self) -> &mut FlushState {
        self.journal.get_or_insert_default()
    }

    fn marker(&self) -> Option<&Marker> {
        self.journal.as_ref()?.marker.as_ref()
    }

    fn marker_mut(&mut self) -> Option<&mut Marker> {
        self.journal.as_mut()?.marker.as_mut()
    }
}
