//! Kafka's `RemoteStorageManager` in the layout of Aiven's plugin.
//!
//! A segment is three objects. The manifest is written last and deleted first, so a segment that has one is complete.
//! A restored segment has only a manifest of its own, and borrows the other two from the archive.

mod marks;
#[cfg(test)]
mod tests;

pub use marks::DeletionMark;

use crate::config::CustomFields;
use crate::keys::{self, CustomMetadata, INDEXES, LOG, MANIFEST};
use crate::manifest::chunks::Decompressor;
use crate::manifest::{INDEXES_BYTES_MAX, MANIFEST_BYTES_MAX, ManifestJson};
use crate::{
    Error, ErrorKind, IndexKind, Manifest, ObjectInfo, ObjectStore, RemoteConfig, Result,
    SegmentIndexes, SegmentMetadata,
};
use millstream_formats::types::{Offset, PartitionId, TopicId, Uuid};
use std::fmt;
use std::io::{Read, Write};
use std::ops::Range;
use std::sync::Arc;

/// An `.indexes` object up to this size takes one request, and is copied into its parts. A larger one takes a request for
/// each part, so that it is in memory only once.
const SMALL_INDEXES_BYTES: u64 = 16 << 20;

/// The segments in a store. It caches nothing.
#[derive(Clone)]
pub struct RemoteStorage {
    store: Arc<dyn ObjectStore>,
    prefix: Arc<str>,
    is_prefix_masked: bool,
    chunk_size: u32,
    custom_fields: CustomFields,
}

/// The objects that a listing shows under one segment's name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredSegment {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: PartitionId,
    /// The segment's id.
    pub id: Uuid,
    /// Its base offset.
    pub start_offset: Offset,
    /// The bytes of the `.log` object, if it exists.
    pub log_size: Option<u64>,
    /// The bytes of the `.indexes` object, if it exists.
    pub indexes_size: Option<u64>,
    /// The bytes of the manifest, if it exists.
    pub manifest_size: Option<u64>,
    /// When the newest of them was written, by the store's clock.
    pub modified_ms: i64,
}

impl StoredSegment {
    /// As [`SegmentMetadata::name`].
    pub fn name(&self) -> String {
        keys::segment_name(&self.topic, self.partition, self.start_offset, self.id)
    }
}

/// What a store holds below the prefix.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Listing {
    /// The segments of a partition are adjacent, and ordered by their start offsets.
    pub segments: Vec<StoredSegment>,
    /// The number of objects whose keys are not those of a segment or a mark.
    pub other_objects: u64,
}

impl fmt::Debug for RemoteStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemoteStorage").finish_non_exhaustive()
    }
}

impl RemoteStorage {
    /// The segments in `store`, under the prefix that `config` names.
    pub fn new(config: &RemoteConfig, store: Arc<dyn ObjectStore>) -> RemoteStorage {
        RemoteStorage {
            store,
            prefix: config.prefix.as_str().into(),
            is_prefix_masked: config.is_prefix_masked,
            chunk_size: config.chunk_size,
            custom_fields: config.custom_fields,
        }
    }

    /// Uploads `segment.size` bytes of `log` and the indexes, and returns the segment's custom metadata. After a failure
    /// the caller has to delete the segment.
    pub fn copy_segment(
        &self,
        segment: &SegmentMetadata,
        log: &mut dyn Read,
        indexes: &SegmentIndexes,
    ) -> Result<Option<Box<[u8]>>> {
        let name = segment.name();
        let manifest = ManifestJson::new(segment, self.chunk_size, indexes).to_bytes();
        let indexes = indexes.parts().map(Option::unwrap_or_default).concat();
        if indexes.len() as u64 > INDEXES_BYTES_MAX {
            let message = format!("the indexes of {name} exceed {INDEXES_BYTES_MAX} bytes");
            return Err(Error::new(ErrorKind::Unsupported, message));
        }
        let objects: [(&str, u64, &mut dyn Read); 3] = [
            (LOG, segment.size.into(), log),
            (INDEXES, indexes.len() as u64, &mut &indexes[..]),
            (MANIFEST, manifest.len() as u64, &mut &manifest[..]),
        ];
        let mut total = 0;
        for (suffix, size, source) in objects {
            if let Err(error) = self.store.put(&self.key(&name, suffix), size, source) {
                // Waiting for an unavailable store once more would only delay the report of its failure.
                if error.kind() != ErrorKind::Retriable {
                    let _ = self.delete_objects(&self.prefix, &name);
                }
                return Err(error);
            }
            total += size;
        }
        let custom = CustomMetadata {
            size: self.custom_fields.size.then_some(total),
            prefix: self.custom_fields.prefix.then_some(&self.prefix),
            key: self.custom_fields.key.then_some(&name),
        };
        Ok(custom.encode())
    }

