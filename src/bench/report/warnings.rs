//! What a reader must know before trusting a run's numbers.

use super::{Limit, Report};
use crate::sample::Metric;
use crate::settings::Settings;
use crate::throttle::Throttling;
use crate::units::{bytes, count, micros};

/// Timer delays below this are ordinary wake-up latency.
const NOTABLE_DELAY_US: u64 = 500;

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
    if report.limited_by == Some(Limit::Quota) {
        let mut all = Throttling::default();
        report
            .trials
            .iter()
            .for_each(|trial| all.add(trial.throttling));
        warnings.push(format!("The search did not find the cluster's limit, because {all}. Raise the quota, or use another user or --client-id."));
    } else if report.throttling.occurred() {
        warnings.push(format!(
            "The result is not the cluster's best, because {}.",
            report.throttling
        ));
    }
    warnings.extend(report.causes.warning());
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
        warnings.push("The generator is the bottleneck: one of its threads was saturated or late. Give it idle cores, and raise --threads along with --producers or --consumers.".into());
    } else if report.target_rate.is_some() && delay > NOTABLE_DELAY_US.max(p99(Metric::Produce) / 3)
    {
        warnings.push(format!("The generator itself ran {} late at p99, which is part of the latencies. Give it idle cores.", micros(delay as f64)));
    }
    if let Some(uncertainty_us) = report.clock_uncertainty_us
        && report
            .latency_us
            .get(&Metric::EndToEnd)
            .is_some_and(|latency| uncertainty_us > latency.p50 / 2)
    {
        warnings.push(format!("The workers' clocks make end-to-end latencies uncertain by {}, over half of their median. Run the coordinator closer to the workers.", micros(uncertainty_us as f64)));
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
            "With acks=0, a record counts as acknowledged when it is handed to the connection, and no response reveals a producer quota."
                .into(),
        );
    }
    warnings
}
