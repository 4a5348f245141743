// The rules for pages and limits that ranges and queries share.

import { Misunderstood } from "./check.js";
import { InvalidRequest } from "./errors.js";

/**
 * @typedef {import("./bulk.js").Options} Options
 * @typedef {{ values?: boolean, contexts?: boolean, count?: boolean }} Contents
 */

/**
 * @param {number | undefined} limit
 * @param {string} subject
 */
export function checkLimit(limit, subject) {
  if (limit !== undefined && !(Number.isSafeInteger(limit) && limit >= 1)) {
    throw new InvalidRequest(`the limit of a ${subject} is an integer of at least 1`);
  }
}

/**
 * Reads pages from the cursor in `query`, until the end or the limit. An empty page need not be the last.
 * @template {{ count: number, next?: string | null }} Page
 * @param {Options} query
 * @param {Contents} contents
 * @param {(query: Options) => Promise<Page>} read
 */
export async function* readPages(query, { values, contexts, count }, read) {
  const flags = { values: flagOf(values), contexts: flagOf(contexts), count: flagOf(count) };
  let { cursor, limit } = query;
  do {
    const page = await read({ ...query, ...flags, cursor, limit });
    cursor = page.next;
    if (limit !== undefined) limit -= page.count;
    yield page;
  } while (cursor && (limit === undefined || limit > 0));
}

/**
 * @param {any} page The JSON of the page after `cursor`.
 * @param {string | undefined} cursor
 * @param {string} subject
 */
export function checkPage(page, cursor, subject) {
  // Require the cursor to advance, or the pages would never end.
  const advances = page?.next === null || (typeof page?.next === "string" && page.next !== cursor);
  if (!advances || !Array.isArray(page.entries) || !Number.isInteger(page.count)) {
    throw new Misunderstood(`the answer is not the requested page of the ${subject}`);
  }
}

/** @param {unknown} option */
export function flagOf(option) {
  return option ? "true" : "false";
}
