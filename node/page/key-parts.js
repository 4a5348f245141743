// The keys that the clients make from several parts. `docs/guide/keys.md` describes the format.

import { hex, printable, toText, utf8 } from "./bytes.js";
import { html } from "./dom.js";

/** @typedef {{type: "text" | "integer" | "time", text: string}} Part */

/** Added to a negative integer before it is stored, so that -10 sorts before -9. */
const NEGATIVE_OFFSET = 10n ** 19n;
const STORED_TIME = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z$/;
const TYPED_TIME = /^\d{4}(?:-\d\d(?:-\d\d(?:T\d\d:\d\d(?::\d\d(?:\.(\d+))?)?(Z|[+-]\d\d:\d\d)?)?)?)?$/;

/**
 * Null if `make_key` cannot have made the key.
 * @param {Uint8Array} key
 * @returns {Part[] | null}
 */
export function partsOf(key) {
  const text = toText(key);
  if (text === null || /^[^/]*#/.test(text)) return null;
  const parts = text.replace("/", "#").split("#").map(decodePart);
  return parts.includes(null) ? null : /** @type {Part[]} */ (parts);
}

/**
 * Shows a key in its parts. A handwritten key and a single word are shown as they are.
 * @param {Uint8Array} key
 */
export function keyLabel(key) {
  const parts = partsOf(key);
  if (!parts || parts[0].text === toText(key)) return printable(key);
  return parts.map(({ type, text }, index) => [
    index > 0 && html("span.separator", index === 1 ? "/" : "#"),
    html("bdi.part", { class: type }, printable(utf8(text))),
  ]);
}

/**
 * The stored groups that a user can mean by `typed`: a text, an integer, a time, or a handwritten group.
 * @param {string} typed
 */
export function groupsFor(typed) {
  const text = encodeGroup(unquoted(typed));
  return distinct([text, encodeInteger(typed), encodeTime(typed), typed.includes("/") ? null : typed]);
}

/**
 * The stored prefixes that a user can mean by `typed`. The first is `typed` itself.
 * @param {string} typed
 */
export const prefixesFor = (typed) => distinct([typed, encodeGroup(typed), mapParts(typed, encodeText), keyFor(typed)]);

/**
 * The key that a row would show as `typed`. A time needs its zone, and quotes turn digits into a text.
 * @param {string} typed
 */
export const keyFor = (typed) =>
  mapParts(typed, (part) => {
    const time = TYPED_TIME.exec(part)?.[2] ? encodeTime(part) : null;
    return encodeInteger(part) ?? time ?? encodeText(unquoted(part));
  });

/**
 * Whether the key differs from the parts that a row shows.
 * @param {Uint8Array} key
 */
export const isEncoded = (key) =>
  partsOf(key)?.some(({ type, text }) => type !== "text" || encodeText(text) !== text) ?? false;

/** @param {string} text */
export const encodeText = (text) =>
  text.replace(/[^&-\uffff]/g, (character) => `%${hex(character.charCodeAt(0)).toUpperCase()}`);

/**
 * Null if `typed` is not an integer that a key can hold.
 * @param {string} typed
 */
export function encodeInteger(typed) {
  if (!/^\s*[+-]?\d+\s*$/.test(typed)) return null;
  const integer = BigInt(typed);
  if (integer < -(2n ** 63n) || integer >= 2n ** 64n) return null;
  return integer < 0n ? `-${String(integer + NEGATIVE_OFFSET).padStart(19, "0")}` : String(integer).padStart(20, "0");
}

/**
 * Null if `typed` is not a time or a date in the format of RFC 3339. A time without a zone is in UTC.
 * @param {string} typed
 * @param {{isPrefix?: boolean}} options A prefix without a zone is not completed, so `2026-12` covers a month.
 */
export function encodeTime(typed, { isPrefix = false } = {}) {
  const text = typed.trim().replace(" ", "T");
  if (isPrefix && /^\d[\d:.T-]*$/.test(text) && !TYPED_TIME.exec(text)?.[2]) return text;
  const [isTime, fraction = "", zone] = text.match(TYPED_TIME) ?? [];
  const time = new Date(zone || !text.includes("T") ? text : `${text}Z`);
  if (!isTime || Number.isNaN(time.getTime())) return null;
  return `${time.toISOString().slice(0, 20)}${fraction.padEnd(6, "0").slice(0, 6)}Z`;
}

/**
 * The text of a JSON string. Returns any other input unchanged.
 * @param {string} typed
 * @returns {string}
 */
export function unquoted(typed) {
  try {
    return /^\s*"/.test(typed) ? JSON.parse(typed) : typed;
  } catch {
    return typed;
  }
}

/**
 * Accepts only the canonical encoding, so that the parts make the same key again.
 * @param {string} stored
 * @param {number} index
 * @returns {Part | null}
 */
function decodePart(stored, index) {
  if (/^[-\d]\d{19}$/.test(stored)) {
    const text = String(stored.startsWith("-") ? BigInt(stored.slice(1)) - NEGATIVE_OFFSET : BigInt(stored));
    if (encodeInteger(text) === stored) return { type: "integer", text };
  }
  if (STORED_TIME.test(stored) && encodeTime(stored) === stored) {
    return { type: "time", text: stored.replace(/\.?0*Z$/, "Z") };
  }
  const text = stored.replace(/%([0-2][0-9A-F])/g, (_, digits) => String.fromCharCode(parseInt(digits, 16)));
  const encoded = index === 0 ? encodeGroup(text) : encodeText(text);
  return encoded === stored ? { type: "text", text } : null;
}

/** @param {string} text */
const encodeGroup = (text) => encodeText(text).replaceAll("/", "%2F");

/**
 * @param {string} typed Parts with the separators of a key.
 * @param {(part: string) => string} encode
 */
function mapParts(typed, encode) {
  const [group, ...rest] = typed.split("/");
  return rest.length > 0 ? `${encode(group)}/${rest.join("/").split("#").map(encode).join("#")}` : encode(group);
}

/** @param {(string | null)[]} texts */
const distinct = (texts) => [...new Set(texts.flatMap((text) => text ?? []))];
