//! The corrupt and missing ranges of a log.

use super::gaps::Gaps;
use crate::log::{Corruption, Flaw, Isolation, Log};
use crate::types::Offset;

/// A log remembers so many corrupt ranges. Further ones are found again when these are repaired.
const CORRUPTIONS_MAX: usize = 256;

/// What is known to be wrong with one open log.
#[derive(Default)]
pub(crate) struct DamagedRanges {
    /// In the order in which they were found. Some may precede the log's start.
    pub(super) corruptions: Vec<Corruption>,
    pub(super) gaps: Option<Box<Gaps>>,
}

/// Answers which parts of a log are known to be corrupt or missing.
#[derive(Clone, Copy)]
pub(crate) struct Integrity<'a> {
    pub(super) log: &'a Log,
    pub(super) ranges: &'a DamagedRanges,
}

/// Records damage and its repair.
pub(crate) struct Repairs<'a> {
    pub(super) log: &'a mut Log,
    pub(super) ranges: &'a mut DamagedRanges,
}

impl DamagedRanges {
    #[inline]
    pub(crate) fn of<'a>(&'a self, log: &'a Log) -> Integrity<'a> {
        Integrity { log, ranges: self }
    }

    pub(crate) fn repairs<'a>(&'a mut self, log: &'a mut Log) -> Repairs<'a> {
        Repairs { log, ranges: self }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.corruptions.is_empty()
    }

    /// Compaction has rewritten these segments.
    pub(crate) fn forget_segments(&mut self, segments: &[Offset]) {
        self.corruptions
            .retain(|it| !segments.contains(&it.segment));
    }
}

impl<'a> Integrity<'a> {
    pub(crate) fn log(self) -> &'a Log {
        self.log
    }

    /// In the order in which they were found.
    pub(crate) fn corruptions(self) -> impl Iterator<Item = &'a Corruption> {
        let all = self.ranges.corruptions.iter();
        all.filter(move |corruption| corruption.offsets.end > self.log.local_log_start())
    }

    /// The ranges that such a reader must not be sent. Consumers do not depend on leader epochs, but replicas do.
    pub(crate) fn obstacles(self, isolation: Isolation) -> impl Iterator<Item = &'a Corruption> {
        self.corruptions()
            .filter(|it| it.flaw != Flaw::Missing)
            .filter(move |it| it.flaw != Flaw::Epoch || isolation == Isolation::Replica)
    }

    /// Whether followers cannot fetch that offset, and so the high watermark cannot pass it.
    pub(crate) fn is_uncommitted_and_corrupt_at(self, offset: Offset) -> bool {
        offset >= self.log.high_watermark()
            && self
                .obstacles(Isolation::Replica)
                .any(|it| it.offsets.contains(&offset))
    }
}

impl Repairs<'_> {
    pub(super) fn integrity(&self) -> Integrity<'_> {
        self.ranges.of(self.log)
    }

    /// Returns whether the range is new.
    pub(crate) fn add_corruption(&mut self, new: Corruption) -> bool {
        let mut corruptions: Vec<Corruption> = self.integrity().corruptions().cloned().collect();
        let overlaps = |old: &Corruption| {
            old.segment == new.segment
                && (old.bytes == new.bytes
                    || old.bytes.start < new.bytes.end && new.bytes.start < old.bytes.end)
        };
        if corruptions.iter().any(overlaps)
            || corruptions.len() >= CORRUPTIONS_MAX
            || new.offsets.end <= self.log.local_log_start()
        {
            return false;
        }
        // A look-up that has met the range has discarded the segment's index.
        self.log.forget_positions(new.segment);
        self.log.unconfirmed.has_met_damage = true;
        corruptions.push(new);
        self.ranges.corruptions = corruptions;
        true
    }

    /// The epochs that these batches contradicted were wrong. The next verification judges them again.
    pub(crate) fn forget_epoch_flaws(&mut self) {
        self.ranges.corruptions.retain(|it| it.flaw != Flaw::Epoch);
    }

    /// So many bytes at the start of a corrupt range are intact again. They end before that offset.
    pub(crate) fn repaired(&mut self, repaired: &Corruption, length: u64, next: Offset) {
        self.log.forget_positions(repaired.segment);
        self.log.unconfirm(repaired.segment);
        let corruptions = &mut self.ranges.corruptions;
        for corruption in corruptions.iter_mut().filter(|it| *it == repaired) {
            (corruption.bytes.start, corruption.offsets.start) =
                (corruption.bytes.start + length, next);
        }
        corruptions.retain(|it| !it.bytes.is_empty() || it.flaw == Flaw::Missing);
    }
}
