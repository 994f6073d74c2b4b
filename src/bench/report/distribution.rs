//! The shape of a latency: its histogram, and its heat map over time.

use super::chart::{Axis, Cell, Chart, Layers, Scale, Series};
use super::html::{self, LATENCY};
use super::percentile::{P50, P99, P99_9};
use super::{Interval, Report, tables};
use crate::causes::{Cohort, to_seconds};
use crate::sample::Metric;
use crate::units::{count, micros, percent, seconds, short};
use hdrhistogram::Histogram;
use millstream_formats::internal::{ColdCollect, ColdSort};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Bins from one power of ten to the next. Each is 12 % wider than the one before.
const BINS_PER_DECADE: f64 = 20.0;
/// They reach from a microsecond to eleven days.
const BINS: usize = 240;
/// A heat map merges seconds and bins until it has no more than so many.
const COLUMNS_MAX: usize = 120;
const ROWS_MAX: usize = 30;
/// The classes of the style sheet, from the fewest records to the most.
const HEAT: [&str; 6] = ["h1", "h2", "h3", "h4", "h5", "h6"];
/// A record that waits less long is part of ordinary service.
const WAITING_US_MIN: u64 = 100_000;

/// Counts of latencies. Bin `n` begins at 10^(n / 20) microseconds.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Bins {
    first_bin: u8,
    counts: Vec<u64>,
}

impl Bins {
    pub(super) fn of(histogram: &Histogram<u64>) -> Bins {
        let bin = |us: u64| (((us.max(1) as f64).log10() * BINS_PER_DECADE) as usize).min(BINS - 1);
        let mut counts = [0; BINS];
        for bucket in histogram.iter_recorded() {
            counts[bin(bucket.value_iterated_to())] += bucket.count_at_value();
        }
        let first = counts.iter().position(|it| *it > 0).unwrap_or(0);
        let end = counts
            .iter()
            .rposition(|it| *it > 0)
            .map_or(0, |last| last + 1);
        Bins {
            first_bin: first as u8,
            counts: counts[first..end].to_vec(),
        }
    }

    /// Each bin with its count. A file may have more than there are.
    fn iter(&self) -> impl Iterator<Item = (usize, f64)> {
        (usize::from(self.first_bin)..BINS).zip(self.counts.iter().map(|it| *it as f64))
    }
}

/// Where a bin begins, in microseconds.
fn edge(bin: usize) -> f64 {
    10_f64.powf(bin as f64 / BINS_PER_DECADE)
}

/// Notes in each interval the age of the oldest record that had not completed by its end. Percentiles are of completed
/// records, and so look healthy until an outage is over. `origin` is the start of the run.
pub(super) fn note_waiting(intervals: &mut [Interval], cohorts: &[Cohort], origin: f64) {
    let mut cohorts = Vec::from_iter(cohorts.iter().map(|it| (it.first_ns, it.end_ns)));
    cohorts.cold_sort();
    let mut left = cohorts.into_iter().peekable();
    for interval in intervals {
        let end = origin + interval.end_seconds;
        while left
            .next_if(|(_, end_ns)| to_seconds(*end_ns) <= end)
            .is_some()
        {}
        let age = left.peek().map(|(first_ns, _)| end - to_seconds(*first_ns));
        interval.oldest_waiting_us = age.filter(|age| *age > 0.0).map(|age| (age * 1e6) as u64);
    }
}

/// The ages that [`note_waiting`] has found, where they are long.
pub(super) fn waiting(run: &Report) -> Series {
    let points = run.intervals.iter().map(|interval| {
        let us = interval
            .oldest_waiting_us
            .filter(|us| *us >= WAITING_US_MIN);
        (interval.end_seconds, us.map(|us| us as f64))
    });
    Series::with_gaps("oldest record still waiting", 5, "", points)
}

/// The histogram and the heat map of a run's main latency.
pub(super) fn cards(run: &Report) -> String {
    let title = |what| format!("{} latency {what}", shown_metric(run).name());
    histogram(run, &title("histogram"))
        + &heat_maps(std::slice::from_ref(run), &|_| title("over time"))
}

