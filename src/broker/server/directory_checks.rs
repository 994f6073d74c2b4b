//! Checks at start-up that the contents of the log directories belong to this node. Nothing is changed.

use super::boot::{Directory, StartError, at, parse_partition_directory};
use super::member::Node;
use super::metadata_log::{MetadataLog, has_records, has_segments, read_state};
use crate::config::BrokerConfig;
use crate::io::Disk;
use crate::log::Epochs;
use crate::metadata::{self, CleanShutdown, Image, Refused, State};
use crate::store::{files, journal};
use crate::types::PartitionIndex;
use std::path::{Path, PathBuf};

/// A subdirectory that is named like a partition.
pub(super) struct PartitionDirectory {
    path: PathBuf,
    topic: String,
    index: PartitionIndex,
}

/// Refuses to abandon a metadata log in another log directory, as reordering `log.dirs` would.
pub(super) fn check_metadata_location(
    config: &BrokerConfig,
    disk: &dyn Disk,
    directories: &[Directory],
) -> Result<(), StartError> {
    let home = &config.metadata_log_dir;
    let has_log = |root: &Path| has_records(disk, &root.join(metadata::DIRECTORY));
    let is_home_in_use = match directories.iter().find(|directory| directory.path == *home) {
        Some(directory) if directory.is_failed => return Ok(()),
        // Its metadata log, if it has one, may be another cluster's.
        Some(directory) if !directory.is_formatted => false,
        _ => has_log(home).unwrap_or(true),
    };
    if is_home_in_use {
        return Ok(());
    }
    for directory in directories {
        let path = &directory.path;
        if path != home && directory.is_formatted && has_log(path).unwrap_or(false) {
            let (path, home, name) = (path.display(), home.display(), metadata::DIRECTORY);
            return Err(StartError(format!(
                "the metadata log is in {path}, but metadata.log.dir (by default the first of log.dirs) is {home}: \
                 set metadata.log.dir={path}, or move {path}/{name} out of log.dirs if it is outdated"
            )));
        }
    }
    Ok(())
}

/// Keeps a broker or voter from taking another cluster's files into the cluster that it joins. That cluster's
/// metadata is not available yet, so the node's own copy stands in for it.
pub(super) fn check_unformatted_directories(
    config: &BrokerConfig,
    disk: &dyn Disk,
    node: &Node,
) -> Result<(), StartError> {
    let home = &config.metadata_log_dir;
    let log = home.join(metadata::DIRECTORY);
    // A failed directory's `meta.properties` has not been read.
    let is_home_failed = node
        .directories
        .iter()
        .any(|directory| directory.path == *home && directory.is_failed);
    if !node.home.is_known && !is_home_failed && has_records(disk, &log).unwrap_or(false) {
        return Err(StartError(format!(
            "{}: {}, or start with empty directories",
            home.display(),
            Refused::NoIdentity
        )));
    }
    for directory in &node.directories {
        if directory.is_formatted || directory.is_failed {
            continue;
        }
        let partitions = list_partitions(disk, directory)?;
        if partitions.is_empty() {
            continue;
        }
        let state = read_state(disk, &log).map_or_else(|_| State::new(), |found| found.state);
        // Without metadata, only checkpoints tell a former log directory from a new disk that logs were moved to.
        let was_used = directory
            .checkpoints
            .values()
            .any(|offsets| !offsets.is_empty());
        if (state.image.metadata_version() > 0 || was_used)
            && let Some(path) = find_unknown_log(disk, &partitions, &state.image)?
        {
            return Err(StartError(format!(
                "{} may belong to another cluster, because this node's metadata does not list it and its log \
                 directory has no meta.properties: restore that file, move the partition out of log.dirs, or \
                 start with an empty directory",
                path.display()
            )));
        }
    }
    Ok(())
}

