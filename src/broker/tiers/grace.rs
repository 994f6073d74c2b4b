//! Why remote segments lie before the log start offset, and whether their objects stay.
//!
//! The log start offset is a single number in a checkpoint, and replicas copy it from each other. So it deletes objects at
//! once only with a second witness: the segment's own age, the topic's size limit, or a user's deletion. Any other segment
//! before it is *condemned*. That stays until it has such a witness, and can be reclaimed meanwhile.
//! The same holds for the *hidden part* of the segment in which the log starts: its records before that offset.
//!
//! A user's deletion is a [`DeletionMark`] in the store, where every later leader finds it.

use super::{History, RemoteSegments, expiry};
use crate::log::{Log, RetentionRules};
use crate::mutation::bug::Bug;
use crate::types::{Offset, Timestamp};
use millstream_remote::{DeletionMark, SegmentMetadata, SegmentState};
use std::ops::Range;

/// The reasons that a partition has for deleting segments.
#[derive(Clone, Copy)]
pub(crate) struct Grace<'a> {
    remote: &'a RemoteSegments,
    marks: &'a [DeletionMark],
    log_start: Offset,
    rules: Option<RetentionRules>,
    now: Timestamp,
    /// The later records alone reach the size limit.
    is_all_intended: bool,
    /// Only a segment whose last offset is at least the first of these, and less than the second, can be condemned.
    unconfirmed: (Offset, Offset),
    /// The segment in which the log starts and the first offset of its hidden part, if no known deletion explains that.
    hidden_part: Option<(&'a SegmentMetadata, Offset)>,
}

/// A partition's finished segments that are condemned. A hidden part counts as one, with its share of the bytes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Condemned {
    pub(crate) first: Offset,
    pub(crate) last: Offset,
    pub(crate) segments: u64,
    pub(crate) bytes: u64,
    /// The log start offset after a reclaim. `None` if deleted or missing records separate them from the log.
    pub(crate) reclaimable_from: Option<Offset>,
}

impl<'a> Grace<'a> {
    pub(crate) fn new(
        (log, remote): (&Log, &'a RemoteSegments),
        marks: &'a [DeletionMark],
        rules: Option<RetentionRules>,
        now: Timestamp,
    ) -> Grace<'a> {
        let mut grace = Grace {
            remote,
            marks,
            log_start: log.log_start(),
            rules,
            now,
            is_all_intended: Bug::CondemnedDeletedAtOnce.is_planted(),
            unconfirmed: (Offset(0), log.log_start()),
            hidden_part: None,
        };
        if log.is_tiered() && !grace.is_all_intended {
            grace.hidden_part = grace.find_hidden_part(History::of(log));
        }
        let bytes_max = rules.and_then(|rules| u64::try_from(rules.bytes).ok());
        if let Some(bytes_max) = bytes_max
            && grace.has_condemned()
            && expiry::retained_bytes(log, remote) >= bytes_max
        {
            (grace.is_all_intended, grace.hidden_part) = (true, None);
        }
        grace
    }

