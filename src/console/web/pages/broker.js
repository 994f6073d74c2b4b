// One broker: its state, throughput, log directories, events and settings.

import { ApiError, call, messageOf } from "../api.js";
import { open, saveSetting, settingField } from "../dialogs.js";
import { h, render } from "../dom.js";
import { eventCard, pollWithEvents } from "../events.js";
import { UNKNOWN, count, plural, sum } from "../format.js";
import {
  badge, banner, button, card, empty, field, filter, header, select, settingName, settingValue, size, table, tiles, toggle, warnings,
} from "../widgets.js";
import { brokerState, diskTable, throughputCharts } from "./cluster.js";

/** @import {Events} from "../events.js" */
/** @import {Page} from "../main.js" */
/** @import {Broker, Cluster} from "./cluster.js" */
/**
 * @typedef {object} Setting
 * @property {string} name
 * @property {string | null} value
 * @property {string} source
 * @property {[string, string | null][]} places Every source that has a value, the one that applies first.
 * @property {boolean} sensitive
 * @property {boolean} dynamic
 * @property {boolean} per_listener Whether it changes only with a listener's prefix.
 * @property {boolean} editable
 * @property {string | null} documentation
 */

/** @type {Record<string, string>} */
const SOURCES = { broker: "this broker", cluster: "all brokers", file: "file", default: "default" };

/** @param {Page} page */
export function broker(page) {
  const id = /^\d{1,9}$/.test(page.path[1]) ? Number(page.path[1]) : -1;
  pollWithEvents(page, id < 0 ? null : { broker: id }, async (signal) => {
    /** @type {[Cluster, {settings: Setting[]} | Error]} */
    const [cluster, settings] = await Promise.all([
      call("cluster", {}, signal),
      call("broker-settings", { broker: id }, signal).catch((error) => error),
    ]);
    signal.throwIfAborted();
    const found = cluster.brokers.find((known) => known.id === id);
    if (!found) throw new ApiError(404, "The cluster has no such broker.");
    return (events) => page.show(...view(page, cluster, found, events), settingsCard(page, found, settings));
  }, 4000);
}

/**
 * What maintenance cannot take off the broker, if anything.
 * @param {Broker} broker
 */
function immovable({ cannot_move: { count: total, first } }) {
  const names = first.map((partition) => partition.join("-")).join(", ") + (total > first.length ? ` and ${count(total - first.length)} more` : "");
  return total > 0 && `${plural(total, "partition")} cannot move, because no other replica can take the lead: ${names}.`;
}

/**
 * @param {Page} page
 * @param {Cluster} cluster
 * @param {Broker} broker
 * @param {Events} events
 */
function view(page, cluster, broker, events) {
  const { id, disks, leaders, maintenance } = broker;
  const throughput = (cluster.throughput ?? []).filter((series) => series.broker === id);
  const moving = leaders - broker.cannot_move.count;
  const drained = !leaders ? "It leads no partition."
    : [moving > 0 && `It is handing over ${plural(moving, "partition")}.`, immovable(broker)].filter(Boolean).join(" ");
  return [
    header(`Broker ${id}`, {
      parent: ["Cluster", "#/cluster"],
      note: [brokerState(broker), h("code", {}, broker.address), broker.rack !== null && h("span", { class: "name" }, `rack ${broker.rack}`)],
      actions: page.viewer.writable && maintenance !== null
        && button(maintenance ? "End maintenance" : "Start maintenance", () => switchMaintenance(page, cluster, broker)),
    }),
    warnings(cluster.warnings),
    maintenance && banner("info", `This broker is in maintenance. ${drained}`),
    tiles([
      { label: "Leaders", value: count(leaders) },
      { label: "Replicas", value: count(broker.replicas) },
      { label: "Out of sync", value: count(broker.out_of_sync), tone: broker.out_of_sync > 0 && "warn" },
      { label: "Logs", value: size(disks.length ? sum(disks.map((disk) => disk.log_bytes)) : null) },
      { label: "Connections", value: count(broker.connections) },
      { label: "Version", value: broker.version ?? UNKNOWN, detail: broker.io_backend },
    ]),
    throughput.length > 0 && throughputCharts(page, throughput, cluster.now_ms, events),
    disks.length > 0 && card("Log directories", null, diskTable("Log directories", disks, cluster.now_ms, [
      { title: "Log directory", cell: (disk) => [h("code", { class: "name" }, disk.path), disk.cordoned && badge("info", "cordoned")] },
      { title: "Replicas", class: "number optional", cell: (disk) => count(disk.replicas) },
    ])),
    eventCard(page, events),
  ];
}

