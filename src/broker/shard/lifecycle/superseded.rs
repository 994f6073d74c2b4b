//! Deletes an outdated log from the quarantine once its copy is in sync, because it holds records that were deleted since.

use crate::mail::{Outbox, QuarantineEvent};
use crate::metadata;
use crate::shard::Shard;
use crate::shard::data::PartitionSlot;
use crate::shard_env::ShardEnv;
use std::io::{self, ErrorKind};

impl Shard {
    /// Called when the metadata of an open replica has changed, before it takes its new role.
    pub(super) fn delete_superseded_log(
        &mut self,
        slot: PartitionSlot,
        assigned: &metadata::Partition,
        out: &mut Outbox,
    ) {
        let (partition, env) = self.partitions.slot_with_env(slot);
        // An ISR of one may come from an unclean election.
        let is_in_sync = assigned.isr.len() > 1 && assigned.isr.contains(&env.config.node_id);
        if !is_in_sync || !partition.state.is_serving() {
            return;
        }
        let (recopies, store) = (&mut self.replication.recopies, &partition.store);
        let Some(outdated) = recopies.replace_outdated(partition.id, None) else {
            return;
        };
        if outdated.is_fallback_for(store.directory(), store.log()) {
            recopies.replace_outdated(partition.id, Some(outdated));
            return;
        }
        env.submit_in(
            partition.log_dir,
            outdated.into_deletion(),
            out,
            |_: &mut ShardEnv, _, _, result: io::Result<()>, out| match result {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    warn!("an outdated log stays in quarantine until it expires: {error}");
                }
                _ => QuarantineEvent::Admitted.send(out),
            },
        );
    }
}
