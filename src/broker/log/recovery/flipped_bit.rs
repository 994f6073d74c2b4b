//! Tells a flipped bit from a torn write by a batch's CRC, for a log that would otherwise lose the intact records after it.
//!
//! CRC-32C gives each bit of a batch a syndrome of its own, and two flipped bits never have that of one. Heavier damage
//! matches one of N bits with a probability of N / 2^32. So the CRC alone corrects nothing: a batch of records stays corrupt.

use crate::batch::{self, HEADER_BYTES, Header, MAGIC_V2};
use crate::log::scan::{Source, Walk};
use std::io;

/// Of a larger batch only the header is searched.
const SEARCHED_BYTES_MAX: usize = 4096;
const CRC_BYTES: u64 = 4;
/// The polynomial of CRC-32C, with its bits reversed.
const POLYNOMIAL: u32 = 0x82f6_3b78;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FlippedBit {
    /// The true value of a byte of the segment, with evidence besides the CRC: it yields a well-formed transaction marker, or
    /// clears the sign of a last offset delta, which is never negative.
    Proven { position: u64, byte: u8 },
    /// The batch is neither torn nor a marker. This was its header, by which the log can go on after it.
    InRecords(Header),
}

impl FlippedBit {
    /// The position and the value of the byte, if it may be written.
    pub(crate) fn correction(&self) -> Option<(u64, u8)> {
        match *self {
            FlippedBit::Proven { position, byte } => Some((position, byte)),
            FlippedBit::InRecords(_) => None,
        }
    }
}

/// The single flipped bit that explains why the batch at `position` fails its CRC, if there is one.
pub(crate) fn find_flipped_bit(log: &dyn Source, position: u64) -> io::Result<Option<FlippedBit>> {
    let length = log.length();
    if position + HEADER_BYTES as u64 > length {
        return Ok(None);
    }
    let mut walk = Walk::whole(log, length);
    let stored = Header::read(walk.window(position, HEADER_BYTES)?).expect("a header's bytes");
    let size = stored.size();
    if stored.magic != MAGIC_V2 || size < HEADER_BYTES || position + size as u64 > length {
        return Ok(None);
    }
    let searched = match size {
        ..=SEARCHED_BYTES_MAX => size,
        _ => HEADER_BYTES,
    };
    let syndrome = walk.crc(position, &stored)? ^ stored.crc;
    let found = locate(syndrome, stored.crc_of_kind().1 as u64, size as u64);
    let Some((at, mask)) = found.filter(|(at, _)| *at < searched as u64) else {
        return Ok(None);
    };
    let mut bytes = walk.window(position, searched)?.to_vec();
    bytes[at as usize] ^= mask;
    let Some(header) = Header::read(&bytes).filter(Header::is_plausible) else {
        return Ok(None);
    };
    if !stored.is_plausible() || is_marker(&header, &bytes[HEADER_BYTES..]) {
        let (position, byte) = (position + at, bytes[at as usize]);
        return Ok(Some(FlippedBit::Proven { position, byte }));
    }
    // Compaction leaves control batches without a record.
    let may_be_marker = header.is_control() && size > HEADER_BYTES;
    Ok((!may_be_marker).then_some(FlippedBit::InRecords(header)))
}

/// Whether every field is as brokers write it in a transaction marker.
fn is_marker(header: &Header, body: &[u8]) -> bool {
    let mut records = batch::records(body);
    let (Some(Ok(record)), None) = (records.next(), records.next()) else {
        return false;
    };
    header.is_control()
        && header.is_transactional()
        && header.has_producer()
        && header.codec_id() == 0
        && (header.record_count, header.last_offset_delta) == (1, 0)
        && header.base_sequence == -1
        && (record.attributes, record.offset_delta) == (0, 0)
        && header.time_of(&record) == header.max_timestamp
        && matches!(record.key, Some([0, 0, 0, 0 | 1]))
        && matches!(record.value, Some([0, 0, _, _, _, _]))
        && record.headers.is_empty()
}

/// The byte and the bit with that syndrome, in a batch whose CRC directly precedes the bytes `start..end` that it covers.
fn locate(syndrome: u32, start: u64, end: u64) -> Option<(u64, u8)> {
    if syndrome.is_power_of_two() {
        let mut bytes = (start - CRC_BYTES..).zip(syndrome.to_be_bytes());
        return bytes.find(|(_, mask)| *mask != 0);
    }
    let mut remainder = POLYNOMIAL;
    for bit in (start * 8..end * 8).rev() {
        if remainder == syndrome {
            return Some((bit / 8, 1 << (bit % 8)));
        }
        remainder = (remainder >> 1) ^ (POLYNOMIAL * (remainder & 1));
    }
    None
}
