//! Topics: their replicas, settings and sizes.

use super::{BATCH, Collector};
use crate::observation::{Partition, Topic};
use crate::report::Check;
use millstream_client::{NEWEST, Result};
use millstream_formats::wire::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
    DescribeLogDirsRequest, DescribeLogDirsResponse, MetadataRequest, MetadataResponse,
};
use std::collections::BTreeMap;

/// Kafka's resource type.
const TOPIC: i8 = 2;

const SETTINGS: [&str; 7] = [
    "cleanup.policy",
    "max.decompressed.message.bytes",
    "max.message.bytes",
    "min.insync.replicas",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
];

impl Collector<'_> {
    pub(super) fn list_topics(&mut self) -> Result<()> {
        self.seen.topics = self.read_topics()?;
        Ok(())
    }

    /// Keeps only those problems of replicas that have lasted for the interval.
    pub(super) fn confirm_replicas(&mut self) -> Result<()> {
        let current = self.read_topics()?;
        self.seen
            .topics
            .retain(|name, _| current.contains_key(name));
        for (name, topic) in current {
            for (index, now) in topic.partitions {
                if let Some(partition) = self.seen.partition_mut(&name, index) {
                    partition.is_offline &= now.is_offline;
                    partition
                        .out_of_sync
                        .retain(|replica| now.out_of_sync.contains(replica));
                }
            }
        }
        Ok(())
    }

    fn read_topics(&mut self) -> Result<BTreeMap<String, Topic>> {
        let request = MetadataRequest {
            topics: None,
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let reply = self.admin.call(None, &request, NEWEST)?;
        let response: MetadataResponse = reply.body()?;
        let topics = response.topics.into_iter().filter_map(|topic| {
            let partitions = topic.partitions.into_iter().map(|partition| {
                let replicas = partition.replica_nodes.iter().copied();
                let state = Partition {
                    leader: Some(partition.leader_id).filter(|leader| *leader >= 0),
                    is_offline: partition.leader_id < 0,
                    out_of_sync: replicas
                        .filter(|replica| !partition.isr_nodes.contains(replica))
                        .collect(),
                    replicas: partition.replica_nodes,
                    ..Partition::default()
                };
                (partition.partition_index, state)
            });
            let state = Topic {
                partitions: partitions.collect(),
                ..Topic::default()
            };
            Some((topic.name?.into_owned(), state))
        });
        Ok(topics.collect())
    }

    pub(super) fn describe_configs(&mut self) {
        let checks = &[Check::WeakReplication, Check::LagNearRetention];
        let names: Vec<String> = self.seen.topics.keys().cloned().collect();
        for names in names.chunks(BATCH) {
            let resources = names.iter().map(|name| DescribeConfigsResource {
                resource_type: TOPIC,
                resource_name: name.into(),
                configuration_keys: Some(SETTINGS.into_iter().map(Into::into).collect()),
            });
            let request = DescribeConfigsRequest {
                resources: resources.collect(),
                ..Default::default()
            };
            self.ask(None, (&request, NEWEST), checks, |this, reply| {
                for result in reply.body::<DescribeConfigsResponse>()?.results {
                    let name = &*result.resource_name;
                    if this.is_ok(
                        result.error_code,
                        checks,
                        format_args!("the settings of {name}"),
                    ) && let Some(topic) = this.seen.topics.get_mut(name)
                    {
                        topic
                            .configs
                            .extend(result.configs.iter().filter_map(|config| {
                                Some((config.name.to_string(), config.value.as_ref()?.to_string()))
                            }));
                    }
                }
                Ok(())
            });
        }
    }

    /// The size of each partition on its leader.
    pub(super) fn measure_sizes(&mut self) {
        let checks = &[Check::LagNearRetention, Check::LagBeyondPageCache];
        let request = DescribeLogDirsRequest { topics: None };
        for node in self.reachable() {
            self.ask(Some(node), (&request, NEWEST), checks, |this, reply| {
                let response: DescribeLogDirsResponse = reply.body()?;
                this.is_ok(
                    response.error_code,
                    checks,
                    format_args!("the sizes of logs"),
                );
                for topic in response.results.iter().flat_map(|dir| &dir.topics) {
                    for log in topic.partitions.iter().filter(|log| !log.is_future_key) {
                        if let Some(partition) =
                            this.seen.partition_mut(&topic.name, log.partition_index)
                            && partition.leader == Some(node)
                        {
                            partition.bytes = u64::try_from(log.partition_size).ok();
                        }
                    }
                }
                Ok(())
            });
        }
    }
}
