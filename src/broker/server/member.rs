//! The start of every broker, wherever its controller runs.
//!
//! The log directories are scanned here, and each partition is opened when the first image names it. As in Kafka, the
//! clean-shutdown markers are removed first, so that a crash from here on counts as one.

use super::boot::{
    Directory, Listening, MetadataHome, StartError, Traces, controller_endpoints, endpoints,
    look_at_directories, put_back, take_markers, write_identities,
};
use super::inventory::remember_partitions;
use super::metadata_log::MetadataLog;
use crate::api::{Endpoint, Identity};
use crate::cluster::{Joining, StoredMetadata};
use crate::config::{Address, BrokerConfig};
use crate::io::{Disk, Socket};
use crate::metadata::{self, CleanShutdown, Image};
use crate::server::Worker;
use crate::shard::{
    CLEANED, Checkpoint, Checkpoints, HIGH_WATERMARKS, Known, LOG_STARTS, Placement,
    RECOVERY_POINTS, Random, Shard,
};
use crate::sorted::SortedSet;
use crate::store::files;
use crate::types::{LeaderEpoch, Offset, ShardId, Uuid};
use std::path::PathBuf;
use std::sync::Arc;

/// The cluster that a broker joins.
pub struct Seat {
    /// Where one of its controllers is found.
    pub servers: Vec<Address>,
    /// Its id.
    pub cluster_id: String,
}

/// Makes the workers of a broker that joins a cluster.
///
/// # Errors
/// Whatever keeps the broker from serving what is there.
pub fn boot_member(
    config: &Arc<BrokerConfig>,
    disk: &dyn Disk,
    seat: Seat,
    listeners: Vec<Listening>,
    seed: u64,
) -> Result<Vec<Worker>, StartError> {
    let mut traces = Traces::default();
    let node = Node::survey(
        config,
        disk,
        Some(&seat.cluster_id),
        listeners,
        seed,
        &mut traces,
    );
    node.inspect_err(|_| traces.remove(disk))?
        .start(config, disk, seat.servers, None)
}

/// A node that has locked its log directories and changed nothing in them.
pub(super) struct Node {
    pub(super) directories: Vec<Directory>,
    pub(super) home: MetadataHome,
    pub(super) identity: metadata::Identity,
    sockets: Vec<Socket>,
    advertised: Vec<Endpoint>,
    random: Random,
}

impl Node {
    /// Locks and reads the log directories. If all are new, they join the cluster with that id, or found one.
    pub(super) fn survey(
        config: &BrokerConfig,
        disk: &dyn Disk,
        cluster_id: Option<&str>,
        listeners: Vec<Listening>,
        seed: u64,
        traces: &mut Traces,
    ) -> Result<Node, StartError> {
        let mut random = Random::new(seed);
        let (directories, home) =
            look_at_directories(config, disk, cluster_id, &mut random, traces)?;
        let (sockets, advertised): (Vec<_>, Vec<_>) = listeners
            .into_iter()
            .map(|listener| (listener.socket, listener.advertised))
            .unzip();
        let online = directories.iter().filter(|directory| !directory.is_failed);
        let identity = metadata::Identity {
            node: config.node_id,
            incarnation: Uuid::from_random(random.bytes()),
            endpoints: endpoints(config, &advertised),
            controller_endpoints: controller_endpoints(config, &advertised),
            rack: config.rack.clone(),
            log_dirs: online.map(|directory| directory.id).collect(),
            cordoned_log_dirs: Vec::new(),
        };
        Ok(Node {
            directories,
            home,
            identity,
            sockets,
            advertised,
            random,
        })
    }

