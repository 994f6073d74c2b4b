//! A blocking client for metadata, topics and offsets. Each method makes one attempt; [`Error::is_retriable`]
//! tells whether another one may succeed.

use crate::blocking::{Connection, Reply};
use crate::coordinator::FIND_COORDINATOR_VERSION;
use crate::error::check;
use crate::{Config, Error, Metadata, NEWEST, Result};
use millstream_formats::wire::{
    Body, CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic, CreateTopic,
    CreateTopicConfig, CreateTopicsRequest, CreateTopicsResponse, DeleteGroupsRequest,
    DeleteGroupsResponse, DeleteTopicsRequest, DeleteTopicsResponse, ErrorCode,
    FindCoordinatorRequest, FindCoordinatorResponse, ListOffsetsPartition, ListOffsetsRequest,
    ListOffsetsResponse, ListOffsetsTopic, MetadataRequest, MetadataResponse, MetadataTopic,
};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// The last version of DeleteTopics with a plain list of names.
const DELETE_TOPICS_VERSION: i16 = 5;

/// Kafka's controller refuses an operation of more than 10,000 records.
const PARTITIONS_PER_REQUEST: i32 = 2000;

/// The partition count to create a topic with, and the counts to grow it to in turn.
pub fn creation_steps(partitions: i32) -> (i32, impl Iterator<Item = i32>) {
    let reached = (PARTITIONS_PER_REQUEST..partitions).step_by(PARTITIONS_PER_REQUEST as usize);
    let steps = reached.map(move |count| count + PARTITIONS_PER_REQUEST.min(partitions - count));
    (partitions.min(PARTITIONS_PER_REQUEST), steps)
}

/// An end of a partition's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The high watermark.
    Latest,
    /// The last stable offset.
    LastStable,
}

/// A topic to create.
pub struct NewTopic<'a> {
    /// Its name.
    pub name: &'a str,
    /// The number of partitions.
    pub partitions: i32,
    /// The number of replicas of each.
    pub replication_factor: i16,
    /// Topic properties.
    pub configs: &'a [(String, String)],
}

/// Connections to a cluster, opened on demand.
pub struct Admin {
    config: Config,
    bootstrap: Vec<String>,
    brokers: BTreeMap<i32, String>,
    connections: BTreeMap<String, Connection>,
    /// Rotates the address that is tried first, so that an unresponsive broker is not always waited for.
    failures: usize,
    is_pinned: bool,
}

impl Admin {
    /// A client that has not connected yet.
    pub fn new(config: Config, bootstrap: Vec<String>) -> Admin {
        Admin {
            config,
            bootstrap,
            brokers: BTreeMap::new(),
            connections: BTreeMap::new(),
            failures: 0,
            is_pinned: false,
        }
    }

    /// A client that sends every request to one address, whatever the cluster advertises.
    pub fn pinned(config: Config, address: String) -> Admin {
        Admin {
            is_pinned: true,
            ..Admin::new(config, vec![address])
        }
    }

    /// Sends a request to a broker of the latest metadata, or to any broker.
    pub fn call<'a, Q: Body<'a>>(
        &mut self,
        node: Option<i32>,
        request: &Q,
        cap: i16,
    ) -> Result<Reply> {
        self.with_connection(node, |connection| connection.call(request, cap))
    }

    /// Lends the connection to a broker, and drops it after an error.
    pub(crate) fn with_connection<T>(
        &mut self,
        node: Option<i32>,
        act: impl FnOnce(&mut Connection) -> Result<T>,
    ) -> Result<T> {
        let address = match node {
            _ if self.is_pinned => self.bootstrap[0].clone(),
            Some(node) => self
                .brokers
                .get(&node)
                .cloned()
                .ok_or_else(|| Error::Network(format!("broker {node} is not available")))?,
            None => self.any_broker()?,
        };
        let reply = act(self.connect(&address)?);
        if reply.is_err() {
            self.connections.remove(&address);
            self.failures += 1;
        }
        reply
    }

