// Open transactions, the oldest first.

import { call } from "../api.js";
import { h } from "../dom.js";
import { UNKNOWN, count, dateTime, duration, runs } from "../format.js";
import { badge, banner, card, empty, filter, header, link, pagedTable, paging, table, toggle, warnings, withCode } from "../widgets.js";

/** @import {Page} from "../main.js" */
/** @import {Selection} from "../widgets.js" */
/**
 * @typedef {{id: string, coordinator: number, state: string | null, producer_id: string | null, epoch: number | null,
 *   timeout_ms: number | null, started_ms: number | null, partitions: [string, number[]][]}} Transaction
 * @typedef {{topic: string, partition: number, start_offset: string, producer_id: string, state: string,
 *   written_ms: number | null}} Uncoordinated
 */

/** @param {{rows: Uncoordinated[], total: number}} uncoordinated */
function hangingCard({ rows, total }) {
  const isKnown = rows.some(({ state }) => state === "Hanging");
  const title = isKnown ? "Hanging transactions" : "Transactions of unknown owners";
  return total > 0 && card(title, total > rows.length ? `${count(rows.length)} of ${count(total)}` : null,
    isKnown ? banner("warn", withCode("No coordinator will end these. Inspect them with `millstream txns describe`, and end them with `millstream txns abort`."))
      : banner("info", "These are open in a partition. Their coordinator is not available, or you may not describe their transactional ids."),
    table(title, [
      { title: "Topic", cell: (row) => link("topics", row.topic) },
      { title: "Partition", class: "number", cell: (row) => row.partition },
      { title: "Start offset", class: "number", cell: (row) => count(row.start_offset) },
      { title: "State", class: "optional", cell: ({ state }) => badge(state === "Hanging" ? "bad" : "warn", state) },
      { title: "Producer id", class: "number optional", cell: (row) => row.producer_id },
      { title: "Last record", class: "optional", cell: (row) => dateTime(row.written_ms) },
    ], rows));
}

/** @param {Page} page */
export function transactions(page) {
  page.poll(async (signal) => {
    /** @type {Selection<Transaction> & {now_ms: number, uncoordinated: {rows: Uncoordinated[], total: number}}} */
    const selection = await call("transactions", { paging: paging(page), all: !!page.param("all") }, signal);
    const partitions = (/** @type {Transaction} */ row) =>
      row.partitions.map(([topic, indexes]) => h("div", { class: "name" }, link("topics", topic), ` ${runs(indexes)}`));
    const title = page.param("all") ? "No transactional ids" : `No ${selection.uncoordinated.total ? "other " : ""}open transactions`;
    page.show(
      header("Transactions", { note: "An open transaction holds back read_committed consumers of its partitions." }),
      warnings(selection.warnings),
      hangingCard(selection.uncoordinated),
      h("section", { class: "card", "data-key": "coordinated" },
        h("div", { class: "toolbar" }, filter(page, "Filter transactional ids"), toggle(page, "all", "Include ids without an open transaction")),
        pagedTable(page, "Transactions", [
          { title: "Transactional id", cell: (row) => h("b", { class: "name" }, row.id) },
          { title: "State", class: "optional", cell: ({ state, started_ms: started }) => state && badge(started === null ? "plain" : "info", state) },
          { title: "Open for", class: "number", cell: ({ started_ms: started }) => duration(started && Math.max(selection.now_ms - started, 0)) },
          { title: "Timeout", class: "number optional", cell: (row) => duration(row.timeout_ms) },
          { title: "Partitions", cell: (row) => (row.partitions.length ? partitions(row) : UNKNOWN) },
          { title: "Producer id", class: "number optional", cell: (row) => row.producer_id ?? UNKNOWN },
          { title: "Epoch", class: "number optional", cell: (row) => row.epoch ?? UNKNOWN },
          { title: "Coordinator", class: "number optional", cell: (row) => row.coordinator },
        ], selection, empty("transactions", title, page.viewer.user ? "There are none that you may describe." : "The coordinators know of none."))));
  });
}
