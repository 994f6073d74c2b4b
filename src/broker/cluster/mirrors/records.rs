//! The way of fetched records into the logs, and the limits on those that are not committed yet.

use super::Context;
use super::lane::LaneKey;
use super::source::Source;
use crate::batch::{HEADER_BYTES, Header};
use crate::cluster::followers::{RecordSets, take_apart};
use crate::io::Pieces;
use crate::mirror::{Admission, Stage, Stop};
use crate::replica::{EpochEnd, PartitionAnswer, Step};
use crate::store::{FetchFault, skips_offsets};
use crate::types::{LeaderEpoch, Offset, PartitionId, Timestamp};
use crate::wire::{DecodeError, ErrorCode, FetchResponse, decode_response};
use std::sync::atomic::Ordering;

/// A partition is not fetched while its followers lack so many bytes, so that a fast source does not push them out of the
/// ISR. It goes on at half of that.
const UNCOMMITTED_BYTES_MAX: u64 = 32 << 20;

impl Source {
    pub(super) fn on_records(
        &mut self,
        key: LaneKey,
        version: i16,
        frame: &mut Pieces,
        context: &mut Context<'_, '_>,
    ) -> Result<(), DecodeError> {
        let now = context.now;
        let lane = &self.lanes[&key];
        let (sent_us, confirmed_us) = (lane.waits_since_us.unwrap_or(0), lane.confirmed_us);
        let (error, session, is_throttled, (mut answers, sets)) = {
            let (_, it) = decode_response::<FetchResponse<'_>>(frame.chunks(), version)?;
            let parts = take_apart(&it, |topic| lane.topic_of(topic));
            (it.error_code, it.session_id, it.throttle_time_ms > 0, parts)
        };
        let bytes = sets.iter().map(|set| set.length as u64).sum();
        self.charge(context, bytes);
        context
            .shard
            .follower()
            .prefetch_appends(sets.iter().map(|set| set.id));
        answers.retain(|answer| {
            error.is_none() && self.take_answer(key, answer, (sent_us, confirmed_us), context)
        });
        let lane = self.lanes.get_mut(&key).expect("it has responded");
        lane.pace(sent_us, bytes);
        let steps = lane
            .fetcher
            .answered(now, error.0, session, answers, |_, _| EpochEnd::UNKNOWN);
        // Instead of records that exceed its quota, a client gets an empty response.
        let is_served = error.is_none() && !is_throttled;
        if is_served {
            lane.confirmed_us = Some(sent_us);
        }
        let had_room = is_served && bytes < lane.bytes_max / 2;
        let mut records = RecordSets::new(frame, sets);
        for step in steps {
            if let Step::Append(id) = step {
                self.append(key, id, records.take(id), context);
            }
        }
        if had_room {
            self.count_empty_fetches(key, sent_us, context);
        }
        Ok(())
    }

    fn charge(&self, context: &Context<'_, '_>, bytes: u64) {
        if let Some(rate) = self.definition.bytes_per_second {
            let cost_us = bytes * 1_000_000 / rate;
            let after = |free_us: u64| Some(free_us.max(context.now.monotonic_us) + cost_us);
            let _ = self
                .throttle
                .try_update(Ordering::Relaxed, Ordering::Relaxed, after);
        }
    }

    /// Notes what a response says of a partition. Returns whether the partition goes on with it.
    fn take_answer(
        &mut self,
        key: LaneKey,
        answer: &PartitionAnswer,
        (sent_us, confirmed_us): (u64, Option<u64>),
        context: &mut Context<'_, '_>,
    ) -> bool {
        let (id, fetches) = (answer.id, self.lanes[&key].fetches);
        let entry = self
            .entries
            .get_mut(&id)
            .filter(|it| it.lane == Some(key) && it.copy.first_fetch <= fetches);
        let Some(copy) = entry.map(|entry| &mut entry.copy) else {
            return false;
        };
        let Stage::Copying(route) = copy.stage else {
            return false;
        };
        match ErrorCode(answer.error) {
            ErrorCode::NONE if answer.diverging.is_none() => {
                copy.on_fetched(answer.high_watermark, sent_us, confirmed_us);
                if copy.suspect_gap(answer.has_records, answer.high_watermark, sent_us) {
                    self.suspected_gaps.insert(id);
                }
                if answer.has_records || !copy.is_before_source() {
                    return true;
                }
                // All that the source had is deleted.
                let start = copy.fetch_offset();
                return self.admit(id, start, context);
            }
            ErrorCode::OFFSET_OUT_OF_RANGE if let Err(stop) = copy.out_of_range(route) => {
                self.stop(id, stop)
            }
            error => self.retry_after(context.now, id, error),
        }
        false
    }

