//! A node's part in its cluster: `process.roles`, and which controllers decide about it.

use super::broker::{Address, BrokerConfig};
use super::listeners::{Listener, Listeners};
use super::load::{ConfigError, Settings};
use super::property::list_elements;
use crate::types::NodeId;
use std::net::IpAddr;

/// The property that lets a node serve in a cluster although it lacks features that the cluster uses.
pub const IGNORE_UNSUPPORTED: &str = "millstream.ignore.unsupported";

/// Heartbeats take a tenth of the election timeout.
const ELECTION_TIMEOUT_MS_MIN: u64 = 100;

const ROLES: &str = "process.roles";
const VOTERS: &str = "controller.quorum.voters";
const FETCH_TIMEOUT: &str = "controller.quorum.fetch.timeout.ms";
const AUTO_JOIN: &str = "controller.quorum.auto.join.enable";
const SERVERS: &str = "controller.quorum.bootstrap.servers";

/// The controllers that decide about a broker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Controllers {
    /// This node is the only controller.
    Own,
    /// Other nodes, or a quorum of several that this node belongs to. At least one of them is found at these addresses.
    Others(Vec<Address>),
}

/// The settings of a controller whose quorum settings name several nodes. Its broker, if it has one, treats the quorum
/// as [`Controllers::Others`].
#[derive(Clone, Debug)]
pub struct VoterConfig {
    /// `controller.quorum.voters`.
    pub static_voters: Vec<(NodeId, Address)>,
    /// Their addresses, and `controller.quorum.bootstrap.servers`.
    pub servers: Vec<Address>,
    /// The first of `controller.listener.names`, by which voters reach each other.
    pub listener: String,
    pub election_timeout_ms: u64,
    /// `controller.quorum.fetch.timeout.ms`, if it is written out: no leader is given up after a shorter silence.
    pub fetch_timeout_ms: Option<u64>,
    pub auto_join: bool,
    /// Whether the node also has the broker role.
    pub is_broker: bool,
    /// `servers` are the present addresses of one name, which may not list every controller.
    pub has_shared_name: bool,
    pub bytes_between_snapshots: u64,
    pub snapshot_interval_ms: u64,
}

impl VoterConfig {
    /// A feature without levels, by which a controller's registration says that its node is a broker too.
    pub const BROKER_FEATURE: &str = "millstream.broker";

    pub(super) fn new(
        settings: &Settings,
        node: NodeId,
        listeners: &Listeners,
    ) -> Result<Option<VoterConfig>, ConfigError> {
        let (static_voters, mut servers) = (voters(settings)?, servers(settings)?);
        if !has_role(settings, "controller") || (static_voters.len() < 2 && servers.len() < 2) {
            return Ok(None);
        }
        if !static_voters.is_empty() && static_voters.iter().all(|(id, _)| *id != node) {
            return Err(settings.refuse(
                VOTERS,
                format!("does not name this controller, node {node}: correct node.id or the list, or set process.roles=broker"),
            ));
        }
        for (index, (id, address)) in static_voters.iter().enumerate() {
            if static_voters[..index]
                .iter()
                .any(|(other, at)| other == id || at == address)
            {
                return Err(settings.refuse(
                    VOTERS,
                    format!("{id}@{address} repeats the id or the address of another voter"),
                ));
            }
            if !servers.contains(address) {
                servers.push(address.clone());
            }
        }
        let name = listeners.controller_names.first();
        let Some(listener) = listeners
            .controller
            .iter()
            .find(|listener| Some(&listener.name) == name)
        else {
            return Err(settings.refuse(
                "listeners",
                format!("a voter needs a listener that is the first of controller.listener.names, such as {}://:9093", name.map_or("CONTROLLER", String::as_str)),
            ));
        };
        Ok(Some(VoterConfig {
            static_voters,
            servers,
            listener: listener.name.clone(),
            election_timeout_ms: settings
                .number::<u64>("controller.quorum.election.timeout.ms")
                .max(ELECTION_TIMEOUT_MS_MIN),
            fetch_timeout_ms: (settings.explicit(FETCH_TIMEOUT))
                .map(|_| settings.number(FETCH_TIMEOUT)),
            auto_join: settings.flag(AUTO_JOIN),
            is_broker: has_role(settings, "broker"),
            has_shared_name: false,
            bytes_between_snapshots: settings
                .number("metadata.log.max.record.bytes.between.snapshots"),
            snapshot_interval_ms: settings.number("metadata.log.max.snapshot.interval.ms"),
        }))
    }
}

