//! The records of responses, with the paths of their requests, as a bounded sample that favours the slow ones.
//!
//! Which records are in the tail is known only after the run. So cohorts are thinned by priority sampling (Duffield,
//! Lund and Thorup): a survivor stands for the dropped ones like it, and every sum over records stays unbiased.

use super::Path;
use crate::random::Random;
use crate::sample::Metric;
use serde::{Deserialize, Serialize};

/// The records of one response. Their start times are taken to be evenly spaced.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Cohort {
    pub(crate) first_ns: u64,
    pub(crate) last_ns: u64,
    pub(crate) end_ns: u64,
    pub(crate) records: u32,
    /// How many cohorts it stands for.
    pub(crate) weight: f32,
    /// The producer of its oldest record.
    pub(crate) producer: u32,
    pub(crate) path: Path,
    /// The index of the run's interval that has its latencies.
    #[serde(skip)]
    pub(crate) interval: usize,
}

impl Cohort {
    /// Between the start times of two of its records.
    pub(super) fn spacing_ns(&self) -> u64 {
        (self.last_ns - self.first_ns) / u64::from(self.records.max(2) - 1)
    }
}

/// Cohorts by metric, and last those of an earlier phase that have ended in this one.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Cohorts(pub(super) [Vec<Cohort>; Cohorts::METRICS.len() + 1]);

impl Cohorts {
    /// The latencies whose tail is explained.
    pub(crate) const METRICS: [Metric; 3] = [Metric::Produce, Metric::EndToEnd, Metric::Fetch];
    /// What is kept of each metric for a sample, a trial and a measurement. There may be up to twice as many.
    pub(crate) const PER_SAMPLE: usize = 256;
    pub(crate) const PER_TRIAL: usize = 2048;
    pub(crate) const PER_MEASUREMENT: usize = 32_768;

    fn index(metric: Metric) -> Option<usize> {
        Cohorts::METRICS.iter().position(|known| *known == metric)
    }

    pub(crate) fn of(&self, metric: Metric) -> &[Cohort] {
        Cohorts::index(metric).map_or(&[], |index| &self.0[index])
    }

    /// Those of an earlier phase too, because later records may have waited behind their requests.
    pub(super) fn all(&self) -> impl Iterator<Item = &Cohort> {
        self.0.iter().flatten()
    }

    /// Without a metric, the record is of an earlier phase.
    #[inline]
    pub(crate) fn record(
        &mut self,
        metric: Option<Metric>,
        (start_ns, end_ns): (u64, u64),
        (producer, path): (u32, &Path),
    ) {
        let Some(index) = metric.map_or(Some(Cohorts::METRICS.len()), Cohorts::index) else {
            return;
        };
        let (cohorts, start_ns) = (&mut self.0[index], start_ns.min(end_ns));
        match cohorts.last_mut() {
            Some(open) if open.end_ns == end_ns => {
                if start_ns < open.first_ns {
                    (open.first_ns, open.producer) = (start_ns, producer);
                }
                open.last_ns = open.last_ns.max(start_ns);
                open.records = open.records.saturating_add(1);
            }
            _ => {
                thin(cohorts, Cohorts::PER_SAMPLE);
                cohorts.push(Cohort {
                    first_ns: start_ns,
                    last_ns: start_ns,
                    end_ns,
                    records: 1,
                    weight: 1.0,
                    producer,
                    path: path.clone(),
                    interval: 0,
                });
            }
        }
    }

    pub(crate) fn add(&mut self, other: &Cohorts, kept: usize) {
        for (own, other) in self.0.iter_mut().zip(&other.0) {
            own.extend_from_slice(other);
            thin(own, kept);
        }
    }

    pub(crate) fn assign_to(&mut self, interval: usize) {
        self.0
            .iter_mut()
            .flatten()
            .for_each(|cohort| cohort.interval = interval);
    }

    pub(crate) fn convert_times(&mut self, convert: impl Fn(u64) -> u64) {
        for cohort in self.0.iter_mut().flatten() {
            [cohort.first_ns, cohort.last_ns, cohort.end_ns] =
                [cohort.first_ns, cohort.last_ns, cohort.end_ns].map(&convert);
        }
    }

    /// Whether they can be a sample's.
    pub(crate) fn are_valid(&self) -> bool {
        let is_valid = |cohort: &Cohort| {
            [cohort.first_ns, cohort.last_ns, cohort.end_ns].is_sorted()
                && cohort.records > 0
                && cohort.path.is_valid()
                && (1.0..1e20).contains(&cohort.weight)
        };
        let mut lists = self.0.iter();
        lists.all(|list| list.len() <= 2 * Cohorts::PER_SAMPLE && list.iter().all(is_valid))
    }
}

/// Keeps `count` cohorts once there are twice as many.
fn thin(cohorts: &mut Vec<Cohort>, count: usize) {
    if cohorts.len() < 2 * count {
        return;
    }
    let size = |cohort: &Cohort| {
        let longest_ns = (cohort.end_ns - cohort.first_ns).max(1) as f64;
        f64::from(cohort.weight) * f64::from(cohort.records) * longest_ns * longest_ns
    };
    let mut random = Random::new(cohorts[cohorts.len() - 1].end_ns);
    let mut ranked = Vec::from_iter(
        cohorts
            .drain(..)
            .map(|cohort| (size(&cohort) / random.fraction(), cohort)),
    );
    let (_, &mut (threshold, _), _) =
        ranked.select_nth_unstable_by(count, |a, b| b.0.total_cmp(&a.0));
    ranked.truncate(count);
    cohorts.extend(ranked.into_iter().map(|(_, cohort)| Cohort {
        weight: cohort.weight * (threshold / size(&cohort)).max(1.0) as f32,
        ..cohort
    }));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thinning_keeps_a_slow_cohort_and_the_number_of_the_others() {
        let mut cohorts = Cohorts::default();
        for step in 1000..21_000_u64 {
            let latency_ms = if step == 2000 { 500 } else { 1 };
            let end_ns = step * 1_000_000;
            let time = (end_ns - latency_ms * 1_000_000, end_ns);
            cohorts.record(Some(Metric::Produce), time, (0, &Path::default()));
        }
        assert!(cohorts.are_valid());
        let kept = cohorts.of(Metric::Produce);
        let slow = kept.iter().find(|it| it.end_ns == 2_000_000_000).unwrap();
        assert_eq!(slow.weight, 1.0);
        let total: f32 = kept.iter().map(|it| it.weight).sum();
        assert!((12_000.0..30_000.0).contains(&total), "{total}");
    }
}
