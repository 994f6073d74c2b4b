//! Saves the records that a truncation is about to remove.
//!
//! Whole segments are renamed into the entry, so at most the tail of one segment is copied. They leave the log newest
//! first, like in the truncation itself. A full disk or an eviction does not stop the truncation, but any other
//! failure does.

use super::tail::synced_end_name;
use super::{Reason, create_entry, length, reserve, warn};
use crate::batch::{HEADER_BYTES, Header};
use crate::io::{Disk, OpenMode};
use crate::log::{self, FileKind, Loaded};
use crate::store::files::{self, FileSource};
use crate::store::full_disk::is_disk_full;
use crate::types::{Offset, Timestamp};
use millstream_formats::internal::ColdSort;
use std::io::{Error, ErrorKind, Result};
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Bytes copied at once.
const COPY_BYTES: u64 = 1 << 20;

/// The bytes that a segment loses.
struct Removed {
    base: Offset,
    file_name: String,
    bytes: Range<u64>,
    /// The file itself leaves the log.
    is_dropped: bool,
}

/// Quarantines what `loaded` removes from the log in `directory`, and notes the entry in the log.
pub(in crate::store) fn save_truncated(
    disk: &dyn Disk,
    directory: &Path,
    loaded: &mut Loaded,
    recovery_point: Offset,
    reason: Reason,
    now: Timestamp,
) -> Result<()> {
    // A power failure tears nothing that was synced: there, intact batches may follow a damaged header.
    let may_be_torn = reason == Reason::Damaged && loaded.log.log_end() >= recovery_point;
    let saved = removed_parts(disk, directory, loaded).and_then(|parts| {
        if parts.is_empty() || may_be_torn && is_torn_tail(disk, directory, &parts)? {
            return Ok(());
        }
        loaded.log.has_quarantined = true;
        let synced_end = loaded.log.damage.as_ref().and_then(|it| it.synced_end);
        let entry = save(disk, directory, &parts, synced_end, reason, now)?;
        if reason == Reason::Damaged {
            loaded.log.damage.get_or_insert_default().quarantine_entry = Some(entry);
        }
        Ok(())
    });
    match saved {
        Err(error) if is_disk_full(&error) => {
            error!(
                "truncating {} below its high watermark without a complete copy in quarantine: {error}",
                directory.display()
            );
            Ok(())
        }
        saved => saved.inspect_err(|error| {
            let path = directory.display();
            error!("failed to quarantine the records that truncating {path} would remove: {error}");
        }),
    }
}

/// Newest first.
fn removed_parts(disk: &dyn Disk, directory: &Path, loaded: &Loaded) -> Result<Vec<Removed>> {
    let dropped = loaded.drop_segments.iter().map(|base| (*base, 0, true));
    let shortened = loaded.cut.map(|(base, kept)| (base, kept, false));
    let mut parts = Vec::new();
    for (base, start, is_dropped) in dropped.chain(shortened) {
        let file_name = log::file_name(base, FileKind::Log);
        let bytes = start..length(disk, &directory.join(&file_name))?;
        parts.push(Removed {
            base,
            file_name,
            bytes,
            is_dropped,
        });
    }
    if parts.iter().all(|part| part.bytes.is_empty()) {
        parts.clear();
    }
    parts.cold_sort_by(|a, b| b.file_name.cmp(&a.file_name));
    Ok(parts)
}

/// Whether all that goes is an end without a whole batch at its start or an intact one later, as a power failure leaves it.
fn is_torn_tail(disk: &dyn Disk, directory: &Path, parts: &[Removed]) -> Result<bool> {
    let [part] = parts else {
        return Ok(false);
    };
    let file = disk.open(&directory.join(&part.file_name), OpenMode::Read)?;
    let mut header = [0; HEADER_BYTES];
    let count = disk.read_at(&file, part.bytes.start, &mut header)?;
    let header = Header::find(&header[..count]);
    let is_torn =
        header.is_none_or(|header| part.bytes.start + header.size() as u64 > part.bytes.end);
    Ok(is_torn
        && !log::has_intact_batch(&FileSource::new(disk, file)?, part.base, part.bytes.start)?)
}

