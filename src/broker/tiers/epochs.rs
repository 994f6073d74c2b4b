//! Checks the leader epochs of records that are only remote against the segments' own. A wrong entry would hide intact
//! segments, and every upload would pass it on.
//!
//! The bucket may hold several histories, after unclean elections. An epoch has one leader, and so one history before it:
//! a segment that shares a record with a log has that log's earlier epochs. So the check follows the segments backwards
//! from the first local record.

use super::{History, RemoteSegments};
use crate::batch::Header;
use crate::log::{Epochs, Log};
use crate::mutation::bug::Bug;
use crate::types::{LeaderEpoch, Offset};
use millstream_formats::internal::ColdSort;
use millstream_remote::{SegmentMetadata, SegmentState};
use std::cmp::Reverse;
use std::ops::Range;

/// A log's right epochs, if its remote segments refute those that it has.
pub(crate) fn corrected_epochs(log: &Log, remote: &RemoteSegments) -> Option<Epochs> {
    let offsets = log.log_start()..log.local_log_start();
    let disputed = log.disputed_batch.as_deref();
    let entered = disputed.and_then(|batch| enter(batch, log));
    let history = History {
        epochs: entered.as_ref().unwrap_or(log.epochs()),
        log_end: log.log_end(),
    };
    let corrected = correct(history, remote, offsets, !remote.has_gaps()).or(entered);
    let epochs = corrected.as_ref().unwrap_or(log.epochs());
    disputed
        .and_then(|batch| uphold(batch, epochs, remote))
        .or(corrected)
}

/// The epochs with that of a disputed batch, if the entry that contradicted it has since given way to a new leader's.
fn enter(batch: &Header, log: &Log) -> Option<Epochs> {
    let (own, first) = (batch.leader_epoch, batch.base_offset);
    let is_local = (log.local_log_start()..log.log_end()).contains(&first);
    let mut epochs = log.epochs().clone();
    let is_unclaimed = is_local && epochs.epoch_of(first) < Some(own);
    (is_unclaimed && epochs.seen(own, first, batch.last_offset())).then_some(epochs)
}

/// The epochs with that of a batch which they contradict, if its remote predecessor has the batch's epoch too.
fn uphold(batch: &Header, epochs: &Epochs, remote: &RemoteSegments) -> Option<Epochs> {
    let (own, first) = (batch.leader_epoch, batch.base_offset);
    let claimed = epochs.epoch_of(first).filter(|it| *it > own)?;
    let is_upheld = epochs.epoch_of(first.plus(-1)) == Some(own)
        && remote.find(own, first.plus(-1)).is_some()
        && remote.find(claimed, first).is_none();
    is_upheld.then(|| {
        let mut corrected = epochs.clone();
        corrected.give_up_from(first);
        for entry in epochs.entries().iter().filter(|it| it.start >= first) {
            corrected.assign(entry.epoch, entry.start.max(batch.next_offset()));
        }
        corrected
    })
}

/// The right epochs, if the segments refute the history at these offsets. Its later ones are known to be right. Unless
/// `remote` is complete, a segment that contradicts it may just be of another history.
pub(super) fn correct(
    history: History<'_>,
    remote: &RemoteSegments,
    offsets: Range<Offset>,
    is_complete: bool,
) -> Option<Epochs> {
    let own = history.epochs;
    let first = own.entries().first()?.start;
    let start = offsets.start.max(first);
    let offsets = remote.deleted_end().map_or(start, |end| end.max(start))..offsets.end;
    if is_confirmed(own, remote, &offsets) || Bug::EpochsNotChecked.is_planted() {
        return None;
    }
    let local = own
        .epoch_of(offsets.end)
        .filter(|_| offsets.end < history.log_end);
    let traced = trace(own, remote, &offsets, local, is_complete);
    let mut epochs = own.clone();
    epochs.give_up_from(traced.last()?.1);
    for &(epoch, start) in traced.iter().rev() {
        epochs.assign(epoch, start);
    }
    let later = own.entries().iter().filter(|it| it.start >= offsets.end);
    let later = later.map(|entry| (entry.epoch, entry.start));
    for (epoch, start) in local.map(|it| (it, offsets.end)).into_iter().chain(later) {
        if epochs.latest() < Some(epoch) {
            epochs.assign(epoch, start);
        }
    }
    epochs.cut_before(first);
    (epochs != *own).then_some(epochs)
}

/// Whether segments have the first and the last record of each epoch at these offsets, and none before the first.
fn is_confirmed(epochs: &Epochs, remote: &RemoteSegments, offsets: &Range<Offset>) -> bool {
    let entries = epochs.entries();
    let ends = entries.iter().skip(1).map(|next| next.start);
    entries
        .iter()
        .zip(ends.chain([offsets.end]))
        .all(|(entry, end)| {
            let (start, end) = (entry.start.max(offsets.start), end.min(offsets.end));
            let has = |offset| remote.find(entry.epoch, offset).is_some();
            start >= end
                || has(start)
                    && has(end.plus(-1))
                    && (start == offsets.start || !has(start.plus(-1)))
        })
}

