//! What keeps a node from founding or taking over a cluster by mistake. Apache Kafka is protected by its separate format step.
//!
//! A node that Millstream has run before keeps starting with the settings that it had, and warns of them.

use super::StartError;
use super::dry_run::check_writable;
use super::format::directories;
use super::preflight::has_metadata_log;
use super::temporary_dirs::resolve;
use crate::cluster::StoredMetadata;
use crate::config::{BrokerConfig, hazards, misspelled_founding_setting};
use crate::metadata::{self, LOG_REPORTS, MetaProperties};
use crate::quorum::JOURNAL_NAME;
use crate::shard::RECOVERY_POINTS;
use crate::store::checkpoints::read_checkpoint_copy;
use crate::store::reserve;
use crate::sys::Files;
use std::path::{Path, PathBuf};

const AUTO_FORMAT: &str = "millstream.auto.format.enable";

/// Changes no file.
///
/// # Errors
/// Why the node must not start.
pub(super) fn check(config: &BrokerConfig) -> Result<(), StartError> {
    let hazards = hazards(config);
    if !hazards.is_empty() && !has_run_before(config) {
        return Err(StartError(hazards.join(". ")));
    }
    for hazard in hazards {
        warn!("{hazard}");
    }
    if let Some((name, meant)) = misspelled_founding_setting(config)
        && !has_metadata_log(config)
        && !has_run_before(config)
    {
        return Err(StartError(format!(
            "{name:?} is not a known property, and {meant} is not set, so this node could start empty or found a \
             cluster of its own: correct the name, or remove the setting"
        )));
    }
    check_mounts(config)?;
    if config.value(AUTO_FORMAT) == Some("false")
        && let Some(directory) = unformatted(config).next()
    {
        return Err(StartError(format!(
            "{} has no {}: mount its disk or, if the disk is new, start once with --override {AUTO_FORMAT}=true",
            directory.display(),
            MetaProperties::NAME
        )));
    }
    Ok(())
}

/// Whether the node's directories have anything that only Millstream writes.
fn has_run_before(config: &BrokerConfig) -> bool {
    let log = config.metadata_log_dir.join(metadata::DIRECTORY);
    let has_copy =
        |root: &PathBuf| read_checkpoint_copy(&Files, &root.join(RECOVERY_POINTS)).is_some();
    let has_registered = || {
        let image = StoredMetadata::newest_image(config, &Files);
        let own = image.broker(config.node_id);
        own.is_some_and(|broker| broker.features.iter().any(|(name, ..)| name == LOG_REPORTS))
    };
    [JOURNAL_NAME, reserve::NAME]
        .iter()
        .any(|name| log.join(name).exists())
        || config.log_dirs.iter().any(has_copy)
        || has_registered()
}

/// The directories that the start would format, with their links resolved. One that it cannot write is offline instead.
fn unformatted(config: &BrokerConfig) -> impl Iterator<Item = PathBuf> {
    directories(config).into_iter().filter_map(|directory| {
        let has_identity = directory.join(MetaProperties::NAME).try_exists().ok()?;
        let directory = resolve(directory).filter(|_| !has_identity)?;
        check_writable(directory.ancestors().find(|path| path.exists())?).ok()?;
        Some(directory)
    })
}

/// Refuses to format a directory below a mount point of `/etc/fstab` on which nothing is mounted.
pub(super) fn check_mounts(config: &BrokerConfig) -> Result<(), StartError> {
    for directory in unformatted(config) {
        let tables = ["/etc/fstab", "/proc/self/mountinfo"].map(std::fs::read_to_string);
        if let [Ok(fstab), Ok(mountinfo)] = tables
            && let Some(point) = unmounted_point(&directory, &fstab, &mountinfo)
        {
            return Err(StartError(format!(
                "{} is not formatted, and /etc/fstab names a file system for {} that is not mounted: mount it, or \
                 remove that entry",
                directory.display(),
                point.display()
            )));
        }
    }
    Ok(())
}

/// The formats are those of fstab(5) and proc_pid_mountinfo(5). A mount closer to the directory makes an outer one irrelevant.
fn unmounted_point(directory: &Path, fstab: &str, mountinfo: &str) -> Option<PathBuf> {
    let innermost = |table: &str, column: usize| {
        let lines = table
            .lines()
            .filter(|line| !line.trim_start().starts_with('#'));
        let points = lines.filter_map(|line| line.split_whitespace().nth(column));
        points
            .map(|point| PathBuf::from(point.replace("\\040", " ")))
            .filter(|point| point.parent().is_some() && directory.starts_with(point))
            .max_by_key(|point| point.iter().count())
    };
    let wanted = innermost(fstab, 1)?;
    let is_mounted = innermost(mountinfo, 4).is_some_and(|point| point.starts_with(&wanted));
    (!is_mounted).then_some(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_below_an_unmounted_fstab_entry_is_recognized() {
        let fstab = "# /dev/sdd /srv xfs\nUUID=1 / ext4 defaults\n/dev/sdb /mnt/a/ xfs nofail\n\
                     /dev/sdc /mnt/b\\040c xfs nofail\n/swap none swap sw";
        let mountinfo = "20 1 8:1 / /mnt rw - ext4 /dev/sda1 rw\n21 1 8:2 / /mnt/a rw - xfs /dev/sdb rw\n\
                         22 1 8:3 / /mnt/b\\040c/inner rw - xfs /dev/sde rw";
        for (directory, expected) in [
            ("/mnt/a/kafka", None),
            ("/mnt/b c/kafka", Some("/mnt/b c")),
            ("/mnt/b c/inner/kafka", None),
            ("/mnt/b cd", None),
            ("/srv/kafka", None),
        ] {
            let found = unmounted_point(Path::new(directory), fstab, mountinfo);
            assert_eq!(found, expected.map(PathBuf::from), "{directory}");
        }
    }
}
