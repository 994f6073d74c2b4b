//! Tiered storage: a store that fails, damaged objects, uploads that fall behind, and the disks that fill meanwhile.

use super::Kind;
use crate::finding::Finding;
use crate::observation::{Broker, Observation};
use crate::text::{count, duration, size};
use millstream_client::internal::{DamagedSegment, RemoteHealth};
use serde_json::json;
use std::collections::BTreeMap;

/// The closed segments per partition that may wait for their upload. One does whenever a segment rolls.
const BACKLOG_SEGMENTS_MAX: u64 = 2;

/// A disk that is full sooner makes a finding critical.
const FULL_SOON_MS: i64 = 24 * 3_600_000;

pub(super) fn remote_storage(seen: &Observation) -> Vec<Finding> {
    let findings = seen.brokers.iter().filter_map(|(&node, broker)| {
        let finding =
            failing_store(node, broker).or_else(|| growing_backlog(seen, node, broker))?;
        let disks = broker
            .diagnostics
            .iter()
            .flat_map(|[_, last]| &last.log_dirs);
        let disks: Vec<_> = disks
            .filter_map(|dir| Some((&dir.path, dir.full_at_ms?.saturating_sub(seen.now_ms))))
            .collect();
        let is_full_soon = disks.iter().any(|(_, left_ms)| *left_ms < FULL_SOON_MS);
        let forecasts = disks.iter().map(|(path, left_ms)| {
            format!(
                "at this rate the disk of {path} is full in {}",
                duration(*left_ms as f64 / 1e3)
            )
        });
        Some(finding.critical_if(is_full_soon).evidence(forecasts))
    });
    let damage = seen
        .brokers
        .iter()
        .flat_map(|(&node, broker)| damaged_objects(node, broker));
    findings.chain(damage).collect()
}