    /// The brokers, and these topics. It creates no topic.
    pub fn metadata(&mut self, topics: &[impl AsRef<str>]) -> Result<Metadata> {
        let topics = topics.iter().map(|name| MetadataTopic {
            name: Some(name.as_ref().into()),
            ..Default::default()
        });
        let request = MetadataRequest {
            topics: Some(topics.collect()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let reply = self.call(None, &request, NEWEST)?;
        let metadata = Metadata::from(reply.body::<MetadataResponse>()?);
        if metadata.brokers.is_empty() {
            return Err(Error::Network("the cluster has no active broker".into()));
        }
        self.brokers.clone_from(&metadata.brokers);
        Ok(metadata)
    }

    /// The brokers, without topics.
    pub fn cluster(&mut self) -> Result<Metadata> {
        self.metadata(&[""; 0])
    }

    /// Creates a topic. Its partitions may get their leaders later.
    pub fn create_topic(&mut self, topic: &NewTopic<'_>) -> Result<()> {
        let configs = topic.configs.iter().map(|(name, value)| CreateTopicConfig {
            name: name.into(),
            value: Some(value.into()),
        });
        let request = CreateTopicsRequest {
            topics: vec![CreateTopic {
                name: topic.name.into(),
                num_partitions: topic.partitions,
                replication_factor: topic.replication_factor,
                assignments: Vec::new(),
                configs: configs.collect(),
            }],
            timeout_ms: self.timeout_ms(),
            validate_only: false,
        };
        let reply = self.call_controller(&request, NEWEST)?;
        reply
            .body::<CreateTopicsResponse>()?
            .topics
            .iter()
            .try_for_each(|result| {
                check(result.error_code, result.error_message.as_deref(), || {
                    format!("create topic {}", topic.name)
                })
            })
    }

    /// Raises the partition count of a topic.
    pub fn grow_topic(&mut self, name: &str, count: i32) -> Result<()> {
        let request = CreatePartitionsRequest {
            topics: vec![CreatePartitionsTopic {
                name: name.into(),
                count,
                assignments: None,
            }],
            timeout_ms: self.timeout_ms(),
            validate_only: false,
        };
        let reply = self.call_controller(&request, NEWEST)?;
        reply
            .body::<CreatePartitionsResponse>()?
            .results
            .iter()
            .try_for_each(|result| {
                check(result.error_code, result.error_message.as_deref(), || {
                    format!("grow topic {name} to {count} partitions")
                })
            })
    }

    /// Deletes a topic if it exists.
    pub fn delete_topic(&mut self, name: &str) -> Result<()> {
        let request = DeleteTopicsRequest {
            topic_names: vec![name.into()],
            timeout_ms: self.timeout_ms(),
            ..Default::default()
        };
        let reply = self.call_controller(&request, DELETE_TOPICS_VERSION)?;
        let results = reply.body::<DeleteTopicsResponse>()?.responses;
        results
            .iter()
            .filter(|result| result.error_code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
            .try_for_each(|result| {
                check(result.error_code, result.error_message.as_deref(), || {
                    format!("delete topic {name}")
                })
            })
    }

    /// Deletes a group if it exists.
    pub fn delete_group(&mut self, id: &str) -> Result<()> {
        let operation = || format!("delete group {id}");
        self.cluster()?;
        let request = FindCoordinatorRequest {
            key: id.into(),
            ..Default::default()
        };
        let reply = self.call(None, &request, FIND_COORDINATOR_VERSION)?;
        let found: FindCoordinatorResponse = reply.body()?;
        check(found.error_code, found.error_message.as_deref(), operation)?;
        let request = DeleteGroupsRequest {
            groups_names: vec![id.into()],
        };
        let reply = self.call(Some(found.node_id), &request, NEWEST)?;
        let results = reply.body::<DeleteGroupsResponse>()?.results;
        results
            .iter()
            .filter(|result| result.error_code != ErrorCode::GROUP_ID_NOT_FOUND)
            .try_for_each(|result| {
                check(
                    result.error_code,
                    result.error_message.as_deref(),
                    operation,
                )
            })
    }

    /// An offset of every partition of a topic, by index. Success means that every leader is serving.
    pub fn list_offsets(&mut self, topic: &str, spec: OffsetSpec) -> Result<Vec<i64>> {
        let operation = || format!("list the offsets of {topic}");
        let no_leader = || Error::broker(operation(), ErrorCode::LEADER_NOT_AVAILABLE, None);
        let known = self
            .metadata(&[topic])?
            .topics
            .remove(topic)
            .ok_or_else(no_leader)?;
        check(known.error, None, operation)?;
        let mut by_leader: BTreeMap<i32, Vec<usize>> = BTreeMap::new();
        for (index, partition) in known.partitions.iter().enumerate() {
            by_leader
                .entry(partition.leader.ok_or_else(no_leader)?)
                .or_default()
                .push(index);
        }
        let mut offsets = vec![None; known.partitions.len()];
        for (leader, partitions) in by_leader {
            let reply = self.call(
                Some(leader),
                &list_offsets_request(topic, &partitions, spec),
                NEWEST,
            )?;
            let response: ListOffsetsResponse = reply.body()?;
            for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
                check(partition.error_code, None, operation)?;
                if let Some(offset) = offsets.get_mut(partition.partition_index as usize) {
                    *offset = Some(partition.offset);
                }
            }
        }
        offsets
            .into_iter()
            .map(|offset| offset.ok_or_else(no_leader))
            .collect()
    }

    fn call_controller<'a, Q: Body<'a>>(&mut self, request: &Q, cap: i16) -> Result<Reply> {
        let controller =
            Some(self.cluster()?.controller).filter(|node| self.brokers.contains_key(node));
        self.call(controller, request, cap)
    }

    fn timeout_ms(&self) -> i32 {
        i32::try_from(self.config.timeout.as_millis()).unwrap_or(i32::MAX)
    }

    fn any_broker(&mut self) -> Result<String> {
        if let Some(address) = self.connections.keys().next() {
            return Ok(address.clone());
        }
        let discovered = self
            .brokers
            .values()
            .filter(|address| !self.bootstrap.contains(address));
        let mut addresses: Vec<String> = self.bootstrap.iter().chain(discovered).cloned().collect();
        let first = self.failures % addresses.len().max(1);
        addresses.rotate_left(first);
        let mut errors = Vec::new();
        for address in addresses {
            match self.connect(&address) {
                Ok(_) => return Ok(address),
                Err(error) if error.is_retriable() => errors.push(error.to_string()),
                Err(error) => return Err(error),
            }
        }
        Err(Error::Network(format!(
            "no broker answers: {}",
            errors.join(", ")
        )))
    }

    fn connect(&mut self, address: &str) -> Result<&mut Connection> {
        Ok(match self.connections.entry(address.to_owned()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(Connection::open(&self.config, address)?),
        })
    }
}

pub(crate) fn list_offsets_request<'a>(
    topic: &'a str,
    partitions: &[usize],
    spec: OffsetSpec,
) -> ListOffsetsRequest<'a> {
    let partitions = partitions.iter().map(|index| ListOffsetsPartition {
        partition_index: *index as i32,
        timestamp: if spec == OffsetSpec::Earliest { -2 } else { -1 },
        ..Default::default()
    });
    ListOffsetsRequest {
        replica_id: -1,
        isolation_level: i8::from(spec == OffsetSpec::LastStable),
        topics: vec![ListOffsetsTopic {
            name: topic.into(),
            partitions: partitions.collect(),
        }],
        ..Default::default()
    }
}
