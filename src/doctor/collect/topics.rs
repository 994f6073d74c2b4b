//! Topics: their replicas, settings and sizes.

use super::{BATCH, Collector};
use crate::observation::{Disk, Partition, Topic};
use crate::report::Check;
use millstream_client::Result;
use millstream_client::internal::{LogDir, Snapshot, TopicState};
use millstream_formats::wire::ApiKey;

const SETTINGS: [&str; 11] = [
    "cleanup.policy",
    "max.decompressed.message.bytes",
    "max.message.bytes",
    "min.insync.replicas",
    "remote.copy.lag.ms",
    "remote.log.copy.disable",
    "remote.log.delete.on.disable",
    "remote.storage.enable",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
];

/// DescribeConfigs at any broker.
const ANY_CONFIGS: (Option<i32>, ApiKey) = (None, ApiKey::DESCRIBE_CONFIGS);

impl Collector<'_> {
    pub(super) fn list_topics(&mut self) -> Result<Snapshot> {
        let snapshot = Snapshot::new(self, None, |_| true)?;
        self.seen.topics = snapshot.topics.values().map(topic).collect();
        Ok(snapshot)
    }

    /// Renews the metadata, and keeps only those problems of replicas that have lasted for the interval.
    pub(super) fn confirm_replicas(&mut self, current: &mut Snapshot) -> Result<()> {
        let Snapshot {
            brokers, topics, ..
        } = Snapshot::new(self, None, |_| true)?;
        (current.brokers, current.topics) = (brokers, topics);
        current.load_new_replicas(self);
        self.seen
            .topics
            .retain(|name, _| current.topics.contains_key(name));
        for (topic, now) in current.partitions() {
            if let Some(partition) = self.seen.partition_mut(&topic.name, now.index) {
                partition.is_offline &= now.is_offline();
                partition.has_moved = partition.leader != now.leader.map(|leader| leader.0)
                    || partition.replicas != now.replicas;
                partition
                    .out_of_sync
                    .retain(|replica| now.out_of_sync().any(|id| id == *replica));
            }
        }
        Ok(())
    }

    pub(super) fn describe_configs(&mut self, snapshot: &mut Snapshot) {
        let checks = &[Check::WeakReplication, Check::LagNearRetention];
        let names: Vec<String> = snapshot.topics.keys().cloned().collect();
        for names in names.chunks(BATCH) {
            // The snapshot has the error for each topic.
            let _ = snapshot.load_topic_configs(self, names, &SETTINGS);
        }
        for (name, values) in &snapshot.topic_configs {
            let subject = format_args!("the settings of {name}");
            if let Some(values) = self.value_of(values, ANY_CONFIGS, checks, subject)
                && let Some(topic) = self.seen.topics.get_mut(name)
            {
                topic.configs.extend(values.clone());
            }
        }
    }

    pub(super) fn read_marks(&mut self, snapshot: &mut Snapshot) {
        // The rules that need them compare brokers.
        if self.seen.brokers.len() < 2 {
            return;
        }
        let (marks, subject) = (
            snapshot.load_marks(self),
            format_args!("the settings of the cluster"),
        );
        self.value_of(marks, ANY_CONFIGS, &[Check::HotPartition], subject);
    }

    /// The size of each partition on its leader, and of each log directory.
    pub(super) fn measure_sizes(&mut self, snapshot: &mut Snapshot) {
        let checks = &[
            Check::LagNearRetention,
            Check::LagBeyondPageCache,
            Check::HotPartition,
            Check::UnavailableReplicas,
        ];
        let brokers = self.reachable().into_iter().map(|node| (node, None));
        snapshot.load_log_dirs(self, brokers);
        for (&node, dirs) in &snapshot.log_dirs {
            let call = (Some(node), ApiKey::DESCRIBE_LOG_DIRS);
            if let Some(dirs) = self.value_of(dirs, call, checks, format_args!("the sizes of logs"))
                && let Some(broker) = self.seen.brokers.get_mut(&node)
            {
                broker.disks = dirs.iter().filter_map(disk).collect();
            }
        }
        for (topic, index, bytes) in snapshot.leader_sizes() {
            if let Some(partition) = self.seen.partition_mut(topic, index) {
                partition.bytes = u64::try_from(bytes).ok();
            }
        }
    }
}

pub(crate) fn topic(topic: &TopicState) -> (String, Topic) {
    let partitions = topic.partitions.iter().map(|partition| {
        let state = Partition {
            leader: partition.leader.map(|leader| leader.0),
            is_offline: partition.is_offline(),
            out_of_sync: partition.out_of_sync().collect(),
            replicas: partition.replicas.clone(),
            ..Partition::default()
        };
        (partition.index, state)
    });
    let state = Topic {
        partitions: partitions.collect(),
        ..Topic::default()
    };
    (topic.name.clone(), state)
}

pub(crate) fn disk(dir: &LogDir) -> Option<Disk> {
    let sizes = || dir.sizes().map(|(.., bytes)| bytes);
    (dir.error.is_none() && dir.total_bytes > 0).then(|| Disk {
        path: dir.path.clone(),
        is_cordoned: dir.is_cordoned,
        total_bytes: dir.total_bytes as f64,
        log_bytes: sizes().fold(0, i64::saturating_add) as f64,
        largest_log_bytes: sizes().max().unwrap_or(0) as f64,
    })
}
