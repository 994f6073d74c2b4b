//! The counters and histograms of an interval. Threads and intervals are merged by adding histograms; percentiles
//! are never averaged.

use crate::causes::{Cohorts, SAMPLE_SPANS, Span, StageTotals, keep_longest};
use crate::settings::Mode;
use crate::throttle::Throttling;
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

/// An error of at most 0.1 %.
const SIGNIFICANT_DIGITS: u8 = 3;

/// What a histogram measures.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Metric {
    /// From the due time to the acknowledgement.
    Produce,
    /// From the due time to the arrival at a consumer.
    EndToEnd,
    /// From a transaction's last record to the response to EndTxn.
    Commit,
    /// From the due time of a fetch to the end of its response.
    Fetch,
    /// How late the generator took up a record, without linger and back-pressure.
    GeneratorDelay,
    /// Like `Produce`, from the time at which the request was sent.
    ProduceService,
    /// Like `Fetch`, from the time at which the request was sent.
    FetchService,
}

impl Metric {
    pub(crate) const ALL: [Metric; 7] = [
        Metric::Produce,
        Metric::EndToEnd,
        Metric::Commit,
        Metric::Fetch,
        Metric::GeneratorDelay,
        Metric::ProduceService,
        Metric::FetchService,
    ];

    /// The one that `--p99` limits.
    pub(crate) fn main(mode: Mode) -> Metric {
        if mode == Mode::Produce {
            Metric::Produce
        } else {
            Metric::EndToEnd
        }
    }

    /// Its name in reports and histogram logs.
    pub fn name(self) -> &'static str {
        match self {
            Metric::Produce => "produce",
            Metric::EndToEnd => "end-to-end",
            Metric::Commit => "commit",
            Metric::Fetch => "fetch",
            Metric::GeneratorDelay => "generator-delay",
            Metric::ProduceService => "produce-service",
            Metric::FetchService => "fetch-service",
        }
    }

    pub(crate) fn definition(self) -> &'static str {
        match self {
            Metric::Produce => "from a record's due time to its acknowledgement",
            Metric::EndToEnd => "from a record's due time until a consumer has it",
            Metric::Commit => "from a transaction's last record to the response to EndTxn",
            Metric::Fetch => "from a fetch request to the end of its response",
            Metric::GeneratorDelay => {
                "how late the generator took up a record, without linger and back-pressure"
            }
            Metric::ProduceService | Metric::FetchService => {
                "from sending a request to the end of its response"
            }
        }
    }
}

/// Histograms by metric, in units of `UNIT_NS`: microseconds by default.
#[derive(Default)]
pub struct Latencies<const UNIT_NS: u64 = 1000>([Option<Histogram<u64>>; Metric::ALL.len()]);

impl Latencies {
    pub(crate) fn quantile_us(&self, metric: Metric, quantile: f64) -> Option<u64> {
        Some(self.get(metric)?.value_at_quantile(quantile))
    }
}

impl<const UNIT_NS: u64> Latencies<UNIT_NS> {
    /// Records one latency.
    pub fn record(&mut self, metric: Metric, elapsed_ns: u64) {
        self.record_n(metric, elapsed_ns, 1);
    }

    pub(crate) fn record_n(&mut self, metric: Metric, elapsed_ns: u64, count: u64) {
        self.histogram(metric)
            .record_n(elapsed_ns / UNIT_NS, count)
            .expect("the histogram resizes");
    }

    /// Merges the histograms of another thread or interval.
    pub fn add(&mut self, other: &Self) {
        for (metric, histogram) in other.iter() {
            self.histogram(metric)
                .add(histogram)
                .expect("the histogram resizes");
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Metric, &Histogram<u64>)> {
        Metric::ALL
            .into_iter()
            .zip(&self.0)
            .filter_map(|(metric, histogram)| Some((metric, histogram.as_ref()?)))
    }

    /// `None` if nothing was recorded.
    pub fn get(&self, metric: Metric) -> Option<&Histogram<u64>> {
        self.0[metric as usize].as_ref()
    }

    fn histogram(&mut self, metric: Metric) -> &mut Histogram<u64> {
        self.0[metric as usize]
            .get_or_insert_with(|| Histogram::new(SIGNIFICANT_DIGITS).expect("at most five digits"))
    }
}

/// Records and the bytes of their values.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Volume {
    pub(crate) records: u64,
    pub(crate) bytes: u64,
    /// The bytes of the record batches as sent or received, after compression.
    pub(crate) batch_bytes: u64,
}

