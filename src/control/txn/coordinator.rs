//! The coordinator of one partition of `__transaction_state`: its transactional ids, held calls and timers.

use super::call::{Call, ListFilter, Listed, Reply, TopicPartition};
use super::records;
use super::state::{Decision, Outcome, Producer, State, Transaction};
use crate::mutation::{Mutation, planted};
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{Now, ReturnTo, Timestamp};
use crate::wire::ErrorCode;
use std::ops::Bound;
use std::sync::Arc;

/// How long after a decision calls are held for its markers. Held calls delay others on their connection, so a
/// transaction with an unreachable partition must not hold every retry.
pub(super) const HOLD_US: u64 = 250_000;

/// The pause before markers are resent after a failed append.
pub(super) const RESEND_BACKOFF_US: u64 = 1_000_000;

/// How many transactional ids one timeout examines, so that requests are served in between.
pub(super) const IDS_PER_TURN: usize = 1000;
const TURN_PAUSE_US: u64 = 1000;

/// Room for the batch header, the record's framing, and the tagged fields that later states add.
const RECORD_OVERHEAD_BYTES: usize = 128;

/// The coordinator's settings.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// `transactional.id.expiration.ms`.
    pub id_expiration_ms: i64,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`.
    pub timeout_check_ms: u64,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`.
    pub expiration_check_ms: u64,
    /// The largest batch that the log accepts.
    pub batch_bytes_max: usize,
}

/// The inputs of a decision besides the coordinator's own state.
#[derive(Clone, Copy)]
pub struct Context {
    pub now: Now,
    /// The finalized level of `transaction.version`.
    pub cluster_version: i16,
}

/// The result of an event. Replies and markers wait until its records and all earlier ones are committed.
#[derive(Default, Debug)]
pub struct Step {
    /// Keys and values. Each record is a complete state, so they need not share a batch.
    pub records: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    pub replies: Vec<(ReturnTo, Reply)>,
    pub markers: Vec<Markers>,
}

/// The markers of a prepared transaction. [`Coordinator::on_markers_written`] takes the result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Markers {
    pub transactional_id: Arc<str>,
    pub producer: Producer,
    pub outcome: Outcome,
    pub transaction_version: i16,
    pub partitions: Vec<TopicPartition>,
}

/// The calls that wait for a prepared transaction to complete.
#[derive(Debug)]
struct Hold {
    until_us: u64,
    calls: Vec<(ReturnTo, Call)>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Timer {
    EndHold,
    ResendMarkers,
}

/// See the module.
#[derive(Debug)]
pub struct Coordinator {
    config: Config,
    pub(super) transactions: SortedMap<Arc<str>, Transaction>,
    /// Ongoing transactions by the time at which they time out.
    deadlines: SortedSet<(Timestamp, Arc<str>)>,
    holds: SortedMap<Arc<str>, Hold>,
    timers: SortedSet<(u64, Timer, Arc<str>)>,
    timeout_check_us: u64,
    expiration_check_us: u64,
    /// The last id that the running expiration pass has examined.
    expiration_cursor: Option<Arc<str>>,
    /// An append has failed. Completing transactions right after the reload would fail again, in a tight loop.
    is_reloading: bool,
}

impl Coordinator {
    pub fn new(config: Config) -> Coordinator {
        Coordinator {
            config,
            transactions: SortedMap::new(),
            deadlines: SortedSet::new(),
            holds: SortedMap::new(),
            timers: SortedSet::new(),
            timeout_check_us: 0,
            expiration_check_us: 0,
            expiration_cursor: None,
            is_reloading: false,
        }
    }

    pub fn configure(&mut self, config: Config) {
        self.config = config;
    }

    /// Applies a record while the log is loaded. A malformed one changes nothing.
    pub fn replay(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), String> {
        let id = records::decode_key(key)?;
        self.apply(&id, value.map(records::decode_value).transpose()?);
        Ok(())
    }

