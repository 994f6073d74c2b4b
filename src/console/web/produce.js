// The dialog that produces a record: a new one, or a copy whose parts can be edited.

import { call, messageOf } from "./api.js";
import { open, optionalNumber, pairs } from "./dialogs.js";
import { h, render } from "./dom.js";
import { count, plural, sentence } from "./format.js";
import { SCALARS, editableText, isWhole } from "./payload.js";
import { banner, field, select } from "./widgets.js";

/** @import {KafkaRecord} from "./pages/records.js" */
/** @import {Field} from "./payload.js" */
/** @typedef {"key" | "value"} Side */
/** @typedef {{format: string, schema?: string, message?: string, framing?: string}} Choice How the broker encodes a text. */
/** @typedef {Choice & {text: string, schemaId?: string}} Draft A key or a value as the dialog begins with it. */
/** @typedef {{record: KafkaRecord, formats: Record<string, Choice>}} Copy A whole record, and what it was decoded by. */

const SIDES = /** @type {const} */ (["key", "value"]);
/** @type {[string, string][]} */
const TYPES = [["", "Text"], ["base64", "Bytes in base64"], ["subject", "Topic's subject"], ["schema", "Own schema"], ...SCALARS];

/**
 * @param {Side} side
 * @param {Field} name
 */
function isIdHeader(side, name) {
  return editableText(name) === `__${side}_schema_id`;
}

/**
 * What gives the same key or value again if it is left as it is.
 * @param {Copy} copy
 * @param {Side} side
 * @returns {Draft}
 */
function draftOf({ record, formats }, side) {
  const [original, chosen] = [record[side], formats[side]];
  if (!original) return { format: "", text: "" };
  const { decoded } = original;
  if (decoded && SCALARS.some(([name]) => name === decoded.format)) return { format: decoded.format, text: decoded.text };
  if (decoded?.schema_id && !chosen.format) {
    const framing = record.headers.some(([name]) => isIdHeader(side, name)) ? "header" : "prefix";
    return { format: "record", text: decoded.text, message: decoded.message ?? "", framing, schemaId: decoded.schema_id };
  }
  // A record that a chosen schema has decoded may name another one, which only its bytes preserve.
  if (decoded && !decoded.schema_id && chosen.format === "schema") return { ...chosen, text: decoded.text, message: decoded.message ?? "" };
  const text = original.error ? null : editableText(original);
  // A key has one line, and an empty one stands for null.
  const fits = text !== null && (side === "value" || /^.+$/.test(text));
  return fits ? { format: "", text } : { format: "base64", text: original.base64 };
}

/**
 * The headers as lines of name=value, unless such lines would change one.
 * @param {KafkaRecord["headers"]} headers
 */
function headerLines(headers) {
  const texts = headers.map((header) => header.map((part) => part && editableText(part)));
  const fits = (/** @type {string | null} */ text) => text !== null && text === text.trim() && !text.includes("\n");
  const areLines = texts.every(([name, value]) => name && fits(name) && !name.includes("=") && fits(value));
  return areLines ? texts.map((header) => header.join("=")).join("\n") : null;
}

/**
 * The type of a key or value, and the fields that this type needs.
 * @param {Side} side
 * @param {Draft} draft
 * @param {(format: string) => void} [chosen]
 */
function typeFields(side, draft, chosen) {
  const title = side === "key" ? "Key" : "Value";
  const details = h("div", { class: "stack" });
  const choose = (/** @type {string} */ format) => render(details,
    format === "schema" && field(`${title} schema`, h("textarea", {
      name: `${side}-schema`, rows: 4, required: true, spellcheck: "false", placeholder: "Avro, Protobuf or JSON Schema",
    }, draft.schema), "The record gets no schema id."),
    ["subject", "record", "schema"].includes(format) && h("div", { class: "pair ends" },
      field(`${title}'s Protobuf message`, h("input", { name: `${side}-message`, placeholder: "The first", value: draft.message })),
      format !== "schema" && field(`${title}'s schema id`, select({ name: `${side}-framing` },
        [["prefix", "In a prefix"], ["header", "In a header"], ["none", "None"]], draft.framing))));
  const onchange = (/** @type {{target: {value: string}}} */ { target }) => {
    choose(target.value);
    chosen?.(target.value);
  };
  onchange({ target: { value: draft.format } });
  /** @type {[string, string][]} */
  const copied = draft.schemaId ? [["record", `Schema ${draft.schemaId}, as copied`]] : [];
  const type = select({ name: `${side}-type`, onchange }, [...copied, ...TYPES], draft.format);
  return { type: field(`${title} type`, type), details };
}

