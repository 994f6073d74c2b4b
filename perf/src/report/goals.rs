//! Millstream's performance goals, and whether a run meets them.

use super::tables::{markdown, with_range};
use crate::results::Quantity::{self, *};
use crate::results::{CaseResult, Summary, find};
use crate::scenarios;
use Base::{Among, Case, Nothing, System};
use Bound::{AtLeast, AtMost};
use std::collections::BTreeMap;

const OURS: &str = "millstream";

#[derive(Clone, Copy)]
enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

/// What Millstream's figure is divided by.
#[derive(Clone, Copy)]
enum Base {
    Nothing,
    /// Another system's in the same case.
    System(&'static str),
    /// Its own in another case.
    Case(&'static str),
    /// Of the cases of this scenario, the highest is divided by the lowest.
    Among(&'static str),
}

/// The case, the description, and the condition.
#[rustfmt::skip]
const GOALS: &[(&str, &str, Quantity, Base, Bound)] = &[
    ("one-spinning", "p50 of the echo that spins", P50Us, System("limit"), AtMost(1.3)),
    ("one-sleeping", "p50 of the echo that sleeps", P50Us, System("limit"), AtMost(1.3)),
    ("64x1k", "requests/s of the limit", RequestsPerS, System("limit"), AtLeast(0.85)),
    ("64x1k", "CPU of the limit", CpuUsPerRequest, System("limit"), AtMost(1.3)),
    ("64x1k", "p99.9 of the limit", P999Us, System("limit"), AtMost(2.0)),
    ("64x1k-5", "requests/s with 1 in flight", RequestsPerS, Case("64x1k"), AtLeast(2.0)),
    ("16x16k", "requests/s of the limit", RequestsPerS, System("limit"), AtLeast(0.8)),
    ("16x16k", "CPU of the limit", CpuUsPerRequest, System("limit"), AtMost(1.3)),
    ("16x64k", "requests/s of the limit", RequestsPerS, System("limit"), AtLeast(0.8)),
    ("16x64k", "CPU of the limit", CpuUsPerRequest, System("limit"), AtMost(1.25)),
    ("4x0.9m", "requests/s of the limit", RequestsPerS, System("limit"), AtLeast(0.8)),
    ("4x0.9m", "CPU of the limit", CpuUsPerRequest, System("limit"), AtMost(1.25)),
    ("fetch-16x256k", "fetches/s of the limit", RequestsPerS, System("limit"), AtLeast(0.9)),
    ("fetch-16x256k", "CPU of the limit", CpuUsPerRequest, System("limit"), AtMost(1.15)),
    ("fetch-16x64k", "fetches/s of the limit", RequestsPerS, System("limit"), AtLeast(0.9)),
    ("open-5k", "p99 of Kafka", P99Us, System("kafka"), AtMost(0.1)),
    ("open-5k", "p99.9 of Kafka", P999Us, System("kafka"), AtMost(0.1)),
    ("open-20k", "p99 of Kafka", P99Us, System("kafka"), AtMost(0.1)),
    ("open-20k", "p99.9 of Kafka", P999Us, System("kafka"), AtMost(0.1)),
    ("start-4000", "clean start, s", CleanStartS, Nothing, AtMost(0.5)),
    ("start-4000", "start after kill -9, s", KilledStartS, Nothing, AtMost(1.5)),
    ("start-4000", "memory, MB", ResidentMb, Nothing, AtMost(80.0)),
    ("partitions-10000", "CPU with 1 to 10,000 partitions, most by least", CpuUsPerRequest, Among("partitions"), AtMost(1.2)),
    ("connections-5000", "CPU with 1 to 5,000 connections, most by least", CpuUsPerRequest, Among("connections"), AtMost(1.5)),
    ("segments-last", "CPU at the first and the last of 10,000 segments, most by least", CpuUsPerRequest, Among("segments"), AtMost(1.05)),
];

pub struct Verdict {
    case: &'static str,
    goal: String,
    /// A ratio of medians, with the extremes of the ratios by round.
    measured: Summary,
    pub is_met: bool,
}

/// Judges the goals whose cases have run.
pub fn judge(results: &[CaseResult]) -> Vec<Verdict> {
    let verdicts = GOALS
        .iter()
        .filter_map(|&(case, description, quantity, base, bound)| {
            let measured = measured(results, case, quantity, base)?;
            let (sign, bound, is_met) = match bound {
                AtLeast(bound) => (">=", bound, measured.median >= bound),
                AtMost(bound) => ("<=", bound, measured.median <= bound),
            };
            let unit = if matches!(base, System(_) | Case(_)) {
                " x"
            } else {
                ""
            };
            let goal = format!("{sign} {bound}{unit} {description}");
            Some(Verdict {
                case,
                goal,
                measured,
                is_met,
            })
        });
    verdicts.collect()
}

pub fn table(verdicts: &[Verdict]) -> String {
    let rows = verdicts.iter().map(|verdict| {
        let word = if verdict.is_met { "met" } else { "NOT MET" };
        vec![
            verdict.case.into(),
            verdict.goal.clone(),
            with_range(verdict.measured),
            word.into(),
        ]
    });
    markdown(["case", "goal", "measured", "verdict"], rows.collect())
}

fn measured(results: &[CaseResult], case: &str, quantity: Quantity, base: Base) -> Option<Summary> {
    let result = find(results, case)?;
    let ours = result.summary(OURS, quantity)?;
    match base {
        Nothing => Some(ours),
        System(base) => Some(Summary {
            median: ours.median / result.summary(base, quantity)?.median,
            ..Summary::of(result.ratios(OURS, base, quantity))?
        }),
        Case(other) => {
            Summary::of([ours.median / find(results, other)?.summary(OURS, quantity)?.median])
        }
        Among(name) => {
            let scenario = scenarios::all()
                .into_iter()
                .find(|scenario| scenario.name == name)?;
            let cases = scenario
                .cases
                .iter()
                .map(|case| Some(find(results, &case.name)?.by_round(OURS, quantity)));
            let medians = Summary::of(median_shares(&cases.collect::<Option<Vec<_>>>()?)?)?;
            Summary::of([medians.max / medians.min])
        }
    }
}

/// Each case's median share of the sum of its round. The machine varies more between rounds than the cases do.
fn median_shares(cases: &[BTreeMap<usize, f64>]) -> Option<Vec<f64>> {
    let sum = |round| {
        cases
            .iter()
            .map(|case| case.get(round))
            .sum::<Option<f64>>()
    };
    let medians = cases.iter().map(|case| {
        let shares = case
            .iter()
            .filter_map(|(round, value)| Some(value / sum(round)?));
        Some(Summary::of(shares)?.median)
    });
    medians.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::sample;

    fn verdict(results: &[CaseResult]) -> Verdict {
        let mut verdicts = judge(results);
        assert_eq!(verdicts.len(), 1);
        verdicts.remove(0)
    }

    fn ours(case: &str, quantity: Quantity, values: &[f64]) -> CaseResult {
        sample(case, &[(OURS, quantity, values)])
    }

    #[test]
    fn every_goal_is_judged_when_all_cases_have_run() {
        let values = GOALS.iter().map(|goal| goal.2);
        let values = [OURS, "limit", "kafka"].map(|system| {
            values
                .clone()
                .map(move |quantity| (system, quantity, &[1.0][..]))
        });
        let values = Vec::from_iter(values.into_iter().flatten());
        let cases = scenarios::all()
            .into_iter()
            .flat_map(|scenario| scenario.cases);
        let results = Vec::from_iter(cases.map(|case| sample(&case.name, &values)));
        assert_eq!(judge(&results).len(), GOALS.len());
    }

    #[test]
    fn goal_is_judged_by_medians_and_shows_the_rounds() {
        let of = |limit: &[f64], ours: &[f64]| {
            verdict(&[sample(
                "16x16k",
                &[("limit", RequestsPerS, limit), (OURS, RequestsPerS, ours)],
            )])
        };
        let met = of(&[100.0, 90.0, 110.0], &[81.0, 50.0, 100.0]);
        assert!(met.is_met);
        assert_eq!(
            met.measured,
            Summary {
                median: 0.81,
                min: 50.0 / 90.0,
                max: 100.0 / 110.0
            }
        );
        assert_eq!(met.goal, ">= 0.8 x requests/s of the limit");
        assert!(!of(&[100.0], &[79.9]).is_met);
    }

    #[test]
    fn goals_without_a_base_and_across_cases() {
        assert!(verdict(&[ours("start-4000", KilledStartS, &[1.4, 1.5, 1.6])]).is_met);
        let pair = [
            ours("64x1k", RequestsPerS, &[100.0]),
            ours("64x1k-5", RequestsPerS, &[199.0]),
        ];
        assert!(!verdict(&pair).is_met);
        let grows = verdict(&[
            ours("partitions-1", CpuUsPerRequest, &[10.0]),
            ours("partitions-100", CpuUsPerRequest, &[12.1]),
            ours("partitions-10000", CpuUsPerRequest, &[11.0]),
        ]);
        assert!(!grows.is_met && (grows.measured.median - 1.21).abs() < 1e-9);
        // The machine is slower in the second round, and one case lacks the third.
        let equal = verdict(&[
            ours("segments-first", CpuUsPerRequest, &[10.0, 20.0, 30.0]),
            ours("segments-last", CpuUsPerRequest, &[10.4, 20.8]),
        ]);
        assert!(equal.is_met && (equal.measured.median - 1.04).abs() < 1e-9);
    }

    #[test]
    fn goal_is_not_judged_without_its_case_or_its_base() {
        assert!(judge(&[]).is_empty());
        assert!(judge(&[ours("open-5k", P99Us, &[1.0])]).is_empty());
    }
}
