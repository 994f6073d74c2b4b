//! ListOffsets, on the shard that owns the partitions (KIP-79, KIP-734, KIP-1005).

use super::Readers;
use super::remote::{OffsetQuery, RemoteProgress, last_tiered};
use crate::log::{Isolation, TimeFound, TimeTarget};
use crate::mail::{Answer, OffsetPart, OffsetResult, Outbox};
use crate::shard::data::leadership::Leadership;
use crate::shard::data::partitions::Partitions;
use crate::types::{Few, LeaderEpoch, Offset, ReturnTo, Timestamp};
use crate::wire::ErrorCode;
use std::io;

const LOG_TARGET: &str = "millstream::shard::data::readers::offsets";

/// Kafka's names for offsets, in the place of a timestamp.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// A look-up by time that runs off the shard.
struct TimeLookUp {
    query: OffsetQuery,
    /// The segment that it reads.
    segment: Offset,
    /// The store's when it began.
    generation: u32,
    /// The answer if no record is found, as of the bound that is searched.
    beyond: ErrorCode,
}

/// What a consumer is told of offsets beyond the end of what is committed: nothing is there, or that cannot be said
/// yet, because an earlier leader may have had more committed.
fn end_told(leadership: &Leadership, isolation: Isolation) -> ErrorCode {
    match isolation == Isolation::Replica || leadership.has_proven_end() {
        true => ErrorCode::NONE,
        false => ErrorCode::OFFSET_NOT_AVAILABLE,
    }
}

impl Readers {
    pub(crate) fn offsets(
        &mut self,
        partitions: &mut Partitions,
        from: ReturnTo,
        parts: Few<OffsetPart>,
        isolation: Isolation,
        out: &mut Outbox,
    ) {
        self.offsets_until(partitions, from, parts, (isolation, None), out);
    }

    /// The deadline is for the remote tier, in the place of `remote.list.offsets.request.timeout.ms`.
    pub(crate) fn offsets_until(
        &mut self,
        partitions: &mut Partitions,
        from: ReturnTo,
        parts: Few<OffsetPart>,
        (isolation, deadline_us): (Isolation, Option<u64>),
        out: &mut Outbox,
    ) {
        let gather = self.offsets.open(from, parts.len());
        for part in parts {
            let query = OffsetQuery {
                gather,
                part,
                isolation,
                remote: RemoteProgress::until(deadline_us),
            };
            self.offset(partitions, query, out);
        }
    }

