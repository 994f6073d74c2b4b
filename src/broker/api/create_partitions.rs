//! CreatePartitions: handed to the shard that owns the metadata log, answered when every shard knows
//! the new partitions.

use super::attribution;
use super::create_topics::repeated;
use super::pending::Pending;
use super::request::{Context, Head, Progress};
use crate::controller::admin::{AdminAnswer, AdminAsk};
use crate::io::Pieces;
use crate::mail::Ask;
use crate::metadata::MorePartitions;
use crate::security::{Operation, ResourceType};
use crate::types::NodeId;
use crate::wire::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsResult, DecodeError,
    ErrorCode,
};

/// A request that waits for its partitions.
pub struct CreatePartitions {
    head: Head,
    denied: Vec<MorePartitions>,
}

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: CreatePartitionsRequest<'_> = head.decode(&frame)?;
    let topics = request.topics.iter().map(|topic| MorePartitions {
        name: topic.name.to_string(),
        count: topic.count,
        assignments: topic.assignments.as_ref().map(|assignments| {
            assignments
                .iter()
                .map(|new| new.broker_ids.iter().copied().map(NodeId).collect())
                .collect()
        }),
    });
    // The controller rejects a repeated name as invalid for every caller.
    let repeated = repeated(request.topics.iter().map(|topic| &*topic.name));
    let (topics, denied) = topics.partition(|topic| {
        repeated.contains(topic.name.as_str())
            || context
                .authorize(Operation::Alter, ResourceType::Topic, &topic.name)
                .is_ok()
    });
    let ask = AdminAsk::CreatePartitions {
        topics,
        validate_only: request.validate_only,
    };
    context.ask_controller(Ask::Admin(ask));
    Ok(Progress::Wait(Pending::CreatePartitions(
        CreatePartitions {
            head: *head,
            denied,
        },
    )))
}

impl CreatePartitions {
    /// The partitions are made, or refused.
    pub(super) fn answered(mut self, context: &mut Context<'_>, answer: AdminAnswer) -> Progress {
        let answer = attribution::apply_throttle(context, &mut self.head, answer);
        let AdminAnswer::Grown(grown) = answer else {
            unreachable!("more partitions are answered by their results")
        };
        let results = grown.iter().map(|(name, result)| match result {
            Ok(()) => CreatePartitionsResult {
                name: name.as_str().into(),
                error_code: ErrorCode::NONE,
                error_message: None,
            },
            Err(refusal) => CreatePartitionsResult {
                name: name.as_str().into(),
                error_code: refusal.code,
                error_message: Some(refusal.message.as_str().into()),
            },
        });
        let denied = self.denied.iter().map(|topic| CreatePartitionsResult {
            name: topic.name.as_str().into(),
            error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            error_message: None,
        });
        let response = CreatePartitionsResponse {
            results: denied.chain(results).collect(),
            ..Default::default()
        };
        self.head.reply(&response)
    }
}
