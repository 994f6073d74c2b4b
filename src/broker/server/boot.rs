//! The log directories at start-up, and the start of a node that runs the controller.
//!
//! Everything that could prevent the start is checked first, so a directory that is refused is left as it was, except
//! that its journals are replayed. Where no metadata say what the partitions are, the start is refused.
//! The broker then starts like any other ([`super::member`]).

use super::directory_checks::{check_metadata_is_current, find_unknown_log, list_partitions};
use super::member::{Node, Prepared};
use super::metadata_log::{MetadataLog, has_segments};
use crate::api::Endpoint;
use crate::config::{self, BrokerConfig};
use crate::io::{Disk, Socket};
use crate::log::OffsetCheckpoint;
use crate::metadata::{self, CleanShutdown, MetaProperties, Refused};
use crate::random::Random;
use crate::server::{Progress, Worker};
use crate::shard::{CLEANED, HIGH_WATERMARKS, LOCK, LOG_STARTS, RECOVERY_POINTS};
use crate::sorted::SortedMap;
use crate::store::checkpoints::{IfMissing, StoredCheckpoint};
use crate::store::journal::{self, Pending, Replayed, fence};
use crate::store::side_files;
use crate::store::{self, Remembered, files};
use crate::types::{Now, Offset, PartitionIndex, Uuid};
use std::fmt;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Why a broker does not start: one line that says what to do.
#[derive(Debug)]
pub struct StartError(pub String);

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for StartError {}

/// A listening socket, and the address that clients get for it.
pub struct Listening {
    /// The socket.
    pub socket: Socket,
    /// Where clients connect to.
    pub advertised: Endpoint,
}

/// Opens the log directories and the metadata log, and makes the workers. They open the partitions' logs once they
/// run, and count them in `progress`. At most `threads_max` logs load at once, but at least one on each shard. `seed` is
/// all the randomness of the node.
///
/// All shards are active unless `millstream.shard.active.min` is set, because a program that runs request handlers
/// itself expects each partition on its first shard.
///
/// # Errors
/// Whatever keeps the node from serving what is there.
pub fn boot(
    config: &Arc<BrokerConfig>,
    disk: &dyn Disk,
    threads_max: usize,
    listeners: Vec<Listening>,
    seed: u64,
    now: Now,
    progress: &Progress,
) -> Result<Vec<Worker>, StartError> {
    let config = &Arc::new(config.with_all_shards_by_default());
    let mut workers = prepare(config, disk, listeners, seed, now, 1)?.build();
    for worker in &mut workers {
        worker.limit_loads(threads_max, progress);
    }
    Ok(workers)
}

/// Like [`boot`], but leaves building the workers to their threads.
pub(super) fn prepare(
    config: &Arc<BrokerConfig>,
    disk: &dyn Disk,
    listeners: Vec<Listening>,
    seed: u64,
    now: Now,
    sync_threads: usize,
) -> Result<Prepared, StartError> {
    let mut traces = Traces::of_start(sync_threads);
    let surveyed = survey(config, disk, listeners, seed, now, &mut traces);
    let (node, metadata) = surveyed.inspect_err(|_| traces.remove(disk))?;
    let image = metadata.image();
    let configured = image
        .configs()
        .map(|(of, set)| (of.kind, &*of.name, &**set));
    let ignored = config::leftovers(configured).into_iter();
    for line in ignored.chain(metadata::leftover_quotas(image)) {
        warn!("{line}");
    }
    node.start(config, disk, Vec::new(), Some(metadata))
}

/// Reads the directories and the metadata log of a single controller, and checks them.
pub(super) fn survey(
    config: &Arc<BrokerConfig>,
    disk: &dyn Disk,
    listeners: Vec<Listening>,
    seed: u64,
    now: Now,
    traces: &mut Traces,
) -> Result<(Node, MetadataLog), StartError> {
    let is_unreachable =
        !config.controller_listeners.is_empty() && listeners.len() == config.listeners.len();
    let node = Node::survey(config, disk, None, listeners, seed, traces)?;
    let metadata = MetadataLog::read(config, disk, node.home.id, &node.identity, now)?;
    check_against_metadata(config, disk, &node, &metadata)?;
    if is_unreachable {
        check_alone(config, metadata.image())?;
    }
    Ok((node, metadata))
}

