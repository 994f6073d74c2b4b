//! Keeps `leader-epoch-checkpoint` as the log has it. One write is under way at a time: tasks run on several threads,
//! and an older text must not land on a newer one. The file is not synced; opening the log checks it.

use super::{Background, Lane, Store, files, jobs};
use crate::job::Operations;
use crate::types::LeaderEpoch;
use std::io;

impl Store {
    /// This broker leads the partition with that epoch from here on.
    pub(crate) fn begin_epoch(&mut self, epoch: LeaderEpoch, out: &mut Operations) {
        if self.log.lead(epoch) {
            self.write_epochs(out);
        }
    }

    /// Writes the file now, or after the write that is under way.
    pub(super) fn write_epochs(&mut self, out: &mut Operations) {
        let mut others = self.background.values();
        self.owes_epochs = others.any(|it| matches!(it, Background::Epochs))
            || matches!(self.lane, Lane::RenamingSpare { .. });
        if self.owes_epochs {
            return;
        }
        let task = jobs::Note {
            path: self.directory.join(files::LEADER_EPOCHS),
            content: self.log.epochs().text().into_bytes(),
        };
        self.submit_background(Background::Epochs, task, out);
    }

    /// Repeats a write that has failed.
    pub(crate) fn retry_epochs(&mut self, out: &mut Operations) {
        if self.owes_epochs && !self.is_shut && self.unopened.is_none() {
            self.write_epochs(out);
        }
    }

    /// A write that has failed is tried again when retention is checked or a segment is sealed.
    pub(super) fn epochs_written(&mut self, result: io::Result<()>, out: &mut Operations) {
        match result {
            Ok(()) if self.owes_epochs && !self.offline => self.write_epochs(out),
            Ok(()) => {}
            Err(error) => {
                self.put_off("writing the leader epochs", &error);
                self.owes_epochs = true;
            }
        }
    }
}
