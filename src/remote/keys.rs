//! The keys of a segment's three objects, and the custom metadata that can override them.
//!
//! A key is `PREFIX` `topic-TOPIC_ID/partition/START-SEGMENT_ID` `.suffix`. START has 20 digits, so a listing is in
//! offset order.

use crate::SegmentMetadata;
use millstream_formats::types::{Offset, PartitionId, PartitionIndex, Uuid};

pub(crate) const LOG: &str = "log";
pub(crate) const INDEXES: &str = "indexes";
pub(crate) const MANIFEST: &str = "rsm-manifest";

/// The characters of a `Uuid`. They may be dashes, so names are split by position.
const ID_LENGTH: usize = 22;

pub(crate) fn partition_folder(topic: &str, partition: PartitionId) -> String {
    format!("{topic}-{}/{}/", partition.topic, partition.index)
}

pub(crate) fn segment_name(topic: &str, partition: PartitionId, start: Offset, id: Uuid) -> String {
    format!("{}{:020}-{id}", partition_folder(topic, partition), start.0)
}

fn split_id(text: &str) -> Option<(&str, Uuid)> {
    let (head, id) = text.split_at_checked(text.len().checked_sub(ID_LENGTH)?)?;
    Some((head.strip_suffix('-')?, Uuid::parse(id)?))
}

pub(crate) fn is_topic_folder(name: &str) -> bool {
    split_id(name).is_some()
}

/// The inverse of [`segment_name`].
pub(crate) fn parse_segment_name(name: &str) -> Option<(&str, PartitionId, Offset, Uuid)> {
    let mut parts = name.split('/');
    let (topic, topic_id) = split_id(parts.next()?)?;
    let index = parts.next()?.parse().ok().filter(|&index| index >= 0)?;
    let (start, id) = split_id(parts.next()?)?;
    let start = Offset(start.parse().ok().filter(|&start| start >= 0)?);
    let partition = PartitionId {
        topic: topic_id,
        index: PartitionIndex(index),
    };
    (segment_name(topic, partition, start, id) == name).then_some((topic, partition, start, id))
}

/// Whether a key is a relative path that stays below the root, and means the same to every store.
pub(crate) fn is_valid_key(key: &str) -> bool {
    !key.contains(char::is_control) && key.split('/').all(|part| !matches!(part, "" | "." | ".."))
}

/// The plugin's custom metadata: a section of tagged fields.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct CustomMetadata<'a> {
    /// Tag 0, a varlong: the bytes of the three objects.
    pub(crate) size: Option<u64>,
    /// Tag 1, a compact string: replaces the configured prefix.
    pub(crate) prefix: Option<&'a str>,
    /// Tag 2, a compact string: replaces the segment's name.
    pub(crate) key: Option<&'a str>,
}

impl<'a> CustomMetadata<'a> {
    /// `None` if it is malformed.
    pub(crate) fn of(segment: &'a SegmentMetadata) -> Option<Self> {
        Self::decode(segment.custom_metadata.as_deref().unwrap_or_default())
    }

    fn decode(mut bytes: &'a [u8]) -> Option<Self> {
        let string = |mut field: &'a [u8]| {
            let length = take_varint(&mut field)?.checked_sub(1)?;
            str::from_utf8(field.get(..usize::try_from(length).ok()?)?).ok()
        };
        let mut custom = CustomMetadata::default();
        if bytes.is_empty() {
            return Some(custom);
        }
        for _ in 0..take_varint(&mut bytes)? {
            let tag = take_varint(&mut bytes)?;
            let length = usize::try_from(take_varint(&mut bytes)?).ok()?;
            let mut field = bytes.split_off(..length)?;
            match tag {
                0 => custom.size = Some(take_varint(&mut field)? >> 1),
                1 => custom.prefix = Some(string(field)?),
                2 => custom.key = Some(string(field)?),
                _ => {}
            }
        }
        Some(custom)
    }

    /// `None` if no field is set.
    pub(crate) fn encode(&self) -> Option<Box<[u8]>> {
        let string = |text: &str| [&varint(text.len() as u64 + 1), text.as_bytes()].concat();
        let fields = [
            self.size.map(|size| varint(size << 1)),
            self.prefix.map(string),
            self.key.map(string),
        ];
        let mut bytes = vec![0];
        for (tag, field) in (0..).zip(fields) {
            let Some(field) = field else { continue };
            bytes[0] += 1;
            bytes.push(tag);
            bytes.extend(varint(field.len() as u64));
            bytes.extend(field);
        }
        (bytes[0] > 0).then(|| bytes.into())
    }
}

fn varint(mut value: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while value >= 0x80 {
        bytes.push(value as u8 | 0x80);
        value >>= 7;
    }
    bytes.push(value as u8);
    bytes
}

fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = *bytes.split_off_first()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_with_dashes_in_the_topic_and_the_ids_are_parsed() {
        let name = "web-logs-AAAA-AAAAAAAAAAAAAAA-A/7/00000000000000001234-BB-BBBBBBBBBBBBBBBBB-Q";
        let (topic, partition, start, id) = parse_segment_name(name).unwrap();
        assert_eq!((topic, partition.index.0, start.0), ("web-logs", 7, 1234));
        assert_eq!(id.to_string(), "BB-BBBBBBBBBBBBBBBBB-Q");
        for other in [
            "",
            "é/é/é",
            &name[1..name.len() - 1],
            &name.replace("/7/", "/07/"),
            &format!("{name}/x"),
        ] {
            assert_eq!(parse_segment_name(other), None, "{other}");
        }
    }

    #[test]
    fn custom_metadata_is_a_section_of_tagged_fields() {
        let custom = CustomMetadata {
            size: Some(64),
            prefix: Some("p/"),
            key: Some("k"),
        };
        let bytes = [3, 0, 2, 0x80, 1, 1, 3, 3, b'p', b'/', 2, 2, 2, b'k'];
        assert_eq!(custom.encode().as_deref(), Some(&bytes[..]));
        assert_eq!(CustomMetadata::decode(&bytes), Some(custom));
        for length in 1..bytes.len() {
            assert_eq!(CustomMetadata::decode(&bytes[..length]), None);
        }
        assert_eq!(CustomMetadata::default().encode(), None);
    }
}