    /// Downloads the manifest, and checks it against `segment`.
    pub fn fetch_manifest(&self, segment: &SegmentMetadata) -> Result<Manifest> {
        self.manifest_json(self.locate(segment)?.0, segment.name())?
            .layout_of(segment)
    }

    /// Writes the part of `range` that lies within the original segment file to `sink`, with one request. It does not
    /// check the batches. After an error, what `sink` has received is invalid.
    pub fn fetch_range(
        &self,
        segment: &SegmentMetadata,
        manifest: &Manifest,
        range: Range<u64>,
        sink: &mut dyn Write,
    ) -> Result<()> {
        let range = range.start..range.end.min(manifest.size());
        if range.is_empty() {
            return Ok(());
        }
        let Some(ends) = &manifest.chunk_ends else {
            return self.fetch_exactly(segment, LOG, range, sink);
        };
        let mut chunks = Decompressor::new(manifest, ends, range, sink).map_err(Error::local)?;
        let fetched = self.fetch_exactly(segment, LOG, chunks.stored_range(), &mut chunks);
        match chunks.damage {
            Some(why) => {
                let message = format!("{}.{LOG} is damaged: {why}", self.locate(segment)?.1);
                Err(Error::new(ErrorKind::Damaged, message))
            }
            None => fetched,
        }
    }

    /// Downloads and checks one index, which is empty if the segment has none.
    pub fn fetch_index(
        &self,
        segment: &SegmentMetadata,
        manifest: &Manifest,
        kind: IndexKind,
    ) -> Result<Vec<u8>> {
        let range = manifest.indexes[kind as usize].clone().unwrap_or_default();
        let mut bytes = Vec::new();
        self.fetch_exactly(segment, INDEXES, range, &mut bytes)?;
        self.check_index(segment, manifest, kind, bytes)
    }

    /// Downloads and checks all indexes.
    pub fn fetch_indexes(
        &self,
        segment: &SegmentMetadata,
        manifest: &Manifest,
    ) -> Result<SegmentIndexes> {
        let size = manifest.indexes_object_size();
        let is_small = size <= SMALL_INDEXES_BYTES;
        let mut object = Vec::new();
        if is_small {
            self.fetch_exactly(segment, INDEXES, 0..size, &mut object)?;
        }
        let part = |kind: IndexKind| match &manifest.indexes[kind as usize] {
            None => Ok(None),
            Some(range) if is_small => {
                let bytes = object[range.start as usize..range.end as usize].to_vec();
                self.check_index(segment, manifest, kind, bytes).map(Some)
            }
            Some(_) => self.fetch_index(segment, manifest, kind).map(Some),
        };
        Ok(SegmentIndexes {
            offset: part(IndexKind::Offset)?.unwrap_or_default(),
            timestamp: part(IndexKind::Timestamp)?.unwrap_or_default(),
            producer_snapshot: part(IndexKind::ProducerSnapshot)?.unwrap_or_default(),
            leader_epoch: part(IndexKind::LeaderEpoch)?.unwrap_or_default(),
            transaction: part(IndexKind::Transaction)?,
        })
    }

