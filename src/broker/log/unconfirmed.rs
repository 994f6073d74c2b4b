//! What a log has taken from index files when it was loaded, until the batches have confirmed it.
//!
//! A `.timeindex` or a `.txnindex` contains no checksum. Retention waits for the age of a segment, and `read_committed`
//! readers and compaction wait for its aborted transactions. What this process has appended, recovered or verified is
//! confirmed already. Readers also accept what an earlier process has confirmed (`abort_checksums`).

use super::txn_check::OpenTransactions;
use super::{Aborted, Found, Log, Rebuilt, Segment, TimeEntry};
use crate::mutation::bug::Bug;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::Offset;
use std::ops::Range;

/// The maps are keyed by base offset, and may name segments that are gone.
#[derive(Clone, Default, Debug)]
pub(crate) struct Unconfirmed {
    /// No record from this offset on is affected.
    end: Offset,
    ages: SortedMap<Offset, Age>,
    /// The segments whose aborted transactions are still to be verified.
    aborts: SortedMap<Offset, Aborts>,
    /// Those that have been verified since the load. No segment is in both maps.
    confirmed: SortedMap<Offset, TransactionsAtEnd>,
    /// The segments whose transaction indexes matched their stored checksums.
    pub(super) checksummed: SortedSet<Offset>,
    /// Like `end`, but without those segments.
    pub(super) readers_end: Offset,
    /// The CRC of the file of checksums, as it was last read or written.
    pub(super) stored_checksums: Option<u32>,
    /// Batches were corrupt or missing, so what was derived around them gets no checksum.
    pub(crate) has_met_damage: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Age {
    Indexed,
    /// It has enough evidence for retention, but not every batch has been read.
    Corroborated,
}

#[derive(Clone, Debug)]
enum Aborts {
    Indexed,
    /// The segment has no producer snapshot, so only the previous one can tell which transactions are open at its base.
    AwaitsPrevious,
}

/// The transactions that are open after a pass over a segment.
#[derive(Clone, Debug)]
pub(super) struct TransactionsAtEnd {
    pub(super) end: Offset,
    /// Every transaction with a batch of this pass before that offset has ended.
    pub(super) last_stable: Offset,
    /// From the first transaction whose marker may be corrupt, and for which the index has no entry, to the end of the
    /// corruption.
    pub(super) undecided: Option<Range<Offset>>,
    /// `None` unless all are known.
    pub(super) open: Option<OpenTransactions>,
}

/// What a pass over all batches of a segment has found.
#[derive(Debug)]
pub(crate) struct Summary {
    pub(super) offsets: Range<Offset>,
    pub(super) largest: TimeEntry,
    /// No batch was corrupt or missing.
    pub(super) is_intact: bool,
    pub(super) transactions: Option<TxnSummary>,
}

#[derive(Debug)]
pub(super) struct TxnSummary {
    pub(super) aborted: Vec<Aborted>,
    /// The pass knew which transactions were open at the segment's base.
    pub(super) knows_base: bool,
    pub(super) at_end: TransactionsAtEnd,
}

impl Unconfirmed {
    /// For a log that has just been loaded. The rebuilt indexes of a damaged segment end at the damage.
    pub(super) fn of(log: &Log, rebuilt: &[Rebuilt], found: &[Found]) -> Unconfirmed {
        let mut recovered: SortedSet<Offset> = rebuilt.iter().map(|it| it.base).collect();
        for found in found {
            if let Found::Damaged { segment, .. } = found {
                recovered.remove(segment);
            }
        }
        let mut unconfirmed = Unconfirmed::default();
        let ends = log.segments().skip(1).map(|next| next.base);
        for (segment, end) in log.segments().zip(ends.chain([log.log_end])) {
            if segment.size == 0 || recovered.contains(&segment.base) {
                continue;
            }
            unconfirmed.end = end;
            if !Bug::TimeIndexTrusted.is_planted() {
                unconfirmed.ages.insert(segment.base, Age::Indexed);
            }
            if !Bug::TxnIndexTrusted.is_planted() {
                unconfirmed.aborts.insert(segment.base, Aborts::Indexed);
            }
        }
        unconfirmed.readers_end = unconfirmed.end;
        unconfirmed.has_met_damage = found.iter().any(|it| matches!(it, Found::Damaged { .. }));
        unconfirmed
    }

    /// Whether the aborted transactions of that segment are known to be right.
    pub(super) fn knows_aborts(&self, base: Offset) -> bool {
        match self.confirmed.get(&base) {
            Some(at_end) => at_end.open.is_some(),
            None => self.checksummed.contains(&base) || !self.aborts.contains_key(&base),
        }
    }

