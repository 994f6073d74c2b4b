//! Partitions that the start finds in two log directories.
//!
//! A move renames its copy and then its source, so a crash in between leaves two equal logs. Keeping the copy completes
//! the move.

use super::boot::{Directory, StartError, at, parse_partition_directory};
use crate::io::{Disk, OpenMode};
use crate::shard::RECOVERY_POINTS;
use crate::sorted::{SortedMap, SortedSet};
use crate::store::{files, is_same_log};
use std::cmp::Reverse;
use std::io;
use std::path::{Path, PathBuf};

/// A partition's directory.
struct Candidate {
    path: PathBuf,
    /// Whether its log directory's checkpoints list it, as they do for the destination of a move. A copy made by hand
    /// lacks them, and with them its log start offset.
    is_checkpointed: bool,
}

/// The directories that are redundant, because an equal log is kept in another log directory.
///
/// # Errors
/// Two logs of a partition differ, or cannot be read.
pub(super) fn find_duplicates(
    disk: &dyn Disk,
    directories: &[Directory],
) -> Result<SortedSet<PathBuf>, StartError> {
    let mut duplicates = SortedSet::new();
    let by_name = candidates_by_name(disk, directories)?;
    for candidates in by_name.values().filter(|candidates| candidates.len() > 1) {
        let mut ranked = Vec::new();
        for candidate in candidates {
            let path = &candidate.path;
            if let Some(topic) = files::topic_of(disk, path).map_err(|error| at(path, &error))? {
                let modified_ms =
                    metadata_modified_ms(disk, path).map_err(|error| at(path, &error))?;
                ranked.push((
                    Reverse((candidate.is_checkpointed, modified_ms)),
                    topic,
                    path,
                ));
            }
        }
        ranked.sort_by_key(|(rank, ..)| *rank);
        let mut kept_by_topic = SortedMap::new();
        for (_, topic, path) in ranked {
            let kept = *kept_by_topic.entry(topic).or_insert(path);
            if kept != path {
                check_equal(disk, kept, path)?;
                duplicates.insert(path.clone());
            }
        }
    }
    Ok(duplicates)
}

fn candidates_by_name(
    disk: &dyn Disk,
    directories: &[Directory],
) -> Result<SortedMap<(String, i32), Vec<Candidate>>, StartError> {
    let mut by_name: SortedMap<(String, i32), Vec<Candidate>> = SortedMap::new();
    if directories.len() == 1 {
        return Ok(by_name);
    }
    for directory in directories.iter().filter(|directory| !directory.is_failed) {
        let log_dir = &directory.path;
        for entry in disk.list(log_dir).map_err(|error| at(log_dir, &error))? {
            if entry.is_directory
                && entry.name != crate::metadata::DIRECTORY
                && let Some((topic, index)) = parse_partition_directory(&entry.name)
            {
                let key = (topic.to_owned(), index.0);
                let candidate = Candidate {
                    path: log_dir.join(&entry.name),
                    is_checkpointed: directory.checkpoints[RECOVERY_POINTS].contains_key(&key),
                };
                by_name.entry(key).or_default().push(candidate);
            }
        }
    }
    Ok(by_name)
}

/// The modification time of `partition.metadata`. A move dates the copy's after the source's.
fn metadata_modified_ms(disk: &dyn Disk, directory: &Path) -> io::Result<i64> {
    let file = disk.open(&directory.join(files::PARTITION_METADATA), OpenMode::Read)?;
    Ok(disk.info(&file)?.modified_ms)
}

fn check_equal(disk: &dyn Disk, kept: &Path, other: &Path) -> Result<(), StartError> {
    if is_same_log(disk, kept, other).map_err(|error| at(other, &error))? {
        return Ok(());
    }
    let parent = |path: &Path| path.parent().unwrap_or(path).display().to_string();
    let name = kept.file_name().unwrap_or_default().display();
    Err(StartError(format!(
        "{name} is in {} and in {}: move one of the two out of log.dirs",
        parent(kept),
        parent(other)
    )))
}
