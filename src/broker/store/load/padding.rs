//! Trims the bytes after the last batch of a closed segment, before the log takes the file's length for the segment's size.
//!
//! A file system repair can extend a file, and Apache Kafka's `preallocate` leaves such files in a crash. Retention would
//! count those bytes, and the verifier would take them for a corrupt range that no replica can repair. They are padding if
//! one of these shows that they stand for no offset:
//!
//! | Evidence | The segment ends |
//! |---|---|
//! | An intact batch ends at the next segment's base offset | After that batch |
//! | The batches end at the size in the list of segments, and no index has a later offset | At that size |
//! | The batches are unreadable before that size, and only zeros follow it | At that size; the rest is repaired as usual |
//!
//! Bytes that contain an intact batch are never trimmed. A segment that has its listed size is not read.

use super::lost_segments::{Extent, LostSegments};
use crate::io::Disk;
use crate::log::{self, FileKind, Source, Walk};
use crate::sorted::SortedMap;
use crate::store::lazy_files::LazyFile;
use crate::store::{quarantine, splice};
use crate::types::{Offset, Timestamp};
use std::io::Result;
use std::ops::Range;
use std::path::Path;

/// The most bytes of padding that go to quarantine. They are held in memory.
const SAVED_BYTES_MAX: u64 = 16 << 20;
/// Bytes that are compared with zero at once.
const CHUNK_BYTES: usize = 1 << 20;

struct Padding {
    position: u64,
    /// Its first bytes, unless all are zeros.
    garbage: Option<Vec<u8>>,
}

/// Trims the closed segments among a log's `files`. Returns whether any bytes have gone to quarantine.
pub(super) fn trim(
    disk: &dyn Disk,
    directory: &Path,
    files: &mut SortedMap<(Offset, FileKind), LazyFile<'_>>,
    evidence: &LostSegments<'_>,
    now: Timestamp,
) -> Result<bool> {
    let mut has_quarantined = false;
    let mut segments = files
        .iter_mut()
        .filter(|((_, kind), _)| *kind == FileKind::Log)
        .map(|((base, _), file)| (*base, file))
        .peekable();
    while let Some((base, file)) = segments.next()
        && let Some(&(next, _)) = segments.peek()
    {
        // A segment that cannot be read is left to the scrubber.
        let Ok(Some(padding)) = find(&*file, base..next, evidence) else {
            continue;
        };
        if let Some(garbage) = &padding.garbage {
            quarantine::save_corrupt(disk, directory, next, garbage, now);
            has_quarantined = true;
        }
        let bytes = file.length() - padding.position;
        file.truncate(padding.position)?;
        warn!(
            directory = %directory.display(),
            "trimmed {bytes} bytes after the last batch of {}, which hold no records",
            log::file_name(base, FileKind::Log)
        );
    }
    Ok(has_quarantined)
}

fn find(
    file: &dyn Source,
    offsets: Range<Offset>,
    evidence: &LostSegments<'_>,
) -> Result<Option<Padding>> {
    let (base, length) = (offsets.start, file.length());
    let listed = evidence.listed_size(base);
    if length == 0 || listed == Some(length) || evidence.tail(file, base)?.position == length {
        return Ok(None);
    }
    let batches = Extent::of(file, base, 0)?;
    let position = match listed {
        _ if has_all_offsets(file, &batches, offsets.end)? => batches.position,
        Some(size) if size == batches.position => {
            if evidence.is_indexed(base, batches.end..offsets.end)? {
                return Ok(None);
            }
            size
        }
        Some(size) if size > batches.position && is_zero_from(file, size)? => size,
        _ => return Ok(None),
    };
    if position >= length {
        return Ok(None);
    }
    let garbage = if is_zero_from(file, position)? {
        None
    } else if log::has_intact_batch(file, base, position)? {
        return Ok(None);
    } else {
        let end = length.min(position + SAVED_BYTES_MAX);
        Some(splice::read(file, position..end)?)
    };
    Ok(Some(Padding { position, garbage }))
}

/// Whether the batches reach the `next` segment. Only its CRC shows that the last one's length is right.
fn has_all_offsets(file: &dyn Source, batches: &Extent, next: Offset) -> Result<bool> {
    match batches.last {
        Some(last) if batches.is_ordered && batches.end == next => {
            let position = batches.position - last.size() as u64;
            Walk::whole(file, batches.position).crc_holds(position, &last)
        }
        _ => Ok(false),
    }
}

fn is_zero_from(file: &dyn Source, position: u64) -> Result<bool> {
    let length = file.length();
    for start in (position..length).step_by(CHUNK_BYTES) {
        let chunk = splice::read(file, start..length.min(start + CHUNK_BYTES as u64))?;
        if chunk.iter().any(|byte| *byte != 0) {
            return Ok(false);
        }
    }
    Ok(true)
}
