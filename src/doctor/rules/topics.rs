//! How producers use topics: skew, batch sizes and size limits.

use super::{Kind, RECENT_MS};
use crate::finding::Finding;
use crate::observation::{Observation, Topic};
use crate::text::{age, count, duration, size};
use millstream_client::diagnostics::{Oversized, PartitionLoad};
use std::collections::BTreeMap;

/// A hot partition takes this multiple of the other partitions' average...
const HOT_RATIO: i64 = 4;
/// ...and this many records in each half of the interval, which a sticky partitioner does not send to one partition.
const HOT_RECORDS_MIN: i64 = 2_500;

/// Batches per second and partition. One producer with `linger.ms=5` stays below this.
const BATCH_RATE_MIN: f64 = 250.0;
/// A tiny batch has fewer records and bytes than these, on average.
const TINY_BATCH_RECORDS: f64 = 2.0;
const TINY_BATCH_BYTES: f64 = 1024.0;

pub(super) fn hot_partitions(seen: &Observation) -> Vec<Finding> {
    let last = seen.samples.len().saturating_sub(1);
    let findings = external_topics(seen).filter_map(|(name, topic)| {
        let (index, ..) = hottest(topic, 0, last / 2)?;
        hottest(topic, last / 2, last).filter(|(later, ..)| *later == index)?;
        let (_, records, others) = hottest(topic, 0, last)?;
        let problem = format!("Partition {name}-{index} takes far more records than the others of its topic.");
        let finding = Finding::new(Kind::HotPartition, name, problem)
            .evidence([format!(
                "it took {:.0} records/s for {}, {:.0} % of a topic with {}",
                records as f64 / seen.seconds(),
                duration(seen.seconds()),
                records as f64 * 100.0 / (records as f64 + others as f64),
                count(topic.partitions.len(), "partition"),
            )])
            .fix(
                "Use keys with more distinct values, or no key where order does not matter. More partitions do not help.",
                &[("producer", "partitioner.class"), ("producer", "partitioner.ignore.keys")],
            );
        Some(finding)
    });
    findings.collect()
}

/// The partition that was hot between two samples, with its records and those of all others.
fn hottest(topic: &Topic, from: usize, to: usize) -> Option<(i32, i64, i64)> {
    let growths = topic
        .partitions
        .iter()
        .map(|(index, partition)| Some((partition.growth(from, to)?, *index)));
    let growths: Vec<(i64, i32)> = growths.collect::<Option<_>>()?;
    let (records, index) = *growths.iter().max()?;
    let others = growths
        .iter()
        .fold(-records, |sum, (growth, _)| sum.saturating_add(*growth));
    let average = others.checked_div(growths.len() as i64 - 1)?;
    (records >= HOT_RECORDS_MIN && records / HOT_RATIO >= average)
        .then_some((index, records, others))
}

/// Brokers write the other topics themselves.
fn external_topics(seen: &Observation) -> impl Iterator<Item = (&String, &Topic)> {
    seen.topics
        .iter()
        .filter(|(name, _)| !name.starts_with("__"))
}

pub(super) fn small_batches(seen: &Observation) -> Vec<Finding> {
    let mut by_topic: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for [first, last] in seen
        .brokers
        .values()
        .filter_map(|broker| broker.diagnostics.as_ref())
    {
        let seconds = last.monotonic_us.saturating_sub(first.monotonic_us) as f64 / 1e6;
        let before: BTreeMap<(&str, i32), &PartitionLoad> = first
            .partitions
            .iter()
            .map(|load| ((load.topic.as_str(), load.partition), load))
            .collect();
        for load in &last.partitions {
            let Some(before) = before.get(&(load.topic.as_str(), load.partition)) else {
                continue;
            };
            let batches = load.batches_in.saturating_sub(before.batches_in) as f64;
            let records = load.records_in.saturating_sub(before.records_in) as f64 / batches;
            let bytes = load.bytes_in.saturating_sub(before.bytes_in) as f64 / batches;
            // Fewer records than batches means that batches are being rejected.
            if batches / seconds >= BATCH_RATE_MIN
                && (0.9..TINY_BATCH_RECORDS).contains(&records)
                && bytes < TINY_BATCH_BYTES
            {
                by_topic.entry(&load.topic).or_default().push(format!(
                    "{}-{}: {:.0} batches/s of {records:.1} records and {} on average",
                    load.topic,
                    load.partition,
                    batches / seconds,
                    size(bytes),
                ));
            }
        }
    }
    let findings = by_topic.into_iter().map(|(topic, evidence)| {
        let problem = format!("The producers of {topic} send tiny batches at a high rate.");
        Finding::new(Kind::SmallBatches, topic, problem)
            .evidence(evidence)
            .fix(
                "Set linger.ms to 5 or more, keep batch.size well above the record size, and do not flush or wait after \
                 each record.",
                &[("producer", "linger.ms"), ("producer", "batch.size")],
            )
    });
    findings.collect()
}

pub(super) fn oversized_records(seen: &Observation) -> Vec<Finding> {
    let mut by_limit: BTreeMap<_, Vec<(i32, &Oversized)>> = BTreeMap::new();
    for broker in seen.diagnostics() {
        for entry in &broker.oversized {
            let is_resolved = entry.topic.as_ref().is_some_and(|name| {
                seen.topics.get(name).is_none_or(|topic| {
                    let limit = topic.number(&entry.limit);
                    limit.is_some_and(|limit| limit as u64 >= entry.largest_bytes)
                })
            });
            if !is_resolved && entry.last_at_ms >= seen.now_ms.saturating_sub(RECENT_MS) {
                let key = (&entry.limit, &entry.topic, &entry.client_id);
                by_limit.entry(key).or_default().push((broker.node, entry));
            }
        }
    }
    let findings = by_limit
        .into_iter()
        .map(|((limit, topic, client_id), entries)| {
            let (kind, name, noun, problem) = match topic {
                Some(name) => (
                    Kind::OversizedRecords,
                    name.as_str(),
                    "batch",
                    format!("Topic {name} rejects records that exceed {limit}."),
                ),
                None => {
                    let name = client_id.as_deref().unwrap_or_default();
                    (
                        Kind::OversizedRequests,
                        name,
                        "request",
                        format!("Client {name:?} is disconnected for exceeding {limit}."),
                    )
                }
            };
            let evidence = entries.iter().map(|(node, entry)| {
                format!(
                    "broker {node} rejected {}, the last {} ago: up to {} against a limit of {}",
                    count(entry.count, noun),
                    age(entry.last_at_ms, seen.now_ms),
                    count(entry.largest_bytes, "byte"),
                    count(entry.limit_bytes, "byte"),
                )
            });
            let settings: &[_] = match limit.as_str() {
                "max.message.bytes" => &[
                    ("topic", "max.message.bytes"),
                    ("broker", "message.max.bytes"),
                ],
                "max.decompressed.message.bytes" => &[("topic", "max.decompressed.message.bytes")],
                "segment.bytes" => &[("topic", "segment.bytes")],
                "socket.request.max.bytes" => &[
                    ("broker", "socket.request.max.bytes"),
                    ("producer", "max.request.size"),
                ],
                _ => &[],
            };
            let largest = entries.iter().map(|(_, entry)| entry.largest_bytes).max();
            let fix = format!(
                "Raise {limit} to at least {}, or send smaller records.",
                largest.unwrap_or(0)
            );
            Finding::new(kind, name, problem)
                .evidence(evidence)
                .fix(fix, settings)
        });
    findings.collect()
}
