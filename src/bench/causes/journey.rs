//! Single records drawn from the cohorts, and the stages of each from its due time to its end.

use super::{Cohort, PathStage, Step, to_seconds};
use crate::sample::Metric;
use std::ops::{Range, RangeInclusive};

/// So many records stand for a band of latencies.
const DRAWN: usize = 1000;

/// One record of a cohort.
#[derive(Clone, Copy)]
pub(crate) struct Record<'a> {
    pub(crate) metric: Metric,
    pub(crate) cohort: &'a Cohort,
    /// Its due time.
    pub(crate) start: f64,
}

/// The time of a record in one stage.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Leg {
    pub(crate) stage: PathStage,
    pub(crate) shard: Option<u16>,
    pub(crate) time: Range<f64>,
}

impl Leg {
    pub(crate) fn seconds(&self) -> f64 {
        self.time.end - self.time.start
    }
}

impl Cohort {
    pub(super) fn sent(&self) -> f64 {
        to_seconds(self.end_ns.saturating_sub(self.path.round_trip_ns))
    }

    /// From the sending of the request to its response.
    pub(super) fn request_legs(&self) -> Vec<Leg> {
        let (mut at, end) = (self.sent(), to_seconds(self.end_ns));
        let legs = self.path.steps.iter().map(|Step(stage, shard, ns)| {
            let start = at;
            at = end.min(at + f64::from(*ns) / 1e9);
            Leg {
                stage: *stage,
                shard: *shard,
                time: start..at,
            }
        });
        legs.collect()
    }

    /// The indexes of the records whose latency lies in the band, and the time between two records.
    fn records_in(&self, band: &RangeInclusive<f64>) -> (Range<f64>, f64) {
        let longest = to_seconds(self.end_ns - self.first_ns);
        let all = f64::from(self.records);
        let spacing = (to_seconds(self.last_ns - self.first_ns) / (all - 1.0).max(1.0)).max(1e-15);
        let first = ((longest - band.end()) / spacing).ceil().clamp(0.0, all);
        let end = (((longest - band.start()) / spacing).floor() + 1.0).clamp(first, all);
        (first..end, spacing)
    }
}

