// The forms that change something. Each is a modal dialog, which keeps the focus and closes on Escape. Once it is
// submitted, it stays open until it has the result, because the change can no longer be called off.

import { call, messageOf } from "./api.js";
import { h, render } from "./dom.js";
import { bytes, count, durationInWords, plural, sentence } from "./format.js";
import { banner, button, field, hrefOf, select, table, withCode } from "./widgets.js";

/** @import {Child} from "./dom.js" */
/** @import {Page} from "./main.js" */
/** @typedef {Record<string, string>} Values */

const PREVIEW_ROWS_MAX = 500;

/**
 * @param {string} title
 * @param {string} verb
 * @param {Child} content
 * @param {((values: Values) => Promise<string | void>) | null} submit Returns a confirmation; null if it is impossible.
 * @param {string} [kind]
 */
export function open(title, verb, content, submit, kind = "primary") {
  const problem = h("div");
  const [cancel, proceed] = [button("Cancel", () => dialog.close()), h("button", { class: kind, disabled: !submit }, verb)];
  const setBusy = (/** @type {boolean} */ isBusy) => {
    form.ariaBusy = proceed.ariaDisabled = String(isBusy);
    cancel.toggleAttribute("disabled", isBusy);
    dialog.setAttribute("closedby", isBusy ? "none" : "closerequest");
  };
  const onsubmit = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    if (form.ariaBusy === "true" || !submit) return;
    setBusy(true);
    render(problem, h("p", { class: "running muted", role: "status" }, "Waiting for the cluster…"));
    try {
      const confirmation = await submit(/** @type {Values} */ (Object.fromEntries(new FormData(form))));
      dialog.close();
      if (confirmation) toast(confirmation);
    } catch (error) {
      // Leaving the page closes the dialog.
      if (dialog.open) render(problem, banner("bad", messageOf(error)));
      else toast(`${title}: ${messageOf(error)}`);
    }
    setBusy(false);
  };
  const oninput = () => form.ariaBusy === "true" || render(problem);
  /** @type {HTMLFormElement} */
  const form = h("form", { class: "stack", onsubmit, oninput }, h("h2", {}, title), content, problem, h("div", { class: "actions" }, cancel, proceed));
  /** @type {HTMLDialogElement} */
  const dialog = h("dialog", { "aria-label": title, onclose: () => dialog.remove() }, form);
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/**
 * A dialog for what cannot be undone. Its button works once the name is typed.
 * @param {string} title
 * @param {string} verb
 * @param {string} name
 * @param {(Node | false)[]} content
 * @param {(confirmation: string) => Promise<string>} submit
 */
export function confirmByName(title, verb, name, content, submit) {
  /** @type {() => unknown} */
  const oninput = () => dialog.querySelector("button.danger")?.toggleAttribute("disabled", input.value !== name);
  const input = h("input", { name: "confirmation", autocomplete: "off", spellcheck: "false", autocapitalize: "off", autofocus: true, oninput });
  const dialog = open(title, verb, [
    content,
    h("label", { class: "field" }, h("span", {}, "Type ", h("code", { class: "name typed" }, name), " to confirm"), input),
  ], ({ confirmation }) => submit(confirmation), "danger");
  oninput();
}

/** @param {string} text */
export function toast(text) {
  const element = h("div", { class: "toast", role: "status" }, text);
  document.querySelector(".toast")?.remove();
  document.body.append(element);
  setTimeout(() => element.remove(), 5000);
}

/** @param {string} text Lines of name=value. */
export function pairs(text) {
  return text.split(/\r?\n/).filter((line) => line.trim()).map((line) => {
    const at = line.indexOf("=");
    if (at < 1) throw new Error(`“${line}” is not of the form name=value.`);
    return [line.slice(0, at).trim(), line.slice(at + 1).trim()];
  });
}

/** @param {string} text */
export function optionalNumber(text) {
  return text === "" ? null : Number(text);
}

