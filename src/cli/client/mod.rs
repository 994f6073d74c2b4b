//! A client that blocks: it finds the cluster by a list of brokers, agrees on versions, and takes each
//! request to the broker that has to have it. It speaks to Millstream and to Apache Kafka.
//!
//! One request at a time per broker; nothing runs in the background.

mod connection;
mod direct;
pub(super) mod groups;
mod librdkafka;
mod offsets;
mod options;
mod properties;
mod times;
mod topics;

pub(super) use connection::{Deadline, Reply};
pub(super) use direct::Direct;
pub(super) use groups::{Committer, Group, GroupMember, Part, Parts, unknown_group};
pub(super) use millstream_client::NEWEST;
pub(super) use offsets::{At, OffsetAt, is_stale};
pub(super) use options::Connect;
pub(super) use topics::{TopicState, unknown};

use super::failure::Failure;
use millstream::sorted::{SortedMap, SortedSet};
use millstream::types::NodeId;
use millstream::wire::{
    ApiKey, Body, DescribeClusterRequest, DescribeClusterResponse, MetadataResponse,
};
use millstream_client::Error;
use millstream_client::blocking::Connection;
use std::time::Duration;

/// Which broker a request goes to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum To {
    /// Whichever answers.
    Any,
    /// The one that metadata names as controller.
    Controller,
    /// This one.
    Node(NodeId),
}

/// The cluster.
pub(super) struct Client {
    options: Connect,
    /// Open connections by address.
    connections: SortedMap<String, Connection>,
    /// The address that [`To::Any`] sticks to, so that a command never sees older metadata from a lagging broker.
    preferred: Option<String>,
    /// The connections on which a response is still to be read.
    unanswered: SortedSet<String>,
    /// Where each broker listens.
    nodes: SortedMap<NodeId, String>,
    controller: Option<NodeId>,
    /// Who coordinates which group, as far as it was asked for.
    coordinators: SortedMap<String, NodeId>,
}

/// A request that was sent, and whose answer is awaited.
pub(super) struct Sent {
    address: String,
}

impl Client {
    /// A client that has not connected yet.
    pub(super) fn new(options: &Connect) -> Client {
        Client {
            options: options.clone(),
            connections: SortedMap::new(),
            preferred: None,
            unanswered: SortedSet::new(),
            nodes: SortedMap::new(),
            controller: None,
            coordinators: SortedMap::new(),
        }
    }

    /// Another client of the same cluster, with connections of its own.
    pub(super) fn aside(&self) -> Client {
        Client {
            nodes: self.nodes.clone(),
            controller: self.controller,
            ..Client::new(&self.options)
        }
    }

    /// The options that it was created with.
    pub(super) fn options(&self) -> &Connect {
        &self.options
    }

    /// How long a request may take.
    pub(super) fn timeout(&self) -> Duration {
        self.options.timeout()
    }

    /// The same for a request that tells the broker, in ms.
    pub(super) fn timeout_ms(&self) -> i32 {
        i32::try_from(self.timeout().as_millis()).unwrap_or(i32::MAX)
    }

    /// Sends a request and waits for its answer.
    pub(super) fn call<'a, Q: Body<'a>>(&mut self, to: To, request: &Q) -> Result<Reply, Failure> {
        let sent = self.send(to, request, NEWEST)?;
        self.receive(sent)
    }

    /// Sends a request of version `cap` or lower.
    pub(super) fn send<'a, Q: Body<'a>>(
        &mut self,
        to: To,
        request: &Q,
        cap: i16,
    ) -> Result<Sent, Failure> {
        let address = self.reach(to)?;
        // A caller that failed at one broker has left the responses of the others unread.
        if self.unanswered.remove(&address) {
            self.connections.remove(&address);
            let reopened = self.open(&address)?;
            self.connections.insert(address.clone(), reopened);
        }
        let connection = self.connections.get_mut(&address).expect("just reached");
        if let Err(error) = connection.send(request, cap) {
            return Err(self.drop_broken(&address, error));
        }
        self.unanswered.insert(address.clone());
        Ok(Sent { address })
    }

    /// The request gets no response: it is a Produce with `acks=0`.
    pub(super) fn expect_no_response(&mut self, sent: Sent) {
        self.unanswered.remove(&sent.address);
    }

    /// Waits for the answer. Answers of one broker come in the order of its requests, one at a time.
    pub(super) fn receive(&mut self, sent: Sent) -> Result<Reply, Failure> {
        self.receive_within(sent, self.timeout())
    }

    fn receive_within(&mut self, sent: Sent, timeout: Duration) -> Result<Reply, Failure> {
        self.unanswered.remove(&sent.address);
        let connection = self.connections.get_mut(&sent.address);
        let connection = connection.ok_or_else(|| {
            Failure::connection(format!("the connection to {} is gone", sent.address))
        })?;
        match connection.receive_within(timeout) {
            Ok(reply) => Ok(Reply(reply)),
            Err(error) => Err(self.drop_broken(&sent.address, error)),
        }
    }

