//! The delivery state of one partition for one share group.
//!
//! The *window* runs from the start offset, below which every record is finished, to the end of what was ever acquired.
//! It is kept as runs of offsets in the same state, so a gap of any length costs one entry.
//!
//! A transition applies at once and is never rolled back. It raises the version, and the owner writes
//! until [`SharePartition::stored_version`] has caught up; an acknowledgement is answered then. Acquisitions and renewals
//! are not stored.
//!
//! Invariants:
//! - The runs cover the window without holes, and the first one is not finished.
//! - Nothing is delivered before the start offset is stored.
//! - A record is delivered again, or sent to the dead-letter topic, only after its previous attempt is stored.
//! - A record of a numbered delivery is given up only after the owner has verified that delivery. Until then its stored
//!   state is the one before the attempt.
//! - As in Kafka, members are sent the offsets of markers. These are archived at once, so they are never locked, delivered
//!   again or sent to the dead-letter topic, and an acknowledgement of them has no effect.
//! - A record leaves `Archiving` only when its dead letter is committed, or the group has no dead-letter topic any more.

use super::{
    AcknowledgeType, Acknowledgement, AcquiredRange, Budget, Cause, DeadLetter, Extent, Member,
};
use crate::config::ShareDelivery;
use crate::metadata::Refusal;
use crate::metrics::ShareCounters;
use crate::mutation::bug::Bug;
use crate::share_state::StateBatch;
use crate::sorted::SortedSet;
use crate::types::{Few, Offset};
use crate::wire::ErrorCode;
use millstream_client::internal::{OldestShareRecord, SharePartitionWindow};
use std::sync::Arc;

/// How far a batch that is acquired whole may reach beyond the window's limit, in offsets. It bounds the number of runs,
/// all of which the share coordinator must be able to store.
const OVERSHOOT_MAX: i64 = 16_384;

/// Kafka's numbers for the states that are stored.
const AVAILABLE: i8 = 0;
const ACKNOWLEDGED: i8 = 2;
const ARCHIVING: i8 = 3;
const ARCHIVED: i8 = 4;

pub(crate) struct SharePartition {
    settings: ShareDelivery,
    start: Offset,
    runs: Vec<Run>,
    /// Empty; kept for its memory.
    spare_runs: Vec<Run>,
    version: u64,
    stored_version: u64,
    /// The version in the write that is in flight.
    writing_version: Option<u64>,
    /// `None` until a start offset is stored.
    stored_start: Option<Offset>,
    /// The first end of a lock or a pause.
    due_us: Option<u64>,
    /// The first offset of the window, and since when it has been that.
    oldest: Option<(Offset, u64)>,
    pub(crate) counters: ShareCounters,
}

