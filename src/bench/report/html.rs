//! The HTML report of one run, or of several overlaid: one file without scripts or external resources.

use super::chart::{Axis, Band, Chart, Layers, Scale, Series};
use super::percentile::{MAX, P50, P99, Percentile};
use super::tables::{self, Table};
use super::{
    BrokerStages, Interval, Phase, Report, causes, distribution, stages, verdict, waterfall,
    workers,
};
use crate::Properties;
use crate::causes::Cohorts;
use crate::sample::Metric;
use crate::units::{count, micros, percent, seconds, short};

pub(super) const LATENCY: Axis = (Scale::Logarithmic, micros);
const RECORDS: Axis = (Scale::Linear, short);
const GREY: usize = 4;

pub(super) fn render(runs: &[Report]) -> String {
    let names: Vec<&str> = runs
        .iter()
        .map(|run| {
            if run.name.is_empty() {
                "Benchmark"
            } else {
                &run.name
            }
        })
        .collect();
    let mut heading = String::new();
    for run in runs {
        let name = if runs.len() > 1 {
            format!("<b>{}</b>: ", escape(&run.name))
        } else {
            String::new()
        };
        heading += &format!(
            "<p>{name}{} · {}</p>",
            escape(&tables::description(run)),
            date(run)
        );
        heading.extend(tables::platform(run).map(|line| element("p", &line)));
    }
    let notes = notes(tables::warnings(runs));
    let mut body = match runs {
        [run] => grid(&distribution::cards(run)) + &tiles(run) + &notes + &causes_section(run),
        _ => {
            let named = runs.iter().map(|run| (run.name.as_str(), run));
            let histograms = distribution::overlay(distribution::shown_metric(&runs[0]), named);
            let title = |run: &Report| format!("Latency over time: {}", run.name);
            grid(&(histograms + &distribution::heat_maps(runs, &title)))
                + &notes
                + &section(
                    "Results",
                    &format!(
                        "Ratios are relative to the first run. {}",
                        tables::SINGLE_RUNS
                    ),
                    &(table(&tables::comparison(runs)) + &text_table(&tables::differences(runs))),
                )
        }
    };
    body += &percentiles(runs);
    body += &match runs {
        [run] => {
            stage_sections(run)
                + &timeline(run)
                + &section(
                    "Search for the highest rate",
                    "The rates in the order in which they were tried.",
                    &prose_table(&tables::trials(run)),
                )
                + &section(
                    "Workers",
                    "Each worker's records in the measurement, and the bound on the error of its clock.",
                    &table(&workers::table(run)),
                )
        }
        _ => overlaid_timelines(runs),
    };
    let brokers = runs.iter().flat_map(|run| {
        run.brokers
            .iter()
            .map(|broker| broker_stages(broker, (runs.len() > 1).then_some(&run.name)))
    });
    body += &section(
        "Broker time by stage",
        "Measured inside the broker, for all of its clients. The bars show p50 and p99.",
        &brokers.collect::<String>(),
    );
    let setup = setup(&Vec::from_iter(runs));
    body += &section(
        "Setup",
        if runs.len() > 1 {
            "What all runs have in common."
        } else {
            "Settings have the names of their flags."
        },
        &setup,
    );
    let verdict = match runs {
        [run] => verdict::of_run(run),
        _ => verdict::of_comparison(runs),
    };
    page(&names.join(" vs. "), &verdict, &heading, &body)
}

/// `heading` and `body` are HTML.
pub(super) fn page(title: &str, verdict: &str, heading: &str, body: &str) -> String {
    let (title, verdict) = (escape(title), escape(&bind_units(verdict)));
    format!(
        "<!doctype html>\n<html lang='en'><head><meta charset='utf-8'>\n\
         <meta name='viewport' content='width=device-width, initial-scale=1'>\n\
         <meta http-equiv='Content-Security-Policy' content=\"default-src 'none'; style-src 'unsafe-inline'\">\n\
         <title>{title} · millstream bench</title>\n<style>\n{}</style></head>\n<body><main>\n\
         <header><p>millstream bench · <b>{title}</b></p><h1>{verdict}</h1>{heading}</header>\n{body}</main></body></html>\n",
        include_str!("style.css")
    )
}

