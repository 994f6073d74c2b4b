// Line and bar charts, the heat map and sparklines. The shapes are SVG that stretches; the labels are HTML, which does not.

import { h, render, svg } from "./dom.js";
import { clock, nanoseconds, rate } from "./format.js";

/** @import {Child} from "./dom.js" */
/** @typedef {[number, number | null]} Point A null value is a gap. */
/** @typedef {{name: string, points: Point[], color?: number}} Series */
/** @typedef {{min: number, max: number, ticks: number[], label: (value: number) => string}} Axis */
/** @typedef {{from: number, to: number, step: number}} Span A time in columns of `step` milliseconds. */
/** @typedef {{name: string, values: Map<number, number>, color?: number}} Columns Values by the beginning of their column. */
/** @typedef {{at: number, tone: string, label: string, text: string}} Mark An event on a time axis. */

const MARKS_PER_READOUT = 2;
const COLORS = 6;
const HEAT_ROWS_PER_DECADE = 6;

/**
 * @param {Axis} axis
 * @param {number} value
 */
function percent({ min, max }, value) {
  return Math.round((1e4 * (value - min)) / (max - min)) / 100;
}

/**
 * @param {number} max
 * @param {(value: number) => string} label
 * @param {number[]} units Ascending. Ticks are round in the largest one that fits.
 * @returns {Axis}
 */
function linearAxis(max, label, units) {
  const rough = Math.max(max / 3, units[0]);
  const unit = units.findLast((unit) => unit <= rough) ?? 1;
  const magnitude = unit * 10 ** Math.floor(Math.log10(rough / unit));
  const step = magnitude * ([1, 2, 5].find((factor) => factor * magnitude >= rough * 0.75) ?? 10);
  const ticks = Array.from({ length: Math.max(Math.ceil(max / step), 1) + 1 }, (_, index) => index * step);
  return { min: 0, max: ticks[ticks.length - 1], ticks, label };
}

/**
 * Powers of ten of nanoseconds.
 * @param {number[]} exponents
 * @returns {Axis}
 */
function latencyAxis(exponents) {
  const min = Math.floor(exponents.reduce((a, b) => Math.min(a, b)));
  const max = Math.max(Math.floor(exponents.reduce((a, b) => Math.max(a, b))) + 1, min + 2);
  const ticks = Array.from({ length: max - min + 1 }, (_, index) => min + index);
  return { min, max, ticks, label: (exponent) => nanoseconds(10 ** exponent) };
}

/**
 * @param {number} min
 * @param {number} max
 * @returns {Axis}
 */
function timeAxis(min, max) {
  const step = 1e3 * ([15, 30, 60, 120, 300, 600].find((seconds) => seconds * 4.5e3 >= max - min) ?? 900);
  const ticks = [];
  for (let tick = Math.ceil(min / step) * step; tick <= max; tick += step) ticks.push(tick);
  return { min, max, ticks, label: (ms) => clock(ms).slice(0, step < 6e4 ? 8 : 5) };
}

/**
 * The runs of points between gaps, as SVG coordinates.
 * @param {Point[]} points
 * @param {Axis} x
 * @param {Axis} y
 */
function segments(points, x, y) {
  /** @type {[number, number][][]} */
  const found = [[]];
  for (const [at, value] of points) {
    if (value === null) found.push([]);
    else found[found.length - 1].push([Math.min(Math.max(percent(x, at), 0), 100), 100 - percent(y, value)]);
  }
  return found.filter((segment) => segment.length);
}

/**
 * @param {Point[]} points
 * @param {Axis} x
 * @param {Axis} y
 * @param {number} color
 * @param {boolean} isFilled
 */
function line(points, x, y, color, isFilled) {
  const parts = segments(points, x, y);
  const area = parts.map((part) => `M${part[0][0]},100L${part.join("L")}V100Z`).join("");
  return svg("g", { class: `color-${color % COLORS}` },
    isFilled && svg("path", { class: "area", d: area }),
    svg("path", { class: "line", d: parts.map((part) => `M${part.join("L")}`).join("") }),
    svg("path", { class: "line dot", d: parts.map((part) => `M${part.at(-1)}h0`).join("") }));
}

/**
 * The marks by their place on the axis. One that is close to a stop, or to another mark, shares that place.
 * @param {Mark[]} marks
 * @param {Axis} x
 * @param {number[]} stops
 */
