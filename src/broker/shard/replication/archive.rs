//! The roles of replicas that wait for the remote tier before they lead (`shard/tiers/copier/resume.rs`).

use super::Replicator;
use crate::log::PendingSkip;
use crate::mail::Outbox;
use crate::shard::data::{PartitionSlot, Turn};
use crate::shard::tiers::Resume;
use crate::types::Now;

impl Replicator<'_> {
    /// Whether the partition's pending role has to wait. [`Replicator::resume_after_archives`] ends that. If not, its
    /// appends may have to.
    pub(super) fn waits_for_archive(
        &mut self,
        now: Now,
        slot: PartitionSlot,
        out: &mut Outbox,
    ) -> bool {
        let (partition, env) = self.partitions.slot_with_env(slot);
        // There is no remote tier to compare with, or not any more.
        if partition.store.log().pending_skip == PendingSkip::AfterComparison
            && matches!(partition.state.pending_role(), Some(Turn::Lead(_)))
            && !partition.is_tiered()
            && !partition.store.is_offline()
        {
            self.skip_unplaced(slot, out);
            return true;
        }
        let (id, waits) = (
            partition.id,
            self.tiers.copier.awaits_archive(partition, env),
        );
        if waits {
            let copier = &mut self.tiers.copier;
            copier.on_segments_changed(self.partitions, now, id);
        } else {
            let copier = &mut self.tiers.copier;
            copier.begin_check(self.partitions, now, slot);
        }
        waits
    }

    pub(crate) fn resume_after_archives(&mut self, now: Now, out: &mut Outbox) {
        while let Some((id, epoch, resume)) = self.tiers.copier.pop_resumable() {
            let Some(slot) = self.partitions.slot_of(id) else {
                continue;
            };
            let (partition, env) = self.partitions.slot_with_env(slot);
            let Resume::Restart(seed) = resume else {
                if partition.epoch == epoch
                    && partition.store.log().pending_skip == PendingSkip::AfterComparison
                    && self.tiers.copier.awaits_archive(partition, env)
                {
                    self.skip_unplaced(slot, out);
                } else {
                    self.take_turn_if_due(now, slot, out);
                }
                continue;
            };
            let (topic, start) = (partition.topic.clone(), seed.start());
            let log_end = partition.store.log().log_end();
            if partition.epoch == epoch
                && log_end < start
                && self.tiers.copier.awaits_archive(partition, env)
                && self.restart_log(id, *seed, out).is_ok()
            {
                let store = &mut self.partitions.slot(slot).store;
                store.repairs().forget_lost_before(start);
                warn!(
                    "{topic}-{} ended at offset {log_end}, and continues after its remote segments at offset {start}; \
                     records that were not uploaded are lost",
                    id.index
                );
            }
        }
    }
}
