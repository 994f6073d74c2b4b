//! Offsets that are missing at the end of a closed segment.
//!
//! Either a file has been lost or shortened, or the topic was compacted once. Only the other replicas can tell, so readers
//! wait at such a gap until those have been asked.

use super::{Integrity, Repairs};
use crate::log::{Corruption, Flaw};
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{NodeId, Now, Offset};

/// The gaps of a log, each by the segment before it.
#[derive(Default)]
pub(super) struct Gaps {
    /// Those that no replica can fill.
    accepted: SortedSet<Offset>,
    open: SortedMap<Offset, Inquiry>,
    /// The files of the log have changed.
    is_to_reopen: bool,
}

struct Inquiry {
    since_us: u64,
    /// The replicas that lack what is still missing.
    lacking: Vec<NodeId>,
    /// The replica that has sent the last new segment.
    last_source: Option<NodeId>,
    /// Compaction has removed the rest from that replica, as it does with the last offsets of most segments.
    is_complete: bool,
    /// Nothing more is to be had.
    is_answered: bool,
    /// A replica has not answered in time. Consumers pass, but followers, which would copy the gap, do not.
    is_overdue: bool,
}

/// What has become of a gap.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum GapVerdict {
    /// Nothing more of it is to be had, so the next start need not ask. One of the other verdicts follows.
    Answered(Corruption),
    /// There are new segments, and the log has to be opened again.
    Filled,
    /// No replica that has answered has these offsets, and consumers pass.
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

    /// Whether a gap that is still to be filled may have the marker of a transaction at or after that offset.
    pub(crate) fn may_lack_markers_after(self, offset: Offset) -> bool {
        self.known_gaps()
            .any(|gap| gap.offsets.end > offset && !self.is_gap_overdue(gap.segment))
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

    /// Whether consumers have waited long enough at the gap behind that segment.
    pub(super) fn is_gap_overdue(self, segment: Offset) -> bool {
        let inquiry = self
            .ranges
            .gaps
            .as_ref()
            .and_then(|gaps| gaps.open.get(&segment));
        inquiry.is_some_and(|inquiry| inquiry.is_overdue)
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

    fn inquiry(&mut self, now: Now, segment: Offset) -> &mut Inquiry {
        let open = &mut self.ranges.gaps.get_or_insert_default().open;
        open.entry(segment).or_insert_with(|| Inquiry {
            since_us: now.monotonic_us,
            lacking: Vec::new(),
            last_source: None,
            is_complete: false,
            is_answered: false,
            is_overdue: false,
        })
    }

    /// With `has_later_records`, the source has sent what follows the gap, so it knows of no loss there.
    pub(crate) fn gap_lacked_by(
        &mut self,
        now: Now,
        gap: &Corruption,
        source: NodeId,
        has_later_records: bool,
    ) {
        let is_compacted = self.log.config().compact;
        let inquiry = self.inquiry(now, gap.segment);
        inquiry.is_complete |=
            is_compacted && has_later_records && inquiry.last_source == Some(source);
        let lacking = &mut inquiry.lacking;
        if !lacking.contains(&source) {
            lacking.push(source);
        }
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
            lacking: Vec::new(),
            last_source: Some(source),
            is_complete: false,
            is_answered: false,
            is_overdue: false,
        };
        // What a torn batch has left of a gap is found when the log is open again.
        self.ranges.gaps.get_or_insert_default().is_to_reopen |=
            next == gap.offsets.end || gap.flaw != Flaw::Missing;
        self.repaired(gap, 0, next);
    }

    /// Ends an inquiry in which all `sources` have answered. One that has waited `timeout_ms` for them goes on without
    /// holding consumers up.
    pub(crate) fn review_gaps(
        &mut self,
        now: Now,
        sources: &[NodeId],
        timeout_ms: u64,
    ) -> Option<GapVerdict> {
        if self
            .ranges
            .gaps
            .as_ref()
            .is_some_and(|gaps| gaps.is_to_reopen)
        {
            return Some(GapVerdict::Filled);
        }
        for gap in self.integrity().known_gaps().cloned().collect::<Vec<_>>() {
            let inquiry = self.inquiry(now, gap.segment);
            let is_answered =
                inquiry.is_complete || sources.iter().all(|node| inquiry.lacking.contains(node));
            if is_answered && !std::mem::replace(&mut inquiry.is_answered, true) {
                return Some(GapVerdict::Answered(gap));
            }
            let is_late = (now.monotonic_us - inquiry.since_us) / 1000 >= timeout_ms;
            if !is_answered && !is_late {
                continue;
            }
            if inquiry.last_source.is_some() {
                return Some(GapVerdict::Filled);
            }
            let is_news = !std::mem::replace(&mut inquiry.is_overdue, true);
            if is_answered {
                self.accept_gap(gap.segment);
            }
            if is_news {
                return Some(GapVerdict::Unfilled(gap));
            }
        }
        None
    }
}
