//! A share partition's stored state: loading it, writing it, and the acknowledgements that wait for a write.
//!
//! One write is in flight at a time, and carries every change since the last one. A failed write is repeated until the
//! coordinator fences it; the acknowledgements that waited for it get an error, which means that their outcome is unknown.

use super::{Entry, RETRY_US, ShareContext, answer, describe, not_leader, not_loaded};
use crate::config::OffsetReset;
use crate::log::EpochStart;
use crate::mail::{ListOffset, Outbox, ShareOutcome};
use crate::metadata::Refusal;
use crate::mutation::bug::Bug;
use crate::shard::data::Partitions;
use crate::share::{Acknowledgement, Member, SharePartition, start_after_truncation};
use crate::share_state::{InitializeState, ReadState, StoredState, WriteState};
use crate::types::{Now, Offset, ReturnTo};
use crate::wire::ErrorCode;
use std::collections::VecDeque;

/// ListOffsets' names for the ends of a log.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
/// How often a share partition that stays loaded without members checks that its group still has that state.
const UNATTENDED_CHECK_US: u64 = 60_000_000;

#[derive(Default)]
pub(super) struct StateLink {
    load: Load,
    /// A fetch has arrived since the last load began.
    pub(super) is_requested: bool,
    state_epoch: i32,
    /// The window is not the coordinator's any more.
    pub(super) is_obsolete: bool,
    pub(super) is_write_queued: bool,
    /// The log's newest epoch as of the last change. At the time of the write, another broker may lead.
    log_epoch: Option<EpochStart>,
    /// Requests in ascending order of the version that they wait for.
    acknowledgements: VecDeque<(u64, ReturnTo)>,
    /// No load or write begins earlier.
    pub(super) retry_us: u64,
    /// The last load or write failed, which has been logged.
    is_failing: bool,
    /// When the last load began.
    loaded_us: u64,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Load {
    #[default]
    Needed,
    InFlight,
    Done,
}

impl StateLink {
    pub(super) fn is_loaded(&self) -> bool {
        self.load == Load::Done && !self.is_obsolete
    }

    /// Has the state read again before the next delivery. The window is kept if it still belongs to that state.
    pub(super) fn revalidate(&mut self) {
        if self.load == Load::Done {
            self.load = Load::Needed;
        }
    }

    /// Without members, nothing else would notice that the group was deleted or its offsets were reset.
    pub(super) fn revalidate_if_old(&mut self, now: Now) {
        if self.loaded_us + UNATTENDED_CHECK_US <= now.monotonic_us {
            self.revalidate();
        }
    }

    /// Has a request answered once the window's current version is stored.
    pub(super) fn await_write(&mut self, version: u64, from: ReturnTo) {
        self.acknowledgements.push_back((version, from));
    }

    pub(super) fn load_not_before(&mut self, retry_us: u64) {
        self.retry_us = retry_us;
    }
}

impl Entry {
    pub(super) fn is_state_in_flight(&self) -> bool {
        self.state.load == Load::InFlight
            || self.window.as_ref().is_some_and(SharePartition::is_writing)
    }

    pub(super) fn load_state(&mut self, context: &mut ShareContext<'_>) {
        // A load that fails is repeated only while a member asks.
        let is_wanted =
            || self.state.is_requested || self.window.is_some() || self.delivery.has_waiters();
        if self.state.load != Load::Needed
            || self.state.retry_us > context.now.monotonic_us
            || !is_wanted()
        {
            return;
        }
        (self.state.load, self.state.is_requested) = (Load::InFlight, false);
        self.state.loaded_us = context.now.monotonic_us;
        let call = ReadState {
            key: self.key.clone(),
            leader_epoch: self.leader_epoch,
        };
        let stored_start = self.window.as_ref().and_then(SharePartition::stored_start);
        self.call_leader(
            context.partitions,
            context.now,
            call,
            move |entry, partitions, now, result, _| match result {
                Ok(stored) => entry.on_state_read(partitions, now, stored, stored_start),
                Err(refusal) => entry.on_load_failed(partitions, now, &refusal),
            },
        );
    }

