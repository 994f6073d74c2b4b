//! DescribeProducers: who produces, from the logs' own state of their producers.

use super::request::{Context, Head, Progress, partition_of};
use super::scatter_gather::{Gathered, ScatterGather};
use crate::cost;
use crate::io::Pieces;
use crate::log::ProducerState;
use crate::mail::{Answer, Ask, InspectAsk, Inspected};
use crate::metadata::{self, Refusal};
use crate::security::Operation;
use crate::types::Few;
use crate::wire::{
    DecodeError, DescribeProducersPartitionResult, DescribeProducersRequest,
    DescribeProducersResponse, DescribeProducersTopicResult, DescribedProducer, ErrorCode,
};

type Found = Result<Vec<ProducerState>, ErrorCode>;

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: DescribeProducersRequest<'_> = head.decode(&frame)?;
    if let Some(refused) = context.limit_topics(head, request.topics.len()) {
        return Ok(refused);
    }
    let mut scatter = ScatterGather::new();
    // By topic: the message of an error that all its partitions share. Like Kafka, other errors have none.
    let mut messages = Vec::with_capacity(request.topics.len());
    for asked in &request.topics {
        let topic = match metadata::check_topic_name(&asked.name) {
            Err(why) => Err(Refusal::new(ErrorCode::INVALID_TOPIC_EXCEPTION, why)),
            Ok(()) => context
                .topic(Operation::Read, &asked.name)
                .map_err(|error| Refusal::new(error, error.message())),
        };
        for index in &asked.partition_indexes {
            let topic = topic.as_ref().map_err(|refusal| refusal.code);
            match topic.and_then(|topic| partition_of(topic, *index)) {
                Err(error) => scatter.refuse(*index, Err(error)),
                Ok(target) => scatter.ask(target, |index| (index, target)),
            }
        }
        scatter.end_topic(&asked.name);
        messages.push(topic.err().map(|refusal| refusal.message));
    }
    let message = |parts: Few<_>| Ask::Inspect(InspectAsk::Producers(parts.into_vec()));
    let unpack = |answer| match answer {
        Answer::Inspected(Inspected::Producers(outcomes)) => Some(outcomes),
        _ => None,
    };
    let head = *head;
    Ok(scatter.run(context, message, unpack, move |topics| {
        respond(&head, topics, &messages)
    }))
}

fn respond(head: &Head, topics: Gathered<Found>, messages: &[Option<String>]) -> Progress {
    let repeated = format!(
        "repeated partitions exceed the limit of {} bytes of producer state",
        cost::REPEATED_BYTES_MAX
    );
    let topics = topics
        .into_iter()
        .zip(messages)
        .map(|((name, partitions), message)| {
            let partitions = partitions.into_iter().map(|partition| match partition.1 {
                Err(ErrorCode::POLICY_VIOLATION) => response(partition, Some(&repeated)),
                _ => response(partition, message.as_deref()),
            });
            DescribeProducersTopicResult {
                name: name.into(),
                partitions: partitions.collect(),
            }
        });
    head.reply(&DescribeProducersResponse {
        topics: topics.collect(),
        ..Default::default()
    })
}

fn response(
    (partition_index, found): (i32, Found),
    message: Option<&str>,
) -> DescribeProducersPartitionResult<'_> {
    match found {
        Ok(producers) => DescribeProducersPartitionResult {
            partition_index,
            active_producers: producers.iter().map(producer).collect(),
            ..Default::default()
        },
        Err(error_code) => DescribeProducersPartitionResult {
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