    /// Makes the workers. The controller is at one of the `servers`, or runs here on that metadata log.
    pub(super) fn start(
        mut self,
        config: &Arc<BrokerConfig>,
        disk: &dyn Disk,
        servers: Vec<Address>,
        metadata: Option<MetadataLog>,
    ) -> Result<Vec<Worker>, StartError> {
        // The directories say which cluster this is, whatever answered at the controllers' address.
        let cluster_id = self.directories[0].cluster_id.clone();
        let controller_epoch = metadata
            .as_ref()
            .map_or(LeaderEpoch::UNKNOWN, MetadataLog::epoch);
        let stored = metadata
            .is_none()
            .then(|| StoredMetadata::read(config, disk));
        let markers = take_markers(disk, &mut self.directories)?;
        let previous_epoch = clean_shutdown_epoch(disk, &self.directories, &markers).unwrap_or(-1);
        let shards = self
            .make_shards(config, disk, metadata)
            .inspect_err(|_| put_back(disk, &markers))?;
        let identity = Arc::new(Identity {
            node: config.node_id,
            cluster_id: Arc::from(cluster_id.as_str()),
            advertised: self.advertised,
            controller_epoch,
        });
        let mut workers: Vec<Worker> = shards
            .into_iter()
            .map(|shard| {
                let sockets = std::mem::take(&mut self.sockets);
                Worker::new(
                    shard,
                    config.clone(),
                    identity.clone(),
                    sockets,
                    self.random.draw(),
                )
            })
            .collect();
        if config.is_broker() {
            workers[0].join_from(
                Joining {
                    servers,
                    cluster_id,
                    identity: self.identity,
                    previous_epoch,
                },
                stored,
            );
        }
        Ok(workers)
    }

    fn make_shards(
        &mut self,
        config: &Arc<BrokerConfig>,
        disk: &dyn Disk,
        metadata: Option<MetadataLog>,
    ) -> Result<Vec<Shard>, StartError> {
        let directories = &self.directories;
        let placement = Placement {
            log_dirs: directories
                .iter()
                .map(|directory| (directory.path.clone(), directory.id))
                .collect(),
        };
        let failed: SortedSet<usize> = (0..directories.len())
            .filter(|index| directories[*index].is_failed)
            .collect();
        let image = Arc::new(Image::new());
        let mut checkpoints = Some(checkpoints(directories));
        let mut shards: Vec<Shard> = (0..config.shards)
            .map(|id| {
                let mut shard = Shard::new(
                    ShardId(id),
                    config.clone(),
                    (image.clone(), Offset(-1)),
                    placement.clone(),
                    None,
                    checkpoints.take().unwrap_or_default(),
                    self.random.draw(),
                );
                shard.set_start_conditions(disk.open_files_max(), failed.clone());
                shard
            })
            .collect();
        remember_partitions(disk, directories, &mut shards)?;
        write_identities(config, disk, directories, &self.home)?;
        if let Some(metadata) = metadata {
            let mut controller =
                metadata.open(config, disk, &directories[0].cluster_id, self.random.draw())?;
            controller.admit_own_broker(self.identity.incarnation);
            shards[0].host_controller(controller);
        }
        Ok(shards)
    }
}

/// The broker epoch of the last shutdown, if the logs are as it left them: every log directory has a marker with that
/// epoch, and every partition that it has checkpointed. A log without its topic id may be quarantined, so it counts as
/// missing.
fn clean_shutdown_epoch(
    disk: &dyn Disk,
    directories: &[Directory],
    markers: &[(PathBuf, Vec<u8>)],
) -> Option<i64> {
    for directory in directories {
        if !directory.clean {
            return None;
        }
        for ((topic, index), recovery_point) in &directory.checkpoints[RECOVERY_POINTS] {
            let log = directory.path.join(format!("{topic}-{index}"));
            if recovery_point.0 > 0 && !matches!(files::topic_of(disk, &log), Ok(Some(_))) {
                return None;
            }
        }
    }
    let mut epochs = markers
        .iter()
        .map(|(_, text)| CleanShutdown::parse(&String::from_utf8_lossy(text)).broker_epoch);
    let first = epochs.next()?;
    epochs.all(|epoch| epoch == first).then_some(first)
}

/// What the checkpoints say, and go on saying until their partitions are opened.
fn checkpoints(directories: &[Directory]) -> Checkpoints {
    let checkpoint = |name| {
        let known = directories.iter().map(|directory| -> Known {
            let entries = directory.checkpoints[name].iter();
            let entries = entries.map(|((topic, index), at)| ((Arc::from(&**topic), *index), *at));
            entries.collect()
        });
        Checkpoint::new(name, known.collect())
    };
    Checkpoints::new(
        checkpoint(RECOVERY_POINTS),
        checkpoint(LOG_STARTS),
        checkpoint(CLEANED),
        checkpoint(HIGH_WATERMARKS),
    )
}
