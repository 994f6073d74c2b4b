//! Requests from this shard to the current leader of a partition: transaction markers, verifications for the leader of a
//! partition of `__transaction_state`, and the calls of `mail/leader_calls.rs`.
//!
//! A leader on this broker gets a message. Requests for other brokers wait here until `cluster::leader_requests` has
//! an idle connection. Every attempt looks the leader up again. Markers are retried until they are written, fenced or
//! cancelled; verifications only briefly, because a client waits for them and retries by itself; calls until their
//! caller's deadline.

mod calls;
mod local;
pub(super) mod selection;

use super::produce::READ_ONLY;
use crate::log::TxnMarker;
use crate::mail::{
    Answer, Ask, DeletePart, LeaderAsk, LeaderOutcome, LeaderReply, Mail, Outbox, ReplicaNews,
};
use crate::metadata::{Image, NO_LEADER, Refusal};
use crate::shard_env::ShardEnv;
use crate::sorted::SortedMap;
use crate::types::{
    Desk, NodeId, Now, Offset, PartitionId, PartitionIndex, Places, ProducerEpoch, ProducerId,
    ReturnTo, ShardId,
};
use crate::wire::ErrorCode;
use crate::{share_state, txn};
use calls::Callers;
use local::BatchKey;
use std::sync::Arc;

/// The backoff after the first failure of a marker or a call, which doubles up to the maximum for its kind.
const BACKOFF_US_MIN: u64 = 5_000;
const MARKER_BACKOFF_US_MAX: u64 = 250_000;
/// A marker that keeps failing is logged at every so many attempts: about every 30 seconds.
const ATTEMPTS_PER_WARNING: u32 = 120;
/// How often requests that wait for a busy connection check whether their leader has changed.
const REROUTE_US: u64 = 100_000;

/// How long one attempt to produce waits for followers.
pub(crate) const PRODUCE_TIMEOUT_MS: i32 = 10_000;

/// A request about one partition.
#[derive(Debug)]
pub(crate) struct LeaderRequest {
    pub(crate) topic: Arc<str>,
    pub(crate) index: PartitionIndex,
    pub(crate) payload: Payload,
    ticket: u64,
    attempts: u32,
}

#[derive(Debug)]
pub(crate) enum Payload {
    Marker(TxnMarker),
    Verification {
        verification: Verification,
        requester: Requester,
        partition: PartitionId,
        retry_until_us: u64,
    },
    Call {
        ask: LeaderAsk,
        /// Its place among its caller's calls.
        position: usize,
    },
}

/// Asks a coordinator whether a partition is in a producer's transaction, or to add it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Verification {
    pub(crate) transactional_id: Arc<str>,
    pub(crate) producer_id: ProducerId,
    pub(crate) producer_epoch: ProducerEpoch,
    pub(crate) adds_partition: bool,
}

/// The API that waits for a verification.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Requester {
    Produce,
    TxnOffsetCommit,
}

/// A verification that has its result.
pub(crate) struct Verified {
    pub(crate) ticket: u64,
    pub(crate) requester: Requester,
    pub(crate) key: (PartitionId, ProducerId),
    pub(crate) error: ErrorCode,
}

/// Each kind has its own connections to a broker: a verification may wait for the previous transaction's markers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum RequestKind {
    Marker,
    Verification,
    ShareState,
    Produce,
    /// Fetch and ListOffsets.
    Read,
}

/// Requests that wait for a connection to another broker.
pub(crate) type RemoteQueues = SortedMap<(NodeId, RequestKind), Vec<LeaderRequest>>;

#[derive(Default)]
pub(crate) struct LeaderChannel {
    /// Requests to route, by the time of their next attempt.
    scheduled: SortedMap<u64, Vec<LeaderRequest>>,
    remote: RemoteQueues,
    reroute_us: Option<u64>,
    /// The earliest deadline, cached because it is read before every poll.
    due_us: Option<u64>,
    /// Requests in flight to shards of this broker.
    local: Places<Vec<LeaderRequest>>,
    transactions: SortedMap<u64, PendingMarkers>,
    /// Transactions whose coordinator has yet to learn that no marker is missing, or that it is fenced.
    finished: Vec<u64>,
    callers: Callers,
}

struct PendingMarkers {
    missing: usize,
    result: Result<(), ErrorCode>,
}

impl LeaderChannel {
    #[inline]
    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    /// The number of markers that are not acknowledged yet.
    pub(crate) fn pending_markers(&self) -> u64 {
        self.transactions
            .values()
            .map(|pending| pending.missing as u64)
            .sum()
    }

