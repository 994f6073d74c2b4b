//! The evidence for why records were slow: the stalls and waits of the brokers and the generator, and when the slow
//! records were in flight. All of it is bounded, and its times are on the coordinator's monotonic clock.

mod brokers;
mod cohorts;
mod shares;

pub(crate) use brokers::{BrokerHistory, BrokerSecond, Collector};
pub(crate) use cohorts::{Cohort, Cohorts};
pub(crate) use shares::{Share, Tail, Timeline};

use millstream_client::internal::StallCause;
use serde::{Deserialize, Serialize};

/// The spans that one thread, and one generator, keeps of a sample.
pub(crate) const SAMPLE_SPANS: usize = 128;
/// The spans that a run keeps of its generator, and of each broker.
pub(crate) const RUN_SPANS: usize = 50_000;

pub(crate) fn to_seconds(time_ns: u64) -> f64 {
    time_ns as f64 / 1e9
}

/// Who stalled, or made requests wait.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Source {
    Broker,
    #[default]
    Generator,
}

/// Which of the run's clients a span can have delayed.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Affected {
    #[default]
    All,
    Consumers,
    /// It concerns a client that is not the run's.
    Nobody,
}

/// A stall, or an uninterrupted piece of a wait.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Span {
    pub(crate) start_seconds: f64,
    pub(crate) end_seconds: f64,
    pub(crate) source: Source,
    pub(crate) is_wait: bool,
    pub(crate) affects: Affected,
    /// Of the whole stall or wait, the longest first.
    pub(crate) parts_us: Vec<(StallCause, u64)>,
    /// The node id and the shard. A throttle time in a response has none.
    pub(crate) broker: Option<(i32, u16)>,
    pub(crate) worker: Option<String>,
    /// The system call, handler or job, with its file or follower.
    pub(crate) what: Option<String>,
    pub(crate) has_file: bool,
    pub(crate) client_id: Option<String>,
}

impl Span {
    /// The throttle time of a response that has just arrived.
    pub(crate) fn throttle(now_ns: u64, time_ms: u32, affects: Affected) -> Span {
        Span {
            start_seconds: to_seconds(now_ns),
            end_seconds: to_seconds(now_ns) + f64::from(time_ms) / 1e3,
            source: Source::Broker,
            is_wait: true,
            affects,
            parts_us: vec![(StallCause::Quota, u64::from(time_ms) * 1000)],
            ..Span::default()
        }
    }

    pub(crate) fn cause(&self) -> StallCause {
        self.parts_us.first().map(|part| part.0).unwrap_or_default()
    }

    /// Of the whole stall or wait.
    pub(crate) fn duration_us(&self) -> u64 {
        let parts = self.parts_us.iter().map(|part| part.1);
        parts.fold(0, u64::saturating_add)
    }

    pub(crate) fn overlaps(&self, window: &std::ops::Range<f64>) -> bool {
        self.start_seconds < window.end && self.end_seconds > window.start
    }

    pub(crate) fn shift(&mut self, seconds: f64) {
        self.start_seconds += seconds;
        self.end_seconds += seconds;
    }
}

/// Drops all but the longest `count` spans once there are twice as many.
pub(crate) fn keep_longest(spans: &mut Vec<Span>, count: usize) {
    if spans.len() >= 2 * count {
        spans.select_nth_unstable_by_key(count, |span| std::cmp::Reverse(span.duration_us()));
        spans.truncate(count);
    }
}
