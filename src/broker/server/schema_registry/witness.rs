//! Confirms this broker's metadata of `_schemas` with another broker.
//!
//! A broker that was paused or cut off does not know that `_schemas` was created, or that it no longer leads it. A write
//! would fail, but a read would miss committed schemas, and lead to refusals that no client retries. Every replica in the
//! new ISR knows the new leader epoch before a write is committed in it, so the ISR is asked first.

use super::{CLIENT_ID, View};
use crate::metadata::SCHEMAS_TOPIC_NAME as TOPIC;
use crate::server::outbound::Outbound;
use crate::sys::monotonic_us;
use crate::types::{LeaderEpoch, NodeId, PartitionIndex};
use crate::wire::{
    DescribeTopicPartitionsCursor, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    MetadataRequest, MetadataResponse, MetadataTopic,
};
use millstream_formats::internal::ColdSort;
use std::io;
use std::sync::{Mutex, PoisonError};

/// The first version with leader epochs.
const METADATA_VERSION: i16 = 7;
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// The time that one broker gets to answer.
const ATTEMPT_US: u64 = 800_000;

/// The broker that has answered last, and its connection.
#[derive(Default)]
pub(super) struct Witness(Mutex<Option<(NodeId, Outbound)>>);

impl Witness {
    /// Succeeds if another broker knows no later leader epoch than this view, or if there is none to ask.
    pub(super) fn confirm(&self, view: &View, deadline_us: u64) -> Result<(), String> {
        let topic = view.image.topic(TOPIC);
        let partition = topic.and_then(|it| it.partitions.get(&PartitionIndex(0)));
        let others = view
            .image
            .brokers()
            .filter(|it| !it.fenced && it.id != view.config.node_id);
        let mut candidates = Vec::from_iter(others.map(|it| it.id));
        let is_in_sync = |id: &NodeId| partition.is_some_and(|it| it.isr.contains(id));
        candidates.cold_sort_by_key(|id| !is_in_sync(id));

        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut kept = last.take().filter(|(id, _)| {
            candidates.contains(id) && is_in_sync(id) == is_in_sync(&candidates[0])
        });
        if let Some((id, _)) = &kept {
            // If it fails, it may hang, so it gets a new connection only after the others.
            candidates.cold_sort_by_key(|it| it == id);
            candidates.insert(0, *id);
        }
        let mut failure = None;
        for id in candidates {
            let until_us = deadline_us.min(monotonic_us() + ATTEMPT_US);
            let connection = match kept.take() {
                Some((_, connection)) => Ok(connection),
                None => Outbound::to_broker((&view.image, &view.config), id, CLIENT_ID, until_us),
            };
            let ask = |mut connection: Outbound| {
                connection.set_deadline(until_us);
                let epoch = partition.map(|it| it.leader_epoch);
                Ok((knows_more(&mut connection, epoch)?, connection))
            };
            match connection.and_then(ask) {
                Ok((is_behind, connection)) => {
                    *last = Some((id, connection));
                    return match is_behind {
                        true => Err(format!(
                            "this broker's metadata is behind that of broker {id}"
                        )),
                        false => Ok(()),
                    };
                }
                Err(error) => {
                    failure.get_or_insert_with(|| {
                        format!(
                            "no other broker confirms the leader of {TOPIC} (broker {id}: {error})"
                        )
                    });
                }
            }
        }
        failure.map_or(Ok(()), Err)
    }
}

/// Whether the broker knows a later leader epoch of the first partition. `None` stands for a missing topic.
fn knows_more(connection: &mut Outbound, epoch: Option<LeaderEpoch>) -> io::Result<bool> {
    let Some(epoch) = epoch else {
        // A request that names a missing topic would be logged and counted as an error.
        let request = DescribeTopicPartitionsRequest {
            topics: Vec::new(),
            response_partition_limit: 1,
            cursor: Some(DescribeTopicPartitionsCursor {
                topic_name: TOPIC.into(),
                partition_index: 0,
            }),
        };
        let reply = connection.call(0, &request, RESPONSE_BYTES_MAX)?;
        let response: DescribeTopicPartitionsResponse = reply.body()?;
        return Ok((response.topics.iter()).any(|it| it.name.as_deref() == Some(TOPIC)));
    };
    let topic = MetadataTopic {
        name: Some(TOPIC.into()),
        ..Default::default()
    };
    let request = MetadataRequest {
        topics: Some(vec![topic]),
        allow_auto_topic_creation: false,
        ..Default::default()
    };
    let reply = connection.call(METADATA_VERSION, &request, RESPONSE_BYTES_MAX)?;
    let response: MetadataResponse = reply.body()?;
    let mut partitions = response.topics.iter().flat_map(|it| &it.partitions);
    Ok(partitions.any(|it| it.partition_index == 0 && it.leader_epoch > epoch.0))
}
