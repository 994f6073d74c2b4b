//! Loads the listeners' keys and logins at start-up, and reloads them while the node runs.

use super::certificates::ExpiryWarnings;
use super::restart_trial::{Cause, Trials};
use super::watch::Shards;
use super::{StartError, initial_users, kerberos_check, peer_tickets};
use crate::cluster::StoredMetadata;
use crate::config::{BrokerConfig, ListenerSpec};
use crate::metadata::Acl;
use crate::security::Principal;
use crate::shard::effective;
use crate::sys::{self, Files};
use crate::types::{Offset, ShardId, Timestamp};
use millstream_auth::SecurityProtocol;
use millstream_auth::tls::{KeyUpdates, ReloadableTls};
use millstream_client::clock::wall_ms;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

/// How often store files are checked for changes. A change of dynamic settings is applied at once.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// Anyone can present a ticket, so refused ones cause a trial of a restart only this often, in microseconds.
const SYMPTOM_PAUSE_US: u64 = 30_000_000;

/// Loads what the secured listeners need, and warns of unsecured ones. It writes nothing.
pub(super) fn load(config: &BrokerConfig) -> Result<(), StartError> {
    if config
        .listener_specs()
        .iter()
        .any(|spec| spec.protocol != SecurityProtocol::Plaintext)
    {
        sys::tls::enable_key_choice();
        // After a rotation with `kafka-configs`, the stores and keytabs in the properties file may be gone or expired. A voter
        // cannot tell that its newest changes are committed, and may need them to reach the quorum.
        let newest = StoredMetadata::newest_image(config, &Files);
        let current = effective(&Arc::new(config.clone()), &newest);
        current.load_security().map_err(StartError)?;
        kerberos_check::warn_of_mistakes(&current, &newest);
        initial_users::load(config, &newest, &Files)?;
        config.token_hmacs(newest.shared_tokens().keys());
    }
    for (spec, tls) in tls_listeners(config) {
        tls.set_key_updates(KeyUpdates {
            after_records: config.tls_records_per_key(),
            schedule: sys::schedule_key_update,
        });
        log_certificate("loaded", spec, tls);
    }
    for warning in config.exposure_warnings() {
        warn!("{warning}");
    }
    warn_of_denied_listeners(config);
    Ok(())
}

/// Warns of plaintext listeners whose clients, all anonymous, no stored ACL allows anything.
fn warn_of_denied_listeners(config: &BrokerConfig) {
    let Some(authorizer) = &config.authorizer else {
        return;
    };
    let anonymous = Principal::anonymous();
    let is_anonymous = |principal: &str| principal == anonymous.as_str();
    let opened = config.listeners.iter().chain(&config.controller_listeners);
    let plaintext: Vec<_> = opened
        .zip(config.listener_specs())
        .filter(|(_, spec)| spec.protocol == SecurityProtocol::Plaintext)
        .collect();
    if plaintext.is_empty()
        || authorizer.allow_if_no_acl
        || authorizer.super_users.iter().any(|user| is_anonymous(user))
    {
        return;
    }
    let stored = StoredMetadata::read(config, &Files);
    let is_allowed = stored.image().acl_index().by_id().any(|(_, acl)| {
        acl.permission == Acl::ALLOW && (is_anonymous(&acl.principal) || acl.principal == "User:*")
    });
    if is_allowed {
        return;
    }
    for (listener, _) in plaintext {
        warn!(
            "authorizer.class.name is set, so every client of listener {listener} is denied until an ACL allows \
             User:ANONYMOUS: use SASL, add such an ACL, or remove the setting (docs/security.md)"
        );
    }
}

