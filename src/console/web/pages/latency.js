// Latency inside the brokers. They report counters since their start; this page keeps the differences of five minutes.

import { call } from "../api.js";
import { heatMap, percentileChart, placeholder } from "../charts.js";
import { h } from "../dom.js";
import { UNKNOWN, byteRate, clock, compact, count, nanoseconds, sum } from "../format.js";
import { button, card, empty, field, header, link, meter, select, table, tabs, tiles, warnings } from "../widgets.js";
import { lastHour } from "./history.js";

/** @import {Page} from "../main.js" */
/**
 * @typedef {[number, number][]} Buckets Upper bounds in nanoseconds, ascending, with their counts.
 * @typedef {{busy_us: number, connections: number, partitions: number, requests: number, bytes_received: number,
 *   bytes_sent: number}} Shard
 * @typedef {{at_ms: number, api: string, client_id: string, client_host: string, topic: string | null,
 *   partition: number | null, total_us: number, queue_us: number | null, process_us: number, send_us: number | null}} Slow
 * @typedef {{node: number, monotonic_us: number, shards: Shard[], slow_requests: Slow[],
 *   apis: {api: string, latency: {buckets: Buckets}}[],
 *   stages: {stage: string, class: string, latency: {buckets: Buckets}}[]}} Broker
 * @typedef {{from: number, to: number, brokers: Map<number, Map<string, Buckets>>}} Interval
 */

const INTERVALS_MAX = 150;
const PAUSE_MS = 2000;
/** After a longer pause, one column of the heat map would hide when its requests came. */
const INTERVAL_MS_MAX = 20_000;
const SLOW_PER_MINUTE = 5;

/** @type {Interval[]} */
let intervals = [];
/** @type {{at: number, brokers: Broker[]} | null} */
let previous = null;

export function forgetSamples() {
  intervals = [];
  previous = null;
}

/** @param {Page} page */
export function latency(page) {
  if (page.path[1] === "history") lastHour(page, () => views(true));
  else live(page);
}

/** @param {boolean} isHistory */
function views(isHistory) {
  return tabs("Views", [["Live", "#/latency", !isHistory], ["History and stalls", "#/latency/history", isHistory]]);
}

/** @param {Page} page */
function live(page) {
  let draw = () => {};
  const choose = (/** @type {Record<string, string>} */ changes) => {
    page.remember(changes);
    draw();
  };
  page.poll(async (signal) => {
    /** @type {{brokers: Broker[], warnings: string[]}} */
    const { brokers, warnings: texts } = await call("latency", {}, signal);
    const before = record(brokers, Date.now());
    draw = () => page.show(...view(page, brokers, before, texts, choose));
    draw();
  }, PAUSE_MS);
}

/**
 * Adds the interval since the previous reading, and returns that reading.
 * @param {Broker[]} brokers
 * @param {number} at
 */
function record(brokers, at) {
  const before = previous && at - previous.at < INTERVAL_MS_MAX ? previous : null;
  previous = { at, brokers };
  intervals = intervals.filter(({ from }) => at - from < INTERVALS_MAX * PAUSE_MS);
  if (!before) return [];
  /** @type {Interval["brokers"]} */
  const differences = new Map();
  for (const broker of brokers) {
    const earlier = before.brokers.find(({ node }) => node === broker.node);
    if (!earlier) continue;
    const old = histograms(earlier);
    differences.set(broker.node, new Map([...histograms(broker)].map(([name, now]) => [name, subtract(now, old.get(name) ?? [])])));
  }
  intervals.push({ from: before.at, to: at, brokers: differences });
  return before.brokers;
}

/**
 * By name. APIs begin with a capital letter, and stages do not.
 * @param {Broker} broker
 */
function histograms({ apis, stages }) {
  const all = new Map(apis.map(({ api, latency }) => [api, latency.buckets]));
  for (const { stage, class: kind, latency } of stages) all.set(kind ? `${stage} (${kind})` : stage, latency.buckets);
  return all;
}

/**
 * @param {Buckets} now
 * @param {Buckets} before
 * @returns {Buckets}
 */
function subtract(now, before) {
  const counts = new Map(before);
  return now.flatMap(([ns, count]) => (count > (counts.get(ns) ?? 0) ? [[ns, count - (counts.get(ns) ?? 0)]] : []));
}

/** @param {(Buckets | undefined)[]} parts */
function merge(parts) {
  /** @type {Map<number, number>} */
  const counts = new Map();
  for (const [ns, count] of parts.flatMap((part) => part ?? [])) counts.set(ns, (counts.get(ns) ?? 0) + count);
  const buckets = [...counts].sort((a, b) => a[0] - b[0]);
  const total = sum([...counts.values()]);
  const quantile = (/** @type {number} */ fraction) => {
    let left = Math.max(Math.ceil(fraction * total), 1);
    return buckets.find(([, count]) => (left -= count) <= 0)?.[0] ?? 0;
  };
  const text = (/** @type {number} */ fraction) => (total ? nanoseconds(quantile(fraction)) : UNKNOWN);
  return { buckets, total, quantile, text };
}