    /// Whether the log can take records that begin at `first`. If not, the partition has left its lane.
    fn admit(&mut self, id: PartitionId, first: Offset, context: &mut Context<'_, '_>) -> bool {
        let copy = &mut self.entries.get_mut(&id).expect("it is copying").copy;
        let log = context
            .shard
            .replicas()
            .copy_log(id)
            .filter(|log| log.takes_batches && copy.matches(log));
        let Some(log) = log else {
            self.retry(context.now, id, "its log is busy, or cannot be written");
            return false;
        };
        copy.settle(&log);
        match copy.admit(first, &log, self.definition.complete_ms.map(Timestamp)) {
            Admission::Append => return true,
            Admission::BeginAt(offset) => {
                context
                    .shard
                    .replicator()
                    .begin_copy_at(id, offset, context.io.out);
                self.retry(
                    context.now,
                    id,
                    "its log is moving to the source's first offset",
                );
            }
            Admission::Refused(stop) => self.stop(id, stop),
        }
        false
    }

    fn append(
        &mut self,
        key: LaneKey,
        id: PartitionId,
        mut records: Pieces,
        context: &mut Context<'_, '_>,
    ) {
        let now = context.now;
        let mut start = [0; HEADER_BYTES];
        let start = &mut start[..HEADER_BYTES.min(records.len())];
        records.copy_at(0, start);
        let Some(entry) = self.entries.get(&id).filter(|it| it.lane == Some(key)) else {
            return;
        };
        let offset = entry.copy.fetch_offset();
        let header = Header::find(start);
        if header.is_none() && start.len() == HEADER_BYTES {
            return self.retry(
                now,
                id,
                format!("the source's batch at offset {offset} is corrupt"),
            );
        }
        let Some(first) = header.filter(|header| header.size() <= records.len()) else {
            // Only the first partition of a response is sure to get a whole batch. Its turn comes.
            let lane = self.lanes.get_mut(&key).expect("it has responded");
            lane.fetcher.appended(id, offset, LeaderEpoch::UNKNOWN);
            return;
        };
        if entry.copy.is_unconfirmed() {
            return self.read_source_record(id, records.split_to(first.size()).to_vec(), context);
        }
        let unaccepted = offset.max(entry.copy.role.compacted_before);
        if !self.admit(id, first.base_offset, context) {
            return;
        }
        if self.may_lack_tombstones(id, context) && skips_offsets(&records, unaccepted) {
            return self.stop(id, Stop::Tombstones(offset));
        }
        let copy = &mut self.entries.get_mut(&id).expect("it is admitted").copy;
        match context.shard.replicator().append_copied(now, id, records) {
            Ok(fetched) if fetched.bytes > 0 => {
                copy.on_appended(fetched.next, fetched.bytes);
                let lane = self.lanes.get_mut(&key).expect("it has responded");
                lane.fetcher
                    .appended(id, copy.fetch_offset(), LeaderEpoch::UNKNOWN);
                self.unsettled.insert(id);
            }
            Ok(_) => self.retry(
                now,
                id,
                "the source's batches have a higher leader epoch than the partition",
            ),
            // The source's batch contains the copy's end, so it is not the one that the copy has.
            Err(FetchFault::Misplaced(it))
                if (it.first..=it.last).contains(&offset) && it.first < it.next =>
            {
                let (from, end) = (Some(it.first), it.next);
                self.stop(id, Stop::Truncated { from, end });
            }
            Err(fault) => self.retry(
                now,
                id,
                format!("the source's records are refused: {fault}"),
            ),
        }
    }

    /// Looks at the logs with appends that were not committed. Returns the bytes that wait for the disk, and whether a
    /// partition waits for its followers.
    pub(super) fn settle(&mut self, context: &mut Context<'_, '_>) -> (u64, bool) {
        let (mut unwritten_bytes, mut is_any_held, mut failed) = (0, false, Vec::new());
        self.unsettled.retain(|id| {
            let Some(entry) = self.entries.get_mut(id) else {
                return false;
            };
            let (copy, lane) = (
                &mut entry.copy,
                entry.lane.and_then(|key| self.lanes.get_mut(&key)),
            );
            let Some(log) = context.shard.replicas().copy_log(*id) else {
                failed.extend(lane.map(|_| *id));
                return false;
            };
            let (unwritten, uncommitted) = copy.settle(&log);
            unwritten_bytes += unwritten;
            if let Some(offset) = copy.take_hidden(&log) {
                context
                    .shard
                    .replicator()
                    .hide_copied_before(*id, offset, context.io.out);
            }
            match (copy.stage, lane) {
                (Stage::Copying(_) | Stage::Held(_), _) if !copy.matches(&log) => failed.push(*id),
                (Stage::Copying(route), Some(lane)) if uncommitted > UNCOMMITTED_BYTES_MAX => {
                    lane.fetcher.unfollow(*id);
                    copy.enter(Stage::Held(route), lane.confirmed_us);
                }
                (Stage::Held(route), Some(lane)) if uncommitted <= UNCOMMITTED_BYTES_MAX / 2 => {
                    lane.follow(*id, route, copy);
                }
                _ => {}
            }
            is_any_held |= matches!(copy.stage, Stage::Held(_));
            uncommitted > 0
        });
        for id in failed {
            self.retry(context.now, id, "its log is busy, or cannot be written");
        }
        (unwritten_bytes, is_any_held)
    }
}
