//! Transactions that hold back `read_committed` consumers.

use super::Kind;
use super::mirrors::mirror_of;
use crate::finding::Finding;
use crate::observation::Observation;
use crate::open_transaction::OpenTransaction;
use crate::text::{age, count, duration};
use std::collections::BTreeMap;

/// A younger transaction is not reported.
const OPEN_MS_MIN: i64 = 30_000;

pub(super) fn blocking(seen: &Observation) -> Vec<Finding> {
    let mut by_producer: BTreeMap<(i64, bool), Vec<&OpenTransaction>> = BTreeMap::new();
    let by_partition = seen
        .blockers
        .chunk_by(|a, b| (&a.topic, a.partition) == (&b.topic, b.partition));
    // A partition's last stable offset is the start of its first open transaction.
    for blocker in by_partition.map(|open| &open[0]) {
        if !blocker.is_unknown && seen.now_ms.saturating_sub(blocker.since().0) >= OPEN_MS_MIN {
            let key = (
                blocker.producer.producer_id,
                blocker.coordinated().is_some(),
            );
            by_producer.entry(key).or_default().push(blocker);
        }
    }
    let findings = by_producer.into_iter().map(|((producer_id, _), blockers)| {
        let partitions = blockers.iter().map(|blocker| {
            let (topic, index, offset) = (&blocker.topic, blocker.partition, blocker.producer.current_txn_start_offset);
            let end = seen.partition(&(topic.clone(), index)).and_then(|partition| partition.ends.last());
            let behind = end.map(|end| format!(", {} before the end", count(end.saturating_sub(offset), "record")));
            format!("{topic}-{index}: the last stable offset stays at {offset}{}", behind.unwrap_or_default())
        });
        let Some(open) = blockers[0].coordinated() else {
            if let Some(mirror) = mirror_of(seen, &blockers[0].topic) {
                let problem = format!("A transaction of producer {producer_id} is open in the topics of mirror {mirror}.");
                return Finding::new(Kind::BlockingTransaction, &producer_id.to_string(), problem)
                    .evidence(partitions)
                    .fix("It holds back read_committed consumers and the mirror's group offsets. End it at the source, or let the copy catch up.", &[]);
            }
            let problem = format!("A transaction of producer {producer_id} hangs, and holds back read_committed consumers.");
            return Finding::new(Kind::HangingTransaction, &producer_id.to_string(), problem)
                .evidence(["no coordinator lists it among the transactions that this user may describe".to_owned()])
                .evidence(partitions)
                .fix("Inspect it with `millstream txns describe`, and end it with `millstream txns abort`.", &[]);
        };
        let problem = format!("Transaction {} holds back read_committed consumers.", open.id);
        Finding::new(Kind::BlockingTransaction, &open.id, problem)
            .evidence([format!(
                "it has been open for {}, and times out after {}",
                age(open.started.0, seen.now_ms),
                duration(f64::from(open.timeout_ms) / 1e3),
            )])
            .evidence(partitions)
            .fix(
                "Commit more often, and lower transaction.timeout.ms so that an abandoned transaction ends sooner. \
                 `millstream txns abort` ends it now.",
                &[("producer", "transaction.timeout.ms")],
            )
    });
    findings.collect()
}
