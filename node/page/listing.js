// Loads one page of a bucket's rows: its keys in order, with their values if the user may read them.

import { Refused, bodyOf, parse, request, url } from "./api.js";
import { holdsItems } from "./buckets.js";
import { fromByteString, fromJson, toByteString, toText, utf8 } from "./bytes.js";
import { searchesFor } from "./item-keys.js";
import { prefixesFor } from "./key-parts.js";
import { may } from "./login.js";
import { isRange, keyOfCursor, rangeUrl, storedRange } from "./range.js";
import { rowOf } from "./rows.js";
import { completeness, quorumOf } from "./sloppy.js";
import { keySchemaOf } from "./tables.js";

/** @typedef {import("./range.js").Route & {bucket: string}} Route */
/** @typedef {import("./rows.js").Entry} Entry */
/** @typedef {{entries: Entry[], next?: Uint8Array | null, notes?: string[], mayBeIncomplete?: boolean}} Page */

const PAGE_SIZE = 50;
const LARGE_PAGE_BYTES = 256 * 1024;

/**
 * The page as `{value}`, or the reason for its failure as `{error}`.
 * @param {Route} route
 * @param {AbortSignal} signal
 */
export async function loadPage(route, signal) {
  try {
    const { entries, ...page } = await (isRange(route) ? rangePage(route, signal) : keyPage(route, signal));
    const rows = entries.map((entry) => rowOf(entry, route));
    return { value: { ...page, rows, isLarge: JSON.stringify(entries).length > LARGE_PAGE_BYTES } };
  } catch (error) {
    if (error instanceof Refused) return { error: error.message };
    throw error;
  }
}

/**
 * A prefix of all keys that the page can show.
 * @param {Route} route
 */
export const feedPrefix = (route) => (isRange(route) || searchesOf(route).length > 1 ? undefined : route.prefix);

/**
 * @param {Route} route
 * @param {AbortSignal} signal
 * @returns {Promise<Page>}
 */
async function rangePage(route, signal) {
  const { stored, notes } = await storedRange(route, signal);
  const target = rangeUrl(stored, { limit: PAGE_SIZE, values: may("read", route.bucket) });
  const { entries, next } = await load(target, { signal });
  return { entries, next: next && keyOfCursor(next), notes };
}

/**
 * Merges the keys of each prefix that the user can mean. A scan would bring the values along, but not in key order.
 * @param {Route} route
 * @param {AbortSignal} signal
 * @returns {Promise<Page>}
 */
async function keyPage(route, signal) {
  const { type, bucket, after } = route;
  const pages = [];
  /** @param {object} key */
  const orderOf = (key) => toByteString(fromJson(key));
  for (const { prefix, isWhole } of searchesOf(route)) {
    const parameters = { type, bucket, prefix, after, limit: PAGE_SIZE, ...completeness() };
    const page = await load(url("v1/keys", parameters), { signal });
    /** @param {object} key */
    const isAsked = (key) => orderOf(key) === toByteString(prefix);
    pages.push(isWhole ? { ...page, keys: page.keys.filter(isAsked), next: null } : page);
  }
  const keys = new Map(pages.flatMap((page) => page.keys).map((key) => [orderOf(key), key]));
  // The merged page ends where the first listing has stopped, because later keys of that listing are still unknown.
  const ends = pages.flatMap(({ next }) => (next ? [orderOf(next)] : []));
  const sorted = [...keys.keys()].sort();
  const [end] = (sorted.length > PAGE_SIZE ? [...ends, sorted[PAGE_SIZE - 1]] : ends).sort();
  const shown = sorted.filter((key) => !end || key <= end).map((key) => keys.get(key));
  return {
    entries: may("read", bucket) ? await withValues(route, shown, signal) : shown.map((key) => ({ key })),
    next: end ? fromByteString(end) : null,
    mayBeIncomplete: pages.some((page) => page.may_be_incomplete),
  };
}

/**
 * @param {Route} route
 * @returns {import("./item-keys.js").Search[]}
 */
function searchesOf(route) {
  const schema = keySchemaOf(route);
  if (route.prefix && schema) return searchesFor(schema, route.prefix);
  const typed = route.prefix && !holdsItems(route) && toText(route.prefix);
  return (typed ? prefixesFor(typed).map(utf8) : [route.prefix]).map((prefix) => ({ prefix }));
}

/**
 * An answer ends at about 4 MiB. The later keys are shown without their values.
 * @param {Route} route
 * @param {object[]} keys
 * @param {AbortSignal} signal
 * @returns {Promise<Entry[]>}
 */
async function withValues({ type, bucket }, keys, signal) {
  if (keys.length === 0) return [];
  const options = { method: "POST", headers: { "content-type": "application/json" }, signal };
  const target = url("v1/get-many", { type, bucket, ...quorumOf({ type }) });
  const answer = await load(target, { ...options, body: JSON.stringify({ keys }) }).catch((error) =>
    error instanceof Refused ? { results: [], error } : Promise.reject(error),
  );
  const error = answer.error ?? { message: "not loaded, because the values of this page are large" };
  return keys.map((key, index) => answer.results[index] ?? { key, error });
}

/**
 * @param {string} target
 * @param {RequestInit & {signal: AbortSignal}} options
 */
async function load(target, options) {
  const body = await bodyOf(await request(target, /** @type {object} */ (options)));
  options.signal.throwIfAborted();
  return parse(body);
}
