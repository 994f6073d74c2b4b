//! Changes the segments of an only copy so that a corrupt batch does not cost the intact ones after it.
//!
//! A correction changes one bit, and a removal replaces the file, so a crash can tear neither.

use crate::io::{Disk, OpenMode};
use crate::log::{self, Corruption, FileKind, Found, Loaded, Log, Source, Stage};
use crate::store::files::{self, FileSource};
use crate::store::{quarantine, splice};
use crate::types::{Offset, Timestamp};
use std::io::{Error, Result};
use std::ops::Range;
use std::path::Path;

/// The most bits that one opening corrects. Each repeats the recovery.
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

/// Corrects the batch at which a load would truncate the log, if it has a flipped bit that is proven. Returns whether it has.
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
    let Some((position, byte)) =
        log::find_flipped_bit(&file, position)?.and_then(|it| it.correction())
    else {
        return Ok(false);
    };
    overwrite(disk, &path, position, &[byte])?;
    warn!(directory = %directory.display(), "corrected a flipped bit at byte {position} of {name}");
    Ok(true)
}

/// Fails if a load would truncate the log at damage that was synced, and so give up intact batches. No torn write explains it.
pub(super) fn check_no_loss<'a>(
    directory: &Path,
    loaded: &Loaded,
    source: impl Fn(Offset, FileKind) -> Option<&'a dyn Source>,
) -> Result<()> {
    let cut = loaded.found.iter().find_map(|found| match *found {
        Found::Cut {
            segment,
            position,
            fault,
            durable,
            ..
        } => Some((segment, position, fault, durable)),
        _ => None,
    });
    let Some((segment, position, fault, durable)) = cut else {
        return Ok(());
    };
    // Closing a segment syncs it, and ends with the snapshot after it.
    let next = loaded.drop_segments.iter().min();
    if !durable
        && next
            .and_then(|it| source(*it, FileKind::Snapshot))
            .is_none()
    {
        return Ok(());
    }
    let dropped = loaded.drop_segments.iter().map(|base| (*base, 0));
    for (base, start) in dropped.chain([(segment, position)]) {
        if let Some(file) = source(base, FileKind::Log)
            && log::has_intact_batch(file, base, start)?
        {
            let path = directory.join(log::file_name(segment, FileKind::Log));
            return Err(Error::other(format!(
                "{path} is damaged at offset {offset} ({fault}), and no other replica has the intact records that follow. \
                 Restore the file, or give up its records from that offset on with `truncate -s {position} '{path}'`",
                path = path.display(),
                offset = loaded.log.log_end(),
            )));
        }
    }
    Ok(())
}

/// Moves the corrupt batches of the first segment that has any to the quarantine. Returns their offsets.
pub(super) fn remove_batches(
    disk: &dyn Disk,
    directory: &Path,
    log: &Log,
    now: Timestamp,
) -> Result<Vec<Range<Offset>>> {
    let all = log.damage.as_ref().map_or(&[][..], |it| &it.to_remove);
    let is_next =
        |a: &Corruption, b: &Corruption| a.segment == b.segment && a.bytes.end <= b.bytes.start;
    let Some(batches) = all.chunk_by(is_next).next() else {
        return Ok(Vec::new());
    };
    let path = |kind, stage| directory.join(log::staged_file_name(batches[0].segment, kind, stage));
    let (live, copy) = (
        path(FileKind::Log, Stage::Live),
        path(FileKind::Log, Stage::Cleaned),
    );
    let old = FileSource::new(disk, disk.open(&live, OpenMode::Read)?)?;
    if let Err(error) = copy_without(disk, &old, batches, &copy) {
        files::unlink_if_there(disk, &copy)?;
        return Err(error);
    }
    for batch in batches {
        let bytes = splice::read(&old, batch.bytes.clone())?;
        quarantine::save_corrupt(disk, directory, batch.offsets.start, &bytes, now);
        error!(
            directory = %directory.display(),
            "gave up offsets {} to {}, which are corrupt, and which no other replica has",
            batch.offsets.start,
            batch.offsets.end.plus(-1)
        );
    }
    // The next load rebuilds the indexes of a segment that lacks this one.
    files::unlink_if_there(disk, &path(FileKind::Index, Stage::Live))?;
    disk.sync_directory(directory)?;
    disk.rename(&copy, &live)?;
    disk.sync_directory(directory)?;
    Ok(batches.iter().map(|it| it.offsets.clone()).collect())
}

fn copy_without(
    disk: &dyn Disk,
    old: &dyn Source,
    batches: &[Corruption],
    to: &Path,
) -> Result<()> {
    let new = disk.open(to, OpenMode::CreateNew)?;
    let (mut from, mut size) = (0, 0);
    for batch in batches {
        splice::copy(disk, old, from..batch.bytes.start, &new, size)?;
        (from, size) = (batch.bytes.end, size + batch.bytes.start - from);
    }
    splice::copy(disk, old, from..old.length(), &new, size)?;
    disk.sync(&new)
}

fn overwrite(disk: &dyn Disk, path: &Path, position: u64, bytes: &[u8]) -> Result<()> {
    let file = disk.open(path, OpenMode::Write)?;
    let modified_ms = disk.info(&file)?.modified_ms;
    files::write_all_at(disk, &file, position, bytes)?;
    // Retention goes by this time. Only the file's owner may set it.
    let _ = disk.set_modified(&file, modified_ms);
    disk.sync(&file)
}
