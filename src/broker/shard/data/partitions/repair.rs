//! Records corrupt ranges, and overwrites them with what another replica has sent (`cluster::repairs`).

use super::Partitions;
use crate::batch::Header;
use crate::log::{Corruption, Flaw};
use crate::mail::{ControlMessage, Outbox, QuarantineEvent, ReplicaNews};
use crate::shard::data::{Activity, REMOTE_TIER};
use crate::store::gaps::{AddSegment, ForgetGap, GapVerdict};
use crate::store::integrity::Overwrite;
use crate::types::{NodeId, Now, Offset, PartitionId};
use bytes::Bytes;
use millstream_client::internal::{OffsetRange, Repair};
use std::collections::VecDeque;
use std::io;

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

    pub(crate) fn want_repair(&mut self, id: PartitionId) {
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
        if partition.store.repairs().add_corruption(corruption) {
            let (index, first, end, cause) =
                (id.index, offsets.start, offsets.end, flaw.description());
            let otherwise = if first < partition.store.log().high_watermark() {
                format!(
                    "a group skips them with `millstream groups reset GROUP --topic {topic}:{index} --to-offset {end} --execute`"
                )
            } else {
                "they cannot be committed, and the log is truncated before them".into()
            };
            tracing::error!(
                directory = %partition.store.directory().display(),
                "offsets {first} to {} of {topic}-{index} are corrupt: {cause} at byte {} of segment {segment}. They are \
                 copied from another replica if one has them; if not, {otherwise}",
                end.0 - 1,
                bytes.start
            );
            self.want_repair(id);
        }
    }

    /// A closed segment ends before the next begins.
    pub(crate) fn add_gap(&mut self, slot: u32, gap: Corruption) {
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

    /// Ends the inquiries into a log's gaps that are over. Returns where the log ends, if it has to be opened again.
    pub(crate) fn review_gaps(
        &mut self,
        now: Now,
        id: PartitionId,
        sources: &[NodeId],
        out: &mut Outbox,
    ) -> Option<Offset> {
        let timeout_ms = self.env.config.unclean_recovery_timeout_ms();
        let (slot, partition) = self
            .find(id)
            .filter(|(_, it)| it.may_begin(Activity::Repair))?;
        loop {
            match partition
                .store
                .repairs()
                .review_gaps(now, sources, timeout_ms)?
            {
                GapVerdict::Answered(gap) => {
                    self.forget_gap(slot, gap, out);
                    return None;
                }
                GapVerdict::Filled => return Some(partition.store.log().next_offset()),
                GapVerdict::Unfilled(gap) => tracing::warn!(
                    directory = %partition.store.directory().display(),
                    "offsets {} to {} of {}-{} are missing, and no other replica has sent them: consumers skip them. \
                     Unless the topic was compacted once, a segment has been lost",
                    gap.offsets.start,
                    gap.offsets.end.0 - 1,
                    partition.topic,
                    id.index
                ),
            }
        }
    }

    fn forget_gap(&mut self, slot: u32, gap: Corruption, out: &mut Outbox) {
        let (partition, env) = self.slot_with_env(slot);
        partition.state.begin(Activity::Repair);
        let (id, directory) = (partition.id, partition.store.directory().to_owned());
        // After a failure the next start only asks again.
        env.submit_in(
            partition.log_dir,
            ForgetGap { directory, gap },
            out,
            move |partitions: &mut Partitions, _, _, _, _| {
                partitions.end(slot, Activity::Repair);
                partitions.want_repair(id);
            },
        );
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
        if !partition.may_begin(Activity::Repair)
            || partition
                .store
                .integrity()
                .corruptions()
                .all(|known| *known != corruption)
        {
            return;
        }
        let (epochs, is_compacted) = (
            partition.store.log().epochs(),
            partition.config.cleanup_policy.compact,
        );
        let may_skip = is_compacted || corruption.offsets.start < partition.store.log().log_start();
        let in_place = corruption.usable_part(&records, epochs, is_compacted);
        let is_torn = |(length, _): &(usize, Offset)| {
            *length as u64 > corruption.bytes.end - corruption.bytes.start
                && partition.store.integrity().may_be_torn(&corruption)
        };
        let (is_gap, part) = match (corruption.flaw, in_place) {
            (Flaw::Missing, _) => (true, corruption.filling(&records, epochs, may_skip)),
            (_, Some(part)) => (false, Some(part)),
            (_, None) => (
                true,
                corruption.filling(&records, epochs, false).filter(is_torn),
            ),
        };
        let Some((length, next)) = part else {
            if corruption.flaw == Flaw::Missing {
                let has_later_records = Header::find(&records)
                    .is_some_and(|it| it.base_offset >= corruption.offsets.end);
                partition.store.repairs().gap_lacked_by(
                    now,
                    &corruption,
                    source,
                    has_later_records,
                );
            }
            return;
        };
        partition.state.begin(Activity::Repair);
        // The source may still have values that later records here have replaced or deleted.
        if is_gap && partition.store.mark_dirty_from(corruption.offsets.start) {
            out.send_control(ControlMessage::Cleaned {
                log_dir: partition.log_dir,
                topic: partition.topic.clone(),
                partition: id,
                cleaned: corruption.offsets.start,
            });
        }
        let directory = partition.store.directory().to_owned();
        let (log_dir, batches, range) = (
            partition.log_dir,
            records.slice(..length),
            corruption.clone(),
        );
        let then = move |partitions: &mut Partitions,
                         _: &mut (),
                         now: Now,
                         result: io::Result<()>,
                         out: &mut Outbox| {
            partitions.end(slot, Activity::Repair);
            let partition = partitions.slot(slot);
            // A replay would bring the old bytes back.
            partition
                .store
                .retire_marker(corruption.segment, &mut out.operations);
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
            partition.repairs += 1;
            match is_gap {
                true => partition
                    .store
                    .repairs()
                    .gap_filled_to(now, &corruption, next, source),
                false => partition
                    .store
                    .repairs()
                    .repaired(&corruption, length as u64, next),
            }
            match source {
                REMOTE_TIER => tracing::warn!("repaired {range} from tiered storage"),
                _ => tracing::warn!("repaired {range} from broker {source}"),
            }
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
        };
        if is_gap {
            env.submit_in(
                log_dir,
                AddSegment {
                    directory,
                    gap: range,
                    next,
                    batches,
                },
                out,
                then,
            );
        } else {
            let job = Overwrite {
                directory,
                corruption: range,
                batches,
                now: now.wall,
            };
            env.submit_in(log_dir, job, out, then);
        }
    }
}