    /// Resumes prepared transactions. Producers get one check interval to end those that timed out meanwhile.
    pub fn loaded(&mut self, context: Context) -> Step {
        let now_us = context.now.monotonic_us;
        self.timeout_check_us = now_us + self.config.timeout_check_ms * 1000;
        self.expiration_check_us = now_us + self.config.expiration_check_ms * 1000;
        let prepared = self
            .transactions
            .iter()
            .filter(|(_, transaction)| matches!(transaction.state, State::Prepare(_)));
        let prepared: Vec<Arc<str>> = prepared.map(|(id, _)| id.clone()).collect();
        let mut step = Step::default();
        for id in prepared {
            if planted(Mutation::MarkerLostAtCrash) {
                self.complete(context, &id, &mut step);
            } else if self.is_reloading {
                self.timers
                    .insert((now_us + RESEND_BACKOFF_US, Timer::ResendMarkers, id));
            } else {
                self.send_markers(context, &id, &mut step);
            }
        }
        step
    }

    /// Forgets all state, and returns the replies to the held calls.
    pub fn unload(&mut self) -> Vec<(ReturnTo, Reply)> {
        let unloaded = std::mem::replace(self, Coordinator::new(self.config));
        self.is_reloading = true;
        let held = unloaded.holds.into_values().flat_map(|hold| hold.calls);
        held.map(|(caller, call)| (caller, call.refuse(ErrorCode::NOT_COORDINATOR)))
            .collect()
    }

    /// Answers a call in this step or a later one.
    pub fn handle(&mut self, context: Context, caller: ReturnTo, call: Call) -> Step {
        let mut step = Step::default();
        self.dispatch(context, caller, call, &mut step);
        step
    }

    /// Completes a transaction after every partition has answered its marker. A fenced coordinator leaves it prepared
    /// for its successor.
    pub fn on_markers_written(
        &mut self,
        context: Context,
        id: &Arc<str>,
        producer: Producer,
        result: Result<(), ErrorCode>,
    ) -> Step {
        let mut step = Step::default();
        if self
            .transactions
            .get(id)
            .is_none_or(|transaction| transaction.producer != producer)
        {
            return step;
        }
        // A partition with a newer producer epoch will never accept this marker.
        if matches!(result, Ok(()) | Err(ErrorCode::INVALID_PRODUCER_EPOCH)) {
            self.complete(context, id, &mut step);
        }
        step
    }

    /// When [`Coordinator::handle_timeout`] is due, in microseconds on the monotonic clock.
    pub fn poll_timeout(&self) -> Option<u64> {
        let due_us = [
            self.timers.first().map(|(due_us, ..)| *due_us),
            (!self.deadlines.is_empty()).then_some(self.timeout_check_us),
            (!self.transactions.is_empty()).then_some(self.expiration_check_us),
        ];
        due_us.into_iter().flatten().min()
    }

    pub fn handle_timeout(&mut self, context: Context) -> Step {
        let now_us = context.now.monotonic_us;
        let mut step = Step::default();
        while self
            .timers
            .first()
            .is_some_and(|(due_us, ..)| *due_us <= now_us)
            && let Some((_, timer, id)) = self.timers.pop_first()
        {
            match timer {
                Timer::EndHold => self.release_held_calls(context, &id, &mut step),
                Timer::ResendMarkers => step.markers.extend(self.markers(&id)),
            }
        }
        if self.timeout_check_us <= now_us {
            self.abort_timed_out(context, &mut step);
        }
        if self.expiration_check_us <= now_us {
            self.expire_ids(context, &mut step);
        }
        step
    }

    pub fn id_count(&self) -> usize {
        self.transactions.len()
    }

    /// Its ongoing transactions by deadline and id, after that one. Idle ids may number millions, and are not visited.
    pub fn ongoing_transactions<'a>(
        &'a self,
        after: Option<&(Timestamp, Arc<str>)>,
    ) -> impl Iterator<Item = (&'a (Timestamp, Arc<str>), super::Described)> + use<'a> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let keys = self.deadlines.range((from, Bound::Unbounded));
        keys.filter_map(|key| Some((key, self.describe(&key.1)?)))
    }

    pub fn describe(&self, transactional_id: &str) -> Option<super::Described> {
        Some(self.transactions.get(transactional_id)?.describe())
    }

