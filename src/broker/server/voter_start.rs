//! Reads a voter's files at start-up, without changing them.
//!
//! With a journal that belongs to a quorum, only the snapshot that it names is read. Otherwise the metadata log is read
//! whole, as Apache Kafka or a single controller has left it, because this node may have to found the quorum from it.

use super::boot::{StartError, at, parse_partition_directory};
use super::member::Node;
use super::metadata_log::read_state;
use crate::config::{BrokerConfig, VoterConfig};
use crate::io::Disk;
use crate::metadata::{self, Endpoint, QuorumState, Refused, State};
use crate::quorum::{Format, FoundLog, JOURNAL_END_NAME, JOURNAL_NAME, Journal, Seed};
use crate::random::Random;
use crate::store::files;
use crate::types::{NodeId, Offset, Uuid};
use std::path::Path;

/// What this node's voter starts from; `None` if it has none.
pub(super) fn read(
    config: &BrokerConfig,
    disk: &dyn Disk,
    node: &Node,
    seed: u64,
) -> Result<Option<Seed>, StartError> {
    let Some(voter) = config.voter() else {
        return Ok(None);
    };
    let path = config.metadata_log_dir.join(metadata::DIRECTORY);
    let (journal, state, mut found) = read_files(config, disk, &path, node.home.id)
        .map_err(|why| StartError(format!("{}: {why}", path.display())))?;
    if state.position.end > Offset(0) && !node.home.is_known {
        return Err(StartError(format!(
            "{}: {}",
            config.metadata_log_dir.display(),
            Refused::NoIdentity
        )));
    }
    for directory in node
        .directories
        .iter()
        .filter(|directory| !directory.is_failed)
    {
        let entries = disk
            .list(&directory.path)
            .map_err(|error| at(&directory.path, &error))?;
        let mut partitions = entries
            .iter()
            .filter(|entry| entry.is_directory && entry.name != metadata::DIRECTORY);
        found.has_partitions |=
            partitions.any(|entry| parse_partition_directory(&entry.name).is_some());
    }
    // Another sequence than that of the node's other ids.
    let mut random = Random::new(!seed);
    Ok(Some(Seed {
        config: voter.clone(),
        node: config.node_id,
        directory: node.home.id,
        endpoints: endpoints(config.node_id, voter, &node.identity.controller_endpoints),
        incarnation: node.identity.incarnation,
        journal,
        state,
        found,
        random: Box::new(move || random.draw()),
    }))
}

/// Who has written the metadata log of a controller's node.
pub(super) enum Owner {
    /// The directory is new. It names a voter if it was formatted with `--standalone`.
    Nobody {
        has_voter: bool,
    },
    SingleController,
    /// A voter that has yet to found or join a quorum, and knows no voters.
    NewVoter,
    Quorum,
}

/// Files that cannot be read count as a single controller's, whose start reports the error.
pub(super) fn owner(config: &BrokerConfig, disk: &dyn Disk) -> Owner {
    let path = config.metadata_log_dir.join(metadata::DIRECTORY);
    let read = || {
        let quorum_state = read_quorum_state(disk, &path).ok()?;
        let journal = read_journal(disk, &path, quorum_state.as_ref()).ok()?;
        if journal.as_ref().and_then(Journal::snapshot).is_some() {
            return Some(Owner::Quorum);
        }
        let state = read_state(disk, &path).ok()?.state;
        let voters = stored_voters(&state, quorum_state);
        let has_voter = !voters.is_empty();
        Some(if voters.len() > 1 {
            Owner::Quorum
        } else if state.position.end > Offset(0) {
            Owner::SingleController
        } else if journal.is_none() {
            Owner::Nobody { has_voter }
        } else if has_voter {
            Owner::Quorum
        } else {
            Owner::NewVoter
        })
    };
    read().unwrap_or(Owner::SingleController)
}

fn read_quorum_state(disk: &dyn Disk, path: &Path) -> Result<Option<QuorumState>, String> {
    let text = files::read_if_there(disk, &path.join(QuorumState::NAME))
        .map_err(|error| error.to_string())?;
    text.map(|text| QuorumState::parse(&String::from_utf8_lossy(&text)))
        .transpose()
        .map_err(|fault| format!("{fault}; {REJOIN}"))
}

/// As in Kafka, a static voter is reached at its address in `controller.quorum.voters`.
fn endpoints(node: NodeId, voter: &VoterConfig, advertised: &[Endpoint]) -> Vec<Endpoint> {
    let mut endpoints = advertised.to_vec();
    if let Some((_, address)) = voter.static_voters.iter().find(|(id, _)| *id == node)
        && let Some(endpoint) = endpoints
            .iter_mut()
            .find(|endpoint| endpoint.name == voter.listener)
    {
        (endpoint.host, endpoint.port) = (address.host.clone(), address.port);
    }
    endpoints
}

