// Aligns the lines of two texts.

/** Beyond so many pairs of lines, all between the first and the last difference count as changed. */
const PAIRS_MAX = 4e6;

/** @typedef {{left: number | null, right: number | null, same: boolean}} Row The indexes of its lines. */

/**
 * A comma at the end of a line is no difference, because JSON has none after its last member.
 * @param {string[]} leftLines
 * @param {string[]} rightLines
 * @returns {Row[]}
 */
export function align(leftLines, rightLines) {
  const [a, b] = [leftLines, rightLines].map((lines) => lines.map((line) => line.replace(/,$/, "")));
  let start = 0;
  while (start < a.length && start < b.length && a[start] === b[start]) start++;
  let [endA, endB] = [a.length, b.length];
  while (endA > start && endB > start && a[endA - 1] === b[endB - 1]) [endA, endB] = [endA - 1, endB - 1];

  /** @type {Row[]} */
  const rows = [];
  let [left, right] = [0, 0];
  const changeUntil = (/** @type {number} */ i, /** @type {number} */ j) => {
    while (left < i || right < j) rows.push({ left: left < i ? left++ : null, right: right < j ? right++ : null, same: false });
  };
  const keep = () => rows.push({ left: left++, right: right++, same: true });
  while (left < start) keep();
  for (const [i, j] of common(a.slice(start, endA), b.slice(start, endB))) {
    changeUntil(start + i, start + j);
    keep();
  }
  changeUntil(endA, endB);
  while (left < a.length) keep();
  return rows;
}

/**
 * The indexes of a longest common subsequence.
 * @param {string[]} a
 * @param {string[]} b
 */
function* common(a, b) {
  if (a.length * b.length > PAIRS_MAX) return;
  const width = b.length + 1;
  const lengths = new Uint16Array((a.length + 1) * width);
  for (let i = a.length - 1; i >= 0; i--) {
    for (let j = b.length - 1; j >= 0; j--) {
      const at = i * width + j;
      lengths[at] = a[i] === b[j] ? lengths[at + width + 1] + 1 : Math.max(lengths[at + width], lengths[at + 1]);
    }
  }
  for (let i = 0, j = 0; i < a.length && j < b.length;) {
    if (a[i] === b[j]) yield [i++, j++];
    else if (lengths[(i + 1) * width + j] >= lengths[i * width + j + 1]) i++;
    else j++;
  }
}
