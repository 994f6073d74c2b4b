//! Has a job check the base offsets of what a consumer is about to be sent (`log::batch_order`).

use super::Readers;
use super::read::LookUp;
use crate::log::{Log, SegmentBytes};
use crate::mail::Outbox;
use crate::shard::data::partitions::{PartitionSlot, Partitions};
use crate::store::integrity::CheckOrder;
use crate::store::{Found, Slice};
use crate::types::{Offset, PartitionId, Timestamp};
use std::io;

/// What is known of the base offsets in the slice that a look-up has found.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    Unchecked,
    Checked,
    /// The slice is one batch that contradicts a neighbour, and only a verification can tell which of them is wrong.
    Doubted,
}

#[inline]
fn bytes_of(slice: &Slice) -> SegmentBytes {
    SegmentBytes {
        segment: slice.segment,
        generation: slice.generation,
        bytes: slice.range.position..slice.range.position + slice.range.length,
    }
}

impl Readers {
    /// Whether the base offsets in a slice for that offset need no check.
    #[inline]
    pub(super) fn trusts_order(&self, log: &Log, slice: &Slice, wanted: Offset) -> bool {
        let (trusted, now) = (&log.trusted, Timestamp(self.round_ms));
        // The response takes the first base offset from memory, if it is there.
        trusted.is_fresh(wanted, now)
            || slice.range.length <= slice.first_batch
                && (log.located_base_offset(slice.segment, slice.range.position)).is_some()
            || trusted.is_checked(&bytes_of(slice), now)
    }

    #[inline(never)]
    pub(super) fn check_order(
        &mut self,
        partitions: &mut Partitions,
        slot: PartitionSlot,
        lookup: LookUp,
        slice: Slice,
        out: &mut Outbox,
    ) {
        let (partition, env) = partitions.slot_with_env(slot);
        let (id, log) = (partition.id, partition.store.log());
        let job = CheckOrder {
            check: log.order_check(&bytes_of(&slice), lookup.want.offset),
            file: slice.range.file.clone(),
        };
        self.submit(
            env,
            (id, partition.log_dir),
            job,
            out,
            move |readers: &mut Readers, partitions, _, ordered, out| {
                readers.order_checked(partitions, id, lookup, slice, ordered, out);
            },
        );
    }

    fn order_checked(
        &mut self,
        partitions: &mut Partitions,
        id: PartitionId,
        lookup: LookUp,
        mut slice: Slice,
        ordered_bytes: io::Result<u64>,
        out: &mut Outbox,
    ) {
        let Some((slot, mut lookup)) = self.if_unchanged(partitions, id, lookup, &slice, out)
        else {
            return;
        };
        match ordered_bytes {
            Ok(length) if length >= slice.range.length.min(slice.first_batch) => {
                (slice.range.length, lookup.order) = (length, Order::Checked);
                let store = &mut partitions.slot(slot).store;
                store.order_checked(bytes_of(&slice), Timestamp(self.round_ms));
            }
            Ok(_) => {
                slice.range.length = slice.range.length.min(slice.first_batch);
                lookup.order = Order::Doubted;
            }
            Err(error) => return self.verification_failed(partitions, slot, &lookup, &error, out),
        }
        self.go_on(partitions, slot, lookup, Found::Slice(slice), out);
    }
}
