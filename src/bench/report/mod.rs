//! The result of a run. Its JSON form is complete: text and HTML are rendered from the same data, for one run or
//! for several.

mod bottleneck;
mod causes;
pub(crate) mod chart;
mod compare;
mod distribution;
mod files;
pub(crate) mod html;
mod limit;
mod noise;
mod percentile;
mod stages;
mod summary;
mod sustained;
mod tables;
#[cfg(test)]
mod tests;
mod text;
mod verdict;
mod warnings;
mod waterfall;
mod workers;

pub(crate) use bottleneck::TrialTrace;
pub(crate) use compare::compare;
pub use files::HistogramLog;
pub(crate) use files::{Outputs, stem};
pub(crate) use noise::ROUNDS_MAX;
pub(crate) use summary::{Looks, Point, Summary};
pub(crate) use sustained::DiskLoad;
pub(crate) use text::settings;
pub(crate) use workers::WorkerLoad;

use crate::broker_settings::BrokerSettings;
use crate::cluster::Cluster;
use crate::disks::Writeback;
use crate::growth::Queue;
use crate::runner::{History, Measurement};
use crate::sample::{Metric, Sample, Volume};
use crate::throttle::Throttling;
use crate::units::plural;
use crate::workload::Plan;
use crate::{Properties, Result, host};
use bottleneck::Bottleneck;
use causes::Causes;
use hdrhistogram::Histogram;
use limit::Limit;
use millstream_formats::internal::ColdCollect;
use percentile::Latency;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use warnings::Warning;

/// The version of the JSON document. Added fields do not change it.
const FORMAT: u32 = 1;
/// Points of the percentile curve from one "nine" to the next.
const POINTS_PER_NINE: f64 = 20.0;

#[derive(Serialize, Deserialize)]
pub(crate) struct Report {
    format: u32,
    name: String,
    /// The sentence with which the report begins.
    #[serde(default)]
    verdict: String,
    /// Why the run ended early. Its figures are then those of the intervals that it completed.
    partial: Option<String>,
    started_at_ms: i64,
    /// The length of the measurement.
    seconds: f64,
    target_rate: Option<f64>,
    /// The result of `--max-rate`.
    max_rate: Option<f64>,
    /// With a limit, `max_rate` is not the cluster's highest rate.
    limited_by: Option<Limit>,
    /// What ended the search.
    bottleneck: Option<Bottleneck>,
    #[serde(default)]
    throttling: Throttling,
    /// Whether the producers and consumers did. `writeback` says the same of the disks.
    kept_up: bool,
    /// The queue that grew, if they did not.
    growing: Option<Queue>,
    /// The length of a pause of the cluster that left records to complete after the measurement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    final_pause_seconds: Option<f64>,
    #[serde(default)]
    writeback: Writeback,
    /// The brokers that were missing from an ISR of the run's topics at the end, or at the start of a partial measurement.
    #[serde(default)]
    out_of_sync_brokers: BTreeSet<i32>,
    /// The ISRs could not be read, or no client waited for the followers.
    #[serde(default)]
    unwatched_followers: bool,
    produced: Throughput,
    consumed: Throughput,
    transactions_per_second: Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    records_per_acknowledgement: Option<f64>,
    drain: Option<Drain>,
    latency_us: BTreeMap<Metric, Latency>,
    #[serde(default)]
    worst_second: BTreeMap<Metric, sustained::WorstSecond>,
    #[serde(default)]
    causes: Causes,
    disk: Option<DiskLoad>,
    delivery: Delivery,
    broker_cpu: Option<BrokerCpu>,
    /// Of all CPUs of this machine, if the brokers run on it.
    idle_share: Option<f64>,
    generator: GeneratorLoad,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    workers: Vec<WorkerLoad>,
    /// The most by which the workers' clocks can have changed an end-to-end latency, in either direction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    clock_uncertainty_us: Option<u64>,
    warnings: Vec<Warning>,
    settings: Properties,
    machine: Properties,
    #[serde(default)]
    broker_settings: BrokerSettings,
    brokers: Vec<BrokerStages>,
    trials: Vec<Trial>,
    intervals: Vec<Interval>,
    /// The records that completed after the last interval, if any was slow.
    overtime: Option<Interval>,
    /// Pairs of a percentile and a latency.
    percentiles_us: BTreeMap<Metric, Vec<(f64, u64)>>,
    #[serde(skip)]
    log: HistogramLog,
}

