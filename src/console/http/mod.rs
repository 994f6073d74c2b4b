//! The console's routes on the node's HTTP listener, and the state that its calls share.

mod assets;
mod console;
mod origin;

pub use origin::names_unknown_host;

use crate::access::Access;
use crate::history;
use crate::limits;
use crate::settings::{Gate, Settings};
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use millstream::console::Node;
use millstream::server::http::{self, Extension};
use millstream::sys;
use std::io;
use std::sync::{Arc, OnceLock};
use std::thread;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;

/// What all calls share.
pub struct Server {
    listener: Arc<http::Server>,
    pub access: Access,
    /// Wakes the history's thread for a new viewer.
    sampler: OnceLock<thread::Thread>,
    /// The console's threads. Scrapes and probes use the listener's own pool, at normal priority.
    low_priority: Runtime,
    bodies: Arc<Semaphore>,
    calls: Arc<Semaphore>,
    scans: Arc<Semaphore>,
    logins: Arc<Semaphore>,
    pub examinations: Arc<Semaphore>,
    pub encodings: Semaphore,
}

impl Server {
    pub fn new(listener: Arc<http::Server>, settings: Settings) -> io::Result<Server> {
        let permits = |count| Arc::new(Semaphore::new(count));
        Ok(Server {
            listener,
            access: Access::new(settings),
            sampler: OnceLock::new(),
            low_priority: Builder::new_current_thread()
                .thread_name("console")
                .on_thread_start(sys::cpu::lower_priority)
                .build()?,
            bodies: permits(limits::BODIES_MAX),
            calls: permits(limits::CALLS_MAX),
            scans: permits(limits::SCANS_MAX),
            logins: permits(limits::LOGINS_MAX),
            examinations: permits(limits::EXAMINATIONS_MAX),
            encodings: Semaphore::new(limits::ENCODINGS_MAX),
        })
    }

    /// The node, during a call or after the start.
    pub fn running(&self) -> &Node {
        self.listener.node().expect("calls wait for it")
    }
}

impl Extension for Server {
    fn routes(self: Arc<Self>) -> Router {
        Router::new()
            .route("/", get(root))
            .route("/console", get(async || Redirect::temporary("console/")))
            .route("/console/", get(assets::serve))
            .route("/console/{*file}", get(assets::serve))
            .route("/console/api/{call}", post(console::call))
            .with_state(self)
    }

    fn start(self: Arc<Self>, origin: &str) {
        if self.access.settings.target.is_none() {
            return;
        }
        match &self.access.settings.gate {
            Gate::Token(token) => tracing::info!("console at {}", token.link(origin)),
            _ => tracing::info!("console at {origin}/console/"),
        }
        let sampled = self.clone();
        let sampler = thread::Builder::new().name("console-history".into());
        match sampler.spawn(move || history::sample_forever(&sampled)) {
            Ok(sampler) => {
                self.sampler.get_or_init(|| sampler.thread().clone());
            }
            Err(error) => tracing::warn!("the console keeps no history: {error}"),
        }
    }
}

/// Browsers are sent to the console; other clients get the list of pages.
async fn root(State(server): State<Arc<Server>>, request: Request) -> Response {
    let accepted = request
        .headers()
        .get(header::ACCEPT)
        .map(HeaderValue::to_str);
    if matches!(accepted, Some(Ok(types)) if types.contains("text/html")) {
        return Redirect::temporary("console/").into_response();
    }
    http::page(State(server.listener.clone()), request).await
}