/// The main one, unless no record has reached a consumer.
pub(super) fn shown_metric(run: &Report) -> Metric {
    let main = tables::main_metric(run);
    match run.latency_us.contains_key(&main) {
        true => main,
        false => Metric::Produce,
    }
}

fn histogram(run: &Report, title: &str) -> String {
    let Some(latency) = run.latency_us.get(&shown_metric(run)) else {
        return String::new();
    };
    let bars = latency
        .histogram
        .iter()
        .filter(|(_, records)| *records > 0.0);
    let bars = bars.map(|(bin, records)| Cell {
        x: [edge(bin), edge(bin + 1)],
        y: [1.0, records],
        class: "column",
    });
    let supported = [P50, P99, P99_9]
        .into_iter()
        .filter(|it| it.is_supported_by(latency.count));
    let markers = supported.map(|it| ((it.value)(latency) as f64, it.name));
    let chart = Chart {
        title,
        is_wide: false,
        x: LATENCY,
        y: (Scale::Logarithmic, short),
        bands: &[],
        series: Vec::new(),
    };
    chart.render_with(&Layers {
        cells: &Vec::from_iter(bars),
        markers: &Vec::from_iter(markers),
        caption: &format!(
            "<span>{} samples, without the warm-up. Both axes are logarithmic.</span>",
            count(latency.count as f64)
        ),
        ..Layers::default()
    })
}

/// One for each run, all with the same axes and colours. A report of a release that kept no bins has none.
pub(super) fn heat_maps(runs: &[Report], title: &dyn Fn(&Report) -> String) -> String {
    let used = runs.iter().flat_map(|run| {
        let intervals = run.intervals.iter().chain(&run.overtime);
        intervals
            .flat_map(move |it| bins(run, it))
            .map(|(bin, _)| bin)
    });
    let used = used.cold_collect::<BTreeSet<_>>();
    let Some((lowest, highest)) = used.first().zip(used.last()) else {
        return String::new();
    };
    let height = (highest + 1 - lowest).div_ceil(ROWS_MAX);
    let maps = runs
        .iter()
        .map(|run| (run, patches(run, height), waiting(run)));
    let maps = Vec::from_iter(maps.filter(|(_, patches, _)| !patches.is_empty()));
    let all = maps.iter().flat_map(|(_, patches, _)| patches);
    let most = all.clone().map(|it| it.records).fold(2.0, f64::max);
    let corners = all.flat_map(|it| [(it.x[0], it.y[0]), (it.x[1], it.y[1])]);
    let ages = maps
        .iter()
        .flat_map(|(.., waiting)| waiting.values().copied());
    let extent = Vec::from_iter(corners.chain(ages));
    let swatches = String::from_iter(HEAT.map(|class| format!("<i class='{class}'></i>")));
    let caption = format!(
        "<span class='heat'>1 {swatches} {} samples</span>",
        count(most)
    );
    let charts = maps.into_iter().map(|(run, patches, waiting)| {
        let cells = patches.into_iter().map(|Patch { x, y, records }| Cell {
            x,
            y,
            class: HEAT[((records.log(most) * HEAT.len() as f64) as usize).min(HEAT.len() - 1)],
        });
        let chart = Chart {
            title: &title(run),
            is_wide: false,
            x: (Scale::Linear, seconds),
            y: LATENCY,
            bands: &html::bands(run),
            series: vec![waiting],
        };
        chart.render_with(&Layers {
            cells: &Vec::from_iter(cells),
            extent: &extent,
            caption: &caption,
            ..Layers::default()
        })
    });
    charts.collect()
}

/// The records that completed in a range of seconds, with a range of latencies.
struct Patch {
    x: [f64; 2],
    y: [f64; 2],
    records: f64,
}

