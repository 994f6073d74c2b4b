//! Corrupt batches that the only replica of a log keeps in place, and so does a log that a repair reopens.
//!
//! Truncating there would give up the intact batches that follow, which no other broker has, and reuse their offsets. A
//! write that a power failure has torn still ends the log. It differs from corruption by sectors that were never written.
//!
//! | Damage | Outcome |
//! |---|---|
//! | One bit of a base offset, a length or a format | The header is restored, because the CRC still proves the records |
//! | A batch fails its CRC | It is kept if what follows confirms its extent, or if one bit of its records has flipped |
//! | Anything else in a segment that was closed | The segment is kept, as if it lay before the recovery point |
//! | One bit of a transaction marker | The caller corrects it (`flipped_bit`) and loads again |
//! | Anything else that was synced, before intact batches | The caller refuses to open the log |

use super::{FlippedBit, LoadError, Loading, Read, failed, find_flipped_bit};
use crate::batch::{HEADER_BYTES, Header, MAGIC_V2};
use crate::log::damage::{Fault, Found, RestoredHeader};
use crate::log::names::FileKind;
use crate::log::producers::Producers;
use crate::log::salvage::has_intact_batch;
use crate::log::scan::{Walk, read_all};
use crate::log::verify::MARKER_BYTES;
use crate::types::{Offset, ProducerId};
use std::io;
use std::ops::Range;

/// The smallest unit that a disk writes atomically.
const SECTOR_BYTES: u64 = 512;
/// A sector that ends with so many zeros may have lost its last write.
const UNWRITTEN_BYTES: u64 = 8;

/// What recovery does about a corrupt batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum OnCorruption {
    /// The log ends there, because another replica has the rest.
    Truncate,
    /// The caller removes a batch that would be kept, because a coordinator replays the log and cannot pass a corrupt one.
    Remove,
    /// See the module.
    Keep,
}