/// Refuses a controller's metadata that is older than one of its node's log directories. It would issue leader epochs
/// and producer ids again, and records of new producers would be dropped as duplicates.
pub(super) fn check_metadata_is_current(
    config: &BrokerConfig,
    disk: &dyn Disk,
    directory: &Directory,
    partitions: &[PartitionDirectory],
    metadata: &MetadataLog,
) -> Result<(), StartError> {
    let image = metadata.image();
    let marker = read_text(disk, &directory.path.join(CleanShutdown::NAME));
    let broker_epoch = CleanShutdown::parse(&marker).broker_epoch;
    if image
        .broker(config.node_id)
        .is_some_and(|broker| broker.epoch == broker_epoch)
    {
        return Ok(());
    }
    let mut newer = partitions
        .iter()
        .find(|partition| has_unknown_epoch(disk, partition, image))
        .map(|partition| partition.path.as_path());
    // A broker epoch is an offset in the metadata log.
    if newer.is_none() && broker_epoch >= metadata.end().0 {
        newer = find_unknown_log(disk, partitions, image)?;
    }
    newer.map_or(Ok(()), |path| {
        Err(StartError(format!(
            "the metadata went backwards: {} is newer than the metadata log in {}, which may be from a backup. Start \
             with the current metadata log, or rebuild it with `millstream cluster recover`",
            path.display(),
            config.metadata_log_dir.display()
        )))
    })
}

/// Whether a log has seen a later leader epoch than the image has for its partition.
fn has_unknown_epoch(disk: &dyn Disk, log: &PartitionDirectory, image: &Image) -> bool {
    let Some(topic) = image.topic(log.topic.as_str()) else {
        return false;
    };
    let epochs = Epochs::parse(&read_text(disk, &log.path.join(files::LEADER_EPOCHS)));
    let latest = epochs.and_then(|epochs| epochs.latest());
    topic
        .partitions
        .get(&log.index)
        .is_some_and(|partition| latest > Some(partition.leader_epoch))
        && files::topic_of(disk, &log.path).is_ok_and(|id| id == Some(topic.id))
}

/// Empty if the file is missing or unreadable, which the start reports where it needs the file.
fn read_text(disk: &dyn Disk, path: &Path) -> String {
    String::from_utf8_lossy(&files::read_whole(disk, path).unwrap_or_default()).into_owned()
}

/// The partitions in a log directory. Refuses a subdirectory that neither a broker nor the file system has made.
pub(super) fn list_partitions(
    disk: &dyn Disk,
    directory: &Directory,
) -> Result<Vec<PartitionDirectory>, StartError> {
    let root = &directory.path;
    let mut partitions = Vec::new();
    for entry in disk.list(root).map_err(|error| at(root, &error))? {
        if !entry.is_directory || entry.name == metadata::DIRECTORY {
            continue;
        }
        let path = root.join(&entry.name);
        if let Some((topic, index)) = parse_partition_directory(&entry.name) {
            let topic = topic.to_owned();
            partitions.push(PartitionDirectory { path, topic, index });
        } else if !is_expected(&entry.name) && journal::journal_kind(&entry).is_none() {
            return Err(StartError(format!(
                "{} is not a partition's directory: move it out of log.dirs, which is for logs only, or \
                 set log.dirs to a new directory below this one",
                path.display()
            )));
        }
    }
    Ok(partitions)
}

/// Whether a broker has set the directory aside, or a file system keeps it at a volume's root: `lost+found`,
/// `.snapshot`, `.Trash-0`. Kafka's tiered storage caches indexes in `remote-log-index-cache`.
fn is_expected(name: &str) -> bool {
    let is_set_aside = ["-delete", "-stray", "-future"]
        .iter()
        .any(|suffix| name.ends_with(suffix));
    is_set_aside
        || ["lost+found", "remote-log-index-cache"].contains(&name)
        || name.starts_with('.')
}

/// The first of the partitions that has segments and is not in the image.
pub(super) fn find_unknown_log<'a>(
    disk: &dyn Disk,
    partitions: &'a [PartitionDirectory],
    image: &Image,
) -> Result<Option<&'a Path>, StartError> {
    for PartitionDirectory { path, topic, index } in partitions {
        let stored = files::topic_of(disk, path).map_err(|error| at(path, &error))?;
        let is_known = image.topic(topic.as_str()).is_some_and(|topic| {
            stored.is_none_or(|id| id == topic.id) && topic.partitions.contains_key(index)
        });
        if !is_known && has_segments(disk, path).map_err(|error| at(path, &error))? {
            return Ok(Some(path.as_path()));
        }
    }
    Ok(None)
}
