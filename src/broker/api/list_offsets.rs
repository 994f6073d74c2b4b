//! ListOffsets: offsets by time, or by Kafka's names for them.

use super::repeats;
use super::request::{Context, Head, Progress, isolation, partition_of};
use super::scatter_gather::{Gathered, ScatterGather};
use crate::io::Pieces;
use crate::log::Isolation;
use crate::mail::{Answer, Ask, OffsetPart, OffsetResult};
use crate::security::Operation;
use crate::types::{LeaderEpoch, Offset};
use crate::wire::{
    DecodeError, ErrorCode, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopicResponse,
};

/// The first version whose clients know OFFSET_NOT_AVAILABLE.
const KNOWS_NOT_AVAILABLE: i16 = 5;
/// The `replica_id` of consumers, whose log ends where they may read to. Others see all of it.
const CONSUMER: i32 = -1;
/// The `replica_id` of tools that compare replicas: a broker that has the partition answers for its own log.
const ANY_REPLICA: i32 = -2;

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: ListOffsetsRequest<'_> = head.decode(&frame)?;
    if let Some(refused) = context.limit_topics(head, request.topics.len()) {
        return Ok(refused);
    }
    let isolation = match request.replica_id {
        CONSUMER => isolation(request.isolation_level),
        // A follower asks where its leader's log ends, committed or not.
        _ => Some(Isolation::Replica),
    };
    let firsts = repeats::first_partition_indexes(
        &request.topics,
        |topic| repeats::name_key(&topic.name),
        |topic| {
            topic
                .partitions
                .iter()
                .map(|partition| partition.partition_index)
        },
    );
    let mut times = vec![0; firsts.len()];
    firsts.into_iter().for_each(|first| times[first] += 1);
    let mut times = times.into_iter();
    let mut scatter = ScatterGather::new();
    for asked in &request.topics {
        let topic = context.topic(Operation::Describe, &asked.name);
        for partition in &asked.partitions {
            // A partition that is named more than once is refused, and answered once.
            let Some(times) = times.next().filter(|times| *times > 0) else {
                continue;
            };
            let target = match (times, isolation) {
                _ if matches!(topic, Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED)) => topic,
                (1, Some(_)) => topic,
                (1, None) => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
                _ => Err(ErrorCode::INVALID_REQUEST),
            };
            let target = target
                .and_then(|topic| partition_of(topic, partition.partition_index))
                .and_then(
                    |target| match name_is_known(partition.timestamp, head.version) {
                        true if partition.max_num_offsets < 1 => Err(ErrorCode::INVALID_REQUEST),
                        true => Ok(target),
                        false => Err(ErrorCode::UNSUPPORTED_VERSION),
                    },
                );
            match target {
                Err(error) => {
                    scatter.refuse(partition.partition_index, OffsetResult::refused(error))
                }
                Ok(target) => scatter.ask(target, |index| OffsetPart {
                    index,
                    partition: target,
                    timestamp: partition.timestamp,
                    epoch: LeaderEpoch(partition.current_leader_epoch),
                    of_leader: request.replica_id != ANY_REPLICA,
                }),
            }
        }
        if scatter.has_open_topic() || asked.partitions.is_empty() {
            scatter.end_topic(&asked.name);
        }
    }
    let isolation = isolation.unwrap_or(Isolation::ReadUncommitted);
    let timeout_ms = request.timeout_ms.max(0) as u32;
    let is_timed = timeout_ms > 0 && context.config.has_tiered_storage();
    let message = |parts| match is_timed {
        true => Ask::OffsetsWithin(parts, isolation, timeout_ms),
        false => Ask::Offsets { parts, isolation },
    };
    let unpack = |answer| match answer {
        Answer::Offsets(outcomes) => Some(outcomes),
        _ => None,
    };
    let head = *head;
    Ok(scatter.run(context, message, unpack, move |topics| {
        respond(&head, topics)
    }))
}

/// Whether this version of the request knows that name of an offset (KIP-734, KIP-405, KIP-1005,
/// KIP-1023). Version 0 asked for the ages of segments, not of records, which nobody does any more: only
/// the ends are left of it.
fn name_is_known(timestamp: i64, version: i16) -> bool {
    match timestamp {
        0.. => version >= 1,
        -1 | -2 => true,
        -3 => version >= 7,
        -4 => version >= 8,
        -5 => version >= 9,
        -6 => version >= 11,
        _ => false,
    }
}

fn respond(head: &Head, topics: Gathered<OffsetResult>) -> Progress {
    let topics = topics
        .into_iter()
        .map(|(name, partitions)| ListOffsetsTopicResponse {
            name: name.into(),
            partitions: partitions
                .into_iter()
                .map(|partition| response(partition, head.version))
                .collect(),
        });
    head.reply(&ListOffsetsResponse {
        topics: topics.collect(),
        ..Default::default()
    })
}

fn response((index, result): (i32, OffsetResult), version: i16) -> ListOffsetsPartitionResponse {
    let base = ListOffsetsPartitionResponse {
        partition_index: index,
        error_code: match result.error {
            ErrorCode::OFFSET_NOT_AVAILABLE if version < KNOWS_NOT_AVAILABLE => {
                ErrorCode::LEADER_NOT_AVAILABLE
            }
            error => error,
        },
        ..Default::default()
    };
    if version == 0 {
        let found = (result.offset != Offset::UNKNOWN).then_some(result.offset.0);
        return ListOffsetsPartitionResponse {
            old_style_offsets: found.into_iter().collect(),
            ..base
        };
    }
    ListOffsetsPartitionResponse {
        timestamp: result.timestamp.0,
        offset: result.offset.0,
        leader_epoch: if version >= 4 { result.epoch.0 } else { -1 },
        ..base
    }
}
