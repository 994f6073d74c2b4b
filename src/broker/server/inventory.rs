//! The scan of the log directories at start-up: which partitions have a directory, and where.

use super::boot::{
    Directory, StartError, at, name_of_twin, parse_future_directory, parse_partition_directory,
};
use crate::io::{Disk, OpenMode};
use crate::log::{self, FileKind};
use crate::metadata;
use crate::shard::{FoundDirectory, RECOVERY_POINTS, Shard};
use crate::sorted::SortedMap;
use crate::store::files;
use crate::store::quarantine::{EntryName, OutdatedLog, Reason};
use crate::types::{Offset, PartitionId, Uuid};
use std::io;
use std::path::{Path, PathBuf};

/// Tells shard 0 which partitions have a directory. Returns whether every log with a checkpointed recovery point
/// still has its records and its topic id, without which it may be quarantined.
pub(super) fn remember_partitions(
    disk: &dyn Disk,
    directories: &[Directory],
    shard: &mut Shard,
) -> Result<bool, StartError> {
    let mut is_intact = true;
    let mut known: SortedMap<(PartitionId, String), PathBuf> = SortedMap::new();
    let mut copies = Vec::new();
    for (log_dir, directory) in directories.iter().enumerate() {
        if directory.is_failed {
            continue;
        }
        let path = &directory.path;
        let mut intact_logs = 0;
        for entry in disk.list(path).map_err(|error| at(path, &error))? {
            if !entry.is_directory || entry.name == metadata::DIRECTORY {
                continue;
            }
            let path = path.join(&entry.name);
            if let Some(name) = EntryName::parse(&entry.name) {
                shard.note_quarantine_entry();
                if let Some((since, Reason::Outdated)) = name.admitted
                    && let Ok(Some(topic)) = files::topic_of(disk, &path)
                    && let Some(log) = OutdatedLog::read(disk, path, since)
                {
                    let id = PartitionId {
                        topic,
                        index: name.partition,
                    };
                    shard.note_outdated_log(id, &log);
                }
                continue;
            }
            if let Some((name, index)) = parse_future_directory(&entry.name) {
                let topic = files::topic_of(disk, &path).map_err(|error| at(&path, &error))?;
                copies.push((topic, name.to_owned(), index, log_dir, path));
                continue;
            }
            if is_deleted_partition(&entry.name) {
                files::remove_directory_with_files(disk, &path)
                    .map_err(|error| at(&path, &error))?;
                continue;
            }
            let Some((topic, index)) = parse_partition_directory(&entry.name) else {
                continue;
            };
            let stored = files::topic_of(disk, &path).map_err(|error| at(&path, &error))?;
            let id = PartitionId {
                topic: stored.unwrap_or(Uuid::ZERO),
                index,
            };
            if stored.is_some() {
                let key = (id, topic.to_owned());
                if let Some(kept) = known.get(&key) {
                    let renamed = name_of_twin(disk, id, kept, &path)?;
                    disk.rename(&path, &renamed)
                        .map_err(|error| at(&path, &error))?;
                    shard.note_quarantine_entry();
                    continue;
                }
                known.insert(key, path.clone());
            }
            let found = FoundDirectory {
                topic: topic.into(),
                log_dir,
                remembered: directory.remembered(topic, index),
            };
            // Opening the partition reports a directory that cannot be read.
            if is_wiped(disk, &path, found.remembered.recovery_point).unwrap_or(false) {
                shard.note_wiped_log(id);
            } else if stored.is_some() && found.remembered.recovery_point > Offset(0) {
                intact_logs += 1;
            }
            shard.remember(id, found);
        }
        let recovery_points = directory.checkpoints[RECOVERY_POINTS].values();
        is_intact &= intact_logs == recovery_points.filter(|offset| offset.0 > 0).count();
    }
    // Partitions that were moving to another log directory go on.
    for (topic, name, index, log_dir, copy) in copies {
        // A copy that was interrupted before it had its topic id belongs to the partition of its name.
        let source = known.keys().find(|(id, known_name)| {
            id.index == index && *known_name == name && topic.is_none_or(|topic| topic == id.topic)
        });
        if let Some(&(id, _)) = source {
            shard.note_interrupted_move(id, log_dir, copy);
        }
    }
    Ok(is_intact)
}

/// `<topic>-<partition>.<hex>-delete`, as brokers name it. An operator's `do-not-delete` is not.
fn is_deleted_partition(name: &str) -> bool {
    name.strip_suffix("-delete")
        .and_then(|stem| stem.rsplit_once('.'))
        .is_some_and(|(_, unique)| {
            unique.len() == 32 && unique.bytes().all(|byte| byte.is_ascii_hexdigit())
        })
}

/// Whether all segments of a log that was synced up to `recovery_point` were deleted or emptied by hand. Retention
/// leaves an empty segment at the log's end instead.
fn is_wiped(disk: &dyn Disk, directory: &Path, recovery_point: Offset) -> io::Result<bool> {
    if recovery_point == Offset(0) {
        return Ok(false);
    }
    for file in disk.list(directory)?.iter().rev() {
        if let Some((base, FileKind::Log, _)) = log::parse_file_name(&file.name) {
            let segment = disk.open(&directory.join(&file.name), OpenMode::Read)?;
            if base >= recovery_point || disk.info(&segment)?.length > 0 {
                return Ok(false);
            }
        }
    }
    Ok(true)
}
