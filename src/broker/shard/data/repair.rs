//! Records the corrupt and missing ranges that reads, uploads and scrubs find. `shard/integrity` repairs them.

use super::partitions::{PartitionSlot, Partitions};
use crate::integrity::FileCheck;
use crate::log::Corruption;
use crate::mail::ReplicaNews;
use crate::types::PartitionId;

const LOG_TARGET: &str = "millstream::shard::data::partitions::repair";

impl Partitions {
    pub(crate) fn take_wanted_repairs(&mut self) -> Vec<PartitionId> {
        std::mem::take(&mut self.wanted_repairs)
    }

    pub(crate) fn want_repair(&mut self, id: PartitionId) {
        self.wanted_repairs.push(id);
        self.env.replica_news.push(ReplicaNews::LeaderRequests);
    }

    pub(crate) fn add_corruption(&mut self, slot: PartitionSlot, corruption: Corruption) {
        let has_schemas = self.takes_conditions(slot);
        let partition = self.slot(slot);
        let (id, topic) = (partition.id, &partition.topic);
        let Corruption {
            segment,
            bytes,
            offsets,
            flaw,
        } = corruption.clone();
        if partition.store.repairs().add_corruption(corruption) {
            let (index, first, end, cause) =
                (id.index, offsets.start, offsets.end, flaw.description());
            let is_committed = first < partition.store.log().high_watermark();
            let otherwise = if is_committed && has_schemas {
                "the schema registry skips them (docs/registry.md, \"Lost schemas\")".into()
            } else if is_committed {
                format!(
                    "a group skips them with `millstream groups reset GROUP --topic {topic}:{index} --to-offset {end} --execute`"
                )
            } else {
                "they cannot be committed, and the log is truncated before them".into()
            };
            error!(
                target: LOG_TARGET,
                directory = %partition.store.directory().display(),
                "offsets {first} to {} of {topic}-{index} are corrupt: {cause} at byte {} of segment {segment}. They are \
                 copied from another replica if one has them; if not, {otherwise}",
                end.0 - 1,
                bytes.start
            );
            self.want_repair(id);
        }
    }

    /// A segment file could not be opened, and may have been removed.
    pub(crate) fn request_file_check(&mut self, slot: PartitionSlot) {
        let partition = self.slot(slot);
        let (id, store) = (partition.id, &mut partition.store);
        let integrity = store.integrity();
        if !integrity.has_pending_file_check() || integrity.file_check() == FileCheck::Suspected {
            store.repairs().set_file_check(FileCheck::Requested);
            self.want_repair(id);
        }
    }

    /// A closed segment ends before the next begins.
    pub(crate) fn add_gap(&mut self, slot: PartitionSlot, gap: Corruption) {
        let partition = self.slot(slot);
        let (id, store) = (partition.id, &mut partition.store);
        if !store.integrity().suspects_gap_behind(gap.segment)
            || gap.offsets.end <= store.log().local_log_start()
        {
            store.repairs().accept_gap(gap.segment);
        } else if store.repairs().add_corruption(gap) {
            self.want_repair(id);
        }
    }
}
