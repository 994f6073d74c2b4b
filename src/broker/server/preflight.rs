//! Checks of a node's configuration against its surroundings, before it opens a listener or a directory.
//!
//! A controller whose settings name one bootstrap server may be alone, or one of several behind a shared name. It founds
//! a cluster of its own only if that server is the node itself.

mod file_size_limit;

use super::StartError;
use super::voter_start::{Owner, owner};
use crate::cluster::StoredMetadata;
use crate::config::{Address, BrokerConfig};
use crate::controller::cannot_serve;
use crate::quorum::FOUND_ALONE;
use crate::sys::{self, Files};
use millstream_formats::internal::ColdSort;
use std::net::{IpAddr, Ipv4Addr, ToSocketAddrs, UdpSocket};
use std::time::Duration;

const SERVERS: &str = "controller.quorum.bootstrap.servers";
const OWN_ADDRESS_UNKNOWN: &str = "does not resolve, so this node's own address is unknown. To start without the name, \
                                   give the controller listener that address in advertised.listeners";
/// The pause between two lookups of a name whose addresses are awaited.
const LOOKUP_PAUSE: Duration = Duration::from_millis(500);
/// How often the wait for a name is logged, in microseconds.
const WARN_AGAIN_US: u64 = 60_000_000;

/// What happens while the controllers' name does not list them yet.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lookups {
    Awaited,
    /// It is an error.
    Immediate,
}

/// Returns the configuration to start with.
///
/// # Errors
/// Why the node must not start.
pub(super) fn check(config: BrokerConfig, lookups: Lookups) -> Result<BrokerConfig, StartError> {
    super::first_start::check(&config)?;
    let config = file_size_limit::apply(config);
    check_store(&config)?;
    resolve_controllers(config, lookups)
}

/// Looks up a bootstrap name that several controllers may share.
pub(super) fn resolve_controllers(
    config: BrokerConfig,
    lookups: Lookups,
) -> Result<BrokerConfig, StartError> {
    if let Some(server) = config.bootstrap_name()
        && let Some(addresses) = find_controllers(&config, &server, lookups)?
    {
        let own = own_address(&addresses, &server, &config);
        return config
            .with_controllers_at(&server, &addresses, own)
            .map_err(StartError);
    }
    check_bootstrap_server(&config)?;
    Ok(config)
}

/// A broker starts without the store that its settings fail to describe, unless that would take replicas offline.
fn check_store(config: &BrokerConfig) -> Result<(), StartError> {
    let Some(fault) = config.store_fault() else {
        return Ok(());
    };
    let image = StoredMetadata::newest_image(config, &Files);
    let needs_store = image.topics().find(|topic| {
        let mut partitions = topic.partitions.values();
        cannot_serve(config, &image, &topic.name)
            && partitions.any(|partition| partition.replicas.contains(&config.node_id))
    });
    needs_store.map_or(Ok(()), |topic| {
        Err(StartError(format!(
            "{fault}; topic {} has remote.storage.enable=true and a replica on this broker",
            topic.name
        )))
    })
}

/// The addresses of the controllers if the name stands for a quorum; `None` if this node is a single controller.
fn find_controllers(
    config: &BrokerConfig,
    server: &Address,
    lookups: Lookups,
) -> Result<Option<Vec<IpAddr>>, StartError> {
    let addresses = of_one_family(&resolve(&server.host), server, config);
    let has_other = |addresses: &[IpAddr]| addresses.iter().any(|it| !is_own(*it, server, config));
    let are_several = addresses.len() > 1 && has_other(&addresses);
    // The name by which the node advertises itself need not resolve here.
    let is_shared = are_several
        || config.unrecognized_bootstrap_server().is_some()
            && (addresses.is_empty() || config.joins_automatically());
    let owner = owner(config, &Files);
    let knows_voters = match owner {
        Owner::SingleController => {
            if are_several {
                warn!(
                    "{SERVERS}: {server} has several addresses, but this directory belongs to a single controller, which \
                     runs alone. To form a quorum, list each controller in that setting"
                );
            }
            return Ok(None);
        }
        Owner::Nobody { .. } if !is_shared => return Ok(None),
        Owner::Nobody { has_voter } => has_voter,
        Owner::NewVoter => false,
        Owner::Quorum => true,
    };
    config.voter_listener().map_err(StartError)?;
    // A voter keeps the addresses that it starts with, so it has to wait for them here.
    let needs_address = config.advertises_voter_as(&server.host);
    let incomplete = |what| format!("{what}, and may stand for other controllers. {FOUND_ALONE}");
    let obstacle = |addresses: &[IpAddr]| match (addresses, &owner) {
        ([], Owner::Quorum) => needs_address.then(|| OWN_ADDRESS_UNKNOWN.to_owned()),
        ([], _) => Some(incomplete("does not resolve")),
        _ if knows_voters || has_other(addresses) => None,
        _ => Some(incomplete("lists only this node")),
    };
    match (obstacle(&addresses), lookups) {
        (None, _) => Ok(Some(addresses)),
        (Some(_), Lookups::Awaited) => wait_for_addresses(config, server, obstacle).map(Some),
        (Some(why), Lookups::Immediate) => Err(StartError(format!(
            "the node would wait for the other controllers: {SERVERS}: {server} {why}"
        ))),
    }
}

