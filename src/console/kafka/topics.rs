//! Topics: their partitions, offsets, sizes and settings.

use super::{View, check};
use millstream::wire::{
    DescribableLogDirTopic, DescribeConfigsRequest, DescribeConfigsResource,
    DescribeConfigsResponse, DescribeLogDirsRequest, DescribeLogDirsResponse, ListOffsetsPartition,
    ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic, MetadataTopicResponse,
};
use millstream_client::{NEWEST, Result};
use serde::Serialize;
use std::collections::BTreeMap;

/// The resource type of a topic in the configuration APIs.
pub const TOPIC_RESOURCE: i8 = 2;
/// Partitions in one ListOffsets request, so that none occupies a shard for long.
const PARTITIONS_PER_REQUEST: usize = 1000;

pub struct Topic {
    pub id: String,
    pub is_internal: bool,
    /// By ascending index.
    pub partitions: Vec<Partition>,
}

#[derive(Serialize)]
pub struct Partition {
    pub partition: i32,
    pub leader: Option<i32>,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
}

impl From<MetadataTopicResponse<'_>> for Topic {
    fn from(topic: MetadataTopicResponse<'_>) -> Topic {
        let partitions = topic.partitions.into_iter().map(|partition| Partition {
            partition: partition.partition_index,
            leader: Some(partition.leader_id).filter(|node| *node >= 0),
            replicas: partition.replica_nodes,
            isr: partition.isr_nodes,
        });
        let mut partitions: Vec<Partition> = partitions.collect();
        partitions.sort_by_key(|partition| partition.partition);
        Topic {
            id: topic.topic_id.to_string(),
            is_internal: topic.is_internal,
            partitions,
        }
    }
}

impl Topic {
    pub fn partition(&self, index: i32) -> Option<&Partition> {
        let found = self
            .partitions
            .binary_search_by_key(&index, |partition| partition.partition);
        Some(&self.partitions[found.ok()?])
    }

    pub fn indexes(&self) -> impl Iterator<Item = i32> {
        self.partitions.iter().map(|partition| partition.partition)
    }
}

impl Partition {
    pub fn is_under_replicated(&self) -> bool {
        self.isr.len() < self.replicas.len()
    }
}

/// Which offset of a partition to look up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Place {
    Start,
    HighWatermark,
    LastStable,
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
    pub fn sum(&self, name: &str, topic: &Topic) -> Option<i64> {
        let values = self.0.get(name)?;
        let mut indexes = topic.indexes();
        indexes.try_fold(0i64, |sum, index| sum.checked_add(*values.get(&index)?))
    }
}

/// A log directory of a broker.
pub struct LogDir {
    pub path: String,
    pub is_online: bool,
    pub total_bytes: Option<i64>,
    pub free_bytes: Option<i64>,
    /// Bytes of each replica.
    pub sizes: PerPartition,
}

#[derive(Serialize)]
pub struct Setting {
    pub name: String,
    /// `None` if it is unset or secret.
    pub value: Option<String>,
    pub source: &'static str,
    pub documentation: Option<String>,
}

