//! Finds out by experiment whether the file system of a log directory ignores case.

use crate::config::BrokerConfig;
use crate::store::letter_case::swap_case;
use std::fs;
use std::path::Path;

/// The file that shows how an empty directory treats names. Kafka ignores it if a crash leaves it behind.
const PROBE: &str = ".millstream.case";

/// Whether this node is a broker with such a log directory. It may create a file for a moment.
pub(super) fn ignores_case(config: &BrokerConfig) -> bool {
    let mut log_dirs = config.log_dirs.iter().flat_map(std::path::absolute);
    config.is_broker() && log_dirs.any(|path| is_ignored_in(&path))
}

/// A directory that does not exist yet takes after its parent. `false` if nothing tells.
fn is_ignored_in(directory: &Path) -> bool {
    let mut ancestors = directory.ancestors();
    let Some((directory, entries)) = ancestors.find_map(|it| Some((it, fs::read_dir(it).ok()?)))
    else {
        return false;
    };
    let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let names = Vec::from_iter(names);
    let exists = |name: &str| directory.join(name).symlink_metadata().is_ok();
    let mut others = names.iter().map(|name| swap_case(name));
    if let Some(other) = others.find(|other| !names.contains(other)) {
        return exists(&other);
    }
    let probe = directory.join(PROBE);
    let is_created = fs::write(&probe, []).is_ok();
    let is_ignored = is_created && exists(&swap_case(PROBE));
    let _ = fs::remove_file(probe);
    is_ignored
}
