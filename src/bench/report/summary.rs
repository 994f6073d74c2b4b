//! The result of a sweep: for each point, the medians and ranges of its rounds, compared with a baseline.

use super::chart::{Chart, Scale, Series, Whisker};
use super::html::{self, LATENCY};
use super::noise::{Difference, median};
use super::tables::{self, Figure, Table, row};
use super::{FORMAT, Report, text};
use crate::Result;
use crate::units::{plural, printable, short};
use millstream_formats::internal::ColdSort;
use serde::Serialize;
use std::collections::BTreeSet;

#[derive(Serialize)]
pub(crate) struct Summary {
    format: u32,
    name: String,
    /// Each has at least one run.
    points: Vec<Point>,
    warnings: Vec<String>,
}

/// One combination of the varied values.
#[derive(Serialize)]
pub(crate) struct Point {
    pub(crate) name: String,
    series: String,
    step: String,
    /// The name of the point that its figures are compared with.
    baseline: Option<String>,
    figures: Vec<Statistic>,
    pub(crate) runs: Vec<Report>,
}

/// One figure over the rounds that have it.
#[derive(Serialize)]
struct Statistic {
    name: String,
    unit: &'static str,
    median: f64,
    min: f64,
    max: f64,
    /// Of the median to the baseline's.
    ratio: Option<f64>,
    difference: Option<Difference>,
    #[serde(skip)]
    sorted: Vec<f64>,
    #[serde(skip)]
    is_detail: bool,
}

impl Point {
    pub(crate) fn new(name: String, series: String, step: String) -> Point {
        Point {
            name,
            series,
            step,
            baseline: None,
            figures: Vec::new(),
            runs: Vec::new(),
        }
    }

    fn figure(&self, name: &str) -> Option<&Statistic> {
        self.figures.iter().find(|figure| figure.name == name)
    }

    fn throughput(&self) -> Option<f64> {
        Some(
            self.figure("produced records")
                .or(self.figure("consumed records"))?
                .median,
        )
    }

    /// The first of each kind, with the number of rounds that have one.
    fn warnings(&self) -> Vec<String> {
        let all = Vec::from_iter(self.runs.iter().flat_map(|run| &run.warnings));
        let first = all
            .iter()
            .enumerate()
            .filter(|(at, warning)| !all[..*at].iter().any(|earlier| earlier.is_like(warning)));
        let lines = first.map(|(_, warning)| {
            let runs = self
                .runs
                .iter()
                .filter(|run| run.warnings.iter().any(|other| other.is_like(warning)));
            format!(
                "{}, in {} of {}: {}",
                self.name,
                runs.count(),
                plural(self.runs.len(), "round"),
                warning.text
            )
        });
        lines.collect()
    }
}

impl Statistic {
    fn new(
        Figure {
            name,
            unit,
            values,
            is_detail,
        }: Figure,
    ) -> Option<Statistic> {
        let mut sorted = Vec::from_iter(values.into_iter().flatten());
        sorted.cold_sort_by(f64::total_cmp);
        let (min, max) = (*sorted.first()?, *sorted.last()?);
        Some(Statistic {
            name,
            unit,
            median: median(&sorted),
            min,
            max,
            ratio: None,
            difference: None,
            sorted,
            is_detail,
        })
    }

    fn range(&self) -> String {
        let [min, max] = [self.min, self.max].map(|value| tables::quantity(value, self.unit));
        format!("{min} to {max}")
    }
}

impl Summary {
    /// The points must be ordered by step, then by series. `None` if none has a run.
    pub(crate) fn new(name: String, mut points: Vec<Point>) -> Option<Summary> {
        points.retain(|point| !point.runs.is_empty());
        let first_series = points.first()?.series.clone();
        let is_one_series = points.iter().all(|point| point.series == first_series);
        for index in 0..points.len() {
            let (earlier, rest) = points.split_at_mut(index);
            let point = &mut rest[0];
            point.figures = tables::figures(&point.runs)
                .into_iter()
                .filter_map(Statistic::new)
                .collect();
            let Some(baseline) = earlier
                .iter()
                .find(|other| is_one_series || other.step == point.step)
            else {
                continue;
            };
            point.baseline = Some(baseline.name.clone());
            for figure in &mut point.figures {
                if let Some(base) = baseline.figure(&figure.name) {
                    figure.ratio = (base.median > 0.0).then(|| figure.median / base.median);
                    figure.difference = Some(Difference::between(&figure.sorted, &base.sorted));
                }
            }
        }
        let warnings = points.iter().flat_map(Point::warnings).collect();
        Some(Summary {
            format: FORMAT,
            name,
            points,
            warnings,
        })
    }

    pub(crate) fn json(&self) -> Result<String> {
        Ok(serde_json::to_string(self)? + "\n")
    }

    /// Fails if any run does.
    pub(crate) fn verdict(&self) -> Result<()> {
        for point in &self.points {
            for (run, round) in point.runs.iter().zip(1..) {
                run.verdict()
                    .map_err(|error| format!("{}, round {round}: {error}", point.name))?;
            }
        }
        Ok(())
    }

    pub(crate) fn text(&self) -> String {
        let mut sections = vec![format!(
            "{}\n{}\n",
            printable(&self.description()),
            printable(&self.method())
        )];
        sections.extend(self.tables().iter().map(|table| text::columns(table, 1)));
        let differences = self.differences();
        if differences.len() > 1 {
            sections.push(text::columns(&differences, usize::MAX));
        }
        sections.join("\n") + &text::notes(self.warnings.iter().cloned())
    }

