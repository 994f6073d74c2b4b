//! A node's part in its cluster: `process.roles`, and which controllers decide about it.

use super::broker::{Address, BrokerConfig};
use super::listeners::Listener;
use super::load::{ConfigError, Settings};
use super::property::list_elements;
use crate::types::NodeId;

/// The property that lets a node serve in a cluster although it lacks features that the cluster uses.
pub(crate) const IGNORE_UNSUPPORTED: &str = "millstream.ignore.unsupported";

const ROLES: &str = "process.roles";
const VOTERS: &str = "controller.quorum.voters";
const SERVERS: &str = "controller.quorum.bootstrap.servers";

/// The controllers that decide about a broker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Controllers {
    /// This node is the only controller.
    Own,
    /// Other nodes. At least one of them is found at these addresses.
    Others(Vec<Address>),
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

    /// Whether `millstream.ignore.unsupported` names the feature.
    pub(crate) fn ignores_unsupported(&self, feature: &str) -> bool {
        list_elements(self.value(IGNORE_UNSUPPORTED).unwrap_or("")).contains(&feature)
    }

    /// Whether the file or `--override` sets the property.
    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.set.contains_key(name)
    }

    /// A controller's bootstrap server, unless its settings show that this is the node itself.
    pub(crate) fn unrecognized_bootstrap_server(&self) -> Option<Address> {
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

/// The address of a controller according to its own quorum settings, which may name no other node.
pub(super) fn own_address(settings: &Settings) -> Result<Option<Address>, ConfigError> {
    let voters = voters(settings)?.into_iter().map(|(_, address)| address);
    Ok(voters.chain(servers(settings)?).next())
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
    const ALONE: &str = "a cluster has only one controller in this release: \
                         set process.roles=broker to join others";
    for (id, address) in voters(settings)? {
        if id != node {
            let why = format!("{id}@{address} is another node than {node}: {ALONE}");
            return Err(settings.refuse(VOTERS, why));
        }
    }
    let servers = servers(settings)?;
    for server in &servers {
        let is_own = own.is_empty() || own.iter().any(|own| own.port == server.port);
        if servers.len() > 1 || !is_own {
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
