//! The jobs that create a journal and write to it.

use super::block::{BLOCK_BYTES, BlockWriter, Entry, Label, space_for};
use super::marker::MarkerId;
use crate::batch;
use crate::io::{Disk, File, FileRange, OpenMode};
use crate::job::jobs;
use crate::mutation::bug::Bug;
use crate::store::files;
use crate::types::Offset;
use std::io::{Error, ErrorKind, Result};
use std::path::PathBuf;

/// The journals of a log directory take at most one in so many of its free bytes.
const FREE_SPACE_SHARE: u64 = 16;
/// With less space than this, in bytes, no journal is created, unless it is configured to be that small.
const WORTHWHILE_BYTES: u64 = 1024 * 1024;

/// An open journal. Its file grows as it is first written.
#[derive(Clone, Debug)]
pub(crate) struct JournalFile {
    pub(crate) file: File,
    pub(crate) half_bytes: u64,
}

/// Whole batches of a marked segment.
#[derive(Debug)]
pub(crate) struct SegmentRange {
    pub(in crate::store) marker: MarkerId,
    pub(in crate::store) segment: Offset,
    pub(in crate::store) range: FileRange,
}

/// A range, and the label of its marker's stream.
pub(crate) type LabeledRange = (Label, SegmentRange);

/// The output that completes a flush whose commit has succeeded. That of a failed one is an `io::Result<()>`.
#[derive(Debug)]
pub(crate) struct Committed;

jobs! {
    /// Creates the journal of one of so many shards, durably.
    OpenJournal(disk, log_dir: PathBuf, name: String, bytes_max: u64, shards: u16) in Disk -> Result<JournalFile> {
        let share = disk.space(&log_dir)?.usable / FREE_SPACE_SHARE / u64::from(shards);
        if share < WORTHWHILE_BYTES.min(bytes_max) {
            return Err(ErrorKind::StorageFull.into());
        }
        let file = disk.open(&log_dir.join(name), OpenMode::Create)?;
        disk.sync_directory(&log_dir)?;
        let blocks = bytes_max.min(share) / 2 / BLOCK_BYTES as u64;
        Ok(JournalFile { file, half_bytes: blocks * BLOCK_BYTES as u64 })
    }

    /// Copies ranges into a journal, from their staged bytes or the page cache, and syncs it. Zeros follow them up to
    /// `grow_to`, a new length of the file. Returns the bytes that the ranges take.
    Commit(disk, journal: File, position: u64, ranges: Vec<LabeledRange>, grow_to: Option<u64>) in Disk -> Result<u64> {
        let mut blocks = encode(disk, &ranges)?;
        let used = blocks.len() as u64;
        if let Some(length) = grow_to {
            blocks.resize(used.max(length - position) as usize, 0);
        }
        files::write_all_at(disk, &journal, position, &blocks)?;
        if !Bug::JournalNotSynced.is_planted() {
            files::write_again(disk, &journal, 0..0)?;
        }
        Ok(used)
    }
}

fn encode(disk: &dyn Disk, ranges: &[LabeledRange]) -> Result<Vec<u8>> {
    let bytes = ranges.iter().map(|(_, it)| it.range.length).sum();
    let mut writer = BlockWriter::with_capacity(space_for(ranges.len(), bytes) as usize);
    let mut buffer = Vec::new();
    for (label, SegmentRange { segment, range, .. }) in ranges {
        buffer.resize(range.length as usize, 0);
        read_verified(disk, range, &mut buffer)?;
        writer.push(Entry {
            label: *label,
            segment: *segment,
            position: range.position as u32,
            bytes: &buffer,
        });
    }
    Ok(writer.finish())
}

/// The kernel may have evicted a page whose writeback failed. The direct flush that follows the error reports that.
fn read_verified(disk: &dyn Disk, range: &FileRange, into: &mut [u8]) -> Result<()> {
    let mut filled = 0;
    while filled < into.len() {
        match disk.read_at(
            &range.file,
            range.position + filled as u64,
            &mut into[filled..],
        )? {
            0 => return Err(ErrorKind::UnexpectedEof.into()),
            count => filled += count,
        }
    }
    let mut batches = batch::scan(into);
    let are_valid = batches.all(|(at, header)| header.crc_holds(&into[at..at + header.size()]));
    if !are_valid || batches.position() < into.len() {
        return Err(Error::new(
            ErrorKind::InvalidData,
            "a segment does not hold what was appended to it",
        ));
    }
    Ok(())
}
