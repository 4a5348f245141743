// Converts values to and from JSON. Whatever JSON would change is refused, and no message contains a value.

import { InvalidRequest, NotJson } from "./errors.js";
import { numberOf } from "./terms.js";

export const JSON_TYPE = "application/json";
/** A deeper value is refused. This limit also ends a cycle. */
const MAX_DEPTH = 200;
/** From here on, JavaScript writes a number with an exponent, so nobody takes that number for an exact integer. */
const MIN_WITH_EXPONENT = 1e21;
const UTF8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/**
 * Whether a value to write is stored as JSON.
 * @param {unknown} value
 */
export function isJson(value) {
  return typeof value === "object" && value !== null && !(value instanceof Uint8Array);
}

/**
 * @param {unknown} value
 * @param {Uint8Array} [old] The replaced value. A number that is unchanged and in the same place keeps its digits.
 */
export function encodeJson(value, old) {
  const text = textOf(value, 0, old && digitsOf(old));
  if (!/^[[{]/.test(text)) throw new TypeError(`a JSON value is a plain object or an array, not ${describe(value)}`);
  return new TextEncoder().encode(text);
}

/**
 * An integer beyond `Number.MAX_SAFE_INTEGER` becomes a bigint.
 * @param {Uint8Array} bytes
 * @returns {any}
 */
export function decodeJson(bytes) {
  try {
    const text = UTF8.decode(bytes);
    const parsed = JSON.parse(text);
    if (!hasLargeNumber(parsed)) return parsed;
    // Parse again, because `JSON.parse` has rounded the digits.
    return parseWith(text, exactNumber);
  } catch {
    // Omit the cause, because it may quote the value.
    throw new NotJson("the value is not JSON, or has a number beyond 1e308: read it with `text` or `value`");
  }
}

/**
 * The type of a refused value, with advice for the usual mistakes.
 * @param {any} value
 */
export function describe(value) {
  if (value === null || typeof value !== "object") return value === null ? "null" : typeof value;
  const name = Object.getPrototypeOf(value)?.constructor?.name ?? "object";
  if (typeof value.then === "function") return `${name}: await it first. A \`resolve\` function cannot be async`;
  return `${name}: convert it to a plain object, an array or a string`;
}

/**
 * Parses JSON, and converts each number from its digits.
 * @param {string} text
 * @param {(digits: string) => unknown} convert
 */
function parseWith(text, convert) {
  /** @type {string[]} */
  const numbers = [];
  const marked = text.replace(STRING_OR_NUMBER, (token) => (token[0] === '"' ? token : `${numbers.push(token) - 1}`));
  return JSON.parse(marked, (_, value) => (typeof value === "number" ? convert(numbers[value]) : value));
}

/** A number as it is stored. */
class Digits {
  /** @param {string} text */
  constructor(text) {
    this.text = text;
  }
}

/**
 * Parses JSON with `Digits` for numbers. Undefined if the value is not JSON, or has no fraction and no exponent.
 * @param {Uint8Array} bytes
 */
function digitsOf(bytes) {
  try {
    const text = UTF8.decode(bytes);
    if (!/\d[.e]/i.test(text)) return undefined;
    // `parseWith` alone would accept a malformed number, such as `01.`.
    JSON.parse(text);
    return parseWith(text, (digits) => new Digits(digits));
  } catch {
    return undefined;
  }
}

/**
 * @param {any} given
 * @param {number} depth
 * @param {any} old What the result of `digitsOf` has in this place.
 * @returns {string}
 */
function textOf(given, depth, old) {
  if (given instanceof Date && Number.isNaN(given.getTime())) {
    throw new InvalidRequest("a Date in a JSON value is invalid");
  }
  // The `toJSON` of a Buffer makes an object that nobody reads back as bytes.
  const value = isJson(given) && typeof given.toJSON === "function" ? given.toJSON() : given;
  if (typeof value === "string") return quote(value);
  if (typeof value === "number") {
    const text = numberText(value);
    return old instanceof Digits && Number(old.text) === value ? old.text : text;
  }
  if (value === null || typeof value === "boolean" || typeof value === "bigint") return String(value);
  if (depth >= MAX_DEPTH) throw new InvalidRequest(`a JSON value contains itself, or has over ${MAX_DEPTH} levels`);
  if (Array.isArray(value)) return `[${Array.from(value, (item, at) => textOf(item, depth + 1, old?.[at]))}]`;
  if (!isPlainObject(value)) throw new TypeError(`a JSON value cannot contain ${describe(value)}`);
  // A property that is left out reads back as undefined.
  const members = Object.entries(value).filter(([, item]) => item !== undefined);
  return `{${members.map(([name, item]) => `${quote(name)}:${textOf(item, depth + 1, old?.[name])}`)}}`;
}

/**
 * Also accepts the objects of other realms, such as those of Jest's sandbox.
 * @param {unknown} value
 */
function isPlainObject(value) {
  if (Object.prototype.toString.call(value) !== "[object Object]") return false;
  const prototype = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}

/** @param {string} text */
function quote(text) {
  if (/\p{Surrogate}/u.test(text)) {
    throw new InvalidRequest("a string in a JSON value has a lone surrogate: encode binary data as base64");
  }
  return JSON.stringify(text);
}

/** @param {number} number */
function numberText(number) {
  if (!Number.isFinite(number)) {
    throw new InvalidRequest("a number in a JSON value must be finite, because JSON has no NaN and no infinity");
  }
  if (Math.abs(number) > Number.MAX_SAFE_INTEGER && Math.abs(number) < MIN_WITH_EXPONENT) {
    throw new InvalidRequest("an integer beyond Number.MAX_SAFE_INTEGER may have been rounded: pass a bigint");
  }
  return String(number);
}

/**
 * @param {unknown} value
 * @returns {boolean}
 */
function hasLargeNumber(value) {
  if (typeof value === "number") return Math.abs(value) > Number.MAX_SAFE_INTEGER;
  return typeof value === "object" && value !== null && Object.values(value).some(hasLargeNumber);
}

/** @param {string} token */
function exactNumber(token) {
  const size = Math.abs(Number(token));
  if (size <= Number.MAX_SAFE_INTEGER) return Number(token);
  if (size < MIN_WITH_EXPONENT || /^-?\d+$/.test(token)) return numberOf(token.replace(/\.0+$/, ""));
  if (size === Infinity) throw new RangeError();
  return Number(token);
}
