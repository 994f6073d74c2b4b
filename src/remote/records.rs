//! The records of `__remote_log_metadata`, and the partition that each belongs in.
//!
//! A record has no key. Its value is three unsigned varints (frame version, type, version) and a flexible struct.

use crate::{Error, ErrorKind, Result, SegmentMetadata, SegmentState};
use millstream_client::partitioner::murmur2;
use millstream_formats::internal::ColdSort;
use millstream_formats::types::{
    LeaderEpoch, NodeId, Offset, PartitionId, PartitionIndex, Timestamp, Uuid,
};
use millstream_formats::wire::{DecodeError, Reader, Str, Writer};

/// The topic in which brokers record the state of remote segments.
pub const METADATA_TOPIC: &str = "__remote_log_metadata";

const FRAME_VERSION: u32 = 1;
const SEGMENT: u32 = 0;
const UPDATE: u32 = 1;
const PARTITION_DELETION: u32 = 2;
const TXN_INDEX_EMPTY_TAG: u32 = 0;

/// A record of [`METADATA_TOPIC`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MetadataRecord {
    /// Introduces a segment.
    Segment(SegmentMetadata),
    /// Changes a segment's state.
    Update(SegmentUpdate),
    /// Kafka defines this record, but no broker writes it or deletes anything because of it.
    PartitionDeletion(PartitionId),
}

/// The fields of a segment that change with its state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SegmentUpdate {
    /// The segment's partition.
    pub partition: PartitionId,
    /// The segment's id.
    pub id: Uuid,
    /// The broker that wrote the record.
    pub broker: NodeId,
    /// When it did.
    pub event_timestamp: Timestamp,
    /// Replaces the segment's custom metadata.
    pub custom_metadata: Option<Box<[u8]>>,
    /// The new state.
    pub state: SegmentState,
}

impl MetadataRecord {
    /// The tiered partition that the record is about.
    pub fn partition(&self) -> PartitionId {
        match self {
            MetadataRecord::Segment(segment) => segment.partition,
            MetadataRecord::Update(update) => update.partition,
            MetadataRecord::PartitionDeletion(partition) => *partition,
        }
    }
}

/// Which of the `count` partitions of [`METADATA_TOPIC`] has the records of a tiered partition.
pub fn metadata_partition(partition: PartitionId, count: i32) -> PartitionIndex {
    let id = u128::from_be_bytes(partition.topic.0);
    // Java's `Objects.hash` of two longs and an int.
    let fold = |half: u64| (half ^ half >> 32) as u32;
    let parts = [
        fold(id as u64),
        fold((id >> 64) as u64),
        partition.index.0 as u32,
    ];
    let hash = parts
        .into_iter()
        .fold(1_u32, |hash, part| hash.wrapping_mul(31).wrapping_add(part));
    PartitionIndex((murmur2(&hash.to_be_bytes()) & 0x7fff_ffff) as i32 % count.max(1))
}

/// The record that puts a segment into its state: the whole segment when its copy starts, and an update afterwards.
pub fn encode_record(segment: &SegmentMetadata) -> Vec<u8> {
    let is_new = segment.state == SegmentState::CopyStarted;
    let mut writer = Writer::new();
    for number in [FRAME_VERSION, if is_new { SEGMENT } else { UPDATE }, 0] {
        writer.uvarint(number);
    }
    put_bytes(&mut writer, Some(segment.topic.as_bytes()));
    writer.uuid(segment.partition.topic);
    writer.int32(segment.partition.index.0);
    writer.uvarint(0);
    writer.uuid(segment.id);
    writer.uvarint(0);
    if is_new {
        writer.int64(segment.start_offset.0);
        writer.int64(segment.end_offset.0);
        writer.int32(segment.broker.0);
        writer.int64(segment.max_timestamp.0);
        writer.int64(segment.event_timestamp.0);
        writer.uvarint(segment.leader_epochs.len() as u32 + 1);
        for (epoch, start) in &segment.leader_epochs {
            writer.int32(epoch.0);
            writer.int64(start.0);
            writer.uvarint(0);
        }
        writer.int32(segment.size as i32);
    } else {
        writer.int32(segment.broker.0);
        writer.int64(segment.event_timestamp.0);
    }
    put_bytes(&mut writer, segment.custom_metadata.as_deref());
    writer.int8(segment.state as i8);
    if is_new && segment.txn_index_empty {
        // One tagged field of one byte.
        for number in [1, TXN_INDEX_EMPTY_TAG, 1] {
            writer.uvarint(number);
        }
        writer.boolean(true);
    } else {
        writer.uvarint(0);
    }
    writer.finish().0.into()
}

fn put_bytes(writer: &mut Writer, bytes: Option<&[u8]>) {
    writer.uvarint(bytes.map_or(0, |bytes| bytes.len() as u32 + 1));
    writer.octets(bytes.unwrap_or_default());
}

/// Reads a record's value. A segment's offsets are valid, and its leader epochs ascend.
///
/// # Errors
/// [`ErrorKind::Unsupported`] for an unknown type or version, else [`ErrorKind::Damaged`].
pub fn decode_record(value: &[u8]) -> Result<MetadataRecord> {
    let reader = &mut Reader::new([value]);
    let record = read_record(reader).map_err(|Undecodable(error)| error)?;
    match reader.remaining() {
        0 => Ok(record),
        count => Err(damaged(format!("{count} bytes follow the record")).0),
    }
}

