//! What one broker holds: its copy of the metadata, and where its logs end.

use super::{RecoverError, at, metadata_copy};
use crate::io::{Disk, Entry, OpenMode, StagedFiles};
use crate::log::{self, Epochs, FileKind, Source as _, Stage, Walk};
use crate::metadata::{self, MetaProperties, State};
use crate::shard::RECOVERY_POINTS;
use crate::store::files::{self, FileSource};
use crate::store::journal;
use crate::types::{LeaderEpoch, NodeId, Offset, PartitionId, PartitionIndex, Uuid};
use std::fmt;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// A running broker, or one log directory of a stopped one.
#[derive(Clone, Debug)]
pub struct Source {
    /// Where it was read.
    pub origin: Origin,
    /// Its cluster.
    pub cluster_id: String,
    /// The broker.
    pub node: NodeId,
    /// Its copy of the committed metadata.
    pub metadata: Option<State>,
    /// Its logs.
    pub replicas: Vec<Replica>,
    /// What could not be read.
    pub warnings: Vec<String>,
}

/// Where a [`Source`] was read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Origin {
    /// From a running broker at this address.
    Broker(String),
    /// From a log directory, with the id in its `meta.properties`.
    Directory(PathBuf, Option<Uuid>),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::Broker(address) => f.write_str(address),
            Origin::Directory(path, _) => path.display().fmt(f),
        }
    }
}

/// A partition's log on one broker.
#[derive(Clone, Debug)]
pub struct Replica {
    /// The topic's name.
    pub topic: String,
    /// The partition.
    pub id: PartitionId,
    /// The leader epoch of the last record.
    pub last_epoch: LeaderEpoch,
    /// The log end offset.
    pub log_end: Offset,
    /// The highest leader epoch that the log knows, with or without records.
    pub highest_epoch: LeaderEpoch,
    /// The highest producer id in the segments that were read, or -1.
    pub highest_producer_id: i64,
}

impl Source {
    pub(super) fn is_running(&self) -> bool {
        matches!(self.origin, Origin::Broker(_))
    }

    /// Whether both report logs of the same log directory.
    pub(super) fn overlaps(&self, other: &Source) -> bool {
        let has_only_metadata =
            |source: &Source| !source.is_running() && source.replicas.is_empty();
        self.node == other.node
            && !has_only_metadata(self)
            && !has_only_metadata(other)
            && match other.origin {
                Origin::Broker(_) => true,
                Origin::Directory(_, id) => id.is_some_and(|id| self.covers(id)),
            }
    }

    /// Whether it reports the logs in that directory of its broker.
    pub(super) fn covers(&self, directory: Uuid) -> bool {
        match self.origin {
            Origin::Broker(_) => true,
            Origin::Directory(_, id) => id == Some(directory),
        }
    }
}

/// Reads a broker's log directory, or a copy of it. Takes no lock and changes nothing.
///
/// # Errors
/// When it is not a log directory, or a log cannot be read.
pub fn read_directory(disk: &dyn Disk, path: &Path) -> Result<Source, RecoverError> {
    disk.list(path).map_err(at(path))?;
    let identity = read_identity(disk, path)?.ok_or_else(|| {
        RecoverError::Refused(format!(
            "{} has no valid {}: name a directory of a broker's log.dirs or metadata.log.dir",
            path.display(),
            MetaProperties::NAME
        ))
    })?;
    read_as(disk, path, identity)
}

/// `None` if `meta.properties` is missing or damaged.
pub(super) fn read_identity(
    disk: &dyn Disk,
    directory: &Path,
) -> Result<Option<MetaProperties>, RecoverError> {
    let path = directory.join(MetaProperties::NAME);
    Ok(MetaProperties::parse(&read_text(disk, &path).map_err(at(&path))?).ok())
}

pub(super) fn read_as(
    disk: &dyn Disk,
    root: &Path,
    identity: MetaProperties,
) -> Result<Source, RecoverError> {
    let mut warnings = Vec::new();
    let copy = root.join(metadata::DIRECTORY);
    let metadata = match metadata_copy::read(disk, &copy, Offset::MAX) {
        Ok(state) => state,
        Err(error) if error.kind() == ErrorKind::PermissionDenied => return Err(at(&copy)(error)),
        Err(error) => {
            warnings.push(format!(
                "the metadata in {} cannot be read: {error}",
                root.display()
            ));
            None
        }
    };
    let checkpoint = read_text(disk, &root.join(RECOVERY_POINTS)).map_err(at(root))?;
    let recovery_points = log::parse_offsets(&checkpoint).unwrap_or_default();
    let staged = StagedFiles::default();
    // The controller's own directory may not exist.
    if !entries(disk, root).map_err(at(root))?.is_empty() {
        let journaled = journal::read_journals(disk, root).map_err(at(root))?;
        if let Some(why) = journaled.unreadable.into_iter().next() {
            return Err(RecoverError::Refused(why));
        }
        for it in journaled.unwritten {
            staged.extend_for_reading(it.segment, it.position, &it.bytes);
        }
    }
    let disk: &dyn Disk = &staged.overlay(disk);
    let mut replicas = Vec::new();
    for entry in entries(disk, root).map_err(at(root))? {
        if journal::journal_kind(&entry) == Some(journal::JournalKind::Durable) {
            warnings.push(format!("{} is not replayed: after a power failure, run `millstream log replay` on its directory first", root.join(&entry.name).display()));
        }
        let Some((topic, index)) = partition_of(&entry) else {
            continue;
        };
        let path = root.join(&entry.name);
        let Some(topic_id) = files::topic_of(disk, &path).map_err(at(&path))? else {
            warnings.push(format!(
                "{} has no topic id in {}: its records are not considered",
                path.display(),
                files::PARTITION_METADATA
            ));
            continue;
        };
        let id = PartitionId {
            topic: topic_id,
            index,
        };
        let flushed = recovery_points.get(&(topic.to_owned(), index.0));
        let flushed = flushed.copied().unwrap_or(Offset(0));
        replicas.push(read_replica(disk, &path, topic, id, flushed).map_err(at(&path))?);
    }
    Ok(Source {
        origin: Origin::Directory(root.to_owned(), identity.directory_id),
        cluster_id: identity.cluster_id,
        node: identity.node_id,
        metadata,
        replicas,
        warnings,
    })
}

