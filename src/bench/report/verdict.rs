//! The one sentence with which a report begins. It states the worst that happened, and claims no more than was watched.

use super::distribution::shown_metric;
use super::percentile::{P50, P99};
use super::tables::Figure;
use super::{Limit, Report, causes, tables, warnings};
use crate::disks::Doubt;
use crate::growth::Queue;
use crate::units::{brokers, bytes_per_second, frequency, micros, percent, plural};

/// A cause is named if it has this share of a tail that is so many times as slow as the median.
const NAMED_SHARE: f64 = 0.5;
const NOTABLE_TAIL: u64 = 3;

pub(super) fn of_run(run: &Report) -> String {
    let subject = tables::release(run).unwrap_or_else(|| "The cluster".into());
    let (load, latency) = (load(run), latency(run));
    if let Some(reason) = &run.partial {
        return format!(
            "This run is partial ({reason}): until it ended, it reached {load}{latency}."
        );
    }
    if run.lost_records() > 0 {
        let lost = plural(run.lost_records() as usize, "acknowledged record");
        return format!("{subject} did not deliver {lost}, at {load}.");
    }
    if !run.trials.is_empty() {
        return of_search(run, &subject);
    }
    let Some(target) = run.target_rate.map(frequency) else {
        return match run.produced.records {
            0 => format!("{subject} served {load}{latency}."),
            _ => format!("{subject} took {load} in a closed loop{}.", caveat(run)),
        };
    };
    if let Some((disk, _)) = run.writeback.behind() {
        return format!(
            "{subject} did not sustain {target} records/s: {}.",
            disk.evidence()
        );
    }
    if let Some(queue) = run.growing {
        let who = queue.who();
        return format!(
            "{subject} did not sustain {target} records/s: {who} fell behind, and reached {load}."
        );
    }
    let (caveat, cause) = (caveat(run), remark(run).unwrap_or_default());
    let verb = if caveat.is_empty() {
        "sustained"
    } else {
        "kept up with"
    };
    format!("{subject} {verb} {target} records/s{latency}{caveat}{cause}.")
}

/// Of single runs, whose noise is unknown. It names the main figure in which they differ most.
pub(super) fn of_comparison(runs: &[Report]) -> String {
    let (figures, names) = (tables::figures(runs), tables::main_figures(&runs[0]));
    let main = figures.iter().filter(|it| names.contains(&it.name));
    let widest = main.reduce(|best, it| if spread(it) > spread(best) { it } else { best });
    let Some(figure) = widest else {
        return "These runs have no main figure in common.".into();
    };
    let values = runs.iter().zip(&figure.values).map(|(run, value)| {
        let value = value.map_or("unknown".into(), |it| tables::quantity(it, figure.unit));
        format!("{value} in {}", run.name)
    });
    format!(
        "The figure for {} is {}, but single runs cannot tell a difference from noise.",
        figure.name,
        Vec::from_iter(values).join(" and ")
    )
}

/// The ratio of a figure's highest value to its lowest, or 0 if a run has too few samples for it.
fn spread(figure: &Figure) -> f64 {
    if figure.supported.contains(&false) {
        return 0.0;
    }
    let values = figure.values.iter().flatten().copied();
    values.clone().fold(0.0, f64::max) / values.fold(f64::INFINITY, f64::min).max(f64::MIN_POSITIVE)
}

fn of_search(run: &Report, subject: &str) -> String {
    let Some(rate) = run.max_rate.map(frequency) else {
        return format!("{subject} held none of the rates that were tried for the whole duration.");
    };
    let limit = match (run.limited_by, &run.bottleneck) {
        (Some(Limit::Quota), _) => {
            return format!(
                "The highest rate is unknown, because a quota ended the search at {rate} records/s."
            );
        }
        (_, Some(bottleneck)) => bottleneck.clause(),
        (_, None) => "",
    };
    let (bytes, caveat) = (bytes_per_second(run.produced.bytes_per_second), caveat(run));
    let verb = if caveat.is_empty() {
        "sustained"
    } else {
        "kept up with"
    };
    format!(
        "{subject} {verb} {rate} records/s ({bytes}){}{caveat}; {limit}.",
        latency(run)
    )
}

/// What completed, of the side that had less.
fn load(run: &Report) -> String {
    let is_consumed = run.produced.records == 0 || run.growing == Some(Queue::Consumers);
    let side = if is_consumed {
        &run.consumed
    } else {
        &run.produced
    };
    let (records, bytes) = (
        frequency(side.records_per_second),
        bytes_per_second(side.bytes_per_second),
    );
    format!("{records} records/s ({bytes})")
}

fn latency(run: &Report) -> String {
    let metric = shown_metric(run);
    let Some(latency) = run.latency_us.get(&metric) else {
        return String::new();
    };
    let [median, tail] = [P50, P99].map(|it| micros((it.value)(latency) as f64));
    let (metric, name) = (metric.name(), P99.name_for(latency.count));
    format!(", with a median {metric} latency of {median} and a {name} of {tail}")
}

