//! Checks each entry of `leader-epoch-checkpoint`, which has no checksum, against the batches around its start offset.
//! Epochs ascend, so a checkpoint that is right there is right in between.
//!
//! No CRC covers a batch's epoch or base offset either, so a batch refutes the checkpoint only if it fits its neighbours.

use super::epochs::Epochs;
use super::index::{OFFSET_ENTRY_BYTES, OffsetEntry, OffsetIndex};
use super::names::FileKind;
use super::recovery::{LoadError, SegmentFiles, failed};
use super::scan::{Source, Walk, read_exact_at};
use crate::batch::Header;
use crate::types::Offset;
use std::io;

/// Bytes read at once: the default distance between two index entries.
const CHUNK_BYTES: usize = 4096;

/// A segment's position in the list, and a byte position in it.
type Place = (usize, u64);

/// The base offset of a batch in these ascending segments that refutes the epochs, if there is one.
pub(crate) fn find_epoch_mismatch(
    epochs: &Epochs,
    segments: &[SegmentFiles<'_>],
    log_start: Offset,
) -> Result<Option<Offset>, LoadError> {
    Ok(check_epochs(epochs, segments, log_start)?.err())
}

/// Like [`find_epoch_mismatch`]. Without a mismatch, returns the first batch if it has an earlier epoch than the checkpoint
/// says: it has no predecessor here that could decide between the two.
pub(super) fn check_epochs(
    epochs: &Epochs,
    segments: &[SegmentFiles<'_>],
    log_start: Offset,
) -> Result<Result<Option<Header>, Offset>, LoadError> {
    let mut headers = Headers {
        segments,
        place: (0, 0),
        walk: None,
    };
    let (mut previous, mut current) = (None, headers.read()?);
    let disputed = current.filter(|it| Some(it.leader_epoch) < epochs.epoch_of(it.base_offset));
    let mut checked_end = Offset(0);
    for entry in epochs.entries() {
        let place = place_before(segments, entry.start)?;
        if place > headers.place {
            (headers.place, headers.walk) = (place, None);
            (previous, current) = (headers.read()?, headers.read()?);
        }
        while checked_end <= entry.start
            && let Some(batch) = current
        {
            let next = headers.read()?;
            if refutes(epochs, &batch, [previous, next], log_start) {
                return Ok(Err(batch.base_offset));
            }
            (previous, current, checked_end) = (current, next, batch.next_offset());
        }
    }
    Ok(Ok(disputed))
}

fn refutes(
    epochs: &Epochs,
    batch: &Header,
    neighbours: [Option<Header>; 2],
    log_start: Offset,
) -> bool {
    let own = batch.leader_epoch;
    if own.0 < 0 || batch.last_offset() < log_start {
        return false;
    }
    let precedes = |first: &Header, second: &Header| {
        first.leader_epoch <= second.leader_epoch && first.next_offset() <= second.base_offset
    };
    let fits = neighbours[0].is_none_or(|previous| precedes(&previous, batch))
        && neighbours[1].is_none_or(|next| precedes(batch, &next));
    let first = epochs.epoch_of(batch.base_offset.max(log_start));
    let Some(known) = epochs.epoch_of(batch.last_offset()).filter(|_| fits) else {
        return false;
    };
    let is_shared = |epoch| {
        neighbours
            .iter()
            .flatten()
            .any(|it| it.leader_epoch == epoch)
    };
    first != Some(known) || known != own && (is_shared(own) || !is_shared(known))
}

/// A place at least two batches before `offset`, or the beginning.
fn place_before(segments: &[SegmentFiles<'_>], offset: Offset) -> Result<Place, LoadError> {
    let begun = segments.partition_point(|files| files.base < offset);
    let mut filled = (0..begun).rev().filter(|at| segments[*at].log.length() > 0);
    let Some(last) = filled.next() else {
        return Ok((0, 0));
    };
    let indexed = |at: usize| {
        let files = &segments[at];
        indexed_before(files, offset).map_err(failed(files.base, FileKind::Index))
    };
    Ok(match (indexed(last)?, filled.next()) {
        (Some(position), _) => (last, position),
        (None, Some(earlier)) => (earlier, indexed(earlier)?.unwrap_or(0)),
        (None, None) => (last, 0),
    })
}

/// The position of the last index entry but one below `offset`. The index may have megabytes, so it is searched in place.
fn indexed_before(files: &SegmentFiles<'_>, offset: Offset) -> io::Result<Option<u64>> {
    let Some(index) = files.index else {
        return Ok(None);
    };
    let (mut below, mut end) = (0, index.length() / OFFSET_ENTRY_BYTES as u64);
    while below < end {
        let middle = below + (end - below) / 2;
        match entry_at(index, files.base, middle)?.offset < offset {
            true => below = middle + 1,
            false => end = middle,
        }
    }
    let entry = below
        .checked_sub(2)
        .map(|at| entry_at(index, files.base, at));
    Ok(entry.transpose()?.map(|entry| entry.position))
}

fn entry_at(index: &dyn Source, base: Offset, at: u64) -> io::Result<OffsetEntry> {
    let mut bytes = [0; OFFSET_ENTRY_BYTES];
    read_exact_at(index, at * OFFSET_ENTRY_BYTES as u64, &mut bytes)?;
    Ok(OffsetIndex::new(base, &bytes).last().expect("one entry"))
}

/// The batch headers from a place on. What follows an unreadable one in its segment is skipped.
struct Headers<'a> {
    segments: &'a [SegmentFiles<'a>],
    place: Place,
    walk: Option<Walk<'a>>,
}

impl Headers<'_> {
    fn read(&mut self) -> Result<Option<Header>, LoadError> {
        while let Some(files) = self.segments.get(self.place.0) {
            let begin = || Walk::in_chunks(files.log, files.log.length(), CHUNK_BYTES);
            let header = self.walk.get_or_insert_with(begin).header(self.place.1);
            if let Some(header) = header.map_err(failed(files.base, FileKind::Log))? {
                self.place.1 += header.size() as u64;
                return Ok(Some(header));
            }
            (self.place, self.walk) = ((self.place.0 + 1, 0), None);
        }
        Ok(None)
    }
}
