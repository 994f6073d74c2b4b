//! Corrupt batches that the only replica of a log keeps in place.
//!
//! Truncating there would give up the intact batches that follow, which no other broker has, and reuse their offsets. A
//! write that a power failure has torn still ends the log. It differs from corruption by sectors that were never written.

use super::Loading;
use crate::batch::{HEADER_BYTES, Header, MAGIC_V2};
use crate::log::scan::Walk;
use crate::types::Offset;
use std::io;

/// The smallest unit that a disk writes atomically.
const SECTOR_BYTES: u64 = 512;
/// A sector that ends with so many zeros may have lost its last write.
const UNWRITTEN_BYTES: u64 = 8;

impl Loading<'_> {
    /// The header by which recovery passes a batch with a wrong CRC or format, if the batch is kept. The preceding batches
    /// end at `end`. The next batch, or the name of the next segment, must confirm its length and its offsets.
    pub(super) fn header_of_kept(
        &self,
        at: usize,
        walk: &mut Walk<'_>,
        position: u64,
        end: Offset,
    ) -> io::Result<Option<Header>> {
        if !self.keeps_corrupt {
            return Ok(None);
        }
        let length = self.files.segments[at].log.length();
        let Some(stored) = stored_header(walk, position, length)? else {
            return Ok(None);
        };
        // A corrupt producer id or marker could leave a transaction open, or commit an aborted one.
        if stored.is_transactional() || stored.is_control() || stored.base_offset != end {
            return Ok(None);
        }
        let after = position + stored.size() as u64;
        let next = match walk.header(after)? {
            Some(next) => walk.crc_holds(after, &next)?.then_some(next.base_offset),
            None => {
                let next = self.files.segments.get(at + 1);
                next.filter(|it| after == length && it.log.length() > 0)
                    .map(|it| it.base)
            }
        };
        let Some(next) = next.filter(|next| *next > end) else {
            return Ok(None);
        };
        // Either field may be what is corrupt.
        let deltas = [
            stored.last_offset_delta,
            stored.record_count.saturating_sub(1),
        ];
        let is_confirmed = |delta: &i32| i64::from(*delta) == next.0 - end.0 - 1;
        let Some(last_offset_delta) = deltas.into_iter().find(is_confirmed) else {
            return Ok(None);
        };
        let is_torn =
            next > self.files.recovery_point && may_be_torn(walk, position, after, length)?;
        Ok((!is_torn).then_some(Header {
            last_offset_delta,
            ..stored
        }))
    }
}

/// The header of a whole batch of format 2. No CRC covers the format, so one bit of it may be wrong if the CRC holds.
fn stored_header(walk: &mut Walk<'_>, position: u64, length: u64) -> io::Result<Option<Header>> {
    if position + HEADER_BYTES as u64 > length {
        return Ok(None);
    }
    let Some(stored) = Header::read(walk.window(position, HEADER_BYTES)?) else {
        return Ok(None);
    };
    let header = Header {
        magic: MAGIC_V2,
        ..stored
    };
    let is_whole = header.is_plausible() && position + header.size() as u64 <= length;
    let is_batch = match (stored.magic ^ MAGIC_V2).count_ones() {
        0 => is_whole,
        1 => is_whole && walk.crc_holds(position, &header)?,
        _ => false,
    };
    Ok(is_batch.then_some(header))
}

/// Whether a sector with bytes between `start` and `end` ends with zeros, as after an append that has not reached it.
fn may_be_torn(walk: &mut Walk<'_>, start: u64, end: u64, length: u64) -> io::Result<bool> {
    for sector in start / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES) {
        let first = sector * SECTOR_BYTES;
        let size = SECTOR_BYTES.min(length - first);
        let count = size.min(UNWRITTEN_BYTES);
        let tail = walk.window(first + size - count, count as usize)?;
        if tail.iter().all(|byte| *byte == 0) {
            return Ok(true);
        }
    }
    Ok(false)
}
