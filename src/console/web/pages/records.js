// The record browser: pages from a position, a bounded search, the live tail, and the export.
//
// The list holds only some of the records. The counts and the export come from the broker, and cover all of them.

import { ApiError, call, messageOf } from "../api.js";
import { toast } from "../dialogs.js";
import { h } from "../dom.js";
import { bytes, count, dateTime, plural, sum } from "../format.js";
import { SCALARS, block, isWhole, preview, typeOf } from "../payload.js";
import { produce } from "../produce.js";
import { badge, banner, button, empty, field, icon, select, table } from "../widgets.js";

/** @import {Child} from "../dom.js" */
/** @import {Page} from "../main.js" */
/** @import {Topic} from "./topics.js" */
/** @import {Field} from "../payload.js" */
/**
 * @typedef {{partition: number, offset: string, timestamp: string, timestamp_type: string, compression: string | null,
 *   producer_id: string | null, transactional: boolean, aborted: boolean, key: Field | null, value: Field | null,
 *   headers: [Field, Field | null][], header_count: number}} KafkaRecord
 * @typedef {[number, string, string, string | null]} Span A partition, a first offset, an end offset, and the time reached.
 * @typedef {{records: KafkaRecord[], backward: boolean, rest: Span[], ends: [number, string][], matches: number,
 *   scanned_records: number, scanned_bytes: number, failed: boolean, warnings: string[]}} Batch
 * @typedef {object | string | null} Start Null at the end.
 */

const PAGE_RECORDS = 50;
const SHOWN_MAX = 500;
const TAIL_RECORDS = 100;
/** The tail reads what is new in at most this many calls, and skips the rest. */
const TAIL_CALLS = 3;
/** A search pauses after this many bytes or calls, until the user continues it. */
const SEARCH_BYTES = 256e6;
const SEARCH_CALLS = 30;
const WARNINGS_MAX = 10;
const TAIL_PAUSE_MS = 1000;
const SCHEMA_BYTES_MAX = 1 << 20;
const FILTER_HELP = "Fields: key, value, value.a.b[0], value.a[*].b, headers.name. Tests: =, !=, <, <=, >, >=, ~ (contains), exists. "
  + "Combine them with and, or, not and parentheses.";
const SIDES = /** @type {const} */ ([["key", "Key"], ["value", "Value"]]);
/** @type {[string, string][]} */
const TYPES = [["", "Automatic"], ["raw", "Not decoded"], ["subject", "Topic's subject"], ["schema", "Own schema"], ...SCALARS];
/** @type {[string, string][]} */
const FRAMINGS = [["", "Automatic"], ["prefix", "In a prefix"], ["header", "In a header"], ["none", "None"]];

/** @param {KafkaRecord} record */
function idOf({ partition, offset }) {
  return `${partition}:${offset}`;
}

/**
 * Narrow windows leave out the date.
 * @param {KafkaRecord} record
 */
function timestamp(record) {
  const [time, date] = dateTime(record.timestamp).split(" ").reverse();
  return h("span", {}, date && h("span", { class: "optional" }, `${date} `), time);
}

/** @param {Batch} batch */
function continuation({ rest, backward }) {
  return rest.length ? { [backward ? "backward" : "forward"]: rest } : null;
}

/**
 * @param {Page} page
 * @param {string} topic
 * @param {() => void} draw
 */
