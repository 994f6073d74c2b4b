//! How far a copy is behind its source, in time. Times are monotonic microseconds of the copy's leader.

use crate::types::Offset;
use std::collections::VecDeque;

/// Beyond so many, every other mark is dropped.
const MARKS_MAX: usize = 32;

#[derive(Clone, Default, Debug)]
pub(super) struct Progress {
    /// The highest high watermark of the source. That of a new leader may be lower for a moment.
    source_end: Option<Offset>,
    /// Offsets that the copy has yet to commit, each with a time at which the source had nothing beyond it.
    marks: VecDeque<(Offset, u64)>,
    /// When the source last had nothing that the copy has not committed by now.
    complete_us: Option<u64>,
}

impl Progress {
    pub(super) fn source_end(&self) -> Option<Offset> {
        self.source_end
    }

    pub(super) fn complete_us(&self) -> Option<u64> {
        self.complete_us
    }

    /// A fetch that was sent at that time has found this high watermark.
    pub(super) fn observe(&mut self, end: Offset, sent_us: u64) {
        if self.source_end >= Some(end) {
            return self.confirm(sent_us);
        }
        if self.marks.len() == MARKS_MAX {
            let mut keeps = true;
            self.marks.retain(|_| {
                keeps = !keeps;
                keeps
            });
        }
        self.source_end = Some(end);
        self.marks.push_back((end, sent_us));
    }

    /// A fetch that was sent at that time has found the high watermark unchanged.
    pub(super) fn confirm(&mut self, sent_us: u64) {
        match self.marks.back_mut() {
            Some((_, at_us)) => *at_us = sent_us.max(*at_us),
            None if self.source_end.is_some() => {
                self.complete_us = self.complete_us.max(Some(sent_us))
            }
            None => {}
        }
    }

    /// The copy has committed everything before that offset.
    pub(super) fn commit(&mut self, committed: Offset) {
        while let Some((_, at_us)) = self.marks.pop_front_if(|(end, _)| *end <= committed) {
            self.complete_us = self.complete_us.max(Some(at_us));
        }
    }
}