/**
 * @param {Page} page
 * @param {Broker} broker
 * @param {{settings: Setting[]} | Error} loaded
 */
function settingsCard(page, { id, state }, loaded) {
  if (loaded instanceof Error) {
    return card("Settings", null, loaded instanceof ApiError && loaded.status === 403
      ? empty("lock", "Not allowed", "Settings need DescribeConfigs on the cluster.")
      : empty("alert", "Not available", state === "up" ? messageOf(loaded) : "Only a running broker reports its settings."));
  }
  const wanted = page.param("filter").toLowerCase();
  const rows = loaded.settings.filter(({ name, source }) => (wanted ? name.includes(wanted) : page.param("all") || source !== "default"));
  // A default of `auto` is only among the places, because the value has to be of the setting's type.
  const shown = (/** @type {Setting} */ setting) => (setting.places[0]?.[1] === "auto" ? { ...setting, value: "auto" } : setting);
  const change = (/** @type {Setting} */ setting) => !setting.editable
    ? h("span", { class: "help" }, !setting.dynamic ? "static" : setting.per_listener ? "per listener" : "locked")
    : button("Edit", () => alterSetting(page, id, setting), { class: "link", "aria-label": `Edit ${setting.name}` });
  return card("Settings", `${count(rows.length)} of ${count(loaded.settings.length)}`,
    h("div", { class: "toolbar flush" }, filter(page, "Search all settings"), toggle(page, "all", "Show defaults")),
    rows.length ? table("Settings", [
      { title: "Name", class: "wide", cell: settingName },
      { title: "Value", cell: (setting) => (setting.sensitive && setting.source !== "default" ? badge("plain", "hidden") : settingValue(shown(setting))) },
      { title: "Set by", class: "optional", cell: ({ source }) => badge(source === "broker" || source === "cluster" ? "info" : "plain", SOURCES[source]) },
      ...(page.viewer.writable ? [{ title: "Change", class: "number", cell: change }] : []),
    ], rows, { row: ({ name }) => ({ "data-key": name }) }) : empty("search", "No matches", `Nothing contains “${page.param("filter")}”.`));
}

/**
 * @param {Page} page
 * @param {number} id
 * @param {Setting} setting
 */
function alterSetting(page, id, { name, value, source, places, sensitive, documentation }) {
  const placed = new Map(places);
  const details = h("div", { class: "stack" });
  const choose = (/** @type {string} */ scope) => render(details,
    placed.has(scope) && h("label", { class: "check", "data-key": scope }, h("input", { type: "checkbox", name: "remove" }), `Remove the value set for ${SOURCES[scope]}`),
    scope === "cluster" && placed.has("broker") && banner("warn", `Broker ${id} has a value of its own, which takes precedence.`));
  const scope = source === "broker" || /^(listener|ssl|sasl|cordoned)\./.test(name) ? "broker" : "cluster";
  choose(scope);
  open(name, "Save", [
    sensitive ? field("Value", h("input", { name: "value", type: "password", autocomplete: "new-password" }), documentation ?? "")
      : settingField(name, value, documentation),
    field("Apply to", select({ name: "scope", onchange: (event) => choose(event.target.value) }, [["cluster", "All brokers"], ["broker", `Broker ${id}`]], scope)),
    details,
  ], async (values) => {
    if (sensitive && !values.value && !values.remove) throw new Error("Enter the new value. The current one is hidden.");
    return saveSetting(page, "alter-broker", { broker: values.scope === "broker" ? id : null, name, value: values.remove ? null : values.value });
  });
}

/**
 * @param {Page} page
 * @param {Cluster} cluster
 * @param {Broker} broker
 */
function switchMaintenance(page, { brokers, health }, broker) {
  const { id, leaders, maintenance } = broker;
  const kept = immovable(broker);
  const other = brokers.find((known) => known.maintenance);
  const isDegraded = health.topic_count > 0 || brokers.some(({ state }) => state !== "up");
  const verb = maintenance ? "End" : "Start";
  open(`${verb} the maintenance of broker ${id}`, verb, maintenance ? h("p", {}, "The broker leads its partitions again.") : [
    h("p", {}, `The broker leads ${plural(leaders, "partition")}. It hands ${count(leaders - broker.cannot_move.count)} to other replicas that are in sync, `
      + "and keeps replicating. No data moves."),
    kept && banner("warn", kept),
    other && banner("warn", `Broker ${other.id} is in maintenance already.`),
    isDegraded && banner("warn", "The cluster is not healthy. Stopping this broker may take partitions offline."),
  ], async () => {
    await call("set-maintenance", { broker: id, enabled: !maintenance });
    page.update({});
    return `${verb}ed the maintenance of broker ${id}.`;
  });
}
