//! From log directories to workers: lock, identity, metadata, then every partition's log.
//!
//! First everything is looked at that could keep this broker from serving what is there, and nothing is
//! changed: a directory that is refused is left as it was. Then the order is Kafka's: the clean-shutdown
//! marker is removed before logs are opened, so that a crash from here on is a crash. The metadata log is
//! written last. A partition's directory is believed only if its topic id is the image's: others are set
//! aside as `-stray`, never deleted. Where no metadata says what the partitions are, nothing is set aside:
//! the start is refused.

use super::metadata_log::{MetadataLog, has_segments};
use super::recent_metadata::recent_batches;
use crate::api::{Endpoint, Identity};
use crate::config::{self, BrokerConfig, TopicConfig};
use crate::controller::Rules;
use crate::io::{Disk, Socket};
use crate::limits;
use crate::log::{self, OffsetCheckpoint};
use crate::metadata::{self, CleanShutdown, Image, MetaProperties, Refused};
use crate::server::{Progress, Worker};
use crate::shard::{
    CLEANED, Checkpoint, Checkpoints, Controller, ControllerSeed, EMFILE, FoundPartition,
    HIGH_WATERMARKS, Known, LOCK, LOG_STARTS, MissingPartition, Placement, RECOVERY_POINTS, Random,
    Shard, advice, emptiest, is_for_want_of_room, log_config, owner_of, topic_config,
};
use crate::sorted::{SortedMap, SortedSet};
use crate::store::{LoadFault, LogToLoad, Remembered, files, is_same_log};
use crate::types::{LeaderEpoch, Now, Offset, PartitionId, PartitionIndex, ShardId, TopicId, Uuid};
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

