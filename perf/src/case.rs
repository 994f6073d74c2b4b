//! A case: a load, and the configuration of the systems under it. Its serialized form is part of the raw data.

use crate::bare::Kind;
use millstream_bench::internal::Metric;
use millstream_bench::internal::requests::{Load, Pace, Producers, Slice, Way};
use serde::Serialize;

/// Upper estimates for a closed loop, to size the memory that is warmed before it.
const CLOSED_BYTES_PER_S: f64 = 1e9;
const CLOSED_REQUESTS_PER_S: f64 = 4e5;
const WARMED_BYTES_MAX: u64 = 6 << 30;

#[derive(Clone, Debug, Serialize)]
pub struct Case {
    /// Unique among all scenarios and cases.
    pub name: String,
    pub title: String,
    pub work: Work,
    /// The bare server that does the same work.
    pub limit: Option<Bare>,
    /// Of a Millstream that is started for the case.
    pub properties: Vec<(String, String)>,
    pub topic: Vec<(String, String)>,
    pub fill: Option<Fill>,
    /// Created in another topic, which no client uses.
    pub idle_partitions: i32,
    /// Whether the load waits until the broker has finished its background work on the fill.
    pub is_settled: bool,
    /// Whether the fill is evicted from the page cache before the load.
    pub is_cold: bool,
    pub stall: Option<Stall>,
    /// The most rounds in which long-running brokers take part.
    pub peer_rounds: usize,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Work {
    Load(Load),
    /// An open loop at a share of the rate that the same system reaches in a closed loop.
    ShareOfMost {
        share: f64,
        load: Load,
    },
    /// Memory, and the startup time after a clean shutdown and after `kill -9`.
    Starts {
        partitions: i32,
    },
    /// A long-running broker without clients.
    Rest {
        seconds: f64,
    },
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct Bare {
    pub kind: Kind,
    pub spin_us: u64,
}

/// The server is paused with SIGSTOP during the measurement.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Stall {
    pub at_s: f64,
    pub ms: u64,
}

/// Batches of one record that every partition has before the load.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Fill {
    pub batch_bytes: usize,
    pub batches: u64,
    /// Between their timestamps.
    pub spacing_ms: i64,
}

impl Case {
    pub fn new(name: impl Into<String>, title: impl Into<String>, work: Work) -> Case {
        Case {
            name: name.into(),
            title: title.into(),
            work,
            limit: None,
            properties: Vec::new(),
            topic: Vec::new(),
            fill: None,
            idle_partitions: 0,
            is_settled: false,
            is_cold: false,
            stall: None,
            peer_rounds: usize::MAX,
        }
    }

    pub fn producing(
        name: impl Into<String>,
        title: impl Into<String>,
        partitions: i32,
        producers: Producers,
    ) -> Case {
        let mut load = Load::new(partitions);
        load.producers = Some(producers);
        Case::new(name, title, Work::Load(load))
    }

    pub fn with(mut self, change: impl FnOnce(&mut Case)) -> Case {
        change(&mut self);
        self
    }

    /// Changes the load, if the case has one.
    pub fn with_load(mut self, change: impl FnOnce(&mut Load)) -> Case {
        if let Work::Load(load) | Work::ShareOfMost { load, .. } = &mut self.work {
            change(load);
        }
        self
    }

    pub fn with_producers(self, change: impl FnOnce(&mut Producers)) -> Case {
        self.with_load(|load| change(load.producers.as_mut().expect("the load has producers")))
    }

    pub fn limit(self, kind: Kind, spin_us: u64) -> Case {
        self.with(|case| case.limit = Some(Bare { kind, spin_us }))
    }

    pub fn property(self, key: &str, value: impl ToString) -> Case {
        self.with(|case| case.properties.push((key.into(), value.to_string())))
    }

    pub fn topic(self, key: &str, value: impl ToString) -> Case {
        self.with(|case| case.topic.push((key.into(), value.to_string())))
    }

    pub fn fill(self, batch_bytes: usize, partition_bytes: u64, spacing_ms: i64) -> Case {
        let batches = partition_bytes / batch_bytes as u64;
        self.with(|case| {
            case.fill = Some(Fill {
                batch_bytes,
                batches,
                spacing_ms,
            })
        })
    }

    pub fn peer_rounds(self, rounds: usize) -> Case {
        self.with(|case| case.peer_rounds = rounds)
    }

    pub fn load(&self) -> Option<&Load> {
        match &self.work {
            Work::Load(load) | Work::ShareOfMost { load, .. } => Some(load),
            Work::Starts { .. } | Work::Rest { .. } => None,
        }
    }

    /// Of all partitions.
    pub fn filled_bytes(&self) -> u64 {
        let both = self.fill.zip(self.load());
        both.map_or(0, |(fill, load)| {
            fill.batch_bytes as u64 * fill.batches * load.partitions as u64
        })
    }

    /// The memory that a run may touch.
    pub fn footprint_bytes(&self) -> u64 {
        let Some(load) = self.load() else {
            return 256 << 20;
        };
        let produced = load.producers.as_ref().map_or(0.0, |producers| {
            let (size, seconds) = (
                producers.set.bytes() as f64,
                load.warm_up.seconds + load.measure.seconds,
            );
            match (producers.pace, load.measure.bytes) {
                (Pace::Open { per_s, .. }, _) => per_s * size * seconds,
                (Pace::Closed, Some(bytes)) => {
                    (bytes + load.warm_up.bytes.unwrap_or(bytes)) as f64 * 1.1
                }
                (Pace::Closed, None) => {
                    (CLOSED_REQUESTS_PER_S * size).min(CLOSED_BYTES_PER_S) * seconds
                }
            }
        });
        (produced as u64)
            .saturating_add(self.filled_bytes() + (64 << 20))
            .min(WARMED_BYTES_MAX)
    }

    pub fn is_open_loop(&self) -> bool {
        let producers = self.load().and_then(|load| load.producers.as_ref());
        matches!(self.work, Work::ShareOfMost { .. })
            || producers.is_some_and(|producers| producers.pace != Pace::Closed)
    }

    pub fn request_bytes(&self) -> Option<usize> {
        let load = self.load()?;
        let fetched = load.readers.as_ref().map(|readers| readers.fetch_bytes);
        fetched.or_else(|| Some(load.producers.as_ref()?.set.bytes()))
    }

    /// Whether its figures are about fetches. A backlog that is drained beside producers is only background.
    pub fn is_reading(&self) -> bool {
        self.load().is_some_and(|load| {
            let readers = load.readers.as_ref();
            readers.is_some_and(|readers| load.producers.is_none() || readers.way != Way::Drain)
        })
    }

    /// The latency and the service time of the requests that its figures are about.
    pub fn metrics(&self) -> (Metric, Metric) {
        match self.is_reading() {
            true => (Metric::Fetch, Metric::FetchService),
            false => (Metric::Produce, Metric::ProduceService),
        }
    }

    /// The number and the bytes of those requests.
    pub fn requests(&self, slice: &Slice) -> (u64, u64) {
        match self.is_reading() {
            true => (slice.fetches, slice.fetched_bytes),
            false => (slice.produced, slice.produced_bytes),
        }
    }
}
