//! The places of the newest batches, so that a reader at the log's tail is answered from memory; and
//! the offset indexes of sealed segments that were asked for lately.

use super::index::OffsetIndex;
use super::proven::Proven;
use crate::sorted::SortedMap;
use crate::types::{Offset, Prefetch};
use bytes::Bytes;
use std::collections::VecDeque;

/// Where a batch lies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Place {
    pub(crate) segment: Offset,
    pub(crate) position: u64,
    pub(crate) size: u32,
}

/// The newest batches without a gap between them, those of the segment before the active one among them.
/// There may be ten thousand logs, each with hundreds of batches: eight bytes a batch, as an index has.
#[derive(Clone, Debug)]
pub(crate) struct Recent {
    newest: Stretch,
    /// What of the segment before has not made room yet.
    before: Option<Box<Stretch>>,
    bound: usize,
    /// The index of the batch that [`Recent::locate`] has found last, in its stretch.
    located: u32,
}

/// Batches of one segment, each of which begins where the one before it ends.
#[derive(Clone, Debug)]
struct Stretch {
    segment: Offset,
    /// From here on an offset is that of one of them, or lies in a gap before one.
    from: Offset,
    batches: VecDeque<Batch>,
    /// Where the last one ends.
    end: u32,
    /// One of its batches has begun after a gap, so their base offsets are not known.
    has_gaps: bool,
}

#[derive(Clone, Copy, Debug)]
struct Batch {
    /// Its last offset, from the segment's base on.
    last: u32,
    position: u32,
}

impl Recent {
    pub(crate) fn new(bound: usize) -> Recent {
        Recent {
            newest: Stretch::new(Offset(0), Offset(0)),
            before: None,
            bound,
            located: 0,
        }
    }

    /// A batch with these offsets was appended there.
    #[inline(always)]
    pub(crate) fn push(&mut self, base: Offset, last: Offset, place: Place) {
        if self.bound == 0 {
            return;
        }
        if self.newest.batches.is_empty() {
            self.newest = Stretch::new(place.segment, base);
        } else if self.newest.segment != place.segment {
            let next = Stretch::new(place.segment, self.newest.next_offset());
            self.before = Some(Box::new(std::mem::replace(&mut self.newest, next)));
        }
        self.newest.has_gaps |= base != self.newest.next_offset();
        let before = self.before.as_ref().map_or(0, |it| it.batches.len());
        if before + self.newest.batches.len() >= self.bound {
            self.forget_oldest();
        }
        self.newest.push(last, place);
    }

    /// Prefetches the newest batch, beside which a full ring has its oldest.
    pub(crate) fn prefetch(&self, prefetch: Prefetch) {
        if let Some(last) = self.newest.batches.back() {
            prefetch(std::ptr::from_ref(last).cast(), 2 * size_of::<Batch>());
        }
    }

    #[inline(always)]
    fn forget_oldest(&mut self) {
        match &mut self.before {
            Some(before) => {
                before.forget_first();
                if before.batches.is_empty() {
                    self.before = None;
                }
            }
            None => self.newest.forget_first(),
        }
    }

    /// What lies in segments below `base` is forgotten: their files are others now.
    pub(crate) fn forget_segments_below(&mut self, base: Offset) {
        self.before.take_if(|it| it.segment < base);
        if self.newest.segment < base {
            self.newest.batches.clear();
        }
    }

    /// The batch with this offset or, in a gap, the next one, and its last offset; `None` if it may be older than
    /// what is remembered, or is not there yet.
    pub(crate) fn find(&self, offset: Offset) -> Option<(Place, Offset)> {
        let stretch = self.stretch_of(offset);
        stretch.get(stretch.index_of(offset)?)
    }

    /// [`Recent::find`] for a read, which goes on to ask for the [`Recent::base_offset`].
    #[inline]
    pub(crate) fn locate(&mut self, offset: Offset) -> Option<(Place, Offset)> {
        let stretch = self.stretch_of(offset);
        let at = stretch.index_of(offset)?;
        let found = stretch.get(at);
        self.located = at as u32;
        found
    }

    /// The base offset of the batch at that position, if it is the one that was located last.
    #[inline]
    pub(crate) fn base_offset(&self, segment: Offset, position: u64) -> Option<Offset> {
        let stretch = match segment == self.newest.segment {
            true => &self.newest,
            false => self.before.as_deref().filter(|it| it.segment == segment)?,
        };
        let at = self.located as usize;
        if stretch.has_gaps || u64::from(stretch.batches.get(at)?.position) != position {
            return None;
        }
        let previous = at.checked_sub(1).map(|at| &stretch.batches[at]);
        Some(previous.map_or(stretch.from, |it| stretch.behind(it)))
    }

