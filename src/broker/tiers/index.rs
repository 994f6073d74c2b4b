//! The remote segments of one partition.
//!
//! Replicas roll at different offsets, so segments overlap. After an unclean election, the same offset names different
//! records in different leader epochs. A record is therefore identified by its epoch and its offset, and a segment is
//! indexed once for each epoch that has records in it.

use crate::log::Epochs;
use crate::metadata::SharedMap;
use crate::sorted::SortedMap;
use crate::types::{LeaderEpoch, Offset, Uuid};
use millstream_remote::{MetadataRecord, SegmentMetadata, SegmentState};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

type Segment = Arc<SegmentMetadata>;

/// A partition's remote segments that are not deleted yet. Versions share most of their memory.
#[derive(Clone, Default)]
pub struct RemoteSegments {
    by_start: SharedMap<(Offset, Uuid), Segment>,
    /// Those whose copy or deletion has started and not finished.
    unfinished: SharedMap<(Offset, Uuid), Segment>,
    /// Finished segments by epoch and the end of their records in it. No range lies within another, so their starts
    /// ascend too.
    by_epoch: SharedMap<(LeaderEpoch, Offset), Segment>,
    /// Segments whose deletion has started although the metadata topic has no earlier record of them.
    unknown_deletions: SharedMap<Uuid, ()>,
    finished_bytes: u64,
    deleted_end: Option<Offset>,
    current_in: Option<LeaderEpoch>,
    gaps: u32,
}

/// Which leader wrote each offset of a replica's log.
#[derive(Clone, Copy, Debug)]
pub struct History<'a> {
    /// They reach back to the log start offset.
    pub epochs: &'a Epochs,
    /// The log end offset.
    pub log_end: Offset,
}

/// Records of a remote segment that belong to a [`History`].
#[derive(Clone, Copy, Debug)]
pub struct Located<'a> {
    /// A finished segment.
    pub segment: &'a Arc<SegmentMetadata>,
    /// The first offset.
    pub start: Offset,
    /// The offset after the last. The segment's later records, if any, are not the log's.
    pub end: Offset,
}

impl RemoteSegments {
    /// Whether the metadata topic was read to its end after this broker had seen that leader epoch.
    pub fn is_current_in(&self, epoch: LeaderEpoch) -> bool {
        self.current_in == Some(epoch)
    }

    /// Whether records of the metadata topic were unreadable or gone, so that segments may be missing here.
    pub fn has_gaps(&self) -> bool {
        self.gaps > 0
    }

    /// It grows whenever further such records are found.
    pub(crate) fn gap_count(&self) -> u32 {
        self.gaps
    }

    /// The number of segments in any state.
    pub fn len(&self) -> usize {
        self.by_start.len()
    }

    /// Whether there is no segment in any state.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of segments whose copy has finished, of any history.
    pub fn finished_count(&self) -> usize {
        self.len() - self.unfinished.len()
    }

    /// Their size.
    pub fn finished_bytes(&self) -> u64 {
        self.finished_bytes
    }

    /// The highest end, exclusive, of the finished segments whose deletion has started.
    pub(crate) fn deleted_end(&self) -> Option<Offset> {
        self.deleted_end
    }

    /// Whether the deletion of a segment had started before it was indexed.
    pub(super) fn is_being_deleted(&self, id: Uuid) -> bool {
        self.unknown_deletions.get(&id).is_some()
    }

    /// A segment in its current state.
    pub fn get(&self, start_offset: Offset, id: Uuid) -> Option<&Segment> {
        self.by_start.get(&(start_offset, id))
    }

    /// All segments, by start offset.
    pub fn iter(&self) -> impl Iterator<Item = &Segment> {
        self.by_start.iter().map(|(_, segment)| segment)
    }

    /// The segments whose copy or deletion has started and not finished, by start offset.
    pub fn unfinished(&self) -> impl Iterator<Item = &Segment> {
        self.unfinished.iter().map(|(_, segment)| segment)
    }

    /// A finished segment that has `offset` in `epoch`; of several, the one that reaches furthest.
    pub fn find(&self, epoch: LeaderEpoch, offset: Offset) -> Option<&Segment> {
        let holders = self.ending_after(epoch, offset);
        let (_, segment) = holders
            .take_while(|(range, _)| range.start <= offset)
            .last()?;
        Some(segment)
    }

