//! Reads Produce requests and writes their responses without a message struct per partition.
//!
//! Only plain requests and responses without errors are handled here. All others go through the generic codec of
//! [`wire`], which alone reports malformed requests and enforces the limits of [`cost`].

#[cfg(test)]
mod tests;

use super::{Partition, Produce, attributes_of};
use crate::api::request::Head;
use crate::io::Pieces;
use crate::net::Pool;
use crate::types::{Few, Uuid};
use crate::wire::{self, ApiKey, DecodeError, ProduceRequest, Records, Str, Writer};
use crate::{batch, cost, limits};
use bytes::{Bytes, BytesMut};

/// The first version with compact lengths and tagged fields.
const FLEXIBLE_FROM: i16 = 9;
/// The first version that names topics by id.
const TOPIC_IDS_FROM: i16 = 13;

/// Bytes of a plain request's transactional id and one topic name together. Longer ones count for each partition.
const PLAIN_NAME_BYTES_MAX: usize = 256;
/// Topics of a plain request.
const PLAIN_TOPICS_MAX: usize = 10_000;

// No plain request reaches the limit on text.
const _: () = assert!((PLAIN_TOPICS_MAX + 1) * PLAIN_NAME_BYTES_MAX <= cost::REQUEST_BYTES_MAX);
const _: () = assert!(PLAIN_TOPICS_MAX <= limits::REQUEST_ELEMENTS_MAX);

/// A request without its partitions.
pub(super) struct Request<'a> {
    pub(super) transactional_id: Option<Str<'a>>,
    pub(super) acks: i16,
    pub(super) timeout_ms: i32,
    pub(super) topics: Few<RequestTopic<'a>>,
    /// The union of [`attributes_of`] all record sets, or more bits.
    pub(super) attributes: u8,
}

#[derive(PartialEq, Debug)]
pub(super) struct RequestTopic<'a> {
    pub(super) name: Str<'a>,
    pub(super) id: Uuid,
    /// Their number.
    pub(super) partitions: usize,
}

/// Reads a request, and its partitions into an empty vector.
#[inline]
pub(super) fn decode<'a>(
    head: &Head,
    frame: &'a Pieces,
    partitions: &mut Vec<Partition>,
) -> Result<Request<'a>, DecodeError> {
    if let Some(request) = decode_plain(head, frame, partitions) {
        return Ok(request);
    }
    partitions.clear();
    decode_generic(head, frame, partitions)
}

#[inline(never)]
fn decode_generic<'a>(
    head: &Head,
    frame: &'a Pieces,
    partitions: &mut Vec<Partition>,
) -> Result<Request<'a>, DecodeError> {
    let request: ProduceRequest<'a> = head.decode(frame)?;
    let mut topics = Few::with_capacity(request.topic_data.len());
    for topic in request.topic_data {
        partitions.extend(topic.partition_data.iter().map(|data| Partition {
            index: data.index,
            records: match data.records {
                Records::Range { start, length } => Some(start as u32..(start + length) as u32),
                _ => None,
            },
            produced: None,
        }));
        topics.push(RequestTopic {
            name: topic.name,
            id: topic.topic_id,
            partitions: topic.partition_data.len(),
        });
    }
    Ok(Request {
        transactional_id: request.transactional_id,
        acks: request.acks,
        timeout_ms: request.timeout_ms,
        topics,
        attributes: u8::MAX,
    })
}