    /// Downloads the indexes that a read needs, whose size is bounded by the segment's. The producer snapshot and the
    /// leader epochs are empty if they are large.
    pub fn fetch_read_indexes(
        &self,
        segment: &SegmentMetadata,
        manifest: &Manifest,
    ) -> Result<SegmentIndexes> {
        let mut manifest = manifest.clone();
        for kind in [IndexKind::ProducerSnapshot, IndexKind::LeaderEpoch] {
            if manifest.index_size(kind) > SMALL_INDEXES_BYTES {
                manifest.indexes[kind as usize] = None;
            }
        }
        self.fetch_indexes(segment, &manifest)
    }

    /// Deletes the objects under the segment's own name, so never those that it borrows. It can be repeated.
    pub fn delete_segment(&self, segment: &SegmentMetadata) -> Result<()> {
        let prefix = CustomMetadata::of(segment).and_then(|custom| custom.prefix);
        self.delete_objects(prefix.unwrap_or(&self.prefix), &segment.name())
    }

    /// Deletes a segment that a listing has shown.
    pub fn delete_stored(&self, stored: &StoredSegment) -> Result<()> {
        self.delete_objects(&self.prefix, &stored.name())
    }

    /// The segments of a partition that have any object, by start offset.
    pub fn list_partition(
        &self,
        topic: &str,
        partition: PartitionId,
    ) -> Result<Vec<StoredSegment>> {
        Ok(self
            .list(&keys::partition_folder(topic, partition))?
            .segments)
    }

    /// The segments whose names begin with `start`.
    pub fn list(&self, start: &str) -> Result<Listing> {
        let prefix = format!("{}{start}", self.prefix);
        let mut listing = Listing::default();
        let mut token = None;
        loop {
            let page = self.store.list(&prefix, token.as_deref())?;
            for object in &page.objects {
                if self.add_object(&mut listing.segments, object).is_none()
                    && !marks::is_mark(&object.key)
                {
                    listing.other_objects += 1;
                }
            }
            if page.next.is_none() {
                return Ok(listing);
            }
            if page.next == token {
                let message = format!("cannot list {start}: the store repeats a page");
                return Err(Error::new(ErrorKind::Retriable, message));
            }
            token = page.next;
        }
    }

    /// What the manifest of a listed segment says, for those who have no metadata topic.
    pub fn describe(&self, stored: &StoredSegment) -> Result<(SegmentMetadata, Manifest)> {
        let json = self.manifest_json(&self.prefix, stored.name())?;
        let manifest = json.layout()?;
        Ok((json.metadata(&manifest)?, manifest))
    }

    /// Makes the records of `source` a segment of another topic, by writing only a manifest. It can be repeated.
    pub fn borrow_segment(
        &self,
        source: &SegmentMetadata,
        topic: &Arc<str>,
        topic_id: TopicId,
    ) -> Result<SegmentMetadata> {
        assert_ne!(
            source.partition.topic, topic_id,
            "the archive is never overwritten"
        );
        let (prefix, name) = self.locate(source)?;
        let custom = CustomMetadata {
            size: None,
            prefix: (prefix != &*self.prefix).then_some(prefix),
            key: Some(&name),
        };
        let segment = SegmentMetadata {
            topic: topic.clone(),
            partition: PartitionId {
                topic: topic_id,
                ..source.partition
            },
            broker: SegmentMetadata::RESTORED_BY,
            custom_metadata: custom.encode(),
            ..source.clone()
        };
        let manifest = self
            .manifest_json(prefix, source.name())?
            .describing(&segment)
            .to_bytes();
        let key = format!("{prefix}{}.{MANIFEST}", segment.name());
        self.store
            .put(&key, manifest.len() as u64, &mut &manifest[..])?;
        Ok(segment)
    }

    /// For operators: the key of a segment's `.log` and `.indexes` without the suffix. It obeys `key.prefix.mask`.
    pub fn display_key(&self, segment: &SegmentMetadata) -> String {
        let (prefix, name) = self
            .locate(segment)
            .unwrap_or_else(|_| (&*self.prefix, segment.name()));
        self.display(prefix, &name)
    }

    /// The same for the objects that a listing has shown.
    pub fn display_stored_key(&self, stored: &StoredSegment) -> String {
        self.display(&self.prefix, &stored.name())
    }

