//! Topics as metadata shows them, and their leaders.

use super::{Client, Deadline, Part, To};
use crate::failure::Failure;
use millstream::sorted::SortedMap;
use millstream::types::{LeaderEpoch, NodeId, TopicId};
use millstream::wire::{
    ApiKey, DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
    DescribeTopicPartitionsCursor, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsTopic, ErrorCode, MetadataRequest, MetadataResponse, MetadataTopic,
};
use std::thread::sleep;
use std::time::Duration;

/// DescribeConfigs' number for topics.
const TOPIC: i8 = 2;
/// Between two looks at metadata that is not complete yet.
const PAUSE: Duration = Duration::from_millis(100);
/// How long a command waits at most for its broker to apply a change, and how often it checks.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
const APPLY_POLL: Duration = Duration::from_millis(20);
/// How long a healthy broker may take for that.
const APPLY_USUAL: Duration = Duration::from_millis(200);

/// A topic.
#[derive(Clone, Debug)]
pub(crate) struct TopicState {
    pub(crate) name: String,
    /// Zero before Kafka 2.8.
    pub(crate) id: TopicId,
    pub(crate) internal: bool,
    /// Ascending.
    pub(crate) partitions: Vec<PartitionState>,
    pub(crate) error: ErrorCode,
}

/// A partition.
#[derive(Clone, Debug)]
pub(crate) struct PartitionState {
    pub(crate) index: i32,
    pub(crate) leader: Option<NodeId>,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) replicas: Vec<i32>,
    pub(crate) in_sync: Vec<i32>,
    pub(crate) offline: Vec<i32>,
}

impl TopicState {
    /// How one of its partitions is named among those of other topics.
    pub(crate) fn part(&self, index: i32) -> Part {
        (self.name.clone(), index)
    }

    /// The partition of this index.
    pub(crate) fn partition(&self, index: i32) -> Result<&PartitionState, Failure> {
        let found = self.partitions.iter().find(|it| it.index == index);
        found.ok_or_else(|| {
            Failure::new(format!("'{}' has no partition {index}", self.name))
                .advise(format!("it has {}, counted from 0", self.partitions.len()))
        })
    }
}

impl PartitionState {
    /// Where to send what only the leader can answer.
    pub(crate) fn leader(&self, topic: &str) -> Result<NodeId, Failure> {
        self.leader.ok_or_else(|| {
            let subject = format!("'{topic}' partition {}", self.index);
            Failure::refused(&subject, ErrorCode::LEADER_NOT_AVAILABLE, None)
        })
    }
}

impl Client {
    /// The topics of these names, or all of them; sorted by name. One that does not exist may be
    /// created by being asked for, if the broker allows it.
    pub(crate) fn topics(
        &mut self,
        names: Option<&[&str]>,
        create: bool,
    ) -> Result<Vec<TopicState>, Failure> {
        let topic = |name: &&str| MetadataTopic {
            name: Some((*name).to_owned().into()),
            ..Default::default()
        };
        let request = MetadataRequest {
            topics: names.map(|names| names.iter().map(topic).collect()),
            allow_auto_topic_creation: create,
            ..Default::default()
        };
        let reply = self.call(To::Any, &request)?;
        let response: MetadataResponse = reply.body()?;
        self.learn(&response);
        let mut topics: Vec<TopicState> = response.topics.iter().map(state).collect();
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(topics)
    }

    /// One topic that is there and whose partitions have leaders; waits for both if it may be created.
    pub(crate) fn topic(&mut self, name: &str, create: bool) -> Result<TopicState, Failure> {
        let deadline = Deadline::after(self.timeout());
        loop {
            let mut topics = self.topics(Some(&[name]), create)?;
            let topic = topics.pop().filter(|topic| topic.name == name);
            let topic = topic
                .ok_or_else(|| Failure::new(format!("the broker says nothing of '{name}'")))?;
            let pending = topic.error == ErrorCode::LEADER_NOT_AVAILABLE
                || create && topic.error == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                || topic.error.is_none() && topic.partitions.iter().any(|it| it.leader.is_none());
            if pending && deadline.left().is_some_and(|left| left > PAUSE) && create {
                sleep(PAUSE);
                continue;
            }
            return match topic.error {
                ErrorCode::NONE => Ok(topic),
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => Err(unknown(name)),
                code => Err(Failure::refused(&format!("topic '{name}'"), code, None)),
            };
        }
    }

    /// Some properties of topics, as they are in force.
    pub(crate) fn topic_settings(
        &mut self,
        topics: &[&str],
        properties: &[&str],
    ) -> Result<SortedMap<String, SortedMap<String, String>>, Failure> {
        if topics.is_empty() || !self.serves(To::Any, ApiKey::DESCRIBE_CONFIGS)? {
            return Ok(SortedMap::new());
        }
        let resource = |topic: &&str| DescribeConfigsResource {
            resource_type: TOPIC,
            resource_name: (*topic).to_owned().into(),
            configuration_keys: Some(properties.iter().map(|it| (*it).into()).collect()),
        };
        let request = DescribeConfigsRequest {
            resources: topics.iter().map(resource).collect(),
            ..Default::default()
        };
        let reply = self.call(To::Any, &request)?;
        let response: DescribeConfigsResponse = reply.body()?;
        let settings = response.results.iter().map(|result| {
            let values = result.configs.iter().filter_map(|property| {
                Some((
                    property.name.to_string(),
                    property.value.as_deref()?.to_owned(),
                ))
            });
            (result.resource_name.to_string(), values.collect())
        });
        Ok(settings.collect())
    }