/// `None` for a request that is malformed, or has tagged fields, null record sets, trailing bytes, too many elements,
/// or a name that is long or lies in two chunks.
fn decode_plain<'a>(
    head: &Head,
    frame: &'a Pieces,
    partitions: &mut Vec<Partition>,
) -> Option<Request<'a>> {
    let mut cursor = Cursor {
        chunk: &[],
        chunk_end: 0,
        chunks: frame.chunks(),
        is_flexible: head.version >= FLEXIBLE_FROM,
    };
    cursor.skip(head.body)?;
    let transactional_id = match cursor.string_length()? {
        -1 => None,
        length => Some(cursor.text(length, PLAIN_NAME_BYTES_MAX)?),
    };
    let name_bytes_max = PLAIN_NAME_BYTES_MAX - transactional_id.map_or(0, str::len);
    let acks = i16::from_be_bytes(cursor.array()?);
    let timeout_ms = i32::from_be_bytes(cursor.array()?);
    let topic_count = cursor.length().filter(|it| *it <= PLAIN_TOPICS_MAX)?;
    let mut elements_left = limits::REQUEST_ELEMENTS_MAX - topic_count;
    // Each topic takes at least a byte.
    let mut topics = Few::with_capacity(topic_count.min(frame.len()));
    let mut all_attributes = 0;
    for _ in 0..topic_count {
        let (name, id) = if head.version >= TOPIC_IDS_FROM {
            ("", Uuid(cursor.array()?))
        } else {
            let length = cursor.string_length()?;
            (cursor.text(length, name_bytes_max)?, Uuid::ZERO)
        };
        let count = cursor.length()?;
        elements_left = elements_left.checked_sub(count)?;
        for _ in 0..count {
            let index = i32::from_be_bytes(cursor.array()?);
            let length = cursor.length()?;
            let start = cursor.position();
            let attributes = cursor.chunk.get(batch::ATTRIBUTES_AT).copied();
            cursor.skip(length)?;
            cursor.no_tagged_fields()?;
            all_attributes |= attributes.unwrap_or_else(|| attributes_of(frame, start, length));
            partitions.push(Partition {
                index,
                records: Some(start as u32..(start + length) as u32),
                produced: None,
            });
        }
        cursor.no_tagged_fields()?;
        topics.push(RequestTopic {
            name: name.into(),
            id,
            partitions: count,
        });
    }
    cursor.no_tagged_fields()?;
    (cursor.position() == frame.len()).then_some(Request {
        transactional_id: transactional_id.map(Str::from),
        acks,
        timeout_ms,
        topics,
        attributes: all_attributes,
    })
}

/// The unread part of a frame. Its methods are inlined, so that it stays in registers.
struct Cursor<'a, I> {
    /// What is left of the current chunk.
    chunk: &'a [u8],
    /// The position at which that ends.
    chunk_end: usize,
    chunks: I,
    is_flexible: bool,
}

impl<'a, I: Iterator<Item = &'a [u8]>> Cursor<'a, I> {
    #[inline(always)]
    fn position(&self) -> usize {
        self.chunk_end - self.chunk.len()
    }

    #[inline(always)]
    fn next_chunk(&mut self) -> Option<()> {
        self.chunk = self.chunks.next()?;
        self.chunk_end += self.chunk.len();
        Some(())
    }

    #[inline(always)]
    fn skip(&mut self, mut count: usize) -> Option<()> {
        while count > self.chunk.len() {
            count -= self.chunk.len();
            self.next_chunk()?;
        }
        self.chunk = &self.chunk[count..];
        Some(())
    }

    #[inline(always)]
    fn byte(&mut self) -> Option<u8> {
        if self.chunk.is_empty() {
            self.next_chunk()?;
        }
        let (byte, after) = self.chunk.split_first()?;
        self.chunk = after;
        Some(*byte)
    }

    #[inline(always)]
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        if let Some((bytes, after)) = self.chunk.split_first_chunk() {
            self.chunk = after;
            return Some(*bytes);
        }
        let mut bytes = [0; N];
        for byte in &mut bytes {
            *byte = self.byte()?;
        }
        Some(bytes)
    }

    /// A compact length of up to four bytes; -1 is null.
    #[inline(always)]
    fn compact_length(&mut self) -> Option<i32> {
        let mut value = 0;
        for group in 0..4 {
            let byte = self.byte()?;
            value |= i32::from(byte & 0x7f) << (7 * group);
            if byte < 0x80 {
                return Some(value - 1);
            }
        }
        None
    }

    /// The length of an array or a record set that is not null.
    #[inline(always)]
    fn length(&mut self) -> Option<usize> {
        let length = match self.is_flexible {
            true => self.compact_length()?,
            false => i32::from_be_bytes(self.array()?),
        };
        usize::try_from(length).ok()
    }

    #[inline(always)]
    fn string_length(&mut self) -> Option<i32> {
        match self.is_flexible {
            true => self.compact_length(),
            false => Some(i16::from_be_bytes(self.array()?).into()),
        }
    }

    #[inline(always)]
    fn text(&mut self, length: i32, bytes_max: usize) -> Option<&'a str> {
        let length = usize::try_from(length).ok().filter(|it| *it <= bytes_max)?;
        let (text, after) = self.chunk.split_at_checked(length)?;
        self.chunk = after;
        std::str::from_utf8(text).ok()
    }

    #[inline(always)]
    fn no_tagged_fields(&mut self) -> Option<()> {
        (!self.is_flexible || self.byte()? == 0).then_some(())
    }
}