/// A controller without a listener would fence running brokers without their knowing, and keep stopped ones out.
fn check_alone(config: &BrokerConfig, image: &metadata::Image) -> Result<(), StartError> {
    let mut brokers = image.brokers();
    match brokers.find(|broker| broker.id != config.node_id) {
        Some(broker) => Err(StartError(format!(
            "cannot open the controller listener (see above), which broker {} needs",
            broker.id
        ))),
        None => Ok(()),
    }
}

// -- log directories

/// A log directory that is ours.
pub(super) struct Directory {
    pub(super) path: PathBuf,
    pub(super) id: Uuid,
    pub(super) cluster_id: String,
    /// It has a `meta.properties`: a broker of this cluster has used it.
    pub(super) is_formatted: bool,
    /// `meta.properties` says who it is.
    is_identified: bool,
    /// It cannot be written, and stays offline until the next start.
    pub(super) is_failed: bool,
    /// The last stop was a clean one.
    pub(super) clean: bool,
    /// What the replay of its journals could not finish.
    pub(super) pending: Pending,
    /// What its checkpoint files say, by their names.
    pub(super) checkpoints: SortedMap<&'static str, OffsetCheckpoint>,
    /// Those files, which are repaired once nothing prevents the start.
    stored_checkpoints: Vec<StoredCheckpoint>,
}

impl Directory {
    /// A repair gives the checkpoints their copies back, whose absence shows that side files may be outdated.
    pub(super) fn repair_checkpoints(&self, disk: &dyn Disk) {
        side_files::reconcile(disk, &self.path, &self.stored_checkpoints, LOG_STARTS);
        for checkpoint in &self.stored_checkpoints {
            checkpoint.repair(disk);
        }
    }

    /// What its checkpoints say of a partition.
    pub(super) fn remembered(&self, topic: &str, index: PartitionIndex) -> Remembered {
        let key = (topic.to_string(), index.0);
        let known = |name| {
            self.checkpoints[name]
                .get(&key)
                .copied()
                .unwrap_or(Offset(0))
        };
        Remembered {
            recovery_point: known(RECOVERY_POINTS),
            log_start: known(LOG_STARTS),
            high_watermark: known(HIGH_WATERMARKS),
            cleaned: known(CLEANED),
            clean: self.clean,
        }
    }
}

/// What looking has left in the log directories.
#[derive(Default)]
pub(super) struct Traces {
    directories: Vec<PathBuf>,
    locks: Vec<PathBuf>,
    /// The journals are not replayed either.
    is_dry_run: bool,
    /// How many segments a replay syncs at once.
    sync_threads: usize,
}

impl Traces {
    pub(super) fn of_start(sync_threads: usize) -> Traces {
        Traces {
            sync_threads,
            ..Traces::default()
        }
    }

    pub(super) fn of_dry_run() -> Traces {
        Traces {
            is_dry_run: true,
            ..Traces::default()
        }
    }

    /// The broker does not start: they are as before.
    pub(super) fn remove(&self, disk: &dyn Disk) {
        for lock in &self.locks {
            let _ = disk.unlink(lock);
        }
        for directory in self.directories.iter().rev() {
            let _ = disk.remove_directory(directory);
        }
    }
}

/// The directory that holds the metadata log, which may be none of the log directories.
pub(super) struct MetadataHome {
    pub(super) id: Uuid,
    /// It needs a `meta.properties` of its own.
    is_to_be_identified: bool,
    /// A `meta.properties` is anywhere: it is known of which cluster the metadata are.
    pub(super) is_known: bool,
}

/// Checks that the log directories and the metadata log belong together.
fn check_against_metadata(
    config: &BrokerConfig,
    disk: &dyn Disk,
    node: &Node,
    metadata: &MetadataLog,
) -> Result<(), StartError> {
    if !metadata.is_new() && !node.home.is_known {
        let path = config.metadata_log_dir.display();
        return Err(StartError(format!("{path}: {}", Refused::NoIdentity)));
    }
    let (id, mut partitions) = (config.node_id, metadata.image().partitions());
    if !config.is_broker()
        && let Some((topic, index, _)) =
            partitions.find(|(.., partition)| partition.replicas.contains(&id))
    {
        return Err(StartError(format!(
            "node {id} has a replica of {}-{index}: keep process.roles=broker,controller until its replicas have \
             moved to other brokers",
            topic.name
        )));
    }
    for directory in node
        .directories
        .iter()
        .filter(|directory| !directory.is_failed)
    {
        let partitions = list_partitions(disk, directory)?;
        let refused = if metadata.is_new() {
            Refused::NoMetadata
        } else if !directory.is_formatted {
            Refused::Unformatted
        } else {
            check_metadata_is_current(config, disk, directory, &partitions, metadata)?;
            continue;
        };
        if let Some(path) = find_unknown_log(disk, &partitions, metadata.image())? {
            return Err(StartError(format!("{}: {refused}", path.display())));
        }
    }
    Ok(())
}

