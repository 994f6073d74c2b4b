//! Reads of a shard's partitions. [`Readers`] owns those that wait for the disk. Those that wait for records stay with
//! the partitions, whose commits wake them: [`Watches`] and [`Subscriptions`].

mod fetch;
mod followers;
mod offsets;
mod results;
mod subscriptions;
mod suspects;
mod times;
mod watches;

pub(crate) use fetch::{LookUp, To};
pub(super) use subscriptions::Subscriptions;
pub(super) use watches::{Watch, Watcher, Watches, wake};

use super::gathers::Gathers;
use crate::mail::{OffsetResult, ReadResult};
use crate::sorted::SortedMap;
use crate::store::Scan;
use crate::types::{Offset, PartitionId, Timestamp};
use bytes::BytesMut;
use std::collections::VecDeque;

/// The read of a coordinator that loads its state, with its partition and the number of the load.
type InternalRead = ((PartitionId, u64), ReadResult);

#[derive(Default)]
pub(crate) struct Readers {
    reads: Gathers<ReadResult>,
    offsets: Gathers<OffsetResult>,
    times: Gathers<Option<Timestamp>>,
    /// Look-ups that wait for a segment to be opened, by slot and base offset.
    awaiting_segment: SortedMap<(u32, Offset), Vec<LookUp>>,
    /// Look-ups that wait for headers, by slot and the store's operation.
    awaiting_headers: SortedMap<(u32, u32), (LookUp, Scan)>,
    /// For the headers of batches, empty.
    header_buffers: Vec<BytesMut>,
    /// Completed reads for coordinators.
    internal_reads: Vec<InternalRead>,
    suspects: VecDeque<suspects::Suspect>,
    last_sample: Option<suspects::Suspect>,
}

impl Readers {
    pub(crate) fn has_internal_reads(&self) -> bool {
        !self.internal_reads.is_empty()
    }

    pub(crate) fn pop_internal_read(&mut self) -> Option<InternalRead> {
        self.internal_reads.pop()
    }

    /// The slot is vacant. Its next partition must not continue the look-ups of this one.
    pub(crate) fn forget(&mut self, slot: u32) {
        self.awaiting_segment.retain(|(of, _), _| *of != slot);
        self.awaiting_headers.retain(|(of, _), _| *of != slot);
    }
}
