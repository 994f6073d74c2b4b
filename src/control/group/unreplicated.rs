//! An undo log of the offset changes above the high watermark.
//!
//! The coordinator applies a change when it writes it. OffsetFetch without `require_stable` does not wait for
//! followers, so it must not show what a failover could take back.

use super::offsets::{Committed, Offsets};
use crate::types::{Offset, PartitionIndex};
use std::collections::VecDeque;

/// A partition's offset before a change.
#[derive(Debug)]
pub(super) struct Undo {
    pub(super) group: String,
    pub(super) topic: String,
    pub(super) partition: PartitionIndex,
    pub(super) previous: Option<Committed>,
}

/// The changes that followers have yet to confirm.
#[derive(Default, Debug)]
pub struct Unreplicated {
    /// Of the step in progress.
    current: Vec<Undo>,
    /// Of the last step, until its batch has an offset.
    finished: Vec<Undo>,
    /// In log order, each with the last offset of its batch.
    appended: VecDeque<(Offset, Undo)>,
}

impl Unreplicated {
    pub(super) fn push(&mut self, undo: Undo) {
        self.current.push(undo);
    }

    pub(super) fn finish_step(&mut self) {
        self.finished.clear();
        self.finished.append(&mut self.current);
    }

    /// The batch of the last step ends at `last`.
    pub fn on_append(&mut self, last: Offset) {
        self.appended
            .extend(self.finished.drain(..).map(|undo| (last, undo)));
    }

    /// Drops the changes below the high watermark.
    pub fn on_high_watermark(&mut self, high_watermark: Offset) {
        let count = self
            .appended
            .partition_point(|(last, _)| *last < high_watermark);
        self.appended.drain(..count);
    }

    /// A group's offsets at the high watermark, if they differ from `latest`.
    pub(super) fn roll_back(&self, group: &str, latest: Option<&Offsets>) -> Option<Offsets> {
        let mut offsets: Option<Offsets> = None;
        for (_, undo) in self
            .appended
            .iter()
            .rev()
            .filter(|(_, undo)| undo.group == group)
        {
            let offsets = offsets.get_or_insert_with(|| latest.cloned().unwrap_or_default());
            match &undo.previous {
                Some(previous) => offsets.set(&undo.topic, undo.partition, previous.clone(), 0),
                None => offsets.remove(&undo.topic, undo.partition),
            };
        }
        offsets
    }
}
