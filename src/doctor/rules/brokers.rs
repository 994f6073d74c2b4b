//! Brokers that are down or in maintenance, and log directories that cannot be used.

use super::Kind;
use crate::finding::Finding;
use crate::observation::Observation;
use crate::text::{nodes_are, size};
use millstream_client::Error;
use millstream_client::internal::{LogDir, present};
use millstream_formats::types::NodeId;
use serde_json::json;
use std::collections::BTreeSet;

/// A disk is full below a hundredth of its size, within these bounds. Appends fail before the last block is taken.
const FULL_BELOW_BYTES: (i64, i64) = (1 << 20, 64 << 20);

/// A broker that runs but cannot be asked counts as down.
pub(super) fn down(seen: &Observation) -> Vec<Finding> {
    // Brokers before Kafka 4.0 do not list fenced brokers, and an unregistered one may still have replicas.
    let mut all = BTreeSet::from_iter(seen.snapshot.replica_counts().into_keys());
    all.extend(seen.registered.iter().chain(seen.brokers.keys()));
    let causes = all
        .into_iter()
        .filter_map(|id| match seen.brokers.get(&id) {
            Some(broker) => Some((id, format!("broker {id}: {}", broker.failure.as_ref()?))),
            None if seen.snapshot.brokers.contains_key(&NodeId(id)) => None,
            None => Some((id, format!("broker {id} is fenced or unregistered"))),
        });
    let (down, evidence): (Vec<i32>, Vec<String>) = causes.unzip();
    if down.is_empty() {
        return Vec::new();
    }
    let mut clause = format!("{} down", nodes_are("broker", &down));
    if seen.brokers.values().any(|broker| broker.has_closed()) {
        clause += match down.len() {
            1 => " or refuses this client",
            _ => " or refuse this client",
        };
    }
    let fix = "Start those brokers. If one runs, read its log, and check that its advertised address is reachable. If one will \
               not return, remove it with `millstream cluster decommission`.";
    let finding = Finding::stating(Kind::BrokersDown, &seen.cluster_id, clause);
    vec![
        finding
            .detailed(json!({"brokers": down}))
            .evidence(evidence)
            .fix(fix, &[]),
    ]
}

pub(super) fn refusals(seen: &Observation) -> Vec<Finding> {
    let findings = seen.brokers.iter().filter_map(|(id, broker)| {
        let clause = match broker.failure.as_ref()? {
            Error::Closed { .. } => {
                format!("broker {id} is not fenced, but closes this client's connections, as it does at a connection limit")
            }
            error if error.is_retriable() => return None,
            error => format!("broker {id} responds, but refuses this client: {error}"),
        };
        let finding = Finding::stating(Kind::ClientRefused, &id.to_string(), clause);
        Some(finding.detailed(json!({"broker": id})))
    });
    findings.collect()
}

pub(super) fn in_maintenance(seen: &Observation) -> Vec<Finding> {
    let brokers = seen.snapshot.in_maintenance();
    if brokers.is_empty() {
        return Vec::new();
    }
    let clause = format!("{} in maintenance", nodes_are("broker", brokers));
    let finding = Finding::stating(Kind::Maintenance, &seen.cluster_id, clause);
    vec![finding.detailed(json!({"brokers": brokers}))]
}

pub(super) fn log_dirs(seen: &Observation) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (&id, broker) in &seen.brokers {
        let finding = |kind, path: &str, state: &str, fact: String, fix: &str| {
            let clause = format!("log directory {path} of broker {id} is {state}");
            Finding::stating(kind, &id.to_string(), clause)
                .detailed(json!({"broker": id, "directory": path}))
                .evidence([fact])
                .fix(fix, &[])
        };
        for dir in dirs_of(seen, id) {
            if !dir.error.is_none() {
                let fact = format!("the broker reports {}", dir.error.name());
                let fix = "The broker's log has the cause. Repair or replace the disk, and restart the broker.";
                findings.push(finding(
                    Kind::OfflineLogDir,
                    &dir.path,
                    "offline",
                    fact,
                    fix,
                ));
            } else if is_full(dir.total_bytes, dir.usable_bytes) && seen.to_drain != Some(id) {
                let fact = format!(
                    "{} of {} are free",
                    size(dir.usable_bytes as f64),
                    size(dir.total_bytes as f64)
                );
                let fix = "Enlarge the disk, shorten a retention, or free space with `millstream topics delete-records`.";
                findings.push(finding(Kind::FullLogDir, &dir.path, "full", fact, fix));
            }
        }
        for path in &broker.health.stalled_log_dirs {
            let fact = "it completes no writes, or does not report its free space".to_owned();
            let fix = "Check the disk. The directory returns by itself when it works again.";
            findings.push(finding(Kind::StalledLogDir, path, "stalled", fact, fix));
        }
    }
    findings
}

pub(super) fn has_full_disk(seen: &Observation, id: i32) -> bool {
    let mut dirs = dirs_of(seen, id).iter();
    dirs.any(|dir| dir.error.is_none() && is_full(dir.total_bytes, dir.usable_bytes))
}

fn dirs_of(seen: &Observation, id: i32) -> &[LogDir] {
    present(seen.snapshot.log_dirs.get(&id)).map_or(&[], Vec::as_slice)
}

/// A disk of unknown size is not full.
fn is_full(total_bytes: i64, usable_bytes: i64) -> bool {
    let limit = (total_bytes / 100).clamp(FULL_BELOW_BYTES.0, FULL_BELOW_BYTES.1);
    total_bytes > 0 && (0..limit).contains(&usable_bytes)
}

#[cfg(test)]
mod tests {
    use super::is_full;

    #[test]
    fn disk_is_full_only_with_next_to_no_room() {
        for total in [16 << 20, 1 << 30, 1 << 44] {
            assert!(is_full(total, 0) && is_full(total, 500_000));
            assert!(!is_full(total, total / 10));
        }
        assert!(!is_full(1 << 44, 1 << 30));
        assert!(!is_full(-1, -1) && !is_full(0, 0));
    }
}
