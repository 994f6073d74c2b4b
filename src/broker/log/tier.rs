//! A log whose older records are in the remote tier (KIP-405).
//!
//! It has two starts. Local files serve the offsets from the local log start on. The log start offset says what is
//! deleted, and only it trims the leader epochs: a remote segment counts only if its epochs are in them. The producer
//! snapshot at the local start stands for all records before it.

use super::aborted::Aborted;
use super::epochs::{EpochStart, Epochs};
use super::machine::{Log, LogConfig};
use super::producers::Producers;
use super::recovery::marker;
use super::scan::{Source, Walk};
use crate::mutation::bug::Bug;
use crate::types::{Offset, Timestamp};
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// Whether a log has yet to skip the offsets of lost or unplaced records. In a tiered one, they would hide remote segments
/// beyond its end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PendingSkip {
    None,
    /// The replica does not lead until its log has been compared with the remote tier, if it has one.
    AfterComparison,
    /// The log is being reopened for it.
    Due,
}

/// What may lie before the first segment of a log that is opened.
#[derive(Debug)]
pub(crate) enum Tier {
    /// Nothing.
    Local,
    /// Records of the remote tier, from the checkpointed log start offset on.
    Tiered,
    /// The files are discarded, and all records are in the remote tier.
    Restarted(Box<LogSeed>),
}

impl Tier {
    pub(crate) fn of(is_tiered: bool) -> Tier {
        if is_tiered { Tier::Tiered } else { Tier::Local }
    }

    pub(crate) fn is_tiered(&self) -> bool {
        !matches!(self, Tier::Local)
    }
}

/// The state of an empty log that continues after a remote segment.
#[derive(Clone, Debug)]
pub(crate) struct LogSeed {
    log_start: Offset,
    start: Offset,
    epochs: Epochs,
    snapshot: Vec<u8>,
}

impl LogSeed {
    /// Takes the leader epoch checkpoint and the producer snapshot of the remote segment that ends before `start`.
    pub(crate) fn new(
        log_start: Offset,
        start: Offset,
        epochs: &[u8],
        snapshot: &[u8],
    ) -> Result<LogSeed, &'static str> {
        if !(Offset(0)..=start).contains(&log_start) {
            return Err("the segment ends before the log start offset");
        }
        let epochs = str::from_utf8(epochs).ok().and_then(Epochs::parse);
        let mut epochs = epochs.ok_or("the leader epoch checkpoint is damaged")?;
        epochs.give_up_from(start);
        epochs.cut_before(log_start);
        if !is_snapshot(snapshot) {
            return Err("the producer snapshot is damaged");
        }
        Ok(LogSeed {
            log_start,
            start,
            epochs,
            snapshot: snapshot.to_vec(),
        })
    }

    /// The offset of the first local record.
    pub(crate) fn start(&self) -> Offset {
        self.start
    }

    /// Whether the remote tier has all records of a follower's log with that end. A leader compares the logs before it
    /// refers a follower to the remote tier.
    pub(crate) fn supersedes(&self, log_end: Offset) -> bool {
        (self.log_start..=self.start).contains(&log_end)
    }

    /// The content of the producer snapshot.
    pub(crate) fn into_snapshot(self) -> Vec<u8> {
        self.snapshot
    }

    /// The log, and the content of its producer snapshot.
    pub(super) fn into_log(self, config: Arc<LogConfig>, now: Timestamp) -> (Log, Vec<u8>) {
        let mut log = Log::empty(config, self.start, now);
        log.log_start = self.log_start;
        log.epochs = self.epochs;
        log.producers = Producers::parse(self.start, &self.snapshot, now).expect("validated");
        (log, self.snapshot)
    }
}

impl Log {
    /// The first offset that is served from local files: the log start offset, unless the log is tiered.
    pub(crate) fn local_log_start(&self) -> Offset {
        self.local_start
    }

    /// Whether the topic has `remote.storage.enable=true`.
    pub(crate) fn is_tiered(&self) -> bool {
        self.is_tiered
    }

