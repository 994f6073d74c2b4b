//! What brokers report of their own disks.

use crate::observation::Observation;
use crate::report::{Check, Finding};
use crate::text::count;
use millstream_client::internal::Health;

/// Older repairs are not reported.
const REPAIRS_MS: i64 = 24 * 3_600_000;

pub(super) fn sick_brokers(seen: &Observation) -> Vec<Finding> {
    let brokers = seen.brokers.iter();
    brokers
        .flat_map(|(node, broker)| findings(*node, &broker.health, seen.now_ms))
        .collect()
}

fn findings(node: i32, health: &Health, now_ms: i64) -> Vec<Finding> {
    let finding = |problem: String| {
        Finding::warning(
            Check::UnavailableReplicas,
            "broker",
            &node.to_string(),
            problem,
        )
    };
    let mut findings = Vec::new();
    if let Some(range) = health.corrupt.first() {
        let fix = format!(
            "Start any replica that is down: the broker copies them from one that has them intact. If none has, a group skips \
             the first range with `millstream groups reset GROUP --topic {}:{} --to-offset {} --execute`.",
            range.topic,
            range.partition,
            range.last + 1
        );
        let problem = format!(
            "Broker {node} has {} of corrupt records.",
            count(health.corrupt.len(), "range")
        );
        findings.push(
            finding(problem)
                .critical_if(true)
                .evidence(health.corrupt.iter().map(ToString::to_string))
                .fix(fix, &[]),
        );
    }
    let repairs = health
        .repairs
        .iter()
        .filter(|repair| now_ms.saturating_sub(repair.at_ms) < REPAIRS_MS);
    let repairs: Vec<String> = repairs
        .map(|repair| format!("{}, from broker {}", repair.range, repair.source))
        .collect();
    if !repairs.is_empty() {
        let problem = format!(
            "Broker {node} has repaired {} of corrupt records within a day.",
            count(repairs.len(), "range")
        );
        findings.push(finding(problem).evidence(repairs).fix(
            "No record is lost. Check the machine's disks and memory.",
            &[],
        ));
    }
    if !health.sick.is_empty() {
        let evidence = health
            .sick
            .iter()
            .map(|replica| format!("{}-{}: {}", replica.topic, replica.partition, replica.state));
        let problem = format!(
            "The disk of {} on broker {node} is stalled or full, or was until recently.",
            count(health.sick.len(), "replica")
        );
        let fix =
            "Free space, or check the disk. The replicas return by themselves when it works again.";
        findings.push(finding(problem).evidence(evidence).fix(fix, &[]));
    }
    findings
}
