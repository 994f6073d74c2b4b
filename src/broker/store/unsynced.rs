//! What a power cut would take of a log: what is complete and not known to be on the disk.
//!
//! It is kept in stretches. A flush or a seal covers what is complete when it begins, so a new stretch begins
//! there, and those before go when it has ended. An append adds its bytes to the last stretch and no more; the
//! sums are made for each report.

use crate::log::Log;
use crate::mutation::{Mutation, planted};
use crate::types::{Offset, Timestamp};

/// What would be lost of what is acknowledged. An upper bound: the kernel may have written some of it by itself.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Unsynced {
    /// Records, counted by their offsets.
    pub records: u64,
    /// Their bytes.
    pub bytes: u64,
    /// When the oldest of them was written; none where there are none.
    pub since: Option<Timestamp>,
}

/// Records that were appended between the beginnings of two syncs.
#[derive(Clone, Copy, Debug)]
struct Stretch {
    from: Offset,
    bytes: u64,
    since: Option<Timestamp>,
}

/// All of it.
#[derive(Clone, Debug)]
pub(super) struct Stretches {
    /// Those that are being synced.
    before: Vec<Stretch>,
    last: Stretch,
}

impl Stretches {
    /// Of a log that is durable up to there and has so many bytes behind, which an earlier process wrote.
    pub(super) fn new(log: &Log, durable: Offset, bytes: u64) -> Stretches {
        let (from, bytes) = match planted(Mutation::LossUnderstated) {
            true => (log.log_end(), 0),
            false => (durable, bytes),
        };
        let active = log.active_segment();
        // Only the records themselves tell when that was.
        let is_possible = (0..=active.modified.0).contains(&active.first_timestamp.0);
        let since = match is_possible {
            true => active.first_timestamp,
            false => active.modified,
        };
        let last = Stretch {
            from,
            bytes,
            since: (bytes > 0).then_some(since),
        };
        Stretches {
            before: Vec::new(),
            last,
        }
    }

    /// So many bytes more are complete.
    #[inline]
    pub(super) fn appended(&mut self, log: &Log, bytes: u64) {
        self.last.bytes += bytes;
        if self.last.since.is_none() {
            self.last.since = Some(log.active_segment().modified);
        }
    }

    /// What is complete at this moment is being synced.
    pub(super) fn sync_begins(&mut self, log_end: Offset) {
        let next = Stretch {
            from: log_end,
            bytes: 0,
            since: None,
        };
        let last = std::mem::replace(&mut self.last, next);
        if last.bytes > 0 {
            self.before.push(last);
        }
    }

    /// Everything before that offset is durable.
    pub(super) fn durable(&mut self, to: Offset) {
        self.before.retain(|stretch| stretch.from >= to);
    }

    /// What a power cut would take now of what is acknowledged.
    pub(super) fn at_risk(&self, log: &Log) -> Unsynced {
        let all = || self.before.iter().chain([&self.last]);
        let first = self.before.first().unwrap_or(&self.last);
        let acknowledged = log.high_watermark();
        let records = acknowledged.0 - first.from.max(log.local_log_start()).0;
        if records <= 0 {
            return Unsynced::default();
        }
        let bytes: u64 = all().map(|stretch| stretch.bytes).sum();
        Unsynced {
            records: records as u64,
            bytes: bytes
                .saturating_sub(log.uncommitted_bytes())
                .min(log.size()),
            since: all().find_map(|stretch| stretch.since),
        }
    }
}