    fn display(&self, prefix: &str, name: &str) -> String {
        match self.is_prefix_masked {
            true => format!("<prefix>/{name}"),
            false => format!("{prefix}{name}"),
        }
    }

    fn check_index(
        &self,
        segment: &SegmentMetadata,
        manifest: &Manifest,
        kind: IndexKind,
        bytes: Vec<u8>,
    ) -> Result<Vec<u8>> {
        let Some(index) = manifest.mismatch(kind, &bytes) else {
            return Ok(bytes);
        };
        let name = self.locate(segment)?.1;
        let message = format!("{name}.{INDEXES} is damaged: the {index} index fails its CRC");
        Err(Error::new(ErrorKind::Damaged, message))
    }

    fn key(&self, name: &str, suffix: &str) -> String {
        format!("{}{name}.{suffix}", self.prefix)
    }

    /// The prefix of a segment's objects, and the name of its `.log` and `.indexes`.
    fn locate<'a>(&'a self, segment: &'a SegmentMetadata) -> Result<(&'a str, String)> {
        let Some(custom) = CustomMetadata::of(segment) else {
            let message = format!(
                "the custom metadata of {} is not that of Aiven's plugin",
                segment.name()
            );
            return Err(Error::new(ErrorKind::Damaged, message));
        };
        let name = custom.key.map_or_else(|| segment.name(), str::to_owned);
        Ok((custom.prefix.unwrap_or(&self.prefix), name))
    }

    fn manifest_json(&self, prefix: &str, name: String) -> Result<ManifestJson> {
        let mut bytes = Vec::new();
        let key = format!("{prefix}{name}.{MANIFEST}");
        self.store
            .get(&key, Some(0..MANIFEST_BYTES_MAX), &mut bytes)?;
        ManifestJson::parse(name, &bytes)
    }

    fn fetch_exactly(
        &self,
        segment: &SegmentMetadata,
        suffix: &str,
        range: Range<u64>,
        sink: &mut dyn Write,
    ) -> Result<()> {
        if range.is_empty() {
            return Ok(());
        }
        let (prefix, name) = self.locate(segment)?;
        let count = self.store.get(
            &format!("{prefix}{name}.{suffix}"),
            Some(range.clone()),
            sink,
        )?;
        if count != range.end - range.start {
            let message = format!(
                "{name}.{suffix} is truncated: it has {count} of the bytes from {} to {}",
                range.start, range.end
            );
            return Err(Error::new(ErrorKind::Damaged, message));
        }
        Ok(())
    }

    fn delete_objects(&self, prefix: &str, name: &str) -> Result<()> {
        [MANIFEST, INDEXES, LOG]
            .into_iter()
            .try_for_each(|suffix| self.store.delete(&format!("{prefix}{name}.{suffix}")))
    }

    /// Adds the next object of a listing, unless it belongs to no segment. A segment's objects are adjacent.
    fn add_object(&self, segments: &mut Vec<StoredSegment>, object: &ObjectInfo) -> Option<()> {
        let (name, suffix) = object.key.strip_prefix(&*self.prefix)?.rsplit_once('.')?;
        let (topic, partition, start_offset, id) = keys::parse_segment_name(name)?;
        if ![LOG, INDEXES, MANIFEST].contains(&suffix) {
            return None;
        }
        let last = segments.last().filter(|last| *last.topic == *topic);
        if last.is_none_or(|last| {
            (last.partition, last.start_offset, last.id) != (partition, start_offset, id)
        }) {
            let topic = last.map_or_else(|| topic.into(), |last| last.topic.clone());
            segments.push(StoredSegment {
                topic,
                partition,
                id,
                start_offset,
                log_size: None,
                indexes_size: None,
                manifest_size: None,
                modified_ms: object.modified_ms,
            });
        }
        let segment = segments.last_mut()?;
        segment.modified_ms = segment.modified_ms.max(object.modified_ms);
        match suffix {
            LOG => segment.log_size = Some(object.size),
            INDEXES => segment.indexes_size = Some(object.size),
            _ => segment.manifest_size = Some(object.size),
        }
        Some(())
    }
}
