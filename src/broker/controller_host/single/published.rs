//! Serves the committed metadata log to brokers, from memory: its newest batches, and a snapshot made on request.
//!
//! A broker that has committed metadata which this log lacks proves that the controller runs on an outdated disk. The
//! node then stops, because it would elect leaders, its own broker among them, by outdated ISRs.

use super::Controller;
use super::offered_snapshot::OfferedSnapshot;
use crate::limits;
use crate::mail::{Answer, HISTORY_REJECTED, LogAnswer, LogAsk, LogReader, Outbox, ReaderProgress};
use crate::metadata::{self, LogPosition, State};
use crate::shard_env::ShardEnv;
use crate::sorted::SortedMap;
use crate::types::{LeaderEpoch, NodeId, Now, Offset, ReturnTo};
use bytes::Bytes;
use std::collections::VecDeque;

const LOG_TARGET: &str = "millstream::controller::host::published";

/// How long an unregistered broker has to report lost history before the node stops, in microseconds. It shares no
/// partition with this node as far as the log knows, so there is time to stop one that was started by mistake.
const UNREGISTERED_GRACE_US: u64 = 10_000_000;
/// How long a silent observer is remembered, in microseconds, as in Kafka.
const OBSERVER_TIMEOUT_US: u64 = 300_000_000;
/// How many observers are remembered.
const OBSERVERS_MAX: usize = 4096;

/// The metadata log as other brokers read it.
pub(crate) struct Published {
    /// The newest batches, the oldest first, each with the position behind it.
    batches: VecDeque<(LogPosition, Bytes)>,
    bytes: usize,
    /// Where they begin.
    begin: LogPosition,
    snapshot: Option<(LogPosition, OfferedSnapshot)>,
    waiting: Vec<(ReturnTo, LogAsk)>,
    readers: SortedMap<NodeId, ReaderProgress>,
    /// The first and the last of a series of reports of lost history, in microseconds.
    reported_us: Option<(u64, u64)>,
}

impl Published {
    /// A log that other brokers can read from there on.
    pub(crate) fn new(begin: LogPosition) -> Published {
        Published::with_recent(begin, Vec::new())
    }

    /// A log that ends at `end` with the `recent` batches.
    fn with_recent(end: LogPosition, recent: Vec<(LogPosition, Bytes)>) -> Published {
        let mut batches = VecDeque::from(recent);
        if batches.back().is_some_and(|(last, _)| *last != end) {
            batches.clear();
        }
        // The epoch before the oldest batch is unknown, so it only marks the beginning.
        let begin = batches.pop_front().map_or(end, |(begin, _)| begin);
        Published {
            bytes: batches.iter().map(|(_, batch)| batch.len()).sum(),
            batches,
            begin,
            snapshot: None,
            waiting: Vec::new(),
            readers: SortedMap::new(),
            reported_us: None,
        }
    }

    fn record_fetch(&mut self, now: Now, reader: LogReader, offset: Offset) {
        self.readers
            .retain(|_, known| known.fetched_us + OBSERVER_TIMEOUT_US > now.monotonic_us);
        let leader_end = self.end().end;
        let caught_up = match self.readers.get(&reader.id) {
            None if self.readers.len() >= OBSERVERS_MAX => return,
            _ if offset >= leader_end => Some(now.wall),
            Some(last) if offset >= last.leader_end => Some(last.fetched),
            last => last.and_then(|last| last.caught_up),
        };
        let progress = ReaderProgress {
            id: reader.id,
            directory: reader.directory,
            log_end: offset,
            fetched: now.wall,
            caught_up,
            fetched_us: now.monotonic_us,
            leader_end,
        };
        self.readers.insert(reader.id, progress);
    }

    /// Notes a report of lost history, and returns for how long those have kept coming, in microseconds.
    fn record_report(&mut self, now: Now) -> u64 {
        let now_us = now.monotonic_us;
        let series = self
            .reported_us
            .filter(|(_, last_us)| last_us + UNREGISTERED_GRACE_US > now_us);
        let first_us = series.map_or(now_us, |(first_us, _)| first_us);
        self.reported_us = Some((first_us, now_us));
        now_us - first_us
    }

    /// If a log that ends at `after` is no prefix of this one: the last position that both may share. `epoch_end` is
    /// where the epoch of `after`, or the one before it, ends in this log.
    fn divergence(
        &self,
        after: LogPosition,
        epoch_end: (LeaderEpoch, Offset),
    ) -> Option<LogPosition> {
        let last = self.end();
        if after.end <= Offset(0) || after.epoch.0 < 0 || after == self.begin {
            return None;
        }
        let before = self
            .batches
            .partition_point(|(end, _)| end.end <= after.end && end.epoch <= after.epoch);
        if let Some(index) = before.checked_sub(1) {
            return Some(self.batches[index].0).filter(|shared| *shared != after);
        }
        if after.epoch > last.epoch {
            return Some(last);
        }
        let (epoch, end) = epoch_end;
        let differs = epoch != after.epoch || end < after.end;
        (end != Offset::UNKNOWN && differs).then_some(LogPosition { end, epoch })
    }

    /// A snapshot beyond `after` that the batches continue. It stays available while the log grows.
    fn offer_snapshot(&mut self, after: LogPosition, state: &State) -> LogPosition {
        self.snapshot
            .take_if(|(id, _)| *id < self.begin || *id <= after);
        self.snapshot
            .get_or_insert_with(|| (state.position, OfferedSnapshot::of(state)))
            .0
    }

    fn end(&self) -> LogPosition {
        self.batches.back().map_or(self.begin, |(end, _)| *end)
    }

