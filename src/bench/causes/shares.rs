//! Divides the time that slow records were in flight among the stalls and waits that it overlaps.
//!
//! Each moment belongs to at most one span: the longest one then, since a short stall inside a long one changes little.

use super::{Affected, Cohort, Source, Span, to_seconds};
use crate::sample::Metric;
use millstream_client::internal::StallCause;
use millstream_formats::internal::ColdSort;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BinaryHeap};
use std::ops::Range;

/// The slow records of a cohort are represented by at most so many start times.
const STARTS_MAX: f64 = 8.0;

/// One cause's part of a tail.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Share {
    /// `None` for the time outside all stalls and waits.
    pub(crate) source: Option<Source>,
    pub(crate) cause: StallCause,
    pub(crate) share: f64,
}

/// The explanation of some slow records.
#[derive(Default)]
pub(crate) struct Tail<'a> {
    /// The largest first. They add up to 1, or there are none.
    pub(crate) shares: Vec<Share>,
    /// The part of each piece of a span, the largest first.
    pub(crate) spans: Vec<(&'a Span, f64)>,
}

/// Disjoint pieces of spans, in order.
pub(crate) struct Timeline<'a>(Vec<(Range<f64>, &'a Span)>);

impl<'a> Timeline<'a> {
    /// Of the spans that can have lengthened this latency.
    pub(crate) fn new(spans: &'a [Span], metric: Metric) -> Timeline<'a> {
        let mut spans = Vec::from_iter(spans.iter().filter(|span| match span.affects {
            Affected::All => true,
            Affected::Consumers => metric != Metric::Produce,
            Affected::Nobody => false,
        }));
        spans.cold_sort_by(|a, b| a.start_seconds.total_cmp(&b.start_seconds));
        let (mut pieces, mut begun) = (Vec::new(), BinaryHeap::new());
        let (mut now, mut next) = (f64::MIN, 0);
        loop {
            while let Some(span) = spans.get(next).filter(|span| span.start_seconds <= now) {
                begun.push((rank(span), next));
                next += 1;
            }
            let next_start = spans.get(next).map(|span| span.start_seconds);
            match (begun.peek().map(|(_, index)| spans[*index]), next_start) {
                (Some(span), _) if span.end_seconds <= now => {
                    begun.pop();
                }
                (Some(span), _) => {
                    let end = span.end_seconds.min(next_start.unwrap_or(f64::MAX));
                    pieces.push((now..end, span));
                    now = end;
                }
                (None, Some(start)) => now = start,
                (None, None) => return Timeline(pieces),
            }
        }
    }

    /// Explains the records of these cohorts that took at least `slow_us`.
    pub(crate) fn explain<'c>(
        &self,
        cohorts: impl IntoIterator<Item = &'c Cohort>,
        slow_us: u64,
    ) -> Tail<'a> {
        let flight = Flight::of(cohorts, slow_us);
        let total = flight.until(f64::MAX);
        if total <= 0.0 {
            return Tail::default();
        }
        let mut spans = Vec::from_iter(self.0.iter().filter_map(|(time, span)| {
            let share = (flight.until(time.end) - flight.until(time.start)) / total;
            (share > 0.0).then_some((*span, share))
        }));
        spans.cold_sort_by(|a, b| b.1.total_cmp(&a.1));
        let mut by_cause = BTreeMap::new();
        for (span, share) in &spans {
            let duration_us = span.duration_us().max(1) as f64;
            for (cause, us) in &span.parts_us {
                *by_cause.entry((Some(span.source), *cause)).or_insert(0.0) +=
                    share * *us as f64 / duration_us;
            }
        }
        let rest = 1.0 - by_cause.values().sum::<f64>();
        by_cause.insert((None, StallCause::Unknown), rest.max(0.0));
        let mut shares =
            Vec::from_iter(by_cause.into_iter().map(|((source, cause), share)| Share {
                source,
                cause,
                share,
            }));
        shares.cold_sort_by(|a, b| b.share.total_cmp(&a.share));
        Tail { shares, spans }
    }
}

/// A wait for a follower or a reader yields to a stall of about its length, which is probably the reason for it.
fn rank(span: &Span) -> u64 {
    match span.cause() {
        StallCause::Follower | StallCause::FullSocket => span.duration_us() / 2,
        _ => span.duration_us(),
    }
}

