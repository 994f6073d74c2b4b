//! The one sentence with which the report of a sweep begins.

use super::{Point, Statistic, Summary};
use crate::disks::Doubt;
use crate::report::noise::Difference;
use crate::report::tables::{self, quantity};
use crate::units::{percent, plural};
use std::cmp::Ordering;

/// `rounds` are those of the point that has most.
pub(super) fn of(summary: &Summary, rounds: usize) -> String {
    let (points, rounds) = (&summary.points, plural(rounds, "round"));
    if let Some(reason) = &summary.partial {
        return format!("Partial sweep: it ended after {rounds} ({reason}).");
    }
    let has_lost = |point: &&Point| point.runs.iter().any(|run| run.lost_records() > 0);
    if let Some(point) = points.iter().find(has_lost) {
        return format!("Acknowledged records were not delivered in {}.", point.name);
    }
    format!("{}{}.", comparison(summary, &rounds), caveat(points))
}

/// A rate that the disks are not known to have taken may be the speed of the page cache. A latency is in doubt only if a disk
/// or a replica was seen to fall behind.
fn caveat(points: &[Point]) -> String {
    let mut caveat = "";
    for point in points {
        for run in point.runs.iter().filter(|run| run.produced.records > 0) {
            let measures_rate = !run.trials.is_empty() || run.target_rate.is_none();
            match run.writeback.doubt() {
                Some(Doubt::Behind | Doubt::Backlog) => {
                    return format!(", but a disk fell behind in {}", point.name);
                }
                _ if !run.out_of_sync_brokers.is_empty() => {
                    return format!(", but a replica was out of sync in {}", point.name);
                }
                Some(Doubt::Unwatched | Doubt::PartlyWatched) if measures_rate => {
                    caveat = ", but not all disks were watched";
                }
                _ if run.unwatched_followers && measures_rate => {
                    caveat = ", but not all followers were watched";
                }
                Some(Doubt::HardlyUsed | Doubt::Unused) if measures_rate && caveat.is_empty() => {
                    caveat = ", but some runs hardly used the disks";
                }
                _ => {}
            }
        }
    }
    caveat.into()
}

fn comparison(summary: &Summary, rounds: &str) -> String {
    let points = &summary.points;
    let compared = Vec::from_iter(
        points
            .iter()
            .filter(|it| it.main_figures().next().is_some()),
    );
    if compared.is_empty() {
        return uncompared(&points[0], rounds);
    }
    let differing = Vec::from_iter(compared.iter().filter_map(|point| {
        let significant = point
            .main_figures()
            .filter(|(_, it)| matches!(it.difference, Difference::Higher | Difference::Lower));
        let (figure, _) = significant.min_by(|a, b| largest_first(a.0, b.0))?;
        Some((*point, figure))
    }));
    let Some((point, figure)) = differing.iter().min_by(|a, b| largest_first(a.1, b.1)) else {
        let figures = Vec::from_iter(compared.iter().flat_map(|it| it.main_figures()));
        let names =
            Vec::from_iter(compared[0].main_figures().map(|(it, _)| it.name.as_str())).join(" or ");
        return match figures
            .iter()
            .any(|(_, it)| it.difference == Difference::TooFewRounds)
        {
            true => format!("With {rounds}, it is too early to tell whether {names} differs"),
            false => format!("After {rounds}, no difference in {names} exceeds the noise"),
        };
    };
    let baseline = points
        .iter()
        .find(|it| Some(&it.name) == point.baseline.as_ref());
    let base = baseline.and_then(|it| it.figure(&figure.name));
    let finding = format!(
        "{} is {} in {} than in {}, {} against {}",
        figure.name,
        figure.difference.map_or("", Difference::name),
        point.name,
        baseline.map_or("its baseline", |it| &it.name),
        quantity(figure.median, figure.unit),
        base.map_or("?".into(), |it| quantity(it.median, it.unit)),
    );
    let confidence = percent(summary.confidence);
    match compared.len() {
        1 => format!("After {rounds}, {finding}, with {confidence} confidence"),
        all => format!(
            "After {rounds}, {} of {all} points differ from their baselines with {confidence} confidence; the largest difference is that {finding}",
            differing.len()
        ),
    }
}

