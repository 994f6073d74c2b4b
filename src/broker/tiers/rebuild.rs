//! What the store has and `__remote_log_metadata` or the log has lost.
//!
//! A segment's copy is recorded as started before its first object is written, and its manifest is deleted before its
//! deletion is recorded as finished. So if a manifest still exists after the topic has been read to its end, and the index
//! does not have its segment, the topic has lost that segment's records.

use super::{History, RemoteSegments, SegmentIndexer, newest_segment};
use crate::log::Log;
use crate::types::{LeaderEpoch, NodeId, Offset, Timestamp, Uuid};
use millstream_formats::internal::ColdSort;
use millstream_remote::{SegmentMetadata, SegmentState, StoredSegment};
use std::ops::Range;
use std::sync::Arc;

/// The replica that compares the store with its index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Surveyor {
    /// No other replica has records that this one lacks.
    Sole,
    Leader,
    Follower,
}

/// The listed segments that have a manifest, and are to be recorded as finished.
///
/// A deposed leader deletes the objects of its last upload even if they are complete. So a copy that may be under way is
/// finished only if the log has no other source of its records, or is about to give up some of the offsets `damaged`.
pub(crate) fn unrecorded(
    (log, remote): (&Log, &RemoteSegments),
    mut listed: Vec<StoredSegment>,
    surveyor: Surveyor,
    damaged: Option<&Range<Offset>>,
) -> Vec<StoredSegment> {
    listed.retain(|stored| stored.manifest_size.is_some());
    let last_start = listed.last().map(|stored| stored.start_offset);
    let needed_end = damaged.map_or(log.local_log_start(), |it| it.end);
    listed.retain(|stored| match remote.get(stored.start_offset, stored.id) {
        Some(known) => {
            known.state == SegmentState::CopyStarted
                && is_only_source((log, remote), known, surveyor, damaged)
        }
        None => {
            let start = stored.start_offset;
            surveyor != Surveyor::Leader || start < needed_end || Some(start) != last_start
        }
    });
    listed
}

/// The start offset and id of the listed segments that have some of the offsets `damaged`, and all their objects, although
/// their deletion has started. An upload that timed out may have completed later. It cannot be finished any more, but a repair
/// can read it.
pub(crate) fn abandoned(
    (log, remote): (&Log, &RemoteSegments),
    listed: &[StoredSegment],
    damaged: &Range<Offset>,
) -> Vec<(Offset, Uuid)> {
    let complete = listed.iter().filter(|it| {
        it.manifest_size.is_some() && it.indexes_size.is_some() && it.log_size.is_some()
    });
    complete
        .filter_map(|it| remote.get(it.start_offset, it.id))
        .filter(|it| it.state == SegmentState::DeleteStarted && has_some(log, it, damaged))
        .map(|it| (it.start_offset, it.id))
        .collect()
}

/// Whether a segment has the log's records at some of those offsets.
pub(crate) fn has_some(log: &Log, segment: &SegmentMetadata, offsets: &Range<Offset>) -> bool {
    let shared = History::of(log).shared(segment);
    shared.is_some_and(|shared| shared.start < offsets.end && offsets.start < shared.end)
}

/// Whether a segment has records that the log lacks in both tiers, or some of the offsets `damaged`.
pub(crate) fn is_only_source(
    (log, remote): (&Log, &RemoteSegments),
    segment: &SegmentMetadata,
    surveyor: Surveyor,
    damaged: Option<&Range<Offset>>,
) -> bool {
    segment.end_offset < log.log_start()
        || surveyor == Surveyor::Sole && segment.end_offset >= log.log_end()
        || fills_hole((log, remote), segment)
        || damaged.is_some_and(|offsets| has_some(log, segment, offsets))
}

/// Whether a segment has records of the log that neither tier has.
fn fills_hole((log, remote): (&Log, &RemoteSegments), segment: &SegmentMetadata) -> bool {
    let history = History::of(log);
    history.shared(segment).is_some_and(|shared| {
        remote.copied_until(history, shared.start) < shared.end.min(log.local_log_start())
    })
}

/// Where a sole replica has written a segment anew that it had uploaded before it was restored.
///
/// A node that is restored together with the cluster's metadata repeats leader epochs as well as offsets. The segments of
/// its first history would then pass for copies of the new records, and local retention would delete those.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Fork {
    start: Offset,
    /// Of the new segment. The first history is older.
    max_timestamp: Timestamp,
}

