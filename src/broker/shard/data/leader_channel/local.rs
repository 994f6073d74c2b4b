//! The leader channel's messages to shards of this broker, and their answers.

use super::{LeaderRequest, PRODUCE_TIMEOUT_MS, Payload, Verification, offset_outcome, outcome_of};
use crate::controller::admin::{AdminAnswer, AdminAsk};
use crate::io::Pieces;
use crate::log::Isolation;
use crate::mail::{
    Answer, Ask, EpochPart, InspectAsk, Inspected, LeaderAsk, LeaderOutcome, LeaderReply,
    MarkerPart, OffsetPart, ProduceAsk, ProducePart, ReadPart, Replicas,
};
use crate::metadata::{ConfigChange, ConfigEdit, ConfigStep, Resource};
use crate::txn;
use crate::types::{LeaderEpoch, PartitionId};
use crate::wire::ErrorCode;
use millstream_client::internal::SCHEMA_ID_FLOOR;

/// Requests for one shard go into one message if they have the same key.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum BatchKey {
    Markers,
    Verification(PartitionId, Verification),
    ShareState(PartitionId),
    Produce,
    ListOffsets { is_committed: bool },
    EpochEnds,
    Fetch,
}

impl BatchKey {
    /// For a request to the leader of `partition`.
    pub(super) fn of(request: &LeaderRequest, partition: PartitionId) -> BatchKey {
        match &request.payload {
            Payload::Marker(_) => BatchKey::Markers,
            Payload::Verification { verification, .. } => {
                BatchKey::Verification(partition, verification.clone())
            }
            Payload::Call { ask, .. } => match ask {
                LeaderAsk::ShareState(_) => BatchKey::ShareState(partition),
                LeaderAsk::Produce(_) => BatchKey::Produce,
                LeaderAsk::ListOffset(call) => BatchKey::ListOffsets {
                    is_committed: call.isolation == Isolation::ReadCommitted,
                },
                LeaderAsk::EpochEnd(_) => BatchKey::EpochEnds,
                LeaderAsk::Fetch(..) => BatchKey::Fetch,
                LeaderAsk::CreateTopic(_) | LeaderAsk::SchemaIdFloor(_) => {
                    unreachable!("it is for the controller")
                }
            },
        }
    }

    /// The message for requests with this key, each of which is for the partition at its index.
    pub(super) fn message(self, requests: &[LeaderRequest], partitions: &[PartitionId]) -> Ask {
        let parts = (0..).zip(partitions.iter().copied()).zip(requests);
        match self {
            BatchKey::Markers => {
                let parts = parts.filter_map(|((index, partition), it)| match it.payload {
                    Payload::Marker(marker) => Some(MarkerPart {
                        index,
                        partition,
                        marker,
                    }),
                    _ => None,
                });
                Ask::WriteMarkers(parts.collect())
            }
            BatchKey::Verification(partition, verification) => Ask::Transaction {
                partition,
                call: Box::new(add_partitions(verification, requests)),
            },
            BatchKey::ShareState(partition) => {
                let calls = parts.filter_map(|((index, _), it)| match it.ask()? {
                    LeaderAsk::ShareState(call) => Some((index, call.clone())),
                    _ => None,
                });
                let calls = calls.collect();
                Ask::ShareState { partition, calls }
            }
            BatchKey::Produce => {
                let parts = parts.filter_map(|((index, partition), it)| match it.ask()? {
                    LeaderAsk::Produce(call) => Some(ProducePart {
                        index,
                        partition,
                        records: Pieces::from(&call.records[..]),
                    }),
                    _ => None,
                });
                Ask::Produce(ProduceAsk {
                    parts: parts.collect(),
                    version: 13,
                    acks: -1,
                    timeout_ms: PRODUCE_TIMEOUT_MS,
                })
            }
            BatchKey::EpochEnds => {
                let parts = parts.filter_map(|((index, partition), it)| match it.ask()? {
                    LeaderAsk::EpochEnd(call) => Some(EpochPart {
                        index,
                        partition,
                        current: LeaderEpoch::UNKNOWN,
                        wanted: call.epoch,
                    }),
                    _ => None,
                });
                Ask::Inspect(InspectAsk::EpochEnds(parts.collect()))
            }
            BatchKey::Fetch => {
                let parts = parts.filter_map(|((index, partition), it)| match it.ask()? {
                    LeaderAsk::Fetch(call, _) => Some(ReadPart {
                        index,
                        partition,
                        offset: call.offset,
                        bytes_max: call.bytes_max.into(),
                        epoch: LeaderEpoch::UNKNOWN,
                    }),
                    _ => None,
                });
                Ask::Read {
                    parts: parts.collect(),
                    isolation: Isolation::ReadUncommitted,
                    replicas: Replicas::Leader,
                }
            }
            BatchKey::ListOffsets { is_committed } => {
                let parts = parts.filter_map(|((index, partition), it)| match it.ask()? {
                    LeaderAsk::ListOffset(call) => Some(OffsetPart {
                        index,
                        partition,
                        timestamp: call.timestamp,
                        epoch: LeaderEpoch::UNKNOWN,
                        of_leader: true,
                    }),
                    _ => None,
                });
                Ask::Offsets {
                    parts: parts.collect(),
                    isolation: match is_committed {
                        true => Isolation::ReadCommitted,
                        false => Isolation::ReadUncommitted,
                    },
                }
            }
        }
    }
}