/// Opens the log directories and makes the workers. As many logs are loaded at once as is configured,
/// but no more than `threads_max`; `seed` is all the randomness of the broker; `progress` is kept up
/// to date.
///
/// # Errors
/// Whatever keeps the broker from serving what is there.
pub fn boot(
    config: &Arc<BrokerConfig>,
    disk: &dyn Disk,
    threads_max: usize,
    listeners: Vec<Listening>,
    seed: u64,
    now: Now,
    progress: &Progress,
) -> Result<Vec<Worker>, StartError> {
    let mut random = Random::new(seed);
    let advertised: Vec<Endpoint> = listeners.iter().map(|it| it.advertised.clone()).collect();
    let mut traces = Traces::default();
    let surveyed = survey(config, disk, &advertised, &mut random, now, &mut traces);
    let Survey {
        mut directories,
        home,
        metadata,
        inventory,
    } = surveyed.inspect_err(|_| traces.remove(disk))?;
    let placement = Placement {
        log_dirs: directories
            .iter()
            .map(|it| (it.path.clone(), it.id))
            .collect(),
    };
    let image = Arc::new(metadata.image().clone());
    let image_offset = metadata.last_offset();
    let configured = image
        .configs()
        .map(|(of, set)| (of.kind, &*of.name, &**set));
    let ignored = config::leftovers(configured).into_iter();
    for line in ignored.chain(metadata::leftover_quotas(&image)) {
        tracing::warn!("{line}");
    }
    let start_config = config;
    let config = &crate::shard::effective(config, &image);
    let markers = take_markers(disk, &mut directories)?;
    let opener = Opener {
        config,
        disk,
        placement: &placement,
        directories: &directories,
        image: &image,
        now,
        progress,
    };
    let threads = config.recovery_threads_per_dir as usize * directories.len();
    let threads = threads.min(threads_max);
    let open = || {
        inventory.make_way(disk)?;
        let opened = opener.open_partitions(&inventory.found, threads)?;
        tracing::info!(
            partitions = opened.found.len(),
            threads,
            "the logs are loaded"
        );
        write_identities(config, disk, &directories, &home)?;
        Ok((opened, metadata.open(start_config, disk, now)?))
    };
    // Nothing was appended to a log: those that were closed in order still are.
    let (opened, mut metadata) = open().inspect_err(|_| put_back(disk, &markers))?;
    let Opened {
        found,
        mut missing,
        beyond,
    } = opened;
    let tried = missing.len();
    missing.extend(beyond);
    metadata.missing = missing.iter().map(|it| it.id).collect();
    let image = match missing.is_empty() {
        true => image,
        false => Arc::new(
            (*image)
                .clone()
                .without_leaders(config.node_id, &metadata.missing),
        ),
    };
    inventory.clean_up(disk)?;
    let checkpoints = checkpoints(disk, &directories, &found, &missing)?;

    let identity = Arc::new(Identity {
        node: config.node_id,
        cluster_id: Arc::from(directories[0].cluster_id.as_str()),
        advertised,
        controller_epoch: metadata.epoch,
    });
    let mut metadata = Some(metadata);
    let mut checkpoints = Some(checkpoints);
    let mut sockets = Some(
        listeners
            .into_iter()
            .map(|it| it.socket)
            .collect::<Vec<_>>(),
    );
    let mut shards: Vec<(Shard, u64)> = (0..config.shards)
        .map(|id| {
            let controller = metadata.take().map(|metadata| {
                let rules = Rules {
                    cluster_id: identity.cluster_id.to_string(),
                    ..metadata.rules
                };
                let seed = random.draw();
                let recent = recent_batches(disk, &metadata.store);
                Controller::new(ControllerSeed {
                    seed,
                    rules,
                    ..metadata
                })
                .with_recent_batches(recent)
            });
            let shard = Shard::new(
                ShardId(id),
                config.clone(),
                (image.clone(), image_offset),
                placement.clone(),
                controller,
                checkpoints.take().unwrap_or_default(),
                random.draw(),
            );
            (shard, random.draw())
        })
        .collect();
    for partition in found {
        let owner = owner_of(partition.id, config.shards);
        shards[owner.0 as usize].0.adopt(partition);
    }
    for (at, partition) in missing.into_iter().enumerate() {
        if at == tried {
            let shards = shards.iter_mut();
            shards.for_each(|(shard, _)| shard.limit_partitions());
        }
        let owner = owner_of(partition.id, config.shards);
        shards[owner.0 as usize].0.miss(partition);
    }
    for (id, log_dir, copy) in inventory.moves(&image) {
        let owner = owner_of(id, config.shards);
        shards[owner.0 as usize]
            .0
            .resume_move(id, log_dir, Some(copy));
    }
    Ok(shards
        .into_iter()
        .map(|(shard, seed)| {
            let sockets = sockets.take().unwrap_or_default();
            Worker::new(shard, config.clone(), identity.clone(), sockets, seed)
        })
        .collect())
}

// -- log directories

/// A log directory that is ours.
pub(super) struct Directory {
    pub(super) path: PathBuf,
    pub(super) id: Uuid,
    pub(super) cluster_id: String,
    /// It has a `meta.properties`: a broker of this cluster has used it.
    is_formatted: bool,
    /// `meta.properties` says who it is.
    is_identified: bool,
    /// The last stop was a clean one.
    pub(super) clean: bool,
    /// What its checkpoint files say, by their names.
    pub(super) checkpoints: SortedMap<&'static str, OffsetCheckpoint>,
}

impl Directory {
    /// What they say of a partition.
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
}