fn save(
    disk: &dyn Disk,
    directory: &Path,
    parts: &[Removed],
    synced_end: Option<Offset>,
    reason: Reason,
    now: Timestamp,
) -> Result<PathBuf> {
    require_room(disk, directory, 0)?;
    let entry = create_entry(directory, reason, now, |entry| disk.create_directory(entry))?;
    let filled = fill(disk, directory, parts, synced_end, &entry);
    let saved = filled.and(disk.sync_directory(&entry));
    let is_missing = |error: &Error| error.kind() == ErrorKind::NotFound;
    if saved.as_ref().is_err_and(is_missing) && disk.list(&entry).as_ref().is_err_and(is_missing) {
        // A sweep or a purge has deleted the entry, as it would have once the entry was complete.
        return Ok(entry);
    }
    if saved.as_ref().is_err_and(|error| !is_disk_full(error)) {
        // The next attempt copies again what the log still has.
        for part in parts {
            if length(disk, &directory.join(&part.file_name)).is_ok() {
                let _ = disk.unlink(&entry.join(&part.file_name));
            }
        }
    }
    if saved.is_err() && super::segment_bytes(disk, &entry).is_ok_and(|bytes| bytes == 0) {
        // An empty entry that stays expires like any other.
        let _ = files::remove_directory_with_files(disk, &entry);
    } else {
        warn(directory, &entry, reason);
    }
    saved.map(|()| entry)
}

fn fill(
    disk: &dyn Disk,
    directory: &Path,
    parts: &[Removed],
    synced_end: Option<Offset>,
    entry: &Path,
) -> Result<()> {
    if let Some(id) = files::read_if_there(disk, &directory.join(files::PARTITION_METADATA))? {
        files::replace(disk, &entry.join(files::PARTITION_METADATA), &id)?;
    }
    if let Some(end) = synced_end {
        disk.open(&entry.join(synced_end_name(end)), OpenMode::Create)?;
    }
    files::sync_parent(disk, entry)?;
    for part in parts {
        let (from, to) = (directory.join(&part.file_name), entry.join(&part.file_name));
        if part.is_dropped {
            match disk.rename(&from, &to) {
                Ok(()) => continue,
                // The partition's directory is a mount point, or a link to another volume.
                Err(error) if error.kind() == ErrorKind::CrossesDevices => {}
                Err(error) => return Err(error),
            }
        }
        if !part.bytes.is_empty() {
            require_room(disk, entry, part.bytes.end - part.bytes.start)?;
            if let Err(error) = copy(disk, &from, part.bytes.clone(), &to) {
                files::unlink_if_there(disk, &to)?;
                return Err(error);
            }
        }
    }
    Ok(())
}

/// A new entry may use half of the reserve: the next sweep restores it at the cost of the oldest entries.
fn require_room(disk: &dyn Disk, directory: &Path, bytes: u64) -> Result<()> {
    let space = disk.space(directory);
    if space.is_ok_and(|space| space.total > 0 && space.usable < bytes + reserve(space) / 2) {
        return Err(ErrorKind::StorageFull.into());
    }
    Ok(())
}

fn copy(disk: &dyn Disk, from: &Path, bytes: Range<u64>, to: &Path) -> Result<()> {
    let source = disk.open(from, OpenMode::Read)?;
    let target = disk.open(to, OpenMode::CreateNew)?;
    let mut buffer = vec![0; COPY_BYTES.min(bytes.end - bytes.start) as usize];
    let mut position = bytes.start;
    while position < bytes.end {
        let count = disk.read_at(&source, position, &mut buffer)?;
        if count == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        files::write_all_at(disk, &target, position - bytes.start, &buffer[..count])?;
        position += count as u64;
    }
    disk.sync(&target)
}
