// The cluster at a glance: health, throughput, brokers, events, disks and the quorum.

import { ApiError, call, messageOf } from "../api.js";
import { timeChart } from "../charts.js";
import { h } from "../dom.js";
import { eventCard, marksOf, pollWithEvents } from "../events.js";
import { UNKNOWN, byteRate, bytes, count, dateTime, duration, plural, rate, runs, sum } from "../format.js";
import {
  FINDING_TONES, badge, banner, brokerLink, card, empty, findingBanners, header, link, meter, size, table, tiles, toggle, warnings,
} from "../widgets.js";

/** @import {Point} from "../charts.js" */
/** @import {Events} from "../events.js" */
/** @import {Page} from "../main.js" */
/** @import {Column, Finding} from "../widgets.js" */
/**
 * @typedef {{path: string, online: boolean, total_bytes: number | null, free_bytes: number | null, log_bytes: number,
 *   bytes_per_day: number | null, full_at_ms: number | null, cordoned: boolean, replicas: number}} Disk
 * @typedef {{oldest_at_ms: number | null, unscrubbed_logs: number, corrupt_ranges: number}} Scrub
 * @typedef {{id: number, address: string, rack: string | null, state: string, version: string | null,
 *   connections: number | null, leaders: number, replicas: number, out_of_sync: number, disks: Disk[],
 *   io_backend: string | null, scrub: Scrub | null, cannot_move: {count: number, first: [string, number][]},
 *   maintenance: boolean | null, decommissioning: boolean | null}} Broker
 * @typedef {{topic: string, internal: boolean, offline: number, below_min_isr: number, under_replicated: number,
 *   total: number, partitions: number[], out_of_sync: number[]}} Trouble
 * @typedef {{offline: number, under_replicated: number, below_min_isr: number, topics: Trouble[], topic_count: number}} Health
 * @typedef {"records_in" | "bytes_in" | "bytes_out" | "bytes_received" | "bytes_sent"} Measure
 * @typedef {{broker: number} & Record<Measure, Point[]>} Throughput
 * @typedef {{id: string, now_ms: number, brokers: Broker[], topics: number, partitions: number, health: Health,
 *   throughput: Throughput[] | null, findings: Finding[], warnings: string[]}} Cluster
 * @typedef {{id: number, role: string, log_end: string | null, lag: number | null, last_fetch_ms: number | null}} Replica
 * @typedef {{findings: Finding[]} & ({leader: null} | {now_ms: number, leader: number, epoch: number, replicas: Replica[]})} Quorum
 */

const WEEK_MS = 7 * 864e5;
/** @type {Record<string, string>} The cluster's badge, by the kind or the check of its worst finding, or else by its severity. */
const STATES = {
  no_active_controller: "No active controller",
  offline: "Partitions offline",
  hanging_transaction: "Hanging transaction",
  maintenance: "A broker is in maintenance",
  hot_partition: "Unbalanced",
  critical: "Unhealthy",
  degraded: "Degraded",
  warning: "Needs attention",
};

/** @param {Page} page */
export function cluster(page) {
  /** @type {Cluster | undefined} */
  let latest;
  /** @type {Quorum | Error | undefined} */
  let quorum;
  /** @type {Events} */
  let events;
  const draw = () => latest && page.show(...view(page, latest, quorum, events));
  let isAskingQuorum = false;
  // The controller may be down, so the page does not wait for it.
  const loadQuorum = async () => {
    isAskingQuorum = true;
    const isFirst = !quorum;
    quorum = await call("quorum", {}, page.signal).catch((error) => error);
    isAskingQuorum = false;
    if (isFirst) draw();
  };
  pollWithEvents(page, {}, async (signal) => {
    if (!isAskingQuorum) loadQuorum();
    latest = /** @type {Cluster} */ (await call("cluster", {}, signal));
    return (loaded) => {
      events = loaded;
      draw();
    };
  }, 4000);
}

/**
 * @param {Page} page
 * @param {Cluster} cluster
 * @param {Quorum | Error | undefined} quorum
 * @param {Events} events
 */
