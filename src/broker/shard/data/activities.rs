//! Ends a partition's activities, wakes their waiters, and keeps the claims that services have on partitions.

use super::partitions::{PartitionSlot, Partitions};
use crate::shard::data::activity::{Activity, Kind};
use crate::shard::data::state::PartitionState;
use crate::sorted::SortedMap;
use crate::types::PartitionId;

/// How many claims of each kind a partition has, whether or not its log is open on this shard.
#[derive(Default)]
pub(super) struct Claims(SortedMap<(PartitionId, Activity), u32>);

impl Claims {
    /// Returns whether it is the first.
    fn add(&mut self, id: PartitionId, activity: Activity) -> bool {
        let count = self.0.entry((id, activity)).or_default();
        *count += 1;
        *count == 1
    }

    /// Returns whether it was the last.
    fn remove(&mut self, id: PartitionId, activity: Activity) -> bool {
        let count = self.0.get_mut(&(id, activity));
        let count = count.expect("a claim is released once");
        *count -= 1;
        *count == 0 && self.0.remove(&(id, activity)).is_some()
    }

    /// Hands the claims to a partition that has just been opened, or has come from another shard.
    pub(super) fn apply(&self, id: PartitionId, state: &mut PartitionState) {
        let claims = self.0.range((id, Activity::ALL[0])..);
        for ((_, activity), _) in claims.take_while(|((of, _), _)| *of == id) {
            state.set_claimed(*activity, true);
        }
    }
}

impl Partitions {
    /// Ends a file job or a task. Whatever closes the log waits for a file job, and is woken.
    pub(crate) fn end(&mut self, slot: PartitionSlot, activity: Activity) {
        self.slot(slot).state.end(activity);
        if activity.kind() == Kind::FileJob {
            self.wake(slot);
        }
    }

    /// Has the shard resume the partition's pending work, once the running continuation has returned.
    pub(super) fn wake(&mut self, slot: PartitionSlot) {
        self.woken.push(slot);
    }

    /// The next woken partition that still has its slot.
    #[inline]
    pub(crate) fn pop_woken(&mut self) -> Option<PartitionSlot> {
        loop {
            let slot = self.woken.pop()?;
            if self.get(slot).is_some() {
                return Some(slot);
            }
        }
    }

    /// Begins an activity that runs until each call has had its [`Partitions::release`]. A claim is never refused, so a
    /// service that can refuse asks `Partition::may_begin` first.
    pub(crate) fn claim(&mut self, id: PartitionId, activity: Activity) {
        if self.claims.add(id, activity) {
            self.set_claimed(id, activity, true);
        }
    }

    pub(crate) fn release(&mut self, id: PartitionId, activity: Activity) {
        if self.claims.remove(id, activity) {
            self.set_claimed(id, activity, false);
        }
    }

    fn set_claimed(&mut self, id: PartitionId, activity: Activity, is_claimed: bool) {
        // A partition whose log is lost leaves its slot before it is unlisted.
        if let Some(partition) = self.slot_of(id).and_then(|slot| self.get_mut(slot)) {
            partition.state.set_claimed(activity, is_claimed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_model::fixtures::test_partition;

    fn id(index: i32) -> PartitionId {
        test_partition(0, index)
    }

    #[test]
    fn a_claim_lasts_until_its_last_holder_releases_it() {
        let mut claims = Claims::default();
        assert!(claims.add(id(0), Activity::ShareStateChange));
        assert!(!claims.add(id(0), Activity::ShareStateChange));
        assert!(!claims.remove(id(0), Activity::ShareStateChange));
        assert!(claims.remove(id(0), Activity::ShareStateChange));
        assert!(claims.0.is_empty());
    }

    #[test]
    fn a_partition_that_is_opened_later_gets_its_own_claims_only() {
        let mut claims = Claims::default();
        claims.add(id(0), Activity::Sickness);
        claims.add(id(1), Activity::DirectoryMove);
        claims.add(id(1), Activity::Salvage);
        claims.add(id(2), Activity::DeleteRecords);
        let mut state = PartitionState::new();
        claims.apply(id(1), &mut state);
        let all = Activity::ALL.iter().copied();
        let running: Vec<_> = all.filter(|it| state.is_running(*it)).collect();
        assert_eq!(running, [Activity::DirectoryMove, Activity::Salvage]);
    }
}
