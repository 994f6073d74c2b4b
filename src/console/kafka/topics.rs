//! Topics: their partitions, offsets, sizes and settings.

use super::View;
use millstream::sorted::SortedMap;
use millstream::types::Timestamp;
use millstream_client::Result;
use millstream_client::diagnostics::Sections;
use millstream_client::internal::{
    At, ConfigChange, ConfigDetails, ConfigProperty, InternalTopic, OffsetLookup, Part,
    PartitionOffsets, PartitionState, Parts, To, TopicState, Visibility, group_by, present,
    resource,
};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Partitions in one ListOffsets request, so that none occupies a shard for long.
const PARTITIONS_PER_REQUEST: usize = 1000;

pub fn partition_json(partition: &PartitionState) -> Value {
    json!({
        "partition": partition.index,
        "leader": partition.leader.map(|leader| leader.0),
        "replicas": partition.replicas,
        "isr": partition.in_sync,
    })
}

/// Which offset of a partition to look up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Place {
    Start,
    HighWatermark,
    LastStable,
    /// The first offset on the leader's disk.
    LocalStart,
    /// The last offset in remote storage, or -1.
    LastTiered,
    /// The first record at or after this time. The offset is -1 if there is none.
    Time(i64),
}

/// A number for each partition of some topics.
#[derive(Default)]
pub struct PerPartition(pub BTreeMap<String, BTreeMap<i32, i64>>);

impl PerPartition {
    pub fn get(&self, topic: &str, partition: i32) -> Option<i64> {
        self.0.get(topic)?.get(&partition).copied()
    }

    pub fn insert(&mut self, topic: &str, partition: i32, value: i64) {
        if let Some(partitions) = self.0.get_mut(topic) {
            partitions.insert(partition, value);
        } else {
            self.0.insert(topic.into(), [(partition, value)].into());
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, i32, i64)> {
        self.0.iter().flat_map(|(topic, partitions)| {
            let partitions = partitions.iter();
            partitions.map(move |(partition, value)| (topic.as_str(), *partition, *value))
        })
    }

    /// The sum over a topic, unless a partition is missing.
    pub fn sum(&self, name: &str, topic: &TopicState) -> Option<i64> {
        let values = self.0.get(name)?;
        let mut indexes = topic.indexes();
        indexes.try_fold(0i64, |sum, index| sum.checked_add(*values.get(&index)?))
    }
}

#[derive(Serialize)]
pub struct Setting {
    pub name: String,
    /// `None` if it is unset or secret.
    pub value: Option<String>,
    pub source: &'static str,
    pub documentation: Option<String>,
    pub editable: bool,
}

/// Whether the setting keeps an internal topic's records, so that the console refuses to change it. A value that
/// endangers them can be corrected.
fn is_guarded(internal: Option<InternalTopic>, config: &ConfigProperty) -> bool {
    internal.is_some_and(|internal| {
        let endangers = |value| internal.is_endangered_by(&config.name, ConfigChange::Set(value));
        ["delete", "compact", "true", "0"]
            .into_iter()
            .any(endangers)
            && !config.value.as_deref().is_some_and(endangers)
    })
}

impl View<'_> {
    pub fn leader(&self, topic: &str, partition: i32) -> Option<i32> {
        self.snapshot.leader(topic, partition)
    }