pub(super) fn missing_stores(seen: &Observation) -> Vec<Finding> {
    let findings = seen.brokers.iter().filter_map(|(node, broker)| {
        let topics = &broker.health.remote.unserved_topics;
        let first = topics.first()?;
        let others = match topics.len() - 1 {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let lack = format!("{node} has no tiered storage for '{first}'{others}");
        let problem = format!("Broker {lack}, so it keeps those replicas offline.");
        let fix = "Set remote.log.storage.system.enable=true and the store's rsm.config.* properties on that broker, and \
                   restart it. Its replicas then return with their records.";
        let finding = Finding::new(Kind::MissingRemoteStorage, &node.to_string(), problem)
            .summarized(format!("broker {lack}. {fix}"))
            .detailed(json!({"broker": node, "topics": topics}));
        Some(finding.evidence(topics.iter().cloned()).fix(fix, &[]))
    });
    findings.collect()
}

/// A finding for each partition.
fn damaged_objects(node: i32, broker: &Broker) -> Vec<Finding> {
    let mut damaged = Vec::from_iter(&broker.health.remote.damaged);
    damaged.sort_by(|a, b| (&a.topic, a.partition, a.first).cmp(&(&b.topic, b.partition, b.first)));
    let partitions = damaged.chunk_by(|a, b| (&a.topic, a.partition) == (&b.topic, b.partition));
    let findings = partitions.map(|segments| {
        let problem = format!(
            "Broker {node} cannot read {}-{}: remote objects are damaged or missing.",
            segments[0].topic, segments[0].partition
        );
        let evidence = segments
            .iter()
            .map(|it| format!("offsets {} to {}: {}", it.first, it.last, it.cause));
        Finding::new(Kind::DamagedRemoteObject, &node.to_string(), problem)
            .evidence(evidence)
            .fix(remedy(segments), &[])
    });
    findings.collect()
}

/// For the first of a partition's damaged segments.
fn remedy(segments: &[&DamagedSegment]) -> String {
    let DamagedSegment {
        topic,
        partition,
        first,
        bytes,
        key,
        is_missing,
        ..
    } = segments[0];
    let readable = segments
        .iter()
        .fold(*first, |next, it| match it.first <= next {
            true => next.max(it.last.saturating_add(1)),
            false => next,
        });
    let misplaced = match *is_missing {
        true => "If all objects are missing, check the bucket's name and rsm.config.key.prefix. ",
        false => "",
    };
    format!(
        "{misplaced}`millstream tiers verify` names each damaged object; restore an older version of it. If it is {key}.log \
         and a broker still has {topic}-{partition}/{first:020}.log, raise the topic's local retention and copy that file \
         over the object. That needs a file of exactly {bytes} bytes (replicas may roll elsewhere) and an object that Kafka \
         did not compress. Otherwise `millstream topics delete-records {topic} -p {partition} --before {readable}` gives up \
         these records AND ALL OLDER ONES. A repaired segment is listed until a consumer has read it."
    )
}

fn failing_store(node: i32, broker: &Broker) -> Option<Finding> {
    let (before, now) = (&broker.first_remote, &broker.health.remote);
    // Readers of a damaged segment fail although the store works.
    let before = before.as_ref().filter(|_| now.damaged.is_empty());
    let failed_reads = before.map_or(0, |before| {
        now.read_errors.saturating_sub(before.read_errors)
    });
    let mut evidence = Vec::new();
    if now.failing_partitions > 0 {
        evidence.push(format!(
            "the last upload or deletion has failed for {}",
            count(now.failing_partitions, "partition")
        ));
        evidence.extend(now.last_error.clone());
        let waiting = now
            .backlogs
            .iter()
            .map(|backlog| backlog.bytes)
            .fold(0, u64::saturating_add);
        if waiting > 0 {
            evidence.push(format!("{} wait on its disks", size(waiting as f64)));
        }
    }
    if failed_reads > 0 {
        evidence.push(format!(
            "{} failed during the interval; the broker's log says why",
            count(failed_reads, "download")
        ));
    }
    let problem = format!("Remote storage fails on broker {node}.");
    (!evidence.is_empty()).then(|| {
        Finding::new(Kind::FailingRemoteStorage, &node.to_string(), problem)
            .critical_if(failed_reads > 0)
            .evidence(evidence)
            .fix(
                "Check the store, the network and the credentials. The broker retries, and keeps every segment on disk until \
                 it is uploaded.",
                &[],
            )
    })
}

fn growing_backlog(seen: &Observation, node: i32, broker: &Broker) -> Option<Finding> {
    let before = backlogs(broker.first_remote.as_ref()?);
    let evidence =
        backlogs(&broker.health.remote)
            .into_iter()
            .filter_map(|(name, (segments, bytes))| {
                let topic = seen.topics.get(name)?;
                let is_intended = topic
                    .configs
                    .get("remote.log.copy.disable")
                    .is_some_and(|value| value == "true")
                    || topic
                        .number("remote.copy.lag.ms")
                        .is_some_and(|lag| lag != 0);
                let led = topic
                    .partitions
                    .values()
                    .filter(|partition| partition.leader == Some(node))
                    .count() as u64;
                let is_shrinking = before
                    .get(name)
                    .is_some_and(|&(_, earlier)| bytes < earlier);
                (!is_intended && !is_shrinking && segments > BACKLOG_SEGMENTS_MAX * led.max(1))
                    .then(|| {
                        format!(
                            "{name}: {} with {} are not uploaded",
                            count(segments, "closed segment"),
                            size(bytes as f64)
                        )
                    })
            });
    let evidence: Vec<String> = evidence.collect();
    let problem = format!("Uploads from broker {node} do not keep up.");
    (!evidence.is_empty()).then(|| {
        Finding::new(Kind::UploadBacklog, &node.to_string(), problem).evidence(evidence).fix(
            "Check that the store responds and is fast enough. Then raise the copy quota, if one is set, or the copier's threads. \
             An open transaction also holds uploads back: see `millstream txns describe --all-topics`.",
            &[("broker", "remote.log.manager.copy.max.bytes.per.second"), ("broker", "remote.log.manager.copier.thread.pool.size")],
        )
    })
}

/// The segments and bytes of each topic, over all shards.
fn backlogs(health: &RemoteHealth) -> BTreeMap<&str, (u64, u64)> {
    let mut topics: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    for backlog in &health.backlogs {
        let (segments, bytes) = topics.entry(&backlog.topic).or_default();
        *segments = segments.saturating_add(backlog.segments);
        *bytes = bytes.saturating_add(backlog.bytes);
    }
    topics
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Severity;
    use crate::observation::Topic;
    use millstream_client::diagnostics::{Diagnostics, LogDirForecast};
    use millstream_client::internal::UploadBacklog;

    /// A broker whose backlog has these numbers of segments at the start and at the end of the interval.
    fn observation(segments: [u64; 2]) -> Observation {
        let [first, last] = segments.map(|segments| RemoteHealth {
            backlogs: vec![UploadBacklog {
                topic: "events".into(),
                segments,
                bytes: segments * 1000,
                uploaded_bytes: None,
            }],
            ..RemoteHealth::default()
        });
        let mut broker = Broker {
            first_remote: Some(first),
            ..Broker::default()
        };
        broker.health.remote = last;
        Observation {
            brokers: [(1, broker)].into(),
            topics: [("events".to_owned(), Topic::default())].into(),
            ..Observation::default()
        }
    }

    #[test]
    fn backlog_is_reported_unless_it_is_small_shrinking_or_intended() {
        let mut growing = observation([5, 6]);
        assert_eq!(
            remote_storage(&growing)[0].evidence,
            ["events: 6 closed segments with 6.0 kB are not uploaded"]
        );
        let settings = &mut growing.topics.get_mut("events").unwrap().configs;
        settings.insert("remote.copy.lag.ms".into(), "60000".into());
        for quiet in [growing, observation([1, 2]), observation([6, 5])] {
            assert!(remote_storage(&quiet).is_empty());
        }
    }

    #[test]
    fn damage_gets_its_remedy_and_is_not_blamed_on_the_store() {
        let mut seen = observation([0, 0]);
        let remote = &mut seen.brokers.get_mut(&1).unwrap().health.remote;
        remote.read_errors = 8;
        remote
            .damaged
            .extend([10, 5, 30].map(|first| DamagedSegment {
                topic: "events".into(),
                first,
                last: first + 4,
                key: format!("key-{first}"),
                cause: "a batch fails its CRC".into(),
                ..DamagedSegment::default()
            }));
        let findings = remote_storage(&seen);
        assert_eq!(findings.len(), 1);
        let finding = &findings[0];
        assert_eq!(finding.kind, Kind::DamagedRemoteObject);
        assert_eq!(finding.severity, Severity::Critical);
        assert_eq!(finding.evidence[0], "offsets 5 to 9: a batch fails its CRC");
        for part in [
            "key-5.log",
            "events-0/00000000000000000005.log",
            "delete-records events -p 0 --before 15`",
        ] {
            assert!(finding.fix.contains(part), "{}", finding.fix);
        }
    }

    #[test]
    fn failing_store_is_critical_once_a_disk_fills_within_a_day() {
        for (hours, severity) in [(30, Severity::Warning), (3, Severity::Critical)] {
            let mut seen = observation([0, 1]);
            let broker = seen.brokers.get_mut(&1).unwrap();
            broker.health.remote.failing_partitions = 1;
            let disk = LogDirForecast {
                path: "/data".into(),
                full_at_ms: Some(hours * 3_600_000),
                ..LogDirForecast::default()
            };
            broker.diagnostics = Some([
                Diagnostics::default(),
                Diagnostics {
                    log_dirs: vec![disk],
                    ..Diagnostics::default()
                },
            ]);
            let finding = remote_storage(&seen).remove(0);
            assert_eq!(finding.severity, severity);
            assert!(finding.evidence.contains(&format!(
                "at this rate the disk of /data is full in {hours} h"
            )));
        }
    }
}
