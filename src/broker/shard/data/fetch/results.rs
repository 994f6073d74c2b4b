//! What a read tells of a partition.

use crate::log::Isolation;
use crate::mail::{AbortedList, LogOffsets, ReadResult};
use crate::shard::data::leadership::Leadership;
use crate::shard::data::partition::Partition;
use crate::store::{Slice, Store, Want};
use crate::types::Offset;
use crate::wire::ErrorCode;

pub(super) fn read_slice(partition: &Partition, want: &Want, slice: Slice) -> ReadResult {
    let offsets = offsets_of(&partition.store, want.isolation);
    read_slice_at(partition, want, slice, offsets)
}

/// [`read_slice`] where the log's current offsets are known.
#[inline]
pub(super) fn read_slice_at(
    partition: &Partition,
    want: &Want,
    slice: Slice,
    offsets: LogOffsets,
) -> ReadResult {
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
        Isolation::ReadUncommitted | Isolation::Replica => AbortedList::default(),
    };
    let state = read_state_at(partition, want.isolation, ErrorCode::NONE, offsets);
    let base_offset = log.located_base_offset(slice.segment, slice.range.position);
    ReadResult {
        is_sealed: log.is_settled(slice.segment, want.isolation),
        aborted,
        range: Some(slice.range),
        first_batch: slice.first_batch as u32,
        base_offset: base_offset.unwrap_or(Offset::UNKNOWN),
        ..exempt_joiner(partition, want, state)
    }
}

/// The result of a read at the end of the log.
#[inline]
pub(super) fn read_end(partition: &Partition, want: &Want) -> ReadResult {
    let state = read_state(partition, want.isolation, ErrorCode::NONE);
    exempt_joiner(partition, want, state)
}

/// Throttling a follower that the high watermark waits for would throttle the producers.
#[inline(always)]
fn exempt_joiner(partition: &Partition, want: &Want, mut result: ReadResult) -> ReadResult {
    if result.is_throttled
        && let Leadership::Leading(leadership) = &partition.leadership
    {
        result.is_throttled = !leadership.awaits_joiner_at(want.offset);
    }
    result
}

/// The log start offset that a reader is told. A follower deletes the records before it.
#[inline]
fn announced_start(store: &Store, isolation: Isolation) -> Offset {
    match isolation {
        Isolation::Replica => store.agreed_start().offset(),
        Isolation::ReadCommitted | Isolation::ReadUncommitted => store.log().log_start(),
    }
}

#[inline]
pub(super) fn offsets_of(store: &Store, isolation: Isolation) -> LogOffsets {
    let log = store.log();
    LogOffsets {
        high_watermark: log.high_watermark(),
        last_stable: log.last_stable(),
        log_start: announced_start(store, isolation),
    }
}

#[inline]
pub(super) fn read_state(
    partition: &Partition,
    isolation: Isolation,
    error: ErrorCode,
) -> ReadResult {
    let offsets = offsets_of(&partition.store, isolation);
    read_state_at(partition, isolation, error, offsets)
}

#[inline]
fn read_state_at(
    partition: &Partition,
    isolation: Isolation,
    error: ErrorCode,
    offsets: LogOffsets,
) -> ReadResult {
    let log = partition.store.log();
    ReadResult {
        error,
        high_watermark: offsets.high_watermark,
        last_stable: offsets.last_stable,
        log_start: offsets.log_start,
        readable_to: log.bound(isolation),
        range: None,
        first_batch: 0,
        base_offset: Offset::UNKNOWN,
        is_sealed: false,
        is_throttled: isolation == Isolation::Replica
            && partition.config.sent_throttled.contains(partition.id.index),
        aborted: AbortedList::default(),
        elsewhere: None,
    }
}
