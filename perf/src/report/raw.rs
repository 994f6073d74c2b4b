//! The raw data of a case, in the formats of HdrHistogram's tools:
//!
//! ```text
//! CASE.json                 every number of every round
//! CASE.SYSTEM.hlog          a histogram per slice and metric, in nanoseconds
//! CASE.SYSTEM.METRIC.hgrm   the percentiles of all rounds together, in microseconds
//! ```

use crate::Result;
use crate::results::{CaseResult, Run, Runs};
use millstream_bench::internal::{HistogramLog, Latencies, Metric};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::time::Duration;

/// Those that a load records.
pub const METRICS: [Metric; 5] = [
    Metric::Produce,
    Metric::ProduceService,
    Metric::Fetch,
    Metric::FetchService,
    Metric::EndToEnd,
];

const TICKS_PER_HALVING: u32 = 5;
/// Of a histogram with three significant digits.
const SUB_BUCKETS: u32 = 2048;

pub fn write(directory: &Path, result: &CaseResult) -> Result<()> {
    let (name, mut systems) = (&result.case.name, Vec::new());
    fs::create_dir_all(directory)?;
    for runs in &result.systems {
        let system = &runs.system;
        systems
            .push(json!({"system": system, "rounds": Vec::from_iter(runs.runs.iter().map(round))}));
        if let Some(log) = histogram_log(runs)? {
            fs::write(directory.join(format!("{name}.{system}.hlog")), log.bytes())?;
        }
        let latencies = runs.latencies();
        for metric in METRICS {
            if let Some(text) = distribution(&latencies, metric) {
                fs::write(
                    directory.join(format!("{name}.{system}.{}.hgrm", metric.name())),
                    text,
                )?;
            }
        }
    }
    let all = json!({"case": result.case, "systems": systems, "failures": result.failures});
    Ok(fs::write(
        directory.join(format!("{name}.json")),
        format!("{all:#}\n"),
    )?)
}

fn round(run: &Run) -> Value {
    let mut round =
        json!({"round": run.round + 1, "numbers": run.numbers, "usage_by_second": run.usage});
    if let Some(outcome) = &run.outcome {
        round["began_unix_s"] = json!(outcome.began_unix_s);
        round["seconds"] = json!(outcome.seconds);
        round["client_cpu_s"] = json!(outcome.client_cpu_s);
        round["slice_s"] = json!(outcome.slice_s);
        round["by_slice"] = json!(outcome.slices);
        round["events"] = json!(outcome.events);
    }
    round
}

fn histogram_log(runs: &Runs) -> Result<Option<HistogramLog>> {
    let Some(first) = runs.outcomes().next() else {
        return Ok(None);
    };
    let comment = "Values in nanoseconds, the greatest of an interval in microseconds.";
    let mut log = HistogramLog::new(comment, first.began_unix_s);
    for outcome in runs.outcomes() {
        let start = Duration::from_secs_f64((outcome.began_unix_s - first.began_unix_s).max(0.0));
        let length = Duration::from_secs_f64(outcome.slice_s);
        for (slice, index) in outcome.slices.iter().zip(0..) {
            log.write(&slice.latencies, start + length * index, length)?;
        }
    }
    Ok(Some(log))
}

fn distribution(latencies: &Latencies<1>, metric: Metric) -> Option<String> {
    let histogram = latencies.get(metric)?;
    let mut text = String::from("       Value     Percentile TotalCount 1/(1-Percentile)\n\n");
    for step in histogram.iter_quantiles(TICKS_PER_HALVING) {
        let (ns, quantile) = (step.value_iterated_to(), step.quantile_iterated_to());
        let (us, total) = (ns as f64 / 1e3, histogram.count_between(0, ns));
        text += &format!(
            "{us:12.3} {quantile:14.12} {total:10} {:14.2}\n",
            1.0 / (1.0 - quantile)
        );
    }
    let [mean, deviation, max] =
        [histogram.mean(), histogram.stdev(), histogram.max() as f64].map(|ns| ns / 1e3);
    let (count, buckets) = (histogram.len(), histogram.buckets());
    text += &format!("#[Mean    = {mean:12.3}, StdDeviation   = {deviation:12.3}]\n");
    text += &format!("#[Max     = {max:12.3}, Total count    = {count:12}]\n");
    Some(text + &format!("#[Buckets = {buckets:12}, SubBuckets     = {SUB_BUCKETS:12}]\n"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hdrhistogram::serialization::interval_log::{IntervalLogIterator, LogEntry};
    use millstream_bench::internal::requests::Outcome;

    /// Latencies of 1 to 1,000 us, in two slices.
    fn runs() -> Runs {
        let mut outcome = Outcome {
            began_unix_s: 1000.0,
            slice_s: 1.0,
            ..Outcome::default()
        };
        outcome.slices.resize_with(2, Default::default);
        for index in 0..1000 {
            for slice in [&mut outcome.slices[index / 500], &mut outcome.total] {
                slice
                    .latencies
                    .record(Metric::Produce, (index as u64 + 1) * 1000);
            }
        }
        let runs = vec![Run {
            outcome: Some(outcome),
            ..Run::default()
        }];
        Runs {
            system: "limit".into(),
            runs,
        }
    }

    #[test]
    fn histogram_log_has_a_tagged_interval_per_slice() {
        let log = histogram_log(&runs()).unwrap().unwrap();
        assert!(String::from_utf8_lossy(log.bytes()).contains("#[StartTime: 1000.000"));
        let mut intervals = Vec::new();
        for entry in IntervalLogIterator::new(log.bytes()) {
            if let LogEntry::Interval(interval) = entry.unwrap() {
                assert_eq!(interval.tag().unwrap().as_str(), "produce");
                assert!(interval.encoded_histogram().starts_with("HISTFAAA"));
                intervals.push((
                    interval.start_timestamp().as_secs(),
                    interval.duration().as_secs(),
                ));
            }
        }
        assert_eq!(intervals, [(0, 1), (1, 1)]);
    }

    #[test]
    fn distribution_ends_at_the_maximum_and_counts_everything() {
        let text = distribution(&runs().latencies(), Metric::Produce).unwrap();
        let last = text.lines().rfind(|line| !line.starts_with('#')).unwrap();
        let last = Vec::from_iter(last.split_whitespace());
        assert!(last[0].parse::<f64>().unwrap() >= 1000.0);
        assert_eq!(&last[1..], ["1.000000000000", "1000", "inf"]);
        assert!(text.contains("Total count    =         1000]"));
    }
}