/// Bytes of a partition's response without an error, in the version in which it is longest.
const PARTITION_BYTES_MAX: usize = 36;
const FLEXIBLE_PARTITION_BYTES: usize = 33;
/// Bounds the bytes of a topic's response besides its name and partitions, and those of a frame besides its topics.
const OVERHEAD_BYTES_MAX: usize = 24;

/// The response frame of a request whose partitions have all succeeded.
pub(super) fn encode_success(produce: &Produce, throttle_time_ms: i32, pool: &mut Pool) -> Bytes {
    let bytes_max = (1 + produce.topics.len()) * OVERHEAD_BYTES_MAX
        + produce.names.len()
        + produce.partitions.len() * PARTITION_BYTES_MAX;
    if bytes_max > limits::PIECE_BYTES {
        let memory = BytesMut::with_capacity(bytes_max);
        return write_success(produce, throttle_time_ms, memory).freeze();
    }
    let memory = pool.lend_for_read(bytes_max);
    let mut memory = write_success(produce, throttle_time_ms, memory);
    let frame = memory.split().freeze();
    pool.give_back_read(memory, false);
    frame
}

fn write_success(produce: &Produce, throttle_time_ms: i32, memory: BytesMut) -> BytesMut {
    const FITS: &str = "the request had one as long";
    let version = produce.head.version;
    let is_flexible = version >= FLEXIBLE_FROM;
    // Index, error code, base offset and append time. From v5 the log start offset follows, from v8 an empty array of
    // record errors and a null message, and from v9 no tagged fields.
    let mut entry = [0; PARTITION_BYTES_MAX];
    let entry_bytes = match version {
        ..5 => 22,
        5..8 => 30,
        8 => {
            entry[34..].fill(0xff);
            36
        }
        FLEXIBLE_FROM.. => {
            entry[30] = 1;
            FLEXIBLE_PARTITION_BYTES
        }
    };
    let mut writer = Writer::appending(memory);
    writer.int32(0);
    wire::encode_response_header(
        &mut writer,
        ApiKey::PRODUCE,
        version,
        produce.head.correlation_id,
    );
    writer
        .long_length(Some(produce.topics.len()), is_flexible)
        .expect(FITS);
    let mut rest = &produce.partitions[..];
    for topic in &produce.topics {
        if version >= TOPIC_IDS_FROM {
            writer.uuid(topic.id);
        } else {
            let name = &produce.names[topic.name.clone()];
            writer.string(Some(name), is_flexible).expect(FITS);
        }
        writer
            .long_length(Some(topic.partitions), is_flexible)
            .expect(FITS);
        let partitions;
        (partitions, rest) = rest.split_at(topic.partitions);
        for partition in partitions {
            let produced = partition.produced.as_ref().expect("none is missing");
            entry[..4].copy_from_slice(&partition.index.to_be_bytes());
            entry[6..14].copy_from_slice(&produced.base.0.to_be_bytes());
            entry[14..22].copy_from_slice(&produced.append_time.0.to_be_bytes());
            entry[22..30].copy_from_slice(&produced.log_start.0.to_be_bytes());
            match is_flexible {
                // A constant length needs no call.
                true => writer.octets(&entry[..FLEXIBLE_PARTITION_BYTES]),
                false => writer.octets(&entry[..entry_bytes]),
            }
        }
        if is_flexible {
            writer.uvarint(0);
        }
    }
    writer.int32(throttle_time_ms);
    if is_flexible {
        writer.uvarint(0);
    }
    let (mut frame, _) = writer.finish();
    let size = (frame.len() - 4) as i32;
    frame[..4].copy_from_slice(&size.to_be_bytes());
    frame
}
