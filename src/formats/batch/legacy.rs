//! Message formats 0 and 1, which Kafka wrote before 0.11. Producers may not send them any more, but they
//! lie in topics of that age, alone or before batches of format 2 in the same file.
//!
//! ```text
//!  0  i64  offset; of a compressed message that of the last one in it
//!  8  i32  length of what follows
//! 12  u32  CRC-32 of what follows
//! 16  i8   format: 0 or 1
//! 17  i8   attributes: bits 0-2 the codec; bit 3, in format 1, the time is the broker's
//! 18  i64  timestamp, in format 1 only
//!          i32 length and key, i32 length and value; -1 for null
//! ```
//!
//! A message stands for a batch of one record. A compressed one has other messages as its value: their
//! offsets are absolute in format 0, and in format 1 count up to the last one's, which the outer message
//! has. [`header`] shows a message as the header of a batch whose first offset is its last;
//! [`upgrade`] makes a batch of format 2 of it, as Kafka's cleaner does, so that whatever reads records
//! reads these too.

use super::builder::put_record;
use super::compression::{decompress, mend_lz4_checksum};
use super::crc::Crc;
use super::fault::Fault;
use super::header::{CODEC_MASK, Codec, Header, LENGTH, LENGTH_END, LOG_APPEND_TIME, MAGIC_V2};
use crate::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use std::borrow::Cow;

/// Where the CRC lies.
const CRC: usize = LENGTH_END;
/// Where the format lies, as in format 2: the first byte that the CRC covers.
pub(super) const CRC_START: usize = CRC + 4;
const ATTRIBUTES: usize = CRC_START + 1;
const BODY: usize = ATTRIBUTES + 1;
/// Bytes of a message of format 0 without key and value: there is none smaller.
pub const LEGACY_BYTES_MIN: usize = BODY + 8;
const TIMESTAMP_BYTES: usize = 8;

/// The message that `bytes` begin with, shown as a batch's header; none if no message of an old format can
/// begin there. Its end may lie behind theirs.
#[cold]
pub(super) fn header(bytes: &[u8]) -> Option<Header> {
    let start: &[u8; LEGACY_BYTES_MIN] = bytes.first_chunk()?;
    let magic = start[CRC_START] as i8;
    let (bytes_min, attributes_mask, timestamp) = match magic {
        0 => (LEGACY_BYTES_MIN, CODEC_MASK, Timestamp::NONE),
        1 => (
            LEGACY_BYTES_MIN + TIMESTAMP_BYTES,
            CODEC_MASK | LOG_APPEND_TIME,
            Timestamp(i64::from_be_bytes(*start[BODY..].first_chunk()?)),
        ),
        _ => return None,
    };
    let header = Header {
        base_offset: Offset(i64::from_be_bytes(*start.first_chunk()?)),
        length: i32::from_be_bytes(*start[LENGTH..].first_chunk()?),
        leader_epoch: LeaderEpoch::UNKNOWN,
        magic,
        crc: u32::from_be_bytes(*start[CRC..].first_chunk()?),
        attributes: i16::from(start[ATTRIBUTES]) & attributes_mask,
        last_offset_delta: 0,
        base_timestamp: timestamp,
        max_timestamp: timestamp,
        producer_id: ProducerId::NONE,
        producer_epoch: ProducerEpoch(-1),
        base_sequence: -1,
        record_count: 1,
    };
    (header.size() >= bytes_min && header.base_offset.0 >= 0).then_some(header)
}

/// An empty CRC of the old formats' kind.
pub(super) fn crc() -> Crc {
    Crc::ieee()
}