    /// Whether a reader of the local records from this offset on may have to wait for a verification.
    #[inline]
    pub(crate) fn may_delay_reader(&self, offset: Offset) -> bool {
        offset < self.readers_end
    }
}

impl Summary {
    /// Whether the segment has another largest timestamp than this description of it.
    pub(crate) fn contradicts_age(&self, segment: &Segment) -> bool {
        let found = self.largest.timestamp;
        found > segment.max_timestamp || self.is_intact && found < segment.max_timestamp
    }
}

impl Log {
    pub(super) fn has_indexed_ages(&self) -> bool {
        self.local_start < self.unconfirmed.end && !self.unconfirmed.ages.is_empty()
    }

    /// Whether only its time index tells the age of the segment with that base.
    pub(super) fn has_indexed_age(&self, base: Offset) -> bool {
        self.unconfirmed.ages.get(&base) == Some(&Age::Indexed)
    }

    /// Lets retention go by the segment's largest timestamp.
    pub(crate) fn corroborate_age(&mut self, base: Offset) {
        if let Some(age) = self.unconfirmed.ages.get_mut(&base) {
            *age = Age::Corroborated;
        }
    }

    /// Whether a pass over that segment may still change its largest timestamp or its aborted transactions.
    pub(crate) fn is_unconfirmed(&self, base: Offset) -> bool {
        self.unconfirmed.ages.contains_key(&base) || self.has_indexed_aborts(base)
    }

    fn has_indexed_aborts(&self, base: Offset) -> bool {
        self.unconfirmed.aborts.contains_key(&base)
    }

    /// The offsets whose transactions may have been aborted by a corrupt marker in that segment.
    pub(crate) fn undecided_in(&self, base: Offset) -> Option<&Range<Offset>> {
        self.unconfirmed.confirmed.get(&base)?.undecided.as_ref()
    }

    /// Takes the segment's transaction index for complete where its markers are corrupt.
    pub(crate) fn trust_indexed_aborts(&mut self, base: Offset) {
        if let Some(at_end) = self.unconfirmed.confirmed.get_mut(&base) {
            at_end.undecided = None;
        }
    }

    /// Whether the aborted transactions that a reader of that offset is told rest on an index alone.
    #[inline]
    pub(crate) fn has_unconfirmed_aborts(&self, offset: Offset) -> bool {
        self.unconfirmed.may_delay_reader(offset)
            && self
                .next_abort_check(self.rest_of_segment(offset))
                .is_some()
    }

    /// The offsets from this one to the next segment.
    pub(crate) fn rest_of_segment(&self, offset: Offset) -> Range<Offset> {
        let after = self.sealed.partition_point(|it| it.base <= offset);
        let next = self.sealed.get(after).map(|next| next.base);
        let active = Some(self.active.tail.base).filter(|base| *base > offset);
        offset..next.or(active).unwrap_or(self.log_end)
    }

    /// The next segment to verify before it is known which records with these offsets are aborted. A marker may lie in any
    /// later segment.
    pub(crate) fn next_abort_check(&self, offsets: Range<Offset>) -> Option<Offset> {
        let start = offsets.start.max(self.local_start);
        if start >= self.unconfirmed.end {
            return None;
        }
        let first = self.segment_of(start).base;
        let mut pending = self
            .unconfirmed
            .aborts
            .range(first..)
            .map(|(base, _)| *base);
        let next = pending.find(|base| self.segment_of(*base).base == *base)?;
        // The last stable offset grows from segment to segment, unless a stale snapshot holds it back.
        let mut confirmed = self.unconfirmed.confirmed.range(first..next);
        let is_decided = [confirmed.next(), confirmed.next_back()]
            .into_iter()
            .flatten()
            .any(|(_, at_end)| at_end.last_stable >= offsets.end.min(self.unconfirmed.end));
        let next = match is_decided {
            true => self.unconfirmed_abort_before(next, offsets.end)?,
            false => next,
        };
        Some(self.first_awaited(next))
    }

    /// The first unverified segment from `from` on whose index has a transaction that begins before `end`. Readers would
    /// be told of it.
    fn unconfirmed_abort_before(&self, from: Offset, end: Offset) -> Option<Offset> {
        let aborted = self.aborted_between(from, end).into_iter();
        aborted
            .map(|it| self.segment_of(it.marker).base)
            .find(|base| self.has_indexed_aborts(*base))
    }

