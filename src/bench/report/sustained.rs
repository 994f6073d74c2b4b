//! Whether a result would last: the worst second of a run, and what the disks did.

use super::Interval;
use crate::host::DiskCounters;
use crate::sample::Metric;
use millstream_formats::internal::{ColdCollect, ColdSort};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Dirty pages grow by less than this without any load.
const NOTABLE_DIRTY_BYTES: f64 = 32e6;

/// The measured interval with the highest p99. The records that completed after the last one count as another.
#[derive(Serialize, Deserialize)]
pub(super) struct WorstSecond {
    /// Since the start of the run.
    pub(super) end_seconds: f64,
    pub(super) p99_us: u64,
    /// The number of latencies behind `p99_us`.
    #[serde(default)]
    pub(super) samples: u64,
    /// The p99 of the median interval.
    pub(super) median_p99_us: u64,
}

pub(super) fn worst_seconds(
    intervals: &[Interval],
    overtime: Option<&Interval>,
) -> BTreeMap<Metric, WorstSecond> {
    let worst = |metric: Metric| {
        let second = |interval: &Interval| {
            let latency = interval.latency_us.get(&metric)?;
            Some((latency.p99, interval.end_seconds, latency.count))
        };
        let measured = intervals
            .iter()
            .filter(|interval| interval.phase.is_measured());
        let mut seconds = Vec::from_iter(measured.filter_map(second));
        seconds.cold_sort_by_key(|(p99_us, ..)| *p99_us);
        let candidates = seconds
            .last()
            .copied()
            .into_iter()
            .chain(overtime.and_then(second));
        let (p99_us, end_seconds, samples) = candidates.max_by_key(|(p99_us, ..)| *p99_us)?;
        let median_p99_us = seconds.get(seconds.len() / 2).map_or(p99_us, |it| it.0);
        Some((
            metric,
            WorstSecond {
                end_seconds,
                p99_us,
                samples,
                median_p99_us,
            },
        ))
    };
    Metric::ALL.into_iter().filter_map(worst).cold_collect()
}

/// The traffic of all disks of this machine.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct DiskLoad {
    pub(super) read_bytes_per_second: f64,
    pub(super) written_bytes_per_second: f64,
    /// Negative if the dirty pages became fewer.
    pub(super) dirty_growth_bytes: f64,
}

impl DiskLoad {
    pub(crate) fn between(
        before: Option<DiskCounters>,
        after: Option<DiskCounters>,
        seconds: f64,
    ) -> Option<DiskLoad> {
        let (before, after) = before.zip(after).filter(|_| seconds > 0.0)?;
        Some(DiskLoad {
            read_bytes_per_second: after.read_bytes.saturating_sub(before.read_bytes) as f64
                / seconds,
            written_bytes_per_second: after.written_bytes.saturating_sub(before.written_bytes)
                as f64
                / seconds,
            dirty_growth_bytes: after.dirty_bytes as f64 - before.dirty_bytes as f64,
        })
    }

    /// Whether most of what was written stayed in memory. Unlike the produced bytes, dirty pages account for
    /// compression and replicas.
    pub(super) fn ended_before_writeback(&self, seconds: f64) -> bool {
        self.dirty_growth_bytes > NOTABLE_DIRTY_BYTES.max(self.written_bytes_per_second * seconds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Phase;
    use crate::sample::Sample;

    #[test]
    fn worst_second_ignores_the_warm_up_and_includes_the_overtime() {
        let seconds = [
            (Phase::Warmup, 1.0, 900),
            (Phase::Measure, 2.0, 20),
            (Phase::Drain, 3.0, 70),
            (Phase::Measure, 4.0, 10),
        ];
        let interval = |(phase, end, latency_us): (Phase, f64, u64)| {
            let mut sample = Sample::default();
            sample.latencies.record(Metric::Produce, latency_us * 1000);
            Interval::new(phase, end, &sample, None, 0, None)
        };
        let intervals = seconds.map(interval);
        let worst = worst_seconds(&intervals, None);
        let produce = &worst[&Metric::Produce];
        assert_eq!(
            (produce.end_seconds, produce.p99_us, produce.median_p99_us),
            (3.0, 70, 20)
        );
        assert_eq!(worst.len(), 1);
        let overtime = interval((Phase::Measure, 4.5, 500));
        let worst = worst_seconds(&intervals, Some(&overtime));
        let produce = &worst[&Metric::Produce];
        assert_eq!((produce.p99_us, produce.median_p99_us), (500, 20));
    }

    #[test]
    fn run_ends_before_writeback_if_most_of_its_bytes_are_still_dirty() {
        let counters = |written: u64, dirty: u64| {
            Some(DiskCounters {
                read_bytes: 0,
                written_bytes: written << 20,
                dirty_bytes: dirty << 20,
            })
        };
        for (written, dirty, expected) in [
            (1010, 700, true),
            (1500, 300, false),
            (1000, 101, false),
            (1000, 0, false),
        ] {
            let load =
                DiskLoad::between(counters(1000, 100), counters(written, dirty), 10.0).unwrap();
            assert_eq!(
                load.ended_before_writeback(10.0),
                expected,
                "{written} {dirty}"
            );
        }
    }
}
