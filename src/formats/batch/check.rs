//! The checks of a produce request, in the order of Apache Kafka 4.2, so that a batch with several
//! faults gets the same error; and the stamp that makes a checked batch the leader's.
//!
//! It is stricter than Kafka in one respect: every record must have the right length and the right offset delta. Kafka
//! checks the first only in uncompressed batches and the second only in compressed ones, although consumers fail or skip
//! records in the other cases too.
//!
//! With [`Look::Header`], compressed records are taken as they are, and the header's maximum timestamp stands for all of
//! them unless it is implausible.

use super::crc::{extend_crc32c, replace_front};
use super::fault::{Fault, RecordError, RecordFault};
use super::frames::{OPENING_BYTES, check_opening, decompress_produced};
use super::header::{
    ATTRIBUTES, CRC_START, Codec, HEADER_BYTES, Header, LAST_OFFSET_DELTA, LENGTH, LENGTH_END,
    LOG_APPEND_TIME, MAGIC, MAGIC_V2, STAMP_BYTES, TRANSACTIONAL,
};
use super::legacy;
use super::reader::{Passed, Reader};
use crate::limits;
use crate::types::{LeaderEpoch, Offset, Timestamp};

/// The longest time that a batch plausibly spans: producers wait for seconds, not for hours.
const SPAN_MS_MAX: i64 = 3_600_000;

/// Whose time a topic's records carry, `message.timestamp.type`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TimestampType {
    /// The producer's.
    CreateTime,
    /// The broker's, set when it appends.
    LogAppendTime,
}

/// What a topic and a request demand of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rules {
    /// `max.message.bytes`: the largest batch, header included.
    pub max_message_bytes: usize,
    /// `max.decompressed.message.bytes`: the largest record that was compressed, where it is looked at.
    pub record_bytes_max: usize,
    /// `cleanup.policy` contains compact: every record needs a key.
    pub compacted: bool,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`: how old a record may be.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`: how far ahead of us a record may be.
    pub timestamp_after_max_ms: i64,
    /// The broker's time.
    pub now: Timestamp,
    /// The version of the produce request.
    pub produce_version: i16,
    /// What is looked at of compressed records.
    pub compressed: Look,
}

/// What is looked at of compressed records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Look {
    /// Their header, which speaks for them.
    Header,
    /// They are inflated, and each is checked.
    Inside,
    /// Nothing: `super::convert` will.
    Later,
}

/// A batch that passed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Checked {
    /// Its header, as sent.
    pub header: Header,
    /// Bytes of the batch. What follows them in the record set is dropped, as Kafka does.
    pub size: usize,
    /// What the stored header will say: the records' true maximum (if they were looked at), or the
    /// time of the append.
    pub max_timestamp: Timestamp,
    /// The topic's; goes into the stored header.
    pub timestamp_type: TimestampType,
    /// The header's word for the records' times cannot be taken: `super::convert` has to look inside.
    pub has_doubtful_times: bool,
}

/// The bytes that replace the beginning of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stamp {
    bytes: [u8; HEADER_BYTES],
    count: usize,
}

impl Stamp {
    /// To be written over the batch from its first byte on: 16 of them, or all 61 if something under
    /// the CRC changes.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes[..self.count]
    }
}

/// Checks the record set of one partition in a produce request. `chunks` are its bytes in order,
/// `length` how many there are.
///
/// # Errors
/// The first fault in Kafka's order.
pub fn check<'a, I>(chunks: I, length: usize, rules: &Rules) -> Result<Checked, Fault>
where
    I: Iterator<Item = &'a [u8]> + Clone,
{
    check_with_crc(chunks, length, rules, extend_crc32c)
}

/// [`check`] with another implementation of [`extend_crc32c`].
///
/// # Errors
/// The first fault in Kafka's order.
#[inline(always)]
pub fn check_with_crc<'a>(
    chunks: impl Iterator<Item = &'a [u8]> + Clone,
    length: usize,
    rules: &Rules,
    crc32c: impl Fn(u32, &[u8]) -> u32,
) -> Result<Checked, Fault> {
    let whole = chunks.clone().next().filter(|it| it.len() == length);
    if let Some(bytes) = whole
        && let Some(checked) = check_plain(bytes, rules, &crc32c)
    {
        return Ok(checked);
    }
    check_in_order(chunks, length, rules, crc32c)
}

