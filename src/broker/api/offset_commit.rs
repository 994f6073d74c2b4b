//! OffsetCommit: what a group has read. Partitions that do not exist are refused one by one; the
//! coordinator hears of the others alone, as in Kafka 4.2.
//!
//! Version 1, which Kafka 4 no longer has, brings a time with each offset. librdkafka before 1.3, for which
//! it is served, leaves that to the broker, and so it is.

use super::group_calls;
use super::request::{Context, Head, Progress, partition_of};
use crate::group::{Call, Commit, CommitPartition, CommitTopic, Reply};
use crate::io::Pieces;
use crate::metadata::Topic;
use crate::security::Operation;
use crate::types::{LeaderEpoch, Offset, TopicId};
use crate::wire::{
    DecodeError, ErrorCode, OffsetCommitPartition, OffsetCommitPartitionResponse,
    OffsetCommitRequest, OffsetCommitResponse, OffsetCommitTopicResponse,
};
use std::sync::Arc;

/// A topic as the request names it, with a code for each partition. Those without an error go to the coordinator.
pub(super) struct Asked {
    pub(super) name: String,
    pub(super) id: TopicId,
    pub(super) partitions: Vec<(i32, ErrorCode)>,
}

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: OffsetCommitRequest<'_> = head.decode(&frame)?;
    if let Some(refused) = context.limit_topics(head, request.topics.len()) {
        return Ok(refused);
    }
    let mut all = Vec::with_capacity(request.topics.len());
    let mut topics = Vec::with_capacity(request.topics.len());
    let authorized = context.authorize_group(Operation::Read, &request.group_id);
    for asked in request.topics {
        let topic = authorized.and_then(|()| match head.version {
            10.. => context.topic_by_id(Operation::Read, asked.topic_id),
            _ => context.topic(Operation::Read, &asked.name),
        });
        let partitions = asked.partitions.into_iter().map(commit_partition);
        all.push(Asked {
            name: asked.name.into_owned(),
            id: asked.topic_id,
            partitions: validate(topic, partitions, &mut topics),
        });
    }
    let commit = Commit {
        group: request.group_id.into_owned(),
        member: request.member_id.into_owned(),
        instance: request.group_instance_id.map(Into::into),
        generation: request.generation_id_or_member_epoch,
        retention_ms: Some(request.retention_time_ms).filter(|ms| *ms != -1),
        knows_member_epochs: head.version >= 9,
        topics,
    };
    // Nothing to be committed is no question to the coordinator.
    if commit.topics.is_empty() {
        return Ok(head.reply(&response(&all)));
    }
    let respond = move |head: &Head, reply| {
        merge_results(&mut all, reply);
        head.reply(&response(&all))
    };
    Ok(group_calls::make_one(
        context,
        head,
        Call::Commit(commit),
        respond,
    ))
}

fn commit_partition(partition: OffsetCommitPartition<'_>) -> CommitPartition {
    CommitPartition {
        index: crate::types::PartitionIndex(partition.partition_index),
        offset: Offset(partition.committed_offset),
        leader_epoch: LeaderEpoch(partition.committed_leader_epoch),
        metadata: partition.committed_metadata.map(Into::into),
    }
}

/// Adds the partitions that exist to `valid`, and returns a code for every partition.
pub(super) fn validate(
    topic: Result<&Arc<Topic>, ErrorCode>,
    partitions: impl ExactSizeIterator<Item = CommitPartition>,
    valid: &mut Vec<CommitTopic>,
) -> Vec<(i32, ErrorCode)> {
    let mut codes = Vec::with_capacity(partitions.len());
    let mut to_commit = Vec::with_capacity(partitions.len());
    for partition in partitions {
        let index = partition.index.0;
        let error = topic.and_then(|topic| partition_of(topic, index)).err();
        if error.is_none() {
            to_commit.push(partition);
        }
        codes.push((index, error.unwrap_or(ErrorCode::NONE)));
    }
    if let Ok(topic) = topic
        && !to_commit.is_empty()
    {
        valid.push(CommitTopic {
            name: topic.name.to_string(),
            id: topic.id,
            partitions: to_commit,
        });
    }
    codes
}

/// Fills in the coordinator's results, which are in the order of the valid partitions.
pub(super) fn merge_results(all: &mut [Asked], reply: Reply) {
    let Reply::Committed(committed) = reply else {
        unreachable!("a commit is not answered by {reply:?}")
    };
    let mut committed = committed
        .topics
        .into_iter()
        .flat_map(|topic| topic.partitions);
    for (_, code) in all.iter_mut().flat_map(|topic| &mut topic.partitions) {
        if *code == ErrorCode::NONE {
            *code = committed.next().expect("a result for each partition").1;
        }
    }
}

fn response(all: &[Asked]) -> OffsetCommitResponse<'_> {
    let topics = all.iter().map(|asked| {
        let partitions =
            asked
                .partitions
                .iter()
                .map(|(index, code)| OffsetCommitPartitionResponse {
                    partition_index: *index,
                    error_code: *code,
                });
        OffsetCommitTopicResponse {
            name: asked.name.as_str().into(),
            topic_id: asked.id,
            partitions: partitions.collect(),
        }
    });
    OffsetCommitResponse {
        topics: topics.collect(),
        ..Default::default()
    }
}