export function createTopic() {
  const number = { type: "number", min: 1, max: 32767, placeholder: "Broker default" };
  open("Create a topic", "Create", [
    field("Name", h("input", { name: "topic", required: true, maxlength: 249, autocomplete: "off" })),
    h("div", { class: "pair" },
      field("Partitions", h("input", { name: "partitions", ...number })),
      field("Replication factor", h("input", { name: "replicas", ...number }))),
    field("Settings", h("textarea", { name: "settings", rows: 3, placeholder: "retention.ms=86400000" }), "One name=value per line."),
  ], async ({ topic, partitions, replicas, settings }) => {
    await call("create-topic", {
      topic, partitions: optionalNumber(partitions), replication_factor: optionalNumber(replicas), settings: pairs(settings),
    });
    location.hash = hrefOf("topics", topic, "partitions");
    return `Created ${topic}.`;
  });
}

/**
 * @param {Page} page
 * @param {string} topic
 * @param {number} current
 */
export function addPartitions(page, topic, current) {
  const input = h("input", { name: "partitions", type: "number", min: current + 1, value: current + 1, required: true });
  open("Add partitions", "Add", [
    field("New number of partitions", input),
    banner("warn", "Keys will map to other partitions, and partitions cannot be removed."),
  ], async ({ partitions }) => {
    await call("add-partitions", { topic, partitions: Number(partitions) });
    page.update({});
    return `${topic} has ${partitions} partitions.`;
  });
}

/** @param {{name: string, partitions: number, size: number | null}} topic */
export function deleteTopic({ name, partitions, size }) {
  confirmByName("Delete the topic", "Delete", name, [
    banner("bad", `This deletes ${plural(partitions, "partition")}${size ? ` with ${bytes(size)} of records` : ""}, and cannot be undone.`),
    h("p", {}, "Its settings and the groups’ offsets in it are deleted too. A client that still uses the topic may create it again."),
    h("p", {}, "The brokers keep its local files for log.segment.delete.delay.ms (a minute by default), and can export them meanwhile."),
  ], async (confirmation) => {
    await call("delete-topic", { topic: name, confirmation });
    location.hash = "#/topics";
    return `Deleted ${name}.`;
  });
}

/**
 * @param {{name: string, partitions: number}} topic
 * @param {() => void} done
 */
export function emptyTopic({ name, partitions }, done) {
  confirmByName("Empty the topic", "Empty", name, [
    banner("bad", `This deletes all records in ${plural(partitions, "partition")}, and cannot be undone.`),
    h("p", {}, "The topic and its settings remain, and offsets continue from where they are. Consumers that lag follow their auto.offset.reset."),
  ], async (confirmation) => {
    await call("empty-topic", { topic: name, confirmation });
    done();
    return `Emptied ${name}.`;
  });
}

/**
 * The field for a setting's value. It says a duration or a size in words while it is typed.
 * @param {string} name
 * @param {string | null} value
 * @param {string | null} documentation
 */
export function settingField(name, value, documentation) {
  const meaning = h("output");
  const explain = (/** @type {string} */ text) => {
    const inWords = name.endsWith(".ms") ? durationInWords : name.endsWith(".bytes") ? bytes : null;
    render(meaning, inWords && /^\d{1,15}$/.test(text.trim()) && h("b", {}, `That is ${inWords(Number(text))}.`));
  };
  explain(value ?? "");
  const input = h("input", { name: "value", value, autocomplete: "off", oninput: (event) => explain(event.target.value) });
  return field("Value", [input, meaning], documentation ?? "");
}

/**
 * Changes a setting. If that deletes records, it first shows the estimate and asks.
 * @param {Page} page
 * @param {"alter-setting" | "alter-broker"} change
 * @param {{name: string, value: string | null, topic?: string, broker?: number | null}} request
 */
export async function saveSetting(page, change, request) {
  const save = async () => {
    await call(change, request);
    page.update({});
    return `Changed ${request.name}.`;
  };
  /** @type {{losses: string[], warnings: string[]}} */
  const { losses, warnings } = await call("preview-setting", request);
  if (!losses.length && !warnings.length) return save();
  // After the first dialog has closed and returned the focus.
  setTimeout(() => open(`Changing ${request.name} can delete records`, "Save and delete", [
    losses.map((loss) => banner("warn", withCode(sentence(loss)))),
    warnings.map((warning) => banner("warn", `The estimate is incomplete. ${warning}`)),
    h("p", { class: "muted" }, "Nothing has changed yet."),
  ], save, "danger"));
}

