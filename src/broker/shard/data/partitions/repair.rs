//! Records corrupt ranges, and overwrites them with what another replica has sent (`cluster::repairs`).

use super::Partitions;
use crate::log::Corruption;
use crate::mail::{Outbox, QuarantineEvent, ReplicaNews};
use crate::store::integrity::Overwrite;

use crate::types::{Few, NodeId, Now, PartitionId};
use bytes::Bytes;
use millstream_client::internal::{OffsetRange, Repair};
use std::collections::VecDeque;

/// The newest repairs that a shard remembers.
const REPAIRS_MAX: usize = 100;

#[derive(Default)]
pub(crate) struct Repairs {
    /// Partitions that have a new corrupt range, or still have one after a repair.
    wanted: Vec<PartitionId>,
    pub(crate) recent: VecDeque<Repair>,
    pub(crate) count: u64,
}

impl Partitions {
    pub(crate) fn repairs(&self) -> &Repairs {
        &self.repairs
    }

    pub(crate) fn take_wanted_repairs(&mut self) -> Vec<PartitionId> {
        std::mem::take(&mut self.repairs.wanted)
    }

    fn want_repair(&mut self, id: PartitionId) {
        self.repairs.wanted.push(id);
        self.env.replica_news.push(ReplicaNews::LeaderRequests);
    }

    pub(crate) fn add_corruption(&mut self, slot: u32, corruption: Corruption) {
        let partition = self.slot(slot);
        let (id, topic) = (partition.id, &partition.topic);
        let Corruption {
            segment,
            bytes,
            offsets,
            flaw,
        } = corruption.clone();
        if partition.store.add_corruption(corruption) {
            let (index, first, end, cause) =
                (id.index, offsets.start, offsets.end, flaw.description());
            tracing::error!(
                directory = %partition.store.directory().display(),
                "offsets {first} to {} of {topic}-{index} are corrupt: {cause} at byte {} of segment {segment}. They are \
                 copied from another replica if one has them; if not, a group skips them with `millstream groups reset \
                 GROUP --topic {topic}:{index} --to-offset {end} --execute`",
                end.0 - 1,
                bytes.start
            );
            self.want_repair(id);
        }
    }

    /// Begins to repair a range with another replica's records, if those fit it.
    pub(crate) fn repair(
        &mut self,
        now: Now,
        (id, corruption): (PartitionId, Corruption),
        source: NodeId,
        records: Bytes,
        out: &mut Outbox,
    ) {
        let Some(slot) = self.slot_of(id).filter(|_| !self.env.is_stopping()) else {
            return;
        };
        let (partition, env) = self.slot_with_env(slot);
        if !partition.may_be_repaired()
            || partition
                .store
                .corruptions()
                .all(|known| *known != corruption)
        {
            return;
        }
        let (epochs, is_compacted) = (
            partition.store.log().epochs(),
            partition.config.cleanup_policy.compact,
        );
        let Some((length, next)) = corruption.usable_part(&records, epochs, is_compacted) else {
            return;
        };
        partition.is_being_repaired = true;
        let directory = partition.store.directory().to_owned();
        let job = Overwrite {
            directory,
            corruption: corruption.clone(),
            batches: records.slice(..length),
            now: now.wall,
        };
        env.submit_in(
            partition.log_dir,
            job,
            out,
            move |partitions: &mut Partitions, settled: &mut Few<u32>, now, result, out| {
                settled.push(slot);
                let partition = partitions.slot(slot);
                partition.is_being_repaired = false;
                QuarantineEvent::Admitted.send(out);
                let range = OffsetRange {
                    topic: partition.topic.to_string(),
                    partition: id.index.0,
                    first: corruption.offsets.start.0,
                    last: next.0 - 1,
                };
                if let Err(error) = result {
                    // A write to a part of a bad page fails too, which says nothing of the rest of the disk.
                    tracing::error!("failed to repair {range}: {error}");
                    return;
                }
                partition.store.repaired(&corruption, length as u64, next);
                tracing::warn!(
                    "repaired {range} from broker {source}; the corrupt bytes are in quarantine"
                );
                partitions.want_repair(id);
                let repairs = &mut partitions.repairs;
                repairs.count += 1;
                if repairs.recent.len() == REPAIRS_MAX {
                    repairs.recent.pop_front();
                }
                repairs.recent.push_back(Repair {
                    range,
                    source: source.0,
                    at_ms: now.wall.0,
                });
            },
        );
    }
}