    /// Tiering is off, which deletes the records that no replica has. That is unconfirmed for these offsets only: later ones
    /// are still in doubt, and stay.
    pub(crate) fn after_tiering(self, unconfirmed: Range<Offset>) -> Grace<'a> {
        Grace {
            unconfirmed: (unconfirmed.start, unconfirmed.end),
            ..self
        }
    }

    /// Whether nothing but the log start offset speaks for the deletion of this segment.
    pub(crate) fn is_condemned(self, segment: &SegmentMetadata) -> bool {
        (self.unconfirmed.0..self.unconfirmed.1).contains(&segment.end_offset)
            && segment.state != SegmentState::DeleteStarted
            && !self.is_all_intended
            && !self.is_too_old(segment)
            && self.deleted_end(segment) <= segment.end_offset
    }

    /// Whether any segment is condemned, finished or not.
    pub(crate) fn has_condemned(self) -> bool {
        self.hidden_part.is_some() || self.unexplained().next().is_some()
    }

    pub(crate) fn condemned(self) -> Option<Condemned> {
        let finished = self.unexplained().filter(|it| is_finished(it));
        let whole = finished.map(|it| (it, it.start_offset..it.end_offset.plus(1)));
        let hidden = self
            .hidden_part
            .map(|(it, first)| (it, first..self.log_start));
        let parts = Vec::from_iter(whole.chain(hidden));
        let last = parts
            .iter()
            .map(|(_, offsets)| offsets.end.plus(-1))
            .max()?;
        Some(Condemned {
            first: parts.iter().map(|(_, offsets)| offsets.start).min()?,
            last,
            segments: parts.len() as u64,
            bytes: parts
                .iter()
                .map(|(it, offsets)| expiry::share_of(it, offsets))
                .sum(),
            reclaimable_from: Some(self.lowest_start()).filter(|start| *start <= last),
        })
    }

    /// How far back finished segments continue the log without a gap, and without a record that was deleted on purpose.
    fn lowest_start(self) -> Offset {
        let reaches_log =
            |it: &SegmentMetadata| self.hidden_part.is_none() && it.end_offset >= self.log_start;
        let earlier = self
            .begun_before_start()
            .filter(|it| is_finished(it) && (reaches_log(it) || self.is_condemned(it)));
        let mut start = self.hidden_part.map_or(self.log_start, |(_, first)| first);
        for segment in Vec::from_iter(earlier).into_iter().rev() {
            if segment.end_offset.plus(1) >= start {
                start = start.min(segment.start_offset.max(self.deleted_end(segment)));
            }
        }
        start
    }

    /// Replicas roll at different offsets, so the deletion of a segment may explain the first part of one that overlaps it.
    fn find_hidden_part(self, history: History<'_>) -> Option<(&'a SegmentMetadata, Offset)> {
        let finished = || self.begun_before_start().filter(|it| is_finished(it));
        let deleted =
            finished().filter(|it| it.end_offset < self.log_start && !self.is_condemned(it));
        let explained_end = deleted.map(|it| it.end_offset.plus(1)).max();
        let explained_end = explained_end.max(self.remote.deleted_end());
        let holders = finished().filter(|it| {
            it.end_offset >= self.log_start && !self.is_too_old(it) && history.shared(it).is_some()
        });
        let parts = holders.filter_map(|segment| {
            // The epochs begin at what was the log start offset when the segment was uploaded.
            let (_, uploaded_from) = *segment.leader_epochs.first()?;
            let first = uploaded_from.max(segment.start_offset);
            let first = first.max(self.deleted_end(segment));
            Some((segment, explained_end.map_or(first, |end| end.max(first))))
        });
        parts
            .min_by_key(|(_, first)| *first)
            .filter(|(_, first)| *first < self.log_start)
    }

    fn begun_before_start(self) -> impl Iterator<Item = &'a SegmentMetadata> {
        let segments = self.remote.iter().map(|it| &**it);
        segments.take_while(move |it| it.start_offset < self.log_start)
    }

    fn unexplained(self) -> impl Iterator<Item = &'a SegmentMetadata> {
        self.begun_before_start()
            .filter(move |it| self.is_condemned(it))
    }

    fn is_too_old(self, segment: &SegmentMetadata) -> bool {
        self.rules
            .is_some_and(|rules| expiry::is_too_old(segment, &rules, self.now))
    }

    fn deleted_end(self, segment: &SegmentMetadata) -> Offset {
        DeletionMark::deleted_end(self.marks, segment.leader_epochs.iter().copied())
    }
}

fn is_finished(segment: &SegmentMetadata) -> bool {
    segment.state == SegmentState::CopyFinished
}

