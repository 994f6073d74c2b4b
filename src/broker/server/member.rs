//! The start of every broker, wherever its controller runs.
//!
//! The log directories are scanned here, and each partition is opened when the first image names it. As in Kafka, the
//! clean-shutdown markers are removed first, so that a crash from here on counts as one.

use super::boot::{
    Directory, Listening, MetadataHome, StartError, Traces, controller_endpoints, endpoints,
    look_at_directories, put_back, take_markers, write_identities,
};
use super::directory_checks::{check_metadata_location, check_unformatted_directories};
use super::inventory::{MovedLogs, remember_partitions};
use super::metadata_log::MetadataLog;
use super::shared::Shared;
use super::voter_start;
use crate::api::{Endpoint, Identity};
use crate::cluster::{Joining, StoredMetadata};
use crate::config::{Address, BrokerConfig};
use crate::controller_host::voter::VoterHost;
use crate::io::{Disk, Socket};
use crate::metadata::{self, CleanShutdown, Image};
use crate::random::Random;
use crate::server::Worker;
use crate::shard::{
    CLEANED, Checkpoint, Checkpoints, HIGH_WATERMARKS, Known, LOG_STARTS, RECOVERY_POINTS, Shard,
    effective,
};
use crate::shard_env::Placement;
use crate::sorted::SortedSet;
use crate::store::journal::Ledger;
use crate::store::log_dir_check::KnownDirectory;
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

/// Makes the workers of a broker that joins a cluster. All shards are active unless `millstream.shard.active.min` is set.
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
    let config = &Arc::new(config.with_all_shards_by_default());
    prepare_member(config, disk, seat, listeners, seed, 1).map(Prepared::build)
}

/// Builds a shard's worker on the thread that calls it.
pub(super) type WorkerBuilder = Box<dyn FnOnce() -> Worker + Send>;

/// A node whose start has checked and locked its directories.
pub(super) struct Prepared {
    pub(super) workers: Vec<WorkerBuilder>,
    pub(super) cluster_id: Arc<str>,
    /// `num.recovery.threads.per.data.dir` of all directories, as the stored metadata has it.
    pub(super) recovery_threads: usize,
    /// The threads that read and that write the remote tier, if there is one.
    pub(super) remote_threads: Option<[usize; 2]>,
}

impl Prepared {
    pub(super) fn build(self) -> Vec<Worker> {
        self.workers.into_iter().map(|build| build()).collect()
    }
}

/// Like [`boot_member`], but leaves building the workers to their threads.
pub(super) fn prepare_member(
    config: &Arc<BrokerConfig>,
    disk: &dyn Disk,
    seat: Seat,
    listeners: Vec<Listening>,
    seed: u64,
    sync_threads: usize,
) -> Result<Prepared, StartError> {
    let mut traces = Traces::of_start(sync_threads);
    let cluster_id = Some(seat.cluster_id.as_str());
    let node = survey_member(config, disk, cluster_id, listeners, seed, &mut traces);
    node.inspect_err(|_| traces.remove(disk))?
        .start(config, disk, seat.servers, None)
}

/// Reads the directories of a broker or voter, and checks them.
pub(super) fn survey_member(
    config: &BrokerConfig,
    disk: &dyn Disk,
    cluster_id: Option<&str>,
    listeners: Vec<Listening>,
    seed: u64,
    traces: &mut Traces,
) -> Result<Node, StartError> {
    let mut node = Node::survey(config, disk, cluster_id, listeners, seed, traces)?;
    node.voter = voter_start::read(config, disk, &node, seed)?;
    check_unformatted_directories(config, disk, &node)?;
    Ok(node)
}