    /// The log's records from `offset` on in one finished segment.
    pub fn locate(&self, history: History<'_>, offset: Offset) -> Option<Located<'_>> {
        let segment = self.find(history.epochs.epoch_of(offset)?, offset)?;
        let end = history.agrees_until(segment, offset);
        (offset < end).then_some(Located {
            segment,
            start: offset,
            end,
        })
    }

    /// All of the log's remote records from an offset on, each once and in order. Missing ones are skipped.
    pub fn walk<'a>(
        &'a self,
        history: History<'a>,
        from: Offset,
    ) -> impl Iterator<Item = Located<'a>> {
        let next = move |from: Offset| self.locate(history, self.first_copied(history, from)?);
        std::iter::successors(next(from), move |located| next(located.end))
    }

    /// The first offset from `from` on that is in no finished segment.
    pub fn copied_until(&self, history: History<'_>, from: Offset) -> Offset {
        let mut end = from;
        while let Some(located) = self.locate(history, end) {
            end = located.end;
        }
        end
    }

    /// The log's last record in a finished segment.
    pub fn last_copied(&self, history: History<'_>) -> Option<(LeaderEpoch, Offset)> {
        history
            .ranges_from(Offset(0))
            .rev()
            .find_map(|(epoch, range)| {
                let last = range.end.plus(-1);
                let copied = match self.find(epoch, last) {
                    Some(_) => last,
                    None => self.last_ending_by(epoch, range.end)?,
                };
                range.contains(&copied).then_some((epoch, copied))
            })
    }

    /// Whether a finished segment's records of each epoch lie within another segment, which is read instead.
    pub(super) fn is_shadowed(&self, segment: &SegmentMetadata) -> bool {
        ranges_of(segment).all(|(epoch, range)| {
            let indexed = self.by_epoch.get(&(epoch, range.end));
            indexed.is_none_or(|other| other.id != segment.id)
        })
    }

    /// Whether finished segments have all records of that one.
    pub(super) fn has_records_of(&self, segment: &SegmentMetadata) -> bool {
        ranges_of(segment).all(|(epoch, range)| {
            let mut end = range.start;
            for (copied, _) in self.ending_after(epoch, range.start) {
                if copied.start > end || end >= range.end {
                    break;
                }
                end = copied.end;
            }
            end >= range.end
        })
    }

    fn first_copied(&self, history: History<'_>, from: Offset) -> Option<Offset> {
        history.ranges_from(from).find_map(|(epoch, range)| {
            let (copied, _) = self.ending_after(epoch, range.start).next()?;
            (copied.start < range.end).then_some(copied.start.max(range.start))
        })
    }

    /// An epoch's ranges that have `offset` or later ones, in order.
    fn ending_after(
        &self,
        epoch: LeaderEpoch,
        offset: Offset,
    ) -> impl Iterator<Item = (Range<Offset>, &Segment)> {
        let later = self.by_epoch.after(&(epoch, offset));
        later.map_while(move |((of, end), segment)| {
            (*of == epoch).then(|| (start_in(segment, epoch)..*end, segment))
        })
    }

    /// The last offset of an epoch's last range that ends at or before `end`.
    fn last_ending_by(&self, epoch: LeaderEpoch, end: Offset) -> Option<Offset> {
        let ((of, end), _) = self.by_epoch.floor(&(epoch, end))?;
        (*of == epoch).then_some(end.plus(-1))
    }
}

impl fmt::Debug for RemoteSegments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemoteSegments")
            .field("finished", &self.finished_count())
            .field("unfinished", &self.unfinished.len())
            .field("current_in", &self.current_in)
            .finish_non_exhaustive()
    }
}

impl<'a> History<'a> {
    /// The offsets at which a segment has this log's records. After an unclean election they may be only its first ones.
    pub fn shared(self, segment: &SegmentMetadata) -> Option<Range<Offset>> {
        let first = self.epochs.entries().first()?.start;
        let start = ranges_of(segment).next()?.1.start.max(first);
        let end = self.agrees_until(segment, start);
        (start < end).then_some(start..end)
    }

    /// The first offset from `from` on that the segment and the log do not both have in the same epoch.
    fn agrees_until(self, segment: &SegmentMetadata, from: Offset) -> Offset {
        let mut end = from;
        let remote = ranges_of(segment).filter(|(_, range)| range.end > from);
        for ((epoch, range), (local_epoch, local)) in remote.zip(self.ranges_from(from)) {
            if epoch != local_epoch || !range.contains(&end) || local.start != end {
                break;
            }
            end = range.end.min(local.end);
        }
        end
    }

