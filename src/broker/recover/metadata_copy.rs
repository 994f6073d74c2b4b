//! Reads a `__cluster_metadata-0` without changing it.

use super::source::{entries, segments};
use crate::batch;
use crate::io::Disk;
use crate::log::{self, FileKind};
use crate::metadata::{self, State};
use crate::quorum::{JOURNAL_NAME, Journal};
use crate::store::files;
use crate::types::{LeaderEpoch, Offset};
use std::io;
use std::path::Path;

/// The state after the last valid batch before `until`. `None` if the directory has no metadata that old.
pub(super) fn read(disk: &dyn Disk, path: &Path, until: Offset) -> io::Result<Option<State>> {
    let entries = entries(disk, path)?;
    let snapshot = entries
        .iter()
        .filter_map(|entry| metadata::parse_snapshot_name(&entry.name))
        .filter(|position| position.end <= until)
        .max();
    let mut state = match snapshot {
        Some(position) => {
            let bytes = files::read_whole(disk, &path.join(metadata::snapshot_name(position)))?;
            State::from_snapshot(&bytes, position).map_err(io::Error::other)?
        }
        None => State::new(),
    };
    let bases = segments(&entries);
    let first = bases.partition_point(|base| *base <= state.position.end);
    for base in &bases[first.saturating_sub(1)..] {
        let bytes = files::read_whole(disk, &path.join(log::file_name(*base, FileKind::Log)))?;
        let beyond = batch::scan(&bytes).find(|(_, header)| header.base_offset >= until);
        let wanted = &bytes[..beyond.map_or(bytes.len(), |(position, _)| position)];
        if state.replay_log(wanted).map_err(io::Error::other)? < bytes.len() {
            break;
        }
    }
    if until == Offset::MAX
        && let Some(journaled) = read_journal(disk, path)
        && age(&journaled) > age(&state)
    {
        state = journaled;
    }
    Ok((state.image.metadata_version() > 0).then_some(state))
}

/// Orders logs as an election does.
pub(super) fn age(state: &State) -> (LeaderEpoch, Offset) {
    (state.position.epoch, state.position.end)
}

/// What a voter has acknowledged, which after a crash is more than its segment has.
fn read_journal(disk: &dyn Disk, path: &Path) -> Option<State> {
    let journal = Journal::parse(&files::read_whole(disk, &path.join(JOURNAL_NAME)).ok()?)?;
    let position = journal.snapshot()?;
    let snapshot = files::read_whole(disk, &path.join(metadata::snapshot_name(position))).ok()?;
    let mut state = State::from_snapshot(&snapshot, position).ok()?;
    journal.replay(&mut state).ok().map(|()| state)
}

/// Whether the log at `path`, which leads to `own`, contains `copy`. A restored backup that has been started can be
/// longer than a copy without containing it.
pub(super) fn contains(disk: &dyn Disk, path: &Path, own: &State, copy: &State) -> bool {
    if own.position.end < copy.position.end || own.position.epoch < copy.position.epoch {
        return false;
    }
    match read(disk, path, copy.position.end) {
        Ok(Some(earlier)) => {
            earlier.position == copy.position
                && earlier.image.topics().eq(copy.image.topics())
                && earlier.image.brokers().eq(copy.image.brokers())
// Two starts from the same log differ only in their incarnation ids.
&& earlier.image.controllers().eq(copy.image.controllers())
        }
        // That part of the log has been replaced by a snapshot.
        Ok(None) | Err(_) => true,
    }
}