impl Fork {
    /// The first among these unrecorded segments.
    pub(crate) fn find(
        (log, remote): (&Log, &RemoteSegments),
        unrecorded: &[SegmentMetadata],
        broker: NodeId,
    ) -> Option<Fork> {
        let own = unrecorded.iter().filter(|it| it.broker == broker);
        let forks = own.filter_map(|segment| {
            let start = segment.start_offset;
            let local = log.segments().find(|it| it.base == start);
            let copy = || {
                let copy = remote.locate(History::of(log), start)?.segment;
                (copy.start_offset == start && copy.broker == broker).then_some(copy.max_timestamp)
            };
            let max_timestamp = local.map(|it| it.max_timestamp).or_else(copy)?;
            (max_timestamp > segment.max_timestamp).then_some(Fork {
                start,
                max_timestamp,
            })
        });
        forks.min_by_key(|fork| fork.start)
    }

    /// Files the segments of the first history under epoch 0, which no restored node repeats. They are then kept, reported
    /// and expired like those that an unclean election has cut off.
    pub(crate) fn separate(
        self,
        tiers: (&Log, &RemoteSegments),
        unrecorded: &mut [SegmentMetadata],
    ) {
        for segment in unrecorded {
            if segment.start_offset >= self.start
                && segment.max_timestamp < self.max_timestamp
                && !fills_hole(tiers, segment)
            {
                segment.leader_epochs = vec![(LeaderEpoch(0), segment.start_offset)];
            }
        }
    }
}

/// The span of the records in finished segments, from the log start offset on, that are not the log's.
pub(crate) fn hidden(log: &Log, remote: &RemoteSegments) -> Option<Range<Offset>> {
    // Such a log may be about to continue after them.
    if log.log_end() == Offset(0) || segment_beyond(log, remote).is_some() {
        return None;
    }
    let finished = remote
        .iter()
        .filter(|it| it.state == SegmentState::CopyFinished);
    let ranges = finished.map(|segment| {
        let shared = History::of(log).shared(segment);
        let start = shared.map_or(segment.start_offset, |it| it.end);
        start.max(log.log_start())..segment.end_offset.plus(1)
    });
    ranges
        .filter(|it| !it.is_empty())
        .reduce(|a, b| a.start.min(b.start)..a.end.max(b.end))
}

/// The records that add segments to the metadata topic, in order. As in `replay`, a segment that lies within another is
/// only started. So is one whose deletion has started: a broker that remembers it will remove its objects, so it must not
/// pass for a copy of local records. A later survey finishes it if it is still there, and `is_only_source` says so.
pub(crate) fn records(
    remote: &RemoteSegments,
    mut segments: Vec<SegmentMetadata>,
    is_only_source: impl Fn(&SegmentMetadata) -> bool,
) -> Vec<SegmentMetadata> {
    let state_of = |it: &SegmentMetadata| remote.get(it.start_offset, it.id).map(|it| it.state);
    segments.retain(|it| state_of(it).is_none_or(|state| state == SegmentState::CopyStarted));
    segments.cold_sort_by_key(|segment| segment.end_offset);
    let is_doomed = |it: &SegmentMetadata| {
        remote.is_being_deleted(it.id) && !(state_of(it).is_some() && is_only_source(it))
    };
    let mut neighbours = SegmentIndexer::default();
    for segment in segments.iter().filter(|it| !is_doomed(it)) {
        let epochs = segment.leader_epochs.iter();
        let holders = epochs.filter_map(|&(epoch, start)| remote.find(epoch, start));
        holders.for_each(|holder| neighbours.add_finished(holder));
        neighbours.add_finished(segment);
    }
    let mut records = Vec::new();
    for segment in &segments {
        let in_state = |state| SegmentMetadata {
            state,
            ..segment.clone()
        };
        if state_of(segment).is_none() {
            records.push(in_state(SegmentState::CopyStarted));
        }
        if !(is_doomed(segment) || neighbours.segments().is_shadowed(segment)) {
            records.push(in_state(SegmentState::CopyFinished));
        }
    }
    records
}

/// The first offsets of the log that neither tier has.
pub(crate) fn missing(log: &Log, remote: &RemoteSegments) -> Option<Range<Offset>> {
    let (history, local_start) = (History::of(log), log.local_log_start());
    let start = remote.copied_until(history, log.log_start());
    let next = remote.walk(history, start).next();
    let end = next.map_or(local_start, |located| located.start.min(local_start));
    (start < end).then_some(start..end)
}

