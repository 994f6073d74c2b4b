//! Look-up by timestamp: which segment is decided in memory; the search within it reads, so it is a
//! value that a task off the shard runs.
//!
//! As Kafka does it: the *first* segment whose largest timestamp is at or above the target, and in it
//! the first record at or above. If that segment has none at or behind the log's start, the answer is
//! none, even if later segments would have one.

use super::index::{OffsetIndex, TimeIndex};
use super::scan::{Source, Walk, read_batch};
use crate::batch::{Fault, Header};
use crate::types::{LeaderEpoch, Offset, Timestamp};
use millstream_formats::internal::{RecordStream, WhenSpent};
use std::io;

/// How far a batch that cannot be streamed is decompressed for its largest timestamp. A follower's shard does that
/// without waiting for memory, and every replica must arrive at the same time index.
const UNSTREAMED_BYTES_MAX: usize = 32 << 20;

/// What is looked for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TimeTarget {
    /// The first record with this timestamp or a later one.
    AtOrAfter(Timestamp),
    /// The first record with the largest timestamp of all (KIP-734).
    Largest,
}

/// Where the search in the segment begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum From {
    /// Known.
    Position(u64),
    /// The segment's files say, from this offset if given.
    Indexes { first: Option<Offset> },
}

/// A search in one segment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TimeLookup {
    /// The segment's base.
    pub segment: Offset,
    pub(super) length: u64,
    pub(super) from: From,
    pub(super) time: Timestamp,
    pub(super) equal: bool,
    pub(super) log_start: Offset,
    pub(super) bound: Offset,
}

/// The record that was found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TimeFound {
    /// Its offset.
    pub offset: Offset,
    /// Its timestamp.
    pub timestamp: Timestamp,
    /// The epoch of the leader that wrote it.
    pub leader_epoch: LeaderEpoch,
}

impl TimeLookup {
    /// Whether [`run`](TimeLookup::run) wants the segment's `.index` and `.timeindex`.
    pub fn wants_indexes(&self) -> bool {
        matches!(self.from, From::Indexes { .. })
    }

    /// Searches. An index that is not there, or that cannot be one, costs time and nothing else.
    pub fn run(
        &self,
        log: &dyn Source,
        index: Option<&[u8]>,
        timeindex: Option<&[u8]>,
    ) -> io::Result<Option<TimeFound>> {
        let mut position = match self.from {
            From::Position(position) => position,
            From::Indexes { first } => {
                let times = TimeIndex::new(self.segment, timeindex.unwrap_or(&[]));
                let offset = first.unwrap_or(times.floor(self.time).max(self.log_start));
                let index = OffsetIndex::new(self.segment, index.unwrap_or(&[]));
                match index.fits(self.length) {
                    true => index.floor(offset).0,
                    false => 0,
                }
            }
        };
        let mut walk = Walk::headers(log, self.length);
        while let Some(header) = walk.header(position)? {
            if (self.matches(header.max_timestamp) || header.contradicts_its_times())
                && let Some(found) = self.search(log, position, &header)?
            {
                return Ok((found.offset < self.bound).then_some(found));
            }
            position += header.size() as u64;
        }
        Ok(None)
    }

    fn matches(&self, timestamp: Timestamp) -> bool {
        match self.equal {
            true => timestamp == self.time,
            false => timestamp >= self.time,
        }
    }

    /// The first record of a batch that matches. A batch that cannot be decompressed (we store what
    /// the producer sent) is taken as a whole.
    fn search(
        &self,
        log: &dyn Source,
        position: u64,
        header: &Header,
    ) -> io::Result<Option<TimeFound>> {
        let found = |offset, timestamp| TimeFound {
            offset,
            timestamp,
            leader_epoch: header.leader_epoch,
        };
        let batch = read_batch(log, position, header)?;
        // Kafka numbers the records of a batch one by one or by their deltas: they agree, but for
        // batches that compaction has thinned, where only the delta is right.
        let matches = |offset, timestamp| self.matches(timestamp) && offset >= self.log_start;
        let Ok(record) = RecordStream::find(header, &batch, matches) else {
            let offset = header.base_offset.max(self.log_start);
            return Ok((header.last_offset() >= self.log_start)
                .then(|| found(offset, header.max_timestamp)));
        };
        Ok(record.map(|(offset, timestamp)| found(offset, timestamp)))
    }
}

/// The largest timestamp of the batch at `position`: its header's, unless that contradicts itself. Such batches
/// were stored as clients had sent them.
///
/// # Errors
/// When the file cannot be read.
pub(super) fn largest_time(
    log: &dyn Source,
    position: u64,
    header: &Header,
) -> io::Result<Timestamp> {
    if !header.contradicts_its_times() {
        return Ok(header.max_timestamp);
    }
    Ok(largest_time_in(header, &read_batch(log, position, header)?))
}

/// The same of a batch that is in memory.
pub(super) fn largest_time_in(header: &Header, batch: &[u8]) -> Timestamp {
    largest_time_with(header, batch, WhenSpent::Wait)
}

/// The same for a shard, which does not wait for memory.
pub(super) fn largest_time_on_shard(header: &Header, batch: &[u8]) -> Timestamp {
    largest_time_with(header, batch, WhenSpent::Overdraw)
}

fn largest_time_with(header: &Header, batch: &[u8], when_spent: WhenSpent) -> Timestamp {
    if !header.contradicts_its_times() {
        return header.max_timestamp;
    }
    let largest = || -> Result<_, Fault> {
        let mut records =
            RecordStream::open_within(header, batch, UNSTREAMED_BYTES_MAX, when_spent)?;
        let mut largest = None;
        while let Some((_, timestamp)) = records.next_record()? {
            largest = largest.max(Some(timestamp));
        }
        Ok(largest)
    };
    largest().ok().flatten().unwrap_or(header.base_timestamp)
}

/// When the first record at or behind `offset` was written that the batch at `position` has; none if no
/// batch begins there, or it ends before. A batch that cannot be decompressed is taken as a whole.
///
/// # Errors
/// When the file cannot be read.
pub fn time_at(log: &dyn Source, position: u64, offset: Offset) -> io::Result<Option<Timestamp>> {
    let Some(header) = Walk::headers(log, log.length()).header(position)? else {
        return Ok(None);
    };
    if header.last_offset() < offset {
        return Ok(None);
    }
    // All records of such batches have the same time.
    let is_same = header.base_timestamp == header.max_timestamp && !header.is_legacy();
    if header.is_log_append_time() || is_same {
        return Ok(Some(header.max_timestamp));
    }
    let batch = read_batch(log, position, &header)?;
    let found = RecordStream::find(&header, &batch, |at, _| at >= offset);
    let found = found.ok().flatten().map(|(_, timestamp)| timestamp);
    Ok(Some(found.unwrap_or(header.max_timestamp)))
}