impl<'a> Record<'a> {
    /// The slowest record of a cohort.
    pub(crate) fn oldest(metric: Metric, cohort: &'a Cohort) -> Record<'a> {
        Record {
            metric,
            cohort,
            start: to_seconds(cohort.first_ns),
        }
    }

    pub(crate) fn latency(&self) -> f64 {
        to_seconds(self.cohort.end_ns) - self.start
    }

    /// Its stages, without gaps. `linger` is the producers', in seconds.
    pub(crate) fn legs(&self, linger: f64) -> Vec<Leg> {
        let (cohort, sent) = (self.cohort, self.cohort.sent());
        let before = |ns: Option<u64>| ns.map(|ns| sent - to_seconds(ns));
        let request = cohort.request_legs();
        let first = to_seconds(cohort.first_ns);
        let in_client = match self.metric {
            Metric::EndToEnd => {
                let woken = request.iter().rfind(|leg| leg.stage.awaits_records());
                let readable = woken.map(|leg| leg.time.end);
                let readable = readable.or(before(cohort.path.caught_up_ns));
                vec![
                    (PathStage::Uncommitted, readable.unwrap_or(0.0)),
                    (PathStage::AwaitingFetch, sent),
                ]
            }
            _ => {
                let lingered = if self.metric == Metric::Produce {
                    sent.min(first + linger)
                } else {
                    0.0
                };
                let waiting = match before(cohort.path.failure_ns) {
                    Some(failed) if failed > first => PathStage::Retry,
                    _ => PathStage::ClientQueue,
                };
                let committed = before(cohort.path.commit_ns).unwrap_or(0.0);
                vec![
                    (PathStage::Commit, committed),
                    (PathStage::Linger, lingered),
                    (waiting, sent),
                ]
            }
        };
        let in_client = in_client
            .into_iter()
            .map(|(stage, until)| (stage, None, until));
        let in_request = request.iter().map(|it| (it.stage, it.shard, it.time.end));
        let (mut legs, mut at) = (Vec::new(), self.start);
        for (stage, shard, until) in in_client.chain(in_request) {
            if until > at {
                let time = std::mem::replace(&mut at, until)..until;
                legs.push(Leg { stage, shard, time });
            }
        }
        legs
    }
}

/// The number of records whose latency, in seconds, lies in the band. A draw only estimates it, least well for fast records.
pub(crate) fn sampled(cohorts: &[Cohort], band: &RangeInclusive<f64>) -> f64 {
    let records = cohorts.iter().map(|cohort| {
        let (indexes, _) = cohort.records_in(band);
        f64::from(cohort.weight) * (indexes.end - indexes.start)
    });
    records.sum()
}

/// Draws from the records whose latency, in seconds, lies in the band. Each comes with the number that it stands for.
///
/// The draw is systematic, and in proportion to the time in flight, so that a few very slow records are not missed.
pub(crate) fn draw<'a>(
    metric: Metric,
    cohorts: impl IntoIterator<Item = &'a Cohort>,
    band: &RangeInclusive<f64>,
) -> Vec<(Record<'a>, f64)> {
    let record = |cohort: &'a Cohort, index: f64, spacing: f64| Record {
        metric,
        cohort,
        start: to_seconds(cohort.first_ns) + index * spacing,
    };
    let mut candidates = Vec::new();
    for cohort in cohorts {
        let (indexes, spacing) = cohort.records_in(band);
        if !indexes.is_empty() {
            let middle = record(cohort, indexes.start.midpoint(indexes.end - 1.0), spacing);
            let records = f64::from(cohort.weight) * (indexes.end - indexes.start);
            let mean = middle.latency().max(1e-9);
            candidates.push((cohort, indexes, spacing, records * mean, mean));
        }
    }
    let stride = candidates.iter().map(|it| it.3).sum::<f64>() / DRAWN as f64;
    let (mut drawn, mut passed) = (Vec::new(), 0.0);
    for (cohort, indexes, spacing, seconds, mean) in candidates {
        passed += seconds;
        let count = ((passed / stride + 0.5) as usize).saturating_sub(drawn.len());
        for number in 0..count {
            let position = (number as f64 + 0.5) / count as f64;
            let index = indexes.start + (position * (indexes.end - indexes.start)).floor();
            drawn.push((record(cohort, index, spacing), stride / mean));
        }
    }
    drawn
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causes::tests::cohort;
    use PathStage::*;

    fn milliseconds(record: Record<'_>, linger: f64) -> Vec<(PathStage, u32)> {
        let legs = record.legs(linger).into_iter();
        Vec::from_iter(legs.map(|leg| (leg.stage, (leg.seconds() * 1e3).round() as u32)))
    }

    #[test]
    fn a_produced_record_lingers_and_waits_before_its_request() {
        let mut cohort = cohort(100..=130, 150, &[(NetworkOut, 1), (Sync, 20)]);
        let legs = |cohort: &Cohort| milliseconds(Record::oldest(Metric::Produce, cohort), 0.005);
        let request = [(NetworkOut, 1), (Sync, 20)];
        assert_eq!(
            legs(&cohort),
            [&[(Linger, 5), (ClientQueue, 45)][..], &request].concat()
        );
        cohort.path.failure_ns = Some(10_000_000);
        assert_eq!(legs(&cohort)[1], (Retry, 45));
        cohort.path.failure_ns = Some(60_000_000);
        assert_eq!(legs(&cohort)[1], (ClientQueue, 45));
        cohort.path.commit_ns = Some(10_000_000);
        assert_eq!(legs(&cohort)[..2], [(Commit, 40), (ClientQueue, 10)]);
    }

    #[test]
    fn a_consumed_record_is_unreadable_until_its_fetch_is_woken() {
        let legs = |cohort: &Cohort| milliseconds(Record::oldest(Metric::EndToEnd, cohort), 0.005);
        let woken = cohort(100..=100, 50, &[(Queue, 1), (LongPoll, 80), (Send, 2)]);
        assert_eq!(legs(&woken), [(Uncommitted, 31), (Send, 2)]);
        let mut late = cohort(100..=100, 150, &[(Send, 2)]);
        assert_eq!(legs(&late), [(AwaitingFetch, 50), (Send, 2)]);
        late.path.caught_up_ns = Some(20_000_000);
        assert_eq!(
            legs(&late),
            [(Uncommitted, 30), (AwaitingFetch, 20), (Send, 2)]
        );
    }

    #[test]
    fn drawn_records_have_the_number_and_the_mean_of_their_band() {
        // A record per millisecond. They take 101 to 200 ms, and 1,001 to 1,010.
        let mut cohorts = [
            cohort(0..=99, 100, &[(Sync, 100)]),
            cohort(500..=509, 510, &[(Sync, 1000)]),
        ];
        cohorts[0].weight = 3.0;
        let drawn = draw(Metric::Produce, &cohorts, &(0.1505..=f64::MAX));
        let records: f64 = drawn.iter().map(|(_, count)| count).sum();
        let seconds: f64 = drawn.iter().map(|(it, count)| it.latency() * count).sum();
        assert!((records - 160.0).abs() < 1.0, "{records}");
        assert!((seconds / (150.0 * 0.1755 + 10.055) - 1.0).abs() < 0.005);
        assert!(draw(Metric::Produce, &cohorts, &(0.3..=0.9)).is_empty());
    }
}