#[derive(Serialize, Deserialize)]
struct Throughput {
    records: u64,
    records_per_second: f64,
    /// Of the values, before compression.
    bytes_per_second: f64,
    /// Of the record batches as they were sent or received, after compression.
    #[serde(default)]
    batch_bytes_per_second: f64,
}

#[derive(Serialize, Deserialize)]
struct BrokerCpu {
    cores: f64,
    /// Per produced record, or per consumed record if none was produced.
    us_per_record: f64,
}

#[derive(Serialize, Deserialize)]
struct GeneratorLoad {
    threads: usize,
    cores: f64,
    /// The share of the time in which it ran or waited to be scheduled.
    busiest_thread: f64,
    /// The share of the time in which it ran.
    #[serde(default)]
    busiest_thread_cpu: f64,
    is_bottleneck: bool,
}

/// Counts over the whole run, including the warm-up.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Delivery {
    pub(crate) acknowledged: u64,
    pub(crate) consumed: u64,
    /// `None` unless the run both produced and consumed.
    pub(crate) missing: Option<u64>,
    pub(crate) duplicates: Option<u64>,
    pub(crate) deleted_unread: u64,
    pub(crate) unsent: u64,
    pub(crate) retries: u64,
    pub(crate) last_error: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Drain {
    pub(crate) backlog_records: u64,
    pub(crate) seconds: f64,
    pub(crate) records_per_second: f64,
    pub(crate) bytes_per_second: f64,
}

/// One rate that `--max-rate` tried.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Trial {
    pub(crate) rate: f64,
    pub(crate) produced_per_second: f64,
    pub(crate) seconds: f64,
    /// The records that were due and never sent.
    #[serde(default)]
    pub(crate) unsent: u64,
    pub(crate) p99_us: u64,
    /// The number of latencies behind `p99_us`.
    #[serde(default)]
    pub(crate) samples: u64,
    pub(crate) generator_busy: f64,
    #[serde(default)]
    pub(crate) generator_delay_p99_us: u64,
    #[serde(default)]
    pub(crate) throttling: Throttling,
    pub(crate) kept_up: bool,
    /// The queue that grew, unless it kept up.
    pub(crate) growing: Option<Queue>,
    #[serde(default)]
    pub(crate) writeback: Writeback,
    /// The brokers that had left an ISR by its end.
    #[serde(default)]
    pub(crate) lagging_brokers: BTreeSet<i32>,
    pub(crate) holds: bool,
    #[serde(skip)]
    pub(crate) trace: TrialTrace,
}

/// The time that one Millstream broker spent on requests.
#[derive(Serialize, Deserialize)]
pub struct BrokerStages {
    /// The node id.
    pub node: i32,
    /// The share of the time that each shard worked.
    pub shards_busy: Vec<f64>,
    /// The stages that occurred.
    pub stages: Vec<Stage>,
}

/// A stage of request handling, as `millstream stats --json` has it.
#[derive(Serialize, Deserialize)]
pub struct Stage {
    /// Its name, such as `append`.
    pub stage: String,
    /// The class of requests, or empty.
    pub class: String,
    /// How often it was timed.
    pub per_second: f64,
    /// The median.
    pub p50_us: f64,
    /// The 99th percentile.
    pub p99_us: f64,
    /// The maximum.
    pub max_us: f64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Phase {
    Warmup,
    Fill,
    Search,
    Backlog,
    Drain,
    Measure,
}

impl Phase {
    fn name(self) -> &'static str {
        match self {
            Phase::Warmup => "warm-up",
            Phase::Fill => "fill",
            Phase::Search => "search",
            Phase::Backlog => "backlog",
            Phase::Drain => "drain",
            Phase::Measure => "measure",
        }
    }

    fn is_measured(self) -> bool {
        matches!(self, Phase::Backlog | Phase::Drain | Phase::Measure)
    }
}

/// About one second of the run.
#[derive(Serialize, Deserialize)]
pub(crate) struct Interval {
    pub(crate) phase: Phase,
    /// Since the start of the run.
    end_seconds: f64,
    seconds: f64,
    target_rate: Option<f64>,
    pub(crate) produced_per_second: f64,
    consumed_per_second: f64,
    backlog_records: u64,
    retries: u64,
    generator_busy: f64,
    #[serde(default)]
    is_throttled: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) contention: Option<host::Contention>,
    disk: Option<DiskLoad>,
    latency_us: BTreeMap<Metric, Latency>,
    /// The age of the oldest measured record that had not completed by its end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    oldest_waiting_us: Option<u64>,
}