    /// Those of the next `limit` transactional ids after `after` that pass every filter. Also returns the last id that
    /// it has looked at, unless none is left.
    pub fn list_page(
        &self,
        filter: &ListFilter,
        after: Option<&str>,
        limit: usize,
    ) -> (Vec<Listed>, Option<Arc<str>>) {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut rest = self.transactions.range::<str, _>((from, Bound::Unbounded));
        let (mut page, mut last) = (Vec::new(), None);
        for (id, transaction) in rest.by_ref().take(limit) {
            last = Some(id);
            let (producer_id, state) = (transaction.producer.id, transaction.state);
            if (filter.states.as_ref()).is_none_or(|states| states.contains(&state))
                && (filter.producer_ids.as_ref()).is_none_or(|ids| ids.contains(&producer_id))
                && (filter.started_before).is_none_or(|time| transaction.started < time)
            {
                page.push(Listed {
                    transactional_id: id.clone(),
                    producer_id,
                    state,
                });
            }
        }
        (page, rest.next().and(last).cloned())
    }

    fn dispatch(&mut self, context: Context, caller: ReturnTo, call: Call, step: &mut Step) {
        let reply = match self.execute(context, &call, step) {
            Ok(reply) => reply,
            Err(error) => {
                if error == ErrorCode::CONCURRENT_TRANSACTIONS
                    && let Some(hold) = self.holds.get_mut(call.transactional_id())
                {
                    return hold.calls.push((caller, call));
                }
                call.refuse(error)
            }
        };
        step.replies.push((caller, reply));
    }

