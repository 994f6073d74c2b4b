//! Verifies a segment in steps, and finds the bounds of what is corrupt.
//!
//! No CRC covers a batch's length, base offset or leader epoch. A wrong length fails the CRC. A wrong base offset or epoch
//! is found by contradicting its neighbours, because gaps between offsets are normal in a log that was ever compacted.

use super::index_check::IndexCheck;
use super::offset_check::OffsetCheck;
use super::recovery::marker;
use super::scan::{Source, Walk};
use super::time::largest_time;
use super::time_check::TimeCheck;
use super::txn_check::{OpenTransactions, TxnCheck};
use super::unconfirmed::Summary;
use super::{Epochs, FileKind, Log, OffsetIndex, TimeIndex, parse_aborted};
use crate::batch::{self, HEADER_BYTES, Header, MAGIC_V2};
use crate::types::{LeaderEpoch, Offset, Timestamp};
use bytes::Bytes;
use std::io;
use std::ops::{Range, RangeInclusive};

/// The most index entries, or batches, that are tried in search of an intact batch beside a corrupt one.
const RESYNC_ENTRIES_MAX: usize = 4096;
/// Bytes read at once during that search.
const RESYNC_CHUNK_BYTES: usize = 16 * 1024;
/// The size of a transaction marker. A delete horizon lengthens its timestamp delta.
pub(super) const MARKER_BYTES: RangeInclusive<usize> = 78..=88;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Flaw {
    Length,
    Crc,
    Offsets,
    /// The records themselves are intact.
    Epoch,
    /// The segment ends before the next begins. No bytes are corrupt.
    Missing,
}

impl Flaw {
    pub(crate) fn description(self) -> &'static str {
        match self {
            Flaw::Length => "a batch header is unreadable",
            Flaw::Crc => "a batch fails its CRC",
            Flaw::Offsets => "a batch has wrong offsets",
            Flaw::Epoch => "a batch has a wrong leader epoch",
            Flaw::Missing => "the file ends",
        }
    }
}

/// Corrupt bytes of a segment, which begin and end at batch boundaries.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Corruption {
    pub(crate) segment: Offset,
    pub(crate) bytes: Range<u64>,
    /// The offsets between the intact batches on both sides.
    pub(crate) offsets: Range<Offset>,
    pub(crate) flaw: Flaw,
}

/// A place between two batches.
#[derive(Clone, Copy, Debug)]
struct Cursor {
    position: u64,
    /// No later batch has a lower offset.
    next: Offset,
    /// The epoch of the batch before, if that was read.
    epoch: Option<LeaderEpoch>,
}

/// A pass over one segment, or a part of it.
#[derive(Debug)]
pub(crate) struct Verifier {
    /// The epoch cache stands in for the neighbours of a batch that has none in view. A follower stops at a wrong epoch.
    pub(crate) trusts_cached_neighbours: bool,
    offsets: Range<Offset>,
    size: u64,
    /// Corruption before it is never repaired.
    log_start: Offset,
    epochs: Epochs,
    /// The offset index; `None` until it is loaded.
    pub(crate) index: Option<Bytes>,
    cursor: Cursor,
    /// The first index entry that the cursor has not passed.
    entry: usize,
    /// Only such a pass can judge the indexes.
    is_from_start: bool,
    /// The offset after the last corruption.
    corrupt_end: Option<Offset>,
    /// It has passed signs of compaction, or messages of an old format, whose offsets need not follow each other.
    expects_gaps: bool,
    pub(super) checks: IndexCheck,
}

/// The intact batches at the start of a range of bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct IntactPrefix {
    pub(crate) length: u64,
    /// Whether the first of them holds the wanted offset. If not, its predecessor may have a wrong base offset.
    pub(crate) has_offset: bool,
}

/// How the header fields that no CRC covers agree with the preceding batches and with the leader epoch cache.
pub(super) struct Placement {
    /// The batch begins before its predecessor ends.
    pub(super) overlaps: bool,
    /// The epoch that the cache has for the batch, if that differs from its own.
    pub(super) other_epoch: Option<LeaderEpoch>,
}

