//! One mirrored partition at its leader.

use super::progress::Progress;
use crate::metadata::MirrorRole;
use crate::mutation::bug::Bug;
use crate::types::{LeaderEpoch, NodeId, Now, Offset, Timestamp, TopicId};
use millstream_client::internal::EPOCH_HEADROOM_MIN;
use std::collections::VecDeque;
use std::fmt;

/// The pause after the first failure, which doubles up to the longest, in microseconds.
const BACKOFF_US: (u64, u64) = (20_000, 1_000_000);
/// Beyond so many appends that are not committed, the newest ones are counted together.
const APPENDS_MAX: usize = 16;
/// Offsets below the source's high watermark have no records once so many fetches, over so long, have returned none.
const GAP_FETCHES: u32 = 8;
const GAP_US: u64 = 3_000_000;

/// The log of a mirrored partition at its leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CopyLog {
    /// The partition's own.
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) start: Offset,
    pub(crate) committed: Offset,
    pub(crate) written: Offset,
    /// Includes the batches that are on their way into the file.
    pub(crate) end: Offset,
    /// Of the last written batch. An empty log, or one whose batches have no epochs, may name one of the partition's own.
    pub(crate) last_epoch: Option<LeaderEpoch>,
    pub(crate) takes_batches: bool,
}

/// What a log has at the copy's last offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LastRecord {
    pub(crate) offset: Offset,
    /// From the header of its batch, if there is one.
    pub(crate) epoch: Option<LeaderEpoch>,
    /// Of its timestamp, key and value. `None` if compaction has removed it.
    pub(crate) checksum: Option<u32>,
}

/// Consecutive fetches that have returned no record, although the source's high watermark is higher.
#[derive(Clone, Copy, Debug)]
struct EmptyFetches {
    source_end: Offset,
    since_us: u64,
    count: u32,
}

/// Where the source serves a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Route {
    pub(crate) leader: NodeId,
    /// Unknown if the source has none.
    pub(crate) epoch: LeaderEpoch,
    /// Zero if the source has none.
    pub(crate) topic_id: TopicId,
}

/// What a partition waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Stage {
    /// Nothing: the mirror is paused, or the topic is sealed or being realigned.
    Idle,
    /// The source's metadata.
    Unrouted,
    /// The comparison with the source's log.
    Comparing(Route),
    /// Records.
    Copying(Route),
    /// The commit of what it has appended.
    Held(Route),
    /// An operator.
    Stopped(Stop),
}

impl Stage {
    pub(crate) fn route(self) -> Option<Route> {
        match self {
            Stage::Comparing(route) | Stage::Copying(route) | Stage::Held(route) => Some(route),
            Stage::Idle | Stage::Unrouted | Stage::Stopped(_) => None,
        }
    }
}

/// How the source contradicts the copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Stop {
    /// It lacks copied records: those from `from` on, if it can tell.
    Truncated { from: Option<Offset>, end: Offset },
    /// Its topic of that name has this other id.
    Recreated(TopicId),
    /// It has another record at this offset.
    Replaced(Offset),
    /// It has deleted these offsets before they were copied.
    Dropped { from: Offset, to: Offset },
    /// It has compacted records from there on, and may have removed tombstones that were not copied.
    Tombstones(Offset),
}

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Stop::Truncated {
                from: Some(from),
                end,
            } => {
                let last = end.plus(-1);
                write!(
                    f,
                    "the source has lost or replaced offsets {from} to {last}, which the copy has"
                )
            }
            Stop::Truncated { from: None, end } => {
                write!(
                    f,
                    "the source has lost or replaced records that the copy has before offset {end}"
                )
            }
            Stop::Recreated(id) => write!(
                f,
                "the source's topic was deleted and created again, with the id {id}"
            ),
            Stop::Replaced(offset) => write!(
                f,
                "the source has another record at offset {offset}: its topic was created again, or it has lost or \
                 replaced records"
            ),
            Stop::Dropped { from, to } => {
                let last = to.plus(-1);
                write!(
                    f,
                    "the source has deleted offsets {from} to {last} before they were copied"
                )
            }
            Stop::Tombstones(from) => write!(
                f,
                "the copy was behind for longer than delete.retention.ms, and the source may have removed tombstones \
                 after offset {from}"
            ),
        }
    }
}