    /// Schedules a request's first attempt.
    fn submit(&mut self, ticket: u64, topic: Arc<str>, index: PartitionIndex, payload: Payload) {
        let request = LeaderRequest {
            topic,
            index,
            payload,
            ticket,
            attempts: 0,
        };
        self.send_to_leader(0, request);
    }

    fn send_to_leader(&mut self, at_us: u64, request: LeaderRequest) {
        self.scheduled.entry(at_us).or_default().push(request);
        self.wake_at(at_us);
    }

    fn wake_at(&mut self, at_us: u64) {
        self.due_us = Some(self.due_us.map_or(at_us, |due_us| due_us.min(at_us)));
    }

    fn take_due(&mut self, now: Now) -> Vec<LeaderRequest> {
        let mut due = Vec::new();
        let has_expired = self.callers.expire(now);
        if self
            .reroute_us
            .take_if(|at_us| *at_us <= now.monotonic_us || has_expired)
            .is_some()
        {
            due.extend(std::mem::take(&mut self.remote).into_values().flatten());
        }
        while let Some(first) = self.scheduled.first_entry()
            && *first.key() <= now.monotonic_us
        {
            due.extend(first.remove());
        }
        let next_us = self.scheduled.keys().next().copied();
        let deadlines = [next_us, self.reroute_us, self.callers.poll_timeout()];
        self.due_us = deadlines.into_iter().flatten().min();
        due.retain(|request| match request.payload {
            Payload::Marker(_) => self.transactions.contains_key(&request.ticket),
            Payload::Verification { .. } => true,
            Payload::Call { .. } => self.callers.waits_for(request.ticket),
        });
        due
    }

    fn send_local(
        &mut self,
        shard: ShardId,
        to: ShardId,
        ask: Ask,
        requests: Vec<LeaderRequest>,
        out: &mut Outbox,
    ) {
        let from = ReturnTo {
            shard,
            desk: Desk::Leaders,
            ticket: self.local.insert(requests),
        };
        out.mail.push_back((to, Mail::Ask { from, ask }));
    }

    fn send_remote(&mut self, now: Now, leader: NodeId, request: LeaderRequest) {
        self.remote
            .entry((leader, request.kind()))
            .or_default()
            .push(request);
        let reroute_us = *self.reroute_us.get_or_insert(now.monotonic_us + REROUTE_US);
        self.wake_at(reroute_us);
    }

    fn on_marker_result(
        &mut self,
        now: Now,
        mut request: LeaderRequest,
        producer: ProducerId,
        error: ErrorCode,
    ) {
        let Some(pending) = self.transactions.get_mut(&request.ticket) else {
            return;
        };
        match error {
            // The topic has become a mirror, so its source decides the transaction.
            ErrorCode::NONE | READ_ONLY => {}
            ErrorCode::INVALID_PRODUCER_EPOCH => pending.result = pending.result.and(Err(error)),
            // The newer coordinator writes the missing markers.
            ErrorCode::TRANSACTION_COORDINATOR_FENCED => {
                pending.result = Err(error);
                return self.finished.push(request.ticket);
            }
            // Giving up after an unexpected error would leave the transaction hanging.
            _ => {
                let backoff_us = request.count_failure(MARKER_BACKOFF_US_MAX);
                if request.attempts.is_multiple_of(ATTEMPTS_PER_WARNING) {
                    warn!(
                        "failed to write the transaction marker of producer {producer} to {}-{}, retrying: {}",
                        request.topic,
                        request.index,
                        error.name()
                    );
                }
                return self.send_to_leader(now.monotonic_us + backoff_us, request);
            }
        }
        pending.missing -= 1;
        if pending.missing == 0 {
            self.finished.push(request.ticket);
        }
    }

    /// Writes a marker to each of the partitions that still exists. The coordinator gets one result for the ticket.
    pub(crate) fn send_markers(
        &mut self,
        ticket: u64,
        marker: TxnMarker,
        partitions: Vec<(Arc<str>, PartitionIndex)>,
    ) {
        let pending = PendingMarkers {
            missing: partitions.len(),
            result: Ok(()),
        };
        self.transactions.insert(ticket, pending);
        if partitions.is_empty() {
            self.finished.push(ticket);
            self.wake_at(0);
        }
        for (topic, index) in partitions {
            self.submit(ticket, topic, index, Payload::Marker(marker));
        }
    }