    fn stretch_of(&self, offset: Offset) -> &Stretch {
        match &self.before {
            Some(before) if offset < self.newest.from => before,
            _ => &self.newest,
        }
    }
}

impl Stretch {
    fn new(segment: Offset, from: Offset) -> Stretch {
        Stretch {
            segment,
            from,
            batches: VecDeque::new(),
            end: 0,
            has_gaps: false,
        }
    }

    #[inline(always)]
    fn push(&mut self, last: Offset, place: Place) {
        // The roll keeps both within 31 bits.
        let position = place.position as u32;
        debug_assert!(self.batches.is_empty() || self.end == position);
        self.batches.push_back(Batch {
            last: self.relative(last),
            position,
        });
        self.end = position + place.size;
    }

    fn relative(&self, offset: Offset) -> u32 {
        (offset.0 - self.segment.0).clamp(0, i64::from(u32::MAX)) as u32
    }

    /// The offset behind such a batch.
    fn behind(&self, batch: &Batch) -> Offset {
        self.segment.plus(i64::from(batch.last) + 1)
    }

    fn next_offset(&self) -> Offset {
        let last = self.batches.back();
        last.map_or(self.from, |last| self.behind(last))
    }

    fn forget_first(&mut self) {
        if let Some(first) = self.batches.pop_front() {
            self.from = self.behind(&first);
        }
    }

    /// The index of the first batch that ends at or after `offset`, which may be yet to come.
    #[inline]
    fn index_of(&self, offset: Offset) -> Option<usize> {
        if offset < self.from {
            return None;
        }
        let target = self.relative(offset);
        // Most readers want the newest batch, and a search would touch cache lines that are long cold.
        let count = self.batches.len();
        Some(match count >= 2 && self.batches[count - 2].last < target {
            true => count - usize::from(target <= self.batches[count - 1].last),
            false => self.batches.partition_point(|batch| batch.last < target),
        })
    }

    /// The place and the last offset of the batch with that index.
    #[inline]
    fn get(&self, at: usize) -> Option<(Place, Offset)> {
        let Batch { last, position } = *self.batches.get(at)?;
        let end = self.batches.get(at + 1).map_or(self.end, |it| it.position);
        let place = Place {
            segment: self.segment,
            position: u64::from(position),
            size: end - position,
        };
        Some((place, self.segment.plus(i64::from(last))))
    }
}

/// Offset indexes of sealed segments, the least lately used dropped first. There may be one of each of
/// thousands of segments.
#[derive(Clone, Debug)]
pub(crate) struct IndexCache {
    indexes: SortedMap<Offset, Cached>,
    /// Their segments by when they were last used.
    by_use: SortedMap<u64, Offset>,
    uses: u64,
    bytes: usize,
    bytes_max: usize,
}

#[derive(Clone, Debug)]
struct Cached {
    index: Bytes,
    proven: Proven,
    used: u64,
}

impl IndexCache {
    pub(crate) fn new(bytes_max: usize) -> IndexCache {
        IndexCache {
            indexes: SortedMap::new(),
            by_use: SortedMap::new(),
            uses: 0,
            bytes: 0,
            bytes_max,
        }
    }

    /// Keeps an index; the newest one is kept whatever its size.
    pub(crate) fn put(&mut self, segment: Offset, index: Bytes) {
        self.put_with(segment, index, Proven::default());
    }

    /// The same with what is known of it.
    pub(crate) fn put_with(&mut self, segment: Offset, index: Bytes, proven: Proven) {
        self.remove(segment);
        self.uses += 1;
        let used = self.uses;
        self.bytes += index.len();
        self.by_use.insert(used, segment);
        let cached = Cached {
            index,
            proven,
            used,
        };
        self.indexes.insert(segment, cached);
        while self.bytes > self.bytes_max && self.indexes.len() > 1 {
            let (_, oldest) = self.by_use.first_key_value().expect("there are several");
            self.remove(*oldest);
        }
    }

    pub(crate) fn get(&mut self, segment: Offset) -> Option<(OffsetIndex<'_>, &Proven)> {
        let cached = self.indexes.get_mut(&segment)?;
        if cached.used < self.uses {
            self.uses += 1;
            self.by_use.remove(&cached.used);
            cached.used = self.uses;
            self.by_use.insert(cached.used, segment);
        }
        Some((OffsetIndex::new(segment, &cached.index), &cached.proven))
    }

    /// A batch of the segment was seen, by its last offset, position and size.
    pub(crate) fn learn(&mut self, segment: Offset, last: Offset, position: u64, size: u32) {
        if let Some(cached) = self.indexes.get_mut(&segment) {
            let index = OffsetIndex::new(segment, &cached.index);
            cached.proven.learn(index, last, position, size);
        }
    }

