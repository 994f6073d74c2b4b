//! Offsets for which the source has no records.
//!
//! Compaction leaves such gaps, and a tombstone may have been in one. Redpanda also leaves one before each transaction,
//! and may compact a log's last batch away, so that no record reaches the high watermark.

use super::Context;
use super::lane::LaneKey;
use super::source::Source;
use crate::mirror::Stop;
use crate::types::{Offset, PartitionId, Timestamp};

impl Source {
    /// False only if the topic's cleanup policy here is the source's, and does not compact.
    fn may_compact(&self, id: PartitionId, context: &Context<'_, '_>) -> bool {
        // A topic has this setting whenever the source shows its settings.
        const COPIED: &str = "delete.retention.ms";
        let settings = context
            .shard
            .newest_image()
            .mirror_settings(&self.entries[&id].topic);
        let overrides = &self.definition.topic_configs;
        context.shard.replicas().is_copy_compacted(id)
            || settings.is_none_or(|it| !it.contains_key(COPIED))
            || overrides.contains_key(COPIED)
            || overrides.contains_key("cleanup.policy")
            || self.definition.failback
    }

    /// Whether a gap after the copy's end may have had a tombstone or a marker that applies to copied records.
    pub(super) fn may_lack_tombstones(&self, id: PartitionId, context: &Context<'_, '_>) -> bool {
        let complete = self.definition.complete_ms.map(Timestamp);
        let safe_for_ms = self.entries[&id].copy.safe_for_ms(context.now, complete);
        let replicas = context.shard.replicas();
        replicas.may_tombstones_have_expired(context.now, id, safe_for_ms)
            && self.may_compact(id, context)
    }

    /// A response of that lane had room for more records. A fetch session leaves out the partitions that have none.
    pub(super) fn count_empty_fetches(
        &mut self,
        key: LaneKey,
        sent_us: u64,
        context: &Context<'_, '_>,
    ) {
        let mut gaps = Vec::new();
        self.suspected_gaps.retain(|id| {
            let Some(entry) = self.entries.get_mut(id) else {
                return false;
            };
            if entry.lane == Some(key) {
                gaps.extend(entry.copy.count_empty_fetch(sent_us).map(|end| (*id, end)));
            }
            entry.copy.is_gap_suspected()
        });
        for (id, end) in gaps {
            self.on_trailing_gap(id, end, context);
        }
    }

    /// The source serves no record from the fetch offset to its high watermark, `end`.
    fn on_trailing_gap(&mut self, id: PartitionId, end: Offset, context: &Context<'_, '_>) {
        let (may_compact, may_lack_tombstones) = (
            self.may_compact(id, context),
            self.may_lack_tombstones(id, context),
        );
        let copy = &mut self.entries.get_mut(&id).expect("it is copying").copy;
        if copy.is_unconfirmed() && may_compact {
            return self.compare_last_record(id, None);
        }
        // A slow remote tier causes empty responses too, but Apache Kafka does not tier compacted topics.
        if !context.shard.replicas().is_copy_compacted(id) {
            return;
        }
        if may_lack_tombstones && end > copy.role.compacted_before {
            let from = copy.fetch_offset();
            return self.stop(id, Stop::Tombstones(from));
        }
        copy.on_gap(end);
    }
}
