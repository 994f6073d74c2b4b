//! New connections to the brokers and controllers, this node among them.

use super::failure;
use crate::config::{Address, BrokerConfig, Controllers, ListenerRole, ListenerSpec};
use crate::limits::DESCRIPTION_BYTES_MAX;
use crate::metadata::{Endpoint, Image};
use crate::server::outbound::{Outbound, is_unreachable};
use crate::sys::monotonic_us;
use crate::types::NodeId;
use crate::wire::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, ApiVersionsRequest, ErrorCode,
    FetchPartition, FetchRequest, FetchResponse, FetchTopic,
};
use millstream_auth::tls::{ReloadableTls, TlsStream};
use millstream_client::internal::{TrialFailure, TrialStep, in_parallel};
use std::io;
use std::os::unix::net::UnixStream;
use std::time::Duration;

const CLIENT_ID: &str = "millstream-restart-trial";
const TIMEOUT_US: u64 = 5_000_000;
/// Connections that are made at once.
const CONCURRENCY: usize = 32;

/// One connection.
struct Attempt<'a> {
    config: &'a BrokerConfig,
    listener: &'a ListenerSpec,
    /// `None` for an address of the quorum settings.
    peer: Option<NodeId>,
    /// `None` if the peer has no such listener.
    address: Option<Address>,
}

/// Connects with the `running` credentials, and with those of the `restarted` node if they could be loaded.
pub(super) fn try_all(
    running: &BrokerConfig,
    restarted: Option<&BrokerConfig>,
    image: &Image,
) -> Vec<TrialFailure> {
    let mut failures = restarted.map_or(Vec::new(), |it| try_with(it, image, false));
    for failure in try_with(running, image, true) {
        let mut same = failures.iter_mut();
        match same.find(|it| (it.peer, &it.subject) == (failure.peer, &failure.subject)) {
            Some(same) => same.affects_running = true,
            None => failures.push(failure),
        }
    }
    failures
}

fn try_with(config: &BrokerConfig, image: &Image, is_running: bool) -> Vec<TrialFailure> {
    let attempts = attempts(config, image, is_running);
    let chunks = attempts.chunks(CONCURRENCY);
    let results = Vec::from_iter(chunks.flat_map(|chunk| in_parallel(chunk, Attempt::make)));
    let tried = || attempts.iter().zip(&results);
    // One address of the quorum settings suffices.
    let has_found_quorum = tried().any(|(it, result)| it.peer.is_none() && result.is_ok());
    let failures = tried().filter_map(|(attempt, result)| {
        let error = result.as_ref().err()?;
        // A controller stays registered after its removal, and the metadata do not say whether it runs.
        let is_excused = match attempt.peer {
            None => has_found_quorum,
            Some(_) if attempt.listener.role != ListenerRole::Controller => false,
            Some(id) if image.broker(id).is_none() => is_unreachable(error),
            Some(_) => error.kind() == io::ErrorKind::ConnectionRefused,
        };
        let node = (attempt.peer).map_or("a controller".into(), |id| format!("node {id}"));
        let place = (attempt.address.as_ref()).map_or(String::new(), |it| format!(" at {it}"));
        (!is_excused).then(|| TrialFailure {
            subject: format!("listener {} of {node}{place}", attempt.listener.name),
            peer: attempt.peer.map(|id| id.0),
            affects_running: is_running,
            affects_only_running: is_running,
            is_unreachable: is_unreachable(error),
            ..failure(TrialStep::Connection, error.to_string())
        })
    });
    failures.collect()
}

fn attempts<'a>(config: &'a BrokerConfig, image: &Image, is_running: bool) -> Vec<Attempt<'a>> {
    let attempt = |listener: &'a ListenerSpec, peer, address| Attempt {
        config,
        listener,
        peer,
        address,
    };
    // A restart changes this node's listeners too: see `check_own_listeners`.
    let is_tried = |id: NodeId| {
        (is_running || id != config.node_id) && image.broker(id).is_none_or(|it| !it.fenced)
    };
    let mut attempts = Vec::new();
    if let Some(listener) = config.listener_with_role(ListenerRole::InterBroker)
        && has_other_brokers(config, image)
    {
        for broker in image.brokers().filter(|it| is_tried(it.id)) {
            let address = address_in(&broker.endpoints, listener);
            attempts.push(attempt(listener, Some(broker.id), address));
        }
    }
    if let Some(listener) = config.listener_with_role(ListenerRole::Controller)
        && let Controllers::Others(configured) = &config.controllers
    {
        for controller in image.controllers().filter(|it| is_tried(it.id)) {
            let address = address_in(&controller.endpoints, listener);
            attempts.extend(address.map(|it| attempt(listener, Some(controller.id), Some(it))));
        }
        for address in configured.iter().filter(|_| !is_running) {
            attempts.push(attempt(listener, None, Some(address.clone())));
        }
    }
    attempts
}

fn address_in(endpoints: &[Endpoint], listener: &ListenerSpec) -> Option<Address> {
    let endpoint = endpoints.iter().find(|it| it.name == listener.name)?;
    (!endpoint.host.is_empty()).then(|| Address {
        host: endpoint.host.clone(),
        port: endpoint.port,
    })
}