pub(super) fn date(run: &Report) -> String {
    let date = jiff::Timestamp::from_millisecond(run.started_at_ms).unwrap_or_default();
    date.strftime("%F %R UTC").to_string()
}

pub(super) fn notes(warnings: impl Iterator<Item = String>) -> String {
    let items: String = warnings.map(|warning| element("li", &warning)).collect();
    if items.is_empty() {
        return items;
    }
    format!("<ul class='notes'>{items}</ul>\n")
}

pub(super) fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('\'', "&#39;")
        .replace('"', "&quot;")
}

/// Keeps a number and its unit on one line.
fn bind_units(text: &str) -> String {
    let mut bound = String::new();
    for word in text.split(' ') {
        let unit = word
            .trim_end_matches([',', '.', ';', ')'])
            .trim_end_matches("/s");
        let is_unit = ["µs", "ms", "s", "%", "B", "kB", "MB", "GB"].contains(&unit);
        match bound.chars().next_back() {
            Some('0'..='9') if is_unit => bound.push('\u{a0}'),
            Some(_) => bound.push(' '),
            None => {}
        }
        bound += word;
    }
    bound
}

pub(super) fn element(tag: &str, text: &str) -> String {
    format!("<{tag}>{}</{tag}>", escape(text))
}

/// Nothing if there are no cards.
pub(super) fn section(title: &str, introduction: &str, cards: &str) -> String {
    if cards.is_empty() {
        return String::new();
    }
    format!(
        "<section>{}{}{}</section>\n",
        element("h2", title),
        element("p", introduction),
        grid(cards)
    )
}

pub(super) fn grid(cards: &str) -> String {
    format!("<div class='grid'>\n{cards}</div>\n")
}

fn header_cells(header: &[String]) -> String {
    header.iter().map(|cell| element("th", cell)).collect()
}

/// Each cell carries the title of its column, which a narrow screen shows in place of the header.
fn cells(header: &[String], row: &[String]) -> String {
    let cells = header.iter().zip(row);
    String::from_iter(
        cells.map(|(title, cell)| {
            format!("<td data-title='{}'>{}</td>", escape(title), escape(cell))
        }),
    )
}

/// A table of figures. Nothing if there is only a header.
pub(super) fn table(table: &Table) -> String {
    let is_broad = table.first().is_some_and(|header| header.len() > 3);
    table_card("", if is_broad { "broad" } else { "" }, table)
}

/// A table whose cells may be any text.
pub(super) fn text_table(table: &Table) -> String {
    table_card("", "broad text", table)
}

/// A table whose last column has sentences.
fn prose_table(table: &Table) -> String {
    table_card("", "broad prose", table)
}

/// `class` is one of the style sheet.
pub(super) fn table_card(title: &str, class: &str, table: &Table) -> String {
    let [header, rows @ ..] = &table[..] else {
        return String::new();
    };
    if rows.is_empty() {
        return String::new();
    }
    let rows: Vec<String> = rows.iter().map(|row| cells(header, row)).collect();
    let title = if title.is_empty() {
        String::new()
    } else {
        element("h3", title)
    };
    format!(
        "<div class='card wide'>{title}<table class='{class}'><thead><tr>{}<tbody><tr>{}</table></div>\n",
        header_cells(header),
        rows.join("\n<tr>")
    )
}