impl Loading<'_> {
    pub(super) fn keeps_corrupt(&self) -> bool {
        self.on_corruption == OnCorruption::Keep
    }

    /// Whether the log's last batch, which lies behind a gap that begins at `end`, is taken to have a corrupt base offset.
    /// A replica gives it up, because it would pass for the most complete log, and an only replica restores the offset. A
    /// real gap was copied from a leader that has the batch in a closed segment, and the next checkpoint confirms it.
    pub(super) fn is_doubtful_end(&self, header: &Header, end: Offset) -> bool {
        let is_confirmed = self.is_sound
            || header.is_legacy()
            || header.next_offset() <= self.files.recovery_point.max(self.committed);
        let is_dense = !self.config.compact && self.cleaned <= Offset(0);
        (self.files.is_replicated || self.keeps_corrupt() && is_dense)
            && !is_confirmed
            && differ_in_one_bit(header.base_offset, end)
    }

    /// The true header of the batch at that position, if one bit outside its CRC has flipped. The preceding batches end at
    /// `end`. `intact` is the header of a whole batch there whose CRC is right.
    pub(super) fn restored_header(
        &self,
        at: usize,
        walk: &mut Walk<'_>,
        position: u64,
        end: Offset,
        intact: Option<Header>,
    ) -> io::Result<Option<RestoredHeader>> {
        let files = &self.files.segments[at];
        if self.on_corruption == OnCorruption::Truncate {
            return Ok(None);
        }
        let header = match intact {
            Some(stored) => {
                self.with_true_offset(at, walk, position + stored.size() as u64, stored, end)?
            }
            None => with_true_frame(walk, position..files.log.length(), |walk, after| {
                Ok(walk.header(after)?.is_some())
            })?,
        };
        Ok(header.map(|header| RestoredHeader {
            segment: files.base,
            position,
            header,
        }))
    }

    /// For a batch that ends at the position `after`, and belongs at `end` if it fits there exactly.
    fn with_true_offset(
        &self,
        at: usize,
        walk: &mut Walk<'_>,
        after: u64,
        stored: Header,
        end: Offset,
    ) -> io::Result<Option<Header>> {
        if !stored.is_plausible() || !differ_in_one_bit(stored.base_offset, end) {
            return Ok(None);
        }
        let header = Header {
            base_offset: end,
            ..stored
        };
        let is_confirmed = match self.offset_after(at, walk, after)? {
            Some(next) => next == header.next_offset(),
            None => {
                at + 1 == self.files.segments.len()
                    && (stored.base_offset < end || self.is_doubtful_end(&stored, end))
            }
        };
        Ok(is_confirmed.then_some(header))
    }

    /// The base offset of the batch at that position, or of the next segment if this one ends there.
    fn offset_after(
        &self,
        at: usize,
        walk: &mut Walk<'_>,
        after: u64,
    ) -> io::Result<Option<Offset>> {
        let segments = &self.files.segments;
        if after == segments[at].log.length() {
            return Ok(segments.get(at + 1).map(|next| next.base));
        }
        Ok(walk.header(after)?.map(|next| next.base_offset))
    }

    /// The producers after a segment whose recovery has met a fault, if the segment is kept with the indexes that it has.
    /// Closing a segment syncs it and ends with the snapshot after it, so with that snapshot no write of it was torn.
    pub(super) fn pass_damaged_closed(
        &mut self,
        at: usize,
        read: &Read,
    ) -> Result<Option<Producers>, LoadError> {
        let fault = read
            .fault
            .filter(|it| self.keeps_corrupt() && *it != Fault::GivenUp && !it.may_be_valid());
        let (Some(fault), Some(next)) = (fault, self.files.segments.get(at + 1)) else {
            return Ok(None);
        };
        let next = next.base;
        let Some((_, snapshot)) = self.files.snapshots.iter().find(|it| it.0 == next) else {
            return Ok(None);
        };
        let snapshot = read_all(*snapshot).map_err(failed(next, FileKind::Snapshot))?;
        let Some(producers) = Producers::parse(next, &snapshot, self.now) else {
            return Ok(None);
        };
        // These indexes end at the fault.
        self.rebuilt.pop();
        self.snapshots.push((next, snapshot));
        self.found.push(Found::Damaged {
            segment: read.segment.base,
            position: read.segment.size,
            fault,
        });
        Ok(Some(producers))
    }

    /// The header by which recovery passes a batch with a wrong CRC, if the batch is kept. The preceding batches end at `end`.
    pub(super) fn header_of_kept(
        &self,
        at: usize,
        walk: &mut Walk<'_>,
        position: u64,
        end: Offset,
    ) -> io::Result<Option<Header>> {
        if self.on_corruption == OnCorruption::Truncate {
            return Ok(None);
        }
        let confirmed = self.confirmed_header(at, walk, position, end)?;
        if confirmed.is_some() || self.is_sound {
            return Ok(confirmed);
        }
        let (files, later) = (&self.files.segments[at], &self.files.segments[at + 1..]);
        let Some(FlippedBit::InRecords(header)) = find_flipped_bit(files.log, position)? else {
            return Ok(None);
        };
        let is_followed = later.iter().any(|it| it.log.length() > 0)
            || has_intact_batch(files.log, files.base, position + header.size() as u64)?;
        Ok(is_followed.then_some(header))
    }

    /// The header of a corrupt batch, if the next batch, or the name of the next segment, confirms its length and its offsets.
    fn confirmed_header(
        &self,
        at: usize,
        walk: &mut Walk<'_>,
        position: u64,
        end: Offset,
    ) -> io::Result<Option<Header>> {
        let files = &self.files.segments[at];
        let length = files.log.length();
        let Some(mut stored) = walk.header(position)?.filter(Header::is_plausible) else {
            return Ok(None);
        };
        // A corrupt marker could commit an aborted transaction.
        if stored.is_control() || stored.is_transactional() && MARKER_BYTES.contains(&stored.size())
        {
            return Ok(None);
        }
        if stored.is_transactional() {
            let next = self.files.segments.get(at + 1);
            // A repair may bring the batch of a closed segment back, and then needs the stored transaction index.
            let is_closed = next.is_some_and(|next| self.stored_snapshot(next.base).is_some());
            if self.keeps_corrupt() && (self.is_sound || is_closed) {
                return Ok(None);
            }
            // A corrupt producer id would begin a transaction that no marker ends.
            stored.producer_id = ProducerId::NONE;
        }
        let after = position + stored.size() as u64;
        let next = match walk.header(after)? {
            // That batch may be corrupt too, but nothing intact follows a torn tail.
            Some(next) => {
                has_intact_batch(files.log, files.base, after)?.then_some(next.base_offset)
            }
            None => {
                let next = self.files.segments.get(at + 1);
                next.filter(|it| after == length && it.log.length() > 0)
                    .map(|it| it.base)
            }
        };
        let Some(next) = next.filter(|next| *next > end) else {
            return Ok(None);
        };
        // Either field may be what is corrupt.
        let deltas = [
            stored.last_offset_delta,
            stored.record_count.saturating_sub(1),
        ];
        let is_confirmed = |delta: &i32| i64::from(*delta) == next.0 - end.0 - 1;
        let Some(last_offset_delta) = deltas.into_iter().find(is_confirmed) else {
            return Ok(None);
        };
        let is_torn =
            next > self.files.recovery_point && may_be_torn(walk, position, after, length)?;
        Ok((!is_torn).then_some(Header {
            base_offset: end,
            last_offset_delta,
            ..stored
        }))
    }
}

