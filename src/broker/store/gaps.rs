//! Fills the gaps of a log (`integrity::gaps`). What another replica has of one becomes new segments, which the log takes
//! in when it is opened again.

use super::{Store, files};
use crate::io::OpenMode;
use crate::job::jobs;
use crate::log::{self, Corruption, FileKind, Flaw, Stage};
use crate::sorted::SortedSet;
use crate::types::Offset;
use bytes::Bytes;
use std::io;
use std::path::PathBuf;

impl Store {
    pub(crate) fn take_damage(&mut self) -> Option<Box<log::Damage>> {
        self.log.damage.take()
    }

    /// Lets compaction resume, if damage in that segment has stopped it.
    pub(crate) fn segment_repaired(&mut self, segment: Offset) {
        self.cleaning.lift_bar(segment);
    }

    /// Has compaction read the keys from that offset on again. Returns whether it had passed it.
    pub(crate) fn mark_dirty_from(&mut self, offset: Offset) -> bool {
        let cleaned = self.log.cleaned();
        self.log.set_cleaned(cleaned.min(offset));
        offset < cleaned
    }
}

jobs! {
    /// Removes the offset indexes that stand for lost segments in a gap.
    ForgetGap(disk, directory: PathBuf, gap: Corruption) in Bulk -> io::Result<()> {
        let names: SortedSet<String> = disk.list(&directory)?.into_iter().map(|entry| entry.name).collect();
        for name in names.iter() {
            if let Some((base, FileKind::Index, Stage::Live)) = log::parse_file_name(name)
                && (gap.segment..gap.offsets.end).contains(&base)
                && !names.contains(&log::file_name(base, FileKind::Log))
            {
                files::unlink_if_there(disk, &directory.join(name))?;
            }
        }
        Ok(())
    }

    /// Writes the start of a gap as a segment, and removes a torn batch before it. Opening the log builds its indexes.
    AddSegment(disk, directory: PathBuf, gap: Corruption, batches: Bytes, next: Offset) in Bulk -> io::Result<()> {
        let (base, path) = (gap.offsets.start, |base, kind| directory.join(log::file_name(base, kind)));
        // An offset index without its segment tells the next start what is still missing.
        if next < gap.offsets.end && gap.flaw == Flaw::Missing {
            files::note(disk, &path(next, FileKind::Index), &[])?;
        }
        // An emptied file of that name has indexes, which know none of these batches. Without one, all are rebuilt.
        files::unlink_if_there(disk, &path(base, FileKind::TimeIndex))?;
        files::replace(disk, &path(base, FileKind::Log), &batches)?;
        if gap.bytes.is_empty() || base == gap.segment {
            return Ok(());
        }
        let torn = disk.open(&path(gap.segment, FileKind::Log), OpenMode::Write)?;
        disk.truncate(&torn, gap.bytes.start)?;
        disk.sync(&torn)
    }
}