impl Controllers {
    /// Reads them.
    ///
    /// # Errors
    /// Roles and voters that this release does not have.
    pub(super) fn new(
        settings: &Settings,
        node: NodeId,
        own: &[Listener],
    ) -> Result<Controllers, ConfigError> {
        match (
            has_role(settings, "broker"),
            has_role(settings, "controller"),
        ) {
            (_, true) => {
                alone(settings, node, own)?;
                Ok(Controllers::Own)
            }
            (true, false) => others(settings, node, own),
            _ => Err(settings.refuse(
                ROLES,
                "names no role: set broker, controller or broker,controller",
            )),
        }
    }
}

impl BrokerConfig {
    /// Whether `process.roles` includes `broker`. Otherwise the node is only a controller, and `listeners` is empty.
    pub fn is_broker(&self) -> bool {
        !self.listeners.is_empty()
    }
}

#[doc(hidden)]
impl BrokerConfig {
    /// Whether `process.roles` includes `controller`.
    pub fn is_controller(&self) -> bool {
        self.controllers == Controllers::Own || self.voter.is_some()
    }

    /// How long a broker tries to register. A voter waits for its quorum without a limit, unless one is set.
    pub fn registration_timeout_ms(&self) -> u64 {
        if self.voter.is_some() && !self.is_set("initial.broker.registration.timeout.ms") {
            return u64::MAX / 4000;
        }
        self.replication.registration_timeout_ms
    }

    /// Whether `millstream.ignore.unsupported` names the feature.
    pub fn ignores_unsupported(&self, feature: &str) -> bool {
        list_elements(self.value(IGNORE_UNSUPPORTED).unwrap_or("")).contains(&feature)
    }

    /// Whether the file or `--override` sets the property to something other than its default.
    pub fn is_set(&self, name: &str) -> bool {
        let is_default =
            |value| super::broker_property(name).is_some_and(|it| it.is_default(value));
        self.set.get(name).is_some_and(|value| !is_default(value))
    }

    /// The only bootstrap server of a controller without static voters, if it is a name that others may share.
    pub fn bootstrap_name(&self) -> Option<Address> {
        let server = parse_address(list_elements(self.value(SERVERS)?).first()?)?;
        let is_name = !server.host.is_empty()
            && !server.host.eq_ignore_ascii_case("localhost")
            && server.host.parse::<IpAddr>().is_err();
        let has_voters = !list_elements(self.value(VOTERS).unwrap_or("")).is_empty();
        (self.controllers == Controllers::Own && is_name && !has_voters).then_some(server)
    }

    /// Whether the quorum settings name `localhost` and nothing else, as Kafka's sample file does.
    pub fn has_local_quorum(&self) -> bool {
        let lists = [SERVERS, VOTERS].map(|name| list_elements(self.value(name).unwrap_or("")));
        let is_local = |entry: &&str| {
            let address = entry.rsplit(['/', '@']).next().and_then(Address::parse);
            address.is_some_and(|address| address.host.eq_ignore_ascii_case("localhost"))
        };
        let entries = lists.concat();
        !entries.is_empty() && entries.iter().all(is_local)
    }

    /// `controller.quorum.auto.join.enable`.
    pub fn joins_automatically(&self) -> bool {
        self.value(AUTO_JOIN) == Some("true")
    }

