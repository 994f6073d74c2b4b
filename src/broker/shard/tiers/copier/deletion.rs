//! The deletion of remote segments: the log start offset moves and reaches all replicas, DELETE_SEGMENT_STARTED is
//! committed, the objects go, DELETE_SEGMENT_FINISHED is committed.
//!
//! The objects of an unfinished copy may appear after their deletion. Such a segment stays in DELETE_SEGMENT_STARTED until
//! late puts have completed, and is then deleted once more.

use super::{Copier, Failures, RETRY_US, in_state};
use crate::job::jobs;
use crate::log::RetentionRules;
use crate::mail::Outbox;
use crate::shard::data::{Leadership, Partition, PartitionSlot, Partitions};
use crate::shard::tiers::Tiers;
use crate::shard::upkeep::{
    DeletionCause, applied_retention_rules, checkpoint_log_start, record_deletion,
};
use crate::shard_env::ShardEnv;
use crate::sorted::SortedMap;
use crate::tiers::expiry::{self, Expiry};
use crate::tiers::pacing::Backoff;
use crate::tiers::{RemoteSegments, copy, rebuild};
use crate::types::{Now, Offset, PartitionId, Uuid};
use millstream_remote::{Error, RemoteStorage, SegmentMetadata, SegmentState};
use std::sync::Arc;

/// Segments of one job.
pub(super) const BATCH_SEGMENTS: usize = 32;

/// The deletions of one partition.
#[derive(Default)]
pub(super) struct Deletions {
    pub(super) failures: Failures,
    is_running: bool,
    /// Paces the wait for replicas to learn the log start offset.
    replication: Backoff,
    /// Segments whose objects have been deleted once and may still reappear, with when to delete them again. The
    /// timestamps of records cannot tell that time, because they come from other brokers' clocks.
    awaiting_late_puts: SortedMap<Uuid, u64>,
}

struct Batch {
    id: PartitionId,
    /// Each with whether this is its last deletion.
    segments: Vec<(Arc<SegmentMetadata>, bool)>,
}

jobs! {
    /// Deletes the objects of segments, in order. Returns how many are gone, and why not the next.
    DeleteObjects(_disk, storage: RemoteStorage, segments: Vec<Arc<SegmentMetadata>>) in RemoteWrite -> (usize, Option<Error>) {
        for (count, segment) in segments.iter().enumerate() {
            if let Err(error) = storage.delete_segment(segment) {
                return (count, Some(error));
            }
        }
        (segments.len(), None)
    }
}

impl Copier {
    pub(super) fn review_deletions(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        slot: PartitionSlot,
        remote: &RemoteSegments,
        out: &mut Outbox,
    ) {
        let (settings, now_us) = (self.settings(), now.monotonic_us);
        let id = partitions.slot(slot).id;
        let task = self.tasks.get_mut(&id).expect("it is being reviewed");
        let (uploading, deletions) = (task.uploads.current_id(), &mut task.deletions);
        if deletions.is_running {
            return;
        }
        if let Some(until_us) = deletions.failures.backoff.pending(now_us) {
            return self.schedule(id, until_us);
        }

        let (partition, env) = partitions.slot_with_env(slot);
        let log = partition.store.log();
        let expiry = Expiry {
            epoch: partition.epoch,
            deleted_end: deleted_end(partition),
        };
        if remote.finished_count() == remote.len() {
            deletions.awaiting_late_puts.clear();
        }
        let grace = task.marks.grace(partition, remote, env, now);
        let obsolete = expiry.obsolete(log, remote);
        let obsolete = obsolete.filter(|segment| !grace.is_condemned(segment));
        // An abandoned upload may be the last copy of records that have been damaged since.
        let obsolete = obsolete.filter(|segment| {
            let mut damaged = partition.store.integrity().corruptions();
            segment.end_offset < log.log_start()
                || !damaged.any(|it| rebuild::has_some(log, segment, &it.offsets))
        });
        let due = obsolete.filter_map(|segment| {
            let (is_due, is_final) = match deletions.awaiting_late_puts.get(&segment.id) {
                Some(due_us) => (*due_us <= now_us, true),
                None => (true, segment.state == SegmentState::CopyFinished),
            };
            (is_due && Some(segment.id) != uploading).then(|| (segment.clone(), is_final))
        });
        let segments: Vec<_> = due.take(BATCH_SEGMENTS).collect();
        if segments.is_empty() {
            deletions.failures = Failures::default();
            if expiry.deleted_end >= log.log_start() {
                deletions.replication = Backoff::default();
                return;
            }
            let (first_ms, max_ms) = (RETRY_US / 1000, settings.task_interval_ms);
            let pending = deletions.replication.pending(now_us);
            let until_us = pending
                .unwrap_or_else(|| deletions.replication.pause(now_us, first_ms, max_ms, 1.0));
            return self.schedule(id, until_us);
        }
        if !self.deletion_slots.is_free_for(id) {
            return;
        }
        self.deletion_slots.used += 1;
        deletions.is_running = true;
        let unannounced = segments.iter().map(|(segment, _)| segment);
        let unannounced =
            unannounced.filter(|segment| segment.state != SegmentState::DeleteStarted);
        let records = unannounced
            .map(|it| in_state(it, SegmentState::DeleteStarted, env, now))
            .collect();
        let batch = Batch { id, segments };
        self.record_all(
            partitions,
            now,
            records,
            out,
            Box::new(|copier, partitions, _, out| {
                copier.delete(partitions.env_mut(), batch, out);
            }),
        );
    }

