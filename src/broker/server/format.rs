//! Formats new log directories as `kafka-storage format` does in Kafka's images: with a cluster id and SCRAM users.
//!
//! Only a node whose directories are all new is formatted. A `meta.properties` in any other would defeat the checks
//! against lost disks and foreign partitions.

use super::boot::{StartError, at, make_directories};
use crate::config::BrokerConfig;
use crate::config::environment::{ClusterId, Format};
use crate::io::Disk;
use crate::metadata::{self, MetaProperties};
use crate::store::files;
use crate::sys::Files;
use crate::wire::{MetadataRecord, UserScramCredentialRecord};
use millstream_auth::sasl::ClientConfig;
use std::io::ErrorKind;
use std::path::Path;

/// Formats the node's directories if they are new, and otherwise checks their cluster id.
///
/// # Errors
/// They cannot be written, or belong to another cluster.
pub fn format_storage(config: &BrokerConfig, format: &Format) -> Result<(), StartError> {
    let disk = &Files;
    let directories = directories(config);
    if !directories.iter().all(|path| is_new(disk, path)) {
        return check_storage(config, format);
    }
    super::mounts::check(config)?;
    let write = |directory: &Path, name: &str, bytes: &[u8]| {
        make_directories(disk, directory, &mut Vec::new())
            .and_then(|()| files::replace(disk, &directory.join(name), bytes))
            .map_err(|error| at(directory, &error))
    };
    // The users come first: after a crash in between, the directories are still new.
    if config.is_controller() && !format.scram_users.is_empty() {
        let bytes = bootstrap_file(&format.scram_users);
        write(&config.metadata_log_dir, metadata::BOOTSTRAP_FILE, &bytes)?;
    } else if logs_in_to_voters_by_scram(config) {
        // Only unformatted voters refuse to found a quorum in which none of them could log in.
        return Ok(());
    }
    if let Some(ClusterId { id, variable, .. }) = &format.cluster_id {
        let meta = MetaProperties {
            cluster_id: id.clone(),
            node_id: config.node_id,
            directory_id: None,
        };
        for directory in directories {
            write(directory, MetaProperties::NAME, meta.format().as_bytes())?;
        }
        info!("formatted the log directories for cluster {id}, from {variable}");
    }
    Ok(())
}

/// The part of [`format_storage`] that writes nothing.
///
/// # Errors
/// The directories belong to another cluster.
pub fn check_storage(config: &BrokerConfig, format: &Format) -> Result<(), StartError> {
    match &format.cluster_id {
        Some(id) => check_cluster_id(&Files, &directories(config), id),
        None => Ok(()),
    }
}

pub(super) fn directories(config: &BrokerConfig) -> Vec<&Path> {
    let mut directories: Vec<&Path> = config.log_dirs.iter().map(|path| &**path).collect();
    if !config.log_dirs.contains(&config.metadata_log_dir) {
        directories.push(&config.metadata_log_dir);
    }
    directories
}

/// Whether no broker has used the directory, and it has neither a metadata log nor a partition.
fn is_new(disk: &dyn Disk, path: &Path) -> bool {
    match disk.list(path) {
        Ok(entries) => entries.iter().all(|entry| {
            if entry.is_directory {
                entry.name == "lost+found" || entry.name.starts_with('.')
            } else {
                entry.name != MetaProperties::NAME
            }
        }),
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}

fn logs_in_to_voters_by_scram(config: &BrokerConfig) -> bool {
    let mechanism = config.value("sasl.mechanism.controller.protocol");
    let mechanism = mechanism.unwrap_or_default().trim().to_ascii_uppercase();
    config.voter().is_some() && mechanism.starts_with("SCRAM")
}

/// Files that cannot be read are left to the start, which reports them.
fn check_cluster_id(
    disk: &dyn Disk,
    directories: &[&Path],
    expected: &ClusterId,
) -> Result<(), StartError> {
    let stored = directories.iter().find_map(|directory| {
        let bytes = files::read_whole(disk, &directory.join(MetaProperties::NAME)).ok()?;
        let meta = MetaProperties::parse(&String::from_utf8_lossy(&bytes)).ok()?;
        Some((directory.display(), meta.cluster_id))
    });
    let Some((directory, stored)) = stored.filter(|(_, stored)| *stored != expected.id) else {
        return Ok(());
    };
    let ClusterId { id, variable, .. } = expected;
    let mismatch = format!("{variable} is {id}, but {directory} belongs to cluster {stored}");
    if expected.must_match {
        return Err(StartError(format!(
            "{mismatch}: correct or remove the variable, or mount another volume"
        )));
    }
    warn!("{mismatch}, and keeps that id");
    Ok(())
}

fn bootstrap_file(users: &[ClientConfig]) -> Vec<u8> {
    let mut records = metadata::bootstrap_features();
    for (name, mechanism, credential) in users.iter().filter_map(ClientConfig::scram_credential) {
        records.push(MetadataRecord::UserScramCredential(
            UserScramCredentialRecord {
                name: name.into(),
                mechanism: mechanism.id(),
                salt: credential.salt.into(),
                stored_key: credential.stored_key.into(),
                server_key: credential.server_key.into(),
                iterations: credential.iterations,
            },
        ));
    }
    metadata::write_bootstrap(&records)
}
