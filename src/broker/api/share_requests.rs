//! A ShareFetch or ShareAcknowledge that waits for its partitions.
//!
//! Acknowledgements go to their owners at once, and the fetch follows them. The response leaves when all acknowledgements
//! are stored and the fetch has records, an error, or its deadline. A fetch that has records lingers for a moment if other
//! partitions are still being loaded or read.
//!
//! Records that are acquired are always sent. A client beyond its quota is throttled after the response, whereas Kafka
//! withholds the records and lets their locks expire.

use super::affinity::by_owner;
use super::leaders::Leaders;
use super::pending::{Event, Pending};
use super::request::{Context, Head, Progress, partition_of};
use super::share_sessions::ShareSession;
use super::{share_acknowledge, share_fetch, throttle};
use crate::mail::{
    Answer, Ask, Delivery, ShareAnswer, ShareAsk, ShareCollection, ShareFetch, ShareOutcome,
};
use crate::metadata::Refusal;
use crate::security::Operation;
use crate::share::{AcknowledgeType, Acknowledgement, Budget};
use crate::sorted::SortedMap;
use crate::types::{Few, Offset, PartitionId};
use crate::wire::{ApiKey, ErrorCode, Str};
use millstream_formats::internal::{
    ShareAcknowledgementBatch, ShareLeader, ShareNodeEndpoint, ShareTopic,
};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// The ranges of one acknowledge type that a request may have: more than the largest window has records.
const ACKNOWLEDGEMENTS_MAX: usize = 100_000;
/// A fetch that does not wait is answered by its last owner. This deadline only bounds the request.
const IMMEDIATE_FETCH_US_MAX: u64 = 30_000_000;
/// For how long a fetch with records waits for those partitions in all.
const LINGER_US_MAX: u64 = 25_000;

pub(crate) struct ShareRequest {
    pub(super) head: Head,
    session: Arc<ShareSession>,
    pub(super) lock_duration_ms: i32,
    /// The partitions of the response.
    pub(super) parts: SortedMap<PartitionId, SharePart>,
    missing_acknowledgements: usize,
    /// Until an owner has answered it, or the request has claimed it.
    fetch: Option<Arc<ShareFetch>>,
    deadline_us: Option<u64>,
}

pub(super) struct SharePart {
    pub(super) fetched: Result<Delivery, Refusal>,
    pub(super) acknowledged: Result<(), Refusal>,
}

impl Default for SharePart {
    fn default() -> SharePart {
        SharePart {
            fetched: Ok(Delivery::default()),
            acknowledged: Ok(()),
        }
    }
}

impl ShareRequest {
    pub(super) fn new(head: &Head, session: Arc<ShareSession>) -> Box<ShareRequest> {
        let lock_duration_ms = session.state().lock_duration_ms;
        Box::new(ShareRequest {
            head: *head,
            session,
            lock_duration_ms,
            parts: SortedMap::new(),
            missing_acknowledgements: 0,
            fetch: None,
            deadline_us: None,
        })
    }

    /// Puts every named partition into the response, and sends its acknowledgements.
    pub(super) fn acknowledge(
        &mut self,
        context: &mut Context<'_>,
        topics: &[ShareTopic],
        is_renew_ack: bool,
    ) {
        let mut room = ACKNOWLEDGEMENTS_MAX;
        for topic in topics {
            let found = context.topic_by_id(Operation::Read, topic.topic_id);
            for partition in &topic.partitions {
                let id = PartitionId::new(topic.topic_id, partition.partition_index);
                let part = self.parts.entry(id).or_default();
                let batches = &partition.acknowledgement_batches;
                if batches.is_empty() && self.head.key == ApiKey::SHARE_FETCH {
                    continue;
                }
                let acknowledgements = found
                    .and_then(|topic| partition_of(topic, id.index.0))
                    .map_err(|error| Refusal::new(error, ""))
                    .and_then(|_| acknowledgements(batches, is_renew_ack, &mut room));
                match acknowledgements {
                    Err(refusal) => part.acknowledged = Err(refusal),
                    Ok(acknowledgements) if acknowledgements.is_empty() => {}
                    Ok(acknowledgements) => {
                        let ask = ShareAsk::Acknowledge {
                            member: self.session.member.clone(),
                            partition: id,
                            acknowledgements,
                        };
                        let owner = context.owner(id);
                        context.asks.asks.push((owner, Ask::Share(ask)));
                        self.missing_acknowledgements += 1;
                    }
                }
            }
        }
    }

