//! Keeps the open files of closed segments within a budget, divided among the active shards. Beyond it, the files that were
//! opened first are closed, whichever partition has them. If those are still in use, a partition that rolls has to sync its
//! closed segments before it rolls again.

use super::{Activity, PartitionSlot, Partitions};
use crate::shard_env::Descriptors;
use crate::types::Offset;
use std::collections::VecDeque;

/// The bounds of a shard's budget. The upper one limits the queue, which also has segments that were deleted since.
const FILES_MIN: usize = 4;
const FILES_MAX: usize = 1 << 16;
/// The most files that are visited for each one that is opened.
const VISITS_MAX: usize = 64;

#[derive(Default)]
pub(crate) struct OpenSegments {
    /// The process's limit of open files, if that is known.
    pub(crate) files_max: Option<usize>,
    /// In the order of their opening.
    queue: VecDeque<(PartitionSlot, Offset)>,
}

impl Partitions {
    /// Counts a file that has just been opened, and makes room for it.
    pub(super) fn count_open_segment(&mut self, slot: PartitionSlot, base: Offset) {
        let budget = self.open_segments_max();
        let excess = (self.open_segments.queue.len() + 1).saturating_sub(budget);
        for _ in 0..excess.min(VISITS_MAX) {
            let oldest = self.open_segments.queue.pop_front();
            let (other_slot, other_base) = oldest.expect("the budget is above zero");
            // An earlier entry of the same segment is stale, and readers are waiting for the new file.
            let is_settled = (other_slot, other_base) == (slot, base)
                || self.get_mut(other_slot).is_none_or(|partition| {
                    // Whatever excludes a repair may be replacing files.
                    partition.may_begin(Activity::Repair)
                        && partition.store.close_segment_file(other_base)
                });
            if !is_settled {
                self.open_segments.queue.push_back((other_slot, other_base));
            }
        }
        self.open_segments.queue.push_back((slot, base));
        if self.open_segments.queue.len() > budget {
            self.slot(slot).store.hold_rolls();
        }
    }

    fn open_segments_max(&self) -> usize {
        let env = &self.env;
        let replicas = env.image.broker_load(env.config.node_id).replicas as usize;
        let limit = self.open_segments.files_max.unwrap_or(usize::MAX);
        let budget = Descriptors { limit, replicas }.closed_segments_max();
        let share = budget / usize::from(env.budget_shares());
        share.clamp(FILES_MIN, FILES_MAX)
    }
}
