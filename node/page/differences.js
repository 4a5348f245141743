// Marks where the texts of siblings differ. Texts of one line are compared by words, and other texts by lines.

import { html } from "./dom.js";

/** The budget for all siblings together. Beyond it, everything from the first to the last difference is marked. */
const MAX_COMPARISONS = 4e6;

/**
 * Returns the content of each text, with a mark around the parts that some other text lacks.
 * @param {string[]} texts
 * @returns {(string | Node)[][]}
 */
export function markDifferences(texts) {
  if (texts.length < 2) return texts.map((text) => [text]);
  const byLines = texts.some((text) => text.trimEnd().includes("\n"));
  const pattern = byLines ? /[^\n]*\n|[^\n]+/g : /[\p{L}\p{M}\p{N}]+|[^]/gu;
  const parts = texts.map((text) => Array.from(text.matchAll(pattern), ([part]) => part));
  // A line of JSON gains a comma when a member is added after it. That line has not changed.
  const compared = byLines ? parts.map((lines) => lines.map((line) => line.replace(/,?\n$/, ""))) : parts;
  const alignments = compared.map((own) => align(compared[0], own, MAX_COMPARISONS / texts.length));
  const common = [...compared[0].keys()].filter((position) => alignments.every((pairs) => pairs.has(position)));
  return parts.map((own, index) => {
    const shared = new Set(common.map((position) => alignments[index].get(position)));
    return runsOf(own, (position) => shared.has(position)).map(({ text, isShared }) =>
      isShared ? text : html("mark", { class: byLines && "lines", title: "Not in every sibling" }, text),
    );
  });
}

/**
 * Finds a longest common subsequence, and maps its positions in `left` to its positions in `right`.
 * @param {string[]} left
 * @param {string[]} right
 * @param {number} budget
 * @returns {Map<number, number>}
 */
function align(left, right, budget) {
  const pairs = new Map();
  let [start, leftEnd, rightEnd] = [0, left.length, right.length];
  const hasMiddle = () => start < Math.min(leftEnd, rightEnd);
  for (; hasMiddle() && left[start] === right[start]; start++) pairs.set(start, start);
  while (hasMiddle() && left[leftEnd - 1] === right[rightEnd - 1]) pairs.set(--leftEnd, --rightEnd);
  if (!hasMiddle() || (leftEnd - start) * (rightEnd - start) > budget) return pairs;
  const lengths = commonLengths(left.slice(start, leftEnd), right.slice(start, rightEnd));
  while (hasMiddle()) {
    const [row, column] = [leftEnd - start, rightEnd - start];
    if (left[leftEnd - 1] === right[rightEnd - 1]) pairs.set(--leftEnd, --rightEnd);
    else if (lengths[row - 1][column] >= lengths[row][column - 1]) leftEnd--;
    else rightEnd--;
  }
  return pairs;
}

/**
 * The length of the longest common subsequence for each pair of prefixes.
 * @param {string[]} left
 * @param {string[]} right
 */
function commonLengths(left, right) {
  const rows = [new Uint16Array(right.length + 1)];
  for (const part of left) {
    const [above, row] = [rows[rows.length - 1], new Uint16Array(right.length + 1)];
    right.forEach((other, at) => (row[at + 1] = part === other ? above[at] + 1 : Math.max(above[at + 1], row[at])));
    rows.push(row);
  }
  return rows;
}

/**
 * Joins neighbouring parts that are both shared, or both not shared.
 * @param {string[]} parts
 * @param {(position: number) => boolean} isSharedAt
 */
function runsOf(parts, isSharedAt) {
  /** @type {{text: string, isShared: boolean}[]} */
  const runs = [];
  parts.forEach((text, position) => {
    const [last, isShared] = [runs[runs.length - 1], isSharedAt(position)];
    if (last && last.isShared === isShared) last.text += text;
    else runs.push({ text, isShared });
  });
  return runs;
}