/// The records of a message, or of those in it, as format 2 has them, and the header of their batch: from
/// the first one's offset to the message's. Length and CRC in it mean nothing.
///
/// # Errors
/// The message, or one in it, makes no sense, or it decompresses to more than `limit`.
pub(super) fn upgrade(
    header: &Header,
    message: &[u8],
    limit: usize,
) -> Result<(Header, Vec<u8>), Fault> {
    let outer = Message::read(message)?;
    let codec = header
        .codec()
        .filter(|codec| *codec != Codec::Zstd)
        .ok_or(Fault::UnknownCodec(header.codec_id()))?;
    let inflated;
    let (messages, shift) = match codec {
        Codec::None => (Messages(message), 0),
        codec => {
            let packed = outer.value.ok_or(Fault::RecordsMissing)?;
            let packed = match (codec, header.magic) {
                (Codec::Lz4, 0) => mend_lz4_checksum(packed),
                _ => Cow::Borrowed(packed),
            };
            inflated = decompress(codec, &packed, limit)?;
            let last = Messages(&inflated).last().ok_or(Fault::RecordsMissing)??;
            let shift = match header.magic {
                0 => 0,
                _ if header.base_offset.0 == 0 => 0,
                _ => header.base_offset.0.wrapping_sub(last.offset),
            };
            if shift < 0 {
                return Err(disorder(0, shift));
            }
            (Messages(&inflated), shift)
        }
    };
    let mut upgraded = Header {
        magic: MAGIC_V2,
        record_count: 0,
        ..*header
    };
    let mut records = Vec::new();
    let mut scratch = Vec::new();
    for message in messages {
        let message = message?;
        if codec != Codec::None && message.is_compressed {
            return Err(Fault::Undecodable(codec));
        }
        let offset = Offset(message.offset.saturating_add(shift));
        let timestamp = match header.is_log_append_time() {
            true => header.max_timestamp,
            false => message.timestamp,
        };
        if upgraded.record_count == 0 {
            upgraded.base_offset = offset;
            upgraded.base_timestamp = timestamp;
            upgraded.max_timestamp = timestamp;
            upgraded.last_offset_delta = -1;
        }
        let delta = offset.0.wrapping_sub(upgraded.base_offset.0);
        let offset_delta = i32::try_from(delta).unwrap_or(-1);
        if offset_delta <= upgraded.last_offset_delta {
            return Err(disorder(
                upgraded.last_offset_delta.saturating_add(1),
                delta,
            ));
        }
        upgraded.last_offset_delta = offset_delta;
        upgraded.max_timestamp = upgraded.max_timestamp.max(timestamp);
        upgraded.record_count += 1;
        put_record(
            &mut records,
            &mut scratch,
            timestamp.0.wrapping_sub(upgraded.base_timestamp.0),
            offset_delta,
            (message.key, message.value),
            std::iter::empty(),
        );
    }
    // An old compaction may have taken the last one out.
    let reach = header.base_offset.0.wrapping_sub(upgraded.base_offset.0);
    let reach = i32::try_from(reach).unwrap_or(0);
    upgraded.last_offset_delta = upgraded.last_offset_delta.max(reach);
    Ok((upgraded, records))
}

fn disorder(expected: i32, found: i64) -> Fault {
    let found = found.clamp(i32::MIN.into(), i32::MAX.into()) as i32;
    Fault::OffsetDelta { expected, found }
}

/// A message, taken apart.
struct Message<'a> {
    offset: i64,
    is_compressed: bool,
    timestamp: Timestamp,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
}

impl<'a> Message<'a> {
    /// The message that `bytes` are; all of it must be there.
    fn read(bytes: &'a [u8]) -> Result<Message<'a>, Fault> {
        let header = header(bytes).ok_or(Fault::RecordLength)?;
        let bytes = bytes.get(..header.size()).ok_or(Fault::RecordLength)?;
        let mut rest = match header.magic {
            0 => &bytes[BODY..],
            _ => &bytes[BODY + TIMESTAMP_BYTES..],
        };
        Ok(Message {
            offset: header.base_offset.0,
            is_compressed: header.codec_id() != 0,
            timestamp: header.max_timestamp,
            key: field(&mut rest)?,
            value: field(&mut rest)?,
        })
    }
}

/// The messages in these bytes, one behind the other. One that is cut off ends them, as for Kafka.
struct Messages<'a>(&'a [u8]);

impl<'a> Iterator for Messages<'a> {
    type Item = Result<Message<'a>, Fault>;

    fn next(&mut self) -> Option<Self::Item> {
        let length = self.0.get(LENGTH..LENGTH_END)?.first_chunk()?;
        let Ok(length) = usize::try_from(i32::from_be_bytes(*length)) else {
            self.0 = &[];
            return Some(Err(Fault::RecordLength));
        };
        let (message, rest) = self.0.split_at_checked(LENGTH_END + length)?;
        self.0 = rest;
        let message = Message::read(message);
        if message.is_err() {
            self.0 = &[];
        }
        Some(message)
    }
}

/// A length and that many bytes; null if the length is negative.
fn field<'a>(bytes: &mut &'a [u8]) -> Result<Option<&'a [u8]>, Fault> {
    let (length, rest) = bytes.split_first_chunk().ok_or(Fault::RecordLength)?;
    *bytes = rest;
    let Ok(length) = usize::try_from(i32::from_be_bytes(*length)) else {
        return Ok(None);
    };
    let (field, rest) = bytes.split_at_checked(length).ok_or(Fault::RecordLength)?;
    *bytes = rest;
    Ok(Some(field))
}

