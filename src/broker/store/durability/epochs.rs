//! When `leader-epoch-checkpoint` has to be written, and whether it is durable.
//!
//! One write is in flight at a time: jobs run on several threads, and an older text must not land on a newer one. The
//! file is not synced, because opening the log checks it. That of a tiered log is, because no local batch has its oldest
//! epochs.

#[derive(Clone, Debug)]
pub(crate) struct EpochCheckpoint {
    /// The file is to be written once more.
    is_stale: bool,
    is_writing: bool,
    /// The latest write, which may be in flight or have failed.
    last_write: Option<EpochWrite>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::store) enum EpochWrite {
    Unsynced,
    Synced,
}

impl EpochCheckpoint {
    pub(super) fn new(is_stale: bool) -> EpochCheckpoint {
        EpochCheckpoint {
            is_stale,
            is_writing: false,
            last_write: None,
        }
    }

    pub(in crate::store) fn is_stale(&self) -> bool {
        self.is_stale
    }

    pub(crate) fn is_writing(&self) -> bool {
        self.is_writing
    }

    /// Whether the latest write is one that syncs.
    pub(in crate::store) fn has_begun_sync(&self) -> bool {
        self.last_write == Some(EpochWrite::Synced)
    }

    /// Whether that write has ended, so that the file is as durable as it can be made.
    pub(in crate::store) fn has_ended_sync(&self) -> bool {
        self.has_begun_sync() && !self.is_writing
    }

    /// The latest write has failed, and does not count as a sync.
    pub(in crate::store) fn require_sync(&mut self) {
        self.last_write = None;
    }

    pub(in crate::store) fn mark_stale(&mut self) {
        self.is_stale = true;
    }

    /// The write to begin now. During another one the file is stale instead.
    pub(in crate::store) fn begin_write(&mut self, is_tiered: bool) -> Option<EpochWrite> {
        self.is_stale = self.is_writing;
        if self.is_writing {
            return None;
        }
        self.is_writing = true;
        self.last_write = Some(match is_tiered {
            true => EpochWrite::Synced,
            false => EpochWrite::Unsynced,
        });
        self.last_write
    }

    /// Returns whether another write is to follow at once. One that has failed is repeated later.
    pub(in crate::store) fn end_write(&mut self, has_succeeded: bool) -> bool {
        self.is_writing = false;
        self.is_stale |= !has_succeeded;
        self.is_stale && has_succeeded
    }
}
