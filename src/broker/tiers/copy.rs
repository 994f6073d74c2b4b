//! Which local segment a leader copies next, and how far a replica's log is in the remote tier (Kafka's `RLMCopyTask`).

use super::{History, RemoteSegments};
use crate::log::{EpochStart, Log, Segment};
use crate::mutation::bug::Bug;
use crate::types::{LeaderEpoch, Offset, Timestamp};
use millstream_formats::internal::ColdSort;
use millstream_remote::{SegmentMetadata, SegmentState};
use std::cmp::Reverse;

/// `remote.copy.lag.ms` and `remote.copy.lag.bytes`. A segment is copied once either is reached; a negative one never is.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CopyLag {
    pub(crate) ms: i64,
    pub(crate) bytes: i64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NextCopy {
    /// This segment, which ends before that offset.
    Ready(Segment, Offset),
    /// A closed segment is not synced yet, or has records that are uncommitted or in an open transaction.
    Unstable,
    None,
}

impl<'a> History<'a> {
    pub(crate) fn of(log: &'a Log) -> History<'a> {
        History {
            epochs: log.epochs(),
            log_end: log.log_end(),
        }
    }
}

/// The offset below which the remote tier has every local record, in the epoch in which this replica has it.
pub(crate) fn copied_end(log: &Log, remote: &RemoteSegments) -> Offset {
    remote.copied_until(History::of(log), log.local_log_start())
}

/// The offset below which local retention may delete segments.
pub(crate) fn deletable_end(log: &Log, remote: &RemoteSegments) -> Offset {
    let end = copied_end(log, remote);
    if Bug::LocalDeletionBeforeCopy.is_planted() {
        let started = remote.unfinished().map(|it| it.end_offset.plus(1));
        return started.fold(end, Offset::max);
    }
    end
}

/// The closed segments that have offsets from `copied_end` on, each with its end. Empty ones are copied too, as in Kafka:
/// readers and followers cannot pass an offset that is in no remote segment.
pub(crate) fn backlog(log: &Log, copied_end: Offset) -> impl Iterator<Item = (Segment, Offset)> {
    closed_segments(log).filter(move |(_, end)| *end > copied_end)
}

fn closed_segments(log: &Log) -> impl Iterator<Item = (Segment, Offset)> {
    let ends = log.segments().skip(1).map(|next| next.base);
    log.segments().zip(ends)
}

/// Segments are copied in order. All files of those that end by `sealed_end` are complete.
pub(crate) fn next_copy(
    log: &Log,
    copied_end: Offset,
    sealed_end: Offset,
    lag: CopyLag,
    now: Timestamp,
) -> NextCopy {
    let Some((segment, end)) = backlog(log, copied_end).next() else {
        return NextCopy::None;
    };
    let age_ms = now.0.saturating_sub(segment.largest_timestamp().0);
    // As in Kafka, a timestamp in the future does not hold the copy back.
    let is_old = lag.ms >= 0 && !(0..lag.ms).contains(&age_ms);
    let newer = log.segments().filter(|it| it.base >= end);
    let is_followed =
        u64::try_from(lag.bytes).is_ok_and(|bytes| newer.map(|it| it.size).sum::<u64>() >= bytes);
    if !is_old && !is_followed {
        NextCopy::None
    } else if end > sealed_end.min(log.last_stable()) {
        NextCopy::Unstable
    } else {
        NextCopy::Ready(segment, end)
    }
}

/// The leader epochs of the offsets from `start` to before `end`, as a remote segment lists them.
pub(crate) fn epochs_between(log: &Log, start: Offset, end: Offset) -> Vec<(LeaderEpoch, Offset)> {
    let mut epochs = log.epochs().clone();
    epochs.give_up_from(end);
    epochs.cut_before(start);
    let entries = epochs.entries().iter();
    entries.map(|entry| (entry.epoch, entry.start)).collect()
}

/// The entries that a log's epochs lack at their front, ascending: its checkpoint was lost, or its oldest records have a
/// format without epochs. Without them, no remote segment of these offsets would count.
///
/// They come from the chain of remote segments that leads up to the first known entry. Of several segments, one that
/// confirms that entry is preferred, and then the newest history.
pub(crate) fn lost_epochs(log: &Log, remote: &RemoteSegments) -> Vec<EpochStart> {
    let known = log.epochs().entries().first().copied();
    let mut first = known.unwrap_or(EpochStart {
        epoch: LeaderEpoch(i32::MAX),
        start: log.log_end(),
    });
    if first.start <= log.log_start() || Bug::EpochsTrimmedToLocalStart.is_planted() {
        return Vec::new();
    }
    let finished = remote
        .iter()
        .filter(|it| it.state == SegmentState::CopyFinished);
    let mut by_end: Vec<&SegmentMetadata> = finished.map(|it| &**it).collect();
    by_end.cold_sort_by_key(|segment| Reverse(segment.end_offset));
    let mut by_end = by_end.into_iter().peekable();
    let (mut candidates, mut lost) = (Vec::new(), Vec::new());
    while first.start > log.log_start() {
        while let Some(segment) = by_end.next_if(|it| it.end_offset.plus(1) >= first.start) {
            candidates.push(segment);
        }
        candidates.retain(|segment| leads_up_to(segment, first).is_some());
        let Some(best) = candidates.iter().max_by_key(|it| leads_up_to(it, first)) else {
            // Some offsets are in no segment.
            let Some(segment) = by_end.next() else {
                break;
            };
            candidates.push(segment);
            continue;
        };
        let bound = first.start;
        let older = best
            .leader_epochs
            .iter()
            .rev()
            .filter(|(_, start)| *start < bound);
        for &(epoch, start) in older {
            if epoch <= first.epoch && start < first.start {
                first = EpochStart { epoch, start };
                lost.push(first);
            }
        }
    }
    if first.start > log.local_log_start() && (known.is_some() || !lost.is_empty()) {
        first.start = log.local_log_start();
        lost.push(first);
    }
    lost.reverse();
    lost
}

/// If a segment has earlier records that can precede that entry: whether it has the entry's offset too, and the last
/// epoch before it.
fn leads_up_to(segment: &SegmentMetadata, entry: EpochStart) -> Option<(bool, LeaderEpoch)> {
    let epoch_of = |offset| {
        let mut epochs = segment.leader_epochs.iter();
        let found = epochs.rfind(|(_, start)| *start <= offset);
        found.map(|(epoch, _)| *epoch)
    };
    let is_valid = segment
        .leader_epochs
        .iter()
        .all(|(epoch, start)| epoch.0 >= 0 && start.0 >= 0);
    let before =
        epoch_of(entry.start.plus(-1)).filter(|epoch| is_valid && *epoch <= entry.epoch)?;
    let confirms = segment.end_offset >= entry.start && epoch_of(entry.start) == Some(entry.epoch);
    Some((confirms, before))
}
