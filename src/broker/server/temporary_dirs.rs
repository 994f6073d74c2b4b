//! Warns of log directories that a cleaner of temporary files may empty, and refuses those that vanish with the process.

use super::StartError;
use super::format::directories;
use crate::config::BrokerConfig;
use std::path::{Path, PathBuf};

pub(super) const TEMPORARY_ROOTS: [&str; 2] = ["/tmp", "/var/tmp"];
/// Begins the name of the directory that systemd mounts there for a unit with `PrivateTmp=yes`.
const PRIVATE_PREFIX: &str = "systemd-private-";

#[derive(PartialEq, Debug)]
enum Hazard {
    Cleaned(&'static str),
    Private(&'static str),
}

/// Changes no file.
///
/// # Errors
/// A directory is in a private `/tmp` or `/var/tmp`.
pub(super) fn check(config: &BrokerConfig) -> Result<(), StartError> {
    let mountinfo = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    for directory in directories(config).into_iter().filter_map(resolve) {
        let path = directory.display();
        match hazard(&directory, &mountinfo) {
            Some(Hazard::Private(root)) => {
                return Err(StartError(format!(
                    "{path} is in a private {root}, which systemd deletes with all records whenever the service stops \
                     (PrivateTmp=yes): set log.dirs and metadata.log.dir to a lasting directory, such as one below \
                     /var/lib/millstream"
                )));
            }
            Some(Hazard::Cleaned(root)) => warn!(
                "{path} is in {root}, where a cleaner or a reboot may remove files: keep records that matter in another \
                 directory"
            ),
            None => {}
        }
    }
    Ok(())
}

/// The absolute path without links, also if its end does not exist yet.
pub(super) fn resolve(directory: &Path) -> Option<PathBuf> {
    let directory = std::path::absolute(directory).ok()?;
    let existing = directory.ancestors().find(|path| path.exists())?;
    let rest = directory.strip_prefix(existing).ok()?;
    Some(existing.canonicalize().ok()?.iter().chain(rest).collect())
}

/// The format of `mountinfo` is that of proc_pid_mountinfo(5).
fn hazard(directory: &Path, mountinfo: &str) -> Option<Hazard> {
    let root = (TEMPORARY_ROOTS.into_iter()).find(|root| directory.starts_with(root))?;
    let mounts = mountinfo.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(3);
        let (source, point) = (fields.next()?, fields.next()?);
        Some((source, PathBuf::from(point.replace("\\040", " "))))
    });
    let mut hazard = Some(Hazard::Cleaned(root));
    // A later mount hides the earlier ones at and below its mount point.
    for (source, point) in mounts.filter(|(_, point)| directory.starts_with(point)) {
        let is_private = source.split('/').any(|it| it.starts_with(PRIVATE_PREFIX));
        hazard = match point.starts_with(root) {
            true if is_private => Some(Hazard::Private(root)),
            // Cleaners do not enter a volume.
            true if point != Path::new(root) => None,
            true => Some(Hazard::Cleaned(root)),
            false => hazard,
        };
    }
    hazard
}
