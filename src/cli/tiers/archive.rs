//! The partitions in a bucket, from its listing and its manifests alone.

use super::batches::{self, RemoteBatches};
use super::damage::Damage;
use super::in_parallel;
use crate::failure::{Failure, warn};
use millstream::internal::{
    History, IndexFiles, SegmentRun, check_indexes, newest_segment, segment_runs,
    verify_closed_segment,
};
use millstream::log::FileKind;
use millstream::types::PartitionId;
use millstream_remote::{
    DeletionMark, Error, ErrorKind, Manifest, RemoteStorage, SegmentMetadata, StoredSegment,
};
use std::sync::Arc;

/// How much of each segment is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    /// The manifest, which must agree with the sizes of the objects.
    Manifests,
    /// Also the indexes and every batch.
    Everything,
}

/// What the bucket holds of one partition.
pub(super) struct ArchivedPartition {
    pub(super) topic: Arc<str>,
    pub(super) id: PartitionId,
    pub(super) intact: Vec<SegmentMetadata>,
    pub(super) damaged: Vec<Damage>,
    /// Objects without a manifest: an upload or a deletion is under way, or was interrupted.
    pub(super) orphans: Vec<StoredSegment>,
    /// The intact segments of the newest history. There is a gap between any two runs.
    pub(super) runs: Vec<SegmentRun>,
}

enum Examined {
    Intact(SegmentMetadata),
    Damaged(Damage),
    Orphan,
}

/// The object that a check has failed on.
enum Fault {
    Indexes(Error),
    Log(Error),
}

/// The partitions of these topics or of all, in order. A name can have several topic ids.
pub(super) fn read(
    storage: &RemoteStorage,
    topics: &[String],
    depth: Depth,
) -> Result<Vec<ArchivedPartition>, Failure> {
    let mut stored = Vec::new();
    if topics.is_empty() {
        let listing = storage.list("")?;
        if listing.segments.is_empty() && listing.other_objects > 0 {
            warn("remote storage has objects, but none of a segment; check rsm.config.key.prefix");
        }
        stored = listing.segments;
    }
    for topic in topics {
        let before = stored.len();
        let listed = storage.list(&format!("{topic}-"))?.segments;
        stored.extend(
            listed
                .into_iter()
                .filter(|segment| *segment.topic == **topic),
        );
        if stored.len() == before {
            return Err(Failure::missing(format!(
                "remote storage has no segment of topic '{topic}'"
            )));
        }
    }
    stored.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    let examined = in_parallel(&stored, |segment| examine(storage, segment, depth))?;
    let mut partitions: Vec<ArchivedPartition> = Vec::new();
    for (stored, examined) in stored.into_iter().zip(examined) {
        if partitions
            .last()
            .is_none_or(|last| (&last.topic, last.id) != (&stored.topic, stored.partition))
        {
            partitions.push(ArchivedPartition {
                topic: stored.topic.clone(),
                id: stored.partition,
                intact: Vec::new(),
                damaged: Vec::new(),
                orphans: Vec::new(),
                runs: Vec::new(),
            });
        }
        let partition = partitions.last_mut().expect("just added");
        match examined {
            Examined::Intact(segment) => partition.intact.push(segment),
            Examined::Damaged(damage) => partition.damaged.push(damage),
            Examined::Orphan => partition.orphans.push(stored),
        }
    }
    let marks = in_parallel(&partitions, |it| Ok(storage.list_marks(&it.topic, it.id)?))?;
    for (partition, marks) in partitions.iter_mut().zip(marks) {
        partition.find_runs(storage, &marks)?;
    }
    Ok(partitions)
}

impl ArchivedPartition {
    /// The first and the last offset of each gap.
    pub(super) fn gaps(&self) -> impl Iterator<Item = (i64, i64)> {
        let pairs = self.runs.windows(2);
        pairs.map(|pair| (pair[0].offsets.end.0, pair[1].offsets.start.0 - 1))
    }

    /// A line for each damaged segment and each gap.
    pub(super) fn problems(&self) -> impl Iterator<Item = String> {
        let damaged =
            self.damaged
                .iter()
                .map(|Damage { name, why, .. }| match why.contains(name) {
                    true => why.clone(),
                    false => format!("{name}: {why}"),
                });
        damaged.chain(self.gaps().map(|(first, last)| {
            format!(
                "{}-{}/{}: no intact segment has the offsets {first} to {last}",
                self.topic, self.id.topic, self.id.index
            )
        }))
    }

    /// The first offset after all damage and gaps, if there are any and it is known.
    pub(super) fn readable_from(&self) -> Option<i64> {
        let mut readable = self.gaps().last().map(|(_, last)| last + 1);
        for damage in &self.damaged {
            let starts = self.intact.iter().map(|it| it.start_offset);
            let next = || starts.filter(|start| *start > damage.start).min();
            readable = readable.max(Some(damage.end.or_else(next)?.0));
        }
        readable
    }