    /// Whether only the remote tier has this offset.
    pub(crate) fn is_remote_only(&self, offset: Offset) -> bool {
        (self.log_start..self.local_start).contains(&offset)
    }

    /// A log that is no longer tiered loses its remote records. Returns whether its log start offset has moved.
    pub(crate) fn set_tiered(&mut self, is_tiered: bool) -> bool {
        self.is_tiered = is_tiered;
        !is_tiered && self.advance_log_start(self.local_start) == Ok(true)
    }

    /// Leaves the committed records before `offset` to the remote tier.
    pub(crate) fn advance_local_start(&mut self, offset: Offset) {
        assert!(
            self.is_tiered && (self.local_start..=self.high.offset).contains(&offset),
            "local log start from {} to {offset}, high watermark {}",
            self.local_start,
            self.high.offset
        );
        self.local_start = offset;
        if Bug::EpochsTrimmedToLocalStart.is_planted() {
            self.epochs.cut_before(offset);
        }
    }

    /// Moves the log start offset back over records that the remote tier still has. Their epochs are yet to be restored.
    pub(crate) fn reclaim_from(&mut self, log_start: Offset) {
        assert!(
            self.is_tiered && log_start < self.log_start,
            "log start from {} back to {log_start}",
            self.log_start
        );
        self.log_start = log_start;
    }

    /// Whether the segment with these offsets has a transaction index.
    pub(crate) fn has_abort_markers(&self, offsets: Range<Offset>) -> bool {
        let first = self.aborted.partition_point(|it| it.marker < offsets.start);
        self.aborted
            .get(first)
            .is_some_and(|it| it.marker < offsets.end)
    }

    /// Puts ascending entries that the checkpoint has lost before the known ones. Returns whether that changed anything.
    pub(crate) fn restore_epochs(&mut self, older: &[EpochStart]) -> bool {
        let mut epochs = Epochs::default();
        for entry in older.iter().chain(self.epochs.entries()) {
            epochs.assign(entry.epoch, entry.start);
        }
        epochs.cut_before(self.log_start);
        std::mem::replace(&mut self.epochs, epochs) != self.epochs
    }
}

/// Whether a file is an intact producer snapshot.
pub fn is_snapshot(file: &[u8]) -> bool {
    Producers::is_intact(file)
}

/// The producer snapshot after the segment with these offsets, from the one before it. Without that, it has only the
/// producers of this segment.
pub(crate) fn snapshot_after(
    segment: &dyn Source,
    offsets: Range<Offset>,
    before: &[u8],
) -> io::Result<Vec<u8>> {
    let known = Producers::parse(offsets.start, before, Timestamp::NONE);
    let mut producers = known.unwrap_or_else(|| Producers::none(offsets.start));
    let mut walk = Walk::headers(segment, segment.length());
    let mut position = 0;
    while let Some(header) = walk.header(position)? {
        let marker = marker(&mut walk, position, &header)?;
        producers.replay(&header, marker, Timestamp::NONE);
        position += header.size() as u64;
    }
    Ok(producers.encode())
}

/// A rebuilt snapshot in which these transactions, which are aborted after it, are open.
pub(crate) fn with_open_transactions(snapshot: &[u8], aborted: &[Aborted]) -> Vec<u8> {
    let mut producers = Producers::parse(Offset(0), snapshot, Timestamp::NONE).unwrap_or_default();
    for transaction in aborted {
        producers.reopen_transaction(transaction.producer, transaction.first);
    }
    producers.encode()
}

/// The producers in the snapshot at `end`; `None` if it is damaged.
pub(crate) fn producers_in_snapshot(
    end: Offset,
    snapshot: &[u8],
) -> Option<Vec<super::ProducerState>> {
    Some(Producers::parse(end, snapshot, Timestamp::NONE)?.states())
}

/// A snapshot without producers.
pub(crate) fn empty_snapshot() -> Vec<u8> {
    Producers::default().encode()
}
