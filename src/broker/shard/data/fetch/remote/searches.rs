//! ListOffsets in the remote tier. A job picks the segment from the metadata, which may be long, and another reads it. A
//! search that needs no remote record never waits for the store.

use super::downloads::{SearchTime, StoredLog};
use crate::job::jobs;
use crate::log::{Epochs, Isolation, TimeTarget};
use crate::mail::{OffsetPart, OffsetResult, Outbox};
use crate::shard::data::fetch::Readers;
use crate::shard::data::partition::Partition;
use crate::shard::data::partitions::{PartitionSlot, Partitions};
use crate::shard_env::ShardEnv;
use crate::sorted::{SortedMap, SortedSet};
use crate::tiers::{History, RemoteSegments};
use crate::types::{Now, Offset, Timestamp};
use crate::wire::ErrorCode;
use millstream_remote::SegmentMetadata;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

/// The searches of a shard that read the store at once.
const RUNNING_MAX: usize = 4;
/// How often waiting searches check whether the broker stops, in microseconds.
const STOP_CHECK_US: u64 = 500_000;

/// One partition of a ListOffsets request on its shard.
#[derive(Clone, Copy)]
pub(crate) struct OffsetQuery {
    pub(crate) gather: u64,
    pub(crate) part: OffsetPart,
    pub(crate) isolation: Isolation,
    pub(crate) remote: RemoteProgress,
}

/// How far a search has come in the remote tier.
#[derive(Clone, Copy, Default)]
pub(crate) struct RemoteProgress {
    /// No earlier record matches.
    searched_to: Offset,
    deadline_us: Option<u64>,
}

impl RemoteProgress {
    pub(crate) fn until(deadline_us: Option<u64>) -> RemoteProgress {
        RemoteProgress {
            deadline_us,
            ..RemoteProgress::default()
        }
    }
}

#[derive(Default)]
pub(super) struct Searches {
    /// By ticket, until they are answered or time out.
    open: SortedMap<u64, OffsetQuery>,
    /// Those whose deadline the next timer registers.
    new: Vec<u64>,
    deadlines: SortedSet<(u64, u64)>,
    queue: VecDeque<(u64, Candidate)>,
    running: usize,
}

impl Searches {
    fn close(&mut self, ticket: u64) -> Option<OffsetQuery> {
        let query = self.open.remove(&ticket)?;
        if let Some(deadline_us) = query.remote.deadline_us {
            self.deadlines.remove(&(deadline_us, ticket));
        }
        Some(query)
    }
}

/// A segment that may have the record.
#[derive(Debug)]
pub(crate) struct Candidate {
    segment: Arc<SegmentMetadata>,
    offsets: Range<Offset>,
    time: Timestamp,
    /// Where the search goes on otherwise.
    next: Offset,
}

jobs! {
    /// The largest timestamp counts only if no local one is larger. Kafka looks for it in the local log alone.
    PickSegment(
        _disk, segments: Arc<RemoteSegments>, log: (Epochs, Offset), offsets: Range<Offset>, target: TimeTarget,
        local_largest: Timestamp
    ) in Cpu -> Option<Candidate> {
        let history = History { epochs: &log.0, log_end: log.1 };
        let walk = segments.walk(history, offsets.start).take_while(|it| it.start < offsets.end);
        // An empty segment's timestamp is that of its file.
        let mut walk = walk.filter(|it| it.segment.size > 0);
        let (located, time) = match target {
            TimeTarget::AtOrAfter(time) => (walk.find(|it| it.segment.max_timestamp >= time)?, time),
            TimeTarget::Largest => {
                let located = walk.min_by_key(|it| std::cmp::Reverse(it.segment.max_timestamp))?;
                let time = located.segment.max_timestamp;
                (time >= local_largest.max(Timestamp(0))).then_some((located, time))?
            }
        };
        Some(Candidate {
            segment: located.segment.clone(),
            offsets: located.start.max(offsets.start)..located.end.min(offsets.end),
            time,
            next: located.end,
        })
    }
}

/// The last offset in the remote tier, if one is known.
pub(crate) fn last_tiered(partition: &Partition, env: &ShardEnv) -> Option<Offset> {
    let segments = env.remote_segments(partition.id)?;
    let (_, offset) = segments.last_copied(History::of(partition.store.log()))?;
    Some(offset)
}

/// The latest time that a remote record may have. It stands in for its own, which a group's lag is not worth a download for.
pub(crate) fn latest_time_of(
    partition: &Partition,
    env: &ShardEnv,
    offset: Offset,
) -> Option<Timestamp> {
    let segments = env.remote_segments(partition.id)?;
    let located = segments.locate(History::of(partition.store.log()), offset)?;
    Some(located.segment.max_timestamp)
}

