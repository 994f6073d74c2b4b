//! AlterPartitionReassignments: the controller begins, replaces and calls off moves (KIP-455).

use super::pending::Pending;
use super::request::{Context, Head, Progress};
use crate::controller::Reassignment;
use crate::controller::admin::{AdminAnswer, AdminAsk, Alteration};
use crate::io::Pieces;
use crate::mail::Ask;
use crate::types::{NodeId, PartitionIndex};
use crate::wire::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, DecodeError,
    ErrorCode, ReassignablePartitionResponse, ReassignableTopicResponse,
};

/// A request that waits for its moves to begin.
pub struct AlterPartitionReassignments {
    head: Head,
    may_change_factor: bool,
    /// The topics and partitions in the order of the request.
    topics: Vec<(String, Vec<i32>)>,
}

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: AlterPartitionReassignmentsRequest<'_> = head.decode(&frame)?;
    if let Some(refused) = context.limit_topics(head, request.topics.len()) {
        return Ok(refused);
    }
    let may_change_factor = request.allow_replication_factor_change;
    let moves = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| Reassignment {
            topic: topic.name.to_string(),
            index: PartitionIndex(partition.partition_index),
            replicas: partition
                .replicas
                .as_ref()
                .map(|ids| ids.iter().copied().map(NodeId).collect()),
        })
    });
    let alteration = Alteration::Reassign {
        moves: moves.collect(),
        may_change_factor,
    };
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|it| it.partition_index);
        (topic.name.to_string(), partitions.collect())
    });
    let waiting = AlterPartitionReassignments {
        head: *head,
        may_change_factor,
        topics: topics.collect(),
    };
    let ask = Ask::Admin(AdminAsk::Alter(alteration));
    context.ask_controller(ask);
    Ok(Progress::Wait(Pending::AlterPartitionReassignments(
        waiting,
    )))
}

impl AlterPartitionReassignments {
    /// The moves are under way, or refused.
    pub(super) fn answered(self, answer: AdminAnswer) -> Progress {
        let mut results = answer.altered().into_iter();
        let responses = self.topics.iter().map(|(name, partitions)| {
            let partitions = partitions.iter().map(|index| {
                let result = results.next().expect("one result for each move");
                let (error_code, error_message) = match result {
                    Ok(()) => (ErrorCode::NONE, None),
                    Err(refusal) => (refusal.code, Some(refusal.message.into())),
                };
                ReassignablePartitionResponse {
                    partition_index: *index,
                    error_code,
                    error_message,
                }
            });
            ReassignableTopicResponse {
                name: name.as_str().into(),
                partitions: partitions.collect(),
            }
        });
        let response = AlterPartitionReassignmentsResponse {
            allow_replication_factor_change: self.may_change_factor,
            responses: responses.collect(),
            ..Default::default()
        };
        self.head.reply(&response)
    }
}
