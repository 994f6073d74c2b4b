//! The controller's directories: what they hold, and how the recovered metadata replaces it.
//!
//! The new log is complete in a staging directory before anything is set aside, and renaming it is the last step.
//! A directory's `meta.properties` changes only after the files of another cluster have been set aside. So a recovery
//! that is repeated after a crash never takes that cluster's files for this one's.

use super::source::{self, Replica, Source, entries};
use super::{RecoverError, at, metadata_copy};
use crate::config::BrokerConfig;
use crate::io::{Disk, Entry, File};
use crate::log::{self, FileKind};
use crate::metadata::{self, CleanShutdown, Image, MetaProperties, State};
use crate::random::Random;
use crate::shard::{CLEANED, HIGH_WATERMARKS, LOCK, LOG_STARTS, RECOVERY_POINTS};
use crate::sorted::SortedSet;
use crate::store::files;
use crate::store::journal::fence;
use crate::types::{NodeId, Offset, Uuid};
use millstream_formats::internal::ColdSort;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

#[derive(Debug)]
pub(super) struct Target {
    node: NodeId,
    /// `metadata.log.dir` first, then the rest of `log.dirs`.
    directories: Vec<Directory>,
    /// Makes the names of what is set aside unique.
    unique: u128,
    /// The names of this cluster's partition directories that are set aside.
    discarded: SortedSet<String>,
}

#[derive(Debug)]
struct Directory {
    path: PathBuf,
    /// Its id after the recovery.
    id: Uuid,
    identity: Option<MetaProperties>,
    /// It belongs to another cluster.
    is_foreign: bool,
    entries: Vec<Entry>,
}

impl Target {
    /// Looks at the directories. `cluster_id` is that of the brokers, if any are among the sources.
    pub(super) fn survey(
        config: &BrokerConfig,
        disk: &dyn Disk,
        cluster_id: Option<&str>,
        random: &mut Random,
    ) -> Result<Target, RecoverError> {
        let home = &config.metadata_log_dir;
        let others = config.log_dirs.iter().filter(|path| *path != home);
        let mut directories = Vec::new();
        for path in [home].into_iter().chain(others) {
            let entries = entries(disk, path).map_err(at(path))?;
            if entries.iter().any(|entry| entry.name == LOCK) {
                lock(disk, path)?;
            }
            let identity = source::read_identity(disk, path)?;
            let known = identity.as_ref();
            let id = known.and_then(|meta| meta.directory_id);
            directories.push(Directory {
                path: path.clone(),
                id: id.unwrap_or_else(|| Uuid::from_random(random.bytes())),
                is_foreign: known
                    .zip(cluster_id)
                    .is_some_and(|(meta, id)| meta.cluster_id != id),
                identity,
                entries,
            });
        }
        let identities: Vec<MetaProperties> = directories
            .iter()
            .filter(|directory| !directory.is_foreign)
            .filter_map(|directory| directory.identity.clone())
            .collect();
        metadata::check_directories(&identities, config.node_id)
            .map_err(|refused| RecoverError::Refused(refused.to_string()))?;
        Ok(Target {
            node: config.node_id,
            directories,
            unique: u128::from_be_bytes(random.bytes()),
            discarded: SortedSet::new(),
        })
    }

    /// Treats the directories as another cluster's whatever their id says, unless they have a log that `image` knows.
    pub(super) fn disown(&mut self, disk: &dyn Disk, image: &Image) -> Result<(), RecoverError> {
        for directory in &mut self.directories {
            let Some(identity) = directory.identity.clone() else {
                continue;
            };
            let replicas = source::read_as(disk, &directory.path, identity)?.replicas;
            let is_known = |replica: &Replica| image.topic_by_id(replica.id.topic).is_some();
            directory.is_foreign |= !replicas.iter().any(is_known);
        }
        Ok(())
    }

    /// The cluster that the directories say they belong to.
    pub(super) fn cluster_id(&self) -> Option<&str> {
        let mut directories = self.directories.iter();
        directories.find_map(|directory| Some(directory.identity.as_ref()?.cluster_id.as_str()))
    }

    /// The id that a directory has after the recovery.
    pub(super) fn directory_id(&self, path: &Path) -> Uuid {
        let directory = self
            .directories
            .iter()
            .find(|directory| directory.path == path);
        directory.map_or(metadata::UNASSIGNED_DIRECTORY, |directory| directory.id)
    }

    pub(super) fn metadata_directory_id(&self) -> Uuid {
        self.directories[0].id
    }

    pub(super) fn metadata_path(&self) -> PathBuf {
        self.directories[0].path.join(metadata::DIRECTORY)
    }

    fn staging_path(&self) -> PathBuf {
        files::stray_path(&self.metadata_path(), 0)
    }

    /// The metadata that an interrupted recovery has left.
    pub(super) fn staged(&self, disk: &dyn Disk) -> Option<State> {
        metadata_copy::read(disk, &self.staging_path(), Offset::MAX).ok()?
    }

    /// Whether the node is the controller of another cluster that other brokers have joined.
    pub(super) fn controls_other_brokers(&self, disk: &dyn Disk) -> bool {
        self.directories[0].is_foreign
            && metadata_copy::read(disk, &self.metadata_path(), Offset::MAX)
                .ok()
                .flatten()
                .is_some_and(|state| state.image.brokers().any(|broker| broker.id != self.node))
    }

