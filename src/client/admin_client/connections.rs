//! Connections by address, opened on demand, and the routing of a request to one of them.

use super::{CoordinatorKey, Deadline};
use crate::blocking::{Connection, Reply};
use crate::handshake::ApiVersions;
use crate::{Config, Error, NEWEST, Result};
use millstream_formats::sorted::{SortedMap, SortedSet};
use millstream_formats::types::NodeId;
use millstream_formats::wire::{ApiKey, Body};
use std::collections::VecDeque;
use std::panic::RefUnwindSafe;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

/// How long an address may take to connect, and to shake hands, while others are untried. The kernel accepts
/// connections for a broker that hangs.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The default `broker.session.timeout.ms`. A shorter timeout ends before a broker that hangs is fenced.
const FENCING_DELAY: Duration = Duration::from_secs(9);
/// How often the cluster is asked whether it has fenced a broker that does not respond.
const FENCING_POLL: Duration = Duration::from_millis(500);

/// Which broker a request goes to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum To {
    /// Whichever answers. The client sticks to it, so that it never sees older metadata from a lagging broker.
    Any,
    /// The one that metadata names as controller.
    Controller,
    /// This one.
    Node(NodeId),
}

/// How a client picks addresses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Routing {
    /// [`To::Any`] tries the bootstrap servers in their order, and then the brokers of the latest metadata.
    InOrder,
    /// The same, but each failure moves the start, so that an unresponsive broker is not always waited for.
    Rotating,
    /// Every request goes to the first bootstrap server, whatever the cluster advertises.
    Pinned,
}

/// A tool's settings. They are read whenever a connection is opened.
pub trait Settings: Send + Sync + RefUnwindSafe {
    /// The bootstrap servers.
    fn bootstrap(&self) -> Result<Vec<String>>;

    /// The configuration of a new connection.
    fn config(&self) -> Result<Config>;

    /// The time limit of a request, and of its retries.
    fn timeout(&self) -> Duration;

    /// The error for a request that cannot be routed.
    fn explain(&self, unreachable: Unreachable) -> Error {
        match unreachable {
            Unreachable::Cluster(errors) | Unreachable::NoTicket(errors) => {
                let errors: Vec<String> = errors.iter().map(Error::to_string).collect();
                Error::Network(format!("no broker answers: {}", errors.join(", ")))
            }
            Unreachable::Unknown(node, _) | Unreachable::Fenced(node) => {
                Error::Network(format!("broker {node} is not available"))
            }
            Unreachable::Advertised(_, error) => error,
        }
    }
}

impl Settings for (Config, Vec<String>) {
    fn bootstrap(&self) -> Result<Vec<String>> {
        Ok(self.1.clone())
    }

    fn config(&self) -> Result<Config> {
        Ok(self.0.clone())
    }

    fn timeout(&self) -> Duration {
        self.0.timeout
    }
}

/// Why a request cannot be routed.
pub enum Unreachable {
    /// No address accepts a connection; with the error of each.
    Cluster(Vec<Error>),
    /// Every address accepts a connection, but the KDC is down; with the error of each.
    NoTicket(Vec<Error>),
    /// The metadata does not have this broker, only those others.
    Unknown(NodeId, Vec<NodeId>),
    /// This broker is registered, but fenced.
    Fenced(NodeId),
    /// The address that this broker advertises does not accept a connection.
    Advertised(NodeId, Error),
}

/// A client of one cluster, with one request at a time per broker. Nothing runs in the background.
pub struct AdminClient {
    settings: Arc<dyn Settings>,
    routing: Routing,
    connections: SortedMap<String, Connection>,
    /// The address that [`To::Any`] sticks to.
    preferred: Option<String>,
    /// The connections on which a response is still to be read.
    unanswered: SortedSet<String>,
    failures: usize,
    /// The addresses of the latest metadata.
    pub(super) nodes: SortedMap<NodeId, String>,
    pub(super) controller: Option<NodeId>,
    pub(super) coordinators: SortedMap<CoordinatorKey, NodeId>,
}

/// A request that was sent, and whose response is awaited.
pub struct Sent {
    address: String,
}

impl AdminClient {
    /// A client that has not connected yet.
    pub fn new(settings: Arc<dyn Settings>, routing: Routing) -> AdminClient {
        AdminClient {
            settings,
            routing,
            connections: SortedMap::new(),
            preferred: None,
            unanswered: SortedSet::new(),
            failures: 0,
            nodes: SortedMap::new(),
            controller: None,
            coordinators: SortedMap::new(),
        }
    }

    /// A client of one address.
    pub fn pinned(config: Config, address: String) -> AdminClient {
        AdminClient::new(Arc::new((config, vec![address])), Routing::Pinned)
    }

