//! The callers of the leader channel that wait with a continuation and a deadline.

use super::selection::select_records;
use super::{LeaderChannel, LeaderRequest, Payload};
use crate::batch::Header;
use crate::controller::internal_topics::share_state_log;
use crate::io::{FileRange, Loan, Semaphore};
use crate::job::{Job, jobs};
use crate::mail::{
    CreateTopic, FetchedBatches, LeaderAsk, LeaderCall, LeaderOutcome, LeaderReply, LeaderResult,
    Outbox, Selection,
};
use crate::metadata::Refusal;
use crate::shard::data::Partitions;
use crate::shard_env::{Service, ShardEnv};
use crate::share_state;
use crate::sorted::{SortedMap, SortedSet};
use crate::store::files::{decode_batches, read_range};
use crate::types::{Now, PartitionIndex};
use crate::wire::ErrorCode;
use std::any::Any;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

/// The longest backoff between the attempts of a call.
const BACKOFF_US_MAX: u64 = 100_000;
/// The retries of a call while the broker shuts down, which the caller's client must not hold up.
const RETRIES_WHEN_LEAVING: u32 = 2;
/// How often the controller is asked for a missing `__share_group_state`.
const CREATE_INTERVAL_MS: u64 = 1_000;
/// A fetch ends with the batch that takes its decompressed records beyond this size.
const DECODED_BYTES_MAX: usize = 16 << 20;
/// The memory of a shard for records that are being copied from one partition to another.
const COPY_BYTES_MAX: usize = 64 << 20;

/// Takes the shard and the outcomes of a caller's calls.
type Continuation =
    Box<dyn FnOnce(&mut dyn Any, Now, Vec<LeaderOutcome>, &mut Outbox) + Send + Sync>;

#[derive(Default)]
pub(super) struct Callers {
    /// By ticket.
    waiting: SortedMap<u64, Caller>,
    /// Their deadlines and tickets.
    deadlines: SortedSet<(u64, u64)>,
    finished: Vec<Caller>,
    /// Made by the first copy.
    copy_memory: Option<Semaphore>,
    /// Those that wait for that memory, in the order of their loans.
    borrowers: VecDeque<(Arc<Loan>, Caller)>,
    create_again_us: u64,
    /// Why `__share_group_state` could not be created last time.
    creation_failure: Option<String>,
}

pub(crate) struct Caller {
    /// For each call, the outcome of its last attempt.
    outcomes: Vec<Option<LeaderOutcome>>,
    /// Calls that are not final.
    missing: usize,
    deadline_us: u64,
    then: Continuation,
}

impl Caller {
    pub(crate) fn resume(self, shard: &mut dyn Any, now: Now, out: &mut Outbox) {
        let timed_out = || super::outcome_of(ErrorCode::REQUEST_TIMED_OUT);
        let outcomes = self.outcomes.into_iter();
        let outcomes = outcomes.map(|outcome| outcome.unwrap_or_else(timed_out));
        (self.then)(shard, now, outcomes.collect(), out);
    }
}

impl Callers {
    pub(super) fn waits_for(&self, ticket: u64) -> bool {
        self.waiting.contains_key(&ticket)
    }

    pub(super) fn poll_timeout(&self) -> Option<u64> {
        self.deadlines.first().map(|(deadline_us, _)| *deadline_us)
    }

    /// Finishes those whose time is over. Returns whether there were any.
    pub(super) fn expire(&mut self, now: Now) -> bool {
        let before = self.finished.len();
        while let Some((deadline_us, ticket)) = self.deadlines.first().copied()
            && deadline_us <= now.monotonic_us
        {
            self.finish(ticket);
        }
        self.finished.len() > before
    }

    fn finish(&mut self, ticket: u64) {
        let caller = self.waiting.remove(&ticket).expect("it is waiting");
        self.deadlines.remove(&(caller.deadline_us, ticket));
        self.finished.push(caller);
    }
}

impl Partitions {
    /// Calls a partition's leader, and retries for `timeout_ms` at most. Then `then` runs, unless the shard has stopped.
    pub(crate) fn call_leader<C: LeaderCall, S: Service>(
        &mut self,
        now: Now,
        call: C,
        timeout_ms: u64,
        then: impl FnOnce(&mut S, &mut S::Context, Now, LeaderResult<C>, &mut Outbox)
        + Send
        + Sync
        + 'static,
    ) {
        self.call_leaders::<C, S>(
            now,
            vec![call],
            timeout_ms,
            |service, context, now, mut results, out| {
                let result = results.pop().expect("one call has one result");
                then(service, context, now, result, out)
            },
        );
    }

    /// The same for several calls, whose results come together and in the same order.
    pub(crate) fn call_leaders<C: LeaderCall, S: Service>(
        &mut self,
        now: Now,
        calls: Vec<C>,
        timeout_ms: u64,
        then: impl FnOnce(&mut S, &mut S::Context, Now, Vec<LeaderResult<C>>, &mut Outbox)
        + Send
        + Sync
        + 'static,
    ) {
        let asks = calls.into_iter().map(C::into_ask).collect();
        let (leaders, env) = self.leader_channel_with_env();
        leaders.call(env, now, asks, timeout_ms, |shard, now, outcomes, out| {
            S::resume(shard, now, out, |service, context, out| {
                then(service, context, now, C::results(outcomes), out)
            });
        });
    }

