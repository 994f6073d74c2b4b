//! A blocking client for metadata, topics and offsets. Each method makes one attempt; [`Error::is_retriable`]
//! tells whether another one may succeed.

use crate::admin_client::{
    AdminClient, At, CoordinatorKey, Routing, To, Visibility, check_all, group_by,
};
use crate::blocking::Reply;
use crate::error::check;
use crate::{Config, Error, Metadata, Result};
use millstream_formats::types::NodeId;
use millstream_formats::wire::{Body, ErrorCode};
use std::slice;
use std::sync::Arc;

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
    pub(crate) client: AdminClient,
}

impl Admin {
    /// A client that has not connected yet.
    pub fn new(config: Config, bootstrap: Vec<String>) -> Admin {
        let client = AdminClient::new(Arc::new((config, bootstrap)), Routing::Rotating);
        Admin { client }
    }

    /// The client behind it, which has every administrative call.
    #[doc(hidden)]
    pub fn client(&mut self) -> &mut AdminClient {
        &mut self.client
    }

    /// A client that sends every request to one address, whatever the cluster advertises.
    pub fn pinned(config: Config, address: String) -> Admin {
        let client = AdminClient::pinned(config, address);
        Admin { client }
    }

    /// Sends a request to a broker of the latest metadata, or to any broker.
    pub fn call<'a, Q: Body<'a>>(
        &mut self,
        node: Option<i32>,
        request: &Q,
        cap: i16,
    ) -> Result<Reply> {
        self.client.call_up_to(self.route(node)?, request, cap)
    }

    pub(crate) fn route(&self, node: Option<i32>) -> Result<To> {
        match node.map(NodeId) {
            Some(node) => self.client.expect_known(node).map(|()| To::Node(node)),
            None => Ok(To::Any),
        }
    }

    /// The brokers, and these topics. It creates no topic.
    pub fn metadata(&mut self, topics: &[impl AsRef<str>]) -> Result<Metadata> {
        let names: Vec<&str> = topics.iter().map(AsRef::as_ref).collect();
        let client = &mut self.client;
        let metadata =
            client.read_metadata(To::Any, Some(&names), false, |it| Metadata::from(it))?;
        if metadata.brokers.is_empty() {
            return Err(Error::Network("the cluster has no active broker".into()));
        }
        Ok(metadata)
    }

    /// The brokers, without topics.
    pub fn cluster(&mut self) -> Result<Metadata> {
        self.metadata(&[""; 0])
    }

    /// Creates a topic. Its partitions may get their leaders later.
    pub fn create_topic(&mut self, topic: &NewTopic<'_>) -> Result<()> {
        let results = self
            .refreshed()?
            .create_topics(slice::from_ref(topic), &[], false)?;
        check_all(results, &format!("create topic {}", topic.name))
    }

    /// Raises the partition count of a topic.
    pub fn grow_topic(&mut self, name: &str, count: i32) -> Result<()> {
        let results = self.refreshed()?.create_partitions(&[name], count, false)?;
        check_all(results, &format!("grow topic {name} to {count} partitions"))
    }

    /// Deletes a topic if it exists.
    pub fn delete_topic(&mut self, name: &str) -> Result<()> {
        let mut results = self.refreshed()?.delete_topics(&[name])?;
        results.retain(|(_, it)| it.code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        check_all(results, &format!("delete topic {name}"))
    }

    /// Deletes a group if it exists.
    pub fn delete_group(&mut self, id: &str) -> Result<()> {
        let operation = format!("delete group {id}");
        let client = self.refreshed()?;
        let found = client.find_coordinator(&CoordinatorKey::Group(id.into()))?;
        let mut results = client.delete_groups(found.check(&operation)?, &[id])?;
        results.retain(|(_, it)| it.code != ErrorCode::GROUP_ID_NOT_FOUND);
        check_all(results, &operation)
    }

    /// An offset of every partition of a topic, by index. Success means that every leader is serving.
    pub fn list_offsets(&mut self, topic: &str, spec: OffsetSpec) -> Result<Vec<i64>> {
        let operation = format!("list the offsets of {topic}");
        let no_leader = || Error::broker(operation.clone(), ErrorCode::LEADER_NOT_AVAILABLE, None);
        let known = self
            .metadata(&[topic])?
            .topics
            .remove(topic)
            .ok_or_else(no_leader)?;
        check(known.error, None, || operation.clone())?;
        let (at, visibility) = match spec {
            OffsetSpec::Earliest => (At::Earliest, Visibility::HighWatermark),
            OffsetSpec::Latest => (At::Latest, Visibility::HighWatermark),
            OffsetSpec::LastStable => (At::Latest, Visibility::LastStable),
        };
        let partitions = known.partitions.iter().zip(0..);
        let led = partitions.map(|(it, index)| Some((NodeId(it.leader?), (topic, index, at))));
        let led: Vec<_> = led.collect::<Option<_>>().ok_or_else(no_leader)?;
        let mut offsets = vec![None; led.len()];
        for (leader, wanted) in group_by(led) {
            let to = To::Node(leader);
            for ((_, index), found) in self.client.list_offsets(to, &wanted, visibility, 0)? {
                let found = found.check(&operation)?.offset;
                if let Some(offset) = offsets.get_mut(index as usize) {
                    *offset = Some(found.map_or(-1, |offset| offset.0));
                }
            }
        }
        offsets
            .into_iter()
            .map(|offset| offset.ok_or_else(no_leader))
            .collect()
    }

    /// The client, once it knows the current brokers and controller.
    fn refreshed(&mut self) -> Result<&mut AdminClient> {
        self.cluster()?;
        Ok(&mut self.client)
    }
}