impl Readers {
    /// Takes the query over, unless the remote tier has been searched up to the local log.
    pub(crate) fn search_remote(
        &mut self,
        partitions: &mut Partitions,
        slot: PartitionSlot,
        query: OffsetQuery,
        target: TimeTarget,
        out: &mut Outbox,
    ) -> bool {
        let (partition, env) = partitions.slot_with_env(slot);
        let log = partition.store.log();
        let end = log.local_log_start().min(log.bound(query.isolation));
        let offsets = query.remote.searched_to.max(log.log_start())..end;
        if offsets.is_empty() {
            return false;
        }
        let Some(segments) = env.remote_segments(partition.id).cloned() else {
            let result = OffsetResult::refused(ErrorCode::KAFKA_STORAGE_ERROR);
            self.offset_done(query.gather, query.part.index, result, out);
            return true;
        };
        let local_times = log.segments().map(|segment| segment.max_timestamp);
        let job = PickSegment {
            segments,
            log: (log.epochs().clone(), log.log_end()),
            offsets,
            target,
            local_largest: local_times.max().unwrap_or(Timestamp::NONE),
        };
        let ticket = env.next_ticket();
        self.remote.searches.open.insert(ticket, query);
        self.remote.searches.new.push(ticket);
        self.remote.due_us = Some(0);
        env.submit_for(
            partition.id.topic,
            job,
            out,
            move |readers: &mut Readers, partitions, _, candidate, out| match candidate {
                Some(candidate) => {
                    readers.remote.searches.queue.push_back((ticket, candidate));
                    readers.remote.due_us = Some(0);
                }
                None => readers.search_on(partitions, ticket, end, out),
            },
        );
        true
    }

    fn search_on(
        &mut self,
        partitions: &mut Partitions,
        ticket: u64,
        next: Offset,
        out: &mut Outbox,
    ) {
        if let Some(mut query) = self.remote.searches.close(ticket) {
            query.remote.searched_to = next;
            self.offset(partitions, query, out);
        }
    }

    fn end_search(&mut self, ticket: u64, result: OffsetResult, out: &mut Outbox) {
        if let Some(query) = self.remote.searches.close(ticket) {
            self.offset_done(query.gather, query.part.index, result, out);
        }
    }

    /// Ends the searches that are late, and starts queued ones. Returns when it is due again.
    pub(super) fn drive_searches(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        out: &mut Outbox,
    ) -> Option<u64> {
        let (searches, env) = (&mut self.remote.searches, partitions.env_mut());
        if !searches.new.is_empty() {
            let timeout_ms = env.config.tiering().list_offsets_timeout_ms;
            let default_us = now
                .monotonic_us
                .saturating_add(timeout_ms.saturating_mul(1000));
            for ticket in searches.new.drain(..) {
                if let Some(query) = searches.open.get_mut(&ticket) {
                    let deadline_us = *query.remote.deadline_us.get_or_insert(default_us);
                    searches.deadlines.insert((deadline_us, ticket));
                }
            }
        }
        while let Some(&(deadline_us, ticket)) = self.remote.searches.deadlines.first() {
            let error = match deadline_us <= now.monotonic_us {
                true => ErrorCode::REQUEST_TIMED_OUT,
                false if env.is_leaving => ErrorCode::NOT_LEADER_OR_FOLLOWER,
                false => break,
            };
            self.end_search(ticket, OffsetResult::refused(error), out);
        }
        let searches = &mut self.remote.searches;
        while let Some((ticket, _)) = searches.queue.front() {
            let is_open = searches.open.contains_key(ticket);
            if is_open && searches.running >= RUNNING_MAX {
                break;
            }
            if let Some((ticket, candidate)) = searches.queue.pop_front().filter(|_| is_open) {
                searches.running += 1;
                self.remote.counters.fetch_requests += 1;
                read_candidate(env, ticket, candidate, out);
            }
        }
        let (deadline_us, _) = searches.deadlines.first()?;
        Some((now.monotonic_us + STOP_CHECK_US).min(*deadline_us))
    }
}

fn read_candidate(env: &mut ShardEnv, ticket: u64, candidate: Candidate, out: &mut Outbox) {
    let Candidate {
        segment,
        offsets,
        time,
        next,
    } = candidate;
    let log = StoredLog {
        storage: env.remote_storage.clone().expect("it has remote segments"),
        segment: segment.clone(),
    };
    env.submit(
        SearchTime { log, time, offsets },
        out,
        move |readers: &mut Readers, partitions, now, found, out| {
            let remote = &mut readers.remote;
            remote.searches.running -= 1;
            (remote.cache.now_us, remote.due_us) = (now.monotonic_us, Some(0));
            let result = match found {
                Ok(None) => return readers.search_on(partitions, ticket, next, out),
                Ok(Some(found)) => OffsetResult {
                    error: ErrorCode::NONE,
                    offset: found.offset,
                    timestamp: found.timestamp,
                    epoch: found.leader_epoch,
                },
                Err(error) => OffsetResult::refused(remote.failed(&segment, &error)),
            };
            readers.end_search(ticket, result, out);
        },
    );
}