/// Those that have records. Each is `height` bins high.
fn patches(run: &Report, height: usize) -> Vec<Patch> {
    let intervals = Vec::from_iter(run.intervals.iter().chain(&run.overtime));
    let mut patches = Vec::new();
    for column in intervals.chunks(intervals.len().div_ceil(COLUMNS_MAX).max(1)) {
        let mut rows = BTreeMap::new();
        for (bin, records) in column.iter().flat_map(|it| bins(run, it)) {
            *rows.entry(bin / height).or_insert(0.0) += records;
        }
        let start = column[0].end_seconds - column[0].seconds;
        let x = [start, column[column.len() - 1].end_seconds];
        let rows = rows.into_iter().filter(|(_, records)| *records > 0.0);
        patches.extend(rows.map(|(row, records)| Patch {
            x,
            y: [row, row + 1].map(|it| edge(it * height)),
            records,
        }));
    }
    patches
}

/// Those of a run's main latency in one of its intervals.
fn bins<'a>(run: &Report, interval: &'a Interval) -> impl Iterator<Item = (usize, f64)> + use<'a> {
    let latency = interval.latency_us.get(&shown_metric(run));
    latency.into_iter().flat_map(|it| it.histogram.iter())
}

/// The histograms of several runs as outlines, each with its label. Their heights are shares, because their rates may differ.
pub(super) fn overlay<'a>(
    metric: Metric,
    runs: impl Iterator<Item = (&'a str, &'a Report)>,
) -> String {
    const SHARE: Axis = (Scale::Linear, percent);
    const TIME: Axis = (Scale::Logarithmic, micros);
    let series = runs.enumerate().filter_map(|(colour, (label, run))| {
        let bins = &run.latency_us.get(&metric)?.histogram;
        let all = bins
            .iter()
            .map(|(_, records)| records)
            .sum::<f64>()
            .max(1.0);
        let (first, last) = (bins.iter().next()?.0, bins.iter().last()?.0);
        let middle = |bin: usize| (edge(bin) * edge(bin + 1)).sqrt();
        let shares = bins
            .iter()
            .map(|(bin, records)| (middle(bin), records / all));
        let points = [(edge(first), 0.0)]
            .into_iter()
            .chain(shares)
            .chain([(edge(last + 1), 0.0)]);
        Some(Series::new(label, colour, "", points))
    });
    let chart = Chart {
        title: &format!("{} latency histogram", metric.name()),
        is_wide: true,
        x: TIME,
        y: SHARE,
        bands: &[],
        series: series.collect(),
    };
    chart.render()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causes::tests::cohort;
    use crate::report::Phase;
    use crate::sample::Sample;

    #[test]
    fn bins_hold_every_latency_between_their_edges() {
        let mut histogram = Histogram::<u64>::new(3).unwrap();
        for (us, records) in [(0, 1), (950, 70), (41_000, 5), (u64::MAX / 4, 2)] {
            histogram.record_n(us, records).unwrap();
        }
        let bins = Bins::of(&histogram);
        let used = Vec::from_iter(bins.iter().filter(|(_, records)| *records > 0.0));
        assert_eq!(used, [(0, 1.0), (59, 70.0), (92, 5.0), (BINS - 1, 2.0)]);
        assert!((edge(59)..edge(60)).contains(&950.0));
        assert_eq!(Bins::of(&Histogram::new(3).unwrap()).iter().count(), 0);
    }

    #[test]
    fn oldest_waiting_record_ages_through_an_outage() {
        let second = |end| Interval::new(Phase::Measure, end, &Sample::default(), None, 0, None);
        let mut intervals = [1.0, 2.0, 3.0, 4.0, 5.0].map(second);
        let cohorts = [
            cohort(12_900..=12_900, 12_950, &[]),
            cohort(11_500..=14_000, 14_250, &[]),
            cohort(10_000..=10_100, 10_200, &[]),
        ];
        note_waiting(&mut intervals, &cohorts, 10.0);
        let expected = [None, Some(500_000), Some(1_500_000), Some(2_500_000), None];
        assert_eq!(intervals.map(|it| it.oldest_waiting_us), expected);
    }
}