    /// What the node still holds of this cluster.
    pub(super) fn sources(
        &self,
        disk: &dyn Disk,
        cluster_id: &str,
    ) -> Result<Vec<Source>, RecoverError> {
        self.directories
            .iter()
            .filter(|directory| !directory.is_foreign)
            .map(|directory| {
                source::read_as(disk, &directory.path, self.identity(directory, cluster_id))
            })
            .collect()
    }

    fn identity(&self, directory: &Directory, cluster_id: &str) -> MetaProperties {
        MetaProperties {
            cluster_id: cluster_id.to_owned(),
            node_id: self.node,
            directory_id: Some(directory.id),
        }
    }

    pub(super) fn discard_log(&mut self, replica: &Replica) {
        self.discarded
            .insert(format!("{}-{}", replica.topic, replica.id.index));
    }

    pub(super) fn sets_logs_aside(&self) -> bool {
        let foreign = self
            .directories
            .iter()
            .filter(|directory| directory.is_foreign);
        let mut entries = foreign.flat_map(|directory| &directory.entries);
        !self.discarded.is_empty() || entries.any(|entry| source::partition_of(entry).is_some())
    }

    /// The renames in order. The metadata log and `meta.properties` come last, since they show why the rest has to go.
    pub(super) fn set_aside(&self) -> Vec<(PathBuf, PathBuf)> {
        let mut paths = Vec::new();
        for directory in &self.directories {
            let entries = directory.entries.iter();
            let obsolete = entries.filter(|entry| {
                directory.is_obsolete(entry) || self.discarded.contains(&entry.name)
            });
            paths.extend(obsolete.map(|entry| directory.path.join(&entry.name)));
        }
        paths.cold_sort_by_key(|path| {
            (
                path.ends_with(MetaProperties::NAME),
                path.ends_with(metadata::DIRECTORY),
            )
        });
        let rename = |path: PathBuf| (path.clone(), files::stray_path(&path, self.unique));
        paths.into_iter().map(rename).collect()
    }

    pub(super) fn write(
        &self,
        disk: &dyn Disk,
        cluster_id: &str,
        state: &State,
    ) -> Result<(), RecoverError> {
        let mut locks = Vec::new();
        for Directory { path, .. } in &self.directories {
            create_directories(disk, path).map_err(at(path))?;
            locks.push(lock(disk, path)?);
        }
        let staging = self.staging_path();
        stage(disk, &staging, state).map_err(at(&staging))?;
        for (path, renamed) in self.set_aside() {
            files::set_aside(disk, &path, &renamed).map_err(at(&path))?;
        }
        for directory in &self.directories {
            let path = directory.path.join(MetaProperties::NAME);
            let text = self.identity(directory, cluster_id).format();
            fence::write_identity(disk, &directory.path, &text).map_err(at(&path))?;
        }
        let path = self.metadata_path();
        files::set_aside(disk, &staging, &path).map_err(at(&path))
    }
}

impl Directory {
    fn is_obsolete(&self, entry: &Entry) -> bool {
        let checkpoints = [RECOVERY_POINTS, LOG_STARTS, CLEANED, HIGH_WATERMARKS];
        match entry.name.as_str() {
            // Without the marker the node registers as a broker that may have lost records.
            metadata::DIRECTORY | CleanShutdown::NAME => true,
            MetaProperties::NAME => self.is_foreign || self.identity.is_none(),
            // A checkpoint goes with its checksummed copy.
            name if checkpoints.contains(&name.trim_end_matches(".tmp")) => self.is_foreign,
            _ => self.is_foreign && source::partition_of(entry).is_some(),
        }
    }
}

/// Leaves only the snapshot and an empty segment after it in the staging directory.
fn stage(disk: &dyn Disk, staging: &Path, state: &State) -> io::Result<()> {
    create_directories(disk, staging)?;
    let name = metadata::snapshot_name(state.position);
    files::replace(disk, &staging.join(&name), &state.snapshot())?;
    for entry in disk.list(staging)? {
        if entry.name != name {
            disk.unlink(&staging.join(entry.name))?;
        }
    }
    let segment = log::file_name(state.position.end, FileKind::Log);
    files::write_whole(disk, &staging.join(segment), &[])?;
    disk.sync_directory(staging)
}

/// `mkdir -p`, durably.
fn create_directories(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    if disk.list(path).is_ok() {
        return Ok(());
    }
    let parent = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    if let Some(parent) = parent {
        create_directories(disk, parent)?;
    }
    files::make_directory(disk, path)?;
    disk.sync_directory(parent.unwrap_or(Path::new(".")))
}

fn lock(disk: &dyn Disk, directory: &Path) -> Result<File, RecoverError> {
    disk.lock(&directory.join(LOCK)).map_err(|error| {
        if error.kind() != ErrorKind::WouldBlock {
            return at(directory)(error);
        }
        RecoverError::Refused(format!(
            "{} is in use (its {LOCK} is held): stop the controller first",
            directory.display()
        ))
    })
}