/// Accepts the usual record set: exactly one uncompressed batch without a fault or an oddity.
#[inline(always)]
fn check_plain(
    bytes: &[u8],
    rules: &Rules,
    crc32c: &impl Fn(u32, &[u8]) -> u32,
) -> Option<Checked> {
    let (start, records) = bytes.split_first_chunk()?;
    let header = Header::decode(start);
    let is_plain = header.attributes & !TRANSACTIONAL == 0
        && header.magic == MAGIC_V2
        && i64::from(header.length) == (bytes.len() - LENGTH_END) as i64
        && bytes.len() <= rules.max_message_bytes
        && header.base_offset == Offset(0)
        && check_header(&header).is_ok();
    if !is_plain || crc32c(0, &bytes[CRC_START..]) != header.crc {
        return None;
    }
    let max_timestamp = walk_sound(start, records, rules)?;
    Some(Checked {
        // Decoding again is cheaper than keeping the fields across the walk.
        header: Header::decode(start),
        size: bytes.len(),
        max_timestamp: stored_timestamp(max_timestamp, rules),
        timestamp_type: rules.timestamp_type,
        has_doubtful_times: false,
    })
}

#[inline]
fn stored_timestamp(max_timestamp: Timestamp, rules: &Rules) -> Timestamp {
    match rules.timestamp_type {
        TimestampType::CreateTime => max_timestamp,
        TimestampType::LogAppendTime => rules.now,
    }
}

#[inline(never)]
fn check_in_order<'a>(
    chunks: impl Iterator<Item = &'a [u8]> + Clone,
    length: usize,
    rules: &Rules,
    crc32c: impl Fn(u32, &[u8]) -> u32,
) -> Result<Checked, Fault> {
    let first = chunks.clone().next().unwrap_or_default();
    let mut copied = [0; HEADER_BYTES];
    let start = match first.first_chunk() {
        Some(start) if length >= HEADER_BYTES => start,
        _ => {
            let present = length.min(HEADER_BYTES);
            let mut reader = Reader::new(chunks.clone(), length);
            let copy = reader.copy(&mut copied[..present]);
            copy.map_err(|_| Fault::NoBatch)?;
            &copied
        }
    };
    let Some(size) = whole_batch(&start[..length.min(HEADER_BYTES)], length)? else {
        return Err(Fault::NoBatch);
    };
    let magic = start[MAGIC] as i8;
    if magic != MAGIC_V2 {
        return Err(Fault::OldMagic(magic));
    }
    let header = Header::decode(start);
    if rules.produce_version < 7 && size > ATTRIBUTES && header.codec() == Some(Codec::Zstd) {
        return Err(Fault::ZstdTooEarly {
            produce_version: rules.produce_version,
        });
    }
    no_second_batch(chunks.clone(), length, size)?;
    if header.base_offset != Offset(0) {
        return Err(Fault::BaseOffset(header.base_offset.0));
    }
    if size > rules.max_message_bytes {
        return Err(Fault::TooLarge {
            size,
            max: rules.max_message_bytes,
        });
    }
    if size < HEADER_BYTES {
        return Err(Fault::Size(size));
    }
    let computed = match first.get(CRC_START..size) {
        Some(covered) => crc32c(0, covered),
        None => crc_of_chunks(chunks.clone(), size, crc32c)?,
    };
    if computed != header.crc {
        return Err(Fault::Crc {
            stored: header.crc,
            computed,
        });
    }
    let codec = header
        .codec()
        .ok_or(Fault::UnknownCodec(header.codec_id()))?;
    check_header(&header)?;
    let max_timestamp = check_records(chunks, size, &header, codec, rules)?;
    Ok(Checked {
        header,
        size,
        max_timestamp: stored_timestamp(max_timestamp, rules),
        timestamp_type: rules.timestamp_type,
        has_doubtful_times: codec != Codec::None && speaks_falsely(&header, rules),
    })
}

