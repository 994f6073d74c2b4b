//! DeleteRecords.
//!
//! The log start moves in memory at once. The response waits until it is durable here and the followers that are not
//! fenced report it, which they do once it is durable there: any of them may lead next. Segments that lie wholly before
//! the start go at the next check of `retention`, which also schedules the erasure of the other deleted records.
//!
//! In a tiered topic it also waits a few seconds for its mark in the store. If the store fails, it is enough that this
//! replica durably knows that the mark is due.

use super::checkpoints::checkpoint_log_start;
use super::deletion_events::{DeletionCause, record_deletion};
use crate::mail::{Answer, DeletePart, Outbox};
use crate::shard::data::{Activity, Leadership, Partitions};
use crate::types::{Now, Offset, PartitionId, ReturnTo};
use crate::wire::ErrorCode;
use millstream_remote::DeletionMark;

/// Kafka's name for the high watermark in the place of an offset.
const HIGH_WATERMARK: i64 = -1;

/// How often requests that wait for followers are looked at, microseconds.
const LOOK_US: u64 = 10_000;

/// How long a request waits for this broker's own checkpoint, in microseconds. Its timeout applies only to followers.
const CHECKPOINT_WAIT_US: u64 = 15_000_000;

/// The requests that wait for followers.
#[derive(Default)]
pub(crate) struct Deletions {
    waiting: Vec<Deletion>,
    due_us: Option<u64>,
}

struct Deletion {
    from: ReturnTo,
    until_us: u64,
    checkpoint_until_us: u64,
    /// Parts without a result, each with the offset at which all replicas are to begin at least.
    open: Vec<(DeletePart, Offset)>,
    results: Vec<(u32, Result<Offset, ErrorCode>)>,
}

impl Deletions {
    /// When they are to be looked at.
    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    pub(crate) fn delete_records(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        from: ReturnTo,
        parts: Vec<DeletePart>,
        timeout_ms: i32,
        out: &mut Outbox,
    ) {
        let mut deletion = Deletion {
            from,
            until_us: now.monotonic_us + u64::try_from(timeout_ms).unwrap_or(0) * 1000,
            checkpoint_until_us: now.monotonic_us + CHECKPOINT_WAIT_US,
            open: Vec::new(),
            results: Vec::with_capacity(parts.len()),
        };
        for part in parts {
            match delete_before(partitions, now, &part, out) {
                Ok(offset) => {
                    partitions.claim(part.partition, Activity::DeleteRecords);
                    deletion.open.push((part, offset));
                }
                Err(error) => deletion.results.push((part.index, Err(error))),
            }
        }
        self.answer_or_wait(partitions, now, deletion, out);
    }

    /// Answers the requests whose followers have caught up, or whose time is over.
    pub(crate) fn answer_deletions(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        out: &mut Outbox,
    ) {
        if self.due_us.is_some_and(|us| us <= now.monotonic_us) {
            for deletion in std::mem::take(self).waiting {
                self.answer_or_wait(partitions, now, deletion, out);
            }
        }
    }

    fn answer_or_wait(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        mut deletion: Deletion,
        out: &mut Outbox,
    ) {
        deletion.open.retain(|(part, wanted)| {
            let durable_start = lagging_durable_start(partitions, part.partition);
            let is_durable = durable_start.is_none_or(|start| start >= *wanted);
            let result = match low_watermark(partitions, part.partition) {
                Ok(_) if !is_durable && now.monotonic_us < deletion.checkpoint_until_us => {
                    return true;
                }
                Ok(_) if !is_durable => Err(ErrorCode::KAFKA_STORAGE_ERROR),
                Ok(_)
                    if now.monotonic_us < deletion.until_us
                        && partitions.env().is_marking_deletion(now, part.partition) =>
                {
                    return true;
                }
                Ok(_)
                    if now.monotonic_us < deletion.checkpoint_until_us
                        && is_storing_unmarked_deletion(partitions, part.partition) =>
                {
                    return true;
                }
                Ok(low) if low >= *wanted => Ok(low),
                Ok(_) if partitions.env().is_leaving => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
                Ok(_) if now.monotonic_us < deletion.until_us => return true,
                Ok(_) => Err(ErrorCode::REQUEST_TIMED_OUT),
                Err(error) => Err(error),
            };
            partitions.release(part.partition, Activity::DeleteRecords);
            deletion.results.push((part.index, result));
            false
        });
        if deletion.open.is_empty() {
            return out.answer(deletion.from, Answer::RecordsDeleted(deletion.results));
        }
        self.waiting.push(deletion);
        self.due_us.get_or_insert(now.monotonic_us + LOOK_US);
    }
}

/// Where a log would start after a crash, if that is before its present start.
fn lagging_durable_start(partitions: &Partitions, id: PartitionId) -> Option<Offset> {
    let store = &partitions.by_id(id)?.store;
    Some(store.durably_deleted_end()).filter(|start| *start < store.log().log_start())
}

/// Whether a crash would leave a deletion without its mark for good.
fn is_storing_unmarked_deletion(partitions: &Partitions, id: PartitionId) -> bool {
    partitions.by_id(id).is_some_and(|partition| {
        let store = &partition.store;
        store.agreed_start().unmarked_deletion().is_some() && store.is_writing_agreed_start()
    })
}

/// Records before this offset are deleted on all replicas that are not fenced.
fn low_watermark(partitions: &mut Partitions, id: PartitionId) -> Result<Offset, ErrorCode> {
    let (_, partition) = partitions.leading(id)?;
    let start = partition.store.log().log_start();
    Ok(match &partition.leadership {
        Leadership::Leading(leadership) => leadership.low_watermark(start),
        Leadership::Alone | Leadership::Following { .. } => start,
    })
}

/// Moves the start of the log here. Returns the offset that the part stands for.
fn delete_before(
    partitions: &mut Partitions,
    now: Now,
    part: &DeletePart,
    out: &mut Outbox,
) -> Result<Offset, ErrorCode> {
    let (slot, partition) = partitions.leading(part.partition)?;
    // The destination's checkpoint already has the log start, and would bring the records back after a crash.
    if partition.state.is_running(Activity::DirectorySwitch) {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    let policy = &partition.config.cleanup_policy;
    if policy.compact && !policy.delete {
        return Err(ErrorCode::POLICY_VIOLATION);
    }
    let offset = match part.offset {
        HIGH_WATERMARK => partition.store.log().high_watermark(),
        offset => Offset(offset),
    };
    if offset < Offset(0) {
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    }
    let start = partition.store.log().log_start();
    partition
        .store
        .delete_before(offset, &mut out.operations)
        .map_err(|_| ErrorCode::OFFSET_OUT_OF_RANGE)?;
    let (partition, env) = partitions.slot_with_env(slot);
    record_deletion(
        env,
        now,
        partition,
        start..offset,
        &DeletionCause::DeleteRecords,
    );
    if partition.tiering.is_some() && offset > Offset(0) {
        let epoch = partition.epoch;
        let end = partition
            .store
            .update_agreed_start(&mut out.operations, |start| start.await_mark(offset, epoch));
        let mark = DeletionMark::Deleted { end, epoch };
        partitions
            .env_mut()
            .mark_deletion(now, part.partition, mark, out);
    }
    checkpoint_log_start(partitions, slot, out);
    Ok(offset)
}
