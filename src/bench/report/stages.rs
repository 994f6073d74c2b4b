//! Where the typical and the slow records of a run have spent their time, stage by stage.

use super::Report;
use super::html::escape;
use super::tables::{Table, row};
use crate::causes::{Cohort, Evidence, PathStage, Record, draw, sampled};
use crate::sample::Metric;
use crate::units::{micros, percent};
use hdrhistogram::Histogram;
use millstream_formats::internal::ColdSort;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

pub(super) const DEFINITION: &str = "The mean time of the records between p45 and p55 (median), and of those at or above \
    p99 (tail), from a weighted sample of their requests. A Millstream broker returns its stages with each response. The \
    rest is the network, the kernels, and the generator's reading. While a broker holds the earlier requests of a \
    connection, the records behind them count in the stage of those requests. The last row is from the histogram of all records.";

/// The median's records lie this many percentiles around it; more if the sample has none of those.
const MEDIAN_WIDTHS: [f64; 2] = [0.05, 0.25];
/// Tables leave out a stage with a smaller share in every column.
const SHOWN_SHARE_MIN: f64 = 0.005;
/// The colours of the longest stages in the chart. The others are grey.
const COLOURS: [&str; 7] = ["c0", "c1", "c2", "c3", "c5", "c6", "c7"];

/// One latency's median and tail.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Split {
    median: Option<Band>,
    tail: Option<Band>,
}

/// The records whose latencies lie in a range.
#[derive(Serialize, Deserialize)]
struct Band {
    /// Their mean latency, from the histogram.
    measured_us: f64,
    /// Their mean time in each stage, from the sample.
    stages_us: BTreeMap<PathStage, f64>,
    /// The same, with the time behind earlier requests moved to the stages of those.
    #[serde(default)]
    attributed_us: BTreeMap<PathStage, f64>,
}

/// The latencies between two quantiles, in seconds. The sample only estimates a record's latency, so the range reaches
/// halfway to the nearest latencies outside it. A histogram has whole microseconds, in buckets.
pub(super) fn between(histogram: &Histogram<u64>, low: f64, high: f64) -> RangeInclusive<f64> {
    let low_us = histogram.lowest_equivalent(histogram.value_at_quantile(low));
    let high_us = histogram.value_at_quantile(high) + 1;
    let ends_us = || (histogram.iter_recorded()).map(|it| it.value_iterated_to() + 1);
    let below_us = ends_us().take_while(|end| *end <= low_us).last();
    let above_us = ends_us().find(|end| *end > high_us);
    let above_us = above_us.map(|end| histogram.lowest_equivalent(end - 1));
    let halfway = |a_us: u64, b_us: u64| (a_us + b_us) as f64 / 2e6;
    below_us.map_or(0.0, |us| halfway(us, low_us))
        ..=above_us.map_or(f64::MAX, |us| halfway(high_us, us))
}

impl Split {
    pub(super) fn new(
        metric: Metric,
        histogram: &Histogram<u64>,
        cohorts: &[Cohort],
        evidence: &Evidence<'_>,
    ) -> Split {
        let band = |low, high| {
            let range = between(histogram, low, high);
            let (records, total) = (draw(metric, cohorts, &range), sampled(cohorts, &range));
            Band::new((&records, total), histogram, &range, evidence)
        };
        Split {
            median: (MEDIAN_WIDTHS.into_iter()).find_map(|width| band(0.5 - width, 0.5 + width)),
            tail: band(0.99, 1.0),
        }
    }

    pub(super) fn has_untraced_requests(&self) -> bool {
        let mut bands = self.median.iter().chain(&self.tail);
        bands.any(|band| band.stages_us.contains_key(&PathStage::Untraced))
    }
}

