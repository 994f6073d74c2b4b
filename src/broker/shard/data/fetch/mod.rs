//! Reads of a shard's partitions. [`Readers`] owns those that wait for the disk. Those that wait for records stay with
//! the partitions, whose commits wake them: [`Watches`] and [`Subscriptions`].

mod followers;
mod offsets;
mod order;
mod read;
mod remote;
mod results;
mod subscriptions;
mod suspects;
mod times;
mod unconfirmed;
mod wake;
mod watches;

pub(crate) use read::{LookUp, To};
pub(crate) use remote::{REMOTE_TIER, StoredLog};
pub(super) use subscriptions::Subscriptions;
pub(super) use watches::{Watch, Watcher, Watches, wake};

use super::gathers::Gathers;
use super::partitions::{PartitionSlot, Partitions};
use crate::integrity::Suspects;
use crate::job::Job;
use crate::mail::{OffsetResult, Outbox, ReadResult};
use crate::shard_env::ShardEnv;
use crate::sorted::SortedMap;
use crate::store::Scan;
use crate::types::{Now, Offset, PartitionId};
use bytes::BytesMut;
use millstream_formats::internal::Waiting;
use std::ops::Range;

/// The read of a coordinator that loads its state, with its partition and the number of the load.
type InternalRead = ((PartitionId, u64), ReadResult);

#[derive(Default)]
pub(crate) struct Readers {
    reads: Gathers<ReadResult>,
    offsets: Gathers<OffsetResult>,
    times: Gathers<Option<Waiting>>,
    /// Look-ups that wait for a segment to be opened, by slot and base offset.
    awaiting_segment: SortedMap<(PartitionSlot, Offset), Vec<LookUp>>,
    /// Look-ups that wait for headers, by slot and the store's operation.
    awaiting_headers: SortedMap<(PartitionSlot, u32), (LookUp, Scan)>,
    /// Look-ups that wait for transaction indexes to be verified.
    awaiting_aborts: SortedMap<PartitionId, Vec<LookUp>>,
    /// Their offsets, for `shard::integrity` to take.
    pub(crate) wanted_aborts: Vec<(PartitionId, Range<Offset>)>,
    /// The number of jobs in flight that look for their partition when they end.
    jobs: SortedMap<PartitionId, u32>,
    /// For the headers of batches, empty.
    header_buffers: Vec<BytesMut>,
    /// Completed reads for coordinators.
    internal_reads: Vec<InternalRead>,
    /// Completed reads for share partitions, by the numbers in [`To::Share`].
    share_reads: Vec<((u64, u64), ReadResult)>,
    /// Reads for the scrubber to take.
    pub(crate) suspects: Suspects,
    remote: remote::RemoteReads,
    /// When the shard's current round began, on the wall clock.
    pub(crate) round_ms: i64,
}

impl Readers {
    /// Runs a job for a read of a partition in that log directory. The partition stays on this shard until `then` has run.
    fn submit<J: Job>(
        &mut self,
        env: &mut ShardEnv,
        (id, log_dir): (PartitionId, usize),
        job: J,
        out: &mut Outbox,
        then: impl FnOnce(&mut Readers, &mut Partitions, Now, J::Output, &mut Outbox)
        + Send
        + Sync
        + 'static,
    ) {
        *self.jobs.entry(id).or_default() += 1;
        env.submit_read(
            (id.topic, log_dir),
            job,
            out,
            move |readers: &mut Readers, partitions, now, output, out| {
                if let Some(jobs @ 2..) = readers.jobs.remove(&id) {
                    readers.jobs.insert(id, jobs - 1);
                }
                then(readers, partitions, now, output, out);
            },
        );
    }

    pub(crate) fn has_jobs(&self, id: PartitionId) -> bool {
        self.jobs.contains_key(&id) || self.awaiting_aborts.contains_key(&id)
    }

    pub(crate) fn has_internal_reads(&self) -> bool {
        !self.internal_reads.is_empty()
    }

    pub(crate) fn pop_internal_read(&mut self) -> Option<InternalRead> {
        self.internal_reads.pop()
    }

    pub(crate) fn has_share_reads(&self) -> bool {
        !self.share_reads.is_empty()
    }

    pub(crate) fn pop_share_read(&mut self) -> Option<((u64, u64), ReadResult)> {
        self.share_reads.pop()
    }

    /// The result of the look-up that has just begun, if it needed no disk.
    pub(crate) fn take_share_read(&mut self, numbers: (u64, u64)) -> Option<ReadResult> {
        self.share_reads
            .pop_if(|(of, _)| *of == numbers)
            .map(|(_, result)| result)
    }

    /// The slot is vacant. Its next partition must not continue the look-ups of this one.
    pub(crate) fn forget(&mut self, slot: PartitionSlot) {
        self.awaiting_segment.retain(|(of, _), _| *of != slot);
        self.awaiting_headers.retain(|(of, _), _| *of != slot);
    }
}
