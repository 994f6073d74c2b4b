//! Metadata, the registered brokers, and the metadata quorum.

use super::{AdminClient, Outcome, To, TopicState, owned};
use crate::blocking::{Connection, Reply};
use crate::metadata::address;
use crate::{NEWEST, Result};
use millstream_formats::internal::ColdSort;
use millstream_formats::sorted::SortedMap;
use millstream_formats::types::NodeId;
use millstream_formats::wire::{
    ApiKey, DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
    DescribeQuorumListener, DescribeQuorumPartition, DescribeQuorumRequest, DescribeQuorumResponse,
    DescribeQuorumTopic, MetadataRequest, MetadataResponse, MetadataTopic, QuorumReplica,
    UnregisterBrokerRequest, UnregisterBrokerResponse,
};
use std::time::Duration;

/// The `endpoint_type` of controllers in DescribeCluster (KIP-919).
const CONTROLLER_ENDPOINTS: i8 = 2;

/// The contents of a Metadata response.
pub struct ClusterState {
    pub cluster_id: String,
    /// `host:port` of each unfenced broker.
    pub brokers: SortedMap<NodeId, String>,
    /// Sorted by name.
    pub topics: Vec<TopicState>,
}

/// The contents of a DescribeCluster response.
pub struct Cluster {
    pub cluster_id: String,
    pub controller_id: i32,
    pub brokers: Vec<DescribeClusterBroker<'static>>,
}

/// The metadata quorum as its leader describes it.
pub struct Quorum {
    pub leader: i32,
    pub epoch: i32,
    pub high_watermark: i64,
    pub voters: Vec<QuorumReplica>,
    pub observers: Vec<QuorumReplica>,
    /// The first controller listener of each node that the leader names.
    pub listeners: SortedMap<i32, DescribeQuorumListener<'static>>,
}

impl Quorum {
    pub fn voter(&self, id: i32) -> Option<&QuorumReplica> {
        self.voters.iter().find(|voter| voter.replica_id == id)
    }
}

impl AdminClient {
    /// The brokers, and the topics of these names or all of them. It creates no topic.
    pub fn metadata(&mut self, to: To, names: Option<&[&str]>) -> Result<ClusterState> {
        self.read_metadata(to, names, false, cluster_state)
    }

    /// The topics of these names, or all of them; sorted by name. With `create`, the broker may create missing ones.
    pub fn topics(&mut self, names: Option<&[&str]>, create: bool) -> Result<Vec<TopicState>> {
        let state = self.read_metadata(To::Any, names, create, cluster_state)?;
        Ok(state.topics)
    }

    /// The live brokers, ascending.
    pub fn brokers(&mut self) -> Result<Vec<NodeId>> {
        let state = self.metadata(To::Any, Some(&[]))?;
        Ok(state.brokers.into_keys().collect())
    }