/// What becomes of the records of a response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Admission {
    Append,
    /// The empty log has to begin at that offset first.
    BeginAt(Offset),
    Refused(Stop),
}

/// One mirrored partition, for as long as its leader epoch and its settings stay the same.
#[derive(Debug)]
pub(crate) struct PartitionCopy {
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) role: MirrorRole,
    pub(crate) stage: Stage,
    /// Why it is not copying, if that is known.
    pub(crate) delay: Option<String>,
    /// Tells the responses to this comparison from those to earlier ones.
    pub(crate) attempt: u64,
    /// The number of its connection's first fetch that names it.
    pub(crate) first_fetch: u64,
    /// A fetch has reported on it since it began copying, so fetches that leave it out confirm that report.
    is_reported: bool,
    failures: u32,
    /// Where the log ends, if every append succeeds.
    end: Offset,
    /// The source's log start at the last comparison.
    source_start: Offset,
    /// The source's epoch in which it has refused `end` as out of range.
    refused_in: Option<(LeaderEpoch, Offset)>,
    /// A comparison has failed since the last fetch.
    is_contradicted: bool,
    /// The source has responded that it knows no such epoch, as it does for the old message formats.
    is_epoch_unknown: bool,
    /// The log had no record at the last comparison.
    was_empty: bool,
    /// As it was last read from the log.
    last_record: Option<LastRecord>,
    /// The checksum of the last record, until the source's has been compared with it.
    unconfirmed: Option<u32>,
    empty_fetches: Option<EmptyFetches>,
    /// The source has no record from `end` up to this offset.
    gap_end: Option<Offset>,
    /// The source's log start, if the copy's first batch begins before it.
    hidden_before: Option<Offset>,
    /// The end and the bytes of each append that is not committed.
    appends: VecDeque<(Offset, u64)>,
    progress: Progress,
    /// When it was last seen empty, in microseconds: no tombstone had been missed then.
    empty_us: Option<u64>,
}

impl PartitionCopy {
    pub(crate) fn new(leader_epoch: LeaderEpoch, role: MirrorRole) -> PartitionCopy {
        PartitionCopy {
            leader_epoch,
            role,
            stage: Stage::Idle,
            delay: None,
            attempt: 0,
            first_fetch: 0,
            is_reported: false,
            failures: 0,
            end: Offset(0),
            source_start: Offset(0),
            refused_in: None,
            is_contradicted: false,
            is_epoch_unknown: false,
            was_empty: false,
            last_record: None,
            unconfirmed: None,
            empty_fetches: None,
            gap_end: None,
            hidden_before: None,
            appends: VecDeque::new(),
            progress: Progress::default(),
            empty_us: None,
        }
    }

    /// Starts over in another leader epoch or with other settings. Only sealing keeps what is known of the source, because
    /// it changes no record.
    pub(crate) fn renew(&mut self, leader_epoch: LeaderEpoch, role: MirrorRole) {
        let progress = std::mem::take(&mut self.progress);
        *self = PartitionCopy::new(leader_epoch, role);
        if self.role.is_sealed {
            self.progress = progress;
        }
    }

    /// Leaves its stage. `confirmed_us` is when its connection's last answered fetch was sent.
    pub(crate) fn enter(&mut self, stage: Stage, confirmed_us: Option<u64>) {
        self.confirm(confirmed_us);
        (self.stage, self.is_reported) = (stage, false);
        self.empty_fetches = None;
    }

    /// Counts a failure, and returns the pause before the next attempt, in microseconds.
    pub(crate) fn fail(&mut self, why: String) -> u64 {
        let (first_us, longest_us) = BACKOFF_US;
        let pause_us = (first_us << self.failures.min(16)).min(longest_us);
        self.failures = self.failures.saturating_add(1);
        self.delay = Some(why);
        pause_us
    }

