//! Converts between calls and the five share-state APIs, for the broker that sends them and the one that serves them.
//!
//! A request carries calls of one kind and one group. A response has one outcome for each partition.

use super::records::{
    epoch_from_wire, epoch_start_to_wire, epoch_to_wire, from_wire, sanitized, to_wire,
};
use super::{
    Call, DeleteState, InitializeState, Outcome, ReadState, ReadStateSummary, Reply, ShareKey,
    StateSummary, StoredState, WriteState,
};
use crate::metadata::Refusal;
use crate::sorted::SortedMap;
use crate::types::{LeaderEpoch, Offset, PartitionId, TopicId};
use crate::wire::{Body, ErrorCode, Str};
use millstream_formats::internal::{
    DeleteShareGroupStateRequest, DeleteShareGroupStateResponse, DeleteStatePartition,
    DeleteStateTopic, InitializeShareGroupStateRequest, InitializeShareGroupStateResponse,
    InitializeStatePartition, InitializeStateTopic, ReadShareGroupStateRequest,
    ReadShareGroupStateResponse, ReadShareGroupStateSummaryRequest,
    ReadShareGroupStateSummaryResponse, ReadStatePartition, ReadStatePartitionResult,
    ReadStateTopic, ReadStateTopicResult, ShareStatePartitionResult, ShareStateTopicResult,
    StateSummaryPartitionResult, StateSummaryTopicResult, WriteShareGroupStateRequest,
    WriteShareGroupStateResponse, WriteStatePartition, WriteStateTopic,
};
use std::sync::Arc;

pub(crate) type Outcomes = SortedMap<PartitionId, Outcome>;

pub(crate) trait Request<'a>: Body<'a> {
    /// Leaves out calls of another kind.
    fn from_calls(group: &'a str, calls: &[&Call]) -> Self;

    fn calls(&self) -> Vec<Call>;
}

pub(crate) trait Response<'a>: Body<'a> {
    fn from_outcomes(outcomes: Outcomes) -> Self;

    fn outcomes(&self) -> Outcomes;
}

/// Implements [`Request`] by the conversions between a call and its partition's entry.
macro_rules! request {
    ($request:ident, $topic:ident, $variant:ident, |$call:pat_param| $entry:expr, |$key:ident, $of:pat_param| $back:expr) => {
        impl<'a> Request<'a> for $request<'a> {
            fn from_calls(group: &'a str, calls: &[&Call]) -> Self {
                let entries = calls.iter().filter_map(|call| match call {
                    Call::$variant($call) => Some((call.key().partition.topic, $entry)),
                    _ => None,
                });
                let topics = by_topic(entries).map(|(topic_id, partitions)| $topic {
                    topic_id,
                    partitions,
                });
                $request {
                    group_id: group.into(),
                    topics: topics.collect(),
                }
            }

            fn calls(&self) -> Vec<Call> {
                let group: Arc<str> = (*self.group_id).into();
                let mut calls = Vec::new();
                for topic in &self.topics {
                    for entry in &topic.partitions {
                        let $key = ShareKey {
                            group: group.clone(),
                            partition: PartitionId::new(topic.topic_id, entry.partition),
                        };
                        let $of = entry;
                        calls.push(Call::$variant($back));
                    }
                }
                calls
            }
        }
    };
}

request!(
    InitializeShareGroupStateRequest,
    InitializeStateTopic,
    Initialize,
    |call| InitializeStatePartition {
        partition: call.key.partition.index.0,
        state_epoch: call.state_epoch,
        start_offset: call.start_offset.0,
    },
    |key, entry| InitializeState {
        key,
        state_epoch: entry.state_epoch,
        start_offset: Offset(entry.start_offset),
    }
);

request!(
    ReadShareGroupStateRequest,
    ReadStateTopic,
    Read,
    |call| ReadStatePartition {
        partition: call.key.partition.index.0,
        leader_epoch: call.leader_epoch.0,
    },
    |key, entry| ReadState {
        key,
        leader_epoch: LeaderEpoch(entry.leader_epoch),
    }
);

request!(
    WriteShareGroupStateRequest,
    WriteStateTopic,
    Write,
    |call| WriteStatePartition {
        partition: call.key.partition.index.0,
        state_epoch: call.state_epoch,
        leader_epoch: call.leader_epoch.0,
        start_offset: call.start_offset.0,
        delivery_complete_count: call.delivery_complete_count,
        state_batches: to_wire(&call.batches),
        log_epoch: epoch_to_wire(call.log_epoch),
        log_epoch_start: epoch_start_to_wire(call.log_epoch),
    },
    |key, entry| WriteState {
        key,
        state_epoch: entry.state_epoch,
        leader_epoch: LeaderEpoch(entry.leader_epoch),
        start_offset: Offset(entry.start_offset),
        delivery_complete_count: entry.delivery_complete_count,
        batches: from_wire(&entry.state_batches),
        log_epoch: epoch_from_wire(entry.log_epoch, entry.log_epoch_start),
    }
);

