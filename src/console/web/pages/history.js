// The hour that the brokers keep: percentiles, stalls, waits and events on one time axis, also from before anyone looked.

import { call } from "../api.js";
import { eventChart, latencyChart, stackedChart } from "../charts.js";
import { h } from "../dom.js";
import { marksOf, pollWithEvents } from "../events.js";
import { UNKNOWN, bytes, count, dateTime, duration, nanoseconds, sum } from "../format.js";
import { banner, card, empty, field, header, meter, select, table, warnings } from "../widgets.js";

/** @import {Mark} from "../charts.js" */
/** @import {Child} from "../dom.js" */
/** @import {Page} from "../main.js" */
/**
 * @typedef {[string, number][]} Amounts By the name of a cause or an event.
 * @typedef {{stage: string, p50_us: number, p99_us: number, max_us: number}} Percentiles
 * @typedef {{at_ms: number, stages: Percentiles[], events: Amounts, stalled_us: Amounts, waited_us: Amounts}} Column
 * @typedef {{at_us: number, duration_us: number, shard: number, is_wait: boolean, cause: string, parts: Amounts,
 *   what: string | null, file: string | null, client_id: string | null, follower: number | null}} Stall
 * @typedef {{node: number, now_ms: number, threshold_us: number, columns: Column[], longest: Stall[]}} Broker
 * @typedef {[string, string][]} Meanings
 * @typedef {{column_ms: number, nodes: number[], brokers: Broker[], causes: Meanings, events: Meanings, stages: Meanings,
 *   warnings: string[]}} History
 */

/** @type {[string, string][]} In seconds. */
const PERIODS = [["", "Last hour"], ["600", "Last 10 minutes"], ["120", "Last 2 minutes"]];
const HOUR = 3600;
const PAUSE_MS = 2000;
const LONGEST = 10;
/** Stalls have this many causes, and waits have their own charts. The colour after these is grey. */
const CAUSE_COLORS = 8;

const microseconds = (/** @type {number} */ us) => nanoseconds(1e3 * us);

/**
 * @param {Page} page
 * @param {() => Child} tabs
 */
export function lastHour(page, tabs) {
  /** @type {{key: string, due: number, history: History} | null} */
  let last = null;
  pollWithEvents(page, {}, async (signal) => {
    const seconds = Number(PERIODS.find(([value]) => value === page.param("seconds"))?.[0]) || HOUR;
    const request = { seconds, broker: /^\d{1,9}$/.test(page.param("broker")) ? Number(page.param("broker")) : null };
    const key = JSON.stringify(request);
    // The brokers send all their seconds each time, so they are asked once per column.
    if (last?.key !== key || Date.now() >= last.due) {
      /** @type {History} */
      const history = await call("history", request, signal);
      last = { key, history, due: Date.now() + (history.warnings.length ? 0 : history.column_ms) };
    }
    const { history } = last;
    return (events) => page.show(...view(page, history, tabs(), marksOf(events)));
  }, PAUSE_MS);
}

/**
 * @param {Page} page
 * @param {History} history
 * @param {Child} tabs
 * @param {Mark[]} marks
 */