    /// A batch is committed.
    pub(crate) fn add(&mut self, end: LogPosition, batch: Bytes, out: &mut Outbox) {
        self.bytes += batch.len();
        self.batches.push_back((end, batch));
        while self.bytes > limits::PUBLISHED_METADATA_BYTES && self.batches.len() > 1 {
            let (end, batch) = self.batches.pop_front().expect("just counted");
            self.bytes -= batch.len();
            self.begin = end;
        }
        self.release_fetches(out);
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
    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.waiting.iter().map(|(_, ask)| ask.until_us).min()
    }

    /// Answers those that have waited long enough.
    pub(crate) fn give_up_waiting(&mut self, now: Now, out: &mut Outbox) {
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

impl Controller {
    /// Also serves these batches, with which the log ended at start-up; each with the position after it.
    pub(crate) fn with_recent_batches(mut self, recent: Vec<(LogPosition, Bytes)>) -> Controller {
        self.published = Published::with_recent(self.state.position, recent);
        self
    }

    /// The observers that have fetched the metadata log from this controller.
    pub(crate) fn metadata_readers(&self) -> Vec<ReaderProgress> {
        self.published.readers()
    }

    /// Answers a broker that follows the metadata log, now or when there is more.
    pub(crate) fn read_metadata_log(
        &mut self,
        env: &mut ShardEnv,
        now: Now,
        from: ReturnTo,
        ask: LogAsk,
        reader: Option<LogReader>,
        out: &mut Outbox,
    ) {
        let (epochs, log_end) = (self.store.log().epochs(), self.published.end().end);
        let log = (&self.state, epochs.end_offset_for(ask.after.epoch, log_end));
        if let Err(why) = self.published.serve_log(now, from, ask, reader, log, out) {
            env.fail(why);
        }
    }

    /// Answers with a part of the snapshot at that position, which is the newest one.
    pub(crate) fn read_metadata_snapshot(
        &mut self,
        env: &mut ShardEnv,
        from: ReturnTo,
        id: LogPosition,
        position: usize,
        out: &mut Outbox,
    ) {
        (self.published).serve_snapshot(env, from, (id, position), &self.state, out);
    }
}

impl Published {
    pub(crate) fn readers(&self) -> Vec<ReaderProgress> {
        self.readers.values().copied().collect()
    }

    /// Responds to a fetch, now or when there is more.
    ///
    /// # Errors
    /// Why this node has to stop.
    pub(crate) fn serve_log(
        &mut self,
        now: Now,
        from: ReturnTo,
        ask: LogAsk,
        reader: Option<LogReader>,
        (state, epoch_end): (&State, (LeaderEpoch, Offset)),
        out: &mut Outbox,
    ) -> Result<(), String> {
        let divergence = self.divergence(ask.after, epoch_end);
        let shows_loss = |committed: Offset| {
            committed == HISTORY_REJECTED
                || divergence
                    .is_some_and(|shared| shared.end < committed || ask.after.end <= committed)
        };
        if let Some(reader) = reader.filter(|reader| reader.committed.is_some_and(shows_loss)) {
            let shared = divergence.unwrap_or(self.end());
            out.answer(from, Answer::MetadataLog(LogAnswer::Diverging(shared)));
            let reported_for_us = self.record_report(now);
            if state.image.broker(reader.id).is_some() || reported_for_us >= UNREGISTERED_GRACE_US {
                return Err(lost_history(reader.id));
            } else if reported_for_us == 0 {
                error!(target: LOG_TARGET, "{}", lost_history(reader.id));
            }
            return Ok(());
        }
        if let Some(shared) = divergence {
            out.answer(from, Answer::MetadataLog(LogAnswer::Diverging(shared)));
            return Ok(());
        }
        if let Some(reader) = reader {
            self.record_fetch(now, reader, ask.after.end);
        }
        if ask.after == self.end() && ask.until_us > now.monotonic_us {
            self.waiting.push((from, ask));
            return Ok(());
        }
        let mut answer = self.read(ask.after);
        if let LogAnswer::Snapshot(id) = &mut answer {
            *id = self.offer_snapshot(ask.after, state);
        }
        out.answer(from, Answer::MetadataLog(answer));
        Ok(())
    }

    /// Responds to every waiting fetch, so that its sender asks again and learns of the next leader.
    pub(crate) fn release_fetches(&mut self, out: &mut Outbox) {
        for (from, ask) in std::mem::take(&mut self.waiting) {
            out.answer(from, Answer::MetadataLog(self.read(ask.after)));
        }
    }

    /// Responds with the part of that snapshot which begins at `position`.
    pub(crate) fn serve_snapshot(
        &mut self,
        env: &mut ShardEnv,
        from: ReturnTo,
        (id, position): (LogPosition, usize),
        state: &State,
        out: &mut Outbox,
    ) {
        if self.snapshot.as_ref().is_none_or(|(at, _)| *at != id) && state.position == id {
            self.snapshot = Some((id, OfferedSnapshot::of(state)));
        }
        match &self.snapshot {
            Some((at, snapshot)) if *at == id => snapshot.serve(env, from, position, out),
            _ => out.answer(from, Answer::MetadataSnapshot(None)),
        }
    }
}

fn lost_history(broker: NodeId) -> String {
    format!(
        "broker {broker} has committed metadata that this controller lacks, as after a restore from a backup or the loss of its disk. Start \
         this node on its current disk, or run `millstream cluster recover`; to give up the newer metadata instead, \
         stop broker {broker} and remove its {}, which quarantines every partition that this controller does not know",
        metadata::DIRECTORY
    )
}