/// Waits until `obstacle` finds nothing wrong with the addresses, and two lookups in a row give the same: the records of
/// nodes that start together appear one by one.
fn wait_for_addresses(
    config: &BrokerConfig,
    server: &Address,
    obstacle: impl Fn(&[IpAddr]) -> Option<String>,
) -> Result<Vec<IpAddr>, StartError> {
    const TIMEOUT: &str = "initial.broker.registration.timeout.ms";
    let deadline_us = (config.is_broker() && config.is_set(TIMEOUT))
        .then(|| sys::monotonic_us() + config.replication.registration_timeout_ms * 1000);
    let (mut last, mut warn_us) = (Vec::new(), 0);
    loop {
        let addresses = of_one_family(&resolve(&server.host), server, config);
        if let Some(obstacle) = obstacle(&addresses) {
            let why = format!("{SERVERS}: {server} {obstacle}");
            if deadline_us.is_some_and(|deadline_us| sys::monotonic_us() >= deadline_us) {
                return Err(StartError(format!("{TIMEOUT} has passed: {why}")));
            }
            if addresses != last || sys::monotonic_us() >= warn_us {
                warn_us = sys::monotonic_us() + WARN_AGAIN_US;
                warn!("waiting for the other controllers: {why}");
            }
        } else if addresses == last {
            return Ok(addresses);
        }
        last = addresses;
        std::thread::sleep(LOOKUP_PAUSE);
    }
}

/// A node with an IPv4 and an IPv6 address is one controller. The family is that of this node's address, else IPv4.
fn of_one_family(addresses: &[IpAddr], server: &Address, config: &BrokerConfig) -> Vec<IpAddr> {
    let mut all = addresses.iter().copied();
    let own = all.clone().find(|address| is_own(*address, server, config));
    let is_ipv4 = own.or(all.next()).is_some_and(|address| address.is_ipv4());
    let family = addresses.iter().filter(|it| it.is_ipv4() == is_ipv4);
    family.copied().collect()
}

/// This node's address among the controllers', or else the one from which it reaches them.
fn own_address(addresses: &[IpAddr], server: &Address, config: &BrokerConfig) -> Option<IpAddr> {
    let mut all = addresses.iter().copied();
    all.find(|address| is_own(*address, server, config))
        .or_else(|| source_address(*addresses.first()?, server.port))
}

/// The address from which this machine reaches that one.
fn source_address(destination: IpAddr, port: u16) -> Option<IpAddr> {
    let any: IpAddr = match destination {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => std::net::Ipv6Addr::UNSPECIFIED.into(),
    };
    // Connecting a datagram socket chooses a route and sends nothing.
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((destination, port)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// A controller that is pointed at another node was meant to join that node's cluster, and must not found its own.
fn check_bootstrap_server(config: &BrokerConfig) -> Result<(), StartError> {
    let Some(server) = config.unrecognized_bootstrap_server() else {
        return Ok(());
    };
    let addresses = resolve(&server.host);
    if addresses
        .iter()
        .any(|address| is_own(*address, &server, config))
    {
        return Ok(());
    }
    let message = format!(
        "{SERVERS}: {server} is not an address of this node, which is the only controller \
         of a cluster of its own. To join the cluster at that address, set process.roles=broker, or list all its controllers and this one; to run a separate \
         cluster, remove the setting"
    );
    // An existing cluster keeps running. With a name that does not resolve, controller.quorum.voters has made it alone.
    if addresses.is_empty() || has_metadata_log(config) {
        warn!("{message}");
        return Ok(());
    }
    Err(StartError(message))
}

/// Whether this machine has the address. A bind does not tell: with `ip_nonlocal_bind` it succeeds for any.
fn is_local(address: IpAddr, port: u16) -> bool {
    let address = address.to_canonical();
    if address.is_loopback() || address.is_unspecified() {
        return true;
    }
    match sys::interface_addresses() {
        Ok(addresses) => addresses.contains(&address),
        // Listing them takes a netlink socket, which a sandbox may refuse.
        Err(_) => source_address(address, port) == Some(address),
    }
}

fn is_own(address: IpAddr, server: &Address, config: &BrokerConfig) -> bool {
    if !is_local(address, server.port) {
        return false;
    }
    // Nodes that share a machine and a port each listen at one address.
    let mut listeners = config.controller_listeners.iter();
    let listener = listeners.find(|listener| listener.port == server.port);
    let bound = listener.map_or_else(Vec::new, |listener| resolve(&listener.host));
    bound.is_empty()
        || address.is_unspecified()
        || address == Ipv4Addr::LOCALHOST
            && !bound.iter().any(|own| own.is_ipv4() && own.is_loopback())
        || bound
            .iter()
            .any(|own| own.is_unspecified() || *own == address)
}

/// Sorted, with IPv4 first.
fn resolve(host: &str) -> Vec<IpAddr> {
    if host.is_empty() {
        return vec![Ipv4Addr::UNSPECIFIED.into()];
    }
    let addresses = (host, 0).to_socket_addrs().into_iter().flatten();
    let mut addresses: Vec<_> = addresses.map(|address| address.ip()).collect();
    addresses.cold_sort();
    addresses.dedup();
    addresses
}

pub(super) fn has_metadata_log(config: &BrokerConfig) -> bool {
    let directory = config.metadata_log_dir.join(crate::metadata::DIRECTORY);
    let mut files = std::fs::read_dir(directory).into_iter().flatten().flatten();
    files.any(|file| {
        file.path()
            .extension()
            .is_some_and(|extension| extension == "log")
    })
}
