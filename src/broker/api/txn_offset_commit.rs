//! TxnOffsetCommit: like OffsetCommit, but the offsets stay pending until the transaction's marker arrives.

use super::group_calls;
use super::offset_commit::{self, Asked};
use super::request::{Context, Head, Progress};
use crate::group::{Call, Commit, CommitPartition, TxnCommit};
use crate::io::Pieces;
use crate::security::Operation;
use crate::types::{LeaderEpoch, Offset, PartitionIndex, ProducerEpoch, ProducerId};
use crate::wire::{
    DecodeError, ErrorCode, TxnOffsetCommitPartitionResponse, TxnOffsetCommitRequest,
    TxnOffsetCommitResponse, TxnOffsetCommitTopicResponse,
};

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: TxnOffsetCommitRequest<'_> = head.decode(&frame)?;
    if let Some(refused) = context.limit_topics(head, request.topics.len()) {
        return Ok(refused);
    }
    let allowed = check(context, &request);
    let (mut all, mut topics) = (Vec::new(), Vec::new());
    for requested in request.topics {
        let topic = allowed.and_then(|()| match head.version {
            6.. => context.topic_by_id(Operation::Read, requested.topic_id),
            _ => context.topic(Operation::Read, &requested.name),
        });
        let partitions = requested
            .partitions
            .into_iter()
            .map(|partition| CommitPartition {
                index: PartitionIndex(partition.partition_index),
                offset: Offset(partition.committed_offset),
                leader_epoch: LeaderEpoch(partition.committed_leader_epoch),
                metadata: partition.committed_metadata.map(Into::into),
            });
        all.push(Asked {
            name: requested.name.into_owned(),
            id: requested.topic_id,
            partitions: offset_commit::validate(topic, partitions, &mut topics),
        });
    }
    let call = TxnCommit::new(
        request.transactional_id.into(),
        ProducerId(request.producer_id),
        ProducerEpoch(request.producer_epoch),
        head.version >= 5,
        Commit {
            group: request.group_id.into_owned(),
            member: request.member_id.into_owned(),
            instance: request.group_instance_id.map(Into::into),
            generation: request.generation_id_or_member_epoch,
            retention_ms: None,
            knows_member_epochs: true,
            topics,
        },
    );
    if call.commit().topics.is_empty() {
        return Ok(head.reply(&response(&all, head.version)));
    }
    let respond = move |head: &Head, reply| {
        offset_commit::merge_results(&mut all, reply);
        head.reply(&response(&all, head.version))
    };
    Ok(group_calls::make_one(
        context,
        head,
        Call::TxnCommit(call),
        respond,
    ))
}

fn check(context: &Context<'_>, request: &TxnOffsetCommitRequest<'_>) -> Result<(), ErrorCode> {
    context.authorize_transactional_id(Operation::Write, &request.transactional_id)?;
    context.authorize_group(Operation::Read, &request.group_id)?;
    if request.group_id.is_empty() {
        Err(ErrorCode::INVALID_GROUP_ID)
    } else if request.producer_id < 0 {
        Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING)
    } else if request.producer_epoch < 0 {
        Err(ErrorCode::INVALID_PRODUCER_EPOCH)
    } else {
        Ok(())
    }
}

fn response(all: &[Asked], version: i16) -> TxnOffsetCommitResponse<'_> {
    let topics = all.iter().map(|topic| {
        let partitions =
            topic
                .partitions
                .iter()
                .map(|(index, error)| TxnOffsetCommitPartitionResponse {
                    partition_index: *index,
                    error_code: client_error(*error, version),
                });
        TxnOffsetCommitTopicResponse {
            name: topic.name.as_str().into(),
            topic_id: topic.id,
            partitions: partitions.collect(),
        }
    });
    TxnOffsetCommitResponse {
        topics: topics.collect(),
        ..Default::default()
    }
}

/// Replaces the codes that a request's version does not know.
fn client_error(error: ErrorCode, version: i16) -> ErrorCode {
    match (error, version) {
        (ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, ..2) => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        (ErrorCode::TRANSACTION_ABORTABLE, ..4) => ErrorCode::INVALID_TXN_STATE,
        (ErrorCode::GROUP_ID_NOT_FOUND | ErrorCode::STALE_MEMBER_EPOCH, ..6) => {
            ErrorCode::ILLEGAL_GENERATION
        }
        _ => error,
    }
}
