//! Rebuilds the metadata log of a controller that has lost it, from what the brokers hold.
//!
//! ```text
//! log directories, running brokers -> Source -> plan -> Plan -> Plan::execute
//! ```
//!
//! The newest copy of the metadata is the base. Partition directories supply the topics that no copy knows, and log
//! ends decide the leaders. The result is one snapshot, which brokers load like any other.
//!
//! The lost controller may have committed changes that reached no copy, so:
//! - Epochs, metadata offsets and producer ids continue after a gap.
//! - A replica stays in the ISR only if its log ends where the leader's does.

mod election;
mod metadata_copy;
mod planner;
mod source;
mod target;
mod tiering;
mod topics;

pub use election::Outcome;
pub use planner::plan;
pub use source::{Origin, Replica, Source, read_directory};

use crate::io::Disk;
use crate::metadata::State;
use crate::types::{NodeId, PartitionIndex, Timestamp};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The inputs of [`plan`] besides the sources.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The wall clock.
    pub now: Timestamp,
    /// The seed of new directory ids and file names.
    pub seed: u64,
    /// Replaces the controller's metadata even if it is intact, or belongs to another cluster that has brokers. Also goes
    /// ahead if remote storage cannot be listed.
    pub force: bool,
}

/// A recovery that has not changed anything yet.
#[derive(Debug)]
pub struct Plan {
    /// The cluster.
    pub cluster_id: String,
    /// The node whose copy of the metadata is the base; `None` if only partition directories were found.
    pub base: Option<NodeId>,
    /// The recovered metadata.
    pub state: State,
    /// What survives of each partition.
    pub partitions: Vec<RecoveredPartition>,
    /// Registered brokers that are not among the sources, or not with all their log directories.
    pub unheard: Vec<NodeId>,
    /// What the sources cannot tell, and what is assumed instead.
    pub unknown: Vec<String>,
    target: target::Target,
}

/// A partition of the recovered metadata.
#[derive(Debug)]
pub struct RecoveredPartition {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition.
    pub index: PartitionIndex,
    /// The replica that leads, or will once its broker runs.
    pub leader: NodeId,
    /// Whether that replica has all acknowledged records.
    pub outcome: Outcome,
}

impl Plan {
    /// The files and directories that are renamed, with their new paths.
    pub fn set_aside(&self) -> Vec<(PathBuf, PathBuf)> {
        self.target.set_aside()
    }

    /// Writes the recovered metadata to the controller's disk. After a crash, plan and execute again.
    ///
    /// # Errors
    /// When the controller runs, or the disk fails.
    pub fn execute(&self, disk: &dyn Disk) -> Result<(), RecoverError> {
        self.target.write(disk, &self.cluster_id, &self.state)
    }
}

/// Why there is no recovery.
#[derive(Debug)]
pub enum RecoverError {
    /// The controller's metadata contains everything that the sources know.
    Intact {
        /// Its directory.
        path: PathBuf,
    },
    /// The sources or the configuration do not allow it. The text says what to do.
    Refused(String),
    /// A file could not be read or written.
    Io(PathBuf, std::io::Error),
}

impl fmt::Display for RecoverError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RecoverError::Intact { path } => write!(
                f,
                "{} is intact and no source has newer metadata: start the controller, or replace its metadata \
                 anyway with --force",
                path.display()
            ),
            RecoverError::Refused(reason) => f.write_str(reason),
            RecoverError::Io(path, error) => write!(f, "{}: {error}", path.display()),
        }
    }
}

impl std::error::Error for RecoverError {}

/// Attaches a path to an I/O error.
fn at(path: &Path) -> impl Fn(std::io::Error) -> RecoverError {
    move |error| RecoverError::Io(path.to_owned(), error)
}
