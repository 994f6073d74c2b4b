//! A segment's `.rsm-manifest`: JSON that says how its `.log` is chunked and where each index lies in its `.indexes`.
//!
//! It also repeats the segment's metadata. Brokers do not need that, but a restore has nothing else. Millstream adds
//! a CRC-32C of each index there, because most indexes have no checksum of their own.

pub(crate) mod chunks;

use crate::keys::CustomMetadata;
use crate::{Error, ErrorKind, IndexKind, Result, SegmentIndexes, SegmentMetadata, SegmentState};
use millstream_formats::batch::crc32c;
use millstream_formats::internal::ColdSort;
use millstream_formats::types::{
    LeaderEpoch, NodeId, Offset, PartitionId, PartitionIndex, Timestamp, Uuid,
};
use serde_json::{Map, Value, json};
use std::ops::Range;

/// The largest manifest. The sizes of a million compressed chunks fit.
pub(crate) const MANIFEST_BYTES_MAX: u64 = 8 << 20;

/// The largest `.indexes` object. With Kafka's defaults the offset and time indexes have at most 10 MiB each, and a
/// producer takes 46 bytes.
pub(crate) const INDEXES_BYTES_MAX: u64 = 256 << 20;

/// The offset, time and transaction indexes have at most one entry for each batch, which is smaller than the batch. They
/// may exceed the segment's size by this much, because Kafka preallocates index files.
const INDEX_SLACK_BYTES: u64 = 10 << 20;

/// By [`IndexKind`].
const INDEX_NAMES: [&str; 5] = [
    "offset",
    "timestamp",
    "producerSnapshot",
    "leaderEpoch",
    "transaction",
];

/// The plugin's reader skips this member, so it may hold more than the plugin writes.
const METADATA: &str = "remoteLogSegmentMetadata";

/// A member of [`METADATA`], since the plugin rejects unknown members anywhere else. An absent index counts as empty.
const CHECKSUMS: &str = "indexCrc32c";

/// The layout of a segment's objects.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Manifest {
    size: u64,
    chunk_size: u64,
    /// Where each compressed chunk ends in the `.log` object.
    pub(crate) chunk_ends: Option<Box<[u64]>>,
    /// By [`IndexKind`], ascending and disjoint.
    pub(crate) indexes: [Option<Range<u64>>; 5],
    /// By [`IndexKind`]. The plugin writes none.
    checksums: Option<[u32; 5]>,
}

impl Manifest {
    /// The bytes of the original segment file.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// The original bytes of each chunk but the last. A compressed chunk is downloaded as a whole.
    pub fn chunk_size(&self) -> u64 {
        self.chunk_size
    }

    /// The bytes of an index; 0 if there is none.
    pub fn index_size(&self, kind: IndexKind) -> u64 {
        let range = self.indexes[kind as usize].as_ref();
        range.map_or(0, |range| range.end - range.start)
    }

    /// Whether the `.log` object differs from the segment file.
    pub fn is_compressed(&self) -> bool {
        self.chunk_ends.is_some()
    }

    /// The index's name, if `bytes` fail its checksum.
    pub(crate) fn mismatch(&self, kind: IndexKind, bytes: &[u8]) -> Option<&'static str> {
        (self.checksums?[kind as usize] != crc32c(bytes)).then_some(INDEX_NAMES[kind as usize])
    }

    /// The bytes of the `.log` object.
    pub fn log_object_size(&self) -> u64 {
        let last = self.chunk_ends.as_deref().and_then(<[u64]>::last);
        last.copied().unwrap_or(self.size)
    }

    /// The bytes of the `.indexes` object.
    pub fn indexes_object_size(&self) -> u64 {
        let ends = self.indexes.iter().flatten().map(|range| range.end);
        ends.max().unwrap_or(0)
    }

    /// The bytes that this value owns on the heap.
    pub fn heap_size(&self) -> usize {
        self.chunk_ends.as_deref().map_or(0, size_of_val)
    }
}

/// A manifest as JSON, not yet validated.
pub(crate) struct ManifestJson {
    json: Value,
    /// The segment's name, for errors.
    name: String,
}

