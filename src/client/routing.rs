//! What producers and consumers need from a driver, and what they report to it.

use crate::admin_client::{PartitionState, TopicState};
use crate::clock::MILLISECOND_NS;
use crate::{Connection, Error, Metadata, NEWEST, PartitionMetadata, Result};
use millstream_formats::types::{LeaderEpoch, NodeId, Uuid};

/// A deadline that never passes.
pub const NEVER: u64 = u64::MAX;

/// The delay before a failed request is sent again.
pub(crate) const RETRY_BACKOFF_NS: u64 = 50 * MILLISECOND_NS;

/// One of a client's connections. Coordinators have their own, because a broker answers in order and would hold
/// a heartbeat behind a waiting fetch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Peer {
    /// For Produce, Fetch and ListOffsets to this node.
    Leader(i32),
    /// For group and transaction requests to this node.
    Coordinator(i32),
}

/// The connections of one client.
pub trait Transport {
    /// The connection, if it is ready for a request. Otherwise the driver connects, and polls the client again
    /// when that has succeeded or failed.
    fn connection(&mut self, peer: Peer) -> Option<&mut Connection>;
}

/// Retriable errors since the driver last took them.
#[derive(Default, Debug)]
pub struct Retries {
    /// How many.
    pub count: u64,
    /// The latest.
    pub last_error: Option<Error>,
    /// Whether the driver should fetch metadata.
    pub needs_metadata: bool,
}

impl Retries {
    /// Records a retriable error, and returns any other.
    pub(crate) fn absorb(&mut self, error: Error) -> Result<()> {
        if !error.is_retriable() {
            return Err(error);
        }
        self.note(error);
        Ok(())
    }

    pub(crate) fn note(&mut self, error: Error) {
        self.count += 1;
        self.last_error = Some(error);
        self.needs_metadata = true;
    }
}

/// The leaders of one topic. An update changes neither its id nor its partition count.
pub(crate) struct Route {
    pub(crate) topic: String,
    pub(crate) topic_id: Uuid,
    pub(crate) partitions: Vec<PartitionMetadata>,
    pub(crate) brokers: Vec<i32>,
}

impl Route {
    pub(crate) fn new(topic: &str, metadata: &Metadata) -> Result<Route> {
        let known = metadata
            .topics
            .get(topic)
            .filter(|known| !known.partitions.is_empty());
        let known = known.ok_or_else(|| {
            Error::Protocol(format!("the metadata has no partitions of topic {topic}"))
        })?;
        Ok(Route {
            topic: topic.to_owned(),
            topic_id: known.id,
            partitions: known.partitions.clone(),
            brokers: metadata.brokers.keys().copied().collect(),
        })
    }

    /// The route of a client whose admin client knows the brokers.
    pub(crate) fn of(topic: &TopicState) -> Route {
        let partitions = topic.partitions.iter().map(|it| PartitionMetadata {
            leader: it.leader.map(|node| node.0),
            leader_epoch: it.leader_epoch.0,
            replicas: it.replicas.len(),
        });
        Route {
            topic: topic.name.clone(),
            topic_id: topic.id,
            partitions: partitions.collect(),
            brokers: Vec::new(),
        }
    }

    /// The topic with its leaders, but without replicas.
    pub(crate) fn state(&self) -> TopicState {
        let partitions = (0..)
            .zip(&self.partitions)
            .map(|(index, it)| PartitionState {
                index,
                leader: it.leader.map(NodeId),
                leader_epoch: LeaderEpoch(it.leader_epoch),
                replicas: Vec::new(),
                in_sync: Vec::new(),
                offline: Vec::new(),
            });
        TopicState {
            name: self.topic.clone(),
            id: self.topic_id,
            internal: false,
            partitions: partitions.collect(),
            error: Default::default(),
        }
    }

    /// Ignores leaders of older epochs, which a lagging broker may report.
    pub(crate) fn update(&mut self, metadata: &Metadata) {
        self.brokers = metadata.brokers.keys().copied().collect();
        let reported = metadata
            .topics
            .get(&self.topic)
            .into_iter()
            .flat_map(|topic| &topic.partitions);
        for (known, reported) in self.partitions.iter_mut().zip(reported) {
            if reported.leader_epoch >= known.leader_epoch || reported.leader_epoch < 0 {
                *known = *reported;
            }
        }
    }

    pub(crate) fn version_cap(&self) -> i16 {
        version_cap(self.topic_id)
    }
}

/// Produce and Fetch identify topics by id from version 13 on.
pub(crate) fn version_cap(topic_id: Uuid) -> i16 {
    if topic_id.is_zero() { 12 } else { NEWEST }
}