fn tiles(run: &Report) -> String {
    let mut tiles = tables::headlines(run);
    let latencies = run
        .latency_us
        .iter()
        .filter(|(metric, _)| **metric != Metric::GeneratorDelay)
        .map(|(metric, latency)| {
            [
                format!("{} {}", metric.name(), P99.name_for(latency.count)),
                micros(latency.p99 as f64),
                format!("p50 {}, max {}", P50.text(latency), MAX.text(latency)),
            ]
        });
    let rates = tiles
        .iter()
        .rposition(|[_, value, _]| {
            value.ends_with("records/s") || value.ends_with("transactions/s")
        })
        .map_or(0, |last| last + 1);
    tiles.splice(rates..rates, latencies);
    let mut html = String::from("<div class='tiles'>");
    for [label, value, detail] in &tiles {
        let (number, unit) = value.split_once(' ').unwrap_or((value, ""));
        html += &format!(
            "<div class='card tile'>{}{} {}{}</div>\n",
            element("p", label),
            element("b", number),
            escape(unit),
            element("p", &bind_units(detail))
        );
    }
    html + "</div>\n"
}

/// The name of a percentile, such as `p99.9`.
pub fn percentile_label(percentile: f64) -> String {
    let decimals = (1.5 - (100.0 - percentile).max(1e-10).log10()).max(1.0) as usize;
    match format!("{percentile:.decimals$}")
        .trim_end_matches('0')
        .trim_end_matches('.')
    {
        "0" => "min".into(),
        digits => format!("p{digits}"),
    }
}

pub(super) fn curve(run: &Report, metric: Metric, label: &str, colour: usize) -> Series {
    let points = run
        .percentiles_us
        .get(&metric)
        .into_iter()
        .flatten()
        .map(|(percentile, us)| (*percentile, *us as f64));
    Series::new(label, colour, "", points)
}

pub(super) fn percentile_chart(title: &str, series: Vec<Series>) -> String {
    Chart {
        title,
        is_wide: true,
        x: (Scale::Nines, percentile_label),
        y: LATENCY,
        bands: &[],
        series,
    }
    .render()
}

fn percentiles(runs: &[Report]) -> String {
    let mut metrics = tables::cluster_metrics(runs);
    let cards = if let [run] = runs {
        let series = metrics
            .iter()
            .map(|metric| curve(run, *metric, metric.name(), *metric as usize))
            .collect();
        metrics.extend(run.latency_us.keys());
        percentile_chart("Latency by percentile", series) + &table(&tables::latencies(run))
    } else {
        let charts = metrics.iter().map(|metric| {
            let series = runs
                .iter()
                .enumerate()
                .map(|(index, run)| curve(run, *metric, &run.name, index));
            percentile_chart(
                &format!("{} latency by percentile", metric.name()),
                series.collect(),
            )
        });
        charts.collect()
    };
    let definitions: Vec<String> = metrics
        .iter()
        .map(|metric| format!("{} is {}", metric.name(), metric.definition()))
        .collect();
    section(
        "Latency",
        &format!(
            "Of the measurement, without the warm-up: {}.",
            definitions.join("; ")
        ),
        &cards,
    )
}

fn time_chart(title: &str, y: Axis, bands: &[Band], series: Vec<Series>) -> String {
    Chart {
        title,
        is_wide: false,
        x: (Scale::Linear, seconds),
        y,
        bands,
        series,
    }
    .render()
}

pub(super) fn bands(run: &Report) -> Vec<Band> {
    let phases = run
        .intervals
        .chunk_by(|a, b| a.phase == b.phase)
        .filter(|phase| phase[0].phase != Phase::Measure);
    phases
        .map(|phase| Band {
            label: phase[0].phase.name(),
            from: phase[0].end_seconds - phase[0].seconds,
            to: phase[phase.len() - 1].end_seconds,
        })
        .collect()
}

