//! Offsets that are missing at the end of a closed segment.
//!
//! Either a file has been lost or shortened, or the topic was compacted once. Only the other replicas can tell, so readers
//! wait at such a gap until those have been asked.

use super::excision::RemoteSearch;
use super::removed::FileCheck;
use super::silence::Silence;
use super::{DamagedRanges, Integrity, Repairs};
use crate::log::{Corruption, Flaw};
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{LeaderEpoch, NodeId, Now, Offset, Uuid};
use std::ops::Range;

/// The most lost ranges that a log remembers for the diagnostics.
const LOST_RANGES_MAX: usize = 16;
/// The shortest wait for a replica that is being removed, in ms, so that a running one is asked whatever the timeout is.
const LEAVING_WAIT_MS_MIN: u64 = 5_000;

/// The gaps of a log, each by the segment before it.
#[derive(Default)]
pub(super) struct Gaps {
    /// Those that no replica can fill.
    accepted: SortedSet<Offset>,
    open: SortedMap<Offset, Inquiry>,
    silence: Silence,
    /// The files of the log have changed.
    pub(super) is_to_reopen: bool,
    pub(super) file_check: FileCheck,
    /// No corrupt range is given up before this time, in microseconds.
    pub(super) excision_due_us: u64,
    /// The last search that an excision or an inquiry has asked for, and whether it is complete.
    pub(super) remote_search: Option<(RemoteSearch, bool)>,
    /// The start offset and id of each abandoned upload that this search has found complete.
    pub(super) abandoned_uploads: Vec<(Offset, Uuid)>,
    /// Offsets whose segment is gone, and that no other replica has.
    lost: Vec<Range<Offset>>,
}

#[derive(Default)]
struct Inquiry {
    since_us: u64,
    search: Search,
    /// The replicas that lack the offset that the search has come to.
    lacking: Vec<NodeId>,
    /// The replicas of a compacted log that have served the lowest offset in question, and have no record in the gap.
    exhausted: Vec<NodeId>,
    /// The replica that has sent the last new segment.
    last_source: Option<NodeId>,
    /// Compaction has removed the rest from that replica, as it does with the last offsets of most segments.
    is_complete: bool,
    /// Nothing more is to be had.
    is_answered: bool,
    /// A replica has not answered in time. Readers go on waiting, but retention does not.
    is_overdue: bool,
}

/// Bisects a gap whose start no replica has, for the first offset that one does have.
///
/// A replica refuses the offsets of its own known gaps. A compacted one answers any other offset with its next batch, so
/// there the search is for the first offset that is not refused.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Search {
    /// The highest offset that all replicas lack.
    pub(super) lacked: Option<Offset>,
    /// The lowest offset after it that one has sent.
    held: Option<Offset>,
}

impl Search {
    /// The offset to ask for next.
    fn wanted(self, gap: &Range<Offset>) -> Offset {
        match (self.lacked, self.held) {
            (None, _) => gap.start,
            (Some(_), None) => Offset(gap.end.0 - 1),
            (Some(lacked), Some(held)) => Offset(held.0 - (held.0 - lacked.0) / 2),
        }
    }

    /// Whether all offsets before the wanted one are known to be lacking.
    pub(super) fn is_at_lowest(self, gap: &Range<Offset>) -> bool {
        self.lacked
            .is_none_or(|lacked| lacked.plus(1) == self.wanted(gap))
    }

    /// A replica's response begins at `first`, and fills nothing. Returns whether that changes what is wanted.
    fn on_response(&mut self, gap: &Range<Offset>, first: Offset) -> bool {
        let lowest = self.lacked.map_or(gap.start, |lacked| lacked.plus(1));
        let is_news = lowest < first && first < self.held.unwrap_or(gap.end);
        if is_news {
            self.held = Some(first);
        }
        is_news && self.lacked.is_some()
    }

    /// All replicas lack what is wanted. Returns whether there is another offset to ask for.
    fn advance(&mut self, gap: &Range<Offset>) -> bool {
        let wanted = self.wanted(gap);
        let has_more = wanted < self.held.unwrap_or(Offset(gap.end.0 - 1));
        if has_more {
            self.lacked = Some(wanted);
        }
        has_more
    }
}

