//! Whether the batches that a consumer is about to be sent have their offsets in order.
//!
//! No CRC covers a base offset, and a consumer that gets a wrong one skips records without an error. A wrong base offset
//! makes its batch overlap a neighbour, so the headers reveal it. They need not be read for bytes that were appended or
//! checked just now, which have had no time to go to the disk and come back changed.

use super::machine::Log;
use super::scan::{Source, Walk};
use crate::batch::{HEADER_BYTES, Header};
use crate::types::{Offset, Timestamp};
use std::io;
use std::ops::Range;

/// Appended batches are trusted for at least half of this time, and at most all of it.
const APPENDED_MS: u64 = 1000;
/// A fetch of many partitions finds more than its response can hold. This time spares the next fetches a check of the rest.
const CHECKED_MS: u64 = 30_000;
/// After a batch of this size, reading the next header alone is cheaper than copying what lies between.
const SPARSE_BATCH_BYTES: usize = 4096;
const DENSE_CHUNK_BYTES: u64 = 32 * 1024;

/// The bytes of a log that are sent without a check.
#[derive(Clone, Debug, Default)]
pub(crate) struct Trusted {
    /// Two offsets, and when they were appended. The older comes first.
    appended: [Option<(Offset, Timestamp)>; 2],
    checked: Option<(SegmentBytes, Timestamp)>,
}

#[derive(Clone, Debug)]
pub(crate) struct SegmentBytes {
    pub(crate) segment: Offset,
    /// The store's, without which a position means nothing.
    pub(crate) generation: u32,
    pub(crate) bytes: Range<u64>,
}

impl Trusted {
    #[inline(always)]
    pub(super) fn on_append(&mut self, offset: Offset, now: Timestamp) {
        let [_, newer] = self.appended;
        if newer.is_none_or(|(_, time)| now.0.abs_diff(time.0) >= APPENDED_MS / 2) {
            self.appended = [newer, Some((offset, now))];
        }
    }

    /// Whether everything from that offset on has just been appended.
    #[inline]
    pub(crate) fn is_fresh(&self, offset: Offset, now: Timestamp) -> bool {
        let mut marks = self.appended.iter().flatten();
        marks.any(|(first, time)| offset >= *first && now.0.abs_diff(time.0) < APPENDED_MS)
    }

    pub(crate) fn on_checked(&mut self, range: SegmentBytes, now: Timestamp) {
        self.checked = Some((range, now));
    }

    #[inline]
    pub(crate) fn is_checked(&self, range: &SegmentBytes, now: Timestamp) -> bool {
        self.checked.as_ref().is_some_and(|(checked, time)| {
            (checked.segment, checked.generation) == (range.segment, range.generation)
                && checked.bytes.start <= range.bytes.start
                && range.bytes.end <= checked.bytes.end
                && now.0.abs_diff(time.0) < CHECKED_MS
        })
    }
}

/// A check of the headers in a range of a segment.
#[derive(Debug)]
pub(crate) struct OrderCheck {
    bytes: Range<u64>,
    /// The first batch holds this offset, or is the next one after it.
    wanted: Offset,
    /// The segment's offsets and size.
    offsets: Range<Offset>,
    size: u64,
    is_compacted: bool,
}

impl Log {
    /// [`Trusted::is_fresh`] at the time of the last append.
    #[inline]
    pub(crate) fn is_among_last_appends(&self, offset: Offset) -> bool {
        self.trusted.is_fresh(offset, self.active.modified)
    }

    pub(crate) fn order_check(&self, range: &SegmentBytes, wanted: Offset) -> OrderCheck {
        OrderCheck {
            bytes: range.bytes.clone(),
            wanted,
            offsets: self.rest_of_segment(range.segment),
            size: self.segment_size(range.segment),
            is_compacted: self.config.compact || self.may_hold_emptied(range.segment),
        }
    }
}

impl OrderCheck {
    /// The bytes before the first batch that is unreadable or may have a wrong base offset.
    pub(crate) fn ordered_bytes(&self, file: &dyn Source) -> io::Result<u64> {
        let (end, length) = (
            self.size.min(file.length()),
            self.bytes.end - self.bytes.start,
        );
        let chunk_bytes = DENSE_CHUNK_BYTES.min(length + HEADER_BYTES as u64);
        let mut dense = Walk::in_chunks(file, end, chunk_bytes as usize);
        let mut sparse = Walk::in_chunks(file, end, HEADER_BYTES);
        let (mut position, mut next) = (self.bytes.start, None);
        let mut current = dense.header(position)?;
        while let Some(header) = current.filter(|_| position < self.bytes.end) {
            let after = position + header.size() as u64;
            current = match header.size() {
                SPARSE_BATCH_BYTES.. => sparse.header(after)?,
                _ => dense.header(after)?,
            };
            let following = match after == self.size {
                true => Some(self.offsets.end),
                false => current
                    .filter(|it| !it.is_legacy())
                    .map(|it| it.base_offset),
            };
            // Old brokers have written messages whose offsets do not follow each other.
            if !header.is_legacy() && !self.fits(&header, next, following) {
                break;
            }
            (position, next) = (after, Some(header.next_offset()));
        }
        Ok(length.min(position - self.bytes.start))
    }