    /// The epochs that have records from an offset on, with those records.
    fn ranges_from(
        self,
        from: Offset,
    ) -> impl DoubleEndedIterator<Item = (LeaderEpoch, Range<Offset>)> + 'a {
        let entries = self.epochs.entries();
        let first = entries
            .partition_point(|entry| entry.start <= from)
            .saturating_sub(1);
        (first..entries.len()).filter_map(move |at| {
            let next = entries.get(at + 1).map_or(self.log_end, |next| next.start);
            let range = entries[at].start.max(from)..next.min(self.log_end);
            (!range.is_empty()).then_some((entries[at].epoch, range))
        })
    }
}

/// The epochs that have records in a segment, with those records.
fn ranges_of(segment: &SegmentMetadata) -> impl Iterator<Item = (LeaderEpoch, Range<Offset>)> {
    let (epochs, end) = (&segment.leader_epochs, segment.end_offset.plus(1));
    epochs
        .iter()
        .enumerate()
        .filter_map(move |(at, &(epoch, start))| {
            let next = epochs.get(at + 1).map_or(end, |(_, next)| end.min(*next));
            let range = start.max(segment.start_offset)..next;
            (!range.is_empty()).then_some((epoch, range))
        })
}

fn start_in(segment: &SegmentMetadata, epoch: LeaderEpoch) -> Offset {
    let at = segment
        .leader_epochs
        .partition_point(|(other, _)| *other < epoch);
    segment.leader_epochs[at].1.max(segment.start_offset)
}

/// Builds a partition's [`RemoteSegments`] from its records. Replaying a record again changes nothing in the end.
#[derive(Default, Debug)]
pub struct SegmentIndexer {
    segments: Arc<RemoteSegments>,
    /// An update names only the id.
    starts: SortedMap<Uuid, Offset>,
    /// Finished ranges that lie within another, by epoch, end and segment. They are indexed again when that one goes.
    shadowed: SortedMap<(LeaderEpoch, Offset, Uuid), Segment>,
}

impl SegmentIndexer {
    /// The current version.
    pub fn segments(&self) -> &Arc<RemoteSegments> {
        &self.segments
    }

    /// Returns whether the record has changed a segment. As in Kafka, a record that is no valid transition is dropped: it
    /// is a retry, or comes from a leader that has been replaced. But a finished deletion ends a segment in any state: it was
    /// adopted after the topic had lost the start of that deletion, and its objects are gone.
    pub fn apply(&mut self, record: MetadataRecord) -> bool {
        use SegmentState::{CopyFinished, CopyStarted, DeleteFinished, DeleteStarted};
        match record {
            MetadataRecord::Segment(mut segment) => {
                if segment.state != CopyStarted || self.starts.contains_key(&segment.id) {
                    return false;
                }
                if let Some(other) = self
                    .segments
                    .iter()
                    .next()
                    .filter(|it| it.topic == segment.topic)
                {
                    segment.topic = other.topic.clone();
                }
                self.insert(Arc::new(segment));
            }
            MetadataRecord::Update(update) => {
                let start = self.starts.get(&update.id);
                let Some(old) = start.and_then(|start| self.segments.get(*start, update.id)) else {
                    return false;
                };
                let is_valid = matches!(
                    (old.state, update.state),
                    (CopyStarted | CopyFinished, CopyFinished | DeleteStarted)
                        | (DeleteStarted, DeleteStarted)
                        | (_, DeleteFinished)
                );
                if !is_valid
                    || (old.state, &old.custom_metadata) == (update.state, &update.custom_metadata)
                {
                    return false;
                }
                let old = old.clone();
                self.remove(&old);
                if (old.state, update.state) == (CopyFinished, DeleteStarted) {
                    let segments = Arc::make_mut(&mut self.segments);
                    segments.deleted_end = segments.deleted_end.max(Some(old.end_offset.plus(1)));
                }
                if update.state != DeleteFinished {
                    self.insert(Arc::new(SegmentMetadata {
                        broker: update.broker,
                        event_timestamp: update.event_timestamp,
                        custom_metadata: update.custom_metadata,
                        state: update.state,
                        ..Arc::unwrap_or_clone(old)
                    }));
                }
            }
            MetadataRecord::PartitionDeletion(_) => return false,
        }
        true
    }

