//! The tables of a case, as Markdown that also lines up in a terminal.

use super::raw::METRICS;
use crate::long_running::Warming;
use crate::results::Quantity::{self, *};
use crate::results::{CaseResult, Runs, Summary};
use Style::{IfAny, Median, Range};

/// A generator that is busier may have been the bottleneck.
const CLIENT_BUSY_MAX: f64 = 0.95;
/// With fewer rounds, two builds differ in every round by chance too often.
const ROUNDS_MIN: usize = 5;

#[derive(Clone, Copy, PartialEq)]
enum Style {
    Range,
    Median,
    /// Like `Range`, but left out if it is always 0.
    IfAny,
}

/// A column is shown if any system has its quantity.
const COLUMNS: [(&str, Quantity, Style); 23] = [
    ("req/s", RequestsPerS, Range),
    ("GB/s", GigabytesPerS, Median),
    ("CPU us/req", CpuUsPerRequest, Range),
    ("CPU s/GB", CpuSPerGigabyte, Range),
    ("p50 us", P50Us, Range),
    ("p99 us", P99Us, Range),
    ("p99.9 us", P999Us, Range),
    ("max us", MaxUs, Median),
    ("service p99.9 us", ServiceP999Us, Median),
    ("end to end p50 us", EndToEndP50Us, Range),
    ("end to end p99 us", EndToEndP99Us, Range),
    ("end to end p99.9 us", EndToEndP999Us, Range),
    ("drained GB", DrainedGigabytes, Range),
    ("clean start s", CleanStartS, Range),
    ("start after kill s", KilledStartS, Range),
    ("switches/req", SwitchesPerRequest, Median),
    ("at rest ms/s", RestingMsPerS, Range),
    ("RSS MB", ResidentMb, Median),
    ("client busy", ClientBusy, Median),
    ("stolen ms/s", StolenMsPerS, IfAny),
    ("system call ns", SystemCallNs, Range),
    ("unanswered", Unanswered, IfAny),
    ("not tailed", NotTailed, IfAny),
];

/// What is compared between two systems.
const RATIOS: [(&str, Quantity); 5] = [
    ("req/s", RequestsPerS),
    ("CPU/req", CpuUsPerRequest),
    ("p50", P50Us),
    ("p99", P99Us),
    ("p99.9", P999Us),
];

/// The first column is aligned left, the others right.
pub fn markdown<'a>(
    headings: impl IntoIterator<Item = &'a str>,
    mut rows: Vec<Vec<String>>,
) -> String {
    rows.insert(0, headings.into_iter().map(String::from).collect());
    let width = |column: usize| {
        rows.iter()
            .map(|row| row[column].chars().count())
            .fold(3, usize::max)
    };
    let widths = Vec::from_iter((0..rows[0].len()).map(width));
    let mut rule = Vec::from_iter(widths.iter().map(|width| "-".repeat(width - 1) + ":"));
    rule[0] = "-".repeat(widths[0]);
    rows.insert(1, rule);
    let line = |row: &Vec<String>| {
        let rest = row
            .iter()
            .zip(&widths)
            .skip(1)
            .map(|(cell, width)| format!(" {cell:>width$} |"));
        format!("| {:1$} |{2}\n", row[0], widths[0], String::from_iter(rest))
    };
    rows.iter().map(line).collect()
}

pub fn row<T>(first: T, rest: impl IntoIterator<Item = T>) -> Vec<T> {
    std::iter::once(first).chain(rest).collect()
}

/// At least three significant digits from 0.1 on.
pub fn number(value: f64) -> String {
    let decimals = [100.0, 10.0, 1.0]
        .iter()
        .filter(|bound| value != 0.0 && value.abs() < **bound)
        .count();
    format!("{value:.decimals$}")
}

/// The median, and the extremes if they differ.
pub fn with_range(summary: Summary) -> String {
    let [median, min, max] = [summary.median, summary.min, summary.max].map(number);
    if summary.min == summary.max {
        median
    } else {
        format!("{median} [{min}-{max}]")
    }
}

/// [`case`] below the case's name and title.
pub fn titled(result: &CaseResult) -> String {
    format!(
        "\n{}: {}\n\n{}",
        result.case.name,
        result.case.title,
        case(result)
    )
}

/// A row for each system, then their ratios.
pub fn case(result: &CaseResult) -> String {
    let systems = Vec::from_iter(result.systems.iter().map(|runs| runs.system.as_str()));
    let columns = Vec::from_iter(COLUMNS.into_iter().filter(|(_, quantity, style)| {
        let mut summaries = systems
            .iter()
            .filter_map(|system| result.summary(system, *quantity));
        summaries.any(|summary| summary.max > 0.0 || *style != IfAny)
    }));
    let cell = |system, quantity, style| match result.summary(system, quantity) {
        None => String::new(),
        Some(busy) if quantity == ClientBusy && busy.median > CLIENT_BUSY_MAX => {
            number(busy.median) + " (!)"
        }
        Some(summary) if style == Median => number(summary.median),
        Some(summary) => with_range(summary),
    };
    let (mut rows, mut ratios) = (Vec::new(), Vec::new());
    for (index, base) in systems.iter().enumerate() {
        let cells = columns
            .iter()
            .map(|(_, quantity, style)| cell(base, *quantity, *style));
        rows.push(row(base.to_string(), cells));
        for system in &systems[index + 1..] {
            let cells = RATIOS.map(|(_, quantity)| {
                Summary::of(result.ratios(system, base, quantity)).map(with_range)
            });
            if cells.iter().any(Option::is_some) {
                ratios.push(row(
                    format!("{system} / {base}"),
                    cells.map(Option::unwrap_or_default),
                ));
            }
        }
    }
    let mut text = markdown(row("system", columns.iter().map(|column| column.0)), rows);
    if !ratios.is_empty() {
        text += "\n";
        text += &markdown(row("round by round", RATIOS.map(|ratio| ratio.0)), ratios);
    }
    text + &differences(result)
}

