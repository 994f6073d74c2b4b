//! Reads a `damaged` entry for batches that continue its partition's log.

use crate::io::{Disk, OpenMode};
use crate::job::jobs;
use crate::log::{self, Continuation, FileKind, Stage, TailCursor};
use crate::store::files::FileSource;
use crate::types::{LeaderEpoch, Offset};
use std::io;
use std::path::PathBuf;

const SYNCED_END_SUFFIX: &str = ".synced";

/// The name of an entry's empty file that says where the log's synced, committed records ended. The checkpoints are lowered
/// with the log, so nothing else tells a later process that the partition must not go on without those records.
pub(super) fn synced_end_name(end: Offset) -> String {
    format!("{:020}{SYNCED_END_SUFFIX}", end.0)
}

/// An entry, and how far it has been read.
#[derive(Clone, Debug)]
pub(crate) struct QuarantinedTail {
    entry: PathBuf,
    segment: Offset,
    cursor: TailCursor,
    /// See [`synced_end_name`]. It is 0 until the entry is read.
    pub(crate) synced_end: Offset,
}

impl QuarantinedTail {
    pub(crate) fn new(entry: PathBuf) -> QuarantinedTail {
        QuarantinedTail {
            entry,
            segment: Offset(0),
            cursor: TailCursor::default(),
            synced_end: Offset(0),
        }
    }

    /// For a log that may have been truncated since the last read.
    pub(crate) fn rewind(&mut self, may_skip_corrupt: bool) {
        (self.segment, self.cursor) = (Offset(0), TailCursor::at_start(may_skip_corrupt));
    }

    fn continuation(
        &mut self,
        disk: &dyn Disk,
        end: Offset,
        last_epoch: LeaderEpoch,
        passes_gaps: bool,
    ) -> io::Result<Continuation> {
        let files = disk.list(&self.entry)?;
        let mut names = files.iter().map(|file| &file.name);
        let synced_end = names.find_map(|it| it.strip_suffix(SYNCED_END_SUFFIX)?.parse().ok());
        self.synced_end = Offset(synced_end.unwrap_or(0));
        let segments = files
            .iter()
            .filter_map(|file| match log::parse_file_name(&file.name)? {
                (base, FileKind::Log, Stage::Live) => Some((base, file)),
                _ => None,
            });
        let mut segments = segments.peekable();
        while let Some((base, file)) = segments.next() {
            if base >= self.segment {
                let compacted_end = segments.peek().filter(|_| passes_gaps).map(|it| it.0);
                if std::mem::replace(&mut self.segment, base) < base {
                    self.cursor.next_file(base);
                }
                let source = FileSource::new(
                    disk,
                    disk.open(&self.entry.join(&file.name), OpenMode::Read)?,
                )?;
                match self
                    .cursor
                    .continuation(&source, (base, compacted_end), end, last_epoch)?
                {
                    Continuation::None => {}
                    found => return Ok(found),
                }
            }
        }
        Ok(Continuation::None)
    }
}

jobs! {
    /// The continuation of a log in any of these entries, and the entries that may have more.
    ReadTails(disk, tails: Vec<QuarantinedTail>, end: Offset, last_epoch: LeaderEpoch, passes_gaps: bool) in Bulk -> (Vec<QuarantinedTail>, Continuation) {
        let (mut tails, mut best) = (tails, Continuation::None);
        tails.retain_mut(|tail| {
            if matches!(best, Continuation::Later | Continuation::None) {
                best = match tail.continuation(disk, end, last_epoch, passes_gaps) {
                    Ok(Continuation::None) => return false,
                    Ok(found) => found,
                    // The entry has expired or was purged.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => return false,
                    Err(error) => {
                        error!("failed to read the records in {}: {error}", tail.entry.display());
                        return false;
                    }
                };
            }
            true
        });
        (tails, best)
    }
}