    /// `stored_start` is what this leader had stored when the read began.
    fn on_state_read(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        stored: StoredState,
        stored_start: Option<Offset>,
    ) {
        if let Some(window) = &self.window {
            // A group that is deleted and created again may reach the same state epoch.
            let starts = stored_start.unwrap_or(Offset::UNKNOWN)..=window.start();
            self.state.is_obsolete |= stored.state_epoch != self.state.state_epoch
                || !starts.contains(&stored.start_offset);
            return self.on_loaded();
        }
        let restart = partitions
            .by_id(self.key.partition)
            .filter(|partition| partition.leadership.leads())
            .and_then(|partition| {
                let log = partition.store.log();
                start_after_truncation(&stored, log.epochs(), log.log_start()..log.log_end())
            });
        if let Some(start_offset) = restart {
            let state_epoch = stored.state_epoch.saturating_add(1);
            return self.reset_state(partitions, now, state_epoch, start_offset);
        }
        self.state.state_epoch = stored.state_epoch;
        if stored.start_offset >= Offset(0) {
            let settings = self.settings.clone();
            self.window = Some(SharePartition::load(
                settings,
                stored.start_offset,
                &stored.batches,
                now.monotonic_us,
            ));
            return self.on_loaded();
        }
        let timestamp = match self.settings.offset_reset {
            OffsetReset::Latest => LATEST,
            OffsetReset::Earliest => EARLIEST,
            OffsetReset::ByDuration(ms) => now.wall.0.saturating_sub(ms).max(0),
        };
        self.find_start(partitions, now, timestamp);
    }

    /// Replaces the stored state and loads it again. Only a new state epoch lets a start offset fall.
    fn reset_state(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        state_epoch: i32,
        start_offset: Offset,
    ) {
        warn!(
            "the state of {} covers records that the log has lost: delivery starts again at offset {start_offset}",
            self.name(partitions)
        );
        let call = InitializeState {
            key: self.key.clone(),
            state_epoch,
            start_offset,
        };
        self.call_leader(
            partitions,
            now,
            call,
            |entry, partitions, now, result, _| match result {
                Ok(()) => {
                    (entry.state.load, entry.state.is_requested) = (Load::Needed, true);
                    entry.state.retry_us = now.monotonic_us + RETRY_US;
                }
                Err(refusal) => entry.on_load_failed(partitions, now, &refusal),
            },
        );
    }

    fn find_start(&mut self, partitions: &mut Partitions, now: Now, timestamp: i64) {
        let call = ListOffset {
            partition: self.key.partition,
            timestamp,
            isolation: self.isolation(),
        };
        // If no record is that new, those that arrive during the search are.
        let end = partitions
            .by_id(self.key.partition)
            .map(|it| it.store.log().bound(self.isolation()));
        self.call_leader(
            partitions,
            now,
            call,
            move |entry, partitions, now, result, _| {
                let start = result.and_then(|found| {
                    Some(found)
                        .filter(|it| it.0 >= 0)
                        .or(end)
                        .ok_or_else(not_leader)
                });
                match start {
                    Ok(start) => {
                        // A replica that has yet to answer may have earlier records.
                        let start = partitions
                            .by_id(entry.key.partition)
                            .and_then(|it| it.store.agreed_start().held_for_readers())
                            .filter(|held| timestamp != LATEST && start <= held.end)
                            .map_or(start, |held| held.start);
                        entry.window =
                            Some(SharePartition::starting_at(entry.settings.clone(), start));
                        entry.on_loaded();
                    }
                    Err(refusal) => entry.on_load_failed(partitions, now, &refusal),
                }
            },
        );
    }

    fn on_loaded(&mut self) {
        (
            self.state.load,
            self.state.is_failing,
            self.delivery.failure,
        ) = (Load::Done, false, None);
    }

    fn on_load_failed(&mut self, partitions: &Partitions, now: Now, refusal: &Refusal) {
        self.state.load = Load::Needed;
        self.on_failure(partitions, now, "load", refusal);
        // While the coordinator is unavailable, fetches find no records: clients take no such error for a partition.
        if let Some(refusal) = final_error(refusal) {
            self.state.is_obsolete |= self.window.is_some();
            self.delivery.fail(refusal);
        }
    }

    pub(super) fn acknowledge(
        &mut self,
        context: &mut ShareContext<'_>,
        from: ReturnTo,
        member: &Member,
        acknowledgements: &[Acknowledgement],
    ) {
        let result = match &mut self.window {
            Some(window) => {
                match window.acknowledge(member, acknowledgements, context.now.monotonic_us) {
                    Ok(_) if self.verifications.defers(window, from, acknowledgements) => return,
                    Ok(version)
                        if version > window.stored_version()
                            && !Bug::ShareAckBeforeWrite.is_planted() =>
                    {
                        return self.state.await_write(version, from);
                    }
                    result => result.map(drop),
                }
            }
            None => Err(not_loaded()),
        };
        self.answer_acknowledgement(from, result, context.out);
    }

