//! Finds the fastest rate of copies at which the producers' p99 stays within a multiple of its baseline.
//!
//! A p99 is within a limit exactly if at most 1 % of the requests exceed that limit. This share is steadier than a
//! quantile of one second, and adds up over time, so the throttle steers by it: the rate grows while the share is below
//! its budget, and shrinks with the excess.
//!
//! The baseline is measured while nothing is copied. During a long series of copies it may become outdated, so they are
//! paused for a few seconds now and then.

/// The time between two calls of [`Throttle::step`], in microseconds.
pub(super) const STEP_US: u64 = 1_000_000;

/// The share of requests that may exceed the limit: a little below 1 %, because the rate follows with a delay.
const SLOW_SHARE: f64 = 0.008;
/// For how many decisions an excess or a reserve of slow requests is remembered.
const CREDIT_DECISIONS: f64 = 5.0;
/// A decision waits for this many requests, but no more than this many steps.
const REQUESTS_MIN: f64 = 200.0;
const WINDOW_STEPS_MAX: u32 = 5;
/// With fewer requests in a step, there is no p99 to protect.
const REQUESTS_PER_STEP_MIN: f64 = 10.0;
/// The steps that measure a baseline. The first of them is discarded, because reports are delayed.
const BASELINE_STEPS: u32 = 4;
/// What remains of the baseline's requests after each step without copies.
const BASELINE_DECAY: f64 = 0.95;
/// After so many steps of copying the baseline is measured again; sooner if even the lowest rate exceeds the limit.
const BASELINE_AGE_MAX: u32 = 300;
const BASELINE_AGE_MAX_AT_FLOOR: u32 = 45;
/// After so many steps without copies, the next ones start slowly.
const IDLE_STEPS_MAX: u32 = 30;

/// Eight buckets for each doubling, up to more than an hour.
const BUCKETS: usize = 240;

/// A histogram of requests' durations. The layout is part of the heartbeat.
#[derive(Clone, Default, PartialEq, Debug)]
pub struct Latencies(Vec<f64>);

impl Latencies {
    pub fn record(&mut self, us: u64, count: u64) {
        let shift = us.max(8).ilog2() - 3;
        let bucket = (8 * shift as usize + (us >> shift) as usize).min(BUCKETS - 1);
        self.0.resize(self.0.len().max(bucket + 1), 0.0);
        self.0[bucket] += count as f64;
    }

    pub fn to_counts(&self) -> Vec<i32> {
        self.0.iter().map(|count| *count as i32).collect()
    }

    pub(super) fn from_counts(counts: &[i32]) -> Latencies {
        let counts = counts.iter().take(BUCKETS);
        Latencies(counts.map(|count| f64::from(*count).max(0.0)).collect())
    }

    pub(crate) fn add(&mut self, other: &Latencies) {
        self.0.resize(self.0.len().max(other.0.len()), 0.0);
        for (sum, count) in self.0.iter_mut().zip(&other.0) {
            *sum += count;
        }
    }

    fn count(&self) -> f64 {
        self.0.iter().sum()
    }

    /// Each bucket's start and width in microseconds, and its count.
    fn buckets(&self) -> impl DoubleEndedIterator<Item = (f64, f64, f64)> {
        self.0.iter().enumerate().map(|(bucket, count)| {
            let shift = (bucket / 8).saturating_sub(1);
            let start = ((bucket - 8 * shift) as u64) << shift;
            (start as f64, (1u64 << shift) as f64, *count)
        })
    }

    fn count_above(&self, us: f64) -> f64 {
        let above = |(start, width, count): (f64, f64, f64)| {
            count * ((start + width - us) / width).clamp(0.0, 1.0)
        };
        self.buckets().map(above).sum()
    }

    fn p99_us(&self) -> Option<f64> {
        let mut above = self.count() / 100.0;
        self.buckets().rev().find_map(|(start, width, count)| {
            above -= count;
            (above < 0.0).then(|| start - width * above / count)
        })
    }
}

/// In bytes per second for each broker. Equal bounds give a fixed rate.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) latency_ratio: f64,
    pub(super) min: u64,
    pub(super) max: u64,
}

/// What has happened since the last step.
#[derive(Default)]
pub(super) struct Sample {
    pub(super) latencies: Latencies,
    pub(super) has_copied: bool,
    /// The rate at which the fastest broker has received copies.
    pub(super) bytes_per_second: f64,
}

#[derive(Default)]
pub(super) struct Throttle {
    rate: f64,
    baseline: Latencies,
    /// The steps of copying since the baseline was measured.
    baseline_age: u32,
    /// The consecutive steps without copies, or with paused ones.
    quiet_steps: u32,
    is_paused: bool,
    /// The requests since the last decision, and its age in steps.
    window: Latencies,
    window_steps: u32,
    /// The slow requests that the budget has left; negative after an excess.
    credit: f64,
    /// The increases since the last decrease; `None` before the first decrease.
    increases: Option<u32>,
    p99_us: Option<f64>,
}

