//! The evidence for why records were slow: the paths of a sample of requests, the stalls of the brokers and the
//! generator, and the cluster's outages. All of it is bounded, and its times are on the coordinator's monotonic clock.

mod blame;
mod brokers;
mod cohorts;
mod journey;
mod outages;
mod path;

pub(crate) use blame::{Cause, Evidence, Explanation, LongestStage, Share};
#[cfg(test)]
pub(crate) use brokers::BrokerSecond;
pub(crate) use brokers::{BrokerHistory, Collector};
pub(crate) use cohorts::{Cohort, Cohorts};
pub(crate) use journey::{Leg, Record, draw, sampled};
pub(crate) use outages::Outage;
pub(crate) use path::{ConnectionId, Path, PathStage, Place, StageTotals, Step};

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
    /// The generator thread, as in a [`ConnectionId`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) thread: Option<u32>,
    /// The connection whose response had this throttle time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) throttled: Option<ConnectionId>,
    /// The system call, handler or job, with its file or follower.
    pub(crate) what: Option<String>,
    pub(crate) has_file: bool,
    pub(crate) client_id: Option<String>,
}

impl Span {
    /// The throttle time of a response that has just arrived.
    pub(crate) fn throttle(
        connection: ConnectionId,
        now_ns: u64,
        time_ms: u32,
        affects: Affected,
    ) -> Span {
        Span {
            start_seconds: to_seconds(now_ns),
            end_seconds: to_seconds(now_ns) + f64::from(time_ms) / 1e3,
            source: Source::Broker,
            is_wait: true,
            affects,
            throttled: Some(connection),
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

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use std::ops::RangeInclusive;

    pub(crate) const NODE: i32 = 7;
    pub(crate) const SHARD: u16 = 1;

    /// A record per millisecond, sent in one request with these steps. All times are milliseconds.
    pub(crate) fn cohort(
        due: RangeInclusive<u64>,
        sent: u64,
        steps: &[(PathStage, u64)],
    ) -> Cohort {
        let round_trip: u64 = steps.iter().map(|(_, ms)| ms).sum();
        let step = |(stage, ms): &(PathStage, u64)| {
            let shard = (stage.place() == Place::Broker).then_some(SHARD);
            Step(*stage, shard, *ms as f32 * 1e6)
        };
        Cohort {
            first_ns: due.start() * 1_000_000,
            last_ns: due.end() * 1_000_000,
            end_ns: (sent + round_trip) * 1_000_000,
            records: due.count() as u32,
            weight: 1.0,
            producer: 0,
            path: Path {
                connection: ConnectionId {
                    node: NODE,
                    ..ConnectionId::default()
                },
                round_trip_ns: round_trip * 1_000_000,
                steps: steps.iter().map(step).collect(),
                ..Path::default()
            },
            interval: 0,
        }
    }

    pub(crate) fn cohorts(produced: &[Cohort], consumed: &[Cohort]) -> Cohorts {
        Cohorts([produced.to_vec(), consumed.to_vec(), Vec::new(), Vec::new()])
    }
}