impl Traces {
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

/// What this broker is to serve.
struct Survey {
    directories: Vec<Directory>,
    home: MetadataHome,
    metadata: MetadataLog,
    inventory: Inventory,
}

/// The directory that holds the metadata log, which may be none of the log directories.
pub(super) struct MetadataHome {
    id: Uuid,
    /// It needs a `meta.properties` of its own.
    is_to_be_identified: bool,
    /// A `meta.properties` is anywhere: it is known of which cluster the metadata are.
    is_known: bool,
}

/// Looks at everything that could keep this broker from serving what is there.
fn survey(
    config: &Arc<BrokerConfig>,
    disk: &dyn Disk,
    advertised: &[Endpoint],
    random: &mut Random,
    now: Now,
    traces: &mut Traces,
) -> Result<Survey, StartError> {
    let (directories, home) = look_at_directories(config, disk, None, random, traces)?;
    let identity = metadata::Identity {
        node: config.node_id,
        incarnation: Uuid::from_random(random.bytes()),
        endpoints: endpoints(config, advertised),
        controller_endpoints: controller_endpoints(config, advertised),
        rack: config.rack.clone(),
        log_dirs: directories.iter().map(|it| it.id).collect(),
        cordoned_log_dirs: Vec::new(),
    };
    let metadata = MetadataLog::read(config, disk, home.id, identity, now)?;
    if !metadata.is_new() && !home.is_known {
        let path = config.metadata_log_dir.display();
        return Err(StartError(format!("{path}: {}", Refused::NoIdentity)));
    }
    let mut inventory = Inventory::default();
    for (log_dir, directory) in directories.iter().enumerate() {
        let path = &directory.path;
        for entry in disk.list(path).map_err(|error| at(path, &error))? {
            if entry.is_directory && entry.name != metadata::DIRECTORY {
                let name = (log_dir, entry.name.as_str());
                inventory.judge(disk, &directories, &metadata, name, now)?;
            }
        }
    }
    Ok(Survey {
        directories,
        home,
        metadata,
        inventory,
    })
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
    let mut metas = Vec::new();
    for path in &config.log_dirs {
        make_directories(disk, path, &mut traces.directories).map_err(|error| at(path, &error))?;
        let is_alone = config.log_dirs.len() == 1;
        lock(disk, path, is_alone, &mut traces.locks)?;
        metas.push(read_identity(disk, path)?);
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
    let mut directories = Vec::new();
    for (path, meta) in config.log_dirs.iter().zip(metas) {
        let id = meta.as_ref().and_then(|meta| meta.directory_id);
        let mut checkpoints = SortedMap::new();
        for name in [RECOVERY_POINTS, LOG_STARTS, CLEANED, HIGH_WATERMARKS] {
            checkpoints.insert(name, read_checkpoint(disk, &path.join(name))?);
        }
        directories.push(Directory {
            id: id.unwrap_or_else(|| Uuid::from_random(random.bytes())),
            cluster_id: cluster_id.clone(),
            is_formatted: meta.is_some(),
            is_identified: id.is_some(),
            checkpoints,
            clean: false,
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
        MetaProperties::parse(&String::from_utf8_lossy(&text))
            .map_err(|fault| StartError(format!("{}: {fault}", path.display())))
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
        files::replace(
            disk,
            &path.join(MetaProperties::NAME),
            meta.format().as_bytes(),
        )
        .map_err(|error| at(path, &error))
    };
    for directory in directories.iter().filter(|it| !it.is_identified) {
        write(&directory.path, directory.id)?;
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
fn lock(
    disk: &dyn Disk,
    path: &Path,
    is_alone: bool,
    made: &mut Vec<PathBuf>,
) -> Result<(), StartError> {
    let or_twice = match is_alone {
        true => "",
        false => ", or log.dirs names it twice",
    };
    let entries = disk.list(path).map_err(|error| at(path, &error))?;
    let is_there = entries.iter().any(|entry| entry.name == LOCK);
    let file = path.join(LOCK);
    match disk.lock(&file) {
        Ok(held) => {
            std::mem::forget(held);
            if !is_there {
                made.push(file);
            }
            Ok(())
        }
        Err(error) if error.kind() == ErrorKind::WouldBlock => Err(StartError(format!(
            "{} is in use by another broker{or_twice} (its .lock is held): stop that one, or set log.dirs to \
             another directory",
            path.display()
        ))),
        Err(error) => Err(at(path, &error)),
    }
}

/// Notes where the last stop was clean. The markers go: from here on, only a clean stop makes them anew.
/// Returns them as they were.
pub(super) fn take_markers(
    disk: &dyn Disk,
    directories: &mut [Directory],
) -> Result<Vec<(PathBuf, Vec<u8>)>, StartError> {
    let mut markers = Vec::new();
    for directory in directories {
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
fn put_back(disk: &dyn Disk, markers: &[(PathBuf, Vec<u8>)]) {
    for (path, text) in markers {
        if let Err(error) = files::replace(disk, path, text) {
            tracing::warn!("{}: {error}", path.display());
        }
    }
}

/// A checkpoint; one that is missing or damaged counts as empty, as in Kafka: its entries are only
/// ever a help.
fn read_checkpoint(disk: &dyn Disk, path: &Path) -> Result<OffsetCheckpoint, StartError> {
    let Some(text) = files::read_if_there(disk, path).map_err(|error| at(path, &error))? else {
        return Ok(OffsetCheckpoint::new());
    };
    let parsed = std::str::from_utf8(&text).ok().and_then(log::parse_offsets);
    Ok(parsed.unwrap_or_else(|| {
        tracing::warn!("{} is damaged and counts as empty", path.display());
        OffsetCheckpoint::new()
    }))
}

// -- who we are

pub(super) fn endpoints(config: &BrokerConfig, advertised: &[Endpoint]) -> Vec<metadata::Endpoint> {
    let named = config.listeners.iter().zip(advertised);
    named
        .map(|(listener, at)| endpoint(&listener.name, &at.host, at.port))
        .collect()
}

/// Where the controller listens, or would: Kafka wants to know an address of every voter, and keeps the one in the
/// log when it takes the directory over.
fn controller_endpoints(config: &BrokerConfig, advertised: &[Endpoint]) -> Vec<metadata::Endpoint> {
    let opened = advertised.iter().skip(config.listeners.len());
    let named = config.advertised_controller_listeners.iter();
    let mut all: Vec<_> = named
        .enumerate()
        .map(|(at, told)| match opened.clone().nth(at) {
            Some(open) => endpoint(&told.name, &open.host, open.port),
            None => endpoint(&told.name, &told.host, told.port),
        })
        .collect();
    if all.is_empty() {
        all.push(endpoint("CONTROLLER", "localhost", 9093));
    }
    all
}

fn endpoint(name: &str, host: &str, port: u16) -> metadata::Endpoint {
    const PLAINTEXT: i16 = 0;
    metadata::Endpoint {
        name: name.into(),
        host: host.into(),
        port,
        security_protocol: PLAINTEXT,
    }
}

// -- partitions

/// A partition that is there, or is not for want of room.
type Tried = Result<FoundPartition, MissingPartition>;

struct Opener<'a> {
    config: &'a BrokerConfig,
    disk: &'a dyn Disk,
    placement: &'a Placement,
    directories: &'a [Directory],
    image: &'a Image,
    now: Now,
    progress: &'a Progress,
}

/// A partition to be opened.
struct ToOpen {
    id: PartitionId,
    topic: Arc<str>,
    config: Arc<TopicConfig>,
    log_dir: usize,
    path: PathBuf,
    epoch: LeaderEpoch,
    replicas: usize,
    /// This broker leads it.
    is_led: bool,
    /// It has a directory.
    is_there: bool,
}

/// What the directories in the log directories are, and what is to be done about them.
#[derive(Default)]
struct Inventory {
    /// Which partition lies in which log directory.
    found: SortedMap<PartitionId, usize>,
    /// Directories of topics that are gone, and their new names.
    strays: Vec<(PathBuf, PathBuf)>,
    /// Directories that a crash has left without their topic's id.
    unnamed: Vec<(PathBuf, TopicId)>,
    /// Directories that were being deleted.
    deleted: Vec<PathBuf>,
    /// Copies that were being made in that log directory, of topics by their names.
    copies: Vec<(String, PartitionIndex, usize, PathBuf)>,
}

impl Inventory {
    /// Judges one directory, by its log directory and name, and its topic id.
    fn judge(
        &mut self,
        disk: &dyn Disk,
        directories: &[Directory],
        metadata: &MetadataLog,
        (log_dir, name): (usize, &str),
        now: Now,
    ) -> Result<(), StartError> {
        let path = directories[log_dir].path.join(name);
        if name.ends_with("-delete") {
            self.deleted.push(path);
            return Ok(());
        }
        if let Some((topic, index)) = parse_future_directory(name) {
            self.copies.push((topic.into(), index, log_dir, path));
            return Ok(());
        }
        if name.ends_with("-stray") || name.ends_with("-future") {
            return Ok(());
        }
        let Some((topic, index)) = parse_partition_directory(name) else {
            // What file systems keep at the root of a volume: lost+found, .snapshot, .Trash-0.
            if name == "lost+found" || name.starts_with('.') {
                return Ok(());
            }
            return Err(StartError(format!(
                "{} is not a partition's directory: move it out of log.dirs, which is for logs only, or \
                 set log.dirs to a new directory below this one",
                path.display()
            )));
        };
        let text = files::read_if_there(disk, &path.join(files::PARTITION_METADATA));
        let text = text.map_err(|error| at(&path, &error))?.unwrap_or_default();
        // A new partition is in use before its id is on disk, so a power loss may leave a directory without
        // one. It belongs to the topic of that name: the directory of a deleted topic is renamed, durably,
        // before another topic can have the name.
        let image = metadata.image();
        let by_name = || image.topic(topic).map(|topic| topic.id);
        let stored = log::parse_partition_metadata(&String::from_utf8_lossy(&text));
        let id = stored.or_else(by_name);
        let known = id.and_then(|id| image.partition(id, index));
        match (id, known) {
            (Some(id), Some((known, _))) if *known.name == *topic => {
                if stored.is_none() {
                    self.unnamed.push((path.clone(), id));
                }
                let id = PartitionId { topic: id, index };
                match self.found.insert(id, log_dir) {
                    None => Ok(()),
                    Some(other) => {
                        let kept = directories[other].path.join(name);
                        let renamed = name_of_twin(disk, id, &kept, &path)?;
                        self.found.insert(id, other);
                        self.strays.push((path, renamed));
                        Ok(())
                    }
                }
            }
            _ => {
                let refused = if metadata.is_new() {
                    Some(Refused::NoMetadata)
                } else if !directories[log_dir].is_formatted {
                    Some(Refused::Unformatted)
                } else {
                    None
                };
                if let Some(refused) = refused
                    && has_segments(disk, &path).map_err(|error| at(&path, &error))?
                {
                    return Err(StartError(format!("{}: {refused}", path.display())));
                }
                let unique = Random::new(now.wall.0 as u64 ^ hash(name)).bytes();
                let renamed = files::stray_path(&path, u128::from_be_bytes(unique));
                self.strays.push((path, renamed));
                Ok(())
            }
        }
    }

    /// Brings the directories into order that others may take the names of.
    fn make_way(&self, disk: &dyn Disk) -> Result<(), StartError> {
        for (path, id) in &self.unnamed {
            let text = log::partition_metadata_text(*id);
            files::note(disk, &path.join(files::PARTITION_METADATA), text.as_bytes())
                .map_err(|error| at(path, &error))?;
        }
        for (path, renamed) in &self.strays {
            let to = renamed.file_name().unwrap_or_default().display();
            tracing::warn!("{} belongs to no topic: renamed to {to}", path.display());
            disk.rename(path, renamed)
                .map_err(|error| at(path, &error))?;
        }
        Ok(())
    }

    /// Removes what was being deleted.
    fn clean_up(&self, disk: &dyn Disk) -> Result<(), StartError> {
        for path in &self.deleted {
            files::remove_directory_with_files(disk, path).map_err(|error| at(path, &error))?;
        }
        Ok(())
    }

    /// The partitions that were moving to another log directory, with its index and the copy there.
    fn moves(self, image: &Image) -> impl Iterator<Item = (PartitionId, usize, PathBuf)> {
        let copies = self.copies.into_iter();
        copies.filter_map(move |(topic, index, log_dir, path)| {
            let topic = image.topic(&topic)?.id;
            let id = PartitionId { topic, index };
            self.found.contains_key(&id).then_some((id, log_dir, path))
        })
    }
}

/// What became of the partitions.
struct Opened {
    found: Vec<FoundPartition>,
    /// Those that the disk had no room for, or the process no file: the shards go on trying.
    missing: Vec<MissingPartition>,
    /// Those beyond the files that the process may open.
    beyond: Vec<MissingPartition>,
}

impl Opener<'_> {
    /// Opens every partition that the image gives this broker; makes those that are not there.
    fn open_partitions(
        &self,
        found: &SortedMap<PartitionId, usize>,
        threads: usize,
    ) -> Result<Opened, StartError> {
        let mut all: Vec<ToOpen> = Vec::new();
        let mut crowds = vec![0; self.directories.len()];
        found.values().for_each(|log_dir| crowds[*log_dir] += 1);
        for (topic, index, partition) in self.image.partitions() {
            let me = self.config.node_id;
            let Some(place) = partition.replicas.iter().position(|id| *id == me) else {
                continue;
            };
            let id = PartitionId {
                topic: topic.id,
                index,
            };
            let log_dir = found.get(&id).copied().unwrap_or_else(|| {
                let assigned = partition.directories.get(place).copied();
                // In place of a log directory that has failed there may be a new one.
                let log_dir = { self.placement.find(assigned.unwrap_or_default()) }
                    .unwrap_or_else(|| emptiest(&crowds, self.config, &SortedSet::new()));
                crowds[log_dir] += 1;
                log_dir
            });
            let path = self
                .placement
                .partition_directory(log_dir, &topic.name, index);
            let config = match all.last() {
                Some(before) if before.id.topic == topic.id => before.config.clone(),
                _ => Arc::new(topic_config(self.config, self.image, &topic.name)),
            };
            all.push(ToOpen {
                id,
                topic: topic.name.clone(),
                config,
                log_dir,
                path,
                epoch: partition.leader_epoch,
                replicas: partition.replicas.len(),
                is_led: partition.leader == me,
                is_there: found.contains_key(&id),
            });
        }
        self.progress.expect(all.len());
        let files = self.disk.open_files_max();
        let others = limits::FILES_BESIDE_PARTITIONS + 8 * usize::from(self.config.shards);
        let rest = match files.saturating_sub(others) {
            enough if all.len() <= enough => Vec::new(),
            max => {
                tracing::error!(
                    "{} partitions and {files} open files: {} partitions stay offline. Raise the limit of \
                     open files (ulimit -n, LimitNOFILE= of a systemd unit) and start again",
                    all.len(),
                    all.len() - max
                );
                // Without their coordinators groups would stand still.
                all.sort_by_key(|it| !it.topic.starts_with("__"));
                all.split_off(max)
            }
        };
        let mut led = Vec::new();
        let mut opened = Opened {
            found: Vec::with_capacity(all.len()),
            missing: Vec::new(),
            beyond: Vec::new(),
        };
        for (one, tried) in all
            .iter()
            .zip(side_by_side(&all, threads, |it| self.open_one(it))?)
        {
            match tried {
                Ok(mut found) => {
                    let log = &mut found.opened.log;
                    if one.is_led && log.lead(one.epoch) {
                        let path = one.path.join(files::LEADER_EPOCHS);
                        led.push((path, log.epochs().text()));
                    }
                    opened.found.push(found);
                }
                Err(missing) => opened.missing.push(missing),
            }
        }
        // Not before all logs are there: a start that ends here leaves them as they were.
        side_by_side(&led, threads, |(path, text)| {
            match files::note(self.disk, path, text.as_bytes()) {
                Err(error) if !is_for_want_of_room(&error) => Err(at(path, &error)),
                _ => Ok(()),
            }
        })?;
        let why = io::Error::from_raw_os_error(EMFILE);
        let rest = rest.iter().map(|one| self.missing(one, &why));
        opened.beyond.extend(rest);
        Ok(opened)
    }

    /// A partition that is not there, and what the checkpoints say of it.
    fn missing(&self, one: &ToOpen, why: &io::Error) -> MissingPartition {
        let known = self.remembered(one);
        MissingPartition {
            id: one.id,
            topic: one.topic.clone(),
            log_dir: one.log_dir,
            directory: one.path.clone(),
            remembered: Remembered {
                // One that never was keeps no stop from being a clean one.
                clean: known.clean || !one.is_there,
                ..known
            },
            why: why.to_string(),
        }
    }

    fn remembered(&self, one: &ToOpen) -> Remembered {
        self.directories[one.log_dir].remembered(&one.topic, one.id.index)
    }

    /// Opens a partition's log; one that there is no room for does not keep the others from being served.
    fn open_one(&self, one: &ToOpen) -> Result<Tried, StartError> {
        let fault = match self.open_log(one) {
            Ok(found) => {
                self.progress.opened();
                return Ok(Ok(found));
            }
            Err(fault) => fault,
        };
        match fault {
            LoadFault::Io(error) if is_for_want_of_room(&error) => {
                let advice = advice(&error);
                tracing::error!("{} is offline: {advice}", one.path.display());
                Ok(Err(self.missing(one, &error)))
            }
            LoadFault::Io(error) => Err(at(&one.path, &error)),
            fault => Err(StartError(format!("{}: {fault}", one.path.display()))),
        }
    }

    fn open_log(&self, one: &ToOpen) -> Result<FoundPartition, LoadFault> {
        let known = self.remembered(one);
        let remembered = Remembered {
            clean: known.clean && one.is_there,
            ..known
        };
        let load = LogToLoad {
            directory: one.path.clone(),
            topic: one.id.topic,
            config: log_config(self.config, &one.config, one.id),
            remembered,
            is_replicated: one.replicas > 1,
            cut: None,
            now: self.now.wall,
        };
        Ok(FoundPartition {
            id: one.id,
            topic: one.topic.clone(),
            config: one.config.clone(),
            log_dir: one.log_dir,
            directory: one.path.clone(),
            opened: load.run(self.disk)?,
            high_watermark: remembered.high_watermark,
            epoch: one.epoch,
            replicas: one.replicas,
        })
    }
}

/// Does the same with all of them, on so many threads at once.
fn side_by_side<T: Sync, R: Send>(
    all: &[T],
    threads: usize,
    each: impl Fn(&T) -> Result<R, StartError> + Sync,
) -> Result<Vec<R>, StartError> {
    if threads <= 1 || all.len() <= 1 {
        return all.iter().map(&each).collect();
    }
    let share = all.len().div_ceil(threads);
    std::thread::scope(|scope| {
        let each = &each;
        let parts: Vec<_> = all
            .chunks(share)
            .map(|part| scope.spawn(move || part.iter().map(each).collect::<Result<Vec<_>, _>>()))
            .collect();
        let mut done = Vec::with_capacity(all.len());
        for part in parts {
            done.extend(part.join().expect("loading does not panic")?);
        }
        Ok(done)
    })
}

/// Two directories are of one partition. Where it was about to move from one to the other they hold the same log, and
/// one is set aside under that name.
pub(super) fn name_of_twin(
    disk: &dyn Disk,
    id: PartitionId,
    kept: &Path,
    twin: &Path,
) -> Result<PathBuf, StartError> {
    if is_same_log(disk, kept, twin).map_err(|error| at(twin, &error))? {
        return Ok(files::stray_path(twin, u128::from_be_bytes(id.topic.0)));
    }
    let parent = |path: &Path| path.parent().unwrap_or(path).display().to_string();
    let name = kept.file_name().unwrap_or_default().display();
    Err(StartError(format!(
        "{name} is in {} and in {}: move one of the two out of log.dirs",
        parent(kept),
        parent(twin)
    )))
}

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

/// What the checkpoints are to say from now on. A file that says more of a log than holds is corrected now, and so
/// is one that speaks of a topic that is gone: what is appended from here on would be taken for durable, and a topic
/// of that name that is made next would lose what lies before its start.
fn checkpoints(
    disk: &dyn Disk,
    directories: &[Directory],
    found: &[FoundPartition],
    missing: &[MissingPartition],
) -> Result<Checkpoints, StartError> {
    type Found = fn(&FoundPartition) -> Option<Offset>;
    let checkpoint = |name, of_found: Found, of_missing: fn(&Remembered) -> Offset| {
        let mut known = vec![Known::new(); directories.len()];
        let there = found.iter();
        let there = there.map(|it| (it.log_dir, &it.topic, it.id.index, of_found(it)));
        let not_there = missing.iter().map(|it| {
            let offset = some(of_missing(&it.remembered));
            (it.log_dir, &it.topic, it.id.index, offset)
        });
        for (log_dir, topic, index, offset) in there.chain(not_there) {
            if let Some(offset) = offset {
                known[log_dir].insert((topic.clone(), index.0), offset);
            }
        }
        let checkpoint = Checkpoint::new(name, known);
        correct(disk, directories, &checkpoint)?;
        Ok(checkpoint)
    };
    Ok(Checkpoints::new(
        checkpoint(
            RECOVERY_POINTS,
            |it| Some(it.opened.recovery_point),
            |it| it.recovery_point,
        )?,
        checkpoint(LOG_STARTS, start_behind_segment, |it| it.log_start)?,
        checkpoint(CLEANED, |it| some(it.opened.log.cleaned()), |it| it.cleaned)?,
        checkpoint(
            HIGH_WATERMARKS,
            |it| some(it.high_watermark.min(it.opened.log.log_end())),
            |it| it.high_watermark,
        )?,
    ))
}

/// An offset that says something.
fn some(offset: Offset) -> Option<Offset> {
    (offset > Offset(0)).then_some(offset)
}

/// Where a log begins, if that is not where its first segment does.
fn start_behind_segment(partition: &FoundPartition) -> Option<Offset> {
    let log = &partition.opened.log;
    let first = log.segments().next().expect("a log has a segment");
    (log.log_start() > first.base).then(|| log.log_start())
}

fn correct(
    disk: &dyn Disk,
    directories: &[Directory],
    checkpoint: &Checkpoint,
) -> Result<(), StartError> {
    for (log_dir, directory) in directories.iter().enumerate() {
        let mut on_disk = directory.checkpoints[checkpoint.name()].iter();
        let is_wrong = on_disk.any(|((topic, index), offset)| {
            let known = checkpoint
                .known(log_dir)
                .get(&(topic.as_str().into(), *index));
            *offset > known.copied().unwrap_or(Offset(0))
        });
        if is_wrong {
            let path = directory.path.join(checkpoint.name());
            files::replace(disk, &path, checkpoint.text(log_dir).as_bytes())
                .map_err(|error| at(&path, &error))?;
        }
    }
    Ok(())
}

/// FNV-1a, to tell names apart.
fn hash(name: &str) -> u64 {
    name.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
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
