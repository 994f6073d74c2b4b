//! What a follower appends: batches as its leader has them, offsets and all. The leader has judged them; here they
//! only have to be what they say they are, and to follow what is there.

use super::machine::{Log, ProducerAhead, Staged, StagedBatch};
use super::producers::Marker;
use super::scan::CONTROL_BYTES_MAX;
use super::segment::Tail;
use super::time::largest_time_on_shard;
use crate::batch::{HEADER_BYTES, Header};
use crate::types::{Offset, Timestamp};
use std::fmt;

/// A whole batch that another broker has written, its CRC checked.
#[derive(Clone, Copy, Debug)]
pub struct FetchedBatch {
    header: Header,
    /// The largest timestamp of its records.
    time: Timestamp,
    marker: Option<Marker>,
}

/// Why a batch of the leader cannot follow what is there.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Misplaced {
    /// Its first offset, as far as it says.
    pub first: Offset,
    /// Its last one.
    pub last: Offset,
    /// Where the log would go on.
    pub next: Offset,
}

impl fmt::Display for Misplaced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Misplaced { first, last, next } = self;
        write!(
            f,
            "a batch of the offsets {first} to {last} cannot follow at {next}"
        )
    }
}

impl FetchedBatch {
    /// Takes note of what the log has to know of it. Few batches have to be looked into: `whole` gives the bytes
    /// of one.
    pub fn new(header: Header, whole: impl FnOnce() -> Vec<u8>) -> FetchedBatch {
        let is_marker = header.is_control() && header.has_producer();
        let (time, marker) = match is_marker || header.contradicts_its_times() {
            false => (header.max_timestamp, None),
            true => {
                let whole = whole();
                let body = &whole[HEADER_BYTES..];
                let is_small = is_marker && body.len() < CONTROL_BYTES_MAX;
                let marker = is_small.then(|| Marker::parse(body)).flatten();
                (largest_time_on_shard(&header, &whole), marker)
            }
        };
        FetchedBatch {
            header,
            time,
            marker,
        }
    }

    /// Its header.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// The first offset that its records can have behind `next`. An old message tells only its last one.
    fn first(&self, next: Offset) -> Offset {
        match self.header.is_legacy() {
            true => next.max(Offset(self.header.last_offset().0 - i64::from(i32::MAX))),
            false => self.header.base_offset,
        }
    }

    /// Whether it can follow where a log goes on at `next`.
    ///
    /// # Errors
    /// Some of its offsets are there already, or are none.
    pub fn follows(&self, next: Offset) -> Result<(), Misplaced> {
        let (first, last) = (self.header.base_offset, self.header.last_offset());
        match first >= next && last < Offset(i64::MAX) {
            true => Ok(()),
            false => Err(Misplaced { first, last, next }),
        }
    }
}

impl Log {
    /// Gives a batch of the leader its place in the files; it keeps its offsets. Segments roll as the leader's do,
    /// but for one larger than `segment.bytes`, which the leader may have taken under other settings.
    ///
    /// # Errors
    /// It does not follow the last one that was staged.
    pub fn stage_fetched(
        &mut self,
        batch: &FetchedBatch,
        now: Timestamp,
    ) -> Result<Staged, Misplaced> {
        let next = self.next_offset();
        batch.follows(next)?;
        let FetchedBatch {
            header,
            time,
            marker,
        } = *batch;
        let size = header.size() as u32;
        let last_offset = header.last_offset();
        if header.is_thinned() {
            self.emptied_below = header.next_offset();
        }
        let ahead = &self.ahead;
        // Behind a large gap also an empty segment is too far away for its index.
        let is_far = last_offset.0 - ahead.base.0 > i64::from(i32::MAX);
        let is_due = self.roll_due || ahead.must_roll(&self.config, size, last_offset, time, now);
        let roll_first = is_far || ahead.size > 0 && is_due;
        self.roll_due = false;
        if roll_first {
            // A gap lies inside the new segment if it can: between two segments it would look like a lost one.
            let is_near = last_offset.0 - next.0 <= i64::from(i32::MAX);
            let base = if is_near { next } else { batch.first(next) };
            self.ahead = Tail::new(&self.config, base, now);
        }
        let added = self.ahead.add(&self.config, size, last_offset, time);
        self.staged.push_back(StagedBatch {
            header,
            size,
            time,
            marker,
            producer: ProducerAhead::Untracked,
            segment: self.ahead.base,
            position: added.position,
            now,
        });
        Ok(Staged {
            base_offset: header.base_offset,
            last_offset,
            segment: self.ahead.base,
            position: added.position,
            size,
            roll_first,
        })
    }
}