    pub(super) fn offset(
        &mut self,
        partitions: &mut Partitions,
        query: OffsetQuery,
        out: &mut Outbox,
    ) {
        let (gather, part, isolation) = (query.gather, query.part, query.isolation);
        let index = part.index;
        let found = match part.of_leader {
            true => partitions.check_leader(part.partition, part.epoch),
            false => partitions.check_replica(part.partition, part.epoch),
        };
        let slot = match found {
            Ok(slot) => slot,
            Err(error) => {
                return self.offset_done(gather, index, OffsetResult::refused(error), out);
            }
        };
        if matches!(part.timestamp, EARLIEST | 0..)
            && isolation != Isolation::Replica
            && let start = partitions.slot(slot).store.agreed_start()
            && let Some(held) = start.held_for_readers()
        {
            // A stopped replica may keep consumers waiting for minutes. They do that in their fetches, so that tools work.
            let result = match part.timestamp == EARLIEST && !start.is_asking_running_replicas() {
                true => OffsetResult {
                    error: ErrorCode::NONE,
                    offset: held.start,
                    timestamp: Timestamp::NONE,
                    epoch: LeaderEpoch::UNKNOWN,
                },
                false => OffsetResult::refused(ErrorCode::OFFSET_NOT_AVAILABLE),
            };
            return self.offset_done(gather, index, result, out);
        }
        let target = match part.timestamp {
            MAX_TIMESTAMP => TimeTarget::Largest,
            at => TimeTarget::AtOrAfter(Timestamp(at)),
        };
        if matches!(part.timestamp, MAX_TIMESTAMP | 0..)
            && self.search_remote(partitions, slot, query, target, out)
        {
            return;
        }
        let (partition, env) = partitions.slot_with_env(slot);
        let log = partition.store.log();
        let named = |offset: Offset, epoch: Option<LeaderEpoch>| OffsetResult {
            error: ErrorCode::NONE,
            offset,
            timestamp: Timestamp::NONE,
            epoch: epoch.unwrap_or(LeaderEpoch::UNKNOWN),
        };
        let at = |offset| named(offset, log.epochs().epoch_of(offset));
        let unknown = named(Offset::UNKNOWN, None);
        let beyond = end_told(&partition.leadership, isolation);
        let result = match part.timestamp {
            LATEST if beyond != ErrorCode::NONE => OffsetResult::refused(beyond),
            // A copy's next records will have the source's epochs, which are lower than the partition's.
            LATEST if partition.is_copy() => at(log.bound(isolation)),
            LATEST => named(log.bound(isolation), Some(partition.epoch)),
            EARLIEST => at(log.log_start()),
            EARLIEST_LOCAL => at(log.local_log_start()),
            LATEST_TIERED | EARLIEST_PENDING_UPLOAD if !log.is_tiered() => unknown,
            LATEST_TIERED => last_tiered(partition, env).map_or(unknown, at),
            EARLIEST_PENDING_UPLOAD => match last_tiered(partition, env) {
                Some(last) => at(last.plus(1).max(log.log_start())),
                None if log.local_log_start() == log.log_start() => at(log.log_start()),
                None => unknown,
            },
            _ => match log.time_lookup(target, isolation) {
                None => OffsetResult::refused(beyond),
                Some(lookup) => {
                    let waiting = TimeLookUp {
                        query,
                        segment: lookup.segment,
                        generation: partition.store.generation(),
                        beyond,
                    };
                    let (log_dir, job) = (partition.log_dir, partition.store.time_lookup(lookup));
                    return self.submit(
                        partitions.env_mut(),
                        (part.partition, log_dir),
                        job,
                        out,
                        move |readers: &mut Readers, partitions, _, found, out| {
                            readers.offset_found(partitions, waiting, found, out)
                        },
                    );
                }
            },
        };
        self.offset_done(gather, index, result, out);
    }

    fn offset_found(
        &mut self,
        partitions: &mut Partitions,
        lookup: TimeLookUp,
        found: io::Result<Option<TimeFound>>,
        out: &mut Outbox,
    ) {
        if is_segment_another(partitions, &lookup) {
            return self.offset(partitions, lookup.query, out);
        }
        let result = match found {
            Ok(Some(TimeFound {
                offset,
                timestamp,
                leader_epoch,
            })) => OffsetResult {
                error: ErrorCode::NONE,
                offset,
                timestamp,
                epoch: leader_epoch,
            },
            Ok(None) => OffsetResult::refused(lookup.beyond),
            // Its records were deleted meanwhile: the answer lies further on.
            Err(_) if is_segment_gone(partitions, &lookup) => {
                return self.offset(partitions, lookup.query, out);
            }
            Err(error) => {
                partitions.read_failed(lookup.query.part.partition, &error, out);
                error!(target: LOG_TARGET, "look-up by time: {error}");
                OffsetResult::refused(ErrorCode::KAFKA_STORAGE_ERROR)
            }
        };
        self.offset_done(lookup.query.gather, lookup.query.part.index, result, out);
    }

    pub(super) fn offset_done(
        &mut self,
        gather: u64,
        index: u32,
        result: OffsetResult,
        out: &mut Outbox,
    ) {
        if let Some((to, parts)) = self.offsets.add(gather, index, result) {
            out.answer(to, Answer::Offsets(parts));
        }
    }
}

/// Whether another segment may have taken the place of the one that was read, meanwhile.
fn is_segment_another(partitions: &mut Partitions, lookup: &TimeLookUp) -> bool {
    partitions
        .find(lookup.query.part.partition)
        .is_some_and(|(_, partition)| partition.store.generation() != lookup.generation)
}

fn is_segment_gone(partitions: &mut Partitions, lookup: &TimeLookUp) -> bool {
    partitions
        .find(lookup.query.part.partition)
        .is_some_and(|(_, partition)| {
            let first = partition.store.log().segments().next();
            first.is_some_and(|first| first.base > lookup.segment)
        })
}
