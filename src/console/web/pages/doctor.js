// The findings of `millstream doctor`.

import { call } from "../api.js";
import { h } from "../dom.js";
import { clock, plural } from "../format.js";
import { badge, banner, button, card, empty, header, hrefOf, table, withCode } from "../widgets.js";

/** @import {Page} from "../main.js" */
/**
 * @typedef {{check: string, severity: string, resource: string, name: string, problem: string, evidence: string[],
 *   fix: string, settings: {scope: string, name: string}[]}} Finding
 * @typedef {{brokers: number, topics: number, groups: number, findings: Finding[],
 *   notes: Pick<Finding, "problem" | "evidence" | "fix">[], skipped: {check: string, reason: string}[]}} Report
 * @typedef {{running: boolean, at_ms: number | null, report: Report | null, failure: string | null,
 *   checks: [string, string][]}} Examination
 */

/** @param {Page} page */
export function doctor(page) {
  let start = true;
  const again = () => {
    start = true;
    page.update({});
  };
  page.poll(async (signal) => {
    /** @type {Examination} */
    const { running, at_ms: at, report, failure, checks } = await call("doctor", { start }, signal);
    start = false;
    const scope = report && at && `${plural(report.brokers, "broker")}, ${plural(report.topics, "topic")} and ${plural(report.groups, "group")}, at ${clock(at)}`;
    page.show(
      header("Doctor", {
        note: h("span", { role: "status", class: running ? "running" : null }, running ? "Examining the cluster…" : scope),
        actions: button("Examine again", again, { "aria-disabled": running }),
      }),
      failure && banner("bad", failure),
      report ? findings(report) : running && h("div", { class: "card" },
        empty("doctor", "Examining the cluster", "The doctor watches offsets and clients for some seconds.")),
      report?.notes.map((note) => entry({ ...note, severity: "note", resource: "", name: "", settings: [] })),
      report && card("Checks", null, checkTable(report, checks)));
  }, 1000);
}

/** @param {Report} report */
function findings({ findings, skipped }) {
  if (!findings.length) {
    return h("div", { class: "card" }, empty("check", "No findings", skipped.length ? "Some checks were incomplete: see below." : "Every check passed."));
  }
  return findings.map(entry);
}

/** @param {Omit<Finding, "check">} finding A finding, or a note about stalls. */
function entry({ severity, resource, name, problem, evidence, fix, settings }) {
  const tone = severity === "critical" ? "bad" : severity === "note" ? "info" : "warn";
  return h("article", { class: `card finding ${tone}` },
    h("header", {},
      h("h2", {}, badge(tone, severity), problem),
      severity === "note" && h("a", { href: "#/latency/history" }, "Open history"),
      (resource === "topic" || resource === "group") && h("a", { href: hrefOf(`${resource}s`, name) }, `Open ${resource}`)),
    h("div", { class: "details" },
      h("div", {}, h("h3", {}, "Evidence"), h("ul", {}, evidence.map((line) => h("li", {}, line)))),
      h("div", {}, h("h3", {}, "Fix"), h("p", {}, withCode(fix)),
        h("p", {}, settings.map(({ scope, name }) => h("span", { class: "setting" }, h("code", {}, name), h("small", {}, scope)))))));
}

/**
 * @param {Report} report
 * @param {[string, string][]} checks
 */
function checkTable({ findings, skipped }, checks) {
  const rows = checks.map(([key, title]) => ({
    title,
    found: findings.filter(({ check }) => check === key).length,
    reasons: skipped.filter(({ check }) => check === key).map(({ reason }) => reason),
  }));
  const result = (/** @type {(typeof rows)[0]} */ { found, reasons }) => [
    found ? badge("warn", plural(found, "finding")) : reasons.length ? badge("plain", "incomplete") : badge("good", "passed"),
    h("small", { class: "name" }, reasons.join("; ")),
  ];
  return table("Checks", [
    { title: "Check", cell: ({ title }) => h("span", { class: "name" }, title) },
    { title: "Result", class: "wide", cell: result },
  ], rows);
}
