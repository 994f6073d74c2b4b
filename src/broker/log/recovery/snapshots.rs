//! Producer snapshots that are damaged or missing.
//!
//! Any of them can be rebuilt from an earlier one, or from the log start offset on: a transaction without records from
//! there on matters to no reader. The exception is the snapshot at the local start of a tiered log. Only it knows the
//! transactions that began in the remote tier, so the log does not open without it if it has to be replayed from there.

use super::{LoadError, Loading, failed};
use crate::log::damage::Found;
use crate::log::epochs::Epochs;
use crate::log::names::FileKind;
use crate::log::producers::Producers;
use crate::log::scan::read_all;
use crate::mutation::bug::Bug;
use crate::types::{LeaderEpoch, Offset};
use std::{fmt, io};

/// How much of the snapshots that a load does not need it checks, oldest first.
const CHECKED_BYTES_MAX: u64 = 64 << 20;

/// A tiered log lacks the producer snapshot at its local start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LostSnapshot {
    pub(crate) offset: Offset,
    /// The epoch of the record before it, according to the leader epoch checkpoint.
    pub(crate) epoch: Option<LeaderEpoch>,
}

impl fmt::Display for LostSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("it is damaged or missing, and is being restored from the remote tier")
    }
}

impl std::error::Error for LostSnapshot {}

impl LoadError {
    /// The snapshot with which the log would open.
    pub(crate) fn lost_snapshot(&self) -> Option<LostSnapshot> {
        self.error.get_ref()?.downcast_ref().copied()
    }
}

impl Loading<'_> {
    /// The newest intact snapshot at or before `target`, or no producers at the local start if no record precedes that.
    pub(super) fn newest_intact_snapshot(
        &mut self,
        target: Offset,
        local_start: Offset,
    ) -> Result<Producers, LoadError> {
        for (offset, source) in self.files.snapshots.iter().rev() {
            if *offset > target
                || self.is_before_start(*offset, local_start)
                || self.bad_snapshots.contains(offset)
            {
                continue;
            }
            let bytes = read_all(*source).map_err(failed(*offset, FileKind::Snapshot))?;
            if let Some(producers) = Producers::parse(*offset, &bytes, self.now) {
                return Ok(producers);
            }
            self.bad_snapshots.push(*offset);
            self.found.push(Found::Snapshot(*offset));
        }
        // The checkpoint of the log start offset may lag, but the epochs of deleted records are trimmed.
        let text = self.files.epochs.as_deref().filter(|text| !text.is_empty());
        let epochs = text.and_then(Epochs::parse);
        let epoch = epochs.map(|epochs| epochs.epoch_of(local_start.plus(-1)));
        let has_remote = self.remote_start.is_some() && epoch != Some(None);
        if !has_remote || Bug::SnapshotLossIgnored.is_planted() {
            return Ok(Producers::none(local_start));
        }
        let lost = LostSnapshot {
            offset: local_start,
            epoch: epoch.flatten(),
        };
        let error = io::Error::new(io::ErrorKind::InvalidData, lost);
        Err(failed(local_start, FileKind::Snapshot)(error))
    }

    /// Takes the snapshot at `next`, after a recovered segment whose records end at `end`. If a replica has lost records,
    /// only the stored snapshots know the transactions that began or ended there. In a compacted log such a loss looks like
    /// any other gap.
    pub(super) fn snapshot_after(
        &mut self,
        end: Offset,
        next: Offset,
        producers: &mut Producers,
    ) -> Result<(), LoadError> {
        let awaits_repair = self.files.is_replicated && end < next;
        match self.stored_snapshot(next) {
            Some(stored) if awaits_repair || !stored.open().eq(producers.open()) => {
                self.snapshots.push((next, stored.encode()));
                *producers = stored;
                // A transaction whose marker has been compacted away ends with a later snapshot, if there is one.
                let last = self.files.segments.last().map_or(next, |it| it.base);
                if self.stored_snapshot(last).is_none() {
                    self.forget_compacted_transactions(producers)?;
                }
            }
            // Without a snapshot, the next segment is verified against the batches before it, once those are repaired.
            None if awaits_repair => producers.reach(next),
            _ => self.snapshot(next, producers),
        }
        Ok(())
    }

    pub(super) fn stored_snapshot(&self, offset: Offset) -> Option<Producers> {
        let snapshots = &self.files.snapshots;
        let at = snapshots.binary_search_by_key(&offset, |it| it.0).ok()?;
        Producers::parse(offset, &read_all(snapshots[at].1).ok()?, self.now)
    }

    /// Rebuilds the damaged snapshots at these ascending segment bases, while the segments before them are still local.
    pub(super) fn repair_snapshots(
        &mut self,
        bases: impl Iterator<Item = Offset>,
        local_start: Offset,
    ) -> Result<(), LoadError> {
        let mut checked_bytes = 0;
        for base in bases {
            let snapshots = &self.files.snapshots;
            let Ok(at) = snapshots.binary_search_by_key(&base, |(offset, _)| *offset) else {
                continue;
            };
            let source = snapshots[at].1;
            if self.is_before_start(base, local_start)
                || self.snapshots.iter().any(|(offset, _)| *offset == base)
            {
                continue;
            }
            if !self.bad_snapshots.contains(&base) {
                checked_bytes += source.length();
                if checked_bytes > CHECKED_BYTES_MAX
                    || read_all(source).is_ok_and(|file| Producers::is_intact(&file))
                {
                    continue;
                }
                self.bad_snapshots.push(base);
                self.found.push(Found::Snapshot(base));
            }
            match self.producers_at(base, local_start) {
                Ok(mut producers) => {
                    producers.reach(base);
                    self.snapshots.push((base, producers.encode()));
                    self.rebuilt_producers = Some(producers);
                }
                // A load that needs it has it restored.
                Err(error) if error.lost_snapshot().is_some() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
