//! Partitions that the start finds in two log directories.
//!
//! A move renames its copy and then its source, so a crash in between leaves two equal logs. Keeping the copy completes
//! the move.

use super::boot::{Directory, StartError, at, parse_partition_directory};
use crate::io::{Disk, OpenMode};
use crate::log::{self, FileKind, Stage};
use crate::metadata;
use crate::shard::RECOVERY_POINTS;
use crate::sorted::{SortedMap, SortedSet};
use crate::store::{files, is_same_log};
use crate::types::{Offset, PartitionIndex};
use millstream_formats::internal::ColdSort;
use std::cmp::Reverse;
use std::io;
use std::path::{Path, PathBuf};

/// The most partitions that the error names.
const NAMED_MAX: usize = 50;

/// A topic's name and a partition.
type Name = (String, PartitionIndex);

/// Of equal logs, the one with the highest rank is kept. The fields are compared in order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// Deleted records must not return.
    log_start: Offset,
    /// The checkpoints of a move's destination list the partition. Those beside a copy made by hand do not.
    is_checkpointed: bool,
    /// A move dates the copy's `partition.metadata` after the source's.
    metadata_modified_ms: i64,
}

/// The directories that are redundant, because an equal log is kept in another log directory.
///
/// # Errors
/// Two logs of a partition differ, or cannot be read.
pub(super) fn find_duplicates(
    disk: &dyn Disk,
    directories: &[Directory],
) -> Result<SortedSet<PathBuf>, StartError> {
    let (mut duplicates, mut outdated) = (SortedSet::new(), Vec::new());
    for (name, places) in repeated_names(disk, directories)? {
        let mut ranked = Vec::new();
        for (directory, path) in &places {
            let fault = |error: io::Error| at(path, &error);
            if let Some(topic) = files::topic_of(disk, path).map_err(fault)? {
                let rank = rank(disk, directory, &name, path).map_err(fault)?;
                ranked.push((rank, topic, path));
            }
        }
        ranked.cold_sort_by_key(|(rank, ..)| Reverse(*rank));
        let mut kept_by_topic = SortedMap::new();
        for (_, topic, path) in ranked {
            let kept = *kept_by_topic.entry(topic).or_insert(path);
            if kept == path {
                continue;
            }
            if is_same_log(disk, kept, path).map_err(|error| at(path, &error))? {
                duplicates.insert(path.clone());
            } else {
                outdated.push(describe_conflict(disk, [kept, path])?);
            }
        }
    }
    if outdated.is_empty() {
        return Ok(duplicates);
    }
    let omitted = outdated.split_off(outdated.len().min(NAMED_MAX)).len();
    if omitted > 0 {
        outdated.push(format!("and {omitted} more"));
    }
    Err(StartError(format!(
        "partitions have different logs in two log directories: move one of the two out of log.dirs. A disk that was \
         offline has the outdated copies: {}",
        outdated.join("; ")
    )))
}

/// The log directories that have a partition directory of one name, each with its path.
type Places<'a> = Vec<(&'a Directory, PathBuf)>;

fn repeated_names<'a>(
    disk: &dyn Disk,
    directories: &'a [Directory],
) -> Result<SortedMap<Name, Places<'a>>, StartError> {
    let mut by_name: SortedMap<Name, Places<'a>> = SortedMap::new();
    if directories.len() == 1 {
        return Ok(by_name);
    }
    for directory in directories.iter().filter(|directory| !directory.is_failed) {
        let log_dir = &directory.path;
        for entry in disk.list(log_dir).map_err(|error| at(log_dir, &error))? {
            if entry.is_directory
                && entry.name != metadata::DIRECTORY
                && let Some((topic, index)) = parse_partition_directory(&entry.name)
            {
                let places = by_name.entry((topic.to_owned(), index)).or_default();
                places.push((directory, log_dir.join(&entry.name)));
            }
        }
    }
    by_name.retain(|_, places| places.len() > 1);
    Ok(by_name)
}

fn rank(
    disk: &dyn Disk,
    directory: &Directory,
    (topic, index): &Name,
    path: &Path,
) -> io::Result<Rank> {
    let first_segment = segment_bases(disk, path)?.min().unwrap_or(Offset(0));
    let file = disk.open(&path.join(files::PARTITION_METADATA), OpenMode::Read)?;
    let key = (topic.clone(), index.0);
    Ok(Rank {
        log_start: first_segment.max(directory.remembered(topic, *index).log_start),
        is_checkpointed: directory.checkpoints[RECOVERY_POINTS].contains_key(&key),
        metadata_modified_ms: disk.info(&file)?.modified_ms,
    })
}

/// Names the copy that was written earlier first.
fn describe_conflict(disk: &dyn Disk, [a, b]: [&Path; 2]) -> Result<String, StartError> {
    let written = |path| last_write_ms(disk, path).map_err(|error| at(path, &error));
    let (a_ms, b_ms) = (written(a)?, written(b)?);
    let (older, newer) = if a_ms <= b_ms { (a, b) } else { (b, a) };
    Ok(format!(
        "{} was last written {} s before {}",
        older.display(),
        a_ms.abs_diff(b_ms) / 1000,
        newer.display()
    ))
}

/// The modification time of a partition's last segment, or 0 without one.
fn last_write_ms(disk: &dyn Disk, path: &Path) -> io::Result<i64> {
    let Some(base) = segment_bases(disk, path)?.max() else {
        return Ok(0);
    };
    let segment = path.join(log::file_name(base, FileKind::Log));
    Ok(disk
        .info(&disk.open(&segment, OpenMode::Read)?)?
        .modified_ms)
}

fn segment_bases(disk: &dyn Disk, path: &Path) -> io::Result<impl Iterator<Item = Offset>> {
    let entries = disk.list(path)?.into_iter();
    Ok(
        entries.filter_map(|entry| match log::parse_file_name(&entry.name) {
            Some((base, FileKind::Log, Stage::Live)) => Some(base),
            _ => None,
        }),
    )
}
