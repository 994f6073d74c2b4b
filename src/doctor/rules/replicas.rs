//! Records that a broker cannot serve, and replicas that it cannot open.

use super::Kind;
use super::health::last_scrub;
use crate::finding::Finding;
use crate::observation::{Observation, Topic};
use crate::text::{count, list};
use millstream_client::internal::{InternalTopic, OfflineReason, OffsetRange};
use std::collections::BTreeSet;

pub(super) fn corrupt_records(seen: &Observation) -> Vec<Finding> {
    let findings = seen.brokers.iter().filter_map(|(node, broker)| {
        let ranges = &broker.health.corrupt;
        let OffsetRange { topic, partition, last, .. } = ranges.first()?;
        let next = last.saturating_add(1);
        let problem = format!("Broker {node} has {} of corrupt records.", count(ranges.len(), "range"));
        let fix = format!(
            "Start any replica that is down: the broker copies them from one that has them intact. If none has, a group skips \
             the first range with `millstream groups reset GROUP --topic {topic}:{partition} --to-offset {next} --execute`, \
             and `millstream topics delete-records {topic} -p {partition} --before {next}` gives it up WITH ALL OLDER RECORDS."
        );
        let fix = match InternalTopic::named(topic) {
            Some(InternalTopic::Schemas) => "Start any replica that is down: the broker copies them from one that has them intact. If \
                none has, the schema registry skips them: import those schemas again (docs/registry.md, \"Lost schemas\")."
                .to_owned(),
            _ => fix,
        };
        let finding = Finding::new(Kind::CorruptRecords, &node.to_string(), problem)
            .evidence(ranges.iter().map(ToString::to_string))
            .evidence([last_scrub(&broker.health, seen.now_ms)]);
        Some(finding.fix(fix, &[]))
    });
    findings.collect()
}

pub(super) fn lost_records(seen: &Observation) -> Vec<Finding> {
    let brokers = seen.brokers.iter();
    let findings = brokers.filter(|(_, broker)| !broker.health.lost.is_empty());
    let findings = findings.map(|(node, broker)| {
        let ranges = &broker.health.lost;
        let problem = format!(
            "Broker {node} lacks {} of records that no other replica has, so consumers skip them.",
            count(ranges.len(), "range")
        );
        let fix = "Unless the topic was once compacted, a segment is lost. Stop the broker and restore its .log file from a \
                   backup, or produce the records again. Free space with delete-records, never by removing files.";
        Finding::new(Kind::LostRecords, &node.to_string(), problem)
            .evidence(ranges.iter().map(ToString::to_string))
            .fix(fix, &[])
    });
    findings.collect()
}

pub(super) fn unplaced_records(seen: &Observation) -> Vec<Finding> {
    let brokers = seen.brokers.iter();
    let findings = brokers.filter(|(_, broker)| !broker.health.unplaced.is_empty());
    let findings = findings.map(|(node, broker)| {
        let problem = match broker.health.unplaced.len() {
            1 => format!("Broker {node} has kept journaled records that fit none of its logs."),
            count => format!("Broker {node} has kept journaled records that fit none of its logs, in {count} places."),
        };
        let fix = "Read them on that broker with `millstream log quarantine export PATH`, produce those that were lost, \
                   and purge the entry. Leave out any that the topic has, or that were compacted or deleted, also with their topic. \
                   If a partition's directory was taken away, put it back instead. A follower's entry goes once it has \
                   fetched the records. \
                   If the path is a journal, free disk space and restart the broker first.";
        Finding::new(Kind::UnplacedRecords, &node.to_string(), problem)
            .evidence(broker.health.unplaced.iter().map(|it| it.path.clone()))
            .fix(fix, &[])
    });
    findings.collect()
}

pub(super) fn removed_files(seen: &Observation) -> Vec<Finding> {
    let brokers = seen.brokers.iter();
    let findings = brokers.filter(|(_, broker)| !broker.health.removed.is_empty());
    let findings = findings.map(|(node, broker)| {
        let files = &broker.health.removed;
        let problem = format!(
            "Broker {node} cannot restore {} that something else has removed or replaced.",
            count(files.len(), "file")
        );
        let fix = "Remove the cause before the broker stops, or a segment that it still has open is lost; it retries by \
                   itself. To give a segment up and free its space, use `millstream topics delete-records`.";
        Finding::new(Kind::RemovedFiles, &node.to_string(), problem)
            .evidence(files.iter().map(|it| format!("{}: {}", it.path, it.cause)))
            .fix(fix, &[])
    });
    findings.collect()
}

