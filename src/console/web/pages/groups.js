// The list of consumer groups, and one group's lag, members, rebalances and other events.

import { call } from "../api.js";
import { placeholder, sparkline, timeChart } from "../charts.js";
import { deleteGroup, resetOffsets } from "../dialogs.js";
import { h } from "../dom.js";
import { eventCard, marksOf, pollWithEvents, rebalanceCard } from "../events.js";
import { UNKNOWN, compact, count, duration, runs } from "../format.js";
import { badge, button, card, client, empty, filter, findingBanners, header, link, pagedTable, paging, table, tiles, warnings } from "../widgets.js";

/** @import {Point} from "../charts.js" */
/** @import {ClusterEvent, Events, Rebalance} from "../events.js" */
/** @import {Page} from "../main.js" */
/** @import {Finding, Selection} from "../widgets.js" */
/**
 * @typedef {{id: string, state: string, kind: string, coordinator: number, lag: number | null, known_lag: number | null, lags: Point[],
 *   topics: string[]}} Common
 * @typedef {Common & {members: number | null, topic_count: number}} Summary
 * @typedef {{in_flight: number, delayed: number, blocked: boolean, dead_letter_error: string | null,
 *   oldest: {offset: string, state: string, attempts: number, age_ms: number} | null}} ShareWindow
 * @typedef {{topic: string, partition: number, committed: string | null, end: string | null, lag: number | null,
 *   lag_ms: number | null, client_id: string | null, host: string | null, window: ShareWindow | null}} Partition
 * @typedef {{id: string, instance_id: string | null, client_id: string, host: string,
 *   assignment: Record<string, number[]>, tasks: Record<"active" | "standby", Record<string, number[]>> | null}} Member
 * @typedef {Common & {now_ms: number, assignor: string | null, members: Member[], table: Selection<Partition>,
 *   rebalances: Rebalance[] | null, lag_seconds: Point[], findings: Finding[], warnings: string[]}} Group
 */

/**
 * A lower bound if the lag of a partition is unknown.
 * @param {{lag: number | null, known_lag: number | null}} group
 */
const totalLag = ({ lag, known_lag: known }) => (lag === null && known ? `at least ${count(known)}` : count(lag));

/** What a partition's leader reports of a share group. */
const WINDOW_COLUMNS = [
  { title: "In flight", class: "number", cell: (/** @type {Partition} */ row) => count(row.window?.in_flight ?? null) },
  { title: "Delayed", class: "number optional", cell: (/** @type {Partition} */ row) => count(row.window?.delayed ?? null) },
  { title: "Oldest record", class: "optional", cell: oldestRecord },
];

/** @param {Partition} row */
function oldestRecord(row) {
  if (!row.window?.oldest) return UNKNOWN;
  const { offset, state, attempts, age_ms: age } = row.window.oldest;
  const label = row.window.blocked ? badge("warn", `${state}, window full`) : badge("plain", state);
  return [label, h("small", {}, `offset ${offset}, attempt ${attempts}, ${duration(age)}`)];
}

/** @param {Page} page */
export function groups(page) {
  if (page.path.length > 1) {
    pollWithEvents(page, { group: page.path[1] }, async (signal) => {
      const described = await call("group", { group: page.path[1], paging: paging(page) }, signal);
      return (events) => page.show(...group(page, described, events));
    });
    return;
  }
  page.poll(async (signal) => {
    /** @type {Selection<Summary>} */
    const selection = await call("groups", { paging: paging(page) }, signal);
    const why = page.viewer.user ? "There are none that you may describe." : "A group appears when a consumer joins it or commits an offset.";
    page.show(header("Consumer groups"), warnings(selection.warnings), groupTable(page, selection, empty("groups", "No consumer groups", why)));
  });
}

/** @param {string} state */
function stateBadge(state) {
  return badge(state === "Stable" ? "good" : state === "Empty" || state === "Dead" ? "plain" : "warn", state);
}

/**
 * @param {Page} page
 * @param {Selection<Summary>} selection
 * @param {Node} nothing
 */
export function groupTable(page, selection, nothing) {
  const topics = (/** @type {Summary} */ { topics, topic_count: total }) => [
    topics.map((name, index) => h("span", {}, index > 0 && ", ", link("topics", name))),
    total > topics.length && ` and ${count(total - topics.length)} more`,
  ];
  return h("section", { class: "card" },
    h("div", { class: "toolbar" }, filter(page, "Filter groups")),
    pagedTable(page, "Consumer groups", [
      { title: "Group", sort: "", cell: (group) => link("groups", group.id) },
      { title: "State", sort: "state", cell: (group) => stateBadge(group.state) },
      { title: "Protocol", class: "optional", cell: (group) => group.kind },
      { title: "Topics", class: "optional", cell: topics },
      { title: "Members", class: "number optional", cell: (group) => count(group.members) },
      { title: "Coordinator", class: "number optional", cell: (group) => group.coordinator },
      { title: "Lag", sort: "lag", class: "number", cell: totalLag },
      { title: "Trend", class: "optional", cell: (group) => sparkline(group.lags) },
    ], selection, nothing));
}

/**
 * @param {Page} page
 * @param {Group} group
 * @param {Events} events
 */