/// The number of slow records in flight, as a step function of time.
struct Flight(Vec<Step>);

struct Step {
    at: f64,
    /// From then on.
    records: f64,
    /// The integral until then.
    record_seconds: f64,
}

impl Flight {
    fn of<'c>(cohorts: impl IntoIterator<Item = &'c Cohort>, slow_us: u64) -> Flight {
        // A percentile is the upper end of a histogram's bucket.
        let slow = slow_us as f64 * 0.998e-6;
        let mut changes = Vec::new();
        for cohort in cohorts {
            let [first, last, end] =
                [cohort.first_ns, cohort.last_ns, cohort.end_ns].map(to_seconds);
            let (all, slack) = (f64::from(cohort.records), end - slow - first);
            if slack < 0.0 {
                continue;
            }
            let spacing = (last - first) / (all - 1.0).max(1.0);
            let records = ((slack / spacing.max(1e-12)).floor() + 1.0).min(all);
            let starts = records.min(STARTS_MAX);
            let each = f64::from(cohort.weight) * records / starts;
            for index in 0..starts as u32 {
                let middle = (f64::from(index) + 0.5) * records / starts - 0.5;
                changes.push((first + middle * spacing, each));
            }
            changes.push((end, -each * starts));
        }
        changes.cold_sort_by(|a, b| a.0.total_cmp(&b.0));
        let mut steps: Vec<Step> = Vec::with_capacity(changes.len());
        for (at, change) in changes {
            let before = steps.last();
            let records = before.map_or(0.0, |step| step.records) + change;
            steps.push(Step {
                at,
                // Anything less is an error of rounding.
                records: if records < 0.5 { 0.0 } else { records },
                record_seconds: before.map_or(0.0, |step| step.until(at)),
            });
        }
        Flight(steps)
    }

    /// The time that all of them have been in flight by then.
    fn until(&self, at: f64) -> f64 {
        let begun = self.0.partition_point(|step| step.at <= at);
        match &self.0[..begun] {
            [] => 0.0,
            [.., last] if begun == self.0.len() => last.record_seconds,
            [.., step] => step.until(at),
        }
    }
}

impl Step {
    fn until(&self, at: f64) -> f64 {
        self.record_seconds + self.records * (at - self.at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use StallCause::*;

    fn span(cause: StallCause, seconds: Range<u32>, affects: Affected) -> Span {
        Span {
            start_seconds: seconds.start.into(),
            end_seconds: seconds.end.into(),
            affects,
            parts_us: vec![(cause, u64::from(seconds.end - seconds.start) * 1_000_000)],
            ..Span::default()
        }
    }

    /// Percentages for records that start at the seconds 10 to 19 and end at 20.
    fn explain(spans: &[Span], metric: Metric, slow_seconds: u64) -> Vec<(StallCause, u32)> {
        let cohort = Cohort {
            first_ns: 10_000_000_000,
            last_ns: 19_000_000_000,
            end_ns: 20_000_000_000,
            records: 10,
            weight: 1.0,
            interval: 0,
        };
        let tail = Timeline::new(spans, metric).explain([&cohort], slow_seconds * 1_000_000);
        let percent = |it: &Share| (it.cause, (it.share * 100.0).round() as u32);
        tail.shares.iter().map(percent).collect()
    }

    #[test]
    fn overlapping_causes_count_once_and_only_for_slow_records() {
        let spans = [
            span(Stopped, 10..16, Affected::All),
            span(Busy, 12..13, Affected::All),
            span(Follower, 9..17, Affected::All),
        ];
        let of = |slow_seconds| explain(&spans, Metric::Produce, slow_seconds);
        assert_eq!(of(10), [(Stopped, 60), (Unknown, 30), (Follower, 10)]);
        assert_eq!(of(9), [(Stopped, 58), (Unknown, 32), (Follower, 11)]);
        assert_eq!(of(11), []);
    }

    #[test]
    fn waits_of_other_clients_are_not_blamed() {
        let spans = [
            span(Quota, 0..30, Affected::Nobody),
            span(FullSocket, 10..18, Affected::Consumers),
        ];
        assert_eq!(explain(&spans, Metric::Produce, 10), [(Unknown, 100)]);
        assert_eq!(
            explain(&spans, Metric::EndToEnd, 10),
            [(FullSocket, 80), (Unknown, 20)]
        );
    }
}
