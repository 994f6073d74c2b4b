//! Finds the schema ids in a batch's records, without copying them.
//!
//! An id is byte 0 and an int32, or byte 1 and a GUID. It is in the header `__key_schema_id` or `__value_schema_id`,
//! and only without that header at the start of the key or value. A null key or value needs none.

use crate::config::RequiredIds;
use smallvec::SmallVec;
use std::fmt;

/// The different ids in one batch.
pub(super) const IDS_MAX: usize = 1000;

const KEY_HEADER: &[u8; 15] = b"__key_schema_id";
const VALUE_HEADER: &[u8; 17] = b"__value_schema_id";

/// What a registry calls a schema.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum SchemaId {
    Number(i32),
    Guid([u8; 16]),
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SchemaId::Number(number) => write!(f, "{number}"),
            SchemaId::Guid(bytes) => bytes.iter().enumerate().try_for_each(|(index, byte)| {
                let dash = if matches!(index, 4 | 6 | 8 | 10) {
                    "-"
                } else {
                    ""
                };
                write!(f, "{dash}{byte:02x}")
            }),
        }
    }
}

/// A part of a record that has a subject of its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum RecordPart {
    Key,
    Value,
}

impl RecordPart {
    pub(super) fn name(self) -> &'static str {
        match self {
            RecordPart::Key => "key",
            RecordPart::Value => "value",
        }
    }

    /// Its subject by TopicNameStrategy.
    pub(crate) fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", self.name())
    }
}

/// A batch's different ids in ascending order, each with the index of the first record that has it.
pub(super) type UsedIds = SmallVec<[((RecordPart, SchemaId), i32); 2]>;

/// Why a batch is refused, whatever is registered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ScanError {
    /// That part of the record with this index has no id.
    NoId(RecordPart, i32),
    TooManyIds,
    Malformed,
}

/// Scans `count` records, which begin after `skipped` bytes. They must have passed the checks of a produce request.
pub(super) fn used_ids<'a>(
    chunks: impl Iterator<Item = &'a [u8]>,
    skipped: usize,
    count: i32,
    required: RequiredIds,
) -> Result<UsedIds, ScanError> {
    let mut cursor = Cursor {
        chunk: &[],
        rest: chunks,
    };
    cursor.skip(skipped)?;
    let mut found = Found::default();
    for index in 0..count {
        // The length, the attributes, the timestamp and the offset.
        cursor.skip_varint()?;
        cursor.byte()?;
        cursor.skip_varint()?;
        cursor.skip_varint()?;
        let mut key = cursor.field(required.key)?;
        let mut value = cursor.field(required.value)?;
        for _ in 0..cursor.varint()? {
            let (part, field) = match cursor.header_name()? {
                Some(RecordPart::Key) if key != Field::Exempt => (RecordPart::Key, &mut key),
                Some(RecordPart::Value) if value != Field::Exempt => {
                    (RecordPart::Value, &mut value)
                }
                _ => {
                    cursor.field(false)?;
                    continue;
                }
            };
            // Clients disagree on which of several such headers counts, so each must be valid.
            match cursor.field(true)? {
                Field::Id(id) => found.add(part, id, index)?,
                _ => return Err(ScanError::NoId(part, index)),
            }
            *field = Field::InHeader;
        }
        found.add_prefix(RecordPart::Key, key, index)?;
        found.add_prefix(RecordPart::Value, value, index)?;
    }
    Ok(found.ids)
}

/// What a key or a value says about its schema.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Field {
    /// It is null, or needs no id.
    Exempt,
    NoId,
    Id(SchemaId),
    InHeader,
}

#[derive(Default)]
struct Found {
    ids: UsedIds,
    /// For each part. Most records repeat it.
    latest: [Option<SchemaId>; 2],
}

impl Found {
    #[inline(always)]
    fn add_prefix(&mut self, part: RecordPart, field: Field, index: i32) -> Result<(), ScanError> {
        match field {
            Field::Exempt | Field::InHeader => Ok(()),
            Field::NoId => Err(ScanError::NoId(part, index)),
            Field::Id(id) => self.add(part, id, index),
        }
    }

    #[inline(always)]
    fn add(&mut self, part: RecordPart, id: SchemaId, index: i32) -> Result<(), ScanError> {
        match self.latest[part as usize] == Some(id) {
            true => Ok(()),
            false => self.insert(part, id, index),
        }
    }

    #[inline(never)]
    fn insert(&mut self, part: RecordPart, id: SchemaId, index: i32) -> Result<(), ScanError> {
        self.latest[part as usize] = Some(id);
        if let Err(position) = self
            .ids
            .binary_search_by_key(&(part, id), |(used, _)| *used)
        {
            if self.ids.len() == IDS_MAX {
                return Err(ScanError::TooManyIds);
            }
            self.ids.insert(position, ((part, id), index));
        }
        Ok(())
    }
}

struct Cursor<'a, I> {
    chunk: &'a [u8],
    rest: I,
}

