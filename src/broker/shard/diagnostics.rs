//! The partitions' and coordinators' part of a shard's diagnostics.

use super::produce::refuse_in;
use super::{Partitions, Produced, Shard};
use crate::batch::Fault;
use crate::log::Refused;
use crate::metrics::{Excess, Growth, ShardDiagnostics};
use crate::types::Now;
use millstream_client::diagnostics::{PartitionLoad, Sections, TopicTraffic};

impl Partitions {
    /// Rejects an invalid batch of `bytes`, and records it if a size limit is the cause.
    #[cold]
    pub(super) fn reject_batch(
        &mut self,
        now: Now,
        slot: u32,
        fault: &Fault,
        bytes: usize,
    ) -> Produced {
        let excess = |limit, limit_bytes: usize, bytes: usize| Excess {
            limit,
            limit_bytes: limit_bytes as u64,
            bytes: bytes as u64,
        };
        match *fault {
            Fault::TooLarge { size, max } => {
                self.record_excess(now, slot, excess("max.message.bytes", max, size));
            }
            Fault::RecordTooLarge { bytes, most } => {
                let excess = excess("max.decompressed.message.bytes", most, bytes);
                self.record_excess(now, slot, excess);
            }
            _ => {}
        }
        refuse_in(self.slot(slot), fault, bytes)
    }

    /// Records a batch that the log has rejected, if its size is the cause.
    #[cold]
    pub(super) fn record_rejected_append(
        &mut self,
        now: Now,
        slot: u32,
        why: &Refused,
        bytes: u64,
    ) {
        if matches!(why, Refused::SegmentTooSmall) {
            let excess = Excess {
                limit: "segment.bytes",
                limit_bytes: u64::from(self.slot(slot).config.segment_bytes),
                bytes,
            };
            self.record_excess(now, slot, excess);
        }
    }

    fn record_excess(&mut self, now: Now, slot: u32, excess: Excess) {
        let topic = self.slot(slot).topic.clone();
        self.metrics
            .oversized
            .record(now, excess, Some(&topic), None);
    }
}

impl Shard {
    /// Adds its partitions and the rebalances of its groups. Returns the number of its partitions.
    pub(crate) fn diagnose(
        &self,
        now: Now,
        (sections, group): (Sections, Option<&str>),
        part: &mut ShardDiagnostics,
    ) -> u64 {
        let (partitions, document) = (&self.partitions, &mut part.document);
        let mut total = partitions.metrics.gone();
        let mut count = 0;
        for slot in partitions.roster.slots() {
            let Some(partition) = &partitions.slots[slot as usize] else {
                continue;
            };
            let traffic = partition.traffic;
            total += traffic;
            count += 1;
            if sections.contains(Sections::PARTITIONS) && partition.leadership.leads() {
                document.partitions.push(PartitionLoad {
                    topic: partition.topic.to_string(),
                    partition: partition.id.index.0,
                    shard: partitions.id.0,
                    batches_in: traffic.produces,
                    records_in: traffic.messages_in,
                    bytes_in: traffic.bytes_in,
                });
            }
            if sections.contains(Sections::TOPICS) {
                match document.topics.last_mut() {
                    Some(sum) if sum.topic == *partition.topic => {
                        sum.records_in += traffic.messages_in;
                        sum.bytes_in += traffic.bytes_in;
                    }
                    _ => document.topics.push(TopicTraffic {
                        topic: partition.topic.to_string(),
                        records_in: traffic.messages_in,
                        bytes_in: traffic.bytes_in,
                        bytes_out: 0,
                    }),
                }
            }
            if sections.contains(Sections::REBALANCES)
                && let Some(coordinator) = partitions.group_coordinator(slot)
            {
                document
                    .rebalances
                    .extend(coordinator.rebalances(group).cloned());
            }
        }
        document.traffic.records_in = total.messages_in;
        document.traffic.bytes_in = total.bytes_in;
        if sections.contains(Sections::CLIENTS) {
            document
                .oversized
                .extend_from_slice(&partitions.metrics.oversized.entries);
        }
        if sections.contains(Sections::LOG_DIRS) {
            let logs = self.log_reports(now).into_iter();
            part.growths.extend(logs.map(|log| {
                let growth = Growth::of(log.bytes, &log.outlook);
                (log.log_dir, growth, log.outlook.bytes_per_second)
            }));
        }
        count
    }
}
