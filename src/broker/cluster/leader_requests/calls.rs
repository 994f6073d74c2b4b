//! Calls to leaders as requests to other brokers: the share-state APIs, Produce, Fetch, ListOffsets and
//! OffsetForLeaderEpoch.

use super::{Connection, PARTITIONS_MAX};
use crate::cluster::Question;
use crate::cluster::peers::{PeerContext, PeerId, Peers};
use crate::io::Pieces;
use crate::log::Isolation;
use crate::mail::{LeaderAsk, LeaderOutcome, LeaderReply};
use crate::metadata::{Broker, METADATA_VERSION};
use crate::shard::{LeaderRequest, PRODUCE_TIMEOUT_MS, offset_outcome, outcome_of};
use crate::share_state::Call;
use crate::share_state::rpc::{Outcomes, Request, Response};
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{Few, LeaderEpoch, Offset};
use crate::wire::{
    DecodeError, ErrorCode, FetchPartition, FetchRequest, FetchResponse, FetchTopic,
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition,
    OffsetForLeaderTopic, ProducePartition, ProduceRequest, ProduceResponse, ProduceTopic, Records,
    decode_response,
};
use millstream_formats::internal::{
    DeleteShareGroupStateRequest, DeleteShareGroupStateResponse, InitializeShareGroupStateRequest,
    InitializeShareGroupStateResponse, ReadShareGroupStateRequest, ReadShareGroupStateResponse,
    ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse,
    WriteShareGroupStateRequest, WriteShareGroupStateResponse,
};
use std::mem::discriminant;

/// Every broker serves these versions.
const PRODUCE_VERSION: i16 = 9;
const FETCH_VERSION: i16 = 12;
const LIST_OFFSETS_VERSION: i16 = 6;
const EPOCH_END_VERSION: i16 = 4;
/// A broker that supports `metadata.version` 4.2-IV1 serves version 1 of WriteShareGroupState and of the summary.
const SHARE_STATE_V1_FROM: i16 = 29;
/// A request takes no further call once it has about this size.
const REQUEST_BYTES: usize = 1 << 20;
/// The records of one Fetch response. Partitions that find no room get none.
const FETCH_BYTES_MAX: i32 = 8 << 20;
/// What a state batch counts as: a small multiple of its bytes, which bounds a request's array elements too.
const STATE_BATCH_BYTES: usize = 64;

impl Connection {
    /// Sends the first call of the queue, and the others that fit into its request.
    pub(super) fn send_calls(
        &mut self,
        queue: &mut Vec<LeaderRequest>,
        broker: Option<&Broker>,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let first = queue[0].ask().expect("a queue has one kind of request");
        let first = first.clone();
        let (mut partitions, mut bytes) = (SortedSet::new(), 0);
        let count = queue.len().min(PARTITIONS_MAX);
        self.in_flight.extend(queue.extract_if(..count, |request| {
            // A response has one entry for each partition.
            let ask = request.ask().filter(|ask| {
                bytes < REQUEST_BYTES && is_alike(&first, ask) && partitions.insert(ask.partition())
            });
            bytes += ask.map_or(0, size);
            ask.is_some()
        }));
        let (peer, requests) = (self.peer, &self.in_flight);
        self.version = match &first {
            LeaderAsk::ShareState(call) => {
                let features = broker.map_or(&[][..], |broker| &broker.features);
                let has_v1 = features.iter().any(|(name, _, highest)| {
                    name == METADATA_VERSION && *highest >= SHARE_STATE_V1_FROM
                });
                send_share_state(peer, call, requests, has_v1, peers, context)
            }
            LeaderAsk::Produce(_) => {
                let body = produce(requests);
                peers.ask(peer, PRODUCE_VERSION, &body, Question::Leader, context);
                PRODUCE_VERSION
            }
            LeaderAsk::Fetch(..) => {
                let body = fetch(requests);
                peers.ask(peer, FETCH_VERSION, &body, Question::Leader, context);
                FETCH_VERSION
            }
            LeaderAsk::ListOffset(call) => {
                let body = list_offsets(call.isolation, requests);
                peers.ask(peer, LIST_OFFSETS_VERSION, &body, Question::Leader, context);
                LIST_OFFSETS_VERSION
            }
            LeaderAsk::EpochEnd(_) => {
                let body = epoch_ends(requests);
                peers.ask(peer, EPOCH_END_VERSION, &body, Question::Leader, context);
                EPOCH_END_VERSION
            }
            LeaderAsk::CreateTopic(_) | LeaderAsk::SchemaIdFloor(_) => {
                unreachable!("it is for the controller")
            }
        };
    }
}

