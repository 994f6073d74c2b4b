//! The way of one request from the generator through a broker and back, stage by stage.

use millstream_formats::internal::{TRACE_STEPS_MAX, TraceStage};
use serde::{Deserialize, Serialize};

/// The component in which a stage takes place.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Place {
    Client,
    Broker,
    /// Neither the client nor the broker accounts for the time.
    Rest,
}

macro_rules! stages {
    ($($variant:ident $place:ident $text:literal,)+) => {
        /// A part of a record's latency, in the order in which they occur.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub(crate) enum PathStage {
            $($variant,)+
            /// A stage of a later release.
            #[serde(other)]
            Unknown,
        }

        impl PathStage {
            pub(crate) const ALL: &[PathStage] = &[$(PathStage::$variant,)+ PathStage::Unknown];

            pub(crate) fn place(self) -> Place {
                match self {
                    $(PathStage::$variant => Place::$place,)+
                    PathStage::Unknown => Place::Broker,
                }
            }

            pub(crate) fn text(self) -> &'static str {
                match self {
                    $(PathStage::$variant => $text,)+
                    PathStage::Unknown => "another stage",
                }
            }
        }
    };
}

stages! {
    Commit Client "committing the previous transaction",
    Linger Client "linger",
    ClientQueue Client "waiting to be sent",
    Retry Client "failed attempts",
    Uncommitted Client "produce, until readable",
    AwaitingFetch Client "waiting for the next fetch",
    NetworkOut Rest "network, to the broker",
    Socket Broker "receiving the request",
    RequestMemory Broker "request memory",
    Quota Broker "quota",
    Queue Broker "queue",
    OtherShard Broker "another shard",
    Validation Broker "validation",
    Append Broker "append",
    Sync Broker "sync",
    Follower Broker "follower",
    Lookup Broker "finding the records",
    LongPoll Broker "waiting for records",
    RemoteRead Broker "remote read",
    EarlierRequests Broker "behind earlier requests",
    DiskRead Broker "reading the records",
    FullSocket Broker "full socket",
    Send Broker "sending the response",
    NetworkBack Rest "network, from the broker",
    Untraced Rest "request without a trace",
}

impl PathStage {
    pub(crate) fn label(self) -> String {
        let place = match self.place() {
            _ if self == PathStage::Uncommitted => return self.text().into(),
            Place::Client => "client",
            Place::Broker => "broker",
            Place::Rest => "rest",
        };
        format!("{place}: {}", self.text())
    }

    /// Whether a fetch has nothing to return yet.
    pub(crate) fn awaits_records(self) -> bool {
        self == PathStage::LongPoll
    }
}

impl From<TraceStage> for PathStage {
    fn from(stage: TraceStage) -> PathStage {
        match stage {
            TraceStage::Unknown => PathStage::Unknown,
            TraceStage::Socket => PathStage::Socket,
            TraceStage::RequestMemory => PathStage::RequestMemory,
            TraceStage::Quota => PathStage::Quota,
            TraceStage::Queue => PathStage::Queue,
            TraceStage::OtherShard => PathStage::OtherShard,
            TraceStage::Validation => PathStage::Validation,
            TraceStage::Append => PathStage::Append,
            TraceStage::Sync => PathStage::Sync,
            TraceStage::Follower => PathStage::Follower,
            TraceStage::Lookup => PathStage::Lookup,
            TraceStage::LongPoll => PathStage::LongPoll,
            TraceStage::RemoteRead => PathStage::RemoteRead,
            TraceStage::EarlierRequests => PathStage::EarlierRequests,
            TraceStage::DiskRead => PathStage::DiskRead,
            TraceStage::FullSocket => PathStage::FullSocket,
            TraceStage::Send => PathStage::Send,
        }
    }
}

/// A stage, the broker's shard if it has named one, and the duration in nanoseconds.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Step(pub(crate) PathStage, pub(crate) Option<u16>, pub(crate) f32);

/// One client's connection to one broker.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct ConnectionId {
    /// A random number for each generator thread, of whichever worker.
    pub(crate) thread: u32,
    pub(crate) client: u32,
    pub(crate) node: i32,
}

/// See the module. Its times count back from the response, so they hold on any clock.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Path {
    pub(crate) connection: ConnectionId,
    pub(crate) round_trip_ns: u64,
    /// They fill the round trip. A request without a response has none.
    pub(crate) steps: Vec<Step>,
    pub(crate) follower: Option<i32>,
    /// How long before the request the client last had to retry.
    pub(crate) failure_ns: Option<u64>,
    /// How long before the request its producer last ended a transaction.
    pub(crate) commit_ns: Option<u64>,
    /// How long before a fetch the broker had no further records for it.
    pub(crate) caught_up_ns: Option<u64>,
}

impl Path {
    /// Whether a worker can have measured it.
    pub(super) fn is_valid(&self) -> bool {
        self.steps.len() <= TRACE_STEPS_MAX + 2
            && (self.steps.iter()).all(|Step(.., ns)| (0.0..1e15).contains(ns))
    }
}

/// The time of all requests of one kind, by stage.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(crate) struct StageTotals {
    pub(crate) requests: u64,
    seconds: [f64; PathStage::ALL.len()],
}

impl StageTotals {
    pub(crate) fn record(&mut self, path: &Path) {
        self.requests += 1;
        for Step(stage, _, ns) in &path.steps {
            self.seconds[*stage as usize] += f64::from(*ns) / 1e9;
        }
    }

    pub(crate) fn add(&mut self, other: &StageTotals) {
        self.requests = self.requests.saturating_add(other.requests);
        for (sum, seconds) in self.seconds.iter_mut().zip(other.seconds) {
            *sum += seconds;
        }
    }

    /// The mean time of a request in the stages that count.
    pub(crate) fn mean_us(&self, is_counted: impl Fn(PathStage) -> bool) -> f64 {
        let stages = PathStage::ALL.iter().zip(self.seconds);
        let counted = stages.filter(|(stage, _)| is_counted(**stage));
        counted.map(|(_, seconds)| seconds).sum::<f64>() * 1e6 / self.requests.max(1) as f64
    }
}
