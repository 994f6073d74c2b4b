//! Asks the controllers which cluster they are, before the broker touches its directories: new ones become
//! this cluster's. Directories that belong to a cluster accept only its controllers.

use super::boot::StartError;
use super::member::Seat;
use super::outbound::{Outbound, Reply};
use crate::config::{Address, BrokerConfig, Controllers, ListenerRole, ListenerSpec};
use crate::limits;
use crate::metadata::MetaProperties;
use crate::sys;
use crate::types::{Few, TopicId};
use crate::wire::{
    Body, DescribeClusterRequest, DescribeClusterResponse, ErrorCode, FetchPartition, FetchRequest,
    FetchResponse, FetchTopic,
};
use std::io;
use std::time::Duration;

/// The first version that controllers answer, and the only kind of endpoint that they have.
const VERSION: i16 = 1;
const CONTROLLERS: i8 = 2;

/// A version of Fetch that all controllers serve.
const FETCH_VERSION: i16 = 17;

/// Stands in messages for the id of a cluster that is known only to be another one.
const UNNAMED_CLUSTER: &str = "whose id this node may not ask for";

/// How long one controller may take.
const ATTEMPT_US: u64 = 4_000_000;
/// The pause before all are asked again.
const PAUSE: Duration = Duration::from_millis(200);

/// The cluster that a broker is to join; nothing for one that is its own controller. Waits for a controller as
/// long as `initial.broker.registration.timeout.ms`.
pub(super) fn find_cluster(config: &BrokerConfig) -> Result<Option<Seat>, StartError> {
    let Controllers::Others(servers) = &config.controllers else {
        return Ok(None);
    };
    if let Some(voter) = config.voter() {
        let cluster_id =
            super::discover_voters::find_cluster_id(config, voter, stored_cluster_id(config))?;
        return Ok(Some(Seat {
            servers: servers.clone(),
            cluster_id,
        }));
    }
    let until_us = sys::monotonic_us() + config.replication.registration_timeout_ms * 1000;
    let listener = config
        .listener_with_role(ListenerRole::Controller)
        .expect("a broker has a listener for its controllers");
    let own_id = stored_cluster_id(config);
    let mut has_complained = false;
    loop {
        let mut failures = Vec::new();
        let mut foreign = 0;
        for server in servers {
            let answer = match (ask(server, listener), &own_id) {
                (Err(error), Some(own)) if error.kind() == io::ErrorKind::PermissionDenied => {
                    confirm(server, listener, own)
                }
                (answer, _) => answer,
            };
            match answer {
                Ok(cluster_id) if own_id.as_ref().is_some_and(|own| *own != cluster_id) => {
                    foreign += 1;
                    failures.push(format!(
                        "{server}: it belongs to another cluster, {cluster_id}"
                    ));
                }
                Ok(cluster_id) => {
                    return Ok(Some(Seat {
                        servers: servers.clone(),
                        cluster_id,
                    }));
                }
                Err(error) => failures.push(format!("{server}: {error}")),
            }
        }
        let failures = failures.join("; ");
        let is_late = sys::monotonic_us() >= until_us;
        if let Some(own) = &own_id
            && (foreign == servers.len() || (foreign > 0 && is_late))
        {
            return Err(StartError(format!(
                "found no controller of cluster {own}, which meta.properties names ({failures}): correct \
                 controller.quorum.bootstrap.servers or log.dirs; if the controller has lost its disk, run \
                 `millstream cluster recover`"
            )));
        }
        if is_late {
            return Err(StartError(format!(
                "no controller answers ({failures}): start them first, correct \
                 controller.quorum.bootstrap.servers, or raise initial.broker.registration.timeout.ms"
            )));
        }
        if !std::mem::replace(&mut has_complained, true) {
            let seconds = config.replication.registration_timeout_ms / 1000;
            warn!("waiting for a controller: {failures}; giving up after {seconds} s");
        }
        std::thread::sleep(PAUSE);
    }
}

/// The cluster that the broker's directories belong to. Unreadable and conflicting files are reported when the
/// directories are opened.
fn stored_cluster_id(config: &BrokerConfig) -> Option<String> {
    let mut directories = config.log_dirs.iter().chain([&config.metadata_log_dir]);
    directories.find_map(|directory| {
        let text = std::fs::read(directory.join(MetaProperties::NAME)).ok()?;
        let meta = MetaProperties::parse(&String::from_utf8_lossy(&text)).ok()?;
        Some(meta.cluster_id)
    })
}

/// Asks one controller.
pub(super) fn ask(server: &Address, listener: &ListenerSpec) -> io::Result<String> {
    let request = DescribeClusterRequest {
        endpoint_type: CONTROLLERS,
        ..Default::default()
    };
    let reply = call(server, listener, VERSION, &request, ATTEMPT_US)?;
    let response: DescribeClusterResponse = reply.body()?;
    match response.error_code {
        ErrorCode::NONE if !response.cluster_id.is_empty() => Ok(response.cluster_id.to_string()),
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            "it does not tell this node the cluster id: allow the node's principal ClusterAction on the cluster; with \
             Apache Kafka's controllers also allow Alter, or format the log directories with kafka-storage.sh",
        )),
        error => Err(io::Error::other(error.message())),
    }
}

/// Asks a controller whether it belongs to this cluster, by a fetch that names the cluster and reads nothing. That needs
/// only ClusterAction, where Apache Kafka demands Alter for DescribeCluster. Returns the cluster's id if it does.
fn confirm(server: &Address, listener: &ListenerSpec, cluster_id: &str) -> io::Result<String> {
    let request = FetchRequest {
        cluster_id: Some(cluster_id.into()),
        topics: Few::from_iter([FetchTopic {
            topic_id: TopicId::METADATA_TOPIC,
            // Every leader's epoch is later, so the partition is refused.
            partitions: Few::from_iter([FetchPartition {
                current_leader_epoch: 0,
                last_fetched_epoch: 0,
                ..Default::default()
            }]),
            ..Default::default()
        }]),
        ..Default::default()
    };
    let reply = call(server, listener, FETCH_VERSION, &request, ATTEMPT_US)?;
    match reply.body::<FetchResponse>()?.error_code {
        ErrorCode::NONE => Ok(cluster_id.to_owned()),
        ErrorCode::INCONSISTENT_CLUSTER_ID => Ok(UNNAMED_CLUSTER.to_owned()),
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => Err(io::Error::other(
            "it denies this node's principal ClusterAction on the cluster",
        )),
        error => Err(io::Error::other(error.message())),
    }
}

/// Sends one request to a controller, on a new connection.
pub(super) fn call<'a>(
    server: &Address,
    listener: &ListenerSpec,
    version: i16,
    request: &impl Body<'a>,
    timeout_us: u64,
) -> io::Result<Reply> {
    let deadline_us = sys::monotonic_us() + timeout_us;
    let mut connection = Outbound::open(server, listener, "millstream", deadline_us)?;
    connection.call(version, request, limits::DESCRIPTION_BYTES_MAX)
}