function placeMarks(marks, x, stops) {
  const reach = Math.max((x.max - x.min) / 100, 1e3);
  /** @type {Map<number, Mark[]>} */
  const places = new Map();
  for (const mark of marks.filter(({ at }) => at >= x.min && at <= x.max + reach)) {
    const isNear = (/** @type {number} */ at) => Math.abs(at - mark.at) <= reach;
    const place = [...places.keys()].find(isNear) ?? stops.find(isNear) ?? Math.min(mark.at, x.max);
    places.set(place, [...places.get(place) ?? [], mark]);
  }
  return places;
}

/** @param {Mark[]} marks */
function markReadout(marks) {
  const more = marks.length - MARKS_PER_READOUT;
  // A cause precedes its effects.
  return [
    ...marks.toSorted((a, b) => a.at - b.at).slice(0, MARKS_PER_READOUT).map(({ tone, label, text }) => h("p", { class: `marked ${tone}` }, h("b", {}, label), " ", text)),
    more > 0 && h("p", { class: "muted" }, `and ${more} more`),
  ];
}

/**
 * Axes around shapes, and a readout that follows the pointer or the arrow keys.
 * @param {string} title
 * @param {Axis} x
 * @param {Axis} y
 * @param {Child} shapes
 * @param {number[]} samples The ascending places on the x axis that `describe` has a readout for.
 * @param {(stop: number) => Child} describe
 * @param {Mark[]} [marks]
 */
function frame(title, x, y, shapes, samples, describe, marks = []) {
  const places = placeMarks(marks, x, samples);
  const stops = [...new Set([...samples, ...places.keys()])].sort((a, b) => a - b);
  const point = (/** @type {HTMLElement} */ plot, /** @type {number | undefined} */ stop) => {
    const cursor = /** @type {HTMLElement} */ (plot.lastElementChild);
    cursor.hidden = stop === undefined;
    if (stop === undefined) return;
    cursor.dataset.stop = String(stop);
    cursor.style.setProperty("--at", String(percent(x, stop)));
    cursor.style.left = `${percent(x, stop)}%`;
    render(cursor, h("div", { class: percent(x, stop) > 50 ? "before" : "after" },
      samples.includes(stop) ? describe(stop) : h("time", {}, clock(stop)), markReadout(places.get(stop) ?? [])));
  };
  /** @typedef {{currentTarget: HTMLElement}} OnPlot */
  const onpointermove = (/** @type {PointerEvent & OnPlot} */ { currentTarget: plot, clientX }) => {
    const { left, width } = plot.getBoundingClientRect();
    const at = x.min + ((clientX - left) / width) * (x.max - x.min);
    point(plot, stops.toSorted((a, b) => Math.abs(a - at) - Math.abs(b - at))[0]);
  };
  const onkeydown = (/** @type {KeyboardEvent & OnPlot} */ { currentTarget: plot, key }) => {
    const current = Number(plot.lastElementChild?.getAttribute("data-stop"));
    if (key === "ArrowLeft") point(plot, stops.findLast((stop) => stop < current) ?? stops[0]);
    if (key === "ArrowRight") point(plot, stops.find((stop) => stop > current) ?? stops.at(-1));
  };
  const hide = (/** @type {OnPlot} */ { currentTarget }) => point(currentTarget, undefined);
  const onfocus = (/** @type {OnPlot} */ { currentTarget }) => point(currentTarget, stops.at(-1));
  return h("div", { class: "chart" }, h("div",
    { class: "plot", role: "group", "aria-label": title, tabindex: 0, onpointermove, onkeydown, onfocus, onblur: hide, onpointerleave: hide },
    y.ticks.map((tick) => h("div", { class: "y-tick", style: `bottom: ${percent(y, tick)}%` }, h("span", {}, y.label(tick)))),
    x.ticks.map((tick) => h("span", { class: "x-tick", style: `left: ${percent(x, tick)}%` }, x.label(tick))),
    [...places].map(([at, here]) =>
      h("div", { class: `mark ${(here.find(({ tone }) => tone === "warn") ?? here[0]).tone}`, style: `left: ${percent(x, at)}%` })),
    svg("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": true }, shapes),
    h("output", { class: "cursor", hidden: true, "data-keep": true })));
}

/**
 * @template {{name: string, color?: number}} S
 * @param {S[]} series
 * @param {(series: S) => Child} [value]
 */
function legend(series, value) {
  return h("ul", { class: "legend" }, series.map((one, index) =>
    h("li", { class: `color-${one.color ?? index % COLORS}` }, h("span", {}, one.name), value && h("b", {}, value(one)))));
}

/** @param {string} text */
export function placeholder(text) {
  return h("div", { class: "chart waiting" }, h("p", {}, text));
}