    /// `next` is where the batch before it ends, unless it is the first of the range. `following` is where the next begins.
    fn fits(&self, header: &Header, next: Option<Offset>, following: Option<Offset>) -> bool {
        let (base, last) = (header.base_offset, header.last_offset());
        if base < next.unwrap_or(self.offsets.start)
            || last >= self.offsets.end
            || last < self.wanted
        {
            return false;
        }
        match following {
            _ if next == Some(base) => true,
            // The reader drops the records before the wanted offset, so a base offset that is too low loses some too.
            Some(following) if base < self.wanted && !self.is_compacted => {
                following == last.plus(1)
            }
            Some(following) => following > last,
            None => next.is_none() && base == self.wanted,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::Builder;
    use crate::types::LeaderEpoch;

    struct File(Vec<u8>);

    impl Source for File {
        fn length(&self) -> u64 {
            self.0.len() as u64
        }

        fn read_at(&self, position: u64, into: &mut [u8]) -> io::Result<usize> {
            io::Read::read(&mut &self.0[position as usize..], into)
        }
    }

    /// How many of these batches of four records are sent to a reader of the first one, in a segment that ends at 100.
    fn sent(bases: &[i64], wanted: i64, is_compacted: bool) -> usize {
        let counts = [10, 2000].map(|value_bytes| {
            let batch = |base: &i64| {
                let mut builder = Builder::new(Offset(*base), LeaderEpoch(0));
                for _ in 0..4 {
                    builder.push(Timestamp(1), None, Some(&vec![7; value_bytes]), &[]);
                }
                builder.finish()
            };
            let file = Vec::from_iter(bases.iter().flat_map(batch));
            let check = OrderCheck {
                bytes: 0..file.len() as u64,
                wanted: Offset(wanted),
                offsets: Offset(0)..Offset(100),
                size: file.len() as u64,
                is_compacted,
            };
            check.ordered_bytes(&File(file)).unwrap() as usize / batch(&0).len()
        });
        assert_eq!(counts[0], counts[1]);
        counts[0]
    }

    #[test]
    fn a_range_ends_before_a_batch_whose_base_offset_has_any_bit_flipped() {
        let intact = [84, 88, 92, 96];
        assert_eq!([84, 87].map(|wanted| sent(&intact, wanted, false)), [4, 4]);
        for (at, bit) in (0..4).flat_map(|at| (0..64).map(move |bit| (at, bit))) {
            let mut bases = intact;
            bases[at] ^= 1 << bit;
            for wanted in [84, 86] {
                assert!(sent(&bases, wanted, false) <= at, "{bases:?} {wanted}");
            }
        }
        assert_eq!(sent(&[84, 88, 92 + 1024, 96], 84, false), 2);
        assert_eq!(sent(&[83, 88, 92, 96], 84, false), 0);
    }

    #[test]
    fn gaps_pass_and_overlaps_do_not() {
        assert_eq!(sent(&[10, 20, 24, 50], 5, true), 4);
        assert_eq!(sent(&[10, 20, 24, 50], 12, true), 4);
        assert_eq!(sent(&[10, 20, 24, 50], 10, false), 4);
        assert_eq!(sent(&[10, 20, 60, 50], 10, true), 2);
    }

    #[test]
    fn appended_and_checked_bytes_are_trusted_only_for_a_while() {
        let mut trusted = Trusted::default();
        assert!(!trusted.is_fresh(Offset(0), Timestamp(0)));
        for ms in 0..5000 {
            trusted.on_append(Offset(ms), Timestamp(ms));
            assert!(trusted.is_fresh(Offset(0.max(ms - 500)), Timestamp(ms)));
            assert!(!trusted.is_fresh(Offset(ms - 1000), Timestamp(ms)));
        }
        assert!(!trusted.is_fresh(Offset(4999), Timestamp(6000)));

        let range = |generation, bytes| SegmentBytes {
            segment: Offset(0),
            generation,
            bytes,
        };
        trusted.on_checked(range(1, 100..200), Timestamp(0));
        assert!(trusted.is_checked(&range(1, 150..200), Timestamp(10)));
        for (other, ms) in [
            (range(1, 100..201), 10),
            (range(2, 100..200), 10),
            (range(1, 100..200), 60_000),
        ] {
            assert!(!trusted.is_checked(&other, Timestamp(ms)));
        }
    }
}