request!(
    DeleteShareGroupStateRequest,
    DeleteStateTopic,
    Delete,
    |call| DeleteStatePartition {
        partition: call.key.partition.index.0,
    },
    |key, _| DeleteState { key }
);

request!(
    ReadShareGroupStateSummaryRequest,
    ReadStateTopic,
    Summarize,
    |call| ReadStatePartition {
        partition: call.key.partition.index.0,
        leader_epoch: 0,
    },
    |key, _| ReadStateSummary { key }
);

/// Implements [`Response`] by the conversions between a reply and its partition's entry.
macro_rules! response {
    ($response:ident, $topic:ident, $partition:ident, |$reply:pat_param| $entry:expr, |$of:pat_param| $back:expr) => {
        impl<'a> Response<'a> for $response<'a> {
            fn from_outcomes(outcomes: Outcomes) -> Self {
                let entries = outcomes.into_iter().map(|(id, outcome)| {
                    let mut entry = $partition::default();
                    match outcome {
                        Ok($reply) => entry = $entry,
                        Err(refusal) => {
                            entry.error_code = refusal.code;
                            entry.error_message = Some(refusal.message.into());
                        }
                    }
                    entry.partition = id.index.0;
                    (id.topic, entry)
                });
                let results = by_topic(entries).map(|(topic_id, partitions)| $topic {
                    topic_id,
                    partitions,
                });
                $response {
                    results: results.collect(),
                }
            }

            fn outcomes(&self) -> Outcomes {
                let mut outcomes = Outcomes::new();
                for topic in &self.results {
                    for entry in &topic.partitions {
                        let $of = entry;
                        let outcome = check(entry.error_code, entry.error_message.as_ref());
                        let id = PartitionId::new(topic.topic_id, entry.partition);
                        outcomes.insert(id, outcome.map(|()| $back));
                    }
                }
                outcomes
            }
        }
    };
    ($($response:ident),*) => {$(
        response!($response, ShareStateTopicResult, ShareStatePartitionResult, |_| Default::default(), |_| Reply::Done);
    )*};
}

response!(
    InitializeShareGroupStateResponse,
    WriteShareGroupStateResponse,
    DeleteShareGroupStateResponse
);

response!(
    ReadShareGroupStateResponse,
    ReadStateTopicResult,
    ReadStatePartitionResult,
    |reply| {
        let Reply::State(state) = reply else {
            unreachable!("{reply:?} in response to a read")
        };
        ReadStatePartitionResult {
            state_epoch: state.state_epoch,
            start_offset: state.start_offset.0,
            state_batches: to_wire(&state.batches),
            log_epoch: epoch_to_wire(state.log_epoch),
            log_epoch_start: epoch_start_to_wire(state.log_epoch),
            ..Default::default()
        }
    },
    |entry| Reply::State(StoredState {
        state_epoch: entry.state_epoch,
        start_offset: Offset(entry.start_offset),
        batches: sanitized(&entry.state_batches, Offset(entry.start_offset)),
        log_epoch: epoch_from_wire(entry.log_epoch, entry.log_epoch_start),
    })
);

response!(
    ReadShareGroupStateSummaryResponse,
    StateSummaryTopicResult,
    StateSummaryPartitionResult,
    |reply| {
        let Reply::Summary(summary) = reply else {
            unreachable!("{reply:?} in response to a summary")
        };
        StateSummaryPartitionResult {
            state_epoch: summary.state_epoch,
            leader_epoch: summary.leader_epoch.0,
            start_offset: summary.start_offset.0,
            delivery_complete_count: summary.delivery_complete_count,
            ..Default::default()
        }
    },
    |entry| Reply::Summary(StateSummary {
        state_epoch: entry.state_epoch,
        leader_epoch: LeaderEpoch(entry.leader_epoch),
        start_offset: Offset(entry.start_offset),
        delivery_complete_count: entry.delivery_complete_count,
    })
);

fn check(code: ErrorCode, message: Option<&Str<'_>>) -> Result<(), Refusal> {
    match code {
        ErrorCode::NONE => Ok(()),
        _ => Err(Refusal::new(
            code,
            message.map_or(code.message(), |text| &**text),
        )),
    }
}

fn by_topic<T>(
    entries: impl Iterator<Item = (TopicId, T)>,
) -> impl Iterator<Item = (TopicId, Vec<T>)> {
    let mut topics = SortedMap::<TopicId, Vec<T>>::new();
    for (topic, entry) in entries {
        topics.entry(topic).or_default().push(entry);
    }
    topics.into_iter()
}
