//! What a read tells of a partition.

use crate::log::Isolation;
use crate::mail::ReadResult;
use crate::shard::data::partition::Partition;
use crate::store::{Slice, Store, Want};
use crate::types::Offset;
use crate::wire::ErrorCode;

pub(super) fn read_slice(partition: &Partition, want: &Want, slice: Slice) -> ReadResult {
    let log = partition.store.log();
    let end = slice.range.position + slice.range.length;
    let aborted = match want.isolation {
        Isolation::ReadCommitted
            if partition
                .store
                .integrity()
                .may_lack_markers_after(want.offset.max(slice.segment)) =>
        {
            return ReadResult::refused(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        Isolation::ReadCommitted => log.aborted_in(want.offset, slice.segment, end).into(),
        Isolation::ReadUncommitted | Isolation::Replica => Box::default(),
    };
    ReadResult {
        is_sealed: log.is_settled(slice.segment, want.isolation),
        aborted,
        range: Some(slice.range),
        first_batch: slice.first_batch as u32,
        ..read_state(partition, want.isolation, ErrorCode::NONE)
    }
}

/// The log start offset that a reader is told. A follower deletes the records before it.
#[inline]
pub(super) fn announced_start(store: &Store, isolation: Isolation) -> Offset {
    match isolation {
        Isolation::Replica => store.agreed_start().offset(),
        Isolation::ReadCommitted | Isolation::ReadUncommitted => store.log().log_start(),
    }
}

pub(super) fn read_state(
    partition: &Partition,
    isolation: Isolation,
    error: ErrorCode,
) -> ReadResult {
    let log = partition.store.log();
    ReadResult {
        error,
        high_watermark: log.high_watermark(),
        last_stable: log.last_stable(),
        log_start: announced_start(&partition.store, isolation),
        readable_to: log.bound(isolation),
        range: None,
        first_batch: 0,
        is_sealed: false,
        is_throttled: isolation == Isolation::Replica
            && partition.config.sent_throttled.contains(partition.id.index),
        aborted: Box::default(),
        elsewhere: None,
    }
}
