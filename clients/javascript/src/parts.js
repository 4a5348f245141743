// Encodes the groups, bounds and prefixes that are given as parts of a key, and gives entries their parts.

import { nameBytes } from "./arguments.js";
import { InvalidRequest } from "./errors.js";
import { guessParts, keyPrefix, sortKeyPrefix } from "./tuple-keys.js";

/**
 * @typedef {import("./index.js").Key} Key
 * @typedef {import("./index.js").Parts} Parts
 */

/** These properties are not enumerable, so comparing or printing an entry does not decode its key. */
const KEY_PROPERTIES = {
  sortKey: {
    /** @this {{ key: Key }} */
    get() {
      const slash = typeof this.key === "string" ? this.key.indexOf("/") : this.key.indexOf("/".charCodeAt(0));
      return slash < 0 ? undefined : this.key.slice(slash + 1);
    },
  },
  parts: {
    /** @this {{ key: Key }} */
    get() {
      return guessParts(this.key);
    },
  },
};

/**
 * Adds `sortKey` and `parts`.
 * @template {object} T
 * @param {T} entry
 */
export function withParts(entry) {
  return Object.defineProperties(entry, KEY_PROPERTIES);
}

/**
 * The prefix of a listing, a scan or a watch. A node compares only bytes, so it also sends `anna` for the part `ann`.
 * @param {Parts} prefix
 * @returns {{ sent: Uint8Array, matches: (key: Key) => boolean }}
 */
export function prefixOf(prefix) {
  if (isRaw(prefix)) return { sent: nameBytes(prefix), matches: () => true };
  const encoded = nameBytes(keyPrefix(...arrayOf(prefix)));
  const sent = encoded.slice(0, -1);
  const separator = encoded[sent.length];
  return { sent, matches: (key) => (nameBytes(key)[sent.length] ?? separator) === separator };
}

/** @param {Parts} group */
export function groupBytes(group) {
  if (isRaw(group)) return nameBytes(group);
  const [first, ...others] = arrayOf(group);
  if (others.length > 0) {
    throw new InvalidRequest("a group is only the first part of a key: write range([first], { prefix: [second] })");
  }
  return nameBytes(keyPrefix(first).slice(0, -1));
}

/**
 * The parameters of a range that select sort keys.
 * @param {{ from?: Parts, to?: Parts, prefix?: Parts }} given
 */
export function boundsOf(given) {
  const present = Object.entries(given).filter(([, bound]) => bound !== undefined);
  const bounds = Object.fromEntries(present.map(([name, bound]) => [name, boundBytes(bound)]));
  if (given.prefix !== undefined && !isRaw(given.prefix)) {
    if (!Object.values(bounds).every((bound) => overlap(bound, bounds.prefix))) {
      throw new InvalidRequest('a bound must begin with the parts of the prefix: { prefix: ["open"], from: ["open", 9] }');
    }
    // Select the sort key with exactly these parts, and those that continue with `#`. A longer last part sorts after
    // both, because its characters up to `%` are escaped. UTF-8 has no byte 0xFF.
    const end = Uint8Array.of(...bounds.prefix, "#".charCodeAt(0), 0xff);
    if (!bounds.to || Buffer.compare(end, bounds.to) < 0) bounds.to = end;
  }
  return bounds;
}

/**
 * @param {Parts | undefined} bound
 * @param {Uint8Array} group
 */
export function isWholeKey(bound, group) {
  if (Array.isArray(bound) && bound.length > 1 && Buffer.compare(groupBytes([bound[0]]), group) === 0) return true;
  const start = Buffer.concat([group, Buffer.from("/")]);
  return bound !== undefined && start.equals(boundBytes(bound).subarray(0, start.length));
}

/**
 * Every handwritten number sorts after an encoded integer, so `from: 9` would select `g/1`, and even delete it.
 * @param {unknown} first The first part of the lower bound.
 * @param {{ key: Key }[]} entries
 */
export function checkIntegerBound(first, entries) {
  const isInteger = typeof first === "number" || typeof first === "bigint";
  if (isInteger && entries.some(({ key }) => typeof key === "string" && /^[^/]*\/\d{1,19}($|[#/])/.test(key))) {
    throw new InvalidRequest("the bound is an integer, but a key has its number as text: use makeKey(group, 9)");
  }
}

/**
 * Whether one text begins with the other.
 * @param {Uint8Array} one
 * @param {Uint8Array} other
 */
function overlap(one, other) {
  return Buffer.compare(one.subarray(0, other.length), other.subarray(0, one.length)) === 0;
}

/** @param {Parts} bound */
function boundBytes(bound) {
  return nameBytes(isRaw(bound) ? bound : sortKeyPrefix(...arrayOf(bound)).slice(0, -1));
}

/**
 * @param {Parts} given
 * @returns {given is Key}
 */
function isRaw(given) {
  return typeof given === "string" || given instanceof Uint8Array;
}

/**
 * @param {any} parts
 * @returns {import("./index.js").KeyPart[]}
 */
function arrayOf(parts) {
  if (!Array.isArray(parts)) return [parts];
  if (parts.length === 0) throw new InvalidRequest("a group, a bound or a prefix needs at least one part");
  return parts;
}
