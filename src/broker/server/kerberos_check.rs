//! Whether Kerberos logins will work: `serve --check` asks the KDC, and a running node reports failed renewals and
//! unusable keytabs.

use super::StartError;
use crate::cluster::StoredMetadata;
use crate::config::{BrokerConfig, Controllers, ListenerRole, ListenerSpec};
use crate::metadata::Image;
use crate::sys::Files;
use millstream_auth::internal::kerberos::{self, Acceptor, Error};
use millstream_auth::sasl::ClientConfig;
use millstream_client::internal::UnrenewedTicket;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

const KDC_TIMEOUT: Duration = Duration::from_secs(5);

/// Open connections outlive a ticket, so nothing else shows a failed renewal until a node connects again.
pub(super) fn unrenewed_tickets(config: &BrokerConfig) -> Vec<UnrenewedTicket> {
    let tickets = config.listener_specs().iter().filter_map(|spec| {
        let failure = spec.credentials().ok()?.sasl_client()?.renewal_failure()?;
        Some(UnrenewedTicket {
            listener: spec.name.clone(),
            cause: failure.cause.into(),
            remaining_seconds: failure.time_left.as_secs(),
        })
    });
    tickets.collect()
}

/// Reads the listeners' keytabs for [`unusable_keytabs`], which must not block.
pub(super) fn review_keytabs(config: &BrokerConfig) {
    for (spec, acceptor) in acceptors(config) {
        if let Some(fault) = acceptor.review_keytab() {
            error!("listener {} refuses Kerberos logins: {fault}", spec.name);
        }
    }
}

/// Whether a listener has refused a ticket since the last call, for want of its key.
pub(super) fn take_symptom(config: &BrokerConfig) -> bool {
    acceptors(config).fold(false, |found, (_, it)| it.take_key_mismatch() || found)
}

/// A line for each listener whose keytab cannot be used.
pub(super) fn unusable_keytabs(config: &BrokerConfig) -> Vec<String> {
    let faults = acceptors(config).filter_map(|(spec, acceptor)| {
        Some(format!(
            "listener {}: {}",
            spec.name,
            acceptor.keytab_fault()?
        ))
    });
    faults.collect()
}

/// Warns of settings that are probably wrong. Aliases in the KDC or in DNS, and ACLs that this node has yet to fetch, may
/// make them work.
pub(super) fn warn_of_mistakes(config: &BrokerConfig, image: &Image) {
    for (spec, acceptor) in acceptors(config) {
        let name = &spec.name;
        if let Some(host) = own_host(config, spec)
            && !host.is_empty()
            && !acceptor.serves(host)
        {
            warn!(
                "listener {name} advertises {host}, but its Kerberos principal is not the service's at that host"
            );
        }
        if let (Some(authorizer), Some(user)) = (&config.authorizer, own_user(config, spec)) {
            let principal = format!("User:{user}");
            let mut acls = image.acl_index().by_id().map(|(_, acl)| acl);
            if !authorizer.allow_if_no_acl
                && !authorizer.super_users.contains(&principal)
                && !acls.any(|acl| acl.principal == principal || acl.principal == "User:*")
            {
                warn!(
                    "nodes log in to listener {name} as {principal}, who has no ACL: add that to super.users"
                );
            }
        }
    }
}

/// Has the KDC confirm the principals, keys and clock of the loaded listeners. A KDC that does not respond is no obstacle
/// to a start, and only causes a warning, unless the node `must_rejoin` its cluster at once and needs a ticket for that.
pub(super) fn check(config: &BrokerConfig, must_rejoin: bool) -> Result<(), StartError> {
    for spec in config.listener_specs() {
        let (server, login) = (acceptor_of(spec), own_login(config, spec));
        let host = own_host(config, spec).map(str::to_owned);
        let (done, verdict) = mpsc::channel();
        let spawned = thread::Builder::new()
            .name("kerberos-check".into())
            .spawn(move || done.send(log_in(server, login, host)));
        spawned.map_err(|error| StartError(format!("cannot start a thread: {error}")))?;
        let (name, verdict) = (&spec.name, verdict.recv_timeout(KDC_TIMEOUT));
        match verdict.unwrap_or_else(|_| Err(Error::timed_out())) {
            Ok(()) => {}
            Err(error) if error.is_outage() && must_rejoin && needs_tickets(config) => {
                return Err(StartError(format!(
                    "this node cannot rejoin its cluster until the KDC responds: {error}"
                )));
            }
            Err(error) if error.is_outage() => {
                warn!("the Kerberos keys of listener {name} are not verified: {error}");
                break;
            }
            Err(error) => {
                return Err(StartError(format!(
                    "listener {name}: Kerberos logins would fail: {error}"
                )));
            }
        }
    }
    Ok(())
}

/// Whether this node logs in to others with Kerberos.
fn needs_tickets(config: &BrokerConfig) -> bool {
    let mut logins = (config.listener_specs().iter()).filter_map(|spec| own_login(config, spec));
    let has_other_brokers = || {
        StoredMetadata::read(config, &Files)
            .image()
            .brokers()
            .nth(1)
            .is_some()
    };
    logins.any(|it| it.mechanism_name() == kerberos::NAME)
        && (config.controllers != Controllers::Own || has_other_brokers())
}

/// Checks each end, and then logs in to the listener as another node would.
fn log_in(
    server: Option<Arc<Acceptor>>,
    login: Option<ClientConfig>,
    host: Option<String>,
) -> Result<(), Error> {
    server.as_deref().map_or(Ok(()), Acceptor::verify)?;
    login.as_ref().map_or(Ok(()), ClientConfig::verify)?;
    if let (Some(server), Some(login), Some(host)) = (server, login, host)
        && let Some(preparation) = login.prepare(&host)
    {
        let (token, _) = preparation.finish(KDC_TIMEOUT)?.start();
        server.verify_token(&token)?;
    }
    Ok(())
}

fn acceptor_of(spec: &ListenerSpec) -> Option<Arc<Acceptor>> {
    spec.credentials().ok()?.sasl_server.as_ref()?.acceptor()
}

fn acceptors(config: &BrokerConfig) -> impl Iterator<Item = (&ListenerSpec, Arc<Acceptor>)> {
    let specs = config.listener_specs().iter();
    specs.filter_map(|spec| Some((&**spec, acceptor_of(spec)?)))
}

/// The login with which this node connects to that listener of the others.
fn own_login(config: &BrokerConfig, spec: &ListenerSpec) -> Option<ClientConfig> {
    // A controller listener has one entry for each direction.
    let mut namesakes = (config.listener_specs().iter()).filter(|it| it.name == spec.name);
    namesakes.find_map(|it| it.credentials().ok()?.sasl_client())
}

fn own_user(config: &BrokerConfig, spec: &ListenerSpec) -> Option<String> {
    let server = spec.credentials().ok()?.sasl_server.as_ref()?;
    server.kerberos_user(&own_login(config, spec)?)
}

/// The host name by which other nodes connect to the listener, if this node knows it.
fn own_host<'a>(config: &'a BrokerConfig, spec: &ListenerSpec) -> Option<&'a str> {
    if spec.role == ListenerRole::Controller {
        let mut voters = config.voter()?.static_voters.iter();
        return voters
            .find(|(id, _)| *id == config.node_id)
            .map(|(_, address)| &*address.host);
    }
    let mut advertised = config.advertised_listeners.iter();
    advertised
        .find(|it| it.name == spec.name)
        .map(|it| &*it.host)
}