/// The tables of causes, and the latency of each second above the stalls.
fn causes_section(run: &Report) -> String {
    let intervals = run.intervals.iter().chain(&run.overtime);
    let mut series = Vec::new();
    for metric in Cohorts::METRICS {
        for (Percentile { name, value, .. }, stroke) in [(P99, ""), (MAX, "faint")] {
            let points = intervals.clone().map(|interval| {
                let latency = interval.latency_us.get(&metric);
                (interval.end_seconds, latency.map(|it| value(it) as f64))
            });
            let label = format!("{} {name}", metric.name());
            series.push(Series::with_gaps(&label, metric as usize, stroke, points));
        }
    }
    series.push(distribution::waiting(run));
    let chart = Chart {
        title: "Latency and stalls",
        is_wide: true,
        x: (Scale::Linear, seconds),
        y: LATENCY,
        bands: &bands(run),
        series,
    };
    let cards = [
        table(&causes::tail_table(run)),
        prose_table(&causes::outage_table(run)),
        chart.render_with(&Layers {
            lanes: &causes::lanes(run),
            ..Layers::default()
        }),
        prose_table(&causes::worst_seconds_table(run)),
    ];
    section("Causes", causes::DEFINITION, &cards.concat())
        + &notes(run.causes.notes.iter().cloned())
}

fn stage_sections(run: &Report) -> String {
    let cards = stages::chart(run) + &table(&stages::table(run));
    section("Stages", stages::DEFINITION, &cards)
        + &section(
            "Slowest records",
            waterfall::DEFINITION,
            &waterfall::cards(run),
        )
}

fn timeline(run: &Report) -> String {
    let bands = bands(run);
    let series = |label: &str, colour, stroke, value: &dyn Fn(&Interval) -> Option<f64>| {
        let points = run
            .intervals
            .iter()
            .map(|interval| (interval.end_seconds, value(interval)));
        Series::with_gaps(label, colour, stroke, points)
    };
    let rates = vec![
        series("target", GREY, "faint", &|interval| interval.target_rate),
        series("produced", 0, "", &|interval| {
            (run.delivery.acknowledged > 0).then_some(interval.produced_per_second)
        }),
        series("consumed", 1, "dashed", &|interval| {
            (run.delivery.consumed > 0).then_some(interval.consumed_per_second)
        }),
    ];
    let mut cards = time_chart("Records per second", RECORDS, &bands, rates);
    let cpu = series("busiest thread", GREY, "", &|interval| {
        Some(interval.generator_busy)
    });
    cards += &time_chart(
        "Generator running or waiting for a core",
        (Scale::Linear, percent),
        &bands,
        vec![cpu],
    );
    for metric in tables::cluster_metrics(std::slice::from_ref(run)) {
        let lines = [(P50, "dashed"), (P99, ""), (MAX, "faint")].map(
            |(Percentile { name, value, .. }, stroke)| {
                series(name, metric as usize, stroke, &|interval| {
                    Some(value(interval.latency_us.get(&metric)?) as f64)
                })
            },
        );
        let mut lines = Vec::from(lines);
        if metric == distribution::shown_metric(run) {
            lines.push(distribution::waiting(run));
        }
        cards += &time_chart(
            &format!("{} latency", metric.name()),
            LATENCY,
            &bands,
            lines,
        );
    }
    if run
        .intervals
        .iter()
        .any(|interval| interval.backlog_records as f64 > interval.produced_per_second / 10.0)
    {
        let lag = series("records", 1, "", &|interval| {
            Some(interval.backlog_records as f64)
        });
        cards += &time_chart("Consumer lag", RECORDS, &bands, vec![lag]);
    }
    section(
        "Over time",
        "Each point covers what completed in the second before it. Point at a line for its values.",
        &cards,
    )
}