impl<'a, I: Iterator<Item = &'a [u8]>> Cursor<'a, I> {
    #[inline(always)]
    fn byte(&mut self) -> Result<u8, ScanError> {
        loop {
            if let Some((byte, after)) = self.chunk.split_first() {
                self.chunk = after;
                return Ok(*byte);
            }
            self.chunk = next_chunk(&mut self.rest)?;
        }
    }

    #[inline(always)]
    fn skip(&mut self, mut count: usize) -> Result<(), ScanError> {
        while count > self.chunk.len() {
            count -= self.chunk.len();
            self.chunk = next_chunk(&mut self.rest)?;
        }
        self.chunk = &self.chunk[count..];
        Ok(())
    }

    #[inline(always)]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], ScanError> {
        if let Some((bytes, after)) = self.chunk.split_first_chunk() {
            self.chunk = after;
            return Ok(*bytes);
        }
        let mut bytes = [0; N];
        for byte in &mut bytes {
            *byte = self.byte()?;
        }
        Ok(bytes)
    }

    #[inline(always)]
    fn skip_varint(&mut self) -> Result<(), ScanError> {
        while self.byte()? >= 0x80 {}
        Ok(())
    }

    /// As in Java, the bits of a fifth byte that do not fit are dropped.
    #[inline(always)]
    fn varint(&mut self) -> Result<i32, ScanError> {
        let (mut zigzag, mut shift) = (0u32, 0);
        while shift < u32::BITS {
            let byte = self.byte()?;
            zigzag |= u32::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
            }
            shift += 7;
        }
        Err(ScanError::Malformed)
    }

    /// Passes a length and that many bytes.
    #[inline(always)]
    fn field(&mut self, needs_id: bool) -> Result<Field, ScanError> {
        let Ok(length) = usize::try_from(self.varint()?) else {
            return Ok(Field::Exempt);
        };
        let (field, read) = match length {
            _ if !needs_id => (Field::Exempt, 0),
            ..5 => (Field::NoId, 0),
            _ => match self.byte()? {
                0 => (
                    Field::Id(SchemaId::Number(i32::from_be_bytes(self.array()?))),
                    5,
                ),
                1 if length >= 17 => (Field::Id(SchemaId::Guid(self.array()?)), 17),
                _ => (Field::NoId, 1),
            },
        };
        self.skip(length - read)?;
        Ok(field)
    }

    /// Passes a header's name, and returns the part whose id the header holds.
    #[inline(always)]
    fn header_name(&mut self) -> Result<Option<RecordPart>, ScanError> {
        let length = usize::try_from(self.varint()?).map_err(|_| ScanError::Malformed)?;
        if length == KEY_HEADER.len() {
            Ok((self.array()? == *KEY_HEADER).then_some(RecordPart::Key))
        } else if length == VALUE_HEADER.len() {
            Ok((self.array()? == *VALUE_HEADER).then_some(RecordPart::Value))
        } else {
            self.skip(length).map(|()| None)
        }
    }
}

#[cold]
fn next_chunk<'a>(chunks: &mut impl Iterator<Item = &'a [u8]>) -> Result<&'a [u8], ScanError> {
    chunks.next().ok_or(ScanError::Malformed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{Builder, HEADER_BYTES};
    use crate::types::{LeaderEpoch, Offset, Timestamp};

    const BOTH: RequiredIds = RequiredIds {
        key: true,
        value: true,
    };

    #[test]
    fn ids_are_found_wherever_the_chunks_end() {
        let guid = [&[1][..], &[7; 16]].concat();
        let long = [&[0, 0, 0, 1, 0][..], &[9; 200]].concat();
        let mut builder = Builder::new(Offset(0), LeaderEpoch(0));
        builder.push(Timestamp(0), Some(&[0, 0, 0, 0, 3]), Some(&long), &[]);
        builder.push(Timestamp(1 << 40), None, None, &[(&VALUE_HEADER[..], None)]);
        let headers = [
            (&b"__value_schema_ID"[..], None),
            (&VALUE_HEADER[..], Some(&guid[..])),
        ];
        builder.push(Timestamp(0), None, Some(&[0, 0, 0, 0, 5]), &headers);
        builder.push(Timestamp(0), None, Some(&long), &[(b"other", Some(b"x"))]);
        let batch = builder.finish();
        let expected = [
            ((RecordPart::Key, SchemaId::Number(3)), 0),
            ((RecordPart::Value, SchemaId::Number(256)), 0),
            ((RecordPart::Value, SchemaId::Guid([7; 16])), 2),
        ];
        for size in 1..=batch.len() {
            let found = used_ids(batch.chunks(size), HEADER_BYTES, 4, BOTH);
            assert_eq!(found.unwrap()[..], expected, "chunks of {size}");
            let truncated = used_ids([&batch[..size - 1]].into_iter(), HEADER_BYTES, 4, BOTH);
            assert_eq!(truncated, Err(ScanError::Malformed));
        }
    }
}