fn is_alike(first: &LeaderAsk, other: &LeaderAsk) -> bool {
    match (first, other) {
        (LeaderAsk::ShareState(first), LeaderAsk::ShareState(other)) => {
            discriminant(first) == discriminant(other) && first.key().group == other.key().group
        }
        (LeaderAsk::ListOffset(first), LeaderAsk::ListOffset(other)) => {
            first.isolation == other.isolation
        }
        _ => discriminant(first) == discriminant(other),
    }
}

fn size(ask: &LeaderAsk) -> usize {
    match ask {
        LeaderAsk::ShareState(Call::Write(write)) => {
            (1 + write.batches.len()) * (STATE_BATCH_BYTES + write.key.group.len())
        }
        LeaderAsk::ShareState(call) => call.key().group.len(),
        LeaderAsk::Produce(call) => call.records.len(),
        LeaderAsk::Fetch(..)
        | LeaderAsk::ListOffset(_)
        | LeaderAsk::EpochEnd(_)
        | LeaderAsk::CreateTopic(_)
        | LeaderAsk::SchemaIdFloor(_) => 0,
    }
}

/// Returns the request's version.
fn send_share_state(
    peer: PeerId,
    first: &Call,
    requests: &[LeaderRequest],
    has_v1: bool,
    peers: &mut Peers,
    context: &mut PeerContext<'_>,
) -> i16 {
    let calls = requests.iter().filter_map(|request| match request.ask()? {
        LeaderAsk::ShareState(call) => Some(call),
        _ => None,
    });
    let (group, calls) = (&*first.key().group, calls.collect::<Vec<_>>());
    let version = i16::from(has_v1 && matches!(first, Call::Write(_) | Call::Summarize(_)));
    macro_rules! frame {
        ($request:ident) => {
            peers.frame(peer, version, &$request::from_calls(group, &calls))
        };
    }
    let frame = match first {
        Call::Initialize(_) => frame!(InitializeShareGroupStateRequest),
        Call::Read(_) => frame!(ReadShareGroupStateRequest),
        Call::Write(_) => frame!(WriteShareGroupStateRequest),
        Call::Delete(_) => frame!(DeleteShareGroupStateRequest),
        Call::Summarize(_) => frame!(ReadShareGroupStateSummaryRequest),
    };
    peers.send(peer, frame, Question::Leader, context);
    version
}

fn produce(requests: &[LeaderRequest]) -> ProduceRequest<'_> {
    let mut topics = SortedMap::<&str, Few<_>>::new();
    for request in requests {
        if let Some(LeaderAsk::Produce(call)) = request.ask() {
            let partitions = topics.entry(&request.topic).or_default();
            partitions.push(ProducePartition {
                index: request.index.0,
                records: call.records[..].into(),
            });
        }
    }
    let topics = topics
        .into_iter()
        .map(|(name, partition_data)| ProduceTopic {
            name: name.into(),
            partition_data,
            ..Default::default()
        });
    ProduceRequest {
        transactional_id: None,
        acks: -1,
        timeout_ms: PRODUCE_TIMEOUT_MS,
        topic_data: topics.collect(),
    }
}

fn fetch(requests: &[LeaderRequest]) -> FetchRequest<'_> {
    let mut topics = SortedMap::<&str, Few<_>>::new();
    for request in requests {
        if let Some(LeaderAsk::Fetch(call, _)) = request.ask() {
            let partitions = topics.entry(&request.topic).or_default();
            partitions.push(FetchPartition {
                partition: request.index.0,
                fetch_offset: call.offset.0,
                partition_max_bytes: call.bytes_max.try_into().unwrap_or(i32::MAX),
                ..Default::default()
            });
        }
    }
    let topics = topics.into_iter().map(|(name, partitions)| FetchTopic {
        topic: name.into(),
        partitions,
        ..Default::default()
    });
    FetchRequest {
        max_bytes: FETCH_BYTES_MAX,
        topics: topics.collect(),
        ..Default::default()
    }
}

fn list_offsets(isolation: Isolation, requests: &[LeaderRequest]) -> ListOffsetsRequest<'_> {
    let mut topics = SortedMap::<&str, Vec<_>>::new();
    for request in requests {
        if let Some(LeaderAsk::ListOffset(call)) = request.ask() {
            let partitions = topics.entry(&request.topic).or_default();
            partitions.push(ListOffsetsPartition {
                partition_index: request.index.0,
                timestamp: call.timestamp,
                ..Default::default()
            });
        }
    }
    let topics = topics
        .into_iter()
        .map(|(name, partitions)| ListOffsetsTopic {
            name: name.into(),
            partitions,
        });
    ListOffsetsRequest {
        replica_id: -1,
        isolation_level: i8::from(isolation == Isolation::ReadCommitted),
        topics: topics.collect(),
        ..Default::default()
    }
}