impl Placement {
    /// `next` is the offset after the preceding batches.
    pub(super) fn of(header: &Header, next: Offset, epochs: Option<&Epochs>) -> Placement {
        Placement {
            overlaps: header.base_offset < next,
            other_epoch: epochs.and_then(|epochs| epochs.other_than(header)),
        }
    }
}

/// Whether a batch behind a gap that begins at `next` overlaps the following one, and would fit before it.
pub(crate) fn is_displaced(header: &Header, next: Offset, following: &Header) -> bool {
    let span = header.last_offset().0.saturating_sub(header.base_offset.0);
    let room = Offset(next.0.saturating_add(span))..header.last_offset();
    !following.is_legacy()
        && room.start < following.base_offset
        && following.base_offset <= room.end
}

/// Whether a batch's epoch lies outside those of its neighbours, which are in order. Batches that were converted from an
/// older format have none.
pub(crate) fn has_stray_epoch(header: &Header, before: LeaderEpoch, following: &Header) -> bool {
    let epochs = before..=following.leader_epoch;
    ![before, header.leader_epoch].contains(&LeaderEpoch::UNKNOWN)
        && !epochs.is_empty()
        && !epochs.contains(&header.leader_epoch)
}

/// [`has_stray_epoch`] for the batch at that position. If the following batch's epoch strays as well, the cache decides which
/// of the two is wrong, provided that it reaches that far.
pub(super) fn has_stray_epoch_at(
    walk: &mut Walk<'_>,
    position: u64,
    header: &Header,
    before: LeaderEpoch,
    cache: Option<&Epochs>,
) -> io::Result<bool> {
    let after = position + header.size() as u64;
    let following = walk.header(after)?;
    let Some(following) = following.filter(|it| has_stray_epoch(header, before, it)) else {
        return Ok(false);
    };
    let third = walk.header(after + following.size() as u64)?;
    let is_refuted = cache.is_some_and(|it| {
        it.latest() >= Some(header.leader_epoch) && it.other_than(header).is_some()
    });
    Ok(is_refuted || third.is_none_or(|it| !has_stray_epoch(&following, header.leader_epoch, &it)))
}

impl Log {
    /// A verifier at the start of the segment that holds the offset.
    pub(crate) fn verifier(&self, offset: Offset) -> Verifier {
        let active = self.active_segment();
        let after = self
            .sealed
            .partition_point(|segment| segment.base <= offset)
            .max(1);
        let (segment, end) = match self.sealed.get(after - 1).filter(|_| offset < active.base) {
            Some(segment) => (
                *segment,
                self.sealed.get(after).map_or(active.base, |next| next.base),
            ),
            None => (active, self.log_end),
        };
        Verifier::new(
            segment.base..end,
            segment.size,
            self.log_start,
            self.epochs.clone(),
            self.config.index_interval_bytes,
        )
    }

    /// Has a pass from the start check the transaction index too, after [`Verifier::load_transactions`].
    pub(crate) fn check_transactions(
        &self,
        verifier: &mut Verifier,
        inherited: Option<OpenTransactions>,
    ) {
        let base = verifier.offsets.start;
        verifier.checks.transactions = Some(TxnCheck::new(
            base,
            self.log_start,
            self.config.compact || self.may_hold_emptied(base),
            inherited.or_else(|| self.confirmed_open_at(base)),
        ));
    }

    /// Takes the transactions that were aborted in a sealed segment from its corrected transaction index.
    pub(crate) fn correct_aborted(&mut self, base: Offset, index: &[u8]) {
        let end = self.first_of_next(base).unwrap_or(self.log_end);
        self.replace_aborted(base..end, &parse_aborted(base, index).unwrap_or_default());
    }

    /// The offset index of the active segment, which has no file yet.
    pub(crate) fn active_index(&self) -> Bytes {
        Bytes::copy_from_slice(&self.active.indexes.offsets)
    }

