//! Lets a scrub read past bad sectors, which then look like any other corruption and are repaired from a replica. Writing
//! a sector makes the device remap it.

use super::is_of_the_disk;
use crate::log::Source;
use crate::sorted::SortedSet;
use std::cell::RefCell;
use std::io;

const PAGE_BYTES: u64 = 4096;
/// More unreadable pages than this in one step of a scrub are taken for a failing disk.
const PAGES_MAX: usize = 64;

/// A file whose unreadable pages read as zeros.
pub(super) struct PastBadSectors<'a> {
    file: &'a dyn Source,
    unreadable: RefCell<SortedSet<u64>>,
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
        let page = position / PAGE_BYTES;
        let count = into
            .len()
            .min((PAGE_BYTES - position % PAGE_BYTES) as usize);
        let mut unreadable = self.unreadable.borrow_mut();
        if !unreadable.contains(&page) {
            let read = match self.file.read_at(position, into) {
                Err(error) if is_of_the_disk(&error) => {
                    self.file.read_at(position, &mut into[..count])
                }
                read => read,
            };
            match read {
                Err(error) if is_of_the_disk(&error) && unreadable.len() < PAGES_MAX => {
                    unreadable.insert(page);
                }
                read => return read,
            }
        }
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
            100 * PAGE_BYTES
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
    fn only_the_bad_page_is_zeroed_and_a_failing_disk_stays_an_error() {
        assert_eq!(
            zeros(&Failing(9000..9001)).unwrap(),
            Vec::from_iter(8192..12288)
        );
        assert!(zeros(&Failing(0..65 * PAGE_BYTES)).is_err());
    }
}
