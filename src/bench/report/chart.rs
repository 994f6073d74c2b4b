//! Line charts as inline SVG. Colours come from the page's style sheet, and values show as native tooltips.

use super::html::escape;

const HEIGHT: f64 = 270.0;
const LEFT: f64 = 58.0;
const RIGHT: f64 = 28.0;
const TOP: f64 = 20.0;
const BOTTOM: f64 = HEIGHT - 26.0;
/// A longer series is reduced to the extremes of this many buckets, which keeps its spikes.
const BUCKETS_MAX: usize = 300;

#[derive(Clone, Copy)]
pub(super) enum Scale {
    /// From zero.
    Linear,
    Logarithmic,
    /// Percentiles, with equal distances between 90, 99, 99.9 and so on.
    Nines,
}

impl Scale {
    fn project(self, value: f64) -> f64 {
        match self {
            Scale::Linear => value.clamp(0.0, 1e15),
            Scale::Logarithmic => value.clamp(1.0, 1e15).log10(),
            Scale::Nines => -(1.0 - value / 100.0).clamp(1e-12, 1.0).log10(),
        }
    }

    /// At least two ascending ticks that enclose the values.
    fn ticks(self, values: impl Iterator<Item = f64>) -> Vec<f64> {
        let (low, high) = values
            .map(|value| self.project(value))
            .fold((f64::MAX, 0.0), |(low, high), value| {
                (value.min(low), value.max(high))
            });
        let round = |steps: &'static [f64]| {
            (-3..=16).flat_map(move |power| steps.iter().map(move |step| step * 10_f64.powi(power)))
        };
        match self {
            Scale::Linear => {
                let high = if high > 0.0 { high } else { 1.0 };
                let step = round(&[1.0, 2.0, 5.0])
                    .find(|step| high / step <= 7.0)
                    .unwrap_or(high);
                (0..=((high / step - 0.02).ceil() as u32).max(1))
                    .map(|index| f64::from(index) * step)
                    .collect()
            }
            Scale::Logarithmic => {
                let ticks: Vec<f64> = round(if high - low > 2.5 {
                    &[1.0]
                } else {
                    &[1.0, 2.0, 5.0]
                })
                .collect();
                let first = ticks
                    .iter()
                    .rposition(|tick| tick.log10() <= low.min(high).min(14.0))
                    .unwrap_or(0);
                let last = ticks
                    .iter()
                    .position(|tick| tick.log10() >= high)
                    .unwrap_or(0);
                ticks[first..=last.max(first + 1)].to_vec()
            }
            Scale::Nines => (0..=((high - 0.06).ceil() as i32).max(2))
                .map(|nines| 100.0 - 10_f64.powi(2 - nines))
                .collect(),
        }
    }
}

/// A scale, and the format of its values.
pub(super) type Axis = (Scale, fn(f64) -> String);

pub(super) struct Series {
    pub(super) label: String,
    pub(super) colour: usize,
    /// A class of the style sheet: empty, `dashed` or `faint`.
    pub(super) stroke: &'static str,
    pub(super) points: Vec<(f64, f64)>,
}

/// A labelled, shaded range of the x axis.
pub(super) struct Band {
    pub(super) label: &'static str,
    pub(super) from: f64,
    pub(super) to: f64,
}

pub(super) struct Chart<'a> {
    pub(super) title: &'a str,
    pub(super) is_wide: bool,
    pub(super) x: Axis,
    pub(super) y: Axis,
    pub(super) bands: &'a [Band],
    pub(super) series: Vec<Series>,
}