    /// Fetches from the session's partitions. An unknown or unauthorized one does not end the wait for the others.
    pub(super) fn fetch(
        &mut self,
        context: &mut Context<'_>,
        budget: Budget,
        bytes_min: u64,
        wait_us: u64,
    ) {
        let mut state = self.session.state();
        let (turn, cancelled) = (state.turn, state.cancelled.clone());
        state.turn = turn.wrapping_add(1);
        let mut partitions: Few<PartitionId> = state.partitions.iter().copied().collect();
        drop(state);
        let mut topic = None;
        partitions.retain(|id| {
            let found = match topic {
                Some((topic_id, found)) if topic_id == id.topic => found,
                _ => {
                    topic
                        .insert((id.topic, context.topic_by_id(Operation::Read, id.topic)))
                        .1
                }
            };
            let checked = found.and_then(|topic| partition_of(topic, id.index.0));
            if let Err(error) = checked {
                self.parts.entry(*id).or_default().fetched = Err(Refusal::new(error, ""));
            }
            checked.is_ok()
        });
        if partitions.is_empty() || budget.is_spent() {
            return;
        }
        let count = partitions.len();
        partitions.rotate_left(turn % count);
        let fetch = ShareFetch {
            member: self.session.member.clone(),
            owners: by_owner(context, partitions.into_iter().map(|id| (id, id))),
            budget,
            // If all partitions together have enough, one has its share.
            bytes_min: if wait_us == 0 {
                0
            } else {
                bytes_min.div_ceil(count as u64)
            },
            waits: wait_us > 0,
            cancelled,
            claimed: AtomicBool::new(false),
        };
        self.send(context, fetch, wait_us);
    }

    /// Fetches from the partitions that were not ready. The request's deadline never becomes later.
    fn linger(
        &mut self,
        context: &mut Context<'_>,
        collection: ShareCollection,
        deadline_us: Option<u64>,
    ) {
        let ShareCollection {
            fetch,
            budget,
            unready,
            ..
        } = collection;
        let left_us = deadline_us.map_or(0, |it| it.saturating_sub(context.now.monotonic_us));
        if !fetch.waits || left_us == 0 || unready.is_empty() || budget.is_spent() {
            return;
        }
        let rest = ShareFetch {
            member: fetch.member.clone(),
            owners: by_owner(context, unready.into_iter().map(|id| (id, id))),
            budget,
            bytes_min: 0,
            waits: true,
            cancelled: fetch.cancelled.clone(),
            claimed: AtomicBool::new(false),
        };
        self.send(context, rest, left_us.min(LINGER_US_MAX));
    }

    fn send(&mut self, context: &mut Context<'_>, fetch: ShareFetch, wait_us: u64) {
        let wait_us = if fetch.waits {
            wait_us
        } else {
            IMMEDIATE_FETCH_US_MAX
        };
        let (owner, fetch) = (fetch.owners[0].0, Arc::new(fetch));
        (self.fetch, self.deadline_us) = (
            Some(fetch.clone()),
            Some(context.now.monotonic_us + wait_us),
        );
        context
            .asks
            .asks
            .push((owner, Ask::Share(ShareAsk::Fetch { fetch, hop: 0 })));
    }

    pub(super) fn deadline_us(&self) -> Option<u64> {
        self.deadline_us
    }

    pub(super) fn handle(mut self: Box<Self>, context: &mut Context<'_>, event: Event) -> Progress {
        match event {
            Event::Answer(Answer::Share(answer)) => self.record(context, answer),
            Event::Answer(Answer::Charged { held_ms }) => {
                context.session.hold(context.now, held_ms);
                self.head.throttle_time_ms = self.head.throttle_time_ms.max(held_ms);
                return share_fetch::respond(context, &self);
            }
            Event::Answer(answer) => unreachable!("a share request did not ask for {answer:?}"),
            Event::Moved => return Progress::Wait(Pending::share(self)),
            Event::Timeout => {
                self.deadline_us = None;
                // If an owner has claimed it, its answer is on the way.
                if let Some(fetch) = self.fetch.take_if(|fetch| fetch.claim())
                    && fetch.bytes_min > 1
                {
                    let rest = ShareFetch {
                        member: fetch.member.clone(),
                        owners: fetch.owners.clone(),
                        budget: fetch.budget,
                        bytes_min: 0,
                        waits: false,
                        cancelled: fetch.cancelled.clone(),
                        claimed: AtomicBool::new(false),
                    };
                    self.send(context, rest, 0);
                }
            }
        }
        self.progress(context)
    }

    /// The connection has ended. What an owner has acquired meanwhile is released with the session, or expires.
    pub(super) fn abandon(&self) {
        if let Some(fetch) = &self.fetch {
            fetch.claim();
        }
    }

    pub(super) fn progress(self: Box<Self>, context: &mut Context<'_>) -> Progress {
        if self.missing_acknowledgements > 0 || self.fetch.is_some() {
            return Progress::Wait(Pending::share(self));
        }
        if self.head.key == ApiKey::SHARE_ACKNOWLEDGE {
            return share_acknowledge::respond(context, &self);
        }
        let bytes = self
            .parts
            .values()
            .flat_map(|part| &part.fetched)
            .map(Delivery::bytes)
            .sum();
        if bytes > 0 && throttle::share_fetched(context, bytes) {
            return Progress::Wait(Pending::share(self));
        }
        share_fetch::respond(context, &self)
    }