    /// Replicas out of sync that may lead all the same (KIP-966), by partition; nothing where the broker is too old to
    /// tell.
    pub(crate) fn eligible_leaders(
        &mut self,
        topics: &[TopicState],
    ) -> Result<Option<SortedMap<Part, Vec<i32>>>, Failure> {
        if !self.serves(To::Any, ApiKey::DESCRIBE_TOPIC_PARTITIONS)? {
            return Ok(None);
        }
        let mut found = SortedMap::new();
        let mut next: Option<Part> = None;
        let mut names: Vec<&str> = topics.iter().map(|it| it.name.as_str()).collect();
        names.sort_unstable();
        while !names.is_empty() {
            let topic = |name: &&str| DescribeTopicPartitionsTopic {
                name: (*name).to_owned().into(),
            };
            let cursor = next
                .take()
                .map(|(topic, index)| DescribeTopicPartitionsCursor {
                    topic_name: topic.into(),
                    partition_index: index,
                });
            let request = DescribeTopicPartitionsRequest {
                topics: names.iter().map(topic).collect(),
                cursor,
                ..Default::default()
            };
            let reply = self.call(To::Any, &request)?;
            let response: DescribeTopicPartitionsResponse = reply.body()?;
            for topic in &response.topics {
                let name = topic.name.as_deref().unwrap_or_default();
                found.extend(topic.partitions.iter().map(|it| {
                    let eligible = it.eligible_leader_replicas.clone().unwrap_or_default();
                    ((name.to_owned(), it.partition_index), eligible)
                }));
            }
            let Some(cursor) = &response.next_cursor else {
                break;
            };
            let place = (cursor.topic_name.to_string(), cursor.partition_index);
            // What is behind is not asked for again, and an answer without progress ends it.
            let before = names.len();
            names.retain(|name| **name >= *place.0);
            if names.len() == before && response.topics.iter().all(|it| it.partitions.is_empty()) {
                break;
            }
            next = Some(place);
        }
        Ok(Some(found))
    }

    /// Waits until the broker shows a change that the controller has committed, so that the next command sees it too.
    /// `is_applied` gets each topic's state, if it exists. The change stands either way, so failures are not reported.
    pub(crate) fn await_topics(
        &mut self,
        names: &[&str],
        is_applied: impl Fn(Option<&TopicState>) -> bool,
    ) {
        let deadline = Deadline::after(self.timeout().min(APPLY_TIMEOUT));
        // At first all topics are listed, because a broker logs a warning if a request names an unknown one. Only a
        // request by name tells that the user may not describe a topic, and so will never see it.
        let usual = Deadline::after(APPLY_USUAL);
        while !names.is_empty()
            && deadline.left().is_some()
            && let Ok(topics) = self.topics(usual.left().is_none().then_some(names), false)
        {
            let is_done = |name: &&str| {
                let topic = topics.iter().find(|topic| topic.name == *name);
                topic.is_some_and(|topic| topic.error == ErrorCode::TOPIC_AUTHORIZATION_FAILED)
                    || is_applied(
                        topic.filter(|topic| topic.error != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
                    )
            };
            if names.iter().all(is_done) {
                return;
            }
            sleep(APPLY_POLL);
        }
    }

    /// The leader of a partition may have moved: waits a moment and looks again.
    pub(crate) fn topic_again(&mut self, name: &str) -> Result<TopicState, Failure> {
        sleep(PAUSE);
        self.topic(name, false)
    }
}

/// There is no such topic.
pub(crate) fn unknown(name: &str) -> Failure {
    Failure::missing(format!("there is no topic '{name}'"))
        .advise("`millstream topics list` shows what there is")
}

fn state(topic: &millstream::wire::MetadataTopicResponse<'_>) -> TopicState {
    let mut partitions: Vec<PartitionState> = topic
        .partitions
        .iter()
        .map(|partition| PartitionState {
            index: partition.partition_index,
            leader: (partition.leader_id >= 0).then_some(NodeId(partition.leader_id)),
            leader_epoch: LeaderEpoch(partition.leader_epoch),
            replicas: partition.replica_nodes.clone(),
            in_sync: partition.isr_nodes.clone(),
            offline: partition.offline_replicas.clone(),
        })
        .collect();
    partitions.sort_by_key(|partition| partition.index);
    TopicState {
        name: topic.name.as_deref().unwrap_or_default().to_owned(),
        id: topic.topic_id,
        internal: topic.is_internal,
        partitions,
        error: topic.error_code,
    }
}