/**
 * Up to the last hour.
 * @param {string} title
 * @param {Series[]} series
 * @param {number} now
 * @param {(value: number | null | undefined) => string} format
 * @param {Mark[]} marks
 * @param {number[]} [units]
 */
export function timeChart(title, series, now, format, marks, units = [1]) {
  const points = series.flatMap((one) => one.points).filter(([, value]) => value !== null);
  if (!points.length) return [placeholder("Waiting for the first samples…")];
  const stops = [...new Set(points.map(([at]) => at))].sort((a, b) => a - b);
  const x = timeAxis(Math.max(Math.min(stops[0], now - 6e4), now - 36e5), now);
  const y = linearAxis(points.reduce((max, [, value]) => Math.max(max, value ?? 0), 0), format, units);
  const shapes = series.map((one, index) => line(one.points, x, y, one.color ?? index, series.length === 1));
  const describe = (/** @type {number} */ stop) => [
    h("time", {}, clock(stop)),
    legend(series, (one) => format(one.points.findLast(([at]) => at <= stop)?.[1])),
  ];
  return [frame(title, x, y, shapes, stops.filter((stop) => stop >= x.min), describe, marks), series.length > 1 && legend(series)];
}

/**
 * Latency by percentile, with each further nine as wide as the one before.
 * @param {{name: string, color: number, total: number, quantile: (fraction: number) => number}[]} distributions
 */
export function percentileChart(distributions) {
  const name = (/** @type {number} */ nines) => `${Number((100 - 100 / 10 ** nines).toFixed(Math.max(Math.ceil(nines) - 1, 0)))}%`;
  const max = Math.min(Math.max(Math.ceil(Math.log10(Math.max(...distributions.map(({ total }) => total)))), 2), 5);
  const stops = Array.from({ length: 20 * max + 1 }, (_, index) => index / 20);
  /** @type {Series[]} */
  const series = distributions.map(({ quantile, ...rest }) => ({
    ...rest, points: stops.map((nines) => [nines, Math.log10(Math.max(quantile(1 - 10 ** -nines), 1))]),
  }));
  const x = { min: 0, max, ticks: stops.filter(Number.isInteger), label: name };
  const y = latencyAxis(series.flatMap(({ points }) => points.map(([, value]) => value ?? 0)));
  const describe = (/** @type {number} */ stop) => [
    h("time", {}, name(stop)),
    legend(series, ({ points }) => nanoseconds(10 ** (points[stops.indexOf(stop)][1] ?? 0))),
  ];
  const shapes = series.map((one, index) => line(one.points, x, y, one.color ?? 0, index === 0));
  return [frame("Latency by percentile", x, y, shapes, stops, describe), legend(series)];
}

/**
 * Requests by time and latency. A stronger colour is a higher rate.
 * @param {{from: number, to: number, buckets: [number, number][]}[]} columns Buckets are nanoseconds and a count.
 * @param {(column: number) => Child} describe
 */
export function heatMap(columns, describe) {
  const counts = columns.map(({ from, to, buckets }) => {
    /** @type {Map<number, number>} */
    const rows = new Map();
    for (const [ns, count] of buckets) {
      const row = Math.floor(Math.log10(Math.max(ns, 1)) * HEAT_ROWS_PER_DECADE);
      rows.set(row, (rows.get(row) ?? 0) + (1e3 * count) / Math.max(to - from, 1));
    }
    return [...rows];
  });
  const cells = counts.flat();
  if (!cells.length) return [placeholder(columns.length ? "No such requests since this page was opened." : "Waiting for the first samples…")];
  const stops = columns.map(({ from, to }) => (from + to) / 2);
  const now = columns[columns.length - 1].to;
  const x = timeAxis(Math.min(columns[0].from, now - 6e4), now);
  const y = latencyAxis(cells.map(([row]) => row / HEAT_ROWS_PER_DECADE));
  const most = cells.reduce((max, [, perSecond]) => Math.max(max, perSecond), 1);
  const height = 100 / (y.max - y.min) / HEAT_ROWS_PER_DECADE;
  const shapes = columns.map(({ from, to }, index) => counts[index].map(([row, perSecond]) => svg("rect", {
    class: "cell",
    x: percent(x, from),
    width: percent(x, to) - percent(x, from),
    y: 100 - percent(y, row / HEAT_ROWS_PER_DECADE) - height,
    height,
    "fill-opacity": (0.14 + (0.86 * Math.log1p(perSecond)) / Math.log1p(most)).toFixed(2),
  })));
  return [
    frame("Heat map of latency", x, y, shapes, stops, (stop) => describe(stops.indexOf(stop))),
    h("p", { class: "legend" }, "rare", h("span", { class: "ramp" }), rate(most)),
  ];
}