    /// Another client of the same cluster, with connections of its own.
    pub fn aside(&self) -> AdminClient {
        AdminClient {
            nodes: self.nodes.clone(),
            controller: self.controller,
            ..AdminClient::new(self.settings.clone(), self.routing)
        }
    }

    /// How long a request may take.
    pub fn timeout(&self) -> Duration {
        self.settings.timeout()
    }

    /// The same for a request that tells the broker, in ms.
    pub fn timeout_ms(&self) -> i32 {
        i32::try_from(self.timeout().as_millis()).unwrap_or(i32::MAX)
    }

    /// Sends a request in the newest common version and waits for its response.
    pub fn call<'a, Q: Body<'a>>(&mut self, to: To, request: &Q) -> Result<Reply> {
        self.call_up_to(to, request, NEWEST)
    }

    /// The same in version `cap` or lower.
    pub fn call_up_to<'a, Q: Body<'a>>(&mut self, to: To, request: &Q, cap: i16) -> Result<Reply> {
        let sent = self.send(to, request, cap)?;
        self.receive(sent)
    }

    /// Sends a request of version `cap` or lower.
    pub fn send<'a, Q: Body<'a>>(&mut self, to: To, request: &Q, cap: i16) -> Result<Sent> {
        self.send_with(to, &|connection| connection.send(request, cap))
    }

