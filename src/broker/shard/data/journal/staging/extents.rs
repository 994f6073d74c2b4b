//! Where the positions of a journal lie in its file.
//!
//! Linux writes every dirty page of a file back in one burst, which delays syncs and reads. So the journal reuses the
//! lowest extent that is free, and dirties only as much of its file as it needs at once. A replay does not depend on the
//! order of pages.

use crate::store::journal::staging::PAGE_BYTES;
use std::collections::VecDeque;

/// A file has at least so many extents unless it has fewer pages, and fewer than twice as many.
const EXTENTS: u64 = 32;

#[derive(Default)]
pub(super) struct Extents {
    extent_bytes: u64,
    /// Of all whole extents.
    capacity: u64,
    /// The position at which the first of `in_use` begins.
    start: u64,
    /// Their numbers in the file, in the order of their positions.
    in_use: VecDeque<u8>,
    /// A bit for each of those.
    taken: u64,
}

impl Extents {
    pub(super) fn new(file_bytes: u64) -> Extents {
        let extent_bytes = (file_bytes / PAGE_BYTES / EXTENTS).max(1) * PAGE_BYTES;
        Extents {
            extent_bytes,
            capacity: file_bytes / extent_bytes * extent_bytes,
            ..Extents::default()
        }
    }

    /// The position up to which the file has room.
    pub(super) fn limit(&self) -> u64 {
        self.start + self.capacity
    }

    /// Frees the extents that end at or before this position.
    #[inline]
    pub(super) fn release(&mut self, position: u64) {
        while self.start + self.extent_bytes <= position
            && let Some(number) = self.in_use.pop_front()
        {
            self.taken &= !(1 << number);
            self.start += self.extent_bytes;
        }
    }

    /// The place in the file for bytes at this position, and how many of them are contiguous there.
    #[inline]
    pub(super) fn locate(&mut self, position: u64, bytes: u64) -> (u64, u64) {
        assert!(position + bytes <= self.limit(), "the journal has room");
        let offset = position - self.start;
        while (self.in_use.len() as u64) * self.extent_bytes < offset + bytes {
            let number = self.taken.trailing_ones() as u8;
            self.taken |= 1 << number;
            self.in_use.push_back(number);
        }
        let (mut index, within) = (
            (offset / self.extent_bytes) as usize,
            offset % self.extent_bytes,
        );
        let place = u64::from(self.in_use[index]) * self.extent_bytes + within;
        let mut contiguous = self.extent_bytes - within;
        while contiguous < bytes && self.in_use[index + 1] == self.in_use[index] + 1 {
            (index, contiguous) = (index + 1, contiguous + self.extent_bytes);
        }
        (place, contiguous.min(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pinned_pages_are_never_overwritten_and_few_others_are_touched() {
        for file_pages in [16, 63, 95, 1024] {
            let (mut extents, mut head) = (Extents::new(file_pages * PAGE_BYTES), 0u64);
            // By page of the file: the position that it was last written for.
            let (mut written, mut released) = (vec![None; file_pages as usize], 0);
            // The second phase is a stall of the disk, which fills the file.
            for (pinned_pages, touched_max) in [
                (2, file_pages / 8 + 6),
                (file_pages - 1, file_pages),
                (2, file_pages),
            ] {
                for round in 0..3 * file_pages {
                    released = head.saturating_sub(pinned_pages * PAGE_BYTES).max(released);
                    extents.release(released);
                    let end = extents.limit().min(head + (1 + round % 3) * PAGE_BYTES);
                    while head < end {
                        let (place, bytes) = extents.locate(head, end - head);
                        for page in place / PAGE_BYTES..(place + bytes) / PAGE_BYTES {
                            let earlier = written[page as usize].replace(head);
                            assert!(earlier.is_none_or(|it| it + PAGE_BYTES <= released));
                            assert!(page < touched_max, "{page} of {file_pages}");
                            head += PAGE_BYTES;
                        }
                    }
                }
            }
            assert!(written.iter().flatten().count() as u64 >= file_pages - file_pages / 32);
            extents.release(head);
            assert!(extents.taken.count_ones() <= 1);
        }
    }
}
