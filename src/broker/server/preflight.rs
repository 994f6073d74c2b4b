//! Checks of a node's configuration against its surroundings, before it opens a listener or a directory.
//!
//! A controller whose settings name one bootstrap server may be alone, or one of several behind a shared name. It founds
//! a cluster of its own only if that server is the node itself.

use super::StartError;
use super::voter_start::{Owner, owner};
use crate::config::{Address, BrokerConfig};
use crate::sys::{self, Files};
use std::net::{IpAddr, Ipv4Addr, ToSocketAddrs, UdpSocket};
use std::time::Duration;

const SERVERS: &str = "controller.quorum.bootstrap.servers";
/// The pause between two lookups of a name that has no address yet.
const LOOKUP_PAUSE: Duration = Duration::from_millis(500);
/// How often the wait for a name is logged, in microseconds.
const WARN_AGAIN_US: u64 = 60_000_000;

/// Returns the configuration to start with.
///
/// # Errors
/// Why the node must not start.
pub(super) fn check(config: BrokerConfig) -> Result<BrokerConfig, StartError> {
    if let Some(server) = config.bootstrap_name()
        && let Some(addresses) = find_controllers(&config, &server)?
    {
        let own = own_address(&addresses, &server, &config);
        return config
            .with_controllers_at(&server, &addresses, own)
            .map_err(StartError);
    }
    check_bootstrap_server(&config)?;
    Ok(config)
}

/// The addresses of the controllers if the name stands for a quorum; `None` if this node is a single controller.
fn find_controllers(
    config: &BrokerConfig,
    server: &Address,
) -> Result<Option<Vec<IpAddr>>, StartError> {
    let resolved = resolve(&server.host);
    let addresses = of_one_family(&resolved, server, config);
    let is_other = |address: &IpAddr| !is_own(*address, server, config);
    let are_several = addresses.len() > 1 && addresses.iter().any(is_other);
    // The name by which the node advertises itself need not resolve here.
    if !are_several && config.unrecognized_bootstrap_server().is_none() {
        return Ok(None);
    }
    match owner(config, &Files) {
        Owner::SingleController => {
            if are_several {
                tracing::warn!(
                    "{SERVERS}: {server} has several addresses, but this directory belongs to a single controller, which \
                     runs alone. To form a quorum, list each controller in that setting"
                );
            }
            Ok(None)
        }
        Owner::Quorum => Ok(Some(addresses)),
        Owner::Nobody if addresses.is_empty() => {
            config.voter_listener().map_err(StartError)?;
            let resolved = wait_for_addresses(config, server)?;
            Ok(Some(of_one_family(&resolved, server, config)))
        }
        Owner::Nobody => Ok((are_several || config.joins_automatically()).then_some(addresses)),
    }
}

/// Waits until two lookups in a row give the same addresses: the records of nodes that start together appear one by one.
fn wait_for_addresses(config: &BrokerConfig, server: &Address) -> Result<Vec<IpAddr>, StartError> {
    const TIMEOUT: &str = "initial.broker.registration.timeout.ms";
    let deadline_us = (config.is_broker() && config.is_set(TIMEOUT))
        .then(|| sys::monotonic_us() + config.replication.registration_timeout_ms * 1000);
    let (mut last, mut warn_us) = (Vec::new(), 0);
    loop {
        let addresses = resolve(&server.host);
        if addresses.is_empty() {
            let why = format!(
                "{SERVERS}: {server} does not resolve, and may stand for other controllers. To run this node alone, name its \
                 own address there, or remove the setting"
            );
            if deadline_us.is_some_and(|deadline_us| sys::monotonic_us() >= deadline_us) {
                return Err(StartError(format!("{TIMEOUT} has passed: {why}")));
            }
            if sys::monotonic_us() >= warn_us {
                warn_us = sys::monotonic_us() + WARN_AGAIN_US;
                tracing::warn!("waiting for the other controllers: {why}");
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
        .or_else(|| {
            let other = *addresses.first()?;
            let any: IpAddr = match other {
                IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
                IpAddr::V6(_) => std::net::Ipv6Addr::UNSPECIFIED.into(),
            };
            // Connecting a datagram socket chooses a route and sends nothing.
            let socket = UdpSocket::bind((any, 0)).ok()?;
            socket.connect((other, server.port)).ok()?;
            Some(socket.local_addr().ok()?.ip())
        })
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
        tracing::warn!("{message}");
        return Ok(());
    }
    Err(StartError(message))
}

fn is_own(address: IpAddr, server: &Address, config: &BrokerConfig) -> bool {
    // Only an address of this machine can be bound.
    if UdpSocket::bind((address, 0)).is_err() {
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
    addresses.sort();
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
