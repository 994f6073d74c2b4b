//! Runs requests: a read catches up and answers, and a write also appends its decision until it is committed.

use crate::config::Compatibility;
use crate::decide::{Context, Plan};
use crate::failure::{Code, Failure, Result};
use crate::follower::{Follower, Outcome, Position, Snapshot, Ticket};
use crate::host::{AppendError, Caller, NewRecord, SchemasTopic, TopicError};
use crate::limits::{BACKOFF_MAX, BATCH_BYTES_MAX, OUTAGES_PER_TIMEOUT, RECORD_OVERHEAD_BYTES};
use crate::memory::{Allowance, Budgets};
use crate::state::State;
use millstream_client::internal::{Deadline, lock};
use millstream_schemas::SchemaId;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

/// The target of the broker's audit log.
const AUDIT: &str = "millstream::audit";

type Decision<'a, T> = &'a dyn Fn(&Context<'_>) -> Result<T>;

/// What a broker's properties decide.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The level of subjects for which none is configured.
    pub compatibility: Compatibility,
    /// How long a request may take to arrive, and then to be answered. A call to the topic may outlast it.
    pub timeout: Duration,
    /// The memory for the state and for requests.
    pub budgets: Budgets,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            compatibility: Compatibility::default(),
            timeout: Duration::from_secs(10),
            budgets: Budgets::new(usize::MAX, None),
        }
    }
}

/// The size of this broker's copy of the state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stats {
    /// Subjects, including the soft-deleted ones.
    pub subjects: usize,
    /// Versions of all subjects.
    pub versions: usize,
    /// Distinct ids.
    pub schemas: usize,
    /// Memory, by estimate.
    pub bytes: usize,
    /// Records that are damaged, void or not supported.
    pub skipped_records: u64,
    /// The budget of the state, if it is used up.
    pub exhausted_bytes: Option<usize>,
    /// The offset after the last applied record.
    pub next_offset: i64,
    /// It grows with each change of the state.
    pub generation: u64,
    /// Whether the whole topic has been read since the start, or since the state had to be rebuilt.
    pub is_loaded: bool,
}

/// One broker's registry.
pub struct Registry {
    follower: Follower,
    timeout: Duration,
    /// Held while a request appends. This broker's other writes would only conflict with it.
    writer: Mutex<()>,
    /// Held by the one request that waits for the end of an outage. More would occupy the threads for known schemas.
    outage_waiter: Mutex<()>,
    pub(crate) budgets: Budgets,
}

/// A request from the moment of its arrival.
pub(crate) struct Visit {
    caller: Arc<dyn Caller>,
    ticket: Ticket,
    pub deadline: Deadline,
    budgets: Budgets,
    /// Whether it runs on the thread for large requests.
    pub is_large: bool,
}

impl Visit {
    fn decide<T>(&self, state: &State, decide: Decision<'_, T>) -> Result<T> {
        let work_bytes = match self.is_large {
            true => self.budgets.large_work(state.bytes()),
            false => self.budgets.shared_work,
        };
        let allowance = Allowance::new(self.budgets.state, work_bytes);
        let is_late = || self.deadline.left().is_none();
        let result = decide(&Context::new(state, &allowance, &*self.caller, &is_late));
        let Some(bytes) = allowance.refused_bytes() else {
            return result;
        };
        let code = if self.is_large {
            Code::SchemaTooLarge
        } else {
            Code::NeedsMemory
        };
        Err(code.because(format!(
            "The request may need {} MiB of memory, but this broker has {} MiB for it",
            bytes.div_ceil(1 << 20),
            work_bytes >> 20
        )))
    }
}

/// Whether a result from a state that may be outdated is returned. No refusal is.
fn stands<T>(result: &Result<T>) -> bool {
    result
        .as_ref()
        .err()
        .is_none_or(|it| it.code == Code::NeedsMemory)
}

/// Growing pauses between attempts.
struct Backoff(Duration);

impl Backoff {
    fn new() -> Backoff {
        Backoff(Duration::from_millis(1))
    }

