//! A Fetch of one partition with Kafka's replica id for debugging, which leaders and followers both answer.

use crate::io::Pieces;
use crate::types::{Few, TopicId};
use crate::wire::{
    FetchPartition, FetchPartitionResponse, FetchReplicaState, FetchRequest, FetchResponse,
    FetchTopic, decode_response,
};

pub(super) const VERSION: i16 = 17;
pub(super) const DEBUGGING_REPLICA_ID: i32 = -2;

/// With a `replica_epoch` other than -1, a Millstream broker sends what it would send to a follower.
pub(super) fn request(
    topic_id: TopicId,
    partition: FetchPartition,
    replica_epoch: i64,
) -> FetchRequest<'static> {
    FetchRequest {
        replica_state: FetchReplicaState {
            replica_id: DEBUGGING_REPLICA_ID,
            replica_epoch,
        },
        topics: Few::from_buf([FetchTopic {
            topic_id,
            partitions: Few::from_buf([partition]),
            ..Default::default()
        }]),
        ..Default::default()
    }
}

/// The partition of a response, unless that is malformed or refuses the whole request.
pub(super) fn partition_of(frame: &Pieces) -> Option<FetchPartitionResponse<'_>> {
    let (_, response) = decode_response::<FetchResponse<'_>>(frame.chunks(), VERSION).ok()?;
    response
        .responses
        .into_iter()
        .next()?
        .partitions
        .into_iter()
        .next()
}