impl Inquiry {
    /// A replica has sent nothing that fills the gap. Its response begins at `first`, unless it has refused.
    fn on_lacking(
        &mut self,
        gap: &Range<Offset>,
        source: NodeId,
        mut first: Option<Offset>,
        is_compacted: bool,
    ) {
        if is_compacted && first.is_some() {
            // A replica that sends what follows the gap knows of no loss there.
            self.is_complete |= first >= Some(gap.end) && self.last_source == Some(source);
            if self.search.is_at_lowest(gap) && !self.exhausted.contains(&source) {
                self.exhausted.push(source);
                if self.search.held.take().is_some() {
                    return self.lacking.clear();
                }
            }
            first = (!self.exhausted.contains(&source)).then(|| self.search.wanted(gap));
        }
        if first.is_some_and(|first| self.search.on_response(gap, first)) {
            self.lacking.clear();
        } else if !self.lacking.contains(&source) {
            self.lacking.push(source);
        }
    }

    /// Whether one of the sources may have a later part of the gap than it was asked for.
    fn may_find_more(&self, sources: &[NodeId]) -> bool {
        !self.is_complete && sources.iter().any(|node| !self.exhausted.contains(node))
    }
}

impl DamagedRanges {
    /// Keeps the losses that were known before the log was reopened.
    pub(crate) fn inherit(&mut self, before: &DamagedRanges) {
        if let Some(gaps) = before.gaps.as_ref().filter(|gaps| !gaps.lost.is_empty()) {
            self.gaps.get_or_insert_default().lost = gaps.lost.clone();
        }
    }
}

/// What has become of a gap.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum GapVerdict {
    /// No replica has the offset that was asked for, but one may have a later one.
    Narrowed,
    /// No replica has it, and a search of the remote tier has just been requested.
    NeedsRemoteSearch,
    /// Nothing more of it is to be had, so the next start need not ask. One of the other verdicts follows.
    Answered(Corruption),
    /// There are new segments, and the log has to be opened again.
    Filled,
    /// No replica has these offsets, and readers pass.
    Unfilled(Corruption),
}

impl<'a> Integrity<'a> {
    /// Whether readers must not pass a gap behind that segment.
    pub(crate) fn suspects_gap_behind(self, segment: Offset) -> bool {
        !self.log.config().compact
            && self.log.cleaned() <= segment
            && self
                .ranges
                .gaps
                .as_ref()
                .is_none_or(|gaps| !gaps.accepted.contains(&segment))
            || self.is_gap_known(segment)
    }

