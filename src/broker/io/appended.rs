//! A copy of a small append, so that readers at the end of the log get it without a system call.

use super::handle::{File, FileIdentity};
use super::operation::FileRange;
use super::pieces::Pieces;

/// Bytes that are in a file. It does not keep the file open.
///
/// Completed appends never change under one [`File`]: truncation and compaction open the segment anew. So a copy needs
/// no invalidation.
#[derive(Debug)]
pub(crate) struct AppendedBytes {
    file: FileIdentity,
    position: u64,
    bytes: Vec<u8>,
}

impl AppendedBytes {
    /// Copies an append that has completed at `position`.
    pub(crate) fn new(file: &File, position: u64, pieces: &Pieces) -> AppendedBytes {
        AppendedBytes {
            file: file.identity(),
            position,
            bytes: pieces.to_vec(),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// The content of `range`, if all of it is here.
    pub(crate) fn get(&self, range: &FileRange) -> Option<&[u8]> {
        if !self.file.is_of(&range.file) {
            return None;
        }
        let start = usize::try_from(range.position.checked_sub(self.position)?).ok()?;
        let rest = self.bytes.get(start..)?;
        rest.get(..usize::try_from(range.length).ok()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::Closer;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    #[derive(Default)]
    struct Closed(AtomicBool);

    impl Closer for Closed {
        fn close(&self, _: i32) {
            self.0.store(true, Relaxed);
        }
    }

    fn range(file: &File, position: u64, length: u64) -> FileRange {
        FileRange {
            file: file.clone(),
            position,
            length,
        }
    }

    #[test]
    fn only_ranges_within_the_append_are_served() {
        let file = File::new(3, Arc::new(Closed::default()));
        let appended = AppendedBytes::new(&file, 100, &Pieces::from(&b"abcdef"[..]));
        assert_eq!(appended.get(&range(&file, 100, 6)), Some(&b"abcdef"[..]));
        assert_eq!(appended.get(&range(&file, 102, 3)), Some(&b"cde"[..]));
        for (position, length) in [(99, 3), (104, 3), (107, 1), (100, u64::MAX)] {
            assert_eq!(appended.get(&range(&file, position, length)), None);
        }
    }

    #[test]
    fn a_copy_neither_keeps_its_file_open_nor_serves_one_that_reuses_the_descriptor() {
        let closed = Arc::new(Closed::default());
        let file = File::new(3, closed.clone());
        let appended = AppendedBytes::new(&file, 0, &Pieces::from(&b"abc"[..]));
        drop(file);
        assert!(closed.0.load(Relaxed));
        let reopened = File::new(3, closed);
        assert_eq!(appended.get(&range(&reopened, 0, 3)), None);
    }
}