    /// Drops the ticket's markers, except for those in flight. The coordinator gets no result.
    pub(crate) fn cancel_markers(&mut self, ticket: u64) {
        self.transactions.remove(&ticket);
        for queue in self.remote.values_mut() {
            queue.retain(|request| {
                request.kind() != RequestKind::Marker || request.ticket != ticket
            });
        }
    }

    /// Asks a transaction coordinator about a partition that this shard leads. The requester gets one result for the ticket.
    pub(crate) fn verify(
        &mut self,
        env: &ShardEnv,
        now: Now,
        ticket: u64,
        requester: Requester,
        verification: Verification,
        (topic, partition): (Arc<str>, PartitionId),
    ) {
        let retry_until_us = now.monotonic_us + env.config.verification_retry_ms_max() * 1000;
        let payload = Payload::Verification {
            verification,
            requester,
            partition,
            retry_until_us,
        };
        self.submit(ticket, topic, partition.index, payload);
    }

    /// Deletes the records before `start` of a partition that this shard leads. The result is discarded.
    pub(crate) fn delete_records(
        &mut self,
        shard: ShardId,
        partition: PartitionId,
        start: Offset,
        out: &mut Outbox,
    ) {
        let part = DeletePart {
            index: 0,
            partition,
            offset: start.0,
        };
        let ask = Ask::DeleteRecords(vec![part], 0);
        self.send_local(shard, shard, ask, Vec::new(), out);
    }

    /// Sends the requests that are due, in as few messages as possible. Returns those that have no destination.
    pub(crate) fn route(
        &mut self,
        env: &mut ShardEnv,
        now: Now,
        out: &mut Outbox,
    ) -> Vec<(LeaderRequest, LeaderOutcome)> {
        let mut batches = SortedMap::<_, (Vec<_>, Vec<_>)>::new();
        let mut results = Vec::new();
        for request in self.take_due(now) {
            if request.ask().is_some() && env.is_stopping() {
                continue;
            }
            let outcome = match (request.destination(&env.newest_image), &request.payload) {
                (None, _) if let Some(ask) = local::controller_message(&request) => {
                    if !env.is_leaving {
                        self.send_local(env.id, ShardId(0), ask, vec![request], out);
                        continue;
                    }
                    outcome_of(ErrorCode::NOT_CONTROLLER)
                }
                // The topic was deleted.
                (None, Payload::Marker(_)) => Ok(LeaderReply::Done),
                (None, Payload::Call { ask, .. }) => self.on_missing_partition(env, now, ask),
                (None | Some((_, NO_LEADER)), _) => outcome_of(match request.kind() {
                    RequestKind::Verification | RequestKind::ShareState => {
                        ErrorCode::COORDINATOR_NOT_AVAILABLE
                    }
                    _ => ErrorCode::LEADER_NOT_AVAILABLE,
                }),
                (Some((_, leader)), _) if leader != env.config.node_id => {
                    self.send_remote(now, leader, request);
                    continue;
                }
                (Some((partition, _)), _) => {
                    let key = (BatchKey::of(&request, partition), env.owner(partition));
                    let (requests, partitions) = batches.entry(key).or_default();
                    requests.push(request);
                    partitions.push(partition);
                    continue;
                }
            };
            results.push((request, outcome));
        }
        for ((key, owner), (requests, partitions)) in batches {
            let ask = key.message(&requests, &partitions);
            self.send_local(env.id, owner, ask, requests, out);
        }
        if !self.remote.is_empty() {
            env.replica_news.push(ReplicaNews::LeaderRequests);
        }
        results
    }

    /// Takes the response of a leader on this broker.
    pub(crate) fn local_results(
        &mut self,
        ticket: u64,
        answer: Answer,
    ) -> Vec<(LeaderRequest, LeaderOutcome)> {
        let requests = self.local.remove(ticket);
        let requests = requests.expect("each message is answered once");
        let outcomes = local::outcomes(answer);
        assert_eq!(requests.len(), outcomes.len(), "one result per partition");
        requests.into_iter().zip(outcomes).collect()
    }

    pub(crate) fn remote_mut(&mut self) -> &mut RemoteQueues {
        &mut self.remote
    }

