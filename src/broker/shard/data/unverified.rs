//! The records that a log had when this process opened it, for as long as they have not been read back.

use crate::types::Offset;
use std::ops::Range;

/// How many responses for each damaged range may repair nothing before the range counts as beyond repair.
const RESPONSES_PER_RANGE: usize = 6;

#[derive(Debug)]
pub(crate) struct Unverified {
    pub(crate) offsets: Range<Offset>,
    /// The segment in which they begin cannot be read.
    pub(crate) is_unreadable: bool,
    /// The responses of other replicas since the last repair, and [`super::Partition::repairs`] at that time.
    responses: (usize, u64),
}

impl Unverified {
    pub(super) fn new(offsets: Range<Offset>) -> Unverified {
        Unverified {
            offsets,
            is_unreadable: false,
            responses: (0, 0),
        }
    }

    /// Another replica has no fitting records for a damaged range.
    pub(crate) fn note_response(&mut self, repairs: u64) {
        self.responses = (self.responses_since(repairs).saturating_add(1), repairs);
    }

    /// Whether some of so many damaged ranges may still be repaired.
    pub(crate) fn awaits_repair(&self, ranges: usize, repairs: u64) -> bool {
        self.responses_since(repairs) < ranges * RESPONSES_PER_RANGE
    }

    fn responses_since(&self, repairs: u64) -> usize {
        let (responses, counted_at) = self.responses;
        if counted_at == repairs { responses } else { 0 }
    }
}
