//! The partitions' and coordinators' part of a shard's diagnostics.

use super::health::{add_remote_writes, log_health};
use crate::config::{BrokerConfig, hazards};
use crate::controller::internal_topics::{replication_factors, shortfall};
use crate::mail::PartitionRange;
use crate::metadata::Image;
use crate::metrics::{Growth, LISTED_PER_SHARD_MAX, LogReport, ShardDiagnostics};
use crate::shard::Shard;
use crate::shard::coordinators::group_coordinator;
use crate::shard::data::Partition;
use crate::store::Store;
use crate::types::{Now, ShardId};
use millstream_client::diagnostics::{PartitionLoad, Sections, TopicTraffic};
use millstream_client::internal::{
    DoubtedStart, HEALTH_SECTION, Health, OffsetRange, RemovedFile, ShortTopic,
};

impl Shard {
    /// [`Shard::complete_health`] with the states that have no metric.
    fn diagnosed_health(&self, now: Now, mut of_logs: Health) -> Health {
        let metadata = self.control.controller.iter();
        let metadata = metadata.flat_map(|it| removed_segments(None, it.store()));
        let others = self.control.log_dirs.unrestored().chain(metadata);
        (of_logs.removed).splice(..0, others.take(LISTED_PER_SHARD_MAX));
        let unplaced = self.control.sweeper.unplaced(self.partitions.env());
        let env = self.partitions.env();
        let (ignored_settings, short_internal_topics) = match env.id {
            ShardId(0) => (hazards(&env.config), short_topics(&env.config, &env.image)),
            _ => Default::default(),
        };
        let mut health = Health {
            ignored_settings,
            short_internal_topics,
            stalled_log_dirs: self.stalled_log_dirs(now),
            unplaced: unplaced.take(LISTED_PER_SHARD_MAX).collect(),
            offline: self.offline_replicas().take(LISTED_PER_SHARD_MAX).collect(),
            quorum: self.voter_host().and_then(|host| host.voter().health(now)),
            ..self.complete_health(of_logs)
        };
        add_remote_writes(&self.tiers.copier.report(&self.partitions), &mut health);
        health
    }

    /// By their index in `log.dirs`.
    pub(crate) fn failed_log_dirs(&self) -> crate::sorted::SortedSet<usize> {
        self.partitions.env().failed_dirs.clone()
    }

    /// Shard 0 reports them for all shards.
    fn stalled_log_dirs(&self, now: Now) -> Vec<String> {
        let env = self.partitions.env();
        let log_dirs = env.config.log_dirs.iter().zip(&env.disks).enumerate();
        let stalled = log_dirs.filter(|(log_dir, (_, disk))| {
            env.id == ShardId(0)
                && !env.failed_dirs.contains(log_dir)
                && (disk.is_stalled() || self.control.space.is_stalled(now, *log_dir))
        });
        let paths = stalled.map(|(_, (path, _))| std::path::absolute(path).unwrap_or(path.clone()));
        paths.map(|it| it.display().to_string()).collect()
    }

    /// Adds its partitions in that range, and the rebalances of their groups.
    pub(crate) fn diagnose_partitions(
        &self,
        now: Now,
        (sections, group): (Sections, Option<&str>),
        range: PartitionRange,
        part: &mut ShardDiagnostics,
    ) {
        let (partitions, document) = (&self.partitions, &mut part.document);
        part.health = sections.contains(HEALTH_SECTION).then(Health::default);
        for (slot, partition) in partitions.listed_in(range) {
            let traffic = partition.traffic;
            document.traffic.records_in += traffic.messages_in;
            document.traffic.bytes_in += traffic.bytes_in;
            part.partitions += 1;
            if let Some(health) = &mut part.health {
                log_health(self, partition).add_to(health);
                health.doubted_starts.extend(awaited_start(partition));
                let removed = removed_segments(Some(&partition.topic), &partition.store);
                health.removed.extend(removed);
            }
            if sections.contains(Sections::LOG_DIRS) {
                part.growths.push(growth(self.log_report(partition, now)));
            }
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
    }

    /// Adds what belongs to none of its partitions.
    pub(crate) fn complete_diagnosis(
        &self,
        now: Now,
        (sections, group): (Sections, Option<&str>),
        part: &mut ShardDiagnostics,
    ) {
        let (metrics, document) = (self.partitions.metrics(), &mut part.document);
        document.traffic.records_in += metrics.gone().messages_in;
        document.traffic.bytes_in += metrics.gone().bytes_in;
        if sections.contains(Sections::CLIENTS) {
            (document.oversized).extend_from_slice(&metrics.oversized.entries);
        }
        if let Some(of_logs) = part.health.take() {
            part.health = Some(self.diagnosed_health(now, of_logs));
            part.share_partitions = self.shares.all_windows(&self.partitions, now);
            part.share_partitions
                .retain(|window| group.is_none_or(|group| window.group == group));
        }
        if sections.contains(Sections::LOG_DIRS) {
            let logs = self.missing_log_reports().into_iter();
            part.growths.extend(logs.map(growth));
        }
    }
}

fn growth(log: LogReport) -> (usize, Growth, Option<f64>) {
    let growth = Growth::of(log.bytes, &log.outlook);
    (log.log_dir, growth, log.outlook.bytes_per_second)
}

fn awaited_start(partition: &Partition) -> Option<DoubtedStart> {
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
}

/// The segments that were taken away, and are not restored.
fn removed_segments(topic: Option<&str>, store: &Store) -> impl Iterator<Item = RemovedFile> {
    let segments = store.unrestored_segments();
    segments.map(move |(path, cause)| RemovedFile {
        topic: topic.map(str::to_owned),
        path: path.display().to_string(),
        cause: cause.to_owned(),
    })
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