/// Finds where the log will end after log recovery: at the first damage beyond the recovery point.
fn read_replica(
    disk: &dyn Disk,
    path: &Path,
    topic: &str,
    id: PartitionId,
    recovery_point: Offset,
) -> io::Result<Replica> {
    let entries = entries(disk, path)?;
    let bases = segments(&entries);
    // Starts at the segment with the last flushed record, because the active one may be empty.
    let first = bases.partition_point(|base| *base < recovery_point);
    let bases = &bases[first.saturating_sub(1)..];
    let mut log_end = bases.first().copied().unwrap_or(Offset(0));
    let mut last_epoch = None;
    let mut highest_producer_id = -1;
    for base in bases {
        // A producer snapshot shows that the previous segment was closed, so a gap stems from compaction.
        let snapshot = log::file_name(*base, FileKind::Snapshot);
        if log_end.max(recovery_point) < *base
            && !entries.iter().any(|entry| entry.name == snapshot)
        {
            break;
        }
        log_end = *base;
        let file = disk.open(
            &path.join(log::file_name(*base, FileKind::Log)),
            OpenMode::Read,
        )?;
        let segment = FileSource::new(disk, file)?;
        let mut walk = Walk::headers(&segment, segment.length());
        let mut position = 0;
        while let Some(header) = walk.header(position)? {
            if header.next_offset() > recovery_point && !walk.crc_holds(position, &header)? {
                break;
            }
            position += header.size() as u64;
            log_end = header.next_offset();
            last_epoch = Some(header.leader_epoch);
            highest_producer_id = header.producer_id.0.max(highest_producer_id);
        }
        if position < segment.length() && log_end >= recovery_point {
            break;
        }
    }
    let epochs = Epochs::parse(&read_text(disk, &path.join(files::LEADER_EPOCHS))?);
    let epochs = epochs.unwrap_or_default();
    // Retention may have deleted every record.
    let last_epoch = last_epoch.or_else(|| epochs.epoch_of(log_end).filter(|_| log_end.0 > 0));
    Ok(Replica {
        topic: topic.to_owned(),
        id,
        last_epoch: last_epoch.unwrap_or(LeaderEpoch::UNKNOWN),
        log_end,
        highest_epoch: last_epoch
            .max(epochs.latest())
            .unwrap_or(LeaderEpoch::UNKNOWN),
        highest_producer_id,
    })
}

/// The partitions in a log directory that have neither a topic id nor records. A power failure leaves them, because the
/// id is synced only before the first append.
pub(super) fn unidentified_partitions(
    disk: &dyn Disk,
    root: &Path,
) -> Result<Vec<(String, PartitionIndex)>, RecoverError> {
    let mut found = Vec::new();
    for entry in entries(disk, root).map_err(at(root))? {
        let path = root.join(&entry.name);
        if let Some((topic, index)) = partition_of(&entry)
            && files::topic_of(disk, &path).map_err(at(&path))?.is_none()
            && is_new_log(disk, &path).map_err(at(&path))?
        {
            found.push((topic.to_owned(), index));
        }
    }
    Ok(found)
}

/// Whether the directory is a log that has never had a record.
fn is_new_log(disk: &dyn Disk, path: &Path) -> io::Result<bool> {
    let entries = entries(disk, path)?;
    let is_log_file =
        |entry: &Entry| [files::PARTITION_METADATA, files::LEADER_EPOCHS].contains(&&*entry.name);
    match segments(&entries)[..] {
        [] => Ok(entries.is_empty() || entries.iter().any(is_log_file)),
        [Offset(0)] => {
            let segment = path.join(log::file_name(Offset(0), FileKind::Log));
            let file = disk.open(&segment, OpenMode::Read)?;
            Ok(disk.info(&file)?.length == 0)
        }
        _ => Ok(false),
    }
}

/// The topic and index of a `<topic>-<partition>` directory other than the metadata log.
pub(super) fn partition_of(entry: &Entry) -> Option<(&str, PartitionIndex)> {
    let (topic, index) = entry.name.rsplit_once('-')?;
    let is_log = entry.is_directory
        && entry.name != metadata::DIRECTORY
        && metadata::check_topic_name(topic).is_ok();
    is_log.then_some((topic, PartitionIndex(index.parse().ok()?)))
}

/// The entries of a directory; none if it does not exist.
pub(super) fn entries(disk: &dyn Disk, path: &Path) -> io::Result<Vec<Entry>> {
    match disk.list(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        result => result,
    }
}

/// The base offsets of the live segments, ascending.
pub(super) fn segments(entries: &[Entry]) -> Vec<Offset> {
    entries
        .iter()
        .filter_map(|entry| log::parse_file_name(&entry.name))
        .filter(|(_, kind, stage)| *kind == FileKind::Log && *stage == Stage::Live)
        .map(|(base, ..)| base)
        .collect()
}

/// Empty if the file does not exist.
pub(super) fn read_text(disk: &dyn Disk, path: &Path) -> io::Result<String> {
    let bytes = files::read_if_there(disk, path)?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
