//! The plots of a report, as SVG files.

use crate::long_running::Warming;
use crate::results::{CaseResult, Quantity, Summary};
use millstream_bench::internal::requests::Slice;
use millstream_bench::internal::{
    Axis, Chart, Metric, Scale, Series, bytes, micros, percentile_label, seconds, short,
    svg_document,
};

const TIME: Axis = (Scale::Linear, seconds);
const LATENCY: Axis = (Scale::Logarithmic, micros);
const AMOUNT: Axis = (Scale::Linear, short);
/// The systems with a colour of their own, in the order of the style sheet. Any other has the next one.
const COLOURS: [&str; 7] = [
    "millstream",
    "kafka",
    "millstream-b",
    "millstream-one",
    "limit",
    "",
    "kafka-one",
];
const EVENT_COLOUR: usize = 5;

fn colour(system: &str) -> usize {
    COLOURS
        .iter()
        .position(|name| *name == system)
        .unwrap_or(COLOURS.len())
}

fn chart(title: &str, x: Axis, y: Axis, series: Vec<Series>) -> Chart<'_> {
    Chart {
        title,
        is_wide: true,
        x,
        y,
        bands: &[],
        series,
    }
}

/// Latency by percentile, over all rounds.
pub fn latency(result: &CaseResult) -> String {
    let (primary, mut series) = (result.case.metrics().0, Vec::new());
    for runs in &result.systems {
        let latencies = runs.latencies();
        for (metric, suffix, stroke) in [
            (primary, "", ""),
            (Metric::EndToEnd, " end to end", "dashed"),
        ] {
            let Some(histogram) = latencies.get(metric) else {
                continue;
            };
            // As many nines as the count supports.
            let nines = (histogram.len() as f64).log10().min(6.0);
            let quantiles =
                (0..=100).map(|step| 1.0 - 10f64.powf(-nines * f64::from(step) / 100.0));
            let points = quantiles.map(|quantile| {
                (
                    quantile * 100.0,
                    histogram.value_at_quantile(quantile) as f64 / 1e3,
                )
            });
            series.push(Series::new(
                &format!("{}{suffix}", runs.system),
                colour(&runs.system),
                stroke,
                points,
            ));
        }
    }
    let title = format!("{}: {} latency", result.case.title, primary.name());
    svg_document([chart(
        &title,
        (Scale::Nines, percentile_label),
        LATENCY,
        series,
    )])
}

/// Throughput and CPU time by the size of a request.
pub fn by_size(title: &str, results: &[&CaseResult]) -> String {
    let all = results.iter().flat_map(|result| &result.systems);
    let systems = std::collections::BTreeSet::from_iter(all.map(|runs| &runs.system));
    let quantities = [
        (Quantity::GigabytesPerS, "GB/s"),
        (Quantity::CpuSPerGigabyte, "CPU s/GB"),
    ];
    let titles = quantities.map(|(quantity, unit)| (quantity, format!("{title}, {unit}")));
    svg_document(titles.iter().map(|(quantity, title)| {
        let mut series = Vec::new();
        for system in &systems {
            let mut add = |suffix, stroke, value: fn(Summary) -> f64| {
                let points = results.iter().filter_map(|result| {
                    Some((
                        result.case.request_bytes()? as f64,
                        value(result.summary(system, *quantity)?),
                    ))
                });
                series.push(Series::new(
                    &format!("{system}{suffix}"),
                    colour(system),
                    stroke,
                    points,
                ));
            };
            add("", "", |summary| summary.median);
            add(", lowest", "faint", |summary| summary.min);
            add(", highest", "faint", |summary| summary.max);
        }
        chart(title, (Scale::Logarithmic, bytes), AMOUNT, series)
    }))
}

/// Latency and throughput by slice, with the events, for the last round of each system.
pub fn over_time(result: &CaseResult) -> String {
    let has_tails = result.case.load().is_some_and(|load| load.tails > 0);
    let metric = if has_tails {
        Metric::EndToEnd
    } else {
        result.case.metrics().0
    };
    let mut charts = Vec::new();
    for runs in &result.systems {
        let Some(outcome) = runs.outcomes().last() else {
            continue;
        };
        // A short last slice would look like a drop.
        let whole = (outcome.seconds / outcome.slice_s).round().max(1.0) as usize;
        let middles = (0..whole).map(|index| (index as f64 + 0.5) * outcome.slice_s);
        let slices = || middles.clone().zip(&outcome.slices);
        let percentile = |(label, stroke, quantile)| {
            let us = |slice: &Slice| {
                Some(slice.latencies.get(metric)?.value_at_quantile(quantile) as f64 / 1e3)
            };
            Series::new(
                label,
                colour(&runs.system),
                stroke,
                slices().filter_map(|(at, slice)| Some((at, us(slice)?))),
            )
        };
        let latencies = [
            ("p50", "dashed", 0.5),
            ("p99", "", 0.99),
            ("max", "faint", 1.0),
        ]
        .map(percentile);
        let rate = |label, colour, bytes: fn(&Slice) -> u64| {
            let points =
                slices().map(|(at, slice)| (at, bytes(slice) as f64 / 1e6 / outcome.slice_s));
            Series::new(
                label,
                colour,
                "",
                points.filter(|_| bytes(&outcome.total) > 0),
            )
        };
        let mut rates = vec![
            rate("produced", 2, |slice| slice.produced_bytes),
            rate("drained", 6, |slice| slice.fetched_bytes),
        ];
        let top = rates
            .iter()
            .flat_map(|rate| &rate.points)
            .fold(0.0, |top, point| point.1.max(top));
        let events = outcome.events.iter();
        rates.extend(events.map(|(at, event)| {
            Series::new(event, EVENT_COLOUR, "dashed", [(*at, 0.0), (*at, top)])
        }));
        let title = format!("{}: {}, last round", result.case.title, runs.system);
        charts.push((
            format!("{title}, {} latency", metric.name()),
            LATENCY,
            latencies.into(),
        ));
        charts.push((format!("{title}, MB/s"), AMOUNT, rates));
    }
    svg_document(
        charts
            .iter_mut()
            .map(|(title, y, series)| chart(title, TIME, *y, std::mem::take(series))),
    )
}

/// Requests per second since the start of each watched broker.
pub fn since_start(title: &str, warmings: &[&Warming]) -> String {
    let watched = warmings.iter().filter(|warming| warming.is_watched);
    let series = watched.map(|warming| {
        Series::new(
            &warming.system,
            colour(&warming.system),
            "",
            warming.by_second.clone(),
        )
    });
    svg_document([chart(title, TIME, AMOUNT, series.collect())])
}
