//! WriteTxnMarkers: a coordinator on another broker ends transactions, or an operator aborts a hanging one. The
//! response is sent when the markers are committed.

use super::request::{Context, Head, Progress, partition_of};
use super::scatter_gather::{Gathered, ScatterGather};
use crate::io::Pieces;
use crate::log::TxnMarker;
use crate::mail::{Answer, Ask, MarkerPart};
use crate::security::Operation;
use crate::sorted::SortedMap;
use crate::types::{Few, ProducerEpoch, ProducerId};
use crate::wire::{
    DecodeError, ErrorCode, WritableTxnMarkerPartitionResult, WritableTxnMarkerResult,
    WritableTxnMarkerTopicResult, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: WriteTxnMarkersRequest<'_> = head.decode(&frame)?;
    let authorized = if context.may_on_cluster(Operation::Alter) {
        Ok(())
    } else {
        context.authorize_cluster(Operation::ClusterAction)
    };
    let mut scatter = ScatterGather::new();
    // The producer of each topic entry.
    let mut producers = Vec::new();
    for entry in &request.markers {
        let marker = TxnMarker {
            producer_id: ProducerId(entry.producer_id),
            producer_epoch: ProducerEpoch(entry.producer_epoch),
            coordinator_epoch: entry.coordinator_epoch,
            is_commit: entry.transaction_result,
            transaction_version: entry.transaction_version,
        };
        for requested in &entry.topics {
            let topic = authorized.and_then(|()| {
                if entry.producer_id < 0 || entry.producer_epoch < 0 {
                    return Err(ErrorCode::INVALID_REQUEST);
                }
                context
                    .image
                    .topic(&requested.name)
                    .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
            });
            for &index in &requested.partition_indexes {
                match topic.and_then(|topic| partition_of(topic, index)) {
                    Ok(partition) => scatter.ask(partition, |index| MarkerPart {
                        index,
                        partition,
                        marker,
                    }),
                    Err(error) => scatter.refuse(index, error),
                }
            }
            scatter.end_topic(&requested.name);
            producers.push(entry.producer_id);
        }
    }
    let message = |parts: Few<_>| Ask::WriteMarkers(parts.into_vec());
    let unpack = |answer| match answer {
        Answer::MarkersWritten(results) => Some(results),
        _ => None,
    };
    let head = *head;
    Ok(scatter.run(context, message, unpack, move |topics| {
        respond(&head, &producers, topics)
    }))
}

/// Kafka's coordinator may send several entries for a producer, and expects one in the response.
fn respond(head: &Head, producers: &[i64], topics: Gathered<ErrorCode>) -> Progress {
    let mut by_producer = SortedMap::<i64, Vec<_>>::new();
    for (producer, (name, partitions)) in producers.iter().zip(topics) {
        let partitions = partitions.into_iter().map(|(partition_index, error_code)| {
            WritableTxnMarkerPartitionResult {
                partition_index,
                error_code,
            }
        });
        let topic = WritableTxnMarkerTopicResult {
            name: name.into(),
            partitions: partitions.collect(),
        };
        by_producer.entry(*producer).or_default().push(topic);
    }
    let markers = by_producer
        .into_iter()
        .map(|(producer_id, topics)| WritableTxnMarkerResult {
            producer_id,
            topics,
        });
    head.reply(&WriteTxnMarkersResponse {
        markers: markers.collect(),
    })
}
