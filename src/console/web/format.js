// Numbers, sizes and times as text. What is unknown is a dash.

export const UNKNOWN = "–";

/** @typedef {number | null | undefined} Maybe */

const whole = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });
const short = new Intl.NumberFormat("en-US", { maximumSignificantDigits: 3 });

/** @param {Maybe | string} value A string is a decimal number of any size. */
export function count(value) {
  if (value === null || value === undefined) return UNKNOWN;
  return whole.format(typeof value === "string" ? BigInt(value) : value);
}

/**
 * @param {number} value
 * @param {string} noun
 */
export function plural(value, noun) {
  return `${count(value)} ${noun}${value === 1 ? "" : "s"}`;
}

/**
 * @param {Maybe} value
 * @param {[number, string][]} units Ascending.
 */
function scaled(value, units) {
  if (value === null || value === undefined) return UNKNOWN;
  const [size, unit] = units.findLast(([size]) => Math.abs(value) >= size * 0.9995) ?? units[0];
  return short.format(value / size) + unit;
}

/** @param {Maybe} value */
export function compact(value) {
  const rounded = typeof value === "number" ? Math.round(value * 100) / 100 : value;
  return scaled(rounded, [[1, ""], [1e3, "k"], [1e6, "M"], [1e9, "G"]]);
}

/** @param {Maybe} value */
export function rate(value) {
  return typeof value === "number" ? `${compact(value)}/s` : UNKNOWN;
}

/** @param {Maybe} value */
export function bytes(value) {
  return scaled(value, [[1, " B"], [1e3, " kB"], [1e6, " MB"], [1e9, " GB"], [1e12, " TB"], [1e15, " PB"]]);
}

/** @param {Maybe} value */
export function byteRate(value) {
  return typeof value === "number" ? `${bytes(Math.round(value))}/s` : UNKNOWN;
}

/** @param {Maybe} ns */
export function nanoseconds(ns) {
  return ns === 0 ? "0" : scaled(ns, [[1, " ns"], [1e3, " µs"], [1e6, " ms"], [1e9, " s"]]);
}

/** @param {Maybe} ms */
export function duration(ms) {
  if (ms === 0) return "0 s";
  return scaled(ms, [[1, " ms"], [1e3, " s"], [6e4, " min"], [36e5, " h"], [864e5, " d"], [31536e6, " y"]]);
}

/**
 * In the largest unit that fits, as 1.5 days.
 * @param {number} ms
 */
export function durationInWords(ms) {
  /** @type {[number, string][]} */
  const units = [[1, "millisecond"], [1e3, "second"], [6e4, "minute"], [36e5, "hour"], [864e5, "day"], [31536e6, "year"]];
  const [size, unit] = units.findLast(([size]) => ms >= size) ?? units[0];
  return new Intl.NumberFormat("en-US", { style: "unit", unit, unitDisplay: "long", maximumFractionDigits: 2 }).format(ms / size);
}

/**
 * Local time, as 2026-01-31 12:00:00.000.
 * @param {Maybe | string} ms
 */
export function dateTime(ms) {
  if (ms === null || ms === undefined || Number(ms) < 0) return UNKNOWN;
  const date = new Date(Number(ms));
  if (!(date.getFullYear() < 9999)) return String(ms);
  return new Date(Number(ms) - date.getTimezoneOffset() * 6e4).toISOString().replace("T", " ").slice(0, -1);
}

/** @param {number} ms */
export function clock(ms) {
  return dateTime(ms).slice(11, 19);
}

/**
 * Ascending numbers with runs joined, as 0–3, 7.
 * @param {number[]} numbers
 */
export function runs(numbers) {
  const sorted = numbers.toSorted((a, b) => a - b);
  const firsts = sorted.filter((number, index) => sorted[index - 1] !== number - 1);
  const lasts = sorted.filter((number, index) => sorted[index + 1] !== number + 1);
  return firsts.map((first, index) => (first === lasts[index] ? first : `${first}–${lasts[index]}`)).join(", ");
}

/** @param {number[]} numbers */
export function sum(numbers) {
  return numbers.reduce((total, number) => total + number, 0);
}

/** @param {string} text */
export function sentence(text) {
  return text.charAt(0).toUpperCase() + text.slice(1) + (text.endsWith(".") ? "" : ".");
}

/**
 * Shows control characters, and those that reorder or break a line, as escapes.
 * @param {string} text
 */
export function printable(text) {
  return text.replace(/[\p{Cc}\u2028-\u202e\u2066-\u2069]/gu, (character) => `\\u{${character.charCodeAt(0).toString(16)}}`);
}