    /// The index of the controller listener by which voters would reach this node.
    ///
    /// # Errors
    /// It has none.
    pub fn voter_listener(&self) -> Result<usize, String> {
        let names = list_elements(self.value("controller.listener.names").unwrap_or(""));
        let name = names.first().copied().unwrap_or("CONTROLLER");
        let mut listeners = self.controller_listeners.iter();
        listeners
            .position(|listener| listener.name.eq_ignore_ascii_case(name))
            .ok_or_else(|| {
                format!(
                    "{SERVERS} may stand for several controllers, and a voter needs a listener that is the first of \
                     controller.listener.names, such as {name}://:9093. To run this node alone, remove the setting"
                )
            })
    }

    /// Whether the voter listener is advertised by that host, explicitly or because it has a wildcard address.
    pub fn advertises_voter_as(&self, host: &str) -> bool {
        self.voter_listener().is_ok_and(|index| {
            let advertised = &self.advertised_controller_listeners[index];
            advertised.host.eq_ignore_ascii_case(host)
        })
    }

    /// Makes this node a voter among the controllers at the addresses of its [`BrokerConfig::bootstrap_name`]. `own` is
    /// the address at which they reach it.
    ///
    /// # Errors
    /// It has no listener for them.
    pub fn with_controllers_at(
        mut self,
        name: &Address,
        addresses: &[IpAddr],
        own: Option<IpAddr>,
    ) -> Result<BrokerConfig, String> {
        let index = self.voter_listener()?;
        let at = |address: &IpAddr| Address {
            host: address.to_string(),
            port: name.port,
        };
        let mut servers: Vec<Address> = addresses.iter().map(at).collect();
        if servers.is_empty() {
            servers.push(name.clone());
        }
        // The shared name would lead to any controller.
        let needs_address = self.advertises_voter_as(&name.host);
        let advertised = &mut self.advertised_controller_listeners[index];
        if needs_address {
            let own = own.ok_or_else(|| {
                format!(
                    "{SERVERS}: there is no route to {name}, so this node's own address is unknown: give {} that \
                     address in advertised.listeners",
                    advertised.name
                )
            })?;
            advertised.host = own.to_string();
        }
        // The addresses may change while the node runs, and its own voter always knows the leader.
        let own = Address {
            host: advertised.host.clone(),
            port: advertised.port,
        };
        let others = servers.iter().filter(|server| **server != own).cloned();
        self.controllers =
            Controllers::Others(std::iter::once(own.clone()).chain(others).collect());
        self.add_controller_client(index, &name.host);
        self.voter = Some(VoterConfig {
            static_voters: Vec::new(),
            servers,
            listener: self.controller_listeners[index].name.clone(),
            election_timeout_ms: self
                .number::<u64>("controller.quorum.election.timeout.ms")
                .max(ELECTION_TIMEOUT_MS_MIN),
            fetch_timeout_ms: (self.is_set(FETCH_TIMEOUT)).then(|| self.number(FETCH_TIMEOUT)),
            auto_join: self.joins_automatically(),
            is_broker: self.is_broker(),
            has_shared_name: true,
            bytes_between_snapshots: self.metadata_bytes_between_snapshots,
            snapshot_interval_ms: self.metadata_snapshot_interval_ms,
        });
        Ok(self)
    }

    /// A controller's bootstrap server, unless its settings show that this is the node itself.
    pub fn unrecognized_bootstrap_server(&self) -> Option<Address> {
        let server = parse_address(list_elements(self.value(SERVERS)?).first()?)?;
        let own = ["listeners", "advertised.listeners", VOTERS].into_iter();
        let is_own = own
            .flat_map(|name| list_elements(self.value(name).unwrap_or("")))
            .filter_map(|entry| Address::parse(entry.rsplit(['/', '@']).next()?))
            .any(|own| own.host.eq_ignore_ascii_case(&server.host));
        (self.controllers == Controllers::Own && !is_own).then_some(server)
    }
}