/// The newest remote segment, if it reaches beyond the log, and the remote tier has all of the log's records or has
/// deleted them.
pub(crate) fn segment_beyond(log: &Log, remote: &RemoteSegments) -> Option<Arc<SegmentMetadata>> {
    let finished = || {
        let segments = remote.iter().map(|it| &**it);
        segments.filter(|it| it.state == SegmentState::CopyFinished)
    };
    let oldest = finished().next()?;
    let deleted_end = remote.deleted_end().unwrap_or(Offset(0));
    let start = deleted_end
        .min(oldest.start_offset)
        .max(log.local_log_start());
    // Without a shared record, only the epochs show whether the log's history is the newer one.
    let is_newer = (log.local_log_start().plus(1)..=start).contains(&log.log_end())
        && log.epochs().epoch_of(log.log_end().plus(-1))
            > oldest.leader_epochs.first().map(|it| it.0);
    if is_newer || remote.copied_until(History::of(log), start) < log.log_end() {
        return None;
    }
    let newest = newest_segment(finished())?;
    // An unclean election has cut that segment off, and the records that replaced it are deleted.
    let is_cut_off = log.log_start() == log.log_end()
        && log.log_end() > Offset(0)
        && log.epochs().latest() > last_epoch(newest);
    let newest = remote.get(newest.start_offset, newest.id)?;
    (newest.end_offset >= log.log_end() && !is_cut_off).then(|| newest.clone())
}

/// Whether a segment has offsets beyond the log, and the log's own records are not of a later history.
pub(crate) fn is_beyond(log: &Log, segment: &SegmentMetadata) -> bool {
    let (epochs, end) = (log.epochs(), log.log_end());
    let own = epochs.epoch_of(end.plus(-1)).or(epochs.latest());
    segment.end_offset >= end && (end == Offset(0) || own <= last_epoch(segment))
}

/// Whether the index shows, without the store, that no upload reaches beyond the log. Each copy is recorded before it
/// begins, so that holds unless the metadata topic has lost records.
pub(crate) fn is_level(log: &Log, remote: &RemoteSegments) -> bool {
    let local_start = log.local_log_start();
    let reaches_log = local_start == log.log_start()
        || remote.deleted_end() >= Some(local_start)
        || (remote.locate(History::of(log), local_start.plus(-1))).is_some();
    reaches_log && !remote.has_gaps() && !remote.iter().any(|it| is_beyond(log, it))
}

/// The leader epoch of a segment's last record.
pub(crate) fn last_epoch(segment: &SegmentMetadata) -> Option<LeaderEpoch> {
    let mut epochs = segment.leader_epochs.iter();
    let last = epochs.rfind(|(_, start)| *start <= segment.end_offset);
    last.map(|(epoch, _)| *epoch)
}

#[cfg(test)]
mod tests {
    use super::super::expiry::tests::{NOW, log_of, remote_of};
    use super::*;
    use SegmentState::{CopyFinished, CopyStarted, DeleteStarted};

    fn listing(store: &RemoteSegments) -> Vec<StoredSegment> {
        let stored = store.iter().map(|it| StoredSegment {
            topic: it.topic.clone(),
            partition: it.partition,
            id: it.id,
            start_offset: it.start_offset,
            log_size: Some(1),
            indexes_size: Some(1),
            manifest_size: Some(1),
            modified_ms: 0,
        });
        stored.collect()
    }

    #[test]
    fn copy_that_may_be_abandoned_is_finished_only_without_another_source() {
        let log = log_of(3, &[0; 6]);
        let states = [
            DeleteStarted,
            CopyStarted,
            CopyFinished,
            CopyStarted,
            CopyFinished,
            CopyFinished,
        ];
        let segments = Vec::from_iter((0..).zip(states).map(|(start, it)| (it, start, &[0][..])));
        let (store, index) = (remote_of(&segments), remote_of(&segments[..4]));
        let starts = |surveyor, corrupt: Option<Range<i64>>| {
            let corrupt = corrupt.map(|it| Offset(it.start)..Offset(it.end));
            let found = unrecorded((&log, &*index), listing(&store), surveyor, corrupt.as_ref());
            Vec::from_iter(found.iter().map(|it| it.start_offset.0))
        };
        assert_eq!(starts(Surveyor::Leader, None), [1, 4]);
        assert_eq!(starts(Surveyor::Sole, None), [1, 4, 5]);
        assert_eq!(starts(Surveyor::Sole, Some(3..4)), [1, 3, 4, 5]);
        assert_eq!(starts(Surveyor::Leader, Some(3..5)), [1, 3, 4]);
        assert_eq!(starts(Surveyor::Leader, Some(4..6)), [1, 4, 5]);
        assert_eq!(missing(&log, &index), Some(Offset(0)..Offset(2)));
    }

    #[test]
    fn remote_records_of_another_history_are_hidden() {
        let remote = remote_of(&[(CopyFinished, 0, &[0, 0, 0]), (CopyFinished, 3, &[0, 0])]);
        assert_eq!(hidden(&log_of(0, &[0; 6]), &remote), None);
        let mut diverged = log_of(0, &[0, 0, 1, 1, 1, 1]);
        assert_eq!(hidden(&diverged, &remote), Some(Offset(2)..Offset(5)));
        diverged.advance_log_start(Offset(5)).unwrap();
        assert_eq!(hidden(&diverged, &remote), None);
    }