pub(super) fn doubted_starts(seen: &Observation) -> Vec<Finding> {
    let findings = seen.brokers.iter().filter_map(|(node, broker)| {
        let starts = &broker.health.doubted_starts;
        let awaited = BTreeSet::from_iter(starts.iter().flat_map(|start| &start.awaited));
        if awaited.is_empty() {
            return None;
        }
        let problem = format!(
            "Broker {node} leads {} whose oldest records may be only on a replica that does not answer.",
            count(starts.len(), "partition")
        );
        let evidence = starts
            .iter()
            .map(|start| format!("{} may be on broker {}", start.range, list(&start.awaited)));
        let ids = Vec::from_iter(awaited.iter().map(ToString::to_string)).join(",");
        let fix = format!(
            "Start broker {ids}: the leader copies the records from there. Meanwhile consumers and share groups \
             wait for them. If it is gone for good, `millstream cluster move --empty {ids} --execute` gives them \
             up; add --replication-factor if no other broker can take its replicas."
        );
        // Turning tiering off gives these records up unless that replica has them, and the store keeps them until it answers.
        let is_expected = starts.iter().all(|start| {
            let topic = seen.topics.get(&start.range.topic);
            topic.is_some_and(Topic::has_ended_tiering)
        });
        let finding = Finding::new(Kind::DoubtedLogStart, &node.to_string(), problem).critical_if(!is_expected);
        Some(finding.evidence(evidence).fix(fix, &[]))
    });
    findings.collect()
}

/// A finding for each broker and reason.
pub(super) fn offline(seen: &Observation) -> Vec<Finding> {
    let reasons = [
        (
            OfflineReason::Snapshot,
            Kind::AwaitedSnapshot,
            "until a producer snapshot is restored from tiered storage",
            "Make the store and __remote_log_metadata available, and repair the objects that `millstream tiers verify` \
             names; the broker retries by itself. If another replica is in sync, reassigning the partition away from this \
             broker and back helps too.",
        ),
        (
            OfflineReason::ShortLog,
            Kind::OfflineReplicas,
            "after finding the log shorter than it was",
            "Restart the broker. It then fetches what the other replicas have.",
        ),
        (
            OfflineReason::Other,
            Kind::OfflineReplicas,
            "because opening the log fails",
            "Remove the cause that is named above. Unless it asks for a restart, the broker retries by itself. \
             If another replica is in sync, reassigning the partition away from this broker helps too.",
        ),
    ];
    let mut findings = Vec::new();
    for (node, broker) in &seen.brokers {
        let give_up = format!(
            "Mount the disk, and restart the broker. If the disk is lost, `millstream cluster log-dirs give-up --broker \
             {node} --accept-data-loss` gives up the records that only it has."
        );
        let missing = (
            OfflineReason::MissingDirectory,
            Kind::MissingLogDir,
            "because a log directory is missing",
            give_up.as_str(),
        );
        for (reason, kind, why, fix) in [missing].into_iter().chain(reasons) {
            let replicas = broker.health.offline.iter();
            let evidence = replicas.filter(|it| it.reason == reason).map(|it| {
                let separator = if it.cause.is_empty() { "" } else { ": " };
                format!("{}-{}{separator}{}", it.topic, it.partition, it.cause)
            });
            let evidence = Vec::from_iter(evidence);
            if !evidence.is_empty() {
                let replicas = count(evidence.len(), "replica");
                let problem = format!("Broker {node} keeps {replicas} offline {why}.");
                let finding = Finding::new(kind, &node.to_string(), problem);
                findings.push(finding.evidence(evidence).fix(fix, &[]));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Severity;
    use crate::observation::Broker;
    use millstream_client::internal::DoubtedStart;

    #[test]
    fn doubted_start_is_only_a_warning_after_tiering_was_turned_off() {
        for (is_tiered, deletes, severity) in [
            (false, true, Severity::Warning),
            (true, true, Severity::Critical),
            (false, false, Severity::Critical),
        ] {
            let mut broker = Broker::default();
            broker.health.doubted_starts.push(DoubtedStart {
                range: OffsetRange {
                    topic: "t".into(),
                    ..OffsetRange::default()
                },
                awaited: vec![2],
            });
            let configs = [
                ("remote.storage.enable".to_owned(), is_tiered.to_string()),
                (
                    "remote.log.delete.on.disable".to_owned(),
                    deletes.to_string(),
                ),
            ];
            let topic = Topic {
                configs: configs.into(),
                ..Topic::default()
            };
            let seen = Observation {
                brokers: [(1, broker)].into(),
                topics: [("t".to_owned(), topic)].into(),
                ..Observation::default()
            };
            assert_eq!(doubted_starts(&seen)[0].severity, severity);
        }
    }
}
