//! Checks of a node's configuration against its surroundings, before it opens a listener or a directory.

use super::StartError;
use crate::config::{Address, BrokerConfig};
use std::net::{IpAddr, Ipv4Addr, ToSocketAddrs, UdpSocket};

/// # Errors
/// Why the node must not start.
pub(super) fn check(config: &BrokerConfig) -> Result<(), StartError> {
    check_bootstrap_server(config)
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
        "controller.quorum.bootstrap.servers: {server} is not an address of this node, which is the only controller \
         of a cluster of its own. To join the cluster at that address, set process.roles=broker, or list all its controllers and this one; to run a separate \
         cluster, remove the setting"
    );
    // A name that does not resolve yet may be this node's, and an existing cluster keeps running.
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

fn resolve(host: &str) -> Vec<IpAddr> {
    if host.is_empty() {
        return vec![Ipv4Addr::UNSPECIFIED.into()];
    }
    let addresses = (host, 0).to_socket_addrs().into_iter().flatten();
    addresses.map(|address| address.ip()).collect()
}

fn has_metadata_log(config: &BrokerConfig) -> bool {
    let directory = config.metadata_log_dir.join(crate::metadata::DIRECTORY);
    let mut files = std::fs::read_dir(directory).into_iter().flatten().flatten();
    files.any(|file| {
        file.path()
            .extension()
            .is_some_and(|extension| extension == "log")
    })
}
