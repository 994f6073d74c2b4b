//! Topics as metadata shows them, and the calls that create, grow and delete them at the controller.

use super::{AdminClient, ByName, InternalTopic, Outcome, Part, To, strings};
use crate::Result;
use crate::admin::NewTopic;
use millstream_formats::internal::ColdSort;
use millstream_formats::types::{LeaderEpoch, NodeId, TopicId};
use millstream_formats::wire::{
    ApiKey, CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic, CreateTopic,
    CreateTopicAssignment, CreateTopicConfig, CreateTopicsRequest, CreateTopicsResponse,
    DeleteTopic, DeleteTopicsRequest, DeleteTopicsResponse, ErrorCode, MetadataTopicResponse,
};

/// A topic.
#[derive(Clone, Debug)]
pub struct TopicState {
    pub name: String,
    /// Zero before Kafka 2.8.
    pub id: TopicId,
    pub internal: bool,
    /// Ascending.
    pub partitions: Vec<PartitionState>,
    pub error: ErrorCode,
}

/// A partition.
#[derive(Clone, Debug)]
pub struct PartitionState {
    pub index: i32,
    pub leader: Option<NodeId>,
    pub leader_epoch: LeaderEpoch,
    pub replicas: Vec<i32>,
    pub in_sync: Vec<i32>,
    pub offline: Vec<i32>,
}

/// A new topic. Old brokers report a zero id and -1 for the counts.
pub struct CreatedTopic {
    pub id: TopicId,
    pub partitions: i32,
    pub replication_factor: i16,
}

impl TopicState {
    /// Whether its records make sense only in their own cluster. Unlike the other internal topics, a registry's can be mirrored.
    pub fn holds_broker_state(&self) -> bool {
        self.internal
            || InternalTopic::named(&self.name).is_some_and(|it| it != InternalTopic::Schemas)
    }

    /// How one of its partitions is named among those of other topics.
    pub fn part(&self, index: i32) -> Part {
        (self.name.clone(), index)
    }

    /// The partition of this index.
    pub fn get(&self, index: i32) -> Option<&PartitionState> {
        let found = self.partitions.binary_search_by_key(&index, |it| it.index);
        Some(&self.partitions[found.ok()?])
    }

    pub fn indexes(&self) -> impl Iterator<Item = i32> {
        self.partitions.iter().map(|partition| partition.index)
    }
}

/// A topic stands for its name in a request.
impl AsRef<str> for TopicState {
    fn as_ref(&self) -> &str {
        &self.name
    }
}

impl PartitionState {
    pub fn is_offline(&self) -> bool {
        self.leader.is_none()
    }

    /// The replicas outside the ISR.
    pub fn out_of_sync(&self) -> impl Iterator<Item = i32> {
        let replicas = self.replicas.iter().copied();
        replicas.filter(|id| !self.in_sync.contains(id))
    }

    pub fn is_under_replicated(&self) -> bool {
        self.in_sync.len() < self.replicas.len()
    }
}

impl From<MetadataTopicResponse<'_>> for TopicState {
    fn from(topic: MetadataTopicResponse<'_>) -> TopicState {
        let partitions = topic.partitions.into_iter().map(|it| PartitionState {
            index: it.partition_index,
            leader: (it.leader_id >= 0).then_some(NodeId(it.leader_id)),
            leader_epoch: LeaderEpoch(it.leader_epoch),
            replicas: it.replica_nodes,
            in_sync: it.isr_nodes,
            offline: it.offline_replicas,
        });
        let mut partitions: Vec<PartitionState> = partitions.collect();
        partitions.cold_sort_by_key(|partition| partition.index);
        TopicState {
            name: topic.name.unwrap_or_default().into_owned(),
            id: topic.topic_id,
            internal: topic.is_internal,
            partitions,
            error: topic.error_code,
        }
    }
}