/**
 * @param {Page} page
 * @param {string} topic
 * @param {{name: string, value: string | null, source: string, documentation: string | null}} setting
 */
export function alterSetting(page, topic, { name, value, source, documentation }) {
  open(name, "Save", [
    settingField(name, value, documentation),
    source === "topic" && h("label", { class: "check" }, h("input", { type: "checkbox", name: "inherit" }), "Use the broker’s value"),
  ], (values) => saveSetting(page, "alter-setting", { topic, name, value: values.inherit ? null : values.value }));
}

/**
 * @param {string} group
 * @param {number} members
 */
export function deleteGroup(group, members) {
  if (members) {
    open("Delete the group", "Delete", banner("warn", "The group has members. Stop them first."), null, "danger");
    return;
  }
  confirmByName("Delete the group", "Delete", group, [
    banner("bad", "This deletes the group’s committed offsets, and cannot be undone."),
    h("p", {}, "Consumers that join it later start where their auto.offset.reset says."),
  ], async (confirmation) => {
    await call("delete-group", { group, confirmation });
    location.hash = "#/groups";
    return `Deleted ${group}.`;
  });
}

/**
 * @param {Page} page
 * @param {string} group
 * @param {string[]} topics
 */
export function resetOffsets(page, group, topics) {
  const amount = h("div");
  const onchange = (/** @type {{target: HTMLSelectElement}} */ { target: { value } }) => render(amount,
    value === "time" && field("Local time", h("input", { name: "amount", type: "datetime-local", step: 1, required: true })),
    value === "offset" && field("Offset", h("input", { name: "amount", pattern: "\\d+", required: true })),
    value === "shift" && field("Records", h("input", { name: "amount", pattern: "-?\\d+", required: true }), "Negative to go back."));
  /** @type {[string, string][]} */
  const named = topics.map((topic) => [topic, topic]);
  open("Reset offsets", "Preview", [
    field("Topic", select({ name: "topic" }, [["", "All topics of the group"], ...named])),
    field("Reset to", select({ name: "to", onchange }, [
      ["earliest", "Earliest"], ["latest", "Latest"], ["time", "A time"], ["offset", "An offset"], ["shift", "Shift by"],
    ])),
    amount,
  ], async ({ topic, to, amount }) => {
    const target = amount ? { [to]: to === "time" ? new Date(amount).getTime() : amount } : to;
    const preview = await call("preview-reset", { group, topic: topic || null, to: target });
    // After this dialog has closed and returned the focus.
    setTimeout(() => confirmReset(page, group, preview));
  });
}

/**
 * @param {Page} page
 * @param {string} group
 * @param {{state: string, rows: {topic: string, partition: number, current: string | null, new: string}[]}} preview
 */
function confirmReset(page, group, { state, rows }) {
  const isInactive = state === "Empty";
  const execute = async () => {
    await call("reset-offsets", { group, offsets: rows.map((row) => [row.topic, row.partition, row.new]) });
    page.update({});
    return `Reset ${plural(rows.length, "offset")}.`;
  };
  open("Preview of the reset", `Reset ${plural(rows.length, "offset")}`, [
    isInactive ? h("p", { class: "muted" }, "Nothing has changed yet.") : banner("warn", "The group has members. Stop them first."),
    table("New offsets", [
      { title: "Topic", cell: (row) => row.topic },
      { title: "Partition", class: "number", cell: (row) => row.partition },
      { title: "Current", class: "number", cell: (row) => count(row.current) },
      { title: "New", class: "number", cell: (row) => count(row.new) },
      { title: "Change", class: "number", cell: (row) => row.current && count(String(BigInt(row.new) - BigInt(row.current))) },
    ], rows.slice(0, PREVIEW_ROWS_MAX)),
    rows.length > PREVIEW_ROWS_MAX && h("p", { class: "muted" }, `And ${count(rows.length - PREVIEW_ROWS_MAX)} more.`),
  ], isInactive && rows.length ? execute : null, "danger");
}