    /// Takes the history from the newest segment whose indexes are intact, without the records that a user has deleted.
    fn find_runs(
        &mut self,
        storage: &RemoteStorage,
        marks: &[DeletionMark],
    ) -> Result<(), Failure> {
        while let Some(newest) = newest_segment(&self.intact) {
            let indexes = storage
                .fetch_manifest(newest)
                .and_then(|manifest| storage.fetch_indexes(newest, &manifest));
            match indexes.and_then(|indexes| check_indexes(newest, &indexes).map_err(damaged)) {
                Ok(mut epochs) => {
                    let entries = epochs.entries().iter().map(|it| (it.epoch, it.start));
                    let deleted_end = DeletionMark::deleted_end(marks, entries);
                    epochs.cut_before(deleted_end);
                    let history = History {
                        epochs: &epochs,
                        log_end: newest.end_offset.plus(1),
                    };
                    self.runs = segment_runs(&self.intact, history);
                    break;
                }
                Err(error) => {
                    let id = newest.id;
                    let error = unless_transient(error)?;
                    self.damaged
                        .push(Damage::of_indexes(storage, newest, &error));
                    self.intact.retain(|segment| segment.id != id);
                }
            }
        }
        Ok(())
    }
}

fn examine(
    storage: &RemoteStorage,
    stored: &StoredSegment,
    depth: Depth,
) -> Result<Examined, Failure> {
    if stored.manifest_size.is_none() {
        return Ok(Examined::Orphan);
    }
    let (damage, error) = match storage.describe(stored) {
        Err(error) => (Damage::of_manifest(storage, stored, &error), error),
        Ok((segment, manifest)) => match check(storage, stored, (&segment, &manifest), depth) {
            Ok(()) => return Ok(Examined::Intact(segment)),
            Err(Fault::Indexes(error)) => (Damage::of_indexes(storage, &segment, &error), error),
            Err(Fault::Log(error)) => (
                Damage::of_log(storage, (&segment, &manifest), &error),
                error,
            ),
        },
    };
    let is_missing = |error: &Error| error.kind() == ErrorKind::MissingObject;
    // A broker has deleted it since the listing, beginning with the manifest.
    if is_missing(&error)
        && storage
            .describe(stored)
            .is_err_and(|again| is_missing(&again))
    {
        return Ok(Examined::Orphan);
    }
    unless_transient(error).map(|_| Examined::Damaged(damage))
}

fn check(
    storage: &RemoteStorage,
    stored: &StoredSegment,
    (segment, manifest): (&SegmentMetadata, &Manifest),
    depth: Depth,
) -> Result<(), Fault> {
    check_size("log", stored.log_size, manifest.log_object_size()).map_err(Fault::Log)?;
    check_size(
        "indexes",
        stored.indexes_size,
        manifest.indexes_object_size(),
    )
    .map_err(Fault::Indexes)?;
    // The listing may lack objects that are borrowed or were written while it ran.
    let is_listed = stored.log_size.and(stored.indexes_size).is_some();
    if depth == Depth::Manifests && is_listed {
        return Ok(());
    }
    let indexes = storage
        .fetch_indexes(segment, manifest)
        .map_err(Fault::Indexes)?;
    let epochs = check_indexes(segment, &indexes).map_err(|why| Fault::Indexes(damaged(why)))?;
    let size = manifest.size();
    if depth == Depth::Manifests {
        let last_byte = size.saturating_sub(1)..size;
        return storage
            .fetch_range(segment, manifest, last_byte, &mut std::io::sink())
            .map_err(Fault::Log);
    }
    let files = IndexFiles {
        offsets: Some(indexes.offset),
        times: Some(indexes.timestamp),
        transactions: indexes.transaction,
    };
    let log = RemoteBatches::new(storage, segment, manifest);
    let offsets = segment.start_offset..segment.end_offset.plus(1);
    match verify_closed_segment(&log, offsets, files, &epochs) {
        Ok(None) => Ok(()),
        Ok(Some((FileKind::Log, why))) => Err(Fault::Log(damaged(why))),
        Ok(Some((FileKind::Index, why))) => Err(Fault::Indexes(damaged(format!(
            "the offset index is wrong: {why}"
        )))),
        Ok(Some((FileKind::TimeIndex, why))) => Err(Fault::Indexes(damaged(format!(
            "the time index is wrong: {why}"
        )))),
        Ok(Some((_, why))) => Err(Fault::Indexes(damaged(why))),
        Err(error) => Err(Fault::Log(batches::cause(error))),
    }
}

fn check_size(suffix: &str, found: Option<u64>, expected: u64) -> Result<(), Error> {
    match found {
        Some(found) if found != expected => Err(damaged(format!(
            "its .{suffix} has {found} bytes instead of {expected}"
        ))),
        _ => Ok(()),
    }
}

fn damaged(why: impl Into<String>) -> Error {
    Error::new(ErrorKind::Damaged, why)
}

/// What is wrong with a segment. A failure of the store says nothing about it, and ends the command.
fn unless_transient(error: Error) -> Result<Error, Failure> {
    match error.kind() {
        ErrorKind::Damaged | ErrorKind::MissingObject | ErrorKind::Unsupported => Ok(error),
        ErrorKind::Retriable | ErrorKind::Denied | ErrorKind::MissingBucket | ErrorKind::Local => {
            Err(error.into())
        }
    }
}
