//! Partitions that are offline, lack replicas, move, or are not led by the preferred replica.

use super::Kind;
use super::brokers::has_full_disk;
use crate::finding::Finding;
use crate::observation::Observation;
use crate::text::{list, name_partitions};
use millstream_client::internal::{Availability, Degraded, Part, Snapshot, present};
use serde_json::{Value, json};

const START_OFFLINE: &str = "Start those brokers, or read their logs for failed disks; `millstream topics describe` names the \
    eligible replicas. If one will not return, give up what only it has with `millstream cluster elect --unclean --topic TOPIC \
    --accept-data-loss`.";
const START_FOLLOWERS: &str = "Start those brokers, or read their logs for failed disks and for committed offsets that they are \
    keeping.";

/// Each partition counts once, in its worst state. A replica that a reassignment is still copying is not missing.
pub(super) fn unavailable(seen: &Observation) -> Vec<Finding> {
    let has_lasted = |it: &Degraded<'_>| {
        let throughout = seen.partition(&it.part());
        throughout.is_some_and(|it| it.is_offline || !it.out_of_sync.is_empty())
    };
    let excused = seen.to_drain.filter(|id| has_full_disk(seen, *id));
    let is_excused = |it: &Degraded<'_>| {
        excused.is_some_and(|id| !it.partition.is_offline() && it.partition.out_of_sync().eq([id]))
    };
    let degraded = seen.snapshot.degraded();
    let degraded = Vec::from_iter(degraded.filter(|it| has_lasted(it) && !is_excused(it)));
    let states = [
        (
            Availability::Offline,
            Kind::OfflinePartitions,
            "offline",
            START_OFFLINE,
        ),
        (
            Availability::UnderMinIsr,
            Kind::UnderMinIsr,
            "below min.insync.replicas",
            START_FOLLOWERS,
        ),
        (
            Availability::UnderReplicated,
            Kind::UnderReplicated,
            "under-replicated",
            START_FOLLOWERS,
        ),
    ];
    let findings = states
        .into_iter()
        .filter_map(|(availability, kind, state, fix)| {
            let found = || {
                degraded
                    .iter()
                    .filter(|it| it.availability() == availability)
            };
            let parts = Vec::from_iter(found().map(Degraded::part));
            let documents = found().map(|it| degraded_document(&seen.snapshot, it));
            let finding = partitions_are(seen, kind, state, &parts, documents.collect())?;
            Some(
                finding
                    .evidence(found().map(missing_replicas))
                    .fix(fix, &[]),
            )
        });
    findings.collect()
}

fn missing_replicas(
    Degraded {
        topic, partition, ..
    }: &Degraded<'_>,
) -> String {
    let index = partition.index;
    match partition.is_offline() {
        true => format!(
            "{topic}-{index} has no leader; its replicas are on broker {}",
            list(&partition.replicas)
        ),
        false => format!(
            "{topic}-{index} lacks the replica on broker {}",
            list(partition.out_of_sync())
        ),
    }
}

pub(super) fn displaced(seen: &Observation) -> Vec<Finding> {
    let snapshot = &seen.snapshot;
    let moves = present(snapshot.reassignments.as_ref());
    let moving = moves.into_iter().flat_map(|it| it.keys().cloned());
    let displaced = snapshot.partitions().filter_map(|(topic, partition)| {
        let preferred = *partition.replicas.first()?;
        (partition.leader?.0 != preferred && snapshot.can_lead(partition, preferred))
            .then(|| topic.part(partition.index))
    });
    let states = [
        (
            Kind::Reassignment,
            "being reassigned",
            Vec::from_iter(moving),
        ),
        (
            Kind::DisplacedLeaders,
            "not led by the preferred replica",
            displaced.collect(),
        ),
    ];
    let findings = states.into_iter().filter_map(|(kind, state, parts)| {
        let document = |part: &Part| json!({"topic": part.0, "partition": part.1});
        partitions_are(
            seen,
            kind,
            state,
            &parts,
            parts.iter().map(document).collect(),
        )
    });
    findings.collect()
}

fn partitions_are(
    seen: &Observation,
    kind: Kind,
    state: &str,
    parts: &[Part],
    documents: Value,
) -> Option<Finding> {
    let subject = match parts.len() {
        0 => return None,
        1 => "1 partition is".to_owned(),
        count => format!("{count} partitions are"),
    };
    let clause = format!("{subject} {state}: {}", name_partitions(parts));
    let finding = Finding::stating(kind, &seen.cluster_id, clause);
    Some(finding.detailed(json!({"partitions": documents})))
}

/// The replicas that may lead although they are out of sync. `None` if the broker does not report them.
pub fn eligible_leaders(snapshot: &Snapshot, degraded: &Degraded<'_>) -> Option<Vec<i32>> {
    let all = present(snapshot.eligible_leaders.as_ref())?.as_ref()?;
    Some(all.get(&degraded.part()).cloned().unwrap_or_default())
}

/// The worst state that applies, in words.
pub fn degraded_state(degraded: &Degraded<'_>) -> &'static str {
    match degraded.availability() {
        Availability::Offline => "offline",
        Availability::UnderMinIsr => "under min.insync.replicas",
        Availability::UnderReplicated => "under-replicated",
    }
}

/// A degraded partition for programs.
pub fn degraded_document(snapshot: &Snapshot, degraded: &Degraded<'_>) -> Value {
    let partition = degraded.partition;
    json!({
        "topic": degraded.topic,
        "partition": partition.index,
        "leader": partition.leader.map(|it| it.0),
        "replicas": partition.replicas,
        "in_sync": partition.in_sync,
        "eligible_leaders": eligible_leaders(snapshot, degraded),
        "state": degraded_state(degraded),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_client::internal::PartitionState;
    use millstream_formats::types::{LeaderEpoch, NodeId};

    #[test]
    fn a_partitions_state_is_the_worst_that_is_so() {
        let state = |leader: Option<i32>, in_sync: &[i32]| {
            let partition = PartitionState {
                index: 0,
                leader: leader.map(NodeId),
                leader_epoch: LeaderEpoch(0),
                replicas: vec![1, 2, 3],
                in_sync: in_sync.to_vec(),
                offline: Vec::new(),
            };
            degraded_state(&Degraded {
                topic: "orders",
                partition: &partition,
                min_isr: 2,
            })
        };
        assert_eq!(state(None, &[]), "offline");
        assert_eq!(state(Some(1), &[1]), "under min.insync.replicas");
        assert_eq!(state(Some(1), &[1, 3]), "under-replicated");
    }
}
