// The mirrors of other clusters, and how far each topic is behind its source.

import { call } from "../api.js";
import { h } from "../dom.js";
import { UNKNOWN, count, duration, sentence } from "../format.js";
import { badge, banner, card, empty, filter, header, link, pagedTable, paging, table } from "../widgets.js";

/** @import {Page} from "../main.js" */
/** @import {Selection, Tone} from "../widgets.js" */
/**
 * @typedef {{name: string, source: string[], state: string, topics: number, stopped: number, lag_records: number,
 *   lag_ms: number, groups: number, offsets_age_ms: number | null, problems: string[], notes: string[]}} Mirror
 * @typedef {{mirror: string, topic: string, partitions: number, state: string, reason: string | null,
 *   lag_records: number | null, lag_ms: number | null}} Topic
 */

/** @type {Record<string, Tone>} */
const TONES = { copying: "good", waiting: "warn", stopped: "bad", closing: "info", sealed: "info" };
/** The problems and notes of one mirror that are shown. */
const REMARKS_MAX = 5;

/** @param {Page} page */
export function mirrors(page) {
  page.poll(async (signal) => {
    /** @type {{mirrors: Mirror[], topics: Selection<Topic>}} */
    const status = await call("mirrors", { paging: paging(page) }, signal);
    if (!status.mirrors.length) {
      page.show(header("Mirrors"), h("div", { class: "card" }, empty("mirrors", "No mirrors",
        "Copy another cluster’s topics with their offsets by ", h("code", {}, "millstream mirror create"))));
      return;
    }
    page.show(
      header("Mirrors"),
      ...status.mirrors.flatMap(({ name, problems, notes }) => [
        ...problems.slice(0, REMARKS_MAX).map((text) => banner("warn", [h("b", {}, name), `: ${text}`])),
        ...notes.slice(0, REMARKS_MAX).map((text) => banner("info", [h("b", {}, name), `: ${text}`])),
      ]),
      card("Mirrors", null, mirrorTable(status.mirrors)),
      card("Topics", null, h("div", { class: "toolbar flush" }, filter(page, "Filter by topic")), topicTable(page, status.topics)),
    );
  }, 2000);
}

/** @param {string} state */
function stateBadge(state) {
  return badge(TONES[state] ?? "plain", state);
}

/** @param {Mirror} mirror */
function mirrorBadge({ state, stopped, problems }) {
  if (stopped) return badge("bad", `${count(stopped)} stopped`);
  return problems.length ? badge("warn", state) : stateBadge(state);
}

/** @param {number | null} ms */
function behind(ms) {
  return ms === null ? UNKNOWN : duration(ms);
}

/** @param {Mirror[]} rows */
function mirrorTable(rows) {
  return table("Mirrors", [
    { title: "Mirror", cell: (mirror) => mirror.name },
    { title: "Source", class: "optional", cell: (mirror) => mirror.source.join(", ") },
    { title: "State", cell: mirrorBadge },
    { title: "Topics", class: "number optional", cell: (mirror) => count(mirror.topics) },
    { title: "Lag", class: "number", cell: (mirror) => count(mirror.lag_records) },
    { title: "Behind", class: "number", cell: (mirror) => behind(mirror.lag_ms) },
    { title: "Groups", class: "number optional", cell: (mirror) => count(mirror.groups) },
    { title: "Age of offsets", class: "number optional", cell: (mirror) => behind(mirror.offsets_age_ms) },
  ], rows);
}

/**
 * @param {Page} page
 * @param {Selection<Topic>} topics
 */
function topicTable(page, topics) {
  const state = (/** @type {Topic} */ { state, reason }) => [stateBadge(state), reason && h("p", { class: "help name" }, sentence(reason))];
  return pagedTable(page, "Topics", [
    { title: "Topic", cell: (topic) => link("topics", topic.topic) },
    { title: "Mirror", class: "optional", cell: (topic) => topic.mirror },
    { title: "Partitions", class: "number optional", cell: (topic) => count(topic.partitions) },
    { title: "Lag", class: "number", cell: (topic) => count(topic.lag_records) },
    { title: "Behind", class: "number", cell: (topic) => behind(topic.lag_ms) },
    { title: "State", class: "third", cell: state },
  ], topics, empty("topics", "No topics", "No topic of a source matches yet."));
}
