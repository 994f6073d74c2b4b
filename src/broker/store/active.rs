//! The file of the active segment: how the next one comes into being, also on a full disk.

use super::{files, reserve};
use crate::io::File;
use crate::types::Offset;

pub(super) struct ActiveSegment {
    file: File,
    /// The active segment's base while it has no file: `file` is that of the segment before.
    unopened: Option<Offset>,
    /// A full disk has refused that file.
    lacks_space: bool,
    substitute: Option<Substitute>,
}

/// An existing file that becomes the next segment, because a full disk may refuse a new one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Substitute {
    /// The metadata log's reserve, with the space that it has allocated.
    Reserve,
    /// `leader-epoch-checkpoint` of a log whose records are all deleted. Opening a log rebuilds that file.
    Epochs,
}

impl Substitute {
    pub(super) fn file_name(self) -> &'static str {
        match self {
            Substitute::Reserve => reserve::NAME,
            Substitute::Epochs => files::LEADER_EPOCHS,
        }
    }
}

impl ActiveSegment {
    pub(super) fn new(file: File) -> ActiveSegment {
        ActiveSegment {
            file,
            unopened: None,
            lacks_space: false,
            substitute: None,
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

    /// The segment at `base` needs a file. Returns the substitute to rename to it first, if there is one.
    pub(super) fn begin_open(&mut self, base: Offset) -> Option<Substitute> {
        self.unopened = Some(base);
        self.lacks_space = false;
        self.substitute.take()
    }

    /// Returns the file of the segment before.
    pub(super) fn opened(&mut self, file: File) -> File {
        self.unopened = None;
        std::mem::replace(&mut self.file, file)
    }

    /// Continues in another file of the same segment.
    pub(super) fn replace(&mut self, file: File) {
        self.file = file;
    }

    pub(super) fn open_failed(&mut self, is_disk_full: bool) {
        self.lacks_space = is_disk_full;
    }

    /// Has the reserve become the next segment's file, or replace that of the active segment if its base is given.
    pub(super) fn use_reserve(&mut self, replaced: Option<Offset>) {
        self.substitute = Some(Substitute::Reserve);
        self.unopened = replaced.or(self.unopened);
    }

    /// Has the epoch checkpoint become the next segment's file, if a full disk has refused a new one.
    pub(super) fn use_epochs_if_full(&mut self) {
        self.substitute = self.lacks_space.then_some(Substitute::Epochs);
    }
}
