//! DescribeHistory: a page of this broker's last hour.
//!
//! The request needs Describe on the cluster. The document names a partition's file only if the caller may describe its topic.

use super::request::{Context, Head, Progress};
use crate::io::Pieces;
use crate::security::{Operation, ResourceType};
use crate::wire::{DecodeError, ErrorCode};
use millstream_client::internal::History;
use millstream_formats::internal::{DescribeHistoryRequest, DescribeHistoryResponse};

#[cold]
pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let DescribeHistoryRequest { from } = head.decode(&frame)?;
    let log = context.metrics.history.as_ref();
    let mut history = History {
        node: context.identity.node.0,
        shards: context.shards,
        now_ms: context.now.wall.0,
        ..log.map(|log| log.page(from)).unwrap_or_default()
    };
    for stall in history.seconds.iter_mut().flat_map(|it| &mut it.stalls) {
        stall.file.take_if(|file| {
            topic_of(file)
                .is_some_and(|topic| !context.may(Operation::Describe, ResourceType::Topic, topic))
        });
    }
    let document = serde_json::to_vec(&history).expect("the document has only strings as keys");
    Ok(head.reply(&DescribeHistoryResponse {
        document: document.into(),
        ..Default::default()
    }))
}

pub(super) fn denied(head: &Head, _: &Pieces) -> Result<Progress, DecodeError> {
    Ok(head.reply(&DescribeHistoryResponse {
        error_code: ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        ..Default::default()
    }))
}

/// The topic of a file in a partition's directory, also in one that is being moved or deleted.
fn topic_of(file: &str) -> Option<&str> {
    let directory = file.rsplit('/').nth(1)?;
    let (name, last) = directory.rsplit_once('-')?;
    if last.parse::<u32>().is_ok() {
        return Some(name);
    }
    let (partition, _id) = name.rsplit_once('.')?;
    Some(partition.rsplit_once('-')?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_partitions_name_their_topics() {
        assert_eq!(topic_of("/data/a-b.c-12/0.log"), Some("a-b.c"));
        assert_eq!(topic_of("/data/a-1.0f3e-future/0.log"), Some("a"));
        assert_eq!(topic_of("/data/journal"), None);
    }
}