impl Interval {
    pub(crate) fn new(
        phase: Phase,
        end_seconds: f64,
        sample: &Sample,
        target_rate: Option<f64>,
        backlog_records: u64,
        disk: Option<DiskLoad>,
    ) -> Interval {
        Interval {
            phase,
            end_seconds,
            seconds: sample.seconds,
            target_rate,
            produced_per_second: sample.per_second(sample.produced.records),
            consumed_per_second: sample.per_second(sample.consumed.records),
            backlog_records,
            retries: sample.retries,
            generator_busy: sample.busiest_thread(),
            is_throttled: sample.throttling.occurred(),
            contention: None,
            disk,
            latency_us: by_metric(sample, Latency::of),
            oldest_waiting_us: None,
        }
    }

    /// The p50 and the p90.
    pub(crate) fn typical_latencies_us(&self, metric: Metric) -> Option<[f64; 2]> {
        let latency = self.latency_us.get(&metric)?;
        Some([latency.p50 as f64, latency.p90 as f64])
    }
}

impl Report {
    pub(crate) fn new(
        plan: &Plan,
        cluster: &Cluster,
        measurement: Measurement,
        history: History,
    ) -> Report {
        let sample = &measurement.sample;
        let throughput = |volume: Volume| Throughput {
            records: volume.records,
            records_per_second: sample.per_second(volume.records),
            bytes_per_second: sample.per_second(volume.bytes),
            batch_bytes_per_second: sample.per_second(volume.batch_bytes),
        };
        let records = [sample.produced.records, sample.consumed.records]
            .into_iter()
            .find(|records| *records > 0);
        let mut settings = plan.shown.clone();
        if let Some(topic) = cluster.metadata.topics.values().next() {
            settings.insert("partitions".into(), topic.partitions.len().to_string());
            settings.extend(
                topic
                    .partitions
                    .first()
                    .map(|first| ("replication-factor".into(), first.replicas.to_string())),
            );
        }
        // A search that was cut short has no result.
        let is_complete = history.partial.is_none();
        let limited_by = Limit::of(&history.trials).filter(|_| is_complete);
        let machine = machine(plan, cluster, &measurement);
        let brokers = cluster.metadata.brokers.len();
        let mut report = Report {
            bottleneck: Bottleneck::of(&history, &plan.settings).filter(|_| is_complete),
            causes: Causes::new(&measurement, &history, &plan.settings, brokers),
            format: FORMAT,
            name: plan.name.clone(),
            verdict: String::new(),
            partial: history.partial,
            started_at_ms: history.started_ms,
            seconds: sample.seconds,
            target_rate: measurement.target_rate,
            max_rate: history
                .trials
                .last()
                .filter(|trial| trial.holds && is_complete)
                .map(|trial| trial.rate),
            limited_by,
            throttling: sample.throttling,
            kept_up: measurement.kept_up,
            growing: measurement.growing,
            final_pause_seconds: measurement.final_pause_seconds,
            writeback: measurement.writeback,
            out_of_sync_brokers: measurement.replicas.out_of_sync,
            unwatched_followers: measurement.replicas.has_unwatched_followers,
            produced: throughput(sample.produced),
            consumed: throughput(sample.consumed),
            transactions_per_second: (sample.transactions > 0)
                .then(|| sample.per_second(sample.transactions)),
            records_per_acknowledgement: (sample.acknowledgements > 0)
                .then(|| sample.consumed.records as f64 / sample.acknowledgements as f64),
            drain: measurement.drain,
            latency_us: by_metric(sample, Latency::of),
            worst_second: sustained::worst_seconds(
                &history.intervals,
                measurement.overtime.as_ref(),
            ),
            disk: measurement.disk,
            delivery: Delivery {
                unsent: measurement.unsent,
                ..history.delivery
            },
            broker_cpu: measurement
                .broker_cpu
                .zip(records)
                .map(|(cpu, records)| BrokerCpu {
                    cores: cpu.as_secs_f64() / sample.seconds,
                    us_per_record: cpu.as_secs_f64() * 1e6 / records as f64,
                }),
            idle_share: measurement.idle_share,
            generator: GeneratorLoad {
                threads: sample.threads.len(),
                cores: sample.cpu_seconds / sample.seconds,
                busiest_thread: sample.busiest_thread(),
                busiest_thread_cpu: sample.busiest_thread_cpu(),
                is_bottleneck: sample.busiest_thread() >= limit::SATURATED
                    || limited_by == Some(Limit::Generator),
            },
            clock_uncertainty_us: workers::clock_uncertainty_us(&measurement.workers)
                .filter(|_| sample.latencies.get(Metric::EndToEnd).is_some()),
            workers: measurement.workers,
            warnings: Vec::new(),
            settings,
            machine,
            broker_settings: cluster.broker_settings.clone(),
            brokers: measurement.stages,
            trials: history.trials,
            intervals: history.intervals,
            overtime: measurement.overtime,
            percentiles_us: by_metric(sample, percentile_curve),
            log: measurement.log,
        };
        let cohorts = measurement.cohorts.of(distribution::shown_metric(&report));
        distribution::note_waiting(&mut report.intervals, cohorts, history.start_seconds);
        report.verdict = verdict::of_run(&report);
        report.warnings = warnings::of(&report, &plan.settings, cluster);
        let notes = history.warnings.into_iter().chain(plan.notes.clone());
        report.warnings.extend(notes.map(Warning::note));
        report
    }

