//! Charts as SVG, for a page or as a file. Colours come from the style sheet, and values show as native tooltips.
//!
//! Text in a picture shrinks with it, so a page has each chart in several widths, of which the style sheet shows one.

use super::html::escape;
use millstream_formats::internal::ColdSort;
use std::collections::BTreeMap;

const HEIGHT: f64 = 270.0;
const WIDE: f64 = 1080.0;
/// The classes of the style sheet, and their widths. A chart for half a page lacks the first.
const SIZES: [(&str, f64); 3] = [("large", WIDE), ("medium", 516.0), ("small", 340.0)];
/// The width of a character in a label, at most.
const CHARACTER: f64 = 7.0;
const LEFT: f64 = 58.0;
const RIGHT: f64 = 28.0;
const TOP: f64 = 20.0;
const BOTTOM: f64 = HEIGHT - 26.0;
/// A longer series is reduced to the extremes of this many buckets, which keeps its spikes.
const BUCKETS_MAX: usize = 300;

/// The legend of an SVG file is a grid below the title.
const LEGEND_COLUMNS: usize = 4;
const LINE_HEIGHT: f64 = 20.0;
/// Of a lane with its label, and of its tallest mark.
const LANE_HEIGHT: f64 = 48.0;
const MARK_HEIGHT: f64 = 26.0;

/// How values map to positions.
#[derive(Clone, Copy)]
pub enum Scale {
    /// From zero.
    Linear,
    /// From 1 at the least.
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
pub type Axis = (Scale, fn(f64) -> String);

/// One line of a chart.
pub struct Series {
    /// Its name in the legend.
    pub label: String,
    /// A colour of the style sheet, below 8.
    pub colour: usize,
    /// A class of the style sheet: empty, `dashed` or `faint`.
    pub stroke: &'static str,
    /// Pairs of x and y. The line has a gap where y is not a number.
    pub points: Vec<(f64, f64)>,
}

impl Series {
    /// A line through `points`.
    pub fn new(
        label: &str,
        colour: usize,
        stroke: &'static str,
        points: impl IntoIterator<Item = (f64, f64)>,
    ) -> Series {
        Series {
            label: label.into(),
            colour,
            stroke,
            points: points.into_iter().collect(),
        }
    }

    /// A line that is interrupted where it has no value, so that it does not bridge an outage.
    pub(super) fn with_gaps(
        label: &str,
        colour: usize,
        stroke: &'static str,
        points: impl Iterator<Item = (f64, Option<f64>)>,
    ) -> Series {
        let points = points.map(|(x, y)| (x, y.unwrap_or(f64::NAN)));
        Series::new(label, colour, stroke, points)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &(f64, f64)> {
        self.points.iter().filter(|(_, y)| !y.is_nan())
    }
}

/// A labelled, shaded range of the x axis.
pub struct Band {
    pub(super) label: &'static str,
    pub(super) from: f64,
    pub(super) to: f64,
}

/// The range of the values behind a point.
pub(super) struct Whisker {
    pub(super) colour: usize,
    pub(super) x: f64,
    pub(super) median: f64,
    pub(super) range: [f64; 2],
    /// Written beside the point.
    pub(super) label: String,
    pub(super) tooltip: String,
}

/// A row of marks below a chart, on its x axis.
pub(super) struct Lane {
    pub(super) label: String,
    pub(super) marks: Vec<Mark>,
}

pub(super) struct Mark {
    pub(super) from: f64,
    pub(super) to: f64,
    /// At most 1.
    pub(super) height: f64,
    /// A class of the style sheet, and its meaning.
    pub(super) class: &'static str,
    pub(super) legend: &'static str,
    pub(super) tooltip: String,
}

/// A filled rectangle, from the lower value to the higher on each axis.
pub(super) struct Cell {
    pub(super) x: [f64; 2],
    pub(super) y: [f64; 2],
    /// A class of the style sheet.
    pub(super) class: &'static str,
}

/// What a chart of a page may have besides its lines.
#[derive(Default)]
pub(super) struct Layers<'a> {
    pub(super) whiskers: &'a [Whisker],
    pub(super) lanes: &'a [Lane],
    pub(super) cells: &'a [Cell],
    /// Pairs of x and y that the axes include although nothing is drawn there, so that charts can share their axes.
    pub(super) extent: &'a [(f64, f64)],
    /// Labelled values of the x axis, in ascending order.
    pub(super) markers: &'a [(f64, &'static str)],
    /// HTML for the legend.
    pub(super) caption: &'a str,
}