/// The quantities of which the second build has more, or less, in every round.
fn differences(result: &CaseResult) -> String {
    let difference = |(name, quantity)| {
        let ratios = result.ratios("millstream-b", "millstream", quantity);
        let is_enough = ratios.len() >= ROUNDS_MIN;
        let ratio = Summary::of(ratios)
            .filter(|ratio| is_enough && (ratio.min > 1.0 || ratio.max < 1.0))?;
        let word = if ratio.min > 1.0 { "more" } else { "less" };
        let percent = number((ratio.median - 1.0).abs() * 100.0);
        Some(format!(
            "\nmillstream-b has {percent} % {word} {name} than millstream, in every round\n"
        ))
    };
    RATIOS.into_iter().filter_map(difference).collect()
}

pub fn warmings(all: &[&Warming]) -> String {
    let rows = all.iter().map(|warming| {
        let (first, last) = warming
            .rates()
            .map(|(first, last)| (number(first), number(last)))
            .unwrap_or_default();
        let note = if warming.is_rising { "still rose" } else { "" };
        vec![
            warming.system.clone(),
            warming.case.clone(),
            number(warming.seconds),
            first,
            last,
            note.into(),
        ]
    });
    markdown(
        ["system", "case", "s", "req/s at first", "at last", ""],
        rows.collect(),
    )
}

/// A line for each metric, with more percentiles than a table has.
pub fn percentiles(runs: &Runs) -> String {
    let latencies = runs.latencies();
    let line = |metric| {
        let histogram = latencies.get(metric)?;
        let us = |percentile: f64| number(histogram.value_at_percentile(percentile) as f64 / 1e3);
        let values = [50.0, 75.0, 90.0, 99.0, 99.9, 99.99, 99.999]
            .map(|percentile| format!("p{percentile} {}", us(percentile)));
        let (values, max, count) = (values.join("  "), us(100.0), histogram.len());
        Some(format!(
            "{:<16} us: {values}  max {max}  ({count} counted)\n",
            metric.name()
        ))
    };
    METRICS.into_iter().filter_map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::sample;

    #[test]
    fn table_is_markdown_and_lines_up() {
        assert_eq!(
            markdown(["a", "longer"], vec![vec!["first".into(), "1".into()]]),
            "| a     | longer |\n| ----- | -----: |\n| first |      1 |\n"
        );
    }

    #[test]
    fn numbers_have_three_significant_digits() {
        assert_eq!(
            [0.0, 0.1234, 1.234, 12.34, 123.4, 12_345.0].map(number),
            ["0", "0.123", "1.23", "12.3", "123", "12345"]
        );
    }

    #[test]
    fn case_shows_medians_with_ranges_and_ratios_by_round() {
        let text = case(&sample(
            "",
            &[
                ("limit", RequestsPerS, &[100.0, 200.0]),
                ("limit", ClientBusy, &[0.99, 0.99]),
                ("millstream", RequestsPerS, &[50.0, 300.0]),
                ("millstream", Unanswered, &[0.0, 0.0]),
            ],
        ));
        assert!(
            text.contains("150 [100-200]") && text.contains("0.990 (!)"),
            "{text}"
        );
        assert!(!text.contains("unanswered"), "{text}");
        assert!(
            text.contains("| millstream / limit | 1.00 [0.500-1.50]"),
            "{text}"
        );
        assert!(case(&sample("", &[("kafka", Unanswered, &[3.0])])).contains("unanswered"));
    }

    #[test]
    fn builds_differ_only_if_enough_rounds_all_agree() {
        let mut result = sample(
            "",
            &[
                (
                    "millstream",
                    CpuUsPerRequest,
                    &[10.0, 11.0, 9.0, 10.0, 12.0],
                ),
                ("millstream", P50Us, &[50.0, 55.0, 50.0, 60.0, 50.0]),
                (
                    "millstream-b",
                    CpuUsPerRequest,
                    &[20.0, 21.0, 19.5, 20.0, 22.0],
                ),
                ("millstream-b", P50Us, &[60.0, 50.0, 70.0, 55.0, 60.0]),
            ],
        );
        assert_eq!(
            differences(&result).trim(),
            "millstream-b has 100 % more CPU/req than millstream, in every round"
        );
        result.systems[0].runs.pop();
        assert_eq!(differences(&result), "");
    }
}