/**
 * @param {Page} page
 * @param {Broker[]} all
 * @param {Broker[]} before
 * @param {string[]} texts
 * @param {(changes: Record<string, string>) => void} choose
 */
function view(page, all, before, texts, choose) {
  if (!all.length) {
    return [header("Latency"), warnings(texts),
      h("div", { class: "card" }, empty("lock", "Not available", "Latencies need Describe on the cluster."))];
  }
  const only = all.filter(({ node }) => String(node) === page.param("broker"));
  const brokers = only.length ? only : all;
  const cumulative = brokers.map(histograms);
  const names = [...new Set(cumulative.flatMap((named) => [...named].filter(([, buckets]) => buckets.length).map(([name]) => name)))];
  const chosen = [page.param("of"), "Produce"].find((name) => names.includes(name)) ?? names[0] ?? "";
  const within = (/** @type {Interval[]} */ some, /** @type {string} */ name) =>
    merge(some.flatMap((interval) => brokers.map(({ node }) => interval.brokers.get(node)?.get(name))));
  const sinceStart = (/** @type {string} */ name) => merge(cumulative.map((named) => named.get(name)));

  const recent = intervals.filter(({ to }) => Date.now() - to < 58e3);
  const seconds = sum(recent.map(({ from, to }) => to - from)) / 1e3;
  const isLive = !page.param("all") && recent.length > 0;
  const period = isLive ? `Last ${Math.min(Math.round(seconds), 60)} s` : "Since the start";
  const rows = names.map((name) => ({ name, ...(isLive ? within(recent, name) : sinceStart(name)) }));
  const current = rows.find(({ name }) => name === chosen) ?? merge([]);
  const distributions = [{ ...current, name: period, color: 0 }];
  if (isLive) distributions.push({ ...sinceStart(chosen), name: "Since the start", color: 1 });
  const drawn = distributions.filter(({ total }) => total);
  const columns = intervals.map((interval) => ({ ...interval, ...within([interval], chosen) }));
  const describe = (/** @type {number} */ index) => {
    const { to, total, text } = columns[index];
    return [h("time", {}, clock(to)), h("p", {}, `${count(total)} in all, p50 ${text(0.5)}, p99 ${text(0.99)}, max ${text(1)}`)];
  };

  const picker = (/** @type {string} */ label, /** @type {string} */ name, /** @type {[string, string][]} */ options, value = page.param(name)) =>
    field(label, select({ onchange: (event) => choose({ [name]: event.target.value }) }, options, value));
  const percentiles = (/** @type {string} */ label, /** @type {typeof rows} */ some) => card(label, period, table(label, [
    { title: label.slice(0, -1), class: "wraps", cell: ({ name }) => button(breakable(name), () => choose({ of: name }), { class: "link", "aria-pressed": name === chosen }) },
    { title: isLive ? "Per s" : "Count", class: "number", cell: ({ total }) => (isLive ? compact(total / seconds) : count(total)) },
    { title: "p50", class: "number", cell: ({ text }) => text(0.5) },
    { title: "p99", class: "number", cell: ({ text }) => text(0.99) },
    { title: "p99.9", class: "number optional", cell: ({ text }) => text(0.999) },
    { title: "Max", class: "number", cell: ({ text }) => text(1) },
  ], some.filter(({ name, total }) => total || name === chosen), { row: ({ name }) => ({ class: name === chosen ? "chosen" : null, "data-key": name }) }));
  const isApi = (/** @type {{name: string}} */ { name }) => /^[A-Z]/.test(name);
  return [
    header("Latency", {
      note: "Measured in the brokers, from a request’s arrival to the last byte of its response.",
      actions: [
        picker("Request or stage", "of", names.map((name) => [name, name]), chosen),
        picker("Broker", "broker", [["", "All"], ...all.map(({ node }) => /** @type {[string, string]} */ ([`${node}`, `${node}`]))]),
        picker("Period", "all", [["", "Last minute"], ["1", "Since the start"]]),
      ],
    }),
    views(false),
    warnings(texts),
    tiles([
      isLive ? { label: "Per second", value: compact(current.total / seconds) } : { label: "Count", value: count(current.total) },
      { label: "p50", value: current.text(0.5) },
      { label: "p90", value: current.text(0.9) },
      { label: "p99", value: current.text(0.99) },
      { label: "p99.9", value: current.text(0.999) },
      { label: "Max", value: current.text(1) },
    ]),
    h("div", { class: "columns two tall", "data-key": "charts" },
      card("Percentiles", chosen, drawn.length ? percentileChart(drawn) : placeholder("No requests yet.")),
      card("Heat map", chosen, heatMap(columns, describe))),
    h("div", { class: "columns two dense", "data-key": "tables" },
      percentiles("Requests", rows.filter(isApi).sort((a, b) => b.total - a.total)),
      percentiles("Stages", rows.filter((row) => !isApi(row)))),
    card("Shards", null, shardTable(brokers, before)),
    h("div", { class: "dense", "data-key": "slowest" },
      card("Slowest requests", `Up to ${SLOW_PER_MINUTE} of each minute, without the wait of long polls`, slowTable(brokers))),
  ];
}

