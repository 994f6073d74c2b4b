//! DescribeQuorum: the metadata log's quorum, of which this broker is the only voter and the leader. Other brokers
//! observe it.

use super::pending::Pending;
use super::request::{Context, Head, Progress};
use crate::io::Pieces;
use crate::mail::{Ask, InspectAsk, Inspected};
use crate::metadata::METADATA_TOPIC_NAME;
use crate::types::Now;
use crate::wire::{
    DecodeError, DescribeQuorumListener, DescribeQuorumNode, DescribeQuorumPartitionResult,
    DescribeQuorumRequest, DescribeQuorumResponse, DescribeQuorumTopicResult, ErrorCode,
    QuorumReplica, Str,
};

/// A request that waits for the metadata log's owner.
pub struct DescribeQuorum {
    head: Head,
}

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: DescribeQuorumRequest<'_> = head.decode(&frame)?;
    let asks_for_it = match &request.topics[..] {
        [topic] if topic.topic_name == METADATA_TOPIC_NAME => {
            matches!(&topic.partitions[..], [only] if only.partition_index == 0)
        }
        _ => false,
    };
    if !asks_for_it {
        return Ok(head.reply(&unknown(&request, head.version)));
    }
    if context.is_for_voter() {
        return Ok(super::voters::describe_quorum(context, head));
    }
    let ask = Ask::Inspect(InspectAsk::QuorumProgress);
    context.ask_controller(ask);
    let waiting = DescribeQuorum { head: *head };
    Ok(Progress::Wait(Pending::DescribeQuorum(waiting)))
}

/// Kafka sends an empty message with `NONE`, not null.
pub(super) fn no_error_message<'a>() -> Option<Str<'a>> {
    Some("".into())
}

/// There is one quorum: partitions of any other topic are unknown.
fn unknown<'a>(request: &DescribeQuorumRequest<'a>, version: i16) -> DescribeQuorumResponse<'a> {
    let error_code = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter();
        let partitions = partitions.map(|partition| DescribeQuorumPartitionResult {
            partition_index: partition.partition_index,
            error_code,
            error_message: (version >= 2).then(|| error_code.message().into()),
            ..Default::default()
        });
        DescribeQuorumTopicResult {
            topic_name: topic.topic_name.clone(),
            partitions: partitions.collect(),
        }
    });
    DescribeQuorumResponse {
        topics: topics.collect(),
        error_message: no_error_message(),
        ..Default::default()
    }
}

impl DescribeQuorum {
    /// The owner has told how the quorum stands.
    pub(super) fn answered(self, now: Now, answer: Inspected) -> Progress {
        let Inspected::QuorumProgress(quorum, progress) = answer else {
            unreachable!("the quorum was asked for")
        };
        let version = self.head.version;
        // The leader has fetched everything just now, by definition (KIP-836).
        let voters = quorum.voters.iter().map(|voter| QuorumReplica {
            replica_id: voter.id.0,
            replica_directory_id: match version {
                2.. => voter.directory,
                _ => Default::default(),
            },
            log_end_offset: quorum.log_end.0,
            last_fetch_timestamp: now.wall.0,
            last_caught_up_timestamp: now.wall.0,
        });
        let readers = progress.iter().map(|reader| QuorumReplica {
            replica_id: reader.id.0,
            replica_directory_id: match version {
                2.. => reader.directory,
                _ => Default::default(),
            },
            log_end_offset: reader.log_end.0,
            last_fetch_timestamp: reader.fetched.0,
            last_caught_up_timestamp: reader.caught_up.map_or(-1, |time| time.0),
        });
        // A broker that has not fetched from this process is known by its session.
        let others = quorum.observers.iter().filter(|observer| {
            observer.id != quorum.leader && progress.iter().all(|reader| reader.id != observer.id)
        });
        let others = others.map(|observer| {
            let silent_us = now.monotonic_us.saturating_sub(observer.heard_us);
            let heard = now.wall.0 - (silent_us / 1000) as i64;
            QuorumReplica {
                replica_id: observer.id.0,
                log_end_offset: observer.log_end.0,
                last_fetch_timestamp: heard,
                last_caught_up_timestamp: match observer.log_end >= quorum.log_end {
                    true => heard,
                    false => -1,
                },
                ..Default::default()
            }
        });
        let partition = DescribeQuorumPartitionResult {
            leader_id: quorum.leader.0,
            leader_epoch: quorum.epoch.0,
            high_watermark: quorum.log_end.0,
            current_voters: voters.collect(),
            observers: readers.chain(others).collect(),
            error_message: no_error_message(),
            ..Default::default()
        };
        let nodes = quorum.voters.iter().filter(|_| version >= 2);
        let nodes = nodes.map(|voter| DescribeQuorumNode {
            node_id: voter.id.0,
            listeners: voter
                .endpoints
                .iter()
                .map(|(name, host, port)| DescribeQuorumListener {
                    name: name.as_str().into(),
                    host: host.as_str().into(),
                    port: *port,
                })
                .collect(),
        });
        let response = DescribeQuorumResponse {
            topics: vec![DescribeQuorumTopicResult {
                topic_name: METADATA_TOPIC_NAME.into(),
                partitions: vec![partition],
            }],
            nodes: nodes.collect(),
            error_message: no_error_message(),
            ..Default::default()
        };
        self.head.reply(&response)
    }
}