    fn first_awaited(&self, mut base: Offset) -> Offset {
        while let Some(Aborts::AwaitsPrevious) = self.unconfirmed.aborts.get(&base)
            && let Some(previous) = self.previous_segment(base)
            && self.has_indexed_aborts(previous)
        {
            base = previous;
        }
        base
    }

    fn previous_segment(&self, base: Offset) -> Option<Offset> {
        let previous = self.segment_of(base.plus(-1)).base;
        (previous < base && base > self.local_start).then_some(previous)
    }

    /// The transactions that are open at a segment's base, if the previous segment has been verified.
    pub(super) fn confirmed_open_at(&self, base: Offset) -> Option<OpenTransactions> {
        let at_end = self
            .unconfirmed
            .confirmed
            .get(&self.previous_segment(base)?)?;
        at_end.open.clone().filter(|_| at_end.end == base)
    }

    /// For a pass that does not know the open transactions at its base: has the previous segment verified first. Returns
    /// `false` if that cannot help.
    pub(crate) fn await_previous_segment(&mut self, base: Offset) -> bool {
        let previous = self.previous_segment(base);
        let Some(previous) = previous.filter(|_| self.has_indexed_aborts(base)) else {
            return false;
        };
        if let Some(at_end) = self.unconfirmed.confirmed.get(&previous) {
            // It was confirmed while the pass ran, and a new pass inherits from it.
            return at_end.end == base && at_end.open.is_some();
        }
        let aborts = &mut self.unconfirmed.aborts;
        aborts.entry(previous).or_insert(Aborts::Indexed);
        aborts.insert(base, Aborts::AwaitsPrevious);
        true
    }

    /// Replaces what is unconfirmed of a segment with what its batches say.
    pub(crate) fn confirm(&mut self, summary: Summary) {
        let base = summary.offsets.start;
        let segment = self.segment_of(base);
        if segment.base != base {
            return;
        }
        if self.unconfirmed.ages.remove(&base).is_some() && summary.contradicts_age(&segment) {
            self.set_largest_time(&segment, &summary);
        }
        let Some(transactions) = summary.transactions else {
            return;
        };
        if self.has_indexed_aborts(base)
            && (transactions.knows_base || !self.await_previous_segment(base))
        {
            self.replace_aborted(summary.offsets, &transactions.aborted);
            self.unconfirmed.aborts.remove(&base);
            self.unconfirmed.confirmed.insert(base, transactions.at_end);
        }
    }

    fn set_largest_time(&mut self, segment: &Segment, summary: &Summary) {
        let TimeEntry { timestamp, offset } = summary.largest;
        // A segment that was active may have got later timestamps during the pass.
        let is_all = self.rest_of_segment(segment.base).end == summary.offsets.end;
        let is_later = timestamp > segment.max_timestamp;
        let at = self.sealed_at(segment.base);
        match self.sealed.get_mut(at).filter(|it| it.base == segment.base) {
            Some(sealed) if is_later || is_all => {
                (sealed.max_timestamp, sealed.max_timestamp_offset) = (timestamp, offset);
            }
            Some(_) => {}
            None => {
                for tail in [&mut self.active.tail, &mut self.ahead] {
                    if tail.base == segment.base && tail.max_timestamp < timestamp {
                        (tail.max_timestamp, tail.max_timestamp_offset) = (timestamp, offset);
                    }
                }
            }
        }
    }

    /// A repair has restored batches that an earlier pass may have had to skip. The passes over the following segments may
    /// therefore have lacked the open transactions.
    pub(crate) fn unconfirm(&mut self, base: Offset) {
        let following = self.unconfirmed.confirmed.range(base.plus(1)..);
        let uninformed = following.take_while(|(_, at_end)| at_end.open.is_none());
        let bases: Vec<Offset> = uninformed.map(|(base, _)| *base).chain([base]).collect();
        for base in bases {
            if self.unconfirmed.confirmed.remove(&base).is_some() || self.has_indexed_aborts(base) {
                self.unconfirmed.aborts.insert(base, Aborts::Indexed);
                self.unconfirmed.ages.insert(base, Age::Indexed);
            }
        }
    }

    /// The transaction index of these offsets, as readers are told it.
    pub(crate) fn txn_index_in_memory(&self, offsets: Range<Offset>) -> Vec<u8> {
        let first = self.aborted.partition_point(|it| it.marker < offsets.start);
        let aborted = self.aborted.range(first..);
        aborted
            .take_while(|it| it.marker < offsets.end)
            .flat_map(Aborted::encode)
            .collect()
    }
}
