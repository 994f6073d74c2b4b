//! Decides which rebuilt topics are tiered, from the store and the logs of `__remote_log_metadata`.
//!
//! A topic that is recovered without `remote.storage.enable` starts at its local segments. But a topic whose tiering was
//! turned off may still have remote copies of its local records. So a topic counts as tiered only if it needs its remote
//! segments; for any other, either setting serves all records.

use super::source::{entries, read_text, segments};
use super::{Origin, RecoverError, Source, at};
use crate::batch;
use crate::config::BrokerConfig;
use crate::io::Disk;
use crate::log::{self, Epochs, FileKind};
use crate::sorted::{SortedMap, SortedSet};
use crate::store::files;
use crate::types::{Offset, PartitionId, PartitionIndex, TopicId, Uuid};
use millstream_remote::{
    METADATA_TOPIC, MetadataRecord, RemoteStorage, SegmentMetadata, SegmentState, decode_record,
};
use std::path::{Path, PathBuf};

/// What the remote tier has of the rebuilt topics.
#[derive(Default)]
pub(super) struct Tiering<'a> {
    /// The topics that need their remote segments, each with its last partition that has any.
    pub(super) tiered: Vec<(&'a str, PartitionIndex)>,
    /// What had to be assumed about the others.
    pub(super) unknown: Vec<String>,
}

/// The offsets of a partition's remote segments. Ends are exclusive.
#[derive(Clone, Copy, Debug)]
struct Archive {
    start: Offset,
    /// The lowest end of a segment.
    first_end: Offset,
    end: Offset,
}

#[derive(Default)]
struct Archives(SortedMap<PartitionId, Archive>);

/// The offsets of a replica's local segments.
#[derive(Clone, Copy, Debug)]
struct LocalLog {
    start: Offset,
    end: Offset,
    /// The start of its leader epochs, which a broker trims to the log start offset.
    epochs_start: Option<Offset>,
}

/// `topics` are the rebuilt ones. A store that cannot be listed is an error, unless `force` is set.
pub(super) fn find<'a>(
    config: &BrokerConfig,
    disk: &dyn Disk,
    sources: &[&Source],
    topics: &[(&'a str, TopicId)],
    force: bool,
) -> Result<Tiering<'a>, RecoverError> {
    let mut archives = Archives::of_metadata_topic(disk, sources)?;
    let storage = config.named_remote_storage();
    let failure = storage.and_then(|storage| {
        let mut listings = topics.iter().map(|it| archives.add_stored(storage, *it));
        listings.find_map(Result::err)
    });
    if let Some(error) = failure.as_ref().filter(|_| !force) {
        return Err(RecoverError::Refused(format!(
            "only remote storage can tell which topics are tiered, and it cannot be listed: {error}. Make it reachable \
             from here, or rely on {METADATA_TOPIC} alone with --force"
        )));
    }
    let logs = local_logs(disk, sources, topics)?;
    let (mut tiering, mut untiered, mut doubtful) = (Tiering::default(), Vec::new(), Vec::new());
    for &(name, topic) in topics {
        let partitions = || archives.0.iter().filter(|(id, _)| id.topic == topic);
        let is_needed = partitions()
            .any(|(id, archive)| archive.is_needed_by(logs.get(id).map_or(&[][..], Vec::as_slice)));
        let may_be_tiered = |log: &LocalLog| {
            log.epochs_start.is_some_and(|start| start < log.start)
                || failure.is_some() && log.start > Offset(0)
        };
        let own_logs = logs.iter().filter(|(id, _)| id.topic == topic);
        let is_doubtful = own_logs.flat_map(|(_, logs)| logs).any(may_be_tiered);
        match partitions().map(|(id, _)| id.index).max() {
            Some(last) if is_needed => tiering.tiered.push((name, last)),
            _ if is_doubtful => doubtful.push(name),
            Some(_) => untiered.push(name),
            None => {}
        }
    }
    if !untiered.is_empty() {
        tiering.unknown.push(format!(
            "whether the tiering of {} was turned off: their logs do not need their remote segments, so \
             remote.storage.enable is not set",
            untiered.join(", ")
        ));
    }
    if !doubtful.is_empty() {
        let why = match (storage, failure) {
            (None, _) => {
                "these properties name no store (add the brokers' with --override)".to_owned()
            }
            (_, Some(error)) => format!("the store cannot be listed ({error})"),
            (_, None) => "the store has none (check rsm.config.key.prefix)".to_owned(),
        };
        tiering.unknown.push(format!(
            "whether {} have older records in remote segments: {why}, so only local records are recovered. If they do, \
             set remote.storage.enable later, and run `millstream tiers reclaim` at once",
            doubtful.join(", ")
        ));
    }
    Ok(tiering)
}