impl View<'_> {
    pub fn leader(&self, topic: &str, partition: i32) -> Option<i32> {
        self.topics.get(topic)?.partition(partition)?.leader
    }

    /// Every partition of these topics.
    pub fn partitions_of<'n>(&self, names: &[&'n str]) -> Vec<(&'n str, i32)> {
        let mut partitions = Vec::new();
        for name in names {
            if let Some(topic) = self.topics.get(*name) {
                partitions.extend(topic.indexes().map(|index| (*name, index)));
            }
        }
        partitions
    }

    /// Asks the leaders. Partitions without an answer are left out.
    pub fn offsets(&self, partitions: &[(&str, i32)], place: Place) -> PerPartition {
        let mut shares: BTreeMap<i32, Vec<(&str, i32)>> = BTreeMap::new();
        for &(topic, partition) in partitions {
            if let Some(leader) = self.leader(topic, partition) {
                shares.entry(leader).or_default().push((topic, partition));
            }
        }
        for share in shares.values_mut() {
            share.sort_unstable();
            share.dedup();
        }
        let replies = self.query_each(&shares, |admin, share| {
            let requests = share.chunks(PARTITIONS_PER_REQUEST);
            let replies = requests.map(|chunk| admin.call(None, &request(chunk, place), NEWEST));
            replies.collect::<Result<Vec<_>>>()
        });
        let mut offsets = PerPartition::default();
        for reply in replies.values().flatten() {
            let topics = reply.body::<ListOffsetsResponse>();
            for topic in topics.into_iter().flat_map(|response| response.topics) {
                for partition in topic.partitions {
                    if partition.error_code.is_none() {
                        offsets.insert(&topic.name, partition.partition_index, partition.offset);
                    }
                }
            }
        }
        offsets
    }

    /// The log directories by broker, with the replicas of these topics or of all. It needs Describe on the cluster.
    pub fn log_dirs(&self, names: Option<&[&str]>) -> BTreeMap<i32, Vec<LogDir>> {
        let wanted = |name: &&str| DescribableLogDirTopic {
            topic: (*name).to_owned().into(),
            partitions: self
                .topics
                .get(*name)
                .into_iter()
                .flat_map(Topic::indexes)
                .collect(),
        };
        let request = DescribeLogDirsRequest {
            topics: names.map(|names| names.iter().map(wanted).collect()),
        };
        self.query_all(|admin| {
            let reply = admin.call(None, &request, NEWEST)?;
            let response: DescribeLogDirsResponse = reply.body()?;
            check("describe the log directories", response.error_code, None)?;
            let dirs = response.results.into_iter().map(|dir| {
                let mut sizes = PerPartition::default();
                for topic in &dir.topics {
                    for replica in topic
                        .partitions
                        .iter()
                        .filter(|replica| !replica.is_future_key)
                    {
                        sizes.insert(&topic.name, replica.partition_index, replica.partition_size);
                    }
                }
                LogDir {
                    path: dir.log_dir.into_owned(),
                    is_online: dir.error_code.is_none(),
                    total_bytes: Some(dir.total_bytes).filter(|bytes| *bytes >= 0),
                    free_bytes: Some(dir.usable_bytes).filter(|bytes| *bytes >= 0),
                    sizes,
                }
            });
            Ok(dirs.collect())
        })
    }

    /// The size of each partition on its leader.
    pub fn sizes(&self, names: Option<&[&str]>) -> PerPartition {
        let mut sizes = PerPartition::default();
        for (node, dirs) in self.log_dirs(names) {
            for (topic, partition, bytes) in dirs.iter().flat_map(|dir| dir.sizes.iter()) {
                if self.leader(topic, partition) == Some(node) {
                    sizes.insert(topic, partition, bytes);
                }
            }
        }
        sizes
    }

    /// The settings of topics: those in `keys`, or all with their documentation.
    pub fn settings(
        &self,
        names: &[&str],
        keys: Option<&[&str]>,
    ) -> Result<BTreeMap<String, Result<Vec<Setting>>>> {
        let resources = names.iter().map(|name| DescribeConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: (*name).into(),
            configuration_keys: keys.map(|keys| keys.iter().map(|key| (*key).into()).collect()),
        });
        let request = DescribeConfigsRequest {
            resources: resources.collect(),
            include_synonyms: false,
            include_documentation: keys.is_none(),
        };
        if names.is_empty() {
            return Ok(BTreeMap::new());
        }
        let client = self.client;
        let reply = client.query_own(|admin| admin.call(None, &request, NEWEST))?;
        let results = reply.body::<DescribeConfigsResponse>()?.results;
        let results = results.into_iter().map(|result| {
            let settings = result.configs.into_iter().map(|config| Setting {
                name: config.name.into_owned(),
                value: config.value.map(Into::into),
                source: match config.config_source {
                    1 => "topic",
                    2 | 4 => "broker",
                    3 => "cluster",
                    _ => "default",
                },
                documentation: config.documentation.map(Into::into),
            });
            let message = result.error_message.as_deref();
            let checked = check("describe the settings", result.error_code, message);
            let settings = checked.map(|()| settings.collect());
            (result.resource_name.into_owned(), settings)
        });
        Ok(results.collect())
    }
}

/// The value of one setting among the results of [`View::settings`].
pub fn setting<'a>(
    settings: &'a BTreeMap<String, Result<Vec<Setting>>>,
    topic: &str,
    name: &str,
) -> Option<&'a str> {
    let mut settings = settings.get(topic)?.as_ref().ok()?.iter();
    settings
        .find(|setting| setting.name == name)?
        .value
        .as_deref()
}

/// `partitions` are sorted by topic.
fn request<'a>(partitions: &[(&'a str, i32)], place: Place) -> ListOffsetsRequest<'a> {
    let timestamp = match place {
        Place::Start => -2,
        Place::HighWatermark | Place::LastStable => -1,
        Place::Time(ms) => ms.max(0),
    };
    let topics = partitions.chunk_by(|a, b| a.0 == b.0).map(|of_topic| {
        let partitions = of_topic.iter().map(|(_, index)| ListOffsetsPartition {
            partition_index: *index,
            timestamp,
            ..Default::default()
        });
        ListOffsetsTopic {
            name: of_topic[0].0.into(),
            partitions: partitions.collect(),
        }
    });
    ListOffsetsRequest {
        replica_id: -1,
        isolation_level: i8::from(place == Place::LastStable),
        topics: topics.collect(),
        ..Default::default()
    }
}
