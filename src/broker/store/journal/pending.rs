//! What a replay could not finish. The journals and the fence stay, and only the partitions concerned do not open. Each
//! attempt to open one tries its batches again.

use super::names::RunId;
use super::place::{self, Batches};
use super::read::at;
use super::slots::{Slot, StreamState};
use crate::io::{Disk, OpenMode};
use crate::sorted::SortedMap;
use std::io::{Error, Result};
use std::path::{Path, PathBuf};

#[derive(Default)]
pub(crate) struct Pending {
    /// The runs whose files stay.
    pub(super) runs: Vec<RunId>,
    /// By the partition's directory.
    pub(super) logs: SortedMap<PathBuf, PendingLog>,
    /// The topic and journal of batches that fit no log and could not be quarantined.
    pub(super) unsaved: Vec<(String, PathBuf)>,
}

#[derive(Clone, Default)]
pub(super) struct PendingLog {
    pub(super) batches: Vec<Batches>,
    /// A failure that lasts until the next start.
    pub(super) obstacle: Option<String>,
    pub(super) streams: Vec<StoredSlot>,
}

/// A slot in the ledger of an earlier run.
#[derive(Clone)]
pub(super) struct StoredSlot {
    pub(super) ledger: PathBuf,
    pub(super) index: usize,
    pub(super) slot: Slot,
}

impl PendingLog {
    pub(super) fn replay(mut self, disk: &dyn Disk, directory: &Path) -> Result<()> {
        if let Some(obstacle) = self.obstacle {
            return Err(Error::other(obstacle));
        }
        let log_dir = directory.parent().expect("it is in a log directory");
        for batches in &mut self.batches {
            let segment = batches.segment_path(directory);
            if batches.write(disk, directory).map_err(at(&segment))? > 0 {
                place::sync(disk, &segment)?;
            }
            if !batches.spans.is_empty() {
                place::sync(disk, &batches.quarantine(disk, log_dir)?)?;
            }
        }
        self.close_streams(disk, StreamState::Ended)
    }

    pub(super) fn close_streams(mut self, disk: &dyn Disk, state: StreamState) -> Result<()> {
        for stream in &mut self.streams {
            stream.slot.state = state;
        }
        write_slots(disk, &self.streams)
    }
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
