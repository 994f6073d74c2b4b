//! What ended the search of `--max-rate`, judged by the last trial at the lowest rate that failed.

use super::limit::{Limit, lowest_failures};
use super::{Trial, causes};
use crate::causes::{BrokerHistory, BrokerSecond, Cohorts, Source, Span, Tail, Timeline};
use crate::runner::History;
use crate::sample::Metric;
use crate::units::{count, micros, percent};
use millstream_client::internal::StallCause;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// A shard that works for this share of the time queues work behind itself.
const SHARD_SATURATED: f64 = 0.85;
/// The share of the tail that names a bottleneck.
const MOST: f64 = 0.5;
/// The share of the time with a commit pending, counted from medians, which understate it.
const COMMITTING: f64 = 1.0 / 3.0;
/// A shorter time outside the brokers may be that of waking threads.
const NETWORK_US_MIN: u64 = 5000;

#[derive(Serialize, Deserialize)]
pub(super) struct Bottleneck {
    kind: Kind,
    pub(super) evidence: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    Shard,
    Disk,
    Network,
    Followers,
    Quota,
    Generator,
    #[serde(other)]
    Unknown,
}

/// What a trial keeps until the brokers' histories are there.
#[derive(Default)]
pub(crate) struct TrialTrace {
    pub(crate) window: Range<f64>,
    pub(crate) cohorts: Cohorts,
    /// The median produce latency beyond the linger. `None` if retries or transactions may account for it.
    pub(crate) round_trip_us: Option<u64>,
    /// What an acknowledgement waits for, unless it may be both the disk and followers.
    pub(crate) commit_cause: Option<StallCause>,
}

impl Bottleneck {
    /// `None` without a search. `metric` is the one that the search limits.
    pub(super) fn of(history: &History, metric: Metric, brokers: usize) -> Option<Bottleneck> {
        history.trials.last()?;
        let failed = lowest_failures(&history.trials).last();
        let (kind, evidence) = match (Limit::of(&history.trials), failed) {
            (Some(Limit::Quota), _) => (Kind::Quota, "responses had throttle times".into()),
            (Some(Limit::Generator), _) => {
                (Kind::Generator, "a thread was saturated or late".into())
            }
            (None, None) => (Kind::Unknown, "no higher rate failed".into()),
            (None, Some(trial)) => {
                let timeline = Timeline::new(&history.spans, metric);
                let tail = timeline.explain(trial.trace.cohorts.of(metric), trial.p99_us);
                let (kind, evidence) = judge(trial, &tail, &history.brokers, brokers);
                (
                    kind,
                    format!("at {} records/s, {evidence}", count(trial.rate)),
                )
            }
        };
        Some(Bottleneck { kind, evidence })
    }

    pub(super) fn name(&self) -> &'static str {
        match self.kind {
            Kind::Shard => "shard",
            Kind::Disk => "disk",
            Kind::Network => "network",
            Kind::Followers => "followers",
            Kind::Quota => "quota",
            Kind::Generator => "generator",
            Kind::Unknown => "unknown",
        }
    }
}