struct Undecodable(Error);

impl From<DecodeError> for Undecodable {
    fn from(error: DecodeError) -> Undecodable {
        damaged(error.to_string())
    }
}

type Decoded<T> = std::result::Result<T, Undecodable>;

fn damaged(why: String) -> Undecodable {
    Undecodable(Error::new(ErrorKind::Damaged, why))
}

fn read_record(reader: &mut Reader<'_>) -> Decoded<MetadataRecord> {
    match (reader.uvarint()?, reader.uvarint()?, reader.uvarint()?) {
        (FRAME_VERSION, SEGMENT, 0) => read_segment(reader).map(MetadataRecord::Segment),
        (FRAME_VERSION, UPDATE, 0) => {
            let (_, partition, id) = read_segment_id(reader)?;
            let update = SegmentUpdate {
                partition,
                id,
                broker: NodeId(reader.int32()?),
                event_timestamp: Timestamp(reader.int64()?),
                custom_metadata: read_custom_metadata(reader)?,
                state: read_state(reader)?,
            };
            read_tags(reader)?;
            Ok(MetadataRecord::Update(update))
        }
        (FRAME_VERSION, PARTITION_DELETION, 0) => {
            let (_, partition) = read_partition(reader)?;
            // The broker, the time and the state.
            reader.skip(4 + 8 + 1)?;
            read_tags(reader)?;
            Ok(MetadataRecord::PartitionDeletion(partition))
        }
        (frame, kind, version) => Err(Undecodable(Error::new(
            ErrorKind::Unsupported,
            format!("unknown record: frame version {frame}, type {kind}, version {version}"),
        ))),
    }
}

fn read_segment(reader: &mut Reader<'_>) -> Decoded<SegmentMetadata> {
    let (topic, partition, id) = read_segment_id(reader)?;
    let (start_offset, end_offset) = (Offset(reader.int64()?), Offset(reader.int64()?));
    if start_offset.0 < 0 || end_offset < start_offset || end_offset > Offset::MAX {
        return Err(damaged(format!(
            "invalid offsets {start_offset} to {end_offset}"
        )));
    }
    Ok(SegmentMetadata {
        topic: topic.into(),
        partition,
        id,
        start_offset,
        end_offset,
        broker: NodeId(reader.int32()?),
        max_timestamp: Timestamp(reader.int64()?),
        event_timestamp: Timestamp(reader.int64()?),
        leader_epochs: read_epochs(reader)?,
        size: u32::try_from(reader.int32()?).map_err(|_| damaged("negative size".into()))?,
        custom_metadata: read_custom_metadata(reader)?,
        state: read_state(reader)?,
        txn_index_empty: read_tags(reader)?,
    })
}

fn read_epochs(reader: &mut Reader<'_>) -> Decoded<Vec<(LeaderEpoch, Offset)>> {
    const ENTRY_BYTES_MIN: usize = 4 + 8 + 1;
    let count = reader.long_length(true)?.unwrap_or(0);
    reader.need(count.saturating_mul(ENTRY_BYTES_MIN))?;
    let mut epochs = Vec::with_capacity(count);
    for _ in 0..count {
        epochs.push((LeaderEpoch(reader.int32()?), Offset(reader.int64()?)));
        read_tags(reader)?;
    }
    epochs.cold_sort();
    let ascends = epochs.is_sorted_by(|a, b| a.0 < b.0 && a.1 <= b.1);
    match epochs.first() {
        Some((epoch, start)) if ascends && epoch.0 >= 0 && start.0 >= 0 => Ok(epochs),
        _ => Err(damaged("invalid leader epochs".into())),
    }
}

fn read_segment_id<'a>(reader: &mut Reader<'a>) -> Decoded<(Str<'a>, PartitionId, Uuid)> {
    let (topic, partition) = read_partition(reader)?;
    let id = reader.uuid()?;
    read_tags(reader)?;
    Ok((topic, partition, id))
}

fn read_partition<'a>(reader: &mut Reader<'a>) -> Decoded<(Str<'a>, PartitionId)> {
    let name = reader
        .string(true)?
        .ok_or_else(|| damaged("no topic name".into()))?;
    let partition = PartitionId {
        topic: reader.uuid()?,
        index: PartitionIndex(reader.int32()?),
    };
    read_tags(reader)?;
    Ok((name, partition))
}

fn read_custom_metadata(reader: &mut Reader<'_>) -> Decoded<Option<Box<[u8]>>> {
    match reader.long_length(true)? {
        Some(length) => Ok(Some(reader.octets(length)?.into())),
        None => Ok(None),
    }
}

fn read_state(reader: &mut Reader<'_>) -> Decoded<SegmentState> {
    let id = reader.int8()?;
    SegmentState::from_id(id).ok_or_else(|| damaged(format!("unknown state {id}")))
}

/// Skips a struct's tagged fields. Returns whether they have a segment's `TxnIndexEmpty` set.
fn read_tags(reader: &mut Reader<'_>) -> Decoded<bool> {
    let mut is_set = false;
    for _ in 0..reader.uvarint()? {
        match (reader.uvarint()?, reader.uvarint()?) {
            (TXN_INDEX_EMPTY_TAG, 1) => is_set = reader.boolean()?,
            (_, size) => reader.skip(size as usize)?,
        }
    }
    Ok(is_set)
}

#[cfg(test)]
mod tests;
