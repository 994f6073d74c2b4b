//! Writes `leader-epoch-checkpoint` when the log's epochs change. `durability/epochs.rs` has the rules.

use super::durability::EpochWrite;
use super::{Background, Lane, Store, files, jobs};
use crate::job::Operations;
use crate::log::{EpochStart, Epochs};
use crate::types::LeaderEpoch;

impl Store {
    /// This broker leads the partition with that epoch from here on.
    pub(crate) fn begin_epoch(&mut self, epoch: LeaderEpoch, out: &mut Operations) {
        if self.log.lead(epoch) {
            self.write_epochs(out);
        }
    }

    /// Writes the file now, or after the write that is under way.
    pub(super) fn write_epochs(&mut self, out: &mut Operations) {
        let checkpoint = self.durability.epochs_mut();
        if matches!(self.lane, Lane::RenamingSpare { .. }) {
            return checkpoint.mark_stale();
        }
        let Some(write) = checkpoint.begin_write(self.log.is_tiered()) else {
            return;
        };
        let path = self.directory.join(files::LEADER_EPOCHS);
        let content = self.log.epochs().text().into_bytes();
        match write {
            EpochWrite::Synced => {
                let job = jobs::LowerCheckpoint { path, content };
                self.in_flight.submit(Background::Epochs, job, out);
            }
            EpochWrite::Unsynced => {
                let job = jobs::Note { path, content };
                self.in_flight.submit(Background::Epochs, job, out);
            }
        }
    }

    /// See [`crate::log::Log::restore_epochs`].
    pub(crate) fn restore_epochs(&mut self, older: &[EpochStart], out: &mut Operations) {
        if self.log.restore_epochs(older) {
            self.write_epochs(out);
        }
    }

    /// Replaces epochs that the remote tier has refuted.
    pub(crate) fn correct_epochs(&mut self, epochs: Epochs, out: &mut Operations) {
        let (directory, name) = (self.directory.display(), files::LEADER_EPOCHS);
        tracing::warn!(%directory, "{name} contradicted the remote segments and was rebuilt from them");
        self.log.correct_epochs(epochs);
        self.write_epochs(out);
    }

    /// Repeats a write that has failed. So does a seal.
    pub(crate) fn retry_epochs(&mut self, out: &mut Operations) {
        if self.durability.epochs().is_stale() && !self.is_shut() && !self.active.is_rolling() {
            self.write_epochs(out);
        }
    }
}