/// Whether `mark` records a user's deletion that includes the one of `other`.
pub(crate) fn includes(mark: DeletionMark, other: DeletionMark) -> bool {
    match (mark, other) {
        (
            DeletionMark::Deleted { end, epoch },
            DeletionMark::Deleted {
                end: other_end,
                epoch: other_epoch,
            },
        ) => end >= other_end && epoch >= other_epoch,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::expiry::tests::{NOW, log_of, remote_of};
    use super::*;
    use crate::log::AgeClock;
    use crate::types::LeaderEpoch;
    use SegmentState::CopyFinished;

    /// The first condemned offset and the start after a reclaim, for a log that starts at 6 after three segments of two
    /// records, and has 200 bytes.
    fn condemned(marks: &[DeletionMark], bytes: i64, ms: i64) -> Option<(i64, Option<i64>)> {
        let mut log = log_of(6, &[1; 8]);
        log.advance_log_start(Offset(6)).unwrap();
        let remote = remote_of(&[0, 2, 4].map(|start| (CopyFinished, start, &[1, 1][..])));
        let clock = AgeClock::Records;
        let (rules, now) = (RetentionRules { bytes, ms, clock }, Timestamp(NOW.0 + 10));
        let found = Grace::new((&log, &*remote), marks, Some(rules), now).condemned()?;
        Some((found.first.0, found.reclaimable_from.map(|it| it.0)))
    }

    fn deleted(end: i64, epoch: i32) -> DeletionMark {
        DeletionMark::Deleted {
            end: Offset(end),
            epoch: LeaderEpoch(epoch),
        }
    }

    #[test]
    fn segments_are_condemned_unless_their_age_the_size_limit_or_a_user_deletes_them() {
        assert_eq!(condemned(&[], 201, 10), Some((0, Some(0))));
        assert_eq!(condemned(&[], 200, -1), None);
        assert_eq!(condemned(&[], -1, 9), None);
        assert_eq!(condemned(&[deleted(6, 1)], -1, -1), None);
        assert_eq!(condemned(&[deleted(3, 1)], -1, -1), Some((2, Some(3))));
        let before_their_epoch = deleted(6, 0);
        assert_eq!(condemned(&[before_their_epoch], -1, -1), Some((0, Some(0))));
    }

    #[test]
    fn start_within_a_segment_condemns_the_part_that_no_deletion_explains() {
        let mut log = log_of(6, &[1; 8]);
        log.advance_log_start(Offset(3)).unwrap();
        let whole = (CopyFinished, 0, &[1; 6][..]);
        let condemned = |segments: &[_], marks: &[DeletionMark]| {
            let remote = remote_of(segments);
            let found = Grace::new((&log, &*remote), marks, None, NOW).condemned()?;
            let from = found.reclaimable_from?;
            Some((found.first.0, found.last.0, found.bytes, from.0))
        };
        assert_eq!(condemned(&[whole], &[]), Some((0, 2, 300, 0)));
        assert_eq!(condemned(&[whole], &[deleted(1, 1)]), Some((1, 2, 200, 1)));
        assert_eq!(condemned(&[whole], &[deleted(3, 1)]), None);
        let overlapping = (SegmentState::DeleteStarted, 0, &[1; 3][..]);
        assert_eq!(condemned(&[overlapping, whole], &[]), None);
        assert_eq!(
            condemned(&[(CopyFinished, 0, &[0; 6][..])], &[]),
            None,
            "another history"
        );
        let two = [
            (CopyFinished, 0, &[1; 2][..]),
            (CopyFinished, 2, &[1; 4][..]),
        ];
        assert_eq!(condemned(&two, &[]), Some((0, 2, 300, 0)));
    }

    #[test]
    fn segments_before_a_gap_cannot_be_reclaimed() {
        let mut log = log_of(4, &[0; 5]);
        log.advance_log_start(Offset(4)).unwrap();
        for (second, expected) in [(4, None), (3, Some(Offset(3)))] {
            let remote = remote_of(&[(CopyFinished, 0, &[0, 0]), (CopyFinished, second, &[0, 0])]);
            let found = Grace::new((&log, &*remote), &[], None, NOW).condemned();
            assert_eq!(found.unwrap().reclaimable_from, expected);
        }
    }
}
