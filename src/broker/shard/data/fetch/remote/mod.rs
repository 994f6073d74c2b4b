//! Reads below the local log start (KIP-405).
//!
//! ```text
//! read -> the segment with that offset in its leader epoch -> cache: index, chunk -> a range of a file, for sendfile
//!                                                             miss: queue -> scheduler -> job -> the readers are woken
//! ```
//!
//! A fetch does not wait here. It is told that the partition has nothing yet, answers its other partitions or waits as a long
//! poll, and reads again when it is woken. Other readers are parked. What fails is retriable or corrupt, but never out of range:
//! consumers would skip records.

mod aborts;
mod cache;
mod downloads;
mod repair;
mod scheduler;
mod searches;

pub(crate) use downloads::StoredLog;
pub(crate) use repair::REMOTE_TIER;
pub(super) use searches::{OffsetQuery, RemoteProgress, last_tiered, latest_time_of};

use super::Readers;
use super::read::LookUp;
use super::results::read_state;
use crate::io::FileRange;
use crate::log::Isolation;
use crate::mail::{Outbox, ReadResult};
use crate::metrics::RemoteReadCounters;
use crate::shard::data::partition::Partition;
use crate::shard::data::partitions::{PartitionSlot, Partitions};
use crate::sorted::{SortedMap, SortedSet};
use crate::store::Want;
use crate::tiers::{History, RemoteSegments};
use crate::types::{Offset, PartitionId};
use crate::wire::ErrorCode;
use cache::{Cache, Stall};
use scheduler::Scheduler;
use searches::Searches;
use std::ops::Range;

const LOG_TARGET: &str = "millstream::shard::data::readers::remote";

/// The sequential readers that a shard keeps track of.
const STREAMS_MAX: usize = 4096;

#[derive(Default)]
pub(super) struct RemoteReads {
    cache: Cache,
    scheduler: Scheduler,
    searches: Searches,
    /// The partitions whose readers wait for a download, with those that are parked.
    waiting: SortedMap<PartitionId, Vec<LookUp>>,
    /// Those of them that were told [`Stall::Busy`].
    starved: SortedSet<PartitionId>,
    /// Sequential readers, by the offset that they will read next.
    streams: SortedMap<(PartitionId, Offset), Stream>,
    /// Where sequential readers are, with the bytes that they have read, until the scheduler has read ahead of them.
    to_read_ahead: SortedMap<(PartitionId, Offset), u64>,
    /// The partitions for which a missing segment has been logged.
    holes: SortedSet<PartitionId>,
    counters: RemoteReadCounters,
    is_repairing: bool,
    due_us: Option<u64>,
}

#[derive(Clone, Copy)]
struct Stream {
    /// Where the last read began. A response may have had no room for it.
    from: Offset,
    bytes: u64,
    used_us: u64,
}

enum Polled {
    Done(ReadResult),
    /// The remote tier has no more records, and the local log goes on at that offset.
    Local(Offset),
    /// A transaction ends in the local log, whose indexes must be verified for these offsets.
    Unconfirmed(Range<Offset>),
}

impl Readers {
    pub(crate) fn remote_due_us(&self) -> Option<u64> {
        self.remote.due_us
    }

    pub(crate) fn remote_counters(&self) -> RemoteReadCounters {
        RemoteReadCounters {
            cache_misses: self.remote.cache.misses,
            cache_bytes: self.remote.cache.bytes(),
            cached_indexes: self.remote.cache.index_count() as u64,
            ..self.remote.counters
        }
    }

    /// Appends need the disk space.
    pub(crate) fn drop_remote_chunks(&mut self) {
        self.remote.cache.drop_chunks();
    }

    /// Reads an offset that only the remote tier has.
    #[cold]
    pub(super) fn read_remote(
        &mut self,
        partitions: &mut Partitions,
        slot: PartitionSlot,
        mut lookup: LookUp,
        out: &mut Outbox,
    ) {
        let (partition, env) = partitions.slot_with_env(slot);
        let (id, want, remote) = (partition.id, lookup.want, &mut self.remote);
        let segments = env.remote_segments(id).cloned();
        let polled = match segments {
            // That replica reads the store itself.
            _ if lookup.is_of_repair() => Err(Stall::Failed(ErrorCode::KAFKA_STORAGE_ERROR)),
            _ if lookup.is_of_follower() => {
                Err(Stall::Failed(ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE))
            }
            None => Err(Stall::Failed(ErrorCode::KAFKA_STORAGE_ERROR)),
            Some(segments) => {
                if remote.cache.index_count() == 0 {
                    remote.configure(&env.config, env.budget_shares());
                }
                remote.due_us = Some(0);
                remote.poll(partition, &segments, &want)
            }
        };
        let result = match polled {
            Ok(Polled::Done(result)) => result,
            Ok(Polled::Local(offset)) => {
                lookup.want.offset = offset;
                return self.look_up(partitions, slot, lookup, out);
            }
            Ok(Polled::Unconfirmed(offsets)) => return self.await_aborts(id, offsets, lookup),
            Err(Stall::Failed(error)) => {
                partition.traffic.fetches_failed += u64::from(!lookup.is_of_follower());
                read_state(partition, want.isolation, error)
            }
            Err(stall @ (Stall::Downloading | Stall::Busy)) => {
                if matches!(stall, Stall::Busy) {
                    remote.starved.insert(id);
                }
                let parked = remote.waiting.entry(id).or_default();
                if !lookup.is_of_fetch() {
                    return parked.push(lookup);
                }
                let state = read_state(partition, want.isolation, ErrorCode::NONE);
                partitions.await_download(id);
                ReadResult {
                    readable_to: ReadResult::AWAITS_DOWNLOAD,
                    ..state
                }
            }
        };
        self.read_done(partitions, &lookup, result, out);
    }