#[cfg(test)]
mod tests {
    use super::super::legacy_samples::{TIME, by_kafka, message};
    use super::super::{compress, contents, records, scan, verify};
    use super::*;

    /// Offset, time, key and value of each record.
    type Shown = (i64, i64, Option<Vec<u8>>, Option<Vec<u8>>);

    fn read(file: &[u8]) -> Result<Vec<Shown>, Fault> {
        let mut all = Vec::new();
        let mut walk = scan(file);
        while let Some((position, header)) = walk.next() {
            let whole = &file[position..walk.position()];
            assert_eq!(verify(whole), Ok(header));
            let contents = contents(&header, whole)?;
            assert_eq!(contents.header.last_offset(), header.last_offset());
            for record in records(&contents.records) {
                let record = record?;
                let owned = |field: Option<&[u8]>| field.map(<[u8]>::to_vec);
                let offset = contents.header.offset_of(&record).0;
                let time = contents.header.time_of(&record).0;
                all.push((offset, time, owned(record.key), owned(record.value)));
            }
        }
        assert_eq!(walk.position(), file.len());
        Ok(all)
    }

    #[test]
    fn what_kafka_has_written_in_old_formats_is_read_as_kafka_reads_it() {
        for (magic, codec, bytes) in by_kafka() {
            let time = |ms: i64| if magic == 0 { -1 } else { TIME.0 + ms };
            let text = |text: &str| Some(text.as_bytes().to_vec());
            let expected = vec![
                (40, time(0), text("a"), text("1")),
                (41, time(7), None, text("2")),
                (42, time(3), text("c"), None),
            ];
            assert_eq!(read(&bytes), Ok(expected), "{magic} {codec:?}");
        }
    }

    /// Messages at these offsets, within one that has `outer`.
    fn wrapped(magic: i8, attributes: u8, outer: i64, inner: &[i64]) -> Vec<u8> {
        let inner = inner.iter().map(|offset| {
            let value = offset.to_string();
            message(
                magic,
                0,
                Offset(*offset),
                TIME,
                None,
                Some(value.as_bytes()),
            )
        });
        let packed = compress(Codec::Gzip, &inner.collect::<Vec<_>>().concat());
        let time = Timestamp(TIME.0 + 9);
        message(
            magic,
            attributes | 1,
            Offset(outer),
            time,
            None,
            Some(&packed),
        )
    }

    #[test]
    fn offsets_within_a_compressed_message_are_relative_or_absolute() {
        let offsets = |bytes: &[u8]| -> Result<Vec<i64>, Fault> {
            Ok(read(bytes)?.into_iter().map(|it| it.0).collect())
        };
        assert_eq!(offsets(&wrapped(0, 0, 42, &[40, 42])), Ok(vec![40, 42]));
        assert_eq!(offsets(&wrapped(1, 0, 42, &[0, 2])), Ok(vec![40, 42]));
        assert_eq!(offsets(&wrapped(1, 0, 42, &[40, 42])), Ok(vec![40, 42]));
        assert!(offsets(&wrapped(1, 0, 1, &[0, 2])).is_err());
        assert!(offsets(&wrapped(0, 0, 42, &[41, 40])).is_err());
        assert!(offsets(&wrapped(0, 0, 42, &[])).is_err());
    }

    #[test]
    fn the_brokers_time_counts_for_all_messages_in_a_compressed_one() {
        let times = |attributes| -> Vec<i64> {
            let records = read(&wrapped(1, attributes, 42, &[0, 1])).unwrap();
            records.into_iter().map(|it| it.1 - TIME.0).collect()
        };
        assert_eq!(times(0), [0, 0]);
        assert_eq!(times(LOG_APPEND_TIME as u8), [9, 9]);
    }

    #[test]
    fn no_bytes_of_an_old_message_make_it_panic() {
        let mut state = 7_u64;
        let mut random = |below: usize| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (state >> 33) as usize % below
        };
        let samples: Vec<_> = by_kafka().map(|(_, _, bytes)| bytes).collect();
        for round in 0..20_000 {
            let mut bytes = samples[round % samples.len()].clone();
            for _ in 0..=random(3) {
                let at = random(bytes.len());
                bytes[at] = random(256) as u8;
            }
            bytes.truncate(1 + random(bytes.len()));
            let mut walk = scan(&bytes);
            while let Some((position, header)) = walk.next() {
                let whole = &bytes[position..walk.position()];
                let _ = verify(whole);
                if let Ok(contents) = contents(&header, whole) {
                    assert!(records(&contents.records).all(|record| record.is_ok()));
                }
            }
        }
    }
}
