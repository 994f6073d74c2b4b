//! The scan of the log directories at start-up: which partitions have a directory, and where.

use super::boot::{
    Directory, StartError, at, name_of_twin, parse_future_directory, parse_partition_directory,
};
use crate::io::Disk;
use crate::metadata;
use crate::shard::{FoundDirectory, Shard, owner_of};
use crate::sorted::SortedMap;
use crate::store::files;
use crate::store::quarantine::EntryName;
use crate::types::{PartitionId, Uuid};
use std::path::PathBuf;

/// Tells the shards which partitions have a directory.
pub(super) fn remember_partitions(
    disk: &dyn Disk,
    directories: &[Directory],
    shards: &mut [Shard],
) -> Result<(), StartError> {
    let count = shards.len() as u16;
    let mut known: SortedMap<(PartitionId, String), PathBuf> = SortedMap::new();
    let mut copies = Vec::new();
    for (log_dir, directory) in directories.iter().enumerate() {
        if directory.is_failed {
            continue;
        }
        let path = &directory.path;
        for entry in disk.list(path).map_err(|error| at(path, &error))? {
            if !entry.is_directory || entry.name == metadata::DIRECTORY {
                continue;
            }
            if EntryName::parse(&entry.name).is_some() {
                shards[0].note_quarantine_entry();
                continue;
            }
            let path = path.join(&entry.name);
            if let Some((name, index)) = parse_future_directory(&entry.name) {
                let topic = files::topic_of(disk, &path).map_err(|error| at(&path, &error))?;
                let key = topic.map(|topic| (PartitionId { topic, index }, name.to_owned()));
                copies.extend(key.map(|key| (key, log_dir, path)));
                continue;
            }
            if entry.name.ends_with("-delete") {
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
                    shards[0].note_quarantine_entry();
                    continue;
                }
                known.insert(key, path);
            }
            let found = FoundDirectory {
                topic: topic.into(),
                log_dir,
                remembered: directory.remembered(topic, index),
            };
            // Without a topic id any shard may turn out to be the owner.
            for shard in &mut *shards {
                if stored.is_none() || shard.id().0 == 0 || shard.id() == owner_of(id, count) {
                    shard.remember(id, found.clone());
                }
            }
        }
    }
    // Partitions that were moving to another log directory go on.
    for ((id, topic), log_dir, copy) in copies {
        if known.contains_key(&(id, topic)) {
            shards[owner_of(id, count).0 as usize].resume_move(id, log_dir, Some(copy));
        }
    }
    Ok(())
}
