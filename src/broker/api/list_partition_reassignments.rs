//! ListPartitionReassignments: what is on the move by the metadata log, which a lone broker never
//! begins itself.

use super::listing;
use super::request::{Context, Head, Progress};
use crate::io::Pieces;
use crate::metadata::Topic;
use crate::types::{NodeId, PartitionIndex};
use crate::wire::{
    DecodeError, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment, OngoingTopicReassignment,
};

/// Estimated time to look at a partition.
const PARTITION_NS: usize = 50;

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: ListPartitionReassignmentsRequest<'_> = head.decode(&frame)?;
    let image = context.image;
    let Some(topics) = &request.topics else {
        let (empty, topics) = (
            ListPartitionReassignmentsResponse::default(),
            image.topic_snapshot(),
        );
        return Ok(listing::respond_from(
            context,
            head,
            empty,
            topics,
            |_, listing, topic, _| {
                listing.spend(topic.partitions.len() * PARTITION_NS);
                let moving = moves(topic, topic.partitions.keys().copied());
                if !moving.partitions.is_empty() {
                    listing.push_or_disconnect(&moving);
                }
            },
        ));
    };
    let topics = topics.iter().filter_map(|asked| {
        let indexes = asked.partition_indexes.iter();
        let topic = image.topic(&asked.name)?;
        Some(moves(topic, indexes.map(|index| PartitionIndex(*index))))
    });
    Ok(head.reply(&ListPartitionReassignmentsResponse {
        topics: topics.filter(|it| !it.partitions.is_empty()).collect(),
        ..Default::default()
    }))
}

fn moves(
    topic: &Topic,
    indexes: impl Iterator<Item = PartitionIndex>,
) -> OngoingTopicReassignment<'_> {
    let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
    let partitions = indexes.filter_map(|index| {
        let partition = topic.partitions.get(&index)?;
        let moving = !partition.adding.is_empty() || !partition.removing.is_empty();
        moving.then(|| OngoingPartitionReassignment {
            partition_index: index.0,
            replicas: ids(&partition.replicas),
            adding_replicas: ids(&partition.adding),
            removing_replicas: ids(&partition.removing),
        })
    });
    OngoingTopicReassignment {
        name: topic.name.as_ref().into(),
        partitions: partitions.collect(),
    }
}
