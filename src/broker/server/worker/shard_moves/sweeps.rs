//! A *sweep* takes every replica to the shard where it belongs. Further ones follow until one finds no misplaced replica.
//! Retries back off exponentially, and each may hold requests for longer.

use super::departure::HOLD_US_MAX;
use crate::mail::{MoveReason, ShardMove};
use crate::sorted::SortedMap;
use crate::types::{PartitionId, ShardId};
use millstream_formats::internal::ColdSort;

/// More partitions in one move would lengthen its holds.
const MOVE_PARTITIONS_MAX: usize = 128;
/// How long the holds of a first sweep wait for their slowest partition, in microseconds. Each retry quadruples it.
const PATIENCE_US: u64 = 5_000;
/// The pause before the first retry, which each one doubles, and the longest.
const RETRY_US: (u64, u64) = (25_000, 60_000_000);

#[derive(Default)]
pub(super) struct Sweeps {
    /// The running sweep's moves that have not begun. Each shard that had a misplaced replica keeps its entry.
    queued: Option<SortedMap<ShardId, Vec<ShardMove>>>,
    /// The sweeps since the placement last changed, and when the next one is due.
    retries: u32,
    retry_us: Option<u64>,
}

impl Sweeps {
    pub(super) fn is_running(&self) -> bool {
        self.queued.is_some()
    }

    /// Whether the first sweep after a change of the placement is running.
    pub(super) fn is_first_running(&self) -> bool {
        self.is_running() && self.retries == 0
    }

    pub(super) fn retry_us(&self) -> Option<u64> {
        self.retry_us
    }

    pub(super) fn take_due_retry(&mut self, now_us: u64) -> bool {
        self.retry_us.take_if(|due_us| *due_us <= now_us).is_some()
    }

    pub(super) fn postpone_retry(&mut self, now_us: u64) {
        self.retry_us = Some(now_us + RETRY_US.0);
    }

    /// Begins a sweep, in place of one that is running. `misplaced` has the replicas by source and target.
    pub(super) fn begin(
        &mut self,
        misplaced: impl IntoIterator<Item = ((ShardId, ShardId), Vec<PartitionId>)>,
        is_retry: bool,
    ) {
        self.retries = if is_retry { self.retries + 1 } else { 0 };
        self.retry_us = None;
        let queued = self.queued.insert(SortedMap::new());
        for ((source, target), mut ids) in misplaced {
            ids.cold_sort_by_key(|id| *id);
            let moves = ids.chunks(MOVE_PARTITIONS_MAX).map(|ids| ShardMove {
                partitions: ids.into(),
                source,
                target,
                reason: MoveReason::Placement,
            });
            queued.entry(source).or_default().extend(moves);
        }
    }

    pub(super) fn patience_us(&self) -> u64 {
        HOLD_US_MAX.min(PATIENCE_US << (2 * self.retries.min(8)))
    }

    /// The moves that have not begun, by source.
    pub(super) fn queues(&mut self) -> impl Iterator<Item = (&ShardId, &mut Vec<ShardMove>)> {
        self.queued.iter_mut().flat_map(|queued| queued.iter_mut())
    }

    /// Ends the running sweep. A move may have left replicas behind, so another follows unless this one found none.
    pub(super) fn end(&mut self, now_us: u64) {
        let has_found_any = self.queued.take().is_some_and(|it| !it.is_empty());
        let pause_us = RETRY_US.1.min(RETRY_US.0 << self.retries.min(16));
        self.retry_us = has_found_any.then_some(now_us + pause_us);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_model::fixtures::test_partition;

    #[test]
    fn retries_back_off_until_a_sweep_finds_nothing() {
        let misplaced = || [((ShardId(0), ShardId(1)), vec![test_partition(1, 0)])];
        let (mut sweeps, mut steps) = (Sweeps::default(), Vec::new());
        for is_retry in [false, true, true, false] {
            sweeps.begin(misplaced(), is_retry);
            sweeps.queues().for_each(|(_, queued)| queued.clear());
            let patience_us = sweeps.patience_us();
            sweeps.end(0);
            steps.push((patience_us / 1000, sweeps.retry_us().unwrap() / 1000));
        }
        assert_eq!(steps, [(5, 25), (20, 50), (80, 100), (5, 25)]);
        sweeps.begin([], true);
        sweeps.end(0);
        assert_eq!(sweeps.retry_us(), None);
    }
}
