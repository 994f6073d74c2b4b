//! Finds the batches that continue a log among those that recovery has truncated after a corrupt one.
//!
//! Two logs with a batch of the same offsets and leader epoch are equal up to it. So a batch continues a log if it begins at
//! the log's end, and it or its predecessor has the log's last epoch. In a compacted log it may also begin later, if the log
//! has all that precedes it in the quarantine.
//!
//! A replica that is about to lead may skip a corrupt batch that no other replica has sent, but no marker, whose loss would give a
//! transaction another outcome, and no write that a power failure has torn. It corrects a single flipped bit in a marker.

use super::recovery::{FlippedBit, find_flipped_bit};
use super::scan::{Source, Walk};
use super::verify::{MARKER_BYTES, has_stray_epoch};
use crate::batch::{HEADER_BYTES, Header};
use crate::types::{LeaderEpoch, Offset};
use std::io;
use std::ops::Range;

/// A continuation ends with the batch that exceeds this size.
const STEP_BYTES: u64 = 4 << 20;
/// A search ends after so many plausible headers whose CRC fails, each of which may cover the rest of the file.
const FALSE_HEADERS_MAX: usize = 64;
/// An unwritten sector contains a whole block of this size, however the file is aligned.
const HALF_SECTOR_BYTES: usize = 256;
/// A batch that ends with so many zeros may have lost its end.
const UNWRITTEN_BYTES: usize = 8;

/// A place in the truncated part of a segment.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct TailCursor {
    position: u64,
    /// The epoch of the batch before, and the offset after it.
    before: Option<(LeaderEpoch, Offset)>,
    /// That batch is intact and in order, and no bytes after it are corrupt or missing.
    follows_intact: bool,
    /// See the module.
    may_skip_corrupt: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Continuation {
    /// Intact batches of one epoch that continue the log.
    Batches(Vec<u8>),
    /// One batch, in which a [`FlippedBit::Proven`] has been set right.
    Corrected(Vec<u8>),
    /// Intact batches, of which the first follows a corrupt batch at the log's end.
    AfterCorrupt(Vec<u8>),
    /// The next intact batch begins after the log's end.
    Later,
    None,
}

impl TailCursor {
    pub(crate) fn at_start(may_skip_corrupt: bool) -> TailCursor {
        TailCursor {
            may_skip_corrupt,
            ..TailCursor::default()
        }
    }

    /// Moves to the start of the next segment.
    pub(crate) fn next_file(&mut self, base: Offset) {
        // The previous file may have lost its end.
        self.follows_intact &= self.before.is_some_and(|(_, next)| next == base);
        self.position = 0;
    }

    /// Moves past the batches that a log has, or that cannot follow it. It stays before those that it returns.
    /// `compacted_end` is the next segment's base offset, if gaps may be passed.
    pub(crate) fn continuation(
        &mut self,
        file: &dyn Source,
        (segment, compacted_end): (Offset, Option<Offset>),
        end: Offset,
        last_epoch: LeaderEpoch,
    ) -> io::Result<Continuation> {
        let mut walk = Walk::whole(file, file.length());
        while let Some((position, header)) =
            next_intact(&mut walk, file.length(), segment, self.position)?
        {
            let mut skips_corrupt = false;
            if position > self.position {
                let corrupt = Header::read(walk.window(self.position, HEADER_BYTES)?);
                let bytes = self.position..position;
                let is_only_between = |it: &Header| {
                    self.may_skip_corrupt && bytes.start + it.size() as u64 == bytes.end
                };
                let fills_gap = |it: &Header| {
                    is_next_batch(it, end, last_epoch)
                        && it.next_offset() == header.base_offset
                        && it.leader_epoch <= header.leader_epoch
                };
                if let Some(corrupt) = corrupt.filter(is_only_between) {
                    match find_flipped_bit(file, bytes.start)? {
                        Some(FlippedBit::Proven { position, byte }) => {
                            let mut batch = walk.window(bytes.start, corrupt.size())?.to_vec();
                            batch[(position - bytes.start) as usize] = byte;
                            if Header::read(&batch).is_some_and(|it| fills_gap(&it)) {
                                return Ok(Continuation::Corrected(batch));
                            }
                        }
                        Some(FlippedBit::InRecords(written)) => skips_corrupt = fills_gap(&written),
                        None => {
                            skips_corrupt = fills_gap(&corrupt)
                                && !may_be_marker(&corrupt)
                                && !may_be_torn(&mut walk, bytes)?;
                        }
                    }
                }
                *self = TailCursor {
                    position,
                    before: corrupt.map(|it| (it.leader_epoch, header.base_offset)),
                    follows_intact: false,
                    ..*self
                };
            }
            let after = position + header.size() as u64;
            // No CRC covers the base offset and the epoch.
            let is_contradicted = walk.header(after)?.is_some_and(|following| {
                let is_contiguous = self
                    .before
                    .is_some_and(|(_, next)| next == header.base_offset);
                !is_contiguous && following.base_offset <= header.last_offset()
                    || has_stray_epoch(&header, last_epoch, &following)
            });
            if !is_contradicted && header.leader_epoch >= last_epoch {
                if skips_corrupt {
                    return read_run(&mut walk, position, &header).map(Continuation::AfterCorrupt);
                }
                let is_same_history = header.leader_epoch == last_epoch
                    || self.before.is_some_and(|(epoch, _)| epoch == last_epoch);
                let may_skip = is_same_history
                    && self.follows_intact
                    && self.before.is_some_and(|(_, next)| {
                        next == end || next < end && header.leader_epoch == last_epoch
                    })
                    && Some(header.last_offset()) < compacted_end;
                if header.base_offset > end && !may_skip {
                    return Ok(Continuation::Later);
                }
                if header.base_offset >= end && is_same_history {
                    return read_run(&mut walk, position, &header).map(Continuation::Batches);
                }
            }
            let is_in_order = self
                .before
                .is_some_and(|(_, next)| next <= header.base_offset);
            *self = TailCursor {
                position: after,
                before: Some((header.leader_epoch, header.next_offset())),
                follows_intact: is_in_order && !is_contradicted,
                ..*self
            };
        }
        Ok(Continuation::None)
    }
}