    pub(super) fn fail_acknowledgements(&mut self, refusal: &Refusal, out: &mut Outbox) {
        while let Some((_, from)) = self.state.acknowledgements.pop_front() {
            self.answer_acknowledgement(from, Err(refusal.clone()), out);
        }
    }

    pub(super) fn answer_acknowledgement(
        &self,
        to: ReturnTo,
        result: Result<(), Refusal>,
        out: &mut Outbox,
    ) {
        answer(
            out,
            to,
            Some(self.settings.lock_duration_ms),
            ShareOutcome::Acknowledged(self.key.partition, result),
        );
    }

    /// Whether the caller has to queue a call of [`Entry::write_state`].
    pub(super) fn enqueue_write(&mut self, partitions: &Partitions, now: Now) -> bool {
        if !self
            .window
            .as_ref()
            .is_some_and(SharePartition::wants_write)
        {
            return false;
        }
        self.state.log_epoch = partitions
            .by_id(self.key.partition)
            .and_then(|it| it.store.log().epochs().entries().last().copied());
        self.state.retry_us <= now.monotonic_us
            && !std::mem::replace(&mut self.state.is_write_queued, true)
    }

    pub(super) fn write_state(&mut self, context: &mut ShareContext<'_>) {
        self.state.is_write_queued = false;
        let update = self
            .window
            .as_mut()
            .expect("only windows are written")
            .begin_write();
        let start_offset = update.start_offset;
        let call = WriteState {
            key: self.key.clone(),
            state_epoch: self.state.state_epoch,
            leader_epoch: self.leader_epoch,
            start_offset,
            delivery_complete_count: update.delivery_complete_count,
            batches: update.batches,
            log_epoch: self.state.log_epoch,
        };
        self.counters.state_writes += 1;
        self.call_leader(
            context.partitions,
            context.now,
            call,
            move |entry, partitions, now, result, out| {
                entry.on_written(partitions, now, result.map(|()| start_offset), out);
            },
        );
    }

    fn on_written(
        &mut self,
        partitions: &Partitions,
        now: Now,
        result: Result<Offset, Refusal>,
        out: &mut Outbox,
    ) {
        let window = self.window.as_mut().expect("only windows are written");
        window.end_write(result.as_ref().ok().copied(), now.monotonic_us);
        let stored_version = window.stored_version();
        let Err(refusal) = result else {
            self.state.is_failing = false;
            while let Some((_, from)) = self
                .state
                .acknowledgements
                .pop_front_if(|(version, _)| *version <= stored_version)
            {
                self.answer_acknowledgement(from, Ok(()), out);
            }
            return;
        };
        self.on_failure(partitions, now, "write", &refusal);
        let final_error = final_error(&refusal);
        self.state.is_obsolete |= final_error.is_some();
        let unknown = || {
            let why = format!(
                "The acknowledgement is not stored yet: {}",
                describe(&refusal)
            );
            Refusal::new(ErrorCode::COORDINATOR_NOT_AVAILABLE, why)
        };
        self.fail_acknowledgements(&final_error.unwrap_or_else(unknown), out);
    }

    fn on_failure(
        &mut self,
        partitions: &Partitions,
        now: Now,
        operation: &str,
        refusal: &Refusal,
    ) {
        self.state.retry_us = now.monotonic_us + RETRY_US;
        self.counters.state_failures += 1;
        if std::mem::replace(&mut self.state.is_failing, true) {
            return;
        }
        let (name, why) = (self.name(partitions), describe(refusal));
        // Any client can name a group that has no state, and fencing is the normal end of a leadership.
        if matches!(
            refusal.code,
            ErrorCode::INVALID_REQUEST
                | ErrorCode::FENCED_LEADER_EPOCH
                | ErrorCode::FENCED_STATE_EPOCH
        ) {
            debug!("failed to {operation} the state of {name}: {why}");
        } else {
            warn!("failed to {operation} the state of {name}, retrying: {why}");
        }
    }
}

/// What Kafka tells a member, if repeating the request to the coordinator is of no use.
fn final_error(refusal: &Refusal) -> Option<Refusal> {
    let code = match refusal.code {
        ErrorCode::FENCED_LEADER_EPOCH | ErrorCode::FENCED_STATE_EPOCH => {
            ErrorCode::NOT_LEADER_OR_FOLLOWER
        }
        ErrorCode::INVALID_REQUEST
        | ErrorCode::GROUP_ID_NOT_FOUND
        | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
        | ErrorCode::UNSUPPORTED_VERSION => ErrorCode::UNKNOWN_SERVER_ERROR,
        _ => return None,
    };
    Some(Refusal::new(
        code,
        format!("The share coordinator answered {}", describe(refusal)),
    ))
}
