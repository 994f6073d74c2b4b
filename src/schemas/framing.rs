//! Confluent's two ways to name the schema of a key or value.
//!
//! ```text
//! prefix   payload: 0, id as int32, [path], datum
//! header   __key_schema_id or __value_schema_id: 0, id as int32, [path]  or  1, 16-byte GUID, [path]
//! path     only for Protobuf: a count, then the indexes that lead to the message, as zigzag varints; 0 means [0]
//! ```

use crate::json::{Mismatch, Result};
use crate::limits::DEPTH_MAX;
use std::fmt;
use uuid::Uuid;

/// Which part of a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs)]
pub enum Side {
    Key,
    Value,
}

impl Side {
    /// `key` or `value`.
    pub fn name(self) -> &'static str {
        match self {
            Side::Key => "key",
            Side::Value => "value",
        }
    }

    /// The header that may name its schema.
    pub fn header(self) -> &'static [u8] {
        match self {
            Side::Key => b"__key_schema_id",
            Side::Value => b"__value_schema_id",
        }
    }

    /// The value of the last such header.
    pub fn find_header<'a>(
        self,
        headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> Option<&'a [u8]> {
        headers.filter(|(name, _)| *name == self.header()).last()?.1
    }

    /// Its subject in a registry, by the default naming strategy.
    pub fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", self.name())
    }
}

/// What a registry calls a schema.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[allow(missing_docs)]
pub enum SchemaId {
    Number(i32),
    Guid([u8; 16]),
}

impl SchemaId {
    /// A positive number, or a GUID.
    pub fn parse(text: &str) -> Option<SchemaId> {
        match text.parse() {
            Ok(number) => (number > 0).then_some(SchemaId::Number(number)),
            Err(_) => Some(SchemaId::Guid(Uuid::try_parse(text).ok()?.into_bytes())),
        }
    }

    /// The id at the start of a payload, and the rest. Registries count from 1, so small numbers have no prefix.
    pub(crate) fn of_prefix(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
        let (id, rest) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
        let id = i32::from_be_bytes(*id);
        (id > 0).then_some((SchemaId::Number(id), rest))
    }

    /// The id in a header, and the rest.
    pub(crate) fn of_header(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
        let Some(bytes) = bytes.strip_prefix(&[1]) else {
            return SchemaId::of_prefix(bytes);
        };
        let (guid, rest) = bytes.split_first_chunk()?;
        Some((SchemaId::Guid(*guid), rest))
    }

    pub(crate) fn to_bytes(self) -> Vec<u8> {
        match self {
            SchemaId::Number(id) => [&[0][..], &id.to_be_bytes()].concat(),
            SchemaId::Guid(guid) => [&[1][..], &guid].concat(),
        }
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SchemaId::Number(id) => write!(f, "{id}"),
            SchemaId::Guid(guid) => write!(f, "{}", Uuid::from_bytes(*guid)),
        }
    }
}

pub(crate) fn read_path(bytes: &mut &[u8]) -> Result<Vec<usize>> {
    let mut next = || {
        let number = read_zigzag(bytes).ok();
        let index = number.and_then(|number| usize::try_from(number).ok());
        index.ok_or_else(|| Mismatch::new("the message indexes are malformed"))
    };
    match next()? {
        0 => Ok(vec![0]),
        count @ 1..=DEPTH_MAX => (0..count).map(|_| next()).collect(),
        _ => Err(Mismatch::new("there are too many message indexes")),
    }
}

pub(crate) fn write_path(path: &[usize], out: &mut Vec<u8>) {
    let path = if path == [0] { &[][..] } else { path };
    for number in [path.len()].iter().chain(path) {
        write_zigzag(*number as i64, out);
    }
}

pub(crate) fn read_zigzag(bytes: &mut &[u8]) -> Result<i64> {
    let number = prost_reflect::prost::encoding::decode_varint(bytes)
        .map_err(|_| Mismatch::new("an integer is truncated or too long"))?;
    Ok((number >> 1) as i64 ^ -((number & 1) as i64))
}

pub(crate) fn write_zigzag(number: i64, out: &mut Vec<u8>) {
    prost_reflect::prost::encoding::encode_varint(((number << 1) ^ (number >> 63)) as u64, out);
}

/// Splits `length` bytes off the front.
pub(crate) fn take<'a>(bytes: &mut &'a [u8], length: u64) -> Result<&'a [u8]> {
    let left = bytes.len();
    let taken = usize::try_from(length)
        .ok()
        .and_then(|length| bytes.split_off(..length));
    taken.ok_or_else(|| Mismatch::new(format!("{length} bytes are needed, but {left} are left")))
}