impl ManifestJson {
    /// The manifest of an uncompressed copy.
    pub(crate) fn new(
        segment: &SegmentMetadata,
        chunk_size: u32,
        indexes: &SegmentIndexes,
    ) -> Self {
        let mut position = 0;
        let mut positions = Map::new();
        let mut checksums = Map::new();
        for (name, part) in INDEX_NAMES.into_iter().zip(indexes.parts()) {
            let entry = part.map(|part| json!({"position": position, "size": part.len()}));
            positions.insert(name.to_owned(), entry.into());
            checksums.insert(name.to_owned(), crc32c(part.unwrap_or_default()).into());
            position += part.map_or(0, <[u8]>::len);
        }
        let last_chunk = segment
            .size
            .checked_sub(1)
            .map_or(0, |last| last % chunk_size + 1);
        let json = json!({
            "version": "1",
            "chunkIndex": {
                "type": "fixed",
                "originalChunkSize": chunk_size,
                "originalFileSize": segment.size,
                "transformedChunkSize": chunk_size,
                "finalTransformedChunkSize": last_chunk,
            },
            "segmentIndexes": positions,
            "compression": false,
            METADATA: {CHECKSUMS: checksums},
        });
        let name = segment.name();
        ManifestJson { json, name }.describing(segment)
    }

    pub(crate) fn parse(name: String, bytes: &[u8]) -> Result<Self> {
        match serde_json::from_slice::<Map<String, Value>>(bytes) {
            Ok(members) => Ok(ManifestJson {
                json: members.into(),
                name,
            }),
            Err(error) => Err(damaged(
                &name,
                &format!("it is not a JSON object (at byte {})", error.column()),
            )),
        }
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        self.json.to_string().into_bytes()
    }

    /// The same layout and checksums with the metadata of `segment`.
    pub(crate) fn describing(mut self, segment: &SegmentMetadata) -> Self {
        let epochs = segment.leader_epochs.iter();
        let epochs: Map<_, _> = epochs
            .map(|(epoch, start)| (epoch.to_string(), start.0.into()))
            .collect();
        let mut metadata = json!({
            "remoteLogSegmentId": {
                "topicIdPartition": {
                    "topicId": segment.partition.topic.to_string(),
                    "topicPartition": {"topic": &*segment.topic, "partition": segment.partition.index.0},
                },
                "id": segment.id.to_string(),
            },
            "startOffset": segment.start_offset.0,
            "endOffset": segment.end_offset.0,
            "maxTimestampMs": segment.max_timestamp.0,
            "brokerId": segment.broker.0,
            "eventTimestampMs": segment.event_timestamp.0,
            "segmentLeaderEpochs": epochs,
        });
        if segment.is_borrowed() {
            metadata["objectKey"] = CustomMetadata::of(segment)
                .and_then(|custom| custom.key)
                .into();
        }
        if let Some(checksums) = self.json[METADATA].get(CHECKSUMS) {
            metadata[CHECKSUMS] = checksums.clone();
        }
        self.json[METADATA] = metadata;
        self
    }

    pub(crate) fn layout(&self) -> Result<Manifest> {
        let unsupported = |what: &str| {
            let message = format!(
                "the remote segment {} {what}, which is not supported",
                self.name
            );
            Err(Error::new(ErrorKind::Unsupported, message))
        };
        if !self.json["encryption"].is_null() {
            return unsupported("is encrypted (rsm.config.encryption.enabled)");
        }
        match self.json["version"].as_str() {
            Some("1") => {}
            Some(_) => return unsupported("has a manifest of a version other than 1"),
            None => return Err(self.invalid("version")),
        }
        let chunks = &self.json["chunkIndex"];
        let size = self.count(chunks, "originalFileSize")?;
        let chunk_size = self.count(chunks, "originalChunkSize")?;
        if chunk_size == 0 {
            return Err(self.invalid("originalChunkSize"));
        }
        let chunk_ends = match (chunks["type"].as_str(), self.json["compression"].as_bool()) {
            (Some("fixed"), Some(false)) if chunks["transformedChunkSize"] == chunk_size => None,
            (Some("variable"), Some(true)) => {
                let sizes = chunks["transformedChunks"].as_str();
                let ends =
                    sizes.and_then(|sizes| chunks::decode_ends(sizes, size.div_ceil(chunk_size)));
                Some(ends.ok_or_else(|| self.invalid("transformedChunks"))?)
            }
            _ => return Err(self.invalid("chunkIndex")),
        };
        let mut indexes = [const { None }; 5];
        let mut previous_end = 0;
        for (kind, name) in INDEX_NAMES.into_iter().enumerate() {
            let entry = self.json["segmentIndexes"]
                .get(name)
                .ok_or_else(|| self.invalid(name))?;
            if entry.is_null() && kind == IndexKind::Transaction as usize {
                continue;
            }
            let start = self.count(entry, "position")?;
            let end = start + self.count(entry, "size")?;
            // These two describe the whole log.
            let is_cumulative = kind == IndexKind::ProducerSnapshot as usize
                || kind == IndexKind::LeaderEpoch as usize;
            let fits = is_cumulative || end - start <= size + INDEX_SLACK_BYTES;
            if !fits || start < previous_end || end > INDEXES_BYTES_MAX {
                return Err(self.invalid(name));
            }
            indexes[kind] = Some(start..end);
            previous_end = end;
        }
        Ok(Manifest {
            size,
            chunk_size,
            chunk_ends,
            indexes,
            checksums: self.checksums()?,
        })
    }