/// Whether `process.roles` includes `role`.
pub(super) fn has_role(settings: &Settings, role: &str) -> bool {
    list_elements(settings.get(ROLES).unwrap_or("")).contains(&role)
}

/// The address of a controller according to its own quorum settings. Several bootstrap servers do not tell.
pub(super) fn own_address(
    settings: &Settings,
    node: NodeId,
) -> Result<Option<Address>, ConfigError> {
    let own = voters(settings)?.into_iter().find(|(id, _)| *id == node);
    let servers = servers(settings)?;
    Ok(own
        .map(|(_, address)| address)
        .or_else(|| servers.first().filter(|_| servers.len() == 1).cloned()))
}

/// A broker without a controller of its own finds the others at `controller.quorum.bootstrap.servers`, or
/// by `controller.quorum.voters`.
fn others(settings: &Settings, node: NodeId, own: &[Listener]) -> Result<Controllers, ConfigError> {
    if let Some(listener) = own.first() {
        let why = format!(
            "{listener} is for controllers, which a broker does not open: name it in controller.listener.names \
             alone"
        );
        return Err(settings.refuse("listeners", why));
    }
    let mut found = Vec::new();
    for (id, address) in voters(settings)? {
        if id == node {
            let why =
                format!("{node} is this broker, which is no controller: give it another node.id");
            return Err(settings.refuse(VOTERS, why));
        }
        found.push(address);
    }
    let servers = servers(settings)?;
    if !servers.is_empty() {
        found = servers;
    }
    match found.is_empty() {
        false => Ok(Controllers::Others(found)),
        true => Err(settings.refuse(
            ROLES,
            "a broker alone needs controllers: name them in controller.quorum.bootstrap.servers=host:port, or \
             set process.roles=broker,controller",
        )),
    }
}

/// Refuses settings that name another controller to a broker that is its own.
fn alone(settings: &Settings, node: NodeId, own: &[Listener]) -> Result<(), ConfigError> {
    const ALONE: &str = "name all controllers, this one included, or set process.roles=broker to join without a vote";
    for (id, address) in voters(settings)? {
        if id != node {
            let why = format!("{id}@{address} is another node than {node}: {ALONE}");
            return Err(settings.refuse(VOTERS, why));
        }
    }
    let servers = servers(settings)?;
    for server in &servers {
        let is_own = own.is_empty() || own.iter().any(|own| own.port == server.port);
        if !is_own {
            let names: Vec<String> = servers.iter().map(Address::to_string).collect();
            let why = format!("{} names another node: {ALONE}", names.join(","));
            return Err(settings.refuse(SERVERS, why));
        }
    }
    Ok(())
}

fn voters(settings: &Settings) -> Result<Vec<(NodeId, Address)>, ConfigError> {
    let parse = |voter: &str| {
        let (id, address) = voter.split_once('@')?;
        Some((NodeId(id.parse().ok()?), parse_address(address)?))
    };
    let voters = list_elements(settings.get(VOTERS).unwrap_or("")).into_iter();
    let voters = voters.map(|voter| {
        parse(voter)
            .ok_or_else(|| settings.refuse(VOTERS, format!("'{voter}' is not id@host:port")))
    });
    voters.collect()
}

fn servers(settings: &Settings) -> Result<Vec<Address>, ConfigError> {
    let servers = list_elements(settings.get(SERVERS).unwrap_or("")).into_iter();
    let servers = servers.map(|server| {
        parse_address(server)
            .ok_or_else(|| settings.refuse(SERVERS, format!("'{server}' is not host:port")))
    });
    servers.collect()
}

/// Reads `host:port`. As in Kafka, a listener name before it is ignored.
fn parse_address(text: &str) -> Option<Address> {
    Address::parse(text.split_once("://").map_or(text, |(_, address)| address))
}
