//! What brokers report of their own disks, clocks and settings.

use super::Kind;
use crate::finding::Finding;
use crate::observation::Observation;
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

pub(super) fn ignored_settings(seen: &Observation) -> Vec<Finding> {
    let brokers = seen.brokers.iter();
    let brokers = brokers.filter(|(_, broker)| !broker.health.ignored_settings.is_empty());
    let findings = brokers.map(|(node, broker)| {
        let lines = &broker.health.ignored_settings;
        let problem = format!(
            "Broker {node} ignores {} that a new node would refuse.",
            count(lines.len(), "setting")
        );
        Finding::new(Kind::IgnoredSetting, &node.to_string(), problem)
            .evidence(lines.iter().cloned())
            .fix("Change its properties, and restart it.", &[])
    });
    findings.collect()
}

pub(super) fn last_scrub(health: &Health, now_ms: i64) -> String {
    match (health.unscrubbed_logs, health.oldest_scrub_at_ms) {
        (0, None) => "no log has a closed segment to scrub".to_owned(),
        (0, Some(at_ms)) => format!(
            "every log was scrubbed within the last {} min",
            now_ms.saturating_sub(at_ms) / 60_000 + 1
        ),
        (logs, _) => format!(
            "no complete scrub is known of {}",
            count(logs as usize, "log")
        ),
    }
}

fn clock_findings(node: i32, health: &Health) -> Vec<Finding> {
    let finding = |kind, problem| Finding::new(kind, &node.to_string(), problem);
    let mut findings = Vec::new();
    for (error_ms, direction) in [
        (health.clock_ahead_ms, "ahead"),
        (health.clock_behind_ms, "behind"),
    ] {
        if error_ms > 0 {
            let evidence =
                "it has jumped, or differs from the clocks of the other brokers".to_owned();
            findings.push(
                finding(
                    Kind::WrongClock,
                    format!(
                        "The clock of broker {node} is {} s {direction}.",
                        error_ms / 1000
                    ),
                )
                .evidence([evidence])
                .fix(
                    "Correct the clock or, if it is right, restart the broker. Retention follows a jump ahead after an hour.",
                    &[],
                ),
            );
        }
    }
    findings
}

fn findings(node: i32, health: &Health, now_ms: i64) -> Vec<Finding> {
    let finding = |kind, problem| Finding::new(kind, &node.to_string(), problem);
    let mut findings = clock_findings(node, health);
    let repairs = health
        .repairs
        .iter()
        .filter(|repair| now_ms.saturating_sub(repair.at_ms) < REPAIRS_MS);
    let repairs: Vec<String> = repairs
        .map(|repair| match repair.source {
            ..0 => format!("{}, from tiered storage", repair.range),
            source => format!("{}, from broker {source}", repair.range),
        })
        .collect();
    if !repairs.is_empty() {
        let problem = format!(
            "Broker {node} has repaired {} of corrupt records within a day.",
            count(repairs.len(), "range")
        );
        findings.push(
            finding(Kind::RepairedRecords, problem)
                .evidence([last_scrub(health, now_ms)].into_iter().chain(repairs))
                .fix(
                    "These ranges are intact again. Check the machine's disks and memory.",
                    &[],
                ),
        );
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
        findings.push(
            finding(Kind::StalledOrFullDisk, problem)
                .evidence(evidence)
                .fix(fix, &[]),
        );
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_clock_is_named_with_its_direction() {
        let health = Health {
            clock_behind_ms: 90_000,
            ..Health::default()
        };
        let found = format!("{:?}", findings(2, &health, 0));
        assert!(
            found.contains("The clock of broker 2 is 90 s behind."),
            "{found}"
        );
        assert!(findings(2, &Health::default(), 0).is_empty());
    }
}
