//! Reads a segment for a coordinator's load, by file position.
//!
//! No CRC covers a base offset, and compaction leaves gaps, so a corrupt one shows only by being out of order. A load that
//! continued at that offset would skip records. The CRC still proves the batch's records, so they are replayed in their place.

use crate::batch::{self, HEADER_BYTES, Header};
use crate::io::FileRange;
use crate::job::jobs;
use crate::store::files;
use crate::types::Offset;
use bytes::Bytes;
use std::io::Result;
use std::ops::Range;

/// A read ends with the batch that takes its decompressed records beyond this size.
const INFLATED_READ_BYTES_MAX: usize = 4 << 20;

/// Each with its decompressed records.
pub(crate) type Batches = Vec<(Header, Bytes)>;

#[derive(Debug)]
pub(crate) struct Cursor {
    unread: FileRange,
    /// Whether `unread` is known to end with its segment.
    ends_segment: bool,
    order: Order,
}

#[derive(Debug)]
struct Order {
    /// The unread batches lie within these offsets.
    offsets: Range<Offset>,
    is_past_first: bool,
    is_any_corrupt: bool,
}

jobs! {
    /// Reads the next batches: at least one, and otherwise `bytes_max` at most.
    ReadOn(disk, cursor: Cursor, bytes_max: u64) in Disk -> Result<(Batches, Cursor)> {
        cursor.read_on(bytes_max, |range| files::read_range(disk, range))
    }
}

impl Cursor {
    pub(super) fn new(unread: FileRange, offsets: Range<Offset>, ends_segment: bool) -> Cursor {
        Cursor {
            unread,
            ends_segment,
            order: Order::new(offsets),
        }
    }

    pub(super) fn has_more(&self) -> bool {
        self.ends_segment && self.unread.length > 0
    }

    /// Where a lookup continues.
    pub(super) fn next_offset(&self) -> Offset {
        // A lookup within the segment could find the corrupt batch again.
        match self.order.is_any_corrupt && self.ends_segment && !self.has_more() {
            true => self.order.offsets.end,
            false => self.order.offsets.start,
        }
    }

    fn read_on(
        mut self,
        mut bytes_max: u64,
        read: impl Fn(&FileRange) -> Result<Vec<u8>>,
    ) -> Result<(Batches, Cursor)> {
        let mut bytes = read(&self.next_range(bytes_max))?;
        if let Some(size) = Header::find(&bytes).map(|first| first.size() as u64)
            && size > bytes_max
            && size <= self.unread.length
        {
            (bytes, bytes_max) = (read(&self.next_range(size))?, size);
        }
        let (mut batches, mut inflated) = (Vec::new(), 0);
        for (position, header) in batch::scan(&bytes[..bytes.len().min(bytes_max as usize)]) {
            let (whole, rest) = bytes[position..].split_at(header.size());
            let (mut header, records) = files::decode_batch(&header, whole)?;
            let successor = Header::find(rest).map(|it| it.base_offset);
            self.order.restore(&mut header, successor);
            self.unread.position += whole.len() as u64;
            self.unread.length -= whole.len() as u64;
            inflated += records.len();
            batches.push((header, records));
            if inflated > INFLATED_READ_BYTES_MAX {
                break;
            }
        }
        Ok((batches, self))
    }

    /// Includes the header that follows any batch within `length`.
    fn next_range(&self, length: u64) -> FileRange {
        FileRange {
            length: self.unread.length.min(length + HEADER_BYTES as u64),
            ..self.unread.clone()
        }
    }
}

impl Order {
    fn new(offsets: Range<Offset>) -> Order {
        Order {
            offsets,
            is_past_first: false,
            is_any_corrupt: false,
        }
    }

    /// Passes a batch. If it is out of order, it gets the lowest base offset that it can have.
    fn restore(&mut self, header: &mut Header, successor: Option<Offset>) {
        let bound = successor.filter(|base| self.offsets.contains(base));
        // The log may start within the first batch.
        let start = match std::mem::replace(&mut self.is_past_first, true) {
            true => header.base_offset,
            false => header.last_offset(),
        };
        if start < self.offsets.start || header.next_offset() > bound.unwrap_or(self.offsets.end) {
            (header.base_offset, self.is_any_corrupt) = (self.offsets.start, true);
        }
        self.offsets.start = header.next_offset();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::Builder;
    use crate::io::{Closer, File};
    use crate::types::{LeaderEpoch, Timestamp};

    struct NoCloser;

    impl Closer for NoCloser {
        fn close(&self, _: i32) {}
    }

    /// The base offsets that a load sees in a segment for the offsets 10 to 39, and where it continues.
    fn load(bases: &[i64], bytes_max: u64) -> (Vec<i64>, i64) {
        let batch = |&base| {
            let mut builder = Builder::new(Offset(base), LeaderEpoch(0));
            builder.push(Timestamp(0), None, None, &[]);
            builder.finish()
        };
        let bytes: Vec<u8> = bases.iter().flat_map(batch).collect();
        let read =
            |it: &FileRange| Ok(bytes[it.position as usize..][..it.length as usize].to_vec());
        let range = FileRange {
            file: File::new(0, std::sync::Arc::new(NoCloser)),
            position: 0,
            length: bytes.len() as u64,
        };
        let mut cursor = Cursor::new(range, Offset(10)..Offset(40), true);
        let mut seen = Vec::new();
        while cursor.has_more() {
            let batches;
            (batches, cursor) = cursor.read_on(bytes_max, read).unwrap();
            assert!(!batches.is_empty());
            seen.extend(batches.iter().map(|it| it.0.base_offset.0));
        }
        (seen, cursor.next_offset().0)
    }

    #[test]
    fn gaps_of_compaction_stay() {
        for bytes_max in [1, 1000] {
            assert_eq!(load(&[12, 13, 30], bytes_max), (vec![12, 13, 30], 31));
        }
    }

    #[test]
    fn a_corrupt_offset_neither_skips_nor_repeats_a_batch() {
        let outside = [3, 44, 1 << 24].into_iter();
        let outside = outside.flat_map(|corrupt| [0, 1, 2].map(|at| (at, corrupt)));
        for (at, corrupt) in outside.chain([(0, 26), (1, 27)]) {
            let mut bases = [10, 11, 12];
            bases[at] = corrupt;
            for bytes_max in [1, 100, 150, 1000] {
                assert_eq!(load(&bases, bytes_max), (vec![10, 11, 12], 40), "{bases:?}");
            }
        }
    }
}