/// The header with which the CRC holds, if one bit of the stored length or format is wrong. `bytes` are the rest of the file.
/// Only those lengths are tried that lead to its end, or to a position at which a batch `may_end`.
fn with_true_frame(
    walk: &mut Walk<'_>,
    bytes: Range<u64>,
    may_end: impl Fn(&mut Walk<'_>, u64) -> io::Result<bool>,
) -> io::Result<Option<Header>> {
    if bytes.start + HEADER_BYTES as u64 > bytes.end {
        return Ok(None);
    }
    let Some(stored) = Header::read(walk.window(bytes.start, HEADER_BYTES)?) else {
        return Ok(None);
    };
    let wrong_bits = (stored.magic ^ MAGIC_V2).count_ones();
    let masks = (0..i32::BITS).map(|bit| 1i32 << bit).chain([0]);
    for mask in masks.filter(|mask| mask.count_ones() + wrong_bits == 1) {
        let header = Header {
            length: stored.length ^ mask,
            magic: MAGIC_V2,
            ..stored
        };
        let after = bytes.start + header.size() as u64;
        if header.is_plausible()
            && (after == bytes.end || after < bytes.end && may_end(walk, after)?)
            && walk.crc_holds(bytes.start, &header)?
        {
            return Ok(Some(header));
        }
    }
    Ok(None)
}

fn differ_in_one_bit(a: Offset, b: Offset) -> bool {
    (a.0 ^ b.0).count_ones() == 1
}

/// Whether a sector with bytes between `start` and `end` ends with zeros, as after an append that has not reached it. The
/// last one is also looked at as if the file ended at `end`, because a replay of staged batches may have filled it since.
fn may_be_torn(walk: &mut Walk<'_>, start: u64, end: u64, length: u64) -> io::Result<bool> {
    let sectors = start / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES);
    let sector_ends = sectors.map(|sector| length.min((sector + 1) * SECTOR_BYTES));
    for end in sector_ends.chain([end]) {
        let count = ((end - 1) % SECTOR_BYTES + 1).min(UNWRITTEN_BYTES);
        let tail = walk.window(end - count, count as usize)?;
        if tail.iter().all(|byte| *byte == 0) {
            return Ok(true);
        }
    }
    Ok(false)
}