    /// Has the partition's waiting readers try again.
    fn wake_remote(&mut self, partitions: &mut Partitions, id: PartitionId, out: &mut Outbox) {
        let Some(parked) = self.remote.waiting.remove(&id) else {
            return;
        };
        partitions.end_download(id, out);
        for lookup in parked {
            let serving = match partitions.env().is_leaving {
                true => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
                false => partitions.serving(id).map(|(slot, _)| slot),
            };
            match serving {
                Ok(slot) => self.look_up(partitions, slot, lookup, out),
                Err(error) => self.read_done(partitions, &lookup, ReadResult::refused(error), out),
            }
        }
    }
}

impl RemoteReads {
    fn poll(
        &mut self,
        partition: &Partition,
        segments: &RemoteSegments,
        want: &Want,
    ) -> Result<Polled, Stall> {
        let (id, log) = (partition.id, partition.store.log());
        let state = read_state(partition, want.isolation, ErrorCode::NONE);
        let (mut offset, bound) = (want.offset, log.bound(want.isolation));
        let stream = self.stream_at(id, offset);
        if let Some((_, stream)) = stream {
            self.to_read_ahead.insert((id, offset), stream.bytes);
        }
        while offset < bound {
            if !log.is_remote_only(offset) {
                return Ok(Polled::Local(offset));
            }
            let Some(located) = segments.locate(History::of(log), offset) else {
                if segments.is_current_in(partition.epoch) && self.holes.insert(id) {
                    let (topic, index) = (&partition.topic, id.index);
                    error!(
                        target: LOG_TARGET,
                        "failed to read {topic}-{index}: no remote segment has offset {offset} in its leader epoch"
                    );
                }
                return Err(Stall::Failed(ErrorCode::KAFKA_STORAGE_ERROR));
            };
            let Some(plan) = self.cache.index(located.segment)?.chunks.plan(offset) else {
                offset = located.end;
                continue;
            };
            let chunk = self.cache.chunk(located.segment, plan.position())?;
            let offsets = offset..bound.min(located.end);
            let Some(slice) = chunk.batches.slice(offsets, want.bytes_max) else {
                offset = located.end;
                continue;
            };
            let (mut aborted, local) = match want.isolation {
                Isolation::ReadCommitted
                    if partition.store.integrity().may_lack_markers_after(offset) =>
                {
                    return Err(Stall::Failed(ErrorCode::KAFKA_STORAGE_ERROR));
                }
                Isolation::ReadCommitted => aborts::aborted_in(
                    &mut self.cache,
                    (log, partition.epoch),
                    segments,
                    &located,
                    offset..slice.next,
                )?,
                Isolation::ReadUncommitted | Isolation::Replica => (Vec::new(), None),
            };
            if let Some(local) = local {
                if log.unconfirmed.may_delay_reader(log.local_log_start())
                    && log.next_abort_check(offset..slice.next).is_some()
                {
                    return Ok(Polled::Unconfirmed(offset..slice.next));
                }
                aborted.extend(log.aborted_between(local, slice.next));
            }
            let chunk = self.cache.chunk(located.segment, plan.position())?;
            chunk.is_consumed = slice.next == chunk.batches.next() || chunk.is_consumed;
            let range = FileRange {
                file: chunk.file.clone(),
                position: slice.position,
                length: slice.length,
            };
            self.counters.cache_hits += 1;
            let before = stream.and_then(|(key, _)| self.streams.remove(&key));
            if self.streams.len() < STREAMS_MAX {
                let stream = Stream {
                    from: want.offset,
                    bytes: before.map_or(0, |it| it.bytes) + slice.length,
                    used_us: self.cache.now_us,
                };
                self.streams.insert((id, slice.next), stream);
            }
            return Ok(Polled::Done(ReadResult {
                is_sealed: true,
                first_batch: slice.first_batch,
                range: Some(range),
                aborted: aborted.into(),
                ..state
            }));
        }
        Ok(Polled::Done(state))
    }

    fn stream_at(
        &self,
        id: PartitionId,
        offset: Offset,
    ) -> Option<((PartitionId, Offset), Stream)> {
        let (key, stream) = self.streams.range((id, offset)..).next()?;
        (key.0 == id && stream.from <= offset).then_some((*key, *stream))
    }
}
