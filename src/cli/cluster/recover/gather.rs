//! Collects the sources of a recovery: the named directories and brokers, and the brokers that those know.

use crate::client::Connect;
use crate::failure::Failure;
use millstream::config::Address;
use millstream::metadata::{Endpoint, Image, LogPosition, State};
use millstream::recover::{self, Origin, Replica, Source};
use millstream::sorted::SortedSet;
use millstream::sys::Files;
use millstream::types::{LeaderEpoch, NodeId, Offset, PartitionId, PartitionIndex};
use millstream::wire::{ErrorCode, RecoveryStateRequest, RecoveryStateResponse};
use millstream_client::internal::describe_controllers;
use std::path::PathBuf;

#[derive(Default)]
pub(super) struct Gathered {
    pub(super) sources: Vec<Source>,
    /// Why addresses gave no source.
    pub(super) failures: Vec<String>,
    tried: SortedSet<String>,
}

impl Gathered {
    /// Uses the network only if `servers` are named, so that a rehearsal on copies stays away from their cluster.
    pub(super) fn collect(
        connect: &Connect,
        controller: NodeId,
        servers: &[String],
        directories: &[PathBuf],
    ) -> Result<Gathered, Failure> {
        let mut gathered = Gathered::default();
        for path in directories {
            gathered
                .sources
                .push(recover::read_directory(&Files, path)?);
        }
        if servers.is_empty() {
            return Ok(gathered);
        }
        for address in servers {
            gathered.ask(connect, controller, address)?;
        }
        while let Some((node, address)) = gathered.next_address(controller) {
            // A broker whose directories are named is expected to be down.
            let is_named = gathered.sources.iter().any(|source| source.node == node);
            let failures = gathered.failures.len();
            gathered.ask(connect, controller, &address)?;
            if is_named {
                gathered.failures.truncate(failures);
            }
        }
        gathered.prefer_running_brokers();
        gathered.check_controllers(connect)?;
        Ok(gathered)
    }

    /// The failure if brokers were asked, and there is no source.
    pub(super) fn unanswered(&self) -> Option<Failure> {
        (self.sources.is_empty() && !self.tried.is_empty()).then(|| {
            let failures = self.failures.join(", ");
            Failure::new(format!("no broker has sent its metadata: {failures}")).advise(
                "name a running broker, or the log directories of other, stopped ones with --directory; if only this \
                 node is left, name all others with --without, or omit -b and unset MILLSTREAM_BOOTSTRAP_SERVER",
            )
        })
    }

    fn newest_image(&self) -> Option<&Image> {
        let copies = self
            .sources
            .iter()
            .filter_map(|source| source.metadata.as_ref());
        copies
            .max_by_key(|state| (state.position.epoch, state.position.end))
            .map(|state| &state.image)
    }

    fn has_answered(&self, node: NodeId) -> bool {
        let mut sources = self.sources.iter();
        sources.any(|source| source.node == node && matches!(source.origin, Origin::Broker(_)))
    }

    /// A registered broker that has not answered, with an untried address.
    fn next_address(&self, controller: NodeId) -> Option<(NodeId, String)> {
        self.newest_image()?
            .brokers()
            .filter(|broker| broker.id != controller && !self.has_answered(broker.id))
            .flat_map(|broker| {
                broker
                    .endpoints
                    .iter()
                    .map(|endpoint| (broker.id, address_of(endpoint)))
            })
            .find(|(_, address)| !self.tried.contains(address))
    }

    /// The directories of a running broker may be outdated, so they supply only their metadata, which has the
    /// credentials that the broker withholds.
    fn prefer_running_brokers(&mut self) {
        for index in 0..self.sources.len() {
            let Source { node, origin, .. } = &self.sources[index];
            if matches!(origin, Origin::Directory(..)) && self.has_answered(*node) {
                self.sources[index].replicas.clear();
            }
        }
    }

    /// Adds the broker at that address. One that is down is noted; a controller is an error.
    fn ask(&mut self, connect: &Connect, controller: NodeId, address: &str) -> Result<(), Failure> {
        self.tried.insert(address.to_owned());
        let request = RecoveryStateRequest {
            controller_id: controller.0,
        };
        let reply = connect.open(address).and_then(|mut broker| {
            // ApiVersions does not list it.
            let reply = broker.send_as(0, &request).and_then(|()| broker.receive());
            reply.map_err(|_| {
                Failure::new(format!(
                    "{address} did not answer the recovery request, which Apache Kafka and older releases do not know, and \
                     which needs a login (--command-config) and ClusterAction on a secured cluster"
                ))
            })
        });
        let reply = match reply {
            Ok(reply) => reply,
            Err(failure) => {
                self.failures.push(failure.to_string());
                return Ok(());
            }
        };
        let response: RecoveryStateResponse = reply.body()?;
        if response.is_controller {
            return Err(running_controller(address));
        }
        let is_known = self.sources.iter().any(|source| {
            let is_same =
                source.node.0 == response.node_id && source.cluster_id == *response.cluster_id;
            is_same && matches!(source.origin, Origin::Broker(_))
        });
        if response.snapshot.is_empty() {
            self.failures.push(format!("{address} has no metadata"));
        } else if !is_known {
            self.sources.push(source_of(address, &response)?);
        }
        Ok(())
    }

    /// The lock on the directories does not reveal a controller that runs on another disk or machine.
    fn check_controllers(&self, connect: &Connect) -> Result<(), Failure> {
        let controllers = self.newest_image().into_iter().flat_map(Image::controllers);
        for address in
            controllers.flat_map(|controller| controller.endpoints.iter().map(address_of))
        {
            // A controller that denies the request does not name its cluster, but it is running.
            if let Ok(mut node) = connect.open(&address)
                && let Ok(described) = describe_controllers(&mut node)
                && (described.value.cluster_id == self.sources[0].cluster_id
                    || described.code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
            {
                return Err(running_controller(&address));
            }
        }
        Ok(())
    }
}

fn running_controller(address: &str) -> Failure {
    Failure::new(format!("a controller is running at {address}"))
        .advise("stop the controller first")
}

fn address_of(endpoint: &Endpoint) -> String {
    let address = Address {
        host: endpoint.host.clone(),
        port: endpoint.port,
    };
    address.to_string()
}

fn source_of(address: &str, response: &RecoveryStateResponse<'_>) -> Result<Source, Failure> {
    let position = LogPosition {
        end: Offset(response.metadata_end),
        epoch: LeaderEpoch(response.metadata_epoch),
    };
    let state = State::from_snapshot(&response.snapshot, position)
        .map_err(|fault| format!("{address}: {fault}"))?;
    let replicas = response.logs.iter().map(|log| Replica {
        topic: log.topic.to_string(),
        id: PartitionId {
            topic: log.topic_id,
            index: PartitionIndex(log.partition),
        },
        last_epoch: LeaderEpoch(log.last_epoch),
        log_end: Offset(log.log_end),
        highest_epoch: LeaderEpoch(log.highest_epoch),
        highest_producer_id: -1,
    });
    let omitted = (response.secrets_omitted > 0).then(|| {
        format!(
            "{} credentials and sensitive settings, which {address} does not send: they are kept only if the newest \
             copy is read with --directory",
            response.secrets_omitted
        )
    });
    Ok(Source {
        origin: Origin::Broker(address.to_owned()),
        cluster_id: response.cluster_id.to_string(),
        node: NodeId(response.node_id),
        metadata: Some(state),
        replicas: replicas.collect(),
        warnings: omitted.into_iter().collect(),
    })
}