export function recordBrowser(page, topic, draw) {
  const initial = () => ({
    records: /** @type {KafkaRecord[]} */ ([]),
    /** Where the next page starts. */
    next: /** @type {Start} */ (null),
    /** Where the count of a search continues. It runs ahead of the list once that has a full page. */
    uncounted: /** @type {Start} */ (null),
    /** What the tail has read, by partition. */
    ends: /** @type {Map<number, string> | null} */ (null),
    /** The offsets that the tail has skipped, in all, and by the record below which they are missing. */
    skipped: 0,
    gaps: /** @type {Map<string, number>} */ (new Map()),
    /** The expanded records, in full once they have loaded. */
    open: /** @type {Map<string, KafkaRecord>} */ (new Map()),
    error: /** @type {unknown} */ (null),
    warnings: /** @type {string[]} */ ([]),
    matches: 0,
    scannedRecords: 0,
    scannedBytes: 0,
    isRunning: false,
  });
  let state = initial();
  let run = new AbortController();
  /** The export in progress. */
  let saving = /** @type {{records: number, bytes: number, run: AbortController} | null} */ (null);
  /** Pasted or uploaded, and too long for the address. */
  const schemas = { key: "", value: "" };
  const isLive = () => page.param("from") === "live";
  const isSearch = () => !!(page.param("search") || page.param("where").trim());

  /** How the broker is to decode keys and values. */
  function formats() {
    return Object.fromEntries(SIDES.map(([side]) => {
      const format = page.param(side);
      const choice = { format, message: page.param(`${side}-message`), framing: page.param(`${side}-framing`) };
      if (format !== "schema") return [side, choice];
      return [side, schemas[side].trim() ? { ...choice, schema: schemas[side] } : { format: "raw" }];
    }));
  }

  /** @param {(signal: AbortSignal) => Promise<void>} work */
  async function begin(work) {
    run.abort();
    run = new AbortController();
    const signal = AbortSignal.any([page.signal, run.signal]);
    Object.assign(state, { isRunning: true, error: null });
    draw();
    await work(signal).catch((error) => signal.aborted || (state.error = error));
    if (!signal.aborted) stop();
  }

  function stop() {
    run.abort();
    state.isRunning = false;
    draw();
  }

  /** Which records the controls select. */
  function query() {
    const partition = page.param("partition");
    return {
      topic, partition: partition ? Number(partition) : null, search: page.param("search"), filter: page.param("where"),
      committed_only: !!page.param("committed"), decode: formats(),
    };
  }

  function start() {
    const [from, at] = [page.param("from"), page.param("at")];
    if (from === "offset") return { offset: at.replaceAll(",", "") || "0" };
    if (from === "time") return { time: new Date(at).getTime() || 0 };
    return from === "oldest" ? from : "newest";
  }

  /**
   * A warning stays until the list starts anew, because what it reports is still missing.
   * @param {string[]} warnings
   */
  function warn(warnings) {
    state.warnings = [...new Set([...state.warnings, ...warnings])].slice(-WARNINGS_MAX);
  }

  /**
   * @param {Start} from
   * @param {number} limit With 0, the matches are only counted.
   * @param {AbortSignal} signal
   */
  async function read(from, limit, signal) {
    /** @type {Batch} */
    const batch = await call("records", { ...query(), from, limit }, signal);
    warn(batch.warnings);
    return batch;
  }

  /** @param {Batch} batch */
  function tally(batch) {
    state.matches += batch.matches;
    state.scannedRecords += batch.scanned_records;
    state.scannedBytes += batch.scanned_bytes;
  }

  /**
   * Adds records to the list, and then counts the remaining matches of a search.
   * @param {number} missing
   */
  function load(missing) {
    return begin(async (signal) => {
      for (let [calls, spent] = [0, 0]; spent < SEARCH_BYTES && calls < SEARCH_CALLS; calls += 1) {
        const isListing = missing > 0 && !!state.next;
        const from = isListing ? state.next : isSearch() && state.uncounted;
        if (!from) return;
        const batch = await read(from, isListing ? missing : 0, signal);
        const rest = continuation(batch);
        if (from === state.uncounted) {
          tally(batch);
          state.uncounted = rest;
        }
        if (isListing) {
          missing -= batch.records.length;
          state.records = [...state.records, ...batch.records].slice(-SHOWN_MAX);
          state.next = rest;
        } else if (!rest && state.matches === state.records.length) {
          state.next = null;
        }
        spent += batch.scanned_bytes;
        if (batch.failed) return;
        draw();
      }
    });
  }

  /**
   * Puts what is new on top of the list, and notes what it has to skip.
   * @param {AbortSignal} signal
   */
  async function catchUp(signal) {
    const limit = state.ends ? TAIL_RECORDS : PAGE_RECORDS;
    const batches = [await read(state.ends ? { after: [...state.ends] } : "newest", limit, signal)];
    let [last] = batches;
    let records = last.records;
    while (last.rest.length && !last.failed && records.length < limit && batches.length < TAIL_CALLS) {
      last = await read(continuation(last), limit - records.length, signal);
      batches.push(last);
      records = [...records, ...last.records];
    }
    // The next round tries again.
    if (last.failed && !records.length) return;
    batches.forEach(tally);
    const known = new Set(state.records.map(idOf));
    records = records.filter((record) => !known.has(idOf(record)));
    const skipped = state.ends ? sum(last.rest.map(([, first, end]) => Number(BigInt(end) - BigInt(first)))) : 0;
    state.skipped += skipped;
    if (skipped && records.length) state.gaps.set(idOf(records[records.length - 1]), skipped);
    state.records = [...records, ...state.records].slice(0, SHOWN_MAX);
    const shown = new Set(state.records.map(idOf));
    state.gaps = new Map([...state.gaps].filter(([id]) => shown.has(id)));
    state.ends = new Map([...(state.ends ?? []), ...batches[0].ends]);
  }

  /**
   * It outlasts failures of brokers, and continues where it was paused.
   * @param {AbortSignal} signal
   */
  async function tail(signal) {
    while (!signal.aborted) {
      if (!document.hidden) {
        // The tail comes back to a partition that it could not read, so only the warnings of deletions stay true.
        state.warnings = state.warnings.filter((text) => text.startsWith("Offsets "));
        state.error = await catchUp(signal).then(() => null, (error) => {
          if (error instanceof ApiError && (error.status === 0 || error.status >= 500)) return error;
          throw error;
        });
        draw();
      }
      await new Promise((resolve) => setTimeout(resolve, TAIL_PAUSE_MS));
    }
  }

  function restart() {
    state = initial();
    if (isLive()) return void begin(tail);
    state.next = state.uncounted = start();
    load(PAGE_RECORDS);
  }

  /** @param {KafkaRecord} record */
  async function toggle(record) {
    const [id, { open }] = [idOf(record), state];
    if (open.delete(id)) return draw();
    open.set(id, record);
    // The tail would push the record out of sight.
    if (isLive()) stop();
    draw();
    await report(async () => {
      const whole = await loadWhole(record);
      if (open.has(id)) open.set(id, whole);
    });
  }

  /** @param {KafkaRecord} record */
  async function loadWhole(record) {
    if ([record.key, record.value, ...record.headers.flat()].every(isWhole)) return record;
    const forward = [[record.partition, record.offset, String(BigInt(record.offset) + 1n)]];
    /** @type {Batch} */
    const batch = await call("records", { topic, from: { forward }, limit: 1, detail: true, decode: formats() }, page.signal);
    return batch.records[0] ?? record;
  }

  /**
   * @param {KafkaRecord} record
   * @param {number} partitions
   */
  function copy(record, partitions) {
    return report(async () => produce(topic, partitions, restart, { record: await loadWhole(record), formats: formats() }));
  }

  /**
   * Fetches all the selected records, piece by piece, and saves the file only if it is whole.
   * @param {"json" | "csv"} format
   */
  async function download(format) {
    if (saving) return;
    const progress = (saving = { records: 0, bytes: 0, run: new AbortController() });
    const signal = AbortSignal.any([page.signal, progress.run.signal]);
    const request = { ...query(), format };
    /** @type {Blob[]} The browser may keep them on disk. */
    const pieces = [];
    state.error = null;
    try {
      for (let from = /** @type {Start} */ (start()); from;) {
        draw();
        /** @type {{text: string, records: number, rest: Span[], warnings: string[]}} */
        const piece = await call("export", { ...request, from }, signal);
        const blob = new Blob([piece.text]);
        pieces.push(blob);
        progress.records += piece.records;
        progress.bytes += blob.size;
        warn(piece.warnings);
        from = piece.rest.length ? { forward: piece.rest } : null;
      }
      const file = new Blob(pieces, { type: format === "json" ? "application/x-ndjson" : "text/csv" });
      const href = URL.createObjectURL(file);
      h("a", { href, download: `${topic}.${format === "json" ? "jsonl" : format}` }).click();
      setTimeout(() => URL.revokeObjectURL(href), 60e3);
      toast(`Exported ${plural(progress.records, "record")}.`);
    } catch (error) {
      if (!signal.aborted) state.error = error;
    }
    saving = null;
    draw();
  }

  /** @param {() => Promise<void>} work */
  async function report(work) {
    state.error = await work().then(() => null, (error) => error);
    draw();
  }

  /** @param {number} partitions */
  function controls(partitions) {
    const from = page.param("from");
    const submit = (/** @type {HTMLFormElement} */ form) => {
      const values = /** @type {Record<string, string>} */ (Object.fromEntries(new FormData(form)));
      page.remember({ committed: "", ...values, at: values.from === from ? values.at : "" });
      restart();
    };
    const onsubmit = (/** @type {SubmitEvent & {target: HTMLFormElement}} */ event) => {
      event.preventDefault();
      submit(event.target);
    };
    const onchange = (/** @type {{target: {form: HTMLFormElement}}} */ event) => event.target.form.requestSubmit();
    const reformat = (/** @type {{target: HTMLSelectElement}} */ event) => {
      page.remember({ format: event.target.value });
      draw();
    };
    return h("form", { class: "toolbar", onsubmit },
      field("Start", select({ name: "from", onchange }, [
        ["", "Newest"], ["live", "Live tail"], ["oldest", "Oldest"], ["offset", "Offset"], ["time", "Time"],
      ], from)),
      from === "offset" && field("Offset", h("input", { name: "at", class: "short", value: page.param("at"), pattern: "[\\d,]*", placeholder: "0" })),
      from === "time" && field("Local time", h("input", { name: "at", type: "datetime-local", step: 1, value: page.param("at") })),
      field("Partition", h("input", {
        name: "partition", class: "short", type: "number", min: 0, max: partitions - 1, placeholder: "All", value: page.param("partition"),
      })),
      field("Search", h("input", { name: "search", type: "search", maxlength: 256, placeholder: "Key, value or headers", value: page.param("search") })),
      field("Filter by fields", h("input", {
        name: "where", type: "search", maxlength: 512, spellcheck: "false", autocapitalize: "off", placeholder: "value.status = paid and value.total > 10",
        title: FILTER_HELP, value: page.param("where"),
      })),
      h("button", {}, "Apply"),
      SIDES.map(([side, title]) => field(`${title} type`, select({ name: side, onchange }, TYPES, page.param(side)))),
      field("Show as", select({ onchange: reformat }, [["", "Automatic"], ["text", "Text"], ["json", "JSON"], ["hex", "Hex"]], page.param("format"))),
      h("label", { class: "check" }, h("input", { type: "checkbox", name: "committed", checked: !!page.param("committed"), onchange }), "Committed only"));
  }

  /**
   * The schema and the Protobuf message of keys or values, if their type needs them.
   * @param {"key" | "value"} side
   * @param {string} title
   */
  function schemaForm(side, title) {
    const type = page.param(side);
    if (type !== "schema" && type !== "subject") return null;
    const submit = (/** @type {HTMLFormElement} */ form) => {
      const { schema, message, framing } = /** @type {Record<string, string>} */ (Object.fromEntries(new FormData(form)));
      schemas[side] = schema ?? schemas[side];
      page.remember({ [`${side}-message`]: message, [`${side}-framing`]: framing });
      restart();
    };
    const onsubmit = (/** @type {SubmitEvent & {target: HTMLFormElement}} */ event) => {
      event.preventDefault();
      submit(event.target);
    };
    const upload = (/** @type {{target: HTMLInputElement & {form: HTMLFormElement}}} */ { target: { files, form } }) => report(async () => {
      const [file, area] = [files?.[0], form.querySelector("textarea")];
      if (!file || !area) return;
      if (file.size > SCHEMA_BYTES_MAX) throw new Error("A schema has at most 1 MiB.");
      area.value = await file.text();
      submit(form);
    });
    const text = h("textarea", { name: "schema", rows: 4, spellcheck: "false", placeholder: "Avro, Protobuf or JSON Schema" }, schemas[side]);
    return h("form", { class: "toolbar", "data-key": `${side} ${type}`, "aria-label": `${title} schema`, onsubmit },
      type === "schema" && [
        h("div", { style: "flex: 1 1 320px; min-width: 0" }, field(`${title} schema`, text)),
        field("Or a file", h("input", { type: "file", accept: ".avsc,.proto,.json", onchange: upload })),
      ],
      field(`${title}'s Protobuf message`, h("input", { name: "message", placeholder: "Automatic", value: page.param(`${side}-message`) })),
      field(`${title}'s schema id`, select({ name: "framing" }, FRAMINGS, page.param(`${side}-framing`))),
      h("button", {}, "Decode"));
  }

  function status() {
    const { records, uncounted, matches, isRunning, skipped } = state;
    const text = [
      isLive() && (isRunning ? "Live" : "Paused"),
      isSearch() && `${count(matches)} found in ${plural(state.scannedRecords, "record")} (${bytes(state.scannedBytes)})`,
      isSearch() ? records.length < matches && `${count(records.length)} shown` : plural(records.length, "record"),
      skipped > 0 && `up to ${plural(skipped, "record")} skipped`,
      isSearch() && !isLive() && (isRunning ? "searching…" : uncounted ? "more to search" : !state.error && "search complete"),
      saving && `exporting: ${plural(saving.records, "record")} (${bytes(saving.bytes)})`,
    ];
    const action = isRunning ? button(isLive() ? "Pause" : "Stop", stop)
      : isLive() ? button("Resume", () => begin(tail))
        : isSearch() && uncounted && button("Continue search", () => load(Math.max(PAGE_RECORDS - records.length, 0)));
    const exporting = { "aria-disabled": !!saving, title: "All the selected records, not only those in the list" };
    return h("div", { class: "status", "data-key": "status" },
      h("span", { role: "status", class: isRunning || saving ? "running" : null }, text.filter(Boolean).join(" · ")),
      h("div", { class: "actions" },
        h("span", {}, action),
        h("span", {}, saving && button("Cancel export", () => saving?.run.abort())),
        button("Export JSON", () => download("json"), exporting),
        button("Export CSV", () => download("csv"), exporting)));
  }

  /** @param {Topic} described */
  function list({ partitions, internal }) {
    const { records, open, isRunning, error, next } = state;
    const format = page.param("format") || "auto";
    if (!records.length) {
      if (error || (isRunning && !isLive())) return null;
      const help = page.param("where") ? FILTER_HELP : "The search is for plain text, in any case.";
      if (isSearch()) return empty("search", next ? "No matches so far" : "No matches", help);
      return empty("topics", "No records", isLive() ? "New records appear here as they are written." : "There are none from this position on.");
    }
    const opener = (/** @type {KafkaRecord} */ record) => button([icon("chevron"), timestamp(record)], () => toggle(record), {
      class: "opener", "aria-expanded": open.has(idOf(record)),
    });
    const expanded = (/** @type {KafkaRecord} */ record) => {
      const whole = open.get(idOf(record));
      const action = !!whole && page.viewer.writable && !internal && button("Produce a copy", () => copy(whole, partitions));
      return !!whole && h("tr", { class: "expanded", "data-key": `${idOf(record)} details` }, h("td", { colspan: 5 }, details(whole, format, action)));
    };
    const gap = (/** @type {KafkaRecord} */ record) => {
      const skipped = state.gaps.get(idOf(record));
      return !!skipped && h("tr", { class: "expanded", "data-key": `${idOf(record)} gap` }, h("td", { colspan: 5 },
        banner("warn", `The tail has skipped up to ${plural(skipped, "record")} here. Start from “Newest” or export to see them.`)));
    };
    return table("Records", [
      { title: "Timestamp", cell: opener },
      { title: "Partition", class: "number optional", cell: (record) => record.partition },
      { title: "Offset", class: "number optional", cell: (record) => count(record.offset) },
      { title: "Key", class: "payload key optional", cell: (record) => preview(record.key, format) },
      { title: "Value", class: "payload", cell: (record) => [record.aborted && badge("warn", "aborted"), record.aborted && " ", preview(record.value, format)] },
    ], records, { row: (record) => ({ "data-key": idOf(record) }), after: (record) => [expanded(record), gap(record)] });
  }

  /** @param {Topic} described */
  function view(described) {
    const { error, warnings, next, records, isRunning } = state;
    if (error instanceof ApiError && error.status === 403) {
      return h("section", { class: "card" }, empty("lock", "Not allowed", "Records need Read on the topic."));
    }
    return h("section", { class: "card records", "aria-busy": isRunning && !isLive() },
      controls(described.partitions),
      SIDES.map(([side, title]) => schemaForm(side, title)),
      h("div", { class: "stack padded", "data-key": "problems" }, !!error && banner("bad", messageOf(error)),
        !!error && messageOf(error).startsWith("The filter") && h("p", { class: "help" }, FILTER_HELP),
        warnings.map((text) => banner("warn", text))),
      status(),
      list(described),
      !!next && records.length > 0 && h("footer", {},
        button("Load more", () => load(PAGE_RECORDS)),
        records.length === SHOWN_MAX && `The list keeps the last ${SHOWN_MAX} records.`));
  }

  // After the caller has this browser to draw.
  queueMicrotask(restart);
  return { view, restart };
}