    /// Judges the source's metadata. An error that is no [`Stop`] may pass.
    pub(crate) fn check_route(&self, route: Route) -> Result<(), Result<Stop, &'static str>> {
        let known = self.role.source_id;
        if !known.is_zero() && !route.topic_id.is_zero() && route.topic_id != known {
            return Err(Ok(Stop::Recreated(route.topic_id)));
        }
        if route.leader.0 < 0 {
            return Err(Err("the partition has no leader at the source"));
        }
        if route.epoch.0.saturating_add(EPOCH_HEADROOM_MIN) > self.leader_epoch.0 {
            return Err(Err(
                "its leader epoch has yet to be raised above the source's",
            ));
        }
        Ok(())
    }

    fn has_topic_id(&self, route: Route) -> bool {
        !route.topic_id.is_zero() && !self.role.source_id.is_zero()
    }

    fn last_record_of(&self, log: &CopyLog) -> Option<LastRecord> {
        self.last_record
            .filter(|it| log.start < log.end && it.offset == log.end.plus(-1))
    }

    /// Whether the log's last record has to be read before a comparison, because a topic id or an epoch is lacking.
    pub(crate) fn needs_last_record(&self, route: Route, log: &CopyLog) -> bool {
        let has_epoch =
            !self.is_epoch_unknown && log.last_epoch.is_some_and(|it| it <= route.epoch);
        let is_identified = has_epoch && self.has_topic_id(route);
        !is_identified && log.start < log.end && self.last_record_of(log).is_none()
    }

    pub(crate) fn on_last_record(&mut self, record: LastRecord) {
        self.last_record = Some(record);
    }

    /// Whether it fetches the last record again, and appends nothing yet.
    pub(crate) fn is_unconfirmed(&self) -> bool {
        self.unconfirmed.is_some()
    }

    /// Compares the last record with the source's. One that compaction has removed there contradicts nothing.
    pub(crate) fn compare_last_record(&mut self, checksum: Option<u32>) -> Result<(), Stop> {
        match self.unconfirmed.take().zip(checksum) {
            Some((own, original)) if own != original => Err(Stop::Replaced(self.end.plus(-1))),
            _ => Ok(()),
        }
    }

    /// Takes the source's log start, and the log here at rest. Returns the epoch whose end the source has to confirm.
    pub(crate) fn begin_comparison(
        &mut self,
        now: Now,
        route: Route,
        source_start: Offset,
        log: &CopyLog,
    ) -> Option<LeaderEpoch> {
        (self.end, self.source_start) = (log.end, source_start);
        let is_empty = log.start == log.end;
        if is_empty {
            self.empty_us = Some(now.monotonic_us);
        }
        (self.was_empty, self.gap_end) = (is_empty, None);
        let is_sources = |epoch: &LeaderEpoch| epoch.0 >= 0 && (!is_empty || *epoch <= route.epoch);
        let is_comparable = log.end > Offset(0) && route.epoch.0 >= 0;
        let last = self.last_record_of(log);
        let epoch = last
            .and_then(|it| it.epoch)
            .or(log.last_epoch)
            .filter(|it| is_comparable && is_sources(it));
        let is_identified = epoch.is_some() && self.has_topic_id(route);
        self.unconfirmed = last
            .filter(|it| !is_identified && it.offset >= source_start)
            .and_then(|it| it.checksum);
        epoch.filter(|_| !Bug::SourceNotCompared.is_planted())
    }

    /// Judges the source's answer to where `asked` ends: its newest epoch up to that one, and the end of that.
    pub(crate) fn compare(
        &mut self,
        asked: LeaderEpoch,
        (epoch, end): (LeaderEpoch, Offset),
    ) -> Result<(), Stop> {
        self.is_epoch_unknown = epoch.0 < 0;
        let agrees = match self.was_empty {
            // Nothing may have been written in its epoch, so the source need not know it.
            true => self.is_epoch_unknown || end >= self.end,
            false => epoch == asked && end >= self.end,
        };
        if agrees {
            return Ok(());
        }
        Err(Stop::Truncated {
            from: (epoch == asked && end.0 >= 0).then_some(end),
            end: self.end,
        })
    }

    /// Notes a failed comparison, and returns whether it is the second. Comparisons go by the topic's name, so the first may
    /// have met a topic that was created again, which the next metadata shows.
    pub(crate) fn confirm_contradiction(&mut self) -> bool {
        std::mem::replace(&mut self.is_contradicted, true)
    }

    /// The offset to fetch. Whether anything was lost before the source's log start shows with its first batch, which may
    /// begin earlier.
    pub(crate) fn fetch_offset(&self) -> Offset {
        match self.unconfirmed {
            Some(_) => self.end.plus(-1),
            None => self.end.max(self.source_start),
        }
    }

    /// The source has answered OFFSET_OUT_OF_RANGE. Once may be its moving log start; twice at the same offset and in the
    /// same epoch means that its log ends earlier.
    pub(crate) fn out_of_range(&mut self, route: Route) -> Result<(), Stop> {
        let refusal = (route.epoch, self.fetch_offset());
        match self.refused_in.replace(refusal) {
            Some(before) if before == refusal && self.end >= self.source_start => {
                Err(Stop::Truncated {
                    from: None,
                    end: self.end,
                })
            }
            _ => Ok(()),
        }
    }

    /// A fetch that was sent at `sent_us` has found this high watermark. The one before it was sent at `confirmed_us`.
    pub(crate) fn on_fetched(
        &mut self,
        source_end: Offset,
        sent_us: u64,
        confirmed_us: Option<u64>,
    ) {
        if self.is_unconfirmed() {
            return;
        }
        self.confirm(confirmed_us);
        self.progress.observe(source_end, sent_us);
        (self.is_reported, self.refused_in) = (true, None);
        self.is_contradicted = false;
        if source_end <= self.end {
            (self.failures, self.delay) = (0, None);
        }
    }

    /// Notes whether a response had records. Returns whether the source's log may end with a gap.
    pub(crate) fn suspect_gap(
        &mut self,
        has_records: bool,
        source_end: Offset,
        sent_us: u64,
    ) -> bool {
        if has_records || source_end <= self.fetch_offset() || self.gap_end == Some(source_end) {
            self.empty_fetches = None;
        } else if self
            .empty_fetches
            .is_none_or(|it| it.source_end != source_end)
        {
            self.empty_fetches = Some(EmptyFetches {
                source_end,
                since_us: sent_us,
                count: 0,
            });
        }
        self.is_gap_suspected()
    }

    pub(crate) fn is_gap_suspected(&self) -> bool {
        self.empty_fetches.is_some()
    }

    /// Counts a response that had room for its records. Returns the end of the suspected gap once enough had none.
    pub(crate) fn count_empty_fetch(&mut self, sent_us: u64) -> Option<Offset> {
        let enough = self.empty_fetches.take_if(|it| {
            it.count = it.count.saturating_add(1);
            it.count >= GAP_FETCHES && it.since_us + GAP_US <= sent_us
        });
        enough.map(|it| it.source_end)
    }

    /// Counts the copy as complete up to that offset. The fetch offset stays, so a record in the gap would still be copied.
    pub(crate) fn on_gap(&mut self, end: Offset) {
        (self.gap_end, self.failures, self.delay) = (Some(end), 0, None);
    }

    /// The source's offset before which the copy has committed every record.
    fn complete_before(&self, log: &CopyLog) -> Offset {
        self.gap_end
            .filter(|_| log.committed >= self.end)
            .unwrap_or(log.committed)
    }

    fn confirm(&mut self, confirmed_us: Option<u64>) {
        if let Some(sent_us) = confirmed_us.filter(|_| self.is_reported) {
            self.progress.confirm(sent_us);
        }
    }

    /// Whether the log is as this copy has left it. A write may have failed, or the log may be closed.
    pub(crate) fn matches(&self, log: &CopyLog) -> bool {
        log.leader_epoch == self.leader_epoch
            && (log.end == self.end || Bug::LostAppendIgnored.is_planted())
    }

    /// Whether the source's log starts beyond the copy's end.
    pub(crate) fn is_before_source(&self) -> bool {
        self.end < self.source_start
    }

    /// Judges a response whose first batch begins at `first`, or whose source is empty from there on. `complete` is the
    /// stored time of its mirror.
    pub(crate) fn admit(
        &mut self,
        first: Offset,
        log: &CopyLog,
        complete: Option<Timestamp>,
    ) -> Admission {
        if !self.is_before_source() {
            return Admission::Append;
        }
        let is_empty = log.start == log.end;
        if first <= self.end {
            self.hidden_before = is_empty.then_some(self.source_start);
            return Admission::Append;
        }
        // A log that ends at 0 can only have been complete while the source's did too.
        let was_whole = self
            .role
            .was_whole
            .unwrap_or(complete >= Some(self.role.since));
        let may_skip = self.end == Offset(0) && !was_whole
            || self.role.skip == Some(self.end)
            || Bug::DroppedRecordsSkipped.is_planted();
        let start = first.min(self.source_start);
        match (may_skip, is_empty) {
            (true, true) => Admission::BeginAt(start),
            (true, false) => Admission::Append,
            (false, _) => Admission::Refused(Stop::Dropped {
                from: self.end,
                to: start,
            }),
        }
    }

    /// How long ago it is known not to have missed a tombstone, in ms. `complete` is the stored time of its mirror.
    pub(crate) fn safe_for_ms(&self, now: Now, complete: Option<Timestamp>) -> i64 {
        let stored = self.role.since.max(complete.unwrap_or(Timestamp(0)));
        let seen_us = self.progress.complete_us().max(self.empty_us);
        let seen_ms = seen_us.map(|at_us| (now.monotonic_us.saturating_sub(at_us) / 1000) as i64);
        (now.wall.0.saturating_sub(stored.0)).min(seen_ms.unwrap_or(i64::MAX))
    }

    /// So many bytes are on their way into the log, which ends there with them.
    pub(crate) fn on_appended(&mut self, end: Offset, bytes: u64) {
        (self.end, self.failures, self.delay) = (end, 0, None);
        self.gap_end = None;
        let is_full = self.appends.len() == APPENDS_MAX;
        match self.appends.back_mut() {
            Some(last) if is_full => *last = (end, last.1 + bytes),
            _ => self.appends.push_back((end, bytes)),
        }
    }

    /// Notes how far the log has come. Returns the appended bytes that are not written, and those that are not committed.
    pub(crate) fn settle(&mut self, log: &CopyLog) -> (u64, u64) {
        self.progress.commit(self.complete_before(log));
        self.appends
            .retain(|(end, _)| log.committed < *end && *end <= log.end);
        let bytes_after = |offset: Offset| {
            let appends = self.appends.iter().filter(|(end, _)| *end > offset);
            appends.map(|(_, bytes)| bytes).sum()
        };
        (bytes_after(log.written), bytes_after(log.committed))
    }

    /// The offset before which records have to be hidden now.
    pub(crate) fn take_hidden(&mut self, log: &CopyLog) -> Option<Offset> {
        self.hidden_before
            .take_if(|offset| *offset <= log.committed)
    }

    /// The end of the source's records, and when it last had nothing that the copy has not committed by now.
    pub(crate) fn standing(
        &self,
        log: &CopyLog,
        confirmed_us: Option<u64>,
    ) -> (Option<Offset>, Option<u64>) {
        let mut progress = self.progress.clone();
        if let Some(sent_us) = confirmed_us.filter(|_| self.is_reported) {
            progress.confirm(sent_us);
        }
        progress.commit(self.complete_before(log));
        let source_end = match progress.source_end() {
            Some(end) if self.gap_end == Some(end) => Some(self.end),
            end => end,
        };
        (source_end, progress.complete_us())
    }
}
