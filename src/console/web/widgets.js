// The parts that pages are made of.

import { h, svg } from "./dom.js";
import { UNKNOWN, bytes, count, duration, printable } from "./format.js";

/** @import {Child, Attributes} from "./dom.js" */
/** @import {Page} from "./main.js" */
/** @typedef {"good" | "warn" | "bad" | "info" | "plain"} Tone */

/**
 * One page of a table that the broker sorts and filters.
 * @template Row
 * @typedef {{rows: Row[], page: number, page_rows: number, total: number, warnings?: string[]}} Selection
 */

/**
 * @template Row
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: Row) => Child} cell
 * @property {string} [class] `number` aligns to the right; `optional` hides the column in narrow windows, and
 *   `summary` in wide ones.
 * @property {string} [sort]
 */

const ICONS = {
  cluster: "M4 4h16v6H4zM4 14h16v6H4zM7.5 7h.1M7.5 17h.1",
  latency: "M3 12h4l3-8 4 16 3-8h4",
  balancer: "M12 4v16M8 20h8M5 7h14M5 7l-3 7a3 3 0 006 0zM19 7l-3 7a3 3 0 006 0z",
  topics: "M12 3l9 5-9 5-9-5zM3 12.5l9 5 9-5M3 16.5l9 5 9-5",
  schemas: "M9 4H8a2 2 0 00-2 2v3.5L4 12l2 2.5V18a2 2 0 002 2h1M15 4h1a2 2 0 012 2v3.5l2 2.5-2 2.5V18a2 2 0 01-2 2h-1",
  mirrors: "M12 3v18M8 7L3 17h5zM16 7l5 10h-5z",
  groups: "M9 11a3.5 3.5 0 100-7 3.5 3.5 0 000 7zM2.5 20a6.5 6.5 0 0113 0M16 4.3a3.5 3.5 0 010 6.4M18 14.5a6.5 6.5 0 013.5 5.5",
  transactions: "M4 8h15l-4-4M20 16H5l4 4",
  security: "M12 3l8 3v6c0 4.5-3.2 7.8-8 9-4.8-1.2-8-4.5-8-9V6z",
  doctor: "M9 3h6v6h6v6h-6v6H9v-6H3V9h6z",
  check: "M12 21a9 9 0 100-18 9 9 0 000 18zM8 12.5l3 3 5-6",
  alert: "M12 4l9.5 16h-19zM12 10v4.5M12 17.3v.1",
  lock: "M5 11h14v10H5zM8 11V7a4 4 0 018 0v4",
  search: "M10.5 17a6.5 6.5 0 100-13 6.5 6.5 0 000 13zM15.5 15.5L20 20",
  theme: "M12 21a9 9 0 100-18 9 9 0 000 18zM12 3v18M12 8h7.5M12 12h9M12 16h7.5",
  logout: "M10 4H5v16h5M15 8l4 4-4 4M19 12H9",
  chevron: "M9 6l6 6-6 6",
};

/** @typedef {keyof typeof ICONS} Icon */

/** @param {Icon} name */
export function icon(name) {
  return svg("svg", { class: "icon", viewBox: "0 0 24 24", "aria-hidden": true }, svg("path", { d: ICONS[name] }));
}

/**
 * @param {string} section
 * @param {string} name
 * @param {string} [tab]
 */
export function hrefOf(section, name, tab) {
  return `#/${section}/${encodeURIComponent(name)}${tab ? `/${tab}` : ""}`;
}

/**
 * @param {"topics" | "groups" | "schemas"} section
 * @param {string} name
 * @param {string} [tab]
 */
export function link(section, name, tab) {
  return h("a", { class: "name", href: hrefOf(section, name, tab) }, printable(name) || "(no name)");
}

/**
 * @param {string | null} id
 * @param {string} host
 */
