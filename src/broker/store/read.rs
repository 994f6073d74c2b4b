//! From an offset to a range of a local file. The log says where to look; headers are read and closed segments opened
//! beside the lane.

use super::{Background, Store, jobs};
use crate::batch::{HEADER_BYTES, Header};
use crate::io::{File, FileRange};
use crate::job::Operations;
use crate::log::{Isolation, Located, ScanStep};
use crate::types::Offset;
use bytes::BytesMut;

/// Bytes from an index entry onward read at most when a batch is looked for among small ones.
pub const SCAN_BYTES: usize = 8 * 1024;

/// Where a look-up for a fetch stands.
#[derive(Debug)]
pub enum Found {
    /// These bytes, which start with the batch that holds the offset.
    Slice(Slice),
    /// The offset is the end of what may be read.
    End,
    /// Before the local log start or beyond the log end.
    OutOfRange,
    /// Read headers and look again with [`Store::scanned`].
    ReadHeaders(Scan),
    /// The segment is being opened: look again at [`Event::Segment`](super::Event::Segment).
    Opening(Offset),
    /// The bytes on disk are not batches.
    Corrupt,
}

/// Batches to send.
#[derive(Clone, Debug)]
pub struct Slice {
    /// The segment.
    pub segment: Offset,
    /// Where in it.
    pub range: FileRange,
    /// Size of the first batch, whole.
    pub first_batch: u64,
    /// The store's when it was found.
    pub generation: u32,
}

/// A stretch of headers to look through.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Scan {
    /// The segment.
    pub segment: Offset,
    /// Where a batch starts.
    pub(super) from: u64,
    /// Behind the last header that may be meant.
    pub(super) to: u64,
    /// Only an index entry says so, and the header there has to confirm it.
    pub(super) is_from_index: bool,
    /// The batch before it was small.
    pub(super) is_dense: bool,
    /// The store's when it was found: after a swap of segments a position means nothing.
    pub(super) generation: u32,
}

impl Scan {
    /// Up to where headers are read at once: all of a short stretch. A long stretch has large batches, of which
    /// the first header is enough, unless small batches come first.
    fn read_end(&self) -> u64 {
        let left = self.to.saturating_sub(self.from);
        self.from
            + match left <= SCAN_BYTES as u64 {
                true => left.max(HEADER_BYTES as u64),
                false if self.is_dense => SCAN_BYTES as u64,
                false => HEADER_BYTES as u64,
            }
    }
}

/// What a fetch wants of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Want {
    /// The first offset.
    pub offset: Offset,
    /// Bytes at most, but for a first batch that is larger.
    pub bytes_max: u64,
    /// What the reader may see.
    pub isolation: Isolation,
}

impl Store {
    /// Finds what a fetch may read.
    pub(crate) fn locate(&mut self, want: &Want, out: &mut Operations) -> Found {
        if self.damage.is_empty() {
            return self.locate_anywhere(want, out);
        }
        let found = self.locate_anywhere(want, out);
        self.integrity().avoid_corruption(want, found)
    }

    fn locate_anywhere(&mut self, want: &Want, out: &mut Operations) -> Found {
        match self.log.locate(want.offset, want.isolation) {
            Located::At {
                segment,
                position,
                batch_size,
            } => self.slice(segment, position, batch_size, want, out),
            Located::Scan { segment, from, to } => match self.file_of(segment) {
                Some(_) => Found::ReadHeaders(Scan {
                    segment,
                    from,
                    to,
                    is_from_index: from > 0,
                    is_dense: false,
                    generation: self.generation,
                }),
                None => self.open(segment, out),
            },
            Located::LoadIndex { segment } => match self.cleaning.in_transit(segment) {
                Some(held) => {
                    let index = held.index.clone();
                    self.log.index_loaded(segment, index);
                    self.locate_anywhere(want, out)
                }
                None => self.open(segment, out),
            },
            Located::End => Found::End,
            Located::OutOfRange => Found::OutOfRange,
        }
    }

    /// Reads headers for a look-up into a buffer with room for [`SCAN_BYTES`]; the answer is
    /// [`Event::Headers`](super::Event::Headers) with the returned number.
    ///
    /// # Errors
    /// The buffer, where the segment's file has been closed since: find again.
    pub(crate) fn begin_scan(
        &mut self,
        scan: &Scan,
        buffer: BytesMut,
        out: &mut Operations,
    ) -> Result<u32, BytesMut> {
        let Some(file) = self.file_of(scan.segment) else {
            return Err(buffer);
        };
        let file = file.clone();
        let operation = self.in_flight.next_number();
        self.in_flight
            .read_headers(operation, file, scan.from..scan.read_end(), buffer, out);
        Ok(operation)
    }