impl Volume {
    pub(crate) fn add(&mut self, other: Volume) {
        self.records += other.records;
        self.bytes += other.bytes;
        self.batch_bytes += other.batch_bytes;
    }
}

/// What completed in an interval.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub(crate) seconds: f64,
    pub(crate) produced: Volume,
    pub(crate) consumed: Volume,
    pub(crate) transactions: u64,
    /// Fetches of share consumers that acquired records. Each is followed by one acknowledgement.
    pub(crate) acknowledgements: u64,
    pub(crate) retries: u64,
    pub(crate) throttling: Throttling,
    #[serde(with = "crate::remote::histograms")]
    pub(crate) latencies: Latencies,
    /// Of all generator threads.
    pub(crate) cpu_seconds: f64,
    /// By generator thread.
    pub(crate) threads: Vec<ThreadTime>,
    /// The generator's stalls and throttle times.
    pub(crate) spans: Vec<Span>,
    pub(crate) cohorts: Cohorts,
    pub(crate) produces: StageTotals,
    pub(crate) fetches: StageTotals,
}

/// How a generator thread spent an interval.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct ThreadTime {
    /// The time in which it had work. That includes waiting to be scheduled.
    pub(crate) busy_seconds: f64,
    pub(crate) cpu_seconds: f64,
}

impl Sample {
    /// Appends a later interval of the same threads, without its spans and cohorts.
    pub(crate) fn add(&mut self, other: &Sample) {
        self.seconds += other.seconds;
        self.add_counts(other);
        self.threads.resize(
            self.threads.len().max(other.threads.len()),
            ThreadTime::default(),
        );
        for (sum, thread) in self.threads.iter_mut().zip(&other.threads) {
            sum.busy_seconds += thread.busy_seconds;
            sum.cpu_seconds += thread.cpu_seconds;
        }
    }

    /// Merges the same interval of other threads.
    pub(crate) fn join(&mut self, other: &Sample) {
        self.add_counts(other);
        self.threads.extend(&other.threads);
        self.cohorts.add(&other.cohorts, Cohorts::PER_SAMPLE);
        for span in &other.spans {
            self.add_span(span.clone());
        }
    }

    pub(crate) fn add_span(&mut self, span: Span) {
        self.spans.push(span);
        keep_longest(&mut self.spans, SAMPLE_SPANS);
    }

    fn add_counts(&mut self, other: &Sample) {
        self.produced.add(other.produced);
        self.consumed.add(other.consumed);
        self.transactions += other.transactions;
        self.acknowledgements += other.acknowledgements;
        self.cpu_seconds += other.cpu_seconds;
        self.retries += other.retries;
        self.throttling.add(other.throttling);
        self.latencies.add(&other.latencies);
        self.produces.add(&other.produces);
        self.fetches.add(&other.fetches);
    }

    pub(crate) fn per_second(&self, count: u64) -> f64 {
        count as f64 / self.seconds
    }

    /// The share of the time in which the busiest generator thread had work.
    pub(crate) fn busiest_thread(&self) -> f64 {
        (self.busiest().busy_seconds / self.seconds).min(1.0)
    }

    /// The share of the time in which the same thread ran.
    pub(crate) fn busiest_thread_cpu(&self) -> f64 {
        (self.busiest().cpu_seconds / self.seconds).min(1.0)
    }

    fn busiest(&self) -> ThreadTime {
        let threads = self.threads.iter().copied();
        threads
            .max_by(|a, b| a.busy_seconds.total_cmp(&b.busy_seconds))
            .unwrap_or_default()
    }
}