    pub(super) fn html(&self) -> String {
        let runs = Vec::from_iter(self.points.iter().flat_map(|point| &point.runs));
        let heading = format!(
            "<p>{} · {}</p>",
            html::escape(&self.description()),
            html::date(runs[0])
        );
        let tables: String = self.tables().iter().map(html::table).collect();
        let body = [
            html::notes(self.warnings.iter().cloned()),
            html::section(
                "Latency against throughput",
                "Throughput is in records per second. Each point is the median of its rounds, and each bar their range.",
                &self.charts(),
            ),
            html::section(
                "Results",
                &self.method(),
                &(tables + &html::table(&self.differences())),
            ),
            html::section(
                "Setup",
                "What all runs have in common.",
                &html::setup(&runs),
            ),
        ];
        html::page(&self.name, &heading, &body.concat())
    }

    fn description(&self) -> String {
        let first = &self.points[0];
        format!("{}: {}", first.name, tables::description(&first.runs[0]))
    }

    fn method(&self) -> String {
        let rounds = self.points.iter().map(|point| point.runs.len());
        let (fewest, most) = (rounds.clone().min().unwrap_or(0), rounds.max().unwrap_or(0));
        let fewer = if fewest < most {
            format!("{fewest} to ")
        } else {
            String::new()
        };
        let baseline = match (&self.points[..], &self.series()[..]) {
            ([_], _) => String::new(),
            ([first, ..], [_]) => format!(" Ratios are relative to {}.", first.name),
            _ => format!(" Ratios are relative to {}.", self.points[0].series),
        };
        format!("Medians of {fewer}{}.{baseline}", plural(most, "round"))
    }

    fn series(&self) -> Vec<&str> {
        let first_step = self
            .points
            .iter()
            .take_while(|point| point.step == self.points[0].step);
        first_step.map(|point| point.series.as_str()).collect()
    }

    /// One for each of the main figures, with a row for each point.
    fn tables(&self) -> Vec<Table> {
        let mut names = Vec::new();
        for figure in self.points.iter().flat_map(|point| &point.figures) {
            if !names.contains(&&figure.name) && !figure.is_detail {
                names.push(&figure.name);
            }
        }
        if let [point] = &self.points[..] {
            let figures = point
                .figures
                .iter()
                .filter(|figure| names.contains(&&figure.name));
            let rows = figures.map(|figure| {
                row(
                    &figure.name,
                    [tables::quantity(figure.median, figure.unit), figure.range()],
                )
            });
            return vec![
                [row("Result", ["median", "range"])]
                    .into_iter()
                    .chain(rows)
                    .collect(),
            ];
        }
        let table = |name: &String| {
            let rows = self.points.iter().filter_map(|point| {
                let figure = point.figure(name)?;
                let cells = [
                    tables::quantity(figure.median, figure.unit),
                    figure.range(),
                    figure
                        .ratio
                        .map(|ratio| format!("{ratio:.2}×"))
                        .unwrap_or_default(),
                    figure.difference.map_or("", Difference::name).to_owned(),
                ];
                Some(row(&point.name, cells))
            });
            [row(name, ["median", "range", "ratio", "difference"])]
                .into_iter()
                .chain(rows)
                .collect()
        };
        names.into_iter().map(table).collect()
    }

    /// Between the series at their first step, or between the ends of the only series.
    fn differences(&self) -> Table {
        let compared = match (&self.points[..], self.series().len()) {
            ([first, .., last], 1) => vec![first, last],
            (points, series) => points.iter().take(series).collect(),
        };
        tables::differences(compared.into_iter().map(|point| &point.runs[0]))
    }

    fn charts(&self) -> String {
        let metrics = self
            .points
            .iter()
            .flat_map(|point| tables::cluster_metrics(&point.runs));
        let metrics = BTreeSet::from_iter(metrics);
        let figures = metrics
            .iter()
            .flat_map(|metric| ["p50", "p99"].map(|name| format!("{} {name}", metric.name())));
        figures.map(|name| self.chart(&name)).collect()
    }

    fn chart(&self, name: &str) -> String {
        let (mut series, mut whiskers) = (Vec::new(), Vec::new());
        for (colour, label) in self.series().into_iter().enumerate() {
            let mut points = Vec::new();
            for point in self.points.iter().filter(|point| point.series == label) {
                if let Some((x, figure)) = point.throughput().zip(point.figure(name)) {
                    points.push((x, figure.median));
                    whiskers.push(Whisker {
                        colour,
                        x,
                        median: figure.median,
                        range: [figure.min, figure.max],
                        tooltip: format!("{}: {}", point.name, figure.range()),
                        // A rate can be read from the axis.
                        label: point
                            .step
                            .split_once('=')
                            .filter(|(flag, _)| *flag != "rate")
                            .map_or("", |(_, value)| value)
                            .to_owned(),
                    });
                }
            }
            let flag = self.points[0]
                .step
                .split_once('=')
                .map_or("median", |(flag, _)| flag);
            let label = if label.is_empty() { flag } else { label };
            series.push(Series::new(label, colour, "", points));
        }
        let chart = Chart {
            title: name,
            is_wide: false,
            x: (Scale::Linear, |rate| short(rate) + "/s"),
            y: LATENCY,
            bands: &[],
            series,
        };
        chart.render_with(&whiskers, &[])
    }
}
