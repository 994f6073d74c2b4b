//! The description of a load. Its serialized form is part of the JSON that `perf` writes.

use super::Corpus;
use crate::schedule::Arrivals;
use millstream_formats::batch::{Codec, HEADER_BYTES};
use serde::{Serialize, Serializer};

/// The clients of one run, and its phases.
#[derive(Clone, Debug, Serialize)]
pub struct Load {
    /// The partitions of the topic that are used.
    pub partitions: i32,
    /// The connections that produce.
    pub producers: Option<Producers>,
    /// The number of consumers at the end of the log. They share the partitions.
    pub tails: usize,
    /// Whether every tail consumer reads all partitions instead.
    pub is_fanned_out: bool,
    /// The connections that read existing records.
    pub readers: Option<Readers>,
    /// The end of the warm-up.
    pub warm_up: Until,
    /// The end of the measurement.
    pub measure: Until,
    /// How long a thread without work spins before it sleeps. With `None` it never sleeps.
    pub spin_us: Option<u64>,
    /// The highest `SO_RCVLOWAT` of a connection on which a large response is arriving.
    pub low_water_bytes: usize,
    /// Generator threads.
    pub threads: usize,
    /// The length of a [`Slice`](super::Slice).
    pub slice_ms: u64,
    /// Whether consumers check the CRC of every batch.
    pub verify: bool,
}

/// A phase ends at the first of these limits.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Until {
    /// Its duration.
    pub seconds: f64,
    /// The bytes that producers and readers transfer.
    pub bytes: Option<u64>,
}

/// Connections that produce.
#[derive(Clone, Debug, Serialize)]
pub struct Producers {
    /// Their number.
    pub connections: usize,
    /// Requests in flight per connection.
    pub in_flight: usize,
    /// 0, 1, or -1 for all.
    pub acks: i16,
    /// The records of a request.
    pub set: Set,
    /// The compression.
    #[serde(serialize_with = "codec_name")]
    pub codec: Codec,
    /// The contents of values.
    pub corpus: Corpus,
    /// How requests choose their partitions.
    pub spread: Spread,
    /// When requests are due.
    pub pace: Pace,
    /// Whether batches carry their due time, for the end-to-end latency.
    pub is_stamped: bool,
}

/// The records of a Produce request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Set {
    /// One record, in an uncompressed batch of exactly this size.
    Bytes(usize),
    /// Records with values of one size.
    Records {
        /// Their number.
        count: usize,
        /// The size of a value.
        value_bytes: usize,
    },
}

/// How Produce requests choose their partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Spread {
    /// Round-robin. Connections start at different partitions.
    InTurn,
    /// Always the connection's index plus this number.
    Fixed(usize),
    /// By the hash of one of this many keys. A request has a batch for each partition of its records.
    Keys(u64),
}

/// When requests are due.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Pace {
    /// Whenever the connection may have another one in flight.
    Closed,
    /// By a schedule, whatever the server does.
    Open {
        /// Requests per second of all connections together.
        per_s: f64,
        /// How due times are spaced.
        arrivals: Arrivals,
    },
}

/// Connections that read existing records.
#[derive(Clone, Debug, Serialize)]
pub struct Readers {
    /// Their number.
    pub connections: usize,
    /// `max.partition.fetch.bytes`.
    pub fetch_bytes: usize,
    /// What each of them reads.
    pub way: Way,
    /// When fetches are due.
    pub pace: Pace,
    /// Their delay from the start of the measurement. With 0 they take part in the warm-up.
    pub after_s: f64,
}

/// What a reader reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Way {
    /// One partition, wrapping around at its end. Readers start at different offsets.
    Around,
    /// One partition, always at this offset.
    At(i64),
    /// Its share of the partitions, once, from offset 0 to where they ended at the start of the run.
    Drain,
}

impl Load {
    /// A short load on one thread, without clients.
    pub fn new(partitions: i32) -> Load {
        Load {
            partitions,
            producers: None,
            tails: 0,
            is_fanned_out: false,
            readers: None,
            warm_up: Until::seconds(0.4),
            measure: Until::seconds(1.5),
            spin_us: Some(0),
            low_water_bytes: 256 << 10,
            threads: 1,
            slice_ms: 1000,
            verify: false,
        }
    }

    /// How many tail consumers receive each record.
    pub fn copies(&self) -> u64 {
        if self.is_fanned_out {
            self.tails as u64
        } else {
            self.tails.min(1) as u64
        }
    }
}

impl Until {
    /// A limit on time alone.
    pub fn seconds(seconds: f64) -> Until {
        let bytes = None;
        Until { seconds, bytes }
    }
}

impl Producers {
    /// A closed loop of random values, with `acks=1` and one request in flight.
    pub fn closed(connections: usize, set: Set) -> Producers {
        Producers {
            connections,
            in_flight: 1,
            acks: 1,
            set,
            codec: Codec::None,
            corpus: Corpus::Random,
            spread: Spread::InTurn,
            pace: Pace::Closed,
            is_stamped: false,
        }
    }
}

impl Readers {
    /// A closed loop without a delay.
    pub fn closed(connections: usize, fetch_bytes: usize, way: Way) -> Readers {
        Readers {
            connections,
            fetch_bytes,
            way,
            pace: Pace::Closed,
            after_s: 0.0,
        }
    }
}

impl Set {
    /// Its approximate size before compression.
    pub fn bytes(self) -> usize {
        match self {
            Set::Bytes(bytes) => bytes,
            Set::Records { count, value_bytes } => {
                let records = count.saturating_mul(value_bytes.saturating_add(10));
                records.saturating_add(HEADER_BYTES)
            }
        }
    }
}

fn codec_name<S: Serializer>(codec: &Codec, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(codec.name())
}
