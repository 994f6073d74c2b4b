//! Converts between share partitions and their records in `__share_group_state`.

use super::batches::normalize;
use super::{ShareKey, StateBatch};
use crate::log::EpochStart;
use crate::types::{LeaderEpoch, Offset, PartitionId};
use crate::wire::{DecodeError, Message, Reader, Writer};
use millstream_formats::internal::{
    ShareSnapshotValue, ShareStateBatch, ShareStateKey, ShareUpdateValue,
};

const SNAPSHOT: i16 = 0;
const UPDATE: i16 = 1;

/// A key has an int16 for its length.
pub(super) const GROUP_BYTES_MAX: usize = i16::MAX as usize;

/// A key and its value.
pub(super) type Record = (Vec<u8>, Option<Vec<u8>>);

pub(super) enum Entry {
    Snapshot(ShareSnapshotValue),
    Update(ShareUpdateValue),
    Tombstone,
}

pub(super) fn encode(key: &ShareKey, entry: &Entry) -> Record {
    let (key_type, value) = match entry {
        Entry::Snapshot(snapshot) => (SNAPSHOT, Some(prefixed(0, snapshot))),
        Entry::Update(update) => (UPDATE, Some(prefixed(0, update))),
        Entry::Tombstone => (SNAPSHOT, None),
    };
    let key = ShareStateKey {
        group_id: (&*key.group).into(),
        topic_id: key.partition.topic,
        partition: key.partition.index.0,
    };
    (prefixed(key_type, &key), value)
}

pub(super) fn decode(key: &[u8], value: Option<&[u8]>) -> Result<(ShareKey, Entry), String> {
    let text = |error: DecodeError| error.to_string();
    let mut reader = Reader::new([key]);
    let entry = match (reader.int16().map_err(text)?, value) {
        (SNAPSHOT, None) => Entry::Tombstone,
        (SNAPSHOT, Some(value)) => Entry::Snapshot(read_value(value).map_err(text)?),
        (UPDATE, Some(value)) => Entry::Update(read_value(value).map_err(text)?),
        (key_type, _) => return Err(format!("unexpected record of type {key_type}")),
    };
    let key = ShareStateKey::decode(&mut reader, 0).map_err(text)?;
    let key = ShareKey {
        group: (*key.group_id).into(),
        partition: PartitionId::new(key.topic_id, key.partition),
    };
    Ok((key, entry))
}

pub(super) fn to_wire(batches: &[StateBatch]) -> Vec<ShareStateBatch> {
    let batches = batches.iter().map(|batch| ShareStateBatch {
        first_offset: batch.first.0,
        last_offset: batch.last.0,
        delivery_state: batch.state,
        delivery_count: batch.delivery_count,
    });
    batches.collect()
}

pub(super) fn from_wire(batches: &[ShareStateBatch]) -> Vec<StateBatch> {
    let batches = batches.iter().map(|batch| StateBatch {
        first: Offset(batch.first_offset),
        last: Offset(batch.last_offset),
        state: batch.delivery_state,
        delivery_count: batch.delivery_count,
    });
    batches.collect()
}

/// The value of a `log_epoch` field.
pub(super) fn epoch_to_wire(log_epoch: Option<EpochStart>) -> i32 {
    log_epoch.map_or(-1, |it| it.epoch.0)
}

/// The value of a `log_epoch_start` field.
pub(super) fn epoch_start_to_wire(log_epoch: Option<EpochStart>) -> i64 {
    log_epoch.map_or(0, |it| it.start.0)
}

pub(super) fn epoch_from_wire(epoch: i32, start: i64) -> Option<EpochStart> {
    (epoch >= 0 && start >= 0).then_some(EpochStart {
        epoch: LeaderEpoch(epoch),
        start: Offset(start),
    })
}

/// The valid ones among batches that another broker has written, normalized.
pub(super) fn sanitized(batches: &[ShareStateBatch], start: Offset) -> Vec<StateBatch> {
    let mut batches = from_wire(batches);
    batches.retain(StateBatch::is_valid);
    normalize(&batches, start)
}

fn prefixed<'a>(prefix: i16, message: &impl Message<'a>) -> Vec<u8> {
    let mut writer = Writer::new();
    writer.int16(prefix);
    let encoded = message.encode(&mut writer, 0);
    encoded.expect("the group's length was checked");
    writer.finish().0.into()
}

fn read_value<'a, M: Message<'a>>(bytes: &'a [u8]) -> Result<M, DecodeError> {
    let mut reader = Reader::new([bytes]);
    let version = reader.int16()?;
    M::decode(&mut reader, version)
}