impl Archive {
    fn of(segment: &SegmentMetadata) -> Archive {
        let end = Offset(segment.end_offset.0.saturating_add(1));
        Archive {
            start: segment.start_offset,
            first_end: end,
            end,
        }
    }

    /// Whether it has records that belong to the partition, and that a replica lacks.
    fn is_needed_by(self, logs: &[LocalLog]) -> bool {
        let precedes = |log: &LocalLog| {
            let is_trimmed = log.epochs_start.is_some_and(|start| start >= log.start);
            // Turning tiering off trims the epochs and deletes such a segment, but lost epochs look trimmed too.
            let has_adjoining_segment = (self.first_end..=self.end).contains(&log.start);
            self.start < log.start && (!is_trimmed || has_adjoining_segment)
        };
        logs.iter().all(|log| log.end < self.end) || logs.iter().any(precedes)
    }
}

impl Archives {
    /// The topic also names segments under another key prefix, which a listing does not show.
    fn of_metadata_topic(disk: &dyn Disk, sources: &[&Source]) -> Result<Archives, RecoverError> {
        let mut named = NamedSegments::default();
        for (root, source) in directories(sources) {
            for replica in source
                .replicas
                .iter()
                .filter(|it| it.topic == METADATA_TOPIC)
            {
                let directory = root.join(format!("{METADATA_TOPIC}-{}", replica.id.index));
                for base in segments(&entries(disk, &directory).map_err(at(&directory))?) {
                    let path = directory.join(log::file_name(base, FileKind::Log));
                    let file = files::read_if_there(disk, &path).map_err(at(&path))?;
                    named.add_file(&file.unwrap_or_default());
                }
            }
        }
        let mut archives = Archives::default();
        for (key, archive) in named.added.iter() {
            if !named.deleted.contains(key) {
                archives.add(key.0, *archive);
            }
        }
        Ok(archives)
    }

    /// Lists a topic, and reads the first and the last manifest of each partition.
    fn add_stored(
        &mut self,
        storage: &RemoteStorage,
        (name, topic): (&str, TopicId),
    ) -> millstream_remote::Result<()> {
        let mut listed = storage.list(&format!("{name}-{topic}/"))?.segments;
        listed.retain(|stored| stored.manifest_size.is_some());
        for partition in listed.chunk_by(|a, b| a.partition == b.partition) {
            for stored in partition.iter().take(1).chain(partition[1..].last()) {
                // A segment whose end is unknown may have any later record.
                let unread = Archive {
                    start: stored.start_offset,
                    first_end: stored.start_offset,
                    end: Offset::MAX,
                };
                let described = storage.describe(stored);
                let archive = described.map_or(unread, |(segment, _)| Archive::of(&segment));
                self.add(stored.partition, archive);
            }
        }
        Ok(())
    }

    fn add(&mut self, id: PartitionId, other: Archive) {
        let archive = self.0.entry(id).or_insert(other);
        archive.start = archive.start.min(other.start);
        archive.first_end = archive.first_end.min(other.first_end);
        archive.end = archive.end.max(other.end);
    }
}

/// The segments that any replica of the metadata topic names.
#[derive(Default)]
struct NamedSegments {
    added: SortedMap<(PartitionId, Uuid), Archive>,
    deleted: SortedSet<(PartitionId, Uuid)>,
}

