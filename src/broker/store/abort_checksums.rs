//! Reads and writes the checksums of a log's transaction indexes (`log::abort_checksums`).

use super::{Background, Store, files, jobs};
use crate::io::Disk;
use crate::job::Operations;
use crate::log::Log;
use crate::log::abort_checksums::FILE_NAME;
use std::path::Path;

/// A file that cannot be read counts as missing.
pub(super) fn read(disk: &dyn Disk, directory: &Path, log: &mut Log) {
    if let Ok(file) = files::read_whole(disk, &directory.join(FILE_NAME)) {
        log.load_abort_checksums(&file);
    }
}

impl Store {
    /// Updates the file when the log rolls or closes.
    pub(super) fn write_abort_checksums(&mut self, out: &mut Operations) {
        if self.in_flight.is_on_shard()
            && !self.is_offline()
            && !self
                .in_flight
                .has(|it| matches!(it, Background::AbortChecksums))
            && let Some(content) = self.log.begin_abort_checksums_write()
        {
            let path = self.directory.join(FILE_NAME);
            self.in_flight.submit(
                Background::AbortChecksums,
                jobs::Note { path, content },
                out,
            );
        }
    }
}
