//! A metadata quorum without a leader, and the voters that wait for one.

use super::Kind;
use crate::finding::Finding;
use crate::observation::Observation;
use millstream_client::internal::QuorumHealth;
use std::collections::BTreeSet;

pub(super) fn no_active_controller(seen: &Observation) -> Vec<Finding> {
    let findings = seen.quorum_failure.iter().map(|failure| {
        let problem = "No active controller answers, so leaders cannot fail over and metadata cannot change.";
        let outage = QuorumHealth::outage(seen.brokers.values().map(|broker| &broker.health));
        Finding::new(Kind::NoActiveController, &seen.cluster_id, problem.to_owned())
            .evidence(outage.into_iter().chain([failure.clone()]))
            .fix(
                "Start a majority of the controllers on their own disks; one that runs logs what it waits for. If their \
                 disks are lost or their journals damaged, or the brokers log that they refuse the controller, run \
                 `millstream cluster recover`.",
                &[],
            )
    });
    findings.collect()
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
