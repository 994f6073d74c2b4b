//! The part of `cluster check` that asks whether the stopped nodes would come back.
//!
//! Every broker makes a trial of its restart. What brokers report of their certificates and tickets decides only for a node
//! that makes none. Otherwise it explains a failure.

use super::check::Reason;
use crate::client::{Client, Deadline};
use crate::failure::{Failure, warn};
use crate::output::{list, plural};
use millstream::types::NodeId;
use millstream_client::internal::{Health, To, TrialFailure};
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;

/// A trial waits up to 5 s for each of the KDC, a peer and a disk, and another one may be under way.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);

/// What the trials say of the nodes to stop.
pub(super) struct Outlook {
    /// Why they would not rejoin.
    pub(super) reasons: Vec<Reason>,
    /// Those that have made no trial: they are down, have no broker, or run another program or an earlier release.
    pub(super) untried: Vec<i32>,
    /// The properties of their listeners that the restart would change.
    pub(super) untried_settings: BTreeMap<i32, Vec<String>>,
}

/// `live` are the brokers that respond.
pub(super) fn outlook(
    client: &mut Client,
    stop: &[i32],
    live: &[i32],
    has_other_nodes: bool,
    is_down: impl Fn(i32) -> bool,
) -> Result<Outlook, Failure> {
    let mut reports = try_restarts(client, live)?;
    reports.sort_by_key(|(id, _)| !stop.contains(id));
    let untried_settings: BTreeMap<i32, Vec<String>> = (reports.iter())
        .filter(|(id, _)| stop.contains(id))
        .filter_map(|(id, it)| Some((*id, it.restart_trial.as_ref()?.untried_settings.clone())))
        .filter(|(_, names)| !names.is_empty())
        .collect();
    for (id, names) in &untried_settings {
        let names = names.join(", ");
        warn(format_args!(
            "other nodes cannot try the listeners of broker {id} as its file has them: {names}"
        ));
    }
    // A peer that is down has no bearing, and the restart of a changed one may be what mends the connections to it.
    let is_moot = |it: &TrialFailure| {
        (it.peer).is_some_and(|id| {
            it.is_unreachable && is_down(id) || untried_settings.contains_key(&id)
        })
    };
    let mut reasons = Vec::new();
    for (id, health) in &reports {
        let failures = health.restart_trial.iter().flat_map(|it| &it.failures);
        let failures = failures.filter(|it| !is_moot(it));
        let failures = Vec::from_iter(failures.filter(|it| matters(*id, it, stop)));
        reasons.extend(trial_reason(*id, &failures, stop));
    }
    // No trial covers what clients would make of a renewed certificate.
    let stopped = reports.iter().filter(|(id, _)| stop.contains(id));
    let renewals = Vec::from_iter(stopped.filter_map(|(id, it)| renewal_reason(*id, it)));
    let has_trial = |id: &i32| {
        reports
            .iter()
            .any(|it| it.0 == *id && it.1.restart_trial.is_some())
    };
    let untried = Vec::from_iter(stop.iter().copied().filter(|id| !has_trial(id)));
    if reasons.is_empty() && untried.is_empty() {
        reports.retain(|(_, health)| health.restart_trial.is_none());
    }
    if has_other_nodes {
        reasons.extend(certificate_reason(&reports));
        reasons.extend(ticket_reason(&reports));
    }
    reasons.extend(renewals);
    let stopped = reports.iter().filter(|(id, _)| stop.contains(id));
    reasons.extend(stopped.filter_map(|(id, health)| keytab_reason(*id, health)));
    Ok(Outlook {
        reasons,
        untried,
        untried_settings,
    })
}

/// The report of each Millstream broker, with a trial that has begun after this call if it makes any.
fn try_restarts(client: &mut Client, live: &[i32]) -> Result<Vec<(i32, Health)>, Failure> {
    let report = |id: &i32| Some((*id, client.reported_health(NodeId(*id), false)?));
    let mut reports = Vec::from_iter(live.iter().filter_map(report));
    let mut awaited = Vec::new();
    for (id, health) in &reports {
        awaited.push(match health.restart_trial {
            Some(_) => client.request_restart_trial(NodeId(*id))?,
            None => None,
        });
    }
    let deadline = Deadline::after(TRIAL_TIMEOUT);
    for ((id, health), awaited) in reports.iter_mut().zip(awaited) {
        while (health.restart_trial.as_ref()).is_some_and(|it| Some(it.completed) < awaited) {
            if deadline.left().is_none() {
                let message = format!("broker {id} has not finished the trial of its restart");
                return Err(Failure::new(message).advise("check its disks, and try again"));
            }
            std::thread::sleep(POLL);
            let described = client.extended_diagnostics(To::Node(NodeId(*id)))?;
            *health = described.health.unwrap_or_default();
        }
    }
    Ok(reports)
}

