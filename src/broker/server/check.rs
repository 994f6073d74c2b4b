//! `serve --check`: the start's own checks, without a change to any file, also while a broker runs on the directories.
//!
//! No other node is contacted, only the KDC of a listener with Kerberos, and the partitions' logs are not opened: damage to those does not prevent a start.

use super::boot::{self, StartError, Traces, at, make_directories};
use super::dry_run::{DryRun, check_writable, is_locked};
use super::duplicates::list_places;
use super::http;
use super::inventory::MovedLogs;
use super::member::survey_member;
use super::placement::Placement;
use super::preflight::Lookups;
use super::schema_registry::bind_failure;
use super::serve::{check_surroundings, open_listeners};
use crate::cluster::{FeatureGate, StoredMetadata};
use crate::config::{BrokerConfig, Controllers};
use crate::metadata;
use crate::shard::LOCK;
use crate::store::journal::fence;
use crate::sys;
use std::sync::Arc;
use std::time::Duration;

/// A running broker changes its files between two reads, so only a refusal that repeats so often counts.
const ATTEMPTS: u32 = 4;
const ATTEMPT_PAUSE: Duration = Duration::from_millis(250);

/// Checks that a node would start, once the broker that holds its directories has stopped. If it `must_rejoin` its
/// cluster at once, a KDC that it needs for that has to respond.
///
/// # Errors
/// The error of that start.
pub fn check_start(config: BrokerConfig, must_rejoin: bool) -> Result<(), StartError> {
    let (config, _) = check_surroundings(config, Lookups::Immediate)?;
    Placement::check(&config)?;
    super::kerberos_check::check(&config, must_rejoin)?;
    let is_running = is_running(&config);
    let is_fenced = is_fenced(&config);
    if is_fenced {
        explain_fence(is_running);
    }
    if !is_running {
        // The start opens the metrics port first, so another listener on it would fail.
        let _metrics = config.metrics_listener.as_ref().map(http::bind);
        let _registry = (config.registry_address())
            .map(|address| http::bind(&address).map_err(|error| bind_failure(&address, &error)))
            .transpose()?;
        return check_node(&Arc::new(config), is_fenced);
    }
    info!("a broker is running on the log directories, so the ports are not checked");
    check_running_node(config, |_| true)
}

/// Checks the addresses and the directories of a node that runs on them. A port that `is_its_own` is not tried.
pub(super) fn check_running_node(
    mut config: BrokerConfig,
    is_its_own: impl Fn(u16) -> bool,
) -> Result<(), StartError> {
    let listeners = (config.listeners.iter_mut()).chain(&mut config.controller_listeners);
    for listener in listeners.filter(|it| is_its_own(it.port)) {
        listener.port = 0;
    }
    let config = Arc::new(config);
    for _ in 1..ATTEMPTS {
        if check_node(&config, false).is_ok() {
            return Ok(());
        }
        std::thread::sleep(ATTEMPT_PAUSE);
    }
    check_node(&config, false)
}

/// Whether a broker holds one of the log directories.
pub(super) fn is_running(config: &BrokerConfig) -> bool {
    (config.log_dirs.iter()).any(|directory| is_locked(&directory.join(LOCK)))
}

fn is_fenced(config: &BrokerConfig) -> bool {
    config.log_dirs.iter().any(|directory| {
        let identity = std::fs::read(directory.join(metadata::MetaProperties::NAME));
        identity.is_ok_and(|it| fence::position(&it).is_some())
    })
}

/// A fence does not prevent this version's start, but it fails the check of Apache Kafka and of releases before 0.1.5.
fn explain_fence(is_running: bool) {
    let remedy = match is_running {
        true => "while this one runs: a clean stop is all that is needed to lift the fence",
        false => {
            "after an unclean stop: a start and a clean stop, or `millstream log replay`, lift the fence"
        }
    };
    info!("the log directories are fenced against other brokers {remedy}");
}

fn check_node(config: &Arc<BrokerConfig>, awaits_replay: bool) -> Result<(), StartError> {
    let listeners = open_listeners(config)?;
    let (disk, traces) = (&DryRun::default(), &mut Traces::of_dry_run());
    let seed = u64::from_ne_bytes(sys::random_bytes());
    let mut features = FeatureGate::new(config);
    let (mut node, served) = if config.controllers == Controllers::Own {
        let (node, log) = boot::survey(config, disk, listeners, seed, sys::clock(), traces)?;
        (node, features.check(log.image()))
    } else {
        let node = survey_member(config, disk, None, listeners, seed, traces)?;
        let stored = StoredMetadata::read(config, disk);
        (node, features.check(stored.image()))
    };
    served.map_err(StartError)?;
    if awaits_replay {
        let (places, _) = list_places(disk, &node.directories)?;
        if places.values().any(|copies| copies.len() > 1) {
            warn!(
                "this check compares the copies of a partition without replaying the journals, so the start may accept \
                 copies that it refuses, or refuse copies that it accepts"
            );
        }
    }
    MovedLogs::find(config, disk, &mut node.directories)?;
    if config.is_controller() {
        let log = config.metadata_log_dir.join(metadata::DIRECTORY);
        let writable = match log.exists() {
            true => check_writable(&log),
            false => make_directories(disk, &log, &mut Vec::new()),
        };
        writable.map_err(|error| at(&log, &error))?;
    }
    Ok(())
}
