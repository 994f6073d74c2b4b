//! Reads and writes the checksums of a log's transaction indexes (`log::abort_checksums`).

use super::{Background, Store, files, jobs};
use crate::io::Disk;
use crate::job::Operations;
use crate::log::Log;
use crate::log::abort_checksums::{self, FILE_NAME};
use std::path::Path;

/// A file that cannot be read counts as missing.
pub(super) fn read(disk: &dyn Disk, directory: &Path, log: &mut Log) {
    if let Ok(file) = files::read_whole(disk, &directory.join(FILE_NAME)) {
        abort_checksums::load(log, &file);
    }
}

/// Updates the file when the log rolls or closes.
pub(super) fn write(store: &mut Store, out: &mut Operations) {
    if store.in_flight.is_on_shard()
        && !store.is_offline()
        && !store
            .in_flight
            .has(|it| matches!(it, Background::AbortChecksums))
        && let Some(content) = abort_checksums::begin_write(&mut store.log)
    {
        let path = store.directory.join(FILE_NAME);
        store.in_flight.submit(
            Background::AbortChecksums,
            jobs::Note { path, content },
            out,
        );
    }
}