/**
 * @param {KafkaRecord} record
 * @param {string} format
 * @param {Child} action
 */
function details(record, format, action) {
  const facts = [
    ["Partition", record.partition],
    ["Offset", record.offset],
    [record.timestamp_type, `${dateTime(record.timestamp)} (${record.timestamp})`],
    ["Key type", typeOf(record.key)],
    ["Value type", typeOf(record.value)],
    ["Value size", record.value && bytes(record.value.size)],
    ["Compression", record.compression],
    [record.transactional ? "Transactional producer" : "Producer id", record.producer_id],
  ];
  const headers = record.headers.map(([name, value]) => h("div", {}, h("dt", {}, preview(name, "auto")), h("dd", {}, preview(value, format))));
  const more = record.header_count > headers.length && ` (${headers.length} of ${count(record.header_count)})`;
  return h("div", { class: "details" },
    h("div", {}, h("h3", {}, "Value"), block(record.value, format, "Value"), h("div", { class: "actions" }, action)),
    h("div", {},
      h("h3", {}, "Key"), block(record.key, format === "json" ? "auto" : format, "Key"),
      headers.length > 0 && [h("h3", {}, "Headers", more), h("dl", { class: "facts" }, headers)],
      h("h3", {}, "Record"),
      h("dl", { class: "facts" }, facts.map(([name, value]) => value !== null && h("div", {}, h("dt", {}, name), h("dd", {}, value))))));
}