/**
 * A frame over a span, whose readout has the values of one column.
 * @template {Columns} S
 * @param {string} title
 * @param {Span} span
 * @param {Axis} y
 * @param {S[]} series
 * @param {(x: Axis) => Child} shapes
 * @param {(value: number, series: S) => string} format
 * @param {Mark[]} [marks]
 */
function columnFrame(title, { from, to, step }, y, series, shapes, format, marks) {
  const x = timeAxis(from, to);
  const stops = [...new Set(series.flatMap(({ values }) => [...values.keys()]))].sort((a, b) => a - b).map((at) => at + step / 2);
  const describe = (/** @type {number} */ stop) => {
    const at = stop - step / 2;
    return [h("time", {}, clock(at)), legend(series.filter(({ values }) => values.has(at)), (one) => format(one.values.get(at) ?? 0, one))];
  };
  return frame(title, x, y, shapes(x), stops, describe, marks);
}

/**
 * @param {Axis} x
 * @param {number} at
 * @param {number} step
 * @param {number} bottom In percent, as is `height`.
 * @param {number} height
 */
function bar(x, at, step, bottom, height) {
  const width = percent(x, at + step) - percent(x, at);
  return svg("rect", { class: "bar", x: percent(x, at) + 0.08 * width, width: 0.84 * width, y: 100 - bottom - height, height });
}

/**
 * Latencies in nanoseconds by time.
 * @param {string} title
 * @param {Span} span
 * @param {Columns[]} series
 * @param {Mark[]} marks
 */
export function latencyChart(title, span, series, marks) {
  const exponent = (/** @type {number} */ ns) => Math.log10(Math.max(ns, 1e3));
  const exponents = series.flatMap(({ values }) => [...values.values()].map(exponent));
  if (!exponents.length) return [placeholder("No such requests in this period.")];
  const y = latencyAxis(exponents);
  const points = (/** @type {Columns} */ { values }) => [...values].flatMap(([at, ns]) => /** @type {Point[]} */ (
    [[at + span.step / 2, exponent(ns)], ...(values.has(at + span.step) ? [] : [[at, null]])]));
  const shapes = (/** @type {Axis} */ x) => series.map((one, index) => line(points(one), x, y, index, false));
  return [columnFrame(title, span, y, series, shapes, nanoseconds, marks), legend(series)];
}

/**
 * Bars by time, with the series on top of each other.
 * @param {string} title
 * @param {Span} span
 * @param {Columns[]} series
 * @param {(value: number) => string} format
 */
export function stackedChart(title, span, series, format) {
  /** @type {Map<number, number>} */
  const tops = new Map();
  const stacked = series.map(({ values }) => [...values].map(([at, value]) => {
    const below = tops.get(at) ?? 0;
    tops.set(at, below + value);
    return { at, below, value };
  }));
  const y = linearAxis(Math.max(...tops.values()), format, [1]);
  const shapes = (/** @type {Axis} */ x) => stacked.map((parts, index) => svg("g", { class: `color-${series[index].color}` },
    parts.map(({ at, below, value }) => bar(x, at, span.step, percent(y, below), percent(y, value)))));
  return [columnFrame(title, span, y, series, shapes, format), legend(series)];
}

/**
 * A row for each kind of event, with a mark in each column that has any.
 * @param {string} title
 * @param {Span} span
 * @param {(Columns & {format: (value: number) => string})[]} series
 */
export function eventChart(title, span, series) {
  const rows = series.toReversed();
  const y = { min: -0.5, max: rows.length - 0.5, ticks: [...rows.keys()], label: (/** @type {number} */ row) => rows[row].name };
  const shapes = (/** @type {Axis} */ x) => rows.map(({ values, color }, row) => svg("g", { class: `color-${color}` },
    [...values.keys()].map((at) => bar(x, at, span.step, percent(y, row - 0.25), 50 / rows.length))));
  return h("div", { class: "lanes", style: `--lanes: ${rows.length}` },
    columnFrame(title, span, y, series, shapes, (value, { format }) => format(value)));
}

/** @param {Point[]} points */
export function sparkline(points) {
  if (points.length < 2) return null;
  const x = { min: points[0][0], max: points[points.length - 1][0], ticks: [], label: String };
  const y = { ...x, min: 0, max: Math.max(...points.map(([, value]) => value ?? 0), 1) };
  return svg("svg", { class: "sparkline", viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": true },
    line(points, x, y, 0, true));
}
