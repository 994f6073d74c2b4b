//! Compares a partition's segments with its checkpointed recovery point, before the broker registers.

use crate::io::{Disk, OpenMode};
use crate::log::{self, FileKind, OFFSET_ENTRY_BYTES, OffsetIndex, Source, Stage, Walk};
use crate::store::Remembered;
use crate::store::files::FileSource;
use crate::types::Offset;
use std::io;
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
        let indexed = last_indexed_position(disk, directory, base).unwrap_or(0);
        let is_intact = reaches(&segment, indexed, recovery_point)?
            || indexed > 0 && reaches(&segment, 0, recovery_point)?;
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

/// The position of the last entry in a segment's offset index, if there is one that can be read.
fn last_indexed_position(disk: &dyn Disk, directory: &Path, base: Offset) -> Option<u64> {
    let index = open(disk, &directory.join(log::file_name(base, FileKind::Index))).ok()?;
    let last = index.length().checked_sub(OFFSET_ENTRY_BYTES as u64)?;
    let mut bytes = [0; OFFSET_ENTRY_BYTES];
    let count = index.read_at(last, &mut bytes).ok()?;
    Some(OffsetIndex::new(base, &bytes[..count]).last()?.position)
}

/// Whether the whole batches from `position` on extend to `offset`.
fn reaches(segment: &dyn Source, mut position: u64, offset: Offset) -> io::Result<bool> {
    let mut walk = Walk::headers(segment, segment.length());
    while let Some(header) = walk.header(position)? {
        if header.next_offset() >= offset {
            return Ok(true);
        }
        position += header.size() as u64;
    }
    Ok(false)
}
