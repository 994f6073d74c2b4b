//! The open files of a log's closed segments.

use super::{Background, Lane, Store};
use crate::io::File;
use crate::sorted::SortedMap;
use crate::types::Offset;

/// Closed segments kept open per partition; older ones are opened again when asked for.
const OPEN_MAX: usize = 64;

/// By base offset.
#[derive(Default)]
pub(super) struct ClosedFiles {
    open: SortedMap<Offset, File>,
    /// Segments whose files were taken away, each with why it is not restored. Their descriptors stay open.
    unrestored: Box<[(Offset, String)]>,
    /// The latest one, until the shard has counted it.
    uncounted: Option<Offset>,
    /// No append rolls the log until its seals have ended. It has one at least.
    holds_rolls: bool,
}

impl ClosedFiles {
    #[inline]
    pub(super) fn get(&self, base: Offset) -> Option<&File> {
        self.open.get(&base)
    }

    pub(super) fn holds_rolls(&self) -> bool {
        self.holds_rolls
    }

    pub(super) fn base_of(&self, file: &File) -> Option<Offset> {
        let found = self
            .open
            .iter()
            .find(|(_, open)| open.number() == file.number());
        found.map(|(base, _)| *base)
    }

    pub(super) fn insert(&mut self, base: Offset, file: File) {
        while self.open.len() >= OPEN_MAX
            && let Some(oldest) = self.oldest_named()
        {
            self.open.remove(&oldest);
        }
        self.open.insert(base, file);
        self.uncounted = Some(base);
    }

    pub(super) fn remove(&mut self, base: Offset) {
        self.open.remove(&base);
        let mut unrestored = std::mem::take(&mut self.unrestored).into_vec();
        unrestored.retain(|(other, _)| *other != base);
        self.set_unrestored(unrestored);
    }

    fn oldest_named(&self) -> Option<Offset> {
        let mut bases = self.open.keys().copied();
        bases.find(|base| self.unrestored().all(|(other, _)| other != *base))
    }

    pub(super) fn unrestored(&self) -> impl Iterator<Item = (Offset, &str)> {
        self.unrestored
            .iter()
            .map(|(base, cause)| (*base, &**cause))
    }

    pub(super) fn set_unrestored(&mut self, segments: Vec<(Offset, String)>) {
        self.unrestored = segments.into();
    }
}

impl Store {
    /// The closed segment whose file the last job has opened, or left open after a roll.
    pub(crate) fn take_opened_segment(&mut self) -> Option<Offset> {
        self.closed.uncounted.take()
    }

    /// The closed segments whose files are open.
    pub(crate) fn open_segments(&self) -> impl Iterator<Item = Offset> {
        self.closed.open.keys().copied()
    }

    /// Has the next roll wait for the seals that are under way. Each keeps a file open, so a log that rolls faster than its
    /// disk syncs would use up all descriptors.
    pub(crate) fn hold_rolls(&mut self) {
        self.closed.holds_rolls = self.durability.has_running_seals();
    }

    /// Ends [`Store::hold_rolls`] after the last seal. A failed one does not count: on a full disk, only a roll lets
    /// retention make room for it.
    pub(super) fn release_rolls(&mut self) {
        if !self.closed.holds_rolls || self.durability.has_running_seals() {
            return;
        }
        self.closed.holds_rolls = false;
        if matches!(self.lane, Lane::AwaitingSeals) {
            self.lane = Lane::Idle;
            if self.is_shut() {
                self.forget_queued();
            }
        }
    }

    /// Closes the file of a closed segment, unless it is in use, or its name might lead to another file. Returns whether it
    /// is closed now.
    pub(crate) fn close_segment_file(&mut self, base: Offset) -> bool {
        let Some(file) = self.closed.get(base) else {
            return true;
        };
        let is_needed = file.is_shared()
            || self.closed.unrestored().any(|(other, _)| other == base)
            || self.in_flight.has(|it| matches!(it, Background::Swapping))
            || self.cleaning.has_transit()
            || self.integrity().awaits_reopen();
        if !is_needed {
            self.closed.open.remove(&base);
        }
        !is_needed
    }
}
