//! Whether Kerberos logins will work: `serve --check` asks the KDC, and a running node reports failed renewals.

use super::StartError;
use crate::config::{BrokerConfig, ListenerRole, ListenerSpec};
use crate::prelude::*;
use millstream_auth::internal::kerberos::{Acceptor, Error};
use millstream_auth::internal::{acceptor, prepare, renewal_failure, verify};
use millstream_auth::sasl::ClientConfig;
use millstream_client::internal::UnrenewedTicket;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

const KDC_TIMEOUT: Duration = Duration::from_secs(5);

/// Open connections outlive a ticket, so nothing else shows a failed renewal until a node connects again.
pub(super) fn unrenewed_tickets(config: &BrokerConfig) -> Vec<UnrenewedTicket> {
    let tickets = config.listener_specs().iter().filter_map(|spec| {
        let failure = renewal_failure(&spec.credentials().ok()?.sasl_client()?)?;
        Some(UnrenewedTicket {
            listener: spec.name.clone(),
            cause: failure.cause.into(),
            remaining_seconds: failure.time_left.as_secs(),
        })
    });
    tickets.collect()
}

/// Has the KDC confirm the principals, keys and clock of the loaded listeners. A KDC that does not respond is no obstacle
/// to a start, and only causes a warning.
pub(super) fn check(config: &BrokerConfig) -> Result<(), StartError> {
    for spec in config.listener_specs() {
        let credentials = spec.credentials().ok();
        let server = credentials.and_then(|it| acceptor(it.sasl_server.as_ref()?));
        // A controller listener has one entry for each direction.
        let mut namesakes = config
            .listener_specs()
            .iter()
            .filter(|it| it.name == spec.name);
        let login = namesakes.find_map(|it| it.credentials().ok()?.sasl_client());
        let host = own_host(config, spec).map(str::to_owned);
        let (done, verdict) = mpsc::channel();
        let spawned = thread::Builder::new()
            .name("kerberos-check".into())
            .spawn(move || done.send(log_in(server, login, host)));
        spawned.map_err(|error| StartError(format!("cannot start a thread: {error}")))?;
        let (name, verdict) = (&spec.name, verdict.recv_timeout(KDC_TIMEOUT));
        match verdict.unwrap_or_else(|_| Err(Error::timed_out())) {
            Ok(()) => {}
            Err(error) if error.is_outage() => {
                tracing::warn!("the Kerberos keys of listener {name} are not verified: {error}");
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

/// Checks each end, and then logs in to the listener as another node would.
fn log_in(
    server: Option<Arc<Acceptor>>,
    login: Option<ClientConfig>,
    host: Option<String>,
) -> Result<(), Error> {
    server.as_deref().map_or(Ok(()), Acceptor::verify)?;
    login.as_ref().map_or(Ok(()), verify)?;
    if let (Some(server), Some(login), Some(host)) = (server, login, host)
        && let Some(preparation) = prepare(&login, &host)
    {
        let (token, _) = preparation.finish(KDC_TIMEOUT)?.start();
        server.verify_token(&token)?;
    }
    Ok(())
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
