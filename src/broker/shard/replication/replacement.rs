//! A new replica that is to become its partition's only one verifies what it had copied before a restart.
//!
//! Its first fetch may complete the reassignment, which deletes the only other copy. So it does not follow until it has
//! read its log back, and has repaired what the other replicas can send.

use super::Replicator;
use crate::log::Cut;
use crate::mail::Outbox;
use crate::metadata::Image;
use crate::shard::data::{PartitionSlot, Turn};

impl Replicator<'_> {
    /// Whether the partition's pending role has to wait. The end of the verification, a repair or a truncation ends that.
    pub(super) fn waits_for_verification(
        &mut self,
        slot: PartitionSlot,
        image: &Image,
        out: &mut Outbox,
    ) -> bool {
        let (partition, env) = self.partitions.slot_with_env(slot);
        let (id, me) = (partition.id, env.config.node_id);
        let replaces_all = || {
            image.partition(id.topic, id.index).is_some_and(|(_, it)| {
                let staying = it.replicas.iter().filter(|id| !it.removing.contains(id));
                it.adding.contains(&me) && !it.isr.contains(&me) && staying.eq([&me])
            })
        };
        if !matches!(partition.state.pending_role(), Some(Turn::Follow(..)))
            || partition.store.is_offline()
            || !replaces_all()
        {
            return false;
        }
        let Some(offset) = partition.first_unverified_offset() else {
            let ranges = partition.store.integrity().corruptions().count();
            let waits = (partition.unverified).awaits_repair(ranges, partition.repairs);
            if !waits && ranges > 0 {
                warn!(
                    "the reassignment of {}-{} continues with corrupt records, which no other replica can repair",
                    partition.topic, id.index
                );
            }
            return waits;
        };
        if std::mem::take(&mut partition.unverified.is_unreadable) {
            partition.unverified.offsets.end = offset;
            return self.truncate_log(id, Cut::From(offset), out).is_ok();
        }
        self.integrity.confirmations.verify_batches(partition);
        true
    }
}