export function client(id, host) {
  return [h("span", { class: "name" }, printable(id ?? "")), h("small", {}, host.replace(/^\//, ""))];
}

/** @param {number} id */
export function brokerLink(id) {
  return h("a", { class: "broker", href: hrefOf("cluster", String(id)), "aria-label": `Broker ${id}` }, id);
}

/**
 * @param {string} title
 * @param {{parent?: [string, string], note?: Child, actions?: Child}} [parts]
 */
export function header(title, { parent, note, actions } = {}) {
  document.title = `${printable(title)} · Millstream`;
  return h("header", { class: "page-header" },
    h("div", {},
      parent && h("a", { class: "parent", href: parent[1] }, parent[0]),
      h("h1", {}, printable(title)),
      note && h("p", { class: "note" }, note)),
    h("div", { class: "actions" }, actions));
}

/**
 * @param {Tone} tone
 * @param {Child} text
 */
export function badge(tone, text) {
  return h("span", { class: `badge ${tone}` }, text);
}

/**
 * @param {Tone} tone
 * @param {Child} text
 */
export function banner(tone, text) {
  return h("div", { class: `banner ${tone}`, role: tone === "bad" ? "alert" : "status" }, icon("alert"), h("span", {}, text));
}

/** @param {string[] | undefined} texts */
export function warnings(texts) {
  return h("div", { class: "stack", "data-key": "warnings" }, (texts ?? []).map((text) => banner("warn", text)));
}

/**
 * @typedef {object} Finding
 * @property {string} kind
 * @property {string} check
 * @property {"critical" | "degraded" | "warning" | "note"} severity
 * @property {string} problem
 * @property {string} fix
 */

/** @type {Record<Finding["severity"], Tone>} The worst first. */
export const FINDING_TONES = { critical: "bad", degraded: "warn", warning: "warn", note: "info" };
/** The doctor lists all. */
const FINDINGS_MAX = 4;

/** @param {Finding[]} findings The worst first. */
export function findingBanners(findings) {
  const more = findings.length - FINDINGS_MAX;
  const links = (/** @type {Finding} */ { check, fix }) => [
    fix.includes("cluster balance") && [" ", h("a", { href: "#/balancer" }, "See the plan")],
    check === "blocking_transaction" && [" ", h("a", { href: "#/transactions" }, "See the transactions")],
  ];
  return h("div", { class: "stack", "data-key": "findings" },
    findings.slice(0, FINDINGS_MAX).map((finding) =>
      banner(FINDING_TONES[finding.severity], [h("b", {}, finding.problem), " ", withCode(finding.fix), links(finding)].flat(2))),
    more > 0 && banner("info", [`${count(more)} more. `, h("a", { href: "#/doctor" }, "The doctor lists all.")]));
}

/** @param {{label: string, value: Child, detail?: Child, tone?: Tone | false}[]} figures */
export function tiles(figures) {
  // The font shrinks until the longest word fits.
  const fit = (/** @type {Child} */ value) => (typeof value === "string" ? `--letters: ${Math.max(...value.split(" ").map((word) => word.length))}` : null);
  return h("dl", { class: "tiles" }, figures.map(({ label, value, detail, tone }) =>
    h("div", { class: `tile ${tone || ""}` },
      h("dt", {}, label),
      h("dd", { "data-figure": label, style: fit(value) }, value),
      detail && h("dd", { class: "detail" }, detail))));
}

/**
 * @param {string} title
 * @param {Child} aside
 * @param {...Child} children
 */
export function card(title, aside, ...children) {
  return h("section", { class: "card", "data-key": title },
    h("header", {}, h("h2", {}, title), h("div", { class: "aside" }, aside)), ...children);
}

/**
 * @param {Icon} symbol
 * @param {string} title
 * @param {...Child} explanation
 */
export function empty(symbol, title, ...explanation) {
  return h("div", { class: `empty is-${symbol}` }, icon(symbol), h("h3", {}, title), h("p", {}, ...explanation));
}

/**
 * @param {Child} label
 * @param {() => unknown} onclick
 * @param {Attributes} [attributes]
 */
export function button(label, onclick, attributes = {}) {
  return h("button", { type: "button", onclick, ...attributes }, label);
}

/**
 * @param {string} label
 * @param {Child} control
 * @param {string} [hint]
 */
export function field(label, control, hint) {
  return h("label", { class: "field", "data-key": label }, h("span", {}, label), control, hint && h("small", {}, hint));
}

/**
 * @param {Attributes} attributes
 * @param {[string, string][]} options Values and their labels.
 * @param {string} [chosen]
 */
export function select(attributes, options, chosen) {
  return h("select", attributes, options.map(([value, label]) =>
    h("option", { value, selected: value === chosen, "data-key": value }, label)));
}

/**
 * A checkbox for a parameter of the page.
 * @param {Page} page
 * @param {string} name
 * @param {string} label
 */
export function toggle(page, name, label) {
  const onchange = (/** @type {{target: HTMLInputElement}} */ { target }) =>
    page.update({ [name]: target.checked ? "1" : "", page: "" });
  return h("label", { class: "check" }, h("input", { type: "checkbox", checked: !!page.param(name), onchange }), label);
}

/**
 * @param {Page} page
 * @param {string} label
 */
export function filter(page, label) {
  const oninput = (/** @type {{target: HTMLInputElement}} */ { target }) => page.update({ filter: target.value, page: "" });
  return h("div", { class: "filter" }, icon("search"), h("input", {
    type: "search", "aria-label": label, placeholder: label, value: page.param("filter"), "aria-keyshortcuts": "/", oninput,
  }), h("kbd", { "aria-hidden": true }, "/"));
}

/**
 * @param {string} label
 * @param {[string, string, boolean][]} links Title, address, and whether it is the current one.
 */
export function tabs(label, links) {
  return h("nav", { class: "tabs", "aria-label": label }, links.map(([title, href, isCurrent]) =>
    h("a", { href, "aria-current": isCurrent ? "page" : null }, title)));
}

/**
 * The rows that the page's parameters ask for.
 * @param {Page} page
 */
export function paging(page) {
  return {
    filter: page.param("filter"),
    sort: page.param("sort"),
    descending: !!page.param("descending"),
    page: Math.min(Math.max(Math.trunc(Number(page.param("page"))) || 0, 0), 1e6),
  };
}

/**
 * @template Row
 * @param {string} label
 * @param {Column<Row>[]} columns
 * @param {Row[]} rows
 * @param {{page?: Page, row?: (row: Row) => Attributes, after?: (row: Row) => (Node | false)[]}} [options]
 */
export function table(label, columns, rows, { page, row: attributes, after } = {}) {
  const body = rows.map((row) => [
    h("tr", attributes?.(row), columns.map((column) => h("td", { class: column.class }, column.cell(row)))),
    ...after?.(row) ?? [],
  ]);
  return h("div", { class: "scroll", "data-key": label, role: "group", "aria-label": label, tabindex: 0 },
    h("table", { "aria-label": label },
      h("thead", {}, h("tr", {}, columns.map((column) => heading(column, page)))),
      h("tbody", {}, body)));
}

/**
 * @template Row
 * @param {Column<Row>} column
 * @param {Page} [page]
 */
function heading({ title, sort, class: classes }, page) {
  if (!page || sort === undefined) return h("th", { scope: "col", class: classes }, title);
  const { sort: current, descending } = paging(page);
  const next = current === sort ? !descending : sort !== "" && !!classes?.includes("number");
  const order = descending ? "descending" : "ascending";
  return h("th", { scope: "col", class: classes, "aria-sort": current === sort ? order : null },
    button(title, () => page.update({ sort, descending: next ? "1" : "", page: "" })));
}

/**
 * A table with its page buttons, or what stands for an empty one.
 * @template Row
 * @param {Page} page
 * @param {string} label
 * @param {Column<Row>[]} columns
 * @param {Selection<Row>} selection
 * @param {Node} nothing
 */
export function pagedTable(page, label, columns, selection, nothing) {
  const { rows, total, page: index, page_rows: size } = selection;
  if (!total) {
    return [page.param("filter") ? empty("search", "No matches", `Nothing contains “${page.param("filter")}”.`) : nothing];
  }
  // A disabled button would lose the focus.
  const turn = (/** @type {string} */ title, /** @type {number} */ to) => {
    const isOutside = to < 0 || to * size >= total;
    return button(title, () => isOutside || page.update({ page: String(to) }), { "aria-disabled": isOutside });
  };
  return [
    table(label, columns, rows, { page }),
    h("footer", {},
      h("span", {}, `${count(index * size + 1)}–${count(index * size + rows.length)} of ${count(total)}`),
      total > size && h("div", { class: "actions" }, turn("Previous", index - 1), turn("Next", index + 1))),
  ];
}

/**
 * The column of a row's buttons, or none.
 * @template Row
 * @param {boolean} isShown
 * @param {(row: Row) => [string, string, () => void][]} actions Each has its text, its full label and its effect.
 * @returns {Column<Row>[]}
 */
export function rowActions(isShown, actions) {
  const cell = (/** @type {Row} */ row) => h("div", { class: "row-actions" }, actions(row).map(([text, label, act]) =>
    button(text, act, { class: text === "Delete" ? "link bad" : "link", "aria-label": label })));
  return isShown ? [{ title: "Change", class: "number", cell }] : [];
}

/** @param {{name: string, documentation: string | null}} setting */
export function settingName({ name, documentation }) {
  const parts = name.split(/(?<=\.)/).map((part) => [part, h("wbr")]);
  return [h("code", { class: "name" }, parts), h("p", { class: "help optional" }, documentation)];
}

/** @param {{name: string, value: string | null}} setting */
export function settingValue({ name, value }) {
  const number = Number(value);
  const readable = number >= 2 ** 63 ? "unlimited" : name.endsWith(".ms") ? duration(number) : name.endsWith(".bytes") && bytes(number);
  const parts = value?.split(/(?<=[,/:])/).map((part) => [part, h("wbr")]) ?? UNKNOWN;
  return [h("code", { class: "name" }, parts), h("small", { class: "whole" }, number >= 1000 && readable)];
}

/**
 * Text with `code` in it.
 * @param {string} text
 */
export function withCode(text) {
  return text.split("`").map((part, index) => (index % 2 ? h("code", {}, part) : part));
}

/** @param {number | null} value */
export function size(value) {
  return value === null ? UNKNOWN : h("data", { value, title: `${count(value)} bytes` }, bytes(value));
}

/**
 * @param {number} fraction
 * @param {number} warnFrom
 */
export function meter(fraction, warnFrom) {
  const percent = Math.round(100 * Math.min(Math.max(fraction, 0), 1));
  return h("span", { class: `meter ${fraction >= warnFrom ? "warn" : ""}` },
    h("span", { class: "track" }, h("span", { style: `width: ${percent}%` })), `${percent}%`);
}

/** @param {{leader: number | null, replicas: number[], isr: number[]}} partition */
export function replicas({ leader, replicas, isr }) {
  return replicas.map((node) => {
    const role = node === leader ? "leader" : isr.includes(node) ? "in sync" : "out of sync";
    return h("span", { class: `replica ${role.replaceAll(" ", "-")}`, title: `Broker ${node}: ${role}` }, node);
  });
}