/// Lines over two axes.
pub struct Chart<'a> {
    /// Its heading.
    pub title: &'a str,
    /// Whether it takes the whole width of a page, or half.
    pub is_wide: bool,
    /// The horizontal axis.
    pub x: Axis,
    /// The vertical axis.
    pub y: Axis,
    /// Drawn behind the lines.
    pub bands: &'a [Band],
    /// Those without points are left out.
    pub series: Vec<Series>,
}

/// An SVG file with these charts below one another, each with its title and legend.
pub fn svg_document<'a>(charts: impl IntoIterator<Item = Chart<'a>>) -> String {
    let (mut body, mut top) = (String::new(), 0.0);
    for mut chart in charts {
        let Some(plot) = chart.plot(&Layers::default(), chart.width(), true) else {
            continue;
        };
        top += 1.5 * LINE_HEIGHT;
        body += &format!(
            "<text x='{LEFT}' y='{top}' style='font-size:15px;fill:var(--text)'>{}</text>",
            escape(chart.title)
        );
        for row in chart.series.chunks(LEGEND_COLUMNS) {
            top += LINE_HEIGHT;
            for (column, series) in row.iter().enumerate() {
                let left = LEFT + (WIDE - LEFT) * column as f64 / LEGEND_COLUMNS as f64;
                let (colour, stroke, label) = (series.colour, series.stroke, escape(&series.label));
                body += &format!(
                    "<g class='c{colour} {stroke}' transform='translate({left} {top})'><polyline points='0,-4 20,-4'/></g>\
                     <text x='{left}' y='{top}' dx='26'>{label}</text>"
                );
            }
        }
        body += &format!("<g transform='translate(0 {top})'>{plot}</g>\n");
        top += HEIGHT;
    }
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 {WIDE} {top}' font-family='sans-serif'><style>{}</style>\
         <rect width='100%' height='100%' style='fill:var(--card)'/>\n{body}</svg>\n",
        include_str!("style.css")
    )
}

