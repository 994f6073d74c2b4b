//! Where the logs of a broker lie.

use crate::config::BrokerConfig;
use crate::sorted::SortedSet;
use crate::types::{PartitionIndex, Uuid};
use std::path::{Path, PathBuf};

/// The log directories of this broker, in the order of `log.dirs`.
#[derive(Clone, Debug)]
pub struct Placement {
    /// Path and id of each.
    pub log_dirs: Vec<(PathBuf, Uuid)>,
}

impl Placement {
    /// The index of a log directory by its id; nothing for the ids that name none.
    pub fn find(&self, id: Uuid) -> Option<usize> {
        self.log_dirs.iter().position(|(_, known)| *known == id)
    }

    /// The index of the innermost log directory that has `path`.
    pub(crate) fn log_dir_of(&self, path: &Path) -> Option<usize> {
        let containing =
            (0..self.log_dirs.len()).filter(|at| path.starts_with(&self.log_dirs[*at].0));
        containing.max_by_key(|at| self.log_dirs[*at].0.as_os_str().len())
    }

    /// `<log dir>/<topic>-<partition>`.
    pub fn partition_directory(
        &self,
        log_dir: usize,
        topic: &str,
        index: PartitionIndex,
    ) -> PathBuf {
        self.log_dirs[log_dir].0.join(format!("{topic}-{index}"))
    }
}

/// The log directory for a new partition: where the fewest are, as in Kafka, but for those that are cordoned or have
/// failed.
pub fn emptiest(crowds: &[usize], config: &BrokerConfig, failed: &SortedSet<usize>) -> usize {
    let cordoned = &config.cordoned_log_dirs;
    let dirs = (0..crowds.len()).filter(|log_dir| !failed.contains(log_dir));
    let open = dirs.clone().filter(|log_dir| !cordoned.contains(log_dir));
    // It may have been assigned just before the last one was cordoned.
    let least = open.min_by_key(|log_dir| crowds[*log_dir]);
    least.or_else(|| dirs.min()).unwrap_or(0)
}
