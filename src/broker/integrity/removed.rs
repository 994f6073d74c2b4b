//! Tracks the check for segment files that were removed while their log is open.
//!
//! The periodic inspection, or a reader that fails to open a segment, asks for the check, and the directory listing
//! decides. If a segment is gone, the log is reopened, which turns its offsets into a gap (`gaps`).

use super::{Integrity, Repairs};

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) enum FileCheck {
    #[default]
    Idle,
    /// By the periodic inspection.
    Suspected,
    /// By a reader, which cannot go on without it.
    Requested,
    /// No segment may be deleted meanwhile, because the job could restore it.
    Running,
}

impl Integrity<'_> {
    pub(crate) fn file_check(self) -> FileCheck {
        let gaps = self.ranges.gaps.as_ref();
        gaps.map_or(FileCheck::Idle, |gaps| gaps.file_check)
    }

    /// Whether the files of the log have changed since it was opened.
    pub(crate) fn awaits_reopen(self) -> bool {
        (self.ranges.gaps.as_ref()).is_some_and(|gaps| gaps.is_to_reopen)
    }

    /// Whether a file check, or the reopening that follows one, is outstanding.
    pub(crate) fn has_pending_file_check(self) -> bool {
        self.file_check() != FileCheck::Idle || self.awaits_reopen()
    }
}

impl Repairs<'_> {
    pub(crate) fn set_file_check(&mut self, state: FileCheck) {
        self.ranges.gaps.get_or_insert_default().file_check = state;
    }

    pub(crate) fn request_reopen(&mut self) {
        self.ranges.gaps.get_or_insert_default().is_to_reopen = true;
    }
}
