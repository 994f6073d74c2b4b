//! Confirms this broker's metadata of `_schemas` with other brokers.
//!
//! A broker that was paused or cut off does not know that `_schemas` was created, or that it no longer leads it. A write
//! would fail, but a read would miss committed schemas, and lead to refusals that no client retries. Every replica in the
//! new ISR knows the new leader epoch before a write is committed in it, so the ISR is asked. One answer is not enough,
//! because brokers may be cut off together. In-sync replicas that are a majority of the controllers are enough, because no
//! leader is elected without one of them.

use super::{CLIENT_ID, View};
use crate::server::outbound::Outbound;
use crate::shard_env::topic_config;
use crate::sorted::SortedMap;
use crate::sys::monotonic_us;
use crate::types::{LeaderEpoch, NodeId, PartitionIndex};
use crate::wire::{
    DescribeTopicPartitionsCursor, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    MetadataRequest, MetadataResponse, MetadataTopic,
};
use millstream_auth::internal::lock;
use millstream_formats::internal::ColdSort;
use std::io;
use std::sync::Mutex;

/// The first version with leader epochs.
const METADATA_VERSION: i16 = 7;
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// The time that one broker gets to answer.
const ATTEMPT_US: u64 = 800_000;

/// The connections of the brokers that have answered last time.
#[derive(Default)]
pub(super) struct Witness(Mutex<SortedMap<NodeId, Outbound>>);

impl Witness {
    /// Succeeds if no write can have been committed in a later leader epoch than this view's, or if there is no other
    /// broker to ask.
    pub(super) fn confirm(&self, view: &View, deadline_us: u64) -> Result<(), String> {
        let View { image, config } = view;
        let name = config.registry_topic();
        let partition = image
            .topic(name)
            .and_then(|it| it.partitions.get(&PartitionIndex(0)));
        let others = image
            .brokers()
            .filter(|it| !it.fenced && it.id != config.node_id);
        let mut candidates = Vec::from_iter(others.map(|it| it.id));
        // A topic that this view lacks may have been created on any broker.
        let may_lead = |id: &NodeId| partition.is_none_or(|it| it.isr.contains(id));
        let is_settled = |candidates: &[NodeId], confirmed: &SortedMap<NodeId, Outbound>| {
            let is_silent = |id: &&NodeId| **id != config.node_id && !confirmed.contains_key(*id);
            let agreeing = image
                .controllers()
                .filter(|it| may_lead(&it.id) && !is_silent(&&it.id));
            !candidates.iter().filter(is_silent).any(may_lead)
                || 2 * agreeing.count() > image.controllers().count()
                || partition.is_some_and(|it| {
                    let min_isr = topic_config(config, image, name).insync_replicas_min as usize;
                    it.replicas.iter().filter(is_silent).count() < min_isr.min(it.replicas.len())
                })
        };

        let mut confirmed = lock(&self.0);
        let mut kept = std::mem::take(&mut *confirmed);
        // A broker without a connection may hang, so it is asked after the others.
        candidates.cold_sort_by_key(|id| (!may_lead(id), !kept.contains_key(id)));
        let mut failure = None;
        for id in &candidates {
            if !may_lead(id) && !is_settled(&candidates, &confirmed) {
                break;
            }
            let until_us = deadline_us.min(monotonic_us() + ATTEMPT_US);
            let connect = || Outbound::to_broker((image, config), *id, CLIENT_ID, until_us);
            let ask = |mut connection: Outbound| {
                connection.set_deadline(until_us);
                let epoch = partition.map(|it| it.leader_epoch);
                Ok((knows_more(&mut connection, name, epoch)?, connection))
            };
            match kept.remove(id).map_or_else(connect, Ok).and_then(ask) {
                Ok((is_behind, connection)) => {
                    confirmed.insert(*id, connection);
                    if is_behind {
                        return Err(format!(
                            "this broker's metadata is behind that of broker {id}"
                        ));
                    }
                    if is_settled(&candidates, &confirmed) {
                        return Ok(());
                    }
                }
                Err(error) => {
                    failure.get_or_insert_with(|| {
                        format!("broker {id} does not confirm the leader of {name}: {error}")
                    });
                }
            }
        }
        failure.map_or(Ok(()), Err)
    }
}

/// Whether the broker knows a later leader epoch of the first partition. `None` stands for a missing topic.
fn knows_more(
    connection: &mut Outbound,
    name: &str,
    epoch: Option<LeaderEpoch>,
) -> io::Result<bool> {
    let Some(epoch) = epoch else {
        // A request that names a missing topic would be logged and counted as an error.
        let request = DescribeTopicPartitionsRequest {
            topics: Vec::new(),
            response_partition_limit: 1,
            cursor: Some(DescribeTopicPartitionsCursor {
                topic_name: name.into(),
                partition_index: 0,
            }),
        };
        let reply = connection.call(0, &request, RESPONSE_BYTES_MAX)?;
        let response: DescribeTopicPartitionsResponse = reply.body()?;
        return Ok((response.topics.iter()).any(|it| it.name.as_deref() == Some(name)));
    };
    let topic = MetadataTopic {
        name: Some(name.into()),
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
