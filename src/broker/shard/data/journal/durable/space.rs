//! Where a journal writes next, and when it may write there again.
//!
//! The file consists of equal extents. A *lap* fills one for each active shard, so segments are synced no more often when
//! more shards share the journal. The extents of a lap are reused by the lap after the next, once nothing holds it.
//!
//! An erasure *dooms* the extents that have been written. Each stays doomed until it is erased, also if it is reused before.

use crate::sorted::{SortedMap, SortedSet};
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Weak};

/// The whole of a checkpoint.
pub(super) const ALL_DUE: u32 = 1 << 20;
/// It is due when so much of the next lap is used, in percent. The rest is the time that its syncs have to end.
const SPREAD_PERCENT: u64 = 75;
/// Shards that no commit drives hear of its progress in so many steps.
const STEPS: u32 = 4;

/// Held by every shard that has yet to sync a segment with entries in this lap, and by such a partition while it moves.
#[derive(Debug)]
pub(crate) struct Lap {
    /// The part of its checkpoint that is due; above [`ALL_DUE`] while it is being written.
    due: AtomicU32,
}

impl Lap {
    fn new() -> Arc<Lap> {
        let due = AtomicU32::new(u32::MAX);
        Arc::new(Lap { due })
    }

    /// `None` while it is being written.
    #[inline]
    pub(super) fn due(&self) -> Option<u32> {
        Some(self.due.load(Relaxed)).filter(|due| *due <= ALL_DUE)
    }
}

pub(super) struct Space {
    extent_bytes: u64,
    pub(super) lap: Arc<Lap>,
    pub(super) lap_number: u64,
    /// The extents of this lap, and the bytes used of the last one.
    extents: Vec<u64>,
    used: u64,
    previous: Weak<Lap>,
    previous_extents: Vec<u64>,
    /// The bytes at the start of each extent that were written since it was last erased.
    written: SortedMap<u64, u64>,
    doomed: SortedSet<u64>,
}

impl Space {
    pub(super) fn new(extent_bytes: u64) -> Space {
        Space {
            extent_bytes,
            lap: Lap::new(),
            lap_number: 0,
            extents: vec![0],
            used: 0,
            previous: Weak::new(),
            previous_extents: Vec::new(),
            written: SortedMap::new(),
            doomed: SortedSet::new(),
        }
    }

    pub(super) fn position(&self) -> u64 {
        self.extents[self.extents.len() - 1] * self.extent_bytes + self.used
    }

    /// The bytes that are left of the extent.
    pub(super) fn room(&self) -> u64 {
        self.extent_bytes - self.used
    }

    /// The size of a file for laps of so many extents, which includes the current one.
    pub(super) fn file_bytes(&self, lap_extents: u64) -> u64 {
        (2 * lap_extents * self.extent_bytes).max(self.position() + self.room())
    }

    /// Takes so many bytes. Returns whether the previous lap's checkpoint has reached its next step.
    pub(super) fn take(&mut self, bytes: u64, lap_extents: u64) -> bool {
        self.used += bytes;
        let written = self
            .written
            .entry(self.extents[self.extents.len() - 1])
            .or_default();
        *written = self.used.max(*written);
        let used = (self.extents.len() as u64 - 1) * self.extent_bytes + self.used;
        let spread = lap_extents * self.extent_bytes * SPREAD_PERCENT / 100;
        let due = u128::from(used.min(spread)) * u128::from(ALL_DUE) / u128::from(spread);
        self.raise_due(due as u32)
    }

    /// Makes the previous lap's checkpoint due up to there, with the result of [`Space::take`].
    pub(super) fn raise_due(&mut self, due: u32) -> bool {
        let step = |due: u32| due / (ALL_DUE / STEPS);
        let previous = self.previous.upgrade();
        previous.is_some_and(|lap| step(lap.due.fetch_max(due, Relaxed)) < step(due))
    }

    /// Goes on in another extent, unless the lap has enough.
    pub(super) fn extend_lap(&mut self, lap_extents: u64) -> bool {
        let may_extend = (self.extents.len() as u64) < lap_extents;
        if may_extend {
            self.begin_extent();
        }
        may_extend
    }

    pub(super) fn is_previous_lap_held(&self) -> bool {
        self.previous.strong_count() > 0
    }