/// Empty if all replicas and their disks are known to have kept up.
fn caveat(run: &Report) -> String {
    let caveat = match run.writeback.doubt() {
        Some(Doubt::Behind) => ", which is more than its disks write",
        _ if !run.out_of_sync_brokers.is_empty() => {
            return format!(
                ", but with {} out of sync",
                brokers(&run.out_of_sync_brokers)
            );
        }
        Some(Doubt::Unused) => ", but none of that reached its segments",
        Some(Doubt::Backlog) => ", but a disk had a backlog at the end",
        Some(Doubt::Unwatched) => ", but its disks were not watched",
        Some(Doubt::PartlyWatched) => ", but not all of its disks were watched",
        Some(Doubt::HardlyUsed) => ", but most of that stayed in the page cache",
        None if run.unwatched_followers => ", but its followers were not watched",
        None => "",
    };
    caveat.into()
}

/// What has spared the consumers work, or else what explains the latencies, if one thing does.
fn remark(run: &Report) -> Option<String> {
    if run.delivery.deleted_unread > 0 {
        let deleted = plural(run.delivery.deleted_unread as usize, "record");
        return Some(format!("; retention deleted {deleted} unread"));
    }
    if warnings::drift(run).is_some() {
        return Some("; the latency was still falling".into());
    }
    let metric = shown_metric(run);
    let (latency, first) = (
        run.latency_us.get(&metric)?,
        run.causes.tail.get(&metric)?.first()?,
    );
    let is_notable = first.source.is_some()
        && first.share >= NAMED_SHARE
        && latency.p99 >= NOTABLE_TAIL * latency.p50;
    let (share, cause) = (percent(first.share), causes::label(first));
    is_notable.then(|| format!("; {share} of the tail has one cause ({cause})"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::tests::{latency as latency_json, report, second};
    use serde_json::{Value, json};

    fn verdict(changes: Value) -> String {
        of_run(&report(changes))
    }

    fn disk(speed: Option<f64>, kept_up: bool) -> Value {
        json!({"writeback": {"log_dirs": [{
            "node": 1, "path": "/data", "appended_bytes_per_second": 5e6, "written_bytes_per_second": 4e6,
            "speed_bytes_per_second": speed, "kept_up": kept_up,
        }]}})
    }

    #[test]
    fn load_is_called_sustained_only_if_the_disks_were_seen_to_keep_up() {
        assert_eq!(
            verdict(disk(None, true)),
            "Millstream 0.1.6 sustained 5,000 records/s, with a median produce latency of 800 µs and a p99 of 9 ms."
        );
        assert_eq!(
            verdict(disk(Some(4e6), false)),
            "Millstream 0.1.6 did not sustain 5,000 records/s: the disk of broker 1 (/data) writes 4 MB/s, and was given 5 MB/s."
        );
        let mut degraded = disk(None, true);
        degraded["out_of_sync_brokers"] = json!([3]);
        assert!(verdict(degraded).ends_with("but with broker 3 out of sync."));
        let mut unawaited = disk(None, true);
        unawaited["unwatched_followers"] = json!(true);
        assert!(verdict(unawaited).ends_with("but its followers were not watched."));
        let unwatched = verdict(json!({}));
        assert!(
            unwatched.contains("kept up with 5,000") && unwatched.ends_with("were not watched.")
        );
    }

    #[test]
    fn comparison_names_the_main_figure_that_differs_most() {
        let headline = |count: u64, [p50, p99]: [u64; 2]| {
            let mut latency = latency_json(count);
            (latency["p50"], latency["p99"]) = (json!(p50), json!(p99));
            let paused = json!({"name": "paused", "latency_us": {"produce": latency}});
            of_comparison(&[report(json!({})), report(paused)])
        };
        assert_eq!(
            headline(50_000, [700, 279_000]),
            "The figure for produce p99 is 9 ms in run and 279 ms in paused, but single runs cannot tell a difference from noise."
        );
        assert!(headline(50_000, [200, 10_000]).contains("produce p50"));
        assert!(headline(30, [700, 279_000]).contains("produce p50"));
    }

    #[test]
    fn latency_that_falls_throughout_is_named() {
        let seconds = (1..=9_u64).map(|end| {
            let mut latency = latency_json(1000);
            latency["p50"] = json!(300_000 - 30_000 * end);
            second(end as f64, &json!({"produce": latency}))
        });
        let falling = verdict(json!({"intervals": Vec::from_iter(seconds)}));
        assert!(falling.ends_with("still falling."), "{falling}");
    }

    #[test]
    fn worst_finding_comes_first() {
        let delivery = |missing, deleted| {
            json!({"growing": "producers", "delivery": {
                "acknowledged": 9, "consumed": 0, "missing": missing, "deleted_unread": deleted, "unsent": 0, "retries": 0,
            }})
        };
        assert!(verdict(delivery(9, 2)).contains("did not deliver 7 acknowledged records"));
        assert!(verdict(delivery(9, 9)).contains("the producers fell behind"));
        let mut deleted = delivery(9, 9);
        deleted["growing"] = Value::Null;
        assert!(verdict(deleted).ends_with("retention deleted 9 records unread."));
        assert!(
            verdict(json!({"partial": "interrupted"}))
                .starts_with("This run is partial (interrupted)")
        );
        let tail = json!({"causes": {"tail": {"produce": [{"source": "broker", "cause": "outage", "share": 0.97}]}}});
        assert!(
            verdict(tail)
                .ends_with("97 % of the tail has one cause (broker: down, or replaced as leader).")
        );
    }
}
