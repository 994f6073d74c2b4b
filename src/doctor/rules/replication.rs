//! Replication that does not protect against the loss of a broker.

use super::Kind;
use crate::finding::Finding;
use crate::observation::Observation;
use crate::text::count;
use std::collections::{BTreeMap, BTreeSet};

/// What the loss of one broker does to a topic.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Weakness {
    SingleReplica,
    /// An acknowledged record may be on one broker only.
    SingleAcknowledgement,
    /// Producers with `acks=all` need every replica.
    NoSpareReplica,
}

pub(super) fn weak_settings(seen: &Observation) -> Vec<Finding> {
    let replicas = seen
        .partitions()
        .flat_map(|(_, _, partition)| &partition.replicas);
    let brokers = BTreeSet::from_iter(seen.brokers.keys().chain(replicas)).len();
    let mut by_weakness: BTreeMap<Weakness, Vec<String>> = BTreeMap::new();
    for (name, topic) in &seen.topics {
        let factors = topic
            .partitions
            .values()
            .map(|partition| partition.replicas.len() as i64);
        let (Some(factor), min_insync) = (factors.min(), topic.number("min.insync.replicas"))
        else {
            continue;
        };
        // Only what the cluster has enough brokers to improve is a mistake.
        let weakness = match (factor, min_insync) {
            (1, _) if brokers >= 2 => Weakness::SingleReplica,
            (2.., Some(min_insync)) if min_insync >= factor => Weakness::NoSpareReplica,
            (2.., Some(1)) if brokers >= 3 => Weakness::SingleAcknowledgement,
            _ => continue,
        };
        let setting = min_insync.map(|value| format!(", min.insync.replicas {value}"));
        let fact = format!(
            "{name}: replication factor {factor}{}",
            setting.unwrap_or_default()
        );
        by_weakness.entry(weakness).or_default().push(fact);
    }
    let findings = by_weakness.into_iter().map(|(weakness, evidence)| {
        let topics = count(evidence.len(), "topic");
        let (kind, problem) = match weakness {
            Weakness::SingleReplica => {
                (Kind::SingleReplica, format!("The loss of one broker loses the only replica of {topics}."))
            }
            Weakness::SingleAcknowledgement => {
                (Kind::MinIsrTooLow, format!("With acks=all, {topics} may acknowledge records that only one broker has."))
            }
            Weakness::NoSpareReplica => {
                (Kind::MinIsrTooHigh, format!("The restart of one broker stops writes with acks=all to {topics}."))
            }
        };
        let fix = if brokers >= 3 {
            "Use replication factor 3 and min.insync.replicas=2. Existing topics get more replicas by a reassignment."
        } else {
            "With two brokers, use replication factor 2 and min.insync.replicas=1. A third broker allows 3 and 2."
        };
        Finding::new(kind, &seen.cluster_id, problem)
            .evidence(evidence)
            .fix(fix, &[("topic", "min.insync.replicas"), ("broker", "default.replication.factor")])
    });
    findings.collect()
}

pub(super) fn short_internal_topics(seen: &Observation) -> Vec<Finding> {
    let brokers = seen.brokers.values();
    let reports = brokers.flat_map(|broker| &broker.health.short_internal_topics);
    let by_name = BTreeMap::from_iter(reports.map(|it| (&it.topic, it)));
    let findings = by_name.into_iter().map(|(name, short)| {
        let (replicas, wanted) = (count(short.replicas as usize, "replica"), short.wanted);
        let problem = format!("Internal topic {name} has {replicas} instead of {wanted}.");
        let fix = format!(
            "Start any broker that is down, or add replicas with `millstream cluster move --topic {name} \
             --replication-factor {wanted} --execute`. If fewer are intended, set the topic's replication factor in the \
             brokers' properties."
        );
        Finding::new(Kind::ShortInternalTopic, &seen.cluster_id, problem).fix(fix, &[])
    });
    findings.collect()
}