/// The offsets `first..=last`.
#[derive(Clone, Debug)]
struct Run {
    first: Offset,
    last: Offset,
    state: State,
    delivery_count: i16,
    /// How many records were first delivered together with these. Halving starts from it.
    cohort: u32,
    storage: Storage,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum State {
    Available,
    /// Stored as available.
    Delayed {
        until_us: u64,
    },
    Acquired {
        holder: Arc<Member>,
        until_us: u64,
        delivery: Option<u64>,
    },
    /// Given up, unless its delivery turns out to be corrupt. A gap has no cause.
    Unverified {
        delivery: u64,
        cause: Option<Cause>,
    },
    Archiving(Cause),
    Acknowledged,
    Archived,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Storage {
    Stored,
    Dirty,
    Writing,
}

/// What to store with WriteShareGroupState.
#[derive(Debug)]
pub(crate) struct StateUpdate {
    pub(crate) start_offset: Offset,
    pub(crate) delivery_complete_count: i32,
    pub(crate) batches: Vec<StateBatch>,
}

impl SharePartition {
    /// A partition whose start offset has yet to be stored.
    pub(crate) fn starting_at(settings: ShareDelivery, start: Offset) -> SharePartition {
        let mut partition = SharePartition::load(settings, start, &[], 0);
        if !Bug::ShareStartNotStored.is_planted() {
            (partition.version, partition.stored_start) = (1, None);
        }
        partition
    }

    /// A partition as its coordinator has it. The stored state has no times, so every pause starts over.
    pub(crate) fn load(
        settings: ShareDelivery,
        start: Offset,
        batches: &[StateBatch],
        now_us: u64,
    ) -> SharePartition {
        let start = start.min(Offset::MAX);
        let mut runs = Vec::new();
        let mut end = start;
        for batch in batches {
            let (first, last) = (batch.first.max(end), batch.last.min(Offset::MAX));
            if first > last {
                continue;
            }
            // Offsets between batches were acquired at most, which is not stored.
            if end < first {
                runs.push(Run::undelivered(end, first.plus(-1)));
            }
            let delivery_count = batch.delivery_count.max(0);
            let state = match batch.state {
                ACKNOWLEDGED => State::Acknowledged,
                ARCHIVED => State::Archived,
                ARCHIVING if delivery_count >= settings.delivery_count_limit => {
                    State::Archiving(Cause::DeliveryLimit)
                }
                ARCHIVING => State::Archiving(Cause::Rejected),
                _ if Bug::SharePauseForgotten.is_planted() => State::Available,
                _ => awaiting_redelivery(&settings, delivery_count, now_us),
            };
            runs.push(Run {
                state,
                delivery_count,
                cohort: cohort(first, last),
                ..Run::undelivered(first, last)
            });
            end = last.plus(1);
        }
        let mut partition = SharePartition {
            settings: settings.clone(),
            start,
            runs,
            spare_runs: Vec::new(),
            version: 0,
            stored_version: 0,
            writing_version: None,
            stored_start: Some(start),
            due_us: None,
            oldest: None,
            counters: ShareCounters::default(),
        };
        partition.configure(settings, now_us);
        partition
    }

    /// Applies new settings. Locks keep their deadlines, and pauses only get shorter.
    pub(crate) fn configure(&mut self, settings: ShareDelivery, now_us: u64) {
        let mut has_archived = false;
        for run in &mut self.runs {
            match &mut run.state {
                State::Archiving(_) if settings.dead_letter_topic.is_none() => {
                    run.change_to(State::Archived);
                    has_archived = true;
                }
                State::Delayed { until_us } => {
                    *until_us = after_ms(now_us, settings.redelivery_delay_ms(run.delivery_count))
                        .min(*until_us);
                }
                _ => {}
            }
        }
        self.version += u64::from(has_archived);
        self.settings = settings;
        self.normalize(now_us);
    }

    pub(crate) fn start(&self) -> Offset {
        self.start
    }

    /// The offset after the window.
    pub(crate) fn end(&self) -> Offset {
        self.runs.last().map_or(self.start, |run| run.last.plus(1))
    }

    pub(crate) fn stored_version(&self) -> u64 {
        self.stored_version
    }

    pub(crate) fn stored_start(&self) -> Option<Offset> {
        self.stored_start
    }

    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    /// Whether loading it again would give the same partition. A load repeats the pauses that have ended, so members
    /// that stay for less than a pause would never get those records.
    pub(crate) fn is_idle(&self) -> bool {
        let is_pending = |run: &Run| match run.state {
            State::Unverified { .. } | State::Archiving(_) => true,
            State::Available => {
                awaiting_redelivery(&self.settings, run.delivery_count, 0) != State::Available
            }
            _ => false,
        };
        self.version == self.stored_version
            && self.due_us.is_none()
            && !self.runs.iter().any(is_pending)
    }

    /// The offset at which the next acquisition begins, if the window has room. Offsets without deliverable records are
    /// archived on the way, as far as `extent_at` knows the log.
    pub(crate) fn next_offset(
        &mut self,
        log_start: Offset,
        extent_at: impl Fn(Offset) -> Option<Extent>,
        now_us: u64,
    ) -> Option<Offset> {
        self.stored_start?;
        loop {
            let mut absent = Few::new();
            let mut next = self.available_from(self.start);
            while let Some(run) = &next {
                let last = match extent_at(run.first) {
                    _ if run.first < log_start => log_start.plus(-1),
                    Some(Extent {
                        last,
                        batch_bytes: None,
                        ..
                    }) => last,
                    _ => break,
                };
                let last = last.min(run.last);
                absent.push((run.first, last));
                next = self.available_from(last.plus(1));
            }
            if absent.is_empty() {
                return next
                    .map(|run| run.first)
                    .filter(|first| *first < self.hard_limit());
            }
            // This may move the start offset, and so make room.
            self.archive_absent(&absent, now_us);
        }
    }

    /// Acquires records for a member, lowest offsets first, and takes them off the budget.
    ///
    /// From half of the delivery limit on, records are delivered apart from others and in halves, and the last attempt is
    /// of one record alone. So a record that crashes its consumer does not take its neighbours to the limit.
    ///
    /// With a number for the `delivery`, giving one of them up waits for [`SharePartition::on_verified`].
    pub(crate) fn acquire(
        &mut self,
        member: &Arc<Member>,
        delivery: Option<u64>,
        budget: &mut Budget,
        extent_at: impl Fn(Offset) -> Option<Extent>,
        now_us: u64,
    ) -> Vec<AcquiredRange> {
        let (mut acquired, mut absent) = (Vec::<AcquiredRange>::new(), Few::new());
        let (mut from, mut limit) = (self.start, self.hard_limit());
        let mut is_isolating = false;
        let (mut counted_batch, mut markers) = (None, Few::<(Offset, Offset)>::new());
        while self.stored_start.is_some()
            && budget.records > 0
            && let Some(run) = self.available_from(from).filter(|run| run.first < limit)
            && let Some(extent) = extent_at(run.first)
        {
            let mut last = run.last.min(extent.last);
            // Kafka's leaders store attempts for markers too.
            let is_repeated_marker = extent.is_marker && run.delivery_count > 0;
            let Some(batch_bytes) = extent.batch_bytes.filter(|_| !is_repeated_marker) else {
                absent.push((run.first, last));
                from = last.plus(1);
                continue;
            };
            if !is_isolating && let Some(length) = self.isolated_length(&run) {
                if !budget.is_unused {
                    break;
                }
                limit = limit.min(run.first.plus(length)).min(run.last.plus(1));
                is_isolating = true;
            }
            if counted_batch.replace(extent.last) != Some(extent.last) {
                if i64::from(batch_bytes) > budget.bytes && !budget.is_unused {
                    break;
                }
                budget.bytes -= i64::from(batch_bytes);
            }
            last = last.min(limit.plus(-1));
            if budget.is_strict {
                last = last.min(run.first.plus(budget.records - 1));
                if run.first >= self.end() {
                    last = last.min(self.soft_limit().plus(-1));
                }
            }
            let delivery_count = run.delivery_count.saturating_add(1);
            match acquired.last_mut() {
                Some(range)
                    if range.last.plus(1) == run.first
                        && range.delivery_count == delivery_count
                        && (budget.is_strict
                            || length(range.first, range.last) < budget.range_length) =>
                {
                    range.last = last;
                }
                _ => acquired.push(AcquiredRange {
                    first: run.first,
                    last,
                    delivery_count,
                }),
            }
            if extent.is_marker {
                markers.push((run.first, last));
                absent.push((run.first, last));
            }
            budget.records -= length(run.first, last);
            budget.is_unused = false;
            from = last.plus(1);
        }
        if is_isolating {
            budget.records = 0;
        }
        self.lock(member, delivery, &acquired, now_us);
        if !markers.is_empty() {
            self.counters.acquired -= markers.len() as u64;
            let ranges = markers.iter().map(|(first, last)| (*first, *last, ()));
            self.update(ranges, |run, (), _| run.delivery_count = 0);
        }
        if !absent.is_empty() {
            self.archive_absent(&absent, now_us);
        }
        self.normalize(now_us);
        acquired
    }

    /// Applies all acknowledgements or none. They are in ascending order and do not overlap. Returns the version that must
    /// be stored before they are answered.
    pub(crate) fn acknowledge(
        &mut self,
        member: &Member,
        acknowledgements: &[Acknowledgement],
        now_us: u64,
    ) -> Result<u64, Refusal> {
        self.handle_timeout(now_us);
        for acknowledgement in acknowledgements {
            self.check(member, acknowledgement)?;
        }
        let until_us = after_ms(now_us, self.settings.lock_duration_ms.into());
        let (mut counters, mut has_changed) = (self.counters, false);
        let ranges = acknowledgements
            .iter()
            .map(|it| (it.first, it.last, it.kind));
        self.update(ranges, |run, kind, settings| {
            if run.has_no_records() {
                return;
            }
            let records = length(run.first, run.last) as u64;
            match kind {
                AcknowledgeType::Gap => run.give_up(settings, None),
                AcknowledgeType::Accept => {
                    counters.accepted += records;
                    run.change_to(State::Acknowledged);
                }
                AcknowledgeType::Release => {
                    counters.released += records;
                    run.release(settings, now_us);
                }
                AcknowledgeType::Reject => {
                    counters.rejected += records;
                    run.give_up(settings, Some(Cause::Rejected));
                }
                AcknowledgeType::Renew => {
                    counters.renewed += records;
                    if let State::Acquired {
                        until_us: lock_us, ..
                    } = &mut run.state
                    {
                        *lock_us = until_us;
                    }
                }
            }
            has_changed |= !matches!(run.state, State::Acquired { .. } | State::Unverified { .. });
        });
        self.counters = counters;
        self.version += u64::from(has_changed);
        self.normalize(now_us);
        // An offset below the start may have been finished by a write that is still in flight.
        let only_renews = acknowledgements
            .iter()
            .all(|it| it.kind == AcknowledgeType::Renew);
        Ok(if only_renews { 0 } else { self.version })
    }

    /// The numbered deliveries that have acquired or unverified records.
    pub(crate) fn pending_deliveries(&self) -> SortedSet<u64> {
        let numbers = self.runs.iter().filter_map(|run| match run.state {
            State::Acquired { delivery, .. } => delivery,
            State::Unverified { delivery, .. } => Some(delivery),
            _ => None,
        });
        numbers.collect()
    }

    /// The deliveries that have to be verified for the selected offsets to be given up, each once.
    pub(crate) fn unverified_deliveries(&self, is_selected: impl Fn(Offset) -> bool) -> Vec<u64> {
        let numbers = self.runs.iter().filter_map(|run| match run.state {
            State::Unverified { delivery, .. } => (run.first.0..=run.last.0)
                .any(|offset| is_selected(Offset(offset)))
                .then_some(delivery),
            _ => None,
        });
        let mut numbers: Vec<u64> = numbers.collect();
        numbers.sort_unstable();
        numbers.dedup();
        numbers
    }

    /// Gives up the unverified records of an intact delivery. Those of a corrupt one become available, and the attempt does
    /// not count. Returns the version that has the change.
    pub(crate) fn on_verified(&mut self, number: u64, is_intact: bool, now_us: u64) -> u64 {
        for run in &mut self.runs {
            match run.state {
                State::Unverified { delivery, cause } if delivery == number && is_intact => {
                    run.give_up(&self.settings, cause);
                }
                State::Unverified { delivery, .. } if delivery == number => {
                    run.state = State::Available;
                    run.delivery_count -= 1;
                }
                _ => {}
            }
        }
        self.version += u64::from(is_intact);
        self.normalize(now_us);
        self.version
    }

    /// Releases the records of a session that has ended.
    pub(crate) fn release_session(&mut self, session: u64, now_us: u64) {
        for run in &mut self.runs {
            if matches!(&run.state, State::Acquired { holder, .. } if holder.session == session) {
                self.counters.released += length(run.first, run.last) as u64;
                self.version += 1;
                run.release(&self.settings, now_us);
            }
        }
        self.normalize(now_us);
    }

    /// Ends the locks and pauses that are due.
    pub(crate) fn handle_timeout(&mut self, now_us: u64) {
        if self.due_us.is_none_or(|due_us| due_us > now_us) {
            return;
        }
        for run in &mut self.runs {
            match run.state {
                State::Acquired { until_us, .. } if until_us <= now_us => {
                    self.counters.expired += length(run.first, run.last) as u64;
                    self.version += 1;
                    run.release(&self.settings, now_us);
                }
                State::Delayed { until_us } if until_us <= now_us => run.state = State::Available,
                _ => {}
            }
        }
        self.normalize(now_us);
    }

    pub(crate) fn wants_write(&self) -> bool {
        self.version > self.stored_version && self.writing_version.is_none()
    }

    pub(crate) fn is_writing(&self) -> bool {
        self.writing_version.is_some()
    }

    /// Everything that has changed since the last write. One write is in flight at a time.
    pub(crate) fn begin_write(&mut self) -> StateUpdate {
        assert!(self.wants_write(), "writes are serial");
        self.writing_version = Some(self.version);
        let mut batches = Vec::new();
        for run in self
            .runs
            .iter_mut()
            .filter(|run| run.storage == Storage::Dirty)
        {
            run.storage = Storage::Writing;
            batches.push(StateBatch {
                first: run.first,
                last: run.last,
                state: match run.state {
                    State::Available
                    | State::Delayed { .. }
                    | State::Acquired { .. }
                    | State::Unverified { .. } => AVAILABLE,
                    State::Acknowledged => ACKNOWLEDGED,
                    State::Archiving(_) => ARCHIVING,
                    State::Archived => ARCHIVED,
                },
                delivery_count: run.delivery_count,
            });
        }
        StateUpdate {
            start_offset: self.start,
            delivery_complete_count: i32::try_from(self.count(State::is_finished))
                .unwrap_or(i32::MAX),
            batches,
        }
    }

    /// The write has ended: `stored_start` is its start offset if it is committed. Otherwise the next write repeats it.
    pub(crate) fn end_write(&mut self, stored_start: Option<Offset>, now_us: u64) {
        let version = self.writing_version.take().expect("a write is in flight");
        let mut storage = Storage::Dirty;
        if stored_start.is_some() {
            (self.stored_version, self.stored_start) = (version, stored_start);
            storage = Storage::Stored;
        }
        for run in self
            .runs
            .iter_mut()
            .filter(|run| run.storage == Storage::Writing)
        {
            run.storage = storage;
        }
        self.normalize(now_us);
    }

    /// The first records that wait for their dead letters.
    pub(crate) fn dead_letters(&self, count_max: usize) -> Vec<DeadLetter> {
        let waiting = self.runs.iter().filter_map(|run| match run.state {
            State::Archiving(cause) if run.storage == Storage::Stored => Some((run, cause)),
            _ => None,
        });
        let letters = waiting.flat_map(|(run, cause)| {
            (run.first.0..=run.last.0).map(move |offset| DeadLetter {
                offset: Offset(offset),
                delivery_count: run.delivery_count,
                cause,
            })
        });
        letters.take(count_max).collect()
    }

    /// These dead letters are committed.
    pub(crate) fn archive(&mut self, letters: &[DeadLetter], now_us: u64) {
        self.update(
            letters.iter().map(|it| (it.offset, it.offset, ())),
            |run, (), _| {
                if matches!(run.state, State::Archiving(_)) {
                    run.change_to(State::Archived);
                }
            },
        );
        self.counters.dead_letters += letters.len() as u64;
        self.version += 1;
        self.normalize(now_us);
    }

    /// The window of a log whose records may be delivered up to `readable_to`.
    pub(crate) fn describe(&self, readable_to: Offset, now_us: u64) -> SharePartitionWindow {
        let unfinished = || self.runs.iter().filter(|run| !run.state.is_finished());
        let oldest = self
            .runs
            .first()
            .zip(self.oldest)
            .map(|(run, (_, since_us))| {
                let (state, holder) = match &run.state {
                    State::Acquired { holder, .. } => ("acquired", Some(holder.id.to_string())),
                    State::Delayed { .. } => ("delayed", None),
                    State::Unverified { .. } | State::Archiving(_) => ("archiving", None),
                    _ => ("available", None),
                };
                OldestShareRecord {
                    offset: run.first.0,
                    state: state.to_owned(),
                    attempts: run.delivery_count,
                    member: holder,
                    age_ms: now_us.saturating_sub(since_us) / 1000,
                }
            });
        SharePartitionWindow {
            start_offset: self.start.0,
            end_offset: self.end().0,
            lag: (readable_to.0 - self.start.0 - self.count(State::is_finished)).max(0),
            in_flight: self.count(|state| matches!(state, State::Acquired { .. })),
            delayed: self.count(|state| matches!(state, State::Delayed { .. })),
            dead_letters_pending: self.count(|state| matches!(state, State::Archiving(_))),
            max_attempts: unfinished()
                .map(|run| run.delivery_count)
                .max()
                .unwrap_or(0),
            blocked: self.end() >= self.soft_limit()
                && readable_to > self.end()
                && unfinished().all(|run| run.state != State::Available),
            oldest,
            ..SharePartitionWindow::default()
        }
    }

    /// No batch is begun at or beyond this offset.
    fn soft_limit(&self) -> Offset {
        self.start.plus(self.settings.record_locks_max.into())
    }

    /// No record is acquired at or beyond this offset.
    fn hard_limit(&self) -> Offset {
        self.soft_limit().plus(OVERSHOOT_MAX)
    }

    /// The first offsets from `from` on that may be acquired. Those after the window have no end.
    fn available_from(&self, from: Offset) -> Option<Run> {
        let runs = &self.runs[self.runs.partition_point(|run| run.last < from)..];
        let is_available = |run: &&Run| match run.state {
            State::Available => run.storage == Storage::Stored,
            State::Acquired { .. } => Bug::ShareDoubleAcquire.is_planted(),
            _ => false,
        };
        if let Some(run) = runs.iter().find(is_available) {
            return Some(Run {
                first: run.first.max(from),
                ..run.clone()
            });
        }
        let first = self.end().max(from);
        (first < self.soft_limit().min(Offset::MAX)).then(|| Run::undelivered(first, Offset::MAX))
    }

    /// How many records of a run may be delivered together, if they are suspected of crashing their consumers.
    fn isolated_length(&self, run: &Run) -> Option<i64> {
        let limit = self.settings.delivery_count_limit;
        let threshold = (limit - limit / 2).max(2);
        match run.delivery_count {
            count if count < threshold => None,
            count if count >= limit - 1 => Some(1),
            count => Some((i64::from(run.cohort) >> (count - threshold + 1).min(32)).max(1)),
        }
    }

    fn lock(
        &mut self,
        member: &Arc<Member>,
        delivery: Option<u64>,
        acquired: &[AcquiredRange],
        now_us: u64,
    ) {
        let Some(highest) = acquired.last() else {
            return;
        };
        self.extend_to(highest.last);
        let until_us = after_ms(now_us, self.settings.lock_duration_ms.into());
        self.update(
            acquired.iter().map(|it| (it.first, it.last, *it)),
            |run, range, _| {
                if run.delivery_count == 0 {
                    run.cohort = cohort(range.first, range.last);
                }
                run.delivery_count = range.delivery_count;
                run.state = State::Acquired {
                    holder: member.clone(),
                    until_us,
                    delivery,
                };
            },
        );
        for range in acquired {
            let records = length(range.first, range.last) as u64;
            self.counters.acquired += records;
            self.counters.redelivered += if range.delivery_count > 1 { records } else { 0 };
        }
    }

    fn archive_absent(&mut self, ranges: &[(Offset, Offset)], now_us: u64) {
        self.extend_to(ranges[ranges.len() - 1].1);
        self.update(
            ranges.iter().map(|(first, last)| (*first, *last, ())),
            |run, (), _| run.change_to(State::Archived),
        );
        self.version += 1;
        self.normalize(now_us);
    }

    fn extend_to(&mut self, last: Offset) {
        let end = self.end();
        if last >= end {
            self.runs.push(Run::undelivered(end, last));
        }
    }

    /// As in Kafka, offsets below the start are ignored. Another principal can name the same member id, but not its session.
    fn check(&self, member: &Member, acknowledgement: &Acknowledgement) -> Result<(), Refusal> {
        let Acknowledgement { first, last, kind } = *acknowledgement;
        let invalid = |why: &str| Err(Refusal::new(ErrorCode::INVALID_RECORD_STATE, why));
        if last < self.start {
            return Ok(());
        }
        if self.runs.is_empty() {
            return invalid("No record of the partition is acquired.");
        }
        if last >= self.end() {
            let why = format!("Offset {last} is past the acquired records.");
            return Err(Refusal::new(ErrorCode::INVALID_REQUEST, why));
        }
        let runs = &self.runs[self.runs.partition_point(|run| run.last < first)..];
        for run in runs.iter().take_while(|run| run.first <= last) {
            let offset = run.first.max(first);
            match &run.state {
                State::Acquired { holder, .. } if holder.session == member.session => {}
                _ if run.has_no_records() => {}
                State::Acquired { .. } => {
                    return invalid(&format!("Offset {offset} is acquired by another member."));
                }
                _ => {
                    return invalid(&format!(
                        "Offset {offset} is not acquired: its lock may have expired."
                    ));
                }
            }
        }
        if kind == AcknowledgeType::Renew && !self.settings.may_renew {
            return invalid("Renewing acquisition locks is not enabled for the group.");
        }
        Ok(())
    }

    /// Splits the runs at the ends of ascending, disjoint ranges and changes the parts within them, in one pass.
    fn update<T: Copy>(
        &mut self,
        ranges: impl Iterator<Item = (Offset, Offset, T)>,
        mut change: impl FnMut(&mut Run, T, &ShareDelivery),
    ) {
        let mut ranges = ranges.peekable();
        std::mem::swap(&mut self.runs, &mut self.spare_runs);
        for mut run in self.spare_runs.drain(..) {
            loop {
                while ranges.next_if(|(_, last, _)| *last < run.first).is_some() {}
                let Some(&(first, last, value)) =
                    ranges.peek().filter(|(first, ..)| *first <= run.last)
                else {
                    break;
                };
                if run.first < first {
                    self.runs.push(Run {
                        last: first.plus(-1),
                        ..run.clone()
                    });
                    run.first = first;
                }
                if run.last <= last {
                    change(&mut run, value, &self.settings);
                    break;
                }
                let mut head = Run {
                    last,
                    ..run.clone()
                };
                change(&mut head, value, &self.settings);
                self.runs.push(head);
                run.first = last.plus(1);
            }
            self.runs.push(run);
        }
    }

    /// Moves the start offset past finished records, joins equal neighbours, and finds the next deadline.
    fn normalize(&mut self, now_us: u64) {
        let finished = self
            .runs
            .iter()
            .take_while(|run| run.state.is_finished())
            .count();
        if let Some(run) = self.runs.drain(..finished).next_back() {
            self.start = run.last.plus(1);
        }
        self.runs.dedup_by(|next, run| {
            debug_assert_eq!(run.last.plus(1), next.first, "runs cover the window");
            let is_same = next.state == run.state
                && next.delivery_count == run.delivery_count
                && next.storage == run.storage
                && (next.cohort == run.cohort || run.state.is_finished());
            if is_same {
                run.last = next.last;
            }
            is_same
        });
        let deadlines = self.runs.iter().filter_map(|run| match run.state {
            State::Acquired { until_us, .. } | State::Delayed { until_us } => Some(until_us),
            _ => None,
        });
        self.due_us = deadlines.min();
        let first = self.runs.first().map(|run| run.first);
        if self.oldest.map(|(offset, _)| offset) != first {
            self.oldest = first.map(|offset| (offset, now_us));
        }
    }

    fn count(&self, is_counted: impl Fn(&State) -> bool) -> i64 {
        let runs = self.runs.iter().filter(|run| is_counted(&run.state));
        runs.map(|run| length(run.first, run.last)).sum()
    }
}

impl Run {
    fn undelivered(first: Offset, last: Offset) -> Run {
        Run {
            first,
            last,
            state: State::Available,
            delivery_count: 0,
            cohort: 0,
            storage: Storage::Stored,
        }
    }

    /// Whether the broker has archived it without an attempt, as it does with markers.
    fn has_no_records(&self) -> bool {
        self.state == State::Archived && self.delivery_count == 0
    }

    fn change_to(&mut self, state: State) {
        (self.state, self.storage) = (state, Storage::Dirty);
    }

    /// An attempt has ended without a result.
    fn release(&mut self, settings: &ShareDelivery, now_us: u64) {
        if self.delivery_count >= settings.delivery_count_limit {
            self.give_up(settings, Some(Cause::DeliveryLimit));
        } else {
            self.change_to(awaiting_redelivery(settings, self.delivery_count, now_us));
        }
    }

    /// A gap has no cause, and gets no dead letter.
    fn give_up(&mut self, settings: &ShareDelivery, cause: Option<Cause>) {
        if let State::Acquired {
            delivery: Some(delivery),
            ..
        } = self.state
        {
            self.state = State::Unverified { delivery, cause };
            return;
        }
        let cause = cause.filter(|_| settings.dead_letter_topic.is_some());
        self.change_to(cause.map_or(State::Archived, State::Archiving));
    }
}

impl State {
    fn is_finished(&self) -> bool {
        matches!(self, State::Acknowledged | State::Archived)
    }
}

fn awaiting_redelivery(settings: &ShareDelivery, delivery_count: i16, now_us: u64) -> State {
    match settings.redelivery_delay_ms(delivery_count) {
        delay_ms @ 1.. if delivery_count > 0 => State::Delayed {
            until_us: after_ms(now_us, delay_ms),
        },
        _ => State::Available,
    }
}

fn after_ms(now_us: u64, ms: i64) -> u64 {
    now_us.saturating_add(ms.unsigned_abs().saturating_mul(1000))
}

fn length(first: Offset, last: Offset) -> i64 {
    last.0 - first.0 + 1
}

fn cohort(first: Offset, last: Offset) -> u32 {
    u32::try_from(length(first, last)).unwrap_or(u32::MAX)
}