    /// Takes a sealed segment's largest timestamp from its corrected time index.
    pub(crate) fn correct_largest_time(&mut self, base: Offset, index: &[u8]) {
        let segment = self.sealed.iter_mut().find(|segment| segment.base == base);
        let last = TimeIndex::new(base, index).last();
        if let Some(segment) = segment {
            (segment.max_timestamp, segment.max_timestamp_offset) = last
                .map_or((Timestamp::NONE, base), |last| {
                    (last.timestamp, last.offset)
                });
        }
    }

    /// Drops what was learned from a segment's bytes and index before they were repaired.
    pub(crate) fn forget_positions(&mut self, segment: Offset) {
        self.indexes.remove(segment);
        if segment == self.active.tail.base {
            self.active.proven = Default::default();
        }
    }
}

impl Verifier {
    /// A verifier at the start of a segment with these offsets and bytes.
    pub(super) fn new(
        offsets: Range<Offset>,
        size: u64,
        log_start: Offset,
        epochs: Epochs,
        index_interval_bytes: u64,
    ) -> Verifier {
        Verifier {
            trusts_cached_neighbours: false,
            size,
            log_start,
            epochs,
            index: None,
            cursor: Cursor {
                position: 0,
                next: offsets.start,
                epoch: None,
            },
            entry: 0,
            is_from_start: true,
            corrupt_end: None,
            expects_gaps: false,
            checks: IndexCheck::new(offsets.start, index_interval_bytes),
            offsets,
        }
    }

    /// A verifier for [`Verifier::check_batch`], which knows neither the bounds of the segment nor its leader epochs.
    pub(crate) fn unbounded() -> Verifier {
        let offsets = Offset(0)..Offset(i64::MAX);
        Verifier::new(offsets, u64::MAX, Offset(0), Epochs::default(), u64::MAX)
    }

    /// Verifies the batch at that position, which must not begin before `next`.
    pub(crate) fn check_batch(
        &self,
        walk: &mut Walk<'_>,
        position: u64,
        next: Offset,
    ) -> io::Result<Result<Header, Flaw>> {
        let epoch = None;
        self.check(
            walk,
            Cursor {
                position,
                next,
                epoch,
            },
        )
    }

    pub(crate) fn offsets(&self) -> Range<Offset> {
        self.offsets.clone()
    }

    pub(crate) fn position(&self) -> u64 {
        self.cursor.position
    }

    /// Whether the batches up to that offset have been verified.
    pub(crate) fn has_passed(&self, offset: Offset) -> bool {
        self.cursor.next > offset || self.cursor.position >= self.size
    }

    /// The offsets between the last batch and the next segment, once the pass has reached the end.
    pub(crate) fn missing(&self) -> Option<Corruption> {
        let Cursor { position, next, .. } = self.cursor;
        (position >= self.size && next < self.offsets.end && !self.expects_gaps).then_some(
            Corruption {
                segment: self.offsets.start,
                bytes: self.size..self.size,
                offsets: next..self.offsets.end,
                flaw: Flaw::Missing,
            },
        )
    }

    /// Has a pass from the start check this time index too.
    pub(crate) fn check_time_index(&mut self, stored: Bytes) {
        self.checks.times = Some(TimeCheck::new(self.offsets.start, stored));
    }

    /// Takes the segment's transaction index, and the producer snapshot at its base.
    pub(crate) fn load_transactions(&mut self, index: &[u8], snapshot: &[u8]) {
        if let Some(transactions) = &mut self.checks.transactions {
            transactions.load(index, snapshot);
        }
    }

    /// Whether the pass checks transactions without knowing those that are open at the segment's base.
    pub(crate) fn lacks_open_transactions(&self) -> bool {
        let transactions = self.checks.transactions.as_ref();
        transactions.is_some_and(|it| !it.knows_base())
    }

    /// Whether a corrupt range so far may hold the marker of a transaction that the index does not have.
    pub(crate) fn has_undecided_transactions(&self) -> bool {
        let transactions = self.checks.transactions.as_ref();
        transactions.is_some_and(TxnCheck::has_undecided)
    }