/// Whether a header alone would have to speak for the times of its compressed records, and cannot. One that is
/// out of bounds may be wrong, too: the records are judged by theirs.
fn speaks_falsely(header: &Header, rules: &Rules) -> bool {
    rules.compressed == Look::Header
        && rules.timestamp_type == TimestampType::CreateTime
        && !header.is_log_append_time()
        && (is_doubtful(header) || timestamp_fault(header.max_timestamp.0, header, rules).is_some())
}

/// Whether the maximum timestamp is missing, before the first record's, or far after it.
fn is_doubtful(header: &Header) -> bool {
    let (base, max) = (header.base_timestamp.0, header.max_timestamp.0);
    max <= 0 || !(0..=SPAN_MS_MAX).contains(&max.saturating_sub(base))
}

/// Where in a batch the byte lies of which [`may_be_transactional`] tells.
pub const ATTRIBUTES_AT: usize = ATTRIBUTES + 1;

/// Whether a batch with that byte of its attributes may be one of a transaction.
pub fn may_be_transactional(attributes: u8) -> bool {
    i16::from(attributes) & TRANSACTIONAL != 0
}

/// Whether a record set of `length` bytes begins with a whole batch of a transaction, whatever else is
/// wrong with it. `start` is its first bytes, a header's count if there are as many.
pub fn is_transactional(start: &[u8], length: usize) -> bool {
    let is_whole = matches!(whole_batch(start, length), Ok(Some(_)));
    let attributes = start.get(ATTRIBUTES..LAST_OFFSET_DELTA);
    is_whole
        && start[MAGIC] as i8 == MAGIC_V2
        && attributes.is_some_and(|bits| {
            let bits = i16::from_be_bytes(bits.try_into().expect("two bytes"));
            bits & TRANSACTIONAL != 0
        })
}

/// Checks a batch as recovery does: it lies whole at the start of `bytes`, its size and CRC are right. It
/// may be a message of an old format.
///
/// # Errors
/// [`Fault::NoBatch`], [`Fault::UnknownMagic`], [`Fault::Length`], [`Fault::Size`] and [`Fault::Crc`].
pub fn verify(bytes: &[u8]) -> Result<Header, Fault> {
    let size = whole_batch(bytes, bytes.len())?.ok_or(Fault::NoBatch)?;
    let header = match bytes[MAGIC] as i8 {
        MAGIC_V2 if size < HEADER_BYTES => None,
        MAGIC_V2 => Header::read(bytes),
        _ => legacy::header(bytes),
    };
    let header = header.ok_or(Fault::Size(size))?;
    let (mut crc, start) = header.crc_of_kind();
    crc.update(&bytes[start..size]);
    match crc.value() {
        computed if computed == header.crc => Ok(header),
        computed => Err(Fault::Crc {
            stored: header.crc,
            computed,
        }),
    }
}

impl Checked {
    /// The leader's bytes for this batch. Only if timestamps change are they the whole header, and its
    /// attributes then lose bits 7 to 15, as in Kafka.
    pub fn stamp(&self, base_offset: Offset, leader_epoch: LeaderEpoch) -> Stamp {
        let mut header = self.header;
        header.base_offset = base_offset;
        header.leader_epoch = leader_epoch;
        let append_time = self.timestamp_type == TimestampType::LogAppendTime;
        let same = self.header.max_timestamp == self.max_timestamp
            && self.header.is_log_append_time() == append_time;
        if same {
            let mut bytes = [0; HEADER_BYTES];
            bytes[..STAMP_BYTES].copy_from_slice(&header.encode_stamp());
            return Stamp {
                bytes,
                count: STAMP_BYTES,
            };
        }
        header.max_timestamp = self.max_timestamp;
        header.attributes &= 0x7f & !LOG_APPEND_TIME;
        if append_time {
            header.attributes |= LOG_APPEND_TIME;
        }
        header.crc = replace_front(
            header.crc,
            &self.header.encode()[CRC_START..],
            &header.encode()[CRC_START..],
            self.size - HEADER_BYTES,
        );
        Stamp {
            bytes: header.encode(),
            count: HEADER_BYTES,
        }
    }
}