function view(page, cluster, quorum, events) {
  const { brokers, health, throughput } = cluster;
  const down = brokers.filter((broker) => broker.state !== "up").length;
  const disks = brokers.flatMap((broker) => broker.disks.map((disk) => ({ broker: broker.id, ...disk })));
  const isDenied = quorum instanceof ApiError && quorum.status === 403;
  const isDraining = (/** @type {Broker} */ broker) => broker.decommissioning || (broker.maintenance && broker.leaders > broker.cannot_move.count);
  const voting = quorum instanceof Error ? undefined : quorum;
  const rank = (/** @type {Finding} */ { severity }) => Object.keys(FINDING_TONES).indexOf(severity);
  const findings = [...(voting?.findings ?? []), ...cluster.findings].sort((a, b) => rank(a) - rank(b));
  const problems = findings.filter(({ severity }) => severity !== "note");
  const [worst] = findings;
  const state = !problems.length && brokers.some(isDraining) ? badge("info", "Draining a broker")
    : worst ? badge(FINDING_TONES[worst.severity], STATES[worst.kind] ?? STATES[worst.check] ?? STATES[worst.severity])
      : throughput ? badge("good", "Healthy") : badge("plain", "Only your topics");
  // Without a controller, a dead leader keeps its partitions, so the metadata does not show them as offline.
  const lacksController = voting?.leader === null;
  return [
    header("Cluster", { note: [state, h("code", {}, cluster.id)] }),
    warnings(cluster.warnings),
    findingBanners(problems),
    tiles([
      { label: "Brokers up", value: `${brokers.length - down} of ${brokers.length}`, tone: down > 0 && "bad" },
      { label: "Topics", value: count(cluster.topics) },
      { label: "Partitions", value: count(cluster.partitions) },
      { label: "Under-replicated", value: count(health.under_replicated), tone: health.under_replicated > 0 && "warn" },
      { label: "Below min ISR", value: count(health.below_min_isr), tone: health.below_min_isr > 0 && "bad" },
      { label: "Offline", value: lacksController ? UNKNOWN : count(health.offline), tone: (lacksController || health.offline > 0) && "bad" },
    ]),
    throughput ? throughputCharts(page, throughput, cluster.now_ms, events)
      : card("Throughput", null, empty("lock", "Not allowed", "Throughput, disks and the quorum need Describe on the cluster.")),
    card("Brokers", null, h("div", { class: "compact" }, brokerTable(brokers, voting?.leader ?? undefined, cluster.now_ms))),
    health.topic_count > 0 && troubles(health),
    eventCard(page, events),
    disks.length > 0 && card("Disks", "Forecast from the write rate and retention", diskTable("Disks", disks, cluster.now_ms, [
      { title: "Broker", cell: (disk) => brokerLink(disk.broker) },
      { title: "Log directory", class: "optional", cell: (disk) => h("code", { class: "name" }, disk.path) },
    ])),
    quorum && !isDenied && quorumCard(quorum),
  ];
}

/**
 * @param {Page} page
 * @param {Throughput[]} brokers
 * @param {number} now
 * @param {Events} events
 */
export function throughputCharts(page, brokers, now, events) {
  const isOfRecords = !!page.param("records");
  /** @type {[string, Measure, typeof rate][]} */
  const kinds = [
    ["Records in", "records_in", rate],
    isOfRecords ? ["Bytes in", "bytes_in", byteRate] : ["Network in", "bytes_received", byteRate],
    isOfRecords ? ["Bytes out", "bytes_out", byteRate] : ["Network out", "bytes_sent", byteRate],
  ];
  const charts = kinds.map(([title, key, format]) => {
    const series = brokers.map((broker) => ({ name: `Broker ${broker.broker}`, points: broker[key] }));
    const current = series.flatMap(({ points }) => points.at(-1)?.[1] ?? []);
    const total = h("b", { "data-figure": title }, format(current.length ? sum(current) : null));
    return card(title, total, timeChart(title, series, now, format, marksOf(events)));
  });
  const note = isOfRecords ? "Bytes that producers wrote and consumers read, since the console was opened." : "Network traffic includes replication.";
  return h("div", { "data-key": "throughput" },
    h("div", { class: "columns three" }, charts),
    h("div", { class: "caption" }, h("span", {}, `${note} Dashed lines mark events.`), toggle(page, "records", "Only the bytes of records")));
}

/**
 * @param {Broker[]} brokers
 * @param {number | undefined} controller
 * @param {number} now
 */
function brokerTable(brokers, controller, now) {
  return table("Brokers", [
    { title: "Broker", cell: (broker) => brokerLink(broker.id) },
    { title: "State", class: "badges", cell: (broker) => [brokerState(broker), broker.id === controller && badge("info", "controller")] },
    { title: "Address", class: "optional", cell: (broker) => h("a", { href: `#/cluster/${broker.id}`, tabindex: -1 }, address(broker)) },
    { title: "Rack", class: "optional", cell: (broker) => broker.rack ?? UNKNOWN },
    { title: "Version", class: "optional", cell: (broker) => broker.version ?? UNKNOWN },
    { title: "I/O", class: "optional", cell: (broker) => broker.io_backend ?? UNKNOWN },
    { title: "Leaders", class: "number", cell: (broker) => count(broker.leaders) },
    { title: "Replicas", class: "number", cell: (broker) => count(broker.replicas) },
    { title: "Out of sync", class: "number", cell: ({ out_of_sync: behind }) => (behind ? badge("warn", count(behind)) : "0") },
    { title: "Connections", class: "number optional", cell: (broker) => count(broker.connections) },
    { title: "Last scrub", class: "wraps optional", cell: ({ scrub }) => (scrub ? lastScrub(scrub, now) : UNKNOWN) },
  ], brokers);
}

