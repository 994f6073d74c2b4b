//! Replaces a corrupt range of a compacted log with batches of another size, which cannot be done in place.
//!
//! The segment is rewritten as a `.swap` file, as by compaction, and opening the log again finishes the swap and rebuilds
//! the indexes. Until then the old file is served, and a crash leaves one of the two whole.

use super::bad_sectors::PastBadSectors;
use super::files::{self, FileSource};
use super::{Store, quarantine};
use crate::io::{Disk, File, OpenMode};
use crate::job::jobs;
use crate::log::{self, Corruption, FileKind, Segment, Source, Stage, Walk};
use crate::types::{Offset, Timestamp};
use bytes::Bytes;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Bytes that are copied at once.
const COPY_BYTES: u64 = 1 << 20;

impl Store {
    /// The segment with that base offset and the offset at which it ends, if it is sealed and no sync needs its file.
    pub(crate) fn replaceable_segment(&self, base: Offset) -> Option<(Segment, Offset)> {
        let segment = self.log.segments().find(|it| it.base == base)?;
        let end = self.log.segments().find(|it| it.base > base)?.base;
        (end < self.durability.first_unsealed_end() && !self.durability.pins_segment(base..end))
            .then_some((segment, end))
    }
}

jobs! {
    /// Writes a copy of a segment in which `batches` replace the corrupt bytes. Those go to quarantine.
    Splice(disk, directory: PathBuf, segment: Segment, end: Offset, corruption: Corruption, batches: Bytes, now: Timestamp)
        in Bulk -> io::Result<()>
    {
        let path = |stage| directory.join(log::staged_file_name(segment.base, FileKind::Log, stage));
        let (cleaned, swap) = (path(Stage::Cleaned), path(Stage::Swap));
        let result = write_copy(disk, &directory, (segment, end), &corruption, &batches).and_then(|corrupt| {
            quarantine::save_corrupt(disk, &directory, corruption.offsets.start, &corrupt, now);
            disk.rename(&cleaned, &swap)?;
            disk.sync_directory(&directory)
        });
        if result.is_err() {
            files::unlink_if_there(disk, &swap)?;
            files::unlink_if_there(disk, &cleaned)?;
        }
        result
    }
}

/// Writes and syncs the `.cleaned` file. Returns the corrupt bytes.
fn write_copy(
    disk: &dyn Disk,
    directory: &Path,
    (segment, end): (Segment, Offset),
    corruption: &Corruption,
    batches: &[u8],
) -> io::Result<Vec<u8>> {
    let live = directory.join(log::file_name(segment.base, FileKind::Log));
    let old = FileSource::new(disk, disk.open(&live, OpenMode::Read)?)?;
    let cleaned = log::staged_file_name(segment.base, FileKind::Log, Stage::Cleaned);
    let new = disk.open(&directory.join(cleaned), OpenMode::Create)?;
    disk.truncate(&new, 0)?;
    let bytes = &corruption.bytes;
    copy(disk, &old, 0..bytes.start, &new, 0)?;
    files::write_all_at(disk, &new, bytes.start, batches)?;
    let after = bytes.start + batches.len() as u64;
    copy(disk, &old, bytes.end..segment.size, &new, after)?;
    // Retention goes by this time.
    disk.set_modified(&new, segment.modified.0)?;
    disk.sync(&new)?;
    // A swap deletes every segment that its offsets cover, and indexes are rebuilt only up to a corrupt batch.
    if !is_intact(&FileSource::new(disk, new)?, segment.base..end)? {
        return Err(io::Error::other("the segment has another corrupt batch"));
    }
    read(&PastBadSectors::new(&old), bytes.clone())
}

pub(super) fn copy(
    disk: &dyn Disk,
    source: &dyn Source,
    bytes: Range<u64>,
    target: &File,
    position: u64,
) -> io::Result<()> {
    for start in bytes.clone().step_by(COPY_BYTES as usize) {
        let end = bytes.end.min(start + COPY_BYTES);
        let chunk = read(source, start..end)?;
        if (chunk.len() as u64) < end - start {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        files::write_all_at(disk, target, position + (start - bytes.start), &chunk)?;
    }
    Ok(())
}

/// Returns fewer bytes if the file ends first.
pub(super) fn read(source: &dyn Source, bytes: Range<u64>) -> io::Result<Vec<u8>> {
    let (mut buffer, mut count) = (vec![0; (bytes.end - bytes.start) as usize], 0);
    while count < buffer.len() {
        match source.read_at(bytes.start + count as u64, &mut buffer[count..])? {
            0 => break,
            more => count += more,
        }
    }
    buffer.truncate(count);
    Ok(buffer)
}

/// Whether a file consists of intact batches, in order and within these offsets.
pub(super) fn is_intact(file: &dyn Source, offsets: Range<Offset>) -> io::Result<bool> {
    let mut walk = Walk::whole(file, file.length());
    let (mut position, mut next) = (0, offsets.start);
    while let Some(header) = walk.header(position)? {
        if header.base_offset < next
            || header.last_offset() >= offsets.end
            || !walk.crc_holds(position, &header)?
        {
            return Ok(false);
        }
        (position, next) = (position + header.size() as u64, header.next_offset());
    }
    Ok(position == file.length())
}
