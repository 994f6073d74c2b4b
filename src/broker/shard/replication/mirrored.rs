//! A leader that copies its partition from a mirror's source. `cluster/mirrors` fetches for it.

use super::{ReplicaView, Replicator};
use crate::io::Pieces;
use crate::job::jobs;
use crate::log::Cut;
use crate::mail::{FetchBatches, FetchRecords, FetchedBatches, Outbox, RecordRead, Selection};
use crate::metadata::MirrorRole;
use crate::mirror::CopyLog;
use crate::shard::data::{Partition, PartitionSlot, Turn, select_records};
use crate::shard::upkeep::checkpoint_log_start;
use crate::shard_env::ShardEnv;
use crate::store::{FetchFault, Fetched, Origin};
use crate::types::{LeaderEpoch, Now, Offset, PartitionId, Timestamp};
use millstream_client::internal::MirrorService;
use std::sync::Arc;

/// How much of a record's key and value is compared with the source's.
const COMPARED_BYTES_MAX: usize = 4 << 10;
const READ_TIMEOUT_MS: u64 = 30_000;

jobs! {
    /// Takes one record out of a batch of the source.
    SelectRecord(_disk, batch: Vec<u8>, offset: Offset) in Bulk -> Result<FetchedBatches, String> {
        let batches = select_records(&batch, &selection(offset), 0).map_err(|error| error.to_string())?;
        Ok(FetchedBatches { batches })
    }
}

fn selection(offset: Offset) -> Selection {
    Selection {
        offsets: vec![offset],
        bytes_max: COMPARED_BYTES_MAX,
    }
}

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
                && !env.mirrors.departing.contains(&id)
                && !env.is_leaving
                && !env.is_stopping(),
        })
    }

    /// The largest timestamp in the newest segment that has records.
    pub(crate) fn newest_copied_time(&self, id: PartitionId) -> Option<Timestamp> {
        let mut segments = self.partitions.by_id(id)?.store.log().segments();
        Some(segments.rfind(|it| it.size > 0)?.largest_timestamp())
    }

    /// Whether the partition is compacted here.
    pub(crate) fn is_copy_compacted(&self, id: PartitionId) -> bool {
        self.partitions
            .by_id(id)
            .is_some_and(|it| it.config.cleanup_policy.compact)
    }

    /// Whether a tombstone or a marker that applies to copied records may have expired. None was missed `safe_for_ms` ago.
    pub(crate) fn may_tombstones_have_expired(
        &self,
        now: Now,
        id: PartitionId,
        safe_for_ms: i64,
    ) -> bool {
        self.partitions.by_id(id).is_some_and(|partition| {
            let retention_ms = partition.config.delete_retention_ms;
            safe_for_ms >= retention_ms
                && partition
                    .store
                    .log()
                    .may_be_older_than(retention_ms, now.wall)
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

    /// Reads a committed record of the copy, for [`Replicator::take_mirror_records`].
    pub(crate) fn read_copied_record(&mut self, now: Now, read: RecordRead) {
        let call = FetchRecords {
            fetch: FetchBatches {
                partition: read.partition,
                offset: read.offset,
                bytes_max: 1,
            },
            selection: selection(read.offset),
        };
        self.partitions.call_leader::<FetchRecords, ShardEnv>(
            now,
            call,
            READ_TIMEOUT_MS,
            move |env, _, _, result, _| {
                env.note_mirror_record(read, result.map_err(|refusal| refusal.message));
            },
        );
    }

    /// The same for a record in a batch of the source, which is decompressed off the shard.
    pub(crate) fn read_source_record(
        &mut self,
        read: RecordRead,
        batch: Vec<u8>,
        out: &mut Outbox,
    ) {
        let (env, offset) = (self.partitions.env_mut(), read.offset);
        if !env.is_stopping() {
            env.submit(
                SelectRecord { batch, offset },
                out,
                move |env: &mut ShardEnv, _, _, result, _| env.note_mirror_record(read, result),
            );
        }
    }

    /// The reads that have ended since the last call.
    pub(crate) fn take_mirror_records(
        &mut self,
    ) -> Vec<(RecordRead, Result<FetchedBatches, String>)> {
        std::mem::take(&mut self.partitions.env_mut().mirrors.records)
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
        let fetched = partition.store.append_fetched_from(
            Origin::Mirror,
            records,
            partition.epoch,
            millstream_formats::internal::extend_crc32c,
            now,
        )?;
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
    pub(super) fn cut_diverged_copy(&mut self, slot: PartitionSlot, out: &mut Outbox) -> bool {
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
        warn!(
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
