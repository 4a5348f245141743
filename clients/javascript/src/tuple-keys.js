// Keys that are made of several parts. `docs/guide/keys.md` describes the format, which all clients share.

import { InvalidRequest } from "./errors.js";
import { bytesOf } from "./objects.js";

/** @typedef {import("./index.js").KeyPart} KeyPart */

const MAX_KEY_BYTES = 2048;
/** Added to a negative integer before it is written, so that -10 sorts before -9. */
const NEGATIVE_OFFSET = 10n ** 19n;
const UTF8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** @type {Record<string, (part: string) => KeyPart>} */
const DECODERS = {
  string: decodeURIComponent,
  number: (part) => Number(decodeInteger(part)),
  bigint: decodeInteger,
  date: (part) => new Date(part),
};

/** @param {KeyPart[]} parts */
export function makeKey(...parts) {
  return checkedLength(withSeparators(parts).slice(0, -1));
}

/** @param {KeyPart[]} parts */
export function keyPrefix(...parts) {
  return checkedLength(withSeparators(parts));
}

/** @param {KeyPart[]} parts */
export function sortKey(...parts) {
  return checkedLength(laterParts(parts).slice(0, -1));
}

/** @param {KeyPart[]} parts */
export function sortKeyPrefix(...parts) {
  return checkedLength(laterParts(parts));
}

/**
 * @param {string | Uint8Array} key
 * @param {string[]} types
 */
export function splitKey(key, ...types) {
  if (types.length === 0 || !types.every((type) => Object.hasOwn(DECODERS, type))) {
    throw new TypeError('name the type of each part: "string", "number", "bigint" or "date"');
  }
  const parts = decode(typeof key === "string" ? key : bytesOf(key), types);
  if (parts) return parts;
  const sentences = ["cannot split the key: check the number and types of its parts, and that makeKey made it"];
  if (types.includes("number")) sentences.push('If an integer exceeds 2**53 - 1, split it as "bigint"');
  if (types.includes("date")) sentences.push('If a time has microseconds, split it as "string"');
  throw new InvalidRequest(sentences.join(". "));
}

/**
 * Like `splitKey`, but takes the type of each part from its form.
 * @param {string | Uint8Array} key
 */
export function guessParts(key) {
  const parts = typeof key === "string" && decode(key, key.replace("/", "#").split("#").map(typeOf));
  if (parts) return parts;
  throw new InvalidRequest("the key has no parts, because makeKey has not made it: use key or sortKey");
}

/** @param {string} part */
function typeOf(part) {
  if (!/^[-\d][-\d:.TZ]{19,26}$/.test(part)) return "string";
  return ["number", "bigint", "date"].find((type) => decode(part, [type])) ?? "string";
}

/** @param {KeyPart[]} parts */
function withSeparators([first, ...others]) {
  // The first `/` ends the first part. Later parts keep `/` unescaped, because `%2F` would sort too early.
  return `${encode(first).replaceAll("/", "%2F")}/${laterParts(others)}`;
}

/** @param {KeyPart[]} parts */
function laterParts(parts) {
  return parts.map((part) => `${encode(part)}#`).join("");
}

/** @param {string} key */
function checkedLength(key) {
  const length = Buffer.byteLength(key);
  if (length >= 1 && length <= MAX_KEY_BYTES) return key;
  throw new InvalidRequest(`a key has 1 to ${MAX_KEY_BYTES} bytes; these parts make ${length}`);
}

/** @param {KeyPart} part */
function encode(part) {
  if (typeof part === "string") return encodeText(part);
  if (typeof part === "number" || typeof part === "bigint") return encodeInteger(part);
  if (part instanceof Date) return encodeTime(part);
  throw new TypeError("a part of a key is a string, an integer or a Date");
}

/** @param {string} text */
function encodeText(text) {
  if (/\p{Surrogate}/u.test(text)) {
    throw new InvalidRequest("a part of a key has a lone surrogate: write binary parts in hexadecimal");
  }
  // All characters up to `%` are escaped, so the escapes keep their place in the order.
  return text.replace(/[\0-%]/g, (character) => `%${Buffer.from(character).toString("hex").toUpperCase()}`);
}

/** @param {number | bigint} given */
function encodeInteger(given) {
  if (typeof given === "number" && !Number.isSafeInteger(given)) {
    throw new InvalidRequest("a number in a key must be a safe integer: pass a larger integer as a bigint");
  }
  const integer = BigInt(given);
  if (integer < -(2n ** 63n) || integer >= 2n ** 64n) {
    throw new InvalidRequest("an integer in a key must be between -2**63 and 2**64 - 1");
  }
  return integer < 0n ? `-${String(integer + NEGATIVE_OFFSET).padStart(19, "0")}` : String(integer).padStart(20, "0");
}

/** @param {Date} time */
function encodeTime(time) {
  const year = time.getUTCFullYear();
  if (year >= 1 && year <= 9999) return time.toISOString().replace("Z", "000Z");
  throw new InvalidRequest("a time in a key must be a valid Date in the years 1 to 9999");
}

/**
 * Accept only the canonical encoding, so that the returned parts make the same key again.
 *
 * @param {string | Uint8Array} key
 * @param {string[]} types
 * @returns {KeyPart[] | undefined}
 */
function decode(key, types) {
  try {
    const text = typeof key === "string" ? key : UTF8.decode(key);
    const encoded = text.replace("/", "#").split("#");
    const parts = types.map((type, index) => DECODERS[type](encoded[index]));
    return makeKey(...parts) === text ? parts : undefined;
  } catch {
    return undefined;
  }
}

/** @param {string} part */
function decodeInteger(part) {
  return part.startsWith("-") ? BigInt(part.slice(1)) - NEGATIVE_OFFSET : BigInt(part);
}