    /// Tracks [`RemoteSegments::is_being_deleted`] ahead of [`SegmentIndexer::apply`]. Returns whether that has changed.
    pub(super) fn note_state(&mut self, id: Uuid, state: SegmentState) -> bool {
        let is_being_deleted =
            state == SegmentState::DeleteStarted && !self.starts.contains_key(&id);
        // Another replica's survey adds the segment without ending its deletion.
        if matches!(
            state,
            SegmentState::CopyStarted | SegmentState::CopyFinished
        ) || is_being_deleted == self.segments.is_being_deleted(id)
        {
            return false;
        }
        let deletions = &mut Arc::make_mut(&mut self.segments).unknown_deletions;
        if is_being_deleted {
            deletions.insert(id, ());
        } else {
            deletions.remove(&id);
        }
        true
    }

    /// Adds a segment as finished, unless it is known.
    pub(crate) fn add_finished(&mut self, segment: &SegmentMetadata) {
        if !self.starts.contains_key(&segment.id) {
            self.insert(Arc::new(SegmentMetadata {
                state: SegmentState::CopyFinished,
                ..segment.clone()
            }));
        }
    }

    /// Makes a segment whose deletion has started a finished one.
    pub(super) fn revoke_deletion(&mut self, segment: &Segment) {
        self.remove(segment);
        self.add_finished(segment);
    }

    /// The metadata topic has been read to its end in that leader epoch. Returns whether that is a change.
    pub(super) fn mark_current(&mut self, epoch: LeaderEpoch, gaps: u32) -> bool {
        let is_change = !self.segments.is_current_in(epoch) || self.segments.gaps != gaps;
        if is_change {
            let segments = Arc::make_mut(&mut self.segments);
            (segments.current_in, segments.gaps) = (Some(epoch), gaps);
        }
        is_change
    }

    fn insert(&mut self, segment: Segment) {
        let key = (segment.start_offset, segment.id);
        self.starts.insert(segment.id, segment.start_offset);
        let segments = Arc::make_mut(&mut self.segments);
        segments.by_start.insert(key, segment.clone());
        if segment.state != SegmentState::CopyFinished {
            return segments.unfinished.insert(key, segment);
        }
        segments.finished_bytes += u64::from(segment.size);
        for (epoch, range) in ranges_of(&segment) {
            self.insert_range(epoch, range, segment.clone());
        }
    }

    fn insert_range(&mut self, epoch: LeaderEpoch, range: Range<Offset>, segment: Segment) {
        let segments = Arc::make_mut(&mut self.segments);
        let reaching = segments.ending_after(epoch, range.end.plus(-1)).next();
        if reaching.is_some_and(|(other, _)| other.start <= range.start && other != range) {
            self.shadowed
                .insert((epoch, range.end, segment.id), segment);
            return;
        }
        // An equal range gives way too: the later copy is preferred, as in Kafka.
        while let Some((&(of, end), inner)) = segments.by_epoch.floor(&(epoch, range.end))
            && of == epoch
            && start_in(inner, epoch) >= range.start
        {
            self.shadowed.insert((epoch, end, inner.id), inner.clone());
            segments.by_epoch.remove(&(epoch, end));
        }
        segments.by_epoch.insert((epoch, range.end), segment);
    }

    fn remove(&mut self, segment: &Segment) {
        let key = (segment.start_offset, segment.id);
        self.starts.remove(&segment.id);
        let segments = Arc::make_mut(&mut self.segments);
        segments.by_start.remove(&key);
        if segments.unfinished.remove(&key).is_some() {
            return;
        }
        segments.finished_bytes -= u64::from(segment.size);
        for (epoch, range) in ranges_of(segment) {
            if self
                .shadowed
                .remove(&(epoch, range.end, segment.id))
                .is_some()
            {
                continue;
            }
            Arc::make_mut(&mut self.segments)
                .by_epoch
                .remove(&(epoch, range.end));
            let within =
                (epoch, range.start.plus(1), Uuid::ZERO)..(epoch, range.end.plus(1), Uuid::ZERO);
            let keys: Vec<_> = self.shadowed.range(within).map(|(key, _)| *key).collect();
            for key in keys {
                if let Some(inner) = self.shadowed.remove(&key) {
                    self.insert_range(epoch, start_in(&inner, epoch)..key.1, inner);
                }
            }
        }
    }
}