/// The epochs and their starts, descending, in the chain of segments that ends with `offsets`, as far as it reaches.
/// `following` is the epoch of the record after them.
fn trace(
    own: &Epochs,
    remote: &RemoteSegments,
    offsets: &Range<Offset>,
    mut following: Option<LeaderEpoch>,
    is_complete: bool,
) -> Vec<(LeaderEpoch, Offset)> {
    let is_usable = |segment: &&SegmentMetadata| {
        let mut epochs = segment.leader_epochs.iter();
        segment.state == SegmentState::CopyFinished
            && epochs.all(|(epoch, start)| epoch.0 >= 0 && start.0 >= 0)
    };
    let mut by_end: Vec<&SegmentMetadata> =
        remote.iter().map(|it| &**it).filter(is_usable).collect();
    by_end.cold_sort_by_key(|segment| Reverse(segment.end_offset));
    let mut by_end = by_end.into_iter().peekable();
    let (mut holders, mut traced, mut end) = (Vec::new(), Vec::new(), offsets.end);
    while end > offsets.start {
        let last = end.plus(-1);
        while let Some(segment) = by_end.next_if(|it| it.end_offset >= last) {
            holders.push(segment);
        }
        holders.retain(|segment| segment.start_offset <= last);
        let ranked = holders.iter().filter_map(|&segment| {
            let epoch =
                epoch_in(segment, last).filter(|it| following.is_none_or(|next| *it <= next))?;
            let next = epoch_in(segment, end);
            let is_linked = following.is_some() && [Some(epoch), next].contains(&following);
            let is_own = own.epoch_of(last) == Some(epoch);
            let diverges = following.is_some() && next.is_some();
            let mut starts = segment.leader_epochs.iter();
            let agrees = is_own
                && starts.all(|(epoch, start)| {
                    !(offsets.start..end).contains(start) || own.epoch_of(*start) == Some(*epoch)
                });
            (is_linked || is_own || is_complete && !diverges)
                .then_some(((is_linked, agrees, !diverges, is_own, epoch), segment))
        });
        let Some((_, segment)) = ranked.max_by_key(|(rank, _)| *rank) else {
            break;
        };
        for &(epoch, start) in segment.leader_epochs.iter().rev() {
            let start = start.max(segment.start_offset);
            if start < end {
                (following, end) = (Some(epoch), start);
                traced.push((epoch, start));
            }
        }
    }
    traced
}

/// The epoch of a segment's record at that offset, if it has one there.
pub(crate) fn epoch_in(segment: &SegmentMetadata, offset: Offset) -> Option<LeaderEpoch> {
    let mut epochs = segment.leader_epochs.iter();
    let (epoch, _) = epochs.rfind(|(_, start)| *start <= offset)?;
    let offsets = segment.start_offset..=segment.end_offset;
    offsets.contains(&offset).then_some(*epoch)
}

#[cfg(test)]
mod tests {
    use super::super::tests::{epochs, finished, segment};
    use super::*;

    const RIGHT: [(i32, i64); 4] = [(0, 0), (2, 15), (5, 30), (8, 50)];

    /// Offsets 0 to 39 of that history, and two segments of histories that unclean elections have cut off.
    fn segments() -> Vec<SegmentMetadata> {
        vec![
            segment(1, &[(0, 0)], 9),
            segment(2, &[(0, 10), (2, 15)], 19),
            segment(3, &[(2, 20)], 29),
            segment(4, &[(5, 30)], 39),
            segment(5, &[(0, 10)], 19),
            segment(6, &[(2, 20), (3, 25)], 34),
        ]
    }

    fn corrected(own: &Epochs, segments: &[SegmentMetadata], is_complete: bool) -> Option<Epochs> {
        let history = History {
            epochs: own,
            log_end: Offset(60),
        };
        let remote = finished(segments);
        correct(
            history,
            remote.segments(),
            Offset(0)..Offset(40),
            is_complete,
        )
    }

    #[test]
    fn wrong_entries_are_corrected_from_the_logs_own_history() {
        assert_eq!(corrected(&epochs(&RIGHT), &segments(), true), None);
        for (at, wrong) in [
            (0, (1, 0)),
            (1, (2, 5)),
            (1, (2, 14)),
            (1, (2, 17)),
            (1, (3, 15)),
            (2, (5, 20)),
            (2, (5, 38)),
            (2, (5, 40)),
        ] {
            let mut entries = RIGHT;
            entries[at] = wrong;
            let found = corrected(&epochs(&entries), &segments(), true);
            assert_eq!(found, Some(epochs(&RIGHT)), "{wrong:?}");
        }
    }

    #[test]
    fn the_archive_decides_between_the_first_local_batch_and_the_checkpoint() {
        let mut builder = crate::batch::Builder::new(Offset(10), LeaderEpoch(1));
        builder.push(crate::types::Timestamp(0), None, None, &[]);
        let batch = Header::read(&builder.finish()).unwrap();
        let upheld = |start, segments: &[SegmentMetadata]| {
            let own = epochs(&[(1, 0), (3, start), (4, 20)]);
            uphold(&batch, &own, finished(segments).segments())
        };
        let archive = [segment(1, &[(1, 0)], 9), segment(2, &[(3, 10)], 19)];
        assert_eq!(
            upheld(10, &archive[..1]),
            Some(epochs(&[(1, 0), (3, 11), (4, 20)]))
        );
        assert_eq!(upheld(11, &archive[..1]), None);
        assert_eq!(upheld(10, &archive), None);
        assert_eq!(upheld(5, &[segment(1, &[(1, 0), (3, 5)], 9)]), None);
    }

    #[test]
    fn another_history_does_not_replace_a_missing_segment() {
        let mut segments = segments();
        segments.remove(2);
        assert_eq!(corrected(&epochs(&RIGHT), &segments, true), None);
        segments.push(segment(7, &[(1, 20)], 29));
        assert_eq!(corrected(&epochs(&RIGHT), &segments, false), None);
    }
}