    /// Retries a request, or counts it. Returns the result of a verification once it is final.
    pub(crate) fn on_result(
        &mut self,
        env: &mut ShardEnv,
        now: Now,
        request: LeaderRequest,
        outcome: LeaderOutcome,
        out: &mut Outbox,
    ) -> Option<Verified> {
        let error = outcome.as_ref().err().map_or(ErrorCode::NONE, |it| it.code);
        match request.payload {
            Payload::Call { .. } => self.on_call_result(env, now, request, outcome, out),
            Payload::Marker(marker) => {
                self.on_marker_result(now, request, marker.producer_id, error)
            }
            Payload::Verification {
                ref verification,
                retry_until_us,
                ..
            } if is_retriable(error, verification) && now.monotonic_us < retry_until_us => {
                let backoff_us = env.config.verification_backoff_ms() * 1000;
                self.send_to_leader(now.monotonic_us + backoff_us, request);
            }
            Payload::Verification {
                verification,
                requester,
                partition,
                ..
            } => {
                return Some(Verified {
                    ticket: request.ticket,
                    requester,
                    key: (partition, verification.producer_id),
                    error,
                });
            }
        }
        None
    }

    /// The ticket and the result of a transaction that waits for no further marker.
    pub(crate) fn pop_finished(&mut self) -> Option<(u64, Result<(), ErrorCode>)> {
        loop {
            let ticket = self.finished.pop()?;
            if let Some(pending) = self.transactions.remove(&ticket) {
                return Some((ticket, pending.result));
            }
        }
    }
}

impl LeaderRequest {
    /// What it asks, if it is a call.
    pub(crate) fn ask(&self) -> Option<&LeaderAsk> {
        match &self.payload {
            Payload::Call { ask, .. } => Some(ask),
            Payload::Marker(_) | Payload::Verification { .. } => None,
        }
    }

    /// Returns the backoff before the next attempt, in microseconds.
    fn count_failure(&mut self, backoff_us_max: u64) -> u64 {
        let backoff_us = (BACKOFF_US_MIN << self.attempts.min(16)).min(backoff_us_max);
        self.attempts = self.attempts.wrapping_add(1);
        backoff_us
    }

    fn kind(&self) -> RequestKind {
        match &self.payload {
            Payload::Marker(_) => RequestKind::Marker,
            Payload::Verification { .. } => RequestKind::Verification,
            Payload::Call { ask, .. } => match ask {
                LeaderAsk::ShareState(_) => RequestKind::ShareState,
                LeaderAsk::Produce(_) | LeaderAsk::CreateTopic(_) | LeaderAsk::SchemaIdFloor(_) => {
                    RequestKind::Produce
                }
                LeaderAsk::Fetch(..) | LeaderAsk::ListOffset(_) | LeaderAsk::EpochEnd(_) => {
                    RequestKind::Read
                }
            },
        }
    }

    /// The partition whose leader gets the request, and that leader. `None` if the partition does not exist.
    fn destination(&self, image: &Image) -> Option<(PartitionId, NodeId)> {
        let id = match &self.payload {
            Payload::Marker(_) => PartitionId {
                topic: image.topic(&self.topic)?.id,
                index: self.index,
            },
            Payload::Verification { verification, .. } => {
                txn::coordinator_partition(image, &verification.transactional_id)?
            }
            Payload::Call { ask, .. } => {
                let id = ask.partition()?;
                image.partition(id.topic, id.index)?;
                match ask {
                    LeaderAsk::ShareState(call) => {
                        share_state::coordinator_partition(image, call.key())?
                    }
                    _ => id,
                }
            }
        };
        let (_, partition) = image.partition(id.topic, id.index)?;
        Some((id, partition.leader))
    }
}

/// The outcome of a request that has nothing to return but its error code.
pub(crate) fn outcome_of(error: ErrorCode) -> LeaderOutcome {
    match error {
        ErrorCode::NONE => Ok(LeaderReply::Done),
        _ => Err(Refusal::new(error, error.message())),
    }
}

/// The outcome of a request that returns an offset.
pub(crate) fn offset_outcome(
    error: ErrorCode,
    message: Option<&str>,
    offset: Offset,
) -> LeaderOutcome {
    match error {
        ErrorCode::NONE => Ok(LeaderReply::Offset(offset)),
        _ => Err(Refusal::new(error, message.unwrap_or(error.message()))),
    }
}

fn is_retriable(error: ErrorCode, verification: &Verification) -> bool {
    match error {
        ErrorCode::NETWORK_EXCEPTION
        | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
        | ErrorCode::COORDINATOR_NOT_AVAILABLE
        | ErrorCode::NOT_COORDINATOR => true,
        // Without an epoch per transaction, a retry could be confirmed by the producer's next transaction.
        ErrorCode::CONCURRENT_TRANSACTIONS => verification.adds_partition,
        _ => false,
    }
}