fn judge(
    trial: &Trial,
    tail: &Tail<'_>,
    histories: &[BrokerHistory],
    brokers: usize,
) -> (Kind, String) {
    use StallCause::*;
    let share = |is_counted: fn(&Span) -> bool| -> f64 {
        let counted = tail.spans.iter().filter(|(span, _)| is_counted(span));
        counted.map(|(_, share)| share).sum()
    };
    let most = |kind, what: &str, is_counted: fn(&Span) -> bool| {
        let share = share(is_counted);
        (share >= MOST).then(|| (kind, format!("{} of the tail was {what}", percent(share))))
    };
    let window = &trial.trace.window;
    // A shard that is blocked or without a CPU counts as busy too, so those causes come first.
    most(Kind::Generator, "in stalls of the generator", |it| {
        it.source == Source::Generator
    })
    .or_else(|| {
        most(Kind::Disk, "spent waiting for the disk", |it| {
            it.cause() == Disk || it.cause() == SystemCall && it.has_file
        })
    })
    .or_else(|| {
        most(
            Kind::Unknown,
            "in stalls of a broker that did not get a CPU",
            |it| matches!(it.cause(), NotScheduled | Stolen | Throttled | Stopped),
        )
    })
    .or_else(|| saturated_shard(histories, window))
    .or_else(|| {
        most(Kind::Shard, "in long rounds of a shard", |it| {
            it.source == Source::Broker && matches!(it.cause(), Busy | Handler)
        })
    })
    .or_else(|| {
        most(Kind::Followers, "spent waiting for followers", |it| {
            it.cause() == Follower
        })
    })
    .or_else(|| {
        most(Kind::Network, "spent waiting for room in a socket", |it| {
            it.cause() == FullSocket
        })
    })
    .or_else(|| {
        let is_unexplained = histories.len() == brokers && share(|_| true) < MOST;
        let found =
            slow_network(&trial.trace, histories).or_else(|| slow_commits(trial, histories));
        found.filter(|_| is_unexplained)
    })
    .unwrap_or_else(|| {
        let evidence = tail
            .shares
            .first()
            .map_or("no record was timed".into(), |first| {
                format!(
                    "{} of the tail was {}",
                    percent(first.share),
                    causes::label(first)
                )
            });
        (Kind::Unknown, evidence)
    })
}

/// The seconds that lie mostly in the window.
fn seconds_in<'a>(broker: &'a BrokerHistory, window: &Range<f64>) -> Vec<&'a BrokerSecond> {
    let is_inside = |it: &&BrokerSecond| window.contains(&it.time.start.midpoint(it.time.end));
    broker.seconds.iter().filter(is_inside).collect()
}

fn saturated_shard(brokers: &[BrokerHistory], window: &Range<f64>) -> Option<(Kind, String)> {
    let shards = brokers.iter().flat_map(|broker| {
        let seconds = seconds_in(broker, window);
        let shards = seconds
            .first()
            .map_or(0, |second| second.busy_percent.len());
        (0..shards).map(move |shard| {
            let percents = seconds.iter().filter_map(|it| it.busy_percent.get(shard));
            let sum: f64 = percents.map(|percent| f64::from(*percent)).sum();
            (sum / 100.0 / seconds.len() as f64, broker.node, shard)
        })
    });
    let (busy, node, shard) = shards.max_by(|a, b| a.0.total_cmp(&b.0))?;
    let evidence = format!(
        "shard {shard} of broker {node} was busy {} of the time",
        percent(busy)
    );
    (busy >= SHARD_SATURATED).then_some((Kind::Shard, evidence))
}

/// Whether the load fell behind because of commits that are each too short to be recorded as a wait.
fn slow_commits(trial: &Trial, brokers: &[BrokerHistory]) -> Option<(Kind, String)> {
    let (kind, awaited) = match trial.trace.commit_cause.filter(|_| !trial.kept_up)? {
        StallCause::Disk => (Kind::Disk, "the disk"),
        _ => (Kind::Followers, "followers"),
    };
    let broker = brokers.iter().find(|broker| {
        let seconds = seconds_in(broker, &trial.trace.window);
        let waited_us: f64 = seconds.iter().map(|second| second.commit_us).sum();
        waited_us > COMMITTING * 1e6 * seconds.len() as f64
    })?;
    Some((
        kind,
        format!(
            "requests at broker {} spent most of their time waiting for {awaited}",
            broker.node
        ),
    ))
}

