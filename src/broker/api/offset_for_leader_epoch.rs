//! OffsetForLeaderEpoch: where epochs end, from the leader's own epochs.

use super::request::{Context, Head, Progress, partition_of};
use super::scatter_gather::{Gathered, ScatterGather};
use crate::io::Pieces;
use crate::mail::{Answer, Ask, EpochEnd, EpochPart, InspectAsk, Inspected};
use crate::security::Operation;
use crate::types::{Few, LeaderEpoch};
use crate::wire::{
    DecodeError, EpochEndOffset, ErrorCode, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: OffsetForLeaderEpochRequest<'_> = head.decode(&frame)?;
    if let Some(refused) = context.limit_topics(head, request.topics.len()) {
        return Ok(refused);
    }
    let is_broker = context.may_on_cluster(Operation::ClusterAction);
    let mut scatter = ScatterGather::new();
    for asked in &request.topics {
        let topic = if is_broker {
            context
                .image
                .topic(&asked.topic)
                .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
        } else {
            context.topic(Operation::Describe, &asked.topic)
        };
        for partition in &asked.partitions {
            let target = topic.and_then(|topic| partition_of(topic, partition.partition));
            match target {
                Err(error) => scatter.refuse(partition.partition, Err(error)),
                Ok(target) => scatter.ask(target, |index| EpochPart {
                    index,
                    partition: target,
                    current: LeaderEpoch(partition.current_leader_epoch),
                    wanted: LeaderEpoch(partition.leader_epoch),
                }),
            }
        }
        scatter.end_topic(&asked.topic);
    }
    let message = |parts: Few<_>| Ask::Inspect(InspectAsk::EpochEnds(parts.into_vec()));
    let unpack = |answer| match answer {
        Answer::Inspected(Inspected::EpochEnds(outcomes)) => Some(outcomes),
        _ => None,
    };
    let head = *head;
    Ok(scatter.run(context, message, unpack, move |topics| {
        respond(&head, topics)
    }))
}

fn respond(head: &Head, topics: Gathered<EpochEnd>) -> Progress {
    let topics = topics
        .into_iter()
        .map(|(name, partitions)| OffsetForLeaderTopicResult {
            topic: name.into(),
            partitions: partitions.into_iter().map(response).collect(),
        });
    head.reply(&OffsetForLeaderEpochResponse {
        topics: topics.collect(),
        ..Default::default()
    })
}

fn response((partition, end): (i32, EpochEnd)) -> EpochEndOffset {
    match end {
        Ok((epoch, offset)) => EpochEndOffset {
            partition,
            leader_epoch: epoch.0,
            end_offset: offset.0,
            ..Default::default()
        },
        Err(error_code) => EpochEndOffset {
            error_code,
            partition,
            ..Default::default()
        },
    }
}
