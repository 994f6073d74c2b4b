//! Offsets that are missing at the end of a closed segment, in a log that is not compacted.
//!
//! Either a file has been lost or shortened, or the topic was compacted once. Only the other replicas can tell, so readers
//! wait at such a gap until those have been asked. What one of them has of it becomes new segments, which the log takes in
//! when it is opened again.

use super::{Store, files};
use crate::job::jobs;
use crate::log::{self, Corruption, FileKind, Flaw};
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{NodeId, Now, Offset};
use bytes::Bytes;
use std::io;
use std::path::PathBuf;

/// The gaps of a log, each by the segment before it.
#[derive(Default)]
pub(super) struct Gaps {
    /// Those that no replica can fill.
    accepted: SortedSet<Offset>,
    open: SortedMap<Offset, Inquiry>,
}

struct Inquiry {
    since_us: u64,
    /// The replicas that lack what is still missing.
    lacking: Vec<NodeId>,
    has_new_segments: bool,
    is_filled: bool,
}

/// What has become of a gap.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum GapVerdict {
    /// There are new segments, and the log has to be opened again.
    Filled,
    /// No replica that has answered has these offsets.
    Accepted(Corruption),
}

impl Store {
    /// Whether readers must not pass a gap behind that segment.
    pub(crate) fn suspects_gap_behind(&self, segment: Offset) -> bool {
        !self.log.config().compact
            && self.log.cleaned() <= segment
            && self
                .gaps
                .as_ref()
                .is_none_or(|gaps| !gaps.accepted.contains(&segment))
    }

    pub(crate) fn accept_gap(&mut self, segment: Offset) {
        let gaps = self.gaps.get_or_insert_default();
        gaps.open.remove(&segment);
        gaps.accepted.insert(segment);
        self.forget_missing(segment);
    }

    fn inquiry(&mut self, now: Now, segment: Offset) -> &mut Inquiry {
        let open = &mut self.gaps.get_or_insert_default().open;
        open.entry(segment).or_insert_with(|| Inquiry {
            since_us: now.monotonic_us,
            lacking: Vec::new(),
            has_new_segments: false,
            is_filled: false,
        })
    }

    pub(crate) fn gap_lacked_by(&mut self, now: Now, gap: &Corruption, source: NodeId) {
        let lacking = &mut self.inquiry(now, gap.segment).lacking;
        if !lacking.contains(&source) {
            lacking.push(source);
        }
    }

    /// The start of a gap, up to `next`, is in a new segment.
    pub(crate) fn gap_filled_to(&mut self, now: Now, gap: &Corruption, next: Offset) {
        *self.inquiry(now, gap.segment) = Inquiry {
            since_us: now.monotonic_us,
            lacking: Vec::new(),
            has_new_segments: true,
            is_filled: next == gap.offsets.end,
        };
        self.repaired(gap, 0, next);
    }

    /// Ends an inquiry in which all `sources` have answered, or which has waited `timeout_ms` for them.
    pub(crate) fn review_gaps(
        &mut self,
        now: Now,
        sources: &[NodeId],
        timeout_ms: u64,
    ) -> Option<GapVerdict> {
        let gaps = self.corruptions().filter(|it| it.flaw == Flaw::Missing);
        for gap in gaps.cloned().collect::<Vec<_>>() {
            let inquiry = self.inquiry(now, gap.segment);
            let is_over = inquiry.is_filled
                || sources.iter().all(|node| inquiry.lacking.contains(node))
                || (now.monotonic_us - inquiry.since_us) / 1000 >= timeout_ms;
            if is_over && inquiry.has_new_segments {
                return Some(GapVerdict::Filled);
            } else if is_over {
                self.accept_gap(gap.segment);
                return Some(GapVerdict::Accepted(gap));
            }
        }
        None
    }
}

jobs! {
    /// Writes a segment without its indexes, which opening the log builds.
    AddSegment(disk, directory: PathBuf, base: Offset, batches: Bytes) in Bulk -> io::Result<()> {
        files::replace(disk, &directory.join(log::file_name(base, FileKind::Log)), &batches)
    }
}