/// By the factor between a figure and its baseline's, in either direction.
fn largest_first(a: &Statistic, b: &Statistic) -> Ordering {
    let size = |figure: &Statistic| figure.ratio.map_or(f64::INFINITY, |ratio| ratio.ln().abs());
    size(b).total_cmp(&size(a))
}

fn uncompared(point: &Point, rounds: &str) -> String {
    let names = tables::main_figures(&point.runs[0]);
    match names
        .iter()
        .find_map(|name| point.figure(name).filter(|it| it.supported))
    {
        Some(figure) => format!(
            "Over {rounds} of {}, the median of {} is {}, with a range of {}",
            point.name,
            figure.name,
            quantity(figure.median, figure.unit),
            figure.range()
        ),
        None => format!("{} measured too little for a result", point.name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::summary::Looks;
    use crate::report::tests::report;
    use serde_json::json;

    /// Runs two clusters with these median latencies until the sweep ends, or for the given rounds.
    fn sweep(medians_us: [u64; 2], rounds: Option<usize>) -> Summary {
        sweep_with_tails(medians_us, [1, 1], rounds)
    }

    /// Each cluster's higher percentiles are so many times its median.
    fn sweep_with_tails(medians_us: [u64; 2], tails: [u64; 2], rounds: Option<usize>) -> Summary {
        let point =
            |name: &str, baseline| Point::new(name.into(), name.into(), String::new(), baseline);
        let (mut points, mut looks) = (vec![point("old", None), point("new", Some(0))], None);
        for round in 1..=rounds.unwrap_or(usize::MAX) {
            for (index, point) in points.iter_mut().enumerate() {
                let us = medians_us[index] + 40 * ((round + index) % 4) as u64;
                let tail = us * tails[index];
                point.runs.push(report(json!({"latency_us": {"produce": {
                    "count": 5000, "mean": 0.0, "p50": us, "p90": tail, "p99": tail, "p99_9": tail, "p99_99": tail, "max": tail,
                }}})));
            }
            if rounds.is_none()
                && (looks.get_or_insert_with(|| Looks::plan(&mut points)))
                    .is_over(&mut points, round)
            {
                break;
            }
        }
        Summary::new(String::new(), points, None, looks).unwrap()
    }

    #[test]
    fn default_sweep_decides_a_clear_difference_and_stops() {
        let summary = sweep([41_000, 1140], None);
        assert_eq!(
            summary.verdict,
            "After 6 rounds, produce p50 is lower in new than in old, 1.22 ms against 41.1 ms, with 95 % confidence."
        );
        // Both have one throughput.
        assert!(!summary.html().contains("Latency against throughput"));
    }

    #[test]
    fn far_worse_tail_outweighs_a_slightly_better_median() {
        let verdict = sweep_with_tails([1400, 1100], [1, 40], None).verdict;
        assert!(
            verdict.contains("produce p99 is higher in new than in old"),
            "{verdict}"
        );
    }

    #[test]
    fn verdict_on_a_rate_says_when_the_disks_may_not_take_it() {
        let verdict = |changes| {
            let mut point = Point::new("old".into(), "old".into(), String::new(), None);
            point.runs.push(report(changes));
            Summary::new(String::new(), vec![point], None, None)
                .unwrap()
                .verdict
        };
        assert!(!verdict(json!({})).contains("disk"));
        assert!(verdict(json!({"target_rate": null})).ends_with("not all disks were watched."));
        let behind = json!({"writeback": {"log_dirs": [
            {"appended_bytes_per_second": 5e6, "speed_bytes_per_second": 4e6},
        ]}});
        assert!(verdict(behind).ends_with("but a disk fell behind in old."));
    }

    #[test]
    fn equal_systems_and_too_few_rounds_claim_nothing() {
        assert_eq!(
            sweep([1200; 2], None).verdict,
            "After 6 rounds, no difference in produce p50 or produce p99 exceeds the noise."
        );
        assert!(
            sweep([41_000, 1200], Some(3))
                .verdict
                .starts_with("With 3 rounds, it is too early")
        );
    }
}
