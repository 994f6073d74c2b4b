//! Where the batches of a share partition's window lie, and those just after it.
//!
//! A read of the log yields bytes, but records are acquired by offset. A job finds the boundaries of the batches, ahead
//! of the members. It verifies them too, because a client rejects a corrupt batch for good. Only batches that were appended
//! while a fetch waited are taken from the log's memory.

use crate::batch::Header;
use crate::io::{Disk, FileRange};
use crate::job::jobs;
use crate::log::{Aborted, Log, Source, Verifier, Walk};
use crate::mail::AbortedList;
use crate::mutation::bug::Bug;
use crate::share::{AcquiredRange, Extent};
use crate::store::files::FileSource;
use crate::types::{Few, Offset};
use std::collections::VecDeque;
use std::io;

/// One read finds at most so many batches.
const BATCHES_PER_READ_MAX: usize = 2048;
/// How much a scan reads at once.
const CHUNK_BYTES: usize = 128 * 1024;
/// The size of a batch that holds a transaction marker.
const MARKER_BATCH_BYTES: u32 = 78;

/// Spans that follow each other without a hole.
#[derive(Default)]
pub(super) struct BatchIndex {
    /// The first offset of the first span.
    first: Offset,
    spans: VecDeque<Span>,
}

/// The offsets after the previous span up to `last`.
#[derive(Debug)]
pub(crate) struct Span {
    last: Offset,
    /// `None` if they are not delivered.
    batch: Option<FileRange>,
    is_marker: bool,
}

/// What a scan is to find.
#[derive(Debug)]
pub(crate) struct ScanPlan {
    /// The offset whose batch, or the next one, begins the range.
    pub(super) from: Offset,
    /// No batch but the first is begun at or beyond this offset.
    pub(super) until: Offset,
    pub(super) readable_to: Offset,
    pub(super) aborted: AbortedList,
    pub(super) expects_gaps: bool,
    /// The first batch has been compared with its predecessor, so its offsets are right.
    pub(super) trusts_first: bool,
}

jobs! {
    /// Finds the intact batches at the start of a range. `None` if the first is in doubt.
    ScanBatches(disk, range: FileRange, plan: ScanPlan) in Disk -> io::Result<Option<Vec<Span>>> {
        let source = FileSource::new(disk, range.file.clone())?;
        let end = source.length().min(range.position + range.length);
        plan.scan(&mut Walk::in_chunks(&source, end, CHUNK_BYTES), &range)
    }

    /// Whether the batches of a delivery are intact, and span all offsets that it has acquired.
    VerifyDelivery(disk, batches: Few<FileRange>, acquired: Vec<AcquiredRange>) in Disk -> io::Result<bool> {
        is_delivery_intact(disk, &batches, &acquired)
    }
}

fn is_delivery_intact(
    disk: &dyn Disk,
    batches: &[FileRange],
    acquired: &[AcquiredRange],
) -> io::Result<bool> {
    let acquired_from = |offset: Offset| {
        let range = acquired.get(acquired.partition_point(|it| it.last < offset));
        range.map(|it| it.first.max(offset))
    };
    let (verifier, mut next) = (Verifier::unbounded(), Offset(0));
    for range in batches {
        let source = FileSource::new(disk, range.file.clone())?;
        let (mut position, end) = (range.position, range.position + range.length);
        let mut walk = Walk::in_chunks(&source, source.length().min(end), CHUNK_BYTES);
        while position < end {
            let Ok(header) = verifier.check_batch(&mut walk, position, next)? else {
                return Ok(false);
            };
            // The header of an old message names only its last offset.
            let is_in_place = acquired_from(next).is_some_and(|offset| {
                (header.base_offset <= offset || header.is_legacy())
                    && offset <= header.last_offset()
            });
            if !is_in_place {
                return Ok(false);
            }
            (next, position) = (header.next_offset(), position + header.size() as u64);
        }
    }
    Ok(acquired_from(next).is_none())
}

impl ScanPlan {
    fn scan(&self, walk: &mut Walk<'_>, range: &FileRange) -> io::Result<Option<Vec<Span>>> {
        let (mut spans, mut next, mut position) = (Vec::new(), self.from, range.position);
        let verifier = Verifier::unbounded();
        while spans.is_empty() || next < self.until && spans.len() < BATCHES_PER_READ_MAX {
            let Some(header) =
                self.next_batch(&verifier, walk, position, next, spans.is_empty())?
            else {
                return Ok((!spans.is_empty()).then_some(spans));
            };
            let (last, length) = (header.last_offset(), header.size() as u64);
            if last >= self.readable_to {
                break;
            }
            // The header of an old message names only its last offset.
            if header.base_offset > next && !header.is_legacy() {
                spans.push(Span {
                    last: header.base_offset.plus(-1),
                    batch: None,
                    is_marker: false,
                });
            }
            let batch = is_delivered(&header, &self.aborted).then(|| FileRange {
                file: range.file.clone(),
                position,
                length,
            });
            spans.push(Span {
                last,
                batch,
                is_marker: !header.is_legacy() && header.is_control(),
            });
            (next, position) = (last.plus(1), position + length);
        }
        Ok(Some(spans))
    }

