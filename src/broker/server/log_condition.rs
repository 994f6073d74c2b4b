//! Compares a partition's segments with its checkpointed recovery point, before the broker registers.

use crate::io::{Disk, OpenMode};
use crate::log::{
    self, FileKind, OFFSET_ENTRY_BYTES, OffsetEntry, OffsetIndex, Source, Stage, Walk,
};
use crate::store::Remembered;
use crate::store::files::FileSource;
use crate::types::Offset;
use std::io;
use std::ops::Range;
use std::path::Path;

/// What is left of the records that were synced.
pub(super) enum LogCondition {
    Intact,
    /// The log ends below its recovery point after a clean shutdown.
    Short,
    /// All segments were deleted or emptied by hand. Retention leaves an empty segment at the log's end instead.
    Wiped,
}

/// Reads at most the tail of the newest segment, unless its index is missing or wrong.
pub(super) fn inspect(
    disk: &dyn Disk,
    directory: &Path,
    remembered: Remembered,
) -> io::Result<LogCondition> {
    let recovery_point = remembered.recovery_point;
    if recovery_point == Offset(0) {
        return Ok(LogCondition::Intact);
    }
    for file in disk.list(directory)?.iter().rev() {
        let Some((base, FileKind::Log, Stage::Live | Stage::Swap)) =
            log::parse_file_name(&file.name)
        else {
            continue;
        };
        if base >= recovery_point {
            return Ok(LogCondition::Intact);
        }
        let segment = open(disk, &directory.join(&file.name))?;
        if segment.length() == 0 {
            continue;
        }
        // After a crash the registration is unclean anyway, and the index may point anywhere.
        if !remembered.clean {
            return Ok(LogCondition::Intact);
        }
        // Where the tail disagrees with the index, the load recovers the whole segment, and truncates it at any corruption.
        let offsets = base..recovery_point;
        let is_intact = reaches(
            &segment,
            last_index_entry(disk, directory, base),
            &offsets,
            false,
        )? || reaches(&segment, None, &offsets, true)?;
        return Ok(if is_intact {
            LogCondition::Intact
        } else {
            LogCondition::Short
        });
    }
    Ok(LogCondition::Wiped)
}

fn open<'a>(disk: &'a dyn Disk, path: &Path) -> io::Result<FileSource<'a>> {
    FileSource::new(disk, disk.open(path, OpenMode::Read)?)
}

/// The last entry in a segment's offset index, if there is one that can be read.
fn last_index_entry(disk: &dyn Disk, directory: &Path, base: Offset) -> Option<OffsetEntry> {
    let index = open(disk, &directory.join(log::file_name(base, FileKind::Index))).ok()?;
    let last = index.length().checked_sub(OFFSET_ENTRY_BYTES as u64)?;
    let mut bytes = [0; OFFSET_ENTRY_BYTES];
    let count = index.read_at(last, &mut bytes).ok()?;
    OffsetIndex::new(base, &bytes[..count]).last()
}

/// Whether the batches from that index entry on are whole, in order, and extend to the end of `offsets`.
fn reaches(
    segment: &dyn Source,
    mut entry: Option<OffsetEntry>,
    offsets: &Range<Offset>,
    checks_crcs: bool,
) -> io::Result<bool> {
    let mut walk = Walk::headers(segment, segment.length());
    let (mut position, mut next) = (entry.map_or(0, |entry| entry.position), offsets.start);
    while let Some(header) = walk.header(position)? {
        let is_in_order = header.base_offset == next
            || header.base_offset > next && header.next_offset() <= offsets.end
            || header.is_legacy();
        if !is_in_order
            || entry
                .take()
                .is_some_and(|entry| entry.offset != header.last_offset())
            || (checks_crcs || header.next_offset() > offsets.end)
                && !walk.crc_holds(position, &header)?
        {
            break;
        }
        next = header.next_offset();
        if next >= offsets.end {
            return Ok(true);
        }
        position += header.size() as u64;
    }
    Ok(false)
}