    /// The gaps that the other replicas are being asked about.
    pub(crate) fn known_gaps(self) -> impl Iterator<Item = &'a Corruption> {
        self.corruptions().filter(|it| it.flaw == Flaw::Missing)
    }

    /// The offsets that are lost for good, until the log start offset has moved beyond them.
    pub(crate) fn lost_ranges(self) -> impl Iterator<Item = &'a Range<Offset>> {
        let lost = self.ranges.gaps.iter().flat_map(|gaps| &gaps.lost);
        lost.filter(move |range| range.end >= self.log.log_start())
    }

    fn inquiry(self, segment: Offset) -> Option<&'a Inquiry> {
        self.ranges.gaps.as_ref()?.open.get(&segment)
    }

    /// The known gaps of which nothing has been copied. What a copy leaves of a gap has an offset index as its evidence.
    pub(crate) fn untouched_gaps(self) -> impl Iterator<Item = &'a Corruption> {
        self.known_gaps().filter(move |gap| {
            self.inquiry(gap.segment)
                .is_none_or(|it| it.last_source.is_none())
        })
    }

    pub(super) fn search(self, range: &Corruption) -> Search {
        let inquiry = self
            .inquiry(range.segment)
            .filter(|_| range.flaw == Flaw::Missing);
        inquiry.map(|it| it.search).unwrap_or_default()
    }

    /// The offset from which to fetch another replica's records for a damaged range.
    pub(crate) fn fetch_offset(self, range: &Corruption) -> Offset {
        self.search(range).wanted(&self.undeleted(range))
    }

    pub(super) fn undeleted(self, range: &Corruption) -> Range<Offset> {
        range.offsets.start.max(self.log.log_start())..range.offsets.end
    }

    /// Where the log may start, if retention would have it start at `from`. The age of a gap's records is unknown, and
    /// other replicas would delete them too. Once the gap is overdue, it expires with the segment after it.
    pub(crate) fn retention_limit(self, from: Offset) -> Offset {
        let is_in_the_way = |gap: &&Corruption| {
            gap.offsets.end == from || gap.offsets.end < from && !self.is_gap_overdue(gap.segment)
        };
        self.known_gaps()
            .filter(is_in_the_way)
            .map(|gap| gap.segment)
            .fold(from, Offset::min)
    }

    /// Whether a range that is still to be repaired may have the marker of a transaction that a read of that offset meets.
    pub(crate) fn may_lack_markers_after(self, offset: Offset) -> bool {
        self.corruptions().any(|range| match range.flaw {
            Flaw::Missing => range.offsets.end > offset,
            _ => self.log.undecided_in(range.segment).is_some_and(|it| {
                it.end > offset && it.start < self.log.rest_of_segment(offset).end
            }),
        })
    }

    /// Whether a corrupt range may have the marker of a transaction whose outcome nothing else confirms.
    pub(crate) fn has_undecided_transactions(self) -> bool {
        self.corruptions()
            .any(|range| self.log.undecided_in(range.segment).is_some())
    }

    /// Whether a read of that offset has passed a known gap to get to that segment.
    pub(super) fn has_passed_gap(self, offset: Offset, segment: Offset) -> bool {
        self.known_gaps()
            .any(|gap| offset < gap.offsets.end && gap.offsets.end <= segment)
    }

    /// Whether the other replicas are being asked about the gap behind that segment.
    pub(super) fn is_gap_known(self, segment: Offset) -> bool {
        self.known_gaps().any(|it| it.segment == segment)
    }

    /// Whether a follower whose log has these offsets may have records of a gap, and has not been asked for them yet.
    pub(crate) fn awaits_records_of(self, follower: NodeId, offsets: Range<Offset>) -> bool {
        self.known_gaps().any(|gap| {
            offsets.start < gap.offsets.end
                && gap.offsets.start < offsets.end
                && (self.inquiry(gap.segment)).is_none_or(|it| !it.lacking.contains(&follower))
        })
    }

    /// Whether the inquiry into the gap behind that segment has outlasted its timeout.
    pub(crate) fn is_gap_overdue(self, segment: Offset) -> bool {
        self.inquiry(segment).is_some_and(|it| it.is_overdue)
    }

    /// Whether a corrupt range may be what is left of a closed segment that was cut in the middle of a batch.
    pub(super) fn may_be_torn(self, corruption: &Corruption) -> bool {
        let mut closed = self
            .log
            .segments()
            .filter(|it| it.base < self.log.active_segment().base);
        corruption.flaw == Flaw::Length
            && self.suspects_gap_behind(corruption.segment)
            && closed.any(|it| (it.base, it.size) == (corruption.segment, corruption.bytes.end))
    }
}