    /// The header at that position, if the verifier accepts its batch as the next for the offset `next`.
    ///
    /// A scan begins without the preceding batch, and an acquired record cannot be taken back. So a base offset other
    /// than `next`, which no CRC covers, also needs a witness.
    fn next_batch(
        &self,
        verifier: &Verifier,
        walk: &mut Walk<'_>,
        position: u64,
        next: Offset,
        is_first: bool,
    ) -> io::Result<Option<Header>> {
        let Some(header) = walk.header(position)?.filter(|it| it.last_offset() >= next) else {
            return Ok(None);
        };
        if Bug::ShareBatchNotVerified.is_planted() {
            return Ok(Some(header));
        }
        let begins_within = is_first && header.base_offset < next;
        let lowest = if begins_within {
            header.base_offset
        } else {
            next
        };
        if verifier.check_batch(walk, position, lowest)?.is_err() {
            return Ok(None);
        }
        if header.base_offset == next || header.is_legacy() || is_first && self.trusts_first {
            return Ok(Some(header));
        }
        let following = walk.header(position + header.size() as u64)?;
        let is_witnessed = if begins_within {
            following.map_or(self.readable_to, |it| it.base_offset) == header.next_offset()
        } else {
            !is_first && self.expects_gaps && following.is_some()
        };
        Ok(is_witnessed.then_some(header))
    }
}

impl Span {
    pub(super) fn last(&self) -> Offset {
        self.last
    }
}

fn is_delivered(header: &Header, aborted: &[Aborted]) -> bool {
    let holds_it = |transaction: &Aborted| {
        transaction.producer == header.producer_id
            && (transaction.first..transaction.marker).contains(&header.base_offset)
    };
    let is_aborted = header.is_transactional()
        && aborted.iter().any(holds_it)
        && !Bug::ShareAbortedDelivered.is_planted();
    header.is_legacy() || header.record_count != 0 && (header.is_control() || !is_aborted)
}

impl BatchIndex {
    /// The offset after the last span.
    pub(super) fn end(&self) -> Offset {
        self.spans
            .back()
            .map_or(self.first, |span| span.last.plus(1))
    }

    pub(super) fn covers(&self, offset: Offset) -> bool {
        (self.first..self.end()).contains(&offset)
    }

    pub(super) fn extent_at(&self, offset: Offset) -> Option<Extent> {
        let span = self
            .spans_from(offset)
            .next()
            .filter(|_| offset >= self.first)?;
        Some(Extent {
            last: span.last,
            batch_bytes: span.batch.as_ref().map(|batch| batch.length as u32),
            is_marker: span.is_marker,
        })
    }

    /// Whether the batches from `offset` on have that many bytes.
    pub(super) fn has_bytes(&self, offset: Offset, bytes: u64) -> bool {
        let mut sum = 0;
        self.spans_from(offset)
            .flat_map(|span| &span.batch)
            .any(|batch| {
                sum += batch.length;
                sum >= bytes
            })
    }

    /// The batches that hold these records, each once.
    pub(super) fn batches_of(&self, acquired: &[AcquiredRange]) -> Few<FileRange> {
        let mut ranges = Few::<FileRange>::new();
        let mut next = self.first;
        for range in acquired {
            for span in self.spans_from(range.first.max(next)) {
                if next > range.last {
                    break;
                }
                next = span.last.plus(1);
                let batch = span.batch.as_ref().expect("acquired records have a batch");
                match ranges.last_mut() {
                    Some(last)
                        if last.file.number() == batch.file.number()
                            && last.position + last.length == batch.position =>
                    {
                        last.length += batch.length;
                    }
                    _ => ranges.push(batch.clone()),
                }
            }
        }
        ranges
    }

    /// Adds the spans from the offset `from` on. They replace the others unless they follow them.
    pub(super) fn extend(&mut self, from: Offset, spans: impl IntoIterator<Item = Span>) {
        if from != self.end() {
            self.spans.clear();
            self.first = from;
        }
        self.spans.extend(spans);
    }

    /// Adds the batches of a range that has just been located for `from`, if the log remembers them. It does not remember
    /// their attributes, so a range in which one could be a marker is left to a scan. Returns whether any were added.
    pub(super) fn extend_from_memory(
        &mut self,
        log: &Log,
        from: Offset,
        range: &FileRange,
        readable_to: Offset,
    ) -> bool {
        let (mut next, mut position) = (from, range.position);
        let mut spans = Few::new();
        while let Some((batch_position, size, last)) = log.recent_batch(next) {
            let length = u64::from(size);
            let is_in_range =
                batch_position == position && position + length <= range.position + range.length;
            if !is_in_range || last >= readable_to {
                break;
            }
            if size == MARKER_BATCH_BYTES && last == next {
                return false;
            }
            let batch = Some(FileRange {
                file: range.file.clone(),
                position,
                length,
            });
            (next, position) = (last.plus(1), position + length);
            spans.push(Span {
                last,
                batch,
                is_marker: false,
            });
        }
        let has_any = !spans.is_empty();
        if has_any {
            self.extend(from, spans);
        }
        has_any
    }

    pub(super) fn forget_below(&mut self, offset: Offset) {
        while let Some(span) = self.spans.pop_front_if(|span| span.last < offset) {
            self.first = span.last.plus(1);
        }
    }

    fn spans_from(&self, offset: Offset) -> impl Iterator<Item = &Span> {
        self.spans
            .range(self.spans.partition_point(|span| span.last < offset)..)
    }
}
