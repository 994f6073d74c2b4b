// Open transactions, the oldest first.

import { call } from "../api.js";
import { h } from "../dom.js";
import { UNKNOWN, duration, runs } from "../format.js";
import { badge, empty, filter, header, link, pagedTable, paging, toggle, warnings } from "../widgets.js";

/** @import {Page} from "../main.js" */
/** @import {Selection} from "../widgets.js" */
/**
 * @typedef {{id: string, coordinator: number, state: string | null, producer_id: string | null, epoch: number | null,
 *   timeout_ms: number | null, started_ms: number | null, partitions: [string, number[]][]}} Transaction
 */

/** @param {Page} page */
export function transactions(page) {
  page.poll(async (signal) => {
    /** @type {Selection<Transaction> & {now_ms: number}} */
    const selection = await call("transactions", { paging: paging(page), all: !!page.param("all") }, signal);
    const partitions = (/** @type {Transaction} */ row) =>
      row.partitions.map(([topic, indexes]) => h("div", { class: "name" }, link("topics", topic), ` ${runs(indexes)}`));
    const title = page.param("all") ? "No transactional ids" : "No open transactions";
    page.show(
      header("Transactions", { note: "An open transaction holds back read_committed consumers of its partitions." }),
      warnings(selection.warnings),
      h("section", { class: "card" },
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
