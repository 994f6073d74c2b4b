//! A snapshot of the brokers and of the partition leaders of some topics.

use millstream_formats::internal::ColdCollect;
use millstream_formats::types::Uuid;
use millstream_formats::wire::{ErrorCode, MetadataResponse};
use std::collections::BTreeMap;

/// The contents of a Metadata response.
#[derive(Clone, Default, Debug, PartialEq)]
pub struct Metadata {
    /// The cluster's id, or empty.
    pub cluster_id: String,
    /// The broker that takes administrative requests, or -1.
    pub controller: i32,
    /// `host:port` by node id.
    pub brokers: BTreeMap<i32, String>,
    /// Topics by name.
    pub topics: BTreeMap<String, TopicMetadata>,
}

/// One topic.
#[derive(Clone, Default, Debug, PartialEq)]
pub struct TopicMetadata {
    /// Zero if the broker has no topic ids.
    pub id: Uuid,
    /// Why the topic is unavailable.
    pub error: ErrorCode,
    /// By partition index.
    pub partitions: Vec<PartitionMetadata>,
}

/// One partition.
#[derive(Clone, Copy, Default, Debug, PartialEq)]
pub struct PartitionMetadata {
    /// The leader's node id.
    pub leader: Option<i32>,
    /// The leader epoch, or -1.
    pub leader_epoch: i32,
    /// The number of replicas.
    pub replicas: usize,
}

impl From<MetadataResponse<'_>> for Metadata {
    fn from(response: MetadataResponse<'_>) -> Metadata {
        let brokers = response.brokers.iter();
        let brokers = brokers.map(|broker| (broker.node_id, address(&broker.host, broker.port)));
        let brokers: BTreeMap<i32, String> = brokers.cold_collect();
        let topics = response.topics.into_iter().filter_map(|topic| {
            let mut partitions = vec![PartitionMetadata::default(); topic.partitions.len()];
            for partition in &topic.partitions {
                *partitions.get_mut(usize::try_from(partition.partition_index).ok()?)? =
                    PartitionMetadata {
                        leader: Some(partition.leader_id).filter(|node| brokers.contains_key(node)),
                        leader_epoch: partition.leader_epoch,
                        replicas: partition.replica_nodes.len(),
                    };
            }
            let (id, error) = (topic.topic_id, topic.error_code);
            Some((
                topic.name?.into_owned(),
                TopicMetadata {
                    id,
                    error,
                    partitions,
                },
            ))
        });
        Metadata {
            cluster_id: response.cluster_id.unwrap_or_default().into_owned(),
            controller: response.controller_id,
            topics: topics.collect(),
            brokers,
        }
    }
}

/// `host:port`, with an IPv6 address in brackets.
pub fn address(host: &str, port: i32) -> String {
    // Kafka Streams keeps the brackets of `application.server`.
    if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}
