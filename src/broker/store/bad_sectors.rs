//! Lets a scrub read past bad sectors, which then look like any other corruption and are repaired from a replica. Writing
//! a sector makes the device remap it.

use super::files::FileSource;
use super::is_of_the_disk;
use crate::io::PAGE_BYTES_MIN;
use crate::log::Source;
use crate::sorted::SortedMap;
use std::cell::RefCell;
use std::io;

/// So many failed reads in one step of a scrub give up one page each.
const SINGLE_PAGES: usize = 64;
/// A failed read may take seconds, so what each further one gives up doubles after this many.
const FAILURES_PER_DOUBLING: usize = 16;
/// More than this, by when 512 MiB are given up, are taken for a failing disk.
const FAILURES_MAX: usize = 256;

/// A file whose unreadable pages read as zeros. Direct reads give up whole pages too, because the repair that follows them
/// goes through the page cache.
pub(super) struct PastBadSectors<'a> {
    file: &'a dyn Source,
    /// Asked only after a read has failed.
    page_bytes: Box<dyn Fn() -> u64 + 'a>,
    /// The end of each unreadable range, by its start.
    unreadable: RefCell<SortedMap<u64, u64>>,
}

impl<'a> PastBadSectors<'a> {
    pub(super) fn new(file: &'a FileSource<'_>) -> PastBadSectors<'a> {
        PastBadSectors {
            file,
            page_bytes: Box::new(|| file.page_bytes()),
            unreadable: RefCell::default(),
        }
    }
}

impl Source for PastBadSectors<'_> {
    fn length(&self) -> u64 {
        self.file.length()
    }

    fn read_at(&self, position: u64, into: &mut [u8]) -> io::Result<usize> {
        let mut unreadable = self.unreadable.borrow_mut();
        let known = unreadable
            .iter()
            .find(|(start, end)| (**start..**end).contains(&position));
        let end = match known.map(|(_, end)| *end) {
            Some(end) => end,
            None => {
                match self.file.read_at(position, into) {
                    Err(error) if is_of_the_disk(&error) => {}
                    read => return read,
                }
                let page_bytes = (self.page_bytes)();
                let page = position - position % page_bytes;
                let in_page = into.len().min((page + page_bytes - position) as usize);
                let read = self.file.read_at(position, &mut into[..in_page]);
                let failures = unreadable.len();
                if failures == FAILURES_MAX || !read.as_ref().is_err_and(is_of_the_disk) {
                    return read;
                }
                let doublings = (failures + 1)
                    .saturating_sub(SINGLE_PAGES)
                    .div_ceil(FAILURES_PER_DOUBLING);
                let end = page + page_bytes.max(PAGE_BYTES_MIN << doublings);
                unreadable.insert(page, end);
                end
            }
        };
        let count =
            (into.len() as u64).min(end.min(self.length()).saturating_sub(position)) as usize;
        into[..count].fill(0);
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ops::Range;

    const PAGE_BYTES: u64 = 4096;

    /// A file of ones, in which reads of these bytes fail.
    struct Failing(Range<u64>);

    impl Source for Failing {
        fn length(&self) -> u64 {
            self.0.end + 100 * PAGE_BYTES
        }

        fn read_at(&self, position: u64, into: &mut [u8]) -> io::Result<usize> {
            if position < self.0.end && self.0.start < position + into.len() as u64 {
                return Err(io::Error::from_raw_os_error(5));
            }
            into.fill(1);
            Ok(into.len())
        }
    }

    fn with_pages(file: &Failing, page_bytes: u64) -> PastBadSectors<'_> {
        PastBadSectors {
            file,
            page_bytes: Box::new(move || page_bytes),
            unreadable: RefCell::default(),
        }
    }

    fn zeros(file: &Failing, page_bytes: u64) -> io::Result<Vec<u64>> {
        let (source, mut bytes) = (
            with_pages(file, page_bytes),
            vec![2; file.length() as usize],
        );
        let mut position = 0;
        while position < bytes.len() {
            position += source.read_at(position as u64, &mut bytes[position..])?;
        }
        Ok((0..file.length())
            .filter(|at| bytes[*at as usize] != 1)
            .collect())
    }

    #[test]
    fn only_the_bad_page_is_zeroed() {
        for page_bytes in [4 << 10, 16 << 10, 64 << 10] {
            let bad = 3 * page_bytes - 1000;
            let zeros = zeros(&Failing(bad..bad + 1), page_bytes).unwrap();
            assert!(
                zeros.into_iter().eq(2 * page_bytes..3 * page_bytes),
                "{page_bytes}"
            );
        }
    }

    #[test]
    fn a_large_bad_area_is_zeroed_with_little_beyond_it() {
        let zeros = zeros(&Failing(0..300 * PAGE_BYTES), PAGE_BYTES)
            .unwrap()
            .len() as u64;
        assert!(
            (300 * PAGE_BYTES..320 * PAGE_BYTES).contains(&zeros),
            "{zeros}"
        );
    }

    #[test]
    fn a_failing_disk_stays_an_error() {
        let file = Failing(0..1 << 30);
        for page_bytes in [4 << 10, 64 << 10] {
            let source = with_pages(&file, page_bytes);
            let mut pages = (0..1 << 30).step_by(1 << 20);
            assert!(pages.any(|position| source.read_at(position, &mut [0]).is_err()));
        }
    }
}
