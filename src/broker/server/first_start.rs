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
use std::path::PathBuf;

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
    if let Some(sign) = config.sign_of_a_forgotten_quorum()
        && !has_metadata_log(config)
        && !has_run_before(config)
    {
        return Err(StartError(format!(
            "{sign}, but no quorum is configured, so this node would found a cluster of its own: list the cluster's \
             controllers in controller.quorum.voters, even if this node is the only one"
        )));
    }
    super::mounts::check(config)?;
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