fn has_other_brokers(config: &BrokerConfig, image: &Image) -> bool {
    image.broker(config.node_id).is_some() && image.brokers().nth(1).is_some()
}

impl Attempt<'_> {
    /// Logs in, and sends a request that changes nothing. With an authorizer, that is one which needs ClusterAction.
    fn make(&self) -> io::Result<()> {
        let deadline_us = monotonic_us() + TIMEOUT_US;
        let address = self.address.as_ref();
        let address = address.ok_or_else(|| io::Error::other("it advertises no such listener"))?;
        let mut connection = Outbound::open(address, self.listener, CLIENT_ID, deadline_us)?;
        let is_denied = match self.listener.role {
            _ if self.config.authorizer.is_none() || self.peer == Some(self.config.node_id) => {
                // Under TLS 1.3, only a response shows that the client's certificate was accepted.
                connection.call(0, &ApiVersionsRequest::default(), DESCRIPTION_BYTES_MAX)?;
                false
            }
            ListenerRole::Controller => {
                let request = AllocateProducerIdsRequest {
                    broker_id: -1,
                    broker_epoch: -1,
                };
                let reply = connection.call(0, &request, DESCRIPTION_BYTES_MAX)?;
                let response: AllocateProducerIdsResponse = reply.body()?;
                response.error_code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED
            }
            _ => is_fetch_denied(&mut connection, self.config.node_id)?,
        };
        match is_denied {
            true => Err(io::Error::other(
                "it denies this node's principal ClusterAction on the cluster: add that to super.users, or allow it by an ACL",
            )),
            false => Ok(()),
        }
    }
}

/// Fetches as a follower, from a topic that cannot exist.
fn is_fetch_denied(connection: &mut Outbound, node: NodeId) -> io::Result<bool> {
    let request = FetchRequest {
        replica_id: node.0,
        topics: vec![FetchTopic {
            topic: "(restart trial)".into(),
            partitions: vec![FetchPartition::default()].into(),
            ..Default::default()
        }]
        .into(),
        ..Default::default()
    };
    let reply = connection.call(4, &request, DESCRIPTION_BYTES_MAX)?;
    let response: FetchResponse<'_> = reply.body()?;
    let mut partitions = response.responses.iter().flat_map(|it| &it.partitions);
    Ok(partitions.any(|it| it.error_code == ErrorCode::TOPIC_AUTHORIZATION_FAILED))
}

/// Checks that the listeners for other nodes would work with a node that is set up like this one. Connections reach only the running
/// listeners, which may have other stores and users.
pub(super) fn check_own_listeners(
    config: &BrokerConfig,
    running: &BrokerConfig,
    image: &Image,
) -> Result<(), String> {
    let broker = image.broker(config.node_id);
    let broker = broker.filter(|_| has_other_brokers(config, image));
    let controller = image.controllers().find(|it| it.id == config.node_id);
    let ends = [
        (ListenerRole::InterBroker, broker.map(|it| &it.endpoints)),
        (ListenerRole::Controller, controller.map(|it| &it.endpoints)),
    ];
    for (role, endpoints) in ends {
        let Some((client, endpoints)) = config.listener_with_role(role).zip(endpoints) else {
            continue;
        };
        let mut specs = config.listener_specs().iter();
        let server = specs.find(|it| it.name == client.name).unwrap_or(client);
        if role == ListenerRole::Controller && std::ptr::eq(&**server, &**client) {
            continue;
        }
        let (name, accepting, connecting) =
            (&client.name, server.credentials()?, client.credentials()?);
        if let (Some(server), Some(login)) = (&accepting.sasl_server, connecting.sasl_client())
            && server.rejects(&login)
        {
            return Err(format!(
                "listener {name} would reject this node's own login"
            ));
        }
        let advertised = (config.advertised_listeners.iter()).find(|it| it.name == *name);
        let registered = endpoints.iter().find(|it| it.name == *name);
        let host = advertised
            .map(|it| &it.host)
            .or(registered.map(|it| &it.host));
        // The running end stands for the peers, which have not restarted.
        let peers = running
            .listener_with_role(role)
            .filter(|it| it.name == *name);
        let peers = peers.and_then(|it| it.tls()).or(connecting.tls.as_ref());
        if let (Some(server), Some(tls), Some(host)) = (&accepting.tls, peers, host)
            && !host.is_empty()
        {
            shake_hands(server, tls, client.server_name(host))
                .map_err(|error| format!("other nodes would reject listener {name}: {error}"))?;
        }
    }
    Ok(())
}

/// A TLS handshake between two ends in this process.
fn shake_hands(server: &ReloadableTls, client: &ReloadableTls, host: &str) -> io::Result<()> {
    let (near, far) = UnixStream::pair()?;
    let ends = [(server.accept()?, far), (client.connect(host)?, near)];
    let [accepting, connecting] = ends.map(|(session, socket)| {
        move || {
            socket.set_read_timeout(Some(Duration::from_micros(TIMEOUT_US)))?;
            TlsStream::establish(session, socket)
        }
    });
    std::thread::scope(|scope| {
        let accepted = std::thread::Builder::new().spawn_scoped(scope, accepting)?;
        let _connected = connecting()?;
        accepted.join().expect("a panic ends the process").map(drop)
    })
}
