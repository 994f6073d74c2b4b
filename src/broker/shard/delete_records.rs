//! DeleteRecords.
//!
//! The start moves in memory at once, and the client is answered when the followers that are not fenced have moved
//! theirs: any of them may lead next. `checkpoints` writes it down within
//! `log.flush.start.offset.checkpoint.interval.ms`, as in Kafka: a crash before may bring the records back. Segments
//! that lie before the start as a whole go at the next check of `retention`.

use super::commit::Leadership;
use super::{Answer, Outbox, ReturnTo, Shard};
use crate::types::{Now, Offset, PartitionId, ShardId};
use crate::wire::ErrorCode;

/// Kafka's name for the high watermark in the place of an offset.
const HIGH_WATERMARK: i64 = -1;

/// One partition of a DeleteRecords request.
#[derive(Clone, Copy, Debug)]
pub struct DeletePart {
    /// Its place in the request.
    pub index: u32,
    /// The partition.
    pub partition: PartitionId,
    /// The first offset that stays, or -1: the high watermark.
    pub offset: i64,
}

/// How often requests that wait for followers are looked at, microseconds.
const LOOK_US: u64 = 10_000;

/// The requests that wait for followers.
#[derive(Default)]
pub(super) struct Deletions {
    waiting: Vec<Deletion>,
    due_us: Option<u64>,
}

struct Deletion {
    from: ReturnTo,
    until_us: u64,
    /// Parts without a result, each with the offset at which all replicas are to begin at least.
    open: Vec<(DeletePart, Offset)>,
    results: Vec<(u32, Result<Offset, ErrorCode>)>,
}

impl Deletions {
    /// When they are to be looked at.
    pub(super) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }
}

impl Shard {
    pub(super) fn delete_records(
        &mut self,
        now: Now,
        from: ReturnTo,
        parts: Vec<DeletePart>,
        timeout_ms: i32,
        out: &mut Outbox,
    ) {
        let mut deletion = Deletion {
            from,
            until_us: now.monotonic_us + u64::try_from(timeout_ms).unwrap_or(0) * 1000,
            open: Vec::new(),
            results: Vec::with_capacity(parts.len()),
        };
        for part in parts {
            match self.delete_before(&part, out) {
                Ok(offset) => deletion.open.push((part, offset)),
                Err(error) => deletion.results.push((part.index, Err(error))),
            }
        }
        self.answer_or_wait(now, deletion, out);
    }

    /// Answers the requests whose followers have caught up, or whose time is over.
    pub(super) fn answer_deletions(&mut self, now: Now, out: &mut Outbox) {
        if self
            .deletions
            .due_us
            .is_some_and(|us| us <= now.monotonic_us)
        {
            for deletion in std::mem::take(&mut self.deletions).waiting {
                self.answer_or_wait(now, deletion, out);
            }
        }
    }

    fn answer_or_wait(&mut self, now: Now, mut deletion: Deletion, out: &mut Outbox) {
        deletion.open.retain(|(part, wanted)| {
            let result = match self.low_watermark(part.partition) {
                Ok(low) if low >= *wanted => Ok(low),
                Ok(_) if self.is_leaving => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
                Ok(_) if now.monotonic_us < deletion.until_us => return true,
                Ok(_) => Err(ErrorCode::REQUEST_TIMED_OUT),
                Err(error) => Err(error),
            };
            deletion.results.push((part.index, result));
            false
        });
        if deletion.open.is_empty() {
            return out.answer(deletion.from, Answer::RecordsDeleted(deletion.results));
        }
        self.deletions.waiting.push(deletion);
        self.deletions
            .due_us
            .get_or_insert(now.monotonic_us + LOOK_US);
    }

    /// Records before this offset are deleted on all replicas that are not fenced.
    fn low_watermark(&mut self, id: PartitionId) -> Result<Offset, ErrorCode> {
        let (_, partition) = self.leading(id)?;
        let start = partition.store.log().log_start();
        Ok(match &partition.leadership {
            Leadership::Leading(leadership) => leadership.low_watermark(start),
            Leadership::Alone | Leadership::Following { .. } => start,
        })
    }

    /// Moves the start of the log here. Returns the offset that the part stands for.
    fn delete_before(&mut self, part: &DeletePart, out: &mut Outbox) -> Result<Offset, ErrorCode> {
        let (_, partition) = self.leading(part.partition)?;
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
        let moved = partition
            .store
            .delete_records(offset, &mut out.operations)
            .map_err(|_| ErrorCode::OFFSET_OUT_OF_RANGE)?;
        if moved {
            out.mail.push_back((ShardId(0), partition.log_start()));
        }
        Ok(offset)
    }
}
