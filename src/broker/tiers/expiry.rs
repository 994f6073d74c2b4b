//! Retention over both tiers, and which remote segments a leader deletes (Kafka's `RLMExpirationTask`).
//!
//! A leader may have been replaced without knowing it, and its records reach the metadata topic at any later time. So a
//! segment is deleted only for a reason that holds for every later leader too.

use super::{History, Located, RemoteSegments, copy};
use crate::log::{AgeClock, Log, RetentionRules};
use crate::types::{LeaderEpoch, Offset, Timestamp};
use millstream_remote::{SegmentMetadata, SegmentState};
use std::ops::Range;
use std::sync::Arc;

/// The log start offset after retention has removed remote segments, oldest first. Records from `copied_end` on are only
/// local: they count towards the size, and stay.
pub(crate) fn retained_from(
    log: &Log,
    remote: &RemoteSegments,
    copied_end: Offset,
    rules: &RetentionRules,
    now: Timestamp,
) -> Offset {
    let walk = || remote.walk(History::of(log), log.log_start());
    let local_bytes = uncopied_bytes(log, copied_end);
    let mut excess = match u64::try_from(rules.bytes) {
        Ok(limit) if local_bytes + remote.finished_bytes() > limit => {
            (local_bytes + walk().map(bytes_of).sum::<u64>()).saturating_sub(limit)
        }
        _ => 0,
    };
    let mut start = log.log_start();
    for located in walk() {
        let is_too_old = is_too_old(located.segment, rules, now);
        let is_too_much = excess >= bytes_of(located).max(1);
        let skips_uncopied = located.start > copied_end;
        if !(is_too_old || is_too_much) || skips_uncopied || located.end > log.high_watermark() {
            break;
        }
        excess = excess.saturating_sub(bytes_of(located));
        start = located.end;
    }
    start
}

pub(super) fn is_too_old(
    segment: &SegmentMetadata,
    rules: &RetentionRules,
    now: Timestamp,
) -> bool {
    let written = match rules.clock {
        AgeClock::Records => segment.max_timestamp,
        AgeClock::Appends => segment.event_timestamp,
    };
    rules.ms >= 0 && now.0.saturating_sub(written.0) > rules.ms
}

/// The log's size in both tiers, as `retention.bytes` counts it.
pub(super) fn retained_bytes(log: &Log, remote: &RemoteSegments) -> u64 {
    let copied = remote.walk(History::of(log), log.log_start());
    uncopied_bytes(log, copy::copied_end(log, remote)) + copied.map(bytes_of).sum::<u64>()
}

fn uncopied_bytes(log: &Log, copied_end: Offset) -> u64 {
    let uncopied = log.segments().filter(|segment| segment.base >= copied_end);
    uncopied.map(|segment| segment.size).sum()
}

/// The share of a segment's size that those offsets have, so that overlapping segments count once.
fn bytes_of(located: Located<'_>) -> u64 {
    share_of(located.segment, &(located.start..located.end))
}

pub(super) fn share_of(segment: &SegmentMetadata, part: &Range<Offset>) -> u64 {
    let offsets = u128::from(segment.end_offset.0.abs_diff(segment.start_offset.0)) + 1;
    let used = u128::from(part.end.0.abs_diff(part.start.0)).min(offsets);
    (u128::from(segment.size) * used / offsets) as u64
}

/// The rules for the local segments of a log that is not being copied. Their deletion moves the log start offset, so
/// their age does not count while an older remote segment remains: that may have newer timestamps.
pub(crate) fn rules_without_copying(
    log: &Log,
    remote: Option<&RemoteSegments>,
    rules: RetentionRules,
) -> RetentionRules {
    let has_older = log.log_start() < log.local_log_start()
        && remote.is_none_or(|remote| {
            let first = remote.walk(History::of(log), log.log_start()).next();
            first.is_some_and(|located| located.start < log.local_log_start())
        });
    if has_older {
        RetentionRules { ms: -1, ..rules }
    } else {
        rules
    }
}

/// The first offset that either tier has. It is above the log start offset if that has come from an old checkpoint.
///
/// It passes only records that the leader epochs or the metadata topic show to be deleted. Others are missing because
/// that topic has lost records; if a replica wrote those again below the log start offset, their objects would go.
pub(crate) fn first_available(log: &Log, remote: &RemoteSegments) -> Offset {
    let first = remote.walk(History::of(log), log.log_start()).next();
    let local = log.local_log_start();
    let available = first.map_or(local, |located| located.start.min(local));
    let trimmed_end = log.epochs().entries().first().map(|entry| entry.start);
    let deleted_end = trimmed_end.max(remote.deleted_end());
    deleted_end.map_or(available, |end| available.min(end).max(log.log_start()))
}

/// What a leader knows when it looks for segments to delete.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Expiry {
    pub(crate) epoch: LeaderEpoch,
    /// Every replica that may lead next has durably deleted the records before it.
    pub(crate) deleted_end: Offset,
}

impl Expiry {
    /// The segments to delete. The caller leaves out the one that it is uploading, and those that are condemned (`grace`).
    ///
    /// One that an unclean election has cut off stays until the log start offset passes it, because another unclean
    /// election may bring its history back.
    ///
    /// The end of tiering is no reason of its own: it moves the log start offset to the local one. Copies of local
    /// records stay, because a replica may delete the originals on their strength as soon as tiering is enabled again.
    pub(crate) fn obsolete<'a>(
        self,
        log: &'a Log,
        remote: &'a RemoteSegments,
    ) -> impl Iterator<Item = &'a Arc<SegmentMetadata>> {
        let finished = remote
            .iter()
            .take_while(move |it| it.start_offset < self.deleted_end)
            .filter(move |it| it.state == SegmentState::CopyFinished && self.is_deleted(it));
        let unfinished = remote.unfinished().filter(move |it| {
            it.state == SegmentState::DeleteStarted
                || self.is_deleted(it)
                || is_redundant(log, remote, it)
        });
        finished.chain(unfinished)
    }

    fn is_deleted(self, segment: &SegmentMetadata) -> bool {
        let mut epochs = segment.leader_epochs.iter();
        segment.end_offset < self.deleted_end && epochs.all(|(epoch, _)| *epoch <= self.epoch)
    }
}

/// Whether finished segments have all records of an unfinished one. Only then is it harmless if its writer finishes it
/// just before the deletion starts, and replicas delete local segments on that.
fn is_redundant(log: &Log, remote: &RemoteSegments, segment: &SegmentMetadata) -> bool {
    let history = History::of(log);
    history.shared(segment).is_some_and(|shared| {
        shared.end > segment.end_offset && remote.copied_until(history, shared.start) >= shared.end
    })
}

#[cfg(test)]
pub(super) mod tests;
