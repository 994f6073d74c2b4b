//! A running node as its HTTP listener sees it. The listener itself is `server::http`.

use super::{AskReports, Audience, Cluster, Console, Watched};
use crate::config::{BrokerConfig, ListenerRole, ListenerSpec};
use crate::metrics::Traffic;
use crate::types::NodeId;
use millstream_auth::BasicAuth;
use millstream_auth::tls::TlsSession;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

/// The response to a GET request.
pub struct Page {
    /// The value of `Content-Type`.
    pub kind: &'static str,
    /// The content.
    pub body: String,
}

/// What the listener demands of its clients. The default is nothing.
#[derive(Default)]
pub struct Protection {
    tls: Option<Arc<ListenerSpec>>,
    /// The credentials for [`Node::page`].
    pub login: Option<BasicAuth>,
    /// Whether ACLs decide who learns the names of topics and groups.
    pub(crate) has_authorizer: bool,
}

impl Protection {
    /// From `millstream.metrics.*`.
    pub fn of(config: &BrokerConfig) -> Protection {
        Protection {
            tls: config.listener_with_role(ListenerRole::Metrics).cloned(),
            login: config
                .metrics_login()
                .map(|(username, password)| BasicAuth::new(username, password)),
            has_authorizer: config.authorizer.is_some(),
        }
    }

    /// The TLS of a Kafka listener, if it has any.
    pub(crate) fn with_tls_of(listener: &Arc<ListenerSpec>) -> Protection {
        Protection {
            tls: listener.protocol.uses_tls().then(|| listener.clone()),
            ..Protection::default()
        }
    }

    /// Whether the listener serves HTTPS.
    pub fn uses_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Starts a TLS session with the current certificate, once the node has loaded one.
    pub fn accept_tls(&self) -> Option<TlsSession> {
        self.tls.as_ref()?.tls()?.accept().ok()
    }
}

/// The reports and the state of a node whose shards run.
pub struct Node {
    console: Console,
    listeners: Vec<SocketAddr>,
    is_broker: bool,
    has_started: Arc<AtomicBool>,
}

impl Node {
    /// A node that is known only by its reports.
    pub fn new(watched: Watched) -> Node {
        Node {
            console: Console {
                begun_us: (watched.clock)(),
                watched,
                cluster: None,
                reports: None,
                memory: Mutex::default(),
                times: Mutex::default(),
            },
            listeners: Vec::new(),
            is_broker: false,
            has_started: Arc::new(AtomicBool::new(true)),
        }
    }

    /// Adds what a real server knows. Shard 0 sets `has_started` when it begins to accept connections.
    pub(crate) fn serving(
        mut self,
        config: &BrokerConfig,
        cluster: Box<dyn Cluster>,
        reports: Arc<AskReports>,
        listeners: Vec<SocketAddr>,
        has_started: Arc<AtomicBool>,
    ) -> Node {
        self.console.cluster = Some(cluster);
        self.console.reports = Some(reports);
        Node {
            listeners,
            is_broker: config.is_broker(),
            has_started,
            ..self
        }
    }

    /// The bound address of the Kafka listener with this index in `listeners`.
    pub fn listener_address(&self, index: usize) -> Option<SocketAddr> {
        self.listeners.get(index).copied()
    }

    /// The traffic of all topics since the start, if every shard responds.
    pub fn traffic(&self) -> Option<Traffic> {
        let mut sum = Traffic::default();
        for report in (self.console.watched.ask)() {
            let report = report?;
            sum += report.gone;
            report.topics.values().for_each(|topic| sum += *topic);
        }
        Some(sum)
    }

    /// The page at `path`, if there is one. It blocks while the shards respond.
    pub fn page(&self, path: &str) -> Option<Page> {
        self.console.answer(path)
    }

    /// The same as `audience` may see it.
    pub(crate) fn page_for(&self, audience: Audience, path: &str) -> Option<Page> {
        self.console.answer_for(audience, path)
    }

    /// Whether clients should be sent to this node. It blocks while shard 0 responds.
    ///
    /// # Errors
    /// Why they should not.
    pub fn readiness(&self) -> Result<(), &'static str> {
        let has_started = self.has_started.load(Ordering::Relaxed);
        let Some(cluster) = &self.console.cluster else {
            return Ok(());
        };
        let image = cluster.image().ok_or("shard 0 does not respond")?;
        if !self.is_broker {
            return has_started
                .then_some(())
                .ok_or("the controller is starting");
        }
        match image.broker(NodeId(self.console.watched.node)) {
            None => Err("the broker is not registered with the controller"),
            Some(_) if !has_started => {
                Err("the broker is loading its logs or waiting for the controller")
            }
            Some(broker) if broker.in_controlled_shutdown => Err("the broker is shutting down"),
            Some(broker) if broker.fenced => Err("the broker is fenced"),
            Some(_) => Ok(()),
        }
    }
}