    /// Every partition of these topics.
    pub fn partitions_of<'n>(&self, names: &[&'n str]) -> Vec<(&'n str, i32)> {
        let mut partitions = Vec::new();
        for name in names {
            if let Some(topic) = self.snapshot.topics.get(*name) {
                partitions.extend(topic.indexes().map(|index| (*name, index)));
            }
        }
        partitions
    }

    /// Asks the leaders. Partitions without an answer are left out.
    pub fn offsets(&self, partitions: &[(&str, i32)], place: Place) -> PerPartition {
        let at = match place {
            Place::Start => At::Earliest,
            Place::HighWatermark | Place::LastStable => At::Latest,
            Place::LocalStart => At::EarliestLocal,
            Place::LastTiered => At::LatestTiered,
            Place::Time(ms) => At::Time(Timestamp(ms.max(0))),
        };
        let lookup = OffsetLookup {
            visibility: Visibility::of_consumer(place == Place::LastStable),
            partitions_per_request: PARTITIONS_PER_REQUEST,
            remote_timeout_ms: 0,
        };
        let mut partitions = partitions.to_vec();
        partitions.sort_unstable();
        partitions.dedup();
        let wanted = partitions
            .into_iter()
            .map(|(topic, index)| (topic, index, at));
        let found = self
            .snapshot
            .leader_offsets(&mut &self.pool, lookup, wanted);
        let mut offsets = PerPartition::default();
        for ((topic, index), found) in found.into_iter().flat_map(|(_, it)| it).flatten() {
            if let Some(found) = found.ok() {
                offsets.insert(&topic, index, found.offset.map_or(-1, |offset| offset.0));
            }
        }
        offsets
    }

    /// What the leaders know of these partitions' replicas. Partitions without an answer are left out.
    pub fn replica_offsets<'n>(
        &self,
        partitions: impl Iterator<Item = (&'n str, i32)>,
    ) -> SortedMap<Part, PartitionOffsets> {
        let mut partitions = Vec::from_iter(partitions);
        partitions.sort_unstable();
        let led = (partitions.into_iter()).filter_map(|it| Some((self.leader(it.0, it.1)?, it)));
        let by_leader = group_by(led);
        let refusals = &self.client.replica_offsets_refused_ns;
        let reports = self.query_own_api(refusals, by_leader.keys().copied(), |admin, leader| {
            admin.replica_offsets(leader, &by_leader[&leader.0])
        });
        let reports = reports.into_values().flatten();
        reports
            .filter_map(|(part, outcome)| Some((part, outcome.ok()?)))
            .collect()
    }

    /// Loads every broker's log directories, or with `names` only those of these topics' leaders, so that no follower is
    /// waited for. It needs Describe on the cluster.
    pub fn load_log_dirs(&mut self, names: Option<&[&str]>) {
        let indexes = |name: &&str| {
            let topic = self.snapshot.topics.get(*name).into_iter();
            (
                name.to_string(),
                topic.flat_map(TopicState::indexes).collect(),
            )
        };
        let parts: Option<Parts> = names.map(|names| names.iter().map(indexes).collect());
        let leaders = names.map(|names| {
            let partitions = self.partitions_of(names).into_iter();
            BTreeSet::from_iter(partitions.filter_map(|(topic, index)| self.leader(topic, index)))
        });
        let is_wanted = |node: &&i32| leaders.as_ref().is_none_or(|it| it.contains(node));
        let brokers = self.pool.brokers.keys().filter(is_wanted);
        let brokers = brokers.map(|node| (*node, parts.as_ref()));
        self.snapshot.load_log_dirs(&mut &self.pool, brokers);
    }

    /// The size of each partition on its leader.
    pub fn sizes(&mut self, names: Option<&[&str]>) -> PerPartition {
        self.load_log_dirs(names);
        let mut sizes = PerPartition::default();
        for (topic, partition, bytes) in self.snapshot.leader_sizes() {
            sizes.insert(topic, partition, bytes);
        }
        sizes
    }

    /// The bytes that a tiered topic has in remote storage, if all its leaders report them. Its settings must be loaded.
    pub fn remote_size(&mut self, name: &str) -> Option<u64> {
        if self.snapshot.topic_config(name, "remote.storage.enable") != Some("true") {
            return None;
        }
        let partitions = self.snapshot.topics.get(name)?.partitions.iter();
        let leaders: Option<BTreeSet<i32>> = partitions.map(|it| Some(it.leader?.0)).collect();
        let leaders = leaders?;
        let serving = self.diagnostics(leaders.iter().copied(), Sections::LOG_DIRS, None);
        self.snapshot
            .load_diagnostics(&mut &self.pool, serving.into_keys());
        let mut sum = 0u64;
        for node in leaders {
            let health = present(self.snapshot.diagnostics.get(&node))?
                .health
                .as_ref()?;
            for backlog in health.remote.backlogs.iter().filter(|it| it.topic == name) {
                sum = sum.checked_add(backlog.uploaded_bytes?)?;
            }
        }
        Some(sum)
    }

    /// All settings of a topic, with their documentation.
    pub fn settings(&self, topic: &str, internal: Option<InternalTopic>) -> Result<Vec<Setting>> {
        let details = ConfigDetails {
            synonyms: false,
            documentation: true,
        };
        let mut described = self.client.query_own(|admin| {
            admin.describe_configs(To::Any, resource::TOPIC, &[topic], None, details)
        })?;
        let setting = |config: ConfigProperty| Setting {
            editable: !config.read_only && !is_guarded(internal, &config),
            name: config.name.into_owned(),
            value: config.value.map(Into::into),
            source: match config.config_source {
                1 => "topic",
                2 | 4 => "broker",
                3 => "cluster",
                _ => "default",
            },
            documentation: config.documentation.map(Into::into),
        };
        let (_, configs) = described.pop().unwrap_or_default();
        let configs = configs.check("describe the settings")?;
        Ok(configs.into_iter().map(setting).collect())
    }
}