    pub(crate) fn is_at_end(&self) -> bool {
        self.cursor.position >= self.size
    }

    fn is_complete(&self) -> bool {
        self.is_from_start && self.is_at_end()
    }

    /// Whether no batch so far was corrupt or missing.
    pub(crate) fn is_intact(&self) -> bool {
        self.corrupt_end.is_none() && self.missing().is_none()
    }

    /// The largest timestamp of the intact batches that the pass has read.
    pub(crate) fn largest_timestamp(&self) -> Timestamp {
        self.checks.largest_time().timestamp
    }

    /// The transactions that are open at the next segment's base, after a complete pass without corruption or a gap.
    pub(crate) fn open_transactions(&self) -> Option<OpenTransactions> {
        let transactions = self.checks.transactions.as_ref();
        transactions
            .filter(|_| self.is_complete() && self.is_intact())?
            .open_transactions()
    }

    /// The indexes that replace wrong ones, after a complete pass without corruption that awaits repair.
    pub(crate) fn correct_indexes(&self) -> Vec<(FileKind, Vec<u8>)> {
        match self.is_complete() && self.corrupt_end <= Some(self.log_start) {
            true => self.checks.corrections(),
            false => Vec::new(),
        }
    }

    /// What a complete pass has found, for [`Log::confirm`].
    pub(crate) fn summary(&self) -> Option<Summary> {
        let (is_intact, transactions) = (self.is_intact(), self.checks.transactions.as_ref());
        self.is_complete().then(|| Summary {
            offsets: self.offsets(),
            largest: self.checks.largest_time(),
            is_intact,
            transactions: transactions.map(|it| it.summary(self.offsets.end, is_intact)),
        })
    }

