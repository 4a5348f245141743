// What a read-modify-write stores: the new value, and all fields of the read that the caller has not given.

import { valueHeaders } from "./arguments.js";
import { encodeJson, isJson } from "./json.js";
import { FIELD_PREFIX, keptHeadersOf, valueBytes } from "./objects.js";

/** @typedef {import("./index.js").Sibling} Sibling */

/**
 * @param {import("./index.js").Fetched | undefined} read Undefined if the key was not read.
 * @param {unknown} value
 * @param {Parameters<typeof valueHeaders>[1]} given
 */
export function updated(read, value, given) {
  const old = read?.value;
  const body = isJson(value) ? encodeJson(value, old) : valueBytes(value);
  if (!old) return { body, headers: valueHeaders(value, given) };
  // The last sibling wins a conflict. It is the sibling that `resolve` has chosen, or else the newest.
  const isChosen = (/** @type {Sibling} */ sibling) => Number(Buffer.compare(sibling.value, old) === 0);
  const siblings = [...read.siblings].sort((a, b) => isChosen(a) - isChosen(b) || +a.lastModified - +b.lastModified);
  const last = siblings[siblings.length - 1];
  const keepsType = !isJson(value) || /^[^;]*[/+]json(;|$)/.test(last.contentType);
  const headers = valueHeaders(value, {
    contentType: given.contentType ?? (keepsType ? last.contentType : undefined),
    contentEncoding: given.contentEncoding ?? (Buffer.compare(body, old) === 0 ? last.contentEncoding : undefined),
    metadata: given.metadata ?? Object.fromEntries(siblings.flatMap(({ metadata }) => Object.entries(metadata))),
  });
  return { body, headers: { ...mergedHeaders(siblings), ...headers } };
}

/**
 * Takes the union of each list, because a query finds a key by the terms of all its siblings.
 * @param {Sibling[]} siblings
 */
function mergedHeaders(siblings) {
  /** @type {Map<string, string[]>} */
  const lists = new Map();
  for (const [name, text] of siblings.flatMap(keptHeadersOf)) {
    const earlier = name.startsWith(FIELD_PREFIX) ? [] : (lists.get(name) ?? []);
    lists.set(name, [...earlier, ...text.split(", ").filter((item) => !earlier.includes(item))]);
  }
  return Object.fromEntries(Array.from(lists, ([name, items]) => [name, items.join(", ")]));
}