/// The size of the batch that `start` begins, if all of its bytes are among the `length` there are.
fn whole_batch(start: &[u8], length: usize) -> Result<Option<usize>, Fault> {
    /// The header of the oldest format, less the overhead before it: no length is smaller.
    const LENGTH_MIN: i32 = 14;
    let Some(field) = start.get(LENGTH..LENGTH_END) else {
        return Ok(None);
    };
    let claimed = i32::from_be_bytes(field.try_into().expect("four bytes"));
    if claimed < LENGTH_MIN {
        return Err(Fault::Length(claimed));
    }
    let Some(magic) = start.get(MAGIC) else {
        return Ok(None);
    };
    let magic = *magic as i8;
    if !(0..=MAGIC_V2).contains(&magic) {
        return Err(Fault::UnknownMagic(magic));
    }
    let size = claimed as usize + LENGTH_END;
    Ok((size <= length).then_some(size))
}

/// A whole second batch is refused, a part of one is dropped, if what there is of it makes sense.
fn no_second_batch<'a>(
    chunks: impl Iterator<Item = &'a [u8]>,
    length: usize,
    size: usize,
) -> Result<(), Fault> {
    let left = length - size;
    if left < LENGTH_END {
        return Ok(());
    }
    let mut start = [0; MAGIC + 1];
    let present = left.min(start.len());
    let mut reader = Reader::new(chunks, length);
    reader.skip(size)?;
    reader.copy(&mut start[..present])?;
    match whole_batch(&start[..present], left)? {
        Some(_) => Err(Fault::TwoBatches),
        None => Ok(()),
    }
}

/// The CRC of a batch that lies in several chunks.
fn crc_of_chunks<'a>(
    chunks: impl Iterator<Item = &'a [u8]>,
    size: usize,
    crc32c: impl Fn(u32, &[u8]) -> u32,
) -> Result<u32, Fault> {
    let mut reader = Reader::new(chunks, size);
    reader.skip(CRC_START)?;
    let mut crc = 0;
    reader.each(size - CRC_START, |part| crc = crc32c(crc, part))?;
    Ok(crc)
}

#[inline]
fn check_header(header: &Header) -> Result<(), Fault> {
    if header.record_count <= 0
        || header.last_offset_delta < 0
        || header.record_count - 1 != header.last_offset_delta
    {
        return Err(Fault::Count {
            count: header.record_count,
            last_offset_delta: header.last_offset_delta,
        });
    }
    if header.is_control() {
        return Err(Fault::Control);
    }
    if header.has_producer() && header.base_sequence < 0 {
        return Err(Fault::NoSequence);
    }
    Ok(())
}

/// The records' maximum timestamp.
fn check_records<'a>(
    chunks: impl Iterator<Item = &'a [u8]> + Clone,
    size: usize,
    header: &Header,
    codec: Codec,
    rules: &Rules,
) -> Result<Timestamp, Fault> {
    let mut reader = Reader::new(chunks.clone(), size);
    reader.skip(HEADER_BYTES)?;
    if codec == Codec::None {
        return walk(reader, header, rules);
    }
    if let Some(opening) = opening_of(Reader::new(chunks, size)) {
        check_opening(codec, &opening)?;
    }
    match rules.compressed {
        Look::Inside => {
            let mut packed = Vec::with_capacity(size - HEADER_BYTES);
            reader.each(size - HEADER_BYTES, |part| packed.extend_from_slice(part))?;
            check_compressed(&packed, header, codec, rules)
        }
        Look::Header if !speaks_falsely(header, rules) => {
            let mut errors = Errors::default();
            errors.note(0, timestamp_fault(header.max_timestamp.0, header, rules));
            errors.result()?;
            Ok(header.max_timestamp)
        }
        Look::Header | Look::Later => Ok(header.max_timestamp),
    }
}

