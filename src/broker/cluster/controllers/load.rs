//! This broker's load reports for the controller's balancer. A heartbeat's response asks for one, the shards measure
//! their parts, and the next heartbeat carries the sum.

use crate::controller::balancer::{Latencies, LoadRequest, REPLICAS_PER_REPORT_MAX};
use crate::io::Space;
use crate::mail::{BalancerAsk, Outbox, ShardLoad};
use crate::metrics::Snapshot;
use crate::sorted::SortedMap;
use crate::types::{Now, PartitionId, ShardId};
use millstream_formats::internal::{ColdSort, LoadReport, ReplicaLoad};

/// The longest time between heartbeats that report: each step of the throttle needs every broker's latencies.
pub(super) const INTERVAL_MS: u64 = 250;
/// The least time between two measurements of the shards, of their replicas, and of the disks, in microseconds.
const MEASURE_US: u64 = 100_000;
const LIST_US: u64 = 500_000;
const DISKS_US: u64 = 1_000_000;
/// About how long traffic is averaged over, in seconds.
const TRAFFIC_SECONDS: f64 = 20.0;

#[derive(Default)]
pub(super) struct LoadReporter {
    /// The shards that have yet to send their parts, and the sum of the others.
    missing: u16,
    sum: ShardLoad,
    measure_due_us: u64,
    /// When the disks are next measured; `u64::MAX` while they are.
    disks_due_us: u64,
    disks: Option<Space>,
    history: Option<History>,
}

/// What has been measured since the controller began to ask.
#[derive(Default)]
struct History {
    /// The counters at the last measurement.
    counters: Option<(Snapshot, u64)>,
    /// What they have gained since the last report.
    unsent: Option<(Latencies, u64)>,
    /// When the replicas were first and last listed.
    listed_us: Option<(u64, u64)>,
    /// Each replica's produced bytes at that time, and their rate.
    traffic: SortedMap<PartitionId, (u64, f64)>,
    /// The last list, and how much of it is sent.
    list: Option<(Vec<ReplicaLoad>, usize)>,
}

impl LoadReporter {
    pub(super) fn on_request(
        &mut self,
        now: Now,
        request: LoadRequest,
        shards: u16,
        out: &mut Outbox,
    ) {
        if request == LoadRequest::Nothing {
            self.history = None;
            return;
        }
        let (now_us, history) = (now.monotonic_us, self.history.get_or_insert_default());
        if self.disks_due_us <= now_us {
            self.disks_due_us = u64::MAX;
            BalancerAsk::MeasureDisks.send(ShardId(0), out);
        }
        if self.missing > 0 || now_us < self.measure_due_us {
            return;
        }
        (self.missing, self.measure_due_us) = (shards, now_us + MEASURE_US);
        let lists_replicas = request == LoadRequest::Replicas
            && history.list.is_none()
            && (history.listed_us).is_none_or(|(_, last_us)| last_us + LIST_US <= now_us);
        for shard in 0..shards {
            BalancerAsk::Measure { lists_replicas }.send(ShardId(shard), out);
        }
    }

    pub(super) fn on_disks(&mut self, now: Now, disks: Space) {
        (self.disks, self.disks_due_us) = (Some(disks), now.monotonic_us + DISKS_US);
    }

    pub(super) fn on_shard(&mut self, now: Now, part: ShardLoad) {
        self.sum.produce_us.add(&part.produce_us);
        self.sum.copied_bytes += part.copied_bytes;
        if let Some(replicas) = part.replicas {
            self.sum.replicas.get_or_insert_default().extend(replicas);
        }
        self.missing -= 1;
        if self.missing > 0 {
            return;
        }
        let sum = std::mem::take(&mut self.sum);
        if let Some(history) = &mut self.history {
            history.add(now, sum);
        }
    }