    /// Calls one of Millstream's own APIs, without negotiating its version.
    pub(super) fn call_extension<'a>(&mut self, to: To, request: &impl Body<'a>) -> Result<Reply> {
        self.with_connection(to, |connection| {
            connection.send_as(0, request)?;
            connection.receive()
        })
    }

    /// Not generic, so that it is compiled once for all requests.
    fn send_with(&mut self, to: To, send: &dyn Fn(&mut Connection) -> Result<()>) -> Result<Sent> {
        let address = self.reach_idle(to)?;
        self.on(&address, send)?;
        self.unanswered.insert(address.clone());
        Ok(Sent { address })
    }

    /// Waits for the response.
    pub fn receive(&mut self, sent: Sent) -> Result<Reply> {
        self.receive_within(sent, self.timeout())
    }

    /// The same with another time limit.
    pub fn receive_within(&mut self, sent: Sent, timeout: Duration) -> Result<Reply> {
        self.unanswered.remove(&sent.address);
        self.on(&sent.address, |open| open.receive_within(timeout))
    }

    /// The API versions that a broker supports.
    pub fn versions(&mut self, to: To) -> Result<&ApiVersions> {
        let address = self.reach(to)?;
        Ok(self.connections[&address].versions())
    }

    /// Whether a broker serves an API.
    pub fn serves(&mut self, to: To, api: ApiKey) -> Result<bool> {
        Ok(self.versions(to)?.get(api).is_some())
    }

    /// The newest version of an API that a broker serves. It is 0 if there is none, and sending then fails.
    pub fn newest(&mut self, to: To, api: ApiKey) -> Result<i16> {
        Ok(self.versions(to)?.get(api).map_or(0, |(_, last)| last))
    }

    /// Lends the connection to a broker.
    pub(crate) fn with_connection<T>(
        &mut self,
        to: To,
        act: impl FnOnce(&mut Connection) -> Result<T>,
    ) -> Result<T> {
        let address = self.reach_idle(to)?;
        self.on(&address, act)
    }

    /// Fails if routing to this broker would take new metadata.
    pub(crate) fn expect_known(&self, node: NodeId) -> Result<()> {
        if self.routing == Routing::Pinned || self.nodes.contains_key(&node) {
            return Ok(());
        }
        let known = self.nodes.keys().copied().collect();
        Err(self.settings.explain(Unreachable::Unknown(node, known)))
    }

    /// Uses an open connection, and drops it if it breaks.
    fn on<T>(
        &mut self,
        address: &str,
        act: impl FnOnce(&mut Connection) -> Result<T>,
    ) -> Result<T> {
        let gone = || Error::Network(format!("the connection to {address} is gone"));
        let result = act(self.connections.get_mut(address).ok_or_else(gone)?);
        if let Err(error) = &result
            && !matches!(error, Error::Unsupported(_) | Error::Protocol(_))
        {
            self.connections.remove(address);
            self.failures += 1;
        }
        result
    }

    fn reach_idle(&mut self, to: To) -> Result<String> {
        let address = self.reach(to)?;
        // A caller that failed at one broker has left the responses of the others unread.
        if self.unanswered.remove(&address) {
            self.connections.remove(&address);
            self.connect(&address)?;
        }
        Ok(address)
    }

    /// Opens a connection if there is none, and returns its address.
    pub(super) fn reach(&mut self, to: To) -> Result<String> {
        if self.routing == Routing::Pinned {
            let address = self.settings.bootstrap()?.swap_remove(0);
            return self.connect(&address).map(|()| address);
        }
        let needs_metadata = match to {
            To::Any => false,
            To::Controller => self.nodes.is_empty(),
            To::Node(node) => !self.nodes.contains_key(&node),
        };
        if needs_metadata {
            self.brokers()?;
        }
        let node = match (to, self.controller) {
            (To::Node(node), _) | (To::Controller, Some(node)) => node,
            (To::Any, _) | (To::Controller, None) => {
                let address = self.reach_any()?;
                return Ok(self.preferred.insert(address).clone());
            }
        };
        if let Err(unknown) = self.expect_known(node) {
            return Err(match self.fencing() {
                Ok(fencing) if fencing.get(&node) == Some(&true) => {
                    self.settings.explain(Unreachable::Fenced(node))
                }
                _ => unknown,
            });
        }
        let address = self.nodes[&node].clone();
        if !self.connections.contains_key(&address) {
            let connection = self.open_advertised(node, &address).map_err(|why| {
                if matches!(why, Unreachable::Fenced(_)) {
                    self.nodes.remove(&node);
                }
                self.settings.explain(why)
            })?;
            self.connections.insert(address.clone(), connection);
        }
        Ok(address)
    }

    /// A broker that is slow to respond is waited for only until the cluster fences it.
    fn open_advertised(
        &self,
        node: NodeId,
        address: &str,
    ) -> std::result::Result<Connection, Unreachable> {
        let failed = |error| Unreachable::Advertised(node, error);
        let config = self.settings.config().map_err(failed)?;
        if self.timeout() <= FENCING_DELAY {
            return Connection::open(&config, address).map_err(failed);
        }
        let probe = Deadline::after(PROBE_TIMEOUT);
        match Connection::open_within(&config, address, PROBE_TIMEOUT).map_err(|it| it.error) {
            Err(error) if error.is_retriable() && probe.left().is_none() => {}
            opened => return opened.map_err(failed),
        }
        // An attempt that is given up ends by its own timeout.
        let (sender, attempt) = channel();
        let target = address.to_owned();
        thread::Builder::new()
            .name("connect".into())
            .spawn(move || drop(sender.send(Connection::open(&config, &target))))
            .map_err(|error| failed(Error::Network(error.to_string())))?;
        // This client's own connections may have responses pending.
        let mut observer = self.aside();
        loop {
            match attempt.recv_timeout(FENCING_POLL) {
                Ok(opened) => return opened.map_err(failed),
                Err(RecvTimeoutError::Timeout) => {}
                Err(error) => return Err(failed(Error::Network(error.to_string()))),
            }
            // A poll can fail while the cluster elects another controller.
            if observer
                .fencing()
                .is_ok_and(|it| it.get(&node) != Some(&false))
            {
                return Err(Unreachable::Fenced(node));
            }
        }
    }

    /// An open connection, else the first address that answers.
    fn reach_any(&mut self) -> Result<String> {
        let preferred = self.preferred.as_ref();
        let preferred = preferred.filter(|address| self.connections.contains_key(*address));
        if let Some(address) = preferred.or(self.connections.keys().next()) {
            return Ok(address.clone());
        }
        let bootstrap = self.settings.bootstrap()?;
        let discovered = self.nodes.values().filter(|it| !bootstrap.contains(it));
        let mut addresses: VecDeque<String> = bootstrap.iter().chain(discovered).cloned().collect();
        if self.routing == Routing::Rotating {
            let first = self.failures % addresses.len().max(1);
            addresses.rotate_left(first);
        }
        let mut failures = Vec::new();
        let (mut untried, timeout) = (addresses.len(), self.timeout());
        while let Some(address) = addresses.pop_front() {
            untried = untried.saturating_sub(1);
            let is_probe = untried > 0 && timeout > PROBE_TIMEOUT;
            let limit = if is_probe { PROBE_TIMEOUT } else { timeout };
            let deadline = Deadline::after(limit);
            match Connection::open_within(&self.settings.config()?, &address, limit) {
                Ok(connection) => {
                    self.connections.insert(address.clone(), connection);
                    return Ok(address);
                }
                // It may only be slow, so it gets the full time if all others fail.
                Err(it) if it.error.is_retriable() && is_probe && deadline.left().is_none() => {
                    addresses.push_back(address);
                }
                Err(it) if it.error.is_retriable() => failures.push(it),
                Err(it) => return Err(it.error),
            }
        }
        let lacks_tickets = !failures.is_empty() && failures.iter().all(|it| it.lacks_ticket);
        let errors = failures.into_iter().map(|it| it.error).collect();
        Err(self.settings.explain(match lacks_tickets {
            true => Unreachable::NoTicket(errors),
            false => Unreachable::Cluster(errors),
        }))
    }

    fn connect(&mut self, address: &str) -> Result<()> {
        if !self.connections.contains_key(address) {
            let connection = Connection::open(&self.settings.config()?, address)?;
            self.connections.insert(address.to_owned(), connection);
        }
        Ok(())
    }
}
