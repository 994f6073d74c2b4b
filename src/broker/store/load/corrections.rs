//! Undoes flipped bits in the segments of an only copy. Each write changes one bit, so a crash cannot tear it.

use crate::io::{Disk, OpenMode};
use crate::log::{self, FileKind, Found, Loaded, Log};
use crate::store::files::{self, FileSource};
use std::io::Result;
use std::path::Path;

/// The most bits that one opening corrects by their CRC. Each repeats the recovery.
pub(super) const FLIPPED_BITS_MAX: usize = 16;

/// Writes the headers with which the log was opened.
pub(super) fn write_restored_headers(disk: &dyn Disk, directory: &Path, log: &Log) -> Result<()> {
    for restored in log.damage.iter().flat_map(|damage| &damage.headers) {
        let name = log::file_name(restored.segment, FileKind::Log);
        overwrite(
            disk,
            &directory.join(&name),
            restored.position,
            &restored.header.encode(),
        )?;
        warn!(
            directory = %directory.display(),
            "restored the corrupt batch header at byte {} of {name}",
            restored.position
        );
    }
    Ok(())
}

/// Corrects the batch at which a load would truncate the log, if one of its bits has flipped. Returns whether it has.
pub(super) fn correct_flipped_bit(
    disk: &dyn Disk,
    directory: &Path,
    loaded: &Loaded,
) -> Result<bool> {
    let is_faulty = loaded
        .found
        .iter()
        .any(|it| matches!(it, Found::Cut { .. }));
    let Some((segment, position)) = loaded.cut.filter(|_| is_faulty) else {
        return Ok(false);
    };
    let name = log::file_name(segment, FileKind::Log);
    let path = directory.join(&name);
    let file = FileSource::new(disk, disk.open(&path, OpenMode::Read)?)?;
    let is_last = loaded.drop_segments.is_empty();
    let Some(correction) = log::find_flipped_bit(&file, segment, position, is_last)? else {
        return Ok(false);
    };
    overwrite(disk, &path, correction.position, &[correction.byte])?;
    warn!(
        directory = %directory.display(),
        "corrected a flipped bit at byte {} of {name}",
        correction.position
    );
    Ok(true)
}

fn overwrite(disk: &dyn Disk, path: &Path, position: u64, bytes: &[u8]) -> Result<()> {
    let file = disk.open(path, OpenMode::Write)?;
    let modified_ms = disk.info(&file)?.modified_ms;
    files::write_all_at(disk, &file, position, bytes)?;
    // Retention goes by this time. Only the file's owner may set it.
    let _ = disk.set_modified(&file, modified_ms);
    disk.sync(&file)
}
