//! Reads that fail. An I/O error takes the log directory offline, as for a write, so that another replica leads.

use super::{Store, is_of_the_disk};
use crate::io::File;
use std::io;

impl Store {
    /// Notes a failed read, and returns its cause for the log.
    pub(super) fn note_read_error(&mut self, error: &io::Error) -> String {
        self.has_read_fault |= is_of_the_disk(error);
        error.to_string()
    }

    /// Whether the disk has failed a read of this store.
    pub(crate) fn has_read_fault(&self) -> bool {
        self.has_read_fault
    }

    /// Whether this is one of the store's open segment files.
    pub(crate) fn has_open(&self, file: &File) -> bool {
        let mut open = self.sealed.values().chain([&self.active]);
        open.any(|segment| segment.number() == file.number())
    }
}