    /// Returns false if there is no time for another attempt.
    fn pause(&mut self, deadline: Deadline) -> bool {
        let has_time = deadline.left().is_some_and(|left| left > self.0);
        if has_time {
            thread::sleep(self.0);
            self.0 = BACKOFF_MAX.min(2 * self.0);
        }
        has_time
    }
}

impl Registry {
    /// Reads nothing yet.
    pub fn new(topic: Box<dyn SchemasTopic>, settings: Settings) -> Arc<Registry> {
        Arc::new(Registry {
            follower: Follower::new(
                topic,
                settings.compatibility,
                settings.budgets,
                settings.timeout / OUTAGES_PER_TIMEOUT,
            ),
            timeout: settings.timeout,
            writer: Mutex::default(),
            outage_waiter: Mutex::default(),
            budgets: settings.budgets,
        })
    }

    /// Catches up once. A broker calls it at startup and then about once a second, so that its registry knows the ids
    /// when the topic becomes unavailable, and notices when it is back.
    ///
    /// # Errors
    /// If the topic cannot be read. That has been logged.
    pub fn follow(&self) -> std::result::Result<(), TopicError> {
        if self.follower.patience().is_some() {
            self.follower.check_for_repair();
        }
        self.follower
            .catch_up(self.follower.ticket(), Deadline::after(self.timeout))?;
        // This covers the ids of other registries and releases, and those that were given without a controller.
        let Snapshot {
            state, position, ..
        } = self.follower.snapshot();
        if position.topic_id.is_some() && state.highest_id() > 0 {
            self.follower
                .topic
                .raise_id_floor(state.highest_id().saturating_add(1), false);
        }
        Ok(())
    }

    /// As far as the topic has been read.
    pub fn stats(&self) -> Stats {
        let snapshot = self.follower.snapshot();
        let (subjects, versions, schemas) = snapshot.state.counts();
        let is_full = snapshot.state.bytes() >= self.budgets.state || self.follower.is_oversized();
        Stats {
            subjects,
            versions,
            schemas,
            bytes: snapshot.state.bytes(),
            skipped_records: snapshot.skipped_records,
            exhausted_bytes: is_full.then_some(self.budgets.state),
            next_offset: snapshot.position.next_offset,
            generation: snapshot.position.generation,
            is_loaded: snapshot.is_loaded,
        }
    }

    /// The numbers and GUIDs of a subject's versions, as far as the topic has been read. Soft-deleted ones count, because
    /// running serializers have cached them. It waits while records are applied, so a shard must not call it. `None` while
    /// the state is being loaded.
    pub fn ids_of(&self, subject: &str) -> Option<Vec<SchemaId>> {
        let Snapshot {
            state, is_loaded, ..
        } = self.follower.snapshot();
        let versions = state.versions(state.resolve_alias(subject)).iter();
        let ids = versions.flat_map(|it| [SchemaId::Number(it.id), SchemaId::Guid(it.schema.guid)]);
        is_loaded.then(|| ids.collect())
    }

    pub(crate) fn cluster_id(&self) -> Result<String> {
        self.follower
            .topic
            .cluster_id()
            .map_err(|error| Code::Store.because(error.0))
    }