function view(page, history, tabs, marks) {
  const { brokers, stages, column_ms: step } = history;
  const [stage, meaning] = stages.find(([name]) => name === page.param("stage")) ?? stages[0];
  const picker = (/** @type {string} */ label, /** @type {string} */ name, /** @type {[string, string][]} */ options) =>
    field(label, select({ onchange: (event) => page.update({ [name]: event.target.value }) }, options, page.param(name)));
  const top = [
    header("Latency", {
      note: "A stall holds up a whole shard. In a wait, the shard runs while requests wait for a disk, a follower or a client.",
      actions: [
        picker("Stage", "stage", stages.filter(([name]) => name !== "other").map(([name]) => [name, name])),
        picker("Broker", "broker", [["", "All"], ...history.nodes.map((node) => /** @type {[string, string]} */ ([`${node}`, `${node}`]))]),
        picker("Period", "seconds", PERIODS),
      ],
    }),
    tabs,
    warnings(history.warnings),
  ];
  if (!brokers.length) {
    const isDown = history.warnings.length > 0 || (!!page.param("broker") && !history.nodes.includes(Number(page.param("broker"))));
    return [...top, h("div", { class: "card" }, isDown ? empty("alert", "Not available", "Only a running broker reports its history.")
      : empty("lock", "Not available", "The history needs Describe on the cluster. Apache Kafka and earlier releases keep none."))];
  }

  /** @type {Map<number, Column[]>} */
  const byTime = new Map();
  for (const column of brokers.flatMap((broker) => broker.columns)) {
    const at = Math.floor(column.at_ms / step) * step;
    byTime.set(at, [...byTime.get(at) ?? [], column]);
  }
  const columns = [...byTime].sort(([a], [b]) => a - b);
  const end = (Math.floor(Math.max(...brokers.map(({ now_ms: now }) => now)) / step) + 1) * step;
  const span = { from: Math.min(columns[0]?.[0] ?? end, end - 20 * step), to: end, step };
  const percentiles = /** @type {const} */ ([["p50", "p50_us"], ["p99", "p99_us"], ["Max", "max_us"]]).map(([name, member]) => ({
    name,
    values: new Map(columns.flatMap(([at, parts]) => {
      const found = parts.flatMap((part) => part.stages).filter((one) => one.stage === stage);
      return found.length ? [[at, 1e3 * Math.max(...found.map((one) => one[member]))]] : [];
    })),
  }));
  /** The names that occur, with their sums by column. */
  const amounts = (/** @type {"events" | "stalled_us" | "waited_us"} */ member, /** @type {Meanings} */ meanings) =>
    meanings.map(([name, text], index) => {
      const of = (/** @type {Column[]} */ parts) => sum(parts.flatMap((part) => part[member]).map(([key, value]) => (key === name ? value : 0)));
      const values = new Map(columns.map(([at, parts]) => /** @type {[number, number]} */ ([at, of(parts)])).filter(([, value]) => value));
      return { name, text, values, total: sum([...values.values()]), color: name === "unknown" ? CAUSE_COLORS : index % CAUSE_COLORS };
    }).filter(({ total }) => total);
  const [stalls, waits] = [amounts("stalled_us", history.causes), amounts("waited_us", history.causes)];
  const events = amounts("events", history.events).map((event) => ({ ...event, format: event.name.endsWith("bytes") ? bytes : count }));
  const perColumn = `Of all shards, per ${duration(step)}`;
  const unrecorded = brokers.filter(({ threshold_us: us }) => !us).map(({ node }) => node);
  return [
    ...top,
    unrecorded.length > 0 && banner("info", `Broker ${unrecorded.join(", ")} records no stalls: millstream.stall.threshold.ms is 0.`),
    h("div", { class: "stack timeline", "data-key": "timeline" },
      card("Percentiles", `Of ${meaning}; the highest of any broker and second`, latencyChart("Percentiles by time", span, percentiles, marks)),
      card("Stalls", stalls.length ? perColumn : "None", stalls.length > 0 && stackedChart("Stalls by cause", span, stalls, microseconds)),
      card("Waits", waits.length ? perColumn : "None", waits.length > 0 && stackedChart("Waits by cause", span, waits, microseconds)),
      card("Events", events.length ? null : "None", events.length > 0 && eventChart("Events by time", span, events))),
    h("div", { class: "columns two dense", "data-key": "causes" },
      causeCard("Causes of stalls", stalls), causeCard("Causes of waits", waits)),
    h("div", { class: "stack dense", "data-key": "longest" },
      longestCard("Longest stalls", brokers, false), longestCard("Longest waits", brokers, true)),
  ];
}

/**
 * @param {string} title
 * @param {{name: string, text: string, total: number}[]} causes
 */
function causeCard(title, causes) {
  const all = sum(causes.map(({ total }) => total));
  return causes.length > 0 && card(title, null, table(title, [
    { title: "Cause", cell: ({ name }) => name },
    { title: "Meaning", class: "wraps optional", cell: ({ text }) => text },
    { title: "Total", class: "number", cell: ({ total }) => microseconds(total) },
    { title: "Share", cell: ({ total }) => meter(total / all, Infinity) },
  ], causes.toSorted((a, b) => b.total - a.total)));
}

/**
 * @param {string} title
 * @param {Broker[]} brokers
 * @param {boolean} ofWaits
 */
function longestCard(title, brokers, ofWaits) {
  const rows = brokers
    .flatMap(({ node, longest }) => longest.filter((stall) => stall.is_wait === ofWaits).map((stall) => ({ node, ...stall })))
    .sort((a, b) => b.duration_us - a.duration_us)
    .slice(0, LONGEST);
  const detail = (/** @type {Stall} */ { what, file, client_id: client, follower }) =>
    [what, file, client !== null && `client ${client}`, follower !== null && `follower ${follower}`].filter(Boolean).join(", ") || UNKNOWN;
  const parts = (/** @type {Stall} */ stall) => stall.parts.map(([cause, us]) => `${cause} ${microseconds(us)}`).join(", ");
  return rows.length > 0 && card(title, null, table(title, [
    { title: "Time", cell: (row) => dateTime(Math.floor(row.at_us / 1e3)).slice(11) },
    { title: "Broker", cell: (row) => row.node },
    { title: "Shard", class: "optional", cell: (row) => row.shard },
    { title: "Duration", class: "number", cell: (row) => h("b", {}, microseconds(row.duration_us)) },
    { title: "Cause", cell: (row) => h("span", { title: parts(row) }, row.cause) },
    { title: "Detail", class: "wide optional", cell: (row) => h("span", { class: "name" }, detail(row)) },
  ], rows));
}
