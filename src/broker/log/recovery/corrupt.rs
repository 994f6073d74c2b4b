//! Corrupt batches that the only replica of a log keeps in place.
//!
//! Truncating there would give up the intact batches that follow, which no other broker has, and reuse their offsets. A
//! write that a power failure has torn still ends the log. It differs from corruption by sectors that were never written.

use super::Loading;
use crate::batch::Header;
use crate::log::scan::Walk;
use crate::types::Offset;
use std::io;

/// The smallest unit that a disk writes atomically.
const SECTOR_BYTES: u64 = 512;
/// A sector that ends with so many zeros may have lost its last write.
const UNWRITTEN_BYTES: u64 = 8;

impl Loading<'_> {
    /// The header by which recovery passes a batch that fails its CRC, if the batch is kept. The preceding batches end at
    /// `end`. The next batch, or the name of the next segment, must confirm its length and its offsets.
    pub(super) fn header_of_kept(
        &self,
        at: usize,
        walk: &mut Walk<'_>,
        position: u64,
        stored: &Header,
        end: Offset,
    ) -> io::Result<Option<Header>> {
        // A corrupt producer id or marker could leave a transaction open, or commit an aborted one.
        let is_plain = !stored.is_legacy() && !stored.is_transactional() && !stored.is_control();
        if !self.keeps_corrupt || !is_plain || stored.base_offset != end {
            return Ok(None);
        }
        let length = self.files.segments[at].log.length();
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
            ..*stored
        }))
    }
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
