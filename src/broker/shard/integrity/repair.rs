//! Repairs a damaged range with what another replica has sent (`cluster::repairs`), and ends the inquiries into gaps.

use super::{IntegrityService, Step};
use crate::batch::Header;
use crate::integrity::{GapVerdict, Patch};
use crate::log::Corruption;
use crate::mail::{ControlMessage, Outbox, QuarantineEvent};
use crate::shard::data::{Activity, PartitionSlot, Partitions, REMOTE_TIER};
use crate::store::gaps::{AddSegment, ForgetGap};
use crate::store::integrity::Overwrite;
use crate::store::splice::Splice;
use crate::types::{NodeId, Now, Offset, PartitionId};
use bytes::Bytes;
use millstream_client::internal::{OffsetRange, Repair};
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::Path;

/// The newest repairs that a shard remembers.
const REPAIRS_MAX: usize = 100;

#[derive(Default)]
pub(crate) struct History {
    pub(crate) recent: VecDeque<Repair>,
    pub(crate) count: u64,
}

impl History {
    fn push(&mut self, repair: Repair) {
        self.count += 1;
        if self.recent.len() == REPAIRS_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back(repair);
    }
}

/// Lets readers pass a gap that none of the `sources` can fill. A log whose gap has been filled is to be opened again.
pub(super) fn review_gaps(
    partitions: &mut Partitions,
    now: Now,
    id: PartitionId,
    sources: &[NodeId],
    out: &mut Outbox,
) -> Option<Step> {
    let env = partitions.env();
    let (timeout_ms, is_stopping) = (env.config.unclean_recovery_timeout_ms(), env.is_stopping());
    let assigned = env.image.partition(id.topic, id.index);
    let leaving = assigned.map_or_else(Vec::new, |(_, it)| {
        let removing = it.removing.iter().copied();
        removing.filter(|node| !it.isr.contains(node)).collect()
    });
    let (slot, partition) = partitions
        .find(id)
        .filter(|(_, it)| !is_stopping && it.may_begin(Activity::Repair))?;
    if partition.store.begin_file_check(now, &mut out.operations) {
        return None;
    }
    let tiered_in = partition.is_tiered().then_some(partition.epoch);
    loop {
        match partition
            .store
            .repairs()
            .review_gaps(now, sources, &leaving, timeout_ms, tiered_in)?
        {
            GapVerdict::Narrowed => {
                partitions.want_repair(id);
                return None;
            }
            GapVerdict::NeedsRemoteSearch => return Some(Step::SearchRemote { id }),
            GapVerdict::Answered(gap) => {
                forget_gap(partitions, slot, gap, out);
                return None;
            }
            GapVerdict::Filled => {
                let end = partition.store.log().next_offset();
                return Some(Step::Reopen { id, end });
            }
            GapVerdict::Unfilled(gap) => warn_of_missing(
                partition.store.directory(),
                &partition.topic,
                id,
                gap.offsets,
            ),
        }
    }
}

fn warn_of_missing(directory: &Path, topic: &str, id: PartitionId, offsets: Range<Offset>) {
    warn!(
        directory = %directory.display(),
        "offsets {} to {} of {topic}-{} are missing, and no other replica has sent them: consumers skip them. \
         Unless the topic was compacted once, a segment has been lost",
        offsets.start,
        offsets.end.0 - 1,
        id.index
    );
}

