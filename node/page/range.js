// The range browser: it narrows the key list of an ordered bucket to a range of one group.

import { url } from "./api.js";
import { propertiesOf } from "./buckets.js";
import { printable, toByteString, toQuery, toText, utf8 } from "./bytes.js";
import { byId } from "./dom.js";

/** @typedef {{group?: Uint8Array, from?: Uint8Array, to?: Uint8Array, reverse?: true}} Range */
/** @typedef {Range & {type?: string, bucket?: string, prefix?: Uint8Array, after?: Uint8Array}} Route */

const FIELDS = /** @type {const} */ (["group", "from", "to"]);
const form = /** @type {HTMLFormElement} */ (byId("range"));
/** The range that the form was last filled with. Opening a key does not discard what the user has typed since. */
let filledWith = "";

/** @param {Route} route */
export const isRange = (route) => Boolean(propertiesOf(route)?.hasRanges && route.group);

/** @param {Route} route */
export function showRangeForm(route) {
  const { type, bucket, group, from, to, reverse } = route;
  form.hidden = !propertiesOf(route)?.hasRanges;
  const range = toQuery({ type, bucket, group, from, to, reverse });
  if (range === filledWith) return;
  filledWith = range;
  for (const name of FIELDS) input(name).value = textOf(route[name]);
  input("reverse").checked = Boolean(reverse);
}

/**
 * The range in the form. An unchanged field keeps its bytes, which need not be text.
 * @param {Route} route
 * @returns {Range}
 */
export function enteredRange(route) {
  const [group, from, to] = FIELDS.map((name) =>
    input(name).value === textOf(route[name]) ? route[name] : utf8(input(name).value),
  );
  return group?.length ? { group, from, to, reverse: input("reverse").checked || undefined } : {};
}

/**
 * A cursor is the last key in URL-safe base64.
 * @param {Route} route
 * @param {number} limit
 */
export function rangeUrl({ type, bucket, group, from, to, prefix, reverse, after }, limit) {
  const cursor = after && btoa(toByteString(after)).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
  return url("v1/range", { type, bucket, group, from, to, prefix, reverse, cursor, limit, values: "false" });
}

/**
 * A page of a range in the shape of `/v1/keys`.
 * @param {{entries: {key: object}[], next: string | null}} page
 */
export const asKeyPage = ({ entries, next }) => ({
  keys: entries.map(({ key }) => key),
  next: next && { base64: next.replaceAll("-", "+").replaceAll("_", "/") },
});

/** @param {string} name */
const input = (name) => /** @type {HTMLInputElement} */ (form.elements.namedItem(name));

/** @param {Uint8Array | undefined} bytes */
const textOf = (bytes) => (bytes ? (toText(bytes) ?? printable(bytes)) : "");
