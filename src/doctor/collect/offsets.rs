//! Offsets of partitions, from their leaders.

use super::{BATCH, Collector, LAG_CHECKS};
use crate::observation::{RETENTION_WARNING, TopicPartition};
use crate::report::Check;
use millstream_client::internal::Visibility::{HighWatermark, LastStable};
use millstream_client::internal::{At, OffsetLookup, Snapshot, Visibility};
use millstream_formats::types::Timestamp;
use millstream_formats::wire::ApiKey;
use std::collections::{BTreeMap, BTreeSet};

/// How long a broker may search its remote storage.
const TIMEOUT_MS: i32 = 10_000;

impl Collector<'_> {
    pub(super) fn sample_ends(&mut self, snapshot: &Snapshot) {
        let checks = [
            LAG_CHECKS,
            &[Check::HotPartition, Check::BlockingTransaction],
        ]
        .concat();
        let ends = self.list_offsets(snapshot, HighWatermark, &checks, |_, _| Some(At::Latest));
        for ((topic, index), end) in ends {
            if let Some(partition) = self.seen.partition_mut(&topic, index) {
                partition.ends.push(end.max(0));
            }
        }
    }

    pub(super) fn stable_offsets(&mut self, snapshot: &Snapshot) -> BTreeMap<TopicPartition, i64> {
        let checks = &[Check::BlockingTransaction];
        self.list_offsets(snapshot, LastStable, checks, |_, _| Some(At::Latest))
    }

    /// Finds where the logs start that groups lag on, and which of their records expire soon.
    pub(super) fn measure_retention(&mut self, snapshot: &Snapshot) {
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
        let cutoffs: BTreeMap<String, At> = seen
            .topics
            .iter()
            .filter_map(|(name, topic)| {
                let age_ms = topic.retention("retention.ms")? as f64 * RETENTION_WARNING;
                let cutoff = seen.now_ms.saturating_sub(age_ms as i64);
                (cutoff > 0).then(|| (name.clone(), At::Time(Timestamp(cutoff))))
            })
            .collect();
        let is_lagging = |topic: &str, index| lagging.contains(&(topic.to_owned(), index));
        let checks = &[Check::LagNearRetention, Check::LagBeyondPageCache];
        let starts = self.list_offsets(snapshot, HighWatermark, checks, |topic, index| {
            is_lagging(topic, index).then_some(At::Earliest)
        });
        let safe = self.list_offsets(snapshot, HighWatermark, &checks[..1], |topic, index| {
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

    /// The offsets of the partitions for which `at` returns a place; -1 where there is no such record.
    fn list_offsets(
        &mut self,
        snapshot: &Snapshot,
        visibility: Visibility,
        checks: &[Check],
        at: impl Fn(&str, i32) -> Option<At>,
    ) -> BTreeMap<TopicPartition, i64> {
        let lookup = OffsetLookup {
            visibility,
            partitions_per_request: BATCH,
            remote_timeout_ms: TIMEOUT_MS,
        };
        let wanted = snapshot.partitions().filter_map(|(topic, partition)| {
            let (topic, index) = (topic.name.as_str(), partition.index);
            Some((topic, index, at(topic, index)?))
        });
        let mut offsets = BTreeMap::new();
        for (leader, found) in snapshot.leader_offsets(self, lookup, wanted) {
            let found = found
                .inspect_err(|error| self.fail(Some(leader), ApiKey::LIST_OFFSETS, checks, error));
            for ((name, index), found) in found.unwrap_or_default() {
                if self.is_ok(
                    &found,
                    checks,
                    format_args!("the offsets of {name}-{index}"),
                ) {
                    offsets.insert((name, index), found.value.offset.map_or(-1, |it| it.0));
                }
            }
        }
        offsets
    }
}