fn forget_gap(partitions: &mut Partitions, slot: PartitionSlot, gap: Corruption, out: &mut Outbox) {
    let (partition, env) = partitions.slot_with_env(slot);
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
pub(super) fn repair(
    partitions: &mut Partitions,
    now: Now,
    (id, corruption): (PartitionId, Corruption),
    source: NodeId,
    records: Bytes,
    out: &mut Outbox,
) {
    let Some(slot) = partitions.slot_of(id) else {
        return;
    };
    let (partition, env) = partitions.slot_with_env(slot);
    partition.store.repairs().note_response(source);
    if env.is_stopping() || !partition.may_begin(Activity::Repair) {
        return;
    }
    let is_compacted = partition.config.cleanup_policy.compact;
    let assigned = env.image.partition(id.topic, id.index);
    let is_in_sync = assigned.is_some_and(|(_, it)| it.isr.contains(&source));
    let store = &mut partition.store;
    let patch = store
        .integrity()
        .patch(&corruption, &records, is_compacted, is_in_sync);
    let (is_gap, length, next) = match patch {
        None => return splice(partitions, now, (slot, corruption), source, records, out),
        Some(Patch::Lacking { first }) => {
            return store
                .repairs()
                .gap_lacked_by(now, &corruption, source, first);
        }
        Some(Patch::Overwrite { length, next }) => (false, length, next),
        Some(Patch::Fill { length, next }) => (true, length, next),
    };
    partition.state.begin(Activity::Repair);
    // The source may still have values that later records here have replaced or deleted.
    if is_gap && store.mark_dirty_from(corruption.offsets.start) {
        out.send_control(ControlMessage::Cleaned {
            log_dir: partition.log_dir,
            topic: partition.topic.clone(),
            partition: id,
            cleaned: corruption.offsets.start,
        });
    }
    let directory = store.directory().to_owned();
    let (log_dir, batches, range) = (
        partition.log_dir,
        records.slice(..length),
        corruption.clone(),
    );
    let first = match Header::find(&batches) {
        Some(header) if is_gap && !is_compacted && !header.is_legacy() => header.base_offset,
        Some(_) if is_gap && is_compacted => store.integrity().fetch_offset(&corruption),
        _ => corruption.offsets.start,
    };
    let written = batches.clone();
    let then = move |service: &mut IntegrityService,
                     partitions: &mut Partitions,
                     now: Now,
                     result: io::Result<()>,
                     out: &mut Outbox| {
        partitions.end(slot, Activity::Repair);
        let partition = partitions.slot(slot);
        let store = &mut partition.store;
        // A replay would bring the old bytes back.
        store.retire_stream(corruption.segment, &mut out.operations);
        QuarantineEvent::Admitted.send(out);
        let range = OffsetRange {
            topic: partition.topic.to_string(),
            partition: id.index.0,
            first: first.0,
            last: next.0 - 1,
        };
        if let Err(error) = result {
            // A write to a part of a bad page fails too, which says nothing of the rest of the disk.
            error!("failed to repair {range}: {error}");
            return;
        }
        let skipped_from = corruption.offsets.start.max(store.log().log_start());
        if skipped_from < first {
            warn_of_missing(store.directory(), &partition.topic, id, skipped_from..first);
            store.repairs().add_lost_range(skipped_from..first);
        }
        // The copy of a late start says nothing about the disk.
        let is_restored = is_gap && store.agreed_start().is_restoring(&corruption.offsets);
        partition.repairs += u64::from(!is_restored);
        match is_gap {
            true => store
                .repairs()
                .gap_filled_to(now, &corruption, next, source),
            false => store.repairs().repaired(&corruption, length as u64, next),
        }
        if !is_gap {
            store.enter_repaired_epochs(&written, &mut out.operations);
        }
        store.segment_repaired(corruption.segment);
        partitions.want_repair(id);
        match source {
            _ if is_restored => return info!("restored {range}"),
            REMOTE_TIER => warn!("repaired {range} from tiered storage"),
            _ => warn!("repaired {range} from broker {source}"),
        }
        service.history.push(Repair {
            range,
            source: source.0,
            at_ms: now.wall.0,
        });
    };
    if is_gap {
        let job = AddSegment {
            directory,
            gap: range,
            next,
            batches,
        };
        env.submit_in(log_dir, job, out, then);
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

/// After [`repair`]: asks for another leader if a follower waits at a range that an in-sync replica could send it, but whose
/// records cannot replace the corrupt ones here.
pub(super) fn review_leadership(
    partitions: &mut Partitions,
    now: Now,
    (id, corruption): (PartitionId, &Corruption),
    source: NodeId,
    records: &[u8],
) -> Option<Step> {
    let assigned = partitions.env().image.partition(id.topic, id.index);
    let is_in_sync = assigned.is_some_and(|(_, it)| it.isr.contains(&source));
    let (slot, partition) = partitions.find(id)?;
    let is_obstacle = is_in_sync
        && partition.may_begin(Activity::Repair)
        && partition.has_follower_stuck_at(now, corruption.offsets.start)
        && (partition.store.integrity())
            .splice(corruption, records)
            .is_some();
    is_obstacle.then_some(Step::HandOver { slot })
}

/// Begins to replace a corrupt range with what another replica has of it, if that replica has compacted or erased it differently.
fn splice(
    partitions: &mut Partitions,
    now: Now,
    (slot, corruption): (PartitionSlot, Corruption),
    source: NodeId,
    records: Bytes,
    out: &mut Outbox,
) {
    let (partition, env) = partitions.slot_with_env(slot);
    let (id, log_dir) = (partition.id, partition.log_dir);
    let store = &mut partition.store;
    let (Some(length), Some((segment, end))) = (
        store.integrity().splice(&corruption, &records),
        store.replaceable_segment(corruption.segment),
    ) else {
        return;
    };
    // The source may have removed tombstones or markers that this log has not applied yet.
    let age_ms = now.wall.0.saturating_sub(segment.modified.0);
    if partition.config.cleanup_policy.compact
        && age_ms >= partition.config.delete_retention_ms
        && corruption.offsets.end > store.log().cleaned()
    {
        return;
    }
    partition.state.begin(Activity::Repair);
    // The source may still have values that later records here have replaced or deleted.
    if length > 0 && store.mark_dirty_from(corruption.offsets.start) {
        out.send_control(ControlMessage::Cleaned {
            log_dir,
            topic: partition.topic.clone(),
            partition: id,
            cleaned: corruption.offsets.start,
        });
    }
    let range = OffsetRange {
        topic: partition.topic.to_string(),
        partition: id.index.0,
        first: corruption.offsets.start.0,
        last: corruption.offsets.end.0 - 1,
    };
    let job = Splice {
        directory: store.directory().to_owned(),
        segment,
        end,
        corruption,
        batches: records.slice(..length),
        now: now.wall,
    };
    let then = move |service: &mut IntegrityService,
                     partitions: &mut Partitions,
                     now: Now,
                     result: io::Result<()>,
                     out: &mut Outbox| {
        partitions.end(slot, Activity::Repair);
        QuarantineEvent::Admitted.send(out);
        if let Err(error) = result {
            error!("failed to repair {range}: {error}");
            return;
        }
        let partition = partitions.slot(slot);
        partition.repairs += 1;
        partition.store.repairs().request_reopen();
        partitions.want_repair(id);
        warn!("repaired {range} from broker {source}, which has compacted them differently");
        service.history.push(Repair {
            range,
            source: source.0,
            at_ms: now.wall.0,
        });
    };
    env.submit_in(log_dir, job, out, then);
}