/**
 * A long one breaks before a dot or its port.
 * @param {Broker} broker
 */
function address({ address }) {
  return h("code", { class: "name" }, address.split(/(?=[.:])/).map((part) => [h("wbr"), part]));
}

/** @param {Broker} broker */
export function brokerState({ state, maintenance, decommissioning }) {
  return [badge(state === "up" ? "good" : "bad", state), maintenance && badge("info", "maintenance"), decommissioning && badge("info", "decommissioning")];
}

/**
 * @param {Scrub} scrub
 * @param {number} now
 */
function lastScrub({ oldest_at_ms: oldest, unscrubbed_logs: unscrubbed, corrupt_ranges: corrupt }, now) {
  if (corrupt) return badge("bad", plural(corrupt, "corrupt range"));
  if (unscrubbed) return `${plural(unscrubbed, "log")} to go`;
  return oldest === null ? UNKNOWN : h("time", { title: dateTime(oldest) }, `${duration(Math.max(now - oldest, 0))} ago`);
}

/** @param {Health} health */
function troubles({ topics, topic_count: total }) {
  const state = (/** @type {Trouble} */ { offline, below_min_isr: belowMin, under_replicated: underReplicated }) => [
    offline > 0 && badge("bad", `${count(offline)} offline`),
    belowMin > 0 && badge("bad", `${count(belowMin)} below min ISR`),
    underReplicated > 0 && badge("warn", `${count(underReplicated)} under-replicated`),
  ];
  const name = (/** @type {Trouble} */ { topic, internal }) => [link("topics", topic, "partitions"), internal && badge("plain", "internal")];
  const partitions = (/** @type {Trouble} */ row) =>
    runs(row.partitions) + (row.total > row.partitions.length ? ` and ${count(row.total - row.partitions.length)} more` : "");
  return card("Unhealthy partitions", total > topics.length ? `The first ${topics.length} of ${count(total)} topics` : null,
    table("Unhealthy partitions", [
      { title: "Topic", class: "badges", cell: name },
      { title: "State", class: "badges", cell: state },
      { title: "Partitions", class: "third wraps optional", cell: partitions },
      { title: "Brokers out of sync", class: "wraps optional", cell: (row) => row.out_of_sync.join(", ") || UNKNOWN },
    ], topics));
}

/**
 * @template {Disk} Row
 * @param {string} label
 * @param {Row[]} disks
 * @param {number} now
 * @param {Column<Row>[]} first The columns that name a disk.
 */
export function diskTable(label, disks, now, first) {
  const full = (/** @type {Disk} */ { full_at_ms: at, bytes_per_day: growth }) => {
    if (at === null) return growth === null ? UNKNOWN : "never";
    const text = [h("span", { class: "optional" }, `${dateTime(at).slice(0, 10)}, `), `in ${duration(Math.max(at - now, 0))}`];
    return at - now < WEEK_MS ? badge("warn", text) : text;
  };
  const usage = (/** @type {Disk} */ { online, total_bytes: total, free_bytes: free }) =>
    !online ? badge("bad", "offline") : total && free !== null ? meter(1 - free / total, 0.85) : UNKNOWN;
  return table(label, [
    ...first,
    { title: "Used", cell: usage },
    { title: "Logs", class: "number optional", cell: (disk) => size(disk.log_bytes) },
    { title: "Free", class: "number", cell: (disk) => size(disk.free_bytes) },
    { title: "Written per day", class: "number optional", cell: (disk) => bytes(disk.bytes_per_day) },
    { title: "Full on", class: "number", cell: full },
  ], disks);
}

/** @param {Quorum | Error} quorum */
function quorumCard(quorum) {
  if (quorum instanceof Error || quorum.leader === null) {
    const text = quorum instanceof Error ? `The quorum cannot be described. ${messageOf(quorum)}` : "No controller responds.";
    return card("Metadata quorum", null, h("div", { class: "padded" }, banner("bad", text)));
  }
  const voters = quorum.replicas.filter(({ role }) => role !== "observer").length;
  const since = (/** @type {number | null} */ ms) => (ms === null ? UNKNOWN : `${duration(Math.max(quorum.now_ms - ms, 0))} ago`);
  return card("Metadata quorum", `${plural(voters, "voter")}, epoch ${count(quorum.epoch)}`, table("Metadata quorum", [
    { title: "Node", cell: (node) => h("b", {}, node.id) },
    { title: "Role", cell: ({ role }) => badge(role === "leader" ? "info" : "plain", role) },
    { title: "Log end offset", class: "number", cell: (node) => count(node.log_end) },
    { title: "Lag", class: "number", cell: (node) => count(node.lag) },
    { title: "Last fetch", class: "number", cell: (node) => (node.role === "leader" ? UNKNOWN : since(node.last_fetch_ms)) },
  ], quorum.replicas));
}
