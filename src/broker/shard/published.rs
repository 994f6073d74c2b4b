//! Serves the committed metadata log to brokers, from memory: its newest batches, and a snapshot made on request.

use super::{Answer, Outbox, ReturnTo, Shard};
use crate::limits;
use crate::metadata::LogPosition;
use crate::types::{Now, Offset};
use bytes::Bytes;
use std::collections::VecDeque;

/// A broker's question for what follows in the metadata log.
#[derive(Clone, Copy, Debug)]
pub struct LogAsk {
    /// Where the broker has come to.
    pub after: LogPosition,
    /// Until when it waits for more, microseconds.
    pub until_us: u64,
}

/// What it gets.
#[derive(Clone, Debug)]
pub enum LogAnswer {
    /// Batches, perhaps none, and how far the log is committed.
    Batches(Bytes, Offset),
    /// The log does not go back so far, or not to there: a snapshot comes first.
    Snapshot(LogPosition),
}

/// A part of a snapshot.
#[derive(Clone, Debug)]
pub struct SnapshotPart {
    /// The bytes from the position on that was asked for.
    pub bytes: Bytes,
    /// How many the whole has.
    pub size: usize,
}

/// The metadata log as other brokers read it.
pub(super) struct Published {
    /// The newest batches, the oldest first, each with the position behind it.
    batches: VecDeque<(LogPosition, Bytes)>,
    bytes: usize,
    /// Where they begin.
    begin: LogPosition,
    snapshot: Option<(LogPosition, Bytes)>,
    waiting: Vec<(ReturnTo, LogAsk)>,
}

impl Published {
    /// A log that other brokers can read from there on.
    pub(super) fn new(begin: LogPosition) -> Published {
        Published {
            batches: VecDeque::new(),
            bytes: 0,
            begin,
            snapshot: None,
            waiting: Vec::new(),
        }
    }

    fn end(&self) -> LogPosition {
        self.batches.back().map_or(self.begin, |(end, _)| *end)
    }

    /// A batch is committed.
    pub(super) fn add(&mut self, end: LogPosition, batch: Bytes, out: &mut Outbox) {
        self.bytes += batch.len();
        self.batches.push_back((end, batch));
        while self.bytes > limits::PUBLISHED_METADATA_BYTES && self.batches.len() > 1 {
            let (end, batch) = self.batches.pop_front().expect("just counted");
            self.bytes -= batch.len();
            self.begin = end;
        }
        for (from, ask) in std::mem::take(&mut self.waiting) {
            out.answer(from, Answer::MetadataLog(self.read(ask.after)));
        }
    }

    fn read(&self, after: LogPosition) -> LogAnswer {
        let committed = self.end().end;
        if after == self.end() {
            return LogAnswer::Batches(Bytes::new(), committed);
        }
        let first = match after == self.begin {
            true => Some(0),
            false => {
                let mut ends = self.batches.iter();
                ends.position(|(end, _)| *end == after).map(|at| at + 1)
            }
        };
        let Some(first) = first else {
            return LogAnswer::Snapshot(self.end());
        };
        let mut bytes = Vec::new();
        for (_, batch) in self.batches.range(first..) {
            if !bytes.is_empty() && bytes.len() + batch.len() > limits::METADATA_ANSWER_BYTES {
                break;
            }
            bytes.extend_from_slice(batch);
        }
        LogAnswer::Batches(bytes.into(), committed)
    }

    /// When a broker has waited long enough, microseconds.
    pub(super) fn poll_timeout(&self) -> Option<u64> {
        self.waiting.iter().map(|(_, ask)| ask.until_us).min()
    }

    /// Answers those that have waited long enough.
    pub(super) fn give_up_waiting(&mut self, now: Now, out: &mut Outbox) {
        let (late, waiting) = std::mem::take(&mut self.waiting)
            .into_iter()
            .partition(|(_, ask)| ask.until_us <= now.monotonic_us);
        self.waiting = waiting;
        let late: Vec<(ReturnTo, LogAsk)> = late;
        for (from, ask) in late {
            out.answer(from, Answer::MetadataLog(self.read(ask.after)));
        }
    }
}

impl Shard {
    /// Answers a broker that follows the metadata log, now or when there is more.
    pub(super) fn read_metadata_log(
        &mut self,
        now: Now,
        from: ReturnTo,
        ask: LogAsk,
        out: &mut Outbox,
    ) {
        let published = &mut self
            .controller
            .as_mut()
            .expect("shard 0 is asked")
            .published;
        if ask.after == published.end() && ask.until_us > now.monotonic_us {
            published.waiting.push((from, ask));
            return;
        }
        out.answer(from, Answer::MetadataLog(published.read(ask.after)));
    }

    /// Answers with a part of the snapshot at that position, which is the newest one.
    pub(super) fn read_metadata_snapshot(
        &mut self,
        from: ReturnTo,
        id: LogPosition,
        position: usize,
        out: &mut Outbox,
    ) {
        let controller = self.controller.as_mut().expect("shard 0 is asked");
        let published = &mut controller.published;
        let is_current = |(at, _): &(LogPosition, Bytes)| *at == id;
        if !published.snapshot.as_ref().is_some_and(is_current) && controller.state.position == id {
            published.snapshot = Some((id, controller.state.snapshot().into()));
        }
        let snapshot = published.snapshot.as_ref().filter(|it| is_current(it));
        let part = snapshot
            .filter(|(_, all)| position < all.len())
            .map(|(_, all)| {
                let end = all.len().min(position + limits::METADATA_ANSWER_BYTES);
                SnapshotPart {
                    bytes: all.slice(position..end),
                    size: all.len(),
                }
            });
        out.answer(from, Answer::MetadataSnapshot(part));
    }
}