/// Starts the thread that applies changed stores and logins. It also computes the HMACs of new delegation tokens, so
/// that a shard rarely has to, and has the Kerberos tickets for new nodes requested.
pub(super) fn start_reloading(
    config: &BrokerConfig,
    trials: Arc<Trials>,
    shards: Shards,
) -> Result<(), StartError> {
    let mut specs = config.listener_specs().iter();
    if specs.all(|spec| spec.protocol == SecurityProtocol::Plaintext) {
        return Ok(());
    }
    let (wake, woken) = mpsc::sync_channel(1);
    config.set_security_reloader(wake);
    let from_file = Arc::new(config.clone());
    let spawned = thread::Builder::new()
        .name("security-reload".into())
        .spawn(move || {
            let mut applied: Option<Arc<BrokerConfig>> = None;
            let mut warnings = ExpiryWarnings::default();
            let mut revocations = Revocations::default();
            let mut next_trial_us = 0;
            loop {
                let _ = woken.recv_timeout(RELOAD_INTERVAL);
                let metadata = shards.query(ShardId(0), |worker, _| {
                    let shard = worker.engine();
                    (shard.image().clone(), shard.image_offset())
                });
                // A broker's image is empty until it has caught up with its controller.
                if let Some((image, offset)) = metadata.filter(|it| it.0.metadata_version() > 0) {
                    let current = effective(applied.as_ref().unwrap_or(&from_file), &image);
                    if applied
                        .as_ref()
                        .is_none_or(|applied| !Arc::ptr_eq(applied, &current))
                    {
                        reconfigure(applied.insert(current));
                    }
                    revocations.review(&shards, offset);
                    from_file.token_hmacs(image.shared_tokens().keys());
                    peer_tickets::prefetch(&from_file, &image);
                }
                refresh(&from_file);
                if next_trial_us <= sys::monotonic_us() && kerberos_check::take_symptom(&from_file)
                {
                    next_trial_us = sys::monotonic_us() + SYMPTOM_PAUSE_US;
                    trials.request(Cause::Symptom);
                }
                kerberos_check::review_keytabs(&from_file);
                warnings.review(&from_file, Timestamp(wall_ms()));
            }
        });
    spawned
        .map(drop)
        .map_err(|error| StartError(format!("cannot start a thread: {error}")))
}

/// Has the shards close the connections whose credentials are gone, after each change of the metadata.
#[derive(Default)]
struct Revocations {
    reviewed: Option<Offset>,
    /// Set by a shard that did not have that metadata yet.
    is_incomplete: Arc<AtomicBool>,
}

impl Revocations {
    /// The listeners' PLAIN accounts must be those of the metadata at `offset`.
    fn review(&mut self, shards: &Shards, offset: Offset) {
        let is_incomplete = self.is_incomplete.swap(false, Ordering::Relaxed);
        if self.reviewed.replace(offset) == Some(offset) && !is_incomplete {
            return;
        }
        for shard in shards.ids() {
            let is_incomplete = self.is_incomplete.clone();
            shards.run(shard, move |worker, now, out| {
                is_incomplete.fetch_or(worker.engine().image_offset() < offset, Ordering::Relaxed);
                worker.close_revoked(now, out);
            });
        }
    }
}

fn reconfigure(config: &BrokerConfig) {
    config.reload_logins();
    for (spec, tls) in tls_listeners(config) {
        match config.tls_settings(spec) {
            Ok(settings) => tls.reconfigure(settings),
            Err(cause) => warn!("listener {} keeps its TLS settings: {cause}", spec.name),
        }
    }
}

fn refresh(config: &BrokerConfig) {
    for (spec, tls) in tls_listeners(config) {
        match tls.refresh() {
            Ok(true) => log_certificate("reloaded", spec, tls),
            Ok(false) => {}
            Err(cause) => warn!("listener {} keeps its TLS stores: {cause}", spec.name),
        }
    }
}

fn log_certificate(verb: &str, spec: &ListenerSpec, tls: &ReloadableTls) {
    let certificate = tls.describe_certificate().unwrap_or_else(|| "none".into());
    info!(
        "{verb} the TLS stores of listener {}; certificate: {certificate}",
        spec.name
    );
    for warning in tls.all_warnings() {
        warn!("listener {}: {warning}", spec.name);
    }
}

fn tls_listeners(config: &BrokerConfig) -> impl Iterator<Item = (&ListenerSpec, &ReloadableTls)> {
    config
        .listener_specs()
        .iter()
        .filter_map(|spec| Some((&**spec, spec.tls()?)))
}