/// Whether a header is that of a batch which would continue the log.
fn is_next_batch(header: &Header, end: Offset, last_epoch: LeaderEpoch) -> bool {
    // Without its first batch an epoch would start too late, and a former leader would truncate too little.
    let is_same_history = last_epoch == LeaderEpoch::UNKNOWN || header.leader_epoch == last_epoch;
    header.is_plausible() && header.base_offset == end && is_same_history
}

fn may_be_marker(header: &Header) -> bool {
    header.is_control() || header.is_transactional() && MARKER_BYTES.contains(&header.size())
}

/// Whether a batch has the zeros of a sector that was never written.
fn may_be_torn(walk: &mut Walk<'_>, batch: Range<u64>) -> io::Result<bool> {
    let blocks = (batch.start..batch.end.saturating_sub(HALF_SECTOR_BYTES as u64 - 1))
        .step_by(HALF_SECTOR_BYTES)
        .map(|start| (start, HALF_SECTOR_BYTES));
    for (start, count) in blocks.chain([(batch.end - UNWRITTEN_BYTES as u64, UNWRITTEN_BYTES)]) {
        if walk.window(start, count)?.iter().all(|byte| *byte == 0) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a segment has an intact batch at or after that position.
pub(crate) fn has_intact_batch(
    file: &dyn Source,
    segment: Offset,
    position: u64,
) -> io::Result<bool> {
    let found = next_intact(
        &mut Walk::whole(file, file.length()),
        file.length(),
        segment,
        position,
    )?;
    Ok(found.is_some())
}

/// Searches byte by byte, because the length of a corrupt batch may be wrong.
fn next_intact(
    walk: &mut Walk<'_>,
    length: u64,
    segment: Offset,
    from: u64,
) -> io::Result<Option<(u64, Header)>> {
    let offsets = segment..=Offset(segment.0.saturating_add(i32::MAX.into()));
    let mut false_headers = 0;
    for position in from..length {
        if let Some(header) = walk.header(position)?
            && !header.is_legacy()
            && offsets.contains(&header.base_offset)
        {
            if walk.crc_holds(position, &header)? {
                return Ok(Some((position, header)));
            }
            false_headers += 1;
            if false_headers == FALSE_HEADERS_MAX {
                break;
            }
        }
    }
    Ok(None)
}

/// An intact batch, and those of its epoch that follow it without a gap.
fn read_run(walk: &mut Walk<'_>, start: u64, first: &Header) -> io::Result<Vec<u8>> {
    let (mut length, mut next) = (first.size() as u64, first.next_offset());
    while length < STEP_BYTES
        && let Some(header) = walk.header(start + length)?
        && (header.base_offset, header.leader_epoch) == (next, first.leader_epoch)
        && walk.crc_holds(start + length, &header)?
    {
        (length, next) = (length + header.size() as u64, header.next_offset());
    }
    walk.window(start, length as usize).map(<[u8]>::to_vec)
}
