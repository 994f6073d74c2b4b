//! Erasure: the segment that holds the log start offset is rewritten without the records before that offset.
//!
//! The segment keeps its base offset, so it looks as if it were compacted. Its transaction markers and its `.txnindex` stay,
//! because the producer snapshot at its base may list their transactions. The batches after the one that holds the log start
//! offset do not change.

use super::cleaner::{Fate, whole};
use super::plan::{CompactionPlan, CompactionSource};
use crate::batch::{self, Fault, Header};
use crate::log::machine::Log;
use crate::log::segment::Segment;
use crate::sorted::SortedMap;
use crate::types::{Offset, Timestamp};
use millstream_formats::internal::{inflate_with, thin_records};
use std::sync::{Arc, LazyLock};

impl Log {
    /// The segment that may have records both before `end` and from the log start offset on, and the offset at which it ends.
    pub(crate) fn segment_across(&self, end: Offset) -> Option<(Segment, Offset)> {
        let (segment, next) = self.retained().next()?;
        (segment.base < end && segment.size > 0 && self.local_start < next)
            .then_some((segment, next))
    }

    /// The pass that erases the records before `end`, once their segment is closed, durable and stable.
    pub(crate) fn plan_erasure(&self, end: Offset, now: Timestamp) -> Option<CompactionPlan> {
        let (segment, next) = self.segment_across(end)?;
        let bound = self.last_stable().min(self.flushed());
        let source = CompactionSource {
            base: segment.base,
            size: segment.size,
            next,
            modified: segment.modified,
        };
        let aborted = self.aborted.iter();
        let aborted = aborted.filter(|it| (segment.base..next).contains(&it.marker));
        (next <= bound.min(self.active.tail.base)).then(|| CompactionPlan {
            sources: vec![source],
            first_dirty: next,
            upper: next,
            config: self.config.clone(),
            erased_end: Some(end),
            aborted: aborted.copied().collect(),
            producers: Arc::new(LazyLock::new(Box::new(SortedMap::new))),
            now,
            clock_ahead_ms: 0,
            delete_retention_ms: 0,
            keeps_tombstones: true,
        })
    }
}

/// What becomes of a batch when the records before `end` are erased. One whose records cannot be read stays until all of them are
/// deleted.
pub(crate) fn erase(header: &Header, batch: &[u8], end: Offset) -> Fate {
    // A compressed message of the old formats has the offset of its last record.
    if header.is_control() || header.base_offset >= end && !header.is_legacy() {
        Fate::Kept
    } else if header.last_offset() < end {
        Fate::Dropped
    } else {
        cut(header, batch, end).unwrap_or(Fate::Kept)
    }
}

fn cut(header: &Header, batch: &[u8], end: Offset) -> Result<Fate, Fault> {
    // Recompressing needs up to three more copies of the records.
    let contents = inflate_with(header, batch, |bytes| 3 * bytes)?;
    let header = &contents.header;
    let mut erased = 0;
    for record in whole(&contents) {
        erased += i32::from(header.offset_of(&record?) < end);
    }
    Ok(if erased == 0 {
        Fate::Kept
    } else if erased == header.record_count {
        Fate::Rewritten(batch::emptied(header))
    } else {
        let kept = whole(&contents).flatten();
        let kept = kept.filter(|record| header.offset_of(record) >= end);
        Fate::Rewritten(thin_records(header, kept, header.delete_horizon()))
    })
}
