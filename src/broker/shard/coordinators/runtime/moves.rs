//! A coordinator moves to another shard with its partition, and clients notice nothing: the calls that it holds and the
//! replies that wait for a commit name the shards of their connections. A load continues where it was.

use super::{Coordinators, runtime_of};
use crate::shard::data::{AttachedCoordinator, Partition, PartitionSlot, Partitions};
use crate::types::PartitionId;

impl Coordinators {
    /// Whether the partition's coordinator waits for markers or for a verification, whose results come to this shard.
    pub(crate) fn awaits_leaders(&self, partitions: &Partitions, id: PartitionId) -> bool {
        let slot = partitions.slot_of(id);
        self.prepared.values().any(|it| Some(it.slot) == slot)
            || self.unverified.values().any(|it| it.partition == id)
    }

    /// Takes the coordinator out of a partition that leaves, so that vacating its slot does not unload it.
    pub(crate) fn detach(
        &mut self,
        partition: &mut Partition,
        slot: PartitionSlot,
    ) -> Option<Box<dyn AttachedCoordinator>> {
        let runtime = partition.runtime_mut()?;
        self.members -= std::mem::take(&mut runtime.members);
        if let Some(due_us) = runtime.due_us.take() {
            self.group_timers.remove(&(due_us, slot));
        }
        partition.groups.take()
    }

    /// Runs the coordinator of a partition that has arrived, if it has one.
    pub(crate) fn attach(&mut self, partitions: &mut Partitions, slot: PartitionSlot) {
        if partitions.slot(slot).groups.is_none() {
            return;
        }
        if runtime_of(partitions, slot).loading.is_some() {
            self.adopt_load(partitions, slot);
        }
        self.update_timer(partitions, slot);
    }
}