    fn checksums(&self) -> Result<Option<[u32; 5]>> {
        let Some(members) = self.json[METADATA].get(CHECKSUMS) else {
            return Ok(None);
        };
        let mut checksums = [0; 5];
        for (checksum, name) in checksums.iter_mut().zip(INDEX_NAMES) {
            let value = members[name].as_u64().and_then(|it| u32::try_from(it).ok());
            *checksum = value.ok_or_else(|| self.invalid(CHECKSUMS))?;
        }
        Ok(Some(checksums))
    }

    /// The layout, if the manifest agrees with the segment's record in the metadata topic.
    pub(crate) fn layout_of(&self, segment: &SegmentMetadata) -> Result<Manifest> {
        let manifest = self.layout()?;
        for (member, found, expected) in [
            (
                "originalFileSize",
                Some(manifest.size as i64),
                i64::from(segment.size),
            ),
            (
                "startOffset",
                self.json[METADATA]["startOffset"].as_i64(),
                segment.start_offset.0,
            ),
            (
                "endOffset",
                self.json[METADATA]["endOffset"].as_i64(),
                segment.end_offset.0,
            ),
        ] {
            if let Some(found) = found.filter(|&found| found != expected) {
                return Err(damaged(
                    &self.name,
                    &format!("{member} is {found} instead of {expected}"),
                ));
            }
        }
        Ok(manifest)
    }

    /// The metadata that the manifest repeats, if it is that of the segment under whose name it is stored.
    pub(crate) fn metadata(&self, manifest: &Manifest) -> Result<SegmentMetadata> {
        let segment = parse_metadata(&self.json[METADATA], manifest);
        segment
            .filter(|segment| segment.name() == self.name)
            .ok_or_else(|| self.invalid(METADATA))
    }

    /// A member that is a non-negative Java `int`.
    fn count(&self, object: &Value, member: &str) -> Result<u64> {
        let value = object[member]
            .as_u64()
            .filter(|&value| value <= i32::MAX as u64);
        value.ok_or_else(|| self.invalid(member))
    }

    fn invalid(&self, member: &str) -> Error {
        damaged(&self.name, &format!("{member} is missing or invalid"))
    }
}

fn damaged(name: &str, why: &str) -> Error {
    Error::new(
        ErrorKind::Damaged,
        format!("the manifest of {name} is damaged: {why}"),
    )
}

fn parse_metadata(json: &Value, manifest: &Manifest) -> Option<SegmentMetadata> {
    let int = |value: &Value| i32::try_from(value.as_i64()?).ok();
    let uuid = |value: &Value| Uuid::parse(value.as_str()?);
    let id = &json["remoteLogSegmentId"];
    let partition = &id["topicIdPartition"];
    let epochs = json["segmentLeaderEpochs"].as_object()?.iter();
    let mut leader_epochs = epochs
        .map(|(epoch, start)| Some((LeaderEpoch(epoch.parse().ok()?), Offset(start.as_i64()?))))
        .collect::<Option<Vec<_>>>()?;
    leader_epochs.cold_sort();
    let custom = CustomMetadata {
        key: json["objectKey"].as_str(),
        ..CustomMetadata::default()
    };
    let segment = SegmentMetadata {
        topic: partition["topicPartition"]["topic"].as_str()?.into(),
        partition: PartitionId {
            topic: uuid(&partition["topicId"])?,
            index: PartitionIndex(int(&partition["topicPartition"]["partition"])?),
        },
        id: uuid(&id["id"])?,
        start_offset: Offset(json["startOffset"].as_i64()?),
        end_offset: Offset(json["endOffset"].as_i64()?),
        max_timestamp: Timestamp(json["maxTimestampMs"].as_i64()?),
        broker: NodeId(int(&json["brokerId"])?),
        event_timestamp: Timestamp(json["eventTimestampMs"].as_i64()?),
        leader_epochs,
        size: u32::try_from(manifest.size).ok()?,
        custom_metadata: custom.encode(),
        state: SegmentState::CopyFinished,
        txn_index_empty: manifest.index_size(IndexKind::Transaction) == 0,
    };
    let epochs = &segment.leader_epochs;
    let is_valid = (segment.start_offset..Offset::MAX).contains(&segment.end_offset)
        && epochs.first().is_some_and(|(epoch, _)| epoch.0 >= 0)
        && epochs.is_sorted_by_key(|&(_, start)| start);
    is_valid.then_some(segment)
}