/** @param {string} name It may wrap before each capital letter. */
function breakable(name) {
  return name.split(/(?=[A-Z])/).map((word) => [word, h("wbr")]);
}

/**
 * @param {Broker[]} brokers
 * @param {Broker[]} before
 */
function shardTable(brokers, before) {
  const rows = brokers.flatMap(({ node, shards, monotonic_us: now }) => shards.map((shard, index) => {
    const earlier = before.find((broker) => broker.node === node);
    const perSecond = (/** @type {keyof Shard} */ name) => {
      const value = earlier && (1e6 * (shard[name] - earlier.shards[index]?.[name])) / (now - earlier.monotonic_us);
      return value !== undefined && value >= 0 ? value : null;
    };
    return { node, index, ...shard, perSecond, busy: perSecond("busy_us") };
  }));
  return table("Shards", [
    { title: "Broker", cell: (shard) => h("b", {}, shard.node) },
    { title: "Shard", cell: (shard) => shard.index },
    { title: "Busy", cell: ({ busy }) => (busy === null ? UNKNOWN : meter(busy / 1e6, 0.8)) },
    { title: "Requests per s", class: "number", cell: (shard) => compact(shard.perSecond("requests")) },
    { title: "Received", class: "number optional", cell: (shard) => byteRate(shard.perSecond("bytes_received")) },
    { title: "Sent", class: "number optional", cell: (shard) => byteRate(shard.perSecond("bytes_sent")) },
    { title: "Connections", class: "number optional", cell: (shard) => count(shard.connections) },
    { title: "Replicas", class: "number", cell: (shard) => count(shard.partitions) },
  ], rows);
}

/** @param {Broker[]} brokers */
function slowTable(brokers) {
  const minute = (/** @type {Slow} */ request) => Math.floor(request.at_ms / 6e4);
  const rows = brokers
    .flatMap(({ node, slow_requests: requests }) => requests.map((request) => ({ node, ...request })))
    .sort((a, b) => minute(b) - minute(a) || b.total_us - a.total_us)
    .filter((request, index, sorted) => index < SLOW_PER_MINUTE || minute(sorted[index - SLOW_PER_MINUTE]) !== minute(request));
  if (!rows.length) return empty("check", "No slow requests", "No recent request took a millisecond or more.");
  const time = (/** @type {number | null} */ us) => nanoseconds(us === null ? null : 1e3 * us);
  const slowest = Math.max(...rows.map((row) => row.total_us));
  const bar = (/** @type {Slow} */ row) => h("span", { class: "stages" }, [row.queue_us, row.process_us, row.send_us].map((us, index) =>
    h("span", { class: `color-${index}`, style: `width: ${(100 * (us ?? 0)) / slowest}%`, title: ["Queue", "Process", "Send"][index] })));
  return table("Slowest requests", [
    { title: "Time", cell: (row) => clock(row.at_ms) },
    { title: "Request", class: "wraps fifth", cell: (row) => [h("span", {}, breakable(row.api)), h("small", {}, `on\u00a0${row.node}`)] },
    { title: "Client", class: "elastic", cell: (row) => h("div", { class: "clipped", title: `${row.client_id} ${row.client_host}` }, h("bdi", {}, row.client_id), h("small", {}, row.client_host)) },
    { title: "Partition", class: "elastic", cell: (row) => (row.topic === null ? UNKNOWN : h("div", { class: "clipped", title: row.topic }, link("topics", row.topic), row.partition !== null && `-${row.partition}`)) },
    { title: "Total", class: "number", cell: (row) => h("b", {}, time(row.total_us)) },
    { title: "Stages", class: "optional", cell: bar },
    { title: "Queue", class: "number keyed color-0", cell: (row) => time(row.queue_us) },
    { title: "Process", class: "number keyed color-1", cell: (row) => time(row.process_us) },
    { title: "Send", class: "number keyed color-2", cell: (row) => time(row.send_us) },
  ], rows);
}