function group(page, group, events) {
  const { id, members, now_ms: now, table: partitions } = group;
  const ages = partitions.rows.filter(({ committed }) => committed !== null).map((row) => row.lag_ms);
  const isWhole = partitions.total === partitions.rows.length && !page.param("filter");
  const lastSample = group.lag_seconds.at(-1)?.[1] ?? null;
  const lagMs = isWhole && ages.length && !ages.includes(null) ? Math.max(...ages.map(Number)) : lastSample && 1e3 * lastSample;
  const seconds = (/** @type {number | null | undefined} */ value) => duration(value && 1e3 * value);
  /** @type {Point[]} */
  const lagSeconds = [...group.lag_seconds, [now, lagMs && lagMs / 1e3]];
  const marks = marksOf(events);
  const isShare = group.kind === "share";
  const deadLetterErrors = new Set(partitions.rows.flatMap((row) => row.window?.dead_letter_error ?? []));
  const isOther = (/** @type {ClusterEvent} */ event) => !event.rebalance;
  const hasOthers = !(events instanceof Error) && !!events?.events.some(isOther);
  const reset = () => resetOffsets(page, id, group.topics);
  return [
    header(id || "(no name)", {
      parent: ["Consumer groups", "#/groups"],
      note: stateBadge(group.state),
      actions: page.viewer.writable && [button("Delete group", () => deleteGroup(id, members.length), { class: "bad" }), button("Reset offsets", reset)],
    }),
    warnings([...group.warnings, ...[...deadLetterErrors].map((error) => `Dead letters cannot be written: ${error}`)]),
    findingBanners(group.findings),
    tiles([
      { label: "Lag", value: totalLag(group), detail: "records" },
      { label: "Time lag", value: duration(lagMs), detail: "oldest unread record" },
      { label: "Members", value: count(members.length) },
      { label: "Partitions", value: count(partitions.total) },
      { label: "Protocol", value: group.kind, detail: group.assignor },
      { label: "Coordinator", value: `Broker ${group.coordinator}` },
    ]),
    h("div", { class: "columns two", "data-key": "charts" },
      card("Lag in records", null, group.topics.length
        ? timeChart("Lag in records", [{ name: "Lag", points: [...group.lags, [now, group.lag]] }], now, compact, marks)
        : placeholder("No offsets are committed.")),
      card("Lag in time", null, lagSeconds.some(([, value]) => value !== null)
        ? timeChart("Lag in time", [{ name: "Lag", points: lagSeconds }], now, seconds, marks, [0.001, 1, 60, 3600, 86400])
        : placeholder("Unknown. It needs committed offsets whose records exist and that you may read."))),
    card("Partitions", null, pagedTable(page, "Partitions", [
      { title: "Topic", sort: "", cell: (row) => link("topics", row.topic) },
      { title: "Partition", class: "number", cell: (row) => row.partition },
      { title: isShare ? "Start offset" : "Committed", class: "number optional", cell: (row) => count(row.committed) },
      { title: "End offset", class: "number optional", cell: (row) => count(row.end) },
      { title: "Lag", sort: "lag", class: "number", cell: (row) => count(row.lag) },
      { title: "Time lag", class: "number", cell: (row) => duration(row.lag_ms) },
      ...(isShare ? WINDOW_COLUMNS : []),
      { title: isShare ? "Held by" : "Consumer", class: "optional", cell: (row) => (row.host === null ? UNKNOWN : client(row.client_id, row.host)) },
    ], partitions, empty("topics", "No partitions", "The group has no assignment and no committed offsets."))),
    card("Members", null, members.length ? memberTable(members) : empty("groups", "No members", "No consumer of this group is running.")),
    rebalanceCard(page, events, group),
    hasOthers && eventCard(page, events, isOther),
  ];
}

/** @param {Member[]} members */
function memberTable(members) {
  const assignment = (/** @type {Member} */ member) => {
    const topics = Object.entries(member.assignment).filter(([, partitions]) => partitions.length);
    if (!topics.length) return badge("warn", "none");
    return topics.map(([topic, partitions]) => h("div", { class: "name" }, link("topics", topic), ` ${runs(partitions)}`));
  };
  const tasks = (/** @type {string} */ title, /** @type {"active" | "standby"} */ role) => ({
    title,
    cell: (/** @type {Member} */ member) => {
      const subtopologies = Object.entries(member.tasks?.[role] ?? {}).filter(([, partitions]) => partitions.length);
      return subtopologies.length ? subtopologies.map(([id, partitions]) => h("div", {}, `${id}: ${runs(partitions)}`)) : UNKNOWN;
    },
  });
  return table("Members", [
    { title: "Client", cell: (member) => client(member.client_id, member.host) },
    { title: "Member id", class: "optional", cell: (member) => h("code", { class: "name" }, member.id) },
    { title: "Instance id", class: "optional", cell: (member) => member.instance_id ?? UNKNOWN },
    { title: "Partitions", cell: assignment },
    ...(members.some((member) => member.tasks) ? [tasks("Active tasks", "active"), tasks("Standby tasks", "standby")] : []),
  ], members.toSorted((a, b) => a.id.localeCompare(b.id)));
}