impl Chart<'_> {
    /// A `<figure>`, or nothing if there are no points.
    pub(super) fn render(mut self) -> String {
        self.series.retain(|series| !series.points.is_empty());
        if self.series.is_empty() {
            return String::new();
        }
        let (width, class) = if self.is_wide {
            (1080.0, "wide")
        } else {
            (516.0, "half")
        };
        let right = width - RIGHT;
        let ((x_scale, x_label), (y_scale, y_label)) = (self.x, self.y);
        let points = || self.series.iter().flat_map(|series| &series.points);
        let mut x_ticks = x_scale.ticks(points().map(|point| point.0));
        let y_ticks = y_scale.ticks(points().map(|point| point.1));
        let x = position(x_scale, &x_ticks, LEFT, right);
        let y = position(y_scale, &y_ticks, BOTTOM, TOP);
        if self.is_wide && matches!(x_scale, Scale::Nines) {
            x_ticks.push(50.0);
        }
        let (mut svg, mut legend) = (String::new(), String::new());
        for Band { label, from, to } in self.bands {
            let (start, length) = (x(*from), (x(*to) - x(*from) - 1.0).max(1.0));
            svg += &format!(
                "<rect class='band' x='{start:.1}' y='{TOP}' width='{length:.1}' height='{}'><title>{label}</title></rect>",
                BOTTOM - TOP
            );
            if length > 6.0 * label.len() as f64 {
                svg += &format!("<text x='{start:.1}' y='{}'>{label}</text>", TOP - 6.0);
            }
        }
        for tick in y_ticks {
            let (at, label) = (y(tick), y_label(tick));
            svg += &format!(
                "<path class='rule' d='M{LEFT} {at:.1}H{right}'/><text x='{LEFT}' y='{at:.1}' dx='-8' dy='4' text-anchor='end'>{label}</text>"
            );
        }
        for tick in x_ticks {
            let (at, label) = (x(tick), x_label(tick));
            svg += &format!(
                "<path class='rule' d='M{at:.1} {TOP}V{BOTTOM}'/><text x='{at:.1}' y='{BOTTOM}' dy='18' text-anchor='middle'>{label}</text>"
            );
        }
        for Series {
            label,
            colour,
            stroke,
            points,
        } in &self.series
        {
            let (label, points) = (escape(label), reduce(points));
            let line: Vec<String> = points
                .iter()
                .map(|point| format!("{:.1},{:.1}", x(point.0), y(point.1)))
                .collect();
            let dots = if points.len() < 4 { "dots" } else { "" };
            legend += &format!("<span><i class='c{colour} {stroke}'></i>{label}</span>");
            svg += &format!(
                "<g class='c{colour} {stroke} {dots}'><polyline points='{}'/>",
                line.join(" ")
            );
            for (at, value) in points {
                svg += &format!(
                    "<circle cx='{:.1}' cy='{:.1}' r='3.5'><title>{label} at {}: {}</title></circle>",
                    x(at),
                    y(value),
                    x_label(at),
                    y_label(value)
                );
            }
            svg += "</g>";
        }
        let title = escape(self.title);
        format!(
            "<figure class='card {class}'><figcaption><h3>{title}</h3>{legend}</figcaption>\
             <svg viewBox='0 0 {width} {HEIGHT}' role='img' aria-label='{title}'>{svg}</svg></figure>\n"
        )
    }
}

/// Maps the first tick to the coordinate `from` and the last to `to`.
fn position(scale: Scale, ticks: &[f64], from: f64, to: f64) -> impl Fn(f64) -> f64 + use<> {
    let (low, high) = (
        scale.project(ticks[0]),
        scale.project(ticks[ticks.len() - 1]),
    );
    move |value| from + (to - from) * ((scale.project(value) - low) / (high - low)).clamp(0.0, 1.0)
}

fn reduce(points: &[(f64, f64)]) -> Vec<(f64, f64)> {
    let mut reduced = Vec::new();
    for bucket in points.chunks(points.len().div_ceil(BUCKETS_MAX)) {
        reduced.extend(bucket.iter().min_by(|a, b| a.1.total_cmp(&b.1)));
        reduced.extend(bucket.iter().max_by(|a, b| a.1.total_cmp(&b.1)));
    }
    reduced.sort_by(|a: &(f64, f64), b| a.0.total_cmp(&b.0));
    reduced.dedup();
    reduced
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_single_value_gets_a_finite_position() {
        for scale in [Scale::Linear, Scale::Logarithmic, Scale::Nines] {
            for value in [-1.0, 0.0, 1e-9, 1.0, 100.0, 1e15, f64::MAX] {
                let ticks = scale.ticks([value].into_iter());
                assert!((2..20).contains(&ticks.len()), "{value}: {ticks:?}");
                assert!(
                    position(scale, &ticks, 0.0, 1.0)(value).is_finite(),
                    "{value}"
                );
            }
        }
    }

    #[test]
    fn reducing_a_long_series_keeps_spikes_and_dips() {
        let mut points: Vec<_> = (0..50_000).map(|at| (f64::from(at), 5.0)).collect();
        (points[777].1, points[778].1) = (900.0, 0.0);
        let reduced = reduce(&points);
        assert!(reduced.len() <= 2 * BUCKETS_MAX);
        assert!(reduced.windows(2).any(|pair| pair == &points[777..779]));
    }
}