impl Chart<'_> {
    /// A `<figure>`, or nothing if there are no points.
    pub(super) fn render(self) -> String {
        self.render_with(&Layers::default())
    }

    pub(super) fn render_with(mut self, layers: &Layers<'_>) -> String {
        let (title, lanes) = (escape(self.title), layers.lanes);
        let height = HEIGHT + LANE_HEIGHT * lanes.len() as f64;
        let mut pictures = String::new();
        for (class, width) in &SIZES[usize::from(!self.is_wide)..] {
            // The smaller ones are for screens without a pointer.
            let Some(svg) = self.plot(layers, *width, pictures.is_empty()) else {
                return String::new();
            };
            pictures += &format!(
                "<svg class='{class}' viewBox='0 0 {width} {height}' role='img' aria-label='{title}'>{svg}</svg>"
            );
        }
        let mut legend = layers.caption.to_owned();
        for series in &self.series {
            let (colour, stroke, label) = (series.colour, series.stroke, escape(&series.label));
            legend += &format!("<span><i class='c{colour} {stroke}'></i>{label}</span>");
        }
        let marks = lanes.iter().flat_map(|lane| &lane.marks);
        let mut key = String::new();
        for (class, meaning) in BTreeMap::from_iter(marks.map(|mark| (mark.class, mark.legend))) {
            key += &format!("<span><i class='{class}'></i>{meaning}</span>");
        }
        if !key.is_empty() {
            key = format!("<div class='key'>{key}</div>");
        }
        let class = if self.is_wide { "wide" } else { "half" };
        format!(
            "<figure class='card {class}'><figcaption><h3>{title}</h3>{legend}</figcaption>{pictures}{key}</figure>\n"
        )
    }

    fn width(&self) -> f64 {
        SIZES[usize::from(!self.is_wide)].1
    }

    /// Drops the series without values, and draws the axes and everything else, if there is anything.
    fn plot(&mut self, layers: &Layers<'_>, width: f64, has_tooltips: bool) -> Option<String> {
        let Layers {
            whiskers,
            lanes,
            cells,
            ..
        } = *layers;
        self.series
            .retain(|series| series.values().next().is_some());
        if self.series.is_empty() && cells.is_empty() {
            return None;
        }
        let right = width - RIGHT;
        let ((x_scale, x_label), (y_scale, y_label)) = (self.x, self.y);
        let points = || (self.series.iter().flat_map(Series::values)).chain(layers.extent);
        let mut x_ticks = x_scale.ticks(
            points()
                .map(|it| it.0)
                .chain(cells.iter().flat_map(|it| it.x)),
        );
        let ranges = whiskers
            .iter()
            .map(|it| it.range)
            .chain(cells.iter().map(|it| it.y));
        let y_ticks = y_scale.ticks(points().map(|it| it.1).chain(ranges.flatten()));
        let x = position(x_scale, &x_ticks, LEFT, right);
        let y = position(y_scale, &y_ticks, BOTTOM, TOP);
        let longest = x_ticks.iter().map(|it| x_label(*it).chars().count()).max();
        let room = CHARACTER * longest.unwrap_or(0) as f64 + 4.0;
        let mut label_step = (room * (x_ticks.len() - 1) as f64 / (right - LEFT))
            .ceil()
            .max(1.0) as usize;
        if matches!(x_scale, Scale::Nines) && x(50.0) - LEFT >= 5.0 * CHARACTER {
            x_ticks.push(50.0);
            label_step = 1;
        }
        let mut svg = String::new();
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
        for (lane, number) in lanes.iter().zip(1..) {
            svg += &lane.draw(HEIGHT + LANE_HEIGHT * f64::from(number) - 4.0, right, &x);
        }
        for (index, tick) in x_ticks.into_iter().enumerate() {
            let (at, label) = (x(tick), x_label(tick));
            svg += &format!("<path class='rule' d='M{at:.1} {TOP}V{BOTTOM}'/>");
            if index.is_multiple_of(label_step) {
                svg += &format!(
                    "<text x='{at:.1}' y='{BOTTOM}' dy='18' text-anchor='middle'>{label}</text>"
                );
            }
        }
        svg += &draw_cells(cells, &x, &y);
        svg += &draw_markers(layers.markers, &x);
        for whisker in whiskers {
            let (at, middle, [low, high]) =
                (x(whisker.x), y(whisker.median), whisker.range.map(&y));
            let (colour, label, tooltip) = (
                whisker.colour,
                escape(&whisker.label),
                escape(&whisker.tooltip),
            );
            svg += &format!(
                "<g class='c{colour} dots'><title>{tooltip}</title>\
                 <path class='whisker' d='M{at:.1} {low:.1}m-4 0h8m-4 0V{high:.1}m-4 0h8'/><circle cx='{at:.1}' cy='{middle:.1}' r='3.5'/>\
                 <text x='{at:.1}' y='{middle:.1}' dx='-8' dy='-5' text-anchor='end'>{label}</text></g>"
            );
        }
        for Series {
            label,
            colour,
            stroke,
            points,
        } in &self.series
        {
            let (label, bucket) = (escape(label), points.len().div_ceil(BUCKETS_MAX));
            let pieces = points.split(|(_, y)| y.is_nan());
            for points in pieces
                .filter(|it| !it.is_empty())
                .map(|it| reduce(it, bucket))
            {
                let line = points
                    .iter()
                    .map(|it| format!("{:.1},{:.1}", x(it.0), y(it.1)));
                let dots = if points.len() < 4 { "dots" } else { "" };
                svg += &format!(
                    "<g class='c{colour} {stroke} {dots}'><polyline points='{}'/>",
                    Vec::from_iter(line).join(" ")
                );
                for (at, value) in points
                    .into_iter()
                    .filter(|_| has_tooltips || !dots.is_empty())
                {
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
        }
        Some(svg)
    }
}

/// One path for each class, because a heat map has thousands of cells. Each is large enough to be seen.
fn draw_cells(cells: &[Cell], x: &dyn Fn(f64) -> f64, y: &dyn Fn(f64) -> f64) -> String {
    let mut paths: BTreeMap<&str, String> = BTreeMap::new();
    for cell in cells {
        let ([left, right], [bottom, top]) = (cell.x.map(x), cell.y.map(y));
        let (right, top) = (right.max(left + 2.0), top.min(bottom - 2.0));
        *paths.entry(cell.class).or_default() +=
            &format!("M{left:.1} {bottom:.1}V{top:.1}H{right:.1}V{bottom:.1}z");
    }
    let paths = paths.into_iter();
    String::from_iter(
        paths.map(|(class, path)| format!("<path class='cells {class}' d='{path}'/>")),
    )
}

/// A marker whose label would touch the previous one is left out.
fn draw_markers(markers: &[(f64, &str)], x: &dyn Fn(f64) -> f64) -> String {
    let (mut svg, mut free) = (String::new(), f64::MIN);
    for (value, label) in markers {
        let (at, half) = (x(*value), CHARACTER * label.len() as f64 / 2.0);
        if at - half >= free {
            svg += &format!(
                "<path class='marker' d='M{at:.1} {TOP}V{BOTTOM}'/><text x='{at:.1}' y='{TOP}' dy='-6' text-anchor='middle'>{label}</text>"
            );
            free = at + half + 2.0;
        }
    }
    svg
}

impl Lane {
    fn draw(&self, bottom: f64, right: f64, x: &dyn Fn(f64) -> f64) -> String {
        let (top, width, label) = (bottom - MARK_HEIGHT, right - LEFT, escape(&self.label));
        let mut svg = format!(
            "<text x='{LEFT}' y='{top}' dy='-5'>{label}</text><rect class='band' x='{LEFT}' y='{top}' width='{width}' height='{MARK_HEIGHT}'/>"
        );
        for mark in &self.marks {
            let (left, height) = (x(mark.from), mark.height * MARK_HEIGHT);
            svg += &format!(
                "<rect class='mark {}' x='{left:.1}' y='{:.1}' width='{:.1}' height='{height:.1}'><title>{}</title></rect>",
                mark.class,
                bottom - height,
                (x(mark.to) - left).max(2.0),
                escape(&mark.tooltip)
            );
        }
        svg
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

fn reduce(points: &[(f64, f64)], bucket_points: usize) -> Vec<(f64, f64)> {
    let mut reduced = Vec::new();
    for bucket in points.chunks(bucket_points) {
        reduced.extend(bucket.iter().min_by(|a, b| a.1.total_cmp(&b.1)));
        reduced.extend(bucket.iter().max_by(|a, b| a.1.total_cmp(&b.1)));
    }
    reduced.cold_sort_by(|a: &(f64, f64), b| a.0.total_cmp(&b.0));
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
        let reduced = reduce(&points, points.len().div_ceil(BUCKETS_MAX));
        assert!(reduced.len() <= 2 * BUCKETS_MAX);
        assert!(reduced.windows(2).any(|pair| pair == &points[777..779]));
    }
}
