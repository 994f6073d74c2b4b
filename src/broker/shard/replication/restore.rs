//! The leader of a restored partition starts its empty log after the archive, as a new follower would.
//!
//! `millstream tiers restore` records the tail segment last (`tiers/restore.rs`), so an index that has it is complete.
//! Followers then find their offsets moved to tiered storage.

use super::{FinishedJob, ReplicationService, Replicator};
use crate::job::jobs;
use crate::log::LogSeed;
use crate::mail::Outbox;
use crate::shard::data::{Leadership, Turn};
use crate::shard::tiers::is_being_restored;
use crate::tiers::check_indexes;
use crate::types::{Now, Offset, PartitionId};
use millstream_remote::{RemoteStorage, SegmentMetadata, SegmentState};
use std::sync::Arc;

jobs! {
    /// The state after a tail segment, whose first leader epoch begins at the log start offset.
    FetchTail(_disk, storage: RemoteStorage, tail: Arc<SegmentMetadata>) in RemoteRead -> Result<LogSeed, String> {
        let indexes = storage.fetch_manifest(&tail).and_then(|manifest| storage.fetch_indexes(&tail, &manifest));
        let indexes = indexes.map_err(|error| error.to_string())?;
        let log_start = check_indexes(&tail, &indexes)?.entries()[0].start;
        Ok(LogSeed::new(log_start, tail.end_offset.plus(1), &indexes.leader_epoch, &indexes.producer_snapshot)?)
    }
}

impl Replicator<'_> {
    /// Downloads the state of the restored partitions that are ready for it.
    pub(crate) fn continue_restores(&mut self, now: Now, out: &mut Outbox) {
        while let Some(id) = self.tiers.restores.next(now) {
            let storage = self.partitions.env().remote_storage.clone();
            let Some((storage, tail)) = storage.zip(self.tail_to_start_after(now, id)) else {
                continue;
            };
            self.tiers.restores.download_started();
            self.partitions.env_mut().submit(
                FetchTail { storage, tail },
                out,
                move |_: &mut ReplicationService, job, _, seed, _| {
                    *job = Some(FinishedJob::FetchTail { id, seed });
                },
            );
        }
    }

    /// The tail of a restored partition that this shard leads with an empty log. If the log is not ready, it is postponed.
    fn tail_to_start_after(&mut self, now: Now, id: PartitionId) -> Option<Arc<SegmentMetadata>> {
        let env = self.partitions.env();
        let (_, assigned) = env.image.partition(id.topic, id.index)?;
        let is_mine = assigned.leader == env.config.node_id && env.owner(id) == env.id;
        if !is_mine || env.is_stopping() || !is_being_restored(self.partitions, id) {
            return None;
        }
        let tail = env.remote_segments(id)?.iter().last()?.clone();
        if tail.state != SegmentState::CopyFinished
            || tail.broker != SegmentMetadata::RESTORED_BY
            || tail.is_borrowed()
        {
            return None;
        }
        match self.partitions.leading(id) {
            Ok((_, partition)) if partition.store.log().log_end() > Offset(0) => None,
            Ok((_, partition)) if partition.is_at_rest() => Some(tail),
            _ => {
                self.tiers.restores.postpone(now, id);
                None
            }
        }
    }

    pub(super) fn start_after_tail(
        &mut self,
        now: Now,
        id: PartitionId,
        seed: Result<LogSeed, String>,
        out: &mut Outbox,
    ) {
        self.tiers.restores.download_ended();
        let Some(tail) = self.tail_to_start_after(now, id) else {
            return;
        };
        // Until the log has started there, whatever interrupts that.
        self.tiers.restores.postpone(now, id);
        let seed = match seed {
            Ok(seed) => seed,
            Err(why) => return warn!("cannot restore {}-{}: {why}", tail.topic, id.index),
        };
        let image = self.partitions.env().image.clone();
        if self.restart_log(id, seed, out).is_ok()
            && let Some((_, assigned)) = image.partition(id.topic, id.index)
            && let Some((_, partition)) = self.partitions.find(id)
        {
            // It leads again when the log is back, so that its epoch begins at the new end.
            partition.leadership = Leadership::Following {
                high_watermark: Offset(0),
            };
            partition
                .state
                .set_pending_role(Turn::Lead(Box::new(assigned.clone())));
        }
    }
}