    #[test]
    fn segments_of_a_repeated_epoch_are_separated_from_the_log() {
        let store = remote_of(&[0, 1, 2, 3].map(|start| (CopyFinished, start, &[1][..])));
        let mut found = Vec::from_iter(store.iter().map(|it| (**it).clone()));
        let (log, index, me) = (log_of(0, &[1; 3]), remote_of(&[]), found[0].broker);
        assert_eq!(Fork::find((&log, &*index), &found, me), None);
        for segment in &mut found[1..] {
            segment.max_timestamp = Timestamp(NOW.0 - 1);
        }
        assert_eq!(Fork::find((&log, &*index), &found, NodeId(9)), None);
        let fork = Fork::find((&log, &*index), &found, me).unwrap();

        // The new segment has been uploaded, and has left the disk.
        let (trimmed, copies) = (log_of(2, &[1; 3]), remote_of(&[(CopyFinished, 1, &[1])]));
        assert_eq!(Fork::find((&trimmed, &*copies), &found, me), Some(fork));

        let mut needed = found.clone();
        fork.separate((&trimmed, &*index), &mut needed);
        fork.separate((&log, &*index), &mut found);
        let epochs =
            |all: &[SegmentMetadata]| Vec::from_iter(all.iter().map(|it| it.leader_epochs[0].0.0));
        assert_eq!(epochs(&found), [1, 0, 0, 0]);
        assert_eq!(epochs(&needed), [1, 1, 0, 0]);
    }

    #[test]
    fn index_is_level_if_it_reaches_the_log_and_no_copy_has_begun_beyond_it() {
        let copied = (CopyFinished, 0, &[0, 0][..]);
        let started = (CopyStarted, 2, &[0, 0][..]);
        let level = |epochs: &[i32], segments| is_level(&log_of(2, epochs), &remote_of(segments));
        let (both, deleted) = ([copied, started], [(DeleteStarted, 0, &[0, 0][..])]);
        assert!(level(&[0; 3], &both[..1]) && level(&[0; 3], &deleted));
        assert!(!level(&[0; 3], &[]), "the index has lost a segment");
        assert!(level(&[0; 4], &both) && !level(&[0; 3], &both));
        assert!(level(&[0, 0, 1], &both), "an election has cut it off");
    }

    #[test]
    fn segment_within_another_is_only_started() {
        let segments = [
            (CopyFinished, 0, &[0; 4][..]),
            (CopyFinished, 1, &[0; 2]),
            (CopyFinished, 3, &[0; 3]),
        ];
        let lost = Vec::from_iter(remote_of(&segments).iter().map(|it| (**it).clone()));
        let records = records(&remote_of(&segments[..1]), lost, |_| false);
        assert_eq!(
            Vec::from_iter(records.iter().map(|it| (it.start_offset.0, it.state))),
            [(1, CopyStarted), (3, CopyStarted), (3, CopyFinished)]
        );
    }

    #[test]
    fn log_continues_after_the_archive_although_retention_has_deleted_its_oldest_records() {
        let kept = (CopyFinished, 2, &[1, 1, 1][..]);
        let remote = remote_of(&[(DeleteStarted, 0, &[0, 0]), kept]);
        let continues = |epochs: &[i32]| segment_beyond(&log_of(0, epochs), &remote).is_some();
        assert!(continues(&[0]) && continues(&[0, 0]) && continues(&[0, 0, 1]));
        assert!(!continues(&[0, 2]) && !continues(&[0, 0, 2]));
        assert!(segment_beyond(&log_of(0, &[0]), &remote_of(&[kept])).is_none());
    }

    #[test]
    fn log_continues_only_after_segments_that_have_all_of_its_records() {
        let remote = remote_of(&[(CopyFinished, 0, &[0, 0]), (CopyFinished, 2, &[0, 0])]);
        let beyond = |log: &Log| segment_beyond(log, &remote).map(|it| it.end_offset.0);
        assert_eq!(beyond(&log_of(0, &[])), Some(3));
        assert_eq!(beyond(&log_of(0, &[0; 3])), Some(3));
        assert_eq!(beyond(&log_of(0, &[0; 4])), None);
        let mut diverged = log_of(0, &[0, 0, 1]);
        assert_eq!(beyond(&diverged), None);
        diverged.advance_log_start(Offset(3)).unwrap();
        assert_eq!(beyond(&diverged), None);
    }
}