/// Takes the log directories and reads what they say of themselves. Directories that no broker has used yet
/// become those of the cluster with this id, or of a new one.
pub(super) fn look_at_directories(
    config: &BrokerConfig,
    disk: &dyn Disk,
    cluster_id: Option<&str>,
    random: &mut Random,
    traces: &mut Traces,
) -> Result<(Vec<Directory>, MetadataHome), StartError> {
    let mut failed = Vec::new();
    let mut fail = |path: &PathBuf, error: io::Error| {
        let is_needed = failed.len() + 1 == config.log_dirs.len()
            || *path == config.metadata_log_dir && config.is_controller();
        if is_needed {
            return Err(at(path, &error));
        }
        error!(
            "log directory {} is offline until the next start: {error}",
            path.display()
        );
        failed.push(path.clone());
        Ok(())
    };
    let mut locked = Vec::new();
    for path in &config.log_dirs {
        let result = make_directories(disk, path, &mut traces.directories)
            .and_then(|()| lock(disk, path, &mut traces.locks));
        match result {
            Ok(()) => locked.push(path.clone()),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                return Err(in_use(config, path));
            }
            Err(error) => fail(path, error)?,
        }
    }
    let mut unfinished = SortedMap::new();
    if !traces.is_dry_run {
        // This restores what a crash has taken from the segments, before anything reads them.
        for (path, result) in locked
            .iter()
            .zip(journal::replay(disk, &locked, traces.sync_threads))
        {
            match result {
                Ok((replayed, pending)) => {
                    log_replay(path, &replayed);
                    unfinished.insert(path.clone(), pending);
                }
                Err(error) => fail(path, error)?,
            }
        }
    }
    let mut metas = Vec::new();
    for path in &config.log_dirs {
        metas.push(match failed.contains(path) {
            true => None,
            false => read_identity(disk, path)?,
        });
    }
    let home = &config.metadata_log_dir;
    let apart = match config.log_dirs.contains(home) {
        true => None,
        false => read_identity(disk, home)?,
    };
    let known: Vec<MetaProperties> = metas.iter().chain([&apart]).flatten().cloned().collect();
    metadata::check_directories(&known, config.node_id)
        .map_err(|refused| StartError(refused.to_string()))?;
    let cluster_id = match (known.first(), cluster_id) {
        (Some(meta), _) => meta.cluster_id.clone(),
        (None, Some(id)) => id.to_owned(),
        (None, None) => Uuid::from_random(random.bytes()).to_string(),
    };
    let mut directories: Vec<Directory> = Vec::new();
    let home_index = config.log_dirs.iter().position(|path| path == home);
    let home_id = home_index.and_then(|index| metas[index].as_ref()?.directory_id);
    for (path, meta) in config.log_dirs.iter().zip(metas) {
        let mut id = meta.as_ref().and_then(|meta| meta.directory_id);
        // No controller registers an id twice. The metadata log's directory keeps it, because the quorum names it.
        let is_taken =
            |id: &mut Uuid| Some(*id) == home_id || directories.iter().any(|other| other.id == *id);
        if path != home && id.take_if(is_taken).is_some() {
            warn!(
                "log directory {} gets a new directory.id: another log directory has the same",
                path.display()
            );
        }
        let is_failed = failed.contains(path);
        let (mut checkpoints, mut stored_checkpoints) = (SortedMap::new(), Vec::new());
        for (name, if_missing) in [
            (RECOVERY_POINTS, IfMissing::Reset),
            (LOG_STARTS, IfMissing::Restore),
            (CLEANED, IfMissing::Reset),
            (HIGH_WATERMARKS, IfMissing::Restore),
        ] {
            if is_failed {
                checkpoints.insert(name, OffsetCheckpoint::new());
                continue;
            }
            let stored = StoredCheckpoint::read(disk, path.join(name), if_missing)
                .map_err(|error| at(&path.join(name), &error))?;
            checkpoints.insert(name, stored.offsets());
            stored_checkpoints.push(stored);
        }
        directories.push(Directory {
            id: id.unwrap_or_else(|| Uuid::from_random(random.bytes())),
            cluster_id: cluster_id.clone(),
            is_formatted: meta.is_some(),
            is_identified: id.is_some(),
            checkpoints,
            stored_checkpoints,
            is_failed,
            clean: false,
            pending: unfinished.remove(path).unwrap_or_default(),
            path: path.clone(),
        });
    }
    let among = directories.iter().find(|it| it.path == *home);
    let said = among
        .map(|it| it.id)
        .or_else(|| apart.and_then(|meta| meta.directory_id));
    let log = home.join(metadata::DIRECTORY);
    let (id, is_to_be_identified) = match said {
        Some(id) => (id, false),
        // The first release gave it none: the log knows it by the first log directory's.
        None if has_segments(disk, &log).map_err(|error| at(&log, &error))? => {
            (directories[0].id, false)
        }
        None => (Uuid::from_random(random.bytes()), true),
    };
    let home = MetadataHome {
        id,
        is_to_be_identified,
        is_known: !known.is_empty(),
    };
    Ok((directories, home))
}

