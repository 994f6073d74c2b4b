//! Locates a single flipped bit by a batch's CRC, for a log that would otherwise lose intact records to it.
//!
//! CRC-32C gives each bit of a batch a syndrome of its own, and two flipped bits never have that of one. Heavier damage
//! matches one of N bits with a probability of N / 2^32, so few bits are tried, and none of a torn tail's records.

use crate::batch::{HEADER_BYTES, Header, MAGIC_V2};
use crate::log::salvage::has_intact_batch;
use crate::log::scan::{Source, Walk};
use crate::log::verify::MARKER_BYTES;
use crate::types::Offset;
use std::io;

/// Of a larger batch only the header is searched.
const SEARCHED_BYTES_MAX: u64 = 4096;
const CRC_BYTES: u64 = 4;
/// The polynomial of CRC-32C, with its bits reversed.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// The true value of one byte of a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Correction {
    pub(crate) position: u64,
    pub(crate) byte: u8,
}

/// What makes the batch at `position` intact, if it may be a marker or intact batches follow it. `is_last` says that no later
/// segment exists.
pub(crate) fn find_flipped_bit(
    log: &dyn Source,
    segment: Offset,
    position: u64,
    is_last: bool,
) -> io::Result<Option<Correction>> {
    let length = log.length();
    if position + HEADER_BYTES as u64 > length {
        return Ok(None);
    }
    let mut walk = Walk::whole(log, length);
    let header = Header::read(walk.window(position, HEADER_BYTES)?).expect("a header's bytes");
    let size = header.size() as u64;
    let end = position + size;
    if header.magic != MAGIC_V2 || header.size() < HEADER_BYTES || end > length {
        return Ok(None);
    }
    let is_at_end = is_last && !has_intact_batch(log, segment, end)?;
    let may_be_marker =
        MARKER_BYTES.contains(&header.size()) && (header.is_control() || header.is_transactional());
    if is_at_end && !may_be_marker {
        return Ok(None);
    }
    let syndrome = walk.crc(position, &header)? ^ header.crc;
    let found = locate(syndrome, header.crc_of_kind().1 as u64, size)
        .filter(|(at, _)| size <= SEARCHED_BYTES_MAX || *at < HEADER_BYTES as u64);
    let Some((at, mask)) = found else {
        return Ok(None);
    };
    let position = position + at;
    let byte = walk.window(position, 1)?[0] ^ mask;
    Ok(Some(Correction { position, byte }))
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