    /// Goes on with a look-up after its headers were read.
    pub(crate) fn on_scanned(
        &mut self,
        scan: &Scan,
        bytes: &[u8],
        want: &Want,
        out: &mut Operations,
    ) -> Found {
        if scan.generation != self.generation {
            return self.locate(want, out);
        }
        let segment = scan.segment;
        if scan.is_from_index && !self.confirms_entry(scan, bytes, want.offset) {
            let from_start = Found::ReadHeaders(Scan {
                from: 0,
                to: self.log.segment_size(segment),
                is_from_index: false,
                is_dense: true,
                ..*scan
            });
            return self.integrity().avoid_corruption(want, from_start);
        }
        let found = match self
            .log
            .scan_headers(segment, bytes, scan.from, scan.to, want.offset)
        {
            ScanStep::Found { last, .. } if last >= self.log.next_offset() => Found::Corrupt,
            ScanStep::Found { last, .. } if last >= self.log.bound(want.isolation) => Found::End,
            ScanStep::Found { position, size, .. }
                if !self.log.fits_in_segment(segment, position, size.into()) =>
            {
                Found::Corrupt
            }
            ScanStep::Found { position, size, .. } => {
                self.slice(segment, position, size, want, out)
            }
            // A read that brought not even one more header has met the end of the file.
            ScanStep::ReadOn { position } if position == scan.from => Found::Corrupt,
            ScanStep::ReadOn { position } => Found::ReadHeaders(Scan {
                from: position,
                is_from_index: false,
                is_dense: position - scan.from < SCAN_BYTES as u64,
                ..*scan
            }),
            // The index entry that has bounded the scan names a later batch than the one that it points at.
            ScanStep::End if scan.to < self.log.segment_size(segment) => Found::ReadHeaders(Scan {
                to: self.log.segment_size(segment),
                is_dense: true,
                ..*scan
            }),
            ScanStep::End => match self.log.first_of_next(segment) {
                Some(offset) => self.locate(&Want { offset, ..*want }, out),
                None => Found::End,
            },
            ScanStep::Corrupt { .. } if self.log.index_lies(segment) => self.locate(want, out),
            ScanStep::Corrupt { .. } => Found::Corrupt,
        };
        if self.damage.is_empty() {
            found
        } else {
            self.integrity().avoid_corruption(want, found)
        }
    }

    /// Whether `bytes` begin with a batch of the scan's segment that does not lie after `target`. Otherwise the index
    /// entry that has led there may be corrupt, and the scan could skip records.
    fn confirms_entry(&self, scan: &Scan, bytes: &[u8], target: Offset) -> bool {
        Header::find(bytes).is_some_and(|header| {
            // The header of an old message names only its last offset, and its entry may name the first.
            let highest = if header.is_legacy() {
                self.log.next_offset()
            } else {
                target
            };
            let size = header.size() as u64;
            (scan.segment..=highest).contains(&header.base_offset)
                && self.log.fits_in_segment(scan.segment, scan.from, size)
        })
    }

    fn slice(
        &mut self,
        segment: Offset,
        position: u64,
        batch_size: u32,
        want: &Want,
        out: &mut Operations,
    ) -> Found {
        let slice = self.log.slice(
            segment,
            position,
            batch_size,
            want.bytes_max,
            true,
            want.isolation,
        );
        let slice = slice.expect("the first batch is wanted whole");
        match self.file_of(segment) {
            Some(file) => {
                let range = FileRange {
                    file: file.clone(),
                    position,
                    length: slice.length,
                };
                Found::Slice(Slice {
                    segment,
                    range,
                    first_batch: batch_size.into(),
                    generation: self.generation,
                })
            }
            None => self.open(segment, out),
        }
    }

    pub(super) fn file_of(&self, segment: Offset) -> Option<&File> {
        if segment == self.log.active_segment().base && !self.active.is_rolling() {
            return Some(self.active.file());
        }
        // While a roll opens the next file, `active` is still the file of the segment before.
        if self
            .active
            .unopened()
            .is_some_and(|base| self.before(base) == Some(segment))
        {
            return Some(self.active.file());
        }
        let held = self.cleaning.in_transit(segment).map(|held| &held.log);
        held.or_else(|| self.closed.get(segment))
    }

    fn open(&mut self, base: Offset, out: &mut Operations) -> Found {
        let under_way = self
            .in_flight
            .has(|it| matches!(it, Background::Opening { base: at, .. } if *at == base));
        if !under_way {
            let task = jobs::OpenSegment {
                directory: self.directory.clone(),
                base,
            };
            let generation = self.generation;
            let opening = Background::Opening { base, generation };
            self.in_flight.submit(opening, task, out);
        }
        Found::Opening(base)
    }

    /// Whether this is one of the store's open segment files.
    pub(crate) fn has_open(&self, file: &File) -> bool {
        self.segment_with(file).is_some()
    }

    /// The base offset of the segment with this open file.
    pub(crate) fn segment_with(&self, file: &File) -> Option<Offset> {
        let is_active = self.active.file().number() == file.number();
        let active = is_active.then(|| self.log.active_segment().base);
        self.closed.base_of(file).or(active)
    }
}
