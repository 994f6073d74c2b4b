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
}

impl Suspects {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(crate) fn pop(&mut self) -> Option<Suspect> {
        self.queue.pop_front()
    }

    /// A consumer has read older batches. A repeated read is checked only once.
    #[inline]
    pub(crate) fn sample(&mut self, id: PartitionId, offset: Offset) {
        if self.last_sample != Some(Suspect { id, offset }) {
            self.last_sample = Some(Suspect { id, offset });
            self.push(Suspect { id, offset });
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
        if reads >= REPEATED_READS_MIN && reads.is_power_of_two() {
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