/**
 * @param {string} topic
 * @param {number} partitions
 * @param {() => void} done
 * @param {Copy} [copy]
 */
export async function produce(topic, partitions, done, copy) {
  const record = copy?.record;
  if (record && (record.headers.length < record.header_count || ![record.key, record.value, ...record.headers.flat()].every(isWhole))) {
    throw new Error("This record is too large to copy here. Use millstream consume --json and millstream produce --input json.");
  }
  /** @type {{key?: boolean, value?: boolean, outage?: string | null}} */
  const subjects = copy ? {} : await call("topic-subjects", { topic }).catch((error) => ({ outage: messageOf(error) }));
  /** @type {Draft[]} */
  const drafts = SIDES.map((side) => (copy ? draftOf(copy, side) : { format: subjects[side] ? "subject" : "", text: "" }));
  // Encoding adds these headers again.
  const copied = (record?.headers ?? []).filter(([name]) => !SIDES.some((side, index) => drafts[index].format === "record" && isIdHeader(side, name)));
  const lines = headerLines(copied);
  const check = (/** @type {string} */ name, /** @type {boolean} */ checked, /** @type {string} */ label) =>
    h("label", { class: "check" }, h("input", { type: "checkbox", name, checked }), label);
  const partition = h("input", { name: "partition", type: "number", min: 0, max: partitions - 1, placeholder: "By key", value: record?.partition });
  // Another key belongs in its own partition, not in the copied one.
  const oninput = () => {
    if (partition.value === partition.defaultValue) partition.value = "";
  };
  const keyInput = h("input", { name: "key", autocomplete: "off", value: drafts[0].text, oninput });
  const key = typeFields("key", drafts[0], (format) => (keyInput.placeholder = format === "base64" ? "empty" : "null"));
  const value = typeFields("value", drafts[1]);
  open(record ? "Produce a copy" : "Produce a record", "Produce", [
    subjects.outage && banner("warn", `It is unknown whether this topic has a schema. ${sentence(subjects.outage)}`),
    h("div", { class: "pair" }, field("Key", keyInput), key.type),
    key.details,
    field("Value", h("textarea", { name: "value", rows: 6, spellcheck: "false" }, drafts[1].text), "With a schema, write the value as JSON."),
    h("div", { class: "pair ends" }, value.type, check("tombstone", record?.value === null, "Null (tombstone)")),
    value.details,
    lines === null && check("keep-headers", true, `Keep the record’s ${plural(copied.length, "header")}, which cannot be edited as text`),
    field("Headers", h("textarea", { name: "headers", rows: 2 }, lines), "One name=value per line."),
    field("Partition", partition),
  ], async (values) => {
    const [keyFormat, valueFormat] = SIDES.map((side) =>
      ({ format: values[`${side}-type`], schema: values[`${side}-schema`], message: values[`${side}-message`], framing: values[`${side}-framing`] }));
    const written = await call("produce", {
      topic,
      partition: optionalNumber(values.partition),
      key: values.key || (keyFormat.format === "base64" ? "" : null),
      value: values.tombstone ? null : values.value,
      key_format: keyFormat,
      value_format: valueFormat,
      headers: pairs(values.headers),
      base64_headers: values["keep-headers"] ? copied.map((header) => header.map((part) => part && part.base64)) : [],
      copy_of: record && [record.partition, record.offset],
    });
    done();
    return [`Produced to partition ${written.partition} at offset ${count(written.offset)}.`, ...written.warnings.map(sentence)].join(" ");
  });
}