impl Throttle {
    /// Continues at a predecessor's rate, if there is one.
    pub(super) fn new(rate: Option<u64>) -> Throttle {
        Throttle {
            rate: rate.unwrap_or(0) as f64,
            increases: rate.map(|_| 0),
            ..Throttle::default()
        }
    }

    /// Whether copies may start: the first ones wait for the baseline.
    pub(super) fn is_ready(&self, limits: Limits) -> bool {
        limits.min >= limits.max || self.baseline_age > 0 || self.quiet_steps >= BASELINE_STEPS
    }

    /// The limit for each broker, or 0 during a pause. `needed` is the rate at which its copies would only keep pace
    /// with their producers.
    pub(super) fn rate(&self, limits: Limits, needed: u64) -> u64 {
        if self.is_paused && limits.min < limits.max {
            return 0;
        }
        let floor = limits.min.saturating_add(needed).saturating_add(needed / 4);
        (self.rate as u64).max(floor).min(limits.max)
    }

    pub(super) fn baseline_p99_us(&self) -> Option<u64> {
        self.baseline.p99_us().map(|us| us as u64)
    }

    pub(super) fn p99_us(&self) -> Option<u64> {
        self.p99_us.map(|us| us as u64)
    }

    pub(super) fn step(&mut self, limits: Limits, sample: &Sample) {
        self.p99_us = sample.latencies.p99_us();
        if !sample.has_copied || self.is_paused {
            return self.measure_baseline(sample);
        }
        self.quiet_steps = 0;
        self.baseline_age = self.baseline_age.saturating_add(1);
        if limits.min >= limits.max {
            return;
        }
        self.window.add(&sample.latencies);
        self.window_steps += 1;
        let (requests, steps) = (self.window.count(), self.window_steps);
        let has_producers = requests >= REQUESTS_PER_STEP_MIN * f64::from(steps);
        if has_producers && requests < REQUESTS_MIN && steps < WINDOW_STEPS_MAX {
            return;
        }
        let (min, max) = (limits.min as f64, limits.max as f64);
        let window = std::mem::take(&mut self.window);
        (self.window_steps, self.rate) = (0, self.rate.clamp(min, max));
        if !has_producers {
            return self.increase(sample);
        }
        let is_measured = self.baseline.count() >= REQUESTS_PER_STEP_MIN;
        let Some(baseline_us) = self.baseline.p99_us().filter(|_| is_measured) else {
            self.is_paused = true;
            return;
        };
        let slow = window.count_above(baseline_us * limits.latency_ratio);
        let (budget, is_at_floor) = (SLOW_SHARE * requests, self.rate <= min);
        let credit_max = CREDIT_DECISIONS * budget;
        self.credit = (self.credit + budget - slow).clamp(-credit_max, credit_max);
        if slow <= budget && self.credit >= 0.0 {
            self.increase(sample);
        } else if slow > budget && self.credit < 0.0 {
            // A limit far above the actual rate would have to fall for long before it had an effect.
            let effective = sample.bytes_per_second.clamp(self.rate / 2.0, self.rate);
            self.rate = (effective * (budget / slow).sqrt().clamp(0.5, 0.9)).max(min);
            self.increases = Some(0);
        }
        self.is_paused = self.baseline_age >= BASELINE_AGE_MAX
            || self.baseline_age >= BASELINE_AGE_MAX_AT_FLOOR && is_at_floor && slow > budget;
    }

    fn measure_baseline(&mut self, sample: &Sample) {
        self.quiet_steps = self.quiet_steps.saturating_add(1);
        (self.window, self.window_steps) = (Latencies::default(), 0);
        if self.quiet_steps == 1 {
            if self.is_paused {
                self.baseline = Latencies::default();
            }
            return;
        }
        let counts = self.baseline.0.iter_mut();
        counts.for_each(|count| *count *= BASELINE_DECAY);
        self.baseline.add(&sample.latencies);
        if self.quiet_steps >= BASELINE_STEPS {
            (self.is_paused, self.baseline_age, self.credit) = (false, 0, 0.0);
        }
        if self.quiet_steps >= IDLE_STEPS_MAX {
            (self.rate, self.increases) = (0.0, None);
        }
    }