    fn record(&mut self, context: &mut Context<'_>, answer: ShareAnswer) {
        if let Some(lock_duration_ms) = answer
            .lock_duration_ms
            .filter(|ms| *ms != self.lock_duration_ms)
        {
            self.lock_duration_ms = lock_duration_ms;
            self.session.state().lock_duration_ms = lock_duration_ms;
        }
        match answer.outcome {
            ShareOutcome::Fetched(parts) => {
                (self.fetch, self.deadline_us) = (None, None);
                for (id, fetched) in parts {
                    self.parts.entry(id).or_default().fetched = fetched;
                }
            }
            ShareOutcome::Collected(mut collection) => {
                let deadline_us = self.deadline_us.take();
                self.fetch = None;
                for (id, fetched) in std::mem::take(&mut collection.parts) {
                    self.parts.entry(id).or_default().fetched = fetched;
                }
                self.linger(context, *collection, deadline_us);
            }
            ShareOutcome::Acknowledged(id, result) => {
                self.missing_acknowledgements -= 1;
                // Of a partition that is named twice, any error counts.
                if result.is_err() {
                    self.parts.entry(id).or_default().acknowledged = result;
                }
            }
        }
    }
}

/// Checks a partition's batches, and splits them into ascending ranges of one type. Each takes one from `room`.
///
/// Unlike in Kafka, they may come in any order: franz-go 1.21 lists the gaps, such as markers, after the records.
fn acknowledgements(
    batches: &[ShareAcknowledgementBatch],
    is_renew_ack: bool,
    room: &mut usize,
) -> Result<Few<Acknowledgement>, Refusal> {
    let invalid = |why: &str| Refusal::new(ErrorCode::INVALID_REQUEST, why);
    let mut ranges = Few::<Acknowledgement>::new();
    for batch in batches {
        let (mut first, end, types) = (
            Offset(batch.first_offset),
            Offset(batch.last_offset),
            &batch.acknowledge_types,
        );
        if first > end || first < Offset(0) {
            return Err(invalid("An acknowledgement batch has invalid offsets."));
        }
        if types.is_empty() || types.len() > 1 && end.0 - first.0 != types.len() as i64 - 1 {
            return Err(invalid(
                "A batch needs one acknowledge type, or one for each offset.",
            ));
        }
        for same in types.chunk_by(|a, b| a == b) {
            let kind = AcknowledgeType::from_code(same[0])
                .ok_or_else(|| invalid("Unknown acknowledge type."))?;
            if kind == AcknowledgeType::Renew && !is_renew_ack {
                return Err(invalid("A request that renews locks must set IsRenewAck."));
            }
            *room = room
                .checked_sub(1)
                .ok_or_else(|| invalid("The request has too many acknowledgements."))?;
            let last = if types.len() == 1 {
                end
            } else {
                first.plus(same.len() as i64 - 1)
            };
            ranges.push(Acknowledgement { first, last, kind });
            first = last.plus(1);
        }
    }
    ranges.sort_unstable_by_key(|range| range.first);
    if ranges.windows(2).any(|pair| pair[0].last >= pair[1].first) {
        return Err(invalid("Acknowledgement batches must not overlap."));
    }
    Ok(ranges)
}

/// The code and message of a result on the wire.
pub(super) fn error_of<T>(result: &Result<T, Refusal>) -> (ErrorCode, Option<Str<'_>>) {
    match result {
        Ok(_) => (ErrorCode::NONE, None),
        Err(Refusal { code, message }) => (
            *code,
            (!message.is_empty()).then(|| message.as_str().into()),
        ),
    }
}

/// Where a member should turn after this error (KIP-951).
pub(super) fn current_leader(
    context: &Context<'_>,
    leaders: &mut Leaders,
    id: PartitionId,
    error: ErrorCode,
) -> ShareLeader {
    match leaders.find(context, id, error) {
        Some((leader, epoch)) => ShareLeader {
            leader_id: leader.0,
            leader_epoch: epoch.0,
        },
        None if error == ErrorCode::NOT_LEADER_OR_FOLLOWER => ShareLeader {
            leader_id: -1,
            leader_epoch: -1,
        },
        None => ShareLeader::default(),
    }
}

pub(super) fn endpoints(leaders: &Leaders) -> Vec<ShareNodeEndpoint<'_>> {
    let endpoints = leaders.addresses.iter().map(|address| ShareNodeEndpoint {
        node_id: address.id.0,
        host: address.host.as_str().into(),
        port: address.port.into(),
        rack: address.rack.as_deref().map(Into::into),
    });
    endpoints.collect()
}