    fn entries(&self) -> OffsetIndex<'_> {
        OffsetIndex::new(
            self.offsets.start,
            self.index.as_deref().unwrap_or_default(),
        )
    }

    /// Moves to an intact batch that lies before the one with that offset, and before its predecessor.
    pub(crate) fn seek(&mut self, log: &dyn Source, offset: Offset) -> io::Result<()> {
        let mut walk = Walk::in_chunks(log, self.size.min(log.length()), RESYNC_CHUNK_BYTES);
        let before = self.entries().count_up_to(offset).saturating_sub(1);
        for entry in (0..before).rev().take(RESYNC_ENTRIES_MAX) {
            if let Some(cursor) = self.cursor_at_entry(&mut walk, entry, self.offsets.start)? {
                (self.cursor, self.entry, self.is_from_start) = (cursor, entry, false);
                break;
            }
        }
        Ok(())
    }

    /// Verifies about so many further bytes. Stops behind the first corruption.
    pub(crate) fn step(
        &mut self,
        log: &dyn Source,
        bytes_max: u64,
    ) -> io::Result<Option<Corruption>> {
        let until = self
            .size
            .min(self.cursor.position.saturating_add(bytes_max));
        let chunk_bytes = (bytes_max as usize).clamp(RESYNC_CHUNK_BYTES, 1 << 20);
        let mut walk = Walk::in_chunks(log, self.size.min(log.length()), chunk_bytes);
        if self.cursor.position == 0 {
            let index = self.index.clone().unwrap_or_default();
            self.checks.offsets = Some(OffsetCheck::new(self.offsets.start, index));
        }
        while self.cursor.position < until {
            let header = match self.check(&mut walk, self.cursor)? {
                Ok(header) => header,
                Err(flaw) => return self.skip(log, flaw).map(Some),
            };
            let position = self.cursor.position;
            let time = largest_time(log, position, &header)?;
            let marker = marker(&mut walk, position, &header)?;
            self.checks.pass(position, &header, time, marker);
            self.advance(&header);
        }
        if let Some(gap) = self.missing() {
            self.checks.skip_markers(gap.offsets);
        }
        Ok(None)
    }

    /// Verifies the batches in `bytes`, of which the first is to hold `offset`. The last may be cut off.
    pub(crate) fn intact_prefix(
        &self,
        log: &dyn Source,
        bytes: Range<u64>,
        offset: Offset,
    ) -> io::Result<IntactPrefix> {
        let chunk_bytes = ((bytes.end - bytes.start) as usize + RESYNC_CHUNK_BYTES).min(2 << 20);
        let mut walk = Walk::in_chunks(log, self.size.min(log.length()), chunk_bytes);
        let mut cursor = Cursor {
            position: bytes.start,
            next: self.offsets.start,
            epoch: None,
        };
        let first = walk.header(bytes.start)?;
        let has_offset =
            first.is_some_and(|first| first.is_legacy() || first.base_offset <= offset);
        // The position may come from memory, and the batch there have changed its offsets since.
        let is_displaced = first.is_some_and(|first| first.last_offset() < offset);
        while !is_displaced
            && cursor.position < bytes.end
            && let Ok(header) = self.check(&mut walk, cursor)?
            && cursor.position + header.size() as u64 <= bytes.end
        {
            cursor = cursor.after(&header);
        }
        Ok(IntactPrefix {
            length: cursor.position - bytes.start,
            has_offset,
        })
    }

    fn check(&self, walk: &mut Walk<'_>, at: Cursor) -> io::Result<Result<Header, Flaw>> {
        let Some(header) = walk.header(at.position)? else {
            return Ok(Err(Flaw::Length));
        };
        if !walk.crc_holds(at.position, &header)? {
            return Ok(Err(Flaw::Crc));
        }
        // Old brokers have written messages whose offsets do not follow each other.
        if header.is_legacy() {
            return Ok(Ok(header));
        }
        let placement = Placement::of(&header, at.next, Some(&self.epochs));
        if placement.overlaps || header.last_offset() >= self.offsets.end {
            return Ok(Err(Flaw::Offsets));
        }
        let has_gap = header.base_offset > at.next;
        let known_epoch = placement.other_epoch;
        if !has_gap && known_epoch.is_none() {
            return Ok(Ok(header));
        }
        let following = walk
            .header(at.position + header.size() as u64)?
            .filter(|it| !it.is_legacy());
        if has_gap && following.is_some_and(|it| it.base_offset <= header.last_offset()) {
            return Ok(Err(Flaw::Offsets));
        }
        // The epoch cache may be what is wrong, so it decides nothing without a neighbour or against one.
        let mut neighbours = [at.epoch, following.map(|it| it.leader_epoch)];
        if neighbours == [None; 2] && self.trusts_cached_neighbours {
            let around = [header.base_offset.plus(-1), header.next_offset()];
            neighbours = around.map(|offset| self.epochs.epoch_of(offset));
        }
        if let Some(known) = known_epoch
            .filter(|_| neighbours != [None; 2] && !neighbours.contains(&Some(header.leader_epoch)))
        {
            let [lowest, highest] = neighbours.map(|epoch| epoch.unwrap_or(known));
            // -1 is the epoch of batches that were converted from an older format.
            if header.leader_epoch != LeaderEpoch::UNKNOWN
                && !(lowest..=highest).contains(&header.leader_epoch)
            {
                return Ok(Err(Flaw::Epoch));
            }
        }
        Ok(Ok(header))
    }

    /// Passes an intact batch.
    fn advance(&mut self, header: &Header) {
        let Cursor { position, next, .. } = self.cursor;
        while self
            .entries()
            .get(self.entry)
            .is_some_and(|entry| entry.position <= position)
        {
            self.entry += 1;
        }
        self.expects_gaps |= header.is_legacy()
            || header.base_offset > next
            || header.is_thinned()
            || header.delete_horizon().is_some();
        self.cursor = self.cursor.after(header);
    }

    /// Moves from a corrupt batch to the next intact one: that to which the lengths lead, or one of the index.
    fn skip(&mut self, log: &dyn Source, flaw: Flaw) -> io::Result<Corruption> {
        let mut walk = Walk::in_chunks(log, self.size.min(log.length()), RESYNC_CHUNK_BYTES);
        let from = self.cursor;
        let reframed = match flaw {
            Flaw::Length | Flaw::Crc => self.reframe(&mut walk, self.size.min(log.length()))?,
            Flaw::Offsets | Flaw::Epoch | Flaw::Missing => None,
        };
        let (mut resumed, mut chained) = (None, None);
        let corrupt = reframed.or(walk.header(from.position)?);
        if let Some(header) = corrupt {
            let mut behind = from.position + header.size() as u64;
            // Of two batches that overlap behind a gap, either may be the wrong one, unless the second closes the gap.
            let span = header.next_offset().0.saturating_sub(header.base_offset.0);
            if flaw == Flaw::Offsets
                && let Some(following) = walk.header(behind)?
                && (from.next..=header.last_offset()).contains(&following.base_offset)
                && following.base_offset.0.saturating_sub(span) != from.next.0
            {
                behind += following.size() as u64;
            }
            resumed = self.cursor_at(&mut walk, behind, from.next)?;
            if resumed.is_none() {
                chained = self.cursor_after_run(&mut walk, behind, from.next)?;
            }
        }
        let mut entries = (self.entry..self.entries().len()).take(RESYNC_ENTRIES_MAX);
        while resumed.is_none()
            && let Some(entry) = entries.next()
        {
            resumed = self
                .cursor_at_entry(&mut walk, entry, from.next)?
                .filter(|it| it.position > from.position);
        }
        let nearest = chained
            .into_iter()
            .chain(resumed)
            .min_by_key(|it| it.position);
        self.cursor = nearest.unwrap_or(Cursor {
            position: self.size,
            next: self.offsets.end,
            epoch: None,
        });
        self.corrupt_end = Some(self.cursor.next);
        self.checks
            .skip(self.cursor.position, from.next..self.cursor.next);
        let is_one_data_batch = corrupt.is_some_and(|header| {
            from.position + header.size() as u64 == self.cursor.position
                && !header.is_control()
                && !MARKER_BYTES.contains(&header.size())
        });
        if !is_one_data_batch && let Some(transactions) = &mut self.checks.transactions {
            transactions.note_unreadable_marker(self.cursor.next);
        }
        Ok(Corruption {
            segment: self.offsets.start,
            bytes: from.position..self.cursor.position,
            offsets: from.next..self.cursor.next,
            flaw,
        })
    }

    /// The cursor after the adjacent corrupt batches from that position on, if their lengths lead to an intact one.
    fn cursor_after_run(
        &self,
        walk: &mut Walk<'_>,
        mut position: u64,
        lowest: Offset,
    ) -> io::Result<Option<Cursor>> {
        for _ in 0..RESYNC_ENTRIES_MAX {
            let Some(header) = walk.header(position)? else {
                break;
            };
            // An intact batch was refused for its successor's offsets, so that one is no place to resume.
            if walk.crc_holds(position, &header)? {
                break;
            }
            position += header.size() as u64;
            if let Some(cursor) = self.cursor_at(walk, position, lowest)? {
                return Ok(Some(cursor));
            }
        }
        Ok(None)
    }

    /// The true header of the batch at the cursor, if its format or one bit of its length is all that is wrong. The CRC
    /// covers neither field, and so proves where the batch ends. `end` is the end of the readable bytes.
    fn reframe(&self, walk: &mut Walk<'_>, end: u64) -> io::Result<Option<Header>> {
        let Cursor { position, next, .. } = self.cursor;
        if position + HEADER_BYTES as u64 > end {
            return Ok(None);
        }
        let Some(stored) = Header::read(walk.window(position, HEADER_BYTES)?) else {
            return Ok(None);
        };
        for mask in (0..i32::BITS).map(|bit| 1 << bit).chain([0]) {
            let header = Header {
                length: stored.length ^ mask,
                magic: MAGIC_V2,
                ..stored
            };
            let after = position + header.size() as u64;
            if header.is_plausible()
                && (after == end || self.cursor_at(walk, after, next)?.is_some())
                && walk.crc_holds(position, &header)?
            {
                return Ok(Some(header));
            }
        }
        Ok(None)
    }

    /// The cursor before an index entry's batch, if that is intact and agrees with the entry.
    fn cursor_at_entry(
        &self,
        walk: &mut Walk<'_>,
        entry: usize,
        lowest: Offset,
    ) -> io::Result<Option<Cursor>> {
        let Some(entry) = self.entries().get(entry) else {
            return Ok(None);
        };
        let cursor = self.cursor_at(walk, entry.position, lowest)?;
        Ok(cursor.filter(|cursor| cursor.next <= entry.offset))
    }

    fn cursor_at(
        &self,
        walk: &mut Walk<'_>,
        position: u64,
        lowest: Offset,
    ) -> io::Result<Option<Cursor>> {
        let at = Cursor {
            position,
            next: lowest,
            epoch: None,
        };
        let header = self.check(walk, at)?.ok();
        Ok(header.map(|header| Cursor {
            next: header.base_offset,
            ..at
        }))
    }
}

