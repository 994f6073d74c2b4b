//! Offsets of partitions, from their leaders.

use super::{BATCH, Collector, LAG_CHECKS};
use crate::observation::{RETENTION_WARNING, TopicPartition};
use crate::report::Check;
use millstream_client::NEWEST;
use millstream_formats::wire::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use std::collections::{BTreeMap, BTreeSet};

/// The timestamps with which ListOffsets asks for the ends of a log.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;

/// How long a broker may search its remote storage.
const TIMEOUT_MS: i32 = 10_000;

impl Collector<'_> {
    pub(super) fn sample_ends(&mut self) {
        let checks = [
            LAG_CHECKS,
            &[Check::HotPartition, Check::BlockingTransaction],
        ]
        .concat();
        let ends = self.list_offsets(READ_UNCOMMITTED, &checks, |_, _| Some(LATEST));
        for ((topic, index), end) in ends {
            if let Some(partition) = self.seen.partition_mut(&topic, index) {
                partition.ends.push(end.max(0));
            }
        }
    }

    pub(super) fn stable_offsets(&mut self) -> BTreeMap<TopicPartition, i64> {
        let checks = &[Check::BlockingTransaction];
        self.list_offsets(READ_COMMITTED, checks, |_, _| Some(LATEST))
    }

    /// Finds where the logs start that groups lag on, and which of their records expire soon.
    pub(super) fn measure_retention(&mut self) {
        let seen = &self.seen;
        let commits = seen.groups.values().flat_map(|group| &group.commits);
        let lagging: BTreeSet<TopicPartition> = commits
            .filter(|(id, commits)| {
                let end = seen
                    .partition(id)
                    .and_then(|partition| partition.ends.first());
                end > commits.last()
            })
            .map(|(id, _)| id.clone())
            .collect();
        let cutoffs: BTreeMap<String, i64> = seen
            .topics
            .iter()
            .filter_map(|(name, topic)| {
                let age_ms = topic.retention("retention.ms")? as f64 * RETENTION_WARNING;
                let cutoff = seen.now_ms.saturating_sub(age_ms as i64);
                (cutoff > 0).then(|| (name.clone(), cutoff))
            })
            .collect();
        let is_lagging = |topic: &str, index| lagging.contains(&(topic.to_owned(), index));
        let checks = &[Check::LagNearRetention, Check::LagBeyondPageCache];
        let starts = self.list_offsets(READ_UNCOMMITTED, checks, |topic, index| {
            is_lagging(topic, index).then_some(EARLIEST)
        });
        let safe = self.list_offsets(READ_UNCOMMITTED, &checks[..1], |topic, index| {
            cutoffs
                .get(topic)
                .copied()
                .filter(|_| is_lagging(topic, index))
        });
        for (id, start) in starts {
            if let Some(partition) = self.seen.partition_mut(&id.0, id.1) {
                partition.start = Some(start.max(0));
                // A negative offset means that every record is older.
                partition.first_safe = safe
                    .get(&id)
                    .map(|offset| if *offset < 0 { i64::MAX } else { *offset });
            }
        }
    }

    /// The offsets of the partitions for which `timestamp` returns one.
    fn list_offsets(
        &mut self,
        isolation_level: i8,
        checks: &[Check],
        timestamp: impl Fn(&str, i32) -> Option<i64>,
    ) -> BTreeMap<TopicPartition, i64> {
        let mut by_leader: BTreeMap<i32, Vec<(String, i32, i64)>> = BTreeMap::new();
        for (topic, index, partition) in self.seen.partitions() {
            if let Some((leader, timestamp)) = partition.leader.zip(timestamp(topic, index)) {
                let wanted = by_leader.entry(leader).or_default();
                wanted.push((topic.to_owned(), index, timestamp));
            }
        }
        let mut offsets = BTreeMap::new();
        for (leader, wanted) in by_leader {
            for wanted in wanted.chunks(BATCH) {
                let topics = wanted.chunk_by(|a, b| a.0 == b.0).map(|of_topic| {
                    let partitions =
                        of_topic
                            .iter()
                            .map(|(_, index, timestamp)| ListOffsetsPartition {
                                partition_index: *index,
                                timestamp: *timestamp,
                                ..Default::default()
                            });
                    ListOffsetsTopic {
                        name: of_topic[0].0.as_str().into(),
                        partitions: partitions.collect(),
                    }
                });
                let request = ListOffsetsRequest {
                    replica_id: -1,
                    isolation_level,
                    topics: topics.collect(),
                    timeout_ms: TIMEOUT_MS,
                };
                self.ask(Some(leader), (&request, NEWEST), checks, |this, reply| {
                    for topic in reply.body::<ListOffsetsResponse>()?.topics {
                        for partition in &topic.partitions {
                            let (name, index) = (&*topic.name, partition.partition_index);
                            let subject = format_args!("the offsets of {name}-{index}");
                            if this.is_ok(partition.error_code, checks, subject) {
                                offsets.insert((name.to_owned(), index), partition.offset);
                            }
                        }
                    }
                    Ok(())
                });
            }
        }
        offsets
    }
}