fn read_files(
    config: &BrokerConfig,
    disk: &dyn Disk,
    path: &Path,
    directory: Uuid,
) -> Result<(Option<Journal>, State, FoundLog), String> {
    let read = |path: &Path| files::read_if_there(disk, path).map_err(|error| error.to_string());
    let quorum_state = read_quorum_state(disk, path)?;
    let journal = read_journal(disk, path, quorum_state.as_ref())?
        .filter(|journal| journal.belongs_to(config.node_id, directory));
    let mut found = FoundLog {
        insync_replicas_min: config.topic_defaults.insync_replicas_min,
        ..FoundLog::default()
    };
    if let Some(position) = journal.as_ref().and_then(Journal::snapshot) {
        let name = metadata::snapshot_name(position);
        let damaged = |why: String| format!("{name}: {why}; {REJOIN}");
        let bytes =
            read(&path.join(&name))?.ok_or_else(|| damaged("the file is missing".into()))?;
        let state =
            State::from_snapshot(&bytes, position).map_err(|fault| damaged(fault.to_string()))?;
        metadata::check_features(&state).map_err(|refused| refused.to_string())?;
        return Ok((journal, state, found));
    }
    let log = read_state(disk, path).map_err(|fault| fault.to_string())?;
    let state = log.state;
    if state.image.metadata_version() > 0 {
        metadata::check_features(&state).map_err(|refused| refused.to_string())?;
    }
    found.bootstrap =
        read(&config.metadata_log_dir.join(metadata::BOOTSTRAP_FILE))?.or(log.bootstrap);
    if let Some(bytes) = found
        .bootstrap
        .as_ref()
        .filter(|_| state.image.metadata_version() == 0)
    {
        let records = metadata::read_bootstrap(bytes).map_err(|fault| fault.to_string())?;
        metadata::check_bootstrap(&records).map_err(|refused| refused.to_string())?;
        found.format = if state.quorum.voters.is_some() {
            Format::InitialVoters
        } else {
            Format::Bootstrap
        };
    }
    found.epoch = quorum_state.as_ref().map_or(0, |state| state.epoch);
    found.voters = stored_voters(&state, quorum_state);
    Ok((journal, state, found))
}

/// The voters of the quorum that wrote the log, or that the directory was formatted for.
fn stored_voters(state: &State, quorum_state: Option<QuorumState>) -> Vec<NodeId> {
    match (
        &state.quorum.voters,
        quorum_state.and_then(|state| state.voters),
    ) {
        (Some(voters), _) => voters.iter().map(|voter| voter.id).collect(),
        (None, Some(voters)) if !voters.is_empty() => voters,
        (None, _) => state
            .image
            .controllers()
            .map(|controller| controller.id)
            .collect(),
    }
}

const REJOIN: &str = "if a majority of the other voters is intact, remove this directory and start again, and the quorum refills it; \
                      otherwise run `millstream cluster recover`";

/// The journal, unless another program has continued the log since.
fn read_journal(
    disk: &dyn Disk,
    path: &Path,
    quorum_state: Option<&QuorumState>,
) -> Result<Option<Journal>, String> {
    let Some(bytes) =
        files::read_if_there(disk, &path.join(JOURNAL_NAME)).map_err(|error| error.to_string())?
    else {
        return Ok(None);
    };
    let mut journal =
        Journal::parse(&bytes).ok_or_else(|| format!("{JOURNAL_NAME} is damaged: {REJOIN}"))?;
    if let Ok(end) = files::read_whole(disk, &path.join(JOURNAL_END_NAME)) {
        journal.check_end(&end);
    }
    Ok(Some(journal).filter(|journal| !journal.is_superseded(quorum_state)))
}

/// A single controller reads only the metadata log, which after a crash of a voter may lack committed batches.
pub(super) fn check_journal_is_exported(
    disk: &dyn Disk,
    path: &Path,
    quorum_state: Option<&QuorumState>,
    log_end: Offset,
) -> Result<(), String> {
    match read_journal(disk, path, quorum_state)? {
        Some(journal) if journal.log_end() > log_end => Err(
            "this node was a voter of a quorum and did not shut down cleanly: start it with its former quorum settings, and stop it with SIGTERM".into(),
        ),
        _ => Ok(()),
    }
}
