// Parses the JSON of counters, sets and maps. A counter has 64 bits, so it never passes through JSON.parse as a number.

import { Misunderstood } from "./check.js";
import { UnexpectedAnswer } from "./errors.js";
import { expectStatus, expiryOf } from "./objects.js";
import { withParts } from "./parts.js";

const STRING_OR_INTEGER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d+/g;
const NOT_TYPED = "the answer is not the requested counter, set or map";

/**
 * @typedef {{ type: string, bigint: boolean }} Format
 * @typedef {(digits: any) => number | bigint} Count
 */

/** @type {Record<string, { empty: string, parse: (json: any, count: Count) => unknown }>} */
const TYPES = {
  counters: { empty: "0", parse: (digits, count) => count(digits) },
  sets: { empty: "[]", parse: setOf },
  maps: { empty: "{}", parse: mapOf },
};

/**
 * The typed form of an entry of a scan, or of a change.
 * @param {Format} format
 * @param {import("./index.js").Fetched} fetched
 */
export function typedOf(format, { siblings: [sibling], ...fields }) {
  const result = { ...fields, exists: sibling !== undefined, expiresAt: sibling?.expiresAt };
  try {
    return withParts(withValue(result, format, parseExactly(sibling?.text ?? TYPES[format.type].empty)));
  } catch {
    // Omit the cause, because it may quote a value.
    throw new UnexpectedAnswer(new Misunderstood(NOT_TYPED).message);
  }
}

/**
 * @param {Format} format
 * @param {import("./attempt.js").Verified} response
 */
export function readOf(format, response) {
  expectStatus(response, [200, 404]);
  if (response.status === 404) {
    const absent = { exists: false, context: undefined, expiresAt: undefined };
    return withValue(absent, format, parseExactly(TYPES[format.type].empty));
  }
  const read = updatedOf(format, response);
  expect(typeof read.context === "string");
  return Object.assign(read, { exists: true });
}

/**
 * @param {Format} format
 * @param {import("./attempt.js").Verified} response
 */
export function updatedOf(format, response) {
  expectStatus(response, [200, 204]);
  const ignored = response.headers["x-starling-ttl-ignored"] ? { ttlIgnored: true } : {};
  const expiry = { expiresAt: expiryOf(response.headers), ...ignored };
  if (response.status === 204) return { value: undefined, context: undefined, ...expiry };
  try {
    const { value, context } = parseExactly(response.body.toString());
    return withValue({ context: context ?? undefined, ...expiry }, format, value);
  } catch {
    throw new Misunderstood(NOT_TYPED);
  }
}

/**
 * Parses integers as strings of digits.
 * @param {string} json
 */
function parseExactly(json) {
  return JSON.parse(json.replace(STRING_OR_INTEGER, (token) => (token.startsWith('"') ? token : `"${token}"`)));
}

/**
 * A value that a number cannot hold throws only when it is used. Otherwise an applied increment would seem to have
 * failed, and one key would end a scan.
 * @template {object} T
 * @param {T} result
 * @param {Format} format
 * @param {unknown} json
 */
function withValue(result, { type, bigint }, json) {
  let isExact = true;
  const value = TYPES[type].parse(json, (digits) => {
    expect(typeof digits === "string" && /^-?\d+$/.test(digits));
    if (!bigint && !Number.isSafeInteger(Number(digits))) isExact = false;
    return bigint ? BigInt(digits) : Number(digits);
  });
  if (isExact) return { value, ...result };
  const get = () => {
    const advice = `use client.${type}(name, { bigint: true })`;
    throw new RangeError(`the request has succeeded, but a counter is too large for a number: ${advice}`);
  };
  return Object.defineProperty(result, "value", { get, enumerable: true });
}

/** @param {any} elements */
function setOf(elements) {
  expect(Array.isArray(elements) && elements.every((element) => typeof element === "string"));
  // JSON.stringify shows a plain Set as {}. Unlike a subclass, this set still equals a plain Set in a deep comparison.
  return Object.defineProperty(new Set(elements), "toJSON", { value: toArray });
}

/** @this {Set<string>} */
function toArray() {
  return [...this];
}

/**
 * @param {any} fields
 * @param {Count} count
 */
function mapOf(fields, count) {
  expect(typeof fields === "object" && !Array.isArray(fields));
  const record = () => Object.create(null);
  const map = { counters: record(), flags: setOf([]), registers: record(), sets: record() };
  for (const [fullName, value] of Object.entries(fields)) {
    const [, name, type] = fullName.match(/^(.+)_([a-z]+)$/s) ?? [];
    if (type === "counter") map.counters[name] = count(value);
    else if (type === "set") map.sets[name] = setOf(value);
    else if (type === "register" && typeof value === "string") map.registers[name] = value;
    else if (type === "flag" && value === true) map.flags.add(name);
    else expect(type === "flag" && value === false);
  }
  return map;
}

/** @param {boolean} isWellFormed */
function expect(isWellFormed) {
  if (!isWellFormed) throw new Misunderstood(NOT_TYPED);
}