/// The message to shard 0, if the request is for the controller.
pub(super) fn controller_message(request: &LeaderRequest) -> Option<Ask> {
    Some(Ask::Admin(match request.ask()? {
        LeaderAsk::CreateTopic(call) => AdminAsk::CreateTopics {
            topics: vec![call.topic.clone()],
            validate_only: false,
        },
        LeaderAsk::SchemaIdFloor(floor) => {
            let step = (SCHEMA_ID_FLOOR.into(), ConfigStep::Set(floor.0.to_string()));
            let change = ConfigChange {
                resource: Resource::cluster(),
                edit: ConfigEdit::Each(vec![step]),
            };
            AdminAsk::AlterConfigs {
                changes: vec![change],
                validate_only: false,
            }
        }
        _ => return None,
    }))
}

/// The outcomes in the order of the message's requests.
pub(super) fn outcomes(answer: Answer) -> Vec<LeaderOutcome> {
    match answer {
        Answer::MarkersWritten(results) => by_index(results, outcome_of),
        Answer::Transaction(reply) => match *reply {
            txn::Reply::Partitions(_, errors) => errors.into_iter().map(outcome_of).collect(),
            reply => unreachable!("{reply:?} in response to a verification"),
        },
        Answer::ShareState(results) => by_index(results, |it| it.map(LeaderReply::ShareState)),
        Answer::Produce(results) => by_index(results, |it| {
            let message = it.why.as_ref().map(|why| why.message.as_str());
            offset_outcome(it.error, message, it.base)
        }),
        Answer::Offsets(results) => {
            by_index(results, |it| offset_outcome(it.error, None, it.offset))
        }
        Answer::Inspected(Inspected::EpochEnds(results)) => by_index(results, |it| {
            it.map(LeaderReply::EpochEnd).or_else(outcome_of)
        }),
        Answer::Read(results) => by_index(results, |it| {
            outcome_of(it.error)?;
            let nothing = LeaderReply::Received(Vec::new());
            Ok(it.range.map_or(nothing, LeaderReply::Located))
        }),
        Answer::Admin(AdminAnswer::Created(topics)) => {
            let outcomes = topics.into_iter().map(|(_, result)| match result {
                Err(refusal) if refusal.code != ErrorCode::TOPIC_ALREADY_EXISTS => Err(refusal),
                _ => Ok(LeaderReply::Done),
            });
            outcomes.collect()
        }
        Answer::Admin(AdminAnswer::Configured(results)) => {
            let outcomes = results
                .into_iter()
                .map(|(_, it)| it.map(|()| LeaderReply::Done));
            outcomes.collect()
        }
        // `delete_records` discards its result.
        Answer::RecordsDeleted(_) => Vec::new(),
        answer => unreachable!("{answer:?} in response to a leader request"),
    }
}

fn by_index<T>(
    results: impl IntoIterator<Item = (u32, T)>,
    outcome: impl Fn(T) -> LeaderOutcome,
) -> Vec<LeaderOutcome> {
    let mut results: Vec<_> = results.into_iter().collect();
    results.sort_unstable_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, it)| outcome(it)).collect()
}

fn add_partitions(verification: Verification, requests: &[LeaderRequest]) -> txn::Call {
    txn::Call::AddPartitions(txn::AddPartitions {
        transactional_id: verification.transactional_id,
        producer: txn::Producer {
            id: verification.producer_id,
            epoch: verification.producer_epoch,
        },
        partitions: requests
            .iter()
            .map(|request| (request.topic.clone(), request.index))
            .collect(),
        mode: if verification.adds_partition {
            txn::AddMode::AddImplicitly
        } else {
            txn::AddMode::Verify
        },
    })
}