impl NamedSegments {
    /// Skips what is corrupt.
    fn add_file(&mut self, file: &[u8]) {
        for (position, header) in batch::scan(file) {
            let whole = &file[position..position + header.size()];
            let Ok(contents) = batch::verify(whole)
                .and_then(|_| millstream_formats::internal::inflate(&header, whole))
            else {
                continue;
            };
            for record in batch::records(&contents.records).map_while(Result::ok) {
                let (key, state) = match decode_record(record.value.unwrap_or_default()) {
                    Ok(MetadataRecord::Segment(it)) => {
                        self.added.insert((it.partition, it.id), Archive::of(&it));
                        ((it.partition, it.id), it.state)
                    }
                    Ok(MetadataRecord::Update(it)) => ((it.partition, it.id), it.state),
                    Ok(MetadataRecord::PartitionDeletion(_)) | Err(_) => continue,
                };
                if matches!(
                    state,
                    SegmentState::DeleteStarted | SegmentState::DeleteFinished
                ) {
                    self.deleted.insert(key);
                }
            }
        }
    }
}

/// Running brokers are left out: they have a copy of the metadata, and so of the topics' settings.
pub(super) fn directories<'a>(
    sources: &'a [&'a Source],
) -> impl Iterator<Item = (&'a PathBuf, &'a Source)> {
    sources.iter().filter_map(|source| match &source.origin {
        Origin::Directory(root, _) => Some((root, *source)),
        Origin::Broker(_) => None,
    })
}

fn local_logs(
    disk: &dyn Disk,
    sources: &[&Source],
    topics: &[(&str, TopicId)],
) -> Result<SortedMap<PartitionId, Vec<LocalLog>>, RecoverError> {
    let wanted: SortedSet<TopicId> = topics.iter().map(|(_, id)| *id).collect();
    let mut logs: SortedMap<_, Vec<_>> = SortedMap::new();
    for (root, source) in directories(sources) {
        for replica in source
            .replicas
            .iter()
            .filter(|it| wanted.contains(&it.id.topic))
        {
            let directory = root.join(format!("{}-{}", replica.topic, replica.id.index));
            let log = local_log(disk, &directory, replica.log_end).map_err(at(&directory))?;
            logs.entry(replica.id).or_default().push(log);
        }
    }
    Ok(logs)
}

fn local_log(disk: &dyn Disk, directory: &Path, end: Offset) -> std::io::Result<LocalLog> {
    let bases = segments(&entries(disk, directory)?);
    let epochs = Epochs::parse(&read_text(disk, &directory.join(files::LEADER_EPOCHS))?);
    Ok(LocalLog {
        start: bases.first().copied().unwrap_or(end),
        end,
        epochs_start: epochs.and_then(|epochs| Some(epochs.entries().first()?.start)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For remote segments of ten records from `start` to `end`, and a log from 100 to 200.
    fn is_needed(start: i64, end: i64, epochs_start: Option<i64>) -> bool {
        let archive = Archive {
            start: Offset(start),
            first_end: Offset(start + 10),
            end: Offset(end),
        };
        archive.is_needed_by(&[LocalLog {
            start: Offset(100),
            end: Offset(200),
            epochs_start: epochs_start.map(Offset),
        }])
    }

    #[test]
    fn topic_is_tiered_if_the_store_has_records_that_its_log_lacks() {
        assert!(is_needed(0, 100, Some(0)));
        assert!(is_needed(95, 105, Some(95)));
        assert!(is_needed(95, 105, None));
        assert!(is_needed(0, 100, Some(100)), "the epochs were lost");
        assert!(is_needed(100, 210, Some(100)), "the log is from a backup");
    }

    #[test]
    fn what_the_end_of_tiering_leaves_in_the_store_is_not_needed() {
        assert!(!is_needed(100, 200, Some(100)), "copies of local records");
        assert!(
            !is_needed(95, 150, Some(100)),
            "of a replica that rolled elsewhere"
        );
        assert!(
            !is_needed(0, 50, Some(100)),
            "which retention has passed since"
        );
    }
}
