//! DescribeProducers: who produces, from the logs' own state of their producers.

use super::scatter_gather::{Gathered, ScatterGather};
use super::{Context, Head, Progress, partition_of};
use crate::io::Pieces;
use crate::log::ProducerState;
use crate::metadata;
use crate::security::Operation;
use crate::shard::{Answer, Ask, InspectAsk, Inspected};
use crate::types::Few;
use crate::wire::{
    DecodeError, DescribeProducersPartitionResult, DescribeProducersRequest,
    DescribeProducersResponse, DescribeProducersTopicResult, DescribedProducer, ErrorCode,
};

/// The producers, or an error and what to say about it.
type Found = Result<Vec<ProducerState>, (ErrorCode, Option<String>)>;

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: DescribeProducersRequest<'_> = head.decode(&frame)?;
    let mut scatter = ScatterGather::new();
    for asked in &request.topics {
        let topic = match metadata::check_topic_name(&asked.name) {
            Err(why) => Err((ErrorCode::INVALID_TOPIC_EXCEPTION, Some(why))),
            Ok(()) => context
                .topic(Operation::Read, &asked.name)
                .map_err(|error| (error, Some(error.message().to_string()))),
        };
        for index in &asked.partition_indexes {
            let target = topic.clone().and_then(|topic| {
                // As Kafka, which has a message for the topic only.
                partition_of(topic, *index).map_err(|error| (error, None))
            });
            match target {
                Err(refused) => scatter.refuse(*index, Err(refused)),
                Ok(target) => scatter.ask(target, |index| (index, target)),
            }
        }
        scatter.end_topic(&asked.name);
    }
    let message = |parts: Few<_>| Ask::Inspect(InspectAsk::Producers(parts.into_vec()));
    let unpack = |answer| match answer {
        Answer::Inspected(Inspected::Producers(outcomes)) => Some(
            outcomes
                .into_iter()
                .map(|(index, found)| (index, found.map_err(|error| (error, None)))),
        ),
        _ => None,
    };
    let head = *head;
    Ok(scatter.run(context, message, unpack, move |topics| {
        respond(&head, topics)
    }))
}

fn respond(head: &Head, topics: Gathered<Found>) -> Progress {
    let topics = topics
        .into_iter()
        .map(|(name, partitions)| DescribeProducersTopicResult {
            name: name.into(),
            partitions: partitions.into_iter().map(response).collect(),
        });
    head.reply(&DescribeProducersResponse {
        topics: topics.collect(),
        ..Default::default()
    })
}

fn response((partition_index, found): (i32, Found)) -> DescribeProducersPartitionResult<'static> {
    match found {
        Ok(producers) => DescribeProducersPartitionResult {
            partition_index,
            active_producers: producers.iter().map(producer).collect(),
            ..Default::default()
        },
        Err((error_code, message)) => DescribeProducersPartitionResult {
            partition_index,
            error_code,
            error_message: message.map(Into::into),
            ..Default::default()
        },
    }
}

fn producer(state: &ProducerState) -> DescribedProducer {
    DescribedProducer {
        producer_id: state.id.0,
        producer_epoch: state.epoch.0.into(),
        last_sequence: state.last_sequence,
        last_timestamp: state.timestamp.0,
        coordinator_epoch: state.coordinator_epoch,
        current_txn_start_offset: state.open_since.map_or(-1, |offset| offset.0),
    }
}
