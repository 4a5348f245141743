// The rules for pages and limits that listings, scans, ranges and queries share.

import { Misunderstood } from "./check.js";
import { Denied, InvalidRequest } from "./errors.js";

/**
 * @typedef {import("./bulk.js").Options} Options
 * @typedef {{ values?: boolean, contexts?: boolean, count?: boolean }} Contents
 */

/**
 * Sends the request for one page. `send` gets the parameters to add to that request.
 * @template Page
 * @param {boolean | undefined} allowIncomplete
 * @param {(parameters: Options) => Promise<Page>} send
 */
export async function sendPage(allowIncomplete, send) {
  try {
    if (allowIncomplete) return await send({ allow_incomplete: "true" });
  } catch (error) {
    // A node before 0.2.0 refuses the parameter, and needs none. Any other invalid request is refused again below.
    if (!(error instanceof InvalidRequest)) throw error;
  }
  return send({});
}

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
 * Makes the pages of one read ask for contexts, unless `contexts` is false. By default, a read without values continues
 * without contexts if they are denied, because keys alone need only the permission `list`.
 * @param {Contents} contents
 * @returns {<Page>(read: (contexts: boolean) => Promise<Page>) => Promise<Page>}
 */
export function contextReader({ values, contexts }) {
  let asks = contexts ?? true;
  let isFirstPage = true;
  return async (read) => {
    // Decide at the first page, so that either all entries have a context or none has.
    const mayOmit = isFirstPage && contexts === undefined && !values;
    isFirstPage = false;
    try {
      return await read(asks);
    } catch (error) {
      if (!mayOmit || !(error instanceof Denied)) throw error;
      asks = false;
      return read(asks);
    }
  };
}

/**
 * Reads pages from the cursor in `query`, until the end or the limit. An empty page need not be the last.
 * @template {{ count: number, next?: string | null }} Page
 * @param {Options} query
 * @param {Contents} contents
 * @param {(query: Options) => Promise<Page>} read
 */
export async function* readPages(query, { values, contexts, count }, read) {
  const flags = { values: flagOf(values), count: flagOf(count) };
  const readPage = contextReader({ values, contexts });
  let { cursor, limit } = query;
  do {
    const page = await readPage((asks) => read({ ...query, ...flags, contexts: flagOf(asks), cursor, limit }));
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
