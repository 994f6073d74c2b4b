//! A metadata quorum without a leader or without redundancy, and voters that cannot vote.

use super::Kind;
use crate::finding::Finding;
use crate::observation::Observation;
use crate::quorum::{QuorumState, majority};
use crate::text::nodes_are;
use millstream_client::internal::QuorumHealth;
use serde_json::json;
use std::collections::BTreeSet;

/// The state of a quorum without a leader.
pub const NO_CONTROLLER: &str = "no active controller answers";
/// What to do if the voters have no majority.
pub const OUTAGE_REMEDY: &str = "start a majority of the voters on their own disks, or if too few of those are \
    intact, run `millstream cluster recover`";
/// It follows "the metadata quorum has".
pub const TWO_VOTERS: &str =
    "two voters, and stops if either fails; add a third with `millstream cluster quorum add`";

pub(super) fn no_active_controller(seen: &Observation) -> Vec<Finding> {
    let Some(QuorumState::Leaderless(error)) = &seen.quorum else {
        return Vec::new();
    };
    let problem =
        "No active controller answers, so leaders cannot fail over and metadata cannot change.";
    let outage = QuorumHealth::outage(seen.brokers.values().map(|broker| &broker.health));
    let summary = match &outage {
        Some(outage) => format!("{NO_CONTROLLER}: {outage}; {OUTAGE_REMEDY}"),
        None => NO_CONTROLLER.to_owned(),
    };
    let finding = Finding::new(
        Kind::NoActiveController,
        &seen.cluster_id,
        problem.to_owned(),
    )
    .summarized(summary)
    .detailed(json!({}))
    .evidence(outage.into_iter().chain([error.to_string()]));
    let fix = "Start a majority of the controllers on their own disks; one that runs logs what it waits for. If their disks \
               are lost or their journals damaged, or the brokers log that they refuse the controller, run \
               `millstream cluster recover`.";
    vec![finding.fix(fix, &[])]
}

pub(super) fn voters(seen: &Observation) -> Vec<Finding> {
    let Some(QuorumState::Led(quorum, caught_up)) = &seen.quorum else {
        return Vec::new();
    };
    let voters = Vec::from_iter(quorum.voters.iter().map(|it| it.replica_id));
    let behind = Vec::from_iter(voters.iter().copied().filter(|id| !caught_up.contains(id)));
    let mut findings = Vec::new();
    if !behind.is_empty() {
        let needed = majority(voters.len());
        let lacks_majority = caught_up.len() < needed;
        let mut clause = format!("{} down or lagging", nodes_are("voter", &behind));
        if lacks_majority {
            clause += ", so the metadata quorum has no majority";
        }
        let fact = format!(
            "{} of {} voters have the leader's whole log, and {needed} must",
            caught_up.len(),
            voters.len()
        );
        findings.push(
            Finding::stating(Kind::LaggingVoters, &seen.cluster_id, clause)
                .critical_if(lacks_majority)
                .detailed(json!({"voters": behind}))
                .evidence([fact])
                .fix("Start those nodes, or read their logs. `millstream cluster quorum` shows each voter's lag.", &[]),
        );
    }
    if voters.len() == 2 {
        let clause = format!("the metadata quorum has {TWO_VOTERS}");
        let finding = Finding::stating(Kind::TwoVoters, &seen.cluster_id, clause);
        findings.push(finding.detailed(json!({"voters": voters})));
    }
    findings
}

pub(super) fn damaged_journals(seen: &Observation) -> Vec<Finding> {
    let reports = seen.brokers.values();
    let reports = reports.filter_map(|broker| broker.health.quorum.as_ref());
    let damaged = BTreeSet::from_iter(reports.flat_map(|report| &report.damaged));
    let findings = damaged.into_iter().map(|node| {
        let problem = format!("Voter {node} does not vote, because its journal is damaged.");
        let evidence = "the end of millstream.quorum is corrupt or missing, although it was synced";
        Finding::new(Kind::DamagedVoterJournal, &seen.cluster_id, problem)
            .evidence([evidence.to_owned()])
            .fix(
                "Start the other voters: it rejoins by itself once they have a leader. If no majority of them is intact, \
                 stop all controllers and run `millstream cluster recover` on one.",
                &[],
            )
    });
    findings.collect()
}
