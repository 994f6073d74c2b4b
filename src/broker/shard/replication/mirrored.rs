//! A leader that copies its partition from a mirror's source. `cluster/mirrors` fetches for it.

use super::{ReplicaView, Replicator};
use crate::io::Pieces;
use crate::log::Cut;
use crate::mail::Outbox;
use crate::metadata::MirrorRole;
use crate::mirror::CopyLog;
use crate::shard::data::{Partition, Turn};
use crate::shard::upkeep::checkpoint_log_start;
use crate::store::{FetchFault, Fetched, Origin};
use crate::types::{LeaderEpoch, Now, Offset, PartitionId, Timestamp};
use millstream_client::internal::MirrorService;
use std::sync::Arc;

impl ReplicaView<'_> {
    /// The mirrored partitions that this shard leads, each with its topic's name and its leader epoch.
    pub(crate) fn led_mirrors(
        &self,
    ) -> impl Iterator<Item = (PartitionId, &Arc<str>, LeaderEpoch, &MirrorRole)> {
        let listed = self.partitions.listed().map(|(_, partition)| partition);
        listed
            .filter(|partition| leads(partition))
            .filter_map(|it| Some((it.id, &it.topic, it.epoch, it.mirror()?)))
    }

    /// The log of a mirrored partition that this shard leads.
    pub(crate) fn copy_log(&self, id: PartitionId) -> Option<CopyLog> {
        let partition = self.partitions.by_id(id).filter(|it| leads(it))?;
        let (role, log, env) = (
            partition.mirror()?,
            partition.store.log(),
            self.partitions.env(),
        );
        let is_open = partition.state.is_serving() && !partition.store.is_shut();
        Some(CopyLog {
            leader_epoch: partition.epoch,
            start: log.log_start(),
            committed: log.high_watermark(),
            written: log.log_end(),
            end: log.next_offset(),
            last_epoch: match log.log_start() < log.log_end() {
                true => log.epochs().epoch_of(log.log_end().plus(-1)),
                false => log.epochs().latest(),
            },
            takes_batches: is_open
                && !role.is_sealed
                && !role.awaits_realignment
                && !partition.has_queued_batches()
                && env.mirrors.departing != Some(id)
                && !env.is_leaving
                && !env.is_stopping(),
        })
    }

    /// The largest timestamp in the newest segment that has records.
    pub(crate) fn newest_copied_time(&self, id: PartitionId) -> Option<Timestamp> {
        let mut segments = self.partitions.by_id(id)?.store.log().segments();
        Some(segments.rfind(|it| it.size > 0)?.largest_timestamp())
    }

    /// Whether the source may have compacted a tombstone or a marker out of these records that applies to copied ones.
    /// None was missed `safe_for_ms` ago.
    pub(crate) fn source_may_lack_tombstones(
        &self,
        now: Now,
        id: PartitionId,
        records: &Pieces,
        safe_for_ms: i64,
    ) -> bool {
        // The source may compact a topic whose settings it does not show.
        self.partitions.by_id(id).is_some_and(|partition| {
            let retention_ms = partition.config.delete_retention_ms;
            safe_for_ms >= retention_ms
                && partition
                    .store
                    .may_miss_tombstones(records, retention_ms, now)
        })
    }
}

impl Replicator<'_> {
    /// Whether a mirror, or the role of a mirrored partition, has changed since the last call.
    #[inline]
    pub(crate) fn take_mirror_change(&mut self) -> bool {
        std::mem::take(&mut self.partitions.env_mut().mirrors.has_changed)
    }

    pub(crate) fn mirror_service(&mut self) -> &mut Option<Arc<dyn MirrorService>> {
        &mut self.partitions.env_mut().mirrors.service
    }

    /// Appends the source's batches unchanged. [`CopyLog::takes_batches`] must hold.
    pub(crate) fn append_copied(
        &mut self,
        now: Now,
        id: PartitionId,
        records: Pieces,
    ) -> Result<Fetched, FetchFault> {
        let (slot, partition) = self.partitions.find(id).ok_or(FetchFault::Unavailable)?;
        let end = partition.store.log().next_offset();
        let fetched =
            partition
                .store
                .append_fetched_from(Origin::Mirror, records, partition.epoch, now)?;
        partition.traffic.messages_in += (fetched.next.0 - end.0).unsigned_abs();
        partition.traffic.bytes_in += fetched.bytes;
        self.partitions.note_staged(slot, fetched.bytes);
        Ok(fetched)
    }

    /// Has an empty log begin at a later offset. Its followers find themselves out of range, and do the same.
    pub(crate) fn begin_copy_at(&mut self, id: PartitionId, offset: Offset, out: &mut Outbox) {
        // A log that cannot be truncated now is looked at again.
        let _ = self.truncate_log(id, Cut::All(offset), out);
    }

    /// Hides the committed records of the first batch that the source had deleted before the copy began.
    pub(crate) fn hide_copied_before(&mut self, id: PartitionId, offset: Offset, out: &mut Outbox) {
        if let Ok((slot, partition)) = self.partitions.leading(id)
            && partition
                .store
                .advance_log_start(offset, &mut out.operations)
                == Ok(true)
        {
            checkpoint_log_start(self.partitions, slot, out);
        }
    }

    /// Truncates the records that the mirror service has found not to be the source's, before the replica leads. Returns
    /// whether the log is reopening. The source's records from that offset on have other epochs, so this happens once.
    pub(super) fn cut_diverged_copy(&mut self, slot: u32, out: &mut Outbox) -> bool {
        let partition = self.partitions.slot(slot);
        let cut = partition.mirror().and_then(|role| role.cut);
        let (Some((offset, first, last)), Some(Turn::Lead(_))) =
            (cut, partition.state.pending_role())
        else {
            return false;
        };
        let (id, log) = (partition.id, partition.store.log());
        let has_diverged = offset < log.log_end()
            && log.epochs().epoch_of(offset.max(log.log_start())) == Some(first)
            && log.last_fetched_epoch() <= last;
        if !has_diverged || partition.store.is_offline() {
            return false;
        }
        let (topic, index) = (&partition.topic, id.index);
        tracing::warn!(
            "truncating {topic}-{index} to offset {offset}, where it diverges from its mirror's source"
        );
        // It may have led in the epoch before, and a leader's log does not shrink.
        self.step_down(slot, out);
        self.truncate_log(id, Cut::From(offset), out).is_ok()
    }
}

/// Whether it has taken up the leadership of its current epoch.
fn leads(partition: &Partition) -> bool {
    partition.leadership.leads() && !partition.state.has_pending_role()
}
