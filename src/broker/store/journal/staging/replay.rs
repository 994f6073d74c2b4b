//! Appends the records of staging journals to their segments, before any log of the directory is opened.

use super::super::block::{BLOCK_BYTES, Entry};
use super::super::marker::MarkerKind;
use super::super::replay::{Markers, Replayed, at, find_markers};
use super::{JOURNAL, RESERVE, page};
use crate::io::{Disk, OpenMode};
use crate::log::{self, FileKind, Stage};
use crate::store::files;
use crate::types::Offset;
use std::io::Result;
use std::path::{Path, PathBuf};

/// Staged bytes that a segment's file lacks.
#[derive(Debug)]
pub struct Unwritten {
    /// The file.
    pub segment: PathBuf,
    /// Its length.
    pub position: u64,
    /// What follows. The last batch may be torn, as in a segment.
    pub bytes: Vec<u8>,
}

/// What a replay would append to the segments of a log directory. Takes no lock and changes nothing.
///
/// # Errors
/// A file cannot be read.
pub fn read_staged(disk: &dyn Disk, log_dir: &Path) -> Result<Vec<Unwritten>> {
    let (directories, mut unwritten) = (staging_directories(disk, log_dir)?, Vec::new());
    if !directories.is_empty() {
        let marked = find_markers(disk, log_dir, MarkerKind::Staging)?;
        for directory in &directories {
            unwritten.extend(read_journal(disk, directory, &marked, &mut 0)?);
        }
    }
    Ok(unwritten)
}

/// Replays and removes the staging journals of any number of shards.
pub(in crate::store::journal) fn replay(
    disk: &dyn Disk,
    log_dir: &Path,
    replayed: &mut Replayed,
) -> Result<()> {
    let directories = staging_directories(disk, log_dir)?;
    if directories.is_empty() {
        return Ok(());
    }
    for directory in &directories {
        files::unlink_if_there(disk, &directory.join(RESERVE)).map_err(at(directory))?;
    }
    let marked = find_markers(disk, log_dir, MarkerKind::Staging)?;
    for directory in &directories {
        let unwritten = read_journal(disk, directory, &marked, &mut replayed.invalid_blocks)?;
        for it in &unwritten {
            let write = |file| files::write_all_at(disk, &file, it.position, &it.bytes);
            let file = disk.open(&it.segment, OpenMode::Write);
            file.and_then(write).map_err(at(&it.segment))?;
            replayed.bytes += it.bytes.len() as u64;
        }
        // The journal may have reached the disk long ago.
        for it in &unwritten {
            let file = disk.open(&it.segment, OpenMode::Write);
            file.and_then(|file| disk.sync(&file))
                .map_err(at(&it.segment))?;
        }
        files::remove_directory_with_files(disk, directory).map_err(at(directory))?;
        replayed.segments += unwritten.len() as u64;
        replayed.journals += 1;
    }
    disk.sync_directory(log_dir)?;
    marked.remove(disk);
    Ok(())
}

fn staging_directories(disk: &dyn Disk, log_dir: &Path) -> Result<Vec<PathBuf>> {
    let children = disk.list(log_dir)?.into_iter();
    let found = children.filter(|it| it.is_directory && super::is_directory_name(&it.name));
    Ok(found.map(|it| log_dir.join(it.name)).collect())
}

fn read_journal(
    disk: &dyn Disk,
    directory: &Path,
    marked: &Markers,
    invalid_pages: &mut u64,
) -> Result<Vec<Unwritten>> {
    let journal = directory.join(JOURNAL);
    let content = files::read_if_there(disk, &journal).map_err(at(&journal))?;
    let mut entries = Vec::new();
    for page in content.iter().flat_map(|it| it.chunks(BLOCK_BYTES)) {
        match page::entries(page) {
            Some(found) => entries.extend(found.filter(|it| marked.contains(it.marker))),
            None => *invalid_pages += 1,
        }
    }
    entries.sort_unstable_by_key(|entry| (entry.marker, entry.segment, entry.position));
    let mut unwritten = Vec::new();
    for entries in entries.chunk_by(|a, b| (a.marker, a.segment) == (b.marker, b.segment)) {
        for partition in marked.directories(entries[0].marker) {
            unwritten.extend(missing_in(disk, partition, entries).map_err(at(partition))?);
        }
    }
    Ok(unwritten)
}

/// What these entries of one segment, sorted by position, add to its file without a hole.
fn missing_in(
    disk: &dyn Disk,
    partition: &Path,
    entries: &[Entry<'_>],
) -> Result<Option<Unwritten>> {
    let base = entries[0].segment;
    if last_segment(disk, partition)? != Some(base) {
        return Ok(None);
    }
    let segment = partition.join(log::file_name(base, FileKind::Log));
    let position = disk.info(&disk.open(&segment, OpenMode::Read)?)?.length;
    let mut bytes = Vec::new();
    for entry in entries {
        let end = position + bytes.len() as u64;
        let Some(present) = end.checked_sub(entry.position.into()) else {
            break;
        };
        bytes.extend_from_slice(entry.bytes.get(present as usize..).unwrap_or_default());
    }
    Ok((!bytes.is_empty()).then_some(Unwritten {
        segment,
        position,
        bytes,
    }))
}

fn last_segment(disk: &dyn Disk, partition: &Path) -> Result<Option<Offset>> {
    let names = disk.list(partition)?.into_iter();
    let bases = names.filter_map(|it| match log::parse_file_name(&it.name)? {
        (base, FileKind::Log, Stage::Live) => Some(base),
        _ => None,
    });
    Ok(bases.max())
}