    /// Waits without a thread while the topic is briefly unavailable. Returns whether it was, and is back in time.
    pub(crate) async fn await_recovery(&self, deadline: Deadline) -> bool {
        let mut has_waited = false;
        while self.follower.is_briefly_unavailable() {
            if deadline.left().is_none_or(|left| left <= BACKOFF_MAX) {
                return false;
            }
            tokio::time::sleep(BACKOFF_MAX).await;
            has_waited = true;
        }
        has_waited && self.follower.patience().is_some()
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    pub(crate) fn visit(&self, caller: Arc<dyn Caller>) -> Visit {
        Visit {
            caller,
            ticket: self.follower.ticket(),
            deadline: Deadline::after(self.timeout),
            budgets: self.budgets,
            is_large: false,
        }
    }

    /// Answers from a state that has every change that was committed before the request arrived.
    pub(crate) fn read<T>(&self, visit: &Visit, answer: Decision<'_, T>) -> Result<T> {
        visit.decide(&self.current(visit.ticket, visit.deadline)?.state, answer)
    }

    /// The same, but while the topic is unavailable any success will do, because the meaning of an id never changes.
    pub(crate) fn read_id<T>(&self, visit: &Visit, answer: Decision<'_, T>) -> Result<T> {
        let patience = self.follower.patience().filter(|_| self.stats().is_loaded);
        let is_current =
            patience.is_some_and(|it| self.follower.catch_up(visit.ticket, it).is_ok());
        let snapshot = self.follower.snapshot();
        if snapshot.is_loaded {
            let result = visit.decide(&snapshot.state, answer);
            if is_current || stands(&result) {
                return result;
            }
        }
        drop(snapshot);
        self.read(visit, answer)
    }

    /// Like [`Registry::read`], for an answer that only a deletion or a setting makes wrong. During an outage, any success will do.
    pub(crate) fn read_known<T>(&self, visit: &Visit, answer: Decision<'_, T>) -> Result<T> {
        self.decide_in_outage(visit, answer)
            .unwrap_or_else(|| self.read(visit, answer))
    }

    /// Writes a registration, whose answer comes with its id. One that changes nothing also succeeds during an outage.
    pub(crate) fn register<T>(
        &self,
        visit: &Visit,
        decide: Decision<'_, Plan<(i32, T)>>,
    ) -> Result<T> {
        if let Some(plan) = self.decide_in_outage(visit, decide).transpose()?
            && plan.records.is_empty()
        {
            return Ok(plan.answer.1);
        }
        let (id, answer) = self.append(visit, decide, &|| {})?;
        self.follower
            .topic
            .raise_id_floor(id.saturating_add(1), true);
        Ok(answer)
    }

    /// Writes any other change. It is read back at once, so that this broker does not contradict it during an outage.
    pub(crate) fn write<T>(&self, visit: &Visit, decide: Decision<'_, Plan<T>>) -> Result<T> {
        self.append(visit, decide, &|| {
            self.follower.invalidate();
            let _ = self
                .follower
                .catch_up(self.follower.ticket(), visit.deadline);
        })
    }

    /// Waits for a round or an outage, and in an outage decides on the last known state.
    fn decide_in_outage<T>(&self, visit: &Visit, decide: Decision<'_, T>) -> Option<Result<T>> {
        let (mut ticket, mut backoff) = (visit.ticket, Backoff::new());
        while self.follower.outage().is_none() {
            if self.follower.catch_up(ticket, visit.deadline).is_ok() {
                return None;
            }
            ticket = self.follower.ticket();
            if !backoff.pause(visit.deadline) {
                break;
            }
        }
        Some(visit.decide(&self.follower.last_known()?.state, decide)).filter(stands)
    }

    /// Answers once the decision's records are committed directly after those that it was based on.
    fn append<T>(
        &self,
        visit: &Visit,
        decide: Decision<'_, Plan<T>>,
        on_commit: &dyn Fn(),
    ) -> Result<T> {
        let plan_on = |snapshot: Snapshot| -> Result<_> {
            let Snapshot {
                state, position, ..
            } = snapshot;
            Ok((position, state.highest_id(), visit.decide(&state, decide)?))
        };
        let (mut position, mut highest_id, mut plan) =
            plan_on(self.current(visit.ticket, visit.deadline)?)?;
        if plan.records.is_empty() {
            return Ok(plan.answer);
        }
        let _turn = lock(&self.writer);
        let mut is_first = true;
        loop {
            if visit.deadline.left().is_none() {
                return Err(Code::Timeout.because("The request timed out behind other changes"));
            }
            if std::mem::take(&mut is_first) {
                self.check_alone()?;
                self.follower
                    .topic
                    .check_writable()
                    .map_err(|error| unwritable(&error.0))?;
            }
            let snapshot = self.current(self.follower.ticket(), visit.deadline)?;
            // The id floor may rise without a new record.
            if snapshot.position == position && snapshot.state.highest_id() == highest_id {
                drop(snapshot);
            } else {
                (position, highest_id, plan) = plan_on(snapshot)?;
            }
            if plan.records.is_empty() {
                return Ok(plan.answer);
            }
            if self.commit(position, &plan.records, visit.deadline)? {
                let (user, summary) = (visit.caller.name(), plan.summary);
                tracing::info!(target: AUDIT, "audit: schema registry user {user:?} {summary}");
                on_commit();
                return Ok(plan.answer);
            }
        }
    }

    fn check_alone(&self) -> Result<()> {
        match self.follower.topic.other_registry() {
            Ok(None) => Ok(()),
            Ok(Some(sign)) => Err(Code::NotPermitted.because(format!(
                "This registry is read-only while another one is active: {sign}"
            ))),
            Err(error) => Err(Code::Store.because(format!(
                "Nothing was changed; try again. A write needs every group coordinator, to rule out another registry: {error}"
            ))),
        }
    }

    /// Returns false if the log has moved on without the records.
    ///
    /// Repeating an append is safe: all attempts expect the same offset, so at most one succeeds.
    fn commit(
        &self,
        position: Position,
        records: &[NewRecord],
        deadline: Deadline,
    ) -> Result<bool> {
        check_size(records)?;
        if !self.follower.watch(position, records) {
            return Ok(false);
        }
        let unknown = |cause: &str| {
            Code::Timeout.because(format!("The change may or may not have been made: {cause}"))
        };
        let mut backoff = Backoff::new();
        let mut may_be_appended = false;
        loop {
            let cause = match self.follower.topic.append(position.next_offset, records) {
                Ok(()) => return Ok(true),
                Err(AppendError::Refused(cause)) if !may_be_appended => {
                    return Err(unwritable(&cause));
                }
                Err(AppendError::Refused(cause) | AppendError::Unknown(cause)) => cause,
                Err(AppendError::Conflict) => {
                    "the registry's topic ends with uncommitted records".into()
                }
            };
            may_be_appended = true;
            self.current(self.follower.ticket(), deadline)
                .map_err(|failure| unknown(&failure.message))?;
            match self.follower.outcome(position) {
                Outcome::Committed => return Ok(true),
                Outcome::Lost => return Ok(false),
                Outcome::Unknown => return Err(unknown("its place in the log has been compacted")),
                Outcome::Open if backoff.pause(deadline) => {}
                Outcome::Open => return Err(unknown(&cause)),
            }
        }
    }

    /// A state that has every change that was committed before the ticket was taken.
    fn current(&self, mut ticket: Ticket, deadline: Deadline) -> Result<Snapshot> {
        let unreadable =
            |error| Code::Store.because(format!("The registry's topic cannot be read: {error}"));
        let (mut backoff, mut waiter) = (Backoff::new(), None);
        loop {
            if waiter.is_none()
                && let Some(error) = self.follower.outage()
            {
                waiter = Some(
                    self.outage_waiter
                        .try_lock()
                        .map_err(|_| unreadable(error))?,
                );
            }
            let error = match self
                .follower
                .catch_up(ticket, deadline)
                .map(|()| self.follower.snapshot())
            {
                Ok(snapshot) if snapshot.is_loaded => return Ok(snapshot),
                Ok(_) => TopicError("it is being loaded again".into()),
                Err(error) => error,
            };
            ticket = self.follower.ticket();
            if !backoff.pause(deadline) {
                return Err(unreadable(error));
            }
        }
    }
}

fn unwritable(cause: &str) -> Failure {
    Code::Store.because(format!("The registry's topic cannot be written: {cause}"))
}

fn check_size(records: &[NewRecord]) -> Result<()> {
    let size = |it: &NewRecord| {
        RECORD_OVERHEAD_BYTES + it.key.len() + it.value.as_ref().map_or(0, Vec::len)
    };
    if records.iter().any(|record| size(record) > BATCH_BYTES_MAX) {
        let message =
            format!("The schema is too large: its record may have {BATCH_BYTES_MAX} bytes");
        return Err(Code::SchemaTooLarge.because(message));
    }
    if records.iter().map(size).sum::<usize>() > BATCH_BYTES_MAX {
        return Err(Code::NotPermitted.because(format!(
            "The change needs more than {BATCH_BYTES_MAX} bytes of records; first delete some versions permanently"
        )));
    }
    Ok(())
}