/// The first bytes of a batch's compressed records, if it has so many.
fn opening_of<'a>(
    mut reader: Reader<'a, impl Iterator<Item = &'a [u8]>>,
) -> Option<[u8; OPENING_BYTES]> {
    let mut opening = [0; OPENING_BYTES];
    reader.skip(HEADER_BYTES).ok()?;
    reader.copy(&mut opening).ok()?;
    Some(opening)
}

/// Inflates compressed records and checks each; their maximum timestamp.
fn check_compressed(
    packed: &[u8],
    header: &Header,
    codec: Codec,
    rules: &Rules,
) -> Result<Timestamp, Fault> {
    let bytes = decompress_produced(codec, packed, limits::INFLATED_BYTES_MAX, 0)?;
    check_inflated(&bytes, header, rules)
}

/// The same of records that are inflated already.
pub(super) fn check_inflated(
    bytes: &[u8],
    header: &Header,
    rules: &Rules,
) -> Result<Timestamp, Fault> {
    if bytes.len() > rules.record_bytes_max {
        check_sizes(bytes, rules.record_bytes_max)?;
    }
    let reader = Reader::new([bytes].into_iter(), bytes.len());
    walk(reader, header, rules)
}

/// Refuses the first record that is larger. A record that cannot be read is for [`walk`] to refuse.
fn check_sizes(mut records: &[u8], most: usize) -> Result<(), Fault> {
    while let Some((_, behind)) = Passed::over(records) {
        // The length that stands before a record does not count.
        let length_bytes = 1 + records.iter().take_while(|byte| **byte >= 0x80).count();
        let bytes = records.len() - behind.len() - length_bytes;
        if bytes > most {
            return Err(Fault::RecordTooLarge { bytes, most });
        }
        records = behind;
    }
    Ok(())
}

/// Goes over all records, which lie in one run of bytes, as most do; the largest timestamp, if nothing is wrong or odd
/// with any. What it is then, [`walk`] finds out.
#[inline(always)]
fn walk_sound(start: &[u8; HEADER_BYTES], records: &[u8], rules: &Rules) -> Option<Timestamp> {
    let header = &Header::decode(start);
    if header.record_count > 1 {
        return walk_several(start, records, rules);
    }
    let (record, rest) = Passed::over(records)?;
    let timestamp = header.base_timestamp.0.wrapping_add(record.timestamp_delta);
    let is_sound = rest.is_empty()
        && record.offset_delta == 0
        && timestamp >= 0
        && (record.has_key || !rules.compacted)
        && timestamp_fault(timestamp, header, rules).is_none();
    is_sound.then_some(Timestamp(timestamp))
}

#[inline(never)]
fn walk_several(start: &[u8; HEADER_BYTES], records: &[u8], rules: &Rules) -> Option<Timestamp> {
    let header = Header::decode(start);
    let mut rest = records;
    let (mut least, mut most) = (i64::MAX, 0);
    let mut have_keys = true;
    for index in 0..header.record_count {
        let (record, behind) = Passed::over(rest).filter(|(it, _)| it.offset_delta == index)?;
        rest = behind;
        let timestamp = header.base_timestamp.0.wrapping_add(record.timestamp_delta);
        least = least.min(timestamp);
        most = most.max(timestamp);
        have_keys &= record.has_key;
    }
    let is_sound = rest.is_empty()
        && least >= 0
        && (have_keys || !rules.compacted)
        && timestamp_fault(least, &header, rules).is_none()
        && timestamp_fault(most, &header, rules).is_none();
    is_sound.then_some(Timestamp(most))
}

