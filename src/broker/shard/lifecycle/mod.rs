//! How partitions come and go: a new image opens and deletes logs, failures take them offline, and a stop closes them.

mod failure;
mod file_watch;
mod install;
mod install_turns;
mod missing;
mod missing_disks;
mod opening;
mod placing;
mod reopen;
mod review;
mod settings;
pub(crate) mod shard_moves;
mod snapshots;
mod stalled_installs;
mod stop;
mod strays;
mod superseded;
mod unserved;

pub use install::FoundPartition;
pub(crate) use install::Install;
pub use missing::MissingPartition;
pub(crate) use opening::{LogCounts, open_replicas_max};
pub use settings::effective;
pub use strays::FoundDirectory;

use crate::config::TopicConfig;
use crate::log::LogConfig;
use crate::metadata::Image;
use crate::sorted::SortedMap;
use file_watch::FileWatch;
use install_turns::InstallTurns;
use missing::Missing;
use opening::Opening;
use review::Review;
use settings::{Common, Resolved};
use stalled_installs::InstallWatch;
use strays::Inventory;
use unserved::Unserved;

#[derive(Default)]
pub(super) struct Lifecycle {
    installs: SortedMap<u64, Install>,
    pub(super) install_watch: InstallWatch,
    pub(super) file_watch: FileWatch,
    pub(super) missing: Missing,
    unserved: Unserved,
    opening: Opening,
    pub(super) install_turns: Option<InstallTurns>,
    pub(super) review: Option<Box<Review>>,
    resolved: Resolved,
    /// Partitions whose directories the start has found, until the first image says which are this broker's.
    found: Inventory,
    /// The last image of the broker's previous process, until the first of this one (shard 0).
    known_image: Image,
    /// What its partitions' topics have set.
    topic_configs: Common<TopicConfig>,
    /// What that means for its partitions' logs.
    log_configs: Common<LogConfig>,
}