fn overlaid_timelines(runs: &[Report]) -> String {
    let chart = |title: &str, y, value: &dyn Fn(&Report, &Interval) -> Option<f64>| {
        let series = runs.iter().enumerate().map(|(colour, run)| {
            let measured = || {
                run.intervals
                    .iter()
                    .filter(|interval| interval.phase.is_measured())
            };
            let start = measured()
                .next()
                .map_or(0.0, |first| first.end_seconds - first.seconds);
            let points =
                measured().map(|interval| (interval.end_seconds - start, value(run, interval)));
            Series::with_gaps(&run.name, colour, "", points)
        });
        time_chart(title, y, &[], series.collect())
    };
    let mut cards = chart("Records produced per second", RECORDS, &|run, interval| {
        (run.produced.records > 0).then_some(interval.produced_per_second)
    });
    cards += &chart("Records consumed per second", RECORDS, &|run, interval| {
        (run.consumed.records > 0).then_some(interval.consumed_per_second)
    });
    for metric in tables::cluster_metrics(runs) {
        cards += &chart(
            &format!("{} p99", metric.name()),
            LATENCY,
            &|_, interval| Some(interval.latency_us.get(&metric)?.p99 as f64),
        );
    }
    section(
        "Over time",
        "Aligned at the start of each run's measurement.",
        &cards,
    )
}

fn broker_stages(broker: &BrokerStages, run: Option<&String>) -> String {
    let of_run = run.map(|name| format!(" of {name}")).unwrap_or_default();
    let title = format!("broker {}{of_run}", broker.node);
    let busy: Vec<String> = broker.shards_busy.iter().copied().map(percent).collect();
    let header = tables::row("Stage", ["per second", "p50", "p99", "max", ""]);
    let mut html = format!(
        "<div class='card wide'>{}<p>Shards busy: {}</p><table class='broad'><thead><tr>{}<tbody>",
        element("h3", &title),
        busy.join(", "),
        header_cells(&header)
    );
    // A fetch that waits for records is idle, and would dwarf the stages that are work.
    let is_work = |name: &str| name != "fetch_wait";
    let longest = broker
        .stages
        .iter()
        .filter(|stage| is_work(&stage.stage))
        .map(|stage| stage.p99_us)
        .fold(1.0, f64::max);
    for stage in broker.stages.iter().filter(|stage| stage.per_second >= 0.5) {
        let name = if stage.class.is_empty() {
            stage.stage.clone()
        } else {
            format!("{} ({})", stage.stage, stage.class)
        };
        let row = tables::row(
            &name,
            [
                count(stage.per_second),
                micros(stage.p50_us),
                micros(stage.p99_us),
                micros(stage.max_us),
            ],
        );
        let definition = element("small", stage_definition(&stage.stage));
        html += &format!(
            "\n<tr><td>{}{definition}{}<td class='span'>",
            escape(&name),
            cells(&header[1..], &row[1..])
        );
        if is_work(&stage.stage) {
            let [p50, p99] = [stage.p50_us, stage.p99_us].map(|us| us / longest * 100.0);
            html += &format!(
                "<div class='bar'><i class='faint' style='width:{p99:.1}%'></i><i style='width:{p50:.1}%'></i></div>"
            );
        }
    }
    html + "</table></div>\n"
}

fn stage_definition(stage: &str) -> &'static str {
    match stage {
        "queue" => "from arrival to the handler",
        "crc" => "validating a record set (sampled)",
        "append" => "one write to a partition",
        "acknowledge" => "from the append to the commit",
        "fetch_wait" => "waiting for records",
        "send" => "writing the response",
        "throttle" => "delayed by a quota",
        _ => "",
    }
}

pub(super) fn setup(runs: &[&Report]) -> String {
    facts("Settings", runs, |run| &run.settings)
        + &facts("Cluster, and the generator's machine", runs, |run| {
            &run.machine
        })
        + &facts("Broker settings other than defaults", runs, |run| {
            &run.broker_settings.configured
        })
}

/// The entries that are equal in all runs, if any.
fn facts(title: &str, runs: &[&Report], of: fn(&Report) -> &Properties) -> String {
    let mut html = String::new();
    for (name, value) in of(runs[0]) {
        if runs.iter().all(|run| of(run).get(name) == Some(value)) {
            html += &format!(
                "<div>{}{}</div>\n",
                element("dt", name),
                element("dd", value)
            );
        }
    }
    if html.is_empty() {
        return html;
    }
    format!(
        "<div class='card wide'>{}<dl>{html}</dl></div>\n",
        element("h3", title)
    )
}