/// Goes over all record frames; returns the largest timestamp.
fn walk<'a, I: Iterator<Item = &'a [u8]>>(
    mut reader: Reader<'a, I>,
    header: &Header,
    rules: &Rules,
) -> Result<Timestamp, Fault> {
    let mut max_timestamp = Timestamp::NONE;
    let mut errors = Errors::default();
    let mut disorder = None;
    for index in 0..header.record_count {
        let record = match reader.record() {
            Some(record) => record,
            // It straddles chunks, or something is wrong with it.
            None => walk_fields(&mut reader)?,
        };
        let offset_delta = record.offset_delta;
        if offset_delta != index && disorder.is_none() {
            disorder = Some(Fault::OffsetDelta {
                expected: index,
                found: offset_delta,
            });
        }
        let timestamp = if header.is_log_append_time() {
            header.max_timestamp.0
        } else {
            header.base_timestamp.0.wrapping_add(record.timestamp_delta)
        };
        if rules.compacted && !record.has_key {
            errors.note(index, Some(RecordFault::NoKey));
        } else {
            errors.note(index, timestamp_fault(timestamp, header, rules));
        }
        max_timestamp = max_timestamp.max(Timestamp(timestamp));
    }
    if reader.left() > 0 {
        return Err(Fault::BytesRemain);
    }
    errors.result()?;
    disorder.map_or(Ok(max_timestamp), Err)
}

/// Goes over a record field by field, and says what is wrong with it.
fn walk_fields<'a, I: Iterator<Item = &'a [u8]>>(
    reader: &mut Reader<'a, I>,
) -> Result<Passed, Fault> {
    let length = reader.varint()?;
    let before = reader.left();
    if !usize::try_from(length).is_ok_and(|length| length <= before) {
        return Err(Fault::RecordLength);
    }
    let _attributes = reader.byte()?;
    let timestamp_delta = reader.varlong()?;
    let offset_delta = reader.varint()?;
    let has_key = skip_field(reader)?;
    skip_field(reader)?;
    let headers = reader.varint()?;
    if headers < 0 || headers as usize > reader.left() {
        return Err(Fault::RecordHeaders);
    }
    for _ in 0..headers {
        if !skip_field(reader)? {
            return Err(Fault::RecordHeaders);
        }
        skip_field(reader)?;
    }
    if before - reader.left() != length as usize {
        return Err(Fault::RecordLength);
    }
    Ok(Passed {
        timestamp_delta,
        offset_delta,
        has_key,
    })
}

/// Passes over a length and that many bytes; whether it was not null.
fn skip_field<'a, I: Iterator<Item = &'a [u8]>>(reader: &mut Reader<'a, I>) -> Result<bool, Fault> {
    match usize::try_from(reader.varint()?) {
        Ok(length) => reader.skip(length).map(|()| true),
        Err(_) => Ok(false),
    }
}

#[inline]
fn timestamp_fault(timestamp: i64, header: &Header, rules: &Rules) -> Option<RecordFault> {
    if rules.timestamp_type == TimestampType::CreateTime && timestamp != Timestamp::NONE.0 {
        let age = rules.now.0.wrapping_sub(timestamp);
        let wrong = age > rules.timestamp_before_max_ms
            || age.wrapping_neg() > rules.timestamp_after_max_ms;
        wrong.then(|| RecordFault::Timestamp {
            timestamp: Timestamp(timestamp),
            from: rules.now.0.wrapping_sub(rules.timestamp_before_max_ms),
            to: rules.now.0.wrapping_add(rules.timestamp_after_max_ms),
        })
    } else {
        header
            .is_log_append_time()
            .then_some(RecordFault::LogAppendTime)
    }
}

#[derive(Default)]
struct Errors {
    total: usize,
    first: Vec<RecordError>,
    timestamp: bool,
}

impl Errors {
    #[inline]
    fn note(&mut self, index: i32, fault: Option<RecordFault>) {
        let Some(fault) = fault else { return };
        self.total += 1;
        self.timestamp |= fault != RecordFault::NoKey;
        if self.first.len() < limits::RECORD_ERRORS_MAX {
            self.first.push(RecordError { index, fault });
        }
    }

    fn result(self) -> Result<(), Fault> {
        if self.total == 0 {
            return Ok(());
        }
        Err(Fault::Records {
            total: self.total,
            first: self.first,
            timestamp: self.timestamp,
        })
    }
}
