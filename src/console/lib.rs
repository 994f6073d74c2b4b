//! The browser console, as an extension of the node's HTTP listener.
//!
//! ```text
//! http      the routes, and the checks of Host and Origin
//! access    who may use the console: the holder of a token or a password, or a Kafka user
//! token     the secret in the link that the broker prints
//! api       one function for each call of the pages; low-priority threads
//! kafka     a pool of admin clients, with the viewer's credentials
//! history   throughput and lag over the last hour, kept apart for each user
//! traffic   each broker's own last hour, for the charts
//! filter    conditions on the fields of records
//! registry  the schema registry, joined to the broker; it has its own listener and is no part of the console
//! web       the pages: JavaScript modules and CSS, embedded as they are
//! ```
//!
//! The console has no rights of its own. It is a Kafka client of its node, so the brokers enforce ACLs and quotas.
//! Nothing here runs on a shard.

mod access;
mod api;
mod filter;
mod history;
mod http;
mod kafka;
mod limits;
mod registry;
mod settings;
mod token;
mod traffic;
mod viewer;

use millstream::config::BrokerConfig;
use millstream::console::Protection;
use millstream::internal::schema_registry::Host;
use millstream::server::StartError;
use millstream::server::http::{Extension, Server, serve_extended};
use settings::Settings;
use std::sync::Arc;

/// Runs a broker with its console and its schema registry until SIGTERM or SIGINT has stopped it cleanly.
///
/// # Errors
/// Whatever prevents the start, and a failed disk that the broker cannot do without.
pub fn serve(config: BrokerConfig) -> Result<(), StartError> {
    let listener = Server::new(Protection::of(&config));
    let mut console: Option<Arc<dyn Extension>> = None;
    if config.metrics_listener.is_some()
        && let Some(settings) = Settings::new(&config).map_err(StartError)?
    {
        let server = http::Server::new(listener.clone(), settings)
            .map_err(|error| StartError(format!("failed to start the console: {error}")))?;
        console = Some(Arc::new(server));
    }
    match Host::new(&config) {
        Some(host) => registry::serve(host, config, (listener, console)),
        None => serve_extended(config, listener, console),
    }
}

/// For the command line; not a stable interface.
#[doc(hidden)]
pub mod internal {
    use super::{BrokerConfig, Settings, StartError};

    pub use crate::token::Token;

    /// Checks that [`serve`](super::serve) would start, and changes nothing.
    ///
    /// # Errors
    /// Whatever would prevent the start.
    pub fn check_start(config: BrokerConfig, must_rejoin: bool) -> Result<(), StartError> {
        if config.metrics_listener.is_some() {
            Settings::new(&config).map_err(StartError)?;
        }
        millstream::internal::check_start(config, must_rejoin)
    }
}
