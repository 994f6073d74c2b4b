//! The scan of the log directories at start-up: which partitions have a directory, and where.

use super::boot::{
    Directory, StartError, at, name_of_twin, parse_future_directory, parse_partition_directory,
};
use crate::io::Disk;
use crate::shard::{FoundDirectory, Shard, owner_of};
use crate::sorted::SortedMap;
use crate::store::files;
use crate::types::PartitionId;
use std::path::PathBuf;

/// Tells the shards which partitions have a directory.
pub(super) fn remember_partitions(
    disk: &dyn Disk,
    directories: &[Directory],
    shards: &mut [Shard],
) -> Result<(), StartError> {
    let count = shards.len() as u16;
    let mut known: SortedMap<PartitionId, PathBuf> = SortedMap::new();
    let mut copies = Vec::new();
    for (log_dir, directory) in directories.iter().enumerate() {
        let path = &directory.path;
        for entry in disk.list(path).map_err(|error| at(path, &error))? {
            let path = path.join(&entry.name);
            if let Some((_, index)) = parse_future_directory(&entry.name) {
                let topic = files::topic_of(disk, &path).map_err(|error| at(&path, &error))?;
                copies.extend(topic.map(|topic| (PartitionId { topic, index }, log_dir, path)));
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
            if let Some(topic_id) =
                files::topic_of(disk, &path).map_err(|error| at(&path, &error))?
            {
                let id = PartitionId {
                    topic: topic_id,
                    index,
                };
                if let Some(kept) = known.get(&id) {
                    let renamed = name_of_twin(disk, id, kept, &path)?;
                    disk.rename(&path, &renamed)
                        .map_err(|error| at(&path, &error))?;
                    continue;
                }
                known.insert(id, path);
                let found = FoundDirectory {
                    topic: topic.into(),
                    log_dir,
                    remembered: directory.remembered(topic, index),
                };
                shards[0].note_found(id, &found);
                shards[owner_of(id, count).0 as usize].remember(id, found);
            }
        }
    }
    // Partitions that were moving to another log directory go on.
    for (id, log_dir, copy) in copies {
        if known.contains_key(&id) {
            shards[owner_of(id, count).0 as usize].resume_move(id, log_dir, Some(copy));
        }
    }
    Ok(())
}