    /// The report for the heartbeat that is about to be sent.
    pub(super) fn take(&mut self) -> Option<LoadReport> {
        let (history, disks) = (self.history.as_mut()?, self.disks.as_ref()?);
        let (latencies, copied_bytes) = history.unsent.take()?;
        let mut report = LoadReport {
            disk_bytes: disks.total as i64,
            free_bytes: disks.usable as i64,
            copied_bytes: copied_bytes as i64,
            produce_latencies: latencies.to_counts(),
            ..LoadReport::default()
        };
        if let Some((list, first)) = history.list.take() {
            let end = list.len().min(first + REPLICAS_PER_REPORT_MAX);
            report.first_replica = first as i32;
            report.replicas = list[first..end].to_vec();
            report.has_more_replicas = end < list.len();
            history.list = report.has_more_replicas.then_some((list, end));
        }
        Some(report)
    }
}

impl History {
    fn add(&mut self, now: Now, load: ShardLoad) {
        let (latencies, copied_bytes) = self.unsent.get_or_insert_default();
        if let Some((produce_us, copied_before)) = &self.counters {
            for (us, count) in load.produce_us.since(produce_us).values() {
                latencies.record(us, count);
            }
            *copied_bytes += load.copied_bytes.saturating_sub(*copied_before);
        }
        self.counters = Some((load.produce_us, load.copied_bytes));
        let Some(mut replicas) = load.replicas else {
            return;
        };
        replicas.cold_sort();
        // A partition that moves between shards may be listed by both.
        replicas.dedup_by_key(|(id, ..)| *id);
        let now_us = now.monotonic_us;
        let (first_us, last_us) = self.listed_us.unwrap_or((now_us, now_us));
        let seconds = |since_us: u64| (now_us - since_us).max(1) as f64 / 1e6;
        // The plain mean until there is enough history.
        let weight = seconds(last_us) / seconds(first_us).min(TRAFFIC_SECONDS + seconds(last_us));
        let before = std::mem::take(&mut self.traffic);
        let list = replicas.into_iter().map(|(id, bytes, produced)| {
            let rate = before.get(&id).map_or(0.0, |(produced_before, rate)| {
                let latest = produced.saturating_sub(*produced_before) as f64 / seconds(last_us);
                rate + weight * (latest - rate)
            });
            self.traffic.insert(id, (produced, rate));
            ReplicaLoad {
                topic_id: id.topic,
                partition: id.index.0,
                bytes: bytes as i64,
                bytes_per_second: rate as i64,
            }
        });
        let list = list.collect();
        // The first list has no rates yet.
        self.list = self.listed_us.map(|_| (list, 0));
        self.listed_us = Some((first_us, now_us));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_model::fixtures::{at_us, test_partition};

    /// Each of two shards has 1,500 replicas, which have been produced to at 100 bytes per second.
    fn report(reporter: &mut LoadReporter, seconds: u64, request: LoadRequest) -> LoadReport {
        let now = at_us(seconds * 1_000_000);
        reporter.on_request(now, request, 2, &mut Outbox::default());
        reporter.on_disks(
            now,
            Space {
                total: 10,
                usable: 5,
            },
        );
        for first in [0, 1500] {
            let replicas = (first..first + 1500).map(|index| {
                let id = test_partition(0, index);
                (id, 7, 100 * seconds)
            });
            let part = ShardLoad {
                produce_us: Snapshot::default(),
                copied_bytes: 50 * seconds,
                replicas: (request == LoadRequest::Replicas).then(|| replicas.collect()),
            };
            reporter.on_shard(now, part);
        }
        reporter.take().expect("all shards have measured")
    }

    #[test]
    fn reports_have_what_is_new_and_list_the_replicas_in_pages() {
        let mut reporter = LoadReporter::default();
        let first = report(&mut reporter, 10, LoadRequest::Replicas);
        assert_eq!((first.copied_bytes, first.first_replica), (0, -1));
        let pages = [
            report(&mut reporter, 12, LoadRequest::Replicas),
            report(&mut reporter, 13, LoadRequest::Totals),
        ];
        let shapes = pages
            .each_ref()
            .map(|it| (it.first_replica, it.replicas.len(), it.has_more_replicas));
        assert_eq!(shapes, [(0, 2000, true), (2000, 1000, false)]);
        assert_eq!(
            (pages[0].copied_bytes, pages[1].replicas[0].bytes_per_second),
            (200, 100)
        );
        assert!(reporter.take().is_none());
    }
}