    fn execute(
        &mut self,
        context: Context,
        call: &Call,
        step: &mut Step,
    ) -> Result<Reply, ErrorCode> {
        let (id, now) = (call.transactional_id(), context.now.wall);
        let stored = self.transactions.get(id);
        // A prepared transaction has only one future, so calls are decided against that.
        let completed = stored.and_then(|transaction| transaction.completed(now));
        let decision = match (call, completed.as_ref().or(stored)) {
            (Call::Describe(_), _) => {
                let stored = stored.ok_or(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND)?;
                Decision::Reply(Reply::Described(Ok(stored.describe())))
            }
            (Call::InitProducer(call), None) => Transaction::create(call, now),
            (_, None) => return Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING),
            (Call::InitProducer(call), Some(current)) => {
                current.init_producer(call, context.cluster_version, now)?
            }
            (Call::AddPartitions(call), Some(current)) => current.add_partitions(call, now)?,
            (Call::End(call), Some(current)) => current.end(call, now)?,
        };
        match decision {
            Decision::Reply(reply) => Ok(reply),
            _ if completed.is_some() => Err(ErrorCode::CONCURRENT_TRANSACTIONS),
            Decision::Write(next, reply) => self.write(context, id, next, step).map(|()| reply),
            Decision::AbortFirst(next) => {
                self.write(context, id, next, step)?;
                Err(ErrorCode::CONCURRENT_TRANSACTIONS)
            }
        }
    }

    /// Writes and applies a transition. Only a growing transaction is refused for its size: all can be ended.
    fn write(
        &mut self,
        context: Context,
        id: &Arc<str>,
        next: Transaction,
        step: &mut Step,
    ) -> Result<(), ErrorCode> {
        let (Ok(key), Ok(value)) = (
            records::encode_key(id),
            records::encode_value(&next, context.cluster_version),
        ) else {
            return Err(ErrorCode::INVALID_REQUEST);
        };
        let state = next.state;
        if state == State::Ongoing
            && key.len() + value.len() + RECORD_OVERHEAD_BYTES > self.config.batch_bytes_max
        {
            return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
        }
        step.records.push((key, Some(value)));
        self.apply(id, Some(next));
        if matches!(state, State::Prepare(_)) {
            self.send_markers(context, id, step);
        }
        Ok(())
    }

    /// Writes a transition that no client waits for.
    fn write_or_log(
        &mut self,
        context: Context,
        id: &Arc<str>,
        next: Transaction,
        step: &mut Step,
    ) {
        let state = next.state.name();
        if let Err(error) = self.write(context, id, next, step) {
            error!(
                "failed to write state {state} of transactional id {id:?}: {}",
                error.name()
            );
        }
    }

    fn apply(&mut self, id: &Arc<str>, next: Option<Transaction>) {
        let deadline = next.as_ref().and_then(Transaction::deadline);
        let previous = match next {
            Some(next) => self.transactions.insert(id.clone(), next),
            None => self.transactions.remove(id),
        };
        if let Some(deadline) = previous.as_ref().and_then(Transaction::deadline) {
            self.deadlines.remove(&(deadline, id.clone()));
        }
        if let Some(deadline) = deadline {
            self.deadlines.insert((deadline, id.clone()));
        }
    }

    fn markers(&self, id: &Arc<str>) -> Option<Markers> {
        let transaction = self.transactions.get(id)?;
        let State::Prepare(outcome) = transaction.state else {
            return None;
        };
        Some(Markers {
            transactional_id: id.clone(),
            producer: transaction.producer,
            outcome,
            transaction_version: transaction.client_version,
            partitions: transaction.partitions.clone(),
        })
    }

    fn send_markers(&mut self, context: Context, id: &Arc<str>, step: &mut Step) {
        step.markers.extend(self.markers(id));
        let until_us = context.now.monotonic_us + HOLD_US;
        let replaced = self.holds.insert(
            id.clone(),
            Hold {
                until_us,
                calls: Vec::new(),
            },
        );
        debug_assert!(replaced.is_none(), "a hold ends with its transaction");
        self.timers.insert((until_us, Timer::EndHold, id.clone()));
    }

    fn complete(&mut self, context: Context, id: &Arc<str>, step: &mut Step) {
        let transaction = self.transactions.get(id);
        if let Some(next) = transaction.and_then(|prepared| prepared.completed(context.now.wall)) {
            self.write_or_log(context, id, next, step);
            self.release_held_calls(context, id, step);
        }
    }

    /// Decides the held calls again, in order. They fail if the transaction is still prepared.
    fn release_held_calls(&mut self, context: Context, id: &Arc<str>, step: &mut Step) {
        let Some(hold) = self.holds.remove(id) else {
            return;
        };
        self.timers
            .remove(&(hold.until_us, Timer::EndHold, id.clone()));
        for (caller, call) in hold.calls {
            self.dispatch(context, caller, call, step);
        }
    }

    fn abort_timed_out(&mut self, context: Context, step: &mut Step) {
        let now = context.now;
        let overdue = self
            .deadlines
            .iter()
            .take_while(|(deadline, _)| *deadline < now.wall);
        let overdue: Vec<Arc<str>> = overdue
            .take(IDS_PER_TURN)
            .map(|(_, id)| id.clone())
            .collect();
        self.timeout_check_us = next_check_us(
            now,
            overdue.len() == IDS_PER_TURN,
            self.config.timeout_check_ms,
        );
        for id in overdue {
            let next = self.transactions[&id].fence(context.cluster_version, now.wall);
            info!(
                "aborting the transaction of {id:?}: its timeout of {} ms has passed",
                next.timeout_ms
            );
            self.write_or_log(context, &id, next, step);
        }
    }

    fn expire_ids(&mut self, context: Context, step: &mut Step) {
        let cursor = self.expiration_cursor.take();
        let from = cursor.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let remaining = self.transactions.range::<str, _>((from, Bound::Unbounded));
        let mut expired = Vec::new();
        for (count, (id, transaction)) in (1..=IDS_PER_TURN).zip(remaining) {
            if transaction.has_expired(context.now.wall, self.config.id_expiration_ms) {
                expired.push(id.clone());
            }
            if count == IDS_PER_TURN {
                self.expiration_cursor = Some(id.clone());
            }
        }
        self.expiration_check_us = next_check_us(
            context.now,
            self.expiration_cursor.is_some(),
            self.config.expiration_check_ms,
        );
        for id in expired {
            if let Ok(key) = records::encode_key(&id) {
                step.records.push((key, None));
                self.apply(&id, None);
            }
        }
    }
}

fn next_check_us(now: Now, has_more: bool, interval_ms: u64) -> u64 {
    now.monotonic_us
        + if has_more {
            TURN_PAUSE_US
        } else {
            interval_ms * 1000
        }
}