impl Repairs<'_> {
    pub(crate) fn accept_gap(&mut self, segment: Offset) {
        let gaps = self.ranges.gaps.get_or_insert_default();
        gaps.open.remove(&segment);
        gaps.accepted.insert(segment);
        self.ranges
            .corruptions
            .retain(|it| (it.segment, it.flaw) != (segment, Flaw::Missing));
    }

    /// Remembers offsets that no replica has any more.
    pub(crate) fn add_lost_range(&mut self, offsets: Range<Offset>) {
        let lost = &mut self.ranges.gaps.get_or_insert_default().lost;
        if !lost.contains(&offsets) {
            if lost.len() == LOST_RANGES_MAX {
                lost.remove(0);
            }
            lost.push(offsets);
        }
    }

    /// The remote tier has the records before that offset.
    pub(crate) fn forget_lost_before(&mut self, offset: Offset) {
        if let Some(gaps) = &mut self.ranges.gaps {
            gaps.lost.retain_mut(|range| {
                range.start = range.start.max(offset);
                range.start < range.end
            });
        }
    }

    /// A replica has responded to a fetch for a damaged range.
    pub(crate) fn note_response(&mut self, source: NodeId) {
        if let Some(gaps) = &mut self.ranges.gaps {
            gaps.silence.on_response(source);
        }
    }

    /// For how many milliseconds each of the sources has been silent that the gap after this segment waits for.
    fn awaited(&mut self, now: Now, segment: Offset, sources: &[NodeId]) -> Vec<(NodeId, u64)> {
        let lacking = self.inquiry(now, segment).lacking.clone();
        let silence = &mut self.ranges.gaps.get_or_insert_default().silence;
        let awaited = sources.iter().filter(|node| !lacking.contains(node));
        awaited
            .map(|&node| (node, silence.await_response(node, now.monotonic_us)))
            .collect()
    }

    fn inquiry(&mut self, now: Now, segment: Offset) -> &mut Inquiry {
        let open = &mut self.ranges.gaps.get_or_insert_default().open;
        open.entry(segment).or_insert_with(|| Inquiry {
            since_us: now.monotonic_us,
            ..Inquiry::default()
        })
    }

    /// A replica has sent nothing that fills the gap. Its response begins at `first`, unless it is empty.
    pub(crate) fn gap_lacked_by(
        &mut self,
        now: Now,
        gap: &Corruption,
        source: NodeId,
        first: Option<Offset>,
    ) {
        let (is_compacted, offsets) = (self.log.config().compact, self.integrity().undeleted(gap));
        self.inquiry(now, gap.segment)
            .on_lacking(&offsets, source, first, is_compacted);
    }

    /// The start of a gap, up to `next`, is in a new segment.
    pub(crate) fn gap_filled_to(
        &mut self,
        now: Now,
        gap: &Corruption,
        next: Offset,
        source: NodeId,
    ) {
        *self.inquiry(now, gap.segment) = Inquiry {
            since_us: now.monotonic_us,
            last_source: Some(source),
            ..Inquiry::default()
        };
        // What a torn batch has left of a gap is found when the log is open again.
        let torn_bytes = gap.bytes.end - gap.bytes.start;
        self.ranges.gaps.get_or_insert_default().is_to_reopen |=
            next == gap.offsets.end || torn_bytes > 0;
        self.repaired(
            gap,
            if gap.flaw == Flaw::Missing {
                torn_bytes
            } else {
                0
            },
            next,
        );
    }

    /// Ends an inquiry in which all `sources` have answered. After `timeout_ms` it goes on without the sources that are
    /// `leaving`: an operator has given them up, and their replacements could never catch up otherwise.
    ///
    /// `tiered_in` is the leader epoch of a tiered log, whose gaps also wait for a [`RemoteSearch`], one at a time.
    pub(crate) fn review_gaps(
        &mut self,
        now: Now,
        sources: &[NodeId],
        leaving: &[NodeId],
        timeout_ms: u64,
        tiered_in: Option<LeaderEpoch>,
    ) -> Option<GapVerdict> {
        if self
            .ranges
            .gaps
            .as_ref()
            .is_some_and(|gaps| gaps.is_to_reopen)
        {
            return Some(GapVerdict::Filled);
        }
        if sources.is_empty() {
            // No repair can bring a corrupt marker back, so the transaction index is the only evidence left.
            for range in &self.ranges.corruptions {
                self.log.trust_indexed_aborts(range.segment);
            }
        }
        let mut is_searching = false;
        for gap in self.integrity().known_gaps().cloned().collect::<Vec<_>>() {
            let offsets = self.integrity().undeleted(&gap);
            let awaited = self.awaited(now, gap.segment, sources);
            let is_given_up = |(node, silent_ms): &(NodeId, u64)| {
                leaving.contains(node) && *silent_ms >= timeout_ms.max(LEAVING_WAIT_MS_MIN)
            };
            let inquiry = self.inquiry(now, gap.segment);
            let mut is_answered = inquiry.is_complete || awaited.iter().all(is_given_up);
            if is_answered && inquiry.may_find_more(sources) && inquiry.search.advance(&offsets) {
                inquiry.lacking.clear();
                return Some(GapVerdict::Narrowed);
            }
            if let Some(epoch) = tiered_in.filter(|_| is_answered && !inquiry.is_answered) {
                if !is_searching {
                    let offsets = offsets.clone();
                    let search = RemoteSearch { epoch, offsets };
                    let pending = self.integrity().pending_remote_search(epoch);
                    let is_new = pending.as_ref() != Some(&search);
                    is_searching = !self.require_remote_search(search);
                    if is_searching && is_new {
                        return Some(GapVerdict::NeedsRemoteSearch);
                    }
                }
                is_answered = !is_searching;
            }
            let inquiry = self.inquiry(now, gap.segment);
            if is_answered && !std::mem::replace(&mut inquiry.is_answered, true) {
                if sources.is_empty() || inquiry.may_find_more(sources) {
                    self.add_lost_range(offsets);
                }
                return Some(GapVerdict::Answered(gap));
            }
            if !is_answered {
                inquiry.is_overdue = (now.monotonic_us - inquiry.since_us) / 1000 >= timeout_ms;
                continue;
            }
            if inquiry.last_source.is_some() {
                return Some(GapVerdict::Filled);
            }
            self.accept_gap(gap.segment);
            return Some(GapVerdict::Unfilled(gap));
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_finds_the_first_offset_that_a_replica_has() {
        let gap = Offset(100)..Offset(140);
        // A replica refuses an offset in a gap of its own until its inquiry ends, and skips to its next batch afterwards.
        for (held_from, skips) in
            (101..=140).flat_map(|from| [(Offset(from), false), (Offset(from), true)])
        {
            let (mut search, mut requests) = (Search::default(), 0);
            let found = loop {
                requests += 1;
                assert!(requests <= 9, "{held_from}: {search:?}");
                let wanted = search.wanted(&gap);
                let first = (skips || wanted >= held_from).then_some(wanted.max(held_from));
                if first.is_some_and(|first| {
                    first < gap.end && search.lacked == Some(Offset(first.0 - 1))
                }) {
                    break first;
                }
                if !first.is_some_and(|first| search.on_response(&gap, first))
                    && !search.advance(&gap)
                {
                    break None;
                }
            };
            assert_eq!(found, (held_from < gap.end).then_some(held_from));
        }
    }

    #[test]
    fn the_search_in_a_compacted_log_finds_the_end_of_a_sources_own_gap() {
        let (gap, sources) = (Offset(100)..Offset(140), [NodeId(1), NodeId(2)]);
        for served_from in (101..=140).map(Offset) {
            // Source 1 has no record in the gap. Source 2 has every seventh offset after a gap of its own.
            let first_batch = |source: NodeId, wanted: Offset| match source.0 {
                1 => Some(gap.end),
                _ => (wanted >= served_from).then_some(Offset((wanted.0 + 6) / 7 * 7)),
            };
            let (mut inquiry, mut found) = (Inquiry::default(), None);
            for source in sources.into_iter().cycle().take(40) {
                let first = first_batch(source, inquiry.search.wanted(&gap));
                if inquiry.search.is_at_lowest(&gap) && first.is_some_and(|it| it < gap.end) {
                    found = first;
                    break;
                }
                inquiry.on_lacking(&gap, source, first, true);
                if inquiry.lacking.len() == sources.len() {
                    if !inquiry.may_find_more(&sources) || !inquiry.search.advance(&gap) {
                        break;
                    }
                    inquiry.lacking.clear();
                }
            }
            let expected = first_batch(NodeId(2), served_from).filter(|it| *it < gap.end);
            assert_eq!(found, expected, "{served_from}");
        }
    }
}
