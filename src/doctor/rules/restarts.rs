//! Brokers whose trials show that a node could not come back from a restart.

use super::Kind;
use crate::finding::Finding;
use crate::observation::Observation;

pub(super) fn failed_trials(seen: &Observation) -> Vec<Finding> {
    let findings = seen.brokers.iter().filter_map(|(node, broker)| {
        let trial = broker.health.restart_trial.as_ref()?;
        let failures = Vec::from_iter(trial.failures.iter().filter(|it| it.is_repeated));
        let first = failures.first()?;
        let problem = match failures.iter().all(|it| it.affects_only_running) {
            true => format!("Broker {node} would not reach another node after that one's restart."),
            false => format!("Broker {node} would not rejoin after a restart."),
        };
        let fix = match first.affects_only_running {
            true => {
                "See that node's log. If this broker's running login is outdated, change it with `millstream configs alter \
                 broker`, or restart this broker."
            },
            false => first.step.remedy(),
        };
        let finding = Finding::new(Kind::FailedRestartTrial, &node.to_string(), problem);
        let finding = finding.evidence(failures.iter().map(ToString::to_string));
        Some(finding.fix(fix, &[]))
    });
    findings.collect()
}