    /// The versions of each API that a broker serves.
    pub(super) fn apis(&mut self, to: To) -> Result<SortedMap<i16, (i16, i16)>, Failure> {
        let address = self.reach(to)?;
        let versions = self.connections[&address].versions().iter();
        Ok(versions.map(|(key, range)| (key.0, range)).collect())
    }

    /// The newest version of a request that both sides have.
    pub(super) fn newest<'a, Q: Body<'a>>(&mut self, to: To, _: &Q) -> Result<i16, Failure> {
        let range = self.apis(to)?.get(&Q::KEY.0).copied();
        Ok(range.map_or(0, |(_, last)| last.min(Q::VERSIONS.last)))
    }

    /// Whether a broker serves an API.
    pub(super) fn serves(&mut self, to: To, key: ApiKey) -> Result<bool, Failure> {
        let address = self.reach(to)?;
        Ok(self.connections[&address].versions().get(key).is_some())
    }

    /// The live brokers, ascending.
    pub(super) fn brokers(&mut self) -> Result<Vec<NodeId>, Failure> {
        self.topics(Some(&[]), false)?;
        Ok(self.nodes.keys().copied().collect())
    }

    /// Opens a connection if there is none, and says to where.
    fn reach(&mut self, to: To) -> Result<String, Failure> {
        let node = match to {
            To::Any => None,
            To::Node(node) => Some(node),
            To::Controller => {
                if self.nodes.is_empty() {
                    self.topics(Some(&[]), false)?;
                }
                self.controller
            }
        };
        let Some(node) = node else {
            let address = self.reach_any()?;
            return Ok(self.preferred.insert(address).clone());
        };
        if !self.nodes.contains_key(&node) {
            self.topics(Some(&[]), false)?;
        }
        let Some(address) = self.nodes.get(&node).cloned() else {
            let known: Vec<String> = self.nodes.keys().map(ToString::to_string).collect();
            return Err(Failure::new(format!("there is no broker {node}"))
                .advise(format!("there is {}", known.join(", "))));
        };
        if !self.connections.contains_key(&address) {
            let opened = self.open(&address).map_err(|failure| {
                failure.advise(format!(
                    "broker {node} tells clients this address: see its advertised.listeners"
                ))
            })?;
            self.connections.insert(address.clone(), opened);
        }
        Ok(address)
    }

    /// An open connection, else the first of the list that answers.
    fn reach_any(&mut self) -> Result<String, Failure> {
        let preferred = self.preferred.as_ref();
        let preferred = preferred.filter(|address| self.connections.contains_key(*address));
        if let Some(address) = preferred.or(self.connections.keys().next()) {
            return Ok(address.clone());
        }
        let mut failures = Vec::new();
        let known = self.nodes.values().cloned();
        let addresses: Vec<String> = self.options.servers()?.into_iter().chain(known).collect();
        for address in addresses {
            match self.open(&address) {
                Ok(connection) => {
                    self.connections.insert(address.clone(), connection);
                    return Ok(address);
                }
                Err(failure) if failure.is_connection() => failures.push(failure.to_string()),
                Err(failure) => return Err(failure),
            }
        }
        failures.dedup();
        Err(
            Failure::connection(format!("no broker answers: {}", failures.join(", "))).advise(
                "start one (`millstream serve`) or name one with --bootstrap-server host:port",
            ),
        )
    }

    fn open(&self, address: &str) -> Result<Connection, Failure> {
        Ok(Connection::open(&self.options.config()?, address)?)
    }

    /// A connection that failed is of no use any more.
    fn drop_broken(&mut self, address: &str, error: Error) -> Failure {
        if !matches!(error, Error::Unsupported(_) | Error::Protocol(_)) {
            self.connections.remove(address);
        }
        error.into()
    }

    /// Takes note of the brokers.
    fn learn(&mut self, response: &MetadataResponse<'_>) {
        self.nodes = response
            .brokers
            .iter()
            .map(|broker| {
                let host = match broker.host.contains(':') {
                    true => format!("[{}]", broker.host),
                    false => broker.host.to_string(),
                };
                (NodeId(broker.node_id), format!("{host}:{}", broker.port))
            })
            .collect();
        let controller = NodeId(response.controller_id);
        self.controller = self.nodes.contains_key(&controller).then_some(controller);
    }

    /// What DescribeCluster says; fenced brokers too, where the broker can tell.
    pub(super) fn describe_cluster(&mut self) -> Result<Reply, Failure> {
        let mut request = DescribeClusterRequest::default();
        request.include_fenced_brokers = self.newest(To::Any, &request)? >= 2;
        let reply = self.call(To::Any, &request)?;
        let response: DescribeClusterResponse = reply.body()?;
        if !response.error_code.is_none() {
            let message = response.error_message.as_deref();
            return Err(Failure::refused(
                "the cluster",
                response.error_code,
                message,
            ));
        }
        Ok(reply)
    }
}