impl Band {
    /// `records` are drawn from `total` records.
    fn new(
        (records, total): (&[(Record<'_>, f64)], f64),
        histogram: &Histogram<u64>,
        range: &RangeInclusive<f64>,
        evidence: &Evidence<'_>,
    ) -> Option<Band> {
        let (mut stages_us, mut attributed_us) = (BTreeMap::new(), BTreeMap::new());
        for (record, count) in records {
            for leg in record.legs(evidence.linger) {
                *stages_us.entry(leg.stage).or_insert(0.0) += leg.seconds() * 1e6 * count / total;
                evidence.attribute(record.cohort, &leg, &mut |stage, seconds| {
                    if seconds > 0.0 {
                        *attributed_us.entry(stage).or_insert(0.0) += seconds * 1e6 * count / total;
                    }
                });
            }
        }
        let (mut sum_us, mut count) = (0.0, 0.0);
        for bucket in histogram.iter_recorded() {
            let lowest_us = histogram.lowest_equivalent(bucket.value_iterated_to());
            let middle_us = (lowest_us + bucket.value_iterated_to() + 1) as f64 / 2.0;
            if range.contains(&(middle_us / 1e6)) {
                sum_us += middle_us * bucket.count_at_value() as f64;
                count += bucket.count_at_value() as f64;
            }
        }
        (total > 0.0 && count > 0.0).then(|| Band {
            measured_us: sum_us / count,
            stages_us,
            attributed_us,
        })
    }

    fn sum_us(&self) -> f64 {
        self.stages_us.values().sum()
    }
}

/// Each with its name.
fn bands(run: &Report) -> Vec<(String, &Band)> {
    let mut columns = Vec::new();
    for (metric, split) in &run.causes.stages {
        for (name, band) in [("median", &split.median), ("tail", &split.tail)] {
            columns.extend(
                band.as_ref()
                    .map(|it| (format!("{} {name}", metric.name()), it)),
            );
        }
    }
    columns
}

/// A bar for each median and tail, divided among its stages.
pub(super) fn chart(run: &Report) -> String {
    let bands = bands(run);
    let share = |band: &Band, stage: &PathStage| {
        let us = band.attributed_us.get(stage).copied().unwrap_or(0.0);
        (us / band.sum_us().max(1e-9)).clamp(0.0, 1.0)
    };
    let largest = |stage: &PathStage| {
        bands
            .iter()
            .map(|(_, it)| share(it, stage))
            .fold(0.0, f64::max)
    };
    let mut named = PathStage::ALL.to_vec();
    named.retain(|stage| largest(stage) >= SHOWN_SHARE_MIN);
    named.cold_sort_by(|a, b| largest(b).total_cmp(&largest(a)));
    if named.is_empty() {
        return String::new();
    }
    let colour = |stage: &PathStage| {
        let rank = named.iter().position(|it| it == stage);
        rank.and_then(|rank| COLOURS.get(rank)).unwrap_or(&"c4")
    };
    let mut html = String::from(
        "<figure class='card wide'><figcaption><h3>Share of the time by stage</h3></figcaption>",
    );
    for (name, band) in &bands {
        html += &format!(
            "<p>{name}: {}</p><div class='stack'>",
            micros(band.measured_us)
        );
        for stage in band.attributed_us.keys() {
            let (label, share) = (escape(&stage.label()), share(band, stage));
            html += &format!(
                "<i class='{}' style='width:{:.2}%' title='{label}: {}'></i>",
                colour(stage),
                share * 100.0,
                percent(share)
            );
        }
        html += "</div>";
    }
    html += "<div class='key'>";
    for stage in PathStage::ALL.iter().filter(|it| *colour(it) != "c4") {
        html += &format!(
            "<span><i class='{}'></i>{}</span>",
            colour(stage),
            escape(&stage.label())
        );
    }
    html + "<span><i class='c4'></i>others</span></div></figure>\n"
}

pub(super) fn table(run: &Report) -> Table {
    let columns = bands(run);
    let mut table = vec![row("Time by stage", columns.iter().map(|(name, _)| name))];
    let mut push = |label: &str, us: &dyn Fn(&Band) -> Option<f64>| {
        let cells = columns.iter().map(|(_, band)| us(band));
        table.push(row(label, cells.map(|us| us.map_or("-".into(), micros))));
    };
    for stage in PathStage::ALL {
        let is_shown = |(_, band): &(String, &Band)| {
            let us = band.attributed_us.get(stage);
            us.is_some_and(|us| *us >= SHOWN_SHARE_MIN * band.sum_us())
        };
        if columns.iter().any(is_shown) {
            push(&stage.label(), &|band| {
                band.attributed_us.get(stage).copied()
            });
        }
    }
    if !columns.is_empty() {
        push("all stages", &|band| Some(band.sum_us()));
        push("measured", &|band| Some(band.measured_us));
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causes::tests::{cohort, cohorts};

    #[test]
    fn stages_add_up_to_a_median_that_lies_between_fast_and_stalled_records() {
        let fast = (0..100).map(|ms| cohort(ms..=ms, ms, &[(PathStage::Sync, 1)]));
        let stalled = (0..100).map(|it| {
            let due = 1000 + 10 * it;
            cohort(due..=due, 2300, &[(PathStage::Sync, 1)])
        });
        let produced = Vec::from_iter(fast.chain(stalled));
        let all = cohorts(&produced, &[]);
        let evidence = Evidence::new(&all, &[], &[], 0.0);
        for error_us in [-900, 0, 900] {
            let mut histogram = Histogram::<u64>::new(3).unwrap();
            for cohort in &produced {
                let us = (Record::oldest(Metric::Produce, cohort).latency() * 1e6).round() as u64;
                let error_us = if us > 1000 { error_us } else { 0 };
                histogram += us.saturating_add_signed(error_us);
            }
            let split = Split::new(Metric::Produce, &histogram, &produced, &evidence);
            let median = split.median.unwrap();
            let ratio = median.sum_us() / median.measured_us;
            assert!((ratio - 1.0).abs() < 0.01, "{error_us}: {ratio}");
        }
    }
}