    /// Without counting as a use.
    pub(crate) fn peek(&self, segment: Offset) -> Option<&Bytes> {
        self.indexes.get(&segment).map(|cached| &cached.index)
    }

    pub(crate) fn remove(&mut self, segment: Offset) {
        if let Some(cached) = self.indexes.remove(&segment) {
            self.by_use.remove(&cached.used);
            self.bytes -= cached.index.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A batch of as many bytes as offsets, but for those that are gone.
    fn push(recent: &mut Recent, segment: i64, base: i64, last: i64, position: u64) {
        let place = Place {
            segment: Offset(segment),
            position,
            size: (last - base + 1) as u32,
        };
        recent.push(Offset(base), Offset(last), place);
    }

    /// Segment, position and size.
    fn find(recent: &Recent, offset: i64) -> Option<(i64, u64, u32)> {
        let (place, _) = recent.find(Offset(offset))?;
        Some((place.segment.0, place.position, place.size))
    }

    #[test]
    fn an_offset_in_a_gap_finds_the_next_batch_and_an_older_one_nothing() {
        let mut recent = Recent::new(2);
        push(&mut recent, 0, 0, 4, 100);
        assert_eq!(find(&recent, 0), Some((0, 100, 5)));
        push(&mut recent, 0, 5, 6, 105);
        push(&mut recent, 0, 10, 10, 107);
        assert_eq!(find(&recent, 4), None);
        assert_eq!(find(&recent, 5), Some((0, 105, 2)));
        assert_eq!(find(&recent, 6), Some((0, 105, 2)));
        assert_eq!(find(&recent, 7), Some((0, 107, 1)));
        assert_eq!(find(&recent, 11), None);
        assert_eq!(find(&recent, i64::MAX), None);
    }

    #[test]
    fn a_roll_forgets_nothing_until_there_is_no_room() {
        let mut recent = Recent::new(3);
        push(&mut recent, 1000, 1000, 1001, 0);
        push(&mut recent, 1000, 1002, 1003, 2);
        push(&mut recent, 1006, 1008, 1009, 0);
        let found: Vec<_> = (999..1011).map(|offset| find(&recent, offset)).collect();
        let (first, second, third) = ((1000, 0, 2), (1000, 2, 2), (1006, 0, 2));
        let mut expected = vec![None];
        expected.extend([first, first, second, second].map(Some));
        expected.extend([Some(third); 6]);
        expected.push(None);
        assert_eq!(found, expected);
        for (base, known_from) in [(1010, 1002), (1012, 1004), (1014, 1010)] {
            push(&mut recent, 1006, base, base + 1, base as u64 - 1008);
            let first = (0..2000).find(|offset| find(&recent, *offset).is_some());
            assert_eq!(first, Some(known_from));
        }
        recent.forget_segments_below(Offset(1006));
        assert!(find(&recent, 1015).is_some());
        recent.forget_segments_below(Offset(1007));
        assert_eq!(find(&recent, 1015), None);
    }

    #[test]
    fn base_offsets_are_known_for_the_located_batch_in_a_segment_without_gaps() {
        let mut recent = Recent::new(4);
        for (segment, base, last, position) in [(0, 0, 1, 0), (0, 2, 4, 2), (0, 5, 5, 5)] {
            push(&mut recent, segment, base, last, position);
        }
        push(&mut recent, 6, 6, 7, 0);
        push(&mut recent, 6, 8, 9, 2);
        let base_offset = |recent: &mut Recent, offset| {
            let (place, _) = recent.locate(Offset(offset))?;
            let base = recent.base_offset(place.segment, place.position);
            base.map(|it| it.0)
        };
        let known = Vec::from_iter((2..10).filter_map(|it| base_offset(&mut recent, it)));
        assert_eq!(known, [2, 2, 2, 5, 6, 6, 8, 8]);
        assert_eq!(recent.base_offset(Offset(6), 0), None, "another batch");

        push(&mut recent, 6, 12, 12, 4);
        assert_eq!(base_offset(&mut recent, 10), None);
        assert_eq!(base_offset(&mut recent, 5), Some(5));
    }

    #[test]
    fn the_cache_drops_what_was_not_used_longest() {
        let mut cache = IndexCache::new(16);
        cache.put(Offset(0), Bytes::from_static(&[0; 8]));
        cache.put(Offset(1), Bytes::from_static(&[0; 8]));
        assert!(cache.get(Offset(0)).is_some());
        cache.put(Offset(2), Bytes::from_static(&[0; 8]));
        assert!(cache.get(Offset(1)).is_none());
        assert!(cache.get(Offset(0)).is_some());
        cache.put(Offset(3), Bytes::from_static(&[0; 99]));
        assert!(cache.peek(Offset(0)).is_none() && cache.peek(Offset(3)).is_some());
    }
}
