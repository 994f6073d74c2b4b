//! The partitions' and coordinators' part of a shard's diagnostics.

use crate::config::{BrokerConfig, hazards};
use crate::controller::internal_topics::{replication_factors, shortfall};
use crate::metadata::Image;
use crate::metrics::{Growth, ShardDiagnostics};
use crate::shard::Shard;
use crate::shard::coordinators::group_coordinator;
use crate::types::{Now, ShardId};
use millstream_client::diagnostics::{PartitionLoad, Sections, TopicTraffic};
use millstream_client::internal::{
    DoubtedStart, HEALTH_SECTION, Health, OffsetRange, RemovedFile, ShortTopic,
};

/// The most partitions that a shard lists in one state.
const PARTITIONS_MAX: usize = 1000;

impl Shard {
    /// [`Shard::health`] with the states that have no metric.
    fn diagnosed_health(&self, now: Now) -> Health {
        let unplaced = self.control.sweeper.unplaced(self.partitions.env());
        let env = self.partitions.env();
        let (ignored_settings, short_internal_topics) = match env.id {
            ShardId(0) => (hazards(&env.config), short_topics(&env.config, &env.image)),
            _ => Default::default(),
        };
        Health {
            ignored_settings,
            short_internal_topics,
            unplaced: unplaced.take(PARTITIONS_MAX).collect(),
            removed: self.removed_files().take(PARTITIONS_MAX).collect(),
            offline: self.offline_replicas().take(PARTITIONS_MAX).collect(),
            doubted_starts: self.awaited_starts().take(PARTITIONS_MAX).collect(),
            quorum: self.voter_host().and_then(|host| host.voter().health(now)),
            ..self.health()
        }
    }

    fn awaited_starts(&self) -> impl Iterator<Item = DoubtedStart> {
        self.partitions.listed().filter_map(|(_, partition)| {
            let (offsets, replicas) = partition.store.agreed_start().awaited()?;
            Some(DoubtedStart {
                range: OffsetRange {
                    topic: partition.topic.to_string(),
                    partition: partition.id.index.0,
                    first: offsets.start.0,
                    last: offsets.end.0 - 1,
                },
                awaited: replicas.iter().map(|node| node.0).collect(),
            })
        })
    }

    /// Adds its partitions and the rebalances of its groups. Returns the number of its partitions.
    pub(crate) fn diagnose(
        &self,
        now: Now,
        (sections, group): (Sections, Option<&str>),
        part: &mut ShardDiagnostics,
    ) -> u64 {
        let (partitions, document) = (&self.partitions, &mut part.document);
        let mut total = partitions.metrics().gone();
        let mut count = 0;
        for (slot, partition) in partitions.listed() {
            let traffic = partition.traffic;
            total += traffic;
            count += 1;
            if sections.contains(Sections::PARTITIONS) && partition.leadership.leads() {
                document.partitions.push(PartitionLoad {
                    topic: partition.topic.to_string(),
                    partition: partition.id.index.0,
                    shard: partitions.env().id.0,
                    batches_in: traffic.produces,
                    records_in: traffic.messages_in,
                    bytes_in: traffic.bytes_in,
                });
            }
            if sections.contains(Sections::TOPICS) {
                match document.topics.last_mut() {
                    Some(sum) if sum.topic == *partition.topic => {
                        sum.records_in += traffic.messages_in;
                        sum.bytes_in += traffic.bytes_in;
                    }
                    _ => document.topics.push(TopicTraffic {
                        topic: partition.topic.to_string(),
                        records_in: traffic.messages_in,
                        bytes_in: traffic.bytes_in,
                        bytes_out: 0,
                    }),
                }
            }
            if sections.contains(Sections::REBALANCES)
                && let Some(coordinator) = group_coordinator(partitions, slot)
            {
                document
                    .rebalances
                    .extend(coordinator.rebalances(group).cloned());
            }
        }
        document.traffic.records_in = total.messages_in;
        document.traffic.bytes_in = total.bytes_in;
        if sections.contains(Sections::CLIENTS) {
            document
                .oversized
                .extend_from_slice(&partitions.metrics().oversized.entries);
        }
        if sections.contains(HEALTH_SECTION) {
            part.health = Some(self.diagnosed_health(now));
            part.share_partitions = self.share_report(now).partitions;
            part.share_partitions
                .retain(|window| group.is_none_or(|group| window.group == group));
        }
        if sections.contains(Sections::LOG_DIRS) {
            let logs = self.log_reports(now).into_iter();
            part.growths.extend(logs.map(|log| {
                let growth = Growth::of(log.bytes, &log.outlook);
                (log.log_dir, growth, log.outlook.bytes_per_second)
            }));
        }
        count
    }

    /// The files that were taken away, and are not restored.
    fn removed_files(&self) -> impl Iterator<Item = RemovedFile> {
        let partitions = self.partitions.listed();
        let logs = partitions.map(|(_, it)| (Some(&it.topic), &it.store));
        let metadata = self.control.controller.iter().map(|it| (None, it.store()));
        let segments = metadata.chain(logs).flat_map(|(topic, store)| {
            store
                .unrestored_segments()
                .map(move |(path, cause)| RemovedFile {
                    topic: topic.map(ToString::to_string),
                    path: path.display().to_string(),
                    cause: cause.to_owned(),
                })
        });
        self.control.log_dirs.unrestored().chain(segments)
    }
}

/// The internal topics that have fewer replicas than configured, although enough brokers are registered.
fn short_topics(config: &BrokerConfig, image: &Image) -> Vec<ShortTopic> {
    let brokers = image.brokers().count();
    let possible = replication_factors(config).filter(|(_, factor)| *factor <= brokers);
    let short = possible.filter_map(|(name, factor)| {
        Some(ShortTopic {
            topic: name.to_owned(),
            replicas: shortfall(image, name, factor)? as u32,
            wanted: factor as u32,
        })
    });
    short.collect()
}