fn epoch_ends(requests: &[LeaderRequest]) -> OffsetForLeaderEpochRequest<'_> {
    let mut topics = SortedMap::<&str, Vec<_>>::new();
    for request in requests {
        if let Some(LeaderAsk::EpochEnd(call)) = request.ask() {
            let partitions = topics.entry(&request.topic).or_default();
            partitions.push(OffsetForLeaderPartition {
                partition: request.index.0,
                leader_epoch: call.epoch.0,
                ..Default::default()
            });
        }
    }
    let topics = topics
        .into_iter()
        .map(|(name, partitions)| OffsetForLeaderTopic {
            topic: name.into(),
            partitions,
        });
    OffsetForLeaderEpochRequest {
        replica_id: -1,
        topics: topics.collect(),
    }
}

/// One outcome per request. A partition that the response omits is retried.
pub(super) fn call_outcomes(
    requests: &[LeaderRequest],
    frame: &Pieces,
    version: i16,
) -> Result<Vec<LeaderOutcome>, DecodeError> {
    let omitted = || outcome_of(ErrorCode::NETWORK_EXCEPTION);
    let mut by_name = SortedMap::<(String, i32), LeaderOutcome>::new();
    match requests.first().and_then(LeaderRequest::ask) {
        Some(LeaderAsk::ShareState(first)) => {
            let mut outcomes = share_state_outcomes(first, frame, version)?;
            let outcomes = requests.iter().map(|request| {
                let partition = request.ask().and_then(LeaderAsk::partition);
                let outcome = partition.and_then(|id| outcomes.remove(&id));
                outcome.map_or_else(omitted, |outcome| outcome.map(LeaderReply::ShareState))
            });
            return Ok(outcomes.collect());
        }
        Some(LeaderAsk::Produce(_)) => {
            let (_, response) = decode_response::<ProduceResponse<'_>>(frame.chunks(), version)?;
            for topic in &response.responses {
                for it in &topic.partition_responses {
                    let message = it.error_message.as_deref();
                    let outcome = offset_outcome(it.error_code, message, Offset(it.base_offset));
                    by_name.insert((topic.name.to_string(), it.index), outcome);
                }
            }
        }
        Some(LeaderAsk::Fetch(..)) => {
            let (_, response) = decode_response::<FetchResponse<'_>>(frame.chunks(), version)?;
            for topic in &response.responses {
                for it in &topic.partitions {
                    let mut bytes = vec![0; it.records.len()];
                    if let Records::Range { start, length: 1.. } = it.records {
                        frame.copy_at(start, &mut bytes);
                    }
                    let outcome = outcome_of(it.error_code).map(|_| LeaderReply::Received(bytes));
                    by_name.insert((topic.topic.to_string(), it.partition_index), outcome);
                }
            }
        }
        Some(LeaderAsk::ListOffset(_)) => {
            let (_, response) =
                decode_response::<ListOffsetsResponse<'_>>(frame.chunks(), version)?;
            for topic in &response.topics {
                for it in &topic.partitions {
                    let outcome = offset_outcome(it.error_code, None, Offset(it.offset));
                    by_name.insert((topic.name.to_string(), it.partition_index), outcome);
                }
            }
        }
        Some(LeaderAsk::EpochEnd(_)) => {
            let (_, response) =
                decode_response::<OffsetForLeaderEpochResponse<'_>>(frame.chunks(), version)?;
            for topic in &response.topics {
                for it in &topic.partitions {
                    let end = (LeaderEpoch(it.leader_epoch), Offset(it.end_offset));
                    let outcome = outcome_of(it.error_code).map(|_| LeaderReply::EpochEnd(end));
                    by_name.insert((topic.topic.to_string(), it.partition), outcome);
                }
            }
        }
        Some(LeaderAsk::CreateTopic(_) | LeaderAsk::SchemaIdFloor(_)) | None => {}
    }
    let outcomes = requests.iter().map(|request| {
        let outcome = by_name.remove(&(request.topic.to_string(), request.index.0));
        outcome.unwrap_or_else(omitted)
    });
    Ok(outcomes.collect())
}

fn share_state_outcomes(
    first: &Call,
    frame: &Pieces,
    version: i16,
) -> Result<Outcomes, DecodeError> {
    fn decode<'a, R: Response<'a>>(
        frame: &'a Pieces,
        version: i16,
    ) -> Result<Outcomes, DecodeError> {
        let (_, response) = decode_response::<R>(frame.chunks(), version)?;
        Ok(response.outcomes())
    }
    match first {
        Call::Initialize(_) => decode::<InitializeShareGroupStateResponse<'_>>(frame, version),
        Call::Read(_) => decode::<ReadShareGroupStateResponse<'_>>(frame, version),
        Call::Write(_) => decode::<WriteShareGroupStateResponse<'_>>(frame, version),
        Call::Delete(_) => decode::<DeleteShareGroupStateResponse<'_>>(frame, version),
        Call::Summarize(_) => decode::<ReadShareGroupStateSummaryResponse<'_>>(frame, version),
    }
}
