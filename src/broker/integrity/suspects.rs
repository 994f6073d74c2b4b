//! The reads that the scrubber is to verify afterwards.
//!
//! Consumers check CRCs themselves, so a sample of what they read, other than the newest batches, is enough. The newest
//! are verified when a reader keeps asking for them.

use crate::types::{Offset, PartitionId};
use std::collections::VecDeque;

/// The newest reads that wait to be checked.
const SUSPECTS_MAX: usize = 8;

/// So many reads in a row of one offset are more than a few groups at the log's end account for.
const REPEATED_READS_MIN: u32 = 16;

/// A read that may have met corruption.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Suspect {
    pub(crate) id: PartitionId,
    pub(crate) offset: Offset,
}

#[derive(Default)]
pub(crate) struct Suspects {
    queue: VecDeque<Suspect>,
    last_sample: Option<Suspect>,
    /// How many times in a row that was read.
    reads: u32,
}

impl Suspects {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(crate) fn pop(&mut self) -> Option<Suspect> {
        self.queue.pop_front()
    }

    /// A consumer has read older batches. A read that keeps being repeated is checked again now and then, because its
    /// sample may have been dropped from a full queue, or skipped during a compaction.
    #[inline]
    pub(crate) fn sample(&mut self, id: PartitionId, offset: Offset) {
        let suspect = Suspect { id, offset };
        let is_new = self.last_sample.replace(suspect) != Some(suspect);
        self.reads = if is_new {
            1
        } else {
            self.reads.wrapping_add(1)
        };
        if is_new || is_due_again(self.reads) {
            self.push(suspect);
        }
    }

    /// A consumer has read the active segment. One that rejects a batch reads it again and again. `last_read` is the
    /// partition's last such offset, and how many times in a row it was read.
    #[inline]
    pub(crate) fn sample_if_repeated(
        &mut self,
        id: PartitionId,
        offset: Offset,
        last_read: &mut (Offset, u32),
    ) {
        let (last, reads) = *last_read;
        let reads = if last == offset {
            reads.wrapping_add(1)
        } else {
            1
        };
        *last_read = (offset, reads);
        if is_due_again(reads) {
            self.push(Suspect { id, offset });
        }
    }

    pub(crate) fn push(&mut self, suspect: Suspect) {
        if self.queue.back() != Some(&suspect) {
            if self.queue.len() == SUSPECTS_MAX {
                self.queue.pop_front();
            }
            self.queue.push_back(suspect);
        }
    }
}

fn is_due_again(reads: u32) -> bool {
    reads >= REPEATED_READS_MIN && reads.is_power_of_two()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{PartitionIndex, Uuid};

    #[test]
    fn a_stuck_consumer_is_sampled_again() {
        let (topic, index) = (Uuid([1; 16]), PartitionIndex(0));
        let mut suspects = Suspects::default();
        let sampled = (1..=100).filter(|_| {
            suspects.sample(PartitionId { topic, index }, Offset(7));
            suspects.pop().is_some()
        });
        assert_eq!(Vec::from_iter(sampled), [1, 16, 32, 64]);
    }
}
