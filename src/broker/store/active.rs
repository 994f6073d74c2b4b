//! The file of the active segment: how the next one comes into being, also on a full disk, and its preallocation.

use super::{files, jobs, reserve};
use crate::io::File;
use crate::types::Offset;

/// The first preallocation follows this many bytes of appends to a file. Each later one is twice as large, up to the
/// maximum.
const ALLOCATE_BYTES_MIN: u64 = 1024 * 1024;
const ALLOCATE_BYTES_MAX: u64 = 128 * 1024 * 1024;

pub(super) struct ActiveSegment {
    file: File,
    /// The active segment's base while it has no file: `file` is that of the segment before.
    unopened: Option<Offset>,
    /// A full disk has refused that file.
    lacks_space: bool,
    spare: Option<Spare>,
    /// The length up to which the file is preallocated, and how far the next preallocation reaches beyond its size.
    allocated: u64,
    allocation_step: u64,
    appended_since_open: u64,
}

/// An existing file that becomes the next segment, because a full disk may refuse a new one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Spare {
    /// The metadata log's reserve, with the space that it has allocated.
    Reserve,
    /// `leader-epoch-checkpoint` of a log whose records are all deleted. Opening a log rebuilds that file.
    Epochs,
}

impl Spare {
    pub(super) fn file_name(self) -> &'static str {
        match self {
            Spare::Reserve => reserve::NAME,
            Spare::Epochs => files::LEADER_EPOCHS,
        }
    }
}

impl ActiveSegment {
    pub(super) fn new(file: File, slot: u32) -> ActiveSegment {
        ActiveSegment {
            file,
            unopened: None,
            lacks_space: false,
            spare: None,
            allocated: 0,
            // Partitions with equal traffic must not preallocate at the same time.
            allocation_step: ALLOCATE_BYTES_MIN / 256 * (256 + u64::from(slot) * 159 % 256),
            appended_since_open: 0,
        }
    }

    /// The file that was opened last. See [`ActiveSegment::unopened`].
    #[inline]
    pub(super) fn file(&self) -> &File {
        &self.file
    }

    /// The active segment's base, if it has no file yet.
    #[inline]
    pub(super) fn unopened(&self) -> Option<Offset> {
        self.unopened
    }

    #[inline]
    pub(super) fn is_rolling(&self) -> bool {
        self.unopened.is_some()
    }

    /// The segment at `base` needs a file. Returns the spare to rename to it first, if there is one.
    pub(super) fn begin_open(&mut self, base: Offset) -> Option<Spare> {
        self.unopened = Some(base);
        self.lacks_space = false;
        self.spare.take()
    }

    /// Returns the file of the segment before.
    pub(super) fn opened(&mut self, file: File) -> File {
        self.unopened = None;
        self.allocated = 0;
        self.appended_since_open = 0;
        std::mem::replace(&mut self.file, file)
    }

    pub(super) fn open_failed(&mut self, is_disk_full: bool) {
        self.lacks_space = is_disk_full;
    }

    /// Has the reserve become the next segment's file, or replace that of the active segment if its base is given.
    pub(super) fn use_reserve(&mut self, replaced: Option<Offset>) {
        self.spare = Some(Spare::Reserve);
        self.unopened = replaced.or(self.unopened);
    }

    /// Has the epoch checkpoint become the next segment's file, if a full disk has refused a new one.
    pub(super) fn use_epochs_if_full(&mut self) {
        self.spare = self.lacks_space.then_some(Spare::Epochs);
    }

    /// Counts an append, after which the segment has `size` bytes. Returns the preallocation that is due. Its steps grow
    /// with what the partition writes, so an idle one costs no disk space.
    #[inline]
    pub(super) fn appended(
        &mut self,
        bytes: u64,
        size: u64,
        size_max: u64,
        is_allocating: impl FnOnce() -> bool,
    ) -> Option<jobs::Allocate> {
        self.appended_since_open += bytes;
        // The step has doubled since the last preallocation, so this is when half of that is used.
        let is_near = self.allocated < size + self.allocation_step / 4;
        if self.appended_since_open < ALLOCATE_BYTES_MIN || !is_near || is_allocating() {
            return None;
        }
        let length = (size + self.allocation_step).min(size_max);
        if length <= self.allocated || length <= size {
            return None;
        }
        self.allocated = length;
        self.allocation_step = (self.allocation_step * 2).min(ALLOCATE_BYTES_MAX);
        let file = self.file.clone();
        Some(jobs::Allocate { file, length })
    }

    /// Removes what a failed append has left. That frees the preallocated blocks too.
    pub(super) fn truncate(&mut self, length: u64) -> jobs::Truncate {
        self.allocated = 0;
        let file = self.file.clone();
        jobs::Truncate { file, length }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::Closer;
    use std::sync::Arc;

    struct NoCloser;

    impl Closer for NoCloser {
        fn close(&self, _: i32) {}
    }

    #[test]
    fn preallocation_stays_ahead_of_the_data_and_in_proportion_to_it() {
        const APPEND_BYTES: u64 = 16 * 1024;
        for slot in 0..4 {
            let mut segment = ActiveSegment::new(File::new(3, Arc::new(NoCloser)), slot);
            let (mut allocated, mut jobs) = (0, 0);
            for size in (1..=32 * 1024).map(|appends| appends * APPEND_BYTES) {
                if let Some(job) = segment.appended(APPEND_BYTES, size, u64::MAX, || false) {
                    (allocated, jobs) = (job.length, jobs + 1);
                }
                assert!(size < ALLOCATE_BYTES_MIN || size < allocated, "{size}");
                assert!(allocated <= 3 * size, "{allocated} for {size}");
            }
            assert!(jobs <= 13, "{jobs}");
        }
    }
}
