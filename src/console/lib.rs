//! The HTTP listener of a node: metrics, probes, and the browser console.
//!
//! ```text
//! http      connections, TLS, routes, and the checks of Host and Origin; one thread
//! access    who may use the console: loopback, a password, or a Kafka user
//! api       one function for each call of the pages; low-priority threads
//! kafka     a blocking client of the cluster, with the viewer's credentials
//! history   throughput and lag over the last hour, kept apart for each user
//! web       the pages: JavaScript modules and CSS, embedded as they are
//! ```
//!
//! The console has no rights of its own. It is a Kafka client of its node, so the brokers enforce ACLs and quotas.
//! Nothing here runs on a shard.

mod access;
mod api;
mod history;
mod http;
mod kafka;
mod limits;
mod settings;
mod viewer;

use http::Listener;
use millstream::config::{Address, BrokerConfig};
use millstream::console::{Node, Protection, Watched};
use millstream::server::{StartError, serve_with};
use settings::Settings;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Runs a broker and its HTTP listener until SIGTERM or SIGINT has stopped it cleanly.
///
/// # Errors
/// Whatever prevents the start, and a failed disk that the broker cannot do without.
pub fn serve(config: BrokerConfig) -> Result<(), StartError> {
    let Some(address) = config.metrics_listener.clone() else {
        return serve_with(config, &drop);
    };
    let settings = Settings::new(&config).map_err(StartError)?;
    // Opened first, so that the probes answer while the node waits for its controller.
    let listener = Listener::open(address, Protection::of(&config), settings);
    serve_with(config, &|node| listener.attach(node))
}

/// Serves the metrics of `watched` at `address`, without the console. A port in use is retried until it is free.
pub fn start(address: &Address, watched: Watched) {
    Listener::open(address.clone(), Protection::default(), None).attach(Node::new(watched));
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
