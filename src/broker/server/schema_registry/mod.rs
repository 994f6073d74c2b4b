//! What a broker provides to its schema registry, which is a package of its own.
//!
//! ```text
//! topic     `_schemas`, through the leader channel of shard 0
//! witness   other brokers, which confirm that this one knows the leader of `_schemas`
//! id_floor  the next schema id, in the cluster's metadata
//! groups    the search for another registry
//! login     the user behind an HTTP request, and its rights
//! calls     the requests that arrive over Kafka connections
//! lookups   the threads that follow `_schemas` and answer the shards' lookups of schema ids
//! ```
//!
//! Every broker follows `_schemas` and writes to it with conditional appends, so there is no leader to elect. Nothing here
//! runs on a shard.

mod calls;
mod groups;
mod id_floor;
mod login;
mod lookups;
mod topic;
mod witness;

pub use login::{Denial, User};
pub use lookups::Catalog;
pub use topic::{AppendFailure, Batches};

use super::StartError;
use super::http::{self, Extension, REGISTRY_GRACE_US, Server};
use super::mirrors::{self, StartMirrors};
use super::watch::Shards;
use crate::config::{Address, BrokerConfig, ListenerSpec};
use crate::metadata::{Image, check_topic_name};
use crate::monitoring::Protection;
use crate::sys;
use crate::types::ShardId;
use axum::Router;
use id_floor::IdFloor;
use login::Logins;
use std::io;
use std::sync::{Arc, OnceLock};
use topic::FirstCorruption;
use witness::Witness;

/// A Millstream broker lists all groups to this client with ClusterAction alone (`api::authorize`).
const CLIENT_ID: &str = "millstream-registry";

/// A broker as its registry sees it.
pub struct Host {
    address: Option<Address>,
    /// The Kafka listener whose TLS settings and users the registry shares.
    security: Arc<ListenerSpec>,
    has_authorizer: bool,
    /// Set just before they run.
    shards: OnceLock<Shards>,
    logins: Logins,
    witness: Witness,
    topic: String,
    id_floor: Arc<IdFloor>,
    first_corruption: FirstCorruption,
    memory_bytes: usize,
}

/// The metadata and the settings at one moment.
struct View {
    image: Arc<Image>,
    config: Arc<BrokerConfig>,
}

impl Host {
    /// `None` for a node that is only a controller.
    pub fn new(config: &BrokerConfig) -> Option<Arc<Host>> {
        Some(Arc::new(Host {
            address: config.registry_address(),
            security: config.registry_security()?.clone(),
            has_authorizer: config.authorizer.is_some(),
            shards: OnceLock::new(),
            logins: Logins::default(),
            witness: Witness::default(),
            topic: config.registry_topic().to_owned(),
            id_floor: Arc::default(),
            first_corruption: FirstCorruption::default(),
            memory_bytes: sys::memory::limit_bytes().map_or(usize::MAX, |it| it as usize),
        }))
    }

    /// The machine's memory, or the limit of the control group.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// The id of the Kafka cluster.
    ///
    /// # Errors
    /// If the broker is not running.
    pub fn cluster_id(&self) -> Result<String, String> {
        let id = self
            .shards()?
            .query(ShardId(0), |worker, _| worker.cluster_id().to_string());
        id.ok_or_else(|| "this broker is stalled or stopping".to_owned())
    }

    /// Runs the broker like [`http::serve_extended`], with the registry that has these routes and this catalog, and with a
    /// mirror service.
    ///
    /// # Errors
    /// Whatever prevents the start, and a failed disk that the broker cannot do without.
    pub fn serve(
        self: Arc<Self>,
        config: BrokerConfig,
        (server, extension): (Arc<Server>, Option<Arc<dyn Extension>>),
        routes: Router,
        catalog: Arc<dyn Catalog>,
        start_mirrors: StartMirrors,
    ) -> Result<(), StartError> {
        check_topic_name(&self.topic)
            .map_err(|why| StartError(format!("millstream.schema.registry.topic: {why}")))?;
        if self.address.is_some() {
            self.id_floor.read_checkpoints(&config);
        }
        // Opened before the log directories are touched: a start that fails later has consumed their clean shutdown.
        let protection = Arc::new(Protection::with_tls_of(&self.security));
        let scheme = if protection.uses_tls() {
            "https"
        } else {
            "http"
        };
        let listen = |address: &Address| {
            http::listen(
                address,
                ("registry-http", "registry-call"),
                REGISTRY_GRACE_US,
                protection,
                routes.clone(),
            )
            .map_err(|error| bind_failure(address, &error))
        };
        let bound = self.address.as_ref().map(listen).transpose()?;
        http::serve_beside(config, server, extension, &|shards| {
            mirrors::attach(&shards, start_mirrors)?;
            self.shards.get_or_init(|| shards);
            lookups::start(self.clone(), catalog.clone())
                .map_err(|error| StartError(format!("cannot start a thread: {error}")))?;
            if let Some((bound, runtime)) = &bound {
                calls::start(&self, &routes, runtime);
                let name = &self.security.name;
                info!("schema registry at {scheme}://{bound} with the security of listener {name}");
            }
            Ok(())
        })
    }

    /// The shards, once the broker has caught up with its controller.
    fn shards(&self) -> Result<&Shards, String> {
        let started = self.shards.get().filter(|shards| shards.has_started());
        started.ok_or_else(|| "the broker is starting".to_owned())
    }

    fn view(&self) -> Result<View, String> {
        let view = self.shards()?.query(ShardId(0), |worker, _| View {
            image: worker.engine().newest_image().clone(),
            config: worker.engine().config().clone(),
        });
        view.filter(|view| view.image.metadata_version() > 0 && !view.image.is_stale())
            .ok_or_else(|| "the broker's metadata is unavailable".to_owned())
    }
}

pub(super) fn bind_failure(address: &Address, error: &io::Error) -> StartError {
    StartError(format!(
        "cannot open the schema registry at {address}: {error}; change millstream.schema.registry.listener"
    ))
}
