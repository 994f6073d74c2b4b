//! Writes `leader-epoch-checkpoint` when the log's epochs change. `durability/epochs.rs` has the rules.

use super::durability::EpochWrite;
use super::lazy_files::LazyFiles;
use super::{Background, Lane, Store, files, jobs};
use crate::batch;
use crate::io::{Disk, OpenMode};
use crate::job::Operations;
use crate::log::{self, EpochStart, Epochs, FileKind, SegmentFiles, Source};
use crate::types::{LeaderEpoch, Offset};
use std::io;
use std::path::Path;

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
        if matches!(self.lane, Lane::RenamingSubstitute { .. }) {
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
        warn!(%directory, "{name} contradicted the remote segments and was rebuilt from them");
        self.log.correct_epochs(epochs);
        self.repairs().forget_epoch_flaws();
        self.write_epochs(out);
    }

    /// Takes in the epochs that began among these batches, which have overwritten corrupt ones.
    pub(crate) fn enter_repaired_epochs(&mut self, batches: &[u8], out: &mut Operations) {
        let mut epochs = self.log.epochs().clone();
        for (_, header) in batch::scan(batches) {
            if epochs.other_than(&header).is_some() {
                epochs.seen(
                    header.leader_epoch,
                    header.base_offset,
                    header.last_offset(),
                );
            }
        }
        if epochs != *self.log.epochs() {
            self.log.correct_epochs(epochs);
            self.write_epochs(out);
        }
    }

    /// Repeats a write that has failed. So does a seal.
    pub(crate) fn retry_epochs(&mut self, out: &mut Operations) {
        if self.durability.epochs().is_stale() && !self.is_shut() && !self.active.is_rolling() {
            self.write_epochs(out);
        }
    }
}

/// Checks a log's epochs as opening it does, for tools. Returns the base offset of a batch that refutes them, in the
/// segments with these ascending bases.
///
/// # Errors
/// A segment cannot be read.
pub fn check_leader_epochs(
    disk: &dyn Disk,
    directory: &Path,
    epochs: &Epochs,
    bases: &[Offset],
) -> io::Result<Option<Offset>> {
    let lazy_files = LazyFiles::new(disk, directory);
    let mut sources = Vec::new();
    for &base in bases {
        let records = lazy_files.add(log::file_name(base, FileKind::Log), OpenMode::Read)?;
        let index = lazy_files.add(log::file_name(base, FileKind::Index), OpenMode::Read);
        sources.push((base, records, index.ok()));
    }
    let segments: Vec<SegmentFiles<'_>> = sources
        .iter()
        .map(|(base, records, index)| SegmentFiles {
            base: *base,
            log: records,
            modified: records.modified(),
            index: index.as_ref().map(|index| index as &dyn Source),
            timeindex: None,
            txnindex: None,
        })
        .collect();
    let start = epochs.entries().first().map_or(Offset(0), |it| it.start);
    log::find_epoch_mismatch(epochs, &segments, start).map_err(|failure| failure.error)
}