    /// A limit that the copies do not reach says nothing about a higher one.
    fn increase(&mut self, sample: &Sample) {
        if sample.bytes_per_second >= self.rate / 2.0 {
            self.rate *= match self.increases {
                None => 2.0,
                Some(0..4) => 1.1,
                Some(_) => 1.3,
            };
            self.increases = self.increases.map(|count| count + 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const LIMITS: Limits = Limits {
        latency_ratio: 1.5,
        min: 4 * MIB,
        max: u64::MAX,
    };

    /// A cluster whose producers feel the rate one step later.
    struct Cluster {
        throttle: Throttle,
        limits: Limits,
        /// The slowest request without copies, and the rate that makes all take 1.5 times as long.
        slowest_us: f64,
        tolerated: f64,
        requests: u64,
        network: u64,
        rate: u64,
    }

    impl Cluster {
        fn new(tolerated: u64) -> Cluster {
            let mut cluster = Cluster {
                throttle: Throttle::new(None),
                limits: LIMITS,
                slowest_us: 4000.0,
                tolerated: tolerated as f64,
                requests: 1000,
                network: 1000 * MIB,
                rate: 0,
            };
            while !cluster.throttle.is_ready(LIMITS) {
                cluster.step(false);
            }
            cluster
        }

        fn step(&mut self, has_copied: bool) -> Latencies {
            let slowdown = 1.0 + 0.5 * self.rate as f64 / self.tolerated;
            let mut sample = Sample {
                has_copied,
                bytes_per_second: self.rate as f64,
                ..Sample::default()
            };
            for request in 1..=self.requests {
                let share = (request as f64 / self.requests as f64).powi(8);
                let us = self.slowest_us * (0.2 + 0.8 * share) * slowdown;
                sample.latencies.record(us as u64, 1);
            }
            let rate = self.throttle.rate(self.limits, 0).min(self.network);
            self.rate = if has_copied { rate } else { 0 };
            self.throttle.step(self.limits, &sample);
            sample.latencies
        }

        /// The mean rate in MiB/s, and the p99 as a multiple of the one without copies.
        fn copy(&mut self, steps: u64) -> (u64, f64) {
            let (mut bytes, mut all) = (0, Latencies::default());
            for _ in 0..steps {
                all.add(&self.step(true));
                bytes += self.rate;
            }
            let baseline_us = self.slowest_us * (0.2 + 0.8 * 0.99f64.powi(8));
            (
                bytes / steps / MIB,
                all.p99_us().unwrap_or(0.0) / baseline_us,
            )
        }
    }

    #[test]
    fn histogram_interpolates_and_bounds_its_input() {
        let mut latencies = Latencies::default();
        (1..=10_000).for_each(|us| latencies.record(us, 1));
        assert!((9_800.0..10_240.0).contains(&latencies.p99_us().unwrap()));
        assert_eq!(latencies.count_above(5_001.0).round(), 5_000.0);
        latencies.record(u64::MAX, 1);
        assert_eq!(Latencies::from_counts(&latencies.to_counts()), latencies);
        let hostile = Latencies::from_counts(&[-1; 10_000]);
        assert_eq!((hostile.0.len(), hostile.p99_us()), (BUCKETS, None));
    }

    #[test]
    fn rate_approaches_what_the_p99_allows() {
        for tolerated in [20, 100, 600] {
            let (rate, ratio) = Cluster::new(tolerated * MIB).copy(200);
            assert!(ratio <= 1.55, "{tolerated}: {ratio}");
            assert!(rate >= tolerated * 6 / 10, "{tolerated}: {rate}");
        }
    }

    #[test]
    fn rate_follows_the_load() {
        let mut cluster = Cluster::new(400 * MIB);
        cluster.copy(30);
        cluster.tolerated = (20 * MIB) as f64;
        cluster.copy(10);
        assert!(cluster.copy(30).0 <= 20);
        cluster.tolerated = (400 * MIB) as f64;
        cluster.copy(20);
        assert!(cluster.copy(30).0 >= 240);
    }

    #[test]
    fn outdated_baseline_is_measured_again() {
        let mut cluster = Cluster::new(100 * MIB);
        cluster.slowest_us *= 3.0;
        assert!(cluster.copy(40).0 <= 5);
        cluster.copy(30);
        assert!(cluster.copy(30).0 >= 60);
    }

    #[test]
    fn successor_pauses_the_copies_for_a_baseline_and_resumes_their_rate() {
        let mut cluster = Cluster::new(100 * MIB);
        cluster.throttle = Throttle::new(Some(80 * MIB));
        cluster.copy(2);
        assert_eq!(cluster.rate, 0);
        cluster.copy(u64::from(BASELINE_STEPS));
        assert_eq!(cluster.rate, 80 * MIB);
    }

    #[test]
    fn without_producers_only_the_network_and_the_ceiling_limit_copies() {
        let mut cluster = Cluster::new(MIB);
        cluster.requests = 0;
        cluster.copy(100);
        assert_eq!(cluster.rate, cluster.network);
        assert!(cluster.throttle.rate(LIMITS, 0) <= 4 * cluster.network);
        cluster.limits.max = 50 * MIB;
        assert_eq!(cluster.copy(10).0, 50);
    }

    #[test]
    fn floor_outruns_the_producers_unless_the_rate_is_fixed() {
        let mut cluster = Cluster::new(MIB / 100);
        cluster.copy(20);
        assert_eq!(cluster.throttle.rate(LIMITS, 40 * MIB), 54 * MIB);
        cluster.limits.max = cluster.limits.min;
        assert_eq!(cluster.copy(400).0, 4);
        assert_eq!(cluster.throttle.rate(cluster.limits, 40 * MIB), 4 * MIB);
    }
}
