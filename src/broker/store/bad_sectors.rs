//! Lets a scrub read past bad sectors, which then look like any other corruption and are repaired from a replica. Writing
//! a sector makes the device remap it.

use super::is_of_the_disk;
use crate::log::Source;
use crate::sorted::SortedMap;
use std::cell::RefCell;
use std::io;

const PAGE_BYTES: u64 = 4096;
/// So many failed reads in one step of a scrub give up one page each.
const SINGLE_PAGES: usize = 64;
/// A failed read may take seconds, so what each further one gives up doubles after this many.
const FAILURES_PER_DOUBLING: usize = 16;
/// More than this, by when 512 MiB are given up, are taken for a failing disk.
const FAILURES_MAX: usize = 256;

/// A file whose unreadable pages read as zeros.
pub(super) struct PastBadSectors<'a> {
    file: &'a dyn Source,
    /// The end of each unreadable range, by its start.
    unreadable: RefCell<SortedMap<u64, u64>>,
}

impl<'a> PastBadSectors<'a> {
    pub(super) fn new(file: &'a dyn Source) -> PastBadSectors<'a> {
        PastBadSectors {
            file,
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
                let page = position - position % PAGE_BYTES;
                let in_page = into.len().min((page + PAGE_BYTES - position) as usize);
                let read = match self.file.read_at(position, into) {
                    Err(error) if is_of_the_disk(&error) => {
                        self.file.read_at(position, &mut into[..in_page])
                    }
                    read => read,
                };
                let failures = unreadable.len();
                if failures == FAILURES_MAX || !read.as_ref().is_err_and(is_of_the_disk) {
                    return read;
                }
                let doublings = (failures + 1)
                    .saturating_sub(SINGLE_PAGES)
                    .div_ceil(FAILURES_PER_DOUBLING);
                let end = page + (PAGE_BYTES << doublings);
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

    fn zeros(file: &Failing) -> io::Result<Vec<u64>> {
        let (source, mut bytes) = (PastBadSectors::new(file), vec![2; file.length() as usize]);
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
        assert_eq!(
            zeros(&Failing(9000..9001)).unwrap(),
            Vec::from_iter(8192..12288)
        );
    }

    #[test]
    fn a_large_bad_area_is_zeroed_with_little_beyond_it() {
        let zeros = zeros(&Failing(0..300 * PAGE_BYTES)).unwrap().len() as u64;
        assert!(
            (300 * PAGE_BYTES..320 * PAGE_BYTES).contains(&zeros),
            "{zeros}"
        );
    }

    #[test]
    fn a_failing_disk_stays_an_error() {
        let file = Failing(0..1 << 30);
        let source = PastBadSectors::new(&file);
        let mut pages = (0..1 << 30).step_by(1 << 20);
        assert!(pages.any(|position| source.read_at(position, &mut [0]).is_err()));
    }
}