    /// Only the metadata of [`To::Any`] is used for routing: another cluster may answer at an advertised address.
    pub(crate) fn read_metadata<T>(
        &mut self,
        to: To,
        names: Option<&[&str]>,
        create: bool,
        read: fn(MetadataResponse<'_>) -> T,
    ) -> Result<T> {
        let topic = |name: &&str| MetadataTopic {
            name: Some((*name).to_owned().into()),
            ..Default::default()
        };
        let request = MetadataRequest {
            topics: names.map(|names| names.iter().map(topic).collect()),
            allow_auto_topic_creation: create,
            ..Default::default()
        };
        let reply = self.call(to, &request)?;
        let response: MetadataResponse = reply.body()?;
        if to == To::Any && !response.brokers.is_empty() {
            self.nodes = addresses(&response);
            let controller = NodeId(response.controller_id);
            self.controller = self.nodes.contains_key(&controller).then_some(controller);
        }
        Ok(read(response))
    }

    /// DescribeCluster; with the fenced brokers, where the broker can tell.
    pub fn describe_cluster(&mut self) -> Result<Outcome<Cluster>> {
        let request = DescribeClusterRequest {
            include_fenced_brokers: self.newest(To::Any, ApiKey::DESCRIBE_CLUSTER)? >= 2,
            ..Default::default()
        };
        cluster(&self.call(To::Any, &request)?)
    }

    /// Whether each registered broker is fenced, by one response. Where the broker cannot tell, it has the unfenced ones.
    pub fn fencing(&mut self) -> Result<SortedMap<NodeId, bool>> {
        if self.newest(To::Any, ApiKey::DESCRIBE_CLUSTER)? >= 2 {
            let brokers = self.describe_cluster()?.value.brokers;
            if !brokers.is_empty() {
                let states = brokers
                    .iter()
                    .map(|it| (NodeId(it.broker_id), it.is_fenced));
                return Ok(states.collect());
            }
        }
        Ok(self.brokers()?.into_iter().map(|id| (id, false)).collect())
    }

    /// UnregisterBroker.
    pub fn unregister_broker(&mut self, broker_id: i32) -> Result<Outcome<()>> {
        let reply = self.call(To::Any, &UnregisterBrokerRequest { broker_id })?;
        let response: UnregisterBrokerResponse = reply.body()?;
        Ok(Outcome::new(
            response.error_code,
            response.error_message,
            (),
        ))
    }

    /// DescribeQuorum. The value is `None` if the response has no metadata log.
    pub fn describe_quorum(&mut self) -> Result<Outcome<Option<Quorum>>> {
        self.describe_quorum_within(self.timeout())
    }

    /// The same, waiting no longer than `limit`. A broker holds the request while there is no active controller.
    pub fn describe_quorum_within(&mut self, limit: Duration) -> Result<Outcome<Option<Quorum>>> {
        let request = DescribeQuorumRequest {
            topics: vec![DescribeQuorumTopic {
                topic_name: "__cluster_metadata".into(),
                partitions: vec![DescribeQuorumPartition { partition_index: 0 }],
            }],
        };
        let sent = self.send(To::Any, &request, NEWEST)?;
        let reply = self.receive_within(sent, limit.min(self.timeout()))?;
        let response: DescribeQuorumResponse = reply.body()?;
        let mut logs = response.topics.into_iter().flat_map(|it| it.partitions);
        let code = response.error_code;
        let Some(log) = logs.next().filter(|_| code.is_none()) else {
            return Ok(Outcome::new(code, response.error_message, None));
        };
        let listeners = response.nodes.into_iter().filter_map(|node| {
            let first = node.listeners.into_iter().next()?;
            let (name, host, port) = (owned(first.name), owned(first.host), first.port);
            Some((node.node_id, DescribeQuorumListener { name, host, port }))
        });
        let quorum = Quorum {
            leader: log.leader_id,
            epoch: log.leader_epoch,
            high_watermark: log.high_watermark,
            voters: log.current_voters,
            observers: log.observers,
            listeners: listeners.collect(),
        };
        Ok(Outcome::new(
            log.error_code,
            log.error_message,
            Some(quorum),
        ))
    }
}

/// DescribeCluster at a controller's listener, whether or not its ApiVersions lists the request.
pub fn describe_controllers(connection: &mut Connection) -> Result<Outcome<Cluster>> {
    let request = DescribeClusterRequest {
        endpoint_type: CONTROLLER_ENDPOINTS,
        ..Default::default()
    };
    connection.send_as(1, &request)?;
    cluster(&connection.receive()?)
}

fn cluster(reply: &Reply) -> Result<Outcome<Cluster>> {
    let response: DescribeClusterResponse = reply.body()?;
    let broker = |broker: DescribeClusterBroker<'_>| DescribeClusterBroker {
        broker_id: broker.broker_id,
        host: owned(broker.host),
        port: broker.port,
        rack: broker.rack.map(owned),
        is_fenced: broker.is_fenced,
    };
    let cluster = Cluster {
        cluster_id: response.cluster_id.into_owned(),
        controller_id: response.controller_id,
        brokers: response.brokers.into_iter().map(broker).collect(),
    };
    let (code, message) = (response.error_code, response.error_message);
    Ok(Outcome::new(code, message, cluster))
}

fn addresses(response: &MetadataResponse<'_>) -> SortedMap<NodeId, String> {
    let brokers = response.brokers.iter();
    let brokers = brokers.map(|it| (NodeId(it.node_id), address(&it.host, it.port)));
    brokers.collect()
}

fn cluster_state(response: MetadataResponse<'_>) -> ClusterState {
    let brokers = addresses(&response);
    let mut topics: Vec<TopicState> = response.topics.into_iter().map(Into::into).collect();
    topics.cold_sort_by(|a, b| a.name.cmp(&b.name));
    ClusterState {
        cluster_id: response.cluster_id.unwrap_or_default().into_owned(),
        brokers,
        topics,
    }
}
