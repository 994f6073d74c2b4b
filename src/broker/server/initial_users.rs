//! The SCRAM users that a voter accepts until it has caught up.
//!
//! SCRAM credentials are in the metadata log, which a voter gets only from voters that have logged in to it. Its
//! controller listeners therefore accept its own login, for a voter that was erased or has missed a new password, and
//! the users of `kafka-storage format --add-scram`, for a new quorum. The current metadata replaces both.

use super::StartError;
use super::metadata_log::read_state;
use crate::config::{BrokerConfig, InitialUsers, ListenerRole, ListenerSpec, ScramUsers};
use crate::io::Disk;
use crate::metadata::{self, Image};
use crate::store::files;
use crate::wire::MetadataRecord;
use millstream_auth::sasl::{ClientConfig, Mechanism, ScramCredential, ScramMechanism};

/// Sets the initial users of a voter whose newest metadata is `stored`.
///
/// # Errors
/// The voters log in by SCRAM, and the directory is formatted without a user for that.
pub(super) fn load(
    config: &BrokerConfig,
    stored: &Image,
    disk: &dyn Disk,
) -> Result<(), StartError> {
    let listener = config.listener_with_role(ListenerRole::Controller);
    let login = listener.and_then(|listener| own_login(listener));
    let Some(login) = login.filter(|_| config.voter().is_some()) else {
        return Ok(());
    };
    let mut users = InitialUsers::default();
    if stored.metadata_version() == 0
        && let Some(formatted) = read_formatted(config, disk)
    {
        if let Mechanism::Scram(scram) = login.mechanism()
            && formatted.keys().all(|(id, _)| *id != scram.id())
        {
            let StartError(cause) = no_user(scram);
            return Err(StartError(format!(
                "{cause}. A voter that replaces one of a running quorum can start with an unformatted directory"
            )));
        }
        users.formatted = formatted;
    }
    if let Some((user, scram, credential)) = login.scram_credential() {
        users.own.insert((scram.id(), user), credential);
    }
    config.set_initial_users(users);
    Ok(())
}

/// Unformatted voters would found a quorum without SCRAM users, and could then not log in to each other.
pub(super) fn check_unformatted_founding(listener: &ListenerSpec) -> Result<(), StartError> {
    match own_login(listener).map(|login| login.mechanism()) {
        Some(Mechanism::Scram(scram)) => Err(no_user(scram)),
        _ => Ok(()),
    }
}

/// How a voter logs in to the others.
fn own_login(listener: &ListenerSpec) -> Option<ClientConfig> {
    listener.credentials().ok()?.sasl_client()
}

fn no_user(scram: ScramMechanism) -> StartError {
    let name = scram.name();
    StartError(format!(
        "the voters log in to each other by {name}, but the new metadata would have no such user: format each \
         voter's directory with `kafka-storage.sh format --add-scram '{name}=[name=USER,password=PASSWORD]'`, or set \
         sasl.mechanism.controller.protocol=PLAIN"
    ))
}

/// The users of a directory that is formatted and has no metadata yet. Damage is reported when the voter reads it.
fn read_formatted(config: &BrokerConfig, disk: &dyn Disk) -> Option<ScramUsers> {
    let root = &config.metadata_log_dir;
    let log = read_state(disk, &root.join(metadata::DIRECTORY)).ok()?;
    if log.state.image.metadata_version() > 0 {
        return None;
    }
    let file = files::read_if_there(disk, &root.join(metadata::BOOTSTRAP_FILE)).ok()?;
    let bytes = file.or(log.bootstrap)?;
    let mut users = ScramUsers::new();
    for record in metadata::read_bootstrap(&bytes).ok()? {
        if let MetadataRecord::UserScramCredential(record) = record {
            let credential = ScramCredential {
                salt: record.salt.to_vec(),
                stored_key: record.stored_key.to_vec(),
                server_key: record.server_key.to_vec(),
                iterations: record.iterations,
            };
            users.insert((record.mechanism, record.name.to_string()), credential);
        }
    }
    Some(users)
}
