// Checks and converts the arguments of operations.

import { randomBytes } from "node:crypto";

import { isStrictType } from "./bucket-types.js";
import { InvalidRequest } from "./errors.js";
import { JSON_TYPE, isJson } from "./json.js";
import { CONTEXT, METADATA_PREFIX, bytesOf } from "./objects.js";
import { DATED, FIRST_ATTEMPT, IDEMPOTENCY_KEY } from "./retry.js";

/**
 * Destructuring accepts a number, so `put(key, value, 60_000)` would silently store a value without a TTL.
 * Falsy values pass, for `ttl && { ttl }`.
 * @template T
 * @param {T} options
 */
export function optionsOf(options) {
  // These objects have no properties, so `range(group, date).delete()` would take the whole group.
  const type = [Date, Map, Promise].find((type) => options instanceof type)?.name ?? typeof options;
  if (type === "object" || !options) return options;
  throw new TypeError(`the options are an object, not a ${type}: index.d.ts lists the options`);
}

/**
 * `Array.from` makes an empty array of a promise, an async iterable or a single object, so nothing would be done.
 * @template T
 * @param {Iterable<T>} items
 * @param {string} name
 */
export function listOf(items, name) {
  if (typeof items?.[Symbol.iterator] === "function") return items;
  throw new TypeError(`\`${name}\` is an array: await a promise first, and collect a listing with \`for await\``);
}

/**
 * A misspelt option must not be ignored: a write would lose its condition or its context.
 * @param {object} unknown
 */
export function refuse(unknown) {
  const [name] = Object.keys(unknown);
  if (name !== undefined) throw new TypeError(`there is no option ${name}: index.d.ts lists the options`);
}

/**
 * @param {unknown} value
 * @param {{ contentType?: string, contentEncoding?: string, metadata?: Record<string, string> }} options
 * @returns {Record<string, string | undefined>}
 */
export function valueHeaders(value, { contentType, contentEncoding, metadata }) {
  if (metadata instanceof Map) throw new TypeError("`metadata` is a plain object: use Object.fromEntries(map)");
  if (contentEncoding && isJson(value)) {
    throw new InvalidRequest("the client does not compress JSON: leave out contentEncoding, or pass compressed bytes");
  }
  const fields = Object.entries(metadata ?? {}).map(([name, text]) => [METADATA_PREFIX + name.toLowerCase(), text]);
  const type = contentType ?? defaultType(value);
  return { "content-type": type, ...Object.fromEntries(fields), "content-encoding": contentEncoding };
}

/** @param {unknown} value */
function defaultType(value) {
  if (isJson(value)) return JSON_TYPE;
  return typeof value === "string" ? "text/plain; charset=utf-8" : "application/octet-stream";
}

/** @param {number | string | undefined} ttl */
export function secondsOf(ttl) {
  return typeof ttl === "number" ? ttl / 1000 : ttl;
}

/**
 * The query parameters for a range of partitions.
 * @param {unknown} pair
 */
export function partitionParameters(pair) {
  if (pair === undefined) return {};
  if (!(Array.isArray(pair) && pair.length === 2 && Number.isInteger(pair[0]) && Number.isInteger(pair[1]))) {
    throw new TypeError("`partitions` is an inclusive pair [first, last] of integers");
  }
  return { first_partition: pair[0], last_partition: pair[1] };
}

/** @param {string | Uint8Array} name */
export function nameBytes(name) {
  // All lone surrogates have the same UTF-8, so different keys would become one.
  if (typeof name === "string" && /\p{Surrogate}/u.test(name)) {
    throw new InvalidRequest("a key or a bucket name has a lone surrogate: pass binary keys as a Uint8Array");
  }
  return bytesOf(name);
}

/**
 * The `pr` or the `pw` of a request. A sloppy quorum needs no primary, so fallbacks count.
 * @param {string | undefined} type The bucket type.
 * @param {import("./index.js").Quorum | undefined} given
 * @param {boolean | undefined} sloppy
 */
export function primariesOf(type, given, sloppy) {
  if (typeof (sloppy ?? false) !== "boolean") throw new InvalidRequest("sloppy must be true or false");
  if (!sloppy) return given;
  if (isStrictType(type)) {
    throw new InvalidRequest("a strict key always needs a majority of its primaries: leave out sloppy");
  }
  if (given !== undefined) throw new InvalidRequest("sloppy means pr=0 and pw=0: leave out sloppy, or pr and pw");
  return 0;
}

/**
 * The parameters of a write of one key. The reads inside a sloppy write are sloppy too.
 * @param {string | undefined} type The bucket type.
 * @param {import("./index.js").WriteOptions} options
 */
export function writeQuorums(type, { w, pw: given, sloppy }) {
  const pw = primariesOf(type, given, sloppy);
  return { w, pw, pr: pw === 0 ? 0 : undefined };
}

/** @param {import("./index.js").WriteOptions} options */
export function writeHeaders({ context, ifUnchanged, idempotencyKey }, isStrict = false) {
  if (isStrict) checkStrictContext(context);
  return {
    ...identityHeaders(idempotencyKey),
    "x-riak-if-not-modified": ifUnchanged ? (context ?? "") : undefined,
    [CONTEXT]: ifUnchanged || context === "" ? undefined : context,
  };
}

/**
 * A strict write refuses an empty context. Otherwise an unset variable would make it overwrite any value.
 * @param {string | undefined} context
 */
export function checkStrictContext(context) {
  if (context === "") throw new InvalidRequest("the context is empty: pass the context of a read, or leave it out");
}

/**
 * The headers that identify a write. By the date in the id, a key knows whether it can judge a retry.
 *
 * The caller's own idempotency key is never a first attempt, because an earlier call may have used it.
 * @param {string} [idempotencyKey]
 */
export function identityHeaders(idempotencyKey) {
  return { [IDEMPOTENCY_KEY]: idempotencyKey ?? newIdempotencyKey(), [FIRST_ATTEMPT]: String(!idempotencyKey) };
}

export function newIdempotencyKey() {
  return DATED + Date.now().toString(16).padStart(12, "0") + randomBytes(6).toString("hex");
}