/// A node that is stopped comes back with new credentials, and the others connect to it with their running ones.
fn matters(broker: i32, failure: &TrialFailure, stop: &[i32]) -> bool {
    match stop.contains(&broker) {
        true => !failure.affects_only_running,
        false => failure.affects_running && failure.peer.is_some_and(|id| stop.contains(&id)),
    }
}

fn trial_reason(broker: i32, failures: &[&TrialFailure], stop: &[i32]) -> Option<Reason> {
    let first = failures.first()?;
    let mut message = match first.peer.filter(|_| !stop.contains(&broker)) {
        Some(peer) => format!("broker {broker} would not reach the restarted node {peer}: {first}"),
        None => format!("broker {broker} would not rejoin: {first}"),
    };
    if failures.len() > 1 {
        message += &format!(" (and {} more)", failures.len() - 1);
    }
    message += &format!(". {}", first.step.remedy());
    let document = json!({
        "kind": "failed_restart_trial",
        "message": message,
        "brokers": [broker],
        "failures": failures,
    });
    Some(Reason { message, document })
}

/// Nodes keep the connections that they have, so only one that restarts meets an expired certificate.
fn certificate_reason(reports: &[(i32, Health)]) -> Option<Reason> {
    let has_expired = |health: &Health| {
        let mut certificates = health.certificates.iter();
        certificates.any(|it| it.is_between_nodes && it.has_expired())
    };
    rejoin_reason("expired_certificate", reports, has_expired, |brokers| {
        format!("a certificate of {brokers} has expired")
    })
}

/// A node that restarts needs a new ticket, and so do the others for their new connections to it.
fn ticket_reason(reports: &[(i32, Health)]) -> Option<Reason> {
    let cannot_renew = |health: &Health| !health.unrenewed_tickets.is_empty();
    rejoin_reason("unrenewed_ticket", reports, cannot_renew, |brokers| {
        format!("{brokers} cannot get a new Kerberos ticket")
    })
}

/// A fault that may keep a restarted node out of the cluster, whichever brokers have it.
fn rejoin_reason(
    kind: &str,
    reports: &[(i32, Health)],
    has_fault: fn(&Health) -> bool,
    describe: fn(&str) -> String,
) -> Option<Reason> {
    let faulty = reports.iter().filter(|(_, health)| has_fault(health));
    let brokers: Vec<i32> = faulty.map(|(id, _)| *id).collect();
    if brokers.is_empty() {
        return None;
    }
    let noun = plural(brokers.len() as u64, "broker");
    let fault = describe(&format!("{noun} {}", list(&brokers)));
    let message =
        format!("a restarted node may not rejoin: {fault}; see `millstream cluster health`");
    let document = json!({"kind": kind, "message": message, "brokers": brokers});
    Some(Reason { message, document })
}

/// A restart loads the store files that the running broker has refused.
fn renewal_reason(broker: i32, health: &Health) -> Option<Reason> {
    let mut certificates = health.certificates.iter();
    let (listener, cause) =
        certificates.find_map(|it| Some((&it.listener, it.unusable_renewal.as_ref()?)))?;
    let message = format!(
        "broker {broker} would restart with TLS stores that listener {listener} has refused: {cause}"
    );
    let document = json!({"kind": "unusable_renewal", "message": message, "brokers": [broker]});
    Some(Reason { message, document })
}

fn keytab_reason(broker: i32, health: &Health) -> Option<Reason> {
    let cause = health.unusable_keytabs.first()?;
    let message = format!("broker {broker} would not restart: {cause}");
    let document = json!({"kind": "unusable_keytab", "message": message, "brokers": [broker]});
    Some(Reason { message, document })
}