    pub(crate) fn json(&self) -> Result<String> {
        Ok(serde_json::to_string(self)? + "\n")
    }

    /// Fails with the reason why the run ended early.
    pub(crate) fn finished(&self) -> Result<()> {
        match &self.partial {
            Some(reason) => Err(reason.as_str().into()),
            None => Ok(()),
        }
    }

    /// The missing records, without those that retention deleted before a consumer came to them.
    fn lost_records(&self) -> u64 {
        (self.delivery.missing.unwrap_or(0)).saturating_sub(self.delivery.deleted_unread)
    }

    /// Fails if the run ended early, the cluster lost records, or the search has no result.
    pub(crate) fn verdict(&self) -> Result<()> {
        self.finished()?;
        match self.lost_records() {
            0 if self.max_rate.is_none() && !self.trials.is_empty() => {
                Err("no rate held for the whole duration; use a longer --trial".into())
            }
            0 => Ok(()),
            lost => Err(format!(
                "the consumers did not receive {}",
                plural(lost as usize, "acknowledged record")
            )
            .into()),
        }
    }
}

fn by_metric<T>(sample: &Sample, convert: fn(&Histogram<u64>) -> T) -> BTreeMap<Metric, T> {
    sample
        .latencies
        .iter()
        .map(|(metric, histogram)| (metric, convert(histogram)))
        .cold_collect()
}

/// The curve ends with the maximum, at the highest percentile that the number of values supports.
fn percentile_curve(histogram: &Histogram<u64>) -> Vec<(f64, u64)> {
    let last = ((histogram.len() as f64).log10() * POINTS_PER_NINE) as u32 + 1;
    let quantiles = (0..=last).map(|step| 1.0 - 10_f64.powf(-f64::from(step) / POINTS_PER_NINE));
    quantiles
        .map(|quantile| (quantile * 100.0, histogram.value_at_quantile(quantile)))
        .collect()
}

/// The generator's machine, and the cluster.
fn machine(plan: &Plan, cluster: &Cluster, measurement: &Measurement) -> Properties {
    let brokers = if cluster.is_temporary {
        "a temporary broker on the same machine".to_owned()
    } else {
        format!(
            "{} at {}",
            plural(cluster.metadata.brokers.len(), "broker"),
            plan.bootstrap.join(", ")
        )
    };
    let backends: Vec<&str> = cluster.io_backends.iter().map(String::as_str).collect();
    let shards = measurement
        .stages
        .iter()
        .map(|broker| broker.shards_busy.len().to_string());
    let shards = Vec::from_iter(shards).join(" + ");
    let facts = [
        ("shards", Some(shards).filter(|shards| !shards.is_empty())),
        ("cluster", Some(brokers)),
        ("cluster_id", Some(cluster.metadata.cluster_id.clone())),
        (
            "io_backend",
            (!backends.is_empty()).then(|| backends.join(" and ")),
        ),
        (
            "generator",
            Some(format!("millstream {}", env!("CARGO_PKG_VERSION"))),
        ),
    ];
    facts
        .into_iter()
        .filter_map(|(name, value)| Some((name.to_owned(), value?)))
        .chain(workers::machines(&measurement.workers).unwrap_or_else(host::facts))
        .chain(cluster.storage.clone())
        .chain(cluster.releases.clone())
        .collect()
}
