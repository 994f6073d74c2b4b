//! What a reader must know before trusting a run's numbers.

use super::{Report, Trial};
use crate::sample::Metric;
use crate::settings::Settings;
use crate::units::{bytes, count, micros};

/// A thread that has work for this share of the time queues work behind itself.
const SATURATED: f64 = 0.9;
/// Timer delays below this are ordinary wake-up latency.
const NOTABLE_DELAY_US: u64 = 500;

/// Whether a generator thread was saturated in the measurement, or at the lowest rate that failed in a search.
pub(super) fn is_generator_bound(busiest_thread: f64, trials: &[Trial]) -> bool {
    let result = trials.last().map_or(0.0, |last| last.rate);
    let failed = trials
        .iter()
        .filter(|trial| !trial.holds && trial.rate > result);
    let limiting = failed.min_by(|a, b| a.rate.total_cmp(&b.rate));
    busiest_thread.max(limiting.map_or(0.0, |trial| trial.generator_busy)) >= SATURATED
}

pub(super) fn of(report: &Report, settings: &Settings) -> Vec<String> {
    let mut warnings = Vec::new();
    let delivery = &report.delivery;
    let counted = [
        (
            delivery.missing.unwrap_or(0),
            "Acknowledged records that were never consumed",
        ),
        (
            delivery.deleted_unread,
            "Offsets that the broker deleted before the consumers reached them",
        ),
        (
            delivery.duplicates.unwrap_or(0),
            "Records that were consumed more than once",
        ),
        (
            delivery.unsent,
            "Records that were due but never sent, and are not in the percentiles",
        ),
    ];
    if let Some(target) = report.target_rate.filter(|_| !report.kept_up) {
        warnings.push(format!("The load of {} records/s was not sustained, so latency grows with the length of the run.", count(target)));
    }
    for (number, what) in counted.into_iter().filter(|(number, _)| *number > 0) {
        warnings.push(format!("{what}: {}.", count(number as f64)));
    }
    let p99 = |metric| {
        report
            .latency_us
            .get(&metric)
            .map_or(0, |latency| latency.p99)
    };
    let delay = p99(Metric::GeneratorDelay);
    if report.generator.is_bottleneck {
        warnings.push("The generator is the bottleneck: one of its threads was saturated. Give it idle cores, and raise --threads along with --producers or --consumers.".into());
    } else if report.target_rate.is_some() && delay > NOTABLE_DELAY_US.max(p99(Metric::Produce) / 3)
    {
        warnings.push(format!("The generator itself ran {} late at p99, which is part of the latencies. Give it idle cores.", micros(delay as f64)));
    }
    if let Some(disk) = report.disk
        && report.produced.records > 0
        && disk.ended_before_writeback(report.seconds)
    {
        warnings.push(format!(
            "The run ended before writeback had caught up: the disks wrote {}, and {} stayed in memory. For a sustained result, raise --duration or set --page-cache.",
            bytes(disk.written_bytes_per_second * report.seconds), bytes(disk.dirty_growth_bytes)));
    }
    if let Some(error) = &delivery.last_error {
        warnings.push(format!(
            "Errors that were retried: {}. The last: {error}.",
            count(delivery.retries as f64)
        ));
    }
    if report.produced.records > 0 && report.target_rate.is_none() {
        warnings.push("--rate unlimited is a closed loop: record latencies show the depth of the queue and understate stalls.".into());
    }
    if report.produced.records > 0 && settings.acks == 0 {
        warnings.push(
            "With acks=0, a record counts as acknowledged when it is handed to the connection."
                .into(),
        );
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generator_is_blamed_only_for_the_trial_that_limits_the_result() {
        let trial = |rate, generator_busy, holds| Trial {
            rate,
            produced_per_second: rate,
            seconds: 1.0,
            p99_us: 1,
            generator_busy,
            kept_up: holds,
            holds,
        };
        let search = |cpu| {
            [
                trial(200.0, 1.0, false),
                trial(105.0, cpu, false),
                trial(100.0, 0.5, true),
            ]
        };
        assert!(!is_generator_bound(0.5, &search(0.6)));
        assert!(is_generator_bound(0.5, &search(0.95)));
        assert!(is_generator_bound(0.95, &[]));
    }
}