/// The `meta.properties` of a directory, if it has one.
fn read_identity(disk: &dyn Disk, path: &Path) -> Result<Option<MetaProperties>, StartError> {
    let text = files::read_if_there(disk, &path.join(MetaProperties::NAME))
        .map_err(|error| at(path, &error))?;
    let meta = text.map(|text| {
        MetaProperties::parse(&String::from_utf8_lossy(&text)).map_err(|fault| {
            StartError(format!(
                "{}: {fault}; restore that file, or replace the disk if other nodes have its data",
                path.display()
            ))
        })
    });
    meta.transpose()
}

/// Writes `meta.properties` where it is missing or does not say which directory it is in.
pub(super) fn write_identities(
    config: &BrokerConfig,
    disk: &dyn Disk,
    directories: &[Directory],
    home: &MetadataHome,
) -> Result<(), StartError> {
    let write = |path: &Path, id: Uuid| {
        let meta = MetaProperties {
            cluster_id: directories[0].cluster_id.clone(),
            node_id: config.node_id,
            directory_id: Some(id),
        };
        fence::write_identity(disk, path, &meta.format()).map_err(|error| at(path, &error))
    };
    for directory in directories
        .iter()
        .filter(|it| !it.is_identified && !it.is_failed)
    {
        write(&directory.path, directory.id)?;
        if home.is_known && !directory.is_formatted {
            warn!(
                "formatted {} as a new log directory: if its disk is not mounted, mount it and \
                 restart this node",
                directory.path.display()
            );
        }
    }
    if home.is_to_be_identified {
        let path = &config.metadata_log_dir;
        make_directories(disk, path, &mut Vec::new()).map_err(|error| at(path, &error))?;
        write(path, home.id)?;
    }
    Ok(())
}

/// mkdir -p, durably. Notes the directories that it has made.
pub(super) fn make_directories(
    disk: &dyn Disk,
    path: &Path,
    made: &mut Vec<PathBuf>,
) -> io::Result<()> {
    let parent = path.parent().map(|parent| match parent {
        here if here.as_os_str().is_empty() => Path::new("."),
        parent => parent,
    });
    match disk.create_directory(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => return Ok(()),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            make_directories(disk, parent.ok_or(error)?, made)?;
            disk.create_directory(path)?;
        }
        result => result?,
    }
    made.push(path.to_owned());
    parent.map_or(Ok(()), |parent| disk.sync_directory(parent))
}

/// Takes the lock, which stays taken as long as the process lives: the file is never closed. Notes the
/// file if it was not there.
fn lock(disk: &dyn Disk, path: &Path, made: &mut Vec<PathBuf>) -> io::Result<()> {
    let is_there = disk.list(path)?.iter().any(|entry| entry.name == LOCK);
    let file = path.join(LOCK);
    let locked = match disk.lock(&file) {
        // A full disk may refuse even an empty file. Without this checkpoint, logs are only compacted once more.
        Err(error) if !is_there && store::is_disk_full(&error) => {
            let renamed = disk.rename(&path.join(CLEANED), &file);
            renamed.map_err(|_| error).and_then(|()| disk.lock(&file))
        }
        locked => locked,
    };
    std::mem::forget(locked?);
    if !is_there {
        made.push(file);
    }
    Ok(())
}

fn log_replay(path: &Path, replayed: &Replayed) {
    if let Some(warning) = &replayed.warning {
        warn!("{warning}");
    }
    if replayed.journals > 0 {
        info!(
            segments = replayed.segments,
            bytes = replayed.bytes,
            invalid_blocks = replayed.invalid_blocks,
            "replayed the journals of {}",
            path.display()
        );
    }
}