impl Cursor {
    fn after(self, header: &Header) -> Cursor {
        Cursor {
            position: self.position + header.size() as u64,
            next: self.next.max(header.next_offset()),
            epoch: Some(header.leader_epoch),
        }
    }
}

impl Corruption {
    /// How much of another replica's records, fetched from the first corrupt offset, may overwrite the corrupt bytes, and
    /// the offset behind that.
    ///
    /// Replicas have the same bytes unless they were compacted differently, so the batches must fill the range exactly,
    /// and be all that the other replica has of its offsets. Only if the response ends first do gapless batches replace a part of it.
    pub(crate) fn usable_part(
        &self,
        records: &[u8],
        epochs: &Epochs,
        is_compacted: bool,
    ) -> Option<(usize, Offset)> {
        let room = (self.bytes.end - self.bytes.start) as usize;
        let agreed_length = agreed_length(records, epochs.epoch_of(self.offsets.end));
        let (mut length, mut next, mut is_gapless) = (0, self.offsets.start, !is_compacted);
        while length < room
            && let Some(header) = Header::find(&records[length..])
            && let Some(batch) = records[length..].get(..header.size())
        {
            let (mut crc, covered) = header.crc_of_kind();
            crc.update(&batch[covered..]);
            // A cache that was rebuilt without the corrupt batches lacks an epoch that began among them.
            let has_other_epoch = (epochs.other_than(&header))
                .is_some_and(|cached| header.leader_epoch < cached || length >= agreed_length);
            if crc.value() != header.crc
                || header.base_offset < next
                || header.last_offset() >= self.offsets.end
                || has_other_epoch
            {
                return None;
            }
            is_gapless &= header.base_offset == next;
            (length, next) = (length + batch.len(), header.next_offset());
        }
        let following = Header::find(&records[length..]);
        let is_whole = length == room
            && (next == self.offsets.end
                || following.is_some_and(|it| it.base_offset >= self.offsets.end));
        let is_part = (1..room).contains(&length)
            && is_gapless
            && next < self.offsets.end
            && following.is_none_or(|it| length + it.size() <= room);
        (is_whole || is_part).then_some((length, next))
    }
}

/// The length of another replica's records up to their last batch of `epoch`, which this log has after its damaged range. Both
/// logs then come from that epoch's leader, so they agree before it, also on epochs that began in the range: a checkpoint that
/// was rebuilt from the remaining batches lacks those.
pub(crate) fn agreed_length(records: &[u8], epoch: Option<LeaderEpoch>) -> usize {
    let (mut length, mut previous) = (0, LeaderEpoch(0));
    for (at, header) in batch::scan(records) {
        if header.leader_epoch < previous || Some(header.leader_epoch) > epoch {
            break;
        }
        previous = header.leader_epoch;
        if Some(previous) == epoch {
            length = at + header.size();
        }
    }
    length
}
