//! The remote tier as the last source of a repair (`cluster::repairs`).

use super::downloads::{ReadBatches, StoredLog};
use crate::log::Corruption;
use crate::mail::Outbox;
use crate::shard::data::fetch::Readers;
use crate::shard::data::partitions::Partitions;
use crate::tiers::History;
use crate::types::{NodeId, Now, PartitionId};
use bytes::Bytes;

/// Stands for the remote tier among the brokers that a repair may come from.
pub(crate) const REMOTE_TIER: NodeId = NodeId(-1);

impl Partitions {
    /// Whether the remote tier has a corrupt range of the partition, or may turn out to when its metadata is loaded.
    pub(crate) fn may_repair_from_remote(&self, id: PartitionId) -> bool {
        let Some(partition) = self.by_id(id).filter(|it| it.is_tiered()) else {
            return false;
        };
        let log = partition.store.log();
        self.env().remote_segments(id).is_none_or(|segments| {
            partition.store.integrity().corruptions().any(|corruption| {
                let offset = corruption.offsets.start.max(log.log_start());
                segments.locate(History::of(log), offset).is_some()
            })
        })
    }
}

impl Readers {
    /// Downloads the batches of a range for `repair`, unless the shard is downloading for another one.
    pub(crate) fn repair_from_remote(
        &mut self,
        partitions: &mut Partitions,
        id: PartitionId,
        corruption: Corruption,
        out: &mut Outbox,
        repair: fn(&mut Partitions, Now, (PartitionId, Corruption), NodeId, Bytes, &mut Outbox),
    ) {
        let env = partitions.env();
        let (Some(partition), Some(segments), Some(storage), false) = (
            partitions.by_id(id),
            env.remote_segments(id),
            env.remote_storage.clone(),
            self.remote.is_repairing,
        ) else {
            return;
        };
        let log = partition.store.log();
        let offset = corruption.offsets.start.max(log.log_start());
        let Some(located) = segments.locate(History::of(log), offset) else {
            return;
        };
        let segment = located.segment.clone();
        let job = ReadBatches {
            log: StoredLog {
                storage,
                segment: segment.clone(),
            },
            offsets: offset..located.end,
        };
        self.remote.is_repairing = true;
        self.remote.counters.fetch_requests += 1;
        partitions.env_mut().submit(
            job,
            out,
            move |readers: &mut Readers, partitions, now, batches, out| {
                let remote = &mut readers.remote;
                (remote.is_repairing, remote.cache.now_us) = (false, now.monotonic_us);
                match batches {
                    Ok(batches) => {
                        repair(partitions, now, (id, corruption), REMOTE_TIER, batches, out)
                    }
                    Err(error) => {
                        remote.failed(&segment, &error);
                    }
                }
            },
        );
    }
}