fn in_use(config: &BrokerConfig, path: &Path) -> StartError {
    let or_twice = if config.log_dirs.len() == 1 {
        ""
    } else {
        ", or log.dirs names it twice"
    };
    StartError(format!(
        "{} is in use by another broker{or_twice} (its .lock is held): stop that one, or set log.dirs to \
         another directory",
        path.display()
    ))
}

/// Notes where the last stop was clean. The markers go: from here on, only a clean stop makes them anew.
/// Returns them as they were.
pub(super) fn take_markers(
    disk: &dyn Disk,
    directories: &mut [Directory],
) -> Result<Vec<(PathBuf, Vec<u8>)>, StartError> {
    let mut markers = Vec::new();
    for directory in directories
        .iter_mut()
        .filter(|directory| !directory.is_failed)
    {
        let fault = |error: io::Error| at(&directory.path, &error);
        let path = directory.path.join(CleanShutdown::NAME);
        if let Some(text) = files::read_if_there(disk, &path).map_err(fault)? {
            disk.unlink(&path).map_err(fault)?;
            disk.sync_directory(&directory.path).map_err(fault)?;
            directory.clean = true;
            markers.push((path, text));
        }
    }
    Ok(markers)
}

/// The broker does not start after all.
pub(super) fn put_back(disk: &dyn Disk, markers: &[(PathBuf, Vec<u8>)]) {
    for (path, text) in markers {
        if let Err(error) = files::replace(disk, path, text) {
            warn!("{}: {error}", path.display());
        }
    }
}

// -- who we are

pub(super) fn endpoints(config: &BrokerConfig, advertised: &[Endpoint]) -> Vec<metadata::Endpoint> {
    let named = config.listeners.iter().zip(advertised);
    named
        .map(|(listener, at)| endpoint(config, &listener.name, &at.host, at.port))
        .collect()
}

/// Where the controller listens, or would: Kafka wants to know an address of every voter, and keeps the one in the
/// log when it takes the directory over.
pub(super) fn controller_endpoints(
    config: &BrokerConfig,
    advertised: &[Endpoint],
) -> Vec<metadata::Endpoint> {
    let opened = advertised.iter().skip(config.listeners.len());
    let named = config.advertised_controller_listeners.iter();
    let mut all: Vec<_> = named
        .enumerate()
        .map(|(at, told)| match opened.clone().nth(at) {
            Some(open) => endpoint(config, &told.name, &open.host, open.port),
            None => endpoint(config, &told.name, &told.host, told.port),
        })
        .collect();
    if all.is_empty() {
        all.push(endpoint(config, "CONTROLLER", "localhost", 9093));
    }
    all
}

fn endpoint(config: &BrokerConfig, name: &str, host: &str, port: u16) -> metadata::Endpoint {
    let listener = config
        .listener_specs()
        .iter()
        .find(|listener| listener.name == name);
    metadata::Endpoint {
        name: name.into(),
        host: host.into(),
        port,
        security_protocol: listener
            .map(|listener| listener.protocol)
            .unwrap_or_default()
            .id(),
    }
}

// -- partitions

/// `<topic>-<partition>.<32 hex>-future`, where a copy is made that is to take the partition's place.
pub(super) fn parse_future_directory(name: &str) -> Option<(&str, PartitionIndex)> {
    let (partition, _) = name.strip_suffix("-future")?.rsplit_once('.')?;
    parse_partition_directory(partition)
}

/// `<topic>-<partition>`.
pub(super) fn parse_partition_directory(name: &str) -> Option<(&str, PartitionIndex)> {
    let (topic, index) = name.rsplit_once('-')?;
    metadata::check_topic_name(topic).ok()?;
    let is_number = !index.is_empty() && index.bytes().all(|byte| byte.is_ascii_digit());
    is_number
        .then(|| index.parse().ok())
        .flatten()
        .map(|index| (topic, PartitionIndex(index)))
}

pub(super) fn at(path: &Path, error: &io::Error) -> StartError {
    let path = path.display();
    StartError(match error.kind() {
        ErrorKind::PermissionDenied => format!(
            "{path}: permission denied: let the user that runs the broker write there (chown), or \
             set log.dirs to another directory"
        ),
        ErrorKind::StorageFull => format!("{path}: the disk is full: make room"),
        _ => format!("{path}: {error}"),
    })
}