/// A node that has locked its log directories and changed nothing in them.
pub(super) struct Node {
    pub(super) directories: Vec<Directory>,
    pub(super) home: MetadataHome,
    pub(super) identity: metadata::Identity,
    voter: Option<crate::quorum::Seed>,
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
        check_metadata_location(config, disk, &directories)?;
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
            voter: None,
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
    ) -> Result<Prepared, StartError> {
        // The directories say which cluster this is, whatever answered at the controllers' address.
        let cluster_id = self.directories[0].cluster_id.clone();
        let controller_epoch = metadata
            .as_ref()
            .map_or(LeaderEpoch::UNKNOWN, MetadataLog::epoch);
        let stored = metadata
            .is_none()
            .then(|| StoredMetadata::read(config, disk));
        let markers = take_markers(disk, &mut self.directories)?;
        let (mut first, are_logs_intact) = self
            .make_first_shard(config, disk, metadata)
            .inspect_err(|_| put_back(disk, &markers))?;
        let previous_epoch = clean_shutdown_epoch(&self.directories, &markers)
            .filter(|_| are_logs_intact)
            .unwrap_or(-1);
        let identity = Arc::new(Identity {
            node: config.node_id,
            cluster_id: Arc::from(cluster_id.as_str()),
            advertised: self.advertised,
            controller_epoch,
        });
        let known = stored.as_ref().map(StoredMetadata::newest);
        first.note_known_image(known.unwrap_or(first.committed_image()).clone());
        let image = stored
            .as_ref()
            .map_or(first.committed_image(), StoredMetadata::image);
        let stored_config = effective(config, image);
        let mut prepared = Prepared {
            workers: Vec::new(),
            cluster_id: identity.cluster_id.clone(),
            recovery_threads: stored_config.recovery_threads_per_dir as usize
                * config.log_dirs.len(),
            remote_threads: config.has_tiered_storage().then(|| {
                let tiering = stored_config.tiering();
                [
                    tiering.reader_threads,
                    tiering.copier_threads + tiering.expiration_threads,
                ]
            }),
        };
        let joining = config.is_broker().then_some(Joining {
            servers,
            cluster_id,
            identity: self.identity,
            previous_epoch,
        });
        let (shared, shards, config) = (Shared::new(config), config.shards, config.clone());
        let make_worker = move |shard, sockets, seed| {
            Worker::with_shared(shared, shard, config, identity, sockets, seed)
        };
        for id in 1..shards {
            let make_shard = first.sibling(ShardId(id), self.random.draw());
            let (make_worker, seed) = (make_worker.clone(), self.random.draw());
            prepared.workers.push(Box::new(move || {
                make_worker(make_shard(), Vec::new(), seed)
            }));
        }
        let (sockets, seed) = (self.sockets, self.random.draw());
        let make_first = move || {
            let mut worker = make_worker(first, sockets, seed);
            if let Some(joining) = joining {
                worker.join_from(joining, stored);
            }
            worker
        };
        prepared.workers.insert(0, Box::new(make_first));
        Ok(prepared)
    }

    /// Also returns whether the logs are as the last shutdown left them.
    fn make_first_shard(
        &mut self,
        config: &Arc<BrokerConfig>,
        disk: &dyn Disk,
        metadata: Option<MetadataLog>,
    ) -> Result<(Shard, bool), StartError> {
        let unique = self.identity.incarnation.0;
        let pending = self
            .directories
            .iter_mut()
            .map(|it| (it.path.clone(), std::mem::take(&mut it.pending)));
        let ledgers = Ledger::for_log_dirs(pending.collect(), &unique);
        let moved = MovedLogs::find(config, disk, &mut self.directories)?;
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
        let mut shard = Shard::new(
            ShardId(0),
            config.clone(),
            (image, Offset(-1)),
            placement,
            None,
            checkpoints(directories),
            self.random.draw(),
        );
        let are_logs_intact = remember_partitions(disk, directories, &moved, &mut shard)?;
        write_identities(config, disk, directories, &self.home)?;
        // A separate directory of the metadata log may not have existed until now.
        let online = directories
            .iter()
            .filter(|it| !it.is_failed)
            .map(|it| &it.path);
        let is_apart = |path: &&PathBuf| directories.iter().all(|it| it.path != **path);
        let known = online
            .chain(Some(&config.metadata_log_dir).filter(is_apart))
            .filter_map(|path| Some((path.clone(), KnownDirectory::open(disk, path)?)));
        shard.set_start_conditions(disk.open_files_max(), failed, ledgers, known.collect());
        for directory in directories.iter() {
            directory.repair_checkpoints(disk);
        }
        moved.write_checkpoints(disk, directories);
        if let Some(metadata) = metadata {
            let mut controller =
                metadata.open(config, disk, &directories[0].cluster_id, self.random.draw())?;
            controller.admit_own_broker(self.identity.incarnation);
            shard.host_controller(controller);
        }
        if let Some(seed) = self.voter.take() {
            shard.host_voter(VoterHost::new(
                seed,
                config,
                &directories[0].cluster_id,
                self.random.draw(),
            ));
        }
        Ok((shard, are_logs_intact))
    }
}

/// The broker epoch of the last shutdown, if every log directory has a marker with that epoch.
fn clean_shutdown_epoch(directories: &[Directory], markers: &[(PathBuf, Vec<u8>)]) -> Option<i64> {
    if !directories.iter().all(|directory| directory.clean) {
        return None;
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
