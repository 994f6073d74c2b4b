//! The scan of the log directories at start-up: which partitions have a directory, and where.

mod moved_logs;

pub(super) use moved_logs::MovedLogs;

use super::boot::{Directory, StartError, at, parse_future_directory, parse_partition_directory};
use super::log_condition::{self, LogCondition};
use crate::io::Disk;
use crate::metadata;
use crate::shard::{FoundDirectory, RECOVERY_POINTS, Shard};
use crate::sorted::SortedSet;
use crate::store::quarantine::deleted::links;
use crate::store::quarantine::{DeletedName, EntryName, OutdatedLog, Reason, segment_bytes};
use crate::store::{files, probable_topic_of};
use crate::types::{Offset, PartitionId, PartitionIndex, Uuid};
use std::path::Path;

/// Tells shard 0 which partitions have a directory. Returns whether every log with a checkpointed recovery point
/// still has its records and its topic id, without which it may be quarantined.
pub(super) fn remember_partitions(
    disk: &dyn Disk,
    directories: &[Directory],
    moved: &MovedLogs,
    shard: &mut Shard,
) -> Result<bool, StartError> {
    let mut is_intact = true;
    let log_dirs = Vec::from_iter(
        directories
            .iter()
            .filter(|it| !it.is_failed)
            .map(|it| it.path.clone()),
    );
    let mut known: SortedSet<(PartitionId, String)> = SortedSet::new();
    let mut copies = Vec::new();
    let (mut wiped, mut checkpointed) = (SortedSet::new(), Vec::new());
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
                if let Some((since, reason @ (Reason::Outdated | Reason::Damaged))) = name.admitted
                    && let Ok(Some(topic)) = files::topic_of(disk, &path)
                {
                    let id = PartitionId {
                        topic,
                        index: name.partition,
                    };
                    if reason == Reason::Damaged {
                        shard.repairer().note_damaged_entry(id, path);
                    } else if let Some(log) = OutdatedLog::read(disk, path, since) {
                        shard.note_outdated_log(id, &log);
                    }
                }
                continue;
            }
            if let Some((name, index)) = parse_future_directory(&entry.name) {
                let topic = files::topic_of(disk, &path).map_err(|error| at(&path, &error))?;
                copies.push((topic, name.to_owned(), index, log_dir, path));
                continue;
            }
            if DeletedName::parse(&entry.name).is_some() {
                let may_be_in_use =
                    log_dirs.len() < directories.len() && links::target(&path).is_some();
                if may_be_in_use || !segment_bytes(disk, &path).is_ok_and(|bytes| bytes == 0) {
                    shard.note_quarantine_entry();
                } else if let Err(error) = links::remove_log(disk, &path, &log_dirs) {
                    warn!(
                        "failed to remove the deleted partition {}: {error}",
                        path.display()
                    );
                }
                continue;
            }
            let Some((topic, index)) = parse_partition_directory(&entry.name) else {
                continue;
            };
            if moved.aliases.contains(&path) {
                remove_alias(disk, &path);
                continue;
            }
            let stored = probable_topic_of(disk, &path).map_err(|error| at(&path, &error))?;
            let id = PartitionId {
                topic: stored.unwrap_or(Uuid::ZERO),
                index,
            };
            if stored.is_some() {
                known.insert((id, topic.to_owned()));
            }
            let remembered = directory.remembered(topic, index);
            let mut found = FoundDirectory {
                topic: topic.into(),
                log_dir,
                remembered,
                is_unidentified: stored.is_none()
                    && (remembered.recovery_point > Offset(0)
                        || !segment_bytes(disk, &path).is_ok_and(|bytes| bytes == 0)),
            };
            if found.is_unidentified && remembered.recovery_point > Offset(0) {
                warn!(
                    "{} has no topic id, so the last shutdown counts as unclean",
                    path.display()
                );
            }
            found.remembered.clean &= !moved.duplicates.unclean.contains(&path);
            if moved.duplicates.redundant.contains(&path) {
                shard.note_duplicate(id, found);
                continue;
            }
            let recovery_point = found.remembered.recovery_point;
            match log_condition::inspect(disk, &path, found.remembered) {
                Ok(LogCondition::Wiped) => {
                    wiped.insert(id);
                }
                Ok(LogCondition::Short) => warn!(
                    "{} ends below its recovery point {recovery_point}, so the last shutdown counts as unclean: \
                     records that no other replica has are lost",
                    path.display()
                ),
                // Opening the partition reports a directory that cannot be read.
                Ok(LogCondition::Intact) | Err(_) => {
                    intact_logs += usize::from(stored.is_some() && recovery_point > Offset(0));
                }
            }
            shard.remember(id, found);
        }
        let recovery_points = directory.checkpoints[RECOVERY_POINTS].iter();
        let expected = recovery_points.filter(|(name, offset)| {
            offset.0 > 0 && !moved.left_behind.contains(&(log_dir, (*name).clone()))
        });
        is_intact &= intact_logs == expected.count();
        for (topic, index) in directory.checkpoints[RECOVERY_POINTS].keys() {
            let index = PartitionIndex(*index);
            checkpointed.push((
                (topic.as_str().into(), index),
                directory.remembered(topic, index),
            ));
        }
    }
    let formatted = (0..directories.len()).filter(|at| !directories[*at].is_formatted);
    shard.note_lost_logs(wiped, checkpointed, formatted.collect());
    // Partitions that were moving to another log directory go on.
    for (topic, name, index, log_dir, copy) in copies {
        // A copy that was interrupted before it had its topic id belongs to the partition of its name.
        let source = known.iter().find(|(id, known_name)| {
            id.index == index && *known_name == name && topic.is_none_or(|topic| topic == id.topic)
        });
        match source {
            Some(&(id, _)) => shard.note_interrupted_move(id, log_dir, copy),
            None => {
                keep_as_stray(disk, &copy)?;
                shard.note_quarantine_entry();
            }
        }
    }
    Ok(is_intact)
}

/// An alias must not enter the quarantine, whose changes to it would reach the live log.
fn remove_alias(disk: &dyn Disk, link: &Path) {
    let shown = link.display();
    match disk.unlink(link) {
        Ok(()) => {
            warn!("removed the link {shown}: another log directory has the same log")
        }
        Err(error) => warn!(
            "ignoring the link {shown}, which leads to the log of another log directory and cannot be removed: {error}"
        ),
    }
}

/// A copy without a source may be all that is left of a replica, and a later start would remove it as an interrupted move.
fn keep_as_stray(disk: &dyn Disk, copy: &Path) -> Result<(), StartError> {
    let name = copy.file_name().unwrap_or_default().to_string_lossy();
    let stray = copy.with_file_name(format!("{}-stray", name.trim_end_matches("-future")));
    files::set_aside(disk, copy, &stray).map_err(|error| at(copy, &error))?;
    warn!(
        "{} is a copy of a partition that is in no log directory: renamed to {}",
        copy.display(),
        stray.display()
    );
    Ok(())
}