/// Whether the typical record waited long although every broker answered quickly and mostly had no request.
fn slow_network(trace: &TrialTrace, brokers: &[BrokerHistory]) -> Option<(Kind, String)> {
    let mut inside_us = 0;
    for broker in brokers {
        let seconds = seconds_in(broker, &trace.window);
        let occupied_us: f64 = seconds.iter().map(|second| second.produce_us).sum();
        if occupied_us >= MOST * 1e6 * seconds.len() as f64 {
            return None;
        }
        inside_us = seconds
            .iter()
            .map(|it| it.produce_p99_us)
            .fold(inside_us, u64::max);
    }
    let round_trip_us = trace.round_trip_us?;
    (inside_us > 0 && round_trip_us >= NETWORK_US_MIN.max(inside_us.saturating_mul(2))).then(|| {
        let [median, p99] = [round_trip_us, inside_us].map(|us| micros(us as f64));
        let evidence = format!(
            "the median record took {median}, but requests spent only {p99} in a broker at p99"
        );
        (Kind::Network, evidence)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use StallCause::*;

    /// The verdict on a trial whose tail is mostly of one cause, or has none.
    fn kind(cause: Option<StallCause>, busy_percent: u8, produce_us: f64, brokers: usize) -> Kind {
        let span = cause.map(|cause| Span {
            source: Source::Broker,
            parts_us: vec![(cause, 1)],
            ..Span::default()
        });
        let tail = Tail {
            shares: Vec::new(),
            spans: span.iter().map(|span| (span, 0.8)).collect(),
        };
        let trial = Trial {
            trace: TrialTrace {
                window: 0.0..1.0,
                round_trip_us: Some(50_000),
                commit_cause: Some(Disk),
                ..TrialTrace::default()
            },
            ..Trial::default()
        };
        let broker = BrokerHistory {
            seconds: vec![BrokerSecond {
                time: 0.0..1.0,
                busy_percent: vec![5, busy_percent],
                active_shards: 2,
                produce_us,
                produce_p99_us: 1000,
                commit_us: produce_us - 3e5,
                omitted_us: 0,
                omitted_max_us: 0,
            }],
            ..BrokerHistory::default()
        };
        judge(&trial, &tail, &[broker], brokers).0
    }

    #[test]
    fn bottleneck_needs_evidence() {
        assert_eq!(kind(None, 95, 0.0, 1), Kind::Shard);
        assert_eq!(kind(Some(Disk), 95, 0.0, 1), Kind::Disk);
        assert_eq!(kind(Some(Stolen), 95, 0.0, 1), Kind::Unknown);
        assert_eq!(kind(Some(Follower), 20, 0.0, 1), Kind::Followers);
        assert_eq!(kind(None, 20, 1e5, 1), Kind::Network);
        assert_eq!(kind(None, 20, 6e5, 1), Kind::Unknown);
        assert_eq!(kind(None, 20, 9e5, 1), Kind::Disk);
        assert_eq!(kind(None, 20, 1e5, 2), Kind::Unknown);
    }

    /// The verdict on a search that failed at 200 and held at 100, each for a second, after a change to the failed
    /// trial and to the broker's second that it lies in.
    fn verdict(change: impl FnOnce(&mut Trial, &mut BrokerSecond)) -> (Kind, String) {
        let mut trials = [(200.0, 0.0), (100.0, 1.0)].map(|(rate, start)| Trial {
            rate,
            holds: rate == 100.0,
            trace: TrialTrace {
                window: start..start + 1.0,
                commit_cause: Some(Follower),
                ..TrialTrace::default()
            },
            ..Trial::default()
        });
        let mut seconds = [0.0, 1.0].map(|start| BrokerSecond {
            time: start..start + 1.0,
            busy_percent: vec![5, 5],
            active_shards: 2,
            produce_us: 0.0,
            produce_p99_us: 0,
            commit_us: 0.0,
            omitted_us: 0,
            omitted_max_us: 0,
        });
        change(&mut trials[0], &mut seconds[0]);
        let history = History {
            trials: trials.into(),
            brokers: vec![BrokerHistory {
                node: 7,
                seconds: seconds.into(),
                ..BrokerHistory::default()
            }],
            ..History::default()
        };
        let found = Bottleneck::of(&history, Metric::Produce, 1).unwrap();
        (found.kind, found.evidence)
    }

    #[test]
    fn search_is_judged_by_the_seconds_of_its_lowest_failure() {
        assert_eq!(verdict(|_, _| {}).0, Kind::Unknown);
        let (kind, evidence) = verdict(|_, second| second.busy_percent[1] = 95);
        assert_eq!(kind, Kind::Shard);
        assert!(
            evidence.starts_with("at 200 records/s, shard 1 of broker 7 was busy 95"),
            "{evidence}"
        );
        let commits = verdict(|_, second| second.commit_us = 8e5);
        assert_eq!(commits.0, Kind::Followers);
        let both = verdict(|trial, second| {
            trial.generator_busy = 0.95;
            second.busy_percent[1] = 95;
        });
        assert_eq!(both.0, Kind::Generator);
    }
}