    /// Commits records one after the other, and then continues.
    pub(super) fn record_all(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        mut records: Vec<Arc<SegmentMetadata>>,
        out: &mut Outbox,
        then: Continuation,
    ) {
        let Some(record) = records.pop() else {
            return then(self, partitions, now, out);
        };
        let env = partitions.env_mut();
        env.write_remote_metadata(
            record,
            out,
            move |tiers: &mut Tiers, partitions: &mut Partitions, now, out| {
                tiers.copier.record_all(partitions, now, records, out, then);
            },
        );
    }

    fn delete(&mut self, env: &mut ShardEnv, batch: Batch, out: &mut Outbox) {
        let job = DeleteObjects {
            storage: env.remote_storage.clone().expect("the partition is tiered"),
            segments: batch
                .segments
                .iter()
                .map(|(segment, _)| segment.clone())
                .collect(),
        };
        env.submit(
            job,
            out,
            move |tiers: &mut Tiers, partitions, now, result, out| {
                tiers.copier.deleted(partitions, now, batch, result, out);
            },
        );
    }

    fn deleted(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        Batch { id, segments }: Batch,
        (count, error): (usize, Option<Error>),
        out: &mut Outbox,
    ) {
        let (settings, env) = (self.settings(), partitions.env_mut());
        let final_us = now.monotonic_us.saturating_add(self.late_put_us());
        self.count_deletions(count, error.is_some());
        if let Some(task) = self.tasks.get_mut(&id) {
            let deletions = &mut task.deletions;
            for (segment, is_final) in &segments[..count] {
                if *is_final {
                    deletions.awaiting_late_puts.remove(&segment.id);
                } else {
                    deletions.awaiting_late_puts.insert(segment.id, final_us);
                }
            }
            if let Some(error) = error {
                let (base, topic, index) = (segments[count].0.start_offset, &task.topic, id.index);
                let message =
                    format!("failed to delete remote segment {base} of {topic}-{index}: {error}");
                deletions.failures.note(env, now, &settings, message);
            } else {
                deletions.failures = Failures::default();
            }
        }
        let finished = segments[..count].iter().filter(|(_, is_final)| *is_final);
        let records = finished
            .map(|(it, _)| in_state(it, SegmentState::DeleteFinished, env, now))
            .collect();
        self.record_all(
            partitions,
            now,
            records,
            out,
            Box::new(move |copier, partitions, now, out| {
                if let Some(task) = copier.tasks.get_mut(&id) {
                    task.deletions.is_running = false;
                }
                copier.release(partitions, now, |copier| &mut copier.deletion_slots, out);
                copier.schedule(id, now.monotonic_us);
            }),
        );
    }

    /// Deletes the objects of an upload that has outlasted this broker's leadership. If that fails, the leader does it.
    pub(super) fn delete_abandoned(
        &mut self,
        env: &mut ShardEnv,
        segment: Arc<SegmentMetadata>,
        out: &mut Outbox,
    ) {
        let job = DeleteObjects {
            storage: env
                .remote_storage
                .clone()
                .expect("the partition was tiered"),
            segments: vec![segment],
        };
        env.submit(
            job,
            out,
            |tiers: &mut Tiers, _, _, (count, error): (usize, Option<Error>), _| {
                tiers.copier.count_deletions(count, error.is_some());
            },
        );
    }

    pub(super) fn count_deletions(&mut self, count: usize, has_failed: bool) {
        self.counters.delete_requests += count as u64 + u64::from(has_failed);
        self.counters.delete_errors += u64::from(has_failed);
    }
}

pub(super) type Continuation =
    Box<dyn FnOnce(&mut Copier, &mut Partitions, Now, &mut Outbox) + Send + Sync>;

/// Moves the log start offset past the remote segments that have expired or are gone.
pub(super) fn apply_retention(
    partitions: &mut Partitions,
    now: Now,
    (slot, remote): (PartitionSlot, &RemoteSegments),
    is_index_complete: bool,
    out: &mut Outbox,
) {
    let (partition, env) = partitions.slot_with_env(slot);
    let log = partition.store.log();
    let before = log.log_start();
    let (mut start, mut cause) = (before, DeletionCause::Missing);
    if is_index_complete && !remote.has_gaps() {
        start = expiry::first_available(log, remote);
    }
    let rules = applied_retention_rules(partition, env.config.retention_clock);
    if let Some(rules) = &rules {
        let (copied_end, now) = (copy::copied_end(log, remote), env.expiry_time(now));
        let retained_from =
            |rules| expiry::retained_from(log, remote, copied_end, &rules, now.wall);
        let retained = retained_from(*rules);
        if retained > start {
            start = retained;
            cause = DeletionCause::Retention {
                rules,
                by_size: retained_from(RetentionRules { ms: -1, ..*rules }),
                timestamp_ms: None,
            };
        }
    }
    if partition
        .store
        .advance_log_start(start, &mut out.operations)
        == Ok(true)
    {
        record_deletion(env, now, partition, before..start, &cause);
        checkpoint_log_start(partitions, slot, out);
    }
}

/// Followers report their durable log starts, and only to their current leader.
pub(super) fn deleted_end(partition: &Partition) -> Offset {
    let agreed = partition.store.agreed_start().offset();
    let own = partition.store.durable_log_start().min(agreed);
    match &partition.leadership {
        Leadership::Leading(leadership) => leadership.low_watermark(own),
        Leadership::Alone | Leadership::Following { .. } => own,
    }
}