    /// Queues for memory to copy records. Only continuations of calls may hold the loan: their end wakes the next borrower.
    pub(crate) fn borrow_copy_memory(&mut self, bytes: usize) -> Arc<Loan> {
        let memory = &mut self.leader_channel_mut().callers.copy_memory;
        let memory = memory.get_or_insert_with(|| Semaphore::new(COPY_BYTES_MAX));
        Arc::new(memory.request(bytes))
    }

    /// Runs `then` when the newest loan is granted, unless the shard has stopped.
    pub(crate) fn await_copy_memory<S: Service>(
        &mut self,
        loan: Arc<Loan>,
        then: impl FnOnce(&mut S, &mut S::Context, Now) + Send + Sync + 'static,
    ) {
        let caller = Caller {
            outcomes: Vec::new(),
            missing: 0,
            deadline_us: u64::MAX,
            then: Box::new(|shard, now, _, out| {
                S::resume(shard, now, out, |service, context, _| {
                    then(service, context, now)
                });
            }),
        };
        let leaders = self.leader_channel_mut();
        leaders.callers.borrowers.push_back((loan, caller));
        leaders.wake_at(0);
    }
}

impl LeaderChannel {
    pub(crate) fn call(
        &mut self,
        env: &mut ShardEnv,
        now: Now,
        asks: Vec<LeaderAsk>,
        timeout_ms: u64,
        then: impl FnOnce(&mut dyn Any, Now, Vec<LeaderOutcome>, &mut Outbox) + Send + Sync + 'static,
    ) {
        let ticket = env.next_ticket();
        let timeout_us = timeout_ms.max(1).saturating_mul(1000);
        let caller = Caller {
            outcomes: asks.iter().map(|_| None).collect(),
            missing: asks.len(),
            deadline_us: now.monotonic_us.saturating_add(timeout_us),
            then: Box::new(then),
        };
        if asks.is_empty() {
            self.callers.finished.push(caller);
            return self.wake_at(0);
        }
        self.callers.deadlines.insert((caller.deadline_us, ticket));
        self.callers.waiting.insert(ticket, caller);
        for (position, ask) in asks.into_iter().enumerate() {
            let partition = ask.partition();
            let topic = partition.and_then(|id| env.newest_image.topic_by_id(id.topic));
            let topic = topic.map_or_else(Default::default, |topic| topic.name.clone());
            let index = partition.map_or(PartitionIndex(0), |id| id.index);
            self.submit(ticket, topic, index, Payload::Call { ask, position });
        }
    }

    /// The callers that have all their outcomes, or their memory, or whose time is over.
    pub(crate) fn take_finished_callers(&mut self) -> Vec<Caller> {
        let Callers {
            borrowers,
            finished,
            ..
        } = &mut self.callers;
        while borrowers.front().is_some_and(|(loan, _)| loan.is_granted()) {
            finished.extend(borrowers.pop_front().map(|(_, caller)| caller));
        }
        // Their continuations may release memory.
        if !finished.is_empty() && !borrowers.is_empty() {
            self.wake_at(0);
        }
        std::mem::take(&mut self.callers.finished)
    }

    /// Takes the outcome of an attempt. Fetched batches pass a job first.
    pub(super) fn on_call_result(
        &mut self,
        env: &mut ShardEnv,
        now: Now,
        request: LeaderRequest,
        outcome: LeaderOutcome,
        out: &mut Outbox,
    ) {
        match outcome {
            Ok(LeaderReply::Received(bytes)) if bytes.is_empty() => {
                self.retry_or_count(env, now, request, fetched(Ok(Vec::new())));
            }
            Ok(LeaderReply::Received(bytes)) => {
                let selection = selection_of(&request);
                decode(env, DecodeBatches { bytes, selection }, request, out);
            }
            Ok(LeaderReply::Located(range)) => {
                let selection = selection_of(&request);
                decode(env, ReadFetched { range, selection }, request, out);
            }
            outcome => self.retry_or_count(env, now, request, outcome),
        }
    }

    fn retry_or_count(
        &mut self,
        env: &ShardEnv,
        now: Now,
        mut request: LeaderRequest,
        outcome: LeaderOutcome,
    ) {
        let (Payload::Call { ask, position }, Some(caller)) = (
            &request.payload,
            self.callers.waiting.get_mut(&request.ticket),
        ) else {
            return;
        };
        let may_succeed = is_retriable(&outcome) && is_known(env, ask);
        caller.outcomes[*position] = Some(outcome);
        if may_succeed && !(env.is_leaving && request.attempts >= RETRIES_WHEN_LEAVING) {
            let backoff_us = request.count_failure(BACKOFF_US_MAX);
            return self.send_to_leader(now.monotonic_us + backoff_us, request);
        }
        caller.missing -= 1;
        if caller.missing == 0 {
            self.callers.finish(request.ticket);
        }
    }

