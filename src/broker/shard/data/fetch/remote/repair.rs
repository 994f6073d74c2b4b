//! The remote tier as the last source of a repair (`cluster::repairs`).

use super::downloads::{ReadBatches, StoredLog};
use crate::log::Corruption;
use crate::mail::Outbox;
use crate::shard::data::fetch::Readers;
use crate::shard::data::{Partition, Partitions};
use crate::tiers::{History, RemoteSegments};
use crate::types::{NodeId, Now, Offset, PartitionId};
use bytes::Bytes;
use millstream_remote::{ErrorKind, SegmentMetadata, SegmentState};
use std::ops::Range;
use std::sync::Arc;

/// Stands for the remote tier among the brokers that a repair may come from.
pub(crate) const REMOTE_TIER: NodeId = NodeId(-1);

impl Partitions {
    /// Whether the remote tier has a corrupt range of the partition, or may turn out to when its metadata is loaded.
    pub(crate) fn may_repair_from_remote(&self, id: PartitionId) -> bool {
        let Some(partition) = self.by_id(id).filter(|it| it.is_tiered()) else {
            return false;
        };
        self.env().remote_segments(id).is_none_or(|segments| {
            let mut corruptions = partition.store.integrity().corruptions();
            corruptions.any(|it| source(partition, segments, it).is_some())
        })
    }
}

/// The remote segment that has the start of a corrupt range, and its offsets from there on.
fn source(
    partition: &Partition,
    segments: &RemoteSegments,
    corruption: &Corruption,
) -> Option<(Arc<SegmentMetadata>, Range<Offset>)> {
    let log = partition.store.log();
    let offset = corruption.offsets.start.max(log.log_start());
    if let Some(located) = segments.locate(History::of(log), offset) {
        return Some((located.segment.clone(), offset..located.end));
    }
    let abandoned = partition.store.integrity().abandoned_uploads();
    abandoned.iter().find_map(|&(start, id)| {
        let segment = segments.get(start, id)?;
        let shared = History::of(log).shared(segment)?;
        (shared.contains(&offset)).then(|| (segment.clone(), offset..shared.end))
    })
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
        let Some((segment, offsets)) = source(partition, segments, &corruption) else {
            return;
        };
        let job = ReadBatches {
            log: StoredLog {
                storage,
                segment: segment.clone(),
            },
            offsets,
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
                        // Its deletion may have been under way during the search.
                        if segment.state == SegmentState::DeleteStarted
                            && error.kind() != ErrorKind::Retriable
                            && let Some((_, partition)) = partitions.find(id)
                        {
                            let mut others =
                                partition.store.integrity().abandoned_uploads().to_vec();
                            others.retain(|(_, other)| *other != segment.id);
                            partition.store.repairs().set_abandoned_uploads(others);
                        }
                    }
                }
            },
        );
    }
}
