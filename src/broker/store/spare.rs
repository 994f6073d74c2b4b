//! Starts a segment on a full disk, which may refuse a new file. An existing file is renamed to the segment's name.

use super::{Background, Lane, Store, files, jobs, reserve};
use crate::job::{self, Operations};
use crate::log::{self, FileKind};
use crate::types::Offset;

/// The file that becomes the next segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Spare {
    /// The metadata log's reserve, with the space that it has allocated.
    Reserve,
    /// `leader-epoch-checkpoint` of a log whose records are all deleted. Opening a log rebuilds that file.
    Epochs,
}

impl Store {
    /// Has the next batch of the metadata log written to its reserve. Nothing may be queued.
    pub(crate) fn continue_in_reserve(&mut self) {
        self.spare = Some(Spare::Reserve);
        let active = self.log.active_segment();
        if active.size == 0 {
            // The reserve replaces the empty file. Nothing reads the metadata log through its store.
            self.unopened = Some(active.base);
        } else {
            self.log.end_segment();
        }
    }

    /// Retries the segment that follows a log whose records are all deleted: until it has a file, the space of the
    /// last segment cannot be freed. The lane is free.
    pub(super) fn retry_next_segment(&mut self, base: Offset, out: &mut Operations) {
        let mut others = self.background.values();
        if !others.any(|it| matches!(it, Background::Epochs)) {
            self.spare = self.lacks_space.then_some(Spare::Epochs);
            self.open_next(base, out);
        }
    }

    /// Opening the segment follows, and reports a rename that has failed.
    pub(super) fn rename_spare(&mut self, spare: Spare, base: Offset, out: &mut Operations) {
        let name = match spare {
            Spare::Reserve => reserve::NAME,
            Spare::Epochs => files::LEADER_EPOCHS,
        };
        self.owes_epochs |= spare == Spare::Epochs;
        self.lane = Lane::RenamingSpare { base };
        let task = jobs::SetAside {
            directory: self.directory.join(name),
            renamed: self.directory.join(log::file_name(base, FileKind::Log)),
        };
        self.submit_lane(job::operation(task), out);
    }
}
