//! AlterReplicaLogDirs: replicas of this broker move to other log directories of it. The response says that the moves
//! have begun and survive a restart; DescribeLogDirs shows their progress.

use super::scatter_gather::{Gathered, ScatterGather};
use super::{Context, Head, Progress, partition_of};
use crate::io::Pieces;
use crate::limits;
use crate::shard::{Answer, Ask, MovePart};
use crate::sorted::SortedMap;
use crate::types::{Few, PartitionId};
use crate::wire::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse, DecodeError, ErrorCode,
};

/// `.<32 hex>-future`, which the directory of a copy is called besides.
const FUTURE_SUFFIX_BYTES: usize = ".-future".len() + 32;

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: AlterReplicaLogDirsRequest<'_> = head.decode(&frame)?;
    let mut scatter = ScatterGather::new();
    for dir in &request.dirs {
        for topic in &dir.topics {
            context.audit_change(format_args!(
                "requested a move of partitions {:?} of topic {:?} to {:?}",
                topic.partitions, topic.name, dir.path
            ));
            for index in &topic.partitions {
                match target(context, &dir.path, &topic.name, *index) {
                    Err(error) => scatter.refuse(*index, error),
                    Ok((partition, log_dir)) => scatter.ask(partition, |index| MovePart {
                        index,
                        partition,
                        log_dir,
                    }),
                }
            }
            scatter.end_topic(&topic.name);
        }
    }
    let message = |parts: Few<_>| Ask::MoveReplicas(parts.into_vec());
    let unpack = |answer| match answer {
        Answer::ReplicasMove(outcomes) => Some(outcomes),
        _ => None,
    };
    let head = *head;
    Ok(scatter.run(context, message, unpack, move |topics| {
        respond(&head, topics)
    }))
}

/// Which partition is meant, and the index of the log directory; errors in Kafka's order.
fn target(
    context: &Context<'_>,
    path: &str,
    topic: &str,
    index: i32,
) -> Result<(PartitionId, usize), ErrorCode> {
    let name_bytes = format!("{topic}-{index}").len() + FUTURE_SUFFIX_BYTES;
    if name_bytes > limits::FILE_NAME_BYTES_MAX {
        return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
    }
    let mut log_dirs = context.config.log_dirs.iter();
    let log_dir = log_dirs.position(|dir| super::absolute(dir).as_os_str() == path);
    let log_dir = log_dir.ok_or(ErrorCode::LOG_DIR_NOT_FOUND)?;
    let topic = context.image.topic(topic);
    let topic = topic.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    Ok((partition_of(topic, index)?, log_dir))
}

fn respond(head: &Head, gathered: Gathered<ErrorCode>) -> Progress {
    // The request names a topic once for each directory, the response only once.
    let mut topics: SortedMap<String, Vec<AlterReplicaLogDirPartitionResult>> = SortedMap::new();
    for (topic, partitions) in gathered {
        let results = partitions.into_iter().map(|(partition_index, error_code)| {
            AlterReplicaLogDirPartitionResult {
                partition_index,
                error_code,
            }
        });
        topics.entry(topic).or_default().extend(results);
    }
    topics.retain(|_, partitions| !partitions.is_empty());
    let results = topics
        .into_iter()
        .map(|(name, partitions)| AlterReplicaLogDirTopicResult {
            topic_name: name.into(),
            partitions,
        });
    head.reply(&AlterReplicaLogDirsResponse {
        results: results.collect(),
        ..Default::default()
    })
}