    /// Makes the whole checkpoints of this lap and the previous one due. No flush may join a commit afterwards.
    pub(super) fn end_laps(&mut self) {
        self.lap.due.store(ALL_DUE, Relaxed);
        self.raise_due(ALL_DUE);
    }

    /// Whether all segments with entries in the file are synced.
    pub(super) fn is_released(&self) -> bool {
        Arc::strong_count(&self.lap) == 1 && !self.is_previous_lap_held()
    }

    /// Begins a lap, which may overwrite the previous one.
    pub(super) fn begin_lap(&mut self) {
        let ended = std::mem::replace(&mut self.lap, Lap::new());
        ended.due.store(0, Relaxed);
        self.previous = Arc::downgrade(&ended);
        self.previous_extents = std::mem::take(&mut self.extents);
        self.lap_number += 1;
        self.begin_extent();
    }

    /// Whether nothing was written since it was last erased.
    pub(super) fn is_blank(&self) -> bool {
        self.written.is_empty()
    }

    pub(super) fn begin_erasure(&mut self) {
        self.doomed.extend(self.written.keys().copied());
    }

    pub(super) fn has_doomed(&self) -> bool {
        !self.doomed.is_empty()
    }

    /// A doomed extent that is not this lap's, and its written part. It may be erased once the previous lap is released.
    pub(super) fn next_doomed(&self) -> Option<(u64, Range<u64>)> {
        let extent = *self.doomed.iter().find(|it| !self.extents.contains(it))?;
        let start = extent * self.extent_bytes;
        Some((extent, start..start + self.written[&extent]))
    }

    pub(super) fn note_erased(&mut self, extent: u64) {
        self.doomed.remove(&extent);
        self.written.remove(&extent);
    }

    /// Moves the lap of a blank journal to the start of the file, so that a light load does not make the file grow.
    pub(super) fn rewind(&mut self) {
        self.extents.clear();
        self.previous_extents.clear();
        self.begin_extent();
    }

    fn begin_extent(&mut self) {
        let is_free = |it: &u64| !self.extents.contains(it) && !self.previous_extents.contains(it);
        let lowest = (0..u64::MAX).find(is_free).expect("two laps are finite");
        self.extents.push(lowest);
        self.used = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fills a lap of so many extents, and returns them.
    fn fill_lap(space: &mut Space, lap_extents: u64) -> Vec<u64> {
        while space.extend_lap(lap_extents) {}
        let extents = space.extents.clone();
        space.begin_lap();
        extents
    }

    #[test]
    fn a_lap_avoids_the_previous_one_and_the_file_follows_the_active_shards() {
        let space = &mut Space::new(100);
        let laps = [1, 1, 1, 3, 3, 1, 1, 1].map(|extents| fill_lap(space, extents));
        let expected: [&[u64]; 8] = [&[0], &[1], &[0], &[1, 2, 3], &[0, 4, 5], &[1], &[0], &[1]];
        assert_eq!(laps, expected);
        assert_eq!(space.file_bytes(1), 200);
    }

    #[test]
    fn an_erasure_covers_what_earlier_laps_have_left_and_spares_the_current_lap() {
        let space = &mut Space::new(100);
        for bytes in [90, 50] {
            space.take(bytes, 1);
            space.begin_lap();
        }
        space.take(10, 1);
        space.begin_erasure();
        assert_eq!(space.next_doomed(), Some((1, 100..150)));
        space.note_erased(1);
        assert!(space.next_doomed().is_none() && space.has_doomed());
        space.begin_lap();
        assert_eq!(space.next_doomed(), Some((0, 0..90)));
        space.note_erased(0);
        assert!(space.is_blank() && !space.has_doomed());
    }

    #[test]
    fn a_checkpoint_falls_due_in_steps_while_its_lap_is_held() {
        let space = &mut Space::new(100);
        let held = space.lap.clone();
        assert!(!space.take(100, 1) && held.due().is_none());
        space.begin_lap();
        assert_eq!(held.due(), Some(0));
        let steps = [10, 10, 10, 45, 25].map(|bytes| space.take(bytes, 1));
        assert_eq!(steps, [false, true, false, true, false]);
        assert!(held.due() == Some(ALL_DUE) && space.is_previous_lap_held());
        drop(held);
        assert!(!space.is_previous_lap_held());
    }
}
