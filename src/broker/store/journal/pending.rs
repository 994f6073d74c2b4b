//! What a replay could not finish. The journals and the fence stay, and only the partitions concerned do not open. Each
//! attempt to open one tries its streams again.

use super::block::BLOCK_BYTES;
use super::catalog::Stream;
use super::listing::at;
use super::names::RunId;
use super::place::Placement;
use super::slots::{Slot, StreamState};
use super::spool;
use super::unplaced::{self, Unplaced};
use crate::io::{Disk, OpenMode};
use crate::sorted::{SortedMap, SortedSet};
use crate::store::files;
use crate::types::PartitionId;
use std::io::{Error, ErrorKind, Result};
use std::path::{Path, PathBuf};

/// Of one log directory.
#[derive(Default)]
pub(crate) struct Pending {
    /// The runs whose files stay.
    pub(super) runs: Vec<RunId>,
    /// By the partition's directory. Their journals may be in another log directory.
    pub(super) logs: SortedMap<PathBuf, PendingLog>,
    /// The topic and journal of batches that fit no log and could not be quarantined.
    pub(super) unsaved: Vec<(String, PathBuf)>,
    /// Those batches and the quarantined ones, until an only replica has skipped their offsets.
    pub(super) unplaced: SortedMap<PartitionId, Vec<Unplaced>>,
}

#[derive(Clone, Default)]
pub(super) struct PendingLog {
    pub(super) streams: Vec<Stream>,
    /// A failure that lasts until the next start.
    pub(super) obstacle: Option<String>,
    pub(super) slots: Vec<StoredSlot>,
}

/// A slot in the ledger of an earlier run.
#[derive(Clone)]
pub(super) struct StoredSlot {
    pub(super) ledger: PathBuf,
    pub(super) index: usize,
    pub(super) slot: Slot,
}

impl PendingLog {
    /// Returns the batches that it has quarantined.
    pub(super) fn replay(
        mut self,
        disk: &dyn Disk,
        directory: &Path,
    ) -> Result<Vec<(PartitionId, Unplaced)>> {
        if let Some(obstacle) = self.obstacle {
            return Err(Error::other(obstacle));
        }
        let log_dirs = [directory
            .parent()
            .expect("it is in a log directory")
            .to_owned()];
        let (mut placement, mut journals) =
            (Placement::new(disk, &log_dirs, None), SortedSet::new());
        for stream in std::mem::take(&mut self.streams) {
            let segment = stream.segment_path(directory);
            probe(disk, &log_dirs[0], &segment).map_err(at(&segment))?;
            journals.extend(stream.journals.iter().cloned());
            placement.resume(stream);
        }
        let (scans, outcomes) = placement.run(&Vec::from_iter(journals));
        if let Some(error) = scans.into_iter().find_map(|it| it.error) {
            return Err(error);
        }
        let mut quarantined = Vec::new();
        for outcome in outcomes {
            for segment in outcome.segments.iter() {
                unplaced::sync(disk, segment, !outcome.stream.is_in_place)?;
            }
            outcome.failure.map_or(Ok(()), Err)?;
            if let Some((kept, segment)) = outcome.kept {
                let segment = segment?;
                unplaced::sync(disk, &segment, true)?;
                let (path, end) = (
                    segment.parent().expect("it is in an entry").to_owned(),
                    kept.offsets.end,
                );
                quarantined.extend(
                    outcome
                        .stream
                        .partition()
                        .map(|id| (id, Unplaced { path, end })),
                );
            }
        }
        self.close_streams(disk, StreamState::Ended)?;
        Ok(quarantined)
    }

    pub(super) fn close_streams(mut self, disk: &dyn Disk, state: StreamState) -> Result<()> {
        for stored in &mut self.slots {
            stored.slot.state = state;
        }
        write_slots(disk, &self.slots)
    }
}

/// Fails if the segment still cannot be opened or the disk is still full, which saves a scan of the journals.
fn probe(disk: &dyn Disk, log_dir: &Path, segment: &Path) -> Result<()> {
    if let Err(error) = disk.open(segment, OpenMode::Write)
        && error.kind() != ErrorKind::NotFound
    {
        return Err(error);
    }
    files::write_all_at(disk, &spool::create(disk, log_dir)?, 0, &[0; BLOCK_BYTES])
}

/// Writes slots durably, with one sync for neighbours of the same ledger.
pub(super) fn write_slots(disk: &dyn Disk, slots: &[StoredSlot]) -> Result<()> {
    for slots in slots.chunk_by(|a, b| a.ledger == b.ledger) {
        let file = disk.open(&slots[0].ledger, OpenMode::Write)?;
        for it in slots {
            it.slot.write(disk, &file, it.index)?;
        }
        disk.sync(&file)?;
    }
    Ok(())
}
