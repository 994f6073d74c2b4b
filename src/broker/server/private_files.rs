//! Takes other users' access to the records and secrets that Apache Kafka or an earlier release has stored.
//!
//! Closing a partition's directory closes all its files. The log directory itself keeps its mode, and so do entries with
//! foreign names: it may be a directory that others need, such as a volume's root.

use super::boot::parse_partition_directory;
use super::format::directories;
use crate::config::BrokerConfig;
use crate::metadata::BOOTSTRAP_FILE;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

const OTHERS: u32 = 0o007;

/// A failure prevents no start: only an entry's owner may change its mode.
pub(super) fn close_to_others(config: &BrokerConfig) {
    for directory in directories(config) {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        let own = entries.filter(|it| may_be_private(&it.file_name().to_string_lossy()));
        let failures = own.filter_map(|it| Some((close(&it.path()).err()?, it.path())));
        if let Some((error, path)) = failures.last() {
            warn!(
                "other users may be able to read {}: {error}",
                path.display()
            );
        }
    }
}

fn may_be_private(name: &str) -> bool {
    let prefixes = ["millstream.", "remote-cache-", BOOTSTRAP_FILE];
    parse_partition_directory(name).is_some()
        || prefixes.iter().any(|it| name.starts_with(it))
        || ["-delete", "-future", "-stray"]
            .iter()
            .any(|it| name.ends_with(it))
}

fn close(path: &Path) -> io::Result<()> {
    // What cannot be looked at is reported by whatever opens it.
    match fs::metadata(path).map(|it| it.permissions().mode()) {
        Ok(mode) if mode & OTHERS != 0 => {
            fs::set_permissions(path, Permissions::from_mode(mode & !OTHERS))
        }
        _ => Ok(()),
    }
}