    /// The outcome of a call whose leader's partition does not exist. The first share-state call has it created.
    pub(super) fn on_missing_partition(
        &mut self,
        env: &mut ShardEnv,
        now: Now,
        ask: &LeaderAsk,
    ) -> LeaderOutcome {
        if !is_known(env, ask) {
            return super::outcome_of(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        }
        if self.callers.create_again_us <= now.monotonic_us {
            self.callers.create_again_us = now.monotonic_us + CREATE_INTERVAL_MS * 1000;
            let topic = share_state_log(&env.config, &env.image);
            let asks = vec![CreateTopic { topic }.into_ask()];
            self.call(env, now, asks, CREATE_INTERVAL_MS, on_state_log_created);
        }
        let code = ErrorCode::COORDINATOR_NOT_AVAILABLE;
        let failure = self.callers.creation_failure.as_deref();
        Err(Refusal::new(code, failure.unwrap_or(code.message())))
    }
}

jobs! {
    /// Checks and decompresses batches from another broker.
    DecodeBatches(_disk, bytes: Vec<u8>, selection: Option<Selection>) in Bulk -> io::Result<Batches> {
        decode_selected(&bytes, selection)
    }

    /// The same for batches on this broker.
    ReadFetched(disk, range: FileRange, selection: Option<Selection>) in Disk -> io::Result<Batches> {
        decode_selected(&read_range(disk, &range)?, selection)
    }
}

type Batches = Vec<(Header, bytes::Bytes)>;

fn selection_of(request: &LeaderRequest) -> Option<Selection> {
    match &request.payload {
        Payload::Call {
            ask: LeaderAsk::Fetch(_, selection),
            ..
        } => selection.clone(),
        _ => None,
    }
}

fn decode_selected(bytes: &[u8], selection: Option<Selection>) -> io::Result<Batches> {
    match selection {
        Some(selection) => select_records(bytes, &selection, DECODED_BYTES_MAX),
        None => decode_batches(bytes, DECODED_BYTES_MAX),
    }
}

fn decode(
    env: &mut ShardEnv,
    job: impl Job<Output = io::Result<Batches>>,
    request: LeaderRequest,
    out: &mut Outbox,
) {
    if env.is_stopping() {
        return;
    }
    env.submit(
        job,
        out,
        |partitions: &mut Partitions, _, now, batches, _| {
            let (leaders, env) = partitions.leader_channel_with_env();
            leaders.retry_or_count(env, now, request, fetched(batches));
            leaders.wake_at(0);
        },
    );
}

fn fetched(batches: io::Result<Batches>) -> LeaderOutcome {
    match batches {
        Ok(batches) => Ok(LeaderReply::Fetched(FetchedBatches { batches })),
        Err(error) => {
            let code = match error.kind() {
                io::ErrorKind::InvalidData => ErrorCode::CORRUPT_MESSAGE,
                _ => ErrorCode::KAFKA_STORAGE_ERROR,
            };
            Err(Refusal::new(code, error.to_string()))
        }
    }
}

fn on_state_log_created(
    shard: &mut dyn Any,
    now: Now,
    mut outcomes: Vec<LeaderOutcome>,
    out: &mut Outbox,
) {
    let failure = outcomes.pop().and_then(Result::err).map(|refusal| {
        let topic = share_state::TOPIC_NAME;
        format!("failed to create {topic}: {}", refusal.message)
    });
    <Partitions as Service>::resume(shard, now, out, |partitions, _, _| {
        let last = &mut partitions.leader_channel_mut().callers.creation_failure;
        if let Some(failure) = &failure
            && last.as_ref() != Some(failure)
        {
            warn!("{failure}");
        }
        *last = failure;
    });
}

/// Whether this broker knows the call's partition. Another one that does not will catch up.
fn is_known(env: &ShardEnv, ask: &LeaderAsk) -> bool {
    ask.partition()
        .is_none_or(|id| env.newest_image.partition(id.topic, id.index).is_some())
}

fn is_retriable(outcome: &LeaderOutcome) -> bool {
    outcome.as_ref().is_err_and(|refusal| {
        matches!(
            refusal.code,
            ErrorCode::NETWORK_EXCEPTION
                | ErrorCode::REQUEST_TIMED_OUT
                | ErrorCode::NOT_CONTROLLER
                | ErrorCode::NOT_COORDINATOR
                | ErrorCode::COORDINATOR_NOT_AVAILABLE
                | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
                | ErrorCode::NOT_LEADER_OR_FOLLOWER
                | ErrorCode::LEADER_NOT_AVAILABLE
                | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                | ErrorCode::UNKNOWN_TOPIC_ID
                | ErrorCode::NOT_ENOUGH_REPLICAS
                | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND
                | ErrorCode::KAFKA_STORAGE_ERROR
                | ErrorCode::OFFSET_NOT_AVAILABLE
        )
    })
}