impl AdminClient {
    /// CreateTopics. `assignment` has the replicas of each partition, or is empty for the controller to choose.
    pub fn create_topics(
        &mut self,
        topics: &[NewTopic<'_>],
        assignment: &[Vec<i32>],
        validate_only: bool,
    ) -> Result<ByName<CreatedTopic>> {
        let topics = topics.iter().map(|topic| {
            let assignments = assignment.iter().cloned().zip(0..);
            let assignments =
                assignments.map(|(broker_ids, partition_index)| CreateTopicAssignment {
                    partition_index,
                    broker_ids,
                });
            let configs = topic.configs.iter().map(|(name, value)| CreateTopicConfig {
                name: name.into(),
                value: Some(value.into()),
            });
            CreateTopic {
                name: topic.name.into(),
                num_partitions: topic.partitions,
                replication_factor: topic.replication_factor,
                assignments: assignments.collect(),
                configs: configs.collect(),
            }
        });
        let request = CreateTopicsRequest {
            topics: topics.collect(),
            timeout_ms: self.timeout_ms(),
            validate_only,
        };
        let reply = self.call(To::Controller, &request)?;
        let response: CreateTopicsResponse = reply.body()?;
        let results = response.topics.into_iter().map(|it| {
            let created = CreatedTopic {
                id: it.topic_id,
                partitions: it.num_partitions,
                replication_factor: it.replication_factor,
            };
            let outcome = Outcome::new(it.error_code, it.error_message, created);
            (it.name.into_owned(), outcome)
        });
        Ok(results.collect())
    }

    /// CreatePartitions: raises the partition count of each topic to `count`.
    pub fn create_partitions(
        &mut self,
        names: &[impl AsRef<str>],
        count: i32,
        validate_only: bool,
    ) -> Result<ByName<()>> {
        let topics = names.iter().map(|name| CreatePartitionsTopic {
            name: name.as_ref().into(),
            count,
            assignments: None,
        });
        let request = CreatePartitionsRequest {
            topics: topics.collect(),
            timeout_ms: self.timeout_ms(),
            validate_only,
        };
        let reply = self.call(To::Controller, &request)?;
        let response: CreatePartitionsResponse = reply.body()?;
        let results = response.results.into_iter().map(|it| {
            let outcome = Outcome::new(it.error_code, it.error_message, ());
            (it.name.into_owned(), outcome)
        });
        Ok(results.collect())
    }

    /// DeleteTopics. The values are the ids of the deleted topics, or zero from old brokers.
    pub fn delete_topics(&mut self, names: &[impl AsRef<str>]) -> Result<ByName<TopicId>> {
        let mut request = DeleteTopicsRequest {
            timeout_ms: self.timeout_ms(),
            ..Default::default()
        };
        let topics = names.iter().map(|name| DeleteTopic {
            name: Some(name.as_ref().into()),
            ..Default::default()
        });
        match self.newest(To::Controller, ApiKey::DELETE_TOPICS)? {
            6.. => request.topics = topics.collect(),
            _ => request.topic_names = strings(names),
        }
        self.send_deletion(&request)
    }

    /// Deletes the topic of that name only if it has this id, and returns whether it had. A broker that cannot delete by id
    /// deletes by name.
    pub fn delete_topic_by_id(&mut self, name: &str, id: TopicId) -> Result<bool> {
        let results = match self.newest(To::Controller, ApiKey::DELETE_TOPICS)? {
            6.. => self.send_deletion(&DeleteTopicsRequest {
                topics: vec![DeleteTopic {
                    name: None,
                    topic_id: id,
                }],
                timeout_ms: self.timeout_ms(),
                ..Default::default()
            })?,
            _ => self.delete_topics(&[name])?,
        };
        for (_, outcome) in results {
            if let ErrorCode::UNKNOWN_TOPIC_ID | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION =
                outcome.code
            {
                return Ok(false);
            }
            outcome.check(&format!("delete topic {name}"))?;
        }
        Ok(true)
    }

    fn send_deletion(&mut self, request: &DeleteTopicsRequest<'_>) -> Result<ByName<TopicId>> {
        let reply = self.call(To::Controller, request)?;
        let response: DeleteTopicsResponse = reply.body()?;
        let results = response.responses.into_iter().map(|it| {
            let outcome = Outcome::new(it.error_code, it.error_message, it.topic_id);
            (it.name.unwrap_or_default().into_owned(), outcome)
        });
        Ok(results.collect())
    }
}
