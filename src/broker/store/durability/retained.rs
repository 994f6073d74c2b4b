//! A copy of the newest batches of a log, from which the next commit is built without a read or a second CRC check.

use crate::types::Offset;
use std::fmt;
use std::ops::Range;

/// An empty copy keeps at most so many bytes of memory.
const SPARE_BYTES_MAX: usize = 16 * 1024;
/// A batch of any version begins with its base offset and the length of the rest.
const LENGTH_FIELD: Range<usize> = 8..12;

/// Whole, adjacent batches of one segment. The append of the last ones may be in flight.
#[derive(Clone, Default)]
pub(super) struct Retained {
    segment: Offset,
    start: u64,
    bytes: Vec<u8>,
}

impl Retained {
    /// The buffer to append the batch for this range to. It drops the earlier batches if they are not adjacent, or if all
    /// would exceed `bytes_max`.
    #[inline]
    pub(super) fn buffer_for(
        &mut self,
        segment: Offset,
        range: Range<u64>,
        bytes_max: u64,
    ) -> &mut Vec<u8> {
        let is_adjacent =
            (self.segment, self.start + self.bytes.len() as u64) == (segment, range.start);
        if !is_adjacent || range.end - self.start > bytes_max {
            self.bytes.clear();
            (self.segment, self.start) = (segment, range.start);
        }
        &mut self.bytes
    }

    #[inline]
    pub(super) fn get(&self, segment: Offset, range: Range<u64>) -> Option<&[u8]> {
        let start = range.start.checked_sub(self.start)? as usize;
        let bytes = self.bytes.get(start..(range.end - self.start) as usize);
        bytes.filter(|_| self.segment == segment)
    }

    /// Drops the batches before this position of the active segment.
    #[inline]
    pub(super) fn release(&mut self, segment: Offset, end: u64) {
        let count = end.saturating_sub(self.start) as usize;
        if self.segment == segment && count < self.bytes.len() {
            self.bytes.drain(..count);
            self.start += count as u64;
        } else if self.bytes.capacity() > SPARE_BYTES_MAX {
            self.bytes = Vec::new();
        } else {
            self.bytes.clear();
        }
    }
}

impl fmt::Debug for Retained {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} bytes at {} of {}",
            self.bytes.len(),
            self.start,
            self.segment
        )
    }
}

/// Splits bytes that [`Retained::get`] has returned.
#[inline]
pub(in crate::store) fn split_batches(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = u32::from_be_bytes(*bytes.get(LENGTH_FIELD)?.first_chunk()?);
        let batch = bytes.split_off(..LENGTH_FIELD.end + length as usize);
        Some(batch.expect("an appended batch has its stated length"))
    })
}
